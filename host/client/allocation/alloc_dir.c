/* SPDX-License-Identifier: Apache-2.0 */
/* Creates and removes the folder of an allocation (docs/internals/client.md, "Folders"):
 *
 *     <id>/        0755, or closed to other users (folders_add_top())
 *       alloc/     shared by its tasks: logs/ tmp/ data/ 0777
 *       <task>/    0777: local/ 0777, secrets/ and private/ in memory, tmp/ 01777
 *       .<name>    files of the client, the launcher and the executors
 *     <id>.mounts/ mount points for container engines (plugin/mount_points.c)
 *
 * The client trusts the files whose names begin with a dot, so no task can have such a
 * name. All other paths of a job lie below alloc/ or <task>/ (hook_path()).
 *
 * Tasks that set no user run as the user nobody. The folders belong to this user, so that
 * `tar -C local` and `chmod` work there. A folder that becomes the root of a task belongs
 * to root. Tasks without isolation run as the agent's user instead, and get its folders.
 *
 * The launcher does all of this, because only the launcher may be privileged. */
#include <fcntl.h>
#include <unistd.h>

#include "base/memory/hash.h"
#include "client/allocation/allocation.h"
#include "client/ingress/ingress.h"
#include "client/state/alloc_files.h"
#include "client/task/task.h"
#include "jobspec/jobspec.h"
#include "plugin/facts.h"

#define NOBODY "65534:65534"
#define FOLDERS_OF_TASK 5
/* The folders in memory of an allocation can always have a part of its reserved memory,
 * which suffices for the smallest task, and for an ingress proxy with 256 MB. Their
 * excess comes from a pool of the node. */
#define SECRETS_ASSURED_PERCENT 26
#define SECRETS_POOL_DIVISOR 16

void alloc_request_begin(struct alloc_runner *alloc)
{
    client_ref(alloc->client);
    alloc_runner_ref(alloc);
    alloc->pending++;
}

void alloc_request_end(struct alloc_runner *alloc, int code, const char *error)
{
    struct client *client = alloc->client;

    assert(alloc->pending > 0);
    if (code < 0 && !alloc->failure.code)
        nm_fail(&alloc->failure, code, "%s",
                nm_empty(error) ? nm_code_text(code) : error);
    if (--alloc->pending == 0 && alloc->pending_done) {
        void (*done)(struct alloc_runner * alloc) = nm_take(&alloc->pending_done);

        done(alloc);
    }
    alloc_runner_unref(alloc);
    client_unref(client);
}

static void alloc_dir_on_answer(const struct launcher_answer *answer, void *arg)
{
    alloc_request_end(arg, answer->code, answer->error);
}

static void alloc_dir_on_secrets_found(struct alloc_file *folder, void *arg)
{
    struct alloc_runner *alloc = arg;

    /* A task can replace the folder, but cannot mount one. */
    if (folder->is_open && (folder->is_noexec || !alloc->restored))
        alloc->client->secrets_mount =
            folder->is_noexec ? SECRETS_MOUNT_NOEXEC : SECRETS_MOUNT_PLAIN;
    alloc_request_end(alloc, 0, NULL);
}

/* Finds the result for alloc_dir_has_noexec_secrets(). */
static void alloc_dir_examine_secrets(struct alloc_runner *alloc)
{
    _cleanup_free_ char *path = nm_asprintf("%s/secrets", alloc->tasks[0]->task->name);

    alloc_request_begin(alloc);
    (void)alloc_read_start(alloc, path, O_PATH | O_DIRECTORY | O_NOFOLLOW, 0,
                           alloc_dir_on_secrets_found, alloc);
}

static void alloc_dir_on_created(const struct launcher_answer *answer, void *arg)
{
    struct alloc_runner *alloc = arg;
    struct client *client = alloc->client;
    _cleanup_free_ char *why =
        answer->n ? nm_asprintf("%.*s", (int)answer->n, (const char *)answer->data)
                  : NULL;

    if (why && nm_hash_text(why, strlen(why)) != client->secrets_warning_hash) {
        client->secrets_warning_hash = nm_hash_text(why, strlen(why));
        log_warn(CLIENT_LOG, "the folder for secrets is on disk instead of in memory",
                 "alloc_id", alloc->id, "reason", why, NULL);
    }
    if (answer->code == 0 && client->secrets_mount == SECRETS_MOUNT_UNKNOWN &&
        alloc->tasks_n)
        alloc_dir_examine_secrets(alloc);
    alloc_dir_on_answer(answer, arg);
}

