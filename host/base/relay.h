/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the pipes and Unix sockets of tasks away from event loops.
 *
 * A task can block read(), write() and close() on them in spite of O_NONBLOCK: the ends
 * of a pipe share a lock, and a socket releases the descriptors that were sent to it.
 * A relay is a thread that makes these calls. The loop uses a private channel to it.
 *
 *     task -- task_fd -- relay -- own_fd -- loop */
#ifndef NM_BASE_RELAY_H
#define NM_BASE_RELAY_H

enum nm_relay_mode {
    NM_RELAY_CLOSE = 0, /* only closes task_fd; own_fd is -1 */
    NM_RELAY_FROM_TASK = 1,
    NM_RELAY_TO_TASK = 2,
    NM_RELAY_BOTH = 3, /* for sockets */
};

/* Starts a thread that copies bytes until each direction has ended, closes both
 * descriptors, and calls `ended` on that thread unless it is NULL. The caller must limit
 * the number of relays. After an error (-errno), it still owns the descriptors. */
int nm_relay_start(int task_fd, int own_fd, enum nm_relay_mode mode,
                   void (*ended)(void *arg), void *arg);

#endif
