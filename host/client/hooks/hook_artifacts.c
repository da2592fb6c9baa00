/* SPDX-License-Identifier: Apache-2.0 */
/* Downloads the artifacts of a task before it starts, several at the same time.
 * Each one passes through these steps:
 *
 *   1. Fetch the list of checksums, if there is one.
 *   2. Fetch the artifact into a separate folder.
 *   3. Verify its checksum on a worker thread.
 *   4. Unpack it there with nomad-unpack in a sandbox, and move it to its destination.
 *   5. Change its owner.
 *
 * The first failure cancels the other downloads. When the task restarts, only artifacts
 * with refresh = "restart" are downloaded again. Steps 1 to 3 can also run in advance
 * (artifact_stage.h). An update also unpacks in advance, because that step can fail.
 *
 * [I1] The agent never opens a file that a task could have created: the separate folder
 * is outside the tasks' folders, and only the launcher moves files out of it. */
#include <sys/stat.h>
#include <unistd.h>

#include "base/text/url.h"
#include "client/hooks/artifact.h"
#include "client/hooks/artifact_digest.h"
#include "client/hooks/artifact_stage.h"
#include "client/state/alloc_memory.h"
#include "client/state/share.h"
#include "client/template/template_hook.h"

#define UNPACK_TIMEOUT (30 * NM_MINUTE)
#define IDLE_TIMEOUT (2 * NM_MINUTE)

#define SUMS_BYTES_MAX (1 << 20)
#define MEASURED_ENTRIES_MAX 4096 /* of a download for secrets/ */

enum purpose {
    FOR_START,    /* the hook: all steps, or steps 4 and 5 for a staged download */
    FOR_PREFETCH, /* steps 1 to 3, and the unpacking */
    FOR_CHECK,    /* steps 1 to 3; an unchanged download is removed */
    FOR_REPLACE,  /* steps 4 and 5 */
};

struct client_artifact;
struct artifacts_hook {
    struct task_runner *task;
    enum purpose purpose;
    artifacts_cb *cb; /* NULL for the hook, and after artifacts_abandon() */
    void *arg;
    struct nm_arena *arena;
    const struct task_env *env;
    /* copies, because the job may be updated meanwhile; NULL: a skipped artifact */
    nm_list specs;
    uint32_t next; /* index of the next artifact in specs */
    struct client_artifact *running[ARTIFACTS_PARALLEL_MAX];
    size_t running_n;
    bool cancelled;
    struct nm_error err; /* the first error */
};
struct client_artifact {
    struct artifacts_hook *all;
    struct task_runner *task; /* t, arena and env are those of `all` */
    struct nm_arena *arena;
    const struct task_env *env;
    const struct nm_task_artifact *spec;
    /* `spec` with the values of its variables, which can be secrets */
    const struct nm_task_artifact *interpolated;
    uint32_t index;                   /* of the artifact in the task */
    const char *request;              /* source and headers after interpolation */
    char digest[TASK_DIGEST_LEN + 1]; /* only for refresh = "change" */
    struct artifact_source src;
    const char *folder;      /* the separate folder; relative to alloc_dir */
    const char *file, *sums; /* the fetched file and the list of checksums; absolute */
    const char *dest;        /* file or folder; relative to alloc_dir */
    bool tree, as_file;
    bool is_unpacked_for_digest; /* the archive is not unpacked for its destination yet */
    bool is_unpacked;            /* the separate folder has the files of the archive */
    bool dest_removed;           /* the folder of the previous download was removed */
    bool crosses_mounts;         /* the destination is in another file system */
    struct share_ticket ticket;  /* for all steps */
    struct plugin_fetch *fetch;
    struct nm_work work;
    struct artifact_digest reading;
    int step_result; /* of artifact_digest_step(); set by the worker thread */
    struct {
        const char *path;
        int64_t bytes; /* set by the worker thread */
        void (*next)(struct client_artifact *artifact);
    } space;
};

static void artifacts_start_next(struct artifacts_hook *all);
static void artifact_fail(struct client_artifact *artifact, const struct nm_error *error);

static struct launcher *artifact_launcher(const struct client_artifact *artifact)
{
    return artifact->task->alloc->client->launcher;
}

static const struct client_artifact_limits *
artifact_limits(const struct client_artifact *artifact)
{
    return &artifact->task->alloc->client->o.artifact;
}

/* ---- end of an artifact ------------------------------------------------------------ */

static void artifacts_finish(struct artifacts_hook *all)
{
    struct task_runner *task = all->task;
    struct nm_error err = all->err;

    if (all->purpose == FOR_START) {
        task->hook_data[HOOK_artifacts] = NULL;
        task_runner_hook_end(task, err.code ? &err : NULL);
    } else if (all->cb) {
        all->cb(err.code ? &err : NULL, all->arg);
    }
    nm_arena_free(all->arena);
    task_runner_request_end(task);
}

static void artifact_finish(struct client_artifact *artifact)
{
    struct artifacts_hook *all = artifact->all;
    size_t i = 0;

    share_release(&artifact->ticket);
    while (all->running[i] != artifact)
        i++;
    all->running[i] = all->running[--all->running_n];
    artifacts_start_next(all);
}

static void artifacts_cancel_fetches(struct artifacts_hook *all)
{
    struct nm_error error = { 0 };

    nm_fail(&error, -ECANCELED, "the task is being stopped");
    all->cancelled = true;
    for (size_t i = 0; i < all->running_n; i++) {
        struct client_artifact *artifact = all->running[i];

        if (artifact->fetch) {
            plugin_fetch_cancel(artifact->fetch);
        } else if (artifact->ticket.is_waiting) {
            share_release(&artifact->ticket);
            artifact_fail(artifact, &error);
        }
    }
}

static void artifact_on_discarded(const struct launcher_answer *answer, void *arg)
{
    (void)answer;
    artifact_finish(arg);
}

