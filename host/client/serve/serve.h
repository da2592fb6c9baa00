/* SPDX-License-Identifier: Apache-2.0 */
/* Declares what the serve_*.c files share. These files answer requests about this node
 * from the servers and the HTTP API. */
#ifndef CLIENT_SERVE_H
#define CLIENT_SERVE_H

#include "client/state/alloc_files.h"

/* Returns the allocation, or NULL and the error 404 with Nomad's text. */
struct alloc_runner *serve_alloc(struct client *client, const char *id,
                                 struct nm_error *error);

/* Returns an error if an open file is in a task's folder secrets/ or private/. Checks the
 * descriptor; path is only for the error. */
int serve_check_secret(const struct alloc_folder *folder, int fd, const char *path,
                       struct nm_error *error);
void serve_fs_list(struct rpc_call *call, void *arg);
void serve_fs_stop(struct client *client);
void serve_fs_stat(struct rpc_call *call, void *arg);
void serve_fs_stream(struct rpc_stream *st, void *arg);
void serve_fs_logs(struct rpc_stream *st, void *arg);
void serve_exec(struct rpc_stream *st, void *arg);
void serve_alloc_signal(struct rpc_call *call, void *arg);
void serve_alloc_restart(struct rpc_call *call, void *arg);
void serve_alloc_set_pause_state(struct rpc_call *call, void *arg);
void serve_alloc_get_pause_state(struct rpc_call *call, void *arg);
void serve_alloc_validate(struct rpc_call *call, void *arg);
void serve_validations_stop(struct client *client);
void serve_alloc_gc(struct rpc_call *call, void *arg);
void serve_alloc_gc_all(struct rpc_call *call, void *arg);
void serve_alloc_checks(struct rpc_call *call, void *arg);
void serve_alloc_stats(struct rpc_call *call, void *arg);
/* Returns the last measurement of a task in arena `arena`, or NULL. If it is older than
 * age_max_ns, starts a new one for the next call, and sets *ret_asked. */
struct nm_resource_usage *serve_sample(struct client *client, struct task_runner *task,
                                       int64_t age_max_ns, struct nm_arena *arena,
                                       bool *ret_asked);
/* Frees the usage samples of removed allocations, or all samples. */
void serve_samples_drop(struct client *client, bool all);
void serve_csi_validate(struct rpc_call *call, void *arg);
void serve_csi_create(struct rpc_call *call, void *arg);
void serve_csi_delete(struct rpc_call *call, void *arg);
void serve_csi_expand(struct rpc_call *call, void *arg);
void serve_csi_attach(struct rpc_call *call, void *arg);
void serve_csi_detach(struct rpc_call *call, void *arg);
void serve_csi_list(struct rpc_call *call, void *arg);
void serve_csi_snapshot(struct rpc_call *call, void *arg);
void serve_csi_snapshot_delete(struct rpc_call *call, void *arg);
void serve_csi_snapshot_list(struct rpc_call *call, void *arg);
void serve_csi_node_detach(struct rpc_call *call, void *arg);
void serve_csi_node_expand(struct rpc_call *call, void *arg);
/* Measures the machine, in arena `arena`. Percentages refer to the time since the last
 * call.
 */
struct nm_host_stats *serve_host_stats(struct client *client, struct nm_arena *arena);
/* Times of /proc/stat, in clock ticks. */
struct cpu_times {
    uint64_t user, system, idle, total;
};
/* Measures the machine. The CPU usage refers to the time since *before, which is updated.
 */
struct nm_usage_point serve_host_point(struct client *client, struct cpu_times *before);
/* Returns the MHz of one core. */
double serve_core_mhz(const struct client *client);
/* Stores the resources that the allocations of the node reserve in `stats`. */
void serve_sum_allocated(struct client *client, struct nm_host_stats *stats);
void serve_client_stats(struct rpc_call *call, void *arg);
void serve_meta_apply(struct rpc_call *call, void *arg);
void serve_meta_read(struct rpc_call *call, void *arg);
void serve_identity_get(struct rpc_call *call, void *arg);
void serve_identity_renew(struct rpc_call *call, void *arg);

/* ---- usage_history.c --------------------------------------------------------------- */
/* These functions return the points of the last hour (struct nm_usage_point) in `arena`,
 * the oldest first. */
nm_list usage_history_of_machine(const struct client *client, struct nm_arena *arena);
nm_list usage_history_of_task(const struct task_runner *task, struct nm_arena *arena);
/* Frees the history. The handles of all tasks must have been freed. */
void usage_history_done(struct client *client);

/* ---- serve.c ----------------------------------------------------------------------- */
/* Registers the RPC methods and streams of a client. */
void client_serve(struct client *client);
void client_unserve(struct client *client);

#endif
