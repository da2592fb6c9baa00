/* SPDX-License-Identifier: Apache-2.0 */
/* Replacements for the plugins and the launcher of a client, so that its tests need no
 * privileges and no processes. They answer on the real event loop.
 *
 * The driver "fake" runs tasks that end when the test calls fake_task_end(), or as their
 * config says: { exit = 3 } exits immediately with code 3, { fail = "why" } fails to
 * start, { stubborn = true } does not end when it is stopped, and { hang = true } never
 * answers the start. */
#ifndef CLIENT_TEST_FAKES_H
#define CLIENT_TEST_FAKES_H

#include <fcntl.h>
#include <ftw.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <sys/stat.h>
#include <unistd.h>
#include <cmocka.h>

#include "base/logging/log.h"
#include "client/state/state.h"
#include "plugin/config.h"
#include "plugin/facts.h"
#include "plugin/plugin.h"
#include "plugin/kinds/proxy.h"
#include "plugin/kinds/node.h"
#include "plugin/kinds/device.h"
#include "plugin/kinds/logs.h"
#include "plugin/task_memory.h"

/* ---- plugins ----------------------------------------------------------------------- */
struct plugin {
    const char *name;
    uint32_t flags, isolation;
};

struct plugins {
    struct plugin driver, catalog;
    struct plugins_events ev;
    struct net_loop *loop;
    void (*closed)(void *arg);
    void *closed_arg;
};

struct driver_task {
    struct driver_task *next;
    struct plugins *plugins;
    struct driver_task_options o;
    struct driver_task_events ev;
    struct nm_arena *arena;
    bool started, ended, freed, held, stopping;
    int pending; /* number of deferred calls */
    void (*next_fn)(void *arg);
    const char *name, *alloc_id;
    nomad_map env;
    struct {
        driver_start_cb *start;
        driver_cb *done;
        void *arg, *start_arg;
        struct nm_error e;
    } call;
    struct {
        driver_stats_cb *done;
        void *arg;
    } stats; /* This request is answered only when the handle is freed. */
};

static struct plugins *fake_plugins;
static struct driver_task *fake_tasks;
static int fake_started, fake_stopped, fake_destroyed, fake_recovered, fake_signalled;
static bool fake_unrecoverable;
static bool fake_hold_destroy; /* driver_task_destroy() never answers */
/* size of the state that driver_task_recover() received */
static size_t fake_last_state_n;
/* for this number of calls, the driver reports that it is not running yet */
static int fake_busy_calls;
static int fake_rejected_configs, fake_crashed_recoveries; /* numbers of further calls */
static int fake_missing_lookups; /* for this number of lookups, the driver is missing */
static uint32_t fake_flags;      /* flags of the driver in addition to the usual ones */
/* network of tasks that start from now on, or NULL */
static const struct nomad_network *fake_network;
static char fake_last_signal[32], fake_last_command[64];
static int64_t fake_last_timeout_ns;

static void fake_drop_held(void);

#include "fake_catalog.h"
#include "fake_devices.h"
#include "fake_storage.h"
#include "task/fake_networks.h"

static void fake_plugins_settle(void *arg)
{
    struct plugins *plugins = arg;
    nomad_map attrs = { 0 };

    if (plugins->closed) /* The real module reports no events after plugins_close(). */
        return;
    plugins->ev.fingerprint(&plugins->driver, &attrs, NOMAD_HEALTHY, "Healthy",
                            plugins->ev.arg);
    plugins->ev.fingerprint(
        &plugins->catalog,
        fake_catalog.ill ? &(nomad_map){ 0 }
                         : &(nomad_map){ 1, (const char *[]){ "consul.version" },
                                         (const char *[]){ "1.8.7" } },
        fake_catalog.ill ? fake_catalog.health : NOMAD_HEALTHY,
        fake_catalog.ill ? "no such token" : "Healthy", plugins->ev.arg);
    plugins->ev.settled(plugins->ev.arg);
}

int plugins_new(const struct plugins_options *options, const struct plugins_events *ev,
                struct plugins **ret, struct nm_error *reterr)
{
    struct plugins *plugins = nm_alloc(sizeof *plugins);

