/* SPDX-License-Identifier: Apache-2.0 */
/* Creates the audit events of each HTTP request and RPC call, and passes them to the
 * sinks of the audit log (audit.h).
 *
 *   request -> user of its token -> OperationReceived -> handler -> OperationComplete
 *           -> response
 *
 * The modules http and rpc hold the request while its user is looked up and while an
 * event is written to a sink with delivery_guarantee "enforced".
 *
 * [A1] A record lives in the arena of its request. It points to the agent and not to the
 *      struct audit, because a reload replaces the struct audit.
 * [A2] A request is recorded by the first server that it reaches, as an HTTP request or
 *      as an RPC call. Servers do not rely on clients to record anything.
 * [A3] The events of strangers (event.h) are short, and share a budget of bytes. Beyond
 *      it, their requests are served and only counted, unless they obtain a token.
 * [A4] Before an event is cut or omitted, the servers confirm that the caller has no
 *      right: this server may lack a new token, and anonymous callers can have rights.
 *      If they do not answer, an enforced sink refuses the request. So it does if a
 *      client cannot look up the user. A server first waits for a leader in this case.
 * [A5] Other callers have larger budgets (budget.h). Beyond these, their requests are
 *      refused and counted, so that none of their actions is missing in the log.
 * [A6] One member can use up the budget of its team. So each token and allocation has a
 *      small reserve for short events. A member can create further tokens, so the
 *      reserves of a team also have a common limit. */
#include "agent/audit/audit.h"
#include "agent/audit/budget.h"
#include "agent/audit/event.h"
#include "agent/audit/sink.h"
#include "agent/controllers/controllers.h"
#include "base/logging/log.h"

#define REFUSAL                                                                          \
    "The agent refuses this request because it cannot be recorded in the audit log. "    \
    "The reason is in the log of the agent."
#define UNVERIFIED                                                                       \
    "The agent refuses this request because the audit log needs its user, and the "      \
    "servers do not answer"
#define OVER_BUDGET                                                                      \
    "The agent refuses this request because the caller has used up its share of the "    \
    "audit log. Send fewer requests, or ask the operator to omit them with a filter in " \
    "the block audit."
#define WARNING_INTERVAL_NS NM_HOUR
#define ROTATE_NS (24 * NM_HOUR)

static const struct audit_rate strangers_rate = { 1 << 20, 256 };         /* [A3] */
static const struct audit_rate caller_rate = { 64 << 20, 64 << 10 };      /* [A5] */
static const struct audit_rate reserve_rate = { 64 << 10, 256 };          /* [A6] */
static const struct audit_rate team_reserve_rate = { 8 << 20, 16 << 10 }; /* [A6] */

struct audit {
    struct nm_env *env;
    struct nm_arena
        *arena; /* `cfg` and the options of the sinks, which outlive reloads */
    const struct nm_agent_audit *cfg;
    /* number of sinks, and of sinks that audit_close() has not closed yet */
    uint32_t n, open;
    struct {
        struct audit_sink *sink;
        bool enforced;
    } sinks[AUDIT_SINKS_MAX];
    struct audit_budget strangers;           /* [A3] */
    struct nm_map *callers;                  /* [A5] */
    struct nm_map *reserves, *team_reserves; /* [A6] */
    uint64_t omitted; /* requests without events, since the last event */
    /* monotonic times from which the next warnings are logged */
    int64_t warn_strangers_ns, warn_caller_ns;
    void (*closed)(void *arg);
    void *arg;
};

typedef void record_go(const char *refusal, void *arg);

