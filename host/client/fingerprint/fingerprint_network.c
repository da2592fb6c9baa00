/* SPDX-License-Identifier: Apache-2.0 */
/* Probes the network. One interface, chosen by the configuration or by the default route,
 * provides the addresses on which ports are published. */
#include <limits.h>
#include <sys/utsname.h>
#include <unistd.h>

#include "base/ip.h"
#include "base/node_attributes.h"
#include "client/network/network.h"
#include "client/network/providers.h"
#include "client/fingerprint/warnings.h"
#include "client/node/node.h"

static int64_t iface_speed(struct client *client, const char *dev)
{
    char path[128], text[32];
    int64_t v;

    if (client->o.network_speed_mbits > 0)
        return client->o.network_speed_mbits;
    snprintf(path, sizeof path, "/sys/class/net/%s/speed", dev);
    if (fp_read(path, text, sizeof text) == 0 && nm_parse_i64(text, &v) == 0 && v > 0)
        return v;
    return 1000;
}

static bool ip_is_link_local(const struct nm_ip *ip)
{
    return ip->width == 128 && ip->addr >> 118 == 0xfe80 >> 6;
}

/* ---- host networks ----------------------------------------------------------------- */

static bool ip_is_in_any(const char *cidrs, const struct nm_ip *ip)
{
    struct nm_ip net;
    char one[NM_IP_TEXT + 1];

    while (*cidrs) {
        size_t n = strcspn(cidrs, ",");

        snprintf(one, sizeof one, "%.*s", (int)n, cidrs);
        if (nm_ip_parse(one, &net) == 0 && nm_ip_contains(&net, ip))
            return true;
        cidrs += n + (cidrs[n] == ',');
    }
    return false;
}

/* Returns true if the address belongs to a host network: it must match the network's cidr
 * and its interface, if they are set. */
static bool host_network_contains(const struct nm_client_host_network_config *config,
                                  const struct nm_iface *iface)
{
    struct nm_ip alone = iface->ip;

    alone.bits = alone.width;
    return (nm_empty(config->interface) || nm_streq(config->interface, iface->name)) &&
           (nm_empty(config->cidr) || ip_is_in_any(config->cidr, &alone));
}

static void network_add_address(struct nm_node *node, struct nm_node_network_resource *nn,
                                const struct nm_iface *iface, const char *alias,
                                const char *reserved_ports)
{
    struct nm_arena *arena = nm_arena_of(node);
    struct nm_node_network_address *addr = NM_NEW(arena, nm_node_network_address);
    char ip[NM_IP_TEXT];

    nm_ip_text(&iface->ip, ip);
    addr->family = iface->ip.width == 128 ? "ipv6" : "ipv4";
    addr->alias = nm_arena_str(arena, alias);
    addr->address = nm_arena_str(arena, ip);
    addr->reserved_ports = nm_arena_str(arena, nm_s(reserved_ports));
    nm_list_push(arena, &nn->addresses, addr);
}

/* Adds the node's interface to node_resources->networks, the list that older schedulers
 * read. */
static void node_add_host_network(struct nm_node *node, const struct nm_iface *iface,
                                  int64_t speed)
{
    struct nm_arena *arena = nm_arena_of(node);
    struct nm_network_resource *net = NM_NEW(arena, nm_network_resource);
    char ip[NM_IP_TEXT];

    nm_ip_text(&iface->ip, ip);
    net->ip = nm_arena_str(arena, ip);
    net->mode = "host";
    net->device = nm_arena_str(arena, iface->name);
    net->cidr = nm_arena_printf(arena, "%s/%d", ip, iface->ip.width);
    net->mbits = speed;
    if (!nm_map_value(&node->attributes, "unique.network.ip-address"))
        fp_attr(node, "unique.network.ip-address", ip);
    nm_list_push(arena, &node->node_resources->networks, net);
}

