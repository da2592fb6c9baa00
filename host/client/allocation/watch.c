/* SPDX-License-Identifier: Apache-2.0 */
/* Fetches the allocations of this node (docs/internals/client.md, "Which allocations"):
 *
 *   1. Node.GetClientAllocs blocks until something changes. It returns the ID and the
 *      AllocModifyIndex of each allocation.
 *   2. Alloc.GetAllocs fetches those that are new or newer than ours. The client starts
 *      or updates them.
 *   3. Allocations that are not in the list any more are destroyed. history.c ensures
 *      that the list comes from servers that know these allocations.
 *
 * If the index of an answer is lower than the last one, the server may be behind, and the
 * leader is asked. If the leader's index is lower, too, a snapshot was restored: all
 * allocations are reported again. An allocation that was stopped since, and should run in
 * the restored state, starts with an empty folder.
 *
 * [I1] Only one of the two calls is in progress at a time. The list is requested again
 * only after the allocations of the last one have been applied, so that no index is
 * skipped.
 *
 * [I2] A postponed stop (alloc_prefetch.c) does not begin while a list is only partly
 * applied. The list can remove one successor and add another, as after a restore. */
#include "base/text/strings.h"
#include "client/allocation/allocation.h"
#include "client/node/node.h"
#include "client/services/services.h"
#include "rpc/rpc.h"

/* The sum must stay below RECONNECT_WAIT_NS (server/health/absence.c). */
#define RETRY_BASE (500 * NM_MILLISECOND)
#define RETRY_SPREAD (3 * NM_SECOND)
#define BLOCK_TIME (300 * NM_SECOND)
#define PULL_MAX 32 /* allocations in one call */

struct alloc_watch {
    struct rpc_pending *list, *pull;
    struct nm_timer retry;
    struct nm_arena *wanted_arena;
    nomad_strings to_fetch; /* IDs of the allocations to fetch */
    uint64_t *wanted_index; /* their AllocModifyIndex, in the same order */
    uint32_t pulled;        /* number of wanted allocations that have been fetched */
    uint32_t pulling;       /* number of allocations in the current call */
    bool older; /* the servers' state is older than ours: a snapshot was restored */
    struct nm_map *finished; /* ID -> AllocModifyIndex of finished allocations */
    struct nm_arena *tokens_arena;
    nomad_map tokens; /* ID -> token to read the disk of the predecessor */
};

void watch_init(struct client *client)
{
    client->watch = NM_GET(client->arena, struct alloc_watch);
}

static void watch_request_list(void *arg);
static void watch_fetch_allocs(struct client *client);

static void watch_schedule_retry(struct client *client, int64_t base)
{
    if (client->stopping)
        return;
    env_timer(client->env, &client->watch->retry,
              base + (int64_t)nm_rng_below(&client->rng, RETRY_SPREAD),
              watch_request_list, client);
}

/* ---- answers ----------------------------------------------------------------------- */

static void watch_forget_alloc(struct alloc_runner *alloc)
{
    if (!alloc->forgotten) /* its job may have been purged */
        leader_calls_check_jobs(alloc->client);
    alloc->forgotten = true;
    alloc_runner_destroy(alloc);
    alloc_runner_changed(alloc); /* an earlier removal may wait for a report */
}

static void watch_stop_without_delay(struct alloc_runner *alloc)
{
    struct nm_alloc *copy = NM_COPY(NULL, nm_alloc, alloc->alloc);

    copy->desired_status = nm_state_text(NM_DESIRED_STOP);
    copy->desired_transition = NM_NEW(nm_arena_of(copy), nm_desired_transition);
    copy->desired_transition->no_shutdown_delay = true;
    NM_SET(nm_desired_transition, copy->desired_transition, no_shutdown_delay);
    alloc_runner_update(alloc, copy);
    nm_unref(copy);
}

/* Applies -no-shutdown-delay to purged allocations, which the client cannot fetch. */
static void watch_skip_shutdown_delays(struct client *client, const nomad_strings *ids)
{
    for (uint32_t i = 0; i < ids->n; i++) {
        struct alloc_runner *alloc = client_alloc(client, ids->v[i]);

        if (alloc && !alloc->forgotten && alloc->phase < ALLOC_DEAD)
            watch_stop_without_delay(alloc);
    }
}

