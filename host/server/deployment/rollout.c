/* SPDX-License-Identifier: Apache-2.0 */
/* Watches rollouts: registrations of a job in several regions. Runs on the leader of each
 * region, for each job whose newest version has a rollout:
 *
 *    query Region.RolloutStatus of the other regions, as a blocking query
 *      -> a region does not have the job:  Region.RegisterJob
 *      -> the status of our deployment can change:  deploy_move
 *    until all regions have the job and our deployment has ended
 *
 * [O1] The log of every region that has the job contains everything that is needed to
 * continue. A new leader, or another region, sends the job to regions that lack it.
 * Receiving the job twice has no effect.
 *
 * [O2] Each region decides about its own deployment (jobspec/regions.c). A region that is
 * cut off delays the others, and catches up when it is reachable again.
 *
 * [O3] Two registrations at the same time can get the same version in different regions.
 * The registration with the greater ID is registered again under the next version.
 *
 * [O4] A region that has lost the job after it accepted it has purged it, and does not
 * get it again, except to end a failover. The log records these regions.
 *
 * [O5] A sender can fail before it records that. So each region also keeps the IDs of the
 * rollouts that it has deleted (fsm/apply_job.c), and reports them as accepted. Such a
 * region has not just lost its state, so it does not get the job after a failover. */
#include "base/backoff.h"
#include "base/text/strings.h"
#include "server/deployment/rollout.h"

#include "rpc/rpc.h"
#include "server/internal.h"

#include "base/logging/log.h"

#define RETRY (50 * NM_MILLISECOND)
#define RECORD_RETRY (1 * NM_SECOND)
#define PAUSE_MIN (250 * NM_MILLISECOND)
#define PAUSE_MAX (10 * NM_SECOND)
#define STATUS_MAX 24

struct rollout_peer {
    struct rollout_run *rollout;
    const char *name;
    struct rpc_pending *call;
    struct nm_timer timer;
    uint64_t index; /* index of the other region's last answer */
    int64_t pause;
    bool accepted;
    bool had_job;    /* the region has accepted this registration at some time [O4] */
    bool has_purged; /* [O5] */
    bool has_left;   /* a stop or a change of only that region has canceled its part */
    char status[STATUS_MAX];
    bool has_refused; /* the region answers, but its last registration has failed */
    char error[400];  /* the last error, which is logged only once */
};

struct rollout_run {
    struct rollout_watcher *watcher;
    struct nm_arena *arena;
    const char *key, *ns, *job_id, *id;
    /* `born` is the create index of the job. It is needed because a purged job starts
     * again with version 0. */
    uint64_t version, born;
    struct rollout_peer *v; /* in the order of the job's regions */
    uint32_t n, own_region;
    struct nm_timer check;
};

struct rollout_watcher {
    struct server *server;
    bool enabled;
    struct nm_map *all; /* struct rollout_run by "namespace\njob" */
};

/* ---- status of this region --------------------------------------------------------- */
static const struct nm_deployment *rollout_find_deployment(const struct store *store,
                                                           const char *ns,
                                                           const char *job_id,
                                                           uint64_t version)
{
    struct store_iter it = store_deployments_by_job(store, ns, job_id);
    const struct nm_job *job = store_job(store, ns, job_id);
    const struct nm_deployment *deployment, *newest = NULL;

    while ((deployment = store_next(&it)) != NULL)
        if (job && (uint64_t)deployment->job_version == version &&
            deployment->job_create_index == job->create_index)
            newest = deployment;
    return newest;
}

static bool job_has_no_pending_eval(const struct store *store, const char *ns,
                                    const char *job_id)
{
    struct store_iter it = store_evals_by_job(store, ns, job_id);
    const struct nm_eval *eval;

    while ((eval = store_next(&it)) != NULL)
        if (nm_state_is(eval->status, NM_EVAL_PENDING))
            return false;
    return true;
}

const char *rollout_get_local_status(const struct store *store, const char *ns,
                                     const char *job_id, uint64_t version)
{
    const struct nm_deployment *deployment =
        rollout_find_deployment(store, ns, job_id, version);

    return deployment ? deployment->status
           : job_has_no_pending_eval(store, ns, job_id)
               ? ""
               : nm_state_text(NM_DEPLOYMENT_PENDING);
}

