/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes the task specification that is passed to nomad-executor (spec.h).
 * spec.tbl.h lists its members. */
#include "executor/spec.h"

static const char magic[] = "nomad-executor spec 1\n";

enum kind { TEXT, LIST, MAP, MOUNTS, DEVICES, BYTES, INT, BOOL };
struct spec_row {
    const char *key;
    enum kind kind;
    size_t offset;
};
static const struct spec_row rows[] = {
#define R(kind, member) { #member, kind, offsetof(struct exec_spec, member) },
#include "executor/spec.tbl.h"
#undef R
};
#define ROWS NM_COUNT(rows)

/* ---- encoding ---------------------------------------------------------------------- */
static void spec_put_record(struct nm_buf *out, const char *key, const void *data,
                            size_t size)
{
    size_t k = strlen(key);
    uint8_t head[2] = { (uint8_t)k, (uint8_t)(k >> 8) };
    uint8_t len[4] = { (uint8_t)size, (uint8_t)(size >> 8), (uint8_t)(size >> 16),
                       (uint8_t)(size >> 24) };

    nm_buf_put(out, head, 2);
    nm_buf_put(out, key, k);
    nm_buf_put(out, len, 4);
    nm_buf_put(out, data, size);
}

/* Writes several strings as one value, each with its terminator. */
static void spec_put_strings(struct nm_buf *out, const char *key, const char *const *v,
                             size_t count)
{
    struct nm_buf buffer = { 0 };

    for (size_t i = 0; i < count; i++)
        nm_buf_put(&buffer, nm_s(v[i]), strlen(nm_s(v[i])) + 1);
    spec_put_record(out, key, buffer.p, buffer.n);
    nm_buf_done(&buffer);
}

static void spec_put_int(struct nm_buf *out, const char *key, int64_t value)
{
    char text[24];
    int n = snprintf(text, sizeof text, "%lld", (long long)value);

    spec_put_record(out, key, text, (size_t)n);
}

static void spec_put_blocks(struct nm_buf *out, const struct spec_row *row,
                            const nomad_blocks *b)
{
    for (uint32_t i = 0; i < b->n; i++) {
        if (row->kind == MOUNTS) {
            const struct nomad_mount *mount = b->v[i];
            const char *v[] = { mount->host_path, mount->task_path,
                                mount->readonly ? "1" : "0", mount->propagation };

            spec_put_strings(out, row->key, v, 4);
        } else {
            const struct nomad_device_file *file = b->v[i];
            const char *v[] = { file->host_path, file->task_path, file->permissions };

            spec_put_strings(out, row->key, v, 3);
        }
    }
}

static void spec_put_row(struct nm_buf *out, const struct spec_row *row,
                         const struct exec_spec *spec)
{
    const void *p = (const char *)spec + row->offset;

    switch (row->kind) {
    case TEXT: {
        const char *text = *(const char *const *)p;

        if (!nm_empty(text))
            spec_put_record(out, row->key, text, strlen(text));
        break;
    }
    case LIST: {
        const nomad_strings *strings = p;

        for (uint32_t i = 0; i < strings->n; i++)
            spec_put_record(out, row->key, nm_s(strings->v[i]),
                            strlen(nm_s(strings->v[i])));
        break;
    }
    case MAP: {
        const nomad_map *map = p;

        for (uint32_t i = 0; i < map->n; i++)
            spec_put_strings(out, row->key, (const char *const[]){ map->k[i], map->v[i] },
                             2);
        break;
    }
    case MOUNTS:
    case DEVICES:
        spec_put_blocks(out, row, p);
        break;
    case BYTES:
        if (spec->seccomp_n)
            spec_put_record(out, row->key, spec->seccomp, spec->seccomp_n);
        break;
    case INT:
        if (*(const int64_t *)p)
            spec_put_int(out, row->key, *(const int64_t *)p);
        break;
    case BOOL:
        if (*(const bool *)p)
            spec_put_int(out, row->key, 1);
        break;
    }
}

