/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the settings of discovery-consul, sends its requests to Consul, and reports the
 * node's Consul agents as node attributes. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/net/url_part.h"
#include "common/text/ignored.h"
#include "common/text/text.h"
#include "consul.h"

/* Suffices for the longest ID of a service if each of its bytes is escaped. */
#define URL_BYTES_MAX 16384
#define LIST_EXTRA_TIME_NS 15000000000 /* for consul_call_list() */
#define CLUSTER(m, d, text) NOMAD_FIELD(struct consul_cluster, m, .dflt = d, .doc = text)

struct consul_settings {
    nomad_blocks cluster;
};
static const struct nomad_field template_rows[] = {
    CLUSTER(address, "\"127.0.0.1:8500\"", "Address of the node's Consul agent."),
    NOMAD_FIELD(struct consul_cluster, token, .flags = NOMAD_SECRET,
                .doc = "Token for tasks without a Consul identity."),
    NOMAD_FIELD(struct consul_cluster, auth, .flags = NOMAD_SECRET,
                .doc = "Credentials for basic authentication, user:password."),
    CLUSTER(ssl, "false", "Use TLS."),
    CLUSTER(ca_file, NULL, "PEM file with CA certificates."),
    CLUSTER(cert_file, NULL, "PEM file with the client certificate."),
    CLUSTER(key_file, NULL, "PEM file with the private key of the client certificate."),
    CLUSTER(insecure, "false", "Accept any certificate of the server."),
};
static const struct nomad_schema template_schema =
    NOMAD_SCHEMA(struct consul_cluster, template_rows);
static const struct nomad_field cluster_rows[] = {
    NOMAD_FIELD(struct consul_cluster, name, .flags = NOMAD_LABEL,
                .doc = "Name that jobs use: service { cluster }."),
    CLUSTER(address, "\"127.0.0.1:8500\"",
            "Address of the node's Consul agent: HOST:PORT, a URL, or unix:///PATH."),
    NOMAD_FIELD(struct consul_cluster, token, .flags = NOMAD_SECRET,
                .doc = "Token with the right service:write. Empty: CONSUL_HTTP_TOKEN."),
    NOMAD_FIELD(struct consul_cluster, auth, .flags = NOMAD_SECRET,
                .doc = "Credentials for basic authentication, user:password."),
    CLUSTER(ns, NULL, "Namespace for jobs that name none, if Consul has them."),
    CLUSTER(ssl, "false", "Use TLS."),
    CLUSTER(ca_file, NULL, "PEM file with CA certificates."),
    CLUSTER(cert_file, NULL, "PEM file with the client certificate."),
    CLUSTER(key_file, NULL, "PEM file with the private key of the client certificate."),
    CLUSTER(insecure, "false", "Accept any certificate of the server."),
    CLUSTER(timeout, "\"5s\"", "Time limit for a request."),
    CLUSTER(service_auth_method, "\"nomad-workloads\"",
            "Auth method with which services log in."),
    CLUSTER(task_auth_method, "\"nomad-workloads\"",
            "Auth method with which tasks log in."),
    CLUSTER(grpc_address, NULL,
            "Address of the agent's gRPC port, for proxies. Empty: as the agent reports "
            "it."),
    CLUSTER(grpc_ca_file, NULL,
            "PEM file with the authorities of the gRPC port. It implies TLS."),
    CLUSTER(share_ssl, "true",
            "Give the client certificate also to proxies and to tasks with native "
            "support of the mesh, if their job is in namespaces."),
    NODE_IDENTITY_FIELD(struct consul_cluster,
                        "the client certificate and its key in the mesh"),
    CLUSTER(gateway_namespaces, NULL,
            "Namespaces whose jobs can write the configuration of ingress and "
            "terminating gateways with the token of a server. \"*\" means all "
            "namespaces. Empty: no job can."),
    NOMAD_FIELD_BLOCK(
        struct consul_cluster, templates, &template_schema,
        .doc = "Connection with which the templates of jobs read. They use no other "
               "setting of the cluster. Default: the agent's consul block of this name."),
};
static const struct nomad_schema cluster_schema =
    NOMAD_SCHEMA(struct consul_cluster, cluster_rows);
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD_BLOCKS(struct consul_settings, cluster, &cluster_schema,
                       .doc = "A Consul cluster."),
};
const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct consul_settings, settings_rows);

