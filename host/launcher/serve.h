/* SPDX-License-Identifier: Apache-2.0 */
/* The launcher's own state and internal functions. It has one thread and one
 * loop. Operations that can take long, and all that use files of tasks, run in a forked
 * child process, so that no request waits for another. */
#ifndef NM_LAUNCHER_SERVE_H
#define NM_LAUNCHER_SERVE_H

#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/types.h>

#include "executor/executor.h"
#include "launcher/policy.h"
#include "launcher/protocol.h"

/* The bits of a mode that the launcher sets. Jobs choose the modes and the contents of
 * files that root owns, so the set-user-ID and set-group-ID bits are never set. */
#define FILE_MODE_MASK 01777

enum child_kind { CHILD_EXECUTOR, CHILD_WORKER, CHILD_RUN, CHILD_JOB };

struct child_process {
    enum child_kind kind;
    int64_t pid;
    uint64_t seq; /* request that waits for this process; 0: none */
    int pipe;     /* its output; -1: closed */
    int listener; /* the socket for the answer to OP_LISTEN, or -1 */
    struct nm_buf output;
    bool reaped;
    int status;
    int64_t deadline_ns; /* monotonic time; 0: none */
    bool timed_out;      /* it was killed at its deadline */
    bool is_root_worker; /* the policy names its plugin in root_plugins */
    /* ID of an executor, plugin of a worker, or program of a run that was denied root */
    char *id;
    struct nm_list link;
};

struct launcher_state {
    int fd, signals;
    int data_dir, alloc_dir; /* descriptors */
    int lock;   /* held by this launcher, and by supervisors while they start */
    int opener; /* the agent's end of the opener's socket until it is sent, else -1 */
    const char *data_path, *alloc_path, *executor;
    uid_t owner; /* the user of the agent */
    gid_t owner_group;
    uid_t agent; /* with a policy: the user who has started the launcher */
    gid_t agent_group;
    int net_dir; /* records of networks; with a policy only root can write them */
    const struct launcher_policy
        *policy;              /* NULL: the agent is root and has no restrictions */
    struct policy_file *file; /* the file with the policy */
    struct nm_list children;
    struct nm_buf in;
    struct nm_list out;       /* list of struct outframe */
    struct rlimit file_limit; /* the agent's limit of open files, for child processes */
    int answer;               /* in a CHILD_JOB process: descriptor for its answer */
    int listener;             /* in the process of OP_LISTEN: the socket to bind */
    int fds[LAUNCHER_FDS_MAX];
    size_t fds_n;
    struct cgroup reserved_cores; /* processors that are reserved for containers */
    const void *filter;           /* seccomp program, compiled when it is first needed */
    size_t filter_n;
    int64_t stray_search_ns; /* monotonic time at which the next search is due */
    bool has_mounted_alloc_dir;
};

/* A decoded request. */
struct op_request {
    struct frame_request f;
    const char **v; /* f.strings_n strings, then NULL */
    const void *bytes;
    int fds[LAUNCHER_FDS_MAX];
    struct nm_arena *arena;
};

/* programs/launcher/main.c */
void serve_reply(struct launcher_state *launcher, uint64_t seq, int code,
                 const char *error);
void serve_reply_full(struct launcher_state *launcher, struct frame_reply *reply,
                      const char *error, const void *bytes, size_t size, int fd);
struct child_process *child_add(struct launcher_state *launcher, enum child_kind kind,
                                int64_t pid, uint64_t seq, int pipe);
/* Sends the answer of a job (an operation that runs in a child process). Call it in the
 * child process, which may continue to run. Later calls are ignored. */
void job_send_answer(struct launcher_state *launcher, int code, const char *text);
/* Call it in a forked child process: resets signals and restores the agent's limits. */
void child_reset_process(const struct launcher_state *launcher);
/* Call it in a forked child process: the kernel kills it when its parent exits. */
void child_die_with_parent(pid_t parent);
/* Reads the policy again if its file has changed, and checks that the policy still allows
 * the folders of this launcher, which may run for a long time. */
int policy_still_allows_folders(struct launcher_state *launcher, struct nm_error *error);

/* opener.c: starts the opener, and sets launcher->opener. Call it before the lock is
 * opened, because the opener can outlive the launcher. */
int opener_start(struct launcher_state *launcher, struct nm_error *reterr);

