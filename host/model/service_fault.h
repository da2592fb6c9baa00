/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the contents of nm_alloc.service_fault that are no fault. */
#ifndef MODEL_SERVICE_FAULT_H
#define MODEL_SERVICE_FAULT_H

/* A check of a running task has no result. The client reports this text if `unready`
 * ignores the checks, or can also mean that a batch task has finished. */
#define NM_SERVICE_FAULT_PENDING "A check has not passed yet"

/* If a service in an external catalog has a check with on_update = "ignore", records
 * follow the text, one for each external service of the allocation. A record consists of
 * this separator, the state, and "PROVIDER/NAME". */
#define NM_SERVICE_SEPARATOR "\036"

enum nm_service_state {
    NM_SERVICE_PASSES = '+',
    NM_SERVICE_WAITS = '?', /* for the first result of a check */
    NM_SERVICE_FAILS = '-',
};

#endif
