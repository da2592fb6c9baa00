/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and writes archives of the state. The reader accepts the regular files meta.json,
 * state.bin and SHA256SUMS, in any order, and ignores everything else in the tar file. */
#include <zlib.h>

#include "base/tar.h"
#include "model/model.h"
#include "server/state/archive.h"

#define BLOCK 512
#define GZIP_WINDOW (15 + 16)
#define PIECE (256u << 10)
#define META_MAX (64u << 10)
#define DECOMPRESS "failed to decompress snapshot: "
#define READ "failed to read snapshot file: "
#define DATA READ "failed to read or write snapshot data: "

/* The members of a tar header that are used. */
struct tar_header {
    char name[100], mode[24], size[12], rest[376];
};
_Static_assert(sizeof(struct tar_header) == BLOCK, "a block of tar");

/* ---- writing ----------------------------------------------------------------------- */

static void archive_add_sum(struct nm_buf *sums, const char *name, const void *p,
                            size_t n)
{
    uint8_t d[64];
    char hex[129];

    nm_hex(d, nm_digest(NM_SHA256, p, n, d), hex);
    nm_buf_printf(sums, "%s  %s\n", hex, name);
}

static int gzip_compress(const struct nm_buf *in, struct nm_buf *out)
{
    z_stream z = { 0 };
    int r;

    if (deflateInit2(&z, Z_DEFAULT_COMPRESSION, Z_DEFLATED, GZIP_WINDOW, 8,
                     Z_DEFAULT_STRATEGY) != Z_OK)
        return -ENOMEM;
    z.next_in = in->p;
    z.avail_in = (uInt)in->n;
    do {
        nm_buf_reserve(out, PIECE);
        z.next_out = out->p + out->n;
        z.avail_out = PIECE;
        r = deflate(&z, Z_FINISH);
        out->n += PIECE - z.avail_out;
    } while (r == Z_OK);
    deflateEnd(&z);
    return r == Z_STREAM_END ? 0 : -EIO;
}

int archive_pack(const struct archive_meta *m, const void *state, size_t n,
                 struct nm_buf *out)
{
    struct nm_buf meta = { 0 }, sums = { 0 }, tar = { 0 }, peers = { 0 }, list = { 0 };
    int r;

    nm_msgpack_put_array(&peers, 1); /* the old format of the configuration */
    nm_msgpack_put_str(&peers, m->address, strlen(m->address));
    nm_base64(&list, peers.p, peers.n, false);
    nm_buf_printf(
        &meta,
        "{\"Version\":1,\"ID\":\"%llu-%llu-%lld\",\"Index\":%llu,\"Term\":%llu,"
        "\"Configuration\":{\"Servers\":[{\"Suffrage\":0,\"ID\":\"%s\","
        "\"Address\":\"%s\"}]},\"ConfigurationIndex\":1,\"Peers\":\"%s\",\"Size\":%zu}\n",
        (unsigned long long)m->term, (unsigned long long)m->index,
        (long long)(m->time_ns / NM_MILLISECOND), (unsigned long long)m->index,
        (unsigned long long)m->term, m->id, m->address, nm_buf_cstr(&list), n);
    archive_add_sum(&sums, "meta.json", meta.p, meta.n);
    archive_add_sum(&sums, "state.bin", state, n);
    nm_tar_add(&tar, "meta.json", m->time_ns, meta.p, meta.n);
    nm_tar_add(&tar, "state.bin", m->time_ns, state, n);
    nm_tar_add(&tar, "SHA256SUMS", m->time_ns, sums.p, sums.n);
    nm_tar_end(&tar);
    r = gzip_compress(&tar, out);
    nm_buf_done(&peers);
    nm_buf_done(&list);
    nm_buf_done(&meta);
    nm_buf_done(&sums);
    nm_buf_done(&tar);
    return r;
}

/* ---- reading ----------------------------------------------------------------------- */

static int gzip_decompress(const void *p, size_t n, struct nm_buf *out,
                           struct nm_error *e)
{
    z_stream z = { 0 };
    int r = Z_OK;
    const char *reason; /* static text of zlib, which stays valid after inflateEnd() */
    bool header;

