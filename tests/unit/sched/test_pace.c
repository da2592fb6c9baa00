/* SPDX-License-Identifier: Apache-2.0 */
/* Tests evaluations during whose pauses the state changes. The plan must be valid in the
 * new state or be marked as stale, and the scheduler's view must equal the state
 * afterwards. */
#include "world.h"

#include "sched/ctx.h"

/* ---- changes that can happen during a pause ---------------------------------------- */
typedef void change_fn(struct world *w);

static void change_nothing(struct world *w)
{
    (void)w;
}

static void change_node_down(struct world *w)
{
    world_set_node_status(w, "n1", "down");
}

static void change_node_deleted(struct world *w)
{
    store_begin(w->st, ++w->index);
    store_delete(w->st, STORE_NODES, store_node(w->st, "n2"));
    store_end(w->st);
}

static void change_node_ineligible(struct world *w)
{
    struct nm_node *n = world_copy_node(w, "n3");

    n->scheduling_eligibility = "ineligible";
    world_put_node(w, n);
}

static void change_node_smaller(struct world *w)
{
    struct nm_node *n = world_copy_node(w, "n1");

    n->node_resources->cpu->cpu_shares = 700;
    world_put_node(w, n);
}

static void change_node_added(struct world *w)
{
    world_put_node(w, node_new("n9"));
}

/* Adds an allocation of another job that fills node "n2", as if a client had reconnected
 * with a lost allocation. */
static void change_node_filled(struct world *w)
{
    struct nm_job *j = job_new("service", 1);
    struct nm_alloc *al = NM_MAKE(nm_alloc);
    struct nm_arena *a = nm_arena_of(al);
    struct nm_allocated_task_resources *t = NM_NEW(a, nm_allocated_task_resources);

    j->id = "other";
    al->id = "00000000-0000-4000-8000-0000000000ff";
    al->namespace = "default";
    al->job_id = "other";
    al->name = "other.g[0]";
    al->task_group = "g";
    al->node_id = "n2";
    al->desired_status = "run";
    al->client_status = "running";
    al->allocated_resources = NM_NEW(a, nm_allocated_resources);
    al->allocated_resources->shared = NM_NEW(a, nm_allocated_shared_resources);
    t->cpu = NM_NEW(a, nm_allocated_cpu_resources);
    t->memory = NM_NEW(a, nm_allocated_memory_resources);
    t->cpu->cpu_shares = 3900;
    nm_dict_put(a, &al->allocated_resources->tasks, "t", t);
    al->job = j;
    nm_arena_keep(a, nm_arena_of(j));
    nm_unref(j);
    w->index++;
    world_put_alloc(w, al);
}

static void change_job_stopped(struct world *w)
{
    struct nm_job *j = world_copy_job(w);

    j->stop = true;
    world_put_job(w, j);
}

static void change_job_deleted(struct world *w)
{
    store_begin(w->st, ++w->index);
    store_delete(w->st, STORE_JOBS, store_job(w->st, "default", "j"));
    store_end(w->st);
}

static void change_job_scaled(struct world *w)
{
    struct nm_job *j = world_copy_job(w);

    job_group(j)->count = 2;
    world_put_job(w, j);
}

static void change_alloc_failed(struct world *w)
{
    const struct nm_alloc *al = world_find_alloc(w, 1);

    if (al)
        world_report_alloc(w, al, "failed");
}

static void change_deployment_failed(struct world *w)
{
    const struct nm_deployment *d = store_latest_deployment(w->st, "default", "j");
    struct nm_deployment *copy = d ? NM_COPY(NULL, nm_deployment, d) : NULL;

    if (!d)
        return;
    copy->status = "failed";
    store_put_deployment(w->st, ++w->index, copy);
    nm_unref(copy);
}

/* ---- running an evaluation --------------------------------------------------------- */
struct pauses {
    struct world *w;
    change_fn *change;
    int at, n; /* the change happens during pause number `at`; `n` counts the pauses */
    bool give_up;
};

static bool pause_and_change(void *arg)
{
    struct pauses *p = arg;

    world_pause(p->w);
    if (p->n++ != p->at)
        return true;
    p->change(p->w);
    return !p->give_up;
}

