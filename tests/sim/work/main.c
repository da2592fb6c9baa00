/* SPDX-License-Identifier: Apache-2.0 */
/* Simulates real servers and real clients, and judges what their tasks have done
 * (docs/internals/simulator.md).
 *
 *   sim_work          runs the seeds
 *   sim_work twice    runs each seed twice, and compares the traces
 *
 * For ACTIVE_NS, users change their jobs while tasks, machines and servers fail. Then all
 * faults end, and the work must reach its final state within SETTLE_MAX_NS. */
#include "world.h"

#include <signal.h>

#include "base/logging/log.h"

#define ACTIVE_NS (80 * NM_SECOND)
#define SETTLE_MAX_NS (15 * NM_MINUTE)
#define HEALTH_WAIT_MAX_NS (90 * NM_SECOND)
#define REPAIR_INTERVAL_NS (4 * NM_SECOND)

struct world world;
static bool is_verbose;

int64_t world_now(void)
{
    return env_now(&world.outside->env);
}

void world_after(int64_t delay_ns, void (*fn)(void *arg), void *arg)
{
    sim_at(world.sim, NULL, delay_ns, fn, arg, NULL);
}

void trace(const char *format, ...)
{
    char line[4096];
    va_list arguments;

    va_start(arguments, format);
    vsnprintf(line, sizeof line, format, arguments);
    va_end(arguments);
    world.digest = nm_hash64(line, strlen(line), world.digest + (uint64_t)world_now());
    if (is_verbose)
        printf("%9.3f %s\n", (double)sim_time(world.sim) / 1e9, line);
}

void violation(const char *format, ...)
{
    va_list arguments;

    record_print_state();
    printf("VIOLATION seed %llu at %.3f s: ", (unsigned long long)world.seed,
           (double)sim_time(world.sim) / 1e9);
    va_start(arguments, format);
    vprintf(format, arguments);
    va_end(arguments);
    putchar('\n');
    signal(SIGABRT, SIG_DFL);
    abort();
}

bool random_chance(double probability)
{
    return sim_chance(world.sim, probability);
}

int random_between(int low, int high)
{
    return (int)sim_between(world.sim, low, high);
}

int64_t random_delay(int low_ms, int high_ms)
{
    return sim_between(world.sim, low_ms * NM_MILLISECOND, high_ms * NM_MILLISECOND);
}

int64_t random_ordered_delay(int64_t *last_at)
{
    int64_t at = world_now() + random_delay(0, 20);

    *last_at = NM_MAX(*last_at, at);
    return *last_at - world_now();
}

static void world_process_events(int64_t duration_ns)
{
    int64_t until = sim_time(world.sim) + duration_ns;

    while (sim_step(world.sim, until))
        cluster_after_event();
}

static void simulation_run(int64_t duration_ns, bool with_users)
{
    for (; duration_ns > 0; duration_ns -= TICK_NS) {
        cluster_tick();
        for (EACH_MACHINE (machine))
            machine_tick(machine);
        if (with_users)
            users_tick();
        judge_time_limits();
        judge_health();
        world_process_events(TICK_NS);
    }
}

/* Runs without users until the health of each job agrees with the record. */
static void simulation_await_health(void)
{
    int64_t deadline = world_now() + HEALTH_WAIT_MAX_NS;

    while (judge_health() && world_now() < deadline)
        simulation_run(NM_SECOND, false);
}

/* Runs until the final state has lasted for some time. */
static void simulation_settle(void)
{
    trace("all faults end");
    world.faults = false;
    world.failure_rate = 0;
    simulation_await_health();
    world.is_settling = true;
    world.settling_at = world_now();
    for (int settled = 0; settled < 3;) {
        const char *problem;

        users_repair();
        simulation_run(REPAIR_INTERVAL_NS, false);
        problem = judge_find_unsettled();
        settled = problem ? 0 : settled + 1;
        if (problem && world_now() > world.settling_at + SETTLE_MAX_NS)
            violation("not settled: %s", problem);
    }
    judge_explanations();
    simulation_run(REPAIR_INTERVAL_NS, false);
    simulation_await_health();
}

static void simulation_init(uint64_t seed)
{
    world = (struct world){ .seed = seed,
                            .sim = sim_new(seed * UINT64_C(0x9e3779b97f4a7c15)),
                            .arena = nm_arena_new(),
                            .histories = nm_map_new() };
    world.outside = sim_node_new(world.sim, 0);
    world.is_crowded = seed % 20 == 0;
    world.holds_updates = seed % 10 == 1;
    cluster_init();
    for (EACH_MACHINE (machine))
        machine_open(machine);
    job_files_generate();
}

static void simulation_done(void)
{
    for (EACH_MACHINE (machine))
        machine_stop_agent(machine);
    cluster_stop();
    world_process_events(NM_MINUTE);
    for (EACH_MACHINE (machine))
        machine_close(machine);
    cluster_done();
    sim_free(world.sim);
    nm_map_free(world.histories);
    nm_arena_unref(world.arena);
}

static void seed_run(uint64_t seed, void *arg)
{
    static const double failure_rates[] = { 0, 0.05, 0.15, 0.6 };

    simulation_init(seed);
    while (!cluster_leader())
        simulation_run(NM_SECOND, false);
    simulation_run(NM_SECOND, false);
    world.disturbed_at = 0;
    world.faults = random_chance(0.5);
    world.failure_rate = failure_rates[random_between(0, NM_COUNT(failure_rates) - 1)];
    users_start();
    simulation_run(ACTIVE_NS, true);
    simulation_settle();
    trace("%u processes, log index %llu", world.process_count,
          (unsigned long long)world.observed_index);
    simulation_done();
}

static void seed_run_twice(uint64_t seed, void *arg)
{
    uint64_t digest;

    seed_run(seed, arg);
    digest = world.digest;
    seed_run(seed, arg);
    if (digest != world.digest) {
        printf("VIOLATION seed %llu: two runs have different traces\n",
               (unsigned long long)seed);
        abort();
    }
}

/* Names the seed if an assertion of the program fails. */
static void seed_on_abort(int signal_number)
{
    /* NOLINTNEXTLINE(bugprone-signal-handler,cert-sig30-c): abort() is synchronous */
    printf("The seed was %llu.\n", (unsigned long long)world.seed);
}

/* With sanitizers, sim_seeds() runs a fifth of this number: 300 seeds. */
#ifdef NM_SANITIZED
#define USUAL_SEEDS 1500
#else
#define USUAL_SEEDS 200
#endif

int main(int argc, char **argv)
{
    nm_loop_claim();
    signal(SIGABRT, seed_on_abort);
    setvbuf(stdout, NULL, _IOLBF, 0);
    is_verbose = sim_verbose();
    nm_log_set_level(is_verbose ? NM_LOG_WARN : NM_LOG_ERROR + 1);
    if (argc > 1 && nm_streq(argv[1], "twice"))
        sim_seeds("sim_work twice", 25, seed_run_twice, NULL);
    else
        sim_seeds("sim_work", USUAL_SEEDS, seed_run, NULL);
    return 0;
}
