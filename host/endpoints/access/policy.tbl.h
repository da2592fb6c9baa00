/* SPDX-License-Identifier: Apache-2.0 */
/* Lists the RPC methods that an admission policy can refuse: P(method, operation), with
 * the operations of nomad/policy.h. A plan is checked like the registration that it
 * previews. */
P(job_register, "job.register")
P(job_plan, "job.register")
P(job_dispatch, "job.dispatch")
P(job_scale, "job.scale")
P(job_revert, "job.revert")
P(job_deregister, "job.deregister")
P(host_volume_create, "host_volume.create")
P(host_volume_register, "host_volume.create")
P(csi_volume_create, "csi_volume.create")
P(csi_volume_register, "csi_volume.create")
P(sentinel_upsert, "policy.check")
P(node_update_drain, "node.drain")
P(node_update_eligibility, "node.eligibility")
P(node_deregister, "node.deregister")
