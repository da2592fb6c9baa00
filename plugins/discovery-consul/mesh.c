/* SPDX-License-Identifier: Apache-2.0 */
/* Converts the `connect` block of a service to the form in which Consul registers it: a
 * sidecar proxy beside the service, a gateway, or a service that implements the protocol
 * of the mesh itself. */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "common/text/json.h"
#include "consul.h"

#define PORT_CHECK_INTERVAL "10s" /* for the default check of a proxy's port */

/* ---- ports ------------------------------------------------------------------------- */
struct consul_port {
    const char *ip;
    int64_t outside, inside; /* port on the node, and port in the group's network */
};

/* Finds a port of the group by its label. A numeric label is a port number in the group's
 * network. */
static struct consul_port port_find(const json_t *mesh, const char *label)
{
    const json_t *p = json_object_get(json_object_get(mesh, "Ports"), label);
    long long number = 0;

    if (p)
        return (struct consul_port){ json_text(p, "Address"), json_int(p, "Value"),
                                     json_int(p, "To") };
    if (sscanf(label, "%lld", &number) != 1)
        number = 0;
    return (struct consul_port){ "", number, number };
}

static struct consul_port port_find_named(const json_t *mesh, const char *prefix,
                                          const char *suffix)
{
    char label[300];

    snprintf(label, sizeof label, "%s-%s%s", prefix, json_text(mesh, "Name"), suffix);
    return port_find(mesh, label);
}

/* ---- sidecars ---------------------------------------------------------------------- */
/* Copies the named members, except empty ones: older versions of Consul reject some of
 * these members. */
static void members_copy(json_t *to, const json_t *from, const char *const *names)
{
    for (; *names; names++) {
        json_t *value = json_object_get(from, *names);
        bool is_empty = !value || json_is_null(value) ||
                        (json_is_string(value) && !*json_string_value(value)) ||
                        (json_is_integer(value) && !json_integer_value(value));

        if (!is_empty)
            json_object_set(to, *names, value);
    }
}

static json_t *upstreams_convert(const json_t *all)
{
    static const char *const names[] = { "DestinationName",
                                         "DestinationNamespace",
                                         "DestinationPartition",
                                         "DestinationPeer",
                                         "DestinationType",
                                         "LocalBindPort",
                                         "LocalBindAddress",
                                         "LocalBindSocketPath",
                                         "LocalBindSocketMode",
                                         "Datacenter",
                                         "Config",
                                         NULL };
    json_t *to = json_array();
    const json_t *from;
    size_t i;

    json_array_foreach (all, i, from) {
        const char *mode = json_text(json_object_get(from, "MeshGateway"), "Mode");
        json_t *u = json_object();

        members_copy(u, from, names);
        if (*mode)
            json_object_set_new(u, "MeshGateway", json_pack("{s:s}", "Mode", mode));
        json_array_append_new(to, u);
    }
    return to;
}

static json_t *paths_convert(const json_t *mesh, const json_t *all)
{
    static const char *const names[] = { "Path", "Protocol", "LocalPathPort", NULL };
    json_t *to = json_array();
    const json_t *from;
    size_t i;

    json_array_foreach (all, i, from) {
        struct consul_port at = port_find(mesh, json_text(from, "ListenerPort"));
        json_t *p = json_object();

        members_copy(p, from, names);
        json_object_set_new(p, "ListenerPort", json_integer(at.inside));
        json_array_append_new(to, p);
    }
    return to;
}

static json_t *config_copy(const json_t *from)
{
    json_t *config = json_object_get(from, "Config");

    return json_is_object(config) ? json_copy(config) : json_object();
}

static json_t *sidecar_new_proxy(const json_t *mesh, const json_t *proxy,
                                 const struct consul_port *at)
{
    const json_t *paths = json_object_get(json_object_get(proxy, "Expose"), "Paths");
    int64_t local = json_int(proxy, "LocalServicePort");
    json_t *config = config_copy(proxy), *to;

    if (!json_object_get(config, "bind_address"))
        json_object_set_new(config, "bind_address", json_string("0.0.0.0"));
    if (!json_object_get(config, "bind_port"))
        json_object_set_new(config, "bind_port", json_integer(at->inside));
    if (!local)
        local = port_find(mesh, json_text(mesh, "Port")).inside;
    to = json_pack("{s:o,s:o}", "Config", config, "Upstreams",
                   upstreams_convert(json_object_get(proxy, "Upstreams")));
    json_put_text(to, "LocalServiceAddress", json_text(proxy, "LocalServiceAddress"));
    if (local > 0)
        json_object_set_new(to, "LocalServicePort", json_integer(local));
    if (json_array_size(paths))
        json_object_set_new(to, "Expose",
                            json_pack("{s:o}", "Paths", paths_convert(mesh, paths)));
    if (json_int(mesh, "OutboundPort")) {
        json_object_set_new(to, "Mode", json_string("transparent"));
        json_object_set_new(to, "TransparentProxy",
                            json_pack("{s:I}", "OutboundListenerPort",
                                      (json_int_t)json_int(mesh, "OutboundPort")));
    }
    return to;
}

