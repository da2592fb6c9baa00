/* SPDX-License-Identifier: Apache-2.0 */
/* Methods Namespace.* and NodePool.*: list, read, write and delete namespaces and node
 * pools. Texts and status codes match recorded answers of Nomad. */
#include <ctype.h>

#include "base/text/strings.h"
#include "endpoints/job/job.h"
#include "jobspec/jobspec.h"

#define DESCRIPTION_MAX 256
#define INGRESS_PATTERNS_MAX 256
#define IDENTITY_TTL (24 * NM_HOUR)

/* ---- hashes of objects ------------------------------------------------------------- */

static void digest_add_text(struct nm_digest_ctx *digest, const char *text)
{
    nm_digest_add(digest, nm_s(text), strlen(nm_s(text)));
}

static void digest_add_strings(struct nm_digest_ctx *digest, const nomad_strings *strings)
{
    for (uint32_t i = 0; i < strings->n; i++)
        digest_add_text(digest, strings->v[i]);
}

static int map_key_compare(const void *left, const void *right)
{
    return strcmp(**(const char *const *const *)left,
                  **(const char *const *const *)right);
}

/* Adds the keys in order, each with its value. */
static void digest_add_map(struct nm_digest_ctx *digest, struct nm_arena *arena,
                           const nomad_map *map)
{
    const char ***at = NM_GET_N(arena, map->n + 1, const char **);

    for (uint32_t i = 0; i < map->n; i++)
        at[i] = &map->k[i];
    qsort(at, map->n, sizeof *at, map_key_compare);
    for (uint32_t i = 0; i < map->n; i++) {
        digest_add_text(digest, *at[i]);
        digest_add_text(digest, map->v[at[i] - map->k]);
    }
}

static nm_bytes digest_finish(struct nm_digest_ctx *digest, struct nm_arena *arena)
{
    uint8_t sum[64];
    size_t n = nm_digest_end(digest, sum);

    return (nm_bytes){ (uint32_t)n, nm_arena_mem(arena, sum, n) };
}

static void namespace_set_hash(struct nm_arena *arena, struct nm_namespace *namespace)
{
    const struct namespace_choice choices[] = {
        NAMESPACE_CHOICE(namespace->node_pool_configuration),
        NAMESPACE_CHOICE(namespace->vault_configuration),
        NAMESPACE_CHOICE(namespace->consul_configuration),
    };
    struct nm_digest_ctx *digest = nm_digest_new(NM_BLAKE2B_256);

    digest_add_text(digest, namespace->name);
    digest_add_text(digest, namespace->description);
    digest_add_text(digest, namespace->quota);
    if (namespace->capabilities) {
        digest_add_strings(digest, &namespace->capabilities->enabled_task_drivers);
        digest_add_strings(digest, &namespace->capabilities->disabled_task_drivers);
        digest_add_strings(digest, &namespace->capabilities->enabled_network_modes);
        digest_add_strings(digest, &namespace->capabilities->disabled_network_modes);
    }
    for (size_t i = 0; i < NM_COUNT(choices); i++) {
        digest_add_text(digest, choices[i].default_);
        digest_add_strings(digest, &choices[i].allowed);
        digest_add_strings(digest, &choices[i].denied);
    }
    digest_add_map(digest, arena, &namespace->meta);
    digest_add_map(digest, arena, &namespace->required_extra_claims);
    digest_add_map(digest, arena, &namespace->optional_extra_claims);
    if (namespace->ingress_configuration) {
        /* Add separators, so that different lists get different hashes: regions replicate
         * a change only if the hash differs. */
        for (uint32_t i = 0; i < namespace->ingress_configuration->hosts.n; i++) {
            digest_add_text(digest, namespace->ingress_configuration->hosts.v[i]);
            digest_add_text(digest, ",");
        }
        digest_add_text(digest, namespace->ingress_configuration->proxy_namespace);
        for (uint32_t i = 0; i < namespace->ingress_configuration->tcp_ports.n; i++)
            digest_add_text(
                digest, nm_arena_printf(
                            arena, ":%lld",
                            (long long)namespace->ingress_configuration->tcp_ports.v[i]));
    }
    namespace->hash = digest_finish(digest, arena);
}

static void digest_add_flag(struct nm_digest_ctx *digest, bool known, bool on)
{
    digest_add_text(digest, !known ? "" : on ? "true" : "false");
}

