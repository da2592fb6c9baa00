/* SPDX-License-Identifier: Apache-2.0 */
/* Answers DNS queries for service names, as the agent's block `dns` configures it.
 *
 *   [D1] The sender of a datagram can be forged. One address gets at most PER_SECOND
 *        answers, and they are short; for longer ones clients use TCP.
 *   [D2] A connection has one question at a time; the next one is read after the answer
 *        was written. */
#include <ctype.h>
#include <stdlib.h>
#include <string.h>
#include <sys/queue.h>
#include <sys/random.h>
#include <unistd.h>

#include "common/text/json.h"
#include "common/text/text.h"
#include "lookup.h"

#define IDLE_MS 10000
#define PER_SECOND 2000
#define SENDER_SLOTS 4096
#define PEERS_PER_ADDRESS 32
#define PEERS_MAX 4096
#define LENGTH_BYTES 2 /* precede a message in a connection (RFC 1035, 4.2.2) */

struct dns_responder {
    uv_loop_t loop; /* must be the first member */
    uv_poll_t stop;
    struct dns_zone zone;
    char domain[DNS_NAME_MAX];
    struct lookup_cache *cache;
    LIST_HEAD(, tcp_peer) peers;
    uint16_t question_counts[SENDER_SLOTS]; /* in this second, by a hash of the address */
    uint64_t second;
    struct {
        uint64_t hash;
        unsigned order;
    } seeds;
    char datagram[DNS_MESSAGE_MAX];
    struct dns_message answer;
    union uv_any_handle sockets[];
};

struct tcp_peer {
    uv_tcp_t socket; /* must be the first member */
    uv_timer_t idle;
    uv_write_t write;
    LIST_ENTRY(tcp_peer) link;
    uint64_t sender;
    unsigned references; /* of both handles, and of a question */
    size_t received;     /* bytes of `length` and `message` */
    uint8_t length[LENGTH_BYTES];
    char *message; /* the question, then its answer */
};

/* The answer goes to `peer`, or through `socket` to `sender`. */
struct open_question {
    struct lookup_waiter waiter; /* must be the first member */
    struct dns_responder *responder;
    struct dns_question parsed;
    struct dns_place place;
    struct tcp_peer *peer;
    int socket;
    struct sockaddr_in6 sender;
};

/* Identifies IPv6 senders by their /64 network, which usually has one owner. */
static uint64_t sender_hash(const struct dns_responder *responder,
                            const struct sockaddr_in6 *address)
{
    if (address->sin6_family == AF_INET)
        return text_hash(responder->seeds.hash,
                         (const char *)address + offsetof(struct sockaddr_in, sin_addr),
                         4);
    return text_hash(responder->seeds.hash, &address->sin6_addr,
                     IN6_IS_ADDR_V4MAPPED(&address->sin6_addr) ? 16 : 8);
}

/* ---- questions --------------------------------------------------------------------- */
static void peer_send(struct tcp_peer *peer, const struct dns_message *answer);
static void peer_unref(struct tcp_peer *peer);

static void question_answer(struct lookup_waiter *waiter,
                            const struct lookup_result *result)
{
    struct open_question *question = (struct open_question *)waiter;
    struct dns_responder *responder = question->responder;
    struct dns_message *answer = &responder->answer;

    if (result->code == DNS_OK) {
        struct dns_instance selected[DNS_SELECTED_MAX];
        size_t count = 0;

        if (result->index)
            count = dns_index_select(result->index, question->place.tag,
                                     question->parsed.type, question->peer != NULL,
                                     &responder->seeds.order, selected);
        responder->zone.serial = (uint32_t)time(NULL);
        dns_answer(&responder->zone, &question->parsed, &question->place, selected, count,
                   question->peer != NULL, answer);
    } else {
        dns_answer_error(&question->parsed, result->code, answer);
    }
    if (question->peer) {
        peer_send(question->peer, answer);
        peer_unref(question->peer);
    } else {
        (void)sendto(question->socket, answer->p, answer->n, MSG_DONTWAIT,
                     (struct sockaddr *)&question->sender, sizeof question->sender);
    }
    free(question);
}

