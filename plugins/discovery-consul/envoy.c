/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the configuration with which Envoy starts (envoy.config.bootstrap.v3). It
 * contains only the identity of this proxy and the address of Consul. Envoy then receives
 * the listeners and clusters of the mesh from Consul over the xDS protocol, version 3, in
 * its incremental form. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/text/json.h"
#include "envoy.h"

#define TYPE "type.googleapis.com/envoy."
#define CONSUL "local_agent"
#define ADMIN "self_admin"
#define PROMETHEUS_PATH "/stats/prometheus"
#define CONNECT_TIMEOUT "1s"

static json_t *address_to_json(const struct envoy_address *address)
{
    if (!address->port)
        return json_pack("{s:{s:s,s:i}}", "pipe", "path", address->host, "mode", 0666);
    return json_pack("{s:{s:s,s:i}}", "socket_address", "address", address->host,
                     "port_value", address->port);
}

/* Returns the real address of the admin interface. */
static struct envoy_address admin_get_address(const struct envoy_start *start)
{
    return *start->admin_socket ? (struct envoy_address){ start->admin_socket, 0 }
                                : start->admin;
}

static json_t *admin_new(const struct envoy_start *start)
{
    if (!*start->admin_socket)
        return json_pack("{s:o}", "address", address_to_json(&start->admin));
    return json_pack("{s:{s:{s:s,s:i}}}", "address", "pipe", "path", start->admin_socket,
                     "mode", 0600);
}

/* ---- clusters ---------------------------------------------------------------------- */
static json_t *cluster_new(const char *name, const struct envoy_address *address)
{
    bool is_name = address->port && !strchr(address->host, ':') &&
                   address->host[strspn(address->host, "0123456789.")] != '\0';
    struct envoy_address to = *address;

    return json_pack("{s:s,s:s,s:s,s:{s:s,s:[{s:[{s:{s:o}}]}]}}", "name", name, "type",
                     is_name ? "STRICT_DNS" : "STATIC", "connect_timeout",
                     CONNECT_TIMEOUT, "load_assignment", "cluster_name", name,
                     "endpoints", "lb_endpoints", "endpoint", "address",
                     to.port ? address_to_json(&to)
                             : json_pack("{s:{s:s}}", "pipe", "path", to.host));
}

static json_t *tls_new(const struct envoy_start *start)
{
    json_t *common = json_pack("{s:[s]}", "alpn_protocols", "h2");

    if (*start->ca)
        json_object_set_new(
            common, "validation_context",
            json_pack("{s:{s:s}}", "trusted_ca", "inline_string", start->ca));
    if (*start->cert && *start->key)
        json_object_set_new(common, "tls_certificates",
                            json_pack("[{s:{s:s},s:{s:s}}]", "certificate_chain",
                                      "inline_string", start->cert, "private_key",
                                      "inline_string", start->key));
    return json_pack("{s:s,s:{s:s,s:o}}", "name", "tls", "typed_config", "@type",
                     TYPE "extensions.transport_sockets.tls.v3.UpstreamTlsContext",
                     "common_tls_context", common);
}

static json_t *cluster_new_consul(const struct envoy_start *start)
{
    json_t *c = cluster_new(CONSUL, &start->consul);

    json_object_set_new(
        c, "typed_extension_protocol_options",
        json_pack("{s:{s:s,s:{s:{}}}}",
                  "envoy.extensions.upstreams.http.v3.HttpProtocolOptions", "@type",
                  TYPE "extensions.upstreams.http.v3.HttpProtocolOptions",
                  "explicit_http_config", "http2_protocol_options"));
    if (start->tls)
        json_object_set_new(c, "transport_socket", tls_new(start));
    return c;
}

/* ---- listeners for monitoring ------------------------------------------------------ */
/* Returns a route from exactly `path` to `own_path` of Envoy's admin interface. A prefix
 * would also match "/metrics/../../config_dump", which shows the token of the proxy. */
static json_t *route_new(const char *path, const char *own_path)
{
    return json_pack("{s:{s:s},s:{s:s,s:s}}", "match", "path", path, "route", "cluster",
                     ADMIN, "prefix_rewrite", own_path);
}

/* Returns a listener with the route of route_new(). For "/stats", it also serves the
 * format of Prometheus, and "/ready". */
