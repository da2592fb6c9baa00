/* SPDX-License-Identifier: Apache-2.0 */
/* metrics-statsd: sends metrics of each interval to StatsD servers.
 *
 *   push -> for each address: lines -> packets below the network's MTU -> UDP or TCP
 *
 * The host's counters are totals since the agent started, but StatsD needs increments.
 * Therefore the last sum of each counter is kept. */
#include <errno.h>
#include <math.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <unistd.h>

#include "common/net/dial.h"
#include "nomad/metrics.h"

#define PACKET 1400
#define LINE 1024
/* Servers take the text after '#', ',' or ';', or in brackets, for tags. Without it, the
 * name can be that of another job's metric. */
#define NAME_SEPARATORS ": |#,;[]"

struct statsd_settings {
    const char *address, *datadog_address, *statsite_address;
    nomad_strings datadog_tags;
};
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct statsd_settings, address,
                .doc = "Address of a StatsD server, HOST:PORT (UDP)."),
    NOMAD_FIELD(struct statsd_settings, datadog_address,
                .doc = "Address of a DogStatsD server, HOST:PORT (UDP)."),
    NOMAD_FIELD(struct statsd_settings, datadog_tags,
                .doc = "Tags of all metrics for the DogStatsD server."),
    NOMAD_FIELD(struct statsd_settings, statsite_address,
                .doc = "Address of a statsite server, HOST:PORT (TCP)."),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct statsd_settings, settings_rows);

struct statsd_target {
    const char *address;
    int type; /* SOCK_DGRAM or SOCK_STREAM */
    int tags; /* labels are sent as tags, not as parts of the name */
    int fd;
    int logged; /* an error of the connection was logged */
};
struct statsd_counter {
    char *key;
    double sum;
};
struct statsd_sender {
    struct statsd_target targets[3];
    struct statsd_counter *last; /* sorted by key */
    size_t last_n;
};

/* ---- sending ----------------------------------------------------------------------- */
/* Sends a packet. Packets that cannot be sent are dropped, as usual for StatsD. */
static void target_send_packet(struct nomad_instance *in, struct statsd_target *target,
                               const char *text, size_t length)
{
    if (!length)
        return;
    if (target->fd < 0)
        target->fd = dial_connect(target->address, target->type, 2);
    if (target->fd >= 0 && send(target->fd, text, length, MSG_NOSIGNAL) >= 0) {
        target->logged = 0;
        return;
    }
    if (target->fd >= 0 && target->type == SOCK_STREAM) {
        close(target->fd);
        target->fd = -1;
    }
    if (!target->logged)
        nomad_warn(in, "cannot send metrics to %s: %s", target->address,
                   strerror(target->fd < -1 ? -target->fd : errno));
    target->logged = 1;
    if (target->fd < 0)
        target->fd = -1;
}

/* ---- text -------------------------------------------------------------------------- */
/* Appends text to a name. The characters in `invalid` become '_', and so do all control
 * characters unless `invalid` is empty: ':', '|', '#', ',' and space are separators in a
 * line, and a line end would start another metric. */
static size_t name_append_part(char *to, size_t at, const char *text, const char *invalid)
{
    for (; *text && at + 1 < LINE; text++)
        to[at++] = strchr(invalid, *text) || (*invalid && (unsigned char)*text < ' ')
                       ? '_'
                       : *text;
    to[at] = '\0';
    return at;
}

static void metric_name_format(char *to, const struct nomad_metric *metric, int labels)
{
    size_t at = name_append_part(to, 0, metric->name, NAME_SEPARATORS);

    for (uint32_t i = 0; labels && i < metric->labels.n; i++) {
        at = name_append_part(to, at, ".", "");
        at = name_append_part(to, at, metric->labels.v[i], NAME_SEPARATORS);
    }
}

static size_t line_add_tags(char *to, size_t at, const struct nomad_metric *metric,
                            const nomad_strings *own)
{
    const char *before = "|#";

    for (uint32_t i = 0; i < own->n; i++, before = ",") {
        at = name_append_part(to, at, before, "");
        at = name_append_part(to, at, own->v[i], "|,");
    }
    for (uint32_t i = 0; i < metric->labels.n; i++, before = ",") {
        at = name_append_part(to, at, before, "");
        at = name_append_part(to, at, metric->labels.k[i], ":|,");
        at = name_append_part(to, at, ":", "");
        at = name_append_part(to, at, metric->labels.v[i], "|,");
    }
    return at;
}

/* Formats a metric. Returns 0 if there is nothing to send. */
static size_t line_format(char *to, const struct statsd_target *target,
                          const struct nomad_metric *metric, double grown,
                          const nomad_strings *tags)
{
    char name[LINE], value[96];
    size_t at;

    metric_name_format(name, metric, !target->tags);
    if (metric->type == NOMAD_GAUGE)
        snprintf(value, sizeof value, ":%f|g", metric->value);
    else if (metric->type == NOMAD_COUNTER && grown != 0)
        snprintf(value, sizeof value, ":%f|c", grown);
    else if (metric->type == NOMAD_SAMPLE && metric->count == 1)
        snprintf(value, sizeof value, ":%f|ms", metric->sum);
    else if (metric->type == NOMAD_SAMPLE && metric->count)
        snprintf(value, sizeof value, ":%f|ms|@%g", metric->sum / (double)metric->count,
                 1 / (double)metric->count);
    else
        return 0;
    at = name_append_part(to, 0, name, "");
    at = name_append_part(to, at, value, "");
    if (target->tags)
        at = line_add_tags(to, at, metric, tags);
    if (at + 1 >= LINE) /* A cut line would have no end, and damage the next metric. */
        return 0;
    return name_append_part(to, at, "\n", "");
}

