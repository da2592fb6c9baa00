/* SPDX-License-Identifier: Apache-2.0 */
/* Probes a service once: a TCP connection must be accepted, a gRPC server must report
 * that it serves, or an HTTP request must get a status below 400. Redirects are followed,
 * and the last answer counts, because frameworks redirect to error pages.
 *
 * If the agent lacks the resources for a request, the probe starts again later and
 * reports nothing until then. */
#include "base/destination.h"
#include "base/text/url.h"
#include "client/services/services.h"
#include "client/state/protected_ports.h"
#include "client/state/share.h"

#define BODY_MAX 3072
#define HOPS_MAX 10
#define DEFAULT_TIMEOUT_NS (10 * NM_SECOND)
/* No event reports that descriptors are available again. */
#define SHORTAGE_RETRY_NS NM_SECOND

struct secrets_probe {
    struct client *client;
    struct nm_arena *arena;           /* owns this object and its texts */
    const struct alloc_runner *alloc; /* NULL for probes of the client */
    const struct nm_service_check *spec;
    probe_cb *fn;
    void *arg;
    struct net_transfer *transfer;
    struct nm_timer retry;
    struct share_ticket ticket;
    const char *namespace;           /* of the job; empty for probes of the client */
    const char *address;             /* of the service, with the port */
    const char *url, *method, *body; /* of the current request */
    unsigned hops;
    bool omits_host; /* an absolute redirect has ended the job's Host header */
    bool is_postponed, is_refused, is_inconclusive;
    int64_t remaining_ns; /* of the timeout, for the current request */
    /* Monotonic time at which this request has tried its first address, or 0. The time
     * before it can be a wait for other lookups, which must not fail the check. */
    int64_t connect_ns;
};

static void probe_send(struct secrets_probe *probe);
static void probe_begin(void *arg);

void probe_cancel(struct secrets_probe *probe)
{
    if (probe->transfer)
        net_fetch_cancel(probe->transfer);
    env_timer_cancel(probe->client->env, &probe->retry);
    share_release(&probe->ticket);
    client_unref(probe->client);
    nm_arena_free(probe->arena);
}

/* Reports the result and frees the probe. */
static void probe_finish(struct secrets_probe *probe, bool ok, int64_t code,
                         const char *output)
{
    probe->fn(&(struct probe_result){ .ok = ok,
                                      .is_refused = probe->is_refused,
                                      .is_inconclusive = probe->is_inconclusive,
                                      .code = code,
                                      .output = output },
              probe->arg);
    probe_cancel(probe);
}

static void probe_fail(struct secrets_probe *probe, const char *output)
{
    probe_finish(probe, false, 0, output);
}

/* Formats an error as Go does: Get "http://127.0.0.1:80/": reason. For TCP, returns only
 * the reason. Omits the query, which can have a short secret, or one from a template. */
static const char *probe_format_error(struct secrets_probe *probe,
                                      const struct nm_error *error)
{
    const char *verb = probe->method;

    if (nm_streq(probe->spec->type, "tcp")) {
        if (error->code != -ETIME)
            return error->what;
        return nm_arena_printf(probe->arena, "dial tcp %s: i/o timeout", probe->address);
    }
    if (error->code == -EINVAL) /* The URL can contain control characters. */
        return nm_arena_printf(probe->arena, "nomad: %s", error->what);
    if (nm_streq(verb, "GET"))
        verb = "Get";
    else if (nm_streq(verb, "POST"))
        verb = "Post";
    return nm_arena_printf(probe->arena, "nomad: %s \"%s\": %s", verb,
                           nm_url_hide_credentials(probe->arena, probe->url),
                           error->what);
}

static void probe_postpone(struct secrets_probe *probe, const struct nm_error *error)
{
    if (!probe->is_postponed)
        log_warn(CLIENT_LOG, "a check is postponed because the agent lacks resources",
                 "check", nm_s(probe->spec->name), "error", error->what, NULL);
    probe->is_postponed = true;
    env_timer(probe->client->env, &probe->retry, SHORTAGE_RETRY_NS, probe_begin, probe);
}

/* ---- HTTP -------------------------------------------------------------------------- */
static void probe_prepare_http(struct secrets_probe *probe, struct nm_arena *arena,
                               struct net_request *request)
{
    const struct nm_service_check *spec = probe->spec;
    nomad_strings names = { 0 }, values = { 0 };

    for (uint32_t i = 0; i < spec->header.n; i++) {
        if (probe->omits_host && nm_strcaseeq(spec->header.k[i], "host"))
            continue;
        for (uint32_t k = 0; k < spec->header.v[i].n; k++) {
            nm_strings_push(arena, &names, spec->header.k[i]);
            nm_strings_push(arena, &values, spec->header.v[i].v[k]);
        }
    }
    request->fetch.header = "Connection: close";
    request->header_names = names.v;
    request->header_values = values.v;
    request->header_count = names.n;
    request->body = probe->body;
    request->wanted_header = "Location";
    request->accepts_partial_body = true;
}

