/* SPDX-License-Identifier: Apache-2.0 */
/* Tests how the quota of a namespace limits placements, and which evaluations wait for
 * it. */
#include "world.h"

#include "store/usage.h"

#define MEMORY 256 /* MiB of one allocation of w_make_job */

static void put_quota(struct world *world, const char *name, int64_t memory)
{
    struct nm_quota_spec *spec = NM_MAKE(nm_quota_spec);
    struct nm_arena *arena = nm_arena_of(spec);
    struct nm_quota_limit *limit = NM_NEW(arena, nm_quota_limit);

    spec->name = nm_arena_str(arena, name);
    limit->region = "global";
    limit->region_limit = NM_NEW(arena, nm_quota_resources);
    limit->region_limit->memory_mb = memory;
    nm_list_push(arena, &spec->limits, limit);
    store_begin(world->st, ++world->index);
    store_put(world->st, STORE_QUOTAS, spec);
    store_end(world->st);
    nm_unref(spec);
}

static void put_namespace(struct world *world, const char *name, const char *quota)
{
    struct nm_namespace *namespace = NM_MAKE(nm_namespace);

    namespace->name = nm_arena_str(nm_arena_of(namespace), name);
    namespace->quota = nm_arena_str(nm_arena_of(namespace), quota);
    store_begin(world->st, ++world->index);
    store_put(world->st, STORE_NAMESPACES, namespace);
    store_end(world->st);
    nm_unref(namespace);
}

/* Starts a job in a namespace whose quota has room for three allocations, and nearly for
 * a fourth. */
static void world_init_with_quota(struct world *world, int nodes, const char *type,
                                  int64_t count)
{
    world_init(world);
    world_add_nodes(world, nodes);
    put_quota(world, "team", 4 * MEMORY - 24);
    put_namespace(world, "default", "team");
    world_put_job(world, job_new(type, count));
    world_evaluate_job(world, "job-register");
}

/* Starts two allocations on a node that has room for three. */
static void world_init_with_small_node(struct world *world)
{
    struct nm_node *node = node_new("n0");

    node->node_resources->memory->memory_mb = 3 * MEMORY;
    world_init(world);
    world_put_node(world, node);
    world_put_job(world, job_new("service", 2));
    world_evaluate_job(world, "job-register");
}

/* Returns the number of allocations of job "j" that have not terminated on their node. */
static int count_unfinished(struct world *world)
{
    struct store_iter it = store_allocs_by_job(world->st, "default", "j");
    const struct nm_alloc *al;
    int n = 0;

    while ((al = store_next(&it)) != NULL)
        n += !sched_alloc_client_terminal(al);
    return n;
}

/* Reports the end of all stopped allocations of job "j". */
static void finish_stopped(struct world *world)
{
    for (;;) {
        struct store_iter it = store_allocs_by_job(world->st, "default", "j");
        const struct nm_alloc *al;
        struct nm_alloc *copy;

        while ((al = store_next(&it)) != NULL)
            if (sched_alloc_terminal(al) && !sched_alloc_client_terminal(al))
                break;
        if (!al)
            return;
        copy = world_copy_alloc(world, al->id);
        copy->client_status = "complete";
        world_put_alloc(world, copy);
    }
}

static int count_live(struct world *world, const char *ns, const char *id)
{
    struct store_iter it = store_allocs_by_job(world->st, ns, id);
    const struct nm_alloc *al;
    int n = 0;

    while ((al = store_next(&it)) != NULL)
        n += !sched_alloc_terminal(al);
    return n;
}

static const struct nm_eval *find_blocked_eval(struct world *world)
{
    for (uint32_t i = 0; i < world->out.evals.n; i++) {
        const struct nm_eval *eval = world->out.evals.v[i];

        if (nm_streq(eval->status, "blocked"))
            return eval;
    }
    return NULL;
}

