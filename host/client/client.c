/* SPDX-License-Identifier: Apache-2.0 */
/* Creates, connects, starts and stops the layers of the client. No layer calls this file.
 * docs/internals/client.md lists the layers.
 *
 * Start: The options are checked and copied. The saved state is loaded, and the plugins
 * are started. When they have answered, the allocations of the last run are restored and
 * the node registers. After the first answer of the servers, watch.c fetches allocations.
 *
 * Stop: If the client leaves the cluster, or is a development agent, it first stops all
 * tasks and reports them. Otherwise tasks continue to run: their state is on disk, and
 * their supervisors outlive the agent.
 *
 * [I1] refs counts operations that must end before the memory is freed: reports,
 * allocations, writes of the state, plugins. */
#include "client/allocation/allocation.h"
#include "client/fingerprint/fingerprint.h"
#include "client/hooks/hooks.h"
#include "client/services/services.h"
#include "client/state/protected_ports.h"
#include "client/state/record.h"
#include "client/template/described_request.h"
#include "client/template/template.h"
#include "client/node/node_plugins.h"
#include "client/network/bridge.h"
#include "client/network/network.h"
#include "client/network/providers.h"
#include "client/secrets/secret_plugins.h"
#include "client/state/share.h"
#include "client/task/pids.h"
#include "client/task/log_sinks.h"
#include "client/serve/serve.h"
#include "client/task/sweep.h"
#include "client/volumes/volumes.h"

#define LEAVE_WAIT (30 * NM_SECOND) /* limit for stopping all tasks */

static void client_free(void *arg)
{
    struct client *client = arg;
    void (*fn)(void *arg) = client->stopped;
    void *fn_arg = client->stopped_arg;

    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);)
        alloc_runner_free(iter.val);
    statedb_free(client->db);
    node_done(client);
    devices_done(client);
    described_requests_done(client);
    renderer_process_free(client->renderer);
    nm_map_free(client->allocs);
    usage_history_done(client);
    serve_samples_drop(client, true);
    nm_map_free(client->samples);
    host_volumes_done(client);
    catalogs_done(client);
    scripts_free(client);
    free(client->cores_shared);
    shares_done(client);
    nm_arena_free(client->arena);
    free(client);
    if (fn)
        fn(fn_arg);
}

static void client_on_last_flush(void *arg)
{
    struct client *client = arg;

    client->env->defer(client->env, client_free, client);
}

bool client_has_alloc(const struct client *client, const char *alloc_id)
{
    return nm_map_get(client->allocs, nm_s(alloc_id)) != NULL;
}

const char *client_alloc_namespace(const struct client *client, const char *alloc_id)
{
    const struct alloc_runner *alloc = nm_map_get(client->allocs, nm_s(alloc_id));

    return alloc ? alloc->alloc->namespace : NULL;
}

bool client_task_sees_node(const struct client *client, const char *alloc_id,
                           const char *task)
{
    struct alloc_runner *alloc = nm_map_get(client->allocs, nm_s(alloc_id));
    struct task_runner *runner = alloc ? alloc_runner_task(alloc, nm_s(task)) : NULL;

    return runner &&
           (!runner->plugin || plugin_driver_isolation(runner->plugin) == NOMAD_FS_NONE ||
            !(plugin_driver_flags(runner->plugin) & NOMAD_EXEC_IN_TASK));
}

const char *client_node_id(const struct client *client)
{
    return client->node.id;
}

void client_contact(const struct client *client, int64_t *ret_ttl_ns,
                    int64_t *ret_since_ns, size_t *ret_allocs)
{
    *ret_ttl_ns = client->node.ttl_ns;
    *ret_since_ns =
        client->node.has_contact ? env_mono(client->env) - client->node.contact_ns : 0;
    *ret_allocs = nm_map_count(client->allocs);
}

struct plugins *client_plugins(struct client *client)
{
    return client->plugins;
}

/* ---- options ----------------------------------------------------------------------- */

static nomad_map map_copy(struct nm_arena *arena, const nomad_map *map)
{
    nomad_map to = { 0 };

    for (uint32_t i = 0; i < map->n; i++)
        nm_map_set(arena, &to, map->k[i], map->v[i]);
    return to;
}

static const nomad_strings *strings_copy(struct nm_arena *arena,
                                         const nomad_strings *strings)
{
    nomad_strings *to = strings ? NM_GET(arena, nomad_strings) : NULL;

    for (uint32_t i = 0; strings && i < strings->n; i++)
        nm_strings_push(arena, to, strings->v[i]);
    return to;
}

static const nm_list *list_copy(struct nm_arena *arena, const nm_list *l,
                                const struct nomad_schema *schema)
{
    nm_list *to = NM_GET(arena, nm_list);

    for (uint32_t i = 0; l && i < l->n; i++)
        nm_list_push(arena, to, nm_copy_(schema, l->v[i], arena));
    return to;
}

