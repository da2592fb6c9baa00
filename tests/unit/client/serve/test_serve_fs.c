/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the file API of allocations: no spelling of a path and no symbolic link gives
 * access to a secret or to a file outside of the allocation. */
#include "world.h"

#include "base/tar.h"
#include "client/state/state.h"

#define ALLOC "11111111-0000-4000-8000-000000000001"
#define PROHIBITED "Reading secret file prohibited: "

struct answer {
    bool done;
    int iterations; /* of the event loop, until a log has ended */
    char error[512], data[512], names[512];
    size_t bytes;
};

static size_t answer_on_data(const void *data, size_t size, void *arg)
{
    struct answer *answer = arg;

    snprintf(answer->data, sizeof answer->data, "%.*s", (int)size, (const char *)data);
    answer->bytes += size;
    return 0;
}

static void answer_on_end(const struct nm_error *error, void *arg)
{
    struct answer *answer = arg;

    snprintf(answer->error, sizeof answer->error, "%s", error ? error->what : "");
    answer->done = true;
}

static void on_stat(const struct nm_error *error, void *resp, void *arg)
{
    struct answer *answer = arg;

    if (!error)
        snprintf(answer->names, sizeof answer->names, "%s",
                 ((struct nm_fs_stat_response *)resp)->info->name);
    answer_on_end(error, arg);
}

static void on_list(const struct nm_error *error, void *resp, void *arg)
{
    struct answer *answer = arg;
    nm_list files = { 0 };

    if (!error)
        files = ((struct nm_fs_list_response *)resp)->files;
    for (uint32_t i = 0; i < files.n; i++)
        snprintf(answer->names + strlen(answer->names),
                 sizeof answer->names - strlen(answer->names), "%s ",
                 NM_AT(nm_alloc_file_info, files, i)->name);
    answer_on_end(error, arg);
}

static const char *fs_read(struct world *world, struct answer *answer, const char *path)
{
    static const struct rpc_stream_events events = { .data = answer_on_data,
                                                     .end = answer_on_end };
    struct nm_fs_stream_request *request = NM_MAKE(nm_fs_stream_request);

    *answer = (struct answer){ 0 };
    request->alloc_id = ALLOC;
    request->path = path;
    request->plain_text = true;
    rpc_stream_local(world->serve, RPC_fs_stream, request, &events, answer);
    UNTIL(world, answer->done);
    nm_unref(request);
    return answer->error;
}

static const char *fs_read_logs_from(struct world *world, struct answer *answer,
                                     const char *origin)
{
    static const struct rpc_stream_events events = { .data = answer_on_data,
                                                     .end = answer_on_end };
    struct nm_fs_logs_request *request = NM_MAKE(nm_fs_logs_request);

    *answer = (struct answer){ 0 };
    request->alloc_id = ALLOC;
    request->origin = origin;
    request->task = "t";
    request->log_type = "stdout";
    request->plain_text = true;
    rpc_stream_local(world->serve, RPC_fs_logs, request, &events, answer);
    UNTIL(world, (answer->iterations++, answer->done));
    nm_unref(request);
    return answer->error;
}

static const char *fs_read_logs(struct world *world, struct answer *answer)
{
    return fs_read_logs_from(world, answer, "start");
}

static const char *fs_stat(struct world *world, struct answer *answer, const char *path)
{
    struct nm_fs_stat_request *request = NM_MAKE(nm_fs_stat_request);

    *answer = (struct answer){ 0 };
    request->alloc_id = ALLOC;
    request->path = path;
    rpc_local(world->serve, RPC_fs_stat, request, on_stat, answer);
    UNTIL(world, answer->done);
    nm_unref(request);
    return answer->error;
}

static const char *alloc_folder_list(struct world *world, struct answer *answer,
                                     const char *path)
{
    struct nm_fs_list_request *request = NM_MAKE(nm_fs_list_request);

    *answer = (struct answer){ 0 };
    request->alloc_id = ALLOC;
    request->path = path;
    rpc_local(world->serve, RPC_fs_list, request, on_list, answer);
    UNTIL(world, answer->done);
    nm_unref(request);
    return answer->error;
}

static void alloc_file_write(const struct world *world, const char *path,
                             const char *text)
{
    _cleanup_free_ char *at = nm_asprintf("%s/%s/%s", world->launcher.root, ALLOC, path);
    FILE *file = fopen(at, "we");

    assert_non_null(file);
    fputs(text, file);
    fclose(file);
}