static void allocs_beyond_the_quota_wait(void **state)
{
    const struct nm_alloc_metric *metric;
    struct world world;

    (void)state;
    world_init_with_quota(&world, 2, "service", 4);
    assert_int_equal(count_live(&world, "default", "j"), 3);
    metric = nm_dict_get(&world.out.eval->failed_tg_allocs, "g");
    assert_non_null(metric);
    assert_int_equal(metric->quota_exhausted.n, 1);
    assert_string_equal(metric->quota_exhausted.v[0],
                        "memory exhausted (1024 needed > 1000 limit)");
    assert_int_equal(metric->nodes_evaluated, 2); /* the nodes had enough resources */
    assert_int_equal(metric->nodes_exhausted, 0);
    assert_non_null(find_blocked_eval(&world));
    assert_string_equal(find_blocked_eval(&world)->quota_limit_reached, "team");
    assert_int_equal(nm_int_map_get(&world.out.eval->queued_allocations, "g"), 1);

    put_quota(&world, "team", 4 * MEMORY);
    world_evaluate_job(&world, "queued-allocs");
    assert_int_equal(count_live(&world, "default", "j"), 4);
    assert_null(find_blocked_eval(&world));
    world_done(&world);
}

static void limits_of_other_regions_are_ignored(void **state)
{
    struct nm_quota_spec *spec;
    struct world world;

    (void)state;
    world_init_with_quota(&world, 2, "service", 4);
    spec = NM_COPY(NULL, nm_quota_spec, store_quota(world.st, "team"));
    NM_AT(nm_quota_limit, spec->limits, 0)->region = "europe";
    store_begin(world.st, ++world.index);
    store_put(world.st, STORE_QUOTAS, spec);
    store_end(world.st);
    nm_unref(spec);
    world_evaluate_job(&world, "queued-allocs");
    assert_int_equal(count_live(&world, "default", "j"), 4);
    world_done(&world);
}

/* memory_max counts only if memory oversubscription was enabled when the allocation was
 * placed. */
static void memory_max_counts_only_with_oversubscription(void **state)
{
    struct nm_quota_spec *spec;
    struct nm_job *job;
    struct world world;

    (void)state;
    world_init_with_quota(&world, 2, "service", 0);
    spec = NM_COPY(NULL, nm_quota_spec, store_quota(world.st, "team"));
    NM_AT(nm_quota_limit, spec->limits, 0)->region_limit->memory_max_mb = 3 * MEMORY;
    store_begin(world.st, ++world.index);
    store_put(world.st, STORE_QUOTAS, spec);
    store_end(world.st);
    nm_unref(spec);
    job = world_copy_job(&world);
    job_group(job)->count = 2;
    job_task(job)->resources->memory_max_mb = 4 * MEMORY;
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    assert_int_equal(count_live(&world, "default", "j"), 2);
    assert_int_equal(store_usage(world.st, "default")->use.pool[0].sum.memory_max,
                     2 * MEMORY);

    world.config = NM_MAKE(nm_scheduler_configuration);
    world.config->memory_oversubscription_enabled = true;
    job = world_copy_job(&world);
    job_group(job)->count = 3;
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    assert_int_equal(count_live(&world, "default", "j"), 2);
    assert_non_null(find_blocked_eval(&world));
    world_done(&world);
}

/* The operator enables oversubscription, and the job is scaled afterward. */
static void scaling_replaces_nothing_and_gains_no_memory_max(void **state)
{
    static const int64_t limits[] = { 2 * MEMORY, -1 };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(limits); i++) {
        struct nm_quota_spec *spec;
        const struct nm_alloc *alloc;
        struct store_iter it;
        struct nm_job *job;
        struct world world;

        world_init_with_quota(&world, 2, "service", 0);
        spec = NM_COPY(NULL, nm_quota_spec, store_quota(world.st, "team"));
        NM_AT(nm_quota_limit, spec->limits, 0)->region_limit->memory_max_mb = 9 * MEMORY;
        store_begin(world.st, ++world.index);
        store_put(world.st, STORE_QUOTAS, spec);
        store_end(world.st);
        nm_unref(spec);
        job = world_copy_job(&world);
        job_group(job)->count = 2;
        job_task(job)->resources->memory_max_mb = limits[i];
        world_put_job(&world, job);
        world_evaluate_job(&world, "job-register");

        world.config = NM_MAKE(nm_scheduler_configuration);
        world.config->memory_oversubscription_enabled = true;
        job = world_copy_job(&world);
        job_group(job)->count = 1;
        world_put_job(&world, job);
        world_evaluate_job(&world, "job-scaling");
        assert_int_equal(count_live(&world, "default", "j"), 1);
        it = store_allocs_by_job(world.st, "default", "j");
        while ((alloc = store_next(&it)) != NULL) {
            const struct nm_allocated_task_resources *task =
                alloc->allocated_resources->tasks.v[0];

            assert_int_equal(task->memory->memory_max_mb, 0);
        }
        world_done(&world);
    }
}

