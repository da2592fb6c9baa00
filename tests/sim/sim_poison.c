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

typeof(sched_process) __real_sched_process, __wrap_sched_process;

int __wrap_sched_process(struct sched *scheduler, const struct sched_input *input,
                         struct nm_arena *arena, struct sched_output *output,
                         struct nm_error *error)
{
    if (crash_place != CRASH_IN_DRY_RUN || !input->order_only)
        return __real_sched_process(scheduler, input, arena, output, error);
    crashed_scheduler = scheduler;
    return nm_fail(error, -NM_ESHUTDOWN, "the server crashes");
}

static bool server_processes_poison(struct world *world, const struct srv *srv)
{
    const struct nm_job *job = store_job(srv->s->store, "default", world->job[POISON].id);
    struct planner_stats ps;

    if (crash_place != CRASH_IN_EVALUATION)
        return srv->s->sched == crashed_scheduler;
    planner_get_stats(srv->s, &ps);
    return ps.deciding && job && !job->stop && nm_streq(ps.deciding->job_id, job->id);
}

static void world_crash_poisoned_leaders(struct world *world)
{
    for (int i = 1; i <= world->n; i++) {
        struct srv *srv = &world->srv[i];

        if (!srv->s || srv->node->dead || !server_processes_poison(world, srv))
            continue;
        server_crash(srv);
        crashed_scheduler = NULL;
        poisoned++;
    }
}

static void world_run_for(struct world *world, int64_t seconds)
{
    int64_t until = sim_time(world->sim) + seconds * NM_SECOND;

    while (sim_time(world->sim) < until) {
        int64_t next = NM_MIN(until, sim_time(world->sim) + 20 * NM_MILLISECOND);

        world_restart_servers(world);
        world_tick(world);
        world_crash_poisoned_leaders(world);
        while (sim_step(world->sim, next)) {
            world_crash_poisoned_leaders(world);
            world_restart_servers(world);
        }
    }
}

static struct server *world_wait_leader(struct world *world)
{
    for (int i = 0; i < 30 && !world_leader(world); i++)
        world_run_for(world, 1);
    if (!world_leader(world))
        report_violation(world, "no leader after %d were lost", poisoned);
    return world_leader(world);
}

static int64_t job_count_running(struct world *world, int job)
{
    struct store_iter it = store_allocs_by_job(world_wait_leader(world)->store, "default",
                                               world->job[job].id);
    const struct nm_alloc *alloc;
    int64_t n = 0;

    while ((alloc = store_next(&it)) != NULL)
        n += nm_streq(alloc->client_status, "running");
    return n;
}

static void check_job_runs(struct world *world, int job)
{
    int64_t n = job_count_running(world, job);

    if (n != world->job[job].count)
        report_violation(world, "%s runs %lld of %lld", world->job[job].id, (long long)n,
                         (long long)world->job[job].count);
}

static void check_reason_is_stored(struct world *world)
{
    struct store_iter it = store_evals_by_job(world_wait_leader(world)->store, "default",
                                              world->job[POISON].id);
    const struct nm_eval *eval;
    bool failed = false, waits = false;

    while ((eval = store_next(&it)) != NULL) {
        failed |= nm_streq(eval->status, "failed") &&
                  strstr(eval->status_description, "reached delivery limit (3)");
        waits |= nm_streq(eval->status, "pending") && eval->wait.ns >= NM_MINUTE;
    }
    if (!failed || !waits)
        report_violation(world, "the state does not say that the evaluation is delayed");
}

/* Runs the world, and evaluates the job at intervals, as the events of nodes do. */
static void poison_evaluate_for(struct world *world, int seconds, int interval)
{
    for (int i = 0; i < seconds; i += interval) {
        _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
        struct nm_eval_update_request *req = NM_NEW(arena, nm_eval_update_request);
        struct server *leader = world_wait_leader(world);

        nm_list_push(arena, &req->evals,
                     evals_make(leader, arena, "default", "service", 50, "node-update",
                                world->job[POISON].id));
        server_propose(leader, FSM_eval_update, &nm_eval_update_request_schema, req, NULL,
                       NULL);
        world_run_for(world, interval);
    }
}

/* Registers a job that must run at once, so it gets no schedule and no dependency. */
static void job_register_without_order(struct world *world, int job)
{
    struct server *leader = world_wait_leader(world);
    uint64_t seed = world->seed;

    world->seed = 1; /* world_has_order() is false for this seed */
    user_register_job(world, &world->job[job], leader);
    world->seed = seed;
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
    struct world *world = nm_alloc(sizeof *world);
    bool stopped = seed % 2;
    bool is_busy = seed / 2 % 2;
    const bool *in_dry_runs = arg;

    poisoned = 0;
    crash_place = *in_dry_runs ? CRASH_NEVER : CRASH_IN_EVALUATION;
    world->sim = sim_new(seed);
    /* With this number, the scheduler pauses as often as possible, and there is no quota.
     */
    world->seed = 6 * seed + 1;
    if (*in_dry_runs && !world_has_order(world))
        world->seed += 6;
    world->n = SERVERS;
    for (int i = 1; i <= world->n; i++) {
        world->srv[i] = (struct srv){ .w = world, .id = i };
        snprintf(world->srv[i].address, sizeof world->srv[i].address, "s%d", i);
        world->srv[i].node = sim_node_new(world->sim, i);
    }
    for (int i = 0; i < NODES; i++)
        nm_rng_uuid(sim_rng(world->sim), world->client[i].id);
    for (int i = 0; i < JOBS; i++)
        snprintf(world->job[i].id, sizeof world->job[i].id, "job-%d", i);
    world_run_for(world, 10);
    if (*in_dry_runs)
        poison_dry_runs(world);
    else
        user_register_job(world, &world->job[POISON], world_wait_leader(world));
    job_register_without_order(world, GOOD);
    poison_evaluate_for(world, 30, is_busy ? 1 : 30);
    if (poisoned != LOST_AT_FIRST)
        report_violation(world, "%d leaders were lost", poisoned);
    check_job_runs(world, GOOD);
    check_reason_is_stored(world);
    job_register_without_order(world, LATER);
    world_run_for(world, 5);
    check_job_runs(world, LATER);
    if (stopped)
        user_stop_job(world, &world->job[POISON], world_wait_leader(world));
    poison_evaluate_for(world, 600, is_busy ? 20 : 600);
    /* each follow-up evaluation costs one leader */
    if (poisoned < LOST_AT_FIRST + !stopped ||
        poisoned > LOST_AT_FIRST + (stopped ? 0 : 5))
        report_violation(world, "%d leaders were lost in ten minutes", poisoned);
    for (int i = 1; i <= world->n; i++) {
        server_free(world->srv[i].s);
        sim_node_stop(world->srv[i].node);
    }
    sim_free(world->sim);
    free(world->hash);
    free(world);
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
