/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the connections from one address, so that one client cannot use all available
 * connections.
 *
 * Peers of unix sockets have no address. The sockets of tasks therefore have a limit for
 * each listener; the sockets that the operator configures have none. */
#include "net/internal.h"

#include <sys/resource.h>

#define TASK_CONNECTIONS_MAX 512
#define TASK_CONNECTIONS_MIN 2 /* allowed even if other tasks have used up the total */
/* All tasks together can use this fraction of the limit of open files. */
#define TASKS_FILES_DIVISOR 8
#define TASK_CONNECTION_FILES 3 /* the socket, and the socket pair of its relay */
/* A local process can choose any source address in 127.0.0.0/8. Apart from 127.0.0.1,
 * these addresses together get the connections of this many addresses. */
#define LOOPBACK_ALIASES_MAX 32

struct net_limit {
    size_t max;
    size_t alias_count;    /* connections from other loopback addresses than 127.0.0.1 */
    struct nm_map *counts; /* address -> size_t *, the number of its connections */
};

struct net_limit *net_limit_new(size_t max)
{
    struct net_limit *limit = nm_alloc(sizeof *limit);

    limit->max = max;
    limit->counts = nm_map_new();
    return limit;
}

void net_limit_free(struct net_limit *limit)
{
    if (!limit)
        return;
    for (struct nm_map_iter iter = { 0 }; nm_map_next(limit->counts, &iter);)
        free(iter.val);
    nm_map_free(limit->counts);
    free(limit);
}

void net_limit_set(struct net_limit *limit, size_t max)
{
    limit->max = max;
}

/* Returns "10.0.0.1" for "10.0.0.1:50123", "[::1]" for "[::1]:50123", or NULL if the peer
 * has no address. */
static char *limit_get_address(const char *peer)
{
    const char *colon = strrchr(peer, ':');

    return colon ? nm_asprintf("%.*s", (int)(colon - peer), peer) : NULL;
}

static bool address_is_loopback_alias(const char *address)
{
    if (nm_has_prefix(address, "[::ffff:"))
        return nm_has_prefix(address, "[::ffff:127.") &&
               !nm_streq(address, "[::ffff:127.0.0.1]");
    return nm_has_prefix(address, "127.") && !nm_streq(address, "127.0.0.1");
}

bool net_limit_acquire(struct net_limit *limit, const char *peer)
{
    _cleanup_free_ char *from = limit_get_address(peer);
    size_t *n = from ? nm_map_get(limit->counts, from) : NULL;

    if (!from)
        return true;
    if (limit->max && n && *n >= limit->max)
        return false;
    if (address_is_loopback_alias(from)) {
        if (limit->max && limit->alias_count / LOOPBACK_ALIASES_MAX >= limit->max)
            return false;
        limit->alias_count++;
    }
    if (!n) {
        n = nm_alloc(sizeof *n);
        nm_map_put(limit->counts, from, n);
    }
    ++*n;
    return true;
}

void net_limit_release(struct net_limit *limit, const char *peer)
{
    _cleanup_free_ char *from = limit_get_address(peer);
    size_t *n = from ? nm_map_get(limit->counts, from) : NULL;

    if (n && address_is_loopback_alias(from))
        limit->alias_count--;
    if (!n || --*n)
        return;
    nm_map_del(limit->counts, from);
    free(n);
}

bool limit_admits_task(size_t own_count, size_t total_count)
{
    struct rlimit files;

    if (own_count < TASK_CONNECTIONS_MIN)
        return true;
    return own_count < TASK_CONNECTIONS_MAX && getrlimit(RLIMIT_NOFILE, &files) == 0 &&
           total_count * TASK_CONNECTION_FILES < files.rlim_cur / TASKS_FILES_DIVISOR;
}
