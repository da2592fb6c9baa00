/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which ports a group shares with other namespaces.
 *
 * The scheduler and the client must agree: if the scheduler shares a port that the client
 * does not share, one namespace waits for the other without end. Both therefore read the
 * job, because an update in place does not change the assigned ports. */
#include "jobspec/jobspec.h"

bool jobspec_group_has_own_network(const struct nm_task_group *group)
{
    const char *mode =
        group->networks.n ? NM_AT(nm_network_resource, group->networks, 0)->mode : NULL;

    return nm_streq(mode, "none") || nm_streq(mode, "bridge") || strchr(nm_s(mode), '/');
}

static void networks_list_static_ports(const nm_list *networks, nm_list *ports,
                                       struct nm_arena *arena)
{
    for (uint32_t i = 0; i < networks->n; i++) {
        const struct nm_network_resource *network = networks->v[i];

        for (uint32_t k = 0; k < network->reserved_ports.n; k++)
            nm_list_push(arena, ports, network->reserved_ports.v[k]);
    }
}

/* Sorts by number. Among equal numbers, the ports without ignore_collision come first. */
static int port_compare(const void *left, const void *right)
{
    const struct nm_port *first = *(struct nm_port *const *)left;
    const struct nm_port *second = *(struct nm_port *const *)right;

    if (first->value != second->value)
        return first->value < second->value ? -1 : 1;
    return first->ignore_collision - second->ignore_collision;
}

struct jobspec_port_sharing
jobspec_group_get_port_sharing(const struct nm_task_group *group, struct nm_arena *arena)
{
    struct jobspec_port_sharing sharing = { 0 };
    nm_list ports = { 0 };

    if (!group)
        return sharing;
    networks_list_static_ports(&group->networks, &ports, arena);
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];

        if (task->resources)
            networks_list_static_ports(&task->resources->networks, &ports, arena);
    }
    for (uint32_t i = 0; i < ports.n; i++)
        sharing.ignores_collisions |= NM_AT(nm_port, ports, i)->ignore_collision;
    if (!sharing.ignores_collisions || jobspec_group_has_own_network(group))
        return sharing;
    qsort(ports.v, ports.n, sizeof *ports.v, port_compare);
    sharing.numbers.v = NM_GET_N(arena, ports.n, int64_t);
    for (uint32_t i = 0; i < ports.n; i++) {
        const struct nm_port *port = ports.v[i];

        if (port->ignore_collision &&
            (i == 0 || NM_AT(nm_port, ports, i - 1)->value != port->value))
            sharing.numbers.v[sharing.numbers.n++] = port->value;
    }
    return sharing;
}

static int number_compare(const void *left, const void *right)
{
    int64_t first = *(const int64_t *)left, second = *(const int64_t *)right;

    return (first > second) - (first < second);
}

bool jobspec_port_is_shared(const struct jobspec_port_sharing *sharing, int64_t number)
{
    return sharing->numbers.n && bsearch(&number, sharing->numbers.v, sharing->numbers.n,
                                         sizeof number, number_compare);
}
