/* SPDX-License-Identifier: Apache-2.0 */
/* Checks whether a node has the host volumes that a group requests (spec: jobspec
 * "volume").
 *
 * All jobs can use the volumes of a node's configuration. A dynamic volume, which was
 * created while the cluster runs, has an id, belongs to a namespace and has access modes:
 *
 *   single-node-reader-only     the request must be read-only
 *   single-node-writer          the request must not be read-only
 *   single-node-single-writer   both are possible; one allocation at a time can write
 *   single-node-multi-writer    both are possible
 *
 * A sticky request binds the group to the volumes that it got first: while one of them is
 * not in use, the next allocation can only be placed there. */
#include "sched/node/volumes.h"
#include "sched/reschedule.h"

static bool request_is_for_host_volume(const struct nm_volume_request *request)
{
    return nm_empty(request->type) || nm_streq(request->type, "host");
}

bool sched_request_names_volume(const char *alloc_name,
                                const struct nm_volume_request *request,
                                const char *volume)
{
    size_t n = strlen(nm_s(request->source));
    const char *suffix = strrchr(nm_s(alloc_name), '[');

    if (!request_is_for_host_volume(request))
        return false;
    if (!request->per_alloc)
        return nm_streq(request->source, volume);
    return nm_has_prefix(volume, nm_s(request->source)) &&
           nm_streq(volume + n, nm_s(suffix));
}

static const struct nm_host_volume *host_volume_find(const struct group_request *request,
                                                     const char *id)
{
    struct store_iter it = store_scan(request->st, STORE_BY_HOST_VOLUMES, 2,
                                      request->job->namespace, id, NULL);

    return store_next(&it);
}

/* ---- access modes ------------------------------------------------------------------ */

static const char *request_access_mode(const struct nm_volume_request *request)
{
    if (!nm_empty(request->access_mode))
        return request->access_mode;
    return request->read_only ? "single-node-reader-only" : "single-node-writer";
}

/* Returns true if the volume has exactly the requested capability. A volume without
 * capabilities allows writers on a single node. */
static bool host_volume_has_capability(const struct nm_host_volume *volume,
                                       const struct nm_volume_request *request)
{
    const char *attach =
        nm_empty(request->attachment_mode) ? "file-system" : request->attachment_mode;
    const char *access = request_access_mode(request);

    if (nm_streq(access, "single-node-reader-only") && !request->read_only)
        return false;
    if (nm_streq(access, "single-node-writer") && request->read_only)
        return false;
    for (uint32_t i = 0; i < volume->requested_capabilities.n; i++) {
        const struct nm_host_volume_capability *cap = volume->requested_capabilities.v[i];

        if (nm_streq(cap->access_mode, access) && nm_streq(cap->attachment_mode, attach))
            return true;
    }
    return volume->requested_capabilities.n == 0 &&
           nm_streq(access, "single-node-writer") && nm_streq(attach, "file-system");
}

/* An allocation of a plan has no job pointer, so its job is looked up by ID. */
const struct nm_task_group *alloc_find_group(const struct group_request *request,
                                             const struct store_alloc *row)
{
    const struct nm_job *job = row->job;

    if (!job && nm_streq(row->job_id, request->job->id) &&
        nm_streq(row->namespace, request->job->namespace))
        job = request->job;
    if (!job)
        job = store_job(request->st, row->namespace, row->job_id);
    return job ? sched_group(job, row->task_group) : NULL;
}

static bool alloc_writes_volume(struct group_request *request,
                                const struct store_alloc *row, const char *volume)
{
    const struct nm_task_group *tg = alloc_find_group(request, row);

    for (uint32_t i = 0; tg && i < tg->volumes.n; i++) {
        const struct nm_volume_request *volume_request = tg->volumes.v[i];

        request->volume_work += WORK_VISIT;
        if (!volume_request->read_only &&
            sched_request_names_volume(store_alloc_open(row)->name, volume_request,
                                       volume))
            return true;
    }
    return false;
}

bool replacement_awaits_alloc(const struct group_request *request,
                              const struct nm_node *node, const struct store_alloc *row)
{
    return request->replaces && row->is_terminal &&
           sched_node_client(node) == SCHED_CLIENT_OWN &&
           nm_streq(row->namespace, request->job->namespace) &&
           nm_streq(row->job_id, request->job->id) &&
           nm_streq(store_alloc_open(row)->name, request->alloc_name);
}

