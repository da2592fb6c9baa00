/* SPDX-License-Identifier: Apache-2.0 */
/* Registers the RPC methods (mode CLIENT) and streams that a node serves. The server, or
 * the HTTP part of this agent, has already authorized the caller. */
#include "client/serve/serve.h"
#include "client/volumes/volumes.h"

static const struct {
    enum rpc_method_id id;
    rpc_handler *fn;
} calls[] = {
    { RPC_fs_list, serve_fs_list },
    { RPC_fs_stat, serve_fs_stat },
    { RPC_allocations_stats, serve_alloc_stats },
    { RPC_allocations_usage, serve_alloc_stats },
    { RPC_allocations_checks, serve_alloc_checks },
    { RPC_allocations_signal, serve_alloc_signal },
    { RPC_allocations_restart, serve_alloc_restart },
    { RPC_allocations_set_pause_state, serve_alloc_set_pause_state },
    { RPC_allocations_get_pause_state, serve_alloc_get_pause_state },
    { RPC_allocations_validate, serve_alloc_validate },
    { RPC_allocations_gc, serve_alloc_gc },
    { RPC_allocations_gc_all, serve_alloc_gc_all },
    { RPC_client_stats, serve_client_stats },
    { RPC_client_host_volume_create, serve_host_volume_create },
    { RPC_client_host_volume_register, serve_host_volume_register },
    { RPC_client_host_volume_delete, serve_host_volume_delete },
    { RPC_client_csi_controller_validate_volume, serve_csi_validate },
    { RPC_client_csi_controller_create_volume, serve_csi_create },
    { RPC_client_csi_controller_delete_volume, serve_csi_delete },
    { RPC_client_csi_controller_expand_volume, serve_csi_expand },
    { RPC_client_csi_controller_attach_volume, serve_csi_attach },
    { RPC_client_csi_controller_detach_volume, serve_csi_detach },
    { RPC_client_csi_controller_list_volumes, serve_csi_list },
    { RPC_client_csi_controller_create_snapshot, serve_csi_snapshot },
    { RPC_client_csi_controller_delete_snapshot, serve_csi_snapshot_delete },
    { RPC_client_csi_controller_list_snapshots, serve_csi_snapshot_list },
    { RPC_client_csi_node_detach_volume, serve_csi_node_detach },
    { RPC_client_csi_node_expand_volume, serve_csi_node_expand },
    { RPC_node_meta_apply, serve_meta_apply },
    { RPC_node_meta_read, serve_meta_read },
    { RPC_node_identity_get, serve_identity_get },
    { RPC_node_identity_renew, serve_identity_renew },
};
static const struct {
    enum rpc_method_id id;
    rpc_stream_handler *fn;
} streams[] = {
    { RPC_fs_stream, serve_fs_stream },
    { RPC_fs_logs, serve_fs_logs },
    { RPC_allocations_exec, serve_exec },
};

void client_serve(struct client *client)
{
    nm_list_init(&client->validations);
    nm_list_init(&client->fs_queries);
    for (size_t i = 0; i < NM_COUNT(calls); i++)
        rpc_handle(client->o.serve, calls[i].id, calls[i].fn, client);
    for (size_t i = 0; i < NM_COUNT(streams); i++)
        rpc_handle_stream(client->o.serve, streams[i].id, streams[i].fn, client);
}

void client_unserve(struct client *client)
{
    serve_validations_stop(client);
    serve_fs_stop(client);
    for (size_t i = 0; i < NM_COUNT(calls); i++)
        rpc_handle(client->o.serve, calls[i].id, NULL, NULL);
    for (size_t i = 0; i < NM_COUNT(streams); i++)
        rpc_handle_stream(client->o.serve, streams[i].id, NULL, NULL);
}

struct alloc_runner *serve_alloc(struct client *client, const char *id,
                                 struct nm_error *error)
{
    struct alloc_runner *alloc = client_alloc(client, id);

    if (!alloc)
        nm_fail_http(error, 404, "Unknown allocation \"%s\"", id);
    return alloc;
}
