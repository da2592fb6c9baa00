/* SPDX-License-Identifier: Apache-2.0 */
/* Downloads the images and artifacts of a new allocation while its predecessor still
 * runs, unless the group has update { prefetch = false }. Batch work has no update block
 * and no deadline: its predecessor can run to its end.
 *
 * The servers stop the predecessor when they place its successor. The client postpones
 * this stop until the downloads have succeeded. Failed downloads are repeated until
 * healthy_deadline, at which running downloads fail, too. The successor is then
 * unhealthy, and the predecessor runs until the successor is stopped. If that successor
 * is replaced, its replacement postpones the stop in turn.
 *
 * The drivers also check the new configuration. If a driver rejects it, the successor is
 * unhealthy without waiting for the deadline, and the predecessor keeps running. If some
 * values exist only at the start, the drivers check the others.
 *
 * A failure does not keep the predecessor if the download can still succeed at the start
 * of the task. Otherwise such a job could never be updated.
 *
 * If a download lacks a variable, or the task has secret blocks, each attempt first
 * requests the credentials of the task: the identities, a temporary token of the secret
 * store, and the secret blocks. Provider programs run only for a download.
 *
 * A template that would wait for a denied variable or an absent catalog counts as a
 * failed download (template/template_probe.c).
 *
 * The state of the downloads is not saved: after a restart of the agent the successor
 * starts its downloads again.
 *
 * A validation runs the checks once for an allocation that is only planned. It has no
 * events, credentials, artifacts, devices or probes. A failed download is a rejection if
 * it would keep a predecessor, unless the driver reports a temporary failure. If the
 * allocation lacks is_prefetching, the driver does not receive the image, and so
 * downloads nothing.
 *
 * Between two nodes, the servers pass the state on. The predecessor has awaits_successor
 * until the successor reports the end of is_prefetching, or is stopped and needs no
 * replacement (sched/reconcile/kept.c). */
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/backoff.h"
#include "base/memory/hash.h"
#include "base/resolve.h"
#include "client/allocation/allocation.h"
#include "client/hooks/artifact.h"
#include "client/hooks/artifact_stage.h"
#include "client/hooks/hook_firewall.h"
#include "client/hooks/hook_metadata.h"
#include "client/network/bridge.h"
#include "client/network/network.h"
#include "client/network/providers.h"
#include "client/node/node.h"
#include "client/services/services.h"
#include "client/state/alloc_memory.h"
#include "client/state/redact.h"
#include "client/state/share.h"
#include "client/template/template_hook.h"
#include "client/volumes/storage.h"
#include "client/volumes/volumes.h"
#include "jobspec/jobspec.h"
#include "plugin/facts.h"
#include "plugin/kinds/device.h"
#include "plugin/program_search.h"
#include "plugin/task_memory.h"

#define RETRY_MIN (2 * NM_SECOND)
#define RETRY_MAX (30 * NM_SECOND)
#define SMALL_ENV_BYTES (128u << 10) /* every kernel accepts a smaller environment */
/* Limits the options of a task in a validation, which has no assured memory. */
#define VALIDATED_BYTES_MAX (512u << 10)
/* A task with more pairs of a template and an artifact is not checked for collisions,
 * because each pair costs a lookup. */
#define COLLISION_PAIRS_MAX 1024
#define COLLISION_DEPTH_MAX 32 /* Each folder of a path costs a lookup, too. */
#define PROVIDED_PATHS_BYTES_MAX (16u << 10)
#define SCRIPT_LINE_MAX 127    /* bytes; every kernel reads the whole of a shorter line */
#define UNKNOWN_VALUE "${unknown}" /* see unknown_options in docs/SDK.md */

struct alloc_prefetch_download {
    struct task_runner *task;
    /* Each is NULL if the download has ended, or never began. */
    struct driver_task *handle;
    struct artifacts_hook *artifacts;
    struct user_check *user_check;
    struct policy_request *policy_request;
    struct policy_request *metadata_request;
    struct policy_request *firewall_request;
    struct policy_request *network_request; /* only the first task has one */
    struct plugin_request *connect_request; /* precedes delegation_request */
    struct policy_request *delegation_request;
    struct plugin_request *device_request;
    struct template_probe *probe;
    struct share_ticket ticket; /* counts as one running download while it waits */
    void (*paced_step)(struct alloc_prefetch_download *download);
    nomad_map device_env;    /* valid only during download_on_container_device() */
    uint32_t next_device;    /* index of the group of devices to check next */
    bool is_partial;         /* `handle` has only the known values of the config */
    bool needs_credentials;  /* decided before the first attempt has read any */
    bool awaits_credentials; /* counts as one running download */
    bool has_new_files;      /* the checks have not seen the staged artifacts yet */
    char *last_failure;      /* the reason of the latest failed attempt, or NULL */
    bool is_faultless;       /* the last attempt has not failed for this task */
};

/* A request to the launcher. Its answer frees it. */
struct policy_request {
    struct alloc_prefetch_download *download; /* NULL after a cancellation */
};

struct alloc_prefetch {
    size_t running;
    bool must_repeat; /* a download of the current attempt has failed */
    bool is_rejected; /* a driver has rejected the configuration of a task */
    unsigned attempts;
    struct nm_timer retry, deadline;
    /* Only a validation sets these members. */
    alloc_validated_cb *validated;
    void *validated_arg;
    char *rejection;
    bool is_incomplete;                 /* a driver has not judged its task */
    struct alloc_prefetch_download v[]; /* one for each task */
};

/* Returns the allocation that `alloc` replaces on this node, or NULL. Skips predecessors
 * that were replaced before they started. */
static struct alloc_runner *alloc_find_replaced(const struct alloc_runner *alloc)
{
    struct alloc_runner *old =
        client_alloc(alloc->client, alloc->alloc->previous_allocation);

    while (old && old->phase < ALLOC_RUNNING)
        old = client_alloc(alloc->client, old->alloc->previous_allocation);
    return old;
}

/* Returns true after `alloc stop` and during a drain. */
static bool alloc_must_migrate(const struct alloc_runner *alloc)
{
    return alloc->alloc->desired_transition && alloc->alloc->desired_transition->migrate;
}

static bool alloc_prefetches(const struct alloc_runner *alloc)
{
    return jobspec_group_prefetches(alloc->alloc->job, alloc->tg);
}

/* Returns false if the predecessor must stop even without a working successor. */
static bool alloc_can_keep_predecessor(const struct alloc_runner *alloc)
{
    const struct alloc_runner *old = alloc_find_replaced(alloc);

    if (!alloc_prefetches(alloc))
        return false;
    return alloc->alloc->is_prefetching ||
           (old && !old->ending && !alloc_must_migrate(old) &&
            old->alloc->job->version != alloc->alloc->job->version);
}

/* Returns true if a task that runs earlier can provide the files of this task. With
 * prefetch = true, the job states that its files exist in advance. */
static bool task_follows_another(const struct task_runner *task)
{
    if (task->alloc->tg->update && task->alloc->tg->update->prefetch)
        return false;
    if (task->task->lifecycle)
        return !nm_streq(task->task->lifecycle->hook, "prestart");
    for (size_t i = 0; i < task->alloc->tasks_n; i++) {
        const struct nm_task_lifecycle_config *other =
            task->alloc->tasks[i]->task->lifecycle;

        if (other && nm_streq(other->hook, "prestart") && !other->sidecar)
            return true;
    }
    return false;
}

/* Returns true if another task of the group is a prestart task, even a sidecar. */
static bool task_has_prestart_neighbor(const struct task_runner *task)
{
    for (size_t i = 0; i < task->alloc->tasks_n; i++) {
        const struct nm_task *other = task->alloc->tasks[i]->task;

        if (other != task->task && other->lifecycle &&
            nm_streq(other->lifecycle->hook, "prestart"))
            return true;
    }
    return false;
}

/* Returns true if the text has a variable that is not one of the client's own. */
static bool text_can_use_template(const char *text)
{
    for (; (text = strstr(text, "${")) != NULL; text++)
        if (!nm_has_prefix(text, "${NOMAD_") && !nm_has_prefix(text, "${attr.") &&
            !nm_has_prefix(text, "${meta.") && !nm_has_prefix(text, "${node."))
            return true;
    return false;
}

/* Returns true if no hook of the task can change this part of its configuration, which
 * can be NULL. */
static bool value_is_known(const struct task_runner *task, const struct task_env *env,
                           struct nm_arena *arena, const struct nm_value *value)
{
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };

    if (value)
        nm_value_to_json(value, &text);
    if (text_can_use_template(nm_buf_cstr(&text)) && task_lacks_template_env(task))
        return false;
    return !strstr(task_env_replace(env, arena, nm_buf_cstr(&text)), "${");
}

static bool task_value_is_known(struct task_runner *task, const struct nm_value *value)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    return value_is_known(task, task_runner_env(task, arena), arena, value);
}

/* Returns the value that a text will have at the start of the task, or UNKNOWN_VALUE. */
static const char *task_predict_text(const struct task_runner *task,
                                     const struct task_env *env, const char *text,
                                     struct nm_arena *arena)
{
    if (text_can_use_template(nm_s(text)) && task_lacks_template_env(task))
        return UNKNOWN_VALUE;
    text = task_env_replace(env, arena, text);
    return strstr(text, "${") ? UNKNOWN_VALUE : text;
}

static const char *task_predict_user(struct task_runner *task, struct nm_arena *arena)
{
    const char *user = nm_s(task->task->user);

    if (!strstr(user, "${"))
        return user;
    return task_predict_text(task, task_runner_env(task, arena), user, arena);
}

static bool task_is_local_container(const struct task_runner *task)
{
    return plugin_driver_isolation(task->plugin) == NOMAD_FS_IMAGE &&
           !(plugin_driver_flags(task->plugin) & NOMAD_RUNS_ELSEWHERE);
}

/* Returns true if a template or a plugin can define variables with any name. */
static bool task_can_get_any_variable(const struct task_runner *task)
{
    const struct nm_task *spec = task->task;

    return task_lacks_template_env(task) || !nm_empty(spec->kind) || spec->vault ||
           spec->ingress_plugin || (spec->resources && spec->resources->devices.n);
}

/* Returns true if a template or a plugin can change PATH. A secret store sets only the
 * variables for its token and its namespace. */
static bool task_can_get_path(const struct task_runner *task)
{
    const struct nm_task *spec = task->task;

    if (!nm_empty(spec->kind) || spec->ingress_plugin ||
        (spec->resources && spec->resources->devices.n))
        return true;
    return hook_template_can_set(task, "PATH");
}

