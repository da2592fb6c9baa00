/* SPDX-License-Identifier: Apache-2.0 */
/* Creates and updates the scheduler's view of the state, and runs one evaluation from
 * start to end. */
#include "sched/sched.h"

#include "jobspec/admission/governance.h"
#include "sched/ctx.h"
#include "sched/quota.h"
#include "sched/node/select.h"
#include "sched/settled.h"
#include "store/store.h"

/* bytes of working memory that stay allocated between evaluations */
#define SCRATCH_KEPT (16u << 20)

/* ---- creation and changes of the state --------------------------------------------- */

static void sched_read_store(struct sched *sched)
{
    struct store_iter it = store_nodes(sched->store, NULL);
    const struct nm_node *node;
    const struct store_alloc *row;

    while ((node = store_next(&it)) != NULL)
        view_set_node(&sched->view, node);
    it = store_allocs(sched->store, NULL);
    while ((row = store_next_alloc(&it)) != NULL)
        view_set_record(&sched->view, row);
    /* build the index now, so that the loop thread need not do it later */
    index_update(&sched->view, UINT32_MAX);
}

struct sched *sched_new(const struct store *store)
{
    struct sched *sched = nm_alloc(sizeof *sched);

    sched->store = store;
    view_init(&sched->view, sched->store);
    settled_jobs_init(&sched->settled);
#ifdef NM_SANITIZED
    sched->checks_settled = true;
#endif
    sched_read_store(sched);
    return sched;
}

void sched_free(struct sched *sched)
{
    if (!sched)
        return;
    assert(!sched->busy);
    free(sched->deferred);
    nm_arena_unref(sched->scratch);
    settled_jobs_done(&sched->settled);
    view_done(&sched->view);
    free(sched);
}

bool sched_is_busy(const struct sched *sched)
{
    return sched->busy;
}

void sched_set_presence(struct sched *sched, struct sched_presence presence)
{
    sched->presence = presence;
}

void sched_swap(struct sched *sched, struct sched *other)
{
    struct cluster_view was = sched->view;
    struct settled_jobs settled = sched->settled;

    assert(!sched->view.journal && !sched->busy && !other->view.journal);
    sched->view = other->view;
    sched->view.st = sched->store;
    other->view = was;
    other->view.st = other->store;
    sched->settled = other->settled;
    other->settled = settled;
}

bool sched_free_some(struct sched *sched, size_t n)
{
    if (settled_jobs_remove_one(&sched->settled) || !view_free_some(&sched->view, n))
        return false;
    sched_free(sched);
    return true;
}

void sched_on_change(struct sched *sched, int table, const void *old, const void *new_)
{
    assert(old || new_);
    if (sched->busy) {
        deferred_add_change(sched, table, old, new_);
        return;
    }
    assert(!sched->view.journal);
    if (table == STORE_NODES)
        settled_on_node(sched, new_ ? new_ : old, !new_);
    else if (table == STORE_ALLOCS)
        settled_on_alloc(sched, new_ ? new_ : old);
    else if (table == STORE_JOBS && !new_)
        settled_forget_job(sched, old);
    if (table == STORE_NODES && new_)
        view_set_node(&sched->view, new_);
    else if (table == STORE_NODES)
        view_delete_node(&sched->view, ((const struct nm_node *)old)->id);
    else if (table == STORE_ALLOCS && new_)
        view_set_record(&sched->view, new_);
    else if (table == STORE_ALLOCS)
        view_remove_alloc(&sched->view, ((const struct store_alloc *)old)->id);
}

void sched_stats(const struct sched *sched, struct sched_stats *ret)
{
    *ret = sched->stats;
    ret->nodes = nm_map_count(sched->view.slots);
    ret->nodes_ready = sched->view.n_ready;
    ret->allocs = sched->view.n_allocs;
    ret->classes = sched->view.classes.n;
}

/* ---- one evaluation ---------------------------------------------------------------- */

static bool trigger_is_known(const char *t)
{
    static const char *const known[] = {
        "job-register",
        "job-deregister",
        "periodic-job",
        "node-drain",
        "node-update",
        "alloc-stop",
        "alloc-reschedule",
        "rolling-update",
        "queued-allocs",
        "scheduled",
        "deployment-watcher",
        "failed-follow-up",
        "max-plan-attempts",
        "alloc-failure",
        "preemption",
        "job-scaling",
        "region-failover",
        SCHED_TRIGGER_ORDER,
        SCHED_TRIGGER_REBALANCE,
        SCHED_TRIGGER_REBALANCE_ALL,
        "max-disconnect-timeout",
        "reconnect",
    };

    for (size_t i = 0; i < NM_COUNT(known); i++) {
        if (nm_streq(t, known[i]))
            return true;
    }
    return false;
}

