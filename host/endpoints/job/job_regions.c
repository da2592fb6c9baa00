/* SPDX-License-Identifier: Apache-2.0 */
/* Registers and stops jobs that run in several regions, for the RPC methods Job.*.
 *
 *   Register -> ask all other regions whether they accept the job, and for its next
 *               version; if one refuses or is unreachable, the call fails without changes
 *            -> one log entry here: the job, its evaluation and the request (a rollout)
 *            -> server/deployment/rollout.c registers the job in the other regions; the
 *               call is answered when all have it
 *
 * The caller's token is checked in every region before anything changes; if a region has
 * failed over, the token must be global instead. Later requests are sent by servers with
 * their own identity. Each region admits its own job. */
#include "base/memory/hash.h"
#include "endpoints/access/author.h"
#include "endpoints/call_memory.h"
#include "endpoints/job/rollout.h"

/* ---- regions of a job -------------------------------------------------------------- */
bool job_forward_to_its_region(struct endpoint_call *call, const struct nm_job *job)
{
    if (!jobspec_is_multiregion(job) ||
        jobspec_region_at(job, server_region(call->server)) < job->multiregion->regions.n)
        return false;
    endpoint_forward_to_region(
        call, NM_AT(nm_multiregion_region, job->multiregion->regions, 0)->name);
    return true;
}

bool job_is_regional_copy(struct endpoint_call *call, const struct nm_job *job)
{
    const struct nm_job *stored;

    if (!jobspec_is_multiregion(job))
        return false;
    stored = store_job(endpoint_store(call), endpoint_ns(call), nm_s(job->id));
    return jobspec_is_multiregion(stored) && job->create_index == stored->create_index;
}

static bool multiregion_has_same_counts(const struct nm_multiregion *left,
                                        const struct nm_multiregion *right)
{
    if (left->regions.n != right->regions.n || !left->failover != !right->failover)
        return false;
    for (uint32_t i = 0; i < left->regions.n; i++) {
        const struct nm_multiregion_region *region = left->regions.v[i];
        const struct nm_multiregion_region *other = right->regions.v[i];

        if (!nm_streq(region->name, other->name) || region->count != other->count)
            return false;
    }
    return true;
}

bool job_check_regional_copy(struct endpoint_call *call, const struct nm_job *job)
{
    const struct nm_job *stored =
        store_job(endpoint_store(call), endpoint_ns(call), nm_s(job->id));
    const struct nm_deployment *deployment =
        store_latest_deployment(endpoint_store(call), stored->namespace, stored->id);
    const char *reason = NULL;

    /* No other region checks the copy, but a failover would run these counts. */
    if (!multiregion_has_same_counts(job->multiregion, stored->multiregion))
        reason = "cannot change the regions, their counts or the failover";
    /* The other regions would wait for the canceled deployment without end. */
    else if (deployment && deployment->is_multiregion &&
             fsm_deployment_is_active(deployment) &&
             deployment->job_create_index == stored->create_index &&
             (uint64_t)deployment->job_version == stored->version)
        reason = "must wait for the active deployment of all regions";
    if (!reason) {
        nm_strings_push(
            call->arena, &call->warnings,
            nm_arena_printf(call->arena,
                            "Only region \"%s\" changes, because the job was "
                            "read from it. To change all regions, run the job file.",
                            server_region(call->server)));
        return true;
    }
    endpoint_fail_http(call, 400,
                       "the job was read from region \"%s\", so it %s. To change all "
                       "regions, run the job file",
                       server_region(call->server), reason);
    return false;
}

/* Returns each name once, because each region gets a copy of the job. */
static nomad_strings job_get_other_regions(struct endpoint_call *call,
                                           const struct nm_job *job)
{
    const nm_list *l = &job->multiregion->regions;
    nomad_strings others = { 0 };
    struct nm_places seen = { 0 };

    nm_places_insert(&seen, server_region(call->server));
    for (uint32_t i = 0; i < l->n; i++)
        if (nm_places_insert(&seen, NM_AT(nm_multiregion_region, *l, i)->name))
            nm_strings_push(call->arena, &others,
                            NM_AT(nm_multiregion_region, *l, i)->name);
    nm_places_done(&seen);
    return others;
}

static bool caller_is_valid_in_all_regions(const struct endpoint_call *call)
{
    return !server_get_options(call->server)->acl_enabled ||
           (call->caller.token && call->caller.token->global);
}

/* Removes from `regions` each unreachable region for which the job has failed over to the
 * other regions. Such a region gets the new version when it is reachable again, and never
 * sees the token. Returns -NM_EDENIED if it would not accept this token. */
