/* SPDX-License-Identifier: Apache-2.0 */
/* A set of plugins with its own event loop and a real launcher. */
#ifndef PLUGIN_WORLD_H
#define PLUGIN_WORLD_H

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>
#include <dirent.h>
#include <fcntl.h>
#include <signal.h>
#include <sys/stat.h>
#include <unistd.h>

#include "plugin/plugin.h"

struct world {
    struct net_loop *loop;
    struct launcher *launcher;
    struct net_watch *watch;
    struct plugins *plugins;
    char dir[64], plugins_dir[80], data[80], alloc[80];
    bool settled, closed, timed_out, printed;
    int looks;
    int64_t call_ns, idle_ns;
    const char *worker; /* NULL: the program of the build */
    /* health in the latest fingerprint; `prints` is the number of fingerprints */
    int health, prints;
    char attrs[512], description[256];
    struct nm_timer guard;
};

static void world_remove(const char *path)
{
    DIR *dir = opendir(path);

    for (struct dirent *entry; dir && (entry = readdir(dir));) {
        char sub[512];
        if (!strcmp(entry->d_name, ".") || !strcmp(entry->d_name, ".."))
            continue;
        snprintf(sub, sizeof sub, "%s/%s", path, entry->d_name);
        if (unlink(sub) < 0)
            world_remove(sub);
    }
    if (dir)
        closedir(dir);
    rmdir(path);
}

static void world_fingerprint(struct plugin *plugin, const nomad_map *attrs, int health,
                              const char *description, void *arg)
{
    struct world *world = arg;

    (void)plugin;
    world->prints++;
    world->printed = true;
    world->health = health;
    world->attrs[0] = '\0';
    for (uint32_t i = 0; i < attrs->n; i++)
        snprintf(world->attrs + strlen(world->attrs),
                 sizeof world->attrs - strlen(world->attrs), "%s=%s;", attrs->k[i],
                 attrs->v[i]);
    snprintf(world->description, sizeof world->description, "%s", description);
}

static void world_settled(void *arg)
{
    ((struct world *)arg)->settled = true;
}

/* Wakes up the event loop regularly, so that world_until() can end. */
static void world_guard(void *arg)
{
    struct world *world = arg;

    if (world->looks++ == 6000)
        world->timed_out = true;
    env_timer(net_loop_env(world->loop), &world->guard, 10 * NM_MILLISECOND, world_guard,
              world);
}

/* Runs the event loop until *done is true. The test fails after a minute: this limit is
 * for events that never happen, not for a busy machine. */
static void world_until(struct world *world, const bool *done)
{
    world->timed_out = false;
    world->looks = 0;
    world_guard(world);
    while (!*done && !world->timed_out)
        net_loop_run_once(world->loop);
    env_timer_cancel(net_loop_env(world->loop), &world->guard);
    assert_true(*done);
}

/* Copies a plugin into the plugin folder of this world. */
static void world_add(struct world *world, const char *built, const char *as)
{
    char path[256], buf[65536];
    int from = open(built, O_RDONLY), to;
    ssize_t n;

    if (from < 0)
        fail_msg("the plugin %s does not exist: build all plugins first", built);
    snprintf(path, sizeof path, "%s/%s", world->plugins_dir, as);
    to = open(path, O_WRONLY | O_CREAT | O_TRUNC, 0644);
    while ((n = read(from, buf, sizeof buf)) > 0)
        assert_int_equal(write(to, buf, (size_t)n), n);
    close(from);
    close(to);
}

static void world_pump(void *arg)
{
    launcher_pump(((struct world *)arg)->launcher);
}

static void world_init(struct world *world)
{
    struct launcher_options lo;
    struct nm_error error = { 0 };

    memset(world, 0, sizeof *world);
    snprintf(world->dir, sizeof world->dir, "/tmp/nm-plugin-XXXXXX");
    assert_non_null(mkdtemp(world->dir));
    snprintf(world->plugins_dir, sizeof world->plugins_dir, "%s/plugins.d", world->dir);
    snprintf(world->data, sizeof world->data, "%s/data", world->dir);
    snprintf(world->alloc, sizeof world->alloc, "%s/alloc", world->dir);
    mkdir(world->plugins_dir, 0755);
    mkdir(world->data, 0700);
    mkdir(world->alloc, 0755);
    world->loop = net_loop_new();
    lo = (struct launcher_options){ .program = NM_BUILD_DIR "/bin/nomad-launcher",
                                    .executor = NM_BUILD_DIR "/bin/nomad-executor",
                                    .data_dir = world->data,
                                    .alloc_dir = world->alloc };
    if (launcher_new(&lo, &world->launcher, &error) < 0)
        fail_msg("launcher: %s", error.what);
    world->watch =
        net_watch(world->loop, launcher_fd(world->launcher), world_pump, world);
}

static void world_start(struct world *world, const struct plugin_settings *settings,
                        size_t n)
{
    char again[sizeof world->plugins_dir +
               /* a different path of the same folder, whose plugins must be loaded only
                * once */
               2];
    const char *dirs[] = { world->plugins_dir, again, NULL };
    struct plugins_options options = { .loop = world->loop,
                                       .launcher = world->launcher,
                                       .dirs = dirs,
                                       .settings = settings,
                                       .settings_n = n,
                                       .worker = NM_BUILD_DIR "/bin/nomad-plugin-worker",
                                       .data_dir = world->data,
                                       .alloc_dir = world->alloc,
                                       .node_id = "node-1",
                                       .allowed_networks = "127.0.0.1/32",
                                       .call_ns = world->call_ns,
                                       .idle_ns = world->idle_ns };
    struct plugins_events ev = { .fingerprint = world_fingerprint,
                                 .settled = world_settled,
                                 .arg = world };
    struct nm_error error = { 0 };

    signal(SIGPIPE, SIG_IGN); /* as in the agent: a worker can end at any time */
    if (world->worker)
        options.worker = world->worker;
    snprintf(again, sizeof again, "%s/.", world->plugins_dir);
    assert_int_equal(plugins_new(&options, &ev, &world->plugins, &error), 0);
    world_until(world, &world->settled);
}

static void world_closed(void *arg)
{
    ((struct world *)arg)->closed = true;
}

static void world_stop(struct world *world)
{
    plugins_close(world->plugins, world_closed, world);
    world_until(world, &world->closed);
    world->plugins = NULL;
    world->settled = world->closed = false;
}

static void world_done(struct world *world)
{
    if (world->plugins)
        world_stop(world);
    net_watch_stop(world->watch);
    launcher_free(world->launcher);
    net_loop_free(world->loop);
    world_remove(world->dir);
}

#endif
