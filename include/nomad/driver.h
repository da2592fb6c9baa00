/* SPDX-License-Identifier: Apache-2.0 */
/* Interface of task drivers: plugins that start, supervise and stop tasks.
 *
 *             start                    exited (by exec, or host->exited)
 *   (none) ---------> running -----------------------------------> exited
 *      \                ^  \                                          |
 *       \  recover      |   `- stop: signal, wait timeout, kill ------'
 *        `--------------'                                     destroy: free it
 *
 * start returns when the task runs. If it fails with -EAGAIN, the task is restarted as
 * its restart policy allows. With any other error the task fails permanently. A task
 * whose start failed is destroyed too. If the driver does not know whether the task has
 * started, start returns -EINPROGRESS; the host then calls forget and recover.
 *
 * recover replaces start after a restart of the agent or of the plugin's worker process.
 * The host has restored the saved state; the driver finds the running task again or
 * fails. The state has its default values if start was interrupted, or if the driver
 * cannot read the state that an earlier version has saved. The driver then looks for the
 * task by its id. It fails with -ENOENT if there is no such task, and with -EAGAIN if it
 * cannot find out yet; the host then retries recover. If recover finally fails, the host
 * can call start for a new task, but for batch work only after an interrupted start and
 * -ENOENT. Fail with -EIDRM if the task may have run and was removed. To repeat work that
 * a reboot has ended, succeed and report an exit with `interrupted`. exec_attach of a
 * zeroed struct nomad_exec finds a process that exec_start has started. The configuration
 * can lack the values of templates and secrets.
 *
 * stop returns when the task has terminated, or -errno if it could not be terminated.
 * destroy frees what is left of the task (a container, a directory); the task does not
 * exist afterwards. */
#ifndef NOMAD_DRIVER_H
#define NOMAD_DRIVER_H

#include "nomad/plugin.h"

