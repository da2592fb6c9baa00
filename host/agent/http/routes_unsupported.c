/* SPDX-License-Identifier: Apache-2.0 */
/* Handlers for requests that match no RPC method: unknown paths and wrong HTTP methods.
 */
#include "agent/http/route.h"

void not_a_resource(struct agent *ag, struct http_request *r)
{
    (void)ag;
    http_reply_text(r, 404, "resource not found");
}

void not_a_method(struct agent *ag, struct http_request *r)
{
    (void)ag;
    http_reply_text(r, 404, "Invalid method");
}

void var_method(struct agent *ag, struct http_request *r)
{
    (void)ag;
    http_reply_text(r, 400, "Invalid method");
}

/* Reports the missing namespace name, whatever the HTTP method is. */
void no_namespace(struct agent *ag, struct http_request *r)
{
    (void)ag;
    http_reply_text(r, 400, "Missing Namespace Name");
}

void no_variable(struct agent *ag, struct http_request *r)
{
    (void)ag;
    http_reply_text(r, 400, "missing variable path");
}

void no_method(struct agent *ag, struct http_request *r)
{
    (void)ag;
    http_reply(r, 405, NULL, NULL, 0);
}

void wrong_method(struct agent *ag, struct http_request *r)
{
    (void)ag;
    http_reply_text(r, 405, "Invalid method");
}

void no_upgrade_check(struct agent *ag, struct http_request *r)
{
    char text[600];

    (void)ag;
    snprintf(text, sizeof text, "Path /v1/operator/upgrade-check/%.400s not found",
             http_param(r, "Name"));
    http_reply_text(r, 404, text);
}
