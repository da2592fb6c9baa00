/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that the time and memory of one evaluation are bounded, whatever counts and rules
 * a job has. */
#include "world.h"

#include "sched/ctx.h"

#define BILLION INT64_C(1000000000)
#define LISTED 65536

/* Returns the memory that the last evaluation has allocated, in bytes. */
static size_t memory_used(const struct world *world)
{
    return nm_arena_size(world->arena);
}

static const struct nm_alloc_metric *group_failure(const struct world *world)
{
    return nm_dict_get(&world->out.eval->failed_tg_allocs, "g");
}

static void unplaceable_billion_is_counted_not_listed(void **state)
{
    static const char *const types[] = { "service", "batch", "sysbatch" };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(types); i++) {
        struct world world;
        struct nm_job *job = job_new(types[i], BILLION);

        world_init(&world);
        world_add_nodes(&world, 1);
        job_task(job)->resources->memory_mb = 100000;
        world_put_job(&world, job);
        world_evaluate_job(&world, "job-register");
        assert_int_equal(nm_int_map_get(&world.out.eval->queued_allocations, "g"),
                         BILLION);
        assert_int_equal(group_failure(&world)->coalesced_failures, BILLION - 1);
        assert_int_equal(world_desired_updates(&world)->place, BILLION);
        assert_int_equal(world.out.evals.n, 1);
        assert_string_equal(NM_AT(nm_eval, world.out.evals, 0)->status, "blocked");
        assert_true(memory_used(&world) < 100u << 20);
        world_done(&world);
    }
}

/* One evaluation places at most LISTED allocations, and the next one continues. */
static void large_count_is_placed_by_several_evaluations(void **state)
{
    struct world world;
    struct nm_node *node = node_new("n1");
    struct nm_job *job = job_new("batch", LISTED + 100);
    const struct nm_eval *next;

    (void)state;
    world_init(&world);
    node->node_resources->cpu->cpu_shares = node->node_resources->memory->memory_mb =
        10000000;
    world_put_node(&world, node);
    job_task(job)->resources->cpu = job_task(job)->resources->memory_mb = 1;
    job_group(job)->ephemeral_disk->size_mb = 0;
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    assert_int_equal(world_count_running(&world), LISTED);
    assert_int_equal(nm_int_map_get(&world.out.eval->queued_allocations, "g"), 100);
    assert_int_equal(world.out.evals.n, 1);
    next = NM_AT(nm_eval, world.out.evals, 0);
    assert_string_equal(next->status, "pending");
    world_evaluate_job(&world, next->triggered_by);
    assert_int_equal(world_count_running(&world), LISTED + 100);
    assert_int_equal(world.out.evals.n, 0);
    world_done(&world);
}

static void billion_canaries_are_counted_not_listed(void **state)
{
    struct world world;
    struct nm_job *job = job_new("service", 1);

    (void)state;
    world_init(&world);
    world_add_nodes(&world, 1);
    job_add_update(job, 1, BILLION);
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    world_report_all(&world, "running");
    job = world_copy_job(&world);
    job_task(job)->resources->cpu = 600;
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    assert_int_equal(world_desired_updates(&world)->canary, BILLION);
    assert_true(memory_used(&world) < 100u << 20);
    world_done(&world);
}

/* ---- many rules in one job --------------------------------------------------------- */
#define RULES 2000
#define RULE_NODES 20
#define SLICE 100

static void add_affinities(struct nm_job *job, const char *attribute)
{
    for (int i = 0; i < RULES; i++) {
        struct nm_affinity *affinity = NM_NEW(nm_arena_of(job), nm_affinity);

        affinity->l_target = attribute;
        affinity->operand = "=";
        affinity->r_target = nm_arena_printf(nm_arena_of(job), "x%d", i);
        affinity->weight = 50;
        nm_list_push(nm_arena_of(job), &job->affinities, affinity);
    }
}

