/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the stored health of jobs up to date. The leader judges each job that has changed
 * (verdict.c), and writes different results to the log. So all servers return the same
 * health, and blocking queries and events work as for other objects.
 *
 *    change of the state, or a time --> due --> judged --> resting --> forgotten
 *                                        ^--- changed again ---'
 *
 * [H1] No job is judged while an entry with results is not applied yet, so a result is
 *      always compared with the latest one.
 * [H2] A job rests for a time that is proportional to the work of its tally. However
 *      often it changes, it gets only a fixed share of the leader's time.
 * [H3] A new leader ends no fault or absence before it knows which nodes are connected.
 * [H4] When a service with routes gets its first usable instance, or an instance gets
 *      other routes, its job keeps an existing fault, and does not become healthy, until
 *      the routes are read again.
 */
#include "server/health/absence.h"
#include "server/health/verdict.h"
#include "server/internal.h"
#include "server/watchers.h"

#include "base/text/strings.h"
#include "jobspec/jobspec.h"
#include "sched/node/selection.h"

#define COALESCE_NS (500 * NM_MILLISECOND) /* one entry has the results of this time */
#define REST_PER_OBJECT_NS (NM_MILLISECOND / 5) /* [H2] */
/* Endpoints cost less than routes, because the routes of a service share them. */
#define ENDPOINTS_PER_OBJECT 8
#define UPGRADE_POLL_NS (5 * NM_SECOND) /* no event reports that all servers are new */
#define AWAITED_POLL_NS (250 * NM_MILLISECOND)
#define UNVERIFIED_POLL_NS NM_SECOND    /* [H3] */
#define CERTIFICATE_POLL_NS (5 * NM_SECOND)
#define CLOCK_LAG_MIN_NS (5 * NM_SECOND) /* less can be the delay of a report */
#define STEPS_MAX 64u                    /* allocations and jobs in one loop iteration */
#define RESULTS_MAX 128u                 /* in one log entry */
#define WORK_PER_STEP (SCHED_SELECTION_WORK_MAX / STEPS_MAX) /* of constraints */
/* An entry gets no further result after this many bytes of counts. The last result always
 * fits, because the group names of a job have at most half the size of an entry. */
#define COUNTS_BYTES_MAX (256u << 10)
#define BYTES_PER_OBJECT 64 /* of written counts, which cause the same rest [H2] */

struct health_job {
    struct health_watcher *watcher;
    char *key, *namespace, *id;
    enum { JOB_IDLE, JOB_DUE, JOB_JUDGED, JOB_RESTING } phase;
    bool has_changed;        /* since its last tally began */
    struct nm_list link;     /* in health_watcher.due during JOB_DUE */
    struct nm_map *removals; /* see health_tally_set_removal_times() */
    struct nm_map *lags;     /* see health_tally_set_clock_lags() */
    int64_t healthy_ns;      /* Unix time at which the last healthy tally began, or 0 */
    struct nm_timer rest, expiry;
    struct census census;   /* A job with settled allocations is not forgotten. */
    struct nm_map *outages; /* of the last tally, or NULL; also keeps the job */
};

/* A log entry that is not applied yet. It can outlive the watcher. */
struct health_proposal {
    struct health_watcher *watcher; /* NULL: the leadership has ended */
};

struct health_watcher {
    struct server *server;
    bool is_enabled;
    bool has_verified_nodes; /* in this term [H3] */
    struct server_walk walk, node_walk;
    struct absences *absences;
    struct nm_map *awaited_nodes; /* IDs of absent nodes that have delayed a decision */
    struct nm_timer awaited_timer;
    struct passing_index *passing; /* NULL until a job needs it in this term */
    struct nm_map *jobs;           /* struct health_job by key */
    struct nm_list due;
    struct nm_timer timer;
    struct {
        struct health_job *job; /* NULL: no job is being judged */
        struct nm_arena *arena;
        struct health_tally *tally;
        int64_t object_count;
        int64_t start_ns;    /* Unix time */
        bool is_provisional; /* [H3] */
    } current;
    struct nm_map *results;           /* references to struct nm_job_health, by key */
    int64_t results_since_ns;         /* monotonic time of the oldest result */
    size_t counts_bytes;              /* of the results, including replaced ones */
    struct health_proposal *proposal; /* [H1] */
    struct {
        struct nm_arena *arena;
        struct nm_map *by_job;  /* struct health_routes by key */
        struct nm_map *awaited; /* keys of the jobs that wait for the next read [H4] */
        struct nm_timer timer;
        int64_t object_count;
        bool uses_variables;
        bool has_new_presence; /* of a node with a proxy, since the routes were read */
    } routes;
};

static void health_run(void *arg);

static char *health_make_key(const char *namespace, const char *id)
{
    return nm_asprintf("%s\n%s", namespace, id);
}

static void health_wake(struct health_watcher *watcher, int64_t delay_ns)
{
    if (!watcher->timer.armed && !watcher->proposal)
        env_timer(watcher->server->env, &watcher->timer, delay_ns, health_run, watcher);
}

/* ---- jobs that have changed -------------------------------------------------------- */
static void health_job_set_due(void *arg)
{
    struct health_job *job = arg;

    job->has_changed = true;
    if (job->phase != JOB_IDLE)
        return;
    job->phase = JOB_DUE;
    nm_list_add(&job->watcher->due, &job->link);
    health_wake(job->watcher, COALESCE_NS);
}

