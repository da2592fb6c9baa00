/* SPDX-License-Identifier: Apache-2.0 */
/* Examines all allocations of a deployment in batches (survey.h). */
#include "server/internal.h"
#include "server/deployment/survey.h"

#define ROWS 256u /* rows visited in one loop iteration */
/* Pause before the next survey, for each batch that the last survey needed. A survey of
 * only one batch causes no pause. */
#define PAUSE (4 * NM_MILLISECOND)

/* ---- state of an allocation -------------------------------------------------------- */

static bool alloc_has_health(const struct nm_alloc *a)
{
    return a->deployment_status &&
           NM_HAS(nm_alloc_deployment_status, a->deployment_status, healthy);
}

bool survey_failed(const struct nm_alloc *a)
{
    return nm_streq(a->client_status, "failed") && !fsm_alloc_is_server_terminal(a) &&
           nm_empty(a->next_allocation) && nm_empty(a->followup_eval_id);
}

bool survey_is_healthy(const struct nm_alloc *a)
{
    return alloc_has_health(a) && a->deployment_status->healthy;
}

/* Returns true if the client reports the allocation as unhealthy, or if it failed before
 * the client could report its health. */
static bool alloc_is_unhealthy(const struct nm_alloc *a)
{
    return alloc_has_health(a) ? !a->deployment_status->healthy : survey_failed(a);
}

static bool alloc_is_marked(const struct nm_alloc *a)
{
    const struct nm_desired_transition *t = a->desired_transition;

    return t && (t->reschedule || t->force_reschedule);
}

/* Returns true if the allocation must be marked for rescheduling. During a deployment,
 * the scheduler replaces a failed allocation only if it has this mark. */
static bool alloc_needs_mark(const struct nm_alloc *a)
{
    return (alloc_is_unhealthy(a) || survey_failed(a)) && !alloc_is_marked(a);
}

/* Returns true if waiting for the deadline is useless, because there is no deadline or
 * nothing will replace the allocation. */
static bool alloc_fails_deployment(struct server *s, const struct nm_alloc *a,
                                   const struct nm_deployment_state *g)
{
    struct sched_reschedule r = { 0 };

    if (!alloc_is_unhealthy(a))
        return false;
    if (g->progress_deadline.ns == 0)
        return true;
    if (!sched_reschedule_policy(a))
        return true;
    sched_reschedule_next(a, server_now(s), &r);
    return !r.eligible;
}

/* Returns the index of the state that the job's newest evaluation has seen. */
static uint64_t job_get_evaluated_index(struct server *s, const struct nm_deployment *d)
{
    struct store_iter it = store_evals_by_job(s->store, d->namespace, d->job_id);
    const struct nm_eval *e;
    uint64_t max = 0;

    while ((e = store_next(&it)) != NULL) {
        if (nm_streq(e->status, "canceled"))
            continue;
        max = NM_MAX(max, e->snapshot_index ? e->snapshot_index : e->create_index);
    }
    return max;
}

/* ---- batches ----------------------------------------------------------------------- */

static void survey_add_alloc(struct survey *v, const struct nm_alloc *a,
                             const struct nm_deployment_state *g)
{
    bool marks = alloc_needs_mark(a);

    if (marks)
        nm_strings_push(v->a, &v->to_replace, a->id);
    if (alloc_fails_deployment(v->s, a, g)) {
        v->fail = true;
        v->rollback = v->rollback || g->auto_revert;
    } else if (marks) {
        v->replace = true;
    }
    if (alloc_has_health(a) && a->deployment_status->modify_index > v->seen)
        v->eval = true;
}

static void survey_visit_alloc(struct survey *v, const struct store_alloc *r)
{
    uint32_t i = nm_places_get(&v->groups, r->task_group);
    const struct nm_deployment_state *g = i == NM_NOWHERE ? NULL : v->d->task_groups.v[i];
    const struct nm_alloc *a;

    if (!g ||
        /* no allocation of the group has reported its health yet */
        (!r->is_client_terminal && !survey_count_reported(g) && !v->all))
        return;
    a = store_alloc_open(r);
    /* A canary that prevents the automatic promotion must not prevent the failure, too.
     */
    if (v->promotes_itself && g->desired_canaries > 0 && !g->promoted)
        v->healthy[i] += sched_alloc_is_healthy_now(a);
    else
        v->healthy[i] += !r->is_terminal && survey_is_healthy(a);
    if (!r->is_terminal && survey_is_healthy(a) && a->unready) {
        v->has_unready = true;
        v->unready_reverts |= g->auto_revert;
    }
    survey_add_alloc(v, a, g);
}

/* Examines the next batch of allocations. Returns true if no more are left. */
static bool survey_visit_batch(struct survey *v)
{
    const struct store_alloc *r = NULL;

    v->parts++;
    for (uint32_t i = 0; i < ROWS; i++) {
        r = store_next_alloc(&v->it);
        if (!r)
            return true;
        survey_visit_alloc(v, r);
    }
    return false;
}

static void survey_continue(void *arg)
{
    struct survey *v = arg;

    if (!survey_visit_batch(v)) {
        env_timer(v->s->env, &v->timer, 0, survey_continue, v);
        return;
    }
    store_iter_release(&v->it);
    v->running = false;
    v->done(v->arg);
}

bool survey_begin(struct survey *v, struct server *s, const struct nm_deployment *d,
                  bool all, void (*done)(void *arg), void *arg)
{
    assert(!v->running);
    survey_stop(v);
    *v = (struct survey){ .s = s, .d = nm_ref(d), .done = done, .arg = arg, .all = all };
    v->a = nm_arena_new();
    v->healthy = NM_GET_N(v->a, d->task_groups.n, int64_t);
    for (uint32_t i = 0; i < d->task_groups.n; i++)
        nm_places_put(&v->groups, d->task_groups.k[i], i);
    v->promotes_itself = sched_deployment_has_auto_promote(d);
    v->seen = job_get_evaluated_index(s, d);
    v->it = store_allocs_by_deployment(s->store, d->id);
    if (survey_visit_batch(v))
        return true;
    store_iter_hold(&v->it);
    v->running = true;
    env_timer(s->env, &v->timer, 0, survey_continue, v);
    return false;
}

void survey_stop(struct survey *v)
{
    if (v->running) {
        env_timer_cancel(v->s->env, &v->timer);
        store_iter_release(&v->it);
    }
    nm_places_done(&v->groups);
    nm_arena_unref(v->a);
    nm_unref(v->d);
    *v = (struct survey){ .parts = v->parts };
}

int64_t survey_healthy(const struct survey *v, const char *group)
{
    uint32_t i = nm_places_get(&v->groups, group);

    return i == NM_NOWHERE ? 0 : v->healthy[i];
}

int64_t survey_pause(const struct survey *v)
{
    return v->parts > 1 ? v->parts * PAUSE : 0;
}
