/* SPDX-License-Identifier: Apache-2.0 */
/* All metrics of a process, with Nomad's names, because existing dashboards and alerts
 * use them: N(id, TYPE, "name", "unit", "labels", "meaning").
 *
 *   TYPE    GAUGE: the state at the time of the collection; COUNTER: the number of events
 *           in an interval; SAMPLE: one value for each event, for example its duration
 *   name    the function that reports the value replaces "*"
 *   labels  in addition to host; [job] stands for job, namespace, task_group, alloc_id,
 *           task and, for dispatched and periodic jobs, parent_id with dispatch_id or
 *           periodic_id; [node] stands for node_id, datacenter, node_class, node_pool,
 *           node_status and node_scheduling_eligibility
 *
 * docs/reference/METRICS.md is generated from these rows. */

/* the process */
N(RUNTIME_ALLOC, GAUGE, "nomad.runtime.alloc_bytes", "bytes", "", "Memory in use.")
N(RUNTIME_SYS, GAUGE, "nomad.runtime.sys_bytes", "bytes", "", "Memory that the process received from the system.")
N(RUNTIME_FREE, GAUGE, "nomad.runtime.free_count", "", "", "Free blocks of the allocator.")
N(RUNTIME_THREADS, GAUGE, "nomad.runtime.num_goroutines", "", "", "Threads of the process.")
N(PROCESS_CPU, GAUGE, "process_cpu_seconds_total", "s", "", "CPU time since the start.")
N(PROCESS_FILES, GAUGE, "process_open_fds", "", "", "Open file descriptors.")
N(PROCESS_FILES_MAX, GAUGE, "process_max_fds", "", "", "Limit on open file "
                                                       "descriptors.")
N(PROCESS_RESIDENT, GAUGE, "process_resident_memory_bytes", "bytes", "", "Resident memory.")
N(PROCESS_VIRTUAL, GAUGE, "process_virtual_memory_bytes", "bytes", "", "Size of the address space.")
N(PROCESS_START, GAUGE, "process_start_time_seconds", "s", "", "Start of the process, as Unix time.")
N(LOOP_LATE, SAMPLE, "nomad.agent.loop.late_ms", "ms", "", "Delay of the event loop.")
N(TLS_CERT_EXPIRY, GAUGE, "nomad.agent.tls.cert.expiration_seconds", "s", "", "Time until the certificate of the agent expires; negative afterward.")
N(TLS_CA_EXPIRY, GAUGE, "nomad.agent.tls.ca.expiration_seconds", "s", "", "Time until the first authority in the chain of this certificate, or tls.issuer_file, expires.")
N(PLUGIN_UP, GAUGE, "nomad.plugin.up", "", "plugin, kind", "1 if the plugin runs, otherwise 0.")
N(PLUGIN_RESTARTS, GAUGE, "nomad.plugin.restarts", "", "plugin, kind", "Restarts of the plugin since the start of the agent.")
N(HTTP_CONNECTIONS, GAUGE, "nomad.nomad.agent.http.connections", "", "", "Open HTTP connections.")

/* RPC calls */
N(RPC_TIME, SAMPLE, "nomad.nomad.*", "ms", "", "Duration of a call, by service and method.")
N(RPC_COUNT, COUNTER, "nomad.nomad.rpc.*", "", "identity", "Calls, by service and type (read, list, write).")
N(RPC_REQUEST, COUNTER, "nomad.nomad.rpc.request", "", "", "Calls.")
N(RPC_QUERY, COUNTER, "nomad.nomad.rpc.query", "", "", "Calls that only read.")
N(RPC_ERROR, COUNTER, "nomad.nomad.rpc.request_error", "", "", "Calls that failed.")

/* evaluations */
N(BROKER_READY, GAUGE, "nomad.nomad.broker.total_ready", "", "", "Evaluations that are ready for a scheduler.")
N(BROKER_UNACKED, GAUGE, "nomad.nomad.broker.total_unacked", "", "", "Evaluations that a scheduler "
                                                                     "is processing.")
