/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the host volumes through which a task could redirect a path of the operator.
 *
 * Executors, container engines and the agent open such a path by its name, and follow
 * links. A task that can write to a folder on the way could replace the rest of the path.
 * A check for links at each use would be a race, so a hardened client refuses the writer.
 *
 * Each path is resolved once, when the client gets it. A later lookup in a network file
 * system without a server would block the agent. */
#include <unistd.h>

#include "client/client.h"
#include "client/volumes/host_volumes.h"

#define LINKS_MAX 40 /* as in the kernel */

struct guarded_path {
    char *path; /* as the operator has written it */
    char *real; /* without links, "." and ".."; "" for the root folder */
    /* The real paths of its end, of each link on the way, and of each folder that ".."
     * leaves. A line break precedes each of them. */
    char *stops;
    bool is_writable_volume;
};

static void guarded_path_free(struct guarded_path *guarded)
{
    if (!guarded)
        return;
    free(guarded->path);
    free(guarded->real);
    free(guarded->stops);
    free(guarded);
}

struct path_walk {
    struct nm_buf real, stops; /* as in struct guarded_path */
    int link_count;
};

/* Continues at a path like the kernel. An entry that is missing, or that the agent cannot
 * reach, counts as a folder. */
static void path_walk_follow(struct path_walk *walk, const char *path, bool follows_last)
{
    _cleanup_free_ char *copy = nm_strdup(path), *target = nm_alloc(PATH_MAX);
    char *rest = copy;

    if (*path == '/')
        nm_buf_clear(&walk->real);
    for (const char *name; (name = strsep(&rest, "/"));) {
        bool is_parent = nm_streq(name, "..");
        ssize_t length = -1;
        const char *real;

        if (!*name || nm_streq(name, ".") || (is_parent && !walk->real.n))
            continue;
        if (!is_parent)
            nm_buf_printf(&walk->real, "/%s", name);
        real = nm_buf_cstr(&walk->real);
        if (!is_parent && (rest || follows_last) && walk->link_count < LINKS_MAX)
            length = readlink(real, target, PATH_MAX - 1);
        if (!is_parent && length < 0)
            continue;
        nm_buf_printf(&walk->stops, "\n%s", real);
        walk->real.n = (size_t)(strrchr(real, '/') - real);
        if (is_parent)
            continue;
        target[length] = 0;
        walk->link_count++;
        path_walk_follow(walk, target, true);
    }
}

static struct guarded_path *guarded_path_new(const char *path, unsigned flags)
{
    struct guarded_path *guarded = nm_alloc(sizeof *guarded);
    struct path_walk walk = { 0 };
    char folder[PATH_MAX];

    if (*path != '/' && getcwd(folder, sizeof folder))
        path_walk_follow(&walk, folder, true);
    path_walk_follow(&walk, path, !(flags & GUARDED_NO_LAST_LINK));
    guarded->path = nm_strdup(path);
    guarded->real = nm_buf_steal(&walk.real);
    nm_buf_printf(&walk.stops, "\n%s", guarded->real);
    guarded->stops = nm_buf_steal(&walk.stops);
    guarded->is_writable_volume = flags & GUARDED_WRITABLE_VOLUME;
    return guarded;
}

static bool guarded_path_leads_through(const struct guarded_path *guarded,
                                       const struct guarded_path *volume)
{
    _cleanup_free_ char *start = nm_asprintf("\n%s/", volume->real);

    return strstr(guarded->stops, start);
}

void guarded_paths_add(struct client *client, const char *key, const char *path,
                       unsigned flags)
{
    if (!client_is_hardened(client))
        return;
    if (!client->guarded_paths)
        client->guarded_paths = nm_map_new();
    guarded_path_free(
        nm_map_put(client->guarded_paths, key, guarded_path_new(nm_s(path), flags)));
}

void guarded_paths_remove(struct client *client, const char *key)
{
    if (client->guarded_paths)
        guarded_path_free(nm_map_del(client->guarded_paths, key));
}

void guarded_paths_done(struct client *client)
{
    for (struct nm_map_iter iter = { 0 };
         client->guarded_paths && nm_map_next(client->guarded_paths, &iter);)
        guarded_path_free(iter.val);
    nm_map_free(client->guarded_paths);
}

void client_guard_paths(struct client *client, const nomad_strings *paths)
{
    const char *folder = client->o.host_volumes_dir;
    /* A task must not get this folder before the first volume exists in it. */
    _cleanup_free_ char *later_volume =
        nm_empty(folder) ? nm_asprintf("%s/" VOLUMES_FOLDER "/ID", client->o.alloc_dir)
                         : nm_asprintf("%s/ID", folder);

    guarded_paths_add(client, later_volume, later_volume, 0);
    for (uint32_t i = 0; i < paths->n; i++)
        guarded_paths_add(client, paths->v[i], paths->v[i], 0);
    for (uint32_t i = 0; i < client->o.host_volumes->n; i++) {
        const struct nm_client_host_volume_config *config = client->o.host_volumes->v[i];

        guarded_paths_add(client, config->name, config->path,
                          config->read_only ? 0 : GUARDED_WRITABLE_VOLUME);
    }
}

const char *guarded_paths_find_inside(const struct client *client,
                                      const struct nm_client_host_volume_config *config)
{
    const char *key = nm_empty(config->id) ? config->name : config->id;
    const struct guarded_path *volume =
        client->guarded_paths ? nm_map_get(client->guarded_paths, key) : NULL;

    for (struct nm_map_iter iter = { 0 };
         volume && nm_map_next(client->guarded_paths, &iter);) {
        const struct guarded_path *other = iter.val;

        if (guarded_path_leads_through(other, volume))
            return other->path;
    }
    return NULL;
}

const char *guarded_paths_find_outer_volume(const struct client *client, const char *path)
{
    struct guarded_path *inner = client->guarded_paths ? guarded_path_new(path, 0) : NULL;
    const char *found = NULL;

    for (struct nm_map_iter iter = { 0 };
         inner && !found && nm_map_next(client->guarded_paths, &iter);) {
        const struct guarded_path *other = iter.val;

        if (other->is_writable_volume && guarded_path_leads_through(inner, other))
            found = other->path;
    }
    guarded_path_free(inner);
    return found;
}
