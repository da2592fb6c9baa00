/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the checks of services (docs/internals/servers.md, "Services") at their intervals.
 * If a catalog runs a check itself, its last result is used instead. check_state.h
 * describes when the client doubts that result; [I1] to [I3] refer to that file.
 *
 * Results are kept for the API, for the health of the allocation, and for check_restart:
 * after `limit` consecutive failures, the task is restarted. Failures during `grace` do
 * not count. The grace period begins when the task starts, because a task that has not
 * started cannot answer.
 *
 * A check that the client cannot execute yields no result, because its task can still
 * work. The last result stays, and the servers learn the obstacle.
 *
 * A program rarely answers as soon as its task has started. So each start, also the
 * first, adds early probes between the regular ones, until the check passes. Their pauses
 * grow to the interval. Only regular probes count for check_restart. */
#include "base/destination.h"
#include "client/network/network.h"
#include "client/services/catalog.h"
#include "client/state/alloc_memory.h"
#include "client/task/task.h"
#include "client/task/task_run.h"
#include "client/state/record.h"
#include "client/state/redact.h"
#include "model/model.h"
#include "model/service_fault.h"
#include "jobspec/admission/governance.h"
#include "jobspec/jobspec.h"

/* Saves the results of all checks of an allocation. */
struct check_results {
    struct nm_arena *arena; /* owns `loaded`; NULL if that is empty */
    nm_dict loaded;         /* ID -> nm_saved_check, from the last run of the agent */
    int64_t loaded_ns;      /* wall clock */
    int64_t period_end_ns;  /* monotonic end of the period that save_count covers */
    unsigned save_count;
    bool save_is_due;
};

#define OUTPUT_MAX 3072
/* Each new text of a failure is a log entry of the servers, and an answer can contain a
 * time. So only the first texts are reported at once, and later ones after a pause. Twice
 * as many are reported at once if the status code changes. */
#define FAULT_PROMPT_COUNT 4
#define FAULT_PAUSE_NS (5 * NM_MINUTE)
/* Templates can change the variables of a running task. */
#define RESOLVED_VALID_NS (10 * NM_SECOND)
#define START_PROBE_MIN_NS (250 * NM_MILLISECOND)
#define START_PENDING_NS (8 * NM_SECOND) /* Earlier failures are no fault. */
#define CONFIRMATION_RETRY_NS (5 * NM_SECOND)
/* After a restart of the agent, a command waits this long for the variables of its task.
 * In this time the check polls, because a recovery can end in many ways. */
#define RECOVERY_WAIT_NS (30 * NM_SECOND)
#define RECOVERY_POLL_NS (250 * NM_MILLISECOND)
#define OBSTACLE_RETRY_NS (5 * NM_SECOND)
/* A probe without a result is an obstacle this long after its timeout. */
#define PROBE_OVERDUE_NS (5 * NM_SECOND)
#define SAVES_PER_PERIOD 16
#define SAVE_PERIOD_NS (10 * NM_SECOND)

static void check_run(void *arg);
static void check_cancel(struct services_check *check);

static const char *check_status_text(enum check_status status)
{
    return status == CHECK_SUCCESS   ? "success"
           : status == CHECK_FAILURE ? "failure"
                                     : "pending";
}

static bool check_is_external(const struct services_check *check)
{
    return check->registration->outside && catalog_runs_check(check);
}

bool check_counts_as_passing(const struct services_check *check)
{
    return check->status == CHECK_SUCCESS || check_state_is_inherited(check->state);
}

void check_apply_event(struct services_check *check, enum check_event event)
{
    enum check_state next = check_state_get_next(check->state, event);

    check->registration->services->alloc->check_results->save_is_due |=
        next != check->state;
    check->state = next;
    if (event == CHECK_ON_DOUBT)
        check->catalog_wait_ns = 0;
}

static void check_doubt_catalog(struct services_check *check)
{
    if (check_is_external(check))
        check_apply_event(check, CHECK_ON_DOUBT);
}

static int64_t check_hash_definition(const struct services_check *check)
{
    _cleanup_(nm_buf_done) struct nm_buf bytes = { 0 };

    nm_msgpack_encode(&nm_service_check_schema, check->spec, &bytes);
    nm_buf_printf(&bytes, "%s %lld", nm_s(check->registration->address),
                  (long long)check->registration->port);
    return (int64_t)(nm_hash64(bytes.p, bytes.n, 0) >> 1);
}

static void check_set_id(struct services_check *check)
{
    const struct nm_service_check *service_check = check->spec;
    struct nm_digest_ctx *digest = nm_digest_new(NM_SHA256);
    uint8_t sum[64];
    const char *parts[] = { check->registration->services->alloc->id,
                            check->registration->id,
                            service_check->name,
                            service_check->type,
                            service_check->path,
                            service_check->port_label,
                            service_check->protocol,
                            service_check->method,
                            service_check->address_mode,
                            service_check->on_update };

    for (size_t i = 0; i < NM_COUNT(parts); i++)
        nm_digest_add(digest, nm_s(parts[i]), strlen(nm_s(parts[i])) + 1);
    nm_hex(sum, nm_digest_end(digest, sum), check->id);
}

/* Makes the ID depend on all fields of the check. */
static void check_extend_id(struct services_check *check)
{
    _cleanup_(nm_buf_done) struct nm_buf bytes = { 0 };
    uint8_t sum[64];

    nm_buf_puts(&bytes, check->id);
    nm_msgpack_encode(&nm_service_check_schema, check->spec, &bytes);
    nm_hex(sum, nm_digest(NM_SHA256, bytes.p, bytes.n, sum), check->id);
}

/* Sets IDs that do not depend on the order of the checks. Checks of a group can have the
 * same name and differ, for example, only in their commands. Results are stored by ID, so
 * one of these checks would hide the other. */
static void checks_set_ids(struct services_registration *registration)
{
    _cleanup_free_ bool *is_shared = nm_alloc(registration->checks_n + 1);
    struct nm_places ids = { 0 };

    for (uint32_t i = 0; i < registration->checks_n; i++) {
        uint32_t first;

        check_set_id(&registration->checks[i]);
        first = nm_places_put(&ids, registration->checks[i].id, i);
        if (first != i)
            is_shared[first] = is_shared[i] = true;
    }
    nm_places_done(&ids);
    for (size_t i = 0; i < registration->checks_n; i++)
        if (is_shared[i])
            check_extend_id(&registration->checks[i]);
}

/* ---- restart after failures -------------------------------------------------------- */

static const struct nm_check_restart *
check_restart_policy(const struct services_check *check)
{
    return check->spec->check_restart ? check->spec->check_restart
                                      : check->registration->service->check_restart;
}

/* Returns the task that the check belongs to, or NULL for all tasks of the group. */
static struct task_runner *check_task(const struct services_check *check)
{
    struct client_services *services = check->registration->services;
    const char *name = check->spec->task_name;

    if (services->task)
        return services->task;
    name = nm_empty(name) ? check->registration->service->task_name : name;
    return nm_empty(name) ? NULL : alloc_runner_task(services->alloc, name);
}

/* Returns when the check's task started, or INT64_MAX if the task is not running. For a
 * check of the whole group, uses the task that started last. */