/* ---- the list of folders ----------------------------------------------------------- */
struct alloc_dir_folders {
    struct nm_arena *arena;
    const char *id; /* ID of the allocation */
    struct launcher_folder *v;
    size_t n;
    bool only_memory; /* folders on the disk are left out */
};

static void folders_add(struct alloc_dir_folders *folders, unsigned mode,
                        const char *owner, int64_t memory_bytes, const char *fmt, ...)
    NM_PRINTF(5, 6);
static void folders_add(struct alloc_dir_folders *folders, unsigned mode,
                        const char *owner, int64_t memory_bytes, const char *fmt, ...)
{
    char below[4096];
    va_list ap;

    if (folders->only_memory && !memory_bytes)
        return;
    va_start(ap, fmt);
    vsnprintf(below, sizeof below, fmt, ap);
    va_end(ap);
    folders->v[folders->n++] =
        (struct launcher_folder){ nm_arena_printf(folders->arena, "%s%s", folders->id,
                                                  below),
                                  mode, owner, memory_bytes };
}

/* Returns the owner of the folders that the tasks share: the agent's user if a task runs
 * as this user, and no task runs as nobody. */
static const char *alloc_dir_shared_owner(const struct alloc_runner *alloc,
                                          struct nm_arena *arena)
{
    const char *owner = NOBODY;

    for (uint32_t i = 0; i < alloc->tg->tasks.n; i++) {
        const struct nm_task *task = NM_AT(nm_task, alloc->tg->tasks, i);

        if (nm_streq(task->user, "nobody") ||
            (nm_empty(task->user) && task_has_isolation(alloc, task, NOMAD_FS_CHROOT)))
            return NOBODY;
        if (alloc_task_runs_as_agent(alloc, task))
            owner = client_agent_owner(arena);
    }
    return owner;
}

static int64_t task_get_secrets_bytes(const struct nm_task *task)
{
    if (task->ingress_plugin)
        return ingress_get_secrets_size(task);
    return NM_MAX(task->resources ? task->resources->secrets_mb << 20 : 0, SECRETS_BYTES);
}

static void folders_add_task(struct alloc_dir_folders *folders,
                             const struct alloc_runner *alloc, const struct nm_task *task)
{
    /* A proxy reloads its files when they change, so other users must not be able to
     * replace them. */
    unsigned mode = nm_has_prefix(task->kind, "connect-proxy:") &&
                            jobspec_task_find_certificate(task, NM_MESH_IDENTITY)
                        ? 0755
                        : 0777;
    const char *owner = alloc_task_runs_as_agent(alloc, task)
                            ? client_agent_owner(folders->arena)
                            : NOBODY;
    const char *top_owner =
        task_has_isolation(alloc, task, NOMAD_FS_CHROOT) ? NULL : owner;

    /* Drivers write resolv.conf into the folder of the task, as the agent's user. */
    if (mode == 0755 && geteuid() != 0)
        top_owner = client_agent_owner(folders->arena);
    folders_add(folders, mode, top_owner, 0, "/%s", task->name);
    folders_add(folders, 0777, owner, 0, "/%s/local", task->name);
    folders_add(folders, 01777, owner, 0, "/%s/tmp", task->name);
    folders_add(folders, mode, owner, task_get_secrets_bytes(task), "/%s/secrets",
                task->name);
    folders_add(folders, 0777, NULL, SECRETS_BYTES, "/%s/private", task->name);
}

static bool alloc_dir_is_closed(const struct alloc_runner *alloc)
{
    const struct client *client = alloc->client;

    if (!client_is_hardened(client) || !client->plugins ||
        nm_streq(client_option(client, "alloc_dir.open", NULL, ""), "true"))
        return false;
    for (uint32_t i = 0; i < alloc->tg->tasks.n; i++) {
        const struct plugin *driver = plugins_find(
            client->plugins, NOMAD_DRIVER, NM_AT(nm_task, alloc->tg->tasks, i)->driver);

        /* Such a driver can run tasks as users of which the launcher does not learn. */
        if (driver && nm_empty(plugin_fact(driver, FACT_HARDENING)) &&
            nm_empty(plugin_fact(driver, FACT_ISOLATION)))
            return false;
    }
    return true;
}

/* A container can run as any user, so only this folder can protect those inside it. The
 * launcher admits the users of tasks that need its path (folder_admit_user()). */
