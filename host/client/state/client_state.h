/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the record of the client and of its node. */
#ifndef CLIENT_CLIENT_STATE_H
#define CLIENT_CLIENT_STATE_H

#include "base/env.h"
#include "base/logging/log.h"
#include "client/client.h"

#define CLIENT_LOG "client"
#define TASK_EVENTS_MAX 10
#define CLIENT_ERROR_MAX 2048

struct alloc_runner;
struct task_runner;
struct statedb;
struct client_storage;
struct alloc_volumes;
struct log_sink;

struct driver_seen {
    struct nm_arena *arena; /* owns attrs */
    nomad_map attrs;
    int health; /* enum nomad_health                             */
    char *description;
    int64_t since_ns;
    struct plugin *plugin;
};

/* Waits for a condition that depends only on this client's state (changes.c). The owner
 * embeds this struct in its own struct, and initializes it with zeros. */
struct change_wait {
    struct nm_list item; /* in client->change_waits */
    void (*check)(void *arg);
    void *arg;
    uint64_t since; /* number of the last change before the wait */
    bool waiting;
};

struct client_state_node {
    const struct node_callbacks *callbacks;
    struct nm_node *desc; /* the last registered description; frozen */
    char id[NM_UUID_LEN + 1], secret[NM_UUID_LEN + 1];
    char *identity; /* JWT of the node; NULL before the first registration */
    /* `known` is true if an earlier run of the agent registered the node. */
    bool registered, ready, known;
    bool started, stopped;
    bool ineligible; /* as in the last answer of the servers */
    struct node_heartbeat *heartbeat;
    struct node_events *events;
    int64_t ttl_ns;
    bool has_contact;   /* a server has answered the node since the start of the agent */
    int64_t contact_ns; /* monotonic time of the last such answer, or of the start */
    int64_t saved_contact_ns; /* the value of `contact_ns` that is on disk */
    struct nm_map *drivers;   /* name -> struct driver_seen                    */
    nomad_map meta;           /* metadata that users set at run time; in meta_arena */
    struct nm_arena *meta_arena;
    nomad_strings configured_servers; /* servers in the configuration */
    struct nm_buf saved_servers;      /* the list of servers that servers.c saved last */
};

/* Says how much of the servers' list of allocations the client has received. */
struct sync_progress {
    /* index of the last answer of GetClientAllocs; 0: the leader must answer the next
     * call */
    uint64_t index;
    uint64_t
        highest_index; /* the highest index that was received; not reset with index */
    bool contacted;    /* a list of the servers was applied completely */
};

/* The resources that the templates of an allocation share (template_budget.c). */
enum template_resource {
    TEMPLATE_STEPS,
    TEMPLATE_CPU_US,
    TEMPLATE_MEMORY,
    TEMPLATE_SOURCE,
    TEMPLATE_OUTPUT,
    TEMPLATE_ENV_LINES,
    TEMPLATE_WATCHES,
    TEMPLATE_SELECTIONS,
    TEMPLATE_WATCHED_BYTES,
    TEMPLATE_RESOURCE_COUNT
};

