/* SPDX-License-Identifier: Apache-2.0 */
/* The worker process of a plugin. It loads the plugin, exchanges messages with the agent
 * over one socket, runs the calls to the plugin on strands, and provides the struct
 * nomad_host that the plugin uses.
 *
 * The same code runs as the program nomad-plugin-worker and, for isolation = "inline", on
 * threads of the agent.
 *
 *    reader (the calling thread): frames -> strands, responses, streams; never blocks
 *    strands: one for each task, exec and fetch, three for the plugin as a whole
 *    timers: one thread
 *
 * [W1] Writing to the agent can block, so the reader never writes.
 *
 * [W2] `lock` protects the tables (tasks, streams, asked). It is never held during a call
 * to the plugin or while writing. */
#ifndef PLUGIN_WORKER_H
#define PLUGIN_WORKER_H

#include <pthread.h>

#include "base/logging/rotate.h"
#include "plugin/worker/load.h"
#include "plugin/protocol.h"
#include "plugin/worker/strand.h"

#define WORKER_OPS_MAX 512 /* bytes of the struct with a plugin's functions */

struct worker;

/* Buffers bytes for a blocking reader: input of an exec, output of an exec_run. */
struct worker_stream {
    struct worker_stream *next; /* next stream in the table */
    struct worker *worker;
    uint64_t id;
    pthread_mutex_t lock;
    pthread_cond_t more;
    struct nm_buf in; /* bytes that were not read yet */
    size_t consumed;  /* bytes at the front of `in` that stream_read() has returned */
    size_t read_bytes, written_bytes; /* bytes that are not confirmed yet */
    bool eof, eof_taken, cancelled, resized;
    bool overflowed; /* streams_limit_input() has canceled the stream */
    bool done;       /* exec_run: the result has arrived */
    uint16_t rows, cols;
    int event_fd;             /* readable while there is something to read */
    struct worker_task *task; /* task of an exec */
    /* members of an exec_run */
    struct nomad_exec_io *io;
    int code;
    char *what;
    struct nm_buf reply;
};

/* A task of the worker, with the struct that the driver sees. */
struct worker_task {
    struct nomad_task t;
    struct worker_task *next;
    struct worker *worker;
    struct nm_arena *arena;
    struct strand *strand;
    unsigned refs;        /* protected by w->lock */
    unsigned execs;       /* number of running execs; protected by w->lock */
    _Atomic bool running; /* started or recovered; only its strand changes this */
    bool unwanted;        /* a stop or destroy is waiting; atomic */
    char *log_dir;
    bool log_disabled;
    int64_t log_files_max, log_file_bytes;
    pthread_mutex_t log_lock;
    struct nm_rotate *log[2];
    bool log_failed;
    nomad_strings mount_points; /* of the current start; used by its strand only */
};

/* A call to the agent that waits for its response. */
struct agent_call {
    struct agent_call *next;
    uint64_t id;
    /* one for each call, so that a response wakes only its own caller */
    pthread_cond_t answered;
    bool done;
    int code;
    char *what;
    struct nm_buf reply;
};

/* One call to the plugin: the reader creates it, a strand runs it, and it is answered
 * exactly once. */
struct worker_job {
    struct strand_job j;
    struct worker *worker;
    struct worker_task *task;     /* holds a reference, or NULL */
    struct strand *own;           /* strand that is freed with the job, or NULL */
    struct worker_stream *stream; /* for exec and fetch */
    struct nm_arena *arena;
    void (*call)(struct worker_job *job);
    uint64_t id;
    int64_t until_ns;      /* monotonic deadline; 0: none */
    void *m;               /* the decoded message */
    struct nm_error error; /* if an adapter sets it, it replaces reason_get() */
    /* Memory for the response, if threads of the plugin can use `arena` meanwhile. */
    struct nm_buf buffer;
};

/* Selects the strand on which a message is handled. */
enum place {
    ON_MAIN,
    ON_COLLECT,
    ON_METRICS,
    ON_NEW_TASK,
    ON_TASK,
    ON_EXEC,
    ON_OWN,  /* a new strand, with a stream */
    ON_APART /* a new strand */
};
enum call_flags {
    CALL_OPTIONAL = 0,      /* the call fails with -ENOTSUP if the function is missing */
    CALL_REQUIRED = 1 << 0, /* a plugin without the function is rejected */
    CALL_REPEAT = 1 << 1,   /* if the worker ends, the next worker receives the call */
    CALL_PROBE = 1 << 2,    /* the conformance check sends an empty request */
    CALL_FALLBACK = 1 << 3, /* the adapter also runs if the function is missing */
    CALL_ABORTS_START = 1 << 4, /* its arrival marks the task as unwanted */
    CALL_ABORTS_EXECS = 1 << 5  /* its arrival cancels the commands in the task */
};
struct worker_route {
    enum pw_type type;
    enum place place;
    const struct nomad_schema *s; /* schema of the message; NULL: it is empty */
    void (*call)(struct worker_job *job);
    /* The other members are set only for the rows of a table (kinds/table.h). */
    const char *name; /* name of the plugin's function */
    const struct nomad_schema *response;
    size_t function_offset; /* position of the function in the plugin's `ops` */
    unsigned flags;         /* enum call_flags */
};

