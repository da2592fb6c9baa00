/* SPDX-License-Identifier: Apache-2.0 */
/* Prepares the tasks of a service mesh: proxies, gateways, and tasks that implement its
 * protocol themselves. The catalog of their service says which files, variables and
 * sockets they need (NOMAD_FIND_MESH_START):
 *
 *     service has its credential -> request -> write files, open sockets -> start
 *                                     ^  `-- the catalog does not know the service yet,
 *                                     '----- or does not respond: retry
 *
 * The other tasks of the group wait until a sidecar accepts connections, because their
 * first connections would fail otherwise. Afterward the client keeps sending requests to
 * the readiness socket, because the kernel accepts connections for a proxy that hangs. */
#include <fcntl.h>
#include <unistd.h>

#include "base/backoff.h"
#include "client/mesh/mesh.h"
#include "client/network/network.h"
#include "client/network/relay.h"
#include "client/services/services.h"
#include "client/state/alloc_files.h"
#include "client/state/protected_ports.h"
#include "client/hooks/hooks.h"
#include "net/net.h"
#include "net/task_socket.h"

#define RETRY_MIN (100 * NM_MILLISECOND)
#define RETRY_MAX (5 * NM_SECOND)
/* the catalog learns about a new service within a second */
#define FAILURES_NOT_REPORTED 5
/* Interval for asking a proxy whether it is ready: it does not report this by itself. */
#define READY_INTERVAL (100 * NM_MILLISECOND)
/* Envoy waits 15 s for its configuration before it starts without one. */
#define READY_TIMEOUT (20 * NM_SECOND)
/* Interval for asking a ready proxy whether it still answers. */
#define ALIVE_INTERVAL (2 * NM_SECOND)
#define SILENT_SECONDS_MAX 5
#define SOCKETS_MAX 4

struct mesh_hook {
    struct task_runner *task;
    /* the start of the task waits for the hook; false after a restart of the agent */
    bool hook;
    struct catalog_call *call;
    struct change_wait wait; /* for the service or its credential */
    struct nm_timer timer;   /* retries the request */
    unsigned failures;
    bool failure_reported;
    unsigned writing; /* number of files and sockets that are still being created */
    struct nm_error err;
    struct nm_arena *arena; /* owns env */
    nomad_map env;
    struct network_relay *relays[SOCKETS_MAX];
    struct net_conn *probe; /* asks the proxy whether it is ready */
    struct alloc_read *socket_read; /* opens the socket for the next probe, or NULL */
    struct nm_timer probe_timer;
    /* The wait of `probe`, counted in timer calls, so a stalled agent adds only one. */
    unsigned silent_seconds;
    bool has_answered; /* the current process of the proxy has answered a probe */
    struct net_task_share *share; /* limits the blocked relays of earlier probes */
    int64_t ready_until_ns; /* monotonic; 0: the group does not wait for this task */
};

/* A socket that the launcher is creating. */
struct mesh_socket_request {
    struct task_runner *task;
    char *address;
    size_t i; /* in relays */
};

static void mesh_request(void *arg);
static void ready_probe_close(struct mesh_hook *hook);

/* ---- members of the mesh ----------------------------------------------------------- */
/* Returns the name of the mesh service for which the task is a proxy, a gateway or a
 * native implementation. The name follows the colon in the task's kind. Returns NULL for
 * other tasks. */
static const char *task_mesh_service(const struct task_runner *task)
{
    const char *kind = nm_s(task->task->kind), *colon = strchr(kind, ':');

    return nm_has_prefix(kind, "connect-") && colon ? colon + 1 : NULL;
}

static bool task_is_sidecar_proxy(const struct task_runner *task)
{
    const struct nm_task_lifecycle_config *config = task->task->lifecycle;

    return nm_has_prefix(task->task->kind, "connect-proxy:") && config &&
           config->sidecar && nm_streq(config->hook, "prestart");
}

static bool alloc_has_unstarted_main_task(const struct alloc_runner *alloc)
{
    for (size_t i = 0; i < alloc->tasks_n; i++)
        if (!alloc->tasks[i]->task->lifecycle && !alloc->tasks[i]->started_ns)
            return true;
    return false;
}

static bool task_needs_denied_api(const struct task_runner *task, struct nm_arena *arena)
{
    const struct alloc_runner *alloc = task->alloc;

    return nm_has_prefix(task->task->kind, "connect-native:") &&
           protected_ports_list_apis(alloc->client, alloc->alloc->namespace, arena).n > 0;
}

/* Returns true if other jobs can connect to the loopback interface of the allocation. A
 * terminating gateway connects to each address that a linked service registers. */
