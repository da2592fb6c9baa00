/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the schemas of the Docker driver: the plugin's settings, a task's
 * configuration, and a task's saved state. Names and defaults are those of Nomad's docker
 * driver (agent configuration and job specification of version 2.0). */
#include "common/cloud/node_identity.h"
#include "docker.h"

#include "common/engine/rights.h"

/* ---- plugin "docker" { config { } } ------------------------------------------------ */
#define F(T, m, ...) NOMAD_FIELD(struct T, m, __VA_ARGS__)
#define B(T, m, s, ...) NOMAD_FIELD_BLOCK(struct T, m, s, __VA_ARGS__)
#define LIST(T, m, s, ...) NOMAD_FIELD_BLOCKS(struct T, m, s, __VA_ARGS__)

static const struct nomad_field dangling_rows[] = {
    F(gc_dangling, enabled, .dflt = "true",
      .doc = "Remove containers that belong to no task."),
    F(gc_dangling, dry_run, .doc = "Only log the containers that would be removed."),
    F(gc_dangling, period, .dflt = "\"5m\"",
      .doc = "Time between two searches for such containers."),
    F(gc_dangling, creation_grace, .dflt = "\"5m\"",
      .doc = "Minimum age of a container without a task before it is removed."),
};
static const struct nomad_schema dangling_schema =
    NOMAD_SCHEMA(struct gc_dangling, dangling_rows);
static const struct nomad_field gc_rows[] = {
    F(gc_settings, image, .dflt = "true", .doc = "Remove images that no task uses."),
    F(gc_settings, image_delay, .dflt = "\"3m\"",
      .doc = "Time between the end of the last task of an image and its removal."),
    F(gc_settings, container, .dflt = "true",
      .doc = "Remove the container of a task that has ended."),
    B(gc_settings, dangling_containers, &dangling_schema,
      .doc = "Removal of containers that belong to no task."),
};
static const struct nomad_schema gc_schema = NOMAD_SCHEMA(struct gc_settings, gc_rows);
static const struct nomad_field auth_settings_rows[] = {
    F(auth_settings, config,
      .doc = "Path of a Docker configuration file with credentials (config.json)."),
    F(auth_settings, helper,
      .doc = "Name of a credential helper: the program docker-credential-<helper>."),
};
static const struct nomad_schema auth_settings_schema =
    NOMAD_SCHEMA(struct auth_settings, auth_settings_rows);
static const struct nomad_field tls_rows[] = {
    F(tls_settings, cert, .doc = "PEM file with the client certificate."),
    F(tls_settings, key, .doc = "PEM file with the private key of the certificate."),
    F(tls_settings, ca,
      .doc = "PEM file with the CA certificate that verifies the Engine."),
};
static const struct nomad_schema tls_schema = NOMAD_SCHEMA(struct tls_settings, tls_rows);
static const struct nomad_field volumes_rows[] = {
    F(volumes_settings, enabled,
      .doc = "Allow tasks to mount paths of the node and named volumes."),
    F(volumes_settings, selinuxlabel, .doc = "SELinux label of all bind mounts."),
};
static const struct nomad_schema volumes_schema =
    NOMAD_SCHEMA(struct volumes_settings, volumes_rows);
static const struct nomad_field modes_rows[] = {
    F(modes_settings, pid,
      .doc = "Allowed values of pid_mode. allow_privileged allows all values."),
    F(modes_settings, ipc, .doc = "Allowed values of ipc_mode."),
    F(modes_settings, userns, .doc = "Allowed values of userns_mode."),
    F(modes_settings, uts, .doc = "Allowed values of uts_mode."),
};
static const struct nomad_schema modes_schema =
    NOMAD_SCHEMA(struct modes_settings, modes_rows);
static const struct nomad_field logging_rows[] = {
    F(logging, type, .doc = "Log driver of the Engine."),
    F(logging, driver, .doc = "Older name of type."),
    F(logging, config, .doc = "Options of the log driver."),
};
static const struct nomad_schema logging_schema =
    NOMAD_SCHEMA(struct logging, logging_rows);
#define CAPS                                                                             \
    "[\"audit_write\", \"chown\", \"dac_override\", \"fowner\", \"fsetid\", \"kill\", "  \
    "\"mknod\", \"net_bind_service\", \"setfcap\", \"setgid\", \"setpcap\", "            \
    "\"setuid\", "                                                                       \
    "\"sys_chroot\"]"