static void file_link(const struct world *world, const char *path, const char *target)
{
    _cleanup_free_ char *at = nm_asprintf("%s/%s/%s", world->launcher.root, ALLOC, path);

    assert_int_equal(symlink(target, at), 0);
}

static struct world *world_run_tasks_with_files(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    world_put_alloc(world,
                    alloc_new(ALLOC, "service",
                              "{\"Name\":\"g\",\"Count\":1,\"Tasks\":["
                              "{\"Name\":\"t\",\"Driver\":\"fake\",\"Config\":{}},"
                              "{\"Name\":\"t2\",\"Driver\":\"fake\",\"Config\":{}}]}"));
    UNTIL(world, alloc_has_status(world, ALLOC, "running"));
    alloc_file_write(world, "t/secrets/x", "password");
    alloc_file_write(world, "t2/private/y", "password");
    alloc_file_write(world, "t/local/x", "greeting");
    file_link(world, "t/local/file", "../secrets/x");
    file_link(world, "t/local/folder", "../secrets");
    file_link(world, "t/local/other", "../../t2/private/y");
    file_link(world, "t/local/chain", "file");
    file_link(world, "t/local/plain", "x");
    return world;
}

static void secrets_cannot_be_read_by_any_path(void **state)
{
    static const char *const names[] = {
        "t/secrets/x",       "/t/secrets/x",         "t//secrets/x",
        "t/./secrets/x",     "./t/secrets/x",        "alloc/../t/secrets/x",
        "t/secrets//x",      "t/local/../secrets/x", "t2/private/y",
        "t2//private/./y",   "t/local/file",         "t/local/folder/x",
        "t/local/folder//x", "t/local/other",        "t/local/chain",
    };
    struct world *world = world_run_tasks_with_files(state);
    struct answer answer;

    for (size_t i = 0; i < NM_COUNT(names); i++) {
        _cleanup_free_ char *want = nm_asprintf(PROHIBITED "%s", names[i]);

        assert_string_equal(fs_read(world, &answer, names[i]), want);
        assert_string_equal(answer.data, "");
    }
    assert_string_equal(fs_read(world, &answer, "t/local/x"), "");
    assert_string_equal(answer.data, "greeting");
    assert_string_equal(fs_read(world, &answer, "t//local/plain"), "");
    assert_string_equal(answer.data, "greeting");
}

/* Nomad's file API followed symbolic links of a task to any file of the node
 * (CVE-2022-24683). */
static void links_do_not_leave_the_allocation(void **state)
{
    static const char *const targets[] = {
        "../../../outside", "/etc", "/proc/self/root/etc", "/proc/self/cwd", "../../..",
    };
    struct world *world = world_run_tasks_with_files(state);
    struct answer answer;

    alloc_file_write(world, "../outside", "outside");
    for (size_t i = 0; i < NM_COUNT(targets); i++) {
        _cleanup_free_ char *link = nm_asprintf("t/local/out%zu", i),
                            *below = nm_asprintf("%s/passwd", link);

        file_link(world, link, targets[i]);
        for (int k = 0; k < 2; k++) {
            const char *path = k ? below : link;

            if (!*fs_read(world, &answer, path) || *answer.data ||
                !*alloc_folder_list(world, &answer, path) || *answer.names)
                fail_msg("%s -> %s: \"%s%s\"", path, targets[i], answer.data,
                         answer.names);
        }
        assert_string_not_equal(fs_stat(world, &answer, below), "");
    }
}

/* With 40 long links in deep folders, one lookup would block the loop for seconds. */
static void long_ways_through_links_are_refused(void **state)
{
    struct world *world = world_run_tasks_with_files(state);
    _cleanup_(nm_buf_done) struct nm_buf target = { 0 };
    struct answer answer;

    for (int i = 0; i < 100; i++)
        nm_buf_puts(&target, "../local/");
    file_link(world, "t/local/long", nm_buf_cstr(&target));
    file_link(world, "t/local/short", "../local/");
    assert_non_null(strstr(fs_read(world, &answer, "t/local/long/x"), "symbolic links"));
    assert_string_equal(fs_read(world, &answer, "t/local/short/plain"), "");
    assert_string_equal(answer.data, "greeting");
}

