/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the log of the process, with one complete line for each event.
 *
 * Text format (that of hclog, which existing tools parse):
 *
 *   2026-01-02T15:04:05.000Z [INFO]  client: task started: alloc_id=.. task=web
 *
 * JSON format: {"@level":"info","@message":..,"@module":"client","@timestamp":..,k:v}
 *
 * Any thread may log. One mutex protects the file and the sinks. */
#include "base/logging/log.h"
#include "base/base.h"
#include "base/clock.h"

#include <fcntl.h>
#include <pthread.h>
#include <strings.h>
#include <sys/stat.h>
#include <unistd.h>

static const char *const level_names[] = { "trace", "debug", "info", "warn", "error" };
static const char *const level_tags[] = { "[TRACE]", "[DEBUG]", "[INFO] ", "[WARN] ",
                                          "[ERROR]" };

struct sink {
    struct nm_list item;
    enum nm_log_level level;
    bool json;
    nm_log_sink *fn;
    void *arg;
};

static struct {
    pthread_mutex_t lock;
    struct nm_log_options o;
    char path[4096];
    int fd;
    uint64_t size;
    int64_t opened_ns;
    struct nm_list sinks;
} log_state = { .lock = PTHREAD_MUTEX_INITIALIZER, .o.level = NM_LOG_INFO, .fd = 2 };

int nm_log_level_parse(const char *s, enum nm_log_level *ret)
{
    for (size_t i = 0; i < NM_COUNT(level_names); i++)
        if (!strcasecmp(s, level_names[i]) ||
            (i == NM_LOG_WARN && !strcasecmp(s, "warning")) ||
            (i == NM_LOG_ERROR && !strcasecmp(s, "err"))) {
            *ret = (enum nm_log_level)i;
            return 0;
        }
    return -EINVAL;
}

static int log_open_file(void)
{
    struct stat st;
    int fd = open(log_state.path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0640);

    if (fd < 0)
        return -errno;
    if (log_state.fd > 2)
        close(log_state.fd);
    log_state.fd = fd;
    log_state.size = fstat(fd, &st) == 0 ? (uint64_t)st.st_size : 0;
    log_state.opened_ns = nm_now_ns();
    return 0;
}

int nm_log_open(const struct nm_log_options *o)
{
    int r = 0;

    pthread_mutex_lock(&log_state.lock);
    log_state.o = *o;
    log_state.o.file = NULL;
    if (o->file && *o->file) {
        struct stat st;
        bool dir = nm_has_suffix(o->file, "/") ||
                   (stat(o->file, &st) == 0 && S_ISDIR(st.st_mode));

        snprintf(log_state.path, sizeof log_state.path, "%s%s%s", o->file,
                 dir && !nm_has_suffix(o->file, "/") ? "/" : "", dir ? "nomad.log" : "");
        r = log_open_file();
    }
    pthread_mutex_unlock(&log_state.lock);
    return r;
}

void nm_log_close(void)
{
    pthread_mutex_lock(&log_state.lock);
    if (log_state.fd > 2)
        close(log_state.fd);
    log_state.fd = 2;
    log_state.path[0] = '\0';
    pthread_mutex_unlock(&log_state.lock);
}

void nm_log_reopen(void)
{
    pthread_mutex_lock(&log_state.lock);
    if (log_state.path[0])
        log_open_file();
    pthread_mutex_unlock(&log_state.lock);
}

void nm_log_set_level(enum nm_log_level level)
{
    __atomic_store_n(&log_state.o.level, level, __ATOMIC_RELAXED);
}

enum nm_log_level nm_log_get_level(void)
{
    return __atomic_load_n(&log_state.o.level, __ATOMIC_RELAXED);
}

static void log_rotated_name(char ret[4120], int number)
{
    if (number)
        snprintf(ret, 4120, "%s.%d", log_state.path, number);
    else
        snprintf(ret, 4120, "%s", log_state.path);
}

/* Renames nomad.log to nomad.log.1, nomad.log.1 to nomad.log.2, and so on. Deletes the
 * oldest file beyond the limit. */
static void log_rotate_files(void)
{
    int max = log_state.o.rotate_max_files, count = 0;
    char from[4120], to[4120];

    for (log_rotated_name(to, 1); access(to, F_OK) == 0; log_rotated_name(to, count + 1))
        count++;
    if (max < 0)
        unlink(log_state.path);
    for (; max > 0 && count >= max; count--) {
        log_rotated_name(to, count);
        unlink(to);
    }
    for (int i = count; max >= 0 && i >= 0; i--) {
        log_rotated_name(from, i);
        log_rotated_name(to, i + 1);
        rename(from, to);
    }
    log_open_file();
}

static void log_write_line(const char *p, size_t n)
{
    const struct nm_log_options *o = &log_state.o;

    if (log_state.path[0] &&
        ((o->rotate_bytes && log_state.size + n > o->rotate_bytes && log_state.size) ||
         (o->rotate_ns && nm_now_ns() - log_state.opened_ns > o->rotate_ns)))
        log_rotate_files();
    log_state.size += n;
    while (n) {
        ssize_t r = write(log_state.fd, p, n);
        if (r < 0 && errno == EINTR)
            continue;
        if (r <= 0)
            return; /* a log that cannot be written must not stop the agent */
        p += r;
        n -= (size_t)r;
    }
}

/* ---- formats ----------------------------------------------------------------------- */
/* Returns the length of the control character at p, or 0 if p is another character.
 * Control characters are escaped, because a name in the log must not control the reader's
 * terminal. U+0080 to U+009F take two bytes. */