static const struct nomad_field settings_rows[] = {
    F(settings, endpoint, .dflt = "\"unix:///var/run/docker.sock\"",
      .doc = "URL of the Docker Engine."),
    B(settings, auth, &auth_settings_schema, .doc = "Credentials for registries."),
    B(settings, tls, &tls_schema, .doc = "TLS for the connection to the Engine."),
    F(settings, extra_labels,
      .doc = "Labels of all containers, such as job_name or task_*."),
    B(settings, logging, &logging_schema,
      .doc = "Log driver of tasks without a logging block."),
    B(settings, gc, &gc_schema, .doc = "Removal of unused images and containers."),
    B(settings, volumes, &volumes_schema,
      .doc = "Mounts from outside of the allocation."),
    F(settings, hardened, .dflt = "false",
      .doc = "Allow load only for jobs of archive_namespaces, pull no images of "
             "localhost, give GPUs only to tasks with a device block, and restrict "
             "networks (see allow_networks)."),
    F(settings, allow_registries, .doc = RIGHTS_REGISTRIES_DOC),
    F(settings, archive_namespaces, .doc = RIGHTS_ARCHIVES_DOC),
    F(settings, overcommit_namespaces, .doc = RIGHTS_OVERCOMMIT_DOC),
    F(settings, old_runtime_namespaces, .doc = RUNTIME_NAMESPACES_DOC),
    F(settings, allow_unconfined, .doc = RUNTIME_UNCONFINED_DOC),
    F(settings, allow_privileged, .doc = "Allow privileged tasks."),
    F(settings, privileged_namespaces, .doc = RIGHTS_PRIVILEGED_DOC),
    F(settings, allow_caps, .dflt = CAPS, .doc = "Capabilities that tasks can have."),
    F(settings, allow_devices, .dflt = RIGHTS_DEFAULT_DEVICES, .doc = RIGHTS_DEVICES_DOC),
    F(settings, allow_security_opts, .doc = RIGHTS_SECURITY_DOC),
    F(settings, allow_sysctls, .doc = RIGHTS_SYSCTLS_DOC),
    F(settings, allow_log_drivers,
      .doc = "Log drivers that tasks can use with the node's files, sockets and cloud "
             "identity, such as \"awslogs\". allow_privileged allows all. awslogs and "
             "gcplogs also need namespaces. An entry such as \"tcp://logs:5140\" allows "
             "only this address of a log server."),
    F(settings, allow_networks,
      .doc = "Networks that jobs can join and choose addresses and aliases in, as "
             "NAMESPACE/NETWORK, such as \"shop/shop-*\". Not set: all, or with hardened "
             "the named networks for the namespace default. allow_privileged allows "
             "all."),
    F(settings, allow_runtimes, .dflt = "[\"runc\", \"nvidia\"]",
      .doc = "OCI runtimes that tasks can select."),
    B(settings, allowed_modes, &modes_schema,
      .doc = "Namespaces of the node that tasks can share."),
    NODE_IDENTITY_FIELD(struct settings,
                        "the identity of the node for logging with awslogs or gcplogs, "
                        "and with hardened the passwords of auth"),
    F(settings, nvidia_runtime, .dflt = "\"nvidia\"",
      .doc = "OCI runtime of tasks with NVIDIA GPUs."),
    F(settings, infra_image,
      .doc =
          "Accepted and ignored: the plugin contains the image for networks of groups."),
    F(settings, infra_image_pull_timeout, .dflt = "\"5m\"",
      .doc = "Accepted and ignored."),
    F(settings, image_pull_timeout, .dflt = "\"5m\"",
      .doc = "Time limit for the download of an image."),
    F(settings, pull_activity_timeout, .dflt = "\"2m\"",
      .doc = "Time limit for a download without progress."),
    F(settings, container_exists_attempts, .dflt = "5",
      .doc = "Number of attempts to create a container if its name is in use."),
    F(settings, oom_score_adj, .doc = "OOM score adjustment of all containers."),
    F(settings, pids_limit, .doc = "Largest number of processes of a task."),
    F(settings, disable_log_collection,
      .doc =
          "Do not collect the output of tasks. Only the Docker Engine then stores it."),
    F(settings, windows_allow_insecure_container_admin,
      .doc = "Accepted and ignored: the setting is for Windows."),
};
const struct nomad_schema settings_schema = NOMAD_SCHEMA(struct settings, settings_rows);

