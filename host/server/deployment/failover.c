/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the allocations of unreachable regions in this region, for jobs with `failover`.
 * Works on the leader of each region.
 *
 *   contact:  a ping every second to each region that such a job names
 *               two failures  -> log entry: the outage begins
 *               an answer     -> log entry: the region is back
 *   round:    after each ping while there are outages, for all jobs with failover
 *               outage longer than `after`               -> run the region's allocations
 *               back longer than `back_after`, and the   -> stop them
 *               region has the newest version of the job
 *               and runs all its allocations
 *
 * [F1] A region decides only from what it observes itself. It adopts its share of the
 *      allocations (jobspec/region_failover.c), which the scheduler adds to the counts of
 *      the job. So no region must be asked or informed.
 * [F2] The log contains the beginning of each outage and the regions whose allocations a
 *      job runs. A new leader continues with the same times.
 * [F3] A region that is cut off from the others, and still works, sees them as lost. Both
 *      sides then run all allocations until the contact is back.
 * [F4] The ping is Region.JobStatus without a job. It also fails if the region has no
 *      leader or no ready client, so such a region counts as unreachable. */
#include "rpc/rpc.h"
#include "jobspec/jobspec.h"
#include "server/internal.h"
#include "server/watchers.h"

#include "base/logging/log.h"
#include "base/memory/hash.h"
#include "base/text/strings.h"
#include "base/text/join.h"

/* Interval for pinging another region, which cannot report that it is unreachable. */
#define PING_EVERY NM_SECOND
#define PING_TIMEOUT (5 * NM_SECOND)
#define PINGS_LOST 2          /* failures after which a region counts as unreachable */
#define ROUND_JOBS 256u       /* jobs examined in one loop iteration */
#define CHANGES_MAX 64u       /* jobs changed by one log entry */
#define QUESTIONS_MAX 32u     /* unanswered questions to other regions */
#define RETRY_AFTER NM_SECOND /* pause after a log entry was rejected */

/* Another region. It exists while this server leads and a job names the region. */
struct failover_contact {
    struct failover_watcher *watcher;
    char *name;
    struct rpc_pending *call;
    struct nm_timer timer; /* the next ping, or the timeout of the current one */
    bool answered;         /* the last ping was answered */
    uint32_t failures;     /* consecutive failed pings */
    int64_t failed_at;     /* time of the first failed ping, Unix nanoseconds */
    /* In the current round: a job names the region (`named`); this region runs
     * allocations for it (`used`). */
    bool named, used;
};

/* A job with failover. */
struct failover_job {
    struct failover_watcher *watcher;
    struct nm_list item;
    struct nm_arena *arena;
    const char *key, *ns, *job_id;
    /* The pending RPC that asks `region` whether it runs all its allocations of the job
     * again. `complete` is the name of the region that has answered yes, or "". */
    struct rpc_pending *question;
    const char *region, *complete;
};

struct failover_watcher {
    struct server *server;
    bool enabled, proposing, logged_old;
    struct nm_map *contacts; /* struct failover_contact by region */
    struct nm_map *jobs;     /* struct failover_job by "namespace\njob" */
    struct nm_list order;    /* all struct failover_job */
    struct nm_list *next;    /* next job of the round, or the head; NULL: no round */
    struct nm_timer round;
    struct server_walk walk;
    uint32_t questions;
};

static void failover_schedule_round(struct failover_watcher *watcher, int64_t in);

/* ---- contacts ---------------------------------------------------------------------- */
static void contact_ping(void *arg);

static bool contact_is_lost(const struct failover_contact *contact)
{
    return contact->failures >= PINGS_LOST;
}

/* Returns true if the outage is not yet recorded in the state, or if a recorded outage
 * needs further checks as time passes. */
static bool contact_needs_round(const struct failover_contact *contact)
{
    return contact_is_lost(contact) ||
           store_region_outage(server_store(contact->watcher->server), contact->name);
}

static void contact_finish_ping(struct failover_contact *contact, bool answered)
{
    contact->answered = answered;
    if (!answered && !contact->failures++)
        contact->failed_at = server_now(contact->watcher->server);
    if (answered)
        contact->failures = 0;
    env_timer(server_env(contact->watcher->server), &contact->timer, PING_EVERY,
              contact_ping, contact);
    if (contact_needs_round(contact))
        failover_schedule_round(contact->watcher, 0);
}