static int64_t check_start_time(const struct services_check *check)
{
    struct task_runner *only = check_task(check);
    struct alloc_runner *alloc = check->registration->services->alloc;
    int64_t since = 0;

    if (only)
        return only->st == TASK_RUNNING ? only->started_ns : INT64_MAX;
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        const struct task_runner *task = alloc->tasks[i];
        const struct nm_task_lifecycle_config *config = task->task->lifecycle;

        if (task_runner_is_dead(task) || (config && nm_streq(config->hook, "poststop")))
            continue;
        since = NM_MAX(since, task->st == TASK_RUNNING ? task->started_ns : INT64_MAX);
    }
    return since;
}

static bool check_is_in_grace(const struct services_check *check, int64_t now)
{
    const struct nm_check_restart *restart = check_restart_policy(check);
    int64_t since = check_start_time(check);

    return since == INT64_MAX || now < since + (restart ? restart->grace.ns : 0);
}

static bool check_ignores_warning(const struct services_check *check)
{
    const struct nm_check_restart *restart = check_restart_policy(check);

    return check->warns && restart && restart->ignore_warnings;
}

static void check_restart_tasks(struct services_check *check)
{
    _cleanup_free_ char *reason =
        nm_asprintf("healthcheck: check \"%s\" unhealthy", check->spec->name);
    struct alloc_runner *alloc = alloc_runner_ref(check->registration->services->alloc);
    struct task_runner *only = check_task(check);
    struct nm_error error = { 0 };

    check->failures = 0;
    log_info(CLIENT_LOG,
             "restarting a task because of a failed "
             "check",
             "alloc_id", alloc->id, "check", check->spec->name, NULL);
    if (only) {
        task_runner_restart(only, reason, true, &error);
    } else {
        for (size_t i = 0; i < alloc->tasks_n; i++)
            task_runner_restart(alloc->tasks[i], reason, true, &error);
    }
    alloc_runner_unref(alloc);
}

static bool check_must_restart(const struct services_check *check)
{
    const struct nm_check_restart *restart = check_restart_policy(check);

    return restart && restart->limit > 0 && check->failures >= restart->limit;
}

/* ---- running a check --------------------------------------------------------------- */

static bool task_must_pass_checks(const struct task_runner *task)
{
    return task->st == TASK_RUNNING ||
           (task->st == TASK_RECOVERING && task_runner_accepts_requests(task));
}

/* Returns true if the check fails for a known reason: its task does not run. A check of
 * the whole group needs one main task, and waits for the others unless they are paused.
 */
static bool check_lacks_task(const struct services_check *check)
{
    const struct alloc_runner *alloc = check->registration->services->alloc;
    const struct task_runner *only = check_task(check);
    bool has_running = false;

    if (only)
        return !task_must_pass_checks(only);
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        const struct task_runner *task = alloc->tasks[i];

        if (task->task->lifecycle || task->st == TASK_PAUSED || task_runner_is_dead(task))
            continue;
        if (!task_must_pass_checks(task))
            return true;
        has_running = true;
    }
    return !has_running;
}

/* Updates check->fault after a result. Returns true if it has changed. */
static bool check_update_fault(struct services_check *check)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = NULL;
    bool had_fault = check->fault;
    const char *text;

    if (check->status != CHECK_FAILURE || check_lacks_task(check)) {
        free(nm_take(&check->fault));
        check->fault_count = 0;
        return had_fault;
    }
    if (check->fault_count >=
            FAULT_PROMPT_COUNT * (check->status_code == check->fault_code ? 1 : 2) &&
        check->at_ns - check->fault_ns < FAULT_PAUSE_NS)
        return false;
    arena = nm_arena_new();
    text = jobspec_check_failure_text(arena, check->spec->name,
                                      check->registration->service->name,
                                      check->status_code, check->output);
    if (nm_streq(text, nm_s(check->fault)))
        return false;
    free(check->fault);
    check->fault = nm_strdup(text);
    check->fault_code = check->status_code;
    check->fault_ns = check->at_ns;
    check->fault_count++;
    return true;
}

/* A save encodes the whole job, so many failing checks could block the loop. Changes
 * above the limit are saved with a later result. */
static void alloc_save_results(struct alloc_runner *alloc, bool has_changed)
{
    struct check_results *results = alloc->check_results;
    int64_t now_ns = env_mono(alloc->client->env);

    if (now_ns >= results->period_end_ns) {
        results->period_end_ns = now_ns + SAVE_PERIOD_NS;
        results->save_count = 0;
    }
    results->save_is_due |= has_changed;
    if (!results->save_is_due || results->save_count == SAVES_PER_PERIOD)
        return;
    results->save_is_due = false;
    results->save_count++;
    alloc_runner_save(alloc);
}

#define OUTPUT_WAITING "nomad: waiting to run"
#define OUTPUT_RESTARTED "nomad: waiting for the restarted task"

static void check_set_pending(struct services_check *check, const char *output)
{
    struct alloc_runner *alloc = check->registration->services->alloc;

    if (check->status == CHECK_PENDING && !check_state_is_inherited(check->state))
        return;
    check_apply_event(check, CHECK_ON_DISCARD);
    check->status = CHECK_PENDING;
    check->status_code = check->since_ns = check->kept_status = 0;
    free(check->output);
    check->output = nm_strdup(output);
    alloc_save_results(alloc, true);
    alloc_runner_changed(alloc);
    if (check->registration->outside && !catalog_runs_check(check))
        catalog_update_health(check->registration);
}

/* Begins the early probes that follow the start of a task. For a recovered task, they
 * continue with the pause that suits its age. */
static void check_note_start(struct services_check *check, const struct task_runner *task)
{
    struct nm_env *env = task->alloc->client->env;
    int64_t age_ns = NM_MAX(env_now(env) - task->started_ns, 0);

    check->interval_start_ns = env_mono(env);
    check->start_ns = NM_MAX(check->start_ns, check->interval_start_ns - age_ns);
}

/* Returns the pause before the next early probe. */
static int64_t check_get_retry_pause(const struct services_check *check, int64_t now_ns)
{
    return NM_MAX((now_ns - check->start_ns) / 4, START_PROBE_MIN_NS);
}

enum probe_kind {
    PROBE_PREMATURE, /* a failure so soon after a start that it is no result */
    PROBE_EARLY,
    PROBE_REGULAR,
};

/* Schedules the next probe, and returns the kind of the probe that has just ended. */
static enum probe_kind check_schedule_next(struct services_check *check, bool has_passed)
{
    struct nm_env *env = check->registration->services->alloc->client->env;
    int64_t now_ns = env_mono(env), interval_ns = check->spec->interval.ns;
    int64_t pending_ns = check->start_ns + START_PENDING_NS - now_ns;
    int64_t pause_ns = check_get_retry_pause(check, now_ns);
    enum probe_kind kind = pending_ns > 0 ? PROBE_PREMATURE : PROBE_EARLY;

    if (has_passed || !check->start_ns ||
        now_ns - check->interval_start_ns >= interval_ns) {
        kind = PROBE_REGULAR;
        check->interval_start_ns = now_ns;
        if (has_passed || pause_ns >= interval_ns)
            check->start_ns = 0;
    }
    if (!check->start_ns)
        pause_ns = interval_ns;
    else if (kind == PROBE_PREMATURE)
        pause_ns = NM_MIN(pause_ns, pending_ns);
    pause_ns = NM_MIN(pause_ns, interval_ns - (now_ns - check->interval_start_ns));
    env_timer(env, &check->timer, pause_ns, check_run, check);
    return kind;
}

