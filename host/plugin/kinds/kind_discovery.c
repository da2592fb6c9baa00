/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the calls to service catalog (discovery) plugins, in the agent and in the
 * worker.
 *
 * The calls `apply` and `list` share one strand (worker/strand.h), so that they never
 * overlap. Queries have their own strands. */
#include "base/logging/log.h"
#include "base/crypto/secret.h"
#include "plugin/internal.h"
#include "plugin/kinds/discovery.h"
#include "plugin/kinds/request.h"
#include "plugin/worker/worker.h"

/* ---- the agent --------------------------------------------------------------------- */
struct discovery_apply_call {
    uint32_t n;
    catalog_applied *cb;
    void *arg;
};

static nm_bytes identity_get_bytes(const char *text)
{
    return (nm_bytes){ (uint32_t)strlen(nm_s(text)), (uint8_t *)(uintptr_t)nm_s(text) };
}

static void catalog_on_applied(const struct nm_error *error,
                               const struct discovery_results *response, void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct discovery_apply_call *call = arg;
    const char **reason = NM_GET_N(arena, call->n + 1, const char *);
    int *codes = NM_GET_N(arena, call->n + 1, int);

    for (uint32_t i = 0; !error && i < response->results.n; i++) {
        const struct discovery_result *result = response->results.v[i];

        if (result->index >= 0 && result->index < call->n) {
            codes[result->index] = (int)result->code;
            reason[result->index] = result->reason;
        }
    }
    call->cb(error, error ? NULL : codes, error ? NULL : reason, call->arg);
    free(call);
}

void plugin_catalog_apply(struct plugin *plugin, const struct catalog_change *v,
                          uint32_t n, catalog_applied *cb, void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct discovery_apply_call *call = nm_alloc(sizeof *call);
    struct discovery_changes changes = { 0 };

    *call = (struct discovery_apply_call){ n, cb, arg };
    for (uint32_t i = 0; i < n; i++) {
        struct discovery_change *change = NM_GET(arena, struct discovery_change);

        *change =
            (struct discovery_change){ v[i].remove,
                                       (struct nomad_service *)(uintptr_t)v[i].service,
                                       identity_get_bytes(v[i].identity), v[i].shared };
        nm_list_push(arena, &changes.changes, change);
    }
    catalog_send(plugin, &(struct catalog_request){ .changes = &changes,
                                                    .applied = catalog_on_applied,
                                                    .arg = call });
}

struct catalog_call {
    catalog_cb *cb;
    void *arg;
    void (*on_ended)(void *arg); /* replaces cb of an abandoned call */
    /* Set only for a login, whose credential is revoked if the call is canceled. */
    struct plugin *plugin;
    struct nomad_entry *entry;
    struct nm_arena *arena; /* owns entry */
};

static void service_ensure_owner(struct nomad_service *service, struct nm_arena *arena)
{
    if (!service->owner)
        service->owner = message_new(&nomad_owner_schema, arena);
}

static void catalog_on_found(const struct nm_error *error,
                             const struct discovery_found *response, void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct catalog_call *call = arg;
    struct catalog_found found = { 0 };

    if (!error) {
        found.index = response->index;
        found.services = (const struct nomad_service *const *)response->services.v;
        found.services_n = response->services.n;
        found.items.k = NM_GET_N(arena, response->items.n + 1, const char *);
        found.items.v = NM_GET_N(arena, response->items.n + 1, const char *);
        for (uint32_t i = 0; i < response->services.n; i++)
            service_ensure_owner(response->services.v[i], arena);
        for (uint32_t i = 0; i < response->items.n; i++) {
            const struct discovery_item *item = response->items.v[i];

            found.items.k[found.items.n] = item->name;
            found.items.v[found.items.n++] =
                nm_arena_strn(arena, (char *)item->value.p, item->value.n);
        }
    }
    if (call->cb)
        call->cb(error, error ? NULL : &found, call->arg);
    else if (call->entry && found.items.n)
        plugin_catalog_logout(call->plugin, call->entry, found.items.v[0]);
    if (call->on_ended)
        call->on_ended(call->arg);
    nm_arena_free(call->arena);
    free(call);
}

