/* SPDX-License-Identifier: Apache-2.0 */
/* Random histories of service and batch jobs whose nodes disconnect or are drained. Most
 * services have deployments, some with canaries. The seeds are fixed. DISCONNECT_SEED=N
 * repeats one history and prints its steps. DISCONNECT_SEEDS=N sets the number of
 * histories. */
#include "world.h"
#include "sched/reconcile/reconcile.h"
#include "sched/reschedule.h"

enum { NODES = 4, COUNT_MAX = 3, STEPS = 30, ALLOCS_MAX = 256, HISTORIES = 600 };
enum { CANARIES_MAX = 2, INDEXES = COUNT_MAX + CANARIES_MAX };

static const char *const node_ids[NODES] = { "n1", "n2", "n3", "n4" };

struct history {
    struct world world;
    struct nm_rng rng; /* chooses the events, independently of the scheduler */
    uint64_t seed;
    bool is_batch, is_traced;
};

#define TRACE(history, ...) ((history)->is_traced ? print_message(__VA_ARGS__) : (void)0)

static void history_require(struct history *history, bool holds, const char *fault)
{
    if (!holds)
        fail_msg("seed %llu: %s", (unsigned long long)history->seed, fault);
}

static int history_random(struct history *history, int n)
{
    return (int)nm_rng_below(&history->rng, (uint64_t)n);
}

/* Stores copies of the IDs of all allocations in `ret`, and returns their number. */
static int history_list_allocs(struct history *history, char ret[][NM_UUID_LEN + 1])
{
    struct store_iter allocs = store_allocs_by_job(history->world.st, "default", "j");
    const struct nm_alloc *alloc;
    int n = 0;

    while ((alloc = store_next(&allocs)) != NULL) {
        history_require(history, n < ALLOCS_MAX, "too many allocations");
        snprintf(ret[n++], sizeof *ret, "%s", alloc->id);
    }
    return n;
}

static bool alloc_has_result(const struct nm_alloc *alloc)
{
    return nm_streq(alloc->client_status, "complete") ||
           nm_streq(alloc->client_status, "failed");
}

static bool alloc_has_canary_mark(const struct nm_alloc *alloc)
{
    return alloc->deployment_status && alloc->deployment_status->canary;
}

/* Returns true if batch work with this index has succeeded in the current release. */
static bool history_has_done(struct history *history, int64_t index)
{
    const struct nm_job *job = store_job(history->world.st, "default", "j");
    struct store_iter allocs = store_allocs_by_job(history->world.st, "default", "j");
    const struct nm_alloc *alloc;

    while (history->is_batch && (alloc = store_next(&allocs)) != NULL)
        if (sched_alloc_index(alloc->name) == index && sched_alloc_stays_done(alloc, job))
            return true;
    return false;
}

/* ---- events ------------------------------------------------------------------------ */

static bool history_has_live_sibling(struct history *history,
                                     const struct nm_alloc *alloc)
{
    struct store_iter allocs = store_allocs_by_job(history->world.st, "default", "j");
    const struct nm_alloc *other;

    while ((other = store_next(&allocs)) != NULL)
        if (!nm_streq(other->id, alloc->id) && !sched_alloc_terminal(other) &&
            nm_streq(other->previous_allocation, alloc->previous_allocation))
            return true;
    return false;
}

/* Requires that the plan repeats no stop. */
static void history_check_plan(struct history *history)
{
    const struct nm_plan *plan = history->world.out.plan;

    for (uint32_t i = 0; plan && i < plan->node_update.n; i++)
        for (uint32_t k = 0; k < plan->node_update.v[i].n; k++) {
            const struct nm_alloc *stop = plan->node_update.v[i].v[k];
            const struct nm_alloc *old = store_alloc(history->world.st, stop->id);

            history_require(
                history,
                !sched_alloc_server_terminal(old) ||
                    !nm_streq(old->desired_description, stop->desired_description) ||
                    !nm_streq(old->client_status, stop->client_status),
                "an allocation is stopped again");
        }
}

