/* SPDX-License-Identifier: Apache-2.0 */
/* Serves the calls that the other side of a session sends, one at a time per channel.
 *
 *   bytes -> header -> body -> dispatch -> response -> next header
 *   (kind 5)  header -> accepted -> request -> payloads both ways -> end
 *
 * [I1] `busy`: a call is active; further input waits in `in`, which is bounded. A body of
 *      more than NM_DECODE_LOOP_MAX bytes is first handled by large_request.c.
 * [I2] The channel is ended exactly once. A struct rpc_connection is freed when it is
 * ended, nothing is active, and (kinds 1 and 5) its connection is closed. [I3] The next
 * call does not start while earlier responses wait for the caller to read them. Its input
 * waits as in [I1]. [I4] The unsent responses of a session are limited to
 * YAMUX_UNSENT_MAX, unless the caller is a server. That limit closes the session, so the
 * methods of users get an error instead of a long response much earlier. A node marks the
 * calls that it forwards with an origin, which is otherwise ignored; its own calls have
 * more room. The output that waits in streams does not count, because a reader can pause
 * them: all streams share wire_stream_budget instead.
 * [I5] The response to a call that a server forwards is charged to the call's origin,
 *      until that server has read it and ends the channel. A forwarded stream is
 *      charged to its origin, too, with the output that waits for that server. */
#include <inttypes.h>

#include "base/memory/buf_limit.h"
#include "base/memory/hash.h"
#include "base/request_limits.h"
#include "net/net.h"
#include "rpc/wire.h"

#define PIPELINED_MAX (4u << 20) /* bytes that may wait behind an active call */
/* bytes of input that a channel may buffer even if the buffer limit is exceeded */
#define SHORT_MAX 4096u
/* [I4] Unsent bytes of a session above which users get no response longer than
 * SESSION_SHORT_BYTES, and the same for the reads of a node for its tasks. */
#define SESSION_USERS_UNSENT_MAX (48u << 20)
#define SESSION_TASKS_UNSENT_MAX (192u << 20)
#define SESSION_SHORT_BYTES (16u << 10)
#define YAMUX_STREAM_BYTES 300 /* approximate memory of an idle stream in yamux.c */

/* The paced answers of one namespace. The queue exists while one of its lists is used.
 * In each turn, the callers from one address get at most PACED_TURN_CALLS answers. */
struct paced_queue {
    struct nm_list item; /* in server->paced_queues */
    uint64_t namespace_hash;
    uint64_t turn;
    /* turn -> struct nm_list of its answers; the later turns have no gaps */
    struct nm_map *later_turns;
    /* address -> uint64_t, its next turn * PACED_TURN_CALLS + its calls in that turn */
    struct nm_map *tickets;
    struct nm_list answers; /* of the current turn; only the first one is encoded */
    struct nm_list readers; /* channels that can have such an answer unsent */
    size_t bytes;           /* the sum of the unsent answers */
};

struct rpc_connection {
    struct nm_list item;
    struct wire_session *session;
    struct wire_chan ch;
    struct nm_buf in;
    size_t consumed; /* bytes at the front of `in` that were processed */
    size_t counted;  /* share of server->undecoded, in bytes */
    struct net_charge charge;
    struct net_charge answer_charge; /* [I5] */
    size_t request_bytes; /* memory of the active call or stream, or of its response */
    size_t unsent_bytes;  /* output of a forwarded stream since its last drain ([I5]) */
    struct wire_scan scan;
    uint64_t seq; /* from the header of the call */
    char *name;   /* method name from the header; NULL before the first header */
    char *origin; /* from the header, or NULL */
    const struct rpc_method *method;
    struct rpc_call_state *call;
    struct rpc_stream_call *stream;
    struct wire_large *large; /* a request that is not decoded yet */
    struct nm_list reader;    /* linked while the call waits for a long_answer */
    struct nm_list paced;     /* in queue->readers */
    size_t paced_bytes;       /* share of queue->bytes */
    int64_t paced_until_ns;   /* monotonic time at which this share ends */
    uint64_t namespace_hash;  /* of the latest call of a paced method */
    /* NULL while the channel has no share */
    struct paced_queue *queue;
    struct long_answer *answer; /* valid while `reader` is linked */
    enum {
        AT_KIND,
        AT_HEADER,
        AT_BODY,
        AT_STREAM_HEADER,
        AT_STREAM_BODY,
        AT_STREAM
    } state;
    bool busy, ended;
    bool end_after_answer; /* no more input: end after the response */
};

/* Adds this channel's buffered input to server->undecoded. Returns false if the total
 * exceeds the buffer limit and this channel buffers more than SHORT_MAX bytes. */
static bool serve_count_input(struct rpc_connection *connection)
{
    struct rpc_server *server = connection->session->server;
    size_t now = connection->session->server_id ? 0 : connection->in.n;

    if (!server)
        return true;
    server->undecoded += now - connection->counted;
    connection->counted = now;
    return now <= SHORT_MAX ||
           server->undecoded <= net_get_buffer_limit(connection->session->loop);
}

/* Returns the peer to which the channel's memory is charged. Returns NULL for a server's
 * own calls and streams. */
static const char *serve_get_charged_peer(const struct rpc_connection *connection)
{
    const struct wire_session *session = connection->session;

    if (session->dialled)
        return NULL;
    return session->server_id || *session->region ? connection->origin : session->peer;
}

static void serve_update_charge(struct rpc_connection *connection)
{
    const char *peer = serve_get_charged_peer(connection);
    size_t bytes = sizeof *connection + YAMUX_STREAM_BYTES +
                   strlen(nm_s(connection->name)) + strlen(nm_s(connection->origin));

    if (connection->in.n <= SHORT_MAX) /* serve_count_input() limits longer input. */
        bytes += connection->in.cap;
    if (connection->busy && !connection->large)
        bytes += connection->request_bytes + connection->unsent_bytes;
    if (peer)
        net_charge_set(connection->session->loop, &connection->charge, peer, bytes);
}

