/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes large RPC requests on a worker thread, because a caller can craft a request
 * that is slow to decode. A request is decoded only if its caller has at least one
 * permission.
 *
 *   scanned -> admit (region, token) -> decoded by a worker thread -> done
 *                 \-> refused                  \-> malformed, too large
 *
 * [L1] The owner may cancel at any time. The object then frees itself after the current
 * step. */
#include "base/request_limits.h"
#include "net/net.h"
#include "rpc/wire.h"

struct wire_large {
    struct rpc_server *server;
    struct net_loop *loop;
    struct rpc_envelope envelope;
    struct wire_body body;
    size_t counted;         /* share of server->undecoded, in bytes */
    struct nm_arena *arena; /* contains this struct and the request */
    void *req;
    struct nm_work work;
    struct nm_error error;
    wire_large_cb *done; /* NULL: canceled */
    void *arg;
};

static void large_finish(void *arg)
{
    struct wire_large *l = arg;

    l->server->decoding--;
    l->server->undecoded -= l->counted;
    nm_buf_done(&l->body.buf);
    if (l->done)
        l->done(l->error.code ? &l->error : NULL, l->error.code ? NULL : l->req, l->arg);
    nm_arena_unref(l->arena);
}

static void large_decode(void *arg)
{
    struct wire_large *l = arg;
    const struct nomad_schema *s = l->envelope.method->req;

    l->req = nm_new_(s, l->arena);
    nm_msgpack_decode(s, l->req, l->body.buf.p + l->body.from, l->body.n, l->arena,
                      &l->error);
}

static void large_on_admission(const struct nm_error *e, void *arg)
{
    struct wire_large *l = arg;
    struct nm_env *env = l->server->env;

    if (e)
        l->error = *e;
    if (e || !l->done) {
        env->defer(env, large_finish, l);
        return;
    }
    l->work = (struct nm_work){ .run = large_decode, .done = large_finish, .arg = l };
    net_lane_work(l->loop, NET_LANE_REQUEST,
                  net_lane_tenant(l->envelope.token, l->envelope.peer.address), &l->work);
}

static const char *large_copy_text(const struct wire_large *l, struct wire_text t)
{
    return nm_arena_strn(l->arena, (const char *)l->body.buf.p + l->body.from + t.offset,
                         t.n);
}

struct wire_large *wire_large_start(struct wire_session *session,
                                    const struct rpc_method *m,
                                    const struct wire_scan *scan, struct wire_body body,
                                    wire_large_cb *done, void *arg)
{
    struct rpc_server *s = session->server;
    struct rpc_peer peer = wire_session_get_peer(session);
    struct nm_arena *a = nm_arena_new();
    struct wire_large *l = NM_GET(a, struct wire_large);

    assert(scan->token.n <= NM_TOKEN_MAX && scan->region.n < LINK_REGION_MAX);
    *l = (struct wire_large){ .server = s,
                              .loop = session->loop,
                              .body = body,
                              .counted = session->server_id ? 0 : body.buf.n,
                              .arena = a,
                              .done = done,
                              .arg = arg };
    l->envelope = (struct rpc_envelope){ .method = m,
                                         .peer = peer,
                                         .region = large_copy_text(l, scan->region),
                                         .token = large_copy_text(l, scan->token) };
    l->envelope.peer.address = nm_arena_str(a, peer.address);
    l->envelope.peer.region = nm_arena_str(a, peer.region);
    s->decoding++;
    s->undecoded += l->counted;
    if (s->admit)
        s->admit(&l->envelope, large_on_admission, l, s->admit_arg);
    else
        large_on_admission(NULL, l);
    return l;
}

void wire_large_cancel(struct wire_large *l)
{
    if (l)
        l->done = NULL;
}
