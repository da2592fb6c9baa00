/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the ends of the objects in a JSON list, and parses each object separately. */
#include "json_stream.h"

static void json_stream_end_object(struct json_stream *stream)
{
    json_t *object = NULL;

    if (stream->length <= sizeof stream->text)
        object = json_loadb(stream->text, stream->length, JSON_ALLOW_NUL, NULL);
    if (object)
        stream->visit(stream->arg, object);
    json_decref(object);
    stream->length = 0;
}

static void json_stream_read_byte(struct json_stream *stream, char byte)
{
    size_t previous_depth = stream->depth;

    if (stream->is_escaped)
        stream->is_escaped = false;
    else if (byte == '"')
        stream->is_in_string = !stream->is_in_string;
    else if (stream->is_in_string)
        stream->is_escaped = byte == '\\';
    else if (byte == '[' || byte == '{')
        stream->depth++;
    else if ((byte == ']' || byte == '}') && stream->depth > 0)
        stream->depth--;
    if (previous_depth == 1 && stream->depth == 0)
        stream->is_complete = byte == ']';
    if (previous_depth < 2 && stream->depth < 2)
        return;
    if (stream->length < sizeof stream->text)
        stream->text[stream->length] = byte;
    stream->length++;
    if (stream->depth < 2)
        json_stream_end_object(stream);
}

int json_stream_write(void *ref, const void *data, size_t size)
{
    for (size_t i = 0; i < size; i++)
        json_stream_read_byte(ref, ((const char *)data)[i]);
    return 0;
}
