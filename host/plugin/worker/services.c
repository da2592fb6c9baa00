/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the services that all plugins can call (struct nomad_host), in the worker
 * process. Requests to the agent use the worker's socket. */
#include <fcntl.h>
#include <stdarg.h>
#include <time.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/text/url.h"
#include "plugin/worker/worker.h"

/* ---- reason and deadline of each thread's current call ---------------------------- */
/* Jobs can read it, so it never has the password of a URL in the settings. */
static thread_local char reason[1024];
static thread_local int64_t until_ns;

void thread_set_deadline(int64_t ns)
{
    until_ns = ns;
}

int64_t thread_get_deadline(void)
{
    return until_ns;
}

void reason_clear(void)
{
    reason[0] = '\0';
}

int reason_set(int code, const char *what)
{
    snprintf(reason, sizeof reason, "%s", nm_s(what));
    nm_url_hide_users(reason, sizeof reason);
    return code;
}

const char *reason_get(void)
{
    return reason;
}

static int service_fail(const void *ref, int code, const char *fmt, ...)
{
    va_list ap;

    (void)ref;
    va_start(ap, fmt);
    vsnprintf(reason, sizeof reason, fmt, ap);
    va_end(ap);
    nm_url_hide_users(reason, sizeof reason);
    return code;
}

/* ---- owner of a ref ---------------------------------------------------------------- */
struct worker *worker_of_instance(const struct nomad_instance *in)
{
    return NM_CONTAINER(in, struct worker, instance);
}

struct worker *worker_of_task(const struct nomad_task *task)
{
    return NM_CONTAINER(task, struct worker_task, t)->worker;
}

static const struct nomad_task *ref_get_task(const void *ref)
{
    const struct nomad_task *task = ref; /* both structs begin with size and ref */

    return task->ref == NOMAD_REF_TASK ? task : NULL;
}

struct worker *worker_of(const void *ref)
{
    return ref_get_task(ref) ? worker_of_task(ref) : worker_of_instance(ref);
}

/* ---- log lines --------------------------------------------------------------------- */
#define LINES_AT_ONCE 1000
#define LINES_PER_S 100

/* Delays a thread that writes too many lines. Otherwise the agent's log would fill the
 * disk, and the events of a task would keep the client and the servers busy. */
void services_limit_rate(struct worker *worker)
{
    static const int64_t step = NM_SECOND / LINES_PER_S;
    /* Monotonic times. Each line advances `paid`, and the thread sleeps while `paid` is
     * in the future. `told` is when the thread was last delayed. */
    static thread_local int64_t paid, told;
    int64_t now = nm_mono_ns(), ahead;
    struct pw_line line = { .task = "",
                            .severity = NOMAD_WARN,
                            .text =
                                "the plugin writes too many log lines and is throttled" };

    paid = NM_MAX(paid, now - LINES_AT_ONCE * step) + step;
    ahead = paid - now;
    if (ahead <= 0)
        return;
    if (!told || now - told > NM_MINUTE)
        worker_send(worker, PW_LOG, 0, &pw_line_schema, &line);
    told = now;
    nanosleep(&(struct timespec){ ahead / NM_SECOND, ahead % NM_SECOND }, NULL);
}

static void service_log(const void *ref, int severity, const char *fmt, ...)
{
    char text[2048];
    struct pw_line line = { .task = "", .text = text, .severity = severity };
    va_list ap;

    va_start(ap, fmt);
    vsnprintf(text, sizeof text, fmt, ap);
    va_end(ap);
    nm_url_hide_users(text, sizeof text);
    if (ref_get_task(ref))
        line.task = ref_get_task(ref)->id;
    services_limit_rate(worker_of(ref));
    worker_send(worker_of(ref), PW_LOG, 0, &pw_line_schema, &line);
}

static void service_changed(struct nomad_instance *in)
{
    services_limit_rate(worker_of_instance(in));
    worker_send(worker_of_instance(in), PW_CHANGED, 0, NULL, NULL);
}

/* ---- secrets ----------------------------------------------------------------------- */
struct nomad_secret {
    size_t n;
    char p[];
};

static struct nomad_secret *service_secret(const void *data, size_t size)
{
    struct nomad_secret *secret;

    if (!size)
        return NULL;
    secret = nm_alloc(sizeof *secret + size + 1);
    secret->n = size;
    memcpy(secret->p, data, size);
    return secret;
}

static const char *service_reveal(const struct nomad_secret *secret, size_t *ret_n)
{
    if (ret_n)
        *ret_n = secret ? secret->n : 0;
    return secret ? secret->p : "";
}

static void service_secret_free(struct nomad_secret *secret)
{
    if (secret)
        explicit_bzero(secret, sizeof *secret + secret->n);
    free(secret);
}

void services_fill(struct nomad_host *host)
{
    *host = (struct nomad_host){
        .size = sizeof *host,
        .abi_minor = NOMAD_ABI_MINOR,
        .fail = service_fail,
        .log = service_log,
        .timer = service_timer,
        .timer_stop = service_timer_stop,
        .changed = service_changed,
        .http = service_http,
        .http_free = service_http_free,
        .secret = service_secret,
        .reveal = service_reveal,
        .secret_free = service_secret_free,
    };
}
