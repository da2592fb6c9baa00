/* SPDX-License-Identifier: Apache-2.0 */
/* Publishes a server's metrics: queues of evaluations, the resources that blocked
 * evaluations lack, and plans in progress. */
#include "base/logging/metric.h"
#include "model/model.h"
#include "endpoints/internal.h"
#include "endpoints/operator/health.h"

#define TYPES_MAX 8

static void metrics_publish_eval_types(struct server *s)
{
    struct broker_type_stats v[TYPES_MAX];
    size_t n = broker_type_stats(server_broker(s), v, TYPES_MAX);

    for (size_t i = 0; i < n; i++) {
        env_measure(server_env(s), NM_M_BROKER_TYPE_READY, v[i].type, NULL,
                    (double)v[i].ready);
        env_measure(server_env(s), NM_M_BROKER_TYPE_UNACKED, v[i].type, NULL,
                    (double)v[i].unacked);
    }
}

/* ---- resources that blocked evaluations lack --------------------------------------- */
struct missing {
    int64_t cpu, memory;
};

static void missing_add(struct missing *m, const struct nm_alloc_metric *why)
{
    for (uint32_t i = 0; i < why->resources_exhausted.n; i++) {
        const struct nm_resources *r = why->resources_exhausted.v[i];

        m->cpu += r->cpu;
        m->memory += r->memory_mb;
    }
}

/* Adds the resources that a blocked evaluation lacks to each combination of datacenter,
 * node class and node pool that the scheduler considered. */
static void missing_add_by_place(struct nm_map *places, struct nm_arena *a,
                                 const struct nm_alloc_metric *why)
{
    int64_t without_class = why->nodes_exhausted;
    nomad_strings classes = { 0 };

    for (uint32_t i = 0; i < why->class_exhausted.n; i++) {
        nm_strings_push(a, &classes, why->class_exhausted.k[i]);
        without_class -= why->class_exhausted.v[i];
    }
    if (without_class > 0)
        nm_strings_push(a, &classes, "");
    for (uint32_t d = 0; d < why->nodes_available.n; d++)
        for (uint32_t c = 0; c < classes.n; c++) {
            char *key = nm_arena_printf(a, "%s\n%s\n%s", why->nodes_available.k[d],
                                        classes.v[c], why->node_pool);
            struct missing *m = nm_map_get(places, key);

            if (!m) {
                m = NM_GET(a, struct missing);
                nm_map_put(places, key, m);
            }
            missing_add(m, why);
        }
}

static void metrics_publish_places(struct server *s, struct nm_map *places,
                                   struct nm_arena *a)
{
    for (struct nm_map_iter i = { 0 }; nm_map_next(places, &i);) {
        const struct missing *m = i.val;
        char *dc = nm_arena_str(a, i.key), *class = strchr(dc, '\n'), *pool;
        struct nm_labels l = { 0 };

        *class ++ = '\0';
        pool = strchr(class, '\n');
        *pool++ = '\0';
        nm_labels_add(&l, "datacenter", dc);
        nm_labels_add(&l, "node_class", class);
        nm_labels_add(&l, "node_pool", pool);
        env_measure(server_env(s), NM_M_BLOCKED_CPU, NULL, l.v, (double)m->cpu);
        env_measure(server_env(s), NM_M_BLOCKED_MEMORY, NULL, l.v, (double)m->memory);
    }
}

static void metrics_publish_missing(struct server *s)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    _cleanup_(nm_map_freep) struct nm_map *places = nm_map_new();
    struct store_iter it = store_evals_by_status(server_store(s), "blocked");
    const struct nm_eval *e;

    while ((e = store_next(&it)) != NULL) {
        struct missing m = { 0 };
        struct nm_labels l = { 0 };

        for (uint32_t i = 0; i < e->failed_tg_allocs.n; i++) {
            missing_add(&m, e->failed_tg_allocs.v[i]);
            missing_add_by_place(places, a, e->failed_tg_allocs.v[i]);
        }
        nm_labels_add(&l, "job", e->job_id);
        nm_labels_add(&l, "namespace", e->namespace);
        env_measure(server_env(s), NM_M_BLOCKED_JOB_CPU, NULL, l.v, (double)m.cpu);
        env_measure(server_env(s), NM_M_BLOCKED_JOB_MEMORY, NULL, l.v, (double)m.memory);
    }
    metrics_publish_places(s, places, a);
}

static void metrics_publish_contact(struct server *s)
{
    struct consensus_stats st;

    consensus_get_stats(server_consensus(s), &st);
    if (st.last_contact_ns >= 0)
        env_measure(server_env(s), NM_M_RAFT_CONTACT, NULL, NULL,
                    (double)st.last_contact_ns / 1e6);
}

void server_publish_metrics(struct server *s)
{
    struct broker_stats b = { 0 };
    struct blocked_stats w = { 0 };
    struct planner_stats p = { 0 };

    if (server_broker(s)) {
        broker_get_stats(server_broker(s), &b);
        metrics_publish_eval_types(s);
    }
    if (server_blocked(s))
        blocked_get_stats(server_blocked(s), &w);
    planner_get_stats(s, &p);
    const struct {
        enum nm_metric metric;
        size_t value;
    } v[] = {
        { NM_M_BROKER_READY, b.ready },
        { NM_M_BROKER_UNACKED, b.unacked },
        { NM_M_BROKER_PENDING, b.pending },
        { NM_M_BROKER_WAITING, b.waiting },
        { NM_M_BROKER_CANCELABLE, b.cancelable },
        { NM_M_BLOCKED, w.captured + w.escaped + w.system },
        { NM_M_BLOCKED_ESCAPED, w.escaped },
        { NM_M_BLOCKED_QUOTA, w.quota },
        { NM_M_PLAN_DEPTH, p.inflight },
        { NM_M_LOCKS, srv_count_locks(s) },
    };
    for (size_t i = 0; i < NM_COUNT(v); i++)
        env_measure(server_env(s), v[i].metric, NULL, NULL, (double)v[i].value);
    if (server_is_leader(s))
        metrics_publish_missing(s);
    else
        metrics_publish_contact(s);
    if (server_is_leader(s) && server_is_ready(s)) {
        operator_publish_health(s);
        clocks_measure(s);
    } else {
        clocks_free(s);
    }
}