static void add_node_affinities(struct nm_job *job)
{
    add_affinities(job, "${node.unique.id}");
}

static void add_class_affinities(struct nm_job *job)
{
    add_affinities(job, "${attr.kernel.name}");
}

static void add_constraints(struct nm_job *job)
{
    for (int i = 0; i < RULES; i++)
        job_add_constraint(job, &job->constraints, "${node.unique.id}", "!=", "x");
}

static void add_regexp_constraints(struct nm_job *job)
{
    for (int i = 0; i < RULES; i++)
        job_add_constraint(job, &job_group(job)->constraints, "${attr.kernel.name}",
                           "regexp", "^l.*x$");
}

static void add_spreads(struct nm_job *job)
{
    for (int i = 0; i < RULES; i++) {
        struct nm_spread *spread = NM_NEW(nm_arena_of(job), nm_spread);

        spread->attribute = "${node.unique.id}";
        spread->weight = 50;
        nm_list_push(nm_arena_of(job), &job->spreads, spread);
    }
}

static void add_device_constraints(struct nm_job *job)
{
    struct nm_requested_device *device = NM_NEW(nm_arena_of(job), nm_requested_device);

    device->name = "gpu";
    device->count = 1;
    for (int i = 0; i < RULES; i++)
        job_add_constraint(job, &device->constraints, "${device.model}", "!=", "x");
    nm_list_push(nm_arena_of(job), &job_task(job)->resources->devices, device);
}

struct counter {
    struct world *world;
    int n;
};

static bool pause_count(void *arg)
{
    struct counter *counter = arg;

    counter->n++;
    return world_pause(counter->world);
}

static struct nm_node *node_new_with_device(int n)
{
    char id[40];
    struct nm_node *node;
    struct nm_node_device_resource *device;
    struct nm_node_device *one;

    snprintf(id, sizeof id, "n%d", n);
    node = node_new(id);
    device = NM_NEW(nm_arena_of(node), nm_node_device_resource);
    one = NM_NEW(nm_arena_of(node), nm_node_device);
    device->vendor = "v";
    device->type = "gpu";
    device->name = "m";
    one->id = "0";
    one->healthy = true;
    nm_list_push(nm_arena_of(node), &device->instances, one);
    nm_list_push(nm_arena_of(node), &node->node_resources->devices, device);
    return node;
}

static void add_tasks(struct nm_job *job)
{
    for (int i = 1; i < RULES; i++) {
        struct nm_task *task = NM_COPY(nm_arena_of(job), nm_task, job_task(job));

        task->name = nm_arena_printf(nm_arena_of(job), "t%d", i);
        task->resources->cpu = task->resources->memory_mb = 0;
        nm_list_push(nm_arena_of(job), &job_group(job)->tasks, task);
    }
}

/* Each rule counts as work: the scheduler pauses after each slice, however many rules the
 * job has. */
static void scheduler_pauses_while_it_checks_many_rules(void **state)
{
    static const struct {
        const char *what;
        void (*add)(struct nm_job *job);
        int nodes; /* on how many nodes each rule is checked */
    } cases[] = {
        { "affinities of nodes", add_node_affinities, RULE_NODES },
        { "affinities of classes", add_class_affinities, 1 },
        { "constraints", add_constraints, RULE_NODES },
        { "patterns", add_regexp_constraints, 1 },
        { "spreads", add_spreads, RULE_NODES },
        { "devices", add_device_constraints, 1 },
        { "tasks", add_tasks, 1 },
    };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(cases); i++) {
        struct world world;
        struct nm_job *job = job_new("service", 1);
        struct nm_error error = { 0 };
        struct counter count = { .world = &world };
        const struct sched_pace pace = { pause_count, &count, SLICE, 0 };
        struct sched_input in = { .pace = &pace };

        world_init(&world);
        for (int n = 0; n < RULE_NODES; n++)
            world_put_node(&world, node_new_with_device(n));
        cases[i].add(job);
        world_put_job(&world, job);
        in.eval = world_new_eval(&world, "service", "job-register");
        in.now_ns = world.now;
        in.rng = &world.rng;
        world.arena = nm_arena_new();
        assert_int_equal(sched_process(world.sched, &in, world.arena, &world.out, &error),
                         0);
        if (!world.out.plan || world.out.eval->failed_tg_allocs.n)
            fail_msg("%s: not placed", cases[i].what);
        if (count.n < RULES * cases[i].nodes / SLICE)
            fail_msg("%s: only %d pauses", cases[i].what, count.n);
        if (cases[i].nodes == 1 && count.n > RULES * RULE_NODES / SLICE * 20)
            fail_msg("%s: %d pauses, although the nodes of a class need only one check",
                     cases[i].what, count.n);
        nm_unref(in.eval);
        world_done(&world);
    }
}

