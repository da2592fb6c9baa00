/* SPDX-License-Identifier: Apache-2.0 */
/* Parses the `user` of a task: a name or number, and an optional ":group". The client,
 * the launcher and the drivers share this file, so that the account that one of them
 * checks is the account that another one uses. Any thread can call these functions. */
#ifndef TASK_USER_H
#define TASK_USER_H

#include <pwd.h>
#include <stdint.h>

struct task_user {
    char name[256];    /* the text before ":" */
    const char *group; /* points to the text after ":"; NULL: the text has no ":" */
    int64_t uid, gid;  /* -1: this part is not a valid ID */
    bool is_number;    /* `name` is a decimal number, which can be too large for an ID */
};

/* Returns false if the name is empty or too long, or if the group contains ":" or is a
 * number that is not a valid ID. *ret then has no name and no IDs. */
bool task_user_parse(const char *text, struct task_user *ret);
/* Returns true for "UID:GID", which needs no account. As in Nomad, a number without a
 * group is the name of an account. */
bool task_user_has_ids(const struct task_user *user);
/* Returns the account of the node in `entry`, with its texts in the `size` bytes of
 * `buffer`. Returns NULL if the account is missing or the lookup fails. A directory
 * service can block this call. */
struct passwd *task_user_find(const struct task_user *user, struct passwd *entry,
                              char *buffer, size_t size);

#endif
