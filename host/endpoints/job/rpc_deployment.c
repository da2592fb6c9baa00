/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the RPC methods Deployment.*, with which users read and change deployments
 * (docs/internals/servers.md, "Deployments"). Automatic changes are in
 * server/deployment/deploy.c. */
#include "endpoints/internal.h"

/* ---- reads ------------------------------------------------------------------------- */

static bool deployment_is_listed(struct srv_page *p, const void *row)
{
    return srv_ns_is_listed(p->c, ((const struct nm_deployment *)row)->namespace);
}

static void deployment_add_to_list(struct srv_page *p, const void *row)
{
    struct nm_deployment_list_response *r = p->c->resp;

    nm_list_push(p->c->a, &r->deployments, srv_keep(p->c, row));
}

static int deployment_run_list(struct srv_call *c, struct nm_error *e)
{
    struct nm_deployment_list_response *r = c->resp;
    bool prefix = !nm_empty(c->q->prefix);
    struct srv_page p = {
        .c = c,
        .it = prefix ? store_deployments(srv_store(c), c->q->prefix)
                     : store_deployments_by_create(srv_store(c)),
        .schema = &nm_deployment_schema,
        .keep = deployment_is_listed,
        .add = deployment_add_to_list,
    };

    if (!srv_check_uuid_prefix(c->q->prefix, NULL, e))
        return e->code;
    r->deployments = (nm_list){ 0, NM_GET_N(c->a, 1, void *) };
    srv_set_index_of_table(c, STORE_DEPLOYMENTS);
    return srv_page_run(&p, e);
}

static void deployment_watch_list(struct srv_call *c, struct store_watch *w)
{
    (void)c;
    store_watch_table(w, STORE_DEPLOYMENTS);
}

static void deployment_list(struct srv_call *c)
{
    struct nm_deployment_list_response *r = c->resp;

    srv_read(c, &r->meta, deployment_watch_list, deployment_run_list);
}

static void deployment_watch_get(struct srv_call *c, struct store_watch *w)
{
    const struct nm_deployment_specific_request *in = c->req;

    if (store_deployment(srv_store(c), in->deployment_id))
        store_watch_key(w, STORE_BY_DEPLOYMENTS, in->deployment_id, NULL);
    else
        store_watch_table(w, STORE_DEPLOYMENTS);
}

static int deployment_run_get(struct srv_call *c, struct nm_error *e)
{
    const struct nm_deployment_specific_request *in = c->req;
    struct nm_single_deployment_response *r = c->resp;
    const struct nm_deployment *d;

    if (!srv_check_uuid(in->deployment_id, "deployment", e))
        return e->code;
    d = store_deployment(srv_store(c), in->deployment_id);
    if (d && !srv_may_see(c, d->namespace))
        d = NULL;
    r->deployment = srv_keep(c, d);
    if (d)
        srv_set_index(c, d->modify_index);
    else
        srv_set_index_of_table(c, STORE_DEPLOYMENTS);
    return 0;
}

static void deployment_get(struct srv_call *c)
{
    struct nm_single_deployment_response *r = c->resp;

    srv_read(c, &r->meta, deployment_watch_get, deployment_run_get);
}

static void deployment_watch_allocations(struct srv_call *c, struct store_watch *w)
{
    const struct nm_deployment_specific_request *in = c->req;

    store_watch_key(w, STORE_ALLOCS_BY_DEPLOYMENT, in->deployment_id, NULL);
}

static int deployment_run_allocations(struct srv_call *c, struct nm_error *e)
{
    const struct nm_deployment_specific_request *in = c->req;
    struct nm_deployment_allocations_response *r = c->resp;

    return srv_alloc_stubs(c, in->deployment_id,
                           store_allocs_by_deployment(srv_store(c), in->deployment_id),
                           &r->allocations, e);
}

static void deployment_allocations(struct srv_call *c)
{
    struct nm_deployment_allocations_response *r = c->resp;

    srv_read(c, &r->meta, deployment_watch_allocations, deployment_run_allocations);
}

