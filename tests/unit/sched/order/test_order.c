/* SPDX-License-Identifier: Apache-2.0 */
/* The start order of groups, arrays, all-or-nothing placement, and rebalancing. */
#include "world.h"

#include <time.h>

static int64_t date_ns(const char *text)
{
    struct nm_time t;

    assert_int_equal(nm_time_parse(text, &t), 0);
    return nm_time_to_ns(t);
}

static const struct nm_group_order *group_order(struct world *w, uint32_t at)
{
    return w->out.order->groups.v[at];
}

/* Evaluates the job and stores its order, as the leader does. */
static void evaluate_and_store(struct world *w)
{
    struct nm_job_order *o;

    world_evaluate_job(w, SCHED_TRIGGER_ORDER);
    o = NM_COPY(NULL, nm_job_order, w->out.order);
    o->modify_index = ++w->index;
    store_begin(w->st, w->index);
    store_put(w->st, STORE_JOB_ORDERS, o);
    store_end(w->st);
    nm_unref(o);
}

/* Adds the group "after", which depends on "g". */
static struct nm_dependency *job_add_dependent(struct nm_job *j)
{
    struct nm_arena *a = nm_arena_of(j);
    struct nm_task_group *after = NM_COPY(a, nm_task_group, job_group(j));
    struct nm_dependency *d = NM_NEW(a, nm_dependency);

    after->name = "after";
    after->count = 1;
    d->group = "g";
    nm_list_push(a, &after->depends_on, d);
    nm_list_push(a, &j->task_groups, after);
    return d;
}

static void a_released_group_stays_released(void **state)
{
    struct nm_job *j = job_new("service", 1);
    struct world w;

    (void)state;
    world_init(&w);
    world_add_nodes(&w, 1);
    job_add_dependent(j)->condition = "started";
    world_put_job(&w, j);
    evaluate_and_store(&w);
    assert_string_equal(group_order(&w, 1)->state, "waiting");
    assert_int_equal(world_count_running(&w), 1);
    world_report_all(&w, "running");
    evaluate_and_store(&w);
    assert_int_equal(world_count_running(&w), 2);
    world_report_all(&w, "lost");
    evaluate_and_store(&w);
    assert_string_equal(group_order(&w, 1)->state, "released");
    assert_int_equal(world_count_running(&w), 2);
    world_done(&w);
}

static void a_system_group_waits_for_all_nodes(void **state)
{
    struct nm_job *j = job_new("system", 1);
    struct world w;

    (void)state;
    world_init(&w);
    world_add_nodes(&w, 3);
    job_add_dependent(j)->condition = "started";
    world_put_job(&w, j);
    evaluate_and_store(&w);
    assert_string_equal(group_order(&w, 1)->state, "waiting");
    assert_int_equal(world_count_running(&w), 3);
    world_report_all(&w, "running");
    evaluate_and_store(&w);
    assert_int_equal(world_count_running(&w), 6);
    world_done(&w);
}

/* Sysbatch work that the end of its time has stopped runs again in the next one. */
static void system_jobs_follow_their_schedule(void **state)
{
    static const char *const types[] = { "system", "sysbatch" };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(types); i++) {
        struct nm_job *j = job_new(types[i], 1);
        struct nm_arena *a = nm_arena_of(j);
        struct world w;

        world_init(&w);
        world_add_nodes(&w, 2);
        j->schedule = NM_NEW(a, nm_schedule);
        j->schedule->cron = NM_NEW(a, nm_task_schedule_cron);
        j->schedule->cron->start = "0 6 * * * *";
        j->schedule->cron->end = "0 18";
        world_put_job(&w, j);
        for (int step = 0; step < 4; step++) {
            w.now = date_ns("2025-01-01T00:00:00Z") + step * 12 * NM_HOUR;
            evaluate_and_store(&w);
            assert_int_equal(world_count_running(&w), step % 2 * 2);
        }
        world_done(&w);
    }
}

