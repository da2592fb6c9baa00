/* SPDX-License-Identifier: Apache-2.0 */
/* Determines the user of a task before each start, and checks it.
 *
 * Drivers that isolate a task (user.checked_drivers) must not run it as a user who could
 * break the isolation (user.denylist). IDs are compared, not names, because several names
 * can have the ID of root. A worker thread looks up the IDs, because a directory service
 * can be slow.
 *
 * A template can change the variables in the name of the user at any time. The driver
 * therefore receives the text that this hook has checked. */
#include <grp.h>
#include <pwd.h>
#include <unistd.h>

#include "base/text/strings.h"
#include "client/hooks/hooks.h"
#include "client/task/task_run.h"
#include "common/text/task_user.h"
#include "plugin/facts.h"

#define DENIED_USERS "root,Administrator"
#define REFUSAL_FORMAT "running as user \"%s\" is disallowed for driver \"%s\": %s"
#define NO_USER_FORMAT "a task without a user is disallowed for driver \"%s\": %s"
#define USER_IS_LISTED "the user is in the client's option \"user.denylist\""
#define GROUPS_MAX 256

struct user_check {
    struct task_runner *task;
    struct nm_arena *arena;
    const char *user;
    const char *denylist; /* NULL: the default, with the protection of the agent */
    const char *refusal;  /* reason why the task cannot have this user, or NULL */
    /* False for an agent of root that is not hardened: its tasks can read each file. */
    bool protects_agent;
    /* The accounts that a hardened agent allows; NULL: all. Without both options, the
     * list of an agent of root is empty, because its launcher has no such list. */
    const char *allowlist;
    bool denies_default_user; /* the denylist has an empty entry */
    const char *root_option; /* a denied option of the task, or NULL */
    bool has_image; /* a name that the node does not know can be a user of the image */
    struct nm_work work;
    void (*done)(const struct nm_error *error, void *arg); /* NULL: canceled */
    void *arg;
};

struct user_account {
    struct task_user user;
    int64_t uid; /* -1: the node does not know the name */
    int64_t gid; /* the primary group; -1: the node has no such account */
    gid_t groups[GROUPS_MAX];
    int group_count;
};

/* Finds the IDs of a name or number. A number that is no name of an account counts as an
 * ID, as in container engines and in the lists of the operator. */
static void account_find(const char *text, struct user_account *ret)
{
    struct passwd entry, *found;
    char buffer[16384];

    task_user_parse(text, &ret->user);
    found = task_user_find(&ret->user, &entry, buffer, sizeof buffer);
    if (!found && ret->user.uid >= 0)
        (void)getpwuid_r((uid_t)ret->user.uid, &entry, buffer, sizeof buffer, &found);
    ret->uid = found ? (int64_t)entry.pw_uid : ret->user.uid;
    ret->gid = found ? (int64_t)entry.pw_gid : -1;
    ret->group_count = found ? GROUPS_MAX : 0;
    if (found &&
        getgrouplist(entry.pw_name, entry.pw_gid, ret->groups, &ret->group_count) < 0)
        ret->group_count = GROUPS_MAX;
}

static bool account_is_listed(const struct user_account *account, const char *list)
{
    struct user_account listed;
    const char *name;
    size_t length;

    while (account->uid >= 0 && (name = nm_comma_list_next(&list, &length))) {
        _cleanup_free_ char *text = nm_asprintf("%.*s", (int)length, name);

        account_find(text, &listed);
        if (listed.uid == account->uid)
            return true;
    }
    return false;
}

/* Returns true if the account has the user ID or a group of the agent. Such groups can
 * read the keys of the agent or the files of root, or control the Docker Engine. */
static bool account_has_agent_rights(const struct user_account *account)
{
    for (int i = 0; i < account->group_count; i++)
        if (group_member(account->groups[i]) || account->groups[i] == getegid())
            return true;
    return account->uid == geteuid();
}

/* Returns true if "user:gid" names a group of the node to which the user does not belong.
 */
static bool account_borrows_group(const struct user_account *account)
{
    struct group entry, *found = NULL;
    char buffer[16384];
    int64_t gid = account->user.gid;

    if (gid < 0)
        return false;
    for (int i = 0; i < account->group_count; i++)
        if (account->groups[i] == gid)
            return false;
    return getgrgid_r((gid_t)gid, &entry, buffer, sizeof buffer, &found) == ERANGE ||
           found || gid == getegid() || group_member((gid_t)gid);
}

/* Returns true if the node has this account, whose files a task could read in chroot_env.
 * The ID does not show whether the account belongs to a service or a person. */
static bool account_belongs_to_node(const struct user_account *account)
{
    /* For other IDs, account_borrows_group() refuses each group of the node. */
    return account->gid >= 0 && !account_is_listed(account, LAUNCHER_NOBODY);
}