/* Returns the reason of a failure without its URLs if they can have a user or a query, or
 * if the artifact uses variables. Their values can be secrets, and each reader of the job
 * sees the reason. A search for these values would miss those that are escaped or cut. */
static const char *artifact_hide_urls(const struct client_artifact *artifact,
                                      const char *reason)
{
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
    const char *separator = strstr(reason, "://");

    if (nm_equal(&nm_task_artifact_schema, artifact->spec, artifact->interpolated) &&
        !strpbrk(nm_s(separator), "@?"))
        return reason;
    while ((separator = strstr(reason, "://")) != NULL) {
        nm_buf_printf(&text, "%.*s://[redacted]", (int)(separator - reason), reason);
        /* A malformed URL can contain spaces. */
        reason = nm_s(strstr(separator, ": "));
    }
    nm_buf_puts(&text, reason);
    return nm_arena_str(artifact->arena, nm_buf_cstr(&text));
}

static void artifact_fail(struct client_artifact *artifact, const struct nm_error *error)
{
    struct artifacts_hook *all = artifact->all;
    struct task_runner *task = artifact->task;
    struct nm_task_event *ev;

    if (!all->err.code) {
        nm_fail(&all->err, error->code, "failed to download artifact \"%s\": %s",
                nm_url_hide_credentials(artifact->arena, artifact->spec->getter_source),
                artifact_hide_urls(artifact, error->what));
        if (!all->cancelled && all->purpose == FOR_START) {
            ev = task_event_new("Failed Artifact Download");
            ev->download_error = nm_arena_str(nm_arena_of(ev), all->err.what);
            task_event_detail(ev, "download_error", all->err.what);
            task_runner_emit(task, ev);
        }
        if (all->purpose == FOR_START) {
            task->failure_reported = true;
            task->start_retry = true; /* its source may be available later */
            artifacts_cancel_fetches(all);
        }
    }
    launcher_remove(artifact_launcher(artifact), artifact->folder, artifact_on_discarded,
                    artifact);
}

static void artifact_fail_with_answer(struct client_artifact *artifact,
                                      const struct launcher_answer *answer,
                                      const char *what)
{
    struct nm_error error = { 0 };

    nm_fail(&error, answer->code, "%s: %s", what, answer->error);
    artifact_fail(artifact, &error);
}

/* ---- placing ----------------------------------------------------------------------- */

static void artifact_on_removed(const struct launcher_answer *answer, void *arg)
{
    struct client_artifact *artifact = arg;

    if (answer->code < 0) {
        artifact_fail_with_answer(artifact, answer, "cannot remove temporary files");
        return;
    }
    if (*artifact->digest)
        task_digest_set(artifact->task, DIGEST_ARTIFACT, artifact->index,
                        artifact->digest);
    artifact_finish(artifact);
}

static void artifact_on_owner_changed(const struct launcher_answer *answer, void *arg)
{
    struct client_artifact *artifact = arg;

    if (answer->code < 0)
        artifact_fail_with_answer(artifact, answer, "cannot change the owner");
    else
        launcher_remove(artifact_launcher(artifact), artifact->folder,
                        artifact_on_removed, artifact);
}

static void artifact_on_placed(struct client_artifact *artifact)
{
    hook_template_expire_files(artifact->task);
    if (artifact->spec->chown && !nm_empty(artifact->task->task->user) &&
        !hook_remote_owner(artifact->task, artifact->arena))
        launcher_chown(artifact_launcher(artifact), artifact->dest,
                       artifact->task->task->user, artifact_on_owner_changed, artifact);
    else
        launcher_remove(artifact_launcher(artifact), artifact->folder,
                        artifact_on_removed, artifact);
}

static void artifact_on_moved(const struct launcher_answer *answer, void *arg);

/* Returns the folder that must exist before the artifact is placed. */
static const char *artifact_dest_folder(const struct client_artifact *artifact)
{
    const char *slash = artifact->as_file ? strrchr(artifact->dest, '/') : NULL;

    return slash ? nm_arena_strn(artifact->arena, artifact->dest,
                                 (size_t)(slash - artifact->dest))
                 : artifact->dest;
}

static const char *artifact_unpack_folder(const struct client_artifact *artifact)
{
    return nm_arena_printf(artifact->arena, "%s/unpacked", artifact->folder);
}

/* Creates a folder in which only the agent's user can write. */
static void artifact_create_folder(struct client_artifact *artifact, const char *folder,
                                   launcher_cb *cb)
{
    launcher_mkdir(artifact_launcher(artifact), folder, 0700,
                   client_agent_owner(artifact->arena), cb, artifact);
}

int artifact_check_merge(const char *source, const char *destination,
                         const char *private_folder, struct nm_error *reterr)
{
    size_t length = strlen(destination);
    _cleanup_free_ char *path = NULL;
    struct stat status;

    if (!nm_has_prefix(private_folder, destination) ||
        (private_folder[length] && private_folder[length] != '/'))
        return 0;
    path = nm_asprintf("%s%s", source, private_folder + length);
    if (lstat(path, &status) < 0 && errno == ENOENT)
        return 0;
    return nm_fail(reterr, NM_EINVALID,
                   "it would change the folder private/, which belongs to the agent: "
                   "use a destination in local/ or secrets/");
}

/* Returns 1 for <alloc>/<task>, 2 for <alloc>/<task>/local, and so on. */
static size_t artifact_dest_depth(const struct client_artifact *artifact)
{
    size_t depth = 0;

    for (const char *p = artifact->dest; *p; p++)
        depth += *p == '/' && p[1];
    return depth;
}

/* Moves the downloaded files. Both paths are relative to alloc_dir. */
static void artifact_merge(struct client_artifact *artifact, const char *from,
                           const char *to)
{
    struct alloc_runner *alloc = artifact->task->alloc;
    _cleanup_free_ char *source = nm_asprintf("%s/%s", alloc->client->o.alloc_dir, from);
    _cleanup_free_ char *private_folder =
        nm_asprintf("%s/%s/private", alloc->id, artifact->task->task->name);
    struct nm_error error = { 0 };

    if (artifact_check_merge(source, to, private_folder, &error) < 0 ||
        template_sources_refresh(alloc, artifact->folder, from, to, &error) < 0)
        artifact_fail(artifact, &error);
    else
        launcher_merge(artifact_launcher(artifact), from, to, artifact_on_moved,
                       artifact);
}