/* ---- task { config { } } ----------------------------------------------------------- */
static const struct nomad_field auth_rows[] = {
    F(auth, username, .doc = "User name for the registry."),
    F(auth, password, .flags = NOMAD_SECRET, .doc = "Password for the registry."),
    F(auth, email, .doc = "E-mail address of the user."),
    F(auth, server_address,
      .doc = "Address of the registry, if the name of the image does not contain it."),
};
static const struct nomad_schema auth_schema = NOMAD_SCHEMA(struct auth, auth_rows);
static const struct nomad_field device_rows[] = {
    F(device, host_path, .flags = NOMAD_REQUIRED,
      .doc = "Path on the node, or a CDI name such as \"nvidia.com/gpu=all\"."),
    F(device, container_path, .doc = "Path in the container. Default: the same path."),
    F(device, cgroup_permissions,
      .doc = "Allowed access: read, write, mknod. Default \"rwm\"."),
};
static const struct nomad_schema device_schema = NOMAD_SCHEMA(struct device, device_rows);
static const struct nomad_field bind_rows[] = {
    F(bind_options, propagation,
      .doc =
          "Propagation of mounts: rprivate, private, rshared, shared, rslave or slave."),
};
static const struct nomad_schema bind_schema =
    NOMAD_SCHEMA(struct bind_options, bind_rows);
static const struct nomad_field driver_config_rows[] = {
    F(driver_config, name, .doc = "Name of the volume driver."),
    F(driver_config, options, .doc = "Options of the volume driver."),
};
static const struct nomad_schema driver_config_schema =
    NOMAD_SCHEMA(struct driver_config, driver_config_rows);
static const struct nomad_field volume_rows[] = {
    F(volume_options, no_copy,
      .doc = "Do not copy files of the image into a new volume."),
    F(volume_options, labels, .doc = "Labels of the volume."),
    B(volume_options, driver_config, &driver_config_schema, .doc = "Volume driver."),
};
static const struct nomad_schema volume_schema =
    NOMAD_SCHEMA(struct volume_options, volume_rows);
static const struct nomad_field tmpfs_rows[] = {
    F(tmpfs_options, size, .doc = "Size in bytes."),
    F(tmpfs_options, mode, .doc = "File mode of the folder."),
};
static const struct nomad_schema tmpfs_schema =
    NOMAD_SCHEMA(struct tmpfs_options, tmpfs_rows);
static const struct nomad_field mount_rows[] = {
    F(mount, type, .dflt = "\"volume\"",
      .doc = "Type of the mount: bind, volume or tmpfs."),
    F(mount, target, .doc = "Path in the container."),
    F(mount, source,
      .doc = "Path in the task's folder or on the node, or name of a volume."),
    F(mount, readonly, .doc = "Mount read-only."),
    B(mount, bind_options, &bind_schema, .doc = "Options for the type bind."),
    B(mount, volume_options, &volume_schema, .doc = "Options for the type volume."),
    B(mount, tmpfs_options, &tmpfs_schema, .doc = "Options for the type tmpfs."),
};
static const struct nomad_schema mount_schema = NOMAD_SCHEMA(struct mount, mount_rows);
static const struct nomad_field health_rows[] = {
    F(healthchecks, disable, .doc = "Disable the health check of the image."),
};
static const struct nomad_schema health_schema =
    NOMAD_SCHEMA(struct healthchecks, health_rows);
