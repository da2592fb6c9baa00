/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the download of a disk from another agent. */
#include "world.h"

#include <signal.h>

#include "client/allocation/download.h"

#define DOWNLOAD_TEST(f) cmocka_unit_test_setup_teardown(f, peer_new, peer_free)
#define CHUNKED "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
#define COMPLETE CHUNKED "4\r\ndata\r\n0\r\n\r\n"

/* The other agent, and the result of the last download from it. */
static struct {
    struct net_listener *listener;
    struct net_tls *tls; /* NULL: plain HTTP */
    const char *answer;  /* NULL: the agent does not answer */
    char address[64], file[96], request[256];
    int connection_count;
    bool is_done;
    struct nm_error error;
} peer;

static void peer_on_data(struct net_conn *conn, struct nm_buf *in, void *arg)
{
    (void)arg;
    if (!strstr(nm_buf_cstr(in), "\r\n\r\n"))
        return;
    snprintf(peer.request, sizeof peer.request, "%s", nm_buf_cstr(in));
    nm_buf_drop(in, in->n);
    if (!peer.answer)
        return;
    net_write(conn, peer.answer, strlen(peer.answer));
    net_finish(conn);
}

static void peer_on_closed(struct net_conn *conn, int code, void *arg)
{
    (void)conn, (void)code, (void)arg;
    peer.connection_count--;
}

static void peer_on_connection(struct net_conn *conn, void *arg)
{
    static const struct net_conn_ops ops = { .data = peer_on_data,
                                             .closed = peer_on_closed };

    peer.connection_count++;
    net_start(conn, &ops, arg);
    if (peer.tls)
        net_tls_accept(conn, peer.tls, true);
}

static int peer_new(void **state)
{
    struct world *world;

    signal(SIGPIPE, SIG_IGN);
    world_new(state);
    world = *state;
    world_start_client(world);
    assert_int_equal(net_listen(world->loop, "tcp://127.0.0.1:0", peer_on_connection,
                                NULL, &peer.listener, NM_UNREAD),
                     0);
    snprintf(peer.address, sizeof peer.address, "127.0.0.1:%d",
             net_listener_port(peer.listener));
    snprintf(peer.file, sizeof peer.file, "%s/tar", world->dir);
    return 0;
}

static int peer_free(void **state)
{
    UNTIL((struct world *)*state, !peer.connection_count);
    net_listener_free(peer.listener);
    return world_free(state);
}

static void download_on_done(const struct nm_error *error, void *arg)
{
    (void)arg;
    assert_false(peer.is_done);
    peer.is_done = true;
    peer.error = error ? *error : (struct nm_error){ 0 };
}

static struct artifact_download *download_begin(struct world *world, const char *answer,
                                                int64_t bytes_max)
{
    const struct nm_node node = { .http_addr = peer.address,
                                  .tls_enabled = peer.tls != NULL };

    unlink(peer.file);
    peer.answer = answer;
    peer.is_done = false;
    peer.request[0] = 0;
    return download_start(world->client, &node, "/disk", "secret", peer.file, bytes_max,
                          download_on_done, NULL);
}

static int download_run(struct world *world, const char *answer, int64_t bytes_max)
{
    download_begin(world, answer, bytes_max);
    UNTIL(world, peer.is_done);
    return peer.error.code;
}

static void only_a_complete_body_is_accepted(void **state)
{
    _cleanup_free_ char *refusal = nm_asprintf("HTTP/1.1 403 No\r\n\r\ndenied%0999d", 0);

    assert_int_equal(download_run(*state, COMPLETE, INT64_MAX), 0);
    assert_non_null(strstr(peer.request, "X-Nomad-Token: secret\r\n"));
    assert_int_equal(download_run(*state, COMPLETE, 1), -EFBIG);
    assert_int_equal(download_run(*state, CHUNKED "4\r\ndata\r\n", INT64_MAX), -EIO);
    assert_int_equal(download_run(*state, refusal, INT64_MAX), -EREMOTEIO);
    assert_non_null(strstr(peer.error.what, "403: denied"));
    assert_int_equal(
        download_run(*state, "HTTP/1.1 302 X\r\nLocation: /x\r\n\r\n", INT64_MAX),
        -EREMOTEIO);
    assert_non_null(strstr(peer.request, "GET /disk "));
}

static void address_cannot_choose_the_path(void **state)
{
    strcat(peer.address, "/v1/other?");
    assert_int_equal(download_run(*state, COMPLETE, INT64_MAX), -EINVAL);
}

static void download_can_be_canceled(void **state)
{
    struct world *world = *state;
    struct artifact_download *download = download_begin(world, NULL, INT64_MAX);

    UNTIL(world, peer.request[0]);
    download_cancel(download);
    assert_false(peer.is_done);
    UNTIL(world, peer.is_done);
    assert_int_equal(peer.error.code, -ECANCELED);
}

/* ---- a slow disk ------------------------------------------------------------------- */
static void (*work_start)(struct nm_env *env, struct nm_work *work);

struct slow_work {
    struct nm_timer timer;
    struct nm_env *env;
    struct nm_work *work;
};

static void slow_work_on_timer(void *arg)
{
    _cleanup_free_ struct slow_work *slow = arg;

    work_start(slow->env, slow->work);
}

static void slow_work_start(struct nm_env *env, struct nm_work *work)
{
    struct slow_work *slow = nm_alloc(sizeof *slow);

    *slow = (struct slow_work){ .env = env, .work = work };
    env_timer(env, &slow->timer, 30 * NM_MILLISECOND, slow_work_on_timer, slow);
}

