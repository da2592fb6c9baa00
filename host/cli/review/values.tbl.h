/* SPDX-License-Identifier: Apache-2.0 */
/* Values of a job that make a task fail, have no effect, or are almost never intended.
 *
 * V(severity, end of the path, driver, value, sibling, value of the sibling, message)
 *
 * A "*" before the path selects each member of that map. A block has an empty value.
 * A "/" selects only a setting of the job itself.
 * A "=" selects only what an HCL file sets, because JSON can contain all defaults.
 * The sibling can also be a path or an inherited value: see setting_get_context().
 * Driver and values are regular expressions; a leading "!" negates one. The sibling is a
 * setting of the same block, whose value is empty if it is missing. The first matching
 * row applies. Use ERROR only if no node can start the task. Each row has a case in
 * tests/e2e/commands/mistakes.txt. */
#define ANY ""
#define ALWAYS "", ""
#define CONTAINER "^(docker|podman)$"
#define NOT_ZERO "!^0$"
#define SYSBATCH "^sysbatch$"
#define SYSTEM_OR_SYSBATCH "^sys"
/* Matches neither a variable, a transport of Podman, nor [REGISTRY/]NAME[:TAG][@DIGEST]. */
#define NO_IMAGE_NAME \
    "!\\$|^((docker|oci)(-archive|-daemon)?|dir|containers-storage):|" \
    "^(https://)?(([\\w.-]+|\\[[\\w:]+\\])(:\\d+)?/)?[a-z0-9][a-z0-9_.-]*(/[a-z0-9][a-z0-9_.-]*)*" \
    "(:\\w[\\w.-]*)?(@[\\w+.-]+:[0-9a-fA-F]+)?$"
#define NODE_VARIABLE(name) \
    V(WARNING, name, ANY, "!^([^$]|$)|^\\$\\{((attr|meta|device)\\.|node\\.(unique\\.(id|name)|datacenter|class|pool)\\}$)", ALWAYS, \
      "No node has a value for this attribute. Write ${attr.NAME}, ${meta.NAME} or a name such as ${node.unique.name}.")
#define PROGRAM "^(exec|raw_exec)$"
/* The Docker driver has two names for the same block. */
#define MOUNT(severity, name, ...) \
    V(severity, "task.config.mount." name, "^docker$", __VA_ARGS__) \
    V(severity, "task.config.mounts." name, "^docker$", __VA_ARGS__)
#define MOUNT_OPTIONS(pattern, type) \
    MOUNT(WARNING, type "_options", ANY, "type", "!^" pattern "$|\\$", \
          "These options have no effect. Remove them, or set type to " type ".")
#define NEEDS(names, value, sibling, wanted) \
    V(WARNING, names, ANY, value, sibling, "!^" wanted "$|\\$", \
      "This setting has no effect. Remove it, or set " sibling " to " wanted ".")
#define ONLY_CATALOG(names, value) \
    V(WARNING, names, ANY, value, "provider", "^nomad$", "The provider \"nomad\" ignores this setting. Remove it.")
#define SERVICE_IDENTITY(value, name) \
    V(WARNING, "=service.identity." name, ANY, value, ALWAYS, \
      "No task receives the identity of a service. Remove this setting, or add an identity block to the task.")
#define IGNORED(names, value, sibling_value, sibling) \
    V(WARNING, names, ANY, value, sibling, sibling_value, \
      "This setting has no effect with this " sibling " setting. Remove it, or change " sibling ".")
#define INHERITED(names, sibling_value, sibling) \
    V(WARNING, names, ANY, "!^0$", "@" sibling, sibling_value, \
      "This setting has no effect with this " sibling " setting. Remove it, or change " sibling ".")
#define NO_DEPLOYMENT(name, value) \
    V(WARNING, name, ANY, value, "@max_parallel", "^0$", \
      "Without a deployment, this setting has no effect. Remove it, or write a max_parallel of at least 1.")
#define ON_EACH_NODE(names, types) \
    V(WARNING, names, ANY, ANY, "/type", types, "This job runs on each node, so the setting has no effect. Remove it.")
#define IN_GROUP_NETWORK(names, value, remedy) \
    V(WARNING, names, "^docker$", value, "@network", "^" GROUP_NETWORK "$", \
      "This setting has no effect in the network of the group. Remove it" remedy)
#define GROUP_HAS(name) IN_GROUP_NETWORK("task.config." name, ".", "; the network block has hostname and dns.")
#define ALSO_IN_GROUP(name, member) \
    V(WARNING, "task.config." name, "^docker$", ".", "../../network/dns/" #member, ".", \
      "The network block of the group also has this setting, and only one of them applies. Remove one.")
#define NAMED_NETWORK(modes, name) \
    V(WARNING, "task.config." name, "^docker$", ".", "@network", modes, \
      "This setting needs a user-defined network. Write its name in network_mode, or remove the setting.")
#define ADDRESS(name) GROUP_HAS(name) NAMED_NETWORK("^(default|bridge|host|none|container:.*|)$", name)
#define NOT_IN_MACHINE(value, names) \
    V(WARNING, names, "^qemu$", value, ALWAYS, \
      "This driver cannot send a signal to the guest, or run a command in it. Remove this setting.")
#define NEEDS_LOGIN(name) \
    V(WARNING, "task.config.auth." name, CONTAINER, ".", "username", "^$", \
      "Without a user name, the driver does not send this login. Add username.")
#define CDI_DEVICE(name) \
    V(WARNING, "task.config.devices." name, "^docker$", ".", "host_path", "^[^/$][^$]*=", \
      "The CDI specification of the device chooses paths and permissions. Remove this setting.")