/* Holds the stops that are postponed now [I2]. */
static void watch_hold_stops(struct client *client)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        struct alloc_runner *alloc = iter.val;

        alloc->is_stop_held = alloc->phase == ALLOC_RUNNING &&
                              alloc_is_stopped_by_servers(alloc) &&
                              alloc_awaits_prefetch(alloc);
    }
}

/* Returns true if a restore has brought back a successor whose removal has begun. The
 * client reads the list again after this removal. */
static bool alloc_successor_returns(const struct alloc_runner *alloc)
{
    while ((alloc = client_alloc(alloc->client, alloc->alloc->next_allocation)) != NULL)
        if (alloc->listed_again && alloc->phase != ALLOC_AWAITS_PREVIOUS)
            return true;
    return false;
}

static void watch_release_stops(struct client *client)
{
    if (!client->synced.index) /* watch_restart() has declared this list as outdated. */
        return;
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        struct alloc_runner *alloc = iter.val;

        if (!alloc->is_stop_held || alloc_successor_returns(alloc))
            continue;
        alloc->is_stop_held = false;
        if (!alloc_awaits_prefetch(alloc))
            alloc_runner_changed(alloc);
    }
}

static void watch_destroy_missing(struct client *client, const nm_int_map *have)
{
    nomad_strings gone = { 0 };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_map_freep) struct nm_map *set = nm_map_new();

    for (uint32_t i = 0; i < have->n; i++)
        nm_map_put(set, have->k[i], set);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->watch->finished, &iter);)
        if (!nm_map_get(set, iter.key))
            nm_map_del(client->watch->finished, iter.key);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);)
        if (!nm_map_get(set, iter.key))
            nm_strings_push(arena, &gone, iter.key);
    /* A replaced allocation cannot end while its successor downloads. */
    for (uint32_t i = 0; i < gone.n; i++)
        alloc_prefetch_cancel(client_alloc(client, gone.v[i]));
    for (uint32_t i = 0; i < gone.n; i++) {
        struct alloc_runner *alloc = nm_map_get(client->allocs, gone.v[i]);

        watch_forget_alloc(alloc);
    }
}

/* Remembers an allocation that was garbage collected on this node, so that it is fetched
 * again only if a server changes it. */
void watch_finished(struct client *client, const struct nm_alloc *alloc)
{
    if (client->watch->finished)
        nm_map_put(client->watch->finished, alloc->id,
                   (void *)(uintptr_t)alloc->alloc_modify_index);
}

/* Handles servers that may have lost the reports of ended allocations. A collected
 * allocation cannot be reported again, so it is fetched, and starts if it should run. */
static void watch_forget_reported_ends(struct client *client)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->watch->finished, &iter);)
        nm_map_del(client->watch->finished, iter.key);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        struct alloc_runner *alloc = iter.val;

        if (alloc->phase != ALLOC_DESTROYING)
            alloc->end_reported = false;
        else if (!alloc->forgotten)
            alloc->listed_again = true;
    }
}

/* Returns true if the allocation has ended. Its folder may already be garbage collected.
 */
static bool alloc_is_finished(const struct nm_alloc *alloc)
{
    return nm_state_is(alloc->client_status, NM_ALLOC_COMPLETE) ||
           nm_state_is(alloc->client_status, NM_ALLOC_FAILED) ||
           nm_state_is(alloc->client_status, NM_ALLOC_LOST);
}

static bool alloc_should_run(const struct nm_alloc *alloc)
{
    return !nm_state_is(alloc->desired_status, NM_DESIRED_STOP) &&
           !nm_state_is(alloc->desired_status, NM_DESIRED_EVICT);
}

/* Returns true if the servers have stopped the allocation, and no successor delays it. */
static bool alloc_stop_has_begun(const struct alloc_runner *alloc)
{
    return !alloc_should_run(alloc->alloc) &&
           (alloc->ending || alloc->phase != ALLOC_RUNNING);
}

/* Returns true if the stop or removal of the allocation has had no effect yet. */
static bool alloc_can_resume(const struct alloc_runner *alloc)
{
    return alloc->phase == ALLOC_AWAITS_PREVIOUS && alloc_is_stopped_by_servers(alloc) &&
           !alloc->stopped_as_lost && !alloc->client->leaving;
}

