/* SPDX-License-Identifier: Apache-2.0 */
/* Implements deficit round robin (Shreedhar and Varghese, 1996). The cost of an item is
 * known only afterwards, so a caller pays for it in the following rounds. Each caller
 * gets the same time, however many items it has, and whatever they cost. */
#include "endpoints/turns.h"

#define QUANTUM_NS NM_MILLISECOND /* of each caller in a round */
#define DEBT_MAX_NS NM_SECOND
#define KEY_SIZE 160 /* A namespace has at most 128 bytes. */

/* The waiting items of one caller. */
struct turn_queue {
    struct turns *turns;
    struct nm_list link; /* in turns.order, except during the pause */
    struct nm_list items;
    struct nm_timer pause;
    int64_t debt_ns;
    char key[];
};

struct turns {
    struct nm_env *env;
    struct turns_options options;
    struct nm_map *queues; /* by key */
    struct nm_list order;  /* the queue that is served next comes first */
    struct nm_timer next_turn;
    int64_t used_ns;
};

/* A caller is a token, a node, the workloads of a namespace, or else an address. */
static void caller_format_key(const struct endpoint_who *caller,
                              const struct rpc_peer *peer, char ret[static KEY_SIZE])
{
    const char *origin = nm_s(peer->origin), *port = strrchr(origin, ':');

    if (caller->alloc)
        snprintf(ret, KEY_SIZE, "namespace %s", caller->alloc->namespace);
    else if (caller->node)
        snprintf(ret, KEY_SIZE, "node %s", caller->node->id);
    else if (caller->token)
        snprintf(ret, KEY_SIZE, "token %s", nm_s(caller->token->accessor_id));
    else
        snprintf(ret, KEY_SIZE, "address %.*s", port ? (int)(port - origin) : KEY_SIZE,
                 origin);
}

static void turns_on_timer(void *arg)
{
    turns_serve(arg);
}

static void turns_schedule(struct turns *turns)
{
    if (!turns->next_turn.armed && !nm_list_empty(&turns->order))
        env_timer(turns->env, &turns->next_turn, 0, turns_on_timer, turns);
}

/* Puts the queue at the end of the order. */
static void queue_enter(void *arg)
{
    struct turn_queue *queue = arg;

    nm_list_del(&queue->link);
    nm_list_add(&queue->turns->order, &queue->link);
    turns_schedule(queue->turns);
}

static struct turn_queue *queue_get(struct turns *turns, const char *key)
{
    struct turn_queue *queue = nm_map_get(turns->queues, key);

    if (queue)
        return queue;
    queue = nm_alloc(sizeof *queue + strlen(key) + 1);
    queue->turns = turns;
    memcpy(queue->key, key, strlen(key) + 1);
    nm_list_init(&queue->items);
    nm_map_put(turns->queues, queue->key, queue);
    queue_enter(queue);
    return queue;
}

static void queue_free(struct turn_queue *queue)
{
    while (!nm_list_empty(&queue->items))
        nm_list_del(queue->items.next);
    env_timer_cancel(queue->turns->env, &queue->pause);
    nm_list_del(&queue->link);
    free(queue);
}

/* Runs an item, and returns the time that it has taken. */
static int64_t turns_run_item(struct turns *turns, const char *key, struct nm_list *item)
{
    int64_t began_ns = env_mono(turns->env), elapsed_ns;
    struct turn_queue *queue;

    nm_list_del(item);
    turns->options.run(item);
    elapsed_ns = NM_MIN(env_mono(turns->env) - began_ns, DEBT_MAX_NS);
    turns->used_ns += elapsed_ns;
    if (turns->options.pauses_after_long_items &&
        elapsed_ns > 2 * turns->options.turn_ns) {
        queue = queue_get(turns, key);
        nm_list_del(&queue->link);
        env_timer(turns->env, &queue->pause, elapsed_ns, queue_enter, queue);
    }
    return elapsed_ns;
}

void turns_serve(struct turns *turns)
{
    turns->used_ns = 0;
    while (turns->used_ns < turns->options.turn_ns && !nm_list_empty(&turns->order)) {
        struct turn_queue *queue =
            NM_CONTAINER(turns->order.next, struct turn_queue, link);

        if (queue->debt_ns >= QUANTUM_NS) {
            queue->debt_ns -= QUANTUM_NS;
            queue_enter(queue);
        } else if (nm_list_empty(&queue->items)) {
            nm_map_del(turns->queues, queue->key);
            queue_free(queue);
        } else {
            queue->debt_ns += turns_run_item(turns, queue->key, queue->items.next);
        }
    }
    env_timer_cancel(turns->env, &turns->next_turn);
    turns_schedule(turns);
}

void turns_yield(struct turns *turns)
{
    turns->used_ns = turns->options.turn_ns;
}

void turns_add(struct turns *turns, const struct endpoint_who *caller,
               const struct rpc_peer *peer, struct nm_list *item)
{
    char key[KEY_SIZE];

    caller_format_key(caller, peer, key);
    nm_list_del(item);
    nm_list_add(&queue_get(turns, key)->items, item);
}

void turns_run_or_add(struct turns *turns, const struct endpoint_who *caller,
                      const struct rpc_peer *peer, struct nm_list *item)
{
    char key[KEY_SIZE];

    caller_format_key(caller, peer, key);
    if (turns->used_ns < turns->options.turn_ns && nm_list_empty(&turns->order) &&
        !nm_map_get(turns->queues, key))
        (void)turns_run_item(turns, key, item);
    else
        turns_add(turns, caller, peer, item);
}

struct turns *turns_new(struct nm_env *env, const struct turns_options *options)
{
    struct turns *turns = nm_alloc(sizeof *turns);

    turns->env = env;
    turns->options = *options;
    turns->queues = nm_map_new();
    nm_list_init(&turns->order);
    return turns;
}

void turns_free(struct turns *turns)
{
    for (struct nm_map_iter iter = { 0 }; nm_map_next(turns->queues, &iter);)
        queue_free(iter.val);
    env_timer_cancel(turns->env, &turns->next_turn);
    nm_map_free(turns->queues);
    free(turns);
}