static void node_pool_set_hash(struct nm_arena *arena, struct nm_node_pool *pool)
{
    const struct nm_node_pool_scheduler_configuration *own =
        pool->scheduler_configuration;
    struct nm_digest_ctx *digest = nm_digest_new(NM_BLAKE2B_256);
    char ttl[40];

    nm_duration_text(pool->node_identity_ttl.ns, ttl);
    digest_add_text(digest, pool->name);
    digest_add_text(digest, pool->description);
    digest_add_text(digest, ttl);
    if (own) {
        digest_add_text(digest, own->scheduler_algorithm);
        digest_add_flag(digest,
                        NM_HAS(nm_node_pool_scheduler_configuration, own,
                               memory_oversubscription_enabled),
                        own->memory_oversubscription_enabled);
    }
    digest_add_map(digest, arena, &pool->meta);
    pool->hash = digest_finish(digest, arena);
}

/* ---- namespaces: reads ------------------------------------------------------------- */

static void namespace_watch_list(struct endpoint_call *call, struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_NAMESPACES);
}

static int namespace_run_list(struct endpoint_call *call, struct nm_error *error)
{
    struct nm_namespace_list_response *response = call->resp;
    struct store_iter it = store_namespaces(endpoint_store(call), call->options->prefix);
    const void *row;

    (void)error;
    response->namespaces = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    while ((row = store_next(&it)) != NULL)
        if (endpoint_may_see_row(call, &nm_namespace_schema, row))
            nm_list_push(call->arena, &response->namespaces, endpoint_keep(call, row));
    endpoint_set_index_of_table(call, STORE_NAMESPACES);
    return 0;
}

static void namespace_list(struct endpoint_call *call)
{
    struct nm_namespace_list_response *response = call->resp;

    endpoint_read(call, &response->meta, namespace_watch_list, namespace_run_list);
}

static void namespace_watch_get(struct endpoint_call *call, struct store_watch *watch)
{
    const struct nm_namespace_specific_request *in = call->req;

    store_watch_key(watch, STORE_BY_NAMESPACES, in->name, NULL);
}

static int namespace_run_get(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_namespace_specific_request *in = call->req;
    struct nm_single_namespace_response *response = call->resp;

    (void)error;
    response->namespace =
        endpoint_keep(call, store_namespace(endpoint_store(call), in->name));
    if (response->namespace)
        endpoint_set_index(call, response->namespace->modify_index);
    else
        endpoint_set_index_of_table(call, STORE_NAMESPACES);
    return 0;
}

static void namespace_get(struct endpoint_call *call)
{
    struct nm_single_namespace_response *response = call->resp;

    endpoint_read(call, &response->meta, namespace_watch_get, namespace_run_get);
}

/* ---- namespaces: writes ------------------------------------------------------------ */

/* Returns the name of another namespace with the same ingress host pattern, or NULL. */
static const char *ingress_pattern_find_user(const struct store *store, const char *ns,
                                             const char *pattern)
{
    struct store_iter it = store_namespaces(store, NULL);
    const struct nm_namespace *namespace;

    while ((namespace = store_next(&it)) != NULL)
        if (namespace->ingress_configuration && !nm_streq(namespace->name, ns) &&
            nm_strings_has(&namespace->ingress_configuration->hosts, pattern))
            return namespace->name;
    return NULL;
}

static const char *namespace_find_tcp_ports_fault(struct endpoint_call *call,
                                                  const struct nm_namespace *namespace)
{
    const nm_ints *ports = &namespace->ingress_configuration->tcp_ports;

    if (ports->n && !server_all_speak(call->server, SERVER_SPEAKS_INGRESS_FEATURES))
        return "a server of this region does not support tcp_ports; upgrade all servers "
               "first";
    if (ports->n > INGRESS_PATTERNS_MAX)
        return nm_arena_printf(call->arena,
                               "ingress: more than %d tcp_ports; use several namespaces",
                               INGRESS_PATTERNS_MAX);
    for (uint32_t i = 0; i < ports->n; i++) {
        const char *other = ingress_find_port_assignee(call->server, ports->v[i]);

        if (ports->v[i] < 1 || ports->v[i] > UINT16_MAX)
            return "ingress: tcp_ports must be between 1 and 65535";
        if (other && !nm_streq(other, namespace->name))
            return nm_arena_printf(call->arena,
                                   "ingress: the TCP port %lld is assigned to the "
                                   "namespace \"%s\"; remove it there first",
                                   (long long)ports->v[i], other);
    }
    return NULL;
}