/* The worker's implementation of one kind of plugin. Each kind_<kind>.c defines one such
 * struct (kinds.tbl.h). */
struct plugin_kind {
    size_t ops_size; /* size of the struct with the plugin's functions in this version */
    const struct worker_route *routes;
    size_t routes_n;
    /* Check and describe the plugin beyond what the kind's table says. May be NULL. */
    int (*check)(const struct worker *worker, struct nm_error *reterr);
    void (*describe)(const struct worker *worker, struct nm_arena *arena,
                     struct pw_plugin *description);
    /* begin() is called before the plugin's init and adds services to worker->host; end()
     * is called when the worker ends. Both may be NULL. */
    void (*begin)(struct worker *worker);
    void (*end)(struct worker *worker);
};
/* Returns false if the route belongs to a function that the plugin does not have. */
bool worker_implements(const struct worker *worker, const struct worker_route *route);
/* Returns NULL if this version does not use the kind. */
typedef const struct plugin_kind *kind_lookup(uint32_t kind);

struct worker_timer {
    struct worker_timer *next;
    uint64_t id;
    int64_t at_ns;
    void (*fn)(void *arg);
    void *arg;
};

struct worker {
    int fd;
    bool in_process;
    struct loaded_plugin lib;
    struct nomad_host host;
    struct nomad_plugin plugin;
    const struct plugin_kind *kind;
    union {
        struct nomad_driver driver;
        struct nomad_fetch fetch;
        struct nomad_secrets secrets;
        struct nomad_discovery discovery;
        struct nomad_storage storage;
        char of_any_kind[WORKER_OPS_MAX];
    } ops;
    struct nomad_instance instance;
    struct nm_arena *arena;
    char *alloc_dir;
    const char *allowed_networks; /* for a fetcher (base/destination.h); in `arena` */
    bool denies_containers;       /* for the process of one download (http_guard.h) */
    bool inited;

    pthread_mutex_t out_lock;
    struct strands *strands;
    struct strand *main, *collect, *metrics;

    pthread_mutex_t lock;
    /* signaled when an exec ends; destroying a task waits for its last exec */
    pthread_cond_t exec_ended;
    struct worker_task *tasks;
    struct worker_stream *streams; /* execs and fetches of the agent */
    struct worker_stream *runs;    /* exec_runs of the plugin */
    struct agent_call *calls;
    uint64_t next_id;
    bool broken; /* the agent is gone */

    pthread_mutex_t timer_lock;
    pthread_cond_t timer_change;
    pthread_t timer_thread;
    bool timer_started, timer_ending;
    struct worker_timer *timers, *timer_running;
    uint64_t timer_next;
};

/* Runs until the agent ends or closes the socket. `fd` is a stream socket and `image` a
 * sealed memfd; the worker closes both. `guest` is the program that the plugin is a
 * bridge for, or NULL. Returns 0, or -errno if the plugin could not be loaded. */
int worker_run(int fd, int image, const char *name, const struct nomad_guest *guest,
               bool in_process, kind_lookup *find_kind);

/* worker_calls.c */
void worker_dispatch(struct worker *worker, const struct pw_header *header,
                     const uint8_t *body);
/* Answers a plugin call: sends its result or, if `result` < 0, the error text that this
 * thread has stored for the call. job_send_error() sends `e`, including its location
 * (e->where).
 */
void job_send_result(struct worker_job *job, int result,
                     const struct nomad_schema *schema, const void *m);
void job_send_error(struct worker_job *job, const struct nm_error *error);
/* Calls the plugin's fingerprint function and sends the result. */
void job_fingerprint(struct worker_job *job,
                     int (*fn)(struct nomad_instance *in, struct nomad_fingerprint *out));
/* Decodes a block of settings, after adding the defaults. Errors have the prefix
 * "config". */
int job_config(const struct nomad_schema *schema, const nm_bytes *bytes, bool is_recovery,
               struct nm_arena *arena, void **ret, struct nm_error *reterr);
void operations_add(struct nm_arena *arena, nomad_strings *strings, const char *name,
                    bool exists);

/* worker_tasks.c: the table of tasks */
/* Returns a new reference to the task with this ID, or NULL. */
struct worker_task *worker_task_find(struct worker *worker, const char *id);
struct worker_task *worker_task_new(struct worker *worker, const struct pw_task *task,
                                    struct nm_arena *arena);
