/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the agent's metrics: intervals, the kinds of metrics, and filters. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "agent/internal.h"
#include "base/logging/metric.h"

static int64_t clock_ns = 1000 * NM_SECOND;

static int64_t clock_now(struct nm_env *e)
{
    (void)e;
    return clock_ns;
}

static struct nm_env env = { .now = clock_now, .mono = clock_now };

static struct agent_metrics *metrics_new_default(struct nm_arena *arena)
{
    struct nm_agent_config *cfg = hcl_agent_config_default(false, arena);

    cfg->telemetry->disable_hostname = true;
    return metrics_new(cfg, &env);
}

static void json_write(struct agent_metrics *metrics, struct nm_buf *out)
{
    struct metrics_text *text = metrics_json(metrics);

    nm_buf_put(out, text->data, text->size);
    nm_arena_unref(text->arena);
}

/* All requests get the same text, so that it is compressed only once. */
static void text_of_an_interval_is_shared(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct agent_metrics *metrics = metrics_new_default(arena);
    struct metrics_text *text;

    (void)state;
    clock_ns += 10 * NM_SECOND;
    text = metrics_json(metrics);
    assert_ptr_equal(metrics_json(metrics), text);
    nm_arena_unref(text->arena);
    metrics_free(metrics);
    assert_true(nm_has_prefix(text->data, "{\"Counters\":"));
    nm_arena_unref(text->arena);
}

static void complete_interval_is_returned(void **state)
{
    struct nm_arena *arena = nm_arena_new();
    struct agent_metrics *metrics = metrics_new_default(arena);
    const char *labels[] = { "job", "web", NULL };
    struct nm_buf buffer = { 0 };

    (void)state;
    metrics_record(NM_M_RPC_REQUEST, NULL, NULL, 2, metrics);
    metrics_record(NM_M_RPC_REQUEST, NULL, NULL, 4, metrics);
    metrics_record(NM_M_PLAN_DEPTH, NULL, labels, 7.5, metrics);
    clock_ns += 10 * NM_SECOND;
    /* belongs to the next interval */
    metrics_record(NM_M_RPC_REQUEST, NULL, NULL, 100, metrics);
    json_write(metrics, &buffer);
    assert_string_equal(
        nm_buf_cstr(&buffer),
        "{\"Counters\":[{\"Count\":2,\"Labels\":{},\"Max\":4.0,\"Mean\":3.0,\"Min\":2.0,"
        "\"Name\":\"nomad.nomad.rpc.request\","
        "\"Rate\":0.59999999999999998,\"Stddev\":1.4142135623730951,\"Sum\":6.0}],"
        "\"Gauges\":[{\"Labels\":{\"job\":\"web\"},\"Name\":\"nomad.nomad.plan.queue_"
        "depth\",\"Value\":7.5}],\"Points\":[],\"PrecisionGauges\":[],\"Samples\":[],"
        "\"Timestamp\":\"1970-01-01 00:16:40 +0000 UTC\"}");
    nm_buf_done(&buffer);
    metrics_free(metrics);
    nm_arena_free(arena);
}

static bool json_contains(struct agent_metrics *metrics, const char *part)
{
    _cleanup_(nm_buf_done) struct nm_buf json = { 0 };

    json_write(metrics, &json);
    return strstr(nm_buf_cstr(&json), part) != NULL;
}

static void health_of_jobs_is_current(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct agent_metrics *metrics = metrics_new_default(arena);
    const char *web[] = { "job", "web", NULL }, *shop[] = { "job", "shop", NULL };
    struct metrics_text *text;

    (void)state;
    metrics_record(NM_M_JOB_HEALTH, NULL, web, 0, metrics);
    clock_ns += 10 * NM_SECOND;
    assert_true(json_contains(metrics, "job_health\",\"Value\":0.0"));
    metrics_record(NM_M_JOB_HEALTH, NULL, web, 3, metrics);
    assert_true(json_contains(metrics, "job_health\",\"Value\":3.0"));
    assert_false(json_contains(metrics, "job_health\",\"Value\":0.0"));
    metrics_record(NM_M_JOB_HEALTH, NULL, shop, 0, metrics);
    assert_true(json_contains(metrics, "shop"));

    text = metrics_json(metrics);
    metrics_record(NM_M_JOB_HEALTH, NULL, web, 3, metrics);
    assert_ptr_equal(metrics_json(metrics), text);
    nm_arena_unref(text->arena);
    nm_arena_unref(text->arena);

    metrics_remove_job_health(metrics);
    assert_false(json_contains(metrics, "job_health"));
    metrics_free(metrics);
}