static int serve_fail_charge(struct nm_error *error)
{
    return nm_fail_http(error, 429, NET_CHARGE_TEXT); /* Nodes retry after 429. */
}

static bool serve_is_forwarded(const struct rpc_connection *connection)
{
    const struct wire_session *session = connection->session;

    return (session->server_id || *session->region) && connection->origin;
}

/* Returns true if the call has no effect, so that an error can replace its response. */
static bool serve_is_read(const struct rpc_connection *connection)
{
    return connection->method->mode == RPC_READ ||
           connection->method->mode == RPC_BLOCKING;
}

/* Fails if the origin of a forwarded read has no space for its response ([I5]). */
static int serve_check_answer(const struct rpc_connection *connection,
                              struct nm_error *reterr)
{
    if (serve_is_forwarded(connection) && serve_is_read(connection) &&
        !net_charge_admits(connection->session->loop, connection->origin))
        return serve_fail_charge(reterr);
    return 0;
}

static bool method_is_for_users(const struct rpc_method *method)
{
    return method && (method->audience == RPC_USER || method->audience == RPC_ANY);
}

/* Fails if the session has no room for a response with `size` bytes ([I4]). */
static int serve_check_session(const struct rpc_connection *connection, size_t size,
                               struct nm_error *reterr)
{
    const struct wire_session *session = connection->session;
    const struct rpc_method *method = connection->method;
    bool is_of_user;
    size_t unsent;

    if (size <= SESSION_SHORT_BYTES || !method_is_for_users(method) || !session->yamux ||
        session->dialled || !yamux_has_stream_limit(session->yamux))
        return 0;
    is_of_user = connection->origin || method->audience == RPC_USER;
    unsent = yamux_count_unsent(session->yamux);
    if (is_of_user ? unsent <= SESSION_USERS_UNSENT_MAX &&
                         (unsent <= SESSION_SHORT_BYTES ||
                          net_output_has_room(session->conn, size))
                   : unsent <= SESSION_TASKS_UNSENT_MAX)
        return 0;
    if (serve_is_read(connection))
        return nm_fail_http(reterr, 429,
                            "too many long answers wait on the connection to this agent: "
                            "try again later, or ask a server");
    return nm_fail_http(reterr, 503,
                        "the request was processed, but its answer is lost, because too "
                        "many long answers wait on the connection to this agent");
}

static void serve_write_answer(struct rpc_connection *connection,
                               const struct nm_buf *answer)
{
    chan_write(&connection->ch, answer->p, answer->n);
    if (serve_is_forwarded(connection))
        net_charge_set(connection->session->loop, &connection->answer_charge,
                       connection->origin, answer->n);
}

static struct paced_queue *paced_queue_get(struct rpc_server *server, uint64_t hash)
{
    struct paced_queue *queue;

    NM_LIST_EACH (item, &server->paced_queues) {
        queue = NM_CONTAINER(item, struct paced_queue, item);
        if (queue->namespace_hash == hash)
            return queue;
    }
    queue = nm_alloc(sizeof *queue);
    queue->namespace_hash = hash;
    queue->later_turns = nm_map_new();
    queue->tickets = nm_map_new();
    nm_list_init(&queue->answers);
    nm_list_init(&queue->readers);
    nm_list_add(&server->paced_queues, &queue->item);
    return queue;
}

static void paced_queue_free_if_unused(struct paced_queue *queue)
{
    if (!nm_list_empty(&queue->answers) || !nm_list_empty(&queue->readers))
        return;
    for (struct nm_map_iter ticket = { 0 }; nm_map_next(queue->tickets, &ticket);)
        free(ticket.val);
    nm_map_free(queue->tickets);
    nm_map_free(queue->later_turns);
    nm_list_del(&queue->item);
    free(queue);
}

static void serve_release_paced(struct rpc_connection *connection)
{
    if (!connection->queue)
        return;
    connection->queue->bytes -= connection->paced_bytes;
    nm_list_del(&connection->paced);
    paced_queue_free_if_unused(nm_take(&connection->queue));
}

static void serve_free_if_done(struct rpc_connection *connection)
{
    if (!connection->ended || connection->busy)
        return;
    serve_release_paced(connection);
    net_charge_release(&connection->charge);
    net_charge_release(&connection->answer_charge);
    nm_buf_done(&connection->in);
    connection->consumed = 0;
    serve_count_input(connection);
    if (connection->ch.conn)
        return;
    nm_list_del(&connection->item);
    free(connection->name);
    free(connection->origin);
    free(connection);
}

static void serve_end(struct rpc_connection *connection)
{
    if (connection->ended)
        return;
    connection->ended = true;
    chan_end(&connection->ch);
}

/* ---- calls ------------------------------------------------------------------------- */
static void serve_process_input(struct rpc_connection *connection);

/* Only lists that users can read are limited, so that they cannot block the cluster's own
 * work. */
static struct nm_buf_limit serve_make_limit(const struct rpc_connection *connection)
{
    bool is_limited = method_is_for_users(connection->method);
    size_t bytes = net_get_answer_limit(connection->session->loop);

    return (struct nm_buf_limit){ .total_bytes_max = is_limited ? bytes : SIZE_MAX };
}

static void serve_send_answer(struct rpc_connection *connection,
                              const struct nm_error *error, const void *resp)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = error ? nm_arena_new() : NULL;
    struct wire_header header = { connection->seq, connection->name,
                                  error ? wire_error_text(arena, error) : "", NULL };
    struct nm_buf_limit limit = serve_make_limit(connection);
    struct nm_buf out = { .limit = &limit };
    struct nm_error refusal = { 0 };

    wire_header_write(&out, &header, true);
    if (error)
        nm_msgpack_put_map(&out, 0);
    else
        wire_answer_write(&out, connection->method, resp);
    if (limit.is_exceeded)
        nm_buf_limit_fail(&limit, &refusal);
    else if (error || serve_check_session(connection, out.n, &refusal) == 0)
        serve_write_answer(connection, &out);
    nm_buf_done(&out);
    nm_buf_limit_release(&limit);
    if (refusal.code)
        serve_send_answer(connection, &refusal, NULL);
}

