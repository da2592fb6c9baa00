/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the builder of Envoy's bootstrap configuration, with which Envoy starts and
 * finds Consul. */
#ifndef CONSUL_ENVOY_H
#define CONSUL_ENVOY_H

#include <jansson.h>

/* An address: a host and a port, or the path of a unix socket if the port is 0. */
struct envoy_address {
    const char *host;
    int port;
};

struct envoy_start {
    const char *proxy_id, *service, *ns, *partition, *datacenter;
    struct envoy_address consul; /* gRPC port of the Consul agent */
    const char *token;           /* may be "" */
    bool tls;                    /* use TLS for Consul's gRPC port */
    const char *ca, *cert, *key; /* PEM texts; "": none */
    struct envoy_address admin;
    /* If this path is not "", the admin interface is a unix socket for Envoy's user, and
     * the address `admin` serves only the metrics and /ready. */
    const char *admin_socket;
    /* listeners that answer /ready; host "" ends the list */
    struct envoy_address ready[2];
    const json_t *tags; /* object: tags of all metrics */
    /* Settings of the proxy in Consul, such as envoy_prometheus_bind_addr. */
    const json_t *config;
};

/* Returns Envoy's bootstrap configuration, or NULL with the name of an invalid setting in
 * *ret_invalid. */
json_t *envoy_new_start(const struct envoy_start *envoy_start, const char **ret_invalid);

#endif
