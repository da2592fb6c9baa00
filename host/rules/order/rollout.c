/* SPDX-License-Identifier: Apache-2.0 */
/* Answers questions about the updates of a group that servers and clients both ask:
 * whether it prefetches, and which changes of data it rolls out and reverts. */
#include "rules/rules.h"

#define VARIABLE_PATH_MAX 128 /* bytes; the servers reject longer paths */
#define REVERTED_MAX                                                                     \
    1024 /* candidates for one job, which bounds the work of an entry                    \
          */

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

/* Adds the literal argument of each nomadVar, without its "@namespace". */
static void template_add_paths(const char *text, nomad_strings *paths, struct nm_arena *a)
{
    static const char function[] = "nomadVar";

    while ((text = strstr(text, function)) != NULL) {
        text += strlen(function);
        text += strspn(text, " \t\r\n");
        if (*text == '"' || *text == '`')
            paths_add(paths, a, text + 1, strcspn(text + 1, "\"`@"));
    }
}

static void task_add_paths(const struct nm_task *t, nomad_strings *paths,
                           struct nm_arena *a)
{
    for (uint32_t i = 0; i < t->templates.n; i++) {
        const struct nm_template *m = t->templates.v[i];

        if (nm_streq(m->change_mode, "rollout"))
            template_add_paths(nm_s(m->embedded_tmpl), paths, a);
    }
    for (uint32_t i = 0; i < t->secrets.n; i++) {
        const struct nm_secret *s = t->secrets.v[i];

        if (nm_streq(s->change_mode, "rollout") && nm_streq(s->provider, "nomad"))
            paths_add(paths, a, s->path, strlen(nm_s(s->path)));
    }
}

nomad_strings nm_job_reverted_variables(const struct nm_job *j, struct nm_arena *a)
{
    nomad_strings paths = { 0 };

    for (uint32_t i = 0; i < j->task_groups.n && paths.n < REVERTED_MAX; i++) {
        const struct nm_task_group *g = j->task_groups.v[i];
        const char *own;

        if (!g->update || !g->update->auto_revert || !nm_group_rolls_out(g))
            continue;
        /* Templates often compute the paths that every task can read. */
        own = nm_arena_printf(a, "nomad/jobs/%s/%s", j->id, g->name);
        paths_add(&paths, a, own, strlen("nomad/jobs/") + strlen(j->id));
        paths_add(&paths, a, own, strlen(own));
        for (uint32_t k = 0; k < g->tasks.n; k++) {
            const struct nm_task *t = g->tasks.v[k];
            const char *path = nm_arena_printf(a, "%s/%s", own, t->name);

            paths_add(&paths, a, path, strlen(path));
            task_add_paths(t, &paths, a);
        }
    }
    return paths;
}
