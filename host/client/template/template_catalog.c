/* SPDX-License-Identifier: Apache-2.0 */
/* Chooses the catalog for the lookup of a template, and reads from it:
 *
 *     the built-in catalog    a blocking query to the servers
 *     a discovery plugin      `ask`, which returns the result or describes a request */
#include "client/template/template_catalog.h"

#include "base/text/strings.h"
#include "base/text/url.h"
#include "client/services/hook_catalog.h"
#include "client/state/share.h"
#include "client/template/described_request.h"
#include "client/state/server_read.h"
#include "client/template/template_hook.h"
#include "jobspec/jobspec.h"
#include "jobspec/providers/task_catalog.h"
#include "plugin/facts.h"

#define LOOKUP_WAIT_NS (60 * NM_SECOND)
/* Thousands of requests can wait for a change, and receive their answers at once. A
 * larger answer is therefore requested again, with SHARE_LARGE_ANSWER and no wait. */
#define SMALL_ANSWER_BYTES_MAX (64u << 10)
#define LARGE_ANSWER_BYTES_MAX (32u << 20)

struct template_lookup {
    struct nm_arena *arena; /* owns this struct and the result */
    struct task_runner *task;
    struct nomad_query query;
    const char *catalog;
    struct plugin *plugin;
    const char *expired_text; /* from the description of the request */
    uint64_t credential_hash; /* identifies the credential of the request */
    struct share_ticket ticket;
    bool is_large;
    /* At most one of these three is in progress. */
    struct server_read *read;
    struct catalog_call *plugin_call;
    struct net_transfer *transfer;
    template_lookup_cb *done;
    void *arg;
};

/* ---- results ----------------------------------------------------------------------- */
static struct nm_value *strings_to_value(struct nm_arena *arena,
                                         const nomad_strings *strings)
{
    struct nm_value *value = nm_value_list(arena);

    for (uint32_t i = 0; i < strings->n; i++)
        nm_value_add(arena, value, nm_value_str(arena, strings->v[i]));
    return value;
}

static struct nm_value *map_to_value(struct nm_arena *arena, const nomad_map *map)
{
    struct nm_value *value = nm_value_map(arena);

    for (uint32_t i = 0; i < map->n; i++)
        nm_value_put(arena, value, map->k[i], nm_value_str(arena, map->v[i]));
    return value;
}

struct nm_value *template_catalog_value(struct nm_arena *arena,
                                        const struct catalog_found *found)
{
    static const char *const words[] = { [NOMAD_PASSING] = "passing",
                                         [NOMAD_WARNING] = "warning",
                                         [NOMAD_CRITICAL] = "critical" };
    struct nm_value *all = nm_value_list(arena);

    for (uint32_t i = 0; i < found->services_n; i++) {
        const struct nomad_service *service = found->services[i];
        struct nm_value *entry = nm_value_map(arena), *node = nm_value_map(arena),
                        *value = nm_value_map(arena), *checks = nm_value_list(arena),
                        *check = nm_value_map(arena);
        size_t status = service->status > 0 && (size_t)service->status < NM_COUNT(words)
                            ? (size_t)service->status
                            : NOMAD_PASSING;

        nm_value_put(arena, value, "ID", nm_value_str(arena, nm_s(service->id)));
        nm_value_put(arena, value, "Service", nm_value_str(arena, nm_s(service->name)));
        nm_value_put(arena, value, "Address",
                     nm_value_str(arena, nm_s(service->address)));
        nm_value_put(arena, value, "Port", nm_value_int(arena, service->port));
        nm_value_put(arena, value, "Tags", strings_to_value(arena, &service->tags));
        nm_value_put(arena, value, "Meta", map_to_value(arena, &service->meta));
        nm_value_put(arena, check, "Status", nm_value_str(arena, words[status]));
        nm_value_add(arena, checks, check);
        nm_value_put(arena, node, "Node", nm_value_str(arena, ""));
        nm_value_put(arena, entry, "Node", node);
        nm_value_put(arena, entry, "Service", value);
        nm_value_put(arena, entry, "Checks", checks);
        nm_value_add(arena, all, entry);
    }
    return all;
}

static void lookup_finish(struct template_lookup *lookup, struct nm_value *value,
                          uint64_t index)
{
    share_release(&lookup->ticket);
    lookup->done(NULL, lookup->arena, value, index, lookup->arg);
}

static void lookup_fail(struct template_lookup *lookup, const struct nm_error *error)
{
    share_release(&lookup->ticket);
    lookup->done(error, NULL, NULL, 0, lookup->arg);
    nm_arena_free(lookup->arena);
}

