/* SPDX-License-Identifier: Apache-2.0 */
/* Random histories of service and batch jobs whose nodes disconnect. The seeds are fixed.
 * DISCONNECT_SEED=N repeats one history and prints its steps. DISCONNECT_SEEDS=N sets the
 * number of histories. */
#include "world.h"
#include "sched/reschedule.h"

enum { NODES = 4, COUNT_MAX = 3, STEPS = 30, ALLOCS_MAX = 256, HISTORIES = 600 };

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

/* Returns true if the evaluation has changed an allocation. Ignores the stop of a failed
 * one: each evaluation repeats it if a needless attempt had found no node. */
static bool history_evaluate(struct history *history)
{
    struct world *world = &history->world;
    uint64_t index = store_index(world->st, STORE_ALLOCS);
    const struct nm_alloc *alloc;
    struct store_iter allocs;
    bool has_changed = false;

    world_evaluate_job(world, "node-update");
    TRACE(history, "evaluation\n");
    allocs = store_allocs_by_job(world->st, "default", "j");
    while ((alloc = store_next(&allocs)) != NULL) {
        const char *node_status = store_node(world->st, alloc->node_id)->status;

        has_changed |=
            alloc->modify_index > index &&
            !(sched_alloc_server_terminal(alloc) && sched_alloc_has_failed(alloc));
        if (alloc->modify_index > index)
            TRACE(history, "    %.4s %s v%d on %s after '%.4s': %s, %s (%s)\n", alloc->id,
                  alloc->name, (int)alloc->job->version, alloc->node_id,
                  alloc->previous_allocation, alloc->desired_status, alloc->client_status,
                  alloc->desired_description);
        history_require(history,
                        nm_streq(node_status, "ready") || sched_alloc_terminal(alloc) ||
                            !nm_streq(alloc->client_status, "running"),
                        "an allocation of a silent node counts as running");
        if (alloc->create_index > index)
            history_require(history,
                            !history_has_done(history, sched_alloc_index(alloc->name)),
                            "succeeded work is placed again");
    }
    return has_changed;
}

static void history_set_node(struct history *history, const char *id, const char *status)
{
    TRACE(history, "%s is %s\n", id, status);
    world_set_node_status(&history->world, id, status);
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
    }
}

static void history_change_job(struct history *history)
{
    struct nm_job *job = world_copy_job(&history->world);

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
    int event = history_random(history, 20);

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
    } else if (event > 17) {
        history_change_job(history);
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
    world_init(&history->world);
    history->world.never_pauses = true;
    world_add_nodes(&history->world, NODES);
    world_put_job(&history->world, job);
    history_evaluate(history);
    for (int i = 0; i < NODES; i++)
        history_report_node(history, node_ids[i], false);
}

/* Reconnects all nodes at once, and lets delays pass until the scheduler changes nothing.
 * Only the first reports are eventful. */
static void history_settle(struct history *history)
{
    int rounds = 0;

    for (int i = 0; i < NODES; i++)
        history_set_node(history, node_ids[i], "ready");
    do {
        history_require(history, rounds++ < 6, "the scheduler reaches no fixed point");
        for (int i = 0; i < NODES; i++)
            history_report_node(history, node_ids[i], rounds == 1);
        history->world.now += NM_MINUTE;
    } while (history_evaluate(history) || rounds == 1);
}

static void history_check(struct history *history)
{
    struct nm_job *job = (struct nm_job *)store_job(history->world.st, "default", "j");
    struct store_iter allocs = store_allocs_by_job(history->world.st, "default", "j");
    int running[COUNT_MAX] = { 0 }, present = 0, count = (int)job_group(job)->count;
    bool is_exhausted[COUNT_MAX] = { 0 };
    const struct nm_alloc *alloc;

    while ((alloc = store_next(&allocs)) != NULL) {
        int64_t index = sched_alloc_index(alloc->name), at;

        assert_in_range(index, 0, COUNT_MAX - 1);
        running[index] += !sched_alloc_terminal(alloc);
        is_exhausted[index] |=
            sched_alloc_has_failed(alloc) && nm_empty(alloc->next_allocation) &&
            !sched_alloc_server_terminal(alloc) && !sched_next_reschedule(alloc, &at);
    }
    for (int i = 0; i < COUNT_MAX; i++) {
        bool is_done = history_has_done(history, i);

        history_require(history, running[i] <= 1, "an index runs twice");
        history_require(history, !running[i] || !is_done, "succeeded work runs again");
        /* A higher index can outlast a lower count, except in a scaled batch job. */
        if (i < count || !history->is_batch || !job->adjustments)
            present += running[i] || is_done || is_exhausted[i];
    }
    history_require(history, present >= count, "an index is missing");
    history_require(history, world_count_running(&history->world) <= count,
                    "too many run");
}

static uint64_t number_from_environment(const char *name, uint64_t otherwise)
{
    uint64_t n;

    return nm_parse_u64(nm_s(getenv(name)), &n) < 0 ? otherwise : n;
}

static void each_index_runs_once_after_reconnection(void **state)
{
    uint64_t chosen = number_from_environment("DISCONNECT_SEED", 0);
    uint64_t n = number_from_environment("DISCONNECT_SEEDS", chosen ? 1 : HISTORIES);

    (void)state;
    for (uint64_t i = 0; i < n; i++) {
        uint64_t seed = NM_MAX(chosen, 1) + i;
        struct history history = { .seed = seed,
                                   .is_batch = seed % 2,
                                   .is_traced = n == 1 };

        print_message("seed %llu\n", (unsigned long long)seed);
        nm_rng_seed(&history.rng, seed);
        history_start(&history);
        for (int step = history_random(&history, STEPS); step >= 0; step--)
            history_step(&history);
        history_settle(&history);
        history_check(&history);
        world_done(&history.world);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(each_index_runs_once_after_reconnection),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