/* ---- long answers ------------------------------------------------------------------ */
/* A response with at least LONG_ROWS list rows, or LONG_ALLOCS allocations with their
 * jobs, takes too long to encode on the loop, so a worker thread encodes it. The objects
 * are immutable, and are kept alive until it has finished.
 *
 * Blocking queries for the same list get the same memory (endpoints/query.c). They share
 * one encoding, which has the LastContact of the first of them. */
#define LONG_ROWS 200
#define LONG_ALLOCS 4
/* Limit for the answers that are not paced. Threads can encode faster than a busy loop
 * sends, so further answers wait unencoded. */
#define ENCODED_MAX 8
#define SEND_BATCH_BYTES (2u << 20) /* approximate limit for one loop iteration */

/* One change answers the templates of all nodes at once. Their large answers are paced:
 * they wait unencoded while earlier ones are unsent. An answer counts only for a limited
 * time, so that a caller that does not read cannot stop the others. */
#define PACED_BYTES_MIN (16u << 10)
#define PACED_UNSENT_MAX (32u << 20)
#define PACED_TURN_CALLS 16
#define PACED_COUNTS_NS (2 * NM_SECOND)
/* Interval for checking the readers. A short backlog causes no event when it is sent. */
#define PACED_CHECK_NS (2 * NM_MILLISECOND)

struct long_answer {
    struct nm_work work;
    struct nm_timer next_batch;
    struct paced_queue *queue; /* NULL if the answer is not paced */
    struct nm_list item; /* in the list of its turn, or in server->waiting_answers */
    bool is_started;     /* a thread has got the answer */
    struct rpc_server *server;
    struct nm_list readers; /* struct rpc_connection */
    char *key;              /* in server->long_answers, or NULL */
    const struct rpc_method *method;
    const void *resp; /* holds a reference, so the addresses in `key` stay unique */
    struct nm_buf out;
    struct nm_buf_limit limit;
};

static bool method_is_paced(const struct rpc_method *method)
{
    return method->id == RPC_service_get || method->id == RPC_service_list ||
           method->id == RPC_variables_list || method->id == RPC_mesh_view;
}

static bool serve_has_unsent(const struct rpc_connection *connection)
{
    return !connection->ended &&
           (net_backlog(connection->session->conn) ||
            (connection->ch.stream && yamux_stream_is_blocked(connection->ch.stream)));
}

static bool long_answer_must_wait(const struct long_answer *answer)
{
    int64_t now_ns = env_mono(answer->server->env);
    struct paced_queue *queue = answer->queue;

    if (queue->bytes < PACED_UNSENT_MAX)
        return false;
    NM_LIST_EACH_SAFE (item, &queue->readers) {
        struct rpc_connection *reader = NM_CONTAINER(item, struct rpc_connection, paced);

        if (now_ns >= reader->paced_until_ns || !serve_has_unsent(reader))
            serve_release_paced(reader);
    }
    return queue->bytes >= PACED_UNSENT_MAX;
}

static void serve_count_paced(struct rpc_connection *connection,
                              struct paced_queue *queue, size_t bytes)
{
    struct rpc_server *server = connection->session->server;

    serve_release_paced(connection);
    connection->queue = queue;
    connection->paced_bytes = bytes;
    connection->paced_until_ns = env_mono(server->env) + PACED_COUNTS_NS;
    queue->bytes += bytes;
    nm_list_add(&queue->readers, &connection->paced);
}

/* Returns true if the encoded rows of an answer have at least PACED_BYTES_MIN bytes. */
static bool answer_has_large_rows(const struct nomad_schema *schema, const void *resp)
{
    _cleanup_(nm_buf_done) struct nm_buf encoded = { 0 };

    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = &schema->fields[i];
        const nm_list *rows;

        if (field->kind != NM_K_LIST)
            continue;
        rows = (const nm_list *)((const char *)resp + field->offset);
        for (uint32_t k = 0; k < rows->n && encoded.n < PACED_BYTES_MIN; k++)
            nm_msgpack_encode(field->sub, rows->v[k], &encoded);
    }
    return encoded.n >= PACED_BYTES_MIN;
}

static bool answer_is_long(const struct rpc_method *method, const void *resp)
{
    size_t rows = 0;

    for (uint32_t i = 0; i < method->resp->n; i++)
        if (method->resp->fields[i].kind == NM_K_LIST)
            rows +=
                ((const nm_list *)((const char *)resp + method->resp->fields[i].offset))
                    ->n;
    if (method->resp == &nm_ingress_routes_response_schema) {
        const struct nm_ingress_routes_response *response = resp;

        for (uint32_t i = 0; i < response->routes.n; i++)
            rows += NM_AT(nm_ingress_route, response->routes, i)->endpoints.n;
    }
    if (method_is_paced(method) && rows < LONG_ROWS)
        return answer_has_large_rows(method->resp, resp);
    return rows >= (method->id == RPC_alloc_get_allocs ? LONG_ALLOCS : LONG_ROWS);
}

static void long_answer_encode(void *arg)
{
    struct long_answer *answer = arg;

    answer->out.limit = &answer->limit;
    wire_answer_write(&answer->out, answer->method, answer->resp);
    if (answer->limit.is_exceeded)
        nm_buf_done(&answer->out);
}

static void long_answer_send_to(const struct long_answer *answer,
                                struct rpc_connection *connection)
{
    struct wire_header header = { connection->seq, connection->name, "", NULL };
    _cleanup_(nm_buf_done) struct nm_buf head = { 0 };
    struct nm_error error = { 0 };

