/* SPDX-License-Identifier: Apache-2.0 */
/* The scheduler for service and batch jobs: compares the job with its allocations
 * (reconcile.h), then chooses a node for each wanted allocation. */
#include "sched/reconcile/order.h"
#include "jobspec/jobspec.h"
#include "sched/quota.h"
#include "sched/reconcile/reconcile.h"
#include "sched/reschedule.h"
#include "sched/node/select.h"
#include "sched/node/volumes.h"

/* ---- updates: in place or destructive ---------------------------------------------- */

bool node_matches_job(struct sched_context *context, const struct nm_node *node,
                      const struct nm_job *job)
{
    const char *pool = job->node_pool;

    ctx_count_work(context, job->datacenters.n / 4);
    return node && sched_datacenter_matches(&job->datacenters, node->datacenter) &&
           (nm_empty(pool) || nm_streq(pool, "all") || nm_streq(pool, node->node_pool));
}

/* Copies the ports, devices and cores of an allocation to its new resources: they were
 * assigned once and do not change during an update. */
static void resources_keep_assigned(struct sched_context *context,
                                    struct nm_allocated_resources *to,
                                    const struct nm_allocated_resources *from)
{
    if (!from)
        return;
    nm_arena_keep(context->arena, nm_arena_of(from));
    for (uint32_t i = 0; i < to->tasks.n; i++) {
        struct nm_allocated_task_resources *task_resources = to->tasks.v[i];
        const struct nm_allocated_task_resources *f =
            nm_dict_get(&from->tasks, to->tasks.k[i]);

        task_resources->networks = f ? f->networks : (nm_list){ 0 };
        task_resources->devices = f ? f->devices : (nm_list){ 0 };
        if (f && f->cpu && f->cpu->reserved_cores.n)
            task_resources->cpu = f->cpu;
        if (f && f->memory && f->memory->memory_mb < task_resources->memory->memory_mb)
            task_resources->memory = f->memory; /* see alloc_get_unreserved_mb() */
        /* A running task keeps its memory_max. It gains none, because only placements
         * are checked. */
        if (f && f->memory &&
            (f->memory->memory_max_mb || quota_limits_memory_max(context)))
            task_resources->memory = f->memory;
    }
    if (from->shared) {
        to->shared->networks = from->shared->networks;
        to->shared->ports = from->shared->ports;
    }
}

/* Returns the memory for secrets/ that an earlier build has not reserved. An update in
 * place keeps the old reservation, so that it stops no allocation on a full node. */
static int64_t alloc_get_unreserved_mb(const struct nm_alloc *alloc,
                                       const struct group_request *request)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = NULL;
    struct nm_allocated_resources kept = { 0 };

    if (!request->need.secrets || !alloc->allocated_resources)
        return 0;
    arena = nm_arena_new();
    kept.tasks = alloc->allocated_resources->tasks;
    for (uint32_t i = 0; i < request->tg->tasks.n; i++) {
        const struct nm_task *task = request->tg->tasks.v[i];

        if (task->lifecycle)
            nm_dict_put(arena, &kept.task_lifecycles, task->name, task->lifecycle);
    }
    return NM_MAX(request->need.memory - res_of_allocated(&kept).memory, 0);
}

/* The answer is the same for all allocations of a version and is cached, because the jobs
 * to compare can be several megabytes large. */
bool update_is_destructive(struct sched_context *context, const struct nm_job *old,
                           const struct nm_task_group *tg)
{
    struct sched_comparison *comparison = context->compared;

    while (comparison && (comparison->old != old || comparison->tg != tg))
        comparison = comparison->next;
    if (comparison)
        return comparison->destructive;
    comparison = NM_GET(context->arena, struct sched_comparison);
    comparison->old = old;
    comparison->tg = tg;
    comparison->destructive =
        jobspec_group_is_destructive(old, context->job, tg->name, NULL);
    comparison->next = context->compared;
    context->compared = comparison;
    ctx_count_work(context, WORK_PREPARE);
    return comparison->destructive;
}

enum update_kind alloc_compare_with_job(struct sched_context *context,
                                        const struct nm_alloc *alloc,
                                        const struct nm_task_group *tg,
                                        struct nm_alloc **ret)
{
    const struct nm_node *node = store_node(context->st, alloc->node_id);
    struct choice_options options = {
        .alloc_name = alloc->name, .exists = true, .in_place = true, .keeps_node = true
    };
    struct node_selector *selector;
    struct node_choice choice;
    bool fits;

