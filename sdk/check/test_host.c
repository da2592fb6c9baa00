/* SPDX-License-Identifier: Apache-2.0 */
/* Sets up the host in which nomad-plugin-check runs a single plugin: event loop, launcher
 * and directories. */
#include "check.h"

#include <dirent.h>
#include <fcntl.h>
#include <signal.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/clock.h"

char *check_find_program(const char *name)
{
    static const char *const places[] = { "", "../libexec/nomad/" };
    char dir[4096], *slash;
    ssize_t n = readlink("/proc/self/exe", dir, sizeof dir - 1);

    dir[n > 0 ? n : 0] = '\0';
    slash = strrchr(dir, '/');
    if (slash)
        *slash = '\0';
    for (size_t i = 0; i < NM_COUNT(places); i++) {
        char *path = nm_asprintf("%s/%s%s", dir, places[i], name);
        if (access(path, X_OK) == 0)
            return path;
        free(path);
    }
    return NULL;
}

static void world_on_fingerprint(struct plugin *plugin, const nomad_map *attrs,
                                 int health, const char *description, void *arg)
{
    struct world *world = arg;

    (void)plugin;
    (void)description;
    nm_arena_unref(world->attrs_arena);
    world->attrs_arena = nm_arena_new();
    world->attrs = (nomad_map){ 0 };
    for (uint32_t i = 0; i < attrs->n; i++)
        nm_map_set(world->attrs_arena, &world->attrs,
                   nm_arena_str(world->attrs_arena, attrs->k[i]),
                   nm_arena_str(world->attrs_arena, attrs->v[i]));
    world->health = health;
    world->prints++;
}

static void world_on_settled(void *arg)
{
    ((struct world *)arg)->settled = true;
}

static void world_on_closed(void *arg)
{
    ((struct world *)arg)->closed = true;
}

static void world_on_pulse(void *arg)
{
    struct world *world = arg;

    world->timed_out = nm_mono_ns() > world->until_ns;
    env_timer(net_loop_env(world->loop), &world->pulse, 10 * NM_MILLISECOND,
              world_on_pulse, world);
}

bool world_wait_until(struct world *world, const bool *done, int64_t ns)
{
    world->until_ns = nm_mono_ns() + ns;
    world->timed_out = false;
    world_on_pulse(world);
    while (!*done && !world->timed_out)
        net_loop_run_once(world->loop);
    env_timer_cancel(net_loop_env(world->loop), &world->pulse);
    return *done;
}

void world_wait(struct world *world, int64_t ns)
{
    bool never = false;

    world_wait_until(world, &never, ns);
}

static void world_on_launcher(void *arg)
{
    launcher_pump(((struct world *)arg)->launcher);
}

static int file_copy(const char *from, const char *to)
{
    int mode = access(from, X_OK) == 0 ? 0755 : 0644;
    _cleanup_close_ int in = open(from, O_RDONLY | O_CLOEXEC),
                        out = open(to, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, mode);
    char buf[65536];
    ssize_t n = -1;

    if (in < 0 || out < 0)
        return -errno;
    while ((n = read(in, buf, sizeof buf)) > 0)
        if (write(out, buf, (size_t)n) != n)
            return -EIO;
    return n < 0 ? -errno : 0;
}

static int world_make_directories(struct world *world)
{
    static const char *const below[] = { "plugins",
                                         "data",
                                         "alloc",
                                         "alloc/a1",
                                         "alloc/a1/alloc",
                                         "alloc/a1/alloc/logs",
                                         "alloc/a1/web",
                                         "alloc/a1/web/local",
                                         "alloc/a1/web/secrets",
                                         "alloc/a1/web/tmp" };
    const char *base = strrchr(world->options->file, '/');

    snprintf(world->dir, sizeof world->dir, "/tmp/nomad-plugin-check-XXXXXX");
    if (!mkdtemp(world->dir))
        return -errno;
    for (size_t i = 0; i < NM_COUNT(below); i++) {
        char path[256];
        snprintf(path, sizeof path, "%s/%s", world->dir, below[i]);
        if (mkdir(path, 0755) < 0)
            return -errno;
    }
    snprintf(world->plugin_dir, sizeof world->plugin_dir, "%s/plugins", world->dir);
    snprintf(world->data, sizeof world->data, "%s/data", world->dir);
    snprintf(world->alloc, sizeof world->alloc, "%s/alloc", world->dir);
    snprintf(world->file, sizeof world->file, "%s/%s", world->plugin_dir,
             base ? base + 1 : world->options->file);
    return file_copy(world->options->file, world->file);
}

