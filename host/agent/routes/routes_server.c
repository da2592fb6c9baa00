/* SPDX-License-Identifier: Apache-2.0 */
/* Routes about this server in its cluster: joining, leaving, and its schedulers. */
#include "agent/routes/routes.h"
#include "base/logging/repeat.h"

#include <sys/sysinfo.h>

static void json_write_text(struct nm_buf *out, const char *text)
{
    nm_json_string(out, nm_s(text), strlen(nm_s(text)));
}

/* ---- join, leave ------------------------------------------------------------------- */
/* A join needs no token, and each of its addresses causes a connection. */
#define JOIN_ADDRESSES_MAX 32
/* An exchange continues after the caller has disconnected, and can store
 * GOSSIP_STREAM_MAX bytes. Anonymous callers have their own limit, so that they cannot
 * block operators. */
#define JOINS_MAX 16
#define JOINS_ANONYMOUS_MAX 4
#define ANONYMOUS_JOIN                                                                   \
    "anonymous server join is deprecated and will be removed in a future version of "    \
    "Nomad"

struct join_request {
    struct agent *ag;
    struct http_request *request;
    bool disconnected; /* the client has disconnected */
    size_t next;       /* index of the next address */
    int joined;
    const char *address, *warning;
    nomad_strings errors;
};

static void join_next(struct join_request *request);

static void join_add_error(struct join_request *request, const char *reason)
{
    struct nm_arena *arena = http_arena(request->request);

    nm_strings_push(
        arena, &request->errors,
        nm_arena_printf(arena, "failed to join %s: %s", request->address, reason));
}

static void join_on_joined(const struct nm_error *error, void *arg)
{
    struct join_request *request = arg;
    const char *reason =
        error ? strstr(error->what, ": ") : NULL; /* "dial 10.0.0.1:4648: reason" */

    if (request->disconnected) {
        http_reply(request->request, 500, NULL, NULL, 0);
        return;
    }
    if (!error)
        request->joined++;
    else if (reason && nm_has_prefix(error->what, "dial "))
        join_add_error(
            request,
            nm_arena_printf(http_arena(request->request), "dial tcp %s: %s%s",
                            request->address,
                            error->code == -ETIMEDOUT ? "" : "connect: ", reason + 2));
    else
        join_add_error(request,
                       reason ? nm_arena_str(http_arena(request->request), reason + 2)
                              : error->what);
    join_next(request);
}

/* Only records the disconnect: the gossip exchange is not canceled, and the request must
 * stay allocated until then. */
static void join_on_disconnect(void *arg)
{
    ((struct join_request *)arg)->disconnected = true;
}

static void join_reply(struct join_request *request)
{
    struct nm_buf out = { 0 };

    http_on_close(request->request, NULL, NULL);
    nm_buf_puts(&out, "{\"error\":");
    json_write_text(&out,
                    request->errors.n && !request->joined
                        ? nm_multierror(http_arena(request->request), &request->errors)
                        : "");
    nm_buf_printf(&out, ",\"num_joined\":%d,\"warning\":", request->joined);
    json_write_text(&out, request->warning);
    nm_buf_putc(&out, '}');
    route_reply_json(request->request, &out);
}

/* Adds the gossip port to an address without one. */
static const char *address_add_gossip_port(struct join_request *request,
                                           const char *value)
{
    const char *colon = strrchr(value, ':');
    bool has_port =
        colon && !strchr(colon, ']') && (value[0] == '[' || strchr(value, ':') == colon);

    return has_port ? value
                    : nm_arena_printf(http_arena(request->request), "%s:%lld", value,
                                      (long long)request->ag->cfg->ports->serf);
}

/* An anonymous caller can name hosts whose lookups hang. Such a lookup starts only if no
 * other one runs, so that a thread stays free for the names of the operator. */
static bool join_lacks_lookup_thread(const struct join_request *request)
{
    struct nm_addr address;

    return request->warning && nm_addr_parse(request->address, &address) < 0 &&
           net_dial_is_resolving(request->ag->loop);
}

static void join_next(struct join_request *request)
{
    const struct agent_settings *set = &request->ag->set;
    /* A caller without agent:write (j->warning) must not add hosts to an unprotected
     * cluster. */
    enum gossip_why why = request->warning ? GOSSIP_ANONYMOUS : GOSSIP_JOIN;
    size_t joins_max = request->warning ? JOINS_ANONYMOUS_MAX : JOINS_MAX;
    const char *value;

    while (!request->ag->stopping &&
           (value = http_query_at(request->request, "address", request->next))) {
        request->next++;
        request->address = address_add_gossip_port(request, value);
        if (!strcmp(request->address, set->serf_advertise) ||
            !strcmp(request->address, set->serf_addr)) {
            request->joined++; /* the address belongs to this server itself */
        } else if (strchr(value, '/')) {
            /* net_dial() would accept "unix:///path". */
            join_add_error(request, "the address is not host:port");
        } else if (join_lacks_lookup_thread(request)) {
            join_add_error(request, "a name lookup is in progress; try again later, or "
                                    "use an IP address or a token");
        } else if (agent_gossip_count_joins(request->ag->gossip, why) >= joins_max) {
            join_add_error(request, "too many joins are in progress; try again later");
        } else {
            agent_gossip_join(request->ag->gossip, request->address, why, join_on_joined,
                              request);
            return;
        }
    }
    join_reply(request);
}