/* Marks the version of a successful deployment as stable, as the state machine does. */
static void history_mark_stable(struct history *history)
{
    struct world *world = &history->world;
    const struct nm_deployment *deployment = world_latest_deployment(world);
    _cleanup_unref_ struct nm_job *job = world_copy_job(world);

    if (job->stable || !deployment || deployment->job_version != job->version ||
        !nm_streq(deployment->status, "successful"))
        return;
    TRACE(history, "version %d is stable\n", (int)job->version);
    job->stable = true;
    store_begin(world->st, ++world->index);
    store_put(world->st, STORE_JOBS, job);
    store_put(world->st, STORE_JOB_VERSIONS, job);
    store_end(world->st);
}

/* Returns true if the evaluation has changed an allocation. */
static bool history_evaluate(struct history *history)
{
    struct world *world = &history->world;
    uint64_t index = store_index(world->st, STORE_ALLOCS);
    const struct nm_alloc *alloc;
    const struct nm_job *job = store_job(world->st, "default", "j");
    _cleanup_unref_ struct nm_eval *eval =
        world_new_eval(world, job->type, "node-update");
    struct store_iter allocs;
    bool has_changed = false;

    world_process_eval(world, eval, true, NULL);
    history_check_plan(history);
    world_apply_plan(world, world->out.plan);
    TRACE(history, "evaluation\n");
    allocs = store_allocs_by_job(world->st, "default", "j");
    while ((alloc = store_next(&allocs)) != NULL) {
        const char *node_status = store_node(world->st, alloc->node_id)->status;
        const struct nm_alloc *previous =
            store_alloc(world->st, alloc->previous_allocation);

        has_changed |= alloc->modify_index > index;
        if (alloc->modify_index > index)
            TRACE(history, "    %.4s %s v%d%s on %s after '%.4s': %s, %s (%s)\n",
                  alloc->id, alloc->name, (int)alloc->job->version,
                  alloc_has_canary_mark(alloc) ? " canary" : "", alloc->node_id,
                  alloc->previous_allocation, alloc->desired_status, alloc->client_status,
                  alloc->desired_description);
        history_require(history,
                        nm_streq(node_status, "ready") || sched_alloc_terminal(alloc) ||
                            !nm_streq(alloc->client_status, "running"),
                        "an allocation of a silent node counts as running");
        if (alloc->create_index <= index)
            continue;
        history_require(history,
                        !history_has_done(history, sched_alloc_index(alloc->name)),
                        "succeeded work is placed again");
        history_require(history,
                        !previous || nm_streq(previous->next_allocation, alloc->id),
                        "an allocation lacks the link to its replacement");
        history_require(history, !previous || !history_has_live_sibling(history, alloc),
                        "an allocation has two replacements");
    }
    history_mark_stable(history);
    return has_changed;
}

static void history_set_node(struct history *history, const char *id, const char *status)
{
    TRACE(history, "%s is %s\n", id, status);
    world_set_node_status(&history->world, id, status);
}

/* Sets the health in a deployment, and allows the next attempt as the watcher does. */
static void history_report_health(struct history *history, const char *id)
{
    struct world *world = &history->world;
    const struct nm_alloc *alloc = store_alloc(world->st, id);
    bool has_failed = nm_streq(alloc->client_status, "failed");
    struct nm_alloc *copy;

    if (!sched_deployment_active(store_deployment(world->st, alloc->deployment_id)) ||
        sched_alloc_server_terminal(alloc) || nm_streq(alloc->client_status, "pending"))
        return;
    if (alloc_get_health(alloc) == ALLOC_HEALTH_UNKNOWN)
        world_set_alloc_health(world, alloc, !has_failed);
    if (!has_failed)
        return;
    copy = world_copy_alloc(world, id);
    if (!copy->desired_transition)
        copy->desired_transition = NM_NEW(nm_arena_of(copy), nm_desired_transition);
    copy->desired_transition->reschedule = true;
    world_put_alloc(world, copy);
}

/* Reports as a client does. The task of a stopped allocation completes by a kill. */
static void history_report(struct history *history, const char *id, const char *status)
{
    struct world *world = &history->world;
    const struct nm_alloc *old = store_alloc(world->st, id);
    bool was_unknown = nm_streq(old->client_status, "unknown");
    struct nm_task_event *event;
    struct nm_task_state *task;
    struct nm_alloc *alloc;

    TRACE(history, "%.4s reports %s\n", id, status);
    world_report_alloc(world, old, status);
    alloc = world_copy_alloc(world, id);
    if (was_unknown)
        alloc->followup_eval_id = "";
    if (nm_streq(status, "complete")) {
        task = nm_dict_get(&alloc->task_states, "t");
        event = NM_NEW(nm_arena_of(alloc), nm_task_event);
        event->type = sched_alloc_server_terminal(alloc) ? "Killed" : "Terminated";
        nm_list_push(nm_arena_of(alloc), &task->events, event);
    }
    world_put_alloc(world, alloc);
}