/* Returns true if an earlier run of the agent can have reported a failure that it could
 * not save, as on a full disk. A report does not change the index in the list. */
static bool alloc_may_have_failed(const struct alloc_runner *alloc)
{
    return alloc && !alloc->client->synced.contacted && alloc->phase < ALLOC_DEAD &&
           !alloc_is_stopped_by_servers(alloc);
}

static void watch_apply_alloc(struct client *client, const struct nm_alloc *alloc)
{
    struct alloc_runner *runner = nm_map_get(client->allocs, alloc->id);

    if (alloc_may_have_failed(runner)) {
        if (nm_state_is(alloc->client_status, NM_ALLOC_FAILED))
            watch_stop_without_delay(runner);
        if (alloc->alloc_modify_index == runner->alloc->alloc_modify_index)
            return;
    }
    if (runner && client->watch->older && alloc_stop_has_begun(runner) &&
        alloc_should_run(alloc) && !alloc_is_finished(alloc)) {
        /* The allocation was stopped after the restored snapshot was saved. */
        if (alloc_can_resume(runner)) {
            alloc_runner_resume(runner, alloc);
            return;
        }
        /* Remove it and start it again. Send no report, because the servers would
         * conclude that it ended by itself. */
        runner->listed_again = true;
        watch_forget_alloc(runner);
        return;
    }
    if (runner) {
        alloc_runner_update(runner, alloc);
        return;
    }
    if (alloc_is_finished(alloc) || !alloc->job) {
        nm_map_put(client->watch->finished, alloc->id,
                   (void *)(uintptr_t)alloc->alloc_modify_index);
        return;
    }
    runner = alloc_runner_new(client, alloc, false);
    if (!runner)
        return;
    alloc_runner_start(runner);
    /* A successor that has arrived earlier can now find the allocation that runs. */
    while ((runner = client_alloc(client, runner->alloc->next_allocation)) != NULL &&
           runner->phase == ALLOC_AWAITS_PREVIOUS)
        alloc_prefetch_start(runner);
}

/* Continues after all changes of a list were applied. No task starts before the first
 * round has finished, because the list alone does not say which allocations must stop. */
static void watch_finish_round(struct client *client)
{
    watch_release_stops(client);
    if (!client->synced.contacted) {
        client->synced.contacted = true;
        client_contacted(client);
        client_services_remove_orphans(client);
    }
    if (client->watch->older) {
        report_repeat_all(client);
        client_services_repeat(client); /* The registrations contain their health. */
        node_schedule_register(client); /* So do the drivers, devices and plugins. */
    }
    client->watch->older = false;
    watch_request_list(client);
}

/* Returns true if the answer has the next wanted allocations, without a gap. A server
 * returns only the first ones if their jobs are large. */
static bool watch_has_received_next(const struct alloc_watch *watch,
                                    const nm_list *allocs)
{
    if (allocs->n >= watch->pulling)
        return true;
    for (uint32_t i = 0; i < allocs->n; i++)
        if (!nm_streq(NM_AT(nm_alloc, *allocs, i)->id,
                      watch->to_fetch.v[watch->pulled + i]))
            return false;
    return allocs->n > 0;
}

static void watch_on_allocs_fetched(const struct nm_error *error, void *resp, void *arg)
{
    struct client *client = arg;
    const struct nm_allocs_get_response *response = resp;

    client->watch->pull = NULL;
    if (error) {
        log_warn(CLIENT_LOG, "cannot fetch allocations", "reason", error->what, NULL);
        client->synced.index = 0;
        watch_schedule_retry(client, RETRY_BASE);
        return;
    }
    for (uint32_t i = 0; i < response->allocs.n; i++)
        watch_apply_alloc(client, NM_AT(nm_alloc, response->allocs, i));
    if (!watch_has_received_next(client->watch, &response->allocs)) {
        /* The server that answered was behind. */
        client->synced.index = 0;
        watch_schedule_retry(client, RETRY_BASE);
        return;
    }
    client->watch->pulled += NM_MIN(response->allocs.n, client->watch->pulling);
    if (client->watch->pulled < client->watch->to_fetch.n) {
        watch_fetch_allocs(client);
        return;
    }
    watch_finish_round(client);
}

