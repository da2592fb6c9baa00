/* SPDX-License-Identifier: Apache-2.0 */
/* Passes evaluations from the state to the broker or to the set of blocked evaluations,
 * and cancels or fails evaluations that are given up.
 *
 *    FACT_EVAL           pending -> broker
 *                        blocked -> blocked (with its token, if delivered)
 *                        complete without failures -> nothing of that job stays blocked
 *    FACT_NODE           ready again, or new -> its class and node are unblocked
 *    FACT_CSI_VOLUME     a claim released -> unblocked
 *    FACT_CSI_PLUGIN     healthy again -> unblocked
 *    FACT_ALLOC          holds no resources anymore -> unblocks class, node and quota
 *    FACT_ALLOC_CLIENT   terminal, or deleted while live -> unblocks class and node
 *
 *    every 5 s   superseded evaluations are marked canceled        (broker [B3])
 *    at once     duplicates of blocked ones are marked canceled    (blocked [K1])
 *    every 60 s  those blocked by too many plan attempts are retried (blocked [K5])
 *    at once     those delivered too often are marked failed, with a follow-up
 *
 * The behavior is that of Nomad 2.0.5's leader (docs/internals/servers.md). */
#include "server/evaluation/missed.h"
#include "server/internal.h"
#include "server/walk.h"

#include "base/logging/log.h"
#include "base/memory/hash.h"

/* Interval for canceling superseded evaluations (broker [B3]). They accumulate meanwhile,
 * so that one log entry cancels many. */
#define CANCEL_EVERY (5 * NM_SECOND)
/* Interval for retrying evaluations that were blocked after too many plan attempts. A
 * timer is needed because no event indicates that another attempt would succeed. */
#define UNBLOCK_FAILED_EVERY NM_MINUTE
#define CANCEL_MAX 728u /* evaluations in one entry */
#define FOLLOWUP_WAIT NM_MINUTE
#define FOLLOWUP_JITTER (5 * NM_MINUTE)
#define FOLLOWUP_DOUBLES 6 /* most doublings of the delay */
/* number of most recent log entries that a new leader checks for jobs whose evaluation
 * was never written */
#define RECENT 256
#define SIZE_QUOTA_FORMAT "size of namespace %s" /* No real quota has such a name. */

struct eval_watcher {
    struct server *server;
    struct nm_timer cancel, failed, duplicates;
    struct server_walk all[2]; /* walks over the pending and the blocked evaluations */
    struct missed_search missed;
    bool enabled;
};

/* ---- facts ------------------------------------------------------------------------- */
static void evals_on_eval(struct server *server, const struct nm_eval *eval)
{
    const char *token = broker_outstanding(server->broker, eval->id);

    if (nm_state_is(eval->status, NM_EVAL_PENDING)) {
        /* the broker ignores evaluations that it already has */
        broker_enqueue(server->broker, eval, NULL);
    } else if (nm_state_is(eval->status, NM_EVAL_BLOCKED)) {
        if (token)
            blocked_reblock(server->blocked, eval, token);
        else
            blocked_block(server->blocked, eval);
    } else if (nm_state_is(eval->status, NM_EVAL_COMPLETE) &&
               eval->failed_tg_allocs.n == 0) {
        blocked_untrack(server->blocked, eval->namespace, eval->job_id);
    } else if (nm_state_is(eval->status, NM_EVAL_CANCELED)) {
        broker_forget(server->broker, eval->id);
    }
}

static bool node_has_same_volumes(const struct nm_node *left, const struct nm_node *right)
{
    if (left->host_volumes.n != right->host_volumes.n)
        return false;
    for (uint32_t i = 0; i < left->host_volumes.n; i++) {
        const struct nm_client_host_volume_config *x = left->host_volumes.v[i];
        const struct nm_client_host_volume_config *y =
            nm_dict_get(&right->host_volumes, left->host_volumes.k[i]);

        if (!y || !nm_equal(&nm_client_host_volume_config_schema, x, y))
            return false;
    }
    return true;
}

/* Returns true if two maps of node attributes are equal. Ignores the value of
 * "unique.storage.bytesfree", which changes all the time and does not affect where a job
 * may run. */
