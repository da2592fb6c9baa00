/* SPDX-License-Identifier: Apache-2.0 */
/* driver-kubernetes: runs tasks as pods of a Kubernetes cluster (1.20 and later).
 *
 *   kube.c     functions of the driver          config.c   configuration and state
 *   start.c    start and recovery               pod.c      a task's pod as JSON
 *   files.c    the task's files in the pod      objects.c  other objects of a task
 *   watch.c    changes of pods                  status.c   interprets the status of a pod
 *   output.c   output and exit                  exec.c     commands inside pods
 *   stats.c    resource usage                   confine.c  limits for a task's objects
 *   restricted.c  defaults for Pod Security
 *   anchor.c   lifetime of other objects        external.c cleanup for other clients
 *
 * Requests to the cluster are sent by common/kubernetes.
 *
 * Threads: one thread per namespace watches all pods of this node in that namespace. One
 * thread per pod forwards its output and reports its exit. struct pod is shared by them
 * and the host's calls, protected by its lock.
 *
 * The name of a pod is derived from the task's ID. So each start of a task has exactly
 * one pod, even if the start was interrupted. */
#ifndef KUBE_H
#define KUBE_H

#include <errno.h>
#include <jansson.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/kubernetes/kubernetes.h"
#include "nomad/driver.h"
#include "nomad/external.h"
#include "nomad/http.h"

#define SECOND 1000000000LL
#define NAME_MAX_ 64 /* size of the name of a pod, including the zero byte */

/* ---- configuration (config.c) ------------------------------------------------------ */
struct toleration {
    const char *key;
    const char *operator;
    const char *value, *effect;
    int64_t seconds;
};
struct volume {
    const char *name, *mount_path, *sub_path, *claim, *config_map, *secret, *host_path;
    bool empty_dir, read_only;
};
struct config {
    const char *image, *image_pull_policy, *command, *work_dir, *namespace,
        *service_account;
    const char *container, *pod_spec, *manifest;
    nomad_strings args, ports, image_pull_secrets;
    nomad_map env, labels, annotations, node_selector, limits;
    nomad_blocks toleration, volume;
    int64_t gpus;
    bool tty;
};
struct state {
    const char *namespace, *pod, *uid;
    int64_t log_second, log_nano; /* time stamp of the last forwarded line */
    int64_t log_same;             /* number of lines with this time stamp */
    int64_t log_mark;             /* size of the task's log file at that time */
};
extern const struct nomad_schema config_schema, state_schema;

/* ---- status of a pod (status.c) ---------------------------------------------------- */
enum life { POD_WAITS, POD_RUNS, POD_ENDED, POD_GONE };
struct pod_status {
    enum life life;
    char reason[64]; /* "ImagePullBackOff", "Unschedulable", "OOMKilled" */
    char message[600];
    int64_t code, signal;
    bool oom, unclear; /* unclear: the exit is unknown, and message contains the reason */
    bool silent;       /* the node does not respond to the cluster */
    bool deleted;    /* the pod was deleted, and its node has not confirmed the end yet */
    bool lost;       /* the node did not confirm the end in time */
    bool disrupted;  /* the pod was deleted, evicted or preempted before its program ended
                      */
    int64_t grace_s; /* grace period of a deleted pod */
    char ip[64], node[256];
};
void pod_get_status(const json_t *pod, const char *container, struct pod_status *ret);

