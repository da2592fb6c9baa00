/* SPDX-License-Identifier: Apache-2.0 */
/* Sets up the host in which nomad-plugin-check runs a single plugin: event loop, launcher
 * and directories. */
#include "check.h"

#include <dirent.h>
#include <fcntl.h>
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

static void world_on_fingerprint(struct plugin *p, const nomad_map *attrs, int health,
                                 const char *description, void *arg)
{
    struct world *w = arg;

    (void)p;
    (void)description;
    nm_arena_unref(w->attrs_arena);
    w->attrs_arena = nm_arena_new();
    w->attrs = (nomad_map){ 0 };
    for (uint32_t i = 0; i < attrs->n; i++)
        nm_map_set(w->attrs_arena, &w->attrs, nm_arena_str(w->attrs_arena, attrs->k[i]),
                   nm_arena_str(w->attrs_arena, attrs->v[i]));
    w->health = health;
    w->prints++;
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
    struct world *w = arg;

    w->timed_out = nm_mono_ns() > w->until_ns;
    env_timer(net_loop_env(w->loop), &w->pulse, 10 * NM_MILLISECOND, world_on_pulse, w);
}

bool world_wait_until(struct world *w, const bool *done, int64_t ns)
{
    w->until_ns = nm_mono_ns() + ns;
    w->timed_out = false;
    world_on_pulse(w);
    while (!*done && !w->timed_out)
        net_loop_run_once(w->loop);
    env_timer_cancel(net_loop_env(w->loop), &w->pulse);
    return *done;
}

void world_wait(struct world *w, int64_t ns)
{
    bool never = false;

    world_wait_until(w, &never, ns);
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

static int world_make_directories(struct world *w)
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
    const char *base = strrchr(w->o->file, '/');

    snprintf(w->dir, sizeof w->dir, "/tmp/nomad-plugin-check-XXXXXX");
    if (!mkdtemp(w->dir))
        return -errno;
    for (size_t i = 0; i < NM_COUNT(below); i++) {
        char path[256];
        snprintf(path, sizeof path, "%s/%s", w->dir, below[i]);
        if (mkdir(path, 0755) < 0)
            return -errno;
    }
    snprintf(w->plugin_dir, sizeof w->plugin_dir, "%s/plugins", w->dir);
    snprintf(w->data, sizeof w->data, "%s/data", w->dir);
    snprintf(w->alloc, sizeof w->alloc, "%s/alloc", w->dir);
    snprintf(w->file, sizeof w->file, "%s/%s", w->plugin_dir,
             base ? base + 1 : w->o->file);
    return file_copy(w->o->file, w->file);
}

int world_open(struct world *w, const struct options *o, const char *mode)
{
    _cleanup_free_ char *launcher = check_find_program("nomad-launcher"),
                        *executor = check_find_program("nomad-executor");
    struct launcher_options lo;
    struct nm_error e = { 0 };
    int r;

    memset(w, 0, sizeof *w);
    w->o = o;
    w->mode = mode;
    r = world_make_directories(w);
    if (r < 0 || !launcher || !executor) {
        fprintf(stderr, "cannot prepare the check: %s\n",
                r < 0 ? strerror(-r) : "nomad-launcher was not found");
        return -1;
    }
    w->loop = net_loop_new();
    lo = (struct launcher_options){ .program = launcher,
                                    .executor = executor,
                                    .data_dir = w->data,
                                    .alloc_dir = w->alloc };
    if (launcher_new(&lo, &w->launcher, &e) < 0) {
        fprintf(stderr, "cannot start the launcher: %s\n", e.what);
        return -1;
    }
    w->watch = net_watch(w->loop, launcher_fd(w->launcher), world_on_launcher, w);
    return 0;
}

bool world_start(struct world *w)
{
    _cleanup_free_ char *worker = check_find_program("nomad-plugin-worker");
    struct nm_arena *a = nm_arena_new();
    struct plugin_info info = { 0 };
    struct nm_value *config = NULL;
    const char *dirs[] = { w->plugin_dir, NULL };
    struct plugin_settings set = { .isolation = w->mode, .by_name = true };
    struct plugins_options o = { .loop = w->loop,
                                 .launcher = w->launcher,
                                 .dirs = dirs,
                                 .settings = &set,
                                 .settings_n = 1,
                                 .worker = worker,
                                 .data_dir = w->data,
                                 .alloc_dir = w->alloc,
                                 .node_id = "00000000-0000-0000-0000-000000000000",
                                 .no_fetch_isolation = nm_streq(w->mode, "inline"),
                                 .dev = true };
    struct plugins_events ev = { .fingerprint = world_on_fingerprint,
                                 .settled = world_on_settled,
                                 .arg = w };
    struct nm_error e = { 0 };
    char name[64];

    w->settled = false;
    w->plugin = NULL;
    /* The settings are selected by the name of the plugin, which is in the note that
     * NOMAD_PLUGIN() embeds. */
    if (w->o->config &&
        nm_value_from_json(a, w->o->config, strlen(w->o->config), &config, &e) < 0) {
        fprintf(stderr, "--config: %s\n", e.what);
        exit(2);
    }
    set.config = config;
    set.name = check_plugin_name(w->file, name, sizeof name);
    if (worker && plugins_new(&o, &ev, &w->plugins, &e) == 0) {
        world_wait_until(w, &w->settled, 40 * NM_SECOND);
        if (plugins_info(w->plugins, 0, &info) &&
            (info.running ||
             nm_empty(info.error)) /* some plugins start on their first call */)
            w->plugin = plugins_find(w->plugins, info.kind, info.name);
    }
    report_result(w->plugin, "the plugin can be loaded, accepts its settings, and starts",
                  "%s", nm_empty(info.error) ? e.what : info.error);
    nm_arena_unref(a);
    return w->plugin;
}

void world_stop(struct world *w)
{
    if (!w->plugins)
        return;
    w->closed = false;
    plugins_close(w->plugins, world_on_closed, w);
    report_result(world_wait_until(w, &w->closed, 4 * NM_SECOND),
                  "the plugin ends when the host stops it", "it still runs after 4 s");
    if (!w->closed)
        world_wait_until(w, &w->closed, 10 * NM_SECOND);
    w->plugins = NULL;
}

static void directory_remove(const char *path, int depth)
{
    DIR *d = depth < 32 ? opendir(path) : NULL;

    for (struct dirent *e; d && (e = readdir(d));) {
        char sub[512];
        if (!strcmp(e->d_name, ".") || !strcmp(e->d_name, ".."))
            continue;
        snprintf(sub, sizeof sub, "%s/%s", path, e->d_name);
        if (unlink(sub) < 0)
            directory_remove(sub, depth + 1);
    }
    if (d)
        closedir(d);
    rmdir(path);
}

void world_close(struct world *w)
{
    world_stop(w);
    if (w->watch)
        net_watch_stop(w->watch);
    if (w->launcher)
        launcher_free(w->launcher);
    if (w->loop)
        net_loop_free(w->loop);
    nm_arena_unref(w->attrs_arena);
    directory_remove(w->dir, 0);
}
