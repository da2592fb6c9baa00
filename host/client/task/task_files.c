/* SPDX-License-Identifier: Apache-2.0 */
/* Contains the functions with which hooks resolve paths and write files. */
#include <fcntl.h>
#include <unistd.h>

#include "base/crypto/secret.h"
#include "client/state/alloc_files.h"
#include "client/task/task_run.h"

/* Returns true if a normalized path is the task's folder private/, or is inside it. */
static bool path_is_private(const struct task_env *env, const char *path)
{
    const char *rest;

    if (!nm_has_prefix(path, env->host_task_root))
        return false;
    rest = path + strlen(env->host_task_root);
    return nm_streq(rest, "/private") || nm_has_prefix(rest, "/private/");
}

const char *hook_path(struct task_runner *task, const struct task_env *env,
                      struct nm_arena *arena, const char *path, bool join,
                      struct nm_error *reterr)
{
    const char *root = task->alloc->client->o.alloc_dir;
    bool escapes;
    const char *abs = task_env_client_path(env, arena, path, join, &escapes);
    size_t n = strlen(root);

    if (escapes || strncmp(abs, root, n) != 0 || abs[n] != '/') {
        nm_fail(reterr, NM_EINVALID,
                "the path '%s' points outside the allocation's folder", path);
        return NULL;
    }
    if (path_is_private(env, abs)) {
        nm_fail(reterr, NM_EINVALID,
                "the path '%s' is in the folder private/, which belongs to the agent: "
                "use local/ or secrets/",
                path);
        return NULL;
    }
    return abs + n + 1;
}

const char *task_payload_path(struct task_runner *task, const struct task_env *env,
                              struct nm_arena *arena, struct nm_error *reterr)
{
    const char *path;

    if (!task->task->dispatch_payload || nm_empty(task->task->dispatch_payload->file))
        return NULL;
    path = nm_arena_printf(arena, "local/%s", task->task->dispatch_payload->file);
    return hook_path(task, env, arena, path, true, reterr);
}

const char *hook_remote_owner(const struct task_runner *task, struct nm_arena *arena)
{
    const struct plugin *driver = task_driver(task);

    if (!driver || !(plugin_driver_flags(driver) & NOMAD_RUNS_ELSEWHERE))
        return NULL;
    return nm_arena_printf(arena, "%u:%u", geteuid(), getegid());
}

const char *hook_owner(struct task_runner *task, struct nm_arena *arena)
{
    const struct plugin *driver = task_driver(task);
    const char *owner = task->task->user, *remote = hook_remote_owner(task, arena);
    bool has_image = driver && plugin_driver_isolation(driver) == NOMAD_FS_IMAGE;

    if (nm_empty(owner))
        return "";
    if (remote)
        return remote;
    if (has_image && !task->user_is_known)
        return "";
    /* With a group, the launcher would read a numeric name of an account as an ID. */
    if (strchr(owner, ':') ||
        (!has_image && task->user_is_known && !owner[strspn(owner, "+-0123456789")]))
        return owner;
    return nm_arena_printf(arena, "%s:0", owner);
}

unsigned hook_secret_mode(const char *owner)
{
    return *owner ? 0600 : 0644;
}

struct write_step {
    struct task_runner *task;
    char *rel;
    void (*done)(struct task_runner *task, const struct nm_error *error);
};

static void hook_on_written(const struct launcher_answer *answer, void *arg)
{
    struct write_step *step = arg;
    struct task_runner *task = step->task;
    struct nm_error error = { 0 };

    if (answer->code < 0 && nm_has_prefix(answer->error, "cannot write '"))
        nm_fail(&error, answer->code, "%s", answer->error);
    else if (answer->code < 0)
        nm_fail(&error, answer->code, "cannot write '%.160s': %s", step->rel,
                answer->error);
    step->done(task, answer->code < 0 ? &error : NULL);
    free(step->rel);
    free(step);
    task_runner_request_end(task);
}

static void hook_on_write_skipped(void *arg)
{
    hook_on_written(&(struct launcher_answer){ 0 }, arg);
}

void hook_write(struct task_runner *task, const char *rel, const void *data, size_t size,
                unsigned mode, const char *user,
                void (*done)(struct task_runner *task, const struct nm_error *error))
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct write_step *step = nm_alloc(sizeof *step);

    if (nm_empty(user) && alloc_task_runs_as_agent(task->alloc, task->task))
        user = client_agent_owner(arena);
    *step = (struct write_step){ task, nm_strdup(rel), done };
    task_runner_request_begin(task);
    /* Without the folders in memory, a late write would store a secret on the disk. */
    if (task->alloc->phase >= ALLOC_DEAD) {
        struct nm_env *env = task->alloc->client->env;

        env->defer(env, hook_on_write_skipped, step);
        return;
    }
    launcher_write(task->alloc->client->launcher, rel, data, size, mode, user,
                   hook_on_written, step);
}

struct missing_file {
    struct task_runner *task;
    char *rel, *user;
    struct nm_buf data;
    unsigned mode;
    void (*done)(struct task_runner *task, const struct nm_error *error);
};

static void missing_file_on_found(struct alloc_file *file, void *arg)
{
    struct missing_file *missing = arg;

    if (alloc_file_is_lost(file, missing->data.n))
        hook_write(missing->task, missing->rel, missing->data.p, missing->data.n,
                   missing->mode, missing->user, missing->done);
    else
        missing->done(missing->task, NULL);
    nm_wipe(missing->data.p, missing->data.n);
    nm_buf_done(&missing->data);
    free(missing->rel);
    free(missing->user);
    free(missing);
}

void hook_write_missing(struct task_runner *task, const char *rel, const void *data,
                        size_t size, unsigned mode, const char *user,
                        void (*done)(struct task_runner *task,
                                     const struct nm_error *error))
{
    struct missing_file *missing = nm_alloc(sizeof *missing);

    *missing = (struct missing_file){ .task = task,
                                      .rel = nm_strdup(rel),
                                      .user = nm_strdup(nm_s(user)),
                                      .mode = mode,
                                      .done = done };
    nm_buf_put(&missing->data, data, size);
    (void)alloc_read_start(task->alloc, rel + strlen(task->alloc->id) + 1, O_PATH, 0,
                           missing_file_on_found, missing);
}

void hook_write_secret(struct task_runner *task, const char *rel, const char *text,
                       void (*done)(struct task_runner *task,
                                    const struct nm_error *error))
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *owner = hook_owner(task, arena);

    hook_write(task, rel, text, strlen(text), hook_secret_mode(owner), owner, done);
}

bool hook_destination_is_in_memory(const char *destination)
{
    destination = nm_s(destination);
    while (*destination == '/' || nm_has_prefix(destination, "./"))
        destination++;
    if (strstr(destination, "/.."))
        return false;
    return nm_streq(destination, "secrets") || nm_has_prefix(destination, "secrets/") ||
           nm_has_prefix(destination, "${NOMAD_SECRETS_DIR}");
}

int hook_check_secrets_size(const struct nm_task *task, int64_t bytes,
                            struct nm_error *reterr)
{
    int64_t size_mb =
        NM_MAX(task->resources ? task->resources->secrets_mb : 0, SECRETS_BYTES >> 20);

    if (task->ingress_plugin || (bytes - 1) >> 20 < size_mb)
        return 0;
    return nm_fail(reterr, -ENOSPC,
                   "the files need more than the %lld MB of the folder secrets/: raise "
                   "secrets in the block resources, or use the folder local/",
                   (long long)size_mb);
}
