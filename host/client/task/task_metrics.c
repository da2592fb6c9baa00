/* SPDX-License-Identifier: Apache-2.0 */
/* Counts the events of tasks for the metrics. Names and labels are those of Nomad. */
#include <ctype.h>

#include "base/logging/metric.h"
#include "base/text/strings.h"
#include "client/task/task.h"

#define LABEL_NAME_MAX 127 /* sinks cut longer names */

static int label_fold_character(char character)
{
    if (character && !isalnum((unsigned char)character))
        return '_';
    return tolower((unsigned char)character);
}

/* Compares as the least exact sink does, which ignores case and replaces punctuation. */
static bool label_names_collide(const char *left, const char *right)
{
    for (; label_fold_character(*left) == label_fold_character(*right); left++, right++)
        if (!*left)
            return true;
    return false;
}

/* Returns true if a job can add this label. With a repeated or reserved name, the job
 * could pose as another one, or make a collector reject all metrics of the node. */
static bool label_name_is_free(const struct nm_labels *labels, const char *name)
{
    /* Prometheus adds "exported_" to the name of a label that its target has too. */
    static const char *const reserved[] = {
        "host",        "quantile",     "parent_id",         "periodic_id",
        "dispatch_id", "exported_job", "exported_namespace"
    };

    for (size_t i = 0; i < NM_COUNT(reserved); i++)
        if (label_names_collide(reserved[i], name))
            return false;
    for (size_t i = 0; i < labels->n; i++)
        if (label_names_collide(labels->v[2 * i], name))
            return false;
    return isalpha((unsigned char)*name) && strlen(name) <= LABEL_NAME_MAX;
}

/* Adds labels for the metadata of task, group and job. The task's value overrides the
 * group's, which overrides the job's. */
static void metrics_add_metadata_labels(struct nm_labels *labels, struct nm_arena *arena,
                                        const struct task_runner *task)
{
    const struct client_metrics_wish *wish = &task->alloc->client->metrics;
    const struct nm_job *job = task->alloc->alloc->job;
    const nomad_map *from[] = { job ? &job->meta : NULL,
                                task->alloc->tg ? &task->alloc->tg->meta : NULL,
                                &task->task->meta };
    nomad_map all = { 0 };

    for (size_t i = 0; wish->metadata && i < NM_COUNT(from); i++)
        for (uint32_t k = 0; from[i] && k < from[i]->n; k++)
            if (!wish->metadata_keys || !wish->metadata_keys->n ||
                nm_strings_has(wish->metadata_keys, from[i]->k[k]))
                nm_map_add(arena, &all, from[i]->k[k], from[i]->v[k]);
    nm_map_normalize(&all, NOMAD_MAP);
    for (uint32_t i = 0; i < all.n; i++)
        if (label_name_is_free(labels, all.k[i]))
            nm_labels_add(labels, all.k[i], all.v[i]);
}

void metrics_add_task_labels(struct nm_labels *labels, struct nm_arena *arena,
                             const struct task_runner *task)
{
    const struct nm_alloc *al = task->alloc->alloc;

    nm_labels_add(labels, "alloc_id", task->alloc->id);
    nm_labels_add_job(labels, arena, al->namespace, al->job_id);
    nm_labels_add(labels, "task", task->task->name);
    nm_labels_add(labels, "task_group", al->task_group);
    metrics_add_metadata_labels(labels, arena, task);
}

void metrics_count_event(struct task_runner *task, const struct nm_task_event *event)
{
    static const struct {
        const char *type;
        enum nm_metric metric;
    } counted[] = { { "Received", NM_M_ALLOCS_START },
                    { "Started", NM_M_ALLOCS_RUNNING },
                    { "Restarting", NM_M_ALLOCS_RESTART } };
    struct nm_env *env = task->alloc->client->env;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *oom = nm_map_value(&event->details, "oom_killed");
    struct nm_labels labels = { 0 };

    metrics_add_task_labels(&labels, arena, task);
    for (size_t i = 0; i < NM_COUNT(counted); i++)
        if (nm_streq(event->type, counted[i].type))
            env_measure(env, counted[i].metric, NULL, labels.v, 1);
    if (nm_streq(oom, "true"))
        env_measure(env, NM_M_ALLOCS_OOM, NULL, labels.v, 1);
}

void metrics_count_end(struct task_runner *task)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_labels labels = { 0 };

    metrics_add_task_labels(&labels, arena, task);
    env_measure(task->alloc->client->env,
                task->failed ? NM_M_ALLOCS_FAILED : NM_M_ALLOCS_COMPLETE, NULL, labels.v,
                1);
}
