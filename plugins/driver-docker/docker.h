/* SPDX-License-Identifier: Apache-2.0 */
/* driver-docker: runs tasks as containers of a Docker Engine (API 1.24 and later, see
 * api.c), through its socket.
 *
 *   docker.c   functions of the driver       config.c   settings and configuration
 *   start.c    start and recovery            create.c   a task's container as JSON
 *   image.c    pulls and use of images       watch.c    waits for the exit
 *   network.c  the group's network           stats.c    resource usage
 *   api.c      address and API version       shim.c     containerd's supervisors
 *   log_attributes.c: labels and variables in log lines
 *   hosts.c: /etc/hosts of untrusted containers
 *   common/engine/engine.h: requests, output, commands inside containers
 *
 * Threads: each running container has two threads. One waits for its exit and survives
 * restarts of the engine, the other one forwards its output. struct docker_container is
 * shared by them and the host's calls, protected by its lock. */
#ifndef DOCKER_H
#define DOCKER_H

#include "common/engine/engine.h"
#include "common/engine/metadata.h"
#include "common/engine/rights.h"
#include "common/engine/runtime.h"
#include "shim.h"

/* ---- configuration (config.c) ------------------------------------------------------ */
struct gc_dangling {
    bool enabled, dry_run;
    nomad_duration period, creation_grace;
};
struct gc_settings {
    bool image, container;
    nomad_duration image_delay;
    struct gc_dangling *dangling_containers;
};
struct auth_settings {
    const char *config, *helper;
};
struct tls_settings {
    const char *cert, *key, *ca;
};
struct volumes_settings {
    bool enabled;
    const char *selinuxlabel;
};
struct modes_settings {
    nomad_strings pid, ipc, userns, uts;
};
struct logging {
    const char *type, *driver;
    nomad_map config;
};
struct settings {
    const char *endpoint;
    struct auth_settings *auth;
    struct tls_settings *tls;
    nomad_strings extra_labels, allow_caps, allow_runtimes;
    nomad_strings allow_devices, allow_security_opts, allow_log_drivers, allow_networks;
    nomad_strings allow_sysctls;
    nomad_strings namespaces;
    struct logging *logging;
    struct gc_settings *gc;
    struct volumes_settings *volumes;
    struct modes_settings *allowed_modes;
    nomad_strings allow_registries, archive_namespaces, overcommit_namespaces;
    nomad_strings privileged_namespaces, old_runtime_namespaces;
    bool allow_unconfined;
    bool hardened;
    bool allow_privileged, disable_log_collection, windows_allow_insecure_container_admin;
    const char *nvidia_runtime, *infra_image;
    nomad_duration infra_image_pull_timeout, image_pull_timeout, pull_activity_timeout;
    int64_t container_exists_attempts, oom_score_adj, pids_limit;
};

struct auth {
    const char *username, *password, *email, *server_address;
};
struct device {
    const char *host_path, *container_path, *cgroup_permissions;
};
struct bind_options {
    const char *propagation;
};
struct driver_config {
    const char *name;
    nomad_map options;
};
struct volume_options {
    bool no_copy;
    nomad_map labels;
    struct driver_config *driver_config;
};
struct tmpfs_options {
    int64_t size, mode;
};
struct mount {
    const char *type, *target, *source;
    bool readonly;
    struct bind_options *bind_options;
    struct volume_options *volume_options;
    struct tmpfs_options *tmpfs_options;
};
struct healthchecks {
    bool disable;
};
struct config {
    const char *image, *command, *cgroupns, *cpuset_cpus, *hostname;
    nomad_duration image_pull_timeout;
    const char *ipc_mode, *ipv4_address, *ipv6_address, *isolation, *load, *mac_address;
    const char *network_mode, *pid_mode, *runtime, *userns_mode, *uts_mode,
        *volume_driver;
    const char *work_dir;
    nomad_strings args, cap_add, cap_drop, dns_options, dns_search_domains, dns_servers;
    nomad_strings entrypoint, extra_hosts, group_add, network_aliases, ports,
        security_opt;
    nomad_strings extra_networks, populate_volumes, require_mounts_below;
    nomad_strings volumes;
    nomad_map labels, port_map, port_protocols, storage_opt, sysctl, ulimit;
    struct auth *auth;
    struct healthchecks *healthchecks;
    struct logging *logging;
    nomad_blocks devices, mount, mounts;
    bool auth_soft_fail, cpu_hard_limit, force_pull, init, interactive, privileged;
    bool readonly_rootfs, require_mounts, tty, advertise_ipv6_address;
    int64_t container_exists_attempts, cpu_cfs_period, memory_hard_limit, oom_score_adj;
    int64_t pids_limit, shm_size;
};
struct state {
    const char *container_id, *image_id;
    struct output_place output;
    /* After a recovery, an option that a template has left empty contains "${...}". */
    bool has_no_cpuset, has_no_network_mode;
};
extern const struct nomad_schema settings_schema, config_schema, state_schema;

