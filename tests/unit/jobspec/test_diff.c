/* SPDX-License-Identifier: Apache-2.0 */
/* Compares the differences of jobs, and whether they replace running tasks, with recorded
 * plans. The members of a line in diff.jsonl are: name, old, new, diff (each field as
 * type, name, old, new), and replaces (for each group). */
#include "lines.h"
#include "jobspec/jobspec.h"

#include <math.h>

/* Returns the difference in the short form of the file. */
static struct nm_value *diff_shorten(struct nm_arena *arena, const struct nm_value *value)
{
    struct nm_value *out;

    if (value->type == NM_LIST) {
        out = nm_value_list(arena);
        for (size_t i = 0; i < value->n; i++)
            nm_value_add(arena, out, diff_shorten(arena, value->v[i]));
        return out;
    }
    if (value->type != NM_MAP)
        return nm_value_copy(arena, value);
    if (nm_value_get(value, "Old")) {
        out = nm_value_list(arena);
        nm_value_add(arena, out, nm_value_get(value, "Type"));
        nm_value_add(arena, out, nm_value_get(value, "Name"));
        nm_value_add(arena, out, nm_value_get(value, "Old"));
        nm_value_add(arena, out, nm_value_get(value, "New"));
        return out;
    }
    out = nm_value_map(arena);
    for (size_t i = 0; i < value->n; i++) {
        const struct nm_value *x = value->v[i];
        if (x->type != NM_NULL && !((x->type == NM_LIST || x->type == NM_MAP) && !x->n))
            nm_value_put(arena, out, value->k[i], diff_shorten(arena, x));
    }
    return out;
}

static struct nm_job *job_read_completed(struct lines *lines, const char *key)
{
    struct nm_job *job = line_object(lines, &nm_job_schema, key, NM_JSON_CLIENT);
    struct jobspec_admission by = { 0 };
    struct nm_workload_identity *identity = NM_NEW(lines->arena, nm_workload_identity);

    if (!job)
        return NULL;
    nm_strings_push(lines->arena, &identity->audience, "vault.io");
    identity->ttl.ns = NM_HOUR;
    nm_dict_put(lines->arena, &by.vault, "default", identity);
    jobspec_canonicalize_client(job, lines->arena);
    jobspec_canonicalize(job, lines->arena);
    jobspec_admit_by(job, &by, lines->arena, NM_UNREAD);
    return job;
}

static void check_replaced_groups(struct lines *lines, const struct nm_job *old,
                                  const struct nm_job *now)
{
    const struct nm_value *want = nm_value_get(lines->v, "replaces");

    for (size_t i = 0; old && i < want->n; i++) {
        const char *why;
        if (jobspec_group_is_destructive(old, now, want->k[i], &why) != want->v[i]->b)
            lines_fail(lines, "group %s: %s\n", want->k[i],
                       *why ? why : "is not replaced");
    }
}

static void differences_match_recorded_plans(void **state)
{
    struct lines lines;

    (void)state;
    lines_open(&lines, "diff.jsonl");
    while (lines_next(&lines)) {
        struct nm_job *old = job_read_completed(&lines, "old"),
                      *now = job_read_completed(&lines, "new");
        struct nm_job_diff *diff = jobspec_diff_make(old, now, true, lines.arena);
        struct nm_value *got =
            diff_shorten(lines.arena, tree_from_object(&nm_job_diff_schema, diff,
                                                       NM_JSON_HTTP, lines.arena));
        if (!nm_value_equal(got, nm_value_get(lines.v, "diff"))) {
            struct nm_buf buffer = { 0 };
            nm_value_to_json(got, &buffer);
            lines_fail(&lines, "got %s\n", nm_buf_cstr(&buffer));
            nm_buf_done(&buffer);
        }
        check_replaced_groups(&lines, old, now);
    }
    lines_close(&lines);
}

static void job_does_not_differ_from_its_copy(void **state)
{
    struct lines lines;

    (void)state;
    lines_open(&lines, "diff.jsonl");
    while (lines_next(&lines)) {
        struct nm_job *job = job_read_completed(&lines, "new");
        struct nm_job_diff *same =
            jobspec_diff_make(job, NM_COPY(lines.arena, nm_job, job), true, lines.arena);
        if (!nm_streq(same->type, "None") || same->fields.n || same->objects.n)
            lines_fail(&lines, "differs from its copy\n");
        if (jobspec_spec_changed(job, NM_COPY(lines.arena, nm_job, job)))
            lines_fail(&lines, "an unchanged copy becomes a new version\n");
        if (!nm_streq(jobspec_diff_make(job, NULL, false, lines.arena)->type, "Deleted"))
            lines_fail(&lines, "is not deleted\n");
    }
    lines_close(&lines);
}

