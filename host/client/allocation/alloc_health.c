/* SPDX-License-Identifier: Apache-2.0 */
/* Decides whether an allocation is healthy, for its deployment or for a migration that
 * waits for it (docs/internals/client.md, "Health").
 *
 * Healthy: every task that should run has run for min_healthy_time without a restart.
 * With health_check = "checks", also every service is registered, and every check has
 * passed for the same time, and no answer is outstanding. Unhealthy: a task has failed, a
 * main task has ended, or healthy_deadline has passed.
 *
 * Each deployment gets one decision. The time that a task ran before the deployment began
 * does not count. Apart from this decision, the servers learn whenever the allocation
 * stops or starts to work (sched_alloc_is_healthy_now). */
#include "client/allocation/allocation.h"
#include "client/hooks/hooks.h"
#include "client/services/services.h"
#include "client/task/task.h"
#include "jobspec/jobspec.h"
#include "model/service_fault.h"

#define RECOVERY_TIME (30 * NM_SECOND)
#define WATCH_STEP_NS NM_SECOND
#define WATCH_STEP_MAX_NS (2 * NM_SECOND) /* A longer step is a stall of the agent. */
#define WATCH_SAVE_NS (5 * NM_SECOND)

struct alloc_health {
    struct alloc_runner *alloc;
    int64_t min_ns, deadline_ns;
    bool checks;
    /* wall clock time since which everything is healthy; 0: not healthy now */
    int64_t since_ns;
    bool has_failing_probe;  /* a proxy or storage plugin failed at the last check */
    int64_t probes_since_ns; /* wall clock time at which such a failure ended, or 0 */
    int64_t watch_step_ns;   /* monotonic time of the last step of watched_ns, or 0 */
    /* The `since_ns` for which outstanding answers were awaited after min_ns, or 0. */
    int64_t awaited_since_ns;
    struct nm_timer healthy, deadline;
};

static void alloc_health_check(struct alloc_health *health);

void alloc_health_set(struct alloc_runner *alloc, bool healthy)
{
    alloc->has_health = true;
    alloc->healthy = healthy;
    alloc->health_ns = env_now(alloc->client->env);
    log_info(CLIENT_LOG, "allocation health", "alloc_id", alloc->id, "healthy",
             healthy ? "true" : "false", NULL);
    alloc_runner_save(alloc);
    alloc_health_stop(alloc);
    alloc_runner_changed(alloc);
}

enum verdict { WELL, NOT_YET, BAD };

static enum verdict alloc_health_of_task(const struct task_runner *task)
{
    const struct nm_task_lifecycle_config *config = task->task->lifecycle;
    bool dead = task_runner_is_dead(task);

    if (config && nm_streq(config->hook, "poststop"))
        return WELL;
    if (dead && task->failed)
        return BAD;
    if (config && !nm_empty(config->hook) && !config->sidecar && dead)
        return WELL;
    if (config && nm_streq(config->hook, "prestart") && !config->sidecar)
        return NOT_YET;
    if (dead) /* A task of batch work can end before the others. */
        return nm_has_suffix(task->alloc->alloc->job->type, "batch") ? WELL : BAD;
    return task->st == TASK_RUNNING || task->st == TASK_PAUSED ? WELL : NOT_YET;
}

/* Returns the worst health verdict of the allocation's tasks. *ret_since is the start
 * time of the task that started last. */
static enum verdict alloc_health_of_tasks(const struct alloc_runner *alloc,
                                          int64_t *ret_since)
{
    enum verdict worst = WELL;

    *ret_since = 0;
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        enum verdict verdict = alloc_health_of_task(alloc->tasks[i]);

        worst = NM_MAX(worst, verdict);
        if (!task_runner_is_dead(alloc->tasks[i]))
            *ret_since = NM_MAX(*ret_since, alloc->tasks[i]->started_ns);
    }
    return worst;
}

/* Returns true if the proxies and storage plugins work. A failure counts as that of a
 * check. With `needs_current`, so does a missing result. */
