/* SPDX-License-Identifier: Apache-2.0 */
/* Compares cached ingress routes with a full computation after random changes. The
 * program prints its seed; NM_SEED sets it. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <time.h>

#include <cmocka.h>

#include "server/internal.h"

#define PICK(...)                                                                        \
    ((const char *[]){ __VA_ARGS__ })[choose_below(                                      \
        sizeof((const char *[]){ __VA_ARGS__ }) / sizeof(char *))]

static struct server server = { .o.dns_domain = "nomad" };
static struct ingress_cache cache = { .server = &server };
static struct nm_rng rng;

static unsigned choose_below(size_t limit)
{
    return (unsigned)nm_rng_below(&rng, limit);
}

/* Stores or deletes the row, and releases it. */
static void row_write(enum store_table table, void *row, bool exists)
{
    store_begin(server.store, store_latest_index(server.store) + 1);
    if (exists)
        store_put(server.store, table, row);
    else
        store_delete(server.store, table, row);
    store_end(server.store);
    nm_unref(row);
}

static struct nm_alloc *alloc_new(const char *id, bool has_group)
{
    struct nm_alloc *alloc = NM_MAKE(nm_alloc);
    struct nm_arena *arena = nm_arena_of(alloc);
    struct nm_task_group *group = NM_NEW(arena, nm_task_group);
    struct nm_job *job = NM_NEW(arena, nm_job);

    alloc->id = alloc->task_group = group->name = id;
    alloc->job = job;
    if (has_group)
        nm_list_push(arena, &job->task_groups, group);
    return alloc;
}

static struct nm_ingress *instance_add_rule(struct nm_service_registration *instance,
                                            const char *host)
{
    struct nm_arena *arena = nm_arena_of(instance);
    struct nm_ingress *rule = NM_NEW(arena, nm_ingress);

    nm_strings_push(arena, &rule->hosts, host);
    nm_list_push(arena, &instance->ingress->rules, rule);
    return rule;
}

static struct nm_service_registration *instance_new(const char *job, unsigned port)
{
    struct nm_service_registration *instance = NM_MAKE(nm_service_registration);

    instance->id = nm_arena_printf(nm_arena_of(instance), "%u", port);
    instance->namespace = "default";
    instance->job_id = job;
    instance->alloc_id = "a";
    instance->address = "10.0.0.1";
    instance->port = port;
    instance->ingress_role = NM_INGRESS_BACKEND;
    instance->ingress = NM_NEW(nm_arena_of(instance), nm_ingress_instance);
    instance->ingress->health = "passing";
    instance_add_rule(instance, "a.test");
    return instance;
}

static struct nm_service_registration *instance_new_random(void)
{
    struct nm_service_registration *instance =
        instance_new(PICK("x", "x", "y"), choose_below(12));

    instance->namespace = PICK("default", "team");
    instance->service_name = PICK("web", "api");
    instance->alloc_id = PICK("a", "b", "c");
    instance->ingress->health = PICK("passing", "passing", "pending", "failing");
    instance->ingress->canary = !choose_below(3);
    instance->ingress->public_port = 80;
    while (choose_below(2)) {
        struct nm_ingress *rule = instance_add_rule(instance, PICK("a.test", "b.test"));

        nm_strings_push(nm_arena_of(rule), &rule->paths, PICK("/", "/a", "/a", "bad"));
        rule->strip_path = choose_below(2);
        rule->tls = PICK("none", "cluster", "own");
        rule->certificate = nm_streq(rule->tls, "own") ? PICK("one", "two") : "";
    }
    if (!choose_below(4))
        instance->ingress_role = PICK("", "http", "https");
    if (nm_empty(instance->ingress_role))
        instance->ingress = NULL;
    return instance;
}

static void job_add_random_group(struct nm_job *job)
{
    struct nm_arena *arena = nm_arena_of(job);
    struct nm_task_group *group = NM_NEW(arena, nm_task_group);
    struct nm_service *service = NM_NEW(arena, nm_service);
    struct nm_ingress *rule = NM_NEW(arena, nm_ingress);

    group->name = PICK("a", "b", "c");
    service->name = PICK("web", "api");
    nm_strings_push(arena, &rule->hosts, PICK("a.test", "c.test"));
    nm_list_push(arena, &service->ingress, rule);
    nm_list_push(arena, &group->services, service);
    nm_list_push(arena, &job->task_groups, group);
}

