/* SPDX-License-Identifier: Apache-2.0 */
/* Deregisters jobs with many allocations. Purging a job deletes all allocations; stopping
 * it without a shutdown delay changes all of them. To keep loop iterations short, several
 * log entries with a few allocations each do this, and the job itself is changed last:
 *
 *   purge      stop the job, so that nothing is placed --> delete its allocations, a few
 *              in each entry --> delete the job and the remaining allocations
 *   no delay   mark its allocations, a few in each entry --> stop or purge the job */
#include "endpoints/job/job.h"

#define VISITS_MAX 1000u /* allocations read in one loop iteration */
#define PART 24u         /* allocations changed by one log entry */

struct clearing {
    struct nm_job_deregister_request *last;
    void (*done)(struct srv_call *c, uint64_t index, const struct fsm_result *res);
    const struct nm_job *job;
    void *caller_state; /* c->state, which `done` expects */
};

static bool job_has_many_allocs(struct srv_call *c, const struct nm_job *j)
{
    struct store_iter it = store_allocs_by_job(srv_store(c), j->namespace, j->id);
    size_t n = 0;

    while (n <= PART && store_next_alloc(&it))
        n++;
    return n > PART;
}

static void job_clear_continue(void *arg);

static void job_clear_on_applied(struct srv_call *c, uint64_t index,
                                 const struct fsm_result *res)
{
    (void)index;
    (void)res;
    job_clear_continue(c);
}

/* Adds the next allocations to change to *ret. Returns false if there are no more. */
static bool job_clear_find_allocs(struct srv_call *c, bool purge, nomad_strings *ret)
{
    const struct clearing *clearing = c->state;
    bool has_quota = store_namespace_has_quota(srv_store(c), srv_ns(c));
    const struct store_alloc *r = NULL;

    for (size_t i = 0; i < VISITS_MAX && ret->n < PART; i++) {
        r = store_next_alloc(&c->page->it);
        if (!r)
            return false;
        if (purge && has_quota && !r->is_client_terminal)
            continue; /* placed meanwhile; the last entry refuses the purge */
        if (purge || !(clearing->last->purge ? r->is_client_terminal : r->is_terminal))
            nm_strings_push(c->a, ret, r->id);
    }
    return true;
}

static void job_clear_propose_part(struct srv_call *c, bool purge,
                                   const nomad_strings *ids)
{
    struct nm_alloc_update_desired_transition_request *told;
    struct nm_desired_transition *t;

    if (purge) {
        struct nm_eval_reap_request *gone = NM_NEW(c->a, nm_eval_reap_request);

        gone->allocs = *ids;
        gone->tombstone_time = tombstones_get_time(c->s);
        srv_propose(c, FSM_eval_delete, gone, job_clear_on_applied);
        return;
    }
    told = NM_NEW(c->a, nm_alloc_update_desired_transition_request);
    t = NM_NEW(c->a, nm_desired_transition);
    t->no_shutdown_delay = true;
    NM_SET(nm_desired_transition, t, no_shutdown_delay);
    for (uint32_t i = 0; i < ids->n; i++)
        nm_dict_put(c->a, &told->allocs, ids->v[i], t);
    srv_propose(c, FSM_alloc_desired_transition, told, job_clear_on_applied);
}

/* Starts a pass over the allocations, which marks or deletes them. */
static void job_clear_start_pass(struct srv_call *call)
{
    const struct clearing *clearing = call->state;
    const struct nm_job *job = clearing->job;
    struct nm_job_deregister_request *stop;

    call->page->it = store_allocs_by_job(srv_store(call), job->namespace, job->id);
    store_iter_hold(&call->page->it);
    if (clearing->last->no_shutdown_delay || job->stop) {
        job_clear_continue(call);
        return;
    }
    stop = NM_COPY(call->a, nm_job_deregister_request, clearing->last);
    stop->purge = false;
    stop->eval = NULL;
    srv_propose(call, FSM_job_deregister, stop, job_clear_on_applied);
}

static void job_clear_continue(void *arg)
{
    struct srv_call *c = arg;
    struct clearing *x = c->state;
    nomad_strings ids = { 0 };
    bool deletes = !x->last->no_shutdown_delay;
    bool more = job_clear_find_allocs(c, deletes, &ids);

    if (ids.n) {
        job_clear_propose_part(c, deletes, &ids);
    } else if (more) {
        env_timer(server_env(c->s), &c->timer, 0, job_clear_continue, c);
    } else if (x->last->purge && !deletes) {
        x->last->no_shutdown_delay = false;
        store_iter_release(&c->page->it);
        job_clear_start_pass(c);
    } else {
        x->last->no_shutdown_delay = false; /* the allocations are marked already */
        c->state = x->caller_state;
        srv_propose(c, FSM_job_deregister, x->last, x->done);
    }
}

/* Returns true if tasks of the job can run now, or can be placed at any moment. */
static bool job_can_have_tasks(struct srv_call *call, const struct nm_job *job)
{
    struct store_iter it = store_allocs_by_job(srv_store(call), job->namespace, job->id);
    const struct nm_alloc *alloc;

    if (!job->stop && !nm_streq(job->status, "dead"))
        return true;
    store_iter_set_transient(&it);
    while ((alloc = store_next(&it)) != NULL)
        if (!fsm_alloc_is_terminal(alloc) ||
            nm_alloc_stopping_until(alloc) > srv_now(call))
            return true;
    return false;
}

bool job_refuse_unsafe_purge(struct srv_call *call, const struct nm_job *job)
{
    if (tombstones_get_time(call->s) || !job_can_have_tasks(call, job))
        return false;
    srv_fail_http(
        call, 409,
        "job \"%s\" cannot be purged while its tasks can run, because a server has an "
        "older or unknown version; stop the job, and purge it when its tasks have ended",
        job->id);
    return true;
}

void job_deregister_in_parts(struct srv_call *c, const struct nm_job *j,
                             struct nm_job_deregister_request *req,
                             void (*done)(struct srv_call *c, uint64_t index,
                                          const struct fsm_result *res))
{
    struct clearing *x;

    if (req->purge && store_job_uses_quota(srv_store(c), j)) {
        srv_fail_http(c, 409, STORE_JOB_USES_QUOTA, j->id);
        return;
    }
    if (req->purge && job_refuse_unsafe_purge(c, j))
        return;
    req->tombstone_time = req->purge ? tombstones_get_time(c->s) : 0;
    if ((!req->purge && !req->no_shutdown_delay) || !job_has_many_allocs(c, j)) {
        srv_propose(c, FSM_job_deregister, req, done);
        return;
    }
    x = NM_GET(c->a, struct clearing);
    *x = (struct clearing){
        .last = req, .done = done, .job = j, .caller_state = c->state
    };
    c->state = x;
    srv_keep(c, j);
    c->page = NM_GET(c->a, struct srv_page); /* the iterator is released with the call */
    job_clear_start_pass(c);
}
