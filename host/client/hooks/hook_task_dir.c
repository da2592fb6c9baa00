/* SPDX-License-Identifier: Apache-2.0 */
/* Adds the task event about the task's folder, and looks up the owner of its files. The
 * folder itself was already created with the allocation's folder. */
#include <unistd.h>

#include "client/hooks/hooks.h"
#include "client/task/task_run.h"
#include "common/text/task_user.h"

/* A worker thread looks up the user, because a directory service can be slow. */
struct user_lookup {
    struct task_runner *task;
    char *user;     /* "user" or "user:group" */
    bool has_image; /* a number without a group is an ID, not the name of an account */
    bool is_known;
    struct nm_work work;
};

/* Determines whether the launcher can find the IDs of the user and the group. */
static void user_lookup_run(void *arg)
{
    struct user_lookup *lookup = arg;
    struct task_user user;
    struct passwd entry;
    char buffer[16384];

    lookup->is_known = task_user_parse(lookup->user, &user) &&
                       (!user.group || user.gid >= 0) &&
                       ((user.uid >= 0 && (user.group || lookup->has_image)) ||
                        task_user_find(&user, &entry, buffer, sizeof buffer));
}

static void user_lookup_on_done(void *arg)
{
    struct user_lookup *lookup = arg;
    struct task_runner *task = lookup->task;

    task->user_is_known = lookup->is_known;
    free(lookup->user);
    free(lookup);
    task_runner_hook_end(task, NULL);
    task_runner_request_end(task);
}

void hook_task_dir_start(struct task_runner *task)
{
    struct nm_env *env = task->alloc->client->env;
    const struct plugin *driver = task_driver(task);
    struct user_lookup *lookup;

    task_runner_message(task, "Task Setup", "Building Task Directory");
    if (nm_empty(task->task->user)) {
        task_runner_hook_end(task, NULL);
        return;
    }
    lookup = nm_alloc(sizeof *lookup);
    *lookup = (struct user_lookup){
        .task = task,
        .user = nm_strdup(task->task->user),
        .has_image = driver && plugin_driver_isolation(driver) == NOMAD_FS_IMAGE,
        .work = { .run = user_lookup_run, .done = user_lookup_on_done, .arg = lookup },
    };
    task_runner_request_begin(task);
    env->work(env, &lookup->work);
}
