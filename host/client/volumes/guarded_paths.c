/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the host volumes through which a task could redirect a path of the operator, and
 * those that all isolated tasks see. A folder that a driver mounts writable counts as a
 * volume.
 *
 * Executors, container engines and the agent open such a path by its name, and follow
 * links. A task that can write to a folder on the way could replace the rest of the path.
 * A check for links at each use would be a race, so a hardened client refuses the writer.
 * Bind mounts give a folder further names, which each search takes from the mount table.
 *
 * A lookup in a network file system without a server blocks the agent. The client
 * therefore resolves a path only when it gets the path, and enters such a file system
 * only if another check has just reached the path. */
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/node_mounts.h"
#include "base/text/strings.h"
#include "client/client.h"
#include "client/volumes/host_volumes.h"
#include "common/task/path_walk.h"

#define PROBE_TIMEOUT_SECONDS 3

struct guarded_path {
    char *path; /* as the operator has written it */
    char *real; /* without links, "." and ".."; "" for the root folder */
    /* The real paths of its end, of each link on the way, and of each folder that ".."
     * leaves. Line breaks surround each of them. */
    char *stops;
    char *plugin, *setting; /* see struct client_driver_folder; otherwise NULL */
    bool is_writable_volume;
    bool is_in_chroot; /* an entry of chroot_env */
};

static void guarded_path_free(struct guarded_path *guarded)
{
    if (!guarded)
        return;
    free(guarded->path);
    free(guarded->real);
    free(guarded->stops);
    free(guarded->plugin);
    free(guarded->setting);
    free(guarded);
}

/* Returns the part of `path` after `folder`, or NULL if the path is outside of it. */
static const char *path_skip_folder(const char *path, const char *folder)
{
    size_t length = strlen(folder);

    if (strncmp(path, folder, length) != 0 || (path[length] && path[length] != '/'))
        return NULL;
    return path + length;
}

static void stops_add(const char *real, void *arg)
{
    nm_buf_printf(arg, "\n%s", real);
}

static struct guarded_path *guarded_path_new(const char *path,
                                             const nomad_strings *remote)
{
    struct guarded_path *guarded = nm_alloc(sizeof *guarded);
    struct nm_buf stops = { 0 };
    struct path_walk walk = { .remote = remote, .on_stop = stops_add, .arg = &stops };

    path_walk_run(&walk, path);
    guarded->path = nm_strdup(path);
    guarded->real = walk.real;
    nm_buf_printf(&stops, "\n%s\n", guarded->real);
    guarded->stops = nm_buf_steal(&stops);
    return guarded;
}

/* Writes `index` to `fd` as soon as the lookup of `path` has ended. A lookup that hangs
 * can outlast each signal, so this process keeps no other descriptor of the agent. */
[[noreturn]] static void probe_run(const char *path, uint32_t index, int fd)
{
    struct stat status;
    sigset_t none;

    dup2(fd, STDIN_FILENO);
    (void)syscall(SYS_close_range, STDIN_FILENO + 1, ~0U, 0);
    signal(SIGALRM, SIG_DFL);
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
    alarm(PROBE_TIMEOUT_SECONDS);
    (void)stat(path, &status);
    _exit(write(STDIN_FILENO, &index, sizeof index) < 0);
}

/* Looks up all paths at the same time. Returns a pipe with the index of each path that
 * has answered, or -1. The probes are not children of the agent, which therefore never
 * waits for them. */
static int probes_start(const nomad_strings *paths)
{
    int ends[2];
    pid_t child;

    if (!paths->n || pipe2(ends, O_CLOEXEC) < 0)
        return -1;
    child = fork();
    for (uint32_t index = 0; child == 0 && index < paths->n; index++)
        if (fork() == 0)
            probe_run(paths->v[index], index, ends[1]);
    if (child == 0)
        _exit(0);
    close(ends[1]);
    while (child > 0 && waitpid(child, NULL, 0) < 0 && errno == EINTR)
        continue;
    return ends[0];
}

/* Waits for the probes, and sets the paths that answer to NULL. */
static void paths_probe(nomad_strings *paths)
{
    int64_t deadline_ns = nm_mono_ns() + PROBE_TIMEOUT_SECONDS * NM_SECOND, left_ns;
    _cleanup_close_ int fd = probes_start(paths);
    uint32_t index;

    while (fd >= 0 && (left_ns = deadline_ns - nm_mono_ns()) > 0) {
        struct pollfd answer = { .fd = fd, .events = POLLIN };

        if (poll(&answer, 1, (int)(left_ns / NM_MILLISECOND) + 1) <= 0)
            continue;
        if (read(fd, &index, sizeof index) != sizeof index)
            break;
        paths->v[index] = NULL;
    }
}

