/* SPDX-License-Identifier: Apache-2.0 */
/* Starts and stops the duties of the leader.
 *
 *    follower --elected--> waiting --barrier applied--> ready --deposed--> follower
 *
 * A leader starts its duties when it becomes ready, and stops them in reverse order.
 *
 * The barrier ensures that all entries of earlier terms are applied before the broker and
 * the watchers read the state. If the barrier fails although this server still leads (a
 * full disk), the server tries again. */
#include "server/internal.h"

#include "base/logging/log.h"
#include "base/logging/metric.h"

#define RETRY_NS NM_SECOND

void server_leader_hook(struct server *server, const char *name,
                        void (*establish)(struct server *server, void *arg),
                        void (*revoke)(struct server *server, void *arg), void *arg)
{
    assert(server->hooks_n < SERVER_HOOKS_MAX && !server->leader);
    server->hooks[server->hooks_n++] =
        (struct server_leader_hook){ name, establish, revoke, arg };
}

static void leader_try_barrier(void *arg);

struct leader_barrier {
    struct server *server;
    uint64_t term;
    int64_t began;
};

static void leader_on_barrier(void *arg, const struct nm_error *error, uint64_t index,
                              const struct fsm_result *res)
{
    struct leader_barrier *barrier = arg;
    struct server *server = barrier->server;
    bool current = server->leader && server->term == barrier->term && !server->stopping &&
                   !server->dead;

    (void)res;
    (void)index;
    env_measure_since(server->env, NM_M_RPC_TIME, "leader.barrier", NULL, barrier->began);
    free(barrier);
    if (!current || server->ready)
        return;
    if (error) {
        log_warn("server",
                 "the first log entry of this leadership term was not "
                 "committed",
                 "reason", error->what, NULL);
        env_timer(server->env, &server->leader_retry, RETRY_NS, leader_try_barrier,
                  server);
        return;
    }
    server->ready = true;
    while (server->established < server->hooks_n) {
        struct server_leader_hook *hook = &server->hooks[server->established++];

        if (hook->establish)
            hook->establish(server, hook->arg);
    }
    env_measure(server->env, NM_M_RAFT_STATE, "leader", NULL, 1);
    log_info("server", "cluster leadership acquired", "term", LOG_INT(server->term),
             NULL);
}

static void leader_try_barrier(void *arg)
{
    struct server *server = arg;
    struct leader_barrier *barrier = nm_alloc(sizeof *barrier);

    barrier->server = server;
    barrier->term = server->term;
    barrier->began = env_mono(server->env);
    server_barrier(server, leader_on_barrier, barrier);
}

/* ---- reads ------------------------------------------------------------------------- */
static void leader_on_read_barrier(void *arg, const struct nm_error *error,
                                   uint64_t index, const struct fsm_result *res)
{
    struct server *server = arg;

    (void)index;
    (void)res;
    if (!error)
        server->led_at = server->asked_at;
    server->asked_at = 0;
    readiness_report(server);
}

/* Usually a lease proves the leadership: a majority of the servers has answered recently.
 * Without a lease, one barrier entry confirms the leadership for all waiting reads: if it
 * commits, this server was the leader when the entry was written. */
bool server_may_read(struct server *server, int64_t came)
{
    if (consensus_has_lease(server->consensus) || server->led_at >= came)
        return true;
    if (!server->asked_at && server->leader) {
        server->asked_at = env_mono(server->env);
        server_barrier(server, leader_on_read_barrier, server);
    }
    return false;
}

/* ---- readiness --------------------------------------------------------------------- */
void server_on_readiness(struct server *server, void (*fn)(struct server *server))
{
    server->on_readiness = fn;
}

void readiness_report(struct server *server)
{
    if (server->on_readiness)
        server->on_readiness(server);
}

void readiness_report_changes(struct server *server)
{
    uint64_t leader = consensus_get_leader(server->consensus, NULL);
    unsigned now = (unsigned)server->ready | (unsigned)server_is_blank(server) << 1 |
                   (unsigned)(server_restoring(server) >= 0) << 2 |
                   (unsigned)consensus_is_handing_over(server->consensus) << 3 |
                   /* check the lease only while a read waits for confirmation */
                   (unsigned)(server->asked_at && consensus_has_lease(server->consensus))
                       << 4 |
                   (unsigned)consensus_is_stalled(server->consensus) << 5;

    if (leader == server->known_leader && now == server->readiness)
        return;
    server->known_leader = leader;
    server->readiness = now;
    readiness_report(server);
}

/* ---- duties ------------------------------------------------------------------------ */
/* The first duty, the heartbeats, keeps running. It proposes nothing except the loss of a
 * node. */
void leader_pause_duties(struct server *server)
{
    assert(!server->established || nm_streq(server->hooks[0].name, "heartbeat"));
    while (server->established > 1) {
        struct server_leader_hook *hook = &server->hooks[--server->established];

        if (hook->revoke)
            hook->revoke(server, hook->arg);
    }
}

void leader_resume_duties(struct server *server)
{
    if (!server_is_ready(server) || server->established == server->hooks_n)
        return;
    server->ready = false;
    leader_try_barrier(server);
}

/* The state was replaced, so all duties restart from scratch with the new state. */
void leader_restart_duties(struct server *server)
{
    if (!server->ready)
        return;
    while (server->established > 0) {
        struct server_leader_hook *hook = &server->hooks[--server->established];

        if (hook->revoke)
            hook->revoke(server, hook->arg);
    }
    while (server->established < server->hooks_n) {
        struct server_leader_hook *hook = &server->hooks[server->established++];

        if (hook->establish)
            hook->establish(server, hook->arg);
    }
    log_info("server", "the state was restored from a snapshot", NULL);
}

static void leader_on_first_entry(void *arg, const struct nm_error *error, uint64_t index,
                                  const struct fsm_result *res)
{
    (void)arg;
    (void)error; /* Ignored: the next barrier fails as well, and is tried again. */
    (void)index;
    (void)res;
}

void leader_start_term(struct server *server, uint64_t term)
{
    server->leader = true;
    server->ready = false;
    origin_note(server);
    server->term = term;
    server->leader_since = env_now(server->env);
    /* A term begins with two entries, as in Nomad's log. The first objects of a cluster
     * then have the same indexes as in Nomad, and scripts compare these indexes. */
    server_barrier(server, leader_on_first_entry, NULL);
    leader_try_barrier(server);
}

void leader_end_term(struct server *server)
{
    if (!server->leader)
        return;
    env_timer_cancel(server->env, &server->leader_retry);
    server->leader = server->ready = false;
    while (server->established > 0) {
        struct server_leader_hook *hook = &server->hooks[--server->established];

        if (hook->revoke)
            hook->revoke(server, hook->arg);
    }
    env_measure(server->env, NM_M_RAFT_STATE, "follower", NULL, 1);
    log_info("server", "cluster leadership lost", "term", LOG_INT(server->term), NULL);
}
