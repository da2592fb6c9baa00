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

struct evals {
    struct server *s;
    struct nm_timer cancel, failed, duplicates;
    struct walk all[2]; /* walks over the pending and the blocked evaluations */
    struct missed_search missed;
    bool enabled;
};

/* ---- facts ------------------------------------------------------------------------- */
static void evals_on_eval(struct server *s, const struct nm_eval *e)
{
    const char *token = broker_outstanding(s->broker, e->id);

    if (nm_streq(e->status, "pending")) {
        /* the broker ignores evaluations that it already has */
        broker_enqueue(s->broker, e, NULL);
    } else if (nm_streq(e->status, "blocked")) {
        if (token)
            blocked_reblock(s->blocked, e, token);
        else
            blocked_block(s->blocked, e);
    } else if (nm_streq(e->status, "complete") && e->failed_tg_allocs.n == 0) {
        blocked_untrack(s->blocked, e->namespace, e->job_id);
    } else if (nm_streq(e->status, "canceled")) {
        broker_forget(s->broker, e->id);
    }
}

static bool node_has_same_volumes(const struct nm_node *a, const struct nm_node *b)
{
    if (a->host_volumes.n != b->host_volumes.n)
        return false;
    for (uint32_t i = 0; i < a->host_volumes.n; i++) {
        const struct nm_client_host_volume_config *x = a->host_volumes.v[i];
        const struct nm_client_host_volume_config *y =
            nm_dict_get(&b->host_volumes, a->host_volumes.k[i]);

        if (!y || !nm_equal(&nm_client_host_volume_config_schema, x, y))
            return false;
    }
    return true;
}

/* Returns true if two maps of node attributes are equal. Ignores the value of
 * "unique.storage.bytesfree", which changes all the time and does not affect where a job
 * may run. */
static bool attributes_are_same(const nomad_map *a, const nomad_map *b)
{
    _cleanup_(nm_places_done) struct nm_places in_b = { 0 };

    if (a->n != b->n)
        return false;
    for (uint32_t i = 0; i < b->n; i++)
        nm_places_put(&in_b, b->k[i], i);
    for (uint32_t i = 0; i < a->n; i++) {
        uint32_t at = nm_places_get(&in_b, a->k[i]);

        if (!nm_streq(at == NM_NOWHERE ? NULL : b->v[at], a->v[i]) &&
            !nm_streq(a->k[i], "unique.storage.bytesfree"))
            return false;
    }
    return true;
}

static bool object_is_same(const struct nomad_schema *s, const void *a, const void *b)
{
    return a && b ? nm_equal(s, a, b) : a == b;
}

/* Returns true if the nodes have the same CSI plugins as far as placement is concerned.
 * Ignores the time when a plugin was last seen. */
static bool node_has_same_plugins(const struct nm_node *a, const struct nm_node *b)
{
    if (a->csi_node_plugins.n != b->csi_node_plugins.n)
        return false;
    for (uint32_t i = 0; i < a->csi_node_plugins.n; i++) {
        const struct nm_csi_info *x = a->csi_node_plugins.v[i];
        const struct nm_csi_info *y =
            nm_dict_get(&b->csi_node_plugins, a->csi_node_plugins.k[i]);

        if (!y || x->healthy != y->healthy ||
            !object_is_same(&nm_csi_node_info_schema, x->node_info, y->node_info))
            return false;
    }
    return true;
}

/* Compares more than the class of the nodes, because the scheduler also uses health,
 * networks, volumes, and attributes that are unique to a node. */
bool evals_nodes_are_equivalent(const struct nm_node *a, const struct nm_node *b)
{
    _cleanup_(nm_arena_freep) struct nm_arena *tmp = nm_arena_new();

    return nm_streq(sched_state_class(a, tmp), sched_state_class(b, tmp)) &&
           nm_streq(a->name, b->name) && a->node_max_allocs == b->node_max_allocs &&
           object_is_same(&nm_node_resources_schema, a->node_resources,
                          b->node_resources) &&
           object_is_same(&nm_node_reserved_resources_schema, a->reserved_resources,
                          b->reserved_resources) &&
           attributes_are_same(&a->attributes, &b->attributes) &&
           attributes_are_same(&a->meta, &b->meta) && node_has_same_volumes(a, b) &&
           node_has_same_plugins(a, b);
}

