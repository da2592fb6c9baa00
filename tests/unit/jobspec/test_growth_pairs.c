/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that the memory for a job never grows with the product of a text's length and a
 * list's length. The test finds the texts, lists and maps of the recorded jobs through
 * the object tables, so it covers new members, too. test_growth.c tests single lists. */
#include "lines.h"
#include "base/memory/arena_fit.h"
#include "jobspec/jobspec.h"

/* MANY copies of the long text exceed the allowance of jobspec_check_growth(). */
enum { FEW = 2, MANY = 20, LONG_BYTES = 64 << 10, GROWTH_MAX_BYTES = 16 * LONG_BYTES };
enum { MEMBERS_MAX = 2048 };

struct member {
    const struct nomad_schema *schema;
    uint32_t row;
    void *object;
};

struct members {
    size_t count;
    struct member all[MEMBERS_MAX];
};

static char long_text[LONG_BYTES];

static const struct nomad_field *member_get_field(const struct member *member)
{
    return nm_row(member->schema, member->row);
}

static void members_collect(struct members *members, const struct nomad_schema *schema,
                            void *object)
{
    for (uint32_t row = 0; object && row < schema->n; row++) {
        const struct nomad_field *field = nm_row(schema, row);
        void *value = NM_AT_OFFSET(object, field);
        size_t position = members->count++;

        assert_true(position < MEMBERS_MAX);
        if (field->kind == NM_K_BLOCK)
            members_collect(members, field->sub, *(void **)value);
        if (field->kind == NM_K_LIST && ((nm_list *)value)->n)
            members_collect(members, field->sub, ((nm_list *)value)->v[0]);
        if (field->kind == NM_K_DICT && ((nm_dict *)value)->n)
            members_collect(members, field->sub, ((nm_dict *)value)->v[0]);
        members->all[position] = (struct member){ schema, row, object };
    }
}

/* Returns a copy of `model` with another name, or an empty block if `model` is NULL. */
static void *block_new(const struct nomad_schema *schema, const void *model,
                       const char *name, struct nm_arena *arena)
{
    void *block = model ? nm_copy_(schema, model, arena) : nm_new_(schema, arena);

    for (uint32_t row = 0; model && row < schema->n; row++) {
        const struct nomad_field *field = nm_row(schema, row);

        if (nm_streq(field->api, "Name") || nm_streq(field->api, "Label"))
            *(const char **)NM_AT_OFFSET(block, field) = name;
    }
    return block;
}

static bool field_has_entries(const struct nomad_field *field)
{
    return field->kind == NM_K_LIST || field->kind == NM_K_DICT ||
           field->kind == NM_K_STRINGS || field->kind == NM_K_MAP ||
           field->kind == NM_K_STRINGSMAP;
}

static void member_add_entry(const struct member *member, const char *name,
                             struct nm_arena *arena)
{
    const struct nomad_field *field = member_get_field(member);
    void *value = NM_AT_OFFSET(member->object, field);
    nm_list *list = value;
    nm_dict *dict = value;

    nm_set_bit(member->object, member->row, true);
    if (field->kind == NM_K_LIST)
        nm_list_push(arena, list,
                     block_new(field->sub, list->n ? list->v[0] : NULL, name, arena));
    else if (field->kind == NM_K_DICT)
        nm_dict_put(arena, dict, name,
                    block_new(field->sub, dict->n ? dict->v[0] : NULL, name, arena));
    else if (field->kind == NM_K_STRINGS)
        nm_strings_push(arena, value, name);
    else if (field->kind == NM_K_MAP)
        nm_map_set(arena, value, name, name);
    else
        nm_strings_map_push(arena, value, name, name);
}

/* Processes a job like a request for a plan, and returns the bytes that this needs. */
static size_t job_measure(struct nm_job *job, struct nm_arena *arena)
{
    size_t before = nm_arena_get_used(arena);
    struct jobspec_admission admission = { 0 };
    struct jobspec_warnings found = { 0 };

    if (jobspec_check_growth(job, NM_UNREAD) < 0)
        return 0;
    nm_strings_push(arena, &admission.vault_clusters, "default");
    jobspec_canonicalize_client(job, arena);
    jobspec_canonicalize(job, arena);
    jobspec_complete(job, &admission, arena, &found.warnings);
    if (jobspec_admit_by(job, &admission, arena, NM_UNREAD) == 0 &&
        jobspec_validate_by(job, &admission, arena, &found) == 0)
        jobspec_diff_make(NULL, job, true, arena);
    (void)NM_COPY(arena, nm_job, job); /* Shared texts are separate in the log. */
    return nm_arena_get_used(arena) - before;
}

/* `list` and `text` are positions in the members of the job. */
static size_t pair_measure(const struct nm_job *model, size_t list, size_t text,
                           int count)
{
    static struct members members;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_job *job = NM_COPY(arena, nm_job, model);
    const struct member *member = &members.all[text];

    members.count = 0;
    members_collect(&members, &nm_job_schema, job);
    for (int i = 0; i < count; i++)
        member_add_entry(&members.all[list], nm_arena_printf(arena, "n%d", i), arena);
    *(const char **)NM_AT_OFFSET(member->object, member_get_field(member)) = long_text;
    nm_set_bit(member->object, member->row, true);
    return job_measure(job, arena);
}

/* Checks a list with each text of the job. Each pair of rows is checked once with copies
 * of a recorded entry. Lists without an entry get empty blocks, which cause errors; they
 * are checked with the names of the job's blocks. */