static bool alloc_shares_loopback(const struct alloc_runner *alloc)
{
    for (uint32_t i = 0; i < alloc->tg->tasks.n; i++)
        if (nm_has_prefix(NM_AT(nm_task, alloc->tg->tasks, i)->kind,
                          "connect-terminating:"))
            return true;
    return !alloc_has_own_network(alloc);
}

static void mesh_free_requests(struct mesh_hook *hook)
{
    struct client *client = hook->task->alloc->client;

    if (hook->call)
        catalog_call_cancel(nm_take(&hook->call));
    ready_probe_close(hook);
    alloc_read_cancel(nm_take(&hook->socket_read));
    change_wait_cancel(&hook->wait);
    env_timer_cancel(client->env, &hook->timer);
    env_timer_cancel(client->env, &hook->probe_timer);
}

static void mesh_reset(struct mesh_hook *hook)
{
    mesh_free_requests(hook);
    for (size_t i = 0; i < SOCKETS_MAX; i++)
        relay_free(nm_take(&hook->relays[i]));
    nm_arena_free(hook->arena);
    hook->arena = nm_arena_new();
    hook->env = (nomad_map){ 0 };
    hook->err = (struct nm_error){ 0 };
    hook->failures = 0;
    hook->has_answered = false;
}

/* ---- files and sockets ------------------------------------------------------------- */
/* Reports that a task continues without its sockets after a restart of the agent. */
static void mesh_report_loss(struct mesh_hook *hook)
{
    _cleanup_free_ char *text = nm_asprintf(
        "The task can have lost its connection to the service mesh: %s", hook->err.what);

    task_runner_message(hook->task, "Service mesh", text);
}

static void mesh_finish_part(struct mesh_hook *hook, const struct nm_error *error)
{
    struct nm_error err;

    if (error && !hook->err.code)
        hook->err = *error;
    if (--hook->writing)
        return;
    if (!hook->hook) {
        if (hook->err.code && !hook->task->alloc->detached)
            mesh_report_loss(hook);
        return;
    }
    hook->hook = false;
    err = hook->err;
    task_runner_hook_end(hook->task, err.code ? &err : NULL);
}

static void mesh_on_written(struct task_runner *task, const struct nm_error *error)
{
    if (task->hook_data[HOOK_mesh])
        mesh_finish_part(task->hook_data[HOOK_mesh], error);
}

static void mesh_write_file(struct mesh_hook *hook, const char *name, const char *text)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct task_runner *task = hook->task;
    struct nm_error error = { 0 };
    const char *rel = hook_path(task, task_runner_env(task, arena), arena,
                                nm_arena_printf(arena, "secrets/%s", name), true, &error);

    hook->writing++;
    if (rel)
        hook_write_secret(task, rel, text, mesh_on_written);
    else
        mesh_finish_part(hook, &error);
}

static void mesh_on_socket_created(const struct launcher_answer *answer, void *arg)
{
    struct mesh_socket_request *request = arg;
    struct task_runner *task = request->task;
    struct mesh_hook *hook = task->hook_data[HOOK_mesh];
    struct nm_error error = { 0 };

    if (answer->code == 0 && hook && !hook->relays[request->i])
        hook->relays[request->i] =
            relay_new(task->alloc->client, answer->fd, request->address);
    else if (answer->code == 0)
        net_task_close(answer->fd);
    if (hook && !hook->relays[request->i])
        nm_fail(&error, answer->code ? answer->code : NM_EINVALID,
                "cannot create a socket for the service mesh: %s", nm_s(answer->error));
    if (hook)
        mesh_finish_part(hook, error.code ? &error : NULL);
    free(request->address);
    free(request);
    task_runner_request_end(task);
}

static void mesh_open_socket(struct mesh_hook *hook, size_t index, const char *name,
                             const char *address)
{
    _cleanup_free_ char *path =
        nm_asprintf("%s/alloc/tmp/%s", hook->task->alloc->id, name);
    struct mesh_socket_request *request = nm_alloc(sizeof *request);

    *request = (struct mesh_socket_request){ hook->task, nm_strdup(address), index };
    hook->writing++;
    task_runner_request_begin(hook->task);
    /* All users can connect (0666), because the tasks of a group can run as any user. The
     * service behind the socket checks tokens. */
    launcher_listen(hook->task->alloc->client->launcher, path, 0666,
                    mesh_on_socket_created, request);
}

