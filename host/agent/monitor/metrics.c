/* SPDX-License-Identifier: Apache-2.0 */
/* Stores the metrics of the agent, which its modules record (base/logging/metric.h), for
 * each interval.
 *
 * An entry is identified by its name and labels. When the current interval is over,
 * /v1/metrics shows it and a new one begins. Entries are kept until they have not been
 * recorded for some time. Plugins write the formats of Prometheus and other exporters
 * from metrics_set().
 *
 *   [I1] All functions run on the loop. */
#include "agent/internal.h"
#include "base/logging/metric.h"

#include <limits.h>
#include <math.h>
#include <unistd.h>

#define ENTRIES_MAX 20000
#define RESERVOIR 128 /* number of samples stored for quantiles */
#define LABELS_MAX 32
/* time after which a counter or sample that was not recorded is removed, as in Nomad */
#define ENTRY_IDLE_MAX NM_MINUTE

struct entry {
    enum nm_metric_type type;
    char *name;
    nomad_map labels;      /* one allocation that contains the strings */
    double value, total;   /* value of a gauge; total of a counter since the start */
    uint64_t count, times; /* number of records in this interval, and since the start */
    double sum, sum2, min, max;
    double *samples; /* up to RESERVOIR values of a metric of type SAMPLE */
    int64_t set_at;
};

struct interval {
    int64_t start;
    struct nm_map *entries;
};

struct metrics {
    struct nm_env *env;
    struct nm_rng rng;
    char host[HOST_NAME_MAX + 1]; /* label of every entry; "": none */
    int64_t interval_ns;
    struct interval now, last;
    /* The entries of `now` that have a fixed name and no labels; NULL: not known yet.
     * Each request and each log entry records several of them. */
    struct entry *plain[NM_METRICS];
    bool full;
    const struct nm_agent_telemetry *filter;
};

