/* SPDX-License-Identifier: Apache-2.0 */
/* Replicates the objects that all regions share, such as ACL policies and namespaces.
 * These objects are written in the authoritative region, and the leaders of the other
 * regions copy them (replicated.tbl.h lists them).
 *
 *   Region.Differences, blocking -> equal checksums: wait for the next change
 *                                -> else: send the hashes of all rows of this region
 *                                   -> changed and deleted rows -> log of this region
 *                                   -> repeat until nothing differs
 *
 *   [P1] The only progress is the index to wait for: a new or reconnected leader
 *        compares the rows again and continues from there.
 *   [P2] An answer has at most SLICE rows, with a pause between two requests, so that a
 *        new region does not slow down the others.
 *   [P3] Local tokens belong to their region: they are neither sent nor deleted.
 *   [P4] A namespace or node pool that is in use here is not deleted, even if it does
 *        not exist in the authoritative region. A region that joins later keeps its jobs.
 *   [P5] Only the leader compares rows, because another server can lack the newest ones.
 *   [P6] Nothing is copied from servers that are empty, older or of another cluster. The
 *        rules are those of clients: [H1] to [H3] and [H5] in client/node/history.c.
 */
#include "base/backoff.h"
#include "endpoints/internal.h"
#include "base/memory/hash.h"
#include "base/logging/log.h"

#define SLICE 256
#define PAUSE (100 * NM_MILLISECOND)
#define PAUSE_MAX (30 * NM_SECOND)
#define ACCEPT_FILE "accept-region"

