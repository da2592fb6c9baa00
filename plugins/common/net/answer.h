/* SPDX-License-Identifier: Apache-2.0 */
/* Defines struct http_answer, the parsed response of a server whose API is HTTP with
 * JSON. */
#ifndef PLUGINS_ANSWER_H
#define PLUGINS_ANSWER_H

#include <jansson.h>

struct http_answer {
    long status;
    json_t *json; /* NULL if the response is empty or an error */
    /* error text of the server, if status is 300 or higher; reason is set by Kubernetes
     * only, for example "NotFound" */
    char message[1024], reason[64];
};

static inline void answer_done(struct http_answer *answer)
{
    json_decref(answer->json);
    answer->json = NULL;
}

static inline bool answer_is_not_found(const struct http_answer *answer)
{
    return answer->status == 404;
}

#endif