static bool alloc_probes_pass(const struct alloc_runner *alloc, bool needs_current)
{
    _cleanup_free_ char *fault = alloc_find_storage_fault(alloc);

    for (size_t i = 0; i < alloc->tasks_n; i++)
        if (alloc->tasks[i]->st != TASK_PAUSED &&
            (proxy_get_state(alloc->tasks[i]) >= PROXY_LOADING ||
             mesh_proxy_lacks_certificate(alloc->tasks[i])))
            return false;
    return !fault && !alloc_find_unconfirmed_sidecar(alloc, needs_current) &&
           !(needs_current && alloc_awaits_storage_probe(alloc));
}

static void alloc_health_on_min_time(void *arg)
{
    struct alloc_health *health = arg;

    health->since_ns = 0; /* compute everything again */
    alloc_health_check(health);
}

/* Adds an event to each task that made the allocation unhealthy before the deadline. As
 * in Nomad, only tasks of a deployment have such events. */
static void alloc_health_report_ended_tasks(struct alloc_runner *alloc)
{
    for (size_t i = 0; !nm_empty(alloc->alloc->deployment_id) && i < alloc->tasks_n; i++)
        if (alloc_health_of_task(alloc->tasks[i]) == BAD)
            task_runner_message(alloc->tasks[i], "Alloc Unhealthy",
                                alloc->tasks[i]->failed
                                    ? "Unhealthy because of failed task"
                                    : "Unhealthy because of dead task");
}

static void alloc_health_report_late_task(struct alloc_health *health,
                                          struct task_runner *task)
{
    _cleanup_free_ char *text = NULL;
    bool young = task->started_ns + health->min_ns > env_now(task->alloc->client->env);
    char min[40], deadline[40];
    const char *reason, *service = alloc_service_missing(task->alloc, &reason);
    const struct services_check *check = alloc_find_unconfirmed_check(task->alloc);
    const char *meshed = alloc_find_unconfirmed_sidecar(task->alloc, true);

    nm_duration_text(health->min_ns, min);
    nm_duration_text(health->deadline_ns, deadline);
    if (task->st != TASK_RUNNING)
        text = nm_asprintf("Task not running by healthy_deadline of %s", deadline);
    else if (health->checks && service)
        text = nm_asprintf("Service \"%s\" not registered by healthy_deadline of %s: %s",
                           service, deadline,
                           reason ? reason
                                  : "the service catalog has not accepted it; the events "
                                    "of the node can contain the reason");
    else if (health->checks && check && check->obstacle)
        text = nm_asprintf("No current result by healthy_deadline of %s. %s", deadline,
                           check->obstacle);
    else if (health->checks && check && check->status != CHECK_FAILURE)
        text = nm_asprintf("Check \"%s\" of service \"%s\" has no current result%s by "
                           "healthy_deadline of %s",
                           check->spec->name, check->registration->service->name,
                           check->registration->outside && catalog_runs_check(check)
                               ? " from the service catalog"
                               : "",
                           deadline);
    else if (health->checks && meshed && !check)
        text = nm_asprintf("Sidecar of service \"%s\" has not passed its checks in the "
                           "service catalog by healthy_deadline of %s",
                           meshed, deadline);
    else if (health->checks && !meshed && !alloc_probes_pass(task->alloc, true))
        text = nm_asprintf(
            "Proxy or storage plugin not working by healthy_deadline of %s", deadline);
    else if (!young && health->watch_step_ns)
        text = nm_asprintf("Checks pass, but were not seen to pass for min_healthy_time "
                           "of %s by healthy_deadline of %s",
                           min, deadline);
    else if (young || health->checks || alloc_health_of_task(task) != WELL)
        text = nm_asprintf(
            "Task not running for min_healthy_time of %s by healthy_deadline of %s", min,
            deadline);
    if (text)
        task_runner_message(task, "Alloc Unhealthy", text);
}

/* Returns true if the services and their checks are healthy, or need not be. A service
 * can be missing while a task is paused, because the task can provide its address. */
static bool alloc_health_services_pass(const struct alloc_health *health,
                                       int64_t *ret_since)
{
    const char *reason;

    return !health->checks || ((alloc_has_paused_task(health->alloc) ||
                                !alloc_service_missing(health->alloc, &reason)) &&
                               !alloc_find_unconfirmed_check(health->alloc) &&
                               alloc_probes_pass(health->alloc, true) &&
                               alloc_checks_pass(health->alloc, ret_since));
}

/* Returns how long the checks have passed since `since_ns`. Time counts only while the
 * agent runs and has current results. */