const struct consul_cluster *cluster_at(const struct nomad_instance *in, uint32_t index)
{
    const struct consul_settings *settings = in->config;

    return index < settings->cluster.n ? settings->cluster.v[index] : NULL;
}

const struct consul_cluster *cluster_find(struct nomad_instance *in, const char *name)
{
    const struct consul_cluster *cluster;

    for (uint32_t i = 0; (cluster = cluster_at(in, i)); i++)
        if (!strcmp(cluster->name, name))
            return cluster;
    nomad_fail(in, -ENOENT, "no Consul cluster \"%s\" is configured on this node", name);
    return NULL;
}

/* ---- requests ---------------------------------------------------------------------- */
static const char *text_or_null(const char *text)
{
    return text && *text ? text : NULL;
}

/* Formats the URL of a request. *ret_socket is the path of the unix socket, if there is
 * one. */
static int request_format_url(const struct consul_call *call, char *url, size_t cap,
                              const char **ret_socket)
{
    const char *at = call->cluster->address,
               *scheme = call->cluster->ssl ? "https://" : "http://";
    bool none =
        !text_or_null(call->ns) || (!*call->cluster->ns && !strcmp(call->ns, "default"));
    /* Consul editions without namespaces reject every namespace, even "default" */
    const char *ns = none ? text_or_null(call->cluster->ns) : call->ns;
    char *escaped = text_url(ns ? ns : "");
    int n;

    *ret_socket = NULL;
    if (!strncmp(at, "unix://", 7)) {
        *ret_socket = at + 7;
        at = "localhost";
    } else if (!strncmp(at, "http://", 7)) {
        at += 7; /* the setting ssl has priority, as it has for templates and tasks */
    } else if (strstr(at, "://")) {
        scheme = "";
    }
    n = snprintf(url, cap, "%s%s/v1/%s%s%s", scheme, url_part_trim(at).text, call->path,
                 !ns                       ? ""
                 : strchr(call->path, '?') ? "&ns="
                                           : "?ns=",
                 escaped);
    free(escaped);
    return n > 0 && (size_t)n < cap ? 0 : -ENAMETOOLONG;
}

/* Returns advice for the operator about a token error. Returns "" for a workload's own
 * token, which is renewed without the operator. */
static const char *error_get_advice(const struct consul_call *call, int code,
                                    const char *token)
{
    if (text_or_null(call->token))
        return "";
    if (code == -EACCES && !strcmp(call->path, "acl/login"))
        return "; check the auth method and its binding rules in Consul. \"nomad setup "
               "consul\" admits only the namespace default: for another one, the "
               "operator must run \"consul acl binding-rule create\" for services, or "
               "create the role nomad-tasks-NAMESPACE for tasks "
               "(docs/guide/network/discovery.md)";
    return code == -EKEYEXPIRED
               ? "; this Consul does not accept the agent's token: set a valid one in "
                 "consul { token } of the agent's configuration, or in CONSUL_HTTP_TOKEN"
           : code != -EACCES ? ""
           : token ? "; grant this permission to the token in consul { token }, or give "
                     "services their own identity (consul { service_identity })"
                   : "; set consul { token } in the agent's file, or "
                     "CONSUL_HTTP_TOKEN";
}

/* The text can quote names that a job has chosen, so only its start counts. */
static int response_get_code(int status, const char *text)
{
    size_t length = strcspn(text, "\"");

    if (status == 404 ||
        memmem(text, length, "Unknown service", strlen("Unknown service")))
        return -ENOENT;
    if (memmem(text, length, "ACL not found", strlen("ACL not found")))
        return -EKEYEXPIRED;
    if (status == 403 || status == 401)
        return -EACCES;
    return status >= 500 || status == 429 ? -EAGAIN : -EINVAL;
}

/* Reports an error response, which is one line of text. Consul returns status 500 if it
 * has no leader or if the agent's state is inconsistent. */
static int consul_fail(struct nomad_instance *in, const struct consul_call *call,
                       const char *token, int status, const json_t *answer)
{
    const char *text = json_string_value(answer) ? json_string_value(answer) : "";
    int code = response_get_code(status, text);

    return nomad_fail(in, code, "Consul \"%s\" answered %s %.200s with %d: %.400s%s",
                      call->cluster->name, call->method, call->path, status, text,
                      error_get_advice(call, code, token));
}

