/* SPDX-License-Identifier: Apache-2.0 */
/* Stores the metrics of the agent, which its modules record (base/logging/metric.h), for
 * each interval.
 *
 * An entry is identified by its name and labels. When the current interval is over,
 * /v1/metrics shows it and a new one begins. Entries are kept until they have not been
 * recorded for some time. Plugins write the formats of Prometheus and other exporters
 * from metrics_set().
 *
 *   [I1] All functions run on the loop.
 *   [I2] If all entries are used, a new one replaces the newest entry of the namespace
 *        that has the most. The agent's own entries and the health of jobs belong to no
 *        namespace: they are never replaced, and OWN_ENTRIES_MIN of them always fit.
 *   [I3] The health of jobs must agree with its other views, so /v1/metrics takes it from
 *        the current interval. Each change of it discards the stored answer. */
#include "agent/internal.h"
#include "base/logging/metric.h"

#include <limits.h>
#include <math.h>
#include <unistd.h>

#define ENTRIES_MAX 20000
#define OWN_ENTRIES_MIN (ENTRIES_MAX - 7 * SUMMARY_GROUPS_MAX)
/* Jobs choose labels. ENTRIES_MAX such keys fit into one message to a plugin. */
#define KEY_SIZE 1024
#define RESERVOIR 128 /* number of samples stored for quantiles */
#define LABELS_MAX 32
/* time after which a counter or sample that was not recorded is removed, as in Nomad */
#define ENTRY_IDLE_MAX NM_MINUTE
/* the same for restarts of a task: the window of the alert NomadTaskRestarts */
#define RESTARTS_IDLE_MAX (10 * NM_MINUTE)

/* The entries of one namespace in one interval ([I2]). */
struct metrics_share {
    struct nm_list entries; /* the oldest first */
    size_t count;
};

struct metrics_entry {
    struct nm_list item; /* in its share, if it has one */
    enum nm_metric_type type;
    char *key, *name;
    nomad_map labels;      /* one allocation that contains the strings */
    double value, total;   /* value of a gauge; total of a counter since the start */
    uint64_t count, times; /* number of records in this interval, and since the start */
    double sum, sum2, min, max;
    double *samples; /* up to RESERVOIR values of a metric of type SAMPLE */
    int64_t set_at;
};

struct metrics_interval {
    int64_t start;
    struct nm_map *entries;
    struct nm_map *shares;         /* namespace -> struct metrics_share */
    struct metrics_share *largest; /* NULL if there is no share */
    size_t own_count;              /* entries without a share */
    struct metrics_text *json;     /* the answer for a finished interval, once written */
};

struct agent_metrics {
    struct nm_env *env;
    struct nm_rng rng;
    bool has_long_key;            /* the log has reported a key that exceeds KEY_SIZE */
    char host[HOST_NAME_MAX + 1]; /* label of every entry; "": none */
    int64_t interval_ns;
    struct metrics_interval now, last;
    /* The entries of `now` that have a fixed name and no labels; NULL: not known yet.
     * Each request and each log entry records several of them. */
    struct metrics_entry *plain[NM_METRICS];
    bool full;
    const struct nm_agent_telemetry *filter;
};

void metrics_filter(struct agent_metrics *metrics,
                    const struct nm_agent_telemetry *telemetry)
{
    metrics->filter = telemetry;
}

/* Returns whether the metric describes this process. By convention, Prometheus' process_*
 * metrics describe the process that answers. They have no labels, no filter applies to
 * them, and they are neither pushed nor part of /v1/metrics, because exporters have
 * metrics of the same names. By the same convention, *_total is a counter. */
static bool metric_is_of_process(const char *name)
{
    return nm_has_prefix(name, "process_");
}