static void the_policy_decides_after_a_timeout(void **state)
{
    static const char *const cases[][2] = { { "", "failed" }, { "start", "released" } };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(cases); i++) {
        struct nm_job *j = job_new("batch", 1);
        struct nm_dependency *d = job_add_dependent(j);
        struct world w;

        world_init(&w);
        world_add_nodes(&w, 1);
        d->timeout.ns = NM_MINUTE;
        d->on_failure = cases[i][0];
        world_put_job(&w, j);
        evaluate_and_store(&w);
        w.now += NM_MINUTE - 1;
        evaluate_and_store(&w);
        assert_string_equal(group_order(&w, 1)->state, "waiting");
        assert_int_equal(w.out.order->next_change, w.now + 1);
        w.now++;
        evaluate_and_store(&w);
        assert_string_equal(group_order(&w, 1)->state, cases[i][1]);
        assert_false(w.out.order->pending);
        assert_int_equal(world_count_running(&w), 1 + i);
        world_done(&w);
    }
}

/* In Berlin, the night to March 30, 2025 is an hour shorter, and that to October 26 is an
 * hour longer. */
static void a_schedule_follows_the_clock_of_its_zone(void **state)
{
    static const struct {
        const char *now, *change;
        int running;
    } steps[] = {
        { "2025-03-29T12:00:00+01:00", "2025-03-29T22:00:00+01:00", 0 },
        { "2025-03-29T22:00:00+01:00", "2025-03-30T06:00:00+02:00", 2 },
        { "2025-03-30T06:00:00+02:00", "2025-03-30T22:00:00+02:00", 0 },
        { "2025-10-25T23:00:00+02:00", "2025-10-26T06:00:00+01:00", 2 },
        { "2025-10-26T05:59:59+01:00", "2025-10-26T06:00:00+01:00", 2 },
        { "2025-10-26T06:00:00+01:00", "2025-10-26T22:00:00+01:00", 0 },
    };
    struct nm_job *j = job_new("service", 2);
    struct nm_arena *a = nm_arena_of(j);
    struct world w;

    (void)state;
    world_init(&w);
    world_add_nodes(&w, 1);
    job_add_update(j, 1, 0);
    j->schedule = NM_NEW(a, nm_schedule);
    j->schedule->cron = NM_NEW(a, nm_task_schedule_cron);
    j->schedule->cron->start = "0 22 * * * *";
    j->schedule->cron->end = "0 6";
    j->schedule->cron->timezone = "Europe/Berlin";
    world_put_job(&w, j);
    for (size_t i = 0; i < NM_COUNT(steps); i++) {
        w.now = date_ns(steps[i].now);
        evaluate_and_store(&w);
        assert_int_equal(world_count_running(&w), steps[i].running);
        assert_int_equal(w.out.order->next_change, date_ns(steps[i].change));
        if (i) /* each period has a deployment of its own */
            assert_string_equal(world_latest_deployment(&w)->status,
                                steps[i].running ? "running" : "cancelled");
    }
    world_done(&w);
}

static void an_array_keeps_the_place_of_a_failed_alloc(void **state)
{
    struct nm_job *j = job_new("batch", 4);
    struct world w;

    (void)state;
    world_init(&w);
    world_add_nodes(&w, 1);
    job_group(j)->max_running = 2;
    job_add_reschedule(j, NM_MINUTE, true, 0);
    world_put_job(&w, j);
    evaluate_and_store(&w);
    assert_int_equal(group_order(&w, 0)->unstarted, 2);
    world_report_alloc(&w, world_find_alloc(&w, 0), "failed");
    world_report_alloc(&w, world_find_alloc(&w, 1), "complete");
    for (int i = 0; i < 2; i++) {
        evaluate_and_store(&w);
        assert_int_equal(world_count_running(&w), 1);
        assert_non_null(world_find_alloc(&w, 2));
    }
    w.now += NM_MINUTE;
    evaluate_and_store(&w);
    assert_int_equal(world_count_running(&w), 2);
    assert_non_null(world_find_alloc(&w, 0));
    world_done(&w);
}

