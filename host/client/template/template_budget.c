/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the work and the memory of all templates of an allocation together.
 *
 * A job chooses the numbers of its templates, tasks and allocations, so a limit for each
 * template protects nothing. A round of one task can use what the last rounds of the
 * other tasks have left.
 *
 * Steps and sizes give the same result on each machine. CPU time limits the work that
 * they do not count, such as a search in a long text. After each round, the templates of
 * all allocations pause, so that they get at most a quarter of one core. */
#include "client/state/alloc_memory.h"
#include "client/state/share.h"
#include "client/task/task.h"
#include "client/template/template_hook.h"
#include "jobspec/agent_memory.h"
#include "template/template.h"

#define PAUSE_PER_CPU_TIME 3
/* Earlier idle time shortens a pause by up to this time, so short rounds do not wait. */
#define PAUSE_CREDIT_NS (300 * NM_MILLISECOND)
/* Interval of the rounds that lack memory. Only a round shows how much it needs now. */
#define MEMORY_RETRY_NS (10 * NM_SECOND)
#define FILE_WAIT_MIN_NS (200 * NM_MILLISECOND)
#define FILE_WAIT_DOUBLINGS_MAX 5
#define PAUSE_PER_FILE_WAIT 4
#define WATCHED_ASSURED_MIB 16
#define NS_PER_US 1000
#define US_PER_SECOND 1000000

static const struct {
    size_t max;
    const char *what;
    size_t unit; /* the cost that corresponds to 1 in `max` */
} limits[TEMPLATE_RESOURCE_COUNT] = {
    [TEMPLATE_STEPS] = { TEMPLATE_STEPS_MAX, "steps", 1 },
    [TEMPLATE_CPU_US] = { TEMPLATE_CPU_SECONDS_MAX, "seconds of CPU time",
                          US_PER_SECOND },
    [TEMPLATE_MEMORY] = { TEMPLATE_VALUE_MAX, "bytes of memory", 1 },
    [TEMPLATE_SOURCE] = { TEMPLATE_SOURCE_BYTES_MAX, "bytes of source text", 1 },
    [TEMPLATE_OUTPUT] = { 16u << 20, "bytes of output", 1 },
    [TEMPLATE_ENV_LINES] = { 50000, "lines with env = true", 1 },
    [TEMPLATE_WATCHES] = { 10000, "variables, services, keys and secrets", 1 },
    /* A server sorts all instances for each of them after each change. */
    [TEMPLATE_SELECTIONS] = { 256, "calls of nomadService with a key", 1 },
    [TEMPLATE_WATCHED_BYTES] = { 256u << 20,
                                 "bytes of watched data (the limit grows with "
                                 "resources.memory, up to 256 MiB)",
                                 1 },
};

static size_t alloc_get_cost(const struct alloc_runner *alloc,
                             enum template_resource resource)
{
    size_t cost = 0;

    for (size_t i = 0; i < alloc->tasks_n; i++)
        cost += alloc->tasks[i]->template_cost[resource];
    return cost;
}

/* Watched data stays in the agent. Its limit follows the reserved memory, so that many
 * small allocations cannot multiply it. */
static size_t alloc_get_limit(const struct alloc_runner *alloc,
                              enum template_resource resource)
{
    size_t max = limits[resource].max, mib = WATCHED_ASSURED_MIB;

    if (resource != TEMPLATE_WATCHED_BYTES)
        return max;
    for (size_t i = 0; i < alloc->tasks_n; i++)
        if (alloc->tasks[i]->task->resources)
            mib += (size_t)alloc->tasks[i]->task->resources->memory_mb;
    return NM_MIN(mib, max >> 20) << 20;
}

static int budget_fail(const struct alloc_runner *alloc, enum template_resource resource,
                       struct nm_error *reterr)
{
    return nm_fail(reterr, NM_EINVALID,
                   "the templates of the allocation need more than %zu %s: simplify "
                   "them, or download large files as artifacts",
                   alloc_get_limit(alloc, resource), limits[resource].what);
}

int template_budget_add(struct task_templates *templates, enum template_resource resource,
                        size_t amount, struct nm_error *reterr)
{
    const struct alloc_runner *alloc = templates->task->alloc;

    templates->task->template_cost[resource] += amount;
    if (alloc_get_cost(alloc, resource) >
        alloc_get_limit(alloc, resource) * limits[resource].unit)
        return budget_fail(alloc, resource, reterr);
    return 0;
}

bool template_budget_texts_are_assured(const struct alloc_runner *alloc)
{
    size_t bytes =
        alloc_get_cost(alloc, TEMPLATE_SOURCE) + alloc_get_cost(alloc, TEMPLATE_OUTPUT);

    return bytes <= jobspec_get_assured_bytes(alloc->tg);
}

void template_budget_delay(struct task_templates *templates,
                           const struct nm_error *refusal)
{
    struct task_runner *task = templates->task;

    if (!templates->retry_ns) {
        _cleanup_free_ char *text =
            nm_asprintf("Changes of templates are postponed: %s", refusal->what);

        log_warn(CLIENT_LOG, "changes of templates are postponed", "alloc_id",
                 task->alloc->id, "reason", refusal->what, NULL);
        task_runner_message(task, "Template", text);
    }
    if (templates->retry_ns <= env_mono(task->alloc->client->env))
        templates->retry_ns = env_mono(task->alloc->client->env) + MEMORY_RETRY_NS;
}

bool template_budget_postpone(struct task_templates *templates,
                              const struct nm_error *refusal)
{
    if (templates->first && !templates->task->started_ns)
        return false;
    template_budget_delay(templates, refusal);
    template_watch_stop_unknown(templates);
    return true;
}

