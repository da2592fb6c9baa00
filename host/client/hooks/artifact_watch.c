/* SPDX-License-Identifier: Apache-2.0 */
/* Watches the sources of artifacts with refresh = "change", and applies their
 * change_mode. A source cannot report a change, so the client polls it: the artifact is
 * downloaded, and its digest is compared with that of the previous download. If the
 * artifact has a list of checksums, a check downloads only this list.
 *
 * A running task never depends on its source: if a check fails, the task keeps its files.
 * If a change restarts the task, the restart uses the files that the check downloaded. */
#include "client/hooks/artifact_stage.h"

#include <dirent.h>
#include <fcntl.h>
#include <unistd.h>

#include "base/resolve.h"

#define REFRESH_INTERVAL_DEFAULT_NS (5 * NM_MINUTE)
/* The event loop lists the files of downloads, which the job chooses. */
#define LISTED_ENTRIES_MAX 256
#define LISTED_PATH_MAX 256 /* bytes */

/* ---- slots ------------------------------------------------------------------------- */

struct artifact_slot *artifact_slot_get(struct task_runner *task, uint32_t index)
{
    struct artifact_state *state = task->changes.artifact_state;

    if (!state) {
        state = task->changes.artifact_state =
            nm_alloc(sizeof *state + task->task->artifacts.n * sizeof *state->v);
        for (; state->n < task->task->artifacts.n; state->n++)
            state->v[state->n] =
                (struct artifact_slot){ .task = task, .index = state->n };
    }
    /* An update that changes the number of artifacts replaces the allocation. */
    assert(index < state->n);
    return &state->v[index];
}

bool artifact_is_staged(const struct task_runner *task, uint32_t index)
{
    const struct artifact_state *state = task->changes.artifact_state;

    return state && index < state->n && state->v[index].arena &&
           !state->v[index].is_outdated;
}

void artifacts_expire_staged(struct task_runner *task)
{
    struct artifact_state *state = task->changes.artifact_state;

    for (uint32_t i = 0; state && i < state->n; i++)
        state->v[i].is_outdated = true;
}

static const struct nm_task_artifact *slot_spec(const struct artifact_slot *slot)
{
    return slot->task->task->artifacts.v[slot->index];
}

/* ---- checks ------------------------------------------------------------------------ */

static void slot_check(struct artifact_slot *slot);

/* Starts due checks in rotation, so that short intervals do not postpone other checks. */
static void slots_start_due(void *arg)
{
    struct artifact_state *state = arg;

    for (uint32_t i = 0; i < state->n && state->run_count < ARTIFACTS_PARALLEL_MAX; i++) {
        state->last_index = (state->last_index + 1) % state->n;
        if (state->v[state->last_index].is_due)
            slot_check(&state->v[state->last_index]);
    }
}

static void slot_on_due(void *arg)
{
    struct artifact_slot *slot = arg;

    slot->is_due = true;
    slots_start_due(slot->task->changes.artifact_state);
}

/* Schedules the next check. The interval varies by a tenth, so that the tasks of a group
 * do not all check at the same time. */
static void slot_schedule_check(struct artifact_slot *slot)
{
    struct client *client = slot->task->alloc->client;
    int64_t interval_ns = slot_spec(slot)->refresh_interval.ns;

    if (interval_ns <= 0)
        interval_ns = REFRESH_INTERVAL_DEFAULT_NS;
    interval_ns -= (int64_t)nm_rng_below(&client->rng, (uint64_t)interval_ns / 10 + 1);
    env_timer(client->env, &slot->timer, interval_ns, slot_on_due, slot);
}

/* Finishes a check or a replacement, and schedules the next check. Of consecutive
 * failures, only the first adds a task event. */
static void slot_end_run(struct artifact_slot *slot, const struct nm_error *error)
{
    _cleanup_free_ char *text = NULL;
    struct artifact_state *state = slot->task->changes.artifact_state;

    slot->run = NULL;
    state->run_count--;
    env_timer(slot->task->alloc->client->env, &state->timer, 0, slots_start_due, state);
    slot_schedule_check(slot);
    if (error && !slot->is_failing) {
        text = nm_asprintf("The task continues, and the source is checked again: %s",
                           error->what);
        task_runner_message(slot->task, "Artifact Refresh Failed", text);
    }
    slot->is_failing = error != NULL;
}