static bool attributes_are_same(const nomad_map *left, const nomad_map *right)
{
    _cleanup_(nm_places_done) struct nm_places in_b = { 0 };

    if (left->n != right->n)
        return false;
    for (uint32_t i = 0; i < right->n; i++)
        nm_places_put(&in_b, right->k[i], i);
    for (uint32_t i = 0; i < left->n; i++) {
        uint32_t at = nm_places_get(&in_b, left->k[i]);

        if (!nm_streq(at == NM_NOWHERE ? NULL : right->v[at], left->v[i]) &&
            !nm_streq(left->k[i], "unique.storage.bytesfree"))
            return false;
    }
    return true;
}

static bool object_is_same(const struct nomad_schema *schema, const void *left,
                           const void *right)
{
    return left && right ? nm_equal(schema, left, right) : left == right;
}

/* Returns true if the nodes have the same CSI plugins as far as placement is concerned.
 * Ignores the time when a plugin was last seen. */
static bool node_has_same_plugins(const struct nm_node *left, const struct nm_node *right)
{
    if (left->csi_node_plugins.n != right->csi_node_plugins.n)
        return false;
    for (uint32_t i = 0; i < left->csi_node_plugins.n; i++) {
        const struct nm_csi_info *x = left->csi_node_plugins.v[i];
        const struct nm_csi_info *y =
            nm_dict_get(&right->csi_node_plugins, left->csi_node_plugins.k[i]);

        if (!y || x->healthy != y->healthy ||
            !object_is_same(&nm_csi_node_info_schema, x->node_info, y->node_info))
            return false;
    }
    return true;
}

/* Compares more than the class of the nodes, because the scheduler also uses health,
 * networks, volumes, and attributes that are unique to a node. */
bool evals_nodes_are_equivalent(const struct nm_node *left, const struct nm_node *right)
{
    _cleanup_(nm_arena_freep) struct nm_arena *tmp = nm_arena_new();

    return nm_streq(sched_state_class(left, tmp), sched_state_class(right, tmp)) &&
           nm_streq(left->name, right->name) &&
           left->node_max_allocs == right->node_max_allocs &&
           object_is_same(&nm_node_resources_schema, left->node_resources,
                          right->node_resources) &&
           object_is_same(&nm_node_reserved_resources_schema, left->reserved_resources,
                          right->reserved_resources) &&
           attributes_are_same(&left->attributes, &right->attributes) &&
           attributes_are_same(&left->meta, &right->meta) &&
           node_has_same_volumes(left, right) && node_has_same_plugins(left, right);
}

static void evals_on_node(struct server *server, uint64_t index,
                          const struct nm_node *old, const struct nm_node *node)
{
    bool was_ready = old && sched_node_ready(old);
    bool is_ready = node && sched_node_ready(node);

    if (was_ready == is_ready && (!is_ready || evals_nodes_are_equivalent(old, node)))
        return;
    /* Jobs that waited for the node as it was must correct their counts and reasons. */
    if (was_ready)
        blocked_note_departure(server->blocked, index);
    if (is_ready)
        blocked_unblock_class(server->blocked, node->computed_class, index);
    blocked_unblock_node(server->blocked, node ? node->id : old->id, index);
}

/* Unblocks the evaluations that wait for the quota of this namespace, also those of other
 * namespaces with the same quota. */
static void evals_unblock_namespace_quota(struct server *server, const char *ns,
                                          uint64_t index)
{
    const struct nm_namespace *namespace = store_namespace(server->store, ns);

    if (namespace)
        blocked_unblock_quota(server->blocked, namespace->quota, index);
}

/* Unblocks the evaluations that wait for the old quota of a namespace. */
static void evals_on_namespace(struct server *server, uint64_t index,
                               const struct fsm_fact *fact)
{
    const struct nm_namespace *namespace = fact->obj, *old = fact->old;

    if (old && !nm_streq(old->quota, namespace->quota))
        blocked_unblock_quota(server->blocked, old->quota, index);
}

static bool alloc_uses_quota(const struct nm_alloc *alloc)
{
    return alloc && !fsm_alloc_is_client_terminal(alloc);
}

/* Returns true if a stopping allocation has just got a successor on its node. Until then,
 * the scheduler has counted the resources of both. */
static bool alloc_begins_handover(const struct store *store, const struct nm_alloc *alloc,
                                  const struct nm_alloc *old)
{
    const struct store_alloc *next;

    if (!old || !nm_empty(old->next_allocation) || nm_empty(alloc->next_allocation))
        return false;
    next = store_alloc_record(store, alloc->next_allocation);
    return next && nm_streq(next->node_id, alloc->node_id);
}

/* Unblocks the evaluations that wait for the quota or the node of an allocation that has
 * terminated, or holds no resources anymore. */
