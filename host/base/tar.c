/* SPDX-License-Identifier: Apache-2.0 */
#include "base/tar.h"

#define BLOCK 512
#define OCTAL_MAX (INT64_C(1) << 33) /* eleven octal digits */
#define ID_MAX 07777777              /* seven octal digits */

struct tar_header_block { /* POSIX ustar */
    char name[100], mode[8], uid[8], gid[8], size[12], mtime[12], sum[8], type, link[100];
    char magic[6], version[2], user[32], group[32], major[8], minor[8], prefix[155],
        pad[12];
};
static_assert(sizeof(struct tar_header_block) == BLOCK, "a header is one block");

void nm_tar_pad(struct nm_buf *tar)
{
    static const char zeros[BLOCK];

    nm_buf_put(tar, zeros, (BLOCK - tar->n % BLOCK) % BLOCK);
}

static void tar_put_ustar(struct nm_buf *out, const char *name, const char *link,
                          char type, int64_t size, const struct stat *st)
{
    struct tar_header_block block = { .type = type,
                                      .magic = "ustar",
                                      .version = { '0', '0' } };
    const uint8_t *p = (const uint8_t *)&block;
    unsigned sum = 0;

    memcpy(block.name, name, NM_MIN(strlen(name), sizeof block.name));
    memcpy(block.link, link, NM_MIN(strlen(link), sizeof block.link));
    snprintf(block.mode, sizeof block.mode, "%07o", st->st_mode & 07777);
    snprintf(block.uid, sizeof block.uid, "%07o", st->st_uid & ID_MAX);
    snprintf(block.gid, sizeof block.gid, "%07o", st->st_gid & ID_MAX);
    snprintf(block.size, sizeof block.size, "%011llo",
             (unsigned long long)(size % OCTAL_MAX));
    snprintf(block.mtime, sizeof block.mtime, "%011llo",
             (unsigned long long)NM_MAX(st->st_mtime, 0) % OCTAL_MAX);
    memset(block.sum, ' ', sizeof block.sum);
    for (size_t i = 0; i < sizeof block; i++)
        sum += p[i];
    snprintf(block.sum, sizeof block.sum, "%06o", sum);
    nm_buf_put(out, &block, sizeof block);
}

/* Writes "27 path=alloc/data/...\n". The number is the length of the line, including
 * itself. */
static void tar_put_record(struct nm_buf *out, const char *key, const char *value)
{
    size_t rest = strlen(key) + strlen(value) + 3, n = rest + 1;

    while (n != rest + (size_t)snprintf(NULL, 0, "%zu", n))
        n++;
    nm_buf_printf(out, "%zu %s=%s\n", n, key, value);
}

/* Appends a header. `more` has the first records of its extended header, and is freed. */
static void tar_put_extended(struct nm_buf *tar, struct nm_buf more, const char *name,
                             const char *link, char type, int64_t size,
                             const struct stat *st)
{
    char text[24];

    if (strlen(name) > 100)
        tar_put_record(&more, "path", name);
    if (strlen(link) > 100)
        tar_put_record(&more, "linkpath", link);
    snprintf(text, sizeof text, "%lld", (long long)size);
    if (size >= OCTAL_MAX)
        tar_put_record(&more, "size", text);
    snprintf(text, sizeof text, "%u", (unsigned)st->st_uid);
    if (st->st_uid > ID_MAX)
        tar_put_record(&more, "uid", text);
    snprintf(text, sizeof text, "%u", (unsigned)st->st_gid);
    if (st->st_gid > ID_MAX)
        tar_put_record(&more, "gid", text);
    if (more.n) {
        tar_put_ustar(tar, "PaxHeaders/entry", "", 'x', (int64_t)more.n, st);
        nm_buf_put(tar, more.p, more.n);
        nm_tar_pad(tar);
    }
    nm_buf_done(&more);
    tar_put_ustar(tar, name, link, type, size, st);
}

void nm_tar_put_header(struct nm_buf *tar, const char *name, const char *link, char type,
                       int64_t size, const struct stat *st)
{
    tar_put_extended(tar, (struct nm_buf){ 0 }, name, link, type, size, st);
}

void nm_tar_put_sparse_header(struct nm_buf *tar, const char *name,
                              const struct nm_tar_extent *extents, size_t extent_count,
                              const struct stat *st)
{
    struct nm_buf records = { 0 }, map = { 0 };
    int64_t data_bytes = 0;
    char file_size[24];

    assert(extent_count <= NM_TAR_EXTENTS_MAX);
    snprintf(file_size, sizeof file_size, "%lld", (long long)st->st_size);
    nm_buf_printf(&map, "%zu\n", extent_count + 1);
    for (size_t i = 0; i < extent_count; i++) {
        int64_t length = extents[i].end - extents[i].start;

        nm_buf_printf(&map, "%lld\n%lld\n", (long long)extents[i].start,
                      (long long)length);
        data_bytes += length;
    }
    nm_buf_printf(&map, "%s\n0\n", file_size); /* GNU tar ends the file at this extent */
    nm_tar_pad(&map);
    tar_put_record(&records, "GNU.sparse.major", "1");
    tar_put_record(&records, "GNU.sparse.minor", "0");
    tar_put_record(&records, "GNU.sparse.name", name);
    tar_put_record(&records, "GNU.sparse.realsize", file_size);
    tar_put_extended(tar, records, "GNUSparseFile.0/entry", "", '0',
                     (int64_t)map.n + data_bytes, st);
    nm_buf_put(tar, map.p, map.n);
    nm_buf_done(&map);
}

void nm_tar_add(struct nm_buf *tar, const char *name, int64_t time_ns, const void *data,
                size_t size)
{
    const struct stat st = { .st_mode = 0600,
                             .st_mtim = { .tv_sec = time_ns / NM_SECOND } };

    nm_tar_put_header(tar, name, "", '0', (int64_t)size, &st);
    nm_buf_put(tar, data, size);
    nm_tar_pad(tar);
}

void nm_tar_end(struct nm_buf *tar)
{
    static const char end[2 * BLOCK];

    nm_buf_put(tar, end, sizeof end);
}