static void artifact_start_digest(struct client_artifact *artifact, const char *path,
                                  bool is_tree);
static void artifact_stage_unpacked(struct client_artifact *artifact);

static void artifact_on_unpacked(const struct launcher_answer *answer, void *arg)
{
    struct client_artifact *artifact = arg;
    struct nm_error error = { 0 };

    if (answer->code < 0) {
        artifact_fail_with_answer(artifact, answer, "cannot unpack");
        return;
    }
    if (answer->status != 0) {
        nm_fail(&error, NM_EINVALID, "cannot unpack: %.*s%s",
                (int)NM_MIN(answer->n, (size_t)512), nm_s(answer->data),
                answer->n ? "" : "the program failed, possibly for lack of memory");
        artifact_fail(artifact, &error);
        return;
    }
    if (artifact->is_unpacked_for_digest)
        artifact_start_digest(artifact,
                              nm_arena_printf(artifact->arena, "%s/%s",
                                              artifact->task->alloc->client->o.alloc_dir,
                                              artifact_unpack_folder(artifact)),
                              true);
    else if (artifact->all->purpose == FOR_PREFETCH)
        artifact_stage_unpacked(artifact);
    else
        artifact_merge(artifact, artifact_unpack_folder(artifact),
                       artifact_dest_folder(artifact));
}

static void artifact_unpack(const struct launcher_answer *answer, void *arg)
{
    struct client_artifact *artifact = arg;
    const char *slash = strrchr(artifact->dest, '/');
    const struct client_artifact_limits *limits = artifact_limits(artifact);
    const char *const argv[] = {
        artifact->task->alloc->client->o.unpack,
        artifact->file,
        artifact->src.archive,
        artifact->as_file && slash ? slash + 1 : artifact->src.name,
        artifact->src.subdir,
        nm_arena_printf(artifact->arena, "%lld", (long long)limits->unpacked_files),
        nm_arena_printf(artifact->arena, "%lld", (long long)limits->unpacked_bytes),
        artifact->as_file ? "one" : NULL,
        NULL
    };
    struct launcher_run run = { .argv = argv,
                                .env =
                                    client_get_unpack_env(artifact->task->alloc->client),
                                .cwd = artifact_unpack_folder(artifact),
                                .timeout_ns = UNPACK_TIMEOUT };

    if (answer->code < 0)
        artifact_fail_with_answer(artifact, answer, "cannot create a folder");
    else
        launcher_run(artifact_launcher(artifact), &run, artifact_on_unpacked, artifact);
}

static void artifact_on_dest_created(const struct launcher_answer *answer, void *arg);

/* Returns true if a downloaded folder can be added to the files of its destination. Its
 * entries and the selected subfolder can be symbolic links with any target; a merge
 * neither follows them nor lets them replace a folder. A refreshed artifact is merged
 * only if it cannot be renamed, or if its destination holds other data, too. */
static bool artifact_can_merge_tree(const struct client_artifact *artifact)
{
    size_t depth = artifact_dest_depth(artifact);

    if (depth > 2)
        return artifact->crosses_mounts || nm_empty(artifact->spec->refresh);
    return depth == 2;
}

/* Removes the previous download's folder, so that the new one can replace it. Fails if
 * the client created this folder (<alloc>/<task>/local, <alloc>/alloc/data), because it
 * holds other data, too. */
static void artifact_replace_tree(struct client_artifact *artifact)
{
    struct nm_error error = { 0 };

    if (artifact_dest_depth(artifact) > 2) {
        artifact->dest_removed = true;
        launcher_remove(artifact_launcher(artifact), artifact->dest,
                        artifact_on_dest_created, artifact);
        return;
    }
    nm_fail(&error, NM_EINVALID,
            "refresh replaces the whole destination of a folder; use a folder of its "
            "own, such as \"local/files\"");
    artifact_fail(artifact, &error);
}

static void artifact_on_moved(const struct launcher_answer *answer, void *arg)
{
    struct client_artifact *artifact = arg;

    if ((answer->code == -ENOTEMPTY || answer->code == -EXDEV) && artifact->tree &&
        !nm_empty(artifact->spec->refresh) && !artifact->dest_removed) {
        artifact->crosses_mounts = answer->code == -EXDEV;
        artifact_replace_tree(artifact);
    } else if (answer->code == -EISDIR) {
        artifact_fail_with_answer(artifact, answer,
                                  "a downloaded file has the name of a folder, which can "
                                  "hold data; give the artifact a new destination, or "
                                  "rename the file at the source");
    } else if (answer->code < 0) {
        artifact_fail_with_answer(artifact, answer,
                                  "cannot move the artifact to its destination");
    } else {
        artifact_on_placed(artifact);
    }
}

/* Returns the downloaded file, or the selected folder of a tree. */
static const char *artifact_get_download(const struct client_artifact *artifact)
{
    return nm_arena_printf(artifact->arena, "%s/file%s%s", artifact->folder,
                           artifact->tree && *artifact->src.subdir ? "/" : "",
                           artifact->tree ? artifact->src.subdir : "");
}

/* Returns the path that the download gets, or the folder for the files of an archive. */
static const char *artifact_get_target(const struct client_artifact *artifact)
{
    if (artifact->as_file || artifact->tree || !nm_empty(artifact->src.archive))
        return artifact->dest;
    return nm_arena_printf(artifact->arena, "%s/%s", artifact->dest, artifact->src.name);
}

