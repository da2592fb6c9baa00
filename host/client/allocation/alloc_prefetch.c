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
 * failed download (template/template_probe.c). A template whose first rendering fails is
 * a rejection (template/template_trial.c).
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
#include <unistd.h>

#include "base/backoff.h"
#include "client/allocation/allocation.h"
#include "client/allocation/start_check.h"
#include "client/allocation/start_prediction.h"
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
/* Limits the options of a task in a validation, which has no assured memory. */
#define VALIDATED_BYTES_MAX (512u << 10)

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
    struct template_trial *trial;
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
    if (download->trial) {
        template_trial_cancel(nm_take(&download->trial));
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
    if (alloc_dir_check_memory(alloc, false, &error) < 0 ||
        alloc_network_check(alloc, &error) < 0) {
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

static void download_on_trial(const struct nm_error *error, void *arg)
{
    struct alloc_prefetch_download *download = arg;

    download->trial = NULL;
    if (error)
        prefetch_reject(download->task, error);
    download_finish(download);
}

static void download_try_templates(struct alloc_prefetch_download *download)
{
    struct task_runner *task = download->task;

    if (!task->plugin || task->alloc->prefetch->is_rejected ||
        !(task->alloc->prefetch->validated || alloc_can_keep_predecessor(task->alloc)))
        return;
    download->trial = template_trial_start(task, task_template_can_get_variable,
                                           download_on_trial, download);
    if (download->trial)
        task->alloc->prefetch->running++;
}

static void download_start(struct alloc_prefetch_download *download)
{
    download->next_device = 0;
    download_start_image(download);
    download_check_metadata(download);
    download_try_templates(download);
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
    alloc_identity_cancel(alloc);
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
    download_try_templates(download);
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
