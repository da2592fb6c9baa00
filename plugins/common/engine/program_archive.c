/* SPDX-License-Identifier: Apache-2.0 */
/* Packs a program that a driver carries, for the import into an engine. */
#include "common/engine/program_archive.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

uint8_t *program_build_archive(const char *name, const void *program, size_t size,
                               size_t *ret_n)
{
    size_t n = 512 + (size + 511) / 512 * 512 + 1024;
    uint8_t *p = calloc(1, n);
    unsigned sum = 0;

    if (!p)
        abort();
    snprintf((char *)p, 100, "%s", name);
    snprintf((char *)p + 100, 8, "0000755");
    snprintf((char *)p + 108, 8, "0000000");
    snprintf((char *)p + 116, 8, "0000000");
    snprintf((char *)p + 124, 12, "%011o", (unsigned)size);
    snprintf((char *)p + 136, 12, "%011o", 0u);
    /* the checksum field counts as blanks while it is computed; "0" marks a regular file
     */
    memcpy(p + 148, "        0", 9);
    memcpy(p + 257, "ustar\00000", 8);
    for (size_t i = 0; i < 512; i++)
        sum += p[i];
    snprintf((char *)p + 148, 8, "%06o", sum);
    memcpy(p + 512, program, size);
    *ret_n = n;
    return p;
}
