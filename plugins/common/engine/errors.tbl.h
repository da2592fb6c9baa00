/* SPDX-License-Identifier: Apache-2.0 */
/* Explains frequent errors of container engines, which have no codes for them.
 * E(cause and remedy, up to three parts of messages). The first matching row applies.
 * A "*" in a part matches any text. */
E("another program on the node uses the port; stop it, or change or remove static in the "
  "port block",
  "port is already allocated", "bind*address already in use")
E("another container in the network has this address; stop it, or change ipv4_address or "
  "ipv6_address",
  "address already in use", "ip address * is already allocated")
E("secrets/ is mounted with noexec; write the program to local/, or pass it in args to "
  "its interpreter",
  "exec*/secrets/*permission denied")
E("the user of the task cannot execute the program; give it the mode 755 outside of "
  "mounts with noexec, or pass it in args to its interpreter",
  "exec /*: permission denied", "exec ./*: permission denied")
E("the image cannot run this command; write the path of an executable file in command or entrypoint, and its arguments in args",
  "executable file", "exec: \"")
E("the image is built for another processor; use another image, or add a constraint on ${attr.cpu.arch}",
  "exec format error", "no matching manifest")
E("the image has no default command; set command in the config block",
  "no command specified", "no command or entrypoint")
E("the image does not have this user or group; write a number, such as user = \"1000\" or group_add = [\"1000\"]",
  "unable to find user", "unable to find group")
E("the ID of a user or group is invalid; write a number from 0 to 2147483647 in user or group_add",
  "gids must be in range")
E("the mount overlaps the engine's own folder; use another path, or set propagation_mode = \"host-to-task\"",
  "within the daemon root")
E("the source of a mount does not exist on the node; create it, or correct source",
  "bind source path does not exist")
E("the source of a volume mount is a name, not a path; for a path, write type = \"bind\"",
  "for a local volume name")
E("the engine does not have this volume driver; install its plugin, or correct volume_driver or driver_config",
  "looking up volume plugin")
E("a mount connects a folder with a file; make sure that the source exists, and has the type of the target",
  "mount a directory onto a file")
E("the target of a mount is missing in a read-only folder; create it in the source of the outer mount, or make that mount writable",
  "error mounting*read-only file system")
E("a folder has the path of a file in the container; correct work_dir, or the target of a mount",
  "Cannot mkdir: * is not a directory", "lstat */merged/*: not a directory", "chdir to cwd*not a directory")
E("the modes of a mount are unknown or exclude each other; write ro or rw after the target",
  "duplicate mount option", "unknown mount option")
E("two mounts have the same target; remove one from volumes, mount or volume_mount",
  "duplicate mount")
E("a path in the container is relative; begin work_dir and the targets of mounts with /",
  "must be absolute", "needs to be an absolute path")
E("image is not a valid name; write registry/name:tag, with the name in lower case",
  "invalid reference format", "must be lowercase")
E("the registry does not have this tag; correct the tag in image",
  "manifest unknown", "manifest for")
E("the registry limits the number of pulls; add an auth block, or use a mirror",
  "toomanyrequests")
E("the registry refuses the login, or needs one; correct or add the auth block, or ask the operator to check the logins of the node",
  "invalid username/password", "incorrect username or password")
E("the image does not exist, or needs a login; correct image, or add an auth block",
  "access denied", "unauthorized", "no basic auth")
E("the node does not trust the registry; add its certificate to the configuration of the engine",
  "x509:", "HTTP response to HTTPS")
E("the node cannot reach the registry; check the host name in image, and the network of the node",
  "no such host", "dial tcp")
E("the disk of the engine is full; remove unused images from the node",
  "no space left")
E("the default network has no aliases or fixed addresses; set network_mode to a network that you have created",
  "network-scoped alias", "user defined networks only")
E("the engine does not know a capability; correct its name in cap_add or cap_drop",
  "unknown capability")
E("the engine lacks a capability that the container requests; remove it from cap_add, or remove privileged",
  "unable to apply caps")
E("the node does not have these cores; correct cpuset_cpus, or use cores in the resources block",
  "for cpuset cpus", "CPUs are not available")
E("the file system of the engine has no size limits; remove storage_opt",
  "--storage-opt is")
E("the node does not allow such a high ulimit; write a smaller number, and not -1 for nofile",
  "rlimit type 7:", "RLIMIT_NOFILE")
E("the node does not allow such a high ulimit; write a smaller number, or raise the limit of the engine",
  "error setting rlimit", "setrlimit")
E("the engine does not have this runtime; install it on the node, or correct runtime",
  "unknown runtime specified", "invalid runtime name")
E("the container does not have this kernel parameter; correct its name in sysctl, or set it on the node instead",
  "open /proc/sys/*no such file", "open sysctl *no such file")
E("the kernel rejects the value of this parameter; correct it in sysctl",
  "write /proc/sys/*invalid argument", "write sysctl *invalid argument")
E("a container cannot set this kernel parameter; remove it from sysctl, and set it on the node",
  "not in a separate kernel namespace", "open /proc/sys/", "open sysctl ")
E("the node does not have this device; correct host_path in devices",
  "while adding custom device")
E("the engine does not know this log driver or option; correct the logging block",
  "looking up logging plugin", "unknown log opt")
E("this option needs mode = \"non-blocking\", which only trusted jobs can set; set this mode, "
  "or remove the option from the logging block or from the node's daemon.json",
  "max-buffer-size option is only supported")
E("a log option has no valid size; write max-size = \"10m\" in the logging block",
  "logging driver: invalid size")
E("the engine does not know this option; correct security_opt",
  "invalid --security-opt")
E("an address is invalid; correct ipv4_address, ipv6_address or mac_address, and write no prefix length",
  "invalid IPv4 address", "invalid IPv6 address", "invalid MAC address")
E("a mode of a namespace is invalid; write \"host\" in ipc_mode, pid_mode or uts_mode, or remove the setting",
  "invalid IPC mode", "invalid PID mode", "invalid UTS mode")
E("two options exclude each other; remove hostname, mac_address, dns_servers or extra_hosts, or change network_mode or uts_mode",
  "conflicting options")
E("an entry of volumes is invalid; write source:target, or source:target:modes with commas between the modes",
  "invalid volume specification")
E("the tag or the digest is invalid; correct image",
  "invalid tag format", "invalid checksum digest")
E("an interface of the engine's network is missing on the node; restart the engine",
  "could not find bridge", "Link not found", "to bridge * Device does not exist")
E("the engine does not have this network; create it on the node, or correct network_mode or extra_networks",
  "network * not found", "network not found")
E("a container is missing; if network_mode, pid_mode or ipc_mode names it, correct the name, or start that container first",
  "no such container")
