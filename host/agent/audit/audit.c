/* SPDX-License-Identifier: Apache-2.0 */
/* Creates the audit events of each HTTP request, and passes them to the sinks of the
 * audit log (audit.h).
 *
 *   request -> user of its token -> OperationReceived -> handler -> OperationComplete
 *           -> response
 *
 * The http module holds the request while its user is looked up and while an event is
 * written to a sink with delivery_guarantee "enforced".
 *
 * [A1] A record lives in the arena of its request. It points to the agent and not to the
 *      struct audit, because a reload replaces the struct audit. */
#include "agent/audit/audit.h"
#include "agent/audit/event.h"
#include "agent/audit/sink.h"
#include "agent/http/route.h"

#define REFUSAL                                                                          \
    "The agent refuses this request because it cannot be recorded in the audit log. "    \
    "The reason is in the log of the agent."
#define ERROR_MAX 1024 /* bytes of an error message in an event */
#define ROTATE_NS (24 * NM_HOUR)

struct audit {
    struct nm_env *env;
    const struct nm_agent_audit *cfg;
    /* number of sinks, and of sinks that audit_close() has not closed yet */
    uint32_t n, open;
    struct {
        struct audit_sink *sink;
        bool enforced;
    } sinks[AUDIT_SINKS_MAX];
    void (*closed)(void *arg);
    void *arg;
};

struct audit_record {
    struct agent *ag;
    struct http_request *r; /* NULL after the upgrade to a WebSocket */
    struct nm_arena *a;
    char id[NM_UUID_LEN + 1];
    struct audit_event event;
    const char *token;
    struct rpc_pending *pending; /* the call that resolves the token */
    bool refused; /* the audit log refused the request; that response is not recorded */
    /* the event that is being written */
    uint32_t left; /* sinks that have not answered yet */
    bool failed;
    void (*go)(const char *refusal, void *arg);
    void *arg;
};

/* ---- filters ----------------------------------------------------------------------- */
static bool any_matches(const nomad_strings *patterns, const char *text)
{
    for (uint32_t i = 0; i < patterns->n; i++)
        if (nm_glob(patterns->v[i], text))
            return true;
    return false;
}

static bool audit_omits(const struct audit *a, const char *stage, const char *operation,
                        const char *path)
{
    for (uint32_t i = 0; i < a->cfg->filter.n; i++) {
        const struct nm_agent_audit_filter *f =
            NM_AT(nm_agent_audit_filter, a->cfg->filter, i);

        if (any_matches(&f->stages, stage) && any_matches(&f->operations, operation) &&
            any_matches(&f->endpoints, path))
            return true;
    }
    return false;
}

/* ---- events ------------------------------------------------------------------------ */
static void record_on_written(const char *error, void *arg)
{
    struct audit_record *rec = arg;
    struct nm_arena *a = rec->a;

    rec->failed = rec->failed || error;
    if (--rec->left == 0)
        rec->go(rec->failed ? REFUSAL : NULL, rec->arg);
    nm_arena_unref(a);
}

/* Writes an event to all sinks. Returns true if go(refusal, arg) is called later, and
 * false if the request need not wait. */
static bool record_write(struct audit_record *rec, const char *stage,
                         void (*go)(const char *refusal, void *arg), void *arg)
{
    _cleanup_(nm_buf_done) struct nm_buf out = { 0 };
    struct audit *a = rec->ag->audit;
    size_t path = strcspn(rec->event.endpoint, "?");

    if (!a || audit_omits(a, stage, rec->event.operation,
                          nm_arena_strn(rec->a, rec->event.endpoint, path)))
        return false;
    rec->event.stage = stage;
    rec->event.created_ns = env_now(rec->ag->env);
    audit_event_write(&rec->event, &out);
    if (go) {
        rec->failed = false;
        rec->go = go;
        rec->arg = arg;
    }
    for (uint32_t i = 0; i < a->n; i++) {
        bool waits = a->sinks[i].enforced && go;

        if (waits) {
            rec->left++;
            nm_arena_ref(rec->a);
        }
        audit_sink_write(a->sinks[i].sink, out.p, out.n, waits ? record_on_written : NULL,
                         rec);
    }
    return go && rec->left > 0;
}