/* ---- the built-in catalog ---------------------------------------------------------- */
static nomad_strings tags_without_health(struct nm_arena *arena,
                                         const nomad_strings *tags)
{
    nomad_strings result = { 0 };

    for (uint32_t i = 0; i < tags->n; i++)
        if (!nm_streq(tags->v[i], NM_UNHEALTHY_TAG))
            nm_strings_push(arena, &result, tags->v[i]);
    return result;
}

static void lookup_on_instances(const struct nm_error *error, void *answer, void *arg)
{
    const struct nm_service_registration_by_name_response *response = answer;
    struct template_lookup *lookup = arg;
    struct catalog_found found = { 0 };
    const struct nomad_service **services;
    /* The watch keeps the lookup's arena, which counts toward the job's limit. */
    _cleanup_(nm_arena_freep) struct nm_arena *scratch = nm_arena_new();

    if (error) {
        lookup_fail(lookup, error);
        return;
    }
    services = NM_GET_N(scratch, response->services.n + 1, const struct nomad_service *);
    found.services = services;
    for (uint32_t i = 0; i < response->services.n; i++) {
        const struct nm_service_registration *instance = response->services.v[i];
        struct nomad_service *service = NM_GET(scratch, struct nomad_service);

        service->id = instance->id;
        service->name = instance->service_name;
        service->address = instance->address;
        service->port = instance->port;
        service->tags = tags_without_health(scratch, &instance->tags);
        service->status =
            service->tags.n == instance->tags.n ? NOMAD_PASSING : NOMAD_CRITICAL;
        if (!*lookup->query.tag ||
            nm_is_one_of(lookup->query.tag, service->tags.v, service->tags.n))
            services[found.services_n++] = service;
    }
    lookup_finish(lookup, template_catalog_value(lookup->arena, &found),
                  response->meta.index);
}

static void lookup_on_names(const struct nm_error *error, void *answer, void *arg)
{
    const struct nm_service_registration_list_response *response = answer;
    struct template_lookup *lookup = arg;
    struct nm_value *names = nm_value_map(lookup->arena);

    if (error) {
        lookup_fail(lookup, error);
        return;
    }
    for (uint32_t i = 0; i < response->services.n; i++) {
        const struct nm_service_registration_list_stub *namespace =
            response->services.v[i];

        for (uint32_t k = 0; k < namespace->services.n; k++) {
            const struct nm_service_registration_stub *service = namespace->services.v[k];
            nomad_strings tags = tags_without_health(lookup->arena, &service->tags);

            nm_value_put(lookup->arena, names, service->service_name,
                         strings_to_value(lookup->arena, &tags));
        }
    }
    lookup_finish(lookup, names, response->meta.index);
}

static void lookup_ask_servers(struct template_lookup *lookup)
{
    const struct alloc_runner *alloc = lookup->task->alloc;

    if (lookup->query.lookup == NOMAD_FIND_SERVICE) {
        struct nm_service_registration_by_name_request *request =
            NM_MAKE(nm_service_registration_by_name_request);

        template_set_query_options(lookup->task, lookup->query.index, &request->opt,
                                   nm_arena_of(request));
        request->service_name = nm_arena_str(nm_arena_of(request), lookup->query.name);
        lookup->read =
            server_read_start(alloc->client, alloc->alloc->namespace, RPC_service_get,
                              request, lookup_on_instances, lookup);
        nm_unref(request);
    } else {
        struct nm_service_registration_list_request *request =
            NM_MAKE(nm_service_registration_list_request);

        template_set_query_options(lookup->task, lookup->query.index, &request->opt,
                                   nm_arena_of(request));
        lookup->read =
            server_read_start(alloc->client, alloc->alloc->namespace, RPC_service_list,
                              request, lookup_on_names, lookup);
        nm_unref(request);
    }
}

/* ---- plugins ----------------------------------------------------------------------- */
static void lookup_continue(void *lookup);

static uint64_t task_hash_credential(const struct task_runner *task)
{
    const char *credential = nm_s(task_catalog_credential(task));

    return nm_hash64(credential, strlen(credential), 0);
}

/* Replaces the credential that the catalog has rejected, but not a newer one: nothing
 * revokes a replaced credential, so a valid one would outlast the task. */
static void lookup_login_again(const struct template_lookup *lookup)
{
    if (lookup->credential_hash == task_hash_credential(lookup->task))
        task_catalog_login_again(lookup->task, lookup->catalog);
}

