/* SPDX-License-Identifier: Apache-2.0 */
/* Copies the stderr of a plugin (assertions, sanitizers, libraries) to the agent's log,
 * and keeps the last line to explain why the worker exited.
 *
 * After a burst of LINES_AT_ONCE lines, reading is limited to LINES_PER_S. If the plugin
 * writes faster, the pipe fills and slows the plugin down. */
#include <fcntl.h>
#include <unistd.h>

#include "base/logging/log.h"
#include "plugin/internal.h"

#define LINE_MAX_BYTES 1000
#define LINES_AT_ONCE 1000
#define LINES_PER_S 100

struct stderr_reader {
    struct plugins *all;
    char *name; /* "plugin.<name>" */
    int fd;
    struct net_watch *watch;
    struct nm_timer again;
    /* Rate limit: each line advances this monotonic time. Reading pauses while it is in
     * the future. */
    int64_t paid_ns;
    char line[LINE_MAX_BYTES + 1], last[LINE_MAX_BYTES + 1];
    size_t n;
};

static void stderr_reader_on_readable(void *arg);

static void stderr_reader_end_line(struct stderr_reader *w)
{
    int64_t now = env_mono(w->all->env), step = NM_SECOND / LINES_PER_S;

    w->line[w->n] = 0;
    if (w->n) {
        memcpy(w->last, w->line, w->n + 1);
        nm_log(NM_LOG_WARN, __FILE__, __LINE__, w->name, w->line, NULL);
        w->paid_ns = NM_MAX(w->paid_ns, now - LINES_AT_ONCE * step) + step;
    }
    w->n = 0;
}

static void stderr_reader_add_bytes(struct stderr_reader *w, const char *p, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        if (p[i] == '\n' || w->n == LINE_MAX_BYTES)
            stderr_reader_end_line(w);
        if (p[i] != '\n')
            w->line[w->n++] = p[i];
    }
}

static void stderr_reader_resume(void *arg)
{
    struct stderr_reader *w = arg;

    w->watch = net_watch(w->all->loop, w->fd, stderr_reader_on_readable, w);
}

static void stderr_reader_on_readable(void *arg)
{
    struct stderr_reader *w = arg;
    char buf[4096];
    ssize_t n = read(w->fd, buf, sizeof buf);
    int64_t ahead;

    if (n < 0 && (errno == EAGAIN || errno == EINTR))
        return;
    if (n > 0)
        stderr_reader_add_bytes(w, buf, (size_t)n);
    ahead = w->paid_ns - env_mono(w->all->env);
    if (n > 0 && ahead <= 0)
        return;
    net_watch_stop(nm_take(&w->watch));
    if (n > 0)
        env_timer(w->all->env, &w->again, ahead, stderr_reader_resume, w);
}

struct stderr_reader *stderr_reader_new(struct plugins *all, const char *name,
                                        int *ret_write)
{
    struct stderr_reader *w;
    int ends[2];

    *ret_write = -1;
    if (pipe2(ends, O_CLOEXEC) < 0)
        return NULL; /* the plugin then writes to the agent's stderr */
    (void)fcntl(ends[0], F_SETFL, O_NONBLOCK);
    w = nm_alloc(sizeof *w);
    w->all = all;
    w->name = nm_asprintf("plugin.%s", name);
    w->fd = ends[0];
    stderr_reader_resume(w);
    *ret_write = ends[1];
    return w;
}

const char *stderr_reader_last_line(struct stderr_reader *w)
{
    char buf[4096];
    ssize_t n;

    for (int i = 0; w && i < 64 && (n = read(w->fd, buf, sizeof buf)) > 0; i++)
        stderr_reader_add_bytes(w, buf, (size_t)n);
    if (w)
        stderr_reader_end_line(w);
    return w ? w->last : "";
}

void stderr_reader_free(struct stderr_reader *w)
{
    if (!w)
        return;
    env_timer_cancel(w->all->env, &w->again);
    net_watch_stop(w->watch);
    close(w->fd);
    free(w->name);
    free(w);
}
