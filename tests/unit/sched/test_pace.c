/* SPDX-License-Identifier: Apache-2.0 */
/* Tests evaluations during whose pauses the state changes. The plan must be valid in the
 * new state or be marked as stale, and the scheduler's view must equal the state
 * afterwards. */
#include "world.h"

#include "sched/ctx.h"

/* ---- changes that can happen during a pause ---------------------------------------- */
typedef void change_fn(struct world *world);

static void change_nothing(struct world *world)
{
    (void)world;
}

static void change_node_down(struct world *world)
{
    world_set_node_status(world, "n1", "down");
}

static void change_node_deleted(struct world *world)
{
    store_begin(world->st, ++world->index);
    store_delete(world->st, STORE_NODES, store_node(world->st, "n2"));
    store_end(world->st);
}

static void change_node_ineligible(struct world *world)
{
    struct nm_node *node = world_copy_node(world, "n3");

    node->scheduling_eligibility = "ineligible";
    world_put_node(world, node);
}

static void change_node_smaller(struct world *world)
{
    struct nm_node *node = world_copy_node(world, "n1");

    node->node_resources->cpu->cpu_shares = 700;
    world_put_node(world, node);
}

static void change_node_added(struct world *world)
{
    world_put_node(world, node_new("n9"));
}

/* Adds an allocation of another job that fills node "n2", as if a client had reconnected
 * with a lost allocation. */
static void change_node_filled(struct world *world)
{
    struct nm_job *job = job_new("service", 1);
    struct nm_alloc *al = NM_MAKE(nm_alloc);
    struct nm_arena *arena = nm_arena_of(al);
    struct nm_allocated_task_resources *resources =
        NM_NEW(arena, nm_allocated_task_resources);

    job->id = "other";
    al->id = "00000000-0000-4000-8000-0000000000ff";
    al->namespace = "default";
    al->job_id = "other";
    al->name = "other.g[0]";
    al->task_group = "g";
    al->node_id = "n2";
    al->desired_status = "run";
    al->client_status = "running";
    al->allocated_resources = NM_NEW(arena, nm_allocated_resources);
    al->allocated_resources->shared = NM_NEW(arena, nm_allocated_shared_resources);
    resources->cpu = NM_NEW(arena, nm_allocated_cpu_resources);
    resources->memory = NM_NEW(arena, nm_allocated_memory_resources);
    resources->cpu->cpu_shares = 3900;
    nm_dict_put(arena, &al->allocated_resources->tasks, "t", resources);
    al->job = job;
    nm_arena_keep(arena, nm_arena_of(job));
    nm_unref(job);
    world->index++;
    world_put_alloc(world, al);
}

static void change_job_stopped(struct world *world)
{
    struct nm_job *job = world_copy_job(world);

    job->stop = true;
    world_put_job(world, job);
}

static void change_job_deleted(struct world *world)
{
    store_begin(world->st, ++world->index);
    store_delete(world->st, STORE_JOBS, store_job(world->st, "default", "j"));
    store_end(world->st);
}

static void change_job_scaled(struct world *world)
{
    struct nm_job *job = world_copy_job(world);

    job_group(job)->count = 2;
    world_put_job(world, job);
}

static void change_alloc_failed(struct world *world)
{
    const struct nm_alloc *al = world_find_alloc(world, 1);

    if (al)
        world_report_alloc(world, al, "failed");
}

static void change_deployment_failed(struct world *world)
{
    const struct nm_deployment *deployment =
        store_latest_deployment(world->st, "default", "j");
    struct nm_deployment *copy =
        deployment ? NM_COPY(NULL, nm_deployment, deployment) : NULL;

    if (!deployment)
        return;
    copy->status = "failed";
    store_put_deployment(world->st, ++world->index, copy);
    nm_unref(copy);
}

/* ---- running an evaluation --------------------------------------------------------- */
struct pauses {
    struct world *world;
    change_fn *change;
    int at, n; /* the change happens during pause number `at`; `n` counts the pauses */
    bool give_up;
};

static bool pause_and_change(void *arg)
{
    struct pauses *pauses = arg;

    world_pause(pauses->world);
    if (pauses->n++ != pauses->at)
        return true;
    pauses->change(pauses->world);
    return !pauses->give_up;
}