static void exported_labels_are_utf8(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct agent_metrics *metrics = metrics_new_default(arena);
    const char *valid[] = { "job", "caf\xc3\xa9", NULL };
    const char *invalid[] = { "job", "caf\xe9", NULL };
    struct nomad_metrics_set set;

    (void)state;
    metrics_record(NM_M_PLAN_DEPTH, NULL, valid, 1, metrics);
    metrics_record(NM_M_PLAN_DEPTH, NULL, invalid, 1, metrics);
    metrics_set(metrics, true, arena, &set);
    assert_int_equal(set.n, 1);
    assert_string_equal(set.v[0].labels.v[0], valid[1]);
    metrics_free(metrics);
}

static void longest_prefix_filter_wins(void **state)
{
    struct nm_arena *arena = nm_arena_new();
    struct nm_agent_config *cfg = hcl_agent_config_default(false, arena);
    struct agent_metrics *metrics = metrics_new(cfg, &env);
    struct nomad_metrics_set set;

    (void)state;
    nm_strings_push(arena, &cfg->telemetry->prefix_filter, "-nomad.client.host");
    nm_strings_push(arena, &cfg->telemetry->prefix_filter, "+nomad.client.host.memory");
    metrics_record(NM_M_HOST_CPU, "idle", NULL, 1, metrics);
    metrics_record(NM_M_HOST_MEMORY, "free", NULL, 1, metrics);
    metrics_record(NM_M_RAFT_LEADER, NULL, NULL, 1, metrics);
    metrics_set(metrics, false, arena, &set);
    assert_int_equal(set.n, 2);
    assert_string_equal(set.v[0].name, "nomad.client.host.memory.free");
    NM_SET(nm_agent_telemetry, cfg->telemetry, filter_default);
    metrics_record(NM_M_RAFT_LAST, NULL, NULL, 1,
                   metrics); /* sets filter_default to false */
    metrics_set(metrics, false, arena, &set);
    assert_int_equal(set.n, 2);
    metrics_free(metrics);
    nm_arena_free(arena);
}

static void exporters_get_sums_since_the_start(void **state)
{
    struct nm_arena *arena = nm_arena_new();
    struct agent_metrics *metrics = metrics_new_default(arena);
    struct nomad_metrics_set set;

    (void)state;
    metrics_record(NM_M_RPC_REQUEST, NULL, NULL, 2, metrics);
    clock_ns += 10 * NM_SECOND;
    metrics_record(NM_M_RPC_REQUEST, NULL, NULL, 3, metrics);
    for (int i = 1; i <= 100; i++)
        metrics_record(NM_M_WORKER_ACK, NULL, NULL, i, metrics);
    metrics_set(metrics, false, arena, &set);
    assert_int_equal(set.n, 2);
    assert_string_equal(set.v[0].name, "nomad.nomad.rpc.request");
    assert_true(set.v[0].value == 5);
    assert_int_equal(set.v[1].count, 100);
    assert_true(set.v[1].p50 >= 50 && set.v[1].p50 <= 52);
    assert_true(set.v[1].p99 >= 99);
    metrics_free(metrics);
    nm_arena_free(arena);
}

/* The process metrics are only for Prometheus. StatsD exporters have their own ones with
 * these names. */
