/* SPDX-License-Identifier: Apache-2.0 */
/* The set of plugins: reads the directories, starts each plugin, and stops all plugins.
 */
#include <dirent.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/logging/log.h"
#include "base/text/join.h"
#include "base/text/strings.h"
#include "base/destination.h"
#include "base/request_limits.h"
#include "plugin/config.h"
#include "plugin/facts.h"
#include "plugin/internal.h"
#include "plugin/kind_properties.h"

/* Default content of a task's own root directory. */
static const char *const root_folders[] = {
    "/bin",
    "/etc",
    "/lib",
    "/lib32",
    "/lib64",
    "/run/resolvconf",
    "/run/systemd/resolve",
    "/sbin",
    "/usr",
};

#define CLOSE_NS (5 * NM_SECOND) /* time for workers to exit by themselves */

/* ---- one file ---------------------------------------------------------------------- */
static struct plugin *plugin_new(struct plugins *all, const char *path)
{
    struct plugin *plugin = nm_alloc(sizeof *plugin);

    plugin->all = all;
    plugin->arena = nm_arena_new();
    plugin->path = nm_arena_str(plugin->arena, path);
    plugin->name = "";
    plugin->image.fd = -1;
    plugin->backoff =
        (struct nm_backoff){ .min_ns = PAUSE_MIN_NS, .max_ns = PAUSE_MAX_NS };
    nm_list_init(&plugin->calls);
    nm_list_init(&plugin->tasks);
    nm_list_init(&plugin->runs);
    nm_list_add(&all->all, &plugin->item);
    return plugin;
}

static void plugin_free(struct plugin *plugin)
{
    nm_list_del(&plugin->item);
    if (plugin->image.fd >= 0 && !plugin->inline_)
        /* An inline plugin's descriptor stays open, because the dynamic loader identifies
         * the code by the descriptor number. */
        close(plugin->image.fd);
    free(plugin->error);
    free(plugin->health_description);
    nm_arena_unref(plugin->facts_arena);
    nm_arena_unref(plugin->desc_arena);
    nm_arena_unref(plugin->arena);
    free(plugin);
}

static struct plugin *plugins_find_by_path(struct plugins *all, const char *path)
{
    NM_LIST_EACH (it, &all->all)
        if (!strcmp(NM_CONTAINER(it, struct plugin, item)->path, path))
            return NM_CONTAINER(it, struct plugin, item);
    return NULL;
}

/* Resets a plugin that could not be used, because its file or its settings may have
 * changed. The struct is not freed, because other code may hold a pointer to it. */
static void plugin_reset_failure(struct plugin *plugin)
{
    if (plugin->image.fd >= 0 && !plugin->inline_)
        close(plugin->image.fd);
    plugin->image = (struct plugin_image){ .fd = -1 };
    plugin->name = "";
    plugin->inline_ = false;
    plugin->backoff.pause_ns = 0;
    free(plugin->error);
    plugin->error = NULL;
    plugin->state = PLUGIN_DOWN;
}

int plugin_fail_as_duplicate(const char *name, const struct plugin *first,
                             struct nm_error *reterr)
{
    return nm_fail(reterr, -EEXIST,
                   "duplicate plugin: '%s' from '%s' is used, because it was found first",
                   name, first->path);
}

/* Copies a list into `arena` only if it has changed, so that reloads do not fill the
 * arena. */
static void strings_update(struct nm_arena *arena, nomad_strings *list,
                           const nomad_strings *wanted)
{
    if (nm_strings_equal(list, wanted))
        return;
    *list = (nomad_strings){ 0 };
    for (uint32_t i = 0; i < wanted->n; i++)
        nm_strings_push(arena, list, wanted->v[i]);
}

/* Does the same as strings_update() for the encoded settings. Returns true if they have
 * changed. */
static bool plugin_update_config(struct plugin *plugin, nm_bytes config)
{
    if (config.n == plugin->config.n &&
        (!config.n || !memcmp(config.p, plugin->config.p, config.n)))
        return false;
    if (config.n)
        config.p = nm_arena_mem(plugin->arena, config.p, config.n);
    plugin->config = config;
    return true;
}