struct client {
    const struct client_options o; /* as given, with defaults; in arena */
    struct client_metrics_wish metrics;
    bool serving; /* the RPC methods of the client are registered */
    struct nm_arena *arena;
    struct nm_env *env;
    struct plugins *plugins;
    struct rpc_caller *servers;
    struct launcher *launcher;
    struct nm_map *catalog_tls; /* certificates of described_request.c */
    struct client_state_node node;
    struct leader_calls *leader_calls;
    struct cluster_history *history; /* NULL after history_stop() */
    struct sync_progress synced;
    struct alloc_watch *watch;
    struct purged_report *purged_report; /* NULL before the first list */
    struct alloc_reporter *reporter;
    struct log_places *log_places;
    struct statedb *db;
    struct nm_map *allocs;  /* ID -> struct alloc_runner */
    struct nm_map *volumes; /* ID -> volume (host_volumes.c); NULL: not read yet */
    /* key -> path that no task may redirect (guarded_paths.c); NULL: none */
    struct nm_map *guarded_paths;
    nomad_map volume_plugins; /* program that creates volumes -> version; in arena */
    nomad_map unusable_volume_plugins;    /* unusable program -> reason; in arena */
    nomad_map secret_providers;           /* attribute -> version; in arena */
    nomad_map store_health;               /* plugin -> static text; in arena */
    struct renderer_process *renderer;    /* NULL: templates render in this process */
    int64_t templates_resume_ns;          /* monotonic end of the pause of templates */
    struct nm_map *service_subscriptions; /* owned by template_services.c; can be NULL */
    int64_t loops_paid_ns;                /* see restart_pace() */
    struct namespace_share *shares;       /* a list (share.c) */
    struct nm_map *samples;               /* last measurements of tasks (serve_stats.c) */
    struct usage_history *usage_history;  /* NULL unless it is enabled */
    struct nm_list service_calls;         /* registrations in progress (services.c) */
    /* services that move to another catalog (services_move.c) */
    struct nm_list service_moves;
    struct nm_list scripts;         /* checks that run inside tasks (check_script.c) */
    struct nm_map *catalogs;        /* plugin -> struct catalog (catalog.c) */
    struct nm_list storages;        /* struct client_storage (storage.h), newest first */
    struct nm_list disk_reservations; /* that wait for releases (alloc_limit.c) */
    size_t disk_release_count;        /* unanswered requests to release a disk */
    struct device_source **devices; /* one for each plugin, sorted by name (devices.c) */
    size_t devices_n;
    struct nm_timer gc_timer, leave_timer, heartstop;
    bool lacks_space;            /* no task can start in alloc_dir (gc.c) */
    struct nm_timer space_timer; /* armed while lacks_space is true */
    struct network_providers *network_providers;
    struct nm_list change_waits; /* struct change_wait (changes.c) */
    struct nm_list validations;  /* unanswered requests (serve_validate.c) */
    struct nm_list fs_queries;   /* unanswered requests (serve_fs.c) */
    int64_t logs_resume_ns;      /* the latest logs_resume_ns of all allocations */
    uint64_t changes;            /* number of changes that were checked */
    bool change_noted;           /* the waits are checked in the next iteration */
    bool containers_have_cores;  /* some containers have reserved cores */
    char *cores_shared; /* cores that were last sent to drivers; NULL: "" (cores.c) */
    /* Unless this is CLOUD_NONE, a metadata service needs protection (node_plugins.c). */
    enum { CLOUD_NONE, CLOUD_UNKNOWN, CLOUD_DETECTED } cloud;
    enum {
        SECRETS_MOUNT_UNKNOWN,
        SECRETS_MOUNT_NOEXEC,
        SECRETS_MOUNT_PLAIN
    } secrets_mount;
    uint64_t secrets_warning_hash; /* of the last warning about secrets on a disk */
    struct nm_timer bridge_timer; /* checks the firewall rules (network/bridge.c) */
    struct client_sweep *sweep;   /* NULL unless it runs (sweep.c) */
    struct nm_rng rng;
    bool started, stopping, leaving;
    bool restored;            /* the allocations of the last run are in allocs */
    struct nm_list waiters;   /* struct client_waiter: callers of client_await() */
    bool bridge_error_logged; /* the failure of the bridge was already logged */
    size_t refs; /* operations that must end before the client can be freed */
    void (*on_released)(void *client); /* refs is 0, and the state is flushed */
    void (*on_leave_progress)(struct client *client); /* NULL unless it leaves */
    void (*stopped)(void *arg);
    void *stopped_arg;
    struct node_probe *node_probes; /* a list (node_plugins.c) */
    bool removal_notices;           /* client_enable_removal_notices() */
    /* allocation ID -> struct port_retention (retained_ports.c); NULL: not in use */
    struct nm_map *retentions;
};

#endif
