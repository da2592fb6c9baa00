/* SPDX-License-Identifier: Apache-2.0 */
/* Decides where the checks of a job can reach the node and its containers.
 *
 * A check starts in the network of the node, and the job chooses its address, method and
 * body. Services of the node, and its firewall, often trust such local requests. So a
 * hardened client allows them only to groups that can use the node's network anyway. */
#include "base/destination.h"
#include "base/route.h"
#include "client/network/network.h"
#include "client/services/services.h"
#include "client/task/task.h"
#include "client/task/task_run.h"
#include "jobspec/admission/governance.h"

/* Returns true only if the servers refuse the task in a namespace without the network
 * mode "host" (governance.c). The result does not depend on the state of the driver. */
static bool task_can_use_node_network(const struct task_runner *task)
{
    const struct nm_network_resource *network = alloc_network_config(task->alloc);
    int64_t traits = task_get_driver_traits(task);

    if (!(traits & DRIVER_IS_KNOWN) || traits & DRIVER_RUNS_ELSEWHERE)
        return false;
    if (jobspec_task_implies_host_mode(task->alloc->tg, task->task))
        return true;
    if (network)
        return nm_empty(network->mode) || nm_streq(network->mode, "host");
    return !(traits & DRIVER_HAS_OWN_NETWORK);
}

bool alloc_has_confined_checks(const struct alloc_runner *alloc)
{
    if (client_allows_metadata(alloc->client, alloc->alloc->namespace))
        return false;
    for (size_t i = 0; i < alloc->tasks_n; i++)
        if (task_can_use_node_network(alloc->tasks[i]))
            return false;
    return true;
}

static bool address_equals(const char *text, const struct nm_ip *ip)
{
    struct nm_ip parsed;

    return nm_ip_parse(nm_s(text), &parsed) == 0 && nm_ip_contains(&parsed, ip);
}

/* Returns the label of the group's port at this address, or NULL. The ports in the
 * resources of a task do not count, because the node does not forward them. */
static const char *alloc_find_port_label(const struct alloc_runner *alloc,
                                         const struct nm_ip *ip, int port)
{
    const struct nm_allocated_resources *resources = alloc->alloc->allocated_resources;
    uint32_t count = resources && resources->shared ? resources->shared->ports.n : 0;

    for (uint32_t i = 0; i < count; i++) {
        const struct nm_allocated_port_mapping *mapping = resources->shared->ports.v[i];

        if (mapping->value == port && address_equals(mapping->host_ip, ip))
            return mapping->label;
    }
    return NULL;
}

/* Returns true if the network of the group forwards its ports at this address. Forwarding
 * keeps the address family, so the group needs an address of the same family. */
static bool alloc_forwards_address(const struct alloc_runner *alloc,
                                   const struct nm_ip *ip)
{
    const struct nm_alloc_network_status *network = alloc->network;

    return network && !alloc->lacks_forwarding &&
           !nm_empty(ip->width == 128 ? network->address_ipv6 : network->address);
}

/* Returns true if the connection leads to a task. A reserved port is not enough: if
 * nothing forwards it, a service of the node can listen there. */
static bool alloc_receives_connection(const struct alloc_runner *alloc,
                                      const struct nm_ip *ip, int port)
{
    const char *label = alloc_find_port_label(alloc, ip, port);

    if (label && alloc_forwards_address(alloc, ip))
        return true;
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        const struct task_runner *task = alloc->tasks[i];
        bool has_address = task->has_network && !nm_empty(task->network.ip);
        bool always_publishes = task_get_driver_traits(task) & DRIVER_ALWAYS_PUBLISHES;

        /* An engine starts a container only if its published ports are unused. */
        if (label && task_runner_accepts_requests(task) &&
            jobspec_task_publishes_port(alloc->tg, task->task, label, has_address,
                                        always_publishes))
            return true;
        /* Another orchestrator can run a task in the network of this machine. */
        if (task->has_network && task_runs_elsewhere(task) &&
            address_equals(task->network.ip, ip))
            return true;
    }
    return false;
}

/* Returns 1 if the address is behind this link, 0 if it is not, or a negative code. */
static int address_uses_link(const char *text, int link, struct nm_error *reterr)
{
    struct nm_route route;
    struct nm_ip ip;

    if (nm_ip_parse(nm_s(text), &ip) < 0)
        return 0;
    return nm_route_find(&ip, &route, reterr) < 0 ? reterr->code : route.link == link;
}

/* Does the same for the addresses of a group and its tasks. Another orchestrator has its
 * own rules for the connections between its tasks, so these do not count. */
static int alloc_uses_link(const struct alloc_runner *alloc, int link,
                           struct nm_error *reterr)
{
    const struct nm_alloc_network_status *network = alloc->network;
    int code = network ? address_uses_link(network->address, link, reterr) : 0;

    if (code == 0 && network)
        code = address_uses_link(network->address_ipv6, link, reterr);
    for (size_t i = 0; code == 0 && i < alloc->tasks_n; i++) {
        const struct task_runner *task = alloc->tasks[i];

        if (task->has_network && !task_runs_elsewhere(task))
            code = address_uses_link(task->network.ip, link, reterr);
    }
    return code;
}

int alloc_check_destination(const struct alloc_runner *alloc,
                            const struct sockaddr *address, struct nm_error *reterr)
{
    struct nm_ip ip = nm_destination_get_ip(address);
    int port = nm_destination_get_port(address);
    struct nm_route route = { .is_local = true };
    bool is_loopback = nm_destination_is_loopback(&ip);
    char text[NM_IP_TEXT];

    if (!alloc_has_confined_checks(alloc) || alloc_receives_connection(alloc, &ip, port))
        return 0;
    if (!is_loopback && nm_route_find(&ip, &route, reterr) < 0)
        return reterr->code;
    if (route.link) {
        int is_member = alloc_uses_link(alloc, route.link, reterr);

        if (is_member)
            return NM_MIN(is_member, 0);
        return nm_route_check(&ip, nm_s(alloc->client->o.plugins.allowed_networks),
                              reterr);
    }
    /* The public URL of a service can lead to a proxy on the same node. */
    if (!route.is_local || (!is_loopback && (port == 80 || port == 443)))
        return 0;
    nm_ip_text(&ip, text);
    return nm_fail(reterr, -EPERM,
                   "checks of this group cannot request the node's port %d at %s: use a "
                   "port that is forwarded to the group, and with a named network_mode "
                   "a dynamic port. The operator can allow it with the client's "
                   "option \"metadata.namespaces\"",
                   port, text);
}
