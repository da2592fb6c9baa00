/* SPDX-License-Identifier: Apache-2.0 */
/* Answers NOMAD_FIND_MESH_START with the settings that a task needs to reach Consul. The
 * task is the Envoy proxy of a service, or implements the mesh protocol itself.
 *
 * A group with its own network cannot reach the Consul agent on the node's loopback
 * address. Its tasks use a unix socket, which the host connects to the agent. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/text/json.h"
#include "common/text/text.h"
#include "consul.h"
#include "envoy.h"

#define GRPC_PORT 8502
#define GRPC_TLS_PORT 8503
#define PEM_MAX (256 << 10)
#define SOCKET_PATH_MAX 107 /* unix(7) */
/* Envoy version to use if Consul does not report which versions it supports */
#define ENVOY_VERSION "1.11.2"

/* ---- Consul's gRPC port ------------------------------------------------------------ */
struct consul_grpc {
    char host[256];
    int port; /* 0: Consul has no gRPC port */
    bool tls;
};

/* Splits "https://[::1]:8503" into its parts. */
static void address_split(const char *text, struct consul_grpc *to)
{
    const char *at = strstr(text, "://"), *end, *colon;

    to->tls |= !strncmp(text, "https://", 8);
    at = at ? at + 3 : text;
    if (strchr(
            at,
            '@')) /* Tasks get the result, so it must lack the user and the password. */
        at = strrchr(at, '@') + 1;
    end = at + strcspn(at, "/");
    colon = end;
    while (colon > at && *colon != ':' && *colon != ']')
        colon--;
    if (*colon == ':' && colon > at) {
        to->port = atoi(colon + 1);
        end = colon;
    }
    snprintf(to->host, sizeof to->host, "%.*s", (int)(end - at - 2 * (*at == '[')),
             at + (*at == '['));
}

/* Finds the gRPC port in Consul's response to agent/self. Consul 1.14 has a port of its
 * own for TLS. Earlier versions use TLS if their HTTP port does. */
static void grpc_find_port(const struct consul_cluster *cluster, const json_t *self,
                           struct consul_grpc *to)
{
    const json_t *ports = json_object_get(json_object_get(self, "xDS"), "Ports");
    int64_t plain = json_int(ports, "Plaintext"), tls = json_int(ports, "TLS");

    if (!ports)
        plain = json_int(json_object_get(self, "DebugConfig"), "GRPCPort");
    to->tls |=
        *cluster->grpc_ca_file || (cluster->ssl && (tls > 0 || !ports)) || plain <= 0;
    to->port = (int)(to->tls && ports ? tls : plain);
    if (to->port < 0)
        to->port = 0;
}

static struct consul_grpc cluster_get_grpc(const struct consul_cluster *cluster,
                                           const json_t *self)
{
    struct consul_grpc to = { .host = "127.0.0.1" };

    if (*cluster->grpc_address) {
        to.tls = *cluster->grpc_ca_file;
        address_split(cluster->grpc_address, &to);
        if (!to.port)
            to.port = to.tls ? GRPC_TLS_PORT : GRPC_PORT;
        return to;
    }
    if (strncmp(cluster->address, "unix://", 7) != 0)
        address_split(cluster->address, &to);
    to.tls = false;
    grpc_find_port(cluster, self, &to);
    return to;
}

int cluster_get_grpc_port(const struct consul_cluster *cluster, const json_t *self)
{
    return cluster_get_grpc(cluster, self).port;
}

/* ---- certificates ------------------------------------------------------------------ */
static int pem_file_read(struct nomad_instance *in, const char *path, char **ret)
{
    FILE *file = *path ? fopen(path, "re") : NULL;
    size_t n;

    *ret = calloc(1, PEM_MAX + 1);
    if (*path && !file)
        return nomad_fail(in, -errno, "cannot read %s: %s", path, strerror(errno));
    if (!*ret)
        return -ENOMEM;
    n = file ? fread(*ret, 1, PEM_MAX + 1, file) : 0;
    if (file)
        fclose(file);
    if (n > PEM_MAX)
        return nomad_fail(in, -EFBIG, "%s has more than %d KiB", path, PEM_MAX >> 10);
    return 0;
}

struct consul_pem {
    char *ca, *cert, *key;
};