bool rollout_was_deleted(const struct store *store, const char *ns, const char *id)
{
    struct store_iter it = store_scan(store, STORE_BY_ROLLOUTS, 2, ns, "", NULL);
    const struct nm_rollout *tombstone;

    while ((tombstone = store_next(&it)) != NULL)
        if (nm_streq(tombstone->id, id))
            return true;
    return false;
}

/* ---- other regions ----------------------------------------------------------------- */
static void rollout_check(void *arg);

static void rollout_schedule_check(struct rollout_run *rollout, int64_t in)
{
    if (!rollout->check.armed || in == 0)
        env_timer(server_env(rollout->watcher->server), &rollout->check, in,
                  rollout_check, rollout);
}

static void peer_query_status(void *arg);

static void peer_schedule_query(struct rollout_peer *peer, int64_t in)
{
    env_timer(server_env(peer->rollout->watcher->server), &peer->timer, in,
              peer_query_status, peer);
}

static void peer_retry_later(struct rollout_peer *peer, const struct nm_error *error,
                             const char *what)
{
    if (strncmp(peer->error, error->what, sizeof peer->error - 1))
        log_warn("regions", what, "region", peer->name, "job", peer->rollout->job_id,
                 "reason", error->what, NULL);
    snprintf(peer->error, sizeof peer->error, "%s", error->what);
    peer->pause = nm_backoff_double(peer->pause, PAUSE_MIN, PAUSE_MAX);
    peer_schedule_query(peer, peer->pause);
}

static void peer_on_registered(const struct nm_error *error, void *resp, void *arg)
{
    struct rollout_peer *peer = arg;

    (void)resp;
    peer->call = NULL;
    peer->index = 0; /* The cause of a refusal can end without a change of the job. */
    peer->has_refused = error != NULL;
    if (error)
        peer_retry_later(peer, error,
                         "another region did not accept a job; the registration is "
                         "retried");
    else
        peer_schedule_query(peer, 0);
}

static void peer_register_job(struct rollout_peer *peer)
{
    const struct rollout_run *rollout = peer->rollout;
    struct server *server = rollout->watcher->server;
    const struct nm_rollout *r = store_rollout(server_store(server), rollout->ns,
                                               rollout->job_id, rollout->version);
    struct rpc_caller *to = rpc_region_caller(server_rpc(server), peer->name);
    struct nm_rollout_register_request *req;

    if (!r || !to) {
        peer_schedule_query(peer, PAUSE_MIN);
        return;
    }
    req = NM_MAKE(nm_rollout_register_request);
    req->rollout = NM_COPY(nm_arena_of(req), nm_rollout, r);
    req->opt.region = peer->name;
    req->opt.namespace = rollout->ns;
    nm_arena_keep(nm_arena_of(req), rollout->arena);
    peer->call = rpc_call(to, RPC_rollout_register, req, peer_on_registered, peer);
    nm_unref(req);
}

/* Registers the current job in all regions again, under the version after `version`
 * [O3]. */
static void rollout_register_after(struct rollout_run *rollout, uint64_t version)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct server *server = rollout->watcher->server;
    const struct nm_job *job =
        store_job(server_store(server), rollout->ns, rollout->job_id);
    const struct nm_rollout *r = store_rollout(server_store(server), rollout->ns,
                                               rollout->job_id, rollout->version);
    struct nm_rollout_register_request *req = NM_NEW(arena, nm_rollout_register_request);
    char id[NM_UUID_LEN + 1];

    if (!job || !r || job->version != rollout->version)
        return;
    env_uuid(server_env(server), id);
    req->rollout = NM_COPY(arena, nm_rollout, r);
    req->rollout->id = id;
    req->rollout->version = version + 1;
    req->rollout->accepted_by = (nomad_strings){ 0 };
    req->request = NM_NEW(arena, nm_job_register_request);
    req->request->job = NM_COPY(arena, nm_job, job);
    req->request->job->version_tag = NULL;
    req->request->eval = evals_make(server, arena, job->namespace, job->type,
                                    job->priority, "job-register", job->id);
    server_propose_for_client(server, FSM_job_rollout,
                              &nm_rollout_register_request_schema, req, NULL, NULL);
}

/* Returns true if other regions run this peer's allocations, because the peer is
 * unreachable or was until recently (failover.c). The other regions do not wait for this
 * peer. */
