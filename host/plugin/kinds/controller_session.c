/* SPDX-License-Identifier: Apache-2.0 */
/* The agent's side of a controller's session.
 *
 * The worker reaches the API through a socket in its folder. That socket has no TLS, so
 * it accepts no other process. Its first connection passes the bound sockets. */
#include <fcntl.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/descriptors.h"
#include "plugin/facts.h"
#include "plugin/internal.h"
#include "plugin/kinds/blob.h"
#include "plugin/kinds/controller.h"
#include "plugin/kinds/request.h"
#include "plugin/supervise.h"

#define STOP_NS (5 * NM_SECOND)

struct controller_session {
    struct plugin *plugin;
    struct controller_options options;
    struct plugin_pending_call *run;
    int listener; /* -1 while the session stops */
    struct net_watch *watch;
    bool has_sent_sockets;
    struct nm_list requests;
};

/* ---- requests of the controller ---------------------------------------------------- */
/* A request that waits for either another plugin or a measurement. */
struct session_request {
    struct nm_list item;
    struct plugin *controller;
    uint64_t id;
    struct plugin_request *call;
    struct server_usage *usage;
};

static int session_check_use(const struct plugin *plugin, const char *kind,
                             struct nm_error *reterr)
{
    if (!plugin->session || plugin->session->listener < 0)
        return nm_fail(reterr, -ECANCELED, "the controller must stop");
    if (!plugin_has_fact(plugin, FACT_USES, kind))
        return nm_fail(reterr, -EPERM, "the plugin's fact 'uses' lacks the word '%s'",
                       kind);
    return 0;
}

static struct session_request *session_request_new(struct plugin *plugin, uint64_t id)
{
    struct session_request *request = nm_alloc(sizeof *request);

    *request = (struct session_request){ .controller = plugin, .id = id };
    nm_list_add(&plugin->session->requests, &request->item);
    return request;
}

/* Sends the error or the response, and frees the request. */
static void session_request_finish(struct session_request *request,
                                   const struct nm_error *error,
                                   const struct nomad_schema *schema,
                                   const void *response)
{
    if (error)
        supervise_fail(request->controller, request->id, error->code, error->what);
    else
        plugin_send_message(request->controller, PW_REPLY, request->id, schema, response);
    nm_list_del(&request->item);
    free(request);
}

/* ---- calls of blob plugins --------------------------------------------------------- */
static void blob_request_on_listed(const struct nm_error *error,
                                   const struct blob_listing *listing, void *arg)
{
    session_request_finish(arg, error, &blob_listing_schema, listing);
}

static void blob_request_on_done(const struct nm_error *error,
                                 const struct plugin_nothing *response, void *arg)
{
    (void)response;
    blob_request_on_listed(error, &(struct blob_listing){ 0 }, arg);
}

static int blob_request_start(struct plugin *plugin, uint64_t id,
                              const struct controller_blob *message,
                              struct nm_error *reterr)
{
    struct plugin *store = plugins_find(plugin->all, NOMAD_BLOB, message->store);
    _cleanup_free_ char *folder = plugin_data_dir(plugin);
    _cleanup_free_ char *path = nm_asprintf("%s/%s", folder, message->file);
    struct session_request *request;

    if (session_check_use(plugin, "blob", reterr) < 0)
        return reterr->code;
    if (strchr(message->file, '/'))
        return nm_fail(reterr, -EINVAL, "'%s' is not a file name", message->file);
    if (!store)
        return nm_fail(reterr, -ENOENT, "the plugin '%s' of kind blob is not installed",
                       message->store);
    request = session_request_new(plugin, id);
    if (message->verb == PW_BLOB_PUT)
        request->call =
            plugin_blob_put(store, &(struct blob_transfer){ message->key, path },
                            blob_request_on_done, request);
    else if (message->verb == PW_BLOB_REMOVE)
        request->call = plugin_blob_remove(store, &(struct blob_key){ message->key },
                                           blob_request_on_done, request);
    else
        request->call = plugin_blob_list(store, &(struct blob_key){ message->key },
                                         blob_request_on_listed, request);
    return 0;
}

void controller_session_handle_blob(struct plugin *plugin, uint64_t id,
                                    const uint8_t *body, size_t size)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct controller_blob *message;
    struct nm_error error = { 0 };

    if (PW_DECODE(controller_blob, body, size, arena, &message, &error) < 0 ||
        blob_request_start(plugin, id, message, &error) < 0)
        supervise_fail(plugin, id, error.code, error.what);
}

/* ---- services for an autoscaler ---------------------------------------------------- */
static void scaling_request_on_measured(const struct nm_error *error,
                                        const struct scaling_series *response, void *arg)
{
    session_request_finish(arg, error, &scaling_series_schema, response);
}

