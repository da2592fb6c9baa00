/* SPDX-License-Identifier: Apache-2.0 */
/* The agent's interface to the launcher, which is the only process that may need root.
 * The agent starts the launcher first and sends it requests over a socket pair. The
 * launcher starts supervisors (nomad-executor), plugin workers and confined helper
 * programs, and performs privileged operations on the files of allocations. The set of
 * requests is small and fixed, and the launcher checks each one again: paths are relative
 * to the data directory or the allocation directory and are resolved with
 * openat2(RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS), so that a symbolic link created by a
 * task cannot lead outside.
 *
 * When the agent terminates, the launcher sees the socket close, kills its workers and
 * helpers, and exits. Supervisors and their tasks continue.
 *
 * This header is the agent's side. Use it on the loop thread. Answers arrive from
 * launcher_pump(), never inside the function that sent the request. Only launcher_new()
 * and launcher_free() block. Strings are used during the call only. The requests for the
 * files of one allocation begin in their order (enum op_files of protocol.h).
 *
 * If the launcher terminates, it is restarted, with increasing pauses. Requests wait for
 * the next launcher. Tasks continue meanwhile; plugin workers terminate with the
 * launcher. */
#ifndef NM_LAUNCHER_H
#define NM_LAUNCHER_H

#include "base/base.h"

struct launcher;
struct nm_value;
struct launcher_answer {
    int code;          /* 0 or a negated errno value */
    const char *error; /* error message; "" if code is 0 */
    int64_t pid;       /* process ID of the started program */
    /* a descriptor that belongs to the answer, or -1; the callback must close it */
    int fd;
    const void *data; /* run: output of the program */
    size_t n;
    int64_t status; /* run, wait: exit code, or 128 + signal */
};
typedef void launcher_cb(const struct launcher_answer *answer,
                         void *arg); /* may be NULL */

struct launcher_options {
    const char *program;   /* path of nomad-launcher */
    const char *executor;  /* path of nomad-executor */
    const char *data_dir;  /* absolute path; contains the state of supervisors */
    const char *alloc_dir; /* absolute path of the allocations */
    /* Tasks write to alloc_dir, so the launcher mounts it with nosuid and nodev if it has
     * the permission. When it exits, it unmounts only an empty folder. */
    bool has_tasks;
    /* Called when the launcher is unavailable (ok false, `what` is the reason) and when a
     * new launcher has replaced it (ok true). May be NULL. */
    void (*news)(bool ok, const char *what, void *arg);
    void *arg;
};
/* Starts the launcher. Blocks until it has checked its folders; call it before the loop
 * runs. */
int launcher_new(const struct launcher_options *options, struct launcher **ret,
                 struct nm_error *reterr);
/* Returns the descriptor that signals work for launcher_pump(). Watch it for reading as
 * long as `launcher` exists and call launcher_pump() when it is readable: that delivers
 * answers, sends waiting requests and restarts the launcher. */
int launcher_fd(const struct launcher *launcher);
void launcher_pump(struct launcher *launcher);
/* Returns true if the launcher accepts requests and no executor that an earlier launcher
 * started is still starting. The folder of supervisors then lists every existing task. */
bool launcher_is_ready(const struct launcher *launcher);
/* Stops the launcher and waits for it; call it when the loop has ended. Pending requests
 * fail with -ECANCELED. */
void launcher_free(struct launcher *launcher);

/* ---- supervisors ----------------------------------------------------------------------
 * Starts a task. `id` names the folder <data_dir>/executor/<id>/ ("<alloc
 * id>-<task>-<n>"); `spec` is an encoded exec_spec (executor/spec.h). The answer arrives
 * when the task runs or could not be started; its pid is that of the task. */
void launcher_exec(struct launcher *launcher, const char *id, const void *spec,
                   size_t size, launcher_cb *cb, void *arg);
/* Answers -EACCES if the policy forbids this user ("": not checked) or one of these
 * mounts (struct nomad_mount) to an isolated task. Starts nothing. */
void launcher_check_task(struct launcher *launcher, const char *user, void **mounts,
                         uint32_t mount_count, launcher_cb *cb, void *arg);
/* Answers -EACCES if the policy forbids this launcher_exec(). Starts nothing. */
void launcher_check_exec(struct launcher *launcher, const void *spec, size_t size,
                         launcher_cb *cb, void *arg);

/* Cleans up after a dead supervisor: kills its task's remaining processes, and deletes
 * its control group and its folder. If the supervisor still runs, kills it and its task
 * first. Succeeds if the folder does not exist. */
void launcher_clean(struct launcher *launcher, const char *id, launcher_cb *cb,
                    void *arg);

