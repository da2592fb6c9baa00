/* SPDX-License-Identifier: Apache-2.0 */
/* Compares the delays and limits of rescheduling with recorded series of failures. */
#include "../../table.h"

#include "model/model.h"
#include "sched/reschedule.h"
#include "sched/sched.h"

struct series {
    struct nm_arena *arena;
    struct nm_reschedule_policy *policy;
    struct nm_alloc *alloc;
    int64_t runs[CELLS_MAX];
    int n_runs, step;
};

static int64_t parse_duration(const char *text)
{
    int64_t ns = 0;

    assert_int_equal(nm_duration_parse(text, &ns), 0);
    return ns;
}

static struct nm_alloc *failed_alloc(struct series *series, const struct nm_alloc *prev)
{
    struct nm_alloc *al = NM_NEW(series->arena, nm_alloc);
    struct nm_job *job = NM_NEW(series->arena, nm_job);
    struct nm_task_group *tg = NM_NEW(series->arena, nm_task_group);

    tg->name = "g";
    tg->reschedule_policy = series->policy;
    nm_list_push(series->arena, &job->task_groups, tg);
    al->id = prev ? "later" : "first";
    al->node_id = "n";
    al->job = job;
    al->task_group = "g";
    al->desired_status = "run";
    al->client_status = "failed";
    return al;
}

static void set_failed_at(struct series *series, int64_t at_ns)
{
    struct nm_task_state *state = NM_NEW(series->arena, nm_task_state);

    state->state = "dead";
    state->failed = true;
    state->finished_at = nm_time_from_ns(at_ns);
    nm_dict_put(series->arena, &series->alloc->task_states, "t", state);
}

/* Returns a tracker with all events, because the recording keeps them all and only the
 * policy is compared. */
static struct nm_reschedule_tracker *
tracker_keep_all_events(struct series *series, const struct nm_alloc *prev, int64_t at_ns)
{
    struct nm_reschedule_tracker *to = NM_NEW(series->arena, nm_reschedule_tracker);
    const struct nm_reschedule_tracker *next =
        sched_tracker_new_attempt(prev, at_ns, series->arena);

    for (uint32_t i = 0;
         prev->reschedule_tracker && i < prev->reschedule_tracker->events.n; i++)
        nm_list_push(series->arena, &to->events, prev->reschedule_tracker->events.v[i]);
    nm_list_push(series->arena, &to->events, next->events.v[next->events.n - 1]);
    return to;
}

static void series_check_step(struct series *series, const struct row *row)
{
    int64_t base = INT64_C(1700000000) * NM_SECOND;
    int64_t at = base + cell_int(row, 1) * NM_SECOND, next = at, events;
    struct sched_reschedule got;
    const struct nm_reschedule_tracker *tracker;
    struct nm_alloc *prev;

    set_failed_at(series, at);
    sched_reschedule_next(series->alloc, at, &got);
    if (cell_is(row, 4, "1") != got.eligible)
        fail_msg("line %d: eligible %d", row->line, got.eligible);
    if (sched_reschedule_delay(series->alloc) != parse_duration(row->c[2]))
        fail_msg("line %d: delay %lld", row->line, (long long)got.delay_ns);
    if (*row->c[3] && got.at_ns != base + cell_int(row, 3) * NM_SECOND)
        fail_msg("line %d: at %lld", row->line, (long long)(got.at_ns - base));
    if (sched_should_reschedule(series->alloc, at) != cell_is(row, 5, "1"))
        fail_msg("line %d: should", row->line);
    tracker = series->alloc->reschedule_tracker;
    events = tracker && tracker->events.n ? got.attempted : 0;
    if (got.limit && events != cell_int(row, 6))
        fail_msg("line %d: attempted %lld", row->line, (long long)events);
    /* the next allocation starts at the end of the delay */
    next += sched_reschedule_delay(series->alloc);
    prev = series->alloc;
    series->alloc = failed_alloc(series, prev);
    series->alloc->reschedule_tracker = tracker_keep_all_events(series, prev, next);
    series->step++;
}

static void delays_match_recorded_answers(void **state)
{
    struct series series = { .arena = nm_arena_new() };
    struct table table;
    struct row *row;
    int n = 0;

    (void)state;
    table_open(&table, "reconcile/reschedule.tsv");
    while ((row = table_next(&table)) != NULL) {
        if (cell_is(row, 0, "policy")) {
            series.policy = NM_NEW(series.arena, nm_reschedule_policy);
            series.policy->attempts = cell_int(row, 1);
            series.policy->interval.ns = parse_duration(row->c[2]);
            series.policy->delay.ns = parse_duration(row->c[3]);
            series.policy->delay_function = nm_arena_str(series.arena, row->c[4]);
            series.policy->max_delay.ns = parse_duration(row->c[5]);
            series.policy->unlimited = cell_is(row, 6, "1");
            series.alloc = failed_alloc(&series, NULL);
            n++;
        } else if (cell_is(row, 0, "step")) {
            series_check_step(&series, row);
        }
    }
    print_message("reschedule_delay %d/%d\n", n, n);
    table_close(&table);
    nm_arena_free(series.arena);
}

static void alloc_index_is_parsed_from_the_name(void **state)
{
    (void)state;
    assert_int_equal(sched_alloc_index("web.front[12]"), 12);
    assert_int_equal(sched_alloc_index("web.front"), -1);
    assert_int_equal(sched_alloc_index("web.a[1].front[0]"), 0);
    assert_int_equal(sched_alloc_index("web.front[x]"), -1);
    assert_int_equal(sched_alloc_index(NULL), -1);
}

static void batch_work_that_may_be_complete_is_not_rescheduled(void **state)
{
    static const struct {
        const char *type, *next_event;
        int code;
        bool is_rescheduled, is_prestart;
    } rows[] = {
        { "batch", "Not Restarting", -1, false, false },
        { "batch", "Not Restarting", 1, true, false },
        { "batch", "Restarting", -1, true, false }, /* the next start has failed */
        { "batch", "Not Restarting", -1, true, true },
        { "service", "Not Restarting", -1, true, false },
    };
    struct nm_reschedule_policy policy = { .unlimited = true };
    struct series series = { .arena = nm_arena_new(), .policy = &policy };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        struct nm_task_event end = { .type = "Terminated",
                                     .exit_code = rows[i].code,
                                     .message = "reason" };
        struct nm_task_event next = { .type = rows[i].next_event };
        struct nm_task_lifecycle_config prestart = { .hook = "prestart" };
        struct nm_task spec = { .name = "t" };
        struct nm_task_group *group;
        struct nm_task_state *task;
        int64_t at_ns;

        series.alloc = failed_alloc(&series, NULL);
        series.alloc->job->type = rows[i].type;
        spec.lifecycle = rows[i].is_prestart ? &prestart : NULL;
        group = series.alloc->job->task_groups.v[0];
        nm_list_push(series.arena, &group->tasks, &spec);
        set_failed_at(&series, NM_SECOND);
        task = series.alloc->task_states.v[0];
        nm_list_push(series.arena, &task->events, &end);
        nm_list_push(series.arena, &task->events, &next);
        assert_int_equal(sched_next_reschedule(series.alloc, &at_ns),
                         rows[i].is_rescheduled);
    }
    nm_arena_free(series.arena);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(delays_match_recorded_answers),
        cmocka_unit_test(alloc_index_is_parsed_from_the_name),
        cmocka_unit_test(batch_work_that_may_be_complete_is_not_rescheduled),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
