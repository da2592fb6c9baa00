/* SPDX-License-Identifier: Apache-2.0 */
/* Sends events of the node to the servers (Node.EmitEvents), for example that a driver
 * has failed. Events are collected while a call is in progress. They are lost if the call
 * fails. */
#include "client/node/node.h"

#define COLLECT_TIME NM_SECOND

struct node_events {
    /* events that have not been sent; own reference */
    struct nm_emit_node_events_request *unsent;
    struct rpc_pending *call;
    struct nm_timer timer;
};

void node_event_init(struct client *client)
{
    client->node.events = NM_GET(client->arena, struct node_events);
}

static void node_event_send(void *arg);

static void node_event_on_answer(const struct nm_error *error, void *resp, void *arg)
{
    struct client *client = arg;

    (void)resp;
    client->node.events->call = NULL;
    if (error)
        log_warn(CLIENT_LOG, "the servers did not accept events of the node", "reason",
                 error->what, NULL);
    if (client->node.events->unsent && !client->node.events->timer.armed)
        env_timer(client->env, &client->node.events->timer, COLLECT_TIME, node_event_send,
                  client);
}

static void node_event_send(void *arg)
{
    struct client *client = arg;
    struct nm_emit_node_events_request *rq = client->node.events->unsent;

    if (!rq || client->node.events->call || !client->node.registered)
        return;
    client->node.events->unsent = NULL;
    node_write(client, &rq->opt);
    rq->opt.auth_token = nm_arena_str(nm_arena_of(rq), rq->opt.auth_token);
    client->node.events->call =
        rpc_call(client->servers, RPC_node_emit_events, rq, node_event_on_answer, client);
    nm_unref(rq);
}

void node_event(struct client *client, const char *subsystem, const char *message,
                const char *key, const char *value)
{
    node_event_details(client, subsystem, message, &(nomad_map){ 1, &key, &value });
}

void node_event_details(struct client *client, const char *subsystem, const char *message,
                        const nomad_map *details)
{
    struct nm_emit_node_events_request *rq = client->node.events->unsent;
    struct nm_node_event *event;
    struct nm_arena *arena;

    if (client->node.stopped)
        return;
    if (!rq)
        rq = client->node.events->unsent = NM_MAKE(nm_emit_node_events_request);
    arena = nm_arena_of(rq);
    event = NM_NEW(arena, nm_node_event);
    event->message = nm_arena_str(arena, message);
    event->subsystem = subsystem;
    event->timestamp = nm_time_from_ns(env_now(client->env));
    for (uint32_t i = 0; i < details->n; i++)
        nm_map_set(arena, &event->details, nm_arena_str(arena, details->k[i]),
                   nm_arena_str(arena, details->v[i]));
    nm_list_push(arena, nm_dict_list_at(arena, &rq->node_events, client->node.id), event);
    if (!client->node.events->timer.armed && !client->node.events->call)
        env_timer(client->env, &client->node.events->timer, COLLECT_TIME, node_event_send,
                  client);
}

void node_event_flush(struct client *client)
{
    if (!client->node.events->timer.armed)
        node_event_send(client);
}

void node_event_stop(struct client *client)
{
    env_timer_cancel(client->env, &client->node.events->timer);
    if (client->node.events->call)
        rpc_call_cancel(nm_take(&client->node.events->call));
    nm_unref(nm_take(&client->node.events->unsent));
}

void client_report_plugin(struct client *client, const char *subsystem, const char *name,
                          const char *message)
{
    node_event(client, subsystem, message, "plugin", name);
}
