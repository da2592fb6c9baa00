/* SPDX-License-Identifier: Apache-2.0 */
/* Reads a gRPC stream of an external plugin program, and keeps the latest message until
 * the host asks for it. */
#include <poll.h>

#include "goplugin.h"

/* seconds to wait for the first message: the driver may depend on another service */
#define FIRST_S 5
#define REOPEN_MS 1000

static time_t clock_read_s(void)
{
    struct timespec now;

    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec;
}

static void *message_copy(const void *message, const ProtobufCMessageDescriptor *type)
{
    size_t n = protobuf_c_message_get_packed_size(message);
    uint8_t *p = malloc(n + 1);
    void *m;

    if (!p)
        abort();
    protobuf_c_message_pack(message, p);
    m = protobuf_c_message_unpack(type, NULL, n, p);
    free(p);
    return m;
}

static bool latest_on_message(void *ref, const void *message)
{
    struct latest_message *latest_message = ref;
    void *fresh = message_copy(message, latest_message->type);

    pthread_mutex_lock(&latest_message->lock);
    grpc_free(latest_message->message);
    latest_message->message = fresh;
    latest_message->end_count = 0;
    pthread_cond_broadcast(&latest_message->changed);
    pthread_mutex_unlock(&latest_message->lock);
    /* notify the host only for streams without an interval: a periodic message does not
     * mean that something has changed */
    if (!latest_message->interval_ns)
        latest_message->in->host->changed(latest_message->in);
    return true;
}

static bool latest_has_silent_stream(const struct latest_message *message)
{
    return message->end_count && clock_read_s() - message->ended_s > FIRST_S;
}

/* The message outlives one end of the stream, so that a short interruption does not
 * change the node. */
static bool latest_has_expired(const struct latest_message *message)
{
    if (latest_has_silent_stream(message))
        return !message->is_sent_once;
    return message->end_count > 1;
}

static void latest_on_end(struct latest_message *message, const struct grpc_status *st)
{
    bool has_expired;

    pthread_mutex_lock(&message->lock);
    if (message->is_sent_once && latest_has_silent_stream(message))
        message->end_count = 0;
    has_expired = ++message->end_count == 2;
    message->ended_s = clock_read_s();
    snprintf(message->error, sizeof message->error, "%s",
             st->code ? st->message : "the plugin has ended its reports");
    pthread_cond_broadcast(&message->changed);
    pthread_mutex_unlock(&message->lock);
    if (has_expired && !message->interval_ns && st->code != GRPC_CANCELLED)
        message->in->host->changed(message->in);
}

static void *latest_run_stream(void *arg)
{
    struct latest_message *message = arg;
    const struct grpc_call call = peer_call(message->method, message->type, 0);
    Go__Interval m = GO__INTERVAL__INIT;
    Go__Duration d = GO__DURATION__INIT;
    struct pollfd canceled = { call.cancel->fd, POLLIN, 0 };
    struct grpc_status st;

    d.seconds = message->interval_ns / SECOND;
    m.interval = message->interval_ns ? &d : NULL;
    do {
        grpc_stream(&call, &m, latest_on_message, message, &st);
        latest_on_end(message, &st);
    } while (st.code != GRPC_UNIMPLEMENTED && poll(&canceled, 1, REOPEN_MS) <= 0);
    return NULL;
}

void latest_start(struct latest_message *message, struct nomad_instance *in)
{
    message->in = in;
    pthread_mutex_init(&message->lock, NULL);
    pthread_cond_init(&message->changed, NULL);
    snprintf(message->error, sizeof message->error,
             "the plugin has not sent a report yet");
    message->running =
        pthread_create(&message->thread, NULL, latest_run_stream, message) == 0;
}

const void *latest_hold(struct latest_message *message)
{
    struct timespec until;

    clock_gettime(CLOCK_REALTIME, &until);
    until.tv_sec += FIRST_S;
    pthread_mutex_lock(&message->lock);
    while (message->running && !message->message && !message->end_count &&
           pthread_cond_timedwait(&message->changed, &message->lock, &until) != ETIMEDOUT)
        ;
    return latest_has_expired(message) ? NULL : message->message;
}

void latest_release(struct latest_message *message)
{
    pthread_mutex_unlock(&message->lock);
}

void latest_end(struct latest_message *message)
{
    if (message->running)
        pthread_join(message->thread, NULL);
    message->running = false;
    grpc_free(message->message);
    message->message = NULL;
}