static void state_change(void)
{
    unsigned kind = choose_below(200);
    bool exists = choose_below(4);

    if (kind == 0) {
        struct store *empty = store_new();

        store_swap(server.store, empty);
        store_free(empty);
    } else if (kind < 10) {
        struct nm_namespace *team = NM_MAKE(nm_namespace);
        struct nm_arena *arena = nm_arena_of(team);

        team->name = nm_arena_str(arena, "team");
        team->ingress_configuration = NM_NEW(arena, nm_namespace_ingress_configuration);
        nm_strings_push(arena, &team->ingress_configuration->hosts,
                        PICK("a.test", "b.test"));
        row_write(STORE_NAMESPACES, team, exists);
    } else if (kind < 20) {
        struct nm_job *job = NM_MAKE(nm_job);

        job->namespace = "default";
        job->id = PICK("x", "y");
        job->create_index = choose_below(3);
        job->job_modify_index = store_latest_index(server.store) + 1;
        job->stop = !choose_below(4);
        while (choose_below(3))
            job_add_random_group(job);
        row_write(STORE_JOBS, job, exists);
    } else if (kind < 50) {
        row_write(STORE_ALLOCS, alloc_new(PICK("a", "b", "c"), choose_below(4)), exists);
    } else {
        row_write(STORE_SERVICES, instance_new_random(), exists);
    }
}

static bool namespace_differs(void *excluded, const char *namespace)
{
    return !nm_streq(excluded, namespace);
}

static void change_keeps_the_endpoints_of_other_jobs(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nm_list before, after;

    (void)state;
    row_write(STORE_ALLOCS, alloc_new("a", true), true);
    row_write(STORE_SERVICES, instance_new("x", 1), true);
    before = ingress_list_routes(&cache, arena, namespace_differs, "");
    row_write(STORE_SERVICES, instance_new("y", 2), true);
    after = ingress_list_routes(&cache, arena, namespace_differs, "");
    assert_int_equal(after.n, 2);
    assert_ptr_equal(NM_AT(nm_ingress_route, before, 0)->endpoints.v,
                     NM_AT(nm_ingress_route, after, 0)->endpoints.v);
}

/* No admission limits the routes of dispatched jobs. */
static void jobs_far_above_the_limit_have_one_route(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct store *empty = store_new();
    unsigned over_count = 0;
    nm_list routes;

    (void)state;
    store_swap(server.store, empty);
    store_free(empty);
    row_write(STORE_ALLOCS, alloc_new("a", true), true);
    for (unsigned job = 0; job < 200; job++) {
        struct nm_service_registration *instance = instance_new("", 1000 + job);
        struct nm_ingress *rule = instance->ingress->rules.v[0];

        instance->job_id = instance->id;
        for (unsigned path = 0; path < 50; path++)
            nm_strings_push(nm_arena_of(rule), &rule->paths,
                            nm_arena_printf(arena, "/%u", path));
        row_write(STORE_SERVICES, instance, true);
    }
    routes = ingress_list_routes(&cache, arena, namespace_differs, "");
    assert_int_equal(routes.n, 80 * 50 + 120);
    for (uint32_t i = 0; i < routes.n; i++)
        over_count += !ingress_route_is_served(routes.v[i]);
    assert_int_equal(over_count, 120);
    empty = store_new();
    store_swap(server.store, empty);
    store_free(empty);
}

static void cached_routes_equal_the_full_computation(void **state)
{
    (void)state;
    for (int step = 0; step < 3000; step++) {
        _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
        _cleanup_(ingress_cache_done) struct ingress_cache empty = { .server = &server };
        char *excluded = nm_arena_str(arena, PICK("", "", "team"));
        nm_list cached = ingress_list_routes(&cache, arena, namespace_differs, excluded);
        nm_list full = ingress_list_routes(&empty, arena, namespace_differs, excluded);

        assert_int_equal(nm_map_count(cache.jobs), nm_map_count(empty.jobs));
        /* Routes must stay valid after later changes. */
        for (unsigned count = 1 + choose_below(2); count; count--)
            state_change();
        assert_int_equal(cached.n, full.n);
        for (uint32_t i = 0; i < full.n; i++)
            assert_true(nm_equal(&nm_ingress_route_schema, cached.v[i], full.v[i]));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(change_keeps_the_endpoints_of_other_jobs),
        cmocka_unit_test(jobs_far_above_the_limit_have_one_route),
        cmocka_unit_test(cached_routes_equal_the_full_computation),
    };
    uint64_t seed;
    int failures;

    if (nm_parse_u64(nm_s(getenv("NM_SEED")), &seed) < 0)
        seed = (uint64_t)time(NULL);
    print_message("NM_SEED=%llu\n", (unsigned long long)seed);
    nm_rng_seed(&rng, seed);
    server.store = store_new();
    store_on_change(server.store, ingress_cache_on_change, &cache);
    failures = cmocka_run_group_tests(tests, NULL, NULL);
    ingress_cache_done(&cache);
    store_free(server.store);
    return failures;
}
