/* SPDX-License-Identifier: Apache-2.0 */
/* logs-syslog: sends log lines of tasks to a syslog server, or to the one of this
 * machine.
 *
 *   tcp, udp   RFC 5424; over TCP with the length before each message (RFC 6587, 3.4.1)
 *   tls        the same as over TCP (RFC 5425)
 *   unix       as the C library writes to /dev/log, which journald supports, too
 *
 * The protocol has no acknowledgments: lines that a server has received but not written
 * when it stops are lost.
 *
 * No message exceeds max_bytes. Rsyslog takes the bytes after its limit, 8096 by default,
 * for a new message, whose header the task would choose. */
#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>

#include "common/net/channel.h"
#include "common/text/log_words.h"

#define TIMEOUT_S 10 /* timeout in seconds */
#define HEADER 1024
#define HEADER_FIXED_BYTES 48 /* priority, time, delimiters and the final newline */
#define TEXT_BYTES_MIN 64     /* space that each header leaves in a message */

struct syslog_settings {
    const char *address, *facility, *tag;
    int64_t max_bytes;
    struct channel_tls tls;
};
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct syslog_settings, address, .dflt = "\"unix:///dev/log\"",
                .doc = "Address of the server: tls://HOST:PORT, tcp://HOST:PORT, "
                       "udp://HOST:PORT, or a socket of the node."),
    NOMAD_FIELD(struct syslog_settings, facility, .dflt = "\"user\"",
                .doc = "Facility: user, daemon, or local0 to local7."),
    NOMAD_FIELD(struct syslog_settings, tag, .dflt = "\"{job}.{task}\"",
                .doc = "Program name. It can contain values of the task: {namespace}, "
                       "{group}, {alloc_id}, {meta.KEY}."),
    NOMAD_FIELD(struct syslog_settings, max_bytes, .dflt = "8000",
                .doc = "Largest size of a message with its header, 480 to 60000. Longer "
                       "lines are split. Keep it below the limit of the server."),
    CHANNEL_TLS_FIELDS(struct syslog_settings, tls),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct syslog_settings, settings_rows);

struct syslog_sink {
    pthread_mutex_t lock;
    struct net_channel to;
    int facility;
};

static int facility_find(const char *name)
{
    int n;

    if (!strcmp(name, "user"))
        return 1;
    if (!strcmp(name, "daemon"))
        return 3;
    if (strlen(name) == 6 && sscanf(name, "local%1d", &n) == 1 && n < 8)
        return 16 + n;
    return -1;
}

static void syslog_fini(struct nomad_instance *in)
{
    struct syslog_sink *sink = in->state;

    channel_close(&sink->to);
    pthread_mutex_destroy(&sink->lock);
}

/* ---- headers ----------------------------------------------------------------------- */
/* Copies at most max characters of a header field, excluding spaces and all characters
 * that are not printable ASCII. An empty field becomes "-". */
static void field_format(char *to, const char *text, size_t length, size_t max)
{
    size_t k = 0;

    for (size_t i = 0; i < length && k < max; i++)
        to[k++] = text[i] > 32 && text[i] < 127 ? text[i] : '_';
    if (!k)
        to[k++] = '-';
    to[k] = '\0';
}

static void tag_format(const char *pattern, const struct nomad_log_source *from, char *to)
{
    char text[512], name[128];
    size_t n = 0;

    for (const char *p = pattern; *p && n + 1 < sizeof text;) {
        const char *end = *p == '{' ? strchr(p, '}') : NULL, *fact = NULL;

        if (end && (size_t)(end - p) < sizeof name) {
            snprintf(name, sizeof name, "%.*s", (int)(end - p - 1), p + 1);
            fact = log_fact(from, name);
        }
        if (!fact) {
            text[n++] = *p++;
            continue;
        }
        /* These characters end the program name, which a job could then choose. */
        for (; *fact && n + 1 < sizeof text; fact++)
            text[n++] = strchr("[]:/", *fact) ? '_' : *fact;
        p = end + 1;
    }
    field_format(to, text, n, 48);
}

