/* SPDX-License-Identifier: Apache-2.0 */
/* Internal declarations of the raft module.
 *
 * How the engine is used:
 *
 *    submit, message, timeout, "written"  -->  raft_step  -->  what to do:
 *      term or vote changed   wal_write_vote; messages are held until it is durable
 *      new entries            log (memory) + wal_append; "written" is reported back
 *      a snapshot             it was received before: wal_install_snapshot, then report
 *      messages               encoded and sent (or held)
 *      commit index           apply entries to the state, call the submitters back
 *      state                  leadership
 *
 * Guards against defects of the engine and of this code. The simulator finds each of the
 * defects when its guard is removed:
 *
 *  [G1] Entries at or below our commit index are dropped from received messages.
 *  [G2] A configuration entry is the first one that the engine sees in a message.
 *  [G3] A change of members is submitted only when an entry of this term is committed
 *       and no other change is pending. The leader does not wait for a voter that has
 *       not received the last change: it may be dead, and the one to be removed.
 *  [G4] A denied pre-vote carries our own term.
 *  [G5] A snapshot contains only entries that are durable here. At start a log that
 *       ends before the snapshot is discarded (wal). A write is reported only as far
 *       as the entries in the log still have the terms that were written.
 *  [G6] No tracer, one version of the library, one thread.
 *  [G7] A single voter begins each leadership in a new term. The engine would continue
 *       in the old one, and an entry that a crash undid could then appear again with
 *       other contents under the same index and term.
 *  [G8] We answer entries or a snapshot of an older term ourselves. The engine's
 *       answer leaves the index unset. A leader that has reached our term in the
 *       meantime would read this as "I have everything" if the old message began at
 *       index 0.
 *  [G9] A server that is no voter in its own (older) configuration votes all the same:
 *       the candidate that counts it has a newer one. The engine refuses, and a
 *       cluster that grew from one to two servers would stop if the first one crashes
 *       too early.
 *  [G10] A rejection of entries that the follower has confirmed since is ignored as
 *        late. The engine would otherwise send messages without entries forever.
 *  [G11] A server that has received a message of a leader denies others its vote for
 *        an election timeout. So a leader that most servers have recently received
 *        messages from is the only one and can answer reads (consensus_has_lease).
 *        "Recently" is measured with the leader's own clock, which its messages carry
 *        and the answers return, so that neither a slow network nor a pause of the
 *        leader can extend it. A voter that crashes loses this information: it votes
 *        for no server in its first election.
 *  [G12] A follower whose disk is older than what it confirmed (a restored image, a
 *        truncated log, a log that was moved away) rejects what the leader believes it
 *        has. The engine ignores such a rejection for the rest of the term. We reset
 *        the record that the engine keeps of this follower, so that it catches up. The
 *        clock of [G11] distinguishes a late rejection [G10]: it was sent before the
 *        follower could receive a message that the leader sent after the confirmation.
 *  [G13] A server remembers how far leaders have committed. It neither votes for a
 *        candidate that lacks a committed entry nor becomes a candidate without them.
 *        In a cluster that has lost nothing this changes no election; after [G12] it
 *        keeps the servers that have lost entries from electing a leader without them.
 *  [G14] A leader that transfers its leadership asks the next leader to start an
 *        election only when all entries of its log are committed, or after half an
 *        election timeout. The engine asks as soon as the next leader has the entries:
 *        callers whose entries are not committed yet would get an error although their
 *        writes succeed.
 *  [G15] Only the first election after such a request may replace a living leader. The
 *        engine keeps this right for all elections that follow: a server that cannot
 *        win, for example because it is no voter any more, would depose each leader.
 *  [G16] A candidate whose election timed out asks for pre-votes again. The engine stays
 *        in the second phase and increases the term with each timeout: a server that
 *        was removed while it was down would depose the next leader as soon as the
 *        others have none, for example during a transfer. */
