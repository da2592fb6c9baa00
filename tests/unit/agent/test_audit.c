/* SPDX-License-Identifier: Apache-2.0 */
/* Tests of the audit log's events and files. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
#include <dirent.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/audit/event.h"
#include "agent/audit/file.h"

static char folder[64];

static int folder_create(void **state)
{
    (void)state;
    snprintf(folder, sizeof folder, "/tmp/nomad-audit-XXXXXX");
    return mkdtemp(folder) ? 0 : -1;
}

/* Counts the files whose name begins with `prefix`, and deletes them if `remove`. */
static int count_files(const char *prefix, bool remove)
{
    DIR *dir = opendir(folder);
    int n = 0;

    assert_non_null(dir);
    for (struct dirent *entry; (entry = readdir(dir));) {
        if (entry->d_name[0] == '.' || !nm_has_prefix(entry->d_name, prefix))
            continue;
        n++;
        if (remove)
            unlinkat(dirfd(dir), entry->d_name, 0);
    }
    closedir(dir);
    return n;
}

static int folder_remove(void **state)
{
    (void)state;
    count_files("", true);
    return rmdir(folder);
}

/* ---- events ------------------------------------------------------------------------ */
static void event_has_the_documented_members(void **state)
{
    struct nm_arena *arena = nm_arena_new();
    struct nm_acl_token *token = NM_NEW(arena, nm_acl_token);
    struct nm_authenticated_identity id = { .acl_token = token };
    struct nm_buf out = { 0 };
    struct audit_event ev = {
        .id = "8b826146-b264-af15-6526-29cb905145aa",
        .stage = "OperationComplete",
        .created_ns = INT64_C(1585055376121978648),
        .request_ns = INT64_C(1585055376121428628),
        .request_id = "c696cc9e-962e-18b3-4097-e0a09070f89e",
        .operation = "GET",
        .endpoint = "/v1/jobs?prefix=web",
        .ns = "default",
        .remote_address = "127.0.0.1:33874",
        .user_agent = "a \"b\"",
        .node_address = "127.0.0.1:4646",
        .status = 403,
        .error = "Permission denied",
    };

    (void)state;
    token->accessor_id = "a162f017-bcf7-900c-e22a-a2a8cbbcef53";
    token->secret_id = "11111111-2222-3333-4444-555555555555";
    token->name = "Ann";
    nm_strings_push(arena, &token->policies, "read");
    nm_strings_push(arena, &token->policies, "write");
    token->create_time = nm_time_from_ns(INT64_C(1585055315000000000));
    ev.auth = audit_auth_text(&id, NM_UNREAD, arena);
    audit_event_write(&ev, &out);
    assert_string_equal(
        nm_buf_cstr(&out),
        "{\"created_at\":\"2020-03-24T13:09:36.121978648Z\",\"event_type\":\"audit\","
        "\"payload\":{\"id\":\"8b826146-b264-af15-6526-29cb905145aa\","
        "\"stage\":\"OperationComplete\",\"type\":\"audit\","
        "\"timestamp\":\"2020-03-24T13:09:36.121428628Z\",\"version\":1,"
        "\"auth\":{\"accessor_id\":\"a162f017-bcf7-900c-e22a-a2a8cbbcef53\","
        "\"name\":\"Ann\",\"policies\":[\"read\",\"write\"],"
        "\"create_time\":\"2020-03-24T13:08:35Z\"},"
        "\"request\":{\"id\":\"c696cc9e-962e-18b3-4097-e0a09070f89e\","
        "\"operation\":\"GET\",\"endpoint\":\"/v1/jobs?prefix=web\","
        "\"namespace\":{\"id\":\"default\"},"
        "\"request_meta\":{\"remote_address\":\"127.0.0.1:33874\","
        "\"user_agent\":\"a \\\"b\\\"\"},\"node_meta\":{\"ip\":\"127.0.0.1:4646\"}},"
        "\"response\":{\"status_code\":403,\"error\":\"Permission denied\"}}}");
    nm_buf_done(&out);
    nm_arena_unref(arena);
}

static void long_argument_does_not_hide_the_command(void **state)
{
    _cleanup_unref_ struct nm_alloc_exec_request *request =
        NM_MAKE(nm_alloc_exec_request);
    struct nm_arena *arena = nm_arena_of(request);
    char colons[11000] = "";

    (void)state;
    memset(colons, ':', sizeof colons - 1);
    nm_strings_push(arena, &request->cmd, colons);
    nm_strings_push(arena, &request->cmd, "last");
    assert_true(
        nm_has_suffix(audit_call_text("Allocations.Exec", &nm_alloc_exec_request_schema,
                                      request, arena),
                      "&Cmd=last"));
}

