/* SPDX-License-Identifier: Apache-2.0 */
/* Creates a cluster when no server has a log yet.
 *
 *    `bootstrap_expect` servers are known
 *      -> the one with the lowest ID asks each of the others for a promise
 *      -> all have answered YES: it writes the first configuration with all of them
 *
 * [F1] A server promises to join the cluster of only one other server, and writes the
 * promise to disk before it answers YES. It gives no other promise until the other server
 * answers that it has created no cluster, or has left for good. So two clusters never
 * have a server in common, whichever servers crash or lose their connection meanwhile.
 *
 * [F2] Only one server writes the first entry, so there are no two different first
 * entries.
 *
 * [F6] A server that has belonged to a cluster takes no part in creating another one,
 * even if it has lost its log. Servers that wait to be added are asked, too: if one of
 * them has a cluster, the new servers must join that cluster.
 *
 * [F7] A server with bootstrap_expect = 1 and addresses of other servers can be a member
 * that has lost its disk. It begins a round only after all addresses have answered. */
#include <fcntl.h>

#include "base/logging/log.h"
#include "server/internal.h"

#define ROUND_NS (3 * NM_SECOND) /* longest time until all have answered YES */
/* Log a warning when the server that holds our promise has not answered for this long. */
#define SILENCE_WARN_NS (60 * NM_SECOND)
/* Time after which this server reports that it waits to be added to a cluster. */
#define WAITING_WARN_NS (10 * NM_SECOND)
/* A member whose proof is pending delays the cluster until its attempts are this far
 * apart. It may be a server with a cluster, but also a program that never answers. */
#define PROOF_PAUSE_NS (8 * NM_SECOND)

#define MARK 'F'   /* first byte; a message of the consensus begins with 1 */
#define MESSAGE 10 /* bytes: MARK, type, number */
/* MAY_I asks for a promise, which YES or NO answers. WHAT_NOW: "You have my promise. Have
 * you created the cluster?" NOTHING: "No, and I will not." The number in WHAT_NOW and
 * NOTHING identifies the question; in the other messages it identifies the round.
 * A round also sends WHAT_NOW, with its own number, to servers that are no founders. */
enum { MAY_I, YES, NO, WHAT_NOW, NOTHING };

struct form {
    struct server *s; /* NULL: the server has shut down while a write is still running */
    /* our own round, in which we ask others */
    uint64_t round;
    int64_t until; /* monotonic end of the round */
    uint64_t asked[CONSENSUS_SERVERS_MAX];
    bool is_founder[CONSENSUS_SERVERS_MAX];
    bool said_yes[CONSENSUS_SERVERS_MAX];
    size_t asked_n;
    /* our promise [F1] */
    uint64_t bound; /* ID of the server that holds our promise; 0: none */
    int64_t since;  /* monotonic time of the promise */
    /* number of our WHAT_NOW question, whose answer releases the promise; 0: none */
    uint64_t question;
    /* round to which we answer YES once the promise is written to disk */
    uint64_t answer;
    struct nm_work work;
    struct nm_env *env;
    char *dir, *path;
    int64_t started_ns; /* monotonic */
    int r;
    bool writing, told_waiting, told_bound;
    bool has_searched; /* [F7] */
};

static void form_send_message(struct server *s, uint64_t to, int what, uint64_t number)
{
    const struct member *m = member_by_id(s, to);
    uint8_t out[MESSAGE] = { MARK, (uint8_t)what };

    for (int i = 0; i < 8; i++)
        out[2 + i] = (uint8_t)(number >> (8 * i));
    if (m && s->o.send)
        s->o.send(s->o.arg, to, m->rpc_address, out, sizeof out);
}

static bool form_round_is_open(const struct form *f)
{
    return f->asked_n && env_mono(f->env) <= f->until;
}

/* Returns true if this server has never belonged to a cluster [F6]. */
static bool form_server_is_new(const struct server *server)
{
    return consensus_is_empty(server->consensus) && !origin_is_known(server);
}

