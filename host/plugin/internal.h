/* SPDX-License-Identifier: Apache-2.0 */
/* Internal declarations of the module plugin: the agent's records of plugins, workers,
 * calls and tasks. States of a plugin:
 *
 *             launcher answers        HELLO            INIT answered
 *    DOWN ------------------> HELLO ---------> INIT ----------------> RUNNING
 *     ^  \ start                |  REFUSED       |  permanent error      |
 *     |   `-> BAD <-------------+----------------'                       |
 *     `------ pause <---------- socket closed, deadline passed ----------'
 *
 * [P1] A call is in p->calls until its `done` was called. `done` is called once, from the
 * loop.
 *
 * [P2] The worker has received only the calls that have `sent` set. When it exits, these
 * calls fail, or are sent to the next worker if their message can be repeated
 * (CALL_REPEAT). The other calls wait for the next worker, or for their deadline.
 *
 * [P3] Running tasks are recovered before any waiting call is sent. */
#ifndef PLUGIN_INTERNAL_H
#define PLUGIN_INTERNAL_H

#include <pthread.h>

#include "base/backoff.h"
#include "base/env.h"
#include "executor/executor.h"
#include "plugin/worker/load.h"
#include "plugin/plugin.h"
#include "plugin/protocol.h"

#define CALL_NS (30 * NM_SECOND)       /* default of plugins_options.call_ns */
#define WORKER_MEMORY_MAX (4ull << 30) /* bytes */
#define FINGERPRINT_NS (30 * NM_SECOND)
#define PING_NS (3 * NM_SECOND)
#define PINGS_UNANSWERED_MAX 10
#define COLLECT_NS (5 * NM_MINUTE)
#define CALL_TRIES 5 /* a call fails after this many workers have exited during it */
#define PAUSE_MIN_NS (100 * NM_MILLISECOND) /* before a worker is restarted */
#define PAUSE_MAX_NS (60 * NM_SECOND)

/* PLUGIN_ENDING: the socket is closed, and the exit status is not known yet.
 * PLUGIN_IDLE: the plugin is usable, but its worker had nothing to do (idle.c). */
enum plugin_state {
    PLUGIN_DOWN,
    PLUGIN_STARTING,
    PLUGIN_HELLO,
    PLUGIN_INIT,
    PLUGIN_RUNNING,
    PLUGIN_IDLE,
    PLUGIN_ENDING,
    PLUGIN_BAD
};

struct plugins {
    struct net_loop *loop;
    struct nm_env *env;
    struct launcher *launcher;
    struct nm_arena *arena;
    nomad_strings dirs;
    char *worker, *data_dir, *alloc_dir, *node_id, *fetch_env, *allowed_networks;
    bool hardens_drivers;
    /* The program `worker`, or -1. Workers start at any time, and must match this agent
     * even after an upgrade has replaced the file. */
    int worker_program_fd;
    nomad_map chroot_env;
    nomad_strings private_paths; /* see plugins_hide_paths() */
    nomad_strings configured;    /* plugins that the configuration names */
    bool dev, no_fetch_isolation;
    uint32_t kinds; /* see plugins_options */
    int64_t call_ns, idle_ns;
    int64_t fingerprint_ns; /* interval of fingerprints */
    int64_t ping_ns;        /* interval of pings */
    int64_t
        next_wake_ns;    /* monotonic time before which no idle plugin is fingerprinted */
    uint64_t memory_max; /* resident bytes above which a worker is restarted */
    size_t input_max;    /* bytes of memory for each queue of a driver's exec input */
    struct plugins_events ev;
    struct nm_list all;
    bool settled, closing;
    bool node_is_ineligible;
    void (*closed)(void *arg);
    void *closed_arg;
    struct nm_timer settle_timer, close_timer, change_timer;
    struct nm_list links;          /* workers that have not ended yet */
    struct nm_list starts;         /* struct proc_start, until the launcher answers */
    struct nm_list mount_requests; /* struct mount_request, until the launcher answers */
};

typedef void plugin_done(const struct nm_error *error, const uint8_t *data, size_t size,
                         void *arg);
