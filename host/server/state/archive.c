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
#define GZIP_HEADER_BYTES 10
#define META_MAX (64u << 10) /* bytes of each file other than the state */
#define DECOMPRESS "failed to decompress snapshot: "
#define READ "failed to read snapshot file: "
#define DATA READ "failed to read or write snapshot data: "

/* The members of a tar header that are used. */
struct tar_header {
    char name[100], mode[24], size[12], time_and_sum[20], type, rest[355];
};
static_assert(sizeof(struct tar_header) == BLOCK, "a block of tar");

/* Appends a line of SHA256SUMS, and frees the digest. */
static void sums_add_line(struct nm_buf *sums, const char *name,
                          struct nm_digest_ctx *take)
{
    uint8_t sum[64];
    char hex[129];

    nm_hex(sum, nm_digest_end(take, sum), hex);
    nm_buf_printf(sums, "%s  %s\n", hex, name);
}

static struct nm_digest_ctx *digest_of(const struct nm_buf *content)
{
    struct nm_digest_ctx *digest = nm_digest_new(NM_SHA256);

    nm_digest_add(digest, content->p, content->n);
    return digest;
}

static void digest_free(struct nm_digest_ctx *digest)
{
    uint8_t sum[64];

    if (digest)
        nm_digest_end(digest, sum);
}

static size_t tar_padding(uint64_t size)
{
    return (BLOCK - size % BLOCK) % BLOCK;
}

/* ---- writing ----------------------------------------------------------------------- */

struct archive_writer {
    z_stream gzip;
    struct nm_buf *out;
    struct nm_buf sums;
    struct nm_digest_ctx *state_digest;
    uint64_t state_bytes;
    int64_t time_ns;
};

static void archive_writer_compress(struct archive_writer *writer, const void *data,
                                    size_t size, int flush)
{
    z_stream *gzip = &writer->gzip;

    gzip->next_in = (Bytef *)(uintptr_t)data;
    gzip->avail_in = (uInt)size;
    do {
        nm_buf_reserve(writer->out, PIECE);
        gzip->next_out = writer->out->p + writer->out->n;
        gzip->avail_out = PIECE;
        deflate(gzip, flush);
        writer->out->n += PIECE - gzip->avail_out;
    } while (gzip->avail_out == 0);
    assert(gzip->avail_in == 0);
}

static void archive_meta_write(const struct archive_meta *meta, uint64_t state_bytes,
                               struct nm_buf *out)
{
    struct nm_buf peers = { 0 }, list = { 0 };

    nm_msgpack_put_array(&peers, 1); /* the old format of the configuration */
    nm_msgpack_put_str(&peers, meta->address, strlen(meta->address));
    nm_base64(&list, peers.p, peers.n, false);
    nm_buf_printf(out,
                  "{\"Version\":1,\"ID\":\"%llu-%llu-%lld\",\"Index\":%llu,\"Term\":%llu,"
                  "\"Configuration\":{\"Servers\":[{\"Suffrage\":0,\"ID\":\"%s\","
                  "\"Address\":\"%s\"}]},\"ConfigurationIndex\":1,\"Peers\":\"%s\","
                  "\"Size\":%llu}\n",
                  (unsigned long long)meta->term, (unsigned long long)meta->index,
                  (long long)(meta->time_ns / NM_MILLISECOND),
                  (unsigned long long)meta->index, (unsigned long long)meta->term,
                  meta->id, meta->address, nm_buf_cstr(&list),
                  (unsigned long long)state_bytes);
    nm_buf_done(&peers);
    nm_buf_done(&list);
}

struct archive_writer *archive_writer_new(const struct archive_meta *meta,
                                          uint64_t state_bytes, struct nm_buf *out)
{
    const struct stat file = { .st_mode = 0600,
                               .st_mtim = { .tv_sec = meta->time_ns / NM_SECOND } };
    struct archive_writer *writer = nm_alloc(sizeof *writer);
    struct nm_buf text = { 0 }, tar = { 0 };

    if (deflateInit2(&writer->gzip, Z_DEFAULT_COMPRESSION, Z_DEFLATED, GZIP_WINDOW, 8,
                     Z_DEFAULT_STRATEGY) != Z_OK)
        abort(); /* out of memory, as in nm_alloc() */
    writer->out = out;
    writer->state_digest = nm_digest_new(NM_SHA256);
    writer->state_bytes = state_bytes;
    writer->time_ns = meta->time_ns;
    archive_meta_write(meta, state_bytes, &text);
    sums_add_line(&writer->sums, "meta.json", digest_of(&text));
    nm_tar_add(&tar, "meta.json", meta->time_ns, text.p, text.n);
    nm_tar_put_header(&tar, "state.bin", "", '0', (int64_t)state_bytes, &file);
    archive_writer_compress(writer, tar.p, tar.n, Z_NO_FLUSH);
    nm_buf_done(&text);
    nm_buf_done(&tar);
    return writer;
}