    nm_list_del(&connection->reader);
    connection->busy = false;
    if (answer->limit.is_exceeded)
        nm_buf_limit_fail(&answer->limit, &error);
    if (!connection->ended &&
        (error.code || serve_check_answer(connection, &error) < 0 ||
         serve_check_session(connection, answer->out.n, &error) < 0)) {
        serve_send_answer(connection, &error, NULL);
    } else if (!connection->ended) {
        wire_header_write(&head, &header, true);
        chan_write(&connection->ch, head.p, head.n);
        serve_write_answer(connection, &answer->out);
        if (answer->queue)
            serve_count_paced(connection, answer->queue, answer->out.n);
    }
    connection->state = AT_HEADER;
    serve_process_input(connection);
}

/* Returns the turn in which the channel gets its answer. */
static uint64_t paced_queue_take_turn(struct paced_queue *queue,
                                      const struct rpc_connection *connection)
{
    const char *peer =
        serve_is_forwarded(connection) ? connection->origin : connection->session->peer;
    _cleanup_free_ char *key = nm_asprintf("%" PRIu64, net_lane_tenant("", peer));
    uint64_t *ticket = nm_map_get(queue->tickets, key);

    if (!ticket) {
        ticket = nm_alloc(sizeof *ticket);
        nm_map_put(queue->tickets, key, ticket);
    }
    *ticket = NM_MAX(*ticket, queue->turn * PACED_TURN_CALLS);
    return (*ticket)++ / PACED_TURN_CALLS;
}

static struct nm_list *paced_queue_get_answers(struct paced_queue *queue, uint64_t turn)
{
    _cleanup_free_ char *key = nm_asprintf("%" PRIu64, turn);
    struct nm_list *answers =
        turn == queue->turn ? &queue->answers : nm_map_get(queue->later_turns, key);

    if (!answers) {
        answers = nm_alloc(sizeof *answers);
        nm_list_init(answers);
        nm_map_put(queue->later_turns, key, answers);
    }
    return answers;
}

/* Starts the next turn. Returns false if no caller has taken it. */
static bool paced_queue_advance(struct paced_queue *queue)
{
    _cleanup_free_ char *key = nm_asprintf("%" PRIu64, ++queue->turn);
    _cleanup_free_ struct nm_list *answers = nm_map_get(queue->later_turns, key);

    if (!answers)
        return false;
    nm_map_del(queue->later_turns, key);
    nm_list_add(answers, &queue->answers); /* replaces the head of the list */
    nm_list_del(answers);
    return true;
}

static void long_answer_start_work(struct long_answer *answer)
{
    answer->is_started = true;
    answer->server->env->work(answer->server->env, &answer->work);
}

static void waiting_answers_continue(struct rpc_server *server)
{
    struct long_answer *first;

    if (server->encoded_count >= ENCODED_MAX || nm_list_empty(&server->waiting_answers))
        return;
    first = NM_CONTAINER(server->waiting_answers.next, struct long_answer, item);
    nm_list_del(&first->item);
    server->encoded_count++;
    long_answer_start_work(first);
}

static void paced_queue_continue(struct paced_queue *queue)
{
    while (nm_list_empty(&queue->answers)) {
        if (!paced_queue_advance(queue)) {
            paced_queue_free_if_unused(queue);
            return;
        }
    }
    long_answer_start_work(NM_CONTAINER(queue->answers.next, struct long_answer, item));
}

static void long_answer_free(struct long_answer *answer)
{
    answer->server->encoding--;
    if (answer->key)
        nm_map_del(answer->server->long_answers, answer->key);
    nm_buf_done(&answer->out);
    nm_buf_limit_release(&answer->limit);
    nm_unref(answer->resp);
    free(answer->key);
    free(answer);
}

static void long_answer_send(void *arg)
{
    struct long_answer *answer = arg;

    for (size_t sent = 0; !nm_list_empty(&answer->readers); sent += answer->out.n) {
        if (answer->queue && long_answer_must_wait(answer)) {
            env_timer(answer->server->env, &answer->next_batch, PACED_CHECK_NS,
                      long_answer_send, answer);
            return;
        }
        if (sent >= SEND_BATCH_BYTES) {
            env_timer(answer->server->env, &answer->next_batch, 0, long_answer_send,
                      answer);
            return;
        }
        long_answer_send_to(
            answer, NM_CONTAINER(answer->readers.next, struct rpc_connection, reader));
    }
    nm_list_del(&answer->item);
    if (answer->queue) {
        paced_queue_continue(answer->queue);
    } else {
        answer->server->encoded_count--;
        waiting_answers_continue(answer->server);
    }
    long_answer_free(answer);
}

/* Ends the wait of a channel. Frees a waiting answer that has no other reader. */
static void long_answer_remove_reader(struct rpc_connection *connection)
{
    struct long_answer *answer = connection->reader.next ? connection->answer : NULL;

    nm_list_del(&connection->reader);
    if (!answer || answer->is_started || !nm_list_empty(&answer->readers))
        return;
    nm_list_del(&answer->item);
    long_answer_free(answer);
}

/* Appends the method and the addresses of the response's lists to `key`. */
static void answer_write_key(struct nm_buf *key, const struct rpc_method *method,
                             const void *resp)
{
    nm_buf_puts(key, method->name);
    for (uint32_t i = 0; i < method->resp->n; i++) {
        const struct nomad_field *field = &method->resp->fields[i];
        const nm_list *list;

        if (field->kind != NM_K_LIST)
            continue;
        list = (const nm_list *)((const char *)resp + field->offset);
        nm_buf_printf(key, " %p %u", (const void *)list->v, list->n);
    }
}

/* Returns a copy of the response without its lists and its LastContact. */
static void *answer_copy_rest(const struct nomad_schema *schema, const void *resp,
                              struct nm_arena *arena)
{
    char *copy = nm_shallow_(schema, resp, arena);

    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = &schema->fields[i];
        void *member = copy + field->offset;