/* Returns the checks of a proxy: the proxy is healthy if its service is healthy and its
 * port accepts connections. */
static json_t *sidecar_new_checks(const struct nomad_service *service, const json_t *side,
                                  const struct consul_port *at)
{
    json_t *checks = json_pack("[{s:s,s:s}]", "Name", "Connect Sidecar Aliasing",
                               "AliasService", service->id);
    char address[300];

    snprintf(address, sizeof address, strchr(at->ip, ':') ? "[%s]:%lld" : "%s:%lld",
             at->ip, (long long)at->outside);
    if (!json_is_true(json_object_get(side, "DisableDefaultTCPCheck")))
        json_array_append_new(
            checks, json_pack("{s:s,s:s,s:s}", "Name", "Connect Sidecar Listening", "TCP",
                              address, "Interval", PORT_CHECK_INTERVAL));
    return checks;
}

static int service_add_sidecar(struct nomad_instance *in,
                               const struct nomad_service *service, const json_t *mesh,
                               const json_t *side, json_t *body)
{
    const char *label = json_text(side, "Port");
    struct consul_port at =
        *label ? port_find(mesh, label) : port_find_named(mesh, "connect-proxy", "");
    const json_t *tags = json_object_get(side, "Tags"),
                 *meta = json_object_get(side, "Meta");
    json_t *to;

    /* With a number, Consul would check any port at an address that the job chooses. */
    if (!at.outside ||
        (*label && !json_object_get(json_object_get(mesh, "Ports"), label)))
        return nomad_fail(in, -EINVAL,
                          "the group has no port for the proxy of service \"%s\": remove "
                          "`port` from its sidecar_service block, or set it to the label "
                          "of a port in the network block",
                          service->name);
    if (!*at.ip)
        at.ip = service->address;
    to = json_pack("{s:I,s:s,s:o,s:o}", "Port", (json_int_t)at.outside, "Address", at.ip,
                   "Proxy", sidecar_new_proxy(mesh, json_object_get(side, "Proxy"), &at),
                   "Checks", sidecar_new_checks(service, side, &at));
    /* if the proxy has no tags and metadata of its own, Consul copies them from the
     * service */
    if (json_array_size(tags))
        json_object_set(to, "Tags", (json_t *)(uintptr_t)tags);
    if (json_object_size(meta)) {
        json_t *all = json_copy((json_t *)(uintptr_t)meta);

        json_object_set_new(all, "external-source", json_string("nomad"));
        json_put_text(all, CONSUL_NODE_KEY, service->owner->node_id);
        json_object_set_new(to, "Meta", all);
    }
    json_object_set_new(body, "Connect", json_pack("{s:o}", "SidecarService", to));
    json_put_text(json_object_get(body, "Meta"), CONSUL_SIDECAR_KEY, "true");
    return 0;
}

/* ---- gateways ---------------------------------------------------------------------- */
/* Returns the port on which a gateway listens in the network of its group. Nomad's
 * servers set `port` to -1 if they cannot determine it. */
static int64_t gateway_get_bind_port(const json_t *mesh, const char *name, int64_t port)
{
    if (port >= 0)
        return port;
    return !strcmp(name, "lan") ? port_find_named(mesh, "connect-mesh", "-lan").inside
                                : port_find(mesh, json_text(mesh, "Port")).inside;
}

static json_t *gateway_new_config(const json_t *mesh, const json_t *proxy)
{
    const json_t *given = json_object_get(proxy, "EnvoyGatewayBindAddresses"), *one;
    int64_t timeout = json_int(proxy, "ConnectTimeout") / 1000000;
    json_t *config = config_copy(proxy), *all = json_object();
    const char *name;

    json_object_foreach ((json_t *)(uintptr_t)given, name, one)
        json_object_set_new(
            all, name,
            json_pack(
                "{s:s,s:I}", "address", json_text(one, "Address"), "port",
                (json_int_t)gateway_get_bind_port(mesh, name, json_int(one, "Port"))));
    if (json_object_size(all))
        json_object_set(config, "envoy_gateway_bind_addresses", all);
    json_decref(all);
    if (json_is_true(json_object_get(proxy, "EnvoyGatewayNoDefaultBind")))
        json_object_set_new(config, "envoy_gateway_no_default_bind", json_true());
    if (json_is_true(json_object_get(proxy, "EnvoyGatewayBindTaggedAddresses")))
        json_object_set_new(config, "envoy_gateway_bind_tagged_addresses", json_true());
    json_put_text(config, "envoy_dns_discovery_type",
                  json_text(proxy, "EnvoyDNSDiscoveryType"));
    if (timeout > 0)
        json_object_set_new(config, "connect_timeout_ms", json_integer(timeout));
    return config;
}