bool sched_may_preempt(const struct nm_scheduler_configuration *cluster, const char *type)
{
    const struct nm_preemption_config *config =
        cluster ? cluster->preemption_config : NULL;

    if (nm_streq(type, "system"))
        return config ? config->system_scheduler_enabled : true;
    if (!config)
        return false;
    if (nm_streq(type, "sysbatch"))
        return config->sys_batch_scheduler_enabled;
    if (nm_streq(type, "batch"))
        return config->batch_scheduler_enabled;
    return config->service_scheduler_enabled;
}

struct sched_pool_rules sched_pool_rules(const struct store *store, const char *pool,
                                         const struct nm_scheduler_configuration *cluster)
{
    const struct nm_node_pool *node_pool =
        nm_empty(pool) ? NULL : store_node_pool(store, pool);
    const struct nm_node_pool_scheduler_configuration *own =
        node_pool ? node_pool->scheduler_configuration : NULL;
    struct sched_pool_rules rules = { 0 };

    if (cluster) {
        rules.spread = nm_streq(cluster->scheduler_algorithm, "spread");
        rules.oversubscribe = cluster->memory_oversubscription_enabled;
    }
    if (own && !nm_empty(own->scheduler_algorithm))
        rules.spread = nm_streq(own->scheduler_algorithm, "spread");
    if (own && NM_HAS(nm_node_pool_scheduler_configuration, own,
                      memory_oversubscription_enabled))
        rules.oversubscribe = own->memory_oversubscription_enabled;
    return rules;
}

bool ctx_oversubscribes(const struct sched_context *context, const struct nm_job *job)
{
    if (job == context->job)
        return context->oversubscribe;
    return sched_pool_rules(context->st, job->node_pool, context->in->config)
        .oversubscribe;
}

static void ctx_init(struct sched_context *context, struct sched *sched,
                     const struct sched_input *in, struct nm_arena *arena)
{
    const struct nm_scheduler_configuration *cfg = in->config;
    struct sched_pool_rules rules;
    const char *type;

    *context = (struct sched_context){
        .sched = sched, .v = &sched->view, .in = in, .arena = arena, .eval = in->eval
    };
    context->scratch = sched->scratch ? nm_take(&sched->scratch) : nm_arena_new();
    pace_begin(context);
    context->job = in->job ? in->job : ctx_find_job(context, context->st);
    /* The evaluation of a stop has the type "service", and can run after a new start. A
     * purged job can also return with another type. */
    type = sched_job_stopped(context->job) ? in->eval->type : context->job->type;
    if (!nm_streq(type, in->eval->type)) {
        struct nm_eval *eval = NM_SHALLOW(arena, nm_eval, in->eval);

        eval->type = nm_arena_str(arena, type);
        context->eval = eval;
    }
    context->batch = nm_streq(type, "batch") || nm_streq(type, "sysbatch");
    context->system = nm_streq(type, "system") || nm_streq(type, "sysbatch");
    rules =
        sched_pool_rules(context->st, context->job ? context->job->node_pool : NULL, cfg);
    context->oversubscribe = rules.oversubscribe;
    context->spread_algorithm = rules.spread;
    context->preempt = sched_may_preempt(in->config, type);
    context->queued = nm_map_new();
    context->plan = NM_NEW(arena, nm_plan);
    context->plan->eval_id = in->eval->id;
    context->plan->priority = in->eval->priority;
    context->plan->snapshot_index = store_latest_index(context->st);
    context->plan->job = (struct nm_job *)context->job;
    context->plan->all_at_once =
        context->job && (context->job->all_at_once || context->job->all_or_nothing);
    nm_arena_keep(arena, nm_arena_of(in->eval));
    if (cfg)
        nm_arena_keep(arena, nm_arena_of(cfg));
    if (context->job)
        nm_arena_keep(arena, nm_arena_of(context->job));
    eligibility_init(&context->elig, context->v, context->job, arena);
}

/* Returns the working memory of an evaluation to the scheduler. */
static void ctx_release_scratch(struct sched_context *context)
{
    struct sched *sched = context->sched;

    assert(context->scratch !=
           context->arena); /* the arena of the results is not returned */
    if (sched->scratch) {   /* another evaluation ended first */
        nm_arena_unref(nm_take(&context->scratch));
        return;
    }
    nm_arena_clear(context->scratch, SCRATCH_KEPT);
    sched->scratch = nm_take(&context->scratch);
}