    (void)reterr;
    plugins->driver =
        (struct plugin){ "fake", NOMAD_CAN_SIGNAL | NOMAD_CAN_EXEC | fake_flags,
                         NOMAD_FS_NONE };
    plugins->catalog = (struct plugin){ "consul", fake_catalog.flags, 0 };
    plugins->ev = *ev;
    plugins->loop = options->loop;
    fake_plugins = *ret = plugins;
    net_loop_env(plugins->loop)
        ->defer(net_loop_env(plugins->loop), fake_plugins_settle, plugins);
    return 0;
}

static void fake_plugins_closed(void *arg)
{
    struct plugins *plugins = arg;

    fake_drop_held();
    plugins->closed(plugins->closed_arg);
    free(plugins);
}

void plugins_close(struct plugins *plugins, void (*fn)(void *arg), void *arg)
{
    plugins->closed = fn;
    plugins->closed_arg = arg;
    net_loop_env(plugins->loop)
        ->defer(net_loop_env(plugins->loop), fake_plugins_closed, plugins);
}

bool plugin_is_resting(const struct plugin *plugin)
{
    (void)plugin;
    return true; /* templates use no other catalog than Consul */
}

/* A secret store whose answers the test gives, by calling `answer`. */
static struct fake_store {
    struct plugin plugin;
    secret_cb *answer;
    void *arg;
    char revoked[64]; /* the leases, without separators */
} fake_store = { .plugin.name = "store" };

struct plugin *plugins_find(struct plugins *plugins, int kind, const char *name)
{
    if (kind == NOMAD_DISCOVERY && nm_streq(name, "consul"))
        return &plugins->catalog;
    if (kind == NOMAD_NETWORK && nm_streq(name, fake_network_plugin.name))
        return &fake_network_plugin;
    if (kind == NOMAD_SECRETS && nm_streq(name, fake_store.plugin.name))
        return &fake_store.plugin;
    if (kind == NOMAD_DEVICE && nm_streq(name, fake_device.name))
        return &fake_device;
    if (kind == NOMAD_STORAGE && nm_streq(name, fake_storage.name))
        return &fake_storage;
    if (kind == NOMAD_DRIVER && fake_missing_lookups > 0) {
        fake_missing_lookups--;
        return NULL;
    }
    return kind == NOMAD_DRIVER && nm_streq(name, "fake") ? &plugins->driver : NULL;
}

struct plugin *plugins_of_kind(struct plugins *plugins, int kind, size_t index)
{
    if (index == 0 && kind == NOMAD_NETWORK)
        return &fake_network_plugin;
    if (index == 0 && kind == NOMAD_DISCOVERY)
        return &plugins->catalog;
    return index == 0 && kind == NOMAD_DRIVER ? &plugins->driver : NULL;
}

nomad_strings plugins_list_local_ports(struct plugins *plugins, struct nm_arena *arena)
{
    (void)plugins;
    (void)arena;
    return (nomad_strings){ 0 };
}

nomad_strings plugins_list_api_ports(struct plugins *plugins, struct nm_arena *arena)
{
    return plugins_list_local_ports(plugins, arena);
}

const char *plugin_fact(const struct plugin *plugin, enum plugin_fact fact)
{
    (void)plugin;
    (void)fact;
    return "";
}

bool plugin_is_described(const struct plugin *plugin)
{
    (void)plugin;
    return true;
}

uint64_t plugin_hash_settings(const struct plugin *plugin)
{
    (void)plugin;
    return 0;
}

const char *plugin_setting(const struct plugin *plugin, const char *name,
                           const char *dflt, struct nm_arena *arena)
{
    (void)plugin;
    (void)name;
    (void)arena;
    return dflt;
}

/* There are no proxy plugins, so none is called. */
uint32_t plugin_proxy_features(const struct plugin *plugin)
{
    assert(!plugin);
    return 0;
}

#define FAKE_PROXY_CALL(name)                                                            \
    struct plugin_request *plugin_proxy_##name(                                          \
        struct plugin *plugin, const struct nomad_proxy_##name *input,                   \
        plugin_proxy_##name##_cb *done, void *arg)                                       \
    {                                                                                    \
        (void)plugin;                                                                    \
        (void)input;                                                                     \
        (void)done;                                                                      \
        (void)arg;                                                                       \
        abort();                                                                         \
    }