static void contact_on_answer(const struct nm_error *error, void *resp, void *arg)
{
    struct failover_contact *contact = arg;

    (void)resp;
    contact->call = NULL;
    contact_finish_ping(contact, !error);
}

static void contact_on_timeout(void *arg)
{
    struct failover_contact *contact = arg;

    rpc_call_cancel(nm_take(&contact->call));
    contact_finish_ping(contact, false);
}

/* Pings the region. Polling is needed because no event reports that a region has become
 * unreachable. */
static void contact_ping(void *arg)
{
    struct failover_contact *contact = arg;
    struct rpc_caller *to =
        rpc_region_caller(server_rpc(contact->watcher->server), contact->name);
    struct nm_region_job_request *req;

    if (!to) {
        contact_finish_ping(contact, false);
        return;
    }
    req = NM_MAKE(nm_region_job_request); /* [F4] */
    req->opt.region = nm_arena_str(nm_arena_of(req), contact->name);
    contact->call = rpc_call(to, RPC_region_job, req, contact_on_answer, contact);
    nm_unref(req);
    env_timer(server_env(contact->watcher->server), &contact->timer, PING_TIMEOUT,
              contact_on_timeout, contact);
}

static void contact_add(struct failover_watcher *watcher, const char *region)
{
    struct failover_contact *contact = nm_map_get(watcher->contacts, region);

    if (!contact) {
        contact = nm_alloc(sizeof *contact);
        contact->watcher = watcher;
        contact->name = nm_strdup(region);
        nm_map_put(watcher->contacts, contact->name, contact);
        env_timer(server_env(watcher->server), &contact->timer, 0, contact_ping, contact);
    }
    contact->named = true;
}

static void contact_remove(struct failover_contact *contact)
{
    nm_map_del(contact->watcher->contacts, contact->name);
    env_timer_cancel(server_env(contact->watcher->server), &contact->timer);
    if (contact->call)
        rpc_call_cancel(contact->call);
    free(contact->name);
    free(contact);
}

static void outage_add_change(struct nm_region_failover_request *req,
                              struct nm_arena *arena, const char *region, int64_t since,
                              int64_t back)
{
    struct nm_region_outage *outage = NM_NEW(arena, nm_region_outage);

    outage->region = nm_arena_str(arena, region);
    outage->since = since;
    outage->back = back;
    nm_list_push(arena, &req->outages, outage);
}

/* Adds the outages that have begun or ended since the last round to `req`. */
static void contacts_add_changes(struct failover_watcher *watcher,
                                 struct nm_region_failover_request *req,
                                 struct nm_arena *arena)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(watcher->contacts, &iter);) {
        const struct failover_contact *contact = iter.val;
        const struct nm_region_outage *outage =
            store_region_outage(server_store(watcher->server), contact->name);

        if (contact_is_lost(contact) && (!outage || outage->back)) {
            log_warn("regions",
                     "a region is unreachable, or has no leader or no ready client",
                     "region", contact->name, NULL);
            outage_add_change(req, arena, contact->name, contact->failed_at, 0);
        } else if (outage && !outage->back && contact->answered) {
            log_info("regions", "a region is reachable again", "region", contact->name,
                     NULL);
            outage_add_change(req, arena, contact->name, outage->since,
                              server_now(watcher->server));
        }
    }
}

/* Adds to `req` the removal of the outage records that no job needs any more. Called at
 * the end of a round. */
static void contacts_add_ends(struct failover_watcher *watcher,
                              struct nm_region_failover_request *req,
                              struct nm_arena *arena)
{
    struct store_iter it = store_scan(server_store(watcher->server),
                                      STORE_BY_REGION_OUTAGES, 0, NULL, NULL, NULL);
    const struct nm_region_outage *outage;

    while ((outage = store_next(&it)) != NULL) {
        struct failover_contact *contact = nm_map_get(watcher->contacts, outage->region);

        if (!contact || (!contact->used && (outage->back || !contact->named)))
            outage_add_change(req, arena, outage->region, 0, 0);
        if (contact && !contact->named && !contact->used)
            contact_remove(contact);
    }
}

