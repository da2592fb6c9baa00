/* SPDX-License-Identifier: Apache-2.0 */
/* Predicts, before the folder of a task exists, that executor/child.c will not find or
 * cannot execute the task's program or its interpreter. In every doubtful case, the
 * program counts as present. This code runs on the loop, so it looks up nothing on a file
 * system that can hang. */
#include "plugin/program_search.h"

#include <sys/stat.h>

#include "base/node_mounts.h"
#include "base/text/strings.h"
#include "common/task/path_walk.h"
#include "executor/executor.h"
#include "plugin/supervise.h"
#include "plugin/task_memory.h"

/* The job chooses the numbers and lengths of the searched and of the provided paths.
 * Beyond these limits for one search, each file counts as present. */
#define SEARCH_MEMORY_MAX (1u << 20)
#define SEARCH_WORK_MAX 4096 /* bytes of the searched paths */
#define WORK_PER_PATH 32

struct program_search {
    const struct exec_spec *spec;
    const nomad_strings *provided_paths;
    struct nm_arena *arena;
    nomad_strings remote; /* the result of nm_remote_mounts_list() */
    nomad_strings hidden; /* the real paths of the agent's private files */
    size_t *work;
    bool *has_unusable; /* the search has skipped a file that no user can execute */
};

/* Returns the path as "/a/b", or "" for the root. Returns NULL for a path with a variable
 * or with "..", which can lead anywhere. */
static const char *path_simplify(const char *path, struct nm_arena *arena)
{
    char *simple = NM_GET_N(arena, strlen(path) + 2, char), *end = simple;

    if (strstr(path, "${") || strstr(path, ".."))
        return NULL;
    while (*(path += strspn(path, "/"))) {
        size_t length = strcspn(path, "/");

        if (length > 1 || *path != '.') {
            *end++ = '/';
            end = mempcpy(end, path, length);
        }
        path += length;
    }
    *end = '\0';
    return simple;
}

/* Returns true if a result of path_simplify() can be `folder` or a path below it. */
static bool path_can_be_in(const char *path, const char *folder, struct nm_arena *arena)
{
    folder = path_simplify(nm_s(folder), arena);
    return !folder || (nm_has_prefix(path, folder) &&
                       (!path[strlen(folder)] || path[strlen(folder)] == '/'));
}

/* Returns false for a folder, or a file without any execute bit, which even root cannot
 * execute. The executor sets these bits only in the folder of the task. */
static bool search_accept_file(const struct program_search *search, mode_t mode)
{
    if (S_ISLNK(mode) || (S_ISREG(mode) && (mode & 0111)))
        return true;
    *search->has_unusable = true;
    return false;
}

static bool node_can_have(const struct program_search *search, const char *path)
{
    struct stat status;

    if (nm_has_prefix(path, "/proc/") || path_can_hang(path, &search->remote))
        return true;
    return stat(path, &status) == 0 ? search_accept_file(search, status.st_mode)
                                    : errno != ENOENT;
}

/* Returns false if `folder` of the node lacks the program `below`. A link counts as
 * present, because the task can see other files at its target. So does each name in a
 * closed folder, because the agent can have more rights than the task. */
static bool folder_can_have(const struct program_search *search, const char *folder,
                            const char *below)
{
    struct nm_arena *arena = search->arena;
    size_t length = 0;
    struct stat status;

    if (strlen(below) >= PATH_MAX)
        return true;
    do {
        if (below[length])
            length += 1 + strcspn(below + length + 1, "/");
        if (lstat(nm_arena_printf(arena, "%s%.*s", folder, (int)length, below), &status) <
            0)
            return errno != ENOENT;
    } while (below[length] && !S_ISLNK(status.st_mode) && (status.st_mode & S_IXOTH));
    return below[length] || search_accept_file(search, status.st_mode);
}

static void search_resolve_hidden(struct program_search *search)
{
    const nomad_strings *paths = &search->spec->private_paths;
    char real[PATH_MAX];

    for (uint32_t i = 0; i < paths->n; i++)
        if (!path_can_hang(paths->v[i], &search->remote) && realpath(paths->v[i], real))
            nm_strings_push(search->arena, &search->hidden,
                            nm_arena_str(search->arena, real));
}

/* Returns true if `below` in `folder` of the node is among the agent's private files. The
 * result of a search must not show which of them exist. */
static bool folder_hides(const struct program_search *search, const char *folder,
                         const char *below)
{
    char real[PATH_MAX];
    const char *path;

    if (!realpath(folder, real))
        return false;
    path = nm_arena_printf(search->arena, "%s%s", real[1] ? real : "", below);
    for (uint32_t i = 0; i < search->hidden.n; i++)
        if (path_can_be_in(path, search->hidden.v[i], search->arena))
            return true;
    return false;
}

