/* SPDX-License-Identifier: Apache-2.0 */
/* Sends calls to servers and nodes, in this process or over the network.
 *
 *   over the network:  session open?  yes: use it
 *                                     no:  wait; connect to server after server, with a
 *                                          pause of 1 s after each round
 *   session opens:     calls wait until the server has passed the check, if one is set
 *   session closes:    its calls fail with "rpc error: EOF"; the next call connects
 *   "No cluster leader": closes the session; the next call connects to the next server
 *
 * [I1] cb is called from the loop, never inside rpc_call() and never after a
 *      cancellation.
 * [I2] A pending call either waits for a session (`call` and `local` are NULL) or was
 *      sent (one of them is set). */
#include "rpc/wire.h"

#define DIAL_TIMEOUT (10 * NM_SECOND)
#define DIAL_PAUSE (1 * NM_SECOND)
/* ping interval for another region; after an unanswered ping the caller fails over to
 * another server of that region */
#define REGION_PING (5 * NM_SECOND)
#define WAIT_MAX (10 * NM_SECOND) /* time for which a call waits for a session */
/* number of "no leader" errors after which the caller switches servers even though the
 * current server has active calls on the session */
#define LEADERLESS_MAX 3

struct rpc_caller {
    /* If calls stay inside the process, this server handles them. Otherwise it answers
     * the calls that servers send to us. */
    struct rpc_server *server;
    struct net_loop *loop; /* NULL: calls inside the process */
    struct nm_env *env;
    struct nm_list pending;
    /* the first learnt_n were announced by a server; the rest are configured */
    char **servers;
    size_t servers_n, learnt_n, next, tried;
    struct net_dial *dial;
    struct greet *greet; /* instead of `dial`, for connections between servers */
    struct wire_session *session;
    const struct rpc_session_check *check; /* or NULL */
    void *check_arg;
    struct rpc_pending *check_call; /* while it is set, no other call is sent */
    struct nm_timer pause;
    bool is_server_link;          /* we are a server and prove our identity */
    char region[LINK_REGION_MAX]; /* region of the servers, with `is_server_link` */
    /* after each server was tried once, all calls fail instead of waiting */
    bool fail_fast;
    struct net_tls *tls; /* NULL: not encrypted */
    char tls_name[300];
    struct cert_holder holder; /* of the certificate in `tls` */
    bool freeing;
    char last_error[512];   /* error of the last connection attempt */
    char tls_error[200];    /* reason why TLS failed in the last session, or "" */
    bool answered;          /* the last session has answered a call */
    size_t no_leader_count; /* number of "no leader" errors in this session */
};

struct waiter {
    struct nm_list item;
    struct rpc_caller *c; /* NULL: a call to a node */
    struct rpc_local *local;
    struct rpc_pending *call;
    struct node_locator *seek;     /* search for the server that has the node */
    struct rpc_pending *forwarded; /* the call to the server that has the node */
    enum rpc_method_id id;
    const void *req;
    struct nm_timer timer;
    rpc_local_cb *cb;
    void *arg;
};

static void waiter_free(struct waiter *w)
{
    if (w->c) {
        env_timer_cancel(w->c->env, &w->timer);
        nm_list_del(&w->item);
    }
    nm_arena_unref(nm_arena_of(w->req));
    free(w);
}

static void caller_leave_session(struct rpc_caller *c);

/* Switches to another server, because a server without a leader may be cut off from the
 * others, or no longer be part of the cluster. Switching would end the streams and logs
 * that the server forwards through this session. While any of them are open, the caller
 * switches only after LEADERLESS_MAX "no leader" errors, to allow time for an election.
 */
static void caller_on_no_leader(struct rpc_caller *c)
{
    if (c->is_server_link || !c->session || c->servers_n < 2 ||
        (!nm_list_empty(&c->session->serving) && ++c->no_leader_count < LEADERLESS_MAX))
        return;
    caller_leave_session(c);
    c->next++;
}

