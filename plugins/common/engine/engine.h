/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the code that drivers share for container engines with Docker's API: Docker
 * itself, and Podman with the path prefix /libpod.
 *
 * Each plugin implements engine_send(), which adds the address of its engine. The files
 * below use only request paths that exist in both APIs.
 *
 *   engine.c    requests
 *   paths.c     sources of mounts, and files of tasks
 *   box.c       a running container: one thread waits for its exit, another one forwards
 *               its output
 *   second_run.c  restarts of a container by another program
 *   cores.c     processors of containers without reserved ones
 *   exec.c      commands inside a container; exec_direct.c runs them without the engine
 *   stuck_start.c  starts that hang in the OCI runtime
 *   machine.c   restarts and shutdowns of the machine
 *   metadata.c  the parent control group that denies metadata services
 *   frames.c    splits the engine's output */
#ifndef ENGINE_H
#define ENGINE_H

#include <errno.h>
#include <jansson.h>
#include <limits.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/net/answer.h"
#include "common/text/json.h"
#include "common/text/text.h"
#include "nomad/driver.h"
#include "nomad/http.h"

/* ---- requests ---------------------------------------------------------------------- */
/* Returns true if the result `code` of a request for `path` shows that the engine does
 * not respond. A download that exceeds its time limit is a failure of the registry
 * instead, and a job can make a response too large (-EFBIG). */
bool engine_result_is_loss(int code, const char *path);
/* Implemented by the plugin: adds the engine's address and the prefix of its API to the
 * path ("/containers/json"), and sends the request through the host. */
int engine_send(const void *ref, struct nomad_instance *in, struct nomad_http_request *rq,
                struct nomad_http_response *rs, const char *path);

/* Sends one request; fmt is its path, formatted by text_url_format(). Returns 0 and the
 * HTTP status in *ret, or a negative code if the engine could not be reached. ret->json
 * is the response, or NULL. With a status of 300 or higher, ret->message is the engine's
 * error text. */
int engine_request(const void *ref, struct nomad_instance *in, const char *method,
                   json_t *body, struct http_answer *ret, const char *fmt, ...)
    __attribute__((format(printf, 6, 7)));
/* Asks for the description of an image. Returns -EFBIG after nomad_fail() if it is too
 * large, or has too many values. */
int engine_inspect_image(struct nomad_task *task, const char *name,
                         struct http_answer *ret);
/* Like engine_request(), with the method, `timeout` and `poll` of `rq`. An engine can
 * hang on one container, and neither a stop nor another task must wait long for such a
 * request. */
int engine_request_limited(const void *ref, struct nomad_instance *in,
                           struct nomad_http_request rq, json_t *body,
                           struct http_answer *ret, const char *fmt, ...)
    __attribute__((format(printf, 6, 7)));
#define ENGINE_TIMEOUT_NS 60000000000
/* Returns the time limit of requests without their own. Each driver defines this. */
nomad_duration engine_get_timeout(const struct nomad_instance *in);
#define ENGINE_BRIEF_NS 10000000000
/* Values for `rq`: a request with a time limit, and one that the task's stop cancels. */
#define ENGINE_WITHIN(verb, ns)                                                          \
    ((struct nomad_http_request){ .method = (verb), .timeout = { ns } })
#define ENGINE_UNTIL_STOP(verb, task)                                                    \
    ((struct nomad_http_request){                                                        \
        .method = (verb), .poll = engine_poll_task, .ref = (task) })
/* Sends the request `rq` to the path `fmt`. The caller sets the other members of `rq`. */
int engine_request_raw(const void *ref, struct nomad_instance *in,
                       struct nomad_http_request *rq, struct nomad_http_response *rs,
                       const char *fmt, ...) __attribute__((format(printf, 5, 6)));
void engine_read_error(const void *body, size_t n, char *out, size_t size);
/* Returns cause and remedy for an error message of the engine, as a constant text that
 * ends with the words that introduce this message. */
const char *engine_explain_error(const char *message);
/* Returns the code for the error message of a start: -EOVERFLOW if a line of the mount
 * table is too long for runc, and otherwise -EIO. */