static void check_clear_obstacle(struct services_check *check)
{
    if (!check->obstacle)
        return;
    free(nm_take(&check->obstacle));
    alloc_runner_changed(check->registration->services->alloc);
}

/* Stores a result. `event` is CHECK_ON_DISCARD for a failure that does not end the doubt
 * about the catalog. May free a check that the client runs. */
static void check_store_result(struct services_check *check,
                               const struct probe_result *result, enum check_event event)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct alloc_runner *alloc = check->registration->services->alloc;
    int64_t now = env_now(alloc->client->env);
    enum check_status was = check->status;
    enum check_state old_state = check->state;
    int64_t failures = check->failures;
    bool warned = check->warns;
    bool was_awaited = check->awaits_answer && !check_is_external(check);
    enum probe_kind kind = check_schedule_next(check, result->ok);

    check->probe = NULL;
    check_clear_obstacle(check);
    if (kind == PROBE_PREMATURE) {
        if (check_counts_as_passing(check))
            check_set_pending(check, OUTPUT_RESTARTED);
        return;
    }
    check_apply_event(check, event);
    check->awaits_answer &= !was_awaited;
    check->status = result->ok ? CHECK_SUCCESS : CHECK_FAILURE;
    check->warns = result->warns;
    check->status_code = result->code;
    check->at_ns = now;
    free(check->output);
    check->output =
        nm_asprintf("%.*s", OUTPUT_MAX, alloc_redact(alloc, result->output, arena));
    if (!result->ok) {
        check->since_ns = 0;
        check->failures = event != CHECK_ON_RESULT /* [I2] */ ||
                                  check_is_in_grace(check, now) ||
                                  check_ignores_warning(check)
                              ? 0
                              : check->failures + (kind == PROBE_REGULAR);
    } else {
        check->failures = 0;
        if (!check->since_ns)
            check->since_ns = now;
    }
    alloc_save_results(alloc, check->status != was || check->failures != failures);
    if (check_update_fault(check) || check->status != was || check->warns != warned ||
        check->state != old_state || was_awaited)
        alloc_runner_note_checks(alloc);
    if (check->registration->outside && !catalog_runs_check(check))
        catalog_update_health(check->registration);
    if (!check_is_external(check) && check_must_restart(check))
        check_restart_tasks(check); /* may free this check */
}

void check_set_result(const struct probe_result *result, void *arg)
{
    check_store_result(arg, result, CHECK_ON_RESULT);
}

/* Ends an attempt without a new result. A catalog gets the last result again in each
 * interval, which renews its time to live. */
static void check_keep_result(struct services_check *check, int64_t pause_ns)
{
    struct nm_env *env = check->registration->services->alloc->client->env;

    env_timer(env, &check->timer, pause_ns, check_run, check);
    if (!check->registration->outside ||
        (check->kept_ns && env_mono(env) - check->kept_ns < check->spec->interval.ns))
        return;
    check->kept_ns = env_mono(env);
    catalog_update_health(check->registration);
}

static void check_note_obstacle(struct services_check *check, const char *cause)
{
    /* The first cause stays, because each new text is a log entry of the servers. */
    if (!check->obstacle) {
        _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
        struct alloc_runner *alloc = check->registration->services->alloc;

        check->obstacle = nm_asprintf(
            NM_SERVICE_FAULT_NOT_RUN "\"%.100s\" of service \"%.100s\": %.400s",
            check->spec->name, check->registration->service->name,
            alloc_redact(alloc, cause, arena));
        alloc_runner_changed(alloc);
    }
}

void check_set_obstacle(struct services_check *check, const char *cause)
{
    check_note_obstacle(check, cause);
    check_keep_result(check, NM_MIN(check->spec->interval.ns, OBSTACLE_RETRY_NS));
}

/* The timeout of a probe does not count its waits. The probe continues. */
static void check_on_overdue(void *arg)
{
    check_note_obstacle(
        arg,
        "it waits for its share of the node, for a name lookup or for file descriptors");
}

/* Returns the result as Consul rates it: only the statuses 2xx pass, and 429 is a
 * warning. */
static struct probe_result check_rate_as_catalog(const struct services_check *check,
                                                 const struct probe_result *probed)
{
    struct probe_result result = *probed;

    result.warns = result.code == 429;
    /* Consul follows these redirects with the body, and the client does not. */
    if (result.code == 307 || result.code == 308)
        result.is_inconclusive = true;
    else if (result.code >= 300)
        result.ok = result.warns && nm_streq(check->spec->on_update, "ignore_warnings");
    return result;
}

/* Applies Consul's rules to a check that the client runs in its place. The job sets how
 * many successive results change the status. */
static void check_set_result_as_catalog(const struct probe_result *probed, void *arg)
{
    struct services_check *check = arg;
    const struct nm_service_check *spec = check->spec;
    struct probe_result result = check_rate_as_catalog(check, probed);
    int64_t needed;

    needed = result.ok ? spec->success_before_passing : spec->failures_before_critical;
    if (result.ok != (check->status == CHECK_SUCCESS) &&
        ++check->contrary_count < needed) {
        check->probe = NULL;
        check_clear_obstacle(check);
        check_keep_result(check, spec->interval.ns);
        return;
    }
    check->contrary_count = 0;
    check_set_result(&result, check);
}

static const char *check_get_port_label(const struct services_check *check)
{
    return nm_empty(check->spec->port_label) ? check->registration->service->port_label
                                             : check->spec->port_label;
}

int check_address(struct services_check *check, const char **ret_ip, int64_t *ret_port,
                  struct nm_error *reterr)
{
    struct client_services *services = check->registration->services;
    const char *label = check_get_port_label(check);
    const char *mode = check->spec->address_mode;
    int r;

    if (nm_empty(mode))
        mode = service_is_elsewhere(services, check->registration->service)
                   ? check->registration->service->address_mode
                   : "host";
    r = service_address(services, check->registration->service, mode, label, ret_ip,
                        ret_port, reterr);
    if (r == 0 && !nm_empty(check->registration->service->address))
        *ret_ip = check->registration->service->address;
    return r;
}

static bool command_has_reference(const struct nm_service_check *spec)
{
    for (uint32_t i = 0; i < spec->args.n; i++)
        if (strstr(nm_s(spec->args.v[i]), "${"))
            return true;
    return strstr(nm_s(spec->command), "${");
}

/* Replaces the variables of `task` in all commands that the group's services run in it.
 * These checks share one environment, with its cost and its limit for references. */
static void checks_resolve_commands(struct client_services *services,
                                    struct task_runner *task, int64_t now_ns)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct task_env *env = task_runner_env(task, arena);
    bool awaits_variables = task_awaits_variables(task);

    for (size_t i = 0; i < services->n; i++) {
        for (size_t k = 0; k < services->list[i].checks_n; k++) {
            struct services_check *check = &services->list[i].checks[k];
            const struct nm_service_check *spec = check->spec;

            if (!(check_type_features(spec->type) & CHECK_RUNS_COMMAND) ||
                check_task(check) != task)
                continue;
            spec = task_env_replace_fields(env, arena, &nm_service_check_schema, spec);
            nm_unref(check->resolved);
            check->resolved = NM_COPY(NULL, nm_service_check, spec);
            if (alloc_memory_charge(task->alloc, nm_arena_of(check->resolved), 0,
                                    NM_UNREAD) < 0)
                nm_unref(nm_take(&check->resolved));
            check->resolved_ns = now_ns;
            check->lacks_variable = awaits_variables && command_has_reference(spec);
        }
    }
}