/* An error can quote names that the job has chosen, so only its start counts. */
static bool error_reports_expiration(const char *body, const char *expired_text)
{
    return *expired_text &&
           memmem(body, strcspn(body, "\""), expired_text, strlen(expired_text));
}

static void lookup_on_response(const struct net_response *response, void *arg)
{
    struct template_lookup *lookup = arg;
    struct nm_value *value = nm_value_null(lookup->arena);
    struct nm_error error = { 0 };

    lookup->transfer = NULL;
    if (response->error && response->error->code == -EFBIG && !lookup->is_large) {
        lookup->is_large = true;
        lookup->query.index = 0;
        share_release(&lookup->ticket);
        lookup_continue(lookup);
        return;
    }
    if (response->error) {
        int code = response->error->code == -ECONNREFUSED ? -ECONNREFUSED : -EIO;

        nm_fail(&error, code, "%s: %s", lookup->catalog,
                response->error->code == -ETIME ? "the catalog did not respond in time"
                                                : response->error->what);
    } else if (response->status == 200) {
        (void)nm_value_from_json(lookup->arena, response->body, response->body_size,
                                 &value, &error);
    } else if (response->status != 404) {
        nm_fail(&error, -EIO, "%s: unexpected status %d: %.200s", lookup->catalog,
                response->status, nm_s(response->body));
        if (error_reports_expiration(nm_s(response->body), lookup->expired_text))
            lookup_login_again(lookup);
    }
    if (error.code)
        lookup_fail(lookup, &error);
    else
        lookup_finish(lookup, value, strtoull(nm_s(response->header), NULL, 10));
}

static void lookup_send_request(struct template_lookup *lookup, const nomad_map *items)
{
    struct nm_error error = { 0 };

    lookup->expired_text =
        nm_arena_str(lookup->arena, nm_s(nm_map_value(items, "expired_text")));
    lookup->transfer = described_request_send(
        lookup->task->alloc->client, items, lookup->query.index ? LOOKUP_WAIT_NS : 0,
        lookup->is_large ? LARGE_ANSWER_BYTES_MAX : SMALL_ANSWER_BYTES_MAX, &error,
        lookup_on_response, lookup);
    if (!lookup->transfer)
        lookup_fail(lookup, &error);
}

static struct nm_value *service_names_to_value(struct nm_arena *arena,
                                               const nomad_map *items)
{
    struct nm_value *names = nm_value_map(arena), *tags;

    for (uint32_t i = 0; i < items->n; i++) {
        if (nm_value_from_json(arena, items->v[i], strlen(items->v[i]), &tags,
                               NM_UNREAD) < 0)
            tags = nm_value_list(arena);
        nm_value_put(arena, names, items->k[i], tags);
    }
    return names;
}

static void lookup_finish_function(struct template_lookup *lookup,
                                   const struct catalog_found *found)
{
    const char *text = nm_map_value(&found->items, "");

    lookup_finish(lookup,
                  text ? nm_value_str(lookup->arena, text) : nm_value_null(lookup->arena),
                  found->index);
}

static void lookup_on_found(const struct nm_error *error,
                            const struct catalog_found *found, void *arg)
{
    struct template_lookup *lookup = arg;
    struct nm_error refusal = { 0 };

    lookup->plugin_call = NULL;
    if (error) {
        if (error->code == -EKEYEXPIRED)
            lookup_login_again(lookup);
        lookup_fail(lookup, error);
    } else if (lookup->query.lookup == NOMAD_FIND_FUNCTION) {
        lookup_finish_function(lookup, found);
    } else if (plugin_driver_flags(lookup->plugin) & NOMAD_DESCRIBES_REQUESTS) {
        lookup_send_request(lookup, &found->items);
    } else if (lookup->query.lookup == NOMAD_FIND_SERVICE) {
        lookup_finish(lookup, template_catalog_value(lookup->arena, found), found->index);
    } else if (lookup->query.lookup == NOMAD_FIND_SERVICES) {
        lookup_finish(lookup, service_names_to_value(lookup->arena, &found->items),
                      found->index);
    } else {
        nm_fail(&refusal, -ENOTSUP,
                "templates can read only services from the plugin \"%s\"",
                lookup->catalog);
        lookup_fail(lookup, &refusal);
    }
}

static bool lookup_may_use_agent_credential(const struct template_lookup *lookup)
{
    const struct alloc_runner *alloc = lookup->task->alloc;

    return client_allows_catalog_token(alloc->client, lookup->catalog,
                                       alloc->alloc->namespace);
}

static int lookup_ask_plugin(struct template_lookup *lookup, struct nm_error *reterr);