static void folders_add_top(struct alloc_dir_folders *folders,
                            const struct alloc_runner *alloc)
{
    if (!alloc_dir_is_closed(alloc))
        folders_add(folders, 0755, NULL, 0, "%s", "");
    else if (geteuid() == 0) /* Tasks without isolation have the group root. */
        folders_add(folders, 0700, NULL, 0, "%s", "");
    else
        folders_add(folders, 0750, nm_arena_printf(folders->arena, "0:%u", getegid()), 0,
                    "%s", "");
}

/* Repeats a check of the servers, because Nomad's servers accept these names. */
static int alloc_dir_check_names(const struct nm_task_group *group,
                                 struct nm_error *reterr)
{
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const char *name = NM_AT(nm_task, group->tasks, i)->name;

        if (name[0] == '.')
            return nm_fail(reterr, NM_EINVALID,
                           "the name of task \"%s\" cannot begin with a dot", name);
    }
    return 0;
}

/* Returns the MB by which secrets/ and private/ of all tasks exceed the assured size. */
static int64_t group_get_secrets_excess(const struct nm_task_group *group)
{
    struct resource_amounts need = res_of_group(group, false);
    /* Earlier servers have not reserved the memory of secrets/. */
    int64_t reserved_mb = need.memory - need.secrets, size_mb = 0;

    for (uint32_t i = 0; i < group->tasks.n; i++)
        size_mb += (task_get_secrets_bytes(group->tasks.v[i]) + SECRETS_BYTES) >> 20;
    return NM_MAX(size_mb - reserved_mb * SECRETS_ASSURED_PERCENT / 100, 0);
}

/* Limits the sum of the folders in memory. Their files outlive the control group of a
 * task, and the kernel cannot free them by killing a process. The inodes can need as much
 * memory as the contents, so all folders can take two thirds of the node's memory. */
int alloc_dir_check_memory(const struct alloc_runner *alloc, bool counts_others,
                           struct nm_error *reterr)
{
    const struct client *client = alloc->client;
    int64_t sum_mb = group_get_secrets_excess(alloc->tg), pool_mb;

    if (!sum_mb || alloc->ran || !client_is_hardened(client))
        return 0;
    if (nm_parse_i64(client_option(client, "secrets.pool_mb", NULL, ""), &pool_mb) < 0)
        pool_mb =
            client->node.desc->node_resources->memory->memory_mb / SECRETS_POOL_DIVISOR;
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        const struct alloc_runner *other = iter.val;

        if (counts_others && other != alloc && other->phase >= ALLOC_PRERUN &&
            other->phase < ALLOC_DEAD && (other->ran || !other->failure.code))
            sum_mb += group_get_secrets_excess(other->tg);
    }
    if (sum_mb <= pool_mb)
        return 0;
    return nm_fail(reterr, -E2BIG,
                   "the node lacks %lld MB for the folders secrets/ and private/: lower "
                   "resources.secrets, or raise resources.memory or the client's option "
                   "\"secrets.pool_mb\"",
                   (long long)(sum_mb - NM_MAX(pool_mb, 0)));
}

void alloc_dir_admit_memory(struct alloc_runner *alloc,
                            void (*done)(struct alloc_runner *alloc))
{
    (void)alloc_dir_check_memory(alloc, true, &alloc->failure);
    done(alloc);
}

static void alloc_dir_request(struct alloc_runner *alloc, bool only_memory, bool has_top)
{
    static const char *const shared[] = { "", "/logs", "/tmp", "/data" };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    size_t n = 1 + NM_COUNT(shared) + FOLDERS_OF_TASK * alloc->tg->tasks.n;
    struct alloc_dir_folders folders = { arena, alloc->id,
                                         NM_GET_N(arena, n, struct launcher_folder), 0,
                                         has_top };
    const char *shared_owner = alloc_dir_shared_owner(alloc, arena);

    folders_add_top(&folders, alloc);
    folders.only_memory = only_memory;
    for (size_t i = 0; i < NM_COUNT(shared); i++)
        folders_add(&folders, 0777, shared_owner, 0, "/alloc%s", shared[i]);
    for (uint32_t i = 0; i < alloc->tg->tasks.n; i++)
        folders_add_task(&folders, alloc, NM_AT(nm_task, alloc->tg->tasks, i));
    assert(folders.n <= n);
    alloc_request_begin(alloc);
    launcher_make_folders(alloc->client->launcher, folders.v, folders.n,
                          alloc_dir_on_created, alloc);
}

