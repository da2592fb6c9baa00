/* SPDX-License-Identifier: Apache-2.0 */
/* wal: stores on disk what one Raft server must not lose: its log, its term and vote, and
 * its snapshots. This module does not implement the algorithm (see module raft) and does
 * not interpret the entries.
 *
 * Guarantees
 *
 *  [W1] A callback with r == 0 means: the data is on the disk, synced with fdatasync.
 *  [W2] Callbacks run in the order of the calls, on the loop, and never before the call
 *       has returned.
 *  [W3] After any crash wal_open returns a state that some prefix of the calls produced.
 *       It includes at least all calls whose callbacks have run.  wal_open never fails
 *       because of a crash.
 *  [W4] Damage that no crash explains is an error: -NM_ECORRUPT with file and offset.
 *  [W5] An I/O error (other than a full disk) stops the server through `fatal`: after a
 *       failed fsync the kernel's reports about the file cannot be trusted, and no
 *       callback runs any more.
 *
 * All functions are called on the loop; blocking work runs through env->work. */
#ifndef NM_WAL_H
#define NM_WAL_H

#include "base/base.h"
#include "base/env.h"

struct wal;

#define WAL_ENTRY_MAX (64u << 20) /* bytes of one entry */
#define WAL_SEGMENT_DEFAULT (64u << 20)
#define WAL_META_MAX (1u << 20)  /* bytes of the caller's meta in a snapshot */
#define WAL_CHUNK_MAX (1u << 20) /* bytes of one chunk of a snapshot */

struct wal_options {
    const char *dir;        /* folder below the environment's root; created if missing */
    uint64_t segment_bytes; /* 0: WAL_SEGMENT_DEFAULT; one entry can be larger */
    /* Called when the disk fails. NULL: log the error and abort. In tests the function
     * can return: the log is then unusable, and no callback runs any more. */
    void (*fatal)(void *arg, const char *what);
    void *arg;
};

struct wal_entry {
    uint64_t term;
    uint8_t type; /* defined by the caller */
    size_t n;
    const void *bytes;
};

/* The description in the header of a snapshot file. */
struct wal_snapshot {
    /* the last entry that the snapshot contains; index 0: there is no snapshot */
    uint64_t index, term;
    uint64_t bytes; /* size of the file */
    size_t meta_n;
    const void *meta; /* defined by the caller; owned by the wal (or the reader) */
};

/* The state that wal_open() has read; valid until wal_recovered_done(). */
struct wal_recovered {
    bool fresh; /* the log is new */
    uint64_t term, vote;
    struct wal_snapshot snapshot;
    uint64_t first; /* index of entries[0]; the next index if n is 0 */
    size_t n;
    struct wal_entry *entries;
    void *impl[2];
};
void wal_recovered_done(struct wal_recovered *recovered);

/* Opens or creates the log and reads it completely. This function blocks and is for the
 * start of the server. Returns -errno, or -NM_ECORRUPT with reterr->file and the offset
 * in the text. */
int wal_open(struct nm_env *env, const struct wal_options *options, struct wal **ret,
             struct wal_recovered *ret_state, struct nm_error *reterr);

/* Closes the log. No callback runs afterwards. If a worker is still busy, the memory is
 * freed later, so the environment must still be alive. */
void wal_close(struct wal *wal);

typedef void wal_cb(void *arg, int result);

/* Writes n entries at index, index+1, ... Existing entries from `index` on are replaced.
 * `index` must not exceed the last index of the log plus 1. The bytes are copied. Entries
 * that arrive during an fsync are written together in the next batch. */
void wal_append(struct wal *wal, uint64_t index, const struct wal_entry *entry, size_t n,
                wal_cb *cb, void *arg);

/* Stores term and vote. */
void wal_write_vote(struct wal *wal, uint64_t term, uint64_t vote, wal_cb *cb, void *arg);

/* Removes entries up to and including `index`. A durable snapshot must contain them. Only
 * whole segments are removed, so some entries can stay. */
void wal_compact(struct wal *wal, uint64_t index, wal_cb *cb, void *arg);

/* Blocking variants for the start of the server: no other operation may be running. They
 * return 0 or a negative code, and do not call `fatal`. */
int wal_append_blocking(struct wal *wal, uint64_t index, const struct wal_entry *entry,
                        size_t n);
int wal_write_vote_blocking(struct wal *wal, uint64_t term, uint64_t vote);
/* Discards the log. The index of the next entry is `next`. */
int wal_reset_blocking(struct wal *wal, uint64_t next);