/* Sets the arguments of a guest program. */
static int plugin_prepare_guest(struct plugin *plugin,
                                const struct plugin_settings *settings, size_t n,
                                struct nm_error *error)
{
    for (size_t i = 0; i < n; i++)
        if (plugin_settings_are_for(settings[i].name, plugin->kind, plugin->name))
            strings_update(plugin->arena, &plugin->args, &settings[i].args);
    return plugin->inline_
               ? nm_fail(error, -EINVAL,
                         "isolation = \"inline\" is not possible for a plugin "
                         "that is an executable program")
               : 0;
}

/* Runs the checks that do not need the plugin's code. */
static int plugin_prepare(struct plugin *plugin, int dir, const char *file,
                          const struct plugin_settings *settings, size_t n,
                          struct nm_error *error)
{
    struct plugins *all = plugin->all;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nm_bytes config = { 0 };
    struct plugin *first;
    int r = plugin_image_open(dir, file, &plugin->image, error);

    if (r < 0)
        return r;
    plugin->name = plugin->image.name;
    plugin->kind = plugin_kind_parse(plugin->image.kind);
    if (!plugin->kind)
        return nm_fail(error, -ENOTSUP, "unknown plugin kind '%s'", plugin->image.kind);
    r = plugin_abi_check(plugin->name, plugin->image.abi_major, plugin->image.abi_minor,
                         error);
    if (r < 0)
        return r;
    nm_arena_unref(plugin->facts_arena);
    plugin->facts_arena = nm_arena_new();
    r = plugin_image_read_facts(&plugin->image, plugin->facts_arena, &plugin->facts,
                                error);
    if (r < 0)
        return r;
    NM_LIST_EACH (it, &all->all) {
        first = NM_CONTAINER(it, struct plugin, item);
        if (first != plugin && first->kind == plugin->kind &&
            !strcmp(first->name, plugin->name) && first->state != PLUGIN_BAD)
            return plugin_fail_as_duplicate(plugin->name, first, error);
    }
    r = plugin_settings_find(all, dir, plugin->kind, plugin->name, settings, n, arena,
                             &config, &plugin->inline_, error);
    plugin_update_config(plugin, config);
    return r == 0 && plugin->image.foreign
               ? plugin_prepare_guest(plugin, settings, n, error)
               : r;
}

/* Plugins of different kinds can have the same name, so the kind is part of the path. */
char *plugin_data_dir(const struct plugin *plugin)
{
    bool driver = plugin->kind == NOMAD_DRIVER;

    return nm_asprintf("%s/plugins/%s%s%s", plugin->all->data_dir,
                       driver ? "" : plugin_kind_text(plugin->kind), driver ? "" : "-",
                       plugin->image.name);
}

static void plugin_create_data_dir(struct plugin *plugin)
{
    char *dir = nm_asprintf("%s/plugins", plugin->all->data_dir);

    mkdir(dir, 0700);
    free(dir);
    dir = plugin_data_dir(plugin);
    if (mkdir(dir, 0700) < 0 && errno != EEXIST)
        log_warn("plugin", "cannot create the folder of a plugin", "path", dir, "reason",
                 strerror(errno), NULL);
    free(dir);
}

bool plugin_has_settings_block(const struct plugins *all, const struct plugin *plugin)
{
    for (uint32_t i = 0; i < all->configured.n; i++)
        if (plugin_settings_are_for(all->configured.v[i], plugin->kind, plugin->name))
            return true;
    return false;
}

/* Returns true if the plugin starts with its first call. */
static bool plugin_starts_on_demand(const struct plugins *all,
                                    const struct plugin *plugin)
{
    enum kind_start start = plugin_kind_start(plugin->kind);
    bool has_block = plugin_has_settings_block(all, plugin);
    bool is_for_agent =
        !all->kinds || all->kinds & 1u << plugin->kind ||
        (has_block && plugin_kind_has(plugin->kind, KIND_ON_SERVERS_WITH_BLOCK));

    return start == START_ON_CALL ||
           (start == START_WITH_SETTINGS && !plugin->config.n) ||
           (start == START_WITH_BLOCK && !has_block) || !is_for_agent;
}