static void artifact_on_dest_created(const struct launcher_answer *answer, void *arg)
{
    struct client_artifact *artifact = arg;
    struct nm_error error = { 0 };
    const char *from;

    if (answer->code < 0 && answer->code != -EEXIST) {
        artifact_fail_with_answer(artifact, answer, "cannot create the destination");
        return;
    }
    if (artifact->is_unpacked) {
        artifact_merge(artifact, artifact_unpack_folder(artifact),
                       artifact_dest_folder(artifact));
        return;
    }
    if (!nm_empty(artifact->src.archive) && !artifact->tree) {
        artifact_create_folder(artifact, artifact_unpack_folder(artifact),
                               artifact_unpack);
        return;
    }
    from = artifact_get_download(artifact);
    artifact->dest = artifact_get_target(artifact);
    if (!artifact->tree || artifact_can_merge_tree(artifact))
        artifact_merge(artifact, from, artifact->dest); /* also to another file system */
    else if (template_sources_refresh(artifact->task->alloc, artifact->folder, from,
                                      artifact->dest, &error) < 0)
        artifact_fail(artifact, &error);
    else
        launcher_rename(artifact_launcher(artifact), from, artifact->dest,
                        artifact_on_moved, artifact);
}

/* Returns true if there is nothing to place: the mode is "dir", but the download is
 * neither a folder nor an archive. This is not an error. (In this case go-getter asks the
 * web server for the address of a repository, which Nomad does not follow.) */
static bool artifact_has_no_content(const struct client_artifact *artifact)
{
    return !artifact->tree && nm_streq(artifact->spec->getter_mode, "dir") &&
           nm_empty(artifact->src.archive);
}

static void artifact_place(struct client_artifact *artifact)
{
    const char *owner =
        alloc_task_runs_as_agent(artifact->task->alloc, artifact->task->task)
            ? client_agent_owner(artifact->arena)
            : NULL;

    if (artifact_has_no_content(artifact))
        artifact_on_placed(artifact);
    else
        launcher_mkdir(artifact_launcher(artifact), artifact_dest_folder(artifact), 0,
                       owner, artifact_on_dest_created, artifact);
}

/* ---- staging ----------------------------------------------------------------------- */

static void artifact_discard(struct client_artifact *artifact)
{
    launcher_remove(artifact_launcher(artifact), artifact->folder, artifact_on_discarded,
                    artifact);
}

/* Returns true if this is a check, and `digest` shows that the artifact is unchanged. */
static bool artifact_is_unchanged(const struct client_artifact *artifact,
                                  const char *digest)
{
    return artifact->all->purpose == FOR_CHECK &&
           task_digest_equals(artifact->task, DIGEST_ARTIFACT, artifact->index, digest);
}

/* Returns at most the size that a folder in memory needs for a copy of `path`. Such a
 * folder has one inode for each KiB, and a copy has neither holes nor hard links. */
static int64_t download_measure_copy(const char *path)
{
    char *const roots[] = { (char *)(uintptr_t)path, NULL };
    FTS *tree = fts_open(roots, FTS_PHYSICAL | FTS_NOCHDIR | FTS_XDEV, NULL);
    int64_t page = sysconf(_SC_PAGESIZE), bytes = 0, count = 0;
    const FTSENT *entry;

    if (!tree)
        return 0;
    while (count < MEASURED_ENTRIES_MAX && (entry = fts_read(tree)) != NULL) {
        count += entry->fts_info != FTS_DP;
        if (entry->fts_info == FTS_F)
            bytes += (NM_MIN(entry->fts_statp->st_size, INT64_C(1) << 48) + page - 1) /
                     page * page;
    }
    fts_close(tree);
    return NM_MAX(bytes, count << 10);
}

static void artifact_measure_space(void *arg)
{
    struct client_artifact *artifact = arg;

    artifact->space.bytes = download_measure_copy(artifact->space.path);
}

static void artifact_on_space_measured(void *arg)
{
    struct client_artifact *artifact = arg;
    struct nm_error error = { 0 };

    if (hook_check_secrets_size(artifact->task->task, artifact->space.bytes, &error) < 0)
        artifact_fail(artifact, &error);
    else
        artifact->space.next(artifact);
}

/* Calls `next`, or fails a prefetch if the files cannot fit into secrets/. `contents` is
 * relative to alloc_dir. */
static void artifact_check_space(struct client_artifact *artifact, const char *contents,
                                 void (*next)(struct client_artifact *artifact))
{
    struct client *client = artifact->task->alloc->client;

    if (artifact->all->purpose != FOR_PREFETCH || artifact->all->cancelled ||
        !hook_destination_is_in_memory(artifact->spec->relative_dest) ||
        !alloc_dir_has_noexec_secrets(client, true)) {
        next(artifact);
        return;
    }
    artifact->space.path =
        nm_arena_printf(artifact->arena, "%s/%s", client->o.alloc_dir, contents);
    artifact->space.next = next;
    artifact->work = (struct nm_work){ .run = artifact_measure_space,
                                       .done = artifact_on_space_measured,
                                       .arg = artifact };
    client->env->work(client->env, &artifact->work);
}

static void artifact_stage(struct client_artifact *artifact)
{
    struct artifact_slot *slot;

    if (artifact->all->cancelled || artifact_is_unchanged(artifact, artifact->digest)) {
        artifact_discard(artifact);
        return;
    }
    slot = artifact_slot_get(artifact->task, artifact->index);
    nm_arena_free(slot->arena);
    slot->arena = nm_arena_new();
    slot->folder = nm_arena_str(slot->arena, artifact->folder);
    slot->request = nm_arena_str(slot->arena, artifact->request);
    slot->archive = nm_arena_str(slot->arena, artifact->src.archive);
    slot->contents = nm_arena_str(slot->arena, artifact->is_unpacked
                                                   ? artifact_unpack_folder(artifact)
                                                   : artifact_get_download(artifact));
    slot->target = nm_arena_str(slot->arena, artifact_has_no_content(artifact)
                                                 ? ""
                                                 : artifact_get_target(artifact));
    alloc_memory_record(artifact->task->alloc, slot->arena);
    slot->tree = artifact->tree;
    slot->is_outdated = false;
    slot->is_unpacked = artifact->is_unpacked;
    memcpy(slot->digest, artifact->digest, sizeof slot->digest);
    artifact_finish(artifact);
}

