/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the connections from one address, so that one client cannot use all available
 * connections. Unix sockets have no address and no limit. */
#include "net/internal.h"

struct net_limit {
    size_t max;
    struct nm_map *counts; /* address -> size_t *, the number of its connections */
};

struct net_limit *net_limit_new(size_t max)
{
    struct net_limit *l = nm_alloc(sizeof *l);

    l->max = max;
    l->counts = nm_map_new();
    return l;
}

void net_limit_free(struct net_limit *l)
{
    if (!l)
        return;
    for (struct nm_map_iter i = { 0 }; nm_map_next(l->counts, &i);)
        free(i.val);
    nm_map_free(l->counts);
    free(l);
}

void net_limit_set(struct net_limit *l, size_t max)
{
    l->max = max;
}

/* Returns "10.0.0.1" for "10.0.0.1:50123", "[::1]" for "[::1]:50123", or NULL if the peer
 * has no address. */
static char *limit_get_address(const char *peer)
{
    const char *colon = strrchr(peer, ':');

    return colon ? nm_asprintf("%.*s", (int)(colon - peer), peer) : NULL;
}

bool net_limit_acquire(struct net_limit *l, const char *peer)
{
    _cleanup_free_ char *from = limit_get_address(peer);
    size_t *n = from ? nm_map_get(l->counts, from) : NULL;

    if (!from)
        return true;
    if (l->max && n && *n >= l->max)
        return false;
    if (!n) {
        n = nm_alloc(sizeof *n);
        nm_map_put(l->counts, from, n);
    }
    ++*n;
    return true;
}

void net_limit_release(struct net_limit *l, const char *peer)
{
    _cleanup_free_ char *from = limit_get_address(peer);
    size_t *n = from ? nm_map_get(l->counts, from) : NULL;

    if (!n || --*n)
        return;
    nm_map_del(l->counts, from);
    free(n);
}