/* Restarts a running plugin if its settings have changed, or stops it until its next call
 * if it no longer has settings. Its tasks continue, and the new worker recovers them. */
static void plugin_update_settings(struct plugin *plugin, int dir,
                                   const struct plugin_settings *settings, size_t n)
{
    struct nm_error error = { 0 };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nm_bytes config = { 0 };
    nomad_strings args = plugin->args;
    bool inline_ = false, same;
    int r = plugin_settings_find(plugin->all, dir, plugin->kind, plugin->name, settings,
                                 n, arena, &config, &inline_, &error);

    if (r == 0 && plugin->image.foreign)
        r = plugin_prepare_guest(plugin, settings, n, &error);
    if (r < 0) {
        plugin->args = args;
        log_warn("plugin",
                 "the new settings of a plugin are ignored until the agent restarts",
                 "name", plugin->name, "reason", error.what, NULL);
        return;
    }
    same = !plugin_update_config(plugin, config) && inline_ == plugin->inline_ &&
           nm_strings_equal(&args, &plugin->args);
    /* A plugin that starts with its block is stopped when the block is removed, even if
     * the block had no settings. Any other plugin without settings is running because it
     * was called, and continues. */
    if (same && (plugin_kind_start(plugin->kind) != START_WITH_BLOCK ||
                 !plugin_starts_on_demand(plugin->all, plugin)))
        return;
    plugin->inline_ = inline_;
    if (plugin_starts_on_demand(plugin->all, plugin))
        plugin_stop_until_called(plugin, "the settings were removed");
    else
        plugin_restart(plugin, "the settings have changed");
}

static void plugins_add_file(struct plugins *all, int dir, const char *folder,
                             const char *file, const struct plugin_settings *settings,
                             size_t n)
{
    char *path = nm_asprintf("%s/%s", folder, file);
    struct nm_error error = { 0 };
    struct plugin *plugin = plugins_find_by_path(all, path);

    if (plugin && plugin->state != PLUGIN_BAD &&
        !plugin->resting) { /* a plugin that waits for its first call may have settings
                               now */
        plugin_update_settings(plugin, dir, settings, n);
        free(path);
        return;
    }
    if (plugin)
        plugin_reset_failure(plugin);
    else
        plugin = plugin_new(all, path);
    free(path);
    if (plugin_prepare(plugin, dir, file, settings, n, &error) < 0) {
        char text[2400];
        nm_error_text(&error, text, sizeof text);
        plugin->state = PLUGIN_BAD;
        plugin->error = nm_strdup(text);
        plugin->settled = true;
        log_warn("plugin", "ignoring a file in a plugin folder", "path", plugin->path,
                 "reason", text, NULL);
        return;
    }
    plugin_create_data_dir(plugin);
    plugin->resting = plugin_starts_on_demand(all, plugin);
    plugin->settled = plugin->resting;
    if (!plugin->resting)
        plugin_start(plugin);
}

/* ---- directories ------------------------------------------------------------------- */
/* Lists the files that can be plugins, in the order of their names: shared objects, and
 * programs, which may use Nomad's plugin protocol. */
static size_t plugins_list_files(int fd, char ***ret)
{
    DIR *dir = fdopendir(dup(fd));
    size_t n = 0;
    char **v = NULL;

    for (struct dirent *entry; dir && (entry = readdir(dir));) {
        struct stat st;
        if (entry->d_name[0] == '.' ||
            fstatat(fd, entry->d_name, &st, AT_SYMLINK_NOFOLLOW) < 0 ||
            S_ISDIR(st.st_mode))
            continue;
        if (!nm_has_suffix(entry->d_name, ".so") &&
            !(S_ISREG(st.st_mode) && st.st_mode & 0111))
            continue;
        if (!strcmp(entry->d_name, PLUGIN_BRIDGE))
            continue;
        v = nm_realloc(v, n + 1, sizeof *v);
        v[n++] = nm_strdup(entry->d_name);
    }
    if (dir)
        closedir(dir);
    if (n)
        qsort(v, n, sizeof *v, nm_text_compare);
    *ret = v;
    return n;
}

