/* SPDX-License-Identifier: Apache-2.0 */
/* Tests who can get the resources of an allocation that is still stopping. */
#include "world.h"

#include "base/node_attributes.h"

#define WORLD_TEST(f) cmocka_unit_test_setup_teardown(f, cluster_setup, cluster_teardown)
#define LARGE_MB 5000 /* a node has room for one such allocation */

static int cluster_setup(void **state)
{
    struct world *world = *state = nm_alloc(sizeof *world);

    world_init(world);
    world_add_nodes(world, 1);
    return 0;
}

static int cluster_teardown(void **state)
{
    world_done(*state);
    free(*state);
    return 0;
}

static struct nm_job *job_new_sized(const char *id, const char *type, int64_t memory_mb)
{
    struct nm_job *job = job_new(type, 1);

    job->id = job->name = id;
    job_task(job)->resources->memory_mb = memory_mb;
    return job;
}

/* Registers and evaluates the job. Returns the number of new allocations. */
static uint32_t world_run_job(struct world *world, struct nm_job *job)
{
    _cleanup_unref_ struct nm_eval *eval =
        world_new_eval(world, job->type, "job-register");

    eval->namespace = job->namespace;
    eval->job_id = job->id;
    world_put_job(world, job);
    world_run_eval(world, eval);
    return world->out.placed.n;
}

static void stopped_job_keeps_its_memory(void **state)
{
    struct world *world = *state;
    _cleanup_unref_ const struct nm_alloc *old = NULL;
    struct nm_job *job;

    world_run_job(world, job_new_sized("j", "service", LARGE_MB));
    world_run_job(world, job_new_sized("small", "service", 100));
    old = nm_ref(world_find_alloc(world, 0));
    job = world_copy_job(world);
    job->stop = true;
    world_run_job(world, job);
    assert_int_equal(world_run_job(world, job_new_sized("other", "service", LARGE_MB)),
                     0);

    world_report_alloc(world, store_alloc(world->st, old->id), "complete");
    assert_int_equal(world_run_job(world, job_new_sized("other", "service", LARGE_MB)),
                     1);
}

static void predecessors_share_their_resources_with_the_successor(void **state)
{
    struct world *world = *state;
    _cleanup_unref_ const struct nm_alloc *old = NULL;

    world_run_job(world, job_new_sized("j", "system", LARGE_MB));
    old = nm_ref(world_find_alloc(world, 0));
    assert_int_equal(world_run_job(world, job_new_sized("j", "system", 2001)), 1);
    assert_int_equal(world_run_job(world, job_new_sized("j", "system", 2000)), 1);
    assert_int_equal(world_run_job(world, job_new_sized("fits", "service", 2000)), 1);
    assert_int_equal(world_run_job(world, job_new_sized("waits", "service", 2000)), 0);

    world_report_alloc(world, store_alloc(world->st, old->id), "complete");
    assert_int_equal(world_run_job(world, job_new_sized("waits", "service", 2000)), 1);
    assert_int_equal(world_run_job(world, job_new_sized("large", "service", 3000)), 0);
}

static void overlap_does_not_move_other_allocs(void **state)
{
    struct world *world = *state;
    struct nm_job *job = job_new_sized("j", "service", 100);

    job_group(job)->ephemeral_disk->sticky = true;
    world_run_job(world, job);
    world_run_job(world, job_new_sized("large", "service", LARGE_MB));
    job = job_new_sized("large", "service", LARGE_MB + 1);
    assert_int_equal(world_run_job(world, job), 1);
    world_put_node(world, node_new("n2"));

    job = world_copy_job(world);
    job_task(job)->kill_timeout.ns = NM_MINUTE;
    assert_int_equal(world_run_job(world, job), 0);
    assert_int_equal(world_desired_updates(world)->in_place_update, 1);

    job = world_copy_job(world);
    job_task(job)->resources->memory_mb++;
    assert_int_equal(world_run_job(world, job), 1);
    assert_string_equal(world_find_alloc(world, 0)->node_id, "n1");
}

