/* SPDX-License-Identifier: Apache-2.0 */
/* The blocks of the agent's configuration that controllers serve (fact `agent_block`). */
#ifndef AGENT_CONTROLLERS_BLOCKS_H
#define AGENT_CONTROLLERS_BLOCKS_H

#include "agent/internal.h"
#include "plugin/kinds/controller.h"

struct served_block {
    const char *name, *json;
    const char *token; /* for reading services; "": anonymous; NULL: the block has none */
    /* The block has no effect unless its controller has a `plugin` block. */
    bool is_optional;
    /* The agent binds the sockets, because workers lack the capability for low ports. */
    int sockets[CONTROLLER_SOCKETS_MAX];
    size_t socket_count;
};

/* Appends a struct served_block in the agent's arena for each enabled block. */
int served_blocks_open(struct agent *agent, nm_list *blocks, struct nm_error *reterr);
void served_blocks_close(const nm_list *blocks);

#endif
