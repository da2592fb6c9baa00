/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the saved state of the client with real files. */
#include "world.h"

#include "client/state/journal.h"
#include "client/state/record.h"

static void on_sync(int code, void *arg)
{
    *(int *)arg = code;
}

static char *state_path(const struct world *world, const char *name)
{
    return nm_asprintf("%s/state/%s", world->dir, name);
}

static void statedb_sync_and_wait(struct world *world, struct statedb *db)
{
    int code = 1;

    statedb_sync(db, on_sync, &code);
    UNTIL(world, code != 1);
    assert_int_equal(code, 0);
}

static void check_value(struct statedb *db, const char *name, const char *value)
{
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };

    assert_int_equal(statedb_get(db, name, &buffer), value ? 0 : -ENOENT);
    assert_int_equal(statedb_has(db, name), value != NULL);
    if (value)
        assert_string_equal(nm_buf_cstr(&buffer), value);
}

static void statedb_put_text(struct statedb *db, const char *name, const char *value)
{
    statedb_put(db, name, value, strlen(value));
}

static void state_file_write(const struct world *world, const char *name,
                             const void *data, size_t size)
{
    _cleanup_free_ char *path = state_path(world, name);
    FILE *file = fopen(path, "we");

    assert_non_null(file);
    assert_int_equal(fwrite(data, 1, size, file), size);
    assert_int_equal(fclose(file), 0);
}

static size_t state_file_read(const struct world *world, const char *name, char *p,
                              size_t cap)
{
    _cleanup_free_ char *path = state_path(world, name);
    FILE *file = fopen(path, "re");
    size_t n;

    assert_non_null(file);
    n = fread(p, 1, cap, file);
    fclose(file);
    return n;
}

/* Reads the journal without its reserve. The last value must not end with a zero. */
static size_t journal_read_records(const struct world *world, char *data, size_t capacity)
{
    size_t size = state_file_read(world, "journal", data, capacity);

    while (size && !data[size - 1])
        size--;
    return size;
}

/* A failed write is reported to the callers that wait for it. The values are kept in
 * memory and written later. */
static void failed_write_is_repeated(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *path = state_path(world, "journal");
    struct statedb *db;
    int code = 1;

    /* a folder with this name prevents that the file is created */
    assert_int_equal(mkdir(path, 0755), 0);
    db = statedb_new(world->env);
    statedb_put_text(db, "a.task", "new");
    statedb_sync(db, on_sync, &code);
    UNTIL(world, code != 1);
    assert_int_equal(code, -EISDIR);
    check_value(db, "a.task", "new");
    assert_int_equal(rmdir(path), 0);
    statedb_sync_and_wait(world, db);
    statedb_free(db);
    db = statedb_new(world->env);
    check_value(db, "a.task", "new");
    statedb_free(db);
}

static void on_name(const char *name, void *arg)
{
    nm_buf_printf(arg, "%s ", name);
}

static void newest_values_are_read_back(void **state)
{
    struct world *world = *state;
    struct statedb *db = statedb_new(world->env);
    _cleanup_(nm_buf_done) struct nm_buf names = { 0 };

    statedb_put_text(db, "b.task", "1");
    statedb_put_text(db, "a.task", "1");
    statedb_put_text(db, "gone.task", "1");
    statedb_put_text(db, "node", "n");
    statedb_sync_and_wait(world, db);
    statedb_put_text(db, "a.task", "2");
    statedb_put_text(db, "a.task", "3");
    statedb_put_text(db, "gone.task", "");
    statedb_put_text(db, "c.task", "1");
    for (int i = 0; i < 2; i++) { /* first from memory, then from the file */
        check_value(db, "a.task", "3");
        check_value(db, "b.task", "1");
        check_value(db, "gone.task", NULL);
        nm_buf_clear(&names);
        statedb_list(db, ".task", on_name, &names);
        assert_string_equal(nm_buf_cstr(&names), "a.task b.task c.task ");
        statedb_sync_and_wait(world, db);
        statedb_free(db);
        db = statedb_new(world->env);
    }
    statedb_free(db);
}

