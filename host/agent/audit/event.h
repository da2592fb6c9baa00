/* SPDX-License-Identifier: Apache-2.0 */
/* The JSON text of audit events, with the members that Nomad documents. */
#ifndef AGENT_AUDIT_EVENT_H
#define AGENT_AUDIT_EVENT_H

#include "model/model.h"

struct audit_event {
    const char *id, *stage;
    int64_t created_ns, request_ns; /* wall clock */
    const char *auth;               /* JSON, from audit_auth_text() */
    const char *request_id, *operation, *endpoint, *ns, *remote_address, *user_agent,
        *node_address;
    int status;        /* 0: the response is not known yet */
    const char *error; /* NULL: none */
};
void audit_event_write(const struct audit_event *ev, struct nm_buf *out);

/* Returns the JSON object that names the user, without secrets. If `id` is NULL, the
 * token could not be resolved, and `e` is the reason. */
const char *audit_auth_text(const struct nm_authenticated_identity *id,
                            const struct nm_error *e, struct nm_arena *a);

/* Returns path and query of a request. Values of parameters that are secrets, and every
 * occurrence of the caller's token, become "[redacted]". */
const char *audit_endpoint_text(const char *path, const char *query, const char *token,
                                struct nm_arena *a);
/* Returns the text without the token. `text` can be NULL. */
const char *audit_redact(const char *text, const char *token, struct nm_arena *a);

#endif
