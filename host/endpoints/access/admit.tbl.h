/* SPDX-License-Identifier: Apache-2.0 */
/* Lists the log commands that contain a job but need no admission: EXEMPT(command). All
 * other commands can contain only admitted jobs and volumes (admit.h). */

/* The job is a stored version, to which the new allocations refer. */
EXEMPT(apply_plan_results)
/* The command stores only the status of each allocation, never its job. */
EXEMPT(alloc_client_update)
/* The command stores only the tag. */
EXEMPT(job_tag_version)
/* A failed deployment restores the latest stable version, unchanged. This version was
 * admitted when a user made it the target of auto_revert (job_admit.c, Job.Stable), and
 * again after each change of the rules (job_stability.c). */
EXEMPT(deployment_status)
EXEMPT(deployment_alloc_health)
