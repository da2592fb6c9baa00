/* SPDX-License-Identifier: Apache-2.0 */
/* Sends calls to servers and nodes, in this process or over the network.
 *
 *   over the network:  session open?  yes: use it
 *                                     no:  wait; connect to server after server, with a
 *                                          pause of 1 s after each round
 *   session opens:     calls wait until the server has passed the check, if one is set
 *   session closes:    its calls fail with "rpc error: EOF"; the next call connects
 *   "No cluster leader": closes the session; the next call connects to the next server
 *   silent server:     the same, if it sends nothing after a new session or a call
 *   cut-off server:    the same, if its answer to a stale read has long had no leader
 *
 * [I1] cb is called from the loop, never inside rpc_call() and never after a
 *      cancellation.
 * [I2] A pending call either waits for a session (`call` and `local` are NULL) or was
 *      sent (one of them is set).
 * [I3] If a write of a node can still arrive after its call has ended, all later writes
 *      have a new epoch (write_epoch.h). Only pending calls are sent again. */
#include "rpc/wire.h"
#include "rpc/write_epoch.h"

#define DIAL_TIMEOUT (10 * NM_SECOND)
/* The timeout in a client's first round, so that a server without power does not use up
 * the grace period of a heartbeat. TCP repeats a lost request after one second. */
#define DIAL_QUICK_TIMEOUT (1500 * NM_MILLISECOND)
#define DIAL_PAUSE (1 * NM_SECOND)
/* ping interval for another region; after an unanswered ping the caller fails over to
 * another server of that region */
#define REGION_PING (5 * NM_SECOND)
#define WAIT_MAX (10 * NM_SECOND) /* time for which a call waits for a session */
/* The time for the answer to a probe. A node must reach the next server within the grace
 * period of its heartbeat, which is ten seconds by default. */
#define PROBE_ANSWER_NS (5 * NM_SECOND)
#define PROBE_STEPS 10
#define PROBE_IDLE_NS NM_SECOND /* time without input after which a session is idle */
/* number of "no leader" errors after which the caller switches servers even though the
 * current server has active calls on the session */
#define LEADERLESS_MAX 3
/* Time without a leader after which a server can be cut off. An election is shorter. */
#define CUT_OFF_NS (2 * NM_SECOND)
/* Number of refused epochs after which a write fails. One refusal is normal after an
 * election or a start of the agent. */
#define EPOCH_REFUSALS_MAX 5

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
    const char *alias; /* announced address of the configured server, or NULL */
    struct net_dial *dial;
    struct server_handshake
        *greet; /* instead of `dial`, for connections between servers */
    struct wire_session *session;
    const struct rpc_session_check *check; /* or NULL */
    void *check_arg;
    struct rpc_pending *check_call; /* while it is set, no other call is sent */
    struct nm_timer pause;
    struct nm_timer probe;
    int64_t probe_ns;      /* monotonic time of the last probe */
    unsigned probe_steps;  /* parts of PROBE_ANSWER_NS that have passed since then */
    size_t silent_count;   /* servers that were left since a probe was answered in time */
    size_t cut_off_count;  /* servers that were left since an answer had a leader */
    bool has_failed_round; /* since the last session */
    bool is_server_link;   /* we are a server and prove our identity */
    char region[LINK_REGION_MAX]; /* region of the servers, or "" if it is unknown */
    /* after each server was tried once, all calls fail instead of waiting */
    bool fail_fast;
    struct net_tls *tls; /* NULL: not encrypted */
    char tls_name[300];
    struct cert_holder holder; /* of the certificate in `tls` */
    bool freeing;
    char last_error[512];     /* error of the last connection attempt */
    char tls_error[200];      /* reason why TLS failed in the last session, or "" */
    bool answered;            /* the last session has answered a call */
    size_t no_leader_count;   /* number of "no leader" errors in this session */
    struct rpc_epochs epochs; /* for the next write of the node; `own` is 0 at first */
};

