/* SPDX-License-Identifier: Apache-2.0 */
/* base: memory, strings, errors, maps, lists. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "base/base.h"
#include "base/text/decimal.h"
#include "base/memory/heap.h"
#include "base/crypto/entropy.h"

static void arena_gives_zeroed_aligned_memory(void **state)
{
    struct nm_arena *arena = nm_arena_new();

    (void)state;
    for (size_t n = 1; n < 70000; n = n * 3 + 1) {
        unsigned char *p = nm_arena_get(arena, n);
        assert_int_equal((uintptr_t)p % alignof(max_align_t), 0);
        for (size_t i = 0; i < n; i++)
            assert_int_equal(p[i], 0);
        memset(p, 0xff, n);
    }
    assert_string_equal(nm_arena_printf(arena, "%s-%d", "x", 7), "x-7");
    assert_null(nm_arena_str(arena, NULL));
    nm_arena_free(arena);
}

static void counter_decrement(void *arg)
{
    --*(int *)arg;
}

/* Most arenas hold one object and a few texts. */
static void arena_of_one_object_is_small(void **state)
{
    struct nm_arena *arena = nm_arena_new();
    size_t size;

    (void)state;
    nm_arena_get(arena, 700);
    size = nm_arena_size(arena);
    assert_in_range(size, 700, 1600);
    nm_arena_str(arena, "the name of the object");
    assert_int_equal(nm_arena_size(arena), size);
    nm_arena_free(arena);
}

static void arena_keeps_others_alive(void **state)
{
    struct nm_arena *a = nm_arena_new(), *b = nm_arena_new();
    int alive = 1;

    (void)state;
    nm_arena_atexit(b, counter_decrement, &alive);
    nm_arena_keep(a, b);
    nm_arena_keep(a, b); /* a second time changes nothing */
    nm_arena_free(b);
    assert_int_equal(alive, 1);
    nm_arena_free(a);
    assert_int_equal(alive, 0);
}

static void cleared_arena_can_be_filled_again(void **state)
{
    struct nm_arena *a = nm_arena_new(), *b = nm_arena_new();
    int alive = 1;

    (void)state;
    nm_arena_clear(a, 1000);
    nm_arena_atexit(b, counter_decrement, &alive);
    nm_arena_keep(a, b);
    nm_arena_free(b);
    for (int round = 0; round < 3; round++) {
        for (size_t n = 1; n < 70000; n = n * 3 + 1) {
            unsigned char *p = nm_arena_get(a, n);

            for (size_t i = 0; i < n; i++)
                assert_int_equal(p[i], 0);
            memset(p, 0xff, n);
        }
        nm_arena_clear(a, round ? SIZE_MAX : 1000);
        assert_int_equal(alive, 0);
        assert_true(round || nm_arena_size(a) < 2000);
    }
    nm_arena_free(a);
}

/* Each iteration of the event loop frees a part of a large arena. */
static void large_arena_is_freed_in_parts(void **state)
{
    struct nm_arena *a = nm_arena_new();
    int alive = 5000, before, turns = 0;

    (void)state;
    for (int i = 0; i < 5000; i++) {
        struct nm_arena *b = nm_arena_new();

        nm_arena_atexit(b, counter_decrement, &alive);
        nm_arena_keep(a, b);
        nm_arena_free(b);
    }
    while (nm_heap_settle()) {
    }
    nm_arena_free(a);
    assert_int_equal(alive, 5000);
    do {
        before = alive;
        turns++;
    } while (nm_heap_settle() && before - alive <= 250);
    assert_int_equal(alive, 0);
    assert_in_range(turns, 20, 30);
}

static void few_large_arenas_wait_to_be_freed(void **state)
{
    int alive = 4;

    (void)state;
    while (nm_heap_settle()) {
    }
    for (int i = 0; i < 4; i++) {
        struct nm_arena *arena = nm_arena_new();

        nm_arena_atexit(arena, counter_decrement, &alive);
        nm_arena_get(arena, 33u << 20);
        nm_arena_free(arena);
    }
    assert_int_equal(alive, 2);
    while (nm_heap_settle()) {
    }
    assert_int_equal(alive, 0);
}

/* The answer of a long list keeps each of its rows. */
static void few_keeping_arenas_wait_to_be_freed(void **state)
{
    int alive = 100;

    (void)state;
    while (nm_heap_settle()) {
    }
    for (int i = 0; i < 100; i++) {
        struct nm_arena *answer = nm_arena_new();

        nm_arena_atexit(answer, counter_decrement, &alive);
        for (int k = 0; k < 1000; k++) {
            _cleanup_(nm_arena_freep) struct nm_arena *row = nm_arena_new();

            nm_arena_keep(answer, row);
        }
        nm_arena_free(answer);
    }
    assert_int_equal(alive, 8);
    while (nm_heap_settle()) {
    }
    assert_int_equal(alive, 0);
}