/* Applies prefix_filter: the longest matching prefix decides, else filter_default. */
static bool metric_passes_filter(const struct agent_metrics *metrics, const char *name)
{
    const struct nm_agent_telemetry *telemetry = metrics->filter;
    bool keep = !NM_HAS(nm_agent_telemetry, telemetry, filter_default) ||
                telemetry->filter_default;
    size_t longest = 0;

    for (uint32_t i = 0; i < telemetry->prefix_filter.n; i++) {
        const char *rule = telemetry->prefix_filter.v[i];
        size_t n = strlen(rule);
        if (n <= longest || !nm_has_prefix(name, rule + 1))
            continue;
        longest = n;
        keep = rule[0] == '+';
    }
    return keep;
}

static struct metrics_interval interval_new(int64_t start)
{
    return (struct metrics_interval){ .start = start,
                                      .entries = nm_map_new(),
                                      .shares = nm_map_new() };
}

struct agent_metrics *metrics_new(const struct nm_agent_config *cfg, struct nm_env *env)
{
    struct agent_metrics *metrics = nm_alloc(sizeof *metrics);

    metrics->env = env;
    metrics->filter = cfg->telemetry;
    nm_rng_seed(&metrics->rng, (uint64_t)env_mono(env));
    if (nm_duration_parse(cfg->telemetry->in_memory_collection_interval,
                          &metrics->interval_ns) < 0 ||
        metrics->interval_ns <= 0)
        metrics->interval_ns = 10 * NM_SECOND;
    metrics->now = interval_new(env_now(env));
    if (cfg->telemetry->use_node_name)
        snprintf(metrics->host, sizeof metrics->host, "%s", cfg->name);
    else if (!cfg->telemetry->disable_hostname)
        gethostname(metrics->host, sizeof metrics->host - 1);
    return metrics;
}

static void entry_free(struct metrics_entry *entry)
{
    free(entry->key);
    free(entry->name);
    free(entry->labels.k);
    free(entry->samples);
    free(entry);
}

static bool metric_is_job_health(const char *name)
{
    return nm_streq(name, nm_metric_row(NM_M_JOB_HEALTH)->name);
}

static void interval_discard_json(struct metrics_interval *interval)
{
    if (interval->json)
        nm_arena_unref(interval->json->arena);
    interval->json = NULL;
}

static void interval_free(struct metrics_interval *interval)
{
    if (!interval->entries)
        return;
    for (struct nm_map_iter it = { 0 }; nm_map_next(interval->entries, &it);)
        entry_free(it.val);
    nm_map_free(interval->entries);
    interval->entries = NULL;
    for (struct nm_map_iter it = { 0 }; nm_map_next(interval->shares, &it);)
        free(it.val);
    nm_map_free(interval->shares);
    interval_discard_json(interval);
}

/* Returns the namespace to whose share an entry belongs, or NULL ([I2]). */
static const char *metric_find_share(const char *name, const char *const *labels,
                                     uint32_t label_count)
{
    if (metric_is_job_health(name))
        return NULL;
    for (uint32_t i = 0; i < label_count; i++)
        if (nm_streq(labels[2 * i], "namespace"))
            return labels[2 * i + 1];
    return NULL;
}

static void interval_add(struct metrics_interval *interval, const char *key,
                         const char *ns, struct metrics_entry *entry)
{
    struct metrics_share *share = ns ? nm_map_get(interval->shares, ns) : NULL;

    entry->key = nm_strdup(key);
    nm_map_put(interval->entries, key, entry);
    if (!ns) {
        interval->own_count++;
        return;
    }
    if (!share) {
        share = nm_alloc(sizeof *share);
        nm_list_init(&share->entries);
        nm_map_put(interval->shares, ns, share);
    }
    nm_list_add(&share->entries, &entry->item);
    share->count++;
    if (!interval->largest || share->count > interval->largest->count)
        interval->largest = share;
}

/* Removes one entry for a new entry of `ns` ([I2]). Returns false if `ns` has its share
 * already. */