struct plugin_pending_call {
    struct nm_list item;
    struct plugin *plugin;
    uint64_t id;
    enum pw_type type;
    const char *name; /* name of the call in error messages */
    bool may_repeat;  /* see [P2] */
    bool is_exec;     /* the call runs a command inside a task */
    /* Namespace of the task that the call is about, or NULL. call_start() copies it. */
    const char *ns;
    bool is_overdue; /* the call has missed its deadline, and continues to wait */
    struct nm_buf frame;
    struct nm_timer deadline;
    int64_t deadline_ns;
    bool sent, canceled;
    bool timed_out; /* the worker did not answer in time, and the next one would not
                       either */
    unsigned lost;  /* number of workers that ended during this call */
    plugin_done *done;
    /* output of an exec */
    void (*output)(int stream, const void *data, size_t size, void *arg);
    void *arg;
};

/* The connection to one worker. This struct can outlive p->link: it exists until the
 * socket is closed and the process has exited. */
struct plugin_link {
    struct nm_list item;
    struct plugin *plugin; /* NULL after link_release() */
    struct plugins *all;
    struct net_conn *conn;
    struct net_watch *ended;
    int ended_fd;  /* pidfd; for an inline worker, one end of a pipe */
    int worker_fd; /* the worker's socket, until it is passed to the launcher */
    int words_fd;  /* the worker's stderr, until it is passed to the launcher */
    struct stderr_reader *stderr_reader;
    int64_t pid;
    bool waiting;      /* the launcher will report the exit status */
    char *exit_status; /* exit status as text, or NULL */
    bool asking;       /* the launcher has not answered yet */
    pthread_t thread;  /* used only for an inline worker */
    bool joinable;
    unsigned unanswered_pings; /* sent since the last data from the worker */
};

struct plugin {
    struct nm_list item;
    struct plugins *all;
    struct nm_arena *arena;
    const char *name, *path;
    struct plugin_image image;
    struct nm_arena *facts_arena;
    nomad_map facts;
    int kind;
    bool inline_;
    nm_bytes config; /* MessagePack */
    /* arguments of a guest program, which uses Nomad's plugin protocol */
    nomad_strings args;
    enum plugin_state state;
    char *error;
    uint64_t restarts;
    uint64_t memory_told; /* resident bytes of the worker at the last warning */
    struct nm_backoff backoff;
    /* The generations of the last attempted and the last successful cleanup. */
    uint64_t cleanup_attempted, cleanup_succeeded;
    bool resting; /* no worker runs until the first call */
    bool settled; /* the first fingerprint has arrived, or none is expected */
    struct plugin_link *link;
    /* end of the pause before a restart, deadline of HELLO, or next ping */
    struct nm_timer timer;
    struct nm_timer fingerprint_timer, collect_timer;
    bool fingerprinting, fingerprint_again, pushing;
    /* enum nomad_health. Device plugins without devices and exporters without a
     * destination are undetected. */
    int health;
    char *health_description;
    struct {
        struct nm_timer timer; /* stops the worker, or starts one for a fingerprint */
        int64_t keep_until_ns; /* monotonic time before which the worker does not stop */
        bool has_stopped;      /* the previous worker was stopped because it was idle */
        bool awaits_fingerprint; /* a fingerprint is due or in progress */
    } idle;
    struct {                                      /* owned by discovery_writer.c */
        struct catalog_served_call *first, *last; /* the unanswered changes of nodes */
        size_t sent_count; /* the plugin is applying this many of the first calls */
        bool was_declined; /* the leader has lacked this catalog, and this was logged */
    } writer;
    nm_bytes hello; /* the message from which `desc` was decoded */
    struct nm_arena *desc_arena;
    struct pw_plugin *desc;
    const struct nomad_schema *task_schema, *config_schema;
    struct nm_list calls;
    uint64_t next_id;
    struct nm_list tasks;
    struct nm_list runs; /* struct run: commands that the worker runs in tasks */
    struct controller_session *session; /* of a running controller, or NULL */
};

/* Returns the plugin's own directory. The caller frees it. */
char *plugin_data_dir(const struct plugin *plugin);
/* Sets an error which says that the plugin `first`, of the same kind and name, is used
 * instead of this one. */
int plugin_fail_as_duplicate(const char *name, const struct plugin *first,
                             struct nm_error *reterr);
/* Returns true if the plugin exports this function. */
bool plugin_has(const struct plugin *plugin, const char *op);