static json_t *listener_new(const char *name, const struct envoy_address *address,
                            const char *path, const char *own_path)
{
    json_t *routes = json_pack("[o,{s:{s:s},s:{s:i}}]", route_new(path, own_path),
                               "match", "prefix", "/", "direct_response", "status", 404);
    json_t *router =
        json_pack("{s:s,s:{s:s}}", "name", "envoy.filters.http.router", "typed_config",
                  "@type", TYPE "extensions.filters.http.router.v3.Router");
    json_t *http = json_pack(
        "{s:s,s:s,s:s,s:{s:s,s:[{s:s,s:[s],s:o}]},s:[o]}", "@type",
        TYPE
        "extensions.filters.network.http_connection_manager.v3.HttpConnectionManager",
        "stat_prefix", name, "codec_type", "HTTP1", "route_config", "name", name,
        "virtual_hosts", "name", name, "domains", "*", "routes", routes, "http_filters",
        router);

    if (strcmp(path, "/stats") == 0) {
        json_array_insert_new(routes, 0, route_new(PROMETHEUS_PATH, PROMETHEUS_PATH));
        json_array_insert_new(routes, 2, route_new("/ready", "/ready"));
    }
    return json_pack("{s:s,s:o,s:[{s:[{s:s,s:o}]}]}", "name", name, "address",
                     address_to_json(address), "filter_chains", "filters", "name",
                     "envoy.filters.network.http_connection_manager", "typed_config",
                     http);
}

/* Parses "0.0.0.0:9102" or "[::]:9102". `host` gets the address without brackets. */
static bool address_parse(const char *text, char *host, size_t cap,
                          struct envoy_address *ret)
{
    const char *colon = strrchr(text, ':');
    size_t n = colon ? (size_t)(colon - text) : 0;
    bool six = n > 1 && *text == '[' && text[n - 1] == ']';

    if (!n || n >= cap)
        return false;
    snprintf(host, cap, "%.*s", (int)(n - 2 * six), text + six);
    *ret = (struct envoy_address){ host, atoi(colon + 1) };
    return ret->port > 0 && ret->port < 65536;
}

/* Adds the listeners that the operator has requested in the settings of the proxy. */
static const char *listeners_add(const struct envoy_start *start, json_t *all)
{
    static const char *const rows[][4] = {
        { "envoy_ready_bind_addr", "envoy_ready", "/ready", "/ready" },
        { "envoy_prometheus_bind_addr", "envoy_prometheus", "/metrics", PROMETHEUS_PATH },
        { "envoy_stats_bind_addr", "envoy_stats", "/stats", "/stats" },
    };
    char host[256], name[32];
    struct envoy_address address;

    for (size_t i = 0; i < 2 && *start->ready[i].host; i++) {
        snprintf(name, sizeof name, "ready_%zu", i);
        json_array_append_new(all,
                              listener_new(name, &start->ready[i], "/ready", "/ready"));
    }
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        const char *text = json_text(start->config, rows[i][0]);

        if (!*text)
            continue;
        if (!address_parse(text, host, sizeof host, &address))
            return rows[i][0];
        json_array_append_new(all,
                              listener_new(rows[i][1], &address, rows[i][2], rows[i][3]));
    }
    if (*start->admin_socket)
        json_array_append_new(
            all, listener_new("admin_stats", &start->admin, "/stats", "/stats"));
    return NULL;
}

/* ---- parts that are JSON texts in the settings ------------------------------------- */
/* Parses the proxy setting `key`, which contains JSON objects such as `{...}, {...}`, and
 * appends them to the list `all`. */
static const char *texts_add(const struct envoy_start *start, const char *key,
                             json_t *all)
{
    const char *text = json_text(start->config, key);
    size_t cap = strlen(text) + 3;
    char *list = *text ? malloc(cap) : NULL;
    json_t *more;

    if (!list)
        return *text ? key : NULL;
    snprintf(list, cap, "[%s]", text);
    more = json_loads(list, 0, NULL);
    free(list);
    json_array_extend(all, more);
    json_decref(more);
    return more ? NULL : key;
}

static const char *member_replace(const struct envoy_start *start, const char *key,
                                  json_t *to, const char *member)
{
    const char *text = json_text(start->config, key);
    json_t *value = *text ? json_loads(text, 0, NULL) : NULL;

    if (value)
        json_object_set_new(to, member, value);
    return *text && !value ? key : NULL;
}

/* ---- metrics ----------------------------------------------------------------------- */
static json_t *tags_new(const struct envoy_start *start)
{
    json_t *l =
        json_pack("[{s:s,s:s},{s:s,s:s},{s:s,s:s}]", "tag_name", "local_cluster",
                  "fixed_value", start->service, "tag_name", "consul.source.service",
                  "fixed_value", start->service, "tag_name", "consul.source.datacenter",
                  "fixed_value", start->datacenter);
    const char *name;
    json_t *value;

    json_object_foreach ((json_t *)(uintptr_t)start->tags, name, value)
        json_array_append_new(
            l, json_pack("{s:s,s:O}", "tag_name", name, "fixed_value", value));
    return l;
}

