/* SPDX-License-Identifier: Apache-2.0 */
/* Decides how this node runs the proxies of the service mesh. Jobs request a container.
 * Without a container engine, the node can run a plugin's program, with the driver exec.
 * The metadata connect.proxy_driver and connect.proxy_command replace both choices.
 *
 * Only an operator can select raw_exec: a job controls the environment and the
 * configuration of its proxy, and so gets the rights of this driver. For the same reason,
 * the automatic choice of a hardened client applies only to the namespace "default". */
#include <unistd.h>

#include "client/node/node.h"
#include "client/mesh/proxy_plugin.h"
#include "jobspec/jobspec.h"
#include "jobspec/fixed_names.h"
#include "jobspec/admission/proxy_program.h"

static bool node_has_driver(const struct client *client, const char *name)
{
    const struct driver_seen *seen =
        client->node.drivers ? nm_map_get(client->node.drivers, name) : NULL;

    return seen && seen->health == NOMAD_HEALTHY;
}

void fp_proxies(struct client *client, struct nm_node *node)
{
    const char *driver = nm_map_value(&node->meta, "connect.proxy_driver");
    const char *command = nm_map_value(&node->meta, "connect.proxy_command");
    const struct plugin *plugin = proxy_plugin_find_xds(client);
    bool is_automatic = nm_empty(driver);

    if (is_automatic) {
        if (node_has_driver(client, jobspec_standard_proxy_driver))
            return;
        driver = node_has_driver(client, jobspec_isolated_driver)
                     ? jobspec_isolated_driver
                     : NULL;
    }
    if (!driver || nm_streq(driver, jobspec_standard_proxy_driver))
        return;
    if (nm_empty(command) && plugin)
        command = plugin_fact(plugin, FACT_MESH_PROGRAM);
    if (nm_empty(command))
        return;
    command = program_find(nm_arena_of(node), command);
    if (!driver_can_run_program(client, driver, command))
        return;
    fp_attr(node, NM_PROXY_DRIVER, driver);
    fp_attr(node, NM_PROXY_COMMAND, command);
    if (is_automatic && client_is_hardened(client))
        fp_attr(node, NM_PROXY_NAMESPACE, "default");
}