struct path_probe {
    struct nm_env *env;
    int fd; /* from probes_start() */
    struct net_watch *watch;
    struct nm_timer deadline;
    bool has_answered;
    path_probe_cb *done;
    void *arg;
};

static void probe_finish(void *arg)
{
    struct path_probe *probe = arg;

    net_watch_stop(probe->watch);
    env_timer_cancel(probe->env, &probe->deadline);
    if (probe->fd >= 0)
        close(probe->fd);
    probe->done(probe->has_answered, probe->arg);
    free(probe);
}

static void probe_on_readable(void *arg)
{
    struct path_probe *probe = arg;
    uint32_t index;

    probe->has_answered = read(probe->fd, &index, sizeof index) == sizeof index;
    probe_finish(probe);
}

void path_probe_start(struct client *client, const char *path, path_probe_cb *done,
                      void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_strings remote = nm_remote_mounts_list(arena);
    struct path_probe *probe = nm_alloc(sizeof *probe);

    *probe =
        (struct path_probe){ .env = client->env, .fd = -1, .done = done, .arg = arg };
    probe->has_answered = !path_can_hang(path, &remote);
    if (!probe->has_answered)
        probe->fd = probes_start(&(nomad_strings){ 1, &path });
    if (probe->fd >= 0)
        probe->watch = net_watch(client->o.loop, probe->fd, probe_on_readable, probe);
    env_timer(client->env, &probe->deadline,
              probe->watch ? PROBE_TIMEOUT_SECONDS * NM_SECOND : 0, probe_finish, probe);
}

nomad_strings client_list_hung_paths(const nomad_strings *paths, struct nm_arena *arena)
{
    nomad_strings remote = nm_remote_mounts_list(arena), probed = { 0 }, hung = { 0 };

    for (uint32_t i = 0; i < paths->n; i++)
        if (path_can_hang(paths->v[i], &remote))
            nm_strings_push(arena, &probed, paths->v[i]);
    paths_probe(&probed);
    for (uint32_t i = 0; i < probed.n; i++)
        if (probed.v[i])
            nm_strings_push(arena, &hung, probed.v[i]);
    return hung;
}

nomad_strings client_list_hung_volumes(const nm_list *volumes, struct nm_arena *arena)
{
    nomad_strings paths = { 0 };

    for (uint32_t i = 0; volumes && i < volumes->n; i++)
        nm_strings_push(arena, &paths,
                        nm_s(NM_AT(nm_client_host_volume_config, *volumes, i)->path));
    return client_list_hung_paths(&paths, arena);
}

/* Neither member ends with "/". */
struct mount_entry {
    const char *origin; /* the file system, and the path of the mounted folder in it */
    const char *point;
};

static const char *path_copy_without_final_slash(const char *path, struct nm_arena *arena)
{
    return nm_arena_strn(arena, path, strlen(path) - nm_has_suffix(path, "/"));
}

static nm_list mounts_list(struct nm_arena *arena)
{
    struct nm_mounts rows = nm_node_mounts_list(arena);
    nm_list mounts = { 0 };

    for (uint32_t i = 0; i < rows.n; i++) {
        const struct nm_mount_row *row = &rows.v[i];
        struct mount_entry *mount = NM_GET(arena, struct mount_entry);
        /* Mounts of NFS can share a device, and all show the root "/". */
        bool is_nfs = nm_streq(row->type, "nfs") || nm_streq(row->type, "nfs4");

        mount->origin = path_copy_without_final_slash(
            is_nfs ? row->source : nm_arena_printf(arena, "%s%s", row->device, row->root),
            arena);
        mount->point = path_copy_without_final_slash(row->point, arena);
        nm_list_push(arena, &mounts, mount);
    }
    return mounts;
}

/* The texts in `stops` that show that a path leads through a volume. */
struct volume_marks {
    struct nm_arena *arena;
    nomad_strings texts;
};

static void marks_add(struct volume_marks *marks, const char *point, const char *rest,
                      char end)
{
    nm_strings_push(marks->arena, &marks->texts,
                    nm_arena_printf(marks->arena, "\n%s%s%c", point, rest, end));
}

/* Adds each path at which a mount shows the folder `origin`, or a part of it. A mount of
 * a part counts itself: after a reboot, it follows a link that has replaced its source.
 */
static void marks_add_origin(struct volume_marks *marks, const nm_list *mounts,
                             const char *origin)
{
    for (uint32_t i = 0; i < mounts->n; i++) {
        const struct mount_entry *mount = mounts->v[i];
        const char *rest = path_skip_folder(origin, mount->origin);

        if (rest) {
            marks_add(marks, mount->point, rest, '/');
        } else if (path_skip_folder(mount->origin, origin)) {
            marks_add(marks, mount->point, "", '/');
            marks_add(marks, mount->point, "", '\n');
        }
    }
}