static void check_run_command(struct services_check *check)
{
    struct client_services *services = check->registration->services;
    struct task_runner *task = check_task(check);
    int64_t now_ns = env_now(services->alloc->client->env);
    int64_t waited_ns = now_ns - services->alloc->check_results->loaded_ns;

    if (task &&
        (task->st == TASK_RECOVERING ||
         (!services->task && task->st == TASK_RUNNING && task_awaits_variables(task))) &&
        waited_ns < RECOVERY_WAIT_NS) {
        if (waited_ns < SLOW_RECOVERY_NS)
            env_timer(services->alloc->client->env, &check->timer, RECOVERY_POLL_NS,
                      check_run, check);
        else
            check_keep_result(check, RECOVERY_POLL_NS);
        return;
    }
    if (task && task->st == TASK_RECOVERING) {
        check_set_obstacle(check, "the driver has not recovered the task");
        return;
    }
    if (!services->task && task && task->st == TASK_RUNNING) {
        if (check->resolved_ns < NM_MAX(task->started_ns, now_ns - RESOLVED_VALID_NS) ||
            (check->lacks_variable && !task_awaits_variables(task)))
            checks_resolve_commands(services, task, now_ns);
        if (check->lacks_variable) {
            check_set_obstacle(check, "it needs a value from a secret or a template");
            return;
        }
    }
    if (check->resolved_ns && !check->resolved) {
        struct probe_result result = {
            .output = "the agent has no memory for the command: raise resources.memory"
        };

        check_set_result(&result, check);
        return;
    }
    script_start(check, task);
}

/* Handles the client's probe for a check whose status in the catalog is doubted [I1]. */
static void check_on_confirmation(const struct probe_result *probed, void *arg)
{
    struct services_check *check = arg;
    struct alloc_runner *alloc = check->registration->services->alloc;
    struct probe_result result = check_rate_as_catalog(check, probed);
    int64_t pause_ns = NM_MIN(check->spec->interval.ns, CONFIRMATION_RETRY_NS);

    check->probe = NULL;
    /* A server can admit only the catalog, by its User-Agent or its certificate. */
    if (result.is_inconclusive || result.code == 403) {
        if (check->state == CHECK_DOUBTED && check->status == CHECK_SUCCESS)
            check_set_pending(check, OUTPUT_RESTARTED);
    } else if (!result.ok) {
        check_store_result(check, &result, CHECK_ON_DISCARD);
    } else if (check->catalog_status == CHECK_SUCCESS) {
        check_set_result(&result, check);
        return;
    } else {
        /* The instance works, but the catalog omits it until it has run the check. */
        check_set_pending(check, OUTPUT_WAITING);
        if (check_update_fault(check))
            alloc_runner_changed(alloc);
    }
    if (check->start_ns)
        pause_ns =
            NM_MIN(pause_ns, check_get_retry_pause(check, env_mono(alloc->client->env)));
    env_timer(alloc->client->env, &check->timer, pause_ns, check_run, check);
}

static void check_on_probe_for_move(const struct probe_result *result, void *arg)
{
    struct services_check *check = arg;

    check->probe = NULL;
    check->failed_probe_count = result && !result->ok ? check->failed_probe_count + 1 : 0;
    env_timer(check->registration->services->alloc->client->env, &check->timer,
              check->spec->interval.ns, check_run, check);
}

/* Runs the check in place of a catalog that does not accept its service. The result only
 * decides whether an old registration can stay (services_move.c). */
static void check_probe_for_move(struct services_check *check)
{
    struct alloc_runner *alloc = check->registration->services->alloc;
    const char *ip;
    int64_t port;

    if ((check->registration->why || catalog_fails_service(check->registration)) &&
        check_address(check, &ip, &port, NM_UNREAD) == 0)
        check->probe = probe_start(alloc->client, alloc, check->spec, ip, port,
                                   check_on_probe_for_move, check);
    else
        check_on_probe_for_move(NULL, check);
}

static void check_copy_catalog_result(struct services_check *check,
                                      enum check_event event)
{
    const struct probe_result result = { .ok = check->catalog_status == CHECK_SUCCESS,
                                         .warns = check->catalog_warns,
                                         .output = nm_s(check->catalog_output) };

    check->start_ns = 0;
    check_store_result(check, &result, event);
}

/* Uses the last result of the catalog, or probes the instance if that is doubted. A
 * doubted failure is reported, because the catalog omits the instance for it. */
static void check_run_external(struct services_check *check)
{
    struct alloc_runner *alloc = check->registration->services->alloc;
    bool is_doubted = check_state_doubts_catalog(check->state);
    const char *ip;
    int64_t port;

    if (check->probe)
        probe_cancel(nm_take(&check->probe));
    if (check->catalog_status == CHECK_PENDING &&
        !(check->state == CHECK_ADDED && check->catalog_wait_ns)) {
        /* check_read_catalog_entry() runs the check again. */
        if (alloc_has_unchecked_move(alloc))
            check_probe_for_move(check);
    } else if (!is_doubted || check->catalog_status == CHECK_FAILURE) {
        check_copy_catalog_result(check, is_doubted ? CHECK_ON_DISCARD : CHECK_ON_RESULT);
    } else if (check_address(check, &ip, &port, NM_UNREAD) == 0) {
        check->probe = probe_start(alloc->client, alloc, check->spec, ip, port,
                                   check_on_confirmation, check);
    }
}

static probe_cb *check_get_result_handler(const struct services_check *check)
{
    return check->registration->outside && catalog_is_denied_check(check)
               ? check_set_result_as_catalog
               : check_set_result;
}

/* Returns a task that publishes the port of the check, and prefers one that runs. */
static struct task_runner *check_find_publisher(const struct services_check *check)
{
    const struct alloc_runner *alloc = check->registration->services->alloc;
    struct task_runner *found = NULL;

    for (size_t i = 0; i < alloc->tasks_n; i++) {
        struct task_runner *task = alloc->tasks[i];

        if (jobspec_task_lists_port(task->task, check_get_port_label(check)) &&
            !service_task_is_elsewhere(task) &&
            (!found || task_runner_accepts_requests(task)))
            found = task;
    }
    return found;
}

/* Before the first answer, other errors prove nothing: the node cannot reach a rootless
 * container. */
static void check_on_container_probe(const struct probe_result *result, void *arg)
{
    static const struct probe_result success = { .ok = true, .output = "nomad: tcp ok" };
    struct services_check *check = arg;
    struct task_runner *task = check_find_publisher(check);

    if (task && !task->is_reachable && (result->ok || result->is_refused)) {
        task->is_reachable = true;
        task_runner_save(task);
    }
    check_get_result_handler(check)(task && task->is_reachable ? result : &success,
                                    check);
}

static bool text_is_proxied_address(const char *text)
{
    struct nm_ip ip;

    return nm_ip_parse(nm_s(text), &ip) == 0 &&
           (nm_destination_is_loopback(&ip) || ip.width == 128);
}