static void download_check_with_slow_disk(struct world *world)
{
    enum { CHUNK_BYTES = 5000, CHUNK_COUNT = 3 * NET_HIGH / CHUNK_BYTES };
    _cleanup_(nm_buf_done) struct nm_buf answer = { 0 };
    _cleanup_close_ int fd = -1;
    char chunk[CHUNK_BYTES + 1] = "";

    nm_buf_puts(&answer, CHUNKED);
    for (int i = 0; i < CHUNK_COUNT; i++)
        nm_buf_printf(&answer, "%x\r\n%*d\r\n", CHUNK_BYTES, CHUNK_BYTES, i);
    nm_buf_puts(&answer, "0\r\n\r\n");
    work_start = world->env->work;
    world->env->work = slow_work_start;
    assert_int_equal(download_run(world, nm_buf_cstr(&answer), INT64_MAX), 0);
    world->env->work = work_start;
    fd = open(peer.file, O_RDONLY | O_CLOEXEC);
    for (int i = 0; i < CHUNK_COUNT; i++) {
        assert_int_equal(read(fd, chunk, CHUNK_BYTES), CHUNK_BYTES);
        assert_int_equal(atoi(chunk), i);
    }
    assert_int_equal(read(fd, chunk, 1), 0);
}

static void slow_disk_gets_each_byte_once(void **state)
{
    download_check_with_slow_disk(*state);
}

/* ---- TLS --------------------------------------------------------------------------- */
/* Returns settings with a new authority, and a certificate for the name and 127.0.0.1. */
static struct net_tls *tls_create(struct world *world, const char *name)
{
    enum { CA, CERT, KEY, CA_KEY, PARTS };
    const struct cert_subject subject = { .common_name = "test" };
    const struct cert_leaf leaf = { .common_name = name,
                                    .dns = &name,
                                    .dns_n = 1,
                                    .ips = (const char *[]){ "127.0.0.1" },
                                    .ips_n = 1 };
    int64_t now = env_now(world->env) / NM_SECOND - 60;
    struct nm_buf pem[PARTS] = { 0 };
    char paths[PARTS][96];
    const struct net_tls_options options = { paths[CA], paths[CERT], paths[KEY], "", "" };
    struct net_tls *tls = NULL;

    assert_int_equal(
        cert_make_ca(&subject, NULL, 0, 3600, now, &pem[CA], &pem[CA_KEY], NM_UNREAD), 0);
    assert_int_equal(cert_make(&leaf, &pem[CA], &pem[CA_KEY], 3600, now, &pem[CERT],
                               &pem[KEY], NM_UNREAD),
                     0);
    for (int i = 0; i < PARTS; i++) {
        snprintf(paths[i], sizeof paths[i], "%s/%d.pem", world->dir, i);
        assert_int_equal(net_file_save(paths[i], pem[i].p, pem[i].n, 0600), 0);
        nm_buf_done(&pem[i]);
    }
    assert_int_equal(net_tls_new(&options, &tls, NM_UNREAD), 0);
    return tls;
}

static void token_is_sent_only_to_an_agent_of_the_region(void **state)
{
    static const struct {
        const char *name;
        bool has_our_authority, is_accepted;
    } rows[] = {
        { "client.global.nomad", true, true },   { "server.global.nomad", true, true },
        { "cli.global.nomad", true, false },     { "client.other.nomad", true, false },
        { "client.global.nomad", false, false },
    };
    struct world *world = *state;
    struct net_tls *other = tls_create(world, "client.global.nomad");

    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        peer.tls = tls_create(world, rows[i].name);
        world->agent_tls = rows[i].has_our_authority ? peer.tls : other;
        if (rows[i].is_accepted) {
            download_check_with_slow_disk(world);
        } else {
            assert_int_equal(download_run(world, COMPLETE, INT64_MAX), -EIO);
            assert_non_null(strstr(peer.error.what, "certificate"));
            assert_string_equal(peer.request, "");
        }
        net_tls_free(nm_take(&peer.tls));
    }
    world->agent_tls = NULL;
    net_tls_free(other);
}

static void on_node_get(struct rpc_call *call, void *arg)
{
    struct nm_single_node_response *response = call->resp;
    int *attempt_count = arg;

    peer.answer = ++*attempt_count < 3 ? CHUNKED "4\r\nda" : COMPLETE;
    if (*attempt_count == 2) /* The other agent is starting. */
        peer.answer = "HTTP/1.1 503 X\r\nContent-Length: 0\r\n\r\n";
    response->node = NM_NEW(call->arena, nm_node);
    response->node->http_addr = peer.address;
    rpc_reply(call);
}

static void migration_retries_a_broken_download(void **state)
{
    struct world *world = *state;
    struct nm_alloc *alloc =
        alloc_new("11111111-0000-4000-8000-000000000001", "service",
                  "{\"Name\":\"g\",\"EphemeralDisk\":{\"Migrate\":true},\"Tasks\":["
                  "{\"Name\":\"t\",\"Driver\":\"fake\",\"Config\":{}}]}");
    int attempt_count = 0;

    world_speed_up(world, 10);
    world->remote_status = "complete";
    rpc_handle(world->srv, RPC_node_get_node, on_node_get, &attempt_count);
    alloc->previous_allocation = "11111111-0000-4000-8000-000000000002";
    world_put_alloc(world, alloc);
    UNTIL(world, alloc_has_status(world, alloc->id, "running"));
    assert_int_equal(attempt_count, 3);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        DOWNLOAD_TEST(only_a_complete_body_is_accepted),
        DOWNLOAD_TEST(address_cannot_choose_the_path),
        DOWNLOAD_TEST(download_can_be_canceled),
        DOWNLOAD_TEST(migration_retries_a_broken_download),
        DOWNLOAD_TEST(slow_disk_gets_each_byte_once),
        DOWNLOAD_TEST(token_is_sent_only_to_an_agent_of_the_region),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
