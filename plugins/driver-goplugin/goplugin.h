/* SPDX-License-Identifier: Apache-2.0 */
/* driver-goplugin: runs task drivers and device plugins made for HashiCorp Nomad, which
 * are separate programs with a gRPC interface (hashicorp/go-plugin).
 *
 *   peer.c     the program: start, recovery, log and end
 *   config.c   encodes blocks of job and agent files
 *   task.c     start, stop and exit of tasks    task_config.c  a task as a message
 *   output.c   output of tasks                  stats.c     resource usage
 *   exec.c     commands inside tasks            network.c   networks that drivers create
 *   device.c   device plugins                   latest_message.c    streams of updates
 *   goplugin.c functions of the driver for the host
 *   processes.c kills the processes of lost tasks
 *
 * Each worker process serves one program, so its data is global (peer). If the program
 * exits, the worker exits, too. The host then starts another worker, which recovers the
 * tasks. If only the worker exits, the program and its tasks continue, and the next
 * worker connects to them. */
#ifndef GOPLUGIN_H
#define GOPLUGIN_H

#include <errno.h>
#include <jansson.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/net/grpc.h"
#include "nomad.pb-c.h"
#include "nomad/device.h"

#define SECOND 1000000000LL
#define TYPE_DRIVER 2
#define TYPE_DEVICE 3
#define NETWORK_GROUP 1
#define NETWORK_NONE 3
#define BASE "/hashicorp.nomad.plugins.base.proto.BasePlugin/"
#define DRIVER "/hashicorp.nomad.plugins.drivers.proto.Driver/"

#define DEVICE "/hashicorp.nomad.plugins.device.DevicePlugin/"

/* ---- the program (peer.c) ---------------------------------------------------------- */
struct goplugin_peer {
    const char *path, *data_dir;
    char address[200]; /* "unix:/..." */
    int pid, pidfd;
    /* start time of the process, used to detect that its pid was reused */
    unsigned long long started;
    bool is_child; /* the program is a child process, so its exit status can be read */
    int log;       /* log file with its stderr */
    bool leaving;  /* the program is being stopped */
    struct grpc_cancel cancel; /* cancels all long calls */
    Go__Info *info;
    Go__Schema *settings, *task;
    Go__CapabilitiesAnswer *answer;
    Go__Capabilities *can; /* part of `answer`, not freed separately */
};
extern struct goplugin_peer peer;

/* Starts the program, or connects to a running one, and waits until it responds. Returns
 * 0, or a negative errno with the reason in guest->why. */
int peer_open(const struct nomad_guest *guest);
/* Starts the threads that watch the program and copy its log. Called by init. */
int peer_watch(struct nomad_instance *in);
/* Cancels all long calls. */
void peer_leave(void);
/* Closes the connection. If `stay` is true, the program keeps running, because it still
 * has tasks. */
void peer_close(bool stay);

struct grpc_call peer_call(const char *method, const ProtobufCMessageDescriptor *reply,
                           int64_t timeout_ns);
/* Sends a request. If the program has ended, this function does not return and the worker
 * process exits. */
void *peer_ask(const struct grpc_call *call, const void *request, struct grpc_status *st);

/* ---- streams of updates (latest_message.c) ----------------------------------------- */
/* The latest message of a stream: the driver sends one after each change, and the host
 * reads the latest one when it needs it. All members after the first four are private to
 * latest_message.c. */
struct latest_message {
    const char *method;
    const ProtobufCMessageDescriptor *type;
    int64_t interval_ns; /* 0: the request has no interval */
    bool is_sent_once;   /* a new stream need not repeat an unchanged message */
    struct nomad_instance *in;
    pthread_mutex_t lock;
    pthread_cond_t changed;
    pthread_t thread;
    bool running;
    unsigned end_count; /* successive streams that have ended without a later message */
    time_t ended_s;     /* monotonic time of the last end */
    void *message;
    char error[300];
};
void latest_start(struct latest_message *message, struct nomad_instance *in);
/* Returns the latest message, which does not change until latest_release(), or NULL with
 * the reason in message->error. A message expires soon after the end of its stream. */
