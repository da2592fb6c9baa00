/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the simulated world of sim_work: servers, machines, users, and the record of
 * what has happened. All times are Unix nanoseconds of the simulated clock.
 *
 * Draw at most one random number in an expression: C does not define the order in which
 * arguments are evaluated, and a seed must have the same effect with each compiler. */
#ifndef SIM_WORK_WORLD_H
#define SIM_WORK_WORLD_H

#include "simenv.h"

#include "rpc/rpc.h"
#include "jobspec/jobspec.h"
#include "store/store.h"

#define SERVERS_MAX 3
#define MACHINES 3
#define JOBS_MAX 3
#define GROUPS_MAX 2
#define COUNT_MAX 5
#define HEALTH_RULES 10
#define MACHINE_MEMORY_MB 1000
#define MACHINE_CORES 4
#define TICK_NS (250 * NM_MILLISECOND)
/* No such folder can exist, so a client finds no files of the real machine. */
#define MACHINE_ROOT "/dev/null"
#define DATA_LOSS_EVENT "Disk Not Migrated"
#define DATA_FILE "alloc/data/writer"

struct srv {
    struct world *w;
    int id;
    char address[16];
    struct sim_node *node;
    struct rpc_server *rpc; /* survives a crash of the server */
    struct server *s;
    bool failed;
    int64_t restart_at;
};

enum agent_state { AGENT_DOWN, AGENT_RUNNING, AGENT_STOPPING };

struct machine {
    const char *name, *rack;
    char node_id[NM_UUID_LEN + 1];
    struct sim_node *node;
    struct nm_map *files; /* path below the folder of allocations -> text */
    enum agent_state state;
    struct client *client;
    struct plugins *plugins;
    struct rpc_server *uplink; /* receives the client's calls to the servers */
    struct rpc_server *serve;  /* has the methods of the client */
    struct rpc_caller *caller;
    bool has_lost_power;
    int64_t start_at;  /* of the running agent, or of the next one */
    int64_t cut_until; /* end of the network partition */
    int64_t absent_at; /* when the servers last regarded the node as not ready */
    /* arrival of the last message in each ordered channel */
    int64_t request_at, response_at, launcher_at;
};

/* A version of a job that the servers have accepted. */
struct version {
    struct version *older;
    const struct nm_job *job;
    int64_t replaced_at; /* INT64_MAX for the current version */
    unsigned round;      /* Versions of one round share their finished batch work. */
    bool is_held;        /* It copies a held release without a decision of the user. */
    int64_t stable_at;   /* when it became stable, or 0 */
    /* the last time span in which its deployment was seen paused or failed */
    int64_t halted_at, halted_until;
    /* for each group: until when its canaries were seen waiting for the promotion */
    int64_t unpromoted_until[GROUPS_MAX];
};

struct cluster_history {
    const char *id;
    struct version *newest;
    struct job_file *file; /* of the job or of its parent */
    int64_t created_at;
    int64_t removed_at;       /* last purge or garbage collection, or 0 */
    int64_t held_at;          /* since when its deployment is paused or failed, or 0 */
    int64_t loss_reported_at; /* last task event about a missing disk, or 0 */
    bool is_retried;          /* A user has retried its failed work. */
    uint64_t health_index;    /* of the last health in the trace */
    int64_t agreed_at[HEALTH_RULES]; /* when each rule last found no contradiction */
};

enum outcome { OUTCOME_NONE, OUTCOME_SUCCEEDED, OUTCOME_FAILED, OUTCOME_KILLED };

/* One run of a task's program. It writes its name as its result, and into DATA_FILE. */
struct process {
    struct process *older;
    const char *name; /* unique, for example "p7:job0.one[2]/main@m1" */
    struct machine *machine;
    struct cluster_history *history;
    const struct version *version;
    const struct nm_task_group *group;
    const char *task, *alloc_id, *driver_id;
    bool is_main;
    int64_t index, release, memory_mb;
    int64_t port;               /* 0: none */
    const char *core;           /* "": none */
    const char *variable;       /* the rendered template, or NULL */
    nm_list inputs;             /* struct process: the writers of the received results */
    const struct process *data; /* the writer of the data that it has found, or NULL */
    int64_t placed_at, started_at;
    int64_t sick_at, signaled_at, ended_at; /* 0: this has not happened */
    int64_t limit_ns, limit_at; /* max_run_duration on the node, and its last change */
    enum outcome outcome;
    int exit_code;
    struct driver_task *handle;
    bool is_forgotten;    /* The driver cannot recover it. */
    bool is_interrupted;  /* A power failure has ended it. */
    bool is_collected;    /* The client has saved its exit. */
    int64_t confirmed_at; /* when the servers learned of its success, or 0 */
    bool is_restarted;    /* A user has requested that it runs again. */
};

enum job_kind {
    JOB_SERVICE,
    JOB_SYSTEM,
    JOB_BATCH,
    JOB_SYSBATCH,
    JOB_PERIODIC,
    JOB_PARAMETERIZED
};

struct group_file {
    const char *settings, *task_settings; /* HCL that all versions share */
    int release, count, max_running, limit_s;
};

/* The job file of a user. */
struct job_file {
    const char *id, *settings;
    enum job_kind kind;
    struct group_file groups[GROUPS_MAX];
    int group_count, priority;
    struct job_file *dependency;
    bool has_template;
    int64_t start_at;     /* of its schedule, or 0 */
    bool has_stop_at;     /* Its schedule ends before the faults do. */
    const char *variable; /* the last written value; NULL: the write has failed */
    unsigned calls;       /* unanswered requests of the user */
    /* The last request can release a held update, or purge the job. */
    bool decides, purges;
};