int template_budget_charge(struct task_templates *templates,
                           const struct template_result *results, struct nm_error *reterr)
{
    struct task_runner *task = templates->task;
    size_t bytes = templates->unread_watch_bytes +
                   task->template_cost[TEMPLATE_WATCHED_BYTES] +
                   task->template_cost[TEMPLATE_WATCHES] * TEMPLATE_WATCH_BYTES;

    if (templates->reload_arena)
        bytes += nm_arena_size(templates->reload_arena);
    for (uint32_t i = 0; i < templates->n; i++)
        bytes += NM_MAX(templates->files[i].rendered_n, results ? results[i].text.n : 0);
    if (template_budget_add(templates, TEMPLATE_WATCHED_BYTES, 0, reterr) == 0) {
        if (alloc_memory_charge(task->alloc, templates->arena, bytes, reterr) == 0)
            return 0;
        if (template_budget_postpone(templates, reterr))
            return -EAGAIN;
    }
    /* All other answers could arrive before the next round. */
    templates->oversize = nm_arena_str(templates->arena, reterr->what);
    template_watch_stop(templates);
    return reterr->code;
}

int template_budget_check(struct task_templates *templates, struct nm_error *reterr)
{
    int code = 0;

    if (templates->oversize)
        return nm_fail(reterr, NM_EINVALID, "%s", templates->oversize);
    for (int resource = 0; code == 0 && resource < TEMPLATE_RESOURCE_COUNT; resource++)
        code = template_budget_add(templates, resource, 0, reterr);
    return code;
}

void template_budget_reset(struct task_templates *templates)
{
    size_t *cost = templates->task->template_cost;

    *templates->env->references_left = (size_t)templates->env->references_max_mib << 20;
    memset(cost, 0, sizeof templates->task->template_cost);
    for (uint32_t i = 0; i < templates->n; i++)
        cost[TEMPLATE_SOURCE] += templates->files[i].source_n;
}

int template_budget_add_output(struct task_templates *templates,
                               const struct template_file *file, const char *text,
                               size_t size, struct nm_error *reterr)
{
    size_t line_count = 0;

    if (template_budget_add(templates, TEMPLATE_OUTPUT, size, reterr) < 0)
        return reterr->code;
    for (size_t i = 0; file->spec->envvars && i < size; i++)
        line_count += text[i] == '\n';
    return template_budget_add(templates, TEMPLATE_ENV_LINES, line_count, reterr);
}

void template_budget_get_usage(const struct task_templates *templates,
                               int64_t start_cpu_ns, struct template_usage *ret)
{
    const struct task_runner *task = templates->task;
    size_t other_tasks_us = alloc_get_cost(task->alloc, TEMPLATE_CPU_US) -
                            task->template_cost[TEMPLATE_CPU_US];

    *ret = (struct template_usage){
        .steps = alloc_get_cost(task->alloc, TEMPLATE_STEPS),
        .bytes = alloc_get_cost(task->alloc, TEMPLATE_MEMORY),
        .cpu_ns = task->alloc->client->o.template_cpu_ns,
        .cpu_deadline_ns = start_cpu_ns + TEMPLATE_CPU_SECONDS_MAX * NM_SECOND -
                           (int64_t)other_tasks_us * NS_PER_US,
    };
}

int template_budget_add_rendering(struct task_templates *templates,
                                  const struct template_file *file,
                                  const struct template_cost *cost,
                                  const struct nm_buf *out, struct nm_error *reterr)
{
    struct task_runner *task = templates->task;

    task->template_cost[TEMPLATE_STEPS] += cost->steps;
    task->template_cost[TEMPLATE_CPU_US] = (size_t)(cost->round_cpu_ns / NS_PER_US);
    task->template_cost[TEMPLATE_MEMORY] += cost->bytes;
    if (template_budget_add_output(templates, file, (const char *)out->p, out->n,
                                   reterr) < 0 ||
        template_budget_check(templates, reterr) < 0)
        return reterr->code;
    return cost->is_exhausted ? budget_fail(task->alloc, TEMPLATE_MEMORY, reterr) : 0;
}

void template_budget_pause(struct client *client, int64_t used_cpu_ns)
{
    int64_t start_ns =
        NM_MAX(client->templates_resume_ns, env_mono(client->env) - PAUSE_CREDIT_NS);

    client->templates_resume_ns = start_ns + used_cpu_ns * PAUSE_PER_CPU_TIME;
}

int64_t template_budget_get_file_wait_ns(const struct task_templates *templates)
{
    return FILE_WAIT_MIN_NS << NM_MIN(templates->late_count, FILE_WAIT_DOUBLINGS_MAX);
}

/* Returns the remaining pause of the namespace. */
static int64_t alloc_add_file_pause(const struct alloc_runner *alloc, int64_t pause_ns)
{
    return share_add_pause(alloc->client, alloc->alloc->namespace, SHARE_TEMPLATE_WAIT,
                           pause_ns);
}

void template_budget_add_file_wait(const struct alloc_runner *alloc, int64_t wait_ns)
{
    (void)alloc_add_file_pause(alloc, wait_ns * PAUSE_PER_FILE_WAIT);
}

void template_budget_add_late_round(struct task_templates *templates)
{
    if (templates->late_count++ == FILE_WAIT_DOUBLINGS_MAX)
        task_runner_message(templates->task, "Template",
                            "The templates are not rendered, because reading their files "
                            "takes more than 6 seconds. The client keeps trying");
}

int64_t template_budget_get_pause_ns(const struct task_templates *templates)
{
    const struct alloc_runner *alloc = templates->task->alloc;
    int64_t resume_ns = NM_MAX(alloc->client->templates_resume_ns, templates->retry_ns);

    return NM_MAX(resume_ns - env_mono(alloc->client->env),
                  alloc_add_file_pause(alloc, 0));
}
