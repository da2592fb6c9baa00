/* SPDX-License-Identifier: Apache-2.0 */
/* Delays a new allocation until the allocations that it displaces have terminated:
 *
 *   - its predecessor, on this node or on another one,
 *   - other stopping allocations with its name. The scheduler lists them, except for
 *     purged allocations on this node, which the client finds and can evict,
 *   - the allocations that it has preempted,
 *   - stopping allocations whose resources it needs. The scheduler assigns these in a few
 *     cases (docs/internals/scheduling.md, "Stopping allocations"), and does not count
 *     purged and lost allocations at all.
 *
 * With needs_clearance, the client also asks the leader whether the allocation can start.
 *
 * An allocation that waits holds no resources, so waits cannot form a cycle. */
#include "base/backoff.h"
#include "base/text/strings.h"
#include "client/allocation/allocation.h"
#include "client/node/node.h"
#include "client/state/server_read.h"
#include "client/task/task.h"
#include "jobspec/admission/governance.h"
#include "jobspec/jobspec.h"

#define BLOCK_TIME NM_MINUTE
#define RETRY_MIN (250 * NM_MILLISECOND)
#define RETRY_MAX (5 * NM_SECOND)

struct remote_wait {
    struct server_read *call;
    struct nm_timer retry;
    unsigned failures;
    bool is_reported; /* the tasks have an event about the wait */
    /* An awaited allocation is missing or not stopped. A restore can be the reason, and
     * can have removed the waiting allocation, too. */
    bool needs_clearance;
    /* The awaited allocation: 0 is the predecessor, and awaited_allocations follow. The
     * clearance is last. */
    uint32_t position;
};

static void alloc_report_wait(struct alloc_runner *alloc, const char *type,
                              const char *other_id, const char *reason)
{
    _cleanup_free_ char *text =
        nm_asprintf("Allocation %.8s %s. The task starts when that allocation has ended",
                    other_id, reason);

    for (size_t i = 0; i < alloc->tasks_n; i++)
        task_runner_message(alloc->tasks[i], type, text);
}

void alloc_wait_for(struct alloc_runner *alloc, struct alloc_runner *holder)
{
    free(alloc->prev_id);
    alloc->prev_id = nm_strdup(holder->id);
    holder->is_awaited = true;
    if (holder->phase == ALLOC_RUNNING || holder->phase == ALLOC_STOPPING)
        alloc_runner_changed(holder); /* the wait can start its eviction */
}

void alloc_wait_cancel(struct alloc_runner *alloc)
{
    struct remote_wait *wait = nm_take(&alloc->remote_wait);

    free(nm_take(&alloc->prev_id));
    if (!wait)
        return;
    if (wait->call)
        server_read_cancel(wait->call);
    env_timer_cancel(alloc->client->env, &wait->retry);
    free(wait);
}

/* ---- the predecessor --------------------------------------------------------------- */

static void remote_wait_query(struct alloc_runner *alloc, uint64_t index,
                              int64_t block_ns);

static void remote_wait_retry(void *arg)
{
    remote_wait_query(arg, 0, BLOCK_TIME);
}

static bool remote_wait_is_for_clearance(const struct alloc_runner *alloc)
{
    return (alloc->alloc->needs_clearance || alloc->remote_wait->needs_clearance) &&
           alloc->remote_wait->position == alloc->alloc->awaited_allocations.n + 1;
}

/* Stops an allocation whose work is done. The servers record the stop with its report. */
static void alloc_withdraw(struct alloc_runner *alloc)
{
    _cleanup_unref_ struct nm_alloc *copy = NM_COPY(NULL, nm_alloc, alloc->alloc);

    copy->desired_status = nm_state_text(NM_DESIRED_STOP);
    alloc_runner_update(alloc, copy);
}