static void slot_on_replaced(const struct nm_error *error, void *arg)
{
    struct artifact_slot *slot = arg;
    const struct nm_task_artifact *spec = slot_spec(slot);
    struct task_runner *task = slot->task;

    slot_end_run(slot, error);
    if (error)
        return;
    task_runner_save(task);
    task_runner_message(task, "Artifact Changed",
                        "The files of an artifact were replaced");
    task_notify(task, spec->change_mode, spec->change_signal, "Artifact changed");
}

static void task_on_staged_removed(const struct launcher_answer *answer, void *arg)
{
    (void)answer; /* a folder that remains is removed with the allocation */
    task_runner_request_end(arg);
}

static void slot_discard_staged(struct artifact_slot *slot)
{
    task_runner_request_begin(slot->task);
    launcher_remove(slot->task->alloc->client->launcher, slot->folder,
                    task_on_staged_removed, slot->task);
    nm_arena_free(nm_take(&slot->arena));
}

static void slot_on_checked(const struct nm_error *error, void *arg)
{
    struct artifact_slot *slot = arg;
    const char *mode = slot_spec(slot)->change_mode;
    struct task_runner *task = slot->task;

    if (slot->arena && task->st != TASK_RUNNING)
        slot_discard_staged(slot); /* the next check finds the change again */
    if (slot->arena && (nm_streq(mode, "signal") || nm_streq(mode, "noop"))) {
        slot->run = artifact_replace(slot, slot_on_replaced, slot);
        return;
    }
    slot_end_run(slot, error);
    if (!slot->arena)
        return;
    if (nm_streq(mode, "rollout")) {
        task_digest_set(task, DIGEST_ARTIFACT, slot->index, slot->digest);
        slot_discard_staged(slot);
        task_rollout_request(task, "Artifact", false, 0);
    } else {
        (void)task_runner_restart(task, "Artifact with change_mode restart changed",
                                  false, NM_UNREAD);
    }
}

static void slot_check(struct artifact_slot *slot)
{
    slot->is_due = false;
    if (slot->task->st != TASK_RUNNING)
        return; /* hook_artifacts_running() resumes the checks */
    if (!nm_streq(slot_spec(slot)->refresh, "change"))
        return; /* an update in place has changed the order of the artifacts */
    if (slot->task->changes.secret_recovery) {
        slot_schedule_check(slot);
        return;
    }
    /* Discard the staged download, because the check overwrites its folder. */
    nm_arena_free(nm_take(&slot->arena));
    slot->task->changes.artifact_state->run_count++;
    slot->run = artifact_check(slot, slot_on_checked, slot);
}

void hook_artifacts_running(struct task_runner *task)
{
    for (uint32_t i = 0; i < task->task->artifacts.n; i++) {
        struct artifact_slot *slot;

        if (!nm_streq(NM_AT(nm_task_artifact, task->task->artifacts, i)->refresh,
                      "change"))
            continue;
        slot = artifact_slot_get(task, i);
        if (!slot->run && !slot->is_due && !slot->timer.armed)
            slot_schedule_check(slot);
    }
}

struct staged_removal {
    struct task_runner *task;
    struct nm_arena *arena; /* owns this struct */
    nomad_strings folders;  /* those that remain */
};

/* Removes one folder at a time, because the launcher starts a process for each. */
static void staged_removal_continue(const struct launcher_answer *answer, void *arg)
{
    struct staged_removal *removal = arg;
    struct task_runner *task = removal->task;
    const struct alloc_runner *alloc = task->alloc;

    (void)answer; /* a folder that remains is removed with the allocation */
    /* The launcher can be closed while the agent stops. The agent does not detach an
     * allocation that it has destroyed. */
    if (removal->folders.n && !alloc->detached && alloc->phase != ALLOC_DESTROYING) {
        launcher_remove(alloc->client->launcher, removal->folders.v[--removal->folders.n],
                        staged_removal_continue, removal);
        return;
    }
    nm_arena_free(removal->arena);
    task_runner_request_end(task);
}

