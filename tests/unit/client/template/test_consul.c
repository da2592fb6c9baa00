/* SPDX-License-Identifier: Apache-2.0 */
/* Tests a task whose template reads a key from Consul: the task waits for the key, and
 * the template follows its changes. */
#include "world.h"

#include <semaphore.h>

#include "discovery-consul/consul.h"
#include "net/lane.h"

#define ALLOC_1 "11111111-0000-4000-8000-000000000001"

/* The code of the real plugin describes the requests. */
static struct consul_cluster cluster = { .auth = "" };
static struct nm_arena *item_arena;

static void plugin_on_item(void *items, const char *name, const void *value, size_t size)
{
    nm_map_set(item_arena, items, name, nm_arena_strn(item_arena, value, size));
}

static int plugin_on_failure(const void *instance, int code, const char *format, ...)
{
    (void)instance;
    (void)format;
    return code;
}

static void plugin_describe_lookup(const struct nomad_query *query, const char *identity,
                                   struct nm_arena *arena, nomad_map *items,
                                   struct nm_error *reterr)
{
    const struct nomad_host host = { .fail = plugin_on_failure };
    struct nomad_instance instance = { .host = &host };
    struct nomad_found found = { .ref = items, .item = plugin_on_item };
    int code;

    item_arena = arena;
    code = template_describe_request(&instance, &cluster, query, identity, &found);
    if (code < 0)
        nm_fail(reterr, code, "refused");
}

/* A Consul server with one key. It answers a blocking query when the index of the key is
 * higher than the known one. */
static struct {
    const char *value; /* in base64; NULL: the key does not exist */
    int index, asked;
    struct net_conn *held;
    char last[1024];
} consul;

static void consul_answer(struct net_conn *conn)
{
    _cleanup_free_ char *body =
        consul.value
            ? nm_asprintf("[{\"Key\":\"app/color\",\"Value\":\"%s\",\"ModifyIndex\":%d}]",
                          consul.value, consul.index)
            : nm_strdup("");
    _cleanup_free_ char *text =
        nm_asprintf("HTTP/1.0 %s\r\nX-Consul-Index: %d\r\n\r\n%s",
                    consul.value ? "200 OK" : "404 Not Found", consul.index, body);

    net_write(conn, text, strlen(text));
    net_finish(conn);
}

static void consul_on_request(struct net_conn *conn, struct nm_buf *in, void *arg)
{
    const char *known;

    (void)arg;
    if (!strstr(nm_buf_cstr(in), "\r\n\r\n"))
        return;
    snprintf(consul.last, sizeof consul.last, "%s", nm_buf_cstr(in));
    nm_buf_drop(in, in->n);
    consul.asked++;
    known = strstr(consul.last, "index=");
    if (known && atoi(known + 6) >= consul.index)
        consul.held = conn;
    else
        consul_answer(conn);
}

static void consul_on_end(struct net_conn *conn, int err, void *arg)
{
    (void)err;
    (void)arg;
    if (consul.held == conn)
        consul.held = NULL;
}

static void on_accept(struct net_conn *conn, void *arg)
{
    static const struct net_conn_ops ops = { .data = consul_on_request,
                                             .closed = consul_on_end };

    net_start(conn, &ops, arg);
}

static void consul_set_value(const char *value)
{
    consul.value = value;
    consul.index++;
    if (consul.held)
        consul_answer(nm_take(&consul.held));
}

static bool file_has_text(struct world *world, const char *want)
{
    _cleanup_free_ char *path = nm_asprintf("%s/alloc/%s/t/local/x", world->dir, ALLOC_1);
    _cleanup_(nm_fclosep) FILE *file = fopen(path, "re");
    char text[64] = "";

    return file && fgets(text, sizeof text, file) && !strcmp(text, want);
}

static void template_waits_for_a_key_and_follows_it(void **state)
{
    struct world *world = *state;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct net_listener *li;
    struct nm_error error = { 0 };

    consul.index = 5;
    assert_int_equal(
        net_listen(world->loop, "tcp://127.0.0.1:0", on_accept, world, &li, &error), 0);
    cluster.address = nm_arena_printf(arena, "127.0.0.1:%d", net_listener_port(li));
    cluster.token = "s3cret";
    world_start_client(world);
    world_put_alloc(
        world,
        alloc_new(ALLOC_1, "service",
                  "{\"Name\":\"g\",\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"fake\","
                  "\"Config\":{},"
                  "\"Templates\":[{\"EmbeddedTmpl\":\"is {{ key \\\"app/color\\\" }}\","
                  "\"DestPath\":\"local/x\",\"ChangeMode\":\"noop\"}]}]}"));
    /* the client has learned that the key does not exist, and waits for changes */
    UNTIL(world, consul.held != NULL);
    assert_int_equal(fake_started, 0);
    assert_non_null(
        strstr(consul.last, "GET /v1/kv/app/color?index=5&wait=60s HTTP/1.1\r\n"));
    assert_non_null(
        strstr(consul.last, nm_arena_printf(arena, "Host: %s\r\n", cluster.address)));
    assert_non_null(strstr(consul.last, "X-Consul-Token: s3cret\r\n"));
    UNTIL(world, strstr(task_event_types(world, ALLOC_1, "t"), "Template"));
    consul_set_value("dGVhbA==");
    UNTIL(world, alloc_has_status(world, ALLOC_1, "running"));
    assert_true(file_has_text(world, "is teal"));
    UNTIL(world, consul.held != NULL);
    consul_set_value("cmVk");
    UNTIL(world, file_has_text(world, "is red"));
    net_listener_free(li);
    world_stop_client(world, true); /* The client uses the address in the arena. */
}

