/* SPDX-License-Identifier: Apache-2.0 */
/* Sends requests to the nodes that run a storage plugin.
 *
 * Requests that change something are sent to a plugin one at a time, the oldest first.
 * The CSI specification ("Concurrency") needs this only for each volume. Nomad does it
 * for each plugin, because parallel attachments can choose the same device name.
 *
 * A plugin that does not answer delays the next request by ANSWER_WAIT at most. After a
 * failed or slow change, other namespaces come first, and then the other volumes of its
 * namespace. The delays of one volume or one namespace therefore cannot add up.
 *
 * Requests that only read do not wait. Each takes a stream of the session with the node,
 * so their number is limited. */
#include "server/storage/csi.h"
#include "server/internal.h"
#include "rpc/rpc.h"
#include "base/text/strings.h"

#define ANSWER_WAIT (5 * NM_MINUTE)
#define SLOW_CHANGE_NS NM_MINUTE
#define READS_PER_NAMESPACE_MAX 64
#define READS_MAX 512

struct csi_request {
    struct nm_list node;
    struct server *server;
    struct nm_arena *arena; /* contains this struct, and keeps the request's arena */
    const char *plugin;     /* NULL: the request is for a node, not for a controller */
    const char *node_id;    /* node to which the request was last sent */
    enum rpc_method_id id;
    void *req;
    const char *subject; /* volume or snapshot that changes; NULL: no queue is needed */
    const char *namespace; /* of the subject or the reader; "" for an unknown reader */
    int64_t began_ns;      /* monotonic time at which the change left the queue */
    bool under_way;
    uint32_t next; /* position of the next controller */
    struct rpc_pending *pending;
    struct nm_timer timer;
    struct nm_error e;
    csi_response_cb *cb;
    void *arg;
};

const struct nm_csi_info *csi_plugin_find_description(const struct nm_csi_plugin *plugin)
{
    static const struct nm_csi_controller_info unknown;
    const struct nm_csi_info *found = NULL;

    for (uint32_t i = 0; i < plugin->controllers.n; i++) {
        const struct nm_csi_info *info = plugin->controllers.v[i];

        if (info->healthy)
            return info;
        if (info->controller_info &&
            !nm_equal(&nm_csi_controller_info_schema, info->controller_info, &unknown))
            found = info;
    }
    return found;
}

bool csi_plugin_supports(const struct nm_csi_plugin *plugin, size_t flag)
{
    const struct nm_csi_info *info = csi_plugin_find_description(plugin);

    return info && info->controller_info &&
           *(const bool *)((const char *)info->controller_info + flag);
}

bool csi_node_is_trusted(struct server *server, const struct nm_node *node)
{
    const struct server_options *options = server_get_options(server);

    /* Without access control, the node could submit a job for the controller. */
    return !options->acl_enabled ||
           nm_strings_has(&options->csi_controller_node_pools, node->node_pool);
}

/* ---- errors ------------------------------------------------------------------------ */

/* Adds the method's name to the error: "controller attach volume: " for
 * ClientCSI.ControllerAttachVolume. */
static void csi_request_describe_error(const struct csi_request *request,
                                       struct nm_error *error)
{
    const char *name = strchr(rpc_method(request->id)->name, '.') + 1;
    char what[64];
    size_t n = 0;

    if (!request->plugin) {
        nm_fail(error, NM_EVALIDATION, "CSI.%s error: %s", name,
                nm_arena_str(request->arena, error->what));
        return;
    }
    for (const char *p = name; *p && n + 2 < sizeof what; p++) {
        if (p > name && *p >= 'A' && *p <= 'Z')
            what[n++] = ' ';
        what[n++] = *p >= 'A' && *p <= 'Z' ? (char)(*p - 'A' + 'a') : *p;
    }
    what[n] = 0;
    nm_fail(error, NM_EVALIDATION, "%s: %s", what,
            nm_arena_str(request->arena, error->what));
}

/* ---- queue ------------------------------------------------------------------------- */

static void csi_request_start(struct csi_request *request);

