/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the fixed texts in nm_alloc.service_fault, nm_alloc.service_states and
 * nm_job_health.reason. */
#ifndef MODEL_SERVICE_FAULT_H
#define MODEL_SERVICE_FAULT_H

#include "base/base.h"

/* A check of a running task has no result. The client reports this text if `unready`
 * ignores the checks, or can also mean that a batch task has finished. */
#define NM_SERVICE_FAULT_PENDING "A check has not passed yet"
/* Begins the text for a check that the client cannot execute. Its last result stays, so
 * the allocation can still work. The client reports this only without another fault. */
#define NM_SERVICE_FAULT_NOT_RUN "The client cannot run check "
/* Begins the text for the expired certificate of a task that is no mesh proxy. Only its
 * checks show whether the task needs it. The client reports this only without another
 * fault. */
#define NM_SERVICE_FAULT_EXPIRED "A certificate has expired in task "

/* Returns true if an allocation with this fault can still work. */
static inline bool nm_service_fault_is_minor(const char *fault)
{
    return nm_has_prefix(nm_s(fault), NM_SERVICE_FAULT_NOT_RUN) ||
           nm_has_prefix(nm_s(fault), NM_SERVICE_FAULT_EXPIRED);
}

/* The states map "PROVIDER/NAME" to one of these texts, for each service that the
 * allocation has in an external catalog. Any of them can be the primary of a standby. */
#define NM_SERVICE_PASSES "passing"
#define NM_SERVICE_WAITS "pending" /* for the first result of a check */
#define NM_SERVICE_FAILS "failing"

/* Is part of the reason while a start continues an earlier fault. */
#define NM_HEALTH_AFTER_FAULT " after a fault"

#endif
