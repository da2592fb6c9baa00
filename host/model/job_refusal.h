/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the texts by which the command line recognizes that a job cannot start.
 *
 * Nomad's response to a plan has no member for this. The command line and the servers can
 * have different versions, so these texts must not change. */
#ifndef MODEL_JOB_REFUSAL_H
#define MODEL_JOB_REFUSAL_H

/* Each of these texts begins a warning of a plan. */
#define NM_REFUSAL_OF_PORT "no node can start the group "
#define NM_REFUSAL_OF_REGISTRATION "the registration will fail: "

/* One of these is part of the error of a plan or a registration that the nodes reject. */
#define NM_REFUSAL_OF_UPDATE "the update would stop running allocations"
#define NM_REFUSAL_OF_SERVICES "the update would change running allocations"

#endif