static void plugins_read_dir(struct plugins *all, const char *folder,
                             const struct plugin_settings *settings, size_t n)
{
    _cleanup_close_ int fd = open(folder, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    struct nm_error error = { 0 };
    struct plugin *refused;
    char **files;
    size_t count;

    if (fd < 0) {
        if (errno != ENOENT)
            log_warn("plugin", "cannot read a plugin folder", "path", folder, "reason",
                     strerror(errno), NULL);
        return;
    }
    if (plugin_dir_check(fd, folder, &error) < 0) {
        log_error("plugin", "ignoring a plugin folder", "path", folder, "reason",
                  error.what, NULL);
        if (!plugins_find_by_path(all, folder)) {
            struct plugin *plugin = plugin_new(all, folder);
            plugin->state = PLUGIN_BAD;
            plugin->error = nm_strdup(error.what);
            plugin->settled = true;
        }
        return;
    }
    refused = plugins_find_by_path(all, folder);
    if (refused)
        plugin_free(refused); /* the directory may be usable now */
    count = plugins_list_files(fd, &files);
    for (size_t i = 0; i < count; i++) {
        plugins_add_file(all, fd, folder, files[i], settings, n);
        free(files[i]);
    }
    free(files);
}

/* Returns true if an earlier entry is the same directory under another name. plugin_dir
 * often names the directory of this installation, which is always read. */
static bool plugins_dir_was_read(const struct plugins *plugins, uint32_t at)
{
    struct stat a, b;

    if (stat(plugins->dirs.v[at], &a) < 0)
        return false;
    for (uint32_t i = 0; i < at; i++)
        if (stat(plugins->dirs.v[i], &b) == 0 && a.st_dev == b.st_dev &&
            a.st_ino == b.st_ino)
            return true;
    return false;
}

static bool plugin_file_is_gone(const struct plugin *plugin)
{
    return access(plugin->path, F_OK) < 0 && errno == ENOENT;
}

/* Stops plugins whose file was removed. Their tasks continue. */
static void plugins_end_removed(struct plugins *all)
{
    NM_LIST_EACH_SAFE (it, &all->all) {
        struct plugin *plugin = NM_CONTAINER(it, struct plugin, item);

        if (plugin->state != PLUGIN_BAD && plugin_file_is_gone(plugin))
            plugin_disable(plugin, "the plugin file was removed");
    }
}

/* Warns about settings without a plugin, because the name is probably misspelled. */
static void plugins_report_unused_settings(struct plugins *all)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    for (uint32_t i = 0; i < all->configured.n; i++) {
        nomad_strings names = { 0 };
        bool taken = false;
        const char *near;

        NM_LIST_EACH (it, &all->all) {
            const struct plugin *plugin = NM_CONTAINER(it, struct plugin, item);

            taken = taken ||
                    plugin_settings_are_for(all->configured.v[i], plugin->kind,
                                            plugin->name) ||
                    nm_streq(all->configured.v[i], plugin->image.name);
            nm_strings_push(arena, &names, plugin->name);
        }
        near = nm_did_you_mean(all->configured.v[i], names.v, names.n);
        if (!taken)
            log_warn(
                "plugin",
                "the configuration contains a block for a plugin that is not installed",
                "name", all->configured.v[i], near ? "did_you_mean" : NULL, near, NULL);
    }
}

static void plugins_read(struct plugins *plugins, const struct plugin_settings *settings,
                         size_t n)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_strings names = { 0 };

    nm_assert_loop();
    if (plugins->closing)
        return;
    plugins_end_removed(plugins);
    for (size_t i = 0; i < n; i++)
        if (settings[i].by_name)
            nm_strings_push(arena, &names, settings[i].name);
    strings_update(plugins->arena, &plugins->configured, &names);
    for (uint32_t i = 0; i < plugins->dirs.n; i++)
        if (!plugins_dir_was_read(plugins, i))
            plugins_read_dir(plugins, plugins->dirs.v[i], settings, n);
    if (plugins->settled)
        plugins_report_unused_settings(plugins);
}

