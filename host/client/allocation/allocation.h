/* SPDX-License-Identifier: Apache-2.0 */
/* Fetches the allocations of this node, runs them, reports them and removes them. */
#ifndef CLIENT_ALLOCATION_H
#define CLIENT_ALLOCATION_H

#include "client/state/state.h"

/* Suffix of the folder <allocation ID>.download, for the predecessor's archive. */
#define ALLOC_DOWNLOAD_SUFFIX ".download"

/* Returns the client status for the states of n tasks. (alloc_status.c) */
struct task_summary {
    const char *state;
    bool failed, is_paused;
};
const char *alloc_status_of(const struct task_summary *t, size_t n,
                            const char **ret_text);

/* ---- alloc.c ----------------------------------------------------------------------- */
/* Processes all allocations again after the servers sent their first list: lost tasks may
 * now start again. */
void client_contacted(struct client *client);
struct alloc_runner *alloc_runner_new(struct client *client, const struct nm_alloc *alloc,
                                      bool is_saved);
void alloc_runner_start(struct alloc_runner *alloc);
/* Continues an allocation of the last run of the agent. */
void alloc_runner_restore(struct alloc_runner *alloc);
/* Applies a newer version from the servers. */
void alloc_runner_update(struct alloc_runner *a, const struct nm_alloc *alloc);
void alloc_runner_stop(struct alloc_runner *alloc);
/* Undoes the stop of an allocation that still waits for its predecessor, and applies its
 * version from a restored snapshot. */
void alloc_runner_resume(struct alloc_runner *alloc, const struct nm_alloc *restored);
/* Stops the allocation because the servers are unreachable. It is reported as lost. */
void alloc_runner_give_up(struct alloc_runner *alloc);
/* Cancels all work for the allocation when the agent stops. Its tasks keep running. */
void alloc_runner_detach(struct alloc_runner *alloc);
/* Returns a runner that the client does not list, save or report, or NULL. */
struct alloc_runner *alloc_runner_new_detached(struct client *client,
                                               const struct nm_alloc *alloc);
/* Stops the allocation, then removes its folder and saved state. */
void alloc_runner_destroy(struct alloc_runner *alloc);
/* Clears holds_ports, and wakes the allocations that wait for this one. */
void alloc_runner_release_ports(struct alloc_runner *alloc);
/* Returns the allocation as it is reported to the servers, in arena `arena`. */
struct nm_alloc *alloc_runner_view(struct alloc_runner *ar, struct nm_arena *arena);
/* Frees the allocation regardless of references, because the client is stopping. */
void alloc_runner_free(struct alloc_runner *alloc);
/* Updates all services, and the identities, certificates and secrets that they use. */
void alloc_services_update(struct alloc_runner *alloc);

/* ---- alloc_dir.c ------------------------------------------------------------------- */
void alloc_dir_create(struct alloc_runner *alloc,
                      void (*done)(struct alloc_runner *alloc));
/* Fails the allocation if its folders in memory exceed the limit of a hardened node. */
void alloc_dir_admit_memory(struct alloc_runner *alloc,
                            void (*done)(struct alloc_runner *alloc));
/* Runs that check. Without `counts_others`, its failure is certain. */
int alloc_dir_check_memory(const struct alloc_runner *alloc, bool counts_others,
                           struct nm_error *reterr);
/* Mounts those folders in memory that are not mounted. Changes no other folder. */
void alloc_dir_mount_memory(struct alloc_runner *alloc,
                            void (*done)(struct alloc_runner *alloc));
/* Removes the folders in memory of a dead allocation, because the scheduler gives its
 * memory to other jobs. */
void alloc_dir_release_memory(struct alloc_runner *alloc);
void alloc_dir_remove(struct alloc_runner *alloc,
                      void (*done)(struct alloc_runner *alloc));
/* Counts a request to the launcher. alloc_request_end() calls pending_done when all
 * requests have been answered; `failure` is the first error. */
void alloc_request_begin(struct alloc_runner *alloc);
void alloc_request_end(struct alloc_runner *alloc, int code, const char *error);

