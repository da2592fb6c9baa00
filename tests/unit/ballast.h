/* SPDX-License-Identifier: Apache-2.0 */
/* Fills the budget of net/charge.h without real memory. */
#ifndef TESTS_BALLAST_H
#define TESTS_BALLAST_H

#include "net/charge.h"

#define BALLAST_BYTES (16u << 20) /* Each address can keep this much. */
#define BALLAST_PIECE_BYTES 512

static inline void ballast_on_end(struct net_charge *charge)
{
    (void)charge;
}

static inline void ballast_wake_loop(void *arg)
{
    (void)arg;
}

static inline void ballast_poll(struct net_loop *loop)
{
    struct nm_timer timer = { 0 };

    env_timer(net_loop_env(loop), &timer, 0, ballast_wake_loop, NULL);
    net_loop_run_once(loop);
    env_timer_cancel(net_loop_env(loop), &timer);
}

/* Ends all requests of the peer. The small and new pieces are the last ones to end. */
static inline void ballast_end_requests(struct net_loop *loop, const char *peer)
{
    static struct net_charge pieces[BALLAST_BYTES / BALLAST_PIECE_BYTES + 1];

    net_charge_set_limit(loop, BALLAST_BYTES);
    for (size_t i = 0; i < NM_COUNT(pieces); i++) {
        pieces[i].end = ballast_on_end;
        net_charge_set(loop, &pieces[i], peer, BALLAST_PIECE_BYTES);
    }
    while (pieces[0].account)
        ballast_poll(loop);
    for (size_t i = 0; i < NM_COUNT(pieces); i++)
        net_charge_release(&pieces[i]);
    net_charge_set_limit(loop, NET_CHARGE_DEFAULT_BYTES);
}

static inline bool ballast_is_peer_charged(struct net_loop *loop, const char *peer)
{
    struct net_charge ballast = { 0 };
    bool is_admitted;

    net_charge_set_limit(loop, 0);
    net_charge_set(loop, &ballast, peer, BALLAST_BYTES);
    is_admitted = net_charge_admits(loop, peer);
    net_charge_release(&ballast);
    net_charge_set_limit(loop, NET_CHARGE_DEFAULT_BYTES);
    return !is_admitted;
}

#endif
