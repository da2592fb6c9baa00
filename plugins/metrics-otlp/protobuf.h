/* SPDX-License-Identifier: Apache-2.0 */
/* Writes messages in the binary format of Protocol Buffers. The content of a nested
 * message is written first; protobuf_end() inserts its length. */
#ifndef OTLP_PROTOBUF_H
#define OTLP_PROTOBUF_H

#include <stddef.h>
#include <stdint.h>

/* An output buffer; a zeroed struct is empty. If memory is exhausted, `failed` is set and
 * nothing more is written. */
struct protobuf {
    char *p;
    size_t n, cap;
    bool failed;
};
void protobuf_free(struct protobuf *protobuf);

void protobuf_varint(struct protobuf *protobuf, uint32_t field, uint64_t value);
void protobuf_fixed64(struct protobuf *protobuf, uint32_t field, uint64_t value);
void protobuf_double(struct protobuf *protobuf, uint32_t field, double value);
void protobuf_string(struct protobuf *protobuf, uint32_t field, const char *text);
/* Begins a nested message. Returns the position that protobuf_end() needs. */
size_t protobuf_begin(struct protobuf *protobuf, uint32_t field);
void protobuf_end(struct protobuf *protobuf, size_t start);

/* Reads the next field: its number, and the value of a varint or the text of a string or
 * message. Returns false at the end, or if the rest is invalid. */
struct protobuf_field {
    uint32_t number;
    uint64_t value;
    const char *p;
    size_t n;
};
bool protobuf_next(const char **p, const char *end, struct protobuf_field *ret);

#endif