/* Returns `env` with only SMALL_ENV_BYTES of the variables that a hook or an unknown
 * option can shorten or remove. Their length must not reject the update. For a container,
 * appends an unknown PATH if the start can have a value that the result lacks. */
static const char *const *task_predict_env(struct task_runner *task,
                                           const char *const *env, struct nm_arena *arena)
{
    bool is_final =
        !task_lacks_template_env(task) && task_value_is_known(task, task->task->config);
    bool can_get_path = task_can_get_path(task);
    size_t count = 0, space = SMALL_ENV_BYTES;
    const char **kept;

    while (env[count])
        count++;
    kept = NM_GET_N(arena, count + 2, const char *);
    for (count = 0; *env; env++) {
        size_t uncertain = is_final && !strstr(*env, "${") ? 0 : strlen(*env);

        /* The name of a variable can also contain a reference. */
        can_get_path |= uncertain >= space || (*env)[strcspn(*env, "$=")] == '$';
        if (uncertain >= space)
            continue;
        space -= uncertain;
        kept[count++] = *env;
    }
    if (can_get_path && task_is_local_container(task))
        kept[count] = "PATH=" UNKNOWN_VALUE;
    return kept;
}

/* Returns the mounts of volumes. Only the host volumes of containers have a source. The
 * target UNKNOWN_VALUE also represents mounts that hooks or unknown options can add. */
static nm_list task_predict_mounts(struct task_runner *task, struct nm_arena *arena)
{
    struct nomad_mount mount = { .size = sizeof mount, .task_path = UNKNOWN_VALUE };
    const struct nm_task *spec = task->task;
    const struct task_env *env =
        spec->volume_mounts.n ? task_runner_env(task, arena) : NULL;
    nm_list mounts = { 0 };

    mount.host_path = mount.propagation = mount.selinux_label = "";
    hook_storage_add_mounts(task, arena, &mounts);
    for (uint32_t i = 0; i < mounts.n; i++)
        ((struct nomad_mount *)mounts.v[i])->host_path = "";
    if (!task_value_is_known(task, spec->config) ||
        (spec->resources && spec->resources->devices.n))
        nm_list_push(arena, &mounts, nm_arena_mem(arena, &mount, sizeof mount));
    for (uint32_t i = 0; i < spec->volume_mounts.n; i++) {
        const struct nm_volume_mount *wanted = spec->volume_mounts.v[i];
        const struct nomad_mount *resolved =
            hook_volumes_predict_mount(task, i, arena, NM_UNREAD);

        mount.task_path = task_predict_text(task, env, wanted->destination, arena);
        mount.readonly = resolved ? resolved->readonly : wanted->read_only;
        mount.host_path =
            resolved && task_is_local_container(task) ? resolved->host_path : "";
        nm_list_push(arena, &mounts, nm_arena_mem(arena, &mount, sizeof mount));
    }
    return mounts;
}

/* Lists the mounts of the volumes that exist. Fails if one of them is forbidden. */
static int task_list_host_mounts(struct task_runner *task, struct nm_arena *arena,
                                 nm_list *ret, struct nm_error *reterr)
{
    *ret = (nm_list){ 0 };
    for (uint32_t i = 0; i < task->task->volume_mounts.n; i++) {
        struct nm_error error = { 0 };
        struct nomad_mount *mount = hook_volumes_predict_mount(task, i, arena, &error);

        if (error.code == -EACCES)
            return nm_fail(reterr, error.code, "%s", error.what);
        /* A storage plugin will mount its volume below this folder. */
        if (mount && nm_empty(mount->host_path))
            mount->host_path = storage_base(task->alloc->client, arena);
        if (mount)
            nm_list_push(arena, ret, mount);
    }
    return 0;
}

/* Returns the paths that the job chooses for the files of a task's identities. */
static nomad_strings task_list_identity_paths(const struct nm_task *spec,
                                              struct nm_arena *arena)
{
    nomad_strings paths = { 0 };

    for (uint32_t i = 0; i <= spec->identities.n; i++) {
        const struct nm_workload_identity *identity =
            i < spec->identities.n ? spec->identities.v[i] : spec->identity;

        if (identity && identity->file && !nm_empty(identity->filepath))
            nm_strings_push(arena, &paths, identity->filepath);
    }
    return paths;
}

/* Returns the template sources and identity files in the allocation's folder. */
static nomad_strings task_list_paths(const struct task_runner *task,
                                     struct nm_arena *arena)
{
    const struct nm_task *spec = task->task;
    nomad_strings paths = task_list_identity_paths(spec, arena);

    for (uint32_t i = 0; i < spec->templates.n; i++) {
        const struct nm_template *template = spec->templates.v[i];

        if (nm_empty(template->embedded_tmpl) && !alloc_can_read_node_files(task->alloc))
            nm_strings_push(arena, &paths, nm_s(template->source_path));
    }
    return paths;
}

/* Returns the value of a folder of `path` in `places`, or NM_NOWHERE. */
static uint32_t places_find_parent(const struct nm_places *places, const char *path,
                                   struct nm_arena *arena)
{
    char *parent = nm_arena_strn(arena, path, strnlen(path, PATH_MAX));
    char *slash = strchr(parent, '/');
    uint32_t found = NM_NOWHERE;

    for (int depth = 0; slash && found == NM_NOWHERE && depth < COLLISION_DEPTH_MAX;
         depth++) {
        *slash = '\0';
        found = nm_places_get(places, parent);
        *slash = '/';
        slash = strchr(slash + 1, '/');
    }
    return found;
}

/* Returns a path whose folders the artifact creates for any source, or "". The mode "dir"
 * can create nothing, and a refresh can replace the destination. */
static const char *artifact_predict_entry(struct task_runner *task,
                                          const struct nm_task_artifact *artifact,
                                          const struct task_env *env,
                                          struct nm_arena *arena)
{
    const char *text = artifact->relative_dest, *path;

    if (nm_empty(text) || !nm_empty(artifact->refresh) ||
        nm_streq(artifact->getter_mode, "dir") ||
        !value_is_known(task, env, arena, nm_value_str(arena, text)))
        return "";
    path = hook_path(task, env, arena, text, true, NM_UNREAD);
    if (!path || nm_streq(artifact->getter_mode, "file"))
        return nm_s(path);
    return nm_arena_printf(arena, "%s/", path);
}

/* Fails if the file of an identity and that of a template would contain each other.
 * `files` has the path of each template or NULL, and `places` finds them. */
static int task_check_identity_files(struct task_runner *task, const struct task_env *env,
                                     const char *const *files, struct nm_places *places,
                                     struct nm_arena *arena, struct nm_error *reterr)
{
    _cleanup_(nm_places_done) struct nm_places identities = { 0 };
    nomad_strings texts = task_list_identity_paths(task->task, arena);
    uint32_t found = NM_NOWHERE, count = task->task->templates.n;

    for (uint32_t i = 0; count && found == NM_NOWHERE && i < texts.n; i++) {
        const char *path = hook_path(task, env, arena, texts.v[i], true, NM_UNREAD);

        if (!path || !value_is_known(task, env, arena, nm_value_str(arena, texts.v[i])))
            continue;
        nm_places_put(&identities, path, i);
        if (places_find_parent(places, path, arena) != NM_NOWHERE)
            found = i;
    }
    for (uint32_t i = 0; texts.n && found == NM_NOWHERE && i < count; i++)
        found = places_find_parent(&identities, nm_s(files[i]), arena);
    if (found == NM_NOWHERE)
        return 0;
    return nm_fail(reterr, NM_EINVALID,
                   "the filepath '%.200s' of an identity is above or below the file of a "
                   "template: change one of the paths",
                   texts.v[found]);
}

/* Checks the destinations of templates whose variables are known. */
static int task_check_destinations(struct task_runner *task, const struct task_env *env,
                                   struct nm_arena *arena, struct nm_error *reterr)
{
    _cleanup_(nm_places_done) struct nm_places places = { 0 };
    const nm_list *templates = &task->task->templates;
    const char **files = NM_GET_N(arena, templates->n + 1, const char *);

    for (uint32_t i = 0; i < templates->n; i++) {
        const char *path = nm_s(NM_AT(nm_template, *templates, i)->dest_path);

        if (!value_is_known(task, env, arena, nm_value_str(arena, path)))
            continue;
        files[i] = hook_template_destination(task, env, arena, path, reterr);
        if (!files[i])
            return reterr->code;
        nm_places_put(&places, files[i], i);
    }
    for (uint32_t i = 0; i < templates->n; i++)
        if (places_find_parent(&places, nm_s(files[i]), arena) != NM_NOWHERE)
            return nm_fail(reterr, NM_EINVALID,
                           "the destination '%.200s' of a template is below the file "
                           "of another template: change one of the destinations",
                           NM_AT(nm_template, *templates, i)->dest_path);
    if (task_check_identity_files(task, env, files, &places, arena, reterr) < 0)
        return reterr->code;
    for (uint32_t i = 0; templates->n && i < task->task->artifacts.n; i++) {
        const char *entry =
            artifact_predict_entry(task, task->task->artifacts.v[i], env, arena);
        uint32_t found = places_find_parent(&places, entry, arena);

        if (found != NM_NOWHERE)
            return nm_fail(reterr, NM_EINVALID,
                           "the destination '%.200s' of a template is the folder of an "
                           "artifact: change one of the destinations",
                           NM_AT(nm_template, *templates, found)->dest_path);
    }
    return 0;
}

/* Checks the paths whose variables are known. */
static int task_check_paths(struct task_runner *task, struct nm_arena *arena,
                            struct nm_error *reterr)
{
    nomad_strings paths = task_list_paths(task, arena);
    const struct task_env *env =
        paths.n || task->task->templates.n ? task_runner_env(task, arena) : NULL;

    if (task_check_destinations(task, env, arena, reterr) < 0)
        return reterr->code;
    for (uint32_t i = 0; i < paths.n; i++)
        if (value_is_known(task, env, arena, nm_value_str(arena, paths.v[i])) &&
            !hook_template_destination(task, env, arena, paths.v[i], reterr))
            return reterr->code;
    for (uint32_t i = 0; i < task->task->templates.n; i++) {
        const struct nm_template *template = task->task->templates.v[i];
        const char *source = nm_s(template->source_path);

        if (value_is_known(task, env, arena, nm_value_str(arena, source)) &&
            template_source_check(task, env, template, reterr) < 0)
            return reterr->code;
    }
    return 0;
}

