/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps services registered in an external catalog, through a plugin of kind discovery
 * (nomad/discovery.h).
 *
 * This file stores the desired registration of each service (a "wish", struct
 * catalog_desired_state), and sends the differences to the plugin:
 *
 *     list the catalog -> compare -> apply the changes -.
 *        ^                                              |
 *        `--- at intervals; after a failure, later -----'
 *
 * One call is in progress at a time.
 * [I1] A service is dirty if its entry in the catalog differs from its wish, or if its
 * state there is unknown.
 * [I2] The version of a wish distinguishes the plugin's answers about an older wish from
 * its answers about the current wish.
 * [I3] If a catalog runs no checks, its outage is a fault only for missing services. So
 * the client saves which services such a catalog has, for the next run of the agent. */
#include "base/backoff.h"
#include "client/node/node.h"
#include "client/services/catalog.h"
#include "client/services/login.h"
#include "client/state/redact.h"

#define RETRY_MAX (2 * NM_SECOND)
/* Successive failures of a catalog that are a fault of its jobs. A restart causes fewer.
 */
#define FAULT_FAILURE_COUNT 3
/* Timeouts are slow, so this time without a success is a fault, too. A call can be slow
 * and still succeed, so the last seconds count only after a failure. */
#define FAULT_SILENT_SECONDS 8
#define FIRST_CALL_SECONDS_MAX 5
/* Maximum retry delay for catalogs in which listing services is expensive. */
#define RETRY_MAX_EXPENSIVE (30 * NM_SECOND)
/* Interval for comparing the services in a catalog with the services of this node: other
 * programs can change the catalog, and not every catalog reports changes. */
#define LIST_INTERVAL (30 * NM_SECOND)
#define LIST_INTERVAL_EXPENSIVE (5 * NM_MINUTE)
#define LIST_INTERVAL_CHECKS (3 * NM_SECOND) /* the catalog decides about health */
#define LIST_INTERVAL_FAILING NM_SECOND      /* one of these checks does not pass */
/* The leader can still be removing the services of a node that has returned. These lists,
 * at LIST_INTERVAL, outlast the deadline of that call (plugin/cleanup.c). */
#define EARLY_LIST_COUNT 4
/* A catalog checks a proxy every ten seconds, so a failure can predate its start. */
#define PROXY_GRACE_NS (15 * NM_SECOND)
/* All services of a node share one list and one batch of changes, which must fit into a
 * message of the plugin. A namespace can use at most as much of the list as it leaves
 * free, so that several large namespaces neither overflow it nor exclude small ones. */
#define NAMESPACE_BYTES_MAX ((size_t)8 << 20)
#define LIST_BYTES_MAX (3 * NAMESPACE_BYTES_MAX)
#define BATCH_BYTES_MAX LIST_BYTES_MAX
/* Each change costs a request, and Consul's agent then visits all of its services. So the
 * budget also limits the number of services, and other namespaces wait for few changes.
 */
#define SERVICE_BYTES_MIN ((size_t)4 << 10)
#define NAMESPACE_CHANGES_MAX 128 /* in one batch */

static void catalog_run(void *arg);

static void credential_free(char *credential)
{
    if (credential)
        nm_wipe(credential, strlen(credential));
    free(credential);
}

static void wish_free(struct catalog_desired_state *desired)
{
    if (!desired)
        return;
    if (desired->login_call)
        catalog_call_cancel(desired->login_call);
    credential_free(desired->credential);
    credential_free(desired->identity);
    nm_arena_free(desired->arena);
}

static void catalog_remove_wish(struct service_catalog *catalog, const char *id)
{
    wish_free(nm_map_del(catalog->wishes, id));
}

/* ---- saved registrations [I3] ------------------------------------------------------ */
static char *catalog_get_record_name(const struct service_catalog *catalog,
                                     const char *alloc_id, const char *service_id)
{
    _cleanup_free_ char *key =
        nm_asprintf("%s/%s", plugin_name(catalog->plugin), service_id);

    return nm_asprintf("%s.%016llx.service", alloc_id,
                       (unsigned long long)nm_hash64(key, strlen(key), 0));
}

/* The text covers the plugin's settings, because these select the catalog. */
static char *wish_get_record_text(const struct catalog_desired_state *desired)
{
    return nm_asprintf(
        "%s %lld %016llx", nm_s(desired->service->address),
        (long long)desired->service->port,
        (unsigned long long)plugin_hash_settings(desired->catalog->plugin));
}

/* Saves that the catalog has the service, or deletes this record. */
static void wish_save(const struct catalog_desired_state *desired)
{
    const struct nomad_service *service = desired->service;
    struct statedb *db = desired->catalog->client->db;
    _cleanup_free_ char *name = NULL, *text = NULL;

    if ((plugin_driver_flags(desired->catalog->plugin) & NOMAD_RUNS_CHECKS) ||
        (!desired->registration && !desired->remove))
        return;
    name =
        catalog_get_record_name(desired->catalog, service->owner->alloc_id, service->id);
    if (!desired->remove && desired->registered && desired->registration->registered)
        text = wish_get_record_text(desired);
    if (statedb_has(db, name) != (text != NULL))
        statedb_put(db, name, text, strlen(nm_s(text)));
}

static void registration_remove_record(const struct services_registration *registration)
{
    struct statedb *db = registration->outside->client->db;
    _cleanup_free_ char *name = catalog_get_record_name(
        registration->outside, registration->services->alloc->id, registration->id);

    if (statedb_has(db, name))
        statedb_put(db, name, NULL, 0);
}

/* Returns true if the last run of the agent has registered the service in this form. */
static bool wish_is_saved(const struct catalog_desired_state *desired)
{
    const struct nomad_service *service = desired->service;
    _cleanup_free_ char *text = wish_get_record_text(desired);
    _cleanup_free_ char *name =
        catalog_get_record_name(desired->catalog, service->owner->alloc_id, service->id);
    _cleanup_(nm_buf_done) struct nm_buf saved = { 0 };

    return !desired->registration->services->job_changed &&
           statedb_get(desired->catalog->client->db, name, &saved) == 0 &&
           nm_streq(nm_buf_cstr(&saved), text);
}

/* ---- wishes ------------------------------------------------------------------------ */
void catalog_schedule_run(struct service_catalog *catalog)
{
    /* Otherwise a later callback runs it. Retries end for an unused catalog. */
    if (!catalog->busy && !catalog->stopped &&
        (!catalog->failures || !catalog->timer.armed))
        env_timer(catalog->client->env, &catalog->timer, 0, catalog_run, catalog);
}

static struct catalog_desired_state *wish_new(struct service_catalog *catalog,
                                              struct nm_arena *take,
                                              struct nomad_service *service)
{
    struct catalog_desired_state *desired = NM_GET(take, struct catalog_desired_state),
                                 *was = nm_map_get(catalog->wishes, service->id);

    *desired =
        (struct catalog_desired_state){ .arena = take,
                                        .catalog = catalog,
                                        .service = service,
                                        .version = ++catalog->version,
                                        .bytes = catalog_service_size(service),
                                        .charged_bytes = was ? was->charged_bytes : 0,
                                        .last_turn = was ? was->last_turn : 0,
                                        .dirty = true,
                                        .refusal_logged = was && was->refusal_logged,
                                        .registered = was && was->registered };
    if (!plugin_catalog_has_one_writer(catalog->plugin))
        desired->bytes = NM_MAX(desired->bytes, SERVICE_BYTES_MIN);
    if (was && !was->remove) {
        desired->conflict = was->conflict;
        desired->lasting_conflict = was->lasting_conflict;
        desired->sidecar = was->sidecar;
        desired->was_omitted = was->was_omitted;
    }
    wish_free(nm_map_put(catalog->wishes, service->id, desired));
    return desired;
}

/* Reports why the service cannot be registered. If the catalog has lost the service, it
 * counts as missing again. */
static void wish_report_failure(struct catalog_desired_state *desired, const char *reason)
{
    if (!desired->registration)
        return;
    if (!desired->registered)
        desired->registration->registered = false;
    service_refused(desired->registration, reason);
}

/* ---- credentials of services ------------------------------------------------------- */
static void catalog_on_login(struct catalog_login *login, const struct nm_error *error,
                             void *arg)
{
    struct service_catalog *catalog = arg;
    struct catalog_desired_state *desired = nm_map_get(catalog->wishes, login_key(login));

    if (error)
        log_error(CLIENT_LOG, "a service cannot be registered", "name",
                  plugin_name(catalog->plugin), "reason", error->what, NULL);
    if (error && desired)
        wish_report_failure(desired, error->what);
    /* After a new login, register the service again: it was registered with another
     * credential, or without one. */
    if (!error && desired && login_is_fresh(login))
        desired->dirty = desired->must_register = true;
    if (!error)
        catalog_schedule_run(catalog);
    client_note_change(catalog->client);
}

/* Logs in with the identity of the service, if it has one and the plugin supports this.
 */
static void catalog_start_login(struct services_registration *registration)
{
    const struct nm_workload_identity *id = registration->service->identity;
    const struct login_to to = {
        .plugin = registration->outside->plugin,
        .keeper = registration->services->task ? registration->services->task
                                               : registration->services->alloc->tasks[0],
        .key = registration->id,
        .cluster = nm_empty(registration->service->cluster)
                       ? "default"
                       : registration->service->cluster,
        .ns = catalog_namespace(registration->services),
        .workload = id ? id->service_name : "",
        .identity = id ? id->name : "",
        .service = true,
    };

    if (id && !nm_empty(id->name) &&
        plugin_catalog_logs_in(registration->outside->plugin) &&
        !nm_map_get(registration->outside->logins, registration->id))
        nm_map_put(registration->outside->logins, registration->id,
                   login_new(&to, catalog_on_login, registration->outside));
}

static void wish_on_removal_login(const struct nm_error *error,
                                  const struct catalog_found *found, void *arg)
{
    struct catalog_desired_state *desired = arg;

    desired->login_call = NULL;
    if (error || !found->items.n)
        return; /* The removal is retried after the next list. */
    credential_free(nm_take(&desired->identity));
    credential_free(desired->credential);
    desired->credential = nm_strdup(found->items.v[0]);
    desired->refused = false;
    catalog_schedule_run(desired->catalog);
}

/* Gets a new credential for a refused removal. A task can revoke the credential of its
 * service, and that of the agent may lack the right to remove it. */
static void wish_start_removal_login(struct catalog_desired_state *desired)
{
    const struct nomad_entry entry = { .size = sizeof entry,
                                       .cluster = desired->service->cluster,
                                       .ns = desired->service->ns,
                                       .service = true,
                                       .owner = desired->service->owner };

    if (desired->identity && !desired->login_call)
        desired->login_call =
            plugin_catalog_login(desired->catalog->plugin, &entry, desired->identity,
                                 wish_on_removal_login, desired);
}

/* Returns false while the service waits for its credential. */
static bool catalog_get_credential(const struct service_catalog *catalog,
                                   const struct catalog_desired_state *desired,
                                   const char **ret)
{
    const struct catalog_login *login = nm_map_get(catalog->logins, desired->service->id);

    *ret = desired->remove ? desired->credential : login ? login_credential(login) : NULL;
    return desired->remove || !login || *ret;
}

void catalog_register(struct services_registration *registration)
{
    struct nm_arena *arena = nm_arena_new();
    struct catalog_desired_state *desired =
        nm_map_get(registration->outside->wishes, registration->id);
    bool can_differ = registration->services->job_changed;

    for (size_t i = 0; i < registration->checks_n; i++) {
        struct services_check *check = &registration->checks[i];

        /* Without the removal, the catalog keeps the results of the task's previous run.
         */
        if (desired && desired->remove && catalog_runs_check(check))
            check_apply_event(check, CHECK_ON_DOUBT);
        /* The last run of the agent can have ended before it has sent an update. */
        can_differ |= check_state_doubts_catalog(check->state);
    }
    catalog_start_login(registration);
    desired =
        wish_new(registration->outside, arena, catalog_service(registration, arena));
    desired->registration = registration;
    /* Register the service again after a job change, because the catalog's list does not
     * contain all settings, so a comparison could miss the change. */
    desired->must_register = can_differ && !registration->registered;
    if (!registration->since) {
        registration->since = desired->version;
        registration->registered = wish_is_saved(desired);
        if (registration->registered) /* The node can have been disconnected since. */
            registration->outside->early_list_count = EARLY_LIST_COUNT;
        else
            registration_remove_record(registration);
    }
    catalog_schedule_run(registration->outside);
}

void catalog_update_offer(struct services_registration *registration)
{
    const struct catalog_desired_state *desired =
        nm_map_get(registration->outside->wishes, registration->id);

    if ((plugin_driver_flags(registration->outside->plugin) & NOMAD_ONLY_PASSING) &&
        desired && desired->registration == registration)
        catalog_update_health(registration);
}

/* Registers the service again after a check has a new result. A catalog that supports
 * only passing services gets only changes between passing and critical: an update for
 * each result could take longer than the interval of the check. */
void catalog_update_health(struct services_registration *registration)
{
    struct catalog_desired_state *desired =
        nm_map_get(registration->outside->wishes, registration->id);
    bool only = plugin_driver_flags(registration->outside->plugin) & NOMAD_ONLY_PASSING;

    if (desired && desired->registration == registration && only &&
        (desired->service->status == NOMAD_CRITICAL) ==
            (catalog_status(registration) == NOMAD_CRITICAL))
        return;
    catalog_register(registration);
    /* The comparison with a list ignores results, and would discard this change. */
    desired = nm_map_get(registration->outside->wishes, registration->id);
    desired->must_register |= !only;
}

void catalog_release(struct services_registration *registration)
{
    struct catalog_desired_state *desired =
        nm_map_get(registration->outside->wishes, registration->id);

    if (desired && desired->registration == registration)
        desired->registration = NULL;
}

/* Returns true if the catalog must contain the service now. A catalog without health
 * states contains only passing services. */
static bool wish_must_exist(const struct service_catalog *catalog,
                            const struct catalog_desired_state *desired)
{
    return !desired->remove &&
           !((plugin_driver_flags(catalog->plugin) & NOMAD_ONLY_PASSING) &&
             desired->service->status == NOMAD_CRITICAL);
}

bool catalog_has(const struct services_registration *registration)
{
    const struct catalog_desired_state *desired =
        nm_map_get(registration->outside->wishes, registration->id);

    return desired && desired->registered &&
           wish_must_exist(registration->outside, desired);
}

struct catalog_call *
catalog_find_service(const struct services_registration *registration, catalog_cb *cb,
                     void *arg)
{
    const struct catalog_login *login =
        nm_map_get(registration->outside->logins, registration->id);
    const struct nomad_query query = {
        .size = sizeof query,
        .lookup = NOMAD_FIND_SERVICE,
        .name = registration->service->name,
        .cluster = registration->service->cluster,
        .ns = catalog_namespace(registration->services),
        .passing_only = true,
    };

    return plugin_catalog_ask(registration->outside->plugin, &query,
                              login ? login_credential(login) : NULL, cb, arg);
}

struct catalog_call *
catalog_find_mesh_start(const struct services_registration *registration,
                        const nomad_map *args, catalog_cb *cb, void *arg)
{
    const struct catalog_login *login =
        nm_map_get(registration->outside->logins, registration->id);
    const struct nomad_query query = {
        .size = sizeof query,
        .lookup = NOMAD_FIND_MESH_START,
        .name = registration->service->name,
        .cluster = registration->service->cluster,
        .ns = catalog_namespace(registration->services),
        .args = *args,
    };

    if (login && !login_credential(login))
        return NULL;
    return plugin_catalog_ask(registration->outside->plugin, &query,
                              login ? login_credential(login) : NULL, cb, arg);
}

void catalog_remove(struct services_registration *registration)
{
    struct catalog_desired_state *desired =
        nm_map_get(registration->outside->wishes, registration->id);

    struct catalog_login *login =
        nm_map_del(registration->outside->logins, registration->id);

    registration_remove_record(registration);
    if (login && desired && login_get_identity(login))
        desired->identity = nm_strdup(login_get_identity(login));
    if (login)
        login_end(login, desired ? &desired->credential : NULL);
    if (!desired)
        return;
    desired->registration = NULL;
    desired->remove = desired->dirty = true;
    desired->refused = desired->refusal_logged = false;
    desired->version = ++registration->outside->version;
    catalog_schedule_run(registration->outside);
}

/* ---- state of the catalog ---------------------------------------------------------- */
/* Writes a log message and adds a node event when the catalog becomes unavailable.
 * catalog_on_success does the same when it is available again. */
void catalog_set_unavailable(struct service_catalog *catalog, int code,
                             const char *reason)
{
    bool refuses = code != -EAGAIN && code != -EPIPE && code != -ETIMEDOUT;
    _cleanup_free_ char *text =
        nm_asprintf("Service catalog %s: %s",
                    refuses ? "cannot be used" : "does not respond", reason);

    if (catalog->unavailable && catalog->refuses == refuses)
        return;
    catalog->unavailable = true;
    catalog->refuses = refuses;
    node_schedule_register(catalog->client);
    log_warn(CLIENT_LOG,
             refuses ? "the service catalog cannot be used; the client sends the changes "
                       "as soon as it can"
                     : "the service catalog does not respond; existing registrations "
                       "stay, and the client sends the changes when it responds again",
             "name", plugin_name(catalog->plugin), "reason", reason, NULL);
    node_event(catalog->client, "Discovery", text, "plugin",
               plugin_name(catalog->plugin));
}

/* Returns true if the catalog itself decides which services are healthy. */
static bool catalog_has_health(const struct service_catalog *catalog)
{
    return plugin_driver_flags(catalog->plugin) & NOMAD_RUNS_CHECKS;
}

static bool catalog_keeps_failing(const struct service_catalog *catalog)
{
    return catalog->failures >= FAULT_FAILURE_COUNT ||
           catalog->silent_seconds >= FAULT_SILENT_SECONDS;
}

bool catalog_fails_service(const struct services_registration *registration)
{
    if (!registration->outside || !catalog_keeps_failing(registration->outside))
        return false;
    return catalog_has_health(registration->outside) || catalog_is_missing(registration);
}

/* Notifies the allocations if the new counts can change catalog_fails_service(). */
static void catalog_set_failures(struct service_catalog *catalog, unsigned count,
                                 unsigned silent_seconds)
{
    bool was_failing = catalog_keeps_failing(catalog);

    catalog->failures = count;
    catalog->silent_seconds = silent_seconds;
    if (was_failing == catalog_keeps_failing(catalog))
        return;
    for (struct nm_map_iter iter = { 0 }; nm_map_next(catalog->wishes, &iter);) {
        const struct catalog_desired_state *desired = iter.val;

        if (desired->registration)
            alloc_runner_changed(desired->registration->services->alloc);
    }
}

static void catalog_clear_failures(struct service_catalog *catalog)
{
    env_timer_cancel(catalog->client->env, &catalog->silence_timer);
    catalog_set_failures(catalog, 0, 0);
}

static void catalog_on_silent_second(void *arg)
{
    struct service_catalog *catalog = arg;

    if (catalog->failures || catalog->silent_seconds < FIRST_CALL_SECONDS_MAX)
        catalog_set_failures(catalog, catalog->failures, catalog->silent_seconds + 1);
    if (!catalog_keeps_failing(catalog))
        env_timer(catalog->client->env, &catalog->silence_timer, NM_SECOND,
                  catalog_on_silent_second, catalog);
}

static void catalog_begin_call(struct service_catalog *catalog)
{
    catalog->busy = true;
    if (catalog_has_health(catalog) && !catalog->silence_timer.armed)
        env_timer(catalog->client->env, &catalog->silence_timer, NM_SECOND,
                  catalog_on_silent_second, catalog);
}

static void catalog_on_failure(struct service_catalog *catalog, int code,
                               const char *reason)
{
    bool seldom = plugin_driver_flags(catalog->plugin) & NOMAD_LISTS_SELDOM;
    int64_t pause = nm_backoff_pause(catalog->failures, NM_SECOND,
                                     seldom ? RETRY_MAX_EXPENSIVE : RETRY_MAX);

    catalog_set_failures(catalog, catalog->failures + 1, catalog->silent_seconds);
    /* list the catalog first when it is back, because it may have lost its data */
    catalog->list_ns = 0;
    env_timer(catalog->client->env, &catalog->timer, pause, catalog_run, catalog);
    catalog_set_unavailable(catalog, code, reason);
}

static void catalog_on_success(struct service_catalog *catalog)
{
    catalog_clear_failures(catalog);
    catalog->write_failures = 0;
    if (!catalog->known) {
        catalog->known = true;
        catalog_save(catalog);
    }
    if (!catalog->unavailable)
        return;
    catalog->unavailable = false;
    node_schedule_register(catalog->client);
    log_info(CLIENT_LOG, "the service catalog responds again", "name",
             plugin_name(catalog->plugin), NULL);
    node_event(catalog->client, "Discovery", "Service catalog responds again", "plugin",
               plugin_name(catalog->plugin));
}

bool catalog_is_missing(const struct services_registration *registration)
{
    const struct catalog_desired_state *desired =
        nm_map_get(registration->outside->wishes, registration->id);

    return !registration->registered &&
           !(desired && !wish_must_exist(registration->outside, desired));
}

/* Marks the service as registered. Ignores the plugin's answer if its `version` is older
 * than the first wish for the current registration. */
static void wish_set_registered(struct catalog_desired_state *desired, uint64_t version)
{
    struct services_registration *registration = desired->registration;

    if (!registration || registration->registered || version < registration->since)
        return;
    registration->registered = true;
    registration->why = NULL;
    /* An immediate update of the health could replace the wish that the caller uses. */
    alloc_runner_changed(registration->services->alloc);
}

/* Notes that the catalog lacks the service. A catalog without health reports no conflict,
 * so the service counts as missing until it is registered again [I3]. */
static void wish_set_absent(struct catalog_desired_state *desired)
{
    struct services_registration *registration = desired->registration;

    desired->registered = false;
    if (!registration || !registration->registered ||
        catalog_has_health(desired->catalog))
        return;
    registration->registered = false;
    alloc_runner_changed(registration->services->alloc);
}

/* ---- applying changes -------------------------------------------------------------- */
static void wish_set_refused(struct service_catalog *catalog,
                             struct catalog_desired_state *desired, const char *reason)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    if (desired->registration)
        reason = alloc_redact(desired->registration->services->alloc, reason, arena);
    desired->refused = true;
    wish_report_failure(desired, reason);
    if (desired->refusal_logged)
        return;
    desired->refusal_logged = true;
    log_error(CLIENT_LOG,
              desired->remove ? "a service cannot be removed from the catalog"
                              : "a service cannot be registered",
              "name", plugin_name(catalog->plugin), "service", desired->service->name,
              "id", desired->service->id, "reason", reason, NULL);
}

/* Counts a failed batch, and reports its missing services if the failure persists. Other
 * services have no fault, because lists can still return the results of their checks. */
static void catalog_count_write_failure(struct service_catalog *catalog)
{
    if (++catalog->write_failures < FAULT_FAILURE_COUNT)
        return;
    for (uint32_t i = 0; i < catalog->ids.n; i++) {
        struct catalog_desired_state *desired =
            nm_map_get(catalog->wishes, catalog->ids.v[i]);

        if (desired && desired->registration && catalog->registers[i] &&
            !desired->refused &&
            (!desired->registered || !desired->registration->registered))
            wish_report_failure(
                desired, "its catalog accepts no change; see the events of the node");
    }
}

static void catalog_on_applied(const struct nm_error *error, const int *codes,
                               const char *const *reason, void *arg)
{
    struct service_catalog *catalog = arg;
    _cleanup_(nm_arena_freep) struct nm_arena *batch = nm_take(&catalog->batch);
    const char *invalid = error ? error->what : NULL;
    bool has_deferred = false;

    catalog->busy = false;
    if (catalog->stopped)
        return;
    for (uint32_t i = 0; i < catalog->ids.n && !error; i++) {
        struct catalog_desired_state *desired =
            nm_map_get(catalog->wishes, catalog->ids.v[i]);

        /* The first change cannot be deferred, so each batch makes progress. */
        if (codes[i] == -EINPROGRESS && i > 0) {
            if (desired && !has_deferred) {
                free(catalog->first_namespace);
                catalog->first_namespace = nm_strdup(desired->service->owner->ns);
                has_deferred = true;
            }
            continue;
        }
        if (desired)
            desired->last_turn = ++catalog->turn_count;
        if (codes[i] == -EAGAIN)
            invalid = nm_s(reason[i]);
        if (desired && codes[i] >= 0) {
            desired->registered = catalog->registers[i];
            desired->refusal_logged = false;
            if (catalog->registers[i])
                wish_set_registered(desired, catalog->versions[i]);
            else
                wish_set_absent(desired);
            wish_save(desired);
        }
        if (!desired || desired->version != catalog->versions[i] || codes[i] == -EAGAIN)
            continue;
        desired->dirty = codes[i] < 0;
        desired->must_register = desired->must_register && codes[i] < 0;
        if (codes[i] == -EKEYEXPIRED && nm_map_get(catalog->logins, catalog->ids.v[i])) {
            login_restart(nm_map_get(catalog->logins, catalog->ids.v[i]));
            continue;
        }
        if (codes[i] == -EKEYEXPIRED || codes[i] == -EACCES)
            wish_start_removal_login(desired);
        if (codes[i] < 0)
            wish_set_refused(catalog, desired, nm_s(reason[i]));
        else if (desired->remove)
            catalog_remove_wish(catalog, catalog->ids.v[i]);
    }
    if (invalid) {
        catalog_count_write_failure(catalog);
        catalog_on_failure(catalog, error ? error->code : -EAGAIN, invalid);
    } else {
        catalog_on_success(catalog);
    }
    catalog_schedule_run(catalog);
    if (catalog->client->leaving)
        client_leave_continue(catalog->client);
}

/* Returns the counter of the wish's namespace in `usage`, and creates it if necessary. */
static size_t *wish_get_usage(const struct catalog_desired_state *wish,
                              struct nm_map *usage, struct nm_arena *arena)
{
    size_t *bytes = nm_map_get(usage, wish->service->owner->ns);

    if (!bytes) {
        bytes = NM_GET(arena, size_t);
        nm_map_put(usage, wish->service->owner->ns, bytes);
    }
    return bytes;
}

static size_t namespace_get_budget(size_t bytes_of_others)
{
    if (bytes_of_others >= LIST_BYTES_MAX)
        return 0;
    return NM_MIN((LIST_BYTES_MAX - bytes_of_others) / 2, NAMESPACE_BYTES_MAX);
}

static size_t catalog_get_batch_limit(const struct service_catalog *catalog)
{
    /* The other half is a margin, because the sizes of services are estimates. */
    return plugin_catalog_has_one_writer(catalog->plugin) ? CATALOG_CALL_BYTES_MAX / 2
                                                          : BATCH_BYTES_MAX;
}

/* Refuses the new and the grown services that exceed the budget of their namespace. */
static void catalog_apply_budgets(struct service_catalog *catalog, struct nm_arena *arena)
{
    _cleanup_(nm_map_freep) struct nm_map *usage = nm_map_new();
    size_t batch_limit = catalog_get_batch_limit(catalog);
    size_t total = 0;

    for (struct nm_map_iter iter = { 0 }; nm_map_next(catalog->wishes, &iter);) {
        const struct catalog_desired_state *wish = iter.val;

        /* This wish was never sent. The next list finds an older version as an orphan. */
        if (wish->remove && wish->bytes > NM_MIN(NAMESPACE_BYTES_MAX, batch_limit)) {
            catalog_remove_wish(catalog, iter.key);
            continue;
        }
        *wish_get_usage(wish, usage, arena) += wish->charged_bytes;
        total += wish->charged_bytes;
    }
    for (struct nm_map_iter iter = { 0 }; nm_map_next(catalog->wishes, &iter);) {
        struct catalog_desired_state *wish = iter.val;
        size_t *used = wish_get_usage(wish, usage, arena);
        size_t budget = namespace_get_budget(total - *used);

        /* The charge never shrinks, because the catalog can reject a smaller version. */
        if (wish->remove || wish->refused || wish->bytes <= wish->charged_bytes)
            continue;
        if (wish->dirty && *used + wish->bytes - wish->charged_bytes > budget) {
            wish_set_refused(
                catalog, wish,
                nm_arena_printf(arena,
                                "the services of its namespace exceed %.3g MiB on this "
                                "node: use fewer services or checks, or shorter tags, "
                                "metadata and proxy settings",
                                (double)budget / (1 << 20)));
            continue;
        }
        if (wish->dirty && wish->bytes > batch_limit) {
            wish_set_refused(catalog, wish,
                             nm_arena_printf(arena,
                                             "the service exceeds %zu KiB: use fewer "
                                             "checks, or shorter tags and metadata",
                                             batch_limit >> 10));
            continue;
        }
        *used += wish->bytes - wish->charged_bytes;
        total += wish->bytes - wish->charged_bytes;
        wish->charged_bytes = wish->bytes;
    }
}

struct pending_change {
    const struct catalog_desired_state *wish;
    const char *credential;
    size_t position;      /* among the changes of its namespace */
    bool is_before_first; /* the name of its namespace is less than first_namespace */
};

static int change_compare_wait(const void *left_arg, const void *right_arg)
{
    const struct pending_change *left = left_arg, *right = right_arg;

    if (left->wish->last_turn != right->wish->last_turn)
        return left->wish->last_turn < right->wish->last_turn ? -1 : 1;
    return left->wish->version < right->wish->version ? -1 : 1;
}

static int change_compare_turn(const void *left_arg, const void *right_arg)
{
    const struct pending_change *left = left_arg, *right = right_arg;

    if (left->position != right->position)
        return left->position < right->position ? -1 : 1;
    if (left->is_before_first != right->is_before_first)
        return left->is_before_first ? 1 : -1;
    return strcmp(left->wish->service->owner->ns, right->wish->service->owner->ns);
}

/* Fills `pending` with the changes that can be sent, and returns their number. The plugin
 * can defer the end of a batch, so the namespaces take turns, and so do their services.
 */
static size_t catalog_list_changes(const struct service_catalog *catalog,
                                   struct pending_change *pending, struct nm_arena *arena)
{
    _cleanup_(nm_map_freep) struct nm_map *change_counts = nm_map_new();
    size_t count = 0;

    for (struct nm_map_iter iter = { 0 }; nm_map_next(catalog->wishes, &iter);) {
        const struct catalog_desired_state *wish = iter.val;

        if (wish->dirty && !wish->refused &&
            catalog_get_credential(catalog, wish, &pending[count].credential))
            pending[count++].wish = wish;
    }
    qsort(pending, count, sizeof *pending, change_compare_wait);
    for (size_t i = 0; i < count; i++) {
        const struct catalog_desired_state *wish = pending[i].wish;

        pending[i].position = (*wish_get_usage(wish, change_counts, arena))++;
        pending[i].is_before_first =
            strcmp(wish->service->owner->ns, nm_s(catalog->first_namespace)) < 0;
    }
    qsort(pending, count, sizeof *pending, change_compare_turn);
    return count;
}

/* Sends the pending changes to the plugin. Returns false if there is nothing to change.
 */
static bool catalog_apply_changes(struct service_catalog *catalog)
{
    struct nm_arena *arena = nm_arena_new();
    size_t n = nm_map_count(catalog->wishes);
    struct catalog_change *v = NM_GET_N(arena, n + 1, struct catalog_change);
    struct pending_change *pending = NM_GET_N(arena, n + 1, struct pending_change);
    size_t batch_bytes = 0, pending_count;
    uint32_t to = 0;

    catalog_apply_budgets(catalog, arena);
    catalog->ids = (nomad_strings){ 0 };
    catalog->versions = NM_GET_N(arena, n + 1, uint64_t);
    catalog->registers = NM_GET_N(arena, n + 1, bool);
    pending_count = catalog_list_changes(catalog, pending, arena);
    for (size_t i = 0; i < pending_count && pending[i].position < NAMESPACE_CHANGES_MAX;
         i++) {
        const struct catalog_desired_state *desired = pending[i].wish;
        const char *rights = pending[i].credential;

        if (batch_bytes + desired->bytes > catalog_get_batch_limit(catalog))
            continue;
        batch_bytes += desired->bytes;
        nm_strings_push(arena, &catalog->ids, nm_arena_str(arena, desired->service->id));
        catalog->versions[to] = desired->version;
        catalog->registers[to] = wish_must_exist(catalog, desired);
        /* A service that is removed only because its checks fail keeps its credential,
         * because it will be registered again later. */
        v[to++] = (struct catalog_change){
            .remove = !wish_must_exist(catalog, desired),
            .service = desired->service,
            .identity =
                desired->remove || wish_must_exist(catalog, desired) ? rights : NULL,
        };
    }
    if (!to) {
        nm_arena_free(arena);
        return false;
    }
    catalog->batch = arena;
    catalog_begin_call(catalog);
    plugin_catalog_apply(catalog->plugin, v, to, catalog_on_applied, catalog);
    return true;
}

/* ---- comparing --------------------------------------------------------------------- */
/* Returns true if the service has the check, unless the catalog must take it over from
 * the client (catalog_is_denied_check). */
static bool service_has_check(const struct nomad_service *service,
                              const struct nomad_check *wanted)
{
    for (uint32_t i = 0; i < service->checks.n; i++) {
        const struct nomad_check *check = service->checks.v[i];

        if (nm_streq(check->id, wanted->id))
            return !nm_streq(check->type, "ttl") ||
                   !(check_type_features(wanted->type) & CHECK_CONNECTS);
    }
    return false;
}

/* Returns true if a service in the catalog equals the desired service. If the catalog
 * returns no metadata, only name, address and port are compared. */
static bool service_is_same(const struct nomad_service *registered,
                            const struct nomad_service *want)
{
    if (!nm_streq(registered->name, want->name) ||
        !nm_streq(registered->address, want->address) || registered->port != want->port)
        return false;
    if (!registered->meta.n)
        return true;
    for (uint32_t i = 0; i < want->meta.n; i++)
        if (!nm_streq(nm_map_value(&registered->meta, want->meta.k[i]), want->meta.v[i]))
            return false;
    if (!want->enable_tag_override && registered->tags.n != want->tags.n)
        return false;
    for (uint32_t i = 0; !want->enable_tag_override && i < want->tags.n; i++)
        if (!nm_streq(registered->tags.v[i], want->tags.v[i]))
            return false;
    for (uint32_t i = 0; i < want->checks.n; i++)
        if (!service_has_check(registered, want->checks.v[i]))
            return false;
    return registered->checks.n == want->checks.n;
}

/* Returns the catalog's entry for the check, or NULL. `listed` can be NULL. */
static const struct nomad_check *service_find_result(const struct nomad_service *listed,
                                                     const struct services_check *check)
{
    static const char prefix[] = "_nomad-check-";

    for (uint32_t i = 0; listed && i < listed->checks.n; i++) {
        const struct nomad_check *result = listed->checks.v[i];

        if (nm_has_prefix(result->id, prefix) &&
            nm_streq(result->id + strlen(prefix), check->id))
            return result;
    }
    return NULL;
}

/* Copies the results of checks that the catalog runs. */
static void registration_update_checks(struct services_registration *registration,
                                       const struct nomad_service *listed)
{
    for (size_t i = 0; i < registration->checks_n; i++) {
        struct services_check *check = &registration->checks[i];
        const struct nomad_check *result = service_find_result(listed, check);

        if (result && catalog_runs_check(check))
            check_read_catalog_entry(check, result);
        else
            check->catalog_confirms = false;
    }
}

/* Returns true if the last known result of a check that the catalog runs is a success. It
 * can be a result that the last run of the agent has saved. */
static bool check_has_passed_last(const struct services_check *check)
{
    if (check->catalog_status == CHECK_PENDING)
        return check->status == CHECK_SUCCESS;
    return check->catalog_status == CHECK_SUCCESS;
}

/* Returns a fault of the listed service that none of its checks shows, or NULL. */
static const char *
registration_find_conflict(const struct services_registration *registration,
                           const struct nomad_service *listed)
{
    bool is_explained = false, has_ignored_failure = false;

    for (size_t i = 0; i < registration->checks_n; i++) {
        const struct services_check *check = &registration->checks[i];
        const struct nomad_check *result = service_find_result(listed, check);

        if (!result && catalog_runs_check(check))
            return "has lost one of its checks";
        if (!result || result->status != NOMAD_CRITICAL)
            continue;
        if (!catalog_runs_check(check) && catalog_check_status(check) != NOMAD_CRITICAL)
            return "has not accepted the result of a check";
        /* After its restart, Consul omits the instance until the check has run again. */
        if (catalog_runs_check(check) && check_has_passed_last(check))
            return "waits for a new result of a check, as after a restart of its agent";
        if (nm_streq(check->spec->on_update, "ignore"))
            has_ignored_failure = true;
        else
            is_explained = true;
    }
    if (!listed || listed->status != NOMAD_CRITICAL || is_explained)
        return NULL;
    /* Such a check can fail by design, so only the plugin knows of a second cause. */
    if (has_ignored_failure && !nm_map_value(&listed->meta, "nomad.other_fault"))
        return NULL;
    return registration->mesh
               ? "reports maintenance, a failing check of its proxy or of the node, or "
                 "an agent that is out of sync with its servers"
               : "reports maintenance, a failing check of the node, or an agent that is "
                 "out of sync with its servers";
}

/* Returns true if the catalog may not have checked the service's proxy since it is ready.
 * The main tasks start at that time. */
static bool registration_awaits_proxy(const struct services_registration *registration)
{
    const struct alloc_runner *alloc = registration->services->alloc;

    if (!registration->mesh)
        return false;
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        const struct task_runner *task = alloc->tasks[i];

        /* The restarts of a helper must not prolong the wait. */
        if (task->task->lifecycle && nm_empty(task->task->kind))
            continue;
        if ((!nm_empty(task->task->kind) && task->st != TASK_RUNNING &&
             task->st != TASK_RECOVERING) ||
            env_now(alloc->client->env) - task->started_ns < PROXY_GRACE_NS)
            return true;
    }
    return !registration_has_running_task(registration);
}

static void wish_confirm_sidecar(struct catalog_desired_state *desired, bool is_confirmed)
{
    struct alloc_runner *alloc = desired->registration->services->alloc;
    unsigned old = desired->sidecar;
    bool was_listed = desired->is_listed;

    desired->sidecar = is_confirmed ? SIDECAR_CONFIRMED : SIDECAR_AWAITED;
    desired->is_listed = !desired->must_register;
    if ((desired->sidecar != old || desired->is_listed != was_listed) &&
        (desired->registration->mesh || !alloc->reported_ns || alloc->saved_fault))
        alloc_runner_changed(alloc);
}

/* Reads the health of a service from a list. `listed` is NULL if the list omits it. */
static void wish_read_health(struct catalog_desired_state *desired,
                             const struct nomad_service *listed)
{
    struct services_registration *registration = desired->registration;
    const char *conflict, *lasting;
    /* Lists never show a service that the agent's credential cannot read. */
    bool is_unlistable = desired->was_omitted && desired->registered;

    if (!registration || !registration->registered ||
        !catalog_has_health(desired->catalog))
        return;
    desired->was_omitted = !listed;
    registration_update_checks(registration, listed);
    conflict = registration_find_conflict(registration, listed);
    if (conflict && !desired->conflict && registration_awaits_proxy(registration)) {
        wish_confirm_sidecar(desired, false);
        return;
    }
    if (!conflict || desired->conflict)
        wish_confirm_sidecar(desired, (listed || is_unlistable) && !conflict);
    lasting = desired->conflict ? conflict : NULL;
    desired->conflict = conflict;
    if (lasting == desired->lasting_conflict)
        return;
    desired->lasting_conflict = lasting;
    alloc_runner_changed(registration->services->alloc);
}

const char *catalog_get_conflict(const struct services_registration *registration)
{
    const struct catalog_desired_state *desired =
        registration->outside
            ? nm_map_get(registration->outside->wishes, registration->id)
            : NULL;

    return desired ? desired->lasting_conflict : NULL;
}

static bool
registration_has_paused_proxy(const struct services_registration *registration)
{
    const struct alloc_runner *alloc = registration->services->alloc;

    for (size_t i = 0; i < alloc->tasks_n; i++) {
        const char *colon = strchr(nm_s(alloc->tasks[i]->task->kind), ':');

        if (alloc->tasks[i]->st == TASK_PAUSED && colon &&
            nm_streq(colon + 1, registration->job_name))
            return true;
    }
    return false;
}

void catalog_await_sidecar(const struct services_registration *registration)
{
    struct catalog_desired_state *desired =
        registration->outside && registration->mesh
            ? nm_map_get(registration->outside->wishes, registration->id)
            : NULL;

    if (desired)
        desired->is_listed = false;
}

const char *alloc_find_unconfirmed_sidecar(const struct alloc_runner *alloc,
                                           bool needs_current)
{
    for (size_t i = 0; alloc->services && i < alloc->services->n; i++) {
        const struct services_registration *registration = &alloc->services->list[i];
        const struct nm_consul_connect *connect = registration->service->connect;
        const struct service_catalog *catalog = registration->outside;
        const struct catalog_desired_state *desired;

        if (!connect || !connect->sidecar_service || !catalog ||
            !catalog_has_health(catalog) ||
            (plugin_driver_flags(catalog->plugin) & NOMAD_LISTS_SELDOM) ||
            registration_has_paused_proxy(registration))
            continue;
        desired = nm_map_get(catalog->wishes, registration->id);
        /* A restart of the agent must not look like a start of the allocation. */
        if (desired && (desired->sidecar == SIDECAR_AWAITED ||
                        (desired->sidecar == SIDECAR_UNLISTED && !alloc->restored) ||
                        (needs_current && !desired->is_listed)))
            return registration->service->name;
    }
    return NULL;
}

static bool services_await_list(const struct client_services *services)
{
    for (size_t i = 0; services && i < services->n; i++) {
        const struct service_catalog *catalog = services->list[i].outside;
        const struct catalog_desired_state *desired =
            catalog ? nm_map_get(catalog->wishes, services->list[i].id) : NULL;

        if (desired && catalog_is_missing(&services->list[i]))
            return true;
        if (desired && desired->sidecar == SIDECAR_UNLISTED &&
            catalog_has_health(catalog) &&
            !(plugin_driver_flags(catalog->plugin) & NOMAD_LISTS_SELDOM))
            return true;
    }
    return false;
}

bool alloc_awaits_catalog_list(const struct alloc_runner *alloc)
{
    for (size_t i = 0; i < alloc->tasks_n; i++)
        if (services_await_list(alloc->tasks[i]->services))
            return true;
    return services_await_list(alloc->services);
}

/* Returns true if a service belongs to an allocation of this node that has ended, or to
 * an earlier run. Returns false while its allocation may still register it. */
static bool service_is_orphan(const struct client *client,
                              const struct nomad_service *registered)
{
    const struct alloc_runner *alloc =
        client_alloc((struct client *)(uintptr_t)client, registered->owner->alloc_id);

    if (!client->synced.contacted || (alloc && alloc->phase < ALLOC_RUNNING))
        return false;
    for (size_t i = 0; alloc && i < alloc->tasks_n; i++)
        if (alloc->tasks[i]->st == TASK_RECOVERING || alloc->tasks[i]->services_wait)
            return false;
    return true;
}

static struct catalog_desired_state *
wish_new_from_catalog(struct service_catalog *catalog,
                      const struct nomad_service *registered)
{
    struct nm_arena *arena = nm_arena_new();
    struct nomad_service *service = NM_GET(arena, struct nomad_service);
    struct nomad_owner *owner = NM_GET(arena, struct nomad_owner);

    *owner = (struct nomad_owner){ .size = sizeof *owner,
                                   .node_id = catalog->client->node.id,
                                   .alloc_id =
                                       nm_arena_str(arena, registered->owner->alloc_id),
                                   .ns = "",
                                   .job_id = "",
                                   .group = "",
                                   .task = "" };
    *service =
        (struct nomad_service){ .size = sizeof *service,
                                .id = nm_arena_str(arena, registered->id),
                                .name = nm_arena_str(arena, registered->name),
                                .address = nm_arena_str(arena, registered->address),
                                .port = registered->port,
                                .cluster = nm_arena_str(arena, registered->cluster),
                                .ns = nm_arena_str(arena, registered->ns),
                                .partition = nm_arena_str(arena, registered->partition),
                                .owner = owner };
    return wish_new(catalog, arena, service);
}

/* Handles a service that an earlier run of the agent left in the catalog. If its job now
 * uses another provider, the service stays until it is found in that provider's catalog.
 */
static void catalog_handle_orphan(struct service_catalog *catalog,
                                  const struct nomad_service *registered)
{
    struct alloc_runner *alloc =
        client_alloc(catalog->client, registered->owner->alloc_id);
    struct catalog_desired_state *desired = wish_new_from_catalog(catalog, registered);

    if (alloc && service_find_wanted(alloc, desired->service->id)) {
        struct client_services services = { .alloc = alloc };
        struct services_registration old = { .services = &services,
                                             .outside = catalog,
                                             .id = (char *)desired->service->id };

        desired->registered = desired->from_earlier_run = true;
        desired->dirty = false;
        service_move(&old);
        return;
    }
    desired->remove = true;
    log_info(CLIENT_LOG, "a service without an allocation is removed from the catalog",
             "id", desired->service->id, NULL);
}

/* Returns true for the agent's own services, which this file does not manage. */
static bool service_is_of_agent(const char *id)
{
    return nm_has_prefix(id, "_nomad-server-") || nm_has_prefix(id, "_nomad-client-");
}

static void catalog_compare(struct service_catalog *catalog,
                            const struct catalog_found *found)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(catalog->wishes, &iter);)
        ((struct catalog_desired_state *)iter.val)->seen = false;
    catalog->has_unclaimed = false;
    for (uint32_t i = 0; i < found->services_n; i++) {
        const struct nomad_service *registered = found->services[i];
        struct catalog_desired_state *desired =
            nm_map_get(catalog->wishes, registered->id);

        if (!desired && nm_empty(registered->owner->alloc_id) &&
            service_is_of_agent(registered->id))
            continue;
        if (!desired) {
            if (service_is_orphan(catalog->client, registered))
                catalog_handle_orphan(catalog, registered);
            else
                catalog->has_unclaimed = true;
            continue;
        }
        desired->seen = true;
        if (!catalog_has_health(catalog) && registered->port != desired->service->port)
            wish_set_absent(desired); /* A plugin marks incomplete entries in this way. */
        desired->registered |= service_is_same(registered, desired->service);
        desired->dirty = desired->must_register || !wish_must_exist(catalog, desired) ||
                         (!desired->from_earlier_run &&
                          !service_is_same(registered, desired->service));
        if (!desired->dirty)
            wish_set_registered(desired, desired->version);
        wish_read_health(desired, registered);
    }
    for (struct nm_map_iter iter = { 0 }; nm_map_next(catalog->wishes, &iter);) {
        struct catalog_desired_state *desired = iter.val;

        desired->refused = false;
        if (desired->seen) {
            wish_save(desired);
            continue;
        }
        wish_read_health(desired, NULL);
        wish_set_absent(desired);
        wish_save(desired);
        /* A wish to remove stays dirty, so that catalog_on_applied deletes it. */
        desired->dirty = wish_must_exist(catalog, desired) || desired->remove;
        if (desired->from_earlier_run && !desired->remove)
            catalog_remove_wish(catalog, iter.key);
    }
}

/* Marks the results as old, and restarts the wait for missing ones, because a stopped
 * catalog runs no checks. */
static void catalog_expire_results(struct service_catalog *catalog)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(catalog->wishes, &iter);) {
        const struct catalog_desired_state *desired = iter.val;
        struct services_registration *registration = desired->registration;

        for (size_t i = 0; registration && i < registration->checks_n; i++)
            check_expire_catalog_entry(&registration->checks[i]);
        if (registration)
            catalog_await_sidecar(registration);
    }
}

/* Returns true if a reload can have selected another catalog, such as another zone. */
static bool catalog_has_new_settings(const struct service_catalog *catalog)
{
    return !catalog_has_health(catalog) &&
           catalog->listed_settings != plugin_hash_settings(catalog->plugin);
}

/* Makes all services count as missing, until a list shows them again [I3]. */
static void catalog_forget_registrations(struct service_catalog *catalog)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(catalog->wishes, &iter);) {
        const struct catalog_desired_state *desired = iter.val;

        if (!desired->registration || !desired->registration->registered)
            continue;
        desired->registration->registered = false;
        alloc_runner_changed(desired->registration->services->alloc);
    }
}

static void catalog_on_listed(const struct nm_error *error,
                              const struct catalog_found *found, void *arg)
{
    struct service_catalog *catalog = arg;

    catalog->busy = false;
    if (catalog->stopped)
        return;
    if (error) {
        catalog_expire_results(catalog);
        if (catalog_has_new_settings(catalog))
            catalog_forget_registrations(catalog);
        catalog_on_failure(catalog, error->code, error->what);
    } else {
        catalog->list_ns = env_mono(catalog->client->env);
        catalog->listed_settings = plugin_hash_settings(catalog->plugin);
        if (catalog->early_list_count)
            catalog->early_list_count--;
        /* The leader can list a copy, so only a change shows that a failure has ended. */
        if (!plugin_catalog_has_one_writer(catalog->plugin))
            catalog_clear_failures(catalog);
        catalog_compare(catalog, found);
        if ((!catalog->failures && !catalog->write_failures) ||
            !catalog_apply_changes(catalog))
            catalog_on_success(catalog);
    }
    catalog_schedule_run(catalog);
    if (catalog->client->leaving)
        client_leave_continue(catalog->client);
}

/* ---- schedule ---------------------------------------------------------------------- */
static int64_t catalog_list_interval(const struct service_catalog *catalog)
{
    bool seldom = plugin_driver_flags(catalog->plugin) & NOMAD_LISTS_SELDOM;
    int64_t ns = catalog->has_unclaimed && !seldom   ? LIST_INTERVAL_FAILING
                 : seldom && !catalog->has_unclaimed ? LIST_INTERVAL_EXPENSIVE
                                                     : LIST_INTERVAL;

    for (struct nm_map_iter iter = { 0 }; nm_map_next(catalog->wishes, &iter);) {
        const struct catalog_desired_state *desired = iter.val;
        const struct services_registration *registration = desired->registration;

        if (desired->refused || catalog->early_list_count)
            ns = NM_MIN(ns, LIST_INTERVAL);
        if (registration && registration->registered && !seldom &&
            catalog_has_health(catalog))
            ns = NM_MIN(ns, desired->conflict && !desired->lasting_conflict
                                ? LIST_INTERVAL_FAILING
                                : LIST_INTERVAL_CHECKS);
        for (size_t n = 0; registration && n < registration->checks_n; n++)
            if (catalog_runs_check(&registration->checks[n]))
                ns = NM_MIN(ns, registration->checks[n].catalog_status == CHECK_SUCCESS &&
                                        !registration->checks[n].catalog_wait_ns
                                    ? LIST_INTERVAL_CHECKS
                                    : LIST_INTERVAL_FAILING);
    }
    return ns;
}

static void catalog_run(void *arg)
{
    struct service_catalog *catalog = arg;
    int64_t now = env_mono(catalog->client->env), period = catalog_list_interval(catalog);

    if (catalog->busy || catalog->stopped ||
        (catalog->health_known && !catalog->healthy && !nm_map_count(catalog->wishes)))
        return;
    if (!catalog->list_ns || now >= catalog->list_ns + period ||
        catalog_has_new_settings(catalog)) {
        catalog_begin_call(catalog);
        plugin_catalog_list(catalog->plugin, catalog_on_listed, catalog);
    } else if (!catalog_apply_changes(catalog)) {
        env_timer(catalog->client->env, &catalog->timer, catalog->list_ns + period - now,
                  catalog_run, catalog);
    }
}

/* ---- all catalogs ------------------------------------------------------------------ */
struct service_catalog *catalog_get(struct client *client, struct plugin *plugin)
{
    struct service_catalog *catalog = nm_map_get(client->catalogs, plugin_name(plugin));

    if (catalog)
        return catalog;
    catalog = nm_alloc(sizeof *catalog);
    *catalog = (struct service_catalog){ .client = client,
                                         .plugin = plugin,
                                         .wishes = nm_map_new(),
                                         .arena = nm_arena_new() };
    catalog->logins = nm_map_new();
    catalog->listed_settings = plugin_hash_settings(plugin);
    nm_map_put(client->catalogs, plugin_name(plugin), catalog);
    catalog_load(catalog);
    return catalog;
}

struct service_catalog *catalog_find(struct client *client, const char *provider)
{
    struct plugin *plugin = plugins_find(client->plugins, NOMAD_DISCOVERY, provider);

    return plugin && plugin_is_catalog(plugin) ? catalog_get(client, plugin) : NULL;
}

void catalogs_start(struct client *client)
{
    struct service_catalog *catalog;
    struct plugin_info info;

    for (size_t i = 0; plugins_info(client->plugins, i, &info); i++) {
        if (info.kind != NOMAD_DISCOVERY || !info.running ||
            !(catalog = catalog_find(client, info.name)))
            continue;
        catalog_schedule_run(catalog);
        node_schedule_register(
            client); /* the node may have registered without the catalogs */
    }
}

void catalogs_repeat(struct client *client)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->catalogs, &iter);) {
        struct service_catalog *catalog = iter.val;

        if (catalog_has_health(catalog) || !nm_map_count(catalog->wishes))
            continue;
        catalog->early_list_count = EARLY_LIST_COUNT;
        catalog->list_ns = 0;
        catalog_schedule_run(catalog);
    }
}

bool catalogs_are_busy(const struct client *client)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->catalogs, &iter);) {
        const struct service_catalog *catalog = iter.val;

        for (struct nm_map_iter w = { 0 };
             !catalog->failures && nm_map_next(catalog->wishes, &w);)
            if (((struct catalog_desired_state *)w.val)->remove &&
                !((struct catalog_desired_state *)w.val)->refused)
                return true;
    }
    return false;
}

void catalogs_stop(struct client *client)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->catalogs, &iter);) {
        struct service_catalog *catalog = iter.val;

        catalog->stopped = true;
        env_timer_cancel(client->env, &catalog->timer);
        env_timer_cancel(client->env, &catalog->silence_timer);
        for (struct nm_map_iter l = { 0 }; nm_map_next(catalog->logins, &l);)
            login_free(l.val);
        nm_map_free(nm_take(&catalog->logins));
        for (struct nm_map_iter wishes = { 0 }; nm_map_next(catalog->wishes, &wishes);) {
            struct catalog_desired_state *desired = wishes.val;

            if (desired->login_call)
                catalog_call_cancel(nm_take(&desired->login_call));
        }
    }
}

/* Called after the plugins have stopped, so that no callback follows. */
void catalogs_done(struct client *client)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->catalogs, &iter);) {
        struct service_catalog *catalog = iter.val;

        for (struct nm_map_iter w = { 0 }; nm_map_next(catalog->wishes, &w);)
            wish_free(w.val);
        nm_map_free(catalog->wishes);
        nm_arena_free(catalog->arena);
        nm_arena_free(catalog->batch);
        free(catalog->first_namespace);
        free(catalog);
    }
    nm_map_free(client->catalogs);
}