static struct net_peer *cluster_get_peer(const struct nomad_instance *in,
                                         const struct consul_cluster *cluster)
{
    struct consul_state *state = in->state;
    uint32_t i = 0;

    while (cluster_at(in, i) && cluster_at(in, i) != cluster)
        i++;
    /* With more than CONSUL_PEERS clusters, some share an entry of `peers`. The only
     * effect is that a pause requested by one of them also applies to the others. */
    return &state->peers[i % CONSUL_PEERS];
}

/* Returns true if no job influences the request. Only the response to such a request can
 * pause all requests, because a job can cause the status 429 for its own ones. */
static bool call_is_of_node(const struct consul_call *call)
{
    return !strcmp(call->path, "agent/self") || !strcmp(call->path, "agent/services") ||
           !strcmp(call->path, "agent/checks");
}

static bool call_has_long_answer(const struct consul_call *call)
{
    return !strncmp(call->path, "agent/", strlen("agent/")) ||
           !strncmp(call->path, "catalog/service", strlen("catalog/service")) ||
           !strncmp(call->path, "catalog/node-", strlen("catalog/node-")) ||
           !strncmp(call->path, "health/node/", strlen("health/node/"));
}

static thread_local int last_status;

bool consul_can_serve_others(void)
{
    return last_status == 500 || last_status == 429;
}

bool consul_lacks_servers(void)
{
    return last_status == 0 || last_status == 500;
}

bool consul_lacks_acl(void)
{
    return last_status == 401;
}

const char *cluster_get_token(const struct consul_cluster *cluster)
{
    return text_or_null(cluster->token) ? cluster->token
                                        : text_or_null(getenv("CONSUL_HTTP_TOKEN"));
}

/* `list` receives the response instead of `ret`, and can be NULL. */
static int consul_send(struct nomad_instance *in, const struct consul_call *call,
                       struct json_stream *list, json_t **ret)
{
    const char *token =
        text_or_null(call->token) ? call->token : cluster_get_token(call->cluster);
    const char *keys[] = { "X-Consul-Token" }, *vals[] = { token };
    char *body = call->body_take ? json_dumps(call->body_take, JSON_COMPACT) : NULL;
    const char *colon =
        text_or_null(call->cluster->auth) ? strchr(call->cluster->auth, ':') : NULL;
    char *user = colon
                     ? strndup(call->cluster->auth, (size_t)(colon - call->cluster->auth))
                     : NULL;
    struct nomad_http_request rq = {
        .size = sizeof rq,
        .method = call->method,
        .headers = { text_or_null(token) ? 1 : 0, keys, vals },
        .body = body,
        .body_n = body ? strlen(body) : 0,
        .connect_timeout = call->cluster->timeout,
        .timeout = call->cluster->timeout,
        .insecure = call->cluster->insecure,
        .ca_file = text_or_null(call->cluster->ca_file),
        .cert_file = text_or_null(call->cluster->cert_file),
        .key_file = text_or_null(call->cluster->key_file),
        .username = user,
        .password = colon ? colon + 1 : NULL,
        .max = call_has_long_answer(call) ? CONSUL_ANSWER_MAX : 0,
        .secret = true,
        .direct = true,
    };
    struct net_peer *shared = cluster_get_peer(in, call->cluster);
    struct net_peer copy = { shared->quiet_until_s };
    char url[URL_BYTES_MAX], who[100];
    int r = request_format_url(call, url, sizeof url, &rq.unix_socket), status = 0;
    json_t *answer = NULL;

    json_decref(call->body_take);
    rq.url = url;
    if (list) {
        rq.write = json_stream_write;
        rq.ref = list;
        rq.body_on_ok = true;
        rq.timeout.ns += LIST_EXTRA_TIME_NS;
    }
    snprintf(who, sizeof who, "Consul \"%s\"", call->cluster->name);
    if (r < 0)
        nomad_fail(in, r, "the URL of the request to Consul is too long");
    else
        r = peer_request(in, call_is_of_node(call) ? shared : &copy, who, &rq, &status,
                         &answer);
    last_status = status;
    free(body);
    free(user);
    if (r == 0 && status / 100 != 2)
        r = consul_fail(in, call, text_or_null(token), status, answer);
    else if (r == 0 && ret && !json_is_object(answer) && !json_is_array(answer))
        r = peer_fail_format(in, who);
    else if (r == 0 && list && !list->is_complete)
        r = peer_fail_format(in, who);
    if (r == 0 && ret)
        *ret = answer;
    else
        json_decref(answer);
    return r;
}