static int world_decide(struct world *world, const struct nm_eval *eval,
                        const struct sched_pace *pace)
{
    struct sched_input in = { .eval = eval,
                              .now_ns = world->now,
                              .rng = &world->rng,
                              .annotate = true,
                              .pace = pace,
                              .inflight = true };
    struct nm_error err = { 0 };

    nm_arena_free(world->arena);
    world->arena = nm_arena_new();
    return sched_process(world->sched, &in, world->arena, &world->out, &err);
}

/* Returns the CPU that the allocation does not share with its successor. */
static int64_t alloc_get_own_cpu(struct world *world, const struct store_alloc *alloc)
{
    const struct store_alloc *next =
        store_alloc_record(world->st, nm_s(store_alloc_open(alloc)->next_allocation));

    if (!alloc->is_terminal || !next || next->is_client_terminal ||
        !nm_streq(next->node_id, alloc->node_id))
        return alloc->cpu;
    return NM_MAX(alloc->cpu - next->cpu, 0);
}

/* Checks that the scheduler's view has exactly the nodes and allocations of the state. */
static void check_view_equals_state(struct world *world)
{
    const struct cluster_view *view = &world->sched->view;
    struct store_iter it = store_nodes(world->st, NULL);
    const struct store_alloc *al;
    const struct nm_node *node;
    size_t live = 0, ready = 0;

    while ((node = store_next(&it)) != NULL) {
        struct store_iter of = store_allocs_by_node(world->st, node->id);
        uint32_t at = view_find_slot(view, node->id);
        int64_t cpu = 0;

        while ((al = store_next_alloc(&of)) != NULL)
            cpu += al->is_client_terminal ? 0 : alloc_get_own_cpu(world, al);
        assert_int_not_equal(at, VIEW_NONE);
        assert_ptr_equal(view->node[at].node, node);
        assert_int_equal(view->used_cpu[at], cpu);
        assert_int_equal(view->ready[at], sched_node_ready(node));
        ready += view->ready[at];
    }
    it = store_allocs(world->st, NULL);
    while ((al = store_next_alloc(&it)) != NULL) {
        live += !al->is_client_terminal;
        assert_ptr_equal(view_find_alloc(view, al->id),
                         al->is_client_terminal ? NULL : al);
    }
    assert_int_equal(view->n_allocs, live);
    assert_int_equal(view->n_ready, ready);
}

static void check_placements_are_on_ready_nodes(struct world *world,
                                                const struct nm_plan *plan)
{
    for (uint32_t i = 0; plan && i < plan->node_allocation.n; i++) {
        const struct nm_node *node = store_node(world->st, plan->node_allocation.k[i]);
        const nm_list *l = &plan->node_allocation.v[i];

        for (uint32_t k = 0; k < l->n; k++)
            if (!store_alloc(world->st, NM_AT(nm_alloc, *l, k)->id))
                assert_true(node && sched_node_ready(node));
    }
}

static void check_allocs_fit_on_nodes(struct world *world)
{
    struct store_iter it = store_nodes(world->st, NULL);
    const struct nm_node *node;

    while ((node = store_next(&it)) != NULL) {
        _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
        struct store_iter of = store_allocs_by_node(world->st, node->id);
        const struct nm_alloc *al;
        const char *why;
        nm_list live = { 0 };

        while ((al = store_next(&of)) != NULL)
            if (!sched_alloc_terminal(al))
                nm_list_push(arena, &live, (void *)(uintptr_t)al);
        if (!sched_allocs_fit(node, &live, NULL, &why, arena))
            fail_msg("%s: %s", node->id, why);
    }
}

/* Processes the evaluation and retries it if the plan is stale, as the planner does.
 * Returns true if a retry was needed. */
static bool world_run_until_valid(struct world *world, struct pauses *pauses)
{
    const struct sched_pace pace = { pause_and_change, pauses, 1, 0 };
    struct nm_eval *eval = world_new_eval(world, "service", "job-register");
    bool again = false;

    for (int tries = 1;; tries++) {
        assert_int_equal(world_decide(world, eval, &pace), 0);
        assert_false(world->sched->busy);
        if (!world->out.stale)
            break;
        assert_false(world->out.inflight);
        check_view_equals_state(world);
        again = true;
        assert_true(tries < 3); /* one change causes at most one retry */
    }
    if (world->out.inflight) {
        check_placements_are_on_ready_nodes(world, world->out.plan);
        world_apply_plan(world, world->out.plan);
        sched_inflight_remove(world->sched, world->out.plan, NULL);
    }
    check_view_equals_state(world);
    nm_unref(eval);
    return again;
}