    assert(context->job && tg); /* a stopped job updates nothing */
    if (alloc->job && alloc->job->job_modify_index == context->job->job_modify_index &&
        alloc->job->version == context->job->version)
        return UPDATE_IGNORE;
    if (!alloc->job || update_is_destructive(context, alloc->job, tg) ||
        dependency_has_run_since(context, tg, alloc))
        return UPDATE_DESTRUCTIVE;
    if (sched_alloc_terminal(alloc) || ctx_is_canceled(context))
        return UPDATE_IGNORE;
    if (!node_matches_job(context, node, context->job) ||
        quota_is_needed_for_update(context, alloc, tg) ||
        offer_ends_port_sharing(sched_alloc_group(alloc), tg))
        return UPDATE_DESTRUCTIVE;
    /* A plan that is not applied yet has preempted the allocation. */
    if (!view_alloc_is_live(context->v, alloc->id))
        return UPDATE_IGNORE;
    /* the view contains all nodes of the state */
    assert(view_find_slot(context->v, node->id) != VIEW_NONE);
    /* While its node is checked, the resources of the allocation count as free. */
    view_remove_alloc(context->v, alloc->id);
    selector_count_alloc(context, alloc, -1);
    selector = selector_get(context, context->job, tg);
    selector->unreserved_mb = alloc_get_unreserved_mb(alloc, &selector->request);
    selector->kept = alloc->allocated_resources;
    fits = selector_try_node(selector, view_find_slot(context->v, node->id), &options,
                             &choice);
    selector->unreserved_mb = 0;
    selector->kept = NULL;
    view_set_alloc(context->v, alloc);
    selector_count_alloc(context, alloc, 1);
    if (!fits)
        return UPDATE_DESTRUCTIVE;
    *ret = plan_copy_alloc(context, alloc);
    assert(!choice.preempted.n); /* an update in place preempts nothing */
    (*ret)->eval_id = context->eval->id;
    (*ret)->allocated_resources =
        NM_COPY(context->arena, nm_allocated_resources, choice.resources);
    resources_keep_assigned(context, (*ret)->allocated_resources,
                            alloc->allocated_resources);
    return UPDATE_INPLACE;
}

/* ---- one placement ----------------------------------------------------------------- */

struct store_iter sched_group_tombstones(const struct store *store,
                                         const struct nm_alloc *alloc,
                                         struct nm_arena *arena)
{
    return store_scan(store, STORE_ALLOC_TOMBSTONES_BY_JOB, 2, alloc->namespace,
                      alloc->job_id,
                      nm_arena_printf(arena, "%s.%s[", alloc->job_id, alloc->task_group));
}

/* Limits the size of a plan, in which each new item of an array lists the old items. */
#define AWAITED_ITEMS_MAX 100

/* Lets a new allocation wait for the purged allocations that have its name, an index
 * beyond the count or, with max_running, its group. The client finds a namesake on its
 * own node by itself. If the group has too many to list, the allocation waits for all. */
static void alloc_await_tombstones(struct sched_context *ctx, struct nm_alloc *alloc,
                                   const struct nm_task_group *group)
{
    nomad_strings *awaited = &alloc->awaited_allocations;
    const struct nm_alloc_tombstone *old;
    struct store_iter it;

    if (!store_count(ctx->st, STORE_ALLOC_TOMBSTONES))
        return;
    it = sched_group_tombstones(ctx->st, alloc, ctx->arena);
    for (int count = 1; store_next(&it); count++) {
        if (count > AWAITED_ITEMS_MAX) {
            alloc->needs_clearance = true;
            return;
        }
    }
    it = sched_group_tombstones(ctx->st, alloc, ctx->arena);
    while ((old = store_next(&it)) != NULL)
        if (nm_streq(old->name, alloc->name)
                ? !nm_streq(old->node_id, alloc->node_id)
                : group->max_running || sched_alloc_index(old->name) >= group->count)
            nm_strings_push(ctx->arena, awaited, nm_arena_str(ctx->arena, old->id));
}

