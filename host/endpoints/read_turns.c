/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the time that reads take in one loop iteration, and shares it between callers.
 *
 * One read can take long, because its cost depends on the state. A caller can send many
 * at once, and one write can wake many blocking queries. Without a common limit, they
 * would delay the messages of Raft until the leader is lost. */
#include "endpoints/internal.h"

#define TURN_NS (10 * NM_MILLISECOND)
/* After a longer read, its caller waits for the same time. */
#define LONG_READ_NS (2 * TURN_NS)
#define PAUSE_MAX_NS NM_SECOND

/* The waiting reads of one token, one node, or the workloads of one namespace. */
struct read_queue {
    struct read_turns *turns;
    struct nm_list link;   /* in read_turns.order, except during the pause */
    struct nm_list calls;  /* linked by `paused`; a call that ends removes itself */
    struct nm_timer pause; /* armed after a long read */
    char key[];
};

struct read_turns {
    struct nm_env *env;
    struct nm_map *queues; /* by key */
    struct nm_list order;  /* the queue that is served next comes first */
    struct nm_timer next_turn;
    int64_t used_ns;
};

static void read_turns_on_turn(void *arg);

static const char *caller_get_key(const struct endpoint_who *caller)
{
    if (caller->alloc)
        return caller->alloc->namespace;
    if (caller->node)
        return caller->node->id;
    return caller->token ? nm_s(caller->token->accessor_id) : "";
}

static void read_turns_schedule(struct read_turns *turns)
{
    if (!turns->next_turn.armed && !nm_list_empty(&turns->order))
        env_timer(turns->env, &turns->next_turn, 0, read_turns_on_turn, turns);
}

/* Puts the queue at the end of the order. */
static void read_queue_enter(void *arg)
{
    struct read_queue *queue = arg;

    nm_list_add(&queue->turns->order, &queue->link);
    read_turns_schedule(queue->turns);
}

static struct read_queue *read_queue_get(struct read_turns *turns, const char *key)
{
    struct read_queue *queue = nm_map_get(turns->queues, key);

    if (queue)
        return queue;
    queue = nm_alloc(sizeof *queue + strlen(key) + 1);
    queue->turns = turns;
    memcpy(queue->key, key, strlen(key) + 1);
    nm_list_init(&queue->calls);
    nm_map_put(turns->queues, queue->key, queue);
    read_queue_enter(queue);
    return queue;
}

static void read_queue_free(struct read_queue *queue)
{
    while (!nm_list_empty(&queue->calls))
        nm_list_del(queue->calls.next);
    env_timer_cancel(queue->turns->env, &queue->pause);
    nm_list_del(&queue->link);
    free(queue);
}

static void read_turns_charge(struct read_turns *turns, void (*run)(void *arg),
                              struct endpoint_call *call)
{
    _cleanup_free_ char *key = nm_strdup(caller_get_key(&call->caller));
    int64_t began_ns = env_mono(turns->env), elapsed_ns;
    struct read_queue *queue;

    run(call); /* This can free the call. */
    elapsed_ns = env_mono(turns->env) - began_ns;
    turns->used_ns += elapsed_ns;
    if (elapsed_ns <= LONG_READ_NS)
        return;
    queue = read_queue_get(turns, key);
    nm_list_del(&queue->link);
    env_timer(turns->env, &queue->pause, NM_MIN(elapsed_ns, PAUSE_MAX_NS),
              read_queue_enter, queue);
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
            nm_map_del(turns->queues, queue->key);
            read_queue_free(queue);
            continue;
        }
        call = NM_CONTAINER(queue->calls.next, struct endpoint_call, paused);
        nm_list_del(&call->paused);
        nm_list_del(&queue->link);
        nm_list_add(&turns->order, &queue->link);
        read_turns_charge(turns, call->retry, call);
    }
    read_turns_schedule(turns);
}

void read_turns_run(struct endpoint_call *call, void (*run)(void *arg))
{
    struct read_turns *turns = endpoint_methods(call->server)->read_turns;
    const char *key = caller_get_key(&call->caller);

    nm_list_del(&call->paused);
    if (turns->used_ns < TURN_NS && nm_list_empty(&turns->order) &&
        !nm_map_get(turns->queues, key)) {
        read_turns_charge(turns, run, call);
        return;
    }
    call->retry = run;
    call->waiting = true; /* a disconnect of the caller ends the call */
    nm_list_add(&read_queue_get(turns, key)->calls, &call->paused);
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
    for (struct nm_map_iter iter = { 0 }; nm_map_next(turns->queues, &iter);)
        read_queue_free(iter.val);
    env_timer_cancel(turns->env, &turns->next_turn);
    nm_map_free(turns->queues);
    free(turns);
}