static int world_decide(struct world *w, const struct nm_eval *e,
                        const struct sched_pace *pace)
{
    struct sched_input in = { .eval = e,
                              .now_ns = w->now,
                              .rng = &w->rng,
                              .annotate = true,
                              .pace = pace,
                              .inflight = true };
    struct nm_error err = { 0 };

    nm_arena_free(w->a);
    w->a = nm_arena_new();
    return sched_process(w->s, &in, w->a, &w->out, &err);
}

/* Checks that the scheduler's view has exactly the nodes and allocations of the state. */
static void check_view_equals_state(struct world *w)
{
    const struct view *v = &w->s->view;
    struct store_iter it = store_nodes(w->st, NULL);
    const struct store_alloc *al;
    const struct nm_node *n;
    size_t live = 0, ready = 0;

    while ((n = store_next(&it)) != NULL) {
        struct store_iter of = store_allocs_by_node(w->st, n->id);
        uint32_t at = view_find_slot(v, n->id);
        int64_t cpu = 0;

        while ((al = store_next_alloc(&of)) != NULL)
            cpu += al->is_client_terminal ? 0 : al->cpu;
        assert_int_not_equal(at, VIEW_NONE);
        assert_ptr_equal(v->node[at].node, n);
        assert_int_equal(v->used_cpu[at], cpu);
        assert_int_equal(v->ready[at], sched_node_ready(n));
        ready += v->ready[at];
    }
    it = store_allocs(w->st, NULL);
    while ((al = store_next_alloc(&it)) != NULL) {
        live += !al->is_client_terminal;
        assert_ptr_equal(view_find_alloc(v, al->id), al->is_client_terminal ? NULL : al);
    }
    assert_int_equal(v->n_allocs, live);
    assert_int_equal(v->n_ready, ready);
}

static void check_placements_are_on_ready_nodes(struct world *w, const struct nm_plan *p)
{
    for (uint32_t i = 0; p && i < p->node_allocation.n; i++) {
        const struct nm_node *n = store_node(w->st, p->node_allocation.k[i]);
        const nm_list *l = &p->node_allocation.v[i];

        for (uint32_t k = 0; k < l->n; k++)
            if (!store_alloc(w->st, NM_AT(nm_alloc, *l, k)->id))
                assert_true(n && sched_node_ready(n));
    }
}

static void check_allocs_fit_on_nodes(struct world *w)
{
    struct store_iter it = store_nodes(w->st, NULL);
    const struct nm_node *n;

    while ((n = store_next(&it)) != NULL) {
        _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
        struct store_iter of = store_allocs_by_node(w->st, n->id);
        const struct nm_alloc *al;
        const char *why;
        nm_list live = { 0 };

        while ((al = store_next(&of)) != NULL)
            if (!sched_alloc_terminal(al))
                nm_list_push(a, &live, (void *)(uintptr_t)al);
        if (!sched_allocs_fit(n, &live, NULL, &why, a))
            fail_msg("%s: %s", n->id, why);
    }
}

/* Processes the evaluation and retries it if the plan is stale, as the planner does.
 * Returns true if a retry was needed. */
static bool world_run_until_valid(struct world *w, struct pauses *p)
{
    const struct sched_pace pace = { pause_and_change, p, 1 };
    struct nm_eval *e = world_new_eval(w, "service", "job-register");
    bool again = false;

    for (int tries = 1;; tries++) {
        assert_int_equal(world_decide(w, e, &pace), 0);
        assert_false(w->s->busy);
        if (!w->out.stale)
            break;
        assert_false(w->out.inflight);
        check_view_equals_state(w);
        again = true;
        assert_true(tries < 3); /* one change causes at most one retry */
    }
    if (w->out.inflight) {
        check_placements_are_on_ready_nodes(w, w->out.plan);
        world_apply_plan(w, w->out.plan);
        sched_inflight_remove(w->s, w->out.plan, NULL);
    }
    check_view_equals_state(w);
    nm_unref(e);
    return again;
}

/* Creates six running allocations of a job. Then its new version updates three of them
 * and adds three. */
static void world_init_with_update(struct world *w)
{
    struct nm_job *j = job_new("service", 6);

    world_init(w);
    world_add_nodes(w, 3);
    job_add_update(j, 3, 0);
    world_put_job(w, j);
    world_evaluate_job(w, "job-register");
    world_report_all(w, "running");
    j = world_copy_job(w);
    job_task(j)->resources->cpu = 600;
    job_group(j)->count = 9;
    world_put_job(w, j);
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
    struct world w;
    struct pauses p = { .w = &w, .change = change_nothing };

    world_init_with_update(&w);
    world_run_until_valid(&w, &p);
    world_done(&w);
    return p.n;
}

