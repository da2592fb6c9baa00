/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the options with which a container could reach its node, for the drivers docker
 * and podman. The engines run as root, and apply every option that they receive.
 *
 * One table in rights.c classifies each option of both drivers. A task with an option
 * that is not in this table does not start.
 *
 * Each check returns 0, or a negative code after nomad_fail() with the name of the
 * operator's setting. */
#ifndef ENGINE_RIGHTS_H
#define ENGINE_RIGHTS_H

#include <jansson.h>

#include "common/cloud/node_rights.h"
#include "nomad/driver.h"

#define RIGHTS_DEFAULT_DEVICES                                                           \
    "[\"/dev/full\", \"/dev/fuse\", \"/dev/net/tun\", \"/dev/null\", \"/dev/random\", "  \
    "\"/dev/urandom\", \"/dev/zero\"]"
#define RIGHTS_DEVICES_DOC                                                               \
    "Device files and CDI names that tasks can use, such as \"/dev/ttyUSB*\" or "        \
    "\"nvidia.com/gpu=*\". allow_privileged allows all."
#define RIGHTS_SECURITY_DOC                                                              \
    "Values of security_opt besides no-new-privileges, such as \"apparmor=web\". "       \
    "allow_privileged allows all."
#define RIGHTS_SYSCTLS_DOC                                                               \
    "Further keys of sysctl with hardened, such as \"net.netfilter.*\"."
#define RIGHTS_REGISTRIES_DOC                                                            \
    "Registries from which jobs can pull, such as \"docker.io\" or \"*.example.com\". "  \
    "Not set: all, or with hardened the well-known hosted registries."
#define RIGHTS_ARCHIVES_DOC                                                              \
    "Namespaces whose jobs can load image archives, and so replace the images of all "   \
    "jobs on the node. \"*\" means all. Not set: all, or none with hardened."
#define RIGHTS_OVERCOMMIT_DOC                                                            \
    "Namespaces whose containers can use options that exceed their resources. \"*\" "    \
    "means all. Not set: all, or with hardened only \"default\"."
#define RIGHTS_PRIVILEGED_DOC                                                            \
    "Namespaces to which allow_privileged applies. Their jobs can become root on the "   \
    "node. \"*\" means all. Not set: all, or with hardened only \"default\"."

/* NVIDIA's runtime and hooks add the GPUs in this variable to a container. */
#define GPU_VARIABLE "NVIDIA_VISIBLE_DEVICES"

/* The operator's settings, and the options of the job on which other options depend. A
 * driver omits the members for which it has no options. */
struct engine_rights {
    const char *engine; /* name for messages: "Docker" */
    bool hardened, allow_all_caps, has_named_networks;
    bool is_untrusted; /* The rules for untrusted jobs in log_options.tbl.h apply. */
    bool has_default_log_server;  /* The log driver connects to an address of its own. */
    enum privilege_gap privilege; /* for the namespace of the task */
    /* patterns for fnmatch(3) */
    nomad_strings allow_devices, allow_security_opts, allow_networks, allow_sysctls;
    /* exact names */
    nomad_strings allow_caps, allow_log_drivers, allow_runtimes, overcommit_namespaces;
    nomad_strings pid_modes, ipc_modes, userns_modes, uts_modes;
    int64_t pids_limit, oom_score_adj;
    const char *network_mode, *log_driver; /* as the job has selected them */
};

enum option_class {
    OPTION_UNKNOWN,
    OPTION_HARMLESS, /* affects only the job's own allocation */
    OPTION_ACCEPTED, /* unchecked as in Nomad; docs/internals/security.md lists it */
    OPTION_CHECKED,
};

/* Returns true if allow_privileged applies to the task. */
bool rights_are_privileged(const struct engine_rights *rights);
/* Returns the class of an option, such as "tty" or "devices.host_path". */
enum option_class option_get_class(const char *name);
/* Parses a size such as "100m" or "1.5 GB" to bytes; -1 means unlimited. Returns false if
 * it is invalid. */