int engine_get_error_code(const char *message);
/* Returns the end of an error message, without the engine's layers and their IDs. */
const char *engine_shorten_error(const char *message);
char *text_to_base64url(const char *text); /* the caller frees the result */
/* Adds a job's ulimits ("nofile" = "1024:4096") to `object`, the request body that
 * creates a container. `keys` holds the API's JSON keys for the list, a limit's name, its
 * soft value and its hard value. */
int engine_set_ulimits(struct nomad_task *task, const nomad_map *limits, json_t *object,
                       const char *const keys[4]);
/* Applies "Limits on size of arguments and environment" of execve(2) to a container with
 * these ulimits. `entrypoint` and `command` are arrays, or NULL. */
int engine_check_lengths(struct nomad_task *task, const json_t *entrypoint,
                         const json_t *command, const nomad_map *limits);
int engine_check_hostname(struct nomad_task *task, const char *name);
/* Fails if the description of a created container is so large that the driver could not
 * read its exit. Call it before each start, after the last change of the container:
 * -EFBIG then shows that a container has never run. */
int engine_check_description(struct nomad_task *task, const char *container);
/* Returns -EPERM after nomad_fail() if a folder replaces /dev of a created container. The
 * runtime then leaves the node's /dev/null as the input, and root in the container owns
 * this file. The check reads the container, because an image can also add a mount.
 * `allows_node_paths` is volumes.enabled, with which each job can mount that file. */
int engine_check_dev_mount(struct nomad_task *task, const char *container,
                           bool allows_node_paths);
/* Reports the refusal of that check with nomad_fail(), and returns `code`. */
int engine_refuse_dev_mount(struct nomad_task *task, int code);
/* Returns true if the operator gives the node's /dev to the task, as a host volume or for
 * a storage plugin. */
bool engine_task_has_node_devices(const struct nomad_task *task);
/* Starts and removes a helper container that has ulimits and sysctls of the task. Fails
 * only if the kernel rejects a value. The maximum of a ulimit depends on the rights and
 * the limits of the engine's process, which the engine does not report. */
int engine_probe_limits(struct nomad_task *task, const char *container);
/* Fails if engine_set_ulimits() would reject a value that contains no variable. */
int engine_validate_ulimits(struct nomad_instance *instance, const nomad_map *limits);
/* Returns true if the text is a number from 0 to 65535. */
bool engine_is_port(const char *text);
/* Fails if a value of port_map is neither a port nor has a variable. */
int engine_validate_port_map(struct nomad_instance *instance, const nomad_map *ports);
/* Returns the period for cpu_hard_limit, and stores the quota of the task in this period.
 * Raises both to the minimum of the kernel; an engine reads 0 as no limit. */
int64_t engine_get_cpu_limit(const struct nomad_task *task, int64_t period_us,
                             int64_t *ret_quota_us);
/* Checks that cpu_cfs_period is in the range of the kernel. */
int engine_check_cpu_period(struct nomad_task *task, int64_t period_us);
/* A driver repeats a start during which the engine has stopped. The task can be the
 * cause, so after this many attempts the restart policy decides. */
#define ENGINE_LOSSES_MAX 3
/* Fails the start after the last of these attempts. Returns -EAGAIN. */
int engine_fail_losses(struct nomad_task *task);
/* Cancels a slow request of a stopped task: use it as `poll`, with the task as `ref`.
 * Otherwise the agent would terminate the driver, which also serves other jobs. */
int engine_poll_task(void *ref);
/* Loads an image archive into the engine. `path` is relative to the task's folder. *ret
 * is the engine's response, which the caller frees; ret can be NULL. */
int engine_load_image(struct nomad_task *task, const char *path, json_t **ret);
/* Returns the container port for a group port that does not specify one (`to`): the only
 * TCP port that the image exposes. If the image does not expose exactly one, returns the
 * port number on the node, and adds a task event if `report` is true. */
int64_t engine_find_exposed_port(struct nomad_task *task, const struct nomad_port *p,
                                 const char *image, bool report);
/* Sets the variables such as NOMAD_PORT_<label> to the port inside of the container, if
 * they have the port of the node. `variables` is an object, or a list of NAME=VALUE. */
void engine_set_port_variables(json_t *variables, const struct nomad_port *port,
                               int64_t inside);