static void all_allocs_are_placed_or_none(void **state)
{
    struct nm_job *j = job_new("batch", 9); /* a node has room for 8 */
    struct world w;

    (void)state;
    world_init(&w);
    world_add_nodes(&w, 1);
    j->all_or_nothing = true;
    world_put_job(&w, j);
    world_evaluate_job(&w, "job-register");
    assert_int_equal(world_count_running(&w), 0);
    assert_int_equal(nm_int_map_get(&w.out.eval->queued_allocations, "g"), 9);
    assert_string_equal(NM_AT(nm_eval, w.out.evals, 0)->status, "blocked");
    world_put_node(&w, node_new("new"));
    world_evaluate_job(&w, "queued-allocs");
    assert_int_equal(world_count_running(&w), 9);
    world_done(&w);
}

static void killed_work_has_not_succeeded(void **state)
{
    (void)state;
    for (int i = 0; i < 4; i++) {
        struct nm_job *j = job_new(i < 2 ? "batch" : "sysbatch", 1);
        struct nm_task_event *event;
        struct nm_task_state *task;
        struct nm_alloc *a;
        struct world w;
        const char *id;

        world_init(&w);
        world_add_nodes(&w, 1);
        job_add_dependent(j);
        world_put_job(&w, j);
        evaluate_and_store(&w);
        id = nm_arena_str(w.a, world_find_alloc(&w, 0)->id);
        world_report_all(&w, "complete");
        a = world_copy_alloc(&w, id);
        task = a->task_states.v[0];
        event = NM_NEW(nm_arena_of(a), nm_task_event);
        event->type = "Killing";
        task->events = (nm_list){ 0 };
        if (i % 2)
            nm_list_push(nm_arena_of(a), &task->events, event);
        else
            a->client_description = "allocation exceeded max_run_duration";
        w.index++;
        world_put_alloc(&w, a);
        evaluate_and_store(&w);
        assert_string_equal(group_order(&w, 1)->state, "failed");
        assert_int_equal(world_count_running(&w), 0);
        world_done(&w);
    }
}

static void array_adjust(struct world *w, int64_t count, int64_t max_running)
{
    struct nm_job *j = world_copy_job(w);

    job_group(j)->count = count;
    job_group(j)->max_running = max_running;
    world_put_job(w, j);
    world_evaluate_job(w, "job-register");
}

/* Changes the task of each group. */
static void job_release(struct world *w, const char *user)
{
    struct nm_job *j = world_copy_job(w);

    for (uint32_t i = 0; i < j->task_groups.n; i++)
        NM_AT(nm_task, NM_AT(nm_task_group, j->task_groups, i)->tasks, 0)->user = user;
    world_put_job(w, j);
}

static void only_a_release_repeats_finished_work(void **state)
{
    /* count, max_running, and the items that run afterward as bits */
    static const int steps[][3] = { { 4, 3, 0xd }, { 5, 0, 0x1d }, { 4, 0, 0xd },
                                    { 0, 0, 0 },   { 1, 0, 0x1 },  { 3, 0, 0x5 } };
    struct nm_job *j = job_new("batch", 4);
    struct world w;

    (void)state;
    world_init(&w);
    world_add_nodes(&w, 2);
    job_group(j)->max_running = 2;
    world_put_job(&w, j);
    evaluate_and_store(&w);
    world_report_alloc(&w, world_find_alloc(&w, 1), "complete");
    for (size_t i = 0; i < NM_COUNT(steps); i++) {
        array_adjust(&w, steps[i][0], steps[i][1]);
        for (int item = 0; item < 5; item++)
            assert_int_equal(world_find_alloc(&w, item) != NULL, steps[i][2] >> item & 1);
    }
    job_release(&w, "u");
    world_evaluate_job(&w, "job-register");
    assert_non_null(world_find_alloc(&w, 1));
    world_done(&w);
}

