/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the certificate authority for tasks: creates and rotates its root
 * certificates, and signs the certificates of tasks.
 *
 * The state contains the root certificates, and the private key of the newest one,
 * encrypted by the keyring. At a rotation the previous root signs the key of the new root
 * (a cross certificate). Certificates of tasks are delivered with these cross
 * certificates. So a peer that has not received the new root yet accepts them, and nodes
 * can receive the new root in any order.
 *
 * All names of a certificate come from the stored job. The node sends only a public key,
 * and for an ingress proxy one of the host names that are assigned to it. */
#include "net/net.h"
#include "rules/rules.h"
#include "server/internal.h"

#define ROOT_SECONDS (INT64_C(20) * 365 * 24 * 3600)
#define ROOTS_MAX 8
/* The validity of a certificate starts this many seconds in the past, because the clocks
 * of nodes differ. */
#define SKEW_SECONDS 60

static struct nm_buf text_as_buf(const char *text)
{
    return (struct nm_buf){ .p = (uint8_t *)(uintptr_t)text, .n = strlen(text) };
}

static void secret_done(struct nm_buf *b)
{
    nm_wipe(b->p, b->cap);
    nm_buf_done(b);
}

struct nm_trust_bundle *authority_get_bundle(struct server *s, struct nm_arena *a)
{
    const struct nm_authority *stored = store_authority(s->store);
    struct nm_trust_bundle *b = NM_NEW(a, nm_trust_bundle);

    b->roots.v = NM_GET_N(a, 1, void *); /* an empty list, not null */
    if (!stored)
        return b;
    b->trust_domain = nm_arena_str(a, stored->trust_domain);
    for (uint32_t i = 0; i < stored->roots.n; i++) {
        const struct nm_authority_root *root = stored->roots.v[i];

        if (i == 0 || root->trusted_until > server_now(s))
            nm_list_push(a, &b->roots, NM_COPY(a, nm_authority_root, root));
    }
    return b;
}

/* ---- the private key --------------------------------------------------------------- */
static int authority_decrypt_key(struct server *s, struct nm_buf *key,
                                 struct nm_error *reterr)
{
    const struct nm_authority *stored = store_authority(s->store);

    if (keyring_decrypt(s->keyring, stored->key_id, &stored->encrypted_key, key) == 0)
        return 0;
    return nm_fail_http(
        reterr, 500,
        "the root key %s, which encrypts the key of the certificate authority for tasks, "
        "is not available; if it is lost, run 'nomad operator authority rotate -revoke'",
        stored->key_id);
}

static int authority_encrypt_key(struct server *s, struct nm_authority *to,
                                 const struct nm_buf *key, struct nm_error *reterr)
{
    _cleanup_(nm_buf_done) struct nm_buf sealed = { 0 };
    const char *id = keyring_encrypt(s->keyring, key->p, key->n, &sealed);
    struct nm_arena *a = nm_arena_of(to);

    if (!id)
        return nm_fail_http(reterr, 500,
                            "the keyring has no active key yet; try again later");
    to->key_id = nm_arena_str(a, id);
    to->encrypted_key =
        (nm_bytes){ (uint32_t)sealed.n, nm_arena_mem(a, sealed.p, sealed.n) };
    return 0;
}

int authority_encrypt_again(struct server *s, struct nm_arena *a,
                            struct nm_authority **ret, struct nm_error *reterr)
{
    _cleanup_(secret_done) struct nm_buf key = { 0 };
    int r = authority_decrypt_key(s, &key, reterr);

    if (r < 0)
        return r;
    *ret = NM_COPY(a, nm_authority, store_authority(s->store));
    return authority_encrypt_key(s, *ret, &key, reterr);
}

/* ---- rotation ---------------------------------------------------------------------- */
static const char *authority_new_uuid(struct server *s, struct nm_arena *a)
{
    char *id = nm_arena_get(a, NM_UUID_LEN + 1);

    env_uuid(s->env, id);
    return id;
}

/* Appends the currently trusted roots to `next`, and cross-signs the new root (the first
 * element of `next`) with the newest of these older roots. */
static int authority_keep_roots(struct server *s, struct nm_authority *next,
                                struct nm_error *reterr)
{
    _cleanup_(secret_done) struct nm_buf key = { 0 };
    _cleanup_(nm_buf_done) struct nm_buf cross = { 0 };
    struct nm_arena *a = nm_arena_of(next);
    const nm_list *old = &authority_get_bundle(s, a)->roots;
    struct nm_authority_root *root = next->roots.v[0], *previous = old->v[0];
    struct nm_buf subject = text_as_buf(root->certificate),
                  issuer = text_as_buf(previous->certificate);
    int r;