static void process_metrics_are_for_prometheus_only(void **state)
{
    struct nm_arena *arena = nm_arena_new();
    struct nm_agent_config *cfg = hcl_agent_config_default(false, arena);
    struct agent_metrics *metrics = metrics_new(cfg, &env);
    struct nomad_metrics_set set;
    struct nm_buf buffer = { 0 };

    (void)state;
    metrics_record(NM_M_PROCESS_CPU, NULL, NULL, 2, metrics);
    metrics_record(NM_M_PROCESS_CPU, NULL, NULL, 3.5, metrics);
    metrics_record(NM_M_PROCESS_FILES, NULL, NULL, 9, metrics);
    metrics_set(metrics, false, arena, &set);
    assert_int_equal(set.n, 0);
    metrics_set(metrics, true, arena, &set);
    assert_int_equal(set.n, 2);
    assert_string_equal(set.v[0].name, "process_cpu_seconds_total");
    assert_int_equal(set.v[0].type, NOMAD_COUNTER);
    assert_true(set.v[0].value == 3.5);
    assert_int_equal(set.v[0].labels.n, 0);
    json_write(metrics, &buffer);
    assert_null(strstr(nm_buf_cstr(&buffer), "process_"));
    nm_buf_done(&buffer);
    metrics_free(metrics);
    nm_arena_free(arena);
}

static void stale_gauge_is_removed(void **state)
{
    struct nm_arena *arena = nm_arena_new();
    struct agent_metrics *metrics = metrics_new_default(arena);
    struct nomad_metrics_set set;

    (void)state;
    metrics_record(NM_M_PLAN_DEPTH, NULL, NULL, 1, metrics);
    for (int i = 0; i < 4; i++) {
        clock_ns += 10 * NM_SECOND;
        metrics_record(NM_M_RPC_REQUEST, NULL, NULL, 1, metrics);
    }
    metrics_set(metrics, false, arena, &set);
    assert_int_equal(set.n, 1);
    metrics_free(metrics);
    nm_arena_free(arena);
}

/* The alert for tasks that restart needs one count for its whole window. */
static void restarts_add_up_over_minutes(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct agent_metrics *metrics = metrics_new_default(arena);
    struct nomad_metrics_set set;

    (void)state;
    metrics_record(NM_M_RPC_REQUEST, NULL, NULL, 1, metrics);
    for (int i = 0; i < 3; i++) {
        metrics_record(NM_M_ALLOCS_RESTART, NULL, NULL, 1, metrics);
        clock_ns += 3 * NM_MINUTE;
    }
    metrics_set(metrics, true, arena, &set);
    assert_int_equal(set.n, 1);
    assert_true(set.v[0].value == 3);
    clock_ns += 10 * NM_MINUTE;
    metrics_set(metrics, true, arena, &set);
    assert_int_equal(set.n, 0);
    metrics_free(metrics);
}

static void gauge_lasts_until_the_next_collection(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_agent_config *cfg = hcl_agent_config_default(false, arena);
    struct agent_metrics *metrics = metrics_new_default(arena);
    struct nomad_metrics_set set;

    (void)state;
    cfg->telemetry->collection_interval = "1m";
    metrics_filter(metrics, cfg->telemetry);
    metrics_record(NM_M_JOB_HEALTH, NULL, NULL, 3, metrics);
    for (int seconds = 10; seconds <= 130; seconds += 10) {
        clock_ns += 10 * NM_SECOND;
        metrics_set(metrics, true, arena, &set);
        assert_int_equal(set.n, seconds <= 120);
    }
    metrics_free(metrics);
}

static void gauge_count(struct nm_env *e, int metric, const char *part,
                        const char *const *labels, double value)
{
    (void)part;
    (void)labels;
    (void)value;
    assert_int_equal(metric, NM_M_JOB_SUMMARY);
    ++*(size_t *)e->ctx;
}

static void row_put(struct store *st, enum store_table table, void *row)
{
    store_begin(st, store_latest_index(st) + 1);
    store_put(st, table, row);
    store_end(st);
    nm_unref(row);
}

static struct store *store_new_with_namespaces(void)
{
    static const char *const names[] = { "a", "default", "z" };
    struct store *st = store_new();

    for (size_t i = 0; i < NM_COUNT(names); i++) {
        struct nm_namespace *ns = NM_MAKE(nm_namespace);

        ns->name = names[i];
        row_put(st, STORE_NAMESPACES, ns);
    }
    return st;
}

