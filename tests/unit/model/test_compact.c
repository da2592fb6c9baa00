/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the compact format of log entries. The program prints its seed; NM_SEED sets it.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <time.h>

#include "model/layout.h"
#include "random_object.h"

static void *message_decode(const struct nomad_schema *schema,
                            const struct nm_buf *buffer, struct nm_arena *arena)
{
    struct nm_error error = { 0 };
    void *obj = nm_new_(schema, arena);

    if (nm_msgpack_decode_stored(schema, obj, buffer->p, buffer->n, arena, &error) < 0)
        fail_msg("%s: %s: %s", schema->name, error.where, error.what);
    return obj;
}

/* A packed object has the presence bits, and distinguishes nil from empty. */
static void assert_objects_identical(const struct nomad_schema *schema, const void *x,
                                     const void *y)
{
    struct nm_pool *pool = nm_pool_new();
    uint8_t *p = nm_pack(pool, schema, x), *q = nm_pack(pool, schema, y);
    uint32_t n, m;

    memcpy(&n, p, sizeof n); /* a packed block begins with its length */
    memcpy(&m, q, sizeof m);
    if (n != m || memcmp(p, q, n) != 0 || !nm_equal(schema, x, y))
        fail_msg("%s: the two formats decode to different objects", schema->name);
    nm_pack_free(pool, p);
    nm_pack_free(pool, q);
    nm_pool_free(pool);
}

/* Returns the object after its way through the compact format, and the size of that. */
static void *object_pass(const struct nomad_schema *schema, const void *obj,
                         enum nm_compact_level level, struct nm_arena *arena,
                         size_t *ret_size)
{
    struct nm_buf full = { 0 }, compact = { 0 };
    void *back;

    nm_msgpack_encode_stored(schema, obj, &full);
    nm_msgpack_encode_compact(schema, obj, level, &compact);
    back = message_decode(schema, &compact, arena);
    assert_objects_identical(schema, message_decode(schema, &full, arena), back);
    *ret_size = compact.n;
    nm_buf_done(&full);
    nm_buf_done(&compact);
    return back;
}

static void both_formats_decode_to_the_same_object(void **state)
{
    (void)state;
    for (size_t i = 0; i < NM_COUNT(all_schemas); i++)
        for (int round = 0; round < 8; round++) {
            const struct nomad_schema *schema = all_schemas[i];
            struct nm_arena *arena = nm_arena_new();
            void *obj = round ? random_object(schema, arena, round % DEPTH)
                              : nm_new_(schema, arena);
            size_t size;

            /* Code that fills an object sets the bits of only some members. */
            if (round > 5)
                ((struct nm_head *)obj)->set[0] &= nm_rng_u64(&rng);
            object_pass(schema, obj, round % 3, arena, &size);
            nm_arena_free(arena);
        }
}

/* Returns the size of a message that has many strings twice, at random addresses. */
static size_t scattered_strings_get_size(uint32_t count)
{
    struct nm_arena *arena = nm_arena_new();
    struct nm_job *job = NM_NEW(arena, nm_job);
    const char **names = NM_GET_N(arena, 2 * count, const char *);
    size_t size;

    for (uint32_t i = 0; i < count; i++) {
        char *name = NM_GET_N(arena, 32 + nm_rng_u64(&rng) % 500, char);

        snprintf(name, 32, "datacenter-%u", i);
        names[i] = names[count + i] = name;
    }
    job->datacenters = (nomad_strings){ .n = 2 * count, .v = names };
    object_pass(&nm_job_schema, job, NM_COMPACT_STRINGS, arena, &size);
    nm_arena_free(arena);
    return size;
}

/* The simulator is deterministic only if the sizes of log entries are. */
static void size_does_not_depend_on_addresses(void **state)
{
    (void)state;
    for (uint32_t count = 50; count <= 600; count += 50)
        assert_int_equal(scattered_strings_get_size(count),
                         scattered_strings_get_size(count));
}

/* An old entry names a member by its key. A new row with the same key would make that
 * ambiguous: choose another name for it. */
static void keys_of_each_object_are_unique(void **state)
{
    (void)state;
    for (size_t i = 0; i < NM_COUNT(all_schemas); i++) {
        const struct nomad_schema *schema = all_schemas[i];
        const struct nm_layout *layout = nm_layout_of(schema);

        for (uint32_t k = 0; k < schema->n; k++)
            if (schema->fields[k].api && !layout->members[k].has_unique_key)
                fail_msg("%s.%s has the key of another member", schema->name,
                         schema->fields[k].api);
    }
}

static struct nm_apply_plan_results_request *plan_new(struct nm_arena *arena, int allocs)
{
    struct nm_apply_plan_results_request *req =
        NM_NEW(arena, nm_apply_plan_results_request);
    struct nm_alloc *first = NM_NEW(arena, nm_alloc);