static void user_check_run(void *arg)
{
    struct user_check *check = arg;
    const char *denylist = check->denylist ? check->denylist : DENIED_USERS;
    struct user_account account;

    account_find(check->user, &account);
    if (check->root_option)
        check->refusal =
            nm_arena_printf(check->arena,
                            "with %s, the image can run code as root, and the client's "
                            "option \"user.denylist\" has an empty entry; remove %s",
                            check->root_option, check->root_option);
    else if (!*check->user)
        check->refusal = "the client's option \"user.denylist\" has an empty entry, as "
                         "in \"root,\"; set user in the task, or ask the operator to "
                         "remove the extra comma";
    else if (nm_comma_list_has(denylist, check->user, strlen(check->user)) ||
             account_is_listed(&account, denylist))
        check->refusal = USER_IS_LISTED;
    else if (check->has_image && check->denies_default_user && !account.user.is_number)
        check->refusal = "the image can give each name the ID of root, and the client's "
                         "option \"user.denylist\" has an empty entry; write UID:GID";
    /* A container engine could read a malformed text or an invalid ID as root. */
    else if (account.uid < 0 && (!*account.user.name || account.user.is_number))
        check->refusal = "unknown user or group; write NAME or UID:GID, or change the "
                         "client's option \"user.checked_drivers\"";
    /* A directory service that has failed now could answer the launcher. */
    else if (account.uid < 0 && check->allowlist && !check->has_image)
        check->refusal =
            "unknown user; create the account on the node, or use \"nobody\"";
    else if (!check->denylist && check->protects_agent &&
             account_has_agent_rights(&account))
        check->refusal = "the user has the ID or a group of the agent; use another user, "
                         "or set the client's option \"user.denylist\"";
    else if (check->allowlist && account_belongs_to_node(&account) &&
             !account_is_listed(&account, check->allowlist))
        check->refusal = "the task could read the files of this account of the node; use "
                         "\"nobody\", or add the user to the client's option "
                         "\"user.allowlist\"";
    else if (account_borrows_group(&account))
        check->refusal = "the user does not belong to this group; use another group, or "
                         "change the client's option \"user.checked_drivers\"";
}

static void user_check_on_done(void *arg)
{
    struct user_check *check = arg;
    struct task_runner *task = check->task;
    struct nm_error error = { 0 };

    if (check->refusal && !*check->user)
        nm_fail(&error, NM_EINVALID, NO_USER_FORMAT, task->task->driver, check->refusal);
    else if (check->refusal)
        nm_fail(&error, NM_EINVALID, REFUSAL_FORMAT, check->user, task->task->driver,
                check->refusal);
    if (check->done)
        check->done(error.code ? &error : NULL, check->arg);
    nm_arena_free(check->arena);
    task_runner_request_end(task);
}

static bool task_user_is_checked(const struct task_runner *task)
{
    const char *checked =
        client_option(task->alloc->client, "user.checked_drivers", NULL, NULL);

    return nm_comma_list_has(checked, task->task->driver, strlen(task->task->driver));
}

/* Returns true for a list such as "root,". As in Nomad, its empty entry denies tasks
 * without a user. Otherwise the driver chooses their user, which can be root. */
static bool list_has_empty_entry(const char *list)
{
    if (nm_empty(list))
        return false;
    for (const char *entry = list;; entry++) {
        entry += strspn(entry, " ");
        if (!*entry || *entry == ',')
            return true;
        if (!(entry = strchr(entry, ',')))
            return false;
    }
}

static const char *task_find_root_option(const struct task_runner *task,
                                         const struct plugin *driver)
{
    const struct nm_value *config = task->task->config;

    for (size_t i = 0; driver && config && config->type == NM_MAP && i < config->n; i++)
        if (plugin_has_fact(driver, FACT_ROOT_OPTIONS, config->k[i]))
            return config->k[i];
    return NULL;
}

struct user_check *hook_user_check(struct task_runner *task, const char *user,
                                   void (*done)(const struct nm_error *error, void *arg),
                                   void *arg)
{
    struct client *client = task->alloc->client;
    const char *denylist = client_option(client, "user.denylist", "user.blacklist", NULL);
    const char *allowlist = client_option(client, "user.allowlist", NULL, NULL);
    const struct plugin *driver = task_driver(task);
    const char *root_option = task_find_root_option(task, driver);
    struct user_check *check;
    struct nm_arena *arena;

    if ((!*user && !list_has_empty_entry(denylist)) || !task_user_is_checked(task))
        return NULL;
    arena = nm_arena_new();
    check = NM_GET(arena, struct user_check);
    check->task = task;
    check->arena = arena;
    check->done = done;
    check->arg = arg;
    check->user = nm_arena_str(arena, user);
    check->denylist = denylist ? nm_arena_str(arena, denylist) : NULL;
    check->denies_default_user = list_has_empty_entry(denylist);
    if (root_option && check->denies_default_user)
        check->root_option = nm_arena_str(arena, root_option);
    check->protects_agent = geteuid() != 0 || client_is_hardened(client);
    if (client_is_hardened(client) && (allowlist || (geteuid() == 0 && !denylist)))
        check->allowlist = nm_arena_str(arena, nm_s(allowlist));
    check->has_image = driver && plugin_driver_isolation(driver) == NOMAD_FS_IMAGE;
    check->work = (struct nm_work){ .run = user_check_run,
                                    .done = user_check_on_done,
                                    .arg = check };
    task_runner_request_begin(task);
    client->env->work(client->env, &check->work);
    return check;
}

void hook_user_cancel_check(struct user_check *check)
{
    check->done = NULL;
}

static void hook_user_on_checked(const struct nm_error *error, void *arg)
{
    task_runner_hook_end(arg, error);
}

void hook_user_start(struct task_runner *task)
{
    enum { USER_BYTES_MAX = 4096 };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *user = task->task->user;

    if (!nm_empty(user))
        user = task_env_replace(task_runner_env(task, arena), arena, user);
    if (strlen(nm_s(user)) > USER_BYTES_MAX) {
        struct nm_error error = { 0 };

        nm_fail(&error, NM_EINVALID, "the user is longer than %d bytes", USER_BYTES_MAX);
        task_runner_hook_end(task, &error);
        return;
    }
    free(task->user);
    task->user = nm_strdup(nm_s(user));
    if (!hook_user_check(task, task->user, hook_user_on_checked, task))
        task_runner_hook_end(task, NULL);
}
