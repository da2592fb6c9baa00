/* SPDX-License-Identifier: Apache-2.0 */
/* Saves allocations, and loads them in the next run of the agent. */
#include "client/allocation/allocation.h"
#include "client/fingerprint/fingerprint.h"
#include "client/fingerprint/warnings.h"
#include "client/ingress/ingress.h"
#include "client/network/network.h"
#include "client/services/services.h"
#include "client/state/record.h"
#include "client/task/log_sinks.h"
#include "client/task/task.h"
#include "client/volumes/volumes.h"

/* Members that the record and the runner have in common. */
#define PLAIN_MEMBERS(X)                                                                 \
    X(has_health)                                                                        \
    X(healthy)                                                                           \
    X(health_ns)                                                                         \
    X(health_since_ns)                                                                   \
    X(watched_ns)                                                                        \
    X(watched_since_ns)                                                                  \
    X(ending)                                                                            \
    X(holds_ports)                                                                       \
    X(lacks_forwarding)                                                                  \
    X(dead_ns)                                                                           \
    X(run_ns)                                                                            \
    X(delay_until_ns)                                                                    \
    X(stopped_as_lost)                                                                   \
    X(timed_out)                                                                         \
    X(has_own_disk)                                                                      \
    X(has_data)                                                                          \
    X(lacks_data)                                                                        \
    X(data_moved)
#define SAVE(member) saved->member = runner->member;
#define LOAD(member) runner->member = saved->member;

void alloc_write_state(struct alloc_runner *runner)
{
    _cleanup_unref_ struct nm_saved_alloc *saved = NM_MAKE(nm_saved_alloc);
    _cleanup_(nm_buf_done) struct nm_buf bytes = { 0 };
    _cleanup_(nm_buf_done) struct nm_buf dns = { 0 };
    _cleanup_free_ char *name = nm_asprintf("%s.alloc", runner->id);
    struct nm_alloc *alloc = NM_SHALLOW(nm_arena_of(saved), nm_alloc, runner->alloc);

    /* If a restore undoes the purge, the next run of the agent must report this stop. */
    if (runner->forgotten && !alloc_is_stopped_by_servers(runner))
        alloc->desired_status = nm_state_text(NM_DESIRED_STOP);
    nm_msgpack_encode(&nm_alloc_schema, alloc, &bytes);
    saved->alloc = (nm_bytes){ (uint32_t)bytes.n, bytes.p };
    saved->prepared = runner->phase >= ALLOC_RUNNING;
    saved->description = nm_s(runner->description_owned);
    PLAIN_MEMBERS(SAVE)
    alloc_identity_save(runner, saved);
    alloc_checks_save(runner, saved);
    alloc_volumes_save(runner, saved);
    if (runner->network) {
        saved->address = nm_s(runner->network->address);
        saved->address_ipv6 = nm_s(runner->network->address_ipv6);
    }
    if (runner->network && runner->network->dns) {
        nm_json_encode(&nm_dns_config_schema, runner->network->dns, NM_JSON_FULL, &dns);
        saved->dns = nm_buf_cstr(&dns);
    }
    record_write(runner->client->db, name, RECORD_MSGPACK, &nm_saved_alloc_schema, saved);
}

static struct nm_alloc *alloc_decode_saved(nm_bytes bytes)
{
    struct nm_alloc *alloc = NM_MAKE(nm_alloc);
    struct nm_error error = { 0 };

    if (bytes.n &&
        nm_msgpack_decode_stored(&nm_alloc_schema, alloc, bytes.p, bytes.n,
                                 nm_arena_of(alloc), &error) == 0 &&
        alloc->job && nm_is_uuid(alloc->id))
        return alloc;
    nm_unref(alloc);
    return NULL;
}

/* Moves each task to the index of its record. Earlier builds have saved the group in the
 * order of the last update. */