/* Returns what is wrong with the ingress block of a namespace, or NULL. */
static const char *namespace_find_ingress_fault(struct endpoint_call *call,
                                                const struct nm_namespace *namespace)
{
    const struct nm_namespace_ingress_configuration *ingress =
        namespace->ingress_configuration;

    if (!ingress)
        return NULL;
    if (!server_all_speak(call->server, SERVER_SPEAKS_INGRESS))
        return "a server of this region does not support ingress; upgrade all servers "
               "first";
    if (!nm_empty(ingress->proxy_namespace) &&
        !jobspec_name_is_valid(ingress->proxy_namespace, "-"))
        return "ingress: proxy_namespace must be the name of one namespace";
    if (!nm_empty(ingress->proxy_namespace) &&
        !nm_streq(ingress->proxy_namespace, namespace->name) &&
        !store_namespace(endpoint_store(call), ingress->proxy_namespace))
        return nm_arena_printf(call->arena,
                               "ingress: the proxy_namespace \"%s\" does not exist; "
                               "create it first with 'nomad namespace apply'",
                               ingress->proxy_namespace);
    if (ingress->hosts.n > INGRESS_PATTERNS_MAX)
        return nm_arena_printf(call->arena,
                               "ingress: more than %d hosts; use \"*.DOMAIN\"",
                               INGRESS_PATTERNS_MAX);
    for (uint32_t i = 0; i < ingress->hosts.n; i++) {
        const char *pattern = nm_s(ingress->hosts.v[i]), *other;

        if (!jobspec_ingress_pattern_is_valid(pattern))
            return nm_arena_printf(call->arena,
                                   "ingress: the host %s is not valid; write a name in "
                                   "lowercase, or \"*.DOMAIN\"",
                                   nm_quoted(call->arena, pattern));
        other = ingress_pattern_find_user(endpoint_store(call), namespace->name, pattern);
        if (other)
            return nm_arena_printf(call->arena,
                                   "ingress: the host \"%s\" is assigned to the "
                                   "namespace \"%s\"; remove it there first",
                                   pattern, other);
    }
    return namespace_find_tcp_ports_fault(call, namespace);
}

/* Returns an existing name that differs from a new one only in case, or NULL. Both
 * namespaces would get the same DNS names, and certificates for them. */
static const char *namespace_find_similar(const struct store *store, const char *name)
{
    struct store_iter it = store_namespaces(store, NULL);
    const struct nm_namespace *other;

    if (store_namespace(store, name))
        return NULL;
    while ((other = store_next(&it)) != NULL)
        if (strcasecmp(other->name, name) == 0)
            return other->name;
    return NULL;
}

static int namespace_validate(struct endpoint_call *call,
                              const struct nm_namespace *namespace,
                              struct nm_error *error)
{
    const char *similar = namespace_find_similar(endpoint_store(call), namespace->name);
    const char *ingress_fault = namespace_find_ingress_fault(call, namespace);
    struct nm_arena *arena = call->arena;
    const struct {
        const char *block;
        struct namespace_choice choice;
    } rows[] = { { "node_pool_config",
                   NAMESPACE_CHOICE(namespace->node_pool_configuration) },
                 { "vault", NAMESPACE_CHOICE(namespace->vault_configuration) },
                 { "consul", NAMESPACE_CHOICE(namespace->consul_configuration) } };
    nomad_strings invalid = { 0 };