    if (old->n >= ROOTS_MAX)
        return nm_fail_http(reterr, 400,
                            "%d root certificates are still trusted; wait until the "
                            "oldest has expired, or revoke them",
                            ROOTS_MAX);
    r = authority_decrypt_key(s, &key, reterr);
    if (r == 0)
        r = cert_cross_sign(&subject, &issuer, &key, &cross, reterr);
    if (r < 0)
        return r;
    root->cross_certificate = nm_arena_str(a, nm_buf_cstr(&cross));
    previous->trusted_until = server_now(s) + NM_CERTIFICATE_TTL_MAX;
    for (uint32_t i = 0; i < old->n; i++)
        nm_list_push(a, &next->roots, old->v[i]);
    return 0;
}

int authority_rotate(struct server *s, bool revoke, struct nm_arena *a,
                     struct nm_authority **ret, struct nm_error *reterr)
{
    static const struct cert_subject subject = { .common_name = "Nomad Task CA" };
    _cleanup_(secret_done) struct nm_buf key = { 0 };
    _cleanup_(nm_buf_done) struct nm_buf cert = { 0 };
    const struct nm_authority *old = store_authority(s->store);
    struct nm_authority *next = *ret = NM_NEW(a, nm_authority);
    struct nm_authority_root *root = NM_NEW(a, nm_authority_root);
    int r = cert_make_ca(&subject, NULL, 0, ROOT_SECONDS,
                         server_now(s) / NM_SECOND - SKEW_SECONDS, &cert, &key, reterr);

    if (r < 0)
        return r;
    root->id = authority_new_uuid(s, a);
    root->certificate = nm_arena_str(a, nm_buf_cstr(&cert));
    root->create_time = server_now(s);
    nm_list_push(a, &next->roots, root);
    next->trust_domain = old ? nm_arena_str(a, old->trust_domain)
                             : nm_arena_printf(a, "%s.nomad", authority_new_uuid(s, a));
    next->modify_index = old ? old->modify_index : 0;
    if (old && !revoke)
        r = authority_keep_roots(s, next, reterr);
    return r < 0 ? r : authority_encrypt_key(s, next, &key, reterr);
}

/* ---- signing ----------------------------------------------------------------------- */
struct signing {
    struct keyring *keyring;
    struct nm_work work;
    struct nm_certificate_response *response; /* its arena owns all texts */
    struct cert_leaf leaf;
    struct nm_buf public_key, authority_key, chain;
    int64_t now_ns;
    struct nm_error err;
    authority_signed *done;
    void *arg;
};

static void signing_free(struct signing *g)
{
    secret_done(&g->authority_key);
    nm_buf_done(&g->chain);
    nm_unref(g->response);
    free(g);
}

static void signing_run(void *arg)
{
    struct signing *g = arg;
    const nm_list *roots = &g->response->bundle->roots;
    struct nm_buf ca = text_as_buf(NM_AT(nm_authority_root, *roots, 0)->certificate);

    if (cert_make(&g->leaf, &ca, &g->authority_key,
                  g->response->ttl.ns / NM_SECOND + SKEW_SECONDS,
                  g->now_ns / NM_SECOND - SKEW_SECONDS, &g->chain, NULL, &g->err) < 0)
        return;
    for (uint32_t i = 0; i + 1 < roots->n; i++)
        nm_buf_puts(&g->chain, NM_AT(nm_authority_root, *roots, i)->cross_certificate);
}

static void signing_on_done(void *arg)
{
    struct signing *g = arg;

    g->response->chain = nm_buf_cstr(&g->chain);
    if (keyring_release(g->keyring))
        g->done(g->arg, g->err.code ? &g->err : NULL, g->response);
    signing_free(g);
}

/* Sets the SPIFFE ID, and the names under which the agents' DNS finds the services. */
static void signing_set_names(struct signing *g, const char *domain,
                              const struct nm_alloc *alloc,
                              const struct nm_task_group *tg, const struct nm_task *t,
                              const char *identity)
{
    struct nm_arena *a = nm_arena_of(g->response);
    const char *trust = g->response->bundle->trust_domain, *ns = alloc->namespace;
    const struct nm_service *proxied = nm_task_find_mesh_service(tg, t);
    nomad_strings names = { 0 };
    nm_list services = { 0 };

    nm_task_list_certified_services(tg, t, a, &services);
    for (uint32_t i = 0; i < services.n; i++) {
        const char *name = NM_AT(nm_service, services, i)->name;

        nm_strings_push(a, &names,
                        nm_arena_printf(a, "%s.service.%s.ns.%s", name, ns, domain));
        if (nm_streq(ns, "default"))
            nm_strings_push(a, &names, nm_arena_printf(a, "%s.service.%s", name, domain));
    }
    /* Some TLS clients treat the common name as a host name. The space character in this
     * name ensures that it matches no host. */
    g->leaf.common_name = nm_arena_printf(a, "allocation %s", alloc->id);
    g->leaf.dns = names.v;
    g->leaf.dns_n = names.n;
    g->leaf.uri = proxied && nm_streq(identity, NM_MESH_IDENTITY)
                      ? nm_spiffe_service(a, trust, ns, proxied->name)
                      : nm_spiffe_task(a, trust, alloc->job, tg->name, t->name);
}

