/* SPDX-License-Identifier: Apache-2.0 */
/* Registers services (docs/internals/servers.md, "Services") with the servers (provider
 * "nomad"), or in an external catalog (catalog.c).
 *
 * Services of a group exist as long as the allocation, those of a task while it runs.
 * Both are removed when a kill begins, before any shutdown_delay. Failed registrations
 * are retried. Removals are retried a few times. If the servers can have registrations
 * that this run of the agent does not know, the client requests their list and removes
 * these orphans. The servers remove the services of ended allocations and nodes. */
#include "base/backoff.h"
#include "client/mesh/mesh.h"
#include "client/node/node.h"
#include "client/secrets/secret_store.h"
#include "client/services/catalog.h"
#include "client/state/alloc_memory.h"
#include "client/state/redact.h"
#include "client/task/task.h"
#include "client/task/task_run.h"
#include "rpc/rpc.h"
#include "jobspec/admission/governance.h"
#include "jobspec/jobspec.h"

#define RETRY_MIN NM_SECOND
#define RETRY_MAX (30 * NM_SECOND)
/* Without a leader, the pause stays short, so that DNS is correct soon after an election.
 */
#define RETRY_UNANSWERED_MAX (4 * NM_SECOND)
#define REMOVE_TRIES 5
#define FAULT_FAILURE_COUNT 3 /* successive failures after which a refusal is a fault */
#define REPEATED_BYTES_MAX 1024u

/* A call in progress, in client->service_calls. */
struct service_call {
    struct nm_list link;
    struct client *client;
    struct alloc_runner *alloc;
    /* for a registration; NULL: the services were stopped meanwhile */
    struct client_services *services;
    struct rpc_pending *pending;
    void *queued; /* the request while it waits for an earlier call, or NULL */
    struct nm_timer timer;
    unsigned tries;
    char *id; /* for a removal */
    bool is_list;
};

static void services_register(struct client_services *services);

static void service_call_free(struct service_call *call)
{
    struct client *client = call->client;

    nm_list_del(&call->link);
    env_timer_cancel(client->env, &call->timer);
    alloc_runner_unref(call->alloc);
    nm_unref(call->queued);
    free(call->id);
    free(call);
    client_unref(client);
}

static struct service_call *service_call_new(struct alloc_runner *alloc)
{
    struct service_call *call = nm_alloc(sizeof *call);

    call->client = alloc->client;
    call->alloc = alloc_runner_ref(alloc);
    client_ref(alloc->client);
    nm_list_add(&alloc->client->service_calls, &call->link);
    return call;
}

static rpc_local_cb service_on_removed, services_on_registered;

/* Sends the queued calls of an allocation in their order. Concurrent calls can overtake
 * each other, so only removals run together. */
static void service_calls_send(const struct alloc_runner *alloc)
{
    bool is_busy = false, is_registering = false;

    NM_LIST_EACH (i, &alloc->client->service_calls) {
        struct service_call *call = NM_CONTAINER(i, struct service_call, link);

        if (call->alloc != alloc || call->is_list || (!call->pending && !call->queued))
            continue;
        if (call->queued && (call->id ? is_registering : is_busy))
            return;
        if (call->queued)
            call->pending = rpc_call(
                alloc->client->servers,
                call->id ? RPC_service_delete_by_id : RPC_service_upsert, call->queued,
                call->id ? service_on_removed : services_on_registered, call);
        nm_unref(nm_take(&call->queued));
        is_busy = true;
        is_registering |= !call->id;
    }
}

void services_cancel_calls(struct client *client)
{
    service_moves_free(client);
    NM_LIST_EACH_SAFE (i, &client->service_calls) {
        struct service_call *call = NM_CONTAINER(i, struct service_call, link);

        if (call->pending)
            rpc_call_cancel(nm_take(&call->pending));
        service_call_free(call);
    }
}

/* ---- orphans ----------------------------------------------------------------------- */

static void orphans_request_list(void *arg);

static void orphans_on_list(const struct nm_error *error, void *resp, void *arg)
{
    const struct nm_alloc_service_registrations_response *response = resp;
    struct service_call *call = arg;
    struct client_services services = { .alloc = call->alloc };
    bool has_ended = call->alloc->phase == ALLOC_DEAD || call->alloc->detached;

    call->pending = NULL;
    /* Older servers deny this call to nodes. */
    if (error && !has_ended && rpc_error_reason(error) != RPC_WHY_DENIED &&
        rpc_error_reason(error) != RPC_WHY_NO_METHOD) {
        env_timer(call->client->env, &call->timer,
                  nm_backoff_pause(call->tries++, RETRY_MIN, RETRY_MAX),
                  orphans_request_list, call);
        return;
    }
    for (uint32_t i = 0; !error && !has_ended && i < response->services.n; i++) {
        const struct nm_service_registration *listed = response->services.v[i];
        const struct services_registration *wanted =
            service_find_wanted(call->alloc, listed->id);

        if (!wanted || wanted->outside)
            service_leave(&(struct services_registration){ .services = &services,
                                                           .id = (char *)listed->id });
    }
    service_call_free(call);
}

static void orphans_request_list(void *arg)
{
    struct service_call *call = arg;
    _cleanup_unref_ struct nm_alloc_service_registrations_request *request =
        NM_MAKE(nm_alloc_service_registrations_request);
    struct nm_arena *arena = nm_arena_of(request);

    request->alloc_id = nm_arena_str(arena, call->alloc->id);
    node_query(call->client, &request->opt);
    request->opt.auth_token = nm_arena_str(arena, request->opt.auth_token);
    request->opt.namespace = nm_arena_str(arena, call->alloc->alloc->namespace);
    call->pending = rpc_call(call->client->servers, RPC_alloc_get_service_registrations,
                             request, orphans_on_list, call);
}