#define POLICY_DURATION(name) \
    V(WARNING, name, ANY, "^[1-9]\\d{0,8}$", ALWAYS, "A number without a unit means nanoseconds. Write a text such as \"30s\".")
#define ONE_OF(name, driver, values) \
    V(ERROR, "task.config." name, driver, "!^(" values "|)$|\\$", ALWAYS, "The driver rejects this value. Write one of: " values)
#define SIZE(name) \
    V(ERROR, "task.config." name, "^podman$", "!^(\\s*[-+]?\\d+[bkmgBKMG]?)?$|\\$", ALWAYS, \
      "This is not a size. Write a whole number and one of the letters b, k, m and g.")
#define ONE_PROGRAM(names) \
    V(WARNING, names, ANY, "^[^ $\\\\]+ ", ALWAYS, \
      "The command is not split at spaces. Write only the program here, and the rest in args.")
#define NOT_A_TEMPLATE(names, driver) \
    V(WARNING, names, driver, "^.*\\{\\{-? *((with |range )?nomad(Var|Service) |env \"NOMAD_).*$", ALWAYS, \
      "Only a template block runs {{ ... }}. Write ${NAME} for a variable, or use a template with env = true.")
#define NAMESPACE_MODE(values, name) \
    V(WARNING, "task.config." name, "^docker$", "!^(" values "|)$|\\$", ALWAYS, \
      "The engine ignores or rejects this mode. Write \"host\", or remove the setting.")
#define CRON(name) \
    V(WARNING, "periodic." name, ANY, "^\\* (\\*/)?\\d+( \\S+){3}$", ALWAYS, \
      "The job is launched in each minute of that hour. Begin with one minute, such as 0; for all of them, write 0-59.") \
    V(WARNING, "periodic." name, ANY, "^0 \\d+ \\d+ \\* \\* [*?]$", ALWAYS, \
      "Six fields end with the year and have no seconds, so the job is launched once a month. Write five fields: minute, hour, day, month and weekday.")
V(ERROR, "task.config.image", CONTAINER, "^$", ALWAYS,
  "The image is empty. Write a name such as \"nginx:1.27\".")
V(ERROR, "task.config.image", "^docker$", "^http://", ALWAYS,
  "An image is not a URL. Write registry/name:tag.")
V(ERROR, "task.config.image", CONTAINER, "[:@]$", ALWAYS,
  "The image has an empty tag. Write a tag after the colon, or give its variable a value.")
V(ERROR, "task.config.image", "^docker$", NO_IMAGE_NAME, ALWAYS,
  "This is not a valid name of an image. Write registry/name:tag, with the name in lower case, and one tag of letters, digits and _.-")
V(WARNING, "task.config.image", "^podman$", NO_IMAGE_NAME, ALWAYS,
  "This is not a valid name of an image. Write registry/name:tag, with the name in lower case, and one tag of letters, digits and _.-")
V(WARNING, "task.config.image", "^docker$", "^docker://", ALWAYS,
  "This is not a valid name of an image. Write registry/name:tag, with one tag and without a scheme.")
V(ERROR, "task.config.command", PROGRAM, "^$", ALWAYS,
  "The command is empty. Write the path of a program.")
V(WARNING, "task.config.command", "^(docker|podman|exec|raw_exec)$", "^[^ $\\\\]+ ", "entrypoint", "^$",
  "The command is not split at spaces. Write only the program here, and the rest in args = [\"a\", \"b\"].")
V(WARNING, "task.config.command", PROGRAM, "^(~|\\$PWD|\\$HOME)/", ALWAYS,
  "No shell expands this path. Write an absolute path, or one that begins with local/.")
V(WARNING, "task.config.jvm_options", "^java$", "^-X\\S+ -", ALWAYS,
  "These options arrive as one argument. Write one item for each option.")
V(WARNING, "task.env.NVIDIA_VISIBLE_DEVICES", CONTAINER, "!^(void|none|)$", ALWAYS,
  "A hardened node replaces this value, unless its operator allows all GPUs. Request a GPU with device \"nvidia/gpu\" {} in resources.")
V(WARNING, "*task.env", ANY, "^\\$PATH:|:\\$PATH$", ALWAYS,
  "No shell expands $PATH here. Write the whole list of folders.")
V(WARNING, "task.config.args", ANY, "^--?[A-Za-z][\\w.-]* [^ ]+$", ALWAYS,
  "An option and its value arrive as one argument. Write two items, such as \"--port\", \"80\".")
V(WARNING, "task.config.args", ANY, "^(&&|\\|\\|?|>>?|2>&1)$", ALWAYS,
  "No shell reads these arguments. Write command = \"/bin/sh\" and args = [\"-c\", \"the whole line\"].")
V(WARNING, "task.config.args", ANY, "^(-[\\w.-]+=)?([\\w./:-]*:)?\\$NOMAD_\\w+$", ALWAYS,
  "A variable without braces is not replaced. Write ${NAME}.")
V(WARNING, "*task.env", ANY, "^([\\w.:/-]*[:/])?\\$NOMAD_\\w+(/[\\w./-]*)?$", ALWAYS,
  "A variable without braces is not replaced. Write ${NAME}.")
V(WARNING, "task.config.entrypoint", "^docker$", "^[\\w/]*sh -\\w*c$", ALWAYS,
  "The entrypoint is not split at spaces. Write one item for each word: [\"sh\", \"-c\"].")
V(ERROR, "template.destination", ANY, TASK_FOLDER_PATTERN, ALWAYS,
  "The destination is a folder, so the task will fail. Add the name of the file, as in \"local/app.conf\".")
V(ERROR, "task.identity.filepath", ANY, TASK_FOLDER_PATTERN, "file", "true",
  "This path is a folder, so the task will fail. Add the name of the file, as in \"secrets/token\".")