/* Reports the end of the stopped items, which count for max_running until then. */
static void stopped_items_end(struct world *world)
{
    struct store_iter allocs = store_allocs(world->st, NULL);
    const struct nm_alloc *alloc;

    while ((alloc = store_next(&allocs)) != NULL)
        if (nm_streq(alloc->desired_status, "stop") &&
            nm_streq(alloc->client_status, "pending"))
            world_report_alloc(world, alloc, "complete");
}

static void replacements_keep_a_lowered_limit(void **state)
{
    static const char *const ends[] = { "failed", "lost", NULL };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(ends); i++) {
        struct nm_job *j = job_new("batch", 4);
        struct world w;

        world_init(&w);
        world_add_nodes(&w, 2);
        job_add_reschedule(j, NM_MINUTE, true, 0);
        world_put_job(&w, j);
        world_evaluate_job(&w, "job-register");
        array_adjust(&w, 4, 2);
        if (ends[i])
            world_report_all(&w, ends[i]);
        else
            job_release(&w, "u");
        w.now += NM_MINUTE;
        for (int round = 0; round < 3; round++) {
            evaluate_and_store(&w);
            assert_int_equal(world_count_running(&w), round < 2 ? 2 : 0);
            world_report_all(&w, "complete");
            stopped_items_end(&w);
        }
        world_done(&w);
    }
}

static void all_allocs_are_replaced_or_none(void **state)
{
    struct nm_job *j = job_new("batch", 9);
    struct world w;

    (void)state;
    world_init(&w);
    world_add_nodes(&w, 1);
    world_put_node(&w, node_new("second"));
    j->all_or_nothing = true;
    world_put_job(&w, j);
    world_evaluate_job(&w, "job-register");
    world_report_all(&w, "lost");
    world_set_node_status(&w, "second", "down");
    for (int i = 0; i < 2; i++) {
        world_evaluate_job(&w, "node-update");
        assert_int_equal(world_count_running(&w), 0);
    }
    world_set_node_status(&w, "second", "ready");
    world_evaluate_job(&w, "queued-allocs");
    assert_int_equal(world_count_running(&w), 9);
    world_done(&w);
}

static int count_version(struct world *w, uint64_t version)
{
    struct store_iter it = store_allocs_by_job(w->st, "default", "j");
    const struct nm_alloc *a;
    int n = 0;

    while ((a = store_next(&it)) != NULL)
        n += !sched_alloc_terminal(a) && a->job->version == version;
    return n;
}

/* Registers the job "other". With a count of 0, a dependency on this job is met. */
static void world_put_other_job(struct world *w, int64_t count)
{
    struct nm_job *j = job_new("batch", count);

    j->id = "other";
    world_put_job(w, j);
}

static void a_release_waits_but_a_replacement_does_not(void **state)
{
    (void)state;
    for (int i = 0; i < 4; i++) {
        struct nm_job *j = job_new(i < 2 ? "service" : "system", 1);
        struct nm_dependency *d = NM_NEW(nm_arena_of(j), nm_dependency);
        bool rejected = i % 2;
        struct world w;

        world_init(&w);
        world_add_nodes(&w, 1);
        world_put_other_job(&w, 0);
        d->job = "other";
        nm_list_push(nm_arena_of(j), &j->depends_on, d);
        job_add_update(j, 1, 0);
        world_put_job(&w, j);
        evaluate_and_store(&w);
        world_put_other_job(&w, 1);
        job_release(&w, "u");
        evaluate_and_store(&w);
        assert_int_equal(count_version(&w, 0), 1);
        world_report_all(&w, "lost");
        evaluate_and_store(&w);
        assert_int_equal(count_version(&w, 0), 1);
        assert_int_equal(count_version(&w, 1), 0);
        assert_true(sched_deployment_only_waits(w.st, world_latest_deployment(&w)));
        if (rejected) {
            struct nm_deployment *failed =
                NM_COPY(NULL, nm_deployment, world_latest_deployment(&w));

            failed->status = "failed";
            store_begin(w.st, ++w.index);
            store_put(w.st, STORE_DEPLOYMENTS, failed);
            store_end(w.st);
            nm_unref(failed);
        }
        w.now += NM_MINUTE;
        world_put_other_job(&w, 0);
        evaluate_and_store(&w);
        assert_int_equal(count_version(&w, 1), !rejected);
        world_done(&w);
    }
}