/* Checks that every {word} of the pattern is known. */
static int tag_check(struct nomad_instance *in, const char *pattern)
{
    const struct nomad_log_source none = { .size = sizeof none };
    char name[128];

    for (const char *p = strchr(pattern, '{'); p; p = strchr(p + 1, '{')) {
        const char *end = strchr(p, '}');

        snprintf(name, sizeof name, "%.*s", end ? (int)(end - p - 1) : 0, p + 1);
        if (end && !log_fact(&none, name))
            return nomad_fail(in, -EINVAL,
                              "tag: the placeholder '%s' does not exist; write "
                              "namespace, job, group, task, alloc_id, alloc_name, node, "
                              "node_id, datacenter, region or meta.KEY",
                              name);
    }
    return 0;
}

/* Appends a quoted value (RFC 5424, 6.3.3). Shortens or omits it if it does not fit. */
static size_t header_add_value(char *to, size_t n, size_t size, const char *name,
                               const char *value)
{
    if (!*value || n + strlen(name) + 8 > size)
        return n;
    n += (size_t)snprintf(to + n, size - n, " %s=\"", name);
    for (; *value && n + 4 < size; value++) {
        if (strchr("\"\\]", *value))
            to[n++] = '\\';
        /* A relay that forwards lines would begin another message after a newline. */
        to[n++] = (unsigned char)*value < ' ' ? '_' : *value;
    }
    to[n++] = '"';
    to[n] = '\0';
    return n;
}

static int syslog_init(struct nomad_instance *in)
{
    const struct syslog_settings *settings = in->config;
    struct syslog_sink *sink = in->state;
    int r = channel_check(in, settings->address, &settings->tls);

    if (r == 0)
        r = tag_check(in, settings->tag);
    if (r < 0)
        return r;
    sink->to.fd = -1;
    sink->facility = facility_find(settings->facility);
    if (sink->facility < 0)
        return nomad_fail(in, -EINVAL,
                          "facility must be user, daemon or local0 to local7, not '%s'",
                          settings->facility);
    if (settings->max_bytes < 480 || settings->max_bytes > 60000)
        return nomad_fail(in, -EINVAL, "max_bytes must be from 480 to 60000, not %lld",
                          (long long)settings->max_bytes);
    return pthread_mutex_init(&sink->lock, NULL) ? -ENOMEM : 0;
}

struct syslog_headers {
    char tag[64], host[256], alloc[16];
    char data[HEADER]; /* structured data */
    size_t text_max;   /* bytes of a line that fit into one message */
    bool local;
};

static void headers_format(const struct syslog_settings *settings,
                           const struct nomad_log_source *from,
                           struct syslog_headers *headers)
{
    static const char *const names[] = { "namespace", "job",        "group", "task",
                                         "alloc_id",  "datacenter", NULL };
    size_t n, space, data_max;

    tag_format(settings->tag, from, headers->tag);
    field_format(headers->host, from->node_name, strlen(from->node_name), 255);
    field_format(headers->alloc, from->alloc_id, strlen(from->alloc_id), 8);
    headers->local = !strncmp(settings->address, "unix:", 5);
    space = (size_t)settings->max_bytes - HEADER_FIXED_BYTES - strlen(headers->host) -
            strlen(headers->tag) - strlen(headers->alloc);
    data_max = space - TEXT_BYTES_MIN;
    if (data_max > sizeof headers->data)
        data_max = sizeof headers->data;
    n = (size_t)snprintf(headers->data, sizeof headers->data, "[nomad@32473");
    for (const char *const *f = names; *f; f++)
        n = header_add_value(headers->data, n, data_max - 2, *f, log_fact(from, *f));
    headers->data[n++] = ']';
    headers->data[n] = '\0';
    headers->text_max = headers->local ? space : space - n;
}

