/* SPDX-License-Identifier: Apache-2.0 */
/* Methods CSIVolume.Claim and Unpublish: clients claim CSI volumes for their allocations
 * and release them.
 *
 *   claim       log entry that claims the volume -> the controller attaches it to the
 *               node -> the client mounts it with the context from the controller
 *   unpublish   csi_release.c */
#include "endpoints/internal.h"
#include "rpc/rpc.h"

static void csi_claim_reply(struct srv_call *c, uint64_t index)
{
    struct nm_csi_volume_claim_response *r = c->resp;

    r->meta.index = index;
    r->meta.known_leader = true;
    srv_reply(c);
}

static void csi_claim_on_attached(void *arg, const struct nm_error *e, const void *resp)
{
    const struct nm_client_csi_controller_attach_volume_response *a = resp;
    struct srv_call *c = arg;
    struct nm_csi_volume_claim_response *r = c->resp;

    /* The controller can fail because the volume is still attached to another node. In
     * that case the error makes the client retry. */
    if (e) {
        srv_fail_http(
            c, 0, "controller publish: %s%s",
            rpc_error_reason(e) == RPC_WHY_VOLUME_TAKEN ? RPC_SAYS_ASK_ANOTHER ": " : "",
            e->what);
        return;
    }
    srv_keep(c, a);
    r->publish_context = a->publish_context;
    csi_claim_reply(c, r->volume->modify_index);
}

static void csi_claim_attach(struct srv_call *c, const struct nm_csi_volume *v)
{
    const struct nm_csi_volume_claim_request *in = c->req;
    struct nm_client_csi_controller_attach_volume_request *q =
        NM_NEW(c->a, nm_client_csi_controller_attach_volume_request);
    const struct nm_alloc *alloc = store_alloc(srv_store(c), in->allocation_id);
    struct nm_error e = { 0 };

    q->client_csi_node_id =
        nm_empty(in->external_node_id)
            ? csi_get_external_node_id(srv_store(c), v,
                                       alloc ? alloc->node_id : in->node_id, c->a, &e)
            : in->external_node_id;
    if (!q->client_csi_node_id) {
        srv_fail_http(c, 0, "controller publish: %s", e.what);
        return;
    }
    q->volume_id = nm_csi_remote_id(v);
    q->attachment_mode = in->attachment_mode;
    q->access_mode = in->access_mode;
    q->read_only = in->claim == CSI_READ;
    q->secrets = v->secrets;
    q->volume_context = v->context;
    if (v->mount_options) {
        q->mount_options = NM_NEW(c->a, nm_csi_volume_mount_options);
        q->mount_options->filesystem = v->mount_options->fs_type;
        q->mount_options->mount_flags = v->mount_options->mount_flags;
    }
    csi_ask_controller(c->s, v->plugin_id, RPC_client_csi_controller_attach_volume, q,
                       true, csi_claim_on_attached, c);
}

static void csi_claim_on_applied(struct srv_call *c, uint64_t index,
                                 const struct fsm_result *res)
{
    const struct nm_csi_volume_claim_request *in = c->req;
    struct nm_csi_volume_claim_response *r = c->resp;
    const struct nm_csi_volume *v =
        store_csi_volume(srv_store(c), srv_ns(c), in->volume_id);
    const struct nm_csi_plugin *p =
        v ? store_csi_plugin(srv_store(c), v->plugin_id) : NULL;

    (void)res;
    if (!v || in->claim == CSI_COLLECT || in->state != CSI_TAKEN) {
        csi_claim_reply(c, index);
        return;
    }
    r->volume = NM_SHALLOW(c->a, nm_csi_volume, v);
    nm_csi_with_plugin(r->volume, p, c->a);
    if (p && p->controller_required && CSI_PLUGIN_SUPPORTS(p, attach_detach))
        csi_claim_attach(c, r->volume);
    else
        csi_claim_reply(c, index);
}

