/* SPDX-License-Identifier: Apache-2.0 */
/* The leader measures tasks that have a policy for their CPU or memory, and stores
 * recommendations:
 *
 *    each interval:  usage of the group's allocations -> size_stats.c
 *    after SAMPLES_MIN values, if the policy wants another value than the job has:
 *                    FSM_recommendation_upsert (endpoints/job/rpc_recommendation.c)
 *
 * The statistics are in memory: after an election, the new leader measures again. The
 * stored recommendations remain meanwhile. */
#include "server/scaling/task_size.h"
#include "base/logging/log.h"
#include "server/internal.h"

#define SAMPLES_MIN 5
#define ALLOCS_MAX 20 /* most allocations of a group that are measured */
/* Smallest relative difference between a recommendation and the current value. A smaller
 * change is not worth a restart of the task. */
#define DIFFERENCE_MIN 0.05

/* One resource of one task. */
struct size {
    const char *task, *policy_id;
    bool is_cpu;
    struct size_policy policy;
    struct size_stats stats;
};

struct measuring {
    struct group_sizes *group;
    struct rpc_pending *call;
};

struct group_sizes {
    struct task_sizes *all;
    struct nm_arena *a;
    const char *key, *ns, *job, *group;
    struct nm_timer timer;
    int64_t interval_ns;
    uint32_t n, calls;
    struct size *v;
    struct measuring measuring[ALLOCS_MAX];
};

struct task_sizes {
    struct server *s;
    struct nm_map *groups; /* struct group_sizes by "ns\njob\ngroup" */
    struct walk jobs;
    bool enabled;
};

static void group_measure(void *arg);

/* ---- recommendations --------------------------------------------------------------- */
const struct nm_recommendation *
server_find_recommendation(const struct server *s, const struct nm_recommendation *like)
{
    struct store_iter it =
        store_recommendations(server_store(s), like->namespace, like->job_id);
    const struct nm_recommendation *r;

    while ((r = store_next(&it)) != NULL)
        if (nm_streq(r->group, like->group) && nm_streq(r->task, like->task) &&
            nm_streq(r->resource, like->resource))
            return r;
    return NULL;
}

static void recommendation_on_applied(void *arg, const struct nm_error *e, uint64_t index,
                                      const struct fsm_result *res)
{
    (void)arg;
    (void)index;
    (void)res;
    if (e)
        log_warn("scaling", "a recommendation was not stored", "reason", e->what, NULL);
}

static void recommendation_set_stats(struct nm_arena *a, struct nm_recommendation *r,
                                     const struct size *z)
{
    const struct size_stats *st = &z->stats;
    const double values[] = { st->max, st->sum / st->n, st->min,
                              size_stats_get_percentile(st, 99) };
    static const char *const names[] = { "max", "mean", "min", "p99" };

    r->stats.n = NM_COUNT(names);
    r->stats.k = NM_GET_N(a, nm_array_capacity(r->stats.n), const char *);
    r->stats.v = NM_GET_N(a, nm_array_capacity(r->stats.n), double);
    for (size_t i = 0; i < NM_COUNT(names); i++) {
        r->stats.k[i] = names[i];
        r->stats.v[i] = values[i];
    }
    r->meta = nm_value_map(a);
    nm_value_put(a, r->meta, "nomad_policy_id", nm_value_str(a, z->policy_id));
    nm_value_put(a, r->meta, "num_evaluated_windows", nm_value_int(a, st->n));
    nm_value_put(a, r->meta, "window_size", nm_value_int(a, z->policy.interval_ns));
}

static bool value_differs(int64_t a, int64_t b)
{
    double difference = (double)(a > b ? a - b : b - a);

    return difference >= 1 && difference > DIFFERENCE_MIN * (double)b;
}

/* Stores, replaces or deletes the recommendation for a resource. */
static void size_recommend(const struct group_sizes *g, const struct size *z,
                           const struct nm_job *j, const struct nm_resources *now)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    struct nm_recommendation_upsert_request *put =
        NM_NEW(a, nm_recommendation_upsert_request);
    struct nm_recommendation_delete_request *drop =
        NM_NEW(a, nm_recommendation_delete_request);
    struct nm_recommendation *r = put->recommendation = NM_NEW(a, nm_recommendation);
    struct server *s = g->all->s;
    const struct nm_recommendation *old;
    char *id;

    r->region = server_region(s);
    r->namespace = g->ns;
    r->job_id = g->job;
    r->job_version = j->version;
    r->group = g->group;
    r->task = z->task;
    r->resource = z->is_cpu ? "CPU" : "MemoryMB";
    r->current = z->is_cpu ? now->cpu : now->memory_mb;
    r->value = size_policy_recommend(&z->policy, &z->stats, z->is_cpu);
    r->submit_time = server_now(s);
    old = server_find_recommendation(s, r);
    if (!value_differs(r->value, r->current)) {
        if (old) {
            nm_strings_push(a, &drop->recommendations, old->id);
            server_propose(s, FSM_recommendations_delete,
                           &nm_recommendation_delete_request_schema, drop,
                           recommendation_on_applied, NULL);
        }
        return;
    }
    if (old && !value_differs(r->value, old->value) && old->current == r->current)
        return; /* the stored recommendation is still valid: avoid a write */
    id = nm_arena_get(a, NM_UUID_LEN + 1);
    env_uuid(server_env(s), id);
    r->id = old ? old->id : id;
    recommendation_set_stats(a, r, z);
    server_propose(s, FSM_recommendation_upsert, &nm_recommendation_upsert_request_schema,
                   put, recommendation_on_applied, NULL);
}