V(ERROR, "task.volume_mount.volume", "^(exec|java|docker|podman)$", ".", "destination", "^$",
  "The mount has no destination, so the task will fail. Add the path at which the task sees the volume, as in destination = \"/data\".")
V(ERROR, "task.volume_mount.destination", "^(exec|java)$", "^(\\.?/)+\\.?$|^\\.$|(^|/)\\.\\.(/|$)", ALWAYS,
  "A volume cannot replace or leave the root of the task, so the task will fail. Write a path such as \"/data\".")
V(WARNING, "task.config.load", "^docker$", "^/", ALWAYS,
  "The archive must be in local/ of the task. Download it with an artifact block, and write its name here.")
V(WARNING, "artifact.destination", ANY, "\\w\\.(sh|py|jar|conf|json|ya?ml|toml)$", "mode", "^(any)?$",
  "The download goes into a folder with this name. Add mode = \"file\" to name the file.")
V(WARNING, "artifact.destination", CONTAINER, "^/(etc|usr|var|opt|app|srv)(/|$)", ALWAYS,
  "The download does not reach this path of the container. Write it to local/, and mount it with volumes.")
V(WARNING, "artifact.source", ANY, "^(git::)?(https?|ssh)://([^/]*@)?[\\w.-]+:[A-Za-z][^/@]*/[^@]*$", ALWAYS,
  "Only a port can follow the colon after the host. Write a slash there.")
V(ERROR, "artifact.source", ANY, "!^$|://|\\$", ALWAYS,
  "The source has no scheme. Write a URL such as https://HOST/PATH. For a file beside the job file, use a template with data = file(\"NAME\").")
V(WARNING, "artifact.source", ANY, "!^$|^[^:]*\\$|^(https?|git|ssh|s3|azure_blob|azblob):", ALWAYS,
  "Nodes can download this source only if a further fetch plugin supports it. Write a URL for https, http, git, s3 or azblob.")
V(ERROR, "*task.config.port_protocols", "^docker$", "!^(tcp|udp)$|\\$", ALWAYS,
  "The protocol is invalid. Write \"tcp\" or \"udp\"; for both, remove the entry.")
V(ERROR, "*task.config.port_map", "^docker$", "!^\\s*\\+?0*([1-5]?\\d{0,4}|6[0-4]\\d{3}|65[0-4]\\d\\d|655[0-2]\\d|6553[0-5])$|\\$", ALWAYS,
  "This is not a port. Write the port inside of the container, as a number up to 65535.")
V(WARNING, "task.config.volumes", CONTAINER, "^:", ALWAYS,
  "The source is empty. Write a path before the colon, or give its variable a value.")
V(WARNING, "task.config.volumes", CONTAINER, "^\\$\\{NOMAD_(TASK|SECRETS|ALLOC)_DIR\\}[^:]*:", ALWAYS,
  "This variable is a path inside of the container. Begin the source with local, secrets or ../alloc.")
V(WARNING, "task.config.dns_servers", "^docker$", "!^[\\d.]+$|[:$]", ALWAYS,
  "A name server cannot be given by name. Write one IP address in each item.")
V(WARNING, "check.command", ANY, "^[^ $\\\\]+ ", "type", "^(script|command)$",
  "The command is not split at spaces. Write only the program here, and the rest in args.")
V(WARNING, "check.args", ANY, "^(&&|\\|\\|?|>>?|2>&1|\\$[A-Z_]+)$", "command", "!sh$",
  "No shell reads these arguments. Write command = \"/bin/sh\" and args = [\"-c\", \"the whole line\"].")
V(ERROR, "task.config.work_dir", "^(docker|exec|java|raw_exec)$", "^[^/$\\\\][^:]*$", ALWAYS,
  "The folder must be absolute. Begin it with / or with ${NOMAD_TASK_DIR}.")
V(ERROR, "task.config.oom_score_adj", "^raw_exec$", "^(-[1-9]\\d*|100[1-9]|10[1-9]\\d|1[1-9]\\d\\d|[2-9]\\d{3}|[1-9]\\d{4,})$", ALWAYS,
  "This driver accepts no negative value, and none above 1000. Write a number from 0 to 1000.")
V(ERROR, "task.config.oom_score_adj", "^docker$", "^-?(100[1-9]|10[1-9]\\d|1[1-9]\\d\\d|[2-9]\\d{3}|[1-9]\\d{4,})$", ALWAYS,
  "Linux does not accept this value. Write a number from -1000 to 1000.")
V(ERROR, "task.volume_mount.volume", "^(raw_exec|qemu)$", ".", ALWAYS,
  "This driver cannot mount volumes, so the task will fail. Remove the volume_mount block, or use a driver such as exec or docker.")
V(ERROR, "task.volume_mount.volume", "^kubernetes$", ".", ALWAYS,
  "A pod cannot mount volumes of the node, so the task will fail. Write a volume block in config instead.")
V(WARNING, "task.config.ulimit.nofile", CONTAINER, "(^|:)-1$", ALWAYS,
  "Linux requires a limit for open files, so most engines cannot start the task. Write a number such as 1048576.")
V(WARNING, "task.config.ulimit.nofile", CONTAINER, "^\\d(:|$)", ALWAYS,
  "An engine needs more open files than this to start a container. Write a number such "
  "as 1024.")
MOUNT(ERROR, "type", "!^(bind|volume|tmpfs|)$|\\$", ALWAYS,
  "The mount has an invalid type. Write bind, volume or tmpfs.")
MOUNT(ERROR, "source", "^[^$]+$", "type", "^tmpfs$",
  "A tmpfs mount cannot have a source; remove it.")