/* Returns true if the staged downloads have a folder at `path`, or a file in place of a
 * parent folder. All downloads that can contain `path` must block it, because a folder of
 * one artifact can replace a file of another one. */
static bool artifacts_block_path(struct task_runner *task, int alloc_dir,
                                 const char *path)
{
    bool is_blocked = false;

    for (uint32_t i = 0; i < task->task->artifacts.n; i++) {
        const struct artifact_slot *slot = artifact_slot_get(task, i);
        size_t length = strlen(slot->target);
        _cleanup_free_ char *staged = NULL;
        _cleanup_close_ int fd = -1;
        struct stat status;

        if (!length || !nm_has_prefix(path, slot->target) ||
            (path[length] && path[length] != '/'))
            continue;
        staged = nm_asprintf("%s%s", slot->contents, path + length);
        fd = nm_resolve_beneath(alloc_dir, staged, O_NOFOLLOW);
        if (fd != -ENOTDIR &&
            (fd < 0 || fstat(fd, &status) < 0 || !S_ISDIR(status.st_mode)))
            return false;
        is_blocked = true;
    }
    return is_blocked;
}

/* Returns true if the start will place exactly the downloads that are staged now. */
static bool task_has_final_downloads(struct task_runner *task, const struct task_env *env,
                                     struct nm_arena *arena)
{
    for (uint32_t i = 0; i < task->task->artifacts.n; i++) {
        const struct nm_task_artifact *artifact = task->task->artifacts.v[i];

        if (!artifact_is_staged(task, i) ||
            strstr(artifact_slot_get(task, i)->request, "${") ||
            !value_is_known(task, env, arena,
                            nm_value_str(arena, nm_s(artifact->relative_dest))))
            return false;
    }
    return true;
}

/* Fails if a download prevents a template from writing to the task's own folder. */
static int task_check_collisions(struct task_runner *task, struct nm_error *reterr)
{
    const nm_list *templates = &task->task->templates;
    size_t pair_count = (size_t)templates->n * task->task->artifacts.n;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *folder =
        nm_arena_printf(arena, "%s/%s/", task->alloc->id, task->task->name);
    _cleanup_close_ int alloc_dir = -1;
    const struct task_env *env;

    if (!pair_count || pair_count > COLLISION_PAIRS_MAX)
        return 0;
    env = task_runner_env(task, arena);
    if (!task_has_final_downloads(task, env, arena))
        return 0;
    alloc_dir = open(task->alloc->client->o.alloc_dir, O_PATH | O_CLOEXEC);
    for (uint32_t i = 0; alloc_dir >= 0 && i < templates->n; i++) {
        const char *text = nm_s(NM_AT(nm_template, *templates, i)->dest_path);
        const char *path = hook_path(task, env, arena, text, true, NM_UNREAD);

        if (path && nm_has_prefix(path, folder) &&
            value_is_known(task, env, arena, nm_value_str(arena, text)) &&
            artifacts_block_path(task, alloc_dir, path))
            return nm_fail(reterr, NM_EINVALID,
                           "the destination '%.200s' of a template is a downloaded "
                           "folder, or is below a downloaded file: change the "
                           "destination of the template or of the artifact",
                           text);
    }
    return 0;
}

/* Returns true if templates cannot use a source that an earlier allocation has left. */
static bool task_distrusts_disk(const struct task_runner *task)
{
    const struct alloc_runner *alloc = task->alloc;

    return jobspec_group_passes_disk(alloc->tg) &&
           !client_allows_shared_templates(alloc->client, alloc->alloc->namespace);
}

/* Returns the paths in the task's folder at or below which a file can appear before
 * the start, or before the templates are rendered. Returns NULL if they are unknown. */
static const nomad_strings *task_list_provided_paths(struct task_runner *task,
                                                     bool with_templates,
                                                     struct nm_arena *arena)
{
    const struct nm_task *spec = task->task;
    const struct nm_ephemeral_disk *disk = task->alloc->tg->ephemeral_disk;
    const char *folder = nm_arena_printf(arena, "%s/%s", task->alloc->id, spec->name);
    nomad_strings *paths = NM_GET_N(arena, 1, nomad_strings);
    nomad_strings destinations = task_list_identity_paths(spec, arena), files = { 0 };
    const struct task_env *env = task_runner_env(task, arena);

    if (!nm_empty(spec->kind) || spec->ingress_plugin || task_has_prestart_neighbor(task))
        return NULL;
    if (spec->dispatch_payload ||
        (disk && (disk->sticky || disk->migrate || disk->retain.ns) &&
         (with_templates || !task_distrusts_disk(task))))
        nm_strings_push(arena, paths, "local");
    if (spec->artifacts.n && task_has_final_downloads(task, env, arena))
        files = artifacts_list_staged(task, arena);
    else
        for (uint32_t i = 0; i < spec->artifacts.n; i++)
            nm_strings_push(
                arena, &destinations,
                nm_s(NM_AT(nm_task_artifact, spec->artifacts, i)->relative_dest));
    for (uint32_t i = 0; with_templates && i < spec->templates.n; i++)
        nm_strings_push(arena, &destinations,
                        nm_s(NM_AT(nm_template, spec->templates, i)->dest_path));
    for (uint32_t i = 0; i < destinations.n; i++) {
        const char *text = destinations.v[i];
        const char *path = hook_path(task, env, arena, text, true, NM_UNREAD);

        if (!path || !value_is_known(task, env, arena, nm_value_str(arena, text)))
            return NULL;
        nm_strings_push(arena, &files, path);
    }
    for (uint32_t i = 0; i < files.n; i++) {
        if (nm_streq(files.v[i], task->alloc->id))
            return NULL;
        if (nm_has_prefix(files.v[i], folder))
            nm_strings_push(arena, paths, files.v[i] + strlen(folder));
    }
    return paths;
}

/* Returns the text after "#!" in the first line that a template writes, or NULL if this
 * line is uncertain. */
static const char *template_get_script_line(const struct nm_template *template,
                                            struct nm_arena *arena)
{
    const char *left = nm_empty(template->left_delim) ? "{{" : template->left_delim;
    const char *text = nm_s(template->embedded_tmpl), *end = strchr(text, '\n'), *action;

    if (!nm_has_prefix(text, "#!") || !end || end - text > SCRIPT_LINE_MAX)
        return NULL;
    action = strstr(text, left);
    /* An action with "-" removes the line break before it. */
    if (action && (action <= end || (action <= end + strspn(end, " \t\r\n") &&
                                     action[strlen(left)] == '-')))
        return NULL;
    return nm_arena_strn(arena, text + 2, (size_t)(end - text) - 2);
}

static bool template_is_executable(const struct nm_template *template)
{
    char *end;
    unsigned long mode = strtoul(nm_s(template->perms), &end, 8);

    return *end || mode & 0111;
}

/* Returns the files of templates that the task cannot execute, as "/secrets/NAME" or
 * "/local/NAME". */
static nomad_strings task_list_noexec_files(struct task_runner *task,
                                            struct nm_arena *arena)
{
    _cleanup_(nm_places_done) struct nm_places executable = { 0 };
    const char *folder =
        nm_arena_printf(arena, "%s/%s/", task->alloc->id, task->task->name);
    const nm_list *templates = &task->task->templates;
    const struct task_env *env = templates->n ? task_runner_env(task, arena) : NULL;
    bool has_noexec_secrets =
        templates->n && alloc_dir_has_noexec_secrets(task->alloc->client);
    nomad_strings candidates = { 0 }, files = { 0 };

    for (uint32_t i = 0; i < templates->n; i++) {
        const struct nm_template *template = templates->v[i];
        const char *path =
            hook_path(task, env, arena, nm_s(template->dest_path), true, NM_UNREAD);

        if (!path || !nm_has_prefix(path, folder))
            continue;
        path += strlen(folder) - 1;
        if (!template_is_executable(template) ||
            (has_noexec_secrets && nm_has_prefix(path, "/secrets/")))
            nm_strings_push(arena, &candidates, path);
        else
            nm_places_put(&executable, path, i);
    }
    for (uint32_t i = 0; i < candidates.n; i++)
        if ((nm_has_prefix(candidates.v[i], "/secrets/") ||
             nm_has_prefix(candidates.v[i], "/local/")) &&
            nm_places_get(&executable, candidates.v[i]) == NM_NOWHERE)
            nm_strings_push(arena, &files, candidates.v[i]);
    return files;
}

/* Returns the variable that lists all that can appear in the task's folder, or NULL. */
static const char *task_format_provided_paths(struct task_runner *task,
                                              struct nm_arena *arena)
{
    const nomad_strings *paths = task_list_provided_paths(task, true, arena);
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };

    nm_buf_puts(&text, "NOMAD_PROVIDED_PATHS=");
    for (uint32_t i = 0; paths && i < paths->n; i++) {
        if (strchr(paths->v[i], ':') || text.n > PROVIDED_PATHS_BYTES_MAX)
            return NULL;
        nm_buf_printf(&text, "/%s:", paths->v[i] + (*paths->v[i] == '/'));
    }
    return paths ? nm_arena_str(arena, nm_buf_cstr(&text)) : NULL;
}

/* Describes the task's files to the driver of a container, which knows the image's
 * entrypoint. */
static const char *const *task_add_file_env(struct task_runner *task,
                                            const char *const *env,
                                            struct nm_arena *arena)
{
    const char *provided =
        task_is_local_container(task) ? task_format_provided_paths(task, arena) : NULL;
    nomad_strings files = task_list_noexec_files(task, arena), all = { 0 };

    if (provided)
        nm_strings_push(arena, &all, provided);
    for (uint32_t i = 0; i < files.n; i++)
        nm_strings_push(arena, &all,
                        nm_arena_printf(arena, "NOMAD_NOEXEC_FILE=%s", files.v[i]));
    if (!all.n)
        return env;
    for (size_t i = 0; env && env[i]; i++)
        nm_strings_push(arena, &all, env[i]);
    nm_strings_push(arena, &all, NULL);
    return all.v;
}

/* Passes the scripts that templates write to the search of the program. Each destination
 * must be known, because a later template can replace a script. */
