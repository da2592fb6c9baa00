/* SPDX-License-Identifier: Apache-2.0 */
/* The part of a client in an ingress (docs/guide/27-ingress.md):
 *
 *   registration.c ..... adds routes and health to the registrations of services
 *   hook_ingress.c ..... follows routes and certificates for a task with ingress_plugin
 *   traefik_config.c ... writes them in the format of Traefik's file provider */
#ifndef CLIENT_INGRESS_H
#define CLIENT_INGRESS_H

#include "client/mesh/mesh.h"

/* Returns the port at which clients reach the port "http" or "https" of the group's
 * proxy, or 0. (registration.c) */
int64_t alloc_get_ingress_port(const struct allocrun *a, const char *label);

/* Returns the size of the folder secrets/ of a proxy, in bytes. (hook_ingress.c) */
int64_t ingress_get_secrets_size(const struct nm_task *t);

/* Appends the routes (struct nm_ingress_route), in the order of Ingress.View. Requests
 * without TLS for a host with TLS are redirected to `https_port`. */
void traefik_write_routes(struct nm_buf *out, const nm_list *routes, int64_t https_port);
/* Appends one certificate to a file that contains nothing else. */
void traefik_write_certificate(struct nm_buf *out, const char *chain, const char *key);

#endif