    if (!jobspec_name_is_valid(namespace->name, "-"))
        nm_strings_push(arena, &invalid,
                        nm_arena_printf(arena,
                                        "invalid name \"%s\". Must match regex "
                                        "^[a-zA-Z0-9-]{1,128}$",
                                        namespace->name));
    if (strlen(namespace->description) > DESCRIPTION_MAX)
        nm_strings_push(
            arena, &invalid,
            nm_arena_printf(arena, "description longer than %d", DESCRIPTION_MAX));
    for (size_t i = 0; i < NM_COUNT(rows); i++)
        if (rows[i].choice.allowed.n && rows[i].choice.denied.n)
            nm_strings_push(arena, &invalid,
                            nm_arena_printf(arena,
                                            "%s can have allowed or denied, not both",
                                            rows[i].block));
    endpoints_check_claims(arena, "required_extra_claims",
                           &namespace->required_extra_claims, false, &invalid);
    endpoints_check_claims(arena, "optional_extra_claims",
                           &namespace->optional_extra_claims, false, &invalid);
    if (similar)
        nm_strings_push(arena, &invalid,
                        nm_arena_printf(arena,
                                        "the name differs from the namespace \"%s\" only "
                                        "in case, which DNS ignores; choose another name",
                                        similar));
    if (ingress_fault)
        nm_strings_push(arena, &invalid, ingress_fault);
    if (invalid.n)
        return nm_fail(error, NM_EVALIDATION, "Invalid namespace \"%s\": %s",
                       namespace->name, nm_multierror(arena, &invalid));
    if (!nm_empty(namespace->quota) &&
        !store_quota(endpoint_store(call), namespace->quota))
        return nm_fail(error, NM_EVALIDATION, "namespace %s using non-existent quota %s",
                       nm_quoted(arena, namespace->name),
                       nm_quoted(arena, namespace->quota));
    return 0;
}

/* Describes each name and port that no other namespace can have. */
static nomad_strings namespace_list_exclusive(struct endpoint_call *call,
                                              const struct nm_namespace *namespace)
{
    const struct nm_namespace_ingress_configuration *ingress =
        namespace->ingress_configuration;
    struct nm_arena *arena = call->arena;
    char *name = nm_arena_str(arena, namespace->name);
    nomad_strings list = { 0 };

    for (char *letter = name; *letter; letter++)
        *letter = (char)tolower((unsigned char)*letter);
    if (!store_namespace(endpoint_store(call), namespace->name))
        nm_strings_push(arena, &list, nm_arena_printf(arena, "DNS name \"%s\"", name));
    for (uint32_t i = 0; ingress && i < ingress->hosts.n; i++)
        nm_strings_push(arena, &list,
                        nm_arena_printf(arena, "host \"%s\"", ingress->hosts.v[i]));
    for (uint32_t i = 0; ingress && i < ingress->tcp_ports.n; i++)
        nm_strings_push(
            arena, &list,
            nm_arena_printf(arena, "TCP port %lld", (long long)ingress->tcp_ports.v[i]));
    return list;
}

/* Validates each namespace of a request against the stored ones and against the others.
 */
static int namespaces_validate(struct endpoint_call *call, const nm_list *namespaces,
                               struct nm_error *error)
{
    _cleanup_(nm_map_freep) struct nm_map *owners = nm_map_new();

    for (uint32_t i = 0; i < namespaces->n; i++) {
        struct nm_namespace *namespace = namespaces->v[i];
        int code = namespace_validate(call, namespace, error);
        nomad_strings exclusive;

        if (code < 0)
            return code;
        exclusive = namespace_list_exclusive(call, namespace);
        for (uint32_t k = 0; k < exclusive.n; k++) {
            const struct nm_namespace *other =
                nm_map_put(owners, exclusive.v[k], namespace);

            if (other && !nm_streq(other->name, namespace->name))
                return nm_fail(error, NM_EVALIDATION,
                               "the namespaces \"%s\" and \"%s\" would share the %s; "
                               "change one of them",
                               other->name, namespace->name, exclusive.v[k]);
        }
    }
    return 0;
}

/* Keeps the stored ingress block if the request has none, because clients for Nomad do
 * not know this block. An empty block removes it. */
static void namespace_keep_ingress(struct endpoint_call *call, struct nm_namespace *ns)
{
    const struct nm_namespace *old = store_namespace(endpoint_store(call), ns->name);
    const struct nm_namespace_ingress_configuration *given = ns->ingress_configuration;

    if (given && !given->hosts.n && !given->tcp_ports.n &&
        nm_empty(given->proxy_namespace))
        ns->ingress_configuration = NULL;
    else if (!given && old && old->ingress_configuration)
        ns->ingress_configuration = NM_COPY(
            call->arena, nm_namespace_ingress_configuration, old->ingress_configuration);
}