static void allocations_store_few_reasons(void **state)
{
    struct world world;
    struct nm_job *job = job_new("service", 2);
    const struct nm_alloc_metric *metric;

    (void)state;
    world_init(&world);
    for (int n = 0; n < RULE_NODES; n++) {
        struct nm_buf others = { 0 };

        world_put_node(&world, node_new_with_device(n));
        for (int i = 0; i < RULE_NODES; i++)
            nm_buf_printf(&others, "n%d,", i == n ? 0 : i);
        nm_buf_printf(&others, "%01000d", 0);
        job_add_constraint(job, &job->constraints, "${node.unique.id}",
                           "set_contains_any",
                           nm_arena_str(nm_arena_of(job), nm_buf_cstr(&others)));
        nm_buf_done(&others);
    }
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    metric = world_find_alloc(&world, 0)->metrics;
    assert_int_equal(metric->nodes_filtered, RULE_NODES - 1);
    assert_int_equal(metric->constraint_filtered.n, 3);
    world_done(&world);
}

static void large_allocations_count_toward_their_namespace(void **state)
{
    enum { COUNT = 40, TEXT_BYTES = 60000 };
    struct world world;
    struct nm_job *job = job_new("service", COUNT);
    struct nm_arena *arena = nm_arena_of(job);
    struct nm_network_resource *network = NM_NEW(arena, nm_network_resource);
    struct sched_input in = { .rng = &world.rng, .is_namespace_full = true };
    struct nm_error error = { 0 };
    int64_t before;

    (void)state;
    world_init(&world);
    world_add_nodes(&world, COUNT);
    network->dns = NM_NEW(arena, nm_dns_config);
    nm_strings_push(arena, &network->dns->options,
                    nm_arena_printf(arena, "%0*d", TEXT_BYTES, 0));
    nm_list_push(arena, &job_group(job)->networks, network);
    job->all_at_once = true;
    world_put_job(&world, job);
    before = store_namespace_bytes(world.st, "default");
    in.eval = world_new_eval(&world, "service", "job-register");
    in.now_ns = world.now;
    world.arena = nm_arena_new();
    assert_true(sched_process(world.sched, &in, world.arena, &world.out, &error) < 0);
    assert_non_null(strstr(error.what, "namespace_max_size"));
    nm_unref(in.eval);
    world_evaluate_job(&world, "job-register");
    assert_int_equal(world_count_running(&world), COUNT);
    assert_true(store_namespace_bytes(world.st, "default") - before >
                COUNT * (TEXT_BYTES - STORE_LIVE_ALLOC_FREE_BYTES));
    world_done(&world);
}

/* Runs an evaluation and those that continue it. Returns their number. */
static int world_evaluate_in_turns(struct world *world, const char *trigger)
{
    int turns = 1;

    for (world_evaluate_job(world, trigger); world->out.evals.n; turns++) {
        assert_true(turns < 20);
        world_evaluate_job(world, "queued-allocs");
    }
    return turns;
}

