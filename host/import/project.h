/* SPDX-License-Identifier: Apache-2.0 */
/* The parts of jobs that Compose and Kubernetes have in common.
 *
 * Each service or pod is a group. Its containers join networks of the Docker Engine,
 * which gives them addresses and names, and keeps other projects out. Such networks and
 * host volumes exist on one node, so a constraint keeps the groups there. */
#ifndef IMPORT_PROJECT_H
#define IMPORT_PROJECT_H

#include "import/output.h"

#define PORT_MAX 65535
#define RESTART_ALWAYS (-1)
#define VOLUME_COPIES_MAX 100
/* Separates the networks of a project from those of a Compose project with its name. */
#define OWN_NETWORK_SUFFIX ".nomad"
/* The folders of a task that contain all its templates. The container cannot see them. */
#define FILES_FOLDER "local/files"
#define SECRET_FILES_FOLDER "secrets/files"

struct import_job {
    const char *name, *type;
    struct output *file, *block;
    nomad_strings group_names;
};

struct import_volume {
    const char *name;
    const char *source; /* identifies the storage in the input */
    const char *user;   /* "UID" or "UID:GID" of the owner, or NULL */
    int64_t shared_gid; /* group that can write, or -1 */
    int64_t copy_count; /* above 0: each instance has a volume of its own */
};

struct import_route {
    struct input *origin;
    const char *host, *path; /* an empty host means any */
    const char *backend;     /* identifies the destination in the input */
    bool has_tls;
};

enum port_protocol { PORT_TCP = 1, PORT_UDP = 2 };

struct import_port {
    const struct import_group *group;
    unsigned protocols; /* a sum of enum port_protocol */
    const char *label, *address;
    int64_t inside, outside; /* outside 0: the node chooses the port */
    nm_list routes;          /* struct import_route */
};

struct import_check {
    const char *name;
    nomad_strings command; /* empty: the check connects to the port */
    int64_t port;
    const char *path; /* NULL: TCP */
    nomad_map headers;
    bool has_tls;
    int64_t interval_ns, timeout_ns;
    int64_t restart_limit, grace_ns; /* limit 0: failures cause no restart */
};

struct import_group {
    struct import *import;
    struct import_job *job;
    const char *name;
    struct output *block;
    nm_list tasks; /* struct import_task */
    int64_t count;
    int64_t restart_count;    /* or RESTART_ALWAYS */
    int64_t restart_delay_ns; /* 0: default */
    int64_t start_s, stop_s;  /* longest times that a container needs */
    bool has_host_network, writes_to_node_path;
};

struct import_task {
    struct import *import;
    struct import_group *group;
    struct import_task *network_owner; /* the task itself, or the one that it joins */
    struct input *origin;
    const char *name, *user;
    struct output *block, *config;
    nm_list ports, checks;           /* struct import_port, struct import_check */
    nomad_strings protected_folders; /* folders of templates that have their mount */
};

/* ---- project.c --------------------------------------------------------------------- */
/* Returns a text with '-' for each character that is not a letter, a digit or '_'. */
char *project_make_name(struct import *import, const char *text);
/* Returns the job with this name, and creates it at the first call. Jobs are run in the
 * order of their creation. */
struct import_job *project_get_job(struct input *origin, const char *name,
                                   const char *type);
/* Returns true if an earlier import has written the file of a job. */
bool job_was_imported(struct import *import, const struct import_job *job);
struct import_group *job_add_group(struct import_job *job, struct input *origin,
                                   const char *name);
/* Makes the block of a group or task restart without end. A delay of 0 is the default. */
void restart_write_always(struct output *parent, int64_t delay_ns);
/* Returns true if a task uses the network of another one. A retry then replaces the
 * allocation. */
bool group_shares_network(const struct import_group *group);
/* Writes the policies and services of a group, after its tasks are complete. */
void group_finish(struct import_group *group);
struct import_volume *project_get_volume(struct input *origin, const char *name,
                                         const char *source);
/* Records a place with data, and the group that writes to it, or NULL. A later import
 * fails if it no longer uses this place, or passes it to another group. */
void project_use_storage(struct import *import, const char *kind, const char *name,
                         const struct import_group *writer);
/* Records a static port, or a fixed address in a network, that only this group can have.
 * A later import reports if it passes to another group. */
void group_hold_port(const struct import_group *group, int64_t port, const char *address);
void group_hold_address(const struct import_group *group, const char *address);
/* Gives each of `count` instances a volume of its own. */
void volume_set_copies(struct import_volume *volume, struct input *origin, int64_t count);
/* Adds the command that creates a network. `options` are quoted words that end with ' '.
 * The job file records `shown_options` instead, which must contain no secret. */
void project_add_network(struct import *import, const char *name, const char *options,
                         const char *shown_options);

/* ---- task.c ------------------------------------------------------------------------ */
struct import_task *group_add_task(struct import_group *group, struct input *origin,
                                   const char *name);
/* Returns true if the node pulls an image before each start, because of its tag. */
bool image_is_latest(const char *image);
void task_set_image(struct import_task *task, const char *image);
/* Records that a restart pulls the image of a task, although its source keeps it. */
void task_record_pull(struct import_task *task);
void task_join_network(struct import_task *task, struct import_task *owner);
void task_set_lifecycle(struct import_task *task, const char *hook, bool is_sidecar);
void task_set_env(struct import_task *task, struct input *origin, const char *name,
                  const char *value);
/* For these two functions, 0 means that the input has no such value. */
void task_set_memory(struct import_task *task, int64_t reserved_bytes,
                     int64_t limit_bytes);
void task_set_cpu(struct import_task *task, struct input *reserved, struct input *limit);
void task_set_kill_timeout(struct import_task *task, struct input *origin, int64_t ns);
/* Publishes a port. `address` is that of the node to which it is bound, or "". `protocol`
 * is TCP or UDP in any case, or "" for TCP. */
void task_publish(struct import_task *task, struct input *origin, const char *address,
                  int64_t outside, int64_t inside, const char *protocol);
void task_add_route(struct import_task *task, int64_t port, struct import_route route);
/* Reports a route that gets no ingress block. `reason` ends the sentence of the report.
 */
void route_omit(struct input *origin, const char *reason);
/* Returns a path without its trailing slash or wildcard, which a prefix does not need. */
const char *route_make_prefix(struct import *import, const char *path);
struct import_check *task_add_check(struct import_task *task, struct input *origin);
void task_write_services(struct import_task *task);
/* These functions return the new block. */
struct output *task_mount_volume(struct import_task *task, struct import_volume *volume,
                                 const char *target, bool is_read_only);
struct output *task_mount(struct import_task *task, const char *type, const char *source,
                          const char *target, bool is_read_only);
struct output *task_add_template(struct import_task *task, const char *destination,
                                 int64_t mode, int64_t uid, int64_t gid);
/* Mounts a path of the node, which Docker creates if it is missing. */
void task_mount_node_path(struct import_task *task, struct input *origin,
                          const char *path, const char *target, const char *options);
/* Mounts a path of the node. If it is missing, the container does not start. */
void task_mount_existing_path(struct import_task *task, struct input *origin,
                              const char *path, const char *target, bool is_read_only);

/* ---- compose.c, kubernetes.c ------------------------------------------------------- */
void compose_convert(struct input *file);
void kubernetes_convert(struct input *documents);

#endif