bool check_is_proxied(const struct services_check *check)
{
    const struct alloc_runner *alloc = check->registration->services->alloc;
    const struct nm_network_resource *network = alloc_network_config(alloc);
    const char *address = check->registration->service->address;
    const struct nm_allocated_port_mapping *mapping =
        nm_streq(check->spec->type, "tcp")
            ? alloc_find_port(alloc, check_get_port_label(check))
            : NULL;
    struct nm_ip ip;

    if (!mapping || !text_is_proxied_address(mapping->host_ip) ||
        (network && !nm_empty(network->mode) && !nm_streq(network->mode, "host")))
        return false;
    /* A name can lead to the same address. */
    return (nm_ip_parse(nm_s(address), &ip) < 0 || nm_streq(address, mapping->host_ip)) &&
           check_find_publisher(check);
}

/* The container must confirm a success that can come from the proxy of its engine. */
static void check_on_proxy_probe(const struct probe_result *result, void *arg)
{
    struct services_check *check = arg;
    struct alloc_runner *alloc = check->registration->services->alloc;
    const struct task_runner *task = check_find_publisher(check);
    const char *label = check_get_port_label(check);
    const struct nm_allocated_port_mapping *mapping = alloc_find_port(alloc, label);

    if (result->ok && task && task->st == TASK_RECOVERING) {
        check->probe = NULL;
        if (env_now(alloc->client->env) - alloc->check_results->loaded_ns <
            SLOW_RECOVERY_NS)
            check_keep_result(check, RECOVERY_POLL_NS);
        else
            check_set_obstacle(check, "the driver has not recovered the task");
    } else if (result->ok && task && task_runner_accepts_requests(task) &&
               task->has_network && !nm_empty(task->network.ip)) {
        int64_t port = mapping->to > 0 ? mapping->to : mapping->value;

        (void)nm_parse_i64(nm_map_value(&task->network.ports, label), &port);
        check->probe = probe_start(alloc->client, alloc, check->spec, task->network.ip,
                                   port, check_on_container_probe, check);
    } else if (result->ok && task && task->st == TASK_STARTING) {
        check->probe = NULL; /* The driver has not reported the address yet. */
        check_keep_result(check, RECOVERY_POLL_NS);
    } else {
        check_get_result_handler(check)(result, check);
    }
}

static void check_run(void *arg)
{
    struct services_check *check = arg;
    struct client *client = check->registration->services->alloc->client;
    struct probe_result result = { 0 };
    struct nm_error error = { 0 };
    const char *ip;
    int64_t port;

    alloc_save_results(check->registration->services->alloc, false);
    if (check_is_external(check)) {
        check_run_external(check);
        return;
    }
    if (check_type_features(check->spec->type) & CHECK_RUNS_COMMAND) {
        check_run_command(check);
        return;
    }
    if (check_address(check, &ip, &port, &error) < 0) {
        result.output = error.what;
        check_set_result(&result, check);
        return;
    }
    env_timer(client->env, &check->timer,
              NM_MIN(check->spec->timeout.ns, NM_HOUR) + PROBE_OVERDUE_NS,
              check_on_overdue, check);
    check->probe = probe_start(
        client, check->registration->services->alloc, check->spec, ip, port,
        check_is_proxied(check) ? check_on_proxy_probe : check_get_result_handler(check),
        check);
}

/* Each interval counts the catalog's last result, however old it is. So only a result
 * that has just arrived can restart a task. */
static void check_on_catalog_result(void *arg)
{
    struct services_check *check = arg;

    check_run_external(check);
    if (check->catalog_status == CHECK_FAILURE && check_must_restart(check))
        check_restart_tasks(check); /* may free this check */
}

static void check_on_doubt_ended(void *check)
{
    check_copy_catalog_result(check, CHECK_ON_RESULT);
}

/* Returns true if the catalog has run the check since check->catalog_wait_ns: the entry
 * has got an output or another status, or a run was due. `status` is that of `entry`. */
static bool catalog_has_run_check(const struct services_check *check,
                                  const struct nomad_check *entry,
                                  enum check_status status)
{
    struct nm_env *env = check->registration->services->alloc->client->env;
    int64_t run_count = NM_MAX(check->spec->success_before_passing, 1);
    bool has_output = !nm_empty(entry->output);

    /* A success without output can be initial_status at any age. */
    if (!check->catalog_wait_ns || (status == CHECK_SUCCESS && !has_output))
        return false;
    if (has_output &&
        (nm_empty(check->catalog_output) || status != check->catalog_status))
        return true;
    return (env_mono(env) - check->catalog_wait_ns) / run_count -
               check->spec->interval.ns >
           check->spec->timeout.ns;
}

void check_read_catalog_entry(struct services_check *check,
                              const struct nomad_check *entry)
{
    struct alloc_runner *alloc = check->registration->services->alloc;
    struct nm_env *env = alloc->client->env;
    bool warns = entry->status == NOMAD_WARNING, has_output = !nm_empty(entry->output);
    bool passes = entry->status == NOMAD_PASSING ||
                  (warns && nm_streq(check->spec->on_update, "ignore_warnings"));
    enum check_status status = passes ? CHECK_SUCCESS : CHECK_FAILURE;
    bool has_run = catalog_has_run_check(check, entry, status);
    bool must_run = status != check->catalog_status || warns != check->catalog_warns;
    bool is_doubted;

    if (passes && !has_output && check->status != CHECK_SUCCESS)
        check_apply_event(check, CHECK_ON_DOUBT);
    is_doubted = check_state_doubts_catalog(check->state);
    if (passes && (!check->catalog_confirms || check->awaits_answer))
        alloc_runner_changed(alloc);
    check->catalog_confirms = passes;
    check->awaits_answer = false;
    check->listed_watched_ns = alloc->watched_ns;
    if (has_output && !is_doubted)
        check->catalog_wait_ns = 0;
    else if (!check->catalog_wait_ns)
        check->catalog_wait_ns = env_mono(env);
    if (passes || has_output || has_run) {
        check->catalog_status = status;
        check->catalog_warns = warns;
        free(check->catalog_output);
        check->catalog_output = nm_strdup(nm_s(entry->output));
        must_run |= !passes && check_must_restart(check);
    } else {
        must_run = false;
        if (check->state == CHECK_ADDED && check->kept_status != entry->status) {
            check->kept_status = entry->status;
            alloc_runner_changed(alloc);
        }
    }
    if (is_doubted && has_run) {
        check_cancel(check);
        env_timer(env, &check->timer, 0, check_on_doubt_ended, check);
    } else if (must_run || (is_doubted && !check->probe && !check->timer.armed)) {
        env_timer(env, &check->timer, 0, check_on_catalog_result, check);
    }
}

void check_expire_catalog_entry(struct services_check *check)
{
    struct alloc_runner *alloc = check->registration->services->alloc;

    if (check->catalog_confirms)
        alloc->watched_ns = NM_MIN(alloc->watched_ns, check->listed_watched_ns);
    check->catalog_confirms = false;
    check->catalog_wait_ns = 0;
}

static void check_cancel(struct services_check *check)
{
    env_timer_cancel(check->registration->services->alloc->client->env, &check->timer);
    if (check->probe)
        probe_cancel(nm_take(&check->probe));
    if (check->script)
        script_detach(nm_take(&check->script));
}

