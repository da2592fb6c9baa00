/* SPDX-License-Identifier: Apache-2.0 */
/* Determines, for servers and clients, whether a group's updates prefetch downloads, and
 * which changes of templates, secrets and artifacts the group rolls out and reverts. */
#include "base/text/strings.h"
#include "jobspec/jobspec.h"

#define VARIABLE_PATH_MAX 128 /* bytes; the servers reject longer paths */
/* maximum number of variable paths collected for one job, which bounds the work of
 * applying a log entry */
#define REVERTED_MAX 1024

bool jobspec_group_prefetches(const struct nm_job *job, const struct nm_task_group *group)
{
    const struct nm_update_strategy *strategy = group->update;

    if (strategy)
        return strategy->prefetch || !NM_HAS(nm_update_strategy, strategy, prefetch);
    /* With all_or_nothing, old batch work must not run beside the new work. */
    return nm_has_suffix(nm_s(job->type), "batch") && !job->all_or_nothing;
}

static bool task_rolls_out(const struct nm_task *task)
{
    for (uint32_t i = 0; i < task->templates.n; i++)
        if (nm_streq(NM_AT(nm_template, task->templates, i)->change_mode, "rollout"))
            return true;
    for (uint32_t i = 0; i < task->secrets.n; i++)
        if (nm_streq(NM_AT(nm_secret, task->secrets, i)->change_mode, "rollout"))
            return true;
    for (uint32_t i = 0; i < task->artifacts.n; i++)
        if (nm_streq(NM_AT(nm_task_artifact, task->artifacts, i)->change_mode, "rollout"))
            return true;
    return false;
}

bool jobspec_group_rolls_out(const struct nm_task_group *group)
{
    for (uint32_t i = 0; i < group->tasks.n; i++)
        if (task_rolls_out(group->tasks.v[i]))
            return true;
    return false;
}

static void paths_add(nomad_strings *paths, struct nm_arena *arena, const char *path,
                      size_t length)
{
    if (length && length <= VARIABLE_PATH_MAX && paths->n < REVERTED_MAX)
        nm_strings_push(arena, paths, nm_arena_strn(arena, path, length));
}

/* The variables that some templates and secret blocks read. */
struct variable_reads {
    nomad_strings paths; /* literal paths */
    bool has_computed;   /* further paths are known only on the node */
};

/* Adds the argument of each nomadVar, without its "@namespace". */
static void reads_add_template(struct variable_reads *reads, const char *text,
                               struct nm_arena *arena)
{
    static const char function[] = "nomadVar";

    while ((text = nm_find_text(text, function)) != NULL) {
        text += strlen(function);
        if (*text >= 'A' && *text <= 'Z')
            continue; /* another function, such as nomadVarList */
        text += strspn(text, " \t\r\n");
        if (*text == '"' || *text == '`')
            paths_add(&reads->paths, arena, text + 1, strcspn(text + 1, "\"`@"));
        else
            reads->has_computed = true;
    }
}

/* Adds the variables that a task's template and secret blocks read. If `rollout` is true,
 * only blocks with change_mode "rollout" count; otherwise only the other blocks. */
static void reads_add_task(struct variable_reads *reads, const struct nm_task *task,
                           bool rollout, struct nm_arena *arena)
{
    for (uint32_t i = 0; i < task->templates.n; i++) {
        const struct nm_template *template = task->templates.v[i];

        if (nm_streq(template->change_mode, "rollout") != rollout)
            continue;
        reads->has_computed |= nm_empty(template->embedded_tmpl);
        reads_add_template(reads, nm_s(template->embedded_tmpl), arena);
    }
    for (uint32_t i = 0; i < task->secrets.n; i++) {
        const struct nm_secret *secret = task->secrets.v[i];

        if (nm_streq(secret->change_mode, "rollout") != rollout ||
            !nm_streq(secret->provider, "nomad"))
            continue;
        if (strstr(nm_s(secret->path), "${"))
            reads->has_computed = true;
        else
            paths_add(&reads->paths, arena, secret->path, strlen(nm_s(secret->path)));
    }
}

/* Returns the paths that the blocks without change_mode "rollout" name. */
static nomad_strings job_other_variables(const struct nm_job *job, struct nm_arena *arena)
{
    struct variable_reads reads = { 0 };

    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        for (uint32_t k = 0; k < group->tasks.n; k++)
            reads_add_task(&reads, group->tasks.v[k], false, arena);
    }
    return reads.paths;
}

/* Guesses the variable paths that a task computes only at run time, on the node. Most
 * often, a task reads the paths under nomad/jobs that need no ACL policy. Adds those
 * paths, unless they are in `others`, which the job reads for other purposes. */
static void reads_guess_computed(struct variable_reads *reads, const char *job,
                                 const char *group, const char *task,
                                 const nomad_strings *others, struct nm_arena *arena)
{
    const char *const parts[] = { job, group, task };
    const char *path = "nomad/jobs";

    for (size_t i = 0; i < NM_COUNT(parts); i++) {
        path = nm_arena_printf(arena, "%s/%s", path, parts[i]);
        if (!nm_strings_has(others, path))
            paths_add(&reads->paths, arena, path, strlen(path));
    }
}

nomad_strings jobspec_reverted_variables(const struct nm_job *job, struct nm_arena *arena)
{
    struct variable_reads reads = { 0 };
    nomad_strings others = { 0 };
    bool has_others = false;

    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        if (!group->update || !group->update->auto_revert)
            continue;
        for (uint32_t k = 0; k < group->tasks.n && reads.paths.n < REVERTED_MAX; k++) {
            const struct nm_task *task = group->tasks.v[k];

            reads.has_computed = false;
            reads_add_task(&reads, task, true, arena);
            if (!reads.has_computed)
                continue;
            if (!has_others)
                others = job_other_variables(job, arena);
            has_others = true;
            reads_guess_computed(&reads, job->id, group->name, task->name, &others,
                                 arena);
        }
    }
    return reads.paths;
}
