/* SPDX-License-Identifier: Apache-2.0 */
/* Reads a JSON list of objects while it arrives, with a fixed amount of memory. */
#ifndef CONSUL_JSON_STREAM_H
#define CONSUL_JSON_STREAM_H

#include <jansson.h>

/* Longer objects are skipped, and so are invalid ones. */
#define JSON_STREAM_OBJECT_MAX (64 << 10)

typedef void json_stream_visit(const void *arg, const json_t *object);

/* The caller sets `visit` and `arg`, and initializes the rest with zeros. */
struct json_stream {
    json_stream_visit *visit;
    const void *arg;
    bool is_complete; /* the end of the list has arrived */
    bool is_in_string, is_escaped;
    size_t depth;  /* open lists and objects */
    size_t length; /* of the current object; can exceed the size of `text` */
    char text[JSON_STREAM_OBJECT_MAX];
};

/* Reads the next piece, as nomad_http_request.write. Returns 0. */
int json_stream_write(void *ref, const void *data, size_t size);

#endif
