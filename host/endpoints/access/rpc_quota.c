/* SPDX-License-Identifier: Apache-2.0 */
/* Methods Quota.*: limits for the total resources of several namespaces, and their usage.
 *
 * A quota has one limit for each region. The limit of a region is enforced in that region
 * by the scheduler, by writes of variables (fsm), and by writes of host volumes.
 *
 * A caller can read a quota with the right to read quotas, or with any right in a
 * namespace that uses the quota. The usage is not part of the state: the store counts it
 * (store/usage.h). */
#include "acl/acl.h"
#include "endpoints/internal.h"
#include "store/store.h"

#define MIB (INT64_C(1) << 20)

bool endpoint_may_quota(const struct endpoint_call *call, const char *name)
{
    struct store_iter it = store_namespaces_by_quota(endpoint_store(call), name);
    const struct nm_namespace *ns;

    if (acl_allows_area(call->caller.acl, ACL_QUOTA, ACL_READ))
        return true;
    while ((ns = store_next(&it)) != NULL)
        if (acl_has_namespace(call->caller.acl, ns->name))
            return true;
    return false;
}

bool endpoint_may_quotas(const struct endpoint_call *call)
{
    struct store_iter it = store_quotas(endpoint_store(call), NULL);
    const struct nm_quota_spec *spec;

    if (acl_allows_area(call->caller.acl, ACL_QUOTA, ACL_READ))
        return true;
    while ((spec = store_next(&it)) != NULL)
        if (endpoint_may_quota(call, spec->name))
            return true;
    return false;
}

/* ---- reads ------------------------------------------------------------------------- */
static void quota_watch_list(struct endpoint_call *call, struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_QUOTAS);
}

static void quota_add_to_list(struct endpoint_page *page, const void *row)
{
    struct nm_quota_list_response *response = page->call->resp;

    nm_list_push(page->call->arena, &response->quotas, endpoint_keep(page->call, row));
}

static int quota_run_list(struct endpoint_call *call, struct nm_error *error)
{
    struct nm_quota_list_response *response = call->resp;
    struct endpoint_page page = {
        .call = call,
        .it = store_quotas(endpoint_store(call), call->options->prefix),
        .schema = &nm_quota_spec_schema,
        .add = quota_add_to_list,
    };

    response->quotas = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    endpoint_set_index_from_one(call, STORE_QUOTAS);
    return endpoint_page_run(&page, error);
}

static void quota_list(struct endpoint_call *call)
{
    struct nm_quota_list_response *response = call->resp;

    endpoint_read(call, &response->meta, quota_watch_list, quota_run_list);
}

static void quota_watch_get(struct endpoint_call *call, struct store_watch *watch)
{
    const struct nm_quota_specific_request *in = call->req;

    store_watch_key(watch, STORE_BY_QUOTAS, in->name, NULL);
}

static int quota_run_get(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_quota_specific_request *in = call->req;
    struct nm_single_quota_response *response = call->resp;

    (void)error;
    response->quota = endpoint_keep(call, store_quota(endpoint_store(call), in->name));
    if (response->quota)
        endpoint_set_index(call, response->quota->modify_index);
    else
        endpoint_set_index_from_one(call, STORE_QUOTAS);
    return 0;
}

static void quota_get(struct endpoint_call *call)
{
    struct nm_single_quota_response *response = call->resp;

    endpoint_read(call, &response->meta, quota_watch_get, quota_run_get);
}

/* ---- usage ------------------------------------------------------------------------- */
const char *endpoint_volume_pool(const struct server *server,
                                 const struct nm_host_volume *volume)
{
    const struct nm_node *node = store_node(server_store(server), nm_s(volume->node_id));

    return nm_s(node ? node->node_pool : volume->node_pool);
}

/* Returns the bytes of the namespace's host volumes, in a node pool or, if pool is NULL,
 * in all. */
static int64_t namespace_get_volume_bytes(const struct server *server, const char *ns,
                                          const char *pool)
{
    struct store_iter it =
        store_scan(server_store(server), STORE_BY_HOST_VOLUMES, 1, ns, NULL, NULL);
    const struct nm_host_volume *volume;
    int64_t sum = 0;

    if (!pool)
        return store_usage(server_store(server), ns)->host_volumes;
    while ((volume = store_next(&it)) != NULL)
        if (nm_streq(endpoint_volume_pool(server, volume), pool))
            sum += store_volume_bytes(volume);
    return sum;
}