static void lookup_continue(void *lookup)
{
    struct nm_error error = { 0 };

    if (lookup_ask_plugin(lookup, &error) < 0)
        lookup_fail(lookup, &error);
}

static bool lookup_acquire_share(struct template_lookup *lookup)
{
    const struct alloc_runner *alloc = lookup->task->alloc;
    bool is_described = plugin_driver_flags(lookup->plugin) & NOMAD_DESCRIBES_REQUESTS;

    lookup->ticket = (struct share_ticket){
        .kind = is_described ? SHARE_CATALOG_REQUEST : SHARE_CATALOG_CALL,
        .bytes = strlen(lookup->query.name),
        .on_granted = lookup_continue,
        .arg = lookup,
    };
    if (lookup->is_large)
        lookup->ticket.kind = SHARE_LARGE_ANSWER;
    return share_acquire(alloc->client, alloc->alloc->namespace, &lookup->ticket);
}

static int lookup_ask_plugin(struct template_lookup *lookup, struct nm_error *reterr)
{
    const struct task_runner *task = lookup->task;
    bool as_agent = task->alloc->client->o.template_as_agent &&
                    nm_streq(lookup->catalog, jobspec_implied_catalog);
    bool logs_in = !as_agent && task_catalog_logs_in(task, lookup->catalog);
    const char *credential = logs_in ? task_catalog_credential(task) : NULL;

    lookup->query.cluster =
        jobspec_get_catalog_cluster(task->alloc->tg, task->task, lookup->catalog);
    if (nm_empty(lookup->query.cluster))
        return nm_fail(reterr, -EACCES,
                       "%s: the namespace denies its default cluster: name an allowed "
                       "cluster in a %s block of the task",
                       lookup->catalog, lookup->catalog);
    /* A lookup without the task's credential would use that of the agent. */
    if (logs_in && !credential)
        return nm_fail(reterr, -EAGAIN, "%s: the task waits for a new token",
                       lookup->catalog);
    lookup->plugin =
        plugins_find(task->alloc->client->plugins, NOMAD_DISCOVERY, lookup->catalog);
    if (!lookup->plugin)
        return nm_fail(reterr, -ENOENT, "this node has no discovery plugin \"%s\"",
                       lookup->catalog);
    if (!lookup->ticket.share && !lookup_acquire_share(lookup))
        return 0;
    nm_map_set(lookup->arena, &lookup->query.args, "template_namespace",
               task->alloc->alloc->namespace);
    nm_map_set(lookup->arena, &lookup->query.args, "agent_credential",
               as_agent || lookup_may_use_agent_credential(lookup) ? "allowed"
                                                                   : "denied");
    lookup->credential_hash = task_hash_credential(task);
    lookup->plugin_call = plugin_catalog_ask(lookup->plugin, &lookup->query, credential,
                                             lookup_on_found, lookup);
    return 0;
}

/* ---- keys and the choice of the catalog -------------------------------------------- */
static const char *text_decode(struct nm_arena *arena, const char *escaped)
{
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };

    nm_url_put_decoded(&text, escaped, strlen(escaped));
    return nm_arena_str(arena, nm_buf_cstr(&text));
}

static struct nomad_query lookup_parse_key(const char *key, struct nm_arena *arena)
{
    static const char *const names[] = {
        [NOMAD_FIND_SERVICE] = "health.service",
        [NOMAD_FIND_MESH_SERVICE] = "health.connect",
        [NOMAD_FIND_SERVICES] = "catalog.services",
        [NOMAD_FIND_KEY] = "kv.block",
        [NOMAD_FIND_KEYS] = "kv.list",
        [NOMAD_FIND_NODE] = "catalog.node",
        [NOMAD_FIND_NODES] = "catalog.nodes",
        [NOMAD_FIND_LOCAL_NODE] = "catalog.self",
        [NOMAD_FIND_DATACENTERS] = "catalog.datacenters",
        [NOMAD_FIND_MESH_ROOTS] = "connect.caroots",
        [NOMAD_FIND_MESH_LEAF] = "connect.caleaf",
    };
    struct nomad_query query = { .size = sizeof query, .wait.ns = LOOKUP_WAIT_NS };
    char *rest = nm_arena_str(arena, key);
    const char *lookup = strsep(&rest, ":");