/* Returns false if no version of the allocation's job has had a service in its group. */
static bool alloc_can_have_services(const struct alloc_runner *alloc)
{
    for (size_t i = 0; i < alloc->tasks_n; i++)
        if (alloc->tasks[i]->task->services.n)
            return true;
    return alloc->tg->services.n || alloc->alloc->job->version;
}

/* Waits for the first contact, because the saved job of an allocation can be outdated. */
static void alloc_remove_orphans(struct alloc_runner *alloc)
{
    struct service_call *call;

    if (!alloc->client->synced.contacted || alloc->phase == ALLOC_DEAD ||
        !alloc_can_have_services(alloc))
        return;
    NM_LIST_EACH (i, &alloc->client->service_calls) {
        call = NM_CONTAINER(i, struct service_call, link);
        if (call->alloc == alloc && call->is_list && !call->pending)
            return; /* Its next attempt reads the current list. */
    }
    call = service_call_new(alloc);
    call->is_list = true;
    orphans_request_list(call);
}

void client_services_remove_orphans(struct client *client)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);)
        alloc_remove_orphans(iter.val);
}

/* ---- removal ----------------------------------------------------------------------- */

static void service_send_removal(void *arg);

static void service_on_removed(const struct nm_error *error, void *resp, void *arg)
{
    struct service_call *call = arg;

    (void)resp;
    call->pending = NULL;
    service_calls_send(call->alloc);
    if (error && rpc_error_reason(error) != RPC_WHY_NOT_FOUND &&
        ++call->tries < REMOVE_TRIES) {
        env_timer(call->client->env, &call->timer,
                  nm_backoff_pause(call->tries, RETRY_MIN, RETRY_MAX),
                  service_send_removal, call);
        return;
    }
    if (call->tries >= REMOVE_TRIES && error)
        alloc_remove_orphans(call->alloc);
    service_call_free(call);
}

static void service_send_removal(void *arg)
{
    struct service_call *call = arg;
    struct nm_service_registration_delete_by_id_request *rq =
        NM_MAKE(nm_service_registration_delete_by_id_request);

    rq->id = nm_arena_str(nm_arena_of(rq), call->id);
    node_write(call->client, &rq->opt);
    rq->opt.auth_token = nm_arena_str(nm_arena_of(rq), rq->opt.auth_token);
    rq->opt.namespace = nm_arena_str(nm_arena_of(rq), call->alloc->alloc->namespace);
    call->queued = rq;
    service_calls_send(call->alloc);
}

/* Ends the retries of an earlier removal, which would delete the new registration. */
static void service_cancel_removal(const struct services_registration *registration)
{
    NM_LIST_EACH_SAFE (i, &registration->services->alloc->client->service_calls) {
        struct service_call *call = NM_CONTAINER(i, struct service_call, link);

        if (!call->id || !nm_streq(call->id, registration->id))
            continue;
        if (call->pending)
            call->tries = REMOVE_TRIES;
        else
            service_call_free(call);
    }
}

void service_remove(struct services_registration *registration)
{
    struct service_call *call;

    if (registration->outside) {
        catalog_remove(registration);
        return;
    }
    call = service_call_new(registration->services->alloc);
    call->id = nm_strdup(registration->id);
    service_send_removal(call);
}

/* ---- registration ------------------------------------------------------------------ */

static void services_on_retry(void *arg)
{
    services_register(arg);
}

/* Reports services that the servers keep refusing. Busy or absent servers do not count,
 * because they can still have the registrations of an earlier run. */
static void services_report_refusal(struct client_services *services,
                                    const struct nm_error *error)
{
    if (services->registered || services->failures < FAULT_FAILURE_COUNT ||
        rpc_error_is_unanswered(error) || error->http == 429)
        return;
    for (size_t i = 0; i < services->n; i++)
        if (!services->list[i].outside) {
            service_refused(&services->list[i], error->what);
            return; /* All services share one call, and so the reason. */
        }
}

static void services_on_registered(const struct nm_error *error, void *resp, void *arg)
{
    struct service_call *call = arg;
    struct client_services *services = call->services;

    (void)resp;
    call->pending = NULL;
    service_calls_send(call->alloc);
    if (error && services) {
        int64_t wait = nm_backoff_pause(
            services->failures++, RETRY_MIN,
            rpc_error_is_unanswered(error) ? RETRY_UNANSWERED_MAX : RETRY_MAX);

        log_warn(CLIENT_LOG, "cannot register services", "alloc_id", call->alloc->id,
                 "reason", error->what, NULL);
        env_timer(call->client->env, &services->retry, wait, services_on_retry, services);
        services_report_refusal(services, error);
    } else if (services) {
        services->failures = 0;
        services->registered = true;
        alloc_runner_note_checks(call->alloc);
    }
    service_call_free(call);
}

static bool task_is_draining(const struct task_runner *task)
{
    return task->st == TASK_DELAY && !task->killing;
}

static bool registration_has_task(const struct services_registration *registration,
                                  bool (*matches)(const struct task_runner *task))
{
    const struct alloc_runner *alloc = registration->services->alloc;
    const char *owner = registration->service->task_name;

    for (size_t i = 0; i < alloc->tasks_n; i++) {
        const struct task_runner *task = alloc->tasks[i];

        if (matches(task) && (nm_empty(owner) ? !task->task->lifecycle
                                              : nm_streq(owner, task->task->name)))
            return true;
    }
    return false;
}

bool registration_has_running_task(const struct services_registration *registration)
{
    return registration_has_task(registration, task_runner_accepts_requests);
}

bool registration_has_draining_task(const struct services_registration *registration)
{
    return registration_has_task(registration, task_is_draining);
}

bool registration_misses_main_task(const struct services_registration *registration)
{
    const struct nm_service *service = registration->service;
    const struct alloc_runner *alloc = registration->services->alloc;
    size_t holder_count = 0;

    if (service->checks.n || !nm_empty(service->task_name))
        return false;
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        const struct nm_task *spec = alloc->tasks[i]->task;

        holder_count +=
            !spec->lifecycle && jobspec_task_lists_port(spec, service->port_label);
    }
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        const struct task_runner *task = alloc->tasks[i];

        if (!task->task->lifecycle && task_runner_is_missing(task, holder_count != 1) &&
            (!holder_count || jobspec_task_lists_port(task->task, service->port_label)))
            return true;
    }
    return false;
}

