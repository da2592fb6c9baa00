/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the lowest layer of the client: the records of the client, its allocations and
 * their tasks, the store on disk, and the files of allocations.
 *
 * All functions run on the loop.
 * [I1] An alloc_runner is in client->allocs until its folder has been removed.
 * [I2] A callback of the launcher, a plugin or an RPC holds a reference
 * (alloc_runner_ref) to the allocation that it concerns. */
#ifndef CLIENT_STATE_H
#define CLIENT_STATE_H

#include "client/state/alloc_runner.h"
#include "client/state/client_state.h"
#include "client/state/task_runner.h"

/* ---- alloc_files.c ----------------------------------------------------------------- */
/* Returns a path in the allocation's folder, relative to alloc_dir. Caller frees. */
char *alloc_rel(const struct alloc_runner *alloc, const char *below);
/* Like alloc_rel(), but returns an absolute path. The caller frees it. */
char *alloc_path(const struct alloc_runner *alloc, const char *below);

/* ---- alloc_runner.c
 * -------------------------------------------------------------------- */
struct alloc_runner *alloc_runner_ref(struct alloc_runner *alloc);
void alloc_runner_unref(struct alloc_runner *alloc);
bool alloc_is_stopped_by_servers(const struct alloc_runner *alloc);
struct task_runner *alloc_runner_task(struct alloc_runner *alloc,
                                      const char *name); /* or NULL */
/* Returns true in PRERUN, and while the allocation waits before or within it. */
bool alloc_is_preparing(const struct alloc_runner *alloc);
/* Returns true if every task is dead. */
bool alloc_runner_is_terminal(const struct alloc_runner *alloc);
/* Schedules alloc_process_changes: status, order of tasks, health, report. */
void alloc_runner_changed(struct alloc_runner *alloc);
void alloc_runner_save(struct alloc_runner *alloc);
/* Returns true if the allocation has failed or was stopped, and only poststop tasks keep
 * it from ending. */
bool alloc_awaits_only_poststop(const struct alloc_runner *alloc);
/* Returns true if the agent is not root, and the task runs as the agent's user because it
 * has neither a user nor isolation. Such a task cannot use files of root. */
bool alloc_task_runs_as_agent(const struct alloc_runner *alloc,
                              const struct nm_task *task);
const char *alloc_token(const struct alloc_runner *alloc, const char *task,
                        const char *identity);
bool task_runner_is_dead(const struct task_runner *task);
/* Returns a token that this client has requested, or NULL. */
const char *alloc_get_requested_token(const struct alloc_runner *alloc, const char *task,
                                      const char *identity);
/* Returns false also if the driver of the task is not on this node. */
bool task_has_isolation(const struct alloc_runner *alloc, const struct nm_task *task,
                        enum nomad_isolation isolation);
/* Reports that a check or the registration of a service has a new result. */
void alloc_runner_note_checks(struct alloc_runner *alloc);
/* Returns true if this node mounts secrets/, with noexec and a size. A launcher that
 * cannot mount creates plain folders. Returns `if_unknown` if no allocation has shown it.
 */
bool alloc_dir_has_noexec_secrets(const struct client *client, bool if_unknown);
/* Returns the port of the group with this label, or NULL. */
const struct nm_allocated_port_mapping *alloc_find_port(const struct alloc_runner *alloc,
                                                        const char *label);

/* ---- changes.c --------------------------------------------------------------------- */
/* Calls check(arg) once, in a later loop iteration, after the next change. If the
 * condition does not hold yet, check() waits again. */
void change_wait(struct client *client, struct change_wait *wait,
                 void (*check)(void *arg), void *arg);
void change_wait_cancel(struct change_wait *wait); /* does nothing if w is not waiting */
/* Reports that an allocation, a task, a volume, a device or a plugin has changed. */
void client_note_change(struct client *client);

/* ---- client_state.c ---------------------------------------------------------------- */
void client_ref(struct client *client);
void client_unref(struct client *client); /* The last unref completes client_stop. */
/* Returns the allocation with this ID, or NULL if it is not on this node. */
struct alloc_runner *client_alloc(struct client *client, const char *id);
/* Continues client_stop() with `leave`, after an allocation ended or was reported. */
void client_leave_continue(struct client *client);
/* Returns the agent's user and group as an owner for requests to the launcher. */
const char *client_agent_owner(struct nm_arena *arena);
/* Returns the environment of nomad-unpack. */
const char *const *client_get_unpack_env(const struct client *client);
/* Answers a call with an error. */
void call_refuse(struct rpc_call *call, int http, const char *fmt, ...) NM_PRINTF(3, 4);