static struct nm_alloc *placement_new_alloc(struct sched_context *context,
                                            const struct reconcile_placement *placement,
                                            const struct node_choice *ch,
                                            const struct nm_task_group *tg)
{
    struct nm_alloc *al = NM_NEW(context->arena, nm_alloc);
    const struct nm_node *node = context->v->node[ch->slot].node;

    assert(node && ch->resources && ch->metric);
    al->id = ctx_new_uuid(context);
    al->namespace = context->job->namespace;
    al->eval_id = context->eval->id;
    al->name =
        placement->prev ? nm_arena_str(context->arena, placement->name) : placement->name;
    al->job_id = context->job->id;
    al->task_group = tg->name;
    al->metrics = metric_shorten(ch->metric);
    al->node_id = node->id;
    al->node_name = node->name;
    al->allocated_resources = ch->resources;
    al->shared_resources = ch->shared;
    al->desired_status = nm_state_text(NM_DESIRED_RUN);
    al->desired_description = nm_s(placement->why);
    al->client_status = nm_state_text(NM_ALLOC_PENDING);
    al->create_time = context->in->now_ns;
    al->modify_time = context->in->now_ns;
    al->results = placement_get_results(context, placement);
    pace_count_alloc(context, al, tg);
    al->awaited_allocations = placement->awaited;
    al->needs_clearance = context->batch && (placement->prev || placement->awaited.n);
    alloc_await_tombstones(context, al, tg);
    if (placement->prev) {
        al->previous_allocation = nm_arena_str(context->arena, placement->prev->id);
        if (placement->reschedule)
            al->reschedule_tracker = sched_tracker_new_attempt(
                placement->prev, context->in->now_ns, context->arena);
        else if (placement->prev->reschedule_tracker)
            al->reschedule_tracker = NULL;
    }
    return al;
}

static void placement_preempt_victims(struct sched_context *context, struct nm_alloc *al,
                                      const struct node_choice *ch)
{
    struct nm_desired_updates *want;

    assert(!ch->preempted.n || context->preempt);
    for (uint32_t i = 0; i < ch->preempted.n; i++) {
        const struct nm_alloc *victim = ch->preempted.v[i];

        plan_preempt_alloc(context, victim, al->id);
        nm_strings_push(context->arena, &al->preempted_allocations, victim->id);
        if (!context->plan->annotations)
            continue;
        want =
            nm_dict_get(&context->plan->annotations->desired_tg_updates, al->task_group);
        if (want)
            want->preemptions++;
    }
}

/* Collects the nodes on which the allocation failed before: they get a lower score. */
static void placement_set_penalties(struct sched_context *context,
                                    const struct reconcile_placement *placement,
                                    struct choice_options *options)
{
    const struct nm_reschedule_tracker *tracker =
        placement->prev ? placement->prev->reschedule_tracker : NULL;
    const char **ids = nm_arena_get_n(context->arena,
                                      (tracker ? tracker->events.n : 0) + 1, sizeof *ids);

    if (placement->prev && nm_state_is(placement->prev->client_status, NM_ALLOC_FAILED))
        ids[options->n_penalty++] = placement->prev->node_id;
    for (uint32_t i = 0; tracker && i < tracker->events.n; i++)
        ids[options->n_penalty++] =
            NM_AT(nm_reschedule_event, tracker->events, i)->prev_node_id;
    assert(options->n_penalty <= (tracker ? tracker->events.n : 0) + 1);
    options->penalty = ids;
}

/* Returns true if the replacement should prefer the node of `old`. After a failed
 * download, the update then occupies only one node. Affinities and spreads have priority.
 * Tasks are compared by their position, which is accurate enough for a preference. */
static bool update_stays_on_node(const struct sched_context *context,
                                 const struct nm_alloc *old,
                                 const struct nm_task_group *tg)
{
    const struct nm_job *job = context->job;
    const struct nm_task_group *old_group;
    bool is_ranked, can_fail = false;

    if (!jobspec_group_prefetches(job, tg))
        return false;
    if (tg->update && tg->update->prefetch)
        return true;
    old_group = sched_group(old->job, old->task_group);
    if (!old_group ||
        sched_node_client(store_node(context->st, old->node_id)) != SCHED_CLIENT_OWN)
        return false;
    is_ranked = job->affinities.n || job->spreads.n || tg->affinities.n || tg->spreads.n;
    for (uint32_t i = 0; i < tg->tasks.n; i++) {
        static const struct nm_task none;
        const struct nm_task *task = tg->tasks.v[i];
        const struct nm_task *old_task =
            i < old_group->tasks.n ? old_group->tasks.v[i] : &none;

        is_ranked |= task->affinities.n > 0;
        can_fail |= task->artifacts.n ||
                    (task->config && (!old_task->config ||
                                      !nm_value_equal(task->config, old_task->config)));
    }
    return can_fail && !is_ranked;
}

/* Returns true if the allocation has not started, and its predecessor is on the same
 * node. After a failed download, the predecessor runs until this allocation is replaced.
 * That replacement must not wait for the predecessor's resources. */
static bool alloc_can_hold_predecessor(const struct sched_context *context,
                                       const struct nm_alloc *alloc)
{
    const struct nm_alloc *previous;

    if (!nm_state_is(alloc->client_status, NM_ALLOC_PENDING) ||
        nm_empty(alloc->previous_allocation) ||
        sched_node_client(store_node(context->st, alloc->node_id)) != SCHED_CLIENT_OWN)
        return false;
    previous = store_alloc(context->st, alloc->previous_allocation);
    return !previous || nm_streq(previous->node_id, alloc->node_id);
}