static void mesh_use_answer(struct mesh_hook *hook, const struct catalog_found *found)
{
    size_t sockets = 0;

    /* Count this loop, too, so that `writing` cannot reach 0 before all files and sockets
     * are requested. */
    hook->writing++;
    for (uint32_t i = 0; i < found->items.n; i++) {
        const char *type = found->items.k[i], *name = strchr(type, ':');
        const char *value = found->items.v[i];

        if (!name++)
            continue;
        if (nm_has_prefix(type, "env:"))
            nm_map_set(hook->arena, &hook->env, nm_arena_str(hook->arena, name),
                       nm_arena_str(hook->arena, value));
        else if (nm_has_prefix(type, "socket:") && sockets < SOCKETS_MAX)
            mesh_open_socket(hook, sockets++, name, value);
        else if (nm_has_prefix(type, "file:") && hook->hook)
            mesh_write_file(hook, name, value);
    }
    mesh_finish_part(hook, NULL);
}

/* ---- request ----------------------------------------------------------------------- */
/* Retries later. Reports the reason once if this takes longer than usual. */
static void mesh_retry(struct mesh_hook *hook, const char *reason)
{
    struct client *client = hook->task->alloc->client;

    if (hook->failures == FAILURES_NOT_REPORTED && !hook->failure_reported) {
        _cleanup_free_ char *text =
            nm_asprintf("The task waits for the service mesh: %s", reason);

        hook->failure_reported = true;
        task_runner_message(hook->task, "Service mesh", text);
    }
    env_timer(client->env, &hook->timer,
              nm_backoff_pause(hook->failures++, RETRY_MIN, RETRY_MAX), mesh_request,
              hook);
}

static void mesh_on_answer(const struct nm_error *error,
                           const struct catalog_found *found, void *arg)
{
    struct mesh_hook *hook = arg;

    hook->call = NULL;
    if (!error) {
        mesh_use_answer(hook, found);
        return;
    }
    if (error->code == -EAGAIN || error->code == -EPIPE || error->code == -ETIMEDOUT ||
        error->code == -EKEYEXPIRED) {
        mesh_retry(hook, error->what);
        return;
    }
    hook->writing++;
    mesh_finish_part(hook, error);
}

static nomad_map mesh_make_arguments(const struct mesh_hook *hook,
                                     const struct services_registration *registration,
                                     struct nm_arena *arena)
{
    const struct task_runner *task = hook->task;
    const struct task_env *env = task_runner_env(hook->task, arena);
    const char *kind = task->task->kind,
               *dir = nm_map_value(&env->env, "NOMAD_ALLOC_DIR");
    nomad_map args = { 0 };

    nm_map_set(arena, &args, "id", registration->id);
    nm_map_set(arena, &args, "kind", nm_arena_strn(arena, kind, strcspn(kind, ":")));
    nm_map_set(arena, &args, "network",
               alloc_has_own_network(task->alloc) ? "own" : "host");
    nm_map_set(arena, &args, "loopback",
               alloc_shares_loopback(task->alloc) ? "shared" : "own");
    nm_map_set(arena, &args, "index", nm_arena_printf(arena, "%zu", task->index));
    nm_map_set(arena, &args, "alloc_dir", nm_s(dir));
    nm_map_set(arena, &args, "secrets_dir",
               nm_s(nm_map_value(&env->env, "NOMAD_SECRETS_DIR")));
    nm_map_set(arena, &args, "admin",
               task_env_proxy_admin(task->alloc->alloc, task->index, arena));
    nm_map_set(arena, &args, "ready",
               task_env_proxy_ready(task->alloc->alloc, task->index, arena));
    if (task_is_sidecar_proxy(task))
        nm_map_set(arena, &args, "ready_socket",
                   nm_arena_printf(arena, "%s/tmp/%s", nm_s(dir),
                                   ready_socket_name(task, arena)));
    nm_map_set(arena, &args, "namespace", task->alloc->alloc->namespace);
    nm_map_set(arena, &args, "job", task->alloc->alloc->job_id);
    nm_map_set(arena, &args, "group", task->alloc->tg->name);
    nm_map_set(arena, &args, "alloc_id", task->alloc->id);
    return args;
}