static void evals_on_node(struct server *s, uint64_t index, const struct fsm_fact *f)
{
    const struct nm_node *n = f->obj, *old = f->old;

    if (!sched_node_ready(n))
        return;
    if (old && sched_node_ready(old) && evals_nodes_are_equivalent(old, n))
        return;
    blocked_unblock_class(s->blocked, n->computed_class, index);
    blocked_unblock_node(s->blocked, n->id, index);
}

/* Unblocks the evaluations that wait for the quota of this namespace, also those of other
 * namespaces with the same quota. */
static void evals_unblock_namespace_quota(struct server *s, const char *ns,
                                          uint64_t index)
{
    const struct nm_namespace *n = store_namespace(s->store, ns);

    if (n)
        blocked_unblock_quota(s->blocked, n->quota, index);
}

/* Unblocks the evaluations that wait for the old quota of a namespace. */
static void evals_on_namespace(struct server *s, uint64_t index, const struct fsm_fact *f)
{
    const struct nm_namespace *n = f->obj, *old = f->old;

    if (old && !nm_streq(old->quota, n->quota))
        blocked_unblock_quota(s->blocked, old->quota, index);
}

static bool alloc_uses_quota(const struct nm_alloc *a)
{
    return a && !fsm_alloc_is_client_terminal(a);
}

/* Unblocks the evaluations that wait for the quota or the node of a terminated
 * allocation. */
static void evals_on_alloc(struct server *s, uint64_t index, const struct fsm_fact *f)
{
    const struct nm_alloc *a = f->obj, *old = f->old;
    bool deleted = f->kind == FACT_ALLOC_DELETED;
    const struct nm_node *n;

    if (store_count(s->store, STORE_QUOTAS) &&
        (deleted ? alloc_uses_quota(a) : alloc_uses_quota(old) && !alloc_uses_quota(a)))
        evals_unblock_namespace_quota(s, a->namespace, index);
    if (fsm_alloc_is_client_terminal(a) == deleted ||
        (old && fsm_alloc_is_client_terminal(old)))
        return;
    n = store_node(s->store, a->node_id);
    if (!n)
        return;
    blocked_unblock_class(s->blocked, n->computed_class, index);
    blocked_unblock_node(s->blocked, n->id, index);
}

/* Unblocks evaluations if the volume can take another claim or has changed, but not for
 * each step of a claim's release. */
static void evals_on_volume(struct server *s, uint64_t index, const struct fsm_fact *f)
{
    const struct nm_csi_volume *v = f->obj, *old = f->old;
    uint32_t now = v->read_claims.n + v->write_claims.n;
    uint32_t before = old ? old->read_claims.n + old->write_claims.n : 0;

    if (!old || now < before || (now == before && v->past_claims.n == old->past_claims.n))
        blocked_unblock_volume(s->blocked, v->id, index);
}

static void evals_on_plugin(struct server *s, uint64_t index, const struct fsm_fact *f)
{
    const struct nm_csi_plugin *p = f->obj, *old = f->old;

    if ((p->controllers_healthy && !(old && old->controllers_healthy)) ||
        (p->nodes_healthy && !(old && old->nodes_healthy)))
        blocked_unblock_volume(s->blocked, NULL, index);
}

static void evals_restore_one(void *arg, const void *row)
{
    evals_on_eval(arg, row);
}

static void evals_restore(struct evals *v)
{
    static const char *const statuses[] = { "pending", "blocked" };

    for (size_t i = 0; i < NM_COUNT(statuses); i++) {
        v->all[i].each = evals_restore_one;
        v->all[i].arg = v->s;
        walk_begin(&v->all[i], v->s, store_evals_by_status(v->s->store, statuses[i]));
    }
}

