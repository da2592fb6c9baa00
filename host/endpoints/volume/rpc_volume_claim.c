/* SPDX-License-Identifier: Apache-2.0 */
/* Methods TaskGroupHostVolumeClaim.*: bindings of task groups with sticky volume requests
 * to host volumes. The scheduler creates them (host/sched/node/volumes.c). */
#include "endpoints/internal.h"

static void volume_claim_watch(struct endpoint_call *call, struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_VOLUME_CLAIMS);
}

static bool filter_matches(const char *wanted, const char *have)
{
    return nm_empty(wanted) || nm_streq(wanted, have);
}

static bool volume_claim_is_listed(struct endpoint_page *page, const void *row)
{
    const struct nm_volume_claim_list_request *in = page->call->req;
    const struct nm_task_group_host_volume_claim *claim = row;

    return endpoint_ns_is_listed(page->call, claim->namespace) &&
           filter_matches(in->job_id, claim->job_id) &&
           filter_matches(in->task_group, claim->task_group_name) &&
           filter_matches(in->volume_name, claim->volume_name) &&
           nm_has_prefix(claim->id, nm_s(page->call->options->prefix));
}

static void volume_claim_add_to_list(struct endpoint_page *page, const void *row)
{
    struct nm_volume_claim_list_response *response = page->call->resp;

    nm_list_push(page->call->arena, &response->claims, endpoint_keep(page->call, row));
}

static int volume_claim_run_list(struct endpoint_call *call, struct nm_error *error)
{
    struct nm_volume_claim_list_response *response = call->resp;
    struct endpoint_page page = {
        .call = call,
        .it =
            store_scan(endpoint_store(call), STORE_BY_VOLUME_CLAIMS, 0, NULL, NULL, NULL),
        .schema = &nm_task_group_host_volume_claim_schema,
        .keep = volume_claim_is_listed,
        .add = volume_claim_add_to_list,
    };

    response->claims = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    endpoint_set_index_from_one(call, STORE_VOLUME_CLAIMS);
    return endpoint_page_run(&page, error);
}

static void volume_claim_list(struct endpoint_call *call)
{
    struct nm_volume_claim_list_response *response = call->resp;

    endpoint_read(call, &response->meta, volume_claim_watch, volume_claim_run_list);
}

static void volume_claim_on_deleted(struct endpoint_call *call, uint64_t index,
                                    const struct fsm_result *res)
{
    struct nm_volume_claim_delete_response *response = call->resp;

    (void)res;
    response->meta.index = index;
    endpoint_reply(call);
}

static void volume_claim_delete(struct endpoint_call *call)
{
    const struct nm_volume_claim_delete_request *request = call->req;

    /* An entry that is not applied yet can give an unknown ID to another namespace. */
    if (!store_volume_claim(endpoint_store(call), request->claim_id)) {
        endpoint_fail_http(call, 0, "task group volume claim does not exist");
        return;
    }
    endpoint_propose(call, FSM_volume_claim_delete, call->req, volume_claim_on_deleted);
}

void rpc_volume_claim_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_volume_claim_list, volume_claim_list },
        { RPC_volume_claim_delete, volume_claim_delete },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
}
