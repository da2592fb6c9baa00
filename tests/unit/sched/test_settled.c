/* SPDX-License-Identifier: Apache-2.0 */
/* Tests incremental evaluations: their work does not grow with the job, and they decide
 * like evaluations that read everything (sched_check_choices()). */
#include "world.h"

#define SMALL 80
#define LARGE 320

static const char *node_name(int number)
{
    static char name[16];

    snprintf(name, sizeof name, "n%d", number);
    return name;
}

/* Returns the IDs of the job's allocations that have not terminated. */
static nomad_strings world_list_allocs(struct world *world, struct nm_arena *arena)
{
    struct store_iter rows = store_allocs_by_job(world->st, "default", "j");
    const struct store_alloc *row;
    nomad_strings ids = { 0 };

    while ((row = store_next_alloc(&rows)) != NULL)
        if (!row->is_client_terminal)
            nm_strings_push(arena, &ids, nm_arena_str(arena, row->id));
    return ids;
}

/* Lets `percent` of the clients report starts, health and stops. */
static void world_report_changes(struct world *world, unsigned percent)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_strings ids = world_list_allocs(world, arena);

    for (uint32_t i = 0; i < ids.n; i++) {
        const struct nm_alloc *alloc = store_alloc(world->st, ids.v[i]);
        const struct nm_deployment *deployment =
            store_deployment(world->st, nm_s(alloc->deployment_id));

        if (nm_rng_below(&world->rng, 100) >= percent)
            continue;
        if (sched_alloc_terminal(alloc)) {
            world_report_alloc(world, alloc, "complete");
            continue;
        }
        if (deployment && nm_dict_get(&deployment->task_groups, "g") &&
            !(alloc->deployment_status && alloc->deployment_status->healthy))
            world_set_alloc_health(world, alloc, true);
        alloc = store_alloc(world->st, ids.v[i]);
        if (!nm_streq(alloc->client_status, "running"))
            world_report_alloc(world, alloc, "running");
    }
}

static void world_report_stops(struct world *world)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_strings ids = world_list_allocs(world, arena);

    for (uint32_t i = 0; i < ids.n; i++) {
        const struct nm_alloc *alloc = store_alloc(world->st, ids.v[i]);

        if (sched_alloc_terminal(alloc))
            world_report_alloc(world, alloc, "complete");
    }
}

static void world_advance(struct world *world, int steps)
{
    while (steps--) {
        world_report_changes(world, 100);
        world_evaluate_job(world, "node-update");
    }
}

/* Runs a system job on `size` nodes, or a service of this size on ten nodes. The job
 * excludes the nodes whose names end with 7. */
static void world_start(struct world *world, const char *type, int size)
{
    bool is_system = nm_streq(type, "system");
    struct nm_job *job = job_new(type, is_system ? 1 : size);

    world_init(world);
    sched_check_choices(world->sched);
    world_add_nodes(world, is_system ? size : 10);
    job_task(job)->resources->cpu = job_task(job)->resources->memory_mb = 50;
    job_add_constraint(job, &job->constraints, "${node.unique.name}", "regexp", "[^7]$");
    job_add_update(job, 3, 0);
    job_add_reschedule(job, NM_SECOND, true, 0);
    world_put_job(world, job);
    world_advance(world, 3);
}

/* ---- the work of one evaluation ---------------------------------------------------- */

static void change_add_node(struct world *world)
{
    world_put_node(world, node_new("new"));
    world_evaluate_job(world, "node-update");
    assert_int_equal(world_count_on_node(world, "new"), 1);
}

static void change_add_node_beside_ineligible(struct world *world)
{
    for (int i = (int)store_count(world->st, STORE_NODES) / 2; i > 0; i--) {
        struct nm_node *node = node_new(node_name(i));

        node->scheduling_eligibility = "ineligible";
        world_put_node(world, node);
    }
    world_advance(world, 1);
    change_add_node(world);
}

/* No client reports the health of the new version. */
static void change_add_node_during_deployment(struct world *world)
{
    struct nm_job *job = world_copy_job(world);

    job_task(job)->resources->cpu++;
    job_add_update(job, LARGE, 0);
    world_put_job(world, job);
    world_evaluate_job(world, "job-register");
    world_report_stops(world);
    world_evaluate_job(world, "node-update");
    change_add_node(world);
    assert_true(sched_deployment_active(world_latest_deployment(world)));
}