static bool peer_is_replaced(const struct rollout_peer *peer)
{
    const struct rollout_run *rollout = peer->rollout;
    const struct nm_job_failover *failover = store_job_failover(
        server_store(rollout->watcher->server), rollout->ns, rollout->job_id);

    for (uint32_t i = 0; failover && i < failover->regions.n; i++)
        if (!strcmp(failover->regions.v[i], peer->name))
            return true;
    return false;
}

/* Returns true if the job was registered while the region was unreachable: the region may
 * have reached a higher job version on its own meanwhile. */
static bool peer_missed_registration(const struct rollout_peer *peer)
{
    const struct rollout_run *rollout = peer->rollout;
    const struct nm_region_outage *outage =
        store_region_outage(server_store(rollout->watcher->server), peer->name);
    const struct nm_job *job =
        store_job(server_store(rollout->watcher->server), rollout->ns, rollout->job_id);

    return peer_is_replaced(peer) && outage && job && job->submit_time >= outage->since;
}

static void peer_on_status(const struct nm_error *error, void *resp, void *arg)
{
    const struct nm_rollout_status_response *response = resp;
    struct rollout_peer *peer = arg;
    struct rollout_run *rollout = peer->rollout;

    peer->call = NULL;
    peer->has_refused &= !error && !response->accepted;
    if (error) {
        peer_retry_later(peer, error,
                         "another region does not report the status of its "
                         "deployment");
        return;
    }
    if (!peer->has_refused) {
        peer->pause = 0;
        *peer->error = '\0';
    }
    peer->index = response->meta.index;
    peer->had_job |= response->accepted;
    peer->has_purged = response->accepted && !response->known;
    peer->has_left = nm_state_is(response->status, NM_DEPLOYMENT_CANCELED) &&
                     nm_empty(response->newest_id);
    /* A replaced peer keeps the rollout open, because the failover needs has_purged. */
    peer->accepted = (response->accepted && response->known) ||
                     (peer->had_job && !peer_is_replaced(peer));
    if (peer->accepted)
        readiness_report(rollout->watcher->server);
    snprintf(peer->status, sizeof peer->status, "%s", response->status);
    rollout_schedule_check(rollout, 0);
    if (peer->has_purged) {
        peer_schedule_query(peer, 0);
        return;
    }
    if (!peer->accepted &&
        (!response->known || response->newest_version < rollout->version)) {
        peer_register_job(peer);
        return;
    }
    if (!peer->accepted && response->newest_version == rollout->version &&
        strcmp(rollout->id, response->newest_id) > 0)
        rollout_register_after(rollout, rollout->version);
    if (!peer->accepted && response->newest_version > rollout->version &&
        nm_empty(response->newest_id) && peer_missed_registration(peer))
        rollout_register_after(rollout, response->newest_version);
    peer_schedule_query(peer, 0); /* blocks until something changes */
}

static void peer_query_status(void *arg)
{
    struct rollout_peer *peer = arg;
    const struct rollout_run *rollout = peer->rollout;
    struct server *server = rollout->watcher->server;
    struct rpc_caller *to = rpc_region_caller(server_rpc(server), peer->name);
    struct nm_rollout_status_request *req;
    struct nm_error error = { 0 };

    if (!to) {
        nm_fail(&error, NM_ENOREGION, "%s", nm_code_text(NM_ENOREGION));
        peer_retry_later(peer, &error,
                         "another region does not report the status of its "
                         "deployment");
        return;
    }
    req = NM_MAKE(nm_rollout_status_request);
    req->namespace = rollout->ns;
    req->job_id = rollout->job_id;
    req->id = rollout->id;
    req->version = rollout->version;
    req->opt.region = peer->name;
    req->opt.min_query_index = peer->index;
    nm_arena_keep(nm_arena_of(req), rollout->arena);
    peer->call = rpc_call(to, RPC_rollout_status, req, peer_on_status, peer);
    nm_unref(req);
}