static void logs_that_are_links_are_not_read(void **state)
{
    static const char *const targets[] = { "../../../outside", "../../t/secrets/x" };
    struct world *world = world_run_tasks_with_files(state);
    struct answer answer;

    alloc_file_write(world, "../outside", "outside");
    alloc_file_write(world, "alloc/logs/t.stdout.0", "hello");
    assert_string_equal(fs_read_logs(world, &answer), "");
    assert_string_equal(answer.data, "hello");
    for (size_t i = 0; i < NM_COUNT(targets); i++) {
        _cleanup_free_ char *log =
            nm_asprintf("%s/%s/alloc/logs/t.stdout.0", world->launcher.root, ALLOC);

        assert_int_equal(unlink(log), 0);
        file_link(world, "alloc/logs/t.stdout.0", targets[i]);
        fs_read_logs(world, &answer);
        assert_string_equal(answer.data, "");
    }
}

/* A task that can create device files must not read the devices of the node through the
 * agent, neither as a file nor as a log. No kernel driver serves device 0:0, so an
 * attempt to open it would cause a different error. */
static void device_files_are_not_opened(void **state)
{
    static const struct {
        const char *path;
        mode_t type;
    } rows[] = {
        { "t/local/device", S_IFCHR },
        { "alloc/logs/t.stdout.7", S_IFCHR },
        { "alloc/logs/t.stdout.8", S_IFIFO },
    };
    struct world *world = world_run_tasks_with_files(state);
    struct answer answer;

    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        _cleanup_free_ char *at =
            nm_asprintf("%s/%s/%s", world->launcher.root, ALLOC, rows[i].path);
        _cleanup_free_ char *refusal =
            nm_asprintf("file \"%s\" is not a regular file", rows[i].path);

        assert_int_equal(mknod(at, rows[i].type | 0666, 0), 0);
        assert_string_equal(fs_read(world, &answer, rows[i].path), refusal);
    }
}

/* As in Nomad, callers can list the names of the secrets, but not through a link of the
 * task. */
static void secrets_are_listed_only_by_their_own_path(void **state)
{
    struct world *world = world_run_tasks_with_files(state);
    struct answer answer;

    assert_string_equal(alloc_folder_list(world, &answer, "t//secrets"), "");
    assert_string_equal(answer.names, "x ");
    assert_string_equal(fs_stat(world, &answer, "t/./secrets/x"), "");
    assert_string_equal(answer.names, "x");
    assert_string_equal(alloc_folder_list(world, &answer, "t/local/folder"),
                        PROHIBITED "t/local/folder");
    assert_string_equal(fs_stat(world, &answer, "t/local/folder/x"),
                        PROHIBITED "t/local/folder/x");
    assert_string_equal(fs_stat(world, &answer, "t/local/file"),
                        PROHIBITED "t/local/file");
    assert_string_equal(fs_stat(world, &answer, "t/local/plain"), "");
}

static void empty_logs_do_not_block_the_loop(void **state)
{
    enum { FILE_COUNT = 200 };
    struct world *world = world_run_tasks_with_files(state);
    struct answer answer;

    for (int i = 0; i <= FILE_COUNT; i++) {
        _cleanup_free_ char *path = nm_asprintf("alloc/logs/t.stdout.%d", i);

        alloc_file_write(world, path, i == FILE_COUNT ? "last" : "");
    }
    assert_string_equal(fs_read_logs(world, &answer), "");
    assert_string_equal(answer.data, "last");
    assert_in_range(answer.iterations, FILE_COUNT / 10, INT_MAX);
}

static void no_log_file_is_skipped(void **state)
{
    enum { FILE_COUNT = 300 };
    struct world *world = world_run_tasks_with_files(state);
    struct answer answer;

    for (int i = 1; i <= FILE_COUNT; i++) {
        _cleanup_free_ char *path = nm_asprintf("alloc/logs/t.stdout.%d", i);

        alloc_file_write(world, path, i == FILE_COUNT ? "z" : "a");
    }
    assert_string_equal(fs_read_logs(world, &answer), "");
    assert_int_equal(answer.bytes, FILE_COUNT);
    assert_string_equal(fs_read_logs_from(world, &answer, "end"), "");
    assert_int_equal(answer.bytes, 1);
    assert_string_equal(answer.data, "z");
}

static int search_clock_reads;

static int64_t read_slow_clock(void)
{
    return search_clock_reads++ * 10 * NM_MILLISECOND;
}