static void namespace_upsert(struct endpoint_call *call)
{
    const struct nm_namespace_upsert_request *in = call->req;
    struct nm_namespace_upsert_request *req;
    struct nm_error error = { 0 };

    if (in->namespaces.n == 0) {
        endpoint_fail_http(call, 0, "must specify at least one namespace");
        return;
    }
    if (namespaces_validate(call, &in->namespaces, &error) < 0) {
        endpoint_fail(call, &error);
        return;
    }
    req = NM_COPY(call->arena, nm_namespace_upsert_request, in);
    for (uint32_t i = 0; i < req->namespaces.n; i++) {
        NM_AT(nm_namespace, req->namespaces, i)->id = endpoint_new_uuid(call);
        namespace_keep_ingress(call, req->namespaces.v[i]);
        namespace_set_hash(call->arena, NM_AT(nm_namespace, req->namespaces, i));
    }
    endpoint_propose(call, FSM_namespaces_upsert, req, endpoint_reply_index);
}

/* ---- deletion, only if no region uses the object ----------------------------------- */

static void uses_add(struct endpoint_call *call, enum store_table table, const char *kind,
                     const char *name, nomad_strings *uses)
{
    nomad_strings found = fsm_list_uses(endpoint_store(call), table, name, call->arena);
    struct store_iter volumes =
        store_scan(endpoint_store(call), STORE_BY_HOST_VOLUMES, 1, name, NULL, NULL);

    /* A later namespace of this name would share them with tasks that are still stopping.
     * The state machine lacks this rule, because it replays older entries. */
    if (table == STORE_NAMESPACES && store_next(&volumes))
        nm_strings_push(call->arena, &found, "host volumes associated with it");
    for (uint32_t i = 0; i < found.n; i++)
        nm_strings_push(
            call->arena, uses,
            nm_arena_printf(call->arena, "%s \"%s\" has %s", kind, name, found.v[i]));
}

static void region_add_uses(struct endpoint_call *call,
                            const struct nm_region_use_request *in, nomad_strings *uses)
{
    for (uint32_t i = 0; i < in->namespaces.n; i++)
        uses_add(call, STORE_NAMESPACES, "namespace", in->namespaces.v[i], uses);
    for (uint32_t i = 0; i < in->node_pools.n; i++)
        uses_add(call, STORE_NODE_POOLS, "node pool", in->node_pools.v[i], uses);
}

static void region_get_uses(struct endpoint_call *call)
{
    struct nm_region_use_response *response = call->resp;

    region_add_uses(call, call->req, &response->uses);
    endpoint_reply(call);
}

/* The reasons why a deletion is refused: one line for each use of the object, with the
 * regions in which this use occurs. */
struct usage_report {
    const struct nm_region_use_request *req;
    nomad_strings uses, regions; /* parallel arrays */
    nomad_strings errors;
    enum fsm_command cmd;
};

static void usage_report_add(struct endpoint_call *call, struct usage_report *report,
                             const nomad_strings *uses, const char *region)
{
    for (uint32_t i = 0; i < uses->n; i++) {
        uint32_t k = 0;

        while (k < report->uses.n && strcmp(report->uses.v[k], uses->v[i]))
            k++;
        if (k < report->uses.n) {
            report->regions.v[k] =
                nm_arena_printf(call->arena, "%s %s", report->regions.v[k], region);
            continue;
        }
        nm_strings_push(call->arena, &report->uses, uses->v[i]);
        nm_strings_push(call->arena, &report->regions, region);
    }
}

/* If one of the namespaces has a quota, fails the call and returns true. Deleting the
 * namespace would silently remove the limit. */
static bool namespaces_check_no_quota(struct endpoint_call *call,
                                      const nomad_strings *names)
{
    for (uint32_t i = 0; i < names->n; i++) {
        const struct nm_namespace *namespace =
            store_namespace(endpoint_store(call), names->v[i]);

        if (!namespace || nm_empty(namespace->quota))
            continue;
        endpoint_fail_http(
            call, 400,
            "namespace \"%s\" has the quota \"%s\": remove it first (nomad "
            "namespace apply -quota \"\" %s)",
            namespace->name, namespace->quota, namespace->name);
        return true;
    }
    return false;
}

/* If a remaining namespace has its proxy in one of these, fails the call and returns
 * true. A later namespace with the same name would get its routes and certificates. */