/* Returns false only if the server is known to be missing. DNS and the mesh have no
 * fallback, and a helper can crash in all instances at once. */
static bool registration_is_served(const struct services_registration *registration)
{
    const struct nm_service *service = registration->service;
    const struct alloc_runner *alloc = registration->services->alloc;
    enum service_task server = jobspec_service_identify_task(service, alloc->tg);
    bool has_holder = false;

    if (!registration_has_running_task(registration))
        return false;
    if (server == SERVICE_TASK_DECLARED)
        return true;
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        const struct task_runner *task = alloc->tasks[i];
        const struct nm_task_lifecycle_config *lifecycle = task->task->lifecycle;

        /* A sidecar counts only if no main task lists the port. */
        if (lifecycle && (server == SERVICE_TASK_LISTS_PORT || !lifecycle->sidecar ||
                          nm_streq(lifecycle->hook, "poststop")))
            continue;
        if (!jobspec_task_lists_port(task->task, service->port_label))
            continue;
        if (!task_runner_is_missing(task, false))
            return true;
        has_holder = true;
    }
    return !has_holder;
}

/* Returns true if other proxies can send connections to this instance: its checks pass,
 * and the tasks that serve it run. */
static bool
registration_is_ready_for_mesh(const struct services_registration *registration)
{
    const struct alloc_runner *alloc = registration->services->alloc;

    if (!jobspec_service_is_in_own_mesh(registration->service))
        return false;
    for (size_t i = 0; i < registration->checks_n; i++)
        if (!check_counts_as_passing(&registration->checks[i]))
            return false;
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        const struct task_runner *task = alloc->tasks[i];

        if (jobspec_task_find_mesh_service(alloc->tg, task->task) &&
            (!task_runner_accepts_requests(task) || task->has_expired_certificate ||
             proxy_get_state(task) == PROXY_SILENT))
            return false;
    }
    return registration_is_served(registration);
}

/* Returns true if the check has no result, unless an external catalog counts it as
 * passing meanwhile, for example because of initial_status. */
static bool check_awaits_result(const struct services_check *check)
{
    return check->status == CHECK_PENDING &&
           !(check->registration->outside &&
             catalog_check_status(check) == NOMAD_PASSING);
}

/* Returns false if a check of the instance does not pass. While a check has no result,
 * as after an update of the job, the previous state stays. */
static bool registration_is_healthy(const struct services_registration *registration)
{
    bool is_pending = false;

    for (size_t i = 0; i < registration->checks_n; i++) {
        if (registration->checks[i].status == CHECK_FAILURE)
            return false;
        is_pending |= check_awaits_result(&registration->checks[i]);
    }
    return !is_pending || registration->is_healthy;
}

/* Returns true if the task of the service does not run. A restarted task counts when its
 * checks have a new result. */
static bool registration_lacks_task(const struct services_registration *registration)
{
    const struct client_services *services = registration->services;

    for (size_t i = 0; i < registration->checks_n; i++)
        if (registration->checks[i].start_ns &&
            check_awaits_result(&registration->checks[i]))
            return true;
    /* The servers read these cases from the allocation, which saves a registration. */
    if (!registration->outside &&
        (services->task || !nm_state_is(services->alloc->status, NM_ALLOC_RUNNING)))
        return false;
    return services->task ? !task_runner_accepts_requests(services->task)
                          : !registration_is_served(registration);
}

bool registration_is_offered(const struct services_registration *registration)
{
    return registration_is_healthy(registration) &&
           !registration_lacks_task(registration);
}

static void registration_encode(struct nm_service_registration *to,
                                struct nm_arena *arena,
                                const struct services_registration *registration)
{
    const struct alloc_runner *ar = registration->services->alloc;
    const nomad_strings *tags =
        registration->services->canary && registration->service->canary_tags.n
            ? &registration->service->canary_tags
            : &registration->service->tags;

    to->id = nm_arena_str(arena, registration->id);
    to->service_name = nm_arena_str(arena, registration->service->name);
    to->namespace = nm_arena_str(arena, ar->alloc->namespace);
    to->node_id = nm_arena_str(arena, ar->client->node.id);
    to->datacenter = nm_arena_str(arena, ar->client->o.datacenter);
    to->job_id = nm_arena_str(arena, ar->alloc->job_id);
    to->alloc_id = nm_arena_str(arena, ar->id);
    to->tags.v = NM_GET_N(arena, 1, const char *);
    for (uint32_t i = 0; i < tags->n; i++)
        nm_strings_push(arena, &to->tags, tags->v[i]);
    to->unhealthy = !registration_is_offered(registration);
    if (!registration->is_healthy &&
        nm_map_value(&registration->service->meta, NM_REPORTS_HEALTH_KEY))
        nm_strings_push(arena, &to->tags, NM_UNHEALTHY_TAG);
    to->address = nm_arena_str(arena, registration->address);
    to->port = registration->port;
    if (registration->offers_proxy)
        to->proxy = service_get_proxy_endpoint(registration->services->alloc,
                                               registration->service, arena);
    if (to->proxy)
        to->proxy->canary = registration->services->canary;
    registration_encode_ingress(to, arena, registration);
}