bool option_parse_size(const char *text, int64_t *ret);
/* Checks all options that a job has set in `config`, which `schema` describes. */
int rights_check_config(struct nomad_task *task, const struct engine_rights *rights,
                        const struct nomad_schema *schema, const void *config);

/* Returns true for a name of the Container Device Interface (CDI): VENDOR/CLASS=NAME. */
bool device_is_cdi_name(const char *device);
/* Returns true for the permissions of a device, such as "rw", and for "". */
bool device_mode_is_valid(const char *mode);
/* Returns the name of a capability without "CAP_". */
const char *capability_strip_prefix(const char *name);
/* Returns true if the list has the capability in any spelling, or has "all". */
bool capabilities_contain(const nomad_strings *list, const char *name);
/* Returns true if containers can neither bring nor create device files. */
bool rights_forbid_device_files(const struct engine_rights *rights);
/* Returns a new array with the capabilities that the job drops, and with the default
 * capabilities of engines that the operator does not allow. */
json_t *capabilities_list_dropped(const struct engine_rights *rights,
                                  const nomad_strings *dropped);
/* Returns the names without their prefix. Like Nomad, it skips empty names. */
json_t *capabilities_list(const nomad_strings *names);
/* Checks the path of a device on the node, or a CDI name. */
int rights_check_device(struct nomad_task *task, const nomad_strings *allowed,
                        const char *path);
/* Checks a volume of the engine, whose driver and options can name any folder of the
 * node. `use` and `name` complete the message: "cannot mount volume: NAME". */
int rights_check_volume(struct nomad_task *task, bool volumes_enabled, const char *use,
                        const char *name);
/* Checks that the job can load an image archive. The engine gives its images the names
 * that the archive contains, and all jobs of the node share these names. */
int rights_check_archive(struct nomad_task *task, bool hardened,
                         const nomad_strings *namespaces);
/* Returns false for the names of images that were built or loaded on the node. A task
 * can serve their registry, and so replace the images of other jobs. */
bool image_can_be_pulled(bool hardened, const char *name);
/* Returns the registry that the engine selects for the name of an image, or NULL if the
 * name has none. The caller frees it. */
char *image_copy_registry(const char *name);
/* Refuses the pull of such an image, and from a registry that is not in `registries`. If
 * this list is not set, a hardened driver allows only those of registries.tbl.h. */
int rights_check_pull(struct nomad_task *task, bool hardened,
                      const nomad_strings *registries, const char *name);
/* Returns true if the engine must not request the URLs in the manifest of this image. In
 * a cloud, the operator must list the registries where the author of a job can publish.
 */
bool rights_distrust_publisher(const struct nomad_task *task, bool hardened,
                               const nomad_strings *registries, const char *name);
/* Fails the pull of such an image. `engine` names the program that requests the URLs. */
int rights_refuse_publisher(struct nomad_task *task, const char *engine,
                            const char *name);
/* Returns the NVIDIA GPUs that the scheduler has assigned to the task, or NULL. */
const char *task_get_gpus(const struct nomad_task *task);
/* Returns the value of GPU_VARIABLE that replaces those of the job and its image, or NULL
 * if they can select GPUs themselves. */
const char *rights_get_gpus(const struct nomad_task *task,
                            const struct engine_rights *rights);
/* Checks the read-only volumes of the task, for an engine that protects only the top
 * mount of a volume. */
int rights_check_read_only(struct nomad_task *task, const struct engine_rights *rights,
                           bool volumes_enabled);
/* Returns a new object with the sysctls that a probe can try: each has no effect outside
 * of a container, and the same valid values in all containers. `sysctls` can be NULL. */
json_t *rights_select_probed_sysctls(json_t *sysctls);
/* Returns true if allow_log_drivers lists the log driver, whose options then have no
 * limits. */
bool rights_allow_log_driver(const struct engine_rights *rights, const char *driver);
/* Returns the most bytes that the text needs in the JSON of a log line. */
size_t log_text_measure(const char *text);

#endif
