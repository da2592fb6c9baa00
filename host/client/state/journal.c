/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and writes the journal, the append-only file with the saved state of the client
 * (journal.h). */
#include "client/state/journal.h"

#include <fcntl.h>

#define FILE_NAME "journal"
#define SYNC_MARK ".synced"
#define FILE_HEAD 8
#define VERSION 1
#define RECORD_HEAD 12
#define BODY_MAX (86u << 20) /* a name, and a value of 64 MiB after its escaping */
#define ESCAPED_PREFIX_SIZE 3 /* bytes of record_magic that precede an inserted byte */
#define REWRITE_CHUNK (1u << 20) /* bytes that are copied at once */
#define RESERVE_SIZE (256u << 10)
#define GROWTH_SIZE (64u << 10) /* bytes that are allocated ahead of the reserve */

static const uint8_t file_magic[4] = { 'N', 'M', 'C', 'J' };
static const uint8_t record_magic[4] = { 'N', 'M', 'C', 'R' };

static void write_u32(uint8_t *data, uint32_t value)
{
    for (int i = 0; i < 4; i++)
        data[i] = (uint8_t)(value >> (8 * i));
}

static uint32_t read_u32(const uint8_t *data)
{
    return (uint32_t)data[0] | (uint32_t)data[1] << 8 | (uint32_t)data[2] << 16 |
           (uint32_t)data[3] << 24;
}

/* Returns true if journal_scan() could take a part of the value for a record. */
static bool value_resembles_record(const uint8_t *data, size_t size)
{
    const uint8_t *found;

    while (size && (found = memmem(data, size, record_magic, sizeof record_magic))) {
        size -= (size_t)(found - data) + sizeof record_magic;
        data = found + sizeof record_magic;
        if (size >= sizeof(uint32_t) && read_u32(data) <= BODY_MAX)
            return true;
    }
    return false;
}

enum value_conversion { VALUE_ESCAPE, VALUE_UNESCAPE };

static void value_convert(struct nm_buf *to, const uint8_t *data, size_t size,
                          enum value_conversion conversion)
{
    const uint8_t *end = data + size, *found;

    while (
        (found = memmem(data, (size_t)(end - data), record_magic, ESCAPED_PREFIX_SIZE))) {
        nm_buf_put(to, data, (size_t)(found - data) + ESCAPED_PREFIX_SIZE);
        data = found + ESCAPED_PREFIX_SIZE;
        if (conversion == VALUE_ESCAPE)
            nm_buf_putc(to, '-');
        else if (data < end)
            data++;
    }
    nm_buf_put(to, data, (size_t)(end - data));
}

uint32_t journal_record_encode(struct nm_buf *to, const char *name, const void *data,
                               size_t size)
{
    bool is_escaped = value_resembles_record(data, size);
    size_t name_n = strlen(name) + is_escaped, body_n, at = to->n;
    uint8_t head[RECORD_HEAD] = { 0 };

    nm_buf_put(to, head, sizeof head);
    nm_buf_putc(to, (int)name_n);
    nm_buf_put(to, name, name_n);
    if (is_escaped)
        value_convert(to, data, size, VALUE_ESCAPE);
    else
        nm_buf_put(to, data, size);
    body_n = to->n - at - RECORD_HEAD;
    assert(*name && name_n <= UINT8_MAX && body_n <= BODY_MAX);
    memcpy(to->p + at, record_magic, sizeof record_magic);
    write_u32(to->p + at + 4, (uint32_t)body_n);
    write_u32(to->p + at + 8, nm_crc32c(nm_crc32c(0, to->p + at + 4, 4),
                                        to->p + at + RECORD_HEAD, body_n));
    return (uint32_t)(RECORD_HEAD + body_n);
}

/* Returns the length of the record at the beginning of `size` bytes, or 0 if it is
 * damaged or incomplete. */
