/* SPDX-License-Identifier: Apache-2.0 */
/* Waits for the exit of a Docker container.
 *
 * The waiter (a thread of common/engine/box.c) sends a request that stays open until the
 * container ends. If the engine stops, the waiter retries every second. After a restart
 * of dockerd with live-restore the containers still run; otherwise they have ended, and
 * the engine reports how. For some containers, the restarted engine has lost the exit
 * status and reports the code 255. Therefore the container's supervisor reports the exit,
 * too (shim.h). If the engine stays down for longer than GRACE_S, the driver kills the
 * container. It reports the end only if the container cannot run any more. */
#include <time.h>
#include <unistd.h>

#include "docker.h"

#define GRACE_S 300
#define SECOND_NS 1000000000LL
#define EVENTS_TIMEOUT_NS (60 * SECOND_NS)

static int64_t watch_now_ns(void)
{
    struct timespec ts;

    clock_gettime(CLOCK_MONOTONIC, &ts);
    return ts.tv_sec * SECOND_NS + ts.tv_nsec;
}

/* ---- exit and removal -------------------------------------------------------------- */
#define LOST_CODE 255
/* Time in which the supervisor must report the exit, or close the connection. */
#define LAST_WORD_MS 2000

/* Reads the exit from the engine's state. Returns false if the container runs. If the
 * engine has missed the start, it reports "created"; such a container has exited if it
 * has an end time. If the engine has missed the exit, it still reports "running". */
static bool container_read_exit(struct docker_container *container, const json_t *state)
{
    const char *status = json_text(state, "Status");
    bool runs = !strcmp(status, "running") || !strcmp(status, "restarting") ||
                !strcmp(status, "paused");

    if (runs && !container->box.has_second_run &&
        !(container->away && container->reported))
        return false;
    container->reported =
        container->reported ||
        shim_has_exited(container->shim, LAST_WORD_MS, &container->told_code);
    container->finished_ns = engine_get_time_ns(state, "FinishedAt");
    if (!strcmp(status, "created") && !container->finished_ns && !container->reported)
        return false;
    container->box.exit.code =
        container->reported ? container->told_code : json_int(state, "ExitCode");
    container->box.exit.oom = json_is_true(json_object_get(state, "OOMKilled"));
    if (container->box.exit.code > 128 && container->box.exit.code < 160)
        container->box.exit.signal = container->box.exit.code - 128;
    container->box.exit.interrupted =
        box_is_interrupted(&container->box, state) ||
        (container->box.machine_restarted && !container->reported &&
         container->box.exit.code == LOST_CODE);
    return true;
}

enum outcome { RUNS, ENDED, GONE, NO_ENGINE };

static enum outcome container_inspect(struct docker_container *container)
{
    struct http_answer answer;
    enum outcome outcome;

    if (box_inspect(&container->box, &answer) < 0)
        return NO_ENGINE;
    if (answer_is_not_found(&answer))
        outcome = GONE;
    else if (answer.status >= 300)
        outcome = NO_ENGINE;
    else
        outcome = container_read_exit(container, json_object_get(answer.json, "State"))
                      ? ENDED
                      : RUNS;
    answer_done(&answer);
    return outcome;
}

/* Connects to the supervisor as soon as the watch begins. An engine reads the exit status
 * from the supervisor, removes the supervisor and then records the status: if the engine
 * is killed in between, the status is lost. */
static void watch_connect_supervisor(struct docker_container *container)
{
    if (container->shim < 0)
        container->shim = shim_wait(&plugin_of(container->box.task->instance)->shims,
                                    container->box.id);
}

/* Waits until the engine reports that the container has exited. Returns false if the
 * engine stops first. */