/* ---- our promise ------------------------------------------------------------------- */
static void form_destroy(struct form *f)
{
    free(f->dir);
    free(f->path);
    free(f);
}

int fs_sync_dir(struct nm_env *env, const char *dir)
{
    int fd = env->fs.open(env, dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC, 0), r;

    if (fd < 0)
        return fd;
    r = env->fs.sync(env, fd);
    env->fs.close(env, fd);
    return r;
}

int fs_write_number(struct nm_env *env, const char *dir, const char *name,
                    uint64_t number)
{
    _cleanup_free_ char *path = nm_asprintf("%s/%s", dir, name);
    _cleanup_free_ char *tmp = nm_asprintf("%s.tmp", path);
    struct nm_fs *fs = &env->fs;
    char text[24];
    int fd = fs->open(env, tmp, O_CREAT | O_TRUNC | O_RDWR | O_CLOEXEC, 0600), r;

    if (fd < 0)
        return fd;
    snprintf(text, sizeof text, "%016llx\n", (unsigned long long)number);
    r = (int)fs->pwrite(env, fd, text, strlen(text), 0);
    if (r >= 0)
        r = fs->sync(env, fd);
    fs->close(env, fd);
    if (r >= 0)
        r = fs->rename(env, tmp, path);
    return r >= 0 ? fs_sync_dir(env, dir) : r;
}

static void form_write_promise(void *arg)
{
    struct form *f = arg;

    f->r = fs_write_number(f->env, f->dir, "promised", f->bound);
}

static void form_on_promise_written(void *arg)
{
    struct form *f = arg;
    uint64_t to = f->bound;
    bool yes;

    f->writing = false;
    if (!f->s) {
        form_destroy(f);
        return;
    }
    if (f->r < 0) {
        log_error("server",
                  "cannot store the vote for the first servers on disk; the "
                  "cluster is not formed",
                  "path", f->path, "reason", nm_code_text(f->r), NULL);
        f->bound = 0;
    }
    yes = f->bound && form_server_is_new(f->s);
    form_send_message(f->s, to, yes ? YES : NO, f->answer);
}

/* Promises to join the cluster of server `from`. Answers YES to its round as soon as the
 * promise is on disk, which can be at once. */
static void form_promise_server(struct form *f, uint64_t from, uint64_t round)
{
    f->answer = round;
    f->question = 0; /* the answer to an older question must not release this promise */
    if (f->writing)
        return;
    if (f->bound == from) {
        form_send_message(f->s, from, YES, round);
        return;
    }
    f->bound = from;
    f->since = env_mono(f->env);
    f->writing = true;
    f->told_bound = false;
    f->work = (struct nm_work){ .run = form_write_promise,
                                .done = form_on_promise_written,
                                .arg = f };
    f->env->work(f->env, &f->work);
}

/* Returns true if we have given no promise. Otherwise asks the server that holds our
 * promise whether it still needs the promise. */
static bool form_check_promise_free(struct form *f)
{
    const struct member *m = member_by_id(f->s, f->bound);

    if (f->writing)
        return false;
    if (m && nm_streq(m->pub.status, "left"))
        f->bound = 0;
    if (!f->bound)
        return true;
    if (!f->question)
        f->question = nm_rng_u64(&f->s->rng) | 1;
    form_send_message(f->s, f->bound, WHAT_NOW, f->question);
    if (!f->told_bound && env_mono(f->env) - f->since > SILENCE_WARN_NS) {
        f->told_bound = true;
        log_warn("server",
                 "waiting for the server that started to form the cluster and does not "
                 "respond; if that server is lost, remove the file and restart this "
                 "agent",
                 "name", m ? m->pub.name : "", "file", f->path, NULL);
    }
    return false;
}