/* ---- decisions --------------------------------------------------------------------- */
static void rollout_remove(struct rollout_run *rollout)
{
    struct server *server = rollout->watcher->server;

    nm_map_del(rollout->watcher->all, rollout->key);
    readiness_report(server);
    env_timer_cancel(server_env(server), &rollout->check);
    for (uint32_t i = 0; i < rollout->n; i++) {
        env_timer_cancel(server_env(server), &rollout->v[i].timer);
        if (rollout->v[i].call)
            rpc_call_cancel(rollout->v[i].call);
    }
    nm_arena_unref(rollout->arena); /* also frees `rollout` */
}

static bool rollout_is_accepted_everywhere(const struct rollout_run *rollout)
{
    for (uint32_t i = 0; i < rollout->n; i++)
        if (!rollout->v[i].accepted)
            return false;
    return true;
}

/* Returns true if the deployment does not wait for this region, which is lost or has left
 * the rollout. An empty deployment proves nothing, so it waits for a region that can have
 * paused or rejected the version. */
static bool peer_is_skipped(const struct rollout_peer *peer,
                            const struct nm_deployment *deployment)
{
    bool only_follows = nm_state_is(deployment->status, NM_DEPLOYMENT_BLOCKED);

    for (uint32_t i = 0; i < deployment->task_groups.n; i++)
        only_follows &=
            !NM_AT(nm_deployment_state, deployment->task_groups, i)->desired_total;
    if (peer->has_left)
        return !only_follows;
    return !peer->accepted &&
           (only_follows ? peer_missed_registration(peer) : peer_is_replaced(peer));
}

/* Changes the status of our deployment if the other regions allow it. Returns false if
 * that is not possible now; the caller tries again after RETRY. */
static bool rollout_advance_deployment(struct rollout_run *rollout,
                                       const struct nm_job *job,
                                       const struct nm_deployment *deployment)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct jobspec_region_progress *all =
        NM_GET_N(arena, rollout->n, struct jobspec_region_progress);
    struct server *server = rollout->watcher->server;
    uint32_t because = 0;

    for (uint32_t i = 0; i < rollout->n; i++)
        all[i] = peer_is_skipped(&rollout->v[i], deployment)
                     ? (struct jobspec_region_progress){ true, "" }
                     : (struct jobspec_region_progress){ rollout->v[i].accepted,
                                                         rollout->v[i].status };
    switch (jobspec_region_next(job->multiregion, all, rollout->own_region, &because)) {
    case REGION_RUNS:
        return deploy_move(server, deployment->id, DEPLOY_RUNS, "Deployment is running");
    case REGION_SUCCEEDS:
        return deploy_move(server, deployment->id, DEPLOY_SUCCEEDS,
                           "Deployment completed successfully");
    case REGION_FAILS:
        return deploy_move(
            server, deployment->id, DEPLOY_FAILS,
            nm_arena_printf(arena,
                            "Failed because the deployment in region \"%s\" failed",
                            rollout->v[because].name));
    default:
        return true;
    }
}

static bool rollout_matches_job(const struct rollout_run *rollout,
                                const struct nm_job *job)
{
    return job && job->version == rollout->version && job->create_index == rollout->born;
}

/* Returns true if the log has each region that has accepted the job [O4]. Otherwise it
 * proposes the missing ones, unless older servers would reject this entry. */
static bool rollout_record_regions(const struct rollout_run *rollout)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_rollout_register_request *req = NM_NEW(arena, nm_rollout_register_request);
    struct server *server = rollout->watcher->server;
    const struct nm_rollout *stored = store_rollout(server_store(server), rollout->ns,
                                                    rollout->job_id, rollout->version);
    struct nm_rollout *report = req->rollout = NM_NEW(arena, nm_rollout);

    for (uint32_t i = 0; stored && i < rollout->n; i++)
        if (rollout->v[i].had_job &&
            !nm_strings_has(&stored->accepted_by, rollout->v[i].name))
            nm_strings_push(arena, &report->accepted_by,
                            nm_arena_str(arena, rollout->v[i].name));
    if (!report->accepted_by.n)
        return true;
    report->namespace = nm_arena_str(arena, rollout->ns);
    report->job_id = nm_arena_str(arena, rollout->job_id);
    report->id = nm_arena_str(arena, rollout->id);
    report->version = rollout->version;
    if (server_cluster_speaks(server, SERVER_SPEAKS_ACCEPTED_BY))
        server_propose_for_client(server, FSM_job_rollout,
                                  &nm_rollout_register_request_schema, req, NULL, NULL);
    return false;
}

