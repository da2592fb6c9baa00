/* SPDX-License-Identifier: Apache-2.0 */
/* Decides for which jobs a node can run a program in place of the container of a proxy.
 *
 * The servers have admitted the container's driver, and the job controls the arguments
 * and variables of the program. The replacement thus gives the job another driver. */
#ifndef JOBSPEC_PROXY_PROGRAM_H
#define JOBSPEC_PROXY_PROGRAM_H

#include "model/model.h"

/* If a node has this attribute, NM_PROXY_DRIVER applies only to the named namespace. */
#define NM_PROXY_NAMESPACE "connect.proxy.namespace"

/* Returns false if the node runs such a program only for another namespace. Any thread
 * can call this function. */
static inline bool jobspec_node_allows_proxy_program(const struct nm_node *node,
                                                     const char *namespace)
{
    const char *only = nm_map_value(&node->attributes, NM_PROXY_NAMESPACE);

    return !only || nm_streq(only, namespace);
}

#endif