static void task_predict_scripts(struct task_runner *task, struct driver_task *handle,
                                 struct nm_arena *arena)
{
    const char *folder =
        nm_arena_printf(arena, "%s/%s/", task->alloc->id, task->task->name);
    const nm_list *templates = &task->task->templates;
    const struct task_env *env = templates->n ? task_runner_env(task, arena) : NULL;
    nomad_map scripts = { 0 };

    for (uint32_t i = 0; i < templates->n; i++) {
        const struct nm_template *template = templates->v[i];
        const char *path =
            hook_path(task, env, arena, nm_s(template->dest_path), true, NM_UNREAD);

        if (path && nm_has_prefix(path, folder))
            nm_map_add(arena, &scripts, path + strlen(folder) - 1,
                       nm_s(template_get_script_line(template, arena)));
    }
    if (scripts.n)
        program_set_scripts(handle, &scripts, !task_can_get_path(task),
                            task_list_noexec_files(task, arena).n > 0);
}

/* Returns false if `path` is in the task's folder, and nothing writes it before the
 * templates are read. Hooks write to secrets/, and other tasks to the shared folder. */
static bool task_can_have_file(struct task_runner *task, const struct task_env *env,
                               const nomad_strings *provided, const char *path,
                               struct nm_arena *arena)
{
    const char *folder =
        nm_arena_printf(arena, "%s/%s/", task->alloc->id, task->task->name);
    const char *inside = hook_path(task, env, arena, path, true, NM_UNREAD);

    if (!inside || !nm_has_prefix(inside, folder) ||
        !value_is_known(task, env, arena, nm_value_str(arena, path)))
        return true;
    inside += strlen(folder);
    for (uint32_t i = 0; i < provided->n; i++) {
        const char *written = provided->v[i] + strspn(provided->v[i], "/");
        size_t length = strlen(written);

        if (!length || (nm_has_prefix(inside, written) &&
                        (!inside[length] || inside[length] == '/')))
            return true;
    }
    return nm_has_prefix(inside, "secrets/");
}

/* Fails if the source of a template will be missing at the start of the task. */
static int task_check_template_sources(struct task_runner *task, struct nm_arena *arena,
                                       struct nm_error *reterr)
{
    const nm_list *templates = &task->task->templates;
    const nomad_strings *provided = NULL;
    const struct task_env *env = NULL;

    if (task->alloc->client->o.template_any_file)
        return 0;
    for (uint32_t i = 0; i < templates->n; i++) {
        const struct nm_template *template = templates->v[i];
        const char *source = nm_s(template->source_path);

        if (!nm_empty(template->embedded_tmpl))
            continue;
        if (!env) {
            env = task_runner_env(task, arena);
            /* All sources are read before the first template is rendered. */
            provided = task_list_provided_paths(task, false, arena);
        }
        if (provided && !task_can_have_file(task, env, provided, source, arena))
            return nm_fail(reterr, -ENOENT,
                           "the source \"%.200s\" of a template is read from the folder "
                           "of the task, but no artifact provides it; write data = "
                           "file(\"PATH\") for a file beside the job file; if a task of "
                           "the group creates it, %s",
                           source,
                           task_distrusts_disk(task)
                               ? "list the namespace in the client's option "
                                 "\"shared_templates.namespaces\""
                               : "set update.prefetch = false");
    }
    return 0;
}

/* Checks the targets of volumes if the launcher mounts them. */
static int task_check_mount_targets(struct task_runner *task, struct nm_arena *arena,
                                    struct nm_error *reterr)
{
    const nm_list *mounts = &task->task->volume_mounts;
    const struct task_env *env;

    if (!mounts->n || plugin_driver_isolation(task->plugin) != NOMAD_FS_CHROOT)
        return 0;
    env = task_runner_env(task, arena);
    for (uint32_t i = 0; i < mounts->n; i++) {
        const char *target = task_predict_text(
            task, env, NM_AT(nm_volume_mount, *mounts, i)->destination, arena);

        if (!nm_path_is_below_root(target))
            return nm_fail(reterr, NM_EINVALID,
                           "the destination \"%.200s\" of a volume_mount is invalid; "
                           "write a path below / without \"..\", such as \"/data\"",
                           target);
    }
    return 0;
}

/* Checks the host name if the launcher sets it. Other drivers check it themselves. */
static int task_check_hostname(struct task_runner *task, struct nm_arena *arena,
                               struct nm_error *reterr)
{
    const nm_list *networks = &task->alloc->tg->networks;
    const char *name;

    if (!networks->n || plugin_driver_isolation(task->plugin) != NOMAD_FS_CHROOT)
        return 0;
    name = nm_s(NM_AT(nm_network_resource, *networks, 0)->hostname);
    if (strstr(name, "${"))
        name = task_predict_text(task, task_runner_env(task, arena), name, arena);
    if (strlen(name) <= HOST_NAME_MAX)
        return 0;
    return nm_fail(reterr, -EINVAL,
                   "hostname has %zu bytes, but Linux accepts %d; shorten \"%s\"",
                   strlen(name), HOST_NAME_MAX, name);
}

/* Returns true if a template with env = true has the text, or is not in the job. */
static bool task_templates_mention(const struct nm_task *spec, const char *text)
{
    for (uint32_t i = 0; i < spec->templates.n; i++) {
        const struct nm_template *template = spec->templates.v[i];

        if (template->envvars &&
            (nm_empty(template->embedded_tmpl) || strstr(template->embedded_tmpl, text)))
            return true;
    }
    return false;
}

static bool task_has_final_secrets(struct task_runner *task);

/* Returns true if `name` is BLOCK.KEY for a secret block of the task. */
static bool task_has_secret_block(const struct nm_task *spec, const char *name)
{
    for (uint32_t i = 0; i < spec->secrets.n; i++) {
        const char *block = nm_s(NM_AT(nm_secret, spec->secrets, i)->name);

        if (nm_has_prefix(name, block) && name[strlen(block)] == '.')
            return true;
    }
    return false;
}

/* Returns true if a hook can define the variable before the task starts. */
static bool task_can_get_variable(struct task_runner *task, const char *name)
{
    _cleanup_free_ char *reference = nm_asprintf("${%s}", name);
    const struct nm_task *spec = task->task;

    if (nm_has_prefix(name, "secret."))
        return !task_has_final_secrets(task) &&
               task_has_secret_block(spec, name + strlen("secret."));
    if (!nm_empty(spec->kind) || spec->ingress_plugin)
        return true;
    /* A computed name is most unlikely to look like one of the client's own. */
    if (!text_can_use_template(reference))
        return task_templates_mention(spec, name) && hook_template_can_set(task, name);
    return spec->vault || (spec->resources && spec->resources->devices.n) ||
           hook_template_can_set(task, name);
}

/* The first task also answers for the services of the group. A predecessor that lacks a
 * service, too, needs no protection. */
static int task_check_services(struct task_runner *task, struct nm_error *reterr)
{
    const struct alloc_runner *old = alloc_find_replaced(task->alloc);
    const char *fault = NULL;

    if (old && alloc_service_missing(old, &fault) && fault)
        return 0;
    if (task->index == 0 && services_predict_fault(task->alloc, NULL, NULL, reterr) < 0)
        return reterr->code;
    return services_predict_fault(task->alloc, task, task_can_get_variable, reterr);
}

/* Returns true if the task has an image that its validation must not download. */
static bool task_withholds_image(const struct task_runner *task)
{
    return task->alloc->prefetch->validated && !task->alloc->alloc->is_prefetching &&
           nm_value_get(task->task->config, "image");
}

/* Returns true if no hook of the task can change its image or the credentials for it. */
static bool task_image_is_known(struct task_runner *task)
{
    const struct nm_value *config = task->task->config;

    return nm_value_get(config, "image") && !task_withholds_image(task) &&
           task_value_is_known(task, nm_value_get(config, "image")) &&
           task_value_is_known(task, nm_value_get(config, "auth"));
}

/* Returns the config without the options and items of lists that a hook can change. Where
 * the driver asks for it, they become UNKNOWN_VALUE instead. */
static struct nm_value *task_select_known_config(struct task_runner *task,
                                                 struct nm_arena *arena)
{
    const struct task_env *env = task_runner_env(task, arena);
    const struct nm_value *config = task->task->config;
    struct nm_value *known = nm_value_map(arena);
    struct nm_value *unknown = nm_value_str(arena, "$" UNKNOWN_VALUE);

    for (size_t i = 0; config->type == NM_MAP && i < config->n; i++) {
        bool is_kept = plugin_has_fact(task->plugin, FACT_UNKNOWN_OPTIONS, config->k[i]);
        struct nm_value *option = config->v[i], *items = nm_value_list(arena);

        if (value_is_known(task, env, arena, option)) {
            nm_value_put(arena, known, config->k[i], option);
            continue;
        }
        for (size_t k = 0; option->type == NM_LIST && k < option->n; k++) {
            if (value_is_known(task, env, arena, option->v[k]))
                nm_value_add(arena, items, option->v[k]);
            else if (is_kept)
                nm_value_add(arena, items, unknown);
        }
        if (items->n || is_kept)
            nm_value_put(arena, known, config->k[i], items->n ? items : unknown);
    }
    /* The driver must not pull an image without its credentials. */
    if (nm_value_get(known, "image") && !task_image_is_known(task))
        nm_value_put(arena, known, "image", unknown);
    return known;
}

/* Returns the image, its credentials and the artifacts, with known variables replaced. */
static const char *task_describe_downloads(struct task_runner *task,
                                           struct nm_arena *arena)
{
    static const char *const keys[] = { "image", "auth" };
    const struct nm_task *spec = task->task;
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };

    for (size_t i = 0; spec->config && i < NM_COUNT(keys); i++)
        if (nm_value_get(spec->config, keys[i]))
            nm_value_to_json(nm_value_get(spec->config, keys[i]), &text);
    for (uint32_t i = 0; i < spec->artifacts.n; i++)
        nm_json_encode(&nm_task_artifact_schema, spec->artifacts.v[i], NM_JSON_FULL,
                       &text);
    return task_env_replace(task_runner_env(task, arena), arena,
                            nm_arena_str(arena, nm_buf_cstr(&text)));
}

/* Returns true if a provider program supplies a secret. Such a program can return a value
 * only once, or create a credential that the client cannot revoke. */
static bool task_has_secret_program(const struct task_runner *task)
{
    for (uint32_t i = 0; i < task->task->secrets.n; i++) {
        const char *provider = NM_AT(nm_secret, task->task->secrets, i)->provider;

        if (!nm_streq(provider, "nomad") &&
            !plugins_find(task->alloc->client->plugins, NOMAD_SECRETS, provider))
            return true;
    }
    return false;
}