/* Returns true if a redirect must be followed. With 307 and 308 the body would be sent
 * again, which Nomad does not do. */
static bool probe_is_redirected(const struct secrets_probe *probe, int code)
{
    /* Without an allocation, nothing restricts the address that a task could name. */
    if (!probe->alloc)
        return false;
    return code == 301 || code == 302 || code == 303 ||
           ((code == 307 || code == 308) && nm_empty(probe->body));
}

static void probe_follow_redirect(struct secrets_probe *probe, int code,
                                  const char *location)
{
    _cleanup_free_ char *url = net_url_resolve(probe->url, location);
    struct nm_arena *arena = probe->arena;

    if (++probe->hops > HOPS_MAX) {
        probe_fail(probe,
                   nm_arena_printf(arena, "nomad: Get \"%s\": stopped after 10 redirects",
                                   location));
    } else if (!url) {
        probe_fail(probe,
                   nm_arena_printf(
                       arena, "nomad: redirected to '%s', which this node cannot request",
                       location));
    } else {
        if (code < 307 && !nm_streq(probe->method, "HEAD")) {
            probe->method = "GET";
            probe->body = NULL;
        }
        /* As in Consul and Nomad, a location without a scheme keeps the Host header. */
        probe->omits_host |= location[strcspn(location, ":/?#")] == ':';
        probe->url = nm_arena_str(arena, url);
        probe->remaining_ns -= env_mono(probe->client->env) - probe->connect_ns;
        probe_send(probe);
    }
}

/* ---- gRPC -------------------------------------------------------------------------- */
static void probe_prepare_grpc(struct secrets_probe *probe, struct nm_buf *message,
                               struct net_request *request)
{
    const struct nm_service_check *spec = probe->spec;
    size_t length = strlen(nm_s(spec->grpc_service));

    nm_buf_reserve(message, 1);
    if (length) {
        nm_buf_putc(message, 0x0a);
        for (size_t rest = length; rest; rest >>= 7)
            nm_buf_putc(message, (int)(rest & 0x7f) | (rest > 0x7f ? 0x80 : 0));
        nm_buf_puts(message, spec->grpc_service);
    }
    request->fetch.grpc = message->p;
    request->fetch.grpc_n = message->n;
    if (!nm_empty(spec->tls_server_name)) {
        static const char *const host = "Host";

        request->header_names = &host;
        request->header_values = &spec->tls_server_name;
        request->header_count = 1;
    }
}

/* Handles the answer of grpc.health.v1. Health 1 means SERVING. */
static void probe_finish_grpc(struct secrets_probe *probe,
                              const struct net_response *response)
{
    static const char *const healths[] = { "UNKNOWN", "SERVING", "NOT_SERVING",
                                           "SERVICE_UNKNOWN" };
    const char *body = response->body;
    unsigned health = response->body_size == 2 && body[0] == 0x08 ? (unsigned)body[1] : 0;

    if (response->status)
        probe_fail(probe, nm_arena_printf(probe->arena, "nomad: gRPC status %d: %s",
                                          response->status, body));
    else if (health != 1)
        probe_fail(probe, nm_arena_printf(probe->arena, "nomad: the service is %s",
                                          healths[health % NM_COUNT(healths)]));
    else
        probe_finish(probe, true, 0, "nomad: grpc ok");
}

/* ---- requests ---------------------------------------------------------------------- */
static bool probe_error_is_inconclusive(const struct secrets_probe *probe, int code)
{
    return code == -EPERM || code == -EACCES ||
           (nm_has_prefix(probe->url, "https:") && code != -ECONNREFUSED &&
            code != -ETIME);
}

static void probe_on_response(const struct net_response *response, void *arg)
{
    struct secrets_probe *probe = arg;
    int code = response->status;

    probe->transfer = NULL;
    probe->is_refused = response->error && response->error->code == -ECONNREFUSED;
    probe->is_inconclusive =
        response->error && probe_error_is_inconclusive(probe, response->error->code);
    if (response->error && response->error->code == -EAGAIN)
        probe_postpone(probe, response->error);
    else if (response->error)
        probe_fail(probe, probe_format_error(probe, response->error));
    else if (nm_streq(probe->spec->type, "tcp"))
        probe_finish(probe, true, 0, "nomad: tcp ok");
    else if (nm_streq(probe->spec->type, "grpc"))
        probe_finish_grpc(probe, response);
    else if (!nm_empty(response->header) && probe_is_redirected(probe, code))
        probe_follow_redirect(probe, code, response->header);
    else
        probe_finish(probe, code < 400, code,
                     code == 200 ? "nomad: http ok" : response->body);
}