/* ---- paths (paths.c) --------------------------------------------------------------- */
/* Removes "." and ".." from an absolute path without reading the file system. */
void engine_normalize_path(char *path);
/* Returns true during the call `prefetch`. The drivers then build the request for the
 * container only to check it: the task has no folders, volumes or devices yet. */
bool engine_is_dry_run(const struct nomad_task *task);
/* Returns the source of a mount for a path that the host has set, such as
 * task->local_dir. Never give the engine the path itself. */
int engine_get_source(struct nomad_task *task, const char *host_path,
                      char ret_source[static PATH_MAX]);
/* Does the same for a volume of the group. If `is_untrusted`, the source of a read-only
 * volume is read-only itself. */
int engine_get_volume_source(struct nomad_task *task, const struct nomad_mount *mount,
                             bool is_untrusted, char ret_source[static PATH_MAX]);
/* Does the same for the source of a mount in a job. Sources outside the folders of tasks
 * are rejected unless the operator has enabled volumes. `options` contains the
 * propagation mode, such as "ro,rshared", or is NULL. */
int engine_get_job_source(struct nomad_task *task, bool volumes_enabled,
                          const char *source, const char *target, const char *options,
                          char ret_source[static PATH_MAX]);
/* Returns the engine's name for the propagation of a volume, or NULL for a private one.
 * A container that cannot mount has no use for "rshared", and gets "rslave": otherwise
 * the volumes that the engine mounts below this one would appear on the node, where they
 * are writable. */
const char *engine_get_propagation(const struct nomad_mount *mount, bool is_privileged,
                                   const nomad_strings *added_capabilities);
/* Opens a regular file of the allocation for reading. `path` is relative to the task's
 * folder. Returns a descriptor or -errno. */
int engine_open_archive(struct nomad_task *task, const char *path);

/* ---- running containers ------------------------------------------------------------ */
/* Position up to which a container's output was forwarded, and the boot ID of the machine
 * when the container was started. This struct is saved with the task's state: a driver's
 * state has this struct as its member `output`, and OUTPUT_FIELDS among its rows. */
struct output_place {
    int64_t log_second, log_nano; /* time stamp of the last forwarded line */
    int64_t out_mark, err_mark;   /* size of the task's log files at that time */
    /* boot ID of the machine when the container was started; "": box_init() sets it */
    const char *boot_id;
    bool has_overdue_event; /* only for box_request_exit() */
    /* Unix time of the driver's own start, and the address that the host has received.
     * Earlier builds have saved neither. */
    int64_t started_ns;
    const char *address;
    char address_buffer[64];
};
#define OUTPUT_FIELD(T, member, ...)                                                     \
    {                                                                                    \
        .size = sizeof(struct nomad_field), .offset = offsetof(T, output.member),        \
        .name = #member, .sub = NULL, .kind = NOMAD_KIND_OF(T, output.member),           \
        __VA_ARGS__                                                                      \
    }
#define OUTPUT_FIELDS(T)                                                                 \
    OUTPUT_FIELD(T, log_second,                                                          \
                 .doc = "Time stamp of the last forwarded line, in seconds."),           \
        OUTPUT_FIELD(T, log_nano, .doc = "Nanoseconds of this time stamp."),             \
        OUTPUT_FIELD(T, out_mark, .dflt = "-1",                                          \
                     .doc = "Size of the task's log of standard output at this time."),  \
        OUTPUT_FIELD(T, err_mark, .dflt = "-1",                                          \
                     .doc = "Size of the task's log of standard error at this time."),   \
        OUTPUT_FIELD(T, has_overdue_event, .doc = "An overdue exit was reported."),      \
        OUTPUT_FIELD(T, started_ns, .doc = "Start time of the container."),              \
        OUTPUT_FIELD(T, address, .doc = "Address of the container at this time."),       \
        OUTPUT_FIELD(T, boot_id, .doc = "The kernel's boot ID when it was started.")

/* ---- the machine (machine.c) ------------------------------------------------------- */
/* Returns true if the machine's current boot ID differs from output->boot_id. If
 * output->boot_id is empty (the container has just been started), sets it and returns
 * false. */
bool machine_was_restarted(struct output_place *output);
/* Returns true if the init system reports a shutdown. */
bool machine_is_stopping(void);
/* If the machine is shutting down, records this, so that the next plugin process can tell
 * why containers exited. Called when the plugin stops. */