/* Returns true if a secret that cannot be read now would also make the start fail. */
static bool task_secrets_are_known(struct task_runner *task)
{
    return task->task->secrets.n && !task_follows_another(task) &&
           !task_has_prestart_neighbor(task) &&
           !task_blocks_lack_variable(task, &nm_secret_schema, &task->task->secrets);
}

/* Returns true if the task already has each key of a secret that its start would have. */
static bool task_has_final_secrets(struct task_runner *task)
{
    return !task->task->secrets.n ||
           (task->secrets_arena && task_secrets_are_known(task));
}

static bool task_downloads_need_credentials(struct task_runner *task)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct nm_task *spec = task->task;

    if (!spec->secrets.n && !spec->identities.n && !spec->vault)
        return false;
    /* Values from earlier downloads can be outdated. */
    return task->secrets_arena || strstr(task_describe_downloads(task, arena), "${");
}

/* Returns true if a download names a key that the secrets of the task do not have. */
static bool task_downloads_lack_secret(struct task_runner *task)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    return (task->secrets_arena || !task->task->secrets.n) &&
           strstr(task_describe_downloads(task, arena), "${secret.");
}

/* Returns true if the network, a credential or an earlier task can define the name. */
static bool variable_can_appear(const struct task_runner *task, const char *name)
{
    static const char *const prefixes[] = {
        "NOMAD_ALLOC_ADDR_", "NOMAD_ALLOC_INTERFACE_", "NOMAD_ALLOC_IP_",
        "NOMAD_TOKEN",       "NOMAD_UNIX_ADDR",        "env.",
        "secret.",
    };

    for (size_t i = 0; i < NM_COUNT(prefixes); i++)
        if (nm_has_prefix(name, prefixes[i]))
            return true;
    if (nm_has_prefix(name, "meta."))
        return task_follows_another(task);
    return plugins_find_by_fact(task->alloc->client->plugins, NOMAD_DISCOVERY,
                                FACT_CREDENTIAL_VARIABLES, name);
}

/* Searches only the values of a map, because its keys are not interpolated. */
static bool value_uses_undefined_variable(const struct task_runner *task,
                                          const struct task_env *env,
                                          struct nm_arena *arena,
                                          const struct nm_value *value)
{
    const char *text = value->type == NM_STRING ? value->s : "";
    size_t count = value->type == NM_LIST || value->type == NM_MAP ? value->n : 0;

    for (size_t i = 0; i < count; i++)
        if (value_uses_undefined_variable(task, env, arena, value->v[i]))
            return true;
    for (const char *at = text; (at = strstr(at, "${")) != NULL; at++) {
        const char *name = nm_arena_strn(arena, at + 2, strcspn(at + 2, "}$[ \t\r\n"));

        if ((at == text || at[-1] != '$') && at[2 + strlen(name)] == '}' &&
            !task_env_get_variable(env, name) && !task_env_get_attribute(env, name) &&
            !variable_can_appear(task, name))
            return true;
    }
    return false;
}

/* Returns true if the configuration uses a variable that no hook can define. */
static bool task_uses_undefined_variable(struct task_runner *task, struct nm_arena *arena)
{
    const struct nm_task *spec = task->task;
    const struct task_env *env = task_runner_env(task, arena);

    return spec->config && !task_can_get_any_variable(task) &&
           value_uses_undefined_variable(task, env, arena, spec->config);
}

/* Returns true if the artifacts lack no variable that can appear before the start. One
 * undefined variable is not enough, because a server can ignore that part of a URL. */
static bool task_artifacts_are_known(struct task_runner *task)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
    const nm_list *artifacts = &task->task->artifacts;
    const char *at;

    for (uint32_t i = 0; i < artifacts->n; i++)
        nm_json_encode(&nm_task_artifact_schema, artifacts->v[i], NM_JSON_FULL, &text);
    at = task_env_replace(task_runner_env(task, arena), arena, nm_buf_cstr(&text));
    while ((at = strstr(at, "${")) != NULL) {
        at += 2;
        if (task_can_get_any_variable(task) ||
            variable_can_appear(task, nm_arena_strn(arena, at, strcspn(at, "}$"))))
            return false;
    }
    return true;
}

/* Reports a failed download that does not keep the predecessor. Adds a task event only if
 * the job sets prefetch explicitly, and otherwise logs the failure. For other jobs a
 * failure is normal, for example if a template provides the image name. Real errors are
 * reported when the task starts. */
static void prefetch_report_failure(struct task_runner *task,
                                    const struct nm_error *error)
{
    _cleanup_free_ char *text =
        nm_asprintf("The previous allocation stops although the download has failed: %s",
                    error->what);

    if (task->alloc->tg->update && task->alloc->tg->update->prefetch)
        task_runner_message(task, "Prefetch Failed", text);
    else
        task_log(NM_LOG_INFO, task, "a download before the start of a task has failed",
                 error->what);
}

static void validation_report(void *arg)
{
    struct alloc_prefetch *prefetch = arg;

    prefetch->validated(prefetch->rejection, !prefetch->is_incomplete,
                        prefetch->validated_arg);
}

static void validation_end(struct alloc_runner *alloc)
{
    struct alloc_prefetch *prefetch = alloc->prefetch;

    env_timer(alloc->client->env, &prefetch->deadline, 0, validation_report, prefetch);
}

static void validation_reject(struct task_runner *task, const struct nm_error *error)
{
    struct alloc_prefetch *prefetch = task->alloc->prefetch;
    char text[CLIENT_ERROR_MAX];

    if (prefetch->rejection)
        return;
    nm_error_text(error, text, sizeof text);
    prefetch->rejection = nm_asprintf("task \"%s\": %s", task->task->name, text);
    validation_end(task->alloc);
}

/* `is_known` is true if the start of the task would send the same request. */
static void download_fail(struct alloc_prefetch_download *download,
                          const struct nm_error *error, bool is_known)
{
    struct task_runner *task = download->task;
    const struct nm_update_strategy *update = task->alloc->tg->update;
    bool prevents_update = (is_known || task_downloads_lack_secret(task)) &&
                           !task_follows_another(task) &&
                           !(update && update->max_parallel <= 0);
    _cleanup_free_ char *text = NULL;

    if (task->alloc->prefetch->validated) {
        if (error->code == -EAGAIN || error->code == -E2BIG)
            task->alloc->prefetch->is_incomplete = true;
        if (prevents_update && error->code != -EAGAIN)
            validation_reject(task, error);
        return;
    }
    if (!prevents_update || !alloc_can_keep_predecessor(task->alloc)) {
        prefetch_report_failure(task, error);
        return;
    }
    task->alloc->prefetch->must_repeat = true;
    download->is_faultless = false;
    free(download->last_failure);
    download->last_failure = nm_strdup(error->what);
    text = nm_asprintf(NM_EVENT_UPDATE_WAITS_PREFIX "%s", error->what);
    task_runner_message(task, "Prefetch Failed", text);
}

/* Keeps the predecessor, because the task cannot start with its configuration. */
static void prefetch_reject(struct task_runner *task, const struct nm_error *error)
{
    if (task->alloc->prefetch->validated) {
        validation_reject(task, error);
        return;
    }
    if (!alloc_can_keep_predecessor(task->alloc))
        return; /* The start of the task reports the error. */
    task->alloc->prefetch->must_repeat = task->alloc->prefetch->is_rejected = true;
    task->alloc->prefetch->v[task->index].is_faultless = false;
    task_runner_report_invalid(task, error);
}

static void prefetch_set_unhealthy(struct alloc_runner *alloc, const char *reason)
{
    _cleanup_free_ char *text =
        nm_asprintf("%s. The previous allocation keeps running", reason);

    for (size_t i = 0; i < alloc->tasks_n; i++)
        task_runner_message(alloc->tasks[i], "Alloc Unhealthy", text);
    alloc_health_set(alloc, false);
}

/* Cancels the requests for credentials, and revokes the temporary tokens. */
static void prefetch_release_credentials(struct alloc_runner *alloc)
{
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        if (!alloc->prefetch->v[i].needs_credentials)
            continue;
        alloc_identity_cancel(alloc);
        hook_secrets_stop(alloc->tasks[i]);
        hook_vault_stop(alloc->tasks[i]);
    }
}

/* Reports that an earlier failure of a download or check no longer applies. */
static void task_revoke_failure(struct task_runner *task)
{
    const nm_list events = { .v = (void **)task->events, .n = (uint32_t)task->events_n };
    int reason = jobspec_task_events_find_reason(&events);
    const char *type = reason < 0 ? "" : task->events[reason]->type;

    /* The failure still explains why a stopped allocation has never started. */
    if (task->alloc->ending ||
        (!nm_streq(type, "Prefetch Failed") && !nm_streq(type, "Failed Validation")))
        return;
    task_runner_message(task, "Task Setup", "The update no longer waits for this task");
    /* The report is urgent. If the servers saw the stop of the predecessor first, the job
     * would be down. */
    task->alloc->reported_status = NULL;
}

void alloc_prefetch_finish(struct alloc_runner *alloc)
{
    for (size_t i = 0; i < alloc->tasks_n; i++)
        task_revoke_failure(alloc->tasks[i]);
    alloc_prefetch_cancel(alloc);
}

static void prefetch_retry(void *arg);
static void download_start_image(struct alloc_prefetch_download *download);
static void download_finish(struct alloc_prefetch_download *download);

static void download_run_step(struct alloc_prefetch_download *download)
{
    const struct client *client = download->task->alloc->client;
    int64_t start_cpu_ns = client->o.template_cpu_ns();

    download->paced_step(download);
    share_charge_cpu(&download->ticket, client->o.template_cpu_ns() - start_cpu_ns);
    share_release(&download->ticket);
}

static void download_on_granted(void *download)
{
    download_run_step(download);
    download_finish(download);
}

/* Runs `step` now, or when the share of the namespace allows it. A short job can make the
 * checks of a task slow, and can repeat them for many tasks, attempts and plans. */
static void download_pace(struct alloc_prefetch_download *download,
                          void (*step)(struct alloc_prefetch_download *download))
{
    struct alloc_runner *alloc = download->task->alloc;

    download->paced_step = step;
    if (share_acquire(alloc->client, alloc->alloc->namespace, &download->ticket))
        download_run_step(download);
    else
        alloc->prefetch->running++;
}