static bool host_volume_has_writer(struct group_request *request,
                                   const struct nm_host_volume *volume)
{
    uint32_t slot = view_find_slot(request->v, volume->node_id);
    const struct view_node *node = slot == VIEW_NONE ? NULL : &request->v->node[slot];

    for (uint32_t i = 0; node && i < node->n; i++) {
        const struct store_alloc *row = node->allocs[i];

        if (nm_streq(row->namespace, volume->namespace) &&
            alloc_writes_volume(request, row, volume->name) &&
            !replacement_awaits_alloc(request, node->node, row))
            return true;
    }
    return false;
}

/* ---- sticky requests --------------------------------------------------------------- */

static bool host_volume_is_used_by_group(const struct group_request *request,
                                         const struct nm_host_volume *volume)
{
    uint32_t slot = view_find_slot(request->v, volume->node_id);
    const struct view_node *node = slot == VIEW_NONE ? NULL : &request->v->node[slot];

    for (uint32_t i = 0; node && i < node->n; i++) {
        const struct store_alloc *row = node->allocs[i];

        if (!row->is_terminal && nm_streq(row->job_id, request->job->id) &&
            nm_streq(row->task_group, request->tg->name) &&
            nm_streq(row->namespace, request->job->namespace))
            return true;
    }
    return false;
}

/* The last user of a claimed volume. A later value is closer to the new allocation. */
enum claim_user {
    USER_RETURNS, /* another instance, which will need the volume again */
    USER_NONE,
    USER_OF_GROUP,
    USER_WITH_SAME_NAME,
    USER_PREDECESSOR
};

/* Returns true if batch work has succeeded, or has failed and awaits no later attempt. */
static bool alloc_ends_batch_item(const struct nm_alloc *alloc, const struct nm_job *job)
{
    return nm_streq(job->type, "batch") &&
           (sched_alloc_has_succeeded(alloc) ||
            (sched_alloc_has_failed(alloc) && nm_empty(alloc->followup_eval_id) &&
             !sched_last_reschedule_failed(alloc)));
}

static enum claim_user claim_get_user(const struct group_request *request,
                                      const struct nm_task_group_host_volume_claim *claim)
{
    const struct store_alloc *row =
        store_alloc_record(request->st, nm_s(claim->alloc_id));
    const struct nm_alloc *user;

    if (!row)
        return USER_OF_GROUP;
    if (nm_streq(row->id, request->replaces))
        return USER_PREDECESSOR;
    user = store_alloc_open(row);
    if (nm_streq(user->name, request->alloc_name))
        return USER_WITH_SAME_NAME;
    if (nm_empty(user->next_allocation) && !alloc_ends_batch_item(user, request->job) &&
        (sched_alloc_index(user->name) < request->tg->count ||
         (!sched_alloc_server_terminal(user) && !nm_empty(user->followup_eval_id))))
        return USER_RETURNS;
    return USER_OF_GROUP;
}

/* Returns true if a sticky request can use this volume: the unused volume of the group
 * with the closest user, or, if there is none, a volume without a claim of the group. */
static bool host_volume_is_allowed_for_sticky(struct group_request *request,
                                              const struct nm_host_volume *volume)
{
    struct store_iter it = store_scan(request->st, STORE_VOLUME_CLAIMS_BY_JOB, 2,
                                      request->job->namespace, request->job->id, NULL);
    const struct nm_task_group_host_volume_claim *claim;
    enum claim_user closest = USER_NONE, own = USER_NONE;

    /* These allocations never move, so the claims on other nodes do not bind them. */
    if (nm_streq(request->job->type, "system") ||
        nm_streq(request->job->type, "sysbatch"))
        return !host_volume_is_used_by_group(request, volume);
    while ((claim = store_next(&it)) != NULL) {
        const struct nm_host_volume *host_volume =
            host_volume_find(request, claim->volume_id);

        request->volume_work += WORK_INSPECT;
        if (!host_volume || !nm_streq(claim->task_group_name, request->tg->name) ||
            !nm_streq(claim->volume_name, volume->name))
            continue;
        if (!host_volume_is_used_by_group(request, host_volume)) {
            enum claim_user user = claim_get_user(request, claim);

            if (host_volume == volume)
                own = user;
            closest = NM_MAX(closest, user);
        } else if (host_volume == volume) {
            return false;
        } else if (view_alloc_is_live(request->v, nm_s(claim->alloc_id))) {
            enum claim_user user = claim_get_user(request, claim);

            /* The instance still has its data there, for example while disconnected. */
            if (user >= USER_WITH_SAME_NAME)
                closest = NM_MAX(closest, user);
        }
    }
    return own == closest;
}

/* ---- the check of a node ----------------------------------------------------------- */

static const struct nm_client_host_volume_config *
node_find_host_volume(const struct group_request *request, const struct nm_node *node,
                      const struct nm_volume_request *volume_request)
{
    for (uint32_t i = 0; i < node->host_volumes.n; i++) {
        if (sched_request_names_volume(request->alloc_name, volume_request,
                                       node->host_volumes.k[i]))
            return node->host_volumes.v[i];
    }
    return NULL;
}