static bool interval_make_room(struct metrics_interval *interval, const char *ns)
{
    const struct metrics_share *share = ns ? nm_map_get(interval->shares, ns) : NULL;
    struct metrics_share *largest = interval->largest;
    struct metrics_entry *newest;

    if (!largest || !largest->count)
        return false;
    if (ns ? (share ? share->count : 0) + 1 >= largest->count
           : interval->own_count >= OWN_ENTRIES_MIN)
        return false;
    newest = NM_CONTAINER(largest->entries.prev, struct metrics_entry, item);
    nm_list_del(&newest->item);
    nm_map_del(interval->entries, newest->key);
    entry_free(newest);
    largest->count--;
    for (struct nm_map_iter it = { 0 }; nm_map_next(interval->shares, &it);)
        if (((struct metrics_share *)it.val)->count > interval->largest->count)
            interval->largest = it.val;
    return true;
}

void metrics_free(struct agent_metrics *metrics)
{
    if (!metrics)
        return;
    interval_free(&metrics->now);
    interval_free(&metrics->last);
    free(metrics);
}

static void labels_copy(nomad_map *to, const char *const *l, uint32_t count)
{
    size_t bytes = 2 * count * sizeof(char *);
    char *p;

    for (uint32_t i = 0; i < 2 * count; i++)
        bytes += strlen(l[i]) + 1;
    to->k = nm_alloc(bytes + 1);
    to->v = to->k + count;
    to->n = count;
    p = (char *)(to->v + count);
    for (uint32_t i = 0; i < count; i++) {
        to->k[i] = strcpy(p, l[2 * i]);
        p += strlen(p) + 1;
        to->v[i] = strcpy(p, l[2 * i + 1]);
        p += strlen(p) + 1;
    }
}

/* Returns the time after which a gauge that was not recorded is removed. A gauge must
 * last until the next collection, because each gap resets the alerts of Prometheus. */
static int64_t metrics_get_gauge_idle_max(const struct agent_metrics *metrics)
{
    int64_t collection_ns;

    if (nm_duration_parse(metrics->filter->collection_interval, &collection_ns) < 0)
        collection_ns = 0;
    return 2 * NM_MAX(metrics->interval_ns, collection_ns);
}

static int64_t entry_get_idle_max(const struct metrics_entry *entry,
                                  int64_t gauge_idle_max)
{
    if (entry->type == NM_GAUGE)
        return gauge_idle_max;
    if (nm_streq(entry->name, nm_metric_row(NM_M_ALLOCS_RESTART)->name))
        return RESTARTS_IDLE_MAX;
    return ENTRY_IDLE_MAX;
}

/* Starts a new interval if the current one is over. Counters and gauges keep their
 * values. */
static void metrics_start_interval(struct agent_metrics *metrics, int64_t now)
{
    struct metrics_interval next;
    int64_t gauge_idle_max;

    if (now - metrics->now.start < metrics->interval_ns)
        return;
    gauge_idle_max = metrics_get_gauge_idle_max(metrics);
    next = interval_new(now);
    for (struct nm_map_iter it = { 0 }; nm_map_next(metrics->now.entries, &it);) {
        struct metrics_entry *old = it.val, *entry;
        const char *l[2 * LABELS_MAX];
        if (now - old->set_at > entry_get_idle_max(old, gauge_idle_max))
            continue;
        entry = nm_alloc(sizeof *entry);
        entry->type = old->type;
        entry->name = nm_strdup(old->name);
        for (uint32_t i = 0; i < old->labels.n; i++) {
            l[2 * i] = old->labels.k[i];
            l[2 * i + 1] = old->labels.v[i];
        }
        labels_copy(&entry->labels, l, old->labels.n);
        entry->value = old->value;
        entry->total = old->total;
        entry->times = old->times;
        entry->set_at = old->set_at;
        interval_add(&next, it.key, metric_find_share(old->name, l, old->labels.n),
                     entry);
    }
    interval_free(&metrics->last);
    metrics->last = metrics->now;
    metrics->now = next;
    memset(metrics->plain, 0, sizeof metrics->plain);
}

