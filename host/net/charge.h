/* SPDX-License-Identifier: Apache-2.0 */
/* One budget for the memory that the open requests of all protocols hold. Each request is
 * charged to the address of its sender, whether it is authorized or not.
 *
 * All functions and callbacks run on the loop thread. The functions cannot fail, and keep
 * no reference to `peer`. The owner must release a charge before it frees it. */
#ifndef NET_CHARGE_H
#define NET_CHARGE_H

#include "net/net.h"

#define NET_CHARGE_DEFAULT_BYTES ((size_t)512 << 20)
#define NET_CHARGE_TEXT "the open requests of this address need too much memory"

/* The owner zeroes this struct and sets `end`. The other members are private. */
struct net_charge {
    /* Ends the request. A timer calls it after it has released the charge. NULL: the
     * request cannot be ended. */
    void (*end)(struct net_charge *charge);
    struct charge_account *account;
    struct nm_list item;
    size_t bytes;
};

/* Sets the memory of a request. The first `peer` ("host:port") applies until the charge
 * is released. */
void net_charge_set(struct net_loop *loop, struct net_charge *charge, const char *peer,
                    size_t bytes);
/* Releases a charge. Ignores a charge that is not set. */
void net_charge_release(struct net_charge *charge);
/* Returns false if a new request of this peer must be refused. */
bool net_charge_admits(const struct net_loop *loop, const char *peer);
/* Replaces the default size of the budget. */
void net_charge_set_limit(struct net_loop *loop, size_t bytes);
/* Derives the budget and the buffer limit from the memory that the process can use. */
void net_scale_budgets(struct net_loop *loop, uint64_t memory_bytes);
/* Returns the limit in bytes for all long answers that are being encoded
 * (base/memory/buf_limit.h). */
size_t net_get_answer_limit(struct net_loop *loop);
/* Returns the limit in bytes for all unread answers, and for all undecoded requests. */
size_t net_get_buffer_limit(struct net_loop *loop);

#endif
