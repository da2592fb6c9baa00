/* SPDX-License-Identifier: Apache-2.0 */
/* Tests tasks in a service mesh: the start of a proxy, the order of the tasks, and
 * sockets that lead to the node. */
#include <signal.h>
#include <sys/socket.h>
#include <sys/un.h>

#include "client/network/relay.h"
#include "client/services/services.h"
#include "client/task/task.h"
#include "world.h"

#define ALLOC_1 "11111111-0000-4000-8000-000000000001"

static int world_new_with_catalog(void **state)
{
    memset(&fake_catalog, 0, sizeof fake_catalog);
    return world_new(state);
}

/* ---- a proxy and its service ------------------------------------------------------- */
static const char group[] =
    "{\"Name\":\"g\",\"Services\":[{\"Name\":\"web\",\"PortLabel\":\"9\","
    "\"Provider\":"
    "\"consul\",\"Address\":\"127.0.0.1\",\"Connect\":{\"SidecarService\":{\"Meta\":{"
    "\"group\":\"${NOMAD_GROUP_NAME}\"}}}}],"
    "\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"fake\",\"Config\":{}},"
    "{\"Name\":\"connect-proxy-web\",\"Kind\":\"connect-proxy:web\",\"Driver\":"
    "\"fake\",\"Config\":{},\"Lifecycle\":{\"Hook\":\"prestart\",\"Sidecar\":true}}]"
    "}";

static void proxy_on_request(struct net_conn *conn, struct nm_buf *in, void *arg)
{
    int *requests = arg;
    bool is_wait = *requests < 3; /* later requests only ask for any answer */
    const char *status = is_wait && ++*requests < 3 ? "503 Starting" : "200 OK";
    _cleanup_free_ char *text = nm_asprintf("HTTP/1.1 %s\r\n\r\n", status);

    assert_true(nm_has_prefix(nm_buf_cstr(in), is_wait ? "GET /ready " : "GET / "));
    nm_buf_drop(in, in->n);
    net_write(conn, text, strlen(text));
    net_finish(conn);
}

static void conn_on_closed(struct net_conn *conn, int err, void *arg)
{
    (void)conn;
    (void)err;
    (void)arg;
}

static void proxy_on_accept(struct net_conn *conn, void *arg)
{
    static const struct net_conn_ops ops = { .data = proxy_on_request,
                                             .closed = conn_on_closed };

    net_start(conn, &ops, arg);
}

static void tasks_start_when_their_proxy_is_ready(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *address = nm_asprintf(
        "unix://%s/alloc/%s/alloc/tmp/proxy_ready-1.sock", world->dir, ALLOC_1);
    _cleanup_free_ char *file = nm_asprintf(
        "%s/alloc/%s/connect-proxy-web/secrets/proxy.json", world->dir, ALLOC_1);
    _cleanup_free_ char *foreign = nm_asprintf("unix://%s/foreign.sock", world->dir);
    struct net_listener *li, *foreign_listener;
    struct nm_error error = { 0 };
    int requests = 0, foreign_requests = 0;
    int64_t until_ns;

    world_start_client(world);
    world_put_alloc(world, alloc_new(ALLOC_1, "service", group));
    UNTIL(world, fake_started == 1);
    assert_string_equal(fake_catalog.mesh_kind, "connect-proxy");
    assert_true(fake_catalog.mesh_shares_loopback); /* the network of the node */
    assert_int_equal(fake_catalog.mesh_starts, 2);
    assert_int_equal(access(file, R_OK), 0);
    assert_non_null(strstr(fake_catalog.mesh, "\"Meta\":{\"group\":\"g\"}"));
    /* A link to a socket of the node is not followed during several probes. */
    assert_int_equal(net_listen(world->loop, foreign, proxy_on_accept, &foreign_requests,
                                &foreign_listener, &error),
                     0);
    assert_int_equal(symlink(foreign + strlen("unix://"), address + strlen("unix://")),
                     0);
    until_ns = env_mono(world->env) + 300 * NM_MILLISECOND;
    UNTIL(world, env_mono(world->env) > until_ns);
    assert_int_equal(foreign_requests, 0);
    net_listener_free(foreign_listener);
    assert_int_equal(unlink(address + strlen("unix://")), 0);
    assert_int_equal(
        net_listen(world->loop, address, proxy_on_accept, &requests, &li, &error), 0);
    UNTIL(world, fake_started == 2);
    assert_int_equal(requests, 3);
    assert_null(strstr(task_event_types(world, ALLOC_1, "connect-proxy-web"), "mesh"));
    net_listener_free(li);
    world_set_desired_status(world, ALLOC_1, "stop");
    UNTIL(world, alloc_has_status(world, ALLOC_1, "complete"));
}

