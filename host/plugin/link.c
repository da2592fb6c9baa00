/* SPDX-License-Identifier: Apache-2.0 */
/* Starts the workers of a plugin and connects to them (HELLO, INIT). Logs plugins that
 * cannot start, and restarts workers that have ended. */
#include <fcntl.h>
#include <pthread.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/logging/log.h"
#include "plugin/internal.h"
#include "plugin/kinds/controller.h"
#include "plugin/kind_properties.h"
#include "plugin/kinds/registry.h"
#include "plugin/worker/worker.h"

/* ---- links ------------------------------------------------------------------------- */
static void link_free_if_idle(struct plugin_link *link)
{
    struct plugins *all = link->all;

    if (link->conn || link->asking || link->plugin || link->ended || link->waiting)
        return;
    if (link->ended_fd >= 0)
        close(link->ended_fd);
    nm_closep(&link->worker_fd);
    nm_closep(&link->words_fd);
    stderr_reader_free(link->stderr_reader);
    free(link->exit_status);
    if (link->joinable)
        pthread_join(link->thread, NULL); /* the thread has reported that it is exiting */
    nm_list_del(&link->item);
    free(link);
    plugins_on_link_freed(all);
}

/* Kills a worker that does not exit by itself. An inline worker is a thread, which cannot
 * be killed and is detached instead. */
void link_kill(struct plugin_link *link)
{
    if (link->pid > 0)
        launcher_kill(link->all->launcher, link->pid, 9);
    if (link->ended && link->pid <= 0) {
        net_watch_stop(link->ended);
        link->ended = NULL;
        if (link->joinable)
            pthread_detach(link->thread);
        link->joinable = false;
        link_free_if_idle(link);
    }
}

/* Detaches the worker from its plugin and closes the worker's socket. If `kill` is set,
 * the worker is also killed at once. */
void link_release(struct plugin *plugin, bool kill)
{
    struct plugin_link *link = plugin->link;

    if (!link)
        return;
    plugin->link = NULL;
    link->plugin = NULL;
    if (kill && link->pid > 0)
        launcher_kill(plugin->all->launcher, link->pid, 9);
    if (link->conn)
        net_close(link->conn);
    else
        link_free_if_idle(link);
}

/* ---- exit status ------------------------------------------------------------------- */
/* longest wait for the exit status after the socket has closed */
#define ENDING_NS NM_SECOND

/* Reports that a worker has exited, with its signal or exit code and its last line of
 * stderr. */
static void link_report_end(struct plugin *plugin)
{
    const char *last = stderr_reader_last_line(plugin->link->stderr_reader),
               *how = nm_empty(plugin->link->exit_status) ? "ended"
                                                          : plugin->link->exit_status;
    _cleanup_free_ char *reason =
        *last ? nm_asprintf("the worker process %s; its last output: %s", how, last)
              : nm_asprintf("the worker process %s", how);

    plugin_stop_and_retry(plugin, reason);
}

static void link_on_end_timeout(void *arg)
{
    link_report_end(arg);
}

static void link_on_exit_status(const struct launcher_answer *answer, void *arg)
{
    struct plugin_link *link = arg;

    if (answer->fd >= 0)
        close(answer->fd);
    if (answer->code == 0 && answer->status > 128)
        link->exit_status = nm_asprintf("was terminated by SIG%s",
                                        nm_s(sigabbrev_np((int)answer->status - 128)));
    else if (answer->code == 0 && answer->status)
        link->exit_status =
            nm_asprintf("exited with code %lld", (long long)answer->status);
    if (link->plugin && link->plugin->state == PLUGIN_ENDING)
        link_report_end(link->plugin); /* `link` stays valid while `waiting` is set */
    link->waiting = false;
    link_free_if_idle(link);
}

static void link_on_closed(struct net_conn *conn, int err, void *arg)
{
    struct plugin_link *link = arg;
    struct plugin *plugin = link->plugin;

    (void)conn;
    (void)err;
    if (plugin && link->waiting && !link->exit_status && plugin->state != PLUGIN_BAD) {
        plugin->state = PLUGIN_ENDING;
        env_timer(link->all->env, &plugin->timer, ENDING_NS, link_on_end_timeout, plugin);
    } else if (plugin) {
        link_report_end(plugin); /* `link` stays valid while `conn` is set */
    }
    link->conn = NULL;
    link_free_if_idle(link);
}