static size_t log_control_char_size(const unsigned char *p)
{
    if (*p < 0x20 || *p == 0x7f)
        return 1;
    return *p == 0xc2 && p[1] >= 0x80 && p[1] < 0xa0 ? 2 : 0;
}

static bool log_value_is_plain(const char *s)
{
    for (const unsigned char *p = (const unsigned char *)s; *p; p++)
        if (log_control_char_size(p) || strchr(" \"=", *p))
            return false;
    return *s;
}

static void log_put_escaped(struct nm_buf *b, const char *s, bool quoted)
{
    for (const unsigned char *p = (const unsigned char *)s; *p; p++) {
        size_t n = log_control_char_size(p);

        if (quoted && (*p == '"' || *p == '\\'))
            nm_buf_printf(b, "\\%c", *p);
        else if (n)
            nm_buf_printf(b, "\\u%04x", p[n - 1]);
        else
            nm_buf_putc(b, *p);
        p += n ? n - 1 : 0;
    }
}

static void log_put_quoted(struct nm_buf *b, const char *s)
{
    nm_buf_putc(b, '"');
    log_put_escaped(b, s, true);
    nm_buf_putc(b, '"');
}

static void log_put_value(struct nm_buf *b, const char *s)
{
    if (log_value_is_plain(s)) {
        nm_buf_puts(b, s);
        return;
    }
    log_put_quoted(b, s);
}

struct line {
    enum nm_log_level level;
    const char *file, *name, *message;
    int number;
    char stamp[48];
};

static void log_format_line(struct nm_buf *b, const struct line *l, bool json,
                            bool location, va_list ap)
{
    const char *k, *v;

    if (json) {
        nm_buf_printf(b, "{\"@level\":\"%s\",\"@message\":", level_names[l->level]);
        log_put_quoted(b, l->message);
        nm_buf_puts(b, ",\"@module\":");
        log_put_quoted(b, l->name);
        nm_buf_printf(b, ",\"@timestamp\":\"%s\"", l->stamp);
    } else {
        nm_buf_printf(b, "%s %s %s: ", l->stamp, level_tags[l->level], l->name);
        if (location)
            nm_buf_printf(b, "%s:%d: ", l->file, l->number);
        /* escaped as well: some messages come from plugins */
        log_put_escaped(b, l->message, false);
    }
    for (bool first = true; (k = va_arg(ap, const char *)); first = false) {
        v = nm_s(va_arg(ap, const char *));
        if (json) {
            nm_buf_putc(b, ',');
            log_put_quoted(b, k);
            nm_buf_putc(b, ':');
            log_put_quoted(b, v);
        } else {
            nm_buf_printf(b, "%s %s=", first ? ":" : "", k);
            log_put_value(b, v);
        }
    }
    nm_buf_puts(b, json ? "}\n" : "\n");
}

void nm_log(enum nm_log_level level, const char *file, int line, const char *name,
            const char *message, ...)
{
    struct line l = { level, file, name, message, line, "" };
    struct nm_time now;
    bool sinks;
    va_list ap;

    sinks = __atomic_load_n(&log_state.sinks.next, __ATOMIC_RELAXED) != NULL;
    if (level < nm_log_get_level() && !sinks)
        return;
    now = nm_time_from_ns(nm_now_ns());
    {
        struct nm_civil c = nm_civil_from_unix(now.sec);
        snprintf(l.stamp, sizeof l.stamp, "%04d-%02d-%02dT%02d:%02d:%02d.%03dZ", c.year,
                 c.month, c.day, c.hour, c.minute, c.second, (int)(now.nsec / 1000000));
    }
    pthread_mutex_lock(&log_state.lock);
    if (level >= log_state.o.level) {
        struct nm_buf b = { 0 };
        va_start(ap, message);
        log_format_line(&b, &l, log_state.o.json, log_state.o.location, ap);
        va_end(ap);
        log_write_line((const char *)b.p, b.n);
        nm_buf_done(&b);
    }
    if (log_state.sinks.next)
        NM_LIST_EACH(it, &log_state.sinks)
        {
            struct sink *s = NM_CONTAINER(it, struct sink, item);
            struct nm_buf b = { 0 };
            if (level < s->level)
                continue;
            va_start(ap, message);
            log_format_line(&b, &l, s->json, log_state.o.location, ap);
            va_end(ap);
            s->fn(level, nm_buf_cstr(&b), s->json, s->arg);
            nm_buf_done(&b);
        }
    pthread_mutex_unlock(&log_state.lock);
}

void *nm_log_sink_add(enum nm_log_level level, bool json, nm_log_sink *fn, void *arg)
{
    struct sink *s = nm_alloc(sizeof *s);

    *s = (struct sink){ .level = level, .json = json, .fn = fn, .arg = arg };
    pthread_mutex_lock(&log_state.lock);
    if (!log_state.sinks.next)
        nm_list_init(&log_state.sinks);
    nm_list_add(&log_state.sinks, &s->item);
    pthread_mutex_unlock(&log_state.lock);
    return s;
}

void nm_log_sink_del(void *handle)
{
    struct sink *s = handle;

    pthread_mutex_lock(&log_state.lock);
    nm_list_del(&s->item);
    if (nm_list_empty(&log_state.sinks))
        log_state.sinks.next = NULL;
    pthread_mutex_unlock(&log_state.lock);
    free(s);
}

const char *nm_log_i64(struct nm_log_num *n, int64_t v)
{
    snprintf(n->text, sizeof n->text, "%lld", (long long)v);
    return n->text;
}