static void rollout_check(void *arg)
{
    struct rollout_run *rollout = arg;
    const struct store *store = server_store(rollout->watcher->server);
    const struct nm_job *job = store_job(store, rollout->ns, rollout->job_id);
    const struct nm_deployment *deployment =
        rollout_find_deployment(store, rollout->ns, rollout->job_id, rollout->version);
    struct rollout_peer *own = &rollout->v[rollout->own_region];
    bool is_recorded;

    if (!rollout_matches_job(rollout,
                             job)) { /* the job was stopped, or has a newer version */
        rollout_remove(rollout);
        return;
    }
    snprintf(
        own->status, sizeof own->status, "%s",
        rollout_get_local_status(store, rollout->ns, rollout->job_id, rollout->version));
    is_recorded = rollout_record_regions(rollout);
    if (deployment && fsm_deployment_is_active(deployment)) {
        if (!rollout_advance_deployment(rollout, job, deployment))
            rollout_schedule_check(rollout, RETRY);
    } else if (is_recorded && rollout_is_accepted_everywhere(rollout) &&
               !nm_state_is(own->status, NM_DEPLOYMENT_PENDING)) {
        rollout_remove(rollout);
        return;
    }
    if (!is_recorded)
        rollout_schedule_check(rollout, RECORD_RETRY);
}

/* ---- list of rollouts -------------------------------------------------------------- */
static char *rollout_key(struct nm_arena *arena, const char *ns, const char *job_id)
{
    return nm_arena_printf(arena, "%s\n%s", ns, job_id);
}

static struct rollout_run *rollout_find(const struct rollout_watcher *watcher,
                                        const char *ns, const char *job_id)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    return nm_map_get(watcher->all, rollout_key(arena, ns, job_id));
}

static void rollout_add(struct rollout_watcher *watcher, const struct nm_job *job,
                        const struct nm_rollout *rollout)
{
    const nm_list *regions = &job->multiregion->regions;
    struct nm_arena *arena = nm_arena_new();
    struct rollout_run *x = NM_GET(arena, struct rollout_run);

    x->watcher = watcher;
    x->arena = arena;
    x->key = rollout_key(arena, job->namespace, job->id);
    x->ns = nm_arena_str(arena, job->namespace);
    x->job_id = nm_arena_str(arena, job->id);
    x->id = nm_arena_str(arena, rollout->id);
    x->version = job->version;
    x->born = job->create_index;
    x->n = regions->n;
    x->own_region = jobspec_region_at(job, server_region(watcher->server));
    x->v = NM_GET_N(arena, x->n, struct rollout_peer);
    nm_map_put(watcher->all, x->key, x);
    for (uint32_t i = 0; i < x->n; i++) {
        x->v[i].rollout = x;
        x->v[i].name =
            nm_arena_str(arena, NM_AT(nm_multiregion_region, *regions, i)->name);
        x->v[i].accepted = i == x->own_region;
        x->v[i].had_job = nm_strings_has(&rollout->accepted_by, x->v[i].name) &&
                          !peer_is_replaced(&x->v[i]);
        if (i != x->own_region)
            peer_schedule_query(&x->v[i], 0);
    }
    rollout_schedule_check(x, 0);
}

static void rollout_on_job(struct rollout_watcher *watcher, const struct nm_job *job)
{
    const struct nm_rollout *rollout = store_rollout(
        server_store(watcher->server), job->namespace, job->id, job->version);
    struct rollout_run *x = rollout_find(watcher, job->namespace, job->id);

    if (x && rollout_matches_job(x, job)) {
        rollout_schedule_check(x, 0);
        return;
    }
    if (x)
        rollout_remove(x);
    if (rollout && !job->stop && jobspec_is_multiregion(job) &&
        jobspec_region_at(job, server_region(watcher->server)) <
            job->multiregion->regions.n)
        rollout_add(watcher, job, rollout);
}

