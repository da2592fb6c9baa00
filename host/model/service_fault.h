/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the one value of nm_alloc.service_fault that is no fault. */
#ifndef MODEL_SERVICE_FAULT_H
#define MODEL_SERVICE_FAULT_H

/* A check of a running task has no result. The client reports this text if `unready`
 * ignores the checks, or can also mean that a batch task has finished. */
#define NM_SERVICE_FAULT_PENDING "A check has not passed yet"

#endif
