/* SPDX-License-Identifier: Apache-2.0 */
/* With keys and tags, a job can watch one service many times, and a server would build
 * all answers at once after a change. Such a read therefore has three steps:
 *
 *   a blocking query for an empty page -> the namespace's turn -> the instances */
#include "client/template/service_read.h"

#include "client/state/share.h"

struct service_read {
    struct client *client;
    struct nm_service_registration_by_name_request *request; /* owns this struct */
    struct share_ticket ticket;
    struct rpc_pending *call;
    rpc_local_cb *done;
    void *arg;
};

void service_read_cancel(struct service_read *read)
{
    if (read->call)
        rpc_call_cancel(read->call);
    share_release(&read->ticket);
    nm_unref(read->request);
}

static void read_on_answer(const struct nm_error *error, void *answer, void *arg)
{
    struct service_read *read = arg;

    share_release(&read->ticket);
    read->done(error, answer, read->arg);
    nm_unref(read->request);
}

static void read_send(void *arg)
{
    struct service_read *read = arg;

    read->call = rpc_call(read->client->servers, RPC_service_get, read->request,
                          read_on_answer, read);
}

static void read_wait_for_turn(struct service_read *read)
{
    /* The request keeps its index, so that servers share equal answers among nodes. */
    read->request->opt.max_query_time.ns = 1;
    read->ticket = (struct share_ticket){ .kind = SHARE_SERVICE_READ,
                                          .on_granted = read_send,
                                          .arg = read };
    if (share_acquire(read->client, read->request->opt.namespace, &read->ticket))
        read_send(read);
}

static void read_on_change(const struct nm_error *error, void *answer, void *arg)
{
    struct service_read *read = arg;

    read->call = NULL;
    if (error)
        read_on_answer(error, answer, read);
    else
        read_wait_for_turn(read);
}

static void read_wait_for_change(struct service_read *read)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_service_registration_by_name_request *request =
        NM_COPY(arena, nm_service_registration_by_name_request, read->request);

    request->choose = "";
    request->opt.per_page = -1;
    read->call =
        rpc_call(read->client->servers, RPC_service_get, request, read_on_change, read);
}

struct service_read *
service_read_start(struct client *client,
                   const struct nm_service_registration_by_name_request *request,
                   rpc_local_cb *done, void *arg)
{
    struct nm_arena *arena = nm_arena_new();
    struct service_read *read = NM_GET(arena, struct service_read);

    *read = (struct service_read){ .client = client, .done = done, .arg = arg };
    read->request = NM_COPY(arena, nm_service_registration_by_name_request, request);
    if (request->accepts_difference && nm_empty(request->choose))
        read_send(read); /* All templates share this query. */
    else if (request->opt.min_query_index)
        read_wait_for_change(read);
    else
        read_wait_for_turn(read);
    return read;
}