bool alloc_prefetch_awaits_share(const struct alloc_runner *alloc)
{
    for (size_t i = 0; alloc->prefetch && i < alloc->tasks_n; i++)
        if (alloc->prefetch->v[i].ticket.is_waiting)
            return true;
    return false;
}

/* Repeats the checks of local tasks, which now know the names of the staged files, and
 * compares these files with the templates. No other check must be running. */
static void prefetch_check_new_files(struct alloc_runner *alloc)
{
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        struct alloc_prefetch_download *download = &alloc->prefetch->v[i];
        struct plugin *driver =
            download->has_new_files ? task_driver(download->task) : NULL;
        struct nm_error error = { 0 };

        download->has_new_files = false;
        if (!alloc->prefetch->must_repeat &&
            task_check_collisions(download->task, &error) < 0)
            prefetch_reject(download->task, &error);
        if (driver && !alloc->prefetch->must_repeat &&
            !(plugin_driver_flags(driver) & NOMAD_RUNS_ELSEWHERE))
            download_pace(download, download_start_image);
    }
}

/* Ends the current attempt if none of its downloads runs any more. */
static void prefetch_continue(struct alloc_runner *alloc)
{
    struct alloc_prefetch *prefetch = alloc->prefetch;

    if (!prefetch->running)
        prefetch_check_new_files(alloc);
    if (prefetch->running)
        return;
    prefetch_release_credentials(alloc);
    for (size_t i = 0; i < alloc->tasks_n; i++)
        if (prefetch->v[i].is_faultless) {
            task_revoke_failure(alloc->tasks[i]);
            free(nm_take(&prefetch->v[i].last_failure));
        }
    if (prefetch->validated)
        validation_end(alloc);
    else if (prefetch->must_repeat)
        env_timer(alloc->client->env, &prefetch->retry,
                  nm_backoff_pause(prefetch->attempts++, RETRY_MIN, RETRY_MAX),
                  prefetch_retry, alloc);
    else
        alloc_prefetch_finish(alloc);
}

static void download_finish(struct alloc_prefetch_download *download)
{
    download->task->alloc->prefetch->running--;
    prefetch_continue(download->task->alloc);
}

static struct policy_request *policy_request_new(struct alloc_prefetch_download *download)
{
    struct policy_request *request = nm_alloc(sizeof *request);

    request->download = download;
    download->task->alloc->prefetch->running++;
    return request;
}

/* Cancels the wait for the share, the probe, and the requests to the launcher and to
 * plugins. Returns their number. */
static size_t download_cancel_checks(struct alloc_prefetch_download *download)
{
    struct policy_request *requests[] = {
        download->policy_request, download->network_request, download->delegation_request,
        download->metadata_request, download->firewall_request
    };
    size_t count = download->device_request ? 1 : 0;

    count += download->ticket.is_waiting;
    share_release(&download->ticket);
    if (download->connect_request) {
        plugin_request_cancel(nm_take(&download->connect_request));
        count++;
    }
    if (download->probe) {
        template_probe_cancel(nm_take(&download->probe));
        count++;
    }
    if (download->device_request)
        plugin_request_cancel(nm_take(&download->device_request));
    for (size_t i = 0; i < NM_COUNT(requests); i++) {
        if (!requests[i])
            continue;
        requests[i]->download = NULL;
        count++;
    }
    download->policy_request = download->network_request = NULL;
    download->delegation_request = download->metadata_request = NULL;
    download->firewall_request = NULL;
    return count;
}

static void download_check_next_device(struct alloc_prefetch_download *download);
static void download_call_driver(struct alloc_prefetch_download *download,
                                 bool can_be_partial);

static void download_on_policy(const struct launcher_answer *answer, void *arg)
{
    _cleanup_free_ struct policy_request *request = arg;
    struct alloc_prefetch_download *download = request->download;
    struct nm_error error = { 0 };

    if (!download)
        return;
    if (answer->code == -EACCES || answer->code == -EADDRINUSE ||
        (request != download->policy_request &&
         (answer->code == -EINVAL || answer->code == -EPERM || answer->code == -E2BIG))) {
        nm_fail(&error, answer->code, "%s", answer->error);
        prefetch_reject(download->task, &error);
    }
    if (request == download->network_request) {
        download->network_request = NULL;
    } else if (request == download->delegation_request) {
        download->delegation_request = NULL;
    } else {
        download->policy_request = NULL;
        download_check_next_device(download);
    }
    download_finish(download);
}

/* Lets the launcher check the paths of devices. Its policy treats a device file like a
 * writable mount. An error of the plugin can be temporary, so only the start reports it.
 */
static void download_on_device(const struct nm_error *error,
                               const struct device_grant *grant, void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct alloc_prefetch_download *download = arg;
    bool has_mounts = !(plugin_driver_flags(download->task->plugin) & NOMAD_NO_MOUNTS);
    nm_list mounts = { 0 };

    download->device_request = NULL;
    for (uint32_t i = 0; !error && has_mounts && i < grant->mounts.n; i++)
        nm_list_push(arena, &mounts, grant->mounts.v[i]);
    for (uint32_t i = 0; !error && i < grant->files.n; i++) {
        const struct nomad_device_file *file = grant->files.v[i];
        struct nomad_mount mount = { .size = sizeof mount, .host_path = file->host_path };

        nm_list_push(arena, &mounts, nm_arena_mem(arena, &mount, sizeof mount));
    }
    download->policy_request = policy_request_new(download);
    launcher_check_task(download->task->alloc->client->launcher, "", mounts.v, mounts.n,
                        download_on_policy, download->policy_request);
    download_finish(download);
}

/* Calls the driver again, because the variables of a device can select a runtime. */
static void download_on_container_device(const struct nm_error *error,
                                         const struct device_grant *grant, void *arg)
{
    struct alloc_prefetch_download *download = arg;

    download->device_request = NULL;
    if (!error && grant->env.n) {
        download->device_env = grant->env;
        download_call_driver(download,
                             *plugin_fact(download->task->plugin, FACT_UNKNOWN_OPTIONS));
        download->device_env = (nomad_map){ 0 };
    }
    if (!download->handle)
        download_check_next_device(download);
    download_finish(download);
}

/* Returns true for a local container whose runtime no hook can change. */
static bool task_is_known_container(struct task_runner *task)
{
    const struct nm_value *config = task->task->config;

    return task_is_local_container(task) &&
           (!config || task_value_is_known(task, nm_value_get(config, "runtime")));
}

/* Returns true if the launcher creates the root folders of the driver's tasks. A hardened
 * driver can request such a folder although its tasks use the paths of the node. */
static bool driver_uses_launcher_root(const struct plugin *driver)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    if (plugin_driver_isolation(driver) != NOMAD_FS_NONE)
        return plugin_driver_isolation(driver) == NOMAD_FS_CHROOT;
    return !plugin_has_fact(driver, FACT_ISOLATION, "none") &&
           !(plugin_driver_flags(driver) & NOMAD_RUNS_ELSEWHERE) &&
           nm_streq(plugin_setting(driver, "hardened", "", arena), "true");
}

static void download_check_next_device(struct alloc_prefetch_download *download)
{
    struct task_runner *task = download->task;
    const struct nm_allocated_device_resource *group =
        hook_devices_next_unused(task, &download->next_device);
    struct plugin *plugin = group ? devices_plugin(task->alloc->client, group) : NULL;
    bool is_container;

    if (!plugin || task->alloc->prefetch->must_repeat || task->alloc->prefetch->validated)
        return;
    is_container = task_is_known_container(task);
    /* The launcher has no policy for root. */
    if (!is_container && (geteuid() == 0 || !driver_uses_launcher_root(task->plugin)))
        return;
    task->alloc->prefetch->running++;
    download->device_request = plugin_device_reserve(
        plugin, &(struct device_selection){ group->device_ids },
        is_container ? download_on_container_device : download_on_device, download);
}

/* Lets the launcher check the task once the client and the driver have accepted it. */
static void download_check_policy(struct alloc_prefetch_download *download)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct task_runner *task = download->task;
    const char *user;
    nm_list mounts;

    if (download->user_check || download->handle || task->alloc->prefetch->must_repeat ||
        !plugin_driver_prefetches(task->plugin))
        return;
    if (plugin_driver_isolation(task->plugin) != NOMAD_FS_CHROOT) {
        download_check_next_device(download);
        return;
    }
    user = task_predict_user(task, arena);
    (void)task_list_host_mounts(task, arena, &mounts, NM_UNREAD); /* checked before */
    hook_storage_add_mounts(task, arena, &mounts);
    download->policy_request = policy_request_new(download);
    launcher_check_task(task->alloc->client->launcher,
                        nm_streq(user, UNKNOWN_VALUE) ? "" : user, mounts.v, mounts.n,
                        download_on_policy, download->policy_request);
}

static void download_on_connection(const struct nm_error *error,
                                   const struct network_connection *connection, void *arg)
{
    struct alloc_prefetch_download *download = arg;

    download->connect_request = NULL;
    if (error && error->code == -EINVAL) {
        prefetch_reject(download->task, error);
    } else if (!error && !nm_empty(connection->delegate)) {
        download->delegation_request = policy_request_new(download);
        alloc_network_check_delegation(download->task->alloc, connection,
                                       download_on_policy, download->delegation_request);
    }
    download_finish(download);
}

static void download_on_firewall(const struct launcher_answer *answer, void *arg)
{
    _cleanup_free_ struct policy_request *request = arg;
    struct alloc_prefetch_download *download = request->download;
    struct nm_error error = { 0 };

    if (!download)
        return;
    download->firewall_request = NULL;
    /* Other codes say nothing about nft: the launcher can have exited, for example. */
    if ((answer->code == -ENOENT || answer->code == -EIO) &&
        hook_firewall_refuses(download->task->alloc, answer, &error))
        prefetch_reject(download->task, &error);
    download_finish(download);
}

/* Checks that the node can restrict source ports, if a task of the group needs this. */
static void prefetch_check_firewall(struct alloc_runner *alloc)
{
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        struct alloc_prefetch_download *download = &alloc->prefetch->v[i];
        const struct plugin *driver = task_driver(download->task);

        if (!driver || !plugin_is_described(driver) ||
            !bridge_task_needs_source_ports(download->task))
            continue;
        download->firewall_request = policy_request_new(download);
        launcher_restrict_source_ports(alloc->client->launcher, download_on_firewall,
                                       download->firewall_request);
        return;
    }
}