int64_t metrics_get_interval_start(struct agent_metrics *metrics)
{
    metrics_start_interval(metrics, env_now(metrics->env));
    return metrics->now.start;
}

void metrics_remove_job_health(struct agent_metrics *metrics)
{
    for (struct nm_map_iter it = { 0 }; nm_map_next(metrics->now.entries, &it);) {
        const struct metrics_entry *entry = it.val;

        if (!metric_is_job_health(entry->name))
            continue;
        entry_free(nm_map_del(metrics->now.entries, it.key));
        metrics->now.own_count--; /* [I2] */
    }
    interval_discard_json(&metrics->last); /* [I3] */
}

/* Appends n bytes, or as many as fit, to the text of `length` bytes in a buffer of `size`
 * bytes. Returns the new length. Each request records several metrics, for which
 * snprintf() is too slow. */
static size_t metric_text_append(char *text, size_t size, size_t length, const char *more,
                                 size_t n)
{
    n = NM_MIN(n, size - 1 - length);
    memcpy(text + length, more, n);
    text[length + n] = '\0';
    return length + n;
}

/* Writes the key of an entry, for example "3nomad.x;label=value". Returns false if the
 * key is too long. */
static bool entry_make_key(char *key, size_t size, enum nm_metric_type type,
                           const char *name, const char *const *labels)
{
    size_t n = metric_text_append(key, size, 0, &(char){ (char)('0' + type) }, 1);

    n = metric_text_append(key, size, n, name, strlen(name));
    for (size_t i = 0; labels && labels[i]; i++) {
        n = metric_text_append(key, size, n, i % 2 ? "=" : ";", 1);
        n = metric_text_append(key, size, n, labels[i], strlen(labels[i]));
    }
    return n < size - 1;
}

bool metrics_has_job_health(const struct agent_metrics *metrics,
                            const char *const *labels)
{
    char key[KEY_SIZE];

    return entry_make_key(key, sizeof key, NM_GAUGE, nm_metric_row(NM_M_JOB_HEALTH)->name,
                          labels) &&
           nm_map_get(metrics->now.entries, key);
}

static struct metrics_entry *metrics_get_entry(struct agent_metrics *metrics,
                                               enum nm_metric_type type, const char *name,
                                               const char *const *labels)
{
    const char *all[2 * LABELS_MAX], *ns;
    char key[KEY_SIZE];
    struct metrics_entry *entry;
    uint32_t n = 0;

    if (!entry_make_key(key, sizeof key, type, name, labels)) {
        if (!metrics->has_long_key)
            log_warn("agent", "metrics with too long labels are ignored", "name", name,
                     "limit_bytes", LOG_INT(KEY_SIZE), NULL);
        metrics->has_long_key = true;
        return NULL;
    }
    entry = nm_map_get(metrics->now.entries, key);
    if (entry || (!metric_is_of_process(name) && !metric_passes_filter(metrics, name)))
        return entry;
    /* Prometheus rejects all metrics of the agent because of one such label. */
    if (!nm_utf8_valid(key, strlen(key)))
        return NULL;
    while (labels && labels[2 * n] && n < LABELS_MAX - 1) {
        all[2 * n] = labels[2 * n];
        all[2 * n + 1] = labels[2 * n + 1];
        n++;
    }
    ns = metric_find_share(name, all, n);
    if (nm_map_count(metrics->now.entries) >= ENTRIES_MAX) {
        if (!metrics->full)
            log_warn("agent", "too many metrics; additional ones are ignored", "limit",
                     LOG_INT(ENTRIES_MAX), NULL);
        metrics->full = true;
        if (!interval_make_room(&metrics->now, ns))
            return NULL;
    }
    if (*metrics->host && !metric_is_of_process(name)) {
        all[2 * n] = "host";
        all[2 * n++ + 1] = metrics->host;
    }
    entry = nm_alloc(sizeof *entry);
    entry->type = type;
    entry->name = nm_strdup(name);
    labels_copy(&entry->labels, all, n);
    interval_add(&metrics->now, key, ns, entry);
    return entry;
}