/* Kept work is pending while its tasks restart or pause, and must stay kept. */
static bool alloc_is_working(const struct nm_alloc *alloc)
{
    if (nm_state_is(alloc->client_status, NM_ALLOC_PENDING))
        return alloc->awaits_successor && jobspec_alloc_has_started(alloc);
    return nm_state_is(alloc->client_status, NM_ALLOC_RUNNING);
}

const struct nm_alloc *alloc_find_working(const struct sched_context *context,
                                          const struct nm_alloc *alloc)
{
    while (alloc && !alloc_is_working(alloc)) {
        if (!nm_state_is(alloc->client_status, NM_ALLOC_PENDING) &&
            !alloc->is_prefetching && !alloc->awaits_successor)
            return NULL;
        alloc = store_alloc(context->st, nm_s(alloc->previous_allocation));
    }
    return alloc;
}

bool alloc_keeps_remote_work(const struct sched_context *context,
                             const struct nm_alloc *alloc)
{
    const struct nm_alloc *working =
        alloc->is_prefetching ? alloc_find_working(context, alloc) : NULL;

    return context->in->can_keep_work && working && working->awaits_successor &&
           !nm_streq(working->node_id, alloc->node_id);
}

/* Returns true if the servers must postpone a stop until the new allocation on `node` has
 * its downloads. Within one node, the client does this by itself. */
static bool placement_postpones_stop(const struct sched_context *context,
                                     const struct reconcile_placement *placement,
                                     const struct nm_task_group *group,
                                     const struct nm_node *node)
{
    const struct nm_alloc *working;

    if (!context->in->can_postpone_stops ||
        !jobspec_group_prefetches(context->job, group))
        return false;
    working = alloc_find_working(context, placement->prev);
    if (!working || sched_node_client(node) != SCHED_CLIENT_OWN ||
        sched_node_client(store_node(context->st, working->node_id)) != SCHED_CLIENT_OWN)
        return false;
    return working->awaits_successor ||
           (placement->stop && !nm_streq(working->node_id, node->id));
}

bool alloc_is_unreachable(const struct sched_context *context,
                          const struct nm_alloc *alloc)
{
    const struct nm_node *node = store_node(context->st, alloc->node_id);

    return !node || nm_state_is(node->status, NM_NODE_DOWN) ||
           nm_state_is(node->status, NM_NODE_DISCONNECTED);
}

/* Lists the allocations before `previous` that can have the data for its replacement.
 * The client chooses among them, because a report of a start can still be on its way. */
static nomad_strings alloc_list_earlier_disks(struct sched_context *context,
                                              const struct nm_alloc *previous)
{
    nomad_strings earlier = { 0 };

    while (earlier.n < JOBSPEC_UNSTARTED_SUCCESSORS_MAX &&
           !jobspec_alloc_has_started(previous) &&
           (previous = store_alloc(context->st, nm_s(previous->previous_allocation)))) {
        ctx_count_work(context, WORK_DECODE);
        nm_strings_push(context->arena, &earlier,
                        nm_arena_str(context->arena, previous->id));
    }
    return earlier;
}

/* Returns the allocation that probably has the data for the replacement of `previous`: an
 * earlier one if the later ones have not started, and could not get the data. */
static const struct nm_alloc *alloc_guess_disk_holder(struct sched_context *context,
                                                      const struct nm_alloc *previous)
{
    while (context->in->can_list_disks && !jobspec_alloc_has_started(previous)) {
        const struct nm_task_group *group = sched_alloc_group(previous);
        const struct nm_alloc *source =
            store_alloc(context->st, nm_s(previous->previous_allocation));

        ctx_count_work(context, WORK_DECODE);
        if (!source || !sched_alloc_terminal(source))
            break;
        if (jobspec_group_passes_disk(group)) {
            bool is_local = nm_streq(source->node_id, previous->node_id);

            /* A local successor can have moved the data, even if its node is lost now. */
            if (is_local && jobspec_alloc_has_started(source))
                break;
            if ((is_local || group->ephemeral_disk->migrate) &&
                !alloc_is_unreachable(context, previous))
                break;
        }
        previous = source;
    }
    return previous;
}

static const char *placement_preferred_node(struct sched_context *context,
                                            const struct reconcile_placement *placement,
                                            const struct nm_task_group *tg)
{
    const struct nm_ephemeral_disk *disk = tg->ephemeral_disk;
    const struct nm_alloc *working = alloc_find_working(context, placement->prev);

    if (working && working->awaits_successor)
        return working->node_id; /* A revert can need its resources. */
    if (placement->prev && disk && disk->sticky)
        return alloc_guess_disk_holder(context, placement->prev)->node_id;
    if (placement->stop && (update_stays_on_node(context, placement->stop, tg) ||
                            alloc_can_hold_predecessor(context, placement->stop)))
        return placement->stop->node_id;
    return NULL;
}