static void mesh_request(void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct mesh_hook *hook = arg;
    const struct services_registration *registration =
        alloc_service(hook->task->alloc, task_mesh_service(hook->task));
    nomad_map args;

    /* After a restart of the agent, services are registered only after the tasks are
     * recovered. */
    if (!registration && !hook->hook) {
        change_wait(hook->task->alloc->client, &hook->wait, mesh_request, hook);
        return;
    }
    if (!registration || !registration->outside) {
        struct nm_error error = { 0 };

        nm_fail(&error, NM_EINVALID,
                "the service \"%s\" of this task cannot be registered; the reason is in "
                "an event of type Service",
                task_mesh_service(hook->task));
        hook->writing++;
        mesh_finish_part(hook, &error);
        return;
    }
    if (task_needs_denied_api(hook->task, arena)) {
        struct nm_error error = { 0 };

        nm_fail(&error, NM_EINVALID,
                "a native service of the mesh needs the API of its catalog, through "
                "which it could read metadata services. The operator can allow them "
                "with the client's option \"metadata.namespaces\"");
        hook->writing++;
        mesh_finish_part(hook, &error);
        return;
    }
    args = mesh_make_arguments(hook, registration, arena);
    hook->call = catalog_find_mesh_start(registration, &args, mesh_on_answer, hook);
    if (!hook->call)
        change_wait(hook->task->alloc->client, &hook->wait, mesh_request, hook);
}

/* ---- readiness --------------------------------------------------------------------- */
static void ready_on_timer(void *arg);

static void ready_finish(struct mesh_hook *hook)
{
    hook->ready_until_ns = 0;
    alloc_runner_changed(hook->task->alloc);
}

static void ready_schedule(struct mesh_hook *hook)
{
    int64_t pause_ns = hook->ready_until_ns ? READY_INTERVAL : ALIVE_INTERVAL;

    env_timer(hook->task->alloc->client->env, &hook->probe_timer,
              hook->probe ? NM_SECOND : pause_ns, ready_on_timer, hook);
}

static void ready_probe_end(struct mesh_hook *hook, bool is_ready)
{
    ready_probe_close(hook);
    proxy_set_silent(hook->task, false);
    if (!hook->task->alloc->reported_ns) /* The first report can wait for this result. */
        alloc_runner_changed(hook->task->alloc);
    if (is_ready && hook->ready_until_ns)
        ready_finish(hook);
    ready_schedule(hook);
}

static void ready_on_data(struct net_conn *conn, struct nm_buf *in, void *arg)
{
    struct mesh_hook *hook = arg;

    (void)conn;
    if (in->n < strlen("HTTP/1.1 200"))
        return;
    hook->has_answered = true;
    ready_probe_end(hook, !memcmp(in->p + strlen("HTTP/1.1"), " 200", 4));
}

static void ready_on_closed(struct net_conn *conn, int error, void *hook)
{
    (void)conn;
    (void)error;
    if (hook)
        ready_probe_end(hook, false);
}

static const struct net_conn_ops ready_ops = { ready_on_data, NULL, ready_on_closed };

static void ready_probe_close(struct mesh_hook *hook)
{
    if (!hook->probe)
        return;
    net_set_ops(hook->probe, &ready_ops, NULL); /* The hook can be freed first. */
    net_close(nm_take(&hook->probe));
}

/* Sends a request. A failed connection proves nothing, because each task of the group can
 * delete the socket. After the start, the path is not /ready: a proxy can forward that
 * path to a thread that carries no traffic. */
static void ready_probe_send(struct alloc_file *file, void *arg)
{
    struct mesh_hook *hook = arg;
    const char *request = hook->ready_until_ns
                              ? "GET /ready HTTP/1.1\r\nHost: proxy\r\n\r\n"
                              : "GET / HTTP/1.1\r\nHost: proxy\r\n\r\n";
    struct client *client = hook->task->alloc->client;
    int fd = file->socket < 0 ? -ENOTSOCK : net_task_connect(hook->share, file->socket);

    hook->socket_read = NULL;
    if (fd < 0) {
        /* Without a socket, no answer could clear a saved `is_silent`. -EAGAIN means
         * that the socket exists, and that its backlog is full. */
        if (fd != -EAGAIN)
            proxy_set_silent(hook->task, false);
        if (!hook->task->alloc->reported_ns) /* See ready_probe_end(). */
            alloc_runner_changed(hook->task->alloc);
        return;
    }
    hook->silent_seconds = 0;
    hook->probe = net_open_fd(client->o.loop, fd);
    net_start(hook->probe, &ready_ops, hook);
    net_write(hook->probe, request, strlen(request));
    ready_schedule(hook);
}

static void ready_probe_start(struct mesh_hook *hook)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *path =
        nm_arena_printf(arena, "alloc/tmp/%s", ready_socket_name(hook->task, arena));

    /* Tasks can replace the socket by a link to any socket of the node. */
    if (!hook->socket_read)
        hook->socket_read = alloc_read_start(hook->task->alloc, path, O_PATH | O_NOFOLLOW,
                                             0, ready_probe_send, hook);
}