/* Returns NULL if the message must not be answered. */
static struct open_question *question_new(uv_loop_t *loop, const void *message,
                                          size_t size)
{
    struct open_question *question = calloc(1, sizeof *question);

    if (!question || dns_question_parse(message, size, &question->parsed) < 0) {
        free(question);
        return NULL;
    }
    question->responder = (struct dns_responder *)loop;
    question->waiter.done = question_answer;
    return question;
}

static void question_handle(struct open_question *question)
{
    struct lookup_result result = { .code = question->parsed.code };
    struct dns_place *place = &question->place;

    if (result.code == DNS_OK) {
        dns_name_parse(question->parsed.name, question->responder->domain, place);
        if (place->kind == DNS_ELSEWHERE)
            result.code = DNS_REFUSED;
    }
    /* No service has a slash in its name, and it would select another route. */
    if (result.code == DNS_OK && place->kind == DNS_SERVICE &&
        !strchr(place->service, '/'))
        lookup_service(question->responder->cache, place, &question->waiter);
    else
        question_answer(&question->waiter, &result);
}

/* ---- datagrams [D1] ---------------------------------------------------------------- */
static bool sender_exceeds_limit(struct dns_responder *responder,
                                 const struct sockaddr_in6 *sender)
{
    uint64_t second = uv_now(&responder->loop) / 1000,
             hash = sender_hash(responder, sender);
    uint16_t *count = &responder->question_counts[(hash ^ hash >> 32) % SENDER_SLOTS];

    if (second != responder->second) {
        responder->second = second;
        memset(responder->question_counts, 0, sizeof responder->question_counts);
    }
    if (*count >= PER_SECOND)
        return true;
    ++*count;
    return false;
}

static void datagram_on_readable(uv_poll_t *watch, int status, int events)
{
    struct dns_responder *responder = (struct dns_responder *)watch->loop;
    struct sockaddr_in6 sender = { 0 };
    struct open_question *question;
    int socket = -1;
    ssize_t size;

    (void)status;
    (void)events;
    uv_fileno((uv_handle_t *)watch, &socket);
    size = recvfrom(socket, responder->datagram, sizeof responder->datagram, MSG_DONTWAIT,
                    (struct sockaddr *)&sender, &(socklen_t){ sizeof sender });
    if (size <= 0 || sender_exceeds_limit(responder, &sender))
        return;
    question = question_new(watch->loop, responder->datagram, (size_t)size);
    if (!question)
        return;
    question->socket = socket;
    question->sender = sender;
    question->waiter.sender = sender_hash(responder, &sender);
    question_handle(question);
}

/* ---- connections [D2] -------------------------------------------------------------- */
static void peer_unref(struct tcp_peer *peer)
{
    if (--peer->references)
        return;
    free(peer->message);
    free(peer);
}

static void peer_on_closed(uv_handle_t *handle)
{
    peer_unref(handle->data);
}

static void peer_close(struct tcp_peer *peer)
{
    if (uv_is_closing((uv_handle_t *)peer))
        return;
    LIST_REMOVE(peer, link);
    uv_close((uv_handle_t *)&peer->socket, peer_on_closed);
    uv_close((uv_handle_t *)&peer->idle, peer_on_closed);
}

static void peer_on_idle(uv_timer_t *timer)
{
    peer_close(timer->data);
}

static size_t peer_get_message_size(const struct tcp_peer *peer)
{
    return (size_t)(peer->length[0] << 8 | peer->length[1]);
}