static void large_allocations_are_placed_and_replaced_in_turns(void **state)
{
    enum { TEXT_BYTES = 1 << 20, COUNT = 2 * SCHED_TURN_MIB + 8 };
    struct world world;
    struct nm_job *job = job_new("service", COUNT);
    struct nm_arena *arena = nm_arena_of(job);
    struct nm_network_resource *network = NM_NEW(arena, nm_network_resource);
    struct nm_node *node;
    struct store_iter rows;
    const struct store_alloc *row;
    int replacements = 0;

    (void)state;
    world_init(&world);
    world_put_node(&world, node_new("first"));
    network->dns = NM_NEW(arena, nm_dns_config);
    nm_strings_push(arena, &network->dns->options,
                    nm_arena_printf(arena, "%0*d", TEXT_BYTES, 0));
    nm_list_push(arena, &job_group(job)->networks, network);
    job_task(job)->resources->cpu = job_task(job)->resources->memory_mb = 1;
    job_group(job)->ephemeral_disk->size_mb = 0;
    job_group(job)->ephemeral_disk->sticky = true;
    world_put_job(&world, job);
    assert_true(world_evaluate_in_turns(&world, "job-register") >= 3);
    world_report_all(&world, "running");
    world_put_node(&world, node_new("second"));
    node = node_new("first");
    node->status = "down";
    world_put_node(&world, node);
    assert_true(world_evaluate_in_turns(&world, "node-update") >= 3);
    rows = store_allocs_by_job(world.st, "default", "j");
    while ((row = store_next_alloc(&rows)) != NULL)
        replacements += !row->is_terminal && nm_streq(row->node_id, "second") &&
                        !nm_empty(store_alloc_open(row)->previous_allocation);
    assert_int_equal(replacements, COUNT);
    world_done(&world);
}

/* Uses up the memory of the evaluation after its first placements. */
static bool pause_use_memory(void *arg)
{
    struct counter *counter = arg;

    if (++counter->n == 2 * RULE_NODES)
        nm_arena_get(counter->world->arena, (size_t)SCHED_MEMORY_MAX_MIB << 20);
    return world_pause(counter->world);
}

static void evaluation_fails_at_its_memory_limit(void **state)
{
    static const char *const types[] = { "service", "system" };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(types); i++) {
        struct world world;
        struct nm_error error = { 0 };
        struct counter count = { .world = &world };
        const struct sched_pace pace = { pause_use_memory, &count, 1, 0 };
        struct sched_input in = { .pace = &pace, .rng = &world.rng, .inflight = true };

        world_init(&world);
        world_add_nodes(&world, RULE_NODES);
        world_put_job(&world, job_new(types[i], i ? 1 : RULE_NODES));
        in.eval = world_new_eval(&world, types[i], "job-register");
        in.now_ns = world.now;
        world.arena = nm_arena_new();
        assert_true(sched_process(world.sched, &in, world.arena, &world.out, &error) < 0);
        assert_non_null(strstr(error.what, "needs more than"));
        nm_unref(in.eval);
        world_evaluate_job(&world, "job-register");
        assert_int_equal(world_count_running(&world), RULE_NODES);
        world_done(&world);
    }
}

struct slow_pace {
    struct sched_pace pace;
    struct world *world;
};

static bool pause_take_second(void *arg)
{
    struct slow_pace *slow = arg;

    slow->pace.used_ns += NM_SECOND;
    return world_pause(slow->world);
}

