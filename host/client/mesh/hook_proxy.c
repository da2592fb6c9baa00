/* SPDX-License-Identifier: Apache-2.0 */
/* Configures a proxy of the cluster's own service mesh.
 *
 *   certificate and roots (certificate.c) ──┐
 *   intentions and instances (Mesh.View) ───┼──► files in secrets/ ──► the proxy
 *   ports and upstreams (the job) ──────────┘
 *
 * The proxy watches these files and has no connection to the agent. While the agent or
 * the servers are unavailable, the proxy continues with the last files. Files are written
 * only when all three parts are known. hook_mesh.c lets the other tasks wait until the
 * proxy is ready. */
#include "client/mesh/proxy_plugin.h"
#include "client/node/node.h"
#include "client/state/alloc_memory.h"
#include "client/state/server_read.h"
#include "client/task/task.h"

/* Pause between an answer and the next query, so that one answer contains all changes of
 * this interval. */
#define VIEW_COALESCE_NS (100 * NM_MILLISECOND)
#define SERVER_NAME_BYTES 16

struct own_proxy {
    struct task_runner *task;
    struct mesh_certificate *certificate;
    struct nm_service *service;         /* own copy of the job's service */
    struct nm_mesh_view_response *view; /* own reference, for `service`; or NULL */
    struct mesh_call watch, rewrite;
    struct plugin_request *rendering;
    bool has_newer_input; /* the input has changed since `rendering` began */
    struct secret_files *writing;
    int64_t certificate_end_ns; /* Unix time; of the files that are being written */
    bool has_files;
    bool hook; /* the task's start waits for this hook */
};

static void proxy_watch(void *arg);
static void proxy_write(void *arg);

static const nm_list *service_get_upstreams(const struct nm_service *service)
{
    static const nm_list none;
    const struct nm_consul_proxy *proxy = service->connect->sidecar_service->proxy;

    return proxy ? &proxy->upstreams : &none;
}

/* ---- ports ------------------------------------------------------------------------- */
static int64_t port_get_inner(const struct nm_allocated_port_mapping *mapping)
{
    return mapping->to > 0 ? mapping->to : mapping->value;
}

/* Returns the port on which the task listens, or 0 if the service only has upstreams. */
static int64_t service_get_local_port(struct alloc_runner *alloc,
                                      const struct nm_service *service,
                                      struct nm_arena *arena)
{
    const struct nm_consul_proxy *proxy = service->connect->sidecar_service->proxy;
    const char *label =
        task_env_replace(alloc_env(alloc, arena), arena, nm_s(service->port_label));
    const struct nm_allocated_port_mapping *port = alloc_find_port(alloc, label);
    int64_t number = 0;

    if (proxy && proxy->local_service_port)
        return proxy->local_service_port;
    if (port)
        return port_get_inner(port);
    return nm_parse_i64(label, &number) < 0 ? 0 : number;
}

struct nm_mesh_endpoint *service_get_proxy_endpoint(struct alloc_runner *alloc,
                                                    const struct nm_service *service,
                                                    struct nm_arena *arena)
{
    _cleanup_(nm_arena_freep) struct nm_arena *tmp = nm_arena_new();
    const struct nm_allocated_port_mapping *port =
        alloc_find_port(alloc, jobspec_service_get_proxy_port(tmp, service));
    struct nm_mesh_endpoint *endpoint;

    if (!port || !service_get_local_port(alloc, service, tmp))
        return NULL;
    endpoint = NM_NEW(arena, nm_mesh_endpoint);
    endpoint->address = nm_arena_str(arena, port->host_ip);
    endpoint->port = port->value;
    return endpoint;
}

/* ---- the configuration ------------------------------------------------------------- */
/* Returns the name that the proxy of a service sends in TLS handshakes. The name
 * authenticates nothing: a peer only uses it to classify connections by their source. */
static const char *proxy_server_name(struct nm_arena *arena, const char *identity)
{
    char hex[2 * SERVER_NAME_BYTES + 1];
    uint8_t sum[64];

    nm_digest(NM_SHA256, identity, strlen(identity), sum);
    nm_hex(sum, SERVER_NAME_BYTES, hex);
    return nm_arena_printf(arena, "%s.source.nomad", hex);
}