/* Returns the job version that an update of a stored allocation must carry so that the
 * allocation keeps its current version. Returns NULL if that is the plan's version. */
static const struct nm_job *alloc_own_job(const struct sched_context *context,
                                          const char *alloc_id)
{
    const struct nm_alloc *stored = store_alloc(context->st, alloc_id);
    const struct nm_job *job = stored ? stored->job : NULL;

    if (job && context->job && job->version == context->job->version &&
        job->create_index == context->job->create_index)
        return NULL;
    return job;
}

/* Removes the stop of a failed allocation from the plan if no node was found for its
 * replacement. The evaluation that finds a node later needs the allocation's reschedule
 * attempts, delay and disk (docs/internals/scheduling.md, "Rescheduling"). */
static void placement_postpone(struct sched_context *context,
                               const struct reconcile_placement *placement)
{
    struct nm_reschedule_tracker *tracker;
    struct nm_alloc *copy;

    if (!placement->reschedule ||
        !nm_state_is(placement->prev->client_status, NM_ALLOC_FAILED))
        return;
    /* A stop for another reason stays, and needs no attempt of the reschedule policy. */
    if (placement->prev_stopped && !nm_empty(placement->prev->desired_description))
        return;
    (void)plan_cancel_stop(
        context, placement->prev); /* false if a part of this plan was applied already */
    if (sched_last_reschedule_failed(placement->prev) &&
        !sched_alloc_server_terminal(placement->prev))
        return; /* an earlier evaluation has stored this already */
    copy = plan_copy_alloc(context, placement->prev);
    tracker = copy->reschedule_tracker ? NM_COPY(context->arena, nm_reschedule_tracker,
                                                 copy->reschedule_tracker)
                                       : NM_NEW(context->arena, nm_reschedule_tracker);
    tracker->last_reschedule = "no placement";
    copy->reschedule_tracker = tracker;
    copy->desired_status = nm_state_text(NM_DESIRED_RUN);
    copy->desired_description = "";
    plan_place_alloc(context, copy, alloc_own_job(context, copy->id), false);
}

/* Links the plan's copy of a disconnecting allocation to its replacement. The FSM sets
 * this link, too, but the copy overwrites it if its node comes later in the plan. */
static void plan_link_disconnecting(struct sched_context *context,
                                    const struct nm_alloc *previous, const char *next_id)
{
    const nm_list *copies;

    if (sched_alloc_terminal(previous) || !alloc_is_unreachable(context, previous))
        return;
    copies = plan_node_list(&context->plan->node_allocation, previous->node_id);
    for (uint32_t i = 0; copies && i < copies->n; i++) {
        struct nm_alloc *copy = copies->v[i];

        if (nm_streq(copy->id, previous->id))
            copy->next_allocation = next_id;
    }
    ctx_count_work(context, copies ? copies->n * WORK_VISIT / 16 : 0);
}

static void placement_commit(struct sched_context *context,
                             const struct reconcile_placement *placement,
                             const struct node_choice *ch, const struct nm_task_group *tg,
                             const struct nm_job *other, const char *deployment)
{
    struct nm_alloc *al = placement_new_alloc(context, placement, ch, tg);

    al->deployment_id = deployment;
    al->is_prefetching =
        placement_postpones_stop(context, placement, tg, context->v->node[ch->slot].node);
    if (placement->prev && jobspec_group_passes_disk(tg) && context->in->can_list_disks &&
        sched_node_client(context->v->node[ch->slot].node) == SCHED_CLIENT_OWN)
        al->earlier_disks = alloc_list_earlier_disks(context, placement->prev);
    if (placement->canary && sched_deployment_active(context->deployment)) {
        al->deployment_status = NM_NEW(context->arena, nm_alloc_deployment_status);
        al->deployment_status->canary = true;
        al->deployment_status->timestamp.sec = NM_TIME_ZERO_SEC;
    }
    if (placement->prev)
        plan_link_disconnecting(context, placement->prev, al->id);
    placement_preempt_victims(context, al, ch);
    volumes_add_claims(context, al, tg, context->v->node[ch->slot].node);
    plan_place_alloc(context, al, other, true);
    queued_set(context, tg->name, queued_get(context, tg->name) - 1);
    context->sched->stats.placed++;
}