static void scaling_request_on_decided(const struct nm_error *error,
                                       const struct scaling_decision *response, void *arg)
{
    session_request_finish(arg, error, &scaling_decision_schema, response);
}

static void scaling_request_on_status(const struct nm_error *error,
                                      const struct nomad_scale_status *response,
                                      void *arg)
{
    session_request_finish(arg, error, &nomad_scale_status_schema, response);
}

static void scaling_request_on_scaled(const struct nm_error *error,
                                      const struct plugin_nothing *response, void *arg)
{
    session_request_finish(arg, error, &plugin_nothing_schema, response);
}

static void scaling_request_on_usage(const struct nm_error *error, const double *value,
                                     void *arg)
{
    struct session_request *request = arg;
    struct scaling_sample sample = { env_now(request->controller->all->env),
                                     value ? *value : 0 };
    const struct scaling_series series = { { value ? 1 : 0, (void *[]){ &sample } } };

    scaling_request_on_measured(error, &series, request);
}

/* Returns the plugin that provides the name. Otherwise, fails and frees the request. */
static struct plugin *scaling_request_find_plugin(struct session_request *request,
                                                  enum scaling_part part,
                                                  const char *name)
{
    static const char *const parts[] = { [SCALING_SOURCE] = "source",
                                         [SCALING_STRATEGY] = "strategy",
                                         [SCALING_TARGET] = "target" };
    struct plugin *plugin = plugins_scaling(request->controller->all, part, name);
    struct nm_error error = { 0 };

    if (plugin)
        return plugin;
    nm_fail(&error, -ENOENT,
            "no plugin provides the %s '%s': check the name, and add the plugin's block "
            "to the configuration of the servers",
            parts[part], name);
    session_request_finish(request, &error, NULL, NULL);
    return NULL;
}

static void scaling_request_start(struct session_request *request,
                                  const struct controller_scaling *message,
                                  struct nm_arena *arena)
{
    static const struct nm_error invalid = { .code = -EINVAL,
                                             .what = "the request is incomplete" };
    const struct controller_leader *leader =
        &request->controller->session->options.leader;
    const struct scaling_change *change = message->change;
    struct controller_load load = { 0 };
    int64_t verb = message->verb;
    struct plugin *plugin;

    if (verb == PW_SCALING_LIST_GROUPS && message->group) {
        load.groups = leader->list_groups(leader->server, message->group, arena);
        session_request_finish(request, NULL, &controller_load_schema, &load);
    } else if (verb == PW_SCALING_LIST_NODES) {
        load.nodes = leader->list_nodes(leader->server, arena);
        session_request_finish(request, NULL, &controller_load_schema, &load);
    } else if (verb == PW_SCALING_MEASURE_GROUP && message->group && message->measure) {
        request->usage =
            leader->usage_start(leader->server, message->group, message->measure->query,
                                scaling_request_on_usage, request);
    } else if (verb == PW_SCALING_MEASURE && message->measure) {
        plugin = scaling_request_find_plugin(request, SCALING_SOURCE,
                                             message->measure->source);
        if (plugin)
            request->call = plugin_scaling_measure(plugin, message->measure,
                                                   scaling_request_on_measured, request);
    } else if (verb == PW_SCALING_DECIDE && message->input) {
        plugin = scaling_request_find_plugin(request, SCALING_STRATEGY,
                                             message->input->strategy);
        if (plugin)
            request->call = plugin_scaling_decide(plugin, message->input,
                                                  scaling_request_on_decided, request);
    } else if (verb == PW_SCALING_STATUS && change) {
        plugin = scaling_request_find_plugin(request, SCALING_TARGET, change->target);
        if (plugin)
            request->call =
                plugin_scaling_status(plugin, change, scaling_request_on_status, request);
    } else if (verb == PW_SCALING_SCALE && change) {
        plugin = scaling_request_find_plugin(request, SCALING_TARGET, change->target);
        if (plugin)
            request->call =
                plugin_scaling_scale(plugin, change, scaling_request_on_scaled, request);
    } else {
        session_request_finish(request, &invalid, NULL, NULL);
    }
}

void controller_session_handle_scaling(struct plugin *plugin, uint64_t id,
                                       const uint8_t *body, size_t size)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct controller_scaling *message;
    struct nm_error error = { 0 };

    if (session_check_use(plugin, "scaling", &error) < 0 ||
        PW_DECODE(controller_scaling, body, size, arena, &message, &error) < 0)
        supervise_fail(plugin, id, error.code, error.what);
    else if (!plugin->session->options.leader.server)
        supervise_fail(plugin, id, -EPERM, "only a controller on the leader can scale");
    else
        scaling_request_start(session_request_new(plugin, id), message, arena);
}