static void entry_add_value(struct agent_metrics *metrics, struct metrics_entry *entry,
                            double value)
{
    entry->min = entry->count ? fmin(entry->min, value) : value;
    entry->max = entry->count ? fmax(entry->max, value) : value;
    if (entry->type != NM_SAMPLE)
        ;
    else if (!entry->samples)
        (entry->samples = nm_alloc(RESERVOIR * sizeof *entry->samples))[0] = value;
    else if (entry->count < RESERVOIR)
        entry->samples[entry->count] = value;
    else if (nm_rng_below(&metrics->rng, entry->count + 1) < RESERVOIR)
        entry->samples[nm_rng_below(&metrics->rng, RESERVOIR)] = value;
    entry->count++;
    entry->times++;
    entry->sum += value;
    entry->sum2 += value * value;
    entry->total += value;
}

static struct metrics_entry *metrics_get_entry_of_row(struct agent_metrics *metrics,
                                                      const struct nm_metric_row *row,
                                                      const char *part,
                                                      const char *const *labels)
{
    size_t n = strcspn(row->name, "*"), length;
    char name[160];

    assert(!row->name[n] == !part);
    length = metric_text_append(name, sizeof name, 0, row->name, n);
    if (part) {
        length = metric_text_append(name, sizeof name, length, part, strlen(part));
        metric_text_append(name, sizeof name, length, row->name + n + 1,
                           strlen(row->name + n + 1));
    }
    return metrics_get_entry(metrics, row->type, name, labels);
}

void metrics_record(int metric, const char *part, const char *const *labels, double value,
                    void *arg)
{
    struct agent_metrics *metrics = arg;
    int64_t now = env_now(metrics->env);
    bool is_plain = !part && !labels;
    struct metrics_entry *entry;

    metrics_start_interval(metrics, now);
    entry = is_plain ? metrics->plain[metric] : NULL;
    if (!entry)
        entry = metrics_get_entry_of_row(metrics, nm_metric_row((enum nm_metric)metric),
                                         part, labels);
    if (!entry)
        return;
    if (is_plain)
        metrics->plain[metric] = entry;
    if (metric == NM_M_JOB_HEALTH && (!entry->set_at || entry->value != value))
        interval_discard_json(&metrics->last); /* [I3] */
    entry->set_at = now;
    if (entry->type == NM_GAUGE)
        entry->value = value;
    else
        entry_add_value(metrics, entry, value);
}

/* ---- output ------------------------------------------------------------------------ */
static int entry_compare_by_name(const void *left, const void *right)
{
    const struct metrics_entry *x = *(struct metrics_entry *const *)left,
                               *y = *(struct metrics_entry *const *)right;
    int r = strcmp(x->name, y->name);

    for (uint32_t i = 0; r == 0 && i < NM_MIN(x->labels.n, y->labels.n); i++)
        r = strcmp(x->labels.v[i], y->labels.v[i]);
    return r;
}

/* Lists the entries of an interval, with the current health of jobs ([I3]). */
static struct metrics_entry **metrics_sort_entries(const struct agent_metrics *metrics,
                                                   const struct metrics_interval *in,
                                                   size_t *ret_n)
{
    size_t n = 0, limit = nm_map_count(in->entries) + nm_map_count(metrics->now.entries);
    struct metrics_entry **list = nm_alloc((limit + 1) * sizeof(struct metrics_entry *));

    for (struct nm_map_iter it = { 0 }; nm_map_next(in->entries, &it);)
        if (!metric_is_job_health(((struct metrics_entry *)it.val)->name))
            list[n++] = it.val;
    for (struct nm_map_iter it = { 0 }; nm_map_next(metrics->now.entries, &it);)
        if (metric_is_job_health(((struct metrics_entry *)it.val)->name))
            list[n++] = it.val;
    qsort(list, n, sizeof(struct metrics_entry *), entry_compare_by_name);
    *ret_n = n;
    return list;
}