/* Adds the usage of host volumes to the node pools that have a limit for them. */
static void quota_usage_add_pools(const struct server *server,
                                  const struct nm_quota_spec *spec,
                                  const struct nm_quota_limit *limit,
                                  struct nm_quota_resources *now, struct nm_arena *arena)
{
    for (uint32_t i = 0; i < now->node_pools.n; i++) {
        struct nm_node_pool_limit *pool_limit = now->node_pools.v[i];
        struct store_iter it =
            store_namespaces_by_quota(server_store(server), spec->name);
        const struct nm_namespace *ns;
        int64_t bytes = 0;

        if (!quota_host_volumes_limit(limit, pool_limit->node_pool))
            continue;
        while ((ns = store_next(&it)) != NULL)
            bytes += namespace_get_volume_bytes(server, ns->name, pool_limit->node_pool);
        pool_limit->storage = NM_NEW(arena, nm_quota_storage);
        pool_limit->storage->host_volumes_mb = (bytes + MIB - 1) / MIB;
    }
}

struct nm_quota_usage *endpoints_quota_usage(const struct server *server,
                                             const struct nm_quota_spec *spec,
                                             struct nm_arena *arena)
{
    const struct nm_quota_limit *limit = quota_limit_of(spec, server_region(server));
    struct store_iter it = store_namespaces_by_quota(server_store(server), spec->name);
    struct nm_quota_usage *usage = NM_NEW(arena, nm_quota_usage);
    const struct quota_use **use = NULL;
    const struct nm_namespace *ns;
    int64_t variables = 0, volumes = 0;
    struct nm_quota_limit *now;
    struct nm_buf key = { 0 };
    size_t n = 0;

    usage->name = nm_arena_str(arena, spec->name);
    usage->create_index = spec->create_index;
    usage->modify_index =
        NM_MAX(spec->modify_index, store_index(server_store(server), STORE_NAMESPACES));
    while ((ns = store_next(&it)) != NULL)
        n++;
    use = nm_arena_get_n(arena, n + 1, sizeof *use);
    n = 0;
    it = store_namespaces_by_quota(server_store(server), spec->name);
    while ((ns = store_next(&it)) != NULL) {
        const struct store_usage *one = store_usage(server_store(server), ns->name);

        use[n++] = &one->use;
        variables += one->variables;
        volumes += one->host_volumes;
        usage->modify_index = NM_MAX(usage->modify_index, one->index);
    }
    usage->used.k =
        NM_GET_N(arena, 1, const char *); /* an empty object instead of null */
    if (!limit)
        return usage;
    now = quota_report_use(limit, use, n, arena);
    now->variables_limit = (variables + MIB - 1) / MIB;
    now->region_limit->storage = NM_NEW(arena, nm_quota_storage);
    now->region_limit->storage->variables_mb = now->variables_limit;
    now->region_limit->storage->host_volumes_mb = (volumes + MIB - 1) / MIB;
    quota_usage_add_pools(server, spec, limit, now->region_limit, arena);
    nm_base64(&key, limit->hash.p, limit->hash.n, false);
    nm_dict_put(arena, &usage->used, nm_arena_str(arena, nm_buf_cstr(&key)), now);
    nm_buf_done(&key);
    return usage;
}

static void quota_usage_watch(struct endpoint_call *call, struct store_watch *watch)
{
    static const enum store_table all[] = { STORE_QUOTAS, STORE_NAMESPACES, STORE_ALLOCS,
                                            STORE_VARIABLES, STORE_HOST_VOLUMES };

    (void)call;
    for (size_t i = 0; i < NM_COUNT(all); i++)
        store_watch_table(watch, all[i]);
}

static int quota_usage_run_get(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_quota_specific_request *in = call->req;
    struct nm_single_quota_usage_response *response = call->resp;
    const struct nm_quota_spec *spec = store_quota(endpoint_store(call), in->name);

    (void)error;
    response->usage =
        spec ? endpoints_quota_usage(call->server, spec, call->arena) : NULL;
    if (spec)
        endpoint_set_index(call, response->usage->modify_index);
    else
        endpoint_set_index_from_one(call, STORE_QUOTAS);
    return 0;
}

static void quota_usage_get(struct endpoint_call *call)
{
    struct nm_single_quota_usage_response *response = call->resp;

    endpoint_read(call, &response->meta, quota_usage_watch, quota_usage_run_get);
}