/* Fetches the next batch of wanted allocations. Each contains its whole job: a single
 * answer with all of them could occupy a server for seconds. */
static void watch_fetch_allocs(struct client *client)
{
    struct nm_allocs_get_request *rq = NM_MAKE(nm_allocs_get_request);
    struct nm_arena *arena = nm_arena_of(rq);
    struct alloc_watch *watch = client->watch;
    uint64_t highest = 0;

    watch->pulling = NM_MIN(watch->to_fetch.n - watch->pulled, PULL_MAX);
    for (uint32_t i = watch->pulled; i < watch->pulled + watch->pulling; i++) {
        nm_strings_push(arena, &rq->alloc_ids, watch->to_fetch.v[i]);
        highest = NM_MAX(highest, watch->wanted_index[i]);
    }
    node_query(client, &rq->opt);
    rq->opt.auth_token = nm_arena_str(arena, rq->opt.auth_token);
    rq->opt.min_query_index = highest ? highest - 1 : 0;
    rq->opt.allow_stale = !client->watch->older;
    client->watch->pull = rpc_call(client->servers, RPC_alloc_get_allocs, rq,
                                   watch_on_allocs_fetched, client);
    nm_unref(rq);
}

/* Returns true if the allocation must be fetched. A lower index than ours means that an
 * older state was restored. The client applies that state, because otherwise the two
 * would differ forever. */
static bool watch_must_fetch(struct client *client, const char *id, uint64_t index)
{
    struct alloc_runner *alloc = nm_map_get(client->allocs, id);
    uint64_t ours = alloc ? alloc->alloc->alloc_modify_index
                          : (uint64_t)(uintptr_t)nm_map_get(client->watch->finished, id);

    /* The servers list the allocation again after a snapshot restore. If its removal has
     * begun, it starts again when this removal is complete. */
    if (alloc && alloc->forgotten && alloc_can_resume(alloc))
        alloc->forgotten = alloc->destroy = false;
    if (alloc && alloc->forgotten) {
        alloc->listed_again = true;
        return false;
    }
    client->watch->older = client->watch->older || index < ours;
    if (alloc_may_have_failed(alloc))
        return true;
    /* The index does not show that the restored state has another successor. */
    return index != ours || (client->watch->older && alloc && alloc->is_stop_held);
}

/* Adds the listed allocations that must be fetched to to_fetch: if `known` is true, only
 * allocations that the client already has, and otherwise only new ones. */
static void watch_add_wanted(struct client *client, const nm_int_map *listed, bool known)
{
    struct alloc_watch *watch = client->watch;

    for (uint32_t i = 0; i < listed->n; i++) {
        uint64_t index = (uint64_t)listed->v[i];

        if ((client_alloc(client, listed->k[i]) != NULL) != known ||
            !watch_must_fetch(client, listed->k[i], index))
            continue;
        watch->wanted_index[watch->to_fetch.n] = index;
        nm_strings_push(watch->wanted_arena, &watch->to_fetch, listed->k[i]);
    }
}