static void health_job_free(struct health_job *job)
{
    env_timer_cancel(job->watcher->server->env, &job->rest);
    env_timer_cancel(job->watcher->server->env, &job->expiry);
    if (job->phase == JOB_DUE)
        nm_list_del(&job->link);
    nm_map_del(job->watcher->jobs, job->key);
    census_done(&job->census);
    nm_map_free(job->outages);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(job->removals, &iter);)
        free(iter.val);
    nm_map_free(job->removals);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(job->lags, &iter);)
        free(iter.val);
    nm_map_free(job->lags);
    free(job->key);
    free(job->namespace);
    free(job);
}

static void health_job_on_rested(void *arg)
{
    struct health_job *job = arg;

    job->phase = JOB_IDLE;
    if (job->has_changed)
        health_job_set_due(job);
    else if (!job->expiry.armed && !census_has_settled(&job->census) && !job->outages &&
             !nm_map_count(job->lags))
        health_job_free(job);
}

static void health_touch_key(struct health_watcher *watcher, const char *key)
{
    struct health_job *job = nm_map_get(watcher->jobs, key);

    if (!job) {
        job = nm_alloc(sizeof *job);
        job->watcher = watcher;
        job->removals = nm_map_new();
        job->lags = nm_map_new();
        job->key = nm_strdup(key);
        job->id = strchr(job->key, '\n') + 1;
        job->namespace = nm_asprintf("%.*s", (int)(job->id - job->key - 1), key);
        nm_map_put(watcher->jobs, key, job);
    }
    health_job_set_due(job);
}

static void health_touch(struct health_watcher *watcher, const char *namespace,
                         const char *id)
{
    _cleanup_free_ char *key = health_make_key(nm_s(namespace), nm_s(id));

    health_touch_key(watcher, key);
}

static void health_touch_job(struct server *server, const char *namespace, const char *id)
{
    if (server->health_watcher->is_enabled)
        health_touch(server->health_watcher, namespace, id);
}

/* ---- routes ------------------------------------------------------------------------ */
static void health_read_routes(void *arg);

static void health_schedule_routes(struct health_watcher *watcher, int64_t delay_ns)
{
    struct nm_env *env = watcher->server->env;
    struct nm_timer *timer = &watcher->routes.timer;

    delay_ns += watcher->routes.object_count * REST_PER_OBJECT_NS; /* [H2] */
    if (!timer->armed || timer->at_ns > env_mono(env) + delay_ns)
        env_timer(env, timer, delay_ns, health_read_routes, watcher);
}

/* Returns the best presence of the nodes whose proxies serve the route. */
static enum node_presence route_get_proxy_presence(const struct health_watcher *watcher,
                                                   const struct nm_ingress_route *route)
{
    const char *label = nm_streq(route->tls, "none") ? "http" : "https";
    const struct nm_service_registration *proxy;
    enum node_presence best = NODE_LOST, presence;
    _cleanup_free_ char *tcp_label = NULL;
    struct store_iter proxies;

    if (route->tcp_port)
        label = tcp_label =
            nm_asprintf(NM_INGRESS_TCP_LABEL "%lld", (long long)route->tcp_port);
    proxies = ingress_scan_proxies(watcher->server, route->namespace, label);
    while (best != NODE_PRESENT &&
           (proxy = ingress_next_working_proxy(&proxies)) != NULL) {
        presence = absences_get_presence(watcher->absences, proxy->node_id);
        best = NM_MIN(best, presence);
    }
    return best;
}

/* Returns true if the status of the route lets at least one proxy serve it. */
static bool route_can_work(const struct nm_ingress_route *route)
{
    return nm_streq(route->status, "ready") ||
           nm_streq(route->status, INGRESS_PROXY_OUTDATED) ||
           nm_streq(route->status, INGRESS_PARTLY_UNREACHABLE);
}

bool server_route_has_lost_proxies(const struct server *server,
                                   const struct nm_ingress_route *route)
{
    return route_can_work(route) &&
           route_get_proxy_presence(server->health_watcher, route) == NODE_LOST;
}

/* Returns the fault of a route if no node with one of its proxies is present, else NULL.
 * `ret_can_work` is true if a proxy can still run. */
static const char *route_judge_proxies(const struct health_watcher *watcher,
                                       const struct nm_ingress_route *route,
                                       bool *ret_can_work)
{
    enum node_presence presence = route_get_proxy_presence(watcher, route);

    if (presence == NODE_ABSENT &&
        health_is_overdue(
            store_job_health(watcher->server->store, route->namespace, route->job_id)))
        presence = NODE_OVERDUE;
    *ret_can_work = presence < NODE_OVERDUE;
    if (presence == NODE_OVERDUE)
        return "no node with a proxy is connected" HEALTH_OVERDUE_TEXT;
    return presence == NODE_PRESENT ? NULL : "no node with a proxy is connected";
}

