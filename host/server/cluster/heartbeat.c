/* SPDX-License-Identifier: Apache-2.0 */
/* Detects clients that are no longer alive: the leader has a timer for each node.
 *
 * Rules (docs/internals/servers.md, "Missed heartbeats"): The leader gives a client a
 * time to live (TTL) of max(min_heartbeat_ttl, nodes / max_heartbeats_per_second), plus a
 * random part of up to the same length. The timer runs for the TTL and the grace period.
 * A new leader gives every node the failover TTL, because it does not know when the old
 * leader heard from it last. A node that stays silent is marked down, or disconnected
 * while one of its allocations tolerates that.
 *
 * [H1] Time in which this server did not run never counts against a node. A periodic
 * timer, the pulse, measures this time: if the pulse fires late, every node's deadline is
 * extended by that delay.
 *
 * [H2] After a pause as long as a TTL (a suspended machine, a debugger), nodes may have
 * given up on this server and wait before they try again. So all of them get the failover
 * TTL.
 *
 * [H3] A leader without its root key refuses all heartbeats, so it loses no node. When it
 * gets the key, all nodes get the failover TTL. */
#include "server/watchers.h"
#include "server/internal.h"

#include "base/logging/log.h"
#include "base/logging/metric.h"

#define STATUS_RETRY_NS (10 * NM_SECOND)
/* A disconnected node is checked this often, because its allocations can be stopped. */
#define TOLERANCE_CHECK_NS NM_HOUR
#define NODES_AT_ONCE 512 /* nodes that a new leader visits in one loop iteration */
#define PULSE NM_SECOND
#define PULSE_SLACK (20 * NM_MILLISECOND) /* normal delay of a timer */

struct node_heartbeat {
    struct heartbeat *heartbeat;
    struct nm_timer timer;
    char id[NM_UUID_LEN + 1];
    int64_t deaf; /* value of heartbeat.deaf when the timer was set */
    /* Monotonic start of the failover TTL, or INT64_MAX after a heartbeat. */
    int64_t failover_ns;
    bool expiring;
};

struct heartbeat {
    struct server *server;
    struct nm_timer pulse;
    int64_t deaf; /* total time in which this server did not run, in nanoseconds [H1] */
    struct nm_map *beats; /* struct node_heartbeat by node ID */
    /* Nodes that a new leader has not visited yet; in use while `visit` is armed. */
    struct store_iter unvisited;
    struct nm_timer visit;
    bool enabled;
    bool was_locked; /* at the last pulse [H3] */
};

static void heartbeat_on_expired(void *arg);

static struct node_heartbeat *heartbeat_start_timer(struct heartbeat *heartbeat,
                                                    const char *id, int64_t after_ns)
{
    struct node_heartbeat *node_heartbeat = nm_map_get(heartbeat->beats, id);

    if (!node_heartbeat) {
        node_heartbeat = nm_alloc(sizeof *node_heartbeat);
        node_heartbeat->heartbeat = heartbeat;
        snprintf(node_heartbeat->id, sizeof node_heartbeat->id, "%s", id);
        nm_map_put(heartbeat->beats, id, node_heartbeat);
    }
    node_heartbeat->expiring = false;
    node_heartbeat->deaf = heartbeat->deaf;
    env_timer(heartbeat->server->env, &node_heartbeat->timer, after_ns,
              heartbeat_on_expired, node_heartbeat);
    return node_heartbeat;
}

static int64_t heartbeat_get_shortest_ttl(const struct heartbeat *heartbeat)
{
    const struct server_options *options = &heartbeat->server->o;

    return heartbeat_ttl(nm_map_count(heartbeat->beats),
                         options->max_heartbeats_per_second,
                         options->min_heartbeat_ttl_ns);
}

static void heartbeat_start_failover(struct heartbeat *heartbeat, const char *id)
{
    struct server *server = heartbeat->server;

    heartbeat_start_timer(heartbeat, id, server->o.failover_heartbeat_ttl_ns)
        ->failover_ns = env_mono(server->env);
}

static bool node_is_alive(const struct nm_node *node)
{
    return !nm_state_is(node->status, NM_NODE_DOWN);
}

/* Gives the failover TTL to all nodes that count as alive. */
static void heartbeat_start_all_timers(struct heartbeat *heartbeat)
{
    struct server *server = heartbeat->server;
    struct store_iter it = store_nodes(server->store, NULL);
    const struct nm_node *node;

    while ((node = store_next(&it)) != NULL)
        if (node_is_alive(node))
            heartbeat_start_failover(heartbeat, node->id);
}

/* Adds the delay of the pulse to heartbeat->deaf. Whichever timer fires first after a
 * pause calls this function. */