/* ---- counters ---------------------------------------------------------------------- */
static int counter_compare_by_key(const void *left, const void *right)
{
    return strcmp(((const struct statsd_counter *)left)->key,
                  ((const struct statsd_counter *)right)->key);
}

static void counters_free(struct statsd_counter *v, size_t n)
{
    for (size_t i = 0; i < n; i++)
        free(v[i].key);
    free(v);
}

/* Returns the increase of each counter since the last call, indexed like the set, and
 * keeps the sums for the next call. */
static double *counters_get_growth(struct statsd_sender *sender,
                                   const struct nomad_metrics_set *set)
{
    double *v = calloc(set->n ? set->n : 1, sizeof *v);
    struct statsd_counter *now = calloc(set->n ? set->n : 1, sizeof *now);
    size_t n = 0;
    char key[LINE];

    for (uint32_t i = 0; v && now && i < set->n; i++) {
        const struct nomad_metric *metric =
            (const struct nomad_metric *)((const char *)set->v +
                                          (size_t)i * set->v->size);
        struct statsd_counter *old;

        if (metric->type != NOMAD_COUNTER)
            continue;
        metric_name_format(key, metric, 1);
        old = sender->last ? bsearch(&(struct statsd_counter){ .key = key }, sender->last,
                                     sender->last_n, sizeof *old, counter_compare_by_key)
                           : NULL;
        v[i] =
            old && metric->value >= old->sum ? metric->value - old->sum : metric->value;
        now[n].key = strdup(key);
        if (now[n].key)
            now[n++].sum = metric->value;
    }
    if (!v || !now) {
        free(now);
        return v;
    }
    qsort(now, n, sizeof *now, counter_compare_by_key);
    counters_free(sender->last, sender->last_n);
    sender->last = now;
    sender->last_n = n;
    return v;
}

/* ---- the plugin -------------------------------------------------------------------- */
static int statsd_init(struct nomad_instance *in)
{
    const struct statsd_settings *settings = in->config;
    struct statsd_sender *all = in->state;

    all->targets[0] = (struct statsd_target){ settings->address, SOCK_DGRAM, 0, -1, 0 };
    all->targets[1] =
        (struct statsd_target){ settings->datadog_address, SOCK_DGRAM, 1, -1, 0 };
    all->targets[2] =
        (struct statsd_target){ settings->statsite_address, SOCK_STREAM, 0, -1, 0 };
    for (int i = 0; i < 3; i++) {
        const char *address = all->targets[i].address;

        if (*address && (!strchr(address, ':') || strstr(address, "://")))
            return nomad_fail(in, -EINVAL, "'%s' must be host:port", address);
    }
    return 0;
}

static void statsd_fini(struct nomad_instance *in)
{
    struct statsd_sender *sender = in->state;

    for (int i = 0; i < 3; i++)
        if (sender->targets[i].fd >= 0)
            close(sender->targets[i].fd);
    counters_free(sender->last, sender->last_n);
}

static void target_push(struct nomad_instance *in, struct statsd_target *target,
                        const struct nomad_metrics_set *set, const double *grown)
{
    const struct statsd_settings *settings = in->config;
    char packet[PACKET + LINE], line[LINE];
    size_t n = 0;

    for (uint32_t i = 0; i < set->n; i++) {
        const struct nomad_metric *metric =
            (const struct nomad_metric *)((const char *)set->v +
                                          (size_t)i * set->v->size);
        size_t k = line_format(line, target, metric, grown[i], &settings->datadog_tags);

        if (n + k > PACKET) {
            target_send_packet(in, target, packet, n);
            n = 0;
        }
        memcpy(packet + n, line, k);
        n += k;
    }
    target_send_packet(in, target, packet, n);
}

static int statsd_push(struct nomad_instance *in, const struct nomad_metrics_set *set)
{
    struct statsd_sender *sender = in->state;
    double *grown;

    if (!*sender->targets[0].address && !*sender->targets[1].address &&
        !*sender->targets[2].address)
        return nomad_fail(in, -EDESTADDRREQ, "no address is configured");
    grown = counters_get_growth(sender, set);
    if (!grown)
        return nomad_fail(in, -ENOMEM, "not enough memory for %u metrics", set->n);
    for (int i = 0; i < 3; i++)
        if (*sender->targets[i].address)
            target_push(in, &sender->targets[i], set, grown);
    free(grown);
    return 0;
}

static const struct nomad_metrics metrics = { .size = sizeof metrics,
                                              .push = statsd_push };

NOMAD_FACT("settings_block", "telemetry");
NOMAD_FACT("settings_keys",
           "address=statsd_address datadog_address datadog_tags statsite_address");
NOMAD_FACT("idle", "stop_if_undetected");
NOMAD_PLUGIN(METRICS, "statsd", "1.0.0", &metrics, .config = &settings_schema,
             .state_size = sizeof(struct statsd_sender), .init = statsd_init,
             .fini = statsd_fini);