/* ---- writes ------------------------------------------------------------------------ */

/* Returns the deployment that a write changes. Returns NULL after failing the call if it
 * does not exist or is not active. */
static const struct nm_deployment *
deployment_find_active(struct srv_call *c, const char *id, const char *refusal)
{
    const struct nm_deployment *d;
    struct nm_error e = { 0 };

    if (nm_empty(id)) {
        srv_fail_http(c, 0, "missing deployment ID");
        return NULL;
    }
    if (!srv_check_uuid(id, "deployment", &e)) {
        srv_fail(c, &e);
        return NULL;
    }
    d = store_deployment(srv_store(c), id);
    if (!d)
        srv_fail_http(c, 0, "deployment not found");
    else if (!fsm_deployment_is_active(d))
        srv_fail_http(c, 0, "%s", refusal);
    else
        return d;
    return NULL;
}

/* Answers a write. The ID of its evaluation is already in the response. */
static void deployment_on_updated(struct srv_call *c, uint64_t index,
                                  const struct fsm_result *res)
{
    struct nm_deployment_update_response *r = c->resp;

    (void)res;
    r->deployment_modify_index = r->meta.index = index;
    if (!nm_empty(r->eval_id))
        r->eval_create_index = index;
    srv_reply(c);
}

static struct nm_eval *deployment_make_eval(struct srv_call *c,
                                            const struct nm_deployment *d)
{
    struct nm_deployment_update_response *r = c->resp;
    struct nm_eval *e = deploy_make_eval(c->s, c->a, d);

    r->eval_id = e->id;
    return e;
}

static void response_set_reverted_version(struct srv_call *c, const struct nm_job *j)
{
    struct nm_deployment_update_response *r = c->resp;

    if (!j)
        return;
    r->reverted_job_version = j->version;
    NM_SET(nm_deployment_update_response, r, reverted_job_version);
}

static bool deployment_has_auto_revert(const struct nm_deployment *d)
{
    for (uint32_t i = 0; i < d->task_groups.n; i++) {
        if (NM_AT(nm_deployment_state, d->task_groups, i)->auto_revert)
            return true;
    }
    return false;
}

static void deployment_fail(struct srv_call *c)
{
    const struct nm_deployment_fail_request *in = c->req;
    const struct nm_deployment *d =
        deployment_find_active(c, in->deployment_id, "can't fail terminal deployment");
    struct nm_deployment_status_update_request *req;
    const char *desc = "Deployment marked as failed";

    if (!d)
        return;
    req = NM_NEW(c->a, nm_deployment_status_update_request);
    if (deployment_has_auto_revert(d))
        req->job = deploy_rollback(c->s, c->a, d, true, &desc);
    response_set_reverted_version(c, req->job);
    req->deployment_update = deploy_make_status_update(c->s, c->a, d, "failed", desc);
    req->eval = deployment_make_eval(c, d);
    srv_propose(c, FSM_deployment_status, req, deployment_on_updated);
}

static void deployment_pause(struct srv_call *c)
{
    const struct nm_deployment_pause_request *in = c->req;
    const struct nm_deployment *d =
        deployment_find_active(c, in->deployment_id,
                               in->pause ? "can't pause terminal deployment"
                                         : "can't resume terminal deployment");
    struct nm_deployment_status_update_request *req;

    if (!d)
        return;
    req = NM_NEW(c->a, nm_deployment_status_update_request);
    if (in->pause) {
        req->deployment_update =
            deploy_make_status_update(c->s, c->a, d, "paused", "Deployment is paused");
    } else {
        req->deployment_update =
            deploy_make_status_update(c->s, c->a, d, "running", "Deployment is running");
        req->eval = deployment_make_eval(c, d);
    }
    srv_propose(c, FSM_deployment_status, req, deployment_on_updated);
}