static const struct kind {
    const char *name;
    size_t offset; /* offset of its list in the response */
    enum store_table table;
    enum store_index_id index;
    const char *key;
    enum fsm_command put, drop;
} kinds[] = {
#define K(member, TABLE, key_, put_, drop_)                                              \
    { #member,       offsetof(struct nm_region_difference_response, member),             \
      STORE_##TABLE, STORE_BY_##TABLE,                                                   \
      key_,          FSM_##put_,                                                         \
      FSM_##drop_ },
#define W(method)
#include "endpoints/operator/replicated.tbl.h"
#undef K
#undef W
};
#define KINDS NM_COUNT(kinds)

/* ---- rows of any kind -------------------------------------------------------------- */
/* Returns the schema of the rows of a kind. */
static const struct nomad_schema *kind_get_schema(const struct kind *k)
{
    const struct nomad_schema *s = &nm_region_difference_response_schema;
    uint32_t i = 0;

    while (s->fields[i].offset != k->offset)
        i++;
    return s->fields[i].sub;
}

static const void *row_get_member(const struct nomad_schema *s, const void *row,
                                  const char *api)
{
    uint32_t i = 0;

    while (!nm_streq(s->fields[i].api, api))
        i++;
    return (const char *)row + s->fields[i].offset;
}

static const char *row_get_key(const struct kind *k, const struct nomad_schema *s,
                               const void *row)
{
    return *(const char *const *)row_get_member(s, row, k->key);
}

static bool row_is_shared(const struct kind *k, const void *row)
{
    return k->table != STORE_ACL_TOKENS ||
           ((const struct nm_acl_token *)row)->global; /* [P3] */
}

static const void *kind_next_row(const struct kind *k, struct store_iter *it)
{
    const void *row;

    do
        row = store_next(it);
    while (row && !row_is_shared(k, row));
    return row;
}

static struct store_iter kind_scan_rows(const struct store *s, const struct kind *k)
{
    return store_scan(s, k->index, 0, NULL, NULL, NULL);
}

static const char *row_get_hash_text(struct nm_arena *a, const struct nomad_schema *s,
                                     const void *row)
{
    const nm_bytes *h = row_get_member(s, row, "Hash");
    char *text = nm_arena_get(a, 2 * (size_t)h->n + 1);

    for (uint32_t i = 0; i < h->n; i++)
        snprintf(text + 2 * i, 3, "%02x", h->p[i]);
    return text;
}

/* Returns a checksum of all rows, independent of their order. */
static uint64_t kind_get_checksum(const struct store *st, const struct kind *k)
{
    const struct nomad_schema *s = kind_get_schema(k);
    struct store_iter it = kind_scan_rows(st, k);
    uint64_t sum = 0;
    const void *row;

    while ((row = kind_next_row(k, &it)) != NULL) {
        const char *key = row_get_key(k, s, row);
        const nm_bytes *h = row_get_member(s, row, "Hash");

        sum += nm_hash64(h->p ? h->p : (const uint8_t *)"", h->n,
                         nm_hash64(key, strlen(key), 1));
    }
    return sum;
}

static const struct kind *kind_find(const char *name)
{
    for (size_t i = 0; i < KINDS; i++)
        if (nm_streq(kinds[i].name, name))
            return &kinds[i];
    return NULL;
}

/* ---- the authoritative region ------------------------------------------------------ */
static void differences_watch(struct srv_call *c, struct store_watch *w)
{
    const struct nm_region_difference_request *in = c->req;

    store_watch_table(w, kind_find(in->kind)->table);
}

static void differences_find(struct srv_call *c, const struct kind *k, nm_list *ret)
{
    const struct nm_region_difference_request *in = c->req;
    struct nm_region_difference_response *r = c->resp;
    _cleanup_(nm_map_freep) struct nm_map *have = nm_map_new();
    const struct nomad_schema *s = kind_get_schema(k);
    struct store_iter it = kind_scan_rows(srv_store(c), k);
    const void *row;

    for (uint32_t i = 0; i < in->have.n; i++)
        nm_map_put(have, in->have.k[i], (void *)(uintptr_t)in->have.v[i]);
    while ((row = kind_next_row(k, &it)) != NULL) {
        const char *key = row_get_key(k, s, row), *theirs = nm_map_get(have, key);
        bool same = theirs && nm_streq(theirs, row_get_hash_text(c->a, s, row));

        nm_map_del(have, key);
        if (same)
            continue;
        if (ret->n < SLICE)
            nm_list_push(c->a, ret, srv_keep(c, row));
        else
            r->more = true; /* [P2] */
    }
    for (struct nm_map_iter i = { 0 }; nm_map_next(have, &i);)
        nm_strings_push(c->a, &r->gone, i.key);
}

static struct nm_region_history *history_describe(struct srv_call *call)
{
    const struct nm_cluster_metadata *cluster = store_cluster_meta(srv_store(call));
    struct nm_region_history *history = NM_NEW(call->a, nm_region_history);

    history->region = nm_arena_str(call->a, server_region(call->s));
    if (cluster) {
        history->cluster_id = nm_arena_str(call->a, cluster->cluster_id);
        history->create_time = cluster->create_time;
    }
    history->election_time = srv_methods(call->s)->election_time;
    history->election_index = srv_methods(call->s)->election_index;
    for (size_t i = 0; i < KINDS; i++)
        history->index =
            NM_MAX(history->index, store_index(srv_store(call), kinds[i].table));
    return history;
}

static int differences_run(struct srv_call *c, struct nm_error *e)
{
    const struct nm_region_difference_request *in = c->req;
    struct nm_region_difference_response *r = c->resp;
    const struct kind *k = kind_find(in->kind);

    (void)e;
    r->sum = kind_get_checksum(srv_store(c), k);
    if (in->compare) {
        differences_find(c, k, (nm_list *)((char *)r + k->offset));
        r->history = history_describe(c);
    }
    srv_set_index_from_one(c, k->table);
    return 0;
}

static void differences_get(struct srv_call *c)
{
    const struct nm_region_difference_request *in = c->req;
    struct nm_region_difference_response *r = c->resp;

    if (kind_find(in->kind))
        srv_read(c, &r->meta, differences_watch, differences_run);
    else
        srv_fail_http(c, 400, "objects of kind \"%s\" are not replicated between regions",
                      in->kind);
}

/* ---- the region that copies -------------------------------------------------------- */
struct copier {
    struct replica *replica;
    const struct kind *k;
    struct rpc_pending *call;
    struct nm_timer timer;
    /* index of the authoritative region up to which all rows are copied */
    uint64_t index;
    int64_t pause;
    bool comparing, putting, more;
    /* keys of rows to delete after the others are written; allocated in `a` */
    nomad_strings deleted;
    struct nm_arena *a;
};

struct replica {
    struct server *s;
    bool enabled;
    bool is_rejecting; /* [P6] */
    struct copier all[KINDS];
    char logged[300]; /* last logged error, to log each error once */
};

/* Proposes the history. The entry precedes those with the rows of this history. */
static void history_save(struct server *server, const struct nm_region_history *history,
                         bool is_lost)
{
    _cleanup_unref_ struct nm_cluster_metadata *cluster =
        NM_COPY(NULL, nm_cluster_metadata, store_cluster_meta(server_store(server)));

    cluster->copied_from = NM_COPY(nm_arena_of(cluster), nm_region_history, history);
    cluster->copied_from->is_lost = is_lost;
    cluster_meta_propose(server, cluster);
}

/* Returns the reason why this region must not copy the offered state, or NULL. */
static const char *history_compare(struct server *server,
                                   const struct nm_region_history *known,
                                   const struct nm_region_history *offered)
{
    static const char older[] = "has an older state than this region";

    if (!known || !nm_streq(known->region, offered->region))
        return NULL; /* The operator has chosen this authoritative region. */
    if (!nm_streq(known->cluster_id, offered->cluster_id))
        return "is empty or belongs to another cluster";
    if (offered->create_time != known->create_time)
        return offered->create_time > known->create_time ? NULL : older;
    if (offered->election_time == known->election_time)
        return NULL;
    if (known->is_lost)
        return older;
    if (offered->election_index >= known->index)
        return NULL;
    history_save(server, known, true);
    return older;
}

/* Removes the operator's file. Returns true if it was created during the rejection. */
static bool replica_take_acceptance(const struct replica *replica)
{
    struct nm_env *env = server_env(replica->s);
    _cleanup_free_ char *path =
        nm_asprintf("%s/" ACCEPT_FILE, server_get_options(replica->s)->data_dir);

    return env->fs.unlink(env, path) == 0 && replica->is_rejecting;
}

/* Returns 0 if this region can copy the offered state [P6]. */
static int replica_check_history(struct replica *replica,
                                 const struct nm_region_history *offered,
                                 struct nm_error *reterr)
{
    const struct nm_cluster_metadata *own = store_cluster_meta(server_store(replica->s));
    const char *reason;

    if (!offered) /* The answer has only a checksum, or is from an earlier version. */
        return 0;
    if (!own || nm_empty(offered->cluster_id))
        return nm_fail(reterr, -EAGAIN, "a new cluster has no ID yet");
    reason = history_compare(replica->s, own->copied_from, offered);
    replica->is_rejecting = reason && !replica_take_acceptance(replica);
    if (replica->is_rejecting)
        return nm_fail(reterr, -ESTALE,
                       "the authoritative region %s: restore a snapshot there. To delete "
                       "the objects that it lacks instead, create the file "
                       "data_dir/server/" ACCEPT_FILE " on this server",
                       reason);
    if (!own->copied_from ||
        !nm_equal(&nm_region_history_schema, own->copied_from, offered))
        history_save(replica->s, offered, false);
    return 0;
}

static void copier_send_request(void *arg);

static void copier_schedule(struct copier *x, int64_t in)
{
    env_timer(server_env(x->replica->s), &x->timer, in, copier_send_request, x);
}

static void copier_on_error(struct copier *x, const struct nm_error *e)
{
    struct replica *w = x->replica;

    x->index = 0; /* The next servers can have another history. */
    x->comparing = true;
    x->pause = nm_backoff_double(x->pause, NM_SECOND, PAUSE_MAX);
    if (strncmp(w->logged, e->what, sizeof w->logged - 1))
        log_warn("replication",
                 "the objects that all regions share cannot be "
                 "replicated",
                 "from", server_get_options(w->s)->authoritative_region, "reason",
                 e->what, NULL);
    snprintf(w->logged, sizeof w->logged, "%s", e->what);
    copier_schedule(x, x->pause);
}

static bool row_is_used(const struct store *s, const struct kind *k, const char *key)
{
    const struct nm_job *j;
    struct store_iter it;

    if (k->table == STORE_NAMESPACES) {
        it = store_jobs(s, key, NULL);
        while ((j = store_next(&it)) != NULL)
            if (!nm_streq(j->status, "dead"))
                return true;
        it = store_variables(s, key, NULL);
        return nm_streq(key, "default") || store_next(&it);
    }
    if (k->table == STORE_QUOTAS) {
        it = store_namespaces_by_quota(s, key);
        return store_next(&it);
    }
    if (k->table != STORE_NODE_POOLS)
        return false;
    it = store_nodes_by_pool(s, key);
    return store_next(&it) || nm_streq(key, "all") || nm_streq(key, "default");
}

static void copier_on_applied(void *arg, const struct nm_error *e, uint64_t index,
                              const struct fsm_result *res);

static void copier_propose(struct copier *x, enum fsm_command cmd, const void *req)
{
    x->putting = true;
    server_propose_for_client(x->replica->s, cmd, fsm_command_schema((uint8_t)cmd), req,
                              copier_on_applied, x);
}

/* Deletes rows that do not exist in the authoritative region. The first member of each
 * delete command is the list of keys. */
static void copier_delete_rows(struct copier *x)
{
    const struct nomad_schema *s = fsm_command_schema((uint8_t)x->k->drop);
    void *req = nm_new_(s, x->a);

    *(nomad_strings *)((char *)req + s->fields[0].offset) = x->deleted;
    x->deleted = (nomad_strings){ 0 };
    copier_propose(x, x->k->drop, req);
}

static void copier_finish_step(struct copier *x)
{
    if (x->deleted.n && !x->more) {
        copier_delete_rows(x);
        return;
    }
    nm_arena_free(nm_take(&x->a));
    x->comparing = x->more; /* compare again if rows are left */
    copier_schedule(x, PAUSE);
}

static void copier_on_applied(void *arg, const struct nm_error *e, uint64_t index,
                              const struct fsm_result *res)
{
    struct copier *x = arg;

    (void)index;
    (void)res;
    x->putting = false;
    if (!x->replica->enabled) {
        nm_arena_free(nm_take(&x->a));
        return;
    }
    if (e) {
        nm_arena_free(nm_take(&x->a));
        copier_on_error(x, e);
    } else {
        copier_finish_step(x);
    }
}

/* Returns whether a namespace must wait until its quota has been copied. */
static bool row_waits_for_quota(const struct store *s, const struct kind *k,
                                const void *row)
{
    const struct nm_namespace *ns = row;

    return k->table == STORE_NAMESPACES && !nm_empty(ns->quota) &&
           !store_quota(s, ns->quota);
}

static nm_list copier_select_ready(struct copier *x, const nm_list *all)
{
    nm_list l = { 0 };

    for (uint32_t i = 0; i < all->n; i++)
        if (row_waits_for_quota(server_store(x->replica->s), x->k, all->v[i]))
            x->more = true;
        else
            nm_list_push(x->a, &l, all->v[i]);
    return l;
}

static void copier_apply_response(struct copier *x,
                                  struct nm_region_difference_response *r)
{
    const struct store *st = server_store(x->replica->s);
    nm_list l;
    const struct nomad_schema *s = fsm_command_schema((uint8_t)x->k->put);
    void *req;

    x->a = nm_arena_new();
    nm_arena_keep(x->a, nm_arena_of(r));
    x->more = r->more;
    l = copier_select_ready(x, (const nm_list *)((const char *)r + x->k->offset));
    x->deleted = (nomad_strings){ 0 };
    for (uint32_t i = 0; i < r->gone.n; i++)
        if (!row_is_used(st, x->k, r->gone.v[i])) /* [P4] */
            nm_strings_push(x->a, &x->deleted, r->gone.v[i]);
    if (l.n) {
        req = nm_new_(s, x->a);
        *(nm_list *)((char *)req + s->fields[0].offset) = l;
        copier_propose(x, x->k->put, req);
    } else {
        copier_finish_step(x);
    }
}

static void copier_on_response(const struct nm_error *e, void *resp, void *arg)
{
    struct copier *x = arg;
    struct nm_region_difference_response *r = resp;
    struct nm_error rejection = { 0 };

    x->call = NULL;
    if (!e && replica_check_history(x->replica, r->history, &rejection) < 0)
        e = &rejection;
    if (e) {
        copier_on_error(x, e);
        return;
    }
    x->pause = 0;
    if (*x->replica->logged && x->comparing) {
        log_info("replication",
                 "the objects that all regions share are replicated "
                 "again",
                 "from", server_get_options(x->replica->s)->authoritative_region, NULL);
        *x->replica->logged = '\0';
    }
    if (x->comparing) {
        copier_apply_response(x, r);
        return;
    }
    x->index = r->meta.index;
    x->comparing = r->sum != kind_get_checksum(server_store(x->replica->s), x->k);
    copier_schedule(x, x->comparing ? 0 : PAUSE);
}

static void copier_add_own_rows(struct copier *x,
                                struct nm_region_difference_request *req)
{
    const struct nomad_schema *s = kind_get_schema(x->k);
    struct nm_arena *a = nm_arena_of(req);
    struct store_iter it = kind_scan_rows(server_store(x->replica->s), x->k);
    const void *row;

    req->compare = true;
    while ((row = kind_next_row(x->k, &it)) != NULL)
        nm_map_add(a, &req->have, nm_arena_str(a, row_get_key(x->k, s, row)),
                   row_get_hash_text(a, s, row));
    nm_map_normalize(&req->have, NM_K_MAP);
}

static void copier_send_request(void *arg)
{
    struct copier *x = arg;
    struct server *s = x->replica->s;
    struct rpc_caller *to =
        rpc_region_caller(server_rpc(s), server_get_options(s)->authoritative_region);
    struct nm_region_difference_request *req;
    struct nm_error e = { 0 };

    if (!to) {
        nm_fail(&e, NM_ENOREGION, "%s", nm_code_text(NM_ENOREGION));
        copier_on_error(x, &e);
        return;
    }
    req = NM_MAKE(nm_region_difference_request);
    req->kind = x->k->name;
    req->opt.region = server_get_options(s)->authoritative_region;
    req->opt.auth_token = server_replication_token(s);
    req->opt.allow_stale = !x->comparing; /* [P5] */
    if (x->comparing)
        copier_add_own_rows(x, req);
    else
        req->opt.min_query_index = x->index;
    x->call = rpc_call(to, RPC_region_differences, req, copier_on_response, x);
    nm_unref(req);
}

/* ---- start and stop with the leadership -------------------------------------------- */
static void replicate_start(struct server *s, void *arg)
{
    struct replica *w = arg;

    if (server_is_authoritative(s))
        return;
    w->enabled = true;
    w->is_rejecting = false;
    for (size_t i = 0; i < KINDS; i++) {
        struct copier *x = &w->all[i];

        x->index = 0;
        x->pause = 0;
        x->comparing = true; /* The answer contains the history. */
        if (!server_get_options(s)->acl_enabled &&
            nm_has_prefix(store_table_name(x->k->table), "acl"))
            continue;
        if (!x->putting)
            copier_schedule(x, 0);
    }
}

static void replicate_stop(struct server *s, void *arg)
{
    struct replica *w = arg;

    w->enabled = false;
    for (size_t i = 0; i < KINDS; i++) {
        struct copier *x = &w->all[i];

        env_timer_cancel(server_env(s), &x->timer);
        if (x->call)
            rpc_call_cancel(nm_take(&x->call));
    }
}

/* ---- writes ------------------------------------------------------------------------ */
static bool call_writes_global_token(const struct srv_call *c)
{
    const struct nm_acl_token_upsert_request *put = c->req;
    const struct nm_acl_token_delete_request *drop = c->req;
    const struct nm_acl_login_request *login = c->req;
    const struct nm_acl_oidc_auth_url_request *begins = c->req;
    const struct nm_acl_oidc_complete_auth_request *ends = c->req;
    const struct nm_acl_auth_method *m;
    const struct nm_acl_token *t;

    switch (c->rpc->method->id) {
    case RPC_acl_token_upsert:
        for (uint32_t i = 0; i < put->tokens.n; i++)
            if (NM_AT(nm_acl_token, put->tokens, i)->global)
                return true;
        return false;
    case RPC_acl_token_delete:
        for (uint32_t i = 0; i < drop->accessor_ids.n; i++) {
            t = store_acl_token(srv_store(c), drop->accessor_ids.v[i]);
            if (t && t->global)
                return true;
        }
        return false;
    case RPC_acl_login:
        m = store_acl_auth_method(srv_store(c), nm_s(login->auth_method_name));
        return m && nm_streq(m->token_locality, "global");
    case RPC_acl_oidc_auth_url: /* both requests of a login must reach the same servers */
        m = store_acl_auth_method(srv_store(c), nm_s(begins->auth_method_name));
        return m && nm_streq(m->token_locality, "global");
    case RPC_acl_oidc_complete:
        m = store_acl_auth_method(srv_store(c), nm_s(ends->auth_method_name));
        return m && nm_streq(m->token_locality, "global");
    default:
        return false;
    }
}

bool replicate_forward_call(struct srv_call *c)
{
    static const enum rpc_method_id there[] = {
#define K(...)
#define W(method) RPC_##method,
#include "endpoints/operator/replicated.tbl.h"
#undef K
#undef W
    };
    enum rpc_method_id id = c->rpc->method->id;
    bool shared = false;

    if (server_is_authoritative(c->s) ||
        /* Do not forward a call from another region: two regions that name each other as
         * authoritative would loop. */
        *c->rpc->peer.region ||
        (!server_get_options(c->s)->acl_enabled &&
         nm_has_prefix(c->rpc->method->name, "ACL.")))
        return false;
    for (size_t i = 0; i < NM_COUNT(there); i++)
        shared |= there[i] == id;
    if (!shared && !call_writes_global_token(c))
        return false;
    srv_forward_to_region(c, server_get_options(c->s)->authoritative_region);
    return true;
}

/* ---- life -------------------------------------------------------------------------- */
void replicate_init(struct server *s)
{
    static const struct srv_row methods[] = { { RPC_region_differences,
                                                differences_get } };
    struct replica *w = nm_arena_get(server_arena(s), sizeof *w);

    w->s = s;
    for (size_t i = 0; i < KINDS; i++) {
        w->all[i].replica = w;
        w->all[i].k = &kinds[i];
    }
    srv_register(s, methods, NM_COUNT(methods));
    server_leader_hook(s, "replication", replicate_start, replicate_stop, w);
}
