/* SPDX-License-Identifier: Apache-2.0 */
/* Provides the certificates of routes with tls = "own", from variables of the route's
 * namespace.
 *
 * A proxy selects a certificate by the names in it, not by the route. So a certificate
 * reaches a proxy only while its namespace owns each of these names. Jobs can name only
 * variables below VARIABLE_PREFIX, because the author of a job can also run a proxy and
 * read its files. */
#include "net/net.h"
#include "jobspec/jobspec.h"
#include "server/internal.h"

#define VARIABLE_PREFIX "ingress-certificates/"
#define NAMESPACE_CERTIFICATES_MAX 32

/* The parsed content of one version of a variable. */
struct cached_certificate {
    struct nm_arena *arena; /* contains this object */
    const char *namespace, *path;
    uint64_t modify_index; /* 0: the variable does not exist */
    int64_t modify_time;   /* distinguishes equal indexes after a restore */
    bool is_decrypted, is_valid;
    bool lacks_root_key; /* its root key exists, but a key service must decrypt it */
    struct site_certificate content;
    int64_t not_before; /* Unix time in seconds */
};

struct ingress_certificates {
    struct server *server;
    struct nm_map *by_name;   /* "NAMESPACE/NAME" -> struct cached_certificate */
    uint64_t variables_index; /* at the last comparison with the variables */
};

/* ---- the cache --------------------------------------------------------------------- */
static void cached_certificate_free(struct cached_certificate *cached)
{
    if (cached->content.key)
        nm_wipe(cached->content.key, strlen(cached->content.key));
    nm_arena_free(cached->arena);
}

static void cached_certificate_read(struct cached_certificate *cached,
                                    struct server *server)
{
    _cleanup_(nm_arena_freep) struct nm_arena *scratch = nm_arena_new();
    _cleanup_(nm_buf_done) struct nm_buf plain = { 0 };
    const struct nm_variable_encrypted *variable =
        store_variable(server->store, cached->namespace, cached->path);
    struct nm_value *items = NULL;
    int code;

    if (!variable)
        return;
    cached->modify_index = variable->modify_index;
    cached->modify_time = variable->modify_time;
    code = keyring_decrypt(server_keyring(server), variable->key_id, &variable->data,
                           &plain);
    cached->is_decrypted = code == 0;
    cached->lacks_root_key =
        code == -ENOENT && store_root_key(server->store, variable->key_id);
    cached->is_valid = cached->is_decrypted &&
                       nm_value_from_json(scratch, (const char *)plain.p, plain.n, &items,
                                          NM_UNREAD) == 0 &&
                       site_certificate_parse(nm_value_get_str(items, "chain", ""),
                                              nm_value_get_str(items, "key", ""),
                                              cached->arena, &cached->content);
    nm_wipe(plain.p, plain.n);
    if (cached->is_valid) {
        _cleanup_(nm_buf_done) struct nm_buf chain = { 0 };
        struct cert_info info;

        nm_buf_puts(&chain, cached->content.chain);
        if (cert_read(&chain, scratch, &info, NM_UNREAD) == 0)
            cached->not_before = info.not_before;
    }
}

static const struct cached_certificate *
certificates_get(struct ingress_certificates *cache, const char *key,
                 const struct nm_ingress_route *route)
{
    struct cached_certificate *cached = nm_map_get(cache->by_name, key);

    if (!cached) {
        struct nm_arena *arena = nm_arena_new();

        cached = NM_GET(arena, struct cached_certificate);
        *cached = (struct cached_certificate){
            .arena = arena,
            .namespace = nm_arena_str(arena, route->namespace),
            .path = nm_arena_printf(arena, VARIABLE_PREFIX "%s", route->certificate),
        };
        nm_map_put(cache->by_name, key, cached);
    }
    if (!cached->is_decrypted)
        cached_certificate_read(cached, cache->server);
    return cached;
}

static bool cached_certificate_is_current(const struct cached_certificate *cached,
                                          const struct store *store)
{
    const struct nm_variable_encrypted *variable =
        store_variable(store, cached->namespace, cached->path);

    if (!variable)
        return !cached->modify_index;
    return variable->modify_index == cached->modify_index &&
           variable->modify_time == cached->modify_time;
}

bool ingress_certificates_have_changed(struct ingress_certificates *cache)
{
    const struct store *store = cache->server->store;

    if (cache->variables_index == store_index(store, STORE_VARIABLES))
        return false;
    for (struct nm_map_iter iter = { 0 }; nm_map_next(cache->by_name, &iter);)
        if (!cached_certificate_is_current(iter.val, store))
            return true;
    cache->variables_index = store_index(store, STORE_VARIABLES);
    return false;
}

void ingress_certificates_refresh(struct ingress_certificates *cache)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(cache->by_name, &iter);) {
        struct cached_certificate *cached = iter.val;

        if (cached->is_decrypted &&
            cached_certificate_is_current(cached, cache->server->store))
            continue;
        cached_certificate_free(cached);
        nm_map_del(cache->by_name, iter.key);
    }
}

struct ingress_certificates *ingress_certificates_new(struct server *server)
{
    struct ingress_certificates *cache = nm_alloc(sizeof *cache);

    cache->server = server;
    cache->by_name = nm_map_new();
    return cache;
}

void ingress_certificates_free(struct ingress_certificates *cache)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(cache->by_name, &iter);)
        cached_certificate_free(iter.val);
    nm_map_free(cache->by_name);
    free(cache);
}

