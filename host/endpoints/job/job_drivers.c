/* SPDX-License-Identifier: Apache-2.0 */
/* Refuses an update that stops running work for a config that its driver rejects.
 *
 * Usually the node of a replacement checks the config, and keeps the old allocation
 * (client/allocation/alloc_prefetch.c). This file covers the updates that stop work
 * without that check. It knows only the options of the drivers on this server. */
#include "base/memory/hash.h"
#include "base/text/strings.h"
#include "endpoints/job/job.h"
#include "jobspec/jobspec.h"

struct driver_check {
    struct nm_work work;
    struct endpoint_call *call;
    struct nm_arena *arena; /* of the call; contains this struct, and keeps the jobs */
    endpoints_check_config_cb *check_config;
    const struct nm_job *job;
    nm_list running;                /* nm_task_group, of any version */
    const struct nm_task *rejected; /* the result, or NULL */
    struct nm_error error;
    void (*done)(struct endpoint_call *call);
};

void endpoints_set_config_check(struct server *server, endpoints_check_config_cb *check)
{
    endpoint_methods(server)->check_config = check;
}

static bool constraints_are_equal(const nm_list *left, const nm_list *right)
{
    if (left->n != right->n)
        return false;
    for (uint32_t i = 0; i < left->n; i++)
        if (!nm_equal(&nm_constraint_schema, left->v[i], right->v[i]))
            return false;
    return true;
}

static bool jobs_select_same_nodes(const struct nm_job *old, const struct nm_job *job)
{
    return nm_streq(nm_s(old->node_pool), nm_s(job->node_pool)) &&
           nm_strings_equal(&old->datacenters, &job->datacenters) &&
           constraints_are_equal(&old->constraints, &job->constraints);
}

static bool groups_select_same_nodes(const struct nm_task_group *old,
                                     const struct nm_task_group *group)
{
    static const struct nm_task none;

    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];
        const struct nm_task *old_task = i < old->tasks.n ? old->tasks.v[i] : &none;

        if (!constraints_are_equal(&old_task->constraints, &task->constraints))
            return false;
    }
    return constraints_are_equal(&old->constraints, &group->constraints);
}

/* Returns true if the update can stop an allocation before a node has checked `job`. */
static bool update_stops_unchecked(const struct store *store, const struct nm_job *old,
                                   const struct nm_job *job)
{
    const struct nm_job_summary *summary = store_summary(store, job->namespace, job->id);
    _cleanup_(nm_places_done) struct nm_places groups = { 0 }, counts = { 0 };
    bool is_system = nm_streq(job->type, "system");
    bool is_moved = is_system && !jobs_select_same_nodes(old, job);
    int64_t replaced_at_once = 0;

    for (uint32_t i = 0; i < job->task_groups.n; i++)
        nm_places_put(&groups, NM_AT(nm_task_group, job->task_groups, i)->name, i);
    for (uint32_t i = 0; summary && i < summary->summary.n; i++)
        nm_places_put(&counts, summary->summary.k[i], i);
    for (uint32_t i = 0; i < old->task_groups.n; i++) {
        const struct nm_task_group *was = old->task_groups.v[i], *group;
        uint32_t at = nm_places_get(&counts, was->name);
        const struct nm_task_group_summary *allocs =
            at == NM_NOWHERE ? NULL : summary->summary.v[at];

        if (!allocs || !allocs->running)
            continue;
        at = nm_places_get(&groups, was->name);
        group = at == NM_NOWHERE ? NULL : job->task_groups.v[at];
        if (!group || !group->update || group->count < was->count || is_moved ||
            (is_system && !groups_select_same_nodes(was, group)))
            return true;
        replaced_at_once += group->update->max_parallel
                                ? NM_MIN(group->update->max_parallel, allocs->running)
                                : allocs->running;
    }
    return replaced_at_once > SERVER_REPLACEMENTS_MAX;
}

