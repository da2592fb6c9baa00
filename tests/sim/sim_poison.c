/* SPDX-License-Identifier: Apache-2.0 */
/* Simulates an evaluation that crashes each leader that processes it. The servers are
 * those of sim_server.
 *
 *   leader crashes ----> next leader crashes ----> next leader crashes
 *   ----> the evaluation fails, its follow-up waits, and all other jobs run
 *
 * The program checks the number of lost leaders, that the state contains the reason, that
 * other jobs run, and that the job can be stopped while its evaluation waits. In some
 * seeds, only the dry runs of a job that already runs crash the leaders. */
int sim_server_main(int argc, char **argv);
#define main sim_server_main
#include "sim_server.c"
#undef main

#define POISON 0 /* index of the job that crashes its leaders */
#define GOOD 1
#define LATER 2
#define LOST_AT_FIRST 3 /* number of leaders that are lost until the evaluation fails */

static int poisoned; /* number of lost leaders */
static enum { CRASH_NEVER, CRASH_IN_EVALUATION, CRASH_IN_DRY_RUN } crash_place;
static const struct sched *crashed_scheduler;

__typeof__(sched_process) __real_sched_process, __wrap_sched_process;

int __wrap_sched_process(struct sched *scheduler, const struct sched_input *input,
                         struct nm_arena *arena, struct sched_output *output,
                         struct nm_error *error)
{
    if (crash_place != CRASH_IN_DRY_RUN || !input->order_only)
        return __real_sched_process(scheduler, input, arena, output, error);
    crashed_scheduler = scheduler;
    return nm_fail(error, -NM_ESHUTDOWN, "the server crashes");
}

static bool server_processes_poison(struct world *w, const struct srv *v)
{
    const struct nm_job *j = store_job(v->s->store, "default", w->job[POISON].id);
    struct planner_stats ps;

    if (crash_place != CRASH_IN_EVALUATION)
        return v->s->sched == crashed_scheduler;
    planner_get_stats(v->s, &ps);
    return ps.deciding && j && !j->stop && nm_streq(ps.deciding->job_id, j->id);
}

static void world_crash_poisoned_leaders(struct world *w)
{
    for (int i = 1; i <= w->n; i++) {
        struct srv *v = &w->srv[i];

        if (!v->s || v->node->dead || !server_processes_poison(w, v))
            continue;
        server_crash(v);
        crashed_scheduler = NULL;
        poisoned++;
    }
}

static void world_run_for(struct world *w, int64_t seconds)
{
    int64_t until = sim_time(w->sim) + seconds * NM_SECOND;

    while (sim_time(w->sim) < until) {
        int64_t next = NM_MIN(until, sim_time(w->sim) + 20 * NM_MILLISECOND);

        world_restart_servers(w);
        world_tick(w);
        world_crash_poisoned_leaders(w);
        while (sim_step(w->sim, next)) {
            world_crash_poisoned_leaders(w);
            world_restart_servers(w);
        }
    }
}

static struct server *world_wait_leader(struct world *w)
{
    for (int i = 0; i < 30 && !world_leader(w); i++)
        world_run_for(w, 1);
    if (!world_leader(w))
        report_violation(w, "no leader after %d were lost", poisoned);
    return world_leader(w);
}

static int64_t job_count_running(struct world *w, int job)
{
    struct store_iter it =
        store_allocs_by_job(world_wait_leader(w)->store, "default", w->job[job].id);
    const struct nm_alloc *x;
    int64_t n = 0;

    while ((x = store_next(&it)) != NULL)
        n += nm_streq(x->client_status, "running");
    return n;
}

static void check_job_runs(struct world *w, int job)
{
    int64_t n = job_count_running(w, job);

    if (n != w->job[job].count)
        report_violation(w, "%s runs %lld of %lld", w->job[job].id, (long long)n,
                         (long long)w->job[job].count);
}

static void check_reason_is_stored(struct world *w)
{
    struct store_iter it =
        store_evals_by_job(world_wait_leader(w)->store, "default", w->job[POISON].id);
    const struct nm_eval *e;
    bool failed = false, waits = false;

    while ((e = store_next(&it)) != NULL) {
        failed |= nm_streq(e->status, "failed") &&
                  strstr(e->status_description, "reached delivery limit (3)");
        waits |= nm_streq(e->status, "pending") && e->wait.ns >= NM_MINUTE;
    }
    if (!failed || !waits)
        report_violation(w, "the state does not say that the evaluation is delayed");
}