static void join_on_rights(const struct nm_error *error, void *resp, void *arg)
{
    static struct nm_repeat warnings;
    struct join_request *request = arg;
    uint64_t hidden;

    (void)resp;
    if (request->disconnected) {
        http_reply(request->request, 500, NULL, NULL, 0);
        return;
    }
    if (error)
        request->warning = ANONYMOUS_JOIN;
    if (error && nm_repeat_pass(&warnings, env_mono(request->ag->env), &hidden))
        log_warn("agent",
                 "a caller without the permission agent:write requested a server join; "
                 "this is deprecated",
                 "peer", http_peer(request->request), NM_REPEATED(hidden), NULL);
    join_next(request);
}

/* Joins the servers at the given addresses. A caller without the right agent:write
 * receives a warning and is served, as in Nomad 2.0.5. The gossip key prevents
 * unauthorized servers from joining. */
void agent_join(struct agent *ag, struct http_request *request)
{
    struct join_request *join_request = NM_GET(http_arena(request), struct join_request);
    struct nm_acl_allows_request *allows;

    if (!ag->server) {
        http_reply_text(request, 501, "Invalid method");
        return;
    }
    if (!http_query_at(request, "address", 0)) {
        http_reply_text(request, 400, "missing address to join");
        return;
    }
    if (http_query_at(request, "address", JOIN_ADDRESSES_MAX)) {
        http_reply_text(request, 400, "a request can name at most 32 addresses to join");
        return;
    }
    join_request->ag = ag;
    join_request->request = request;
    http_on_close(request, join_on_disconnect, join_request);
    if (!ag->cfg->acl->enabled) {
        join_next(join_request);
        return;
    }
    allows = NM_NEW(http_arena(request), nm_acl_allows_request);
    allows->need = "AGENT_WRITE";
    allows->opt.region = ag->set.region;
    allows->opt.auth_token = route_token(request);
    allows->opt.allow_stale = true;
    rpc_call(ag->caller, RPC_acl_allows, allows, join_on_rights, join_request);
}

void agent_force_leave(struct agent *ag, struct http_request *request)
{
    bool prune = false;

    if (!ag->server)
        http_reply_text(request, 501, "Invalid method");
    else if (!*nm_s(http_query(request, "node")))
        http_reply_text(request, 400, "missing node to force leave");
    else if (route_query_bool(request, "prune", &prune) < 0)
        http_reply_text(request, 400, "invalid prune value");
    else {
        const char *node = http_query(request, "node");

        /* "web-1" can mean "web-1.global". An unknown server counts as one that has left.
         */
        if (agent_gossip_force_leave(ag->gossip, node, prune) < 0)
            agent_gossip_force_leave(
                ag->gossip,
                nm_arena_printf(http_arena(request), "%s.%s", node, ag->set.region),
                prune);
        http_reply(request, 200, NULL, NULL, 0);
    }
}

/* ---- schedulers -------------------------------------------------------------------- */
/* Sets the schedulers that the API shows. Nomad has several scheduler workers, and its
 * leader pauses most of them. Here one scheduler on the loop does all the work, so the
 * last worker is shown as active and the others as paused. */
void schedulers_init(struct agent *ag)
{
    static const char *const all[] = { "service", "batch", "system", "sysbatch",
                                       "_core" };
    const struct nm_agent_server *server = ag->cfg->server;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct agent_schedulers *schedulers = &ag->schedulers;
    nomad_strings kinds = { 0 };

    schedulers->n =
        server->num_schedulers > 0 ? (int)server->num_schedulers : get_nprocs();
    for (uint32_t i = 0; i < server->enabled_schedulers.n; i++)
        nm_strings_push(arena, &kinds, server->enabled_schedulers.v[i]);
    for (size_t i = 0; !server->enabled_schedulers.n && i < NM_COUNT(all); i++)
        nm_strings_push(arena, &kinds, all[i]);
    if (text_at(&kinds, "_core") == kinds.n)
        nm_strings_push(arena, &kinds, "_core");
    kept_set(&schedulers->kinds, &kinds);
    schedulers->started_ns = env_now(ag->env);
    env_uuid(ag->env, schedulers->id);
}

static bool request_check_server(struct agent *ag, struct http_request *request)
{
    if (!ag->server)
        http_reply_text(request, 400, "Server only endpoint");
    return ag->server;
}