static void slow_searches_for_logs_pause(void **state)
{
    struct world *world = *state;
    struct answer answer;
    int64_t start_ns;

    world->template_cpu_ns = read_slow_clock;
    world_run_tasks_with_files(state);
    alloc_file_write(world, "alloc/logs/t.stdout.0", "text");
    start_ns = env_mono(world->client->env);
    for (int i = 0; i < 2; i++) { /* Each request searches twice. */
        assert_string_equal(fs_read_logs(world, &answer), "");
        assert_string_equal(answer.data, "text");
    }
    assert_true(env_mono(world->client->env) - start_ns >= 3 * 40 * NM_MILLISECOND);
}

static void large_listings_let_others_pass(void **state)
{
    struct world *world = world_run_tasks_with_files(state);
    struct nm_fs_list_request *request = NM_MAKE(nm_fs_list_request);
    struct answer large[17] = { 0 };

    for (int i = 0; i < 3000; i++) {
        _cleanup_free_ char *path = nm_asprintf("t/tmp/%04d", i);

        file_link(world, path, "x");
    }
    request->alloc_id = ALLOC;
    request->path = "t/tmp";
    for (size_t i = 0; i < NM_COUNT(large); i++)
        rpc_local(world->serve, RPC_fs_list, request, on_list, &large[i]);
    UNTIL(world, large[16].done);
    assert_false(large[15].done);
    assert_non_null(strstr(large[16].error, "try again later"));
    UNTIL(world, large[0].done);
    assert_string_equal(alloc_folder_list(world, &large[0], "t/local"), "");
    assert_false(large[15].done);
    UNTIL(world, large[1].done);
    assert_true(nm_has_prefix(large[1].names, "0000 0001 0002 0003 0004 0005 "));
    world_stop_client(world, true);
    UNTIL(world, large[15].done);
    assert_non_null(strstr(large[15].error, "stopping"));
    nm_unref(request);
}

static void canceled_listings_end(void **state)
{
    struct world *world = world_run_tasks_with_files(state);
    struct nm_fs_list_request *request = NM_MAKE(nm_fs_list_request);
    struct answer answers[17] = { 0 };
    struct rpc_local *calls[17];

    for (int i = 0; i < 3000; i++) {
        _cleanup_free_ char *path = nm_asprintf("t/tmp/%04d", i);

        file_link(world, path, "x");
    }
    request->alloc_id = ALLOC;
    request->path = "t/tmp";
    for (size_t i = 0; i < NM_COUNT(calls); i++)
        calls[i] = rpc_local(world->serve, RPC_fs_list, request, on_list, &answers[i]);
    UNTIL(world, answers[16].done);
    for (size_t i = 0; i < 15; i++)
        if (!answers[i].done)
            rpc_local_cancel(calls[i]);
    assert_ptr_equal(world->client->fs_queries.next, world->client->fs_queries.prev);
    UNTIL(world, answers[15].done);
    assert_string_equal(answers[15].error, "");
    nm_unref(request);
}

struct snapshot_piece {
    struct nm_buf data;
    bool has_arrived, is_last;
};

static void snapshot_on_piece(const void *data, size_t size, bool is_last, void *arg)
{
    struct snapshot_piece *piece = arg;

    nm_buf_clear(&piece->data);
    nm_buf_put(&piece->data, data, size);
    piece->has_arrived = true;
    piece->is_last = is_last;
}

/* Waits for the next piece. Returns NULL after the last one. */
static const char *snapshot_next(struct world *world, struct client_snapshot *snapshot,
                                 size_t *ret_size)
{
    static struct snapshot_piece piece;

    if (piece.is_last) {
        piece.is_last = false;
        return NULL;
    }
    piece.has_arrived = false;
    client_snapshot_read(snapshot, snapshot_on_piece, &piece);
    UNTIL(world, piece.has_arrived);
    *ret_size = piece.data.n;
    return nm_buf_cstr(&piece.data);
}

static bool piece_has_text(const char *piece, size_t size, const char *text)
{
    return memmem(piece, size, text, strlen(text)) != NULL;
}

static void local_folder_add_pipes(struct world *world, int count)
{
    for (int i = 0; i < count; i++) {
        _cleanup_free_ char *path =
            nm_asprintf("%s/%s/t/local/%d", world->launcher.root, ALLOC, i);

        assert_int_equal(mkfifo(path, 0600), 0);
    }
}

static void snapshot_returns_between_skipped_entries(void **state)
{
    struct world *world = world_run_tasks_with_files(state);
    struct client_snapshot *snapshot = client_snapshot_new(world->client, ALLOC);
    int piece_count = 0;
    size_t size;

    local_folder_add_pipes(world, 2000);
    while (snapshot_next(world, snapshot, &size))
        piece_count++;
    client_snapshot_free(snapshot);
    assert_in_range(piece_count, 5, 20);
}