struct caller_waiter {
    struct nm_list item;
    struct rpc_caller *caller; /* NULL: a call to a node */
    struct rpc_local *local;
    struct rpc_pending *call;
    struct node_locator *seek;     /* search for the server that has the node */
    struct rpc_pending *forwarded; /* the call to the server that has the node */
    enum rpc_method_id id;
    const void *req;
    char *origin;   /* for the header of the request, or NULL */
    uint64_t epoch; /* with which the request was sent, or 0 */
    unsigned epoch_refusals;
    struct nm_timer timer;
    rpc_local_cb *cb;
    void *arg;
};

static void waiter_free(struct caller_waiter *waiter)
{
    if (waiter->caller) {
        env_timer_cancel(waiter->caller->env, &waiter->timer);
        nm_list_del(&waiter->item);
    }
    nm_arena_unref(nm_arena_of(waiter->req));
    free(waiter->origin);
    free(waiter);
}

static void caller_leave_session(struct rpc_caller *caller);

/* Switches to another machine among the first `count` servers, or returns false. A server
 * can be in the list twice: under its announced address, and under a configured one. */
static bool caller_switch_server(struct rpc_caller *caller, size_t count)
{
    size_t current = caller->next % caller->servers_n;

    if (caller->alias && nm_streq(caller->servers[current], caller->alias))
        current = count - 1; /* Skip the configured address, which follows its alias. */
    for (size_t i = (current + 1) % count; i != current; i = (i + 1) % count)
        if (!nm_streq(caller->servers[i], caller->servers[current]) &&
            !nm_streq(caller->servers[i], caller->session->peer)) {
            caller->next = i;
            caller_leave_session(caller);
            return true;
        }
    return false;
}

/* Switches to another server, because a server without a leader may be cut off from the
 * others, or no longer be part of the cluster. Switching would end the streams and logs
 * that the server forwards through this session. While any of them are open, the caller
 * switches only after LEADERLESS_MAX "no leader" errors, to allow time for an election.
 * A heartbeat does not have this time. The answer of another node ends no session. */
static void caller_on_no_leader(struct rpc_caller *caller, enum rpc_method_id id)
{
    if (!caller->session || caller->servers_n < 2 || rpc_method(id)->mode == RPC_CLIENT ||
        (!nm_list_empty(&caller->session->serving) && !rpc_method_is_heartbeat(id) &&
         ++caller->no_leader_count < LEADERLESS_MAX))
        return;
    if (caller_switch_server(caller, caller->servers_n))
        return;
    caller_leave_session(caller); /* One name can lead to several machines. */
    caller->next++;
}

/* Leaves a server whose answers become outdated. If no server has a leader, the caller
 * tries each of them once, and then keeps its session and the last known state. */
static void caller_check_answer(struct rpc_caller *caller, enum rpc_method_id id,
                                const void *response)
{
    const struct nm_query_meta *meta =
        rpc_request_get_options(rpc_method(id)->resp, response, &nm_query_meta_schema);

    if (!meta || !caller->session)
        return;
    if (meta->known_leader) {
        caller->cut_off_count = 0;
    } else if (meta->last_contact.ns >= CUT_OFF_NS &&
               caller->cut_off_count < caller->servers_n) {
        caller_on_no_leader(caller, id);
        caller->cut_off_count += !caller->session;
    }
}

static void caller_on_silence(struct rpc_caller *caller)
{
    size_t count = caller->servers_n;

    /* If all servers are slow, or the network is, new sessions would only add load. */
    if (caller->silent_count >= count)
        return;
    if (caller->next % count < caller->learnt_n && caller->learnt_n > 1)
        count = caller->learnt_n;
    if (caller_switch_server(caller, count))
        caller->silent_count++;
}

/* The wait has steps, so that a pause of this process does not count against the server.
 */
static void caller_on_probe_timer(void *arg)
{
    struct rpc_caller *caller = arg;

    if (!caller->session || caller->servers_n < 2)
        return;
    if (yamux_get_input_ns(caller->session->yamux) >= caller->probe_ns)
        caller->silent_count = 0;
    else if (++caller->probe_steps < PROBE_STEPS)
        env_timer(caller->env, &caller->probe, PROBE_ANSWER_NS / PROBE_STEPS,
                  caller_on_probe_timer, caller);
    else
        caller_on_silence(caller);
}