static void link_on_process_end(void *arg)
{
    struct plugin_link *link = arg;

    net_watch_stop(link->ended);
    link->ended = NULL;
    link->pid = 0;
    /* The socket can still contain data that the process wrote before it exited. */
    link_free_if_idle(link);
}

static void plugin_handle_hello(struct plugin *plugin, const uint8_t *body, size_t size);

static void plugin_handle_message(struct plugin *plugin, const struct pw_header *header,
                                  const uint8_t *body)
{
    struct nm_error error = { 0 };
    struct pw_error *m;
    struct nm_arena *arena;

    switch (header->type) {
    case PW_HELLO:
        if (plugin->state == PLUGIN_HELLO)
            plugin_handle_hello(plugin, body, header->length);
        return;
    case PW_REFUSED:
        arena = nm_arena_new();
        if (PW_DECODE(pw_error, body, header->length, arena, &m, NM_UNREAD) == 0)
            nm_fail(&error, -ENOEXEC, "%s%s%s", m->where, *m->where ? ": " : "", m->what);
        plugin_disable(plugin, error.code ? error.what
                                          : "the worker process rejected the plugin");
        nm_arena_unref(arena);
        return;
    case PW_REPLY:
    case PW_FAILED:
    case PW_OUTPUT:
        call_handle_response(plugin, header, body);
        return;
    case PW_CHANGED:
        plugin_fingerprint_soon(plugin);
        return;
    case PW_INPUT_READ:
        exec_confirm_input(plugin, header->id);
        return;
    case PW_OUTPUT_READ:
    case PW_INPUT:
    case PW_RESIZE:
    case PW_CANCEL:
        supervise_stream(plugin, header, body);
        return;
    case PW_X_BLOB:
        controller_session_handle_blob(plugin, header->id, body, header->length);
        return;
    case PW_X_SCALING:
        controller_session_handle_scaling(plugin, header->id, body, header->length);
        return;
    case PW_X_START:
    case PW_X_ATTACH:
    case PW_X_STOP:
    case PW_X_SIGNAL:
    case PW_X_RUN:
    case PW_X_STATS:
        supervise_request(plugin, header, body);
        return;
    default:
        tasks_handle_message(plugin, header, body);
    }
}

static void link_on_data(struct net_conn *conn, struct nm_buf *in, void *arg)
{
    struct plugin_link *link = arg;
    struct pw_header header;
    const uint8_t *body;
    size_t at = 0;
    int64_t k = 0;

    (void)conn;
    link->unanswered_pings = 0;
    while (link->plugin && (k = pw_next(in->p + at, in->n - at, &header, &body)) > 0) {
        plugin_handle_message(link->plugin, &header, body);
        at += (size_t)k;
    }
    nm_buf_drop(in, link->plugin ? at : in->n);
    if (link->plugin && k < 0)
        plugin_stop_and_retry(link->plugin, "the worker process sent an invalid message");
}

void plugin_send_message(struct plugin *plugin, enum pw_type type, uint64_t id,
                         const struct nomad_schema *schema, const void *obj)
{
    struct nm_buf buffer = { 0 };

    if (!plugin->link || !plugin->link->conn)
        return;
    pw_frame(&buffer, type, id, schema, obj);
    net_write(plugin->link->conn, buffer.p, buffer.n);
    nm_buf_done(&buffer);
}

void plugin_send_bytes(struct plugin *plugin, enum pw_type type, uint64_t id, int first,
                       const void *bytes, size_t size)
{
    struct nm_buf buffer = { 0 };
    const char *from = size ? bytes : ""; /* `size` == 0 marks the end of the input */
    size_t done = 0;

    if (!plugin->link || !plugin->link->conn)
        return;
    do {
        size_t k = NM_MIN(size - done, PW_CHUNK);
        struct pw_header header = { .length = (uint32_t)(k + (first >= 0)),
                                    .type = (uint16_t)type,
                                    .id = id };
        nm_buf_put(&buffer, &header, sizeof header);
        if (first >= 0)
            nm_buf_putc(&buffer, first);
        nm_buf_put(&buffer, from + done, k);
        done += k;
    } while (done < size);
    net_write(plugin->link->conn, buffer.p, buffer.n);
    nm_buf_done(&buffer);
}

/* ---- start ------------------------------------------------------------------------- */
static void plugin_on_hello_timeout(void *arg)
{
    plugin_stop_and_retry(arg, "the worker process did not start within 30s");
}

