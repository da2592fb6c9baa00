/* SPDX-License-Identifier: Apache-2.0 */
/* Methods Job.Plan and Job.Validate: preview a registration without changing the state.
 *
 * Plan runs the scheduler on the current state as if the job had been registered. The
 * answer has the differences between the jobs, the changes per group, and the allocations
 * that could not be placed. */
#include "acl/acl.h"
#include "endpoints/job/rollout.h"
#include "rules/rules.h"

/* ---- annotations: effects of a difference ------------------------------------------ */

static const struct {
    size_t offset;
    const char *name;
} update_kinds[] = {
    { offsetof(struct nm_desired_updates, ignore), "ignore" },
    { offsetof(struct nm_desired_updates, place), "create" },
    { offsetof(struct nm_desired_updates, migrate), "migrate" },
    { offsetof(struct nm_desired_updates, stop), "destroy" },
    { offsetof(struct nm_desired_updates, canary), "canary" },
    { offsetof(struct nm_desired_updates, in_place_update), "in-place update" },
    { offsetof(struct nm_desired_updates, destructive_update), "create/destroy update" },
    { offsetof(struct nm_desired_updates, disconnect), "disconnect" },
    { offsetof(struct nm_desired_updates, reconnect), "reconnect" },
    { offsetof(struct nm_desired_updates, reschedule_now), "reschedule now" },
    { offsetof(struct nm_desired_updates, reschedule_later), "reschedule later" },
};

static void group_diff_add_updates(struct nm_arena *a, struct nm_task_group_diff *g,
                                   const struct nm_desired_updates *u)
{
    if (u && !g->updates.k) /* a group without changes is encoded as {} instead of null */
        g->updates.k = NM_GET(a, const char *);
    for (size_t i = 0; u && i < NM_COUNT(update_kinds); i++) {
        uint64_t n = *(const uint64_t *)((const char *)u + update_kinds[i].offset);

        if (n)
            nm_int_map_put(a, &g->updates, update_kinds[i].name, (int64_t)n);
    }
}

static void group_diff_annotate_count(struct nm_arena *a, struct nm_task_group_diff *g)
{
    for (uint32_t i = 0; i < g->fields.n; i++) {
        struct nm_field_diff *f = g->fields.v[i];
        int64_t old = 0, now = 0;

        if (!nm_streq(f->name, "Count"))
            continue;
        (void)nm_parse_i64(f->old, &old); /* "" counts as 0 */
        (void)nm_parse_i64(f->new, &now);
        if (old != now)
            nm_strings_push(a, &f->annotations,
                            old < now ? "forces create" : "forces destroy");
        return;
    }
}

/* Returns whether a change of the task needs new allocations. Only its kill timeout,
 * services, constraints and affinities can change in place. */
static bool task_diff_needs_replacement(const struct nm_task_diff *t)
{
    for (uint32_t i = 0; i < t->fields.n; i++) {
        const struct nm_field_diff *f = t->fields.v[i];

        if (!nm_streq(f->name, "KillTimeout") && !nm_streq(f->type, "None"))
            return true;
    }
    for (uint32_t i = 0; i < t->objects.n; i++) {
        const struct nm_object_diff *o = t->objects.v[i];

        if (!nm_streq(o->name, "Service") && !nm_streq(o->name, "Constraint") &&
            !nm_streq(o->name, "Affinity") && !nm_streq(o->type, "None"))
            return true;
    }
    return false;
}

static const char *task_diff_get_annotation(const struct nm_task_diff *t,
                                            const struct nm_task_group_diff *g)
{
    if (nm_streq(t->type, "None"))
        return NULL;
    if (nm_streq(g->type, "Added") || nm_streq(g->type, "Deleted")) {
        if (nm_streq(t->type, "Added"))
            return "forces create";
        if (nm_streq(t->type, "Deleted"))
            return "forces destroy";
    }
    return task_diff_needs_replacement(t) ? "forces create/destroy update"
                                          : "forces in-place update";
}

#define NOTES_PART 128u /* groups to annotate between two pauses */

static void job_diff_annotate(struct nm_arena *a, struct nm_job_diff *d,
                              const struct nm_plan_annotations *plan,
                              const struct sched_pace *pace)
{
    for (uint32_t i = 0; i < d->task_groups.n; i++) {
        struct nm_task_group_diff *g = d->task_groups.v[i];

        if (plan)
            group_diff_add_updates(a, g, nm_dict_get(&plan->desired_tg_updates, g->name));
        group_diff_annotate_count(a, g);
        for (uint32_t t = 0; t < g->tasks.n; t++) {
            struct nm_task_diff *task = g->tasks.v[t];
            const char *note = task_diff_get_annotation(task, g);

            if (note)
                nm_strings_push(a, &task->annotations, note);
        }
        if (i % NOTES_PART == NOTES_PART - 1 && !pace->pause(pace->arg))
            return;
    }
}

