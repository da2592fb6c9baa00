/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the server to which a node is connected: asks all other servers at once. */
#include "rpc/wire.h"

#define ANSWER_TIMEOUT_NS (2 * NM_SECOND)

struct question {
    struct node_locator *search;
    struct rpc_pending *call;
    struct rpc_caller *to;
};

struct node_locator {
    struct rpc_server *s;
    struct question q[RPC_OTHERS_MAX];
    size_t n, answered;
    struct nm_timer timer;
    void (*done)(struct rpc_caller *to, void *arg);
    void *arg;
};

void node_locator_cancel(struct node_locator *k)
{
    for (size_t i = 0; i < k->n; i++)
        if (k->q[i].call)
            rpc_call_cancel(k->q[i].call);
    env_timer_cancel(k->s->env, &k->timer);
    free(k);
}

static void node_locator_finish(struct node_locator *k, struct rpc_caller *to)
{
    void (*done)(struct rpc_caller *, void *) = k->done;
    void *arg = k->arg;

    node_locator_cancel(k);
    done(to, arg);
}

static void node_locator_on_answer(const struct nm_error *e, void *resp, void *arg)
{
    struct question *q = arg;
    struct node_locator *k = q->search;
    const struct nm_node_conn_query_response *r = resp;

    q->call = NULL;
    if (!e && r->connected)
        node_locator_finish(k, q->to);
    else if (++k->answered == k->n)
        node_locator_finish(k, NULL);
}

static void node_locator_on_timeout(void *arg)
{
    node_locator_finish(arg, NULL);
}

struct node_locator *node_locator_start(struct rpc_server *s, const char *node_id,
                                        void (*done)(struct rpc_caller *to, void *arg),
                                        void *arg)
{
    const char *others[RPC_OTHERS_MAX];
    size_t n =
        s->links && s->links->o.others ? s->links->o.others(others, s->links->o.arg) : 0;
    struct nm_node_specific_request *req;
    struct node_locator *k;

    if (!n || !s->listeners_n)
        return NULL;
    k = nm_alloc(sizeof *k);
    k->s = s;
    k->done = done;
    k->arg = arg;
    k->n = n;
    req = NM_MAKE(nm_node_specific_request);
    req->node_id = nm_arena_str(nm_arena_of(req), node_id);
    req->opt.region = nm_arena_str(nm_arena_of(req), s->links->o.region);
    for (size_t i = 0; i < n; i++) {
        k->q[i].search = k;
        k->q[i].to = rpc_link_caller(s, others[i]);
        k->q[i].call = rpc_call(k->q[i].to, RPC_status_has_node_conn, req,
                                node_locator_on_answer, &k->q[i]);
    }
    nm_unref(req);
    env_timer(s->env, &k->timer, ANSWER_TIMEOUT_NS, node_locator_on_timeout, k);
    return k;
}