/* Reports the allocations of the node that have not ended. Without `is_eventful`, each
 * one runs or has obeyed its stop. */
static void history_report_node(struct history *history, const char *node,
                                bool is_eventful)
{
    static const char *const statuses[] = { "running", "running", "running",
                                            "pending", "failed",  "complete" };
    char ids[ALLOCS_MAX][NM_UUID_LEN + 1];

    for (int i = history_list_allocs(history, ids); i-- > 0;) {
        const struct nm_alloc *alloc = store_alloc(history->world.st, ids[i]);
        bool is_stopped = sched_alloc_server_terminal(alloc);
        const char *status = is_stopped ? "complete" : "running";

        if (!nm_streq(alloc->node_id, node) || alloc_has_result(alloc))
            continue;
        if (is_eventful) /* A service does not complete by itself. */
            status =
                statuses[history_random(history, 5 + (history->is_batch || is_stopped))];
        if (!nm_streq(alloc->client_status, status))
            history_report(history, ids[i], status);
        history_report_health(history, ids[i]);
    }
}

/* Makes the node ineligible and lets its allocations migrate, or ends this drain. */
static void history_drain(struct history *history, const char *id, bool drains)
{
    struct nm_node *node = world_copy_node(&history->world, id);
    char ids[ALLOCS_MAX][NM_UUID_LEN + 1];

    TRACE(history, "%s is %s\n", id, drains ? "drained" : "eligible");
    node->scheduling_eligibility = drains ? "ineligible" : "eligible";
    world_put_node(&history->world, node);
    for (int i = history_list_allocs(history, ids); drains && i-- > 0;) {
        const struct nm_alloc *alloc = store_alloc(history->world.st, ids[i]);
        struct nm_alloc *copy;

        if (!nm_streq(alloc->node_id, id) || sched_alloc_terminal(alloc))
            continue;
        copy = world_copy_alloc(&history->world, ids[i]);
        copy->desired_transition = NM_NEW(nm_arena_of(copy), nm_desired_transition);
        copy->desired_transition->migrate = true;
        world_put_alloc(&history->world, copy);
    }
}

static void history_set_deployment(struct history *history, const char *status)
{
    struct world *world = &history->world;
    _cleanup_unref_ struct nm_deployment *copy = NULL;

    if (!sched_deployment_active(world_latest_deployment(world)))
        return;
    TRACE(history, "deployment is %s\n", status);
    copy = NM_COPY(NULL, nm_deployment, world_latest_deployment(world));
    copy->status = status;
    store_put_deployment(world->st, ++world->index, copy);
}

/* Promotes the canaries if enough of them are healthy, and returns true in this case. */
static bool history_promote(struct history *history)
{
    struct world *world = &history->world;
    const struct nm_deployment *deployment = world_latest_deployment(world);
    _cleanup_unref_ struct nm_deployment *copy = NULL;
    struct nm_deployment_state *state;
    int64_t healthy = 0;

    if (!sched_deployment_active(deployment))
        return false;
    copy = NM_COPY(NULL, nm_deployment, deployment);
    state = nm_dict_get(&copy->task_groups, "g");
    for (uint32_t i = 0; i < state->placed_canaries.n; i++)
        healthy += sched_alloc_is_healthy_now(
            store_alloc(world->st, state->placed_canaries.v[i]));
    if (state->promoted || !state->desired_canaries || healthy < state->desired_canaries)
        return false;
    TRACE(history, "deployment is promoted\n");
    state->promoted = true;
    store_put_deployment(world->st, ++world->index, copy);
    for (uint32_t i = 0; i < state->placed_canaries.n; i++) {
        struct nm_alloc *alloc = world_copy_alloc(world, state->placed_canaries.v[i]);

        alloc->deployment_status->canary = false;
        world_put_alloc(world, alloc);
    }
    return true;
}

