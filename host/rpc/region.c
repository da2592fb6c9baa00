/* SPDX-License-Identifier: Apache-2.0 */
/* Forwards requests that name another region to a server of that region.
 *
 *   call, stream -> no region, or ours: handled here
 *                   unknown region:     "No path to region"
 *                   else:               one of its servers, chosen at random; another one
 *                                       if that is not reachable
 *
 * [R1] The other region authorizes the request: the token is part of it.
 * [R2] A write whose result is unknown is not repeated. Other requests are sent to the
 *      next server if the first one disconnects. */
#include "rpc/remote_error.h"
#include "rpc/wire.h"

#define TRIES 4

/* ---- servers of a region ----------------------------------------------------------- */
static bool region_servers_equal(const struct rpc_caller *c, const nomad_strings *l)
{
    nomad_strings has = rpc_caller_servers(c);
    bool all = has.n == l->n;

    for (uint32_t i = 0; all && i < l->n; i++) {
        uint32_t k = 0;

        while (k < has.n && strcmp(has.v[k], l->v[i]))
            k++;
        all = k < has.n;
    }
    return all;
}

/* Shuffles the servers of the other region, so that our servers do not all try the same
 * one first. */
static void region_shuffle_servers(const struct rpc_server *s, nomad_strings *l)
{
    for (uint32_t i = l->n; i > 1; i--) {
        const char *last = l->v[i - 1];
        uint32_t by_chance;

        s->env->entropy(s->env, &by_chance, sizeof by_chance);
        by_chance %= i;
        l->v[i - 1] = l->v[by_chance];
        l->v[by_chance] = last;
    }
}

static struct rpc_caller *region_update_caller(struct rpc_server *s, const char *region,
                                               struct rpc_caller *c)
{
    const struct rpc_links_options *o = &s->links->o;
    const char *v[RPC_OTHERS_MAX];
    nomad_strings l = { (uint32_t)o->region_others(region, v, o->arg), v };

    if (c && !region_servers_equal(c, &l))
        rpc_caller_set_servers(c, &l);
    if (!c && l.n) {
        region_shuffle_servers(s, &l);
        c = rpc_caller_new_region(s, region, &l);
        nm_map_put(s->links->regions, region, c);
    }
    return l.n ? c : NULL;
}

struct rpc_caller *rpc_region_caller(struct rpc_server *s, const char *region)
{
    if (!s->links || !s->listeners_n || !s->links->o.region_others)
        return NULL;
    return region_update_caller(s, region, nm_map_get(s->links->regions, region));
}

void rpc_regions_changed(struct rpc_server *s)
{
    if (!s->links || !s->listeners_n)
        return;
    for (struct nm_map_iter i = { 0 }; nm_map_next(s->links->regions, &i);)
        region_update_caller(s, i.key, i.val);
}

/* Returns the other region to which a request is addressed, or NULL. Requests of nodes
 * and servers always stay in their own region. */
static const char *region_get_other(const struct rpc_server *s,
                                    const struct rpc_method *m, const void *req)
{
    const struct nm_query_options *q =
        rpc_request_get_options(m->req, req, &nm_query_options_schema);
    const struct nm_write_options *w =
        rpc_request_get_options(m->req, req, &nm_write_options_schema);
    const char *region = nm_s(w ? w->region : q ? q->region : NULL);

    if (!s->links || m->local_only || nm_empty(region) || m->audience == RPC_NODE ||
        m->audience == RPC_SERVER || m->audience == RPC_REGION ||
        !strcmp(region, s->links->o.region))
        return NULL;
    return region;
}

static void region_set_no_path(struct nm_error *e)
{
    nm_fail(e, NM_ENOREGION, "%s", nm_code_text(NM_ENOREGION));
}

/* ---- calls ------------------------------------------------------------------------- */
struct hop {
    struct rpc_server *s;
    /* the call that is being forwarded; this struct lives in its arena */
    struct rpc_call *from;
    struct rpc_pending *to;
    const char *region;
    int tries;
};

static bool hop_send(struct hop *h);

/* Returns true if the request may be sent again ([R2]). */
static bool hop_may_retry(struct hop *h, const struct nm_error *e)
{
    return h->from->method->mode != RPC_WRITE && rpc_error_reason(e) == RPC_WHY_LOST &&
           ++h->tries < TRIES;
}

static void hop_on_answer(const struct nm_error *e, void *resp, void *arg)
{
    struct hop *h = arg;
    struct nm_error far = { 0 };

    h->to = NULL;
    if (e && hop_may_retry(h, e) && hop_send(h))
        return;
    if (e && e->code == -NM_EREMOTE && !e->http &&
        !nm_has_prefix(e->what, "rpc error: ")) {
        nm_fail(&far, NM_EREMOTE, "rpc error: %.2000s", e->what);
        e = &far;
    }
    if (e) {
        rpc_fail(h->from, e);
        return;
    }
    nm_arena_keep(h->from->arena, nm_arena_of(resp));
    h->from->resp = resp;
    rpc_reply(h->from);
}

static bool hop_send(struct hop *h)
{
    struct rpc_caller *to = rpc_region_caller(h->s, h->region);

    if (to)
        h->to = rpc_call(to, h->from->method->id, h->from->req, hop_on_answer, h);
    return to;
}

static void hop_on_cancel(void *arg)
{
    struct hop *h = arg;
    struct nm_error e = { 0 };

    if (h->to)
        rpc_call_cancel(h->to);
    nm_fail(&e, -ECANCELED, "%s", nm_code_text(-ECANCELED));
    rpc_fail(h->from, &e);
}

static void region_forward(struct rpc_server *s, struct rpc_call *c, const char *region)
{
    struct hop *h = NM_GET(c->arena, struct hop);
    struct nm_error e = { 0 };

    *h = (struct hop){ .s = s, .from = c, .region = region };
    if (hop_send(h)) {
        rpc_on_cancel(c, hop_on_cancel, h);
    } else {
        region_set_no_path(&e);
        rpc_fail(c, &e);
    }
}

bool region_forward_call(struct rpc_server *s, struct rpc_call *c)
{
    const char *region = region_get_other(s, c->method, c->req);

    if (region)
        region_forward(s, c, region);
    return region;
}

void rpc_call_forward_region(struct rpc_call *c, const char *region)
{
    struct nm_query_options *q = (void *)(uintptr_t)rpc_get_query_options(c);
    struct nm_write_options *w = (void *)(uintptr_t)rpc_get_write_options(c);

    assert(q || w);
    if (w)
        w->region = nm_arena_str(c->arena, region);
    else
        q->region = nm_arena_str(c->arena, region);
    region_forward(((struct call *)c->impl)->server, c, w ? w->region : q->region);
}

/* ---- streams ----------------------------------------------------------------------- */
bool region_forward_stream(struct rpc_server *s, struct rpc_stream *st)
{
    const char *region = region_get_other(s, st->method, st->req);
    struct rpc_caller *to = region ? rpc_region_caller(s, region) : NULL;
    struct nm_error e = { 0 };

    if (!region)
        return false;
    if (to) {
        rpc_stream_forward(st, to);
    } else {
        region_set_no_path(&e);
        rpc_stream_end(st, &e);
    }
    return true;
}
