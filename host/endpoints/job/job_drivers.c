/* SPDX-License-Identifier: Apache-2.0 */
/* Refuses an update that stops running work for a group that cannot start.
 *
 * Usually the node of a replacement checks it, and keeps the old allocation
 * (client/allocation/alloc_prefetch.c). For the updates that stop work without that
 * check, this file runs the scheduler without effect, and lets the chosen nodes check
 * their planned allocations. A group fails if a node rejects it and none accepts it. No
 * group fails if the plan updates all running allocations in place.
 *
 * If the plan lacks a group, the pool must have its drivers, and the present nodes of the
 * job check only the schema of each config. Job.Plan downloads no image. The full check
 * can create containers, so a caller that cannot register the job gets only that of the
 * schema. Only nodes of the job's pool are asked.
 *
 * A group also fails if its task cannot read a variable (job_variables.c), or if it is
 * new and the pool lacks its catalog or secret store.
 *
 * A change of a service reaches all allocations at once, in place. Their nodes therefore
 * try the changed services with the variables and addresses of running allocations. */
#include "acl/acl.h"
#include "base/memory/hash.h"
#include "base/text/strings.h"
#include "endpoints/job/job.h"
#include "jobspec/jobspec.h"
#include "model/job_refusal.h"

#define NODES_PER_GROUP 3
#define ASKED_GROUPS_MAX 32
#define REPEATED_BYTES_MAX (256u << 10)
#define ANSWER_WAIT_NS (5 * NM_SECOND) /* longer than the wait of serve_validate.c */
#define REJECTION_MAX 400              /* bytes; the remedy must fit into the error */

/* One question to several nodes, and their answers. */
struct node_poll {
    nm_list allocs; /* nm_alloc, each for another node; valid as long as plan_arena */
    bool is_accepted;
    const char *rejection; /* or NULL */
};

struct group_check {
    struct nm_task_group *group;
    bool is_planned, changes_services;
    struct node_poll start, services;
};

/* The arena of the call contains this struct and its parts. */
struct update_check {
    struct fiber_task task;
    struct endpoint_call *call;
    struct nm_arena *arena;
    const struct nm_job *old;
    struct nm_job *job; /* as it would be stored */
    /* A short request can cause a huge plan, and many requests can wait for nodes. So the
     * plan has its own arena, which is freed before the scheduler runs again. */
    struct nm_arena *plan_arena;
    struct sched_output output;
    struct group_check *groups; /* one for each group of `job` */
    bool stops_unchecked;       /* false: only the services need a check */
    size_t unanswered;
    void (*done)(struct endpoint_call *call);
};

struct node_question {
    struct update_check *check;
    struct node_poll *poll;
    const char *node_id;
    uint32_t index; /* in call->node_requests */
};

/* ---- updates that need the check --------------------------------------------------- */

static bool lists_are_equal(const struct nomad_schema *schema, const nm_list *left,
                            const nm_list *right)
{
    if (left->n != right->n)
        return false;
    for (uint32_t i = 0; i < left->n; i++)
        if (!nm_equal(schema, left->v[i], right->v[i]))
            return false;
    return true;
}

static bool constraints_are_equal(const nm_list *left, const nm_list *right)
{
    return lists_are_equal(&nm_constraint_schema, left, right);
}

static bool services_use_variables(const nm_list *services)
{
    for (uint32_t i = 0; i < services->n; i++) {
        const struct nm_service *service = services->v[i];

        if (strstr(nm_s(service->name), "${") || strstr(nm_s(service->address), "${") ||
            strstr(nm_s(service->port_label), "${"))
            return true;
    }
    return false;
}

/* An update in place can move `meta` to the tasks, where the services of the group do not
 * see it. */