static void link_on_launched(const struct launcher_answer *answer, void *arg)
{
    struct plugin_link *link = arg;

    link->asking = false;
    nm_closep(&link->worker_fd);
    nm_closep(&link->words_fd);
    link->worker_fd = link->words_fd = -1;
    if (answer->code == 0) {
        link->pid = answer->pid;
        link->ended_fd = answer->fd;
        if (answer->fd >= 0)
            link->ended =
                net_watch(link->all->loop, answer->fd, link_on_process_end, link);
        link->waiting = true;
        launcher_wait(link->all->launcher, link->pid, link_on_exit_status, link);
    } else if (answer->fd >= 0) {
        close(answer->fd);
    }
    if (link->plugin && answer->code < 0)
        plugin_stop_and_retry(link->plugin, answer->error);
    else if (!link->plugin && link->pid > 0)
        launcher_kill(link->all->launcher, link->pid, 9);
    link_free_if_idle(link);
}

static void link_launch_worker(struct plugin *plugin, struct plugin_link *link)
{
    _cleanup_free_ char *data_dir = plugin_data_dir(plugin);
    _cleanup_free_ const char **env = plugin_make_environment(plugin),
                              **argv = nm_alloc((plugin->args.n + 5) * sizeof *argv);
    int fds[4] = { link->worker_fd, plugin->image.fd };
    size_t fd_count = 2;

    argv[0] = plugin->all->worker;
    /* The launcher's `root_plugins` lists this name. plugin->name can change after a
     * start. */
    argv[1] = plugin->image.name;
    if (plugin->image.foreign) {
        argv[2] = plugin->path;
        argv[3] = data_dir;
        for (uint32_t i = 0; i < plugin->args.n; i++)
            argv[4 + i] = plugin->args.v[i];
    }
    link->stderr_reader = stderr_reader_new(plugin->all, plugin->name, &link->words_fd);
    if (link->stderr_reader)
        fds[fd_count++] = link->words_fd;
    if (link->stderr_reader && plugin->all->worker_program_fd >= 0)
        fds[fd_count++] = plugin->all->worker_program_fd;
    link->asking = true;
    launcher_start_worker(plugin->all->launcher, argv, env, fds, fd_count,
                          plugin->kind == NOMAD_FETCH, link_on_launched, link);
}

struct inline_start {
    int fd, image, ended;
    char name[64];
};

static void *inline_worker_run(void *arg)
{
    struct inline_start *start = arg;

    worker_run(start->fd, start->image, start->name, NULL, true, plugin_kind_get);
    close(start->ended);
    free(start);
    return NULL;
}

static int link_start_inline(struct plugin *plugin, struct plugin_link *link)
{
    struct inline_start *start = nm_alloc(sizeof *start);
    int pipefd[2];

    if (pipe2(pipefd, O_CLOEXEC) < 0) {
        free(start);
        return -errno;
    }
    *start = (struct inline_start){ link->worker_fd, plugin->image.fd, pipefd[1], "" };
    snprintf(start->name, sizeof start->name, "%s", plugin->name);
    link->ended_fd = pipefd[0];
    link->worker_fd = -1;
    if (pthread_create(&link->thread, NULL, inline_worker_run, start) != 0) {
        close(pipefd[1]);
        close(start->fd);
        free(start);
        return -EAGAIN;
    }
    link->joinable = true;
    link->ended = net_watch(plugin->all->loop, link->ended_fd, link_on_process_end, link);
    return 0;
}

void plugin_start(struct plugin *plugin)
{
    static const struct net_conn_ops ops = { link_on_data, NULL, link_on_closed };
    struct plugin_link *link = nm_alloc(sizeof *link);
    int pair[2];

    *link = (struct plugin_link){ .plugin = plugin,
                                  .all = plugin->all,
                                  .ended_fd = -1,
                                  .worker_fd = -1,
                                  .words_fd = -1 };
    nm_list_add(&plugin->all->links, &link->item);
    plugin->link = link;
    plugin->state = PLUGIN_HELLO;
    env_timer(plugin->all->env, &plugin->timer, CALL_NS, plugin_on_hello_timeout, plugin);
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair) < 0) {
        plugin_stop_and_retry(plugin, strerror(errno));
        return;
    }
    link->worker_fd = pair[1];
    link->conn = net_open_fd(plugin->all->loop, pair[0]);
    net_start(link->conn, &ops, link);
    if (!plugin->inline_)
        link_launch_worker(plugin, link);
    else if (link_start_inline(plugin, link) < 0)
        plugin_stop_and_retry(plugin, "cannot create a thread for the plugin");
}