static void csi_plugin_start_next_request(struct server *server, const char *plugin)
{
    struct nm_list *list = &server->csi->questions;

    for (struct nm_list *n = list->next; n != list; n = n->next) {
        struct csi_request *request = NM_CONTAINER(n, struct csi_request, node);

        if (request->subject && nm_streq(request->plugin, plugin)) {
            if (!request->under_way) {
                request->began_ns = env_mono(server_env(server));
                csi_request_start(request);
            }
            return;
        }
    }
}

/* Moves the waiting changes of the same subject, and optionally of the same namespace, to
 * the end of the queue. Each subject keeps its order, even if namespaces share it. */
static void csi_request_defer_related(const struct csi_request *ended,
                                      bool includes_namespace)
{
    _cleanup_(nm_map_freep) struct nm_map *deferred = nm_map_new();
    struct nm_list *list = &ended->server->csi->questions;
    const struct nm_list *last = list->prev;

    for (struct nm_list *item = NULL, *next = list->next; item != last;) {
        struct csi_request *request = NM_CONTAINER(next, struct csi_request, node);

        item = next;
        next = item->next;
        if (!request->subject || !nm_streq(request->plugin, ended->plugin))
            continue;
        if (request == ended || nm_map_get(deferred, request->subject) ||
            (includes_namespace && nm_streq(request->namespace, ended->namespace))) {
            nm_map_put(deferred, request->subject, request);
            nm_list_del(item);
            nm_list_add(list, item);
        }
    }
}

static void csi_request_free(struct csi_request *request)
{
    env_timer_cancel(server_env(request->server), &request->timer);
    nm_list_del(&request->node);
    nm_arena_unref(request->arena); /* also frees `request` */
}

static void csi_request_finish(struct csi_request *request, const struct nm_error *error,
                               const void *resp)
{
    struct nm_arena *arena = nm_arena_ref(request->arena);
    struct server *server = request->server;
    const char *plugin = request->subject ? request->plugin : NULL;
    csi_response_cb *cb = request->cb;
    void *arg = request->arg;
    int64_t took_ns = env_mono(server_env(server)) - request->began_ns;

    if (plugin && (error || took_ns >= SLOW_CHANGE_NS)) {
        csi_request_defer_related(request, false);
        csi_request_defer_related(request, true);
    }
    csi_request_free(request);
    cb(arg, error, resp);
    if (plugin)
        csi_plugin_start_next_request(server, plugin);
    nm_arena_unref(arena);
}

/* ---- one request ------------------------------------------------------------------- */

/* Returns true if another controller may succeed, because the node that was asked is gone
 * or does not know the plugin yet. */
static bool error_allows_other_controller(const struct nm_error *error)
{
    enum rpc_why why = rpc_error_reason(error);

    return why == RPC_WHY_ASK_ANOTHER || why == RPC_WHY_NO_PATH;
}

static void csi_request_fail(void *arg)
{
    struct csi_request *request = arg;

    if (request->pending)
        rpc_call_cancel(request->pending);
    request->pending = NULL;
    if (!request->e.code)
        nm_fail(&request->e, NM_EVALIDATION, "no response within %d minutes",
                (int)(ANSWER_WAIT / NM_MINUTE));
    csi_request_describe_error(request, &request->e);
    csi_request_finish(request, &request->e, NULL);
}

static void csi_request_on_response(const struct nm_error *error, void *resp, void *arg)
{
    struct csi_request *request = arg;

    request->pending = NULL;
    if (!error) {
        csi_request_finish(request, NULL, resp);
        return;
    }
    request->e = *error;
    if (request->plugin && error_allows_other_controller(error))
        csi_request_start(request);
    else
        csi_request_fail(request);
}

static bool csi_request_send(struct csi_request *request, const char *node_id)
{
    request->node_id = nm_arena_str(request->arena, node_id);
    if (request->plugin) {
        struct nm_csi_controller_query *to = (void *)(uintptr_t)rpc_request_get_options(
            rpc_method(request->id)->req, request->req, &nm_csi_controller_query_schema);

        to->controller_node_id =
            nm_arena_str(nm_arena_of(request->req), request->node_id);
        to->plugin_id = nm_arena_str(nm_arena_of(request->req), request->plugin);
    }
    request->pending =
        rpc_call_node(server_rpc(request->server), request->node_id, request->id,
                      request->req, csi_request_on_response, request);
    if (!request->pending)
        nm_fail(&request->e, NM_EVALIDATION, "%s", nm_code_text(NM_ENONODE));
    return request->pending != NULL;
}

