/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the internal state and functions that the files of the write-ahead log (module
 * wal) share.
 *
 * The module has two sides. The loop side (struct wal) queues steps. One step at a time
 * runs on a worker and owns the disk side (struct wal_disk) while it runs. So no lock is
 * needed: the loop reads the disk side only while no step runs. */
#ifndef NM_WAL_INTERNAL_H
#define NM_WAL_INTERNAL_H

#include "wal/format.h"
#include "wal/wal.h"

struct wal_segment {
    uint64_t number;
    uint64_t last; /* highest index ever written to the segment; 0: none */
};

struct wal_disk {
    struct nm_env *env;
    char *dir;
    int dirfd;
    uint64_t segment_bytes;
    uint64_t wal_id;
    struct wal_segment *seg; /* oldest first; batches are written to the last one */
    size_t seg_n, seg_cap;
    int fd;                /* the last segment; -1: create one before the next batch */
    uint64_t offset, size; /* offset of the next batch; reserved size of the segment */
    uint64_t written;      /* end of the batches, or of the zeros after them */
    uint64_t spare_offset; /* a batch from this offset on creates the spare file */
    bool took_spare;       /* the spare file became a segment; the loop side resets it */
    uint64_t next_number, next_seq;
    struct wal_meta meta;
    char error[256]; /* description of the last error, for the error message */
};

enum wal_step_kind { STEP_BATCH, STEP_VOTE, STEP_COMPACT, STEP_INSTALL, STEP_ADOPT };

struct wal_call {
    wal_cb *cb;
    void *arg;
};

struct wal_step {
    struct nm_list link;
    enum wal_step_kind kind;
    struct nm_buf buf; /* BATCH: header and records */
    uint32_t count;
    uint64_t last; /* BATCH: highest index */
    uint64_t a, b; /* VOTE: term, vote; COMPACT: index; otherwise: index, term */
    struct wal_call *calls;
    size_t calls_n, calls_cap;
    int r;
};

struct wal_snap_info {
    uint64_t index, term, bytes;
    uint64_t part_offset; /* of the last part */
    uint8_t *meta;
    uint32_t meta_n;
};

struct wal {
    struct nm_env *env;
    struct wal_options o;
    struct wal_disk disk;
    struct nm_list steps; /* the first one is running if `running` is set */
    struct nm_work work;
    bool running, closing, dead, full;
    unsigned works; /* number of running pieces of work, including those of snapshots */
    struct nm_timer retry;
    uint64_t last; /* last index, including entries that are not written yet */
    struct wal_snap_info snap[2]; /* newest first */
    size_t snap_n;
    const struct wal_writer *extension; /* appends to one of them, or NULL */
    struct wal_snap_info received;      /* the last staged file, without its meta */
    struct wal_stats stats;
};

/* segment.c: the disk side. These functions block. They return 0, or -errno with a
 * description in disk->error. */
int wal_disk_write_batch(struct wal_disk *disk, struct wal_step *step);
int wal_disk_write_vote(struct wal_disk *disk, uint64_t term, uint64_t vote);
int wal_disk_compact(struct wal_disk *disk, uint64_t index);
int wal_disk_reset(struct wal_disk *disk, uint64_t next);
int wal_disk_meta_create(struct wal_disk *disk);
struct wal_segment *wal_disk_segment_add(struct wal_disk *disk, uint64_t number);
int wal_disk_set_error(struct wal_disk *disk, int result, const char *what,
                       const char *path);
char *wal_segment_path(const struct wal_disk *disk, uint64_t number);
void wal_disk_done(struct wal_disk *disk);
/* Read or write `size` bytes, and continue after partial transfers. wal_read_all()
 * returns fewer bytes only at the end of the file. */
int wal_write_all(struct nm_env *env, int fd, const void *data, size_t size, uint64_t at);
int64_t wal_read_all(struct nm_env *env, int fd, void *data, size_t size, uint64_t at);

/* recover.c */
int wal_recover(struct wal *wal, struct wal_recovered *ret, struct nm_error *reterr);

/* snapshot.c */
char *wal_snapshot_path(const struct wal *wal, uint64_t index, uint64_t term,
                        bool staged);
int wal_snapshot_load(struct wal *wal, const char *name, bool is_newest,
                      struct nm_error *reterr);
void wal_snapshot_add(struct wal *wal, struct wal_snap_info *take);
int wal_adopt_run(struct wal *wal, uint64_t index, uint64_t term);
int wal_install_run(struct wal *wal, uint64_t index, uint64_t term);
void wal_install_done(struct wal *wal, uint64_t index, uint64_t term);

/* wal.c */
void wal_fail(struct wal *wal, const char *what, int result);
void wal_work_begin(struct wal *wal);
bool wal_work_end(struct wal *wal); /* Returns false if `w` was freed. */

#endif