static void deployment_promote(struct srv_call *c)
{
    const struct nm_deployment_promote_request *in = c->req;
    const struct nm_deployment *d =
        deployment_find_active(c, in->deployment_id, "can't promote terminal deployment");
    struct nm_apply_deployment_promote_request *req;

    if (!d)
        return;
    req = NM_NEW(c->a, nm_apply_deployment_promote_request);
    req->deployment_id = in->deployment_id;
    req->all = in->all;
    req->groups = in->groups;
    req->promoted_at = srv_now(c);
    req->eval = deployment_make_eval(c, d);
    srv_propose(c, FSM_deployment_promote, req, deployment_on_updated);
}

/* Unblocks a deployment. Only the deployments of jobs in several regions can be blocked,
 * while they wait for the other regions. */
static void deployment_unblock(struct srv_call *c)
{
    const struct nm_deployment_unblock_request *in = c->req;
    const struct nm_deployment *d =
        deployment_find_active(c, in->deployment_id, "can't unblock terminal deployment");
    struct nm_deployment_status_update_request *req;

    if (!d)
        return;
    if (!nm_streq(d->status, "blocked")) {
        srv_reply(c);
        return;
    }
    req = NM_NEW(c->a, nm_deployment_status_update_request);
    req->deployment_update = deploy_make_status_update(
        c->s, c->a, d, "successful", "Deployment completed successfully");
    req->eval = deployment_make_eval(c, d);
    srv_propose(c, FSM_deployment_status, req, deployment_on_updated);
}

/* ---- setting the health ------------------------------------------------------------ */

static bool allocs_have_auto_revert(struct srv_call *c, const struct nm_deployment *d,
                                    const nomad_strings *unhealthy)
{
    for (uint32_t i = 0; i < unhealthy->n; i++) {
        const struct nm_alloc *a = store_alloc(srv_store(c), unhealthy->v[i]);
        const struct nm_deployment_state *g =
            a ? nm_dict_get(&d->task_groups, a->task_group) : NULL;

        if (g && nm_streq(a->deployment_id, d->id) && g->auto_revert)
            return true;
    }
    return false;
}

static void deployment_set_health(struct srv_call *c)
{
    const struct nm_deployment_alloc_health_request *in = c->req;
    const struct nm_deployment *d;
    struct nm_apply_deployment_alloc_health_request *req;
    const char *desc = "Failed due to unhealthy allocations";

    if (!nm_empty(in->deployment_id) &&
        in->healthy_allocation_ids.n + in->unhealthy_allocation_ids.n == 0) {
        srv_fail_http(c, 0, "must specify at least one healthy/unhealthy allocation ID");
        return;
    }
    d = deployment_find_active(
        c, in->deployment_id,
        "can't set health of allocations for a terminal deployment");
    if (!d)
        return;
    req = NM_NEW(c->a, nm_apply_deployment_alloc_health_request);
    req->deployment_id = in->deployment_id;
    req->healthy_allocation_ids = in->healthy_allocation_ids;
    req->unhealthy_allocation_ids = in->unhealthy_allocation_ids;
    req->timestamp = nm_time_from_ns(srv_now(c));
    if (in->unhealthy_allocation_ids.n) {
        if (allocs_have_auto_revert(c, d, &in->unhealthy_allocation_ids))
            req->job = deploy_rollback(c->s, c->a, d, false, &desc);
        response_set_reverted_version(c, req->job);
        req->deployment_update = deploy_make_status_update(c->s, c->a, d, "failed", desc);
    }
    req->eval = deployment_make_eval(c, d);
    srv_propose(c, FSM_deployment_alloc_health, req, deployment_on_updated);
}

void rpc_deployment_init(struct server *s)
{
    static const struct srv_row rows[] = {
        { RPC_deployment_list, deployment_list },
        { RPC_deployment_get_deployment, deployment_get },
        { RPC_deployment_allocations, deployment_allocations },
        { RPC_deployment_fail, deployment_fail },
        { RPC_deployment_pause, deployment_pause },
        { RPC_deployment_promote, deployment_promote },
        { RPC_deployment_unblock, deployment_unblock },
        { RPC_deployment_set_alloc_health, deployment_set_health },
    };

    srv_register(s, rows, NM_COUNT(rows));
}
