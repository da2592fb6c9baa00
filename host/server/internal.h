/* SPDX-License-Identifier: Apache-2.0 */
/* Defines struct server, and declares the functions that the files of this module share.
 * Other modules include server.h. */
#ifndef SERVER_INTERNAL_H
#define SERVER_INTERNAL_H

#include "base/base.h"
#include "base/env.h"
#include "fsm/fsm.h"
#include "model/model.h"
#include "sched/sched.h"
#include "server/evaluation/blocked.h"
#include "server/evaluation/broker.h"
#include "consensus/consensus.h"
#include "server/propose.h"
#include "base/logging/repeat.h"
#include "server/cluster/heartbeat.h"
#include "server/cluster/member.h"
#include "server/evaluation/evals.h"
#include "server/leader.h"
#include "server/server.h"
#include "store/store.h"

struct fiber_queue;
struct planner;
struct cluster_members;
struct cluster_formation;
struct heartbeat;
struct eval_watcher;
struct keyring;
struct deployment_watcher;
struct periodic_launcher;
struct garbage_collector;
struct drainer;
struct server_csi;
struct rollout_watcher;
struct failover_watcher;
struct order_watcher;
struct health_watcher;
struct tombstones;
struct task_sizes;
struct restore_run;
struct pending_proposal;
struct nm_map;
struct rpc_server;

#define SERVER_HOOKS_MAX 32

struct server {
    struct nm_env *env;
    /* options with their defaults; strings live in `arena` */
    const struct server_options o;
    /* the current token; o.replication_token is only its initial value */
    const char *replication_token;
    bool verify_node_names; /* replaces the option, because a reload can change it */
    struct nm_arena *arena;
    struct rpc_server *rpc; /* NULL in the simulator */
    char node_id[NM_UUID_LEN + 1];
    uint64_t id;           /* ID in the consensus, derived from node_id */
    bool authoritative;    /* this region writes the objects that all regions share */
    char name_region[300]; /* "name.region" */
    struct nm_rng rng;     /* generates IDs and jitter; seeded from env */

    struct store *store;
    struct fsm_baseline *baseline; /* the last snapshot of `store` */
    struct sched *sched;
    struct fiber_queue *fiber_queue; /* runs the scheduler in slices */
    struct consensus *consensus;
    struct broker *broker;
    struct blocked_evals *blocked;
    struct planner *planner;
    struct heartbeat *heartbeat;
    struct eval_watcher *evals;
    struct cluster_members *members;
    struct cluster_formation *form;
    struct server_origin *origin;
    /* The lowest log version of the cluster when the gossip last knew all its servers. */
    struct stored_number *cluster_version;
    struct server_progress *progress;
    struct nm_repeat strangers; /* limits log lines about unknown servers */

    /* This member and those up to `locks` are NULL if the server was created without
     * `methods` (watchers.h). */
    struct keyring *keyring;
    struct deployment_watcher *deploy;
    struct periodic_launcher *periodic;
    struct garbage_collector *gc;
    struct drainer *drainer;
    struct server_csi *csi;
    struct rollout_watcher *rollouts;
    struct failover_watcher *failover;
    struct order_watcher *order_watcher;
    struct health_watcher *health_watcher;
    /* Set by the order watcher. The planner calls it in the fiber of each evaluation,
     * before the scheduler. An error fails the evaluation. */
    int (*before_eval)(struct server *server, const struct sched_input *input,
                       struct nm_error *error);
    struct tombstones *tombstones;
    struct task_sizes *task_sizes;
    struct nm_map *locks;         /* struct object_lock by key (object_lock.c) */
    struct nm_list node_searches; /* running searches for evaluations (node.c) */