/* Reads the certificates to pass to tasks: the CA certificate, and the agent's own
 * certificate and key only if share_ssl is set. Fails if the job cannot have this key.
 * If `ca` is NULL, the task does not use TLS, and all texts are empty. */
static int pem_read(struct nomad_instance *in, const struct consul_cluster *cluster,
                    const struct nomad_query *query, const char *ca,
                    struct consul_pem *ret)
{
    const char *job_ns = text_map_get(&query->args, "namespace");
    bool is_shared =
        ca && cluster->share_ssl && (*cluster->cert_file || *cluster->key_file);
    int r;

    if (is_shared && !node_identity_is_allowed(&cluster->namespaces, job_ns))
        return nomad_fail(in, -EACCES,
                          "jobs of the namespace \"%s\" cannot get the node's key for "
                          "Consul. If Consul needs no client certificate, the operator "
                          "can set share_ssl = false in the consul block. Otherwise: "
                          "plugin \"consul\" { config { cluster \"%s\" { namespaces = "
                          "[\"%s\"] } } }",
                          job_ns, cluster->name, job_ns);
    r = pem_file_read(in, ca ? ca : "", &ret->ca);
    if (r == 0)
        r = pem_file_read(in, is_shared ? cluster->cert_file : "", &ret->cert);
    if (r == 0)
        r = pem_file_read(in, is_shared ? cluster->key_file : "", &ret->key);
    return r;
}

static void pem_free(struct consul_pem *pem)
{
    free(pem->ca);
    free(pem->cert);
    if (pem->key)
        explicit_bzero(pem->key, strlen(pem->key));
    free(pem->key);
}

/* ---- items of the answer ----------------------------------------------------------- */
static void item_add(struct nomad_found *out, const char *type, const char *name,
                     const char *value)
{
    char text[300];

    snprintf(text, sizeof text, "%s:%s", type, name);
    out->item(out->ref, text, value, strlen(value));
}

/* Writes the path of a unix socket of the task, in the folder of its allocation. */
static int socket_make_path(struct nomad_instance *in, const struct nomad_query *query,
                            const char *what, char path[SOCKET_PATH_MAX + 1])
{
    const char *folder = text_map_get(&query->args, "alloc_dir");
    char name[64];
    int n;

    snprintf(name, sizeof name, "%s-%s.sock", what, text_map_get(&query->args, "index"));
    n = snprintf(path, SOCKET_PATH_MAX + 1, "%s/tmp/%s", folder, name);
    if (n > SOCKET_PATH_MAX)
        return nomad_fail(in, -ENAMETOOLONG,
                          "the path of a unix socket can have %d characters, and "
                          "%s/tmp/%s has %d: use a shorter data_dir, or a driver with "
                          "folders of its own, such as exec or docker",
                          SOCKET_PATH_MAX, folder, name, n);
    return 0;
}

/* Returns the address under which a task reaches Consul: directly, or through a socket
 * that the host connects to Consul. `path` gets the path of the socket. */
static int address_for_task(struct nomad_instance *in, const struct nomad_query *query,
                            const char *what, const char *host, int port,
                            struct nomad_found *out, char path[SOCKET_PATH_MAX + 1],
                            struct envoy_address *ret)
{
    char to[300];
    int r;

    *ret = (struct envoy_address){ host, port };
    if (strcmp(text_map_get(&query->args, "network"), "own") != 0)
        return 0;
    r = socket_make_path(in, query, what, path);
    if (r < 0)
        return r;
    snprintf(to, sizeof to,
             !port               ? "unix://%s"
             : strchr(host, ':') ? "tcp://[%s]:%d"
                                 : "tcp://%s:%d",
             host, port);
    item_add(out, "socket", strrchr(path, '/') + 1, to);
    *ret = (struct envoy_address){ path, 0 };
    return 0;
}

/* ---- the proxy --------------------------------------------------------------------- */
/* Reads the proxy's registration from Consul. Fails with -EAGAIN until the proxy is
 * registered, because Consul aborts the requests of unknown proxies. */
static int proxy_read(struct nomad_instance *in, const struct consul_cluster *cluster,
                      const struct nomad_query *query, const char *token, const char *id,
                      json_t **ret)
{
    char *path = text_url_format("agent/service/%s", id);
    int r = consul_call(
        in, &(struct consul_call){ cluster, "GET", path, query->ns, NULL, token }, ret);

    free(path);
    return r == -ENOENT ? nomad_fail(in, -EAGAIN,
                                     "Consul \"%s\" has not registered the proxy %s yet",
                                     cluster->name, id)
                        : r;
}

