/* SPDX-License-Identifier: Apache-2.0 */
/* raft: makes the servers agree on one sequence of log entries. The algorithm is that of
 * libraft 0.22, which this public header hides; its storage and transport are not used.
 *
 * There is one instance per server. All functions are called on the loop. The module does
 * not use libuv: it reaches the outside only through env, wal and the `send` callback, so
 * it runs unchanged in the simulator.
 *
 * Guarantees:
 *
 *  [C1] apply is called for every committed command, in order, exactly once per run of
 *       the process, and never for an entry that is not committed.
 *  [C2] If a submit is called back without error, the entry was applied here and is
 *       durable on a majority. With -NM_ENOLEADER "leadership lost" the outcome is
 *       unknown.
 *  [C3] became_leader and lost_leader alternate, beginning with became_leader.
 *  [C4] No callback of a submit, barrier, change or snapshot runs inside the call that
 *       requested it. apply, became_leader and lost_leader can run inside
 *       consensus_receive(). */
#ifndef CONSENSUS_H
#define CONSENSUS_H

#include "base/base.h"
#include "base/env.h"

struct consensus;

#define CONSENSUS_COMMAND_MAX (32u << 20) /* bytes of one command */
#define CONSENSUS_MESSAGE_MAX (72u << 20) /* bytes of one message between servers */
#define CONSENSUS_SERVERS_MAX 64
#define CONSENSUS_ADDRESS_MAX 256

enum consensus_role { CONSENSUS_STANDBY, CONSENSUS_VOTER, CONSENSUS_SPARE };

struct consensus_server {
    uint64_t id; /* never 0 */
    const char *address;
    enum consensus_role role;
};

struct consensus_options {
    uint64_t id;
    const char *address;
    const char *dir;        /* folder of the wal */
    uint64_t segment_bytes; /* 0: the wal's default */
    /* First configuration, used if the log is empty. bootstrap_n 0: the server waits
     * until it is added. */
    const struct consensus_server *bootstrap;
    size_t bootstrap_n;
    int64_t election_ns;       /* 0: 1 s; randomized up to twice this time */
    int64_t heartbeat_ns;      /* 0: a tenth of election_ns */
    uint64_t snapshot_entries; /* applied entries between two snapshots; 0: 8192 */
    uint64_t snapshot_bytes;   /* applied bytes between two snapshots; 0: 64 MiB */
    /* entries kept before a snapshot for slow followers; 0: 2048 */
    uint64_t trailing_entries;
};

struct consensus_entry {
    uint64_t index, term;
    const void *bytes;
    size_t n;
    /* `arg` of the consensus_submit() on this server that created the entry, or NULL */
    void *origin;
};

/* The bytes of a snapshot. consensus_saved_read() returns the length of the next chunk, 0
 * at the end, or a negative error; it can be called on any thread, but not concurrently.
 * consensus_saved_free() is called on the loop, also after consensus_free(). */
struct consensus_saved;
int64_t consensus_saved_read(struct consensus_saved *saved, const void **ret_p,
                             struct nm_error *reterr);
uint64_t
consensus_saved_bytes(const struct consensus_saved *saved); /* approximate total */
void consensus_saved_free(struct consensus_saved *saved);   /* `v` can be NULL. */

struct consensus_callbacks {
    void (*apply)(void *arg, const struct consensus_entry *entry);
    void (*became_leader)(void *arg, uint64_t term);
    void (*lost_leader)(void *arg);
    /* Sends an encoded message to another server. The bytes are valid during the call
     * only. Messages can be lost. */
    void (*send)(void *arg, uint64_t to, const char *address, const void *bytes,
                 size_t size);
    /* These callbacks serialize the state as of the last applied entry, in pieces.
     * `begin` freezes the state, which must be fast. `next` appends up to about 1 MiB to
     * `out` and returns 1 (more follow), 0 (done) or a negative code. `end` releases the
     * state and is always called. */
    void *(*snapshot_begin)(void *arg, uint64_t index);
    int (*snapshot_next)(void *arg, void *snap, struct nm_buf *out);
    void (*snapshot_end)(void *arg, void *snap);
    /* Like snapshot_begin, but the bytes are appended to those of the snapshot that was
     * begun last. Returns NULL to ask for a full snapshot. May be NULL. */
    void *(*snapshot_begin_increment)(void *arg, uint64_t index);
    /* Replaces the whole state with the snapshot `take`, which contains the state at
     * `index`. The callee owns the snapshot, and calls consensus_finish_apply() when it
     * is done. */
    void (*snapshot_restore)(void *arg, uint64_t index, struct consensus_saved *take);
    /* Called if the server cannot continue. NULL: log the error and abort. If the
     * function returns (in tests), no further callback runs. */
    void (*fatal)(void *arg, const char *what);
    /* Called after each message, write and timeout that can have changed the leader, the
     * applied entries, or consensus_has_lease(). May be NULL. */
    void (*advanced)(void *arg);
};