static void services_register(struct client_services *services)
{
    struct nm_service_registration_upsert_request *rq =
        NM_MAKE(nm_service_registration_upsert_request);
    struct nm_arena *arena = nm_arena_of(rq);
    struct service_call *call;

    for (size_t i = 0; i < services->n; i++) {
        struct nm_service_registration *to;

        services->list[i].is_healthy = registration_is_healthy(&services->list[i]);
        services->list[i].lacks_task = registration_lacks_task(&services->list[i]);
        if (services->list[i].outside)
            continue;
        to = NM_NEW(arena, nm_service_registration);
        services->list[i].offers_proxy =
            registration_is_ready_for_mesh(&services->list[i]);
        services->list[i].ingress_health =
            registration_get_ingress_health(&services->list[i]);
        services->list[i].uncertified_version =
            registration_get_uncertified_version(&services->list[i]);
        registration_encode(to, arena, &services->list[i]);
        nm_list_push(arena, &rq->services, to);
    }
    if (rq->services.n) {
        node_write(services->alloc->client, &rq->opt);
        rq->opt.auth_token = nm_arena_str(arena, rq->opt.auth_token);
        call = service_call_new(services->alloc);
        call->services = services;
        call->queued = nm_take(&rq);
        service_calls_send(services->alloc);
    }
    nm_unref(rq);
}

/* The delay lets the stop of a lost allocation arrive first. */
static void services_schedule_repeat(struct client_services *services)
{
    if (services && !services->retry.armed)
        env_timer(services->alloc->client->env, &services->retry, RETRY_MIN,
                  services_on_retry, services);
}

void client_services_repeat(struct client *client)
{
    catalogs_repeat(client);
    client_services_remove_orphans(client);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        struct alloc_runner *alloc = iter.val;

        services_schedule_repeat(alloc->services);
        for (size_t k = 0; k < alloc->tasks_n; k++)
            services_schedule_repeat(alloc->tasks[k]->services);
    }
}

static void services_update_health(struct alloc_runner *alloc,
                                   struct client_services *services)
{
    bool changed = false;

    for (size_t i = 0; services && i < services->n; i++) {
        struct services_registration *registration = &services->list[i];

        if (registration->outside)
            catalog_update_offer(registration);
        changed |=
            registration->is_healthy != registration_is_healthy(registration) ||
            registration->lacks_task != registration_lacks_task(registration) ||
            registration->offers_proxy != registration_is_ready_for_mesh(registration) ||
            registration->uncertified_version !=
                registration_get_uncertified_version(registration) ||
            strcmp(nm_s(registration->ingress_health),
                   nm_s(registration_get_ingress_health(registration))) != 0;
    }
    if (!changed)
        return;
    /* Queue no second call. This function is called again when the first completes. */
    NM_LIST_EACH (i, &alloc->client->service_calls) {
        const struct service_call *call = NM_CONTAINER(i, struct service_call, link);

        if (call->services == services && (call->pending || call->queued))
            return;
    }
    env_timer_cancel(alloc->client->env, &services->retry);
    services_register(services);
}

void alloc_services_update_proxies(struct alloc_runner *alloc)
{
    services_update_health(alloc, alloc->services);
    for (size_t i = 0; i < alloc->tasks_n; i++)
        services_update_health(alloc, alloc->tasks[i]->services);
}

void proxy_set_silent(struct task_runner *task, bool is_silent)
{
    if (is_silent && !task->has_silence_warning && task->st == TASK_RUNNING)
        log_warn(CLIENT_LOG, "a proxy does not answer", "alloc_id", task->alloc->id,
                 "task", task->task->name, NULL);
    task->has_silence_warning = is_silent;
    if (task->is_silent == is_silent)
        return;
    task->is_silent = is_silent;
    task_runner_save(task);
    alloc_runner_changed(task->alloc);
}

bool task_runner_lacks_certificate(const struct task_runner *task)
{
    return task->has_expired_certificate &&
           (task->st == TASK_RUNNING || task->st == TASK_RECOVERING);
}

bool mesh_proxy_lacks_certificate(const struct task_runner *task)
{
    return task_runner_lacks_certificate(task) &&
           jobspec_task_find_mesh_service(task->alloc->tg, task->task);
}

enum proxy_state proxy_get_state(const struct task_runner *task)
{
    bool is_running = task->st == TASK_RUNNING || task->st == TASK_RECOVERING;

    if (is_running && task->is_silent)
        return PROXY_SILENT;
    if (task->proxy_routes == PROXY_ROUTES_MISSING)
        return is_running ? PROXY_WITHOUT_ROUTES : PROXY_LOADING;
    if (task->proxy_routes == PROXY_ROUTES_AWAITED)
        return PROXY_LOADING;
    return task->has_outdated_routes ? PROXY_OUTDATED : PROXY_WORKING;
}

/* ---- services of the job ----------------------------------------------------------- */

/* Limits the texts that the client repeats for each check, or for each value of a header.
 * The servers cannot do this, because references make these texts longer. */
static int service_check_lengths(const struct nm_service *service,
                                 struct nm_error *reterr)
{
    const char *what = NULL;

    if (strlen(service->name) > REPEATED_BYTES_MAX)
        what = "name";
    if (strlen(service->port_label) > REPEATED_BYTES_MAX)
        what = "port";
    if (strlen(service->address) > REPEATED_BYTES_MAX)
        what = "address";
    for (uint32_t i = 0; i < service->checks.n; i++) {
        const struct nm_service_check *check = service->checks.v[i];

        for (uint32_t k = 0; k < check->header.n; k++)
            if (strlen(check->header.k[k]) > REPEATED_BYTES_MAX)
                what = "name of a header";
    }
    if (!what)
        return 0;
    return nm_fail(reterr, -E2BIG,
                   "the %s is longer than %u bytes: shorten it, or its variables", what,
                   REPEATED_BYTES_MAX);
}

/* Fails if a value by which consumers reach the service still contains a reference. */
static int service_check_variables(const struct nm_service *service,
                                   struct nm_error *reterr)
{
    const char *const fields[][2] = { { "name", service->name },
                                      { "address", service->address } };

    for (size_t i = 0; i < NM_COUNT(fields); i++)
        if (strstr(nm_s(fields[i][1]), "${"))
            return nm_fail(reterr, NM_EINVALID,
                           "the %s \"%.128s\" has an undefined variable: correct it in "
                           "the service block, or add a constraint for this variable",
                           fields[i][0], fields[i][1]);
    return 0;
}