/* A name in a template is one part of the URL of one request, whatever characters it
 * contains, because the token of the node can have more rights than the author of the
 * job. */
static void names_in_templates_are_escaped(void **state)
{
    static const struct {
        const char *template, *path;
    } rows[] = {
        { "{{ key \\\"app/a b+c\\\" }}", "GET /v1/kv/app/a%20b+c HTTP/1.1\r\n" },
        { "{{ key \\\"app/100%/x\\\" }}", "GET /v1/kv/app/100%25/x HTTP/1.1\r\n" },
        { "{{ key \\\"\u00e4\\\" }}", "GET /v1/kv/%C3%A4 HTTP/1.1\r\n" },
        { "{{ ls \\\"a//b//\\\" }}", "GET /v1/kv/a/b/?recurse= HTTP/1.1\r\n" },
        { "{{ ls \\\"dir x/\\\" }}", "GET /v1/kv/dir%20x/?recurse= HTTP/1.1\r\n" },
        { "{{ key \\\"a HTTP/1.1\\\\r\\\\n\\\\r\\\\nDELETE /v1/kv/b HTTP/1.1\\\" }}",
          "GET /v1/kv/a%20HTTP/1.1%0D%0A%0D%0ADELETE%20/v1/kv/b%20HTTP/1.1 "
          "HTTP/1.1\r\n" },
        { "{{ node \\\"n HTTP/1.1\\\\r\\\\n\\\\r\\\\nPUT /v1/agent/leave\\\" }}",
          "GET /v1/catalog/node/n%20HTTP%2F1.1%0D%0A%0D%0APUT%20%2Fv1%2Fagent%2Fleave "
          "HTTP/1.1\r\n" },
    };
    struct world *world = *state;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct net_listener *li;
    struct nm_error error = { 0 };

    consul.index = 5;
    assert_int_equal(
        net_listen(world->loop, "tcp://127.0.0.1:0", on_accept, world, &li, &error), 0);
    cluster.address = nm_arena_printf(arena, "127.0.0.1:%d", net_listener_port(li));
    cluster.token = "s3cret";
    world_start_client(world);
    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        const char *id =
            nm_arena_printf(arena, "11111111-0000-4000-8000-00000000001%zu", i);

        consul.last[0] = 0;
        world_put_alloc(
            world,
            alloc_new(
                id, "service",
                nm_arena_printf(arena,
                                "{\"Name\":\"g\",\"Tasks\":[{\"Name\":\"t\",\"Driver\":"
                                "\"fake\",\"Config\":{},\"Templates\":[{\"EmbeddedTmpl\":"
                                "\"%s\",\"DestPath\":\"local/x\",\"ChangeMode\":"
                                "\"noop\"}]}]}",
                                rows[i].template)));
        UNTIL(world, *consul.last);
        if (!nm_has_prefix(consul.last, rows[i].path))
            fail_msg("%s: %s", rows[i].template, consul.last);
        world_set_desired_status(world, id, "stop");
        UNTIL(world, alloc_has_status(world, id, "complete") ||
                         alloc_has_status(world, id, "failed"));
    }
    net_listener_free(li);
    world_stop_client(world, true); /* The client uses the address in the arena. */
}

/* Runs a template on a hardened client, and returns true if Consul gets a request. */
static bool hardened_template_asks_consul(struct world *world, const char *namespaces)
{
    const char *keys[] = { "driver.hardened", "consul.token.namespaces" };
    const char *values[] = { "true", namespaces };
    _cleanup_free_ char *address = NULL;
    struct net_listener *listener;
    struct nm_error error = { 0 };

    consul.asked = 0;
    assert_int_equal(
        net_listen(world->loop, "tcp://127.0.0.1:0", on_accept, world, &listener, &error),
        0);
    address = nm_asprintf("127.0.0.1:%d", net_listener_port(listener));
    cluster.address = address;
    cluster.token = "s3cret";
    world->options = (nomad_map){ .n = NM_COUNT(keys), .k = keys, .v = values };
    world_start_client(world);
    world_put_alloc(
        world, alloc_new(ALLOC_1, "service",
                         "{\"Name\":\"g\",\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"fake\","
                         "\"Config\":{},\"Templates\":[{\"DestPath\":\"local/x\","
                         "\"EmbeddedTmpl\":\"{{ key \\\"app/color\\\" }}\"}]}]}"));
    UNTIL(world,
          consul.asked || (!strstr(namespaces, "default") &&
                           alloc_has_status(world, ALLOC_1, "pending") &&
                           strstr(task_event_types(world, ALLOC_1, "t"), "Template")));
    net_listener_free(listener);
    world_stop_client(world, true);
    return consul.asked > 0;
}

