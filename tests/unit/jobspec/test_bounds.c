/* SPDX-License-Identifier: Apache-2.0 */
/* Walks the schema of a job. Each number and list needs a row in bounds.tbl.h, and each
 * list, text and duration must be refused above its limit, wherever it occurs. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>

#include "jobspec/jobspec.h"

enum {
#define GROUP(name, what, max, block) name = (max),
#include "jobspec/validate/bounds.tbl.h"
};

static const struct bound_row {
    const struct nomad_schema *schema;
    uint32_t index;
    uint32_t length_max; /* 0 for a number */
} rows[] = {
#define LIST(object, member, limit) { &object##_schema, object##_F_##member, limit },
#define NUMBER(object, member, bound) { &object##_schema, object##_F_##member, 0 },
#include "jobspec/validate/bounds.tbl.h"
};

static struct nm_arena *arena;
static struct nm_job *job;
static char *long_text;
static const char *texts[LONGEST_LIST + 1];
static nomad_strings zeros[LONGEST_LIST + 1]; /* values of any kind of list */
static bool was_visited[NM_COUNT(rows)];

static uint32_t row_get_length(const struct nomad_schema *schema, uint32_t index)
{
    for (size_t i = 0; i < NM_COUNT(rows); i++)
        if (rows[i].schema == schema && rows[i].index == index) {
            was_visited[i] = true;
            return rows[i].length_max;
        }
    fail_msg("%s.%s needs a row in bounds.tbl.h", schema->name,
             nm_row(schema, index)->api);
    return 0;
}

/* Checks that the job is refused while the member has this value. */
static void value_check_refused(const struct nomad_field *field, void *member,
                                const void *value, size_t size)
{
    nomad_map saved;

    assert_int_equal(jobspec_check_size(job, NM_UNREAD), 0);
    memcpy(&saved, member, size);
    memcpy(member, value, size);
    if (jobspec_check_size(job, NM_UNREAD) == 0)
        fail_msg("%s is accepted above its limit", field->api);
    memcpy(member, &saved, size);
}

static void member_check_limit(const struct nomad_field *field, void *member,
                               uint32_t length)
{
    static void *blocks[LONGEST_LIST + 1];
    void *block = field->sub ? nm_new_(field->sub, arena) : NULL;
    nm_list list = { length, block ? blocks : (void **)zeros };
    nm_dict map = { length, texts, list.v };
    struct nm_value any = { .type = NM_LIST, .n = length, .v = (void *)zeros };

    for (uint32_t i = 0; i < length; i++)
        blocks[i] = block;
    switch (field->kind) {
    case NM_K_INT:
    case NM_K_UINT:
    case NM_K_FLOAT:
    case NM_K_BYTES:
        break;
    case NM_K_DURATION:
        value_check_refused(field, member, &(int64_t){ INT64_MAX }, sizeof(int64_t));
        break;
    case NM_K_ANY:
        value_check_refused(field, member, &(void *){ &any }, sizeof(void *));
        break;
    case NM_K_STRINGS:
    case NM_K_INTS:
    case NM_K_LIST:
        value_check_refused(field, member, &list, sizeof list);
        break;
    case NM_K_MAP:
    case NM_K_STRINGSMAP:
    case NM_K_DICT:
        value_check_refused(field, member, &map, sizeof map);
        break;
    default:
        fail_msg("validate_size.c does not count the kind of %s", field->api);
    }
}

static void *member_add_block(const struct nomad_field *field, void *member)
{
    void *block = field->kind == NM_K_EMBED ? member : nm_new_(field->sub, arena);

    if (field->kind == NM_K_BLOCK)
        *(void **)member = block;
    else if (field->kind == NM_K_LIST)
        nm_list_push(arena, member, block);
    else if (field->kind == NM_K_DICT)
        nm_dict_put(arena, member, "name", block);
    return block;
}

/* Returns the shortest text that the member must refuse. */
static char *member_get_long_text(const struct nomad_schema *schema, uint32_t index)
{
#define TEXT(object, member)                                                             \
    if (schema == &object##_schema && index == object##_F_##member)                      \
        return long_text;
#include "jobspec/validate/bounds.tbl.h"
    return long_text + TEXT_BYTES - LONGEST_TEXT;
}

static void object_check_members(const struct nomad_schema *schema, void *object)
{
    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = nm_row(schema, i);
        void *member = (char *)object + field->offset;

        /* The servers replace the author by a copy of a stored token. */
        if (field->kind == NM_K_BOOL || field->sub == &nm_task_group_schema ||
            field->sub == &nm_acl_token_schema)
            continue;
        if (field->kind == NM_K_STRING)
            value_check_refused(field, member,
                                &(char *){ member_get_long_text(schema, i) },
                                sizeof(char *));
        else if (field->kind != NM_K_BLOCK && field->kind != NM_K_EMBED)
            member_check_limit(field, member, row_get_length(schema, i) + 1);
        if (field->sub)
            object_check_members(field->sub, member_add_block(field, member));
    }
}

static void each_quantity_of_a_job_has_a_bound(void **state)
{
    (void)state;
    arena = nm_arena_new();
    long_text = memset(nm_alloc(TEXT_BYTES + 2), 'x', TEXT_BYTES + 1);
    for (size_t i = 0; i < NM_COUNT(texts); i++)
        texts[i] = "";
    job = NM_NEW(arena, nm_job);
    nm_list_push(arena, &job->task_groups, NM_NEW(arena, nm_task_group));
    object_check_members(&nm_job_schema, job);
    object_check_members(&nm_task_group_schema, job->task_groups.v[0]);
    for (size_t i = 0; i < NM_COUNT(rows); i++)
        if (!was_visited[i])
            fail_msg("a row for %s is unused", rows[i].schema->name);
    free(long_text);
    nm_arena_free(arena);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(each_quantity_of_a_job_has_a_bound),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