FAKE_PROXY_CALL(routes)
FAKE_PROXY_CALL(certificates)
FAKE_PROXY_CALL(peers)

/* The client has no node plugin, so it makes none of these calls. */
struct plugin_request *plugin_node_describe(struct plugin *plugin,
                                            const struct plugin_nothing *request,
                                            plugin_node_describe_cb *done, void *arg)
{
    (void)plugin, (void)request, (void)done, (void)arg;
    abort();
}

struct plugin_request *
plugin_node_check_removal(struct plugin *plugin,
                          const struct machine_description *request,
                          plugin_node_check_removal_cb *done, void *arg)
{
    (void)plugin, (void)request, (void)done, (void)arg;
    abort();
}

struct plugin_request *
plugin_node_approve_removal(struct plugin *plugin,
                            const struct machine_description *request,
                            plugin_node_approve_removal_cb *done, void *arg)
{
    (void)plugin, (void)request, (void)done, (void)arg;
    abort();
}

/* No log sinks are configured, so no logs are sent. */
struct plugin *plugins_configured(struct plugins *plugins, int kind, size_t index)
{
    (void)plugins;
    (void)kind;
    (void)index;
    return NULL;
}

struct plugin_request *plugin_logs_send_batch(struct plugin *plugin,
                                              const struct nomad_log_batch *batch,
                                              plugin_logs_send_cb *cb, void *arg)
{
    (void)plugin;
    (void)batch;
    (void)cb;
    (void)arg;
    fail_msg("no log sink is configured");
    return NULL;
}

void plugin_logs_limits(const struct plugin *plugin, uint32_t *ret_lines,
                        uint32_t *ret_bytes)
{
    (void)plugin;
    *ret_lines = *ret_bytes = 0;
}

bool plugins_info(const struct plugins *plugins, size_t index, struct plugin_info *ret)
{
    (void)plugins;
    (void)index;
    (void)ret;
    return false;
}

int plugin_kind(const struct plugin *plugin)
{
    return plugin == &fake_plugins->catalog ? NOMAD_DISCOVERY : NOMAD_DRIVER;
}

/* The fake store has no logins and no renewals. */
struct secret_call *plugin_secret_login(struct plugin *plugin,
                                        const struct secret_session *at, const char *role,
                                        const char *identity, secret_cb *cb, void *arg)
{
    (void)plugin, (void)at, (void)role, (void)identity, (void)cb, (void)arg;
    abort();
}

struct secret_call *plugin_secret_ask(struct plugin *plugin,
                                      const struct secret_session *at,
                                      const struct secret_question *question,
                                      secret_cb *cb, void *arg)
{
    (void)plugin, (void)at, (void)question;
    fake_store.answer = cb;
    fake_store.arg = arg;
    return NULL;
}

struct secret_call *plugin_secret_renew(struct plugin *plugin,
                                        const struct secret_session *at,
                                        const char *lease, secret_cb *cb, void *arg)
{
    (void)plugin, (void)at, (void)lease, (void)cb, (void)arg;
    abort();
}

struct secret_call *plugin_secret_revoke(struct plugin *plugin,
                                         const struct secret_session *at,
                                         const char *lease, secret_cb *cb, void *arg)
{
    (void)plugin, (void)at, (void)cb, (void)arg;
    assert_true(strlen(fake_store.revoked) + strlen(lease) < sizeof fake_store.revoked);
    strcat(fake_store.revoked, lease);
    return NULL;
}

bool plugin_secret_has_fingerprint(const struct plugin *plugin)
{
    (void)plugin;
    return true;
}

void secret_call_cancel(struct secret_call *call)
{
    (void)call;
}

void secret_call_abandon(struct secret_call *call, void (*on_ended)(void *arg), void *arg)
{
    (void)call;
    on_ended(arg);
}

const char *plugin_name(const struct plugin *plugin)
{
    return plugin->name;
}

const char *plugin_policy_name(const struct plugin *plugin)
{
    return plugin->name;
}

uint32_t plugin_driver_flags(const struct plugin *plugin)
{
    return plugin->flags;
}