/* Namespaces with the same quota share its limit. */
static void namespaces_share_a_quota(void **state)
{
    struct nm_job *job = job_new("service", 1);
    struct nm_alloc *al;
    struct world world;

    (void)state;
    world_init_with_quota(&world, 2, "service", 2);
    put_namespace(&world, "other", "team");
    job->namespace = "other";
    al = NM_MAKE(nm_alloc);
    al->id = "11111111-0000-4000-8000-000000000000";
    al->namespace = "other";
    al->job_id = "j";
    al->node_id = "n1";
    al->task_group = "g";
    al->job = job;
    al->desired_status = "run";
    al->client_status = "running";
    nm_arena_keep(nm_arena_of(al), nm_arena_of(job));
    store_put_alloc(world.st, ++world.index, al);
    nm_unref(al);
    nm_unref(job);

    job = world_copy_job(&world);
    job_group(job)->count = 3;
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    assert_int_equal(count_live(&world, "default", "j"), 2);
    assert_non_null(find_blocked_eval(&world));

    al = world_copy_alloc(&world, "11111111-0000-4000-8000-000000000000");
    al->client_status = "complete";
    world_put_alloc(&world, al);
    world_evaluate_job(&world, "queued-allocs");
    assert_int_equal(count_live(&world, "default", "j"), 3);
    world_done(&world);
}

/* A destructive update reuses the quota of the allocations that it replaces. An in-place
 * update needs no quota, even if the job already exceeds the limit. */
static void updates_reuse_the_quota_of_replaced_allocs(void **state)
{
    struct world world;
    struct nm_job *job;

    (void)state;
    world_init_with_quota(&world, 2, "service", 3);
    job = world_copy_job(&world);
    job_task(job)->user = "other"; /* a destructive update */
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    assert_int_equal(count_live(&world, "default", "j"), 3);
    assert_null(find_blocked_eval(&world));

    put_quota(&world, "team", MEMORY);
    job = world_copy_job(&world);
    job->priority = 51; /* an in-place update */
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    assert_int_equal(count_live(&world, "default", "j"), 3);
    assert_int_equal(world.out.plan->node_update.n, 0);
    assert_null(find_blocked_eval(&world));
    world_done(&world);
}

/* A prestart task shares its resources with the main task. Without its lifecycle, each
 * allocation needs twice the memory. */
static void update_in_place_gains_no_quota(void **state)
{
    struct nm_job *job = job_new("service", 3);
    struct nm_arena *arena = nm_arena_of(job);
    struct nm_task *task = NM_COPY(arena, nm_task, job_task(job));
    struct world world;

    (void)state;
    task->name = "first";
    task->lifecycle = NM_NEW(arena, nm_task_lifecycle_config);
    task->lifecycle->hook = "prestart";
    nm_list_push(arena, &job_group(job)->tasks, task);
    world_init(&world);
    world_add_nodes(&world, 3);
    put_quota(&world, "team", 3 * MEMORY);
    put_namespace(&world, "default", "team");
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    assert_int_equal(count_live(&world, "default", "j"), 3);

    job = world_copy_job(&world);
    NM_AT(nm_task, job_group(job)->tasks, 1)->lifecycle = NULL;
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    assert_non_null(find_blocked_eval(&world));
    world_done(&world);
}

static void job_update(struct world *world, const char *user, int64_t count)
{
    struct nm_job *job = world_copy_job(world);

    job_task(job)->user = user;
    job_group(job)->count = count;
    world_put_job(world, job);
    world_evaluate_job(world, "job-register");
}

/* A stopped allocation keeps its quota. Only its replacement overlaps with it, and the
 * next update waits for its end. */