#ifndef CONSENSUS_INTERNAL_H
#define CONSENSUS_INTERNAL_H

#include <raft.h>

#include "consensus/consensus.h"
#include "wal/wal.h"

/* Memory that several entries share. It is freed with the last of these entries. */
struct c_batch {
    void *p;
    size_t entries;
};

struct c_entry {
    uint64_t term;
    uint8_t type; /* enum consensus_entry_type */
    uint32_t n;
    uint8_t *data;
    /* shared memory that contains `data`; NULL: the entry owns `data` */
    struct c_batch *batch;
    consensus_cb *cb; /* callback of the submit on this server, or NULL */
    void *arg;
};

/* The entries in memory, with the indexes first .. first + n - 1. */
struct c_log {
    uint64_t first;
    size_t n, head, cap;
    struct c_entry *e;
    uint64_t bytes;
};
void clog_done(struct c_log *log);
/* Returns NULL if the log does not have the entry. */
struct c_entry *clog_get(const struct c_log *log, uint64_t index);
uint64_t clog_last_index(const struct c_log *log);
void clog_append(struct c_log *log,
                 const struct c_entry *entry); /* Takes over entry->data. */
void clog_entry_done(struct c_entry *entry);
/* Removes the entries from index `from` on. */
void clog_truncate(struct c_log *log, uint64_t from);
/* Removes at most `most` entries before the index `first`, fewer if they are large.
 * Returns false if entries before `first` remain. */
bool clog_remove_before(struct c_log *log, uint64_t first, size_t most);
void clog_reset(struct c_log *log, uint64_t first);

struct stored_configuration { /* a committed configuration */
    uint64_t index;
    struct nm_buf bytes; /* encoded by the engine */
};

enum c_message_type {
    MSG_APPEND = RAFT_APPEND_ENTRIES,
    MSG_APPEND_RESULT = RAFT_APPEND_ENTRIES_RESULT,
    MSG_VOTE = RAFT_REQUEST_VOTE,
    MSG_VOTE_RESULT = RAFT_REQUEST_VOTE_RESULT,
    MSG_OFFER = RAFT_INSTALL_SNAPSHOT, /* a snapshot can be fetched */
    MSG_TIMEOUT_NOW = RAFT_TIMEOUT_NOW,
    MSG_GET, /* request for a part of a snapshot */
    MSG_CHUNK,
    MSG_GONE,      /* the requested snapshot does not exist any more */
    MSG_ASK_SPACE, /* asks whether a snapshot fits on the receiver's disk */
    MSG_HAS_SPACE,
    MSG_NO_SPACE,
    MSG_ASK_LOG_END, /* copied_log.c; earlier versions drop these two types */
    MSG_LOG_END,
    MSG_ASK_COMMIT, /* catch_up.c; earlier versions drop these two types */
    MSG_COMMIT
};

/* The last entry of a log; both numbers are 0 for an empty log. */
struct raft_log_end {
    uint64_t term, index;
};

/* A decoded message. Its pointers point to the bytes that it was decoded from. */
struct c_message {
    enum c_message_type type;
    char address[CONSENSUS_ADDRESS_MAX];
    /* the message for the first six types; the decoder allocates its entries */
    struct raft_message m;
    int64_t clock;     /* APPEND, APPEND_RESULT: the leader's clock [G11]; 0: none */
    bool timed;        /* the message has a field for the clock */
    bool knows_clocks; /* APPEND_RESULT: the sender supports clocks */
    struct {
        uint64_t term, index, snap_term, bytes, offset, conf_index;
        const uint8_t *data;
        size_t n;
    } snap; /* OFFER (data: configuration), GET (n: requested length), CHUNK */
    struct raft_log_end log_end; /* ASK_LOG_END, LOG_END: of the sender */
    uint64_t commit_index; /* COMMIT; `clock` is that of the follower in its question */
};
/* Returns 0 or -EBADMSG. raft_message_done() frees what the engine did not take over. */
int raft_message_decode(const void *bytes, size_t size, struct c_message *ret);
void raft_message_done(struct c_message *message);
void raft_message_encode(struct nm_buf *out, const struct raft_message *message,
                         const char *address, const struct c_log *log, uint64_t from,
                         unsigned count, int64_t clock);
