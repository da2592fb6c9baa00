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
    struct wire_large *large = arg;

    large->server->decoding--;
    large->server->undecoded -= large->counted;
    nm_buf_done(&large->body.buf);
    if (large->done)
        large->done(large->error.code ? &large->error : NULL,
                    large->error.code ? NULL : large->req, large->arg);
    nm_arena_unref(large->arena);
}

static void large_decode(void *arg)
{
    struct wire_large *large = arg;
    const struct nomad_schema *schema = large->envelope.method->req;

    large->req = nm_new_(schema, large->arena);
    nm_msgpack_decode(schema, large->req, large->body.buf.p + large->body.from,
                      large->body.n, large->arena, &large->error);
}

static void large_on_admission(const struct nm_error *error, void *arg)
{
    struct wire_large *large = arg;
    struct nm_env *env = large->server->env;

    if (error)
        large->error = *error;
    if (error || !large->done) {
        env->defer(env, large_finish, large);
        return;
    }
    large->work =
        (struct nm_work){ .run = large_decode, .done = large_finish, .arg = large };
    net_lane_work(large->loop, NET_LANE_REQUEST,
                  net_lane_tenant(large->envelope.token, large->envelope.peer.address),
                  &large->work);
}

static const char *large_copy_text(const struct wire_large *large, struct wire_text text)
{
    return nm_arena_strn(large->arena,
                         (const char *)large->body.buf.p + large->body.from + text.offset,
                         text.n);
}

struct wire_large *wire_large_start(struct wire_session *session,
                                    const struct rpc_method *method,
                                    const struct wire_scan *scan, struct wire_body body,
                                    wire_large_cb *done, void *arg)
{
    struct rpc_server *server = session->server;
    struct rpc_peer peer = wire_session_get_peer(session);
    struct nm_arena *arena = nm_arena_new();
    struct wire_large *large = NM_GET(arena, struct wire_large);

    assert(scan->token.n <= NM_TOKEN_MAX && scan->region.n < LINK_REGION_MAX);
    *large = (struct wire_large){ .server = server,
                                  .loop = session->loop,
                                  .body = body,
                                  .counted = session->server_id ? 0 : body.buf.n,
                                  .arena = arena,
                                  .done = done,
                                  .arg = arg };
    large->envelope =
        (struct rpc_envelope){ .method = method,
                               .peer = peer,
                               .region = large_copy_text(large, scan->region),
                               .token = large_copy_text(large, scan->token) };
    large->envelope.bytes = body.n;
    large->envelope.peer.address = nm_arena_str(arena, peer.address);
    large->envelope.peer.region = nm_arena_str(arena, peer.region);
    server->decoding++;
    server->undecoded += large->counted;
    if (server->admit)
        server->admit(&large->envelope, large_on_admission, large, server->admit_arg);
    else
        large_on_admission(NULL, large);
    return large;
}

void wire_large_cancel(struct wire_large *large)
{
    if (large)
        large->done = NULL;
}
