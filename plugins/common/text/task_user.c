/* SPDX-License-Identifier: Apache-2.0 */
#include "common/text/task_user.h"

#include <stdlib.h>
#include <string.h>

#define ID_LENGTH_MAX 31 /* characters, including a sign and leading zeros */

static bool text_is_number(const char *text)
{
    text += *text == '+' || *text == '-';
    return *text && !text[strspn(text, "0123456789")];
}

/* Returns the ID, or -1. System calls read UINT32_MAX as "keep the current ID". */
static int64_t id_parse(const char *text)
{
    long long id = strtoll(text, NULL, 10);

    if (!text_is_number(text) || strlen(text) > ID_LENGTH_MAX)
        return -1;
    return id >= 0 && id < UINT32_MAX ? id : -1;
}

bool task_user_parse(const char *text, struct task_user *ret)
{
    size_t length = strcspn(text, ":");
    const char *group = text[length] ? text + length + 1 : NULL;

    *ret = (struct task_user){ .uid = -1, .gid = -1 };
    if (!length || length >= sizeof ret->name)
        return false;
    if (group && (strchr(group, ':') || (text_is_number(group) && id_parse(group) < 0)))
        return false;
    memcpy(ret->name, text, length);
    ret->group = group;
    ret->uid = id_parse(ret->name);
    ret->gid = group ? id_parse(group) : -1;
    ret->is_number = text_is_number(ret->name);
    return true;
}

bool task_user_has_ids(const struct task_user *user)
{
    return user->uid >= 0 && user->gid >= 0;
}

struct passwd *task_user_find(const struct task_user *user, struct passwd *entry,
                              char *buffer, size_t size)
{
    struct passwd *found = NULL;

    if (user->uid >= 0 && user->group)
        (void)getpwuid_r((uid_t)user->uid, entry, buffer, size, &found);
    else if (*user->name)
        (void)getpwnam_r(user->name, entry, buffer, size, &found);
    return found;
}
