/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which namespaces have a right on the node that Nomad gives to all jobs. */
#ifndef PLUGINS_NODE_RIGHTS_H
#define PLUGINS_NODE_RIGHTS_H

#include "nomad/plugin.h"

/* Returns true if `listed` has the namespace or "*". An empty list grants nothing. If
 * the list is not set (`v` is NULL), all namespaces have the right, or with `hardened`
 * only "default", so that a cluster of one team needs no setting. */
bool namespace_is_granted(const nomad_strings *listed, bool hardened, const char *job_ns);

/* The settings that a task lacks for the rights of allow_privileged. */
enum privilege_gap {
    PRIVILEGE_LACKS_SETTING,   /* allow_privileged */
    PRIVILEGE_LACKS_NAMESPACE, /* an entry in privileged_namespaces */
    PRIVILEGE_LACKS_BOTH,
    PRIVILEGE_GRANTED,
};

enum privilege_gap privilege_find_gap(bool allow_privileged, const nomad_strings *listed,
                                      bool hardened, const char *job_ns);
/* Returns the missing settings, for a message such as "set %s of the agent's plugin". */
const char *privilege_describe_gap(enum privilege_gap gap);

#endif