void raft_message_encode_snapshot(struct nm_buf *out, const struct c_message *message,
                                  const char *address);
void raft_message_encode_log_end(struct nm_buf *out, enum c_message_type type,
                                 struct raft_log_end end, const char *address);
void raft_message_encode_commit(struct nm_buf *out, enum c_message_type type,
                                int64_t clock, uint64_t commit_index,
                                const char *address);

struct held_message {
    struct nm_list link;
    uint64_t after; /* the message is held until this write of term and vote is durable */
    uint64_t to;
    char *address;
    struct nm_buf bytes;
};

struct pending_write { /* an append that is being written */
    struct consensus *consensus;
    struct nm_list link;
    uint64_t index;
    size_t n;
    uint64_t terms[];
};

struct membership_change {
    struct nm_list link;
    bool remove;
    uint64_t id;
    char *address;
    enum consensus_role role;
    int64_t deadline; /* monotonic time; 0 until the change is the first in the queue */
    bool catching_up, submitted;
    consensus_cb *cb;
    void *arg;
};

#define SNAPSHOT_READERS_MAX 8

struct snapshot_creation { /* a snapshot that is being created */
    bool active;
    void *snap; /* handle of the callbacks' snapshot */
    struct wal_writer *writer;
    uint64_t index, term, conf_index;
    struct nm_buf conf, chunk;
    bool last;
    uint64_t bytes;      /* size of the snapshot so far, with its earlier parts */
    uint64_t base_index; /* the snapshot that is extended, or 0 */
    uint64_t log_bytes;  /* applied since the last snapshot */
};

struct snapshot_transfer { /* a snapshot that is being fetched from the leader */
    struct wal_writer *writer;
    uint64_t from, term, index, snap_term, bytes, offset, conf_index;
    char address[CONSENSUS_ADDRESS_MAX];
    struct nm_buf conf; /* empty: the file was not offered, but belongs to an entry */
    bool writing, finishing, staged; /* staged: complete on the disk */
    int64_t progress_at;             /* monotonic time of the last progress */
    struct nm_timer retry;
};

struct raft_replacement { /* a new state that this leader prepares (replace.c) */
    enum {
        REPLACE_NONE,
        REPLACE_QUEUED,
        REPLACE_DRAINING,
        REPLACE_WRITING,
        REPLACE_ASKING,
        REPLACE_STAGING
    } phase;
    uint64_t index, term; /* of its entry */
    struct wal_writer *writer;
    bool is_written;           /* `next` has returned the last piece */
    uint64_t bytes;            /* of all pieces */
    int64_t ask_at, ask_until; /* monotonic times of the questions for disk space */
    consensus_next_fn *next;
    consensus_cb *cb;
    void *arg;
};