static void listed_namespace_uses_the_token_of_the_agent(void **state)
{
    assert_true(hardened_template_asks_consul(*state, "shop, default"));
    assert_non_null(strstr(consul.last, "X-Consul-Token: s3cret\r\n"));
}

static void other_namespace_cannot_use_the_token_of_the_agent(void **state)
{
    assert_false(hardened_template_asks_consul(*state, "shop"));
}

/* The request has the certificate and the password of the node. */
static void names_cannot_select_another_endpoint(void **state)
{
    static const struct {
        const char *name;
        int code;
    } rows[] = { { "../acl/tokens", -EINVAL },
                 { "a/../../agent/self", -EINVAL },
                 { "..", -EINVAL },
                 { "a..b/...", 0 } };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nomad_query query = { .lookup = NOMAD_FIND_KEY,
                                 .tag = "",
                                 .datacenter = "",
                                 .ns = "",
                                 .partition = "",
                                 .near_node = "" };

    (void)state;
    cluster.address = "127.0.0.1:8500";
    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        struct nm_error error = { 0 };
        nomad_map items = { 0 };

        query.name = rows[i].name;
        plugin_describe_lookup(&query, "token", arena, &items, &error);
        assert_int_equal(error.code, rows[i].code);
    }
}

/* Lets a test hold a rendering after a function call. */
static struct {
    _Atomic int readings_left; /* the thread waits when this number reaches 0 */
    _Atomic bool is_held;
    sem_t gate;
    struct world *world;
} rendering;

static void rendering_on_held(void *arg)
{
    (void)arg;
    rendering.is_held = true;
}

static int64_t rendering_read_clock(void)
{
    if (rendering.readings_left > 0 && --rendering.readings_left == 0) {
        net_lane_call(rendering.world->loop, rendering_on_held, NULL);
        sem_wait(&rendering.gate);
    }
    return 0;
}

static void rendering_release(void)
{
    rendering.is_held = false;
    sem_post(&rendering.gate);
}

/* Changes the key, and holds the next round between its two calls of `key`. */
static void rendering_hold(struct world *world, const char *value)
{
    UNTIL(world, consul.held != NULL);
    rendering.readings_left = 10;
    consul_set_value(value);
    UNTIL(world, rendering.is_held && consul.held != NULL);
}

static void loop_continues_during_a_rendering(void **state)
{
    struct world *world = rendering.world = *state;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct net_listener *listener;

    consul.held = NULL;
    consul_set_value("YQ==");
    sem_init(&rendering.gate, 0, 0);
    assert_int_equal(net_listen(world->loop, "tcp://127.0.0.1:0", on_accept, world,
                                &listener, NM_UNREAD),
                     0);
    cluster.address = nm_arena_printf(arena, "127.0.0.1:%d", net_listener_port(listener));
    world->template_cpu_ns = rendering_read_clock;
    world_start_client(world);
    world_put_tasks(
        world, ALLOC_1, "service",
        task_json("t", "{}",
                  ",\"Templates\":[{\"EmbeddedTmpl\":\"{{ key `app/color` }}"
                  "{{ range 20 }}{{ print `` }}{{ end }}{{ key `app/color` }}\","
                  "\"DestPath\":\"local/x\",\"ChangeMode\":\"noop\"}]"));
    UNTIL(world, fake_started == 1 && file_has_text(world, "aa"));

    /* A round keeps the value that it has read. The change causes another round. */
    rendering_hold(world, "Yg==");
    consul_set_value("Yw==");
    UNTIL(world, consul.held != NULL);
    rendering.readings_left = 24; /* those of one round */
    rendering_release();
    UNTIL(world, rendering.is_held);
    assert_true(file_has_text(world, "bb"));
    rendering_release();
    UNTIL(world, file_has_text(world, "cc"));

    /* The task stops, and is removed, while its template renders. */
    rendering_hold(world, "ZA==");
    world_remove_alloc(world, ALLOC_1);
    UNTIL(world, fake_stopped == 1 && consul.held == NULL);
    rendering_release();
    world_stop_client(world, false);
    net_listener_free(listener);
    sem_destroy(&rendering.gate);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(names_cannot_select_another_endpoint),
        cmocka_unit_test_setup_teardown(template_waits_for_a_key_and_follows_it,
                                        world_new, world_free),
        cmocka_unit_test_setup_teardown(names_in_templates_are_escaped, world_new,
                                        world_free),
        cmocka_unit_test_setup_teardown(listed_namespace_uses_the_token_of_the_agent,
                                        world_new, world_free),
        cmocka_unit_test_setup_teardown(other_namespace_cannot_use_the_token_of_the_agent,
                                        world_new, world_free),
        cmocka_unit_test_setup_teardown(loop_continues_during_a_rendering, world_new,
                                        world_free),
    };

    fake_describe = plugin_describe_lookup;
    fake_catalog.flags = NOMAD_DESCRIBES_REQUESTS;
    return cmocka_run_group_tests(tests, NULL, NULL);
}