static bool group_changes_services(const struct nm_task_group *old,
                                   const struct nm_task_group *group, bool changes_meta)
{
    static const struct nm_task none;

    if ((changes_meta || !nm_maps_equal(&old->meta, &group->meta)) &&
        services_use_variables(&group->services))
        return true;
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];
        const struct nm_task *old_task = i < old->tasks.n ? old->tasks.v[i] : &none;

        if (!lists_are_equal(&nm_service_schema, &old_task->services, &task->services))
            return true;
    }
    return !lists_are_equal(&nm_service_schema, &old->services, &group->services);
}

/* Fills in check->groups. Returns true if one of them needs a check of its services. */
static bool check_list_groups(struct update_check *check, const struct nm_job *old,
                              const struct nm_job *job)
{
    _cleanup_(nm_places_done) struct nm_places places = { 0 };
    bool changes_services = false, changes_meta = !nm_maps_equal(&old->meta, &job->meta);

    for (uint32_t i = 0; i < old->task_groups.n; i++)
        nm_places_put(&places, NM_AT(nm_task_group, old->task_groups, i)->name, i);
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        struct nm_task_group *group = job->task_groups.v[i];
        uint32_t at = nm_places_get(&places, group->name);

        check->groups[i].group = group;
        check->groups[i].changes_services =
            at != NM_NOWHERE &&
            (!group->update || jobspec_group_prefetches(job, group)) &&
            group_changes_services(old->task_groups.v[at], group, changes_meta);
        changes_services |= check->groups[i].changes_services;
    }
    return changes_services;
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

    if (!summary)
        return false;
    for (uint32_t i = 0; i < job->task_groups.n; i++)
        nm_places_put(&groups, NM_AT(nm_task_group, job->task_groups, i)->name, i);
    for (uint32_t i = 0; i < summary->summary.n; i++)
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

/* Returns for each group how many allocations a failover adds. The caller frees it. */
static int64_t *job_get_failover_shares(const struct store *store,
                                        const struct nm_job *job)
{
    static const nomad_strings none;
    const struct nm_job_failover *failover =
        store_job_failover(store, job->namespace, job->id);
    int64_t *shares = nm_alloc((job->task_groups.n + 1) * sizeof *shares);

    jobspec_failover_shares(job, failover ? &failover->regions : &none, job->region,
                            shares);
    return shares;
}

/* Returns false for a group that starts nothing, declines the check, or is unchanged and
 * does not run now either. */
static bool group_needs_check(const struct update_check *check,
                              const struct nm_task_group *group, int64_t share)
{
    const struct nm_task_group *was = sched_group(check->old, group->name);
    const struct nm_job_summary *summary =
        store_summary(endpoint_store(check->call), check->job->namespace, check->job->id);
    const struct nm_task_group_summary *allocs =
        summary ? nm_dict_get(&summary->summary, group->name) : NULL;

    if ((!group->count && !share) ||
        (group->update && !jobspec_group_prefetches(check->job, group)))
        return false;
    return !was || (allocs && allocs->running) ||
           !nm_equal(&nm_task_group_schema, was, group);
}

/* ---- choice of the nodes ----------------------------------------------------------- */

/* Returns true if the node can be asked in addition to the nodes of `allocs`. */
static bool check_can_add_node(const struct update_check *check, const nm_list *allocs,
                               const char *node_id)
{
    const struct nm_node *node;

    if (allocs->n == NODES_PER_GROUP)
        return false;
    for (uint32_t i = 0; i < allocs->n; i++)
        if (nm_streq(NM_AT(nm_alloc, *allocs, i)->node_id, node_id))
            return false;
    node = store_node(endpoint_store(check->call), node_id);
    return sched_node_client(node) == SCHED_CLIENT_OWN && sched_node_ready(node) &&
           (nm_streq(check->job->node_pool, "all") ||
            nm_streq(check->job->node_pool, node->node_pool));
}

static void poll_offer_alloc(struct update_check *check, struct node_poll *poll,
                             struct nm_alloc *alloc)
{
    if (check_can_add_node(check, &poll->allocs, alloc->node_id))
        nm_list_push(check->arena, &poll->allocs, alloc);
}