int world_open(struct world *world, const struct options *options, const char *mode)
{
    _cleanup_free_ char *launcher = check_find_program("nomad-launcher"),
                        *executor = check_find_program("nomad-executor");
    struct launcher_options lo;
    struct nm_error error = { 0 };
    int r;

    memset(world, 0, sizeof *world);
    world->options = options;
    world->mode = mode;
    r = world_make_directories(world);
    if (r < 0 || !launcher || !executor) {
        fprintf(stderr, "cannot prepare the check: %s\n",
                r < 0 ? strerror(-r) : "nomad-launcher was not found");
        return -1;
    }
    world->loop = net_loop_new();
    lo = (struct launcher_options){ .program = launcher,
                                    .executor = executor,
                                    .data_dir = world->data,
                                    .alloc_dir = world->alloc };
    if (launcher_new(&lo, &world->launcher, &error) < 0) {
        fprintf(stderr, "cannot start the launcher: %s\n", error.what);
        return -1;
    }
    world->watch =
        net_watch(world->loop, launcher_fd(world->launcher), world_on_launcher, world);
    return 0;
}

bool world_start(struct world *world)
{
    _cleanup_free_ char *worker = check_find_program("nomad-plugin-worker");
    struct nm_arena *arena = nm_arena_new();
    struct plugin_info info = { 0 };
    struct nm_value *config = NULL;
    const char *dirs[] = { world->plugin_dir, NULL };
    struct plugin_settings set = { .isolation = world->mode, .by_name = true };
    struct plugins_options options = { .loop = world->loop,
                                       .launcher = world->launcher,
                                       .dirs = dirs,
                                       .settings = &set,
                                       .settings_n = 1,
                                       .worker = worker,
                                       .data_dir = world->data,
                                       .alloc_dir = world->alloc,
                                       .node_id = "00000000-0000-0000-0000-000000000000",
                                       .no_fetch_isolation =
                                           nm_streq(world->mode, "inline"),
                                       .dev = true };
    struct plugins_events ev = { .fingerprint = world_on_fingerprint,
                                 .settled = world_on_settled,
                                 .arg = world };
    struct nm_error error = { 0 };
    char name[64];

    signal(SIGPIPE, SIG_IGN); /* as in the agent: a worker can end at any time */
    world->settled = false;
    world->plugin = NULL;
    /* The settings are selected by the name of the plugin, which is in the note that
     * NOMAD_PLUGIN() embeds. */
    if (world->options->config &&
        nm_value_from_json(arena, world->options->config, strlen(world->options->config),
                           &config, &error) < 0) {
        fprintf(stderr, "--config: %s\n", error.what);
        exit(2);
    }
    set.config = config;
    set.name = check_plugin_name(world->file, name, sizeof name);
    if (worker && plugins_new(&options, &ev, &world->plugins, &error) == 0) {
        world_wait_until(world, &world->settled, 40 * NM_SECOND);
        if (plugins_info(world->plugins, 0, &info) &&
            (info.running ||
             nm_empty(info.error)) /* some plugins start on their first call */)
            world->plugin = plugins_find(world->plugins, info.kind, info.name);
    }
    report_result(world->plugin,
                  "the plugin can be loaded, accepts its settings, and starts", "%s",
                  nm_empty(info.error) ? error.what : info.error);
    nm_arena_unref(arena);
    return world->plugin;
}

void world_stop(struct world *world)
{
    if (!world->plugins)
        return;
    world->closed = false;
    plugins_close(world->plugins, world_on_closed, world);
    report_result(world_wait_until(world, &world->closed, 4 * NM_SECOND),
                  "the plugin ends when the host stops it", "it still runs after 4 s");
    if (!world->closed)
        world_wait_until(world, &world->closed, 10 * NM_SECOND);
    world->plugins = NULL;
}

static void directory_remove(const char *path, int depth)
{
    DIR *dir = depth < 32 ? opendir(path) : NULL;

    for (struct dirent *entry; dir && (entry = readdir(dir));) {
        char sub[512];
        if (!strcmp(entry->d_name, ".") || !strcmp(entry->d_name, ".."))
            continue;
        snprintf(sub, sizeof sub, "%s/%s", path, entry->d_name);
        if (unlink(sub) < 0)
            directory_remove(sub, depth + 1);
    }
    if (dir)
        closedir(dir);
    rmdir(path);
}

void world_close(struct world *world)
{
    world_stop(world);
    if (world->watch)
        net_watch_stop(world->watch);
    if (world->launcher)
        launcher_free(world->launcher);
    if (world->loop)
        net_loop_free(world->loop);
    nm_arena_unref(world->attrs_arena);
    directory_remove(world->dir, 0);
}
