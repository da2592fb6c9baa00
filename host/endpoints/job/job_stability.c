/* SPDX-License-Identifier: Apache-2.0 */
/* Clears the stability of job versions that new rules refuse.
 *
 * While the newest version of a job is not stable, the latest stable version can return:
 * by auto_revert, or in the scheduler (sched/reconcile/held.c). Neither waits for an
 * admission. job_admit.c examines that version with each update. After a change of the
 * stored policies or of a namespace, the leader examines it again, one job at a time.
 *
 * A new leader repeats the pass, because the previous one may not have finished it. Only
 * rules that are newer than the update count. The others have allowed the rollback, and
 * their answer can change with the time, or when the author's token expires.
 *
 * The rules of a policy plugin change without notice. A second review therefore repeats
 * its pass for the plugins without end. The two reviews are independent, so that a plugin
 * without an answer does not delay the stored policies. */
#include "base/logging/log.h"
#include "endpoints/access/author.h"
#include "endpoints/job/job.h"
#include "jobspec/jobspec.h"

#define JOBS_PER_ITERATION 64
#define REPEAT_DELAY_NS NM_MINUTE /* for plugins, and if a policy has given no answer */

struct stability_review {
    struct server *server;
    struct store_watch rules;
    struct nm_timer timer;
    struct store_iter jobs; /* held while `is_running` */
    bool is_for_plugins;
    bool is_established, is_running;
    bool has_new_rules; /* the rules have changed during this pass */
    bool is_incomplete; /* this pass could not decide about a job */
    /* The examination of one job, or NULL. This call has no RPC, and its arena owns it.
     */
    struct endpoint_call *call;
    const struct nm_job *job, *stable;
    const struct nm_job *replaced; /* the existing job for policies: `job` or `stable` */
    uint64_t reviewed_index;       /* as in struct admit_request */
    bool is_undecided;
    nm_list refused; /* struct nm_job, the newest first */
};

static void review_continue(void *arg);

static void review_schedule(struct stability_review *review, int64_t delay_ns)
{
    env_timer(server_env(review->server), &review->timer, delay_ns, review_continue,
              review);
}

static void review_free_call(struct stability_review *review)
{
    struct endpoint_call *call = nm_take(&review->call);

    review->refused = (nm_list){ 0 };
    if (!call)
        return;
    policy_cancel(&call->policy);
    nm_arena_unref(call->arena);
}

static void review_on_cleared(void *arg, const struct nm_error *error, uint64_t index,
                              const struct fsm_result *res)
{
    struct stability_review *review = arg;

    (void)index;
    (void)res;
    if (!error || !review->is_established)
        return;
    review->is_incomplete = true;
    if (!review->is_running && !review->timer.armed)
        review_schedule(review, REPEAT_DELAY_NS);
}

/* Begins with the oldest version, so that no refused version becomes the latest stable
 * one. */
static void review_end_job(struct stability_review *review)
{
    while (review->refused.n) {
        const struct nm_job *version = review->refused.v[--review->refused.n];
        const struct nm_job *stored =
            store_job_version(server_store(review->server), version->namespace,
                              version->id, version->version);
        struct nm_job_stability_request *request =
            NM_NEW(review->call->arena, nm_job_stability_request);

        if (!stored || stored->create_index != version->create_index)
            continue; /* The job was purged while the policies decided. */
        request->opt.namespace = version->namespace;
        request->job_id = version->id;
        request->job_version = version->version;
        server_propose(review->server, FSM_job_stability,
                       fsm_command_schema(FSM_job_stability), request, review_on_cleared,
                       review);
    }
    review_free_call(review);
}

static void review_on_examined(void *arg, const struct nm_error *error,
                               struct nm_job *patched)
{
    struct stability_review *review = arg;
    struct endpoint_call *call = review->call;
    const struct nm_job *stable = nm_take(&review->stable);

    assert(!patched);
    /* No later pass would ask all policies about a version behind a refused one. */
    if (review->refused.n)
        review->is_undecided = false;
    review->is_incomplete |= review->is_undecided;
    if (error && !review->is_undecided && review->replaced != stable) {
        /* As with an update, a rule that only forbids the step back does not count. */
        review->replaced = review->stable = stable;
    } else if (error && !review->is_undecided) {
        log_warn(
            "server", "a job version is refused now, and loses its mark as stable",
            "namespace", stable->namespace, "job", stable->id, "version",
            nm_arena_printf(call->arena, "%llu", (unsigned long long)stable->version),
            "reason", error->what, NULL);
        nm_list_push(call->arena, &review->refused, (void *)(uintptr_t)stable);
        review->stable = job_find_rollback_version(call, review->job, stable);
        review->replaced = review->job;
        review->reviewed_index = 0; /* The update has not examined older versions. */
    }
    review_schedule(review, 0);
}

