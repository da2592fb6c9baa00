/* SPDX-License-Identifier: Apache-2.0 */
/* Finds out which network a group requests. */
#include "client/network/network.h"

const struct nm_network_resource *alloc_network_config(const struct alloc_runner *alloc)
{
    return alloc->tg->networks.n ? NM_AT(nm_network_resource, alloc->tg->networks, 0)
                                 : NULL;
}

bool network_mode_has_plugin(const char *mode)
{
    return strchr(nm_s(mode), '/');
}

bool alloc_has_own_network(const struct alloc_runner *alloc)
{
    return jobspec_group_has_own_network(alloc->tg);
}