static void waiter_finish(const struct nm_error *e, void *resp, void *arg)
{
    struct waiter *w = arg;
    struct rpc_caller *c = w->call ? w->c : NULL;
    struct nm_error told;

    if (c && c->session)
        c->answered = true;
    if (c && e && e->code == -NM_ENOLEADER) {
        caller_on_no_leader(c);
    } else if (c && e && !c->is_server_link && !c->session && *c->tls_error &&
               e->code == -NM_EREMOTE) {
        nm_fail(&told, e->code, "%s (%s)", e->what, c->tls_error);
        e = &told;
    }
    w->cb(e, resp, w->arg);
    waiter_free(w);
}

static struct waiter *waiter_new(struct rpc_caller *c, enum rpc_method_id id,
                                 const void *req, rpc_local_cb *cb, void *arg)
{
    struct waiter *w = nm_alloc(sizeof *w);

    w->c = c;
    w->id = id;
    w->req = req;
    w->cb = cb;
    w->arg = arg;
    nm_arena_ref(nm_arena_of(req));
    if (c)
        nm_list_add(&c->pending, &w->item);
    return w;
}

/* ---- connecting -------------------------------------------------------------------- */
static void caller_dial(struct rpc_caller *c);

static void caller_on_session_gone(struct wire_session *s, void *arg)
{
    struct rpc_caller *c = arg;

    snprintf(c->tls_error, sizeof c->tls_error, "%s",
             c->tls || c->answered
                 ? net_tls_error_text(s->conn)
                 : "the server closed the connection without a response; if the server "
                   "uses TLS, set tls { rpc = true } on this agent");
    c->session = NULL;
    assert(nm_list_empty(&s->serving));
    free(s);
    if (c->freeing) {
        free(c);
        return;
    }
    c->next++; /* try another server next */
}

static void caller_send_waiting(struct rpc_caller *c)
{
    c->tried = 0;
    NM_LIST_EACH(i, &c->pending)
    {
        struct waiter *w = NM_CONTAINER(i, struct waiter, item);

        if (w->call)
            continue;
        env_timer_cancel(c->env, &w->timer);
        w->call = wire_call(c->session, c->env, w->id, w->req, waiter_finish, w);
    }
}

static void waiter_on_timeout(void *arg);

static void caller_fail_waiting(struct rpc_caller *c)
{
    c->tried = 0;
    NM_LIST_EACH(i, &c->pending)
    {
        struct waiter *w = NM_CONTAINER(i, struct waiter, item);

        env_timer(c->env, &w->timer, 0, waiter_on_timeout, w);
    }
}

static void caller_on_pause_over(void *arg)
{
    caller_dial(arg);
}

/* Connects again after a failed attempt, with a pause after each round of servers. */
static void caller_retry(struct rpc_caller *c, const struct nm_error *e)
{
    snprintf(c->last_error, sizeof c->last_error, "%s", e->what);
    if (++c->tried < c->servers_n)
        caller_dial(c);
    else if (c->fail_fast)
        caller_fail_waiting(c);
    else
        env_timer(c->env, &c->pause, DIAL_PAUSE, caller_on_pause_over, c);
}

static void caller_on_checked(const struct nm_error *e, void *resp, void *arg)
{
    struct rpc_caller *c = arg;
    struct nm_error reason = { 0 };

    c->check_call = NULL;
    if (!c->session) {
        nm_fail(&reason, NM_EREMOTE, "%s",
                *c->tls_error ? c->tls_error : "the connection was closed");
    } else if (c->check && c->check->verify(e, resp, c->check_arg, &reason) < 0) {
        caller_leave_session(c);
        c->next++;
    } else {
        c->answered = true;
        c->last_error[0] = 0;
        caller_send_waiting(c);
        return;
    }
    caller_retry(c, &reason);
}

static void caller_check_session(struct rpc_caller *c)
{
    void *request = c->check ? c->check->request_new(c->check_arg) : NULL;

    if (!request) {
        caller_send_waiting(c);
        return;
    }
    c->check_call =
        wire_call(c->session, c->env, c->check->method, request, caller_on_checked, c);
    nm_unref(request);
}