    if (n == 0)
        return nm_fail(e, -EINVAL, DECOMPRESS "EOF");
    if (n < 10)
        return nm_fail(e, -EINVAL, DECOMPRESS "unexpected EOF");
    if (inflateInit2(&z, GZIP_WINDOW) != Z_OK)
        return nm_fail(e, -ENOMEM, DECOMPRESS "no memory");
    z.next_in = (Bytef *)(uintptr_t)p;
    z.avail_in = (uInt)n;
    while (r == Z_OK && out->n <= ARCHIVE_STATE_MAX + META_MAX) {
        nm_buf_reserve(out, PIECE);
        z.next_out = out->p + out->n;
        z.avail_out = PIECE;
        r = inflate(&z, Z_NO_FLUSH);
        out->n += PIECE - z.avail_out;
    }
    reason = nm_s(z.msg);
    header = strstr(reason, "header") || strstr(reason, "compression method");
    inflateEnd(&z);
    if (r == Z_STREAM_END)
        return 0;
    if (out->n > ARCHIVE_STATE_MAX)
        return nm_fail(e, -NM_ETOOLARGE, READ "the state is larger than 1 GiB");
    if (r == Z_DATA_ERROR && header)
        return nm_fail(e, -EINVAL, DECOMPRESS "gzip: invalid header");
    if (r == Z_DATA_ERROR) /* the file is complete, and its content was changed */
        return nm_fail(e, -EINVAL, DATA "the file is damaged: %s",
                       strstr(reason, "data check") ? "its checksum does not "
                                                      "match"
                                                    : reason);
    return nm_fail(e, -EINVAL, DATA "unexpected EOF");
}

struct part {
    const uint8_t *p;
    size_t n;
};

struct parts {
    struct part meta, state, sums;
};

static int archive_find_files(const struct nm_buf *tar, struct parts *ret,
                              struct nm_error *e)
{
    size_t at = 0;

    while (at + BLOCK <= tar->n && tar->p[at]) {
        const struct tar_header *h = (const void *)(tar->p + at);
        char size[13];
        unsigned long long n;
        struct part file;

        snprintf(size, sizeof size, "%.12s", h->size);
        n = strtoull(size, NULL, 8);
        at += BLOCK;
        if (n > tar->n - at)
            return nm_fail(e, -EINVAL, READ "unexpected EOF");
        file = (struct part){ tar->p + at, (size_t)n };
        if (!strncmp(h->name, "meta.json", sizeof h->name))
            ret->meta = file;
        else if (!strncmp(h->name, "state.bin", sizeof h->name))
            ret->state = file;
        else if (!strncmp(h->name, "SHA256SUMS", sizeof h->name))
            ret->sums = file;
        at += ((size_t)n + BLOCK - 1) / BLOCK * BLOCK;
    }
    if (!ret->meta.p || !ret->state.p || !ret->sums.p)
        return nm_fail(e, -EINVAL,
                       READ "a required file is missing from the snapshot archive");
    return 0;
}

static bool archive_check_sum(const struct part *sums, const struct part *f,
                              const char *name)
{
    struct nm_buf line = { 0 };
    bool ok;

    archive_add_sum(&line, name, f->p, f->n);
    ok = memmem(sums->p, sums->n, line.p, line.n) != NULL;
    nm_buf_done(&line);
    return ok;
}

int archive_unpack(const void *p, size_t n, struct nm_buf *state, struct nm_buf *meta,
                   struct nm_error *reterr)
{
    struct nm_buf tar = { 0 };
    struct parts parts = { 0 };
    int r = gzip_decompress(p, n, &tar, reterr);

    if (r >= 0)
        r = archive_find_files(&tar, &parts, reterr);
    if (r >= 0 && (!archive_check_sum(&parts.sums, &parts.meta, "meta.json") ||
                   !archive_check_sum(&parts.sums, &parts.state, "state.bin")))
        r = nm_fail(reterr, -EINVAL,
                    READ "failed checking integrity of snapshot: hash check failed");
    if (r >= 0) {
        nm_buf_put(state, parts.state.p, parts.state.n);
        if (meta)
            nm_buf_put(meta, parts.meta.p, parts.meta.n);
    }
    nm_buf_done(&tar);
    return r >= 0 && archive_state_is_nomads(state) ? import_state(state, reterr) : r;
}

int archive_meta_read(const struct nm_buf *text, struct nm_arena *a,
                      struct archive_meta *ret, struct nm_error *reterr)
{
    struct nm_value *v = NULL, *conf, *servers;
    const char *id, *ms;
    int64_t time_ms = 0;

    if (nm_value_from_json(a, (const char *)text->p, text->n, &v, reterr) < 0)
        return -EINVAL;
    id = nm_value_get_str(v, "ID", "");
    ms = strrchr(id, '-');
    if (ms)
        nm_parse_i64(ms + 1, &time_ms);
    *ret = (struct archive_meta){ .index = (uint64_t)nm_value_get_int(v, "Index", 0),
                                  .term = (uint64_t)nm_value_get_int(v, "Term", 0),
                                  .id = "",
                                  .address = "",
                                  .time_ns = time_ms * NM_MILLISECOND };
    conf = nm_value_get(v, "Configuration");
    servers = conf ? nm_value_get(conf, "Servers") : NULL;
    if (servers && servers->type == NM_LIST && servers->n) {
        ret->id = nm_value_get_str(servers->v[0], "ID", "");
        ret->address = nm_value_get_str(servers->v[0], "Address", "");
    }
    return 0;
}