/* Opens the log. Returns -EINVAL, -errno, -NM_ECORRUPT, or -ENOTSUP for another version
 * of libraft. */
int consensus_new(struct nm_env *env, const struct consensus_options *options,
                  const struct consensus_callbacks *cb, void *arg, struct consensus **ret,
                  struct nm_error *reterr);
/* Starts to take part in the cluster, and applies the entries that are known to be
 * committed. If there is a snapshot, its state is restored first (snapshot_restore);
 * everything else follows in later loop iterations. A single voter is leader at once;
 * became_leader runs in the next loop iteration. */
int consensus_start(struct consensus *consensus, struct nm_error *reterr);
/* Returns the percentage of the log found at startup that has been applied again, or -1
 * if all of it has been applied. Entries that a leader has replaced do not count. */
int consensus_recovered_percent(const struct consensus *consensus);
/* Returns the index of the last applied entry, or 0 if there is no state yet. */
uint64_t consensus_get_applied(const struct consensus *consensus);
/* Forms a cluster of these servers, which include this one. It does the same as
 * `bootstrap`, but later, when the servers are known. One server calls it; the others
 * receive the configuration from the first leader. Returns -EEXIST if there already is a
 * log, -EAGAIN while a vote is being written, else the codes of consensus_start(). */
int consensus_form_cluster(struct consensus *consensus,
                           const struct consensus_server *servers, size_t n,
                           struct nm_error *reterr);
/* Returns a number that identifies the cluster: a hash of the first log entry, which one
 * server writes once. Returns 0 if there is none, or if a snapshot has replaced it. */
uint64_t consensus_cluster_hash(const struct consensus *consensus);
/* Returns true if this server has neither log entries nor a snapshot. */
bool consensus_is_empty(const struct consensus *consensus);
/* Frees everything. Pending submits are called back with -NM_ESHUTDOWN before it returns.
 */
void consensus_free(struct consensus *consensus);

typedef void consensus_cb(void *arg, const struct nm_error *error, uint64_t index);

/* Proposes a command and takes over its bytes. The commands of one loop iteration are
 * proposed together. */
void consensus_submit(struct consensus *consensus, struct nm_buf *take, consensus_cb *cb,
                      void *arg);
/* Calls `cb` when all entries that were submitted earlier are applied. `cb` receives an
 * error if this server is no longer the leader. Linearizable reads are based on this. */
void consensus_barrier(struct consensus *consensus, consensus_cb *cb, void *arg);

/* Delays applying the entries after the current one. Call it inside the `apply` callback
 * if the entry takes long to apply. Consensus continues in the meantime, but nothing is
 * applied until consensus_finish_apply() is called. */
void consensus_delay_apply(struct consensus *consensus);
/* Reports that the delayed entry or snapshot has been applied; its submitter is then
 * called back. `error` is not NULL if the state could not be restored from a snapshot:
 * the server cannot continue. This function can be called inside the callback that
 * requested the work. */
void consensus_finish_apply(struct consensus *consensus, const struct nm_error *error);

/* Handles a message that server `from` has passed to its `send` callback. Damaged
 * messages are dropped and counted. */
void consensus_receive(struct consensus *consensus, uint64_t from, const void *bytes,
                       size_t size);

/* Reports that server `id` has closed its connection to this server. If `id` was the
 * leader, an election starts without waiting for the election timeout. If `id` is in fact
 * still leading, the other servers deny their votes. */
void consensus_receive_closed(struct consensus *consensus, uint64_t id);

/* Returns the nanoseconds since the last message from server `id`, or INT64_MAX if there
 * was none. */
int64_t consensus_peer_silence_ns(const struct consensus *consensus, uint64_t id);

/* Returns the index of the last entry that is committed and durable here, or 0 while this
 * server has not caught up with a leader. An intact log never ends before this index. */
uint64_t consensus_get_progress(struct consensus *consensus);
/* Returns true if this server can lack entries that were committed before its start, or
 * during a pause or a partition. A server that finds no leader within three seconds after
 * its start or pause cannot catch up, so the result is then false. */
bool consensus_is_catching_up(const struct consensus *consensus);
/* Compares the log with an earlier result of consensus_get_progress(). If the log is
 * shorter, the server takes no part in elections until it has caught up with a leader. */
void consensus_check_progress(struct consensus *consensus, uint64_t earlier);
/* Reports that the log is a copy of unknown age. Until the server has caught up with a
 * leader, it supports only the newest log of all voters, so all of them must run. */
void consensus_mark_as_copy(struct consensus *consensus);

bool consensus_is_leader(const struct consensus *consensus);
/* Returns true if this server is the leader and no other server can have become leader.
 * Every write whose result a client has received is then applied here, or is among the
 * entries known to be committed. If the function returns false, this is not guaranteed:
 * use a barrier. */
bool consensus_has_lease(const struct consensus *consensus);
/* Reports that the connection for messages to server `id` has closed. That server may
 * assume that this server is down, so its earlier answers no longer count for the lease.
 */
