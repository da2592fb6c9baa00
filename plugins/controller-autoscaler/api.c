/* SPDX-License-Identifier: Apache-2.0 */
/* Sends the autoscaler's requests to the HTTP API. */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "autoscaler.h"
#include "common/text/text.h"

#define ANSWER_MAX_BYTES (256 << 20)

/* Sends PUT if there is a body. The caller frees the response if the result is 0. */
static int api_send(struct nomad_instance *instance, const struct nomad_session *session,
                    const char *url, const char *body,
                    struct nomad_http_response *response)
{
    const struct nomad_http_request request = { .size = sizeof request,
                                                .method = body ? "PUT" : "GET",
                                                .url = url,
                                                .body = body,
                                                .body_n = body ? strlen(body) : 0,
                                                .max = ANSWER_MAX_BYTES };
    int code = session->api(session, &request, response);

    if (code < 0)
        return -EIO;
    if (response->status == 200)
        return 0;
    code = nomad_fail(instance, response->status == 404 ? -ENOENT : -EIO, "%.*s",
                      (int)response->body_n, (const char *)response->body);
    instance->host->http_free(response);
    return code;
}

int api_get(struct nomad_instance *instance, const struct nomad_session *session,
            char *url_take, json_t **ret, struct api_position *ret_position)
{
    struct nomad_http_response response = { .size = sizeof response };
    int code = api_send(instance, session, url_take, NULL, &response);
    json_error_t error;

    free(url_take);
    if (code < 0)
        return code;
    *ret = json_loadb(response.body, response.body_n, JSON_DECODE_ANY | JSON_ALLOW_NUL,
                      &error);
    if (ret_position) {
        ret_position->index =
            strtoll(text_map_get(&response.headers, "x-nomad-index"), NULL, 10);
        snprintf(ret_position->next_token, sizeof ret_position->next_token, "%s",
                 text_map_get(&response.headers, "x-nomad-nexttoken"));
    }
    instance->host->http_free(&response);
    return *ret ? 0 : nomad_fail(instance, -EINVAL, "invalid JSON: %s", error.text);
}

int api_put(const struct policy_state *policy, char *url_take, json_t *body_take)
{
    struct nomad_http_response response = { .size = sizeof response };
    char *body = json_dumps(body_take, JSON_COMPACT);
    int code;

    if (body)
        code = api_send(policy->instance, policy->session, url_take, body, &response);
    else
        code = nomad_fail(policy->instance, -EINVAL, "cannot encode the request");
    if (code == 0)
        policy->instance->host->http_free(&response);
    json_decref(body_take);
    free(url_take);
    free(body);
    return code;
}