const void *latest_hold(struct latest_message *message);
void latest_release(struct latest_message *message);
void latest_end(struct latest_message *message); /* called after peer_leave() */
/* returns the value with its unit; the caller frees it */
char *attribute_text(const Go__Attribute *a);

/* ---- devices (device.c) ------------------------------------------------------------ */
extern const struct nomad_device device;
void devices_listen(struct nomad_instance *in);
void devices_stop_listening(void);

/* ---- blocks (config.c) ------------------------------------------------------------- */
/* Encodes a block. json: the block, or "" for an empty one. The caller frees ret->data.
 * Returns false with an error message in why. */
bool config_encode(const Go__Spec *spec, const char *json, ProtobufCBinaryData *ret,
                   char *reason, size_t why_n);
/* Returns a line that lists the accepted names. The caller frees it. */
char *config_words(const Go__Spec *spec);

/* ---- tasks ------------------------------------------------------------------------- */
/* State that is saved with the task. */
struct goplugin_state {
    const char *driver_state; /* encoded with base64 */
    /* version of driver_state; -1: the driver has not started the task */
    int64_t version;
    bool is_requested;         /* the driver may have received StartTask */
    int64_t starter;           /* ID of the program that may be in StartTask, or 0 */
    int64_t requested_s;       /* monotonic time of StartTask */
    struct nomad_exec carrier; /* process that forwards the output */
};
struct goplugin_whole {
    nomad_any config;
};

struct goplugin_task {
    struct nomad_task *task;
    struct goplugin_task *next;
    char *driver_state;
    struct grpc_cancel cancel;
    pthread_t waiter, measurer;
    bool waiter_on, measurer_on;
    pthread_mutex_t lock;
    pthread_cond_t changed;
    bool exited;
    int64_t stop_deadline_s;  /* monotonic; 0 before the first stop */
    struct nomad_stats stats; /* latest measurement; size is 0 if there is none */
    int measure_error;
};
int task_start(struct nomad_task *task, struct nomad_network *ret_network);
int task_recover(struct nomad_task *task);
int task_stop(struct nomad_task *task, nomad_duration timeout, const char *signal);
int task_signal(struct nomad_task *task, const char *signal);
int task_exec(struct nomad_task *task, struct nomad_exec_io *io);
int task_stats(struct nomad_task *task, struct nomad_stats *ret);
void task_destroy(struct nomad_task *task);
void task_forget(struct nomad_task *task);
/* Returns how many tasks were still running when task_forget() released them. */
unsigned tasks_count_left_behind(void);
/* Starts and stops reading the driver's events about its tasks. */
void tasks_listen(void);
void tasks_stop_listening(void);

/* Output of a task (output.c). output_start() is called before the start of the task.
 * output_path() returns the path for its stdout or stderr, which the caller frees. The
 * other functions wait until all output is forwarded, and clean up. */
int output_start(struct nomad_task *task);
char *output_path(const struct nomad_task *task, int fd);
void output_drain(const struct nomad_task *task);
void output_forget(const struct nomad_task *task);

/* Processes (processes.c). These variables mark the processes of a task and its carrier.
 * Their value is the ID of the task, which differs for each start. */
#define RUN_VARIABLE "NOMAD_TASK_RUN_ID"
#define CARRIER_VARIABLE "NOMAD_CARRIER_ID"
struct goplugin_process {
    int pid, parent;
    unsigned long long started; /* in clock ticks; 0 if the process has ended */
    bool lacks_main_thread;
};
struct goplugin_process process_read(int pid);
/* Call this function before the host learns of the end: the worker can exit afterward. */
void processes_kill(const struct nomad_task *task);

/* Networks of groups that the driver creates (network.c). network_read() returns NULL if
 * the driver has created none for this allocation; the caller frees the result with
 * grpc_free(). */
int network_make(struct nomad_instance *in, const char *alloc_id, const char *hostname,
                 char *ret_path, size_t size);
void network_end(struct nomad_instance *in, const char *alloc_id);
Go__Network *network_read(const char *alloc_id);

/* Returns the message that describes a task to the driver, or NULL after nomad_fail. The
 * caller frees it with grpc_free(). */
Go__Task *describe_task(struct nomad_task *task, bool needs_config);

#endif
