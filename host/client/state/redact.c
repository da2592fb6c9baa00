/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the values of secret blocks in texts.
 *
 * Messages cut long values, so the start of a value is enough for a match. Messages also
 * escape values, sometimes twice. So the comparison decodes the escapes of URLs and of
 * quoted strings in both the value and the text.
 *
 * All values are searched. If this costs too much, the rest of the text is omitted. */
#include "client/state/redact.h"

#include <ctype.h>

#define TEXT_BYTES_MAX 4096
/* Shorter values of a secret, such as a port, also occur in ordinary messages. */
#define SECRET_BYTES_MIN 8
/* Compared bytes and searched tasks for one text. A job chooses the output of its
 * checks, and can cause 500 searches in a second. */
#define SEARCH_STEPS_MAX (1 << 16)
#define TEXT_END (-1)

struct secret_entry {
    uint32_t key; /* the first four decoded bytes */
    const char *value;
};

/* The values of one task, sorted by key. The arena of the values contains this struct. */
struct secret_index {
    struct secret_entry *entries;
    size_t count;
};

/* ---- decoding ---------------------------------------------------------------------- */

/* Reads two hexadecimal digits into *ret. Returns false and reads nothing otherwise. */
static bool text_read_hex(const char **text, int *ret)
{
    const char *at = *text;

    if (!isxdigit((unsigned char)at[0]) || !isxdigit((unsigned char)at[1]))
        return false;
    *ret = nm_hex_digit_value(at[0]) << 4 | nm_hex_digit_value(at[1]);
    *text += 2;
    return true;
}

/* Returns the next byte without the escapes of URLs, or TEXT_END. */
static int text_read_url_byte(const char **text)
{
    int byte = (unsigned char)**text;

    if (!byte)
        return TEXT_END;
    ++*text;
    while (byte == '%' && text_read_hex(text, &byte))
        continue;
    return byte;
}

/* Returns the byte for a backslash and `letter`, and reads the digits that follow. */
static int text_read_escape(const char **text, int letter)
{
    static const char letters[] = "abfnrtv", controls[] = "\a\b\f\n\r\t\v";
    const char *found = letter > 0 ? strchr(letters, letter) : NULL;
    const char *digits = letter == 'u' && nm_has_prefix(*text, "00") ? *text + 2 : *text;
    int byte;

    if (found)
        return controls[found - letters];
    if ((letter != 'x' && digits == *text) || !text_read_hex(&digits, &byte))
        return letter;
    *text = digits;
    return byte;
}

/* Returns the next decoded byte, or TEXT_END. The result is the same for a text and for
 * its escaped forms: several backslashes count as one, and "+" counts as a space. */
static int text_read_byte(const char **text)
{
    int byte = text_read_url_byte(text);

    if (byte == '\\') {
        while (byte == '\\')
            byte = text_read_url_byte(text);
        byte = text_read_escape(text, byte);
    }
    return byte == '+' ? ' ' : byte;
}

static uint32_t text_read_key(const char **text)
{
    uint32_t key = 0;

    for (size_t i = 0; i < sizeof key; i++)
        key = key << 8 | (uint8_t)text_read_byte(text);
    return key;
}

/* ---- values of a task -------------------------------------------------------------- */

static int secret_entry_compare(const void *left_item, const void *right_item)
{
    const struct secret_entry *left = left_item, *right = right_item;

    return (left->key > right->key) - (left->key < right->key);
}

void task_set_secrets(struct task_runner *task, struct nm_arena *arena,
                      const nomad_map *secrets)
{
    struct secret_index *index = NM_GET(arena, struct secret_index);

    index->entries = NM_GET_N(arena, secrets->n + 1, struct secret_entry);
    for (uint32_t i = 0; i < secrets->n; i++) {
        const char *value = secrets->v[i], *rest = value;

        if (strnlen(value, SECRET_BYTES_MIN) == SECRET_BYTES_MIN)
            index->entries[index->count++] =
                (struct secret_entry){ text_read_key(&rest), value };
    }
    qsort(index->entries, index->count, sizeof *index->entries, secret_entry_compare);
    nm_arena_free(task->secrets_arena);
    task->secrets_arena = arena;
    task->secrets = *secrets;
    task->secret_index = index;
}