/* connector/: the launcher as a process that a driver starts to reach a socket or a
 * container. `arguments` follow the option. Each function can give up the privileges of
 * the process. */
int connector_serve_shims(const struct launcher_state *launcher, char **arguments,
                          struct nm_error *reterr);
int connector_connect_task(const struct launcher_state *launcher, char **arguments,
                           struct nm_error *reterr);
int connector_exec_container(const struct launcher_state *launcher, char **arguments,
                             struct nm_error *reterr);
/* Returns 0 only if a created container has the read-only mounts of its configuration,
 * and no writable mount of the kernel's file systems. */
int connector_check_mounts(const struct launcher_state *launcher, char **arguments,
                           struct nm_error *reterr);
/* Returns 0 only if the container has no processes afterwards. */
int connector_kill_container(const struct launcher_state *launcher, char **arguments,
                             struct nm_error *reterr);
/* Kills the container of the task with this ID if the runtime is still creating it, so
 * that its program has not begun. Otherwise returns -ESRCH without a message. */
int connector_kill_start(const struct launcher_state *launcher, char **arguments,
                         struct nm_error *reterr);
/* Changes permanently to a user, with the group of the agent. Requires a policy. */
int connector_become_user(const struct launcher_state *launcher, uid_t user,
                          struct nm_error *reterr);
/* Connects to a socket file that is open with O_PATH. Returns 0 or -errno. */
int socket_connect_file(int connection, int file);

/* open_beneath.c: paths below a folder. Symbolic links are not followed, and no path
 * leads outside. */
int beneath_open(int dir, const char *path, int flags);
/* Opens the file of an O_PATH descriptor for reading. Returns a new descriptor or -errno,
 * which is -ENOTSUP unless the file is a regular file or a folder. */
int beneath_reopen(int found);
/* Opens a folder. Creates it and its missing parents. */
int beneath_mkdir(int dir, const char *path, mode_t mode);
/* Like beneath_mkdir(), but gives each new folder to `owner`, unless it is NULL. */
struct serve_user;
int beneath_mkdir_for(int dir, const char *path, mode_t mode,
                      const struct serve_user *owner);
/* Changes the mode of a descriptor that is open with O_PATH, to the bits of `mode` that
 * are in FILE_MODE_MASK. Returns 0 or -errno. */
int beneath_chmod(int fd, mode_t mode);
/* Opens the folder that contains the last component of a path. *ret_name points into
 * path. */
int beneath_parent(int dir, const char *path, bool make, const char **ret_name);

/* users.c */
struct serve_user {
    uid_t uid;
    gid_t gid;
    char name[256], home[256]; /* "": unknown */
    gid_t groups[256];
    int groups_n;
};
/* Finds a user by name or uid, with an optional ":gid". "" is root. Returns -ENOENT if
 * the user is unknown. */
int user_find(const char *text, struct serve_user *ret, struct nm_error *reterr);
/* Like user_find(), but sets only uid and gid. For "uid:gid" this needs no user database.
 */
int user_find_ids(const char *text, struct serve_user *ret, struct nm_error *reterr);
/* Returns true if the user is a member of the group user->gid according to the system's
 * files or the policy. The agent's user also has the group with which the agent was
 * started. */
bool user_has_group(const struct launcher_state *launcher, const struct serve_user *user);

/* files.c: owner_find() finds the user who becomes the owner of files. "" means the
 * launcher's effective user, normally root. file_set_owner() changes the owner of a file
 * that is open with O_PATH. Without root privileges the agent's user remains the owner,
 * which is not an error. */
int owner_find(const char *user, struct serve_user *ret, struct nm_error *error);
int file_set_owner(int fd, const struct serve_user *user, struct nm_error *error);
/* Returns true if a request must not change the owner of this existing file. */
bool file_keeps_owner(const struct launcher_state *launcher, const struct stat *st);
/* Call it in a child process that creates files in several steps, between which the agent
 * can move or change them. With a policy, new files then belong to the agent's user, and
 * the kernel treats set-ID bits as if the agent made each change. The process can still
 * use all folders and change owners. */
int files_act_as_agent(const struct launcher_state *launcher, struct nm_error *reterr);
/* With a policy, returns -EACCES if the kernel lets the agent create hard links to files
 * that it cannot read and write. A file below alloc_dir could then be /etc/shadow. */