/* ---- questions to a region that is back -------------------------------------------- */
static void question_on_answer(const struct nm_error *error, void *resp, void *arg)
{
    const struct nm_region_job_response *response = resp;
    struct failover_job *job = arg;
    struct failover_watcher *watcher = job->watcher;

    job->question = NULL;
    watcher->questions--;
    if (error)
        return; /* the next round asks again */
    if (response->complete ||
        rollout_is_purged_in(watcher->server, job->ns, job->job_id, job->region)) {
        job->complete = job->region;
        failover_schedule_round(watcher, 0);
    } else if (!response->known) {
        rollout_repeat(watcher->server, job->ns, job->job_id);
    }
}

/* Returns true if the region has confirmed that it runs its allocations of the job.
 * Otherwise sends the region this question and returns false. */
static bool region_runs_job(struct failover_job *job, const char *region)
{
    struct rpc_caller *to = rpc_region_caller(server_rpc(job->watcher->server), region);
    struct nm_region_job_request *req;

    if (!strcmp(job->complete, region))
        return true;
    if (job->question || job->watcher->questions >= QUESTIONS_MAX || !to)
        return false;
    if (strcmp(job->region, region))
        job->region = nm_arena_str(job->arena, region);
    req = NM_MAKE(nm_region_job_request);
    req->namespace = job->ns;
    req->job_id = job->job_id;
    req->opt.region = job->region;
    nm_arena_keep(nm_arena_of(req), job->arena);
    job->watcher->questions++;
    job->question = rpc_call(to, RPC_region_job, req, question_on_answer, job);
    nm_unref(req);
    return false;
}

/* ---- jobs -------------------------------------------------------------------------- */
static void watched_remove(struct failover_job *job)
{
    struct failover_watcher *watcher = job->watcher;

    if (watcher->next == &job->item)
        watcher->next = job->item.next;
    if (job->question) {
        rpc_call_cancel(job->question);
        watcher->questions--;
    }
    nm_list_del(&job->item);
    nm_map_del(watcher->jobs, job->key);
    nm_arena_unref(job->arena); /* also frees `job` */
}

/* Returns true if this region has to run the allocations that the job has in the other
 * region. `runs` is true if this region already runs them. */
static bool watched_needs_region(struct failover_job *job,
                                 const struct nm_multiregion_failover *failover,
                                 const char *region, bool runs)
{
    const struct nm_region_outage *outage =
        store_region_outage(server_store(job->watcher->server), region);
    int64_t now = server_now(job->watcher->server);

    if (!outage)
        return false;
    if (!outage->back) {
        if (!strcmp(job->complete, region))
            job->complete = ""; /* the answer is older than this outage */
        return runs || now - outage->since >= failover->after.ns;
    }
    return runs &&
           !(now - outage->back >= failover->back_after.ns &&
             !rollout_awaits_region(job->watcher->server, job->ns, job->job_id, region) &&
             region_runs_job(job, region));
}

/* Returns the regions whose allocations this region has to run. */
static nomad_strings watched_get_regions(struct failover_job *job, const struct nm_job *j,
                                         const nomad_strings *now, struct nm_arena *arena)
{
    nomad_strings need = { 0 };

    for (uint32_t i = 0; i < j->multiregion->regions.n; i++) {
        const char *name = NM_AT(nm_multiregion_region, j->multiregion->regions, i)->name;
        bool runs = now && nm_strings_has(now, name);
        struct failover_contact *contact;

        if (nm_streq(name, server_region(job->watcher->server)))
            continue;
        contact_add(job->watcher, name);
        contact = nm_map_get(job->watcher->contacts, name);
        if (watched_needs_region(job, j->multiregion->failover, name, runs)) {
            contact->used = true;
            nm_strings_push(arena, &need, nm_arena_str(arena, name));
        }
    }
    return need;
}

static bool job_is_watched(const struct server *server, const struct nm_job *job)
{
    return job && !job->stop && jobspec_has_failover(job) &&
           jobspec_region_at(job, server_region(server)) < job->multiregion->regions.n;
}

