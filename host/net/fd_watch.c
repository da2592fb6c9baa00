/* SPDX-License-Identifier: Apache-2.0 */
/* Reports when a descriptor becomes readable. Another part of the program owns the
 * descriptor. */
#include "net/internal.h"

struct net_watch {
    uv_poll_t h;
    void (*fn)(void *arg);
    void *arg;
};

static void watch_on_poll(uv_poll_t *h, int status, int events)
{
    struct net_watch *w = h->data;

    (void)status; /* fn gets the error when it reads */
    (void)events;
    w->fn(w->arg);
}

static void watch_on_closed(uv_handle_t *h)
{
    free(h->data);
}

struct net_watch *net_watch(struct net_loop *l, int fd, void (*fn)(void *arg), void *arg)
{
    struct net_watch *w = nm_alloc(sizeof *w);
    int r;

    nm_assert_loop();
    w->fn = fn;
    w->arg = arg;
    w->h.data = w;
    r = uv_poll_init(&l->uv, &w->h, fd);
    assert(r == 0); /* fails only if fd cannot be polled, which is a bug of the caller */
    r = uv_poll_start(&w->h, UV_READABLE, watch_on_poll);
    assert(r == 0);
    return w;
}

void net_watch_stop(struct net_watch *w)
{
    if (!w)
        return;
    uv_poll_stop(&w->h);
    uv_close((uv_handle_t *)&w->h, watch_on_closed);
}
