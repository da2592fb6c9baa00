/* SPDX-License-Identifier: Apache-2.0 */
/* Simulates complete servers with their RPC methods. Users and clients call them as they
 * do over HTTP and from nodes.
 *
 *   sim_methods [servers]    1 (default) or 3
 *
 * Users register jobs with all kinds of update blocks, scale, dispatch, promote, pause,
 * fail and stop them. Clients report health late, wrongly or not at all. Servers crash
 * and are disconnected. These rules are checked:
 * - At equal indexes, the state hash is equal on all servers and after restarts.
 * - No node has more allocations than fit.
 * - Every call is answered.
 * - At the end, no evaluation is pending, every job runs completely, and no deployment is
 *   running, except those that wait for a user.
 *
 * SIM_SEEDS, SIM_SEED and SIM_VERBOSE are the same as in sim_consensus. */
#include "checks.h"
#include "methods.h"

bool verbose;

void report_violation(struct world *w, const char *fmt, ...)
{
    va_list ap;

    printf("VIOLATION seed %llu at %.3f s: ", (unsigned long long)w->seed,
           (double)sim_time(w->sim) / 1e9);
    va_start(ap, fmt);
    vprintf(fmt, ap);
    va_end(ap);
    putchar('\n');
    fflush(stdout);
    abort();
}

/* ---- calls ------------------------------------------------------------------------- */

struct server_call {
    struct world *w;
    bool *busy;
    const char *what;
    char about[40];
};

static void server_call_on_answer(const struct nm_error *e, void *resp, void *arg)
{
    struct server_call *q = arg;

    (void)resp;
    q->w->answers++;
    q->w->refused += e != NULL;
    if (q->busy)
        *q->busy = false;
    if (e)
        TRACE(q->w, "%s %s: %s", q->what, q->about, e->what);
    free(q);
}

/* Calls the method, and releases `req`. */
void server_call(struct srv *v, enum rpc_method_id id, void *req, bool *busy,
                 const char *about)
{
    struct server_call *q = nm_alloc(sizeof *q);

    q->w = v->w;
    q->busy = busy;
    q->what = rpc_method(id)->name;
    snprintf(q->about, sizeof q->about, "%s", about);
    if (busy)
        *busy = true;
    v->w->calls++;
    rpc_local(v->rpc, id, req, server_call_on_answer, q);
    nm_unref(req);
}

/* ---- checks ------------------------------------------------------------------------ */

static void check_hash(struct srv *v)
{
    struct world *w = v->w;
    uint64_t index = store_latest_index(v->s->store), h;

    /* during a restore, the old state is visible until the new one is complete */
    if (index == v->checked || server_restoring(v->s) >= 0)
        return;
    v->checked = index;
    h = fsm_hash(v->s->store);
    if (index >= w->hash_n) {
        size_t n = NM_MAX(index + 1, w->hash_n * 2);

        w->hash = nm_realloc(w->hash, n, sizeof *w->hash);
        memset(w->hash + w->hash_n, 0, (n - w->hash_n) * sizeof *w->hash);
        w->hash_n = n;
    }
    if (w->hash[index] && w->hash[index] != h)
        report_violation(w, "s%d has a different state at index %llu", v->id,
                         (unsigned long long)index);
    w->hash[index] = h;
}

static void check_nodes(struct world *w, const struct store *st)
{
    char why[200];
    const struct nm_node *n = store_find_overcommitted_node(st, why);

    if (n)
        report_violation(w, "node %s is overcommitted: %s", n->id, why);
}

static void check_state(struct srv *v)
{
    check_hash(v);
    if (v->s->leader && sim_chance(v->w->sim, 0.2))
        check_nodes(v->w, v->s->store);
}

/* ---- servers ----------------------------------------------------------------------- */

#include "sim_packets.h" /* needs struct world and report_violation() */

static void server_end(struct srv *v)
{
    server_free(v->s);
    v->s = NULL;
    for (int i = 0; i < RPC_METHODS_N; i++) {
        enum rpc_method_id id = (enum rpc_method_id)i;

        if (rpc_method(id)->mode == RPC_STREAM)
            rpc_handle_stream(v->rpc, id, NULL, NULL);
        else
            rpc_handle(v->rpc, id, NULL, NULL);
    }
}

