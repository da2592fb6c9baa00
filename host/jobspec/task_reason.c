/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the event that explains the failure of a task, for the health of jobs and for the
 * hints of commands. */
#include <stdckdint.h>

#include "base/text/strings.h"
#include "jobspec/jobspec.h"

#include "nomad/task_events.h"

/* Types of events that state the reason of a failure. Others are only consequences. */
static const char *const reason_types[] = { "Driver Failure", "Setup Failure",
                                            "Failed Artifact Download",
                                            "Task hook failed" };

bool jobspec_task_event_is_wait(const struct nm_task_event *event)
{
    if (nm_streq(event->type, "Template"))
        return !nm_has_prefix(nm_s(event->display_message), NM_EVENT_NO_VALUE_PREFIX);
    return nm_streq(event->type, "Vault") || nm_streq(event->type, "Login");
}

/* Returns true if the event can keep the predecessor of an update running. A later "Task
 * Setup" revokes it. */
static bool event_can_delay_update(const struct nm_task_event *event)
{
    return nm_streq(event->type, "Failed Validation") ||
           (nm_streq(event->type, "Prefetch Failed") &&
            nm_has_prefix(nm_s(event->display_message), NM_EVENT_UPDATE_WAITS_PREFIX));
}

/* Returns true if the task is known to have run during the event at `position`. */
static bool events_show_run(const nm_list *events, int position)
{
    while (position-- > 0) {
        const struct nm_task_event *event = events->v[position];
        const char *type = event ? event->type : "";

        if (nm_streq(type, "Started"))
            return true;
        if (nm_streq(type, "Terminated") || nm_streq(type, "Restarting") ||
            nm_streq(type, "Failed Restoring Task"))
            break;
    }
    return false;
}

/* Returns true if the event explains a failure. If the task has started since the event,
 * only its termination counts. If the task must keep running, each exit is a failure. */
static bool event_is_reason(const struct nm_task_event *event, bool has_started,
                            bool must_run)
{
    if (nm_streq(event->type, "Terminated"))
        return must_run || event->exit_code || event->signal ||
               !nm_streq(nm_s(nm_map_value(&event->details, "exit_code")), "0");
    if (has_started)
        return false;
    if (nm_streq(event->type, "Killing"))
        return event->fails_task; /* "Template failed: ..." */
    for (size_t i = 0; i < NM_COUNT(reason_types); i++)
        if (nm_streq(event->type, reason_types[i]))
            return true;
    return false;
}

/* Returns the position of the event that requested the termination at position `end`, or
 * -1 if the task exited by itself. */
static int events_find_stop_request(const nm_list *events, int end)
{
    while (end-- > 0) {
        const struct nm_task_event *event = events->v[end];
        const char *type = event ? event->type : "";

        if (nm_streq(type, "Restart Signaled") || nm_streq(type, "Pausing") ||
            (nm_streq(type, "Killing") && event->fails_task))
            return end;
        if (nm_streq(type, "Started") || nm_streq(type, "Terminated"))
            break;
    }
    return -1;
}

static bool event_is_restart_by_check(const struct nm_task_event *event)
{
    return nm_streq(event->type, "Restart Signaled") &&
           nm_has_prefix(nm_s(event->display_message), "healthcheck: ");
}

int jobspec_task_events_find_reason(const nm_list *events)
{
    bool has_started = false, has_data = false, has_setup = false, must_run = false;
    int unhealthy = -1;

    for (int i = (int)events->n - 1; i >= 0; i--) {
        const struct nm_task_event *event = events->v[i];
        int request;

        if (!event)
            continue;
        request = nm_streq(event->type, "Terminated")
                      ? events_find_stop_request(events, i)
                      : -1;
        if (!has_started && event_is_restart_by_check(event))
            return i;
        if (request >= 0) { /* by a failure or by a user */
            event = events->v[request];
            return event_is_restart_by_check(event) || nm_streq(event->type, "Killing")
                       ? request
                       : unhealthy;
        }
        if (event_is_reason(event, has_started, must_run))
            return i;
        if (nm_streq(event->type, "Terminated"))
            break; /* A success ends all earlier failures. */
        if (!has_started && !has_data && jobspec_task_event_is_wait(event) &&
            !events_show_run(events, i))
            return i;
        if (!has_started && !has_setup && event_can_delay_update(event))
            return i;
        has_setup |= nm_streq(event->type, "Task Setup");
        has_data |= nm_streq(event->display_message, NM_EVENT_WAIT_ENDED);
        must_run |= nm_has_suffix(nm_s(event->type), "Restarting");
        has_started |= nm_streq(event->type, "Started");
        if (unhealthy < 0 && nm_streq(event->type, NM_EVENT_UNHEALTHY))
            unhealthy = i;
    }
    return unhealthy;
}

