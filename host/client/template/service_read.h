/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the instances of a service for a template. */
#ifndef CLIENT_SERVICE_READ_H
#define CLIENT_SERVICE_READ_H

#include "client/state/state.h"

/* Like rpc_call() for RPC_service_get. Copies the request. */
struct service_read *
service_read_start(struct client *client,
                   const struct nm_service_registration_by_name_request *request,
                   rpc_local_cb *done, void *arg);
void service_read_cancel(struct service_read *read);

#endif