static void remote_wait_report(struct alloc_runner *alloc, const char *other_id,
                               const char *awaited_node)
{
    static const char type[] = "Waiting for previous allocation";
    _cleanup_free_ char *text = NULL;

    if (!remote_wait_is_for_clearance(alloc)) {
        alloc_report_wait(alloc, type, other_id, "is still stopping");
        return;
    }
    if (nm_empty(awaited_node))
        text = nm_strdup(
            "The task starts when the purged allocations of its group have ended");
    else
        text =
            nm_asprintf("Node %.8s has not reported since the snapshot restore. The task "
                        "starts when no node can run a newer allocation of this instance",
                        awaited_node);
    for (size_t i = 0; i < alloc->tasks_n; i++)
        task_runner_message(alloc->tasks[i], type, text);
}

/* Returns the ID of the awaited allocation, or NULL if all have ended. */
static const char *remote_wait_get_id(const struct alloc_runner *alloc)
{
    const nomad_strings *others = &alloc->alloc->awaited_allocations;
    uint32_t position = alloc->remote_wait->position;

    if (position == 0)
        return alloc->alloc->previous_allocation;
    if (remote_wait_is_for_clearance(alloc))
        return alloc->id;
    return position <= others->n ? others->v[position - 1] : NULL;
}

static int64_t answer_get_stop_time(const struct nm_single_alloc_response *answer)
{
    if (!answer->alloc)
        return 0;
    return answer->status_only ? answer->stopping_until
                               : jobspec_alloc_stopping_until(answer->alloc);
}

static void remote_wait_on_answer(const struct nm_error *error, void *response, void *arg)
{
    const struct nm_single_alloc_response *answer = response;
    struct alloc_runner *alloc = arg;
    struct remote_wait *wait = alloc->remote_wait;
    int64_t remaining_ns;

    wait->call = NULL;
    if (error) {
        if (!wait->failures)
            log_warn(CLIENT_LOG, "cannot read the status of a previous allocation",
                     "alloc_id", alloc->id, "reason", error->what, NULL);
        env_timer(alloc->client->env, &wait->retry,
                  nm_backoff_pause(wait->failures++, RETRY_MIN, RETRY_MAX),
                  remote_wait_retry, alloc);
        return;
    }
    wait->failures = 0;
    /* The time of creation limits the effect of a clock that is behind the leader's. */
    remaining_ns = answer_get_stop_time(answer) -
                   NM_MAX(env_now(alloc->client->env), alloc->alloc->create_time);
    if (answer->has_tombstone)
        remaining_ns = BLOCK_TIME;
    if (remote_wait_is_for_clearance(alloc))
        remaining_ns = answer->awaits_purged || !answer->alloc ? BLOCK_TIME : 0;
    else if (!answer->alloc || nm_state_is(answer->alloc->desired_status, NM_DESIRED_RUN))
        wait->needs_clearance = true;
    if (remaining_ns <= 0) {
        bool is_needless = remote_wait_is_for_clearance(alloc) && answer->work_is_done;

        wait->position++;
        wait->is_reported = false;
        if (is_needless)
            alloc_withdraw(alloc);
        alloc_runner_changed(alloc);
        return;
    }
    if (!wait->is_reported)
        remote_wait_report(alloc, remote_wait_get_id(alloc), answer->awaited_node);
    wait->is_reported = true;
    remote_wait_query(alloc, answer->meta.index, NM_MIN(remaining_ns, BLOCK_TIME));
}

/* Asks the leader, because another server may not know the predecessor's stop yet. */
static void remote_wait_query(struct alloc_runner *alloc, uint64_t index,
                              int64_t block_ns)
{
    _cleanup_unref_ struct nm_alloc_specific_request *request =
        NM_MAKE(nm_alloc_specific_request);
    struct nm_arena *arena = nm_arena_of(request);

    request->alloc_id = nm_arena_str(arena, remote_wait_get_id(alloc));
    node_query(alloc->client, &request->opt);
    request->opt.auth_token = nm_arena_str(arena, request->opt.auth_token);
    request->status_only = true;
    request->opt.min_query_index = index;
    request->opt.max_query_time.ns = block_ns;
    alloc->remote_wait->call =
        server_read_start(alloc->client, alloc->alloc->namespace, RPC_alloc_get_alloc,
                          request, remote_wait_on_answer, alloc);
}