static void config_add_inbound(struct nm_proxy_config *config,
                               const struct own_proxy *proxy)
{
    struct nm_arena *arena = nm_arena_of(config);
    const struct nm_consul_proxy *block = proxy->service->connect->sidecar_service->proxy;
    const struct nm_allocated_port_mapping *port = alloc_find_port(
        proxy->task->alloc, jobspec_service_get_proxy_port(arena, proxy->service));
    struct nm_proxy_listener *listener = NM_NEW(arena, nm_proxy_listener);
    struct nm_mesh_endpoint *task = NM_NEW(arena, nm_mesh_endpoint);

    task->port = service_get_local_port(proxy->task->alloc, proxy->service, arena);
    if (!port || !task->port)
        return;
    task->address = block && !nm_empty(block->local_service_address)
                        ? block->local_service_address
                        : "127.0.0.1";
    listener->address = strchr(nm_s(port->host_ip), ':') ? "::" : "0.0.0.0";
    listener->port = port_get_inner(port);
    nm_list_push(arena, &listener->endpoints, task);
    nm_list_push(arena, &config->listeners, listener);
}

static void config_add_upstreams(struct nm_proxy_config *config,
                                 const struct own_proxy *proxy)
{
    struct nm_arena *arena = nm_arena_of(config);
    const nm_list *wanted = service_get_upstreams(proxy->service);

    for (uint32_t i = 0; i < wanted->n && i < proxy->view->upstreams.n; i++) {
        const struct nm_consul_upstream *upstream = wanted->v[i];
        const struct nm_mesh_upstream *found = proxy->view->upstreams.v[i];
        struct nm_proxy_listener *listener = NM_NEW(arena, nm_proxy_listener);

        listener->address = nm_empty(upstream->local_bind_address)
                                ? "127.0.0.1"
                                : upstream->local_bind_address;
        listener->port = upstream->local_bind_port;
        listener->identity =
            jobspec_spiffe_service(arena, proxy->certificate->bundle->trust_domain,
                                   found->namespace, found->name);
        listener->endpoints = found->endpoints;
        nm_list_push(arena, &config->listeners, listener);
    }
}

/* Returns the configuration in arena `arena`. It shares memory with `proxy`. */
static struct nm_proxy_config *proxy_make_config(const struct own_proxy *proxy,
                                                 const struct task_env *env,
                                                 struct nm_arena *arena)
{
    struct nm_proxy_config *config = NM_NEW(arena, nm_proxy_config);
    const char *trust = proxy->certificate->bundle->trust_domain;

    config->chain = nm_buf_cstr(&proxy->certificate->chain);
    config->key = nm_buf_cstr(&proxy->certificate->key);
    config->roots = certificate_get_roots(proxy->certificate, arena);
    config->server_name = proxy_server_name(
        arena, jobspec_spiffe_service(arena, trust, proxy->task->alloc->alloc->namespace,
                                      proxy->service->name));
    config->ready_socket = nm_arena_printf(
        arena, "%s/tmp/%s", nm_s(nm_map_value(&env->env, "NOMAD_ALLOC_DIR")),
        ready_socket_name(proxy->task, arena));
    for (uint32_t i = 0; i < proxy->view->intentions.n; i++) {
        const struct nm_intention *intention = proxy->view->intentions.v[i];
        struct nm_proxy_rule *rule = NM_NEW(arena, nm_proxy_rule);

        rule->identity = jobspec_spiffe_service(arena, trust, intention->source_namespace,
                                                intention->source);
        rule->allow = nm_streq(intention->action, "allow");
        nm_list_push(arena, &config->rules, rule);
    }
    config_add_inbound(config, proxy);
    config_add_upstreams(config, proxy);
    return config;
}

/* Returns the configuration as input for a plugin. Both share their memory. */
static struct nomad_proxy_peers config_to_peers(const struct nm_proxy_config *config,
                                                const char *folder)
{
    struct nm_arena *arena = nm_arena_of(config);
    struct nomad_proxy_peers peers = { .folder = folder,
                                       .ready_socket = config->ready_socket,
                                       .chain = config->chain,
                                       .key = config->key,
                                       .roots = config->roots,
                                       .server_name = config->server_name };

    for (uint32_t i = 0; i < config->rules.n; i++) {
        const struct nm_proxy_rule *from = config->rules.v[i];
        struct nomad_proxy_rule *rule = NM_GET(arena, struct nomad_proxy_rule);

        rule->identity = from->identity;
        rule->server_name = proxy_server_name(arena, from->identity);
        rule->allow = from->allow;
        proxy_list_add(&peers.rules, rule, arena);
    }
    for (uint32_t i = 0; i < config->listeners.n; i++) {
        const struct nm_proxy_listener *from = config->listeners.v[i];
        struct nomad_proxy_listener *listener =
            NM_GET(arena, struct nomad_proxy_listener);

        *listener = (struct nomad_proxy_listener){ .address = from->address,
                                                   .port = from->port,
                                                   .identity = from->identity };
        proxy_endpoints_add(&listener->endpoints, &from->endpoints, arena);
        proxy_list_add(&peers.listeners, listener, arena);
    }
    return peers;
}

