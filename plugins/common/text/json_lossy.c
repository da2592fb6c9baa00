/* SPDX-License-Identifier: Apache-2.0 */
#include "common/text/json_lossy.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

/* Returns the length of the string or number with which a JSON text begins, or else 1. */
static size_t token_get_length(const char *text)
{
    size_t length = 1;

    if (*text != '"')
        return MAX(strspn(text, "0123456789+-.eE"), length);
    while (text[length] && text[length] != '"')
        length += text[length] == '\\' && text[length + 1] ? 2 : 1;
    return length + (text[length] == '"');
}

static bool token_is_huge_integer(const char *text, size_t length)
{
    char *end;

    if (*text != '-' && (*text < '0' || *text > '9'))
        return false;
    errno = 0;
    (void)strtoll(text, &end, 10);
    return errno == ERANGE && end == text + length;
}

json_t *json_parse_wide(const char *text, size_t size, size_t flags)
{
    json_error_t error;
    json_t *value = json_loadb(text, size, flags, &error);
    size_t used = 0;
    char *source, *quoted;

    if (value || json_error_code(&error) != json_error_numeric_overflow)
        return value;
    /* The functions for tokens need a null character after the text. An integer is longer
     * than its quotation marks, so `quoted` is at most twice as long. */
    source = calloc(3 * size + 1, 1);
    if (!source)
        return NULL;
    memcpy(source, text, size);
    quoted = source + size + 1;
    for (size_t at = 0, length; at < size; at += length) {
        bool is_huge;

        length = token_get_length(source + at);
        is_huge = token_is_huge_integer(source + at, length);
        if (is_huge)
            quoted[used++] = '"';
        memcpy(quoted + used, source + at, length);
        used += length;
        if (is_huge)
            quoted[used++] = '"';
    }
    value = json_loadb(quoted, used, flags, NULL);
    explicit_bzero(source, size + 1 + used); /* Responses can contain secrets. */
    free(source);
    return value;
}

json_t *json_parse_lossy(const char *text, size_t length)
{
    static const char null[] = "\\u0000", replacement[] = "\\ufffd";
    const size_t escape_length = sizeof null - 1;
    json_t *value;
    char *copy;

    if (!memmem(text, length, null, escape_length))
        return json_parse_wide(text, length, 0);
    copy = malloc(length);
    if (!copy)
        abort();
    memcpy(copy, text, length);
    for (size_t i = 0; i + escape_length <= length; i += copy[i] == '\\' ? 2 : 1)
        if (!memcmp(copy + i, null, escape_length))
            memcpy(copy + i, replacement, escape_length);
    value = json_parse_wide(copy, length, 0);
    explicit_bzero(copy, length); /* Responses can contain secrets. */
    free(copy);
    return value;
}

size_t json_estimate_memory(const char *text, size_t size)
{
    enum { OBJECT_BYTES = 240, LIST_BYTES = 128, MEMBER_BYTES = 64, ITEM_BYTES = 48 };
    bool is_in_string = false;
    size_t bytes = 0;

    for (size_t i = 0; i < size; i++) {
        if (text[i] == '"')
            is_in_string = !is_in_string;
        else if (is_in_string)
            i += text[i] == '\\';
        else if (text[i] == '{')
            bytes += OBJECT_BYTES;
        else if (text[i] == '[')
            bytes += LIST_BYTES;
        else if (text[i] == ':')
            bytes += MEMBER_BYTES;
        else if (text[i] == ',')
            bytes += ITEM_BYTES;
    }
    return bytes;
}
