/* SPDX-License-Identifier: Apache-2.0 */
/* Downloads the images and artifacts of a new allocation while its predecessor on this
 * node still runs, unless the group has update { prefetch = false }.
 *
 * The servers stop the predecessor when they place its successor. The client postpones
 * this stop until the downloads have ended, with or without success. The state of the
 * downloads is not saved: after a restart of the agent the successor starts its downloads
 * again.
 *
 * Artifacts are staged in the folder of the predecessor, because the successor has none
 * yet. They are removed with that folder if the successor never starts. */
#include "client/task/hooks/artifact_stage.h"
#include "rules/rules.h"

struct download {
    struct taskrun *t;
    /* Each is NULL if the download has ended, or never began. */
    struct driver_task *handle;
    struct artifacts *artifacts;
};

struct prefetch {
    size_t running;
    struct download v[]; /* one for each task */
};

/* Reports a failed download. Adds a task event only if the job sets prefetch explicitly,
 * and otherwise logs the failure. For other jobs a failure is normal, for example if a
 * template provides the image name. Real errors are reported when the task starts. */
static void prefetch_report_failure(struct taskrun *t, const struct nm_error *e)
{
    _cleanup_free_ char *text = nm_asprintf(
        "The previous allocation stops although the download has failed: %s", e->what);

    if (t->a->tg->update && t->a->tg->update->prefetch)
        taskrun_message(t, "Prefetch Failed", text);
    else
        log_info(CLIENT_LOG, "a download before the start of a task has failed",
                 "alloc_id", t->a->id, "task", t->task->name, "reason", e->what, NULL);
}

static void download_finish(struct download *d, const struct nm_error *e)
{
    struct allocrun *a = d->t->a;

    if (e)
        prefetch_report_failure(d->t, e);
    if (--a->prefetch->running == 0)
        alloc_prefetch_cancel(a);
}

static void download_on_image(const struct nm_error *e, void *arg)
{
    struct download *d = arg;
    struct nm_error err = e ? *e : (struct nm_error){ 0 };

    driver_task_free(nm_take(&d->handle));
    download_finish(d, e ? &err : NULL);
}

static void download_on_artifacts(const struct nm_error *e, void *arg)
{
    struct download *d = arg;

    d->artifacts = NULL;
    download_finish(d, e);
}

static bool group_enforces_disk(const struct nm_task_group *g)
{
    return g->ephemeral_disk && g->ephemeral_disk->enforce;
}

static void download_start_artifacts(struct download *d,
                                     const struct allocrun *predecessor)
{
    struct allocrun *a = d->t->a;

    /* Skip artifacts if either group has a disk limit: the files must not fill the disk
     * of a running task, and cannot be moved to another file system. */
    if (!d->t->task->artifacts.n || group_enforces_disk(a->tg) ||
        group_enforces_disk(predecessor->tg))
        return;
    taskrun_message(d->t, "Prefetching Artifacts",
                    "The previous allocation runs until the downloads have ended");
    a->prefetch->running++;
    d->artifacts = artifacts_prefetch(d->t, predecessor->id, download_on_artifacts, d);
}

static void download_start_image(struct download *d)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct taskrun *t = d->t;
    struct driver_task_events ev = { .event = task_driver_event, .arg = t };
    struct driver_task_options o = { 0 };
    struct nm_error e = { 0 };

    t->plugin = task_driver(t);
    if (!t->plugin || !plugin_driver_prefetches(t->plugin))
        return;
    if (task_prefetch_options(t, arena, &o, &e) < 0) {
        prefetch_report_failure(t, &e);
        return;
    }
    d->handle = driver_task_new(t->plugin, &o, &ev);
    t->a->prefetch->running++;
    driver_task_prefetch(d->handle, download_on_image, d);
}

void alloc_prefetch_start(struct allocrun *a, const struct allocrun *predecessor)
{
    if (!nm_group_prefetches(a->tg) || a->prefetch || a->ending || predecessor->ending ||
        predecessor->phase != ALLOC_RUNNING)
        return;
    /* Unless the job sets prefetch explicitly, prefetching delays only a job update, not
     * a stop that an operator requests. */
    if (!a->tg->update->prefetch &&
        a->alloc->job->version == predecessor->alloc->job->version)
        return;
    a->prefetch = nm_alloc(sizeof *a->prefetch + a->tasks_n * sizeof *a->prefetch->v);
    for (size_t i = 0; i < a->tasks_n; i++) {
        a->prefetch->v[i].t = a->tasks[i];
        download_start_image(&a->prefetch->v[i]);
        download_start_artifacts(&a->prefetch->v[i], predecessor);
    }
    if (!a->prefetch->running)
        free(nm_take(&a->prefetch));
}

void alloc_prefetch_cancel(struct allocrun *a)
{
    struct allocrun *predecessor;

    if (!a->prefetch)
        return;
    for (size_t i = 0; i < a->tasks_n; i++) {
        if (a->prefetch->v[i].handle)
            driver_task_free(a->prefetch->v[i].handle);
        if (a->prefetch->v[i].artifacts)
            artifacts_abandon(a->prefetch->v[i].artifacts);
    }
    free(nm_take(&a->prefetch));
    predecessor = client_alloc(a->c, a->alloc->previous_allocation);
    if (predecessor && !a->detached)
        allocrun_changed(predecessor);
}

bool alloc_awaits_prefetch(const struct allocrun *a)
{
    const struct allocrun *next = client_alloc(a->c, a->alloc->next_allocation);

    return next && next->prefetch;
}