static bool causes_still_apply(const nm_int_map *stored, const nm_int_map *now)
{
    for (uint32_t i = 0; i < stored->n; i++)
        if (!nm_int_map_get(now, stored->k[i]))
            return false;
    /* Any further cause is more important than nodes that are closed to the job. */
    if (nm_int_map_get(stored, JOBSPEC_NAMESPACE_REFUSED))
        return stored->n == now->n;
    return stored->n || !now->n;
}

/* Ignores the amounts, which follow the resource in parentheses. */
static bool quota_still_applies(const nomad_strings *stored, const nomad_strings *now)
{
    for (uint32_t i = 0; stored->n && i < now->n; i++)
        if (strncmp(stored->v[0], now->v[i], strcspn(stored->v[0], "(")) == 0)
            return true;
    return !stored->n && !now->n;
}

/* Returns true if the failures in the evaluation are still true. Counts and further
 * causes of the same kind are ignored, so that most retries need no log entry. */
static bool ctx_confirms_failures(const struct sched_context *context)
{
    const nm_dict *failures = &context->eval->failed_tg_allocs;

    for (uint32_t i = 0; i < context->failed.n; i++) {
        const struct nm_alloc_metric *now = context->failed.v[i];
        const struct nm_alloc_metric *old = nm_dict_get(failures, context->failed.k[i]);

        if (!old || !quota_still_applies(&old->quota_exhausted, &now->quota_exhausted) ||
            !causes_still_apply(&old->dimension_exhausted, &now->dimension_exhausted) ||
            !causes_still_apply(&old->constraint_filtered, &now->constraint_filtered))
            return false;
    }
    return failures->n == context->failed.n;
}

static void ctx_write_output(struct sched_context *context, struct sched_output *ret)
{
    bool was_blocked = nm_state_is(context->eval->status, NM_EVAL_BLOCKED);
    bool stays_blocked = was_blocked && !context->system && context->failed.n;
    const char *status =
        nm_state_text(stays_blocked ? NM_EVAL_BLOCKED : NM_EVAL_COMPLETE);
    bool empty = plan_is_empty(context->plan);

    assert(!context->blocked);
    if (!context->system && context->failed.n && !was_blocked) {
        context->blocked = eval_new_blocked(context);
        nm_list_push(context->arena, &context->evals, context->blocked);
    }
    if (context->unfinished)
        nm_list_push(context->arena, &context->evals,
                     eval_new(context, nm_state_text(NM_EVAL_PENDING), "queued-allocs",
                              "created to place further allocations of a large job"));
    for (uint32_t i = 0; i < context->followups.n; i++)
        nm_list_push(context->arena, &context->evals, context->followups.v[i]);
    ret->reblock = stays_blocked && ctx_confirms_failures(context);
    ret->eval = eval_copy_updated(context, status, "");
    ret->plan = empty && !context->in->annotate ? NULL : context->plan;
    ret->evals = context->evals;
    ret->claims = context->claims;
    ret->placed = context->placed;
    ret->order = context->order;
    ret->order_due = context->order_due;
}

/* Returns true if a job with all_or_nothing has found nodes for only some of its new
 * allocations. */
static bool ctx_has_partial_plan(const struct sched_context *context)
{
    return context->job && context->job->all_or_nothing && context->placed_new &&
           context->failed.n && !context->withheld && !ctx_is_canceled(context);
}

/* Runs the scheduler once for the evaluation. Returns -EAGAIN if the plan was discarded
 * because it placed only a part of an all_or_nothing job. Then *failures holds the
 * reasons. A second attempt that receives these failures places no new allocation.
 * Also returns -EAGAIN after settled_give_up(). The second attempt reads the whole job.
 */
static int sched_attempt(struct sched *sched, const struct sched_input *in,
                         struct nm_arena *arena, nm_dict *failures,
                         struct sched_output *ret, struct nm_error *reterr)
{
    struct sched_context context;
    int r;