/* ---- pods -------------------------------------------------------------------------- */
#define NODE_LABEL "nomad.node_id" /* label: the node that the pod belongs to */
#define ALLOC_LABEL "nomad.alloc_id"
#define INSTANCE_LABEL "nomad.instance" /* label: see instance_format_hash() */
/* annotation: ID of the task run that created the pod */
#define TASK_NOTE "nomad.task_id"
/* annotation: the container that is the task */
#define CONTAINER_NOTE "nomad.container"
/* annotation: the Nomad namespace of the job that created an object */
#define TENANT_NOTE "nomad.namespace"
#define MARK_NOTE "nomad.output" /* annotation: log_mark when the pod was created */
struct kubernetes_watch;
struct pod {
    struct pod *next; /* next in the plugin's list */
    struct nomad_task *task;
    struct kubernetes_watch *watch;
    char namespace[NAME_MAX_], name[NAME_MAX_], uid[64], container[NAME_MAX_];
    uint64_t files;       /* hash of the files in the pod's secret */
    uint64_t files_shown; /* hash of the files that the container has; 0: unknown */
    pthread_mutex_t files_lock;
    pthread_mutex_t lock;
    pthread_cond_t changed;
    bool closing;     /* the thread must end */
    bool is_stopping; /* the host has requested the end of the pod */
    struct pod_status now;
    uint64_t version; /* version of the pod that `now` was read from */
    int64_t ended_at; /* monotonic; 0: the pod has not ended */
    int64_t ends_at;  /* end of the grace period, monotonic; 0: not deleted */
    bool silent_told; /* a task event has reported that the node does not respond */
    bool exited;      /* the exit was reported to the host */
    uint32_t round;   /* sequence number of the last list that contained the pod */
    /* the kubelet summary or the metrics server is not accessible (stats.c) */
    bool no_summary, no_metrics;
    double used_ns;
    int64_t used_at;
    pthread_t teller;
    bool teller_on;
    /* The last complete line that was forwarded (time stamp, and number of lines with the
     * same one), and the number of bytes after it that were forwarded, too. */
    int64_t log_second, log_nano, log_same, log_over, saved_at, refresh_at;
};
struct plugin_state {
    struct kube cluster; /* must be the first member: see kubernetes.h */
    struct pod *list;
    struct kubernetes_watch *watches;
    bool cluster_responded; /* the cluster has responded since the plugin started */
    int64_t looked_at;      /* last search for unknown pods, monotonic seconds */
    pthread_mutex_t lock;
    pthread_cond_t wake; /* signaled when a pod is added or the plugin ends */
};
static inline struct plugin_state *plugin_of(struct nomad_instance *in)
{
    return in->state;
}

/* pod.c: the objects that a start sends to the cluster. */
struct kubernetes_plan {
    /* objects: those of the manifest, without the pod */
    json_t *pod, *objects, *env, *files;
    uint64_t files_hash;
    char namespace[NAME_MAX_], name[NAME_MAX_], container[NAME_MAX_];
};
int plan_make(struct nomad_task *task, struct kubernetes_plan *ret);
/* Makes and discards a plan without the files of the task, for the call `prefetch`. */
int plan_check(struct nomad_task *task);
void plan_done(struct kubernetes_plan *plan);
/* Returns a member that is an object or a list, which is created if it is missing.
 * Returns NULL if `object` is not an object. */
json_t *json_get_or_add(json_t *object, const char *key, bool list);
void pod_name(const struct nomad_task *t, char ret[NAME_MAX_]);
/* Checks the parts of a task configuration that can be validated without a task. */
int pod_check(struct nomad_instance *in, const struct config *config);

/* confine.c: sets the namespace of the pod if it has none, and checks that the pod and
 * the other objects stay inside the part of the cluster that the job can use. */
int plan_confine(struct nomad_task *task, struct kubernetes_plan *plan);
/* Refuses a pod, or a template of pods, that would slow down the lists of pods. */
int pod_check_size(struct nomad_task *task, json_t *pod);
#define GRACE_FIELD "terminationGracePeriodSeconds" /* of a pod and of its probes */

/* restricted.c: returns true if the plugin has pod_security = "restricted". */
bool restricted_is_enabled(const struct nomad_instance *in);
/* Adds the fields that this level requires to the spec of a pod, unless it has them. */
void restricted_set_defaults(json_t *spec);

/* files.c: these functions return the task's environment and files as the data of
 * Kubernetes secrets. */
json_t *files_env(struct nomad_task *task);
/* Fails if the variables exceed a secret, or one exceeds the limit of a usual node and
 * the container does not override it. */
int files_check_env(struct nomad_task *task, const json_t *container);
/* Adds volumes and mounts for the files to the pod; if `volumes` is NULL, only the
 * files that can change are read. Returns NULL after nomad_fail. */
json_t *files_read(struct nomad_task *task, json_t *volumes, json_t *mounts,
                   const char *name, uint64_t *ret_hash);
/* Copies changed files to the pod's secret. Returns false if the request has failed. */
bool files_refresh(struct pod *pod);
/* Copies changed files, and waits until the container sees them. The kubelet updates
 * them some time after the secret changes. */
void files_deliver(struct pod *pod, int64_t timeout_ns);