/* Returns true if the plugin runs, is idle, or starts again after it was idle. */
bool plugin_is_up(const struct plugin *plugin);
void plugin_set_health(struct plugin *plugin, int health, const char *description);
/* Calls plugins_events.changed soon, because the plugin has started or is unusable. */
void plugin_note_change(struct plugin *plugin);

/* environment.c: returns a NULL-terminated array. The caller frees only the array. */
const char **plugin_make_environment(const struct plugin *plugin);

/* idle.c */
/* Schedules the end of the worker if the plugin has nothing to do. */
void idle_check(struct plugin *plugin);
/* Starts the worker of an idle plugin for a new call, or postpones the worker's end. */
void idle_note_call(const struct plugin_pending_call *call);
/* Must be called when a worker ends for another reason. */
void idle_reset(struct plugin *plugin);

/* link.c */
void plugin_start(struct plugin *plugin);
void plugin_stop_and_retry(struct plugin *plugin, const char *reason);
void plugin_disable(struct plugin *plugin, const char *reason);
/* plugin_restart() replaces the worker at once. plugin_stop_until_called() stops the
 * worker until the next call. */
void plugin_restart(struct plugin *plugin, const char *reason);
void plugin_stop_until_called(struct plugin *plugin, const char *reason);
void plugin_set_settled(struct plugin *plugin);
void link_release(struct plugin *plugin, bool kill);
void link_kill(struct plugin_link *link);
void plugins_on_link_freed(struct plugins *all); /* plugins.c */
void plugin_send_message(struct plugin *plugin, enum pw_type type, uint64_t id,
                         const struct nomad_schema *schema, const void *obj);
void plugin_send_bytes(struct plugin *plugin, enum pw_type type, uint64_t id, int first,
                       const void *bytes, size_t size);

/* stderr_reader.c: copies a worker's stderr to the log */
struct stderr_reader;
struct stderr_reader *stderr_reader_new(struct plugins *all, const char *name,
                                        int *ret_write);
/* Returns the last line, or "". `reader` may be NULL. */
const char *stderr_reader_last_line(struct stderr_reader *reader);
void stderr_reader_free(struct stderr_reader *reader); /* `w` may be NULL */

/* call.c */
struct plugin_pending_call *plugin_call(struct plugin *plugin, enum pw_type type,
                                        const struct nomad_schema *schema,
                                        const void *obj, int64_t deadline_ns,
                                        plugin_done *done, void *arg);
/* Starts a copy of `call`, which has type, name, may_repeat, deadline_ns, done and arg.
 */
struct plugin_pending_call *call_start(struct plugin *plugin,
                                       const struct plugin_pending_call *call,
                                       const struct nomad_schema *schema,
                                       const void *message);
void call_send(struct plugin_pending_call *call);
/* Sets the deadline, counted from now. */
void call_set_deadline(struct plugin_pending_call *call, int64_t ns);
/* Abandons the call: its response is ignored, and `done` is not called. */
void call_drop(struct plugin_pending_call *call);
void call_handle_response(struct plugin *plugin, const struct pw_header *header,
                          const uint8_t *body);
void calls_fail(struct plugin *plugin, bool all, int code, const char *reason);
void calls_send_waiting(struct plugin *plugin);

/* fingerprint.c */
void plugin_fingerprint_soon(struct plugin *plugin);
void plugin_fingerprint_stop(struct plugin *plugin);

/* kind_device.c: reports the devices of the node, or the error. */
struct device_inventory;
void devices_report(struct plugin *plugin, const struct nm_error *error,
                    const struct device_inventory *inventory);

/* exec.c; `id` is the ID of the command's request */
void task_drop_execs(struct driver_task *task);
void exec_confirm_input(struct plugin *plugin, uint64_t id);
void exec_set_pipe_full(struct plugin *plugin, uint64_t id, bool is_full);

/* task.c */
struct driver_task *task_find_by_id(struct plugin *plugin, const char *id);
void tasks_recover(struct plugin *plugin);
void tasks_handle_message(struct plugin *plugin, const struct pw_header *header,
                          const uint8_t *body);

