/* SPDX-License-Identifier: Apache-2.0 */
/* Translates the configuration of a proxy into files that Envoy watches (its xDS API with
 * path_config_source). Certificates, clusters and listeners have files of their own,
 * because Envoy keeps connections open if only certificates or clusters change.
 *
 * Envoy checks its rules only when a connection begins, but it closes the connections of
 * a filter chain that changes. So each source that an intention allows by name has a
 * chain of its own, which stays the same while this intention exists. All other sources
 * share the default chain.
 *
 * The rules are part of the TLS handshake. Envoy's RBAC filter decides only when the peer
 * sends data: until then, a denied peer would be connected to the task and read from it.
 */
#include <ctype.h>

#include "base/addr.h"
#include "client/mesh/mesh.h"

#define TYPE "\"@type\":\"type.googleapis.com/envoy."
#define TLS_TYPE TYPE "extensions.transport_sockets.tls.v3."
#define NETWORK_TYPE TYPE "extensions.filters.network."
#define CERTIFICATE "certificate"
#define ROOTS "roots"
#define SERVER_NAME_BYTES 16

/* The input and output that all functions share while they write the configuration. */
struct render {
    const struct nm_proxy_config *config;
    const char *folder;
    struct nm_arena *a;
    struct nm_buf out;
};

const char *proxy_server_name(struct nm_arena *a, const char *identity)
{
    char hex[2 * SERVER_NAME_BYTES + 1];
    uint8_t sum[64];

    nm_digest(NM_SHA256, identity, strlen(identity), sum);
    nm_hex(sum, SERVER_NAME_BYTES, hex);
    return nm_arena_printf(a, "%s.source.nomad", hex);
}

/* ---- parts, as JSON texts in the arena --------------------------------------------- */
static const char *json_quote(struct render *r, const char *text)
{
    _cleanup_(nm_buf_done) struct nm_buf b = { 0 };

    nm_json_string(&b, nm_s(text), strlen(nm_s(text)));
    return nm_arena_str(r->a, nm_buf_cstr(&b));
}

static const char *envoy_file_source(struct render *r, const char *name)
{
    return nm_arena_printf(
        r->a, "{\"resource_api_version\":\"V3\",\"path_config_source\":{\"path\":%s}}",
        json_quote(r, nm_arena_printf(r->a, "%s/envoy_%s.json", r->folder, name)));
}

static const char *envoy_address(struct render *r, const char *ip, int64_t port)
{
    return nm_arena_printf(r->a,
                           "{\"socket_address\":{\"address\":%s,\"port_value\":%lld%s}}",
                           json_quote(r, ip), (long long)port,
                           nm_streq(ip, "::") ? ",\"ipv4_compat\":true" : "");
}

static const char *envoy_match_identity(struct render *r, const char *identity)
{
    return nm_arena_printf(r->a, "{\"san_type\":\"URI\",\"matcher\":{\"exact\":%s}}",
                           json_quote(r, identity));
}

static const char *listener_name(struct render *r, const struct nm_proxy_listener *l)
{
    return json_quote(r, nm_arena_printf(r->a, "%s_%s_%lld",
                                         nm_empty(l->identity) ? "inbound" : "upstream",
                                         l->address, (long long)l->port));
}

/* Returns a TLS socket whose peer must have a SPIFFE ID that one of the matchers
 * accepts. */
static const char *envoy_tls(struct render *r, const char *context, const char *matchers)
{
    return nm_arena_printf(
        r->a,
        "\"transport_socket\":{\"name\":\"tls\",\"typed_config\":{" TLS_TYPE "%s,"
        "\"common_tls_context\":{\"tls_params\":{"
        "\"tls_minimum_protocol_version\":\"TLSv1_3\","
        "\"tls_maximum_protocol_version\":\"TLSv1_3\"},"
        "\"tls_certificate_sds_secret_configs\":[{\"name\":\"" CERTIFICATE "\","
        "\"sds_config\":%s}],"
        "\"combined_validation_context\":{\"default_validation_context\":{"
        "\"match_typed_subject_alt_names\":[%s]},"
        "\"validation_context_sds_secret_config\":{\"name\":\"" ROOTS "\","
        "\"sds_config\":%s}}}}}",
        context, envoy_file_source(r, CERTIFICATE), matchers,
        envoy_file_source(r, ROOTS));
}