void archive_writer_add(struct archive_writer *writer, const void *state, size_t size)
{
    nm_digest_add(writer->state_digest, state, size);
    for (size_t at = 0; at < size; at += PIECE)
        archive_writer_compress(writer, (const uint8_t *)state + at,
                                NM_MIN(size - at, (size_t)PIECE), Z_NO_FLUSH);
}

void archive_writer_finish(struct archive_writer *writer)
{
    static const char zeros[BLOCK];
    struct nm_buf tar = { 0 };

    archive_writer_compress(writer, zeros, tar_padding(writer->state_bytes), Z_NO_FLUSH);
    sums_add_line(&writer->sums, "state.bin", nm_take(&writer->state_digest));
    nm_tar_add(&tar, "SHA256SUMS", writer->time_ns, writer->sums.p, writer->sums.n);
    nm_tar_end(&tar);
    archive_writer_compress(writer, tar.p, tar.n, Z_FINISH);
    nm_buf_done(&tar);
}

void archive_writer_free(struct archive_writer *writer)
{
    if (!writer)
        return;
    deflateEnd(&writer->gzip);
    digest_free(writer->state_digest);
    nm_buf_done(&writer->sums);
    free(writer);
}

void state_encode(struct store *store, uint64_t index, struct state_output *output)
{
    struct fsm_snapshot *snapshot = fsm_snapshot_begin(store, index);

    while (fsm_snapshot_next(snapshot, &output->piece, PIECE) > 0)
        output->flush(output);
    output->flush(output);
    fsm_snapshot_end(snapshot);
}

struct archive_file {
    struct state_output output;
    uint64_t state_bytes;
    struct archive_writer *writer;
    struct nm_buf compressed;
    FILE *file;
};

static void archive_file_flush(struct state_output *output)
{
    struct archive_file *archive = NM_CONTAINER(output, struct archive_file, output);

    archive->state_bytes += output->piece.n;
    if (!output->only_measures) {
        archive_writer_add(archive->writer, output->piece.p, output->piece.n);
        fwrite(archive->compressed.p, 1, archive->compressed.n, archive->file);
        nm_buf_clear(&archive->compressed);
    }
    nm_buf_clear(&output->piece);
}

void archive_write_file(const struct archive_meta *meta, struct store *store,
                        state_encoder *encode, FILE *file)
{
    struct archive_file archive = {
        .output = { .flush = archive_file_flush, .only_measures = true }, .file = file
    };

    encode(store, meta->index, &archive.output);
    archive.writer = archive_writer_new(meta, archive.state_bytes, &archive.compressed);
    archive.state_bytes = 0;
    archive.output.only_measures = false;
    encode(store, meta->index, &archive.output);
    assert(archive.state_bytes == archive.writer->state_bytes);
    archive_writer_finish(archive.writer);
    fwrite(archive.compressed.p, 1, archive.compressed.n, file);
    archive_writer_free(archive.writer);
    nm_buf_done(&archive.compressed);
    nm_buf_done(&archive.output.piece);
}

/* ---- reading ----------------------------------------------------------------------- */

struct archive_reader {
    z_stream gzip;
    int gzip_result;
    uint64_t received;           /* bytes of the archive */
    struct nm_buf header;        /* the tar header that is being read */
    uint64_t remaining, padding; /* bytes until the next header */
    struct nm_buf *content; /* receives the current file; NULL: the file is ignored */
    struct nm_buf meta, sums, extended_header;
    struct nm_buf state;     /* bytes that are not decoded yet */
    struct import *import;   /* NULL unless the state has Nomad's format */
    struct nm_buf omissions; /* of the finished import */
    bool has_state, is_own_format, has_imported;
    struct nm_digest_ctx *state_digest;
    struct fsm_restore *decoder;
    /* It is reported last, because a wrong checksum is the better explanation. */
    struct nm_error decoder_error;
    uint8_t tar[PIECE];
};

