/* SPDX-License-Identifier: Apache-2.0 */
#include "protobuf.h"

#include <stdlib.h>
#include <string.h>

enum { VARINT, FIXED64, BYTES };

void protobuf_free(struct protobuf *b)
{
    free(b->p);
    *b = (struct protobuf){ 0 };
}

static bool buffer_reserve(struct protobuf *b, size_t more)
{
    size_t cap = b->cap ? b->cap : 4096;
    char *p;

    while (cap < b->n + more)
        cap *= 2;
    if (cap > b->cap && !b->failed) {
        p = realloc(b->p, cap);
        b->failed = !p;
        if (p) {
            b->p = p;
            b->cap = cap;
        }
    }
    return !b->failed;
}

static void buffer_append(struct protobuf *b, const void *p, size_t n)
{
    if (n && buffer_reserve(b, n)) {
        memcpy(b->p + b->n, p, n);
        b->n += n;
    }
}

/* Encodes v as a varint. Returns the length, at most 10 bytes. */
static size_t number_encode(uint64_t v, char *to)
{
    size_t n = 0;

    for (; v > 0x7f; v >>= 7)
        to[n++] = (char)((v & 0x7f) | 0x80);
    to[n++] = (char)v;
    return n;
}

static void buffer_append_number(struct protobuf *b, uint64_t v)
{
    char text[10];

    buffer_append(b, text, number_encode(v, text));
}

void protobuf_varint(struct protobuf *b, uint32_t field, uint64_t v)
{
    buffer_append_number(b, field << 3 | VARINT);
    buffer_append_number(b, v);
}

void protobuf_fixed64(struct protobuf *b, uint32_t field, uint64_t v)
{
    unsigned char text[8];

    for (int i = 0; i < 8; i++)
        text[i] = (unsigned char)(v >> (8 * i));
    buffer_append_number(b, field << 3 | FIXED64);
    buffer_append(b, text, sizeof text);
}

void protobuf_double(struct protobuf *b, uint32_t field, double v)
{
    uint64_t bits;

    memcpy(&bits, &v, sizeof bits);
    protobuf_fixed64(b, field, bits);
}

void protobuf_string(struct protobuf *b, uint32_t field, const char *s)
{
    size_t n = strlen(s);

    buffer_append_number(b, field << 3 | BYTES);
    buffer_append_number(b, n);
    buffer_append(b, s, n);
}

size_t protobuf_begin(struct protobuf *b, uint32_t field)
{
    buffer_append_number(b, field << 3 | BYTES);
    return b->n;
}

void protobuf_end(struct protobuf *b, size_t start)
{
    char text[10];
    size_t n = number_encode(b->n - start, text);

    if (!buffer_reserve(b, n))
        return;
    memmove(b->p + start + n, b->p + start, b->n - start);
    memcpy(b->p + start, text, n);
    b->n += n;
}

/* ---- reading ----------------------------------------------------------------------- */
static bool number_read(const char **p, const char *end, uint64_t *ret)
{
    *ret = 0;
    for (int shift = 0; *p < end && shift < 64; shift += 7) {
        unsigned char c = (unsigned char)*(*p)++;

        *ret |= (uint64_t)(c & 0x7f) << shift;
        if (!(c & 0x80))
            return true;
    }
    return false;
}

bool protobuf_next(const char **p, const char *end, struct protobuf_field *ret)
{
    uint64_t tag, n;

    *ret = (struct protobuf_field){ 0 };
    if (*p >= end || !number_read(p, end, &tag))
        return false;
    ret->number = (uint32_t)(tag >> 3);
    if ((tag & 7) == VARINT)
        return number_read(p, end, &ret->value);
    if ((tag & 7) == BYTES) {
        if (!number_read(p, end, &n) || n > (uint64_t)(end - *p))
            return false;
        ret->p = *p;
        ret->n = (size_t)n;
        *p += n;
        return true;
    }
    n = (tag & 7) == FIXED64 ? 8 : 4;
    if ((uint64_t)(end - *p) < n)
        return false;
    *p += n;
    return true;
}