/* Redacts the names of checks that references have changed. Many texts show them. */
static void service_redact_check_names(const struct client_services *services,
                                       struct nm_service *service,
                                       const struct nm_service *from)
{
    for (uint32_t i = 0; i < service->checks.n; i++) {
        struct nm_service_check *check = service->checks.v[i];

        if (strstr(nm_s(NM_AT(nm_service_check, from->checks, i)->name), "${"))
            check->name = alloc_redact(services->alloc, check->name, services->arena);
    }
}

static int services_add(struct client_services *services, const struct nm_service *from,
                        const struct task_env *env, struct nm_error *reterr)
{
    struct services_registration *registration = &services->list[services->n];
    struct nm_service *service =
        task_env_replace_fields(env, services->arena, &nm_service_schema, from);
    char owner[600];
    int x = task_env_check_size(env, reterr);

    if (x == 0)
        x = service_check_lengths(service, reterr);
    /* While a task waits for its variables, its services are built only for a removal. */
    if (x == 0 && !(services->task && services->task->services_wait))
        x = service_check_variables(service, reterr);
    if (x < 0)
        return x;
    service_redact_check_names(services, service, from);
    if (services->task && strstr(from->name, "${") &&
        !jobspec_service_name_is_literal(service->name))
        return nm_fail(reterr, NM_EINVALID,
                       "the service name \"%s\" is not valid: use at most 63 letters, "
                       "digits and dashes (RFC 1123)",
                       service->name);
    registration->outside =
        nm_streq(service->provider, "nomad")
            ? NULL
            : catalog_find(services->alloc->client, service->provider);
    if (!registration->outside && !nm_streq(service->provider, "nomad"))
        return nm_fail(reterr, -ENOENT,
                       "the plugin '%s' of kind discovery is not "
                       "installed on this node",
                       service->provider);
    if (services->task)
        snprintf(owner, sizeof owner, "%s", services->task->task->name);
    else
        snprintf(owner, sizeof owner, "group-%s", services->alloc->tg->name);
    registration->services = services;
    registration->service = service;
    registration->job_name = nm_arena_str(services->arena, from->name);
    registration->mesh = service_mesh(services, from, env, services->arena);
    x = service_address(services, service, service->address_mode, service->port_label,
                        &registration->address, &registration->port, reterr);
    if (x < 0)
        return x;
    /* Copy the address, because its source is freed when the allocation is updated. */
    registration->address =
        nm_arena_str(services->arena, nm_empty(service->address) ? registration->address
                                                                 : service->address);
    registration->id =
        nm_arena_printf(services->arena, "_nomad-task-%s-%s-%s-%s", services->alloc->id,
                        owner, service->name, service->port_label);
    for (size_t i = 0; i < services->n; i++) {
        const struct services_registration *other = &services->list[i];

        if (nm_streq(other->id, registration->id) &&
            !nm_equal(&nm_service_schema, other->service, service))
            return nm_fail(reterr, NM_EINVALID,
                           "its name and port result in the same ID as those of the "
                           "service \"%.100s\": rename one of them",
                           other->job_name);
    }
    services->n++;
    return 0;
}

const struct services_registration *alloc_service(const struct alloc_runner *alloc,
                                                  const char *job_name)
{
    const struct services_registration *found = NULL;

    for (size_t i = 0; alloc->services && i < alloc->services->n; i++) {
        const struct services_registration *registration = &alloc->services->list[i];

        if (!nm_streq(registration->job_name, job_name))
            continue;
        /* A service outside of the mesh can have the same name, with another port. */
        if (registration->service->connect)
            return registration;
        if (!found)
            found = registration;
    }
    return found;
}

static bool alloc_is_canary(const struct alloc_runner *alloc)
{
    const struct nm_alloc_deployment_status *status = alloc->alloc->deployment_status;

    return status && status->canary;
}

static void task_add_service_event(struct task_runner *task, const char *text)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *shown = alloc_redact(task->alloc, text, arena);

    for (size_t i = 0; i < task->events_n; i++)
        if (nm_streq(task->events[i]->display_message, shown))
            return; /* already reported, before a restart of the task or agent */
    task_runner_message(task, "Service", text);
}

/* Logs that a service cannot be registered, and adds an event to its tasks. As in Nomad,
 * the tasks run without the service. */
static void service_report_invalid(struct alloc_runner *alloc, struct task_runner *task,
                                   const char *name, const char *reason)
{
    _cleanup_free_ char *text =
        nm_asprintf("Service \"%.400s\" is not in the service catalog: %s", name, reason);

    log_error(CLIENT_LOG, "a service cannot be registered", "alloc_id", alloc->id,
              "service", name, "reason", reason, NULL);
    for (size_t i = 0; i < alloc->tasks_n; i++)
        if (!task || task == alloc->tasks[i])
            task_add_service_event(alloc->tasks[i], text);
}

void service_refused(struct services_registration *registration, const char *reason)
{
    struct client_services *services = registration->services;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *text = nm_arena_printf(arena, "Service \"%.400s\" is not registered: %s",
                                       registration->service->name, reason);

    reason = alloc_redact(services->alloc, reason, arena);
    if (!registration->why || !nm_streq(registration->why, reason))
        registration->why = nm_arena_str(services->arena, reason);
    alloc_runner_changed(services->alloc);
    for (size_t i = 0; i < services->alloc->tasks_n; i++)
        if (!services->task || services->task == services->alloc->tasks[i])
            task_add_service_event(services->alloc->tasks[i], text);
}

static const char *services_find_missing(const struct client_services *services,
                                         const char **ret_why)
{
    if (services && services->invalid_service) {
        /* Before that, a task on another machine can still provide the address. */
        if (nm_state_is(services->alloc->status, NM_ALLOC_RUNNING))
            *ret_why = services->invalid_reason;
        return services->invalid_service;
    }
    for (size_t i = 0; services && i < services->n; i++) {
        const struct services_registration *registration = &services->list[i];

        if (registration->outside ? !catalog_is_missing(registration)
                                  : services->registered)
            continue;
        *ret_why = registration->why;
        return registration->service->name;
    }
    return NULL;
}