static void groups_are_updated_in_their_order(void **state)
{
    struct nm_job *j = job_new("service", 1);
    struct world w;

    (void)state;
    world_init(&w);
    world_add_nodes(&w, 1);
    job_add_dependent(j)->condition = "started";
    world_put_job(&w, j);
    for (uint64_t version = 0; version < 2; version++) {
        for (int groups = 1; groups <= 2; groups++) {
            evaluate_and_store(&w);
            assert_int_equal(count_version(&w, version), groups);
            world_report_all(&w, "running");
        }
        job_release(&w, "u");
    }
    world_done(&w);
}

static void report_all_healthy(struct world *w, int64_t count)
{
    world_report_all(w, "running");
    for (int64_t i = 0; i < count; i++) {
        struct nm_alloc *a = world_copy_alloc(w, world_find_alloc(w, i)->id);

        a->deployment_status = NM_NEW(nm_arena_of(a), nm_alloc_deployment_status);
        a->deployment_status->healthy = true;
        NM_SET(nm_alloc_deployment_status, a->deployment_status, healthy);
        w->index++;
        world_put_alloc(w, a);
    }
}

static void moves_keep_the_minimum_and_the_budget(void **state)
{
    struct nm_job *j = job_new("service", 8);
    struct world w;

    (void)state;
    world_init(&w);
    world_add_nodes(&w, 1);
    j->rebalance = NM_NEW(nm_arena_of(j), nm_rebalance);
    j->rebalance->max_moves = 3;
    j->rebalance->min_healthy = 6;
    world_put_job(&w, j);
    world_evaluate_job(&w, "job-register");
    report_all_healthy(&w, 8);
    world_put_node(&w, node_new("new"));
    world_evaluate_job(&w, "node-update");
    assert_int_equal(world_count_on_node(&w, "new"), 0);
    for (int i = 0; i < 2; i++) { /* the moved allocations are not healthy yet */
        world_evaluate_job(&w, SCHED_TRIGGER_REBALANCE);
        assert_int_equal(world_count_on_node(&w, "new"), 2);
    }
    report_all_healthy(&w, 8);
    world_evaluate_job(&w, SCHED_TRIGGER_REBALANCE);
    assert_int_equal(world_count_on_node(&w, "new"), 3);
    for (int i = 0; i < 2; i++) { /* the second time, the group is balanced */
        w.now += 60 * NM_MINUTE;
        report_all_healthy(&w, 8);
        world_evaluate_job(&w, SCHED_TRIGGER_REBALANCE);
        assert_int_equal(w.out.order->moves.n, 1 - i);
        assert_int_equal(world_count_on_node(&w, "new"), 4);
    }
    assert_int_equal(world_count_running(&w), 8);
    world_done(&w);
}