bool jobspec_task_is_in_crash_loop(const nm_list *events, uint64_t restarts)
{
    int end = restarts > 1 ? jobspec_task_events_find_reason(events) : -1;
    const struct nm_task_event *failure = end < 0 ? NULL : events->v[end];
    int64_t run_ns;

    if (!failure || nm_streq(failure->type, NM_EVENT_UNHEALTHY))
        return false;
    for (int i = end - 1; i >= 0; i--) {
        const struct nm_task_event *event = events->v[i];

        if (event && nm_streq(event->type, "Started"))
            return ckd_sub(&run_ns, failure->time, event->time) ||
                   run_ns < JOBSPEC_RESTART_WORKING_NS;
    }
    return true;
}

int jobspec_task_events_find_overdue_exit(const nm_list *events)
{
    for (int i = (int)events->n - 1; i >= 0; i--) {
        const struct nm_task_event *event = events->v[i];

        if (!event || nm_streq(event->type, "Started") ||
            nm_streq(event->type, "Terminated") ||
            nm_streq(event->driver_message, NOMAD_EVENT_RUNS_AGAIN))
            break;
        if (nm_streq(event->driver_message, NOMAD_EVENT_EXIT_OVERDUE))
            return i;
    }
    return -1;
}

size_t jobspec_task_events_choose_dropped(const nm_list *events)
{
    /* Only this event tells the servers that the task has ended. */
    if (jobspec_task_events_find_overdue_exit(events) == 0)
        return 1;
    /* Without its request, a termination would look like a crash. */
    for (int i = 1; i < (int)events->n; i++)
        if (nm_streq(NM_AT(nm_task_event, *events, i)->type, "Terminated"))
            return events_find_stop_request(events, i) == 0 ? (size_t)i : 0;
    return 0;
}

char *jobspec_reason_line(struct nm_arena *arena, const char *text, size_t bytes_max)
{
    char *line = nm_arena_get(arena, bytes_max + 1);
    size_t length = strlen(text), used = 0, size;
    bool is_in_tag = false;

    for (size_t at = 0; at < length; at += size) {
        uint32_t code = 0;

        size = nm_utf8_next(text + at, length - at, &code);
        if (!size || !nm_utf8_valid(text + at, size)) {
            size = 1;
            code = ' ';
        }
        if (used + size > bytes_max)
            break;
        if (is_in_tag || (code == '<' && *text == '<')) {
            is_in_tag = code != '>';
        } else if (code > ' ' && (code < 0x7f || code > 0x9f)) {
            memcpy(line + used, text + at, size);
            used += size;
        } else if (used && line[used - 1] != ' ') {
            line[used++] = ' ';
        }
    }
    line[used - (used && line[used - 1] == ' ')] = '\0';
    return line;
}

const char *jobspec_check_failure_text(struct nm_arena *arena, const char *check,
                                       const char *service, int64_t status,
                                       const char *output)
{
    enum { ANSWER_BYTES_MAX = 160, NAME_BYTES_MAX = 100 };
    const char *answer = jobspec_reason_line(arena, output, ANSWER_BYTES_MAX);

    if (status)
        answer = nm_arena_printf(arena, "status %lld%s%s", (long long)status,
                                 *answer ? ", " : "", answer);
    return nm_arena_printf(arena, "Check \"%s\" of service \"%s\" fails: %s",
                           jobspec_reason_line(arena, check, NAME_BYTES_MAX),
                           jobspec_reason_line(arena, service, NAME_BYTES_MAX),
                           *answer ? answer : "no answer");
}

bool jobspec_health_has_fault(const struct nm_job_health *health)
{
    static const char *const faults[] = { "degraded", "down" };

    return health && nm_is_one_of(nm_s(health->state), faults, NM_COUNT(faults));
}
