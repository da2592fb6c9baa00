/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps a node from registering the names and routes of other jobs. Only the job has
 * passed the admission, so the servers do not trust the node's copy of it. */
#ifndef ENDPOINTS_DECLARED_SERVICE_H
#define ENDPOINTS_DECLARED_SERVICE_H

#include "model/model.h"

/* Returns true if the job of the allocation, which can be NULL, declares a service with
 * the name, the routes and the role of the registration. */
bool alloc_declares_service(const struct nm_alloc *alloc,
                            const struct nm_service_registration *registration);

#endif
