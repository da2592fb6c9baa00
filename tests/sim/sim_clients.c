/* SPDX-License-Identifier: Apache-2.0 */
/* The callers of the servers in sim_methods. The simulated clients report health late,
 * wrongly or not at all, and the users change their jobs in all possible ways. */
#include "methods.h"

/* ---- nodes ------------------------------------------------------------------------- */

static void client_register(struct client *c, struct srv *v)
{
    static const char res[] = "{\"Cpu\":{\"CpuShares\":4000,\"TotalCpuCores\":4},"
                              "\"Memory\":{\"MemoryMB\":4096},"
                              "\"Disk\":{\"DiskMB\":100000}}";
    struct nm_node_register_request *req = NM_MAKE(nm_node_register_request);
    struct nm_arena *a = nm_arena_of(req);
    struct nm_node *n = req->node = NM_NEW(a, nm_node);
    struct nm_driver_info *d = NM_NEW(a, nm_driver_info);
    struct nm_error e = { 0 };

    n->id = c->id;
    n->secret_id = c->secret;
    n->name = "toy";
    n->datacenter = "dc1";
    n->node_pool = "default";
    n->status = "ready";
    n->node_resources = NM_NEW(a, nm_node_resources);
    if (nm_json_decode(&nm_node_resources_schema, n->node_resources, res, strlen(res),
                       NM_JSON_FULL, a, &e) < 0)
        report_violation(v->w, "cannot decode the node of this test: %s", e.what);
    d->detected = d->healthy = true;
    nm_dict_put(a, &n->drivers, "mock", d);
    nm_map_set(a, &n->attributes, "kernel.name", "linux");
    nm_map_set(a, &n->attributes, "driver.mock", "1");
    server_call(v, RPC_node_register, req, &c->busy, c->id);
}

static void client_send_heartbeat(struct client *c, struct srv *v)
{
    struct nm_node_update_status_request *req = NM_MAKE(nm_node_update_status_request);

    req->node_id = c->id;
    req->status = "ready";
    req->opt.auth_token = c->secret;
    server_call(v, RPC_node_update_status, req, &c->busy, c->id);
}

/* Returns the client's report about the allocation, or NULL if there is none now. */
static struct nm_alloc *client_new_report(struct world *w, struct nm_arena *a,
                                          const struct nm_alloc *x)
{
    bool run = nm_streq(x->desired_status, "run");
    bool health = run && !nm_empty(x->deployment_id) && !alloc_has_health(x);
    struct nm_alloc *u;

    if (fsm_alloc_is_client_terminal(x))
        return NULL;
    if (run && nm_streq(x->client_status, "running") && !health)
        return NULL;
    if (w->faults && !sim_chance(w->sim, 0.2)) /* report it later */
        return NULL;
    u = NM_NEW(a, nm_alloc);
    u->id = nm_arena_str(a, x->id);
    u->node_id = nm_arena_str(a, x->node_id);
    u->job_id = nm_arena_str(a, x->job_id);
    u->namespace = nm_arena_str(a, x->namespace);
    u->client_status = run ? "running" : "complete";
    if (run && w->faults && sim_chance(w->sim, 0.02))
        u->client_status = "failed";
    if (health && (!w->faults || sim_chance(w->sim, 0.7))) {
        struct nm_alloc_deployment_status *d = NM_NEW(a, nm_alloc_deployment_status);

        d->healthy = !w->faults || sim_chance(w->sim, 0.9);
        NM_SET(nm_alloc_deployment_status, d, healthy);
        d->timestamp =
            nm_time_from_ns(INT64_C(1700000000) * NM_SECOND + sim_time(w->sim));
        u->deployment_status = d;
    }
    return u;
}

static void client_report(struct client *c, struct srv *v)
{
    struct nm_alloc_update_request *req = NM_MAKE(nm_alloc_update_request);
    struct store_iter it = store_allocs_by_node(v->s->store, c->id);
    const struct nm_alloc *x;

    req->opt.auth_token = c->secret;
    while ((x = store_next(&it)) != NULL) {
        struct nm_alloc *u = client_new_report(v->w, nm_arena_of(req), x);

        if (u)
            nm_list_push(nm_arena_of(req), &req->alloc, u);
    }
    if (req->alloc.n)
        server_call(v, RPC_node_update_alloc, req, NULL, c->id);
    else
        nm_unref(req);
}

static void client_tick(struct world *w, struct client *c, struct srv *v)
{
    const struct nm_node *n = store_node(v->s->store, c->id);

    if (w->faults && !c->silent && sim_chance(w->sim, 0.0003)) {
        c->silent = true;
        c->silent_until =
            sim_time(w->sim) + sim_between(w->sim, NM_SECOND, 15 * NM_SECOND);
        TRACE(w, "node %.8s stops sending heartbeats", c->id);
    }
    if (c->silent && (!w->faults || sim_time(w->sim) >= c->silent_until))
        c->silent = false;
    if (c->silent || c->busy || sim_time(w->sim) < c->beat_at)
        return;
    c->beat_at = sim_time(w->sim) + 300 * NM_MILLISECOND;
    if (!n) {
        client_register(c, v);
        return;
    }
    client_send_heartbeat(c, v);
    if (nm_streq(n->status, "ready"))
        client_report(c, v);
}

/* ---- users ------------------------------------------------------------------------- */