void machine_stop_record(const struct nomad_instance *in);
/* Removes the record of a shutdown that did not happen. Called when the plugin starts. */
void machine_stop_forget(const struct nomad_instance *in);

#define ENGINE_CPUS 1024 /* size of a list of processors such as "0-3,8" */
struct engine_container {
    struct nomad_task *task;
    struct engine_container *next; /* next in the list of cores.c */
    /* shared processors that the container uses now, unless it is pinned */
    char cpus[ENGINE_CPUS];
    bool pinned; /* the container has reserved processors, or its job names them */
    struct output_place *output;
    char id[80];
    bool logs; /* its output is forwarded */
    /* The engine omits lines from a followed log after the exit of the container. */
    bool follow_is_lossy;
    /* The part of such a log that arrived after the exit, for stdout and stderr. The
     * logger discards this reserve when it reads the same lines without gaps. */
    struct box_reserve {
        char *text;
        size_t size;
    } reserve[2];
    /* the machine was restarted since the container was started */
    bool machine_restarted;
    pthread_mutex_t lock;
    pthread_cond_t changed;
    bool exited, closing;   /* closing: both threads must end */
    _Atomic bool is_killed; /* box_kill_processes() has succeeded */
    _Atomic pid_t pid;      /* from the last successful box_inspect(), or 0 */
    _Atomic bool has_no_ports; /* box_inspect() has found no published port */
    /* box_inspect() has found a restart that ends the task. */
    _Atomic bool has_second_run;
    /* Start time of the run that box_inspect() saw last, or 0. */
    int64_t watched_start_ns;
    int refused_stops; /* number of stops whose signal the engine did not accept */
    struct nomad_exit exit;
    pthread_t waiter, logger;
    bool waiter_on, logger_on;
    int64_t log_second, log_nano, saved_at;
};
void box_init(struct engine_container *container, struct nomad_task *task, const char *id,
              struct output_place *output);
void box_done(struct engine_container *container);
/* Starts the threads. waiter(arg) calls box_report() once, or returns when the box is
 * closing. */
int box_watch(struct engine_container *container, void *(*waiter)(void *arg), void *arg);
/* makes the threads exit without reporting the container's exit */
void box_close(struct engine_container *container);
void box_unwatch(
    struct engine_container *container); /* calls box_close() and joins the threads */
bool box_is_closing(struct engine_container *container);
int box_poll_closing(void *container); /* box_is_closing() as `poll` of a request */
/* Forwards the reserve. Call it after box_unwatch() if no recovery will read the log. */
void box_forward_reserve(struct engine_container *container);
/* Returns the ID of the container's process, 0 if the engine reports none, or -ESRCH if
 * the reported process has exited or is in another PID namespace. */
pid_t box_find_process(struct engine_container *container);
/* Sleeps until the time is over or the box is closing. Returns true if it is closing. */
bool box_sleep(struct engine_container *container, int64_t ns);
/* Waits until the container has exited or the time is over (0: does not wait). Returns
 * true if it has exited. */
bool box_wait(struct engine_container *container, int64_t timeout_ns);
/* Sends a signal. Returns 0 also if the container has already exited. */
int box_kill(struct engine_container *container, const char *signal);
/* Requests the description of the container. box_close() cancels the request. */
int box_inspect(struct engine_container *container, struct http_answer *ret);
/* Sends a request that the engine answers at the exit. `query` is not escaped. Call
 * box_inspect() first. box_close() cancels the request. `exit_fd` becomes readable at the
 * exit, or is -1. */
int box_request_exit(struct engine_container *container, const char *query, int exit_fd,
                     struct nomad_http_response *ret);
/* Cancels a request of a fingerprint, as its `poll` function, if the engine neither
 * reports the exit of a container nor answers a ping. */
int engine_poll_frozen(void *instance);
/* Kills the container without its engine. Returns true if no process remains. */
bool box_kill_processes(struct engine_container *container);
/* Sends the signal, and SIGKILL after the timeout. Returns 0 when the container has no
 * processes and no ports. */