static void evals_set_enabled(struct evals *v, bool on)
{
    bool was = broker_enabled(v->s->broker);

    broker_set_fair_share(v->s->broker, store_scheduler_config(v->s->store)->fair_share);
    broker_set_enabled(v->s->broker, on);
    blocked_set_enabled(v->s->blocked, on);
    if (on && !was)
        evals_restore(v);
    for (size_t i = 0; i < NM_COUNT(v->all) && !on; i++)
        walk_stop(&v->all[i]);
}

static void evals_on_job(struct server *s, const struct fsm_fact *f)
{
    const struct nm_job *j = f->obj;

    if (f->kind == FACT_JOB_DELETED || j->stop)
        blocked_untrack(s->blocked, j->namespace, j->id);
}

static void evals_on_fact(struct server *s, uint64_t index, const struct fsm_fact *f,
                          void *arg)
{
    struct evals *v = arg;

    if (!v->enabled)
        return;
    switch (f->kind) {
    case FACT_EVAL:
        evals_on_eval(s, f->obj);
        break;
    case FACT_EVAL_DELETED:
        broker_forget(s->broker, ((const struct nm_eval *)f->obj)->id);
        break;
    case FACT_NODE:
        evals_on_node(s, index, f);
        break;
    case FACT_ALLOC:
    case FACT_ALLOC_CLIENT:
    case FACT_ALLOC_DELETED:
        evals_on_alloc(s, index, f);
        break;
    case FACT_JOB:
    case FACT_JOB_DELETED:
        evals_on_job(s, f);
        break;
    case FACT_CSI_VOLUME:
        evals_on_volume(s, index, f);
        break;
    case FACT_CSI_PLUGIN:
        evals_on_plugin(s, index, f);
        break;
    case FACT_NAMESPACE:
        evals_on_namespace(s, index, f);
        break;
    case FACT_QUOTA: /* its limits may have changed */
        blocked_unblock_quota(s->blocked, ((const struct nm_quota_spec *)f->obj)->name,
                              index);
        break;
    case FACT_SCHEDULER_CONFIG:
        evals_set_enabled(
            v, !((const struct nm_scheduler_configuration *)f->obj)->pause_eval_broker);
        break;
    default:
        break;
    }
}

/* ---- clean-up ---------------------------------------------------------------------- */
static void evals_on_canceled(void *arg, const struct nm_error *e, uint64_t index,
                              const struct fsm_result *res)
{
    (void)arg;
    (void)index;
    (void)res;
    if (e && e->code != -NM_ENOLEADER && e->code != -NM_ESHUTDOWN)
        log_warn("server", "evaluations could not be canceled", "reason", e->what, NULL);
}

/* Marks evaluations as canceled if they are still unfinished in the state. Consumes the
 * references. */
static void evals_cancel(struct server *s, const struct nm_eval **evals, size_t n,
                         bool duplicate)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    struct nm_eval_update_request *req = NM_NEW(a, nm_eval_update_request);

    for (size_t i = 0; i < n; i++) {
        const struct nm_eval *now = store_eval(s->store, evals[i]->id);
        struct nm_eval *e;

        if (now &&
            (nm_streq(now->status, "pending") || nm_streq(now->status, "blocked"))) {
            e = NM_COPY(a, nm_eval, now);
            e->status = "canceled";
            e->status_description =
                duplicate
                    ? nm_arena_printf(a,
                                      "existing blocked evaluation exists for job \"%s\"",
                                      e->job_id)
                    : "canceled after more recent eval was processed";
            e->modify_time = server_now(s);
            nm_list_push(a, &req->evals, e);
        }
        nm_unref(evals[i]);
    }
    if (req->evals.n)
        server_propose(s, FSM_eval_update, &nm_eval_update_request_schema, req,
                       evals_on_canceled, NULL);
}

static void evals_cancel_superseded(void *arg)
{
    struct evals *v = arg;
    const struct nm_eval *out[CANCEL_MAX];
    size_t n = broker_take_cancelable(v->s->broker, out, CANCEL_MAX);

    if (n)
        evals_cancel(v->s, out, n, false);
    env_timer(v->s->env, &v->cancel, n == CANCEL_MAX ? 0 : CANCEL_EVERY,
              evals_cancel_superseded, v);
}