static void list_check(struct lines *lines, const struct nm_job *job,
                       const struct members *members, size_t list, struct nm_map *seen)
{
    const struct member *entries = &members->all[list];
    const struct nomad_field *field = member_get_field(entries);
    bool is_empty = !*(uint32_t *)NM_AT_OFFSET(entries->object, field);

    for (size_t text = 0; text < members->count; text++) {
        const struct member *member = &members->all[text];
        const struct nomad_field *row = member_get_field(member);
        char pair[256];
        size_t bytes;

        if (row->kind != NM_K_STRING ||
            (is_empty && !nm_streq(row->api, "Name") && !nm_streq(row->api, "ID")))
            continue;
        snprintf(pair, sizeof pair, "%s.%s with %s%s.%s", member->schema->name, row->api,
                 is_empty ? "new " : "", entries->schema->name, field->api);
        if (nm_map_put(seen, pair, seen))
            continue;
        bytes = pair_measure(job, list, text, MANY);
        if (bytes > GROWTH_MAX_BYTES &&
            bytes > GROWTH_MAX_BYTES + pair_measure(job, list, text, FEW))
            lines_fail(lines, "%s needs %zu KiB\n", pair, bytes >> 10);
    }
}

static void entries_do_not_repeat_long_texts(void **state)
{
    static struct members members;
    _cleanup_(nm_map_freep) struct nm_map *seen = nm_map_new();
    struct lines lines;

    (void)state;
    lines_open(&lines, "jobs.jsonl");
    while (lines_next(&lines)) {
        struct nm_job *job = line_object(&lines, &nm_job_schema, "job", NM_JSON_CLIENT);

        assert_int_equal(jobspec_check_growth(job, NM_UNREAD), 0);
        members.count = 0;
        members_collect(&members, &nm_job_schema, job);
        for (size_t i = 0; i < members.count; i++)
            if (field_has_entries(member_get_field(&members.all[i])))
                list_check(&lines, job, &members, i, seen);
    }
    print_message("%zu pairs\n", (size_t)nm_map_count(seen));
    assert_true(nm_map_count(seen) > 1000);
    lines_close(&lines);
}

static struct nm_job *job_new(struct nm_task *task, struct nm_arena *arena)
{
    struct nm_job *job = NM_NEW(arena, nm_job);
    struct nm_task_group *group = NM_NEW(arena, nm_task_group);

    job->id = group->name = task->name = "web";
    NM_SET(nm_job, job, id);
    NM_SET(nm_task_group, group, name);
    task->driver = "exec";
    nm_list_push(arena, &group->tasks, task);
    nm_list_push(arena, &job->task_groups, group);
    return job;
}

/* A diff names each value of a config by all keys that lead to it. */
static void diff_does_not_repeat_long_keys(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_task *task = NM_NEW(arena, nm_task);

    (void)state;
    task->config = nm_value_list(arena);
    for (int i = 0; i < 1000; i++)
        nm_value_add(arena, task->config, nm_value_int(arena, 1));
    for (int depth = 0; depth < 20; depth++) {
        struct nm_value *map = nm_value_map(arena);

        nm_value_put(arena, map, nm_arena_strn(arena, long_text, 1000), task->config);
        task->config = map;
    }
    assert_in_range(job_measure(job_new(task, arena), arena), 0, GROWTH_MAX_BYTES);
}

static void large_template_with_script_is_accepted(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_task *task = NM_NEW(arena, nm_task);
    struct nm_template *template = NM_NEW(arena, nm_template);

    (void)state;
    template->embedded_tmpl = long_text;
    template->change_script = NM_NEW(arena, nm_change_script);
    for (int i = 0; i < MANY; i++)
        nm_strings_push(arena, &template->change_script->args, "-v");
    nm_list_push(arena, &task->templates, template);
    assert_int_equal(jobspec_check_growth(job_new(task, arena), NM_UNREAD), 0);
}

static void groups_do_not_repeat_large_rules(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_job *job = job_new(NM_NEW(arena, nm_task), arena);
    struct nm_spread *spread = NM_NEW(arena, nm_spread);

    (void)state;
    nm_list_push(arena, &job->spreads, spread);
    for (int i = 0; i < 4000; i++)
        nm_list_push(arena, &spread->spread_target, NM_NEW(arena, nm_spread_target));
    assert_int_equal(jobspec_check_growth(job, NM_UNREAD), 0);
    for (int i = 0; i < 1000; i++)
        nm_list_push(arena, &job->task_groups, job->task_groups.v[0]);
    assert_true(jobspec_check_growth(job, NM_UNREAD) < 0);
    spread->spread_target.n = 50;
    assert_int_equal(jobspec_check_growth(job, NM_UNREAD), 0);
}

static void references_are_limited(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
    struct nm_task *task = NM_NEW(arena, nm_task);
    struct nm_error error = { 0 };

    (void)state;
    for (int i = 0; i <= 65536; i++)
        nm_buf_puts(&text, "${");
    nm_map_add(arena, &task->env, "A", nm_buf_cstr(&text));
    assert_true(jobspec_check_size(job_new(task, arena), &error) < 0);
    assert_non_null(strstr(error.what, "65537 references"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(diff_does_not_repeat_long_keys),
        cmocka_unit_test(large_template_with_script_is_accepted),
        cmocka_unit_test(groups_do_not_repeat_large_rules),
        cmocka_unit_test(references_are_limited),
        cmocka_unit_test(entries_do_not_repeat_long_texts),
    };

    memset(long_text, 'x', sizeof long_text - 1);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