/* ---- alloc_disk.c ------------------------------------------------------------------ */
#define ALLOC_DISK_IS_REMOTE                                                             \
    "this node does not have the data, and ephemeral_disk does not set migrate"
enum disk_result {
    DISK_FETCHED,
    DISK_UNSTARTED, /* a failure, and the source has reported no start */
    DISK_FAILED,    /* a failure, and the source has started or can still do so */
    DISK_CANCELED,
};
/* `reason` explains a failure. */
typedef void alloc_disk_cb(struct alloc_runner *alloc, enum disk_result result,
                           const char *reason);
/* Fetches the data of the source at `disk_position`, which is on another node. `done` is
 * called exactly once, also after alloc_disk_cancel(), which does not wait for it. */
void alloc_disk_fetch(struct alloc_runner *alloc, alloc_disk_cb *done);
void alloc_disk_cancel(struct alloc_runner *alloc);

/* ---- alloc_health.c ---------------------------------------------------------------- */
void alloc_health_start(struct alloc_runner *alloc);
void alloc_health_update(struct alloc_runner *alloc); /* tasks or checks have changed */
void alloc_health_set(struct alloc_runner *alloc, bool healthy);
void alloc_health_stop(struct alloc_runner *alloc);
/* The record "<allocation ID>.fault" has the reported fault. NULL deletes the record. */
void alloc_fault_save(const struct alloc_runner *alloc, const char *fault);
void alloc_fault_load(struct alloc_runner *alloc);

/* ---- alloc_identity.c -------------------------------------------------------------- */
void alloc_identity_init(struct alloc_runner *alloc);
void alloc_identity_free(struct alloc_runner *alloc);
void alloc_identity_save(const struct alloc_runner *alloc, struct nm_saved_alloc *saved);
void alloc_identity_load(struct alloc_runner *alloc, const struct nm_saved_alloc *saved);
void alloc_identity_sign(struct alloc_runner *alloc,
                         void (*done)(struct alloc_runner *alloc));
/* Schedules the renewal of the saved tokens after a restart of the agent. */
void alloc_identity_resume(struct alloc_runner *alloc);
/* Completes alloc_identity_sign() of an ending allocation without tokens, if the request
 * still waits for its share. */
void alloc_identity_end_wait(struct alloc_runner *alloc);
/* Stops the renewal, and cancels a request that is in progress. */
void alloc_identity_cancel(struct alloc_runner *alloc);
/* Renews the identities if one of them was signed with none of these root keys. */
void alloc_identity_check_keys(struct alloc_runner *alloc, const nomad_strings *key_ids);
/* Notes whether an update has changed the identity of a service. `old` must list the
 * tasks in the order of alloc->tg. */
void alloc_identity_update(struct alloc_runner *alloc, const struct nm_task_group *old);
/* Requests identities that a newer version of the job has added or changed. */
void alloc_identity_request_missing(struct alloc_runner *alloc);

/* ---- alloc_limit.c ----------------------------------------------------------------- */
/* Mounts a file system of the group's size as the folder of the allocation, if the group
 * requests it. Calls `done` once, also if the node cannot do it. */
void alloc_limit_mount(struct alloc_runner *alloc,
                       void (*done)(struct alloc_runner *alloc));
/* Reserves the size of this file system on the node's disk, or gives the tasks an event.
 * Calls `done` once. */
void alloc_limit_reserve(struct alloc_runner *alloc,
                         void (*done)(struct alloc_runner *alloc));
/* Releases the free space of this file system after the allocation has ended. */
void alloc_limit_release(struct alloc_runner *alloc);
void alloc_limit_watch(struct alloc_runner *alloc); /* Starts to measure the usage. */
void alloc_limit_stop(struct alloc_runner *alloc);
/* Returns the last measurement in arena `to`, or NULL if there is none. */
struct nm_ephemeral_disk_usage *alloc_limit_view(const struct alloc_runner *alloc,
                                                 struct nm_arena *to);

