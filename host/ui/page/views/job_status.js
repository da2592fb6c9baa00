// SPDX-License-Identifier: Apache-2.0
// Reads the parts of a job's status that its summary lacks: the start order of its groups, and the
// tasks that restart after failures.
import { read } from '../api.js';
import * as format from '../format.js';

const RESTARTED_ALLOCS_MAX = 200;
const RESTARTED_FILTER = 'DesiredStatus == "run" and (ClientStatus == "running" or ClientStatus == "pending") and '
  + 'TaskStates is not empty and (any TaskStates as _, task { task.Restarts != 0 })';

export const readStartOrder = (job) =>
  read(`/v1/job/${encodeURIComponent(job.ID)}/order?namespace=${encodeURIComponent(job.Namespace)}`, ['Job', 'Allocation', 'Evaluation']).data;

// Returns true if a job has a group without allocations, which its start order can explain.
export function hasIdleGroup(job) {
  const isIdle = (g) => !g.Running && !g.Starting && !g.Queued && !(g.Complete && (job.Status === 'dead' || format.isBatch(job)));
  return !job.Stop && !format.isParentJob(job) && Object.values(job.JobSummary?.Summary || {}).some(isIdle);
}

// Returns the allocations with failing tasks. `ns` can be "*", and `jobId` is optional.
export function readFailingAllocs(ns, jobId) {
  const filter = encodeURIComponent(`${jobId ? `JobID == ${JSON.stringify(jobId)} and ` : ''}${RESTARTED_FILTER}`);
  const res = read(`/v1/allocations?namespace=${encodeURIComponent(ns)}&reverse=true&per_page=${RESTARTED_ALLOCS_MAX}&filter=${filter}`, ['Allocation']);
  return (res.data || []).filter(format.failingRestarts);
}

export const countRestarts = (job, failingAllocs) => failingAllocs.filter((alloc) => alloc.JobID === job.ID && alloc.Namespace === job.Namespace)
  .reduce((sum, alloc) => sum + format.failingRestarts(alloc), 0);