static bool container_wait_end(struct docker_container *container)
{
    struct nomad_http_response rs = { 0 };
    int r =
        box_request_exit(&container->box, "condition=not-running", container->shim, &rs);
    json_t *end =
        r == 0 && rs.status == 200 ? json_loadb(rs.body, rs.body_n, 0, NULL) : NULL;
    bool logged = json_is_integer(json_object_get(end, "StatusCode")) &&
                  !json_is_object(json_object_get(end, "Error"));

    /* An engine that is being stopped returns the code -1 and an error. */
    if (logged) {
        container->told_code = json_int(end, "StatusCode");
        container->reported = true;
    } else if (!box_is_closing(&container->box)) {
        container->away = true;
        container->engine_died = r < 0 || (rs.status == 200 && !end);
        watch_connect_supervisor(container);
    }
    json_decref(end);
    container->box.task->host->http_free(&rs);
    return logged;
}

static int request_check(int code, int64_t status)
{
    return code < 0 || status >= 500 ? -EAGAIN : 0;
}

/* Reads whether the engine stops all containers when it restarts. */
static int engine_read_stops_containers(struct nomad_task *task, bool *ret)
{
    struct http_answer answer;
    int code = engine_request(task, task->instance, "GET", NULL, &answer, "/info");

    code = request_check(code, answer.status);
    *ret = json_is_false(json_object_get(answer.json, "LiveRestoreEnabled"));
    answer_done(&answer);
    return code;
}

/* Reads when the default network was created, or 0 if there is none. */
static int engine_read_bridge_time(struct nomad_task *task, int64_t *ret_ns)
{
    struct http_answer answer;
    int code =
        engine_request(task, task->instance, "GET", NULL, &answer, "/networks/bridge");

    code = request_check(code, answer.status);
    *ret_ns = engine_get_time_ns(answer.json, "Created");
    answer_done(&answer);
    return code;
}

/* Counts only creations, because an engine that starts after a crash has events about the
 * containers that it stops. */
static int engine_find_event_before(struct nomad_task *task, int64_t time_ns, bool *ret)
{
    struct nomad_http_request request = { .method = "GET",
                                          .timeout = { EVENTS_TIMEOUT_NS } };
    struct nomad_http_response response = { 0 };
    int code = engine_request_raw(task, task->instance, &request, &response,
                                  "/events?since=1&until=%lld.%09lld&filters=%s",
                                  time_ns / SECOND_NS, time_ns % SECOND_NS,
                                  "{\"event\":[\"create\",\"exec_create\"]}");

    /* Each event repeats the labels of its container, which any job can enlarge. */
    *ret = code == -EFBIG || (response.status == 200 && response.body_n);
    code = code == -EFBIG ? 0 : request_check(code, response.status);
    task->host->http_free(&response);
    return code;
}

/* Sets *ret_doubt if a restart of the engine makes the exit code 0 ambiguous. Returns
 * -EAGAIN if a request has failed, because only answers are evidence. An engine reports
 * neither its start time nor its last stop. But each start clears the list of recent
 * events, and without live-restore it replaces the default network, if there is one. */
static int container_check_success(const struct docker_container *container,
                                   const char **ret_doubt)
{
    struct nomad_task *task = container->box.task;
    /* The next engine reports 0 if the dead one had already removed the supervisor. */
    bool may_be_lost = container->engine_died && !container->reported;
    bool stops, has_event = false;
    int64_t bridge_ns, exit_ns = container->finished_ns;

    if (container->box.exit.code || container->lost || container->box.machine_restarted)
        return 0;
    if (engine_read_bridge_time(task, &bridge_ns) < 0)
        return -EAGAIN;
    /* If systemd holds the socket, the engine can restart although no request fails. */
    if (!container->away && bridge_ns <= exit_ns)
        return 0;
    if (engine_read_stops_containers(task, &stops) < 0)
        return -EAGAIN;
    if (stops ? bridge_ns && bridge_ns < exit_ns : !may_be_lost)
        return 0;
    if (exit_ns && engine_find_event_before(task, exit_ns, &has_event) < 0)
        return -EAGAIN;
    if (has_event)
        return 0;
    if (may_be_lost)
        *ret_doubt = "the Docker Engine was killed when the container exited, and "
                     "reports 0 even for a failure: the exit status is unknown";
    else
        *ret_doubt = "the container exited with 0, but a restart of the Docker Engine "
                     "without live-restore may have stopped it: the result is unknown";
    return 0;
}