static bool alloc_wait_for_earlier_disks(struct alloc_runner *alloc)
{
    const nomad_strings *earlier = &alloc->alloc->earlier_disks;

    for (uint32_t i = 0; i < earlier->n; i++) {
        struct alloc_runner *source = client_alloc(alloc->client, earlier->v[i]);

        if (source && (source->phase < ALLOC_DEAD || source->is_mounting)) {
            alloc_wait_for(alloc, source);
            return true;
        }
    }
    return false;
}

bool alloc_wait_for_predecessor(struct alloc_runner *alloc)
{
    struct alloc_runner *previous =
        client_alloc(alloc->client, alloc->alloc->previous_allocation);

    if (previous && (previous->phase < ALLOC_DEAD || previous->is_mounting)) {
        alloc_wait_cancel(alloc); /* the predecessor can arrive after its successor */
        alloc_wait_for(alloc, previous);
        alloc_prefetch_start(alloc);
        return true;
    }
    if (alloc->has_data)
        return false;
    if (previous && alloc->alloc->needs_clearance && !previous->end_reported &&
        !previous->forgotten && previous->phase == ALLOC_DEAD) {
        alloc_wait_cancel(alloc);
        alloc_wait_for(alloc, previous); /* The leader must know its result first. */
        return true;
    }
    if (!alloc->remote_wait) {
        alloc->remote_wait = nm_alloc(sizeof *alloc->remote_wait);
        if (previous || nm_empty(alloc->alloc->previous_allocation))
            alloc->remote_wait->position = 1;
    }
    if (!remote_wait_get_id(alloc))
        return alloc_wait_for_earlier_disks(alloc);
    if (!alloc->remote_wait->call && !alloc->remote_wait->retry.armed)
        remote_wait_query(alloc, 0, BLOCK_TIME);
    return true;
}

/* ---- resources --------------------------------------------------------------------- */

static bool alloc_holds_resources(const struct alloc_runner *alloc)
{
    return alloc->holds_ports && alloc->phase < ALLOC_DEAD;
}

static void task_list_cores(const struct nm_allocated_task_resources *task,
                            struct nm_arena *arena, nomad_strings *names)
{
    for (uint32_t i = 0; task->cpu && i < task->cpu->reserved_cores.n; i++)
        nm_strings_push(arena, names,
                        nm_arena_printf(arena, "core %lld",
                                        (long long)task->cpu->reserved_cores.v[i]));
}

static void task_list_devices(const struct nm_allocated_task_resources *task,
                              struct nm_arena *arena, nomad_strings *names)
{
    for (uint32_t i = 0; i < task->devices.n; i++) {
        const struct nm_allocated_device_resource *device = task->devices.v[i];

        for (uint32_t k = 0; k < device->device_ids.n; k++)
            nm_strings_push(arena, names,
                            nm_arena_printf(arena, "device %s/%s/%s/%s", device->vendor,
                                            device->type, device->name,
                                            device->device_ids.v[k]));
    }
}

/* Returns names for the resources that the allocation cannot share. */
static nomad_strings alloc_list_exclusive(const struct alloc_runner *alloc,
                                          bool with_devices, struct nm_arena *arena)
{
    const struct nm_allocated_resources *resources = alloc->alloc->allocated_resources;
    nomad_strings names = { 0 };

    for (uint32_t i = 0; resources && i < resources->tasks.n; i++) {
        if (!resources->tasks.v[i])
            continue;
        task_list_cores(resources->tasks.v[i], arena, &names);
        if (with_devices)
            task_list_devices(resources->tasks.v[i], arena, &names);
    }
    for (uint32_t i = 0; i < alloc->tg->volumes.n; i++) {
        const struct nm_volume_request *volume = alloc->tg->volumes.v[i];
        const char *index = volume->per_alloc ? strrchr(alloc->alloc->name, '[') : NULL;

        if (nm_streq(volume->type, "host") && !volume->read_only &&
            nm_streq(volume->access_mode, "single-node-single-writer"))
            nm_strings_push(
                arena, &names,
                nm_arena_printf(arena, "volume %s%s", volume->source, nm_s(index)));
    }
    return names;
}