static void health_add_route(struct health_watcher *watcher,
                             const struct nm_ingress_route *route)
{
    _cleanup_free_ char *key = health_make_key(route->namespace, route->job_id);
    struct health_routes *routes = nm_map_get(watcher->routes.by_job, key);
    struct nm_arena *arena = watcher->routes.arena;
    const char *fault = route->status;
    bool is_empty =
        nm_streq(fault, "no instance") || nm_streq(fault, INGRESS_DISCONNECTED);

    watcher->routes.object_count += 1 + route->endpoints.n / ENDPOINTS_PER_OBJECT;
    watcher->routes.uses_variables |= !nm_empty(route->certificate);
    if (!routes) {
        routes = NM_GET(arena, struct health_routes);
        nm_map_put(watcher->routes.by_job, key, routes);
    }
    /* The groups report missing instances, and a group with the count 0 needs none. Each
     * allocation whose instance a route omits has a fault (verdict.c [V2]). */
    if (ingress_route_is_vacant(route) || is_empty) {
        struct health_empty_route *empty = NM_GET(arena, struct health_empty_route);

        *empty = (struct health_empty_route){
            .service = nm_arena_str(arena, route->service),
            .url = nm_arena_str(arena, route->url),
        };
        empty->fault = is_empty ? route_judge_proxies(watcher, route, &empty->can_work)
                                : nm_arena_str(arena, fault);
        nm_list_push(arena, &routes->empty, empty);
        return;
    }
    nm_strings_push(arena, &routes->judged_services, nm_arena_str(arena, route->service));
    if (nm_streq(fault, "ready"))
        fault = NULL;
    if (route_can_work(route)) {
        bool can_work;
        const char *absence = route_judge_proxies(watcher, route, &can_work);

        routes->has_working |= can_work;
        if (absence)
            fault = absence;
    }
    if (fault && !routes->fault)
        routes->fault =
            nm_arena_printf(arena, HEALTH_ROUTE_FAULT_FORMAT, route->url, fault);
}

/* Notes a usable instance of a service whose routes were read without one, or with other
 * rules [H4]. `old` is the replaced registration, or NULL. */
static void health_await_routes(struct health_watcher *watcher,
                                const struct nm_service_registration *old,
                                const struct nm_service_registration *service)
{
    _cleanup_free_ char *key = health_make_key(service->namespace, service->job_id);
    const struct health_routes *routes = nm_map_get(watcher->routes.by_job, key);
    bool is_judged =
        routes && nm_strings_has(&routes->judged_services, service->service_name);

    if (old && old->ingress &&
        !ingress_rules_are_equal(&old->ingress->rules, &service->ingress->rules))
        is_judged = false;
    if (!is_judged && ingress_instance_is_usable(service))
        nm_map_put(watcher->routes.awaited, key, watcher);
}

static bool empty_routes_are_equal(const nm_list *left, const nm_list *right)
{
    for (uint32_t i = 0; i < left->n && left->n == right->n; i++) {
        const struct health_empty_route *route = left->v[i], *other = right->v[i];

        if (!nm_streq(route->service, other->service) ||
            !nm_streq(route->url, other->url) || route->can_work != other->can_work ||
            !nm_streq(nm_s(route->fault), nm_s(other->fault)))
            return false;
    }
    return left->n == right->n;
}

/* Touches the jobs that have a faulty or empty route in `left`, and another result in
 * `right`. */
static void health_touch_differences(struct health_watcher *watcher,
                                     const struct nm_map *left,
                                     const struct nm_map *right)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(left, &iter);) {
        const struct health_routes *routes = iter.val,
                                   *other = nm_map_get(right, iter.key);

        if (!routes->fault && !routes->empty.n)
            continue;
        if (!other || !nm_streq(nm_s(routes->fault), nm_s(other->fault)) ||
            routes->has_working != other->has_working ||
            !empty_routes_are_equal(&routes->empty, &other->empty))
            health_touch_key(watcher, iter.key);
    }
}

/* Reads all routes, because those of one job can displace those of another. */
static void health_read_routes(void *arg)
{
    struct health_watcher *watcher = arg;
    struct server *server = watcher->server;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_arena *old_arena = watcher->routes.arena;
    struct nm_map *old = watcher->routes.by_job;
    nm_list routes = { 0 };

    if (server->methods && server->methods->list_routes)
        routes = server->methods->list_routes(server, arena);
    watcher->routes.arena = nm_arena_new();
    watcher->routes.by_job = nm_map_new();
    watcher->routes.object_count = 0;
    watcher->routes.uses_variables = false;
    watcher->routes.has_new_presence = false;
    for (uint32_t i = 0; i < routes.n; i++)
        health_add_route(watcher, routes.v[i]);
    health_touch_differences(watcher, old, watcher->routes.by_job);
    health_touch_differences(watcher, watcher->routes.by_job, old);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(watcher->routes.awaited, &iter);) {
        health_touch_key(watcher, iter.key);
        nm_map_del(watcher->routes.awaited, iter.key);
    }
    nm_map_free(old);
    nm_arena_unref(old_arena);
    /* The status of a certificate depends on variables and on the local keyring. */
    if (watcher->routes.uses_variables)
        health_schedule_routes(watcher, CERTIFICATE_POLL_NS);
}

/* ---- judging and storing ----------------------------------------------------------- */
/* Queues can be long, so a job gets its first health when it leaves the queue. */
static bool job_needs_health(const struct store *store, const struct nm_job *job)
{
    return !store_job_is_queued(store, job) ||
           store_job_health(store, job->namespace, job->id);
}

/* Returns true until the results include the first search for each node [H3]. */
static bool health_is_provisional(struct health_watcher *watcher)
{
    if (!watcher->node_walk.running && !absences_has_unverified(watcher->absences) &&
        !watcher->routes.has_new_presence)
        watcher->has_verified_nodes = true;
    return !watcher->has_verified_nodes;
}

/* Creates the index if the job needs it. Returns false if the job must wait for it. */
static bool health_prepare_passing(struct health_watcher *watcher,
                                   const struct nm_job *job)
{
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        if (!health_group_has_ignored_check(job->task_groups.v[i]))
            continue;
        if (!watcher->passing)
            watcher->passing = passing_new(watcher->server, watcher->absences);
        return passing_is_ready(watcher->passing);
    }
    return true;
}