/* ---- the engine (api.c) ------------------------------------------------------------ */
void engine_lost_clear(void);
/* Returns true if the engine did not respond to a request of this thread since the last
 * engine_lost_clear(). */
bool engine_was_lost(void);
/* returns true if the engine and containerd respond */
bool engine_is_available(struct nomad_task *task);
/* Returns true if an export does not look up the users of the container. */
bool engine_has_plain_export(struct nomad_instance *instance);
/* Requests the engine's version and selects the version of the API. *ret is the response,
 * which the caller frees, or NULL. `poll` can be NULL. Returns 0 or a negative code. */
int engine_version(const void *ref, struct nomad_instance *in,
                   int (*poll)(void *instance), json_t **ret);
/* Returns why the driver must not use the engine with this version, or NULL. */
const char *engine_get_refusal(struct nomad_instance *instance, const json_t *version);
/* Returns true if a read-only mount also protects the mounts below its source. */
bool engine_has_recursive_read_only(struct nomad_instance *instance);

/* ---- images (image.c) -------------------------------------------------------------- */
struct docker_images;
struct docker_images *images_new(void);
void images_free(struct docker_images *im);
/* Makes the task's image available, pulling it if necessary. *ret_id is its ID, which the
 * caller frees. The image is in use until image_release(). */
int image_get(struct nomad_task *task, const struct config *config, char **ret_id);
void image_use(struct nomad_instance *in, const char *id);
void image_release(struct nomad_instance *in, const char *id);
/* removes images that were unused for long enough */
void images_collect(struct nomad_instance *in);

/* ---- containers -------------------------------------------------------------------- */
/* label of every container: the node that it belongs to */
#define NODE_LABEL "nomad.node_id"
/* label: ID of the task run that created the container */
#define TASK_LABEL "nomad.task_id"
/* label: out_mark and err_mark when the container was created */
#define MARK_LABEL "nomad.output"
struct docker_container {
    struct docker_container *next; /* next in the plugin's list */
    struct engine_container box;
    char image_id[96];
    /* The waiter thread uses these members. away: the engine did not respond since the
     * container was last seen running. reported: told_code holds the exit code, as
     * reported by the engine or by the supervisor on the descriptor `shim` (-1: none). */
    bool away, reported;
    bool lost; /* the container may have run, but its exit is unknown */
    /* The engine may have died while this driver watched, and has not reported since then
     * that the container runs. */
    bool engine_died;
    int64_t told_code;
    int64_t finished_ns; /* Unix time of the exit; 0: the engine has recorded none */
    int shim;
};
struct network_holder;
#define KEEPER_IMAGE_ID 96
struct plugin_state {
    struct docker_images *images;
    struct network_holder *keepers;
    /* ID of the keeper's image; "": not imported yet; protected by lock */
    char keeper_image[KEEPER_IMAGE_ID];
    struct docker_shims shims;
    char api_version[16];  /* "1.44"; "": not selected yet; protected by lock */
    bool engine_responded; /* the engine has responded since the plugin started */
    struct runtime_defects defects; /* from the last fingerprint, and only for it */
    _Atomic enum cgroup_manager cgroup_manager; /* from the last fingerprint */
    struct docker_container *list;
    /* time of the last collection of unknown containers, monotonic */
    int64_t dangling_at_ns;
    _Atomic unsigned search_count; /* running searches for device files */
    uint64_t collect_timer;
    /* the plugin is stopping, so no timer may be started; protected by lock */
    bool ending;
    pthread_mutex_t lock;
};
/* Returns how long an image is kept after its last task, or -1 if images are never
 * removed. */