struct audit_record {
    struct agent *ag;
    struct http_request *request; /* NULL for an RPC call, and for a WebSocket */
    struct nm_arena *arena;
    char id[NM_UUID_LEN + 1];
    struct audit_event event;
    const char *path; /* what filters match: the HTTP path, or the name of the method */
    const char *token;
    const char *budget_name; /* [A5]; NULL: no limit, or a stranger */
    const char *member_name; /* [A6]; NULL: the request uses no reserve */
    bool token_is_valid;     /* the token can be redacted */
    enum { LOOKUP_FIRST, LOOKUP_AWAITS_LEADER, LOOKUP_REPEATED } lookup; /* [A4] */
    bool ignores_nodes;          /* calls of nodes for themselves are not recorded */
    bool creates_token;          /* [A3] */
    struct rpc_pending *pending; /* the call that looks up the user */
    enum {
        RECORD_NEW,     /* the request has not started, and has no event yet */
        RECORD_WRITTEN, /* OperationReceived was passed to the sinks */
        RECORD_OMITTED, /* [A3] */
        RECORD_CLOSED,  /* the request gets no further event */
    } state;
    /* the event that is being written */
    uint32_t left; /* sinks that have not answered yet */
    bool failed;
    record_go *go; /* continues the request */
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

static bool audit_omits(const struct audit *audit, const char *stage,
                        const char *operation, const char *path)
{
    for (uint32_t i = 0; i < audit->cfg->filter.n; i++) {
        const struct nm_agent_audit_filter *filter =
            NM_AT(nm_agent_audit_filter, audit->cfg->filter, i);

        if (any_matches(&filter->stages, stage) &&
            any_matches(&filter->operations, operation) &&
            any_matches(&filter->endpoints, path))
            return true;
    }
    return false;
}

static bool audit_omits_request(const struct audit *audit, const char *operation,
                                const char *path)
{
    return !audit || (audit_omits(audit, "OperationReceived", operation, path) &&
                      audit_omits(audit, "OperationComplete", operation, path));
}

/* ---- budgets [A3] [A5] ------------------------------------------------------------- */
/* Adds `bytes` to a budget, and returns true if it still has credit. */
static bool budget_charge(struct audit_budget *budget, const struct audit_rate *rate,
                          int64_t now_ns, size_t bytes)
{
    budget->used_bytes += (int64_t)bytes;
    return audit_budget_has_credit(budget, rate, now_ns);
}

static bool named_budget_charge(struct nm_map *budgets, const char *name,
                                const struct audit_rate *rate, int64_t now_ns,
                                size_t bytes)
{
    return budget_charge(audit_budgets_get(budgets, name, rate, now_ns), rate, now_ns,
                         bytes);
}

/* Does the same for all budgets to which the events of a request count. */
static bool record_charge(const struct audit_record *rec, size_t bytes)
{
    struct audit *audit = rec->ag->audit;
    int64_t now_ns = env_mono(rec->ag->env);
    bool has_credit;

    if (audit && rec->event.is_of_stranger)
        return budget_charge(&audit->strangers, &strangers_rate, now_ns, bytes);
    if (!audit || !rec->budget_name)
        return true;
    if (!rec->member_name)
        return named_budget_charge(audit->callers, rec->budget_name, &caller_rate, now_ns,
                                   bytes);
    has_credit = named_budget_charge(audit->team_reserves, rec->budget_name,
                                     &team_reserve_rate, now_ns, bytes);
    return named_budget_charge(audit->reserves, rec->member_name, &reserve_rate, now_ns,
                               bytes) &&
           has_credit;
}

static bool record_exceeds_budget(const struct audit_record *rec)
{
    return !record_charge(rec, 0);
}

/* Chooses the budget of a caller with a valid token. Returns false if none has credit. */
static bool record_choose_budget(struct audit_record *rec,
                                 const struct nm_authenticated_identity *identity)
{
    rec->budget_name = audit_budget_get_name(identity, rec->event.ns, rec->arena);
    if (!record_exceeds_budget(rec))
        return true;
    rec->member_name = nm_arena_str(rec->arena, audit_budget_get_member(identity));
    return strlen(rec->event.endpoint) <= AUDIT_STRANGER_ENDPOINT_MAX &&
           !record_exceeds_budget(rec);
}

static void record_count_omitted(const struct audit_record *rec)
{
    struct audit *audit = rec->ag->audit;
    int64_t *warn_ns =
        rec->event.is_of_stranger ? &audit->warn_strangers_ns : &audit->warn_caller_ns;

    audit->omitted++;
    if (env_mono(audit->env) < *warn_ns)
        return;
    *warn_ns = env_mono(audit->env) + WARNING_INTERVAL_NS;
    if (rec->event.is_of_stranger)
        log_warn(
            "audit",
            "too many requests without a valid token: the audit log only counts some of "
            "them; omit health checks with a filter",
            "address", rec->event.remote_address, NULL);
    else
        log_warn("audit",
                 "a caller has used up its share of the audit log, and its requests are "
                 "refused",
                 "caller", rec->budget_name, "address", rec->event.remote_address, NULL);
}

static bool method_creates_token(int id)
{
    return id == RPC_acl_bootstrap || id == RPC_acl_login ||
           id == RPC_acl_oidc_complete || id == RPC_acl_onetime_exchange;
}

/* ---- events ------------------------------------------------------------------------ */
static void record_on_written(const char *error, void *arg)
{
    struct audit_record *rec = arg;
    struct nm_arena *arena = rec->arena;

    rec->failed = rec->failed || error;
    if (--rec->left == 0)
        rec->go(rec->failed ? REFUSAL : NULL, rec->arg);
    nm_arena_unref(arena);
}

/* Writes an event to all sinks. Returns true if rec->go() is called later, and false if
 * the request need not wait. */
static bool record_write(struct audit_record *rec, const char *stage, bool can_wait)
{
    _cleanup_(nm_buf_done) struct nm_buf out = { 0 };
    struct audit *audit = rec->ag->audit;

    if (!audit || audit_omits(audit, stage, rec->event.operation, rec->path))
        return false;
    rec->event.stage = stage;
    rec->event.created_ns = env_now(rec->ag->env);
    rec->event.omitted = audit->omitted;
    audit->omitted = 0;
    audit_event_write(&rec->event, &out);
    (void)record_charge(rec, out.n);
    if (can_wait)
        rec->failed = false;
    for (uint32_t i = 0; i < audit->n; i++) {
        bool waits = audit->sinks[i].enforced && can_wait;

        if (waits) {
            rec->left++;
            nm_arena_ref(rec->arena);
        }
        audit_sink_write(audit->sinks[i].sink, out.p, out.n,
                         waits ? record_on_written : NULL, rec);
    }
    return can_wait && rec->left > 0;
}

/* Writes or omits OperationReceived. Returns true if the request must wait. */
static bool record_write_received(struct audit_record *rec)
{
    if (rec->request)
        http_on_close(rec->request, NULL, NULL);
    rec->state = record_exceeds_budget(rec) ? RECORD_OMITTED : RECORD_WRITTEN;
    return rec->state == RECORD_WRITTEN && record_write(rec, "OperationReceived", true);
}

/* Writes or omits OperationComplete. Returns true if the response must wait. */
static bool record_write_complete(struct audit_record *rec, int status, const char *error,
                                  bool can_wait)
{
    bool is_recorded = rec->state == RECORD_WRITTEN;

    if (rec->state == RECORD_OMITTED && rec->creates_token && status < 400) {
        record_write(rec, "OperationReceived", false);
        is_recorded = true;
    } else if (rec->state == RECORD_OMITTED && rec->ag->audit) {
        record_count_omitted(rec);
    }
    rec->state = RECORD_CLOSED;
    if (!is_recorded)
        return false;
    rec->event.status = status;
    if (!nm_empty(error))
        rec->event.error =
            audit_redact(error, rec->token_is_valid ? rec->token : NULL, rec->arena);
    return record_write(rec, "OperationComplete", can_wait);
}

/* ---- the user ---------------------------------------------------------------------- */
static const char *auth_without_token(const struct agent *ag, struct nm_arena *arena)
{
    struct nm_acl_token *token = NM_NEW(arena, nm_acl_token);
    struct nm_authenticated_identity id = { .acl_token = token };

    if (ag->cfg->acl->enabled) {
        token->accessor_id = "anonymous";
        token->name = "Anonymous Token";
        nm_strings_push(arena, &token->policies, "anonymous");
    } else {
        token->accessor_id = "acls-disabled";
        token->name = "ACLs disabled token";
    }
    return audit_auth_text(&id, NM_UNREAD, arena);
}

/* Marks the token of a record as one that the servers have accepted, and redacts it. */
static void record_accept_token(struct audit_record *rec)
{
    struct audit_event *event = &rec->event;

    rec->token_is_valid = true;
    event->is_of_stranger = false;
    event->endpoint = audit_redact(event->endpoint, rec->token, rec->arena);
    event->ns = audit_redact(event->ns, rec->token, rec->arena);
    event->user_agent = audit_redact(event->user_agent, rec->token, rec->arena);
}

/* [A4] Refuses the request and returns true if `error` says nothing about the caller. */
static bool record_refuse_unverified(struct audit_record *rec,
                                     const struct nm_error *error)
{
    struct audit *audit = rec->ag->audit;
    bool is_enforced = false;

    if (!error || !rpc_error_is_unanswered(error) || rec->state == RECORD_CLOSED ||
        !rec->ag->cfg->acl->enabled)
        return false;
    for (uint32_t i = 0; audit && i < audit->n; i++)
        is_enforced |= audit->sinks[i].enforced;
    if (!is_enforced)
        return false;
    if (rec->request)
        http_on_close(rec->request, NULL, NULL);
    audit->omitted++;
    rec->go(nm_arena_printf(rec->arena, UNVERIFIED ": %s", error->what), rec->arg);
    return true;
}

static void record_look_up_user(struct audit_record *rec);

static void record_on_rights(const struct nm_error *error, void *resp, void *arg)
{
    struct audit_record *rec = arg;

    (void)resp;
    rec->pending = NULL;
    if (record_refuse_unverified(rec, error))
        return;
    /* A task can read its variables without any right that ACL.Allows knows. */
    if (rec->lookup == LOOKUP_AWAITS_LEADER) {
        rec->lookup = LOOKUP_REPEATED;
        record_look_up_user(rec);
        return;
    }
    if (!error)
        rec->event.is_of_stranger = false;
    if (rec->state == RECORD_CLOSED || !record_write_received(rec))
        rec->go(NULL, rec->arg);
}

/* [A4] Continues after the user was looked up. Returns true if the request must wait. */
static bool record_check_stranger(struct audit_record *rec)
{
    bool is_cut = rec->event.is_of_stranger &&
                  strlen(rec->event.endpoint) > AUDIT_STRANGER_ENDPOINT_MAX;
    struct nm_acl_allows_request *request;

    if (!is_cut && rec->lookup != LOOKUP_AWAITS_LEADER && !record_exceeds_budget(rec))
        return record_write_received(rec);
    request = NM_NEW(rec->arena, nm_acl_allows_request);
    request->need = "ANYTHING";
    request->opt.region = rec->ag->set.region;
    request->opt.auth_token = rec->token;
    request->opt.allow_stale = !*rec->token;
    rec->pending =
        rpc_call(rec->ag->caller, RPC_acl_allows, request, record_on_rights, rec);
    return true;
}

static bool identity_is_of_node(const struct nm_authenticated_identity *identity)
{
    return !nm_empty(identity->client_id) ||
           (identity->claims && !nm_empty(identity->claims->node_id));
}

/* Returns true for the requests that examine a server during an outage. They need no
 * token, so they do not wait for its user. */
static bool record_is_probe(const struct audit_record *rec)
{
    return nm_streq(rec->path, "/v1/agent/health") ||
           nm_streq(rec->path, "/v1/regions") || nm_has_prefix(rec->path, "/v1/status/");
}

static void record_on_user(const struct nm_error *error, void *resp, void *arg)
{
    const struct nm_acl_who_am_i_response *who = resp;
    const struct nm_authenticated_identity *identity = error ? NULL : who->identity;
    struct audit_record *rec = arg;

    rec->pending = NULL;
    if ((!rec->ag->server || rec->lookup == LOOKUP_REPEATED) &&
        record_refuse_unverified(rec, error))
        return;
    /* The request itself would wait for a leader, and then act for an unknown user. */
    if (rec->ag->server && rec->lookup == LOOKUP_FIRST && error &&
        rpc_error_is_unanswered(error) && !record_is_probe(rec))
        rec->lookup = LOOKUP_AWAITS_LEADER;
    rec->event.auth = audit_auth_text(identity, error, rec->arena);
    /* Without access control, the servers accept every text as a token. */
    if (identity && (!identity->acl_token ||
                     !nm_streq(identity->acl_token->accessor_id, "acls-disabled")))
        record_accept_token(rec);
    if (identity && rec->ignores_nodes && identity_is_of_node(identity))
        rec->state = RECORD_CLOSED;
    if (rec->state != RECORD_CLOSED && rec->token_is_valid &&
        !record_choose_budget(rec, identity)) {
        if (rec->request)
            http_on_close(rec->request, NULL, NULL);
        record_count_omitted(rec);
        rec->go(OVER_BUDGET, rec->arg);
        return;
    }
    if (rec->state == RECORD_CLOSED || !record_check_stranger(rec))
        rec->go(NULL, rec->arg);
}

static void record_look_up_user(struct audit_record *rec)
{
    struct nm_generic_request *request = NM_NEW(rec->arena, nm_generic_request);

    request->opt.region = rec->ag->set.region;
    request->opt.auth_token = rec->token;
    request->opt.allow_stale = true;
    rec->pending =
        rpc_call(rec->ag->caller, RPC_acl_who_am_i, request, record_on_user, rec);
}

/* Looks up the user of a token, and writes OperationReceived. Returns true if go(refusal,
 * arg) is called later, and false if the request need not wait. */
static bool record_start(struct audit_record *rec, const char *token, record_go *go,
                         void *arg)
{
    rec->token = token;
    rec->lookup = LOOKUP_FIRST;
    rec->token_is_valid = false;
    rec->budget_name = NULL;
    rec->member_name = NULL;
    rec->event.is_of_stranger = rec->ag->cfg->acl->enabled;
    rec->go = go;
    rec->arg = arg;
    if (!*token) {
        rec->event.auth = auth_without_token(rec->ag, rec->arena);
        return record_check_stranger(rec);
    }
    record_look_up_user(rec);
    return true;
}

static struct audit_record *record_new(struct agent *ag, const char *path, const char *ns,
                                       struct nm_arena *arena)
{
    struct audit_record *rec = NM_GET(arena, struct audit_record);
    char *request_id = nm_arena_get(arena, NM_UUID_LEN + 1);