/* Checks the network of the group. The first task reports a refusal. */
static void prefetch_check_network(struct alloc_runner *alloc)
{
    struct alloc_prefetch_download *download = alloc->prefetch->v;
    struct nm_error error = { 0 };

    if (!alloc->tasks_n)
        return;
    if (alloc_network_check(alloc, &error) < 0) {
        prefetch_reject(download->task, &error);
        return;
    }
    prefetch_check_firewall(alloc);
    if (alloc_has_own_network(alloc)) {
        download->connect_request =
            alloc_network_predict(alloc, download_on_connection, download);
        if (download->connect_request)
            alloc->prefetch->running++;
        download->network_request = policy_request_new(download);
        alloc_network_check_policy(alloc, download_on_policy, download->network_request);
    }
}

static void download_continue_with_user(struct alloc_prefetch_download *download)
{
    struct task_runner *task = download->task;

    task->plugin = task_driver(task);
    if (!task->plugin)
        return;
    download_call_driver(download, *plugin_fact(task->plugin, FACT_UNKNOWN_OPTIONS));
    download_check_policy(download);
}

/* Calls the driver only for an accepted user, so that a task has one reason to fail. */
static void download_on_user(const struct nm_error *error, void *arg)
{
    struct alloc_prefetch_download *download = arg;
    struct task_runner *task = download->task;

    download->user_check = NULL;
    task->plugin = task_driver(task);
    if (error)
        prefetch_reject(task, error);
    else
        download_pace(download, download_continue_with_user);
    download_finish(download);
}

/* Like download_fail(), for a check that has seen the staged artifacts. Their sources can
 * get the missing file, so the next attempt downloads them again. */
static void download_fail_for_file(struct alloc_prefetch_download *download,
                                   const struct nm_error *error, bool is_known)
{
    download_fail(download, error, is_known);
    if (error->code == -ENOENT && !download->is_faultless)
        artifacts_expire_staged(download->task);
}

static void download_on_image(const struct nm_error *error, void *arg)
{
    struct alloc_prefetch_download *download = arg;
    struct task_runner *task = download->task;
    struct nm_error err = error ? *error : (struct nm_error){ 0 };

    driver_task_free(nm_take(&download->handle));
    if (error) {
        bool is_known =
            download->is_partial || task_value_is_known(task, task->task->config);

        if (is_known && err.code == -EINVAL)
            prefetch_reject(task, &err);
        else
            download_fail_for_file(download, &err, is_known || task_image_is_known(task));
    } else if (download->is_partial && nm_value_get(task->task->config, "image") &&
               !task_image_is_known(task)) {
        download_call_driver(download, false); /* The present name can be right. */
    }
    download_check_policy(download);
    download_finish(download);
}

static void download_on_event(const char *message, void *arg)
{
    struct task_runner *task = arg;

    if (!task->alloc->detached)
        task_driver_event(message, task);
}

static void download_on_artifacts(const struct nm_error *error, void *arg)
{
    struct alloc_prefetch_download *download = arg;

    download->artifacts = NULL;
    download->has_new_files = !error;
    if (error)
        download_fail(download, error, task_artifacts_are_known(download->task));
    download_finish(download);
}

static bool group_enforces_disk(const struct nm_task_group *group)
{
    return group->ephemeral_disk && group->ephemeral_disk->enforce;
}

static bool task_has_staged_all(const struct task_runner *task)
{
    for (uint32_t i = 0; i < task->task->artifacts.n; i++)
        if (!artifact_is_staged(task, i))
            return false;
    return true;
}

static void download_start_artifacts(struct alloc_prefetch_download *download)
{
    struct alloc_runner *alloc = download->task->alloc;

    /* An enforced disk does not exist yet, and files cannot be moved into it. */
    if (task_has_staged_all(download->task) || group_enforces_disk(alloc->tg))
        return;
    if (!alloc->prefetch->attempts)
        task_runner_message(
            download->task, "Prefetching Artifacts",
            "The previous allocation runs until the downloads have ended");
    alloc->prefetch->running++;
    download->artifacts =
        artifacts_prefetch(download->task, download_on_artifacts, download);
}

/* Returns true if the start of the task will also fail to build its options. Can replace
 * `error` with a more exact one. */
static bool task_options_stay_invalid(struct task_runner *task, struct nm_arena *arena,
                                      struct nm_error *error)
{
    struct nm_error mistake = { 0 };

    if (plugin_check_config(task->plugin, task->task->config, arena, &mistake) < 0) {
        *error = mistake;
        return true;
    }
    return task_value_is_known(task, task->task->config) ||
           task_uses_undefined_variable(task, arena);
}

static int download_charge_memory(struct alloc_prefetch_download *download,
                                  struct nm_error *reterr)
{
    struct nm_arena *arena = driver_task_get_arena(download->handle);
    struct alloc_runner *alloc = download->task->alloc;

    if (!alloc->prefetch->validated)
        return alloc_memory_charge(alloc, arena, 0, reterr);
    if (nm_arena_size(arena) > VALIDATED_BYTES_MAX)
        return nm_fail(reterr, -E2BIG, "the task is too large for this check");
    return 0;
}

static void download_call_driver(struct alloc_prefetch_download *download,
                                 bool can_be_partial)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct task_runner *task = download->task;
    const struct nm_value *config = task->task->config;
    struct driver_task_events ev = { .event = download_on_event, .arg = task };
    struct driver_task_options options = { 0 }, partial = { 0 };
    struct nm_error error = { 0 };
    int code = task_prefetch_options(task, config, arena, &options, &error);

    if (code == -EAGAIN) { /* The driver is restarting. */
        download_fail(download, &error, true);
        return;
    }
    if (code < 0 && task_options_stay_invalid(task, arena, &error)) {
        prefetch_reject(task, &error);
        return;
    }
    download->is_partial =
        can_be_partial &&
        (task_withholds_image(task) || !task_value_is_known(task, config)) &&
        task_prefetch_options(task, task_select_known_config(task, arena), arena,
                              &partial, NM_UNREAD) == 0;
    if (download->is_partial) {
        options = partial;
    } else if (task_withholds_image(task)) {
        return;
    } else if (code < 0) {
        if (nm_value_get(config, "image"))
            download_fail(download, &error, false);
        return;
    }
    if (!plugin_driver_prefetches(task->plugin))
        return;
    if (can_be_partial)
        options.user = task_predict_user(task, arena);
    options.env = task_predict_env(task, options.env, arena);
    options.device_env = download->device_env;
    if (!options.device_env.n && task_is_known_container(task))
        options.device_env = hook_devices_get_used_env(task, arena);
    options.mounts = task_predict_mounts(task, arena);
    if (plugin_driver_isolation(task->plugin) != NOMAD_FS_IMAGE)
        options.provided_paths = task_list_provided_paths(task, true, arena);
    else
        options.env = task_add_file_env(task, options.env, arena);
    download->handle = driver_task_new(task->plugin, &options, &ev);
    if (options.provided_paths)
        task_predict_scripts(task, download->handle, arena);
    if (download_charge_memory(download, &error) < 0) {
        driver_task_free(nm_take(&download->handle));
        download_fail(download, &error, false);
        return;
    }
    task->alloc->prefetch->running++;
    driver_task_prefetch(download->handle, download_on_image, download);
}

static void download_start_image(struct alloc_prefetch_download *download)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct task_runner *task = download->task;
    struct nm_error error = { 0 };
    const char *user;
    nm_list mounts;

    task->plugin = task_driver(task);
    if (!task->plugin)
        return;
    if (hook_validate_check(task, &error) < 0 || hook_volumes_check(task, &error) < 0 ||
        hook_storage_check(task, &error) < 0 || hook_template_check(task, &error) < 0 ||
        alloc_volumes_check_drivers(task->alloc, &error) < 0 ||
        (!task_lacks_template_env(task) &&
         task_env_check_size(task_runner_env(task, arena), &error) < 0) ||
        task_check_paths(task, arena, &error) < 0 ||
        task_check_hostname(task, arena, &error) < 0 ||
        task_check_services(task, &error) < 0 ||
        task_check_mount_targets(task, arena, &error) < 0 ||
        task_list_host_mounts(task, arena, &mounts, &error) < 0) {
        prefetch_reject(task, &error);
        return;
    }
    if (task_check_template_sources(task, arena, &error) < 0)
        download_fail_for_file(download, &error, true);
    else if (task_has_final_secrets(task) &&
             task_check_secret_keys(task, task_runner_env(task, arena), arena, &error) <
                 0)
        download_fail(download, &error, true);
    user = task_predict_user(task, arena);
    if (!nm_streq(user, UNKNOWN_VALUE))
        download->user_check = hook_user_check(task, user, download_on_user, download);
    if (download->user_check)
        task->alloc->prefetch->running++;
    else
        download_call_driver(download, *plugin_fact(task->plugin, FACT_UNKNOWN_OPTIONS));
}

static void download_on_metadata(const struct launcher_answer *answer, void *arg)
{
    _cleanup_free_ struct policy_request *request = arg;
    struct alloc_prefetch_download *download = request->download;
    struct nm_error error = { 0 };

    if (!download)
        return;
    download->metadata_request = NULL;
    if (hook_metadata_refuses(download->task, answer, &error))
        prefetch_reject(download->task, &error);
    download_finish(download);
}

/* Checks that a node that can be in a cloud can deny metadata services to the task. */
static void download_check_metadata(struct alloc_prefetch_download *download)
{
    struct task_runner *task = download->task;
    const struct client *client = task->alloc->client;

    if (client->cloud == CLOUD_NONE || !task->plugin ||
        !plugin_is_described(task->plugin) || !hook_metadata_needs_groups(task))
        return;
    download->metadata_request = policy_request_new(download);
    hook_metadata_create_groups(download->task, download_on_metadata,
                                download->metadata_request);
}

static void download_on_probe(const struct nm_error *error, void *arg)
{
    struct alloc_prefetch_download *download = arg;

    download->probe = NULL;
    if (error)
        download_fail(download, error, true);
    download_finish(download);
}

/* Returns true if the group has another task that is no proxy of the service mesh. */
static bool task_has_neighbor(const struct task_runner *task)
{
    for (size_t i = 0; i < task->alloc->tasks_n; i++)
        if (task->alloc->tasks[i] != task && nm_empty(task->alloc->tasks[i]->task->kind))
            return true;
    return false;
}