static void health_begin_job(struct health_watcher *watcher)
{
    struct health_job *job = NM_CONTAINER(watcher->due.next, struct health_job, link);
    const struct store *store = watcher->server->store;
    const struct nm_job *stored = store_job(store, job->namespace, job->id);

    if (!stored || !job_needs_health(store, stored)) {
        health_job_free(job);
        return;
    }
    nm_list_del(&job->link);
    env_timer_cancel(watcher->server->env, &job->expiry);
    if (!health_prepare_passing(watcher, stored)) {
        job->phase = JOB_IDLE;
        env_timer(watcher->server->env, &job->expiry, COALESCE_NS, health_job_set_due,
                  job);
        return;
    }
    job->phase = JOB_JUDGED;
    job->has_changed = false;
    watcher->current.job = job;
    watcher->current.is_provisional = health_is_provisional(watcher);
    watcher->current.object_count = stored->task_groups.n;
    watcher->current.arena = nm_arena_new();
    watcher->current.start_ns = server_now(watcher->server);
    watcher->current.tally =
        health_tally_new(watcher->current.arena, store, watcher->absences, stored,
                         watcher->current.start_ns);
    health_tally_begin_census(watcher->current.tally, &job->census);
    health_tally_set_passing(watcher->current.tally, watcher->passing);
    health_tally_set_removal_times(watcher->current.tally, job->removals);
    health_tally_set_clock_lags(watcher->current.tally, job->lags);
    health_tally_set_healthy_time(watcher->current.tally, job->healthy_ns);
    health_tally_set_outages(watcher->current.tally, job->outages);
    health_tally_set_launch_failure(watcher->current.tally,
                                    periodic_get_failure(watcher->server, stored));
}

static void health_release_job(struct health_watcher *watcher)
{
    struct health_job *job = nm_take(&watcher->current.job);

    if (!job)
        return;
    census_end(&job->census);
    nm_arena_unref(watcher->current.arena);
}

/* Discards the tally of the current job, and queues a pass over all its allocations. */
static void health_repeat_job(struct health_watcher *watcher)
{
    struct health_job *job = watcher->current.job;

    health_release_job(watcher);
    census_done(&job->census);
    job->phase = JOB_DUE;
    nm_list_add(&watcher->due, &job->link);
}

/* Both maps are sorted by name. */
static bool counts_are_equal(const nm_int_map *left, const nm_int_map *right)
{
    for (uint32_t i = 0; i < left->n && left->n == right->n; i++)
        if (left->v[i] != right->v[i] || !nm_streq(left->k[i], right->k[i]))
            return false;
    return left->n == right->n;
}

static bool health_is_equal(const struct nm_job_health *left,
                            const struct nm_job_health *right)
{
    return left->job_modify_index == right->job_modify_index &&
           left->ended == right->ended && nm_streq(left->state, right->state) &&
           nm_streq(nm_s(left->reason), nm_s(right->reason)) &&
           counts_are_equal(&left->established, &right->established) &&
           nm_strings_equal(&left->absent_node_ids, &right->absent_node_ids) &&
           nm_strings_equal(&left->unmatched_groups, &right->unmatched_groups) &&
           left->superseded_index == right->superseded_index;
}

static void health_add_result(struct health_watcher *watcher,
                              const struct nm_job_health *health)
{
    size_t bytes = 0;

    for (uint32_t i = 0; i < health->established.n; i++)
        bytes += strlen(health->established.k[i]) + sizeof *health->established.v;
    for (uint32_t i = 0; i < health->unmatched_groups.n; i++)
        bytes += strlen(health->unmatched_groups.v[i]);
    watcher->counts_bytes += bytes;
    watcher->current.object_count += (int64_t)(bytes / BYTES_PER_OBJECT);
    nm_map_put(watcher->results, watcher->current.job->key,
               NM_COPY(NULL, nm_job_health, health));
}

static bool health_results_are_full(const struct health_watcher *watcher)
{
    return nm_map_count(watcher->results) >= RESULTS_MAX ||
           watcher->counts_bytes >= COUNTS_BYTES_MAX;
}

/* Returns true if the new result can be better only because absent nodes still count as
 * present [H3]. `stored` can be NULL. */
static bool health_needs_verified_nodes(const struct nm_job_health *stored,
                                        const struct nm_job_health *health)
{
    if (!jobspec_health_has_fault(stored) || health->ended)
        return false;
    return !jobspec_health_has_fault(health) || health_is_overdue(stored) ||
           (nm_streq(stored->state, health->state) &&
            nm_has_suffix(nm_s(stored->reason), HEALTH_UNCONFIRMED_SUFFIX));
}

/* Returns true if the result can be better only because the routes are outdated [H4]. */
static bool health_needs_routes(const struct health_job *job,
                                const struct nm_job_health *stored,
                                const struct nm_job_health *health)
{
    if (!nm_map_get(job->watcher->routes.awaited, job->key))
        return false;
    return jobspec_health_has_fault(stored) || health_is_healthy(health);
}