/* ---- Plan -------------------------------------------------------------------------- */

/* Returns the job as it would be stored. If nothing changes, returns the stored job. */
static const struct nm_job *plan_make_registered_job(struct nm_job *j,
                                                     const struct nm_job *old, bool same)
{
    if (!old) {
        j->create_index = j->modify_index = j->job_modify_index = 1;
        return j;
    }
    if (same)
        return old;
    j->create_index = old->create_index;
    j->version = old->version + 1;
    j->adjustments = nm_job_count_adjustments(j, old);
    j->modify_index = j->job_modify_index = old->job_modify_index + 1;
    j->status = old->status;
    return j;
}

static void evals_set_times(struct srv_call *c, nm_list *evals)
{
    for (uint32_t i = 0; i < evals->n; i++) {
        struct nm_eval *e = evals->v[i];

        e->create_time = e->modify_time = srv_now(c);
        e->snapshot_index = 0; /* the plan belongs to no stored state */
    }
}

/* Lists the allocations that the plan preempts. An allocation that the caller cannot read
 * gets an empty entry, so that the caller learns only the number of such allocations. */
static void plan_add_preempted_allocs(struct srv_call *c, const struct nm_plan *p)
{
    for (uint32_t i = 0; i < p->node_preemptions.n; i++) {
        const nm_list *l = &p->node_preemptions.v[i];
        nm_list *stubs = &p->annotations->preempted_allocs;

        for (uint32_t k = 0; k < l->n; k++) {
            const struct nm_alloc *a =
                store_alloc(srv_store(c), NM_AT(nm_alloc, *l, k)->id);

            if (a && srv_may(c, a->namespace, ACL_BIT(ACL_NS_READ_JOB)))
                nm_list_push(c->a, stubs, srv_alloc_stub(c, a, false, true));
            else if (a)
                nm_list_push(c->a, stubs, NM_NEW(c->a, nm_alloc_list_stub));
        }
    }
}

/* A plan in progress. A worker thread compares the jobs, which can take longer than a
 * loop iteration for large ones. Then the scheduler runs. */
struct planning {
    struct nm_work work;
    struct fiber_task task;
    struct srv_call *c; /* this struct is allocated in the call's arena `a` */
    struct nm_arena *a, *worker_arena;
    const struct nm_job *old, *planned; /* planned: the job as it would be stored */
    struct nm_job *j;
    bool same, diffs; /* diffs: the caller requests the differences */
    struct nm_job_diff *diff;
    struct sched_output out;
    struct nm_error e;
};

static void plan_run_scheduler(struct fiber_task *t, const struct sched_pace *pace)
{
    struct planning *p = NM_CONTAINER(t, struct planning, task);
    struct srv_call *c = p->c;
    const struct nm_job *j = p->planned;
    /* Job modify index after the change; 0 for new and unchanged jobs. */
    uint64_t of = p->old && p->planned != p->old ? j->job_modify_index : 0;
    struct nm_eval *eval =
        srv_new_eval(c, j->namespace, j->type, j->priority, "job-register", j->id, of);
    struct sched_input in = { .eval = eval,
                              .now_ns = srv_now(c),
                              .rng = server_rng(c->s),
                              .config = store_scheduler_config(srv_store(c)),
                              .region = server_region(c->s),
                              .annotate = true,
                              .job = j,
                              .pace = pace };

    eval->annotate_plan = true;
    if (c->answered || sched_process(server_sched(c->s), &in, c->a, &p->out, &p->e) < 0)
        return;
    if (p->diff)
        job_diff_annotate(c->a, p->diff, p->out.plan ? p->out.plan->annotations : NULL,
                          pace);
}

static void plan_fill_response(struct planning *p)
{
    struct srv_call *c = p->c;
    const struct nm_job_plan_request *in = c->req;
    struct nm_job_plan_response *r = c->resp;

    if (p->out.plan)
        plan_add_preempted_allocs(c, p->out.plan);
    r->annotations = p->out.plan ? p->out.plan->annotations : NULL;
    r->failed_tg_allocs = p->out.eval->failed_tg_allocs;
    r->created_evals = p->out.evals;
    evals_set_times(c, &r->created_evals);
    r->diff = p->diff;
    if (in->diff && !p->diff) { /* omitted; Nomad's command line requires an object */
        r->diff = NM_NEW(c->a, nm_job_diff);
        r->diff->id = p->j->id;
        r->diff->type = p->same ? "None" : "Edited";
    }
    r->order = p->out.order;
    if (nm_job_max_running(p->j)) {
        r->order = r->order ? r->order : NM_NEW(c->a, nm_job_order);
        r->order->queue = queue_describe(srv_store(c), p->j, c->a);
    }
    job_order_hide_nodes(c, r->order);
    if (p->j->periodic)
        r->next_periodic_launch = periodic_next(p->j, srv_now(c));
}