uint64_t fs_read_number(struct nm_env *env, const char *dir, const char *name)
{
    _cleanup_free_ char *path = nm_asprintf("%s/%s", dir, name);
    int fd = env->fs.open(env, path, O_RDONLY | O_CLOEXEC, 0);
    char text[17] = "";
    uint64_t number = 0;

    if (fd < 0)
        return 0;
    if (env->fs.pread(env, fd, text, 16, 0) == 16)
        number = strtoull(text, NULL, 16);
    env->fs.close(env, fd);
    return number;
}

void form_forget_server(struct server *s, uint64_t id)
{
    if (s->form->bound == id && !s->form->writing)
        s->form->bound = 0;
}

/* ---- our round --------------------------------------------------------------------- */
static void form_create_cluster(struct form *f)
{
    struct server *s = f->s;
    struct consensus_server first[CONSENSUS_SERVERS_MAX];
    struct nm_error e = { 0 };
    size_t n = 0;
    int r;

    first[n++] = (struct consensus_server){ s->id, s->o.rpc_address, CONSENSUS_VOTER };
    for (size_t i = 0; i < f->asked_n; i++) {
        const struct member *m = member_by_id(s, f->asked[i]);

        if (!f->is_founder[i])
            continue;
        if (!m)
            return;
        first[n++] = (struct consensus_server){ m->id, m->rpc_address, CONSENSUS_VOTER };
    }
    f->asked_n = 0;
    r = consensus_form_cluster(s->consensus, first, n, &e);
    if (r == 0)
        log_info("server", "the cluster is formed", "servers", LOG_INT(n), NULL);
    else if (r != -EAGAIN && r != -EEXIST)
        server_die(s, e.what);
}

static void form_handle_yes(struct form *f, uint64_t from, uint64_t round)
{
    bool all = true;

    if (round != f->round || !form_round_is_open(f))
        return;
    for (size_t i = 0; i < f->asked_n; i++) {
        f->said_yes[i] |= f->asked[i] == from;
        all &= f->said_yes[i];
    }
    if (all && form_server_is_new(f->s))
        form_create_cluster(f);
}

/* Returns false if the member waits for a leader to add it. */
static bool member_is_founder(const struct server *server, const struct member *member)
{
    const char *expect = nm_map_value(&member->pub.tags, "expect");

    if (nm_map_value(&member->pub.tags, "nonvoter"))
        return false;
    return server->o.searches_first ? nm_streq(expect, "1") : !nm_streq(expect, "0");
}

static bool member_proof_is_pending(const struct server *server,
                                    const struct member *member)
{
    return member->same_region && member->doubted &&
           (member->prove_pause < PROOF_PAUSE_NS || server->o.searches_first) &&
           nm_streq(member->pub.status, "alive");
}

/* Fills f->asked with the other servers and sets *ret to their number. Returns false if
 * founders are missing, or if a founder has a lower ID or expects a different number of
 * servers. */
static bool form_choose_servers(struct form *f, size_t *ret)
{
    struct server *s = f->s;
    int founders = 1;
    char expect[16];

    snprintf(expect, sizeof expect, "%d", s->o.bootstrap_expect);
    *ret = 0;
    for (const struct member *m = member_next(s, NULL); m; m = member_next(s, m)) {
        if (member_proof_is_pending(s, m))
            return false;
        if (!member_is_up(m) || m->id == s->id || *ret == CONSENSUS_SERVERS_MAX - 1)
            continue;
        f->is_founder[*ret] = member_is_founder(s, m);
        f->asked[(*ret)++] = m->id;
        if (!member_is_founder(s, m))
            continue;
        if (!nm_streq(nm_map_value(&m->pub.tags, "expect"), expect)) {
            if (!f->told_waiting)
                log_error("server",
                          "a server has a different bootstrap_expect, so the cluster "
                          "cannot be formed",
                          "name", m->pub.name, "bootstrap_expect",
                          nm_s(nm_map_value(&m->pub.tags, "expect")), "here", expect,
                          NULL);
            f->told_waiting = true;
            return false;
        }
        if (m->id < s->id)
            return false; /* the server with the lower ID asks for the promises */
        founders++;
    }
    return founders >= s->o.bootstrap_expect;
}