/* Adds the server that receives metrics, "udp://127.0.0.1:9125". */
static const char *sink_add(const struct envoy_start *start, const char *key,
                            const char *name, const char *type, json_t *all)
{
    const char *text = json_text(start->config, key);
    struct envoy_address address;
    char host[256];

    if (!*text)
        return NULL;
    if (strncmp(text, "udp://", 6) != 0 ||
        !address_parse(text + 6, host, sizeof host, &address))
        return key;
    json_array_append_new(all,
                          json_pack("{s:s,s:{s:s,s:o}}", "name", name, "typed_config",
                                    "@type", type, "address", address_to_json(&address)));
    return NULL;
}

/* ---- the whole --------------------------------------------------------------------- */
static json_t *xds_new(const struct envoy_start *start)
{
    json_t *grpc = json_pack("{s:{s:s}}", "envoy_grpc", "cluster_name", CONSUL);

    if (*start->token)
        json_object_set_new(
            grpc, "initial_metadata",
            json_pack("[{s:s,s:s}]", "key", "x-consul-token", "value", start->token));
    return json_pack("{s:{s:{},s:s},s:{s:{},s:s},s:{s:s,s:s,s:[o]}}", "lds_config", "ads",
                     "resource_api_version", "V3", "cds_config", "ads",
                     "resource_api_version", "V3", "ads_config", "api_type", "DELTA_GRPC",
                     "transport_api_version", "V3", "grpc_services", grpc);
}

static const char *start_add_settings(const struct envoy_start *envoy_start,
                                      json_t *start, json_t *clusters, json_t *listeners)
{
    json_t *sinks = json_array();
    const char *invalid = listeners_add(envoy_start, listeners);

    if (!invalid)
        invalid = texts_add(envoy_start, "envoy_extra_static_clusters_json", clusters);
    if (!invalid)
        invalid = texts_add(envoy_start, "envoy_extra_static_listeners_json", listeners);
    if (!invalid)
        invalid = texts_add(envoy_start, "envoy_extra_stats_sinks_json", sinks);
    if (!invalid)
        invalid = sink_add(envoy_start, "envoy_statsd_url", "envoy.stat_sinks.statsd",
                           TYPE "config.metrics.v3.StatsdSink", sinks);
    if (!invalid)
        invalid =
            sink_add(envoy_start, "envoy_dogstatsd_url", "envoy.stat_sinks.dog_statsd",
                     TYPE "config.metrics.v3.DogStatsdSink", sinks);
    if (!invalid)
        invalid =
            member_replace(envoy_start, "envoy_stats_config_json", start, "stats_config");
    if (!invalid)
        invalid = member_replace(envoy_start, "envoy_tracing_json", start, "tracing");
    if (!invalid && *json_text(envoy_start->config, "envoy_bootstrap_json_tpl"))
        invalid = "envoy_bootstrap_json_tpl";
    if (json_array_size(sinks))
        json_object_set(start, "stats_sinks", sinks);
    json_decref(sinks);
    return invalid;
}

json_t *envoy_new_start(const struct envoy_start *envoy_start, const char **ret_invalid)
{
    const struct envoy_address admin = admin_get_address(envoy_start);
    json_t *clusters =
        json_pack("[o,o]", cluster_new_consul(envoy_start), cluster_new(ADMIN, &admin));
    json_t *listeners = json_array(), *metadata = json_object(), *start;

    json_put_text(metadata, "namespace", *envoy_start->ns ? envoy_start->ns : "default");
    json_put_text(metadata, "partition",
                  *envoy_start->partition ? envoy_start->partition : "default");
    start =
        json_pack("{s:o,s:{s:s,s:s,s:o},s:{s:O,s:O},s:{s:o,s:b},s:o}", "admin",
                  admin_new(envoy_start), "node", "id", envoy_start->proxy_id, "cluster",
                  envoy_start->service, "metadata", metadata, "static_resources",
                  "clusters", clusters, "listeners", listeners, "stats_config",
                  "stats_tags", tags_new(envoy_start), "use_all_default_tags", 1,
                  "dynamic_resources", xds_new(envoy_start));
    *ret_invalid = start ? start_add_settings(envoy_start, start, clusters, listeners)
                         : "the name of the service";
    json_decref(clusters);
    json_decref(listeners);
    if (*ret_invalid) {
        json_decref(start);
        return NULL;
    }
    return start;
}