N(BROKER_PENDING, GAUGE, "nomad.nomad.broker.total_pending", "", "", "Evaluations that wait for another one of the same job.")
N(BROKER_WAITING, GAUGE, "nomad.nomad.broker.total_waiting", "", "", "Evaluations whose delay has not passed.")
N(BROKER_CANCELABLE, GAUGE, "nomad.nomad.broker.total_cancelable", "", "", "Evaluations that a later one has replaced.")
N(BROKER_TYPE_READY, GAUGE, "nomad.nomad.broker.*.ready", "", "", "Ready evaluations, by scheduler.")
N(BROKER_TYPE_UNACKED, GAUGE, "nomad.nomad.broker.*.unacked", "", "", "Evaluations in process, by scheduler.")
N(BROKER_WAIT, SAMPLE, "nomad.nomad.broker.wait_time", "ms", "job, namespace, eval_type, triggered_by", "Time that a ready evaluation "
                                                                                                        "waits until its processing "
                                                                                                        "starts.")
N(BROKER_EVAL_WAITING, GAUGE, "nomad.nomad.broker.eval_waiting", "ms", "job, namespace", "Wait time of the last evaluation of the job.")
N(BROKER_PROCESS, SAMPLE, "nomad.nomad.broker.process_time", "ms", "job, namespace, eval_type, triggered_by", "Time between the start and the end of the processing.")
N(BROKER_RESPONSE, SAMPLE, "nomad.nomad.broker.response_time", "ms", "job, namespace, eval_type, triggered_by", "Time between the creation and the end of the processing.")
N(BLOCKED, GAUGE, "nomad.nomad.blocked_evals.total_blocked", "", "", "Evaluations that wait for free resources.")
N(BLOCKED_ESCAPED, GAUGE, "nomad.nomad.blocked_evals.total_escaped", "", "", "Blocked evaluations that any change of a node can unblock.")
N(BLOCKED_QUOTA, GAUGE, "nomad.nomad.blocked_evals.total_quota_limit", "", "", "Evaluations that a quota blocks.")
N(BLOCKED_CPU, GAUGE, "nomad.nomad.blocked_evals.cpu", "MHz", "datacenter, node_class, node_pool", "CPU that blocked evaluations need.")
N(BLOCKED_MEMORY, GAUGE, "nomad.nomad.blocked_evals.memory", "MB", "datacenter, node_class, node_pool", "Memory that blocked evaluations need.")
N(BLOCKED_JOB_CPU, GAUGE, "nomad.nomad.blocked_evals.job.cpu", "MHz", "job, namespace", "CPU that the blocked evaluation of a job needs.")
N(BLOCKED_JOB_MEMORY, GAUGE, "nomad.nomad.blocked_evals.job.memory", "MB", "job, namespace", "Memory that the blocked evaluation of a job needs.")

/* quotas */
N(QUOTA_USED, GAUGE, "nomad.nomad.quota.used.*", "", "quota", "Used part of a quota: cpu (MHz), cores, memory, memory_max, variables and host_volumes (MB).")
N(QUOTA_LIMIT, GAUGE, "nomad.nomad.quota.limit.*", "", "quota", "Limits of a quota, with the same names. A resource without a limit has no value; 0 forbids its use.")

/* the scheduler: there is one, on the leader, and it never waits for an index */
N(WORKER_DEQUEUE, SAMPLE, "nomad.nomad.worker.dequeue_eval", "ms", "", "Time to get the next evaluation.")
N(WORKER_WAIT, SAMPLE, "nomad.nomad.worker.wait_for_index", "ms", "", "Time until the state contains the index of the evaluation.")
N(WORKER_INVOKE, SAMPLE, "nomad.nomad.worker.invoke_scheduler.*", "ms", "", "Duration of a scheduling decision, by scheduler.")
N(WORKER_PLAN, SAMPLE, "nomad.nomad.worker.submit_plan", "ms", "", "Time until a plan is applied.")
N(WORKER_UPDATE, SAMPLE, "nomad.nomad.worker.update_eval", "ms", "", "Time to write an evaluation without a plan.")
N(WORKER_ACK, SAMPLE, "nomad.nomad.worker.send_ack", "ms", "", "Time to acknowledge an evaluation.")
N(PLAN_DEPTH, GAUGE, "nomad.nomad.plan.queue_depth", "", "", "Plans that wait for the Raft "
                                                             "log.")