MOUNT(WARNING, "source", "^(~|\\$PWD|\\$HOME)", "type", "^bind$",
  "No shell expands this path. Write an absolute path of the node.")
MOUNT(WARNING, "source", "^\\$\\{NOMAD_(TASK|SECRETS|ALLOC)_DIR\\}", "type", "^bind$",
  "This variable is a path inside of the container. Begin the source with local, secrets or ../alloc.")
MOUNT(ERROR, "bind_options.propagation", "!^(r?(private|shared|slave)|)$|\\$", "../type", "^bind$",
  "Docker does not know this mode. Write rprivate, rslave or rshared.")
MOUNT_OPTIONS("bind", "bind")
MOUNT_OPTIONS("tmpfs", "tmpfs")
MOUNT_OPTIONS("(volume)?", "volume")
V(ERROR, "task.config.volumes", "^docker$", "^[^:]{2,}:/[^:]*:([^:]*,)?(read[_-]?(only|write)|RO|RW|r|w|r?bind|(no)?(exec|suid|dev))(,|$)", ALWAYS,
  "Docker does not know this mode. Write ro for read-only, or rw.")
V(ERROR, "task.config.volumes", CONTAINER, "^[^:$]*$", ALWAYS,
  "The entry has no source. Write \"source:target\".")
V(WARNING, "task.config.volumes", CONTAINER, "^(~|\\$PWD|\\$HOME)", ALWAYS,
  "No shell expands this path. Write an absolute path of the node.")
V(WARNING, "task.config.logging.driver", "^podman$", "!^(nomad|journald|)$|\\$", ALWAYS,
  "This log driver has no effect. Write \"journald\", or remove it.")
IGNORED("task.config.ports", ".", "^(none|container:.*|task:.*)$", "network_mode")
V(WARNING, "*task.config.port_map", CONTAINER, "!^0$", "@network", "^(host|none|container:.*|task:.*)$",
  "With this network_mode, no port is forwarded. Remove the entry or network_mode.")
V(ERROR, "task.config.shm_size", "^docker$", "^-0*[1-9]\\d*$", ALWAYS,
  "The engine rejects a negative size. Write a number of bytes, or remove this setting.")
V(WARNING, "task.config.shm_size", "^docker$", "^[1-9]\\d{0,3}$", ALWAYS,
  "This size is in bytes. For 256 MiB, write 256 * 1024 * 1024.")
MOUNT(ERROR, "tmpfs_options.size", "^-0*[1-9]\\d*$", "../type", "^tmpfs$",
  "The size is negative, so the task will fail. Write a number of bytes, or remove this setting.")
MOUNT(WARNING, "tmpfs_options.size", "^[1-9]\\d{0,3}$", ALWAYS,
  "This size is in bytes. For 256 MiB, write 256 * 1024 * 1024.")
MOUNT(WARNING, "tmpfs_options.mode", "^(1777|7[057][057])$", ALWAYS,
  "This number is decimal, also with a leading 0. Convert the octal digits, as in parseint(\"1777\", 8).")
V(WARNING, "resources.memory", ANY, "^\\d{8,}$", ALWAYS,
  "This size is in MiB, not in bytes. Write for example memory = 512.")
V(WARNING, "resources.cpu", ANY, "^[1-8]$", ALWAYS,
  "This number is in MHz, not in processors. Write for example cpu = 2000, or cores = 2.")
V(WARNING, "constraint.attribute", ANY, "^\\$?(attr|meta|node)\\.", ALWAYS,
  "This text is compared as it is. Write ${...} around the name, as in \"${attr.kernel.name}\".")
V(WARNING, "affinity.attribute", ANY, "^\\$?(attr|meta|node)\\.", ALWAYS,
  "This text is compared as it is. Write ${...} around the name, as in \"${node.datacenter}\".")
V(WARNING, "spread.attribute", ANY, "^[^$]", ALWAYS,
  "This text is the same for all nodes. Write ${...} around the name, as in \"${node.datacenter}\".")
NODE_VARIABLE("affinity.attribute")
NODE_VARIABLE("spread.attribute")
V(WARNING, "constraint.value", ANY, "\\$\\{NOMAD_", ALWAYS,
  "Variables of tasks do not exist before the placement. Use a variable of the job file: ${var.NAME}.")
V(WARNING, "constraint.value", ANY, "^(Linux|Windows|Darwin)$", "attribute", "attr\\.kernel\\.name",
  "Nodes report the name of their kernel in lower case. Write for example \"linux\".")
V(WARNING, "constraint.value", ANY, "^(x86_64|aarch64)$", "attribute", "attr\\.cpu\\.arch",
  "Nodes use other names for processors. Write \"amd64\" or \"arm64\".")
V(WARNING, "datacenters", ANY, ",", ALWAYS,
  "This is one name that contains a comma. Write one item for each name: [\"dc1\", \"dc2\"].")
V(WARNING, "group.network.mode", ANY, "!^(host|bridge|none|cni/.+|)$|\\$", ALWAYS,
  "Nodes have this mode only if a network plugin provides it. Write \"host\", \"bridge\" or \"cni/NAME\".")
V(WARNING, "template.change_signal", ANY, ".", "change_mode", "!^signal$",
  "The signal is never sent. Add change_mode = \"signal\".")
V(WARNING, "template.data", ANY, "^(\\s*(\\w+=([^\"'\\n]*|\".*\")|\\{\\{.*\\}\\})\\n)*\\s*\\w+: ", "env", "true",
  "A template with env = true is not YAML. Write lines of the form NAME=value.")
V(WARNING, "check.path", ANY, ".", "type", "^(tcp|script|command)$",
  "This type of check ignores the path. Write type = \"http\", or remove the path.")