/* Runs the world, and evaluates the job at intervals, as the events of nodes do. */
static void poison_evaluate_for(struct world *w, int seconds, int interval)
{
    for (int i = 0; i < seconds; i += interval) {
        _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
        struct nm_eval_update_request *req = NM_NEW(a, nm_eval_update_request);
        struct server *leader = world_wait_leader(w);

        nm_list_push(a, &req->evals,
                     evals_make(leader, a, "default", "service", 50, "node-update",
                                w->job[POISON].id));
        server_propose(leader, FSM_eval_update, &nm_eval_update_request_schema, req, NULL,
                       NULL);
        world_run_for(w, interval);
    }
}

/* Registers a job that must run at once, so it gets no schedule and no dependency. */
static void job_register_without_order(struct world *w, int job)
{
    struct server *leader = world_wait_leader(w);
    uint64_t seed = w->seed;

    w->seed = 1; /* world_has_order() is false for this seed */
    user_register_job(w, &w->job[job], leader);
    w->seed = seed;
}

/* Runs a job with `rebalance`, and then replaces the leader while no evaluation is open.
 */
static void poison_dry_runs(struct world *world)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_job_register_request *request = NM_NEW(arena, nm_job_register_request);
    struct server *leader = world_wait_leader(world);

    request->job = user_job_new(world, arena, &world->job[POISON], 1);
    NM_AT(nm_task_group, request->job->task_groups, 0)->rebalance =
        NM_NEW(arena, nm_rebalance);
    request->eval = eval_new(leader, arena, request->job, "job-register", NULL);
    server_propose(leader, FSM_job_register, &nm_job_register_request_schema, request,
                   NULL, NULL);
    world_run_for(world, 5);
    crash_place = CRASH_IN_DRY_RUN;
    server_crash(&world->srv[world_wait_leader(world)->id]);
    world_run_for(world, 20);
}

static void run_seed_with_poison(uint64_t seed, void *arg)
{
    struct world *w = nm_alloc(sizeof *w);
    bool stopped = seed % 2;
    bool is_busy = seed / 2 % 2;
    const bool *in_dry_runs = arg;

    poisoned = 0;
    crash_place = *in_dry_runs ? CRASH_NEVER : CRASH_IN_EVALUATION;
    w->sim = sim_new(seed);
    /* With this number, the scheduler pauses as often as possible, and there is no quota.
     */
    w->seed = 6 * seed + 1;
    if (*in_dry_runs && !world_has_order(w))
        w->seed += 6;
    w->n = SERVERS;
    for (int i = 1; i <= w->n; i++) {
        w->srv[i] = (struct srv){ .w = w, .id = i };
        snprintf(w->srv[i].address, sizeof w->srv[i].address, "s%d", i);
        w->srv[i].node = sim_node_new(w->sim, i);
    }
    for (int i = 0; i < NODES; i++)
        nm_rng_uuid(sim_rng(w->sim), w->client[i].id);
    for (int i = 0; i < JOBS; i++)
        snprintf(w->job[i].id, sizeof w->job[i].id, "job-%d", i);
    world_run_for(w, 10);
    if (*in_dry_runs)
        poison_dry_runs(w);
    else
        user_register_job(w, &w->job[POISON], world_wait_leader(w));
    job_register_without_order(w, GOOD);
    poison_evaluate_for(w, 30, is_busy ? 1 : 30);
    if (poisoned != LOST_AT_FIRST)
        report_violation(w, "%d leaders were lost", poisoned);
    check_job_runs(w, GOOD);
    check_reason_is_stored(w);
    job_register_without_order(w, LATER);
    world_run_for(w, 5);
    check_job_runs(w, LATER);
    if (stopped)
        user_stop_job(w, &w->job[POISON], world_wait_leader(w));
    poison_evaluate_for(w, 600, is_busy ? 20 : 600);
    /* each follow-up evaluation costs one leader */
    if (poisoned < LOST_AT_FIRST + !stopped ||
        poisoned > LOST_AT_FIRST + (stopped ? 0 : 5))
        report_violation(w, "%d leaders were lost in ten minutes", poisoned);
    for (int i = 1; i <= w->n; i++) {
        server_free(w->srv[i].s);
        sim_node_stop(w->srv[i].node);
    }
    sim_free(w->sim);
    free(w->hash);
    free(w);
}

int main(void)
{
    verbose = sim_verbose();
    if (!verbose)
        nm_log_set_level(NM_LOG_ERROR + 1);
    sim_seeds("sim_poison", 4, run_seed_with_poison, &(bool){ false });
    sim_seeds("sim_poison in dry runs", 2, run_seed_with_poison, &(bool){ true });
    return 0;
}
