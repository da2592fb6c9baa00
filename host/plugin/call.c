/* SPDX-License-Identifier: Apache-2.0 */
/* Sends calls to a plugin's worker process, at once or when the worker is ready, and
 * enforces their deadlines. Each call is answered exactly once. */
#include "base/logging/log.h"
#include "plugin/internal.h"

/* Removes the call from the list, reports its result, and frees it. */
static void call_finish(struct plugin_pending_call *call, const struct nm_error *error,
                        const uint8_t *data, size_t size)
{
    struct nm_env *env = call->plugin->all->env;

    env_timer_cancel(env, &call->deadline);
    nm_list_del(&call->item);
    if (!call->canceled)
        call->done(error, data, size, call->arg);
    nm_wipe(call->frame.p, call->frame.n); /* the frame may contain a secret */
    nm_buf_done(&call->frame);
    idle_check(call->plugin);
    free((void *)(uintptr_t)call->ns);
    free(call);
}

static void call_fail(struct plugin_pending_call *call, int code, const char *reason)
{
    struct nm_error error = { 0 };

    nm_fail(&error, code, "%s", reason);
    call_finish(call, &error, NULL, 0);
}

/* If the late call runs a command inside a task, fails only this call, so that all other
 * tasks of the driver continue. Such a command has its own thread in the worker, and may
 * wait for a program that never exits. The worker is told to cancel the command. */
static bool call_fail_late_exec(struct plugin_pending_call *call)
{
    char reason[512], took[40];

    if (!call->is_exec)
        return false;
    nm_duration_text(call->deadline_ns, took);
    snprintf(reason, sizeof reason, "plugin '%s' did not respond to %s within %s",
             call->plugin->name, call->name, took);
    plugin_send_message(call->plugin, PW_CANCEL, call->id, NULL, NULL);
    call_fail(call, -ETIMEDOUT, reason);
    return true;
}

/* Returns true if the worker must continue despite a late call. A task can block calls
 * about itself, by the kernel's lock of one of its files. That must not interrupt other
 * namespaces. Late calls of two namespaces show that the driver itself hangs. */
static bool call_can_stay_late(const struct plugin_pending_call *call)
{
    if (!call->ns)
        return false;
    NM_LIST_EACH (it, &call->plugin->calls) {
        const struct plugin_pending_call *other =
            NM_CONTAINER(it, struct plugin_pending_call, item);

        if (other->sent && other->is_overdue && !nm_streq(other->ns, call->ns))
            return false;
    }
    NM_LIST_EACH (it, &call->plugin->tasks)
        if (!nm_streq(nm_s(NM_CONTAINER(it, struct driver_task, item)->m.ns), call->ns))
            return true;
    return false;
}

/* Handles a missed deadline. If the call was sent, the worker is assumed to hang and is
 * restarted (but see call_fail_late_exec and call_can_stay_late). If the call was never
 * sent, only the call fails. */
static void call_on_deadline(void *arg)
{
    struct plugin_pending_call *call = arg;
    struct plugin *plugin = call->plugin;
    char reason[512], took[40];

    if (!call->sent) {
        bool bad = plugin->state == PLUGIN_BAD;
        snprintf(reason, sizeof reason, "plugin '%s' is not running%s%s", plugin->name,
                 nm_empty(plugin->error) ? "" : ": ", nm_s(plugin->error));
        call_fail(call, bad ? -NM_ENOTFOUND : -EAGAIN, reason);
        return;
    }
    if (call_fail_late_exec(call))
        return;
    nm_duration_text(call->deadline_ns, took);
    if (call_can_stay_late(call)) {
        if (!call->is_overdue)
            log_warn("plugin", "a call about a task is late; the agent waits for it",
                     "name", plugin->name, "call", call->name, "namespace", call->ns,
                     "deadline", took, NULL);
        call->is_overdue = true;
        env_timer(plugin->all->env, &call->deadline, call->deadline_ns, call_on_deadline,
                  call);
        return;
    }
    call->timed_out = true;
    snprintf(reason, sizeof reason,
             "plugin '%s' did not respond to %s within %s and was stopped", plugin->name,
             call->name, took);
    plugin_stop_and_retry(plugin, reason);
}