    const struct server_methods *methods; /* NULL until methods->init() has returned */
    bool started, leader, ready, stopping, dead;
    uint64_t term;        /* term of our leadership */
    int64_t leader_since; /* start of our leadership, Unix time in nanoseconds */
    /* latest monotonic time at which this server was confirmed as leader
     * (server_may_read) */
    int64_t led_at;
    /* monotonic start of the barrier that confirms our leadership; 0: none */
    int64_t asked_at;
    void (*on_readiness)(struct server *server); /* listener, or NULL (leader.c) */
    uint64_t known_leader; /* leader that was reported to the listener; 0: none */
    unsigned readiness;    /* flags that were reported to the listener (leader.c) */
    struct nm_timer leader_retry, refused_timer;
    /* rejected proposals whose callback is still to be called (propose.c) */
    struct nm_list refused;
    struct nm_list
        client_proposals; /* proposals that a client waits for, the oldest first */
    struct nm_timer asked_timer;
    /* estimated memory of the proposals that are not applied yet (propose.c) */
    struct nm_map *proposed_bytes; /* int64_t by namespace */
    int64_t all_proposed_bytes;
    /* large proposals that a worker thread is encoding (propose.c) */
    struct nm_list written;
    /* the large entry that a worker thread is decoding (propose.c), or NULL */
    struct proposal_reader *reading;
    /* the state that is being restored (restore.c), or NULL */
    struct restore_run *restoring;
    struct nm_list replaced; /* replaced states, which are freed in batches */
    struct nm_timer restore_timer, replaced_timer;
    /* the restore that this leader is proposing (restore_backup.c), or NULL */
    struct backup_restore *backup_restore;
    bool refuses_proposals; /* a backup is about to replace the state */
    uint64_t index_offset;  /* index of the state minus the position in the Raft log */
    /* a snapshot that is no longer read and is freed in batches */
    struct fsm_snapshot *over;
    struct nm_timer over_timer;
    struct nm_timer pack_timer; /* expires when the log is idle */
    struct server_leader_hook hooks[SERVER_HOOKS_MAX];
    size_t hooks_n, established;
    struct {
        server_fact_fn *fn;
        void *arg;
    } facts[SERVER_HOOKS_MAX];
    size_t facts_n;
    uint8_t applying; /* command of the entry whose facts are being reported */
    void (*stop_done)(void *arg);
    void *stop_arg;

    void *endpoints; /* state of the module endpoints */
};

/* server.c */
/* Stops the server after an error that it cannot recover from. */
void server_die(struct server *server, const char *what);

/* leader.c */
void leader_start_term(struct server *server, uint64_t term);
void leader_end_term(struct server *server);
/* Stops all duties of the leader except the heartbeats, while another state is
 * restored. */
void leader_pause_duties(struct server *server);
/* Starts the paused duties again, when all pending entries are applied. */
void leader_resume_duties(struct server *server);
/* Stops all duties and starts them again with the new state. */
void leader_restart_duties(struct server *server);
/* Calls the listener of server_on_readiness(). */
void readiness_report(struct server *server);
/* Like readiness_report(), but only if the leader or this server's readiness has changed
 * since the last report. */
void readiness_report_changes(struct server *server);
/* propose.c: callbacks of the consensus */
void propose_apply(struct server *server, const struct consensus_entry *entry);
/* Calls the callbacks of rejected proposals now. */
void propose_report_refused(struct server *server);
/* Rejects the proposals that are still being encoded. */
void propose_cancel_encoding(struct server *server);
/* Abandons the large entry that a worker thread is decoding: the worker finishes, and its
 * result is ignored. Called when the server shuts down. */
void propose_cancel_decoding(struct server *server);
/* Reports the fact that a backup has replaced the state. */
void propose_report_restored(struct server *server);
struct cluster_members *members_new(struct server *server);
void members_free(struct cluster_members *ms);
/* allowed_servers.c: which servers may join a cluster that has neither a key nor TLS */
/* Returns true if neither a key nor TLS protects the cluster. */
bool named_is_open(const struct server *server);
/* Decides whether the member is a stranger: a server on a host that is not allowed to
 * join (m->foreign). Returns true if the decision has changed. */
