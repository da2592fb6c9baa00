/* SPDX-License-Identifier: Apache-2.0 */
/* Prints a stream of frames, which are JSON objects with base64 in Data. */
#include "cli/cli_internal.h"

static void frame_write(struct cli_frames *frames)
{
    json_error_t e;
    json_t *object = json_loadb((const char *)frames->text.p, frames->text.n, 0, &e);
    const char *data = json_text(object, "Data");
    struct nm_buf raw = { 0 };

    if (*data && nm_unbase64(&raw, data, strlen(data), false) == 0)
        frames->written += fwrite(raw.p, 1, raw.n, frames->out);
    frames->heartbeats = *data ? 0 : frames->heartbeats + 1;
    fflush(frames->out);
    nm_buf_done(&raw);
    json_decref(object);
    nm_buf_clear(&frames->text);
}

/* Splits the received stream into JSON objects. They have no separator, so this function
 * counts braces outside of strings. */
bool cli_frames_receive(const char *text, size_t length, void *arg)
{
    struct cli_frames *frames = arg;

    for (size_t i = 0; i < length; i++) {
        char ch = text[i];
        if (frames->depth || ch == '{')
            nm_buf_putc(&frames->text, ch);
        if (frames->quoted) {
            frames->quoted = frames->escaped || ch != '"';
            frames->escaped = !frames->escaped && ch == '\\';
        } else if (ch == '"') {
            frames->quoted = true;
        } else if (ch == '{') {
            frames->depth++;
        } else if (ch == '}' && --frames->depth == 0) {
            frame_write(frames);
        }
    }
    return !ferror(frames->out);
}