static void stopping_alloc_of_a_disconnected_node_is_lost(void **state)
{
    struct world *world = *state;
    _cleanup_unref_ const struct nm_alloc *old = NULL;

    world_run_job(world, job_new_sized("j", "service", 100));
    old = nm_ref(world_find_alloc(world, 0));
    world_run_job(world, job_new_sized("j", "service", 200));
    world_set_node_status(world, "n1", "disconnected");
    world_evaluate_job(world, "node-update");
    assert_string_equal(store_alloc(world->st, old->id)->client_status, "lost");
}

static void stopping_job_cannot_avoid_its_preemption(void **state)
{
    struct world *world = *state;
    struct nm_job *job;

    world_run_job(world, job_new_sized("j", "service", LARGE_MB));
    job = job_new_sized("small", "service", 100);
    job->priority = 1;
    world_run_job(world, job);
    job = world_copy_job(world);
    job->stop = true;
    world_run_job(world, job);
    assert_int_equal(world_run_job(world, job_new_sized("equal", "system", LARGE_MB)), 0);

    job = job_new_sized("urgent", "system", LARGE_MB);
    job->priority = 100;
    assert_int_equal(world_run_job(world, job), 1);
    assert_int_equal(world->out.plan->node_preemptions.n, 0); /* "small" stays */
}

static struct nm_job *job_new_with_port(const char *namespace, const char *id,
                                        int64_t number, bool in_task, bool is_shared)
{
    struct nm_job *job = job_new_sized(id, "service", 10);
    struct nm_arena *arena = nm_arena_of(job);
    struct nm_resources *resources = job_task(job)->resources;
    struct nm_network_resource *network = NM_NEW(arena, nm_network_resource);
    struct nm_port *port = NM_NEW(arena, nm_port);

    job->namespace = namespace;
    job->id = nm_arena_printf(arena, "%s%d", id, (int)number);
    resources->cpu = 10;
    port->label = "http";
    port->value = number;
    port->ignore_collision = is_shared;
    nm_list_push(arena, &network->reserved_ports, port);
    nm_list_push(arena, in_task ? &resources->networks : &job_group(job)->networks,
                 network);
    return job;
}

static void only_listed_namespaces_preempt_others(void **state)
{
    static const struct {
        const char *namespace;
        int placed;
    } cases[] = { { "team", 0 }, { "shop", 1 }, { "operators", 1 } };
    struct world *world = *state;
    struct nm_node *node = world_copy_node(world, "n1");

    nm_map_set(nm_arena_of(node), &node->attributes, NM_PREEMPTION_NAMESPACES,
               "default, operators");
    world_put_node(world, node);
    for (int i = 0; i < (int)NM_COUNT(cases); i++) {
        struct nm_job *job = job_new_with_port("shop", "victim", 80 + i, false, false);

        assert_int_equal(world_run_job(world, job), 1);
        job = job_new_with_port(cases[i].namespace, "urgent", 80 + i, false, false);
        job->type = "system";
        job->priority = 100;
        assert_int_equal(world_run_job(world, job), cases[i].placed);
    }
}

static void other_namespace_cannot_wait_for_a_port(void **state)
{
    for (int port = 80; port < 88; port++) {
        bool is_shared = port & 1, owner_in_task = port & 2, in_task = port & 4;
        struct nm_job *job =
            job_new_with_port("default", "owner", port, owner_in_task, is_shared);

        assert_int_equal(world_run_job(*state, job), 1);
        job = job_new_with_port("default", "friend", port, in_task, true);
        assert_int_equal(world_run_job(*state, job), 1);
        job = job_new_with_port("other", "stranger", port, in_task, true);
        assert_int_equal(world_run_job(*state, job), is_shared);
    }
}

/* The client forwards the ports of such a group, and so never shares them. */
static void own_network_shares_no_port(void **state)
{
    for (int port = 80; port < 82; port++) {
        struct nm_job *jobs[] = { job_new_with_port("default", "a", port, true, true),
                                  job_new_with_port("other", "b", port, true, true) };
        struct nm_job *isolated = jobs[port & 1];
        struct nm_network_resource *network =
            NM_NEW(nm_arena_of(isolated), nm_network_resource);

        network->mode = "none";
        nm_list_push(nm_arena_of(isolated), &job_group(isolated)->networks, network);
        assert_int_equal(world_run_job(*state, jobs[0]), 1);
        assert_int_equal(world_run_job(*state, jobs[1]), 0);
    }
}