/* ---- workers and helper programs ------------------------------------------------------
 * Starts a plugin worker: a program with these arguments (argv[0] included) and exactly
 * this environment. `fds` become its descriptors 3, 4, ... It is killed when the launcher
 * terminates. The answer has its pid, and as fd a pidfd, which becomes readable when it
 * exits. With `is_fetcher`, its children can call metadata_deny_download(). */
void launcher_start_worker(struct launcher *launcher, const char *const *argv,
                           const char *const *env, const int *fds, size_t fds_n,
                           bool is_fetcher, launcher_cb *cb, void *arg);
#define LAUNCHER_NOBODY "nobody"
/* A program that runs to completion and whose output is collected (at most 1 MiB). It is
 * confined: its own mount namespace, its own network namespace unless `network` is set,
 * no new privileges, limited address space and time. With `user`, stderr is dropped. */
struct launcher_run {
    const char *const *argv, *const *env;
    const char *cwd; /* relative to the allocation directory, or NULL */
    bool network;
    /* Do not confine the program, so that its mounts persist. With a policy, this
     * applies only to the programs in `root_programs`. */
    bool open;
    /* User of the program, which a policy must allow; NULL: the agent's user. A launcher
     * without root uses the agent's user instead of LAUNCHER_NOBODY. */
    const char *user;
    int64_t timeout_ns;
    const void *input;
    size_t input_n;
};
void launcher_run(struct launcher *launcher, const struct launcher_run *run,
                  launcher_cb *cb, void *arg);
/* Requests the exit status of a worker. The answer arrives when the worker has exited.
 * Call it once for each worker. */
void launcher_wait(struct launcher *launcher, int64_t pid, launcher_cb *cb, void *arg);
/* Sends a signal to a process that this launcher has started as a worker or with
 * launcher_run(). */
void launcher_kill(struct launcher *launcher, int64_t pid, int signum);

/* ---- files of allocations -------------------------------------------------------------
 * Paths are relative to alloc_dir, without ".." and without a leading "/". The launcher
 * drops the set-user-ID and set-group-ID bits of each mode. */
/* Creates a folder and its missing parents. `user`: NULL or "" for root, else a name,
 * name:gid or uid:gid (a plain number is a name). mode 0: an existing folder stays
 * unchanged, and a new one is created as missing parents are. These have mode 0755, and
 * belong to the agent's user if `user` is this user, otherwise to root. */
void launcher_mkdir(struct launcher *launcher, const char *path, unsigned mode,
                    const char *user, launcher_cb *cb, void *arg);
/* Writes a file atomically (a temporary file, then rename). Creates missing parent
 * folders as launcher_mkdir() does. */
void launcher_write(struct launcher *launcher, const char *path, const void *data,
                    size_t size, unsigned mode, const char *user, launcher_cb *cb,
                    void *arg);
/* Changes the owner of a file, or of a folder with everything in it. */
void launcher_chown(struct launcher *launcher, const char *path, const char *user,
                    launcher_cb *cb, void *arg);
/* Sets the owners and modes of files below a folder. The file `list` has one record for
 * each of them: "<uid> <gid> <octal mode> <path>" and a terminator. */
void launcher_set_owners(struct launcher *launcher, const char *folder, const char *list,
                         launcher_cb *cb, void *arg);
/* Returns a descriptor for launcher_open(), which the caller closes, or -errno. */
int launcher_get_opener(struct launcher *launcher);
/* Opens a file or folder for reading, after the agent's own attempt has failed with
 * EACCES. `path` is relative to `folder`, and cannot leave it (-EXDEV). `flags` can have
 * O_PATH, O_DIRECTORY, and O_NOFOLLOW, which applies to all components. Blocks as a
 * system call does. Returns a descriptor or -errno: -ENOTSUP for reading a file that is
 * not regular, -EACCES if the launcher has no more privileges than the agent. Sets
 * *reterr only if the reason is not the file. `opener` is any result of
 * launcher_get_opener(). Call this function on a worker thread. */
int launcher_open(int opener, const char *folder, const char *path, int flags,
                  struct nm_error *reterr);
/* Creates folders as launcher_mkdir() does, in this order, with one request. The request
 * stops at the first error; the folders that were created before it remain. If a folder
 * should be in memory, but the launcher may not mount, the folder is on disk. The
 * answer's data is then a text with the reason, without a terminator. */
struct launcher_folder {
    const char *path;
    unsigned mode;
    const char *user;
    /* size of a tmpfs that is mounted at the folder unless there is one; 0: none */
    int64_t memory_bytes;
};
void launcher_make_folders(struct launcher *launcher, const struct launcher_folder *f,
                           size_t n, launcher_cb *cb, void *arg);