static void evals_on_alloc(struct server *server, uint64_t index,
                           const struct fsm_fact *fact)
{
    const struct nm_alloc *alloc = fact->obj, *old = fact->old;
    bool deleted = fact->kind == FACT_ALLOC_DELETED;
    bool frees_resources =
        old && sched_alloc_holds_resources(old) && !sched_alloc_holds_resources(alloc);
    const struct nm_node *node;

    if (store_count(server->store, STORE_QUOTAS) &&
        (frees_resources ||
         (deleted ? alloc_uses_quota(alloc)
                  : alloc_uses_quota(old) && !alloc_uses_quota(alloc))))
        evals_unblock_namespace_quota(server, alloc->namespace, index);
    if (old && fsm_alloc_is_client_terminal(old))
        return;
    if (!frees_resources && fsm_alloc_is_client_terminal(alloc) == deleted &&
        !alloc_begins_handover(server->store, alloc, old))
        return;
    node = store_node(server->store, alloc->node_id);
    if (!node)
        return;
    blocked_unblock_class(server->blocked, node->computed_class, index);
    blocked_unblock_node(server->blocked, node->id, index);
}

/* Unblocks evaluations if the volume can take another claim or has changed, but not for
 * each step of a claim's release. */
static void evals_on_volume(struct server *server, uint64_t index,
                            const struct fsm_fact *fact)
{
    const struct nm_csi_volume *volume = fact->obj, *old = fact->old;
    uint32_t now = volume->read_claims.n + volume->write_claims.n;
    uint32_t before = old ? old->read_claims.n + old->write_claims.n : 0;

    if (!old || now < before ||
        (now == before && volume->past_claims.n == old->past_claims.n))
        blocked_unblock_volume(server->blocked, volume->id, index);
}

static void evals_on_plugin(struct server *server, uint64_t index,
                            const struct fsm_fact *fact)
{
    const struct nm_csi_plugin *plugin = fact->obj, *old = fact->old;

    if ((plugin->controllers_healthy && !(old && old->controllers_healthy)) ||
        (plugin->nodes_healthy && !(old && old->nodes_healthy)))
        blocked_unblock_volume(server->blocked, NULL, index);
}

static void evals_restore_one(void *arg, const void *row)
{
    evals_on_eval(arg, row);
}

static void evals_restore(struct eval_watcher *watcher)
{
    static const enum nm_state statuses[] = { NM_EVAL_PENDING, NM_EVAL_BLOCKED };

    for (size_t i = 0; i < NM_COUNT(statuses); i++) {
        watcher->all[i].each = evals_restore_one;
        watcher->all[i].arg = watcher->server;
        walk_begin(
            &watcher->all[i], watcher->server,
            store_evals_by_status(watcher->server->store, nm_state_text(statuses[i])));
    }
}

static void evals_set_enabled(struct eval_watcher *watcher, bool on)
{
    bool was = broker_enabled(watcher->server->broker);

    broker_set_fair_share(watcher->server->broker,
                          store_scheduler_config(watcher->server->store)->fair_share);
    broker_set_enabled(watcher->server->broker, on);
    blocked_set_enabled(watcher->server->blocked, on);
    if (on && !was)
        evals_restore(watcher);
    for (size_t i = 0; i < NM_COUNT(watcher->all) && !on; i++)
        walk_stop(&watcher->all[i]);
}

static void evals_on_job(struct server *server, const struct fsm_fact *fact)
{
    const struct nm_job *job = fact->obj;

    if (fact->kind == FACT_JOB_DELETED || job->stop)
        blocked_untrack(server->blocked, job->namespace, job->id);
}