static void stopped_allocs_count_until_they_terminate(void **state)
{
    struct world world;

    (void)state;
    world_init_with_quota(&world, 2, "service", 3);
    job_update(&world, "first", 3);
    assert_int_equal(count_unfinished(&world), 6);
    job_update(&world, "second", 3);
    assert_int_equal(count_unfinished(&world), 6);
    assert_int_equal(count_live(&world, "default", "j"), 3);
    assert_non_null(find_blocked_eval(&world));
    finish_stopped(&world);
    world_evaluate_job(&world, "queued-allocs");
    assert_null(find_blocked_eval(&world));
    assert_int_equal(count_unfinished(&world), 6);

    finish_stopped(&world);
    job_update(&world, "second", 0);
    job_update(&world, "second", 3);
    assert_int_equal(count_live(&world, "default", "j"), 0);
    assert_int_equal(store_usage(world.st, "default")->use.pool[0].allocs, 3);
    finish_stopped(&world);
    world_evaluate_job(&world, "queued-allocs");
    assert_int_equal(count_live(&world, "default", "j"), 3);
    world_done(&world);
}

/* The limit of a node pool applies to jobs that move to this pool without another
 * change. */
static void pool_limit_applies_to_jobs_that_move_there(void **state)
{
    struct nm_node_pool_limit *limit;
    struct nm_quota_spec *spec;
    struct nm_job *job;
    struct world world;
    int here = 0;

    (void)state;
    world_init_with_quota(&world, 2, "service", 0);
    job = world_copy_job(&world);
    job->node_pool = "all";
    job_group(job)->count = 3;
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    assert_int_equal(count_live(&world, "default", "j"), 3);
    spec = NM_COPY(NULL, nm_quota_spec, store_quota(world.st, "team"));
    limit = NM_NEW(nm_arena_of(spec), nm_node_pool_limit);
    limit->node_pool = "default";
    limit->memory_mb = MEMORY;
    nm_list_push(nm_arena_of(spec),
                 &NM_AT(nm_quota_limit, spec->limits, 0)->region_limit->node_pools,
                 limit);
    store_begin(world.st, ++world.index);
    store_put(world.st, STORE_QUOTAS, spec);
    store_end(world.st);
    nm_unref(spec);
    job = world_copy_job(&world);
    job->node_pool = "default";
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    for (int i = 0; i < 3; i++)
        here += nm_streq(world_find_alloc(&world, i)->job->node_pool, "default");
    assert_int_equal(here, 1);
    /* the others keep running in the old pool */
    assert_int_equal(count_live(&world, "default", "j"), 3);
    assert_non_null(find_blocked_eval(&world));
    world_done(&world);
}

static void system_job_creates_one_blocked_eval(void **state)
{
    struct world world;
    int n = 0;

    (void)state;
    world_init_with_quota(&world, 6, "system", 1);
    assert_int_equal(count_live(&world, "default", "j"), 3);
    for (uint32_t i = 0; i < world.out.evals.n; i++) {
        const struct nm_eval *eval = world.out.evals.v[i];

        if (!nm_streq(eval->status, "blocked"))
            continue;
        n++;
        assert_string_equal(eval->quota_limit_reached, "team");
        assert_string_equal(nm_s(eval->node_id), "");
    }
    assert_int_equal(n, 1);
    world_done(&world);
}

static void system_job_put_two_groups(struct world *world, const char *user)
{
    struct nm_job *job = job_new("system", 1);
    struct nm_arena *arena = nm_arena_of(job);
    struct nm_task_group *second;

    job_task(job)->user = user;
    second = NM_COPY(arena, nm_task_group, job_group(job));
    second->name = "second";
    nm_list_push(arena, &job->task_groups, second);
    world_put_job(world, job);
    world_evaluate_job(world, "job-register");
}

/* A group keeps running until the quota allows its replacement. */
static void system_update_stops_only_what_it_replaces(void **state)
{
    struct world world;

    (void)state;
    world_init(&world);
    world_add_nodes(&world, 1);
    put_quota(&world, "team", 2 * MEMORY);
    put_namespace(&world, "default", "team");
    system_job_put_two_groups(&world, "old");
    system_job_put_two_groups(&world, "new");
    assert_int_equal(count_live(&world, "default", "j"), 2);
    assert_int_equal(count_unfinished(&world), 3);
    assert_non_null(find_blocked_eval(&world));
    finish_stopped(&world);
    world_evaluate_job(&world, "queued-allocs");
    assert_int_equal(count_live(&world, "default", "j"), 2);
    assert_int_equal(count_unfinished(&world), 3);
    assert_null(find_blocked_eval(&world));
    world_done(&world);
}