/* Gives each group its first allocations of the plan. Returns the number of running
 * allocations that the plan updates in place. */
static int64_t check_read_plan(struct update_check *check, const struct nm_plan *plan)
{
    _cleanup_(nm_places_done) struct nm_places places = { 0 };
    int64_t kept_count = 0;

    for (uint32_t i = 0; i < check->job->task_groups.n; i++)
        nm_places_put(&places, check->groups[i].group->name, i);
    for (uint32_t i = 0; i < plan->node_allocation.n; i++) {
        for (uint32_t k = 0; k < plan->node_allocation.v[i].n; k++) {
            struct nm_alloc *alloc = plan->node_allocation.v[i].v[k];
            uint32_t at = nm_places_get(&places, alloc->task_group);

            if (at == NM_NOWHERE || (alloc->job && alloc->job != check->job))
                continue;
            check->groups[at].is_planned = true;
            /* An update in place shows that the group can start. */
            if (nm_state_is(alloc->client_status, NM_ALLOC_RUNNING)) {
                check->groups[at].start.is_accepted = true;
                kept_count++;
                if (check->groups[at].changes_services)
                    poll_offer_alloc(check, &check->groups[at].services, alloc);
            }
            if (!alloc->create_index)
                poll_offer_alloc(check, &check->groups[at].start, alloc);
        }
    }
    return kept_count;
}

static int64_t job_count_running(const struct store *store, const struct nm_job *job)
{
    const struct nm_job_summary *summary = store_summary(store, job->namespace, job->id);
    int64_t count = 0;

    for (uint32_t i = 0; summary && i < summary->summary.n; i++)
        count += ((const struct nm_task_group_summary *)summary->summary.v[i])->running;
    return count;
}

/* Returns allocations without resources for the first nodes that run the job. */
static nm_list check_list_present_nodes(struct update_check *check)
{
    const struct nm_job *job = check->job;
    struct store_iter rows =
        store_allocs_by_job(endpoint_store(check->call), job->namespace, job->id);
    const struct store_alloc *row;
    nm_list allocs = { 0 };

    while (allocs.n < NODES_PER_GROUP && (row = store_next_alloc(&rows)) != NULL) {
        struct nm_alloc *alloc;

        if (row->is_client_terminal || !check_can_add_node(check, &allocs, row->node_id))
            continue;
        alloc = NM_NEW(check->arena, nm_alloc);
        alloc->id = endpoint_new_uuid(check->call);
        alloc->node_id = nm_arena_str(check->arena, row->node_id);
        nm_list_push(check->arena, &allocs, alloc);
    }
    return allocs;
}

static struct store_iter pool_list_nodes(const struct store *store, const char *pool)
{
    return nm_streq(pool, "all") ? store_nodes(store, NULL)
                                 : store_nodes_by_pool(store, pool);
}

/* Returns true if the pool has nodes, and none has the task's driver, healthy or not. */
static bool pool_lacks_driver(const struct store *store, const char *pool,
                              const struct nm_task *task)
{
    struct store_iter nodes = pool_list_nodes(store, pool);
    const struct nm_node *node;
    bool has_nodes = false;

    while ((node = store_next(&nodes)) != NULL) {
        const struct nm_driver_info *info = nm_dict_get(&node->drivers, task->driver);

        if ((info && info->detected) || !sched_find_faulty_driver(node, task, NULL))
            return false;
        has_nodes = true;
    }
    return has_nodes;
}