void driver_network_create(
    struct plugin *plugin, const char *alloc_id, const char *hostname,
    void (*fn)(const struct nm_error *error, const char *path, void *arg), void *arg)
{
    (void)plugin;
    (void)alloc_id;
    (void)hostname;
    fn(NULL, "", arg);
}

void driver_network_remove(struct plugin *plugin, const char *alloc_id)
{
    (void)plugin;
    (void)alloc_id;
}

bool plugin_driver_sets_cores(const struct plugin *plugin)
{
    (void)plugin;
    return false;
}

void driver_set_cores(struct plugin *plugin, const char *shared)
{
    (void)plugin;
    (void)shared;
}

bool plugin_driver_hides(const struct plugin *plugin, const char *path)
{
    (void)path;
    return plugin_driver_isolation(plugin) == NOMAD_FS_IMAGE;
}

uint32_t plugin_driver_isolation(const struct plugin *plugin)
{
    return plugin->isolation;
}

bool plugin_driver_is_supervised(const struct plugin *plugin)
{
    return plugin->isolation != NOMAD_FS_IMAGE && !(plugin->flags & NOMAD_RUNS_ELSEWHERE);
}

int plugin_check_config(struct plugin *plugin, const struct nm_value *config,
                        struct nm_arena *arena, struct nm_error *reterr)
{
    (void)plugin;
    (void)arena;
    if (fake_busy_calls && fake_busy_calls--)
        return nm_fail(reterr, -EAGAIN, "driver 'fake' is not running");
    if (nm_value_get(config, "wrong") ||
        (fake_rejected_configs && fake_rejected_configs--))
        return nm_fail(reterr, NM_EINVALID, "unknown argument 'wrong'");
    return 0;
}

/* The fetcher of the scheme "late" succeeds, but answers only after a cancellation. */
struct plugin_fetch {
    plugin_fetch_cb *cb;
    void *arg;
};
static int fake_fetches; /* number of downloads that have begun */

struct plugin *plugins_fetcher(struct plugins *plugins, const char *scheme)
{
    return nm_streq(scheme, "late") ? plugins_find(plugins, NOMAD_DRIVER, "fake") : NULL;
}

struct plugin_fetch *plugin_fetch(struct plugin *plugin,
                                  const struct nomad_fetch_request *rq,
                                  enum fetch_metadata metadata, plugin_fetch_cb *cb,
                                  void *arg)
{
    struct plugin_fetch *fetch = nm_alloc(sizeof *fetch);

    (void)plugin;
    (void)metadata;
    close(open(rq->dest, O_WRONLY | O_CREAT | O_CLOEXEC, 0600));
    *fetch = (struct plugin_fetch){ cb, arg };
    fake_fetches++;
    return fetch;
}

static void fake_fetch_answer(void *arg)
{
    _cleanup_free_ struct plugin_fetch *fetch = arg;
    const struct nomad_fetch_result result = { .size = sizeof result };

    fetch->cb(NULL, &result, fetch->arg);
}

void plugin_fetch_cancel(struct plugin_fetch *fetch)
{
    struct nm_env *env = net_loop_env(fake_plugins->loop);

    env->defer(env, fake_fetch_answer, fetch);
}

/* ---- tasks ------------------------------------------------------------------------- */
static void fake_task_unlink(struct driver_task *task);

static void fake_task_run_deferred(void *arg)
{
    struct driver_task *task = arg;

    if (--task->pending == 0 && task->freed)
        fake_task_unlink(task);
    else if (!task->freed)
        task->next_fn(task);
}

static void fake_task_defer(struct driver_task *task, void (*fn)(void *arg))
{
    struct nm_env *env = net_loop_env(task->plugins->loop);

    task->pending++;
    task->next_fn = fn;
    env->defer(env, fake_task_run_deferred, task);
}

static struct nomad_mount *fake_mount_copy(struct nm_arena *arena,
                                           const struct nomad_mount *mount)
{
    struct nomad_mount *to = NM_GET(arena, struct nomad_mount);

    *to = *mount;
    to->host_path = nm_arena_str(arena, nm_s(mount->host_path));
    to->task_path = nm_arena_str(arena, nm_s(mount->task_path));
    return to;
}