static inline int64_t image_delay_ns(const struct settings *settings)
{
    return !settings->gc         ? 180000000000
           : settings->gc->image ? settings->gc->image_delay.ns
                                 : -1;
}

static inline const char *settings_get_endpoint(const struct settings *settings)
{
    return *settings->endpoint ? settings->endpoint : "unix:///var/run/docker.sock";
}

static inline struct plugin_state *plugin_of(struct nomad_instance *in)
{
    return in->state;
}

/* network.c: returns a tar archive with the program "keeper". The caller frees it. */
uint8_t *keeper_build_archive(size_t *ret_n);
/* network.c: finds or imports its image. Returns 0, or a code after nomad_fail. */
int keeper_get_image(struct nomad_task *task, char ret_id[KEEPER_IMAGE_ID]);
/* devices.c: returns true if starts fail with NO_SEARCH_ERROR. `info` is from /info. */
bool engine_lacks_search(struct nomad_instance *instance, const json_t *info);
#define NO_SEARCH_ERROR                                                                  \
    "cannot search images for device files: use Docker Engine 23 or the storage driver " \
    "overlay2, or set allow_privileged and privileged_namespaces of the agent's "        \
    "plugin \"docker\""
/* devices.c: returns a value for "Tmpfs" that keeps the engine from creating and filling
 * a volume for each VOLUME of the image. */
json_t *image_cover_volumes(const json_t *image);
/* populate.c: returns "HostConfig" for a helper container of the task's image. An image
 * can hide a helper behind its own program, so the limits of `task_body` apply. */
json_t *helper_host_config(const json_t *task_body);
#define HELPER_ID_SIZE 80
#define HELPER_ERROR "Failed to create a helper container"
/* populate.c: creates a short-lived container, and frees `body`. If the engine refuses,
 * the message begins with `failure`. */
int helper_create(struct nomad_task *task, json_t *body, const char *failure,
                  char ret_id[HELPER_ID_SIZE]);
/* populate.c: works like helper_create(), but returns a refusal as the engine's answer,
 * with an empty ID. The caller frees the answer. */
int helper_try_create(struct nomad_task *task, json_t *body, struct http_answer *ret,
                      char ret_id[HELPER_ID_SIZE]);
/* populate.c: applies the option populate_volumes. `task_body` is the request for the
 * task's container. A dry run only checks. Returns 0, or a code after nomad_fail. */
int volumes_populate(struct nomad_task *task, const json_t *task_body);

/* create.c: returns the body of POST /containers/create, or NULL after nomad_fail. */
json_t *container_json(struct nomad_task *task, const struct config *config,
                       const char *image_id);
/* Returns the path in an option "seccomp=PATH", or NULL if the option names no file. */
const char *seccomp_get_path(const char *option);
/* Reads the profile that such an option names. The caller frees it. */
int seccomp_read_profile(struct nomad_task *task, const char *option, json_t **ret);
/* Returns the container port that a port of the group maps to. If `report` is true, adds
 * a task event when the image does not determine the port. */
int64_t docker_port_inside(struct nomad_task *task, const struct config *config,
                           const struct nomad_port *p, const char *image_id, bool report);