/* ---- alloc_migrate.c --------------------------------------------------------------- */
/* Takes the data of the predecessor. */
void alloc_migrate(struct alloc_runner *alloc, void (*done)(struct alloc_runner *alloc));
/* Returns the allocation of this node that has the newest data of `runner`. One that
 * never ran may have no complete copy, for example because its disk was too small. */
struct alloc_runner *alloc_find_data_holder(struct alloc_runner *runner);
/* Returns why the folders of an ended allocation lack the data of its disk, or NULL. */
const char *alloc_explain_missing_data(const struct alloc_runner *alloc);
/* Returns true if a successor can have renamed the folders with the data. */
bool alloc_has_lost_folders(const struct alloc_runner *alloc);
/* Records the result of alloc_migrate, so that the old folders can be collected. */
void alloc_mark_data_moved(struct alloc_runner *alloc);
/* Returns true while ephemeral_disk.retain keeps the folder of a dead allocation, or a
 * successor can need it. In the second case, the servers decide when it is removed. */
bool alloc_retains_disk(const struct alloc_runner *alloc);
bool alloc_has_started(const struct alloc_runner *alloc);
/* Returns the allocation of this node whose disk `alloc` has yet to get, or NULL. */
const struct alloc_runner *alloc_find_awaited_disk(struct alloc_runner *alloc);
/* Returns true if an allocation of this node has yet to get this one's sticky disk. */
bool alloc_disk_is_awaited(const struct alloc_runner *alloc);
/* Reports in an event that the source of the disk has no folder for the task. */
void task_report_new_folder(struct task_runner *task);

/* ---- alloc_network.c --------------------------------------------------------------- */
void alloc_network_create(struct alloc_runner *alloc,
                          void (*done)(struct alloc_runner *alloc));
/* Runs the client's own checks of alloc_network_create(), and changes nothing. */
int alloc_network_check(struct alloc_runner *alloc, struct nm_error *reterr);
/* Runs the launcher's checks of a group's own network, while the previous allocation
 * still runs. */
void alloc_network_check_policy(struct alloc_runner *alloc, launcher_cb *cb, void *arg);
struct network_connection;
typedef void alloc_connection_cb(const struct nm_error *error,
                                 const struct network_connection *connection, void *arg);
/* Asks the network plugin for the connection that it will delegate. Returns NULL without
 * a callback if there is no plugin, or if the call could have side effects. */
struct plugin_request *alloc_network_predict(struct alloc_runner *alloc,
                                             alloc_connection_cb *cb, void *arg);
/* Runs the launcher's checks of this connection. */
void alloc_network_check_delegation(struct alloc_runner *alloc,
                                    const struct network_connection *connection,
                                    launcher_cb *cb, void *arg);
/* Sets the IPv4 or the IPv6 address. */
void alloc_network_add_address(struct alloc_runner *alloc, const char *ip);
/* Stores the name servers of the network, unless the job has a dns block. `json` is an
 * nm_dns_config, or empty. */
void alloc_network_set_dns(struct alloc_runner *alloc, const char *json);
void alloc_network_restore(struct alloc_runner *alloc);
/* Removes the network, and then calls alloc_runner_release_ports(). */
void alloc_network_remove(struct alloc_runner *alloc);
/* Returns true and sets prev_id if another allocation still holds one of the ports. */
bool alloc_network_must_wait(struct alloc_runner *alloc);
/* Removes networks of the last run whose allocation is gone. */
void client_networks_remove_orphans(struct client *client);

/* ---- alloc_order.c ----------------------------------------------------------------- */
void alloc_order_init(struct alloc_runner *alloc);
void alloc_order_free(struct alloc_runner *alloc);
/* Starts the tasks that may run now, and kills those that must end. */
void alloc_order_apply(struct alloc_runner *alloc);
/* Returns the monotonic time before which the allocation must not be reported. */
int64_t alloc_order_get_report_time(const struct alloc_runner *alloc);

/* ---- alloc_prefetch.c -------------------------------------------------------------- */
/* Starts to download the images of an allocation whose predecessor still runs, if its
 * group requests it. */