void metrics_filter(struct metrics *m, const struct nm_agent_telemetry *t)
{
    m->filter = t;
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
static bool metric_passes_filter(const struct metrics *m, const char *name)
{
    const struct nm_agent_telemetry *t = m->filter;
    bool keep = !NM_HAS(nm_agent_telemetry, t, filter_default) || t->filter_default;
    size_t longest = 0;

    for (uint32_t i = 0; i < t->prefix_filter.n; i++) {
        const char *rule = t->prefix_filter.v[i];
        size_t n = strlen(rule);
        if (n <= longest || !nm_has_prefix(name, rule + 1))
            continue;
        longest = n;
        keep = rule[0] == '+';
    }
    return keep;
}

struct metrics *metrics_new(const struct nm_agent_config *cfg, struct nm_env *env)
{
    struct metrics *m = nm_alloc(sizeof *m);

    m->env = env;
    m->filter = cfg->telemetry;
    nm_rng_seed(&m->rng, (uint64_t)env_mono(env));
    if (nm_duration_parse(cfg->telemetry->in_memory_collection_interval,
                          &m->interval_ns) < 0 ||
        m->interval_ns <= 0)
        m->interval_ns = 10 * NM_SECOND;
    m->now.entries = nm_map_new();
    m->now.start = env_now(env);
    if (cfg->telemetry->use_node_name)
        snprintf(m->host, sizeof m->host, "%s", cfg->name);
    else if (!cfg->telemetry->disable_hostname)
        gethostname(m->host, sizeof m->host - 1);
    return m;
}

static void entry_free(struct entry *e)
{
    free(e->name);
    free(e->labels.k);
    free(e->samples);
    free(e);
}

static void interval_free(struct interval *i)
{
    if (!i->entries)
        return;
    for (struct nm_map_iter it = { 0 }; nm_map_next(i->entries, &it);)
        entry_free(it.val);
    nm_map_free(i->entries);
    i->entries = NULL;
}

void metrics_free(struct metrics *m)
{
    if (!m)
        return;
    interval_free(&m->now);
    interval_free(&m->last);
    free(m);
}

static void labels_copy(nomad_map *to, const char *const *l, uint32_t n)
{
    size_t bytes = 2 * n * sizeof(char *);
    char *p;

    for (uint32_t i = 0; i < 2 * n; i++)
        bytes += strlen(l[i]) + 1;
    to->k = nm_alloc(bytes + 1);
    to->v = to->k + n;
    to->n = n;
    p = (char *)(to->v + n);
    for (uint32_t i = 0; i < n; i++) {
        to->k[i] = strcpy(p, l[2 * i]);
        p += strlen(p) + 1;
        to->v[i] = strcpy(p, l[2 * i + 1]);
        p += strlen(p) + 1;
    }
}

/* Starts a new interval if the current one is over. Counters and gauges keep their
 * values. */
static void metrics_start_interval(struct metrics *m, int64_t now)
{
    struct nm_map *next;

    if (now - m->now.start < m->interval_ns)
        return;
    next = nm_map_new();
    for (struct nm_map_iter it = { 0 }; nm_map_next(m->now.entries, &it);) {
        struct entry *old = it.val, *e;
        const char *l[2 * LABELS_MAX];
        if (now - old->set_at >
            (old->type == NM_GAUGE ? 2 * m->interval_ns : ENTRY_IDLE_MAX))
            continue;
        e = nm_alloc(sizeof *e);
        e->type = old->type;
        e->name = nm_strdup(old->name);
        for (uint32_t i = 0; i < old->labels.n; i++) {
            l[2 * i] = old->labels.k[i];
            l[2 * i + 1] = old->labels.v[i];
        }
        labels_copy(&e->labels, l, old->labels.n);
        e->value = old->value;
        e->total = old->total;
        e->times = old->times;
        e->set_at = old->set_at;
        nm_map_put(next, it.key, e);
    }
    interval_free(&m->last);
    m->last = m->now;
    m->now.entries = next;
    m->now.start = now;
    memset(m->plain, 0, sizeof m->plain);
}

int64_t metrics_get_interval_start(struct metrics *m)
{
    metrics_start_interval(m, env_now(m->env));
    return m->now.start;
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

/* Writes the key of an entry, for example "3nomad.x;label=value". Long keys are
 * truncated, and then two metrics can share an entry. */
static void entry_make_key(char *key, size_t size, enum nm_metric_type type,
                           const char *name, const char *const *labels)
{
    size_t n = metric_text_append(key, size, 0, &(char){ (char)('0' + type) }, 1);

    n = metric_text_append(key, size, n, name, strlen(name));
    for (size_t i = 0; labels && labels[i]; i++) {
        n = metric_text_append(key, size, n, i % 2 ? "=" : ";", 1);
        n = metric_text_append(key, size, n, labels[i], strlen(labels[i]));
    }
}

static struct entry *metrics_get_entry(struct metrics *m, enum nm_metric_type type,
                                       const char *name, const char *const *labels)
{
    const char *all[2 * LABELS_MAX];
    char key[1024];
    struct entry *e;
    uint32_t n = 0;

    entry_make_key(key, sizeof key, type, name, labels);
    e = nm_map_get(m->now.entries, key);
    if (e || (!metric_is_of_process(name) && !metric_passes_filter(m, name)))
        return e;
    if (nm_map_count(m->now.entries) >= ENTRIES_MAX) {
        if (!m->full)
            log_warn("agent", "too many metrics; additional ones are ignored", "limit",
                     LOG_INT(ENTRIES_MAX), NULL);
        m->full = true;
        return NULL;
    }
    while (labels && labels[2 * n] && n < LABELS_MAX - 1) {
        all[2 * n] = labels[2 * n];
        all[2 * n + 1] = labels[2 * n + 1];
        n++;
    }
    if (*m->host && !metric_is_of_process(name)) {
        all[2 * n] = "host";
        all[2 * n++ + 1] = m->host;
    }
    e = nm_alloc(sizeof *e);
    e->type = type;
    e->name = nm_strdup(name);
    labels_copy(&e->labels, all, n);
    nm_map_put(m->now.entries, key, e);
    return e;
}

static void entry_add_value(struct metrics *m, struct entry *e, double v)
{
    e->min = e->count ? fmin(e->min, v) : v;
    e->max = e->count ? fmax(e->max, v) : v;
    if (e->type != NM_SAMPLE)
        ;
    else if (!e->samples)
        (e->samples = nm_alloc(RESERVOIR * sizeof *e->samples))[0] = v;
    else if (e->count < RESERVOIR)
        e->samples[e->count] = v;
    else if (nm_rng_below(&m->rng, e->count + 1) < RESERVOIR)
        e->samples[nm_rng_below(&m->rng, RESERVOIR)] = v;
    e->count++;
    e->times++;
    e->sum += v;
    e->sum2 += v * v;
    e->total += v;
}

static struct entry *metrics_get_entry_of_row(struct metrics *m,
                                              const struct nm_metric_row *row,
                                              const char *part, const char *const *labels)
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
    return metrics_get_entry(m, row->type, name, labels);
}

void metrics_record(int metric, const char *part, const char *const *labels, double v,
                    void *arg)
{
    struct metrics *m = arg;
    int64_t now = env_now(m->env);
    bool is_plain = !part && !labels;
    struct entry *e;

    metrics_start_interval(m, now);
    e = is_plain ? m->plain[metric] : NULL;
    if (!e)
        e = metrics_get_entry_of_row(m, nm_metric_row((enum nm_metric)metric), part,
                                     labels);
    if (!e)
        return;
    if (is_plain)
        m->plain[metric] = e;
    e->set_at = now;
    if (e->type == NM_GAUGE)
        e->value = v;
    else
        entry_add_value(m, e, v);
}

/* ---- output ------------------------------------------------------------------------ */
static int entry_compare_by_name(const void *a, const void *b)
{
    const struct entry *x = *(struct entry *const *)a, *y = *(struct entry *const *)b;
    int r = strcmp(x->name, y->name);

    for (uint32_t i = 0; r == 0 && i < NM_MIN(x->labels.n, y->labels.n); i++)
        r = strcmp(x->labels.v[i], y->labels.v[i]);
    return r;
}

static struct entry **interval_sort_entries(const struct interval *in, size_t *ret_n)
{
    size_t n = 0;
    struct entry **list =
        nm_alloc((nm_map_count(in->entries) + 1) * sizeof(struct entry *));

    for (struct nm_map_iter it = { 0 }; nm_map_next(in->entries, &it);)
        list[n++] = it.val;
    qsort(list, n, sizeof(struct entry *), entry_compare_by_name);
    *ret_n = n;
    return list;
}

static double entry_get_stddev(const struct entry *e)
{
    double num, div;

    if (e->count < 2)
        return 0;
    num = (double)e->count * e->sum2 - e->sum * e->sum;
    div = (double)e->count * (double)(e->count - 1);
    return num > 0 ? sqrt(num / div) : 0;
}

static void json_write_number(struct nm_buf *out, const char *name, double v)
{
    nm_buf_printf(out, v == floor(v) && fabs(v) < 1e15 ? "\"%s\":%.1f," : "\"%s\":%.17g,",
                  name, v);
}

static void entry_write_json(struct nm_buf *out, const struct entry *e, double seconds)
{
    if (e->type == NM_GAUGE) {
        nm_buf_puts(out, "{\"Labels\":{");
    } else {
        nm_buf_printf(out, "{\"Count\":%llu,\"Labels\":{", (unsigned long long)e->count);
    }
    for (uint32_t i = 0; i < e->labels.n; i++) {
        nm_buf_puts(out, i ? "," : "");
        nm_json_string(out, e->labels.k[i], strlen(e->labels.k[i]));
        nm_buf_putc(out, ':');
        nm_json_string(out, e->labels.v[i], strlen(e->labels.v[i]));
    }
    nm_buf_puts(out, "},");
    if (e->type != NM_GAUGE) {
        json_write_number(out, "Max", e->max);
        json_write_number(out, "Mean", e->count ? e->sum / (double)e->count : 0);
        json_write_number(out, "Min", e->min);
    }
    nm_buf_puts(out, "\"Name\":");
    nm_json_string(out, e->name, strlen(e->name));
    nm_buf_putc(out, ',');
    if (e->type == NM_GAUGE) {
        json_write_number(out, "Value", e->value);
    } else {
        json_write_number(out, "Rate", e->sum / seconds);
        json_write_number(out, "Stddev", entry_get_stddev(e));
        json_write_number(out, "Sum", e->sum);
    }
    out->n--; /* remove the last comma */
    nm_buf_putc(out, '}');
}

static void entries_write_json(struct nm_buf *out, const char *title,
                               enum nm_metric_type type, struct entry **list, size_t n,
                               double seconds)
{
    bool any = false;

    nm_buf_printf(out, "\"%s\":[", title);
    for (size_t i = 0; i < n; i++)
        if (list[i]->type == type && (type == NM_GAUGE || list[i]->count) &&
            !metric_is_of_process(list[i]->name)) {
            nm_buf_puts(out, any ? "," : "");
            entry_write_json(out, list[i], seconds);
            any = true;
        }
    nm_buf_puts(out, "]");
}

void metrics_json(struct metrics *m, struct nm_buf *out)
{
    const struct interval *in;
    double seconds = (double)m->interval_ns / 1e9;
    struct entry **list;
    struct nm_civil c;
    size_t n;

    metrics_start_interval(m, env_now(m->env));
    in = m->last.entries ? &m->last : &m->now;
    c = nm_civil_from_unix(in->start / NM_SECOND);
    list = interval_sort_entries(in, &n);
    nm_buf_putc(out, '{');
    entries_write_json(out, "Counters", NM_COUNTER, list, n, seconds);
    nm_buf_putc(out, ',');
    entries_write_json(out, "Gauges", NM_GAUGE, list, n, seconds);
    nm_buf_puts(out, ",\"Points\":[],\"PrecisionGauges\":[],");
    entries_write_json(out, "Samples", NM_SAMPLE, list, n, seconds);
    nm_buf_printf(out, ",\"Timestamp\":\"%04d-%02d-%02d %02d:%02d:%02d +0000 UTC\"}",
                  c.year, c.month, c.day, c.hour, c.minute, c.second);
    free(list);
}

static int value_compare(const void *a, const void *b)
{
    double x = *(const double *)a, y = *(const double *)b;

    return x < y ? -1 : x > y;
}

static double values_get_quantile(const double *v, size_t n, double q)
{
    return n ? v[NM_MIN((size_t)((double)n * q), n - 1)] : 0;
}

static uint32_t entry_get_type(const struct entry *e)
{
    if (e->type == NM_GAUGE)
        return metric_is_of_process(e->name) && nm_has_suffix(e->name, "_total")
                   ? NOMAD_COUNTER
                   : NOMAD_GAUGE;
    return e->type == NM_COUNTER ? NOMAD_COUNTER : NOMAD_SAMPLE;
}

static struct nomad_metric entry_make_metric(struct entry *e, struct nm_arena *a)
{
    size_t kept = e->samples ? (size_t)NM_MIN(e->count, RESERVOIR) : 0;
    double s[RESERVOIR];
    struct nomad_metric v;

    if (kept)
        memcpy(s, e->samples, kept * sizeof *s);
    qsort(s, kept, sizeof *s, value_compare);
    v = (struct nomad_metric){ .size = sizeof v,
                               .type = entry_get_type(e),
                               .name = nm_arena_str(a, e->name),
                               .value = e->type == NM_GAUGE ? e->value : e->total,
                               .times = e->times,
                               .count = e->count,
                               .sum = e->sum,
                               .min = e->min,
                               .max = e->max,
                               .stddev = entry_get_stddev(e),
                               .p50 = values_get_quantile(s, kept, 0.5),
                               .p90 = values_get_quantile(s, kept, 0.9),
                               .p99 = values_get_quantile(s, kept, 0.99) };
    for (uint32_t k = 0; k < e->labels.n; k++)
        nm_map_set(a, &v.labels, e->labels.k[k], e->labels.v[k]);
    return v;
}

void metrics_set(struct metrics *m, bool scraped, struct nm_arena *a,
                 struct nomad_metrics_set *ret)
{
    struct entry **list;
    struct nomad_metric *v;
    size_t n;
    uint32_t at = 0;

    metrics_start_interval(m, env_now(m->env));
    list = interval_sort_entries(&m->now, &n);
    v = nm_arena_get_n(a, n + 1, sizeof *v);
    for (size_t i = 0; i < n; i++)
        if (scraped || !metric_is_of_process(list[i]->name))
            v[at++] = entry_make_metric(list[i], a);
    free(list);
    *ret = (struct nomad_metrics_set){ .size = sizeof *ret,
                                       .at_ns = env_now(m->env),
                                       .interval_ns = m->interval_ns,
                                       .n = at,
                                       .v = v };
}