static uint32_t record_check(const uint8_t *data, size_t size)
{
    uint32_t body_n;

    if (size < RECORD_HEAD + 2 || memcmp(data, record_magic, sizeof record_magic) != 0)
        return 0;
    body_n = read_u32(data + 4);
    if (body_n < 2 || body_n > BODY_MAX || body_n > size - RECORD_HEAD ||
        data[RECORD_HEAD] == 0 || data[RECORD_HEAD] >= body_n ||
        nm_crc32c(nm_crc32c(0, data + 4, 4), data + RECORD_HEAD, body_n) !=
            read_u32(data + 8))
        return 0;
    return RECORD_HEAD + body_n;
}

/* ---- files ------------------------------------------------------------------------- */
static int file_write_all(struct nm_env *env, int fd, const void *data, size_t size,
                          uint64_t at)
{
    while (size) {
        ssize_t r = env->fs.pwrite(env, fd, data, size, at);

        if (r <= 0)
            return r < 0 ? (int)r : -EIO;
        data = (const uint8_t *)data + r;
        size -= (size_t)r;
        at += (uint64_t)r;
    }
    return 0;
}

static int file_read_all(struct nm_env *env, int fd, uint8_t *data, size_t size,
                         uint64_t at)
{
    while (size) {
        ssize_t r = env->fs.pread(env, fd, data, size, at);

        if (r <= 0)
            return r < 0 ? (int)r : -NM_ECORRUPT;
        data += r;
        size -= (size_t)r;
        at += (uint64_t)r;
    }
    return 0;
}

int journal_sync_folder(struct nm_env *env)
{
    int fd = env->fs.open(env, ".", O_RDONLY | O_DIRECTORY, 0), r;

    if (fd < 0)
        return fd;
    r = env->fs.sync(env, fd);
    env->fs.close(env, fd);
    return r;
}

/* Creates a journal file and writes its file header. Returns its descriptor. */
static int journal_create(struct nm_env *env, const char *name)
{
    int fd = env->fs.open(env, name, O_RDWR | O_CREAT | O_TRUNC, 0600), r;
    uint8_t head[FILE_HEAD];

    if (fd < 0)
        return fd;
    memcpy(head, file_magic, sizeof file_magic);
    write_u32(head + 4, VERSION);
    r = file_write_all(env, fd, head, sizeof head, 0);
    if (r < 0)
        env->fs.close(env, fd);
    return r < 0 ? r : fd;
}

/* Removes an incomplete record at the end, and with it the reserve. */
static void journal_truncate(struct journal *journal)
{
    journal->capacity = journal->size;
    if (journal->env->fs.truncate(journal->env, journal->fd, journal->size) < 0)
        journal->spoiled = true;
}

/* Allocates space for `size` further bytes, and usually for the reserve after them. */
static int journal_allocate(struct journal *journal, size_t size)
{
    uint64_t end = journal->size + size + (journal->can_use_reserve ? 0 : RESERVE_SIZE);
    int r;

    if (end <= journal->capacity)
        return 0;
    r = journal->env->fs.allocate(journal->env, journal->fd, end + GROWTH_SIZE);
    if (r == 0)
        journal->capacity = end + GROWTH_SIZE;
    return r;
}

static bool bytes_are_zero(const uint8_t *data, size_t size)
{
    return size == 0 || (data[0] == 0 && memcmp(data, data + 1, size - 1) == 0);
}

/* ---- reading ----------------------------------------------------------------------- */

static uint64_t sync_mark_get_position(const uint8_t *record, uint32_t size)
{
    uint32_t head = RECORD_HEAD + 1u + record[RECORD_HEAD];
    char text[24] = "";

    memcpy(text, record + head, NM_MIN(size - head, sizeof text - 1));
    return strtoull(text, NULL, 10);
}

/* Calls fn for each record, and updates *gap_end. Returns the offset at which the last
 * record ends. */
