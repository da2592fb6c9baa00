/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the headers of the formats "ustar" and "pax" (POSIX, utility pax), and the
 * extensions of GNU tar for long names and large numbers. */
#include "device_search.h"

#include <stdlib.h>
#include <string.h>
#include <tar.h>

#include "common/engine/standard_devices.h"

enum { SIZE_OFFSET = 124, TYPE_OFFSET = 156, MAJOR_OFFSET = 329, MINOR_OFFSET = 337 };

static uint64_t tar_parse_number(const char *field, size_t length)
{
    char text[16] = "";
    uint64_t number = 0;

    if (!(*field & 0x80))
        return strtoull(memcpy(text, field, length), NULL, 8);
    for (size_t i = 1; i < length; i++)
        number = number << 8 | (uint8_t)field[i];
    return number;
}

static uint64_t tar_get_padding(uint64_t size)
{
    return -size % TAR_BLOCK_SIZE;
}

/* Reads records of the form "LENGTH KEY=VALUE\n". A value can contain any byte. */
static enum search_result search_parse_extension(struct device_search *search)
{
    size_t size = search->extension_size, length;

    search->buffer[size] = '\0';
    for (size_t offset = 0; offset < size; offset += length) {
        char *key;

        length = strtoul(search->buffer + offset, &key, 10);
        if (!length || length > size - offset)
            return SEARCH_MALFORMED;
        if (!strncmp(key, " size=", 6))
            search->next_size = strtoull(key + 6, NULL, 10);
    }
    search->skip_size = tar_get_padding(size);
    search->extension_size = 0;
    return SEARCH_INCOMPLETE;
}

static enum search_result search_parse_header(struct device_search *search)
{
    static const char end[TAR_BLOCK_SIZE];
    const char *header = search->buffer;
    uint64_t size = search->next_size;

    if (!memcmp(header, end, sizeof end))
        return SEARCH_CLEAN;
    if (!size)
        size = tar_parse_number(header + SIZE_OFFSET, 12);
    search->next_size = 0;
    switch (header[TYPE_OFFSET]) {
    case BLKTYPE:
        return SEARCH_DEVICE;
    case CHRTYPE:
        if (device_is_standard(tar_parse_number(header + MAJOR_OFFSET, 8),
                               tar_parse_number(header + MINOR_OFFSET, 8)))
            return SEARCH_INCOMPLETE;
        return SEARCH_DEVICE;
    case DIRTYPE:
    case FIFOTYPE:
    case LNKTYPE:
    case SYMTYPE:
        return SEARCH_INCOMPLETE;
    case REGTYPE:
        search->skip_size = size + tar_get_padding(size);
        return SEARCH_INCOMPLETE;
    case 'K':
    case 'L':
        search->skip_size = size + tar_get_padding(size);
        break;
    case 'x':
        search->extension_size = size;
        break;
    default:
        return SEARCH_MALFORMED;
    }
    return size > TAR_EXTENSION_MAX ? SEARCH_LONG_PATH : SEARCH_INCOMPLETE;
}

void device_search_read(struct device_search *search, const char *data, size_t size)
{
    while (size && search->result == SEARCH_INCOMPLETE) {
        size_t whole = search->extension_size ? search->extension_size : TAR_BLOCK_SIZE;
        uint64_t wanted = search->skip_size ? search->skip_size : whole - search->filled;
        size_t length = wanted < size ? wanted : size;

        if (search->skip_size) {
            search->skip_size -= length;
        } else {
            memcpy(search->buffer + search->filled, data, length);
            search->filled += length;
        }
        data += length;
        size -= length;
        if (search->filled < whole)
            continue;
        search->filled = 0;
        search->result = search->extension_size ? search_parse_extension(search)
                                                : search_parse_header(search);
    }
}