struct driver_task *driver_task_new(struct plugin *plugin,
                                    const struct driver_task_options *options,
                                    const struct driver_task_events *ev)
{
    struct nm_arena *arena = nm_arena_new();
    struct driver_task *task = NM_GET(arena, struct driver_task);

    (void)plugin;
    task->arena = arena;
    task->plugins = fake_plugins;
    task->o = *options;
    task->ev = *ev;
    task->o.config = nm_value_copy(arena, options->config);
    task->name = nm_arena_str(arena, options->name);
    task->alloc_id = nm_arena_str(arena, options->alloc_id);
    task->o.id = nm_arena_str(arena, options->id);
    task->o.network.dns_servers = (nomad_strings){ 0 };
    for (uint32_t i = 0; i < options->network.dns_servers.n; i++)
        nm_strings_push(arena, &task->o.network.dns_servers,
                        nm_arena_str(arena, options->network.dns_servers.v[i]));
    task->o.mounts = (nm_list){ 0 };
    for (uint32_t i = 0; i < options->mounts.n; i++)
        nm_list_push(arena, &task->o.mounts,
                     fake_mount_copy(arena, options->mounts.v[i]));
    for (const char *const *e = options->env; *e; e++) {
        const char *eq = strchr(*e, '=');

        nm_map_add(arena, &task->env, nm_arena_strn(arena, *e, (size_t)(eq - *e)),
                   eq + 1);
    }
    task->next = fake_tasks;
    fake_tasks = task;
    return task;
}

static void fake_task_unlink(struct driver_task *task)
{
    for (struct driver_task **p = &fake_tasks; *p; p = &(*p)->next) {
        if (*p == task) {
            *p = task->next;
            break;
        }
    }
    nm_arena_free(task->arena);
}

static void fake_drop_held(void)
{
    for (struct driver_task *task = fake_tasks, *next; task; task = next) {
        next = task->next;
        if (task->held)
            fake_task_unlink(task);
    }
}

static void fake_task_end(struct driver_task *task, int64_t code, int64_t sig)
{
    struct nomad_exit exit = { .size = sizeof exit, .code = code, .signal = sig };

    if (task->ended)
        return;
    task->ended = true;
    if (task->stopping)
        task->call.done(NULL, task->call.arg);
    task->ev.exited(&exit, task->ev.arg);
}

/* While this is set, no start is answered. fake_starting is the task that waits. */
static bool fake_start_held;
static struct driver_task *fake_starting;

static void fake_task_start_now(void *arg)
{
    struct driver_task *task = arg;
    const char *why = nm_value_get_str(task->o.config, "fail", NULL);
    const struct nm_value *exit = nm_value_get(task->o.config, "exit");

    fake_starting = fake_start_held ? task : NULL;
    if (fake_start_held)
        return;
    if (why) {
        nm_fail(&task->call.e, NM_EINVALID, "%s", why);
        task->call.start(&task->call.e, NULL, task->call.start_arg);
        return;
    }
    fake_started++;
    if (nm_value_get(task->o.config, "hang"))
        return;
    task->started = true;
    task->ev.state(task->o.id, strlen(task->o.id), task->ev.arg);
    task->call.start(NULL, fake_network, task->call.start_arg);
    if (exit)
        fake_task_end(task, exit->i, 0);
}

void driver_task_start(struct driver_task *task, driver_start_cb *cb, void *arg)
{
    task->call.start = cb;
    task->call.start_arg = arg;
    fake_task_defer(task, fake_task_start_now);
}

static void fake_task_recover_now(void *arg)
{
    struct driver_task *task = arg;

    if (fake_crashed_recoveries && fake_crashed_recoveries--) {
        nm_fail(&task->call.e, -EPIPE, "the worker has exited");
        task->call.done(&task->call.e, task->call.arg);
        return;
    }
    if (fake_unrecoverable) {
        nm_fail(&task->call.e, -ENOENT, "no such process");
        task->call.done(&task->call.e, task->call.arg);
        return;
    }
    fake_recovered++;
    task->started = true;
    task->call.done(NULL, task->call.arg);
}

void driver_task_recover(struct driver_task *task, const void *state, size_t size,
                         driver_cb *cb, void *arg)
{
    (void)state;
    fake_last_state_n = size;
    task->call.done = cb;
    task->call.arg = arg;
    fake_task_defer(task, fake_task_recover_now);
}

