/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the placement of cores and devices in memory nodes (NUMA). */
#include "world.h"

/* Adds a node with two memory nodes. Node 0 has the cores 0 to 3 and the GPU "a", node 1
 * has the cores 4 to 9 and the GPU "b". */
static void world_add_numa_node(struct world *w)
{
    static const char *const gpus[] = { "a", "b" };
    struct nm_node *n = node_new("n1");
    struct nm_arena *a = nm_arena_of(n);
    struct nm_topology *t = NM_NEW(a, nm_topology);
    struct nm_node_device_resource *r = NM_NEW(a, nm_node_device_resource);

    n->node_resources->processors->topology = t;
    for (uint64_t i = 0; i < 10; i++) {
        struct nm_core *c = NM_NEW(a, nm_core);

        c->id = i;
        c->node_id = i >= 4;
        c->base_speed = 1000;
        nm_list_push(a, &t->cores, c);
    }
    t->nodes.n = 2;
    t->nodes.p = nm_arena_mem(a, "\0\1", 2);
    r->vendor = "acme";
    r->type = "gpu";
    r->name = "x";
    for (size_t i = 0; i < NM_COUNT(gpus); i++) {
        struct nm_node_device *d = NM_NEW(a, nm_node_device);
        const char *bus = nm_arena_printf(a, "0000:%zu0:00.0", i + 1);

        d->id = gpus[i];
        d->healthy = true;
        d->locality = NM_NEW(a, nm_node_device_locality);
        /* drivers of NVIDIA write the domain with 8 digits */
        d->locality->pci_bus_id = nm_arena_printf(a, "0000%s", bus);
        nm_int_map_put(a, &t->bus_associativity, bus, (int64_t)i);
        nm_list_push(a, &r->instances, d);
    }
    nm_list_push(a, &n->node_resources->devices, r);
    world_put_node(w, n);
}

static struct nm_job *job_new_numa(int64_t count, int64_t cores, const char *affinity,
                                   bool gpu)
{
    struct nm_job *j = job_new("service", count);
    struct nm_arena *a = nm_arena_of(j);
    struct nm_resources *r = job_task(j)->resources;
    struct nm_requested_device *d = NM_NEW(a, nm_requested_device);

    r->cpu = 0;
    r->cores = cores;
    r->numa = NM_NEW(a, nm_numa);
    r->numa->affinity = affinity;
    d->name = "gpu";
    d->count = 1;
    if (gpu) {
        nm_list_push(a, &r->devices, d);
        nm_strings_push(a, &r->numa->devices, "gpu");
    }
    return j;
}

static const struct nm_allocated_task_resources *alloc_get_task(struct world *w,
                                                                int64_t i)
{
    return nm_dict_get(&world_find_alloc(w, i)->allocated_resources->tasks, "t");
}

/* Returns the memory node of all cores of the allocation, or -1 if they have several. */
static int alloc_get_numa_node(struct world *w, int64_t i)
{
    const nm_ints *cores = &alloc_get_task(w, i)->cpu->reserved_cores;
    int node = cores->v[0] >= 4;

    for (uint32_t k = 0; k < cores->n; k++)
        if ((cores->v[k] >= 4) != node)
            return -1;
    return node;
}

static void required_cores_belong_to_one_node(void **state)
{
    struct world w;

    (void)state;
    world_init(&w);
    world_add_numa_node(&w);
    world_put_job(&w, job_new_numa(3, 3, "require", false));
    world_evaluate_job(&w, "job-register");
    /* node 0 has room for one, and node 1 for two */
    assert_int_equal(world_count_running(&w), 3);
    for (int64_t i = 0; i < 3; i++)
        assert_int_not_equal(alloc_get_numa_node(&w, i), -1);
    world_done(&w);

    world_init(&w);
    world_add_numa_node(&w);
    world_put_job(&w, job_new_numa(1, 7, "require", false)); /* more than a node has */
    world_evaluate_job(&w, "job-register");
    assert_int_equal(world_count_running(&w), 0);
    world_done(&w);
}

static void preferred_cores_can_belong_to_several_nodes(void **state)
{
    struct world w;

    (void)state;
    world_init(&w);
    world_add_numa_node(&w);
    world_put_job(&w, job_new_numa(1, 7, "prefer", false));
    world_evaluate_job(&w, "job-register");
    assert_int_equal(world_count_running(&w), 1);
    assert_int_equal(alloc_get_numa_node(&w, 0), -1);
    world_done(&w);
}

static void devices_belong_to_the_node_of_the_cores(void **state)
{
    const struct nm_allocated_device_resource *d;
    struct world w;

    (void)state;
    world_init(&w);
    world_add_numa_node(&w);
    world_put_job(&w, job_new_numa(1, 5, "require", true));
    world_evaluate_job(&w, "job-register");
    assert_int_equal(world_count_running(&w), 1);
    assert_int_equal(alloc_get_numa_node(&w, 0), 1);
    d = alloc_get_task(&w, 0)->devices.v[0];
    assert_string_equal(d->device_ids.v[0], "b");
    world_done(&w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(required_cores_belong_to_one_node),
        cmocka_unit_test(preferred_cores_can_belong_to_several_nodes),
        cmocka_unit_test(devices_belong_to_the_node_of_the_cores),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