/* ---- each field in turn ------------------------------------------------------------ */
struct field_changer {
    struct lines *lines;
    struct nm_map *seen; /* the paths that were already changed, without list indexes */
    struct nm_job *old;
    struct nm_value *job;
};

/* Returns whether the member never appears in a difference: members that the server sets,
 * and two that Nomad omits. */
static bool path_is_ignored(const char *path)
{
    static const char *const names[] = {
        "CreateIndex", "ModifyIndex", "JobModifyIndex",    "NomadTokenID",
        "Stable",      "Status",      "StatusDescription", "SubmitTime",
        "Version",     "Update",      "Spreads",           "Adjustments",
    };

    for (size_t i = 0; i < NM_COUNT(names); i++) {
        size_t n = strlen(names[i]);
        if (!strncmp(path + 1, names[i], n) && (!path[n + 1] || path[n + 1] == '.'))
            return true;
    }
    return false;
}

static struct nm_job *job_from_value(struct field_changer *changer)
{
    struct nm_job *job = NM_NEW(changer->lines->arena, nm_job);
    struct nm_buf text = { 0 };
    struct nm_error error = { 0 };
    int r;

    nm_value_to_json(changer->job, &text);
    r = nm_json_decode(&nm_job_schema, job, (char *)text.p, text.n, NM_JSON_FULL,
                       changer->lines->arena, &error);
    nm_buf_done(&text);
    return r < 0 ? NULL : job;
}

static void check_difference(struct field_changer *changer, const char *path)
{
    struct nm_job *now = job_from_value(changer);
    struct nm_job_diff *there, *back;
    const char *why;

    if (!now || nm_equal(&nm_job_schema, changer->old, now) ||
        !nm_streq(changer->old->id, now->id))
        return;
    there = jobspec_diff_make(changer->old, now, true, changer->lines->arena);
    back = jobspec_diff_make(now, changer->old, true, changer->lines->arena);
    if (!there || !back || !nm_streq(there->type, back->type))
        lines_fail(changer->lines, "%s: differs in one direction only\n", path);
    else if (nm_streq(there->type, "None") && !path_is_ignored(path))
        lines_fail(changer->lines, "%s: no difference\n", path);
    for (size_t i = 0; i < now->task_groups.n; i++)
        jobspec_group_is_destructive(
            changer->old, now, NM_AT(nm_task_group, now->task_groups, i)->name, &why);
}

static void value_change_each(struct field_changer *changer, struct nm_value *value,
                              const char *path)
{
    struct nm_value was = *value;

    for (size_t i = 0; value->type >= NM_LIST && i < value->n; i++)
        value_change_each(
            changer, value->v[i],
            value->type == NM_LIST
                ? path
                : nm_arena_printf(changer->lines->arena, "%s.%s", path, value->k[i]));
    if (value->type == NM_NULL || nm_map_put(changer->seen, path, changer))
        return;
    switch (value->type) {
    case NM_BOOL:
        value->b = !value->b;
        break;
    case NM_INT:
        value->i++;
        break;
    case NM_FLOAT:
        value->f += 1;
        break;
    case NM_STRING:
        *value = *nm_value_str(changer->lines->arena,
                               nm_arena_printf(changer->lines->arena, "%sx", value->s));
        break;
    default:
        value->n -= value->n > 0;
        break;
    }
    check_difference(changer, path);
    *value = was;
}

static void each_changed_field_is_a_difference(void **state)
{
    struct lines lines;
    struct field_changer changer = { .lines = &lines, .seen = nm_map_new() };

    (void)state;
    lines_open(&lines, "diff.jsonl");
    while (lines_next(&lines)) {
        struct nm_job *job = job_read_completed(&lines, "new");

        changer.job = tree_from_object(&nm_job_schema, job, NM_JSON_FULL, lines.arena);
        changer.old = job_from_value(&changer);
        value_change_each(&changer, changer.job, "");
    }
    assert_true(nm_map_count(changer.seen) > 300);
    nm_map_free(changer.seen);
    lines_close(&lines);
}