/* If any part of the last write is missing on the disk, the state is the last one or the
 * one before. */
static void journal_survives_a_missing_end(void **state)
{
    struct world *world = *state;
    struct statedb *db = statedb_new(world->env);
    char text[16], all[4096];
    int seen = -1;
    size_t n;

    for (int i = 0; i < 5; i++) {
        snprintf(text, sizeof text, "value %d", i);
        statedb_put_text(db, "x", text);
        statedb_sync_and_wait(world, db);
    }
    statedb_free(db);
    n = journal_read_records(world, all, sizeof all);
    assert_in_range(n, 100, sizeof all - 1);
    for (size_t cut = 0; cut <= n; cut++) {
        _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };
        int value = -1;

        state_file_write(world, "journal", all, cut);
        db = statedb_new(world->env);
        if (statedb_get(db, "x", &buffer) == 0)
            assert_int_equal(sscanf(nm_buf_cstr(&buffer), "value %d", &value), 1);
        assert_true(value == seen || value == seen + 1);
        seen = value;
        statedb_put_text(
            db, "y",
            /* this value is readable although an incomplete record precedes it */
            "later");
        statedb_sync_and_wait(world, db);
        statedb_free(db);
        db = statedb_new(world->env);
        check_value(db, "y", "later");
        statedb_free(db);
    }
    assert_int_equal(seen, 4);
}

static void damaged_record_loses_one_value(void **state)
{
    struct world *world = *state;
    struct statedb *db = statedb_new(world->env);
    char all[4096];
    size_t n;

    statedb_put_text(db, "a", "first");
    statedb_put_text(db, "b", "damaged");
    statedb_put_text(db, "c", "last");
    statedb_sync_and_wait(world, db);
    statedb_free(db);
    n = journal_read_records(world, all, sizeof all);
    *(char *)memmem(all, n, "damaged", 7) = 'D';
    state_file_write(world, "journal", all, n);
    db = statedb_new(world->env);
    check_value(db, "a", "first");
    check_value(db, "b", NULL);
    check_value(db, "c", "last");
    statedb_free(db);
}

/* A job chooses bytes of its saved allocation, such as the payload of a dispatch. */
static void value_cannot_forge_a_record(void **state)
{
    struct world *world = *state;
    struct statedb *db = statedb_new(world->env);
    _cleanup_(nm_buf_done) struct nm_buf value = { 0 };
    _cleanup_(nm_buf_done) struct nm_buf saved = { 0 };
    char all[4096], torn[4096];
    size_t size;

    journal_record_encode(&value, "forged", "x", 1);
    nm_buf_puts(&value, "NNMC-NMCNMC");
    statedb_put_text(db, "text", "older releases read NMCR in a plain text");
    statedb_put(db, "a.alloc", value.p, value.n);
    statedb_sync_and_wait(world, db);
    statedb_free(db);
    db = statedb_new(world->env);
    assert_int_equal(statedb_get(db, "a.alloc", &saved), 0);
    assert_int_equal(saved.n, value.n);
    assert_memory_equal(saved.p, value.p, value.n);
    statedb_free(db);
    size = journal_read_records(world, all, sizeof all);
    assert_non_null(memmem(all, size, "read NMCR in", strlen("read NMCR in")));
    for (size_t lost = 0; lost < size; lost++) {
        memcpy(torn, all, size);
        torn[lost] = 0;
        state_file_write(world, "journal", torn, size);
        db = statedb_new(world->env);
        check_value(db, "forged", NULL);
        statedb_free(db);
    }
}

static void journal_of_a_newer_version_is_kept(void **state)
{
    static const char newer[] = "NMCJ\x02\0\0\0something else";
    struct world *world = *state;
    struct statedb *db;
    char all[64];

    state_file_write(world, "journal", newer, sizeof newer);
    db = statedb_new(world->env);
    assert_true(state_check_version(db, NM_UNREAD) < 0);
    statedb_free(db);
    assert_int_equal(state_file_read(world, "journal", all, sizeof all), sizeof newer);
    assert_memory_equal(all, newer, sizeof newer);
}