/* Creates six running allocations of a job. Then its new version updates three of them
 * and adds three. */
static void world_init_with_update(struct world *world)
{
    struct nm_job *job = job_new("service", 6);

    world_init(world);
    world_add_nodes(world, 3);
    job_add_update(job, 3, 0);
    world_put_job(world, job);
    world_evaluate_job(world, "job-register");
    world_report_all(world, "running");
    job = world_copy_job(world);
    job_task(job)->resources->cpu = 600;
    job_group(job)->count = 9;
    world_put_job(world, job);
}

static const struct {
    const char *what;
    change_fn *fn;
    enum { NEVER, SOMETIMES, ALWAYS } again; /* must the evaluation be retried? */
    /* do all nodes have enough resources afterwards? */
    bool fits;
} changes[] = {
    { "nothing", change_nothing, NEVER, true },
    { "a node goes down", change_node_down, SOMETIMES, true },
    { "a node is deleted", change_node_deleted, SOMETIMES, true },
    { "a node becomes ineligible", change_node_ineligible, SOMETIMES, true },
    { "a node gets fewer resources", change_node_smaller, SOMETIMES, false },
    { "a node is full", change_node_filled, SOMETIMES, false },
    { "a node is added", change_node_added, NEVER, true },
    { "the job is stopped", change_job_stopped, ALWAYS, true },
    { "the job is deleted", change_job_deleted, ALWAYS, true },
    { "the job is scaled", change_job_scaled, ALWAYS, true },
    { "an allocation fails", change_alloc_failed, NEVER, true },
    { "the deployment fails", change_deployment_failed, ALWAYS, true },
};

static int count_pauses(void)
{
    struct world world;
    struct pauses pauses = { .world = &world, .change = change_nothing };

    world_init_with_update(&world);
    world_run_until_valid(&world, &pauses);
    world_done(&world);
    return pauses.n;
}

static void plan_stays_valid_when_the_state_changes_during_a_pause(void **state)
{
    int pauses = count_pauses();

    (void)state;
    for (size_t c = 0; c < NM_COUNT(changes); c++) {
        int again = 0, runs = 0;

        for (int at = 0; at < pauses; at += 1 + at / 40) {
            struct world world;
            struct pauses p = { .world = &world, .change = changes[c].fn, .at = at };

            world_init_with_update(&world);
            again += world_run_until_valid(&world, &p);
            runs++;
            if (changes[c].fits)
                check_allocs_fit_on_nodes(&world);
            world_done(&world);
        }
        assert_true(runs > 40);
        if (changes[c].again == NEVER    ? again > 0
            : changes[c].again == ALWAYS ? again < runs
                                         : !again || again > runs)
            fail_msg("%s: %d of %d evaluations were retried", changes[c].what, again,
                     runs);
    }
}

struct failing {
    struct world *world;
    const struct nm_plan *plan;
    int at, n;
};

static bool pause_and_fail_plan(void *arg)
{
    struct failing *failing = arg;

    world_pause(failing->world);
    if (failing->n++ == failing->at)
        sched_inflight_remove(failing->world->sched, failing->plan, NULL);
    return true;
}

static int job_decide(struct world *world, const char *job, const struct sched_pace *pace)
{
    struct nm_eval *eval = world_new_eval(world, "service", "job-register");
    int r;

    eval->job_id = job;
    r = world_decide(world, eval, pace);
    nm_unref(eval);
    return r;
}

/* Eight allocations fill the only node. A plan stops them, so the update of a sticky job
 * gets the space. Then the first plan fails. */
