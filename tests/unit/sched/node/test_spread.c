/* SPDX-License-Identifier: Apache-2.0 */
/* Tests where a spread without targets places replacements. */
#include "world.h"

/* Adds `n` nodes to each of the racks a, b and c. Their IDs are "a0", "a1", and so on. */
static void world_add_racks(struct world *world, int n)
{
    for (int i = 0; i < 3 * n; i++) {
        char rack[] = { (char)('a' + i % 3), '\0' }, id[16];
        struct nm_node *node;

        snprintf(id, sizeof id, "%s%d", rack, i / 3);
        node = node_new(id);
        /* Small nodes have the better fit. */
        node->node_resources->cpu->cpu_shares = i % 3 == 1 ? 8000 : 16000;
        nm_map_set(nm_arena_of(node), &node->meta, "rack", rack);
        world_put_node(world, node);
    }
}

static void world_run_spread_job(struct world *world, const char *attribute,
                                 int64_t count)
{
    struct nm_job *job = job_new("service", count);
    struct nm_spread *spread = NM_NEW(nm_arena_of(job), nm_spread);

    spread->attribute = attribute;
    spread->weight = 100;
    nm_list_push(nm_arena_of(job), &job->spreads, spread);
    job_task(job)->resources->cpu = 100;
    job_task(job)->resources->memory_mb = 64;
    job_add_reschedule(job, 0, true, 0);
    world_put_job(world, job);
    world_evaluate_job(world, "job-register");
}

/* Returns the allocations in a rack of `n` nodes. *most becomes at least the number on
 * its fullest node. */
static int world_count_in_rack(struct world *world, char rack, int n, int *most)
{
    int sum = 0;

    for (int i = 0; i < n; i++) {
        char id[16];

        snprintf(id, sizeof id, "%c%d", rack, i);
        sum += world_count_on_node(world, id);
        *most = NM_MAX(*most, world_count_on_node(world, id));
    }
    return sum;
}

/* If the lost rack counted as the least used one, both other racks would have the score
 * -1 whatever they hold, and the fit would send all replacements to rack b. */
static void replacements_for_a_lost_rack_are_spread(void **state)
{
    struct world world;
    int most = 0;

    (void)state;
    world_init(&world);
    world_add_racks(&world, 1);
    world_run_spread_job(&world, "${meta.rack}", 18);
    assert_int_equal(world_count_in_rack(&world, 'a', 1, &most), 6);
    world_set_node_status(&world, "a0", "down");
    world_evaluate_job(&world, "node-update");
    assert_int_equal(world_count_in_rack(&world, 'b', 1, &most), 9);
    assert_int_equal(world_count_in_rack(&world, 'c', 1, &most), 9);
    world_done(&world);
}

static void rescheduling_keeps_racks_even(void **state)
{
    struct world world;
    int most = 0;

    (void)state;
    world_init(&world);
    world_add_racks(&world, 10);
    world_run_spread_job(&world, "${meta.rack}", 30);
    world_report_all(&world, "failed");
    world_evaluate_job(&world, "alloc-failure");
    for (char rack = 'a'; rack != 'd'; rack++)
        assert_int_equal(world_count_in_rack(&world, rack, 10, &most), 10);
    assert_in_range(most, 1, 3);
    world_done(&world);
}

/* With one value, the spread scores -1 on every node. The anti-affinity of a large group
 * is closer to 0, so it raises the mean of a node that already runs the group. */
static void spread_over_one_value_stacks_allocs(void **state)
{
    struct world world;
    int most = 0;

    (void)state;
    world_init(&world);
    world_add_racks(&world, 10);
    world_run_spread_job(&world, "${node.datacenter}", 16);
    world_count_in_rack(&world, 'b', 10, &most);
    assert_int_equal(most, 11);
    world_done(&world);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(replacements_for_a_lost_rack_are_spread),
        cmocka_unit_test(rescheduling_keeps_racks_even),
        cmocka_unit_test(spread_over_one_value_stacks_allocs),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