static struct nm_node_network_resource *node_get_network(struct client *client,
                                                         struct nm_node *node,
                                                         const struct nm_iface *iface)
{
    struct nm_arena *arena = nm_arena_of(node);
    nm_list *all = &node->node_resources->node_networks;
    struct nm_node_network_resource *nn;

    if (all->n) { /* addresses are sorted by interface */
        nn = all->v[all->n - 1];
        if (nm_streq(nn->device, iface->name))
            return nn;
    }
    nn = NM_NEW(arena, nm_node_network_resource);
    nn->mode = "host";
    nn->device = nm_arena_str(arena, iface->name);
    nn->speed = iface_speed(client, iface->name);
    nn->mac_address =
        nm_streq(iface->mac, "00:00:00:00:00:00") ? "" : nm_arena_str(arena, iface->mac);
    nm_list_push(arena, all, nn);
    return nn;
}

/* Moves addresses of the preferred family to the front, because the first one is the
 * node's address. */
static void ifaces_sort_by_family(const struct client *client, struct nm_ifaces *host)
{
    int width = nm_streq(client->o.address_family, "ipv6")   ? 128
                : nm_streq(client->o.address_family, "ipv4") ? 32
                                                             : 0;

    for (size_t i = 1; width && i < host->n; i++) /* stable, within an interface */
        for (size_t k = i;
             k > 0 && nm_streq(host->v[k - 1].name, host->v[k].name) &&
             host->v[k].ip.width == width && host->v[k - 1].ip.width != width;
             k--) {
            struct nm_iface iface = host->v[k];

            host->v[k] = host->v[k - 1];
            host->v[k - 1] = iface;
        }
}

/* Returns true if the bridge module is loaded, built in, or can be loaded. */
static bool kernel_has_bridges(void)
{
    static const char *const lists[] = { "modules.builtin", "modules.dep" };
    struct utsname utsname;
    char line[4096], path[PATH_MAX];

    if (access("/sys/module/bridge", F_OK) == 0)
        return true;
    for (size_t i = 0; i < NM_COUNT(lists) && uname(&utsname) == 0; i++) {
        _cleanup_(nm_fclosep) FILE *file = NULL;

        snprintf(path, sizeof path, "/lib/modules/%s/%s", utsname.release, lists[i]);
        file = fopen(path, "re");
        while (file && fgets(line, sizeof line, file))
            if (strstr(line, "/bridge.ko"))
                return true;
    }
    return false;
}

/* Stores why the node does not support a network mode. The scheduler shows the reason for
 * jobs that need it. */
static void node_add_missing_mode(struct nm_node *node, const char *mode,
                                  const char *reason)
{
    fp_attr(node, nm_arena_printf(nm_arena_of(node), "nomad.network.missing.%s", mode),
            reason);
}

/* Adds a network mode that groups can request. */
static void node_add_network_mode(struct nm_node *node, const char *mode)
{
    struct nm_arena *arena = nm_arena_of(node);
    struct nm_network_resource *old = NM_NEW(arena, nm_network_resource);
    struct nm_node_network_resource *nn = NM_NEW(arena, nm_node_network_resource);

    old->mode = nn->mode = mode;
    nm_list_push(arena, &node->node_resources->networks, old);
    nm_list_push(arena, &node->node_resources->node_networks, nn);
}

/* Adds the network mode "bridge", which the client implements itself. For this mode,
 * servers require the CNI programs with which Nomad's clients create their bridge. The
 * node therefore reports version 1.0 of these programs, because the client does their
 * work. */
void fp_bridge(struct client *client, struct nm_node *node)
{
    static const char *const programs[] = { "bridge", "firewall", "host-local",
                                            "loopback", "portmap" };
    const char *reason = launcher_bridge_error(client->launcher);

    if (!kernel_has_bridges()) {
        node_add_missing_mode(node, "bridge", "the kernel has no module 'bridge'");
        return;
    }
    fp_attr(node, "nomad.bridge.hairpin_mode",
            client->o.bridge_hairpin ? "true" : "false");
    fp_attr(node, "nomad.bridge.ipv6",
            nm_empty(client->o.bridge_net6) ? "false" : "true");
    if (reason) {
        if (!client->bridge_error_logged)
            log_info(CLIENT_LOG,
                     "this node does not support task groups with a network "
                     "of mode 'bridge'",
                     "reason", reason, NULL);
        client->bridge_error_logged = true;
        node_add_missing_mode(node, "bridge", reason);
        return;
    }
    node_add_network_mode(node, "bridge");
    for (size_t i = 0; i < NM_COUNT(programs); i++)
        fp_attr(node,
                nm_arena_printf(nm_arena_of(node), "plugins.cni.version.%s", programs[i]),
                "1.0.0");
    /* Jobs with transparent_proxy require this version of the CNI program consul-cni. */
    fp_attr(node, "plugins.cni.version.consul-cni", "1.4.2");
}