static bool task_is_only_running_main(const struct task_runner *task)
{
    for (size_t i = 0; i < task->alloc->tasks_n; i++) {
        const struct task_runner *other = task->alloc->tasks[i];

        if (other != task && !other->task->lifecycle &&
            task_runner_accepts_requests(other))
            return false;
    }
    return !task->task->lifecycle;
}

static void check_repeat_for_task(struct services_check *check,
                                  const struct task_runner *task)
{
    const struct task_runner *only = check_task(check);
    struct nm_env *env = task->alloc->client->env;
    bool is_external = check_is_external(check);
    bool passes = is_external ? check->catalog_status == CHECK_SUCCESS
                              : check_counts_as_passing(check);

    if (only && only != task)
        return;
    /* A probe for initial_status must allow for the start, too. */
    if (!passes && is_external && check->status == CHECK_PENDING)
        check_note_start(check, task);
    if (!passes && (is_external || check_lacks_task(check)))
        return;
    /* New connections wait for the next run of an ingress proxy (ingress/handover.c). */
    if (passes && task->task->ingress_plugin)
        return;
    if (!check->start_ns || check->status != CHECK_PENDING)
        check->restart_count = 0;
    /* All tasks can restart together, but further restarts must not postpone the result.
     */
    if (task->restarts && !only && !task_is_only_running_main(task) &&
        check->restart_count++ >= task->alloc->tasks_n)
        return;
    /* The results for a recovered task stay valid. */
    if (task->started_ns >= NM_MAX(check->at_ns, task->alloc->check_results->loaded_ns))
        check->failures = 0;
    else if (passes)
        return;
    check_note_start(check, task);
    check_doubt_catalog(check);
    /* If another task can be the one that answers, only a failure ends the success. */
    if (only || task_is_only_running_main(task)) {
        if (passes)
            check_set_pending(check, OUTPUT_RESTARTED);
    } else if (check->probe) {
        return; /* Otherwise a crash loop could cancel each probe before its timeout. */
    }
    check_cancel(check);
    env_timer(env, &check->timer, 0, check_run, check);
}

void checks_repeat_for_task(const struct task_runner *task)
{
    struct client_services *services = task->alloc->services;

    for (size_t i = 0; services && i < services->n; i++)
        for (size_t k = 0; k < services->list[i].checks_n; k++)
            check_repeat_for_task(&services->list[i].checks[k], task);
}

/* ---- saved results ----------------------------------------------------------------- */
void alloc_checks_init(struct alloc_runner *alloc)
{
    alloc->check_results = nm_alloc(sizeof *alloc->check_results);
}

void alloc_checks_free(struct alloc_runner *alloc)
{
    nm_arena_free(alloc->check_results->arena);
    free(alloc->check_results);
}

static void check_save(struct services_check *check, void *arg)
{
    struct nm_saved_alloc *record = arg;
    struct nm_saved_check *saved = NM_NEW(nm_arena_of(record), nm_saved_check);

    saved->state = check->state;
    saved->definition_hash = check->definition_hash;
    saved->status = check->status;
    saved->since_ns = check->since_ns;
    saved->failures = check->failures;
    nm_dict_put(nm_arena_of(record), &record->checks, check->id, saved);
}

/* Continues with the state that the last run of the agent saved. If the task has
 * restarted or the job has changed since, the check starts without a result. */
static void check_load(struct services_check *check)
{
    struct client_services *services = check->registration->services;
    const struct check_results *results = services->alloc->check_results;
    const struct nm_saved_check *saved = nm_dict_get(&results->loaded, check->id);
    const struct task_runner *task = check_task(check);
    bool has_rebooted, has_restarted, has_changed;

    if (!saved || services->job_changed)
        return;
    /* A reboot has ended the task, even if its driver cannot confirm this yet. */
    has_rebooted = saved->status != CHECK_FAILURE && task &&
                   task->st == TASK_RECOVERING && task_predates_boot(task);
    /* A restart saves no results, so the last run of the agent can have restarted the
     * task after a success. */
    has_restarted =
        services->task && services->task->started_ns >
                              (saved->since_ns ? saved->since_ns : results->loaded_ns);
    /* The last run can have ended after it has saved an update, but not its checks. */
    has_changed =
        saved->definition_hash && saved->definition_hash != check->definition_hash;
    if (has_rebooted)
        check->kept_status = NOMAD_CRITICAL; /* instead of initial_status */
    if (has_rebooted || has_restarted) {
        check_doubt_catalog(check);
        return;
    }
    if (saved->state >= 0 && saved->state < CHECK_STATE_COUNT)
        check->state = (enum check_state)saved->state;
    if (has_changed)
        check_doubt_catalog(check);
    if (has_changed && saved->status == CHECK_SUCCESS)
        check_apply_event(check, CHECK_ON_INHERIT);
    else if (saved->status == CHECK_SUCCESS || saved->status == CHECK_FAILURE)
        check->status = (enum check_status)saved->status;
    if (check_state_is_inherited(check->state))
        check->kept_status = NOMAD_PASSING;
    /* Nobody has run the check while the agent was stopped. */
    if (check->status == CHECK_SUCCESS && !check_is_external(check))
        check_apply_event(check, CHECK_ON_INHERIT);
    check->since_ns = has_changed ? 0 : saved->since_ns;
    check->failures = has_changed ? 0 : saved->failures;
    if (check->status == CHECK_FAILURE) {
        free(check->output);
        check->output = nm_strdup("nomad: no new result since the agent has restarted");
        check_update_fault(check);
    }
}

void checks_start(struct services_registration *registration)
{
    const struct client_services *services = registration->services;
    struct client *client = services->alloc->client;

    if (registration->checks)
        return;
    registration->checks_n = registration->service->checks.n;
    registration->checks =
        nm_alloc((registration->checks_n + 1) * sizeof *registration->checks);
    for (size_t i = 0; i < registration->checks_n; i++) {
        struct services_check *check = &registration->checks[i];

        check->registration = registration;
        check->spec = NM_AT(nm_service_check, registration->service->checks, i);
        check->definition_hash = check_hash_definition(check);
        check->output = nm_strdup(OUTPUT_WAITING);
    }
    checks_set_ids(registration);
    for (size_t i = 0; i < registration->checks_n; i++) {
        struct services_check *check = &registration->checks[i];

        check_load(check);
        if (services->task && !services->job_changed && check->status != CHECK_SUCCESS)
            check_note_start(check, services->task);
        env_timer(client->env, &check->timer, 0, check_run, check);
    }
}

static void check_copy_result(struct services_check *check,
                              const struct services_check *previous)
{
    check->status = previous->status;
    check->warns = previous->warns;
    check->status_code = previous->status_code;
    check->at_ns = previous->at_ns;
    free(check->output);
    check->output = nm_strdup(previous->output);
    check_update_fault(check);
}

/* Continues with the state of the check that had the same ID. A failure lasts until the
 * new check has a result. A success stays one only for an unchanged check. */