/* ---- the socket -------------------------------------------------------------------- */
static bool peer_is_worker(int connection, const struct plugin *plugin)
{
    struct ucred peer;
    socklen_t size = sizeof peer;

    if (!plugin->link ||
        getsockopt(connection, SOL_SOCKET, SO_PEERCRED, &peer, &size) < 0)
        return false;
    return peer.pid > 0 && peer.pid == (plugin->inline_ ? getpid() : plugin->link->pid);
}

static void session_send_sockets(struct controller_session *session, int connection)
{
    struct iovec data = { &(char){ 0 }, 1 };

    session->has_sent_sockets =
        nm_descriptors_send(connection, &data, 1, session->options.sockets,
                            session->options.socket_count) == 1;
}

static void session_on_connection(void *arg)
{
    struct controller_session *session = arg;
    const struct plugin_link *link = session->plugin->link;
    _cleanup_close_ int connection = -1;

    if (link && link->asking)
        return; /* the launcher is about to report the worker's process ID */
    connection = accept4(session->listener, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
    if (connection < 0 || !peer_is_worker(connection, session->plugin))
        return;
    if (!session->has_sent_sockets) {
        session_send_sockets(session, connection);
        return;
    }
    session->options.connected(connection, session->options.arg);
    connection = -1;
}

/* Returns the listening socket, or an error code. */
static int session_listen(const struct plugin *plugin, struct nm_error *reterr)
{
    _cleanup_free_ char *path = plugin_data_dir(plugin);
    _cleanup_close_ int folder = open(path, O_PATH | O_DIRECTORY | O_CLOEXEC);
    struct sockaddr_un address = { .sun_family = AF_UNIX };
    int listener, code;

    snprintf(address.sun_path, sizeof address.sun_path, CONTROLLER_SOCKET_FORMAT, folder);
    (void)unlink(address.sun_path);
    listener = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (listener >= 0 &&
        bind(listener, (struct sockaddr *)&address, sizeof address) == 0 &&
        listen(listener, SOMAXCONN) == 0)
        return listener;
    code = -errno;
    nm_closep(&listener);
    return nm_fail(reterr, code, "cannot create a socket in '%s': %s", path,
                   nm_code_text(code));
}

/* ---- start and end ----------------------------------------------------------------- */
static void session_end_services(struct controller_session *session)
{
    static const struct nm_error stopped = { .code = -ECANCELED,
                                             .what = "the controller must stop" };

    net_watch_stop(nm_take(&session->watch));
    nm_closep(&session->listener);
    session->listener = -1;
    NM_LIST_EACH_SAFE (item, &session->requests) {
        struct session_request *request =
            NM_CONTAINER(item, struct session_request, item);

        if (request->usage)
            session->options.leader.usage_cancel(request->usage);
        else
            plugin_request_cancel(request->call);
        session_request_finish(request, &stopped, NULL, NULL);
    }
}

static void session_on_returned(const struct nm_error *error,
                                const struct plugin_nothing *response, void *arg)
{
    struct controller_session *session = arg;
    const struct controller_options options = session->options;

    (void)response;
    session_end_services(session);
    session->plugin->session = NULL;
    free(session);
    options.ended(error, options.arg);
}

int controller_session_start(struct plugin *plugin,
                             const struct controller_options *options,
                             struct nm_error *reterr)
{
    int listener = session_listen(plugin, reterr);
    struct controller_session *session;

    assert(!plugin->session && options->socket_count <= CONTROLLER_SOCKETS_MAX);
    if (listener < 0)
        return listener;
    session = plugin->session = nm_alloc(sizeof *session);
    *session = (struct controller_session){ .plugin = plugin,
                                            .options = *options,
                                            .listener = listener };
    nm_list_init(&session->requests);
    session->watch =
        net_watch(plugin->all->loop, listener, session_on_connection, session);
    session->run =
        plugin_controller_run(plugin, &options->start, session_on_returned, session)
            ->call;
    return 0;
}

bool controller_session_has_worker(const struct plugin *plugin)
{
    return plugin->session && plugin->session->run->sent;
}

void controller_session_stop(struct plugin *plugin)
{
    struct controller_session *session = plugin->session;

    if (!session || session->listener < 0)
        return;
    /* If `run` is sent later, it fails at once, because the socket is closed. */
    plugin_send_message(plugin, PW_CANCEL, session->run->id, NULL, NULL);
    call_set_deadline(session->run, STOP_NS);
    session_end_services(session);
}