/* ---- options.c --------------------------------------------------------------------- */
/* Returns the value of an option in the agent's configuration, by its name or its older
 * name (which may be NULL); `otherwise` if it is not set. */
const char *client_option(const struct client *client, const char *name,
                          const char *older, const char *otherwise);
/* Returns true if the option "driver.hardened" is set. */
bool client_is_hardened(const struct client *client);
/* Returns true if namespaces can hold the same port number at different addresses. */
bool client_assigns_ports_per_address(const struct client *client);
/* Returns true if jobs of the namespace can use metadata services. */
bool client_allows_metadata(const struct client *client, const char *namespace);
/* Returns true if read-only volumes of jobs in the namespace can receive later mounts. */
bool client_allows_propagation(const struct client *client, const char *namespace);
/* Returns true if jobs of the namespace can write to host volumes that contain others. */
bool client_allows_outer_volumes(const struct client *client, const char *namespace);
/* Returns the last argument of jobspec_job_can_preempt() for this node. */
const char *client_get_preempting_namespaces(const struct client *client);
/* Returns true if isolated processes of the namespace can write to their /proc. */
bool client_allows_writable_proc(const struct client *client, const char *namespace);
/* Returns true if tasks of the namespace can write template sources for each other. */
bool client_allows_shared_templates(const struct client *client, const char *namespace);
/* Returns true if the namespace can choose paths of the node to which it gets access. */
bool client_allows_node_files(const struct client *client, const char *namespace);
/* Returns true if disable_file_sandbox applies to the templates of the allocation. */
bool alloc_can_read_node_files(const struct alloc_runner *alloc);
/* Returns true if jobs of the namespace can use the agent's credential for a catalog. */
bool client_allows_catalog_token(const struct client *client, const char *catalog,
                                 const char *namespace);

/* ---- statedb.c --------------------------------------------------------------------- */
/* Creates a key-value store in one file of state_dir. A worker thread writes the values
 * in batches; only the newest value of a name is written. */
struct statedb *statedb_new(struct nm_env *env);
/* Fails if the journal may be intact, but was not read. A write would then replace it. */
int statedb_check_readable(const struct statedb *db, struct nm_error *reterr);
/* Saves a copy of `size` bytes; `size` = 0 deletes the name. Names are "node",
 * "<alloc>.alloc" and
 * "<alloc>.<n>.task", for example. A crash of the agent loses only values of the last
 * moment, a crash of the machine those of the last second. A value above 64 MiB is
 * logged and not saved, so no name may collect the data of several jobs without a limit.
 */
void statedb_put(struct statedb *db, const char *name, const void *data, size_t size);
/* Returns 0 and the bytes, -ENOENT, or -NM_ECORRUPT. Damage is logged. */
int statedb_get(struct statedb *db, const char *name, struct nm_buf *ret);
bool statedb_has(const struct statedb *db, const char *name);
/* Calls fn for each name that ends with `suffix`, in order. fn may change the store. */
void statedb_list(struct statedb *db, const char *suffix,
                  void (*fn)(const char *name, void *arg), void *arg);
/* Calls fn when everything that was saved before is durable. `code` is 0, or the error of
 * the write, which is retried later. */
void statedb_sync(struct statedb *db, void (*fn)(int code, void *arg), void *arg);
/* Lets the next write use the reserved space of the journal if the disk is full. */
void statedb_allow_reserve(struct statedb *db);
/* Calls fn(arg) when everything is durable, or cannot be written. */
void statedb_flush(struct statedb *db, void (*fn)(void *arg), void *arg);
void statedb_free(struct statedb *db); /* must be idle */

/* ---- waiters.c --------------------------------------------------------------------- */
/* Reports that an attempt to recover a task has ended, see client_await(). */
void client_note_recovery(struct client *client);
/* Calls all callers of client_await() in the next loop iteration. */
void client_release_waiters(struct client *client);

#endif
