/* SPDX-License-Identifier: Apache-2.0 */
/* Recognizes the values that the host does not know yet during the call `prefetch`. */
#ifndef UNKNOWN_H
#define UNKNOWN_H

#include <string.h>

/* A job can also write this text, so the result must not relax the checks of a start. */
static inline bool option_is_unknown(const char *text)
{
    return strcmp(text, "${unknown}") == 0;
}

#endif