static void snapshot_reports_an_unmounted_disk(void **state)
{
    struct world *world = world_run_tasks_with_files(state);
    struct client_snapshot *snapshot;
    bool has_error = false;
    const void *piece;
    size_t size;

    client_alloc(world->client, ALLOC)->lacks_own_disk = true;
    snapshot = client_snapshot_new(world->client, ALLOC);
    while ((piece = snapshot_next(world, snapshot, &size)) != NULL)
        has_error |= memmem(piece, size, "be mounted", strlen("be mounted")) != NULL;
    client_snapshot_free(snapshot);
    assert_true(has_error);
}

/* Writes the snapshot to the file "disk.tar" in the folder of the test. */
static void snapshot_save(struct world *world, size_t bytes_max)
{
    _cleanup_free_ char *path = nm_asprintf("%s/disk.tar", world->dir);
    struct client_snapshot *snapshot = client_snapshot_new(world->client, ALLOC);
    FILE *file = fopen(path, "w");
    size_t size, total = 0;
    const void *piece;

    while (total <= bytes_max && (piece = snapshot_next(world, snapshot, &size)) != NULL)
        total += fwrite(piece, 1, size, file);
    client_snapshot_free(snapshot);
    assert_int_equal(fclose(file), 0);
    assert_in_range(total, 0, bytes_max);
}

static void snapshot_skips_holes(void **state)
{
    struct world *world = world_run_tasks_with_files(state);
    _cleanup_free_ char *create = nm_asprintf(
        "set -e; cd %s/%s/t/local; truncate -s 100G huge; truncate -s 1000001 empty; "
        "truncate -s 3000001 last; seq 50000 >>last; "
        "seq 9 >first; truncate -s 1M first; seq 9 >>first; truncate -s 2M first",
        world->launcher.root, ALLOC);
    _cleanup_free_ char *compare = nm_asprintf(
        "set -e; cd %s; tar xf disk.tar; cd t/local; "
        "[ $(stat -c %%s huge) = $((100 << 30)) ]; "
        "for name in x empty last first; do cmp $name %s/%s/t/local/$name; done",
        world->dir, world->launcher.root, ALLOC);

    assert_int_equal(system(create), 0);
    snapshot_save(world, 16 << 20);
    assert_int_equal(system(compare), 0);
}

static void snapshot_joins_too_many_extents(void **state)
{
    struct world *world = world_run_tasks_with_files(state);
    _cleanup_free_ char *path =
        nm_asprintf("%s/%s/t/local/x", world->launcher.root, ALLOC);
    _cleanup_free_ char *compare =
        nm_asprintf("tar xOf %s/disk.tar t/local/x | cmp - %s", world->dir, path);
    _cleanup_close_ int fd = open(path, O_WRONLY | O_CLOEXEC);
    off_t offset = 0;

    for (int i = 0; i < NM_TAR_EXTENTS_MAX + 10; i++) {
        offset += i % 10000 ? 8192 : 32 << 20;
        assert_int_equal(pwrite(fd, &offset, sizeof offset, offset), sizeof offset);
    }
    snapshot_save(world, (size_t)offset - (64 << 20));
    assert_int_equal(system(compare), 0);
}

/* Returns true if the snapshot reports too many copies and zeros. Fails the test if the
 * snapshot is longer than `bytes_max`. */
static bool snapshot_is_refused(struct world *world, size_t bytes_max)
{
    struct client_snapshot *snapshot = client_snapshot_new(world->client, ALLOC);
    bool is_refused = false;
    size_t size, total = 0;
    const char *piece;

    while (total <= bytes_max &&
           (piece = snapshot_next(world, snapshot, &size)) != NULL) {
        total += size;
        is_refused |= piece_has_text(piece + size - NM_MIN(size, 4096),
                                     NM_MIN(size, 4096), "hard links");
    }
    client_snapshot_free(snapshot);
    assert_in_range(total, 0, bytes_max);
    return is_refused;
}