/* Returns true if `holder` has the same name, and a purge or a snapshot restore has
 * hidden it from the scheduler. */
static bool alloc_continues_forgotten(const struct nm_alloc *alloc,
                                      const struct alloc_runner *holder)
{
    const struct nm_alloc *other = holder->alloc;

    return nm_streq(alloc->namespace, other->namespace) &&
           nm_streq(alloc->name, other->name) &&
           (holder->forgotten || alloc->job->create_index != other->job->create_index);
}

static bool allocs_exclude_each_other(const struct alloc_runner *alloc,
                                      const struct alloc_runner *holder)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    /* Each task waits for its own devices (hook_devices.c), but that evicts no holder. */
    bool with_devices =
        jobspec_job_can_preempt(alloc->alloc->job, holder->alloc->job,
                                client_get_preempting_namespaces(alloc->client));
    nomad_strings wanted = alloc_list_exclusive(alloc, with_devices, arena);
    nomad_strings held = alloc_list_exclusive(holder, with_devices, arena);

    if (alloc_continues_forgotten(alloc->alloc, holder))
        return true;
    for (uint32_t i = 0; i < wanted.n; i++)
        if (nm_strings_has(&held, wanted.v[i]))
            return true;
    return false;
}

static bool alloc_fits_on_node(const struct alloc_runner *alloc)
{
    const struct nm_node *node = alloc->client->node.desc;
    const struct nm_node_reserved_resources *reserved = node->reserved_resources;
    int64_t cpu = reserved ? reserved->cpu->cpu_shares : 0;
    int64_t memory_mb = reserved ? reserved->memory->memory_mb : 0;

    for (struct nm_map_iter iter = { 0 }; nm_map_next(alloc->client->allocs, &iter);) {
        const struct alloc_runner *other = iter.val;

        if (other == alloc || alloc_holds_resources(other)) {
            struct resource_amounts used = res_of_alloc(other->alloc);

            cpu += used.cpu;
            memory_mb += used.memory;
        }
    }
    return cpu <= node->node_resources->cpu->cpu_shares &&
           memory_mb <= node->node_resources->memory->memory_mb;
}

/* Returns the allocations that hold resources and must stop. The stop of a victim can
 * arrive later than `alloc`, which has preempted it. */
static nm_list alloc_list_stopping(const struct alloc_runner *alloc,
                                   struct nm_arena *arena)
{
    nm_list stopping = { 0 };

    for (struct nm_map_iter iter = { 0 }; nm_map_next(alloc->client->allocs, &iter);) {
        struct alloc_runner *other = iter.val;

        if (alloc_holds_resources(other) &&
            (other->ending || alloc_is_stopped_by_servers(other) ||
             nm_strings_has(&alloc->alloc->preempted_allocations, other->id)))
            nm_list_push(arena, &stopping, other);
    }
    return stopping;
}

bool alloc_wait_for_resources(struct alloc_runner *alloc)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nm_list stopping = alloc_list_stopping(alloc, arena);
    bool is_reported = alloc->lacks_resources, fits;

    alloc->lacks_resources = false;
    if (alloc->holds_ports || !stopping.n)
        return false;
    fits = alloc_fits_on_node(alloc);
    for (uint32_t i = 0; i < stopping.n; i++) {
        struct alloc_runner *holder = stopping.v[i];

        if (fits && !allocs_exclude_each_other(alloc, holder) &&
            !nm_strings_has(&alloc->alloc->preempted_allocations, holder->id))
            continue;
        alloc_wait_for(alloc, holder);
        alloc->lacks_resources = true;
    }
    if (alloc->lacks_resources && !is_reported)
        alloc_report_wait(alloc, "Waiting for resources", alloc->prev_id,
                          "still uses resources of this node");
    return alloc->lacks_resources;
}