static void history_change_job(struct history *history)
{
    struct nm_job *job = world_copy_job(&history->world);

    job->stable = false;
    job->adjustments = history_random(history, 2); /* A scaling request sets this. */
    if (job->adjustments || history_random(history, 2))
        job_group(job)->count =
            1 + (job_group(job)->count + history_random(history, 2)) % COUNT_MAX;
    else
        job_task(job)->resources->cpu++; /* a destructive update */
    TRACE(history, "job has count %d, adjustments %d, cpu %d\n",
          (int)job_group(job)->count, (int)job->adjustments,
          (int)job_task(job)->resources->cpu);
    world_put_job(&history->world, job);
}

/* Prefers the nodes that have allocations. */
static const char *history_choose_node(struct history *history)
{
    const char *node;
    int tries = 3;

    do
        node = node_ids[history_random(history, NODES)];
    while (!world_count_on_node(&history->world, node) && --tries);
    return node;
}

static void history_step(struct history *history)
{
    const char *node = history_choose_node(history);
    const char *status = store_node(history->world.st, node)->status;
    bool is_ready = nm_streq(status, "ready"), is_down = nm_streq(status, "down");
    int event = history_random(history, history->is_batch ? 22 : 28);

    history->world.now += 10 * NM_SECOND;
    if (event < 8) {
        if (is_ready)
            history_set_node(history, node, "disconnected");
    } else if (event < 11) {
        history_set_node(history, node, "ready");
        if (history_random(history, 4))
            history_report_node(history, node, true);
    } else if (event < 16) {
        if (!is_down) /* also before the heartbeat of the node */
            history_report_node(history, node, true);
    } else if (event == 16) {
        history_set_node(history, node, "down");
    } else if (event == 17) {
        TRACE(history, "lost_after passes\n");
        history->world.now += NM_HOUR;
    } else if (event == 20 || event == 21) {
        history_drain(history, node, event == 20);
    } else if (event < 24) {
        history_change_job(history);
    } else if (event < 27) {
        history_promote(history);
    } else {
        static const char *const statuses[] = { "failed", "paused", "running" };

        history_set_deployment(history, statuses[history_random(history, 3)]);
    }
    if (history_random(history, 4)) /* Otherwise, one evaluation sees several events. */
        history_evaluate(history);
}

/* ---- histories --------------------------------------------------------------------- */

static void history_start(struct history *history)
{
    static const char *const strategies[] = { "keep_original", "keep_replacement",
                                              "best_score", "longest_running" };
    struct nm_job *job = job_new(history->is_batch ? "batch" : "service",
                                 1 + history_random(history, COUNT_MAX));
    struct nm_disconnect_strategy *disconnect =
        NM_NEW(nm_arena_of(job), nm_disconnect_strategy);
    int attempts = history_random(history, 3), delay = 30 * history_random(history, 2);

    disconnect->lost_after.ns = NM_HOUR;
    disconnect->reconcile = strategies[history_random(history, NM_COUNT(strategies))];
    disconnect->replace = history_random(history, 4) > 0;
    NM_SET(nm_disconnect_strategy, disconnect, replace);
    job_group(job)->disconnect = disconnect;
    job_add_reschedule(job, delay * NM_SECOND, !attempts, attempts);
    TRACE(history, "%s, count %d, %s, replace %d, attempts %d (0: unlimited), delay %d\n",
          job->type, (int)job_group(job)->count, disconnect->reconcile,
          disconnect->replace, attempts, delay);
    if (!history->is_batch && history_random(history, 4)) {
        int parallel = 1 + history_random(history, 2),
            canary = history_random(history, CANARIES_MAX + 1);

        job_add_update(job, parallel, canary);
        TRACE(history, "max_parallel %d, canary %d\n", parallel, canary);
    }
    world_init(&history->world);
    history->world.never_pauses = true;
    world_add_nodes(&history->world, NODES);
    world_put_job(&history->world, job);
    history_evaluate(history);
    for (int i = 0; i < NODES; i++)
        history_report_node(history, node_ids[i], false);
    history_evaluate(history);
}

/* Reconnects all nodes at once, and lets delays pass until the scheduler changes nothing.
 * Only the first reports are eventful. A failed deployment holds the job until its next
 * version, so this function submits one. */
