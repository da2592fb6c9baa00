/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which namespace owns a host name, and derives the routes of ingress proxies
 * from the registrations of services. Routes have no table of their own. */
#ifndef SERVER_INGRESS_H
#define SERVER_INGRESS_H

#include "store/store.h"

struct server;

/* Returns 0 if services of the namespace can use the host name with this source of
 * certificates (enum nm_ingress_tls). */
int ingress_check_host(struct server *s, const char *ns, const char *host, int tls,
                       struct nm_error *reterr);
/* Returns 0 if proxies of the namespace can get a certificate for the host name. */
int ingress_check_certificate(struct server *s, const char *proxy_ns, const char *host,
                              struct nm_error *reterr);
/* Returns true if the proxies of `proxy_ns` serve the routes of the namespace `ns`. */
bool ingress_is_served_by(struct server *s, const char *ns, const char *proxy_ns);
/* Returns the task of the allocation with this name if it is a proxy, or NULL. */
const struct nm_task *ingress_find_proxy_task(const struct nm_alloc *alloc,
                                              const char *name);
/* Returns the registrations of the port "http" or "https" of all proxies that serve the
 * namespace. */
struct store_iter ingress_scan_proxies(const struct server *s, const char *ns,
                                       const char *scheme);

#define INGRESS_DENIED "denied" /* status of a route that must not be sent to any proxy */
typedef bool ingress_namespace_filter(void *arg, const char *ns);
/* Returns the routes (struct nm_ingress_route) of the namespaces that `wanted` accepts,
 * in arena `a`. Routes with equal host name, namespace and path are adjacent in the list.
 */
nm_list ingress_list_routes(struct server *s, struct nm_arena *a,
                            ingress_namespace_filter *wanted, void *arg);

#endif
