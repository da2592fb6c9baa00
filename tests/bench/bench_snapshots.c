/* SPDX-License-Identifier: Apache-2.0 */
/* Measures what snapshots cost for each change, in states of different sizes.
 *
 *   bench_snapshots [allocations ...]           50000 200000 400000
 *
 * In each change, a node registers again, so the state keeps its size. The program makes
 * changes from one snapshot until the server begins the next one, and divides the cost of
 * that snapshot by their number. The disk is simulated, so the times contain no work of
 * the kernel. The largest default size needs about 6 GB of memory. */
#include "small_cluster.h"

#include "../unit/endpoints/restart.h"
#include "consensus/internal.h"
#include "fsm/snapshot/baseline.h"

#define JOB_ALLOCS 1000
#define NODE_ALLOCS 50
#define QUIET_PAUSE_NS (100 * NM_MILLISECOND)

struct snapshot_cost {
    double changes, changes_ns, log_bytes, snapshot_bytes, snapshot_ns;
    bool is_increment;
};

static struct snapshot_cost snapshot_measure_next(struct world *world, int64_t pause_ns)
{
    const struct consensus *consensus = world->server->consensus;
    int nodes = (int)store_count(world->server->store, STORE_NODES);
    struct snapshot_cost cost = { 0 };
    int64_t began_ns = processor_ns();
    uint64_t bytes_before = consensus->snap_bytes;

    while (!consensus->taking.active) {
        int64_t next_change = sim_time(world->sim) + pause_ns;

        cost.log_bytes = (double)consensus->bytes_since;
        bench_node_register(world, (int)cost.changes++ % nodes);
        while (!consensus->taking.active && sim_step(world->sim, next_change))
            nm_heap_settle();
    }
    cost.changes_ns = (double)(processor_ns() - began_ns);
    began_ns = processor_ns();
    while (consensus->taking.active || waiting)
        world_run(world, NM_SECOND);
    cost.snapshot_ns = (double)(processor_ns() - began_ns);
    cost.is_increment = world->server->baseline->increments > 0;
    cost.snapshot_bytes =
        (double)(consensus->snap_bytes - (cost.is_increment ? bytes_before : 0));
    return cost;
}

static void cost_print(struct world *world, const char *load, struct snapshot_cost cost)
{
    printf("%7zu allocations, %5.1f MB %-10s %-9s each change: %4.0f bytes of log, "
           "%5.0f bytes and %5.1f us of snapshots, %5.1f us of other work\n",
           store_count(world->server->store, STORE_ALLOCS), cost.snapshot_bytes / 1e6,
           cost.is_increment ? "increment," : "full,", load,
           cost.log_bytes / cost.changes, cost.snapshot_bytes / cost.changes,
           cost.snapshot_ns / 1e3 / cost.changes, cost.changes_ns / 1e3 / cost.changes);
    fflush(stdout);
}

static void state_measure(int allocs)
{
    struct world *world;

    world_new((void **)&world);
    world_run(world, 10 * NM_SECOND); /* the first keys are created */
    requests_measure(world, allocs / NODE_ALLOCS, bench_node_register);
    requests_measure(world, allocs / JOB_ALLOCS, small_job_register);
    world_run(world, 20 * NM_MINUTE); /* the deployments reach their deadline */
    snapshot_measure_next(world, QUIET_PAUSE_NS);
    cost_print(world, "busy", snapshot_measure_next(world, 0));
    cost_print(world, "quiet", snapshot_measure_next(world, QUIET_PAUSE_NS));
    world_restart_server(world, 0, 0);
    while (!server_is_ready(world->server))
        world_run(world, NM_SECOND);
    cost_print(world, "restarted", snapshot_measure_next(world, 0));
    world_free((void **)&world);
}

int main(int argc, char **argv)
{
    static char *const defaults[] = { "50000", "200000", "400000" };
    char *const *sizes = argc > 1 ? argv + 1 : defaults;
    int size_count = argc > 1 ? argc - 1 : (int)NM_COUNT(defaults);

    nm_log_set_level(NM_LOG_ERROR);
    count = JOB_ALLOCS;
    /* the nodes send no heartbeats */
    world_heartbeat_ns = world_failover_ns = INT64_MAX / 4;
    for (int i = 0; i < size_count; i++)
        state_measure(NM_MAX(atoi(sizes[i]), JOB_ALLOCS));
    return 0;
}