/* Sets a host name that the task serves as a proxy, and the SPIFFE ID of this task. */
static void signing_set_host(struct signing *g, const struct nm_alloc *alloc,
                             const char *task, const char *host)
{
    struct nm_arena *a = nm_arena_of(g->response);
    const char **names = NM_GET_N(a, 1, const char *);

    names[0] = nm_arena_str(a, host);
    g->leaf.common_name = nm_arena_printf(a, "allocation %s", alloc->id);
    g->leaf.dns = names;
    g->leaf.dns_n = 1;
    g->leaf.uri = nm_spiffe_task(a, g->response->bundle->trust_domain, alloc->job,
                                 alloc->task_group, task);
}

static const struct nm_task *group_find_task(const struct nm_task_group *tg,
                                             const char *name)
{
    for (uint32_t i = 0; tg && i < tg->tasks.n; i++)
        if (nm_streq(NM_AT(nm_task, tg->tasks, i)->name, name))
            return tg->tasks.v[i];
    return NULL;
}

int authority_check_request(struct server *s, const struct nm_certificate_request *req,
                            struct nm_error *reterr)
{
    const struct nm_alloc *alloc = store_alloc(s->store, req->alloc_id);
    const struct nm_task *t;

    if (!alloc || !alloc->job || fsm_alloc_is_client_terminal(alloc))
        return nm_fail_http(reterr, 404, "the allocation does not exist or has ended");
    t = group_find_task(sched_group(alloc->job, alloc->task_group), req->task);
    if (!t || (nm_empty(req->host) ? !nm_task_find_certificate(t, req->identity)
                                   : !t->ingress_plugin))
        return nm_fail_http(reterr, 404,
                            "the job has no such task or identity with a certificate");
    if (nm_empty(req->public_key) || strlen(req->public_key) > CERT_PUBLIC_KEY_MAX)
        return nm_fail_http(reterr, 400, "the request needs a public key in PEM form");
    return nm_empty(req->host)
               ? 0
               : ingress_check_certificate(s, alloc->namespace, req->host, reterr);
}

int authority_sign(struct server *s, const struct nm_certificate_request *req,
                   authority_signed *done, void *arg, struct nm_error *reterr)
{
    const struct nm_task_group *tg;
    const struct nm_alloc *alloc;
    const struct nm_task *t;
    struct signing *g;
    struct nm_arena *a;
    int r = authority_check_request(s, req, reterr);

    if (r < 0)
        return r;
    g = nm_alloc(sizeof *g);
    r = authority_decrypt_key(s, &g->authority_key, reterr);
    if (r < 0) {
        signing_free(g);
        return r;
    }
    alloc = store_alloc(s->store, req->alloc_id);
    tg = sched_group(alloc->job, alloc->task_group);
    t = group_find_task(tg, req->task);
    g->response = NM_MAKE(nm_certificate_response);
    a = nm_arena_of(g->response);
    g->response->bundle = authority_get_bundle(s, a);
    g->response->meta.index = store_authority(s->store)->modify_index;
    if (nm_empty(req->host)) {
        g->response->ttl = nm_task_find_certificate(t, req->identity)->ttl;
        signing_set_names(g, s->o.dns_domain, alloc, tg, t, req->identity);
    } else {
        signing_set_host(g, alloc, t->name, req->host);
    }
    if (!g->response->ttl.ns)
        g->response->ttl.ns = NM_CERTIFICATE_TTL_DEFAULT;
    g->public_key = text_as_buf(nm_arena_str(a, req->public_key));
    g->leaf.public_key = &g->public_key;
    g->now_ns = server_now(s);
    g->done = done;
    g->arg = arg;
    g->keyring = keyring_hold(s->keyring);
    g->work = (struct nm_work){ .run = signing_run, .done = signing_on_done, .arg = g };
    s->env->work(s->env, &g->work);
    return 0;
}