static void change_lose_node(struct world *world)
{
    world_set_node_status(world, "n1", "down");
    world_evaluate_job(world, "node-update");
    assert_int_equal(world_desired_updates(world)->stop, 1);
}

static void change_fail_alloc(struct world *world)
{
    world_report_alloc(world, world_find_alloc(world, 5), "failed");
    world->now += NM_MINUTE;
    world_evaluate_job(world, "alloc-failure");
    assert_int_equal(world->out.placed.n, 1);
}

static void change_continue_update(struct world *world)
{
    struct nm_job *job = world_copy_job(world);

    job_task(job)->resources->cpu++;
    world_put_job(world, job);
    world_advance(world, 4);
    assert_int_equal(world->out.placed.n, 3);
}

static uint64_t change_measure(const char *type, void (*change)(struct world *), int size)
{
    struct world world;
    uint64_t work;

    world_start(&world, type, size);
    change(&world);
    work = world.out.work;
    world_done(&world);
    return work;
}

static void work_does_not_grow_with_the_job(void **state)
{
    static const struct {
        const char *type;
        void (*change)(struct world *);
    } cases[] = {
        { "system", change_add_node },
        { "system", change_lose_node },
        { "system", change_continue_update },
        { "service", change_fail_alloc },
        { "service", change_continue_update },
        { "system", change_add_node_beside_ineligible },
        { "system", change_add_node_during_deployment },
    };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(cases); i++)
        assert_in_range(change_measure(cases[i].type, cases[i].change, LARGE), 1,
                        change_measure(cases[i].type, cases[i].change, SMALL) * 12 / 10);
}

/* ---- random histories -------------------------------------------------------------- */

static int world_random(struct world *world, int limit)
{
    return (int)nm_rng_below(&world->rng, (uint64_t)limit);
}

static void world_change_node(struct world *world)
{
    struct nm_node *node = node_new(node_name(1 + world_random(world, 20)));

    switch (world_random(world, 18)) {
    case 0:
        node->status = "down";
        break;
    case 1:
        node->status = "disconnected";
        break;
    case 2:
        node->scheduling_eligibility = "ineligible";
        break;
    case 3:
        node->datacenter = "dc2";
        break;
    case 4:
        NM_AT(nm_driver_info, node->drivers, 0)->healthy = false;
        break;
    case 5:
        node->node_resources->memory->memory_mb = 1;
        break;
    case 6:
        store_begin(world->st, ++world->index);
        store_delete(world->st, STORE_NODES, node);
        store_end(world->st);
        nm_unref(node);
        return;
    case 7:
        node->drain_strategy = NM_NEW(nm_arena_of(node), nm_drain_strategy);
        node->scheduling_eligibility = "ineligible";
        break;
    case 8:
        node->node_pool = "other";
        break;
    case 9:
        nm_map_set(nm_arena_of(node), &node->meta, "rack", "a");
        break;
    default:
        break;
    }
    world_put_node(world, node);
}

static void world_change_alloc(struct world *world)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_strings ids = world_list_allocs(world, arena);
    struct nm_alloc *alloc;

    if (!ids.n)
        return;
    alloc = world_copy_alloc(world, ids.v[world_random(world, (int)ids.n)]);
    alloc->desired_transition = NM_NEW(nm_arena_of(alloc), nm_desired_transition);
    switch (world_random(world, 5)) {
    case 0:
        alloc->desired_transition->migrate = true;
        break;
    case 1:
        alloc->desired_status = "evict";
        break;
    case 2:
        alloc->unready = !alloc->unready;
        break;
    case 3:
        alloc->client_status = "complete";
        break;
    default:
        alloc->client_status = "failed";
        alloc->desired_transition->reschedule = true;
    }
    world->index++;
    world_put_alloc(world, alloc);
}

static void world_change_job(struct world *world)
{
    struct nm_job *job = world_copy_job(world);
    struct nm_task_group *group = job_group(job);

    job_task(job)->resources->cpu += world_random(world, 4);
    job_add_update(job, world_random(world, 4), !world_random(world, 3));
    group->max_client_disconnect.ns = world_random(world, 2) * NM_MINUTE;
    group->template_version = world_random(world, 4) ? 0 : job->version + 1;
    if (nm_streq(job->type, "service"))
        group->count = 10 + world_random(world, 6);
    group->ephemeral_disk->sticky = !world_random(world, 3);
    group->constraints = (nm_list){ 0 };
    if (!world_random(world, 4))
        job_add_constraint(job, &group->constraints, "${meta.rack}", "!=", "a");
    if (!world_random(world, 6))
        job_add_constraint(job, &group->constraints, "", "distinct_hosts", "true");
    job->task_groups.n = 1;
    if (!world_random(world, 3)) {
        group = NM_COPY(nm_arena_of(job), nm_task_group, group);
        group->name = "second";
        nm_list_push(nm_arena_of(job), &job->task_groups, group);
    }
    world_put_job(world, job);
}