static void watch_on_list_received(const struct nm_error *error, void *resp, void *arg)
{
    struct client *client = arg;
    const struct nm_node_client_allocs_response *response = resp;
    struct alloc_watch *watch = client->watch;
    bool may_have_missed_restore =
        !client->synced.index && client->synced.contacted && !error && response->allocs.n;

    watch->list = NULL;
    if (error) {
        log_warn(CLIENT_LOG, "cannot list allocations of this node", "reason",
                 error->what, NULL);
        /* Register again if the servers have lost the node. They can also report this as
         * a denied request, because they cannot verify the identity of an unknown node.
         */
        if (rpc_error_reason(error) == RPC_WHY_NO_NODE ||
            (rpc_error_reason(error) == RPC_WHY_DENIED && client->node.ready)) {
            node_forget_registration(client);
            node_schedule_register(client);
        }
        client->synced.index =
            0; /* the next server may have restored a snapshot meanwhile */
        watch_schedule_retry(client, RETRY_BASE);
        return;
    }
    if (response->meta.index <
        client->synced.index) { /* the server is behind, or a snapshot was restored */
        client->synced.index = 0;
        watch_request_list(client);
        return;
    }
    nm_arena_free(watch->wanted_arena);
    watch->wanted_arena = nm_arena_new();
    watch->to_fetch = (nomad_strings){ 0 };
    watch->wanted_index = NM_GET_N(watch->wanted_arena, response->allocs.n + 1, uint64_t);
    watch->pulled = watch->pulling = 0;
    /* A lower index means that a snapshot was restored. Reports that were sent after this
     * snapshot was saved are lost, and the indexes of the allocations do not show that.
     */
    watch->older = watch->older || response->meta.index < client->synced.highest_index;
    client->synced.index = client->synced.highest_index = response->meta.index;
    nm_arena_free(watch->tokens_arena);
    watch->tokens_arena = nm_arena_new();
    watch->tokens = (nomad_map){ 0 };
    for (uint32_t i = 0; i < response->migrate_tokens.n; i++)
        nm_map_set(watch->tokens_arena, &watch->tokens, response->migrate_tokens.k[i],
                   response->migrate_tokens.v[i]);
    watch_skip_shutdown_delays(client, &response->no_shutdown_delay);
    watch_hold_stops(client);
    watch_destroy_missing(client, &response->allocs);
    purged_report_set_ids(client, &response->tombstones);
    /* Only the restore marker shows a restore that has changed none of our allocations.
     */
    if (nm_strings_has(&response->tombstones, client->node.id))
        node_schedule_register(client);
    if (watch->older)
        watch_forget_reported_ends(client);
    /* Fetch new allocations first: if a new allocation prefetches, it postpones the stop
     * of its predecessor. */
    watch_add_wanted(client, &response->allocs, false);
    watch_add_wanted(client, &response->allocs, true);
    if (watch->to_fetch.n || may_have_missed_restore)
        history_update(client);
    if (watch->to_fetch.n) {
        watch_fetch_allocs(client);
        return;
    }
    watch_finish_round(client);
}

static void watch_request_list(void *arg)
{
    struct client *client = arg;
    struct nm_node_specific_request *rq;

    if (client->stopping || client->watch->list || client->watch->pull)
        return;
    rq = NM_MAKE(nm_node_specific_request);
    rq->node_id = client->node.id;
    rq->secret_id = client->node.secret;
    node_query(client, &rq->opt);
    rq->opt.auth_token = nm_arena_str(nm_arena_of(rq), rq->opt.auth_token);
    rq->opt.min_query_index = client->synced.index;
    rq->opt.allow_stale = client->synced.index != 0;
    rq->opt.max_query_time.ns = client->synced.index ? BLOCK_TIME : 0;
    client->watch->list = rpc_call(client->servers, RPC_node_get_client_allocs, rq,
                                   watch_on_list_received, client);
    nm_unref(rq);
}

void watch_restart(struct client *client)
{
    struct alloc_watch *watch = client->watch;

    client->synced.index = 0;
    if (watch->list)
        rpc_call_cancel(nm_take(&watch->list));
    if (!watch->pull && !watch->retry.armed && !client->stopping)
        env_timer(client->env, &watch->retry, 0, watch_request_list, client);
}

void watch_start(struct client *client)
{
    /* This call can happen while the client stops: a node that changes while it leaves
     * the cluster registers again. */
    if (client->stopping)
        return;
    if (!client->watch->finished)
        client->watch->finished = nm_map_new();
    if (client->watch->list || client->watch->pull || client->watch->retry.armed)
        return;
    watch_request_list(client);
}

void watch_stop(struct client *client)
{
    struct alloc_watch *watch = client->watch;

    purged_report_stop(client);
    env_timer_cancel(client->env, &watch->retry);
    if (watch->list)
        rpc_call_cancel(nm_take(&watch->list));
    if (watch->pull)
        rpc_call_cancel(nm_take(&watch->pull));
    nm_arena_free(nm_take(&watch->wanted_arena));
    nm_arena_free(nm_take(&watch->tokens_arena));
    watch->tokens = (nomad_map){ 0 };
    nm_map_free(nm_take(&watch->finished));
}

const char *watch_get_disk_token(const struct client *client, const char *key)
{
    return nm_s(nm_map_value(&client->watch->tokens, key));
}