    rec->ag = ag;
    rec->arena = arena;
    rec->path = path;
    env_uuid(ag->env, rec->id);
    env_uuid(ag->env, request_id);
    rec->event = (struct audit_event){
        .id = rec->id,
        .request_ns = env_now(ag->env),
        .request_id = request_id,
        .ns = nm_empty(ns) ? "default" : ns,
        .node_address = ag->set.http_advertise,
    };
    return rec;
}

/* ---- the namespace ----------------------------------------------------------------- */
struct namespace_search {
    const char *of_request;
    const char *of_objects; /* NULL: no object yet; "*": their namespaces differ */
};

static bool namespace_search_add(const char *text, void *arg)
{
    struct namespace_search *search = arg;
    const char *ns = nm_empty(text) ? search->of_request : text;

    if (search->of_objects && !nm_streq(search->of_objects, ns))
        ns = "*";
    search->of_objects = ns;
    return true;
}

/* Returns the namespace in which a call acts. The namespace of an object in the request
 * overrides `request_ns`, as in authorize.c. */
static const char *call_get_namespace(const struct rpc_method *method,
                                      const void *request, const char *request_ns)
{
    struct namespace_search search = { .of_request = request_ns };

    if (nm_empty(request_ns))
        search.of_request = "default";
    for (const struct rpc_named *named = method->names; named->kind; named++)
        if (named->kind == RPC_NAMED_NS)
            rpc_request_each_text(method->req, request, named->path, namespace_search_add,
                                  &search);
    return search.of_objects ? search.of_objects : search.of_request;
}

/* ---- HTTP requests ----------------------------------------------------------------- */
static void request_continue(const char *refusal, void *arg)
{
    struct audit_record *rec = arg;

    if (refusal)
        rec->state = RECORD_CLOSED;
    http_continue(rec->request, refusal);
}

static void request_on_disconnect(void *arg)
{
    struct audit_record *rec = arg;

    rpc_call_cancel(nm_take(&rec->pending));
    rec->event.auth = audit_auth_text(
        NULL, &(struct nm_error){ .what = "the client has closed the connection" },
        rec->arena);
    if (!record_write_received(rec))
        request_continue(NULL, rec);
}

bool audit_on_request(struct http_request *request, void *arg)
{
    struct agent *ag = arg;
    struct audit_record *rec;

    if (!nm_has_prefix(http_path(request), "/v1/") ||
        controllers_request_is_lookup(request) ||
        audit_omits_request(ag->audit, http_method(request), http_path(request)))
        return false;
    rec = record_new(ag, http_path(request), http_query(request, "namespace"),
                     http_arena(request));
    rec->request = request;
    rec->event.operation = http_method(request);
    rec->event.endpoint =
        audit_endpoint_text(http_path(request), http_query_text(request), rec->arena);
    rec->event.remote_address = nm_arena_str(rec->arena, http_peer(request));
    rec->event.user_agent = http_header(request, "User-Agent");
    http_set_note(request, rec);
    http_on_close(request, request_on_disconnect, rec);
    return record_start(rec, route_token(request), request_continue, rec);
}

void audit_set_namespace(struct http_request *http_request,
                         const struct rpc_method *method, const void *request)
{
    struct audit_record *rec = http_note(http_request);
    const struct nm_write_options *write;
    const char *ns;

    if (!rec)
        return;
    write = rpc_request_get_options(method->req, request, &nm_write_options_schema);
    if (!write)
        return;
    ns = nm_arena_str(rec->arena, call_get_namespace(method, request, write->namespace));
    rec->event.ns = audit_redact(ns, rec->token_is_valid ? rec->token : NULL, rec->arena);
}

bool audit_on_response(struct http_request *request, int status, const char *text,
                       void *arg)
{
    struct audit_record *rec = http_note(request);

    (void)arg;
    if (!rec)
        return false;
    rec->creates_token = method_creates_token(api_get_method(request));
    return record_write_complete(rec, status, text, true);
}

/* ---- WebSockets -------------------------------------------------------------------- */
struct audit_record *audit_take_record(struct http_request *request)
{
    struct audit_record *rec = http_note(request);