static double entry_get_stddev(const struct metrics_entry *entry)
{
    double num, div;

    if (entry->count < 2)
        return 0;
    num = (double)entry->count * entry->sum2 - entry->sum * entry->sum;
    div = (double)entry->count * (double)(entry->count - 1);
    return num > 0 ? sqrt(num / div) : 0;
}

static void json_write_number(struct nm_buf *out, const char *name, double value)
{
    nm_buf_printf(out,
                  value == floor(value) && fabs(value) < 1e15 ? "\"%s\":%.1f,"
                                                              : "\"%s\":%.17g,",
                  name, value);
}

static void entry_write_json(struct nm_buf *out, const struct metrics_entry *entry,
                             double seconds)
{
    if (entry->type == NM_GAUGE) {
        nm_buf_puts(out, "{\"Labels\":{");
    } else {
        nm_buf_printf(out, "{\"Count\":%llu,\"Labels\":{",
                      (unsigned long long)entry->count);
    }
    for (uint32_t i = 0; i < entry->labels.n; i++) {
        nm_buf_puts(out, i ? "," : "");
        nm_json_string(out, entry->labels.k[i], strlen(entry->labels.k[i]));
        nm_buf_putc(out, ':');
        nm_json_string(out, entry->labels.v[i], strlen(entry->labels.v[i]));
    }
    nm_buf_puts(out, "},");
    if (entry->type != NM_GAUGE) {
        json_write_number(out, "Max", entry->max);
        json_write_number(out, "Mean",
                          entry->count ? entry->sum / (double)entry->count : 0);
        json_write_number(out, "Min", entry->min);
    }
    nm_buf_puts(out, "\"Name\":");
    nm_json_string(out, entry->name, strlen(entry->name));
    nm_buf_putc(out, ',');
    if (entry->type == NM_GAUGE) {
        json_write_number(out, "Value", entry->value);
    } else {
        json_write_number(out, "Rate", entry->sum / seconds);
        json_write_number(out, "Stddev", entry_get_stddev(entry));
        json_write_number(out, "Sum", entry->sum);
    }
    out->n--; /* remove the last comma */
    nm_buf_putc(out, '}');
}

static void entries_write_json(struct nm_buf *out, const char *title,
                               enum nm_metric_type type, struct metrics_entry **list,
                               size_t count, double seconds)
{
    bool any = false;

    nm_buf_printf(out, "\"%s\":[", title);
    for (size_t i = 0; i < count; i++)
        if (list[i]->type == type && (type == NM_GAUGE || list[i]->count) &&
            !metric_is_of_process(list[i]->name)) {
            nm_buf_puts(out, any ? "," : "");
            entry_write_json(out, list[i], seconds);
            any = true;
        }
    nm_buf_puts(out, "]");
}

static void metrics_write_json(const struct agent_metrics *metrics,
                               const struct metrics_interval *in, struct nm_buf *out)
{
    double seconds = (double)metrics->interval_ns / 1e9;
    struct metrics_entry **list;
    struct nm_civil civil;
    size_t n;

    civil = nm_civil_from_unix(in->start / NM_SECOND);
    list = metrics_sort_entries(metrics, in, &n);
    nm_buf_putc(out, '{');
    entries_write_json(out, "Counters", NM_COUNTER, list, n, seconds);
    nm_buf_putc(out, ',');
    entries_write_json(out, "Gauges", NM_GAUGE, list, n, seconds);
    nm_buf_puts(out, ",\"Points\":[],\"PrecisionGauges\":[],");
    entries_write_json(out, "Samples", NM_SAMPLE, list, n, seconds);
    nm_buf_printf(out, ",\"Timestamp\":\"%04d-%02d-%02d %02d:%02d:%02d +0000 UTC\"}",
                  civil.year, civil.month, civil.day, civil.hour, civil.minute,
                  civil.second);
    free(list);
}