static void proxy_end_hook(struct own_proxy *proxy, const struct nm_error *error)
{
    if (!proxy->hook)
        return;
    proxy->hook = false;
    task_runner_hook_end(proxy->task, error);
}

static void proxy_on_written(void *arg, const struct nm_error *error)
{
    struct own_proxy *proxy = arg;

    proxy->writing = NULL;
    if (error) {
        mesh_call_retry(proxy->task, &proxy->rewrite,
                        "The files of the proxy cannot be written", error, proxy_write,
                        proxy);
    } else {
        proxy->rewrite.failures = 0;
        proxy->has_files = true;
        proxy_set_certificate_end(proxy->task, proxy->certificate_end_ns);
    }
    proxy_end_hook(proxy, error);
}

static void proxy_on_rendered(const struct nm_error *error,
                              const struct proxy_answer *answer, void *arg)
{
    struct own_proxy *proxy = arg;

    proxy->rendering = NULL;
    secret_files_cancel(nm_take(&proxy->writing));
    if (error) {
        proxy_on_written(proxy, error);
        return;
    }
    proxy->writing = proxy_files_write(proxy->task, "", answer, proxy_on_written, proxy);
    if (proxy->has_newer_input)
        proxy_write(proxy);
}

static void proxy_render(struct own_proxy *proxy, const struct nm_proxy_config *config,
                         const char *folder)
{
    struct plugin *plugin =
        proxy_find_mesh_plugin(proxy->task->alloc->client, proxy->task->task);
    struct nomad_proxy_peers peers = config_to_peers(config, folder);
    struct nm_error error = { 0 };

    if (plugin) {
        proxy->rendering = plugin_proxy_peers(plugin, &peers, proxy_on_rendered, proxy);
        return;
    }
    nm_fail(&error, -ENOENT,
            "the node lacks the plugin of this proxy; install it, and reload the agent");
    proxy_on_rendered(&error, NULL, proxy);
}

static void proxy_write(void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_buf_done) struct nm_buf json = { 0 };
    struct own_proxy *proxy = arg;
    const struct nm_proxy_config *config;
    const struct task_env *env;
    nomad_map files = { 0 };

    /* A call is not canceled, so that frequent changes cannot delay the files forever. */
    proxy->has_newer_input = proxy->rendering != NULL;
    if (proxy->rendering || !proxy->view || !proxy->certificate->key.n)
        return;
    env = task_runner_env(proxy->task, arena);
    config = proxy_make_config(proxy, env, arena);
    proxy->certificate_end_ns = proxy->certificate->end_ns;
    mesh_call_cancel(proxy->task, &proxy->rewrite);
    if (!proxy_is_built_in(proxy->task->task)) {
        proxy_render(proxy, config, nm_s(nm_map_value(&env->env, "NOMAD_SECRETS_DIR")));
        return;
    }
    nm_json_encode(&nm_proxy_config_schema, config, NM_JSON_FULL, &json);
    nm_map_add(arena, &files, PROXY_FILE, nm_buf_cstr(&json));
    secret_files_cancel(proxy->writing);
    proxy->writing = secret_files_write(proxy->task, &files, proxy_on_written, proxy);
}

static void proxy_on_certificate(void *arg, bool is_new)
{
    (void)is_new;
    proxy_write(arg);
}

/* ---- intentions and instances ------------------------------------------------------ */
static void proxy_on_view(const struct nm_error *error, void *resp, void *arg)
{
    _cleanup_unref_ struct nm_mesh_view_response *old = NULL;
    struct own_proxy *proxy = arg;

    proxy->watch.query = NULL;
    if (error) {
        mesh_call_retry(proxy->task, &proxy->watch,
                        "Cannot get the intentions from the servers", error, proxy_watch,
                        proxy);
        return;
    }
    proxy->watch.failures = 0;
    env_timer(proxy->task->alloc->client->env, &proxy->watch.timer, VIEW_COALESCE_NS,
              proxy_watch, proxy);
    old = proxy->view;
    proxy->view = NM_COPY(NULL, nm_mesh_view_response, resp);
    alloc_memory_record(proxy->task->alloc, nm_arena_of(proxy->view));
    if (old) /* ignore the query metadata in the comparison below */
        nm_object_assign(&nm_query_meta_schema, &old->meta, &proxy->view->meta,
                         nm_arena_of(old));
    if (!old || !nm_equal(&nm_mesh_view_response_schema, old, proxy->view))
        proxy_write(proxy);
}