/* An unanswered probe stays open, so that probes cannot fill the socket's backlog. */
static void ready_on_timer(void *arg)
{
    struct mesh_hook *hook = arg;
    struct nm_env *env = hook->task->alloc->client->env;

    if (hook->ready_until_ns && env_mono(env) >= hook->ready_until_ns) {
        task_runner_message(hook->task, "Service mesh",
                            "The proxy does not report that it accepts connections. The "
                            "other tasks start nevertheless");
        ready_finish(hook);
    }
    if (!hook->probe)
        ready_probe_start(hook);
    else if (++hook->silent_seconds >= SILENT_SECONDS_MAX &&
             (hook->has_answered ||
              env_now(env) - hook->task->started_ns >= READY_TIMEOUT))
        proxy_set_silent(hook->task, true);
    ready_schedule(hook);
}

bool task_proxy_awaits_answer(const struct task_runner *task)
{
    const struct mesh_hook *hook = task->hook_data[HOOK_mesh];

    return hook && (hook->probe || hook->socket_read) && !hook->has_answered;
}

bool task_proxy_is_starting(const struct task_runner *task)
{
    const struct mesh_hook *hook = task->hook_data[HOOK_mesh];

    if (task->st == TASK_RECOVERING)
        return task_is_sidecar_proxy(task) && alloc_has_unstarted_main_task(task->alloc);
    return hook && hook->ready_until_ns;
}

/* ---- the hook ---------------------------------------------------------------------- */
static struct mesh_hook *mesh_get(struct task_runner *task)
{
    struct mesh_hook *hook = task->hook_data[HOOK_mesh];

    if (!hook) {
        hook = task->hook_data[HOOK_mesh] = nm_alloc(sizeof *hook);
        hook->task = task;
        hook->share = net_task_share_new();
    }
    mesh_reset(hook);
    return hook;
}

void hook_mesh_env(const struct task_runner *task, struct nm_arena *arena, nomad_map *ret)
{
    const struct mesh_hook *hook = task->hook_data[HOOK_mesh];

    for (uint32_t i = 0; hook && i < hook->env.n; i++)
        nm_map_set(arena, ret, nm_arena_str(arena, hook->env.k[i]),
                   nm_arena_str(arena, hook->env.v[i]));
}

void hook_mesh_start(struct task_runner *task)
{
    struct mesh_hook *hook;

    if (!task_mesh_service(task)) {
        task_runner_hook_end(task, NULL);
        return;
    }
    hook = mesh_get(task);
    hook->hook = true;
    if (task_is_sidecar_proxy(task) && !task->started_ns)
        hook->ready_until_ns = INT64_MAX; /* until hook_mesh_running sets the limit */
    if (!task->hook_data[HOOK_proxy]) {
        mesh_request(hook);
        return;
    }
    hook->hook = false; /* the cluster's own mesh: hook_proxy.c has written the files */
    task_runner_hook_end(task, NULL);
}

void hook_mesh_cancel(struct task_runner *task)
{
    struct mesh_hook *hook = task->hook_data[HOOK_mesh];
    struct nm_error error = { 0 };

    if (!hook || !hook->hook || hook->writing)
        return; /* requests for files and sockets cannot be canceled */
    mesh_free_requests(hook);
    hook->hook = false;
    nm_fail(&error, -ECANCELED, "the task is being stopped");
    task_runner_hook_end(task, &error);
}

/* Opens the sockets again after a restart of the agent, and continues the wait of the
 * other tasks. */
void hook_mesh_recovered(struct task_runner *task)
{
    struct mesh_hook *hook;

    if (!task_mesh_service(task))
        return;
    hook = mesh_get(task);
    if (task_is_sidecar_proxy(task) && alloc_has_unstarted_main_task(task->alloc))
        hook->ready_until_ns = INT64_MAX;
    if (!task->hook_data[HOOK_proxy])
        mesh_request(hook);
}

void hook_mesh_running(struct task_runner *task)
{
    struct mesh_hook *hook = task->hook_data[HOOK_mesh];

    if (!hook || (!hook->ready_until_ns && !task_is_sidecar_proxy(task)))
        return;
    if (hook->ready_until_ns)
        hook->ready_until_ns = env_mono(task->alloc->client->env) + READY_TIMEOUT;
    ready_on_timer(hook);
}

void hook_mesh_stop(struct task_runner *task)
{
    struct mesh_hook *hook = nm_take(&task->hook_data[HOOK_mesh]);

    if (!hook)
        return;
    mesh_reset(hook);
    nm_arena_free(hook->arena);
    net_task_share_free(hook->share);
    free(hook);
}