int consul_call(struct nomad_instance *in, const struct consul_call *call, json_t **ret)
{
    return consul_send(in, call, NULL, ret);
}

int consul_call_list(struct nomad_instance *in, const struct consul_call *call,
                     json_stream_visit *visit, const void *arg)
{
    struct json_stream list = { .visit = visit, .arg = arg };
    int code = consul_send(in, call, &list, NULL);

    explicit_bzero(list.text, sizeof list.text);
    return code;
}

/* ---- attributes of the node -------------------------------------------------------- */
static int consul_init(struct nomad_instance *in)
{
    struct consul_state *state = in->state;

    json_object_seed(0);
    for (uint32_t i = 0; cluster_at(in, i); i++) {
        const struct consul_cluster *cluster = cluster_at(in, i);

        if (*cluster->auth && !strchr(cluster->auth, ':'))
            return nomad_fail(in, -EINVAL, "cluster \"%s\": auth must be user:password",
                              cluster->name);
        setting_warn_if(in, *cluster->key_file && !*cluster->cert_file, "key_file",
                        "without cert_file");
    }
    pthread_mutex_init(&state->lock, NULL);
    state->definitions = json_object();
    state->homes = json_object();
    state->namespaces = json_object();
    state->searched = json_object();
    state->maintenance = json_object();
    return 0;
}

static void consul_fini(struct nomad_instance *in)
{
    struct consul_state *state = in->state;

    json_decref(state->definitions);
    json_decref(state->homes);
    json_decref(state->namespaces);
    json_decref(state->searched);
    json_decref(state->maintenance);
    pthread_mutex_destroy(&state->lock);
}

/* Reports "consul.version" for the default cluster, "consul.<name>.version" for others.
 */
static void attribute_report(struct nomad_fingerprint *out,
                             const struct consul_cluster *cluster, const char *before,
                             const char *what, const char *value)
{
    bool main = !strcmp(cluster->name, "default");
    char key[200];

    snprintf(key, sizeof key, "%sconsul.%s%s%s", before, main ? "" : cluster->name,
             main ? "" : ".", what);
    if (value)
        out->set(out->ref, key, value);
}

/* Reports whether this Consul has a service mesh, and the port for its proxies. Jobs with
 * `connect` are placed on nodes that report this port. */
static void agent_report_mesh(struct nomad_fingerprint *out,
                              const struct consul_cluster *cluster, const json_t *self)
{
    const json_t *on =
        json_object_get(json_object_get(self, "DebugConfig"), "ConnectEnabled");
    int port = cluster_get_grpc_port(cluster, self);
    char text[20];

    attribute_report(out, cluster, "", "connect", json_is_true(on) ? "true" : "false");
    snprintf(text, sizeof text, "%d", port);
    attribute_report(out, cluster, "", "grpc", port ? text : NULL);
}

/* Reports the ports of the HTTP API, whose callers can register checks. */
static void agent_report_api_ports(struct nomad_fingerprint *out,
                                   const struct consul_cluster *cluster,
                                   const json_t *debug)
{
    static const char *const members[] = { "HTTPPort", "HTTPSPort" };
    char text[16] = "";

    for (size_t i = 0; i < sizeof members / sizeof *members; i++) {
        json_int_t port = json_integer_value(json_object_get(debug, members[i]));
        size_t length = strlen(text);

        if (port > 0 && port <= UINT16_MAX)
            snprintf(text + length, sizeof text - length, "%s%d", length ? " " : "",
                     (int)port);
    }
    attribute_report(out, cluster, "", "api_ports", *text ? text : NULL);
}