/* Checks that the server responds. A machine without power closes no connection. */
static void caller_probe(struct rpc_caller *caller)
{
    if (caller->is_server_link || !caller->session || caller->servers_n < 2)
        return;
    caller->probe_ns = env_mono(caller->env);
    caller->probe_steps = 0;
    yamux_probe(caller->session->yamux);
    env_timer(caller->env, &caller->probe, PROBE_ANSWER_NS / PROBE_STEPS,
              caller_on_probe_timer, caller);
}

/* Returns true for a heartbeat, and for each other call on an idle session. A new probe
 * would prolong an unanswered one. */
static bool caller_needs_probe(const struct rpc_caller *caller, enum rpc_method_id id)
{
    int64_t input_ns;

    if (!caller->session)
        return false;
    input_ns = yamux_get_input_ns(caller->session->yamux);
    if (caller->probe.armed && input_ns < caller->probe_ns)
        return false;
    return rpc_method_is_heartbeat(id) ||
           env_mono(caller->env) - input_ns >= PROBE_IDLE_NS;
}

/* Writes the current epochs into the request, if it asks for them. */
static void waiter_set_epochs(struct caller_waiter *waiter)
{
    struct rpc_caller *caller = waiter->caller;
    struct nm_write_options *options = (void *)(uintptr_t)rpc_request_get_options(
        rpc_method(waiter->id)->req, waiter->req, &nm_write_options_schema);

    /* Servers forward the epochs unchanged, and a user chooses the token of a dispatch.
     */
    if (caller->is_server_link || !rpc_method(waiter->id)->whose.thing || !options ||
        !nm_has_prefix(nm_s(options->idempotency_token), RPC_EPOCH_MARK))
        return;
    /* A random start separates the runs of the agent. */
    if (!caller->epochs.own) {
        caller->env->entropy(caller->env, &caller->epochs.own, sizeof caller->epochs.own);
        caller->epochs.own = caller->epochs.own / 2 + 1;
    }
    waiter->epoch = caller->epochs.own;
    options->idempotency_token =
        rpc_epochs_format(caller->epochs, nm_arena_of(waiter->req));
}

/* Ends the epoch of a write whose result is unknown [I3]. */
static void waiter_end_epoch(const struct caller_waiter *waiter)
{
    if (waiter->epoch && waiter->epoch == waiter->caller->epochs.own)
        waiter->caller->epochs.own++;
}

/* Updates the epochs after the answer to a write. Returns true if the leader has refused
 * the write because of its epoch, and the write must be sent again. */
static bool waiter_update_epochs(struct caller_waiter *waiter,
                                 const struct nm_error *error)
{
    struct rpc_epochs *epochs = &waiter->caller->epochs;

    if (!error)
        epochs->seen = waiter->epoch;
    else if (rpc_epoch_parse_refusal(error, &epochs->seen))
        return ++waiter->epoch_refusals < EPOCH_REFUSALS_MAX;
    else if (error->http != 429 && rpc_error_reason(error) != RPC_WHY_NOT_FOUND)
        waiter_end_epoch(waiter); /* These two frequent errors are always final. */
    return false;
}

/* Returns true if the answer comes from another region, and so says nothing about the
 * leader of the caller's server. */
static bool waiter_names_other_region(const struct caller_waiter *waiter)
{
    const struct nomad_schema *schema = rpc_method(waiter->id)->req;
    const struct nm_write_options *write =
        rpc_request_get_options(schema, waiter->req, &nm_write_options_schema);
    const struct nm_query_options *query =
        rpc_request_get_options(schema, waiter->req, &nm_query_options_schema);
    const char *region = write ? write->region : NULL;

    if (!write && query)
        region = query->region;
    return !nm_empty(region) && *waiter->caller->region &&
           !nm_streq(region, waiter->caller->region);
}

