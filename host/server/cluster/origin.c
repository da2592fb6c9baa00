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

struct origin {
    struct server *s; /* NULL: the server has shut down while a write is still running */
    struct nm_env *env;
    char *dir;
    uint64_t now, kept;
    int64_t logged_ns; /* monotonic time of the last log line about a foreign server */
    struct nm_work work;
    int r; /* result of the last write */
    bool writing;
};

static void origin_destroy(struct origin *o)
{
    free(o->dir);
    free(o);
}

static void origin_write_file(void *arg)
{
    struct origin *o = arg;

    o->r = fs_write_number(o->env, o->dir, "origin", o->kept);
}

static void origin_on_file_written(void *arg)
{
    struct origin *o = arg;

    o->writing = false;
    if (!o->s)
        origin_destroy(o);
    else if (o->r < 0)
        log_warn("server", "cannot store the identity of this server's cluster on disk",
                 "path", o->dir, "reason", nm_code_text(o->r), NULL);
}

static void origin_set(struct origin *o, uint64_t origin)
{
    o->now = origin;
    if (o->writing || o->kept == origin)
        return;
    o->kept = origin;
    o->writing = true;
    o->work = (struct nm_work){ .run = origin_write_file,
                                .done = origin_on_file_written,
                                .arg = o };
    o->env->work(o->env, &o->work);
}

static uint64_t origin_get(struct server *s)
{
    struct origin *o = s->origin;
    uint64_t first = o->now ? 0 : consensus_cluster_hash(s->consensus);

    if (first)
        origin_set(o, first);
    return o->now;
}

/* A server without peers must record the origin, too, before the first snapshot removes
 * the first log entry. */
void origin_note(struct server *s)
{
    origin_get(s);
}

bool origin_is_known(const struct server *s)
{
    return s->origin->now != 0;
}

const char *origin_format(const struct server *server, struct nm_arena *arena)
{
    uint64_t origin = origin_is_known(server) ? server->origin->now
                                              : consensus_cluster_hash(server->consensus);

    return nm_arena_printf(arena, "%016llx", (unsigned long long)origin);
}

bool member_has_other_origin(const struct server *server, const struct member *member)
{
    const char *origin = nm_map_value(&member->pub.tags, SERVER_ORIGIN);

    if (!nm_map_value(&member->pub.tags, "bootstrap"))
        return false;
    return !origin || !origin_is_known(server) ||
           strtoull(origin, NULL, 16) != server->origin->now;
}

bool origin_lacks_log(const struct server *s)
{
    _cleanup_free_ char *path = nm_asprintf("%s/log/meta", s->o.data_dir);
    int fd = s->env->fs.open(s->env, path, O_RDONLY | O_CLOEXEC, 0);

    if (fd >= 0)
        s->env->fs.close(s->env, fd);
    return fd == -ENOENT && fs_read_number(s->env, s->o.data_dir, "origin") != 0;
}

void origin_add_to_message(struct server *s, const void *bytes, size_t n,
                           struct nm_buf *out)
{
    uint64_t origin = origin_get(s);

    nm_buf_putc(out, MARK);
    for (int i = 0; i < 8; i++)
        nm_buf_putc(out, (int)(origin >> (8 * i) & 0xff));
    nm_buf_put(out, bytes, n);
}

bool member_ignores_origin(const struct member *m)
{
    return m && !nm_map_value(&m->pub.tags, SERVER_SPEAKS);
}

static void origin_report_foreign_server(struct server *s, uint64_t from)
{
    const struct member *m = member_by_id(s, from);

    if (s->origin->logged_ns && env_mono(s->env) - s->origin->logged_ns < WARN_INTERVAL)
        return;
    s->origin->logged_ns = env_mono(s->env);
    log_error("server",
              "messages from a server of another cluster are ignored; if it belongs to "
              "this cluster, stop it, empty its data_dir, remove bootstrap_expect from "
              "its configuration and start it again with server_join",
              "name", m ? m->pub.name : "unknown", NULL);
}

bool origin_strip_from_message(struct server *s, uint64_t from, const void **bytes,
                               size_t *n)
{
    const uint8_t *p = *bytes;
    uint64_t theirs = 0, ours = origin_get(s);

    if (*n && p[0] != MARK && member_ignores_origin(member_by_id(s, from)))
        return true; /* the message has no origin */
    if (*n < HEAD || p[0] != MARK)
        return false;
    for (int i = 0; i < 8; i++)
        theirs |= (uint64_t)p[1 + i] << (8 * i);
    if (ours && theirs && ours != theirs) {
        origin_report_foreign_server(s, from);
        return false;
    }
    if (!ours && theirs && consensus_is_empty(s->consensus))
        origin_set(s->origin, theirs);
    *bytes = p + HEAD;
    *n -= HEAD;
    return true;
}

void origin_new(struct server *s)
{
    struct origin *o = s->origin = nm_alloc(sizeof *o);

    o->s = s;
    o->env = s->env;
    o->dir = nm_strdup(s->o.data_dir);
    o->now = o->kept = fs_read_number(s->env, o->dir, "origin");
}

void origin_free(struct server *s)
{
    struct origin *o = s->origin;

    if (!o)
        return;
    o->s = NULL;
    if (!o->writing)
        origin_destroy(o);
}