/* Adds the summary of a job with `groups` task groups. */
static void summary_add(struct store *st, const char *ns, const char *job, int groups)
{
    struct nm_job_summary *summary = NM_MAKE(nm_job_summary);
    struct nm_arena *arena = nm_arena_of(summary);

    summary->namespace = ns;
    summary->modify_index = store_latest_index(st) + 1;
    summary->job_id = nm_arena_str(arena, job);
    for (int i = 0; i < groups; i++)
        nm_dict_put(arena, &summary->summary, nm_arena_printf(arena, "g%d", i),
                    NM_NEW(arena, nm_task_group_summary));
    row_put(st, STORE_JOB_SUMMARIES, summary);
}

/* Jobs with many groups must not occupy the event loop in each collection interval. */
static void number_of_summary_gauges_is_limited(void **state)
{
    struct store *st = store_new_with_namespaces();
    size_t gauges = 0;
    struct nm_env counting = {
        .now = clock_now, .mono = clock_now, .measure = gauge_count, .ctx = &gauges
    };

    (void)state;
    summary_add(st, "default", "a", 3);
    assert_true(summaries_measure(&counting, st, false, 0));
    assert_int_equal(gauges, 3 * 7);
    gauges = 0;
    summary_add(st, "default", "b", 2 * SUMMARY_GROUPS_MAX);
    summary_add(st, "default", "c", 2 * SUMMARY_GROUPS_MAX);
    assert_false(summaries_measure(&counting, st, false, 0));
    assert_int_equal(gauges, SUMMARY_GROUPS_MAX * 7);
    store_free(st);
}

static void unchanged_summaries_are_skipped(void **state)
{
    struct store *st = store_new_with_namespaces();
    size_t gauges = 0;
    struct nm_env counting = {
        .now = clock_now, .mono = clock_now, .measure = gauge_count, .ctx = &gauges
    };

    (void)state;
    summary_add(st, "default", "a", SUMMARY_GROUPS_MAX - 2);
    summary_add(st, "default", "b", 3);
    /* The unchanged groups count for the limit. */
    assert_false(summaries_measure(&counting, st, false, store_latest_index(st)));
    assert_int_equal(gauges, 2 * 7);
    store_free(st);
}

static void summaries_of_children_are_skipped(void **state)
{
    static const char *const ids[] = { "a.b",   "a.b/dispatch-1", "a.b/dispatch-2",
                                       "a.b/e", "a.b/periodic-1", "b%01/dispatch-1",
                                       "c" };
    struct store *st = store_new_with_namespaces();
    size_t gauges = 0;
    struct nm_env counting = {
        .now = clock_now, .mono = clock_now, .measure = gauge_count, .ctx = &gauges
    };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(ids); i++)
        summary_add(st, "default", ids[i], 1);
    assert_true(summaries_measure(&counting, st, true, 0));
    assert_int_equal(gauges, 3 * 7);
    store_free(st);
}

static size_t set_count(const struct nomad_metrics_set *set, const char *prefix,
                        const char *ns)
{
    size_t count = 0;

    for (uint32_t i = 0; i < set->n; i++) {
        const nomad_map *labels = &set->v[i].labels;
        bool matches = !ns;

        for (uint32_t k = 0; k < labels->n; k++)
            matches |= nm_streq(labels->k[k], "namespace") && nm_streq(labels->v[k], ns);
        count += matches && nm_has_prefix(set->v[i].name, prefix);
    }
    return count;
}

static void gauges_record(struct agent_metrics *metrics, enum nm_metric metric,
                          const char *ns, int count)
{
    for (int i = 0; i < count; i++) {
        _cleanup_free_ char *job = nm_asprintf("job%d", i);
        const char *labels[] = { "job", job, "namespace", ns, NULL };

        metrics_record(metric, NULL, labels, 1, metrics);
    }
}