/* Returns a rejection or NULL. `found` collects the drivers that need no new search. */
static const char *group_check_drivers(const struct update_check *check,
                                       const struct nm_task_group *group,
                                       struct nm_places *found)
{
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];

        /* The node chooses the driver of a proxy. */
        if (!nm_empty(task->kind) || nm_places_get(found, task->driver) != NM_NOWHERE)
            continue;
        if (pool_lacks_driver(endpoint_store(check->call), check->job->node_pool, task))
            return nm_arena_printf(check->arena,
                                   "no node of the pool \"%s\" has the driver \"%.64s\"",
                                   check->job->node_pool, task->driver);
        nm_places_put(found, task->driver, 0);
    }
    return NULL;
}

/* Returns true if the pool has nodes, and none has the attribute. */
static bool pool_lacks_attribute(const struct store *store, const char *pool,
                                 const char *name)
{
    struct store_iter nodes = pool_list_nodes(store, pool);
    const struct nm_node *node;
    bool has_nodes = false;

    while ((node = store_next(&nodes)) != NULL) {
        if (nm_map_value(&node->attributes, name))
            return false;
        has_nodes = true;
    }
    return has_nodes;
}

static const char *constraints_check_providers(const struct update_check *check,
                                               const nm_list *constraints,
                                               struct nm_places *found)
{
    static const char prefix[] = "${attr.";

    for (uint32_t i = 0; i < constraints->n; i++) {
        const struct nm_constraint *constraint = constraints->v[i];
        const char *target = nm_s(constraint->l_target);
        _cleanup_free_ char *name = NULL;

        if (!nm_has_prefix(target, prefix) || !nm_has_suffix(target, "}") ||
            nm_places_get(found, target) != NM_NOWHERE ||
            (!nm_streq(constraint->operand, "is_set") &&
             !nm_streq(constraint->operand, "semver")))
            continue;
        name = nm_strdup(target + strlen(prefix));
        name[strlen(name) - 1] = '\0';
        if (!jobspec_attribute_describes_provider(name))
            continue;
        if (pool_lacks_attribute(endpoint_store(check->call), check->job->node_pool,
                                 name))
            return nm_arena_printf(
                check->arena,
                "no node of the pool \"%s\" has the provider of a "
                "service or secret (attribute \"%.128s\"); set another "
                "provider, or add it to a node",
                check->job->node_pool, name);
        nm_places_put(found, target, 0);
    }
    return NULL;
}

/* Returns the reason if the pool lacks a catalog or secret store of the group, or NULL.
 * The implied constraints name these providers. `found` caches those that exist. */
static const char *group_check_providers(const struct update_check *check,
                                         const struct nm_task_group *group,
                                         struct nm_places *found)
{
    const char *reason = constraints_check_providers(check, &group->constraints, found);

    for (uint32_t i = 0; i < group->tasks.n && !reason; i++)
        reason = constraints_check_providers(
            check, &NM_AT(nm_task, group->tasks, i)->constraints, found);
    return reason;
}

/* ---- stops without a successor ----------------------------------------------------- */

/* Returns true if the allocation runs, or keeps a stopped predecessor running. */
static bool alloc_holds_running_work(const struct store *store,
                                     const struct nm_alloc *alloc)
{
    while (!nm_state_is(alloc->client_status, NM_ALLOC_RUNNING)) {
        if (!nm_state_is(alloc->client_status, NM_ALLOC_PENDING) &&
            !alloc->awaits_successor)
            return false;
        alloc = store_alloc(store, nm_s(alloc->previous_allocation));
        if (!alloc || !sched_alloc_server_terminal(alloc))
            return false;
    }
    return true;
}

static int64_t plan_count_running_stops(const struct store *store,
                                        const struct nm_plan *plan)
{
    int64_t count = 0;

    for (uint32_t i = 0; i < plan->node_update.n; i++)
        for (uint32_t k = 0; k < plan->node_update.v[i].n; k++)
            count += alloc_holds_running_work(store, plan->node_update.v[i].v[k]);
    return count;
}

