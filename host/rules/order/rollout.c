/* SPDX-License-Identifier: Apache-2.0 */
/* Determines, for servers and clients, whether a group's updates prefetch downloads, and
 * which changes of templates, secrets and artifacts the group rolls out and reverts. */
#include "base/text/strings.h"
#include "rules/rules.h"

#define VARIABLE_PATH_MAX 128 /* bytes; the servers reject longer paths */
/* maximum number of variable paths collected for one job, which bounds the work of
 * applying a log entry */
#define REVERTED_MAX 1024

bool nm_group_prefetches(const struct nm_task_group *g)
{
    const struct nm_update_strategy *u = g->update;

    return u && (u->prefetch || !NM_HAS(nm_update_strategy, u, prefetch));
}

static bool task_rolls_out(const struct nm_task *t)
{
    for (uint32_t i = 0; i < t->templates.n; i++)
        if (nm_streq(NM_AT(nm_template, t->templates, i)->change_mode, "rollout"))
            return true;
    for (uint32_t i = 0; i < t->secrets.n; i++)
        if (nm_streq(NM_AT(nm_secret, t->secrets, i)->change_mode, "rollout"))
            return true;
    for (uint32_t i = 0; i < t->artifacts.n; i++)
        if (nm_streq(NM_AT(nm_task_artifact, t->artifacts, i)->change_mode, "rollout"))
            return true;
    return false;
}

bool nm_group_rolls_out(const struct nm_task_group *g)
{
    for (uint32_t i = 0; i < g->tasks.n; i++)
        if (task_rolls_out(g->tasks.v[i]))
            return true;
    return false;
}

static void paths_add(nomad_strings *paths, struct nm_arena *a, const char *path,
                      size_t n)
{
    if (n && n <= VARIABLE_PATH_MAX && paths->n < REVERTED_MAX)
        nm_strings_push(a, paths, nm_arena_strn(a, path, n));
}

/* The variables that some templates and secret blocks read. */
struct variable_reads {
    nomad_strings paths; /* literal paths */
    bool has_computed;   /* further paths are known only on the node */
};

/* Adds the argument of each nomadVar, without its "@namespace". */
static void reads_add_template(struct variable_reads *reads, const char *text,
                               struct nm_arena *a)
{
    static const char function[] = "nomadVar";

    while ((text = strstr(text, function)) != NULL) {
        text += strlen(function);
        if (*text >= 'A' && *text <= 'Z')
            continue; /* another function, such as nomadVarList */
        text += strspn(text, " \t\r\n");
        if (*text == '"' || *text == '`')
            paths_add(&reads->paths, a, text + 1, strcspn(text + 1, "\"`@"));
        else
            reads->has_computed = true;
    }
}

/* Adds the variables that a task's template and secret blocks read. If `rollout` is true,
 * only blocks with change_mode "rollout" count; otherwise only the other blocks. */
static void reads_add_task(struct variable_reads *reads, const struct nm_task *t,
                           bool rollout, struct nm_arena *a)
{
    for (uint32_t i = 0; i < t->templates.n; i++) {
        const struct nm_template *m = t->templates.v[i];

        if (nm_streq(m->change_mode, "rollout") != rollout)
            continue;
        reads->has_computed |= nm_empty(m->embedded_tmpl);
        reads_add_template(reads, nm_s(m->embedded_tmpl), a);
    }
    for (uint32_t i = 0; i < t->secrets.n; i++) {
        const struct nm_secret *s = t->secrets.v[i];

        if (nm_streq(s->change_mode, "rollout") != rollout ||
            !nm_streq(s->provider, "nomad"))
            continue;
        if (strstr(nm_s(s->path), "${"))
            reads->has_computed = true;
        else
            paths_add(&reads->paths, a, s->path, strlen(nm_s(s->path)));
    }
}

/* Returns the paths that the blocks without change_mode "rollout" name. */
static nomad_strings job_other_variables(const struct nm_job *j, struct nm_arena *a)
{
    struct variable_reads reads = { 0 };

    for (uint32_t i = 0; i < j->task_groups.n; i++) {
        const struct nm_task_group *g = j->task_groups.v[i];

        for (uint32_t k = 0; k < g->tasks.n; k++)
            reads_add_task(&reads, g->tasks.v[k], false, a);
    }
    return reads.paths;
}

/* Guesses the variable paths that a task computes only at run time, on the node. Most
 * often, a task reads the paths under nomad/jobs that need no ACL policy. Adds those
 * paths, unless they are in `others`, which the job reads for other purposes. */
static void reads_guess_computed(struct variable_reads *reads, const char *job,
                                 const char *group, const char *task,
                                 const nomad_strings *others, struct nm_arena *a)
{
    const char *const parts[] = { job, group, task };
    const char *path = "nomad/jobs";

    for (size_t i = 0; i < NM_COUNT(parts); i++) {
        path = nm_arena_printf(a, "%s/%s", path, parts[i]);
        if (!nm_strings_has(others, path))
            paths_add(&reads->paths, a, path, strlen(path));
    }
}

nomad_strings nm_job_reverted_variables(const struct nm_job *j, struct nm_arena *a)
{
    struct variable_reads reads = { 0 };
    nomad_strings others = { 0 };
    bool has_others = false;

    for (uint32_t i = 0; i < j->task_groups.n; i++) {
        const struct nm_task_group *g = j->task_groups.v[i];

        if (!g->update || !g->update->auto_revert)
            continue;
        for (uint32_t k = 0; k < g->tasks.n && reads.paths.n < REVERTED_MAX; k++) {
            const struct nm_task *t = g->tasks.v[k];

            reads.has_computed = false;
            reads_add_task(&reads, t, true, a);
            if (!reads.has_computed)
                continue;
            if (!has_others)
                others = job_other_variables(j, a);
            has_others = true;
            reads_guess_computed(&reads, j->id, g->name, t->name, &others, a);
        }
    }
    return reads.paths;
}