static void artifact_on_trial_removed(const struct launcher_answer *answer, void *arg)
{
    if (answer->code < 0)
        artifact_fail_with_answer(arg, answer, "cannot remove temporary files");
    else
        artifact_stage(arg);
}

/* Keeps the unpacked files for the start. A single file is unpacked again, because its
 * name can have a variable that is still unknown. */
static void artifact_keep_unpacked(struct client_artifact *artifact)
{
    artifact->is_unpacked = !artifact->as_file;
    if (artifact->is_unpacked)
        artifact_stage(artifact);
    else
        launcher_remove(artifact_launcher(artifact), artifact_unpack_folder(artifact),
                        artifact_on_trial_removed, artifact);
}

static void artifact_stage_unpacked(struct client_artifact *artifact)
{
    artifact_check_space(artifact, artifact_unpack_folder(artifact),
                         artifact_keep_unpacked);
}

/* ---- checksum ---------------------------------------------------------------------- */

static bool artifact_is_watched(const struct client_artifact *artifact)
{
    return nm_streq(artifact->spec->refresh, "change");
}

static void artifact_on_verified(struct client_artifact *artifact)
{
    const struct artifacts_hook *all = artifact->all;
    const char *destination = artifact->spec->relative_dest;
    struct nm_error error = { 0 };

    if (artifact->as_file && !artifact->tree && !nm_empty(destination) &&
        !hook_template_destination(artifact->task, artifact->env, artifact->arena,
                                   destination, &error))
        artifact_fail(artifact, &error);
    else if (all->purpose == FOR_START)
        artifact_place(artifact);
    else if (all->purpose == FOR_PREFETCH && !all->cancelled && !artifact->tree &&
             !nm_empty(artifact->src.archive))
        artifact_create_folder(artifact, artifact_unpack_folder(artifact),
                               artifact_unpack);
    else
        artifact_check_space(artifact, artifact_get_download(artifact), artifact_stage);
}

static void artifact_on_digested_removed(const struct launcher_answer *answer, void *arg)
{
    struct client_artifact *artifact = arg;

    artifact->is_unpacked_for_digest = false;
    if (answer->code < 0)
        artifact_fail_with_answer(artifact, answer, "cannot remove temporary files");
    else
        artifact_on_verified(artifact);
}

static void artifact_fail_to_read(struct client_artifact *artifact, int code)
{
    struct nm_error error = { 0 };

    nm_fail(&error, code, "cannot read the downloaded file: %s", strerror(-code));
    artifact_fail(artifact, &error);
}

static void artifact_on_digested(struct client_artifact *artifact)
{
    struct nm_error error = { 0 };
    char hex[2 * sizeof artifact->reading.sum + 1];

    nm_hex(artifact->reading.sum, artifact->reading.sum_size, hex);
    if (artifact_is_watched(artifact))
        nm_hex(artifact->reading.sum, TASK_DIGEST_LEN / 2, artifact->digest);
    if (artifact->src.digest >= 0 && !nm_streq(hex, artifact->src.sum)) {
        nm_fail(&error, NM_EINVALID, "checksums did not match: expected %s, got %s",
                artifact->src.sum, hex);
        artifact_fail(artifact, &error);
    } else if (artifact->is_unpacked_for_digest) {
        launcher_remove(artifact_launcher(artifact), artifact_unpack_folder(artifact),
                        artifact_on_digested_removed, artifact);
    } else {
        artifact_on_verified(artifact);
    }
}

static void artifact_run_step(void *arg)
{
    struct client_artifact *artifact = arg;

    artifact->step_result = artifact_digest_step(&artifact->reading);
}

/* Queues each step of the digest behind the other work of the agent. */
static void artifact_continue_digest(void *arg)
{
    struct client_artifact *artifact = arg;
    struct nm_env *env = artifact->task->alloc->client->env;

    if (artifact->step_result < 0) {
        artifact_fail_to_read(artifact, artifact->step_result);
    } else if (artifact->step_result == 0) {
        artifact_on_digested(artifact);
    } else {
        artifact->work = (struct nm_work){ .run = artifact_run_step,
                                           .done = artifact_continue_digest,
                                           .arg = artifact };
        env->work(env, &artifact->work);
    }
}

static void artifact_start_digest(struct client_artifact *artifact, const char *path,
                                  bool is_tree)
{
    int kind = artifact->src.digest >= 0 ? artifact->src.digest : NM_SHA256;

    artifact->reading = (struct artifact_digest){ .path = path,
                                                  .is_tree = is_tree,
                                                  .kind = (enum nm_digest)kind };
    artifact->step_result = 1;
    artifact_continue_digest(artifact);
}

static void artifact_run_chmod(void *arg)
{
    struct client_artifact *artifact = arg;
    _cleanup_close_ int fd = artifact_open_download(artifact->file);

    if (fd < 0)
        artifact->step_result = fd;
    else if (fchmod(fd, 0644) < 0)
        artifact->step_result = -errno;
}

static void artifact_on_file_checked(void *arg)
{
    struct client_artifact *artifact = arg;

    if (artifact->step_result < 0)
        artifact_fail_to_read(artifact, artifact->step_result);
    else if (artifact->is_unpacked_for_digest)
        artifact_create_folder(artifact, artifact_unpack_folder(artifact),
                               artifact_unpack);
    else if (artifact->src.digest >= 0 || artifact_is_watched(artifact))
        artifact_start_digest(artifact, artifact->file, false);
    else
        artifact_on_verified(artifact);
}

