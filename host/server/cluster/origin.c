/* SPDX-License-Identifier: Apache-2.0 */
/* Rejects messages from servers of other clusters. Otherwise the leader of another
 * cluster could replace our log by its own.
 *
 * The first entry of a log is written once, by one server (form.c [F2]), so its hash
 * identifies the cluster. This hash is called the origin, and every consensus message
 * contains it. The origin is stored on disk, because the first snapshot removes the entry
 * itself. A server without a log adopts the origin of the cluster that adds it.
 *
 *    message: MARK, origin of the sender (8 bytes, 0: unknown), message of the consensus
 */
#include <fcntl.h>

#include "base/logging/log.h"
#include "server/internal.h"

#define MARK 'C'
#define HEAD 9
/* Shortest time between two log lines about servers of another cluster. */
#define WARN_INTERVAL NM_MINUTE

struct server_origin {
    struct stored_number *hash; /* 0: unknown */
    int64_t logged_ns; /* monotonic time of the last log line about a foreign server */
};

static uint64_t origin_get(struct server *server)
{
    struct stored_number *hash = server->origin->hash;

    if (!stored_number_get(hash))
        stored_number_set(hash, consensus_cluster_hash(server->consensus));
    return stored_number_get(hash);
}

/* A server without peers must record the origin, too, before the first snapshot removes
 * the first log entry. */
void origin_note(struct server *server)
{
    origin_get(server);
}

bool origin_is_known(const struct server *server)
{
    return stored_number_get(server->origin->hash) != 0;
}

const char *origin_format(const struct server *server, struct nm_arena *arena)
{
    uint64_t origin = origin_is_known(server) ? stored_number_get(server->origin->hash)
                                              : consensus_cluster_hash(server->consensus);

    return nm_arena_printf(arena, "%016llx", (unsigned long long)origin);
}

bool member_has_other_origin(const struct server *server,
                             const struct cluster_member *member)
{
    const char *origin = nm_map_value(&member->pub.tags, SERVER_ORIGIN);

    if (!nm_map_value(&member->pub.tags, "bootstrap"))
        return false;
    return !origin || !origin_is_known(server) ||
           strtoull(origin, NULL, 16) != stored_number_get(server->origin->hash);
}

bool origin_lacks_log(const struct server *server)
{
    _cleanup_free_ char *path = nm_asprintf("%s/log/meta", server->o.data_dir);
    int fd = server->env->fs.open(server->env, path, O_RDONLY | O_CLOEXEC, 0);

    if (fd >= 0)
        server->env->fs.close(server->env, fd);
    return fd == -ENOENT &&
           fs_read_number(server->env, server->o.data_dir, "origin") != 0;
}

void origin_add_to_message(struct server *server, const void *bytes, size_t size,
                           struct nm_buf *out)
{
    uint64_t origin = origin_get(server);

    nm_buf_putc(out, MARK);
    for (int i = 0; i < 8; i++)
        nm_buf_putc(out, (int)(origin >> (8 * i) & 0xff));
    nm_buf_put(out, bytes, size);
}

bool member_ignores_origin(const struct cluster_member *member)
{
    return member && !nm_map_value(&member->pub.tags, SERVER_SPEAKS);
}

static void origin_report_foreign_server(struct server *server, uint64_t from)
{
    const struct cluster_member *member = member_by_id(server, from);

    if (server->origin->logged_ns &&
        env_mono(server->env) - server->origin->logged_ns < WARN_INTERVAL)
        return;
    server->origin->logged_ns = env_mono(server->env);
    log_error("server",
              "messages from a server of another cluster are ignored; if it belongs to "
              "this cluster, stop it, empty its data_dir, remove bootstrap_expect from "
              "its configuration and start it again with server_join",
              "name", member ? member->pub.name : "unknown", NULL);
}

bool origin_strip_from_message(struct server *server, uint64_t from, const void **bytes,
                               size_t *n)
{
    const uint8_t *p = *bytes;
    uint64_t theirs = 0, ours = origin_get(server);

    if (*n && p[0] != MARK && member_ignores_origin(member_by_id(server, from)))
        return true; /* the message has no origin */
    if (*n < HEAD || p[0] != MARK)
        return false;
    for (int i = 0; i < 8; i++)
        theirs |= (uint64_t)p[1 + i] << (8 * i);
    if (ours && theirs && ours != theirs) {
        origin_report_foreign_server(server, from);
        return false;
    }
    if (!ours && theirs && consensus_is_empty(server->consensus))
        stored_number_set(server->origin->hash, theirs);
    *bytes = p + HEAD;
    *n -= HEAD;
    return true;
}

void origin_new(struct server *server)
{
    server->origin = nm_alloc(sizeof *server->origin);
    server->origin->hash = stored_number_new(server, "origin");
}

void origin_free(struct server *server)
{
    if (server->origin)
        stored_number_free(server->origin->hash);
    free(server->origin);
}
