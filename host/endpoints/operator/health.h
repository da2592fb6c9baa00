/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the leader's measurements of the health and the clocks of the servers. */
#ifndef ENDPOINTS_HEALTH_H
#define ENDPOINTS_HEALTH_H

#include "endpoints/internal.h"

/* Publishes the summary of the health report as metrics (rpc_operator.c). */
void operator_publish_health(struct server *server);

/* Asks the other servers for their time if that is due, and publishes the largest
 * difference. The leader calls this function in each interval of the metrics. */
void clocks_measure(struct server *server);
/* Returns the nanoseconds by which the clock of a server is at least ahead of this
 * server's clock. Returns 0 if the difference is small or unknown. */
int64_t clocks_get_offset(struct server *server, uint64_t id);
/* Discards the measurements, and cancels the calls. */
void clocks_free(struct server *server);

#endif