struct consensus {
    struct nm_env *env;
    struct consensus_options o;
    struct consensus_callbacks cb;
    void *arg;
    char *address, *dir;
    struct raft raft;
    struct wal *wal;
    /* state read from disk, between consensus_new() and consensus_start() */
    struct wal_recovered *recovered;
    struct c_log log;
    struct c_log replaced_log; /* log replaced by a snapshot: freed in batches */
    /* entries of `log` before this index are freed in batches, too */
    uint64_t trim_first;
    bool started, dead, stopping, stepping, advancing, leader, reported_leader,
        installing;
    uint64_t leader_term, reported_term;
    uint64_t applied, applied_term;
    /* index of the last entry that may have been committed when the server started */
    uint64_t known_index;
    struct {                /* catch_up.c; the times are monotonic */
        int64_t resumed_ns; /* start of this server, or end of its last pause */
        int64_t since_ns; /* first contact after that or after a long silence; 0: none */
        int64_t asked_ns;
        bool was_absent; /* since its start, so old messages can wait in connections */
        uint64_t index;  /* commit index of the leader after `since_ns`; 0: unknown */
    } catch_up;
    uint64_t stored; /* last durable index, as reported to the engine */
    struct { /* an entry or snapshot whose application takes long [consensus_delay_apply]
              */
        bool running;
        uint64_t index, term; /* position of the snapshot; 0: it is an entry */
        consensus_cb *cb;     /* callback of the entry's submitter */
        void *arg;
    } delayed;
    struct stored_configuration conf;
    struct nm_timer timer, flush, notify, change_timer, trim_timer, idle_timer;
    struct {
        struct c_entry *e;
        size_t n, cap;
    } queue; /* entries submitted in this loop iteration */
    uint64_t votes_asked, votes_done;
    struct nm_list held, writes, changes;
    struct snapshot_creation taking;
    struct snapshot_transfer recv;
    struct raft_replacement replacement;
    struct space_probe *space_probe; /* NULL: none is running */
    struct {
        uint64_t index, from;
        unsigned count;
        int64_t retry_at; /* monotonic time */
    } failed_transfer;    /* the last snapshot that could not be fetched */
    struct {
        uint64_t index, term; /* index 0: none */
    } verifying;              /* a snapshot that is checked while it is sent */
    uint64_t damaged_index;   /* the last snapshot whose file is damaged; 0: none */
    struct {
        struct wal_reader *reader;
        uint64_t index, term;
        int64_t used;
    } serving[SNAPSHOT_READERS_MAX];
    uint64_t waiting_index;   /* the commit index at waiting_since_ns */
    int64_t waiting_since_ns; /* monotonic; 0 while no entry waits for its commit */
    uint64_t snap_index, snap_term, bytes_since; /* last snapshot; bytes applied since */
    uint64_t bytes_before_pause; /* bytes_since when idle_timer was started */
    uint64_t snap_bytes;         /* size of the snapshot last written or loaded, or 0 */
    uint64_t created_index;   /* of the snapshot that was begun last, if it is complete */
    int64_t increments_until; /* monotonic time from which snapshots are full ones */
    /* monotonic time before which no automatic snapshot starts after a failure */
    int64_t snap_again;
    unsigned snap_fails; /* number of failures in a row */
    consensus_cb *snap_cb;
    void *snap_arg;
    bool snap_wanted;
    uint64_t bad_messages;
    int64_t contact; /* monotonic time of the last message of a leader; 0: never */
    /* Another server. If the array is full, a new server replaces the server that has
     * been silent longest. */
    struct raft_peer {
        uint64_t id;
        int64_t received_ns; /* monotonic time of its last message; 0: none */
        int64_t acked_ns; /* when we sent the latest message that it has received [G11] */
        int64_t lost;     /* when a connection with it ended */
        bool clocks;      /* it supports clocks (wire.c) */
        /* What the server reports about its disk, for the leader [G12]. */
        int64_t confirmed; /* monotonic time at which it last confirmed entries */
        /* an index that it confirmed and later lost; 0: it lost no entries */
        uint64_t lost_until;
        bool disk_full;       /* it cannot write its log */
        uint64_t space_index; /* the replacement to which `has_space` applies */
        bool has_space;
        bool has_shown_log; /* It has reported `log_end` without a leader. */
        struct raft_log_end log_end;
    } peers[CONSENSUS_SERVERS_MAX];
    /* monotonic start time; 0: the stored term was at most 1, so no leader can rely on
     * this server yet [G11] */
    int64_t began;
    /* monotonic time since which this server has been leader without requesting a
     * transfer of leadership; after such a request it lies in the future */
    int64_t leader_since;
    /* The last entry that is known to be committed anywhere [G13]. The term is a lower
     * bound. */
    uint64_t committed, committed_term;
    struct {
        uint64_t to; /* the next leader; 0: none */
        char *address;
        struct nm_buf request;
        int64_t until; /* monotonic time at which the request is sent in any case */
    } handover;        /* a leadership transfer that waits for commits [G14] */
    /* the error that this server cannot be elected was already logged */
    bool logged_behind;
    bool has_older_log; /* consensus_check_progress() has found a loss */
    struct raft_copied_log {
        bool is_unconfirmed; /* No leader has updated the copy yet. */
        uint64_t logged_missing_id;
    } copy;
    struct raft_recovery {
        uint64_t index; /* of the snapshot that a recovery has written; 0: none */
        bool has_granted[CONSENSUS_SERVERS_MAX]; /* by position in the configuration */
        uint64_t logged_missing_id;
        bool has_logged_conflict;
    } recovery;
    /* the leader that sent the last message, and its clock in that message */
    uint64_t clock_of;
    int64_t leader_clock;
};

