/* SPDX-License-Identifier: Apache-2.0 */
/* Finds nodes that have no working connection to a server that the leader can reach. This
 * affects only the health of jobs and DNS: the heartbeats alone decide when allocations
 * are lost.
 *
 * [A1] The leader does not rely on reports, because a server can fail together with its
 *      nodes. It searches in rounds for each node that is not connected to itself.
 * [A2] A round of a large cluster is slow, so two events start a search earlier. A server
 *      that loses a connection asks all others for the node, which makes the leader
 *      search, too. And if a server becomes silent, the leader starts a fast round.
 * [A3] Searches share the 4,096 streams of a link with forwarded heartbeats, and a
 * restore closes all connections at once. So searches above a limit wait in a queue. */
#include "server/health/absence.h"
#include "server/cluster/heartbeat.h"
#include "server/internal.h"

#include "rpc/rpc.h"

/* A client without a connection waits up to 3.5 seconds (client/allocation/watch.c). */
#define RECONNECT_WAIT_NS (4 * NM_SECOND)
/* The wait after a silence, in which a server that was busy itself reads its input. */
#define CONFIRM_WAIT_NS NM_SECOND
#define ROUND_MIN_NS NM_SECOND
#define FOUND_ROUND_PER_NODE_NS (200 * NM_MILLISECOND) /* sets the cost while idle */
#define ABSENT_ROUND_PER_NODE_NS (5 * NM_MILLISECOND)
#define FAST_ROUND_PER_NODE_NS NM_MILLISECOND
#define SEARCHES_MAX 1024 /* [A3] */
#define SERVER_SILENCE_NS NM_SECOND
#define SERVER_POLL_NS (SERVER_SILENCE_NS / 2)

enum suspect_state {
    SUSPECT_FOUND,
    SUSPECT_UNVERIFIED, /* like SUSPECT_MISSED, but this leader has never found it */
    SUSPECT_MISSED,     /* the node has until deadline_ns to connect */
    SUSPECT_ABSENT,
    SUSPECT_STATE_COUNT,
};

struct absences {
    struct server *server;
    struct nm_map *suspects; /* struct absence_suspect by node ID */
    void (*changed)(struct server *server, const char *node_id);
    int64_t counts[SUSPECT_STATE_COUNT]; /* suspects in each state */
    struct nm_timer server_poll;         /* runs while the leader has suspects */
    size_t contact_count;                /* servers that responded at the last poll */
    size_t search_count;                 /* searches that are running */
    struct nm_list queue;                /* suspects that wait for a search [A3] */
};

struct absence_suspect {
    struct absences *absences;
    struct nm_timer timer;
    struct node_locator *search; /* NULL while the suspect waits */
    struct nm_list link;         /* in absences.queue, if is_queued */
    bool is_queued;
    enum suspect_state state;
    enum node_presence presence; /* as it was last reported; never NODE_LOST */
    int64_t search_ns;           /* monotonic start of the last search */
    /* The node is absent if a search fails that has started at this time or later. */
    int64_t deadline_ns;
    char *node_id;
};

static void suspect_search(void *arg);

static void suspect_free(struct absence_suspect *suspect)
{
    if (suspect->search)
        node_locator_cancel(suspect->search);
    env_timer_cancel(suspect->absences->server->env, &suspect->timer);
    nm_map_del(suspect->absences->suspects, suspect->node_id);
    suspect->absences->counts[suspect->state]--;
    free(suspect->node_id);
    free(suspect);
}

static void suspect_set_state(struct absence_suspect *suspect, enum suspect_state state)
{
    struct absences *absences = suspect->absences;
    enum node_presence old = suspect->presence;

    absences->counts[suspect->state]--;
    absences->counts[state]++;
    suspect->state = state;
    if (state != SUSPECT_ABSENT)
        suspect->presence = NODE_PRESENT;
    else if (heartbeat_is_overdue(absences->server, suspect->node_id))
        suspect->presence = NODE_OVERDUE;
    else
        suspect->presence = NODE_ABSENT;
    if (suspect->presence != old)
        absences->changed(absences->server, suspect->node_id);
}

/* Schedules a search that starts after `wait_ns` at the latest, unless one is due. */
static void suspect_schedule(struct absence_suspect *suspect, int64_t wait_ns)
{
    struct nm_env *env = suspect->absences->server->env;

    if (!suspect->search && !suspect->is_queued &&
        (!suspect->timer.armed || suspect->timer.at_ns > env_mono(env) + wait_ns))
        env_timer(env, &suspect->timer, wait_ns, suspect_search, suspect);
}

