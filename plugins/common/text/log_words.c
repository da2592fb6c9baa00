/* SPDX-License-Identifier: Apache-2.0 */
#include "common/text/log_words.h"
#include "common/text/text.h"

#include <stdlib.h>
#include <string.h>

static const struct {
    const char *name;
    size_t offset;
} rows[] = {
#define F(name, member)                                                                  \
    {                                                                                    \
        name, offsetof(struct nomad_log_source, member)                                  \
    }
    F("namespace", ns),   F("job", job_id),        F("group", group),
    F("task", task),      F("alloc_id", alloc_id), F("alloc_name", alloc_name),
    F("node", node_name), F("node_id", node_id),   F("datacenter", datacenter),
    F("region", region),
#undef F
};

const char *const log_facts[] = {
    "namespace", "job",     "group",      "task",   "alloc_id", "alloc_name",
    "node",      "node_id", "datacenter", "region", NULL,
};

const char *log_fact(const struct nomad_log_source *source, const char *name)
{
    const char *value;

    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++)
        if (!strcmp(rows[i].name, name)) {
            memcpy(&value, (const char *)source + rows[i].offset, sizeof value);
            return value ? value : "";
        }
    if (strncmp(name, "meta.", 5) != 0)
        return NULL;
    return text_map_get(&source->meta, name + 5);
}

const char *log_stream(const struct nomad_log_line *line)
{
    return line->stream == NOMAD_STDERR ? "stderr" : "stdout";
}

size_t log_piece_length(const char *text, size_t length, size_t max)
{
    size_t k = max;

    if (length <= max)
        return length;
    while (k > max - 4 && ((unsigned char)text[k] & 0xc0) == 0x80)
        k--;
    return k;
}

/* Returns the length of the UTF-8 character at p, or 0 if it is invalid (RFC 3629,
 * section 4). */
static size_t utf8_length(const unsigned char *p, size_t size)
{
    size_t k = p[0] < 0x80   ? 1
               : p[0] < 0xc2 ? 0
               : p[0] < 0xe0 ? 2
               : p[0] < 0xf0 ? 3
               : p[0] < 0xf5 ? 4
                             : 0;

    if (k > size)
        return 0;
    for (size_t i = 1; i < k; i++)
        if ((p[i] & 0xc0) != 0x80)
            return 0;
    if ((p[0] == 0xe0 && p[1] < 0xa0) || (p[0] == 0xed && p[1] > 0x9f) ||
        (p[0] == 0xf0 && p[1] < 0x90) || (p[0] == 0xf4 && p[1] > 0x8f))
        return 0;
    return k;
}

json_t *log_text(const char *text, size_t length)
{
    json_t *value = json_stringn(text, length);
    char *clean, *to;

    if (value)
        return value;
    clean = to = malloc(3 * length + 1);
    if (!clean)
        return json_string("");
    for (size_t i = 0, k; i < length; i += k ? k : 1) {
        k = utf8_length((const unsigned char *)text + i, length - i);
        memcpy(to, k ? text + i : "\xef\xbf\xbd", k ? k : 3);
        to += k ? k : 3;
    }
    value = json_stringn(clean, (size_t)(to - clean));
    free(clean);
    return value;
}
