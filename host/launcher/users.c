/* SPDX-License-Identifier: Apache-2.0 */
/* Resolves user names to IDs. The executor cannot do this: it is a static program, which
 * cannot use the system's name services. */
#include <grp.h>
#include <pwd.h>
#include <unistd.h>

#include "common/text/task_user.h"
#include "launcher/serve.h"

bool user_has_group(const struct launcher_state *launcher, const struct serve_user *user)
{
    struct passwd pw, *found = NULL;
    char buf[16384];
    gid_t groups[256];
    int n = (int)NM_COUNT(groups);

    if (user->uid == launcher->agent && user->gid == launcher->agent_group)
        return true;
    if (launcher->policy && policy_names_user_ids(launcher->policy, user->uid, user->gid))
        return true;
    if (getpwuid_r(user->uid, &pw, buf, sizeof buf, &found) || !found)
        return false;
    if (getgrouplist(pw.pw_name, pw.pw_gid, groups, &n) < 0)
        n = (int)NM_COUNT(groups);
    for (int i = 0; i < n; i++)
        if (groups[i] == user->gid)
            return true;
    return false;
}

int user_find_ids(const char *text, struct serve_user *ret, struct nm_error *reterr)
{
    struct task_user parsed;

    task_user_parse(nm_s(text), &parsed);
    if (!task_user_has_ids(&parsed))
        return user_find(text, ret, reterr);
    *ret = (struct serve_user){ .uid = (uid_t)parsed.uid, .gid = (gid_t)parsed.gid };
    return 0;
}

int user_find(const char *text, struct serve_user *ret, struct nm_error *reterr)
{
    char buf[16384];
    struct passwd pw, *found = NULL;
    struct serve_user user = { 0 };
    struct task_user parsed;

    if (nm_empty(text)) {
        *ret = (struct serve_user){ .uid = geteuid(), .gid = getegid() };
        return 0;
    }
    if (task_user_parse(text, &parsed) && (!parsed.group || parsed.gid >= 0))
        found = task_user_find(&parsed, &pw, buf, sizeof buf);
    if (!found && !task_user_has_ids(&parsed))
        return nm_fail(reterr, -ENOENT, "unknown user %s", text);
    user.uid = found ? pw.pw_uid : (uid_t)parsed.uid;
    user.gid = found && !parsed.group ? pw.pw_gid : (gid_t)parsed.gid;
    if (found) {
        snprintf(user.home, sizeof user.home, "%s", pw.pw_dir);
        snprintf(user.name, sizeof user.name, "%s", pw.pw_name);
        user.groups_n = (int)NM_COUNT(user.groups);
        if (getgrouplist(pw.pw_name, user.gid, user.groups, &user.groups_n) < 0)
            user.groups_n = (int)NM_COUNT(user.groups);
    } else {
        user.groups[0] = user.gid;
        user.groups_n = 1;
    }
    *ret = user;
    return 0;
}