static void moves_avoid_a_node_with_a_failure(void **state)
{
    struct nm_job *j = job_new("service", 4);
    struct nm_alloc *failed;
    struct world w;

    (void)state;
    world_init(&w);
    world_add_nodes(&w, 1);
    j->rebalance = NM_NEW(nm_arena_of(j), nm_rebalance);
    world_put_job(&w, j);
    world_evaluate_job(&w, "job-register");
    report_all_healthy(&w, 4);
    failed = world_copy_alloc(&w, world_find_alloc(&w, 0)->id);
    world_put_node(&w, node_new("new"));
    failed->next_allocation = failed->id;
    failed->id = "00000000-0000-4000-8000-0000000000f1";
    failed->node_id = "new";
    failed->client_status = "failed";
    failed->desired_status = "stop";
    w.index++;
    world_put_alloc(&w, failed);
    world_evaluate_job(&w, SCHED_TRIGGER_REBALANCE);
    assert_int_equal(world_count_on_node(&w, "new"), 0);
    world_put_node(&w, node_new("other"));
    world_evaluate_job(&w, SCHED_TRIGGER_REBALANCE);
    assert_int_equal(world_count_on_node(&w, "other"), 1);
    world_done(&w);
}

/* Each node has one allocation, so only the spread shows that a move is better. */
static void moves_follow_a_spread(void **state)
{
    struct nm_job *j = job_new("service", 2);
    struct nm_spread *s = NM_NEW(nm_arena_of(j), nm_spread);
    struct nm_node *far = node_new("far");
    struct world w;

    (void)state;
    world_init(&w);
    world_add_nodes(&w, 2);
    s->attribute = "${node.datacenter}";
    s->weight = 100;
    nm_list_push(nm_arena_of(j), &j->spreads, s);
    nm_strings_push(nm_arena_of(j), &j->datacenters, "far");
    world_put_job(&w, j);
    world_evaluate_job(&w, "job-register");
    far->datacenter = "far";
    world_put_node(&w, far);
    for (int i = 0; i < 2; i++) {
        report_all_healthy(&w, 2);
        world_evaluate_job(&w, SCHED_TRIGGER_REBALANCE_ALL);
        assert_int_equal(w.out.order->moves.n, 1 - i);
        assert_int_equal(world_count_on_node(&w, "far"), 1);
    }
    world_done(&w);
}

static void only_a_new_version_waits_for_an_update(void **state)
{
    (void)state;
    for (int stable = 0; stable < 2; stable++) {
        struct nm_job *app = job_new("service", 1);
        struct nm_dependency *d = NM_NEW(nm_arena_of(app), nm_dependency);
        struct nm_eval *eval;
        struct world w;

        world_init(&w);
        world_add_nodes(&w, 1);
        world_put_job(&w, job_new("service", 1));
        world_evaluate_job(&w, "job-register");
        world_report_all(&w, "running");
        job_release(&w, "u");
        d->job = "j";
        d->condition = "started";
        nm_list_push(nm_arena_of(app), &app->depends_on, d);
        app->id = "app";
        app->stable = stable;
        world_put_job(&w, app);
        eval = world_new_eval(&w, "service", SCHED_TRIGGER_ORDER);
        eval->job_id = "app";
        world_run_eval(&w, eval);
        nm_unref(eval);
        assert_string_equal(group_order(&w, 0)->state, stable ? "released" : "waiting");
        world_done(&w);
    }
}

static void an_added_dependency_delays_work_that_has_not_begun(void **state)
{
    struct nm_job *j = job_new("batch", 0);
    struct nm_dependency *d;
    struct world w;

    (void)state;
    world_init(&w);
    world_add_nodes(&w, 1);
    job_group(j)->max_running = 1;
    world_put_job(&w, j);
    evaluate_and_store(&w);
    j = world_copy_job(&w);
    d = NM_NEW(nm_arena_of(j), nm_dependency);
    d->job = "other";
    nm_list_push(nm_arena_of(j), &j->depends_on, d);
    job_group(j)->count = 1;
    world_put_job(&w, j);
    evaluate_and_store(&w);
    assert_int_equal(world_count_running(&w), 0);
    world_put_other_job(&w, 0);
    evaluate_and_store(&w);
    assert_int_equal(world_count_running(&w), 1);
    world_done(&w);
}