static const char *envoy_tcp_proxy(struct render *r, const struct nm_proxy_listener *l)
{
    return nm_arena_printf(r->a,
                           "{\"name\":\"tcp\",\"typed_config\":{" NETWORK_TYPE
                           "tcp_proxy.v3.TcpProxy\",\"stat_prefix\":%s,\"cluster\":%s,"
                           "\"idle_timeout\":\"0s\",\"max_connect_attempts\":%d}}",
                           listener_name(r, l), listener_name(r, l),
                           nm_empty(l->identity) ? 1 : 5);
}

/* ---- clusters ---------------------------------------------------------------------- */
/* Returns true if the address of the endpoint is valid. Envoy rejects all clusters if one
 * address is invalid, and any node can register an invalid address. */
static bool endpoint_is_valid(struct render *r, const struct nm_mesh_endpoint *e)
{
    const char *ip = nm_s(e->address);
    struct nm_addr parsed;

    return e->port > 0 && e->port <= UINT16_MAX &&
           nm_addr_parse(nm_arena_printf(r->a, strchr(ip, ':') ? "[%s]:1" : "%s:1", ip),
                         &parsed) == 0;
}

static void cluster_render(struct render *r, const struct nm_proxy_listener *l)
{
    const char *comma = "";

    nm_buf_printf(&r->out,
                  "{" TYPE "config.cluster.v3.Cluster\",\"name\":%s,\"type\":\"STATIC\","
                  "\"connect_timeout\":\"5s\",\"circuit_breakers\":{\"thresholds\":[{"
                  "\"max_connections\":1000000,\"max_pending_requests\":1000000}]},"
                  "\"load_assignment\":{\"cluster_name\":%s,"
                  "\"endpoints\":[{\"lb_endpoints\":[",
                  listener_name(r, l), listener_name(r, l));
    for (uint32_t i = 0; i < l->endpoints.n; i++) {
        const struct nm_mesh_endpoint *e = l->endpoints.v[i];

        if (!endpoint_is_valid(r, e))
            continue;
        nm_buf_printf(&r->out, "%s{\"endpoint\":{\"address\":%s}}", comma,
                      envoy_address(r, e->address, e->port));
        comma = ",";
    }
    nm_buf_puts(&r->out, "]}]}");
    if (!nm_empty(l->identity))
        nm_buf_printf(
            &r->out, ",%s",
            envoy_tls(r,
                      nm_arena_printf(r->a,
                                      "UpstreamTlsContext\",\"max_session_keys\":0,"
                                      "\"sni\":%s",
                                      json_quote(r, r->config->server_name)),
                      envoy_match_identity(r, l->identity)));
    nm_buf_putc(&r->out, '}');
}

/* ---- listeners --------------------------------------------------------------------- */
#define DOWNSTREAM                                                                       \
    "DownstreamTlsContext\",\"require_client_certificate\":true,"                        \
    "\"disable_stateless_session_resumption\":true,"                                     \
    "\"disable_stateful_session_resumption\":true"

static bool rule_covers(const struct nm_proxy_rule *rule, const char *identity)
{
    return nm_has_suffix(rule->identity, "/") ? nm_has_prefix(identity, rule->identity)
                                              : nm_streq(identity, rule->identity);
}

/* Returns true if the rule at index `at` is an allow rule, and no earlier rule covers its
 * sources. */
static bool rule_is_effective_allow(const nm_list *rules, uint32_t at)
{
    const struct nm_proxy_rule *rule = rules->v[at];

    for (uint32_t i = 0; rule->allow && i < at; i++)
        if (rule_covers(rules->v[i], rule->identity))
            return false;
    return rule->allow;
}