static void check_keep_state(struct services_check *check,
                             const struct services_check *previous,
                             bool has_instance_passed)
{
    bool is_same = check->definition_hash == previous->definition_hash;
    bool keeps_success = is_same && previous->status == CHECK_SUCCESS;

    check->state = previous->state;
    check_apply_event(check, has_instance_passed || keeps_success ? CHECK_ON_INHERIT
                                                                  : CHECK_ON_DISCARD);
    /* The catalog lists the previous status until it runs the new check. */
    if (!is_same)
        check_doubt_catalog(check);
    if (check->registration->outside &&
        (!catalog_runs_check(check) || has_instance_passed ||
         check->state == CHECK_ADDED))
        check->kept_status = catalog_check_status(previous);
    if (previous->status != CHECK_SUCCESS) {
        check->start_ns = previous->start_ns;
        check->interval_start_ns = previous->interval_start_ns;
    }
    if (keeps_success || (previous->status != CHECK_SUCCESS && previous->fault))
        check_copy_result(check, previous);
}

/* Returns a failing check of `old` whose ID no check of `registration` has, or NULL. */
static const struct services_check *
checks_find_replaced_failure(const struct services_registration *registration,
                             const struct services_registration *old)
{
    _cleanup_(nm_places_done) struct nm_places ids = { 0 };

    for (uint32_t i = 0; i < registration->checks_n; i++)
        nm_places_put(&ids, registration->checks[i].id, i);
    for (size_t i = 0; i < old->checks_n; i++)
        if (old->checks[i].fault && !nm_streq(old->checks[i].spec->on_update, "ignore") &&
            nm_places_get(&ids, old->checks[i].id) == NM_NOWHERE)
            return &old->checks[i];
    return NULL;
}

static bool check_can_inherit_failure(const struct services_check *check,
                                      const struct services_check *failure)
{
    return check->registration->port == failure->registration->port &&
           !(check_is_external(check) &&
             check_initial_status(check->spec) != NOMAD_CRITICAL);
}

void checks_keep_results(struct services_registration *registration,
                         const struct services_registration *old)
{
    _cleanup_(nm_places_done) struct nm_places ids = { 0 };
    const struct services_check *failure =
        checks_find_replaced_failure(registration, old);
    bool has_passed = true;

    if (registration->outside != old->outside)
        return;
    for (uint32_t i = 0; i < old->checks_n; i++) {
        nm_places_put(&ids, old->checks[i].id, i);
        has_passed &= check_counts_as_passing(&old->checks[i]);
    }
    for (size_t i = 0; i < registration->checks_n; i++) {
        struct services_check *check = &registration->checks[i];
        uint32_t old_index = nm_places_get(&ids, check->id);

        if (old_index != NM_NOWHERE) {
            check_keep_state(check, &old->checks[old_index], has_passed);
            continue;
        }
        if (old->outside)
            check_apply_event(check, CHECK_ON_ADD);
        else if (has_passed)
            check_apply_event(check, CHECK_ON_INHERIT);
        if (failure && check_can_inherit_failure(check, failure))
            check_copy_result(check, failure);
    }
}

void checks_stop(struct services_registration *registration)
{
    for (size_t i = 0; i < registration->checks_n; i++) {
        struct services_check *check = &registration->checks[i];

        check_cancel(check);
        nm_unref(check->resolved);
        free(check->output);
        free(check->fault);
        free(check->obstacle);
        free(check->catalog_output);
    }
    free(nm_take(&registration->checks));
    registration->checks_n = 0;
}

/* ---- results for others ------------------------------------------------------------ */

static void check_view(const struct services_check *check, struct nm_arena *to,
                       nm_dict *ret)
{
    struct nm_check_query_result *result;
    const struct client_services *services = check->registration->services;

    result = NM_NEW(to, nm_check_query_result);
    result->id = nm_arena_str(to, check->id);
    result->mode =
        nm_streq(check->spec->on_update, "ignore") ? "readiness" : "healthiness";
    result->status = check_status_text(check->status);
    result->status_code = check->status_code;
    result->output = nm_arena_str(to, check->output);
    result->timestamp = check->at_ns / NM_SECOND;
    result->group = nm_arena_printf(to, "%.*s", OUTPUT_MAX, services->alloc->alloc->name);
    result->task = nm_arena_str(to, services->task ? services->task->task->name : "");
    result->service = nm_arena_str(to, check->registration->service->name);
    result->check = nm_arena_str(to, check->spec->name);
    nm_dict_put(to, ret, result->id, result);
}

static void checks_for_each(struct alloc_runner *alloc,
                            void (*fn)(struct services_check *check, void *arg),
                            void *arg)
{
    for (size_t i = 0; i <= alloc->tasks_n; i++) {
        struct client_services *services =
            i < alloc->tasks_n ? alloc->tasks[i]->services : alloc->services;

        for (size_t k = 0; services && k < services->n; k++)
            for (size_t m = 0; m < services->list[k].checks_n; m++)
                fn(&services->list[k].checks[m], arg);
    }
}

void alloc_checks_save(struct alloc_runner *alloc, struct nm_saved_alloc *saved)
{
    const nm_dict *loaded = &alloc->check_results->loaded;
    bool lacks_checks = false;

    checks_for_each(alloc, check_save, saved);
    for (size_t i = 0; i < alloc->tasks_n; i++)
        lacks_checks |=
            alloc->tasks[i]->st == TASK_RECOVERING || alloc->tasks[i]->services_wait;
    /* For checks that do not exist yet, keep the results of the last run. */
    if (!saved->checks.n)
        saved->checks = *loaded;
    else
        for (uint32_t i = 0; lacks_checks && i < loaded->n; i++)
            if (!nm_dict_get(&saved->checks, loaded->k[i]))
                nm_dict_put(nm_arena_of(saved), &saved->checks, loaded->k[i],
                            loaded->v[i]);
}

void alloc_checks_load(struct alloc_runner *alloc, const struct nm_saved_alloc *saved)
{
    struct check_results *results = alloc->check_results;

    if (!saved->checks.n)
        return;
    results->arena = nm_arena_new();
    results->loaded =
        record_copy_dict(&nm_saved_check_schema, &saved->checks, results->arena);
    results->loaded_ns = env_now(alloc->client->env);
}

struct view_arg {
    struct nm_arena *to;
    nm_dict *ret;
};

static void check_add_view(struct services_check *check, void *arg)
{
    struct view_arg *view_arg = arg;

    check_view(check, view_arg->to, view_arg->ret);
}

void alloc_checks_view(struct alloc_runner *alloc, struct nm_arena *to, nm_dict *ret)
{
    struct view_arg arg = { to, ret };

    checks_for_each(alloc, check_add_view, &arg);
}

/* A check with on_update = "ignore" can fail by design, for example on a standby. It
 * counts only if it removes the instance from a route. The servers notice if no instance
 * passes. */
static void check_find_fault(struct services_check *check, void *arg)
{
    const char **fault = arg;

    if (!*fault && (!nm_streq(check->spec->on_update, "ignore") ||
                    check->registration->service->ingress.n))
        *fault = check->fault;
}

static void check_find_omitting(struct services_check *check, void *arg)
{
    const struct services_check **found = arg;

    if (!*found && check->state == CHECK_ADDED && check->registration->outside &&
        !check_lacks_task(check) && check->catalog_status != CHECK_SUCCESS &&
        catalog_check_status(check) == NOMAD_CRITICAL)
        *found = check;
}