static void schedulers_write_kinds(const struct agent *ag, struct nm_buf *out)
{
    nm_buf_puts(out, "\"enabled_schedulers\":[");
    for (uint32_t i = 0; i < ag->schedulers.kinds.l.n; i++) {
        nm_buf_puts(out, i ? "," : "");
        json_write_text(out, ag->schedulers.kinds.l.v[i]);
    }
    nm_buf_puts(out, "]");
}

static void schedulers_write_server_id(struct agent *ag, struct http_request *request,
                                       struct nm_buf *out)
{
    nm_buf_puts(out, "\"server_id\":");
    json_write_text(
        out, nm_arena_printf(http_arena(request), "%s.%s", ag->set.name, ag->set.region));
    nm_buf_putc(out, '}');
}

void agent_schedulers(struct agent *ag, struct http_request *request)
{
    const struct agent_schedulers *schedulers = &ag->schedulers;
    struct nm_buf out = { 0 };
    char started[48];

    if (!request_check_server(ag, request))
        return;
    nm_time_rfc3339(nm_time_from_ns(schedulers->started_ns), started);
    nm_buf_puts(&out, "{\"schedulers\":[");
    for (int i = 0; i < schedulers->n; i++) {
        bool works = i == schedulers->n - 1;
        nm_buf_puts(&out, i ? ",{" : "{");
        schedulers_write_kinds(ag, &out);
        nm_buf_printf(
            &out,
            ",\"id\":\"%.24s%012llx\",\"started\":\"%s\",\"status\":\"%s\",\"workload_"
            "status\":\"%s\"}",
            schedulers->id,
            (strtoull(schedulers->id + 24, NULL, 16) + (unsigned long long)i) &
                0xffffffffffff,
            started, works ? "Started" : "Paused", works ? "WaitingToDequeue" : "Paused");
    }
    nm_buf_puts(&out, "],");
    schedulers_write_server_id(ag, request, &out);
    route_reply_json(request, &out);
}

void agent_schedulers_config(struct agent *ag, struct http_request *request)
{
    struct nm_buf out = { 0 };

    if (!request_check_server(ag, request))
        return;
    nm_buf_putc(&out, '{');
    schedulers_write_kinds(ag, &out);
    nm_buf_printf(&out, ",\"num_schedulers\":%d,", ag->schedulers.n);
    schedulers_write_server_id(ag, request, &out);
    route_reply_json(request, &out);
}

static bool schedulers_check_kinds(const struct nm_value *kinds)
{
    static const char *const known[] = { "service", "batch", "system", "sysbatch",
                                         "_core" };
    bool core = false;

    for (size_t i = 0; kinds && kinds->type == NM_LIST && i < kinds->n; i++) {
        size_t k = 0;
        while (k < NM_COUNT(known) &&
               (kinds->v[i]->type != NM_STRING || strcmp(kinds->v[i]->s, known[k])))
            k++;
        if (k == NM_COUNT(known))
            return false;
        core |= k == NM_COUNT(known) - 1;
    }
    return core;
}

/* Returns the JSON object in the body of a request, or NULL. */
static struct nm_value *request_parse_object(struct http_request *request,
                                             struct nm_error *reterr)
{
    struct nm_value *value;
    size_t size;
    const char *body = http_body(request, &size);

    if (!size) {
        nm_fail(reterr, -EINVAL, "Request body is empty");
        return NULL;
    }
    if (nm_value_from_json(http_arena(request), body, size, &value, reterr) < 0)
        return NULL;
    if (value->type != NM_MAP) {
        nm_fail(reterr, -EINVAL, "the body must be a JSON object");
        return NULL;
    }
    return value;
}

void agent_schedulers_set(struct agent *ag, struct http_request *request)
{
    struct agent_schedulers *schedulers = &ag->schedulers;
    struct nm_error error = { 0 };
    struct nm_value *value, *kinds;
    nomad_strings names = { 0 };
    int64_t n;

    if (!request_check_server(ag, request))
        return;
    value = request_parse_object(request, &error);
    if (!value) {
        http_reply_text(
            request, 400,
            nm_arena_printf(http_arena(request), "Invalid request: %.400s", error.what));
        return;
    }
    n = nm_value_get_int(value, "num_schedulers", 0);
    kinds = nm_value_get(value, "enabled_schedulers");
    if (n < 0 || n > get_nprocs() || !schedulers_check_kinds(kinds)) {
        http_reply_text(request, 400, "Invalid request");
        return;
    }
    for (size_t i = 0; i < kinds->n; i++)
        nm_strings_push(http_arena(request), &names, kinds->v[i]->s);
    schedulers->n = (int)n;
    kept_set(&schedulers->kinds, &names);
    schedulers->started_ns = env_now(ag->env);
    env_uuid(ag->env, schedulers->id);
    agent_schedulers_config(ag, request);
}