/* Removes the mount flags, which can contain passwords, from an object or NULL. */
static void object_remove_mount_flags(const struct nomad_schema *schema, void *object)
{
    for (uint32_t i = 0; object && i < schema->n; i++) {
        const struct nomad_field *field = nm_row(schema, i);
        void *member = NM_AT_OFFSET(object, field);

        if (field->kind == NM_K_BLOCK)
            object_remove_mount_flags(field->sub, *(void **)member);
        else if (field->kind == NM_K_STRINGS && nm_streq(field->api, "MountFlags"))
            *(nomad_strings *)member = (nomad_strings){ 0 };
    }
}

static bool csi_request_has_secrets(const struct csi_request *request)
{
    const struct nomad_schema *schema = rpc_method(request->id)->req;

    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = nm_row(schema, i);

        if (field->kind == NM_K_MAP && nm_streq(field->api, "Secrets"))
            return ((const nomad_map *)NM_CAT_OFFSET(request->req, field))->n > 0;
    }
    return false;
}

/* Returns true if the node can receive the request. Any node can report a controller, and
 * only an allocation confirms the report. Plugins of the agent have no job: on trusted
 * nodes they receive requests, but none with secrets, and this function removes the mount
 * flags. */
static bool csi_request_check_node(struct csi_request *request,
                                   const struct nm_node *node,
                                   const struct nm_csi_plugin *plugin)
{
    if (fsm_node_has_csi_controller(server_store(request->server), node->id, plugin->id,
                                    true))
        return true;
    if (fsm_csi_plugin_has_jobs(plugin) || !csi_node_is_trusted(request->server, node))
        return false;
    if (!csi_request_has_secrets(request)) {
        object_remove_mount_flags(rpc_method(request->id)->req, request->req);
        return true;
    }
    nm_fail(&request->e, NM_EVALIDATION,
            "no job runs the controller of plugin \"%s\", so it cannot receive secrets: "
            "start its job, or move the secrets to the settings of the plugin",
            plugin->id);
    return false;
}

/* Returns the next healthy controller on a ready node. The order is fixed, so that one
 * controller gets all requests while it answers. */
static const char *csi_request_choose_controller(struct csi_request *request)
{
    const struct nm_csi_plugin *plugin =
        store_csi_plugin(server_store(request->server), request->plugin);

    if (!plugin || !plugin->controllers.n) {
        nm_fail(&request->e, NM_EVALIDATION,
                plugin ? "failed to find instances of controller plugin \"%s\""
                       : "plugin missing: %s",
                request->plugin);
        return NULL;
    }
    while (request->next < plugin->controllers.n) {
        const char *id = plugin->controllers.k[request->next];
        const struct nm_csi_info *info = plugin->controllers.v[request->next++];
        const struct nm_node *node = store_node(server_store(request->server), id);

        if (info->healthy && node && nm_state_is(node->status, NM_NODE_READY) &&
            csi_request_check_node(request, node, plugin))
            return id;
    }
    if (!request->e.code)
        nm_fail(&request->e, NM_EVALIDATION,
                "failed to find clients running controller plugin \"%s\"",
                request->plugin);
    return NULL;
}

static void csi_request_start(struct csi_request *request)
{
    const char *node;

    request->under_way = true;
    env_timer_cancel(server_env(request->server), &request->timer);
    if (!request->plugin) {
        if (csi_request_send(request, request->node_id))
            env_timer(server_env(request->server), &request->timer, ANSWER_WAIT,
                      csi_request_fail, request);
        else
            env_timer(server_env(request->server), &request->timer, 0, csi_request_fail,
                      request);
        return;
    }
    while ((node = csi_request_choose_controller(request)) != NULL)
        if (csi_request_send(request, node)) {
            env_timer(server_env(request->server), &request->timer, ANSWER_WAIT,
                      csi_request_fail, request);
            return;
        }
    env_timer(server_env(request->server), &request->timer, 0, csi_request_fail, request);
}

