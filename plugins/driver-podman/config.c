/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the Podman driver's settings and task configuration, with the names and
 * defaults that nomad-driver-podman documents. Access to the node needs permission. */
#include "podman.h"

#include "common/cloud/node_identity.h"
#include "common/engine/rights.h"

#define F(T, m, ...) NOMAD_FIELD(struct T, m, __VA_ARGS__)
#define B(T, m, s, ...) NOMAD_FIELD_BLOCK(struct T, m, s, __VA_ARGS__)

static const struct nomad_field gc_rows[] = {
    F(gc_settings, container, .dflt = "true",
      .doc = "Remove the container of a task that has ended."),
};
static const struct nomad_schema gc_schema = NOMAD_SCHEMA(struct gc_settings, gc_rows);
static const struct nomad_field volumes_rows[] = {
    F(volumes_settings, enabled, .doc = "Allow tasks to mount folders of the node."),
    F(volumes_settings, selinuxlabel, .doc = "SELinux option of mounts, such as \"z\"."),
};
static const struct nomad_schema volumes_schema =
    NOMAD_SCHEMA(struct volumes_settings, volumes_rows);
static const struct nomad_field settings_rows[] = {
    F(settings, socket_path, .doc = "Socket of Podman. Default: the usual paths."),
    B(settings, gc, &gc_schema, .doc = "Removal of containers."),
    B(settings, volumes, &volumes_schema,
      .doc = "Mounts from outside of the allocation."),
    F(settings, hardened, .dflt = "false",
      .doc = "Allow image archives only for jobs of archive_namespaces. The name of an "
             "image without a registry matches only images of localhost and docker.io. "
             "Only tasks with a device block get GPUs."),
    NODE_IDENTITY_FIELD(struct settings, "the registry logins of a hardened node"),
    F(settings, allow_registries, .doc = RIGHTS_REGISTRIES_DOC),
    F(settings, archive_namespaces, .doc = RIGHTS_ARCHIVES_DOC),
    F(settings, overcommit_namespaces, .doc = RIGHTS_OVERCOMMIT_DOC),
    F(settings, old_runtime_namespaces, .doc = RUNTIME_NAMESPACES_DOC),
    F(settings, allow_unconfined, .doc = RUNTIME_UNCONFINED_DOC),
    F(settings, allow_privileged,
      .doc = "Allow privileged tasks, init_path, and namespaces of other containers."),
    F(settings, privileged_namespaces, .doc = RIGHTS_PRIVILEGED_DOC),
    F(settings, allow_caps,
      .dflt = "[\"audit_write\", \"chown\", \"dac_override\", \"fowner\", \"fsetid\", "
              "\"kill\", \"net_bind_service\", \"setfcap\", \"setgid\", \"setpcap\", "
              "\"setuid\", \"sys_chroot\"]",
      .doc = "Capabilities that tasks can have. allow_privileged allows all."),
    F(settings, allow_devices, .dflt = RIGHTS_DEFAULT_DEVICES, .doc = RIGHTS_DEVICES_DOC),
    F(settings, allow_security_opts, .doc = RIGHTS_SECURITY_DOC),
    F(settings, allow_sysctls, .doc = RIGHTS_SYSCTLS_DOC),
    F(settings, recover_stopped, .flags = NOMAD_DEPRECATED,
      .doc = "Accepted and ignored. The driver always reports stopped tasks."),
    F(settings, disable_log_collection,
      .doc = "Do not collect the output of tasks. Only Podman then stores it."),
    F(settings, client_http_timeout, .dflt = "\"60s\"",
      .doc = "Time limit for a request to Podman."),
};
const struct nomad_schema settings_schema = NOMAD_SCHEMA(struct settings, settings_rows);

static const struct nomad_field auth_rows[] = {
    F(auth, username, .doc = "User name for the registry."),
    F(auth, password, .flags = NOMAD_SECRET, .doc = "Password for the registry."),
    F(auth, tls_verify, .dflt = "true", .doc = "Verify the certificate of the registry."),
};
static const struct nomad_schema auth_schema = NOMAD_SCHEMA(struct auth, auth_rows);
static const struct nomad_field logging_rows[] = {
    F(logging, driver, .dflt = "\"nomad\"",
      .doc = "Log driver. With \"journald\", the journal receives the output, too."),
    F(logging, options, .doc = "Options of the log driver, such as { tag = \"web\" }."),
};
static const struct nomad_schema logging_schema =
    NOMAD_SCHEMA(struct logging, logging_rows);