static void caller_on_dialed(struct net_conn *conn, const struct nm_error *e, void *arg)
{
    struct rpc_caller *c = arg;

    c->dial = NULL;
    c->greet = NULL;
    if (conn) {
        c->no_leader_count = 0;
        c->answered = false;
        if (c->tls && !c->is_server_link) {
            net_write(conn, "\x04", 1);
            net_tls_connect(conn, c->tls, c->tls_name);
        }
        c->session =
            wire_session_new_client(c->loop, conn, c->server, caller_on_session_gone, c);
        if (c->fail_fast)
            yamux_set_ping_interval(c->session->y, REGION_PING);
        caller_check_session(c);
        return;
    }
    c->next++;
    caller_retry(c, e);
}

static void caller_dial(struct rpc_caller *c)
{
    if (c->dial || c->greet || c->session || c->check_call || !c->servers_n ||
        nm_list_empty(&c->pending))
        return;
    if (c->tried >= c->servers_n)
        c->tried = 0;
    env_timer_cancel(c->env, &c->pause);
    if (c->is_server_link)
        c->greet = greet_dial(c->server, c->servers[c->next % c->servers_n], c->region,
                              caller_on_dialed, c);
    else
        c->dial = net_dial(c->loop, c->servers[c->next % c->servers_n], DIAL_TIMEOUT,
                           caller_on_dialed, c);
}

static void waiter_on_timeout(void *arg)
{
    struct waiter *w = arg;
    struct nm_error e = { 0 };

    if (w->c->fail_fast)
        nm_fail(&e, NM_EREMOTE, "rpc error: failed to get conn: %s", w->c->last_error);
    else if (!w->c->servers_n)
        nm_fail(&e, NM_ENOLEADER, "no servers");
    else
        nm_fail(&e, NM_ENOLEADER, "%s",
                *w->c->last_error ? w->c->last_error : "no server responded");
    waiter_finish(&e, NULL, w);
}

static void caller_add_default_port(char **ret, const char *server)
{
    const char *colon = strrchr(server, ':');
    bool has = colon && !strchr(colon, ']') &&
               (server[0] == '[' || strchr(server, ':') == colon);

    if (!has && colon && server[0] != '[')
        *ret = nm_asprintf("[%s]:4647", server);
    else
        *ret = has ? nm_strdup(server) : nm_asprintf("%s:4647", server);
}

static void server_list_free(char **l, size_t n)
{
    for (size_t i = 0; i < n; i++)
        free(l[i]);
    free(l);
}

static bool server_list_has(char *const *l, size_t n, const char *server)
{
    for (size_t i = 0; i < n; i++)
        if (!strcmp(l[i], server))
            return true;
    return false;
}

static void session_free_left(struct wire_session *s, void *arg)
{
    (void)arg;
    free(s);
}

/* Closes the session. Its pending calls fail. */
static void caller_leave_session(struct rpc_caller *c)
{
    struct wire_session *s = nm_take(&c->session);

    s->closed = session_free_left;
    wire_session_close(s);
}

/* Replaces the list of servers. Stays with the current server if the new list has it. */
static void caller_replace_servers(struct rpc_caller *c, const nomad_strings *learnt,
                                   const nomad_strings *set)
{
    char **old = c->servers;
    size_t old_n = c->servers_n, was = old_n ? c->next % old_n : 0;

    c->servers = nm_alloc((learnt->n + set->n + 1) * sizeof *c->servers);
    c->servers_n = c->next = 0;
    for (uint32_t i = 0; i < learnt->n + set->n; i++) {
        char *one;

        if (i == learnt->n)
            c->learnt_n = c->servers_n;
        caller_add_default_port(&one,
                                i < learnt->n ? learnt->v[i] : set->v[i - learnt->n]);
        if (i < learnt->n && server_list_has(c->servers, c->servers_n, one)) {
            free(one);
            continue;
        }
        if (old_n && !strcmp(old[was], one) &&
            !server_list_has(c->servers, c->servers_n, one))
            c->next = c->servers_n;
        c->servers[c->servers_n++] = one;
    }
    if (!set->n)
        c->learnt_n = c->servers_n;
    if (c->fail_fast && c->session &&
        !server_list_has(c->servers, c->servers_n, old[was]))
        caller_leave_session(c);
    server_list_free(old, old_n);
    caller_dial(c);
}

