/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the record of an allocation on this node. */
#ifndef CLIENT_ALLOC_RUNNER_H
#define CLIENT_ALLOC_RUNNER_H

#include "client/state/client_state.h"

enum alloc_phase {
#define S(name, ...) ALLOC_##name,
#include "client/allocation/alloc_states.tbl.h"
#undef S
};

struct alloc_health;
struct client_services;

/* The callbacks of the layer that runs an allocation. Lower layers reach them through
 * alloc_runner_changed(), alloc_runner_save(), alloc_runner_note_checks() and
 * alloc_runner_unref(). */
struct alloc_runner_ops {
    void (*process_changes)(void *alloc); /* releases the allocation and the client */
    void (*save)(struct alloc_runner *alloc);
    void (*update_health)(struct alloc_runner *alloc);
    void (*destroy)(struct alloc_runner *alloc);
};

struct alloc_runner {
    struct client *client;
    const struct alloc_runner_ops *runner;
    size_t refs;
    char *id;
    /* newest version from the servers; frozen; own reference */
    const struct nm_alloc *alloc;
    const struct nm_task_group *tg; /* the only group of alloc->job */
    enum alloc_phase phase;
    struct task_runner **tasks;
    size_t tasks_n;
    bool dirty;                  /* has changes that were not reported */
    bool health_reported;        /* its health was reported */
    bool end_reported;           /* the servers have accepted its terminal status */
    const char *reported_status; /* the last reported status, static; NULL: none */
    int64_t reported_ns;         /* monotonic time of the last report */
    bool destroy;                /* remove it as soon as it is dead */
    bool forgotten;              /* not in the list of the servers any more */
    bool listed_again;           /* forgotten, but in the list again */
    bool is_stop_held;           /* a postponed stop waits for the list (watch.c [I2]) */
    bool restored;
    bool processing_scheduled;        /* alloc_process_changes will be called */
    bool ending;                      /* its tasks are being killed, in order */
    bool ran;                         /* one of its tasks was started */
    bool detached;                    /* the agent stops: callbacks do nothing */
    bool lacks_resources;             /* waits for the end of any stopping allocation */
    bool awaits_disk_share;           /* its namespace retains too many disks (gc.c) */
    bool timed_out;                   /* has exceeded max_run_duration */
    bool holds_ports;                 /* from PRERUN until its network is removed */
    bool lacks_forwarding;            /* its CNI network forwards no port of the node */
    size_t prerun_step;               /* current row of prerun_steps in alloc.c */
    struct nm_error failure;          /* the first error of PRERUN */
    const char *status, *description; /* client status; static texts */
    char *description_owned;
    bool stopped_as_lost; /* stopped because the servers were unreachable for too long */
    struct nm_alloc_network_status *network; /* own reference, or NULL */
    bool has_health, healthy;
    int64_t health_ns; /* wall clock, when health was decided */
    /* How long the checks were seen to pass, in the period that began at this time. */
    int64_t watched_ns, watched_since_ns;
    /* wall clock, when the first health check began; 0: not yet */
    int64_t health_since_ns;
    char *service_fault; /* the last result of alloc_find_service_fault(), or NULL */
    char *saved_fault;   /* of the agent's previous run, until this run has all results */
    uint64_t service_states_hash; /* of the last result of alloc_get_service_states() */
    bool is_unready; /* it runs, but a task is down or a check does not pass now */
    struct alloc_health *health;
    struct client_services *services; /* of the group */
    struct nm_list restarts; /* requests that wait for a restart (serve_restart.c) */
    /* answers those that have finished, or all of them; NULL before the first one */
    void (*answer_restarts)(struct alloc_runner *alloc, bool answers_all);
    /* volumes of storage plugins (alloc_volumes.c), or NULL */
    struct alloc_volumes *volumes;
    struct alloc_disk
        *disk; /* download of the predecessor's data (alloc_disk.c), or NULL */
    struct remote_wait *remote_wait; /* for its predecessor (alloc_wait.c), or NULL */
    struct disk_usage *usage; /* measurements of its disk (alloc_limit.c), or NULL */
    struct alloc_prefetch
        *prefetch;               /* downloads in progress (alloc_prefetch.c), or NULL */
    struct ingress_drain *drain; /* waits for proxies (ingress/drain.c), or NULL */
    bool has_own_disk;           /* its folder is a file system of the requested size */
    bool is_mounting;            /* its disk and its secrets are being mounted again */
    bool is_loading_secrets;     /* the saved secrets of its tasks are being read */
    unsigned restore_steps; /* unfinished steps that precede the end of is_mounting */
    bool lacks_own_disk;         /* that mount has failed, so its folder looks empty */
    bool is_releasing_memory;    /* its folders in memory are being removed */
    uint32_t disk_position;      /* the source that alloc_migrate.c tries */
    struct alloc_runner *disk_holder; /* own reference, while its folders move here */
    bool has_data;                    /* the step that takes the data has finished */
    bool lacks_data;                  /* the data of its predecessor has not arrived */
    bool data_moved;                  /* a successor has taken the data of its disk */
    struct nm_timer delay;            /* shutdown_delay of the group */
    struct nm_timer max_run;
    struct nm_timer steady_timer;   /* ends `is_unready` after a crash loop */
    struct nm_timer recovery_timer; /* for the services of unrecovered tasks */
    int64_t run_ns;         /* wall clock, when its tasks could start; 0: not yet */
    int64_t delay_until_ns; /* wall clock, end of shutdown_delay; 0: none */
    char *prev_id;          /* the allocation on this node that it waits for, or NULL */
    bool is_awaited;        /* another allocation has named it in prev_id */
    /* See alloc_update_eviction(). */
    enum { EVICTION_NONE, EVICTION_LATE, EVICTION_PLANNED, EVICTION_DUE } eviction;
    struct nm_timer eviction_timer;
    int64_t destroy_ns; /* monotonic time at which `destroy` was set */
    int64_t dead_ns;  /* wall clock; 0 while alive */
    unsigned pending; /* number of unanswered requests to the launcher */
    void (*pending_done)(struct alloc_runner *alloc);
    nomad_map tokens; /* "task/identity" -> JWT; owned by `identities` */
    struct nm_alloc_identities_request *sign; /* the request for new tokens, or NULL */
    struct alloc_identities *identities;      /* alloc_identity.c */
    struct check_results *check_results;      /* services/checks.c */
    struct task_order *order;                 /* alloc_order.c */
    struct alloc_work_queue *work_queue;      /* alloc_work.c; can be NULL */
    struct memory_charge *charges;            /* alloc_memory.c */
    size_t charged_bytes;                     /* their sum */
    size_t granted_bytes;                     /* a sum that has passed the check */
    int64_t logs_resume_ns; /* monotonic; see alloc_get_log_pause_ns() */
};

#endif