static int regions_remove_replaced(struct endpoint_call *call, const struct nm_job *job,
                                   nomad_strings *regions, struct nm_error *reterr)
{
    const struct nm_job_failover *failover =
        store_job_failover(endpoint_store(call), endpoint_ns(call), job->id);
    uint32_t n = 0;

    for (uint32_t i = 0; i < regions->n; i++) {
        const struct nm_region_outage *outage =
            store_region_outage(endpoint_store(call), regions->v[i]);
        uint32_t k = 0;

        while (failover && k < failover->regions.n &&
               strcmp(failover->regions.v[k], regions->v[i]))
            k++;
        if (!failover || k == failover->regions.n || !outage || outage->back) {
            regions->v[n++] = regions->v[i];
            continue;
        }
        if (!caller_is_valid_in_all_regions(call))
            return nm_fail(reterr, -NM_EDENIED,
                           "%s: the job also runs in region \"%s\". Use a global token",
                           nm_code_text(NM_EDENIED), regions->v[i]);
        nm_strings_push(call->arena, &call->warnings,
                        nm_arena_printf(call->arena,
                                        "Region \"%s\" is unreachable. It gets this "
                                        "version when it is back.",
                                        regions->v[i]));
    }
    regions->n = n;
    return 0;
}

/* ---- Register ---------------------------------------------------------------------- */
static struct nm_rollout *rollout_new(struct endpoint_call *call,
                                      const struct nm_job_register_request *in,
                                      uint64_t version)
{
    struct nm_job_register_request *kept =
        NM_SHALLOW(call->arena, nm_job_register_request, in);
    struct nm_rollout *rollout = NM_NEW(call->arena, nm_rollout);
    struct nm_buf bytes = { 0 };

    kept->opt = (struct nm_write_options){ .region = "",
                                           .namespace = endpoint_ns(call),
                                           .auth_token = "",
                                           .idempotency_token = "" };
    kept->enforce_index = false; /* the index is valid only in this region */
    kept->job = NM_SHALLOW(call->arena, nm_job, in->job);
    job_set_author(call, kept->job, in->job);
    nm_msgpack_encode(&nm_job_register_request_schema, kept, &bytes);
    rollout->namespace = endpoint_ns(call);
    rollout->job_id = in->job->id;
    rollout->version = version;
    rollout->id = endpoint_new_uuid(call);
    rollout->origin =
        (nm_bytes){ (uint32_t)bytes.n, nm_arena_mem(call->arena, bytes.p, bytes.n) };
    nm_buf_done(&bytes);
    return rollout;
}

static void region_fail_call(struct endpoint_call *call,
                             const struct endpoint_region *region)
{
    struct nm_error error = region->error;

    if (error.code != -NM_ENOREGION && error.code != -NM_EDENIED)
        snprintf(error.what, sizeof error.what, "region \"%s\": %.2000s", region->name,
                 region->error.what);
    endpoint_fail(call, &error);
}

struct multiregion_preview {
    const struct nm_job_register_request *in;
    uint64_t version; /* highest version of the other regions */
    bool changes, has_failed;
};

static void multiregion_on_local_preview(struct endpoint_call *call,
                                         const struct job_trial *trial)
{
    const struct multiregion_preview *preview = call->state;
    uint64_t version = NM_MAX(trial->version, preview->version);
    bool changes = trial->changes || preview->changes ||
                   (call->reverted_version && (trial->has_failed || preview->has_failed));

    job_register_in_region(call, preview->in,
                           changes ? rollout_new(call, preview->in, version) : NULL);
}

static void multiregion_on_previews(struct endpoint_call *call,
                                    const struct endpoint_region *v, size_t n)
{
    struct multiregion_preview *preview = call->state;

    for (size_t i = 0; i < n; i++)
        if (!v[i].resp) {
            region_fail_call(call, &v[i]);
            return;
        }
    for (size_t i = 0; i < n; i++) {
        const struct nm_rollout_prepare_response *response = v[i].resp;

        preview->version = NM_MAX(preview->version, response->version);
        preview->changes = preview->changes || response->changes;
        preview->has_failed = preview->has_failed || response->has_failed;
    }
    job_preview_registration(call, preview->in, multiregion_on_local_preview);
}

void job_register_in_all_regions(struct endpoint_call *call,
                                 const struct nm_job_register_request *in)
{
    struct nm_job_register_request *req =
        NM_SHALLOW(call->arena, nm_job_register_request, in);
    nomad_strings others = job_get_other_regions(call, in->job);
    struct multiregion_preview *preview = NM_GET(call->arena, struct multiregion_preview);
    struct nm_error error = { 0 };

    if (in->job->stop && others.n) {
        endpoint_fail_http(call, 400,
                           "a job for several regions cannot be registered with Stop: "
                           "use 'nomad job stop -global'");
        return;
    }
    if (jobspec_check_growth(in->job, &error) < 0 ||
        regions_remove_replaced(call, in->job, &others, &error) < 0) {
        endpoint_fail(call, &error);
        return;
    }
    preview->in = in;
    req->enforce_index = false;
    req->opt.namespace = endpoint_ns(call);
    req->opt.auth_token = call->write_options->auth_token;
    call->state = preview;
    if (others.n)
        endpoint_call_regions(call, &others, RPC_rollout_prepare, req,
                              multiregion_on_previews);
    else
        multiregion_on_previews(call, NULL, 0);
}