/* Returns true if a job asks for allocations, and would lose all. */
static bool job_loses_all_allocs(const struct store *store, const struct nm_job *job,
                                 const struct sched_output *output)
{
    _cleanup_free_ int64_t *shares = job_get_failover_shares(store, job);
    bool has_count = false;

    for (uint32_t i = 0; i < job->task_groups.n; i++)
        has_count |= NM_AT(nm_task_group, job->task_groups, i)->count > 0 || shares[i];
    return has_count && !output->order && !output->placed.n &&
           plan_count_running_stops(store, output->plan) >= job_count_running(store, job);
}

void job_warn_of_stops(struct endpoint_call *call, const struct nm_job *job,
                       const struct sched_output *output)
{
    int64_t stop_count =
        output->plan ? plan_count_running_stops(endpoint_store(call), output->plan) : 0;
    const char *cause =
        "new ones find no node; check datacenters, node_pool, constraints and resources";

    if (job->stop || stop_count <= (int64_t)output->placed.n)
        return;
    if (!output->eval->failed_tg_allocs.n) {
        if (!job_loses_all_allocs(endpoint_store(call), job, output))
            return;
        /* The scheduler reports no failure if a system job has no nodes. */
        if (!nm_has_prefix(job->type, "sys"))
            cause = "it starts no new one yet; if earlier ones have failed, run `nomad "
                    "job eval -force-reschedule` afterwards";
    }
    nm_strings_push(
        call->arena, &call->job_admission->warnings,
        nm_arena_printf(call->arena,
                        "the update stops running allocations (%lld) although %s",
                        (long long)stop_count, cause));
}

/* ---- questions and answers --------------------------------------------------------- */

/* Fails the call, and returns false, if a node has rejected and none has accepted. */
static bool poll_passes(struct update_check *check, const struct group_check *group,
                        const struct node_poll *poll)
{
    struct endpoint_call *call = check->call;
    bool is_start = poll == &group->start;
    const char *action = is_start ? "start" : "register its services";

    if (!poll->rejection)
        return true;
    if (poll->is_accepted) {
        nm_strings_push(call->arena, &call->job_admission->warnings,
                        nm_arena_printf(call->arena,
                                        "group \"%.64s\" cannot %s on some nodes: %s",
                                        group->group->name, action, poll->rejection));
        return true;
    }
    endpoint_fail_http(
        call, 400,
        "%s, but group \"%.64s\" cannot %s: %s%s To send the update anyway, stop the job "
        "first%s",
        is_start ? NM_REFUSAL_OF_UPDATE : NM_REFUSAL_OF_SERVICES, group->group->name,
        action, poll->rejection,
        strchr(".?!", poll->rejection[strlen(poll->rejection) - 1]) ? "" : ".",
        nm_has_suffix(check->job->type, "batch")
            ? ""
            : ", or write update { prefetch = false }");
    return false;
}

static void check_finish(void *arg)
{
    struct update_check *check = arg;
    struct endpoint_call *call = check->call;

    env_timer_cancel(server_env(call->server), &call->timer);
    endpoint_cancel_node_requests(call);
    for (uint32_t i = 0; i < check->job->task_groups.n; i++) {
        const struct group_check *group = &check->groups[i];

        if (!poll_passes(check, group, &group->start) ||
            !poll_passes(check, group, &group->services))
            return;
    }
    check->done(call);
}

const char *job_format_rejection(struct nm_arena *arena, const char *node_id,
                                 const char *answer)
{
    char *text =
        nm_arena_printf(arena, "node %.8s rejects %.*s", node_id, REJECTION_MAX, answer);

    /* A node must not control the terminal of the submitter. */
    for (char *at = text; *at; at++)
        if (*at < ' ' || *at > '~')
            *at = '?';
    return text;
}

static void question_on_answer(const struct nm_error *error, void *response, void *arg)
{
    struct node_question *question = arg;
    struct update_check *check = question->check;
    const struct nm_string_response *answer = response;

    check->call->node_requests.v[question->index] = NULL;
    if (!error && nm_empty(answer->value)) {
        question->poll->is_accepted = true;
    } else if (!error) {
        question->poll->rejection =
            job_format_rejection(check->arena, question->node_id, answer->value);
    }
    if (--check->unanswered == 0)
        check_finish(check);
}