static const void *quota_usage_get_filter_row(struct endpoint_page *page, const void *row)
{
    return endpoints_quota_usage(page->call->server, row, page->call->arena);
}

static void quota_usage_add_to_list(struct endpoint_page *page, const void *row)
{
    struct nm_quota_usage_list_response *response = page->call->resp;
    struct nm_quota_usage *usage =
        endpoints_quota_usage(page->call->server, row, page->call->arena);

    endpoint_set_index(page->call, usage->modify_index);
    nm_list_push(page->call->arena, &response->usages, usage);
}

static bool quota_is_listed(struct endpoint_page *page, const void *row)
{
    return endpoint_may_quota(page->call, ((const struct nm_quota_spec *)row)->name);
}

static int quota_usage_run_list(struct endpoint_call *call, struct nm_error *error)
{
    struct nm_quota_usage_list_response *response = call->resp;
    struct endpoint_page page = {
        .call = call,
        .it = store_quotas(endpoint_store(call), call->options->prefix),
        .schema = &nm_quota_usage_schema,
        .keep = quota_is_listed,
        .seen = quota_usage_get_filter_row,
        .add = quota_usage_add_to_list,
    };

    response->usages = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    endpoint_set_index_from_one(call, STORE_QUOTAS);
    return endpoint_page_run(&page, error);
}

static void quota_usage_list(struct endpoint_call *call)
{
    struct nm_quota_usage_list_response *response = call->resp;

    endpoint_read(call, &response->meta, quota_usage_watch, quota_usage_run_list);
}

/* ---- writes ------------------------------------------------------------------------ */
/* Sets the count to 1 for devices that have no count, as in a job. */
static void devices_set_default_count(const nm_list *devices)
{
    for (uint32_t i = 0; i < devices->n; i++) {
        struct nm_requested_device *device = devices->v[i];

        if (!NM_HAS(nm_requested_device, device, count))
            device->count = 1;
    }
}

static void quota_set_defaults_and_hash(struct nm_arena *arena,
                                        struct nm_quota_spec *spec)
{
    nomad_strings all = { 0 };

    nm_strings_push(arena, &all, nm_s(spec->name));
    nm_strings_push(arena, &all, nm_s(spec->description));
    for (uint32_t i = 0; i < spec->limits.n; i++) {
        struct nm_quota_limit *limit = spec->limits.v[i];
        struct nm_buf text = { 0 };
        nomad_strings one = { 0 };

        if (!limit->region_limit)
            limit->region_limit = NM_NEW(arena, nm_quota_resources);
        if (limit->region_limit->storage && limit->region_limit->storage->variables_mb)
            limit->variables_limit = limit->region_limit->storage->variables_mb;
        devices_set_default_count(&limit->region_limit->devices);
        for (uint32_t k = 0; k < limit->region_limit->node_pools.n; k++)
            devices_set_default_count(
                &NM_AT(nm_node_pool_limit, limit->region_limit->node_pools, k)->devices);
        limit->hash = (nm_bytes){ 0 };
        nm_json_encode(&nm_quota_limit_schema, limit, NM_JSON_FULL, &text);
        nm_strings_push(arena, &one, nm_arena_str(arena, nm_buf_cstr(&text)));
        nm_strings_push(arena, &all, one.v[0]);
        limit->hash = endpoint_hash_texts(arena, &one);
        nm_buf_done(&text);
    }
    spec->hash = endpoint_hash_texts(arena, &all);
}

static void quota_upsert(struct endpoint_call *call)
{
    const struct nm_quota_upsert_request *in = call->req;
    struct nm_quota_upsert_request *req =
        NM_COPY(call->arena, nm_quota_upsert_request, in);
    struct nm_error error = { 0 };

    if (in->quotas.n == 0) {
        endpoint_fail_http(call, 400, "must specify at least one quota");
        return;
    }
    for (uint32_t i = 0; i < req->quotas.n; i++) {
        if (quota_validate(req->quotas.v[i], call->arena, &error) < 0) {
            endpoint_fail(call, &error);
            return;
        }
        quota_set_defaults_and_hash(call->arena, req->quotas.v[i]);
    }
    endpoint_propose(call, FSM_quotas_upsert, req, endpoint_reply_index);
}

static void quota_delete(struct endpoint_call *call)
{
    const struct nm_quota_delete_request *in = call->req;

    if (in->names.n == 0)
        endpoint_fail_http(call, 400, "must specify at least one quota to delete");
    else
        endpoint_propose(call, FSM_quotas_delete, in, endpoint_reply_index);
}

