/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the variables that a task must read before its start, and that the present
 * policies deny to its identity. Only literal paths count.
 *
 * An operator can add the policy after the job, and the task then starts. A denied
 * variable therefore causes only a warning, unless the update would stop running work
 * (job_drivers.c). */
#include "acl/acl.h"
#include "endpoints/job/job.h"
#include "jobspec/providers/template_calls.h"
#include "jobspec/variable_path.h"

/* The search runs in the event loop. Its work is counted in bytes of templates. */
#define WORK_MAX (1u << 20)
#define WORK_PER_READ (4u << 10) /* A read compares all policies with the task. */
#define PATH_BYTES_MAX 128       /* The servers store no longer path. */

struct variable_search {
    struct endpoint_call *call;
    const struct nm_job *job;
    const struct nm_task_group *group;
    const struct nm_task *task;
    size_t *work;
};

static bool text_is_plain_path(const char *text)
{
    return *text && strlen(text) <= PATH_BYTES_MAX &&
           jobspec_has_only_path_characters(text);
}

/* Returns the reason why the task cannot read the variable, or NULL. An empty `ns` means
 * the namespace of the job. */
static const char *search_check_read(const struct variable_search *search, const char *ns,
                                     const char *path)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct endpoint_who workload;

    if (nm_empty(ns))
        ns = search->job->namespace;
    *search->work += WORK_PER_READ;
    if (!text_is_plain_path(ns) || !text_is_plain_path(path))
        return NULL;
    workload = endpoint_predict_workload(search->call->server, search->job,
                                         search->group->name, search->task->name, arena);
    if (endpoint_caller_may_var(&workload, ns, path, ACL_VAR_READ))
        return NULL;
    return nm_arena_printf(search->call->arena,
                           "task \"%.64s\" has no permission to read the variable \"%s\" "
                           "of the namespace \"%s\"; correct the path, or allow it with "
                           "`nomad acl policy apply -job`",
                           search->task->name, path, ns);
}

static const char *search_check_secrets(const struct variable_search *search)
{
    const nm_list *secrets = &search->task->secrets;
    const char *reason = NULL;

    for (uint32_t i = 0; i < secrets->n && !reason && *search->work < WORK_MAX; i++) {
        const struct nm_secret *secret = secrets->v[i];
        const char *ns = secret->config && secret->config->type == NM_MAP
                             ? nm_value_get_str(secret->config, "namespace", "")
                             : "";

        if (nm_streq(secret->provider, "nomad"))
            reason = search_check_read(search, ns, nm_s(secret->path));
    }
    return reason;
}

static const char *search_check_templates(const struct variable_search *search)
{
    const nm_list *templates = &search->task->templates;
    struct template_calls calls = { .task = search->task };
    const char *reason = NULL;

    for (uint32_t i = 0; i < templates->n; i++)
        *search->work += strlen(nm_s(NM_AT(nm_template, *templates, i)->embedded_tmpl));
    while (!reason && *search->work < WORK_MAX && template_calls_next(&calls)) {
        char *ns = calls.argument + (*calls.argument == '/');
        const char *path = strsep(&ns, "@");

        if (calls.is_always_reached && (nm_streq(calls.function, "nomadVar") ||
                                        nm_streq(calls.function, "nomadVarExists")))
            reason = search_check_read(search, ns, path);
    }
    return reason;
}

static bool group_has_prestart_task(const struct nm_task_group *group)
{
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];

        if (task->lifecycle && nm_streq(task->lifecycle->hook, "prestart"))
            return true;
    }
    return false;
}

const char *job_find_denied_variable(struct endpoint_call *call, const struct nm_job *job,
                                     const struct nm_task_group *group, size_t *work)
{
    struct variable_search search = {
        .call = call, .job = job, .group = group, .work = work
    };
    const char *reason = NULL;

    /* The result reveals policies. A caller that can run the job could try them anyway.
     * An earlier task can create a policy. */
    if (!server_get_options(call->server)->acl_enabled ||
        !endpoint_may(call, job->namespace,
                      ACL_BIT(ACL_NS_SUBMIT_JOB) | ACL_BIT(ACL_NS_REGISTER_JOB)) ||
        group_has_prestart_task(group))
        return NULL;
    for (uint32_t i = 0; i < group->tasks.n && !reason && *work < WORK_MAX; i++) {
        search.task = group->tasks.v[i];
        if (search.task->lifecycle)
            continue;
        reason = search_check_secrets(&search);
        if (!reason)
            reason = search_check_templates(&search);
    }
    return reason;
}

void job_warn_of_variables(struct endpoint_call *call, const struct nm_job *job,
                           nomad_strings *warnings)
{
    size_t work = 0;

    for (uint32_t i = 0; i < job->task_groups.n && !job->stop && work < WORK_MAX; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];
        const char *reason = job_find_denied_variable(call, job, group, &work);

        if (reason)
            nm_strings_push(call->arena, warnings,
                            nm_arena_printf(call->arena,
                                            "group \"%.64s\" cannot start yet: %s",
                                            group->name, reason));
    }
}