void alloc_dir_create(struct alloc_runner *alloc,
                      void (*done)(struct alloc_runner *alloc))
{
    if (alloc_dir_check_names(alloc->tg, &alloc->failure) < 0) {
        done(alloc);
        return;
    }
    alloc->pending_done = done;
    alloc_dir_request(alloc, false, false);
}

static void alloc_dir_on_shared_found(struct alloc_file *folder, void *arg)
{
    alloc_dir_request(arg, true, !alloc_file_is_lost(folder, 0));
    alloc_request_end(arg, 0, NULL);
}

void alloc_dir_mount_memory(struct alloc_runner *alloc,
                            void (*done)(struct alloc_runner *alloc))
{
    alloc->pending_done = done;
    if (!alloc_dir_is_closed(alloc)) {
        alloc_dir_request(alloc, true, true);
        return;
    }
    /* If a restart of the machine has removed the top folder, the launcher would create
     * it as a parent that is open to all users. */
    alloc_request_begin(alloc);
    (void)alloc_read_start(alloc, "alloc", O_PATH, 0, alloc_dir_on_shared_found, alloc);
}

/* ---- removal ----------------------------------------------------------------------- */
struct memory_release {
    struct alloc_runner *alloc;
    size_t next; /* counts the folders in memory of all tasks */
    char *folder; /* the current one, relative to the allocation's folder */
};

static void memory_release_continue(const struct launcher_answer *answer, void *arg);

static void memory_release_on_found(struct alloc_file *folder, void *arg)
{
    struct memory_release *release = arg;
    struct alloc_runner *alloc = release->alloc;
    _cleanup_free_ char *path = alloc_rel(alloc, release->folder);

    if (alloc_file_is_lost(folder, 0))
        memory_release_continue(&(struct launcher_answer){ 0 }, release);
    else
        launcher_remove(alloc->client->launcher, path, memory_release_continue, release);
}

/* Removes one folder at a time, because the launcher starts a process for each. `answer`
 * is NULL before the first folder. */
static void memory_release_continue(const struct launcher_answer *answer, void *arg)
{
    static const char *const names[] = { "secrets", "private" };
    struct memory_release *release = arg;
    struct alloc_runner *alloc = release->alloc;

    if (answer && answer->code < 0 && !alloc->detached)
        log_warn(CLIENT_LOG, "cannot remove the secrets of an ended allocation",
                 "alloc_id", alloc->id, "reason", answer->error, NULL);
    free(nm_take(&release->folder));
    if (!alloc->detached && release->next < alloc->tasks_n * NM_COUNT(names)) {
        size_t index = release->next++;

        release->folder =
            nm_asprintf("%s/%s", alloc->tasks[index / NM_COUNT(names)]->task->name,
                        names[index % NM_COUNT(names)]);
        (void)alloc_read_start(alloc, release->folder, O_PATH, 0, memory_release_on_found,
                               release);
        return;
    }
    free(release);
    alloc->is_releasing_memory = false;
    if (answer && alloc->destroy && !alloc->detached)
        alloc_runner_changed(alloc); /* The removal of the whole folder has waited. */
    alloc_request_end(alloc, 0, NULL);
}

void alloc_dir_release_memory(struct alloc_runner *alloc)
{
    struct memory_release *release = nm_alloc(sizeof *release);

    release->alloc = alloc;
    alloc->is_releasing_memory = true;
    alloc_request_begin(alloc);
    memory_release_continue(NULL, release);
}

void alloc_dir_remove(struct alloc_runner *alloc,
                      void (*done)(struct alloc_runner *alloc))
{
    _cleanup_free_ char *mounts = nm_asprintf("%s" PLUGIN_MOUNTS_SUFFIX, alloc->id);

    alloc->pending_done = done;
    memset(&alloc->failure, 0, sizeof alloc->failure);
    alloc_request_begin(alloc);
    launcher_unbind(alloc->client->launcher, mounts, alloc_dir_on_answer, alloc);
    alloc_request_begin(alloc);
    launcher_remove(alloc->client->launcher, alloc->id, alloc_dir_on_answer, alloc);
    if (!nm_empty(alloc->alloc->previous_allocation)) {
        /* The agent may have been killed during a download. */
        _cleanup_free_ char *download =
            nm_asprintf("%s" ALLOC_DOWNLOAD_SUFFIX, alloc->id);

        alloc_request_begin(alloc);
        launcher_remove(alloc->client->launcher, download, alloc_dir_on_answer, alloc);
    }
}