bool member_check_host(struct server *server, struct cluster_member *member);
/* Allows the hosts of all servers in the Raft configuration to join. */
void members_name_known_hosts(struct server *server);
/* Handles another server's question or answer about whether a host may join. Returns
 * false if the message is of another kind. */
bool named_receive(struct server *server, uint64_t from, const uint8_t *data,
                   size_t size);
#define NAMED_HOST_MAX 256 /* bytes, including the terminating NUL */
struct named_message {
    /* true: the voter knows the host; false: the leader asks whether the voter knows it
     */
    bool is_answer;
    uint64_t number; /* random number of the question, repeated in its answer */
    char host[NAMED_HOST_MAX];
};
/* Decodes a question or answer about whether a host may join. Returns 0, or -EBADMSG if
 * the bytes are not such a message. */
int named_decode(const uint8_t *data, size_t size, struct named_message *ret);

/* rollout.c */
void rollout_init(struct server *server);
void rollout_free(struct server *server);
/* Returns true if the job was registered while the region was unreachable, and the region
 * has not confirmed yet that it has this version. */
bool rollout_awaits_region(const struct server *server, const char *ns, const char *id,
                           const char *region);

/* failover.c */
void failover_init(struct server *server);
void failover_free(struct server *server);

/* order.c */
void order_watcher_init(struct server *server);
void order_watcher_free(struct server *server);
/* Checks the start order of a job and of its dependents again. */
void order_watcher_touch_job(struct server *server, const char *ns, const char *id);
void health_watcher_init(struct server *server);
void health_watcher_free(struct server *server);
/* Returns true if an unfinished job depends on job `job`. */
bool order_watcher_needs_job(const struct server *server, const struct nm_job *job);
/* Returns true if other steps can wait for the work of this job. */
bool order_job_delays_steps(const struct server *server, const struct nm_job *job);

/* server.c: see keyring_is_locked(). A server without methods has no keyring. */
bool server_lacks_root_key(const struct server *server);

/* tombstones.c */
void tombstones_init(struct server *server);
void tombstones_free(struct server *server);
/* Returns the number of purged children of a job whose tasks can still run. */
int64_t tombstones_count_children(const struct store *store, const char *ns,
                                  const char *parent_id);

/* queue.c: creates the request for the next change of a parent job's queue, in arena
 * `arena`. Returns NULL if no change is needed. *ret_change_ns is the time at which a
 * child on a lost node frees its place, or INT64_MAX. */
const void *queue_make_request(struct server *server, const char *ns,
                               const char *parent_id, struct nm_arena *arena,
                               enum fsm_command *ret_command, int64_t *ret_change_ns);

/* node.c: cancels the running searches for evaluations and reports that to their callers.
 */
void node_evals_cancel_all(struct server *server);

/* form.c: how the first servers form a cluster */
/* Stores a number in a file of its own. The number is durable when the function returns
 * 0. Blocks: call it from a worker or at the start. fs_read_number() returns 0 if
 * there is no file. */
int fs_write_number(struct nm_env *env, const char *dir, const char *name,
                    uint64_t number);
uint64_t fs_read_number(struct nm_env *env, const char *dir, const char *name);
/* Makes the directory's list of files durable. Returns 0 or a negative code. Blocks. */
int fs_sync_dir(struct nm_env *env, const char *dir);

/* progress.c: detects servers that have an older copy of their disk */
struct server_progress *progress_new(const struct server *server);
void progress_free(struct server_progress *progress); /* NULL is allowed */
/* Restricts the votes of this server if its files are copies. Blocks. */
void progress_check_files(struct server *server);
/* Deletes all reports, and accepts copied files, before the server starts. Blocks.
 * Returns 0 or -errno. */