void generic_place_replacement(struct sched_context *context, const struct nm_alloc *prev,
                               const struct nm_task_group *tg,
                               const struct node_choice *ch, const char *why)
{
    struct reconcile_placement placement = {
        .name = prev->name, .tg = tg, .prev = prev, .why = why
    };

    queued_set(context, tg->name, queued_get(context, tg->name) + 1);
    placement_commit(context, &placement, ch, tg, NULL, "");
}

/* Limits the failed searches for a node in one group, each of which visits all nodes. */
#define FAILED_SEARCHES_MAX 100

/* Returns true if an instance of the group can find a node although another one has found
 * none, because each instance needs its own volume. */
static bool group_has_instance_volumes(const struct nm_task_group *group)
{
    for (uint32_t i = 0; i < group->volumes.n; i++) {
        const struct nm_volume_request *volume = group->volumes.v[i];

        if (volume->per_alloc || volume->sticky)
            return true;
    }
    return false;
}

static const char *placement_get_version_key(struct sched_context *context,
                                             const struct reconcile_placement *placement)
{
    const struct nm_job *job = placement->job ? placement->job : context->job;

    return nm_arena_printf(context->scratch, "%llu %s", (unsigned long long)job->version,
                           placement->tg->name);
}

/* Returns the group's metric if the same version has found no node, else NULL. Another
 * version has other needs: a canary without a node must not block the working version. */
static struct nm_alloc_metric *
placement_find_failure(struct sched_context *context,
                       const struct reconcile_placement *placement)
{
    if (!context->failed_versions.n)
        return NULL;
    return nm_dict_get(&context->failed_versions,
                       placement_get_version_key(context, placement));
}

static void placement_record_failure(struct sched_context *context,
                                     const struct reconcile_placement *placement,
                                     struct nm_alloc_metric *metric)
{
    metric_add_failure(context, placement->tg, metric);
    nm_dict_put(context->scratch, &context->failed_versions,
                placement_get_version_key(context, placement),
                nm_dict_get(&context->failed, placement->tg->name));
    context->has_failed_older_version |=
        placement->job && placement->job->version != context->job->version;
}

/* Chooses a node. The last resort is the node of a replaced allocation that has not
 * started: its predecessors there keep their resources until it is replaced. */
static bool placement_choose_node(struct sched_context *context,
                                  const struct reconcile_placement *placement,
                                  const struct nm_task_group *group,
                                  struct choice_options *options, struct node_choice *ret)
{
    const struct nm_job *job = placement->job ? placement->job : context->job;
    const struct nm_alloc *replaced = placement->stop;
    bool has_last_resort = replaced &&
                           !nm_streq(nm_s(options->preferred), replaced->node_id) &&
                           alloc_can_hold_predecessor(context, replaced);

    if (selector_choose(selector_get(context, job, group), options, ret))
        return true;
    if (!has_last_resort)
        return false;
    options->preferred = replaced->node_id;
    return selector_choose(selector_get(context, job, group), options, ret);
}

/* Returns true if the allocation was added to the plan. */
static bool placement_try(struct sched_context *context,
                          const struct reconcile_placement *placement)
{
    const struct nm_task_group *tg = placement->tg;
    const struct nm_job *other = placement->job;
    const char *deployment =
        sched_deployment_active(context->deployment) ? context->deployment->id : "";
    struct nm_alloc_metric *failed = placement_find_failure(context, placement);
    struct choice_options options = { .alloc_name = placement->name,
                                      .is_canary = placement->canary,
                                      .preempt = context->preempt };
    bool is_new = placement->adds || context->starts_again;
    struct node_choice ch;

    assert(tg && !sched_job_stopped(context->job));
    if (!pace_begin_placement(context) || (context->withheld && is_new)) {
        placement_postpone(context, placement);
        return false;
    }
    if (failed && (!group_has_instance_volumes(tg) ||
                   failed->coalesced_failures >= FAILED_SEARCHES_MAX)) {
        metric_add_failure(context, tg, failed);
        placement_postpone(context, placement);
        return false;
    }
    if (other) {
        nm_arena_keep(context->arena, nm_arena_of(other));
        tg = sched_group(other, tg->name);
        /* The stored count of a version lacks the allocations of a failover. */
        if (tg->count < placement->tg->count && jobspec_has_failover(context->job)) {
            struct nm_task_group *more = NM_SHALLOW(context->arena, nm_task_group, tg);

            more->count = placement->tg->count;
            tg = more;
        }
        deployment =
            placement->keeps_deployment
                ? nm_arena_str(context->arena, nm_s(placement->prev->deployment_id))
                : "";
    }
    placement_set_penalties(context, placement, &options);
    options.replaces = placement->prev ? placement->prev->id : NULL;
    options.preferred = placement_preferred_node(context, placement, tg);
    if (placement->stop) {
        struct nm_alloc *stopped =
            plan_stop_alloc(context, placement->stop, WHY_UPDATING, "", "");

        /* After a release, the FSM cannot find kept work across an ended successor. */
        stopped->awaits_successor = context->in->can_keep_work && stopped->is_prefetching;
    }
    if (placement_choose_node(context, placement, tg, &options, &ch)) {
        placement_commit(context, placement, &ch, tg, other, deployment);
        context->placed_new = context->placed_new || is_new;
        return true;
    }
    if (placement->stop && !plan_cancel_stop(context, placement->stop))
        assert(!"the stop that was put into the plan is not there");
    placement_record_failure(context, placement, ch.metric);
    placement_postpone(context, placement);
    return false;
}