/* Such numbers do not exist in JSON, but a job can arrive as MessagePack. */
static void infinite_numbers_are_shown(void **state)
{
    static const struct {
        double v;
        const char *text;
    } rows[] = { { INFINITY, "+Inf" }, { -INFINITY, "-Inf" }, { NAN, "NaN" } };
    struct nm_arena *arena = nm_arena_new();

    (void)state;
    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        struct nm_job *old = NM_NEW(arena, nm_job), *now;
        struct nm_task_group *tg = NM_NEW(arena, nm_task_group);
        struct nm_task *task = NM_NEW(arena, nm_task);
        const struct nm_job_diff *diff;
        const struct nm_object_diff *object_diff;

        old->id = "j";
        tg->name = "g";
        task->name = "t";
        nm_list_push(arena, &tg->tasks, task);
        nm_list_push(arena, &old->task_groups, tg);
        now = NM_COPY(arena, nm_job, old);
        task = NM_AT(nm_task, NM_AT(nm_task_group, now->task_groups, 0)->tasks, 0);
        task->config = nm_value_map(arena);
        nm_value_put(arena, task->config, "x", nm_value_float(arena, rows[i].v));
        diff = jobspec_diff_make(old, now, false, arena);
        object_diff = NM_AT(
            nm_object_diff,
            NM_AT(nm_task_diff, NM_AT(nm_task_group_diff, diff->task_groups, 0)->tasks, 0)
                ->objects,
            0);
        assert_string_equal(NM_AT(nm_field_diff, object_diff->fields, 0)->new,
                            rows[i].text);
    }
    nm_arena_free(arena);
}

/* ---- services ---------------------------------------------------------------------- */

/* Returns whether the group is replaced when this field of its only service changes. */
static bool service_replaces(const char *connect, const char *field)
{
    struct nm_arena *arena = nm_arena_new();
    struct nm_job *job[2];
    bool replaces;

    for (int i = 0; i < 2; i++) {
        char *text = nm_arena_printf(
            arena,
            "{\"ID\":\"j\",\"TaskGroups\":[{\"Name\":\"g\",\"Services\":[{\"Name\":\"s\","
            "\"%s\":\"%d\"%s}],\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"raw_exec\"}]}]}",
            field, i, connect);
        struct nm_error error = { 0 };

        job[i] = NM_NEW(arena, nm_job);
        assert_int_equal(nm_json_decode(&nm_job_schema, job[i], text, strlen(text),
                                        NM_JSON_FULL, arena, &error),
                         0);
    }
    replaces = jobspec_group_is_destructive(job[0], job[1], "g", NULL);
    nm_arena_free(arena);
    return replaces;
}

static void change_of_a_sidecar_service_replaces_the_group(void **state)
{
    static const char *const connect = ",\"Connect\":{\"SidecarService\":{}}";

    (void)state;
    assert_true(service_replaces(connect, "PortLabel"));
    assert_true(service_replaces(connect, "Cluster"));
    assert_false(service_replaces(connect, "OnUpdate"));
    assert_false(service_replaces("", "PortLabel"));
    assert_false(service_replaces("", "Cluster"));
}

static void repeated_constraint_is_listed_once(void **state)
{
    struct nm_arena *arena = nm_arena_new();
    struct nm_job *without = NM_NEW(arena, nm_job), *with = NM_NEW(arena, nm_job);
    struct nm_constraint *constraint = NM_NEW(arena, nm_constraint);

    (void)state;
    without->id = with->id = "j";
    constraint->operand = "distinct_hosts";
    nm_list_push(arena, &with->constraints, constraint);
    nm_list_push(arena, &with->constraints, constraint);
    assert_int_equal(jobspec_diff_make(without, with, false, arena)->objects.n, 1);
    assert_int_equal(jobspec_diff_make(with, without, false, arena)->objects.n, 1);
    nm_arena_free(arena);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(differences_match_recorded_plans),
        cmocka_unit_test(job_does_not_differ_from_its_copy),
        cmocka_unit_test(each_changed_field_is_a_difference),
        cmocka_unit_test(repeated_constraint_is_listed_once),
        cmocka_unit_test(infinite_numbers_are_shown),
        cmocka_unit_test(change_of_a_sidecar_service_replaces_the_group),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