int hard_links_check_protected(const struct launcher_state *launcher,
                               struct nm_error *reterr);

/* mounts.c: returns a detached bind mount of an open file or folder, with the mounts
 * below it, or -errno. `propagation` is a flag such as MS_PRIVATE. With AT_RECURSIVE in
 * `flags`, it also applies to the mounts below. */
int mount_clone(int source, uint64_t propagation, unsigned flags);
/* Covers a folder with a bind mount of itself that has the options nosuid and nodev.
 * Mounts below the folder stay visible. Returns 0 or -errno. */
int mount_onto_itself(int folder);
/* Gives a folder the options nosuid and nodev unless it has them. The folder must be
 * opened again afterward. Returns 1 if this has needed a new mount, else 0 or -errno. */
int mount_restrict_folder(int folder);
/* Mounts a tmpfs at a folder, unless there is one. `parent` and `dir` are open with
 * O_PATH. `user` becomes the owner. Returns 0 or a negative code. */
int tmpfs_mount(int parent, int dir, int64_t bytes, unsigned mode,
                const struct serve_user *user, struct nm_error *error);

/* host_paths.c, used with a policy. Replaces the host paths that a task wants to see by
 * their normalized forms, so that each path is unambiguous. Looks up no path. */
void host_paths_normalize(struct exec_spec *spec, struct nm_arena *arena);
/* Returns -EAGAIN if the file system of one of the task's host paths does not answer in
 * time. With a policy, also replaces the paths of the chroot map by their real paths, and
 * returns -EACCES if a path is forbidden, or in a folder that the agent's user cannot
 * access. This function can wait for seconds: call it only in a child process, after
 * child_reset_process(). The wait ends early if the pipe `result_fd` (-1: none) loses its
 * reader. */
int host_path_check_access(const struct launcher_state *launcher, struct exec_spec *spec,
                           int result_fd, struct nm_error *error);
/* Makes each folder of data_dirs that contains `path` a mount point; with NULL, each one
 * that exists. The kernel renames and links no file across mounts. So the files of root
 * that the agent requests cannot reach a folder such as /tmp, where programs trust a file
 * because of its owner. */
int host_paths_mount_data_dirs(const struct launcher_state *launcher, const char *path,
                               struct nm_error *reterr);
/* Opens a folder in which the launcher works, and returns its descriptor. With a policy,
 * the folder must belong to the agent's user and data_dirs must allow it; *path is then
 * replaced by the real path. */
int host_path_open_data_dir(const struct launcher_state *launcher, struct nm_arena *arena,
                            const char **path, struct nm_error *reterr);
/* Checks that data_dirs allows an open folder at the place where it is now. */
int host_path_check_data_dir(const struct launcher_policy *policy, int folder,
                             struct nm_error *reterr);

/* Checks that only root can change or replace a file, also through the symbolic links in
 * its path. With a policy, the file must also be outside of `data_dirs` and of sticky
 * folders. Returns -ENOENT if the file does not exist. */
int host_path_check_root_only(const struct launcher_policy *policy, const char *path,
                              struct nm_error *reterr);
/* Opens a folder for persistent files that the launcher trusts. With a policy, the folder
 * is below `state_dir`, where no request can write; otherwise it is in the data
 * directory. */
int state_dir_open(const struct launcher_state *launcher, const char *subject,
                   bool create, struct nm_error *reterr);

/* program.c: runs a program as the launcher's user and blocks until it exits. Returns
 * -EIO with its error output if it fails. The arena owns *ret_output. */
#define PROGRAM_SEARCH_PATH "PATH=/usr/sbin:/usr/bin:/sbin:/bin"
struct serve_program {
    const char *const *argv, *const *env;
    int input; /* descriptor that becomes the standard input */
    int64_t timeout_ns;
};
int program_run(const struct serve_program *program, struct nm_arena *arena,
                const char **ret_output, struct nm_error *reterr);

/* disk.c: deletes the images in `state_dir` whose allocation folders do not exist. */
void disk_remove_unused_images(const struct launcher_state *launcher);

/* cni_config.c: returns the path of a program in the folders "a:b", or NULL. */
const char *cni_find_program(const char *path, const char *type, struct nm_arena *arena);
/* Calls fn for each file in a folder of CNI networks, sorted by name. The arena owns the
 * results. */