/* Unmounts everything below a path and deletes it. Succeeds if it does not exist. */
void launcher_remove(struct launcher *launcher, const char *path, launcher_cb *cb,
                     void *arg);
/* Renames a file or folder inside alloc_dir, for example to move an ephemeral disk to the
 * next allocation. */
void launcher_rename(struct launcher *launcher, const char *from, const char *to,
                     launcher_cb *cb, void *arg);
/* Moves a file or folder that the agent has created, also to another file system. It
 * replaces what is at `to`. If both are folders, the contents are moved in the same way,
 * and `to` keeps its owner, its mode and its other files. */
void launcher_merge(struct launcher *launcher, const char *from, const char *to,
                    launcher_cb *cb, void *arg);
/* The default folder of host volumes, in alloc_dir. Each entry has its own order of
 * requests, like an allocation. */
#define VOLUMES_FOLDER "host_volumes"
/* Create and delete the folder `name` of a host volume. `volumes_dir` is absolute. With a
 * policy, it must belong to the agent's user and be allowed by data_dirs. */
void launcher_create_volume(struct launcher *launcher, const char *volumes_dir,
                            const char *name, unsigned mode, const char *user,
                            launcher_cb *cb, void *arg);
void launcher_remove_volume(struct launcher *launcher, const char *volumes_dir,
                            const char *name, launcher_cb *cb, void *arg);

/* Mounts a file or folder that tasks can replace at a path that they cannot reach.
 * Missing folders are created. Fails with -EXDEV if a link leads out of `folder`. If the
 * launcher may not mount, it creates a link instead, or fails with -ENOTSUP. */
struct launcher_bind {
    const char *folder; /* contains the source; no task can replace this folder */
    const char *path;   /* of the source, relative to `folder` */
    const char *target; /* the new mount point */
    bool is_fixed;      /* no task can replace the source if the launcher may not mount */
};
void launcher_bind(struct launcher *launcher, const struct launcher_bind *bind,
                   launcher_cb *cb, void *arg);
/* Mounts the absolute `bind->path` read-only, so that no copy of the mount can become
 * writable. `bind->folder` is the folder of the allocation, and `bind->target` has three
 * names. Fails with -ENOTSUP if the launcher may not mount. Returns the absolute path of
 * the future mount, which the caller frees. */
char *launcher_bind_read_only(struct launcher *launcher, const struct launcher_bind *bind,
                              launcher_cb *cb, void *arg);
/* Deletes a folder with such mount points before the next request begins. Succeeds if the
 * folder does not exist. */
void launcher_unbind(struct launcher *launcher, const char *folder, launcher_cb *cb,
                     void *arg);

/* Mounts a file system of this size at a folder, which is created if necessary. Its image
 * is used again if it exists. Succeeds if the file system is mounted already.
 * launcher_remove() deletes it. */
void launcher_mount_disk(struct launcher *launcher, const char *path, int64_t bytes,
                         launcher_cb *cb, void *arg);
/* Reserves the whole size of this file system on the node's disk, or releases its free
 * space. Fails with -ENOSPC if the node lacks the space. A release first writes all
 * pending data, and fails if the file system has lost a write. */
void launcher_reserve_disk(struct launcher *launcher, const char *path, bool is_reserved,
                           launcher_cb *cb, void *arg);
/* Copies the contents of a folder that no task uses into another folder, with owners,
 * modes and times. */
void launcher_copy(struct launcher *launcher, const char *from, const char *to,
                   launcher_cb *cb, void *arg);
/* Measures a folder. The answer's data is the number of bytes that it occupies on its
 * file system, as text without a terminator. */
void launcher_measure(struct launcher *launcher, const char *path, launcher_cb *cb,
                      void *arg);

/* Creates a listening unix socket and replaces an existing file. The answer's fd is the
 * socket. */
void launcher_listen(struct launcher *launcher, const char *path, unsigned mode,
                     launcher_cb *cb, void *arg);

/* Creates the control groups that deny their processes metadata services and these ports
 * (executor/isolation/metadata.h). Fails if the machine does not support this. */
void launcher_create_metadata_groups(struct launcher *launcher, const int64_t *ports,
                                     size_t port_count, launcher_cb *cb, void *arg);
/* Reports all or the changed ports of a node's allocations, in lines "<port> <namespace>
 * <address>" (executor/isolation/held_ports.c). Unless `namespace` is "", also creates
 * its control groups, below those of launcher_create_metadata_groups(). The answer
 * -ESTALE asks for a complete report. With -ENOSYS, the groups exist, but the launcher is
 * not permitted to filter their ports. */
void launcher_set_held_ports(struct launcher *launcher, const char *node_id,
                             const char *namespace, const char *ports, launcher_cb *cb,
                             void *arg);

