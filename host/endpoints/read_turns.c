/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the time that reads take in one loop iteration, and shares it between callers.
 *
 * One read can take long, because its cost depends on the state. A caller can send many
 * at once, and one write can wake many blocking queries. Without a common limit, they
 * would delay the messages of Raft until the leader is lost. */
#include "endpoints/internal.h"

#define TURN_NS (10 * NM_MILLISECOND)

/* The waiting reads of one token, one node, or the workloads of one namespace. */
struct read_queue {
    struct nm_list link;  /* in read_turns.order */
    struct nm_list calls; /* linked by `paused`; a call that ends removes itself */
    char key[];
};

struct read_turns {
    struct nm_env *env;
    struct nm_map *queues;     /* by key */
    struct nm_list order;      /* the queue that is served next comes first */
    struct nm_timer next_turn; /* armed while reads must wait */
    int64_t used_ns;
};

static const char *caller_get_key(const struct endpoint_who *caller)
{
    if (caller->alloc)
        return caller->alloc->namespace;
    if (caller->node)
        return caller->node->id;
    return caller->token ? nm_s(caller->token->accessor_id) : "";
}

static void read_queue_free(struct read_turns *turns, struct read_queue *queue)
{
    nm_map_del(turns->queues, queue->key);
    nm_list_del(&queue->link);
    free(queue);
}

static void read_turns_charge(struct read_turns *turns, void (*run)(void *arg),
                              struct endpoint_call *call)
{
    int64_t began_ns = env_mono(turns->env);

    run(call);
    turns->used_ns += env_mono(turns->env) - began_ns;
}

static void read_turns_on_turn(void *arg)
{
    struct read_turns *turns = arg;

    turns->used_ns = 0;
    while (turns->used_ns < TURN_NS && !nm_list_empty(&turns->order)) {
        struct read_queue *queue =
            NM_CONTAINER(turns->order.next, struct read_queue, link);
        struct endpoint_call *call;

        if (nm_list_empty(&queue->calls)) {
            read_queue_free(turns, queue);
            continue;
        }
        call = NM_CONTAINER(queue->calls.next, struct endpoint_call, paused);
        nm_list_del(&call->paused);
        nm_list_del(&queue->link);
        if (nm_list_empty(&queue->calls))
            read_queue_free(turns, queue);
        else
            nm_list_add(&turns->order, &queue->link);
        read_turns_charge(turns, call->retry, call);
    }
    /* A write needs several iterations, so a pause follows a read that was too long. */
    if (!nm_list_empty(&turns->order))
        env_timer(turns->env, &turns->next_turn,
                  turns->used_ns > 2 * TURN_NS ? NM_MIN(turns->used_ns, NM_SECOND) : 0,
                  read_turns_on_turn, turns);
}

void read_turns_run(struct endpoint_call *call, void (*run)(void *arg))
{
    struct read_turns *turns = endpoint_methods(call->server)->read_turns;
    const char *key = caller_get_key(&call->caller);
    struct read_queue *queue;

    nm_list_del(&call->paused);
    if (turns->used_ns < TURN_NS && nm_list_empty(&turns->order)) {
        read_turns_charge(turns, run, call);
        return;
    }
    queue = nm_map_get(turns->queues, key);
    if (!queue) {
        queue = nm_alloc(sizeof *queue + strlen(key) + 1);
        memcpy(queue->key, key, strlen(key) + 1);
        nm_list_init(&queue->calls);
        nm_list_add(&turns->order, &queue->link);
        nm_map_put(turns->queues, queue->key, queue);
    }
    call->retry = run;
    call->waiting = true; /* a disconnect of the caller ends the call */
    nm_list_add(&queue->calls, &call->paused);
    if (!turns->next_turn.armed)
        env_timer(turns->env, &turns->next_turn, 0, read_turns_on_turn, turns);
}

struct read_turns *read_turns_new(struct nm_env *env)
{
    struct read_turns *turns = nm_alloc(sizeof *turns);

    turns->env = env;
    turns->queues = nm_map_new();
    nm_list_init(&turns->order);
    return turns;
}

void read_turns_free(struct read_turns *turns)
{
    NM_LIST_EACH_SAFE (item, &turns->order) {
        struct read_queue *queue = NM_CONTAINER(item, struct read_queue, link);

        while (!nm_list_empty(&queue->calls))
            nm_list_del(queue->calls.next);
        read_queue_free(turns, queue);
    }
    env_timer_cancel(turns->env, &turns->next_turn);
    nm_map_free(turns->queues);
    free(turns);
}