/* ---- hello and init ---------------------------------------------------------------- */
static void plugin_yield_name(struct plugin *plugin, const struct plugin *to);

/* Sets the name of a guest program, which is known only when it runs. If two plugins have
 * the same name, the first one in the order of the directories is used. */
static int plugin_set_name(struct plugin *plugin, const char *name,
                           struct nm_error *error)
{
    bool before = true;

    if (nm_empty(name) || strlen(name) >= sizeof plugin->image.name ||
        strpbrk(name, "/ \n"))
        return nm_fail(error, -ENOEXEC, "'%s' is not a valid driver name", name);
    NM_LIST_EACH_SAFE (it, &plugin->all->all) {
        struct plugin *other = NM_CONTAINER(it, struct plugin, item);

        if (other == plugin) {
            before = false;
        } else if (other->kind == plugin->kind && !strcmp(other->name, name) &&
                   other->state != PLUGIN_BAD) {
            if (before)
                return plugin_fail_as_duplicate(name, other, error);
            plugin_yield_name(other, plugin);
        }
    }
    if (strcmp(plugin->name, name) != 0)
        plugin->name = nm_arena_str(plugin->arena, name);
    return 0;
}

static int plugin_set_description(struct plugin *plugin, const uint8_t *body, size_t size,
                                  struct nm_error *error)
{
    struct nm_arena *arena = nm_arena_new();
    struct pw_plugin *description;
    int r = PW_DECODE(pw_plugin, body, size, arena, &description, error);

    if (r == 0 && description->protocol != PW_VERSION)
        r = nm_fail(error, -EPROTO,
                    "the worker process has a different version than the agent");
    if (r == 0 && plugin->image.foreign &&
        (description->kind == NOMAD_DRIVER || description->kind == NOMAD_DEVICE)) {
        plugin->kind = (int)description->kind;
        r = plugin_set_name(plugin, description->name, error);
    }
    if (r == 0 && (description->kind != plugin->kind ||
                   strcmp(description->name, plugin->name) != 0))
        r = nm_fail(error, -ENOEXEC,
                    "the name or kind in the plugin's descriptor differs from its "
                    "NOMAD_PLUGIN note");
    plugin->task_schema = plugin->config_schema = NULL;
    if (r == 0 && description->task_config)
        r = pw_schema_unpack(arena, description->task_config, &plugin->task_schema,
                             error);
    if (r == 0 && description->config)
        r = pw_schema_unpack(arena, description->config, &plugin->config_schema, error);
    if (r < 0) {
        nm_arena_unref(arena);
        return r;
    }
    /* Callers may still use the schema of an older description, so it is kept as long as
     * the plugin. */
    if (plugin->desc_arena)
        nm_arena_keep(arena, plugin->desc_arena);
    nm_arena_unref(plugin->desc_arena);
    plugin->desc_arena = arena;
    plugin->desc = description;
    plugin->hello = (nm_bytes){ (uint32_t)size, nm_arena_mem(arena, body, size) };
    return 0;
}

static void plugin_on_init(const struct nm_error *error, const uint8_t *body, size_t size,
                           void *arg)
{
    struct plugin *plugin = arg;
    char reason[1024];

    (void)body;
    (void)size;
    if (plugin->state != PLUGIN_INIT)
        return; /* plugin_stop_and_retry() has already reported the worker's exit */
    if (error) {
        nm_error_text(error, reason, sizeof reason);
        if (error->code == -EINVAL)
            plugin_disable(plugin, reason);
        else
            plugin_stop_and_retry(plugin, reason);
        return;
    }
    plugin->state = PLUGIN_RUNNING;
    nm_backoff_set_up(&plugin->backoff, env_mono(plugin->all->env));
    free(plugin->error);
    plugin->error = NULL;
    env_timer_cancel(plugin->all->env, &plugin->timer);
    if (!plugin->idle.has_stopped) {
        log_info("plugin", "plugin is running", "name", plugin->name, "kind",
                 plugin_kind_text(plugin->kind), "version", plugin->desc->version, NULL);
        free(nm_take(&plugin->health_description)); /* unknown until the fingerprint */
        if (!plugin_has(plugin, "fingerprint"))
            plugin_set_health(plugin, NOMAD_HEALTHY, "");
        plugin_note_change(plugin);
    }
    tasks_recover(plugin);
    calls_send_waiting(plugin);
    if (plugin_has(plugin, "fingerprint"))
        plugin_fingerprint_soon(plugin);
    else if ((plugin->kind == NOMAD_SECRETS || plugin->kind == NOMAD_LOGS) &&
             plugin->all->ev.fingerprint)
        /* the plugin may have been reported as unhealthy before */
        plugin->all->ev.fingerprint(plugin, &(nomad_map){ 0 }, NOMAD_HEALTHY, "Healthy",
                                    plugin->all->ev.arg);
    if (!plugin_kind_has(plugin->kind, KIND_AWAITED))
        /* Do not wait for the fingerprints of other kinds: they can be slow, and would
         * delay the recovery of tasks. */
        plugin_set_settled(plugin);
}