static void server_crash(struct srv *v)
{
    TRACE(v->w, "s%d > crash", v->id);
    v->node->dead = true;
    server_end(v);
    v->failed = false;
    v->checked = 0;
    sim_node_crash(v->node);
    v->restart_at = sim_time(v->w->sim) + sim_between(v->w->sim, 0, 2 * NM_SECOND);
    v->w->crashes++;
}

static void server_boot(struct srv *v)
{
    struct world *w = v->w;
    struct server_peer peers[SERVERS];
    struct server_options o = { .methods = &api_methods,
                                .name = v->address,
                                .rpc_address = v->address,
                                .data_dir = "server",
                                .dev = true,
                                .segment_bytes = 65536,
                                .election_ns = 300 * NM_MILLISECOND,
                                .failover_heartbeat_ttl_ns = 8 * NM_SECOND,
                                .min_heartbeat_ttl_ns = 2 * NM_SECOND,
                                .heartbeat_grace_ns = 2 * NM_SECOND,
                                .snapshot_entries = 30 + w->seed % 100,
                                .send = packet_send,
                                .fatal = server_on_fatal,
                                /* 1: the scheduler pauses as often as possible */
                                .slice = w->seed % 2,
                                .plan_part =
                                    w->seed % 2 ? (uint32_t)(1 + w->seed % 3) : 0,
                                .arg = v };
    struct nm_error e = { 0 };
    int r;

    for (int i = 0; i < w->n; i++)
        peers[i] = (struct server_peer){ (uint64_t)i + 1, w->srv[i + 1].address };
    o.peers = peers;
    o.peers_n = (size_t)w->n;
    r = server_new(&v->node->env, &o, v->rpc, &v->s, &e);
    if (r >= 0)
        r = server_start(v->s, &e);
    else
        v->s = NULL;
    if (r < 0 && !v->node->dead)
        report_violation(w, "s%d does not start: %s", v->id, e.what);
    TRACE(w, "s%d > %s", v->id, r < 0 ? "start crashes" : "starts");
    if (r < 0)
        server_crash(v);
    else
        check_hash(v);
}

static struct srv *world_leader(struct world *w)
{
    for (int i = 1; i <= w->n; i++) {
        struct srv *v = &w->srv[i];

        if (v->s && !v->failed && !v->node->dead && server_is_ready(v->s))
            return v;
    }
    return NULL;
}

static void world_restart_servers(struct world *w)
{
    for (int i = 1; i <= w->n; i++) {
        struct srv *v = &w->srv[i];

        if (v->s && (v->failed || v->node->dead))
            server_crash(v);
        if (!v->s && sim_time(w->sim) >= v->restart_at)
            server_boot(v);
    }
}

/* ---- steps ------------------------------------------------------------------------- */

static void world_tick(struct world *w)
{
    struct srv *v = world_leader(w);

    for (int i = 1; i <= w->n; i++) {
        struct srv *x = &w->srv[i];

        if (!x->s || x->node->dead)
            continue;
        check_state(x);
        if (w->faults && sim_chance(w->sim, 0.001))
            x->node->crash_in = sim_between(w->sim, 0, 60);
    }
    if (w->faults && w->n > 1 && sim_chance(w->sim, 0.003)) {
        int who = (int)sim_between(w->sim, 0, w->n);

        memset(w->cut, 0, sizeof w->cut);
        for (int i = 1; who && i <= w->n; i++)
            w->cut[who][i] = w->cut[i][who] = i != who;
    }
    if (!v || sim_node_late(v->node))
        return;
    clients_tick(w, v);
}

static void world_run_until(struct world *w, int64_t until)
{
    while (sim_time(w->sim) < until) {
        int64_t next = NM_MIN(until, sim_time(w->sim) + 20 * NM_MILLISECOND);

        world_restart_servers(w);
        world_tick(w);
        while (sim_step(w->sim, next))
            world_restart_servers(w);
    }
}

/* ---- checks at the end ------------------------------------------------------------- */

