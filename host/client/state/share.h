/* SPDX-License-Identifier: Apache-2.0 */
/* Divides the work that the node does outside of tasks among the namespaces. A job
 * chooses the number of its allocations, so a limit for each one protects nothing. */
#ifndef CLIENT_SHARE_H
#define CLIENT_SHARE_H

#include "client/state/state.h"

enum share_kind {
    SHARE_PROBE,
    SHARE_DOWNLOAD,
    SHARE_CATALOG_REQUEST,
    SHARE_CATALOG_CALL,
    SHARE_SERVER_WATCH,
    SHARE_SERVER_READ,
    SHARE_SERVICE_READ,
    SHARE_LARGE_ANSWER,
    SHARE_SECRET_READ,
    SHARE_UPDATE_CHECK,
    SHARE_SIGNING,
    SHARE_CLAIM,
    SHARE_FILE_WORK,
    SHARE_TEMPLATE_WAIT,
    SHARE_KIND_COUNT
};

#define SHARE_BYTES_PER_START (16u << 10)

/* The permission for one operation. The owner embeds it, sets the first five members,
 * and initializes the others with zeros. */
struct share_ticket {
    enum share_kind kind;
    size_t bytes; /* size of the request; a large one counts as several for the rate */
    void (*on_granted)(void *arg);
    void *arg;
    bool is_urgent; /* it waits before the other tickets of its namespace */
    struct namespace_share *share; /* NULL unless the ticket waits or is granted */
    struct nm_list item;
    bool is_waiting;
};

/* Returns true if the operation can start now. Otherwise the ticket waits behind the
 * earlier ones of its namespace, and the event loop calls on_granted() later. */
bool share_acquire(struct client *client, const char *namespace,
                   struct share_ticket *ticket);
/* Delays the next operations of a granted ticket's namespace and kind, in proportion to
 * the CPU time that this operation has taken on the event loop. */
void share_charge_cpu(struct share_ticket *ticket, int64_t used_ns);
/* For a kind without tickets: adds a pause for the namespace, and returns the part of its
 * pauses that exceeds the allowed burst. */
int64_t share_add_pause(struct client *client, const char *namespace,
                        enum share_kind kind, int64_t pause_ns);
/* Ends the operation or its wait. Ignores a ticket that was not acquired. All tickets
 * must be released before the client is freed. */
void share_release(struct share_ticket *ticket);
/* Releases a ticket whose operation cannot be interrupted. The operation keeps its place
 * in the share until share_end_abandoned() gets the result, which it frees. This can
 * happen after shares_done(). */
struct share_ticket *share_abandon(struct share_ticket *ticket);
void share_end_abandoned(void *abandoned);
void shares_done(struct client *client);

#endif