static void fake_task_stop_now(void *arg)
{
    struct driver_task *task = arg;

    if (!task->started) { /* a stop cancels a start that hangs */
        nm_fail(&task->call.e, -ECANCELED, "the start was canceled");
        task->call.start(&task->call.e, NULL, task->call.start_arg);
        task->call.done(NULL, task->call.arg);
        return;
    }
    if (fake_busy_calls && fake_busy_calls--) {
        nm_fail(&task->call.e, -EAGAIN, "driver 'fake' is not running");
        task->call.done(&task->call.e, task->call.arg);
        return;
    }
    if (nm_value_get(task->o.config, "stubborn") && !task->ended) {
        task->stopping = true;
        return;
    }
    task->call.done(NULL, task->call.arg);
    fake_task_end(task, 130, 2);
}

void driver_task_stop(struct driver_task *task, nomad_duration timeout,
                      const char *signal, driver_cb *cb, void *arg)
{
    fake_stopped++;
    fake_last_timeout_ns = timeout.ns;
    snprintf(fake_last_signal, sizeof fake_last_signal, "%s", nm_s(signal));
    task->call.done = cb;
    task->call.arg = arg;
    if (task->pending && task->next_fn == fake_task_start_now)
        task->next_fn = fake_task_stop_now; /* It answers the start, too. */
    else
        fake_task_defer(task, fake_task_stop_now);
}

static void fake_task_signal_now(void *arg)
{
    struct driver_task *task = arg;

    task->call.done(NULL, task->call.arg);
}

void driver_task_signal(struct driver_task *task, const char *signal, driver_cb *cb,
                        void *arg)
{
    fake_signalled++;
    snprintf(fake_last_signal, sizeof fake_last_signal, "%s", nm_s(signal));
    task->call.done = cb;
    task->call.arg = arg;
    fake_task_defer(task, fake_task_signal_now);
}

void driver_task_stats(struct driver_task *task, driver_stats_cb *cb, void *arg)
{
    assert(!task->stats.done);
    task->stats.done = cb;
    task->stats.arg = arg;
}

static void fake_task_cancel_calls(struct driver_task *task)
{
    struct nm_error error = { 0 };

    nm_fail(&error, -ECANCELED, "the task has ended");
    if (task->stats.done)
        task->stats.done(&error, NULL, task->stats.arg);
    if (task->pending && task->next_fn == fake_task_signal_now)
        task->call.done(&error, task->call.arg);
}

static void fake_task_destroy_now(void *arg)
{
    struct driver_task *task = arg;
    driver_cb *cb = task->call.done;
    void *cb_arg = task->call.arg;

    task->held = fake_hold_destroy;
    if (task->held)
        return;
    fake_destroyed++;
    fake_task_cancel_calls(task);
    fake_task_unlink(task);
    cb(NULL, cb_arg);
}

void driver_task_destroy(struct driver_task *task, driver_cb *cb, void *arg)
{
    task->call.done = cb;
    task->call.arg = arg;
    fake_task_defer(task, fake_task_destroy_now);
}

struct nm_arena *driver_task_get_arena(const struct driver_task *task)
{
    return task->arena;
}

void driver_task_free(struct driver_task *task)
{
    task->freed = true;
    fake_task_cancel_calls(task);
    if (!task->pending)
        fake_task_unlink(task);
}

/* The command "hang" runs until the test calls fake_hanging_command.end(). */
static struct driver_exec_events fake_hanging_command;

struct driver_exec *driver_task_exec(struct driver_task *task,
                                     const nomad_strings *command, bool tty,
                                     int64_t timeout_ns,
                                     const struct driver_exec_events *ev)
{
    struct nomad_exit exit = { .size = sizeof exit };

    (void)task;
    (void)tty;
    (void)timeout_ns;
    snprintf(fake_last_command, sizeof fake_last_command, "%s", command->v[0]);
    if (nm_streq(command->v[0], "hang")) {
        fake_hanging_command = *ev;
        return NULL;
    }
    /* the real function never calls back before it has returned, but no test depends on
     * that */
    ev->end(NULL, &exit, ev->arg);
    return NULL;
}