static void history_settle(struct history *history)
{
    const struct nm_deployment *deployment;
    int rounds = 0;

    for (int i = 0; i < NODES; i++) {
        history_set_node(history, node_ids[i], "ready");
        history_drain(history, node_ids[i], false);
    }
    history_set_deployment(history, "running");
    do {
        history_require(history, rounds++ < 12, "the scheduler reaches no fixed point");
        for (int i = 0; i < NODES; i++)
            history_report_node(history, node_ids[i], rounds == 1);
        history->world.now += NM_MINUTE;
        deployment = world_latest_deployment(&history->world);
        if (rounds == 2 && deployment && nm_streq(deployment->status, "failed")) {
            struct nm_job *job = world_copy_job(&history->world);

            TRACE(history, "job is submitted again\n");
            job->stable = false;
            world_put_job(&history->world, job);
        }
    } while (history_evaluate(history) || history_promote(history) || rounds == 1);
}

static void history_check(struct history *history)
{
    struct nm_job *job = (struct nm_job *)store_job(history->world.st, "default", "j");
    struct store_iter allocs = store_allocs_by_job(history->world.st, "default", "j");
    int running[INDEXES] = { 0 }, present = 0, total = 0,
        count = (int)job_group(job)->count;
    const struct nm_deployment *deployment = world_latest_deployment(&history->world);
    bool is_exhausted[INDEXES] = { 0 }, has_failure = false;
    const struct nm_alloc *alloc;

    while ((alloc = store_next(&allocs)) != NULL) {
        int64_t index = sched_alloc_index(alloc->name), at;

        has_failure |= deployment && nm_streq(alloc->deployment_id, deployment->id) &&
                       sched_alloc_has_failed(alloc);
        if (alloc_has_canary_mark(alloc) && !sched_alloc_terminal(alloc) &&
            sched_deployment_active(deployment))
            continue; /* It runs in addition to the count. */
        total += !sched_alloc_terminal(alloc);
        assert_in_range(index, 0, INDEXES - 1);
        running[index] += !sched_alloc_terminal(alloc);
        is_exhausted[index] |=
            sched_alloc_has_failed(alloc) && nm_empty(alloc->next_allocation) &&
            !sched_alloc_server_terminal(alloc) && !sched_next_reschedule(alloc, &at);
    }
    for (int i = 0; i < INDEXES; i++) {
        bool is_done = history_has_done(history, i);

        history_require(history, running[i] <= 1, "an index runs twice");
        history_require(history, !running[i] || !is_done, "succeeded work runs again");
        /* A higher index can outlast a lower count, except in a scaled batch job. */
        if (i < count || !history->is_batch || !job->adjustments)
            present += running[i] || is_done || is_exhausted[i];
    }
    /* The watcher would end a deployment with failures at its progress deadline. */
    if (has_failure && sched_deployment_active(deployment))
        return;
    history_require(history, present >= count, "an index is missing");
    history_require(history, total <= count, "too many run");
    history_require(history, !sched_deployment_active(deployment),
                    "the deployment does not end");
}

static void history_run(uint64_t seed, bool is_traced)
{
    struct history history = { .seed = seed,
                               .is_batch = seed % 2,
                               .is_traced = is_traced };

    print_message("seed %llu\n", (unsigned long long)seed);
    nm_rng_seed(&history.rng, seed);
    history_start(&history);
    for (int step = history_random(&history, STEPS); step >= 0; step--)
        history_step(&history);
    history_settle(&history);
    history_check(&history);
    world_done(&history.world);
}

static uint64_t number_from_environment(const char *name, uint64_t otherwise)
{
    uint64_t n;

    return nm_parse_u64(nm_s(getenv(name)), &n) < 0 ? otherwise : n;
}

static void each_index_runs_once_after_reconnection(void **state)
{
    /* These histories have shown faults. A change of the events makes them ordinary. */
    static const uint64_t rare_seeds[] = { 490,   2724,  11894, 12121, 24130,
                                           27348, 40642, 43388, 94948 };
    uint64_t chosen = number_from_environment("DISCONNECT_SEED", 0);
    uint64_t n = number_from_environment("DISCONNECT_SEEDS", chosen ? 1 : HISTORIES);

    (void)state;
    for (uint64_t i = 0; i < n; i++)
        history_run(NM_MAX(chosen, 1) + i, n == 1);
    for (size_t i = 0; !chosen && i < NM_COUNT(rare_seeds); i++)
        history_run(rare_seeds[i], false);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(each_index_runs_once_after_reconnection),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