static const struct nomad_field config_rows[] = {
    F(config, image, .flags = NOMAD_REQUIRED,
      .doc = "Name of the image, such as \"docker.io/library/redis:7\", or of an "
             "archive: \"docker-archive:local/x.tar\"."),
    F(config, command, .doc = "Command to run. Default: that of the image."),
    F(config, args, .doc = "Arguments of the command."),
    F(config, entrypoint,
      .doc =
          "Entrypoint of the container, as text or a list. Default: that of the image."),
    F(config, working_dir, .doc = "Working directory. Default: that of the image."),
    F(config, apparmor_profile,
      .doc = "AppArmor profile. \"unconfined\" disables AppArmor."),
    B(config, auth, &auth_schema, .doc = "Credentials for the registry of the image."),
    F(config, auth_soft_fail,
      .doc = "Pull without credentials if the registry rejects them."),
    F(config, cap_add, .doc = "Capabilities in addition to the default set."),
    F(config, cap_drop, .doc = "Capabilities to remove from the default set."),
    F(config, cpu_hard_limit, .doc = "Use cpu as a limit, even if the node is idle."),
    F(config, cpu_cfs_period, .dflt = "100000",
      .doc = "Period of the CPU limit in microseconds."),
    F(config, devices,
      .doc = "Devices of the node, such as \"/dev/net/tun\" or \"nvidia.com/gpu=all\"."),
    F(config, extra_hosts, .doc = "Additional entries of /etc/hosts, \"NAME:ADDRESS\"."),
    F(config, force_pull, .doc = "Pull the image even if the node has it."),
    F(config, hostname, .doc = "Host name of the container."),
    F(config, image_pull_timeout, .dflt = "\"5m\"",
      .doc = "Time limit for the download of the image."),
    F(config, init, .doc = "Run an init process as process 1."),
    F(config, init_path, .doc = "Path of the init program."),
    F(config, labels, .doc = "Labels of the container."),
    B(config, logging, &logging_schema, .doc = "Log driver."),
    F(config, memory_reservation, .doc = "Soft memory limit, such as \"100m\"."),
    F(config, memory_swap,
      .doc = "Limit of memory and swap together, such as \"180m\". \"-1\": no limit."),
    F(config, memory_swappiness, .dflt = "-1",
      .doc = "Preference of the kernel for swapping, 0 to 100."),
    F(config, network_mode,
      .doc = "Network: bridge, host, none, slirp4netns, container:<id> or task:<name>."),
    F(config, pids_limit, .doc = "Largest number of processes."),
    F(config, port_map,
      .doc = "Port inside the container for each port label. 0: the port that the image "
             "exposes."),
    F(config, ports, .doc = "Labels of the group's ports to publish."),
    F(config, privileged, .doc = "Run the container with all rights on the node."),
    F(config, readonly_rootfs, .doc = "Mount the file system of the image read-only."),
    F(config, security_opt,
      .doc = "Security options, such as \"no-new-privileges\", \"seccomp=...\" or "
             "\"label=...\"."),
    F(config, selinux_opts, .doc = "SELinux labels of the processes."),
    F(config, shm_size, .doc = "Size of /dev/shm, such as \"64m\"."),
    F(config, socket, .doc = "Socket to use. Only \"default\" is supported."),
    F(config, sysctl, .doc = "Kernel parameters of the container's namespaces."),
    F(config, tmpfs, .doc = "Paths in the container at which a tmpfs is mounted."),
    F(config, tty, .doc = "Allocate a terminal."),
    F(config, ulimit, .doc = "Resource limits, such as { nofile = \"2048:4096\" }."),
    F(config, userns, .doc = "User namespace, such as \"keep-id:uid=200\"."),
    F(config, volumes, .doc = "Volumes, \"/host/path:/path:options\"."),
};
const struct nomad_schema config_schema = NOMAD_SCHEMA(struct config, config_rows);

static const struct nomad_field state_rows[] = {
    F(state, container_id, .doc = "ID of the container."),
    OUTPUT_FIELDS(struct state),
};
const struct nomad_schema state_schema = NOMAD_SCHEMA(struct state, state_rows);