static void artifact_on_fetched(const struct nm_error *error,
                                const struct nomad_fetch_result *result, void *arg)
{
    struct client_artifact *artifact = arg;
    struct nm_env *env = artifact->task->alloc->client->env;
    struct nm_error refusal = { 0 };

    artifact->fetch = NULL;
    if (error) {
        artifact_fail(artifact, error);
        return;
    }
    if (result->tree && artifact->src.digest >= 0) {
        nm_fail(&refusal, NM_EINVALID,
                "the source is a folder, which has no checksum: remove the option "
                "checksum, or use an archive");
        artifact_fail(artifact, &refusal);
        return;
    }
    artifact->tree = result->tree;
    if (*result->name && nm_empty(artifact->src.archive)) {
        /* The fetcher knows the file's name. If the fetcher has created the archive, as
         * for a repository, the same files can give different bytes. */
        artifact->src.archive = artifact_archive(artifact->arena, result->name);
        artifact->is_unpacked_for_digest = *artifact->src.archive && !artifact->tree &&
                                           artifact_is_watched(artifact) &&
                                           artifact->src.digest < 0;
    }
    if ((artifact->tree || artifact_has_no_content(artifact)) &&
        !artifact_is_watched(artifact)) {
        artifact_on_verified(artifact);
    } else if (artifact->tree) {
        artifact_start_digest(artifact, artifact->file, true);
    } else {
        artifact->work = (struct nm_work){ .run = artifact_run_chmod,
                                           .done = artifact_on_file_checked,
                                           .arg = artifact };
        env->work(env, &artifact->work);
    }
}

/* ---- download ---------------------------------------------------------------------- */
static enum fetch_metadata alloc_get_metadata_rule(const struct alloc_runner *alloc)
{
    if (client_allows_metadata(alloc->client, alloc->alloc->namespace))
        return FETCH_METADATA_OPEN;
    return alloc->client->cloud == CLOUD_NONE ? FETCH_METADATA_DENY_IF_POSSIBLE
                                              : FETCH_METADATA_DENY;
}

/* Returns the job's headers without Host, which Nomad also ignores. A proxy or a server
 * could use this header to select a destination that the client has not checked. */
static nomad_map artifact_get_headers(const struct client_artifact *artifact,
                                      struct nm_arena *arena)
{
    const nomad_map *given = &artifact->interpolated->getter_headers;
    nomad_map headers = { 0 };

    for (uint32_t i = 0; i < given->n; i++)
        if (!nm_strcaseeq(given->k[i], "Host"))
            nm_map_add(arena, &headers, given->k[i], given->v[i]);
    return headers;
}

static void artifact_fetch(struct client_artifact *artifact, const char *scheme,
                           const char *url, const char *to, int64_t bytes_max,
                           plugin_fetch_cb *cb)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct plugin *plugin =
        plugins_fetcher(artifact->task->alloc->client->plugins, scheme);
    struct nm_error error = { 0 };
    struct nomad_fetch_request rq = {
        .size = sizeof rq,
        .url = url,
        .dest = to,
        .headers = artifact_get_headers(artifact, arena),
        .options = artifact->interpolated->getter_options,
        .insecure = artifact->spec->getter_insecure,
        .max_bytes = bytes_max,
        .timeout = { NM_MAX(artifact_limits(artifact)->fetch_ns, 0) },
        .idle_timeout = { IDLE_TIMEOUT },
        .job_ns = artifact->task->alloc->alloc->namespace,
    };

    if (!plugin)
        nm_fail(&error, -ENOTSUP,
                "this node has no fetcher for '%s'; install a plugin of kind fetch that "
                "supports it",
                scheme);
    else if (artifact->all->cancelled)
        nm_fail(&error, -ECANCELED, "the task is being stopped");
    if (error.code)
        artifact_fail(artifact, &error);
    else
        artifact->fetch = plugin_fetch(
            plugin, &rq, alloc_get_metadata_rule(artifact->task->alloc), cb, artifact);
}

static void artifact_on_checksums_fetched(const struct nm_error *error,
                                          const struct nomad_fetch_result *result,
                                          void *arg)
{
    struct client_artifact *artifact = arg;
    struct nm_error err = { 0 };
    _cleanup_free_ char *text = nm_alloc(SUMS_BYTES_MAX + 1);
    _cleanup_close_ int fd = error ? -1 : artifact_open_download(artifact->sums);
    ssize_t n = fd < 0 ? -1 : read(fd, text, SUMS_BYTES_MAX);

    (void)result;
    artifact->fetch = NULL;
    if (n < 0)
        nm_fail(&err, error ? error->code : -EIO, "checksum file: %s",
                error ? error->what : "cannot be read");
    else
        artifact_sum_from(text, artifact->arena, &artifact->src, &err);
    if (err.code)
        artifact_fail(artifact, &err);
    else if (artifact_is_unchanged(artifact, artifact->src.sum))
        artifact_discard(artifact);
    else
        artifact_fetch(artifact, artifact->src.scheme, artifact->src.url, artifact->file,
                       NM_MAX(artifact_limits(artifact)->file_bytes, 0),
                       artifact_on_fetched);
}

static void artifact_on_folder_created(const struct launcher_answer *answer, void *arg)
{
    struct client_artifact *artifact = arg;
    const char *url = artifact->src.sums_url;

    if (answer->code < 0 && answer->code != -EEXIST)
        artifact_fail_with_answer(artifact, answer, "cannot create a folder");
    else if (!url)
        artifact_fetch(artifact, artifact->src.scheme, artifact->src.url, artifact->file,
                       NM_MAX(artifact_limits(artifact)->file_bytes, 0),
                       artifact_on_fetched);
    else
        artifact_fetch(artifact, nm_url_read_scheme(artifact->arena, url, NULL), url,
                       artifact->sums, SUMS_BYTES_MAX, artifact_on_checksums_fetched);
}

/* Sets the destination: the path of the file in mode "file", otherwise a folder. */
static int artifact_set_destination(struct client_artifact *artifact,
                                    struct nm_error *reterr)
{
    const char *d = nm_empty(artifact->spec->relative_dest)
                        ? "local/"
                        : artifact->spec->relative_dest;