/* Returns false for a caller that can only plan the job. */
static bool check_has_full_rights(const struct update_check *check)
{
    return check->call->rpc->method->id != RPC_job_plan ||
           endpoint_may(check->call, check->job->namespace,
                        ACL_BIT(ACL_NS_SUBMIT_JOB) | ACL_BIT(ACL_NS_REGISTER_JOB));
}

static void question_send(struct update_check *check, struct nm_task_group *group,
                          struct node_poll *poll, const struct nm_alloc *planned)
{
    struct endpoint_call *call = check->call;
    struct node_question *question = NM_GET(call->arena, struct node_question);
    struct nm_alloc_update_request *request =
        NM_NEW(call->arena, nm_alloc_update_request);
    struct nm_alloc *alloc = NM_SHALLOW(check->plan_arena, nm_alloc, planned);
    struct rpc_pending *pending;

    alloc->task_group = group->name;
    alloc->metrics = NULL;
    alloc->job = NULL;
    alloc = NM_COPY(call->arena, nm_alloc, alloc);
    alloc->job = NM_SHALLOW(call->arena, nm_job, check->job);
    alloc->job->task_groups = (nm_list){ 0 };
    nm_list_push(call->arena, &alloc->job->task_groups, group);
    alloc->is_prefetching = call->rpc->method->id != RPC_job_plan;
    /* An older node takes an existing allocation for a planned one. */
    if (!check_has_full_rights(check) || alloc->create_index)
        alloc->allocated_resources = NULL;
    nm_list_push(call->arena, &request->alloc, alloc);
    *question =
        (struct node_question){ check, poll, alloc->node_id, call->node_requests.n };
    pending =
        rpc_call_node(server_rpc(call->server), alloc->node_id, RPC_allocations_validate,
                      request, question_on_answer, question);
    nm_list_push(call->arena, &call->node_requests, pending);
    check->unanswered += pending != NULL;
}

/* Each question repeats the settings of the job, so large ones allow fewer groups. */
static size_t check_get_group_limit(const struct update_check *check)
{
    _cleanup_(nm_buf_done) struct nm_buf bytes = { 0 };
    struct nm_job *settings = NM_SHALLOW(check->arena, nm_job, check->job);

    settings->task_groups = (nm_list){ 0 };
    nm_msgpack_encode(&nm_job_schema, settings, &bytes);
    if (bytes.n > REPEATED_BYTES_MAX)
        return 1;
    return NM_MIN(REPEATED_BYTES_MAX / bytes.n, (size_t)ASKED_GROUPS_MAX);
}

/* Sends the questions of at most `limit` groups. */
static void check_ask_about_starts(struct update_check *check, size_t limit)
{
    _cleanup_(nm_places_done) struct nm_places drivers = { 0 }, providers = { 0 };
    _cleanup_free_ int64_t *shares =
        job_get_failover_shares(endpoint_store(check->call), check->job);
    nm_list present = check_list_present_nodes(check);
    size_t asked = 0, variable_work = 0;

    for (uint32_t i = 0; i < check->job->task_groups.n && asked < limit; i++) {
        struct nm_task_group *group = check->groups[i].group;
        struct node_poll *poll = &check->groups[i].start;

        if (poll->is_accepted || !group_needs_check(check, group, shares[i]))
            continue;
        if (!check->groups[i].is_planned) {
            poll->rejection = group_check_drivers(check, group, &drivers);
            if (!poll->rejection && !sched_group(check->old, group->name))
                poll->rejection = group_check_providers(check, group, &providers);
            poll->allocs = present;
        }
        if (!poll->rejection)
            poll->rejection =
                job_find_denied_variable(check->call, check->job, group, &variable_work);
        if (poll->rejection)
            return;
        for (uint32_t k = 0; k < poll->allocs.n; k++)
            question_send(check, group, poll, poll->allocs.v[k]);
        asked += poll->allocs.n > 0;
    }
}

