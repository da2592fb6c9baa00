/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the characters of a variable's path. Namespaces use a subset of them. */
#ifndef JOBSPEC_VARIABLE_PATH_H
#define JOBSPEC_VARIABLE_PATH_H

#include "base/base.h"

/* Returns true if the text has only these characters, or is empty. A shell or a policy
 * interprets none of them, except for a leading "~". A leading "-" can begin an option.
 */
static inline bool jobspec_has_only_path_characters(const char *text)
{
    return !text[strspn(text, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
                              "0123456789-_~/")];
}

#endif