static void alloc_restore_task_order(struct client *client, struct nm_alloc *alloc)
{
    const struct nm_task_group *group = task_env_group(alloc);

    for (uint32_t i = 0; group && group->tasks.n > 1 && i < group->tasks.n; i++) {
        _cleanup_free_ char *name = nm_asprintf("%s.%u.task", alloc->id, i);
        _cleanup_unref_ struct nm_saved_task *saved =
            record_read(client->db, name, RECORD_MSGPACK, &nm_saved_task_schema);

        for (uint32_t k = 0; saved && k < group->tasks.n; k++) {
            struct nm_task *block = group->tasks.v[k];

            if (!nm_streq(block->name, saved->name))
                continue;
            group->tasks.v[k] = group->tasks.v[i];
            group->tasks.v[i] = block;
            break;
        }
    }
}

static void alloc_restore_file(const char *name, void *arg)
{
    struct client *client = arg;
    _cleanup_unref_ struct nm_saved_alloc *saved =
        record_read(client->db, name, RECORD_MSGPACK, &nm_saved_alloc_schema);
    struct nm_alloc *alloc;
    struct alloc_runner *runner;

    if (!saved)
        return;
    alloc = alloc_decode_saved(saved->alloc);
    if (alloc)
        alloc_restore_task_order(client, alloc);
    runner = alloc ? alloc_runner_new(client, alloc, true) : NULL;
    nm_unref(alloc);
    if (!runner) {
        log_error(CLIENT_LOG, "a saved allocation cannot be read", "file", name, NULL);
        return;
    }
    PLAIN_MEMBERS(LOAD)
    if (*saved->description)
        runner->description_owned = nm_strdup(saved->description);
    alloc_identity_load(runner, saved);
    alloc_checks_load(runner, saved);
    alloc_volumes_load(runner, saved);
    alloc_network_add_address(runner, saved->address);
    alloc_network_add_address(runner, saved->address_ipv6);
    alloc_network_set_dns(runner, saved->dns);
    if (saved->prepared) {
        alloc_fault_load(runner);
        for (size_t i = 0; i < runner->tasks_n; i++)
            acme_hosts_load(runner->tasks[i]);
        alloc_runner_restore(runner);
    } else if (runner->has_health && !runner->healthy) {
        /* A failed update does not repeat the checks that have reported its cause. */
        for (size_t i = 0; i < runner->tasks_n; i++)
            task_runner_restore_events(runner->tasks[i]);
    }
}

/* Deletes a task's state file if its allocation no longer exists. Such a file remains if
 * the agent was killed during a removal. */
static void alloc_remove_orphan_file(const char *name, void *arg)
{
    struct client *client = arg;
    char id[NM_UUID_LEN + 1];

    snprintf(id, sizeof id, "%s", name);
    if (!nm_map_get(client->allocs, id))
        statedb_put(client->db, name, NULL, 0);
}

void client_restore(struct client *client)
{
    nm_unref(client->node.desc);
    client->node.desc = fingerprint_node(client);
    fingerprint_warn_of_settings(client, client->node.desc);
    log_places_load(client);
    retained_ports_load(client);
    statedb_list(client->db, ".alloc", alloc_restore_file, client);
    client_networks_remove_orphans(client);
    retained_ports_resume(client);
    node_ports_restore(client);
    /* Start allocations without a started task last, because they look up their
     * predecessors and the holders of their ports, which must be loaded by then. */
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);)
        if (((struct alloc_runner *)iter.val)->phase == ALLOC_NEW)
            alloc_runner_start(iter.val);
    log_places_forget(client);
    statedb_list(client->db, ".task", alloc_remove_orphan_file, client);
    statedb_list(client->db, ".source", alloc_remove_orphan_file, client);
    statedb_list(client->db, ".hosts", alloc_remove_orphan_file, client);
    statedb_list(client->db, ".fault", alloc_remove_orphan_file, client);
    statedb_list(client->db, ".service", alloc_remove_orphan_file, client);
}