static bool namespaces_check_no_proxy(struct endpoint_call *call,
                                      const nomad_strings *names)
{
    struct store_iter it = store_namespaces(endpoint_store(call), NULL);
    const struct nm_namespace *other;

    while ((other = store_next(&it)) != NULL) {
        const struct nm_namespace_ingress_configuration *ingress =
            other->ingress_configuration;

        if (!ingress || !nm_strings_has(names, nm_s(ingress->proxy_namespace)) ||
            nm_strings_has(names, other->name))
            continue;
        endpoint_fail_http(call, 400,
                           "namespace \"%s\" is the proxy_namespace of \"%s\": change "
                           "that setting first",
                           ingress->proxy_namespace, other->name);
        return true;
    }
    return false;
}

static void deletion_on_uses(struct endpoint_call *call, const struct endpoint_region *v,
                             size_t n)
{
    struct usage_report *report = call->state;
    nomad_strings here = { 0 };

    /* read again, because the state can have changed */
    region_add_uses(call, report->req, &here);
    usage_report_add(call, report, &here, server_region(call->server));
    for (size_t i = 0; i < n; i++) {
        const struct nm_region_use_response *response = v[i].resp;

        if (response)
            usage_report_add(call, report, &response->uses, v[i].name);
        else
            nm_strings_push(call->arena, &report->errors,
                            nm_arena_printf(call->arena, "region \"%s\": %s", v[i].name,
                                            v[i].error.what));
    }
    for (uint32_t i = 0; i < report->uses.n; i++)
        nm_strings_push(call->arena, &report->errors,
                        nm_arena_printf(call->arena, "%s in regions: [%s]",
                                        report->uses.v[i], report->regions.v[i]));
    if (report->errors.n)
        endpoint_fail_http(call, 0, "%s", nm_multierror(call->arena, &report->errors));
    else if (!namespaces_check_no_quota(call, &report->req->namespaces) &&
             !namespaces_check_no_proxy(call, &report->req->namespaces))
        endpoint_propose(call, report->cmd, call->req, endpoint_reply_index);
}

static void deletion_start(struct endpoint_call *call,
                           const struct nm_region_use_request *req, enum fsm_command cmd)
{
    struct usage_report *report = call->state = NM_GET(call->arena, struct usage_report);
    nomad_strings others = { 0 };

    report->req = req;
    report->cmd = cmd;
    endpoint_get_other_regions(call, &others);
    if (others.n)
        endpoint_call_regions(call, &others, RPC_region_uses, req, deletion_on_uses);
    else
        deletion_on_uses(call, NULL, 0);
}

static void namespace_delete(struct endpoint_call *call)
{
    const struct nm_namespace_delete_request *in = call->req;
    struct nm_region_use_request *req = NM_NEW(call->arena, nm_region_use_request);

    if (in->namespaces.n == 0) {
        endpoint_fail_http(call, 0, "must specify at least one namespace to delete");
        return;
    }
    for (uint32_t i = 0; i < in->namespaces.n; i++) {
        const char *name = in->namespaces.v[i];

        if (nm_streq(name, "default")) {
            endpoint_fail_http(call, 0, "can not delete default namespace");
            return;
        }
        if (!store_namespace(endpoint_store(call), name)) {
            endpoint_fail_http(call, 0, "namespace not found");
            return;
        }
    }
    req->namespaces = in->namespaces;
    deletion_start(call, req, FSM_namespaces_delete);
}

/* ---- node pools: reads ------------------------------------------------------------- */

static void node_pool_watch_list(struct endpoint_call *call, struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_NODE_POOLS);
}

static void node_pool_add_to_list(struct endpoint_page *page, const void *row)
{
    struct nm_node_pool_list_response *response = page->call->resp;

    nm_list_push(page->call->arena, &response->node_pools,
                 endpoint_keep(page->call, row));
}

static int node_pool_run_list(struct endpoint_call *call, struct nm_error *error)
{
    struct nm_node_pool_list_response *response = call->resp;
    struct endpoint_page page = {
        .call = call,
        .it = store_node_pools(endpoint_store(call), call->options->prefix),
        .schema = &nm_node_pool_schema,
        .add = node_pool_add_to_list,
    };

    response->node_pools = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    endpoint_set_index_of_table(call, STORE_NODE_POOLS);
    return endpoint_page_run(&page, error);
}