static const char *job_find_problem(struct store *st, const char *id, char *text,
                                    size_t size)
{
    const struct nm_job *j = store_job(st, "default", id);
    const struct nm_deployment *d = store_latest_deployment(st, "default", id);
    struct store_iter it = store_allocs_by_job(st, "default", id);
    const struct nm_alloc *x;
    int64_t live = 0,
            want = j && !j->stop ? NM_AT(nm_task_group, j->task_groups, 0)->count : 0;

    if (d && fsm_deployment_is_active(d)) {
        if (sched_deployment_requires_promotion(d) || nm_streq(d->status, "paused"))
            return NULL; /* it waits for a user */
        snprintf(text, size, "deployment %s of %s is %s: %s", d->id, id, d->status,
                 d->status_description);
        return text;
    }
    if (d && nm_streq(d->status, "failed"))
        return NULL; /* its placed and its failed allocations stay as they are */
    while ((x = store_next(&it)) != NULL)
        live += !fsm_alloc_is_terminal(x) && nm_streq(x->client_status, "running");
    if (live == want)
        return NULL;
    snprintf(text, size, "%s runs %lld of %lld", id, (long long)live, (long long)want);
    return text;
}

/* Each replacement must name the allocation that it replaces, even if the plan was
 * written in several log entries and the leader was lost between them. */
static void check_replacements(struct world *w, struct store *st)
{
    struct store_iter it = store_allocs(st, NULL);
    const struct nm_alloc *x, *y;

    while ((x = store_next(&it)) != NULL) {
        struct store_iter of = store_allocs_by_eval(st, x->followup_eval_id);

        if (nm_empty(x->followup_eval_id) || !nm_empty(x->next_allocation) ||
            !sched_stop_needs_replacement(x))
            continue;
        while ((y = store_next(&of)) != NULL)
            if (nm_streq(y->name, x->name) && nm_streq(y->job_id, x->job_id) &&
                nm_empty(y->previous_allocation))
                report_violation(w, "%s replaces %s, but does not name it", y->id, x->id);
    }
}

static const char *world_find_problem(struct world *w, char *text, size_t size)
{
    struct srv *v = world_leader(w);
    struct store_iter it;
    const struct nm_eval *e;

    if (!v)
        return "no leader";
    if (w->answers + 50 < w->calls)
        return "some calls are not answered";
    it = store_evals_by_status(v->s->store, "pending");
    while ((e = store_next(&it)) != NULL) {
        if (nm_time_to_ns(e->wait_until) > server_now(v->s) || e->wait.ns > 0)
            continue;
        snprintf(text, size, "evaluation %s of %s (%s) is pending", e->id, e->job_id,
                 e->triggered_by);
        return text;
    }
    for (int i = 0; i < JOBS; i++) {
        const char *why = job_find_problem(v->s->store, w->job[i].id, text, size);

        if (why)
            return why;
    }
    return NULL;
}

/* Prints the deployments, evaluations and allocations of the job, if SIM_VERBOSE is
 * set. */
static void job_print(struct world *w, struct store *st, const char *id)
{
    const struct nm_job *j = store_job(st, "default", id);
    struct store_iter it = store_deployments_by_job(st, "default", id);
    const struct nm_deployment *d;
    const struct nm_eval *e;
    const struct nm_alloc *a;

    if (!j)
        return;
    TRACE(w, "%s version %d, %s%s", id, (int)j->version, j->status,
          j->stop ? ", stopped" : "");
    while ((d = store_next(&it)) != NULL) {
        TRACE(w, "  deployment %.8s of version %d: %s: %s", d->id, (int)d->job_version,
              d->status, d->status_description);
        for (uint32_t i = 0; i < d->task_groups.n; i++) {
            const struct nm_deployment_state *g = d->task_groups.v[i];

            TRACE(w, "    %s: wants %d, placed %d, healthy %d, unhealthy %d",
                  d->task_groups.k[i], (int)g->desired_total, (int)g->placed_allocs,
                  (int)g->healthy_allocs, (int)g->unhealthy_allocs);
        }
    }
    it = store_evals_by_job(st, "default", id);
    while ((e = store_next(&it)) != NULL)
        TRACE(w, "  evaluation %.8s %s %s %s, index %d, wait until %lld", e->id,
              e->triggered_by, e->status, e->status_description, (int)e->modify_index,
              (long long)(nm_time_to_ns(e->wait_until) / NM_SECOND - 1700000000));
    it = store_allocs_by_job(st, "default", id);
    while ((a = store_next(&it)) != NULL)
        TRACE(w,
              "  %.8s %s version %d: %s/%s, deployment %.8s%s, follow-up %.8s, next "
              "%.8s: %s",
              a->id, a->name, (int)a->job->version, a->desired_status, a->client_status,
              a->deployment_id,
              !alloc_has_health(a)            ? ""
              : a->deployment_status->healthy ? " healthy"
                                              : " unhealthy",
              a->followup_eval_id, a->next_allocation, a->desired_description);
}