V(WARNING, "check.command", ANY, ".", "type", "^(tcp|http|grpc)$",
  "This type of check runs no command. Write type = \"script\", or remove the command.")
V(WARNING, "lifecycle.sidecar", ANY, "true", "hook", "^poststop$",
  "A poststop task has no main task to accompany. Remove sidecar, or write hook = \"poststart\".")
V(WARNING, "task.leader", ANY, "true", "lifecycle/hook", "^poststop$",
  "A poststop task starts when the others have ended, so it stops none. Remove leader.")
V(WARNING, "template.data", ANY, ".", "source", ".",
  "The template uses only one of source and data. Remove the other.")
V(WARNING, "check.args", ANY, ".", "type", "^(tcp|http|grpc)$",
  "This type of check runs no command. Write type = \"script\", or remove the arguments.")
NEEDS("check.method", ".", "type", "http")
V(WARNING, "check.method", ANY, "^(get|head|post|put|Get|Head|Post|Put)$", ALWAYS,
  "The method is sent as it is, and most servers reject it. Write it in upper case.")
NEEDS("check.body", ".", "type", "http")
NEEDS("check.protocol", "^https$", "type", "http")
NEEDS("check.grpc_service", ".", "type", "grpc")
NEEDS("check.grpc_use_tls", "true", "type", "grpc")
NEEDS("template.change_script", ANY, "change_mode", "script")
NEEDS("task.config.cpu_cfs_period", ".", "cpu_hard_limit", "true")
ONLY_CATALOG("service.enable_tag_override", "true")
ONLY_CATALOG("service.weights", ANY)
ONLY_CATALOG("=service.meta", ANY)
ONLY_CATALOG("service.canary_meta", ANY)
ONLY_CATALOG("service.tagged_addresses", ANY)
ONLY_CATALOG("=service.cluster", ANY)
ONLY_CATALOG("service.identity", ANY)
SERVICE_IDENTITY("true", "env")
SERVICE_IDENTITY("true", "file")
SERVICE_IDENTITY("^(restart|signal)$", "change_mode")
V(WARNING, "task.identity.change_mode", ANY, "^(restart|signal)$", "name", "^(default)?$",
  "The default identity is never renewed. Remove this setting, or give the identity a name and a ttl.")
V(WARNING, "constraint.attribute", ANY, ".", "operator", "^distinct_hosts$",
  "The operator distinct_hosts ignores the attribute. Remove it, or use distinct_property.")
V(WARNING, "port.ignore_collision", ANY, "true", "static", "^$",
  "Only static ports can be shared. Add static, or remove this setting.")
IGNORED("task.config.shm_size", NOT_ZERO, "^(host|none|container:.*)$", "ipc_mode")
IGNORED("check.port", ".", "^(script|command)$", "type")
IGNORED("connect.sidecar_task", ANY, "true", "native")
V(WARNING, "sidecar_task.logs.disabled", ANY, "true", ALWAYS,
  "The output of a proxy is always stored. Remove this setting, and reduce max_files and max_file_size.")
IGNORED("numa.devices", ".", "^(none)?$", "affinity")
V(WARNING, "service.check.initial_status", ANY, ".", "../provider", "^nomad$",
  "The provider \"nomad\" ignores this setting. Remove it.")
NEEDS("check.header", ANY, "type", "http")
/* A check with plain HTTP uses this setting after a redirect to HTTPS. */
IGNORED("check.tls_skip_verify", "true", "^(tcp|script|command)$", "type")
IGNORED("check.tls_server_name", ".", "^(tcp|script|command)$", "type")
IGNORED("=template.change_mode", "^(restart|signal)$", "true", "once")
IGNORED("=template.splay", "!^0$", "^noop$", "change_mode")
IGNORED("=task.logs.max_files", ANY, "true", "disabled")
IGNORED("=task.logs.max_file_size", ANY, "true", "disabled")
INHERITED("=reschedule.interval", "true", "unlimited")
INHERITED("=reschedule.max_delay", "^constant$", "delay_function")
NO_DEPLOYMENT("=update.progress_deadline", ANY)
NO_DEPLOYMENT("=update.min_healthy_time", ANY)
NO_DEPLOYMENT("update.canary", NOT_ZERO)
V(WARNING, "update.prefetch", ANY, "true", "@max_parallel", "^0$",
  "Without a deployment, a failed download still stops the old allocation. Write a max_parallel of at least 1.")
V(WARNING, "update.auto_revert", ANY, "true", "@max_parallel", "^0$",
  "Without a deployment, nothing is reverted. Write a max_parallel of at least 1.")
INHERITED("=update.min_healthy_time", "^manual$", "health_check")
ON_EACH_NODE("/affinity", SYSBATCH)
ON_EACH_NODE("group.affinity", SYSBATCH)
ON_EACH_NODE("task.affinity", SYSBATCH)
ON_EACH_NODE("/spread", SYSBATCH)
ON_EACH_NODE("group.spread", SYSBATCH)
ON_EACH_NODE("=disconnect.replace", SYSTEM_OR_SYSBATCH)
ON_EACH_NODE("=disconnect.reconcile", SYSTEM_OR_SYSBATCH)
IGNORED("group.volume.sticky", "true", "^csi$", "type")
V(WARNING, "task.dispatch_payload", ANY, ANY, "/parameterized/payload", "^forbidden$",
  "The job forbids a payload. Write payload = \"optional\", or remove this block.")
V(WARNING, "check.protocol", ANY, "!^(https?|)$|\\$", "type", "^http$",
  "Nodes know only two protocols. Write \"http\" or \"https\", in lower case.")
V(WARNING, "artifact.headers", ANY, ANY, "source", "^(git|ssh|s3|azure_blob|azblob):",
  "Only a download with http or https sends these headers. Remove them.")
