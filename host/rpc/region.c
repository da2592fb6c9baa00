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
static bool region_servers_equal(const struct rpc_caller *caller,
                                 const nomad_strings *strings)
{
    nomad_strings has = rpc_caller_servers(caller);
    bool all = has.n == strings->n;

    for (uint32_t i = 0; all && i < strings->n; i++) {
        uint32_t k = 0;

        while (k < has.n && strcmp(has.v[k], strings->v[i]))
            k++;
        all = k < has.n;
    }
    return all;
}

/* Shuffles the servers of the other region, so that our servers do not all try the same
 * one first. */
static void region_shuffle_servers(const struct rpc_server *server,
                                   nomad_strings *strings)
{
    for (uint32_t i = strings->n; i > 1; i--) {
        const char *last = strings->v[i - 1];
        uint32_t by_chance;

        server->env->entropy(server->env, &by_chance, sizeof by_chance);
        by_chance %= i;
        strings->v[i - 1] = strings->v[by_chance];
        strings->v[by_chance] = last;
    }
}

static struct rpc_caller *region_update_caller(struct rpc_server *server,
                                               const char *region,
                                               struct rpc_caller *caller)
{
    const struct rpc_links_options *options = &server->links->o;
    const char *v[RPC_OTHERS_MAX];
    nomad_strings strings = { (uint32_t)options->region_others(region, v, options->arg),
                              v };

    if (caller && !region_servers_equal(caller, &strings))
        rpc_caller_set_servers(caller, &strings);
    if (!caller && strings.n) {
        region_shuffle_servers(server, &strings);
        caller = rpc_caller_new_region(server, region, &strings);
        nm_map_put(server->links->regions, region, caller);
    }
    return strings.n ? caller : NULL;
}

struct rpc_caller *rpc_region_caller(struct rpc_server *server, const char *region)
{
    if (!server->links || !server->listeners_n || !server->links->o.region_others)
        return NULL;
    return region_update_caller(server, region,
                                nm_map_get(server->links->regions, region));
}

void rpc_regions_changed(struct rpc_server *server)
{
    if (!server->links || !server->listeners_n)
        return;
    for (struct nm_map_iter iter = { 0 }; nm_map_next(server->links->regions, &iter);)
        region_update_caller(server, iter.key, iter.val);
}

/* Returns the other region to which a request is addressed, or NULL. Requests of nodes
 * and servers always stay in their own region. */
static const char *region_get_other(const struct rpc_server *server,
                                    const struct rpc_method *method, const void *req)
{
    const struct nm_query_options *options =
        rpc_request_get_options(method->req, req, &nm_query_options_schema);
    const struct nm_write_options *write_options =
        rpc_request_get_options(method->req, req, &nm_write_options_schema);
    const char *region = nm_s(write_options ? write_options->region
                              : options     ? options->region
                                            : NULL);

    if (!server->links || method->local_only || nm_empty(region) ||
        method->audience == RPC_NODE || method->audience == RPC_SERVER ||
        method->audience == RPC_REGION || !strcmp(region, server->links->o.region))
        return NULL;
    return region;
}

static void region_set_no_path(struct nm_error *error)
{
    nm_fail(error, NM_ENOREGION, "%s", nm_code_text(NM_ENOREGION));
}

/* ---- calls ------------------------------------------------------------------------- */
struct region_hop {
    struct rpc_server *server;
    /* the call that is being forwarded; this struct lives in its arena */
    struct rpc_call *from;
    struct rpc_pending *to;
    const char *region;
    int tries;
};

static bool hop_send(struct region_hop *hop);

/* Returns true if the request may be sent again ([R2]). */
static bool hop_may_retry(struct region_hop *hop, const struct nm_error *error)
{
    return hop->from->method->mode != RPC_WRITE && !rpc_get_write_options(hop->from) &&
           rpc_error_reason(error) == RPC_WHY_LOST && ++hop->tries < TRIES;
}

static void hop_on_answer(const struct nm_error *error, void *resp, void *arg)
{
    struct region_hop *hop = arg;
    struct nm_error far = { 0 };

    hop->to = NULL;
    if (error && hop_may_retry(hop, error) && hop_send(hop))
        return;
    if (error && error->code == -NM_EREMOTE && !error->http &&
        !nm_has_prefix(error->what, "rpc error: ")) {
        nm_fail(&far, NM_EREMOTE, "rpc error: %.2000s", error->what);
        error = &far;
    }
    /* With the plain text, a client would leave this server, which has a leader. */
    if (error && error->code == -NM_ENOLEADER && !hop->from->peer.local) {
        nm_fail(&far, NM_EREMOTE, "rpc error: region %s: %.2000s", hop->region,
                error->what);
        error = &far;
    }
    if (error) {
        rpc_fail(hop->from, error);
        return;
    }
    nm_arena_keep(hop->from->arena, nm_arena_of(resp));
    hop->from->resp = resp;
    rpc_reply(hop->from);
}

static bool hop_send(struct region_hop *hop)
{
    struct rpc_caller *to = rpc_region_caller(hop->server, hop->region);

    if (to)
        hop->to = rpc_call_for(hop->from->peer.origin, to, hop->from->method->id,
                               hop->from->req, hop_on_answer, hop);
    return to;
}

static void hop_on_cancel(void *arg)
{
    struct region_hop *hop = arg;
    struct nm_error error = { 0 };

    if (hop->to)
        rpc_call_cancel(hop->to);
    nm_fail(&error, -ECANCELED, "%s", nm_code_text(-ECANCELED));
    rpc_fail(hop->from, &error);
}

static void region_forward(struct rpc_server *server, struct rpc_call *call,
                           const char *region)
{
    struct region_hop *hop = NM_GET(call->arena, struct region_hop);
    struct nm_error error = { 0 };

    *hop = (struct region_hop){ .server = server, .from = call, .region = region };
    if (hop_send(hop)) {
        rpc_on_cancel(call, hop_on_cancel, hop);
    } else {
        region_set_no_path(&error);
        rpc_fail(call, &error);
    }
}

bool region_forward_call(struct rpc_server *server, struct rpc_call *call)
{
    const char *region = region_get_other(server, call->method, call->req);

    if (region)
        region_forward(server, call, region);
    return region;
}

void rpc_call_forward_region(struct rpc_call *call, const char *region)
{
    struct nm_query_options *options = (void *)(uintptr_t)rpc_get_query_options(call);
    struct nm_write_options *write_options =
        (void *)(uintptr_t)rpc_get_write_options(call);

    assert(options || write_options);
    if (write_options)
        write_options->region = nm_arena_str(call->arena, region);
    else
        options->region = nm_arena_str(call->arena, region);
    region_forward(((struct rpc_call_state *)call->impl)->server, call,
                   write_options ? write_options->region : options->region);
}

/* ---- streams ----------------------------------------------------------------------- */
bool region_forward_stream(struct rpc_server *server, struct rpc_stream *st)
{
    const char *region = region_get_other(server, st->method, st->req);
    struct rpc_caller *to = region ? rpc_region_caller(server, region) : NULL;
    struct nm_error error = { 0 };

    if (!region)
        return false;
    if (to) {
        rpc_stream_forward(st, to);
    } else {
        region_set_no_path(&error);
        rpc_stream_end(st, &error);
    }
    return true;
}