/* Lists the marks for all names of a volume, and of the mounts below it. */
static nomad_strings volume_list_marks(const struct guarded_path *volume,
                                       const nm_list *mounts, struct nm_arena *arena)
{
    struct volume_marks marks = { .arena = arena };
    const struct mount_entry *top = NULL;

    marks_add(&marks, volume->real, "", '/');
    for (uint32_t i = 0; i < mounts->n; i++) {
        const struct mount_entry *mount = mounts->v[i];

        if (path_skip_folder(volume->real, mount->point)) {
            if (!top || strlen(mount->point) >= strlen(top->point))
                top = mount;
        } else if (path_skip_folder(mount->point, volume->real)) {
            marks_add_origin(&marks, mounts, mount->origin);
        }
    }
    if (top)
        marks_add_origin(&marks, mounts,
                         nm_arena_printf(arena, "%s%s", top->origin,
                                         volume->real + strlen(top->point)));
    return marks.texts;
}

static bool guarded_path_has_mark(const struct guarded_path *guarded,
                                  const nomad_strings *marks)
{
    for (uint32_t i = 0; i < marks->n; i++)
        if (nm_find_text(guarded->stops, marks->v[i]))
            return true;
    return false;
}

static struct guarded_path *client_find_guarded(const struct client *client,
                                                const char *key)
{
    return client->guarded_paths ? nm_map_get(client->guarded_paths, key) : NULL;
}

void guarded_paths_add(struct client *client, const char *key, const char *path,
                       bool is_writable_volume, const nomad_strings *remote)
{
    struct guarded_path *guarded;

    if (!client_is_hardened(client))
        return;
    if (!client->guarded_paths)
        client->guarded_paths = nm_map_new();
    guarded = guarded_path_new(nm_s(path), remote);
    guarded->is_writable_volume = is_writable_volume;
    guarded_path_free(nm_map_put(client->guarded_paths, key, guarded));
}

void guarded_paths_set_writable(struct client *client, const char *key, bool is_writable)
{
    struct guarded_path *volume = client_find_guarded(client, key);

    if (volume)
        volume->is_writable_volume = is_writable;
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

/* Guards the path of a later volume, so that no task gets the folder of the volumes while
 * it is empty. Looks up no name in this folder, which a deletion can have locked. */
static void guarded_paths_add_later_volume(struct client *client,
                                           const nomad_strings *remote,
                                           struct nm_arena *arena)
{
    const char *folder =
        nm_empty(client->o.host_volumes_dir)
            ? nm_arena_printf(arena, "%s/" VOLUMES_FOLDER, client->o.alloc_dir)
            : client->o.host_volumes_dir;
    const char *path = nm_arena_printf(arena, "%s/ID", folder);
    struct guarded_path *guarded;
    char *stops;

    guarded_paths_add(client, path, folder, false, remote);
    guarded = client_find_guarded(client, path);
    if (!guarded)
        return;
    stops = nm_asprintf("%s%s/ID\n", guarded->stops, guarded->real);
    free(guarded->stops);
    free(guarded->path);
    guarded->stops = stops;
    guarded->path = nm_strdup(path);
}

void client_guard_paths(struct client *client, const nomad_strings *paths,
                        const nomad_strings *chroot_paths)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_strings remote = nm_remote_mounts_list(arena);
    nomad_strings hung = client_list_hung_volumes(client->o.host_volumes, arena);

    guarded_paths_add_later_volume(client, &remote, arena);
    guarded_paths_add(client, client->o.alloc_dir, client->o.alloc_dir, false, &remote);
    for (uint32_t i = 0; i < paths->n; i++)
        guarded_paths_add(client, paths->v[i], paths->v[i], false, &remote);
    for (uint32_t i = 0; i < chroot_paths->n; i++) {
        const char *path = chroot_paths->v[i];
        struct guarded_path *guarded;

        guarded_paths_add(client, path, path, false, &remote);
        guarded = client_find_guarded(client, path);
        if (guarded)
            guarded->is_in_chroot = true;
    }
    for (uint32_t i = 0; i < client->o.host_volumes->n; i++) {
        const struct nm_client_host_volume_config *config = client->o.host_volumes->v[i];
        bool is_hung = nm_strings_has(&hung, nm_s(config->path));

        if (is_hung)
            log_warn(CLIENT_LOG, "the file system of a host volume does not answer",
                     "volume", config->name, "path", config->path, NULL);
        /* A reload keeps the links that an earlier search has found. */
        if (!is_hung || !client->guarded_paths ||
            !nm_map_get(client->guarded_paths, config->name))
            guarded_paths_add(client, config->name, config->path, !config->read_only,
                              is_hung ? &remote : NULL);
    }
}