static void plugins_report_change(void *arg)
{
    struct plugins *all = arg;

    if (all->ev.changed && !all->closing)
        all->ev.changed(all->ev.arg);
}

void plugin_note_change(struct plugin *plugin)
{
    struct plugins *all = plugin->all;

    if (all->settled && !all->closing && !plugin_starts_on_demand(all, plugin))
        env_timer(all->env, &all->change_timer, 0, plugins_report_change, all);
}

void plugins_reload(struct plugins *plugins, const struct plugin_settings *settings,
                    size_t n)
{
    plugins_read(plugins, settings, n);
    plugins_report_change(plugins);
}

/* ---- settled ----------------------------------------------------------------------- */
static void plugins_on_settled(void *arg)
{
    struct plugins *all = arg;

    NM_LIST_EACH (it, &all->all)
        if (!NM_CONTAINER(it, struct plugin, item)->settled)
            return;
    if (all->settled || all->closing)
        return;
    all->settled = true;
    plugins_report_unused_settings(all);
    if (all->ev.settled)
        all->ev.settled(all->ev.arg);
}

void plugin_set_settled(struct plugin *plugin)
{
    plugin->settled = true;
    if (!plugin->all->settled && !plugin->all->closing)
        env_timer(plugin->all->env, &plugin->all->settle_timer, 0, plugins_on_settled,
                  plugin->all);
}

/* ---- creation and end -------------------------------------------------------------- */
int plugins_new(const struct plugins_options *options, const struct plugins_events *ev,
                struct plugins **ret, struct nm_error *reterr)
{
    struct plugins *plugins;

    nm_assert_loop();
    if (!options->data_dir || options->data_dir[0] != '/' || !options->worker)
        return nm_fail(reterr, -EINVAL,
                       "plugins need an absolute data_dir and the path of their worker");
    plugins = nm_alloc(sizeof *plugins);
    plugins->loop = options->loop;
    plugins->env = net_loop_env(options->loop);
    plugins->launcher = options->launcher;
    plugins->arena = nm_arena_new();
    for (const char *const *d = options->dirs; d && *d; d++)
        nm_strings_push(plugins->arena, &plugins->dirs, *d);
    plugins->worker = nm_arena_str(plugins->arena, options->worker);
    plugins->worker_program_fd = open(options->worker, O_PATH | O_CLOEXEC);
    plugins->data_dir = nm_arena_str(plugins->arena, options->data_dir);
    plugins->alloc_dir = nm_arena_str(plugins->arena, nm_s(options->alloc_dir));
    plugins->node_id = nm_arena_str(plugins->arena, nm_s(options->node_id));
    plugins->no_fetch_isolation = options->no_fetch_isolation;
    plugins->fetch_env = nm_arena_str(plugins->arena, nm_s(options->fetch_env));
    plugins->hardens_drivers = options->hardens_drivers;
    plugins->allowed_networks =
        nm_arena_printf(plugins->arena, "%s,%s", nm_s(options->allowed_networks),
                        options->dev ? NM_LOOPBACK_NETWORKS : "");
    for (uint32_t i = 0; i < options->chroot_env.n; i++)
        nm_map_set(plugins->arena, &plugins->chroot_env, options->chroot_env.k[i],
                   options->chroot_env.v[i]);
    for (size_t i = 0; !options->chroot_env.n && i < NM_COUNT(root_folders); i++)
        nm_map_set(plugins->arena, &plugins->chroot_env, root_folders[i],
                   root_folders[i]);
    plugins->dev = options->dev;
    plugins->kinds = options->kinds;
    plugins->call_ns = options->call_ns > 0 ? options->call_ns : CALL_NS;
    plugins->idle_ns = options->idle_ns;
    plugins->fingerprint_ns = FINGERPRINT_NS;
    plugins->ping_ns = PING_NS;
    plugins->memory_max = WORKER_MEMORY_MAX;
    plugins->input_max = NM_STREAM_UNREAD_MAX;
    plugins->ev = ev ? *ev : (struct plugins_events){ 0 };
    nm_list_init(&plugins->all);
    nm_list_init(&plugins->links);
    nm_list_init(&plugins->starts);
    nm_list_init(&plugins->mount_requests);
    plugins_read(plugins, options->settings, options->settings_n);
    env_timer(plugins->env, &plugins->settle_timer, 0, plugins_on_settled, plugins);
    *ret = plugins;
    return 0;
}