/* Returns the settings. With -dev, a plugin that is disabled by default is enabled,
 * unless its settings contain `enabled`. */
static nm_bytes plugin_get_settings(struct plugin *plugin, struct nm_arena *arena)
{
    struct nm_value *value = nm_value_map(arena), *given = NULL;
    struct nm_buf buffer = { 0 };
    nm_bytes out;

    if (!plugin->all->dev || !plugin->config_schema)
        return plugin->config;
    if (plugin->config.n &&
        nm_msgpack_value(plugin->config.p, plugin->config.n, arena, &given, NULL,
                         NM_UNREAD) == 0 &&
        given->type == NM_MAP)
        value = given;
    for (uint32_t i = 0; i < plugin->config_schema->n; i++) {
        const struct nomad_field *field = &plugin->config_schema->fields[i];
        if (field->kind == NOMAD_BOOL && !strcmp(field->name, "enabled") &&
            !nm_value_get(value, "enabled"))
            nm_value_put(arena, value, "enabled", nm_value_bool(arena, true));
    }
    nm_msgpack_put_value(&buffer, value);
    out = (nm_bytes){ (uint32_t)buffer.n, nm_arena_mem(arena, buffer.p, buffer.n) };
    nm_buf_done(&buffer);
    return out;
}

/* Returns true if a driver would run without its restrictions. Only the schema and the
 * settings count, because the settings can follow the facts of another file. */
static bool driver_misses_hardening(const struct plugin *plugin, struct nm_arena *arena)
{
    const struct nomad_schema *schema = plugin->config_schema;

    if (plugin->kind != NOMAD_DRIVER || !plugin->all->hardens_drivers)
        return false;
    for (uint32_t i = 0; schema && i < schema->n; i++)
        if (nm_streq(schema->fields[i].name, "hardened"))
            return !plugin_setting(plugin, "hardened", NULL, arena);
    return false;
}

static void plugin_warn_ignored_settings(const struct plugin *plugin,
                                         struct nm_arena *arena)
{
    const struct nomad_schema *schema = plugin->config_schema;

    for (uint32_t i = 0; schema && i < schema->n; i++) {
        const struct nomad_field *field = &schema->fields[i];

        if (nm_has_prefix(nm_s(field->doc), PLUGIN_IGNORED_DOC) &&
            plugin_setting(plugin, field->name, NULL, arena))
            log_warn("plugin", "a setting has no effect; remove it", "name", plugin->name,
                     "setting", field->name, NULL);
    }
}

static void plugin_handle_hello(struct plugin *plugin, const uint8_t *body, size_t size)
{
    struct nm_error error = { 0 };
    struct nm_arena *arena = nm_arena_new();
    char *dir = plugin_data_dir(plugin);
    bool is_known = plugin->idle.has_stopped && size == plugin->hello.n &&
                    !memcmp(body, plugin->hello.p, size);
    struct pw_init init = { .data_dir = dir,
                            .node_id = plugin->all->node_id,
                            .alloc_dir = plugin->all->alloc_dir,
                            .allowed_networks = plugin->all->allowed_networks };

    /* Descriptions are never freed, and an idle plugin starts again and again. */
    if (!is_known && plugin_set_description(plugin, body, size, &error) < 0) {
        plugin_disable(plugin, error.what);
    } else if (driver_misses_hardening(plugin, arena)) {
        plugin_disable(
            plugin,
            "the driver does not receive the client's option \"driver.hardened\": "
            "install a newer driver and remove its older copies, or set hardened in its "
            "plugin block");
    } else {
        if (!is_known)
            plugin_warn_ignored_settings(plugin, arena);
        plugin->state = PLUGIN_INIT;
        init.config = plugin_get_settings(plugin, arena);
        plugin_call(plugin, PW_INIT, &pw_init_schema, &init, plugin->all->call_ns,
                    plugin_on_init, plugin);
    }
    nm_arena_unref(arena);
    free(dir);
}