static void group_recommend(struct group_sizes *g)
{
    const struct nm_job *j = store_job(server_store(g->all->s), g->ns, g->job);
    const struct nm_task_group *tg = j && !j->stop ? sched_group(j, g->group) : NULL;

    for (uint32_t i = 0; tg && i < g->n; i++)
        for (uint32_t t = 0; g->v[i].stats.n >= SAMPLES_MIN && t < tg->tasks.n; t++) {
            const struct nm_task *task = tg->tasks.v[t];

            if (nm_streq(task->name, g->v[i].task))
                size_recommend(g, &g->v[i], j, task->resources);
        }
}

/* ---- measurements ------------------------------------------------------------------ */
static void group_schedule(struct group_sizes *g)
{
    env_timer(server_env(g->all->s), &g->timer, g->interval_ns, group_measure, g);
}

static void group_add_usage(struct group_sizes *g,
                            const struct nm_alloc_resource_usage *u)
{
    for (uint32_t i = 0; i < g->n; i++) {
        const struct nm_task_resource_usage *t = nm_dict_get(&u->tasks, g->v[i].task);
        const struct nm_resource_usage *r = t ? t->resource_usage : NULL;

        if (r && g->v[i].is_cpu && r->cpu_stats)
            size_stats_add(&g->v[i].stats, r->cpu_stats->total_ticks);
        if (r && !g->v[i].is_cpu && r->memory_stats)
            size_stats_add(&g->v[i].stats,
                           (double)(r->memory_stats->usage ? r->memory_stats->usage
                                                           : r->memory_stats->rss) /
                               1048576);
    }
}

static void group_on_usage(const struct nm_error *e, void *resp, void *arg)
{
    struct measuring *m = arg;
    const struct nm_alloc_stats_response *r = resp;

    m->call = NULL;
    if (!e && r->stats) /* a node that does not answer is measured next time */
        group_add_usage(m->group, r->stats);
    if (--m->group->calls)
        return;
    group_recommend(m->group);
    group_schedule(m->group);
}

static void group_measure(void *arg)
{
    struct group_sizes *g = arg;
    struct server *s = g->all->s;
    struct store_iter it = store_allocs_by_job(server_store(s), g->ns, g->job);
    const struct store_alloc *al;
    uint32_t n = 0;

    g->calls = 0;
    while (server_rpc(s) && n < ALLOCS_MAX && (al = store_next_alloc(&it)) != NULL) {
        _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
        struct nm_alloc_stats_request *q = NM_NEW(a, nm_alloc_stats_request);
        struct measuring *m = &g->measuring[n];

        if (al->is_terminal || al->is_client_terminal || strcmp(al->task_group, g->group))
            continue;
        q->alloc_id = nm_arena_str(a, al->id);
        m->group = g;
        m->call = rpc_call_node(server_rpc(s), al->node_id, RPC_allocations_usage, q,
                                group_on_usage, m);
        g->calls += m->call != NULL;
        n++;
    }
    if (!g->calls)
        group_schedule(g);
}

/* ---- groups with policies ---------------------------------------------------------- */
static void sizes_remove_group(struct task_sizes *w, const char *key)
{
    struct group_sizes *g = nm_map_del(w->groups, key);

    if (!g)
        return;
    env_timer_cancel(server_env(w->s), &g->timer);
    for (size_t i = 0; i < ALLOCS_MAX; i++)
        if (g->measuring[i].call)
            rpc_call_cancel(nm_take(&g->measuring[i].call));
    nm_arena_unref(g->a); /* also frees `g` */
}

static uint32_t group_count_policies(const struct nm_task_group *tg)
{
    uint32_t n = 0;

    for (uint32_t t = 0; t < tg->tasks.n; t++)
        n += NM_AT(nm_task, tg->tasks, t)->scaling_policies.n;
    return n;
}