static void health_finish_job(struct health_watcher *watcher)
{
    struct health_job *job = watcher->current.job;
    struct nm_env *env = watcher->server->env;
    const struct nm_job_health *stored =
        store_job_health(watcher->server->store, job->namespace, job->id);
    int64_t valid_ns;
    struct nm_job_health *health = health_tally_judge(
        watcher->current.tally, nm_map_get(watcher->routes.by_job, job->key), &valid_ns);

    nm_map_free(job->outages);
    job->outages = health_tally_list_outages(watcher->current.tally);
    if (health_is_healthy(health))
        job->healthy_ns = watcher->current.start_ns;
    if (health->absent_node_ids.n &&
        !server_all_speak(watcher->server, SERVER_SPEAKS_ABSENCES)) {
        health->absent_node_ids = (nomad_strings){ 0 };
        valid_ns = valid_ns ? NM_MIN(valid_ns, UPGRADE_POLL_NS) : UPGRADE_POLL_NS;
    }
    if (health->established.n &&
        !server_all_speak(watcher->server, SERVER_SPEAKS_ESTABLISHED)) {
        health->established = (nm_int_map){ 0 };
        /* No event reports the end of the upgrade. */
        valid_ns = valid_ns ? NM_MIN(valid_ns, NM_MINUTE) : NM_MINUTE;
    }
    if (!server_all_speak(watcher->server, SERVER_SPEAKS_HEALTH_HISTORY)) {
        health->unmatched_groups = (nomad_strings){ 0 };
        health->superseded_index = 0;
    }
    if (watcher->current.is_provisional && stored && stored->absent_node_ids.n) {
        health->absent_node_ids = stored->absent_node_ids; /* [H3] */
        valid_ns = UNVERIFIED_POLL_NS;
    }
    if (!nm_map_count(watcher->results))
        watcher->results_since_ns = env_mono(env);
    nm_unref(nm_map_del(watcher->results, job->key));
    if (watcher->current.is_provisional && health_needs_verified_nodes(stored, health))
        valid_ns = UNVERIFIED_POLL_NS;
    else if (health_needs_routes(job, stored, health))
        valid_ns = 0; /* health_read_routes() touches the job */
    else if (!stored || !health_is_equal(stored, health))
        health_add_result(watcher, health);
    if (valid_ns)
        env_timer(env, &job->expiry, valid_ns, health_job_set_due, job);
    job->phase = JOB_RESTING;
    env_timer(env, &job->rest, watcher->current.object_count * REST_PER_OBJECT_NS,
              health_job_on_rested, job);
    health_release_job(watcher);
}

static void health_clear_results(struct health_watcher *watcher)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(watcher->results, &iter);)
        nm_unref(nm_map_del(watcher->results, iter.key));
    watcher->counts_bytes = 0;
}

static void health_on_applied(void *arg, const struct nm_error *error, uint64_t index,
                              const struct fsm_result *result)
{
    struct health_watcher *watcher = ((struct health_proposal *)arg)->watcher;
    bool was_full;

    (void)index;
    (void)result;
    free(arg);
    if (!watcher)
        return;
    watcher->proposal = NULL;
    was_full = health_results_are_full(watcher);
    for (struct nm_map_iter iter = { 0 }; error && nm_map_next(watcher->results, &iter);)
        health_touch_key(watcher, iter.key);
    health_clear_results(watcher);
    health_wake(watcher, was_full ? 0 : COALESCE_NS);
}

static void health_propose(struct health_watcher *watcher)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_job_health_update_request *request =
        NM_NEW(arena, nm_job_health_update_request);

    for (struct nm_map_iter iter = { 0 }; nm_map_next(watcher->results, &iter);)
        nm_list_push(arena, &request->jobs, iter.val);
    watcher->proposal = nm_alloc(sizeof *watcher->proposal);
    watcher->proposal->watcher = watcher;
    server_propose(watcher->server, FSM_job_health, &nm_job_health_update_request_schema,
                   request, health_on_applied, watcher->proposal);
}

/* After the first result, a server that is down and unknown to the gossip must not stop
 * the updates: the stored health would become untrue. */
static bool health_is_storable(const struct server *server)
{
    if (store_index(server->store, STORE_JOB_HEALTH))
        return server_all_speak(server, SERVER_SPEAKS_HEALTH);
    return server_cluster_speaks(server, SERVER_SPEAKS_HEALTH);
}

static bool health_has_work(const struct health_watcher *watcher)
{
    return (watcher->current.job || !nm_list_empty(&watcher->due)) &&
           !health_results_are_full(watcher);
}

static void health_run(void *arg)
{
    struct health_watcher *watcher = arg;
    const struct nm_alloc *alloc;

    assert(!watcher->proposal); /* [H1] */
    if (!health_is_storable(watcher->server) || server_lacks_root_key(watcher->server)) {
        health_wake(watcher, UPGRADE_POLL_NS);
        return;
    }
    for (unsigned i = 0; i < STEPS_MAX && health_has_work(watcher); i++) {
        if (!watcher->current.job) {
            health_begin_job(watcher);
        } else if ((alloc = census_next(&watcher->current.job->census)) != NULL) {
            unsigned extra;

            health_tally_add_alloc(watcher->current.tally, alloc);
            extra = (unsigned)(health_tally_take_work(watcher->current.tally) /
                               WORK_PER_STEP);
            i += extra;
            watcher->current.object_count += 1 + extra;
        } else if (health_tally_is_complete(watcher->current.tally)) {
            health_finish_job(watcher);
        } else {
            health_repeat_job(watcher);
        }
    }
    if (nm_map_count(watcher->results) &&
        (!health_has_work(watcher) ||
         env_mono(watcher->server->env) - watcher->results_since_ns > COALESCE_NS))
        health_propose(watcher);
    else if (health_has_work(watcher))
        health_wake(watcher, 0);
}