/* The limit is CPU time, so a busy machine does not matter. */
static void many_groups_with_much_meta_are_compared_quickly(void **state)
{
    struct nm_job *old = job_new("batch", 1), *job;
    struct nm_arena *arena = nm_arena_of(old);
    clock_t start;

    (void)state;
    job_group(old)->max_running = 1;
    for (int i = 0; i < 3000; i++) {
        struct nm_task_group *group = NM_COPY(arena, nm_task_group, job_group(old));

        group->name = nm_arena_printf(arena, "g%d", i);
        nm_list_push(arena, &old->task_groups, group);
        nm_map_set(arena, &old->meta, group->name, "");
    }
    job = NM_COPY(arena, nm_job, old);
    job->version = old->version + 1;
    start = clock();
    assert_int_equal(nm_job_count_adjustments(job, old), 1);
    assert_in_range((clock() - start) / CLOCKS_PER_SEC, 0, 4);
    nm_map_set(arena, &job->meta, "g0", "changed");
    assert_int_equal(nm_job_count_adjustments(job, old), 0);
    nm_unref(old);
}

/* Completes the allocation that the last evaluation has placed, and evaluates the job. */
static void step_complete(struct world *w, const char *result)
{
    struct nm_alloc *alloc = world_copy_alloc(w, NM_AT(nm_alloc, w->out.placed, 0)->id);
    struct nm_task_state *task = NM_NEW(nm_arena_of(alloc), nm_task_state);

    task->state = "dead";
    task->result = result;
    nm_dict_put(nm_arena_of(alloc), &alloc->task_states, job_task(alloc->job)->name,
                task);
    alloc->client_status = "complete";
    world_put_alloc(w, alloc);
    evaluate_and_store(w);
}

static void a_running_step_starts_again_with_new_results(void **state)
{
    struct nm_job *j = job_new("batch", 1);
    struct world w;

    (void)state;
    world_init(&w);
    world_add_nodes(&w, 1);
    job_add_dependent(j);
    world_put_job(&w, j);
    evaluate_and_store(&w);
    step_complete(&w, "old");
    world_report_all(&w, "running");
    j = world_copy_job(&w);
    job_task(j)->user = "changed";
    world_put_job(&w, j);
    evaluate_and_store(&w);
    step_complete(&w, "new");
    assert_int_equal(w.out.placed.n, 1);
    assert_string_equal(
        nm_map_value(&NM_AT(nm_alloc, w.out.placed, 0)->results, "NOMAD_RESULT_g"),
        "new");
    assert_int_equal(world_count_running(&w), 1);
    world_done(&w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_released_group_stays_released),
        cmocka_unit_test(a_system_group_waits_for_all_nodes),
        cmocka_unit_test(system_jobs_follow_their_schedule),
        cmocka_unit_test(the_policy_decides_after_a_timeout),
        cmocka_unit_test(a_schedule_follows_the_clock_of_its_zone),
        cmocka_unit_test(an_array_keeps_the_place_of_a_failed_alloc),
        cmocka_unit_test(all_allocs_are_placed_or_none),
        cmocka_unit_test(killed_work_has_not_succeeded),
        cmocka_unit_test(only_a_release_repeats_finished_work),
        cmocka_unit_test(replacements_keep_a_lowered_limit),
        cmocka_unit_test(all_allocs_are_replaced_or_none),
        cmocka_unit_test(a_release_waits_but_a_replacement_does_not),
        cmocka_unit_test(groups_are_updated_in_their_order),
        cmocka_unit_test(many_groups_with_much_meta_are_compared_quickly),
        cmocka_unit_test(an_added_dependency_delays_work_that_has_not_begun),
        cmocka_unit_test(only_a_new_version_waits_for_an_update),
        cmocka_unit_test(moves_keep_the_minimum_and_the_budget),
        cmocka_unit_test(moves_avoid_a_node_with_a_failure),
        cmocka_unit_test(moves_follow_a_spread),
        cmocka_unit_test(a_running_step_starts_again_with_new_results),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