N(PLAN_EVALUATE, SAMPLE, "nomad.nomad.plan.evaluate", "ms", "", "Time to create the log entry of a plan.")
N(PLAN_SUBMIT, SAMPLE, "nomad.nomad.plan.submit", "ms", "", "Time until a plan is applied.")
N(PLAN_APPLY, SAMPLE, "nomad.nomad.plan.apply", "ms", "", "Time to write a plan to the "
                                                          "Raft log.")
N(PLAN_WAIT, SAMPLE, "nomad.nomad.plan.wait_for_index", "ms", "", "Time until the state contains the index of the plan.")

/* the cluster's state */
N(JOB_STATUS, GAUGE, "nomad.nomad.job_status.*", "", "", "Jobs, by status.")
N(JOB_HEALTH, GAUGE, "nomad.nomad.job_health", "", "job, namespace", "Health of a job: 0 healthy or stopped, 1 progressing, 2 degraded, 3 down. Only the 2000 worst jobs and the worst jobs of each namespace have it, and child jobs only if they are periodic themselves.")
N(JOB_SUMMARY, GAUGE, "nomad.nomad.job_summary.*", "", "job, namespace, task_group", "Allocations of a group, by status, for at most 2000 groups, of which each namespace gets an equal share.")
N(HEARTBEAT_ACTIVE, GAUGE, "nomad.nomad.heartbeat.active", "", "", "Nodes that send heartbeats.")
N(LOCKS, GAUGE, "nomad.variables.locks.ttl_timer.num", "", "", "Locked variables.")
N(HEARTBEAT_INVALID, SAMPLE, "nomad.nomad.heartbeat.invalidate", "ms", "", "Time to mark a silent node as down.")
N(FSM, SAMPLE, "nomad.nomad.fsm.*", "ms", "", "Time to apply a log entry, by its command.")
N(AUTOPILOT_HEALTHY, GAUGE, "nomad.nomad.autopilot.healthy", "", "", "1 if all servers are healthy, otherwise 0.")
N(AUTOPILOT_CLOCK, GAUGE, "nomad.nomad.autopilot.clock_offset_seconds", "s", "", "Largest difference between the clocks of the leader and of another server; 0 below two seconds.")
N(AUTOPILOT_TOLERANCE, GAUGE, "nomad.nomad.autopilot.failure_tolerance", "", "", "Servers that can fail without a loss of the quorum.")
N(STATE_LATEST, GAUGE, "nomad.state.latestIndex", "", "", "Index of the last change of the state.")
N(STATE_SNAPSHOT, GAUGE, "nomad.state.snapshotIndex", "", "", "Index of the last snapshot.")

/* the Raft log */
N(RAFT_APPLY, COUNTER, "nomad.raft.apply", "", "", "Entries that were added to the log.")
N(RAFT_BARRIER, COUNTER, "nomad.raft.barrier", "", "", "Raft barriers: operations "
                                                       "that wait for all earlier "
                                                       "entries.")