static void regex_add_char(struct nm_buf *out, char c)
{
    if (!isalnum((unsigned char)c))
        nm_buf_putc(out, '\\');
    nm_buf_putc(out, c);
}

/* Appends a regular expression that matches a text from byte `depth` up to where it
 * differs from every ID in `denied`. These n > 0 IDs are sorted, and have their first
 * `depth` bytes in common. */
static void regex_add_difference(struct nm_buf *out, const char *const *denied, size_t n,
                                 size_t depth)
{
    bool one_ends = !denied[0][depth];

    if (one_ends && nm_has_suffix(denied[0], "/")) {
        nm_buf_puts(out, "[^\\s\\S]"); /* a denied prefix: no text matches */
        return;
    }
    nm_buf_puts(out, one_ends ? "(?:[^\\n" : "(?:$|[^\\n");
    for (size_t i = 0; i < n; i++)
        if (denied[i][depth] && (!i || denied[i][depth] != denied[i - 1][depth]))
            regex_add_char(out, denied[i][depth]);
    nm_buf_putc(out, ']');
    for (size_t i = 0, end; i < n; i = end) {
        for (end = i + 1; end < n && denied[end][depth] == denied[i][depth]; end++) {
        }
        if (!denied[i][depth])
            continue;
        nm_buf_putc(out, '|');
        regex_add_char(out, denied[i][depth]);
        regex_add_difference(out, denied + i, end - i, depth + 1);
    }
    nm_buf_putc(out, ')');
}

const char *envoy_wildcard_regex(const nm_list *rules, uint32_t at, struct nm_arena *a)
{
    _cleanup_(nm_buf_done) struct nm_buf out = { 0 };
    const struct nm_proxy_rule *wildcard = rules->v[at];
    const char **denied = NM_GET_N(a, at + 1, const char *);
    size_t n = 0;

    for (uint32_t i = 0; i < at; i++) {
        const struct nm_proxy_rule *earlier = rules->v[i];

        if (!earlier->allow && rule_covers(wildcard, earlier->identity))
            denied[n++] = earlier->identity;
    }
    qsort(denied, n, sizeof *denied, nm_text_compare);
    for (const char *p = wildcard->identity; *p; p++)
        regex_add_char(&out, *p);
    if (n)
        regex_add_difference(&out, denied, n, strlen(wildcard->identity));
    return nm_arena_printf(a, "%s.*", nm_buf_cstr(&out));
}

static void inbound_render(struct render *r, const struct nm_proxy_listener *l)
{
    _cleanup_(nm_buf_done) struct nm_buf others = { 0 };
    const nm_list *rules = &r->config->rules;

    /* An empty list would accept every certificate. */
    nm_buf_puts(&others, envoy_match_identity(r, "spiffe://nobody"));
    nm_buf_puts(&r->out,
                "\"listener_filters\":[{\"name\":\"inspector\",\"typed_config\":{" TYPE
                "extensions.filters.listener.tls_inspector.v3.TlsInspector\"}}],"
                "\"filter_chains\":[");
    for (uint32_t i = 0; i < rules->n; i++) {
        const char *identity = NM_AT(nm_proxy_rule, *rules, i)->identity;

        if (!rule_is_effective_allow(rules, i))
            continue;
        if (nm_has_suffix(identity, "/"))
            nm_buf_printf(&others,
                          ",{\"san_type\":\"URI\",\"matcher\":{\"safe_regex\":{"
                          "\"regex\":%s}}}",
                          json_quote(r, envoy_wildcard_regex(rules, i, r->a)));
        else
            nm_buf_printf(&r->out,
                          "{\"filter_chain_match\":{\"server_names\":[%s]},%s,"
                          "\"filters\":[%s]},",
                          json_quote(r, proxy_server_name(r->a, identity)),
                          envoy_tls(r, DOWNSTREAM, envoy_match_identity(r, identity)),
                          envoy_tcp_proxy(r, l));
    }
    nm_buf_printf(&r->out, "{%s,\"filters\":[%s]}]",
                  envoy_tls(r, DOWNSTREAM, nm_buf_cstr(&others)), envoy_tcp_proxy(r, l));
}

