/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the head and the body of HTTP messages (message.h). */
#include "message.h"

uint64_t message_get_number(struct message *m, const char *name)
{
    const char *header = strstr(nm_buf_cstr(&m->head), name);

    return header ? strtoull(header + strlen(name), NULL, 10) : 0;
}

static bool message_read_head(struct message *m, struct nm_buf *in)
{
    const uint8_t *end = in->n ? memmem(in->p, in->n, "\r\n\r\n", 4) : NULL;

    if (!end)
        return false;
    nm_buf_clear(&m->head);
    nm_buf_clear(&m->body);
    nm_buf_put(&m->head, in->p, (size_t)(end + 4 - in->p));
    nm_buf_drop(in, m->head.n);
    m->length = message_get_number(m, "Content-Length:");
    m->is_chunked = strstr(nm_buf_cstr(&m->head), "Transfer-Encoding: chunked") != NULL;
    m->is_endless = nm_has_prefix(nm_buf_cstr(&m->head), "HTTP/") && !m->is_chunked &&
                    !strstr(nm_buf_cstr(&m->head), "Content-Length:");
    return true;
}

/* Appends the complete chunks of the input to the body. Returns true after the last. */
static bool message_read_chunks(struct message *m, struct nm_buf *in)
{
    size_t offset = 0;
    bool is_last = false;

    while (!is_last && offset < in->n) {
        const uint8_t *line_end = memchr(in->p + offset, '\n', in->n - offset);
        size_t size, start;

        if (!line_end)
            break;
        size = strtoul((const char *)in->p + offset, NULL, 16);
        start = (size_t)(line_end + 1 - in->p);
        if (in->n - start < size + 2)
            break;
        nm_buf_put(&m->body, in->p + start, size);
        offset = start + size + 2;
        is_last = size == 0;
    }
    nm_buf_drop(in, offset);
    return is_last;
}

bool message_read(struct message *m, struct nm_buf *in)
{
    if (!m->has_head && !message_read_head(m, in))
        return false;
    m->has_head = true;
    if (m->is_endless) {
        nm_buf_put(&m->body, in->p, in->n);
        nm_buf_clear(in);
        return false;
    }
    if (m->is_chunked ? !message_read_chunks(m, in) : in->n < m->length)
        return false;
    nm_buf_put(&m->body, in->p, m->length);
    nm_buf_drop(in, m->length);
    m->has_head = false;
    return true;
}