static void secrets_are_redacted(void **state)
{
    static const struct {
        const char *path, *query, *want;
    } all[] = {
        { "/v1/jobs", "", "/v1/jobs" },
        { "/v1/jobs", "prefix=a&next_token=b", "/v1/jobs?prefix=a&next_token=b" },
        { "/v1/jobs", "token=abc&x=1", "/v1/jobs?token=[redacted]&x=1" },
        { "/v1/jobs", "x&secret_id=abc", "/v1/jobs?x&secret_id=[redacted]" },
        { "/v1/<\xff", "a=\x01", "/v1/%3C%FF?a=%01" },
        { "/v1/jobs", "secret", "/v1/jobs?secret" },
        { "/v1/acl/token/T0KEN", "x=T0KENT0KEN",
          "/v1/acl/token/[redacted]?x=[redacted][redacted]" },
    };
    struct nm_arena *arena = nm_arena_new();

    (void)state;
    for (size_t i = 0; i < NM_COUNT(all); i++)
        assert_string_equal(
            audit_redact(audit_endpoint_text(all[i].path, all[i].query, arena), "T0KEN",
                         arena),
            all[i].want);
    assert_null(audit_redact(NULL, "T0KEN", arena));
    assert_string_equal(audit_redact("no T0KEN here", "T0KEN", arena),
                        "no [redacted] here");
    assert_string_equal(audit_redact("no token", "", arena), "no token");
    nm_arena_unref(arena);
}

/* ---- files ------------------------------------------------------------------------- */
static int64_t file_size(const char *path, unsigned *ret_mode)
{
    struct stat st;

    assert_int_equal(stat(path, &st), 0);
    *ret_mode = st.st_mode & 07777;
    return st.st_size;
}

static void file_is_rotated_by_size(void **state)
{
    _cleanup_free_ char *path = nm_asprintf("%s/audit.log", folder);
    struct audit_file file = {
        .path = path, .mode = 0640, .rotate_bytes = 100, .rotate_max_files = 2, .fd = -1
    };
    struct nm_error error = { 0 };
    char line[41];
    unsigned mode;

    (void)state;
    memset(line, 'x', sizeof line);
    line[40] = '\n';
    for (int i = 0; i < 5; i++)
        assert_int_equal(audit_file_write(&file, line, sizeof line, &error), 0);
    assert_int_equal(count_files("audit-", false), 2);
    assert_int_equal(file_size(path, &mode), 41);
    assert_int_equal(mode, 0640);
    for (int i = 0; i < 4; i++)
        assert_int_equal(audit_file_write(&file, line, sizeof line, &error), 0);
    assert_int_equal(count_files("audit-", false), 2);
    audit_file_close(&file);
}

static void file_is_rotated_by_age(void **state)
{
    _cleanup_free_ char *path = nm_asprintf("%s/audit.log", folder);
    struct audit_file file = {
        .path = path, .mode = 0600, .rotate_ns = NM_HOUR, .fd = -1
    };
    struct nm_error error = { 0 };
    unsigned mode;

    (void)state;
    assert_int_equal(audit_file_write(&file, "1\n", 2, &error), 0);
    assert_int_equal(audit_file_write(&file, "2\n", 2, &error), 0);
    assert_int_equal(file_size(path, &mode), 4);
    file.created_ns -= 2 * NM_HOUR;
    assert_int_equal(audit_file_write(&file, "3\n", 2, &error), 0);
    assert_int_equal(file_size(path, &mode), 2);
    assert_int_equal(count_files("audit-", false), 1);
    audit_file_close(&file);
}

/* Another program can rotate the file. */
static void moved_file_is_replaced(void **state)
{
    _cleanup_free_ char *path = nm_asprintf("%s/audit.log", folder);
    _cleanup_free_ char *moved = nm_asprintf("%s/moved", folder);
    struct audit_file file = { .path = path, .mode = 0600, .fd = -1 };
    struct nm_error error = { 0 };
    unsigned mode;

    (void)state;
    assert_int_equal(audit_file_write(&file, "1\n", 2, &error), 0);
    assert_int_equal(rename(path, moved), 0);
    assert_int_equal(audit_file_write(&file, "22\n", 3, &error), 0);
    assert_int_equal(file_size(path, &mode), 3);
    assert_int_equal(file_size(moved, &mode), 2);
    audit_file_close(&file);
}

static void full_disk_is_an_error(void **state)
{
    struct audit_file file = { .path = "/dev/full", .mode = 0600, .fd = -1 };
    struct nm_error error = { 0 };

    (void)state;
    assert_int_equal(audit_file_write(&file, "1\n", 2, &error), -ENOSPC);
    assert_string_equal(error.what,
                        "cannot write to '/dev/full': No space left on device");
    audit_file_close(&file);
}

int main(void)
{
#define FILE_TEST(name)                                                                  \
    cmocka_unit_test_setup_teardown(name, folder_create, folder_remove)
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(event_has_the_documented_members),
        cmocka_unit_test(long_argument_does_not_hide_the_command),
        cmocka_unit_test(secrets_are_redacted),
        FILE_TEST(file_is_rotated_by_size),
        FILE_TEST(file_is_rotated_by_age),
        FILE_TEST(moved_file_is_replaced),
        cmocka_unit_test(full_disk_is_an_error),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