static void service_add_gateway(const struct nomad_service *service, const json_t *mesh,
                                const json_t *gateway, json_t *body)
{
    bool is_ingress = json_is_object(json_object_get(gateway, "Ingress"));
    bool is_terminating = json_is_object(json_object_get(gateway, "Terminating"));
    struct consul_port lan = port_find_named(mesh, "connect-mesh", "-lan");

    json_object_set_new(body, "Kind",
                        json_string(is_ingress       ? "ingress-gateway"
                                    : is_terminating ? "terminating-gateway"
                                                     : "mesh-gateway"));
    json_object_set_new(
        body, "Proxy",
        json_pack("{s:o}", "Config",
                  gateway_new_config(mesh, json_object_get(gateway, "Proxy"))));
    if (is_ingress || is_terminating || !lan.outside)
        return;
    json_object_set_new(body, "TaggedAddresses",
                        json_pack("{s:{s:s,s:I},s:{s:s,s:I}}", "lan", "Address", lan.ip,
                                  "Port", (json_int_t)lan.outside, "wan", "Address",
                                  service->address, "Port", (json_int_t)service->port));
}

/* ---- configuration of gateways ----------------------------------------------------- */
static bool json_is_unset(const json_t *value)
{
    return json_is_null(value) || (json_is_string(value) && !*json_string_value(value)) ||
           ((json_is_array(value) || json_is_object(value)) && !json_array_size(value) &&
            !json_object_size(value));
}

/* Recursively removes members without a value, because Consul rejects some of them. */
static void json_prune(json_t *value)
{
    const char *key;
    json_t *item;
    void *next;
    size_t i;

    json_array_foreach (value, i, item)
        json_prune(item);
    json_object_foreach_safe (value, next, key, item) {
        json_prune(item);
        if (json_is_unset(item))
            json_object_del(value, key);
    }
}

int gateway_write(struct nomad_instance *in, const struct consul_cluster *cluster,
                  const struct nomad_service *service)
{
    json_t *mesh = service->mesh.json ? json_loads(service->mesh.json, 0, NULL) : NULL,
           *entry;
    const json_t *gateway = json_object_get(json_object_get(mesh, "Connect"), "Gateway");
    json_t *ingress = json_object_get(gateway, "Ingress");
    json_t *terminating = json_object_get(gateway, "Terminating");
    bool is_ingress = json_is_object(ingress);
    int r;

    if (!is_ingress && !json_is_object(terminating)) {
        json_decref(mesh);
        return 0; /* a mesh gateway has no configuration */
    }
    if (!node_identity_is_allowed(&cluster->gateway_namespaces, service->owner->ns)) {
        json_decref(mesh);
        return nomad_fail(in, -EACCES,
                          "jobs of the namespace \"%s\" cannot configure gateways. The "
                          "operator can allow it on the servers with plugin \"consul\" { "
                          "config { cluster \"%s\" { gateway_namespaces = [\"%s\"] } } }",
                          service->owner->ns, cluster->name, service->owner->ns);
    }
    entry = json_deep_copy(is_ingress ? ingress : terminating);
    json_decref(mesh);
    json_prune(entry);
    json_object_set_new(
        entry, "Kind",
        json_string(is_ingress ? "ingress-gateway" : "terminating-gateway"));
    json_object_set_new(entry, "Name", json_string(service->name));
    r = consul_call(
        in, &(struct consul_call){ cluster, "PUT", "config", service->ns, entry, NULL },
        NULL);
    if (r == -EACCES)
        return nomad_fail(in, r,
                          "Consul \"%s\" does not allow this server to write the "
                          "configuration of gateway \"%s\": give the token of consul { "
                          "token } the right operator = \"write\"",
                          cluster->name, service->name);
    return r;
}

/* ---- services ---------------------------------------------------------------------- */
int service_add_mesh(struct nomad_instance *in, const struct nomad_service *service,
                     json_t *body)
{
    json_t *mesh = service->mesh.json ? json_loads(service->mesh.json, 0, NULL) : NULL;
    const json_t *connect = json_object_get(mesh, "Connect");
    const json_t *side = json_object_get(connect, "SidecarService");
    const json_t *gateway = json_object_get(connect, "Gateway");
    int r = 0;

    if (json_is_object(side))
        r = service_add_sidecar(in, service, mesh, side, body);
    else if (json_is_object(gateway))
        service_add_gateway(service, mesh, gateway, body);
    else if (json_is_true(json_object_get(connect, "Native")))
        json_object_set_new(body, "Connect", json_pack("{s:b}", "Native", 1));
    json_decref(mesh);
    return r;
}