bool server_awaits_search(const struct server *server)
{
    return server->o.searches_first && !server->form->has_searched &&
           form_server_is_new(server);
}

void server_finish_search(struct server *server)
{
    server->form->has_searched = true;
}

static const char *form_get_hint(const struct server *server)
{
    if (origin_is_known(server))
        return "start the other servers of its cluster. If no server has a log, move the "
               "folder data_dir/server away, restart the agent, and restore a snapshot";
    if (server->o.searches_first)
        return "the servers of server_join can have a cluster: start all of them. To "
               "create a new cluster instead, remove server_join and restart the agent";
    return "set server_join to join a cluster, or bootstrap_expect to create one";
}

static void form_report_waiting(struct form *form)
{
    if (form->told_waiting || env_mono(form->env) - form->started_ns < WAITING_WARN_NS)
        return;
    form->told_waiting = true;
    log_warn("server", "this server has no Raft log, and waits for a leader to add it",
             "hint", form_get_hint(form->s), NULL);
}

void form_try_bootstrap(struct server *s)
{
    struct form *f = s->form;
    size_t n = 0;

    if (s->o.bootstrap_expect == SERVER_JOINS || origin_is_known(s)) {
        form_report_waiting(f);
        return;
    }
    if (s->o.searches_first)
        form_report_waiting(f);
    if (form_round_is_open(f) || s->o.reader ||
        (s->o.bootstrap_expect < 2 && !f->has_searched))
        return;
    f->asked_n = 0;
    if (!form_choose_servers(f, &n) || !form_check_promise_free(f))
        return;
    if (n == 0) {
        form_create_cluster(f);
        return;
    }
    f->asked_n = n;
    memset(f->said_yes, 0, sizeof f->said_yes);
    f->until = env_mono(s->env) + ROUND_NS;
    f->round = nm_rng_u64(&s->rng);
    for (size_t i = 0; i < n; i++)
        form_send_message(s, f->asked[i], f->is_founder[i] ? MAY_I : WHAT_NOW, f->round);
}

/* ---- messages, creation and end ---------------------------------------------------- */
bool form_receive(struct server *s, uint64_t from, const uint8_t *p, size_t n)
{
    struct form *f = s->form;
    bool empty = form_server_is_new(s);
    uint64_t number = 0;

    if (n != MESSAGE || p[0] != MARK)
        return false;
    for (int i = 0; i < 8; i++)
        number |= (uint64_t)p[2 + i] << (8 * i);
    if (p[1] == MAY_I && empty && !form_round_is_open(f) &&
        (f->bound == from || form_check_promise_free(f)))
        form_promise_server(f, from, number);
    else if (p[1] == MAY_I)
        form_send_message(s, from, NO, number);
    else if (p[1] == YES || (p[1] == NOTHING && number == f->round))
        form_handle_yes(f, from, number);
    else if (p[1] == NO && number == f->round)
        f->asked_n = 0;
    else if (p[1] == WHAT_NOW && empty && !form_round_is_open(f))
        form_send_message(s, from, NOTHING, number);
    else if (p[1] == NOTHING && from == f->bound && number == f->question && number)
        f->bound = f->question = 0;
    return true;
}

struct form *form_new(struct server *s)
{
    struct form *f = nm_alloc(sizeof *f);

    f->s = s;
    f->env = s->env;
    f->started_ns = env_mono(s->env);
    f->dir = nm_strdup(s->o.data_dir);
    f->path = nm_asprintf("%s/promised", s->o.data_dir);
    f->bound = fs_read_number(s->env, f->dir, "promised");
    f->since = f->bound ? env_mono(f->env) : 0;
    return f;
}

void form_free(struct form *f)
{
    if (!f)
        return;
    f->s = NULL;
    if (!f->writing)
        form_destroy(f);
}