static void evals_cancel_duplicates(void *arg)
{
    struct evals *v = arg;
    const struct nm_eval *out[CANCEL_MAX];
    size_t n = blocked_take_duplicates(v->s->blocked, out, CANCEL_MAX);

    if (n)
        evals_cancel(v->s, out, n, true);
    if (n == CANCEL_MAX)
        env_timer(v->s->env, &v->duplicates, 0, evals_cancel_duplicates, v);
}

static void evals_retry_failed(void *arg)
{
    struct evals *v = arg;

    blocked_unblock_failed(v->s->blocked);
    env_timer(v->s->env, &v->failed, UNBLOCK_FAILED_EVERY, evals_retry_failed, v);
}

void evals_schedule_duplicates(struct evals *v)
{
    if (v && v->enabled && !v->duplicates.armed)
        env_timer(v->s->env, &v->duplicates, 0, evals_cancel_duplicates, v);
}

/* The search ends at the newest complete evaluation, so it is short. */
const struct nm_eval *evals_find_counted(const struct server *s, const struct nm_job *job,
                                         const char *except_id)
{
    struct store_iter it = store_evals_by_job(s->store, job->namespace, job->id);
    const struct nm_eval *e;

    store_iter_reverse(&it);
    while ((e = store_next(&it)) != NULL && !nm_streq(e->status, "complete"))
        if (e->deliveries && nm_streq(e->status, "pending") &&
            !nm_streq(e->id, except_id))
            return e;
    return NULL;
}

/* Returns how often the job of `eval` was given up since its newest complete evaluation.
 */
static int eval_count_failed_before(const struct server *s, const struct nm_eval *eval)
{
    struct store_iter it = store_evals_by_job(s->store, eval->namespace, eval->job_id);
    const struct nm_eval *e;
    int n = 0;

    store_iter_reverse(&it);
    while (n < FOLLOWUP_DOUBLES && (e = store_next(&it)) != NULL &&
           !nm_streq(e->status, "complete"))
        n += nm_streq(e->triggered_by, "failed-follow-up");
    return n;
}

/* Prepares the follow-up of an evaluation whose processing was repeatedly interrupted by
 * the loss of the leader. The follow-up is delivered only once, and its delay doubles
 * with each failed predecessor. */
static void eval_delay_followup(const struct server *s, const struct nm_eval *was,
                                struct nm_eval *e, struct nm_eval *next,
                                struct nm_arena *a)
{
    next->deliveries = EVAL_DELIVERIES_MAX - 1;
    next->wait.ns <<= eval_count_failed_before(s, was);
    next->status_description = "delayed: earlier leaders failed while they processed "
                               "this job";
    e->status_description = nm_arena_printf(
        a, "evaluation reached delivery limit (%d): the leader failed each time",
        EVAL_DELIVERIES_MAX);
    e->deliveries = 0;
}

/* Creates a request for an evaluation that failed in all its deliveries. The request
 * marks the evaluation as failed, and adds a follow-up evaluation that tries again later.
 */
struct nm_eval_update_request *
evals_fail_and_retry(struct server *s, const struct nm_eval *eval, struct nm_arena *a)
{
    struct nm_eval_update_request *req = NM_NEW(a, nm_eval_update_request);
    struct nm_eval *e = NM_COPY(a, nm_eval, eval), *f = NM_NEW(a, nm_eval);
    char id[NM_UUID_LEN + 1];

    nm_rng_uuid(&s->rng, id);
    f->id = nm_arena_str(a, id);
    f->namespace = e->namespace;
    f->priority = e->priority;
    f->type = e->type;
    f->triggered_by = "failed-follow-up";
    f->job_id = e->job_id;
    f->job_modify_index = e->job_modify_index;
    f->status = "pending";
    f->wait.ns = FOLLOWUP_WAIT + (int64_t)nm_rng_below(&s->rng, FOLLOWUP_JITTER);
    f->previous_eval = e->id;
    f->create_time = f->modify_time = server_now(s);
    e->status = "failed";
    e->status_description =
        nm_arena_printf(a, "evaluation reached delivery limit (%d)", EVAL_DELIVERIES_MAX);
    if (eval->deliveries >= EVAL_DELIVERIES_MAX)
        eval_delay_followup(s, eval, e, f, a);
    e->next_eval = f->id;
    e->modify_time = f->create_time;
    nm_list_push(a, &req->evals, e);
    nm_list_push(a, &req->evals, f);
    return req;
}