int progress_forget(struct server *server);
/* Sends the progress of this server to the others, and saves their reports. */
void progress_report(struct server *server);
/* Returns its last report to another server, if an election can be in progress. */
void progress_remind(struct server *server, uint64_t to, const char *address);
/* Returns false if the message is neither a report nor a reminder. */
bool progress_receive(struct server *server, uint64_t from, const uint8_t *message,
                      size_t size);

/* stored_number.c: a number that outlives the process */
/* Reads the file `name`, a static string; a missing file gives 0. Blocks. */
struct stored_number *stored_number_new(const struct server *server, const char *name);
uint64_t stored_number_get(const struct stored_number *number);
void stored_number_set(struct stored_number *number, uint64_t value);
void stored_number_free(struct stored_number *number);

/* versions.c: stores the lowest log version of the cluster, if all servers are known. */
void server_record_cluster_version(struct server *server);

/* origin.c: prevents servers of different clusters from mixing their logs */
void origin_new(struct server *server);
void origin_free(struct server *server);
/* Records the origin of the cluster, the hash of its first log entry, as soon as this
 * entry exists. */
void origin_note(struct server *server);
/* Returns true if this server belongs or has belonged to a cluster. */
bool origin_is_known(const struct server *server);
/* Returns the value for the tag SERVER_ORIGIN. */
const char *origin_format(const struct server *server, struct nm_arena *arena);
/* Returns true if the member's tags show that it has created another cluster. */
bool member_has_other_origin(const struct server *server,
                             const struct cluster_member *member);
/* Returns true if the data directory has an origin, but no log. Blocks. */
bool origin_lacks_log(const struct server *server);
/* Returns true if the member runs an earlier version, which sends no origins. `m` may be
 * NULL. */
struct cluster_member;
bool member_ignores_origin(const struct cluster_member *member);
/* Writes a message of the consensus, with the origin of this cluster, to `out`. */
void origin_add_to_message(struct server *server, const void *bytes, size_t size,
                           struct nm_buf *out);
/* Removes the origin from a message. Returns false if the message comes from another
 * cluster. */
bool origin_strip_from_message(struct server *server, uint64_t from, const void **bytes,
                               size_t *n);

/* Creates the state of form.c, and reads from disk which server's cluster this server has
 * promised to join. */
struct cluster_formation *form_new(struct server *server);
void form_free(struct cluster_formation *formation);
/* Creates the cluster if no log exists yet, enough servers are known, and this server has
 * the lowest ID among them. */
void form_try_bootstrap(struct server *server);
/* Handles a message about forming the cluster from another server. Returns false if the
 * message belongs to the consensus. */
bool form_receive(struct server *server, uint64_t from, const uint8_t *data, size_t size);
/* Forgets a server that has left permanently. */
void form_forget_server(struct server *server, uint64_t id);

/* planner.c */
struct planner *planner_new(struct server *server);
void planner_free(struct planner *planner);
void planner_wake(
    struct planner *planner); /* Starts the planner in the next loop iteration. */
/* evals.c: moves evaluations between the state, the broker and the set of blocked
 * evaluations */
struct eval_watcher *evals_new(struct server *server);
void evals_free(struct eval_watcher *watcher);
void evals_schedule_duplicates(struct eval_watcher *watcher);
/* Creates a request that marks the evaluation failed and adds a follow-up, in arena
 * `arena`.
 */
struct nm_eval_update_request *evals_fail_and_retry(struct server *server,
                                                    const struct nm_eval *eval,
                                                    struct nm_arena *arena);

/* heartbeat.c: timers of the clients' heartbeats, on the leader only */
struct heartbeat *heartbeat_new(struct server *server);
void heartbeat_free(struct heartbeat *heartbeat);
/* Returns the shortest time to live for this number of nodes, in nanoseconds. The server
 * adds random jitter of up to the same length. */
int64_t heartbeat_ttl(size_t nodes, double per_second, int64_t min_ns);
#endif