const char *alloc_service_missing(const struct alloc_runner *alloc, const char **ret_why)
{
    const char *name;

    *ret_why = NULL;
    name = services_find_missing(alloc->services, ret_why);
    for (size_t i = 0; !name && i < alloc->tasks_n; i++) {
        const struct task_runner *task = alloc->tasks[i];

        if (task->services_wait && task->task->services.n) {
            *ret_why = "it needs a value from a secret or a template";
            return NM_AT(nm_service, task->task->services, 0)->name;
        }
        name = services_find_missing(task->services, ret_why);
    }
    return name;
}

/* Discards all services if the agent has no memory for them. */
static void services_charge_memory(struct client_services *services)
{
    enum { CHECK_BYTES = 16384 }; /* its state, its request and its output */
    _cleanup_free_ char *name = NULL;
    struct nm_error error = { 0 };
    size_t bytes = 0;

    if (!services)
        return;
    for (size_t i = 0; i < services->n; i++)
        bytes += (size_t)services->list[i].service->checks.n * CHECK_BYTES;
    if (alloc_memory_charge(services->alloc, services->arena, bytes, &error) == 0)
        return;
    name = nm_strdup(services->n ? services->list->job_name : services->invalid_service);
    nm_arena_free(services->arena);
    services->arena = nm_arena_new();
    services->list = NULL;
    services->n = 0;
    services->invalid_service = nm_arena_str(services->arena, name);
    services->invalid_reason = nm_arena_str(services->arena, error.what);
    service_report_invalid(services->alloc, services->task, name, error.what);
}

/* Builds the services. Only with `reports_faults` does this have an effect. */
static struct client_services *services_build(struct alloc_runner *alloc,
                                              struct task_runner *task,
                                              const nm_list *from, bool reports_faults)
{
    struct client_services *services;
    struct task_env *env;

    if (!from->n)
        return NULL;
    services = nm_alloc(sizeof *services);
    services->alloc = alloc;
    services->task = task;
    services->arena = nm_arena_new();
    services->canary = alloc_is_canary(alloc);
    services->list = NM_GET_N(services->arena, from->n, struct services_registration);
    env =
        task ? task_runner_env(task, services->arena) : alloc_env(alloc, services->arena);
    for (uint32_t i = 0; i < from->n; i++) {
        const struct nm_service *service = NM_AT(nm_service, *from, i);
        struct nm_error err = { 0 };
        int r = services_add(services, service, env, &err);

        if (r == 0 || (r == -EAGAIN && services->invalid_service))
            continue;
        services->invalid_service = nm_arena_str(services->arena, service->name);
        if (r == -EAGAIN) /* It is registered when its task runs. */
            continue;
        services->invalid_reason = alloc_redact(alloc, err.what, services->arena);
        if (reports_faults)
            service_report_invalid(alloc, task, service->name, services->invalid_reason);
    }
    return services;
}

static struct client_services *services_new(struct alloc_runner *alloc,
                                            struct task_runner *task, const nm_list *from)
{
    return services_build(alloc, task, from, true);
}

/* Marks the services as invalid if a check of `registration` has no address. */
static void registration_try_checks(struct services_registration *registration)
{
    struct client_services *services = registration->services;

    for (uint32_t i = 0; i < registration->service->checks.n; i++) {
        struct services_check check = { .registration = registration,
                                        .spec = registration->service->checks.v[i] };
        struct nm_error error = { 0 };
        const char *ip;
        int64_t port;

        if (!check_uses_address(check.spec) ||
            check_address(&check, &ip, &port, &error) == 0 || error.code == -EAGAIN)
            continue;
        services->invalid_service = registration->job_name;
        services->invalid_reason =
            alloc_redact(services->alloc, error.what, services->arena);
        return;
    }
}

/* Returns the fault that the services `from` would have, or "". */
static const char *services_try(struct alloc_runner *alloc, struct task_runner *task,
                                const nm_list *from, struct nm_arena *arena)
{
    struct client_services *services = services_build(alloc, task, from, false);
    const char *fault = "";

    if (!services)
        return "";
    for (size_t i = 0; i < services->n && !services->invalid_reason; i++)
        registration_try_checks(&services->list[i]);
    if (services->invalid_reason)
        fault = nm_arena_printf(arena, "the service \"%.64s\": %s",
                                services->invalid_service, services->invalid_reason);
    nm_arena_free(services->arena);
    free(services);
    return fault;
}

/* Returns true if the present services have no fault that a trial would find. */
static bool services_are_sound(struct alloc_runner *alloc, struct task_runner *task,
                               struct nm_arena *arena)
{
    return !*services_try(alloc, task,
                          task ? &task->task->services : &alloc->tg->services, arena);
}

/* Tries the services of the group, or of a task, in the version `job`. Its variables come
 * from the runners, so they refer to that version meanwhile. */
static const char *services_try_version(struct alloc_runner *alloc,
                                        struct task_runner *task,
                                        const struct nm_task *spec, struct nm_job *job,
                                        struct nm_arena *arena)
{
    const struct nm_alloc *present = alloc->alloc;
    const struct nm_task_group *group = alloc->tg;
    const struct nm_task *present_spec = task ? task->task : NULL;
    struct nm_alloc *updated = NM_SHALLOW(arena, nm_alloc, present);
    const char *fault;

    updated->job = job;
    alloc->alloc = updated;
    alloc->tg = task_env_group(updated);
    if (task)
        task->task = spec;
    fault =
        services_try(alloc, task, task ? &spec->services : &alloc->tg->services, arena);
    alloc->alloc = present;
    alloc->tg = group;
    if (task)
        task->task = present_spec;
    return fault;
}

const char *alloc_try_services(struct alloc_runner *alloc, const struct nm_alloc *updated,
                               struct nm_arena *arena)
{
    const struct nm_task_group *group = task_env_group(updated);
    const char *fault = "";
    bool is_complete;