static void heartbeat_check_pulse(void *arg)
{
    struct heartbeat *heartbeat = arg;
    int64_t late = env_mono(heartbeat->server->env) - heartbeat->pulse.at_ns;
    bool was_locked = heartbeat->was_locked;

    heartbeat->was_locked = server_lacks_root_key(heartbeat->server);
    if (was_locked && !heartbeat->was_locked)
        heartbeat_start_all_timers(heartbeat); /* [H3] */
    if (late < PULSE_SLACK && heartbeat->pulse.armed)
        return;
    env_timer(heartbeat->server->env, &heartbeat->pulse, PULSE, heartbeat_check_pulse,
              heartbeat);
    if (late < PULSE_SLACK)
        return;
    heartbeat->deaf += late;
    if (late < heartbeat->server->o.min_heartbeat_ttl_ns)
        return;
    log_warn("heartbeat",
             "this server was suspended for a while; its nodes get additional time for "
             "their heartbeats",
             "seconds", LOG_INT(late / NM_SECOND), NULL);
    heartbeat_start_all_timers(heartbeat); /* [H2] */
}

/* Returns how much longer an allocation of the node tolerates a disconnected client. */
static int64_t node_get_tolerance_ns(struct server *server, const struct nm_node *node)
{
    struct store_iter it = store_allocs_by_node(server->store, node->id);
    int64_t longest_ns = 0;
    const struct store_alloc *row;

    while ((row = store_next_alloc(&it)) != NULL) {
        const struct nm_task_group *group;

        if (!row->job || row->is_terminal)
            continue;
        group = sched_group(row->job, row->task_group);
        if (group && group->disconnect)
            longest_ns = NM_MAX(longest_ns, group->disconnect->lost_after.ns);
    }
    if (!nm_state_is(node->status, NM_NODE_DISCONNECTED))
        return longest_ns;
    return longest_ns -
           NM_MAX(server_now(server) - node->status_updated_at * NM_SECOND, 0);
}

struct node_down_update {
    struct heartbeat *heartbeat;
    int64_t began;
    char id[NM_UUID_LEN + 1];
};

static void heartbeat_on_status_set(void *arg, const struct nm_error *error,
                                    uint64_t index, const struct fsm_result *res)
{
    struct node_down_update *update = arg;
    struct heartbeat *heartbeat = update->heartbeat;
    struct node_heartbeat *node_heartbeat = nm_map_get(heartbeat->beats, update->id);

    (void)index;
    (void)res;
    env_measure_since(heartbeat->server->env, NM_M_HEARTBEAT_INVALID, NULL, NULL,
                      update->began);
    if (node_heartbeat && node_heartbeat->expiring && error && heartbeat->enabled) {
        log_error("heartbeat",
                  "cannot set the status of a node without heartbeats to "
                  "down",
                  "node_id", update->id, "reason", error->what, NULL);
        heartbeat_start_timer(heartbeat, update->id, STATUS_RETRY_NS);
    } else if (node_heartbeat &&
               node_heartbeat
                   ->expiring) { /* otherwise a heartbeat has arrived meanwhile */
        /* The timer removes a node that is down, and watches a disconnected one. */
        heartbeat_start_timer(heartbeat, update->id, STATUS_RETRY_NS);
    }
    free(update);
}

static void heartbeat_on_expired(void *arg)
{
    struct node_heartbeat *heartbeat = arg;
    struct heartbeat *h = heartbeat->heartbeat;
    const struct nm_node *node = store_node(h->server->store, heartbeat->id);
    const char *status = nm_state_text(NM_NODE_DOWN);
    int64_t tolerance_ns;
    struct node_down_update *update;

    heartbeat_check_pulse(h);
    if (heartbeat->timer.armed)
        return;
    if (h->was_locked) {
        heartbeat_start_failover(h, heartbeat->id); /* [H3] */
        return;
    }
    if (h->deaf > heartbeat->deaf) {
        heartbeat_start_timer(h, heartbeat->id, h->deaf - heartbeat->deaf);
        return;
    }
    if (!node || nm_state_is(node->status, NM_NODE_DOWN)) {
        heartbeat_clear(h->server, heartbeat->id);
        return;
    }
    tolerance_ns = node_get_tolerance_ns(h->server, node);
    if (tolerance_ns > 0 && nm_state_is(node->status, NM_NODE_DISCONNECTED)) {
        heartbeat_start_timer(h, heartbeat->id, NM_MIN(tolerance_ns, TOLERANCE_CHECK_NS));
        return;
    }
    if (tolerance_ns > 0)
        status = nm_state_text(NM_NODE_DISCONNECTED);
    log_warn("heartbeat", "node TTL expired", "node_id", heartbeat->id, "status", status,
             NULL);
    heartbeat->expiring = true;
    update = nm_alloc(sizeof *update);
    update->began = env_mono(h->server->env);
    update->heartbeat = h;
    snprintf(update->id, sizeof update->id, "%s", heartbeat->id);
    node_set_status(h->server, update->id, status, "Node heartbeat missed",
                    heartbeat_on_status_set, update);
}