static uint64_t journal_scan(const uint8_t *data, size_t size, journal_record_fn *fn,
                             void *arg, uint64_t *gap_end, bool *ret_damaged)
{
    size_t at = FILE_HEAD, end = FILE_HEAD;

    while (at < size) {
        uint32_t n = record_check(data + at, size - at);
        const uint8_t *next, *body = data + at + RECORD_HEAD;
        char name[UINT8_MAX + 1];

        if (!n) { /* look for the next record */
            next =
                memmem(data + at + 1, size - at - 1, record_magic, sizeof record_magic);
            if (!next)
                break;
            at = (size_t)(next - data);
            continue;
        }
        if (at != end)
            *gap_end = at;
        snprintf(name, sizeof name, "%.*s", (int)body[0], (const char *)body + 1);
        if (!nm_streq(name, SYNC_MARK))
            fn(name, (struct journal_place){ at, n }, n == RECORD_HEAD + 1u + body[0],
               arg);
        else if (sync_mark_get_position(data + at, n) < *gap_end)
            *ret_damaged = true;
        at += n;
        end = at;
    }
    return end;
}

/* Returns false if a crash before the first sync can have left this file header. */
static bool header_is_damaged(const uint8_t *data)
{
    for (size_t i = 0; i < sizeof file_magic; i++)
        if (data[i] && data[i] != file_magic[i])
            return true;
    return false;
}

/* Reads the contents of a file, which has at least FILE_HEAD bytes. */
static int journal_load(struct journal *journal, const uint8_t *data, size_t size,
                        journal_record_fn *fn, void *arg, bool *ret_damaged)
{
    bool has_magic = memcmp(data, file_magic, sizeof file_magic) == 0;
    bool has_header = has_magic && read_u32(data + 4) == VERSION;

    if (has_magic && read_u32(data + 4) > VERSION)
        return -EPROTO;
    *ret_damaged = header_is_damaged(data);
    journal->gap_end = has_header ? 0 : FILE_HEAD;
    journal->size = journal_scan(data, size, fn, arg, &journal->gap_end, ret_damaged);
    if (!has_header && journal->size == FILE_HEAD)
        return -NM_ECORRUPT;
    journal->capacity = size;
    journal->spoiled = *ret_damaged || !has_header;
    if (!journal->spoiled && !bytes_are_zero(data + journal->size, size - journal->size))
        journal_truncate(journal);
    return 0;
}

void journal_discard(struct nm_env *env)
{
    env->fs.rename(env, FILE_NAME, FILE_NAME ".bad");
}

int journal_open(struct journal *journal, struct nm_env *env, journal_record_fn *fn,
                 void *arg, bool *ret_damaged)
{
    _cleanup_free_ uint8_t *p = NULL;
    int64_t size;
    int r;

    *ret_damaged = false;
    *journal =
        (struct journal){ .env = env, .fd = env->fs.open(env, FILE_NAME, O_RDWR, 0600) };
    if (journal->fd < 0) {
        r = journal->fd == -ENOENT ? 0 : journal->fd;
        journal->fd = -1;
        return r;
    }
    size = env->fs.size(env, journal->fd);
    r = size < 0 ? (int)size : 0;
    if (r == 0) {
        p = nm_alloc((size_t)size + 1);
        r = file_read_all(env, journal->fd, p, (size_t)size, 0);
    }
    if (r == 0 && size < FILE_HEAD)
        r = -NM_ECORRUPT;
    if (r == 0)
        r = journal_load(journal, p, (size_t)size, fn, arg, ret_damaged);
    if (r == 0)
        return 0;
    journal_close(journal);
    /* A file shorter than its header is left over from an interrupted first write, and is
     * not corrupt. */
    return size >= 0 && size < FILE_HEAD ? 0 : r;
}

void journal_close(struct journal *journal)
{
    if (journal->fd >= 0)
        journal->env->fs.close(journal->env, journal->fd);
    journal->fd = -1;
}