/* Allocations of plans that are not applied yet count, too. */
static void plans_in_flight_use_quota(void **state)
{
    struct nm_eval *eval;
    struct sched_output first, second;
    struct nm_error err = { 0 };
    struct nm_arena *a = nm_arena_new(), *b = nm_arena_new();
    struct nm_job *job = job_new("service", 3);
    struct world world;

    (void)state;
    world_init_with_quota(&world, 2, "service", 0);
    job->id = "k";
    world_put_job(&world, job);
    job = world_copy_job(&world);
    job_group(job)->count = 2;
    world_put_job(&world, job);
    eval = world_new_eval(&world, "service", "job-register");
    struct sched_input in = {
        .eval = eval, .now_ns = world.now, .rng = &world.rng, .inflight = true
    };
    assert_int_equal(sched_process(world.sched, &in, a, &first, &err), 0);
    assert_true(first.inflight);
    eval->job_id = "k";
    assert_int_equal(sched_process(world.sched, &in, b, &second, &err), 0);
    assert_int_equal(nm_int_map_get(&second.eval->queued_allocations, "g"), 2);

    /* After both plans are canceled, their quota is free again. */
    sched_inflight_remove(world.sched, first.plan, NULL);
    sched_inflight_remove(world.sched, second.plan, NULL);
    nm_arena_free(b);
    b = nm_arena_new();
    assert_int_equal(sched_process(world.sched, &in, b, &second, &err), 0);
    assert_int_equal(nm_int_map_get(&second.eval->queued_allocations, "g"), 0);
    sched_inflight_remove(world.sched, second.plan, NULL);
    nm_unref(eval);
    nm_arena_free(a);
    nm_arena_free(b);
    world_done(&world);
}

/* Plans of other jobs can be applied between the log entries of one plan.  The node or
 * the quota has room for three allocations.  Job "j" stops its two, and job "k" wants
 * two.  An update of "k" with sticky disks gets both places if the first entry has both
 * stops; otherwise one allocation waits.  A stop never frees the quota. */
static void stops_in_flight_serve_only_sticky_updates(void **state)
{
    static const struct {
        uint32_t first_stops;
        bool all_at_once, has_quota;
        int64_t waiting;
        bool is_update;
    } cases[] = { { 0, false, false, 0, true },  { 2, false, false, 0, true },
                  { 1, false, false, 1, true },  { 1, true, false, 0, true },
                  { 0, false, false, 1, false }, { 0, false, true, 1, false },
                  { 1, false, true, 1, false } };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(cases); i++) {
        struct nm_arena *a = nm_arena_new(), *b = nm_arena_new();
        struct nm_job *job = job_new("service", 2);
        struct sched_output first, second;
        struct nm_error err = { 0 };
        struct nm_eval *eval;
        struct world world;

        if (cases[i].has_quota)
            world_init_with_quota(&world, 2, "service", 2);
        else
            world_init_with_small_node(&world);
        assert_int_equal(count_live(&world, "default", "j"), 2);
        if (cases[i].is_update)
            world_run_empty_job(&world, "k", 2);
        job_group(job)->ephemeral_disk->sticky = true;
        job->id = "k";
        world_put_job(&world, job);
        job = world_copy_job(&world);
        job_group(job)->count = 0;
        job->all_at_once = cases[i].all_at_once;
        world_put_job(&world, job);
        eval = world_new_eval(&world, "service", "job-register");
        struct sched_input in = { .eval = eval,
                                  .now_ns = world.now,
                                  .rng = &world.rng,
                                  .inflight = true,
                                  .first_stops = cases[i].first_stops };
        assert_int_equal(sched_process(world.sched, &in, a, &first, &err), 0);
        assert_true(first.inflight);
        eval->job_id = "k";
        assert_int_equal(sched_process(world.sched, &in, b, &second, &err), 0);
        assert_int_equal(nm_int_map_get(&second.eval->queued_allocations, "g"),
                         cases[i].waiting);
        sched_inflight_remove(world.sched, first.plan, NULL);
        if (second.inflight)
            sched_inflight_remove(world.sched, second.plan, NULL);
        nm_unref(eval);
        nm_arena_free(a);
        nm_arena_free(b);
        world_done(&world);
    }
}

