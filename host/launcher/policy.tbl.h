/* SPDX-License-Identifier: Apache-2.0 */
/* Keys of /etc/nomad/launcher.conf: P(key, default, description). A value is a list of
 * words: "any", "none", names or paths. A path includes everything below it. "!" before a
 * word excludes that name or path. */
P(data_dirs, "/var/lib/nomad", "Folders of the data of agents. The launcher writes, changes and removes files only below them.")
P(users, "nobody", "Users that tasks can run as, besides the agent's own user. The agent has full control over these users.")
P(programs, "none", "Programs that tasks without a root of their own (raw_exec) can run as another user than the agent's. This prevents mistakes, not attacks: a program can start others.")
P(folders, "/bin /etc /lib /lib32 /lib64 /libx32 /opt /run/resolvconf /run/systemd/resolve /sbin /usr", "Paths of the machine that tasks can read. To allow a path below a closed folder, add the path itself.")
P(writable, "none", "Paths of the machine that tasks can write: host volumes and device files.")
P(capabilities, "audit_write net_bind_service", "Capabilities that tasks with a root of their own can have. Each of chown dac_override fowner fsetid mknod setfcap setgid setuid is equal to root.")
P(networks, "nomad", "Names of the bridges that connect the networks of groups.")
P(subnets, "172.26.64.0/20", "Private subnets of these bridges. The node sends packets for these addresses to tasks.")