/* Gives the node a second address, and two dynamic ports at each address. */
static void world_add_address(struct world *world, const char *alias, bool is_hardened)
{
    struct nm_node *node = world_copy_node(world, "n1");
    struct nm_arena *arena = nm_arena_of(node);
    struct nm_node_network_resource *network = node->node_resources->node_networks.v[0];
    struct nm_node_network_address *address = NM_NEW(arena, nm_node_network_address);

    address->alias = alias;
    address->address = "fd00::1";
    nm_list_push(arena, &network->addresses, address);
    node->node_resources->min_dynamic_port = 20000;
    node->node_resources->max_dynamic_port = 20001;
    if (is_hardened)
        nm_map_set(arena, &node->attributes, "nomad.ports.per_address", "false");
    world_put_node(world, node);
}

/* The port 0 is a dynamic port. */
static struct nm_job *job_new_in_network(const char *ns, const char *id, int64_t number,
                                         const char *alias, bool is_shared)
{
    struct nm_job *job = job_new_with_port(ns, id, number, false, is_shared);
    struct nm_network_resource *network = job_group(job)->networks.v[0];

    NM_AT(nm_port, network->reserved_ports, 0)->host_network = alias;
    if (!number) {
        network->dynamic_ports = network->reserved_ports;
        network->reserved_ports = (nm_list){ 0 };
    }
    return job;
}

static int world_run_in_network(struct world *world, const char *ns, const char *id,
                                int64_t number, const char *alias, bool is_shared)
{
    return world_run_job(world, job_new_in_network(ns, id, number, alias, is_shared));
}

static void second_address_is_free_on_other_nodes(void **state)
{
    world_add_address(*state, "default", false);
    assert_int_equal(world_run_in_network(*state, "default", "a", 80, "", false), 1);
    assert_int_equal(world_run_in_network(*state, "other", "b", 80, "", false), 1);
}

/* Runs a job with the port 80. Returns the address of its new allocation, or "". */
static const char *world_run_on_port(struct world *world, const char *id, bool stops)
{
    struct nm_job *job = job_new_in_network("default", id, 80, "", false);
    const struct nm_alloc *alloc;

    job->stop = stops;
    if (!world_run_job(world, job))
        return "";
    alloc = world->out.placed.v[0];
    return NM_AT(nm_allocated_port_mapping, alloc->allocated_resources->shared->ports, 0)
        ->host_ip;
}

static void stopping_alloc_moves_no_static_port(void **state)
{
    struct world *world = *state;
    _cleanup_unref_ const struct nm_alloc *old = NULL;
    _cleanup_free_ char *address = NULL;

    world_add_address(world, "default", false);
    address = nm_strdup(world_run_on_port(world, "a", false));
    old = nm_ref(store_alloc(world->st, NM_AT(nm_alloc, world->out.placed, 0)->id));
    world_run_on_port(world, "a", true);
    assert_string_equal(world_run_on_port(world, "a", false), "");
    assert_string_equal(world_run_on_port(world, "b", false), "");

    world_report_alloc(world, store_alloc(world->st, old->id), "complete");
    assert_string_equal(world_run_on_port(world, "a", false), address);
}

static void port_with_a_successor_is_not_awaited(void **state)
{
    struct world *world = *state;
    struct nm_job *job = job_new_in_network("default", "a", 80, "", false);

    world_add_address(world, "default", false);
    assert_string_not_equal(world_run_on_port(world, "a", false), "");
    job_task(job)->resources->memory_mb++;
    assert_int_equal(world_run_job(world, job), 1);
    assert_string_equal(world_run_on_port(world, "b", false), "fd00::1");
}

/* Runs a version of a job with canaries. Returns the number of new allocations. */
static uint32_t world_run_with_canary(struct world *world, int64_t memory_mb)
{
    struct nm_job *job = job_new_in_network("default", "j", 80, "", false);

    job_add_update(job, 1, 1);
    job_task(job)->resources->memory_mb = memory_mb;
    return world_run_job(world, job);
}

