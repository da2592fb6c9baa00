/* SPDX-License-Identifier: Apache-2.0 */
/* Replicates the objects that all regions share, such as ACL policies and namespaces.
 * These objects are written in the authoritative region, and the leaders of the other
 * regions copy them (replicated.tbl.h lists them).
 *
 *   Region.Differences, blocking -> equal checksums: wait for the next change
 *                                -> else: send the digests of all rows of this region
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
 *   [P7] Digests cover the contents, because different rows can have the same Hash.
 *        Earlier versions know only the Hash, and neither send nor return a NextToken.
 *   [P8] NextToken is the position at which a comparison continues. So it ends even if
 *        rows stay different, because a region does not know one of their members.
 *   [P9] A revocation must not depend on the replication token, which can be the revoked
 *        one. After each refusal, a region that has copied before calls
 *        Region.Revocations, for which its certificate suffices. The answer is the same,
 *        but has no rows with secrets: it lists the changed ones as deleted.
 */
#include "base/backoff.h"
#include "endpoints/internal.h"
#include "base/memory/hash.h"
#include "base/logging/log.h"

#define SLICE 256
/* Longest wait for a change. Only an answer shows that the server has lost its leader. */
#define WAIT_MAX_NS (15 * NM_SECOND)
#define PAUSE (100 * NM_MILLISECOND)
#define PAUSE_MAX (30 * NM_SECOND)
#define ACCEPT_FILE "accept-region"

static const struct replicate_kind {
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
static const struct nomad_schema *kind_get_schema(const struct replicate_kind *kind)
{
    const struct nomad_schema *schema = &nm_region_difference_response_schema;
    uint32_t i = 0;

    while (schema->fields[i].offset != kind->offset)
        i++;
    return schema->fields[i].sub;
}

static const void *row_get_member(const struct nomad_schema *schema, const void *row,
                                  const char *api)
{
    uint32_t i = 0;

    while (!nm_streq(schema->fields[i].api, api))
        i++;
    return (const char *)row + schema->fields[i].offset;
}

static const char *row_get_key(const struct replicate_kind *kind,
                               const struct nomad_schema *schema, const void *row)
{
    return *(const char *const *)row_get_member(schema, row, kind->key);
}

static bool row_is_shared(const struct replicate_kind *kind, const void *row)
{
    return kind->table != STORE_ACL_TOKENS ||
           ((const struct nm_acl_token *)row)->global; /* [P3] */
}

static bool kind_has_secrets(const struct replicate_kind *kind)
{
    return kind->table == STORE_ACL_TOKENS || kind->table == STORE_ACL_AUTH_METHODS;
}

static const void *kind_next_row(const struct replicate_kind *kind, struct store_iter *it)
{
    const void *row;

    do
        row = store_next(it);
    while (row && !row_is_shared(kind, row));
    return row;
}

static struct store_iter kind_scan_rows(const struct store *store,
                                        const struct replicate_kind *kind)
{
    return store_scan(store, kind->index, 0, NULL, NULL, NULL);
}

/* The digests of one kind. Without them, each change would encode all rows again. */
struct digest_cache {
    struct nm_arena *arena;
    struct nm_map *rows; /* key -> struct row_digest */
    uint64_t generation; /* of the store */
};

struct row_digest {
    uintptr_t address; /* with the index, identifies the version of the row */
    uint64_t modify_index;
    nm_bytes bytes;
    uint8_t buffer[64];
};

static void digest_cache_done(struct digest_cache *cache)
{
    nm_map_free(cache->rows);
    nm_arena_unref(cache->arena);
}

/* Returns the cache. Empties it after a restore, or if most of its rows were deleted. */
static struct digest_cache *digest_cache_get(struct server *server,
                                             const struct replicate_kind *kind)
{
    struct digest_cache *cache = &endpoint_methods(server)->digests[kind - kinds];
    const struct store *store = server_store(server);

    if (!cache->rows || cache->generation != store_generation(store) ||
        nm_map_count(cache->rows) > 2 * store_count(store, kind->table)) {
        digest_cache_done(cache);
        cache->arena = nm_arena_new();
        cache->rows = nm_map_new();
        cache->generation = store_generation(store);
    }
    return cache;
}

static nm_bytes row_digest_contents(const struct nomad_schema *schema, const void *row,
                                    uint8_t buffer[64])
{
    _cleanup_(nm_buf_done) struct nm_buf encoded = { 0 };
    _cleanup_unref_ void *copy = nm_shallow_(schema, row, NULL);

    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = nm_row(schema, i);

        if (nm_streq(field->api, "CreateIndex") || nm_streq(field->api, "ModifyIndex"))
            *(uint64_t *)NM_AT_OFFSET(copy, field) = 0;
        if (nm_streq(field->api, "CreateTime") || nm_streq(field->api, "ModifyTime"))
            *(struct nm_time *)NM_AT_OFFSET(copy, field) = nm_time_from_ns(0);
    }
    nm_msgpack_encode(schema, copy, &encoded);
    return (nm_bytes){ (uint32_t)nm_digest(NM_SHA256, encoded.p, encoded.n, buffer),
                       buffer };
}