static const char *random_update_block(struct world *w)
{
    static const char *const kinds[] = {
        "null",
        "{\"MaxParallel\":1,\"ProgressDeadline\":20000000000}",
        "{\"MaxParallel\":2,\"ProgressDeadline\":20000000000,\"AutoRevert\":true}",
        "{\"MaxParallel\":1,\"ProgressDeadline\":0,\"AutoRevert\":true}",
        "{\"MaxParallel\":1,\"ProgressDeadline\":20000000000,\"Canary\":1}",
        ("{\"MaxParallel\":1,\"ProgressDeadline\":20000000000,\"Canary\":2,"
         "\"AutoPromote\":true,\"AutoRevert\":true}"),
    };

    return kinds[sim_between(w->sim, 0, NM_COUNT(kinds) - 1)];
}

static void job_set_update_defaults(struct nm_job *j)
{
    struct nm_update_strategy *u = NM_AT(nm_task_group, j->task_groups, 0)->update;

    if (!u)
        return;
    u->health_check = "checks";
    u->min_healthy_time.ns = NM_SECOND;
    u->healthy_deadline.ns = 10 * NM_SECOND;
    NM_SET(nm_update_strategy, u, health_check);
    NM_SET(nm_update_strategy, u, min_healthy_time);
    NM_SET(nm_update_strategy, u, healthy_deadline);
}

static struct nm_job *job_new_random(struct world *w, struct nm_arena *a,
                                     struct user_job *u)
{
    struct nm_job *j = NM_NEW(a, nm_job);
    struct nm_error e = { 0 };
    char *text = nm_arena_printf(
        a,
        "{\"ID\":\"%s\",\"Name\":\"%s\",\"Type\":\"service\",\"Datacenters\":[\"*\"],"
        "\"TaskGroups\":[{\"Name\":\"g\",\"Count\":%d,\"Update\":%s,"
        "\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"mock\",\"Env\":{\"V\":\"%d\"},"
        "\"Resources\":{\"CPU\":%d,\"MemoryMB\":%d}}]}]}",
        u->id, u->id, (int)sim_between(w->sim, 1, 6), random_update_block(w),
        (int)sim_between(w->sim, 0, 3), 100 + (u->id[4] % 3) * 100, 100);

    if (nm_json_decode(&nm_job_schema, j, text, strlen(text), NM_JSON_CLIENT, a, &e) < 0)
        report_violation(w, "cannot decode the job of this test: %s", e.what);
    job_set_update_defaults(j);
    nm_job_canonicalize_client(j, a);
    return j;
}

static void user_register_job(struct world *w, struct user_job *u, struct srv *v)
{
    struct nm_job_register_request *req = NM_MAKE(nm_job_register_request);

    req->job = job_new_random(w, nm_arena_of(req), u);
    server_call(v, RPC_job_register, req, &u->busy, u->id);
}

static void user_scale_job(struct world *w, struct user_job *u, struct srv *v)
{
    struct nm_job_scale_request *req = NM_MAKE(nm_job_scale_request);

    req->job_id = u->id;
    nm_map_set(nm_arena_of(req), &req->target, "Group", "g");
    req->count = sim_between(w->sim, 0, 6);
    NM_SET(nm_job_scale_request, req, count);
    server_call(v, RPC_job_scale, req, &u->busy, u->id);
}

static void user_stop_job(struct world *w, struct user_job *u, struct srv *v)
{
    struct nm_job_deregister_request *req = NM_MAKE(nm_job_deregister_request);

    req->job_id = u->id;
    req->purge = sim_chance(w->sim, 0.3);
    server_call(v, RPC_job_deregister, req, &u->busy, u->id);
}

static void user_change_deployment(struct world *w, struct user_job *u, struct srv *v)
{
    const struct nm_deployment *d =
        store_latest_deployment(v->s->store, "default", u->id);

    if (!d || !fsm_deployment_is_active(d))
        return;
    if (sim_chance(w->sim, 0.5)) {
        struct nm_deployment_promote_request *req =
            NM_MAKE(nm_deployment_promote_request);

        req->deployment_id = nm_arena_str(nm_arena_of(req), d->id);
        req->all = true;
        server_call(v, RPC_deployment_promote, req, &u->busy, u->id);
    } else if (sim_chance(w->sim, 0.7)) {
        struct nm_deployment_pause_request *req = NM_MAKE(nm_deployment_pause_request);

        req->deployment_id = nm_arena_str(nm_arena_of(req), d->id);
        req->pause = !nm_streq(d->status, "paused");
        server_call(v, RPC_deployment_pause, req, &u->busy, u->id);
    } else {
        struct nm_deployment_fail_request *req = NM_MAKE(nm_deployment_fail_request);

        req->deployment_id = nm_arena_str(nm_arena_of(req), d->id);
        server_call(v, RPC_deployment_fail, req, &u->busy, u->id);
    }
}

static void user_tick(struct world *w, struct user_job *u, struct srv *v)
{
    int64_t what = sim_between(w->sim, 0, 99);

    if (u->busy || !w->faults || !sim_chance(w->sim, 0.004))
        return;
    if (what < 55)
        user_register_job(w, u, v);
    else if (what < 65)
        user_scale_job(w, u, v);
    else if (what < 75)
        user_stop_job(w, u, v);
    else
        user_change_deployment(w, u, v);
}

void clients_tick(struct world *w, struct srv *v)
{
    for (int i = 0; i < NODES; i++)
        client_tick(w, &w->client[i], v);
    for (int i = 0; i < JOBS; i++)
        user_tick(w, &w->job[i], v);
}
