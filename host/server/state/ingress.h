/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which namespace owns a host name, and derives the routes of ingress proxies
 * from the registrations of services and from jobs. Routes have no table of their own. */
#ifndef SERVER_INGRESS_H
#define SERVER_INGRESS_H

#include "store/store.h"

struct server;

/* Returns 0 if services of the namespace can use the host name with this source of
 * certificates (enum jobspec_ingress_tls). */
int ingress_check_host(struct server *server, const char *ns, const char *host, int tls,
                       struct nm_error *reterr);
/* Returns 0 if proxies of the namespace can get a certificate for the host name. */
int ingress_check_certificate(struct server *server, const char *proxy_ns,
                              const char *host, struct nm_error *reterr);
/* Returns true if the proxies of `proxy_ns` serve the routes of the namespace `ns`. */
bool ingress_is_served_by(struct server *server, const char *ns, const char *proxy_ns);
/* Returns the namespace that lists this TCP port, or NULL. */
const char *ingress_find_port_assignee(const struct server *server, int64_t port);
/* Returns the task of the allocation with this name if it is a proxy, or NULL. */
const struct nm_task *ingress_find_proxy_task(const struct nm_alloc *alloc,
                                              const char *name);
/* Returns true if the allocation has a proxy whose end its client has not reported. */
bool ingress_alloc_has_live_proxy(const struct nm_alloc *alloc);
/* Returns true if a lost proxy of the node can still forward requests: the node exists,
 * and is absent or has only just returned. */
bool ingress_node_can_run_lost_proxy(struct server *server, const char *node_id);
/* Returns the registrations of the port "http" or "https" of all proxies that serve the
 * namespace. */
struct store_iter ingress_scan_proxies(const struct server *server, const char *ns,
                                       const char *scheme);
/* Returns the next proxy of such a scan that is not failing, or NULL. */
const struct nm_service_registration *ingress_next_working_proxy(struct store_iter *it);

#define INGRESS_DISCONNECTED "disconnected"
#define INGRESS_PROXY_OUTDATED "proxy outdated"
#define INGRESS_PARTLY_UNREACHABLE "partly unreachable"

#define INGRESS_DENIED "denied"
#define INGRESS_OVER_LIMIT "over limit"
/* Returns false if the route has one of these statuses, so that no proxy may get it. */
bool ingress_route_is_served(const struct nm_ingress_route *route);
/* Returns true if a route from ingress_list_routes() exists only because its job is live:
 * the service has no registration. */
bool ingress_route_is_vacant(const struct nm_ingress_route *route);
/* The node of a proxy. The texts are valid until the store changes. */
struct ingress_node {
    const char *id;
    nomad_strings addresses; /* of its host networks */
};
struct ingress_node ingress_node_describe(const struct server *server, const char *id,
                                          struct nm_arena *arena);
/* Returns a route from ingress_list_routes() without the instances of other nodes whose
 * addresses lead to `node` itself. The result is `route`, or shares its members. */
struct nm_ingress_route *ingress_route_restrict(struct nm_ingress_route *route,
                                                const struct ingress_node *node,
                                                struct nm_arena *arena);
/* Returns true if this write of a job can change routes. Either job can be NULL. */
bool ingress_job_changes_routes(const struct nm_job *old, const struct nm_job *job);
/* Returns true if routes can send requests to the instance, provided that its group owns
 * its addresses (jobspec_group_owns_ingress_addresses()). */
bool ingress_instance_is_usable(const struct nm_service_registration *instance);
/* Compares two lists of struct nm_ingress. */
bool ingress_rules_are_equal(const nm_list *left, const nm_list *right);

/* Caches what each job contributes to the routes. The owner sets `server`, and passes
 * ingress_cache_on_change() to store_on_change(). */
struct ingress_cache {
    struct server *server;
    struct nm_map *jobs; /* all jobs with routes; NULL until the first listing */
    uint64_t generation; /* of the store from which `jobs` was filled */
};
void ingress_cache_on_change(int table, const void *old, const void *new_, uint64_t index,
                             void *arg);
void ingress_cache_done(struct ingress_cache *cache);
/* Returns the live jobs (struct nm_job) of the namespace that have ingress blocks, sorted
 * by ID. The jobs are valid until the store changes. */
nm_list ingress_list_jobs(struct ingress_cache *cache, struct nm_arena *arena,
                          const char *namespace);

typedef bool ingress_namespace_filter(void *arg, const char *ns);
/* Returns the routes (struct nm_ingress_route) of the namespaces that `wanted` accepts,
 * in arena `arena`. Routes with equal host name, namespace and path are adjacent in the
 * list. Their arrays of endpoints are shared, and must not be changed. */
nm_list ingress_list_routes(struct ingress_cache *cache, struct nm_arena *arena,
                            ingress_namespace_filter *wanted, void *arg);

/* ---- a cache of the certificates for tls = "own" (ingress_certificates.c) ---------- */
struct ingress_certificates *ingress_certificates_new(struct server *server);
void ingress_certificates_free(struct ingress_certificates *cache);
/* Returns true if a variable that the cache has looked up was written or deleted. */
bool ingress_certificates_have_changed(struct ingress_certificates *cache);
/* Removes the entries of changed and of missing variables. */
void ingress_certificates_refresh(struct ingress_certificates *cache);
/* Sets the status of each route whose certificate has a fault. If `ret` is not NULL,
 * appends the certificates that proxies may get (struct nm_ingress_certificate). Returns
 * false if some are lacking because this server cannot decrypt variables yet. */
bool ingress_certificates_collect(struct ingress_certificates *cache,
                                  const nm_list *routes, struct nm_arena *arena,
                                  nm_list *ret);

#endif