static void plan_is_stale_if_an_earlier_plan_fails(void **state)
{
    int pauses = 1;

    (void)state;
    /* in the first round, the plan does not fail */
    for (int at = -1; at < pauses; at += 1 + at / 20) {
        struct world world;
        struct failing failing = { .world = &world, .at = at };
        const struct sched_pace pace = { pause_and_fail_plan, &failing, 1, 0 };
        struct nm_arena *kept;
        struct nm_job *job;

        world_init(&world);
        world_add_nodes(&world, 1);
        world_put_job(&world, job_new("service", 8));
        world_evaluate_job(&world, "job-register");
        assert_int_equal(world_count_on_node(&world, "n1"), 8);
        world_run_empty_job(&world, "k", 8);
        job = world_copy_job(&world);
        job->stop = true;
        world_put_job(&world, job);
        assert_int_equal(job_decide(&world, "j", NULL), 0);
        assert_true(world.out.inflight);
        failing.plan = world.out.plan;
        kept = nm_arena_ref(world.arena);
        job = job_new("service", 8);
        job->id = "k";
        job_group(job)->ephemeral_disk->sticky = true;
        world_put_job(&world, job);
        assert_int_equal(job_decide(&world, "k", &pace), 0);
        assert_int_equal(world.out.inflight, at < 0);
        if (at < 0) {
            pauses = failing.n;
        } else {
            assert_non_null(strstr(world.out.stale, "node n1 has no more cpu"));
            check_view_equals_state(&world);
        }
        nm_arena_unref(kept);
        world_done(&world);
    }
    assert_true(pauses > 20);
}

static void canceled_evaluation_changes_nothing(void **state)
{
    int pauses = count_pauses();

    (void)state;
    for (int at = 0; at < pauses; at += 1 + at / 20) {
        struct world world;
        struct pauses p = {
            .world = &world, .change = change_nothing, .at = at, .give_up = true
        };
        const struct sched_pace pace = { pause_and_change, &p, 1, 0 };
        struct nm_eval *eval;

        world_init_with_update(&world);
        eval = world_new_eval(&world, "service", "job-register");
        assert_int_equal(world_decide(&world, eval, &pace), -NM_ESHUTDOWN);
        /* the scheduler stops at the first refused pause */
        assert_int_equal(p.n, at + 1);
        assert_false(world.out.inflight || world.sched->busy);
        check_view_equals_state(&world);
        nm_unref(eval);
        world_done(&world);
    }
}

/* Returns the size of an evaluation's result. The planner keeps each result until the
 * plan is applied, and many plans can wait at the same time. */
static size_t result_size(int nodes)
{
    struct world world;
    struct pauses pauses = { .world = &world, .change = change_nothing };
    size_t size;

    world_init(&world);
    world_add_nodes(&world, nodes);
    world_put_job(&world, job_new("service", 1));
    world_run_until_valid(&world, &pauses);
    assert_true(pauses.n > 0);
    assert_int_equal(world_count_running(&world), 1);
    size = nm_arena_size(world.arena);
    world_done(&world);
    return size;
}

static void result_size_does_not_depend_on_the_cluster_size(void **state)
{
    size_t few = result_size(10), many = result_size(1000);

    (void)state;
    if (many > few + few / 4)
        fail_msg("the result takes %zu bytes with 10 nodes, %zu with 1,000", few, many);
}

/* The later log entries of a plan are encoded after the state has changed. */
static void a_split_plan_keeps_its_nodes(void **state)
{
    struct sched_input input = { .first_stops = 1 };
    struct sched_output output;
    struct world world;

    (void)state;
    world_init(&world);
    world_put_node(&world, node_new("node"));
    world_put_job(&world, job_new("service", 2));
    input.eval = world_new_eval(&world, "service", "job-register");
    input.rng = &world.rng;
    world.arena = nm_arena_new();
    input.now_ns = world.now;
    assert_int_equal(sched_process(world.sched, &input, world.arena, &output, NM_UNREAD),
                     0);
    for (int i = 0; i < 3; i++)
        world_set_node_status(&world, "node", "down");
    assert_string_equal(NM_AT(nm_alloc, output.placed, 1)->node_id, "node");
    nm_unref(input.eval);
    world_done(&world);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_split_plan_keeps_its_nodes),
        cmocka_unit_test(plan_stays_valid_when_the_state_changes_during_a_pause),
        cmocka_unit_test(plan_is_stale_if_an_earlier_plan_fails),
        cmocka_unit_test(canceled_evaluation_changes_nothing),
        cmocka_unit_test(result_size_does_not_depend_on_the_cluster_size),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