static void options_copy_strings(struct client_options *options, struct nm_arena *arena)
{
    const char **all[] = { &options->state_dir,
                           &options->alloc_dir,
                           &options->region,
                           &options->datacenter,
                           &options->node_class,
                           &options->node_pool,
                           &options->name,
                           &options->node_id,
                           &options->http_addr,
                           &options->network_interface,
                           &options->reserved_ports,
                           &options->bind_wildcard_default_host_network,
                           &options->version,
                           &options->unpack,
                           &options->common_plugin_dir,
                           &options->intro_token,
                           &options->host_volumes_dir,
                           &options->host_volume_plugin_dir,
                           &options->reservable_cores,
                           &options->reserved_cores,
                           &options->address_family,
                           &options->bridge_name,
                           &options->bridge_net,
                           &options->bridge_net6,
                           &options->cni_config_dir,
                           &options->cni_path };

    for (size_t i = 0; i < NM_COUNT(all); i++)
        *all[i] = nm_arena_str(arena, nm_s(*all[i]));
}

#define DEFAULT(member, value)                                                           \
    options->member = options->member > 0 ? options->member : (value)
#define LIMIT(member, value)                                                             \
    options->artifact.member =                                                           \
        options->artifact.member ? options->artifact.member : (value)

static void options_set_unpack(struct client_options *options, struct nm_arena *arena)
{
    const char *worker = nm_s(options->plugins.worker), *slash = strrchr(worker, '/');

    if (nm_empty(options->unpack))
        options->unpack = nm_arena_printf(arena, "%.*snomad-unpack",
                                          slash ? (int)(slash - worker) + 1 : 0, worker);
}

static void options_set_defaults(struct client_options *options)
{
    if (nm_empty(options->region))
        options->region = "global";
    if (nm_empty(options->datacenter))
        options->datacenter = "dc1";
    if (nm_empty(options->node_pool))
        options->node_pool = "default";
    if (nm_empty(options->bridge_name))
        options->bridge_name = "nomad";
    if (nm_empty(options->bridge_net))
        options->bridge_net = "172.26.64.0/20";
    if (nm_empty(options->cni_config_dir))
        options->cni_config_dir = "/opt/cni/config";
    options->cni_path = client_network_search_path(options->cni_path);
    if (nm_empty(options->version))
        options->version = NM_COMPAT_VERSION;
    if (!options->template_cpu_ns)
        options->template_cpu_ns = template_read_thread_cpu_ns;
    DEFAULT(min_dynamic_port, 20000);
    DEFAULT(max_dynamic_port, 32000);
    DEFAULT(max_kill_timeout_ns, 30 * NM_SECOND);
    DEFAULT(gc_interval_ns, NM_MINUTE);
    DEFAULT(gc_disk_usage_threshold, 80);
    DEFAULT(gc_inode_usage_threshold, 70);
    DEFAULT(gc_max_allocs, 50);
    DEFAULT(gc_parallel, 2);
    DEFAULT(secret_refresh_ns, 5 * NM_MINUTE);
    LIMIT(file_bytes, 100 * INT64_C(1000000000));
    LIMIT(fetch_ns, 30 * NM_MINUTE);
    LIMIT(unpacked_bytes, 100 * INT64_C(1000000000));
    LIMIT(unpacked_files, 4096);
}

static int options_check(const struct client_options *options, struct nm_error *reterr)
{
    assert(options->loop && options->env && options->servers);
    if (nm_empty(options->state_dir) || options->state_dir[0] != '/')
        return nm_fail(reterr, NM_EINVALID, "state_dir must be an absolute path");
    if (nm_empty(options->alloc_dir) || options->alloc_dir[0] != '/')
        return nm_fail(reterr, NM_EINVALID, "alloc_dir must be an absolute path");
    if (nm_empty(options->name))
        return nm_fail(reterr, NM_EINVALID, "the client has no node name");
    return client_check_volumes(options->host_volumes, reterr);
}

/* Copies the options into client->o, where they stay valid for the lifetime of the
 * client. client->o is const for all other code. */
static void client_set_options(struct client *client, const struct client_options *from)
{
    struct client_options options = *from;
    struct nm_arena *arena = client->arena;

    options_copy_strings(&options, arena);
    options_set_defaults(&options);
    options_set_unpack(&options, arena);
    options.meta = map_copy(arena, &from->meta);
    options.options = map_copy(arena, &from->options);
    options.chroot_env = map_copy(arena, &from->chroot_env);
    options.host_networks =
        list_copy(arena, from->host_networks, &nm_client_host_network_config_schema);
    options.host_volumes =
        list_copy(arena, from->host_volumes, &nm_client_host_volume_config_schema);
    options.template_deny = strings_copy(arena, from->template_deny);
    options.reserved =
        from->reserved ? NM_COPY(arena, nm_resources, from->reserved) : NULL;
    memcpy((void *)(uintptr_t)&client->o, &options, sizeof options);
    client->metrics = options.metrics;
}