static void plugins_finish_close(void *arg)
{
    struct plugins *plugins = arg;
    void (*fn)(void *) = plugins->closed;
    void *fn_arg = plugins->closed_arg;

    if (!nm_list_empty(&plugins->links)) { /* CLOSE_NS has expired */
        NM_LIST_EACH_SAFE (it, &plugins->links)
            link_kill(NM_CONTAINER(it, struct plugin_link, item));
        if (!nm_list_empty(&plugins->links))
            return; /* this function is called again when the last worker has exited */
    }
    NM_LIST_EACH (it,
                  &plugins->all) /* streams of commands close in a later loop iteration */
        if (!nm_list_empty(&NM_CONTAINER(it, struct plugin, item)->runs)) {
            env_timer(plugins->env, &plugins->close_timer, 10 * NM_MILLISECOND,
                      plugins_finish_close, plugins);
            return;
        }
    env_timer_cancel(plugins->env, &plugins->close_timer);
    env_timer_cancel(plugins->env, &plugins->settle_timer);
    env_timer_cancel(plugins->env, &plugins->change_timer);
    supervise_drop_starts(plugins);
    mount_requests_drop(plugins);
    nm_closep(&plugins->worker_program_fd);
    /* The server still runs, and can have made calls since plugins_close(). */
    NM_LIST_EACH (it, &plugins->all) {
        calls_fail(NM_CONTAINER(it, struct plugin, item), true, -ECANCELED,
                   "the agent is shutting down");
    }
    NM_LIST_EACH_SAFE (it, &plugins->all)
        plugin_free(NM_CONTAINER(it, struct plugin, item));
    nm_arena_unref(plugins->arena);
    free(plugins);
    if (fn)
        fn(fn_arg);
}

void plugins_on_link_freed(struct plugins *plugins)
{
    if (plugins->closing && nm_list_empty(&plugins->links))
        env_timer(plugins->env, &plugins->close_timer, 0, plugins_finish_close, plugins);
}

void plugins_close(struct plugins *plugins, void (*fn)(void *arg), void *arg)
{
    nm_assert_loop();
    plugins->closing = true;
    plugins->closed = fn;
    plugins->closed_arg = arg;
    NM_LIST_EACH (it, &plugins->all) {
        struct plugin *plugin = NM_CONTAINER(it, struct plugin, item);
        plugin_stop_and_retry(plugin, "the agent is shutting down");
        env_timer_cancel(plugins->env, &plugin->timer);
        supervise_on_worker_end(plugin);
        calls_fail(plugin, true, -ECANCELED, "the agent is shutting down");
        while (!nm_list_empty(&plugin->tasks))
            driver_task_free(NM_CONTAINER(plugin->tasks.next, struct driver_task, item));
    }
    env_timer(plugins->env, &plugins->close_timer,
              nm_list_empty(&plugins->links) ? 0 : CLOSE_NS, plugins_finish_close,
              plugins);
}

/* ---- access ------------------------------------------------------------------------ */
bool plugin_is_up(const struct plugin *plugin)
{
    return plugin->state == PLUGIN_RUNNING || plugin->idle.has_stopped;
}

void plugin_set_health(struct plugin *plugin, int health, const char *description)
{
    plugin->health = health;
    free(plugin->health_description);
    plugin->health_description = nm_strdup(health == NOMAD_HEALTHY ? "" : description);
}

static const char *plugin_state_text(const struct plugin *plugin)
{
    switch (plugin->state) {
    case PLUGIN_RUNNING:
        return "running";
    case PLUGIN_IDLE:
        return "idle";
    case PLUGIN_BAD:
        return "disabled";
    case PLUGIN_DOWN:
    case PLUGIN_ENDING:
        return plugin->resting ? "unused" : "failed";
    default:
        return "starting";
    }
}