/* An arena that is kept several times uses the memory of one reference. */
static void arena_holds_each_kept_arena_once(void **state)
{
    enum { MANY = 3000 };
    struct nm_arena *arena = nm_arena_new(), *other[MANY];
    size_t held;
    int alive = MANY;

    (void)state;
    for (int i = 0; i < MANY; i++) {
        other[i] = nm_arena_new();
        nm_arena_atexit(other[i], counter_decrement, &alive);
        nm_arena_keep(arena, other[i]);
        nm_arena_keep(arena, other[i / 2]);
    }
    held = nm_arena_size(arena);
    for (int i = 0; i < MANY; i++)
        nm_arena_keep(arena, other[i]);
    assert_int_equal(nm_arena_size(arena), held);
    for (int i = 0; i < MANY; i++)
        nm_arena_free(other[i]);
    assert_int_equal(alive, MANY);
    nm_arena_free(arena);
    assert_int_equal(alive, 0);
}

static void buf_grows(void **state)
{
    struct nm_buf buffer = { 0 };

    (void)state;
    for (int i = 0; i < 1000; i++)
        nm_buf_printf(&buffer, "%d,", i);
    assert_true(nm_has_prefix(nm_buf_cstr(&buffer), "0,1,2,"));
    assert_true(nm_has_suffix(nm_buf_cstr(&buffer), "998,999,"));
    nm_buf_drop(&buffer, 2);
    assert_true(nm_has_prefix(nm_buf_cstr(&buffer), "1,2,"));
    nm_buf_done(&buffer);
}

static void map_keeps_order(void **state)
{
    struct nm_map *map = nm_map_new();
    char seen[8] = "";

    (void)state;
    assert_null(nm_map_put(map, "b", "1"));
    assert_null(nm_map_put(map, "a", "2"));
    assert_string_equal(nm_map_put(map, "b", "3"), "1");
    assert_string_equal(nm_map_get(map, "b"), "3");
    for (struct nm_map_iter iter = { 0 }; nm_map_next(map, &iter);)
        strcat(seen, iter.key);
    assert_string_equal(seen, "ba");
    assert_string_equal(nm_map_del(map, "b"), "3");
    assert_int_equal(nm_map_count(map), 1);
    nm_map_free(map);
}

/* The table of the map is replaced several times meanwhile, chain by chain. */
static void map_grows_and_shrinks(void **state)
{
    enum { MANY = 5000 };
    struct nm_map *map = nm_map_new();
    char key[16];
    size_t n = 0;

    (void)state;
    for (size_t i = 0; i < MANY; i++) {
        snprintf(key, sizeof key, "k%zu", i);
        assert_null(nm_map_put(map, key, (void *)(i + 1)));
        snprintf(key, sizeof key, "k%zu", i / 2);
        assert_ptr_equal(nm_map_get(map, key), (void *)(i / 2 + 1));
        if (i % 4 == 1) { /* delete the even ones of the first half */
            assert_ptr_equal(nm_map_del(map, key), (void *)(i / 2 + 1));
            assert_null(nm_map_get(map, key));
        }
    }
    for (struct nm_map_iter iter = { 0 }; nm_map_next(map, &iter); n++)
        if (n % 2)
            nm_map_del(map, iter.key);
    assert_int_equal(n, MANY - MANY / 4);
    assert_int_equal(nm_map_count(map), n - n / 2);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(map, &iter);)
        assert_ptr_equal(nm_map_get(map, iter.key), iter.val);
    nm_map_free(map);
}

static void errors_contain_their_path(void **state)
{
    struct nm_error error = { 0 };
    char text[256];

    (void)state;
    assert_int_equal(nm_fail(&error, -EINVAL, "'%s' is required", "driver"), -EINVAL);
    nm_error_prepend_key(&error, "task", "web");
    nm_error_prepend_index(&error, "group", 2);
    nm_error_prepend(&error, "job");
    nm_error_text(&error, text, sizeof text);
    assert_string_equal(text, "job.group[2].task[web]: 'driver' is required");
    nm_fail_http(&error, 404, "job not found");
    assert_int_equal(nm_error_http(&error), 404);
    assert_int_equal(error.code, -NM_ENOTFOUND);
    assert_string_equal(nm_code_text(-NM_ENOLEADER), "No cluster leader");
    for (int i = 0; i < 300; i++) /* a long path is truncated without an overflow */
        nm_error_prepend(&error, "abcdefghij");
}

