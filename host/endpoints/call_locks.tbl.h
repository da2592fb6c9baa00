/* SPDX-License-Identifier: Apache-2.0 */
/* Lists the RPC methods that lock an object, because they read the state, decide, and
 * then propose a log entry. For each object, only one of these calls runs at a time.
 * T(method, kind of object, field of the request that names the object, or "" for all
 * objects of the kind). Writes whose command checks the state again when it is applied
 * are not listed (variables, the scheduler's configuration). */
T(job_register, JOB, "Job")
T(job_deregister, JOB, "JobID")
T(job_evaluate, JOB, "JobID")
T(job_revert, JOB, "JobID")
T(job_stable, JOB, "JobID")
T(job_scale, JOB, "JobID")
T(job_tag_version, JOB, "JobID")
T(periodic_force, JOB, "JobID")
T(alloc_roll_out_templates, JOB, "JobID")
T(job_dispatch, DISPATCH, "JobID")
T(deployment_fail, DEPLOYMENT, "DeploymentID")
T(deployment_pause, DEPLOYMENT, "DeploymentID")
T(deployment_promote, DEPLOYMENT, "DeploymentID")
T(deployment_unblock, DEPLOYMENT, "DeploymentID")
T(deployment_set_alloc_health, DEPLOYMENT, "DeploymentID")
T(namespace_upsert, NAMESPACES, "")
T(keyring_rotate, KEYRING, "")
T(keyring_delete, KEYRING, "")
T(acl_policy_delete, ACCESS, "")
T(acl_token_upsert, ACCESS, "")
T(acl_token_delete, ACCESS, "")
T(acl_role_upsert, ACCESS, "")
T(acl_role_delete, ACCESS, "")
T(acl_method_upsert, ACCESS, "")
T(acl_method_delete, ACCESS, "")
T(acl_rule_upsert, ACCESS, "")
T(acl_rule_delete, ACCESS, "")
T(acl_onetime_exchange, ONCE, "OneTimeSecretID")