static int socket_listen(const char *path)
{
    struct sockaddr_un to = { .sun_family = AF_UNIX };
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);

    snprintf(to.sun_path, sizeof to.sun_path, "%s", path);
    assert_int_equal(bind(fd, (struct sockaddr *)&to, sizeof to), 0);
    assert_int_equal(listen(fd, 5), 0);
    return fd;
}

/* Returns a socket that accepts connections, but never answers. */
static int proxy_listen_silently(const struct world *world)
{
    _cleanup_free_ char *path =
        nm_asprintf("%s/alloc/%s/alloc/tmp/proxy_ready-1.sock", world->dir, ALLOC_1);

    return socket_listen(path);
}

/* Accepts the next request of the client, and answers it. */
static void proxy_answer(struct world *world, int listener, const char *answer)
{
    _cleanup_close_ int fd = -1;
    char request[256];

    assert_int_equal(fcntl(listener, F_SETFL, O_NONBLOCK), 0);
    UNTIL(world, (fd = accept4(listener, NULL, NULL, SOCK_CLOEXEC)) >= 0);
    UNTIL(world, recv(fd, request, sizeof request, MSG_DONTWAIT) > 0);
    assert_int_equal(send(fd, answer, strlen(answer), MSG_NOSIGNAL), strlen(answer));
}

static void silent_proxy_is_a_fault(void **state)
{
    struct world *world = *state;
    _cleanup_close_ int listener = -1;
    struct alloc_runner *alloc;

    world_start_client(world);
    world_put_alloc(world, alloc_new(ALLOC_1, "service", group));
    UNTIL(world, fake_started == 1);
    alloc = client_alloc(world->client, ALLOC_1);
    listener = proxy_listen_silently(world);
    proxy_answer(world, listener, "HTTP/1.1 200 OK\r\n\r\n");
    UNTIL(world, fake_started == 2);
    world_speed_up(world, 3);
    UNTIL(world, alloc->service_fault);
    world_speed_up(world, 1);
    assert_string_equal(alloc->service_fault,
                        "Proxy \"connect-proxy-web\" runs, but does not answer");
    assert_true(alloc->is_unready);
    proxy_answer(world, listener, "HTTP/1.1 404 Not Found\r\n\r\n");
    UNTIL(world, !alloc->service_fault && !alloc->is_unready);
    assert_int_equal(fake_started, 2);
}

static void recovery_of_a_proxy_restarts_min_healthy_time(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *slow_group = nm_asprintf(
        "{\"Migrate\":{\"HealthCheck\":\"checks\",\"MinHealthyTime\":%lld},%s",
        (long long)NM_MINUTE, group + 1);
    _cleanup_close_ int listener = -1;
    struct alloc_runner *alloc;

    world_start_client(world);
    world_put_alloc(world, alloc_new(ALLOC_1, "service", slow_group));
    UNTIL(world, fake_started == 1);
    alloc = client_alloc(world->client, ALLOC_1);
    listener = proxy_listen_silently(world);
    proxy_answer(world, listener, "HTTP/1.1 200 OK\r\n\r\n");
    UNTIL(world, alloc->tasks[0]->st == TASK_RUNNING);
    world_speed_up(world, 3);
    UNTIL(world, proxy_get_state(alloc->tasks[1]) == PROXY_SILENT && alloc->is_unready);
    world_speed_up(world, 1);
    alloc->health_since_ns -= NM_HOUR;
    for (size_t i = 0; i < alloc->tasks_n; i++)
        alloc->tasks[i]->started_ns -= NM_HOUR;
    proxy_answer(world, listener, "HTTP/1.1 404 Not Found\r\n\r\n");
    UNTIL(world, !alloc->is_unready);
    assert_false(alloc->has_health);
}