static void plan_on_scheduled(struct fiber_task *t)
{
    struct planning *p = NM_CONTAINER(t, struct planning, task);
    struct nm_arena *a = p->a; /* p is allocated in it */

    if (p->c->answered) { /* the server has stopped meanwhile */
        nm_arena_unref(a);
        return;
    }
    if (p->e.code) {
        srv_fail(p->c, &p->e);
    } else {
        plan_fill_response(p);
        srv_reply(p->c);
    }
    nm_arena_unref(a);
}

static void plan_queue_scheduling(struct planning *p)
{
    p->planned = plan_make_registered_job(p->j, p->old, p->same);
    p->task = (struct fiber_task){ .run = plan_run_scheduler, .done = plan_on_scheduled };
    if (fiber_queue_run(server_fiber_queue(p->c->s), &p->task))
        plan_on_scheduled(&p->task);
}

static void plan_compare_jobs(void *arg)
{
    struct planning *p = arg;

    p->same = p->old && !nm_job_spec_changed(p->old, p->j);
    if (p->diffs)
        p->diff =
            nm_job_diff_make(p->old, p->same ? p->old : p->j, true, p->worker_arena);
}

static void plan_on_compared(void *arg)
{
    struct planning *p = arg;

    nm_arena_keep(p->a, p->worker_arena);
    nm_arena_unref(p->worker_arena);
    if (p->c->answered) /* the server has stopped meanwhile */
        nm_arena_unref(p->a);
    else
        plan_queue_scheduling(p);
}

static int plan_prepare_job(struct srv_call *c, struct nm_job *j, struct nm_error *e)
{
    return job_prepare_update(c, NM_NEW(c->a, nm_job_register_request), j, e);
}

static void plan_on_admitted(struct srv_call *c)
{
    const struct nm_job_plan_request *in = c->req;
    struct nm_job_plan_response *r = c->resp;
    struct nm_job *j = c->job_admission->result.job;
    const struct nm_job *old = srv_keep(c, store_job(srv_store(c), j->namespace, j->id));
    const uint64_t readers = ACL_BIT(ACL_NS_READ_JOB) | ACL_BIT(ACL_NS_SUBMIT_JOB);
    bool diffs = in->diff;
    struct nm_error refusal = { 0 };
    struct planning *p;

    /* Nomad shows the differences of such an update, so this is not an error. */
    if (job_check_update(old, j, &refusal) < 0)
        nm_strings_push(
            c->a, &c->job_admission->warnings,
            nm_arena_printf(c->a, "the registration will fail: %s", refusal.what));
    if (diffs && old && !srv_may(c, j->namespace, readers)) {
        diffs = false;
        nm_strings_push(c->a, &c->job_admission->warnings,
                        "the plan omits the differences, because they show the "
                        "registered job; use a token with the capability read-job");
    }
    r->warnings = job_format_warnings(c->a, &c->job_admission->warnings);
    if (old)
        r->job_modify_index = r->meta.index = old->job_modify_index;
    p = NM_GET(c->a, struct planning);
    *p = (struct planning){ .c = c, .a = nm_arena_ref(c->a), .old = old, .j = j };
    p->diffs = diffs;
    if (!diffs && !job_is_large(j)) {
        plan_compare_jobs(p);
        plan_queue_scheduling(p);
        return;
    }
    p->worker_arena = nm_arena_new();
    p->work =
        (struct nm_work){ .run = plan_compare_jobs, .done = plan_on_compared, .arg = p };
    server_env(c->s)->work(server_env(c->s), &p->work);
}

void job_plan(struct srv_call *c)
{
    const struct nm_job_plan_request *in = c->req;
    struct job_admission *admission;

    if (job_forward_to_its_region(c, in->job))
        return;
    if (!in->job) {
        srv_fail_http(c, 0, "Job required for plan");
        return;
    }
    admission = NM_GET(c->a, struct job_admission);
    admission->prepare = plan_prepare_job;
    admission->done = plan_on_admitted;
    admission->request.dry_run = true;
    job_admit(c, in->job, admission);
}

/* ---- Validate ---------------------------------------------------------------------- */

static void validate_on_checked(struct srv_call *c)
{
    struct nm_job_validate_response *r = c->resp;
    struct job_checked *result = c->state;

    if (result->e.code) {
        srv_fail(c, &result->e);
        return;
    }
    r->driver_config_validated = true;
    r->validation_errors = result->errors;
    if (result->errors.n)
        r->error = nm_multierror(c->a, &result->errors);
    r->warnings = job_format_warnings(c->a, &result->warnings);
    srv_reply(c);
}

void job_validate(struct srv_call *c)
{
    const struct nm_job_validate_request *in = c->req;

    if (!in->job) {
        srv_fail_http(c, 400, "Job must be specified");
        return;
    }
    c->state = NM_GET(c->a, struct job_checked);
    if (job_validate_start(c, in->job, c->state, validate_on_checked))
        validate_on_checked(c);
}