struct world {
    uint64_t seed;
    struct sim *sim;
    struct nm_arena *arena;
    struct sim_node *outside; /* runs the events that no crash affects */
    uint64_t digest;          /* of the trace */
    bool faults;              /* Servers, machines and the network fail. */
    bool is_settling;         /* Nothing fails any more, and the users only repair. */
    int64_t settling_at;
    int64_t disturbed_at; /* when a fault last delayed messages */
    /* A service starts on one machine, and has failing checks when the others join.
     * Chance alone would create this situation for rebalancing too rarely. */
    bool is_crowded;
    /* Nodes leave and return often while the updates of a system job are held. */
    bool holds_updates;
    double failure_rate; /* of processes */

    int server_count;
    struct srv srv[SERVERS_MAX + 1]; /* from index 1 */
    bool cut[SERVERS_MAX + 1][SERVERS_MAX + 1];
    int isolated_server; /* 0: none */
    struct nm_scheduler_configuration *scheduler;
    struct machine machines[MACHINES];

    struct job_file files[JOBS_MAX];
    int file_count, last_number;
    uint64_t operations;  /* bits of the operations that this seed uses */
    int64_t collected_at; /* last request for a garbage collection */
    nm_bytes snapshot;
    bool is_restored;

    uint64_t observed_index;
    struct nm_map *histories;  /* job ID -> struct cluster_history */
    struct process *processes; /* the newest one */
    unsigned process_count;
};

/* The replaced functions have no parameter for the world, so there is only one. */
extern struct world world;

#define EACH_PROCESS(p)                                                                  \
    struct process *p = world.processes;                                                 \
    p;                                                                                   \
    p = p->older
#define EACH_MACHINE(m)                                                                  \
    struct machine *m = world.machines;                                                  \
    m < world.machines + MACHINES;                                                       \
    m++
#define TEXT(...) nm_arena_printf(world.arena, __VA_ARGS__)

/* main.c */
int64_t world_now(void);
void world_after(int64_t delay_ns, void (*fn)(void *arg), void *arg);
void trace(const char *format, ...) NM_PRINTF(1, 2);
[[noreturn]] void violation(const char *format, ...) NM_PRINTF(1, 2);
bool random_chance(double probability);
int random_between(int low, int high);
int64_t random_delay(int low_ms, int high_ms);
/* Returns a short delay that ends after *last_at, and stores this end there. */
int64_t random_ordered_delay(int64_t *last_at);

/* servers.c */
void cluster_init(void);
void cluster_tick(void);
void cluster_after_event(void);
void cluster_stop(void);
void cluster_done(void);
bool cluster_knows_versions(void);
struct srv *cluster_leader(void);  /* NULL: no leader can answer now */
struct store *cluster_store(void); /* of cluster_leader(), or NULL */

/* network.c */
void uplink_init(struct machine *machine);
bool machine_is_reachable(const struct machine *machine);

/* machine.c */
void machine_open(struct machine *machine);
void machine_tick(struct machine *machine);
void machine_stop_agent(struct machine *machine);
void machine_close(struct machine *machine);
struct machine *machine_find(const char *node_id);

/* launcher.c */
const char *machine_read(const struct machine *machine, const char *folder,
                         const char *path);
void machine_write(struct machine *machine, const char *folder, const char *path,
                   const char *text);

/* driver.c */
void process_end(struct process *process, enum outcome outcome);
/* Returns the allocation as its client knows it, or NULL if no agent has it now. */
const struct nm_alloc *process_get_alloc(const struct process *process);
bool process_has_event(const struct process *process, const char *type);
bool process_has_timed_out(const struct process *process);

/* jobs.c */
void job_files_generate(void);
void job_file_change_tasks(struct job_file *file);
void job_file_adjust(struct job_file *file);
struct nm_job *job_file_parse(const struct job_file *file, struct nm_arena *arena);
/* Programs of these releases always fail, or cannot be downloaded. */
bool release_is_broken(int64_t release);
bool release_is_missing(int64_t release);

/* users.c */
void users_start(void);
void users_tick(void);
void users_repair(void);

/* record.c */
void record_observe(const struct store *store);
void record_note_report(const struct nm_alloc_update_request *report);
void record_print_state(void);
struct cluster_history *history_find(const char *job_id);
const struct nm_job *
history_current_job(const struct cluster_history *history); /* or NULL */
const struct version *history_find_version(const struct cluster_history *history,
                                           const struct nm_job *job);
struct process *process_find(const char *name);
bool process_is_in_group(const struct process *process,
                         const struct cluster_history *history,
                         const struct nm_task_group *group);
int64_t group_get_release(const struct nm_task_group *group);
bool job_is_batch(const struct nm_job *job);
bool job_is_on_all_nodes(const struct nm_job *job);
bool job_keeps_finished_work(const struct nm_job *job);
bool job_is_parent(const struct nm_job *job);

/* judge_events.c */
void judge_start(const struct process *process);
void judge_signal(struct process *process);
void judge_data_removal(const struct process *writer);
void judge_collection(const struct cluster_history *history);
void judge_time_limits(void);
void judge_followups(const struct store *store, const struct nm_job *job);

/* judge_health.c */
/* Returns true if a contradiction exists, but has not reached its time limit yet. */
bool judge_health(void);

/* judge_end.c */
bool group_allows_machine(const struct nm_task_group *group,
                          const struct machine *machine);
/* Returns why the record is not yet what the jobs demand, or NULL. */
const char *judge_find_unsettled(void);
void judge_explanations(void);

#endif