void alloc_prefetch_start(struct alloc_runner *alloc);
/* `rejection` can be NULL. `is_complete` is false if a check was omitted. */
typedef void alloc_validated_cb(const char *rejection, bool is_complete, void *arg);
/* Runs only the checks, for a detached allocation. Calls `done`, unless
 * alloc_prefetch_cancel() is called earlier. */
void alloc_prefetch_validate(struct alloc_runner *alloc, alloc_validated_cb *done,
                             void *arg);
/* Returns true if the checks of a task wait for the share of its namespace. */
bool alloc_prefetch_awaits_share(const struct alloc_runner *alloc);
void alloc_prefetch_cancel(struct alloc_runner *alloc);
/* Does the same for an allocation that will start, and revokes the reported failures. */
void alloc_prefetch_finish(struct alloc_runner *alloc);
/* Returns true while a successor of this allocation lacks its downloads. */
bool alloc_awaits_prefetch(const struct alloc_runner *alloc);

/* ---- alloc_proxy.c ----------------------------------------------------------------- */
/* Returns a copy of an allocation in which proxies of the service mesh use the driver
 * that this node has for them. `running` is the group of the version that runs, or NULL:
 * its proxies keep their driver. */
struct nm_alloc *alloc_new_adapted(const struct client *client,
                                   const struct nm_alloc *alloc,
                                   const struct nm_task_group *running);

/* ---- alloc_record.c ---------------------------------------------------------------- */
void alloc_write_state(struct alloc_runner *runner); /* implements alloc_runner_save() */
/* Restores the allocations that the last run saved. */
void client_restore(struct client *client);

/* ---- alloc_wait.c ------------------------------------------------------------------ */
/* These functions return true if the allocation must wait for another one. The end of
 * that allocation clears prev_id, and calls alloc_runner_changed(). */
bool alloc_wait_for_predecessor(struct alloc_runner *alloc);
bool alloc_wait_for_resources(struct alloc_runner *alloc);
/* Lets `alloc` wait for `holder`, which is on the same node. */
void alloc_wait_for(struct alloc_runner *alloc, struct alloc_runner *holder);
void alloc_wait_cancel(struct alloc_runner *alloc);

/* ---- gc.c -------------------------------------------------------------------------- */
void gc_start(struct client *client);
void gc_stop(struct client *client);
/* Schedules the garbage collection of allocations, because one has ended. */
void gc_schedule(struct client *client);
/* Returns true if the new allocation must wait because its namespace retains too many
 * disks. Calls alloc_runner_changed() when the allocation can continue. */
bool gc_delay_alloc(struct alloc_runner *alloc);

/* ---- heartstop.c ------------------------------------------------------------------- */
void heartstop_start(struct client *client);
void heartstop_stop(struct client *client);

/* ---- purged_report.c --------------------------------------------------------------- */
void purged_report_set_ids(struct client *client, const nomad_strings *ids);
/* Reports the purged allocations that have ended, in a later loop iteration. */
void purged_report_schedule(struct client *client);
void purged_report_stop(struct client *client);

/* ---- report.c ---------------------------------------------------------------------- */
void report_init(struct client *client);
bool report_is_in_progress(const struct client *client);
void report_schedule_alloc(struct alloc_runner *alloc);
void report_schedule(struct client *client);
/* Reports all allocations again, because the servers lost a part of their state. */
void report_repeat_all(struct client *client);
void report_stop(struct client *client);

/* ---- watch.c ----------------------------------------------------------------------- */
void watch_init(struct client *client);
/* Returns the token that lets an allocation read a disk, or "". `key` is the ID of this
 * allocation for its predecessor's disk, and the ID of the source for an earlier disk. */
const char *watch_get_disk_token(const struct client *client, const char *key);
void watch_start(struct client *client);
void watch_stop(struct client *client);
void watch_finished(struct client *client, const struct nm_alloc *alloc);
void watch_restart(struct client *client); /* Requests the complete list now. */

#endif