V(WARNING, "artifact.insecure", ANY, "true", "source", "^(git|ssh|s3):",
  "This kind of download always verifies the server. Remove the setting, and add the certificate to the node.")
V(WARNING, "proxy.config.envoy_stats_tags", ANY, ANY, ALWAYS,
  "The client ignores this setting. Write the tags in envoy_stats_config_json.")
V(WARNING, "proxy.config.envoy_stats_flush_interval", ANY, ANY, ALWAYS,
  "The client ignores this setting, so Envoy uses its default interval. Remove it.")
V(WARNING, "proxy.config.envoy_telemetry_collector_bind_socket_dir", ANY, ANY, ALWAYS,
  "The client ignores this setting. Add the collector with envoy_extra_stats_sinks_json.")
GROUP_HAS("hostname")
GROUP_HAS("dns_servers")
GROUP_HAS("dns_options")
GROUP_HAS("dns_search_domains")
GROUP_HAS("mac_address")
V(ERROR, "task.config.mac_address", "^docker$", "!^$|\\$|^[[:xdigit:]]+([:.-][[:xdigit:]]+)+$|^[[:xdigit:]]{12,}$", ALWAYS,
  "This is not a MAC address. Write six hexadecimal bytes, such as \"02:42:ac:11:00:02\".")
ALSO_IN_GROUP("dns_servers", servers)
ALSO_IN_GROUP("dns_options", options)
ALSO_IN_GROUP("dns_search_domains", searches)
V(WARNING, "service.address", ANY, "^\\$\\{NOMAD_(HOST_|ALLOC_)?ADDR_", ALWAYS,
  "This variable contains a port. Write ${NOMAD_IP_LABEL}.")
V(WARNING, "service.port", ANY, "^([1-9]\\d{5,}|[7-9]\\d{4}|6[6-9]\\d{3}|65[6-9]\\d\\d|655[4-9]\\d|6553[6-9])$", ALWAYS,
  "No port has this number. Write a number up to 65535, or the label of a port.")
ADDRESS("ipv4_address")
ADDRESS("ipv6_address")
V(WARNING, "task.config.network_aliases", "^docker$", ".", "@network", "^host$",
  "With network_mode = \"host\", the container has no names of its own. Remove this setting, and add a service block.")
ADDRESS("network_aliases")
NAMED_NETWORK("^(" GROUP_NETWORK "|host|none|container:.*)$", "extra_networks")
IN_GROUP_NETWORK("task.config.advertise_ipv6_address", "true", ", and write address_mode = \"alloc_ipv6\" in a service of the group.")
IN_GROUP_NETWORK("*task.config.port_protocols", ".", "; the group publishes each port for both tcp and udp.")
V(WARNING, "task.config.cpuset_cpus", "^docker$", ".", "../resources/cores", "^[1-9]",
  "The task runs on these cores, not on those that it reserves. Remove cpuset_cpus or cores.")
V(WARNING, "task.config.memory_hard_limit", "^docker$", "^[1-9]", "../resources/memory_max", "^-?[1-9]",
  "This limit replaces memory_max. Remove one of them.")
NEEDS_LOGIN("password")
NEEDS_LOGIN("email")
NEEDS_LOGIN("server_address")
V(WARNING, "task.config.auth_soft_fail", "^podman$", "true", "auth/username", "^$",
  "The task has no credentials that could fail. Add an auth block with a username, or remove this setting.")
V(WARNING, "task.config.auth.username", "^docker$", ".", "../load", "^[^$]",
  "The image comes from an archive, so no registry receives this login. Remove the auth block.")
V(WARNING, "task.config.auth.username", "^podman$", ".", "../image", "^(docker|oci)-archive:",
  "The image comes from an archive, so no registry receives this login. Remove the auth block.")
V(WARNING, "task.config.cap_drop", CONTAINER, ".", "privileged", "^true$",
  "A privileged container keeps all capabilities. Remove this setting, or replace privileged with cap_add.")
V(WARNING, "task.config.logging.driver", "^docker$", ".", "type", "^[^$]",
  "The setting type replaces this older name. Remove one of them.")
CDI_DEVICE("container_path")
CDI_DEVICE("cgroup_permissions")
V(WARNING, "task.config.isolation", "^docker$", "!^(default|)$|\\$", ALWAYS,
  "This setting exists only for Windows. Remove it.")
V(WARNING, "task.config.init_path", "^podman$", ".", "init", "^(false)?$",
  "No init process runs. Add init = true, or remove this setting.")
V(WARNING, "task.config.tmpfs", "^podman$", "^[^$]*:", ALWAYS,
  "The options after the colon become a part of the path. Write only the path.")
V(WARNING, "task.config.memory_swappiness", "^podman$", "^(-([2-9]|\\d\\d+)|10[1-9]|1[1-9]\\d|[2-9]\\d\\d|\\d{4,})$", ALWAYS,
  "The value is out of range. Write a number from 0 to 100.")
V(WARNING, "task.config.image_pull_timeout", CONTAINER, "^-", ALWAYS,
  "A negative time limit has no effect. Write a duration such as \"30m\".")
V(WARNING, "task.config.class", "^java$", ".", "jar_path", ".",
  "With jar_path, the program receives this name as an argument. Name the JAR file in class_path instead.")
V(WARNING, "task.config.class_path", "^java$", ".", "jar_path", ".",
  "With jar_path, Java ignores the class path. Add the JAR file to class_path, and write class instead of jar_path.")