static void waiter_send(struct caller_waiter *waiter);

static void waiter_finish(const struct nm_error *error, void *resp, void *arg)
{
    struct caller_waiter *waiter = arg;
    struct rpc_caller *caller = waiter->call ? waiter->caller : NULL;
    bool is_own_region = caller && !waiter_names_other_region(waiter);
    struct nm_error told;

    if (caller && caller->session)
        caller->answered = true;
    if (waiter->epoch && waiter_update_epochs(waiter, error)) {
        waiter->call = NULL;
        waiter->local = NULL;
        waiter_send(waiter);
        return;
    }
    if (is_own_region && error && error->code == -NM_ENOLEADER) {
        caller_on_no_leader(caller, waiter->id);
    } else if (is_own_region && !error && resp) {
        caller_check_answer(caller, waiter->id, resp);
    } else if (caller && error && !caller->is_server_link && !caller->session &&
               *caller->tls_error && error->code == -NM_EREMOTE) {
        nm_fail(&told, error->code, "%s (%s)", error->what, caller->tls_error);
        error = &told;
    }
    waiter->cb(error, resp, waiter->arg);
    waiter_free(waiter);
}

static struct caller_waiter *waiter_new(struct rpc_caller *caller, enum rpc_method_id id,
                                        const void *req, rpc_local_cb *cb, void *arg)
{
    struct caller_waiter *waiter = nm_alloc(sizeof *waiter);

    waiter->caller = caller;
    waiter->id = id;
    waiter->req = req;
    waiter->cb = cb;
    waiter->arg = arg;
    nm_arena_ref(nm_arena_of(req));
    if (caller)
        nm_list_add(&caller->pending, &waiter->item);
    return waiter;
}

/* ---- connecting -------------------------------------------------------------------- */
static void caller_dial(struct rpc_caller *caller);

static void caller_on_session_gone(struct wire_session *session, void *arg)
{
    struct rpc_caller *caller = arg;

    snprintf(caller->tls_error, sizeof caller->tls_error, "%s",
             caller->tls || caller->answered
                 ? net_tls_error_text(session->conn)
                 : "the server closed the connection without a response; if the server "
                   "uses TLS, set tls { rpc = true } on this agent");
    caller->session = NULL;
    assert(nm_list_empty(&session->serving));
    free(session);
    if (caller->freeing) {
        free(caller);
        return;
    }
    caller->next++; /* try another server next */
}

static void caller_send_waiting(struct rpc_caller *caller)
{
    caller->tried = 0;
    caller->has_failed_round = false;
    NM_LIST_EACH (i, &caller->pending) {
        struct caller_waiter *waiter = NM_CONTAINER(i, struct caller_waiter, item);

        if (waiter->call)
            continue;
        env_timer_cancel(caller->env, &waiter->timer);
        waiter_send(waiter);
    }
}

static void waiter_on_timeout(void *arg);

static void caller_fail_waiting(struct rpc_caller *caller)
{
    caller->tried = 0;
    NM_LIST_EACH (i, &caller->pending) {
        struct caller_waiter *waiter = NM_CONTAINER(i, struct caller_waiter, item);

        env_timer(caller->env, &waiter->timer, 0, waiter_on_timeout, waiter);
    }
}

static void caller_on_pause_over(void *arg)
{
    caller_dial(arg);
}

/* Connects again after a failed attempt, with a pause after each round of servers. */
static void caller_retry(struct rpc_caller *caller, const struct nm_error *error)
{
    snprintf(caller->last_error, sizeof caller->last_error, "%s", error->what);
    if (++caller->tried < caller->servers_n)
        caller_dial(caller);
    else if (caller->fail_fast)
        caller_fail_waiting(caller);
    else
        env_timer(caller->env, &caller->pause, DIAL_PAUSE, caller_on_pause_over, caller);
}