int journal_read(const struct journal *journal, struct journal_place at,
                 struct nm_buf *ret)
{
    _cleanup_free_ uint8_t *p = nm_alloc(at.n + 1);
    int r = file_read_all(journal->env, journal->fd, p, at.n, at.at);
    size_t head;

    if (r < 0)
        return r;
    if (record_check(p, at.n) != at.n)
        return -NM_ECORRUPT;
    head = RECORD_HEAD + 1u + p[RECORD_HEAD];
    if (p[head - 1] == '\0')
        value_convert(ret, p + head, at.n - head, VALUE_UNESCAPE);
    else
        nm_buf_put(ret, p + head, at.n - head);
    return 0;
}

/* ---- writing ----------------------------------------------------------------------- */

int journal_append(struct journal *journal, const void *data, size_t size)
{
    int r;

    if (journal->fd < 0) {
        journal->fd = journal_create(journal->env, FILE_NAME);
        journal->size = FILE_HEAD;
        journal->gap_end = 0;
        journal->name_is_durable = false;
        if (journal->fd < 0) {
            r = journal->fd;
            journal->fd = -1;
            return r;
        }
    }
    r = journal_allocate(journal, size);
    if (r < 0)
        return r;
    r = file_write_all(journal->env, journal->fd, data, size, journal->size);
    if (r == 0)
        journal->size += size;
    else
        journal_truncate(journal);
    return r;
}

static void journal_append_sync_mark(struct journal *journal)
{
    _cleanup_(nm_buf_done) struct nm_buf record = { 0 };
    _cleanup_free_ char *text = nm_asprintf("%llu", (unsigned long long)journal->gap_end);

    journal_record_encode(&record, SYNC_MARK, text, strlen(text));
    /* If this write fails, the next mark covers the same records. */
    (void)journal_append(journal, record.p, record.n);
}

int journal_sync(struct journal *journal)
{
    int r = journal->fd < 0 ? 0 : journal->env->fs.sync(journal->env, journal->fd);

    /* after a failed sync, the kernel may have dropped what was written */
    journal->spoiled = journal->spoiled || r < 0;
    if (r == 0 && journal->fd >= 0 && !journal->name_is_durable) {
        r = journal_sync_folder(journal->env);
        journal->name_is_durable = r == 0;
    }
    if (r == 0 && journal->fd >= 0)
        journal_append_sync_mark(journal);
    return r;
}

/* Copies records to a new file. */
static int journal_copy(const struct journal *from, struct journal *to,
                        struct journal_place *places, size_t n)
{
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };
    int r = 0;

    for (size_t i = 0; i < n && r == 0; i++) {
        struct journal_place *place = &places[i];

        nm_buf_reserve(&buffer, place->n);
        r = file_read_all(from->env, from->fd, buffer.p + buffer.n, place->n, place->at);
        if (r < 0 && r != -NM_ECORRUPT)
            return r;
        if (r < 0)
            memset(buffer.p + buffer.n, 0, place->n);
        r = 0;
        place->at = to->size + buffer.n;
        buffer.n += place->n;
        if (buffer.n >= REWRITE_CHUNK || i + 1 == n) {
            r = journal_append(to, buffer.p, buffer.n);
            nm_buf_clear(&buffer);
        }
    }
    return r;
}

int journal_rewrite(struct journal *journal, struct journal_place *places, size_t n)
{
    struct nm_env *env = journal->env;
    struct journal to = { .env = env,
                          .fd = journal_create(env, FILE_NAME ".new"),
                          .size = FILE_HEAD };
    int r = to.fd < 0 ? to.fd : journal_copy(journal, &to, places, n);

    if (r == 0)
        r = env->fs.sync(env, to.fd);
    if (r == 0)
        r = env->fs.rename(env, FILE_NAME ".new", FILE_NAME);
    if (r < 0) {
        journal_close(&to);
        (void)env->fs.unlink(env, FILE_NAME ".new"); /* The disk may be full. */
        return r;
    }
    *journal = to;
    return 0;
}