void exec_spec_encode(const struct exec_spec *spec, struct nm_buf *out)
{
    nm_buf_puts(out, magic);
    for (size_t i = 0; i < ROWS; i++)
        spec_put_row(out, &rows[i], spec);
}

/* ---- decoding ---------------------------------------------------------------------- */
struct spec_reader {
    const uint8_t *p, *end;
    struct nm_arena *arena;
};
struct spec_record {
    const struct spec_row *row;
    const char *p;
    size_t n;
};

/* Reads a record. Returns 1 if *ret is set, 0 at the end, or a negative error. */
static int spec_next_record(struct spec_reader *reader, struct spec_record *ret,
                            struct nm_error *reterr)
{
    const char *key;
    size_t k, n;

    if (reader->p == reader->end)
        return 0;
    if (reader->end - reader->p < 2)
        return nm_fail(reterr, -EINVAL, "the task specification is truncated");
    k = reader->p[0] | (size_t)reader->p[1] << 8;
    if ((size_t)(reader->end - reader->p) < 2 + k + 4)
        return nm_fail(reterr, -EINVAL, "the task specification is truncated");
    key = (const char *)reader->p + 2;
    reader->p += 2 + k;
    n = reader->p[0] | (size_t)reader->p[1] << 8 | (size_t)reader->p[2] << 16 |
        (size_t)reader->p[3] << 24;
    reader->p += 4;
    if ((size_t)(reader->end - reader->p) < n)
        return nm_fail(reterr, -EINVAL, "the task specification is truncated");
    ret->p = (const char *)reader->p;
    ret->n = n;
    reader->p += n;
    for (size_t i = 0; i < ROWS; i++) {
        ret->row = &rows[i];
        if (strlen(rows[i].key) == k && !memcmp(rows[i].key, key, k))
            return 1;
    }
    return nm_fail(reterr, -EINVAL, "the task specification has an unknown key '%.*s'",
                   (int)NM_MIN(k, 60u), key);
}

/* Reads a value that consists of exactly `count` strings. */
static int record_read_strings(struct spec_reader *reader, const struct spec_record *rec,
                               const char **v, size_t count)
{
    const char *p = rec->p, *end = rec->p + rec->n;

    for (size_t i = 0; i < count; i++) {
        const char *nul = p < end ? memchr(p, 0, (size_t)(end - p)) : NULL;

        if (!nul)
            return -EINVAL;
        v[i] = nm_arena_strn(reader->arena, p, (size_t)(nul - p));
        p = nul + 1;
    }
    return p == end ? 0 : -EINVAL;
}

static void *record_read_block(struct spec_reader *reader, const struct spec_record *rec)
{
    const char *v[4];

    if (rec->row->kind == MOUNTS) {
        struct nomad_mount *mount = NM_GET(reader->arena, struct nomad_mount);

        if (record_read_strings(reader, rec, v, 4) < 0)
            return NULL;
        *mount =
            (struct nomad_mount){ sizeof *mount, v[0], v[1], v[2][0] == '1', v[3], "" };
        return mount;
    }
    struct nomad_device_file *file = NM_GET(reader->arena, struct nomad_device_file);

    if (record_read_strings(reader, rec, v, 3) < 0)
        return NULL;
    *file = (struct nomad_device_file){ sizeof *file, v[0], v[1], v[2] };
    return file;
}

/* Stores a record in its member. Lists were allocated by spec_allocate_lists(). */
static int spec_read_record(struct spec_reader *reader, const struct spec_record *rec,
                            struct exec_spec *spec)
{
    void *p = (char *)spec + rec->row->offset;
    const char *text = NULL;
    int64_t v;