static void caller_on_checked(const struct nm_error *error, void *resp, void *arg)
{
    struct rpc_caller *caller = arg;
    struct nm_error reason = { 0 };

    caller->check_call = NULL;
    if (!caller->session) {
        nm_fail(&reason, NM_EREMOTE, "%s",
                *caller->tls_error ? caller->tls_error : "the connection was closed");
    } else if (caller->check &&
               caller->check->verify(error, resp, caller->check_arg, &reason) < 0) {
        caller_leave_session(caller);
        caller->next++;
    } else if (caller->check_call) {
        return; /* verify() has repeated the check, so the next answer decides. */
    } else {
        caller->answered = true;
        caller->last_error[0] = 0;
        caller_send_waiting(caller);
        return;
    }
    caller_retry(caller, &reason);
}

static void caller_check_session(struct rpc_caller *caller)
{
    void *request = caller->check ? caller->check->request_new(caller->check_arg) : NULL;

    if (!request) {
        caller_send_waiting(caller);
        return;
    }
    caller->check_call = wire_call(caller->session, caller->env, caller->check->method,
                                   request, NULL, caller_on_checked, caller);
    nm_unref(request);
}

static void caller_on_dialed(struct net_conn *conn, const struct nm_error *error,
                             void *arg)
{
    struct rpc_caller *caller = arg;

    caller->dial = NULL;
    caller->greet = NULL;
    if (conn) {
        caller->no_leader_count = 0;
        caller->answered = false;
        if (caller->tls && !caller->is_server_link) {
            net_write(conn, "\x04", 1);
            net_tls_connect(conn, caller->tls, caller->tls_name);
        }
        caller->session = wire_session_new_client(caller->loop, conn, caller->server,
                                                  caller_on_session_gone, caller);
        if (caller->is_server_link)
            yamux_lift_stream_limit(caller->session->yamux);
        if (caller->fail_fast)
            yamux_set_ping_interval(caller->session->yamux, REGION_PING);
        else if (caller->is_server_link)
            net_set_send_timeout(conn, LINK_SEND_TIMEOUT_NS);
        caller_probe(caller);
        caller_check_session(caller);
        return;
    }
    caller->next++;
    caller_retry(caller, error);
}

static void caller_dial(struct rpc_caller *caller)
{
    if (caller->dial || caller->greet || caller->session || caller->check_call ||
        !caller->servers_n || nm_list_empty(&caller->pending))
        return;
    if (caller->tried >= caller->servers_n) {
        caller->tried = 0;
        caller->has_failed_round = true;
    }
    env_timer_cancel(caller->env, &caller->pause);
    if (caller->is_server_link)
        caller->greet =
            greet_dial(caller->server, caller->servers[caller->next % caller->servers_n],
                       caller->region, caller_on_dialed, caller);
    else
        caller->dial = net_dial(
            caller->loop, caller->servers[caller->next % caller->servers_n],
            caller->has_failed_round || caller->servers_n < 2 ? DIAL_TIMEOUT
                                                              : DIAL_QUICK_TIMEOUT,
            caller_on_dialed, caller);
}