static int probe_check_address(const struct sockaddr *address, void *arg,
                               struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct secrets_probe *probe = arg;
    int port = nm_destination_get_port(address);
    nm_ints apis = { 0 };

    if (!probe->connect_ns)
        probe->connect_ns = env_mono(probe->client->env);
    /* The job chooses the method and the body, and so could call these APIs. */
    if (nm_streq(probe->spec->type, "http"))
        apis = protected_ports_list_apis(probe->client, probe->namespace, arena);
    if (protected_ports_contain(&apis, port))
        return nm_fail(reterr, -EPERM,
                       "jobs cannot request the port %d, through which they could read "
                       "metadata services. The operator can allow them with the client's "
                       "option \"metadata.namespaces\"",
                       port);
    return probe->alloc ? alloc_check_destination(probe->alloc, address, reterr) : 0;
}

static void probe_send(struct secrets_probe *probe)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_buf_done) struct nm_buf message = { 0 };
    struct client *client = probe->client;
    struct net_request request = {
        .fetch.url = probe->url,
        .fetch.method = probe->method,
        .fetch.any_certificate = probe->spec->tls_skip_verify,
        .fetch.timeout_ns = NM_MAX(probe->remaining_ns, 1),
        .server_name = probe->spec->tls_server_name,
        .tenant = probe->namespace,
        .body_bytes_max = BODY_MAX,
        .check_address = probe_check_address,
    };

    probe->connect_ns = 0;
    /* Services can listen on the loopback interface. */
    request.fetch.allowed_networks = nm_arena_printf(
        arena, NM_LOOPBACK_NETWORKS ",%s", nm_s(client->o.plugins.allowed_networks));
    if (nm_streq(probe->spec->type, "tcp"))
        request.only_connects = true;
    else if (nm_streq(probe->spec->type, "grpc"))
        probe_prepare_grpc(probe, &message, &request);
    else
        probe_prepare_http(probe, arena, &request);
    probe->transfer =
        net_request_send(client->o.loop, &request, probe_on_response, probe);
}

/* Sends the current request with the whole timeout of the check. */
static void probe_begin(void *arg)
{
    struct secrets_probe *probe = arg;
    int64_t timeout_ns = probe->spec->timeout.ns;

    probe->remaining_ns = timeout_ns > 0 ? timeout_ns : DEFAULT_TIMEOUT_NS;
    probe_send(probe);
}

static size_t probe_count_bytes(const struct secrets_probe *probe)
{
    const nm_strings_map *header = &probe->spec->header;
    size_t bytes = strlen(probe->url) + strlen(nm_s(probe->method)) +
                   strlen(nm_s(probe->body)) + strlen(nm_s(probe->spec->grpc_service));

    for (uint32_t i = 0; i < header->n; i++)
        for (uint32_t k = 0; k < header->v[i].n; k++)
            bytes += strlen(header->k[i]) + strlen(nm_s(header->v[i].v[k]));
    return bytes;
}

struct secrets_probe *probe_start(struct client *client, const struct alloc_runner *alloc,
                                  const struct nm_service_check *spec, const char *ip,
                                  int64_t port, probe_cb *fn, void *arg)
{
    _cleanup_(nm_buf_done) struct nm_buf url = { 0 };
    struct nm_arena *arena = nm_arena_new();
    struct secrets_probe *probe = NM_GET_N(arena, 1, struct secrets_probe);
    const char *path = "";
    bool uses_tls = false;

    client_ref(client);
    *probe = (struct secrets_probe){ .client = client,
                                     .arena = arena,
                                     .alloc = alloc,
                                     .spec = spec,
                                     .fn = fn,
                                     .arg = arg };
    probe->namespace = nm_arena_str(arena, alloc ? alloc->alloc->namespace : "");
    probe->address = task_env_host_port(arena, ip, port);
    if (nm_streq(spec->type, "grpc")) {
        probe->method = "POST";
        path = "/grpc.health.v1.Health/Check";
        uses_tls = spec->grpc_use_tls;
    } else if (!nm_streq(spec->type, "tcp")) {
        probe->method = nm_empty(spec->method) ? "GET" : spec->method;
        probe->body = spec->body;
        path = nm_s(spec->path);
        uses_tls = nm_streq(spec->protocol, "https");
    }
    nm_buf_printf(&url, "%s://%s/", uses_tls ? "https" : "http", probe->address);
    nm_url_put_whole(&url, path + (*path == '/'));
    probe->url = nm_arena_str(arena, nm_buf_cstr(&url));
    probe->ticket = (struct share_ticket){ .kind = SHARE_PROBE,
                                           .bytes = probe_count_bytes(probe),
                                           .on_granted = probe_begin,
                                           .arg = probe };
    if (share_acquire(client, probe->namespace, &probe->ticket))
        probe_begin(probe);
    return probe;
}