    first->namespace = "production";
    first->job_id = "the-name-of-a-job";
    first->allocated_resources = random_object(&nm_allocated_resources_schema, arena, 2);
    first->allocated_resources->shared->disk_mb = 300;
    for (int i = 0; i < allocs; i++) {
        struct nm_alloc *alloc = NM_SHALLOW(arena, nm_alloc, first);

        alloc->id = nm_arena_printf(arena, "%08x-0000-4000-8000-00000000abcd", i);
        nm_list_push(arena, &req->allocs_updated, alloc);
    }
    return req;
}

static void plans_keep_their_values(void **state)
{
    const struct nomad_schema *schema = &nm_apply_plan_results_request_schema;
    struct nm_arena *arena = nm_arena_new();
    struct nm_apply_plan_results_request *req = plan_new(arena, 5), *back;
    size_t size;

    (void)state;
    object_pass(schema, req, NM_COMPACT_OBJECTS, arena, &size);
    back = object_pass(schema, req, NM_COMPACT_STRINGS, arena, &size);
    assert_ptr_not_equal(NM_AT(nm_alloc, back->allocs_updated, 0)->allocated_resources,
                         NM_AT(nm_alloc, back->allocs_updated, 1)->allocated_resources);
    nm_arena_free(arena);
}

/* Returns a copy of `base` in which some members are those of `other`. */
static void *object_mix(const struct nomad_schema *schema, const void *base,
                        const void *other, struct nm_arena *arena)
{
    char *obj = nm_new_(schema, arena);

    memcpy(obj, base, schema->object_size);
    for (uint64_t left = nm_rng_below(&rng, 4); left; left--) {
        uint64_t row = nm_rng_below(&rng, schema->n);
        size_t from = schema->fields[row].offset;
        size_t to =
            row + 1 < schema->n ? schema->fields[row + 1].offset : schema->object_size;

        memcpy(obj + from, (const char *)other + from, to - from);
    }
    return obj;
}

static void similar_objects_keep_their_differences(void **state)
{
    (void)state;
    for (size_t i = 0; i < NM_COUNT(all_schemas); i++)
        for (uint32_t row = 0; row < all_schemas[i]->n; row++) {
            const struct nomad_field *field = &all_schemas[i]->fields[row];
            _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
            void *parent = nm_new_(all_schemas[i], arena), *base, *other;
            size_t size;

            /* The decoder relies on this order. */
            assert_true(!row || field[-1].offset < field->offset);
            if (field->kind != NOMAD_BLOCKS)
                continue;
            base = random_object(field->sub, arena, 1);
            other = random_object(field->sub, arena, 1);
            for (int k = 0; k < 8; k++)
                nm_list_push(arena, (nm_list *)((char *)parent + field->offset),
                             object_mix(field->sub, base, other, arena));
            object_pass(all_schemas[i], parent, NM_COMPACT_DIFFERENCES, arena, &size);
        }
}

static void only_exact_uuids_are_abbreviated(void **state)
{
    const char *names[] = { "0123abcd-0000-4000-8000-00000000abcd",
                            "0123ABCD-0000-4000-8000-00000000abcd",
                            "0123abcd-0000-4000-8000_00000000abcd",
                            "0123abcd-0000-4000-8000-00000000abcde" };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_job *job = NM_NEW(arena, nm_job);
    size_t before, after;

    (void)state;
    job->datacenters = (nomad_strings){ NM_COUNT(names), names };
    object_pass(&nm_job_schema, job, NM_COMPACT_OBJECTS, arena, &before);
    object_pass(&nm_job_schema, job, NM_COMPACT_DIFFERENCES, arena, &after);
    assert_int_equal(before - after, 3 + NM_UUID_LEN - 18);
}

static void repeated_values_are_written_once(void **state)
{
    const struct nomad_schema *schema = &nm_job_schema;
    struct nm_arena *arena = nm_arena_new();
    struct nm_job *job = NM_NEW(arena, nm_job), *back;
    struct nm_constraint *constraint = NM_NEW(arena, nm_constraint);
    size_t size;

    (void)state;
    constraint->l_target = "${attr.kernel.name}";
    job->datacenters = (nomad_strings){ 100, NM_GET_N(arena, 100, const char *) };
    for (int i = 0; i < 100; i++) {
        job->datacenters.v[i] = "the-name-of-a-datacenter";
        nm_list_push(arena, &job->constraints, constraint);
    }
    back = object_pass(schema, job, NM_COMPACT_OBJECTS, arena, &size);
    assert_in_range(size, 200 * 4, 200 * 4 + 80);
    assert_ptr_equal(back->constraints.v[0], back->constraints.v[99]);
    nm_arena_free(arena);
}