    artifact->as_file = nm_streq(artifact->spec->getter_mode, "file");
    if (artifact->as_file && nm_empty(artifact->spec->relative_dest))
        d = nm_arena_printf(artifact->arena, "local/%s", artifact->src.name);
    if (nm_streq(artifact->spec->getter_mode, "dir") && nm_empty(artifact->src.archive) &&
        (artifact->src.digest >= 0 || artifact->src.sums_url))
        return nm_fail(reterr, NM_EINVALID,
                       "the checksum cannot be verified, because the source is not an "
                       "archive and the mode is \"dir\"");
    artifact->dest =
        hook_path(artifact->task, artifact->env, artifact->arena, d, true, reterr);
    if (!artifact->dest)
        return reterr->code;
    if (strchr(artifact->src.name, '/') || nm_streq(artifact->src.name, "..") ||
        (!artifact->as_file && nm_empty(artifact->src.archive) &&
         nm_empty(artifact->src.name) && !artifact->tree))
        artifact->src.name = "download";
    return 0;
}

static void artifact_set_folder(struct client_artifact *artifact, const char *folder)
{
    const char *alloc_dir = artifact->task->alloc->client->o.alloc_dir;

    artifact->folder = folder;
    artifact->file = nm_arena_printf(artifact->arena, "%s/%s/file", alloc_dir, folder);
    artifact->sums = nm_arena_printf(artifact->arena, "%s/%s/sums", alloc_dir, folder);
}

/* Creates the separate folder. Ignores errors from removing the old folder. */
static void artifact_on_folder_removed(const struct launcher_answer *answer, void *arg)
{
    struct client_artifact *artifact = arg;

    (void)answer;
    artifact_create_folder(artifact, artifact->folder, artifact_on_folder_created);
}

/* Starts with an empty folder: an earlier run of the agent may have left files there. */
static void artifact_download(struct client_artifact *artifact)
{
    launcher_remove(artifact_launcher(artifact), artifact->folder,
                    artifact_on_folder_removed, artifact);
}

static void artifact_on_prepared(const struct launcher_answer *answer, void *arg)
{
    (void)answer; /* The download reports a missing folder. */
    artifact_download(arg);
}

/* Puts a staged download at its destination. If moving the staged folder failed,
 * downloads the artifact again. */
static void artifact_on_staged_moved(const struct launcher_answer *answer, void *arg)
{
    struct client_artifact *artifact = arg;

    if (answer->code < 0) {
        artifact->is_unpacked = false;
        artifact_download(artifact);
    } else {
        artifact_place(artifact);
    }
}

/* Continues with a staged download. Returns false if there is none. Replaces the download
 * if the request has changed, for example because a hook has added a variable. */
static bool artifact_use_staged(struct client_artifact *artifact)
{
    _cleanup_(nm_arena_freep) struct nm_arena *staged = NULL;
    struct artifact_slot *slot;
    const char *folder;

    if (!artifact->task->changes.artifact_state)
        return false;
    slot = artifact_slot_get(artifact->task, artifact->index);
    if (!slot->arena)
        return false;
    staged = nm_take(&slot->arena);
    folder = nm_arena_str(artifact->arena, slot->folder);
    if (artifact->all->purpose == FOR_START &&
        (slot->is_outdated || !nm_streq(slot->request, artifact->request))) {
        launcher_remove(artifact_launcher(artifact), folder, artifact_on_prepared,
                        artifact);
        return true;
    }
    artifact->tree = slot->tree;
    artifact->is_unpacked = slot->is_unpacked;
    artifact->src.archive = nm_arena_str(artifact->arena, slot->archive);
    memcpy(artifact->digest, slot->digest, sizeof artifact->digest);
    if (artifact->all->purpose == FOR_REPLACE)
        artifact_place(artifact);
    else
        launcher_rename(artifact_launcher(artifact), folder, artifact->folder,
                        artifact_on_staged_moved, artifact);
    return true;
}

static const char *artifact_describe_request(struct client_artifact *artifact,
                                             const char *source)
{
    nomad_map headers = artifact->interpolated->getter_headers;
    nomad_map options = artifact->interpolated->getter_options;
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };

    nm_buf_puts(&text, source);
    for (uint32_t i = 0; i < headers.n; i++)
        nm_buf_printf(&text, "\n%s", headers.v[i]);
    for (uint32_t i = 0; i < options.n; i++)
        nm_buf_printf(&text, "\n%s", options.v[i]);
    return nm_arena_str(artifact->arena, nm_buf_cstr(&text));
}

static void artifact_on_granted(void *arg)
{
    struct client_artifact *artifact = arg;

    /* The folder of the allocation must not belong to the agent's user. */
    if (artifact->all->purpose == FOR_PREFETCH)
        launcher_mkdir(artifact_launcher(artifact), artifact->task->alloc->id, 0, NULL,
                       artifact_on_prepared, artifact);
    else if (!artifact_use_staged(artifact))
        artifact_download(artifact);
}

static void artifact_start(struct client_artifact *artifact)
{
    const struct alloc_runner *alloc = artifact->task->alloc;
    const char *source = artifact->interpolated->getter_source;
    enum purpose purpose = artifact->all->purpose;
    struct nm_error error = { 0 };
    const char *prefix = purpose == FOR_START      ? "fetch"
                         : purpose == FOR_PREFETCH ? "prefetch"
                                                   : "refresh";

    artifact->request = artifact_describe_request(artifact, source);
    artifact->ticket = (struct share_ticket){ .kind = SHARE_DOWNLOAD,
                                              .bytes = strlen(artifact->request),
                                              .on_granted = artifact_on_granted,
                                              .arg = artifact };
    artifact_set_folder(artifact,
                        nm_arena_printf(artifact->arena, "%s/.%s-%s-%u",
                                        artifact->task->alloc->id, prefix,
                                        artifact->task->task->name, artifact->index + 1));
    if (artifact_parse(source, &artifact->interpolated->getter_options, artifact->arena,
                       &artifact->src, &error) < 0 ||
        artifact_set_destination(artifact, &error) < 0 ||
        alloc_memory_charge(artifact->task->alloc, artifact->arena, 0, &error) < 0)
        artifact_fail(artifact, &error);
    else if (share_acquire(alloc->client, alloc->alloc->namespace, &artifact->ticket))
        artifact_on_granted(artifact);
}

