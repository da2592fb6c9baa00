/* SPDX-License-Identifier: Apache-2.0 */
/* GET /v1/acl/allows?need=SCALE_JOB&need=SUBMIT_JOB ->
 * {"SCALE_JOB":false,"SUBMIT_JOB":true}
 *
 * Reports which rights the caller has, so that the web page offers only actions that will
 * succeed. The names are those of acl/needs.tbl.h. They are checked in the namespace of
 * the request, or in that of the allocation ?alloc_id and its ?task. For variables,
 * ?prefix is the path. The servers decide (ACL.Allows). */
#include "acl/acl.h"
#include "agent/http/route.h"

#define RIGHTS_MAX 32

struct rights {
    struct agent *ag;
    struct http_request *r;
    struct nm_acl_allows_request *req;
    struct rpc_pending *pending;
    size_t answered; /* needs that the servers have answered */
    bool met[RIGHTS_MAX];
};

static void rights_reply(struct rights *q)
{
    struct nm_buf json = { 0 };

    for (size_t i = 0; i < q->answered; i++)
        nm_buf_printf(&json, "%c\"%s\":%s", i ? ',' : '{', http_query_at(q->r, "need", i),
                      q->met[i] ? "true" : "false");
    nm_buf_puts(&json, "}");
    route_reply_json(q->r, &json);
}

static void rights_ask_next(struct rights *q);

static void rights_on_answer(const struct nm_error *e, void *resp, void *arg)
{
    struct rights *q = arg;

    (void)resp;
    http_on_close(q->r, NULL, NULL);
    if (e && nm_error_http(e) != 403) {
        http_reply_error(q->r, e);
        return;
    }
    q->met[q->answered++] = !e;
    rights_ask_next(q);
}

static void rights_on_disconnect(void *arg)
{
    struct rights *q = arg;

    rpc_call_cancel(q->pending);
    http_reply(q->r, 500, NULL, NULL, 0);
}

static void rights_ask_next(struct rights *q)
{
    const char *need = http_query_at(q->r, "need", q->answered);

    if (!need) {
        rights_reply(q);
        return;
    }
    q->req->need = need;
    http_on_close(q->r, rights_on_disconnect, q);
    q->pending = rpc_call(q->ag->caller, RPC_acl_allows, q->req, rights_on_answer, q);
}

void acl_rights(struct agent *ag, struct http_request *r)
{
    struct rights *q = NM_GET(http_arena(r), struct rights);
    const char *need;
    size_t n = 0;

    for (; (need = http_query_at(r, "need", n)) != NULL; n++) {
        if (n == RIGHTS_MAX || !acl_need_find(need)) {
            http_reply_text(r, 400,
                            n == RIGHTS_MAX ? "a request can contain at most 32 items"
                                            : "unknown need");
            return;
        }
    }
    if (n == 0) {
        http_reply_text(r, 400, "missing need");
        return;
    }
    *q = (struct rights){ .ag = ag, .r = r };
    q->req = NM_NEW(http_arena(r), nm_acl_allows_request);
    if (!route_query_options(ag, r, &q->req->opt))
        return;
    q->req->opt.min_query_index = 0;
    q->req->opt.allow_stale = true;
    q->req->alloc_id = nm_s(http_query(r, "alloc_id"));
    q->req->task = nm_s(http_query(r, "task"));
    rights_ask_next(q);
}