/* objects.c: the secrets of a pod, and the objects of its manifest. */
/* Creates or updates a secret of the task, and frees data. */
int secret_apply(struct nomad_task *task, const char *namespace, const char *pod,
                 const char *end, json_t *data);
/* Creates the objects of the manifest. References for objects_own() are added to `made`.
 */
int objects_apply(struct nomad_task *task, const char *namespace, const json_t *objects,
                  json_t *made);
/* Makes the pod an owner of its secrets, and of the objects in `made`, if not NULL. */
void objects_own(const struct pod *pod, const json_t *made);
void secrets_remove(const struct pod *pod);

/* anchor.c: config maps that keep the objects of a manifest while the job has no pod. */
#define ANCHOR_PREFIX "nomad-anchor-"
#define ANCHOR_LABEL "nomad.anchor_of" /* label: identifies the instance of a task */
#define ANCHOR_NOTE "nomad.anchor"     /* annotation: UID of the anchor of an object */
#define JOB_NOTE "nomad.job_id"
struct kubernetes_owner {
    const char *kind;
    char name[NAME_MAX_], uid[64];
};
#define HASH_SIZE 17
/* Formats a hash that is equal for a task and its replacements. */
void instance_format_hash(const struct nomad_task *task, char ret[HASH_SIZE]);
/* Creates or updates the anchor for the `references` of objects_apply(). */
int anchor_apply(struct nomad_task *task, const char *namespace, const json_t *references,
                 struct kubernetes_owner *ret);
/* Deletes the anchors of the task's earlier manifests: all but the one named `current`.
 */
void anchors_remove_outdated(struct nomad_task *task, const char *namespace,
                             const char *current);
/* Deletes an anchor, unless it has changed since `version`. Returns 0 or -EAGAIN. */
int anchor_remove(struct nomad_instance *in, const char *namespace, const char *name,
                  const char *version);

/* external.c */
/* Waits until the deleted pods that other nodes have started for this instance of the
 * task have terminated or are lost. Returns 0, -EAGAIN or -ECANCELED. */
int predecessors_wait(struct nomad_task *task, const char *namespace);
int kube_list_external(struct nomad_instance *in, struct nomad_external_list *out);
int kube_remove_external(struct nomad_instance *in, const nomad_strings *keys);
/* Deletes an object if the member `field` of its metadata still has this value. Returns 0
 * also if the object has changed or is missing, and otherwise -EAGAIN. */
int object_delete_if(struct nomad_instance *in, const char *path, const char *field,
                     const char *value);

/* start.c */
int kube_start(struct nomad_task *task, struct nomad_network *ret);
int kube_recover(struct nomad_task *task);

/* kube.c */
void kube_destroy(struct nomad_task *task);
int pod_delete(struct nomad_task *task, struct pod *pod, int64_t grace_s);

/* watch.c */
/* Creates the pod's data as task->user_data, and adds it to the watched pods. */
struct pod *pod_new(struct nomad_task *task, const char *namespace, const char *name,
                    const char *container);
void pod_free(struct pod *pod); /* stops the pod's thread without reporting an exit */
/* Updates the status from a response; NULL: the pod does not exist any more. */
void pod_update_state(struct pod *p, const json_t *pod);
/* Waits until the pod has advanced beyond the phase `life`, the timeout has passed (0:
 * does not wait) or the pod is released. Returns the current phase. */
enum life pod_wait(struct pod *pod, enum life life, int64_t timeout_ns);
struct pod_status pod_get_known_status(struct pod *pod);
/* Marks the task as lost if the cluster has deleted its pod and the pod's node does not
 * confirm the termination within lost_after. Also reports a node that does not respond.
 */
void pod_check_node(struct pod *pod);
void watches_end(struct plugin_state *state);
int64_t watch_now_ns(void);

/* output.c: starts the thread that forwards the output and reports the exit. */
int pod_start_reporter(struct pod *pod);
bool pod_is_closing(struct pod *pod);

/* exec.c, stats.c */
int kube_exec(struct nomad_task *task, struct nomad_exec_io *io);
int kube_signal(struct nomad_task *task, const char *signal);
/* Runs a command without input and output. Returns 0 and its exit code, or -errno. */
int kube_run(struct nomad_task *task, const nomad_strings *command, int64_t timeout_ns,
             int64_t *ret_code);
int kube_stats(struct nomad_task *task, struct nomad_stats *ret);

#endif