/* ---- the end of a worker ----------------------------------------------------------- */
static void plugin_on_retry(void *arg)
{
    struct plugin *plugin = arg;

    plugin->restarts++;
    plugin_start(plugin);
}

static void plugin_release_worker(struct plugin *plugin, const char *reason)
{
    char text[700];

    free(plugin->error);
    plugin->error = nm_strdup(reason);
    idle_reset(plugin);
    plugin_fingerprint_stop(plugin);
    env_timer_cancel(plugin->all->env, &plugin->timer);
    supervise_on_worker_end(plugin);
    link_release(plugin, !plugin->all->closing);
    snprintf(text, sizeof text, "plugin '%s': %s", plugin->name, reason);
    calls_fail(plugin, plugin->state == PLUGIN_BAD, -EPIPE, text);
    if (plugin->kind == NOMAD_DEVICE)
        devices_report(
            plugin,
            &(struct nm_error){ .code = -EPIPE, .what = "the plugin has stopped" }, NULL);
    else if ((plugin->kind == NOMAD_DRIVER || plugin_has(plugin, "fingerprint") ||
              (plugin->kind == NOMAD_SECRETS && plugin->state == PLUGIN_BAD)) &&
             plugin->all->ev.fingerprint && !plugin->all->closing &&
             (plugin->desc || !plugin->image.foreign) /* known to be a driver */)
        plugin->all->ev.fingerprint(plugin, &(nomad_map){ 0 },
                                    plugin->state == PLUGIN_BAD ? NOMAD_UNDETECTED
                                                                : NOMAD_UNHEALTHY,
                                    reason, plugin->all->ev.arg);
    plugin_set_settled(plugin);
}

void plugin_stop_and_retry(struct plugin *plugin, const char *reason)
{
    int64_t pause;

    if (plugin->state == PLUGIN_BAD || plugin->state == PLUGIN_DOWN)
        return;
    plugin->state = PLUGIN_DOWN;
    pause = nm_backoff_next(&plugin->backoff, env_mono(plugin->all->env));
    if (!plugin->all->closing)
        log_error("plugin", "plugin is not available", "name", plugin->name, "reason",
                  reason, "retry_in_ms", LOG_INT(pause / NM_MILLISECOND), NULL);
    plugin_release_worker(plugin, reason);
    if (!plugin->all->closing)
        env_timer(plugin->all->env, &plugin->timer, pause, plugin_on_retry, plugin);
}

void plugin_restart(struct plugin *plugin, const char *reason)
{
    log_info("plugin", "restarting plugin", "name", plugin->name, "reason", reason, NULL);
    plugin->state = PLUGIN_DOWN;
    plugin_release_worker(plugin, reason);
    env_timer(plugin->all->env, &plugin->timer, 0, plugin_on_retry, plugin);
}

void plugin_stop_until_called(struct plugin *plugin, const char *reason)
{
    log_info("plugin", "plugin was stopped", "name", plugin->name, "reason", reason,
             NULL);
    plugin->state = PLUGIN_DOWN;
    plugin_release_worker(plugin, reason);
    plugin->resting = true;
}

void plugin_disable(struct plugin *plugin, const char *reason)
{
    plugin->state = PLUGIN_BAD;
    log_error("plugin", "plugin cannot be used", "name", plugin->name, "path",
              plugin->path, "reason", reason, NULL);
    plugin_release_worker(plugin, reason);
    plugin_note_change(plugin);
}

/* Disables `plugin` because the plugin `to` has the same name and takes precedence. */
static void plugin_yield_name(struct plugin *plugin, const struct plugin *to)
{
    struct nm_error error = { 0 };

    plugin_fail_as_duplicate(plugin->name, to, &error);
    log_info("plugin", "plugin is replaced by another one", "name", plugin->name, "path",
             plugin->path, "reason", error.what, NULL);
    plugin->state = PLUGIN_BAD;
    plugin_release_worker(plugin, error.what);
}