static int64_t alloc_health_watch_checks(struct alloc_health *health, int64_t since_ns)
{
    struct alloc_runner *alloc = health->alloc;
    int64_t now_ns = env_mono(alloc->client->env), earlier_ns = alloc->watched_ns;

    if (alloc->watched_since_ns != since_ns)
        alloc->watched_ns = 0;
    else if (health->watch_step_ns)
        alloc->watched_ns += NM_MIN(now_ns - health->watch_step_ns, WATCH_STEP_MAX_NS);
    alloc->watched_since_ns = since_ns;
    health->watch_step_ns = now_ns;
    if (alloc->watched_ns / WATCH_SAVE_NS > earlier_ns / WATCH_SAVE_NS &&
        alloc->watched_ns < health->min_ns)
        alloc_runner_save(alloc);
    return alloc->watched_ns;
}

static void alloc_health_check(struct alloc_health *health)
{
    struct alloc_runner *alloc = health->alloc;
    struct nm_env *env = alloc->client->env;
    int64_t since, checks_since = 0, remaining;
    enum verdict verdict = alloc_health_of_tasks(alloc, &since);

    if (health->has_failing_probe)
        health->probes_since_ns = env_now(env);
    health->has_failing_probe = health->checks && !alloc_probes_pass(alloc, false);
    if (verdict == BAD) {
        alloc_health_report_ended_tasks(alloc);
        alloc_health_set(alloc, false);
        return;
    }
    if (verdict != WELL || !alloc_health_services_pass(health, &checks_since)) {
        env_timer_cancel(env, &health->healthy);
        health->since_ns = health->watch_step_ns = 0;
        return;
    }
    checks_since = NM_MAX(checks_since, health->probes_since_ns);
    since = NM_MAX(NM_MAX(since, checks_since), alloc->health_since_ns);
    if (health->since_ns == since && health->healthy.armed)
        return;
    health->since_ns = since;
    remaining = since + health->min_ns - env_now(env);
    if (checks_since) {
        int64_t unwatched_ns = health->min_ns - alloc_health_watch_checks(health, since);

        remaining = NM_MIN(unwatched_ns, WATCH_STEP_NS);
    }
    /* A probe or a catalog that hangs has not failed yet. */
    if (remaining > 0) {
        health->awaited_since_ns = 0;
    } else if (health->checks && health->awaited_since_ns != since) {
        health->awaited_since_ns = since;
        alloc_await_answers(alloc);
        if (!alloc_health_services_pass(health, &checks_since))
            return;
    }
    if (remaining <= 0 && health->checks && alloc_has_open_storage_probe(alloc))
        remaining = WATCH_STEP_NS;
    if (remaining <= 0)
        alloc_health_set(alloc, true);
    else
        env_timer(env, &health->healthy, remaining, alloc_health_on_min_time, health);
}

static void alloc_health_on_deadline(void *arg)
{
    struct alloc_health *health = arg;
    struct alloc_runner *alloc = health->alloc;

    for (size_t i = 0; i < alloc->tasks_n; i++)
        if (!task_runner_is_dead(alloc->tasks[i]))
            alloc_health_report_late_task(health, alloc->tasks[i]);
    alloc_health_set(alloc, false);
}

/* Returns when health checks began for the allocation, or for its current deployment. */
static int64_t alloc_health_start_time(struct alloc_runner *alloc)
{
    if (!alloc->health_since_ns) {
        alloc->health_since_ns = env_now(alloc->client->env);
        alloc_runner_save(alloc);
    }
    return alloc->health_since_ns;
}