/* Defers the additional placements that `placement` only counts (want_place.more). If a
 * placement of its version has failed, they wait for the blocked evaluation. Otherwise
 * another evaluation places them. */
static void placement_defer_rest(struct sched_context *context,
                                 const struct reconcile_placement *placement)
{
    if (!placement->more || context->withheld)
        return;
    if (placement_find_failure(context, placement))
        metric_add_untried(context, placement->tg, placement->more);
    else
        context->unfinished = true;
}

/* ---- the plan ---------------------------------------------------------------------- */

/* Adds the reconnected allocations, except those that the plan has stopped as excess. */
static void plan_add_reconnected(struct sched_context *context, const nm_list *l)
{
    for (uint32_t i = 0; i < l->n; i++) {
        struct nm_alloc *alloc = l->v[i];

        if (sched_alloc_terminal(alloc) || view_alloc_is_live(context->v, alloc->id))
            plan_place_alloc(context, alloc, alloc_own_job(context, alloc->id), false);
        ctx_count_work(context, WORK_DECODE);
    }
}

/* Adds in-place updates to the plan. The allocations belong to the new deployment from
 * now on. */
static void plan_add_inplace_updates(struct sched_context *context,
                                     const struct reconciler *reconciler)
{
    const char *id = context->deployment ? context->deployment->id : "";

    for (uint32_t i = 0; i < reconciler->inplace.n; i++) {
        struct nm_alloc *al = reconciler->inplace.v[i];

        if (!nm_streq(al->deployment_id, id)) {
            al->deployment_id = id;
            al->deployment_status = NULL;
        }
        plan_place_alloc(context, al, NULL, false);
        ctx_count_work(context, WORK_DECODE);
    }
}

/* Adds updates that keep the allocation's own job version. */
static void plan_add_with_own_job(struct sched_context *context, const nm_list *l)
{
    for (uint32_t i = 0; i < l->n; i++) {
        struct nm_alloc *al = l->v[i];

        plan_place_alloc(context, al, alloc_own_job(context, al->id), false);
        ctx_count_work(context, WORK_DECODE);
    }
}

static void queued_add_placements(struct sched_context *context,
                                  const struct reconcile_placement *v, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        assert(v[i].tg); /* only groups of the job have placements */
        if (v[i].needs_unplaced)
            continue;
        queued_set(context, v[i].tg->name,
                   queued_get(context, v[i].tg->name) + 1 + v[i].more);
        ctx_count_work(context, WORK_VISIT);
    }
}

static bool reconciler_keeps_live_alloc(const struct reconciler *reconciler)
{
    for (uint32_t i = 0; i < reconciler->groups.n; i++) {
        const struct reconcile_group *group = reconciler->groups.v[i];

        for (size_t k = 0; !group_order_is_closed(group->order) && k < group->n; k++)
            if (group_counts_alloc(group, &group->v[k]) &&
                !sched_alloc_terminal(group->v[k].alloc))
                return true;
    }
    return false;
}

/* Returns true if a later evaluation will reschedule the failed allocation. */
static bool alloc_awaits_attempt(const struct reconcile_group *group,
                                 const struct group_alloc *item)
{
    const struct sched_context *ctx = group->reconciler->context;
    const struct nm_eval *attempt =
        store_eval(ctx->st, nm_s(item->alloc->followup_eval_id));

    return group_counts_alloc(group, item) &&
           ((item->marks & RA_LATER) ||
            (attempt && nm_state_is(attempt->status, NM_EVAL_PENDING) &&
             nm_streq(attempt->triggered_by, "alloc-reschedule") &&
             !nm_streq(attempt->id, ctx->eval->id)));
}

static bool reconciler_awaits_attempt(const struct reconciler *reconciler)
{
    for (uint32_t i = 0; i < reconciler->groups.n; i++) {
        const struct reconcile_group *group = reconciler->groups.v[i];

        for (size_t k = 0; k < group->n; k++)
            if (alloc_awaits_attempt(group, &group->v[k]))
                return true;
    }
    return false;
}