static void world_change_deployment(struct world *world)
{
    static const char *const statuses[] = { "running", "running", "paused", "failed" };
    struct nm_deployment *deployment;

    if (!sched_deployment_active(world_latest_deployment(world)))
        return;
    deployment = NM_COPY(NULL, nm_deployment, world_latest_deployment(world));
    deployment->status = statuses[world_random(world, NM_COUNT(statuses))];
    for (uint32_t i = 0; i < deployment->task_groups.n; i++)
        NM_AT(nm_deployment_state, deployment->task_groups, i)->promoted = true;
    store_put_deployment(world->st, ++world->index, deployment);
    nm_unref(deployment);
}

/* Deletes some of the allocations that have terminated. */
static void world_collect_garbage(struct world *world)
{
    struct store_iter rows = store_allocs_by_job(world->st, "default", "j");
    const struct nm_alloc *alloc;

    store_begin(world->st, ++world->index);
    while ((alloc = store_next(&rows)) != NULL)
        if (sched_alloc_client_terminal(alloc) && world_random(world, 2))
            store_delete(world->st, STORE_ALLOCS, alloc);
    store_end(world->st);
}

static bool world_change_in_pause(void *arg)
{
    if (!world_random(arg, 100))
        world_change_node(arg);
    if (!world_random(arg, 200))
        world_change_alloc(arg);
    return world_pause(arg);
}

/* Evaluates while the state changes. Of the plan in flight, at most the stops arrive. */
static void world_disturb_eval(struct world *world, const struct nm_eval *eval)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct sched_pace pace = { world_change_in_pause, world, 1, 0 };
    const struct sched_input in = { .eval = eval,
                                    .pace = &pace,
                                    .now_ns = world->now,
                                    .rng = &world->rng,
                                    .inflight = true };
    struct nm_error error = { 0 };
    struct sched_output out;

    assert_int_equal(sched_process(world->sched, &in, arena, &out, &error), 0);
    if (!out.inflight)
        return;
    if (world_random(world, 2))
        world_apply_plan(world,
                         &(struct nm_plan){ .node_update = out.plan->node_update });
    sched_inflight_remove(world->sched, out.plan, NULL);
}

static void history_run(uint64_t seed)
{
    const char *type = seed % 2 ? "system" : "service";
    struct sched_stats stats;
    struct world world;

    world_start(&world, type, 14);
    nm_rng_seed(&world.rng, ~seed);
    for (int step = 0; step < 100; step++) {
        struct nm_eval *eval = world_new_eval(&world, type, "node-update");

        world.now += 10 * NM_SECOND;
        world_report_changes(&world, 80);
        if (!world_random(&world, 2))
            world_change_node(&world);
        if (!world_random(&world, 4))
            world_change_alloc(&world);
        if (!world_random(&world, 8))
            world_change_deployment(&world);
        if (!world_random(&world, 16))
            world_change_job(&world);
        if (!world_random(&world, 10))
            world_collect_garbage(&world);
        if (!world_random(&world, 4))
            world_disturb_eval(&world, eval);
        world_process_eval(&world, eval, true, NULL);
        if (world_random(&world, 8)) /* the other plans are lost */
            world_apply_plan(&world, world.out.plan);
        nm_unref(eval);
    }
    sched_stats(world.sched, &stats);
    assert_true(stats.incremental - stats.repeated > 25);
    world_done(&world);
}

/* SETTLED_SEEDS sets the number of histories. */
static void random_histories_get_the_same_decisions(void **state)
{
    const char *text = getenv("SETTLED_SEEDS");

    (void)state;
    for (uint64_t seed = 0; seed < (text ? strtoull(text, NULL, 10) : 10); seed++) {
        print_message("seed %llu\n", (unsigned long long)seed);
        history_run(seed);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(work_does_not_grow_with_the_job),
        cmocka_unit_test(random_histories_get_the_same_decisions),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
