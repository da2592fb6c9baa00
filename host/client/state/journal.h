/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the format of the append-only file `journal`, which holds the saved state of
 * the client (statedb.c). For each name, the last record holds the current value; a
 * record with an empty value deletes the name.
 *
 *     file:    "NMCJ" | version u32 | records | zeros
 *     record:  "NMCR" | length of the body u32 | crc32c u32 | body
 *     body:    length of the name u8 | name | value
 *
 * Numbers are little endian. The checksum covers the length and the body. After a crash,
 * the end of the file can be incomplete; it is cut off. If a record before the end is
 * damaged, reading continues with the next one.
 *
 * This search must not find a record that a job has put into a value. If a value contains
 * "NMCR" and a possible length, "-" is inserted after each "NMC", and the name ends with
 * a null byte. Other values are not escaped, so that older releases can read them.
 *
 * A crash can also leave gaps between records that were not synced. To distinguish them
 * from damage, a record ".synced" follows each sync. Its value is a decimal position: all
 * bytes from there to this record were valid and durable.
 *
 * The zeros reserve space for the results of tasks that end while the disk is full.
 *
 * These functions block. They run on a worker thread, or while the client starts. */
#ifndef CLIENT_JOURNAL_H
#define CLIENT_JOURNAL_H

#include "base/base.h"
#include "base/env.h"

struct journal {
    struct nm_env *env;
    int fd;        /* -1: there is no file yet */
    uint64_t size; /* position of the next record */
    uint64_t gap_end;     /* end of the last bytes that are not valid, or 0 */
    uint64_t capacity;    /* bytes that are known to be allocated for the file */
    bool can_use_reserve; /* set by the caller of journal_append() */
    /* A failed write may have left extra records after the last valid record, or lost
     * records: the next write must be journal_rewrite(). */
    bool spoiled;
    /* The folder was synced after the file got its name. An agent that was killed may
     * have created or renamed the file without syncing the folder, so this flag is false
     * at the start. */
    bool name_is_durable;
};

/* The position and size of a record, including its header. */
struct journal_place {
    uint64_t at;
    uint32_t n;
};

/* Adds a record to a buffer and returns its size. */
uint32_t journal_record_encode(struct nm_buf *to, const char *name, const void *data,
                               size_t size);

typedef void journal_record_fn(const char *name, struct journal_place at,
                               bool is_deletion, void *arg);
/* Opens the file and calls fn for each record. Returns 0, also if there is no file. Sets
 * *ret_damaged if the file has damage that a crash cannot explain; it then stays
 * unchanged. -NM_ECORRUPT: no header and no record is valid. -EPROTO: newer format. */
int journal_open(struct journal *journal, struct nm_env *env, journal_record_fn *fn,
                 void *arg, bool *ret_damaged);
/* Renames the file to journal.bad, after -NM_ECORRUPT. */
void journal_discard(struct nm_env *env);
void journal_close(struct journal *journal);
/* Appends encoded records. They then survive a crash of the process, but survive a crash
 * of the machine only after journal_sync(). */
int journal_append(struct journal *journal, const void *data, size_t size);
int journal_sync(struct journal *journal);
/* Appends the value of a record to `ret`. Returns -NM_ECORRUPT if it is damaged. */
int journal_read(const struct journal *journal, struct journal_place at,
                 struct nm_buf *ret);
/* Replaces the file by a new one that has only these records, and updates their places.
 * The next journal_sync() makes the replacement durable. A damaged record stays damaged,
 * so that the next start detects it. The old file stays open: the caller closes its copy
 * of the struct. */
int journal_rewrite(struct journal *journal, struct journal_place *places, size_t n);
/* Syncs the folder of the file, after files in it were deleted. */
int journal_sync_folder(struct nm_env *env);

#endif