        if (field->kind == NM_K_LIST)
            *(nm_list *)member = (nm_list){ 0 };
        else if (field->kind == NM_K_EMBED && field->sub == &nm_query_meta_schema)
            ((struct nm_query_meta *)member)->last_contact.ns = 0;
    }
    return copy;
}

/* Returns true if the answer can be sent for `resp`, which has the same key. */
static bool long_answer_matches(const struct long_answer *answer, const void *resp)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct nomad_schema *schema = answer->method->resp;

    return nm_equal(schema, answer_copy_rest(schema, answer->resp, arena),
                    answer_copy_rest(schema, resp, arena));
}

static void long_answer_start(struct rpc_connection *connection, const void *resp)
{
    struct rpc_server *server = connection->session->server;
    _cleanup_(nm_buf_done) struct nm_buf key = { 0 };
    struct long_answer *answer, *earlier;
    struct paced_queue *queue = NULL;
    struct nm_list *answers = &server->waiting_answers;

    connection->busy = true;
    /* A response that another server has sent is a decoded copy in its own arena.
     * One response alone must not exceed the budget. */
    connection->request_bytes +=
        NM_MIN(nm_arena_size(nm_arena_of(resp)),
               net_get_buffer_limit(connection->session->loop) / 2);
    serve_update_charge(connection);
    if (method_is_paced(connection->method)) {
        uint64_t turn;

        queue = paced_queue_get(server, connection->namespace_hash);
        turn = paced_queue_take_turn(queue, connection);
        answers = paced_queue_get_answers(queue, turn);
        nm_buf_printf(&key, "%p %" PRIu64 " ", (void *)queue, turn);
    }
    answer_write_key(&key, connection->method, resp);
    earlier = nm_map_get(server->long_answers, nm_buf_cstr(&key));
    if (earlier && long_answer_matches(earlier, resp)) {
        connection->answer = earlier;
        nm_list_add(&earlier->readers, &connection->reader);
        return;
    }
    answer = connection->answer = nm_alloc(sizeof *answer);
    answer->server = server;
    answer->method = connection->method;
    answer->resp = nm_ref_(resp);
    nm_list_init(&answer->readers);
    nm_list_add(&answer->readers, &connection->reader);
    if (!earlier) {
        answer->key = nm_strdup(nm_buf_cstr(&key));
        nm_map_put(server->long_answers, answer->key, answer);
    }
    answer->work = (struct nm_work){ .run = long_answer_encode,
                                     .done = long_answer_send,
                                     .arg = answer };
    answer->limit = serve_make_limit(connection);
    server->encoding++;
    answer->queue = queue;
    nm_list_add(answers, &answer->item);
    if (!queue)
        waiting_answers_continue(server);
    else if (queue->answers.next == &answer->item)
        long_answer_start_work(answer);
}

static void serve_on_answer(const struct nm_error *error, void *resp, void *arg)
{
    struct rpc_connection *connection = arg;
    struct nm_error refusal = { 0 };

    connection->call = NULL;
    if (!error && !connection->ended && serve_check_answer(connection, &refusal) < 0)
        error = &refusal;
    if (!error && !connection->ended && answer_is_long(connection->method, resp)) {
        long_answer_start(connection, resp);
        return;
    }
    connection->busy = false;
    if (!connection->ended)
        serve_send_answer(connection, error, resp);
    connection->state = AT_HEADER;
    serve_process_input(connection);
}

static void serve_refuse_method(struct rpc_connection *connection, const char *name)
{
    const char *dot = strrchr(name, '.');
    struct nm_error error = { 0 };
    size_t n = dot ? (size_t)(dot - name) : 0;
    bool known = false;

    for (int i = 0; i < RPC_METHODS_N && dot; i++)
        known |= !strncmp(rpc_method((enum rpc_method_id)i)->name, name, n + 1);
    if (!dot)
        nm_fail(&error, NM_EREMOTE, "rpc: service/method request ill-formed: %s", name);
    else
        nm_fail(&error, NM_EREMOTE, "rpc: can't find %s %s", known ? "method" : "service",
                name);
    serve_send_answer(connection, &error, NULL);
    connection->state = AT_HEADER;
}

/* Returns true if the peer may call the method: some are only for servers that have
 * proved their identity. */
static bool peer_may_call(const struct rpc_method *method, const struct rpc_peer *peer)
{
    return method->audience == RPC_SERVER   ? peer->server
           : method->audience == RPC_REGION ? peer->server || *peer->region
                                            : true;
}

static void serve_send_error(struct rpc_connection *connection,
                             const struct nm_error *error)
{
    serve_send_answer(connection, error, NULL);
    connection->state = AT_HEADER;
}

/* Checks the sender of each call and stream, and the lengths of its token and region,
 * before the request is decoded. */
static int serve_check_request(const struct rpc_connection *connection,
                               struct nm_error *error)
{
    const struct wire_scan *scan = &connection->scan;
    const char *peer = serve_get_charged_peer(connection);

    if (peer && !net_charge_admits(connection->session->loop, peer))
        return serve_fail_charge(error);
    if (wire_session_is_banned(connection->session, error))
        return error->code;
    if (scan->token.n > NM_TOKEN_MAX)
        return nm_fail_http(error, 403,
                            "%s: the token has %zu bytes; the limit is %u bytes",
                            nm_code_text(NM_EDENIED), scan->token.n, NM_TOKEN_MAX);
    if (scan->region.n >= LINK_REGION_MAX)
        return nm_fail(error, NM_ENOREGION, "%s", nm_code_text(NM_ENOREGION));
    return 0;
}

/* Finds the method of the header. Returns false if the call was refused. */
static bool serve_find_method(struct rpc_connection *connection)
{
    struct nm_error error = { 0 };
    struct rpc_peer peer = wire_session_get_peer(connection->session);

    connection->method = rpc_method_find(connection->name, connection->session->dialled);
    if (!connection->method || connection->method->mode == RPC_STREAM) {
        serve_refuse_method(connection, connection->name);
        return false;
    }
    if (!connection->session->dialled && !peer_may_call(connection->method, &peer))
        nm_fail(&error, NM_EDENIED, "%s", nm_code_text(NM_EDENIED));
    else
        serve_check_request(connection, &error);
    if (error.code)
        serve_send_error(connection, &error);
    return !error.code;
}

