/* SPDX-License-Identifier: Apache-2.0 */
/* Chooses how this node runs the proxies of the cluster's own service mesh: Envoy if the
 * node has it, otherwise nomad-proxy, with the driver exec. The metadata
 * connect.proxy_driver and connect.proxy_command replace these choices, and
 * connect.use_envoy = "false" ignores Envoy.
 *
 * Only an operator can select raw_exec: the other tasks of the job can change folders
 * that the proxy uses, and could thus misuse the proxy's access to the node. */
#include "client/mesh/mesh.h"

#define OWN_PROGRAM "nomad-proxy"

bool driver_can_run_program(const struct client *c, const char *driver,
                            const char *program)
{
    const struct driver_seen *d =
        c->node.drivers ? nm_map_get(c->node.drivers, driver) : NULL;

    return program && d && d->health == NOMAD_HEALTHY && d->plugin &&
           (plugin_driver_isolation(d->plugin) != NOMAD_FS_CHROOT ||
            plugin_driver_hides(d->plugin, program));
}

void fp_mesh(struct client *c, struct nm_node *n)
{
    struct nm_arena *a = nm_arena_of(n);
    const char *wanted = nm_map_value(&n->meta, "connect.proxy_driver");
    const char *envoy = nm_map_value(&n->meta, "connect.proxy_command");
    const char *worker = nm_s(c->o.plugins.worker), *slash = strrchr(worker, '/');
    const char *driver = nm_streq(wanted, "raw_exec") ? "raw_exec" : "exec";
    const char *program = NULL;

    fp_attr(n, NM_MESH_CERTIFICATES, "true");
    fp_attr(n, NM_INGRESS_ATTRIBUTE, "1");
    if (!nm_streq(nm_map_value(&n->meta, "connect.use_envoy"), "false"))
        program = program_find(a, nm_empty(envoy) ? "envoy" : envoy);
    if (!driver_can_run_program(c, driver, program) && slash)
        program = program_find(
            a, nm_arena_printf(a, "%.*s/" OWN_PROGRAM, (int)(slash - worker), worker));
    if (!driver_can_run_program(c, driver, program))
        return;
    fp_attr(n, NM_MESH_DRIVER, driver);
    fp_attr(n, NM_MESH_COMMAND, program);
}

bool proxy_is_envoy(const struct nm_task *t)
{
    return !nm_has_suffix(nm_value_get_str(t->config, "command", ""), "/" OWN_PROGRAM);
}

void task_adapt_own_proxy(const struct client *c, struct nm_task *t,
                          const struct nm_task *running)
{
    /* When a listener changes, Envoy closes its connections after the drain time. This is
     * how a deny intention takes effect on open connections. */
    static const char *const envoy_args[] = {
        "-c",
        ("${NOMAD_SECRETS_DIR}/" ENVOY_FILE),
        "-l",
        "${meta.connect.log_level}",
        "--concurrency",
        "${meta.connect.proxy_concurrency}",
        "--drain-time-s",
        "1",
        "--disable-hot-restart",
    };
    const nomad_map *attrs = c->node.desc ? &c->node.desc->attributes : NULL;
    const char *driver = attrs ? nm_map_value(attrs, NM_MESH_DRIVER) : NULL;
    const char *command = attrs ? nm_map_value(attrs, NM_MESH_COMMAND) : NULL;
    struct nm_arena *a = nm_arena_of(t);
    struct nm_value *args = nm_value_list(a);

    /* Always set a user, so that other users of the node cannot read or replace the
     * task's files. */
    if (nm_empty(t->user))
        t->user = "nobody";
    if (running) {
        t->driver = nm_arena_str(a, running->driver);
        t->config = nm_value_copy(a, running->config);
        return;
    }
    if (!driver || !command)
        return; /* the task fails, and the scheduler chooses another node */
    t->driver = nm_arena_str(a, driver);
    t->config = nm_value_map(a);
    nm_value_put(a, t->config, "command", nm_value_str(a, command));
    nm_value_put(a, t->config, "args", args);
    if (!proxy_is_envoy(t))
        nm_value_add(a, args, nm_value_str(a, "${NOMAD_SECRETS_DIR}/" PROXY_FILE));
    for (size_t i = 0; proxy_is_envoy(t) && i < NM_COUNT(envoy_args); i++)
        nm_value_add(a, args, nm_value_str(a, envoy_args[i]));
}
