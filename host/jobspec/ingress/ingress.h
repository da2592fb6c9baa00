/* SPDX-License-Identifier: Apache-2.0 */
/* Host names and paths of ingress blocks (docs/guide/network/ingress.md).
 *
 * A string that passes these checks contains no character that is special in a proxy's
 * configuration. Servers check jobs at submission. They also check service registrations
 * before creating routes from them, because registrations come from nodes. */
#ifndef JOBSPEC_INGRESS_H
#define JOBSPEC_INGRESS_H

#include "model/model.h"

/* Maximum number of combinations of host name and path in all ingress blocks of a
 * service. */
#define NM_INGRESS_ROUTES_MAX 64
/* Attribute of nodes that support ingress blocks. Since version 2, nodes have proxy
 * plugins, and support wildcards, own certificates and TCP routes. */
#define NM_INGRESS_ATTRIBUTE "ingress.version"
/* Followed by the name of a proxy plugin: attribute of nodes that can run this ingress.
 */
#define NM_INGRESS_PLUGIN_ATTRIBUTE "ingress.plugin."
/* The type of ingress_plugin that nodes of version 1 have built in. They do not set its
 * attribute, so newer nodes set the attribute to "false" if they lack this plugin. */
#define NM_INGRESS_VERSION_1_TYPE "traefik"

static inline bool jobspec_ingress_version_1_has_plugin(const char *type)
{
    return nm_streq(type, NM_INGRESS_VERSION_1_TYPE);
}

/* Followed by a public port number: the label of a proxy's port for a TCP route. */
#define NM_INGRESS_TCP_LABEL "tcp_"
/* The role of a service registration with ingress blocks. In contrast, the registration
 * of a proxy's port has its port label, such as "http", as its role. */
#define NM_INGRESS_BACKEND "backend"
/* The health of a proxy that runs, but does not load the newest routes. */
#define NM_INGRESS_OUTDATED "outdated"

enum jobspec_ingress_tls {
    NM_INGRESS_TLS_NONE,
    NM_INGRESS_TLS_CLUSTER,
    NM_INGRESS_TLS_ACME,
    NM_INGRESS_TLS_OWN
};
/* Returns an enum jobspec_ingress_tls, or -EINVAL. */
int jobspec_ingress_tls_parse(const char *text);
const char *jobspec_ingress_tls_name(enum jobspec_ingress_tls tls);

/* Returns true for a lowercase host name of RFC 1123, which includes IPv4 addresses. */
bool jobspec_ingress_host_is_valid(const char *host);
/* Returns true for "/", and for a path whose segments consist of unreserved characters of
 * RFC 3986. */
bool jobspec_ingress_path_is_valid(const char *path);
/* Returns true if `host` is `domain` or one of its subdomains. */
bool jobspec_ingress_host_is_in(const char *host, const char *domain);
/* Returns true if `pattern` is a host name, or "*." followed by a host name. */
bool jobspec_ingress_pattern_is_valid(const char *pattern);
/* Returns 0 if the pattern does not match `host`. Otherwise returns a number that is
 * larger for a more specific pattern. */
size_t jobspec_ingress_pattern_match(const char *pattern, const char *host);

/* Returns true if a route or a certificate with this name serves `host`. Unlike in the
 * pattern of a namespace, "*" matches exactly one label (RFC 9525, section 6.3). */
bool jobspec_ingress_name_covers(const char *name, const char *host);
/* Returns the number in a label such as "tcp_5432", or 0 for any other text. */
int64_t jobspec_ingress_parse_tcp_label(const char *label);

/* Returns the names that the namespace of a block must own: its hosts, or the label of
 * its TCP port. Such a label is never a valid host name. */
nomad_strings jobspec_ingress_get_names(const struct nm_ingress *rule,
                                        struct nm_arena *arena);
/* Returns the features (nomad/proxy.h) that a proxy needs for one of these names. */
uint32_t jobspec_ingress_get_features(const char *name, int tls);
/* Returns the paths of an ingress block, or the default if it lists none. */
nomad_strings jobspec_ingress_get_paths(const struct nm_ingress *rule);
/* Returns NULL if the blocks (struct nm_ingress) of a service are valid. Otherwise
 * returns the reason and the remedy, in arena `arena`. */
const char *jobspec_ingress_find_fault(const nm_list *rules, struct nm_arena *arena);

/* Returns the block ingress_plugin of a task of the group, or NULL. */
const struct nm_ingress_plugin *
jobspec_group_find_ingress_plugin(const struct nm_task_group *tg);
bool jobspec_group_has_ingress_rules(const struct nm_task_group *tg);
/* Returns true if the label names a static port. The job chooses that number and its
 * tasks need not listen there, so the port can lead to any program of the node. */
bool jobspec_group_has_static_port(const struct nm_task_group *tg, const char *label);
/* Returns false if a route of the group could lead to a program of another job. */
bool jobspec_group_owns_ingress_addresses(const struct nm_task_group *group);
/* Returns true if the group uses wildcards, own certificates or TCP routes. */
bool jobspec_group_needs_ingress_version_2(const struct nm_task_group *group);

#endif