static void node_pool_list(struct endpoint_call *call)
{
    struct nm_node_pool_list_response *response = call->resp;

    endpoint_read(call, &response->meta, node_pool_watch_list, node_pool_run_list);
}

static void node_pool_watch_get(struct endpoint_call *call, struct store_watch *watch)
{
    const struct nm_node_pool_specific_request *in = call->req;

    store_watch_key(watch, STORE_BY_NODE_POOLS, in->name, NULL);
}

static int node_pool_run_get(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_node_pool_specific_request *in = call->req;
    struct nm_single_node_pool_response *response = call->resp;

    (void)error;
    response->node_pool =
        endpoint_keep(call, store_node_pool(endpoint_store(call), in->name));
    if (response->node_pool)
        endpoint_set_index(call, response->node_pool->modify_index);
    else
        endpoint_set_index_of_table(call, STORE_NODE_POOLS);
    return 0;
}

static void node_pool_get(struct endpoint_call *call)
{
    struct nm_single_node_pool_response *response = call->resp;

    endpoint_read(call, &response->meta, node_pool_watch_get, node_pool_run_get);
}

/* ---- node pools: their nodes and jobs ---------------------------------------------- */

static void pool_nodes_add(struct endpoint_page *page, const void *row)
{
    const struct nm_node_pool_nodes_request *in = page->call->req;
    struct nm_node_pool_nodes_response *response = page->call->resp;

    nm_list_push(page->call->arena, &response->nodes,
                 endpoint_node_stub(page->call, row, in->fields && in->fields->resources,
                                    in->fields && in->fields->os));
}

static bool node_is_in_pool(struct endpoint_page *page, const void *row)
{
    const struct nm_node_pool_nodes_request *in = page->call->req;

    return nm_streq(in->name, "all") ||
           nm_streq(((const struct nm_node *)row)->node_pool, in->name);
}

static int pool_nodes_run(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_node_pool_nodes_request *in = call->req;
    struct nm_node_pool_nodes_response *response = call->resp;
    struct endpoint_page page = {
        .call = call,
        .it = store_nodes(endpoint_store(call), NULL),
        .schema = &nm_node_schema,
        .keep = node_is_in_pool,
        .add = pool_nodes_add,
    };

    response->nodes = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    if (!store_node_pool(endpoint_store(call), in->name))
        return 0;
    endpoint_set_index_of_table(call, STORE_NODES);
    return endpoint_page_run(&page, error);
}

static void pool_nodes_watch(struct endpoint_call *call, struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_NODES);
}

static void pool_nodes_list(struct endpoint_call *call)
{
    struct nm_node_pool_nodes_response *response = call->resp;

    endpoint_read(call, &response->meta, pool_nodes_watch, pool_nodes_run);
}

static void pool_jobs_add(struct endpoint_page *page, const void *row)
{
    const struct nm_node_pool_jobs_request *in = page->call->req;
    struct nm_node_pool_jobs_response *response = page->call->resp;

    nm_list_push(page->call->arena, &response->jobs,
                 endpoint_job_stub(page->call, row, in->fields && in->fields->meta));
}

static bool job_uses_pool(struct endpoint_page *page, const void *row)
{
    const struct nm_node_pool_jobs_request *in = page->call->req;

    return nm_streq(((const struct nm_job *)row)->node_pool, in->name);
}

static int pool_jobs_run(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_node_pool_jobs_request *in = call->req;
    struct nm_node_pool_jobs_response *response = call->resp;
    struct endpoint_page page = {
        .call = call,
        .it = store_jobs(endpoint_store(call), endpoint_ns(call), NULL),
        .schema = &nm_job_schema,
        .keep = job_uses_pool,
        .add = pool_jobs_add,
    };

    response->jobs = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    if (!store_node_pool(endpoint_store(call), in->name))
        return 0;
    endpoint_set_index_of_table(call, STORE_JOBS);
    endpoint_set_index_of_table(call, STORE_JOB_SUMMARIES);
    return endpoint_page_run(&page, error);
}

static void pool_jobs_watch(struct endpoint_call *call, struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_JOBS);
    store_watch_table(watch, STORE_JOB_SUMMARIES);
}

static void pool_jobs_list(struct endpoint_call *call)
{
    struct nm_node_pool_jobs_response *response = call->resp;

    endpoint_read(call, &response->meta, pool_jobs_watch, pool_jobs_run);
}