/* After random changes, the limit is never exceeded, and the store's usage equals the sum
 * of the allocations that have not terminated. Replacements at most double the usage. */
static void random_changes_never_exceed_the_quota(void **state)
{
    static const int64_t limits[] = { 3 * MEMORY, 5 * MEMORY, 9 * MEMORY };
    uint64_t seed = 20;
    struct nm_rng rng;
    struct world world;
    int64_t limit = 4 * MEMORY - 24;

    (void)state;
    print_message("seed %llu\n", (unsigned long long)seed);
    nm_rng_seed(&rng, seed);
    world_init_with_quota(&world, 4, "service", 2);
    for (int i = 0; i < 300; i++) {
        struct nm_job *job = world_copy_job(&world);
        int before = count_live(&world, "default", "j"), now;
        int unfinished = count_unfinished(&world);
        const struct store_usage *usage;

        job_group(job)->count = (int64_t)nm_rng_below(&rng, 12);
        if (nm_rng_below(&rng, 3) == 0)
            job_task(job)->user = nm_arena_printf(nm_arena_of(job), "u%d", i);
        if (nm_rng_below(&rng, 10) == 0) {
            limit = limits[nm_rng_below(&rng, NM_COUNT(limits))];
            put_quota(&world, "team", limit);
        }
        world_put_job(&world, job);
        world_evaluate_job(&world, "job-register");
        now = count_live(&world, "default", "j");
        assert_true(now <= before || now * MEMORY <= limit);
        usage = store_usage(world.st, "default");
        now = count_unfinished(&world);
        assert_true(now <= unfinished || now * MEMORY <= 2 * limit);
        assert_int_equal(usage->use.pool[0].sum.memory, now * MEMORY);
        assert_int_equal(usage->use.pool[0].allocs, now);
        if (nm_rng_below(&rng, 3) == 0)
            finish_stopped(&world);
    }
    world_done(&world);
}

static void kept_instances_do_not_block_the_next_version(void **state)
{
    static const struct {
        int64_t memory_mb;
        uint32_t placed;
    } versions[] = { { MEMORY - 1, 2 }, { MEMORY, 2 },
                     { MEMORY - 2, 2 }, { MEMORY + 300, 0 },
                     { MEMORY, 2 },     { MEMORY - 3, 0 } /* too many predecessors */ };
    struct nm_job *job = job_new("service", 2);
    struct world world;

    (void)state;
    world_init(&world);
    world_add_own_client(&world, "n1");
    put_quota(&world, "team", 2 * MEMORY);
    put_namespace(&world, "default", "team");
    job_add_update(job, 2, 0);
    world_put_job(&world, job);
    world_evaluate_job(&world, "job-register");
    world_report_all(&world, "running");
    for (size_t i = 0; i < NM_COUNT(versions); i++) {
        job = world_copy_job(&world);
        job_task(job)->resources->memory_mb = versions[i].memory_mb;
        world_put_job(&world, job);
        world_evaluate_job(&world, "job-register");
        assert_int_equal(world.out.placed.n, versions[i].placed);
    }
    world_done(&world);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(allocs_beyond_the_quota_wait),
        cmocka_unit_test(limits_of_other_regions_are_ignored),
        cmocka_unit_test(memory_max_counts_only_with_oversubscription),
        cmocka_unit_test(scaling_replaces_nothing_and_gains_no_memory_max),
        cmocka_unit_test(namespaces_share_a_quota),
        cmocka_unit_test(updates_reuse_the_quota_of_replaced_allocs),
        cmocka_unit_test(update_in_place_gains_no_quota),
        cmocka_unit_test(stopped_allocs_count_until_they_terminate),
        cmocka_unit_test(pool_limit_applies_to_jobs_that_move_there),
        cmocka_unit_test(system_job_creates_one_blocked_eval),
        cmocka_unit_test(system_update_stops_only_what_it_replaces),
        cmocka_unit_test(plans_in_flight_use_quota),
        cmocka_unit_test(stops_in_flight_serve_only_sticky_updates),
        cmocka_unit_test(random_changes_never_exceed_the_quota),
        cmocka_unit_test(kept_instances_do_not_block_the_next_version),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