static void rollout_prepare_on_preview(struct endpoint_call *call,
                                       const struct job_trial *trial)
{
    struct nm_rollout_prepare_response *response = call->resp;

    response->version = trial->version;
    response->changes = trial->changes;
    response->has_failed = trial->has_failed;
    if (job_check_registration_enabled(call))
        job_check_drivers(call, trial->admission.result.job, endpoint_reply);
}

static void rollout_prepare(struct endpoint_call *call)
{
    job_preview_registration(call, call->req, rollout_prepare_on_preview);
}

static struct nm_job_register_request *
rollout_decode_request(struct endpoint_call *call, const struct nm_rollout *rollout,
                       struct nm_error *error)
{
    struct nm_job_register_request *req = NM_NEW(call->arena, nm_job_register_request);

    if (nm_msgpack_decode(&nm_job_register_request_schema, req, rollout->origin.p,
                          rollout->origin.n, call->arena, error) < 0)
        return NULL;
    return req;
}

/* Registers a job here on behalf of the region that received it from the caller. */
static void rollout_register(struct endpoint_call *call)
{
    const struct nm_rollout *rollout =
        ((const struct nm_rollout_register_request *)call->req)->rollout;
    const struct nm_rollout *same =
        rollout ? store_rollout(endpoint_store(call), rollout->namespace, rollout->job_id,
                                rollout->version)
                : NULL;
    struct nm_job_register_request *req;
    struct nm_error error = { 0 };

    if (!rollout) {
        endpoint_fail_http(call, 400, "missing rollout");
        return;
    }
    if ((same && nm_streq(same->id, rollout->id)) ||
        rollout_was_deleted(endpoint_store(call), rollout->namespace, rollout->id)) {
        endpoint_reply(call);
        return;
    }
    if (!server_cluster_speaks(call->server, SERVER_SPEAKS_ACCEPTED_BY)) {
        struct nm_rollout *older = NM_SHALLOW(call->arena, nm_rollout, rollout);

        older->accepted_by = (nomad_strings){ 0 };
        rollout = older;
    }
    req = rollout_decode_request(call, rollout, &error);
    if (req && req->job)
        job_register_in_region(call, req, rollout);
    else
        endpoint_fail(call, &error);
}

struct nm_job_register_request *job_get_multiregion_request(struct endpoint_call *call,
                                                            const struct nm_job *version)
{
    const struct nm_rollout *rollout = store_rollout(
        endpoint_store(call), version->namespace, version->id, version->version);

    return rollout ? rollout_decode_request(call, rollout, NM_UNREAD) : NULL;
}

/* ---- Deregister, -global ----------------------------------------------------------- */
struct regions_stop_request {
    void (*go)(struct endpoint_call *call);
    const char *errors; /* errors of regions that did not stop the job; NULL: none */
};

static void multiregion_on_stopped(struct endpoint_call *call,
                                   const struct endpoint_region *v, size_t n)
{
    const struct nm_job_deregister_request *in = call->req;
    struct regions_stop_request *request = call->state;
    nomad_strings invalid = { 0 };

    for (size_t i = 0; i < n; i++)
        if (!v[i].resp)
            nm_strings_push(call->arena, &invalid,
                            nm_arena_printf(call->arena, "region \"%s\": %s", v[i].name,
                                            v[i].error.what));
    if (invalid.n)
        request->errors = nm_multierror(call->arena, &invalid);
    if (invalid.n &&
        in->purge) /* do not purge, so that the caller can repeat the request */
        job_stop_fail_if_incomplete(call);
    else
        request->go(call);
}

bool job_stop_fail_if_incomplete(struct endpoint_call *call)
{
    const struct nm_job_deregister_request *in = call->req;
    const struct regions_stop_request *request = in->global ? call->state : NULL;

    if (!request || !request->errors)
        return false;
    endpoint_fail_http(
        call, 500,
        "the job was not stopped in all regions; run the command again when these "
        "regions respond: %s",
        request->errors);
    return true;
}

void job_stop_in_other_regions(struct endpoint_call *call, const struct nm_job *job,
                               void (*go)(struct endpoint_call *call))
{
    struct nm_job_deregister_request *req =
        NM_SHALLOW(call->arena, nm_job_deregister_request, call->req);
    struct regions_stop_request *request = call->state =
        NM_GET(call->arena, struct regions_stop_request);
    nomad_strings others = job_get_other_regions(call, job);

    request->go = go;
    req->global = false;
    /* Otherwise, stops of different jobs in two regions would wait for each other. */
    call_memory_release(call);
    if (others.n)
        endpoint_call_regions(call, &others, RPC_job_deregister, req,
                              multiregion_on_stopped);
    else
        go(call);
}

void job_regions_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_rollout_prepare, rollout_prepare },
        { RPC_rollout_register, rollout_register },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
}