/* Returns the bytes by which regions compare a row [P7], valid until the next call. */
static nm_bytes row_get_digest(struct server *server, const struct replicate_kind *kind,
                               const void *row, bool of_contents)
{
    const struct nomad_schema *schema = kind_get_schema(kind);
    const uint64_t *index = row_get_member(schema, row, "ModifyIndex");
    struct digest_cache *cache = digest_cache_get(server, kind);
    const char *key = row_get_key(kind, schema, row);
    struct row_digest *digest = nm_map_get(cache->rows, key);

    if (!of_contents)
        return *(const nm_bytes *)row_get_member(schema, row, "Hash");
    if (!digest) {
        digest = NM_GET(cache->arena, struct row_digest);
        nm_map_put(cache->rows, key, digest);
    }
    if (digest->address != (uintptr_t)row || digest->modify_index != *index) {
        digest->address = (uintptr_t)row;
        digest->modify_index = *index;
        digest->bytes = row_digest_contents(schema, row, digest->buffer);
    }
    return digest->bytes;
}

static const char *row_format_digest(struct nm_arena *arena, struct server *server,
                                     const struct replicate_kind *kind, const void *row,
                                     bool of_contents)
{
    nm_bytes digest = row_get_digest(server, kind, row, of_contents);
    char *text = nm_arena_get(arena, 2 * (size_t)digest.n + 1);

    for (uint32_t i = 0; i < digest.n; i++)
        snprintf(text + 2 * i, 3, "%02x", digest.p[i]);
    return text;
}

/* Returns a checksum of all rows, independent of their order. */
static uint64_t kind_get_checksum(struct server *server,
                                  const struct replicate_kind *kind, bool of_contents)
{
    const struct nomad_schema *schema = kind_get_schema(kind);
    struct store_iter it = kind_scan_rows(server_store(server), kind);
    uint64_t sum = 0;
    const void *row;

    while ((row = kind_next_row(kind, &it)) != NULL) {
        const char *key = row_get_key(kind, schema, row);
        nm_bytes digest = row_get_digest(server, kind, row, of_contents);

        sum += nm_hash64(digest.p ? digest.p : (const uint8_t *)"", digest.n,
                         nm_hash64(key, strlen(key), 1));
    }
    return sum;
}

static const struct replicate_kind *kind_find(const char *name)
{
    for (size_t i = 0; i < KINDS; i++)
        if (nm_streq(kinds[i].name, name))
            return &kinds[i];
    return NULL;
}

/* ---- the authoritative region ------------------------------------------------------ */
static void differences_watch(struct endpoint_call *call, struct store_watch *watch)
{
    const struct nm_region_difference_request *in = call->req;

    store_watch_table(watch, kind_find(in->kind)->table);
}