static void waiter_on_timeout(void *arg)
{
    struct caller_waiter *waiter = arg;
    struct nm_error error = { 0 };

    if (waiter->caller->fail_fast)
        nm_fail(&error, NM_EREMOTE, "rpc error: failed to get conn: %s",
                waiter->caller->last_error);
    else if (!waiter->caller->servers_n)
        nm_fail(&error, NM_ENOLEADER, "no servers");
    else
        nm_fail(&error, NM_ENOLEADER, "%s",
                *waiter->caller->last_error ? waiter->caller->last_error
                                            : "no server responded");
    waiter_finish(&error, NULL, waiter);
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

static void server_list_free(char **l, size_t count)
{
    for (size_t i = 0; i < count; i++)
        free(l[i]);
    free(l);
}

static bool server_list_has(char *const *l, size_t count, const char *server)
{
    for (size_t i = 0; i < count; i++)
        if (!strcmp(l[i], server))
            return true;
    return false;
}

static void session_free_left(struct wire_session *session, void *arg)
{
    (void)arg;
    free(session);
}

/* Closes the session. Its pending calls fail. */
static void caller_leave_session(struct rpc_caller *caller)
{
    struct wire_session *session = nm_take(&caller->session);

    session->closed = session_free_left;
    wire_session_close(session);
}

/* Replaces the list of servers. Stays with the current server if the new list has it. */
static void caller_replace_servers(struct rpc_caller *caller, const nomad_strings *learnt,
                                   const nomad_strings *set)
{
    char **old = caller->servers;
    size_t old_n = caller->servers_n, was = old_n ? caller->next % old_n : 0;

    caller->servers = nm_alloc((learnt->n + set->n + 1) * sizeof *caller->servers);
    caller->servers_n = caller->next = 0;
    for (uint32_t i = 0; i < learnt->n + set->n; i++) {
        char *one;

        if (i == learnt->n)
            caller->learnt_n = caller->servers_n;
        caller_add_default_port(&one,
                                i < learnt->n ? learnt->v[i] : set->v[i - learnt->n]);
        if (i < learnt->n && server_list_has(caller->servers, caller->servers_n, one)) {
            free(one);
            continue;
        }
        if (old_n && !strcmp(old[was], one) &&
            !server_list_has(caller->servers, caller->servers_n, one))
            caller->next = caller->servers_n;
        caller->servers[caller->servers_n++] = one;
    }
    if (!set->n)
        caller->learnt_n = caller->servers_n;
    if (caller->fail_fast && caller->session &&
        !server_list_has(caller->servers, caller->servers_n, old[was]))
        caller_leave_session(caller);
    server_list_free(old, old_n);
    caller_dial(caller);
}

void rpc_caller_set_servers(struct rpc_caller *caller, const nomad_strings *servers)
{
    caller_replace_servers(caller, &(nomad_strings){ 0 }, servers);
}

void rpc_caller_set_learned(struct rpc_caller *caller, const nomad_strings *servers)
{
    nomad_strings set = { (uint32_t)(caller->servers_n - caller->learnt_n),
                          (const char **)caller->servers + caller->learnt_n };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_strings sorted = { 0 };

    /* The alias stands next to the configured address, so that the caller tries all other
     * machines before it returns to this one. */
    for (uint32_t i = 0; i < servers->n; i++)
        if (!caller->alias || !nm_streq(servers->v[i], caller->alias))
            nm_strings_push(arena, &sorted, servers->v[i]);
    if (sorted.n < servers->n)
        nm_strings_push(arena, &sorted, caller->alias);
    if (caller->loop)
        caller_replace_servers(caller, &sorted, &set);
}

void rpc_caller_set_alias(struct rpc_caller *caller, const char *address)
{
    caller->alias = address;
}

void rpc_caller_set_region(struct rpc_caller *caller, const char *region)
{
    snprintf(caller->region, sizeof caller->region, "%s", region);
}

nomad_strings rpc_caller_servers(const struct rpc_caller *caller)
{
    return (nomad_strings){ (uint32_t)(caller->learnt_n ? caller->learnt_n
                                                        : caller->servers_n),
                            (const char **)caller->servers };
}

void rpc_caller_set_tls(struct rpc_caller *caller, struct net_tls *tls, const char *name)
{
    struct cert_holder holder = { 0 };
    bool changed = tls && net_tls_get_own(tls, "", &holder) &&
                   (!nm_streq(holder.machine_id, caller->holder.machine_id) ||
                    holder.join.time != caller->holder.join.time);

    caller->tls = tls;
    caller->holder = holder;
    snprintf(caller->tls_name, sizeof caller->tls_name, "%s", nm_s(name));
    if (changed && caller->session)
        caller_leave_session(caller);
}

void rpc_caller_set_check(struct rpc_caller *caller,
                          const struct rpc_session_check *check, void *arg)
{
    caller->check = check;
    caller->check_arg = arg;
}

void rpc_caller_repeat_check(struct rpc_caller *caller)
{
    if (caller->session && !caller->check_call)
        caller_check_session(caller);
}

const char *rpc_caller_server(const struct rpc_caller *caller)
{
    return caller->session && !caller->check_call ? caller->session->peer : NULL;
}

/* ---- creating callers, sending calls ----------------------------------------------- */
struct rpc_caller *rpc_caller_local(struct rpc_server *server)
{
    struct rpc_caller *caller = nm_alloc(sizeof *caller);

    caller->server = server;
    caller->env = server->env;
    nm_list_init(&caller->pending);
    return caller;
}

struct rpc_caller *rpc_caller_dial(struct net_loop *loop, const nomad_strings *servers,
                                   struct rpc_server *serve)
{
    struct rpc_caller *caller = nm_alloc(sizeof *caller);

    caller->loop = loop;
    caller->server = serve;
    caller->env = net_loop_env(loop);
    nm_list_init(&caller->pending);
    rpc_caller_set_servers(caller, servers);
    return caller;
}

struct rpc_caller *rpc_caller_new_link(struct rpc_server *server, const char *address)
{
    const char *one[] = { address };
    const nomad_strings strings = { 1, one };
    struct rpc_caller *caller = rpc_caller_dial(server->loop, &strings, server);

    caller->is_server_link = true;
    rpc_caller_set_region(caller, server->links->o.region);
    return caller;
}

struct rpc_caller *rpc_caller_new_region(struct rpc_server *server, const char *region,
                                         const nomad_strings *servers)
{
    struct rpc_caller *caller = rpc_caller_dial(server->loop, servers, server);

    caller->is_server_link = caller->fail_fast = true;
    rpc_caller_set_region(caller, region);
    return caller;
}

/* Sends the call, or lets it wait for a session. */
static void waiter_send(struct caller_waiter *waiter)
{
    struct rpc_caller *caller = waiter->caller;

    if (caller->loop && (!caller->session || caller->check_call)) {
        env_timer(caller->env, &waiter->timer, caller->servers_n ? WAIT_MAX : 0,
                  waiter_on_timeout, waiter);
        caller_dial(caller);
        return;
    }
    waiter_set_epochs(waiter);
    if (caller->loop)
        waiter->call = wire_call(caller->session, caller->env, waiter->id, waiter->req,
                                 waiter->origin, waiter_finish, waiter);
    else
        waiter->local = rpc_local_for(waiter->origin, caller->server, waiter->id,
                                      waiter->req, waiter_finish, waiter);
}

struct rpc_pending *rpc_call(struct rpc_caller *caller, enum rpc_method_id id,
                             const void *req, rpc_local_cb *cb, void *arg)
{
    return rpc_call_for(NULL, caller, id, req, cb, arg);
}

struct rpc_pending *rpc_call_for(const char *origin, struct rpc_caller *caller,
                                 enum rpc_method_id id, const void *req, rpc_local_cb *cb,
                                 void *arg)
{
    struct caller_waiter *waiter = waiter_new(caller, id, req, cb, arg);

    nm_assert_loop();
    if (origin)
        waiter->origin = nm_strdup(origin);
    /* A node whose session has no stream left for a heartbeat would be marked as down. */
    if (id == RPC_node_update_status && caller->session && !caller->is_server_link &&
        yamux_is_full(caller->session->yamux))
        caller_leave_session(caller);
    if (caller_needs_probe(caller, id))
        caller_probe(caller);
    waiter_send(waiter);
    return (struct rpc_pending *)waiter;
}

struct rpc_stream_call *rpc_stream(const char *origin, struct rpc_caller *caller,
                                   enum rpc_method_id id, const void *req,
                                   const struct rpc_stream_events *ev, void *arg)
{
    struct rpc_peer peer = rpc_peer_local;

    peer.origin = origin;
    if (!caller->loop)
        return rpc_dispatch_stream(caller->server, rpc_method(id), req, peer, ev, arg);
    if (!caller->session || caller->check_call)
        return NULL;
    return wire_stream(caller->session, caller->env, id, req, origin, ev, arg);
}

void rpc_call_cancel(struct rpc_pending *pending)
{
    struct caller_waiter *waiter = (struct caller_waiter *)pending;

    if (waiter->local)
        rpc_local_cancel(waiter->local);
    else if (waiter->call)
        wire_call_cancel(waiter->call);
    else if (waiter->forwarded)
        rpc_call_cancel(waiter->forwarded);
    else if (waiter->seek)
        node_locator_cancel(waiter->seek);
    waiter_end_epoch(waiter);
    waiter_free(waiter);
}

bool rpc_call_sent(const struct rpc_pending *pending)
{
    const struct caller_waiter *waiter = (const struct caller_waiter *)pending;

    return waiter->local || waiter->call;
}

int64_t rpc_call_probe_link(struct rpc_pending *pending)
{
    struct rpc_caller *caller = ((struct caller_waiter *)pending)->caller;
    int64_t now = env_mono(caller->env), input_ns;

    assert(caller->is_server_link);
    if (!caller->session)
        return INT64_MAX;
    input_ns = yamux_get_input_ns(caller->session->yamux);
    if (now - NM_MAX(input_ns, caller->probe_ns) >= PROBE_IDLE_NS) {
        caller->probe_ns = now;
        yamux_probe(caller->session->yamux);
    }
    return now - input_ns;
}

void rpc_caller_fail_calls(struct rpc_caller *caller)
{
    struct nm_error error = { 0 };

    nm_fail(&error, NM_ESHUTDOWN, "%s", nm_code_text(NM_ESHUTDOWN));
    while (!nm_list_empty(&caller->pending)) {
        struct caller_waiter *waiter =
            NM_CONTAINER(caller->pending.next, struct caller_waiter, item);

        if (waiter->local)
            rpc_local_cancel(waiter->local);
        else if (waiter->call)
            wire_call_cancel(waiter->call);
        waiter_finish(&error, NULL, waiter);
    }
}

void rpc_caller_free(struct rpc_caller *caller)
{
    if (!caller)
        return;
    rpc_caller_fail_calls(caller);
    if (caller->check_call)
        wire_call_cancel(caller->check_call);
    if (caller->dial)
        net_dial_cancel(caller->dial);
    if (caller->greet)
        greet_cancel(caller->greet);
    env_timer_cancel(caller->env, &caller->pause);
    env_timer_cancel(caller->env, &caller->probe);
    server_list_free(caller->servers, caller->servers_n);
    caller->freeing = true;
    if (caller->session)
        wire_session_close(caller->session); /* caller_on_session_gone() frees `caller` */
    else
        free(caller);
}

/* ---- nodes ------------------------------------------------------------------------- */
static void waiter_on_node_found(struct rpc_caller *to, void *arg)
{
    struct caller_waiter *waiter = arg;
    struct nm_error error = { 0 };

    waiter->seek = NULL;
    if (to) {
        waiter->forwarded = rpc_call(to, waiter->id, waiter->req, waiter_finish, waiter);
        return;
    }
    nm_fail(&error, NM_ENONODE, "%s", nm_code_text(NM_ENONODE));
    waiter_finish(&error, NULL, waiter);
}

struct rpc_pending *rpc_call_node(struct rpc_server *server, const char *node_id,
                                  enum rpc_method_id id, const void *req,
                                  rpc_local_cb *cb, void *arg)
{
    bool here;
    struct wire_session *session = rpc_node_session(server, node_id, &here);
    struct caller_waiter *waiter;

    waiter = waiter_new(NULL, id, req, cb, arg);
    if (!here && !session) {
        waiter->seek =
            node_locator_start(server, node_id, true, waiter_on_node_found, waiter);
        if (waiter->seek)
            return (struct rpc_pending *)waiter;
        waiter_free(waiter);
        return NULL;
    }
    if (here)
        waiter->local = rpc_local(server, id, req, waiter_finish, waiter);
    else
        waiter->call =
            wire_call(session, server->env, id, req, NULL, waiter_finish, waiter);
    return (struct rpc_pending *)waiter;
}