NOT_IN_MACHINE("^(signal|script)$", "change_mode")
NOT_IN_MACHINE("^$", "action")
NOT_IN_MACHINE("^(script|command)$", "check.type")
IGNORED("group.network.cni", ANY, "^(host|none|)$", "mode")
V(WARNING, "=disconnect.reconcile", ANY, ".", "lost_after", "^0?$",
  "The allocations of a disconnected node are lost at once. Set lost_after, or remove this setting.")
V(WARNING, "service.kind", ANY, ".", ALWAYS,
  "This setting has no effect. For a gateway, write a gateway block in connect.")
V(WARNING, "task.volume_mount.selinux_label", "^(exec|java)$", ".", ALWAYS,
  "This driver sets no labels. Remove the setting, and label the files on the node.")
POLICY_DURATION("scaling.policy.cooldown")
POLICY_DURATION("scaling.policy.cooldown_on_scale_up")
POLICY_DURATION("scaling.policy.evaluation_interval")
POLICY_DURATION("query_window")
POLICY_DURATION("query_window_offset")
V(WARNING, "command", ANY, "^CMD(-SHELL)?$", ALWAYS,
  "This word of Compose is not a program. Write the program here, or \"/bin/sh\" with args = [\"-c\", \"the whole line\"].")
V(WARNING, "task.config.command", ANY, "^(/bin/)?(ba)?sh$", "args", "^\\w+ ",
  "The shell reads its first argument as the name of a file. Write \"-c\" before the command line.")
V(WARNING, "task.config.args", ANY, "^'((/usr)?/bin/)?\\w+ [^']*'$", "args", "^-c$",
  "With these single quotes, the shell reads the whole line as the name of a program. Remove them.")
ONE_PROGRAM("action.command")
ONE_PROGRAM("change_script.command")
NOT_A_TEMPLATE("*task.env", ANY)
NOT_A_TEMPLATE("task.config.args", ANY)
V(WARNING, "*task.env", CONTAINER, "\\$\\{PATH\\}", "PATH", "\\$\\{PATH\\}",
  "The node does not know the PATH of the image, so the task gets this text. Write the whole list of folders.")
V(WARNING, "template.data", ANY, "^(\\./[\\w./-]+\\.\\w+|file\\(\".*\"\\))$", ALWAYS,
  "The task gets this text, not the contents of a file. Write data = file(\"NAME\"), without quotes around the call.")
V(WARNING, "template.source", CONTAINER, "^/(etc|home|opt|root|srv|usr|var)/", ALWAYS,
  "By default, the node searches this path in the folder of the task. For a file beside the job file, write data = file(\"NAME\").")
V(WARNING, "artifact.source", ANY, "^https://github\\.com/[^/]+/[^/]+/blob/[^?]*$", ALWAYS,
  "This address returns a web page, not the file. Write raw instead of blob.")
V(WARNING, "group.volume.source", ANY, "^(~|\\.\\.?)?/", "type", "^host$",
  "The source is the name of a host volume, not a path. Create the volume with 'nomad volume create', or with a host_volume block of the client.")
V(WARNING, "group.volume.access_mode", ANY, "!^((single|multi)-node-|$)", "type", "^csi$",
  "No volume has this access mode. Write a name such as \"single-node-writer\" or \"multi-node-multi-writer\".")
V(WARNING, "group.volume.attachment_mode", ANY, "!^(file-system|block-device|)$", "type", "^csi$",
  "No volume has this attachment mode. Write \"file-system\" or \"block-device\".")
V(WARNING, "volume_mount.destination", ANY, ":r[ow]$", ALWAYS,
  "The text after the colon becomes a part of the path. Remove it, and set read_only instead.")
V(ERROR, "task.config.volumes", "^docker$", "^[^:$]{2,}:/[^:$]*:[^:$]*:", ALWAYS,
  "The entry has too many colons. Write a comma between the modes, as in \"ro,z\".")
V(WARNING, "task.config.volumes", CONTAINER, "^/(local|secrets|alloc)(/[^:]*)?:", ALWAYS,
  "This source is a path of the node. For a folder of the task, begin it with local, secrets or ../alloc.")
V(WARNING, "task.config.devices.host_path", "^docker$", "^/dev/[^:]*:/", ALWAYS,
  "This text is read as one path. Write the part after the colon in container_path.")
V(WARNING, "task.config.devices.cgroup_permissions", "^docker$", "^[^$]*[^rwm$][^$]*$", "host_path", "^/",
  "These permissions are invalid. Write r, w, m or several of these letters.")
V(WARNING, "task.config.network_mode", CONTAINER, "^(Host|HOST|Bridge|BRIDGE|None|NONE)$", ALWAYS,
  "The engine searches a user-defined network with this name. Write the mode in lower case.")
V(WARNING, "task.config.network_mode", CONTAINER, "^service:", ALWAYS,
  "Only Compose knows this mode. Remove it, and put both tasks into one group with network { mode = \"bridge\" }.")
V(WARNING, "network.dns.servers", ANY, "!^(\\d{1,3}\\.){3}\\d{1,3}$|:.*:|[${]", ALWAYS,
  "This is no IP address. Write one address without a port in each item, such as \"10.0.0.1\".")
V(WARNING, "task.config.dns_servers", "^docker$", "^[\\d.]+:\\d+$", ALWAYS,
  "A name server of a container cannot have a port. Write only the address of a server that listens on port 53.")
V(WARNING, "task.config.dns_servers", "^docker$", "!^(\\d{1,3}\\.){3}\\d{1,3}$|[:$]",
  ALWAYS,
  "This is no IP address. Write four numbers with dots between them, such as 10.0.0.1.")
V(WARNING, "task.config.ipv4_address", "^docker$", "!^((\\d{1,3}\\.){3}\\d{1,3})?$|\\$", ALWAYS,
  "This is no IP address. Write four numbers without a prefix length, such as 10.0.0.5.")