/* ---- changes of the state ---------------------------------------------------------- */
static void health_on_job(void *arg, const void *row)
{
    struct health_watcher *watcher = arg;
    const struct store *store = watcher->server->store;
    const struct nm_job *job = row;
    const struct nm_job_health *health = store_job_health(store, job->namespace, job->id);
    bool is_final = health && health->ended && nm_state_is(job->status, NM_JOB_DEAD) &&
                    health->modify_index > job->modify_index;

    if (!is_final && job_needs_health(store, job))
        health_touch(watcher, job->namespace, job->id);
}

static struct health_job *health_find_job(const struct health_watcher *watcher,
                                          const char *namespace, const char *id)
{
    _cleanup_free_ char *key = health_make_key(nm_s(namespace), nm_s(id));

    return nm_map_get(watcher->jobs, key);
}

/* Queues a job for a new leader. The time of its last healthy verdict is not stored. If
 * the job was not progressing, no task that has started by now gets a new grace. */
static void health_visit_job(void *arg, const void *row)
{
    struct health_watcher *watcher = arg;
    const struct nm_job *stored = row;
    const struct nm_job_health *health =
        store_job_health(watcher->server->store, stored->namespace, stored->id);
    struct health_job *job;

    health_on_job(watcher, stored);
    job = health_find_job(watcher, stored->namespace, stored->id);
    if (job && health && health->job_modify_index == stored->job_modify_index &&
        (health_is_healthy(health) || jobspec_health_has_fault(health)))
        job->healthy_ns = server_now(watcher->server);
}

static void health_on_change(int table, const void *old, const void *new_, uint64_t index,
                             void *arg)
{
    struct health_watcher *watcher = ((struct server *)arg)->health_watcher;
    const struct store_alloc *row = old ? old : new_;
    const struct nm_service_registration *service = old ? old : new_;
    const struct nm_job *deleted = old;
    const struct nm_job_order *order = new_;
    struct health_job *job;

    (void)index;
    if (!watcher || !watcher->is_enabled)
        return;
    if (table == STORE_JOBS && ingress_job_changes_routes(old, new_))
        health_schedule_routes(watcher, COALESCE_NS);
    if (table == STORE_NODES &&
        store_node_is_disconnected(old) != store_node_is_disconnected(new_))
        health_schedule_routes(watcher, 0); /* before the jobs of the node are judged */
    if (table == STORE_ALLOCS) {
        passing_touch_alloc(watcher->passing, row->id);
        job = health_find_job(watcher, row->namespace, row->job_id);
        if (job)
            census_on_change(&job->census, old, new_);
        if (job && !new_) {
            free(nm_map_del(job->removals, row->id));
            free(nm_map_del(job->lags, row->id));
        }
    } else if (table == STORE_SERVICES) {
        passing_touch_alloc(watcher->passing, service->alloc_id);
    } else if (table == STORE_JOBS && !new_) {
        job = health_find_job(watcher, deleted->namespace, deleted->id);
        if (job)
            health_job_set_due(job); /* this frees its census */
    } else if (table == STORE_JOB_ORDERS && order) {
        health_touch(watcher, order->namespace, order->job_id);
    }
}

static void health_touch_alloc(struct health_watcher *watcher,
                               const struct store_alloc *row)
{
    passing_touch_alloc(watcher->passing, row->id);
    health_touch(watcher, row->namespace, row->job_id);
    census_on_change(&health_find_job(watcher, row->namespace, row->job_id)->census, row,
                     row);
}

static void health_touch_service(struct health_watcher *watcher,
                                 const struct nm_service_registration *service,
                                 bool is_removed)
{
    const struct store_alloc *row =
        store_alloc_record(watcher->server->store, nm_s(service->alloc_id));

    if (row)
        health_touch_alloc(watcher, row);
    else
        health_touch(watcher, service->namespace, service->job_id);
    if (row && (is_removed || service->unhealthy ||
                (service->ingress && nm_streq(service->ingress->health, "failing")))) {
        struct health_job *job = health_find_job(watcher, row->namespace, row->job_id);
        int64_t *removal_ns = nm_alloc(sizeof *removal_ns);

        *removal_ns = server_now(watcher->server);
        free(nm_map_put(job->removals, row->id, removal_ns));
    }
}

/* Returns the time from the last event of any task to the last report, or 0. The event of
 * a waiting task can be much older than a punctual report about another task. */
static int64_t alloc_get_report_delay(const struct nm_alloc *alloc)
{
    int64_t last_ns = 0;

    for (uint32_t i = 0; i < alloc->task_states.n; i++) {
        const struct nm_task_state *task = alloc->task_states.v[i];
        const struct nm_task_event *event =
            task && task->events.n ? task->events.v[task->events.n - 1] : NULL;

        if (event)
            last_ns = NM_MAX(last_ns, event->time);
    }
    return last_ns && last_ns < alloc->modify_time ? alloc->modify_time - last_ns : 0;
}

/* Measures at the start of a task how far the clock of its node is behind, or ahead if
 * the result is negative. One late report proves nothing, so the report before the start
 * must agree. `old` can be NULL. */