static void evals_on_fact(struct server *server, uint64_t index,
                          const struct fsm_fact *fact, void *arg)
{
    struct eval_watcher *watcher = arg;

    if (!watcher->enabled)
        return;
    switch (fact->kind) {
    case FACT_EVAL:
        evals_on_eval(server, fact->obj);
        break;
    case FACT_EVAL_DELETED:
        broker_forget(server->broker, ((const struct nm_eval *)fact->obj)->id);
        break;
    case FACT_NODE:
        evals_on_node(server, index, fact->old, fact->obj);
        break;
    case FACT_NODE_DELETED:
        evals_on_node(server, index, fact->obj, NULL);
        break;
    case FACT_ALLOC:
    case FACT_ALLOC_CLIENT:
    case FACT_ALLOC_DELETED:
        evals_on_alloc(server, index, fact);
        break;
    case FACT_JOB:
    case FACT_JOB_DELETED:
        evals_on_job(server, fact);
        break;
    case FACT_CSI_VOLUME:
        evals_on_volume(server, index, fact);
        break;
    case FACT_CSI_PLUGIN:
        evals_on_plugin(server, index, fact);
        break;
    case FACT_NAMESPACE:
        evals_on_namespace(server, index, fact);
        break;
    case FACT_QUOTA: /* its limits may have changed */
        blocked_unblock_quota(server->blocked,
                              ((const struct nm_quota_spec *)fact->obj)->name, index);
        break;
    case FACT_SCHEDULER_CONFIG:
        evals_set_enabled(
            watcher,
            !((const struct nm_scheduler_configuration *)fact->obj)->pause_eval_broker);
        break;
    default:
        break;
    }
}

/* ---- clean-up ---------------------------------------------------------------------- */
static void evals_on_canceled(void *arg, const struct nm_error *error, uint64_t index,
                              const struct fsm_result *res)
{
    (void)arg;
    (void)index;
    (void)res;
    if (error && error->code != -NM_ENOLEADER && error->code != -NM_ESHUTDOWN)
        log_warn("server", "evaluations could not be canceled", "reason", error->what,
                 NULL);
}

/* Marks evaluations as canceled if they are still unfinished in the state. Consumes the
 * references. */
static void evals_cancel(struct server *server, const struct nm_eval **evals,
                         size_t count, bool duplicate)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_eval_update_request *req = NM_NEW(arena, nm_eval_update_request);

    for (size_t i = 0; i < count; i++) {
        const struct nm_eval *now = store_eval(server->store, evals[i]->id);
        struct nm_eval *eval;

        if (now && (nm_state_is(now->status, NM_EVAL_PENDING) ||
                    nm_state_is(now->status, NM_EVAL_BLOCKED))) {
            eval = NM_COPY(arena, nm_eval, now);
            eval->status = nm_state_text(NM_EVAL_CANCELED);
            eval->status_description =
                duplicate
                    ? nm_arena_printf(arena,
                                      "existing blocked evaluation exists for job \"%s\"",
                                      eval->job_id)
                    : "canceled after more recent eval was processed";
            eval->modify_time = server_now(server);
            nm_list_push(arena, &req->evals, eval);
        }
        nm_unref(evals[i]);
    }
    if (req->evals.n)
        server_propose(server, FSM_eval_update, &nm_eval_update_request_schema, req,
                       evals_on_canceled, NULL);
}

static void evals_cancel_superseded(void *arg)
{
    struct eval_watcher *watcher = arg;
    const struct nm_eval *out[CANCEL_MAX];
    size_t n = broker_take_cancelable(watcher->server->broker, out, CANCEL_MAX);

    if (n)
        evals_cancel(watcher->server, out, n, false);
    env_timer(watcher->server->env, &watcher->cancel, n == CANCEL_MAX ? 0 : CANCEL_EVERY,
              evals_cancel_superseded, watcher);
}

static void evals_cancel_duplicates(void *arg)
{
    struct eval_watcher *watcher = arg;
    const struct nm_eval *out[CANCEL_MAX];
    size_t n = blocked_take_duplicates(watcher->server->blocked, out, CANCEL_MAX);

    if (n)
        evals_cancel(watcher->server, out, n, true);
    if (n == CANCEL_MAX)
        env_timer(watcher->server->env, &watcher->duplicates, 0, evals_cancel_duplicates,
                  watcher);
}

const char *evals_find_size_quota(const struct server *server, const char *namespace,
                                  struct nm_arena *arena)
{
    /* The size of other namespaces must not stop one that keeps its own limit. */
    if (!server_namespace_is_full(server, namespace) ||
        server_check_namespace_size(server, namespace, SERVER_GROWTH_PLACEMENT,
                                    NM_UNREAD) == 0)
        return NULL;
    return nm_arena_printf(arena, SIZE_QUOTA_FORMAT, namespace);
}

/* Unblocks the evaluations whose namespace is not too large any more. This function
 * polls, because nearly every log entry changes a size. */
static void evals_unblock_size_quotas(struct server *server)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct store_iter namespaces = store_namespaces(server->store, NULL);
    const struct nm_namespace *namespace;

    while ((namespace = store_next(&namespaces)) != NULL) {
        const char *quota = nm_arena_printf(arena, SIZE_QUOTA_FORMAT, namespace->name);

        if (!evals_find_size_quota(server, namespace->name, arena))
            blocked_unblock_quota(server->blocked, quota,
                                  store_latest_index(server->store));
    }
}

