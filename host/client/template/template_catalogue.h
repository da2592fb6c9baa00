/* SPDX-License-Identifier: Apache-2.0 */
/* Finds services for templates in catalogs other than Consul. */
#ifndef CLIENT_TEMPLATE_CATALOGUE_H
#define CLIENT_TEMPLATE_CATALOGUE_H

#include "plugin/plugin.h"

/* Checks whether `path`, a request to Consul's API from `service "TAG.NAME"`, names a
 * discovery plugin. If so, returns the plugin and sets *ret to the query for it, with
 * strings in arena `a`. Returns NULL if the request is for Consul. */
struct plugin *template_catalogue(struct plugins *all, const char *path,
                                  struct nm_arena *a, struct nomad_query *ret);
/* Returns the found services in the format of Consul's API. */
struct nm_value *template_catalogue_value(struct nm_arena *a,
                                          const struct catalogue_found *f);

#endif