static void differences_find(struct endpoint_call *call,
                             const struct replicate_kind *kind, nm_list *ret)
{
    const struct nm_region_difference_request *in = call->req;
    struct nm_region_difference_response *response = call->resp;
    _cleanup_(nm_map_freep) struct nm_map *have = nm_map_new();
    const struct nomad_schema *schema = kind_get_schema(kind);
    struct store_iter it = kind_scan_rows(endpoint_store(call), kind);
    uint64_t first = 0;
    bool of_contents = nm_parse_u64(nm_s(in->opt.next_token), &first) == 0;
    bool withholds_rows =
        call->rpc->method->id == RPC_region_revocations && kind_has_secrets(kind);
    const void *row;

    for (uint32_t i = 0; i < in->have.n; i++)
        nm_map_put(have, in->have.k[i], (void *)(uintptr_t)in->have.v[i]);
    for (size_t position = 0; (row = kind_next_row(kind, &it)) != NULL; position++) {
        const char *key = row_get_key(kind, schema, row), *theirs = nm_map_get(have, key);

        nm_map_del(have, key);
        if (position < first || response->more ||
            (theirs && nm_streq(theirs, row_format_digest(call->arena, call->server, kind,
                                                          row, of_contents))))
            continue;
        if (withholds_rows) { /* [P9] */
            if (theirs)
                nm_strings_push(call->arena, &response->gone,
                                nm_arena_str(call->arena, key));
        } else if (ret->n < SLICE) {
            nm_list_push(call->arena, ret, endpoint_keep(call, row));
        } else {
            response->more = true; /* [P2] */
            response->meta.next_token = nm_arena_printf(call->arena, "%zu", position);
        }
    }
    for (struct nm_map_iter iter = { 0 }; nm_map_next(have, &iter);)
        nm_strings_push(call->arena, &response->gone, iter.key);
}

static struct nm_region_history *history_describe(struct endpoint_call *call)
{
    const struct nm_cluster_metadata *cluster = store_cluster_meta(endpoint_store(call));
    struct nm_region_history *history = NM_NEW(call->arena, nm_region_history);

    history->region = nm_arena_str(call->arena, server_region(call->server));
    if (cluster) {
        history->cluster_id = nm_arena_str(call->arena, cluster->cluster_id);
        history->create_time = cluster->create_time;
    }
    history->election_time = endpoint_methods(call->server)->election_time;
    history->election_index = endpoint_methods(call->server)->election_index;
    for (size_t i = 0; i < KINDS; i++)
        history->index =
            NM_MAX(history->index, store_index(endpoint_store(call), kinds[i].table));
    return history;
}

static int differences_run(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_region_difference_request *in = call->req;
    struct nm_region_difference_response *response = call->resp;
    const struct replicate_kind *kind = kind_find(in->kind);

    (void)error;
    response->meta.next_token = "0";
    response->sum = kind_get_checksum(call->server, kind, !nm_empty(in->opt.next_token));
    if (in->compare) {
        differences_find(call, kind, (nm_list *)((char *)response + kind->offset));
        response->history = history_describe(call);
    }
    endpoint_set_index_from_one(call, kind->table);
    return 0;
}

static void differences_get(struct endpoint_call *call)
{
    const struct nm_region_difference_request *in = call->req;
    struct nm_region_difference_response *response = call->resp;

    if (kind_find(in->kind))
        endpoint_read(call, &response->meta, differences_watch, differences_run);
    else
        endpoint_fail_http(call, 400,
                           "objects of kind \"%s\" are not replicated between regions",
                           in->kind);
}

/* ---- the region that copies -------------------------------------------------------- */
struct replicate_copier {
    struct replicate_replica *replica;
    const struct replicate_kind *kind;
    struct rpc_pending *call;
    struct nm_timer timer;
    /* index of the authoritative region up to which all rows are copied */
    uint64_t index;
    int64_t pause;
    bool comparing, putting, more;
    bool only_revokes; /* [P9] */
    bool of_contents;  /* the last answer had a NextToken [P7] */
    uint64_t position; /* its value [P8] */
    /* keys of rows to delete after the others are written; allocated in `arena` */
    nomad_strings deleted;
    struct nm_arena *arena;
};