static struct envoy_address argument_get_address(const struct nomad_query *query,
                                                 const char *key, char host[64])
{
    const char *text = text_map_get(&query->args, key), *colon = strrchr(text, ':');

    if (*text == '/') /* a unix socket */
        return (struct envoy_address){ text, 0 };
    snprintf(host, 64, "%.*s", (int)(colon ? colon - text : 0), text);
    return (struct envoy_address){ host, colon ? atoi(colon + 1) : 0 };
}

static json_t *tags_from_arguments(const struct nomad_query *query)
{
    static const char *const names[] = { "namespace", "job", "group", "alloc_id" };
    json_t *tags = json_object();
    char tag[32];

    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        snprintf(tag, sizeof tag, "nomad.%s", names[i]);
        json_put_text(tags, tag, text_map_get(&query->args, names[i]));
    }
    return tags;
}

static int proxy_write_start(struct nomad_instance *in,
                             const struct consul_cluster *cluster,
                             const struct nomad_query *query, const char *token,
                             const struct consul_grpc *grpc, const json_t *self,
                             const json_t *proxy, struct nomad_found *out)
{
    const char *ca = *cluster->grpc_ca_file ? cluster->grpc_ca_file : cluster->ca_file,
               *invalid = "";
    char path[SOCKET_PATH_MAX + 1], admin[64], ready[64], *text = NULL;
    char admin_socket[SOCKET_PATH_MAX + 1] = "";
    json_t *tags = tags_from_arguments(query), *start = NULL;
    struct consul_pem pem = { 0 };
    struct envoy_start envoy_start = {
        .proxy_id = json_text(proxy, "ID"),
        .service = query->name,
        .ns = json_text(proxy, "Namespace"),
        .partition = json_text(proxy, "Partition"),
        .datacenter = json_text(json_object_get(self, "Config"), "Datacenter"),
        .token = token ? token : "",
        .tls = grpc->tls,
        .admin = argument_get_address(query, "admin", admin),
        .admin_socket = admin_socket,
        .ready = { argument_get_address(query, "ready", ready),
                   { text_map_get(&query->args, "ready_socket"), 0 } },
        .tags = tags,
        .config = json_object_get(json_object_get(proxy, "Proxy"), "Config"),
    };
    int r = pem_read(in, cluster, query, grpc->tls ? ca : NULL, &pem);

    /* The admin interface would show the token to other jobs. */
    if (r == 0 && strcmp(text_map_get(&query->args, "loopback"), "own") != 0)
        r = socket_make_path(in, query, "envoy_admin", admin_socket);
    if (r == 0)
        r = address_for_task(in, query, "consul_grpc", grpc->host, grpc->port, out, path,
                             &envoy_start.consul);
    if (r == 0) {
        envoy_start.ca = pem.ca;
        envoy_start.cert = pem.cert;
        envoy_start.key = pem.key;
        start = envoy_new_start(&envoy_start, &invalid);
        /* Indentation would multiply the deeply nested values of a job. */
        text = start ? json_dumps(start, 0) : NULL;
        r = text ? 0
                 : nomad_fail(in, -EINVAL,
                              "service \"%s\": the proxy setting %s is not valid or not "
                              "supported: correct it in the `config` of the proxy",
                              query->name, invalid);
    }
    if (text)
        item_add(out, "file", "envoy_bootstrap.json", text);
    free(text);
    json_decref(start);
    json_decref(tags);
    pem_free(&pem);
    return r;
}

/* Reports the newest version of Envoy that Consul supports, for the name of the image. */
static void version_report(const json_t *self, struct nomad_found *out)
{
    const json_t *all = json_object_get(
        json_object_get(json_object_get(self, "xDS"), "SupportedProxies"), "envoy");
    const char *newest = json_string_value(json_array_get(all, 0));

    item_add(out, "env", "NOMAD_envoy_version", newest ? newest : ENVOY_VERSION);
}