static void globs_match_wildcards(void **state)
{
    (void)state;
    assert_true(nm_glob("edge-*", "edge-eu"));
    assert_true(nm_glob("*", ""));
    assert_true(nm_glob("a*b*c", "aXbYbZc"));
    assert_true(nm_glob("a**b*", "ab"));
    assert_false(nm_glob("ab*bc", "abc"));
    assert_false(nm_glob("*ab*b", "ab"));
    assert_false(nm_glob("a*b", "ac"));
    assert_false(nm_glob("", "a"));
    assert_true(nm_glob("", ""));
}

static void long_texts_are_found_at_each_position(void **state)
{
    char text[400], part[50];

    (void)state;
    memset(part, 'b', sizeof part - 1);
    part[sizeof part - 1] = '\0';
    for (size_t at = 0; at + sizeof part <= sizeof text; at++) {
        memset(text, 'a', sizeof text - 1);
        text[sizeof text - 1] = '\0';
        assert_null(nm_find_text(text, part));
        memcpy(text + at, part, sizeof part - 1);
        assert_ptr_equal(nm_find_text(text, part), text + at);
    }
}

static void invalid_numbers_are_rejected(void **state)
{
    int64_t v;
    double d;

    (void)state;
    assert_int_equal(nm_parse_i64("-12", &v), 0);
    assert_int_equal(v, -12);
    assert_int_equal(nm_parse_i64("12x", &v), -EINVAL);
    assert_int_equal(nm_parse_i64("", &v), -EINVAL);
    assert_int_equal(nm_parse_i64("99999999999999999999", &v), -ERANGE);
    assert_int_equal(nm_parse_f64("1.5e3", &d), 0);
    assert_true(d == 1500);
    assert_int_equal(nm_parse_f64("nan", &d), -EINVAL);
}

static void similar_names_are_suggested(void **state)
{
    const char *names[] = { "count", "constraint", "network" };

    (void)state;
    assert_string_equal(nm_did_you_mean("cuont", names, 3), "count");
    assert_null(nm_did_you_mean("zebra", names, 3));
    assert_string_equal(
        nm_did_you_mean("jbo", (const char *[]){ "node", "job", "var" }, 3), "job");
    assert_string_equal(
        nm_did_you_mean("jb", (const char *[]){ "node", "job", "var" }, 3), "job");
    assert_null(nm_did_you_mean("up", (const char *[]){ "ui", "top" }, 2));
}

static void invalid_utf8_is_rejected(void **state)
{
    uint32_t cp;
    char out[4];

    (void)state;
    assert_true(nm_utf8_valid("gr\xc3\xbc\xc3\x9f", 6));
    assert_false(nm_utf8_valid("\xc0\x80", 2));
    assert_false(nm_utf8_valid("\xed\xa0\x80", 3)); /* a surrogate */
    assert_int_equal(nm_utf8_next("\xf0\x9f\x98\x80", 4, &cp), 4);
    assert_int_equal(cp, 0x1f600);
    assert_int_equal(nm_utf8_put(out, 0x20ac), 3);
}

