/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the module `client` on a simulated machine. Its agent is restarted or killed, and
 * the machine loses its network or its power.
 *
 * A client cannot be freed at once. A killed agent therefore stops in the usual way, but
 * with node->dead set: nothing that it does reaches the disk, a task or a server. */
#include "client/node/node.h"
#include "replaced.h"

/* Describes all hardware. The other probes of the real machine are disabled. */
void REPLACED(fp_cpu)(struct client *client, struct nm_node *node)
{
    struct nm_arena *arena = nm_arena_of(node);
    struct nm_node_resources *resources = node->node_resources;
    struct nm_topology *topology = NM_NEW(arena, nm_topology);
    struct nm_node_network_resource *network = NM_NEW(arena, nm_node_network_resource);
    struct nm_node_network_address *address = NM_NEW(arena, nm_node_network_address);
    struct nm_network_resource *legacy = NM_NEW(arena, nm_network_resource);
    nm_ints cores = { MACHINE_CORES, NM_GET_N(arena, MACHINE_CORES, int64_t) };

    for (uint32_t i = 0; i < cores.n; i++) {
        struct nm_core *core = NM_NEW(arena, nm_core);

        core->id = cores.v[i] = i;
        core->grade = true;
        core->base_speed = 1000;
        nm_list_push(arena, &topology->cores, core);
    }
    /* Memory, cores and ports are scarce, but CPU shares are not. */
    topology->override_total_compute = resources->cpu->cpu_shares = 10000;
    resources->processors->topology = topology;
    resources->cpu->total_cpu_cores = cores.n;
    resources->cpu->reservable_cpu_cores = cores;
    resources->memory->memory_mb = MACHINE_MEMORY_MB;
    resources->disk->disk_mb = 100000;
    address->family = "ipv4";
    address->alias = "default";
    address->address = legacy->ip = "192.0.2.1";
    network->mode = legacy->mode = "host";
    network->device = legacy->device = "eth0";
    nm_list_push(arena, &network->addresses, address);
    nm_list_push(arena, &resources->node_networks, network);
    nm_list_push(arena, &resources->networks, legacy);
    fp_attr(node, "kernel.name", "linux");
}

void REPLACED(network_providers_start)(struct client *client,
                                       void (*changed)(struct client *client))
{
}

void REPLACED(net_lane_work)(struct net_loop *loop, enum net_lane lane, uint64_t tenant,
                             struct nm_work *work)
{
    struct nm_env *env = &((struct machine *)loop)->node->env;

    /* Only clients have a machine as their loop. */
    assert(lane == NET_LANE_TEMPLATE || lane == NET_LANE_TASK_FILES);
    env->work(env, work);
}

/* Simulated work runs on the only thread. */
void REPLACED(net_lane_call)(struct net_loop *loop, void (*fn)(void *arg), void *arg)
{
    fn(arg);
}

static int64_t machine_read_cpu_ns(void)
{
    return 0;
}

static void machine_start_agent(struct machine *machine)
{
    struct client_options options = {
        .loop = (struct net_loop *)machine, /* Only replaced functions use it. */
        .env = &machine->node->env,
        .launcher = NM_GET(world.arena, struct launcher),
        .plugins.data_dir = MACHINE_ROOT,
        .servers = machine->caller,
        .serve = machine->serve,
        .state_dir = MACHINE_ROOT,
        .alloc_dir = MACHINE_ROOT,
        .name = machine->name,
        .node_id = machine->node_id,
        .http_addr = machine->name,
        .gc_max_allocs = world.seed % 5 ? 50 : 4,
        .template_cpu_ns = machine_read_cpu_ns,
    };
    struct nm_error error = { 0 };

    trace("%s: the agent starts", machine->name);
    if (machine->has_lost_power)
        sim_node_crash(machine->node);
    machine->node->dead = machine->has_lost_power = false;
    machine->state = AGENT_RUNNING;
    machine->start_at = world_now();
    options.launcher->machine = machine;
    nm_map_set(world.arena, &options.options, "fingerprint.allowlist", "cpu,nomad");
    nm_map_set(world.arena, &options.meta, "rack", machine->rack);
    if (client_new(&options, &machine->client, &error) < 0 ||
        client_start(machine->client, &error) < 0)
        violation("%s does not start: %s", machine->name, error.what);
}