struct archive_reader *archive_reader_new(struct store *to)
{
    struct archive_reader *reader = nm_alloc(sizeof *reader);

    if (inflateInit2(&reader->gzip, GZIP_WINDOW) != Z_OK)
        abort(); /* out of memory, as in nm_alloc() */
    reader->state_digest = nm_digest_new(NM_SHA256);
    reader->decoder = fsm_restore_new(to);
    fsm_restore_set_untrusted(reader->decoder);
    return reader;
}

void archive_reader_free(struct archive_reader *reader)
{
    if (!reader)
        return;
    inflateEnd(&reader->gzip);
    digest_free(reader->state_digest);
    import_free(reader->import);
    fsm_restore_abort(reader->decoder);
    nm_buf_done(&reader->header);
    nm_buf_done(&reader->meta);
    nm_buf_done(&reader->sums);
    nm_buf_done(&reader->extended_header);
    nm_buf_done(&reader->state);
    nm_buf_done(&reader->omissions);
    free(reader);
}

/* A file of 8 GiB or more has its size in the preceding extended header. */
static uint64_t tar_file_size(const struct tar_header *header, const char *extended)
{
    const char *record = strstr(extended, " size=");
    char octal[sizeof header->size + 1] = "";

    if (record)
        return strtoull(record + strlen(" size="), NULL, 10);
    memcpy(octal, header->size, sizeof header->size);
    return strtoull(octal, NULL, 8);
}

static void archive_reader_begin_file(struct archive_reader *reader)
{
    const struct tar_header *header = (const void *)reader->header.p;

    reader->remaining = tar_file_size(header, nm_buf_cstr(&reader->extended_header));
    reader->padding = tar_padding(reader->remaining);
    if (header->type == 'x')
        reader->content = &reader->extended_header;
    else if (!strncmp(header->name, "meta.json", sizeof header->name))
        reader->content = &reader->meta;
    else if (!strncmp(header->name, "state.bin", sizeof header->name))
        reader->content = &reader->state;
    else if (!strncmp(header->name, "SHA256SUMS", sizeof header->name))
        reader->content = &reader->sums;
    else
        reader->content = NULL;
    nm_buf_clear(&reader->extended_header);
    nm_buf_clear(&reader->header);
}

static void archive_reader_decode_state(struct archive_reader *reader)
{
    reader->is_own_format = true;
    fsm_restore_add(reader->decoder, reader->state.p, reader->state.n,
                    &reader->decoder_error);
    nm_buf_clear(&reader->state);
}

static void archive_reader_add_content(struct archive_reader *reader, const void *data,
                                       size_t size)
{
    if (reader->content == &reader->state) {
        nm_digest_add(reader->state_digest, data, size);
        reader->has_state = true;
        nm_buf_put(&reader->state, data, size);
        if (!reader->is_own_format && !reader->import &&
            archive_state_is_nomads(&reader->state))
            reader->import = import_new();
        if (reader->import)
            import_add(reader->import, &reader->state);
        else
            archive_reader_decode_state(reader);
    } else if (reader->content) {
        nm_buf_put(reader->content, data, NM_MIN(size, META_MAX - reader->content->n));
    }
}

static void archive_reader_add_tar(struct archive_reader *reader, const uint8_t *data,
                                   size_t size)
{
    for (size_t used; size > 0; data += used, size -= used) {
        if (reader->remaining) {
            used = NM_MIN(size, reader->remaining);
            reader->remaining -= used;
            archive_reader_add_content(reader, data, used);
        } else if (reader->padding) {
            used = NM_MIN(size, reader->padding);
            reader->padding -= used;
        } else {
            used = NM_MIN(size, BLOCK - reader->header.n);
            nm_buf_put(&reader->header, data, used);
            if (reader->header.n == BLOCK)
                archive_reader_begin_file(reader);
        }
    }
}

/* Reports why the decompression has not reached the end of the archive. */
static int archive_reader_fail(const struct archive_reader *reader,
                               struct nm_error *reterr)
{
    const char *reason = nm_s(reader->gzip.msg);

    if (reader->received == 0)
        return nm_fail(reterr, -EINVAL, DECOMPRESS "EOF");
    if (reader->received < GZIP_HEADER_BYTES)
        return nm_fail(reterr, -EINVAL, DECOMPRESS "unexpected EOF");
    if (reader->gzip_result == Z_OK)
        return nm_fail(reterr, -EINVAL, DATA "unexpected EOF");
    if (strstr(reason, "header") || strstr(reason, "compression method"))
        return nm_fail(reterr, -EINVAL, DECOMPRESS "gzip: invalid header");
    if (strstr(reason, "data check"))
        reason = "its checksum does not match";
    return nm_fail(reterr, -EINVAL, DATA "the file is damaged: %s", reason);
}