void rpc_caller_set_servers(struct rpc_caller *c, const nomad_strings *servers)
{
    caller_replace_servers(c, &(nomad_strings){ 0 }, servers);
}

void rpc_caller_set_learned(struct rpc_caller *c, const nomad_strings *servers)
{
    nomad_strings set = { (uint32_t)(c->servers_n - c->learnt_n),
                          (const char **)c->servers + c->learnt_n };

    if (c->loop)
        caller_replace_servers(c, servers, &set);
}

nomad_strings rpc_caller_servers(const struct rpc_caller *c)
{
    return (nomad_strings){ (uint32_t)(c->learnt_n ? c->learnt_n : c->servers_n),
                            (const char **)c->servers };
}

void rpc_caller_set_tls(struct rpc_caller *c, struct net_tls *tls, const char *name)
{
    struct cert_holder holder = { 0 };
    bool changed = tls && net_tls_get_own(tls, "", &holder) &&
                   !nm_streq(holder.machine_id, c->holder.machine_id);

    c->tls = tls;
    c->holder = holder;
    snprintf(c->tls_name, sizeof c->tls_name, "%s", nm_s(name));
    if (changed && c->session)
        caller_leave_session(c);
}

void rpc_caller_set_check(struct rpc_caller *c, const struct rpc_session_check *check,
                          void *arg)
{
    c->check = check;
    c->check_arg = arg;
}

void rpc_caller_repeat_check(struct rpc_caller *caller)
{
    if (caller->session && !caller->check_call)
        caller_check_session(caller);
}

const char *rpc_caller_server(const struct rpc_caller *c)
{
    return c->session && !c->check_call ? c->session->peer : NULL;
}

/* ---- creating callers, sending calls ----------------------------------------------- */
struct rpc_caller *rpc_caller_local(struct rpc_server *s)
{
    struct rpc_caller *c = nm_alloc(sizeof *c);

    c->server = s;
    c->env = s->env;
    nm_list_init(&c->pending);
    return c;
}

struct rpc_caller *rpc_caller_dial(struct net_loop *l, const nomad_strings *servers,
                                   struct rpc_server *serve)
{
    struct rpc_caller *c = nm_alloc(sizeof *c);

    c->loop = l;
    c->server = serve;
    c->env = net_loop_env(l);
    nm_list_init(&c->pending);
    rpc_caller_set_servers(c, servers);
    return c;
}

struct rpc_caller *rpc_caller_new_link(struct rpc_server *s, const char *address)
{
    const char *one[] = { address };
    const nomad_strings l = { 1, one };
    struct rpc_caller *c = rpc_caller_dial(s->loop, &l, s);

    c->is_server_link = true;
    snprintf(c->region, sizeof c->region, "%s", s->links->o.region);
    return c;
}

struct rpc_caller *rpc_caller_new_region(struct rpc_server *s, const char *region,
                                         const nomad_strings *servers)
{
    struct rpc_caller *c = rpc_caller_dial(s->loop, servers, s);

    c->is_server_link = c->fail_fast = true;
    snprintf(c->region, sizeof c->region, "%s", region);
    return c;
}