/* ---- names ------------------------------------------------------------------------- */
/* Returns true for a name such as "origin certificate", which no proxy takes for a host.
 */
static bool name_is_description(const char *name)
{
    return name[0] != ' ' && strchr(name, ' ') && !nm_has_suffix(name, " ") &&
           !name[strspn(name, "abcdefghijklmnopqrstuvwxyz0123456789 -")];
}

static bool namespace_owns_names(struct server *server, const char *namespace,
                                 const nomad_strings *names)
{
    for (uint32_t i = 0; i < names->n; i++)
        if (!name_is_description(names->v[i]) &&
            (!jobspec_ingress_pattern_is_valid(names->v[i]) ||
             ingress_check_host(server, namespace, names->v[i], NM_INGRESS_TLS_OWN,
                                NM_UNREAD) < 0))
            return false;
    return true;
}

static bool names_cover_host(const nomad_strings *names, const char *host)
{
    for (uint32_t i = 0; i < names->n; i++)
        if (jobspec_ingress_name_covers(names->v[i], host))
            return true;
    return false;
}

/* ---- routes ------------------------------------------------------------------------ */
/* The state of one call of ingress_certificates_collect(). */
struct certificate_collection {
    struct ingress_certificates *cache;
    struct nm_arena *scratch;
    struct nm_map *verdicts; /* "NAMESPACE/NAME" -> struct certificate_verdict */
    struct nm_map *counts;   /* namespace -> unsigned, the number of its certificates */
    nm_list accepted;        /* struct certificate_verdict */
    bool lacks_root_key;
};

struct certificate_verdict {
    const char *refusal; /* the status of the routes; NULL: proxies get `content` */
    const struct site_certificate *content;
    int64_t not_before;
};

static struct certificate_verdict
collection_judge(struct certificate_collection *collection, const char *key,
                 const struct nm_ingress_route *route)
{
    struct server *server = collection->cache->server;
    unsigned *count = nm_map_get(collection->counts, route->namespace);
    const struct cached_certificate *cached;

    if (!count) {
        count = NM_GET(collection->scratch, unsigned);
        *count = 0;
        nm_map_put(collection->counts, route->namespace, count);
    }
    if (++*count > NAMESPACE_CERTIFICATES_MAX)
        return (struct certificate_verdict){ .refusal = INGRESS_OVER_LIMIT };
    cached = certificates_get(collection->cache, key, route);
    if (!cached->modify_index)
        return (struct certificate_verdict){ .refusal = "certificate missing" };
    collection->lacks_root_key |= cached->lacks_root_key;
    if (cached->lacks_root_key)
        return (struct certificate_verdict){ .refusal = "certificate locked" };
    if (!cached->is_valid)
        return (struct certificate_verdict){ .refusal = "certificate invalid" };
    if (!namespace_owns_names(server, route->namespace, &cached->content.dns_names) ||
        !namespace_owns_names(server, route->namespace, &cached->content.common_names))
        return (struct certificate_verdict){ .refusal = "certificate denied" };
    return (struct certificate_verdict){ .content = &cached->content,
                                         .not_before = cached->not_before };
}

/* Adds the certificate of a route, and returns the new status of the route. */
static const char *collection_add_route(struct certificate_collection *collection,
                                        const struct nm_ingress_route *route)
{
    const char *key = nm_arena_printf(collection->scratch, "%s/%s", route->namespace,
                                      route->certificate);
    struct certificate_verdict *verdict = nm_map_get(collection->verdicts, key);
    int64_t now = env_now(server_env(collection->cache->server)) / NM_SECOND;

    if (!verdict) {
        verdict = NM_GET(collection->scratch, struct certificate_verdict);
        *verdict = collection_judge(collection, key, route);
        nm_map_put(collection->verdicts, key, verdict);
        if (!verdict->refusal)
            nm_list_push(collection->scratch, &collection->accepted, verdict);
    }
    if (verdict->refusal)
        return verdict->refusal;
    if (!names_cover_host(&verdict->content->dns_names, route->host))
        return "certificate mismatch";
    if (verdict->not_before > now)
        return "certificate not yet valid";
    return verdict->content->not_after < now ? "certificate expired" : route->status;
}

bool ingress_certificates_collect(struct ingress_certificates *cache,
                                  const nm_list *routes, struct nm_arena *arena,
                                  nm_list *ret)
{
    _cleanup_(nm_arena_freep) struct nm_arena *scratch = nm_arena_new();
    _cleanup_(nm_map_freep) struct nm_map *verdicts = nm_map_new();
    _cleanup_(nm_map_freep) struct nm_map *counts = nm_map_new();
    struct certificate_collection collection = {
        .cache = cache, .scratch = scratch, .verdicts = verdicts, .counts = counts
    };

    for (uint32_t i = 0; i < routes->n; i++) {
        struct nm_ingress_route *route = routes->v[i];

        if (!nm_empty(route->certificate) && ingress_route_is_served(route))
            route->status = collection_add_route(&collection, route);
    }
    for (uint32_t i = 0; ret && i < collection.accepted.n; i++) {
        const struct certificate_verdict *verdict = collection.accepted.v[i];
        struct nm_ingress_certificate *copy = NM_NEW(arena, nm_ingress_certificate);

        copy->chain = nm_arena_str(arena, verdict->content->chain);
        copy->key = nm_arena_str(arena, verdict->content->key);
        nm_list_push(arena, ret, copy);
    }
    return !collection.lacks_root_key;
}