/* supervise.c: processes of tasks */
struct plugin_process {
    struct nm_list item;
    struct driver_task *task;
    char *id; /* directory below <data_dir>/executor */
    int64_t pid, started;
    struct executor_control *control;
    struct net_watch *watch;
    /* reports the end of the program without its supervisor; NULL: program_fd is unset */
    struct net_watch *program_watch;
    int program_fd;
    struct nm_timer overdue_timer; /* from the end of the program until CONTROL_EXIT */
    struct nm_list commands;       /* struct command, until CONTROL_DONE */
    bool starting;                 /* the launcher has not answered yet */
    bool never_ran;                /* only its directory exists */
    struct nm_timer stop_timer;    /* from a stop request until CONTROL_EXIT */
    int64_t stop_deadline_ns;      /* monotonic; valid while stop_timer is armed */
    bool exited;
    bool lost; /* its supervisor died: the launcher cleans up */
    /* pointer to this struct that a pending removal of its files holds, or NULL */
    struct plugin_process **cleaning;
    bool cleaned;
    unsigned checks; /* number of checks for its exit since the stop request */
};
/* Queries the supervisor of a task's process directly, for statistics (`signum` 0) or to
 * send a signal. Returns NULL if no process runs under a supervisor. Otherwise `done` is
 * called once, in a later loop iteration, unless proc_query_drop() is called before. */
struct driver_task;
struct proc_query;
typedef void proc_answer(const struct nm_error *error, const struct nomad_stats *st,
                         void *arg);
struct proc_query *proc_query_start(struct driver_task *task, int signum,
                                    proc_answer *done, void *arg);
void proc_query_drop(struct proc_query *query);

struct driver_task {
    struct nm_list item; /* member of p->tasks */
    struct plugin *plugin;
    struct nm_arena *arena;
    struct pw_task m;
    bool has_read_only_proc;
    bool are_files_known; /* driver_task_options has provided_paths */
    nomad_strings provided_paths;
    nomad_map scripts; /* see program_set_scripts() */
    bool is_path_known, has_noexec_secrets;
    struct nm_buf state; /* latest state of the driver */
    struct driver_task_events ev;
    bool running;      /* started or recovered: the next worker recovers it */
    bool unwanted;     /* a stop or destroy was requested */
    bool starting;     /* a start or recover is pending */
    bool exited;       /* the exit was reported to the client */
    bool exit_delayed; /* the exit is reported only after the start was answered */
    struct nomad_exit exit;
    char exit_error[256];
    struct nm_list procs;
    unsigned procs_made;  /* number in the name of the next process */
    unsigned mount_count; /* number in the name of the next mount point */
    struct nm_list calls; /* struct tcall */
    struct nm_list execs;
    size_t exec_count;          /* without refused commands */
    struct nm_timer exit_timer; /* reports a delayed exit */
    struct nm_timer ending;     /* next check of procs_destroy() */
    void (*procs_gone)(void *arg);
    void *destroying; /* struct task_destroy, or NULL */
};
void supervise_request(struct plugin *plugin, const struct pw_header *header,
                       const uint8_t *body);
void supervise_stream(struct plugin *plugin, const struct pw_header *header,
                      const uint8_t *body);
void supervise_on_worker_end(struct plugin *plugin);
void supervise_drop_starts(struct plugins *all);
/* mount_points.c */
void mount_point_request(struct plugin *plugin, uint64_t id,
                         const struct pw_mount *source);
void mount_points_remove(const struct driver_task *task);
void mount_requests_drop(struct plugins *plugins);
/* supervise.c */
void proc_free(struct plugin_process *pr); /* frees the handle only */
/* Kills running processes and removes their directories, then calls fn(t->destroying) in
 * a later loop iteration. */
void procs_destroy(struct driver_task *task, void (*fn)(void *arg));
/* Adds the processes that an earlier agent started, or was about to start, but did not
 * record in the task's state. */
void procs_find_unrecorded(struct driver_task *task);
struct plugin_process *proc_new(struct driver_task *task, const char *id, int64_t pid,
                                int64_t started);
void task_set_exit(struct driver_task *task, const struct nomad_exit *exit);
void task_save_state(struct driver_task *task);

/* config.c */
/* Finds the settings of a plugin: the matching entry of `given`, or else the file
 * <name>.cfg in its directory. The result is MessagePack in the arena. */
int plugin_settings_find(struct plugins *all, int dir, int kind, const char *name,
                         const struct plugin_settings *given, size_t n,
                         struct nm_arena *arena, nm_bytes *ret, bool *ret_inline,
                         struct nm_error *reterr);

#endif