static void world_finish(struct world *w)
{
    int64_t end = sim_time(w->sim) + SETTLE_SECONDS * NM_SECOND;
    char text[400];
    const char *why;

    w->faults = false;
    memset(w->cut, 0, sizeof w->cut);
    for (int i = 1; i <= w->n; i++) {
        w->srv[i].node->crash_in = -1;
        w->srv[i].node->late_max_ns = 0;
    }
    TRACE(w, "all faults stop");
    do {
        world_run_until(w, sim_time(w->sim) + 2 * NM_SECOND);
        why = world_find_problem(w, text, sizeof text);
        if (!why || sim_time(w->sim) <= end)
            continue;
        for (int i = 0; i < JOBS && world_leader(w); i++)
            job_print(w, world_leader(w)->s->store, w->job[i].id);
        report_violation(w, "not settled: %s", why);
    } while (why);
    check_replacements(w, world_leader(w)->s->store);
}

static void methods_world_free(struct world *w)
{
    for (int i = 1; i <= w->n; i++) {
        if (w->srv[i].s)
            server_end(&w->srv[i]);
        sim_node_stop(w->srv[i].node);
    }
    while (w->answers < w->calls && sim_step(w->sim, sim_time(w->sim) + 10 * NM_SECOND)) {
    }
    if (w->answers != w->calls)
        report_violation(w, "%llu of %llu calls were answered",
                         (unsigned long long)w->answers, (unsigned long long)w->calls);
    for (int i = 1; i <= w->n; i++) {
        rpc_server_free(w->srv[i].rpc);
        sim_node_stop(w->srv[i].front);
    }
    sim_free(w->sim);
    free(w->hash);
    free(w);
}

static void methods_run_seed(uint64_t seed, void *arg)
{
    struct world *w = nm_alloc(sizeof *w);
    int n = *(const int *)arg;

    w->sim = sim_new(seed * UINT64_C(0x9e3779b97f4a7c15) + (uint64_t)n);
    w->seed = seed;
    w->n = n;
    w->faults = true;
    for (int i = 1; i <= n; i++) {
        struct srv *v = &w->srv[i];

        *v = (struct srv){ .w = w, .id = i };
        snprintf(v->address, sizeof v->address, "s%d", i);
        v->node = sim_node_new(w->sim, i);
        v->node->late_max_ns = BLOCKED_MAX;
        v->node->turn_max_ns = seed % 2 ? sim_between(w->sim, 0, ITERATION_MAX) : 0;
        v->front = sim_node_new(w->sim, 100 + i);
        v->rpc = rpc_server_new(&v->front->env);
    }
    for (int i = 0; i < NODES; i++) {
        nm_rng_uuid(sim_rng(w->sim), w->client[i].id);
        nm_rng_uuid(sim_rng(w->sim), w->client[i].secret);
    }
    for (int i = 0; i < JOBS; i++)
        snprintf(w->job[i].id, sizeof w->job[i].id, "job-%d", i);
    world_run_until(w, FAULT_SECONDS * NM_SECOND);
    world_finish(w);
    if (verbose)
        printf("seed %llu: %llu calls, %llu refused, %llu crashes, %zu allocations, %zu "
               "deployments, index %llu\n",
               (unsigned long long)seed, (unsigned long long)w->calls,
               (unsigned long long)w->refused, (unsigned long long)w->crashes,
               store_count(world_leader(w)->s->store, STORE_ALLOCS),
               store_count(world_leader(w)->s->store, STORE_DEPLOYMENTS),
               (unsigned long long)store_latest_index(world_leader(w)->s->store));
    methods_world_free(w);
}

int main(int argc, char **argv)
{
    int n = argc > 1 && strcmp(argv[1], "3") == 0 ? 3 : 1;

    nm_loop_claim();
    verbose = sim_verbose();
    nm_log_set_level(verbose ? NM_LOG_WARN : NM_LOG_ERROR + 1);
    sim_seeds(n == 1 ? "sim_methods 1" : "sim_methods 3", 5, methods_run_seed, &n);
    return 0;
}
