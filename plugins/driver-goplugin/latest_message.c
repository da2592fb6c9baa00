/* SPDX-License-Identifier: Apache-2.0 */
/* Reads a gRPC stream of an external plugin program, and keeps the latest message until
 * the host asks for it. */
#include "goplugin.h"

/* seconds to wait for the first message: the driver may depend on another service */
#define FIRST_S 5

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
    struct latest *l = ref;
    void *fresh = message_copy(message, l->type);

    pthread_mutex_lock(&l->lock);
    grpc_free(l->message);
    l->message = fresh;
    pthread_cond_broadcast(&l->changed);
    pthread_mutex_unlock(&l->lock);
    /* notify the host only for streams without an interval: a periodic message does not
     * mean that something has changed */
    if (!l->interval_ns)
        l->in->host->changed(l->in);
    return true;
}

static void *latest_run_stream(void *arg)
{
    struct latest *l = arg;
    const struct grpc_call c = peer_call(l->method, l->type, 0);
    Go__Interval m = GO__INTERVAL__INIT;
    Go__Duration d = GO__DURATION__INIT;
    struct grpc_status st;

    d.seconds = l->interval_ns / SECOND;
    m.interval = l->interval_ns ? &d : NULL;
    grpc_stream(&c, &m, latest_on_message, l, &st);
    pthread_mutex_lock(&l->lock);
    l->over = true;
    snprintf(l->error, sizeof l->error, "%s", st.message);
    pthread_cond_broadcast(&l->changed);
    pthread_mutex_unlock(&l->lock);
    return NULL;
}

void latest_start(struct latest *l, struct nomad_instance *in)
{
    l->in = in;
    pthread_mutex_init(&l->lock, NULL);
    pthread_cond_init(&l->changed, NULL);
    snprintf(l->error, sizeof l->error, "the plugin has not sent a report yet");
    l->running = pthread_create(&l->thread, NULL, latest_run_stream, l) == 0;
}

const void *latest_hold(struct latest *l)
{
    struct timespec until;

    clock_gettime(CLOCK_REALTIME, &until);
    until.tv_sec += FIRST_S;
    pthread_mutex_lock(&l->lock);
    while (l->running && !l->message && !l->over &&
           pthread_cond_timedwait(&l->changed, &l->lock, &until) != ETIMEDOUT)
        ;
    return l->message;
}

void latest_release(struct latest *l)
{
    pthread_mutex_unlock(&l->lock);
}

void latest_end(struct latest *l)
{
    if (l->running)
        pthread_join(l->thread, NULL);
    l->running = false;
    grpc_free(l->message);
    l->message = NULL;
}