static struct catalog_call *catalog_call_new(catalog_cb *cb, void *arg)
{
    struct catalog_call *call = nm_alloc(sizeof *call);

    *call = (struct catalog_call){ .cb = cb, .arg = arg };
    return call;
}

void plugin_catalog_list(struct plugin *plugin, catalog_cb *cb, void *arg)
{
    catalog_send(plugin, &(struct catalog_request){ .found = catalog_on_found,
                                                    .arg = catalog_call_new(cb, arg) });
}

struct catalog_call *plugin_catalog_ask(struct plugin *plugin,
                                        const struct nomad_query *query,
                                        const char *identity, catalog_cb *cb, void *arg)
{
    struct catalog_call *call = catalog_call_new(cb, arg);
    struct discovery_query discovery_query = {
        .what = query->lookup,
        .name = nm_s(query->name),
        .tag = nm_s(query->tag),
        .cluster = nm_empty(query->cluster) ? "default" : query->cluster,
        .datacenter = nm_s(query->datacenter),
        .ns = nm_s(query->ns),
        .partition = nm_s(query->partition),
        .near_node = nm_s(query->near_node),
        .passing_only = query->passing_only,
        .identity = identity_get_bytes(identity),
        .index = query->index,
        .wait = query->wait,
        .args = query->args,
    };

    catalog_send(plugin, &(struct catalog_request){ .query = &discovery_query,
                                                    .found = catalog_on_found,
                                                    .arg = call });
    return call;
}

void catalog_call_cancel(struct catalog_call *call)
{
    call->cb = NULL;
}

void catalog_call_abandon(struct catalog_call *call, void (*on_ended)(void *arg),
                          void *arg)
{
    catalog_call_cancel(call);
    call->on_ended = on_ended;
    call->arg = arg;
}

struct catalog_call *plugin_find_addresses(struct plugin *plugin,
                                           const struct nomad_places *places,
                                           catalog_cb *cb, void *arg)
{
    struct catalog_call *call = catalog_call_new(cb, arg);
    struct nomad_places m = { sizeof m, places->args, nm_s(places->region),
                              places->for_client };

    plugin_discovery_find(plugin, &m, catalog_on_found, call);
    return call;
}

static struct discovery_entry catalog_make_entry(const struct nomad_entry *entry,
                                                 const char *identity)
{
    return (struct discovery_entry){
        .cluster = nm_empty(entry->cluster) ? "default" : entry->cluster,
        .ns = nm_s(entry->ns),
        .partition = nm_s(entry->partition),
        .service = entry->service,
        .owner = (struct nomad_owner *)(uintptr_t)entry->owner,
        .identity = identity_get_bytes(identity),
    };
}

static struct nomad_entry *catalog_copy_entry(const struct nomad_entry *entry,
                                              struct nm_arena *arena)
{
    struct nomad_entry *copy = NM_GET(arena, struct nomad_entry);
    struct nomad_owner *owner = NM_GET(arena, struct nomad_owner);
    const char **texts[] = { &copy->cluster,  &copy->ns,        &copy->partition,
                             &owner->node_id, &owner->alloc_id, &owner->ns,
                             &owner->job_id,  &owner->group,    &owner->task };

    *copy = *entry;
    *owner = *entry->owner;
    copy->owner = owner;
    for (size_t i = 0; i < NM_COUNT(texts); i++)
        *texts[i] = nm_arena_str(arena, nm_s(*texts[i]));
    return copy;
}

struct catalog_call *plugin_catalog_login(struct plugin *plugin,
                                          const struct nomad_entry *entry,
                                          const char *identity, catalog_cb *cb, void *arg)
{
    struct catalog_call *call = catalog_call_new(cb, arg);
    struct discovery_entry discovery_entry = catalog_make_entry(entry, identity);

    call->plugin = plugin;
    call->arena = nm_arena_new();
    call->entry = catalog_copy_entry(entry, call->arena);
    nm_guard_memory();
    plugin_discovery_login(plugin, &discovery_entry, catalog_on_found, call);
    return call;
}

static void catalog_on_logout(const struct nm_error *error,
                              const struct plugin_nothing *response, void *arg)
{
    (void)response;
    (void)arg;
    if (error && error->code != -ECANCELED)
        log_warn("plugin", "cannot log out a workload from the service catalog", "reason",
                 error->what, NULL);
}

