/* SPDX-License-Identifier: Apache-2.0 */
/* The start order of jobs: what their groups wait for, queues of child jobs, and moves of
 * allocations (docs/internals/scheduling.md, "Start order"). Nomad has none of these
 * objects. model/kinds.h describes kinds and flags. */
OBJECT(nm_dependency_status, "DependencyStatus", 0)
F(nm_dependency_status, STRING, job, "Job", NULL, 0, "empty: the same job")
F(nm_dependency_status, STRING, group, "Group", NULL, 0, "empty: all groups")
F(nm_dependency_status, STRING, condition, "Condition", NULL, 0, "")
F(nm_dependency_status, STRING, state, "State", NULL, 0, "met, waiting, failed or ignored")
F(nm_dependency_status, STRING, reason, "Reason", NULL, 0, "")
END(nm_dependency_status)

OBJECT(nm_group_order, "GroupOrder", 0)
F(nm_group_order, STRING, name, "Name", NULL, 0, "")
F(nm_group_order, STRING, state, "State", NULL, 0, "queued, scheduled, expired, waiting, failed or released")
F(nm_group_order, INT, since, "Since", NULL, 0, "begin of this state, in Unix nanoseconds")
F(nm_group_order, STRING, reason, "Reason", NULL, 0, "")
F(nm_group_order, INT, unstarted, "Unstarted", NULL, 0, "allocations that have not started because of max_running; not stored")
S(nm_group_order, LIST, dependencies, "Dependencies", NULL, nm_dependency_status, 0, "not stored")
END(nm_group_order)

OBJECT(nm_alloc_move, "AllocMove", 0)
F(nm_alloc_move, STRING, alloc_id, "AllocID", NULL, 0, "")
F(nm_alloc_move, STRING, task_group, "TaskGroup", NULL, 0, "")
F(nm_alloc_move, STRING, from, "From", NULL, 0, "name of the node")
F(nm_alloc_move, STRING, to, "To", NULL, 0, "name of the node; empty if the caller may not read nodes")
F(nm_alloc_move, STRING, waits_for, "WaitsFor", NULL, 0, "health or budget; empty: the allocation can move now")
END(nm_alloc_move)

OBJECT(nm_queue_status, "QueueStatus", 0)
F(nm_queue_status, INT, max_running, "MaxRunning", NULL, 0, "")
F(nm_queue_status, INT, running, "Running", NULL, 0, "")
F(nm_queue_status, INT, queued, "Queued", NULL, 0, "")
F(nm_queue_status, STRINGS, next, "Next", NULL, 0, "IDs of the first jobs in the queue")
END(nm_queue_status)

OBJECT(nm_job_order, "JobOrder", 0)
F(nm_job_order, STRING, namespace, "Namespace", NULL, 0, "")
F(nm_job_order, STRING, job_id, "JobID", NULL, 0, "")
F(nm_job_order, UINT, job_modify_index, "JobModifyIndex", NULL, 0, "of the job version that the groups describe")
F(nm_job_order, BOOL, pending, "Pending", NULL, 0, "allocations will start later, so that the job is not dead")
S(nm_job_order, LIST, groups, "Groups", NULL, nm_group_order, 0, "")
F(nm_job_order, INT, next_change, "NextChange", NULL, 0, "next time at which the clock alone changes the order, in Unix nanoseconds; 0: never; not stored")
S(nm_job_order, LIST, moves, "Moves", NULL, nm_alloc_move, 0, "not stored")
S(nm_job_order, BLOCK, queue, "Queue", NULL, nm_queue_status, 0, "not stored")
F(nm_job_order, UINT, modify_index, "ModifyIndex", NULL, 0, "")
END(nm_job_order)

/* A child of a job with max_running. Either WaitsIn (the child is queued) or RunsIn (it
 * has left the queue) is "namespace/parent"; the other field is empty. */
OBJECT(nm_queued_job, "QueuedJob", 0)
F(nm_queued_job, STRING, namespace, "Namespace", NULL, 0, "")
F(nm_queued_job, STRING, job_id, "JobID", NULL, 0, "")
F(nm_queued_job, STRING, waits_in, "WaitsIn", NULL, 0, "")
F(nm_queued_job, STRING, runs_in, "RunsIn", NULL, 0, "")
F(nm_queued_job, UINT, priority, "Priority", NULL, 0, "")
F(nm_queued_job, UINT, create_index, "CreateIndex", NULL, 0, "")
END(nm_queued_job)

/* A Raft log command. All jobs that it names are in the namespace of the request. */
OBJECT(nm_job_order_update_request, "JobOrderUpdateRequest", 0)
S(nm_job_order_update_request, BLOCK, order, "Order", NULL, nm_job_order, 0, "")
F(nm_job_order_update_request, STRINGS, admitted, "Admitted", NULL, 0, "child jobs that leave their queue")
F(nm_job_order_update_request, STRINGS, finished, "Finished", NULL, 0, "child jobs that do not count as running any more")
S(nm_job_order_update_request, LIST, evals, "Evals", NULL, nm_eval, 0, "")
E(nm_job_order_update_request, opt, nm_write_options)
END(nm_job_order_update_request)

OBJECT(nm_job_order_request, "JobOrderRequest", 0)
F(nm_job_order_request, STRING, job_id, "JobID", NULL, 0, "")
F(nm_job_order_request, BOOL, rebalance, "Rebalance", NULL, 0, "list the moves of groups without a rebalance block, too")
E(nm_job_order_request, opt, nm_query_options)
END(nm_job_order_request)

OBJECT(nm_job_order_response, "JobOrderResponse", 0)
S(nm_job_order_response, BLOCK, order, "Order", NULL, nm_job_order, 0, "")
E(nm_job_order_response, meta, nm_query_meta)
END(nm_job_order_response)

OBJECT(nm_job_rebalance_request, "JobRebalanceRequest", 0)
F(nm_job_rebalance_request, STRING, job_id, "JobID", NULL, 0, "")
E(nm_job_rebalance_request, opt, nm_write_options)
END(nm_job_rebalance_request)