static void digests_and_base64_are_correct(void **state)
{
    uint8_t d[64];
    char hex[129];
    struct nm_buf buffer = { 0 };

    (void)state;
    nm_hex(d, nm_digest(NM_SHA256, "abc", 3, d), hex);
    assert_string_equal(
        hex, "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
    nm_hex(d, nm_digest(NM_MD5, "", 0, d), hex);
    assert_string_equal(hex, "d41d8cd98f00b204e9800998ecf8427e");
    assert_int_equal(nm_digest(NM_BLAKE2B_256, "abc", 3, d), 32);
    assert_int_equal(nm_crc32c(0, "123456789", 9), 0xe3069283);
    nm_base64(&buffer, "ab", 2, false);
    assert_string_equal(nm_buf_cstr(&buffer), "YWI=");
    nm_buf_clear(&buffer);
    assert_int_equal(nm_unbase64(&buffer, "YWI=", 4, false), 0);
    assert_string_equal(nm_buf_cstr(&buffer), "ab");
    assert_int_equal(nm_unbase64(&buffer, "Y", 1, true), -EINVAL);
    nm_buf_done(&buffer);
}

static void base64_accepts_only_its_digits(void **state)
{
    (void)state;
    for (int url = 0; url < 2; url++)
        for (int c = 0; c < 256; c++) {
            char digits[65] =
                "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
            const char text[] = { (char)c, 'A', 'A', 'A' };
            const char *digit = memchr(strcat(digits, url ? "-_" : "+/"), c, 64);
            struct nm_buf buffer = { 0 };

            assert_int_equal(nm_unbase64(&buffer, text, sizeof text, url),
                             digit ? 0 : -EINVAL);
            if (digit)
                assert_int_equal(buffer.p[0] >> 2, digit - digits);
            nm_buf_done(&buffer);
        }
}

static void integers_are_written_in_decimal(void **state)
{
    struct nm_buf buffer = { 0 };

    (void)state;
    nm_buf_put_int(&buffer, 0);
    nm_buf_put_int(&buffer, INT64_MIN);
    nm_buf_putc(&buffer, ' ');
    nm_buf_put_uint(&buffer, UINT64_MAX);
    assert_string_equal(nm_buf_cstr(&buffer),
                        "0-9223372036854775808 18446744073709551615");
    nm_buf_done(&buffer);
}

static void uuids_are_valid_and_different(void **state)
{
    struct nm_rng rng;
    char a[37], b[37];

    (void)state;
    nm_rng_seed(&rng, 42);
    nm_rng_uuid(&rng, a);
    nm_entropy_uuid(b);
    assert_true(nm_is_uuid(a));
    assert_true(nm_is_uuid(b));
    assert_string_not_equal(a, b);
    assert_false(nm_is_uuid("x"));
    for (int i = 0; i < 1000; i++)
        assert_true(nm_rng_below(&rng, 7) < 7);
}

static void regexes_match_without_backreferences(void **state)
{
    struct nm_error error = { 0 };
    struct nm_regex *regex;
    size_t ov[4];

    (void)state;
    assert_int_equal(nm_regex_new("^eu-(west|east)$", &regex, &error), 0);
    assert_true(nm_regex_match(regex, "eu-west"));
    assert_false(nm_regex_match(regex, "eu-north"));
    assert_int_equal(nm_regex_exec(regex, "eu-east", 7, 0, ov, 2), 2);
    assert_int_equal(ov[2], 3);
    nm_regex_free(regex);
    assert_true(nm_regex_new("(a)\\1", &regex, &error) < 0);
    assert_string_equal(error.what,
                        "error parsing regexp: invalid escape sequence: `\\1`");
    assert_true(nm_regex_new("(?=a)", &regex, NM_UNREAD) < 0);
    assert_true(nm_regex_new("[", &regex, NM_UNREAD) < 0);
    /* must end, whatever the result */
    assert_int_equal(nm_regex_new("(a+)+$", &regex, &error), 0);
    nm_regex_match(regex, "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaab");
    nm_regex_free(regex);
}

/* Each pattern reads the text from each position, in few steps. */
static void repeats_pay_for_the_text_that_they_read(void **state)
{
    static const char *const patterns[] = { "[ab]+[cd]", "[ab]{1000}[cd]" };
    char text[9000] = "";

    (void)state;
    memset(text, 'a', sizeof text - 1);
    for (size_t i = 0; i < NM_COUNT(patterns); i++) {
        int64_t budget = 1000000;
        struct nm_regex *regex;

        assert_int_equal(nm_regex_new_metered(patterns[i], &budget, &regex, NM_UNREAD),
                         0);
        assert_false(nm_regex_match_metered(regex, text, &budget));
        nm_regex_free(regex);
        assert_true(budget < 0);
    }
}

static const char *reference_get_value(const void *arg, const char *name)
{
    assert_string_equal(name, "JOB");
    return arg;
}

static void unclosed_references_are_not_looked_up(void **state)
{
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };

    (void)state;
    nm_buf_expand(&text, "${${${JOB}}${", reference_get_value, "web");
    assert_string_equal(nm_buf_cstr(&text), "${${web}${");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(arena_gives_zeroed_aligned_memory),
        cmocka_unit_test(arena_of_one_object_is_small),
        cmocka_unit_test(arena_keeps_others_alive),
        cmocka_unit_test(arena_holds_each_kept_arena_once),
        cmocka_unit_test(cleared_arena_can_be_filled_again),
        cmocka_unit_test(large_arena_is_freed_in_parts),
        cmocka_unit_test(few_large_arenas_wait_to_be_freed),
        cmocka_unit_test(few_keeping_arenas_wait_to_be_freed),
        cmocka_unit_test(buf_grows),
        cmocka_unit_test(map_keeps_order),
        cmocka_unit_test(map_grows_and_shrinks),
        cmocka_unit_test(errors_contain_their_path),
        cmocka_unit_test(globs_match_wildcards),
        cmocka_unit_test(long_texts_are_found_at_each_position),
        cmocka_unit_test(invalid_numbers_are_rejected),
        cmocka_unit_test(similar_names_are_suggested),
        cmocka_unit_test(invalid_utf8_is_rejected),
        cmocka_unit_test(digests_and_base64_are_correct),
        cmocka_unit_test(base64_accepts_only_its_digits),
        cmocka_unit_test(integers_are_written_in_decimal),
        cmocka_unit_test(uuids_are_valid_and_different),
        cmocka_unit_test(regexes_match_without_backreferences),
        cmocka_unit_test(repeats_pay_for_the_text_that_they_read),
        cmocka_unit_test(unclosed_references_are_not_looked_up),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
