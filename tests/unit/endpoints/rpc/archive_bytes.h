/* SPDX-License-Identifier: Apache-2.0 */
/* Calls server_archive() with archives that are in memory. */
#ifndef TESTS_ARCHIVE_BYTES_H
#define TESTS_ARCHIVE_BYTES_H

#include "server/server.h"

static int bytes_deliver(void *input, nm_byte_sink *sink, void *sink_arg,
                         struct nm_error *reterr)
{
    const nm_bytes *bytes = input;
    const size_t piece = 1000;

    (void)reterr;
    for (size_t at = 0; at < bytes->n; at += piece)
        if (!sink((const char *)bytes->p + at, NM_MIN(piece, bytes->n - at), sink_arg))
            break;
    return 0;
}

/* `out` receives the new archive if there is one, and otherwise the text. */
static int archive_use(const void *archive, size_t size, enum server_archive_use use,
                       const char *filter, struct nm_buf *out, struct nm_error *reterr)
{
    nm_bytes bytes = { (uint32_t)size, (void *)(uintptr_t)archive };
    const struct nm_byte_source source = { bytes_deliver, &bytes };
    _cleanup_free_ char *converted = NULL;
    size_t converted_size = 0;
    FILE *file = open_memstream(&converted, &converted_size);
    int result = server_archive(&source, use, filter, file, out, reterr);

    fclose(file);
    if (converted_size) {
        nm_buf_clear(out);
        nm_buf_put(out, converted, converted_size);
    }
    return result;
}

#endif