static const struct nomad_field config_rows[] = {
    F(config, image, .flags = NOMAD_REQUIRED,
      .doc = "Name of the image, with a tag or a digest."),
    F(config, advertise_ipv6_address,
      .doc = "Register services with the IPv6 address of the container."),
    F(config, args, .doc = "Arguments of the command."),
    B(config, auth, &auth_schema, .doc = "Credentials for the registry of the image."),
    F(config, auth_soft_fail, .doc = "Pull without credentials if they cannot be read."),
    F(config, cap_add, .doc = "Capabilities in addition to the default set."),
    F(config, cap_drop, .doc = "Capabilities to remove from the default set."),
    F(config, cgroupns, .doc = "Control group namespace: host or private."),
    F(config, command, .doc = "Command to run. Default: that of the image."),
    F(config, container_exists_attempts,
      .doc = "Number of attempts to create the container if its name is in use."),
    F(config, cpu_cfs_period, .dflt = "100000",
      .doc = "Period of the CPU limit in microseconds."),
    F(config, cpu_hard_limit, .doc = "Use cpu as a limit, not as a share."),
    F(config, cpuset_cpus, .doc = "CPU cores that the task can use."),
    LIST(config, devices, &device_schema, .doc = "Device files of the node."),
    F(config, dns_options, .doc = "Options in resolv.conf."),
    F(config, dns_search_domains, .doc = "Search domains in resolv.conf."),
    F(config, dns_servers, .doc = "Name servers in resolv.conf."),
    F(config, entrypoint,
      .doc = "Entrypoint of the container. Default: that of the image."),
    F(config, extra_hosts, .doc = "Additional entries of /etc/hosts, NAME:ADDRESS."),
    F(config, extra_networks,
      .doc = "User-defined networks in addition to that of network_mode, with the same "
             "network_aliases."),
    F(config, force_pull, .doc = "Pull the image even if the node has it."),
    F(config, group_add, .doc = "Additional groups of the user."),
    B(config, healthchecks, &health_schema, .doc = "Health check of the image."),
    F(config, hostname, .doc = "Host name of the container."),
    F(config, image_pull_timeout, .doc = "Time limit for the download of the image."),
    F(config, init, .doc = "Run an init process as process 1."),
    F(config, interactive, .doc = "Keep the standard input open."),
    F(config, ipc_mode, .doc = "IPC namespace."),
    F(config, ipv4_address, .doc = "IPv4 address in a user-defined network."),
    F(config, ipv6_address, .doc = "IPv6 address in a user-defined network."),
    F(config, isolation, .doc = "Windows only."),
    F(config, labels, .doc = "Labels of the container."),
    F(config, load, .doc = "Path of an image archive in the task's folder."),
    B(config, logging, &logging_schema, .doc = "Log driver."),
    F(config, mac_address, .doc = "MAC address of the container."),
    F(config, memory_hard_limit,
      .doc = "Memory limit in MB. The memory in resources is then only reserved."),
    LIST(config, mount, &mount_schema, .doc = "A mount. The block can be repeated."),
    LIST(config, mounts, &mount_schema, .doc = "List of mounts."),
    F(config, network_aliases, .doc = "Additional names in a user-defined network."),
    F(config, network_mode,
      .doc = "Network: host, bridge, none, container:<id>, or the name of a network."),
    F(config, oom_score_adj, .doc = "OOM score adjustment of the container."),
    F(config, pid_mode, .doc = "PID namespace."),
    F(config, pids_limit, .doc = "Largest number of processes."),
    F(config, populate_volumes,
      .doc = "Destinations of volume_mount blocks. An empty volume gets the files and "
             "the owner of this folder of the image, at the first start in each "
             "allocation."),
    F(config, port_map,
      .doc = "Port inside the container for each port label. 0: the port that the image "
             "exposes."),
    F(config, port_protocols,
      .doc = "Protocol to publish for each port label, tcp or udp. Default: both."),
    F(config, ports, .doc = "Labels of the group's ports to publish."),
    F(config, privileged, .doc = "Run the container with all rights on the node."),
    F(config, readonly_rootfs, .doc = "Mount the file system of the image read-only."),
    F(config, require_mounts,
      .doc = "Do not start if a VOLUME of the image has no mount, because a restart "
             "would delete its data."),
    F(config, require_mounts_below,
      .doc = "Folders of the container in which each VOLUME of the image needs a mount, "
             "as with require_mounts."),
    F(config, runtime, .doc = "OCI runtime."),
    F(config, security_opt, .doc = "Options for seccomp, AppArmor and SELinux."),
    F(config, shm_size, .doc = "Size of /dev/shm in bytes."),
    F(config, storage_opt, .doc = "Options of the storage driver."),
    F(config, sysctl, .doc = "Kernel parameters of the container's namespaces."),
    F(config, tty, .doc = "Allocate a terminal."),
    F(config, ulimit, .doc = "Resource limits. Each value is \"SOFT\" or \"SOFT:HARD\"."),
    F(config, userns_mode, .doc = "User namespace."),
    F(config, uts_mode, .doc = "UTS namespace."),
    F(config, volume_driver, .doc = "Volume driver of the named volumes in volumes."),
    F(config, volumes, .doc = "Volumes, SOURCE:TARGET[:OPTIONS]."),
    F(config, work_dir, .doc = "Working directory in the container."),
};
const struct nomad_schema config_schema = NOMAD_SCHEMA(struct config, config_rows);

/* ---- saved state ------------------------------------------------------------------- */
static const struct nomad_field state_rows[] = {
    F(state, container_id, .doc = "ID of the container."),
    F(state, image_id, .doc = "ID of the image."),
    OUTPUT_FIELDS(struct state),
    F(state, has_no_cpuset, .doc = "cpuset_cpus was empty at the start."),
    F(state, has_no_network_mode, .doc = "network_mode was empty at the start."),
};
const struct nomad_schema state_schema = NOMAD_SCHEMA(struct state, state_rows);