/* Gives the file "0" of 1 MiB further names, until it has `count` of them. */
static void file_add_links(struct world *world, int count)
{
    _cleanup_free_ char *path = nm_asprintf("%s/%s/t/local", world->launcher.root, ALLOC);
    _cleanup_close_ int folder = open(path, O_PATH | O_CLOEXEC);
    _cleanup_close_ int fd = openat(folder, "0", O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    _cleanup_free_ char *data = memset(nm_alloc(1 << 20), 'x', 1 << 20);

    assert_int_equal(write(fd, data, 1 << 20), 1 << 20);
    for (int i = 1; i < count; i++) {
        _cleanup_free_ char *name = nm_asprintf("%d", i);

        assert_true(linkat(folder, "0", folder, name, 0) == 0 || errno == EEXIST);
    }
}

static void snapshot_limits_copies_of_hard_links(void **state)
{
    struct world *world = world_run_tasks_with_files(state);

    file_add_links(world, 400); /* like an installation of BusyBox */
    assert_false(snapshot_is_refused(world, 401 << 20));
    file_add_links(world, 3000);
    assert_true(snapshot_is_refused(world, 1400 << 20));
}

static void snapshot_limits_zeros_of_joined_extents(void **state)
{
    struct world *world = world_run_tasks_with_files(state);
    _cleanup_free_ char *path =
        nm_asprintf("%s/%s/t/local/x", world->launcher.root, ALLOC);
    _cleanup_close_ int fd = open(path, O_WRONLY | O_CLOEXEC);

    for (off_t i = 0; i <= NM_TAR_EXTENTS_MAX; i++)
        assert_int_equal(pwrite(fd, "x", 1, i << 17), 1);
    assert_true(snapshot_is_refused(world, 1 << 20));
}

/* A task replaces a folder by a link after the snapshot has opened the folder. */
static void snapshot_follows_no_new_link(void **state)
{
    struct world *world = world_run_tasks_with_files(state);
    struct client_snapshot *snapshot = client_snapshot_new(world->client, ALLOC);
    _cleanup_free_ char *replace = nm_asprintf(
        "cd %s/%s/t && mv local old && ln -s secrets local", world->launcher.root, ALLOC);
    bool has_error = false, has_secret = false;
    const char *piece;
    size_t size;

    local_folder_add_pipes(world, 1000); /* more than one piece */
    assert_non_null(snapshot_next(world, snapshot, &size));
    assert_int_equal(system(replace), 0);
    while ((piece = snapshot_next(world, snapshot, &size)) != NULL) {
        has_error |= piece_has_text(piece, size, "-ERROR.log");
        has_secret |= memmem(piece, size, "password", strlen("password")) != NULL;
    }
    client_snapshot_free(snapshot);
    assert_true(has_error);
    assert_false(has_secret);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(no_log_file_is_skipped, world_new, world_free),
        cmocka_unit_test_setup_teardown(canceled_listings_end, world_new, world_free),
        cmocka_unit_test_setup_teardown(slow_searches_for_logs_pause, world_new,
                                        world_free),
        cmocka_unit_test_setup_teardown(large_listings_let_others_pass, world_new,
                                        world_free),
        cmocka_unit_test_setup_teardown(empty_logs_do_not_block_the_loop, world_new,
                                        world_free),
        cmocka_unit_test_setup_teardown(snapshot_returns_between_skipped_entries,
                                        world_new, world_free),
        cmocka_unit_test_setup_teardown(snapshot_reports_an_unmounted_disk, world_new,
                                        world_free),
        cmocka_unit_test_setup_teardown(snapshot_skips_holes, world_new, world_free),
        cmocka_unit_test_setup_teardown(snapshot_joins_too_many_extents, world_new,
                                        world_free),
        cmocka_unit_test_setup_teardown(snapshot_limits_copies_of_hard_links, world_new,
                                        world_free),
        cmocka_unit_test_setup_teardown(snapshot_limits_zeros_of_joined_extents,
                                        world_new, world_free),
        cmocka_unit_test_setup_teardown(snapshot_follows_no_new_link, world_new,
                                        world_free),
        cmocka_unit_test_setup_teardown(secrets_cannot_be_read_by_any_path, world_new,
                                        world_free),
        cmocka_unit_test_setup_teardown(links_do_not_leave_the_allocation, world_new,
                                        world_free),
        cmocka_unit_test_setup_teardown(long_ways_through_links_are_refused, world_new,
                                        world_free),
        cmocka_unit_test_setup_teardown(logs_that_are_links_are_not_read, world_new,
                                        world_free),
        cmocka_unit_test_setup_teardown(device_files_are_not_opened, world_new,
                                        world_free),
        cmocka_unit_test_setup_teardown(secrets_are_listed_only_by_their_own_path,
                                        world_new, world_free),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
