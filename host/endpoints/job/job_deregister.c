/* SPDX-License-Identifier: Apache-2.0 */
/* Deregisters jobs with many allocations. Purging a job deletes all allocations; stopping
 * it without a shutdown delay changes all of them. To keep loop iterations short, several
 * log entries with a few allocations each do this, and the job itself is changed last:
 *
 *   purge      stop the job, so that nothing is placed --> delete its allocations, a few
 *              in each entry --> delete the job and the remaining allocations
 *   no delay   mark its allocations, a few in each entry --> stop the job */
#include "endpoints/job/job.h"

#define VISITS_MAX 1000u /* allocations read in one loop iteration */
#define PART 24u         /* allocations changed by one log entry */

struct clearing {
    struct nm_job_deregister_request *last;
    void (*done)(struct srv_call *c, uint64_t index, const struct fsm_result *res);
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
    bool has_quota = store_namespace_has_quota(srv_store(c), srv_ns(c));
    const struct store_alloc *r = NULL;

    for (size_t i = 0; i < VISITS_MAX && ret->n < PART; i++) {
        r = store_next_alloc(&c->page->it);
        if (!r)
            return false;
        if (purge && has_quota && !r->is_client_terminal)
            continue; /* placed meanwhile; the last entry refuses the purge */
        if (purge || !r->is_terminal)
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

static void job_clear_continue(void *arg)
{
    struct srv_call *c = arg;
    struct clearing *x = c->state;
    nomad_strings ids = { 0 };
    bool more = job_clear_find_allocs(c, x->last->purge, &ids);

    if (ids.n) {
        job_clear_propose_part(c, x->last->purge, &ids);
    } else if (more) {
        env_timer(server_env(c->s), &c->timer, 0, job_clear_continue, c);
    } else {
        x->last->no_shutdown_delay = false; /* the allocations are marked already */
        c->state = x->caller_state;
        srv_propose(c, FSM_job_deregister, x->last, x->done);
    }
}

void job_deregister_in_parts(struct srv_call *c, const struct nm_job *j,
                             struct nm_job_deregister_request *req,
                             void (*done)(struct srv_call *c, uint64_t index,
                                          const struct fsm_result *res))
{
    struct nm_job_deregister_request *stop;
    struct clearing *x;

    if (req->purge && store_job_uses_quota(srv_store(c), j)) {
        srv_fail_http(c, 409, STORE_JOB_USES_QUOTA, j->id);
        return;
    }
    req->tombstone_time = req->purge ? tombstones_get_time(c->s) : 0;
    if ((!req->purge && !req->no_shutdown_delay) || !job_has_many_allocs(c, j)) {
        srv_propose(c, FSM_job_deregister, req, done);
        return;
    }
    x = NM_GET(c->a, struct clearing);
    *x = (struct clearing){ .last = req, .done = done, .caller_state = c->state };
    c->state = x;
    srv_keep(c, j);
    c->page = NM_GET(c->a, struct srv_page); /* the iterator is released with the call */
    c->page->it = store_allocs_by_job(srv_store(c), j->namespace, j->id);
    store_iter_hold(&c->page->it);
    if (!req->purge || j->stop) {
        job_clear_continue(c);
        return;
    }
    stop = NM_COPY(c->a, nm_job_deregister_request, req);
    stop->purge = stop->no_shutdown_delay = false;
    stop->eval = NULL;
    srv_propose(c, FSM_job_deregister, stop, job_clear_on_applied);
}