void driver_exec_input(struct driver_exec *exec, const void *data, size_t size)
{
    (void)exec;
    (void)data;
    (void)size;
}

void driver_exec_resize(struct driver_exec *exec, uint16_t rows, uint16_t cols)
{
    (void)exec;
    (void)rows;
    (void)cols;
}

void driver_exec_pause_output(struct driver_exec *exec, bool pause)
{
    (void)exec, (void)pause;
}

void driver_exec_on_input_pause(struct driver_exec *exec,
                                void (*fn)(bool pause, void *arg))
{
    (void)exec, (void)fn;
}

void driver_exec_cancel(struct driver_exec *exec)
{
    (void)exec;
}

static inline struct driver_task *fake_task_find(const char *name)
{
    for (struct driver_task *task = fake_tasks; task; task = task->next)
        if (nm_streq(task->name, name) && task->started && !task->ended)
            return task;
    return NULL;
}

/* ---- launcher ---------------------------------------------------------------------- */
struct launcher {
    struct nm_env *env;
    char *root;
};

struct fake_answer {
    launcher_cb *cb;
    void *arg;
    int code;
    char error[512];
    const char *text;
};

static void fake_launcher_answer_now(void *arg)
{
    struct fake_answer *answer = arg;
    struct launcher_answer launcher_answer = { .code = answer->code,
                                               .error = answer->error,
                                               .fd = -1,
                                               .data = answer->text,
                                               .n = strlen(nm_s(answer->text)) };

    if (answer->cb)
        answer->cb(&launcher_answer, answer->arg);
    free(answer);
}

static struct fake_answer *fake_answer(struct launcher *launcher, int code,
                                       launcher_cb *cb, void *arg)
{
    struct fake_answer *answer = nm_alloc(sizeof *answer);

    answer->cb = cb;
    answer->arg = arg;
    answer->code = code;
    snprintf(answer->error, sizeof answer->error, "%s", code < 0 ? strerror(-code) : "");
    launcher->env->defer(launcher->env, fake_launcher_answer_now, answer);
    return answer;
}

static void fake_mkdir_parents(struct launcher *launcher, char *p)
{
    for (char *text = p + strlen(launcher->root) + 1; *text; text++) {
        if (*text != '/')
            continue;
        *text = 0;
        mkdir(p, 0777);
        *text = '/';
    }
}

static int fake_launcher_mkdir(struct launcher *launcher, const char *path, unsigned mode)
{
    _cleanup_free_ char *p = nm_asprintf("%s/%s", launcher->root, path);

    fake_mkdir_parents(launcher, p);
    if (mkdir(p, mode ? mode : 0755) < 0 && errno != EEXIST)
        return -errno;
    if (mode)
        chmod(p, mode);
    return 0;
}

void launcher_mkdir(struct launcher *launcher, const char *path, unsigned mode,
                    const char *user, launcher_cb *cb, void *arg)
{
    (void)user;
    fake_answer(launcher, fake_launcher_mkdir(launcher, path, mode), cb, arg);
}

void launcher_make_folders(struct launcher *launcher, const struct launcher_folder *f,
                           size_t n, launcher_cb *cb, void *arg)
{
    int code = 0;

    for (size_t i = 0; i < n && code == 0; i++)
        code = fake_launcher_mkdir(launcher, f[i].path, f[i].mode);
    fake_answer(launcher, code, cb, arg);
}

/* If is_wanted is set, the next write is answered only by fake_write_answer(). */
static struct {
    bool is_wanted;
    launcher_cb *cb;
    void *arg;
} fake_held_write;

static inline void fake_write_answer(struct launcher *launcher)
{
    fake_answer(launcher, 0, fake_held_write.cb, nm_take(&fake_held_write.arg));
}

void launcher_write(struct launcher *launcher, const char *path, const void *data,
                    size_t size, unsigned mode, const char *user, launcher_cb *cb,
                    void *arg)
{
    _cleanup_free_ char *abs = nm_asprintf("%s/%s", launcher->root, path);
    int fd, r = 0;

    (void)user;
    fake_mkdir_parents(launcher, abs);
    fd = open(abs, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, mode);
    if (fd < 0 || write(fd, data, size) != (ssize_t)size)
        r = -errno;
    if (fd >= 0) {
        fchmod(fd, mode);
        close(fd);
    }
    if (fake_held_write.is_wanted) {
        fake_held_write.is_wanted = false;
        fake_held_write.cb = cb;
        fake_held_write.arg = arg;
        return;
    }
    fake_answer(launcher, r, cb, arg);
}

