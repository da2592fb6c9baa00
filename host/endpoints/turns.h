/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the time that one kind of work takes in a loop iteration, and shares this time
 * between callers. Without a limit, the work would delay the messages of Raft until the
 * leader is lost. All functions run on the event loop. */
#ifndef NM_ENDPOINTS_TURNS_H
#define NM_ENDPOINTS_TURNS_H

#include "endpoints/internal.h"

struct turns_options {
    int64_t turn_ns; /* in each loop iteration; the last item can exceed it */
    /* After an item of more than two turns, its caller waits for the same time. */
    bool pauses_after_long_items;
    /* Does the work of an item, which is then in no list. It can free the item, or add it
     * again. */
    void (*run)(struct nm_list *item);
};

struct turns *turns_new(struct nm_env *env, const struct turns_options *options);
void turns_free(struct turns *turns);
/* Lets an item wait for the turn of its caller. nm_list_del() withdraws it. */
void turns_add(struct turns *turns, const struct endpoint_who *caller,
               const struct rpc_peer *peer, struct nm_list *item);
/* Like turns_add(), but runs the item at once if time is left and no other one waits. */
void turns_run_or_add(struct turns *turns, const struct endpoint_who *caller,
                      const struct rpc_peer *peer, struct nm_list *item);
/* Begins the next turn now, and not in the next loop iteration. */
void turns_serve(struct turns *turns);
/* Ends the present turn after the item that runs. */
void turns_yield(struct turns *turns);

#endif
