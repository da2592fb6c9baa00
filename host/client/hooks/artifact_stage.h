/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the functions that download artifacts in advance, outside the hook that runs
 * before a task starts. They are used while the predecessor of the allocation still runs
 * (alloc_prefetch.c), and to detect changes of a source (artifact_watch.c). These
 * downloads are staged: each stays in a separate folder until it is moved to its
 * destination. */
#ifndef CLIENT_ARTIFACT_STAGE_H
#define CLIENT_ARTIFACT_STAGE_H

#include "client/hooks/hooks.h"

/* Limits the concurrent downloads of a task's start, and its concurrent checks. Each
 * check needs a process and a copy of the task's variables. */
#define ARTIFACTS_PARALLEL_MAX 3

struct artifacts_hook;

/* The state of one artifact of a task. */
struct artifact_slot {
    struct task_runner *task;
    uint32_t index; /* of the artifact in the task */
    /* The staged download. */
    struct nm_arena *arena; /* owns its strings; NULL: nothing is staged */
    const char *folder;     /* relative to alloc_dir */
    const char *request;    /* source and headers after interpolation */
    const char *archive;    /* as in struct artifact_source */
    /* The staged file or folder, and its path after the start, both relative to
     * alloc_dir. `target` is "" if the artifact has nothing to place. */
    const char *contents, *target;
    bool tree;
    bool is_outdated;                 /* the download only waits for its removal */
    bool is_unpacked;                 /* the folder also has the files of the archive */
    char digest[TASK_DIGEST_LEN + 1]; /* only for refresh = "change" */
    /* The watch of the source. */
    struct artifacts_hook *run; /* the check or replacement in progress, or NULL */
    struct nm_timer timer;
    bool is_due;     /* the check waits for the end of another one */
    bool is_failing; /* the last check has failed, which was reported */
};

struct artifact_state {
    uint32_t n;
    uint32_t run_count;    /* slots with a `run` */
    uint32_t last_index;   /* position of the rotation among the slots */
    struct nm_timer timer; /* starts the waiting checks after the end of a run */
    struct artifact_slot v[];
};

/* ---- artifact_watch.c -------------------------------------------------------------- */
/* Returns the slot of an artifact, which lasts until hook_artifacts_stop(). */
struct artifact_slot *artifact_slot_get(struct task_runner *task, uint32_t index);
bool artifact_is_staged(const struct task_runner *task, uint32_t index);
/* Makes the next prefetch or start download the staged artifacts again. */
void artifacts_expire_staged(struct task_runner *task);
/* Returns the paths, relative to alloc_dir, at or below which the staged downloads of the
 * task will have files. Of large downloads, it names only the upper folders. All
 * artifacts must be staged. */
nomad_strings artifacts_list_staged(struct task_runner *task, struct nm_arena *arena);

/* ---- hook_artifacts.c -------------------------------------------------------------- */
typedef void artifacts_cb(const struct nm_error *error, void *arg);
/* Stages all artifacts of a task before its allocation is set up. The task must have
 * at least one that is not staged yet. */
struct artifacts_hook *artifacts_prefetch(struct task_runner *task, artifacts_cb *cb,
                                          void *arg);
/* Downloads an artifact again, and stages the download if it differs from the task's
 * current version. */
struct artifacts_hook *artifact_check(struct artifact_slot *slot, artifacts_cb *cb,
                                      void *arg);
/* Moves a staged artifact to its destination while the task runs. */
struct artifacts_hook *artifact_replace(struct artifact_slot *slot, artifacts_cb *cb,
                                        void *arg);
/* Cancels an operation of artifacts_prefetch(), artifact_check() or artifact_replace().
 * Its callback is not called. */
void artifacts_abandon(struct artifacts_hook *all);

#endif