static void node_add_plugin_network(const char *mode,
                                    const struct listed_network *network, void *node)
{
    struct nm_arena *arena = nm_arena_of(node);

    if (*network->problem)
        node_add_missing_mode(
            node, mode,
            nm_arena_printf(arena, "%s %s", network->source, network->problem));
    else
        node_add_network_mode(node, nm_arena_str(arena, mode));
}

void fp_plugin_networks(struct client *client, struct nm_node *node)
{
    network_providers_visit(client, node_add_plugin_network, node);
}

/* Lets the scheduler avoid the ports that stay retained for more than a moment. */
static void node_add_retained_ports(const struct client *client, struct nm_node *node,
                                    struct nm_arena *arena)
{
    nm_list ports = retained_ports_list(client, arena);

    for (uint32_t i = 0; i < ports.n; i++) {
        const struct retained_port *retained = ports.v[i];
        const char *key = nm_arena_printf(
            arena, NM_RETAINED_PORTS_FORMAT,
            nm_crc32c(0, retained->namespace, strlen(retained->namespace)));
        const char *earlier = nm_map_value(&node->attributes, key);

        if (retained->cause)
            fp_attr(node, key,
                    nm_arena_printf(arena, "%s%s%lld", nm_s(earlier), earlier ? "," : "",
                                    (long long)retained->port.number));
    }
}

void fp_network(struct client *client, struct nm_node *node)
{
    _cleanup_(nm_arena_freep) struct nm_arena *own_arena = nm_arena_new();
    const nm_list none = { 0 },
                  *named = client->o.host_networks ? client->o.host_networks : &none;
    const char *dev = client->o.network_interface;
    struct nm_ifaces host;

    if (!client_assigns_ports_per_address(client))
        fp_attr(node, "nomad.ports.per_address", "false");
    node_add_retained_ports(client, node, own_arena);
    nm_ifaces_read(own_arena, &host);
    ifaces_sort_by_family(client, &host);
    if (nm_empty(dev))
        dev = nm_empty(host.route) ? "lo" : host.route;
    for (size_t i = 0; i < host.n; i++) {
        const struct nm_iface *iface = &host.v[i];

        if (ip_is_link_local(&iface->ip))
            continue;
        for (uint32_t k = 0; k < named->n; k++) {
            const struct nm_client_host_network_config *config =
                NM_AT(nm_client_host_network_config, *named, k);

            if (host_network_contains(config, iface))
                network_add_address(node, node_get_network(client, node, iface), iface,
                                    config->name, config->reserved_ports);
        }
        if (nm_streq(iface->name, dev)) {
            node_add_host_network(node, iface, iface_speed(client, dev));
            network_add_address(node, node_get_network(client, node, iface), iface,
                                "default", "");
        }
    }
}

void fp_network_warn_of_interface(const struct client *client)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *names = "", *last = "";
    struct nm_ifaces host;

    if (nm_empty(client->o.network_interface))
        return;
    nm_ifaces_read(arena, &host); /* the addresses of an interface are adjacent */
    for (size_t i = 0; i < host.n; i++) {
        const struct nm_iface *iface = &host.v[i];

        if (ip_is_link_local(&iface->ip) || nm_streq(iface->name, last))
            continue;
        if (nm_streq(iface->name, client->o.network_interface))
            return;
        names = nm_arena_printf(arena, "%s%s%s", names, *names ? ", " : "", iface->name);
        last = iface->name;
    }
    log_warn(CLIENT_LOG,
             "the interface in client.network_interface does not exist or has no IP "
             "address, so the node has no default address for ports",
             "interface", client->o.network_interface, "usable_interfaces",
             *names ? names : "none", NULL);
}
