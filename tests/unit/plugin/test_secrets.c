/* SPDX-License-Identifier: Apache-2.0 */
/* Tests secret stores: reading secrets, starting the plugin on demand, and disabled core
 * dumps. */
#include "plugin_world.h"

#include <arpa/inet.h>
#include <sys/resource.h>
#include <sys/socket.h>

struct secret_result {
    bool done;
    struct nm_error e;
    char json[1024], mark[64];
    int64_t lease_ns;
};

static void secret_on_answer(const struct nm_error *error,
                             const struct secret_answer *answer, void *arg)
{
    struct secret_result *result = arg;

    result->done = true;
    result->e = error ? *error : (struct nm_error){ 0 };
    if (answer) {
        assert_int_equal(strlen(answer->json), answer->n);
        snprintf(result->json, sizeof result->json, "%s", answer->json);
        snprintf(result->mark, sizeof result->mark, "%s", answer->mark);
        result->lease_ns = answer->lease_ns;
    }
}

static struct secret_result store_secret_read(struct world *world, const char *store,
                                              uint32_t verb, const char *path, bool plain)
{
    struct secret_question question = { .verb = verb, .path = path, .plain = plain };
    struct secret_session at = { .cluster = "default" };
    struct plugin *plugin = plugins_find(world->plugins, NOMAD_SECRETS, store);
    struct secret_result result = { 0 };

    assert_non_null(plugin);
    plugin_secret_ask(plugin, &at, &question, secret_on_answer, &result);
    world_until(world, &result.done);
    return result;
}

#define CHECK_SECRET(call, text)                                                         \
    do {                                                                                 \
        struct secret_result g_ = call;                                                  \
        if (g_.e.code)                                                                   \
            fail_msg("%s", g_.e.what);                                                   \
        assert_string_equal(g_.json, text);                                              \
    } while (0)
#define CHECK_ERROR(call, number, text)                                                  \
    do {                                                                                 \
        struct secret_result g_ = call;                                                  \
        assert_int_equal(g_.e.code, number);                                             \
        if (!strstr(g_.e.what, text))                                                    \
            fail_msg("the error is '%s', expected '%s'", g_.e.what, text);               \
    } while (0)

static void secret_put(struct world *world, const char *name, const char *text)
{
    char path[256];
    int fd;

    snprintf(path, sizeof path, "%s/%s", world->alloc, name);
    fd = open(path, O_WRONLY | O_CREAT | O_TRUNC, 0600);
    assert_true(fd >= 0);
    assert_int_equal(write(fd, text, strlen(text)), strlen(text));
    close(fd);
}

static void secrets_are_read_from_files(void **state)
{
    struct nm_arena *arena = nm_arena_new();
    struct nm_value *config = nm_value_map(arena);
    struct plugin_settings set = { .name = "file", .config = config };
    struct secret_result members;
    struct rlimit core;
    struct world world;
    char dir[256], inner[256];

    (void)state;
    world_init(&world);
    world_add(&world, NM_BUILD_DIR "/plugins/secrets-file.so", "secrets-file.so");
    nm_value_put(arena, config, "dir", nm_value_str(arena, world.alloc));
    world_start(&world, &set, 1);
    secret_put(&world, "db", "{\"user\": \"app\", \"port\": 5432}");
    secret_put(&world, "plain", "s3cret\n");
    snprintf(dir, sizeof dir, "%s/app", world.alloc);
    mkdir(dir, 0700);
    secret_put(&world, "app/key", "k\n");
    assert_int_equal(symlink("/etc/passwd", strcat(dir, "/out")), 0);

    CHECK_SECRET(store_secret_read(&world, "file", NOMAD_SECRETS_READ, "db", false),
                 "{\"user\":\"app\",\"port\":5432}");
    CHECK_SECRET(store_secret_read(&world, "file", NOMAD_SECRETS_READ, "db", true),
                 "{\"user\":\"app\",\"port\":\"5432\"}");
    CHECK_SECRET(store_secret_read(&world, "file", NOMAD_SECRETS_READ, "/plain", true),
                 "{\"value\":\"s3cret\"}");
    CHECK_SECRET(store_secret_read(&world, "file", NOMAD_SECRETS_READ, "app/key", false),
                 "{\"value\":\"k\"}");
    /* A folder has no member for a link that leaves the folder of the secrets. */
    snprintf(inner, sizeof inner, "%s/app/same", world.alloc);
    assert_int_equal(symlink("../plain", inner), 0);
    CHECK_SECRET(store_secret_read(&world, "file", NOMAD_SECRETS_READ, "app/same", false),
                 "{\"value\":\"s3cret\"}");
    members = store_secret_read(&world, "file", NOMAD_SECRETS_READ, "app", false);
    assert_non_null(strstr(members.json, "\"same\":\"s3cret\""));
    assert_null(strstr(members.json, "\"out\""));
    assert_int_equal(
        store_secret_read(&world, "file", NOMAD_SECRETS_READ, "db", false).lease_ns,
        10 * NM_SECOND);
    CHECK_ERROR(store_secret_read(&world, "file", NOMAD_SECRETS_READ, "none", false),
                -ENOENT, "the secret 'none' does not exist");
    CHECK_ERROR(store_secret_read(&world, "file", NOMAD_SECRETS_READ, "../data", false),
                -EACCES, "leaves the folder");
    CHECK_ERROR(store_secret_read(&world, "file", NOMAD_SECRETS_READ, "app/out", false),
                -EACCES, "leaves the folder");
    CHECK_ERROR(store_secret_read(&world, "file", NOMAD_SECRETS_WRITE, "db", false),
                -ENOTSUP, "read-only");
    assert_int_equal(getrlimit(RLIMIT_CORE, &core), 0);
    /* this process has read secrets, so it must not write core dumps */
    assert_int_equal(core.rlim_cur, 1);
    unlink(dir);
    unlink(inner);
    world_done(&world);
    nm_arena_unref(arena);
}

