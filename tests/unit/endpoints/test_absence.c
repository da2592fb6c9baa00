/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the search for nodes without a connection. The test answers for the other
 * servers. */
#include "callers.h"
#include "restart.h"

#include "base/logging/log.h"
#include "base/text/strings.h"
#include "rpc/find_node.h"
#include "server/health/verdict.h"

#define NODE_COUNT 1100

static struct node_locator {
    void (*done)(struct rpc_caller *to, void *arg);
    void *arg;
    const char *node_id;
} searches[NODE_COUNT];
static size_t search_count;
static bool has_other_servers;

/* The linker redirects the calls of the server to these functions. */
typeof(node_locator_start) search_start __asm__("__wrap_node_locator_start");
typeof(node_locator_cancel) search_cancel __asm__("__wrap_node_locator_cancel");

struct node_locator *search_start(struct rpc_server *server, const char *node_id,
                                  bool accepts_silent,
                                  void (*done)(struct rpc_caller *to, void *arg),
                                  void *arg)
{
    (void)server;
    (void)accepts_silent;
    if (!has_other_servers)
        return NULL;
    assert_true(search_count < NODE_COUNT);
    searches[search_count] = (struct node_locator){ done, arg, node_id };
    return &searches[search_count++];
}

void search_cancel(struct node_locator *locator)
{
    locator->done = NULL;
}

static int tallied_count;
static const char *watched_node_id;
static bool has_tallied_watched_node;

typeof(health_tally_add_alloc) tally_add __asm__("__wrap_health_tally_add_alloc");
typeof(health_tally_add_alloc) tally_add_real __asm__("__real_health_tally_add_alloc");

void tally_add(struct health_tally *tally, const struct nm_alloc *alloc)
{
    tallied_count++;
    has_tallied_watched_node |= nm_streq(alloc->node_id, nm_s(watched_node_id));
    tally_add_real(tally, alloc);
}

/* Registers nodes that have no connection to the new leader. */
static void world_add_remote_nodes(struct world *world, int count)
{
    search_count = 0;
    for (int i = 0; i < count; i++) {
        size_t kept = world->kept_n;
        struct toy toy = { 0 };

        env_uuid(&world->node->env, toy.id);
        env_uuid(&world->node->env, toy.secret);
        toy_register(world, &toy);
        world_release(world, kept);
    }
    has_other_servers = true;
    world_restart_server(world, 0, 0);
}

static void idle_leader_searches_at_a_fixed_rate(void **state)
{
    struct world *world = *state;
    size_t total = 0;

    world_add_remote_nodes(world, 100);
    for (int second = -20; second < 60; second++) {
        world_advance(world, NM_SECOND);
        for (size_t i = 0; i < search_count; i++)
            searches[i].done((struct rpc_caller *)world, searches[i].arg);
        total += second >= 0 ? search_count : 0;
        search_count = 0;
    }
    has_other_servers = false;
    assert_in_range(total, 60 * 4, 60 * 6);
}

static void searches_leave_streams_for_heartbeats(void **state)
{
    struct world *world = *state;

    world_add_remote_nodes(world, NODE_COUNT);
    world_advance(world, 10 * NM_SECOND);
    assert_int_equal(search_count, 1024);
    for (size_t i = 0; i < search_count; i++)
        searches[i].done(NULL, searches[i].arg);
    assert_int_equal(search_count, NODE_COUNT);
    has_other_servers = false;
}

static void node_has_time_for_the_retry_of_its_client(void **state)
{
    struct world *world = *state;
    struct toy *toy = toy_new(world);

    has_other_servers = false;
    job_submit(world, job_new_service(world, "web", 1, "a", "null"));
    world_advance(world, 5 * NM_SECOND);
    toy->up = false;
    world_restart_server(world, 0, 0);
    while (!server_is_leader(world->server))
        sim_step(world->sim, sim_time(world->sim) + NM_SECOND);
    world_advance(world, 3900 * NM_MILLISECOND);
    assert_string_not_equal(
        store_job_health(world->server->store, "default", "web")->state, "degraded");
    world_advance(world, 1500 * NM_MILLISECOND);
    assert_string_equal(store_job_health(world->server->store, "default", "web")->state,
                        "degraded");
}

static void pending_allocations_of_a_present_node_are_read_once(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct world *world = *state;
    const struct store *store = world->server->store;
    struct absences *absences;
    struct census census = { 0 };

    toy_new(world)->up = false;
    job_submit(world, job_new_service(world, "web", 5, "a", "null"));
    world_advance(world, NM_SECOND);
    absences = absences_new(world->server, NULL);
    for (int pass = 0; pass < 2; pass++) {
        struct health_tally *tally =
            health_tally_new(arena, store, absences, store_job(store, "default", "web"),
                             server_now(world->server));
        const struct nm_alloc *alloc;
        int read_count = 0;
        int64_t valid_ns;

        health_tally_begin_census(tally, &census);
        for (; (alloc = census_next(&census)) != NULL; read_count++)
            health_tally_add_alloc(tally, alloc);
        census_end(&census);
        assert_int_equal(read_count, pass ? 0 : 5);
        assert_true(nm_has_suffix(health_tally_judge(tally, NULL, &valid_ns)->reason,
                                  "is starting"));
    }
    census_done(&census);
    absences_free(absences);
}