/* Writes a whole snapshot. next() appends a piece to `out` and returns 1 (more follow), 0
 * (this was the last one) or a negative code. */
int wal_snapshot_write_blocking(struct wal *wal, uint64_t index, uint64_t term,
                                const void *meta, size_t meta_n,
                                int (*next)(void *arg, struct nm_buf *out), void *arg);

/* Returns true if the disk is full: entries wait, and are written again every second. */
bool wal_is_full(const struct wal *wal);

struct wal_stats {
    uint64_t syncs, appends, entries, bytes; /* `bytes`: written to segments */
    uint64_t segments, entries_max_per_sync;
    uint64_t pending; /* operations that wait */
};
void wal_get_stats(const struct wal *wal, struct wal_stats *ret);

/* ---- writing a snapshot ------------------------------------------------------------
 * Call begin, then write and wait for its callback, repeatedly, then end. The file gets
 * its final name only when all of it is durable, and then replaces older snapshots. The
 * previous snapshot is kept until one more snapshot is written, because followers may
 * still be reading it. If the disk is full, the result is -ENOSPC: abort the snapshot
 * then. Other writers are not delayed: each write is a separate piece of work. */
struct wal_writer;
struct wal_writer *wal_snapshot_begin(struct wal *wal, uint64_t index, uint64_t term,
                                      const void *meta, size_t meta_n);
/* Lets a new writer append to the snapshot at `index`, which this wal has written. The
 * new snapshot replaces that one, and its readers get the chunks of both. The earlier
 * chunks are verified before the end; -NM_ECORRUPT: they are damaged or missing. */
void wal_snapshot_extend(struct wal_writer *writer, uint64_t index);
void wal_snapshot_write(struct wal_writer *writer, const void *data, size_t size,
                        wal_cb *cb, void *arg);
void wal_snapshot_end(struct wal_writer *writer, wal_cb *cb,
                      void *arg);                   /* Frees `writer`. */
void wal_snapshot_abort(struct wal_writer *writer); /* Frees `s`. */

/* ---- staged snapshots --------------------------------------------------------------
 * A staged snapshot is durable and can be opened, but wal_open() ignores it until it is
 * installed or adopted. It is removed when this server writes or adopts a snapshot with
 * the same or a higher index. */

/* Like wal_snapshot_end(), but only stages the snapshot. */
void wal_snapshot_stage(struct wal_writer *writer, wal_cb *cb, void *arg);
/* Starts to receive the raw bytes of another server's file, in order. */
struct wal_writer *wal_receive_begin(struct wal *wal, uint64_t index, uint64_t term,
                                     uint64_t bytes);
void wal_receive_write(struct wal_writer *writer, const void *data, size_t size,
                       wal_cb *cb, void *arg);
/* Checks every checksum, and stages the file. The callback gets 0, -NM_ECORRUPT or
 * -errno. Frees `writer`. */
void wal_receive_finish(struct wal_writer *writer, wal_cb *cb, void *arg);
/* Makes the staged file (index, term) the snapshot and discards the whole log. */
void wal_install_snapshot(struct wal *wal, uint64_t index, uint64_t term, wal_cb *cb,
                          void *arg);
/* Like wal_install_snapshot(), but keeps the log, which must contain this entry. */
void wal_adopt_snapshot(struct wal *wal, uint64_t index, uint64_t term, wal_cb *cb,
                        void *arg);

/* ---- reading a snapshot ------------------------------------------------------------
 * wal_snapshot_open() opens the snapshot with this index and term, or the newest snapshot
 * if `index` is 0. Each call blocks. Every chunk is checked before it is returned. */
struct wal_reader;
int wal_snapshot_open(struct wal *wal, uint64_t index, uint64_t term,
                      struct wal_reader **ret, struct wal_snapshot *ret_info,
                      struct nm_error *reterr);
/* Returns the length of the next chunk, 0 at the end, or a negative error. *ret_p is
 * valid until the next call. */
int64_t wal_snapshot_read(struct wal_reader *reader, const void **ret_p,
                          struct nm_error *reterr);
/* Reads raw bytes of the file for another server. Returns less than `size` bytes only at
 * the end. */
int64_t wal_snapshot_read_raw(struct wal_reader *reader, uint64_t at, void *data,
                              size_t size);
void wal_snapshot_close(struct wal_reader *reader);
/* Reads a whole snapshot in the background, and closes the reader. The callback gets 0,
 * -NM_ECORRUPT or -errno. */
void wal_snapshot_verify(struct wal_reader *take, wal_cb *cb, void *arg);

#endif