/* Fails if port_map or port_protocols has a malformed value without a variable. */
int docker_validate_ports(struct nomad_instance *instance, const struct config *config);

/* docker.c */
struct docker_container *container_new(struct nomad_task *task, const char *id,
                                       const char *image_id);

/* prefetch.c */
int image_prefetch(struct nomad_task *task);

/* start.c */
int docker_start(struct nomad_task *task, struct nomad_network *ret);
int docker_recover(struct nomad_task *task);
/* Returns true if the operator accepts that the task can reach files of the node. */
bool task_is_trusted(const struct nomad_task *task, const struct engine_rights *rights);
/* Does the same with the rights for task->config. */
bool container_is_trusted(const struct nomad_task *task);
/* Applies engine_check_dev_mount() to a created container of an untrusted task. Call it
 * before each start of a container with the job's image. */
int container_check_dev_mount(struct nomad_task *task, const char *id);
/* Returns true if require_mounts or require_mounts_below can refuse an image. */
bool config_requires_mounts(const struct config *config);
/* Fails with -EINVAL if these options demand a mount for a VOLUME of the image that has
 * none. */
int volume_check_unmounted(struct nomad_task *task, const char *volume);

/* network.c: connects containers to the group's network, which the launcher has created.
 * A keeper container represents this network in the engine. Each container of a task
 * holds a reference to the keeper from keeper_get() or keeper_use() until
 * keeper_release(); the last release removes the keeper. */
#define KEEPER_LABEL "nomad.network_of" /* label of a keeper: the allocation ID */
#define KEEPER_NAME 80
bool keeper_is_needed(const struct nomad_task *task);
/* Returns -EINVAL after nomad_fail() if the task needs a network of the node or of its
 * group, and the engine's user namespace prevents that. */
int network_check_remapping(struct nomad_task *task);
int keeper_get(struct nomad_task *task);
void keeper_use(struct nomad_task *task);
void keeper_release(struct nomad_task *task, bool remove);
void keeper_name(const struct nomad_task *task, char name[KEEPER_NAME]);
bool keeper_is_known(struct nomad_instance *in, const char *alloc_id);

/* watch.c */
int container_watch(struct docker_container *container);
/* stats.c */
int docker_stats(struct nomad_task *task, struct nomad_stats *ret);

/* rights.c: returns what the operator allows, for rights_check_config(). */
struct engine_rights task_get_rights(const struct nomad_task *task,
                                     const struct config *config);
/* rights.c: returns -EPERM if the engine is too old for the task, or another negative
 * code if the engine does not describe itself. Call it before any container is created.
 */
int task_check_engine(struct nomad_task *task);

/* ---- hosts.c ----------------------------------------------------------------------- */
/* In these functions, `host` is the "HostConfig" of the request for the task's container.
 */

/* Returns true if the request has a bind mount at /etc/hosts. */
bool hosts_is_mounted(const json_t *host);
/* Adds a read-only mount of the engine's file, if the engine edits this file and the
 * container would see it. Call it after all other mounts were added. */
void hosts_protect(const struct nomad_task *task, const char *network_mode, json_t *host);
/* Creates the source of that mount, if there is one, for the created container `id`.
 * Returns 0, or a code after nomad_fail(). */
int hosts_link_create(struct nomad_task *task, const json_t *host, const char *id);
void hosts_link_remove(const struct nomad_task *task);

/* ---- log_attributes.c -------------------------------------------------------------- */
/* Fails if the labels and variables of an untrusted container make its log lines long.
 * The engine has created the container `id` with the log options of the task. If this
 * container is a probe, `configs` lists the objects "Config" of the task's image and of
 * its request, and otherwise it is NULL. Returns -EPERM for a refusal, and another
 * -errno if the engine does not describe the container. Blocks the calling thread. */
int container_check_log_attributes(struct nomad_task *task,
                                   const struct engine_rights *rights, const char *id,
                                   const json_t *configs);

#endif
