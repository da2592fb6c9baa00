/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the rules for names in task certificates, and for the parts of jobs that
 * belong to the cluster's own service mesh. This mesh works without Consul
 * (docs/guide/network/mesh.md). */
#ifndef JOBSPEC_OWN_MESH_H
#define JOBSPEC_OWN_MESH_H

#include "model/model.h"

#define NM_CERTIFICATE_TTL_MIN (10 * NM_SECOND)
#define NM_CERTIFICATE_TTL_DEFAULT (24 * NM_HOUR)
#define NM_CERTIFICATE_TTL_MAX (72 * NM_HOUR)
#define NM_MESH_UPSTREAMS_MAX 256
/* The name of the identity that provides the certificate of a proxy. */
#define NM_MESH_IDENTITY "mesh"

/* Attributes of nodes. */
#define NM_MESH_CERTIFICATES "mesh.certificates" /* "true": tasks get certificates */
#define NM_MESH_DRIVER "mesh.proxy.driver"
#define NM_MESH_COMMAND "mesh.proxy.command"

/* Returns true if the service has a proxy in the cluster's own mesh. */
bool jobspec_service_is_in_own_mesh(const struct nm_service *service);
/* If the task is a proxy of the cluster's own mesh, returns the service that it proxies.
 * Otherwise returns NULL. */
const struct nm_service *jobspec_task_find_mesh_service(const struct nm_task_group *tg,
                                                        const struct nm_task *task);
/* Returns true if the task is an own-mesh proxy with the driver and command that the
 * servers set. The node replaces the driver and the command with the values of its own
 * attributes. */
bool jobspec_task_is_own_proxy(const struct nm_task *task);
/* Returns the label of the port on which the service's proxy accepts incoming
 * connections. */
const char *jobspec_service_get_proxy_port(struct nm_arena *arena,
                                           const struct nm_service *service);
/* Returns the identity of this name if it provides a certificate, or NULL. */
const struct nm_workload_identity *
jobspec_task_find_certificate(const struct nm_task *task, const char *name);
/* Appends to *ret the services (struct nm_service) whose names appear in the task's
 * certificates. */
void jobspec_task_list_certified_services(const struct nm_task_group *tg,
                                          const struct nm_task *task,
                                          struct nm_arena *arena, nm_list *ret);
/* Returns true if the text is a service name without variables (RFC 1123). */
bool jobspec_service_name_is_literal(const char *name);
/* Returns true if `name` can result from the replacement of the variables in `pattern`.
 * Only the node knows their values, so this function compares the text around them. */
bool jobspec_service_name_fits(const char *pattern, const char *name);

/* Returns the SPIFFE ID of a service. If `service` is "*", or both `ns` and `service` are
 * "*", returns the prefix of all matching IDs, which ends with a slash. */
const char *jobspec_spiffe_service(struct nm_arena *arena, const char *trust_domain,
                                   const char *ns, const char *service);
const char *jobspec_spiffe_task(struct nm_arena *arena, const char *trust_domain,
                                const struct nm_job *job, const char *group,
                                const char *task);

#endif