/* Examines a job, and adds the change of its failover to the request. */
static void watched_check(struct failover_job *job,
                          struct nm_region_failover_request *req, struct nm_arena *arena)
{
    struct server *server = job->watcher->server;
    const struct nm_job *j = store_job(server_store(server), job->ns, job->job_id);
    const struct nm_job_failover *old =
        store_job_failover(server_store(server), job->ns, job->job_id);
    const nomad_strings *now = old ? &old->regions : NULL;
    bool active = job_is_watched(server, j);
    struct nm_job_failover *failover;
    nomad_strings need = { 0 };
    bool same = true;

    if (active)
        need = watched_get_regions(job, j, now, arena);
    for (uint32_t i = 0; i < need.n; i++)
        same = same && now && nm_strings_has(now, need.v[i]);
    if (same && need.n == (now ? now->n : 0)) {
        if (!active)
            watched_remove(job);
        return;
    }
    job->complete = "";
    failover = NM_NEW(arena, nm_job_failover);
    failover->namespace = nm_arena_str(arena, job->ns);
    failover->job_id = nm_arena_str(arena, job->job_id);
    failover->regions = need;
    nm_list_push(arena, &req->failovers, failover);
    if (!active)
        return;
    nm_list_push(arena, &req->evals,
                 evals_make(server, arena, failover->namespace,
                            nm_arena_str(arena, j->type), j->priority, "region-failover",
                            failover->job_id));
    log_info("regions",
             need.n ? "a job runs the allocations of unreachable regions"
                    : "a job runs only the allocations of its own region again",
             "job", job->job_id, "namespace", job->ns, "regions",
             nm_strings_join(arena, &need, ", "), NULL);
}

static void failover_watch_job(struct failover_watcher *watcher, const struct nm_job *job)
{
    const struct nm_job_failover *active =
        store_job_failover(server_store(watcher->server), job->namespace, job->id);
    struct nm_arena *arena;
    struct failover_job *failover_job;
    char *key;

    if (!active && !job_is_watched(watcher->server, job))
        return; /* the common case: no failover */
    arena = nm_arena_new();
    key = nm_arena_printf(arena, "%s\n%s", job->namespace, job->id);
    if (nm_map_get(watcher->jobs, key)) {
        nm_arena_unref(arena);
    } else {
        failover_job = NM_GET(arena, struct failover_job);
        failover_job->watcher = watcher;
        failover_job->arena = arena;
        failover_job->key = key;
        failover_job->ns = nm_arena_str(arena, job->namespace);
        failover_job->job_id = nm_arena_str(arena, job->id);
        failover_job->region = failover_job->complete = "";
        nm_map_put(watcher->jobs, failover_job->key, failover_job);
        nm_list_add(&watcher->order, &failover_job->item);
    }
    for (uint32_t i = 0;
         job_is_watched(watcher->server, job) && i < job->multiregion->regions.n; i++) {
        const char *name =
            NM_AT(nm_multiregion_region, job->multiregion->regions, i)->name;

        if (!nm_streq(name, server_region(watcher->server)))
            contact_add(watcher, name);
    }
    if (active)
        failover_schedule_round(watcher, 0); /* the job can have been stopped */
}

/* ---- rounds ------------------------------------------------------------------------ */
static void failover_run_round(void *arg);

static void failover_schedule_round(struct failover_watcher *watcher, int64_t in)
{
    if (watcher->enabled && !watcher->proposing && !watcher->round.armed)
        env_timer(server_env(watcher->server), &watcher->round, in, failover_run_round,
                  watcher);
}

static void failover_on_applied(void *arg, const struct nm_error *error, uint64_t index,
                                const struct fsm_result *res)
{
    struct failover_watcher *watcher = arg;

    (void)index;
    (void)res;
    watcher->proposing = false;
    if (error)
        watcher->next = NULL;
    failover_schedule_round(watcher, error ? RETRY_AFTER : 0);
}

/* Returns true if all servers can read failover log entries. Earlier versions cannot, so
 * failover waits until all servers are upgraded. */
static bool failover_is_supported(struct failover_watcher *watcher)
{
    bool yes = server_all_speak(watcher->server, SERVER_SPEAKS_FAILOVER);

    if (!yes && !watcher->logged_old)
        log_warn("regions",
                 "the failover of jobs waits until all servers of this region have the "
                 "same version",
                 NULL);
    watcher->logged_old = !yes;
    return yes;
}

