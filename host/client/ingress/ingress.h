/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the client's part of the ingress, which publishes routes to services and
 * configures the proxy (docs/guide/27-ingress.md):
 *
 *   registration.c ..... adds routes and health to the registrations of services
 *   hook_ingress.c ..... follows routes and certificates for a task with ingress_plugin
 *   traefik_config.c ... writes them in the format of Traefik's file provider
 *   marker.c ........... finds out whether the proxy has loaded them
 *   drain.c ............ keeps an instance running until no proxy has routes to it
 *   handover.c ......... lets connections wait while a proxy is replaced */
#ifndef CLIENT_INGRESS_H
#define CLIENT_INGRESS_H

#include "client/mesh/mesh.h"

/* Returns the port at which clients reach the port "http" or "https" of the group's
 * proxy, or 0. (registration.c) */
int64_t alloc_get_ingress_port(const struct allocrun *a, const char *label);

#define INGRESS_EVENT_TYPE "Ingress"

/* ---- hook_ingress.c ---------------------------------------------------------------- */
/* Returns the size of the folder secrets/ of a proxy, in bytes. */
int64_t ingress_get_secrets_size(const struct nm_task *t);
/* Returns true if the allocation has a proxy that has not loaded its newest routes in
 * time. */
bool alloc_has_outdated_proxy(const struct allocrun *a);

/* ---- traefik_config.c -----------------------------------------------------------------
 * Each file ends with at least one marker:
 *
 *   routes.yml ......... default certificate, routes, markers
 *   certificates.yml ... certificates, end of the certificates, marker */
#define TRAEFIK_MARKER_STATUS 418 /* the answer of the service noop@internal */
/* Begins the routes file with a default certificate, which is omitted if `chain` is
 * empty. Without a default certificate, Traefik generates an RSA key after each change of
 * a file. The certificate is never sent to a client. */
void traefik_write_default_certificate(struct nm_buf *out, const char *chain,
                                       const char *key);
/* Appends the routes (struct nm_ingress_route), in the order of Ingress.View. Requests
 * without TLS for a host with TLS are redirected to `https_port`. */
void traefik_write_routes(struct nm_buf *out, const nm_list *routes, int64_t https_port);
/* Appends one certificate to `out`, which must be empty or contain only certificates. */
void traefik_write_certificate(struct nm_buf *out, const char *chain, const char *key);
void traefik_end_certificates(struct nm_buf *out);
/* Appends a route on the HTTP and HTTPS ports that answers requests for the marker with
 * this ID. */
void traefik_write_marker(struct nm_buf *out, const char *id);

/* ---- marker.c ---------------------------------------------------------------------- */
struct marker_query {
    const char *id; /* a UUID */
    const char *port_label;
    /* If set, the query uses TLS with this server name, and any HTTP response counts as
     * success. */
    const char *server_name;
    bool only_loopback;
};
const char *marker_make_host(struct nm_arena *a, const char *id);
/* Waits until the proxy has loaded a version of its configuration: requests the marker, a
 * host name that only this version routes. Then calls `seen`, which must free the watch.
 */
struct marker_watch *marker_watch_new(struct taskrun *t, const struct marker_query *q,
                                      void (*seen)(void *arg), void *arg);
void marker_watch_free(struct marker_watch *w); /* ignores NULL */

/* ---- drain.c ----------------------------------------------------------------------- */
/* Starts to wait until the ingress proxies have removed the allocation's routes. Returns
 * the maximum duration of the wait in nanoseconds, or 0 if the allocation has no routes.
 */
int64_t ingress_drain_start(struct allocrun *a);
void ingress_drain_cancel(struct allocrun *a);
/* Sets the timer of the group's shutdown_delay to expire after `extra_ns` plus this
 * delay. (allocation/alloc.c) */
void alloc_start_shutdown_delay(struct allocrun *a, int64_t extra_ns);

/* ---- handover.c -------------------------------------------------------------------- */
/* Holds the ports of a proxy that is about to stop, and then sends TASK_EV_TIMER to its
 * task. Returns NULL if no other proxy will replace this proxy on this node. */
struct handover *handover_new(struct taskrun *t);
bool handover_is_running(const struct handover *h); /* false for NULL */
void handover_free(struct handover *h);             /* ignores NULL; the hold remains */
/* Releases the held ports of the proxy, except ports that stay held for a successor. */
void handover_release_ports(struct taskrun *t);

#endif
