/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the attribute with which a driver restricts its node to some namespaces. */
#ifndef SCHED_DRIVER_NAMESPACES_H
#define SCHED_DRIVER_NAMESPACES_H

#include <stdio.h>

#include "sched/sched.h"

/* Returns the only namespaces whose tasks the driver starts on the node, separated by
 * commas. Returns NULL if the driver accepts all namespaces. */
static inline const char *node_get_driver_namespaces(const struct nm_node *node,
                                                     const char *driver)
{
    char key[256];

    snprintf(key, sizeof key, "driver.%s.old_runtime_namespaces", nm_s(driver));
    return nm_map_value(&node->attributes, key);
}

#endif