void plugin_catalog_logout(struct plugin *plugin, const struct nomad_entry *entry,
                           const char *credential)
{
    struct discovery_entry discovery_entry = catalog_make_entry(entry, credential);

    plugin_discovery_logout(plugin, &discovery_entry, catalog_on_logout, NULL);
}

bool plugin_catalog_logs_in(const struct plugin *plugin)
{
    return plugin_has(plugin, "login");
}

bool plugin_is_catalog(const struct plugin *plugin)
{
    return !plugin->desc || plugin_has(plugin, "apply");
}

/* ---- the worker -------------------------------------------------------------------- */
static void catalog_set_result(void *ref, uint32_t index, int code, const char *reason)
{
    struct list_builder *results = ref;
    struct discovery_result *result = NM_GET(results->arena, struct discovery_result);

    reason = nm_empty(reason) && code < 0 ? reason_get() : nm_s(reason);
    *result =
        (struct discovery_result){ index, code, nm_arena_str(results->arena, reason) };
    nm_list_push(results->arena, results->list, result);
}

static int discovery_refuse_services(void)
{
    return reason_set(-ENOTSUP, "the plugin does not register services");
}

static int discovery_run_apply(struct worker_job *job, const struct nomad_discovery *ops,
                               struct discovery_changes *request,
                               struct discovery_results *response)
{
    struct list_builder results = { job->arena, &response->results };
    struct nomad_changes changes = { .size = sizeof changes,
                                     .ref = &results,
                                     .result = catalog_set_result };
    struct nomad_service_change *all =
        NM_GET_N(job->arena, request->changes.n + 1, struct nomad_service_change);
    struct nomad_host *host = &job->worker->host;
    nm_list list = { 0 };
    int result;

    if (!ops->apply)
        return discovery_refuse_services();
    for (uint32_t i = 0; i < request->changes.n; i++) {
        const struct discovery_change *change = request->changes.v[i];

        if (!change->service)
            return reason_set(
                -EBADMSG, "a request to change the service catalog contains no service");
        service_ensure_owner(change->service, job->arena);
        change->service->identity = host->secret(change->identity.p, change->identity.n);
        all[i] = (struct nomad_service_change){ sizeof all[i], change->remove,
                                                change->service, change->shared };
        nm_list_push(job->arena, &list, &all[i]);
    }
    changes.changes = (nomad_blocks){ list.n, list.v };
    result = ops->apply(&job->worker->instance, &changes);
    for (uint32_t i = 0; i < request->changes.n; i++)
        host->secret_free((struct nomad_secret *)(uintptr_t)all[i].service->identity);
    return result;
}

struct discovery_lookup {
    struct nm_arena *arena;
    struct discovery_found *response;
};

static void catalog_add_service(void *ref, const struct nomad_service *given)
{
    struct discovery_lookup *lookup = ref;
    struct nomad_service *service = nm_new_(&nomad_service_schema, lookup->arena);

    memcpy(service, given, NM_MIN(given->size, sizeof *service));
    nm_list_push(lookup->arena, &lookup->response->services,
                 nm_copy_(&nomad_service_schema, service, lookup->arena));
}

static void catalog_add_item(void *ref, const char *name, const void *value, size_t size)
{
    struct discovery_lookup *lookup = ref;
    struct discovery_item *item = NM_GET(lookup->arena, struct discovery_item);

    *item = (struct discovery_item){ nm_arena_str(lookup->arena, nm_s(name)),
                                     { (uint32_t)size,
                                       nm_arena_mem(lookup->arena, value, size) } };
    nm_list_push(lookup->arena, &lookup->response->items, item);
}

static void catalog_set_index(void *ref, uint64_t index)
{
    ((struct discovery_lookup *)ref)->response->index = index;
}

/* Returns the functions with which the plugin fills `response`. */
static struct nomad_found found_writer_new(struct nm_arena *arena,
                                           struct discovery_found *response)
{
    struct discovery_lookup *finding = NM_GET(arena, struct discovery_lookup);

    *finding = (struct discovery_lookup){ arena, response };
    return (struct nomad_found){ sizeof(struct nomad_found), finding,
                                 catalog_add_service,        catalog_add_item,
                                 catalog_set_index,          NULL };
}