struct launcher_cni_config {
    const char *file, *name;     /* such as "lab.conflist", "lab" */
    const struct nm_value *list; /* with "plugins" */
    const char *why; /* why it cannot be used, such as "is not JSON"; or NULL */
};
typedef void launcher_cni_config_cb(const struct launcher_cni_config *config, void *arg);
void launcher_cni_list_configs(const char *folder, const char *path,
                               struct nm_arena *arena, launcher_cni_config_cb *fn,
                               void *arg);
/* cni.c: disconnects a namespace from its CNI network, if it has one. */
void cni_disconnect(const struct launcher_state *launcher, const char *netns,
                    struct nm_arena *arena);
int op_cni(struct launcher_state *launcher, const struct op_request *request,
           struct nm_error *reterr);

/* ports.c: parses "<address of the node> <port> <port inside>". */
struct port_map;
int port_map_parse(const char *text, struct port_map *ret, struct nm_error *reterr);
/* Appends the sockets of the node's network. The caller calls listeners_done(). */
void listeners_collect_all(struct listener_list *list);
void listeners_done(struct listener_list *list);
/* Returns -EADDRINUSE if a process listens on one of the ports. With a policy, ignores
 * the agent's user and the users of tasks. For a hardened client, a socket with the user
 * of a task must also be in a filtered control group. */
int ports_check_unused(const struct launcher_state *launcher, const struct port_map *map,
                       size_t n, bool is_hardened, struct nm_error *error);
/* Returns -EADDRINUSE unless all sockets that listen on this TCP port belong to one user
 * and accept all addresses. In that case no other program can be using the port. */
int port_check_exclusive(int port, struct nm_error *error);

/* Operations. They return 0 or an error in *error; the caller sends the answer. */
int op_mkdir(struct launcher_state *launcher, const struct op_request *request,
             struct nm_error *error);
int op_write(struct launcher_state *launcher, const struct op_request *request,
             struct nm_error *error);
int op_chown(struct launcher_state *launcher, const struct op_request *request,
             struct nm_error *error);
int op_remove(struct launcher_state *launcher, const struct op_request *request,
              struct nm_error *error);
int op_rename(struct launcher_state *launcher, const struct op_request *request,
              struct nm_error *error);
int op_merge(struct launcher_state *launcher, const struct op_request *request,
             struct nm_error *error);
int op_owners(struct launcher_state *launcher, const struct op_request *request,
              struct nm_error *error);
int op_volume_create(struct launcher_state *launcher, const struct op_request *request,
                     struct nm_error *error);
int op_volume_remove(struct launcher_state *launcher, const struct op_request *request,
                     struct nm_error *error);
enum { BIND_FOLDER, BIND_PATH, BIND_TARGET }; /* the strings of struct launcher_bind */
/* Returns a descriptor of the folder of a mount point, which has no entry *ret_name. */
int bind_prepare_target(const struct launcher_state *launcher,
                        const struct op_request *request, const char **ret_name);
/* Creates the file or folder `name`, and attaches a detached mount to it. */
int bind_attach(int tree, bool is_folder, int folder, const char *name);
int op_bind(struct launcher_state *launcher, const struct op_request *request,
            struct nm_error *reterr);
int op_bind_read_only(struct launcher_state *launcher, const struct op_request *request,
                      struct nm_error *reterr);
/* Removes the read-only mounts for a path of OP_UNBIND that are outside of alloc_dir. */
int read_only_remove(const struct launcher_state *launcher, const char *path);
int op_unbind(struct launcher_state *launcher, const struct op_request *request,
              struct nm_error *reterr);
int op_disk(struct launcher_state *launcher, const struct op_request *request,
            struct nm_error *reterr);
int op_reserve(struct launcher_state *launcher, const struct op_request *request,
               struct nm_error *reterr);
int op_copy(struct launcher_state *launcher, const struct op_request *request,
            struct nm_error *reterr);
int op_measure(struct launcher_state *launcher, const struct op_request *request,
               struct nm_error *error);
/* Returns true if a network with this name was created for this agent. */
bool network_is_recorded(const struct launcher_state *launcher, const char *name);
int op_netns(struct launcher_state *launcher, const struct op_request *request,
             struct nm_error *error);
int op_netns_check(struct launcher_state *launcher, const struct op_request *request,
                   struct nm_error *error);
