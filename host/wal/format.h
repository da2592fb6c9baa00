/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the on-disk format of the write-ahead log's files. All numbers are little
 * endian.
 *
 *  meta                 two equal slots of one block each: term and vote
 *  log-<number>         a segment: header block, then batches, each from a block
 *                       boundary on: header, records, padding of zeros
 *  snap-<index>-<term>  one or more parts: header, the caller's meta, chunks, end
 *  *.tmp                unfinished files; removed at start
 *
 * A batch is the unit that one fdatasync makes durable, and the next batch is written
 * only after that. So no valid batch can follow an invalid batch, unless the disk is
 * damaged. Recovery uses this to distinguish an incomplete end after a crash (it is cut
 * off) from damage (the log is rejected). */
#ifndef NM_WAL_FORMAT_H
#define NM_WAL_FORMAT_H

#include "base/base.h"

#define WAL_BLOCK 512u
#define WAL_VERSION 1u
#define WAL_BATCH_BYTES (8u << 20) /* size at which a batch takes no more records */

#define WAL_SEGMENT_MAGIC "NMLOG\r\n\032"
#define WAL_META_MAGIC "NMVOT\r\n\032"
#define WAL_SNAP_MAGIC "NMSNP\r\n\032"
#define WAL_BATCH_MAGIC UINT32_C(0x48544142)

#define WAL_BATCH_HEAD 32u
#define WAL_RECORD_HEAD 24u
#define WAL_SNAP_HEAD 48u
#define WAL_CHUNK_HEAD 8u
#define WAL_SNAP_END 16u
/* Parts of a snapshot share no sector, so a torn write cannot damage an earlier one. */
#define WAL_PART_ALIGNMENT 4096u

static inline void wal_put32(uint8_t *data, uint32_t value)
{
    for (int i = 0; i < 4; i++)
        data[i] = (uint8_t)(value >> (8 * i));
}
static inline void wal_put64(uint8_t *data, uint64_t value)
{
    for (int i = 0; i < 8; i++)
        data[i] = (uint8_t)(value >> (8 * i));
}
static inline uint32_t wal_get32(const uint8_t *data)
{
    return (uint32_t)data[0] | (uint32_t)data[1] << 8 | (uint32_t)data[2] << 16 |
           (uint32_t)data[3] << 24;
}
static inline uint64_t wal_get64(const uint8_t *data)
{
    return (uint64_t)wal_get32(data) | (uint64_t)wal_get32(data + 4) << 32;
}
static inline uint64_t wal_round_up(uint64_t n) /* Rounds up to whole blocks. */
{
    return (n + WAL_BLOCK - 1) / WAL_BLOCK * WAL_BLOCK;
}

struct wal_segment_head {
    uint64_t number, wal_id, first_seq;
    /* If not 0, the log was reset: all earlier segments are invalid, and this value is
     * the index of the next entry. */
    uint64_t reset;
};
void wal_segment_head_write(uint8_t block[WAL_BLOCK],
                            const struct wal_segment_head *head);
bool wal_segment_head_read(const uint8_t block[WAL_BLOCK], struct wal_segment_head *ret);

struct wal_meta {
    uint64_t wal_id, seq, term, vote;
    bool began; /* the log has had an entry: at least one segment must exist */
};
void wal_meta_write(uint8_t block[WAL_BLOCK], const struct wal_meta *meta);
bool wal_meta_read(const uint8_t block[WAL_BLOCK], struct wal_meta *ret);

/* Returns the checksum of a batch. It includes the position of the batch, so a batch that
 * was copied from another file or position is invalid. `data` points to header and
 * payload, `len` is the length of the payload. */
uint32_t wal_batch_crc(const uint8_t *data, uint32_t len, uint64_t wal_id,
                       uint64_t segment, uint64_t at);
struct wal_batch_head {
    uint32_t crc, len, count;
    uint64_t seq;
};
/* Returns false if the magic number or a size is wrong. */
bool wal_batch_head_read(const uint8_t *data, struct wal_batch_head *ret);
void wal_batch_seal(uint8_t *data, uint32_t len, uint32_t count, uint64_t seq,
                    uint64_t wal_id, uint64_t segment, uint64_t at);

struct wal_snap_head {
    uint64_t index, term;
    uint32_t meta_n;
    uint32_t crc; /* checksum of header and meta; the first checksum of the chain */
};
void wal_snap_head_write(uint8_t p[WAL_SNAP_HEAD], uint64_t index, uint64_t term,
                         const void *meta, uint32_t meta_n);
bool wal_snap_head_read(const uint8_t p[WAL_SNAP_HEAD], struct wal_snap_head *ret);

#endif