static struct rpc_peer serve_get_peer(const struct rpc_connection *connection)
{
    struct rpc_peer peer = wire_session_get_peer(connection->session);

    peer.origin = serve_is_forwarded(connection) ? connection->origin : peer.address;
    return peer;
}

static void serve_start_call(struct rpc_connection *connection, const void *req)
{
    if (method_is_paced(connection->method)) {
        const struct nm_query_options *options = rpc_request_get_options(
            connection->method->req, req, &nm_query_options_schema);
        const char *name = nm_s(options->namespace);

        connection->namespace_hash = nm_hash64(name, strlen(name), 0);
    }
    connection->busy = true;
    connection->request_bytes = rpc_request_count_memory(req);
    connection->call = rpc_dispatch_call(
        connection->session->server, connection->method, req, serve_get_peer(connection),
        connection->session, serve_on_answer, connection);
}

static void serve_decode_call(struct rpc_connection *connection, const uint8_t *data,
                              size_t size)
{
    struct nm_error error = { 0 };
    struct nm_arena *arena;
    void *req;

    if (!serve_find_method(connection))
        return;
    arena = nm_arena_new();
    req = nm_new_(connection->method->req, arena);
    if (nm_msgpack_decode(connection->method->req, req, data, size, arena, &error) < 0)
        serve_send_error(connection, &error);
    else
        serve_start_call(connection, req);
    nm_arena_unref(arena);
}

/* ---- streams ----------------------------------------------------------------------- */
static void serve_put_text(struct nm_buf *out, const char *text)
{
    nm_msgpack_put_str(out, text, strlen(text));
}

static void serve_stream_ack(struct rpc_connection *connection, const char *error)
{
    struct nm_buf out = { 0 };

    nm_msgpack_put_map(&out, 1);
    serve_put_text(&out, "Error");
    serve_put_text(&out, error);
    chan_write(&connection->ch, out.p, out.n);
    nm_buf_done(&out);
}

static bool serve_stream_on_header(struct rpc_connection *connection)
{
    connection->method = rpc_method_find(connection->name, connection->session->dialled);
    if (!connection->method || connection->method->mode != RPC_STREAM) {
        _cleanup_free_ char *text =
            nm_asprintf("Unknown rpc method: \"%s\"", connection->name);

        serve_stream_ack(connection, text);
        return false;
    }
    if (connection->ch.stream) { /* [I4] */
        yamux_stream_set_limited(connection->ch.stream, false);
        yamux_stream_set_budget(connection->ch.stream, &wire_stream_budget);
    }
    serve_stream_ack(connection, "");
    connection->state = AT_STREAM_BODY;
    return true;
}

/* Charges output that has to wait ([I5]). A short backlog of the connection does not
 * count, because no event reports its end. */
static void serve_stream_count_output(struct rpc_connection *connection, size_t size,
                                      size_t backlog)
{
    if (!serve_is_forwarded(connection) || !connection->ch.stream ||
        (backlog < NET_HIGH && !yamux_stream_is_blocked(connection->ch.stream)))
        return;
    connection->unsent_bytes = NM_MIN(connection->unsent_bytes + size, backlog);
    serve_update_charge(connection);
}

static size_t serve_stream_on_data(const void *data, size_t size, void *arg)
{
    struct rpc_connection *connection = arg;
    struct nm_buf out = { 0 };
    size_t backlog;
    bool event = connection->method->id == RPC_event_stream;

    if (connection->ended)
        return 0;
    nm_msgpack_put_map(&out, 2);
    serve_put_text(&out, "Error");
    nm_msgpack_put_nil(&out);
    serve_put_text(&out, event ? "Event" : "Payload");
    if (event) {
        nm_msgpack_put_map(&out, 1);
        serve_put_text(&out, "Data");
    }
    nm_msgpack_put_str(&out, data, size);
    backlog = chan_write(&connection->ch, out.p, out.n);
    serve_stream_count_output(connection, out.n, backlog);
    nm_buf_done(&out);
    return backlog;
}

static void serve_stream_send_error(struct rpc_connection *connection,
                                    const struct nm_error *error)
{
    struct nm_buf out = { 0 };

    nm_msgpack_put_map(&out, 2);
    serve_put_text(&out, "Error");
    nm_msgpack_put_map(&out, 2);
    serve_put_text(&out, "Message");
    serve_put_text(&out, error->what);
    serve_put_text(&out, "Code");
    nm_msgpack_put_int(&out, nm_error_http(error));
    serve_put_text(&out, "Payload");
    nm_msgpack_put_nil(&out);
    chan_write(&connection->ch, out.p, out.n);
    nm_buf_done(&out);
}

static void serve_stream_on_end(const struct nm_error *error, void *arg)
{
    struct rpc_connection *connection = arg;

    connection->stream = NULL;
    connection->busy = false;
    if (error && !connection->ended)
        serve_stream_send_error(connection, error);
    serve_end(connection);
    serve_free_if_done(connection);
}

static const struct rpc_stream_events stream_events = { .data = serve_stream_on_data,
                                                        .end = serve_stream_on_end };

static void serve_stream_pause_input(bool pause, void *arg)
{
    struct rpc_connection *connection = arg;

    if (connection->ended)
        return;
    if (connection->ch.stream)
        yamux_stream_pause(connection->ch.stream, pause);
    else
        net_throttle(connection->ch.conn, pause);
}

static void serve_start_stream(struct rpc_connection *connection, const void *req)
{
    connection->busy = true;
    connection->state = AT_STREAM;
    connection->request_bytes = rpc_request_count_memory(req);
    connection->stream =
        rpc_dispatch_stream(connection->session->server, connection->method, req,
                            serve_get_peer(connection), &stream_events, connection);
    rpc_stream_on_input_pause(connection->stream, serve_stream_pause_input, connection);
}