    if (!group || !nm_streq(group->name, alloc->tg->name))
        return NULL;
    is_complete = services_are_sound(alloc, NULL, arena);
    if (is_complete)
        fault = services_try_version(alloc, NULL, NULL, updated->job, arena);
    for (uint32_t i = 0; !*fault && i < group->tasks.n; i++) {
        const struct nm_task *spec = group->tasks.v[i];
        struct task_runner *task = alloc_runner_task(alloc, spec->name);

        if (task && task->st == TASK_RUNNING && !task_awaits_variables(task) &&
            services_are_sound(alloc, task, arena))
            fault = services_try_version(alloc, task, spec, updated->job, arena);
        else if (spec->services.n)
            is_complete = false;
    }
    return *fault || is_complete ? fault : NULL;
}

static void services_begin(struct client_services *services)
{
    if (!services)
        return;
    for (size_t i = 0; i < services->n; i++) {
        checks_start(&services->list[i]);
        if (services->list[i].outside)
            catalog_register(&services->list[i]);
        else
            service_cancel_removal(&services->list[i]);
    }
    services_register(services);
}

/* Stops and frees the services. If `keep` is true, their registrations are not removed,
 * for example because the agent stops. */
static void services_end(struct client_services *services, bool keep)
{
    if (!services)
        return;
    env_timer_cancel(services->alloc->client->env, &services->retry);
    NM_LIST_EACH (i, &services->alloc->client->service_calls) {
        struct service_call *call = NM_CONTAINER(i, struct service_call, link);

        if (call->services == services)
            call->services = NULL;
    }
    for (size_t i = 0; i < services->n; i++) {
        checks_stop(&services->list[i]);
        if (!keep)
            service_remove(&services->list[i]);
        else if (services->list[i].outside)
            catalog_release(&services->list[i]);
    }
    nm_arena_free(services->arena);
    free(services);
}

/* ---- services of groups ------------------------------------------------------------ */

/* Resumes moving services from the provider "nomad" to an external catalog, because an
 * earlier run of the agent may have left such a move unfinished. For moves between
 * catalogs, catalog.c finds the old registrations. */
static void services_continue_moves(const struct client_services *services)
{
    for (size_t i = 0; services && services->alloc->restored &&
                       services->alloc->alloc->job->version && i < services->n;
         i++)
        if (services->list[i].outside) {
            struct services_registration old = { .services = services->list[i].services,
                                                 .id = services->list[i].id };

            service_move(&old);
        }
}

static void task_begin_services(struct task_runner *task)
{
    task->services = services_new(task->alloc, task, &task->task->services);
    services_charge_memory(task->services);
    services_continue_moves(task->services);
    services_begin(task->services);
}

static bool task_is_presumed_running(const struct task_runner *task)
{
    return task->st == TASK_RECOVERING && task_runner_accepts_requests(task);
}

static void task_begin_presumed_services(struct task_runner *task)
{
    if (task_is_presumed_running(task) && !task->services && !task->alloc->ending &&
        !task_blocks_lack_variable(task, &nm_service_schema, &task->task->services))
        task_begin_services(task);
    alloc_runner_changed(task->alloc);
}

/* Starts the services of tasks whose recovery is slow, unless their address or a variable
 * is unknown. Otherwise their checks would not run, and would expire in a catalog. */
static void alloc_on_slow_recovery(void *arg)
{
    struct alloc_runner *alloc = arg;

    if (alloc->is_loading_secrets) {
        env_timer(alloc->client->env, &alloc->recovery_timer, SLOW_RECOVERY_NS,
                  alloc_on_slow_recovery, alloc);
        return;
    }
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        struct task_runner *task = alloc->tasks[i];

        if (!task_is_presumed_running(task) || !task->task->services.n ||
            task->services || !(task_get_driver_traits(task) & DRIVER_IS_KNOWN))
            continue;
        if (task->task->secrets.n && !task->secrets_arena)
            store_memory_restore_blocks(task);
        task->hooks->lend_saved_env(task, task_begin_presumed_services);
    }
}

void alloc_services_start(struct alloc_runner *alloc)
{
    if (alloc->services)
        return;
    if (alloc->restored)
        env_timer(alloc->client->env, &alloc->recovery_timer, SLOW_RECOVERY_NS,
                  alloc_on_slow_recovery, alloc);
    /* A recovery does not change the saved address of a running task. */
    for (size_t i = 0; i < alloc->tasks_n; i++)
        if (task_is_presumed_running(alloc->tasks[i]))
            alloc->tasks[i]->is_located = service_task_is_elsewhere(alloc->tasks[i]);
    alloc->services = services_new(alloc, NULL, &alloc->tg->services);
    services_charge_memory(alloc->services);
    services_continue_moves(alloc->services);
    services_begin(alloc->services);
}

static const struct services_registration *
services_find(const struct client_services *services, const char *id)
{
    for (size_t i = 0; services && i < services->n; i++)
        if (nm_streq(services->list[i].id, id))
            return &services->list[i];
    return NULL;
}

static bool services_are_same(const struct client_services *left,
                              const struct client_services *right)
{
    if (!left || !right || left->n != right->n || left->canary != right->canary ||
        !nm_streq(nm_s(left->invalid_service), nm_s(right->invalid_service)) ||
        !nm_streq(nm_s(left->invalid_reason), nm_s(right->invalid_reason)))
        return false;
    for (size_t i = 0; i < left->n; i++) {
        const struct services_registration *x = &left->list[i], *y = &right->list[i];

        if (!nm_streq(x->id, y->id) || !nm_streq(x->address, y->address) ||
            x->port != y->port || !nm_equal(&nm_service_schema, x->service, y->service))
            return false;
    }
    return true;
}

/* Returns the service of `fresh` that continues `gone` with another port, or NULL. In a
 * catalog that runs checks, another name also replaces a running instance by one that
 * awaits its checks. */