struct rpc_pending *rpc_call(struct rpc_caller *c, enum rpc_method_id id, const void *req,
                             rpc_local_cb *cb, void *arg)
{
    struct waiter *w = waiter_new(c, id, req, cb, arg);

    nm_assert_loop();
    /* A node whose session has no stream left for a heartbeat would be marked as down. */
    if (id == RPC_node_update_status && c->session && !c->is_server_link &&
        yamux_is_full(c->session->y))
        caller_leave_session(c);
    if (!c->loop) {
        w->local = rpc_local(c->server, id, req, waiter_finish, w);
    } else if (c->session && !c->check_call) {
        w->call = wire_call(c->session, c->env, id, req, waiter_finish, w);
    } else {
        env_timer(c->env, &w->timer, c->servers_n ? WAIT_MAX : 0, waiter_on_timeout, w);
        caller_dial(c);
    }
    return (struct rpc_pending *)w;
}

struct rpc_stream_call *rpc_stream(struct rpc_caller *c, enum rpc_method_id id,
                                   const void *req, const struct rpc_stream_events *ev,
                                   void *arg)
{
    if (!c->loop)
        return rpc_stream_local(c->server, id, req, ev, arg);
    if (!c->session || c->check_call)
        return NULL;
    return wire_stream(c->session, c->env, id, req, ev, arg);
}

void rpc_call_cancel(struct rpc_pending *p)
{
    struct waiter *w = (struct waiter *)p;

    if (w->local)
        rpc_local_cancel(w->local);
    else if (w->call)
        wire_call_cancel(w->call);
    else if (w->forwarded)
        rpc_call_cancel(w->forwarded);
    else if (w->seek)
        node_locator_cancel(w->seek);
    waiter_free(w);
}

bool rpc_call_sent(const struct rpc_pending *p)
{
    const struct waiter *w = (const struct waiter *)p;

    return w->local || w->call;
}

void rpc_caller_fail_calls(struct rpc_caller *c)
{
    struct nm_error e = { 0 };

    nm_fail(&e, NM_ESHUTDOWN, "%s", nm_code_text(NM_ESHUTDOWN));
    while (!nm_list_empty(&c->pending)) {
        struct waiter *w = NM_CONTAINER(c->pending.next, struct waiter, item);

        if (w->local)
            rpc_local_cancel(w->local);
        else if (w->call)
            wire_call_cancel(w->call);
        waiter_finish(&e, NULL, w);
    }
}

void rpc_caller_free(struct rpc_caller *c)
{
    if (!c)
        return;
    rpc_caller_fail_calls(c);
    if (c->check_call)
        wire_call_cancel(c->check_call);
    if (c->dial)
        net_dial_cancel(c->dial);
    if (c->greet)
        greet_cancel(c->greet);
    env_timer_cancel(c->env, &c->pause);
    server_list_free(c->servers, c->servers_n);
    c->freeing = true;
    if (c->session)
        wire_session_close(c->session); /* caller_on_session_gone() frees c */
    else
        free(c);
}

/* ---- nodes ------------------------------------------------------------------------- */
static void waiter_on_node_found(struct rpc_caller *to, void *arg)
{
    struct waiter *w = arg;
    struct nm_error e = { 0 };

    w->seek = NULL;
    if (to) {
        w->forwarded = rpc_call(to, w->id, w->req, waiter_finish, w);
        return;
    }
    nm_fail(&e, NM_ENONODE, "%s", nm_code_text(NM_ENONODE));
    waiter_finish(&e, NULL, w);
}

struct rpc_pending *rpc_call_node(struct rpc_server *s, const char *node_id,
                                  enum rpc_method_id id, const void *req,
                                  rpc_local_cb *cb, void *arg)
{
    bool here;
    struct wire_session *session = rpc_node_session(s, node_id, &here);
    struct waiter *w;

    w = waiter_new(NULL, id, req, cb, arg);
    if (!here && !session) {
        w->seek = node_locator_start(s, node_id, waiter_on_node_found, w);
        if (w->seek)
            return (struct rpc_pending *)w;
        waiter_free(w);
        return NULL;
    }
    if (here)
        w->local = rpc_local(s, id, req, waiter_finish, w);
    else
        w->call = wire_call(session, s->env, id, req, waiter_finish, w);
    return (struct rpc_pending *)w;
}