static void csi_volume_claim(struct srv_call *c)
{
    const struct nm_csi_volume_claim_request *in = c->req;
    const struct nm_alloc *alloc = store_alloc(srv_store(c), in->allocation_id);
    struct nm_csi_volume_claim_request *req;

    if (nm_empty(in->volume_id)) {
        srv_fail_http(c, 0, "missing volume ID");
        return;
    }
    req = NM_SHALLOW(c->a, nm_csi_volume_claim_request, in);
    req->opt.namespace = srv_ns(c);
    req->opt.auth_token = "";
    if (nm_empty(req->node_id) && alloc)
        req->node_id = nm_arena_str(c->a, alloc->node_id);
    srv_propose(c, FSM_csi_volume_claim, req, csi_claim_on_applied);
}

/* ---- Unpublish --------------------------------------------------------------------- */

struct detach {
    struct srv_call *c;
    unsigned busy;
    struct nm_error e;
};

static void detach_on_released(void *arg, const struct nm_error *e)
{
    struct detach *d = arg;
    struct nm_csi_written_response *r = d->c->resp;

    if (e && !d->e.code)
        d->e = *e;
    if (--d->busy)
        return;
    if (d->e.code) {
        srv_fail(d->c, &d->e);
        return;
    }
    r->meta.index = store_index(srv_store(d->c), STORE_CSI_VOLUMES);
    r->meta.known_leader = true;
    srv_reply(d->c);
}

static bool alloc_is_terminal_or_deleted(const struct store *s, const char *alloc)
{
    const struct nm_alloc *a = store_alloc(s, alloc);

    return !a || fsm_alloc_is_terminal(a);
}

/* Releases all claims of terminated allocations on a node (`nomad volume detach`). */
static void detach_release_node(struct detach *d, const struct nm_csi_volume *v,
                                const char *node_id)
{
    const nm_dict *all[] = { &v->past_claims, &v->read_claims, &v->write_claims };
    nm_list left = { 0 };

    for (size_t k = 0; k < NM_COUNT(all); k++)
        for (uint32_t i = 0; i < all[k]->n; i++) {
            struct nm_csi_volume_claim *c = all[k]->v[i];

            if (nm_streq(c->node_id, node_id) &&
                alloc_is_terminal_or_deleted(srv_store(d->c), c->allocation_id) &&
                (k == 0 || !nm_dict_get(&v->past_claims, c->allocation_id)))
                nm_list_push(d->c->a, &left, c);
        }
    if (!left.n) {
        srv_fail_http(d->c, 0, "Unknown allocation");
        return;
    }
    d->busy = left.n;
    for (uint32_t i = 0; i < left.n; i++)
        csi_release(d->c->s, v->namespace, v->id, left.v[i], detach_on_released, d);
}

static void csi_volume_unpublish(struct srv_call *c)
{
    const struct nm_csi_volume_unpublish_request *in = c->req;
    const struct nm_csi_volume *v =
        store_csi_volume(srv_store(c), srv_ns(c), in->volume_id);
    struct detach *d = NM_GET(c->a, struct detach);

    d->c = c;
    if (nm_empty(in->volume_id)) {
        srv_fail_http(c, 0, "missing volume ID");
    } else if (!in->claim) {
        srv_fail_http(c, 0, "missing volume claim");
    } else if (!v) {
        srv_fail_http(c, 0, "no such volume");
    } else if (nm_empty(in->claim->allocation_id)) {
        detach_release_node(d, srv_keep(c, v), in->claim->node_id);
    } else {
        d->busy = 1;
        csi_release(c->s, v->namespace, v->id, in->claim, detach_on_released, d);
    }
}

void rpc_csi_claim_init(struct server *s)
{
    static const struct srv_row rows[] = {
        { RPC_csi_volume_claim, csi_volume_claim },
        { RPC_csi_volume_unpublish, csi_volume_unpublish },
    };

    srv_register(s, rows, NM_COUNT(rows));
}