void launcher_chown(struct launcher *launcher, const char *path, const char *user,
                    launcher_cb *cb, void *arg)
{
    (void)path;
    (void)user;
    fake_answer(launcher, 0, cb, arg);
}

void launcher_rename(struct launcher *launcher, const char *from, const char *to,
                     launcher_cb *cb, void *arg)
{
    _cleanup_free_ char *a = nm_asprintf("%s/%s", launcher->root, from);
    _cleanup_free_ char *b = nm_asprintf("%s/%s", launcher->root, to);

    fake_answer(launcher, rename(a, b) < 0 ? -errno : 0, cb, arg);
}

static int fake_remove_entry(const char *p, const struct stat *st, int flag,
                             struct FTW *ftw)
{
    (void)st;
    (void)flag;
    (void)ftw;
    return remove(p);
}

void launcher_remove(struct launcher *launcher, const char *path, launcher_cb *cb,
                     void *arg)
{
    _cleanup_free_ char *abs = nm_asprintf("%s/%s", launcher->root, path);

    nftw(abs, fake_remove_entry, 16, FTW_DEPTH | FTW_PHYS);
    fake_answer(launcher, 0, cb, arg);
}

void launcher_unbind(struct launcher *launcher, const char *folder, launcher_cb *cb,
                     void *arg)
{
    launcher_remove(launcher, folder, cb, arg);
}

void launcher_listen(struct launcher *launcher, const char *path, unsigned mode,
                     launcher_cb *cb, void *arg)
{
    (void)path;
    (void)mode;
    fake_answer(launcher, -ENOTSUP, cb, arg);
}

const char *launcher_bridge_error(const struct launcher *launcher)
{
    (void)launcher;
    return "bridge networks are not available in this test";
}

void launcher_create_netns(struct launcher *launcher,
                           const struct launcher_network *network, launcher_cb *cb,
                           void *arg)
{
    (void)network;
    fake_answer(launcher, 0, cb, arg)->text = fake_unrecoverable ? "- - made" : "- -";
}

void launcher_restrict_source_ports(struct launcher *launcher, launcher_cb *cb, void *arg)
{
    fake_answer(launcher, 0, cb, arg);
}

void launcher_remove_netns(struct launcher *launcher, const char *name, launcher_cb *cb,
                           void *arg)
{
    (void)name;
    fake_answer(launcher, 0, cb, arg);
}

void launcher_run(struct launcher *launcher, const struct launcher_run *run,
                  launcher_cb *cb, void *arg)
{
    (void)run;
    fake_answer(launcher, -ENOSYS, cb, arg);
}

void launcher_clean(struct launcher *launcher, const char *id, launcher_cb *cb, void *arg)
{
    (void)id;
    fake_answer(launcher, 0, cb, arg);
}

void launcher_create_metadata_groups(struct launcher *launcher, const int64_t *ports,
                                     size_t port_count, launcher_cb *cb, void *arg)
{
    (void)ports;
    (void)port_count;
    fake_answer(launcher, 0, cb, arg);
}

static char fake_port_reports[512]; /* all reports, as far as they fit */

void launcher_set_held_ports(struct launcher *launcher, const char *node_id,
                             const char *namespace, const char *ports, launcher_cb *cb,
                             void *arg)
{
    size_t used = strlen(fake_port_reports);

    (void)node_id;
    (void)namespace;
    snprintf(fake_port_reports + used, sizeof fake_port_reports - used, "%s", ports);
    fake_answer(launcher, 0, cb, arg);
}

void launcher_reserve_cores(struct launcher *launcher, const char *cpus, launcher_cb *cb,
                            void *arg)
{
    (void)cpus;
    fake_answer(launcher, 0, cb, arg);
}

void launcher_kill(struct launcher *launcher, int64_t pid, int signum)
{
    (void)launcher;
    (void)pid;
    (void)signum;
}

#include "task/fake_unsupported.h"

#endif