static void each_namespace_has_a_share_of_the_entries(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct agent_metrics *metrics = metrics_new_default(arena);
    struct nomad_metrics_set set;

    (void)state;
    gauges_record(metrics, NM_M_BLOCKED_JOB_CPU, "a", 21000);
    metrics_set(metrics, false, arena, &set);
    assert_int_equal(set.n, 20000);
    for (int interval = 0; interval < 2; interval++) {
        clock_ns += 10 * NM_SECOND;
        metrics_record(NM_M_RAFT_LEADER, NULL, NULL, 1, metrics);
        gauges_record(metrics, NM_M_JOB_HEALTH, "a", 9);
        gauges_record(metrics, NM_M_BLOCKED_JOB_CPU, "default", 10);
        gauges_record(metrics, NM_M_BLOCKED_JOB_CPU, "z", 21000);
        gauges_record(metrics, NM_M_BLOCKED_JOB_CPU, "a", 21000);
        metrics_set(metrics, false, arena, &set);
        assert_int_equal(set.n, 20000);
        assert_int_equal(set_count(&set, nm_metric_row(NM_M_RAFT_LEADER)->name, NULL), 1);
        assert_int_equal(set_count(&set, "nomad.nomad.job_health", "a"), 9);
        assert_int_equal(set_count(&set, "", "default"), 10);
        assert_int_equal(set_count(&set, "", "z"), (20000 - 20) / 2);
    }
    metrics_free(metrics);
}

static void env_record(struct nm_env *e, int metric, const char *part,
                       const char *const *labels, double value)
{
    metrics_record(metric, part, labels, value, e->ctx);
}

static void health_add(struct store *st, const char *ns, const char *job,
                       const char *health_state)
{
    struct nm_job_health *health = NM_MAKE(nm_job_health);

    health->namespace = ns;
    health->job_id = nm_arena_str(nm_arena_of(health), job);
    health->parent_id = "";
    health->state = health_state;
    row_put(st, STORE_JOB_HEALTH, health);
}

static void each_namespace_has_summaries_and_health(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct agent_metrics *metrics = metrics_new_default(arena);
    struct nm_env recording = { .measure = env_record, .ctx = metrics };
    struct store *st = store_new_with_namespaces();
    struct nomad_metrics_set set;

    (void)state;
    summary_add(st, "a", "huge", 2 * SUMMARY_GROUPS_MAX);
    summary_add(st, "z", "web", 3);
    for (int i = 0; i < 2 * SUMMARY_GROUPS_MAX; i++)
        health_add(st, "a", nm_arena_printf(arena, "job%d", i), "down");
    health_add(st, "z", "web", "degraded");
    assert_false(summaries_measure(&recording, st, false, 0));
    health_measure(&recording, st, 0);
    metrics_set(metrics, false, arena, &set);
    assert_int_equal(set_count(&set, "nomad.nomad.job_summary", "z"), 3 * 7);
    assert_int_equal(set_count(&set, "nomad.nomad.job_summary", "a"),
                     (SUMMARY_GROUPS_MAX - 3) * 7);
    assert_int_equal(set_count(&set, "nomad.nomad.job_health", "z"), 1);
    assert_int_equal(set_count(&set, "nomad.nomad.job_health", "a"), SUMMARY_GROUPS_MAX);
    store_free(st);
    metrics_free(metrics);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(complete_interval_is_returned),
        cmocka_unit_test(summaries_of_children_are_skipped),
        cmocka_unit_test(unchanged_summaries_are_skipped),
        cmocka_unit_test(health_of_jobs_is_current),
        cmocka_unit_test(exported_labels_are_utf8),
        cmocka_unit_test(longest_prefix_filter_wins),
        cmocka_unit_test(exporters_get_sums_since_the_start),
        cmocka_unit_test(process_metrics_are_for_prometheus_only),
        cmocka_unit_test(gauge_lasts_until_the_next_collection),
        cmocka_unit_test(each_namespace_has_a_share_of_the_entries),
        cmocka_unit_test(each_namespace_has_summaries_and_health),
        cmocka_unit_test(stale_gauge_is_removed),
        cmocka_unit_test(restarts_add_up_over_minutes),
        cmocka_unit_test(text_of_an_interval_is_shared),
        cmocka_unit_test(number_of_summary_gauges_is_limited),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