/* An earlier task can create a policy, and any other task can run the catalog. */
static void download_probe_templates(struct alloc_prefetch_download *download)
{
    struct task_runner *task = download->task;

    if (!download->is_faultless || task_follows_another(task) ||
        task_has_prestart_neighbor(task))
        return;
    download->probe =
        template_probe_start(task, task_has_neighbor(task), download_on_probe, download);
    if (download->probe)
        task->alloc->prefetch->running++;
}

static void download_start(struct alloc_prefetch_download *download)
{
    download->next_device = 0;
    download_start_image(download);
    download_check_metadata(download);
    download_probe_templates(download);
    download_start_artifacts(download);
}

static void download_on_credentials(const struct nm_error *error, void *arg)
{
    struct alloc_prefetch_download *download = arg;
    struct task_runner *task = download->task;

    download->awaits_credentials = false;
    if (error)
        download_fail(
            download, error,
            !task_blocks_lack_variable(task, &nm_secret_schema, &task->task->secrets));
    else
        download_pace(download, download_start);
    download_finish(download);
}

static void download_on_login(const struct nm_error *error, void *arg)
{
    struct alloc_prefetch_download *download = arg;

    if (error)
        download_on_credentials(error, download);
    else
        hook_secrets_prefetch(download->task, download_on_credentials, download);
}

static void prefetch_on_identities(struct alloc_runner *alloc)
{
    struct nm_error error = alloc->failure;

    /* The setup of the allocation requests the identities again. */
    alloc->failure = (struct nm_error){ 0 };
    alloc_identity_stop_renewal(alloc);
    alloc->prefetch->running++; /* keeps the attempt from ending inside the loop */
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        struct alloc_prefetch_download *download = &alloc->prefetch->v[i];

        if (!download->awaits_credentials)
            continue;
        if (!error.code && download->task->task->vault)
            hook_vault_prefetch(download->task, download_on_login, download);
        else
            download_on_login(error.code ? &error : NULL, download);
    }
    alloc->prefetch->running--;
    prefetch_continue(alloc);
}

static void prefetch_start_downloads(struct alloc_runner *alloc)
{
    size_t waiting = 0;

    for (size_t i = 0; i < alloc->tasks_n; i++) {
        struct alloc_prefetch_download *download = &alloc->prefetch->v[i];

        download->awaits_credentials = download->needs_credentials;
        if (download->awaits_credentials)
            waiting++;
        else
            download_pace(download, download_start);
    }
    alloc->prefetch->running += waiting;
    if (waiting)
        alloc_identity_sign(alloc, prefetch_on_identities);
}

static void prefetch_on_deadline(void *arg)
{
    struct alloc_runner *alloc = arg;
    struct alloc_prefetch *prefetch = alloc->prefetch;

    env_timer_cancel(alloc->client->env, &prefetch->retry);
    prefetch->running++; /* keeps the attempt from ending inside the loop */
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        struct alloc_prefetch_download *download = &prefetch->v[i];
        struct nm_error error = { 0 };
        size_t check_count;

        if (download->last_failure)
            nm_fail(&error, -ETIMEDOUT,
                    "%.400s (a further attempt has not ended by healthy_deadline)",
                    download->last_failure);
        else
            nm_fail(&error, -ETIMEDOUT, "the download has not ended by healthy_deadline");
        download->has_new_files = false;
        if (download->awaits_credentials)
            download_on_credentials(&error, download);
        if (download->user_check) {
            hook_user_cancel_check(nm_take(&download->user_check));
            download_fail(download, &error, true);
            download_finish(download);
        }
        if (download->handle)
            download_on_image(&error, download);
        check_count = download_cancel_checks(download);
        prefetch->running -= check_count;
        if (check_count)
            download_fail(download, &error, true);
        if (download->artifacts) {
            artifacts_abandon(download->artifacts);
            download_on_artifacts(&error, download);
        }
    }
    prefetch->running--;
    if (prefetch->must_repeat && alloc_can_keep_predecessor(alloc))
        prefetch_set_unhealthy(alloc,
                               "The downloads have not succeeded by healthy_deadline");
    prefetch_continue(alloc);
}

static void prefetch_attempt(struct alloc_runner *alloc)
{
    struct alloc_prefetch *prefetch = alloc->prefetch;
    int64_t deadline_ns = alloc->tg->update ? alloc->tg->update->healthy_deadline.ns : 0;

    if (prefetch->is_rejected)
        prefetch_set_unhealthy(alloc, "The node rejects the new configuration");
    prefetch->is_rejected = false;
    /* An unhealthy allocation waits until an update resets its health. */
    prefetch->must_repeat = alloc->has_health && !alloc->healthy;
    if (prefetch->must_repeat) {
        env_timer_cancel(alloc->client->env, &prefetch->deadline);
    } else {
        if (!prefetch->deadline.armed && deadline_ns > 0)
            env_timer(alloc->client->env, &prefetch->deadline, deadline_ns,
                      prefetch_on_deadline, alloc);
        for (size_t i = 0; i < alloc->tasks_n; i++)
            prefetch->v[i].is_faultless = true;
        prefetch_check_network(alloc);
        prefetch_start_downloads(alloc);
    }
    prefetch_continue(alloc);
}

static void prefetch_retry(void *arg)
{
    struct alloc_runner *alloc = arg;

    if (alloc_can_keep_predecessor(alloc))
        prefetch_attempt(alloc);
    else
        alloc_prefetch_finish(alloc);
}

static bool alloc_delays_local_predecessor(const struct alloc_runner *alloc)
{
    const struct alloc_runner *predecessor = alloc_find_replaced(alloc);

    if (!predecessor || predecessor->ending || predecessor->phase != ALLOC_RUNNING)
        return false;
    /* Unless the job sets prefetch explicitly, prefetching delays only a job update, not
     * a stop that an operator requests. */
    return (alloc->tg->update && alloc->tg->update->prefetch) ||
           alloc->alloc->job->version != predecessor->alloc->job->version;
}

static void prefetch_create(struct alloc_runner *alloc)
{
    alloc->prefetch =
        nm_alloc(sizeof *alloc->prefetch + alloc->tasks_n * sizeof *alloc->prefetch->v);
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        struct alloc_prefetch_download *download = &alloc->prefetch->v[i];

        download->task = alloc->tasks[i];
        download->ticket = (struct share_ticket){ .kind = SHARE_UPDATE_CHECK,
                                                  .on_granted = download_on_granted,
                                                  .arg = download };
    }
}

void alloc_prefetch_start(struct alloc_runner *alloc)
{
    if (!alloc_prefetches(alloc) || alloc->prefetch || alloc->ending ||
        (!alloc->alloc->is_prefetching && !alloc_delays_local_predecessor(alloc)))
        return;
    prefetch_create(alloc);
    for (size_t i = 0; i < alloc->tasks_n; i++)
        alloc->prefetch->v[i].needs_credentials =
            (task_secrets_are_known(alloc->tasks[i]) &&
             !task_has_secret_program(alloc->tasks[i])) ||
            task_downloads_need_credentials(alloc->tasks[i]);
    prefetch_attempt(alloc);
}

static void validation_check_schema(struct task_runner *task)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct plugin *driver = task_driver(task);
    struct nm_error error = { 0 };

    if (driver && nm_empty(task->task->kind) &&
        plugin_check_config(driver, task->task->config, arena, &error) < 0)
        validation_reject(task, &error);
}

static void validation_check_task(struct alloc_prefetch_download *download)
{
    struct alloc_runner *alloc = download->task->alloc;

    if (download == alloc->prefetch->v)
        prefetch_check_network(alloc);
    if (alloc->prefetch->rejection)
        return;
    download_start_image(download);
    download_check_metadata(download);
}

void alloc_prefetch_validate(struct alloc_runner *alloc, alloc_validated_cb *done,
                             void *arg)
{
    /* All checks but that of the schema can depend on the ports and on the node. */
    bool is_placed = alloc->alloc->allocated_resources != NULL;

    assert(alloc->detached);
    prefetch_create(alloc);
    alloc->prefetch->validated = done;
    alloc->prefetch->validated_arg = arg;
    for (size_t i = 0; i < alloc->tasks_n && !alloc->prefetch->rejection; i++) {
        if (!task_driver(alloc->tasks[i]))
            alloc->prefetch->is_incomplete = true;
        if (is_placed)
            download_pace(&alloc->prefetch->v[i], validation_check_task);
        else
            validation_check_schema(alloc->tasks[i]);
    }
    prefetch_continue(alloc);
}

void alloc_prefetch_cancel(struct alloc_runner *alloc)
{
    struct alloc_runner *predecessor;

    if (!alloc->prefetch)
        return;
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        if (alloc->prefetch->v[i].user_check)
            hook_user_cancel_check(alloc->prefetch->v[i].user_check);
        (void)download_cancel_checks(&alloc->prefetch->v[i]);
        if (alloc->prefetch->v[i].handle)
            driver_task_free(alloc->prefetch->v[i].handle);
        if (alloc->prefetch->v[i].artifacts)
            artifacts_abandon(alloc->prefetch->v[i].artifacts);
        free(alloc->prefetch->v[i].last_failure);
    }
    prefetch_release_credentials(alloc);
    env_timer_cancel(alloc->client->env, &alloc->prefetch->retry);
    env_timer_cancel(alloc->client->env, &alloc->prefetch->deadline);
    free(alloc->prefetch->rejection);
    free(nm_take(&alloc->prefetch));
    predecessor = alloc_find_replaced(alloc);
    if (predecessor && !alloc->detached)
        alloc_runner_changed(predecessor);
    if (alloc->alloc->is_prefetching && !alloc->detached)
        alloc_runner_changed(alloc);
}

bool alloc_awaits_prefetch(const struct alloc_runner *alloc)
{
    const struct alloc_runner *next =
        client_alloc(alloc->client, alloc->alloc->next_allocation);

    if (alloc->is_stop_held)
        return true;
    if (alloc->alloc->awaits_successor && alloc->phase == ALLOC_RUNNING)
        return !alloc_must_migrate(alloc);
    while (next && !next->prefetch && alloc_is_preparing(next))
        next = client_alloc(alloc->client, next->alloc->next_allocation);
    if (!next || !next->prefetch)
        return false;
    /* An operator can end the wait of an update. Without an update, the operator's
     * request is the reason for the downloads. */
    return alloc->phase != ALLOC_RUNNING || !alloc_must_migrate(alloc) ||
           alloc->alloc->job->version == next->alloc->job->version;
}
