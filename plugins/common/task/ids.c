/* SPDX-License-Identifier: Apache-2.0 */
#include "common/task/ids.h"

#include <errno.h>
#include <grp.h>
#include <pwd.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/task/unknown.h"
#include "common/text/task_user.h"

/* the plugin that this file is linked into */
extern const struct nomad_plugin nomad_plugin;

#define GROUPS_MAX 256

/* Reads one item of the list. Returns false if it is invalid. */
static bool ids_next_range(const char **p, uint64_t *ret_low, uint64_t *ret_high)
{
    char *end;

    *p += strspn(*p, " ");
    if (**p < '0' || **p > '9')
        return false;
    *ret_low = *ret_high = strtoull(*p, &end, 10);
    if (*end == '-') {
        if (end[1] < '0' || end[1] > '9')
            return false;
        *ret_high = strtoull(end + 1, &end, 10);
    }
    end += strspn(end, " ");
    if (*end && *end != ',')
        return false;
    *p = end + (*end == ',');
    return *ret_low <= *ret_high && *ret_high < UINT32_MAX;
}

static bool ids_are_valid(const char *ranges)
{
    uint64_t low, high;

    while (*ranges)
        if (!ids_next_range(&ranges, &low, &high))
            return false;
    return true;
}

int ids_check_settings(struct nomad_instance *in, const char *denied_uids,
                       const char *denied_gids)
{
    if (!ids_are_valid(denied_uids))
        return nomad_fail(in, -EINVAL,
                          "denied_host_uids: '%s' is not a list of numbers and ranges",
                          denied_uids);
    if (!ids_are_valid(denied_gids))
        return nomad_fail(in, -EINVAL,
                          "denied_host_gids: '%s' is not a list of numbers and ranges",
                          denied_gids);
    return 0;
}

static bool ids_contain(const char *ranges, uint64_t id)
{
    uint64_t low, high;

    while (*ranges && ids_next_range(&ranges, &low, &high))
        if (id >= low && id <= high)
            return true;
    return false;
}

struct found_ids {
    int64_t uid;
    gid_t groups[GROUPS_MAX];
    int n;
};

/* Finds the user's ID and groups. Accepts a group only in the form uid:gid. */
static int user_find(struct nomad_task *task, const char *user, struct found_ids *ret)
{
    struct task_user parsed;
    bool ids = task_user_parse(user, &parsed) && task_user_has_ids(&parsed);
    struct passwd pw, *passwd = NULL;
    char buf[16384];

    if (ids || !parsed.group)
        passwd = task_user_find(&parsed, &pw, buf, sizeof buf);
    if (!passwd && !ids)
        return nomad_fail(task, -ENOENT,
                          "failed to identify user \"%s\": user: unknown user %s", user,
                          user);
    ret->uid = passwd ? passwd->pw_uid : parsed.uid;
    ret->n = 0;
    if (passwd) {
        ret->n = GROUPS_MAX;
        if (getgrouplist(passwd->pw_name, passwd->pw_gid, ret->groups, &ret->n) < 0)
            ret->n = GROUPS_MAX;
    }
    if (ids && ret->n < GROUPS_MAX)
        ret->groups[ret->n++] = (gid_t)parsed.gid;
    return 0;
}

int ids_check(struct nomad_task *task, const char *user, const char *own,
              const char *denied_uids, const char *denied_gids, int64_t *ret_uid)
{
    struct found_ids ids;
    int r = user_find(task, *user ? user : own, &ids);

    if (r < 0)
        return r;
    if (ret_uid)
        *ret_uid = ids.uid;
    if (ids_contain(denied_uids, (uint64_t)ids.uid))
        return nomad_fail(task, -EPERM,
                          "running as uid %lld is disallowed (denied_host_uids of the "
                          "agent's plugin \"%s\")",
                          (long long)ids.uid, nomad_plugin.name);
    for (int i = 0; i < ids.n; i++)
        if (ids_contain(denied_gids, ids.groups[i]))
            return nomad_fail(task, -EPERM,
                              "running as gid %u is disallowed (denied_host_gids of the "
                              "agent's plugin \"%s\")",
                              ids.groups[i], nomad_plugin.name);
    return 0;
}

int ids_check_early(struct nomad_task *task, const char *own, const char *denied_uids,
                    const char *denied_gids, int64_t *ret_uid)
{
    int code;

    if (option_is_unknown(task->user))
        return 0;
    code = ids_check(task, task->user, own, denied_uids, denied_gids, ret_uid);
    /* A missing user is like a missing file: an earlier task can still create it. */
    return code == -EPERM ? -EINVAL : code;
}