void consensus_send_closed(struct consensus *consensus, uint64_t id);
/* Returns the ID of the leader, or 0 if it is unknown. *ret_address (can be NULL) is
 * valid until the next loop iteration. */
uint64_t consensus_get_leader(const struct consensus *consensus,
                              const char **ret_address);

/* Change the members of the cluster. Only the leader can do this; one change runs at a
 * time, others wait. A voter is added as spare first and promoted when it has caught up.
 */
void consensus_add_server(struct consensus *consensus, uint64_t id, const char *address,
                          enum consensus_role role, consensus_cb *cb, void *arg);
void consensus_remove_server(struct consensus *consensus, uint64_t id, consensus_cb *cb,
                             void *arg);
/* Transfers leadership to another server; id 0: to the one with the most entries. */
int consensus_transfer_leadership(struct consensus *consensus, uint64_t id);
/* Returns the current configuration. The pointers are valid until the next loop
 * iteration. */
size_t consensus_get_servers(const struct consensus *consensus,
                             struct consensus_server out[CONSENSUS_SERVERS_MAX]);

/* Creates a snapshot as soon as all applied entries are durable. */
void consensus_take_snapshot(struct consensus *consensus, consensus_cb *cb, void *arg);

/* Replaces the state of all servers by a snapshot that the caller provides (replace.c).
 * When all earlier entries are applied, `next` is called like snapshot_next, with the
 * index that the snapshot will have. Each server then gets the snapshot through
 * snapshot_restore. `cb` is called as for a submit [C2]; the caller must wait for it
 * before it starts another replacement. Entries that are submitted in the meantime can be
 * applied to the old or to the new state. */
typedef int consensus_next_fn(void *arg, uint64_t index, struct nm_buf *out);
void consensus_replace_state(struct consensus *consensus, consensus_next_fn *next,
                             consensus_cb *cb, void *arg);

/* The types of entries in the log (wal_entry.type). */
enum consensus_entry_type {
    CONSENSUS_COMMAND = 1,
    CONSENSUS_BARRIER,
    CONSENSUS_CHANGE,
    /* The snapshot with the index and term of this entry replaces the state. */
    CONSENSUS_REPLACE
};
/* Decodes the servers of an entry of type CHANGE, for tools that read the log of a
 * stopped server. Their addresses live in `arena`. Returns 0 or -EBADMSG. */
int consensus_decode_change(const void *bytes, size_t size, struct nm_arena *arena,
                            struct consensus_server out[CONSENSUS_SERVERS_MAX],
                            size_t *ret_n);

/* Appends to `out` the metadata of a snapshot (the `meta` of wal_snapshot), which states
 * that `servers` form the cluster from entry `index` on. This is for the log of a stopped
 * server. All of these servers must be voters: the next election needs each of them. */
int consensus_encode_snapshot_meta(uint64_t index, const struct consensus_server *servers,
                                   size_t n, struct nm_buf *out, struct nm_error *reterr);

struct consensus_stats {
    const char *state; /* "Leader" "Follower" "Candidate" "Shutdown" */
    uint64_t term, last_index, last_term, commit_index, applied_index;
    uint64_t durable_index, durable_term; /* the last entry that is on the disk */
    uint64_t snapshot_index, snapshot_term;
    uint64_t first_index;         /* oldest entry in memory */
    uint64_t pending;             /* submitted entries whose callback has not run yet */
    uint64_t configuration_index; /* index of the current configuration */
    bool configuration_pending;   /* the current configuration is not committed yet */
    uint64_t bad_messages;
    /* time since the last message from the leader; 0 on the leader, -1: never */
    int64_t last_contact_ns;
};
void consensus_get_stats(const struct consensus *consensus, struct consensus_stats *ret);
/* What a server of the cluster reports about its disk. */
struct consensus_disk {
    uint64_t index, term; /* the last entry that is durable there; 0: unknown */
    bool full;            /* it cannot write its log */
    /* it lost entries that it had confirmed, and has not received them again yet */
    bool lost;
};
/* Fills *ret with the disk state that server `id` has reported. Returns false if this
 * server does not lead or `id` is not part of the cluster. */
bool consensus_get_disk(const struct consensus *consensus, uint64_t id,
                        struct consensus_disk *ret);
/* Returns true if this leader cannot write its log and another server can: leadership is
 * about to be transferred. */
bool consensus_is_handing_over(const struct consensus *consensus);
/* Returns true if no entry has been committed for CONSENSUS_STALL_NS, although entries
 * wait or the disk is full. A leader can exist meanwhile. */
#define CONSENSUS_STALL_NS (5 * NM_SECOND)
bool consensus_is_stalled(const struct consensus *consensus);
/* Returns why a submit would fail now (-NM_ENOLEADER, -ENOSPC), or 0. */
int consensus_check_ready(const struct consensus *consensus);

#endif