static void group_add_policy(struct group_sizes *g, const struct nm_task *t,
                             const struct nm_scaling_policy *p)
{
    struct size *z = &g->v[g->n];
    struct nm_error e = { 0 };

    if (!p->enabled || nm_empty(p->id)) /* only the first policy of a type has an ID */
        return;
    if (size_policy_read(p, &z->policy, &e) < 0) {
        log_warn("scaling", "a scaling policy of a task cannot be applied", "job", g->job,
                 "namespace", g->ns, "group", g->group, "task", t->name, "reason", e.what,
                 NULL);
        return;
    }
    z->task = nm_arena_str(g->a, t->name);
    z->policy_id = nm_arena_str(g->a, p->id);
    z->is_cpu = nm_streq(p->type, "vertical_cpu");
    g->interval_ns =
        g->n ? NM_MIN(g->interval_ns, z->policy.interval_ns) : z->policy.interval_ns;
    g->n++;
}

static void sizes_add_group(struct task_sizes *w, const struct nm_job *j,
                            const struct nm_task_group *tg, const char *key)
{
    uint32_t n = group_count_policies(tg);
    struct nm_arena *a = n ? nm_arena_new() : NULL;
    struct group_sizes *g = a ? NM_GET(a, struct group_sizes) : NULL;

    if (!g || j->stop) {
        nm_arena_unref(a);
        return;
    }
    *g = (struct group_sizes){ .all = w, .a = a, .v = NM_GET_N(a, n, struct size) };
    g->key = nm_arena_str(a, key);
    g->ns = nm_arena_str(a, j->namespace);
    g->job = nm_arena_str(a, j->id);
    g->group = nm_arena_str(a, tg->name);
    for (uint32_t t = 0; t < tg->tasks.n; t++) {
        const struct nm_task *task = tg->tasks.v[t];

        for (uint32_t p = 0; p < task->scaling_policies.n; p++)
            group_add_policy(g, task, task->scaling_policies.v[p]);
    }
    if (!g->n) {
        nm_arena_unref(a);
        return;
    }
    nm_map_put(w->groups, g->key, g);
    group_schedule(g);
}

/* Restarts the measurements of a changed job, because the change can alter what its tasks
 * need. If `exists` is false, only removes them. */
static void sizes_update_job(struct task_sizes *w, const struct nm_job *j, bool exists)
{
    for (uint32_t i = 0; j && i < j->task_groups.n; i++) {
        const struct nm_task_group *tg = j->task_groups.v[i];
        _cleanup_free_ char *key =
            nm_asprintf("%s\n%s\n%s", j->namespace, j->id, tg->name);

        sizes_remove_group(w, key);
        if (exists)
            sizes_add_group(w, j, tg, key);
    }
}

static void sizes_on_fact(struct server *s, uint64_t index, const struct fsm_fact *f,
                          void *arg)
{
    struct task_sizes *w = arg;
    const struct nm_job *old = f->old, *j = f->obj;

    (void)s;
    (void)index;
    if (!w->enabled || (f->kind != FACT_JOB && f->kind != FACT_JOB_DELETED))
        return;
    if (f->kind == FACT_JOB && old && old->version == j->version)
        return; /* only the status has changed */
    sizes_update_job(w, old, false);
    sizes_update_job(w, j, f->kind == FACT_JOB);
}

/* ---- leadership -------------------------------------------------------------------- */
static void sizes_restore_job(void *arg, const void *row)
{
    sizes_update_job(arg, row, true);
}

static void sizes_establish(struct server *s, void *arg)
{
    struct task_sizes *w = arg;

    w->enabled = true;
    w->jobs.each = sizes_restore_job;
    w->jobs.arg = w;
    walk_begin(&w->jobs, s, store_jobs(server_store(s), NULL, NULL));
}

static void sizes_revoke(struct server *s, void *arg)
{
    struct task_sizes *w = arg;

    (void)s;
    w->enabled = false;
    walk_stop(&w->jobs);
    for (struct nm_map_iter i = { 0 }; nm_map_next(w->groups, &i);)
        sizes_remove_group(w, i.key);
}

void task_sizes_init(struct server *s)
{
    struct task_sizes *w = nm_alloc(sizeof *w);

    w->s = s;
    w->groups = nm_map_new();
    s->task_sizes = w;
    server_leader_hook(s, "task sizes", sizes_establish, sizes_revoke, w);
    server_on_fact(s, sizes_on_fact, w);
}

void task_sizes_free(struct server *s)
{
    struct task_sizes *w = s->task_sizes;

    sizes_revoke(s, w);
    nm_map_free(w->groups);
    free(w);
}