/* Adds the updates that get the slots of instances without a node. */
static void plan_add_unblocked_updates(struct sched_context *context,
                                       const struct reconciler *reconciler)
{
    /* An update frees resources, so it can find a node although its version has not. */
    context->failed_versions = (nm_dict){ 0 };
    for (size_t i = 0; i < reconciler->n_destroy && !ctx_is_canceled(context); i++) {
        const struct reconcile_placement *update = &reconciler->destroy[i];
        struct reconcile_group *group = update->slot_owner;

        if (!update->needs_unplaced || update->needs_unplaced > group->unplaced ||
            context->is_turn_over)
            continue;
        group->desired->ignore--;
        group->desired->destructive_update++;
        queued_set(context, group->name, queued_get(context, group->name) + 1);
        placement_try(context, update);
    }
}

static void plan_build(struct sched_context *context, struct reconciler *reconciler)
{
    bool attempts_wait;

    plan_annotate(context, &reconciler->desired);
    if (reconciler->created || reconciler->has_shrunk)
        context->plan->deployment = reconciler->deployment;
    context->plan->deployment_updates = reconciler->deployment_updates;
    if (reconciler->deployment)
        context->deployment = reconciler->deployment;
    assert(!reconciler->created || reconciler->deployment);
    assert((!reconciler->n_place && !reconciler->n_destroy) ||
           !sched_job_stopped(context->job));
    context->followups = reconciler->followups;
    context->starts_again = context->job && context->job->all_or_nothing &&
                            !reconciler_keeps_live_alloc(reconciler);
    /* With all_or_nothing, allocations that have failed one by one start together. */
    attempts_wait = context->starts_again && reconciler_awaits_attempt(reconciler);
    for (size_t i = 0; i < reconciler->n_stop; i++) {
        const struct planned_stop *stop = &reconciler->stop[i];
        struct nm_alloc *stopped = plan_stop_alloc(context, stop->alloc, stop->why,
                                                   stop->client_status, stop->followup);

        stopped->awaits_successor = stop->awaits_successor;
        ctx_count_work(context, WORK_DECODE);
    }
    plan_add_with_own_job(context, &reconciler->disconnect);
    plan_add_reconnected(context, &reconciler->reconnect);
    plan_add_inplace_updates(context, reconciler);
    for (uint32_t i = 0; context->job && i < context->job->task_groups.n; i++) {
        queued_reset(context, context->job->task_groups.v[i]);
        ctx_count_work(context, WORK_VISIT);
    }
    queued_add_placements(context, reconciler->destroy, reconciler->n_destroy);
    queued_add_placements(context, reconciler->place, reconciler->n_place);
    for (size_t i = 0; i < reconciler->n_destroy && !ctx_is_canceled(context); i++) {
        const struct reconcile_placement *update = &reconciler->destroy[i];

        if (update->needs_unplaced)
            continue;
        /* The record of a later attempt would undo the stop of a failed allocation. */
        if (placement_try(context, update) && sched_alloc_terminal(update->stop))
            reconciler_remove_attempt(reconciler, update->stop);
    }
    plan_add_with_own_job(context, &reconciler->attributes);
    for (size_t i = 0; i < reconciler->n_place && !ctx_is_canceled(context); i++) {
        const struct reconcile_placement *placement = &reconciler->place[i];

        if (attempts_wait && placement->reschedule && !placement->forced)
            placement_postpone(context, placement);
        else if (!placement_try(context, placement) && placement->slot_owner)
            placement->slot_owner->unplaced += 1 + placement->more;
        placement_defer_rest(context, placement);
    }
    plan_add_unblocked_updates(context, reconciler);
}

int generic_process(struct sched_context *context, struct nm_error *reterr)
{
    const struct nm_deployment *deployment = NULL;
    struct reconciler reconciler;

    (void)reterr;
    if (!context->batch)
        deployment = store_latest_deployment(context->st, context->eval->namespace,
                                             context->eval->job_id);
    context->deployment = deployment;
    if (deployment)
        nm_arena_keep(context->arena, nm_arena_of(deployment));
    order_decide(context);
    reconcile_job(&reconciler, context, deployment);
    if (!context->in->order_only)
        plan_build(context, &reconciler);
    if (context->withheld)
        context->failed = *context->withheld;
    rebalance_job(&reconciler);
    reconciler_settle_instances(&reconciler);
    dependency_free_all(context);
    if (!context->job) /* the deployments of a deleted job are deleted, too */
        context->deployment = NULL;
    return 0;
}