static bool task_folder_can_have(const struct program_search *search, const char *path)
{
    if (path_can_be_in(path, "/alloc", search->arena))
        return true; /* Other tasks write to this folder. */
    for (uint32_t i = 0; i < search->provided_paths->n; i++)
        if (path_can_be_in(path, search->provided_paths->v[i], search->arena))
            return true;
    return false;
}

/* Returns true if the task can see a program at an absolute path. */
static bool task_can_see(const struct program_search *search, const char *path)
{
    static const char *const variable[] = { "/dev", "/proc", "/sys" };
    const struct exec_spec *spec = search->spec;
    struct nm_arena *arena = search->arena;

    *search->work += WORK_PER_PATH + strlen(path);
    if (*search->work > SEARCH_WORK_MAX || nm_arena_size(arena) > SEARCH_MEMORY_MAX)
        return true;
    if (*path != '/' || !(path = path_simplify(path, arena)))
        return true;
    for (uint32_t i = 0; i < spec->mounts.n; i++)
        if (path_can_be_in(path, NM_AT(nomad_mount, spec->mounts, i)->task_path, arena))
            return true;
    if (nm_empty(spec->root))
        return node_can_have(search, path);
    for (size_t i = 0; i < NM_COUNT(variable); i++)
        if (path_can_be_in(path, variable[i], arena))
            return true;
    for (uint32_t i = 0; i < spec->chroot.n; i++) {
        const char *target = path_simplify(nm_s(spec->chroot.v[i]), arena);
        const char *source = spec->chroot.k[i];
        const char *below;

        if (!target)
            return true;
        if (!path_can_be_in(path, target, arena))
            continue;
        below = path + strlen(target);
        if (path_can_hang(nm_arena_printf(arena, "%s%s", source, below),
                          &search->remote) ||
            folder_hides(search, source, below) || folder_can_have(search, source, below))
            return true;
    }
    return task_folder_can_have(search, path);
}

static bool name_can_be_found(const struct program_search *search, const char *name)
{
    static const char *const own[] = { "/local/", "/" };
    const char *folders = search->spec->path;

    for (size_t i = 0; i < NM_COUNT(own); i++) {
        const char *path = nm_arena_printf(search->arena, "%s%s", own[i], name);

        if (!(path = path_simplify(path, search->arena)) ||
            (nm_empty(search->spec->root) ? task_folder_can_have(search, path)
                                          : task_can_see(search, path)))
            return true;
    }
    if (*name == '/')
        return task_can_see(search, name);
    if (strchr(name, '/'))
        return false;
    if (nm_empty(folders))
        return true;
    while (*(folders += strspn(folders, ":"))) {
        int length = (int)strcspn(folders, ":");

        if (task_can_see(
                search, nm_arena_printf(search->arena, "%.*s/%s", length, folders, name)))
            return true;
        folders += length;
    }
    return false;
}

/* Returns a path of the node relative to the task's folder, or NULL. */
static const char *path_in_task_folder(const struct program_search *search,
                                       const struct pw_task *task, const char *path)
{
    const char *folder =
        nm_arena_printf(search->arena, "/%s/%s/", task->alloc_id, task->name);
    const char *inside = nm_find_text(path, folder);

    if (!inside || !nm_empty(search->spec->root))
        return NULL;
    return path_simplify(inside + strlen(folder), search->arena);
}

/* Returns true if a path of the node below the allocation's folder can exist. This folder
 * does not exist yet. */
static bool alloc_can_have(const struct program_search *search,
                           const struct pw_task *task, const char *path)
{
    const char *inside = path_in_task_folder(search, task, path);

    return !inside || task_folder_can_have(search, inside);
}

void program_set_scripts(struct driver_task *task, const nomad_map *scripts,
                         bool is_path_known, bool has_noexec_secrets)
{
    struct nm_arena *arena = driver_task_get_arena(task);

    for (uint32_t i = 0; i < scripts->n; i++)
        nm_map_add(arena, &task->scripts, scripts->k[i], scripts->v[i]);
    task->is_path_known = is_path_known;
    task->has_noexec_secrets = has_noexec_secrets;
}

/* Returns the first path in the task's folder that can be the program, or NULL. */
static const char *command_find_own_file(const struct program_search *search,
                                         const struct pw_task *task)
{
    const char *command = search->spec->command, *path;

    if (nm_find_text(command, task->alloc_id))
        return path_in_task_folder(search, task, command);
    if (*command == '/' && task_can_see(search, command))
        return nm_empty(search->spec->root) ? NULL
                                            : path_simplify(command, search->arena);
    path = path_simplify(nm_arena_printf(search->arena, "/local/%s", command),
                         search->arena);
    if (!path || task_folder_can_have(search, path))
        return path;
    return path_simplify(command, search->arena);
}

/* Returns the text after "#!" of the program, or "" if this text is unknown. Returns NULL
 * unless the program is certainly a template in `folder`. */