static void artifacts_start_next(struct artifacts_hook *all)
{
    while (all->running_n < ARTIFACTS_PARALLEL_MAX && all->next < all->specs.n &&
           !all->cancelled) {
        uint32_t index = all->next++;
        struct client_artifact *artifact;

        if (!all->specs.v[index])
            continue;
        artifact = NM_GET(all->arena, struct client_artifact);
        artifact->all = all;
        artifact->task = all->task;
        artifact->arena = all->arena;
        artifact->env = all->env;
        artifact->spec = all->specs.v[index];
        artifact->interpolated = task_env_replace_fields(
            artifact->env, artifact->arena, &nm_task_artifact_schema, artifact->spec);
        artifact->index = index;
        all->running[all->running_n++] = artifact;
        artifact_start(artifact);
    }
    if (!all->running_n)
        artifacts_finish(all);
}

/* Creates an operation with no artifact selected yet. artifacts_finish() frees it. */
static struct artifacts_hook *
artifacts_new(struct task_runner *task, enum purpose purpose, artifacts_cb *cb, void *arg)
{
    struct nm_arena *arena = nm_arena_new();
    struct artifacts_hook *all = NM_GET(arena, struct artifacts_hook);

    *all = (struct artifacts_hook){
        .task = task, .purpose = purpose, .cb = cb, .arg = arg, .arena = arena
    };
    all->env = task_runner_env(task, arena);
    for (uint32_t i = 0; i < task->task->artifacts.n; i++)
        nm_list_push(arena, &all->specs, NULL);
    task_runner_request_begin(task);
    return all;
}

static void artifacts_include(struct artifacts_hook *all, uint32_t index)
{
    all->specs.v[index] =
        NM_COPY(all->arena, nm_task_artifact, all->task->task->artifacts.v[index]);
}

/* ---- operations outside the hook --------------------------------------------------- */

struct artifacts_hook *artifacts_prefetch(struct task_runner *task, artifacts_cb *cb,
                                          void *arg)
{
    struct artifacts_hook *all = artifacts_new(task, FOR_PREFETCH, cb, arg);

    for (uint32_t i = 0; i < all->specs.n; i++)
        if (!artifact_is_staged(task, i))
            artifacts_include(all, i);
    artifacts_start_next(all);
    return all;
}

static struct artifacts_hook *slot_start_run(struct artifact_slot *slot,
                                             enum purpose purpose, artifacts_cb *cb,
                                             void *arg)
{
    struct artifacts_hook *all = artifacts_new(slot->task, purpose, cb, arg);

    artifacts_include(all, slot->index);
    artifacts_start_next(all);
    return all;
}

struct artifacts_hook *artifact_check(struct artifact_slot *slot, artifacts_cb *cb,
                                      void *arg)
{
    assert(!slot->arena);
    return slot_start_run(slot, FOR_CHECK, cb, arg);
}

struct artifacts_hook *artifact_replace(struct artifact_slot *slot, artifacts_cb *cb,
                                        void *arg)
{
    assert(slot->arena);
    return slot_start_run(slot, FOR_REPLACE, cb, arg);
}

void artifacts_abandon(struct artifacts_hook *all)
{
    all->cb = NULL;
    artifacts_cancel_fetches(all);
}

/* ---- hook -------------------------------------------------------------------------- */

static bool artifact_is_due(const struct task_runner *task, uint32_t index)
{
    const struct nm_task_artifact *artifact =
        NM_AT(nm_task_artifact, task->task->artifacts, index);
    /* The machine can have restarted since an earlier process of the agent has run. */
    uint32_t done = hook_destination_is_in_memory(artifact->relative_dest)
                        ? task->hooks_run
                        : task->hooks_done;

    return !(done & (1u << HOOK_artifacts)) || artifact_is_staged(task, index) ||
           nm_streq(artifact->refresh, "restart");
}

bool hook_artifacts_are_due(const struct task_runner *task)
{
    for (uint32_t i = 0; i < task->task->artifacts.n; i++)
        if (artifact_is_due(task, i))
            return true;
    return false;
}

/* Charges the interpolated blocks in advance. A failed download frees them only after an
 * answer of the launcher, and many tasks can start meanwhile. */
static int artifacts_charge_memory(struct artifacts_hook *all)
{
    enum { TEXT_COPIES = 4 }; /* block, request, parsed source and destination */
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    size_t references_left = *all->env->references_left;

    for (uint32_t i = 0; i < all->specs.n; i++)
        if (all->specs.v[i])
            task_env_replace_fields(all->env, arena, &nm_task_artifact_schema,
                                    all->specs.v[i]);
    *all->env->references_left = references_left;
    return alloc_memory_charge(all->task->alloc, all->arena,
                               TEXT_COPIES * nm_arena_size(arena), &all->err);
}

void hook_artifacts_start(struct task_runner *task)
{
    struct artifacts_hook *all;

    if (task->task->artifacts.n == 0) {
        task_runner_hook_end(task, NULL);
        return;
    }
    task_runner_emit(task, task_event_new("Downloading Artifacts"));
    all = task->hook_data[HOOK_artifacts] = artifacts_new(task, FOR_START, NULL, NULL);
    for (uint32_t i = 0; i < all->specs.n; i++)
        if (artifact_is_due(task, i))
            artifacts_include(all, i);
    if (artifacts_charge_memory(all) < 0)
        artifacts_finish(all);
    else
        artifacts_start_next(all);
}

void hook_artifacts_cancel(struct task_runner *task)
{
    if (task->hook_data[HOOK_artifacts])
        artifacts_cancel_fetches(task->hook_data[HOOK_artifacts]);
}