static const char *plugin_health_text(const struct plugin *plugin)
{
    if (plugin->state == PLUGIN_BAD || (plugin->error && !plugin->resting))
        return "unhealthy";
    if (!plugin_is_up(plugin) || !plugin->health_description)
        return "unknown";
    if (plugin->health == NOMAD_UNDETECTED)
        return "undetected";
    return plugin->health == NOMAD_HEALTHY ? "healthy" : "unhealthy";
}

bool plugins_info(const struct plugins *all, size_t index, struct plugin_info *ret)
{
    NM_LIST_EACH (it, &all->all) {
        const struct plugin *plugin = NM_CONTAINER(it, struct plugin, item);
        if (index--)
            continue;
        *ret = (struct plugin_info){
            .name = plugin->name,
            .version = plugin->image.version,
            .path = plugin->path,
            .kind = plugin->kind,
            .abi_major = plugin->image.abi_major,
            .abi_minor = plugin->image.abi_minor,
            .inline_ = plugin->inline_,
            .running = plugin_is_up(plugin),
            .error = nm_s(plugin->error),
            .restarts = plugin->restarts,
            .state = plugin_state_text(plugin),
            .health = plugin_health_text(plugin),
            .description =
                nm_s(plugin_is_up(plugin) ? plugin->health_description : plugin->error),
        };
        return true;
    }
    return false;
}

struct plugin *plugins_find(struct plugins *all, int kind, const char *name)
{
    struct plugin *bad = NULL;

    NM_LIST_EACH (it, &all->all) {
        struct plugin *plugin = NM_CONTAINER(it, struct plugin, item);
        if (plugin->kind != kind || strcmp(plugin->name, name) != 0)
            continue;
        if (plugin->state != PLUGIN_BAD)
            return plugin;
        bad = plugin;
    }
    return bad;
}

struct plugin *plugins_configured(struct plugins *all, int kind, size_t index)
{
    NM_LIST_EACH (it, &all->all) {
        struct plugin *plugin = NM_CONTAINER(it, struct plugin, item);
        if (plugin->kind == kind &&
            (plugin->config.n || plugin_has_settings_block(all, plugin)) && !index--)
            return plugin;
    }
    return NULL;
}

struct plugin *plugins_of_kind(struct plugins *plugins, int kind, size_t index)
{
    NM_LIST_EACH (it, &plugins->all) {
        struct plugin *plugin = NM_CONTAINER(it, struct plugin, item);

        if (plugin->kind == kind && plugin->state != PLUGIN_BAD && !index--)
            return plugin;
    }
    return NULL;
}

void plugins_append_loaded(const struct plugins *plugins, nm_list *list,
                           struct nm_arena *arena)
{
    NM_LIST_EACH (it, &plugins->all) {
        const struct plugin *plugin = NM_CONTAINER(it, struct plugin, item);
        struct installed_plugin *copy;

        if (plugin->state == PLUGIN_BAD || plugin->resting || plugin_file_is_gone(plugin))
            continue;
        copy = NM_GET(arena, struct installed_plugin);
        copy->kind = plugin->kind;
        copy->name = nm_arena_str(arena, plugin->name);
        for (uint32_t i = 0; i < plugin->facts.n; i++)
            nm_map_set(arena, &copy->facts, plugin->facts.k[i], plugin->facts.v[i]);
        nm_list_push(arena, list, copy);
    }
}

const char *plugin_fact(const struct plugin *plugin, enum plugin_fact fact)
{
    static const char *const keys[] = {
#define F(name, key) key,
#include "plugin/facts.tbl.h"
#undef F
    };

    return nm_s(nm_map_value(&plugin->facts, keys[fact]));
}

/* Returns the texts of a list, separated by commas. */
static const char *setting_join_list(const struct nm_value *list, struct nm_arena *arena)
{
    nomad_strings texts = { 0 };

    for (size_t i = 0; i < list->n; i++)
        if (list->v[i]->type == NM_STRING)
            nm_strings_push(arena, &texts, list->v[i]->s);
    return texts.n ? nm_strings_join(arena, &texts, ",") : "";
}