int op_netns_remove(struct launcher_state *launcher, const struct op_request *request,
                    struct nm_error *error);
int op_cores(struct launcher_state *launcher, const struct op_request *request,
             struct nm_error *error);
int op_source_ports(struct launcher_state *launcher, const struct op_request *request,
                    struct nm_error *error);
int op_held_ports(struct launcher_state *launcher, const struct op_request *request,
                  struct nm_error *error);
int op_metadata(struct launcher_state *launcher, const struct op_request *request,
                struct nm_error *error);
int op_hold(struct launcher_state *launcher, const struct op_request *request,
            struct nm_error *error);
int op_clean(struct launcher_state *launcher, const struct op_request *request,
             struct nm_error *error);
/* Moves this process, which has one thread, under the memory limit that all downloads
 * share. The process stays in its control group if that has a lower limit. */
void download_group_enter(const struct launcher_state *launcher);
bool folder_is_in_memory(int fd);
/* Opens the first component of a path below alloc_dir. Returns a descriptor or -errno. */
int folder_open_allocation(const struct launcher_state *launcher, const char *path);
/* Lets a user enter that folder if it is closed to other users. Call it in a child
 * process. */
int folder_admit_user(const struct launcher_state *launcher, const char *path, uid_t user,
                      struct nm_error *reterr);
/* Applies the checks of op_exec(), and starts nothing. */
int op_check(struct launcher_state *launcher, const struct op_request *request,
             struct nm_error *error);
/* These operations send their answer themselves if they return 0. */
int op_folders(struct launcher_state *launcher, const struct op_request *request,
               struct nm_error *error);
int op_exec(struct launcher_state *launcher, const struct op_request *request,
            struct nm_error *error);
int op_worker(struct launcher_state *launcher, const struct op_request *request,
              struct nm_error *error);
int op_run(struct launcher_state *launcher, const struct op_request *request,
           struct nm_error *error);
int op_listen(struct launcher_state *launcher, const struct op_request *request,
              struct nm_error *error);
/* Sends the answer for a started executor. Deletes its folder if the start failed. */
void executor_on_answer(struct launcher_state *launcher, struct child_process *process);
void run_on_exit(struct launcher_state *launcher, struct child_process *process);
void worker_on_exit(struct launcher_state *launcher, struct child_process *process);
/* Returns true if the plugin's worker has root or, if none runs, will get it. */
bool workers_have_root_for(const struct launcher_state *launcher, const char *plugin);
/* Returns true if a worker runs whose plugin the policy names in root_plugins. */
bool workers_include_root(const struct launcher_state *launcher);

/* Stores the path that an open folder has now, or "". */
void host_path_read_current(int folder, char ret_path[static PATH_MAX]);
/* strays.c: removes mounts that tasks have moved. Reads the whole mount table. */
void mounts_remove_strays(const struct launcher_state *launcher);
/* Does the same at most once a second, so that many requests share one search. */
void mounts_remove_strays_if_due(struct launcher_state *launcher);
/* Returns true if the path would take too much space or time in the mount table. */
bool mount_path_is_long(const char *path);
/* Returns the source by which the search finds a tmpfs on `folder`. The caller frees it.
 */
char *tmpfs_source_new(int folder);

/* Unmounts the newest file system that is mounted at dir/name. Returns 0 or -errno. */
int mount_detach(int dir, const char *name);

/* tree.c: deletes dir/name with everything below it, and nothing else. File systems that
 * are mounted there keep their files: if `unmount` is true, they are unmounted first;
 * otherwise they cause an error. */
int tree_remove(int dir, const char *name, bool unmount);
int tree_chown(const struct launcher_state *launcher, int dir,
               const struct serve_user *owner);
/* Moves from_dir/from_name to to_dir/to_name as launcher_merge() describes. Copies only
 * files of the user `owner`, unless this is root. Returns 0 or -errno. */
int tree_merge(int from_dir, const char *from_name, int to_dir, const char *to_name,
               uid_t owner);
/* Returns the bytes that a folder and its contents occupy on the folder's file system, or
 * -errno. */
int64_t tree_measure(int dir);

/* filter.c: compiles the default system call filter to BPF. `set_id`: allow tasks to
 * create set-user-ID files. */
int filter_compile(bool set_id, const void **ret, size_t *ret_n, struct nm_error *reterr);

#endif