    if (rec->row->kind == TEXT || rec->row->kind == LIST || rec->row->kind >= INT) {
        if (memchr(rec->p, 0, rec->n))
            return -EINVAL;
        text = nm_arena_strn(reader->arena, rec->p, rec->n);
    }
    switch (rec->row->kind) {
    case TEXT:
        *(const char **)p = text;
        return 0;
    case LIST: {
        nomad_strings *strings = p;

        strings->v[strings->n++] = text;
        return 0;
    }
    case MAP: {
        nomad_map *map = p;
        const char *kv[2];

        if (record_read_strings(reader, rec, kv, 2) < 0)
            return -EINVAL;
        map->k[map->n] = kv[0];
        map->v[map->n++] = kv[1];
        return 0;
    }
    case MOUNTS:
    case DEVICES: {
        nomad_blocks *b = p;

        b->v[b->n] = record_read_block(reader, rec);
        return b->v[b->n++] ? 0 : -EINVAL;
    }
    case BYTES:
        spec->seccomp = nm_arena_mem(reader->arena, rec->p, rec->n);
        spec->seccomp_n = rec->n;
        return 0;
    case INT:
        return nm_parse_i64(text, p);
    case BOOL:
        if (nm_parse_i64(text, &v) < 0)
            return -EINVAL;
        *(bool *)p = v != 0;
        return 0;
    }
    return -EINVAL;
}

/* Allocates lists for the counted number of elements. Sets texts to "", because records
 * can be missing. */
static void spec_allocate_lists(struct nm_arena *arena, struct exec_spec *spec,
                                const size_t *counts)
{
    for (size_t i = 0; i < ROWS; i++) {
        void *p = (char *)spec + rows[i].offset;

        if (rows[i].kind == TEXT) {
            *(const char **)p = "";
        } else if (rows[i].kind == LIST) {
            ((nomad_strings *)p)->v = NM_GET_N(arena, counts[i] + 1, const char *);
        } else if (rows[i].kind == MAP) {
            ((nomad_map *)p)->k = NM_GET_N(arena, counts[i] + 1, const char *);
            ((nomad_map *)p)->v = NM_GET_N(arena, counts[i] + 1, const char *);
        } else if (rows[i].kind == MOUNTS || rows[i].kind == DEVICES) {
            ((nomad_blocks *)p)->v = NM_GET_N(arena, counts[i] + 1, void *);
        }
    }
}

int exec_spec_decode(const void *data, size_t size, struct nm_arena *arena,
                     struct exec_spec *ret, struct nm_error *reterr)
{
    struct spec_reader first = { data, (const uint8_t *)data + size, arena }, second;
    size_t counts[ROWS] = { 0 };
    struct exec_spec spec = { 0 };
    struct spec_record rec;
    int r;

    if (size > EXEC_SPEC_BYTES_MAX)
        return nm_fail(reterr, -E2BIG,
                       "the task specification has more than %u bytes: use fewer or "
                       "shorter arguments and variables",
                       EXEC_SPEC_BYTES_MAX);
    if (size < sizeof magic - 1 || memcmp(data, magic, sizeof magic - 1) != 0)
        return nm_fail(reterr, -EINVAL, "the task specification has an invalid header");
    first.p += sizeof magic - 1;
    second = first;
    while ((r = spec_next_record(&first, &rec, reterr)) > 0)
        if (++counts[rec.row - rows] > EXEC_SPEC_ITEMS_MAX)
            return nm_fail(reterr, -E2BIG,
                           "the task specification has too many items in '%s'",
                           rec.row->key);
    if (r < 0)
        return r;
    spec_allocate_lists(arena, &spec, counts);
    while (spec_next_record(&second, &rec, reterr) > 0)
        if (spec_read_record(&second, &rec, &spec) < 0)
            return nm_fail(reterr, -EINVAL, "the task specification's '%s' is malformed",
                           rec.row->key);
    if (nm_empty(spec.command))
        return nm_fail(reterr, -EINVAL, "the task specification contains no command");
    *ret = spec;
    return 0;
}