/* ---- the user ---------------------------------------------------------------------- */
static const char *auth_without_token(const struct agent *ag, struct nm_arena *a)
{
    struct nm_acl_token *t = NM_NEW(a, nm_acl_token);
    struct nm_authenticated_identity id = { .acl_token = t };

    if (ag->cfg->acl->enabled) {
        t->accessor_id = "anonymous";
        t->name = "Anonymous Token";
        nm_strings_push(a, &t->policies, "anonymous");
    } else {
        t->accessor_id = "acls-disabled";
        t->name = "ACLs disabled token";
    }
    return audit_auth_text(&id, NM_UNREAD, a);
}

/* Asks the servers whose token this is. Returns false, without a call, if the token is
 * empty. */
static bool record_resolve_token(struct audit_record *rec, const char *token,
                                 rpc_local_cb *cb, void *arg)
{
    struct nm_generic_request *q;

    rec->token = token;
    if (!*token) {
        rec->event.auth = auth_without_token(rec->ag, rec->a);
        return false;
    }
    q = NM_NEW(rec->a, nm_generic_request);
    q->opt.region = rec->ag->set.region;
    q->opt.auth_token = token;
    q->opt.allow_stale = true;
    rec->pending = rpc_call(rec->ag->caller, RPC_acl_who_am_i, q, cb, arg);
    return true;
}

static void record_set_user(struct audit_record *rec, const struct nm_error *e,
                            const void *resp)
{
    const struct nm_acl_who_am_i_response *who = resp;

    rec->pending = NULL;
    rec->event.auth = audit_auth_text(e ? NULL : who->identity, e, rec->a);
}

/* ---- requests ---------------------------------------------------------------------- */
static void record_continue(const char *refusal, void *arg)
{
    struct audit_record *rec = arg;

    rec->refused = refusal != NULL;
    http_on_close(rec->r, NULL, NULL);
    http_continue(rec->r, refusal);
}

static void record_on_user(const struct nm_error *e, void *resp, void *arg)
{
    struct audit_record *rec = arg;

    record_set_user(rec, e, resp);
    http_on_close(rec->r, NULL, NULL);
    if (!record_write(rec, "OperationReceived", record_continue, rec))
        record_continue(NULL, rec);
}

static void record_on_disconnect(void *arg)
{
    struct audit_record *rec = arg;

    rpc_call_cancel(nm_take(&rec->pending));
    rec->event.auth = audit_auth_text(
        NULL, &(struct nm_error){ .what = "the client has closed the connection" },
        rec->a);
    record_continue(NULL, rec);
}

static struct audit_record *record_new(struct agent *ag, struct http_request *r)
{
    struct nm_arena *a = http_arena(r);
    struct audit_record *rec = NM_GET(a, struct audit_record);
    const char *ns = http_query(r, "namespace");
    char *request_id = nm_arena_get(a, NM_UUID_LEN + 1);

    rec->ag = ag;
    rec->r = r;
    rec->a = a;
    env_uuid(ag->env, rec->id);
    env_uuid(ag->env, request_id);
    rec->event = (struct audit_event){
        .id = rec->id,
        .request_ns = env_now(ag->env),
        .request_id = request_id,
        .operation = http_method(r),
        .endpoint =
            audit_endpoint_text(http_path(r), http_query_text(r), route_token(r), a),
        .ns = nm_empty(ns) ? "default" : ns,
        .remote_address = http_peer(r),
        .user_agent = http_header(r, "User-Agent"),
        .node_address = ag->set.http_advertise,
    };
    return rec;
}

bool audit_on_request(struct http_request *r, void *arg)
{
    struct agent *ag = arg;
    struct audit_record *rec;

    if (!ag->audit || !nm_has_prefix(http_path(r), "/v1/") ||
        (audit_omits(ag->audit, "OperationReceived", http_method(r), http_path(r)) &&
         audit_omits(ag->audit, "OperationComplete", http_method(r), http_path(r))))
        return false;
    rec = record_new(ag, r);
    http_set_note(r, rec);
    if (record_resolve_token(rec, route_token(r), record_on_user, rec)) {
        http_on_close(r, record_on_disconnect, rec);
        return true;
    }
    return record_write(rec, "OperationReceived", record_continue, rec);
}

