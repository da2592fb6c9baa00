/* SPDX-License-Identifier: Apache-2.0 */
/* Sends requests to the nodes that run a storage plugin.
 *
 * Many plugins do not support parallel changes. So requests that change something are
 * sent to a plugin one at a time, the oldest first. A plugin that does not answer delays
 * the next request by ANSWER_WAIT at most. */
#include "server/storage/csi.h"
#include "server/internal.h"
#include "rpc/rpc.h"
#include "base/text/strings.h"

#define ANSWER_WAIT (5 * NM_MINUTE)

struct csi_request {
    struct nm_list node;
    struct server *s;
    struct nm_arena *a;  /* contains this struct, and keeps the request's arena */
    const char *plugin;  /* NULL: the request is for a node, not for a controller */
    const char *node_id; /* node to which the request was last sent */
    enum rpc_method_id id;
    void *req;
    bool alone, under_way;
    uint32_t next; /* position of the next controller */
    struct rpc_pending *pending;
    struct nm_timer timer;
    struct nm_error e;
    csi_response_cb *cb;
    void *arg;
};

bool csi_plugin_supports(const struct nm_csi_plugin *p, size_t flag)
{
    const struct nm_csi_info *i = p->controllers.n ? p->controllers.v[0] : NULL;

    return i && i->controller_info &&
           *(const bool *)((const char *)i->controller_info + flag);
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
static void csi_request_describe_error(const struct csi_request *q, struct nm_error *e)
{
    const char *name = strchr(rpc_method(q->id)->name, '.') + 1;
    char what[64];
    size_t n = 0;

    if (!q->plugin) {
        nm_fail(e, NM_EVALIDATION, "CSI.%s error: %s", name, nm_arena_str(q->a, e->what));
        return;
    }
    for (const char *p = name; *p && n + 2 < sizeof what; p++) {
        if (p > name && *p >= 'A' && *p <= 'Z')
            what[n++] = ' ';
        what[n++] = *p >= 'A' && *p <= 'Z' ? (char)(*p - 'A' + 'a') : *p;
    }
    what[n] = 0;
    nm_fail(e, NM_EVALIDATION, "%s: %s", what, nm_arena_str(q->a, e->what));
}

/* ---- queue ------------------------------------------------------------------------- */

static void csi_request_start(struct csi_request *q);

static void csi_plugin_start_next_request(struct server *s, const char *plugin)
{
    struct nm_list *l = &s->csi->questions;

    for (struct nm_list *n = l->next; n != l; n = n->next) {
        struct csi_request *q = NM_CONTAINER(n, struct csi_request, node);

        if (q->alone && nm_streq(q->plugin, plugin)) {
            if (!q->under_way)
                csi_request_start(q);
            return;
        }
    }
}

static void csi_request_free(struct csi_request *q)
{
    env_timer_cancel(server_env(q->s), &q->timer);
    nm_list_del(&q->node);
    nm_arena_unref(q->a); /* also frees `q` */
}

static void csi_request_finish(struct csi_request *q, const struct nm_error *e,
                               const void *resp)
{
    struct nm_arena *a = nm_arena_ref(q->a);
    struct server *s = q->s;
    const char *plugin = q->alone ? q->plugin : NULL;
    csi_response_cb *cb = q->cb;
    void *arg = q->arg;

    csi_request_free(q);
    cb(arg, e, resp);
    if (plugin)
        csi_plugin_start_next_request(s, plugin);
    nm_arena_unref(a);
}

/* ---- one request ------------------------------------------------------------------- */

/* Returns true if another controller may succeed, because the node that was asked is gone
 * or does not know the plugin yet. */
static bool error_allows_other_controller(const struct nm_error *e)
{
    enum rpc_why why = rpc_error_reason(e);

    return why == RPC_WHY_ASK_ANOTHER || why == RPC_WHY_NO_PATH;
}

static void csi_request_fail(void *arg)
{
    struct csi_request *q = arg;

    if (q->pending)
        rpc_call_cancel(q->pending);
    q->pending = NULL;
    if (!q->e.code)
        nm_fail(&q->e, NM_EVALIDATION, "no response within %d minutes",
                (int)(ANSWER_WAIT / NM_MINUTE));
    csi_request_describe_error(q, &q->e);
    csi_request_finish(q, &q->e, NULL);
}

static void csi_request_on_response(const struct nm_error *e, void *resp, void *arg)
{
    struct csi_request *q = arg;

    q->pending = NULL;
    if (!e) {
        csi_request_finish(q, NULL, resp);
        return;
    }
    q->e = *e;
    if (q->plugin && error_allows_other_controller(e))
        csi_request_start(q);
    else
        csi_request_fail(q);
}

static bool csi_request_send(struct csi_request *q, const char *node_id)
{
    q->node_id = nm_arena_str(q->a, node_id);
    if (q->plugin) {
        struct nm_csi_controller_query *to = (void *)(uintptr_t)rpc_request_get_options(
            rpc_method(q->id)->req, q->req, &nm_csi_controller_query_schema);

        to->controller_node_id = nm_arena_str(nm_arena_of(q->req), q->node_id);
        to->plugin_id = nm_arena_str(nm_arena_of(q->req), q->plugin);
    }
    q->pending = rpc_call_node(server_rpc(q->s), q->node_id, q->id, q->req,
                               csi_request_on_response, q);
    if (!q->pending)
        nm_fail(&q->e, NM_EVALIDATION, "%s", nm_code_text(NM_ENONODE));
    return q->pending != NULL;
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

static bool csi_request_has_secrets(const struct csi_request *q)
{
    const struct nomad_schema *schema = rpc_method(q->id)->req;

    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = nm_row(schema, i);

        if (field->kind == NM_K_MAP && nm_streq(field->api, "Secrets"))
            return ((const nomad_map *)NM_CAT_OFFSET(q->req, field))->n > 0;
    }
    return false;
}

/* Returns true if the node can receive the request. Any node can report a controller, and
 * only an allocation confirms the report. Plugins of the agent have no job: on trusted
 * nodes they receive requests, but none with secrets, and this function removes the mount
 * flags. */
static bool csi_request_check_node(struct csi_request *q, const struct nm_node *node,
                                   const struct nm_csi_plugin *plugin)
{
    if (fsm_node_has_csi_controller(server_store(q->s), node->id, plugin->id, true))
        return true;
    if (fsm_csi_plugin_has_jobs(plugin) || !csi_node_is_trusted(q->s, node))
        return false;
    if (!csi_request_has_secrets(q)) {
        object_remove_mount_flags(rpc_method(q->id)->req, q->req);
        return true;
    }
    nm_fail(&q->e, NM_EVALIDATION,
            "no job runs the controller of plugin \"%s\", so it cannot receive secrets: "
            "start its job, or move the secrets to the settings of the plugin",
            plugin->id);
    return false;
}

/* Returns the next healthy controller on a ready node. The order is fixed, so that one
 * controller gets all requests while it answers. */
static const char *csi_request_choose_controller(struct csi_request *q)
{
    const struct nm_csi_plugin *p = store_csi_plugin(server_store(q->s), q->plugin);

    if (!p || !p->controllers.n) {
        nm_fail(&q->e, NM_EVALIDATION,
                p ? "failed to find instances of controller plugin \"%s\""
                  : "plugin missing: %s",
                q->plugin);
        return NULL;
    }
    while (q->next < p->controllers.n) {
        const char *id = p->controllers.k[q->next];
        const struct nm_csi_info *i = p->controllers.v[q->next++];
        const struct nm_node *n = store_node(server_store(q->s), id);

        if (i->healthy && n && nm_streq(n->status, "ready") &&
            csi_request_check_node(q, n, p))
            return id;
    }
    if (!q->e.code)
        nm_fail(&q->e, NM_EVALIDATION,
                "failed to find clients running controller plugin \"%s\"", q->plugin);
    return NULL;
}

static void csi_request_start(struct csi_request *q)
{
    const char *node;

    q->under_way = true;
    env_timer_cancel(server_env(q->s), &q->timer);
    if (!q->plugin) {
        if (csi_request_send(q, q->node_id))
            env_timer(server_env(q->s), &q->timer, ANSWER_WAIT, csi_request_fail, q);
        else
            env_timer(server_env(q->s), &q->timer, 0, csi_request_fail, q);
        return;
    }
    while ((node = csi_request_choose_controller(q)) != NULL)
        if (csi_request_send(q, node)) {
            env_timer(server_env(q->s), &q->timer, ANSWER_WAIT, csi_request_fail, q);
            return;
        }
    env_timer(server_env(q->s), &q->timer, 0, csi_request_fail, q);
}

static struct csi_request *csi_request_new(struct server *s, const void *req,
                                           enum rpc_method_id id, csi_response_cb *cb,
                                           void *arg)
{
    struct nm_arena *a = nm_arena_new();
    struct csi_request *q = NM_GET(a, struct csi_request);

    *q = (struct csi_request){ .s = s, .a = a, .id = id, .cb = cb, .arg = arg };
    /* The response of a client in this process keeps the request. If that were the
     * caller's, a caller that keeps the response would create a cycle. */
    q->req = nm_copy_(rpc_method(id)->req, req, NULL);
    nm_arena_keep(a, nm_arena_of(q->req));
    nm_unref(q->req);
    nm_arena_keep(a, nm_arena_of(req));
    nm_list_add(&s->csi->questions, &q->node);
    return q;
}

void csi_ask_controller(struct server *s, const char *plugin, enum rpc_method_id id,
                        void *req, bool alone, csi_response_cb *cb, void *arg)
{
    struct csi_request *q = csi_request_new(s, req, id, cb, arg);

    q->plugin = nm_arena_str(q->a, plugin);
    q->alone = alone;
    if (alone)
        csi_plugin_start_next_request(s, plugin);
    else
        csi_request_start(q);
}

void csi_ask_node(struct server *s, const char *node_id, enum rpc_method_id id,
                  const void *req, csi_response_cb *cb, void *arg)
{
    struct csi_request *q = csi_request_new(s, req, id, cb, arg);

    q->node_id = nm_arena_str(q->a, node_id);
    csi_request_start(q);
}

void csi_requests_free(struct csi *c)
{
    while (!nm_list_empty(&c->questions)) {
        struct csi_request *q = NM_CONTAINER(c->questions.next, struct csi_request, node);

        if (q->pending)
            rpc_call_cancel(q->pending);
        csi_request_free(q);
    }
}

/* ---- lists ------------------------------------------------------------------------- */
void csi_steps_next(struct csi_steps *steps, struct nm_arena *a, void (*one)(void *arg),
                    void *arg)
{
    steps->pending = true;
    if (steps->inside)
        return;
    nm_arena_ref(a);
    steps->inside = true;
    while (steps->pending) {
        steps->pending = false;
        one(arg);
    }
    steps->inside = false;
    nm_arena_unref(a);
}