static void health_measure_clock(struct health_watcher *watcher,
                                 const struct nm_alloc *old, const struct nm_alloc *alloc)
{
    struct health_job *job = health_find_job(watcher, alloc->namespace, alloc->job_id);

    if (!old)
        return;
    for (uint32_t i = 0; i < alloc->task_states.n; i++) {
        const struct nm_task_state *task = alloc->task_states.v[i], *before;
        int64_t *lag_ns, started_ns, delay_ns;
        const int64_t *known_ns;
        bool has_waited;

        if (!task || !nm_state_is(task->state, NM_TASK_RUNNING))
            continue;
        before = nm_dict_get(&old->task_states, alloc->task_states.k[i]);
        has_waited = !before || nm_state_is(before->state, NM_TASK_PENDING);
        started_ns = nm_time_to_ns(task->started_at);
        if (!has_waited && started_ns == nm_time_to_ns(before->started_at))
            continue;
        known_ns = nm_map_get(job->lags, alloc->id);
        delay_ns = alloc_get_report_delay(alloc);
        lag_ns = nm_alloc(sizeof *lag_ns);
        if (started_ns > alloc->modify_time)
            *lag_ns = alloc->modify_time - started_ns;
        else if (!has_waited || nm_state_is(old->client_status, NM_ALLOC_UNKNOWN))
            *lag_ns = known_ns ? NM_MAX(*known_ns, 0) : 0;
        else if (before)
            *lag_ns = alloc_get_report_delay(old);
        else /* No task starts before its allocation exists. */
            *lag_ns =
                NM_MAX(delay_ns - NM_MAX(alloc->modify_time - alloc->create_time, 0), 0);
        *lag_ns = NM_MIN(*lag_ns, delay_ns);
        free(nm_map_put(job->lags, alloc->id, lag_ns));
        if (*lag_ns > -CLOCK_LAG_MIN_NS && *lag_ns < CLOCK_LAG_MIN_NS)
            free(nm_map_del(job->lags, alloc->id));
    }
}

/* The fault of a job can also be the loss of the node of an ended allocation. */
static bool alloc_health_depends_on_node(const struct store *store,
                                         const struct store_alloc *row)
{
    const struct nm_job_health *health;

    if (!row->is_client_terminal)
        return true;
    health = store_job_health(store, row->namespace, row->job_id);
    return jobspec_health_has_fault(health) && !health->ended;
}

static void health_touch_node(struct server *server, const char *node_id)
{
    struct health_watcher *watcher = server->health_watcher;
    struct store_iter allocs = store_allocs_by_node(server->store, node_id);
    struct store_iter services = store_services_by_node(server->store, node_id);
    const struct nm_service_registration *service;
    const struct store_alloc *row;

    if (!watcher->is_enabled)
        return;
    drain_touch_node(server, node_id);
    while ((row = store_next_alloc(&allocs)) != NULL)
        if (alloc_health_depends_on_node(server->store, row))
            health_touch_alloc(watcher, row);
    while ((service = store_next(&services)) != NULL)
        if (service->ingress && !nm_streq(service->ingress_role, NM_INGRESS_BACKEND))
            watcher->routes.has_new_presence = true;
    if (watcher->routes.has_new_presence)
        health_schedule_routes(watcher, 0);
}

void server_suspect_node(struct server *server, const char *node_id)
{
    if (server_is_leader(server))
        absences_suspect_node(server->health_watcher->absences, node_id);
}

static bool health_confirms_node(const struct health_watcher *watcher,
                                 const char *node_id)
{
    return absences_confirm_node(watcher->absences, node_id,
                                 watcher->is_enabled && !watcher->node_walk.running);
}

/* Wakes the decisions that have waited for a node. The return of a node writes no log
 * entry. */
static void health_poll_awaited_nodes(void *arg)
{
    struct health_watcher *watcher = arg;
    struct server *server = watcher->server;

    for (struct nm_map_iter iter = { 0 }; nm_map_next(watcher->awaited_nodes, &iter);) {
        char *node_id = iter.val;
        struct store_iter allocs = store_allocs_by_node(server->store, node_id);
        const struct store_alloc *row;

        if (server_is_leader(server) && !health_confirms_node(watcher, node_id) &&
            absences_get_presence(watcher->absences, node_id) != NODE_LOST)
            continue;
        while ((row = store_next_alloc(&allocs)) != NULL) {
            if (row->is_terminal)
                continue;
            order_watcher_touch_job(server, row->namespace, row->job_id);
            deploy_touch(server, nm_s(row->deployment_id));
        }
        drain_touch_node(server, node_id);
        nm_map_del(watcher->awaited_nodes, node_id);
        free(node_id);
    }
    if (nm_map_count(watcher->awaited_nodes))
        env_timer(server->env, &watcher->awaited_timer, AWAITED_POLL_NS,
                  health_poll_awaited_nodes, watcher);
}

static void health_await_node(struct health_watcher *watcher, const char *node_id)
{
    if (!nm_map_get(watcher->awaited_nodes, node_id)) {
        char *copy = nm_strdup(node_id);

        nm_map_put(watcher->awaited_nodes, copy, copy);
    }
    if (!watcher->awaited_timer.armed)
        env_timer(watcher->server->env, &watcher->awaited_timer, AWAITED_POLL_NS,
                  health_poll_awaited_nodes, watcher);
}

/* A node that a new leader has not found yet counts as absent, too. */
static bool health_node_is_absent(const void *arg, const char *node_id)
{
    const struct server *server = arg;
    struct health_watcher *watcher = server->health_watcher;

    if (!server_is_leader(server) || health_confirms_node(watcher, node_id))
        return false;
    /* A loss can last for days, and its end is a change of the node. */
    if (absences_get_presence(watcher->absences, node_id) != NODE_LOST)
        health_await_node(watcher, node_id);
    return true;
}

