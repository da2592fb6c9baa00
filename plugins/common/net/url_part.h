/* SPDX-License-Identifier: Apache-2.0 */
/* Prepares an address or a path from the configuration for use as a part of a URL. */
#ifndef PLUGINS_URL_PART_H
#define PLUGINS_URL_PART_H

#include <stdio.h>
#include <string.h>

struct url_part {
    char text[512];
};

/* Returns the text without slashes at its ends. Operators write both forms, and many
 * servers reject a URL with a double slash. */
static inline struct url_part url_part_trim(const char *text)
{
    const char *start = text + strspn(text, "/");
    size_t length = strlen(start);
    struct url_part part;

    while (length && start[length - 1] == '/')
        length--;
    snprintf(part.text, sizeof part.text, "%.*s", (int)length, start);
    return part;
}

#endif