static bool serve_stream_on_request(struct rpc_connection *connection,
                                    const uint8_t *data, size_t size)
{
    struct nm_arena *arena = nm_arena_new();
    struct nm_error error = { 0 };
    void *req = nm_new_(connection->method->req, arena);

    if (serve_check_request(connection, &error) < 0 ||
        nm_msgpack_decode(connection->method->req, req, data, size, arena, &error) < 0)
        serve_stream_send_error(connection, &error);
    else
        serve_start_stream(connection, req);
    nm_arena_unref(arena);
    return !error.code;
}

/* ---- large requests ---------------------------------------------------------------- */
static void serve_on_large_decoded(const struct nm_error *error, const void *req,
                                   void *arg)
{
    struct rpc_connection *connection = arg;

    connection->large = NULL;
    connection->busy = false;
    if (connection->state == AT_STREAM_BODY) {
        if (error) {
            serve_stream_on_end(error, connection);
            return;
        }
        serve_start_stream(connection, req);
    } else if (error) {
        serve_send_error(connection, error);
    } else {
        serve_start_call(connection, req);
    }
    serve_process_input(connection);
}

static bool serve_request_is_large(const struct rpc_connection *connection)
{
    return (connection->state == AT_BODY || connection->state == AT_STREAM_BODY) &&
           connection->scan.scanned > NM_DECODE_LOOP_MAX;
}

/* Starts to handle a large request. Its buffer moves to the worker thread. */
static void serve_start_large(struct rpc_connection *connection)
{
    struct wire_body body = { .buf = connection->in,
                              .from = connection->consumed,
                              .n = connection->scan.scanned };
    struct nm_error error = { 0 };
    size_t end_at = connection->consumed + connection->scan.scanned;

    connection->consumed = 0;
    connection->in = (struct nm_buf){ 0 };
    nm_buf_put(&connection->in, body.buf.p + end_at, body.buf.n - end_at);
    if (connection->state == AT_BODY && !serve_find_method(connection)) {
        nm_buf_done(&body.buf);
    } else if (connection->state == AT_STREAM_BODY &&
               serve_check_request(connection, &error) < 0) {
        nm_buf_done(&body.buf);
        serve_stream_send_error(connection, &error);
        serve_end(connection);
    } else {
        connection->busy = true;
        connection->large =
            wire_large_start(connection->session, connection->method, &connection->scan,
                             body, serve_on_large_decoded, connection);
    }
}

/* ---- input ------------------------------------------------------------------------- */
static bool serve_read_header(struct rpc_connection *connection, const uint8_t *data,
                              size_t size)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct wire_header header;

    if (wire_header_read(data, size, arena, &header) < 0)
        return false;
    free(connection->name);
    free(connection->origin);
    connection->name = nm_strdup(header.method);
    connection->origin = *header.origin ? nm_strdup(header.origin) : NULL;
    connection->seq = header.seq;
    net_charge_release(&connection->charge); /* The origin can have changed. */
    net_charge_release(&connection->answer_charge);
    return true;
}

/* Processes a complete value of `size` bytes. Returns false if the channel must end. */
static bool serve_on_value(struct rpc_connection *connection, const uint8_t *data,
                           size_t size)
{
    switch (connection->state) {
    case AT_HEADER:
    case AT_STREAM_HEADER:
        if (!serve_read_header(connection, data, size))
            return false;
        if (connection->state == AT_STREAM_HEADER)
            return serve_stream_on_header(connection);
        connection->state = AT_BODY;
        return true;
    case AT_BODY:
        serve_decode_call(connection, data, size);
        return true;
    case AT_STREAM_BODY:
        return serve_stream_on_request(connection, data, size);
    case AT_STREAM:
        /* The handlers of other streams read no input, so it would stay in a queue. */
        if (connection->method->id == RPC_allocations_exec)
            rpc_stream_input(connection->stream, data, size);
        return true;
    case AT_KIND:
        break;
    }
    return false;
}

/* Ends the channel: the other side is gone or has violated the protocol. */
static void serve_abort(struct rpc_connection *connection)
{
    /* The caller of a canceled stream may never read the queued payloads. */
    if (connection->stream && !connection->ended && connection->ch.stream &&
        yamux_stream_is_blocked(connection->ch.stream)) {
        connection->ended = true;
        yamux_stream_reset(connection->ch.stream);
    }
    if (connection->call)
        rpc_local_cancel((struct rpc_local *)connection->call);
    if (connection->stream)
        rpc_stream_cancel(connection->stream);
    wire_large_cancel(connection->large);
    long_answer_remove_reader(connection);
    connection->busy = false; /* canceled calls have no callback */
    connection->call = NULL;
    connection->stream = NULL;
    connection->large = NULL;
    serve_end(connection);
    serve_free_if_done(connection);
}

/* Ends a channel whose address holds too much memory. A read or a stream gets the reason.
 * Other calls get no answer, because they can still take effect. */
static void serve_on_charge_end(struct net_charge *charge)
{
    struct rpc_connection *connection =
        NM_CONTAINER(charge, struct rpc_connection, charge);
    struct nm_error error = { 0 };

    serve_fail_charge(&error);
    if (!connection->ended && (connection->stream || connection->state == AT_STREAM_BODY))
        serve_stream_send_error(connection, &error);
    if (!connection->ended && connection->call && serve_is_read(connection))
        serve_send_answer(connection, &error, NULL);
    serve_abort(connection);
}

/* Marks n bytes of input as processed. Compacts the buffer only when the processed bytes
 * are at least as many as the remaining bytes, so that many small requests in one buffer
 * take linear time. */
static void serve_consume_input(struct rpc_connection *connection, size_t n)
{
    connection->consumed += n;
    if (connection->consumed >= connection->in.n - connection->consumed) {
        nm_buf_drop(&connection->in, connection->consumed);
        connection->consumed = 0;
    }
}