static void record_on_complete(const char *refusal, void *arg)
{
    http_continue(((struct audit_record *)arg)->r, refusal);
}

static void record_set_response(struct audit_record *rec, int status, const char *error)
{
    rec->event.status = status;
    if (!nm_empty(error))
        rec->event.error =
            audit_redact(nm_arena_strn(rec->a, error, NM_MIN(strlen(error), ERROR_MAX)),
                         rec->token, rec->a);
}

bool audit_on_response(struct http_request *r, int status, const char *text, void *arg)
{
    struct audit_record *rec = http_note(r);

    (void)arg;
    if (!rec || rec->refused)
        return false;
    record_set_response(rec, status, text);
    return record_write(rec, "OperationComplete", record_on_complete, rec);
}

/* ---- WebSockets -------------------------------------------------------------------- */
struct audit_record *audit_take_record(struct http_request *r)
{
    struct audit_record *rec = http_note(r);

    if (rec)
        rec->r = NULL;
    return rec;
}

struct identifying {
    struct audit_record *rec;
    void (*go)(const char *refusal, void *arg);
    void *arg;
};

static void session_on_user(const struct nm_error *e, void *resp, void *arg)
{
    struct identifying *i = arg;
    struct nm_arena *a = i->rec->a;

    record_set_user(i->rec, e, resp);
    if (!record_write(i->rec, "OperationReceived", i->go, i->arg))
        i->go(NULL, i->arg);
    nm_arena_unref(a);
}

void audit_identify(struct audit_record *rec, const char *token,
                    void (*go)(const char *refusal, void *arg), void *arg)
{
    struct identifying *i;

    if (!rec || !rec->ag->audit || nm_streq(rec->token, token)) {
        go(NULL, arg);
        return;
    }
    i = NM_GET(rec->a, struct identifying);
    *i = (struct identifying){ rec, go, arg };
    nm_arena_ref(rec->a);
    if (record_resolve_token(rec, token, session_on_user, i))
        return;
    nm_arena_unref(rec->a);
    go(NULL, arg); /* no token, so there is no user to look up */
}

void audit_finish(struct audit_record *rec, const char *error)
{
    if (!rec || rec->event.status)
        return;
    record_set_response(rec, 101, error);
    record_write(rec, "OperationComplete", NULL, NULL);
}

/* ---- the log ----------------------------------------------------------------------- */
static struct plugins *audit_get_plugins(void *arg)
{
    return agent_plugins(arg);
}

static unsigned mode_parse(const char *text)
{
    return nm_empty(text) ? 0600 : (unsigned)strtoul(text, NULL, 8);
}

static const char *sink_get_type(const struct nm_agent_audit_sink *s)
{
    return nm_empty(s->type) ? "file" : s->type;
}

static bool type_is_built_in(const char *type)
{
    return !strcmp(type, "file") || !strcmp(type, "syslog");
}

bool audit_uses_plugins(const struct nm_agent_audit *cfg)
{
    for (uint32_t i = 0; cfg->enabled && i < cfg->sink.n; i++) {
        const char *type = sink_get_type(NM_AT(nm_agent_audit_sink, cfg->sink, i));

        if (!type_is_built_in(type))
            return true;
    }
    return false;
}

int audit_sink_check_type(const struct nm_agent_config *cfg,
                          const struct nm_agent_audit_sink *s, struct nm_error *e)
{
    const char *type = sink_get_type(s);

    for (uint32_t i = 0; i < cfg->plugin.n; i++)
        if (plugin_settings_are_for(NM_AT(nm_agent_plugin, cfg->plugin, i)->name,
                                    NOMAD_LOGS, type))
            return 0;
    if (type_is_built_in(type))
        return 0;
    return nm_fail(e, -EINVAL,
                   "type \"%s\" is not \"file\", \"syslog\", or a log plugin that has a "
                   "plugin block",
                   type);
}