char *alloc_find_service_fault(struct alloc_runner *alloc)
{
    const char *fault = NULL, *refusal, *service = alloc_service_missing(alloc, &refusal);
    const struct services_check *added = NULL;

    if (service && refusal)
        return nm_asprintf("Service \"%.100s\" is not registered: %.400s", service,
                           refusal);
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        enum proxy_state state = proxy_get_state(alloc->tasks[i]);

        if (mesh_proxy_lacks_certificate(alloc->tasks[i]))
            return nm_asprintf("Proxy \"%.100s\" runs, but its certificate has expired; "
                               "see the events of this task",
                               alloc->tasks[i]->task->name);
        if (state > PROXY_LOADING)
            return nm_asprintf(
                "Proxy \"%.100s\" runs, but %s", alloc->tasks[i]->task->name,
                state == PROXY_SILENT ? "does not answer" : "has loaded no routes");
    }
    for (size_t i = 0; i <= alloc->tasks_n; i++) {
        const struct client_services *services =
            i < alloc->tasks_n ? alloc->tasks[i]->services : alloc->services;

        for (size_t k = 0; services && k < services->n; k++) {
            const struct services_registration *registration = &services->list[k];
            const char *what = catalog_fails_service(registration)
                                   ? "is unavailable; see the events of the node"
                                   : catalog_get_conflict(registration);

            if (what)
                return nm_asprintf("The catalog \"%s\" of service \"%.100s\" %s",
                                   nm_s(registration->service->provider),
                                   registration->service->name, what);
        }
    }
    checks_for_each(alloc, check_find_fault, &fault);
    if (fault)
        return nm_strdup(fault);
    checks_for_each(alloc, check_find_omitting, &added);
    return added ? nm_asprintf(
                       "The catalog omits service \"%.100s\" until its new check "
                       "\"%.100s\" has run; initial_status = \"passing\" avoids this",
                       added->registration->service->name, added->spec->name)
                 : NULL;
}

static void check_find_obstacle(struct services_check *check, void *arg)
{
    const char **obstacle = arg;

    if (!*obstacle)
        *obstacle = check->obstacle;
}

const char *alloc_find_check_obstacle(struct alloc_runner *alloc)
{
    const char *obstacle = NULL;

    checks_for_each(alloc, check_find_obstacle, &obstacle);
    return obstacle;
}

static void check_find_due(struct services_check *check, void *arg)
{
    bool *is_due = arg;

    if (!*is_due && !check_counts_as_passing(check))
        *is_due = !nm_streq(check->spec->on_update, "ignore") && !check_lacks_task(check);
}

bool alloc_has_due_check(struct alloc_runner *alloc)
{
    bool is_due = false;

    checks_for_each(alloc, check_find_due, &is_due);
    return is_due;
}

bool alloc_has_paused_task(const struct alloc_runner *alloc)
{
    for (size_t i = 0; i < alloc->tasks_n; i++)
        if (alloc->tasks[i]->st == TASK_PAUSED)
            return true;
    return false;
}

/* Returns true if the check belongs to a task of batch work that has succeeded. */
static bool check_has_finished_task(const struct services_check *check)
{
    struct alloc_runner *alloc = check->registration->services->alloc;
    const char *name = nm_empty(check->spec->task_name)
                           ? check->registration->service->task_name
                           : check->spec->task_name;
    const struct task_runner *task = alloc_runner_task(alloc, nm_s(name));

    return task && task_runner_is_dead(task) && !task->failed &&
           nm_has_suffix(alloc->alloc->job->type, "batch");
}

/* Returns true if the health of the allocation waits for the check. A pause excuses only
 * a check whose task does not run. */
static bool check_decides_health(const struct services_check *check)
{
    return !nm_streq(check->spec->on_update, "ignore") &&
           !check_has_finished_task(check) &&
           !(alloc_has_paused_task(check->registration->services->alloc) &&
             check_lacks_task(check));
}

static void check_await_answer(struct services_check *check, void *arg)
{
    (void)arg;
    check->awaits_answer = check_is_external(check) || check->probe || check->script;
}

void alloc_await_answers(struct alloc_runner *alloc)
{
    checks_for_each(alloc, check_await_answer, NULL);
    for (size_t i = 0; alloc->services && i < alloc->services->n; i++)
        catalog_await_sidecar(&alloc->services->list[i]);
}

static void check_find_unconfirmed(struct services_check *check, void *arg)
{
    const struct services_check **found = arg;

    if ((check->obstacle || check->awaits_answer ||
         check_state_is_inherited(check->state) ||
         (check_is_external(check) && !check->catalog_confirms)) &&
        check_decides_health(check) && (!*found || check->status == CHECK_FAILURE))
        *found = check;
}

const struct services_check *alloc_find_unconfirmed_check(struct alloc_runner *alloc)
{
    const struct services_check *found = NULL;

    checks_for_each(alloc, check_find_unconfirmed, &found);
    return found;
}

static const char *
registration_get_state(const struct services_registration *registration)
{
    for (size_t i = 0; i < registration->checks_n; i++)
        if (registration->checks[i].status == CHECK_FAILURE &&
            catalog_check_status(&registration->checks[i]) == NOMAD_CRITICAL)
            return NM_SERVICE_FAILS;
    if (catalog_fails_service(registration) || catalog_get_conflict(registration))
        return NM_SERVICE_FAILS;
    if (catalog_is_missing(registration))
        return registration->why ? NM_SERVICE_FAILS : NM_SERVICE_WAITS;
    return registration->checks && catalog_status(registration) != NOMAD_CRITICAL
               ? NM_SERVICE_PASSES
               : NM_SERVICE_WAITS;
}

/* Adds the external services that have this state. */
static void services_add_states(const struct client_services *services, const char *state,
                                nomad_map *states, struct nm_arena *arena)
{
    for (size_t i = 0; services && i < services->n; i++) {
        const struct services_registration *registration = &services->list[i];

        if (registration->outside &&
            nm_streq(registration_get_state(registration), state))
            nm_map_add(arena, states,
                       nm_arena_printf(arena, "%s/%.256s",
                                       nm_s(registration->service->provider),
                                       registration->service->name),
                       state);
    }
}

nomad_map alloc_get_service_states(struct alloc_runner *alloc, struct nm_arena *arena)
{
    /* For registrations with the same name, the last state counts. */
    static const char *const order[] = { NM_SERVICE_FAILS, NM_SERVICE_WAITS,
                                         NM_SERVICE_PASSES };
    nomad_map states = { 0 };

    for (size_t i = 0; i < NM_COUNT(order); i++) {
        services_add_states(alloc->services, order[i], &states, arena);
        for (size_t k = 0; k < alloc->tasks_n; k++)
            services_add_states(alloc->tasks[k]->services, order[i], &states, arena);
    }
    nm_map_normalize(&states, NOMAD_MAP);
    return states;
}

struct pass_arg {
    bool pass;
    int64_t since_ns;
};

static void check_add_result(struct services_check *check, void *arg)
{
    struct pass_arg *pass_arg = arg;

    if (!check_decides_health(check))
        return;
    pass_arg->pass &= check_counts_as_passing(check);
    pass_arg->since_ns = NM_MAX(pass_arg->since_ns, check->since_ns);
}

bool alloc_checks_pass(struct alloc_runner *alloc, int64_t *ret_since_ns)
{
    struct pass_arg arg = { .pass = true };

    checks_for_each(alloc, check_add_result, &arg);
    *ret_since_ns = arg.since_ns;
    return arg.pass;
}
