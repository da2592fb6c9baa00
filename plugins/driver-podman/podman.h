/* SPDX-License-Identifier: Apache-2.0 */
/* driver-podman: runs tasks as containers of Podman (4.0 and later), through its REST
 * socket.
 *
 *   podman.c   functions of the driver        config.c   settings and configuration
 *   create.c   a task's container as JSON     image.c    pulls and archives
 *   rights.c   settings for the checks of options
 *   confine.c  settings inside images         devices.c  device files in images
 *
 * Podman has no daemon that containers depend on: each has its own monitor, which keeps
 * its output and exit code. So requests are simply repeated if the socket is unavailable.
 */
#ifndef PODMAN_H
#define PODMAN_H

#include "common/engine/engine.h"
#include "common/engine/rights.h"
#include "common/engine/runtime.h"

#define INFO_FILE "info.json" /* a response to "/info", in the plugin's folder */

struct gc_settings {
    bool container;
};
struct volumes_settings {
    bool enabled;
    const char *selinuxlabel;
};
struct settings {
    const char *socket_path;
    struct gc_settings *gc;
    struct volumes_settings *volumes;
    bool recover_stopped, disable_log_collection, allow_privileged, hardened;
    nomad_strings allow_caps, allow_devices, allow_security_opts, allow_registries,
        allow_sysctls, archive_namespaces, overcommit_namespaces, privileged_namespaces,
        old_runtime_namespaces, namespaces;
    bool allow_unconfined;
    nomad_duration client_http_timeout;
};
struct auth {
    const char *username, *password;
    bool tls_verify;
};
struct logging {
    const char *driver;
    nomad_any options; /* a map such as { tag = "x" }, or a list of maps */
};
struct config {
    const char *apparmor_profile, *command, *hostname, *image, *init_path,
        *memory_reservation;
    const char *memory_swap, *network_mode, *shm_size, *socket, *userns, *working_dir;
    nomad_any entrypoint; /* text or a list */
    nomad_strings args, cap_add, cap_drop, devices, extra_hosts, ports, security_opt,
        selinux_opts;
    nomad_strings tmpfs, volumes;
    nomad_map labels, port_map, sysctl, ulimit;
    struct auth *auth;
    struct logging *logging;
    bool auth_soft_fail, cpu_hard_limit, force_pull, init, privileged, readonly_rootfs,
        tty;
    int64_t cpu_cfs_period, memory_swappiness, pids_limit;
    nomad_duration image_pull_timeout;
};
struct state {
    const char *container_id;
    struct output_place output;
};
extern const struct nomad_schema settings_schema, config_schema, state_schema;

/* label: ID of the task run that created the container */
#define TASK_LABEL "nomad.task_id"
#define ALLOC_LABEL "com.hashicorp.nomad.alloc_id"

/* joiners.c: adds the labels with which another task can stop this one. */
void joiner_set_labels(const struct nomad_task *task, json_t *labels);
/* Stops and removes the containers of the allocation that join container `owner`. */
void joiners_remove(struct nomad_task *task, const char *owner);
/* Returns true if joiners_remove() has stopped the container with this description. */
bool joiner_is_displaced(const json_t *container);

/* leftovers.c: records that a container of this run of the task must still be removed.
 * `can_appear` is true if Podman may create it later. Runs in the thread of the task. */
void leftovers_add(struct nomad_task *task, bool can_appear);
/* Tries to remove the recorded containers of an allocation, or of all for "". Runs in any
 * thread. `ref` is the task or the instance of the current call. */
void leftovers_remove(const void *ref, struct nomad_instance *instance,
                      const char *alloc_id);

/* create.c: returns the body of POST /containers/create, or NULL after nomad_fail. */
json_t *container_json(struct nomad_task *task, const char *image);
/* Sends a result of container_json() to Podman. Works like engine_request(). */
int container_post(struct nomad_task *task, const json_t *body, struct http_answer *ret);
/* Returns "<task>-<allocation ID>", which the caller frees. */
char *container_name(const struct nomad_task *t, const char *task);

/* rights.c: returns what the operator allows, for rights_check_config(). */
struct engine_rights task_get_rights(const struct nomad_task *task,
                                     const struct config *config);

/* podman.c: returns -EPERM if the engine is too old for the task, or another negative
 * code if the engine does not describe itself. Call it before any container is created.
 */
int task_check_engine(struct nomad_task *task);
/* podman.c: returns true if registries.conf can direct the pull of an image to another
 * registry, or if the request for /info fails. `name` must begin with a registry. */
bool image_may_have_mirror(struct nomad_task *task, const char *name);

/* image.c: makes the task's image available. *ret is Podman's name for it, which the
 * caller frees. */
int image_get(struct nomad_task *task, char **ret);
int image_prefetch(struct nomad_task *task);

/* probe.c: fails if the image certainly lacks the user or the program of `request`, a
 * result of container_json(). The image must have passed request_check_image(). */
int request_check_process(struct nomad_task *task, const json_t *request,
                          const char *image_name);
/* probe.c: fails if the start will refuse a mount at /dev (targets_check_dev()). */
int dev_mount_check(struct nomad_task *task, const json_t *targets);
/* devices.c: fails if the kernel rejects the value of a ulimit or a sysctl. */
int request_check_limits(struct nomad_task *task, const json_t *request);
/* Fails if Podman creates a container without the options of the request, but none with
 * them. The container never starts. Borrows `request`; runs in the thread of the task. */
int request_check_options(struct nomad_task *task, const json_t *request);
/* image.c: runs the checks of the image, for the start and the prefetch. */
int request_check_image(struct nomad_task *task, json_t *request);
/* rights.c: returns whether allow_privileged applies to the task, or what is missing. */
enum privilege_gap task_find_privilege_gap(const struct nomad_task *task);
/* confine.c: returns true if the operator accepts that the task can reach files of the
 * node. */
bool task_is_trusted(const struct nomad_task *task);
/* confine.c: returns true if a start must call the next two functions. They return 0, or
 * a negative code after nomad_fail(). */
bool images_are_confined(const struct nomad_task *task);
/* Checks the image in the result of container_json(), and overrides its settings. */
int request_confine_image(struct nomad_task *task, json_t *request);
/* Runs the checks of request_confine_image() that need no image. */
int request_check_confinement(struct nomad_task *task, json_t *request);
/* Mounts /etc/hosts of the container whose network the request joins. Podman would edit
 * this file at the start and the end, as root, and a task can make it large. */
int request_share_hosts(struct nomad_task *task, json_t *request);
/* Returns true if the container must pass container_check_mounts() after the runtime has
 * created it, and before its program begins. */
bool task_needs_mount_check(const struct nomad_task *task);
int container_check_mounts(struct nomad_task *task, const char *container_id);
/* Checks the annotations that older versions of Podman copy from the image to a new
 * container. */
int container_check_annotations(struct nomad_task *task, const char *container_id);
/* Runs that check for a prefetch. `request` has passed request_check_image(). */
int request_check_annotations(struct nomad_task *task, json_t *request);

#endif