static void rollout_on_fact(struct server *server, uint64_t index,
                            const struct fsm_fact *fact, void *arg)
{
    struct rollout_watcher *watcher = arg;
    const struct nm_deployment *deployment = fact->obj;
    const struct nm_eval *eval = fact->obj;
    struct rollout_run *rollout = NULL;

    (void)server;
    (void)index;
    if (!watcher->enabled)
        return;
    if (fact->kind == FACT_JOB)
        rollout_on_job(watcher, fact->obj);
    else if (fact->kind == FACT_DEPLOYMENT && deployment->is_multiregion)
        rollout = rollout_find(watcher, deployment->namespace, deployment->job_id);
    else if (fact->kind == FACT_EVAL && nm_map_count(watcher->all))
        rollout = rollout_find(watcher, eval->namespace, eval->job_id);
    if (rollout)
        rollout_schedule_check(rollout, 0);
}

const char *rollout_describe_missing(const struct server *server, const char *ns,
                                     const char *id, struct nm_arena *arena)
{
    const struct rollout_run *rollout = rollout_find(server->rollouts, ns, id);
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
    _cleanup_(nm_buf_done) struct nm_buf silent = { 0 };

    for (uint32_t i = 0; rollout && i < rollout->n; i++) {
        const struct rollout_peer *peer = &rollout->v[i];

        if (peer->accepted || peer_is_replaced(peer))
            continue;
        if (peer->has_refused)
            nm_buf_printf(&text,
                          "%sRegion \"%s\" has not accepted the job, and is asked again "
                          "until it does: %s",
                          text.n ? "\n" : "", peer->name, peer->error);
        else
            nm_buf_printf(&silent, "%s%s", silent.n ? ", " : "", peer->name);
    }
    if (silent.n)
        nm_buf_printf(&text,
                      "%sUnreachable regions receive the job when they respond again: %s",
                      text.n ? "\n" : "", nm_buf_cstr(&silent));
    return nm_arena_str(arena, nm_buf_cstr(&text));
}

static const struct rollout_peer *rollout_find_peer(const struct server *server,
                                                    const char *ns, const char *id,
                                                    const char *region)
{
    const struct rollout_run *rollout = rollout_find(server->rollouts, ns, id);

    for (uint32_t i = 0; rollout && i < rollout->n; i++)
        if (!strcmp(rollout->v[i].name, region))
            return &rollout->v[i];
    return NULL;
}

bool rollout_awaits_region(const struct server *server, const char *ns, const char *id,
                           const char *region)
{
    const struct rollout_peer *peer = rollout_find_peer(server, ns, id, region);

    return peer && !peer->accepted && !peer->has_purged && peer_missed_registration(peer);
}

bool rollout_is_purged_in(const struct server *server, const char *ns, const char *id,
                          const char *region)
{
    const struct rollout_peer *peer = rollout_find_peer(server, ns, id, region);

    return peer && peer->has_purged;
}

void rollout_repeat(struct server *server, const char *ns, const char *id)
{
    const struct nm_job *job = store_job(server_store(server), ns, id);

    if (job && server->rollouts->enabled)
        rollout_on_job(server->rollouts, job);
}

/* ---- leadership -------------------------------------------------------------------- */
static void rollout_establish(struct server *server, void *arg)
{
    struct store_iter it =
        store_scan(server_store(server), STORE_BY_ROLLOUTS, 0, NULL, NULL, NULL);
    struct rollout_watcher *watcher = arg;
    const struct nm_rollout *rollout;

    watcher->enabled = true;
    while ((rollout = store_next(&it)) != NULL) {
        const struct nm_job *job =
            store_job(server_store(server), rollout->namespace, rollout->job_id);

        if (job && job->version == rollout->version)
            rollout_on_job(watcher, job);
    }
}

static void rollout_revoke(struct server *server, void *arg)
{
    struct rollout_watcher *watcher = arg;

    (void)server;
    watcher->enabled = false;
    for (struct nm_map_iter iter = { 0 }; nm_map_next(watcher->all, &iter);)
        rollout_remove(iter.val);
}

void rollout_init(struct server *server)
{
    struct rollout_watcher *watcher = nm_alloc(sizeof *watcher);

    watcher->server = server;
    watcher->all = nm_map_new();
    server->rollouts = watcher;
    server_leader_hook(server, "rollouts", rollout_establish, rollout_revoke, watcher);
    server_on_fact(server, rollout_on_fact, watcher);
}

void rollout_free(struct server *server)
{
    struct rollout_watcher *watcher = server->rollouts;

    rollout_revoke(server, watcher);
    nm_map_free(watcher->all);
    free(watcher);
}