    for (uint32_t i = 0; i < NM_COUNT(names); i++)
        if (names[i] && nm_streq(names[i], lookup))
            query.lookup = i;
    if (nm_has_prefix(lookup, RENDERER_PLUGIN_PREFIX)) {
        query.lookup = NOMAD_FIND_FUNCTION;
        nm_map_set(arena, &query.args, "function", lookup);
    }
    assert(query.lookup && rest);
    query.name = text_decode(arena, strsep(&rest, "?"));
    for (char *value; (value = strsep(&rest, "&")) != NULL;) {
        const char *name = strsep(&value, "=");

        nm_map_set(arena, &query.args, name, text_decode(arena, nm_s(value)));
    }
    query.tag = nm_s(nm_map_value(&query.args, "tag"));
    query.datacenter = nm_s(nm_map_value(&query.args, "dc"));
    query.ns = nm_s(nm_map_value(&query.args, "ns"));
    query.partition = nm_s(nm_map_value(&query.args, "partition"));
    query.near_node = nm_s(nm_map_value(&query.args, "near"));
    query.passing_only = nm_map_value(&query.args, "passing") != NULL;
    return query;
}

/* Returns true if "TAG.NAME" means the service TAG of the plugin NAME: "web.kubernetes".
 */
static bool query_names_plugin(const struct nomad_query *query, struct plugins *plugins)
{
    const struct plugin *plugin;

    if (query->lookup != NOMAD_FIND_SERVICE || !*query->tag ||
        nm_streq(query->name, jobspec_implied_catalog))
        return false;
    plugin = plugins_find(plugins, NOMAD_DISCOVERY, query->name);
    return plugin && !plugin_is_resting(plugin);
}

static int lookup_choose_function_plugin(struct template_lookup *lookup,
                                         struct nm_error *reterr)
{
    const struct plugin *plugin = plugins_find_by_fact(
        lookup->task->alloc->client->plugins, NOMAD_DISCOVERY, FACT_TEMPLATE_FUNCTIONS,
        nm_map_value(&lookup->query.args, "function"));

    if (!plugin)
        return nm_fail(reterr, -ENOENT,
                       "no plugin of this node declares this function; "
                       "install the plugin and reload the agent");
    lookup->catalog = nm_arena_str(lookup->arena, plugin_name(plugin));
    return 0;
}

static int lookup_choose_catalog(struct template_lookup *lookup, struct nm_error *reterr)
{
    const char *provider = jobspec_task_get_service_provider(lookup->task->task);
    struct nomad_query *query = &lookup->query;

    if (query->lookup == NOMAD_FIND_FUNCTION)
        return lookup_choose_function_plugin(lookup, reterr);
    lookup->catalog = jobspec_implied_catalog;
    if (query_names_plugin(query, lookup->task->alloc->client->plugins)) {
        lookup->catalog = query->name;
        query->name = query->tag;
        query->tag = "";
        return 0;
    }
    if (!provider ||
        (query->lookup != NOMAD_FIND_SERVICE && query->lookup != NOMAD_FIND_SERVICES))
        return 0;
    lookup->catalog = nm_arena_str(lookup->arena, provider);
    for (uint32_t i = 0; i < query->args.n; i++)
        if (!nm_streq(query->args.k[i], "tag") && !nm_streq(query->args.k[i], "passing"))
            return nm_fail(reterr, -ENOTSUP,
                           "%s has no datacenters, peers or distances; remove the part "
                           "that begins with ?, @ or ~",
                           provider);
    return 0;
}

struct template_lookup *template_lookup_start(struct task_runner *task, const char *key,
                                              uint64_t index, struct nm_error *reterr,
                                              template_lookup_cb *done, void *arg)
{
    struct nm_arena *arena = nm_arena_new();
    struct template_lookup *lookup = NM_GET(arena, struct template_lookup);
    int code;

    *lookup = (struct template_lookup){ .arena = arena,
                                        .task = task,
                                        .query = lookup_parse_key(key, arena),
                                        .done = done,
                                        .arg = arg };
    lookup->query.index = index;
    code = lookup_choose_catalog(lookup, reterr);
    if (code == 0 && nm_streq(lookup->catalog, "nomad"))
        lookup_ask_servers(lookup);
    else if (code == 0)
        code = lookup_ask_plugin(lookup, reterr);
    if (code == 0)
        return lookup;
    nm_arena_free(arena);
    return NULL;
}

void template_lookup_cancel(struct template_lookup *lookup)
{
    if (lookup->read)
        server_read_cancel(lookup->read);
    if (lookup->plugin_call)
        catalog_call_abandon(lookup->plugin_call, share_end_abandoned,
                             share_abandon(&lookup->ticket));
    if (lookup->transfer)
        net_fetch_cancel(lookup->transfer);
    share_release(&lookup->ticket);
    nm_arena_free(lookup->arena);
}