struct replicate_replica {
    struct server *server;
    bool enabled;
    bool is_rejecting;         /* [P6] */
    bool has_logged_rejection; /* of an answer of Region.Revocations */
    struct replicate_copier all[KINDS];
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
static bool replica_take_acceptance(const struct replicate_replica *replica)
{
    struct nm_env *env = server_env(replica->server);
    _cleanup_free_ char *path =
        nm_asprintf("%s/" ACCEPT_FILE, server_get_options(replica->server)->data_dir);

    return env->fs.unlink(env, path) == 0 && replica->is_rejecting;
}

/* Returns 0 if this region can copy the offered state [P6]. */
static int replica_check_history(struct replicate_replica *replica,
                                 const struct nm_region_history *offered,
                                 struct nm_error *reterr)
{
    const struct nm_cluster_metadata *own =
        store_cluster_meta(server_store(replica->server));
    const char *reason;

    if (!offered) /* The answer has only a checksum, or is from an earlier version. */
        return 0;
    if (!own || nm_empty(offered->cluster_id))
        return nm_fail(reterr, -EAGAIN, "a new cluster has no ID yet");
    reason = history_compare(replica->server, own->copied_from, offered);
    replica->is_rejecting = reason && !replica_take_acceptance(replica);
    if (replica->is_rejecting)
        return nm_fail(reterr, -ESTALE,
                       "the authoritative region %s: restore a snapshot there. To delete "
                       "the objects that it lacks instead, create the file "
                       "data_dir/server/" ACCEPT_FILE " on this server",
                       reason);
    if (!own->copied_from ||
        !nm_equal(&nm_region_history_schema, own->copied_from, offered))
        history_save(replica->server, offered, false);
    return 0;
}

static void copier_send_request(void *arg);

static void copier_schedule(struct replicate_copier *copier, int64_t in)
{
    env_timer(server_env(copier->replica->server), &copier->timer, in,
              copier_send_request, copier);
}

/* Starts a new comparison after a pause, or with `only_revokes` at once. */
static void copier_start_over(struct replicate_copier *copier, bool only_revokes)
{
    copier->index = 0; /* The next servers can have another history. */
    copier->position = 0;
    copier->comparing = true;
    copier->only_revokes = only_revokes;
    if (!only_revokes)
        copier->pause = nm_backoff_double(copier->pause, NM_SECOND, PAUSE_MAX);
    copier_schedule(copier, only_revokes ? 0 : copier->pause);
}

static bool server_has_copied(struct server *server)
{
    const struct nm_cluster_metadata *own = store_cluster_meta(server_store(server));

    return own && own->copied_from &&
           nm_streq(own->copied_from->region,
                    server_get_options(server)->authoritative_region);
}

static void copier_on_error(struct replicate_copier *copier, const struct nm_error *error)
{
    struct replicate_replica *replica = copier->replica;

    if (copier->only_revokes) { /* The log has the first error. */
        if (error->code == -ESTALE && !replica->has_logged_rejection)
            log_warn("replication", "deleted tokens stay valid in this region", "reason",
                     error->what, NULL);
        replica->has_logged_rejection |= error->code == -ESTALE;
        copier_start_over(copier, false);
        return;
    }
    if (strncmp(replica->logged, error->what, sizeof replica->logged - 1))
        log_warn("replication",
                 "the objects that all regions share cannot be "
                 "replicated",
                 "from", server_get_options(replica->server)->authoritative_region,
                 "reason", error->what, NULL);
    snprintf(replica->logged, sizeof replica->logged, "%s", error->what);
    copier_start_over(copier, error->code != -ESTALE && !rpc_error_is_unanswered(error) &&
                                  server_has_copied(replica->server));
}

/* Returns true if the row is built in, or is in use in this region [P4]. */
static bool copier_must_keep(const struct replicate_copier *copier, const char *key)
{
    const struct store *store = server_store(copier->replica->server);
    enum store_table table = copier->kind->table;

    if (table == STORE_NAMESPACES && nm_streq(key, "default"))
        return true;
    if (table == STORE_NODE_POOLS && (nm_streq(key, "default") || nm_streq(key, "all")))
        return true;
    return fsm_list_uses(store, table, key, copier->arena).n > 0;
}

static void copier_on_applied(void *arg, const struct nm_error *error, uint64_t index,
                              const struct fsm_result *res);

static void copier_propose(struct replicate_copier *copier, enum fsm_command cmd,
                           const void *req)
{
    copier->putting = true;
    server_propose_for_client(copier->replica->server, cmd,
                              fsm_command_schema((uint8_t)cmd), req, copier_on_applied,
                              copier);
}

/* Deletes rows that do not exist in the authoritative region. The first member of each
 * delete command is the list of keys. */
static void copier_delete_rows(struct replicate_copier *copier)
{
    const struct nomad_schema *schema = fsm_command_schema((uint8_t)copier->kind->drop);
    void *req = nm_new_(schema, copier->arena);

    *(nomad_strings *)((char *)req + schema->fields[0].offset) = copier->deleted;
    copier->deleted = (nomad_strings){ 0 };
    copier_propose(copier, copier->kind->drop, req);
}

static void copier_finish_step(struct replicate_copier *copier)
{
    if (copier->deleted.n && !copier->more) {
        copier_delete_rows(copier);
        return;
    }
    nm_arena_free(nm_take(&copier->arena));
    if (copier->only_revokes && !copier->more) {
        copier_start_over(copier, false);
        return;
    }
    copier->comparing = copier->more; /* compare again if rows are left */
    copier_schedule(copier, PAUSE);
}

static void copier_on_applied(void *arg, const struct nm_error *error, uint64_t index,
                              const struct fsm_result *res)
{
    struct replicate_copier *copier = arg;

    (void)index;
    (void)res;
    copier->putting = false;
    if (!copier->replica->enabled) {
        nm_arena_free(nm_take(&copier->arena));
        return;
    }
    if (error) {
        nm_arena_free(nm_take(&copier->arena));
        copier_on_error(copier, error);
    } else {
        copier_finish_step(copier);
    }
}

/* Returns whether a namespace must wait until its quota has been copied. */
static bool row_waits_for_quota(const struct store *store,
                                const struct replicate_kind *kind, const void *row)
{
    const struct nm_namespace *ns = row;

    return kind->table == STORE_NAMESPACES && !nm_empty(ns->quota) &&
           !store_quota(store, ns->quota);
}

static nm_list copier_select_ready(struct replicate_copier *copier, const nm_list *all)
{
    nm_list l = { 0 };

    for (uint32_t i = 0; i < all->n; i++)
        if (row_waits_for_quota(server_store(copier->replica->server), copier->kind,
                                all->v[i]))
            copier->more = true;
        else
            nm_list_push(copier->arena, &l, all->v[i]);
    if (l.n < all->n)
        copier->position = 0;
    return l;
}

static void copier_apply_response(struct replicate_copier *copier,
                                  struct nm_region_difference_response *response)
{
    nm_list l;
    const struct nomad_schema *schema = fsm_command_schema((uint8_t)copier->kind->put);
    void *req;

