/* SPDX-License-Identifier: Apache-2.0 */
/* Searches for device files in the tar stream that an engine exports. */
#ifndef DEVICE_SEARCH_H
#define DEVICE_SEARCH_H

#include <stddef.h>
#include <stdint.h>

#define TAR_BLOCK_SIZE 512
/* This limit keeps all paths far below PATH_MAX, so that the export can reach them. */
#define TAR_EXTENSION_MAX 3072

enum search_result {
    SEARCH_INCOMPLETE,
    SEARCH_CLEAN,
    SEARCH_DEVICE,    /* `buffer` begins with the name, which has at most 100 bytes */
    SEARCH_LONG_PATH, /* an extended header exceeds TAR_EXTENSION_MAX */
    SEARCH_MALFORMED,
};

/* Initialize all members with zero. */
struct device_search {
    enum search_result result;
    char buffer[TAR_EXTENSION_MAX + 1];
    size_t filled;
    size_t extension_size; /* not 0 while `buffer` receives an extended header */
    uint64_t next_size;    /* of the next file, if an extended header has set it */
    uint64_t skip_size;    /* bytes before the next header */
};

/* Reads the next piece of the stream. Ignores it if the result is already known. */
void device_search_read(struct device_search *search, const char *data, size_t size);

#endif