static struct services_registration *
services_find_new_successor(struct client_services *fresh,
                            const struct client_services *old,
                            const struct services_registration *gone)
{
    struct services_registration *renamed = NULL;

    for (size_t i = 0; fresh && gone->outside && i < fresh->n; i++) {
        struct services_registration *added = &fresh->list[i];

        if (!added->is_new || added->checks || added->outside != gone->outside ||
            services_find(old, added->id))
            continue;
        if (nm_streq(added->service->name, gone->service->name))
            return added;
        if (!renamed && (plugin_driver_flags(gone->outside->plugin) & NOMAD_RUNS_CHECKS))
            renamed = added;
    }
    return renamed;
}

/* Replaces the services after a change of the job. Unchanged services stay. Changed
 * services with the same ID are registered again, or move to another catalog. All other
 * old services are removed after the new ones are registered, or immediately if `at_once`
 * is true, because nothing runs at their address. */
static struct client_services *
services_replace(struct client_services *old, struct client_services *fresh, bool at_once)
{
    if (services_are_same(old, fresh)) {
        services_end(fresh, true);
        return old;
    }
    if (old && fresh)
        alloc_memory_move(old->alloc, old->arena, fresh->arena);
    services_charge_memory(fresh);
    if (fresh)
        fresh->job_changed = true;
    for (size_t i = 0; fresh && i < fresh->n; i++) {
        const struct services_registration *before =
            services_find(old, fresh->list[i].id);

        fresh->list[i].is_new = !before || registration_is_awaited(before);
    }
    for (size_t i = 0; old && i < old->n; i++) {
        const struct services_registration *now = services_find(fresh, old->list[i].id);
        struct services_registration *successor =
            now ? &fresh->list[now - fresh->list]
                : services_find_new_successor(fresh, old, &old->list[i]);

        if (successor && !at_once) {
            successor->is_healthy = old->list[i].is_healthy;
            checks_start(successor);
            checks_keep_results(successor, &old->list[i]);
        }
        if (!now && at_once)
            service_remove(&old->list[i]);
        else if (!now)
            service_leave(&old->list[i]);
        else if (now->outside != old->list[i].outside)
            service_move(&old->list[i]);
    }
    services_end(old, true);
    services_begin(fresh);
    return fresh;
}

bool task_awaits_variables(const struct task_runner *task)
{
    return task->changes.secret_recovery ||
           (task->hook_data[HOOK_template] && task_lacks_template_env(task));
}

/* Builds the services of a running task. After a restart of the agent, this waits for the
 * values of secrets and templates. Until then, the catalog keeps the old services. */
void task_update_services(struct task_runner *task)
{
    const nm_list *specs = &task->task->services;
    bool is_first = task->services_wait && !task->services;

    /* A template can also replace a variable that has a value. */
    task->services_wait = task_awaits_variables(task) &&
                          (task->is_loading_templates ||
                           task_blocks_lack_variable(task, &nm_service_schema, specs));
    if (task->services_wait)
        return;
    if (is_first)
        task_begin_services(task);
    else
        task->services = services_replace(task->services,
                                          services_new(task->alloc, task, specs), false);
}

void alloc_services_replace(struct alloc_runner *alloc)
{
    alloc->services = services_replace(
        alloc->services, services_new(alloc, NULL, &alloc->tg->services), false);
}

void alloc_services_stop(struct alloc_runner *alloc)
{
    env_timer_cancel(alloc->client->env, &alloc->recovery_timer);
    services_end(nm_take(&alloc->services), false);
    service_moves_finish(alloc);
}

void alloc_services_repeat_removal(struct alloc_runner *alloc)
{
    services_end(services_new(alloc, NULL, &alloc->tg->services), false);
}

void alloc_services_detach(struct alloc_runner *alloc)
{
    env_timer_cancel(alloc->client->env, &alloc->recovery_timer);
    services_end(nm_take(&alloc->services), true);
    for (size_t i = 0; i < alloc->tasks_n; i++)
        services_end(nm_take(&alloc->tasks[i]->services), true);
}

/* ---- services of tasks ------------------------------------------------------------- */

void hook_services_start(struct task_runner *task)
{
    task_runner_hook_end(task, NULL); /* services are registered when the task runs */
}

/* Updates the group's services that point to a task on another machine. The address of
 * such a task changes with each start. */
static void task_update_location(struct task_runner *task, bool is_located)
{
    struct alloc_runner *alloc = task->alloc;

    if (task->is_located == is_located || !service_task_is_elsewhere(task))
        return;
    task->is_located = is_located;
    if (alloc->services)
        alloc->services = services_replace(
            alloc->services, services_new(alloc, NULL, &alloc->tg->services), true);
}

void hook_services_running(struct task_runner *task)
{
    task_update_location(task, true);
    checks_repeat_for_task(task);
    /* After a slow recovery, the services exist, but their variables can be outdated. */
    task->services_wait = !task->services;
    task_update_services(task);
}

void hook_services_resume(struct task_runner *task)
{
    if (task->has_unremoved_services && !task->services && task->st != TASK_RUNNING)
        services_end(services_new(task->alloc, task, &task->task->services), false);
    task->has_unremoved_services = false;
    if (!task->services_wait || task->st != TASK_RUNNING)
        return;
    task_update_services(task);
    alloc_runner_changed(task->alloc);
}

void hook_services_prekill(struct task_runner *task)
{
    task_update_location(task, false);
    if (task->services_wait && !task->services) /* an earlier run has registered them */
        task->services = services_new(task->alloc, task, &task->task->services);
    task->has_unremoved_services |= task->services_wait;
    task->services_wait = false;
    services_end(nm_take(&task->services), false);
    service_moves_finish(task->alloc);
}

void hook_services_stop(struct task_runner *task)
{
    if (!task->alloc->detached)
        task_update_location(task, false);
    services_end(nm_take(&task->services), task->alloc->detached);
    if (!task->alloc->detached)
        service_moves_finish(task->alloc);
}
