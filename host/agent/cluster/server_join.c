/* SPDX-License-Identifier: Apache-2.0 */
/* Joins this server to its first peer, using the configured addresses.
 *
 *   get addresses (places) -> join each address -> is another server known? done
 *        ^                                             | no
 *        '---- pause that doubles up to retry_interval '
 *
 * If plugins find the addresses, more servers can appear later. The search then continues
 * until the cluster has as many servers as bootstrap_expect. A server that can create a
 * cluster alone continues until all addresses have answered (form.c [F7]). */
#include "base/backoff.h"
#include "agent/cluster/gossip.h"
#include "agent/internal.h"
#include "agent/cluster/agent_discovery.h"

#define PAUSE_FIRST (500 * NM_MILLISECOND)
#define AGAIN (30 * NM_SECOND)

struct server_join {
    struct agent *ag;
    struct agent_discovery *places;
    struct nm_arena *arena;
    nomad_strings found;
    uint32_t next, answered;
    struct nm_timer retry;
    int64_t pause, pause_max, give_up;
    int64_t rounds_left; /* before `give_up` applies; a slow round can outlast it */
    int64_t again_at;    /* time before which joining_retry() has no effect */
    bool busy;           /* a round is in progress */
    bool required;       /* start_join: the agent stops if this fails */
    bool over;
};

static void joining_start_round(void *arg);

static bool joining_is_complete(const struct server_join *join)
{
    size_t others = agent_gossip_count_others(join->ag->gossip);

    return others && (!discovery_may_change(join->places) ||
                      (int64_t)others + 1 >= join->ag->cfg->server->bootstrap_expect);
}

static void joining_finish_round(struct server_join *join)
{
    join->busy = false;
    join->rounds_left -= join->rounds_left > 0;
    if (join->answered == join->found.n && !discovery_has_failed(join->places))
        server_finish_search(join->ag->server);
    if (joining_is_complete(join) && !server_awaits_search(join->ag->server))
        return;
    /* as in Nomad, an answer from this server itself counts as success */
    if (join->answered) {
        join->required = false;
        join->give_up = 0;
    }
    if (!agent_gossip_count_others(join->ag->gossip) &&
        (join->required || (join->give_up && !join->rounds_left &&
                            env_mono(join->ag->env) > join->give_up))) {
        log_error(
            "gossip",
            join->required
                ? "none of the servers in start_join responded"
                : "none of the servers in retry_join responded; the agent stops after "
                  "the configured number of attempts",
            NULL);
        agent_stop(join->ag, false, 1);
        return;
    }
    if (join->answered == join->found.n && !discovery_may_change(join->places))
        return; /* every address is this server's own: wait for others to join */
    env_timer(join->ag->env, &join->retry, join->pause, joining_start_round, join);
    join->pause = nm_backoff_double(join->pause, PAUSE_FIRST, join->pause_max);
}

static void joining_join_next(struct server_join *join);

static void joining_on_joined(const struct nm_error *error, void *arg)
{
    struct server_join *join = arg;

    if (join->over || join->ag->stopping)
        return;
    join->answered += !error;
    if (error)
        log_info("gossip", "cannot join a server", "reason", error->what, NULL);
    join->next++;
    joining_join_next(join);
}

static void joining_join_next(struct server_join *join)
{
    if (join->next < join->found.n)
        agent_gossip_join(join->ag->gossip, join->found.v[join->next], GOSSIP_JOIN,
                          joining_on_joined, join);
    else
        joining_finish_round(join);
}

static void joining_on_places(const nomad_strings *strings, void *arg)
{
    struct server_join *join = arg;

    nm_arena_free(join->arena);
    join->arena = nm_arena_new();
    join->found = (nomad_strings){ 0 };
    for (uint32_t i = 0; i < strings->n; i++) {
        nm_strings_push(join->arena, &join->found,
                        nm_arena_str(join->arena, strings->v[i]));
        /* allow servers on this host to join an unprotected cluster */
        gossip_name_address(join->ag, strings->v[i]);
    }
    join->next = join->answered = 0;
    joining_join_next(join);
}

static void joining_start_round(void *arg)
{
    struct server_join *join = arg;

    join->busy = true;
    discovery_start_search(join->places, joining_on_places, join);
}

static void strings_append(struct agent *ag, nomad_strings *to,
                           const nomad_strings *strings)
{
    for (uint32_t i = 0; i < strings->n; i++)
        nm_strings_push(ag->arena, to, strings->v[i]);
}

static nomad_strings joining_get_entries(struct agent *agent)
{
    const struct nm_agent_server *config = agent->cfg->server;
    nomad_strings entries = { 0 };

    strings_append(agent, &entries, &config->server_join->start_join);
    strings_append(agent, &entries, &config->start_join);
    strings_append(agent, &entries, &config->server_join->retry_join);
    strings_append(agent, &entries, &config->retry_join);
    return entries;
}

bool joining_names_others(struct agent *agent)
{
    const nomad_strings entries = joining_get_entries(agent);
    const char *own = agent->set.serf_advertise;

    for (uint32_t i = 0; i < entries.n; i++) {
        _cleanup_free_ char *with_port =
            nm_asprintf("%s:%lld", entries.v[i], (long long)agent->cfg->ports->serf);

        if (!nm_streq(entries.v[i], own) && !nm_streq(with_port, own))
            return true;
    }
    return false;
}

struct server_join *joining_new(struct agent *ag)
{
    const struct nm_agent_server *server = ag->cfg->server;
    const struct nm_agent_server_join *join = server->server_join;
    /* The interval of the block has a default, so it is never missing. */
    int64_t every = agent_has_flag(ag, "server.server_join.retry_interval")
                        ? join->retry_interval.ns
                        : server->retry_interval.ns;
    int64_t times = join->retry_max ? join->retry_max : server->retry_max;
    struct server_join *server_join = nm_alloc(sizeof *server_join);
    nomad_strings all = joining_get_entries(ag);
    const char *implied;

    server_join->ag = ag;
    server_join->required = join->start_join.n || server->start_join.n;
    implied = server_join->required ? NULL : agent_make_catalog_query(ag, false);
    server_join->places = discovery_new(ag, &all, implied, false);
    server_join->pause = PAUSE_FIRST;
    server_join->pause_max = NM_MAX(every ? every : 30 * NM_SECOND, PAUSE_FIRST);
    server_join->rounds_left = times;
    server_join->give_up = times ? env_mono(ag->env) + times * server_join->pause_max : 0;
    if (all.n || implied)
        env_timer(ag->env, &server_join->retry, 0, joining_start_round, server_join);
    return server_join;
}

void joining_retry(struct server_join *join)
{
    int64_t now = env_mono(join->ag->env);

    if (join->over || join->busy || join->retry.armed || now < join->again_at)
        return;
    join->again_at = now + AGAIN;
    join->required =
        false; /* the agent has started, so a failure does not stop it any more */
    join->give_up = 0;
    env_timer(join->ag->env, &join->retry, 0, joining_start_round, join);
}

void joining_stop(struct server_join *join)
{
    join->over = true;
    env_timer_cancel(join->ag->env, &join->retry);
    discovery_free(nm_take(&join->places));
}

void joining_free(struct server_join *join)
{
    nm_arena_free(join->arena);
    free(join);
}