static int header_format(char *to, size_t size, const struct syslog_headers *headers,
                         int priority, int64_t at_ns)
{
    time_t at = at_ns / 1000000000;
    struct tm tm;
    char day[64];

    if (headers->local) {
        static const char months[] = "JanFebMarAprMayJunJulAugSepOctNovDec";

        localtime_r(&at, &tm);
        return snprintf(to, size, "<%d>%.3s %2d %02d:%02d:%02d %s[%s]: ", priority,
                        months + 3 * tm.tm_mon, tm.tm_mday, tm.tm_hour, tm.tm_min,
                        tm.tm_sec, headers->tag, headers->alloc);
    }
    gmtime_r(&at, &tm);
    strftime(day, sizeof day, "%Y-%m-%dT%H:%M:%S", &tm);
    return snprintf(to, size, "<%d>1 %s.%06lldZ %s %s %s - %s ", priority, day,
                    (long long)(at_ns % 1000000000 / 1000), headers->host, headers->tag,
                    headers->alloc, headers->data);
}

/* ---- requests ---------------------------------------------------------------------- */
static int sink_send_piece(struct syslog_sink *sink, const struct syslog_headers *headers,
                           const struct nomad_log_line *line, const char *text,
                           size_t length)
{
    int severity = line->stream == NOMAD_STDERR ? 3 : 6;
    char head[2 * HEADER], count[32], *all;
    int a = header_format(head, sizeof head, headers, sink->facility * 8 + severity,
                          line->at_ns),
        c = 0, r;

    if (!headers->local && sink->to.type == SOCK_STREAM)
        c = snprintf(count, sizeof count, "%zu ", (size_t)a + length);
    all = malloc((size_t)c + (size_t)a + length + 1);
    if (!all)
        return -ENOMEM;
    memcpy(all, count, (size_t)c);
    memcpy(all + c, head, (size_t)a);
    memcpy(all + c + a, text, length);
    /* After a null character, a task could begin a message with a header of its own. */
    for (size_t i = 0; headers->local && i < length; i++)
        if (!text[i])
            all[c + a + i] = ' ';
    all[c + a + (int)length] = '\n'; /* separates messages on a local stream */
    r = channel_send(&sink->to, all,
                     (size_t)(c + a) + length +
                         (headers->local && sink->to.type == SOCK_STREAM));
    free(all);
    return r;
}

static int sink_send_line(struct syslog_sink *sink, const struct syslog_headers *headers,
                          const struct nomad_log_line *line)
{
    size_t at = 0, n;
    int r;

    do {
        n = log_piece_length(line->text + at, line->n - at, headers->text_max);
        r = sink_send_piece(sink, headers, line, line->text + at, n);
        at += n;
    } while (r == 0 && at < line->n);
    return r;
}

static int sink_send_all(struct nomad_instance *in, const struct nomad_log_batch *batch)
{
    const struct syslog_settings *settings = in->config;
    struct syslog_sink *sink = in->state;
    struct syslog_headers headers;
    int r;

    headers_format(settings, batch->source, &headers);
    if (sink->to.fd < 0 &&
        channel_open(in, settings->address, &settings->tls, TIMEOUT_S, &sink->to) < 0)
        return -EAGAIN;
    for (uint32_t i = 0; i < batch->n; i++) {
        const struct nomad_log_line *line =
            (const void *)((const char *)batch->v + (size_t)i * batch->v->size);

        r = sink_send_line(sink, &headers, line);
        if (r == -EMSGSIZE) {
            batch->refused(batch->ref, i,
                           "the line is too long for a datagram: reduce max_bytes");
        } else if (r < 0) {
            channel_close(&sink->to);
            return nomad_fail(in, -EAGAIN, "%s: %s", settings->address, strerror(-r));
        }
    }
    return 0;
}

static int sink_send_batch(struct nomad_instance *in, const struct nomad_log_batch *batch,
                           nomad_duration *ret_after)
{
    struct syslog_sink *sink = in->state;
    int r;

    (void)ret_after;
    if (channel_lock(in, &sink->lock) < 0)
        return -EAGAIN;
    r = sink_send_all(in, batch);
    pthread_mutex_unlock(&sink->lock);
    return r;
}

static const struct nomad_logs logs = { .size = sizeof logs, .send = sink_send_batch };
NOMAD_PLUGIN(LOGS, "syslog", "1.0.0", &logs, .config = &settings_schema,
             .state_size = sizeof(struct syslog_sink), .init = syslog_init,
             .fini = syslog_fini);