/* Reports the exit to the host, as far as it is known. */
static void report_end(struct docker_container *container, enum outcome outcome,
                       const char *doubt)
{
    if (container->lost) {
        container->box.exit.code = -1;
        box_report(&container->box,
                   "the Docker Engine was killed while it started the container: the "
                   "container may have run, and its exit status is unknown");
    } else if (outcome == GONE && container->reported && container->told_code) {
        container->box.exit.code = container->told_code;
        box_report(&container->box, "the container was removed by another program");
    } else if (outcome == GONE) {
        box_report_removed(&container->box);
    } else if (container->away && !container->reported &&
               container->box.exit.code == LOST_CODE) {
        container->box.exit.code = -1;
        container->box.exit.signal = 0;
        box_report(&container->box,
                   "the Docker Engine was not running when the container "
                   "exited, and reports 255: the exit status is unknown");
    } else if (doubt) {
        container->box.exit.code = -1;
        box_report(&container->box, doubt);
    } else {
        box_report(&container->box, NULL);
    }
}

/* Waits while the engine does not respond. Returns false if the task is not watched any
 * more or the wait took too long. */
static bool engine_wait(struct docker_container *container, int64_t *lost_at)
{
    container->engine_died = container->engine_died || !container->away;
    container->away = true;
    watch_connect_supervisor(container);
    if (!*lost_at) {
        *lost_at = watch_now_ns();
        container->box.task->host->driver->event(
            container->box.task,
            "The Docker Engine does not respond; the driver waits for it");
        container->box.task->host->changed(container->box.task->instance);
    }
    if (watch_now_ns() - *lost_at > GRACE_S * SECOND_NS) {
        *lost_at = watch_now_ns();
        if (!container->reported && !container->box.machine_restarted &&
            !shim_has_exited(container->shim, 0, &container->told_code) &&
            !box_kill_processes(&container->box))
            return true;
        container->box.exit.code = -1;
        box_report(&container->box,
                   "the Docker Engine stopped responding and did not come back in time");
        return false;
    }
    /* The caller polls the engine, which does not announce that it has started. */
    return !box_sleep(&container->box, SECOND_NS);
}

static void supervisor_disconnect(struct docker_container *container)
{
    if (container->shim >= 0)
        close(container->shim);
    container->shim = -1;
}

static void *container_wait_exit(void *arg)
{
    struct docker_container *container = arg;
    int64_t lost_at = 0;
    bool over = false;

    watch_connect_supervisor(container);
    for (;;) {
        enum outcome outcome = container->lost ? ENDED : container_inspect(container);
        const char *doubt = NULL;

        if (outcome == ENDED && container_check_success(container, &doubt) < 0)
            outcome = NO_ENGINE;
        if (box_is_closing(&container->box))
            break;
        if (outcome == ENDED || outcome == GONE) {
            report_end(container, outcome, doubt);
            break;
        }
        if (outcome == NO_ENGINE) {
            if (!engine_wait(container, &lost_at))
                break;
            continue;
        }
        if (lost_at)
            container->box.task->host->changed(container->box.task->instance);
        lost_at = 0;
        container->away = container->engine_died = false;
        if (over) { /* The wait has ended because the engine had missed the start. */
            container->reported = false;
            supervisor_disconnect(container);
            watch_connect_supervisor(container);
        }
        over = container_wait_end(container);
        /* If the wait ended although the container runs, pause before the next wait. */
        if (container_inspect(container) == RUNS && box_sleep(&container->box, 200000000))
            break;
    }
    supervisor_disconnect(container);
    return NULL;
}

int container_watch(struct docker_container *container)
{
    return box_watch(&container->box, container_wait_exit, container);
}