static void canary_keeps_the_address_family(void **state)
{
    struct world *world = *state;
    const struct nm_node_network_resource *network;
    struct nm_node *node;

    world_add_address(world, "default", false);
    assert_int_equal(world_run_with_canary(world, 100), 1);
    assert_int_equal(world_run_with_canary(world, 101), 0);
    assert_int_equal(world->out.eval->failed_tg_allocs.n, 1);

    node = world_copy_node(world, "n1");
    network = node->node_resources->node_networks.v[0];
    NM_AT(nm_node_network_address, network->addresses, 1)->address = "10.9.9.9";
    world_put_node(world, node);
    assert_int_equal(world_run_with_canary(world, 102), 1);
}

static void port_is_held_at_the_second_address(void **state)
{
    world_add_address(*state, "default", true);
    assert_int_equal(world_run_in_network(*state, "default", "a", 80, "", false), 1);
    assert_int_equal(world_run_in_network(*state, "other", "b", 80, "", false), 0);
    assert_int_equal(world_run_in_network(*state, "default", "c", 80, "", false), 1);
}

static void port_is_held_in_other_host_networks(void **state)
{
    struct world *world = *state;

    world_add_address(world, "second", true);
    for (int port = 80; port < 84; port++) {
        bool owner_shares = port & 1, shares = port & 2;

        assert_int_equal(
            world_run_in_network(world, "default", "a", port, "", owner_shares), 1);
        assert_int_equal(
            world_run_in_network(world, "other", "b", port, "second", shares),
            owner_shares && shares);
    }
    assert_int_equal(world_run_in_network(world, "default", "a", 0, "", false), 1);
    assert_int_equal(world_run_in_network(world, "other", "b", 0, "second", false), 1);
    assert_int_equal(world_run_in_network(world, "other", "c", 0, "second", false), 0);
}

static void retained_port_is_assigned_only_to_its_namespace(void **state)
{
    struct world *world = *state;
    struct nm_node *node;

    world_add_address(world, "second", false);
    node = world_copy_node(world, "n1");
    nm_map_set(nm_arena_of(node), &node->attributes,
               nm_arena_printf(nm_arena_of(node), NM_RETAINED_PORTS_FORMAT,
                               nm_crc32c(0, "default", strlen("default"))),
               "20001,20000");
    world_put_node(world, node);
    assert_int_equal(world_run_in_network(world, "other", "b", 0, "", false), 0);
    assert_int_equal(world_run_in_network(world, "default", "a", 0, "", false), 1);
}

/* Each offer lists the used ports of the node, and those of the other namespace. */
static void offers_keep_no_lists_of_ports(void **state)
{
    static const char *const namespaces[] = { "default", "other" };
    struct world *world = *state;
    struct nm_node *node = world_copy_node(world, "n1");

    nm_map_set(nm_arena_of(node), &node->attributes, "nomad.ports.per_address", "false");
    world_put_node(world, node);
    /* With sanitizers, each pause makes the evaluation unpack the allocations again. */
    world->never_pauses = true;
    for (size_t i = 0; i < NM_COUNT(namespaces); i++) {
        struct nm_job *job = job_new_in_network(namespaces[i], "j", 0, "", false);

        job_group(job)->count = 400;
        job_group(job)->ephemeral_disk->size_mb = 0;
        job_task(job)->resources->cpu = job_task(job)->resources->memory_mb = 1;
        assert_int_equal(world_run_job(world, job), 400);
        assert_in_range(nm_arena_size(world->arena), 0, 8u << 20);
    }
}

struct late_alloc {
    struct world *world;
    /* These are stored at the last pause. An end changes the order on the node. */
    struct nm_alloc *alloc, *ended;
    int pauses;
};

static bool pause_and_store_alloc(void *arg)
{
    struct late_alloc *late = arg;

    if (--late->pauses == 0) {
        world_put_alloc(late->world, nm_take(&late->alloc));
        world_put_alloc(late->world, nm_take(&late->ended));
    }
    return world_pause(late->world);
}