/* Records that the node must be found by this monotonic time. An earlier one stays. */
static void suspect_set_deadline(struct absence_suspect *suspect, int64_t deadline_ns)
{
    int64_t now_ns = env_mono(suspect->absences->server->env);

    if (suspect->state == SUSPECT_ABSENT)
        return;
    if (suspect->state == SUSPECT_FOUND) {
        suspect_set_state(suspect, SUSPECT_MISSED);
        suspect->deadline_ns = deadline_ns;
    }
    suspect->deadline_ns = NM_MIN(suspect->deadline_ns, deadline_ns);
    suspect_schedule(suspect, NM_MAX(suspect->deadline_ns - now_ns, 0));
}

static bool node_is_lost(const struct server *server, const char *node_id)
{
    const struct nm_node *node = store_node(server->store, node_id);

    return !node || nm_state_is(node->status, NM_NODE_DOWN) ||
           nm_state_is(node->status, NM_NODE_DISCONNECTED);
}

/* Returns true if the node counts as alive, and is not connected to this server. */
static bool node_is_missed_here(const struct server *server, const char *node_id)
{
    return server->rpc && !rpc_node_responds(server->rpc, node_id) &&
           !node_is_lost(server, node_id);
}

static void suspect_apply_result(struct absence_suspect *suspect, bool found)
{
    struct absences *absences = suspect->absences;
    int64_t per_node_ns = found ? FOUND_ROUND_PER_NODE_NS : ABSENT_ROUND_PER_NODE_NS;

    if (!node_is_missed_here(absences->server, suspect->node_id) ||
        (found && !server_is_leader(absences->server))) {
        suspect_set_state(suspect, SUSPECT_FOUND);
        suspect_free(suspect);
        return;
    }
    if (!found &&
        (suspect->state == SUSPECT_FOUND || suspect->search_ns < suspect->deadline_ns)) {
        suspect_set_deadline(suspect, suspect->search_ns + RECONNECT_WAIT_NS);
        return;
    }
    suspect_set_state(suspect, found ? SUSPECT_FOUND : SUSPECT_ABSENT);
    suspect_schedule(suspect, NM_MAX(ROUND_MIN_NS, absences->counts[suspect->state] *
                                                       per_node_ns)); /* [A1] */
}

/* Starts a fast round if fewer servers respond than before [A2]. */
static void absences_poll_servers(void *arg)
{
    struct absences *absences = arg;
    struct server *server = absences->server;
    struct consensus_server servers[CONSENSUS_SERVERS_MAX];
    size_t server_count, old_count = absences->contact_count;
    int64_t position = 0;

    absences->contact_count = 0;
    if (!server_is_leader(server) || !nm_map_count(absences->suspects))
        return;
    server_count = consensus_get_servers(server->consensus, servers);
    for (size_t i = 0; i < server_count; i++)
        absences->contact_count +=
            consensus_peer_silence_ns(server->consensus, servers[i].id) <
            NM_MAX(SERVER_SILENCE_NS, server->o.election_ns);
    if (absences->contact_count < old_count)
        for (struct nm_map_iter iter = { 0 }; nm_map_next(absences->suspects, &iter);)
            suspect_schedule(iter.val, position++ * FAST_ROUND_PER_NODE_NS);
    env_timer(server->env, &absences->server_poll, SERVER_POLL_NS, absences_poll_servers,
              absences);
}

static void suspect_on_searched(struct rpc_caller *found, void *arg);

static void absences_start_searches(struct absences *absences)
{
    struct server *server = absences->server;

    while (absences->search_count < SEARCHES_MAX && !nm_list_empty(&absences->queue)) {
        struct absence_suspect *suspect =
            NM_CONTAINER(absences->queue.next, struct absence_suspect, link);

        nm_list_del(&suspect->link);
        suspect->is_queued = false;
        suspect->search_ns = env_mono(server->env);
        if (node_is_missed_here(server, suspect->node_id))
            suspect->search = node_locator_start(server->rpc, suspect->node_id, false,
                                                 suspect_on_searched, suspect);
        if (suspect->search)
            absences->search_count++;
        else
            suspect_apply_result(suspect, false);
    }
    if (absences->search_count && !absences->server_poll.armed)
        absences_poll_servers(absences);
}

