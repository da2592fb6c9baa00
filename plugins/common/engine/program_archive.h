/* SPDX-License-Identifier: Apache-2.0 */
/* Packs a program that a driver carries, for the import into an engine. */
#ifndef PROGRAM_ARCHIVE_H
#define PROGRAM_ARCHIVE_H

#include <stddef.h>
#include <stdint.h>

/* Returns a tar archive with one executable file. The caller frees it. */
uint8_t *program_build_archive(const char *name, const void *program, size_t size,
                               size_t *ret_n);

#endif