/* Examines the next jobs of the round. Returns true if the round has ended. */
static bool round_check_jobs(struct failover_watcher *watcher,
                             struct nm_region_failover_request *req,
                             struct nm_arena *arena)
{
    for (uint32_t n = 0; n < ROUND_JOBS && watcher->next != &watcher->order; n++) {
        struct failover_job *job = NM_CONTAINER(watcher->next, struct failover_job, item);

        if (req->failovers.n == CHANGES_MAX)
            return false;
        watcher->next = watcher->next->next;
        watched_check(job, req, arena);
    }
    return watcher->next == &watcher->order;
}

static void failover_run_round(void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct failover_watcher *watcher = arg;
    struct nm_region_failover_request *req = NM_NEW(arena, nm_region_failover_request);
    bool over = false;

    if (watcher->walk.running) { /* not all jobs are known yet */
        failover_schedule_round(watcher, RETRY_AFTER);
        return;
    }
    if (!failover_is_supported(watcher))
        return; /* the next ping tries again */
    if (!watcher->next) {
        for (struct nm_map_iter iter = { 0 }; nm_map_next(watcher->contacts, &iter);)
            ((struct failover_contact *)iter.val)->named =
                ((struct failover_contact *)iter.val)->used = false;
        contacts_add_changes(watcher, req, arena);
        watcher->next = req->outages.n ? NULL : watcher->order.next;
    }
    if (watcher->next)
        over = round_check_jobs(watcher, req, arena);
    if (over) {
        contacts_add_ends(watcher, req, arena);
        watcher->next = NULL;
    }
    if (req->outages.n || req->failovers.n) {
        watcher->proposing = true;
        server_propose(watcher->server, FSM_region_failover,
                       &nm_region_failover_request_schema, req, failover_on_applied,
                       watcher);
    } else if (!over) {
        failover_schedule_round(watcher, 0);
    }
}

/* ---- leadership -------------------------------------------------------------------- */
static void failover_on_fact(struct server *server, uint64_t index,
                             const struct fsm_fact *fact, void *arg)
{
    struct failover_watcher *watcher = arg;

    (void)server;
    (void)index;
    if (watcher->enabled && fact->kind == FACT_JOB)
        failover_watch_job(watcher, fact->obj);
}

static void failover_restore_job(void *arg, const void *row)
{
    failover_watch_job(arg, row);
}

static void failover_establish(struct server *server, void *arg)
{
    struct failover_watcher *watcher = arg;

    if (!server_rpc(server)) /* the simulator has no other regions */
        return;
    watcher->enabled = true;
    watcher->walk.each = failover_restore_job;
    watcher->walk.arg = watcher;
    walk_begin(&watcher->walk, server, store_jobs(server_store(server), NULL, NULL));
    if (store_count(server_store(server), STORE_REGION_OUTAGES))
        failover_schedule_round(watcher, RETRY_AFTER);
}

static void failover_revoke(struct server *server, void *arg)
{
    struct failover_watcher *watcher = arg;

    watcher->enabled = false;
    watcher->next = NULL;
    walk_stop(&watcher->walk);
    env_timer_cancel(server_env(server), &watcher->round);
    while (watcher->order.next != &watcher->order)
        watched_remove(NM_CONTAINER(watcher->order.next, struct failover_job, item));
    for (struct nm_map_iter iter = { 0 }; nm_map_next(watcher->contacts, &iter);)
        contact_remove(iter.val);
}

void failover_init(struct server *server)
{
    struct failover_watcher *watcher = nm_alloc(sizeof *watcher);

    watcher->server = server;
    watcher->contacts = nm_map_new();
    watcher->jobs = nm_map_new();
    nm_list_init(&watcher->order);
    server->failover = watcher;
    server_leader_hook(server, "failover", failover_establish, failover_revoke, watcher);
    server_on_fact(server, failover_on_fact, watcher);
}

void failover_free(struct server *server)
{
    struct failover_watcher *watcher = server->failover;

    failover_revoke(server, watcher);
    nm_map_free(watcher->contacts);
    nm_map_free(watcher->jobs);
    free(watcher);
}
