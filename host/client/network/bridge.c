/* SPDX-License-Identifier: Apache-2.0 */
/* Lets the launcher restore deleted firewall rules of the bridge, of CNI networks and of
 * the source ports of containers (bridge.h). */
#include "client/network/bridge.h"

#include "client/network/network.h"
#include "plugin/facts.h"

/* The client polls the rules, because the legacy form of iptables reports no changes. */
#define RULES_CHECK_INTERVAL_NS (10 * NM_SECOND)

static bool network_mode_is_used(const struct client *client, const char *part)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        const struct alloc_runner *alloc = iter.val;

        if (alloc->phase != ALLOC_DEAD && alloc->network && alloc->tg->networks.n &&
            nm_find_text(nm_s(NM_AT(nm_network_resource, alloc->tg->networks, 0)->mode),
                         part))
            return true;
    }
    return false;
}

bool bridge_task_needs_source_ports(const struct task_runner *task)
{
    const struct client *client = task->alloc->client;
    const struct nm_network_resource *network = alloc_network_config(task->alloc);
    const struct plugin *driver;

    if (!client->plugins || !client_is_hardened(client))
        return false;
    if (network && network_mode_has_plugin(network->mode)) /* any plugin can delegate */
        return true;
    driver = plugins_find(client->plugins, NOMAD_DRIVER, task->task->driver);
    if (!driver || plugin_has_fact(driver, FACT_ISOLATION, "elsewhere"))
        return false;
    /* A driver that has not described itself yet could run containers. */
    return !plugin_is_described(driver) ||
           plugin_driver_isolation(driver) == NOMAD_FS_IMAGE;
}

static bool source_ports_are_needed(const struct client *client)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        const struct alloc_runner *alloc = iter.val;

        for (size_t i = 0; i < alloc->tasks_n; i++) {
            const struct task_runner *task = alloc->tasks[i];

            /* Before the hooks of the first container, the rules do not exist yet. */
            if (task->st > TASK_PRESTART && task->st != TASK_DEAD &&
                bridge_task_needs_source_ports(task))
                return true;
        }
    }
    return false;
}

static void source_ports_on_checked(const struct launcher_answer *answer, void *arg)
{
    (void)arg;
    /* The start of each container reports a failure (hook_firewall.c). */
    if (answer->code == 0 && answer->n)
        log_warn(CLIENT_LOG,
                 "firewall rules for the source ports of containers were missing, and "
                 "were restored",
                 NULL);
}

static void bridge_on_rules_checked(const struct launcher_answer *answer, void *arg)
{
    (void)arg;
    if (answer->code < 0 && answer->code != -ECANCELED)
        log_warn(CLIENT_LOG, "cannot restore the firewall rules of a network", "reason",
                 answer->error, NULL);
    else if (answer->n)
        log_warn(CLIENT_LOG,
                 "firewall rules of a network were missing, and were restored; "
                 "load your own rules of the chain NOMAD-ADMIN again",
                 NULL);
}

static void bridge_check_rules(void *arg)
{
    struct client *client = arg;
    const struct launcher_network all = { .name = "",
                                          .bridge = client->o.bridge_name,
                                          .is_hardened = client_is_hardened(client) };
    const char *const none[] = { NULL };
    const struct launcher_delegation all_networks = { .netns = "",
                                                      .network = "",
                                                      .config_dir = "",
                                                      .path = "",
                                                      .args = none,
                                                      .ports = none };

    if (network_mode_is_used(client, "/")) /* any plugin can delegate */
        launcher_delegate_netns(client->launcher, &all_networks, bridge_on_rules_checked,
                                NULL);
    if (network_mode_is_used(client, "bridge"))
        launcher_create_netns(client->launcher, &all, bridge_on_rules_checked, NULL);
    if (source_ports_are_needed(client))
        launcher_restrict_source_ports(client->launcher, source_ports_on_checked, NULL);
    bridge_watch_start(client);
}

void bridge_watch_start(struct client *client)
{
    env_timer(client->env, &client->bridge_timer, RULES_CHECK_INTERVAL_NS,
              bridge_check_rules, client);
}

void bridge_watch_stop(struct client *client)
{
    env_timer_cancel(client->env, &client->bridge_timer);
}