    copier->arena = nm_arena_new();
    nm_arena_keep(copier->arena, nm_arena_of(response));
    copier->more = response->more;
    l = copier_select_ready(
        copier, (const nm_list *)((const char *)response + copier->kind->offset));
    copier->deleted = (nomad_strings){ 0 };
    for (uint32_t i = 0; i < response->gone.n; i++)
        if (!copier_must_keep(copier, response->gone.v[i]))
            nm_strings_push(copier->arena, &copier->deleted, response->gone.v[i]);
    if (l.n) {
        req = nm_new_(schema, copier->arena);
        *(nm_list *)((char *)req + schema->fields[0].offset) = l;
        copier_propose(copier, copier->kind->put, req);
    } else {
        copier_finish_step(copier);
    }
}

static void copier_on_response(const struct nm_error *error, void *resp, void *arg)
{
    struct replicate_copier *copier = arg;
    struct nm_region_difference_response *response = resp;
    struct nm_error rejection = { 0 };

    copier->call = NULL;
    if (!error &&
        replica_check_history(copier->replica, response->history, &rejection) < 0)
        error = &rejection;
    if (!error && !copier->comparing && !copier->only_revokes &&
        !response->meta.known_leader) {
        nm_fail(&rejection, NM_ENOLEADER, "%s", nm_code_text(NM_ENOLEADER));
        error = &rejection;
    }
    if (error) {
        copier_on_error(copier, error);
        return;
    }
    copier->replica->has_logged_rejection = false;
    copier->of_contents =
        nm_parse_u64(nm_s(response->meta.next_token), &copier->position) == 0;
    if (copier->only_revokes) {
        copier_apply_response(copier, response);
        return;
    }
    copier->pause = 0;
    if (*copier->replica->logged && copier->comparing) {
        log_info("replication",
                 "the objects that all regions share are replicated "
                 "again",
                 "from",
                 server_get_options(copier->replica->server)->authoritative_region, NULL);
        *copier->replica->logged = '\0';
    }
    if (copier->comparing) {
        copier_apply_response(copier, response);
        return;
    }
    copier->index = response->meta.index;
    copier->comparing =
        response->sum !=
        kind_get_checksum(copier->replica->server, copier->kind, copier->of_contents);
    copier_schedule(copier, copier->comparing ? 0 : PAUSE);
}

static void copier_add_own_rows(struct replicate_copier *copier,
                                struct nm_region_difference_request *req)
{
    const struct nomad_schema *schema = kind_get_schema(copier->kind);
    struct nm_arena *arena = nm_arena_of(req);
    struct store_iter it =
        kind_scan_rows(server_store(copier->replica->server), copier->kind);
    const void *row;