/* receive.c */
/* Returns the clock to send to this server, or 0 if it does not support clocks. */
int64_t consensus_clock_for(const struct consensus *consensus, uint64_t id);
/* Returns true if this server is a voter in its own latest configuration. */
bool consensus_is_voter(const struct consensus *consensus);
/* Returns true if this server lacks an entry that a leader has committed [G13]. */
bool consensus_lacks_committed(struct consensus *consensus);

/* consensus.c */
void consensus_fail(struct consensus *consensus, const char *what, int result);
int consensus_step(struct consensus *consensus,
                   struct raft_event *ev); /* Returns the engine's code. */
void consensus_advance(struct consensus *consensus);
void consensus_send(struct consensus *consensus, uint64_t to, const char *address,
                    struct nm_buf *take);
void consensus_write_vote(
    struct consensus *consensus); /* Writes the engine's term and vote to the disk. */
uint64_t consensus_term_at(const struct consensus *consensus, uint64_t index);
void consensus_set_configuration(struct consensus *consensus, uint64_t index,
                                 const void *bytes, size_t size);
bool configuration_has_sole_voter(const struct raft_configuration *conf, uint64_t id);
void held_message_free(struct held_message *message);
void consensus_on_notify(void *arg);
void consensus_on_wal_failure(void *arg, const char *what);

void consensus_reject_stale(struct consensus *consensus, uint64_t from,
                            const char *address, uint64_t rejected);

/* engine.c */
bool engine_is_supported(void);
/* Makes the engine of a leader forget what this follower has confirmed; it then expects
 * the follower to reject or confirm entry `index` [G12]. */
void engine_reset_progress(struct raft *raft, raft_id id, raft_index index);
/* Returns 0 or -EBADMSG. */
int configuration_decode(const void *bytes, size_t size, struct raft_configuration *ret);

/* submit.c */
/* Passes entries to the engine; their data and callbacks move to the log. */
int submit_entries(struct consensus *consensus, struct c_entry *e, size_t n);
/* Submits the queued entries in the next loop iteration. */
void submit_schedule(struct consensus *consensus);
void consensus_fail_queue(struct consensus *consensus, int code, const char *what);
void consensus_fail_entries(struct consensus *consensus, uint64_t index, int code,
                            const char *what);

/* replace.c */
#define REPLACE_ENTRY_BYTES 8u /* the size of the snapshot file, little endian */
/* Returns true while no entry may be added to the log. */
bool replacement_holds_log(const struct consensus *consensus);
void replacement_continue(struct consensus *consensus);
void replacement_fail(struct consensus *consensus, int code);
/* Returns true if a received entry needs a snapshot that this server does not have. */
bool replacement_is_missing(const struct consensus *consensus, uint64_t index,
                            const struct raft_entry *entry);
void replacement_fetch(struct consensus *consensus, uint64_t from, const char *address,
                       uint64_t index, const struct raft_entry *entry);