int64_t heartbeat_ttl(size_t nodes, double per_second, int64_t min_ns)
{
    return NM_MAX((int64_t)((double)nodes / per_second * 1e9), min_ns);
}

int64_t heartbeat_reset(struct server *server, const char *node_id)
{
    struct heartbeat *heartbeat = server->heartbeat;
    const struct server_options *options = &heartbeat->server->o;
    int64_t ttl;

    nm_assert_loop();
    ttl = heartbeat_get_shortest_ttl(heartbeat);
    ttl += (int64_t)nm_rng_below(&heartbeat->server->rng, (uint64_t)ttl);
    if (heartbeat->enabled)
        heartbeat_start_timer(heartbeat, node_id, ttl + options->heartbeat_grace_ns)
            ->failover_ns = INT64_MAX;
    return ttl;
}

bool heartbeat_is_overdue(const struct server *server, const char *node_id)
{
    const struct heartbeat *heartbeat = server->heartbeat;
    const struct node_heartbeat *node_heartbeat = nm_map_get(heartbeat->beats, node_id);

    return node_heartbeat && node_heartbeat->failover_ns <=
                                 env_mono(server->env) - server->o.heartbeat_grace_ns -
                                     heartbeat_get_shortest_ttl(heartbeat);
}

void heartbeat_clear(struct server *server, const char *node_id)
{
    struct heartbeat *heartbeat = server->heartbeat;
    struct node_heartbeat *node_heartbeat = nm_map_get(heartbeat->beats, node_id);

    if (!node_heartbeat)
        return;
    env_timer_cancel(heartbeat->server->env, &node_heartbeat->timer);
    nm_map_del(heartbeat->beats, node_id);
    free(node_heartbeat);
}

/* ---- leadership -------------------------------------------------------------------- */
/* Gives the failover TTL to the next batch of nodes from which the new leader has not
 * received a heartbeat. */
static void heartbeat_visit_nodes(void *arg)
{
    struct heartbeat *heartbeat = arg;

    for (size_t i = 0; i < NODES_AT_ONCE; i++) {
        const struct nm_node *node = store_next(&heartbeat->unvisited);

        if (!node) {
            store_iter_release(&heartbeat->unvisited);
            return;
        }
        if (node_is_alive(node) && !nm_map_get(heartbeat->beats, node->id))
            heartbeat_start_failover(heartbeat, node->id);
    }
    env_timer(heartbeat->server->env, &heartbeat->visit, 0, heartbeat_visit_nodes,
              heartbeat);
}

static void heartbeat_stop_visit(struct heartbeat *heartbeat)
{
    if (heartbeat->visit.armed)
        store_iter_release(&heartbeat->unvisited);
    env_timer_cancel(heartbeat->server->env, &heartbeat->visit);
}

static void heartbeat_establish(struct server *server, void *arg)
{
    struct heartbeat *heartbeat = arg;

    heartbeat->enabled = true;
    env_timer(server->env, &heartbeat->pulse, PULSE, heartbeat_check_pulse, heartbeat);
    heartbeat_stop_visit(heartbeat);
    heartbeat->unvisited = store_nodes(server->store, NULL);
    store_iter_hold(&heartbeat->unvisited);
    heartbeat_visit_nodes(heartbeat);
}

static void heartbeat_clear_all(struct heartbeat *heartbeat)
{
    env_timer_cancel(heartbeat->server->env, &heartbeat->pulse);
    heartbeat_stop_visit(heartbeat);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(heartbeat->beats, &iter);)
        heartbeat_clear(heartbeat->server, ((struct node_heartbeat *)iter.val)->id);
}

static void heartbeat_revoke(struct server *server, void *arg)
{
    struct heartbeat *heartbeat = arg;

    (void)server;
    heartbeat->enabled = false;
    heartbeat_clear_all(heartbeat);
}

static void heartbeat_on_fact(struct server *server, uint64_t index,
                              const struct fsm_fact *fact, void *arg)
{
    struct heartbeat *heartbeat = arg;

    (void)server;
    (void)index;
    if (!heartbeat->enabled)
        return;
    if (fact->kind == FACT_NODE_DELETED)
        heartbeat_clear(heartbeat->server, ((const struct nm_node *)fact->obj)->id);
}

struct heartbeat *heartbeat_new(struct server *server)
{
    struct heartbeat *heartbeat = nm_alloc(sizeof *heartbeat);

    heartbeat->server = server;
    heartbeat->beats = nm_map_new();
    server_leader_hook(server, "heartbeat", heartbeat_establish, heartbeat_revoke,
                       heartbeat);
    server_on_fact(server, heartbeat_on_fact, heartbeat);
    return heartbeat;
}

void heartbeat_free(struct heartbeat *heartbeat)
{
    if (!heartbeat)
        return;
    heartbeat_clear_all(heartbeat);
    nm_map_free(heartbeat->beats);
    free(heartbeat);
}