static void unreadable_journal_is_refused(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *path = state_path(world, "journal");
    struct statedb *db;

    assert_int_equal(mkdir(path, 0700), 0);
    db = statedb_new(world->env);
    assert_int_equal(state_check_version(db, NM_UNREAD), -EISDIR);
    statedb_free(db);
}

static void state_file_write_old_version(const struct world *world, const char *name,
                                         const char *value, uint32_t crc_change)
{
    uint32_t n = (uint32_t)strlen(value), crc = nm_crc32c(0, value, n) ^ crc_change;
    char all[256] = "NMC1";

    memcpy(all + 4, &n, 4); /* the tests run only on little endian machines */
    memcpy(all + 8, &crc, 4);
    memcpy(all + 12, value, n);
    state_file_write(world, name, all, n + 12);
}

static bool state_file_exists(const struct world *world, const char *name)
{
    _cleanup_free_ char *path = state_path(world, name);

    return access(path, F_OK) == 0;
}

static void damaged_journal_needs_consent(void **state)
{
    struct world *world = *state;
    struct statedb *db = statedb_new(world->env);
    char all[4096], damaged[4096];
    size_t size, end;

    statedb_put_text(db, "a", "first");
    statedb_put_text(db, "b", "last");
    statedb_sync_and_wait(world, db);
    statedb_free(db);
    size = journal_read_records(world, all, sizeof all);
    end = (size_t)((char *)memmem(all, size, "last", 4) - all) + 4;
    for (size_t at = 0; at < end; at++) {
        memcpy(damaged, all, size);
        damaged[at] = !all[at];
        state_file_write(world, "journal", damaged, size);
        for (int start = 0; start < 2; start++) {
            db = statedb_new(world->env);
            assert_true(state_check_version(db, NM_UNREAD) < 0);
            statedb_free(db);
        }
    }
    state_file_write(world, "journal.accept", "", 0);
    for (int start = 0; start < 2; start++) {
        db = statedb_new(world->env);
        assert_int_equal(state_check_version(db, NM_UNREAD), 0);
        check_value(db, "a", "first");
        statedb_put_text(db, "c", "new");
        statedb_sync_and_wait(world, db);
        statedb_free(db);
        assert_false(state_file_exists(world, "journal.accept"));
    }
}

static void records_survive_a_damaged_header(void **state)
{
    struct world *world = *state;
    struct statedb *db = statedb_new(world->env);
    char all[4096];
    size_t size;

    statedb_put_text(db, "a", "first");
    statedb_sync_and_wait(world, db);
    statedb_free(db);
    size = journal_read_records(world, all, sizeof all);
    memset(all, 0xff, 8);
    state_file_write(world, "journal", all, size);
    state_file_write(world, "journal.accept", "", 0);
    for (int start = 0; start < 2; start++) {
        db = statedb_new(world->env);
        assert_int_equal(state_check_version(db, NM_UNREAD), 0);
        check_value(db, "a", "first");
        statedb_put_text(db, "b", "new");
        statedb_sync_and_wait(world, db);
        statedb_free(db);
    }
}

static void failed_rewrite_frees_its_space(void **state)
{
    struct world *world = *state;
    struct journal unreadable = { .env = world->env, .fd = -1 };
    struct journal_place place = { 8, 20 };

    assert_int_equal(journal_rewrite(&unreadable, &place, 1), -EBADF);
    assert_false(state_file_exists(world, "journal.new"));
}