static void secrets_are_read_from_the_environment(void **state)
{
    struct plugin_info info;
    struct world world;

    (void)state;
    setenv("NOMAD_SECRET_DB_USER", "app", 1);
    setenv("NOMAD_SECRET_DB_PASSWORD", "x", 1);
    world_init(&world);
    world_add(&world, NM_BUILD_DIR "/plugins/secrets-env.so", "secrets-env.so");
    world_start(&world, NULL, 0);
    assert_true(plugins_info(world.plugins, 0, &info));
    assert_false(info.running); /* the plugin starts when the first secret is read */
    assert_string_equal(info.error, "");
    CHECK_SECRET(store_secret_read(&world, "env", NOMAD_SECRETS_READ, "DB_USER", false),
                 "{\"value\":\"app\"}");
    CHECK_SECRET(store_secret_read(&world, "env", NOMAD_SECRETS_READ, "DB", true),
                 "{\"user\":\"app\",\"password\":\"x\"}");
    CHECK_ERROR(store_secret_read(&world, "env", NOMAD_SECRETS_READ, "PATH", false),
                -ENOENT, "contains neither NOMAD_SECRET_PATH");
    assert_true(plugins_info(world.plugins, 0, &info));
    assert_true(info.running);
    world_done(&world);
}

/* If a required setting is missing, each request returns this error. */
static void missing_setting_is_reported(void **state)
{
    struct world world;

    (void)state;
    world_init(&world);
    world_add(&world, NM_BUILD_DIR "/plugins/secrets-file.so", "secrets-file.so");
    world_start(&world, NULL, 0);
    CHECK_ERROR(store_secret_read(&world, "file", NOMAD_SECRETS_READ, "db", false),
                -EPIPE, "'dir' is required");
    world_done(&world);
}

/* If a secret store accepts a request but never answers, only this call fails. */
static void silent_store_fails_only_the_call(void **state)
{
    struct sockaddr_in at = { .sin_family = AF_INET,
                              .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    socklen_t n = sizeof at;
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    struct nm_arena *arena = nm_arena_new();
    struct nm_value *config = nm_value_map(arena), *clusters = nm_value_map(arena),
                    *one = nm_value_map(arena);
    struct plugin_settings set = { .name = "vault", .config = config };
    struct plugin_info info;
    struct world world;

    (void)state;
    assert_int_equal(bind(fd, (struct sockaddr *)&at, sizeof at), 0);
    assert_int_equal(listen(fd, 8), 0);
    assert_int_equal(getsockname(fd, (struct sockaddr *)&at, &n), 0);
    nm_value_put(arena, one, "address",
                 nm_value_str(arena, nm_arena_printf(arena, "http://127.0.0.1:%d",
                                                     ntohs(at.sin_port))));
    nm_value_put(arena, clusters, "default", one);
    nm_value_put(arena, config, "cluster", clusters);
    world_init(&world);
    world.call_ns = 5 * NM_SECOND; /* less than the plugin would wait for an answer */
    world_add(&world, NM_BUILD_DIR "/plugins/secrets-vault.so", "secrets-vault.so");
    world_start(&world, &set, 1);
    world_until(&world, &world.printed);
    assert_int_equal(world.health, NOMAD_UNHEALTHY);
    if (!strstr(world.description, "timed out"))
        fail_msg("'%s'", world.description);
    assert_true(plugins_info(world.plugins, 0, &info));
    assert_true(info.running);
    assert_string_equal(info.error, "");
    world_done(&world);
    close(fd);
    nm_arena_unref(arena);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(secrets_are_read_from_files),
        cmocka_unit_test(secrets_are_read_from_the_environment),
        cmocka_unit_test(missing_setting_is_reported),
        cmocka_unit_test(silent_store_fails_only_the_call),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