int archive_reader_add(struct archive_reader *reader, const void *data, size_t size,
                       struct nm_error *reterr)
{
    z_stream *gzip = &reader->gzip;

    reader->received += size;
    gzip->next_in = (Bytef *)(uintptr_t)data;
    /* zlib consumes the end of the archive only after it has returned all output. */
    while (size > 0 && reader->gzip_result == Z_OK) {
        uInt offered = (uInt)NM_MIN(size, (size_t)PIECE);

        gzip->avail_in = offered;
        gzip->next_out = reader->tar;
        gzip->avail_out = PIECE;
        reader->gzip_result = inflate(gzip, Z_NO_FLUSH);
        size -= offered - gzip->avail_in;
        archive_reader_add_tar(reader, reader->tar, PIECE - gzip->avail_out);
    }
    if (reader->gzip_result != Z_OK && reader->gzip_result != Z_STREAM_END)
        return archive_reader_fail(reader, reterr);
    return 0;
}

static bool sums_contain(const struct nm_buf *sums, const char *name,
                         struct nm_digest_ctx *take)
{
    _cleanup_(nm_buf_done) struct nm_buf line = { 0 };

    sums_add_line(&line, name, take);
    return memmem(sums->p, sums->n, line.p, line.n) != NULL;
}

int archive_reader_finish(struct archive_reader *reader, struct nm_buf *meta,
                          struct nm_error *reterr)
{
    if (reader->gzip_result != Z_STREAM_END)
        return archive_reader_fail(reader, reterr);
    if (reader->remaining)
        return nm_fail(reterr, -EINVAL, READ "unexpected EOF");
    if (!reader->meta.n || !reader->sums.n || !reader->has_state)
        return nm_fail(reterr, -EINVAL,
                       READ "a required file is missing from the snapshot archive");
    if (!sums_contain(&reader->sums, "meta.json", digest_of(&reader->meta)) ||
        !sums_contain(&reader->sums, "state.bin", nm_take(&reader->state_digest)))
        return nm_fail(reterr, -EINVAL,
                       READ "failed checking integrity of snapshot: hash check failed");
    if (reader->import) {
        int r;

        import_list_omissions(reader->import, &reader->omissions);
        r = import_finish(nm_take(&reader->import), &reader->state, reterr);
        if (r < 0)
            return r;
        reader->has_imported = true;
        archive_reader_decode_state(reader);
    }
    if (meta)
        nm_buf_put(meta, reader->meta.p, reader->meta.n);
    if (reader->decoder_error.code)
        *reterr = reader->decoder_error;
    return fsm_restore_end(nm_take(&reader->decoder), reterr);
}

void archive_reader_list_omissions(const struct archive_reader *reader,
                                   struct nm_buf *out)
{
    if (reader->omissions.n)
        nm_buf_put(out, reader->omissions.p, reader->omissions.n);
}

bool archive_reader_has_imported(const struct archive_reader *reader)
{
    return reader->has_imported;
}

int archive_meta_read(const struct nm_buf *text, struct nm_arena *arena,
                      struct archive_meta *ret, struct nm_error *reterr)
{
    struct nm_value *value = NULL, *conf, *servers;
    const char *id, *ms;
    int64_t time_ms = 0;

    if (nm_value_from_json(arena, (const char *)text->p, text->n, &value, reterr) < 0)
        return -EINVAL;
    id = nm_value_get_str(value, "ID", "");
    ms = strrchr(id, '-');
    if (ms)
        nm_parse_i64(ms + 1, &time_ms);
    *ret = (struct archive_meta){ .index = (uint64_t)nm_value_get_int(value, "Index", 0),
                                  .term = (uint64_t)nm_value_get_int(value, "Term", 0),
                                  .id = "",
                                  .address = "",
                                  .time_ns = time_ms * NM_MILLISECOND };
    conf = nm_value_get(value, "Configuration");
    servers = conf ? nm_value_get(conf, "Servers") : NULL;
    if (servers && servers->type == NM_LIST && servers->n) {
        ret->id = nm_value_get_str(servers->v[0], "ID", "");
        ret->address = nm_value_get_str(servers->v[0], "Address", "");
    }
    return 0;
}