static void evaluation_fails_at_its_time_limit(void **state)
{
    struct world world;
    struct nm_error error = { 0 };
    struct slow_pace slow = { { pause_take_second, &slow, 1, 0 }, &world };
    struct sched_input in = { .pace = &slow.pace, .rng = &world.rng, .inflight = true };

    (void)state;
    world_init(&world);
    world_add_nodes(&world, RULE_NODES);
    world_put_job(&world, job_new("system", 1));
    in.eval = world_new_eval(&world, "system", "job-register");
    in.now_ns = world.now;
    world.arena = nm_arena_new();
    assert_true(sched_process(world.sched, &in, world.arena, &world.out, &error) < 0);
    assert_non_null(strstr(error.what, "too long"));
    nm_unref(in.eval);
    world_evaluate_job(&world, "job-register");
    assert_int_equal(world_count_running(&world), RULE_NODES);
    world_done(&world);
}

static void scheduler_pauses_after_each_expensive_match(void **state)
{
    enum { MATCHES = 40, SERVER_SLICE = 3000 };
    struct world world;
    struct nm_job *job = job_new("service", 1);
    struct nm_node *node = node_new("n1");
    struct counter count = { .world = &world };
    const struct sched_pace pace = { pause_count, &count, SERVER_SLICE, 0 };
    struct sched_input input = { .pace = &pace, .rng = &world.rng };

    (void)state;
    world_init(&world);
    node->name = nm_arena_printf(nm_arena_of(node), "%300s", "!x");
    world_put_node(&world, node);
    for (int i = 0; i < MATCHES; i++)
        job_add_constraint(job, &job->constraints, "${node.unique.name}", "regexp",
                           "( |y)*x");
    world_put_job(&world, job);
    input.eval = world_new_eval(&world, "service", "job-register");
    input.now_ns = world.now;
    world.arena = nm_arena_new();
    assert_int_equal(
        sched_process(world.sched, &input, world.arena, &world.out, NM_UNREAD), 0);
    assert_in_range(count.n, MATCHES, INT32_MAX);
    nm_unref(input.eval);
    world_done(&world);
}

/* ---- a job that is purged during its evaluation ------------------------------------ */
static bool pause_and_purge(void *arg)
{
    struct world *world = arg;
    const struct nm_job *job = store_job(world->st, "default", "j");

    world_pause(world);
    if (job && world->sched->stats.placed == 10) {
        store_begin(world->st, ++world->index);
        store_delete(world->st, STORE_JOBS, job);
        store_end(world->st);
    }
    return true;
}

static void evaluation_ends_when_its_job_is_purged(void **state)
{
    struct world world;
    struct nm_job *job = job_new("service", 200);
    const struct sched_pace pace = { pause_and_purge, &world, 1, 0 };
    struct sched_input in = { .pace = &pace, .inflight = true };
    struct nm_error error = { 0 };

    (void)state;
    world_init(&world);
    world_add_nodes(&world, 20);
    job_task(job)->resources->cpu = 1;
    world_put_job(&world, job);
    in.eval = world_new_eval(&world, "service", "job-register");
    in.now_ns = world.now;
    in.rng = &world.rng;
    world.arena = nm_arena_new();
    assert_int_equal(sched_process(world.sched, &in, world.arena, &world.out, &error), 0);
    assert_string_equal(world.out.stale, "the job was removed during scheduling");
    assert_false(world.out.inflight);
    assert_int_equal(world.sched->stats.placed, 10);
    nm_unref(in.eval);
    world_done(&world);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(unplaceable_billion_is_counted_not_listed),
        cmocka_unit_test(large_count_is_placed_by_several_evaluations),
        cmocka_unit_test(billion_canaries_are_counted_not_listed),
        cmocka_unit_test(scheduler_pauses_while_it_checks_many_rules),
        cmocka_unit_test(allocations_store_few_reasons),
        cmocka_unit_test(large_allocations_count_toward_their_namespace),
        cmocka_unit_test(evaluation_fails_at_its_memory_limit),
        cmocka_unit_test(evaluation_fails_at_its_time_limit),
        cmocka_unit_test(large_allocations_are_placed_and_replaced_in_turns),
        cmocka_unit_test(scheduler_pauses_after_each_expensive_match),
        cmocka_unit_test(evaluation_ends_when_its_job_is_purged),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