/* ---- limits for other methods ------------------------------------------------------ */
static const struct nm_quota_limit *
namespace_get_quota_limit(const struct endpoint_call *call, const char *ns,
                          const char **ret_quota)
{
    const struct nm_namespace *namespace = store_namespace(endpoint_store(call), ns);
    const struct nm_quota_spec *spec =
        namespace && !nm_empty(namespace->quota)
            ? store_quota(endpoint_store(call), namespace->quota)
            : NULL;

    *ret_quota = spec ? spec->name : NULL;
    return spec ? quota_limit_of(spec, server_region(call->server)) : NULL;
}

int64_t endpoint_get_variables_limit(const struct endpoint_call *call, const char *ns)
{
    const char *name;
    const struct nm_quota_limit *limit = namespace_get_quota_limit(call, ns, &name);

    return limit ? quota_variables_limit(limit) : 0;
}

int endpoint_check_volume_abandonment(const struct endpoint_call *call,
                                      const struct nm_host_volume *volume,
                                      struct nm_error *error)
{
    const char *name, *pool = endpoint_volume_pool(call->server, volume);
    const struct nm_quota_limit *limit =
        namespace_get_quota_limit(call, volume->namespace, &name);

    if (!limit || nm_empty(volume->plugin_id) ||
        !store_node(endpoint_store(call), volume->node_id) ||
        !(quota_host_volumes_limit(limit, NULL) ||
          quota_host_volumes_limit(limit, pool)) ||
        acl_allows_area(call->caller.acl, ACL_QUOTA, ACL_WRITE))
        return 0;
    return nm_fail_http(
        error, 400,
        "the node has not deleted volume \"%s\", so it still counts toward "
        "quota \"%s\"; try again when the node and its plugin work, or "
        "use -force with a token that can write quotas",
        volume->name, name);
}

/* Returns true if a plugin would choose the size after the quota has been checked. */
static bool volume_has_open_size(const struct endpoint_call *call,
                                 const struct nm_host_volume *volume)
{
    return call->rpc->method->id == RPC_host_volume_create &&
           volume->requested_capacity_max_bytes <= 0 &&
           !nm_streq(volume->plugin_id, "mkdir");
}

int endpoint_check_volume_quota(const struct endpoint_call *call,
                                const struct nm_host_volume *volume, int64_t more,
                                int64_t (*coming)(const struct endpoint_call *call,
                                                  const char *ns, const char *pool),
                                struct nm_error *error)
{
    const char *name, *pools[] = { NULL, endpoint_volume_pool(call->server, volume) };
    const struct nm_quota_limit *quota_limit =
        namespace_get_quota_limit(call, volume->namespace, &name);

    for (size_t i = 0; quota_limit && i < NM_COUNT(pools); i++) {
        const char *pool = pools[i];
        int64_t limit = quota_host_volumes_limit(quota_limit, pool), have = 0;
        struct store_iter it = store_namespaces_by_quota(endpoint_store(call), name);
        const struct nm_namespace *namespace;

        if (!limit)
            continue;
        if (limit < 0)
            return nm_fail_http(error, 400,
                                "quota \"%s\" does not allow host "
                                "volumes%s%s",
                                name, pool ? " in node pool " : "", nm_s(pool));
        if (volume_has_open_size(call, volume))
            return nm_fail_http(error, 400,
                                "quota \"%s\" limits the size of host volumes: set "
                                "capacity_max",
                                name);
        while ((namespace = store_next(&it)) != NULL)
            have += namespace_get_volume_bytes(call->server, namespace->name, pool) +
                    coming(call, namespace->name, pool);
        if (more > 0 && have + more > limit)
            return nm_fail_http(
                error, 400,
                "the volume exceeds quota \"%s\"%s%s: the volumes would use %lld of %lld "
                "MiB (nomad quota status %s)",
                name, pool ? " in node pool " : "", nm_s(pool),
                (long long)((have + more + MIB - 1) / MIB), (long long)(limit / MIB),
                name);
    }
    return 0;
}

void rpc_quota_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_quota_list, quota_list },         { RPC_quota_get, quota_get },
        { RPC_quota_upsert, quota_upsert },     { RPC_quota_delete, quota_delete },
        { RPC_quota_usages, quota_usage_list }, { RPC_quota_usage, quota_usage_get },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
}
