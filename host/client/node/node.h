/* SPDX-License-Identifier: Apache-2.0 */
/* Registers the node, sends its heartbeats and events, and tracks its drivers and
 * devices. */
#ifndef CLIENT_NODE_H
#define CLIENT_NODE_H

#include "client/state/state.h"

/* What the node needs from the layers above it, and what it reports to them. */
struct node_callbacks {
    /* Returns a new description of the machine. */
    struct nm_node *(*describe)(struct client *client);
    void (*described)(struct client *client); /* node.desc was replaced */
    /* Returns true while the first registration should wait. */
    bool (*is_incomplete)(const struct client *client);
    /* The plugins have answered, or the wait for them has ended. */
    void (*started)(struct client *client);
    void (*driver_started)(struct client *client, const struct driver_seen *driver);
    void (*registered)(struct client *client);
    /* The servers may have considered the node down before this answer. */
    void (*returned)(struct client *client);
    /* An answer has listed the root keys that exist. */
    void (*keys_listed)(struct client *client, const nomad_strings *key_ids);
    /* The servers have restored a snapshot. */
    void (*servers_restored)(struct client *client);
    /* All servers have a new protocol version. */
    void (*servers_upgraded)(struct client *client);
};

/* The probes. Each is defined by the layer that it describes. */
#define P(name, fn, what) void fn(struct client *c, struct nm_node *n);
#include "client/fingerprint/fingerprint.tbl.h"
#undef P

/* ---- attributes.c ------------------------------------------------------------------ */
/* Reads at most cap-1 bytes of a file, without the last newline. Returns 0 or -errno. */
int fp_read(const char *path, char *buf, size_t cap);
/* Returns true unless the client's options disable this probe. */
bool fp_is_enabled(const struct client *client, const char *name);
void fp_attr(struct nm_node *node, const char *key, const char *value);
void fp_attrf(struct nm_node *node, const char *key, const char *fmt, ...)
    NM_PRINTF(3, 4);
/* Searches the folders in PATH for a program. Returns its path, or NULL. */
const char *program_find(struct nm_arena *arena, const char *name);

/* ---- devices.c --------------------------------------------------------------------- */
/* Replaces the devices of a plugin. `groups` is NULL if the plugin cannot list them, and
 * `reason` is the reason. */
void devices_update(struct client *client, struct plugin *plugin, const nm_list *groups,
                    const char *reason);
void devices_done(struct client *client);
/* Returns the plugin that owns these devices, or NULL. */
struct plugin *devices_plugin(const struct client *client,
                              const struct nm_allocated_device_resource *device);
/* Measures all devices unless the last measurement is recent, then calls fn(arg). */
void devices_measure(struct client *client, void (*fn)(void *arg), void *arg);
/* Adds the last measurements (struct nm_device_group_stats, in arena `arena`) to `to`:
 * those of the units in `of` (struct nm_allocated_device_resource), or of all devices if
 * `of` is NULL. */
void devices_stats(const struct client *client, struct nm_arena *arena, const nm_list *of,
                   nm_list *to);

/* ---- history.c --------------------------------------------------------------------- */
/* Starts to reject servers that lack the history of the allocations. */
void history_start(struct client *client);
void history_stop(struct client *client);
/* Saves the position of the servers' state, because tasks now depend on this state. */
void history_update(struct client *client);
/* Checks the accepted servers again. Later calls wait for the result. */
void history_repeat_check(struct client *client);
/* Returns 0 if the node can register as a new node after its identity was denied. */
int history_check_new_identity(struct client *client, struct nm_error *reterr);

/* ---- node.c ------------------------------------------------------------------------ */
int node_init(struct client *client, const struct node_callbacks *callbacks,
              struct nm_error *reterr);
/* Starts a timer that calls node_start() if the plugins do not all answer in time.
 * node_start() registers the node. */
void node_await_plugins(struct client *client);
void node_start(struct client *client);
void node_stop(struct client *client);
void node_done(struct client *client);
/* Returns whether a registration or a heartbeat is in progress. */
bool node_awaits_answer(const struct client *client);
/* Sends a heartbeat before it is due. Returns false, and sends nothing, if the node is
 * not registered, awaits an answer, or waits to repeat a failed call. */
bool node_try_heartbeat(struct client *client);
void node_renew_identity(struct client *client);
/* Call when the servers no longer know this node: it registers again and reports "ready"
 * at once. */
void node_forget_registration(struct client *client);
void node_save(struct client *client); /* Saves identity and dynamic metadata. */
/* Registers the node again soon, because the machine or a driver has changed. */
void node_schedule_register(struct client *client);
void node_update_driver(struct client *client, struct plugin *plugin,
                        const nomad_map *attrs, int health, const char *description);
/* Returns whether the client's options driver.allowlist and driver.denylist let tasks run
 * with this driver. */
bool node_allows_driver(const struct client *client, const char *name);
const char *
node_token(const struct client *client); /* the AuthToken of the node's calls */
/* Set the region and the node's token in the options of an RPC. */
void node_query(const struct client *client, struct nm_query_options *options);
void node_write(const struct client *client, struct nm_write_options *options);

/* ---- node_event.c ------------------------------------------------------------------ */
/* Sends an event of the node to the servers. `key` and `value` are one detail. */
void node_event(struct client *client, const char *subsystem, const char *message,
                const char *key, const char *value);
void node_event_details(struct client *client, const char *subsystem, const char *message,
                        const nomad_map *details);
/* Sends events that waited for the registration. */
void node_event_flush(struct client *client);
void node_event_init(struct client *client);
void node_event_stop(struct client *client);

/* ---- servers.c --------------------------------------------------------------------- */
/* Reads the list of servers that the last run saved. servers_update() replaces it with
 * the servers in an answer. */
void servers_init(struct client *client);
void servers_update(struct client *client,
                    const struct nm_node_update_response *response);

/* ---- leader_calls.c ---------------------------------------------------------------- */
void leader_calls_init(struct client *client);
/* Fails the unanswered calls. Must precede plugins_close(). */
void leader_calls_stop(struct client *client);
/* Implements plugins_events.call_leader. The call waits until the node is registered. */
void leader_calls_add(struct nm_catalog_call_request *request, catalog_served_cb *done,
                      void *done_arg, void *arg);
void leader_calls_send_waiting(struct client *client);
/* Starts the cleanup after lost nodes if the index of a heartbeat has changed.
 * Returns the generation for plugin_cleanup_is_pending(). */
uint64_t leader_calls_set_loss_index(struct client *client, uint64_t loss_index);
/* Starts the cleanup after ended jobs soon. From then on, it also runs periodically. */
void leader_calls_check_jobs(struct client *client);

#endif
