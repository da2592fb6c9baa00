/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the template functions that are defined outside template.c, and their helpers.
 * template.c contains the table of all functions. */
#ifndef CLIENT_TEMPLATE_FUNCTIONS_H
#define CLIENT_TEMPLATE_FUNCTIONS_H

#include "client/template/template.h"
#include "template/template.h"

/* Returns requested data. If it is not available yet, returns NULL and marks the
 * rendering as incomplete. */
const struct nm_value *renderer_request(struct template_call *call,
                                        enum renderer_source kind, const char *key);
void renderer_set_missing(struct template_call *call);
/* Returns whether the template names members as `.Data.password`, as in version 1 of
 * Vault's KV store, and never as `.Data.data.password`. */
bool renderer_expects_old_secrets(struct template_call *call);
/* Returns whether the template contains `.Data.data`. */
bool renderer_expects_versioned_secrets(struct template_call *call);
/* Sorts the items of a list by a member, which must be a string. */
void renderer_sort_by(struct template_value *list, const char *by);
/* Returns the strings in the member Tags of `value`, sorted. */
struct template_value *renderer_tags(struct nm_arena *arena,
                                     const struct nm_value *value);
/* Writes a key whose lookup uses the same catalog as a call with the argument `text`.
 * Returns false unless the function reads keys or instances of a service. */
bool renderer_make_probe_key(const struct template_func *func, const char *text,
                             struct nm_buf *out);

#define X(fn) const struct template_value *renderer_##fn(struct template_call *c);
/* template_lookups.c */
X(plugin_function)
X(key)
X(key_exists)
X(key_or_default)
X(ls)
X(safe_ls)
X(tree)
X(safe_tree)
X(explode)
X(by_key)
X(service)
X(connect)
X(services)
X(node)
X(nodes) X(datacenters) X(ca_roots) X(ca_leaf) X(by_meta)
    /* template_secret.c */
    X(secret) X(secrets) X(pki_cert)
#undef X

#endif