void client_guard_driver_folders(struct client *client, nm_list folders)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_strings remote = nm_remote_mounts_list(arena);

    for (uint32_t i = 0; i < folders.n; i++) {
        const struct client_driver_folder *folder = folders.v[i];
        const char *key = nm_arena_printf(arena, "%s\n%s", folder->plugin, folder->path);
        struct guarded_path *guarded;

        guarded_paths_add(client, key, folder->path, true, &remote);
        guarded = client_find_guarded(client, key);
        if (!guarded)
            continue;
        guarded->plugin = nm_strdup(folder->plugin);
        guarded->setting = nm_strdup(folder->setting);
    }
}

static const struct guarded_path *
volume_find_guarded(const struct client *client,
                    const struct nm_client_host_volume_config *config)
{
    return client_find_guarded(client, nm_empty(config->id) ? config->name : config->id);
}

/* Returns a guarded path that leads through `volume`, or NULL. `volume` can be NULL. */
static const char *volume_find_inner_path(const struct client *client,
                                          const struct guarded_path *volume)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_strings marks;
    nm_list mounts;

    if (!volume)
        return NULL;
    mounts = mounts_list(arena);
    marks = volume_list_marks(volume, &mounts, arena);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->guarded_paths, &iter);) {
        const struct guarded_path *other = iter.val;

        if (guarded_path_has_mark(other, &marks))
            return other->path;
    }
    return NULL;
}

const char *guarded_paths_find_inside(const struct client *client,
                                      const struct nm_client_host_volume_config *config)
{
    return volume_find_inner_path(client, volume_find_guarded(client, config));
}

int guarded_paths_check_driver(const struct client *client, const char *driver,
                               struct nm_error *reterr)
{
    for (struct nm_map_iter iter = { 0 };
         client->guarded_paths && nm_map_next(client->guarded_paths, &iter);) {
        const struct guarded_path *folder = iter.val;
        const char *inner;

        /* The name of a plugin can have a prefix, such as "nomad-driver-". */
        if (!folder->plugin || !nm_has_suffix(folder->plugin, driver))
            continue;
        inner = volume_find_inner_path(client, folder);
        if (inner)
            return nm_fail(reterr, -EACCES,
                           "'%.100s' in %s of the driver \"%s\" contains '%.100s', which "
                           "the agent or a volume uses: separate the folders and restart "
                           "the agent, or add the namespace to the client's option "
                           "\"outer_volumes.namespaces\"",
                           folder->path, folder->setting, driver, inner);
    }
    return 0;
}

const char *guarded_paths_find_chroot(const struct client *client,
                                      const struct nm_client_host_volume_config *config)
{
    const struct guarded_path *volume = volume_find_guarded(client, config);
    const struct guarded_path *hidden = client_find_guarded(client, client->o.alloc_dir);
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct guarded_path contents = { 0 };
    nm_list mounts;

    if (!volume || (hidden && path_skip_folder(volume->real, hidden->real)))
        return NULL;
    /* Only the real path counts, because a link in such a folder shows nothing. */
    contents.stops = nm_arena_printf(arena, "\n%s/", volume->real);
    mounts = mounts_list(arena);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->guarded_paths, &iter);) {
        const struct guarded_path *folder = iter.val;
        nomad_strings marks = { 0 };

        if (folder->is_in_chroot)
            marks = volume_list_marks(folder, &mounts, arena);
        if (guarded_path_has_mark(&contents, &marks))
            return folder->path;
    }
    return NULL;
}

bool path_leads_through(const char *path, const char *folder)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_strings remote = nm_remote_mounts_list(arena);
    struct guarded_path *inner = guarded_path_new(path, &remote);
    struct guarded_path *outer = guarded_path_new(folder, &remote);
    nm_list mounts = mounts_list(arena);
    nomad_strings marks = volume_list_marks(outer, &mounts, arena);
    bool leads_through;

    /* The marks match only paths below the folder. */
    nm_strings_push(arena, &marks, nm_arena_printf(arena, "\n%s\n", outer->real));
    leads_through = guarded_path_has_mark(inner, &marks);
    guarded_path_free(inner);
    guarded_path_free(outer);
    return leads_through;
}

const char *guarded_paths_find_outer_volume(const struct client *client, const char *path)
{
    struct guarded_path *inner =
        client->guarded_paths ? guarded_path_new(path, NULL) : NULL;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nm_list mounts = inner ? mounts_list(arena) : (nm_list){ 0 };
    const char *found = NULL;

    for (struct nm_map_iter iter = { 0 };
         inner && !found && nm_map_next(client->guarded_paths, &iter);) {
        const struct guarded_path *other = iter.val;
        nomad_strings marks = { 0 };

        if (other->is_writable_volume)
            marks = volume_list_marks(other, &mounts, arena);
        if (guarded_path_has_mark(inner, &marks))
            found = other->path;
    }
    guarded_path_free(inner);
    return found;
}