const char *plugin_setting(const struct plugin *plugin, const char *name,
                           const char *dflt, struct nm_arena *arena)
{
    struct nm_value *value = NULL;
    size_t used;

    if (!plugin->config.n || nm_msgpack_value(plugin->config.p, plugin->config.n, arena,
                                              &value, &used, NM_UNREAD) < 0)
        return dflt;
    value = nm_value_get(value, name) && nm_value_get(value, name)->type == NM_BOOL
                ? nm_value_str(arena, nm_value_get(value, name)->b ? "true" : "false")
                : nm_value_get(value, name);
    if (value && value->type == NM_LIST)
        return setting_join_list(value, arena);
    return value && value->type == NM_STRING ? value->s : dflt;
}

uint64_t plugin_hash_settings(const struct plugin *plugin)
{
    return plugin->config.n ? nm_hash64(plugin->config.p, plugin->config.n, 0) : 0;
}

bool plugin_has(const struct plugin *plugin, const char *op)
{
    for (uint32_t i = 0; plugin->desc && i < plugin->desc->ops.n; i++)
        if (!strcmp(plugin->desc->ops.v[i], op))
            return true;
    return false;
}

bool plugin_is_described(const struct plugin *plugin)
{
    return plugin->desc != NULL;
}

bool plugin_is_resting(const struct plugin *plugin)
{
    return plugin->resting;
}

const char *plugin_name(const struct plugin *plugin)
{
    return plugin->name;
}

const char *plugin_policy_name(const struct plugin *plugin)
{
    return plugin->image.name;
}

int plugin_kind(const struct plugin *plugin)
{
    return plugin->kind;
}

uint32_t plugin_driver_flags(const struct plugin *plugin)
{
    return plugin->desc ? (uint32_t)plugin->desc->driver_flags : 0;
}

const struct nomad_schema *plugin_config_schema(const struct plugin *plugin)
{
    return plugin->config_schema;
}

uint32_t plugin_driver_isolation(const struct plugin *plugin)
{
    return plugin->desc ? (uint32_t)plugin->desc->isolation : 0;
}

bool plugin_driver_is_supervised(const struct plugin *plugin)
{
    return plugin->desc && !plugin->image.foreign &&
           plugin_driver_isolation(plugin) != NOMAD_FS_IMAGE &&
           !(plugin_driver_flags(plugin) & NOMAD_RUNS_ELSEWHERE);
}

nomad_strings plugins_list_chroot_paths(const nomad_map *chroot_env,
                                        struct nm_arena *arena)
{
    nomad_strings paths = { 0 };

    for (uint32_t i = 0; i < chroot_env->n; i++)
        nm_strings_push(arena, &paths, chroot_env->k[i]);
    for (size_t i = 0; !chroot_env->n && i < NM_COUNT(root_folders); i++)
        nm_strings_push(arena, &paths, root_folders[i]);
    return paths;
}

bool plugin_driver_hides(const struct plugin *plugin, const char *path)
{
    const nomad_map *shown = &plugin->all->chroot_env;
    uint32_t isolation = plugin_driver_isolation(plugin);

    for (uint32_t i = 0; isolation == NOMAD_FS_CHROOT && i < shown->n; i++) {
        size_t n = strlen(shown->v[i]);

        while (n && shown->v[i][n - 1] == '/')
            n--;
        if (!strncmp(path, shown->v[i], n) && path[n] == '/')
            return true;
    }
    return isolation == NOMAD_FS_IMAGE;
}

int plugin_check_config(struct plugin *plugin, const struct nm_value *config,
                        struct nm_arena *arena, struct nm_error *reterr)
{
    int r;

    /* Without a description the check happens when the task starts. */
    if (!plugin->desc || !plugin->task_schema)
        return 0;
    r = plugin_task_review(plugin->task_schema, config, arena, reterr);
    return r < 0 ? nm_error_prepend(reterr, "config") : 0;
}