/* The holder of a port appears at each pause of the evaluation of another namespace. */
static void world_check_late_holder(struct world *world, const char *alias, bool shares)
{
    int stale_count = 0;

    for (int pauses = 1;; pauses++) {
        _cleanup_unref_ struct nm_eval *eval =
            world_new_eval(world, "service", "job-register");
        struct late_alloc late = { .world = world, .pauses = pauses };
        const struct sched_pace pace = { pause_and_store_alloc, &late, 1, 0 };
        const struct sched_input in = { .eval = eval,
                                        .now_ns = world->now,
                                        .rng = &world->rng,
                                        .pace = &pace,
                                        .inflight = true };
        struct nm_job *job = job_new_with_port("default", "owner", pauses, false, false);
        struct nm_alloc *ended;

        assert_int_equal(world_run_job(world, job), 1);
        ended = world_copy_alloc(world, NM_AT(nm_alloc, world->out.placed, 0)->id);
        late.alloc = world_copy_alloc(world, ended->id);
        ended->client_status = "complete";
        world_put_alloc(world, ended);
        world_run_job(world, job_new_with_port("other", "short", 999 + pauses, 0, 0));
        late.ended = world_copy_alloc(world, NM_AT(nm_alloc, world->out.placed, 0)->id);
        late.ended->client_status = "complete";
        job = job_new_in_network("other", "stranger", pauses, alias, shares);
        eval->namespace = job->namespace;
        eval->job_id = job->id;
        world_put_job(world, job);
        assert_int_equal(
            sched_process(world->sched, &in, world->arena, &world->out, NM_UNREAD), 0);
        if (late.alloc) {
            nm_unref(late.alloc);
            nm_unref(late.ended);
            break;
        }
        assert_false(world->out.inflight && world->out.placed.n);
        stale_count += world->out.stale != NULL;
    }
    assert_true(stale_count > 0);
}

static void paused_evaluation_shares_no_port_of_another_namespace(void **state)
{
    world_check_late_holder(*state, "", true);
}

static void paused_evaluation_takes_no_port_at_the_second_address(void **state)
{
    world_add_address(*state, "second", true);
    world_check_late_holder(*state, "second", false);
}

static void update_changes_who_shares_a_port(void **state)
{
    struct world *world = *state;

    for (int port = 80; port < 84; port++) {
        bool is_shared = port & 1, in_task = port & 2;
        struct nm_job *job =
            job_new_with_port("default", "owner", port, in_task, !is_shared);

        assert_int_equal(world_run_job(world, job), 1);
        job = job_new_with_port("default", "owner", port, in_task, is_shared);
        world_run_job(world, job);
        assert_int_equal(world->out.plan->node_update.n, !is_shared);
        job = job_new_with_port("other", "stranger", port, false, true);
        assert_int_equal(world_run_job(world, job), is_shared);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(stopped_job_keeps_its_memory),
        WORLD_TEST(predecessors_share_their_resources_with_the_successor),
        WORLD_TEST(overlap_does_not_move_other_allocs),
        WORLD_TEST(stopping_alloc_of_a_disconnected_node_is_lost),
        WORLD_TEST(stopping_job_cannot_avoid_its_preemption),
        WORLD_TEST(other_namespace_cannot_wait_for_a_port),
        WORLD_TEST(own_network_shares_no_port),
        WORLD_TEST(only_listed_namespaces_preempt_others),
        WORLD_TEST(paused_evaluation_shares_no_port_of_another_namespace),
        WORLD_TEST(second_address_is_free_on_other_nodes),
        WORLD_TEST(stopping_alloc_moves_no_static_port),
        WORLD_TEST(port_with_a_successor_is_not_awaited),
        WORLD_TEST(canary_keeps_the_address_family),
        WORLD_TEST(port_is_held_at_the_second_address),
        WORLD_TEST(port_is_held_in_other_host_networks),
        WORLD_TEST(retained_port_is_assigned_only_to_its_namespace),
        WORLD_TEST(offers_keep_no_lists_of_ports),
        WORLD_TEST(paused_evaluation_takes_no_port_at_the_second_address),
        WORLD_TEST(update_changes_who_shares_a_port),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