/* Reserves processors ("0,2-3", "" for none) for containers: supervised tasks that run on
 * shared processors do not use the reserved processors. The reservation lasts as long as
 * this launcher runs. */
void launcher_reserve_cores(struct launcher *launcher, const char *cpus, launcher_cb *cb,
                            void *arg);

/* ---- networks of task groups ----------------------------------------------------------
 * Creates a network namespace at /var/run/netns/<name> with the interface lo. With a
 * bridge it also has an eth0, through which tasks reach the node and other networks, and
 * ports of the node are forwarded into the namespace. Succeeds if it exists already. The
 * answer's data is "<IPv4 address> <IPv6 address> <made or stood>", with "-" for a
 * missing address. "stood" means that the network existed already.
 *
 * With the name "", the request creates no network, and only restores deleted firewall
 * rules of the bridge and its ports. The answer has data only if rules were missing. */
struct launcher_network {
    const char *name;   /* without "/" */
    const char *from;   /* path of an existing namespace to use; NULL: create one */
    const char *bridge; /* created if it is missing; NULL: only lo */
    /* "172.26.64.0/20": the bridge has the first address; NULL: no addresses of this
     * family */
    const char *net, *net6;
    bool hairpin; /* tasks can reach themselves through the node's ports */
    /* "<address of the node> <port> <port inside>" for TCP and UDP; terminated by NULL */
    const char *const *ports;
    /* Keep the bridge out of the named networks of Docker, and fail if a process listens
     * on one of the ports. With a policy, that decides about the ports instead. */
    bool is_hardened;
    /* Rules that send connections to a proxy in the network; terminated by NULL. Each is
     * "redirect " and one of: "in <port>", "out <port>", "dns <address> <port>", "skip-in
     * <port>", "skip-out <port>", "skip-net <network>", "skip-user <user ID>". */
    const char *const *redirects;
};
void launcher_create_netns(struct launcher *launcher,
                           const struct launcher_network *network, launcher_cb *cb,
                           void *arg);
/* Applies the checks of launcher_create_netns(), and creates nothing. */
void launcher_check_netns(struct launcher *launcher,
                          const struct launcher_network *network, launcher_cb *cb,
                          void *arg);
/* Connects a namespace of launcher_create_netns() to a CNI network, by running its
 * programs. An earlier connection of this name is undone first. The answer's data is
 * "<IPv4 address> <IPv6 address> forwarded", with "-" for a missing address, and with
 * "unforwarded" if the programs have received no port. DNS settings can follow as the
 * JSON of the API. If both names are "", the request restores deleted firewall rules of
 * all connections instead. The answer then has data if rules were missing. */
struct launcher_delegation {
    const char *netns, *network; /* names */
    const char *config_dir;      /* folder with the configurations of networks */
    const char *path;            /* folders with programs, separated by ":" */
    const char *const *args;     /* "NAME=value" without ";"; terminated by NULL */
    const char *const *ports;    /* as in struct launcher_network */
    bool only_unused_ports;      /* checks ports as launcher_network.is_hardened does */
    bool is_dry_run;             /* only checks the request, and needs no namespace */
};
void launcher_delegate_netns(struct launcher *launcher,
                             const struct launcher_delegation *delegation,
                             launcher_cb *cb, void *arg);
/* Removes a namespace with its interface, addresses and ports, also those of a CNI
 * network. The bridge is removed with its last namespace. */
void launcher_remove_netns(struct launcher *launcher, const char *name, launcher_cb *cb,
                           void *arg);
/* Drops the first packet of new TCP connections to a port of the node, so that clients
 * retransmit the packet instead of being refused. Open connections, and connections to
 * the address LAUNCHER_HOLD_BYPASS, are not affected. The hold ends after `duration_ns`,
 * at most five minutes, or with the next request of the same `owner` for the port. A
 * duration of 0 only ends the hold, and also succeeds if there is no hold. */
#define LAUNCHER_HOLD_BYPASS "127.0.0.77"
void launcher_hold_port(struct launcher *launcher, const char *owner, int64_t port,
                        int64_t duration_ns, launcher_cb *cb, void *arg);
/* Writes the firewall rules that give connections from the networks of container engines
 * a high source port. The answer has data only if the rules were missing. Its code is
 * -ENOTSUP or -ENOENT if the node lacks the permission or the program nft. */
void launcher_restrict_source_ports(struct launcher *launcher, launcher_cb *cb,
                                    void *arg);
/* Returns NULL, or the reason why this node does not support bridges. The launcher owns
 * the text. */
const char *launcher_bridge_error(const struct launcher *launcher);

#endif