static void first_report_waits_for_the_proxy(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *path =
        nm_asprintf("%s/alloc/%s/alloc/tmp/proxy_ready-1.sock", world->dir, ALLOC_1);
    _cleanup_close_ int listener = -1;
    struct alloc_runner *alloc;

    world_start_client(world);
    world_put_alloc(world, alloc_new(ALLOC_1, "service", group));
    UNTIL(world, fake_started == 1);
    listener = proxy_listen_silently(world);
    proxy_answer(world, listener, "HTTP/1.1 200 OK\r\n\r\n");
    UNTIL(world, client_alloc(world->client, ALLOC_1)->tasks[0]->st == TASK_RUNNING);
    world_stop_client(world, false);
    world_start_client(world);
    UNTIL(world, fake_recovered == 2);
    alloc = client_alloc(world->client, ALLOC_1);
    UNTIL(world, alloc->tasks[1]->st == TASK_RUNNING);
    alloc->tasks[1]->started_ns -= NM_MINUTE; /* A new proxy gets more time. */
    world_speed_up(world, 3);
    UNTIL(world, alloc->reported_ns);
    world_speed_up(world, 1);
    assert_non_null(strstr(nm_s(alloc->service_fault), "does not answer"));

    /* Without the socket, no answer could end the saved silence. */
    world_stop_client(world, false);
    assert_int_equal(unlink(path), 0);
    world_start_client(world);
    UNTIL(world, fake_recovered == 4);
    alloc = client_alloc(world->client, ALLOC_1);
    UNTIL(world, alloc->reported_ns && !alloc->service_fault);
}

static const struct nm_task_event *task_find_end_of_wait(const struct task_runner *task)
{
    for (size_t i = 0; i < task->events_n; i++)
        if (strstr(nm_s(task->events[i]->display_message), "start nevertheless"))
            return task->events[i];
    return NULL;
}

/* Without a socket, only the end of the wait can start the main task. */
static void assert_wait_expires(struct world *world)
{
    struct task_runner **tasks = client_alloc(world->client, ALLOC_1)->tasks;

    UNTIL(world, tasks[1]->st == TASK_RUNNING);
    world_speed_up(world, 40);
    UNTIL(world, task_find_end_of_wait(tasks[1]));
    world_speed_up(world, 1);
    UNTIL(world, tasks[0]->started_ns);
    assert_true(tasks[0]->started_ns >= task_find_end_of_wait(tasks[1])->time);
}

static void wait_for_proxy_survives_agent_restart(void **state)
{
    struct world *world = *state;

    world_start_client(world);
    world_put_alloc(world, alloc_new(ALLOC_1, "service", group));
    UNTIL(world, fake_started == 1);
    world_stop_client(world, false);
    world_start_client(world);
    UNTIL(world, fake_recovered == 1);
    assert_wait_expires(world);
}

static void wait_for_proxy_survives_proxy_restart(void **state)
{
    struct world *world = *state;
    struct task_runner *proxy;

    world_start_client(world);
    world_put_alloc(world, alloc_new(ALLOC_1, "service", group));
    UNTIL(world, fake_started == 1);
    proxy = client_alloc(world->client, ALLOC_1)->tasks[1];
    UNTIL(world, proxy->st == TASK_RUNNING);
    assert_int_equal(task_runner_restart(proxy, "test", false, NM_UNREAD), 0);
    UNTIL(world, fake_started == 2);
    assert_wait_expires(world);
}

/* ---- sockets ----------------------------------------------------------------------- */
static void echo_on_data(struct net_conn *conn, struct nm_buf *in, void *arg)
{
    (void)arg;
    net_write(conn, in->p, in->n);
    nm_buf_drop(in, in->n);
}

static void echo_on_accept(struct net_conn *conn, void *arg)
{
    static const struct net_conn_ops ops = { .data = echo_on_data,
                                             .closed = conn_on_closed };

    net_start(conn, &ops, arg);
}

struct reader {
    size_t n;
    bool closed;
};

static void reader_on_data(struct net_conn *conn, struct nm_buf *in, void *arg)
{
    (void)conn;
    ((struct reader *)arg)->n += in->n;
    nm_buf_drop(in, in->n);
}

static void reader_on_closed(struct net_conn *conn, int err, void *arg)
{
    (void)conn;
    (void)err;
    ((struct reader *)arg)->closed = true;
}

static struct net_conn *connected;

static void on_connected(struct net_conn *conn, const struct nm_error *error, void *arg)
{
    static const struct net_conn_ops ops = { .data = reader_on_data,
                                             .closed = reader_on_closed };

    assert_null(error);
    connected = conn;
    net_start(conn, &ops, arg);
}