/* Offers room for the rest of one message. An empty buffer makes the read fail. */
static void peer_get_buffer(uv_handle_t *socket, size_t hint, uv_buf_t *ret)
{
    struct tcp_peer *peer = socket->data;
    size_t size = peer_get_message_size(peer), offset = peer->received;

    (void)hint;
    if (offset < LENGTH_BYTES) {
        *ret = (uv_buf_t){ (char *)peer->length + offset, LENGTH_BYTES - offset };
        return;
    }
    offset -= LENGTH_BYTES;
    if (!peer->message)
        peer->message = malloc(size);
    *ret = (uv_buf_t){ peer->message ? peer->message + offset : NULL, size - offset };
}

static void peer_on_read(uv_stream_t *socket, ssize_t size, const uv_buf_t *buffer)
{
    struct tcp_peer *peer = socket->data;
    struct open_question *question = NULL;

    (void)buffer;
    if (size >= 0) {
        peer->received += (size_t)size;
        if (peer->received < LENGTH_BYTES + peer_get_message_size(peer))
            return;
        if (peer->message)
            question =
                question_new(socket->loop, peer->message, peer_get_message_size(peer));
    }
    if (!question) {
        peer_close(peer);
        return;
    }
    uv_read_stop(socket);
    uv_timer_start(&peer->idle, peer_on_idle, IDLE_MS, 0);
    peer->references++;
    question->peer = peer;
    question->waiter.sender = peer->sender;
    question_handle(question);
}

static void peer_read_question(struct tcp_peer *peer)
{
    free(peer->message);
    peer->message = NULL;
    peer->received = 0;
    if (uv_read_start((uv_stream_t *)peer, peer_get_buffer, peer_on_read) < 0)
        peer_close(peer);
}

static void peer_on_written(uv_write_t *write, int status)
{
    if (status < 0)
        peer_close(write->handle->data);
    else
        peer_read_question(write->handle->data);
}

static void peer_send(struct tcp_peer *peer, const struct dns_message *answer)
{
    const uv_buf_t parts[] = { { (char *)peer->length, LENGTH_BYTES },
                               { malloc(answer->n), answer->n } };

    free(peer->message);
    peer->message = parts[1].base;
    peer->length[0] = (uint8_t)(answer->n >> 8);
    peer->length[1] = (uint8_t)answer->n;
    if (peer->message)
        memcpy(peer->message, answer->p, answer->n);
    if (!peer->message ||
        uv_write(&peer->write, (uv_stream_t *)peer, parts, 2, peer_on_written) < 0)
        peer_close(peer);
}

static bool peer_is_admitted(const struct dns_responder *responder, struct tcp_peer *peer)
{
    struct sockaddr_in6 address;
    size_t total = 0, of_sender = 0;

    if (uv_tcp_getpeername(&peer->socket, (struct sockaddr *)&address,
                           &(int){ sizeof address }) < 0)
        return false;
    peer->sender = sender_hash(responder, &address);
    for (struct tcp_peer *other = LIST_FIRST(&responder->peers); other;
         other = LIST_NEXT(other, link)) {
        total++;
        of_sender += other->sender == peer->sender;
    }
    return total <= PEERS_MAX && of_sender <= PEERS_PER_ADDRESS;
}

static void listener_on_connection(uv_stream_t *listener, int status)
{
    struct dns_responder *responder = (struct dns_responder *)listener->loop;
    struct tcp_peer *peer;

    if (status < 0)
        return;
    peer = calloc(1, sizeof *peer);
    if (!peer) {
        uv_stop(listener->loop); /* the host starts a new session */
        return;
    }
    uv_tcp_init(listener->loop, &peer->socket);
    uv_timer_init(listener->loop, &peer->idle);
    peer->socket.data = peer->idle.data = peer;
    peer->references = 2;
    LIST_INSERT_HEAD(&responder->peers, peer, link);
    uv_tcp_nodelay(&peer->socket, 1);
    uv_timer_start(&peer->idle, peer_on_idle, IDLE_MS, 0);
    if (uv_accept(listener, (uv_stream_t *)peer) == 0 &&
        peer_is_admitted(responder, peer))
        peer_read_question(peer);
    else
        peer_close(peer);
}