static int proxy_start(struct nomad_instance *in, const struct consul_cluster *cluster,
                       const struct nomad_query *query, const char *token,
                       const json_t *self, struct nomad_found *out)
{
    bool is_sidecar = !strcmp(text_map_get(&query->args, "kind"), "connect-proxy");
    struct consul_grpc grpc = cluster_get_grpc(cluster, self);
    json_t *proxy = NULL;
    char id[500];
    int r;

    if (!grpc.port)
        return nomad_fail(
            in, -EAGAIN,
            "Consul \"%s\" has no port for proxies: set ports { grpc = %d } "
            "in the configuration of its agent",
            cluster->name, GRPC_PORT);
    snprintf(id, sizeof id, "%s%s", text_map_get(&query->args, "id"),
             is_sidecar ? "-sidecar-proxy" : "");
    version_report(self, out);
    r = proxy_read(in, cluster, query, token, id, &proxy);
    if (r == 0)
        r = proxy_write_start(in, cluster, query, token, &grpc, self, proxy, out);
    json_decref(proxy);
    return r;
}

/* ---- services that implement the protocol themselves ------------------------------- */
static void native_add_file(const struct nomad_query *query, const char *variable,
                            const char *file, const char *pem, struct nomad_found *out)
{
    char path[1024];

    if (!*pem)
        return;
    snprintf(path, sizeof path, "%s/%s", text_map_get(&query->args, "secrets_dir"), file);
    item_add(out, "file", file, pem);
    item_add(out, "env", variable, path);
}

static void native_add_address(const char *variable, const struct envoy_address *address,
                               struct nomad_found *out)
{
    char text[400];

    snprintf(text, sizeof text,
             !address->port               ? "unix://%s"
             : strchr(address->host, ':') ? "[%s]:%d"
                                          : "%s:%d",
             address->host, address->port);
    item_add(out, "env", variable, text);
}

static int native_start(struct nomad_instance *in, const struct consul_cluster *cluster,
                        const struct nomad_query *query, const char *token,
                        const json_t *self, struct nomad_found *out)
{
    char path[SOCKET_PATH_MAX + 1], grpc_path[SOCKET_PATH_MAX + 1];
    struct consul_grpc grpc = cluster_get_grpc(cluster, self),
                       http = { .host = "", .tls = cluster->ssl };
    struct envoy_address address;
    struct consul_pem pem = { 0 };
    int r;

    if (!strncmp(cluster->address, "unix://", 7))
        snprintf(http.host, sizeof http.host, "%s", cluster->address + 7);
    else
        address_split(cluster->address, &http);
    r = address_for_task(in, query, "consul_http", http.host, http.port, out, path,
                         &address);
    if (r == 0)
        native_add_address("CONSUL_HTTP_ADDR", &address, out);
    if (r == 0 && grpc.port) {
        r = address_for_task(in, query, "consul_grpc", grpc.host, grpc.port, out,
                             grpc_path, &address);
        native_add_address("CONSUL_GRPC_ADDR", &address, out);
    }
    if (token && *token)
        item_add(out, "env", "CONSUL_HTTP_TOKEN", token);
    if (*cluster->ns)
        item_add(out, "env", "CONSUL_NAMESPACE", cluster->ns);
    if (r == 0 && http.tls && cluster->share_ssl) {
        r = pem_read(in, cluster, query, cluster->ca_file, &pem);
        item_add(out, "env", "CONSUL_HTTP_SSL", "true");
        item_add(out, "env", "CONSUL_HTTP_SSL_VERIFY",
                 cluster->insecure ? "false" : "true");
        if (r == 0) {
            native_add_file(query, "CONSUL_CACERT", "consul_ca_file.pem", pem.ca, out);
            native_add_file(query, "CONSUL_CLIENT_CERT", "consul_cert_file.pem", pem.cert,
                            out);
            native_add_file(query, "CONSUL_CLIENT_KEY", "consul_key_file.pem", pem.key,
                            out);
        }
        pem_free(&pem);
    }
    return r;
}

int mesh_start(struct nomad_instance *in, const struct consul_cluster *cluster,
               const struct nomad_query *query, struct nomad_found *out)
{
    const char *token = in->host->reveal(query->identity, NULL);
    json_t *self = NULL;
    /* use the token of the settings: a service's token is not allowed to read agent/self
     */
    int r = consul_call(
        in, &(struct consul_call){ cluster, "GET", "agent/self", NULL, NULL, NULL },
        &self);

    if (r == 0)
        r = !strcmp(text_map_get(&query->args, "kind"), "connect-native")
                ? native_start(in, cluster, query, token, self, out)
                : proxy_start(in, cluster, query, token, self, out);
    json_decref(self);
    return r;
}