void worker_task_unref(struct worker_task *task);
/* Removes the task from the table. It is freed with its last reference. */
void worker_task_forget(struct worker_task *task);
/* Decodes configuration and state of a new task with the driver's schemas. */
int worker_task_decode(struct worker_task *task, const struct pw_task *message,
                       bool is_recovery, struct nm_error *error);
void worker_task_encode_state(const struct worker_task *task, struct nm_buf *out);
/* worker.c: begin() of the kinds that handle secrets */
void worker_init_secrets(struct worker *worker);
/* fetch_process.c: calls the plugin's fetch in a child process without privileges.
 * `download` is the agent's message, which says how this process is confined. */
struct fetch_download;
int fetch_process_run(struct worker_job *job, const struct nomad_fetch_request *request,
                      const struct fetch_download *download,
                      struct nomad_fetch_result *ret);
/* driver_host.c */
void driver_host_fill(struct worker *worker);
/* Returns true if the file of a mount point was deleted or replaced. */
bool worker_task_has_replaced_mount(const struct worker_task *task);

/* worker.c */
/* Returns false if the message is too large. An error then replaces a response, and other
 * messages are dropped. */
bool worker_send(struct worker *worker, enum pw_type type, uint64_t id,
                 const struct nomad_schema *schema, const void *obj);
void worker_send_bytes(struct worker *worker, enum pw_type type, uint64_t id, int first,
                       const void *data, size_t size);
/* Calls the agent and waits for the response, which is decoded into *ret (arena `arena`)
 * if `reply` is set. If the agent returns an error, its text becomes the error text of
 * the current plugin call. */
int worker_call_agent(struct worker *worker, enum pw_type type,
                      const struct nomad_schema *schema, const void *obj,
                      const struct nomad_schema *reply, struct nm_arena *arena,
                      void *ret);

/* services.c: each thread stores the reason (error text) of its current plugin call. */
void services_fill(struct nomad_host *host);
/* Delays a thread that sends too many messages to the agent. */
void services_limit_rate(struct worker *worker);
/* Monotonic deadline of the thread's current call; 0: none. */
void thread_set_deadline(int64_t ns);
int64_t thread_get_deadline(void);
void reason_clear(void);
int reason_set(int code, const char *what);
const char *reason_get(void);

/* worker_stream.c */
struct worker_stream *stream_new(struct worker *worker, uint64_t id);
void stream_free(struct worker_stream *stream);
void stream_add_input(struct worker_stream *stream, const void *data, size_t size);
/* Cancels the stream with the most unread input if the list has more than `max_bytes`.
 * The caller holds the lock of the worker. */
void streams_limit_input(struct worker_stream *list, size_t max_bytes);
/* Returns the driver's result, or an error with a reason if input was discarded. */
int stream_check_result(struct worker_stream *stream, int result);
void stream_set_size(struct worker_stream *stream, uint16_t rows, uint16_t cols);
void stream_cancel(struct worker_stream *stream);
/* For an exec_run: adds output, and sets the result. */
void stream_add_output(struct worker_stream *stream, int which, const void *data,
                       size_t size);
void stream_set_result(struct worker_stream *stream, int code, const char *what,
                       const void *data, size_t size);
int64_t stream_read(void *ref, void *data, size_t size);
/* Sends output of an exec. Blocks while the window is full, until a cancellation. */
void stream_write(void *ref, int which, const void *data, size_t size);
void stream_on_output_read(struct worker_stream *stream);
bool stream_resized(void *ref, uint16_t *rows, uint16_t *cols);
/* the caller holds w->lock */
struct worker_stream *stream_find(struct worker_stream *list, uint64_t id);
void stream_remove(struct worker *worker, struct worker_stream **list,
                   struct worker_stream *stream);
int service_exec_run(struct nomad_task *task, const struct nomad_exec *exec,
                     struct nomad_exec_io *io);

/* worker_timer.c */
uint64_t service_timer(struct nomad_instance *in, nomad_duration after,
                       void (*fn)(void *arg), void *arg);
void service_timer_stop(struct nomad_instance *in, uint64_t id);
void timers_end(struct worker *worker);

/* worker_http.c */
int service_http(const void *ref, const struct nomad_http_request *rq,
                 struct nomad_http_response *rs);
void service_http_free(struct nomad_http_response *rs);

/* These functions return the worker that an instance, a task, or a host service's `ref`
 * belongs to. Instances and tasks are both embedded in structs that point to their
 * worker. */
struct worker *worker_of_instance(const struct nomad_instance *in);
struct worker *worker_of_task(const struct nomad_task *task);
struct worker *worker_of(const void *ref);

#endif