static void evals_retry_failed(void *arg)
{
    struct eval_watcher *watcher = arg;

    blocked_unblock_failed(watcher->server->blocked);
    evals_unblock_size_quotas(watcher->server);
    env_timer(watcher->server->env, &watcher->failed, UNBLOCK_FAILED_EVERY,
              evals_retry_failed, watcher);
}

void evals_schedule_duplicates(struct eval_watcher *watcher)
{
    if (watcher && watcher->enabled && !watcher->duplicates.armed)
        env_timer(watcher->server->env, &watcher->duplicates, 0, evals_cancel_duplicates,
                  watcher);
}

/* The search ends at the newest complete evaluation, so it is short. */
const struct nm_eval *evals_find_counted(const struct server *server,
                                         const struct nm_job *job, const char *except_id)
{
    struct store_iter it = store_evals_by_job(server->store, job->namespace, job->id);
    const struct nm_eval *eval;

    store_iter_reverse(&it);
    while ((eval = store_next(&it)) != NULL &&
           !nm_state_is(eval->status, NM_EVAL_COMPLETE))
        if (eval->deliveries && nm_state_is(eval->status, NM_EVAL_PENDING) &&
            !nm_streq(eval->id, except_id))
            return eval;
    return NULL;
}

/* Returns how often the job of `eval` was given up since its newest complete evaluation.
 */
static int eval_count_failed_before(const struct server *server,
                                    const struct nm_eval *eval)
{
    struct store_iter it =
        store_evals_by_job(server->store, eval->namespace, eval->job_id);
    const struct nm_eval *e;
    int n = 0;

    store_iter_reverse(&it);
    while (n < FOLLOWUP_DOUBLES && (e = store_next(&it)) != NULL &&
           !nm_state_is(e->status, NM_EVAL_COMPLETE))
        n += nm_streq(e->triggered_by, "failed-follow-up");
    return n;
}

/* Prepares the follow-up of an evaluation whose processing was repeatedly interrupted by
 * the loss of the leader. The follow-up is delivered only once, and its delay doubles
 * with each failed predecessor. */
static void eval_delay_followup(const struct server *server, const struct nm_eval *was,
                                struct nm_eval *eval, struct nm_eval *next,
                                struct nm_arena *arena)
{
    next->deliveries = EVAL_DELIVERIES_MAX - 1;
    next->wait.ns <<= eval_count_failed_before(server, was);
    next->status_description = "delayed: earlier leaders failed while they processed "
                               "this job";
    eval->status_description = nm_arena_printf(
        arena, "evaluation reached delivery limit (%d): the leader failed each time",
        EVAL_DELIVERIES_MAX);
    eval->deliveries = 0;
}

/* Creates a request for an evaluation that failed in all its deliveries. The request
 * marks the evaluation as failed, and adds a follow-up evaluation that tries again later.
 */
struct nm_eval_update_request *evals_fail_and_retry(struct server *server,
                                                    const struct nm_eval *eval,
                                                    struct nm_arena *arena)
{
    struct nm_eval_update_request *req = NM_NEW(arena, nm_eval_update_request);
    struct nm_eval *e = NM_COPY(arena, nm_eval, eval), *f = NM_NEW(arena, nm_eval);
    char id[NM_UUID_LEN + 1];

    nm_rng_uuid(&server->rng, id);
    f->id = nm_arena_str(arena, id);
    f->namespace = e->namespace;
    f->priority = e->priority;
    f->type = e->type;
    f->triggered_by = "failed-follow-up";
    f->job_id = e->job_id;
    f->job_modify_index = e->job_modify_index;
    f->status = nm_state_text(NM_EVAL_PENDING);
    f->wait.ns = FOLLOWUP_WAIT + (int64_t)nm_rng_below(&server->rng, FOLLOWUP_JITTER);
    f->previous_eval = e->id;
    f->create_time = f->modify_time = server_now(server);
    e->status = nm_state_text(NM_EVAL_FAILED);
    e->status_description = nm_arena_printf(
        arena, "evaluation reached delivery limit (%d)", EVAL_DELIVERIES_MAX);
    if (eval->deliveries >= EVAL_DELIVERIES_MAX)
        eval_delay_followup(server, eval, e, f, arena);
    e->next_eval = f->id;
    e->modify_time = f->create_time;
    nm_list_push(arena, &req->evals, e);
    nm_list_push(arena, &req->evals, f);
    return req;
}