static bool node_has_host_volume(struct group_request *request,
                                 const struct nm_node *node,
                                 const struct nm_volume_request *volume_request)
{
    const struct nm_client_host_volume_config *have =
        node_find_host_volume(request, node, volume_request);
    const struct nm_host_volume *volume;

    if (!have || (have->read_only && !volume_request->read_only))
        return false;
    if (nm_empty(have->id) || !request->st)
        return !volume_request->sticky;
    volume = host_volume_find(request, have->id);
    if (!volume || !nm_state_is(volume->state, NM_VOLUME_READY) ||
        !host_volume_has_capability(volume, volume_request))
        return false;
    if (nm_streq(request_access_mode(volume_request), "single-node-single-writer") &&
        !volume_request->read_only && host_volume_has_writer(request, volume))
        return false;
    return !volume_request->sticky || host_volume_is_allowed_for_sticky(request, volume);
}

/* Can pause the evaluation, so the caller must hold no row of the store. */
static void volumes_count_work(struct group_request *request)
{
    uint64_t work = request->volume_work;

    request->volume_work = 0;
    if (request->context)
        ctx_count_work(request->context, work);
}

const char *volumes_check_node(struct group_request *request, const struct nm_node *node)
{
    const char *reason = NULL;
    bool csi = false;

    for (uint32_t i = 0; i < request->tg->volumes.n && !reason; i++) {
        const struct nm_volume_request *volume_request = request->tg->volumes.v[i];

        if (nm_streq(volume_request->type, "csi"))
            csi = true;
        else if (!node_has_host_volume(request, node, volume_request))
            reason = "missing compatible host volumes";
        volumes_count_work(request);
    }
    if (csi && !reason)
        reason = csi_check_node(request, node);
    volumes_count_work(request);
    return reason;
}

bool group_volumes_change(const struct nm_task_group *tg)
{
    for (uint32_t i = 0; i < tg->volumes.n; i++) {
        const struct nm_volume_request *request = tg->volumes.v[i];

        if (request->per_alloc || request->sticky || nm_streq(request->type, "csi") ||
            nm_streq(request->access_mode, "single-node-single-writer"))
            return true;
    }
    return false;
}

bool volumes_are_static(const struct group_request *request)
{
    for (uint32_t i = 0; i < request->tg->volumes.n; i++) {
        const struct nm_volume_request *volume_request = request->tg->volumes.v[i];

        if (nm_map_get(request->v->dynamic_volumes, nm_s(volume_request->source)))
            return false;
    }
    return !request->volumes_change;
}

/* ---- claims ------------------------------------------------------------------------ */

static const struct nm_task_group_host_volume_claim *
volume_claim_find(struct sched_context *context, const struct nm_alloc *alloc,
                  const char *volume_id)
{
    struct store_iter it = store_scan(context->st, STORE_VOLUME_CLAIMS_BY_JOB, 2,
                                      alloc->namespace, alloc->job_id, NULL);
    const struct nm_task_group_host_volume_claim *claim;

    while ((claim = store_next(&it)) != NULL) {
        if (nm_streq(claim->task_group_name, alloc->task_group) &&
            nm_streq(claim->volume_id, volume_id))
            return claim;
    }
    return NULL;
}

void volumes_add_claims(struct sched_context *context, const struct nm_alloc *alloc,
                        const struct nm_task_group *tg, const struct nm_node *node)
{
    assert(nm_streq(alloc->task_group, tg->name) && nm_streq(alloc->node_id, node->id));
    for (uint32_t i = 0; i < tg->volumes.n; i++) {
        const struct nm_volume_request *request = tg->volumes.v[i];
        const struct nm_client_host_volume_config *have =
            request->sticky ? nm_dict_get(&node->host_volumes, request->source) : NULL;
        const struct nm_task_group_host_volume_claim *old;
        struct nm_task_group_host_volume_claim *claim;

        if (!have || nm_empty(have->id))
            continue;
        old = volume_claim_find(context, alloc, have->id);
        claim = NM_NEW(context->arena, nm_task_group_host_volume_claim);
        claim->id = old ? nm_arena_str(context->arena, old->id) : ctx_new_uuid(context);
        claim->namespace = alloc->namespace;
        claim->job_id = alloc->job_id;
        claim->task_group_name = tg->name;
        claim->alloc_id = alloc->id;
        claim->volume_id = nm_arena_str(context->arena, have->id);
        claim->volume_name = nm_arena_str(context->arena, have->name);
        nm_list_push(context->arena, &context->claims, claim);
    }
}