/* Earlier versions of the program had one file for each value. */
static void state_files_of_earlier_versions_are_read(void **state)
{
    struct world *world = *state;
    struct statedb *db = statedb_new(world->env);

    statedb_put_text(db, "node",
                     "of the journal, which an earlier version has not changed");
    statedb_put_text(db, "kept", "k");
    statedb_sync_and_wait(world, db);
    statedb_free(db);
    state_file_write_old_version(world, "node", "of the earlier version", 0);
    state_file_write_old_version(world, "a.alloc", "a", 0);
    state_file_write_old_version(world, "a.alloc.tmp", "incomplete", 1);
    state_file_write_old_version(world, "bad.task", "b", 1);
    state_file_write(world, "other", "not ours", 8);
    for (int i = 0; i < 2; i++) {
        db = statedb_new(world->env);
        check_value(db, "node", "of the earlier version");
        check_value(db, "a.alloc", "a");
        check_value(db, "kept", "k");
        check_value(db, "bad.task", NULL);
        statedb_sync_and_wait(world, db);
        assert_false(state_file_exists(world, "node"));
        assert_false(state_file_exists(world, "a.alloc"));
        assert_false(state_file_exists(world, "a.alloc.tmp"));
        assert_true(state_file_exists(world, "bad.task.bad"));
        assert_true(state_file_exists(world, "other"));
        statedb_free(db);
    }
}

static void on_flushed(void *arg)
{
    *(bool *)arg = true;
}

static void timer_fire(void *arg)
{
    *(bool *)arg = true;
}

/* The timer of a pending sync ends with the state. A scheduled write is dropped. */
static void pending_sync_does_not_outlive_the_state(void **state)
{
    struct world *world = *state;
    struct statedb *db = statedb_new(world->env);
    struct nm_timer later = { 0 };
    bool flushed = false, fired = false;

    /* written immediately; the sync follows a second later */
    statedb_put_text(db, "a", "1");
    env_timer(world->env, &later, 50 * NM_MILLISECOND, timer_fire, &fired);
    UNTIL(world, fired);
    statedb_flush(db, on_flushed, &flushed);
    UNTIL(world, flushed);
    statedb_put_text(db, "a", "2"); /* schedules a write */
    statedb_free(db);
    fired = false;
    env_timer(world->env, &later, 1100 * NM_MILLISECOND, timer_fire, &fired);
    UNTIL(world, fired);
    db = statedb_new(world->env);
    check_value(db, "a", "1");
    statedb_free(db);
}

/* The journal is compacted, so old versions of a value do not fill the disk. */
static void journal_is_compacted(void **state)
{
    struct world *world = *state;
    struct statedb *db = statedb_new(world->env);
    _cleanup_free_ char *path = state_path(world, "journal"), *value = nm_alloc(100001);
    struct stat st;

    memset(value, 'v', 100000);
    statedb_put_text(db, "small", "s");
    for (int i = 0; i < 200; i++) {
        value[0] = (char)('a' + i % 26);
        statedb_put_text(db, "large", value);
        statedb_sync_and_wait(world, db);
        assert_return_code(stat(path, &st), errno);
        assert_in_range(st.st_size, 100000, 6 << 20);
    }
    for (int i = 0; i < 2; i++) {
        check_value(db, "large", value);
        check_value(db, "small", "s");
        statedb_free(db);
        db = statedb_new(world->env);
    }
    statedb_free(db);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
#define WORLD_TEST(name) cmocka_unit_test_setup_teardown(name, world_new, world_free)
        WORLD_TEST(failed_write_is_repeated),
        WORLD_TEST(newest_values_are_read_back),
        WORLD_TEST(journal_survives_a_missing_end),
        WORLD_TEST(damaged_record_loses_one_value),
        WORLD_TEST(damaged_journal_needs_consent),
        WORLD_TEST(records_survive_a_damaged_header),
        WORLD_TEST(failed_rewrite_frees_its_space),
        WORLD_TEST(value_cannot_forge_a_record),
        WORLD_TEST(unreadable_journal_is_refused),
        WORLD_TEST(journal_of_a_newer_version_is_kept),
        WORLD_TEST(state_files_of_earlier_versions_are_read),
        WORLD_TEST(pending_sync_does_not_outlive_the_state),
        WORLD_TEST(journal_is_compacted),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