static void listener_render(struct render *r, const struct nm_proxy_listener *l)
{
    nm_buf_printf(&r->out,
                  "{" TYPE "config.listener.v3.Listener\",\"name\":%s,\"address\":%s,",
                  listener_name(r, l), envoy_address(r, l->address, l->port));
    if (nm_empty(l->identity))
        inbound_render(r, l);
    else
        nm_buf_printf(&r->out, "\"filter_chains\":[{\"filters\":[%s]}]",
                      envoy_tcp_proxy(r, l));
    nm_buf_putc(&r->out, '}');
}

/* ---- files ------------------------------------------------------------------------- */
static const char *resources_render(struct render *r,
                                    void (*render)(struct render *r,
                                                   const struct nm_proxy_listener *l))
{
    nm_buf_clear(&r->out);
    for (uint32_t i = 0; i < r->config->listeners.n; i++) {
        nm_buf_puts(&r->out, i ? "," : "");
        render(r, r->config->listeners.v[i]);
    }
    return nm_arena_printf(r->a, "{\"resources\":[%s]}", nm_buf_cstr(&r->out));
}

void envoy_config_render(const struct nm_proxy_config *config, const char *folder,
                         struct nm_arena *a, nomad_map *ret)
{
    struct render r = { .config = config, .folder = folder, .a = a };

    nm_map_add(a, ret, "envoy_" ROOTS ".json",
               nm_arena_printf(a,
                               "{\"resources\":[{" TLS_TYPE "Secret\",\"name\":\"" ROOTS
                               "\",\"validation_context\":{\"trusted_ca\":{"
                               "\"inline_string\":%s}}}]}",
                               json_quote(&r, config->roots)));
    nm_map_add(
        a, ret, "envoy_" CERTIFICATE ".json",
        nm_arena_printf(a,
                        "{\"resources\":[{" TLS_TYPE "Secret\",\"name\":\"" CERTIFICATE
                        "\",\"tls_certificate\":{"
                        "\"certificate_chain\":{\"inline_string\":%s},"
                        "\"private_key\":{\"inline_string\":%s}}}]}",
                        json_quote(&r, config->chain), json_quote(&r, config->key)));
    nm_map_add(a, ret, "envoy_clusters.json", resources_render(&r, cluster_render));
    nm_map_add(a, ret, "envoy_listeners.json", resources_render(&r, listener_render));
    /* The socket serves only Envoy's readiness check. The full admin interface would let
     * every task of the group read and change the proxy's configuration. */
    nm_map_add(
        a, ret, ENVOY_FILE,
        nm_arena_printf(
            a,
            "{\"node\":{\"id\":\"proxy\",\"cluster\":\"nomad\"},"
            "\"layered_runtime\":{\"layers\":[{\"name\":\"static\",\"static_layer\":{"
            "\"re2.max_program_size.error_level\":10000000}}]},"
            "\"dynamic_resources\":{\"cds_config\":%s,\"lds_config\":%s},"
            "\"static_resources\":{\"listeners\":[{\"name\":\"ready\",\"address\":{"
            "\"pipe\":{\"path\":%s,\"mode\":438}},\"filter_chains\":[{\"filters\":[{"
            "\"name\":\"ready\",\"typed_config\":{" NETWORK_TYPE
            "http_connection_manager.v3.HttpConnectionManager\","
            "\"stat_prefix\":\"ready\",\"route_config\":{\"virtual_hosts\":[{"
            "\"name\":\"ready\",\"domains\":[\"*\"],\"routes\":[{\"match\":{"
            "\"prefix\":\"/\"},\"direct_response\":{\"status\":200}}]}]},"
            "\"http_filters\":[{\"name\":\"router\",\"typed_config\":{" TYPE
            "extensions.filters.http.router.v3.Router\"}}]}}]}]}]}}",
            envoy_file_source(&r, "clusters"), envoy_file_source(&r, "listeners"),
            json_quote(&r, config->ready_socket)));
    nm_buf_done(&r.out);
}
