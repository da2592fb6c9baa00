/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the RPC methods Authority.*, which issue the certificates of tasks
 * (server/state/authority.h). The first request of a node creates the certificate
 * authority, so a cluster that uses no certificates stores no authority. */
#include "endpoints/internal.h"

bool srv_check_mesh_support(struct srv_call *c)
{
    if (server_all_speak(c->s, SERVER_SPEAKS_MESH))
        return true;
    srv_fail_http(c, 500,
                  "a server of this region does not support certificates for tasks and "
                  "intentions; upgrade all servers first");
    return false;
}

static void authority_propose_root(struct srv_call *c, bool revoke,
                                   void (*next)(struct srv_call *c, uint64_t index,
                                                const struct fsm_result *res))
{
    struct nm_authority *entry = NULL;
    struct nm_error e = { 0 };

    if (!srv_check_mesh_support(c))
        return;
    if (authority_rotate(c->s, revoke, c->a, &entry, &e) < 0)
        srv_fail(c, &e);
    else
        srv_propose(c, FSM_authority_set, entry, next);
}

/* ---- Get --------------------------------------------------------------------------- */

static void authority_watch(struct srv_call *c, struct store_watch *w)
{
    (void)c;
    store_watch_table(w, STORE_AUTHORITY);
}

static int authority_run_get(struct srv_call *c, struct nm_error *e)
{
    struct nm_authority_response *r = c->resp;

    (void)e;
    r->bundle = authority_get_bundle(c->s, c->a);
    srv_set_index_from_one(c, STORE_AUTHORITY);
    return 0;
}

static void authority_get(struct srv_call *c)
{
    struct nm_authority_response *r = c->resp;

    srv_read(c, &r->meta, authority_watch, authority_run_get);
}

/* ---- Rotate ------------------------------------------------------------------------ */

static void authority_on_rotated(struct srv_call *c, uint64_t index,
                                 const struct fsm_result *res)
{
    struct nm_authority_rotate_response *r = c->resp;

    if (!res->flag) {
        srv_fail_http(c, 409,
                      "the certificate authority changed during the rotation; try again");
        return;
    }
    r->bundle = authority_get_bundle(c->s, c->a);
    r->meta.index = index;
    srv_reply(c);
}

static void authority_start_rotation(struct srv_call *c)
{
    const struct nm_authority_rotate_request *in = c->req;

    authority_propose_root(c, in->revoke, authority_on_rotated);
}

/* ---- Sign -------------------------------------------------------------------------- */

static void certificate_on_signed(void *arg, const struct nm_error *e,
                                  const struct nm_certificate_response *result)
{
    struct srv_call *c = arg;
    struct nm_certificate_response *r = c->resp;

    if (e) {
        srv_fail(c, e);
        return;
    }
    r->chain = nm_arena_str(c->a, result->chain);
    r->ttl = result->ttl;
    r->bundle = NM_COPY(c->a, nm_trust_bundle, result->bundle);
    r->meta.index = result->meta.index;
    srv_reply(c);
}

static void certificate_sign(struct srv_call *c)
{
    struct nm_error e = { 0 };

    if (authority_sign(c->s, c->req, certificate_on_signed, c, &e) < 0)
        srv_fail(c, &e);
}

/* Signs the certificate. The authority exists now, whether this call's log entry or
 * another call's has created it. */
static void authority_on_created(struct srv_call *c, uint64_t index,
                                 const struct fsm_result *res)
{
    (void)index;
    (void)res;
    certificate_sign(c);
}

static void certificate_request(struct srv_call *c)
{
    struct nm_error e = { 0 };

    if (store_authority(srv_store(c)))
        certificate_sign(c);
    else if (authority_check_request(c->s, c->req, &e) < 0)
        srv_fail(c, &e);
    else
        authority_propose_root(c, false, authority_on_created);
}

void rpc_authority_init(struct server *s)
{
    static const struct srv_row rows[] = {
        { RPC_authority_get, authority_get },
        { RPC_authority_rotate, authority_start_rotation },
        { RPC_authority_sign, certificate_request },
    };

    srv_register(s, rows, NM_COUNT(rows));
}