/* Reports the attributes of a Consul agent. */
static void agent_report_attributes(struct nomad_fingerprint *out,
                                    const struct consul_cluster *cluster,
                                    const json_t *self)
{
    const json_t *config = json_object_get(self, "Config");
    const json_t *debug = json_object_get(self, "DebugConfig");
    const json_t *dns = json_array_get(json_object_get(debug, "DNSAddrs"), 0);
    const char *version = json_string_value(json_object_get(config, "Version"));
    const char *addr = json_string_value(dns), *end;
    bool paid = version && strstr(version, "+ent");
    char text[200];

    attribute_report(out, cluster, "", "version", version);
    attribute_report(out, cluster, "", "sku", paid ? "ent" : "oss");
    attribute_report(out, cluster, "", "ft.namespaces", paid ? "true" : "false");
    attribute_report(out, cluster, "", "revision",
                     json_string_value(json_object_get(config, "Revision")));
    attribute_report(out, cluster, "", "datacenter",
                     json_string_value(json_object_get(config, "Datacenter")));
    attribute_report(out, cluster, "", "partition",
                     json_string_value(json_object_get(config, "Partition")));
    attribute_report(out, cluster, "", "segment",
                     json_string_value(json_object_get(debug, "SegmentName")));
    attribute_report(out, cluster, "", "server",
                     json_is_true(json_object_get(config, "Server")) ? "true" : "false");
    attribute_report(out, cluster, "unique.", "name",
                     json_string_value(json_object_get(config, "NodeName")));
    snprintf(text, sizeof text, "%lld",
             (long long)json_integer_value(json_object_get(debug, "DNSPort")));
    attribute_report(out, cluster, "", "dns.port", text);
    addr = addr && strstr(addr, "://") ? strstr(addr, "://") + 3 : addr;
    end = addr ? strrchr(addr, ':') : NULL;
    if (end) {
        snprintf(text, sizeof text, "%.*s", (int)(end - addr), addr);
        attribute_report(out, cluster, "unique.", "dns.addr", text);
    }
    agent_report_api_ports(out, cluster, debug);
    agent_report_mesh(out, cluster, self);
}

/* Reports the attributes of each Consul cluster. A node without Consul is healthy, unless
 * it had Consul before. If Consul rejects the token, the reason is reported. */
static int consul_fingerprint(struct nomad_instance *in, struct nomad_fingerprint *out)
{
    struct consul_state *state = in->state;
    const struct consul_cluster *cluster;
    int bad = 0;

    for (uint32_t i = 0; (cluster = cluster_at(in, i)); i++) {
        json_t *self = NULL;
        int r = consul_call(
            in, &(struct consul_call){ cluster, "GET", "agent/self", NULL, NULL, NULL },
            &self);

        if (r == 0 && !json_is_object(json_object_get(self, "Config")))
            r = peer_fail_format(in, "Consul");
        if (r == 0) {
            agent_report_attributes(out, cluster, self);
            state->agent_responded = true;
        } else if (!bad) {
            bad = r;
        }
        json_decref(self);
    }
    if (bad == -EAGAIN && !state->agent_responded) {
        out->health(out->ref, NOMAD_UNDETECTED,
                    "No Consul agent responds at the configured address");
        return 0;
    }
    out->health(out->ref, NOMAD_HEALTHY, "Healthy");
    return bad;
}

static const struct nomad_discovery discovery = {
    .size = sizeof discovery,
    .flags = NOMAD_RUNS_CHECKS | NOMAD_DESCRIBES_REQUESTS,
    .apply = consul_apply,
    .list = consul_list,
    .ask = consul_ask,
    .fingerprint = consul_fingerprint,
    .find = consul_find,
    .login = consul_login,
    .logout = consul_logout,
};

NOMAD_FACT("settings_block", "consul");
/* Templates have their own copy of the connection, so that jobs get no credential that a
 * plugin block adds to the cluster. Only an explicit share_ssl = true gives the node's
 * key to all namespaces. */
NOMAD_FACT("settings_keys",
           "address token auth ns=namespace ca_file cert_file key_file timeout "
           "service_auth_method task_auth_method grpc_address grpc_ca_file "
           "ssl:bool insecure=verify_ssl:not share_ssl namespaces=share_ssl:all "
           "templates.address=address templates.token=token templates.auth=auth "
           "templates.ssl=ssl:bool templates.insecure=verify_ssl:not "
           "templates.ca_file=ca_file templates.cert_file=cert_file "
           "templates.key_file=key_file");
NOMAD_FACT("idle", "stop_if_undetected");
NOMAD_FACT("environment", "CONSUL_");
NOMAD_FACT("local_ports", "8500 8502 8503");
NOMAD_FACT("api_ports", "8500");
NOMAD_PLUGIN(DISCOVERY, "consul", "1.0.0", &discovery, .config = &settings_schema,
             .state_size = sizeof(struct consul_state), .init = consul_init,
             .fini = consul_fini, .list_external = consul_list_external,
             .remove_external = consul_remove_external);