/* Lets time pass, in which searches find only the first `found_count` of the nodes.
 * Returns the health of the job "web" afterwards. */
static const char *world_find_nodes(struct world *world, nomad_strings node_ids,
                                    uint32_t found_count)
{
    watched_node_id = found_count < node_ids.n ? node_ids.v[found_count] : NULL;
    has_tallied_watched_node = false;
    tallied_count = 0;
    node_ids.n = found_count;
    for (int second = 0; second < 15; second++) {
        world_advance(world, NM_SECOND);
        for (size_t i = 0; i < search_count; i++)
            searches[i].done(nm_strings_has(&node_ids, searches[i].node_id)
                                 ? (struct rpc_caller *)world
                                 : NULL,
                             searches[i].arg);
        search_count = 0;
    }
    /* The reason names the first absent node. */
    assert_true(!nm_take(&watched_node_id) || has_tallied_watched_node);
    return store_job_health(world->server->store, "default", "web")->state;
}

static void large_outage_is_judged_by_its_first_allocations(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct world *world = *state;
    nomad_strings node_ids = { 0 }; /* in the order of their allocations */
    const struct nm_alloc *alloc;
    struct store_iter allocs;

    world_add_remote_nodes(world, 100);
    world_advance(world, 5 * NM_SECOND);
    job_submit(world,
               job_from_json(
                   world,
                   "{\"ID\":\"web\",\"Type\":\"system\",\"TaskGroups\":[{"
                   "\"Name\":\"g\",\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"mock\"}]}]}"));
    world_advance(world, NM_SECOND);
    allocs = store_allocs_by_job(world->server->store, "default", "web");
    while ((alloc = store_next(&allocs)) != NULL)
        nm_strings_push(arena, &node_ids, alloc->node_id);
    assert_int_equal(node_ids.n, 100);
    assert_string_equal(world_find_nodes(world, node_ids, 0), "degraded");
    assert_string_equal(world_find_nodes(world, node_ids, 1), "degraded");
    assert_int_equal(tallied_count, 64);
    /* All witnesses return, and only settled allocations remain on absent nodes. */
    assert_string_equal(world_find_nodes(world, node_ids, 64), "degraded");
    assert_string_equal(world_find_nodes(world, node_ids, 100), "progressing");
    assert_int_equal(tallied_count, 100 - 64);
    has_other_servers = false;
}

/* The leader needs several loop iterations to count the passing instances. */
static void ignored_check_is_judged_beside_many_allocations(void **state)
{
    struct world *world = *state;
    const struct store *store = world->server->store;
    struct nm_job *job = job_new_service(world, "many", 300, "a", "null");
    const struct nm_task_group *group = job->task_groups.v[0];
    struct nm_resources *resources = NM_AT(nm_task, group->tasks, 0)->resources;

    for (int i = 0; i < 4; i++)
        toy_new(world)->up = false;
    resources->cpu = resources->memory_mb = 10;
    job_submit(world, job);
    world_advance(world, NM_SECOND);
    assert_int_equal(store_count(store, STORE_ALLOCS), 300);
    job = job_from_json(
        world, "{\"ID\":\"db\",\"TaskGroups\":[{\"Name\":\"g\",\"Networks\":[{"
               "\"DynamicPorts\":[{\"Label\":\"p\"}]}],\"Services\":[{\"Name\":\"db\","
               "\"Provider\":\"nomad\",\"PortLabel\":\"p\",\"OnUpdate\":\"ignore\","
               "\"Checks\":[{\"Type\":\"tcp\",\"OnUpdate\":\"ignore\","
               "\"Interval\":2000000000,\"Timeout\":1000000000}]}],"
               "\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"mock\"}]}]}");
    job_submit(world, job);
    world_advance(world, 3 * NM_SECOND);
    assert_non_null(store_job_health(store, "default", "db"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(node_has_time_for_the_retry_of_its_client),
        WORLD_TEST(pending_allocations_of_a_present_node_are_read_once),
        WORLD_TEST(ignored_check_is_judged_beside_many_allocations),
        WORLD_TEST(large_outage_is_judged_by_its_first_allocations),
        WORLD_TEST(idle_leader_searches_at_a_fixed_rate),
        WORLD_TEST(searches_leave_streams_for_heartbeats),
    };

    nm_log_set_level(NM_LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