/* ---- start and end ----------------------------------------------------------------- */
static int socket_serve(uv_loop_t *loop, union uv_any_handle *handle, int bound)
{
    int type = 0, copy, code;

    getsockopt(bound, SOL_SOCKET, SO_TYPE, &type, &(socklen_t){ sizeof type });
    /* uv_udp_open() would set SO_REUSEADDR, with which a task could take the port. */
    if (type == SOCK_DGRAM) {
        code = uv_poll_init(loop, &handle->poll, bound);
        return code < 0 ? code
                        : uv_poll_start(&handle->poll, UV_READABLE, datagram_on_readable);
    }
    copy = fcntl(bound, F_DUPFD_CLOEXEC, 3);
    if (copy < 0)
        return -errno;
    uv_tcp_init(loop, &handle->tcp);
    code = uv_tcp_open(&handle->tcp, copy);
    if (code == 0)
        return uv_listen(&handle->stream, SOMAXCONN, listener_on_connection);
    close(copy);
    return code;
}

static void responder_on_stop(uv_poll_t *stop, int status, int events)
{
    (void)status;
    (void)events;
    uv_stop(stop->loop);
}

static void responder_set_zone(struct dns_responder *responder, const json_t *block)
{
    const char *domain = json_text(block, "domain");

    for (size_t i = 0; i < DNS_NAME_MAX - 1 && domain[i] && strcmp(domain + i, "."); i++)
        responder->domain[i] = (char)tolower((unsigned char)domain[i]);
    responder->zone.domain = responder->domain;
    responder->zone.ttl = (uint32_t)(json_int(block, "ttl_ns") / 1000000000);
}

static int responder_serve(struct dns_responder *responder,
                           const struct nomad_session *session)
{
    int code = uv_poll_init(&responder->loop, &responder->stop, session->stop_fd);

    if (getrandom(&responder->seeds, sizeof responder->seeds, 0) < 0)
        return -errno;
    if (code == 0)
        code = uv_poll_start(&responder->stop, UV_READABLE, responder_on_stop);
    for (size_t i = 0; code == 0 && i < session->socket_count; i++)
        code =
            socket_serve(&responder->loop, &responder->sockets[i], session->sockets[i]);
    if (code == 0)
        uv_run(&responder->loop, UV_RUN_DEFAULT);
    return code;
}

static void handle_close(uv_handle_t *handle, void *arg)
{
    (void)arg;
    if (!uv_is_closing(handle))
        uv_close(handle, NULL);
}

static void responder_close(struct dns_responder *responder)
{
    if (responder->cache)
        lookup_cache_close(responder->cache);
    while (!LIST_EMPTY(&responder->peers))
        peer_close(LIST_FIRST(&responder->peers));
    uv_walk(&responder->loop, handle_close, NULL);
    uv_run(&responder->loop, UV_RUN_DEFAULT);
    uv_loop_close(&responder->loop);
}

static int responder_run(struct nomad_instance *instance,
                         const struct nomad_session *session)
{
    struct dns_responder *responder =
        calloc(1, sizeof *responder + session->socket_count * sizeof *responder->sockets);
    json_t *block = json_loads(session->block, 0, NULL);
    int code = responder ? uv_loop_init(&responder->loop) : -ENOMEM;

    if (code == 0) {
        responder_set_zone(responder, block);
        responder->cache = lookup_cache_new(&responder->loop, instance, session,
                                            json_text(block, "token"));
        code = responder->cache ? responder_serve(responder, session) : -ENOMEM;
        responder_close(responder);
    }
    json_decref(block);
    free(responder);
    if (code < 0)
        return nomad_fail(instance, code, "cannot serve DNS: %s", uv_strerror(code));
    return 0;
}

static const struct nomad_controller controller = { sizeof controller, responder_run };
NOMAD_PLUGIN(CONTROL, "dns", "1.0.0", &controller);
NOMAD_FACT("agent_block", "dns");
NOMAD_FACT("runs_on", "agent");
NOMAD_FACT("idle", "stop");