struct metrics_text *metrics_text_new(const char *type, const void *data, size_t size)
{
    struct nm_arena *arena = nm_arena_new();
    struct metrics_text *text = NM_GET(arena, struct metrics_text);
    char *copy = nm_arena_get(arena, size + 1);

    if (size)
        memcpy(copy, data, size);
    *text = (struct metrics_text){ arena, nm_arena_str(arena, type), copy, size };
    return text;
}

static struct metrics_text *metrics_make_text(const struct agent_metrics *metrics,
                                              const struct metrics_interval *interval)
{
    _cleanup_(nm_buf_done) struct nm_buf json = { 0 };

    metrics_write_json(metrics, interval, &json);
    return metrics_text_new("application/json", json.p, json.n);
}

struct metrics_text *metrics_json(struct agent_metrics *metrics)
{
    struct metrics_interval *last = &metrics->last;

    metrics_start_interval(metrics, env_now(metrics->env));
    if (!last->entries)
        return metrics_make_text(metrics, &metrics->now);
    if (!last->json)
        last->json = metrics_make_text(metrics, last);
    nm_arena_ref(last->json->arena);
    return last->json;
}

static int value_compare(const void *left, const void *right)
{
    double x = *(const double *)left, y = *(const double *)right;

    return x < y ? -1 : x > y;
}

static double values_get_quantile(const double *v, size_t count, double q)
{
    return count ? v[NM_MIN((size_t)((double)count * q), count - 1)] : 0;
}

static uint32_t entry_get_type(const struct metrics_entry *entry)
{
    if (entry->type == NM_GAUGE)
        return metric_is_of_process(entry->name) && nm_has_suffix(entry->name, "_total")
                   ? NOMAD_COUNTER
                   : NOMAD_GAUGE;
    return entry->type == NM_COUNTER ? NOMAD_COUNTER : NOMAD_SAMPLE;
}

static struct nomad_metric entry_make_metric(struct metrics_entry *entry,
                                             struct nm_arena *arena)
{
    size_t kept = entry->samples ? (size_t)NM_MIN(entry->count, RESERVOIR) : 0;
    double s[RESERVOIR];
    struct nomad_metric metric;

    if (kept)
        memcpy(s, entry->samples, kept * sizeof *s);
    qsort(s, kept, sizeof *s, value_compare);
    metric = (struct nomad_metric){ .size = sizeof metric,
                                    .type = entry_get_type(entry),
                                    .name = nm_arena_str(arena, entry->name),
                                    .value = entry->type == NM_GAUGE ? entry->value
                                                                     : entry->total,
                                    .times = entry->times,
                                    .count = entry->count,
                                    .sum = entry->sum,
                                    .min = entry->min,
                                    .max = entry->max,
                                    .stddev = entry_get_stddev(entry),
                                    .p50 = values_get_quantile(s, kept, 0.5),
                                    .p90 = values_get_quantile(s, kept, 0.9),
                                    .p99 = values_get_quantile(s, kept, 0.99) };
    for (uint32_t k = 0; k < entry->labels.n; k++)
        nm_map_set(arena, &metric.labels, entry->labels.k[k], entry->labels.v[k]);
    return metric;
}

void metrics_set(struct agent_metrics *metrics, bool scraped, struct nm_arena *arena,
                 struct nomad_metrics_set *ret)
{
    struct metrics_entry **list;
    struct nomad_metric *v;
    size_t n;
    uint32_t at = 0;

    metrics_start_interval(metrics, env_now(metrics->env));
    list = metrics_sort_entries(metrics, &metrics->now, &n);
    v = nm_arena_get_n(arena, n + 1, sizeof *v);
    for (size_t i = 0; i < n; i++)
        if (scraped || !metric_is_of_process(list[i]->name))
            v[at++] = entry_make_metric(list[i], arena);
    free(list);
    *ret = (struct nomad_metrics_set){ .size = sizeof *ret,
                                       .at_ns = env_now(metrics->env),
                                       .interval_ns = metrics->interval_ns,
                                       .n = at,
                                       .v = v };
}