void alloc_health_start(struct alloc_runner *alloc)
{
    const struct nm_update_strategy *strategy = alloc->tg->update;
    static const struct nm_migrate_strategy usual = {
        .health_check = "checks",
        .min_healthy_time.ns = 10 * NM_SECOND,
        .healthy_deadline.ns = 5 * NM_MINUTE,
    };
    const struct nm_migrate_strategy *migrate_strategy =
        alloc->tg->migrate ? alloc->tg->migrate : &usual;
    bool deployment = !nm_empty(alloc->alloc->deployment_id);
    const char *type = alloc->alloc->job->type, *mode;
    struct alloc_health *health;
    bool found_again = alloc->restored && alloc->health_since_ns;
    int64_t deadline, begun;

    if (alloc->health || alloc->has_health ||
        (!nm_streq(type, "service") && !nm_streq(type, "system")))
        return;
    if (deployment && !strategy)
        return;
    mode = deployment ? strategy->health_check : migrate_strategy->health_check;
    if (nm_streq(mode, "manual"))
        return;
    health = nm_alloc(sizeof *health);
    health->alloc = alloc;
    health->min_ns = deployment ? strategy->min_healthy_time.ns
                                : migrate_strategy->min_healthy_time.ns;
    health->checks = !nm_streq(mode, "task_states");
    deadline = deployment ? strategy->healthy_deadline.ns
                          : migrate_strategy->healthy_deadline.ns;
    health->deadline_ns = deadline;
    if (found_again) /* The period can have begun with the recovery of a probe. */
        health->probes_since_ns =
            NM_MIN(alloc->watched_since_ns, env_now(alloc->client->env));
    alloc->health = health;
    begun = alloc_health_start_time(alloc);
    if (deadline > 0) {
        /* The deadline counts from the start of the allocation, not from the start of
         * this agent. After a restart of the agent, tasks and checks get at least
         * RECOVERY_TIME to be recovered, and the checks can then need min_ns. */
        int64_t remaining = begun + deadline - env_now(alloc->client->env);

        env_timer(alloc->client->env, &health->deadline,
                  found_again ? NM_MAX(remaining, RECOVERY_TIME + health->min_ns)
                              : remaining,
                  alloc_health_on_deadline, health);
    }
    alloc_health_check(health);
}

/* Returns true if the job says that checks do not decide about the group's health. */
static bool alloc_health_ignores_checks(const struct alloc_runner *alloc)
{
    const struct nm_update_strategy *update = alloc->tg->update;

    return update && nm_streq(update->health_check, "task_states");
}

static void alloc_health_on_steady(void *alloc)
{
    alloc_health_update(alloc);
}

/* Returns true if a task in a crash loop has only just started again, and arms the timer
 * for the end of this time. */
static bool alloc_awaits_steady_run(struct alloc_runner *alloc)
{
    struct nm_env *env = alloc->client->env;
    int64_t wait_ns = 0;

    for (size_t i = 0; i < alloc->tasks_n; i++) {
        struct task_runner *task = alloc->tasks[i];
        const nm_list events = { (uint32_t)task->events_n, (void **)task->events };
        int64_t age_ns = env_now(env) - task->started_ns;

        /* A negative age follows a change of the clock. */
        if (task->st == TASK_RUNNING && age_ns >= 0 &&
            jobspec_task_is_in_crash_loop(&events, task->restarts))
            wait_ns = NM_MAX(wait_ns, JOBSPEC_RESTART_WORKING_NS - age_ns);
    }
    if (wait_ns)
        env_timer(env, &alloc->steady_timer, wait_ns, alloc_health_on_steady, alloc);
    return wait_ns > 0;
}

static void alloc_health_update_readiness(struct alloc_runner *alloc)
{
    int64_t since;
    /* An allocation is pending again while its task waits for a restart. */
    bool has_started =
        nm_state_is(alloc->status, NM_ALLOC_RUNNING) ||
        (alloc->has_health && nm_state_is(alloc->status, NM_ALLOC_PENDING));
    /* During the shutdown_delay, the tasks still run, but without services and checks. */
    bool is_unready =
        has_started &&
        (alloc->phase == ALLOC_STOPPING || alloc_health_of_tasks(alloc, &since) != WELL ||
         alloc_awaits_steady_run(alloc) ||
         (!alloc_health_ignores_checks(alloc) &&
          !(alloc_checks_pass(alloc, &since) && alloc_probes_pass(alloc, false))));

    if (is_unready == alloc->is_unready)
        return;
    alloc->is_unready = is_unready;
    alloc_runner_changed(alloc);
}

static uint64_t alloc_hash_service_states(struct alloc_runner *alloc)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_map states = alloc_get_service_states(alloc, arena);
    uint64_t hash = 0;

    for (uint32_t i = 0; i < states.n; i++) {
        hash = nm_hash64(states.k[i], strlen(states.k[i]), hash);
        hash = nm_hash64(states.v[i], strlen(states.v[i]), hash);
    }
    return hash;
}