    if (rec)
        rec->request = NULL;
    return rec;
}

void audit_identify(struct audit_record *rec, const char *token,
                    void (*go)(const char *refusal, void *arg), void *arg)
{
    if (!rec || !rec->ag->audit || nm_streq(rec->token, token) ||
        !record_start(rec, token, go, arg))
        go(NULL, arg);
}

void audit_finish(struct audit_record *rec, const char *error)
{
    if (rec)
        record_write_complete(rec, 101, error, false);
}

/* ---- RPC calls [A2] ---------------------------------------------------------------- */
struct held_call {
    struct audit_record *rec;
    rpc_guard_cb *go;
    void *arg;
};

static void call_continue(const char *refusal, void *arg)
{
    struct held_call *held = arg;
    struct nm_error error = { 0 };

    if (refusal) {
        held->rec->state = RECORD_CLOSED;
        nm_fail_http(&error, 500, "%s", refusal);
    }
    held->go(refusal ? &error : NULL, held->arg);
}

/* Returns false for the calls with which agents maintain the cluster, and for public
 * facts about a server, such as its leader. Also returns false for lookups of services:
 * any DNS query can cause one, with the valid token of the agent. */
static bool call_is_of_user(const struct rpc_observed *call)
{
    const struct rpc_method *method = call->method;

    if (method->audience != RPC_USER && method->audience != RPC_ANY)
        return false;
    if (method->mode == RPC_LOCAL && nm_streq(method->capability, "NONE"))
        return false;
    if (method->id == RPC_service_get || method->id == RPC_status_history)
        return false;
    /* Other regions poll for differences, but also forward the calls of their users. */
    return method->id != RPC_region_differences || !*call->peer.region ||
           !nm_streq(nm_s(call->peer.origin), call->peer.address);
}

/* Returns the text that filters match. Clients check every kind of right with ACL.Allows,
 * from reading metrics to running commands, so its text includes the right. */
static const char *call_get_path(const struct rpc_observed *call)
{
    const struct nm_acl_allows_request *allows = call->req;

    if (call->method->id != RPC_acl_allows)
        return call->method->name;
    return nm_arena_printf(call->arena, "ACL.Allows?Need=%.64s", nm_s(allows->need));
}

bool audit_on_call(struct rpc_observed *call, rpc_guard_cb *go, void *go_arg, void *arg)
{
    const struct rpc_method *method = call->method;
    const struct nm_query_options *query;
    const struct nm_write_options *write;
    const char *token = "", *ns = "";
    struct agent *ag = arg;
    struct audit_record *rec;
    struct held_call *held;

    if (!ag->audit || !call_is_of_user(call) ||
        audit_omits_request(ag->audit, "RPC", call_get_path(call)))
        return false;
    query = rpc_request_get_options(method->req, call->req, &nm_query_options_schema);
    write = rpc_request_get_options(method->req, call->req, &nm_write_options_schema);
    if (write || query) {
        token = nm_s(write ? write->auth_token : query->auth_token);
        ns = write ? write->namespace : query->namespace;
    }
    ns = call_get_namespace(method, call->req, ns);
    rec = record_new(ag, call_get_path(call), ns, call->arena);
    rec->ignores_nodes = method->whose.thing != RPC_NOT_FOR_NODES;
    rec->creates_token = method_creates_token((int)method->id);
    rec->event.operation = "RPC";
    rec->event.endpoint =
        audit_call_text(method->name, method->req, call->req, rec->arena);
    rec->event.remote_address = call->peer.address;
    call->note = rec;
    held = NM_GET(rec->arena, struct held_call);
    *held = (struct held_call){ rec, go, go_arg };
    return record_start(rec, token, call_continue, held);
}

void audit_on_call_end(void *note, const struct nm_error *error)
{
    if (error)
        record_write_complete(note, nm_error_http(error), error->what, false);
    else
        record_write_complete(note, 200, NULL, false);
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

static const char *sink_get_type(const struct nm_agent_audit_sink *sink)
{
    return nm_empty(sink->type) ? "file" : sink->type;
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
                          const struct nm_agent_audit_sink *sink, struct nm_error *error)
{
    const char *type = sink_get_type(sink);

    for (uint32_t i = 0; i < cfg->plugin.n; i++)
        if (plugin_settings_are_for(NM_AT(nm_agent_plugin, cfg->plugin, i)->name,
                                    NOMAD_LOGS, type))
            return 0;
    if (type_is_built_in(type))
        return 0;
    return nm_fail(error, -EINVAL,
                   "type \"%s\" is not \"file\", \"syslog\", or a log plugin that has a "
                   "plugin block",
                   type);
}

/* Rejects a sink that can never receive an event: it would block all requests. */
static int sink_check_plugin(struct agent *ag, const struct nm_agent_config *cfg,
                             const struct nm_agent_audit_sink *sink,
                             struct nm_error *error)
{
    struct plugins *all = agent_plugins(ag);
    const char *type = sink_get_type(sink);

    if (audit_sink_check_type(cfg, sink, error) < 0)
        return error->code;
    if (!type_is_built_in(type) && all && !plugins_find(all, NOMAD_LOGS, type))
        return nm_fail(error, -ENOENT,
                       "the agent has not loaded a log plugin \"%s\"; install it, and "
                       "restart the agent",
                       type);
    return 0;
}

static int audit_add_sink(struct agent *ag, const struct nm_agent_config *cfg,
                          const struct nm_agent_audit_sink *sink, struct audit *audit,
                          struct nm_error *error)
{
    const char *type = sink_get_type(sink);
    struct audit_sink_options options = {
        .name = sink->name,
        .type = type,
        .path =
            !nm_empty(sink->path) ? sink->path
            : !strcmp(type, "syslog")
                ? "/dev/log"
                : nm_arena_printf(audit->arena, "%s/audit/audit.log", ag->set.data_dir),
        .mode = mode_parse(sink->mode),
        .rotate_bytes = (uint64_t)sink->rotate_bytes,
        .rotate_ns = sink->rotate_duration.ns > 0 ? sink->rotate_duration.ns : ROTATE_NS,
        .rotate_max_files = sink->rotate_max_files,
        .facility = syslog_facility(cfg->syslog_facility, NM_UNREAD),
        .enforced = !nm_streq(sink->delivery_guarantee, "best-effort"),
        .env = ag->env,
        .plugins = audit_get_plugins,
        .arg = ag,
        .node_id = ag->client ? client_node_id(ag->client) : server_node_id(ag->server),
        .node_name = ag->set.name,
        .region = ag->set.region,
        .datacenter = ag->set.datacenter,
    };

    if (sink_check_plugin(ag, cfg, sink, error) < 0 ||
        audit_sink_new(&options, &audit->sinks[audit->n].sink, error) < 0) {
        nm_error_prepend_key(error, "sink", sink->name);
        return nm_error_prepend(error, "audit");
    }
    audit->sinks[audit->n++].enforced = options.enforced;
    return 0;
}

static void audit_free(void *arg)
{
    struct audit *audit = arg;

    audit->closed(audit->arg);
    audit_budgets_free(audit->callers);
    audit_budgets_free(audit->reserves);
    audit_budgets_free(audit->team_reserves);
    nm_arena_unref(audit->arena);
    free(audit);
}

static void audit_on_sink_closed(void *arg)
{
    struct audit *audit = arg;

    if (--audit->open == 0)
        audit->env->defer(audit->env, audit_free, audit);
}

void audit_close(struct audit *audit, void (*closed)(void *arg), void *arg)
{
    audit->closed = closed;
    audit->arg = arg;
    audit->open = audit->n + 1;
    for (uint32_t i = 0; i < audit->n; i++)
        audit_sink_close(audit->sinks[i].sink, audit_on_sink_closed, audit);
    audit_on_sink_closed(audit);
}

static void audit_on_discarded(void *arg)
{
    (void)arg;
}

int audit_new(struct agent *ag, const struct nm_agent_config *cfg, struct audit **ret,
              struct nm_error *error)
{
    const struct nm_agent_audit *from = cfg->audit;
    struct nm_agent_audit_sink *usual;
    struct audit *audit;
    int r = 0;

    *ret = NULL;
    if (!from || !from->enabled)
        return 0;
    audit = nm_alloc(sizeof *audit);
    audit->env = ag->env;
    audit->arena = nm_arena_new();
    from = NM_COPY(audit->arena, nm_agent_audit, from);
    audit->cfg = from;
    audit->callers = nm_map_new();
    audit->reserves = nm_map_new();
    audit->team_reserves = nm_map_new();
    if (!from->sink.n) {
        usual = NM_NEW(audit->arena, nm_agent_audit_sink);
        usual->name = "audit";
        r = audit_add_sink(ag, cfg, usual, audit, error);
    }
    for (uint32_t i = 0; r == 0 && i < from->sink.n; i++)
        r = audit_add_sink(ag, cfg, NM_AT(nm_agent_audit_sink, from->sink, i), audit,
                           error);
    if (r < 0)
        audit_close(audit, audit_on_discarded, NULL);
    else
        *ret = audit;
    return r;
}

int audit_reload(struct agent *ag, const struct nm_agent_config *cfg,
                 struct nm_error *error)
{
    struct audit *old = ag->audit, *audit;

    if (audit_new(ag, cfg, &audit, error) < 0)
        return error->code;
    ag->audit = audit;
    if (old)
        audit_close(old, audit_on_discarded, NULL);
    return 0;
}