static void serve_read_kind(struct rpc_connection *connection)
{
    uint8_t k = connection->in.p[connection->consumed];

    serve_consume_input(connection, 1);
    if (k == 1)
        connection->state = AT_HEADER;
    else if (k == 5)
        connection->state = AT_STREAM_HEADER;
    else
        serve_end(connection);
}

/* Returns true if the input of another call waits because of [I3]. */
static bool serve_waits_for_reader(const struct rpc_connection *connection)
{
    if (connection->ended || connection->state != AT_HEADER ||
        connection->in.n == connection->consumed)
        return false;
    if (connection->ch.stream)
        return yamux_stream_is_blocked(connection->ch.stream);
    return net_backlog(connection->ch.conn) >= NET_HIGH;
}

static void serve_process_input(struct rpc_connection *connection)
{
    bool is_active;

    while (!connection->ended && connection->in.n > connection->consumed &&
           !(connection->busy && connection->state != AT_STREAM) &&
           !serve_waits_for_reader(connection)) {
        const uint8_t *p = connection->in.p + connection->consumed;
        int r;

        if (connection->state == AT_KIND) {
            serve_read_kind(connection);
            continue;
        }
        r = wire_scan(&connection->scan, p, connection->in.n - connection->consumed);
        if (r == 0)
            break;
        if (r > 0 && serve_request_is_large(connection)) {
            serve_start_large(connection);
            continue;
        }
        if (r < 0 || !serve_on_value(connection, p, connection->scan.scanned)) {
            serve_abort(connection);
            return;
        }
        serve_consume_input(connection, connection->scan.scanned);
    }
    yamux_buffer_shrink(&connection->in);
    is_active = connection->busy || serve_waits_for_reader(connection);
    if (connection->in.n > (is_active ? PIPELINED_MAX : NM_RPC_BODY_MAX) ||
        !serve_count_input(connection)) {
        serve_abort(connection);
        return;
    }
    serve_update_charge(connection);
    if (connection->end_after_answer && !is_active)
        serve_end(connection);
    serve_free_if_done(connection);
}

static void serve_add_input(struct rpc_connection *connection, struct nm_buf *in)
{
    nm_buf_put(&connection->in, in->p, in->n);
    nm_buf_drop(in, in->n);
    serve_process_input(connection);
}

static void serve_yamux_stream_on_data(struct yamux_stream *stream, struct nm_buf *in,
                                       void *arg)
{
    (void)stream;
    serve_add_input(arg, in);
}

static void serve_yamux_stream_on_drain(struct yamux_stream *stream, void *arg)
{
    struct rpc_connection *connection = arg;

    (void)stream;
    if (connection->unsent_bytes) {
        connection->unsent_bytes = 0;
        serve_update_charge(connection);
    }
    if (connection->stream)
        rpc_stream_drained(connection->stream);
    else if (connection->state == AT_HEADER && connection->in.n > connection->consumed)
        serve_process_input(connection); /* [I3] */
}

/* Handles the end of the other side's input. A pending call is still answered, except for
 * blocking queries and streams, which could run for minutes for a caller that is gone. */
static void serve_yamux_stream_on_ended(struct yamux_stream *stream, bool reset,
                                        void *arg)
{
    struct rpc_connection *connection = arg;
    bool is_brief = (connection->call || connection->large) &&
                    connection->method->mode != RPC_BLOCKING &&
                    connection->method->mode != RPC_STREAM;

    (void)stream;
    connection->end_after_answer = !reset && (connection->reader.next || is_brief ||
                                              serve_waits_for_reader(connection));
    if (!connection->end_after_answer)
        serve_abort(connection);
}

static const struct yamux_stream_ops serve_ops = { .data = serve_yamux_stream_on_data,
                                                   .drain = serve_yamux_stream_on_drain,
                                                   .ended = serve_yamux_stream_on_ended };

static struct rpc_connection *serve_new(struct wire_session *session)
{
    struct rpc_connection *connection = nm_alloc(sizeof *connection);

    connection->session = session;
    connection->charge.end = serve_on_charge_end;
    nm_list_add(&session->serving, &connection->item);
    serve_update_charge(connection);
    return connection;
}

void wire_serve(struct wire_session *session, struct yamux_stream *st)
{
    struct rpc_connection *connection = serve_new(session);

    connection->ch.stream = st;
    connection->state = session->modes ? AT_KIND : AT_HEADER;
    yamux_stream_set_ops(st, &serve_ops, connection);
    yamux_stream_set_limited(st, !session->dialled && !session->server_id &&
                                     !*session->region); /* [I4] */
}

/* ---- connections of kinds 1 and 5 -------------------------------------------------- */
static void serve_conn_on_data(struct net_conn *conn, struct nm_buf *in, void *arg)
{
    (void)conn;
    serve_add_input(arg, in);
}

static void serve_conn_on_drain(struct net_conn *conn, void *arg)
{
    serve_yamux_stream_on_drain(NULL, arg);
    (void)conn;
}

static void serve_conn_on_closed(struct net_conn *conn, int err, void *arg)
{
    struct rpc_connection *connection = arg;
    struct wire_session *session = connection->session;

    (void)conn;
    (void)err;
    connection->ended = true;
    connection->ch.conn = NULL;
    serve_abort(connection);
    session->closed(session, session->arg);
}

static const struct net_conn_ops plain_ops = { .data = serve_conn_on_data,
                                               .drain = serve_conn_on_drain,
                                               .closed = serve_conn_on_closed };

void wire_serve_plain(struct wire_session *session, struct net_conn *conn, int kind_,
                      struct nm_buf *in)
{
    struct rpc_connection *connection = serve_new(session);

    connection->state = kind_ == 5 ? AT_STREAM_HEADER : AT_HEADER;
    connection->ch.conn = conn;
    net_set_ops(conn, &plain_ops, connection);
    serve_add_input(connection, in);
}