void alloc_fault_save(const struct alloc_runner *alloc, const char *fault)
{
    _cleanup_free_ char *name = nm_asprintf("%s.fault", alloc->id);

    if (nm_streq(nm_s(fault), NM_SERVICE_FAULT_PENDING) ||
        nm_service_fault_is_minor(fault))
        fault = NULL;
    if (fault || statedb_has(alloc->client->db, name))
        statedb_put(alloc->client->db, name, fault, strlen(nm_s(fault)));
}

void alloc_fault_load(struct alloc_runner *alloc)
{
    _cleanup_free_ char *name = nm_asprintf("%s.fault", alloc->id);
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };

    if (statedb_get(alloc->client->db, name, &text) < 0)
        return;
    alloc->saved_fault = nm_strdup(nm_buf_cstr(&text));
    alloc->service_fault = nm_strdup(alloc->saved_fault);
}

/* Returns true while this run of the agent lacks a result that can show a fault. Checks
 * and proxies do not count, because their own results are saved. */
static bool alloc_lacks_results(const struct alloc_runner *alloc)
{
    const char *reason;

    if (alloc->ending || alloc->phase == ALLOC_DEAD)
        return false;
    /* A recovery can be endless, and the services of the group do not need it. */
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        const struct task_runner *task = alloc->tasks[i];

        if (task->task->services.n &&
            ((task->st == TASK_RECOVERING && !task->services) || task->services_wait))
            return true;
    }
    return alloc_awaits_catalog_list(alloc) || alloc_awaits_storage_probe(alloc) ||
           (!alloc_has_paused_task(alloc) && alloc_service_missing(alloc, &reason));
}

static void alloc_health_update_fault(struct alloc_runner *alloc)
{
    _cleanup_free_ char *fault = alloc_find_service_fault(alloc);
    uint64_t states_hash = alloc_hash_service_states(alloc);
    const char *obstacle = alloc_find_check_obstacle(alloc);
    const char *type = alloc->alloc->job->type;
    bool is_batch = nm_streq(type, "batch") || nm_streq(type, "sysbatch");

    if (!fault)
        fault = alloc_find_storage_fault(alloc);
    if (alloc->saved_fault && !alloc_lacks_results(alloc))
        free(nm_take(&alloc->saved_fault));
    if (!fault && alloc->saved_fault)
        fault = nm_strdup(alloc->saved_fault);
    if (!fault &&
        (is_batch || alloc_has_paused_task(alloc) ||
         alloc_health_ignores_checks(alloc)) &&
        alloc_has_due_check(alloc))
        fault = nm_strdup(NM_SERVICE_FAULT_PENDING);
    if (!fault && !alloc_has_paused_task(alloc) &&
        alloc_find_unconfirmed_sidecar(alloc, false))
        fault = nm_strdup(NM_SERVICE_FAULT_PENDING);
    if (!fault && obstacle)
        fault = nm_strdup(obstacle);
    for (size_t i = 0; !fault && i < alloc->tasks_n; i++)
        if (task_runner_lacks_certificate(alloc->tasks[i]))
            fault = nm_asprintf(NM_SERVICE_FAULT_EXPIRED "\"%.100s\"; see its events",
                                alloc->tasks[i]->task->name);
    if (nm_streq(nm_s(fault), nm_s(alloc->service_fault)) &&
        states_hash == alloc->service_states_hash)
        return;
    if (!nm_streq(nm_s(fault), nm_s(alloc->service_fault)) && !alloc->detached)
        alloc_fault_save(alloc, fault);
    alloc->service_states_hash = states_hash;
    free(alloc->service_fault);
    alloc->service_fault = nm_take(&fault);
    alloc_runner_changed(alloc);
}

void alloc_health_update(struct alloc_runner *alloc)
{
    alloc_health_update_readiness(alloc);
    alloc_services_update_proxies(alloc); /* decides which services can be missing */
    alloc_health_update_fault(alloc);
    if (alloc->health)
        alloc_health_check(alloc->health);
}

void alloc_health_stop(struct alloc_runner *alloc)
{
    struct alloc_health *health = nm_take(&alloc->health);

    if (!health)
        return;
    env_timer_cancel(alloc->client->env, &health->healthy);
    env_timer_cancel(alloc->client->env, &health->deadline);
    free(health);
}
