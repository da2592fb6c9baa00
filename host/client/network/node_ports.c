/* SPDX-License-Identifier: Apache-2.0 */
/* Lists the ports of the node that allocations have, and reports them to the launcher,
 * which denies them to other namespaces (executor/isolation/held_ports.h). */
#include "client/network/network.h"

static void node_ports_add(nm_list *ports, struct nm_arena *arena, const char *address,
                           int64_t number, bool ignores_collision)
{
    struct node_port *port = NM_GET_N(arena, 1, struct node_port);

    port->name = nm_arena_printf(arena, "%s:%lld", nm_s(address), (long long)number);
    port->address = nm_s(address);
    port->number = number;
    port->ignores_collision = ignores_collision;
    if (number)
        nm_list_push(arena, ports, port);
}

/* Adds the ports in the block resources { network } of a task. */
static void node_ports_add_task(nm_list *ports, struct nm_arena *arena,
                                const struct nm_allocated_task_resources *task)
{
    for (uint32_t i = 0; task && i < task->networks.n; i++) {
        const struct nm_network_resource *network = task->networks.v[i];
        const nm_list *lists[] = { &network->reserved_ports, &network->dynamic_ports };

        for (size_t list = 0; list < NM_COUNT(lists); list++)
            for (uint32_t j = 0; j < lists[list]->n; j++) {
                const struct nm_port *port = lists[list]->v[j];

                node_ports_add(ports, arena, network->ip, port->value,
                               port->ignore_collision);
            }
    }
}

nm_list alloc_list_ports(const struct alloc_runner *alloc, struct nm_arena *arena)
{
    const struct nm_allocated_resources *resources = alloc->alloc->allocated_resources;
    nm_list ports = { 0 };

    if (!resources)
        return ports;
    for (uint32_t i = 0; resources->shared && i < resources->shared->ports.n; i++) {
        const struct nm_allocated_port_mapping *port = resources->shared->ports.v[i];

        node_ports_add(&ports, arena, port->host_ip, port->value, port->ignore_collision);
    }
    for (uint32_t i = 0; i < resources->tasks.n; i++)
        node_ports_add_task(&ports, arena, resources->tasks.v[i]);
    return ports;
}

/* Appends the lines of an allocation, and adds its port numbers to `taken`. An allocation
 * that holds no ports yet gets only numbers that are not taken. */
static void alloc_format_ports(struct alloc_runner *alloc, struct nm_map *taken,
                               struct nm_buf *lines, struct nm_arena *arena)
{
    nm_list ports = alloc_list_ports(alloc, arena);

    for (uint32_t i = 0; i < ports.n; i++) {
        const struct node_port *port = ports.v[i];
        const char *number = nm_arena_printf(arena, "%lld", (long long)port->number);

        if (!nm_map_put(taken, number, alloc) || alloc->holds_ports)
            nm_buf_printf(lines, "%s %s %s\n", number, alloc->alloc->namespace,
                          port->address);
    }
}

void node_ports_send(const struct client *client, const char *namespace, launcher_cb *cb,
                     void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_map_freep) struct nm_map *taken = nm_map_new();
    _cleanup_(nm_buf_done) struct nm_buf lines = { 0 };

    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);)
        if (((struct alloc_runner *)iter.val)->holds_ports)
            alloc_format_ports(iter.val, taken, &lines, arena);
    /* Without the allocations that wait, a port would be free during an update. */
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        struct alloc_runner *alloc = iter.val;

        if (!alloc->holds_ports && alloc->phase < ALLOC_DEAD)
            alloc_format_ports(alloc, taken, &lines, arena);
    }
    launcher_set_held_ports(client->launcher, client->node.id, namespace,
                            nm_buf_cstr(&lines), cb, arg);
}

static void node_ports_on_updated(const struct launcher_answer *answer, void *arg)
{
    (void)arg;
    /* If the launcher cannot use BPF at all, the events of tasks report this. */
    if (answer->code < 0 && answer->code != -ECANCELED && answer->code != -EPERM &&
        answer->code != -ENOSYS)
        log_warn(CLIENT_LOG, "cannot deny ports to other namespaces", "reason",
                 answer->error, NULL);
}

void node_ports_update(const struct alloc_runner *alloc)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    if (client_is_hardened(alloc->client) && alloc_list_ports(alloc, arena).n)
        node_ports_send(alloc->client, "", node_ports_on_updated, NULL);
}

void node_ports_restore(const struct client *client)
{
    if (client_is_hardened(client))
        node_ports_send(client, "", node_ports_on_updated, NULL);
}

void node_ports_update_weights(const struct task_runner *task)
{
    const struct alloc_runner *alloc = task->alloc;

    if (!alloc->detached && client_is_hardened(alloc->client) && task->plugin &&
        plugin_driver_sets_cores(task->plugin))
        node_ports_send(alloc->client, "", node_ports_on_updated, NULL);
}
