/* SPDX-License-Identifier: Apache-2.0 */
/* Lists the device files that an image can have on a hardened client, and the limits of
 * the files that an engine reads from it. */
#ifndef STANDARD_DEVICES_H
#define STANDARD_DEVICES_H

#include <stdint.h>

/* Exit code of a search that has found another device file. */
#define EXIT_DEVICE_FOUND 100
/* Exit code of a search that has found a symbolic link at /dev. */
#define EXIT_DEV_IS_LINK 101
/* Exit code of a search that has found an unusable account file. */
#define EXIT_BAD_ACCOUNTS 102

/* Each of these files is missing, or leads to a regular file of at most this size. */
#define ACCOUNT_FILES                                                                    \
    {                                                                                    \
        "/etc/passwd", "/etc/group"                                                      \
    }
#define ACCOUNT_FILE_MAX (1 << 20)
#define VERDICT_BAD_ACCOUNTS                                                             \
    "an /etc/passwd or /etc/group that is not a regular file of at most 1 MiB"

/* Returns true for the character devices that base images of distributions contain: null,
 * zero, full, random, urandom, tty, console and ptmx. 0:0 marks a deleted file. */
static inline bool device_is_standard(uint64_t major_number, uint64_t minor_number)
{
    static const uint8_t devices[][2] = { { 1, 3 }, { 1, 5 }, { 1, 7 },
                                          { 1, 8 }, { 1, 9 }, { 5, 0 },
                                          { 5, 1 }, { 5, 2 }, { 0, 0 } };

    for (unsigned i = 0; i < sizeof devices / sizeof *devices; i++)
        if (major_number == devices[i][0] && minor_number == devices[i][1])
            return true;
    return false;
}

#endif