static void machine_on_agent_stopped(void *arg)
{
    struct machine *machine = arg;

    machine->state = AGENT_DOWN;
}

void machine_stop_agent(struct machine *machine)
{
    int longest_ms = random_chance(0.5) ? 3000 : 30000;

    if (machine->state != AGENT_RUNNING)
        return;
    machine->state = AGENT_STOPPING;
    machine->start_at = world_now() + random_delay(500, longest_ms);
    client_stop(nm_take(&machine->client), false, machine_on_agent_stopped, machine);
}

static void machine_cut_power(struct machine *machine)
{
    machine->node->dead = machine->has_lost_power = true;
    machine_stop_agent(machine);
    for (EACH_PROCESS (process)) {
        if (process->machine != machine)
            continue;
        process->is_interrupted |= !process->ended_at;
        process_end(process, OUTCOME_KILLED);
        /* Supervisors keep the results of batch work on disk. */
        process->is_forgotten |= !nm_has_suffix(process->version->job->type, "batch");
    }
}

static void machine_fail(void *arg)
{
    struct machine *machine = arg;

    switch (random_between(0, 3)) {
    case 0:
        trace("%s: the agent stops", machine->name);
        machine_stop_agent(machine);
        break;
    case 1:
        trace("%s: the agent is killed", machine->name);
        machine->node->dead = true;
        machine_stop_agent(machine);
        break;
    case 2:
        trace("%s: the power fails", machine->name);
        machine_cut_power(machine);
        break;
    default:
        machine->cut_until = world_now() + random_delay(1000, 30000);
        trace("%s: the network fails for %d s", machine->name,
              (int)((machine->cut_until - world_now()) / NM_SECOND));
    }
}

void machine_tick(struct machine *machine)
{
    bool has_joined = machine->plugins != NULL;

    if (has_joined && !machine_is_reachable(machine))
        world.disturbed_at = world_now();
    if (machine->state == AGENT_DOWN && world_now() >= machine->start_at)
        machine_start_agent(machine);
    /* The node has a fixed ID, so it cannot register again if it loses its new secret. */
    else if (world.faults && world_now() > machine->start_at + 2 * NM_SECOND &&
             random_chance(0.004))
        world_after(sim_between(world.sim, 0, TICK_NS), machine_fail, machine);
}

void machine_open(struct machine *machine)
{
    int number = (int)(machine - world.machines);

    machine->name = TEXT("m%d", number);
    machine->rack = number < 2 ? "a" : "b";
    machine->node = sim_node_new(world.sim, 10 + number);
    machine->node->env.fs.mkdir(&machine->node->env, ".", 0700);
    machine->files = nm_map_new();
    machine->serve = rpc_server_new(&world.outside->env);
    nm_rng_uuid(sim_rng(world.sim), machine->node_id);
    uplink_init(machine);
    if (number && (world.is_crowded || random_chance(0.3)))
        machine->start_at = world_now() + random_delay(20000, 70000);
}

void machine_close(struct machine *machine)
{
    if (machine->state != AGENT_DOWN)
        violation("the agent of %s does not stop", machine->name);
    rpc_caller_free(machine->caller);
    rpc_server_free(machine->uplink);
    rpc_server_free(machine->serve);
    nm_map_free(machine->files);
}

struct machine *machine_find(const char *node_id)
{
    for (EACH_MACHINE (machine))
        if (nm_streq(machine->node_id, node_id))
            return machine;
    violation("no machine has the node %s", node_id);
}