static void check_ask_about_services(struct update_check *check, size_t limit)
{
    size_t asked = 0;

    for (uint32_t i = 0; i < check->job->task_groups.n && asked < limit; i++) {
        struct node_poll *poll = &check->groups[i].services;

        for (uint32_t k = 0; k < poll->allocs.n; k++)
            question_send(check, check->groups[i].group, poll, poll->allocs.v[k]);
        asked += poll->allocs.n > 0;
    }
}

static void check_ask_nodes(struct update_check *check)
{
    const struct nm_plan *plan = check->output.plan;
    int64_t kept_count = plan ? check_read_plan(check, plan) : 0;
    size_t limit = check_get_group_limit(check);
    /* A plan without stops proves nothing, because a stop can wait for its successor. */
    bool keeps_all =
        plan && !plan->node_update.n &&
        kept_count >= job_count_running(endpoint_store(check->call), check->job);

    if (check->stops_unchecked && !keeps_all)
        check_ask_about_starts(check, limit);
    /* The answers depend on the variables of running tasks. */
    if (check_has_full_rights(check))
        check_ask_about_services(check, limit);
}

static void check_run_scheduler(struct fiber_task *task, const struct sched_pace *pace)
{
    struct update_check *check = NM_CONTAINER(task, struct update_check, task);

    if (check->call->answered ||
        job_schedule_dry(check->call, check->job, check->job->job_modify_index, pace,
                         check->plan_arena, &check->output, NM_UNREAD) < 0)
        check->output.plan = NULL;
}

static void check_on_scheduled(struct fiber_task *task)
{
    struct update_check *check = NM_CONTAINER(task, struct update_check, task);
    struct endpoint_call *call = check->call;

    /* The call is already answered if the server has stopped meanwhile. */
    if (!call->answered) {
        /* Job.Plan uses its own plan. */
        if (check->stops_unchecked && call->rpc->method->id != RPC_job_plan)
            job_warn_of_stops(call, check->job, &check->output);
        check_ask_nodes(check);
    }
    nm_arena_unref(nm_take(&check->plan_arena));
    if (check->unanswered)
        env_timer(server_env(call->server), &call->timer, ANSWER_WAIT_NS, check_finish,
                  check);
    else if (!call->answered)
        check_finish(check);
    nm_arena_unref(check->arena);
}

void job_check_drivers(struct endpoint_call *call, const struct nm_job *job,
                       void (*done)(struct endpoint_call *call))
{
    const struct nm_job *old = store_job(endpoint_store(call), job->namespace, job->id);
    struct update_check *check;
    bool changes_services;

    if (!old || old->stop || job->stop || !job_count_running(endpoint_store(call), old)) {
        done(call);
        return;
    }
    check = NM_GET(call->arena, struct update_check);
    *check = (struct update_check){
        .task = { .run = check_run_scheduler,
                  .done = check_on_scheduled,
                  .namespace = job->namespace },
        .call = call,
        .groups = NM_GET_N(call->arena, job->task_groups.n, struct group_check),
        .stops_unchecked = update_stops_unchecked(endpoint_store(call), old, job),
        .done = done,
    };
    changes_services = check_list_groups(check, old, job);
    if (!check->stops_unchecked && !changes_services) {
        done(call);
        return;
    }
    check->arena = nm_arena_ref(call->arena);
    check->plan_arena = nm_arena_new();
    check->old = endpoint_keep(call, old);
    check->job = NM_SHALLOW(call->arena, nm_job, job);
    job_set_next_version(check->job, old);
    if (fiber_queue_run(server_fiber_queue(call->server), &check->task))
        check_on_scheduled(&check->task);
}