static void suspect_on_searched(struct rpc_caller *found, void *arg)
{
    struct absence_suspect *suspect = arg;
    struct absences *absences = suspect->absences;

    suspect->search = NULL;
    absences->search_count--;
    suspect_apply_result(suspect, found != NULL);
    absences_start_searches(absences);
}

static void suspect_search(void *arg)
{
    struct absence_suspect *suspect = arg;

    suspect->is_queued = true;
    nm_list_add(&suspect->absences->queue, &suspect->link);
    absences_start_searches(suspect->absences);
}

/* Returns the suspect for a node, and creates it if needed; the caller then schedules a
 * search. Returns NULL if the node needs no search. */
static struct absence_suspect *absences_get_suspect(struct absences *absences,
                                                    const char *node_id)
{
    struct absence_suspect *suspect = nm_map_get(absences->suspects, node_id);

    if (suspect || !node_is_missed_here(absences->server, node_id))
        return suspect;
    suspect = nm_alloc(sizeof *suspect);
    suspect->absences = absences;
    suspect->state = SUSPECT_FOUND;
    suspect->node_id = nm_strdup(node_id);
    nm_map_put(absences->suspects, node_id, suspect);
    absences->counts[SUSPECT_FOUND]++;
    return suspect;
}

static void absences_on_missed(const char *node_id, bool is_closed, void *arg)
{
    struct absences *absences = arg;
    struct absence_suspect *suspect = absences_get_suspect(absences, node_id);

    if (suspect)
        suspect_set_deadline(suspect,
                             env_mono(absences->server->env) +
                                 (is_closed ? RECONNECT_WAIT_NS : CONFIRM_WAIT_NS));
}

void absences_suspect_node(struct absences *absences, const char *node_id)
{
    absences_on_missed(node_id, false, absences);
}

void absences_visit_node(struct absences *absences, const struct nm_node *node,
                         bool is_new_leader)
{
    struct absence_suspect *suspect = absences_get_suspect(absences, node->id);
    int64_t wait_ns = absences->counts[SUSPECT_UNVERIFIED] * FAST_ROUND_PER_NODE_NS;

    if (!suspect)
        return;
    suspect_schedule(suspect, wait_ns + CONFIRM_WAIT_NS);
    if (is_new_leader && suspect->state != SUSPECT_ABSENT) {
        suspect_set_deadline(suspect, env_mono(absences->server->env) + wait_ns +
                                          RECONNECT_WAIT_NS);
        suspect_set_state(suspect, SUSPECT_UNVERIFIED);
    }
}

enum node_presence absences_get_presence(const struct absences *absences,
                                         const char *node_id)
{
    const struct absence_suspect *suspect = nm_map_get(absences->suspects, nm_s(node_id));

    if (node_is_lost(absences->server, nm_s(node_id)))
        return NODE_LOST;
    return suspect ? suspect->presence : NODE_PRESENT;
}

bool absences_confirm_node(const struct absences *absences, const char *node_id,
                           bool was_visited)
{
    const struct absence_suspect *suspect = nm_map_get(absences->suspects, node_id);

    if (absences_get_presence(absences, node_id) != NODE_PRESENT)
        return false;
    if (!was_visited)
        return !node_is_missed_here(absences->server, node_id);
    return !suspect || suspect->state != SUSPECT_UNVERIFIED;
}

bool absences_has_unverified(const struct absences *absences)
{
    return absences->counts[SUSPECT_UNVERIFIED] > 0;
}

struct absences *absences_new(struct server *server,
                              void (*changed)(struct server *, const char *node_id))
{
    struct absences *absences = nm_alloc(sizeof *absences);

    absences->server = server;
    absences->suspects = nm_map_new();
    absences->changed = changed;
    nm_list_init(&absences->queue);
    if (server->rpc)
        rpc_on_node_missed(server->rpc, absences_on_missed, absences);
    return absences;
}

void absences_free(struct absences *absences)
{
    if (absences->server->rpc)
        rpc_on_node_missed(absences->server->rpc, NULL, NULL);
    env_timer_cancel(absences->server->env, &absences->server_poll);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(absences->suspects, &iter);)
        suspect_free(iter.val);
    nm_map_free(absences->suspects);
    free(absences);
}
