/* SPDX-License-Identifier: Apache-2.0 */
/* Reports the end of purged allocations, for which allocations on other nodes can wait.
 * The servers list their IDs until they have the report, so the client stores nothing. An
 * allocation that the client does not have counts as ended.
 *
 * The ID of the node stands for its restore marker (server/order/tombstones.c). */
#include "base/text/strings.h"
#include "client/allocation/allocation.h"
#include "client/node/node.h"
#include "client/volumes/volumes.h"
#include "jobspec/jobspec.h"

#define RETRY_NS (5 * NM_SECOND)

struct purged_report {
    struct nm_map *ids; /* purged allocations whose end the servers wait for */
    struct rpc_pending *call;
    struct nm_timer timer;
    bool adds_tombstones; /* the call replaces the restore marker */
};

static void purged_report_on_retry(void *arg)
{
    watch_restart(arg); /* The new list contains the unreported IDs again. */
}

static void purged_report_on_answer(const struct nm_error *error, void *response,
                                    void *arg)
{
    struct client *client = arg;

    (void)response;
    client->purged_report->call = NULL;
    if (!error) {
        if (client->purged_report->adds_tombstones)
            watch_restart(client); /* New tombstones do not wake the list. */
        purged_report_schedule(client);
        return;
    }
    log_warn(CLIENT_LOG, "cannot report purged allocations", "reason", error->what, NULL);
    env_timer(client->env, &client->purged_report->timer, RETRY_NS,
              purged_report_on_retry, client);
}

/* Lists what a restore can have removed: the allocations that still run although the
 * servers do not know them, and the claims of volumes. */
static void purged_report_add_forgotten(struct client *client,
                                        struct nm_alloc_update_request *request)
{
    struct nm_arena *arena = nm_arena_of(request);

    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        const struct alloc_runner *alloc = iter.val;
        struct nm_alloc_tombstone tombstone = {
            .id = alloc->id,
            .namespace = alloc->alloc->namespace,
            .job_id = alloc->alloc->job_id,
            .parent_id = alloc->alloc->job->parent_id,
            .task_group = alloc->alloc->task_group,
            .name = alloc->alloc->name,
            .client_stop_ns = jobspec_group_client_stop_ns(alloc->tg),
            .expire_time = jobspec_group_stop_ns(alloc->tg),
        };

        if (alloc->forgotten && alloc->phase < ALLOC_DEAD)
            nm_list_push(arena, &request->forgotten,
                         NM_COPY(arena, nm_alloc_tombstone, &tombstone));
        alloc_volumes_list_claims(alloc, arena, &request->claims);
    }
}

static void purged_report_send(void *arg)
{
    _cleanup_unref_ struct nm_alloc_update_request *request =
        NM_MAKE(nm_alloc_update_request);
    struct nm_arena *arena = nm_arena_of(request);
    struct client *client = arg;
    struct purged_report *report = client->purged_report;

    for (struct nm_map_iter iter = { 0 }; nm_map_next(report->ids, &iter);) {
        const struct alloc_runner *alloc = client_alloc(client, iter.key);

        if (alloc && alloc->phase < ALLOC_DEAD)
            continue;
        nm_strings_push(arena, &request->tombstones, nm_arena_str(arena, iter.key));
        nm_map_del(report->ids, iter.key);
    }
    if (!request->tombstones.n)
        return;
    report->adds_tombstones = nm_strings_has(&request->tombstones, client->node.id);
    if (report->adds_tombstones)
        purged_report_add_forgotten(client, request);
    node_write(client, &request->opt);
    request->opt.auth_token = nm_arena_str(arena, request->opt.auth_token);
    report->call = rpc_call(client->servers, RPC_node_update_alloc, request,
                            purged_report_on_answer, client);
}

void purged_report_schedule(struct client *client)
{
    struct purged_report *report = client->purged_report;

    if (report && nm_map_count(report->ids) && !report->call && !report->timer.armed)
        env_timer(client->env, &report->timer, 0, purged_report_send, client);
}

void purged_report_set_ids(struct client *client, const nomad_strings *ids)
{
    struct purged_report *report = client->purged_report;

    if (!report)
        report = client->purged_report = nm_alloc(sizeof *report);
    nm_map_free(report->ids);
    report->ids = nm_map_new();
    for (uint32_t i = 0; i < ids->n; i++)
        nm_map_put(report->ids, ids->v[i], report);
    purged_report_schedule(client);
}

void purged_report_stop(struct client *client)
{
    struct purged_report *report = nm_take(&client->purged_report);

    if (!report)
        return;
    env_timer_cancel(client->env, &report->timer);
    if (report->call)
        rpc_call_cancel(nm_take(&report->call));
    nm_map_free(report->ids);
    free(report);
}