/* Returns each version of a group that has a running allocation. The call keeps them. */
static nm_list job_list_running_groups(struct endpoint_call *call,
                                       const struct nm_job *job)
{
    struct store_iter allocs =
        store_allocs_by_job(endpoint_store(call), job->namespace, job->id);
    struct nm_map *seen = nm_map_new();
    const struct store_alloc *row;
    nm_list groups = { 0 };

    while ((row = store_next_alloc(&allocs)) != NULL) {
        _cleanup_free_ char *key = NULL;
        const struct nm_task_group *group;

        if (row->is_client_terminal || !row->job)
            continue;
        key = nm_asprintf("%llu/%s", (unsigned long long)row->job->job_modify_index,
                          row->task_group);
        if (nm_map_get(seen, key) ||
            !nm_state_is(store_alloc_open(row)->client_status, NM_ALLOC_RUNNING))
            continue;
        nm_map_put(seen, nm_arena_str(call->arena, key), call);
        group = sched_group(endpoint_keep(call, row->job), row->task_group);
        if (group)
            nm_list_push(call->arena, &groups, (void *)(uintptr_t)group);
    }
    nm_map_free(seen);
    return groups;
}

static const struct nm_task *group_find_rejected_task(const struct driver_check *check,
                                                      const struct nm_task_group *group,
                                                      struct nm_error *reterr)
{
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];
        _cleanup_(nm_buf_done) struct nm_buf json = { 0 };

        if (!nm_empty(task->kind))
            continue; /* The node chooses the driver of a proxy. */
        if (task->config)
            nm_value_to_json(task->config, &json);
        if (check->check_config(nm_s(task->driver), json.n ? nm_buf_cstr(&json) : "{}",
                                reterr) < 0)
            return task;
    }
    return NULL;
}

static void driver_check_run(void *arg)
{
    struct driver_check *check = arg;

    for (uint32_t i = 0; !check->rejected && i < check->job->task_groups.n; i++) {
        const struct nm_task_group *group = check->job->task_groups.v[i];

        if (group->count && (!group->update || jobspec_group_prefetches(group)))
            check->rejected = group_find_rejected_task(check, group, &check->error);
    }
    /* If a running group fails this check, too, the nodes have other drivers. */
    for (uint32_t i = 0; check->rejected && i < check->running.n; i++)
        if (group_find_rejected_task(check, check->running.v[i], NM_UNREAD))
            check->rejected = NULL;
}

static void driver_check_on_done(void *arg)
{
    struct driver_check *check = arg;
    struct nm_arena *arena = check->arena;

    /* The call is already answered if the server has stopped meanwhile. */
    if (!check->call->answered && check->rejected)
        endpoint_fail_http(
            check->call, 400,
            "the update would stop running allocations, but the driver \"%s\" rejects "
            "the config of task \"%s\": %s%s%s; correct it. If the nodes have another "
            "version of the driver, stop the job first%s",
            check->rejected->driver, check->rejected->name, check->error.where,
            *check->error.where ? ": " : "", check->error.what,
            nm_has_suffix(check->job->type, "batch")
                ? ""
                : ", or write update { prefetch = false }");
    else if (!check->call->answered)
        check->done(check->call);
    nm_arena_unref(arena);
}

void job_check_drivers(struct endpoint_call *call, const struct nm_job *job,
                       void (*done)(struct endpoint_call *call))
{
    const struct nm_job *old = store_job(endpoint_store(call), job->namespace, job->id);
    struct driver_check *check;

    if (!endpoint_methods(call->server)->check_config || !old || old->stop || job->stop ||
        !update_stops_unchecked(endpoint_store(call), old, job)) {
        done(call);
        return;
    }
    check = NM_GET(call->arena, struct driver_check);
    *check = (struct driver_check){
        .work = { .run = driver_check_run, .done = driver_check_on_done, .arg = check },
        .call = call,
        .arena = nm_arena_ref(call->arena),
        .check_config = endpoint_methods(call->server)->check_config,
        .job = job,
        .running = job_list_running_groups(call, job),
        .done = done,
    };
    server_env(call->server)->work(server_env(call->server), &check->work);
}
