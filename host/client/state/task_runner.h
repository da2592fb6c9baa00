/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the record of a task on this node. */
#ifndef CLIENT_TASK_RUNNER_H
#define CLIENT_TASK_RUNNER_H

#include "client/state/client_state.h"
#include "client/task/task_changes.h"

enum task_st {
#define S(name, ...) TASK_##name,
#include "client/task/task_states.tbl.h"
#undef S
    TASK_STATES_N
};
enum task_ev {
    TASK_EV_GO,
    TASK_EV_HOOKS_OK,
    TASK_EV_HOOKS_FAILED,
    TASK_EV_STARTED,
    TASK_EV_START_FAILED,
    TASK_EV_EXITED,
    TASK_EV_CLEANED,
    TASK_EV_TIMER,
    TASK_EV_KILL,
    TASK_EV_RESTART,
    TASK_EV_LOST,
    TASK_EVENTS_N
};

enum hook_id {
#define H(name, ...) HOOK_##name,
#include "client/hooks/hooks.tbl.h"
#undef H
    HOOKS_N
};

struct template_file;
/* What an operator requested with `nomad alloc pause`. */
enum task_override { TASK_BY_SCHEDULE, TASK_FORCE_RUN, TASK_FORCE_PAUSE };

/* The last result of the requests to an ingress proxy (ingress/marker.c). The client
 * saves these numbers, so that a restart of the agent changes no status. */
enum proxy_routes {
    PROXY_ROUTES_LOADED,     /* in any version; also the value for other tasks */
    PROXY_ROUTES_HTTPS_ONLY, /* loaded, but the port "http" redirects all requests */
    PROXY_ROUTES_AWAITED,    /* no result since the first start or a crash */
    PROXY_ROUTES_MISSING
};

struct task_runner {
    struct alloc_runner *alloc;
    size_t index;               /* in alloc->tasks */
    const struct nm_task *task; /* in alloc->alloc->job */
    enum task_st st;
    /* As reported to the servers. */
    const char *state; /* "pending", "running", "dead"                  */
    bool failed;
    uint64_t restarts;
    int64_t started_ns;                            /* wall clock; 0: never */
    struct nm_task_event *events[TASK_EVENTS_MAX]; /* own references, oldest first */
    size_t events_n;

    struct task_run_state *run; /* private to the folder task/ */
    struct plugin *plugin;
    struct driver_task *handle;
    bool begun; /* the driver received a start request */
    /* saved secrets of its templates (secret_store_saved.c) */
    struct store_memory *store_memory;
    bool has_unsigned_secrets; /* a version that does not sign them has run this task */
    char *templates_known;     /* template versions last applied (template_versions.c) */
    /* the cost of its templates in their last round, also if that has failed */
    size_t template_cost[TEMPLATE_RESOURCE_COUNT];
    struct task_changes changes;
    /* identity -> nm_saved_certificate (hook_certificates.c) */
    nm_dict certificates;
    struct nm_arena *certificates_arena;
    int64_t wait_until_ns;    /* wall clock, end of BACKOFF or DELAY; 0: none */
    bool killing, restarting; /* why it is being stopped */
    int64_t end_requested_ns; /* monotonic time from which `killing` should act, or 0 */
    bool is_reachable;        /* Its own address has accepted or refused a connection. */
    bool start_retry;         /* a retry of the failed start may succeed */
    bool failure_reported;    /* the reason of this failure is already among its events */
    int64_t seek_since_ns;    /* monotonic, when the wait for its driver began */
    unsigned stop_tries;
    /* Hooks. */
    const struct task_hooks *hooks;
    enum hook_id hook; /* the current hook */
    bool hook_busy;
    bool is_removing_socket; /* of a storage plugin (hook_storage.c) */
    uint32_t hooks_done;     /* hooks that are not repeated: a bit for each hook_id */
    uint32_t hooks_run;      /* the same for this process of the agent; it is not saved */
    void *hook_data[HOOKS_N];
    /* Results of hooks. */
    bool user_is_known; /* the node can find the IDs of the task's user */
    /* owns template_env; replaced when templates are rendered */
    struct nm_arena *template_arena;
    struct nm_arena *mount_arena; /* owns mounts; replaced before each start */
    nomad_map template_env, device_env;
    nm_list mounts, devices;       /* struct nomad_mount, struct nomad_device_file */
    struct nm_arena *device_arena; /* owns device_env and devices */
    bool has_devices;              /* devices are reserved for this task */
    bool denies_metadata;          /* of the next start (hook_metadata.c) */
    char *user; /* the checked user of the next start (hook_user.c); NULL before that */
    struct nm_arena *secrets_arena;    /* only task_set_secrets() sets these three */
    nomad_map secrets;                 /* "name.key" -> value; in secrets_arena */
    struct secret_index *secret_index; /* of these values; in secrets_arena */
    bool has_network;
    bool is_located; /* the program runs elsewhere, at the address in network */
    struct nomad_network network; /* reported by the driver; owned by `run` */
    struct client_services *services;
    bool is_silent;           /* see proxy_set_silent() */
    int64_t certificate_end_ns;        /* see proxy_set_certificate_end() */
    bool has_expired_certificate;      /* that one, or one of `certificates` */
    struct nm_timer certificate_timer; /* at the next expiry */
    bool has_silence_warning; /* this run of the agent has logged `is_silent` */
    bool has_outdated_routes; /* it is a proxy, and has not loaded its routes in time */
    enum proxy_routes proxy_routes; /* read it with proxy_get_state() */
    /* The sorted hosts for which this proxy has no valid certificate, and the number of
     * changes of this list. ingress/acme_watch.c owns both. */
    nomad_strings uncertified_hosts;
    unsigned uncertified_version;
    struct nm_arena *uncertified_arena; /* contains the list; can be NULL */
    bool services_wait; /* it was recovered, and variables of its services are unknown */
    /* The stop has begun before the variables in the IDs of its services were known. */
    bool has_unremoved_services;
    bool is_loading_templates;  /* the files of an earlier run of the agent are being read
                                 */
    struct log_sink *log_sinks; /* plugins that receive its output (log_sinks.h) */
};

#endif