/* More bytes than the buffers hold pass through the socket in both directions. */
static void socket_leads_to_an_address_of_the_node(void **state)
{
    static char block[4 << 20];
    struct world *world = *state;
    _cleanup_free_ char *path = nm_asprintf("%s/consul.sock", world->dir);
    _cleanup_free_ char *own = nm_asprintf("unix://%s", path), *to = NULL;
    struct reader reader = { 0 };
    struct net_listener *li;
    struct nm_error error = { 0 };
    struct network_relay *relay;

    world_start_client(world);
    assert_int_equal(
        net_listen(world->loop, "tcp://127.0.0.1:0", echo_on_accept, NULL, &li, &error),
        0);
    to = nm_asprintf("tcp://127.0.0.1:%d", net_listener_port(li));
    relay = relay_new(world->client, socket_listen(path), to);
    assert_non_null(relay);
    connected = NULL;
    net_dial(world->loop, own, NM_SECOND, on_connected, &reader);
    UNTIL(world, connected);
    net_write(connected, block, sizeof block);
    UNTIL(world, reader.n == sizeof block);
    relay_free(relay);
    UNTIL(world, reader.closed);
    net_listener_free(li);
}

/* The service reads nothing, so the relay has unsent bytes when the task closes. */
static void abandoned_connection_ends_on_both_sides(void **state)
{
    static char block[8 << 20];
    struct world *world = *state;
    _cleanup_free_ char *near = nm_asprintf("unix://%s/near.sock", world->dir);
    _cleanup_free_ char *far = nm_asprintf("unix://%s/far.sock", world->dir);
    _cleanup_close_ int listener = socket_listen(far + strlen("unix://")), service = -1;
    struct reader reader = { 0 };
    struct network_relay *relay;
    int64_t until_ns;

    world_start_client(world);
    relay = relay_new(world->client, socket_listen(near + strlen("unix://")), far);
    connected = NULL;
    net_dial(world->loop, near, NM_SECOND, on_connected, &reader);
    assert_int_equal(fcntl(listener, F_SETFL, O_NONBLOCK), 0);
    UNTIL(world, connected);
    UNTIL(world,
          service >= 0 || (service = accept4(listener, NULL, NULL, SOCK_CLOEXEC)) >= 0);
    net_write(connected, block, sizeof block);
    until_ns = env_mono(world->env) + 300 * NM_MILLISECOND; /* The buffers fill. */
    UNTIL(world, env_mono(world->env) > until_ns);
    net_close(connected);
    UNTIL(world, reader.closed);
    /* The relay notices the end when it writes. Single bytes cannot fill its buffer
     * before. */
    for (int round = 0; send(service, "x", 1, MSG_DONTWAIT | MSG_NOSIGNAL) == 1;
         round++) {
        assert_true(round < 50);
        until_ns = env_mono(world->env) + 100 * NM_MILLISECOND;
        UNTIL(world, env_mono(world->env) > until_ns);
    }
    assert_int_not_equal(errno, EAGAIN);
    relay_free(relay);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(tasks_start_when_their_proxy_is_ready,
                                        world_new_with_catalog, world_free),
        cmocka_unit_test_setup_teardown(silent_proxy_is_a_fault, world_new_with_catalog,
                                        world_free),
        cmocka_unit_test_setup_teardown(recovery_of_a_proxy_restarts_min_healthy_time,
                                        world_new_with_catalog, world_free),
        cmocka_unit_test_setup_teardown(first_report_waits_for_the_proxy,
                                        world_new_with_catalog, world_free),
        cmocka_unit_test_setup_teardown(wait_for_proxy_survives_agent_restart,
                                        world_new_with_catalog, world_free),
        cmocka_unit_test_setup_teardown(wait_for_proxy_survives_proxy_restart,
                                        world_new_with_catalog, world_free),
        cmocka_unit_test_setup_teardown(abandoned_connection_ends_on_both_sides,
                                        world_new_with_catalog, world_free),
        cmocka_unit_test_setup_teardown(socket_leads_to_an_address_of_the_node,
                                        world_new_with_catalog, world_free),
    };

    signal(SIGPIPE, SIG_IGN); /* as in the agent */
    return cmocka_run_group_tests(tests, NULL, NULL);
}