static void plan_stays_valid_when_the_state_changes_during_a_pause(void **state)
{
    int pauses = count_pauses();

    (void)state;
    for (size_t c = 0; c < NM_COUNT(changes); c++) {
        int again = 0, runs = 0;

        for (int at = 0; at < pauses; at += 1 + at / 40) {
            struct world w;
            struct pauses p = { .w = &w, .change = changes[c].fn, .at = at };

            world_init_with_update(&w);
            again += world_run_until_valid(&w, &p);
            runs++;
            if (changes[c].fits)
                check_allocs_fit_on_nodes(&w);
            world_done(&w);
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
    struct world *w;
    const struct nm_plan *plan;
    int at, n;
};

static bool pause_and_fail_plan(void *arg)
{
    struct failing *f = arg;

    world_pause(f->w);
    if (f->n++ == f->at)
        sched_inflight_remove(f->w->s, f->plan, NULL);
    return true;
}

static int job_decide(struct world *w, const char *job, const struct sched_pace *pace)
{
    struct nm_eval *e = world_new_eval(w, "service", "job-register");
    int r;

    e->job_id = job;
    r = world_decide(w, e, pace);
    nm_unref(e);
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
        struct world w;
        struct failing f = { .w = &w, .at = at };
        const struct sched_pace pace = { pause_and_fail_plan, &f, 1 };
        struct nm_arena *kept;
        struct nm_job *j;

        world_init(&w);
        world_add_nodes(&w, 1);
        world_put_job(&w, job_new("service", 8));
        world_evaluate_job(&w, "job-register");
        assert_int_equal(world_count_on_node(&w, "n1"), 8);
        world_run_empty_job(&w, "k", 8);
        j = world_copy_job(&w);
        j->stop = true;
        world_put_job(&w, j);
        assert_int_equal(job_decide(&w, "j", NULL), 0);
        assert_true(w.out.inflight);
        f.plan = w.out.plan;
        kept = nm_arena_ref(w.a);
        j = job_new("service", 8);
        j->id = "k";
        job_group(j)->ephemeral_disk->sticky = true;
        world_put_job(&w, j);
        assert_int_equal(job_decide(&w, "k", &pace), 0);
        assert_int_equal(w.out.inflight, at < 0);
        if (at < 0) {
            pauses = f.n;
        } else {
            assert_non_null(strstr(w.out.stale, "node n1 has no more cpu"));
            check_view_equals_state(&w);
        }
        nm_arena_unref(kept);
        world_done(&w);
    }
    assert_true(pauses > 20);
}

static void canceled_evaluation_changes_nothing(void **state)
{
    int pauses = count_pauses();

    (void)state;
    for (int at = 0; at < pauses; at += 1 + at / 20) {
        struct world w;
        struct pauses p = {
            .w = &w, .change = change_nothing, .at = at, .give_up = true
        };
        const struct sched_pace pace = { pause_and_change, &p, 1 };
        struct nm_eval *e;

        world_init_with_update(&w);
        e = world_new_eval(&w, "service", "job-register");
        assert_int_equal(world_decide(&w, e, &pace), -NM_ESHUTDOWN);
        /* the scheduler stops at the first refused pause */
        assert_int_equal(p.n, at + 1);
        assert_false(w.out.inflight || w.s->busy);
        check_view_equals_state(&w);
        nm_unref(e);
        world_done(&w);
    }
}

/* Returns the size of an evaluation's result. The planner keeps each result until the
 * plan is applied, and many plans can wait at the same time. */
static size_t result_size(int nodes)
{
    struct world w;
    struct pauses p = { .w = &w, .change = change_nothing };
    size_t size;

    world_init(&w);
    world_add_nodes(&w, nodes);
    world_put_job(&w, job_new("service", 1));
    world_run_until_valid(&w, &p);
    assert_true(p.n > 0);
    assert_int_equal(world_count_running(&w), 1);
    size = nm_arena_size(w.a);
    world_done(&w);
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
    world.a = nm_arena_new();
    input.now_ns = world.now;
    assert_int_equal(sched_process(world.s, &input, world.a, &output, NM_UNREAD), 0);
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