/* ---- node pools: writes ------------------------------------------------------------ */

static int node_pool_validate(struct nm_arena *arena, const struct nm_node_pool *pool,
                              struct nm_error *error)
{
    const char *algorithm = pool->scheduler_configuration
                                ? pool->scheduler_configuration->scheduler_algorithm
                                : NULL;
    nomad_strings invalid = { 0 };

    if (!jobspec_name_is_valid(pool->name, "-_"))
        nm_strings_push(arena, &invalid,
                        nm_arena_printf(arena,
                                        "invalid name %s, must match regex "
                                        "^[a-zA-Z0-9-_]{1,128}$",
                                        nm_quoted(arena, pool->name)));
    if (strlen(pool->description) > DESCRIPTION_MAX)
        nm_strings_push(
            arena, &invalid,
            nm_arena_printf(arena, "description longer than %d", DESCRIPTION_MAX));
    if (invalid.n)
        return nm_fail_http(error, 400, "invalid node pool %s: %s",
                            nm_quoted(arena, pool->name), nm_multierror(arena, &invalid));
    if (nm_streq(pool->name, "all") || nm_streq(pool->name, "default"))
        return nm_fail_http(error, 400, "modifying node pool \"%s\" is not allowed",
                            pool->name);
    if (algorithm && !nm_empty(algorithm) && !nm_streq(algorithm, "binpack") &&
        !nm_streq(algorithm, "spread"))
        return nm_fail_http(error, 400,
                            "invalid node pool %s: invalid scheduler algorithm: %s",
                            nm_quoted(arena, pool->name), algorithm);
    return 0;
}

static void node_pool_upsert(struct endpoint_call *call)
{
    const struct nm_node_pool_upsert_request *in = call->req;
    struct nm_node_pool_upsert_request *req;
    struct nm_error error = { 0 };

    if (in->node_pools.n == 0) {
        endpoint_fail_http(call, 400, "must specify at least one node pool");
        return;
    }
    for (uint32_t i = 0; i < in->node_pools.n; i++) {
        if (node_pool_validate(call->arena, NM_AT(nm_node_pool, in->node_pools, i),
                               &error) < 0) {
            endpoint_fail(call, &error);
            return;
        }
    }
    req = NM_COPY(call->arena, nm_node_pool_upsert_request, in);
    for (uint32_t i = 0; i < req->node_pools.n; i++) {
        struct nm_node_pool *pool = req->node_pools.v[i];

        if (pool->node_identity_ttl.ns <= 0)
            pool->node_identity_ttl.ns = IDENTITY_TTL;
        node_pool_set_hash(call->arena, pool);
    }
    endpoint_propose(call, FSM_node_pools_upsert, req, endpoint_reply_index);
}

static void node_pool_delete(struct endpoint_call *call)
{
    const struct nm_node_pool_delete_request *in = call->req;
    struct nm_region_use_request *req = NM_NEW(call->arena, nm_region_use_request);

    if (in->names.n == 0) {
        endpoint_fail_http(call, 400, "must specify at least one node pool to delete");
        return;
    }
    for (uint32_t i = 0; i < in->names.n; i++) {
        const char *name = in->names.v[i];
        nomad_strings uses =
            fsm_list_uses(endpoint_store(call), STORE_NODE_POOLS, name, call->arena);

        if (!uses.n && (nm_streq(name, "all") || nm_streq(name, "default"))) {
            endpoint_fail_http(call, 0, "deleting node pool \"%s\" is not allowed", name);
            return;
        }
    }
    req->node_pools = in->names;
    deletion_start(call, req, FSM_node_pools_delete);
}

void rpc_namespace_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_namespace_list, namespace_list },
        { RPC_namespace_get, namespace_get },
        { RPC_namespace_upsert, namespace_upsert },
        { RPC_namespace_delete, namespace_delete },
        { RPC_region_uses, region_get_uses },
        { RPC_node_pool_list, node_pool_list },
        { RPC_node_pool_get, node_pool_get },
        { RPC_node_pool_upsert, node_pool_upsert },
        { RPC_node_pool_delete, node_pool_delete },
        { RPC_node_pool_list_nodes, pool_nodes_list },
        { RPC_node_pool_list_jobs, pool_jobs_list },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
}