    req->compare = true;
    while ((row = kind_next_row(copier->kind, &it)) != NULL)
        nm_map_add(arena, &req->have,
                   nm_arena_str(arena, row_get_key(copier->kind, schema, row)),
                   row_format_digest(arena, copier->replica->server, copier->kind, row,
                                     copier->of_contents));
    nm_map_normalize(&req->have, NM_K_MAP);
}

static void copier_send_request(void *arg)
{
    struct replicate_copier *copier = arg;
    struct server *server = copier->replica->server;
    struct rpc_caller *to = rpc_region_caller(
        server_rpc(server), server_get_options(server)->authoritative_region);
    struct nm_region_difference_request *req;
    struct nm_error error = { 0 };

    if (!to) {
        nm_fail(&error, NM_ENOREGION, "%s", nm_code_text(NM_ENOREGION));
        copier_on_error(copier, &error);
        return;
    }
    req = NM_MAKE(nm_region_difference_request);
    req->kind = copier->kind->name;
    req->opt.region = server_get_options(server)->authoritative_region;
    if (!copier->only_revokes)
        req->opt.auth_token = server_replication_token(server);
    req->opt.allow_stale = !copier->comparing; /* [P5] */
    req->opt.max_query_time.ns = WAIT_MAX_NS;
    if (copier->of_contents)
        req->opt.next_token = nm_arena_printf(nm_arena_of(req), "%llu",
                                              (unsigned long long)copier->position);
    if (copier->comparing)
        copier_add_own_rows(copier, req);
    else
        req->opt.min_query_index = copier->index;
    copier->call = rpc_call(
        to, copier->only_revokes ? RPC_region_revocations : RPC_region_differences, req,
        copier_on_response, copier);
    nm_unref(req);
}

/* ---- start and stop with the leadership -------------------------------------------- */
static void replicate_start(struct server *server, void *arg)
{
    struct replicate_replica *replica = arg;

    if (server_is_authoritative(server))
        return;
    replica->enabled = true;
    replica->is_rejecting = false;
    for (size_t i = 0; i < KINDS; i++) {
        struct replicate_copier *copier = &replica->all[i];

        copier->index = copier->position = 0;
        copier->pause = 0;
        copier->only_revokes = false;
        copier->comparing = true; /* The answer contains the history. */
        if (!server_get_options(server)->acl_enabled &&
            nm_has_prefix(store_table_name(copier->kind->table), "acl"))
            continue;
        if (!copier->putting)
            copier_schedule(copier, 0);
    }
}

static void replicate_stop(struct server *server, void *arg)
{
    struct replicate_replica *replica = arg;

    replica->enabled = false;
    for (size_t i = 0; i < KINDS; i++) {
        struct replicate_copier *copier = &replica->all[i];

        env_timer_cancel(server_env(server), &copier->timer);
        if (copier->call)
            rpc_call_cancel(nm_take(&copier->call));
    }
}

/* ---- writes ------------------------------------------------------------------------ */
static bool call_writes_global_token(const struct endpoint_call *call)
{
    const struct nm_acl_token_upsert_request *put = call->req;
    const struct nm_acl_token_delete_request *drop = call->req;
    const struct nm_acl_login_request *login = call->req;
    const struct nm_acl_oidc_auth_url_request *begins = call->req;
    const struct nm_acl_oidc_complete_auth_request *ends = call->req;
    const struct nm_acl_auth_method *method;
    const struct nm_acl_token *token;

    switch (call->rpc->method->id) {
    case RPC_acl_token_upsert:
        for (uint32_t i = 0; i < put->tokens.n; i++)
            if (NM_AT(nm_acl_token, put->tokens, i)->global)
                return true;
        return false;
    case RPC_acl_token_delete:
        for (uint32_t i = 0; i < drop->accessor_ids.n; i++) {
            token = store_acl_token(endpoint_store(call), drop->accessor_ids.v[i]);
            if (token && token->global)
                return true;
        }
        return false;
    case RPC_acl_login:
        method =
            store_acl_auth_method(endpoint_store(call), nm_s(login->auth_method_name));
        return method && nm_streq(method->token_locality, "global");
    case RPC_acl_oidc_auth_url: /* both requests of a login must reach the same servers */
        method =
            store_acl_auth_method(endpoint_store(call), nm_s(begins->auth_method_name));
        return method && nm_streq(method->token_locality, "global");
    case RPC_acl_oidc_complete:
        method =
            store_acl_auth_method(endpoint_store(call), nm_s(ends->auth_method_name));
        return method && nm_streq(method->token_locality, "global");
    default:
        return false;
    }
}

/* Forwards a write to the authoritative region. Fails the call if another region has
 * already done so: regions that name each other would loop. Such a call must never run
 * here, because this region has no record of the bootstrap. */
static void call_forward_once(struct endpoint_call *call)
{
    const char *region = server_get_options(call->server)->authoritative_region;
    struct nm_write_options *options = (void *)(uintptr_t)call->write_options;

    if (*call->rpc->peer.region && options->forwarded) {
        endpoint_fail_http(
            call, 500,
            "region \"%s\" is not authoritative, but names \"%s\": set the "
            "same authoritative_region on all servers",
            server_region(call->server), region);
        return;
    }
    options->forwarded = true;
    endpoint_forward_to_region(call, region);
}

bool replicate_forward_call(struct endpoint_call *call)
{
    static const enum rpc_method_id there[] = {
#define K(...)
#define W(method) RPC_##method,
#include "endpoints/operator/replicated.tbl.h"
#undef K
#undef W
    };
    enum rpc_method_id id = call->rpc->method->id;
    bool shared = false;

    if (server_is_authoritative(call->server) ||
        (!server_get_options(call->server)->acl_enabled &&
         nm_has_prefix(call->rpc->method->name, "ACL.")))
        return false;
    for (size_t i = 0; i < NM_COUNT(there); i++)
        shared |= there[i] == id;
    if (!shared && !call_writes_global_token(call))
        return false;
    call_forward_once(call);
    return true;
}

/* ---- life -------------------------------------------------------------------------- */
void replicate_init(struct server *server)
{
    static const struct endpoint_row methods[] = {
        { RPC_region_differences, differences_get },
        { RPC_region_revocations, differences_get },
    };
    struct replicate_replica *replica =
        nm_arena_get(server_arena(server), sizeof *replica);

    endpoint_methods(server)->digests =
        NM_GET_N(server_arena(server), KINDS, struct digest_cache);
    replica->server = server;
    for (size_t i = 0; i < KINDS; i++) {
        replica->all[i].replica = replica;
        replica->all[i].kind = &kinds[i];
    }
    endpoint_register(server, methods, NM_COUNT(methods));
    server_leader_hook(server, "replication", replicate_start, replicate_stop, replica);
}

void replicate_free(struct server *server)
{
    for (size_t i = 0; i < KINDS; i++)
        digest_cache_done(&endpoint_methods(server)->digests[i]);
}