/* Rejects a sink that can never receive an event: it would block all requests. */
static int sink_check_plugin(struct agent *ag, const struct nm_agent_config *cfg,
                             const struct nm_agent_audit_sink *s, struct nm_error *e)
{
    struct plugins *all = agent_plugins(ag);
    const char *type = sink_get_type(s);

    if (audit_sink_check_type(cfg, s, e) < 0)
        return e->code;
    if (!type_is_built_in(type) && all && !plugins_find(all, NOMAD_LOGS, type))
        return nm_fail(e, -ENOENT,
                       "the agent has not loaded a log plugin \"%s\"; install it, and "
                       "restart the agent",
                       type);
    return 0;
}

static int audit_add_sink(struct agent *ag, const struct nm_agent_config *cfg,
                          const struct nm_agent_audit_sink *s, struct audit *a,
                          struct nm_error *e)
{
    const char *type = sink_get_type(s);
    struct audit_sink_options o = {
        .name = s->name,
        .type = type,
        .path = !nm_empty(s->path) ? s->path
                : !strcmp(type, "syslog")
                    ? "/dev/log"
                    : nm_arena_printf(ag->arena, "%s/audit/audit.log", ag->set.data_dir),
        .mode = mode_parse(s->mode),
        .rotate_bytes = (uint64_t)s->rotate_bytes,
        .rotate_ns = s->rotate_duration.ns > 0 ? s->rotate_duration.ns : ROTATE_NS,
        .rotate_max_files = s->rotate_max_files,
        .facility = syslog_facility(cfg->syslog_facility, NM_UNREAD),
        .enforced = !nm_streq(s->delivery_guarantee, "best-effort"),
        .env = ag->env,
        .plugins = audit_get_plugins,
        .arg = ag,
        .node_id = ag->client ? client_node_id(ag->client) : server_node_id(ag->server),
        .node_name = ag->set.name,
        .region = ag->set.region,
        .datacenter = ag->set.datacenter,
    };

    if (sink_check_plugin(ag, cfg, s, e) < 0 ||
        audit_sink_new(&o, &a->sinks[a->n].sink, e) < 0) {
        nm_error_prepend_key(e, "sink", s->name);
        return nm_error_prepend(e, "audit");
    }
    a->sinks[a->n++].enforced = o.enforced;
    return 0;
}

static void audit_free(void *arg)
{
    struct audit *a = arg;

    a->closed(a->arg);
    free(a);
}

static void audit_on_sink_closed(void *arg)
{
    struct audit *a = arg;

    if (--a->open == 0)
        a->env->defer(a->env, audit_free, a);
}

void audit_close(struct audit *a, void (*closed)(void *arg), void *arg)
{
    a->closed = closed;
    a->arg = arg;
    a->open = a->n + 1;
    for (uint32_t i = 0; i < a->n; i++)
        audit_sink_close(a->sinks[i].sink, audit_on_sink_closed, a);
    audit_on_sink_closed(a);
}

static void audit_on_discarded(void *arg)
{
    (void)arg;
}

int audit_new(struct agent *ag, const struct nm_agent_config *cfg, struct audit **ret,
              struct nm_error *e)
{
    const struct nm_agent_audit *from = cfg->audit;
    struct nm_agent_audit_sink *usual;
    struct audit *a;
    int r = 0;

    *ret = NULL;
    if (!from || !from->enabled)
        return 0;
    a = nm_alloc(sizeof *a);
    a->env = ag->env;
    a->cfg = from;
    if (!from->sink.n) {
        usual = NM_NEW(ag->arena, nm_agent_audit_sink);
        usual->name = "audit";
        r = audit_add_sink(ag, cfg, usual, a, e);
    }
    for (uint32_t i = 0; r == 0 && i < from->sink.n; i++)
        r = audit_add_sink(ag, cfg, NM_AT(nm_agent_audit_sink, from->sink, i), a, e);
    if (r < 0)
        audit_close(a, audit_on_discarded, NULL);
    else
        *ret = a;
    return r;
}

int audit_reload(struct agent *ag, const struct nm_agent_config *cfg, struct nm_error *e)
{
    struct audit *old = ag->audit, *a;

    if (audit_new(ag, cfg, &a, e) < 0)
        return e->code;
    ag->audit = a;
    if (old)
        audit_close(old, audit_on_discarded, NULL);
    return 0;
}