/* Returns the position of the first entry whose key is not less than `key`. */
static size_t secret_index_find(const struct secret_index *index, uint32_t key)
{
    size_t low = 0, high = index->count;

    while (low < high) {
        size_t middle = low + (high - low) / 2;

        if (index->entries[middle].key < key)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

/* ---- search ------------------------------------------------------------------------ */

/* Returns the length of the start of `text` that reveals the value, or 0. */
static size_t secret_match(const char *value, const char *text, int64_t *steps_left)
{
    const char *in_value = value, *in_text = text;
    size_t value_length = 0, text_length = 0;
    int byte;

    while ((byte = text_read_byte(&in_value)) != TEXT_END &&
           byte == text_read_byte(&in_text)) {
        value_length = (size_t)(in_value - value);
        text_length = (size_t)(in_text - text);
    }
    *steps_left -= (in_value - value) + (in_text - text);
    return byte == TEXT_END || value_length >= SECRET_BYTES_MIN ? text_length : 0;
}

/* Returns the length of the longest secret at the start of `text`, or 0. The result is
 * incomplete if no steps are left. */
static size_t alloc_match_secret(const struct alloc_runner *alloc, const char *text,
                                 int64_t *steps_left)
{
    const char *rest = text;
    uint32_t key = text_read_key(&rest);
    size_t longest = 0;

    *steps_left -= rest - text;
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        const struct secret_index *index = alloc->tasks[i]->secret_index;

        if (!index)
            continue;
        --*steps_left;
        for (size_t k = secret_index_find(index, key);
             k < index->count && index->entries[k].key == key && *steps_left > 0; k++) {
            size_t length = secret_match(index->entries[k].value, text, steps_left);

            longest = NM_MAX(longest, length);
        }
    }
    return longest;
}

static bool alloc_has_secrets(const struct alloc_runner *alloc)
{
    for (size_t i = 0; i < alloc->tasks_n; i++)
        if (alloc->tasks[i]->secrets.n)
            return true;
    return false;
}

const char *alloc_redact(const struct alloc_runner *alloc, const char *text,
                         struct nm_arena *arena)
{
    _cleanup_(nm_buf_done) struct nm_buf clean = { 0 };
    bool has_secrets = alloc_has_secrets(alloc);
    int64_t steps_left = SEARCH_STEPS_MAX;
    size_t at, secret_end = 0;

    if (nm_empty(text))
        return text ? "" : NULL;
    /* The search continues inside a match, because another secret can begin there. */
    for (at = 0; text[at] && at < TEXT_BYTES_MAX; at++) {
        size_t length =
            has_secrets ? alloc_match_secret(alloc, text + at, &steps_left) : 0;

        if (at >= secret_end && length)
            nm_buf_puts(&clean, "[redacted]");
        if (steps_left <= 0)
            break;
        if (length)
            secret_end = NM_MAX(secret_end, at + length);
        if (at >= secret_end)
            nm_buf_putc(&clean, text[at]);
    }
    if (!text[at])
        return nm_arena_str(arena, nm_buf_cstr(&clean));
    for (; at > secret_end && (text[at] & 0xc0) == 0x80; at--)
        clean.n--; /* The text must not end inside a UTF-8 sequence. */
    return nm_arena_printf(arena, "%s...", nm_buf_cstr(&clean));
}

void task_log_at(enum nm_log_level level, const char *file, int line,
                 const struct task_runner *task, const char *message, const char *reason)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    nm_log(level, file, line, CLIENT_LOG, message, "alloc_id", task->alloc->id, "task",
           task->task->name, "reason", alloc_redact(task->alloc, nm_s(reason), arena),
           NULL);
}