/* ---- leadership -------------------------------------------------------------------- */
static bool job_has_evaluation(const struct server *s, const struct nm_job *j)
{
    struct store_iter it = store_evals_by_job(s->store, j->namespace, j->id);
    const struct nm_eval *e;

    store_iter_reverse(&it);
    e = store_next(&it);
    return e && e->create_index >= j->job_modify_index;
}

/* Creates the evaluations that an earlier leader did not write. Scaling a job writes two
 * log entries: the job, then its evaluation. This matches Nomad, because API clients see
 * the index numbers. If the leader was lost between the two entries, the evaluation is
 * missing. Only the most recent jobs can be affected. */
static void evals_add_missing(struct server *s)
{
    struct store_iter it = store_jobs_by_modify(s->store);
    struct nm_arena *a = nm_arena_new();
    struct nm_eval_update_request *req = NM_NEW(a, nm_eval_update_request);
    const uint64_t last = store_latest_index(s->store);
    const struct nm_job *j;

    store_iter_reverse(&it);
    for (int n = 0; n < RECENT && (j = store_next(&it)) != NULL; n++) {
        struct nm_eval *e;

        if (j->job_modify_index + RECENT < last || j->periodic ||
            (j->parameterized_job && !j->dispatched) || job_has_evaluation(s, j) ||
            store_job_is_queued(s->store, j))
            continue;
        e = evals_make(s, a, j->namespace, j->type, j->priority, "job-register", j->id);
        e->job_modify_index = j->job_modify_index;
        nm_list_push(a, &req->evals, e);
    }
    if (req->evals.n)
        server_propose(s, FSM_eval_update, &nm_eval_update_request_schema, req, NULL,
                       NULL);
    nm_arena_free(a);
}

static void evals_establish(struct server *s, void *arg)
{
    struct evals *v = arg;

    v->enabled = true;
    evals_set_enabled(v, !store_scheduler_config(s->store)->pause_eval_broker);
    env_timer(s->env, &v->cancel, CANCEL_EVERY, evals_cancel_superseded, v);
    env_timer(s->env, &v->failed, UNBLOCK_FAILED_EVERY, evals_retry_failed, v);
    evals_add_missing(s);
    missed_search_start(&v->missed, s);
}

static void evals_revoke(struct server *s, void *arg)
{
    struct evals *v = arg;

    v->enabled = false;
    missed_search_stop(&v->missed);
    env_timer_cancel(s->env, &v->cancel);
    env_timer_cancel(s->env, &v->failed);
    env_timer_cancel(s->env, &v->duplicates);
    evals_set_enabled(v, false);
}

struct evals *evals_new(struct server *s)
{
    struct evals *v = nm_alloc(sizeof *v);

    v->s = s;
    server_leader_hook(s, "evaluations", evals_establish, evals_revoke, v);
    server_on_fact(s, evals_on_fact, v);
    return v;
}

void evals_free(struct evals *v)
{
    if (!v)
        return;
    env_timer_cancel(v->s->env, &v->cancel);
    env_timer_cancel(v->s->env, &v->failed);
    env_timer_cancel(v->s->env, &v->duplicates);
    missed_search_stop(&v->missed);
    free(v);
}

struct nm_eval *evals_make(struct server *s, struct nm_arena *a, const char *ns,
                           const char *type, int64_t priority, const char *trigger,
                           const char *job_id)
{
    struct nm_eval *e = NM_NEW(a, nm_eval);
    char id[NM_UUID_LEN + 1];

    env_uuid(s->env, id);
    e->id = nm_arena_str(a, id);
    e->namespace = nm_arena_str(a, ns);
    e->priority = priority;
    e->type = nm_arena_str(a, type);
    e->triggered_by = trigger;
    e->job_id = nm_arena_str(a, job_id);
    e->status = "pending";
    e->create_time = e->modify_time = server_now(s);
    return e;
}