N(RAFT_DISPATCH, SAMPLE, "nomad.raft.leader.dispatchLog", "ms", "", "Time to write a batch of entries, and to send it to the followers.")
N(RAFT_DISPATCHED, GAUGE, "nomad.raft.leader.dispatchNumLogs", "", "", "Entries in the last batch.")
N(RAFT_COMMIT, SAMPLE, "nomad.raft.commitTime", "ms", "", "Time until an entry is committed.")
N(RAFT_FSM, SAMPLE, "nomad.raft.fsm.apply", "ms", "", "Time to apply an entry.")
N(RAFT_APPLIED, GAUGE, "nomad.raft.appliedIndex", "", "", "Index of the last applied entry.")
N(RAFT_LAST, GAUGE, "nomad.raft.lastIndex", "", "", "Index of the last entry.")
N(RAFT_PENDING, GAUGE, "nomad.raft.pending", "", "", "Entries that are not applied yet.")
N(RAFT_LEADER, GAUGE, "nomad.raft.leader", "", "", "1 if this server is the leader, otherwise 0.")
N(RAFT_CONTACT, SAMPLE, "nomad.raft.leader.lastContact", "ms", "", "Time since a follower had contact with the leader.")
N(RAFT_STATE, COUNTER, "nomad.raft.state.*", "", "", "Changes to the state leader, follower or candidate.")
N(RAFT_SNAPSHOT_FAILED, COUNTER, "nomad.raft.snapshot.failed", "", "", "Failed snapshots. The usual reason is a full disk.")

/* allocations and resources of a node */
N(ALLOCS_START, COUNTER, "nomad.client.allocs.start", "", "[job]", "Started allocations.")
N(ALLOCS_RUNNING, COUNTER, "nomad.client.allocs.running", "", "[job]", "Started tasks.")
N(ALLOCS_COMPLETE, COUNTER, "nomad.client.allocs.complete", "", "[job]", "Tasks that ended successfully.")
N(ALLOCS_FAILED, COUNTER, "nomad.client.allocs.failed", "", "[job]", "Tasks that failed, and do not restart.")
N(ALLOCS_RESTART, COUNTER, "nomad.client.allocs.restart", "", "[job]", "Restarts of tasks.")
N(ALLOCS_OOM, COUNTER, "nomad.client.allocs.oom_killed", "", "[job]", "Tasks that the kernel killed for lack of memory.")
N(ALLOCS_CPU, GAUGE, "nomad.client.allocs.cpu.*", "", "[job]", "CPU usage of a task: allocated (MHz), total_percent, system and user (%), total_ticks (MHz), throttled_periods, throttled_time (ns).")
N(ALLOCS_TICKS, COUNTER, "nomad.client.allocs.cpu.total_ticks_count", "MHz", "[job]", "Sum of total_ticks.")
N(ALLOCS_MEMORY, GAUGE, "nomad.client.allocs.memory.*", "bytes", "[job]", "Memory of a task: allocated, usage, max_usage, rss, cache, swap, kernel_usage, kernel_max_usage.")
N(CLIENT_ALLOCATIONS, GAUGE, "nomad.client.allocations.*", "", "[node]", "Allocations of the node, by state.")
N(CLIENT_TASKS, GAUGE, "nomad.client.tasks.*", "", "[node]", "Tasks of the node, by state.")
N(CLIENT_ALLOCATED, GAUGE, "nomad.client.allocated.*", "", "[node]", "Resources that allocations have reserved: cpu (MHz), memory and max_memory (MB), disk (MB).")
N(CLIENT_UNALLOCATED, GAUGE, "nomad.client.unallocated.*", "", "[node]", "Resources that are not "
                                                                         "reserved, with the same names "
                                                                         "as in "
                                                                         "nomad.client.allocated.*.")
N(CLIENT_UPTIME, GAUGE, "nomad.client.uptime", "s", "[node]", "Time since the start of the machine.")
N(HOST_CPU, GAUGE, "nomad.client.host.cpu.*", "%", "[node], cpu", "Usage of a CPU core: total_percent, total, user, system, idle; total_ticks (MHz).")
N(HOST_TICKS, COUNTER, "nomad.client.host.cpu.total_ticks_count", "MHz", "[node], cpu", "Sum of total_ticks.")
N(HOST_MEMORY, GAUGE, "nomad.client.host.memory.*", "bytes", "[node]", "Memory of the machine: total, available, used, free.")
N(HOST_DISK, GAUGE, "nomad.client.host.disk.*", "bytes", "[node], disk", "Usage of a disk: size, used, available; used_percent and inodes_percent (%).")