/* Examines the stable version as if the author of the newest version submitted it. */
static void review_examine(struct stability_review *review)
{
    struct nm_job *copy = NM_SHALLOW(review->call->arena, nm_job, review->stable);

    job_copy_author(copy, review->job);
    review->is_undecided = false;
    admit_object(review->call,
                 &(struct admit_request){ .job = copy,
                                          .origin = review->job,
                                          .replaced = review->replaced,
                                          .is_review = true,
                                          .origin_excuses_all = true,
                                          .reviews_plugins = review->is_for_plugins,
                                          .reviewed_index = review->reviewed_index,
                                          .dry_run = true,
                                          .keeps_volumes = true,
                                          .from_controller = true,
                                          .override = true,
                                          .ret_is_undecided = &review->is_undecided },
                 review_on_examined, review);
}

static bool review_has_plugins(const struct stability_review *review)
{
    const struct endpoints_policy *plugins = &endpoint_methods(review->server)->policy;

    return plugins->decide && plugins->applies("job.register", plugins->arg);
}

/* Returns true, and sets review->stable, if the job can return to another version, and
 * its rules can have changed since its last update. */
static bool review_begin_job(struct stability_review *review, const struct nm_job *job)
{
    const struct store *store = server_store(review->server);
    const struct nm_namespace *namespace = store_namespace(store, job->namespace);
    /* Each policy can read the namespace. A rollout of data has asked no policy. */
    bool needs_all = (namespace && namespace->modify_index > job->job_modify_index) ||
                     jobspec_rolls_out_data(job);
    struct nm_arena *arena;

    if (job->stable || job->stop || !job->version)
        return false;
    if (review->is_for_plugins)
        review->reviewed_index = UINT64_MAX;
    else if (needs_all)
        review->reviewed_index = 0;
    else if (store_index(store, STORE_SENTINEL_POLICIES) >= job->job_modify_index)
        review->reviewed_index = job->job_modify_index;
    else
        return false;
    arena = nm_arena_new();
    review->call = NM_GET(arena, struct endpoint_call);
    *review->call = (struct endpoint_call){ .server = review->server, .arena = arena };
    review->replaced = review->job = endpoint_keep(review->call, job);
    review->stable = job_find_rollback_version(review->call, job, NULL);
    if (review->stable)
        return true;
    review_free_call(review);
    return false;
}

static void review_continue(void *arg)
{
    struct stability_review *review = arg;

    if (review->stable) {
        review_examine(review);
        return;
    }
    review_end_job(review);
    if (!review->is_running && review->is_for_plugins && !review_has_plugins(review)) {
        review_schedule(review, REPEAT_DELAY_NS); /* A reload can add a plugin. */
        return;
    }
    if (!review->is_running) {
        review->jobs = store_jobs(server_store(review->server), NULL, NULL);
        store_iter_hold(&review->jobs);
        review->is_running = true;
        review->has_new_rules = review->is_incomplete = false;
    }
    for (int i = 0; i < JOBS_PER_ITERATION && review->is_running; i++) {
        const struct nm_job *job = store_next(&review->jobs);

        if (!job) {
            store_iter_release(&review->jobs);
            review->is_running = false;
        } else if (review_begin_job(review, job)) {
            break;
        }
    }
    if (review->is_running || review->has_new_rules)
        review_schedule(review, 0);
    else if (review->is_incomplete || review->is_for_plugins)
        review_schedule(review, REPEAT_DELAY_NS);
}

static void review_on_rules_changed(struct store_watch *watch, uint64_t index, void *arg)
{
    struct stability_review *review = arg;

    (void)index;
    store_watch_table(watch, STORE_SENTINEL_POLICIES);
    store_watch_table(watch, STORE_NAMESPACES);
    if (review->is_for_plugins && !endpoint_methods(review->server)->policy.decide)
        return;
    review->has_new_rules = true;
    if (!review->is_running)
        review_schedule(review, 0);
}

static void review_establish(struct server *server, void *arg)
{
    struct stability_review *review = arg;

    review->is_established = true;
    store_watch_init(&review->rules, server_store(server), review_on_rules_changed,
                     review);
    review_on_rules_changed(&review->rules, 0, review);
}

static void review_revoke(struct server *server, void *arg)
{
    struct stability_review *review = arg;

    store_watch_done(&review->rules);
    env_timer_cancel(server_env(server), &review->timer);
    review_free_call(review);
    if (review->is_running)
        store_iter_release(&review->jobs);
    *review = (struct stability_review){ .server = server,
                                         .is_for_plugins = review->is_for_plugins };
}

static void review_add(struct server *server, const char *name, bool is_for_plugins)
{
    struct stability_review *review =
        NM_GET(server_arena(server), struct stability_review);

    review->server = server;
    review->is_for_plugins = is_for_plugins;
    server_leader_hook(server, name, review_establish, review_revoke, review);
}

void job_stability_init(struct server *server)
{
    review_add(server, "stable versions", false);
    review_add(server, "stable versions for plugins", true);
}