int box_stop(struct engine_container *container, int64_t timeout_ns, const char *signal);
/* Returns true if a restart of the machine terminated the container, so that its exit
 * code is not the task's result. container->exit must contain the exit; `state` is the
 * container's state as the engine reports it. */
bool box_is_interrupted(const struct engine_container *container, const json_t *state);
/* Reports the exit in container->exit to the host. error: why the exit status is unknown,
 * or NULL. A second run is stopped first. */
void box_report(struct engine_container *container, const char *error);
/* Reports a container that was removed before its exit was read. */
void box_report_removed(struct engine_container *container);

/* ---- starts that hang in the OCI runtime (stuck_start.c) --------------------------- */
struct start_guard {
    struct nomad_task *task;
    int64_t deadline_ns; /* monotonic; 0: none */
    int64_t stop_ns;     /* when the guard first saw the stop of the task, or 0 */
    bool has_killed;
};
/* Returns the settings of a request that can wait for the start of the task's container,
 * and initializes `guard`, which must outlive the request. If the runtime is still
 * creating the container, the guard kills it: after a stop of the task, and for an
 * untrusted task also shortly before the timeout. The engine then answers. */
struct nomad_http_request start_guard_request(struct start_guard *guard,
                                              struct nomad_task *task, bool is_trusted,
                                              const char *method);
/* A probe of a job's image needs this variable with the ID of the task, because the
 * launcher kills only the containers of tasks. */
#define PROBE_VARIABLE "NOMAD_PROBE_OF"
/* Starts such a probe with a guard. The caller frees the answer. */
void engine_start_probe(struct nomad_task *task, const char *id, struct http_answer *ret);
/* Reports with nomad_fail() why the guard has killed the container. */
int start_guard_fail(const struct start_guard *guard);

/* ---- restarts by another program (second_run.c) ------------------------------------ */
/* Returns the Unix time in a member of the engine's answer, or 0 if it has none. */
int64_t engine_get_time_ns(const json_t *object, const char *name);
/* Records the run that the driver has started. Call it before box_watch(). */
void output_set_first_run(struct output_place *output, const json_t *description,
                          const char *address);
/* Sets has_second_run if the engine's description shows such a run. */
void box_note_run(struct engine_container *container, const json_t *description);
/* Waits until the engine has stopped the container. Returns false if the box is
 * closing. */
bool box_stop_second_run(struct engine_container *container);

/* Removes a container with its anonymous volumes. Returns false if it may remain. */
bool engine_remove(struct nomad_task *task, const char *id);

/* ---- processors -------------------------------------------------------------------- */
/* Returns true if the process belongs to the container. The engine may run on another
 * machine or in another PID namespace, where the same process ID belongs to another
 * process. */
bool process_is_inside(int64_t pid, const char *container);

/* Implements the driver's function `cores`: moves containers to the shared processors. */
void engine_cores(struct nomad_instance *in, const char *shared);
/* Returns the processors for the container that this thread is creating; "": all. */
const char *cores_get_shared(void);
/* Implemented by the plugin: returns the body of POST /containers/ID/update that sets the
 * processors. */
json_t *engine_cpus(const char *cpus);
/* Adds a container to the list of containers that engine_cores() updates. If the shared
 * processors have changed since the container was created, this function moves the
 * container to them. box_watch() calls this function. */
void cores_add_box(struct engine_container *container);
/* Removes a container from the list that engine_cores() updates. box_unwatch() calls this
 * function. */
void cores_remove_box(struct engine_container *container);

/* ---- commands inside --------------------------------------------------------------- */
/* Asks the engine to run a command. Use it only for trusted containers, because the
 * engine reads their files. */
int engine_exec(struct nomad_task *task, const char *id, struct nomad_exec_io *io);
/* Runs a command through the launcher. `id` is the complete ID of the container. */
int engine_exec_directly(struct nomad_task *task, const char *id,
                         struct nomad_exec_io *io);

/* Returns the CPU shares of a task. Runtimes reject values outside the kernel's range. */
static inline int64_t engine_cpu_shares(int64_t cpu_mhz)
{
    enum { SHARES_MIN = 2, SHARES_MAX = 262144 };

    if (cpu_mhz < SHARES_MIN)
        return SHARES_MIN;
    return cpu_mhz > SHARES_MAX ? SHARES_MAX : cpu_mhz;
}

#endif