/* ---- creation ---------------------------------------------------------------------- */

static void client_on_fingerprint(struct plugin *plugin, const nomad_map *attrs,
                                  int health, const char *description, void *arg)
{
    if (plugin_kind(plugin) == NOMAD_DRIVER)
        node_update_driver(arg, plugin, attrs, health, description);
    else if (plugin_kind(plugin) == NOMAD_SECRETS)
        secret_store_update(arg, plugin, attrs, health, description);
    else if (plugin_kind(plugin) == NOMAD_DISCOVERY)
        catalog_update(arg, plugin, attrs, health, description);
    else if (plugin_kind(plugin) == NOMAD_LOGS)
        log_sinks_resume(arg);
    client_note_change(arg);
}

static void client_on_devices(struct plugin *plugin, const nm_list *groups,
                              const char *reason, void *arg)
{
    devices_update(arg, plugin, groups, reason);
    client_note_change(arg);
}

/* Computes everything that the client derives from the set of plugins. The start and each
 * reload use this one function, so that a new plugin never needs a restart. */
static void client_on_plugins_changed(void *arg)
{
    struct client *client = arg;

    if (client->stopping)
        return;
    catalogs_start(client);
    storages_discover(client);
    network_providers_refresh(client);
    secret_plugins_discover(client);
    node_plugins_update(client);
    node_schedule_register(client);
}

static void client_on_plugins_ready(void *arg)
{
    client_on_plugins_changed(arg);
    node_start_when_described(arg);
}

static int client_start_plugins(struct client *client, struct nm_error *reterr)
{
    struct plugins_events ev = { .fingerprint = client_on_fingerprint,
                                 .settled = client_on_plugins_ready,
                                 .devices = client_on_devices,
                                 .changed = client_on_plugins_changed,
                                 .call_leader = leader_calls_add,
                                 .arg = client };
    struct plugins_options options = client->o.plugins;

    options.loop = client->o.loop;
    options.launcher = client->launcher;
    options.node_id = client->node.id;
    options.alloc_dir = client->o.alloc_dir;
    options.chroot_env = client->o.chroot_env;
    options.dev = client->o.dev;
    return plugins_new(&options, &ev, &client->plugins, reterr);
}

/* Restores the allocations of the agent's last run. Must not be called before the drivers
 * are running. Otherwise a task whose driver is not running yet would count as lost, and
 * would be started a second time. */
static void client_restore_once(struct client *client)
{
    client_restore(client);
    client_sweep(client);
    client->restored = true;
    client_release_waiters(client);
}

static void client_on_registered(struct client *client)
{
    watch_start(client);
    leader_calls_send_waiting(client);
    leader_calls_check_jobs(client);
    report_schedule(client);
}

static void client_on_keys_listed(struct client *client, const nomad_strings *key_ids)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);)
        alloc_identity_check_keys(iter.val, key_ids);
}

static bool client_awaits_plugins(const struct client *client)
{
    return storages_are_pending(client) || network_providers_are_pending(client);
}

/* Repeats the state that the client sends only when it changes. The older servers have
 * dropped the members that they did not know. */
static void client_on_servers_upgraded(struct client *client)
{
    report_repeat_all(client);
    client_services_repeat(client);
}

static const struct node_callbacks node_callbacks = {
    .describe = fingerprint_node,
    .described = cores_share_unreserved,
    .is_incomplete = client_awaits_plugins,
    .started = client_restore_once,
    .driver_started = cores_send_unreserved,
    .registered = client_on_registered,
    .returned = client_services_repeat,
    .servers_upgraded = client_on_servers_upgraded,
    .keys_listed = client_on_keys_listed,
    .servers_restored = watch_restart,
};

int client_new(const struct client_options *options, struct client **ret,
               struct nm_error *reterr)
{
    struct client *client;
    struct statedb *db;
    uint64_t seed;
    int r = options_check(options, reterr);