void hook_artifacts_stop(struct task_runner *task)
{
    const struct artifact_state *state = task->changes.artifact_state;

    if (state && !task->alloc->detached) {
        struct nm_arena *arena = nm_arena_new();
        struct staged_removal *removal = NM_GET(arena, struct staged_removal);

        *removal = (struct staged_removal){ .task = task, .arena = arena };
        for (uint32_t i = 0; i < state->n; i++)
            if (state->v[i].arena)
                nm_strings_push(arena, &removal->folders,
                                nm_arena_str(arena, state->v[i].folder));
        task_runner_request_begin(task);
        staged_removal_continue(NULL, removal);
    }
    hook_artifacts_release(task);
}

void hook_artifacts_release(struct task_runner *task)
{
    struct artifact_state *state = nm_take(&task->changes.artifact_state);

    if (!state)
        return;
    env_timer_cancel(task->alloc->client->env, &state->timer);
    for (uint32_t i = 0; i < state->n; i++) {
        env_timer_cancel(task->alloc->client->env, &state->v[i].timer);
        if (state->v[i].run)
            artifacts_abandon(state->v[i].run);
        nm_arena_free(state->v[i].arena);
    }
    free(state);
}

/* ---- the files of staged downloads ------------------------------------------------- */

/* Returns true and the entries of a folder, unless it cannot be read or has more than
 * *budget entries. Follows no link. */
static bool folder_list_entries(int alloc_dir, const char *path, size_t *budget,
                                struct nm_arena *arena, nomad_strings *ret)
{
    _cleanup_close_ int found =
        nm_resolve_beneath(alloc_dir, path, O_NOFOLLOW | O_DIRECTORY);
    int fd = found < 0 ? -1 : openat(found, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *folder = fd < 0 ? NULL : fdopendir(fd);
    const struct dirent *entry;
    bool is_complete;

    if (!folder) {
        if (fd >= 0)
            close(fd);
        return false;
    }
    for (errno = 0; (entry = readdir(folder)) != NULL && *budget; errno = 0) {
        if (nm_streq(entry->d_name, ".") || nm_streq(entry->d_name, ".."))
            continue;
        nm_strings_push(arena, ret, entry->d_name);
        --*budget;
    }
    is_complete = !entry && !errno;
    closedir(folder);
    return is_complete;
}

nomad_strings artifacts_list_staged(struct task_runner *task, struct nm_arena *arena)
{
    _cleanup_close_ int alloc_dir =
        open(task->alloc->client->o.alloc_dir, O_PATH | O_CLOEXEC);
    nomad_strings staged = { 0 }, targets = { 0 }, paths = { 0 };
    size_t budget = LISTED_ENTRIES_MAX;

    for (uint32_t i = 0; i < task->task->artifacts.n; i++) {
        const struct artifact_slot *slot = artifact_slot_get(task, i);

        if (!*slot->target)
            continue;
        nm_strings_push(arena, &staged, slot->contents);
        nm_strings_push(arena, &targets, slot->target);
    }
    /* The lists grow, so the upper folders come first. */
    for (uint32_t i = 0; i < staged.n; i++) {
        nomad_strings names = { 0 };

        if (!budget || strlen(targets.v[i]) > LISTED_PATH_MAX ||
            !folder_list_entries(alloc_dir, staged.v[i], &budget, arena, &names)) {
            nm_strings_push(arena, &paths, targets.v[i]);
            continue;
        }
        for (uint32_t k = 0; k < names.n; k++) {
            nm_strings_push(arena, &staged,
                            nm_arena_printf(arena, "%s/%s", staged.v[i], names.v[k]));
            nm_strings_push(arena, &targets,
                            nm_arena_printf(arena, "%s/%s", targets.v[i], names.v[k]));
        }
    }
    return paths;
}