    memset(ret, 0, sizeof *ret);
    if (!nm_streq(in->eval->type, "service") && !nm_streq(in->eval->type, "batch") &&
        !nm_streq(in->eval->type, "system") && !nm_streq(in->eval->type, "sysbatch"))
        return nm_fail(reterr, -EINVAL, "unknown scheduler '%s'", in->eval->type);
    if (!trigger_is_known(in->eval->triggered_by))
        return nm_fail(reterr, -EINVAL, "scheduler cannot handle '%s' evaluation reason",
                       in->eval->triggered_by);
    ctx_init(&context, sched, in, arena);
    context.withheld = failures->n ? failures : NULL;
    assert(in->now_ns && in->rng);
    sched->view.job = context.job;
    quota_begin(&context);
    view_begin_undo(&sched->view);
    if (!context.system)
        r = generic_process(&context, reterr);
    else
        r = system_process(&context, reterr);
    settled_end(&context);
    if (!r && context.needs_all_parts) {
        sched->stats.repeated++;
        r = -EAGAIN;
    }
    if (!r && ctx_has_partial_plan(&context)) {
        *failures = context.failed;
        r = -EAGAIN;
    }
    if (!r && in->explain_group)
        ret->explanation = explain_group(&context, in->explain_group, in->explain_nodes);
    pace_undo_plan(&context, r);
    if (!r) {
        ctx_write_output(&context, ret);
        ctx_count_work(&context, nm_map_count(context.queued) * WORK_INSPECT);
        pace_keep_objects(&context);
    }
    selector_free_all(&context);
    nm_map_free(context.queued);
    pace_end(&context, ret);
    quota_end(&context);
    pace_done(&context);
    ctx_release_scratch(&context);
    sched->view.job = NULL;
    sched->stats.processed++;
    sched->stats.node_scores += context.scores;
    if (context.excess)
        return nm_fail_http(reterr, 400, "%s", context.excess);
    if (context.canceled)
        return nm_fail(reterr, -NM_ESHUTDOWN,
                       "the server's state is being replaced: try again");
    return r;
}

static int sched_decide(struct sched *sched, const struct sched_input *in,
                        struct nm_arena *arena, struct sched_output *ret,
                        struct nm_error *reterr)
{
    nm_dict failures = { 0 };
    int r = sched_attempt(sched, in, arena, &failures, ret, reterr);

    return r == -EAGAIN ? sched_attempt(sched, in, arena, &failures, ret, reterr) : r;
}

/* ---- checking the shortcuts -------------------------------------------------------- */
void sched_check_choices(struct sched *sched)
{
    sched->checked = sched->checks_settled = true;
}

static bool sched_checks_eval(struct sched *sched, const struct sched_input *in)
{
    if (in->all_nodes || !sched->checks_settled)
        return false;
    return sched->checked ||
           settled_find_job(sched, in->eval->namespace, in->eval->job_id);
}

/* An evaluation that waits for one node lists the classes of the nodes that were visited.
 * This list has no effect. */
static bool evals_are_equal(const struct nm_eval *eval, struct nm_eval *expected)
{
    if (!nm_empty(eval->node_id))
        expected->class_eligibility = eval->class_eligibility;
    return nm_equal(&nm_eval_schema, eval, expected);
}

static bool outputs_are_equal(const struct sched_output *left,
                              const struct sched_output *right)
{
    bool same = !left->plan == !right->plan && left->evals.n == right->evals.n &&
                nm_equal(&nm_eval_schema, left->eval, right->eval);

    if (same && left->plan)
        same = nm_equal(&nm_plan_schema, left->plan, right->plan);
    for (uint32_t i = 0; same && i < left->evals.n; i++)
        same = evals_are_equal(left->evals.v[i], right->evals.v[i]);
    return same;
}

int sched_process(struct sched *sched, const struct sched_input *in,
                  struct nm_arena *arena, struct sched_output *ret,
                  struct nm_error *reterr)
{
    const struct sched_stats stats = sched->stats;
    struct sched_input few = *in, all = *in;
    struct sched_output expected;
    struct nm_error error = { 0 };
    struct nm_rng rng, copy;
    struct nm_arena *other;
    int r, other_r;

    if (!sched_checks_eval(sched, in))
        return sched_decide(sched, in, arena, ret, reterr);
    /* Both runs need the same random numbers. Use private generators, because other code
     * draws from in->rng during pauses. */
    nm_rng_seed(&rng, nm_rng_u64(in->rng));
    copy = rng;
    few.rng = &rng;
    all.rng = &copy;
    all.all_nodes = true;
    all.inflight = false;
    all.pace = NULL;
    other = nm_arena_new();
    other_r = sched_decide(sched, &all, other, &expected, &error);
    sched->stats = stats;
    r = sched_decide(sched, &few, arena, ret, reterr);
    /* A second attempt can have other random numbers, and a newer state. */
    if (r >= 0 && !ret->stale && sched->stats.repeated == stats.repeated &&
        (other_r < 0 ||
         (ret->index == expected.index && !outputs_are_equal(ret, &expected))))
        assert(!"a visit of all nodes and allocations leads to another result");
    nm_arena_unref(other);
    return r;
}