    if (r == 0)
        r = protected_ports_check_option(&options->options, reterr);
    if (r < 0)
        return r;
    nm_assert_loop();
    db = statedb_new(options->env);
    r = state_check_version(db, reterr);
    if (r < 0) {
        statedb_free(db);
        return r;
    }
    state_save_version(db);
    client = nm_alloc(sizeof *client);
    client->arena = nm_arena_new();
    client_set_options(client, options);
    client->env = options->env;
    client->launcher = options->launcher;
    client->servers = options->servers;
    client->refs = 1;
    client->on_released = client_on_last_flush;
    client->allocs = nm_map_new();
    nm_list_init(&client->waiters);
    nm_list_init(&client->change_waits);
    nm_list_init(&client->service_calls);
    nm_list_init(&client->service_moves);
    nm_list_init(&client->scripts);
    nm_list_init(&client->storages);
    client->renderer = client->o.isolates_templates ? renderer_process_new() : NULL;
    nm_list_init(&client->disk_reservations);
    client->catalogs = nm_map_new();
    client->catalog_tls = nm_map_new();
    client->samples = nm_map_new();
    client->db = db;
    client->env->entropy(client->env, &seed, sizeof seed);
    nm_rng_seed(&client->rng, seed);
    watch_init(client);
    report_init(client);
    leader_calls_init(client);
    log_places_init(client);
    history_start(client);
    r = node_init(client, &node_callbacks, reterr);
    if (r == 0)
        r = client_start_plugins(client, reterr);
    if (r < 0) {
        client_stop(client, false, NULL, NULL);
        return r;
    }
    if (client->o.serve)
        client_serve(client);
    client->serving = client->o.serve != NULL;
    *ret = client;
    return 0;
}

int client_start(struct client *client, struct nm_error *reterr)
{
    (void)reterr;
    nm_assert_loop();
    assert(!client->started && !client->stopping);
    client->started = true;
    if (client_is_hardened(client) && !client->o.task_pids_limit &&
        client->o.node_pids_max < KERNEL_PIDS_MAX)
        log_warn(CLIENT_LOG,
                 "tasks can use up the processes of this node: raise kernel.pid_max and "
                 "kernel.threads-max, and restart the agent",
                 "needed", LOG_INT(KERNEL_PIDS_MAX), NULL);
    protected_ports_warn_theft(client);
    network_providers_start(client, node_schedule_register);
    node_plugins_update(client); /* before the first task, which needs client->cloud */
    if (client->node.started)
        client_restore_once(client);
    secret_providers_probe(client);
    volume_plugins_probe(client);
    gc_start(client);
    heartstop_start(client);
    bridge_watch_start(client);
    node_await_plugins(client);
    return 0;
}

/* ---- stop -------------------------------------------------------------------------- */

static void client_on_plugins_closed(void *arg)
{
    client_unref(arg);
}

static void client_on_state_flushed(void *arg)
{
    client_unref(arg);
}

/* Releases the client's remaining resources, after its tasks were stopped or left
 * running. */
static void client_release_all(struct client *client)
{
    env_timer_cancel(client->env, &client->leave_timer);
    report_stop(client);
    node_stop(client);
    history_stop(client);
    log_places_done(client);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);)
        alloc_runner_detach(iter.val);
    services_cancel_calls(client);
    catalogs_stop(client);
    leader_calls_stop(client);
    storages_done(client);
    network_providers_stop(client);
    retained_ports_stop(client);
    if (client->plugins) {
        client_ref(client);
        plugins_close(nm_take(&client->plugins), client_on_plugins_closed, client);
    }
    client_ref(client);
    statedb_flush(client->db, client_on_state_flushed, client);
    client_unref(client); /* the reference of client_new */
}

static void client_on_leave_timeout(void *arg)
{
    struct client *client = arg;

    log_warn(CLIENT_LOG, "some tasks did not stop in time", NULL);
    client_release_all(client);
}

/* Continues leaving the cluster once all allocations have ended and were reported. */
static void client_try_leave(struct client *client)
{
    if (!client->leave_timer.armed || report_is_in_progress(client))
        return;
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        struct alloc_runner *alloc = iter.val;

        if (!alloc_runner_is_terminal(alloc) || alloc_has_volumes(alloc) ||
            (alloc->dirty && client->node.registered))
            return;
    }
    if (catalogs_are_busy(client))
        return;
    if (!client->o.dev || nm_map_count(client->allocs) == 0) {
        client_release_all(client);
        return;
    }
    /* No other agent uses the folders of a -dev agent: remove them and their mounts. */
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);)
        alloc_runner_destroy(iter.val);
}

void client_stop(struct client *client, bool leave, void (*fn)(void *arg), void *arg)
{
    assert(!client->stopping);
    client->stopping = true;
    client->stopped = fn;
    client->stopped_arg = arg;
    client->leaving = leave || client->o.dev;
    if (client->serving)
        client_unserve(client);
    client_release_waiters(client);
    client_note_change(client); /* ends the waiting deletions of host volumes */
    watch_stop(client);
    gc_stop(client);
    bridge_watch_stop(client);
    node_plugins_stop(client);
    heartstop_stop(client);
    client_sweep_stop(client);
    if (!client->leaving || nm_map_count(client->allocs) == 0) {
        client_release_all(client);
        return;
    }
    client->on_leave_progress = client_try_leave;
    env_timer(client->env, &client->leave_timer, LEAVE_WAIT, client_on_leave_timeout,
              client);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);)
        alloc_runner_stop(iter.val);
    client_try_leave(client);
}
