/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the tokens of workload identities to files, if the job requests it:
 * secrets/nomad_token for the default identity, and secrets/nomad_<name>.jwt for the
 * others. */
#include "client/hooks/hooks.h"
#include "client/template/template_hook.h"

struct identity_files {
    size_t waiting;
    bool hook;        /* the hook waits for the files; false for a renewal */
    bool notifies;    /* change_mode applies when the files are written */
    bool is_outdated; /* the files were requested again during the writes */
    struct nm_error err;
};

static void identity_write_all(struct task_runner *task, bool hook, bool notifies);

static void identity_notify_task(struct task_runner *task)
{
    hook_template_expire(task); /* templates can read the tokens */
    for (uint32_t i = 0; i < task->task->identities.n; i++) {
        const struct nm_workload_identity *id = task->task->identities.v[i];

        if (!id->certificate)
            task_notify(task, id->change_mode, id->change_signal, "Identity was renewed");
    }
}

static void identity_finish(struct task_runner *task, struct identity_files *files)
{
    struct identity_files ended = *files;

    free(files);
    task->hook_data[HOOK_identity] = NULL;
    if (ended.is_outdated && !task_runner_is_dead(task))
        identity_write_all(task, ended.hook, ended.notifies);
    else if (ended.hook)
        task_runner_hook_end(task, ended.err.code ? &ended.err : NULL);
    else if (ended.notifies)
        identity_notify_task(task);
}

static void identity_on_written(struct task_runner *task, const struct nm_error *error)
{
    struct identity_files *files = task->hook_data[HOOK_identity];

    if (error && !files->err.code)
        files->err = *error;
    if (--files->waiting == 0)
        identity_finish(task, files);
}

/* Builds *env if it is NULL and a file is to be written. */
static void identity_write_file(struct task_runner *task, struct identity_files *files,
                                struct nm_arena *arena, const struct task_env **env,
                                const struct nm_workload_identity *id, const char *file)
{
    const char *token = alloc_token(task->alloc, task->task->name, id->name);
    const char *path = nm_empty(id->filepath) ? file : id->filepath;
    struct nm_error error = { 0 };
    const char *rel;

    if (!id->file || !token)
        return;
    if (!*env)
        *env = task_runner_env(task, arena);
    rel = hook_path(task, *env, arena, path, true, &error);
    if (!rel) {
        files->err = error;
        return;
    }
    files->waiting++;
    hook_write_secret(task, rel, token, identity_on_written);
}

static void identity_write_all(struct task_runner *task, bool hook, bool notifies)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct task_env *env = NULL;
    struct identity_files *files = task->hook_data[HOOK_identity];

    if (files) {
        files->is_outdated = true;
        files->hook |= hook;
        files->notifies |= notifies;
        return;
    }
    files = nm_alloc(sizeof *files);
    files->hook = hook;
    files->notifies = notifies;
    files->waiting = 1;
    task->hook_data[HOOK_identity] = files;
    if (task->task->identity)
        identity_write_file(task, files, arena, &env, task->task->identity,
                            "secrets/nomad_token");
    for (uint32_t i = 0; i < task->task->identities.n; i++) {
        const struct nm_workload_identity *id =
            NM_AT(nm_workload_identity, task->task->identities, i);

        identity_write_file(task, files, arena, &env, id,
                            nm_arena_printf(arena, "secrets/nomad_%s.jwt", id->name));
    }
    if (--files->waiting == 0)
        identity_finish(task, files);
}

void hook_identity_start(struct task_runner *task)
{
    identity_write_all(task, true, false);
}

void task_identity_renewed(struct task_runner *task, bool quiet)
{
    /* In all other states, the hook writes the files before the next start. */
    if (task_runner_has_program(task) || task->st == TASK_STARTING ||
        (task->st == TASK_PRESTART && task->hook >= HOOK_identity))
        identity_write_all(task, false, !quiet);
}