#ifdef __cplusplus
extern "C" {
#endif

/* ---- what a task needs ------------------------------------------------------------- */
/* Resources that the scheduler has reserved for a task. */
struct nomad_resources {
    uint32_t size;
    int64_t cpu_mhz;          /* CPU share in MHz */
    int64_t cores;            /* number of reserved whole cores; 0: none */
    const char *cpuset;       /* the reserved cores: "0,2-3"; "": any core */
    int64_t memory_bytes;     /* reserved memory */
    int64_t memory_max_bytes; /* hard memory limit; 0: memory_bytes is the limit */
    int64_t node_cpu_mhz;     /* CPU capacity of the whole node, to compute percentages */
    double cpu_percent;       /* cpu_mhz as a percentage of node_cpu_mhz, 0 to 100 */
    /* Largest number of processes and threads; 0: no limit. exec_start enforces it with
     * NOMAD_CGROUP. */
    int64_t pids_max;
};

/* A network port that the task uses. */
struct nomad_port {
    uint32_t size;
    const char *label;   /* name of the port in the job */
    int64_t value;       /* port number on the host */
    int64_t to;          /* port number inside the task's network; 0: same as `value` */
    const char *host_ip; /* address of the host on which the port is open */
};

/* A file or directory of the host that the task sees. */
struct nomad_mount {
    uint32_t size;
    const char *host_path, *task_path;
    bool readonly;
    const char *propagation; /* "private", "host-to-task" or "bidirectional" */
    /* SELinux label of the files: "z" for all containers, "Z" for this task only, "" to
     * keep it. Drivers whose tasks SELinux does not confine ignore this member. */
    const char *selinux_label;
};

/* A device file of the node. Device plugins provide it (nomad/device.h). */
struct nomad_device_file {
    uint32_t size;
    const char *host_path, *task_path;
    const char *permissions; /* any of read, write and mknod: "rwm" */
};

/* Network of a group that has a network of its own. All tasks of the group share it. */
struct nomad_task_network {
    uint32_t size;
    const char *mode;  /* "host", "bridge", "none", "cni/<name>"; "": not specified */
    const char *netns; /* path of the group's network namespace; "": none */
    const char *hostname;
    nomad_strings dns_servers, dns_searches, dns_options;
    nomad_map extra_hosts; /* host name to address, for /etc/hosts */
    /* The task must not reach the metadata services of clouds. exec_start enforces this
     * for a process with a `root`. Create a container below NOMAD_NO_METADATA_GROUP. */
    bool deny_metadata;
    /* The node has such a service: fail the task if you cannot enforce deny_metadata. */
    bool has_metadata;
};

/* A control group whose processes cannot reach metadata services, directly below the root
 * of the hierarchy, and the same for engines that let systemd create their groups. Both
 * exist when a task with deny_metadata starts. */
#define NOMAD_NO_METADATA_GROUP "nomad_no_metadata"
#define NOMAD_NO_METADATA_SLICE "nomad_no_metadata.slice"

/* A task. It is valid from start or recover until destroy (or forget) has returned. All
 * members are read-only for the driver, except the memory behind `state` and the pointer
 * `user_data`. */
struct nomad_task {
    uint32_t size;
    uint32_t ref; /* NOMAD_REF_TASK */
    const struct nomad_host *host;
    struct nomad_instance *instance;          /* the plugin that runs the task */
    const char *id;                           /* unique on this node; survives restarts */
    const char *alloc_id, *alloc_name, *name; /* `name` is the name of the task */
    const char *job_id, *job_name, *group, *ns, *node_id, *node_name; /* ns: namespace */
    const char *user;      /* user that runs the task; "": the driver's default */
    const char *alloc_dir; /* directory of the allocation; its tasks share it */
    const char *task_dir;  /* directory of the task, with local/, secrets/ and tmp/ */
    const char *local_dir, *secrets_dir, *shared_dir; /* paths on the host */
    const char *const *env;                           /* "A=b", NULL-terminated */
    nomad_map meta;                                   /* metadata of the job */
    const void *config; /* decoded `config` block of the task; see task_config */
    void *state;        /* data that the host saves for the driver; see task_state */
    const struct nomad_resources *resources;
    nomad_blocks ports;   /* struct nomad_port */
    nomad_blocks mounts;  /* struct nomad_mount */
    nomad_blocks devices; /* struct nomad_device_file */
    const struct nomad_task_network *network;
    nomad_duration kill_timeout; /* time between the stop signal and SIGKILL */
    const char *kill_signal; /* signal that stops the task; "": the driver's default */
    void *user_data;         /* for the driver's own use; not saved */
    nomad_map device_env;    /* the part of `env` that device plugins have added */
    /* The agent can change files in local_dir without restarting the task. A driver that
     * copies these files must then keep the copies up to date. */
    bool updates_local_dir;
    /* If the start was interrupted, recover fills this struct as start fills ret_network.
     * It is valid only during recover. NULL: the host does not need the address. */
    struct nomad_network *recovered_network;
};

/* ---- what a driver reports --------------------------------------------------------- */
/* Result of a task or of a command inside a task. */
struct nomad_exit {
    uint32_t size;
    int64_t code;      /* exit code */
    int64_t signal;    /* signal that terminated the process; 0: it exited by itself */
    bool oom;          /* the kernel killed a process of the task for lack of memory */
    const char *error; /* reason why the result is unknown; NULL: it is known */
    /* The program was interrupted from outside: the machine was shut down or lost power,
     * or the process that supervised the task was killed. The other members are then
     * meaningless, and the task runs again. */
    bool interrupted;
};

/* The address of a task, if the driver gives the task an IP address of its own. */
struct nomad_network {
    uint32_t size;
    const char *ip;      /* "": the task uses the address of the node */
    nomad_map ports;     /* port label to port number inside the task's network */
    bool auto_advertise; /* services use this address unless the job says otherwise */
};

/* Resource usage of a task. Members that the driver cannot measure are 0. */
struct nomad_stats {
    uint32_t size;
    int64_t at_ns; /* time of the measurement: Unix time in nanoseconds */
    uint64_t cpu_ns, cpu_user_ns, cpu_system_ns; /* CPU time since the task started */
    uint64_t throttled_periods, throttled_ns;    /* CPU throttling since the start */
    /* Memory in bytes. */
    uint64_t memory_rss, memory_cache, memory_swap, memory_usage, memory_max_usage;
    uint64_t memory_kernel, memory_kernel_max;
    uint32_t measured; /* bit 1 << NOMAD_M_X is set if that value was measured */
    uint32_t pids_n;   /* number of processes */
};
enum nomad_measured {
    NOMAD_M_CPU,
    NOMAD_M_CPU_SPLIT,
    NOMAD_M_THROTTLED,
    NOMAD_M_RSS,
    NOMAD_M_CACHE,
    NOMAD_M_SWAP,
    NOMAD_M_USAGE,
    NOMAD_M_MAX_USAGE,
    NOMAD_M_KERNEL,
    NOMAD_M_KERNEL_MAX
};

/* A command that runs inside a running task (`nomad alloc exec`, script checks, actions).
 * The driver's exec returns when the command has terminated and *exit is filled in. With
 * a terminal, the command has no separate stderr. */
struct nomad_exec_io {
    uint32_t size;
    nomad_strings command;   /* program and arguments */
    bool tty;                /* run the command in a terminal */
    int64_t timeout_ns;      /* 0: no limit */
    struct nomad_exit *exit; /* receives the result; the host has set its size */
    void *ref;               /* first argument of the functions below */
    /* Reads input for the command into `data` and returns the number of bytes. Blocks
     * until there is input. Returns 0 at the end of the input, and -ECANCELED if the
     * driver must terminate the command. */
    int64_t (*read)(void *ref, void *data, size_t size);
    /* Sends output of the command to the user. `stream` is an enum nomad_stream. */
    void (*write)(void *ref, int stream, const void *data, size_t size);
    /* Writes the current size of the terminal to *ret_rows and *ret_cols. Returns true if
     * it has changed since the last call. */
    bool (*resized)(void *ref, uint16_t *ret_rows, uint16_t *ret_cols);
    /* A descriptor that becomes readable when read() or resized() has something to
     * return; -1: none. After the end of the input it becomes readable again if the
     * command is canceled, so poll it until the command has terminated. */
    int event_fd;
};

/* File system isolation of a driver's tasks: none, a chroot, or an image of their own. */
enum nomad_isolation { NOMAD_FS_NONE, NOMAD_FS_CHROOT, NOMAD_FS_IMAGE };
enum nomad_driver_flags {
    NOMAD_CAN_SIGNAL = 1 << 0,  /* without it, the host refuses signals to tasks */
    NOMAD_CAN_EXEC = 1 << 1,    /* without it, the host refuses commands in tasks */
    NOMAD_OWN_NETWORK = 1 << 2, /* the driver creates the network of mode "bridge" */
    NOMAD_NO_MOUNTS = 1 << 3,   /* tasks cannot have volumes */
    /* exec runs in the file system and network of the task. Without this flag, a command
     * needs the capability alloc-node-exec, and a driver with isolation runs no scripts
     * of a job. */
    NOMAD_EXEC_IN_TASK = 1 << 4,
    NOMAD_GROUP_NETWORK =
        1 << 5, /* `network` creates the namespace of a group's network */
    /* Tasks run on other machines and continue when this node or its connection fails.
     * While recover returns -EAGAIN, the host repeats the call without a limit. The host
     * starts the task a second time only if recover fails with a different error.
     * Both rules also apply to drivers with NOMAD_FS_IMAGE. */
    NOMAD_RUNS_ELSEWHERE = 1 << 6
};

/* Functions of a driver: nomad_plugin.ops. Functions that return int return 0 on success
 * and a negative errno value after host->fail() on failure. */
struct nomad_driver {
    uint32_t size;
    uint32_t flags;                         /* enum nomad_driver_flags */
    uint32_t isolation;                     /* enum nomad_isolation */
    const struct nomad_schema *task_config; /* describes the `config` block of a task */
    /* Describes nomad_task.state: the data that must survive a restart of the agent. The
     * host saves it after start and restores it before recover. NULL: the driver has no
     * state and cannot recover tasks. */
    const struct nomad_schema *task_state;
    /* Version of task_state. Increase it when a member changes its meaning, kind or
     * name. A member that is only added gets its default value when an older state is
     * restored. */
    uint32_t state_version;
    /* Converts a state that an earlier version of the driver has saved. `json` holds that
     * state, in the format of that version's task_state. The function writes into
     * task->state, which has its default values. If it fails or is NULL, the state counts
     * as unreadable: recover gets the default values (see the top of this file). The same
     * applies to a state that a newer version has saved. In both cases the host keeps the
     * task, and reports the reason in a task event. */
    int (*migrate)(struct nomad_task *task, uint32_t version, const char *json);
    /* Reports the attributes of the node and the driver's health. The host calls it when
     * the plugin starts, every 30 s, and after host->changed. Each call must report every
     * attribute. */
    int (*fingerprint)(struct nomad_instance *instance, struct nomad_fingerprint *out);
    /* Checks rules that involve several members of a task's configuration. Runs on the
     * server or before a start, without a task. NULL: there are no such rules. */
    int (*validate)(struct nomad_instance *instance, const void *task_config);
    /* Starts the task and returns when it runs. Fills *ret_network if the task has an
     * address of its own. Returns -EOVERFLOW if an engine cannot read the mount table. If
     * the task has used mount_point, the host then removes mount points, and repeats the
     * start. */
    int (*start)(struct nomad_task *task, struct nomad_network *ret_network);
    /* Finds a task that is already running, using task->state. See the top of this file.
     */
    int (*recover)(struct nomad_task *task);
    /* Stops the task: sends `signal` ("SIGTERM"; "": the driver's default), waits for the
     * timeout, then kills the task. With a timeout of 0 it kills the task at once. */
    int (*stop)(struct nomad_task *task, nomad_duration timeout, const char *signal);
    /* Sends a signal ("SIGHUP") to the task. */
    int (*signal)(struct nomad_task *task, const char *signal);
    /* Runs a command inside the task and returns when the command has terminated. Returns
     * -ETIMEDOUT if the command exceeds its timeout, and -EAGAIN if the driver cannot
     * reach the task. After -EAGAIN or -EPIPE, a script check keeps its last result. */
    int (*exec)(struct nomad_task *task, struct nomad_exec_io *io);
    /* Measures the resource usage of the task. */
    int (*stats)(struct nomad_task *task, struct nomad_stats *ret_stats);
    /* Frees everything that is left of the task. No other call about it follows. */
    void (*destroy)(struct nomad_task *task);
    /* Frees resources that no task uses any more, for example images. The host calls it
     * every few minutes. */
    void (*collect)(struct nomad_instance *instance);
    /* Frees the data behind task->user_data, and leaves the task running. The host calls
     * it when its process stops, after -EAGAIN from recover, and after -EINPROGRESS from
     * start. Only a new recover can follow. NULL: there is nothing to free. */
    void (*forget)(struct nomad_task *task);
    /* Creates a network namespace that all tasks of a group share, and writes its path to
     * ret_path. The host then connects the namespace. If the path stays "", the host
     * creates the namespace itself. Called only with NOMAD_GROUP_NETWORK, for a group
     * with a network of its own, before its first task starts. After a restart of the
     * agent the host calls it again; the function must then return the existing
     * namespace. */
    int (*network)(struct nomad_instance *instance, const char *alloc_id,
                   const char *hostname, char *ret_path, size_t size);
    /* Deletes the namespace that `network` has created. The host calls this function when
     * all tasks of the group have stopped. */
    void (*network_end)(struct nomad_instance *instance, const char *alloc_id);
    /* Sets the CPU cores that tasks without reserved cores can use from now on, including
     * tasks that run already: "0,2-3"; "": all cores. The host calls it whenever the set
     * changes and after the plugin has restarted. Processes that exec_start has started
     * need no action. */
    void (*cores)(struct nomad_instance *instance, const char *shared);
    /* Downloads the files that start needs, such as an image, while the previous
     * allocation still runs. The directories of the task do not exist yet. `task` is
     * valid only during the call, and destroy is not called for it. The host later calls
     * start with another task object. -EINVAL rejects an update, and the previous
     * allocation keeps running. The host can retry other failures. NULL: the driver has
     * nothing to download. This call has no deadline: return when unwanted() is true,
     * because the host then no longer waits for the result. */
    int (*prefetch)(struct nomad_task *task);
};

/* ---- services of the host for drivers: task->host->driver -------------------------- */
/* Identifies a process that exec_start has started on this node under a supervisor. */
struct nomad_exec {
    /* 0 if the struct comes from a restored state; then only pid and started exist */
    uint32_t size;
    int64_t pid; /* process ID of the task */
    /* start time of the process in clock ticks, to detect a reused pid */
    int64_t started;
};

/* Expands to the schema rows that save the member `m`, a struct nomad_exec, in a driver's
 * task_state. */
#define NOMAD_EXEC_FIELDS(T, m)                                                          \
    NOMAD_FIELD(T, m.pid, .doc = "Process id."),                                         \
        NOMAD_FIELD(T, m.started, .doc = "Start time, against reuse of the id.")

struct nomad_exec_spec;
struct nomad_driver_host {
    uint32_t size;
    /* Adds a message to the events of the task, which users see in `nomad alloc
     * status`. */
    void (*event)(struct nomad_task *task, const char *message);
    /* Reports that the task has terminated. Call it exactly once per started or recovered
     * task, from any thread. Do not call it for processes that exec_start runs: the host
     * detects their exit. */
    void (*exited)(struct nomad_task *task, const struct nomad_exit *result);
    /* Saves task->state to disk now. The host also saves it automatically after start. */
    int (*save)(struct nomad_task *task);
    /* Returns true if a stop or destroy of this task is waiting. A slow start, for
     * example one that pulls an image, can then give up. */
    bool (*unwanted)(const struct nomad_task *task);

    /* Appends output of the task to its rotated log files. `stream` is an enum
     * nomad_stream. */
    void (*output)(struct nomad_task *task, int stream, const void *data, size_t size);
    /* Returns the current position in the task's log of `stream`. Use it if the driver
     * can read the task's output again from its source: save the result in task->state
     * together with the position in that source. */
    int64_t (*output_mark)(struct nomad_task *task, int stream);
    /* Returns how many bytes output() has written after `mark`, a result of
     * output_mark(). After a restart the driver skips that many bytes of its source.
     * Returns -ENOENT if the number is unknown. */
    int64_t (*output_since)(struct nomad_task *task, int stream, int64_t mark);

    /* Starts a process on this node under a supervisor that outlives the agent. The
     * supervisor captures output, enforces limits, and reports the exit to the host.
     * *ret_exec identifies the process; keep it in task->state. During prefetch, this
     * function starts nothing: it returns -EINVAL if the launcher's policy forbids the
     * process, and otherwise reports the pid 0. */
    int (*exec_start)(struct nomad_task *task, const struct nomad_exec_spec *spec,
                      struct nomad_exec *ret_exec);
    /* Connects to the supervisor of a running process again. Call it in recover. */
    int (*exec_attach)(struct nomad_task *task, const struct nomad_exec *process);
    /* Stops the process as nomad_driver.stop describes it. */
    int (*exec_stop)(struct nomad_task *task, const struct nomad_exec *process,
                     nomad_duration timeout, const char *signal);
    /* Sends a signal to the process. */
    int (*exec_signal)(struct nomad_task *task, const struct nomad_exec *process,
                       const char *signal);
    /* Runs a command inside the task, as nomad_driver.exec describes it. */
    int (*exec_run)(struct nomad_task *task, const struct nomad_exec *process,
                    struct nomad_exec_io *io);
    /* Measures the resource usage of the process and its children. */
    int (*exec_stats)(struct nomad_task *task, const struct nomad_exec *process,
                      struct nomad_stats *ret_stats);

    /* Writes a path to ret_path that leads to the same file or folder as `path` does now,
     * and that no task can change. Call it in start for each path below task->alloc_dir
     * that the driver gives to a container engine: a task can replace such a path by a
     * link to any folder of the node. A missing path is created as a folder. The host
     * removes the mount point after destroy. Returns -EXDEV if the path leads out of
     * alloc/ or a task's folder, and -ENOTSUP if the host cannot protect the path. If
     * start fails after one of these files was replaced, the host calls destroy and start
     * again. Mounts that the container creates do not appear below `path`. */
    int (*mount_point)(struct nomad_task *task, const char *path, char *ret_path,
                       size_t size);
    /* Like mount_point, for an absolute path of the node that no task can replace, such
     * as a volume of an untrusted container. Call it in start; it blocks the thread of
     * this call. The host removes the mount after destroy. The result and the mounts
     * below it are read-only, and no copy can become writable (mount_namespaces(7)).
     * Mounts that the node adds later keep their options. Returns -ENOENT if the host
     * does not see the path, -ENOTSUP if it may not mount, -EUSERS if the kernel refuses
     * a user namespace, and -E2BIG if the path contains the host's mount points or more
     * than 32 mounts. The result counts toward the limits of mount_point. */
    int (*read_only_mount)(struct nomad_task *task, const char *path, char *ret_path,
                           size_t size);
};

enum nomad_exec_flags {
    NOMAD_NS_MOUNT = 1 << 0, /* a new mount namespace */
    NOMAD_NS_PID = 1 << 1,   /* a new process ID namespace */
    NOMAD_NS_IPC = 1 << 2,   /* a new IPC namespace */
    NOMAD_NS_NET = 1 << 3,   /* a new network namespace, or `netns` if it is set */
    NOMAD_NO_NEW_PRIVS = 1 << 4,
    NOMAD_SECCOMP = 1 << 5, /* install the default system call filter */
    NOMAD_CGROUP = 1 << 6, /* enforce resource limits; without it only measure and kill */
    NOMAD_DEV = 1 << 7,    /* a minimal /dev, /proc and /sys inside `root` */
    NOMAD_DEV_KVM = 1 << 8, /* with NOMAD_DEV: the process can also open /dev/kvm */
    /* Hides the files of `root`, with which a job could replace those of the node. The
     * process sees only its mounts and a small /tmp. */
    NOMAD_EMPTY_ROOT = 1 << 9
};

/* Describes a process for exec_start. */
struct nomad_exec_spec {
    uint32_t size;
    uint32_t flags;         /* enum nomad_exec_flags */
    const char *command;    /* a path, or a name that is searched in PATH inside `root` */
    nomad_strings args;     /* arguments without the command itself */
    const char *const *env; /* NULL: environment of the task */
    const char *cwd;        /* NULL: directory of the task; with a `root`, "/" */
    const char *user;       /* NULL: user of the task */
    /* Directory that becomes "/" (pivot_root); NULL: none. The host hides the agent's
     * configuration, keys and state in all folders that it mounts there. */
    const char *root;
    /* Maps paths of the host to paths below `root`, where they are mounted read-only. If
     * `v` is NULL, the client's setting chroot_env applies. */
    nomad_map chroot;
    const char *netns;   /* path of a network namespace; NULL: that of task->network */
    nomad_blocks mounts; /* struct nomad_mount; added after the mounts of the task */
    /* Linux capabilities to keep, for example "net_bind_service". If `v` is NULL, the
     * default set applies. */
    nomad_strings capabilities;
    int64_t oom_score_adj; /* as in /proc/<pid>/oom_score_adj */
    nomad_map rlimits;     /* limit name to value: "nofile" to "1024" or "1024:4096" */
    const char *cgroup_v1, *cgroup_v2; /* existing cgroup to use instead of a new one */
    /* With NOMAD_CGROUP: memory that the process can use beyond the task's limit. Neither
     * the scheduler nor a quota counts it, so set it only for jobs that the operator
     * trusts. */
    int64_t memory_overhead_bytes;
    /* Files and folders that the host gives to `user` before the start, with their
     * contents. The paths are relative to the folder of the allocation. */
    nomad_strings owned_paths;
};

#ifdef __cplusplus
}
#endif

#endif