static void health_visit_node(void *absences, const void *node)
{
    absences_visit_node(absences, node, true);
}

static void health_revoke(struct server *server, void *arg)
{
    struct health_watcher *watcher = arg;

    watcher->is_enabled = false;
    walk_stop(&watcher->walk);
    walk_stop(&watcher->node_walk);
    env_timer_cancel(server->env, &watcher->timer);
    env_timer_cancel(server->env, &watcher->routes.timer);
    if (watcher->proposal)
        watcher->proposal->watcher = NULL;
    watcher->proposal = NULL;
    health_release_job(watcher);
    passing_free(nm_take(&watcher->passing));
    health_clear_results(watcher);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(watcher->jobs, &iter);)
        health_job_free(iter.val);
}

static void health_establish(struct server *server, void *arg)
{
    struct health_watcher *watcher = arg;

    watcher->is_enabled = true;
    watcher->has_verified_nodes = false;
    env_timer(server->env, &watcher->routes.timer, 0, health_read_routes, watcher);
    watcher->walk.each = health_visit_job;
    watcher->walk.arg = watcher;
    walk_begin(&watcher->walk, server, store_jobs(server->store, NULL, NULL));
    watcher->node_walk.each = health_visit_node;
    watcher->node_walk.arg = watcher->absences;
    walk_begin(&watcher->node_walk, server, store_nodes(server->store, NULL));
}

static void health_on_fact(struct server *server, uint64_t index,
                           const struct fsm_fact *fact, void *arg)
{
    struct health_watcher *watcher = arg;
    const struct nm_job *job = fact->obj;
    const struct nm_alloc *alloc = fact->obj;
    const struct nm_node *node = fact->obj, *old_node = fact->old;
    const struct nm_eval *eval = fact->obj;
    const struct nm_deployment *deployment = fact->obj;
    const struct nm_job_health *health = fact->obj;
    const struct nm_service_registration *service = fact->obj, *old_service = fact->old;

    (void)index;
    if (!watcher->is_enabled)
        return;
    switch (fact->kind) {
    case FACT_JOB:
        health_on_job(watcher, fact->obj);
        break;
    case FACT_JOB_DELETED:
        if (!nm_empty(job->parent_id))
            health_touch(watcher, job->namespace, job->parent_id);
        break;
    case FACT_NODE:
        absences_visit_node(watcher->absences, node, false);
        health_touch_node(server, node->id); /* Ordinary heartbeats store no node. */
        if (old_node && !nm_streq(old_node->status, node->status))
            health_await_node(watcher, node->id);
        break;
    case FACT_NODE_DELETED:
        health_touch_node(server, node->id);
        break;
    case FACT_ALLOC:
    case FACT_ALLOC_CLIENT:
        health_touch(watcher, alloc->namespace, alloc->job_id);
        if (fact->kind == FACT_ALLOC_CLIENT)
            health_measure_clock(watcher, fact->old, alloc);
        break;
    case FACT_EVAL:
        health_touch(watcher, eval->namespace, eval->job_id);
        break;
    case FACT_DEPLOYMENT:
        health_touch(watcher, deployment->namespace, deployment->job_id);
        break;
    case FACT_JOB_HEALTH:
        if (!nm_empty(health->parent_id))
            health_touch(watcher, health->namespace, health->parent_id);
        break;
    case FACT_SERVICE:
    case FACT_SERVICE_DELETED:
        health_touch_service(watcher, service, fact->kind == FACT_SERVICE_DELETED);
        if (service->ingress && fact->kind == FACT_SERVICE)
            health_await_routes(watcher, old_service, service);
        if (service->ingress || (old_service && old_service->ingress))
            health_schedule_routes(watcher, COALESCE_NS);
        break;
    case FACT_NAMESPACE:
    case FACT_NAMESPACE_DELETED:
        health_schedule_routes(watcher, COALESCE_NS);
        break;
    case FACT_RESTORED:
        health_revoke(server, watcher);
        health_establish(server, watcher);
        break;
    default:
        break;
    }
}

void health_watcher_init(struct server *server)
{
    struct health_watcher *watcher = nm_alloc(sizeof *watcher);

    watcher->server = server;
    watcher->awaited_nodes = nm_map_new();
    watcher->absences = absences_new(server, health_touch_node);
    sched_set_presence(server->sched,
                       (struct sched_presence){ health_node_is_absent, server });
    watcher->jobs = nm_map_new();
    watcher->results = nm_map_new();
    watcher->routes.by_job = nm_map_new();
    watcher->routes.awaited = nm_map_new();
    nm_list_init(&watcher->due);
    server->health_watcher = watcher;
    periodic_watch_failures(server, health_touch_job);
    server_leader_hook(server, "health", health_establish, health_revoke, watcher);
    store_on_change(server->store, health_on_change, server);
    server_on_fact(server, health_on_fact, watcher);
}

void health_watcher_free(struct server *server)
{
    struct health_watcher *watcher = nm_take(&server->health_watcher);

    health_revoke(server, watcher);
    absences_free(watcher->absences);
    env_timer_cancel(server->env, &watcher->awaited_timer);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(watcher->awaited_nodes, &iter);)
        free(iter.val);
    nm_map_free(watcher->awaited_nodes);
    nm_map_free(watcher->jobs);
    nm_map_free(watcher->results);
    nm_map_free(watcher->routes.by_job);
    nm_map_free(watcher->routes.awaited);
    nm_arena_unref(watcher->routes.arena);
    free(watcher);
}