/* Sends the blocking query Mesh.View to the leader, because a lagging server could allow
 * connections that are already denied. */
static void proxy_watch(void *arg)
{
    _cleanup_unref_ struct nm_mesh_view_request *rq = NM_MAKE(nm_mesh_view_request);
    struct nm_arena *arena = nm_arena_of(rq);
    struct own_proxy *proxy = arg;
    const struct alloc_runner *alloc = proxy->task->alloc;
    const nm_list *wanted = service_get_upstreams(proxy->service);

    rq->alloc_id = nm_arena_str(arena, alloc->id);
    rq->service = nm_arena_str(arena, proxy->service->name);
    for (uint32_t i = 0; i < wanted->n; i++) {
        const struct nm_consul_upstream *from = wanted->v[i];
        struct nm_mesh_upstream *upstream = NM_NEW(arena, nm_mesh_upstream);

        upstream->name = nm_arena_str(arena, from->destination_name);
        upstream->namespace = nm_arena_str(arena, nm_empty(from->destination_namespace)
                                                      ? alloc->alloc->namespace
                                                      : from->destination_namespace);
        nm_list_push(arena, &rq->upstreams, upstream);
    }
    node_query(alloc->client, &rq->opt);
    rq->opt.auth_token = nm_arena_str(arena, rq->opt.auth_token);
    rq->opt.namespace = nm_arena_str(arena, alloc->alloc->namespace); /* for its pace */
    rq->opt.min_query_index =
        proxy->view && !proxy->watch.failures ? proxy->view->meta.index : 0;
    proxy->watch.query = server_read_start(alloc->client, alloc->alloc->namespace,
                                           RPC_mesh_view, rq, proxy_on_view, proxy);
}

static void proxy_set_service(struct own_proxy *proxy, const struct nm_service *service)
{
    nm_unref(proxy->service);
    proxy->service = NM_COPY(NULL, nm_service, service);
    nm_unref(nm_take(&proxy->view));
    mesh_call_cancel(proxy->task, &proxy->watch);
    proxy_watch(proxy);
}

/* ---- the hook ---------------------------------------------------------------------- */
/* Returns the state of a mesh proxy task, and creates this state if necessary. Returns
 * NULL if the task is not a mesh proxy. */
static struct own_proxy *proxy_get(struct task_runner *task)
{
    const struct nm_service *service =
        jobspec_task_find_mesh_service(task->alloc->tg, task->task);
    struct own_proxy *proxy = task->hook_data[HOOK_proxy];

    if (proxy || !service)
        return proxy;
    proxy = task->hook_data[HOOK_proxy] = nm_alloc(sizeof *proxy);
    proxy->task = task;
    proxy->certificate =
        certificate_new(task, NM_MESH_IDENTITY, NULL, 0, proxy_on_certificate, proxy);
    proxy_set_service(proxy, service);
    return proxy;
}

void hook_proxy_start(struct task_runner *task)
{
    struct own_proxy *proxy = proxy_get(task);

    if (!proxy || proxy->has_files)
        task_runner_hook_end(task, NULL);
    else
        proxy->hook = true;
}

void hook_proxy_cancel(struct task_runner *task)
{
    struct nm_error error = { 0 };

    nm_fail(&error, -ECANCELED, "the task is being stopped");
    if (task->hook_data[HOOK_proxy])
        proxy_end_hook(task->hook_data[HOOK_proxy], &error);
}

void hook_proxy_recovered(struct task_runner *task)
{
    struct own_proxy *proxy = proxy_get(task);

    if (proxy)
        proxy->has_files = true;
}

void hook_proxy_update(struct task_runner *task)
{
    const struct nm_service *service =
        jobspec_task_find_mesh_service(task->alloc->tg, task->task);
    struct own_proxy *proxy = task->hook_data[HOOK_proxy];

    if (proxy && service && !nm_equal(&nm_service_schema, service, proxy->service))
        proxy_set_service(proxy, service);
}

void hook_proxy_stop(struct task_runner *task)
{
    struct own_proxy *proxy = nm_take(&task->hook_data[HOOK_proxy]);

    if (!proxy)
        return;
    certificate_free(proxy->certificate);
    mesh_call_cancel(task, &proxy->watch);
    mesh_call_cancel(task, &proxy->rewrite);
    if (proxy->rendering)
        plugin_request_cancel(proxy->rendering);
    secret_files_cancel(proxy->writing);
    nm_unref(proxy->service);
    nm_unref(proxy->view);
    free(proxy);
}