V(WARNING, "task.config.cpuset_cpus", "^docker$", "!^[\\d, -]*$|\\$", ALWAYS,
  "This is no list of processors. Write numbers and ranges, such as \"0-3,6\".")
V(WARNING, "task.config.security_opt", CONTAINER, "^no-new-privileges[:=][^01tTfF$]", ALWAYS,
  "This value is neither true nor false. Write only \"no-new-privileges\".")
V(WARNING, "port.host_network", ANY, "^\\d+(\\.\\d+){3}(/\\d+)?$", ALWAYS,
  "This setting is a name, not an address. Write the name of a host_network block of the client.")
V(WARNING, "port.static", ANY, "^-", ALWAYS,
  "A negative number has no effect, and the node chooses the port. Remove static.")
V(WARNING, "service.address", ANY, "^[\\w.-]+:\\d+$|://", ALWAYS,
  "The address cannot contain a port or a scheme. Write only the host here, and the port in port.")
V(WARNING, "restart.attempts", ANY, "^-", ALWAYS,
  "A negative number is not unlimited: the first failure exceeds it. To restart without a limit, write a positive number and mode = \"delay\".")
/* Shells and many other programs replace ${NAME} in their files themselves. */
V(WARNING, "template.data", ANY, "(^|[\\n{;])\\s*(listen|proxy_pass|server) [^\\n;]*\\$\\{NOMAD_\\w+\\}[^\\n;]*;", "destination", "\\.conf$",
  "Neither a template nor nginx replaces ${NOMAD_...}. Write {{ env \"NAME\" }}. If envsubst reads the file, end its name with .template.")
V(WARNING, "template.data", ANY, "(^|\\n)\\s*\\w+=[^\\n]*\\$\\{NOMAD_(PORT|ADDR|IP|HOST_PORT|HOST_ADDR|HOST_IP)_[\\w-]+\\}", "env", "^true$",
  "A template does not replace ${NOMAD_...}, so the variable gets this text. Write {{ env \"NAME\" }}, or move the variable to the env block.")
V(WARNING, "template.data", ANY, "\\{\\{-? *env [\"`]\\$", "left_delimiter", "^(\\{\\{)?$",
  "No variable has a name with $, so the result is empty. Write only the name, as in {{ env \"NOMAD_DC\" }}.")
V(WARNING, "template.data", CONTAINER, "\\{\\{-? *file [\"`]/(etc|home|opt|root|srv|usr|var)/", "left_delimiter", "^(\\{\\{)?$",
  "By default, the node searches this path in the folder of the task. For a file beside the job file, write data = file(\"NAME\").")
/* The sibling is the first item, which names the program. */
V(WARNING, "task.config.entrypoint", "^docker$", "^[\\w./-]+ ", "entrypoint", "^[\\w./-]+ ",
  "The entrypoint is not split at spaces. Write one item for each word: [\"sh\", \"-c\"].")
MOUNT(WARNING, "target", ":r[ow]$", ALWAYS,
  "The text after the colon becomes a part of the path. Remove it, and set readonly instead.")
V(WARNING, "task.config.memory_hard_limit", "^docker$", "^\\d{8,}$", ALWAYS,
  "This size is in MiB, not in bytes. Write for example memory_hard_limit = 512.")
V(WARNING, "=service.name", ANY, "^[^$]*[A-Z]", "provider", "^nomad$",
  "The built-in DNS does not find a name with capital letters. If clients use DNS, write the name in lower case.")
V(WARNING, "attribute", ANY, "^\\$\\{attr\\.plugins\\.cni\\.version\\.", "attribute", "!\\.(bridge|firewall|host-local|loopback|portmap|consul-cni)\\}$",
  "Nodes of this program do not report the version of this CNI program. Remove the block: the mode \"cni/NAME\" already selects the nodes with that network.")
CRON("cron")
CRON("crons")
NAMESPACE_MODE("host|private|container:.+", "pid_mode")
NAMESPACE_MODE("host|private|shareable|none|container:.+", "ipc_mode")
NAMESPACE_MODE("host|private", "uts_mode")
/* Podman can be the engine of this driver, and has more modes. */
NAMESPACE_MODE("host|private|nomap|(auto|keep-id)(:.+)?|(container|ns):.+", "userns_mode")
ONE_OF("pid_mode", "^(exec|java)$", "private|host")
ONE_OF("ipc_mode", "^(exec|java)$", "private|host")
ONE_OF("cgroupns", "^docker$", "private|host")
ONE_OF("drive_interface", "^qemu$", "ide|scsi|sd|mtd|floppy|pflash|virtio|none")
SIZE("shm_size")
SIZE("memory_swap")
SIZE("memory_reservation")
#undef ONE_PROGRAM
#undef NOT_A_TEMPLATE
#undef NAMESPACE_MODE
#undef CRON
#undef IGNORED
#undef INHERITED
#undef NO_DEPLOYMENT
#undef ON_EACH_NODE
#undef IN_GROUP_NETWORK
#undef GROUP_HAS
#undef ALSO_IN_GROUP
#undef NAMED_NETWORK
#undef ADDRESS
#undef NOT_IN_MACHINE
#undef NEEDS_LOGIN
#undef CDI_DEVICE
#undef POLICY_DURATION
#undef NEEDS
#undef ONLY_CATALOG
#undef SERVICE_IDENTITY
#undef ONE_OF
#undef SIZE
#undef ANY
#undef ALWAYS
#undef CONTAINER
#undef NOT_ZERO
#undef SYSBATCH
#undef SYSTEM_OR_SYSBATCH
#undef NO_IMAGE_NAME
#undef NODE_VARIABLE
#undef PROGRAM
#undef MOUNT
#undef MOUNT_OPTIONS