static const char *command_get_script_line(const struct program_search *search,
                                           const struct driver_task *task,
                                           const char *folder)
{
    const char *path = command_find_own_file(search, &task->m), *line = NULL;
    const nomad_blocks *mounts = &search->spec->mounts;

    /* A mount can cover the script, or add a program that is found first. */
    if (!path || !path_can_be_in(path, folder, search->arena))
        return NULL;
    for (uint32_t i = 0; i < mounts->n; i++) {
        const char *target =
            path_simplify(nm_s(NM_AT(nomad_mount, *mounts, i)->task_path), search->arena);

        if (!target || !*target || path_can_be_in(target, "/local", search->arena) ||
            path_can_be_in(target, folder, search->arena))
            return NULL;
    }
    for (uint32_t i = 0; i < task->scripts.n; i++)
        if (nm_streq(task->scripts.k[i], path))
            line = line ? "" : task->scripts.v[i];
    return line;
}

/* Returns false if env(1) will not find `name` in the PATH of the task. */
static bool env_can_find(const struct program_search *search,
                         const struct driver_task *task, const char *name)
{
    const nomad_strings *env = &search->spec->env;
    char *folders = NULL;

    for (uint32_t i = 0; i < env->n; i++)
        if (nm_has_prefix(env->v[i], "PATH="))
            folders = nm_arena_str(search->arena, env->v[i] + strlen("PATH="));
    if (!folders || !task->is_path_known || nm_find_text(folders, task->m.alloc_id) ||
        strlen(folders) >= PATH_MAX || !*name || *name == '-' || strpbrk(name, "/= \t"))
        return true;
    for (const char *folder; (folder = strsep(&folders, ":")) != NULL;)
        if (!*folder ||
            task_can_see(search, nm_arena_printf(search->arena, "%s/%s", folder, name)))
            return true;
    return false;
}

static int program_check_script(const struct program_search *search,
                                const struct driver_task *task, struct nm_error *reterr)
{
    const char *line = nm_s(command_get_script_line(search, task, "/local"));
    const char *name, *argument;

    if (task->has_noexec_secrets && command_get_script_line(search, task, "/secrets"))
        return nm_fail(
            reterr, -EACCES,
            "the task cannot execute \"%.200s\", because secrets/ is mounted with "
            "noexec; write the file to local/, or pass it in args to its "
            "interpreter, such as command = \"/bin/sh\"",
            search->spec->command);
    line += strspn(line, " \t");
    name = nm_arena_strn(search->arena, line, strcspn(line, " \t"));
    argument = line + strlen(name) + strspn(line + strlen(name), " \t");
    if (task_can_see(search, name)) {
        if (!nm_streq(name, "/usr/bin/env") || env_can_find(search, task, argument))
            return 0;
        name = argument;
    }
    return nm_fail(reterr, -ENOENT,
                   "the task will not find the interpreter \"%s\" of the script "
                   "\"%.200s\"; correct its first line, or install the interpreter; if a "
                   "task of the group creates it, set update.prefetch = false",
                   name, search->spec->command);
}

static const char *command_get_remedy(const char *command, bool is_own, bool has_root)
{
    if (is_own || (*command != '/' && strchr(command, '/')))
        return "add an artifact or a template that provides it";
    if (has_root)
        return "install the program in a folder of the agent's chroot_env";
    return *command == '/' ? "install the program on the node"
                           : "install the program in a folder of the agent's PATH";
}

int program_predict_search(const struct driver_task *task, const struct exec_spec *spec,
                           struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    bool has_unusable = false;
    size_t work = 0;
    struct program_search search = { .spec = spec,
                                     .provided_paths = &task->provided_paths,
                                     .arena = arena,
                                     .remote = nm_remote_mounts_list(arena),
                                     .work = &work,
                                     .has_unusable = &has_unusable };
    const char *command = nm_s(spec->command);
    bool is_in_alloc = nm_find_text(command, task->m.alloc_id);
    bool has_root = !nm_empty(spec->root);

    /* Other processes are helpers of their driver. */
    if (plugin_driver_isolation(task->plugin) !=
        (has_root ? NOMAD_FS_CHROOT : NOMAD_FS_NONE))
        return 0;
    if (!task->are_files_known || strstr(command, "${") || strlen(command) >= PATH_MAX)
        return 0;
    if (has_root)
        search_resolve_hidden(&search);
    if (is_in_alloc ? alloc_can_have(&search, &task->m, command)
                    : name_can_be_found(&search, command))
        return program_check_script(&search, task, reterr);
    if (has_unusable)
        return nm_fail(
            reterr, -EACCES,
            "the task cannot execute \"%.200s\", because it is a folder or has no "
            "execute permission; correct command, or run chmod +x for the file on "
            "the node; if a task of the group changes it, set update.prefetch = false",
            command);
    return nm_fail(
        reterr, -ENOENT,
        "the task will not find the program \"%.200s\"; correct command, or %s; if a "
        "task of the group creates it, set update.prefetch = false",
        command,
        command_get_remedy(command, is_in_alloc || nm_has_prefix(command, "/local/"),
                           has_root));
}