/* ---- leadership -------------------------------------------------------------------- */
static bool job_has_evaluation(const struct server *server, const struct nm_job *job)
{
    struct store_iter it = store_evals_by_job(server->store, job->namespace, job->id);
    const struct nm_eval *eval;

    store_iter_reverse(&it);
    eval = store_next(&it);
    return eval && eval->create_index >= job->job_modify_index;
}

/* Creates the evaluations that an earlier leader did not write. Scaling a job writes two
 * log entries: the job, then its evaluation. This matches Nomad, because API clients see
 * the index numbers. If the leader was lost between the two entries, the evaluation is
 * missing. Only the most recent jobs can be affected. */
static void evals_add_missing(struct server *server)
{
    struct store_iter it = store_jobs_by_modify(server->store);
    struct nm_arena *arena = nm_arena_new();
    struct nm_eval_update_request *req = NM_NEW(arena, nm_eval_update_request);
    const uint64_t last = store_latest_index(server->store);
    const struct nm_job *job;

    store_iter_reverse(&it);
    for (int n = 0; n < RECENT && (job = store_next(&it)) != NULL; n++) {
        struct nm_eval *eval;

        if (job->job_modify_index + RECENT < last || job->periodic ||
            (job->parameterized_job && !job->dispatched) ||
            job_has_evaluation(server, job) || store_job_is_queued(server->store, job))
            continue;
        eval = evals_make(server, arena, job->namespace, job->type, job->priority,
                          "job-register", job->id);
        eval->job_modify_index = job->job_modify_index;
        nm_list_push(arena, &req->evals, eval);
    }
    if (req->evals.n)
        server_propose(server, FSM_eval_update, &nm_eval_update_request_schema, req, NULL,
                       NULL);
    nm_arena_free(arena);
}

static void evals_establish(struct server *server, void *arg)
{
    struct eval_watcher *watcher = arg;

    watcher->enabled = true;
    evals_set_enabled(watcher, !store_scheduler_config(server->store)->pause_eval_broker);
    env_timer(server->env, &watcher->cancel, CANCEL_EVERY, evals_cancel_superseded,
              watcher);
    env_timer(server->env, &watcher->failed, UNBLOCK_FAILED_EVERY, evals_retry_failed,
              watcher);
    evals_add_missing(server);
    missed_search_start(&watcher->missed, server);
}

static void evals_revoke(struct server *server, void *arg)
{
    struct eval_watcher *watcher = arg;

    watcher->enabled = false;
    missed_search_stop(&watcher->missed);
    env_timer_cancel(server->env, &watcher->cancel);
    env_timer_cancel(server->env, &watcher->failed);
    env_timer_cancel(server->env, &watcher->duplicates);
    evals_set_enabled(watcher, false);
}

struct eval_watcher *evals_new(struct server *server)
{
    struct eval_watcher *watcher = nm_alloc(sizeof *watcher);

    watcher->server = server;
    server_leader_hook(server, "evaluations", evals_establish, evals_revoke, watcher);
    server_on_fact(server, evals_on_fact, watcher);
    return watcher;
}

void evals_free(struct eval_watcher *watcher)
{
    if (!watcher)
        return;
    env_timer_cancel(watcher->server->env, &watcher->cancel);
    env_timer_cancel(watcher->server->env, &watcher->failed);
    env_timer_cancel(watcher->server->env, &watcher->duplicates);
    missed_search_stop(&watcher->missed);
    free(watcher);
}

struct nm_eval *evals_make(struct server *server, struct nm_arena *arena, const char *ns,
                           const char *type, int64_t priority, const char *trigger,
                           const char *job_id)
{
    struct nm_eval *eval = NM_NEW(arena, nm_eval);
    char id[NM_UUID_LEN + 1];

    env_uuid(server->env, id);
    eval->id = nm_arena_str(arena, id);
    eval->namespace = nm_arena_str(arena, ns);
    eval->priority = priority;
    eval->type = nm_arena_str(arena, type);
    eval->triggered_by = trigger;
    eval->job_id = nm_arena_str(arena, job_id);
    eval->status = nm_state_text(NM_EVAL_PENDING);
    eval->create_time = eval->modify_time = server_now(server);
    return eval;
}