static struct csi_request *csi_request_new(struct server *server, const void *req,
                                           enum rpc_method_id id, csi_response_cb *cb,
                                           void *arg)
{
    struct nm_arena *arena = nm_arena_new();
    struct csi_request *request = NM_GET(arena, struct csi_request);

    *request = (struct csi_request){
        .server = server, .arena = arena, .id = id, .cb = cb, .arg = arg
    };
    /* The response of a client in this process keeps the request. If that were the
     * caller's, a caller that keeps the response would create a cycle. */
    request->req = nm_copy_(rpc_method(id)->req, req, NULL);
    nm_arena_keep(arena, nm_arena_of(request->req));
    nm_unref(request->req);
    nm_arena_keep(arena, nm_arena_of(req));
    nm_list_add(&server->csi->questions, &request->node);
    return request;
}

/* Returns true if the reading request, which is in the list, exceeds a limit. */
static bool csi_request_exceeds_reads(const struct csi_request *request)
{
    unsigned total = 0, own = 0;

    NM_LIST_EACH (item, &request->server->csi->questions) {
        const struct csi_request *other = NM_CONTAINER(item, struct csi_request, node);

        if (other->plugin && !other->subject) {
            total++;
            own += nm_streq(other->namespace, request->namespace);
        }
    }
    /* Other namespaces cannot take the first request of this one. */
    return own > READS_PER_NAMESPACE_MAX || (total > READS_MAX && own > 1);
}

void csi_ask_controller(struct server *server, const char *plugin, enum rpc_method_id id,
                        void *req, const char *namespace, const char *subject,
                        csi_response_cb *cb, void *arg)
{
    struct csi_request *request = csi_request_new(server, req, id, cb, arg);

    request->plugin = nm_arena_str(request->arena, plugin);
    request->namespace = subject || store_namespace(server_store(server), namespace)
                             ? nm_arena_str(request->arena, namespace)
                             : "";
    request->subject = subject ? nm_arena_str(request->arena, subject) : NULL;
    if (subject) {
        csi_plugin_start_next_request(server, plugin);
    } else if (csi_request_exceeds_reads(request)) {
        nm_fail(&request->e, NM_EVALIDATION,
                "the namespace has too many open requests to storage plugins; try again");
        env_timer(server_env(server), &request->timer, 0, csi_request_fail, request);
    } else {
        csi_request_start(request);
    }
}

void csi_ask_node(struct server *server, const char *node_id, enum rpc_method_id id,
                  const void *req, csi_response_cb *cb, void *arg)
{
    struct csi_request *request = csi_request_new(server, req, id, cb, arg);

    request->node_id = nm_arena_str(request->arena, node_id);
    csi_request_start(request);
}

bool csi_storage_is_being_deleted(const struct server *server,
                                  const struct nm_csi_volume *volume)
{
    NM_LIST_EACH (item, &server->csi->questions) {
        const struct csi_request *request = NM_CONTAINER(item, struct csi_request, node);

        if (request->id == RPC_client_csi_controller_delete_volume &&
            nm_streq(request->plugin, volume->plugin_id) &&
            nm_streq(request->subject, jobspec_csi_remote_id(volume)))
            return true;
    }
    return false;
}

void csi_requests_free(struct server_csi *csi)
{
    while (!nm_list_empty(&csi->questions)) {
        struct csi_request *request =
            NM_CONTAINER(csi->questions.next, struct csi_request, node);

        if (request->pending)
            rpc_call_cancel(request->pending);
        csi_request_free(request);
    }
}

/* ---- lists ------------------------------------------------------------------------- */
void csi_steps_next(struct csi_steps *steps, struct nm_arena *arena,
                    void (*one)(void *arg), void *arg)
{
    steps->pending = true;
    if (steps->inside)
        return;
    nm_arena_ref(arena);
    steps->inside = true;
    while (steps->pending) {
        steps->pending = false;
        one(arg);
    }
    steps->inside = false;
    nm_arena_unref(arena);
}