static int discovery_run_list(struct worker_job *job, const struct nomad_discovery *ops,
                              struct discovery_node *request,
                              struct discovery_found *response)
{
    struct nomad_found out = found_writer_new(job->arena, response);

    if (!nm_empty(request->node_id))
        out.node_id = request->node_id;
    return ops->list ? ops->list(&job->worker->instance, &out)
                     : discovery_refuse_services();
}

static int discovery_run_ask(struct worker_job *job, const struct nomad_discovery *ops,
                             struct discovery_query *request,
                             struct discovery_found *response)
{
    struct nomad_query query = {
        .size = sizeof query,
        .lookup = (uint32_t)request->what,
        .name = request->name,
        .tag = request->tag,
        .cluster = request->cluster,
        .datacenter = request->datacenter,
        .ns = request->ns,
        .partition = request->partition,
        .near_node = request->near_node,
        .passing_only = request->passing_only,
        .identity = job->worker->host.secret(request->identity.p, request->identity.n),
        .index = request->index,
        .wait = request->wait,
        .args = request->args,
    };
    struct nomad_found out = found_writer_new(job->arena, response);
    int result = ops->ask ? ops->ask(&job->worker->instance, &query, &out)
                          : reason_set(-ENOTSUP, "the plugin does not support queries");

    job->worker->host.secret_free((struct nomad_secret *)(uintptr_t)query.identity);
    return result;
}

static int discovery_run_find(struct worker_job *job, const struct nomad_discovery *ops,
                              struct nomad_places *request,
                              struct discovery_found *response)
{
    struct nomad_found out = found_writer_new(job->arena, response);

    if (!ops->find)
        return reason_set(-ENOTSUP, "the plugin cannot find agents");
    return ops->find(&job->worker->instance, request, &out);
}

/* Logs a workload in or, if `out` is NULL, out. */
static int discovery_change_login(struct worker_job *job,
                                  const struct nomad_discovery *ops,
                                  const struct discovery_entry *request,
                                  struct nomad_found *out)
{
    struct nomad_secret *identity =
        job->worker->host.secret(request->identity.p, request->identity.n);
    const struct nomad_entry entry = { sizeof entry,     request->cluster,
                                       request->ns,      request->partition,
                                       request->service, request->owner,
                                       identity };
    int result;

    if (!ops->login || !ops->logout)
        result = reason_set(-ENOTSUP, "the plugin does not support logins of workloads");
    else if (out)
        result = ops->login(&job->worker->instance, &entry, out);
    else
        result = ops->logout(&job->worker->instance, &entry);
    job->worker->host.secret_free(identity);
    return result;
}

static int discovery_run_login(struct worker_job *job, const struct nomad_discovery *ops,
                               struct discovery_entry *request,
                               struct discovery_found *response)
{
    struct nomad_found out = found_writer_new(job->arena, response);

    return discovery_change_login(job, ops, request, &out);
}

static int discovery_run_logout(struct worker_job *job, const struct nomad_discovery *ops,
                                struct discovery_entry *request,
                                struct plugin_nothing *response)
{
    (void)response;
    return discovery_change_login(job, ops, request, NULL);
}

static int discovery_check(const struct worker *worker, struct nm_error *error)
{
    const struct nomad_discovery *discovery = &worker->ops.discovery;

    if (!discovery->apply != !discovery->list ||
        (!discovery->apply && !discovery->find && !discovery->ask))
        return nm_fail(error, -ENOEXEC,
                       "a discovery plugin must implement apply and list, or only find "
                       "to locate agents, or only ask to serve templates");
    return 0;
}

static void discovery_describe(const struct worker *worker, struct nm_arena *arena,
                               struct pw_plugin *description)
{
    const struct nomad_discovery *discovery = &worker->ops.discovery;

    (void)arena;
    description->driver_flags =
        discovery->flags | (discovery->ask ? 0 : NOMAD_LACKS_LOOKUPS);
}

#define KIND discovery
#define KIND_TABLE "plugin/kinds/discovery.tbl.h"
#define KIND_HOOKS                                                                       \
    .check = discovery_check, .describe = discovery_describe, .begin = worker_init_secrets
#include "plugin/kinds/define.h"
