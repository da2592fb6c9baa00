/* SPDX-License-Identifier: Apache-2.0 */
/* The component of the agent that runs the plugins of kind controller. */
#ifndef AGENT_CONTROLLERS_H
#define AGENT_CONTROLLERS_H

#include "agent/internal.h"

/* Fails if a block has no controller, or an address on which the agent cannot listen. */
int controllers_open(struct agent *agent, struct nm_error *reterr);
/* Starts and stops controllers after a change of the plugins. */
void controllers_reload(struct agent *agent);
/* Returns true if a controller looks up a service, which any DNS query can cause. */
bool controllers_request_is_lookup(const struct http_request *request);
/* Schedules a check of the tokens whose known state contradicts the status of a lookup.
 */
void controllers_on_lookup(struct agent *agent, int status);
/* Stops all controllers. Call it before the plugins are closed. */
void controllers_stop(struct agent *agent);

#endif