static void call_fail_too_large(void *call)
{
    _cleanup_free_ char *reason = nm_asprintf(
        "the request to the plugin exceeds %u MiB: shorten the texts in the job",
        PW_FRAME_MAX >> 20);

    call_fail(call, -EMSGSIZE, reason);
}

static void ping_on_due(void *arg);

/* Watches a worker while it has calls, because a deadline can be long or missing. Drivers
 * are left to their fingerprint, because some of them lose their tasks in a restart. A
 * fetch worker shares a memory limit with all downloads, so one job could stall it. */
static void ping_schedule(struct plugin *plugin)
{
    if (plugin->state == PLUGIN_RUNNING && plugin->kind != NOMAD_DRIVER &&
        plugin->kind != NOMAD_FETCH && !plugin->inline_ && !plugin->timer.armed)
        env_timer(plugin->all->env, &plugin->timer, plugin->all->ping_ns, ping_on_due,
                  plugin);
}

/* Counts pings instead of time, so that a stall of the agent adds only one. */
static void ping_on_due(void *arg)
{
    struct plugin *plugin = arg;
    char reason[128], took[40];

    if (plugin->state != PLUGIN_RUNNING || nm_list_empty(&plugin->calls))
        return;
    if (plugin->link->unanswered_pings++ < PINGS_UNANSWERED_MAX) {
        plugin_send_message(plugin, PW_PING, 0, NULL, NULL);
        ping_schedule(plugin);
        return;
    }
    nm_duration_text(PINGS_UNANSWERED_MAX * plugin->all->ping_ns, took);
    snprintf(reason, sizeof reason,
             "the worker process did not respond for %s and was stopped", took);
    plugin_stop_and_retry(plugin, reason);
}

void call_send(struct plugin_pending_call *call)
{
    struct pw_header header;

    assert(!call->sent);
    memcpy(&header, call->frame.p, sizeof header);
    /* Such a frame would terminate the worker, which also serves other jobs. */
    if (header.length > PW_FRAME_MAX) {
        env_timer(call->plugin->all->env, &call->deadline, 0, call_fail_too_large, call);
        return;
    }
    call->sent = true;
    call->is_overdue = false;
    if (call->deadline_ns > 0)
        env_timer(call->plugin->all->env, &call->deadline, call->deadline_ns,
                  call_on_deadline, call);
    else
        env_timer_cancel(call->plugin->all->env, &call->deadline);
    net_write(call->plugin->link->conn, call->frame.p, call->frame.n);
    if (!call->may_repeat)
        nm_buf_done(&call->frame);
    ping_schedule(call->plugin);
}

/* Returns how long a call may wait for a worker to become ready. This wait does not count
 * against the call's own deadline, which limits the plugin's work. */
static int64_t call_get_worker_wait(const struct plugin_pending_call *call)
{
    int64_t most = 4 * call->plugin->all->call_ns;

    return call->deadline_ns > 0 ? NM_MIN(call->deadline_ns, most) : most;
}

struct plugin_pending_call *plugin_call(struct plugin *plugin, enum pw_type type,
                                        const struct nomad_schema *schema,
                                        const void *obj, int64_t deadline_ns,
                                        plugin_done *done, void *arg)
{
    const struct plugin_pending_call call = { .type = type,
                                              .name = pw_type_text(type),
                                              .deadline_ns = deadline_ns,
                                              .done = done,
                                              .arg = arg };

    return call_start(plugin, &call, schema, obj);
}