void replacement_apply(struct consensus *consensus, uint64_t index,
                       struct c_entry *entry);

/* copied_log.c: the predicates return false if the engine must not receive a request
 * for a vote, or its result. */
bool copy_allows_candidate(struct consensus *consensus, struct raft_peer *candidate,
                           const struct raft_request_vote *request);
bool copy_allows_own_election(struct consensus *consensus);
void copy_on_question(struct consensus *consensus, uint64_t from, const char *address);
void copy_record_log_end(struct raft_peer *peer, struct raft_log_end end);

/* recovery.c */
/* Marks the snapshot of a recovery, in the configuration index of its metadata. */
#define RECOVERY_MARK (UINT64_C(1) << 63)
/* These functions return false if the engine must not receive the message. */
bool recovery_allows_candidate(struct consensus *consensus,
                               const struct raft_request_vote *request);
bool recovery_count_vote(struct consensus *consensus, uint64_t from,
                         const struct raft_request_vote_result *result);

/* space.c */
/* Asks the voters whether the replacement fits on their disks. Returns 0 if it can be
 * submitted, -EAGAIN while answers are missing, or -ENOSPC. */
int space_poll_voters(struct consensus *consensus);
void space_on_question(struct consensus *consensus, uint64_t from,
                       const struct c_message *question);
void space_on_answer(struct consensus *consensus, struct raft_peer *peer,
                     const struct c_message *answer);
void space_cancel_probe(struct consensus *consensus);

/* snapshot.c */
/* Begins a snapshot file with the applied configuration. */
struct wal_writer *snapshot_begin_file(struct consensus *consensus, uint64_t index,
                                       uint64_t term);
/* Removes all but `trailing` of the entries that a new, durable snapshot contains. */
void snapshot_compact_log(struct consensus *consensus,
                          const struct snapshot_creation *creation, uint64_t trailing);
void consensus_restore_snapshot(struct consensus *consensus, uint64_t index,
                                uint64_t term);
/* Starts or continues to fetch the snapshot that `message` describes, unless it must
 * wait. */
void transfer_fetch(struct consensus *consensus, uint64_t from,
                    const struct c_message *message);
void consensus_snapshot_if_due(struct consensus *consensus);
void consensus_stop_snapshots(struct consensus *consensus);
void consensus_offer_snapshot(struct consensus *consensus, const struct raft_message *rm);
void consensus_on_offer(struct consensus *consensus, uint64_t from,
                        struct c_message *message);
void consensus_on_get(struct consensus *consensus, uint64_t from,
                      const struct c_message *message);
void consensus_on_chunk(struct consensus *consensus, uint64_t from,
                        const struct c_message *message);
void consensus_on_gone(struct consensus *consensus, const struct c_message *message);
void consensus_install_snapshot(struct consensus *consensus, struct raft_update *update);

/* membership.c */
void consensus_continue_changes(struct consensus *consensus);
void consensus_yield_if_full(struct consensus *consensus);
/* Takes ownership of the encoded request that asks server `to` to lead, and sends it once
 * all entries are committed [G14]. */
void handover_begin(struct consensus *consensus, uint64_t to, const char *address,
                    struct nm_buf *take);
void handover_continue(struct consensus *consensus);
void handover_cancel(struct consensus *consensus);
void consensus_fail_changes(struct consensus *consensus, int code, const char *what);

/* catch_up.c */
/* Notes that a message of a leader has arrived. */
void consensus_record_contact(struct consensus *consensus);
/* Notes a pause of this process. Call it before the timer of the engine changes. */
void catch_up_check_pause(struct consensus *consensus);
void catch_up_on_append(struct consensus *consensus, uint64_t from,
                        const struct c_message *message);
void catch_up_on_question(struct consensus *consensus, uint64_t from,
                          const struct c_message *message);
void catch_up_on_answer(struct consensus *consensus, const struct c_message *message);

#endif