static void large_object_uses_the_format_of_nomad(void **state)
{
    const struct nomad_schema *schema = &nm_apply_plan_results_request_schema;
    struct nm_arena *arena = nm_arena_new();
    struct nm_buf full = { 0 }, compact = { 0 };
    const void *req = plan_new(arena, 2000);

    (void)state;
    nm_buf_putc(&full, 13);
    nm_buf_putc(&compact, 13);
    nm_msgpack_encode(schema, req, &full);
    nm_msgpack_encode_compact(schema, req, NM_COMPACT_DIFFERENCES, &compact);
    assert_int_equal(compact.n, full.n);
    assert_memory_equal(compact.p, full.p, full.n);
    nm_buf_done(&full);
    nm_buf_done(&compact);
    nm_arena_free(arena);
}

/* The keys are on users' disks. The first member stands for one of a later version, and
 * the second one refers to its value. */
#define KEY_NAME "\xcd\x61\x35"
static const char later_version[] =
    "\xc1\xdc\x00\x04"
    "\xcd\xff\xff\xacweb-frontend" KEY_NAME "\xd5\x01\x00\x06";

static void entry_of_a_later_version_is_read(void **state)
{
    struct nm_arena *arena = nm_arena_new();
    struct nm_buf buffer = { 0 };
    struct nm_namespace *namespace;

    (void)state;
    nm_buf_put(&buffer, later_version, sizeof later_version - 1);
    namespace = message_decode(&nm_namespace_schema, &buffer, arena);
    assert_string_equal(namespace->name, "web-frontend");
    /* Requests cannot use the format. */
    assert_true(nm_msgpack_decode(&nm_namespace_schema, namespace, buffer.p, buffer.n,
                                  arena, NM_UNREAD) < 0);
    assert_true(nm_msgpack_decode(&nm_namespace_schema, namespace, buffer.p + 1,
                                  buffer.n - 1, arena, NM_UNREAD) < 0);
    nm_buf_done(&buffer);
    nm_arena_free(arena);
}

/* An unknown member contains the base of the only group, with a UUID as its name. */
static void base_in_an_unknown_member_is_read(void **state)
{
    static const char entry[] =
        "\xc1\xdc\x00\x04"
        "\xcd\xff\xff\xdc\x00\x02" KEY_NAME "\xd8\x02ZZZZZZZZZZZZZZZZ"
        "\xaaTaskGroups\x91\x93\xd5\x01\x00\x06\xa5"
        "Count\x07";
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };
    const struct nm_task_group *group;
    const struct nm_job *job;

    (void)state;
    nm_buf_put(&buffer, entry, sizeof entry - 1);
    job = message_decode(&nm_job_schema, &buffer, arena);
    group = job->task_groups.v[0];
    assert_string_equal(group->name, "5a5a5a5a-5a5a-5a5a-5a5a-5a5a5a5a5a5a");
    assert_int_equal(group->count, 7);
}

static void damaged_message_is_rejected_or_decoded(void **state)
{
    const struct nomad_schema *schema = &nm_apply_plan_results_request_schema;
    struct nm_arena *source = nm_arena_new();
    struct nm_buf buffer = { 0 };
    size_t rejected = 0;

    (void)state;
    nm_msgpack_encode_compact(schema, plan_new(source, 4), NM_COMPACT_DIFFERENCES,
                              &buffer);
    for (int round = 0; round < 5000; round++) {
        struct nm_arena *arena = nm_arena_new();
        uint8_t *damaged = nm_arena_mem(arena, buffer.p, buffer.n);
        void *obj = nm_new_(schema, arena);

        damaged[nm_rng_below(&rng, buffer.n)] = (uint8_t)nm_rng_u64(&rng);
        if (nm_msgpack_decode_stored(schema, obj, damaged, buffer.n, arena, NM_UNREAD) <
            0)
            rejected++;
        else
            nm_unref(nm_copy_(schema, obj, NULL));
        assert_true(nm_msgpack_decode_stored(schema, nm_new_(schema, arena), buffer.p,
                                             nm_rng_below(&rng, buffer.n), arena,
                                             NM_UNREAD) < 0);
        nm_arena_free(arena);
    }
    assert_true(rejected > 0);
    nm_buf_done(&buffer);
    nm_arena_free(source);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(both_formats_decode_to_the_same_object),
        cmocka_unit_test(size_does_not_depend_on_addresses),
        cmocka_unit_test(keys_of_each_object_are_unique),
        cmocka_unit_test(plans_keep_their_values),
        cmocka_unit_test(repeated_values_are_written_once),
        cmocka_unit_test(large_object_uses_the_format_of_nomad),
        cmocka_unit_test(entry_of_a_later_version_is_read),
        cmocka_unit_test(similar_objects_keep_their_differences),
        cmocka_unit_test(only_exact_uuids_are_abbreviated),
        cmocka_unit_test(base_in_an_unknown_member_is_read),
        cmocka_unit_test(damaged_message_is_rejected_or_decoded),
    };

    if (nm_parse_u64(nm_s(getenv("NM_SEED")), &seed) < 0)
        seed = (uint64_t)time(NULL);
    print_message("seed %llu\n", (unsigned long long)seed);
    nm_rng_seed(&rng, seed);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