struct plugin_pending_call *call_start(struct plugin *plugin,
                                       const struct plugin_pending_call *call,
                                       const struct nomad_schema *schema,
                                       const void *message)
{
    struct plugin_pending_call *pending_call = nm_alloc(sizeof *pending_call);
    struct plugins *all = plugin->all;

    nm_assert_loop();
    *pending_call = *call;
    pending_call->plugin = plugin;
    pending_call->ns = call->ns ? nm_strdup(call->ns) : NULL;
    pending_call->id = ++plugin->next_id;
    pw_frame(&pending_call->frame, pending_call->type, pending_call->id, schema, message);
    pw_frame_limit(&pending_call->frame, pending_call->deadline_ns);
    nm_list_add(&plugin->calls, &pending_call->item);
    idle_note_call(pending_call);
    if (plugin->resting && plugin->state != PLUGIN_BAD && !all->closing) {
        plugin->resting = false;
        plugin_start(plugin);
    }
    if (plugin->state == PLUGIN_RUNNING ||
        (pending_call->type == PW_INIT && plugin->state == PLUGIN_INIT))
        call_send(pending_call);
    else
        env_timer(all->env, &pending_call->deadline,
                  plugin->state == PLUGIN_BAD || all->closing
                      ? 0
                      : call_get_worker_wait(pending_call),
                  call_on_deadline, pending_call);
    return pending_call;
}

void call_set_deadline(struct plugin_pending_call *call, int64_t ns)
{
    call->deadline_ns = ns;
    env_timer(call->plugin->all->env, &call->deadline, ns, call_on_deadline, call);
}

void call_drop(struct plugin_pending_call *call)
{
    call->canceled = true;
    if (!call->sent)
        call_finish(call, NULL, NULL, 0);
}

void call_handle_response(struct plugin *plugin, const struct pw_header *header,
                          const uint8_t *body)
{
    struct nm_arena *arena;
    struct nm_error error = { 0 };
    struct pw_error *m;
    struct plugin_pending_call *call = NULL;

    NM_LIST_EACH (it, &plugin->calls) {
        struct plugin_pending_call *x =
            NM_CONTAINER(it, struct plugin_pending_call, item);
        if (x->id == header->id && x->sent) {
            call = x;
            break;
        }
    }
    if (!call)
        return;
    if (header->type == PW_OUTPUT) {
        if (call->output && header->length && !call->canceled)
            call->output(body[0], body + 1, header->length - 1, call->arg);
        return;
    }
    if (header->type == PW_REPLY) {
        call_finish(call, NULL, body, header->length);
        return;
    }
    arena = nm_arena_new();
    if (PW_DECODE(pw_error, body, header->length, arena, &m, NM_UNREAD) == 0) {
        nm_fail(&error, m->code < 0 && m->code > -8192 ? (int)m->code : -EIO, "%s",
                m->what);
        snprintf(error.where, sizeof error.where, "%s", m->where);
    } else {
        nm_fail(&error, -EBADMSG, "plugin '%s' returned an invalid response",
                plugin->name);
    }
    nm_arena_unref(arena);
    call_finish(call, &error, NULL, 0);
}

/* Lets a call wait for the next worker. Returns false if it must fail instead. */
static bool call_wait_for_next_worker(struct plugin_pending_call *call)
{
    if (call->canceled || call->timed_out || !call->may_repeat ||
        ++call->lost >= CALL_TRIES)
        return false;
    call->sent = false;
    env_timer(call->plugin->all->env, &call->deadline, call_get_worker_wait(call),
              call_on_deadline, call);
    return true;
}

void calls_fail(struct plugin *plugin, bool all, int code, const char *reason)
{
    struct nm_list take;

    nm_list_init(&take);
    NM_LIST_EACH_SAFE (it, &plugin->calls) {
        struct plugin_pending_call *call =
            NM_CONTAINER(it, struct plugin_pending_call, item);

        if (!all && (!call->sent || call_wait_for_next_worker(call)))
            continue;
        nm_list_del(it);
        nm_list_add(&take, it);
    }
    /* a callback can make new calls, which are not in `take` */
    while (!nm_list_empty(&take))
        call_fail(NM_CONTAINER(take.next, struct plugin_pending_call, item), code,
                  reason);
}

void calls_send_waiting(struct plugin *plugin)
{
    NM_LIST_EACH_SAFE (it, &plugin->calls) {
        struct plugin_pending_call *call =
            NM_CONTAINER(it, struct plugin_pending_call, item);
        if (!call->sent)
            call_send(call);
    }
}
