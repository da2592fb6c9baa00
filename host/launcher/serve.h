/* SPDX-License-Identifier: Apache-2.0 */
/* The launcher's own state and internal functions (main.c). It has one thread and one
 * loop. Operations that can take long, like deleting folders, run in a forked child
 * process, so that no request waits for another. */
#ifndef NM_LAUNCHER_SERVE_H
#define NM_LAUNCHER_SERVE_H

#include <sys/resource.h>
#include <sys/types.h>

#include "executor/executor.h"
#include "launcher/policy.h"
#include "launcher/protocol.h"

enum child_kind { CHILD_EXECUTOR, CHILD_WORKER, CHILD_RUN, CHILD_JOB };

struct child_process {
    enum child_kind kind;
    int64_t pid;
    uint64_t seq; /* request that waits for this process; 0: none */
    int pipe;     /* its output; -1: closed */
    struct nm_buf output;
    bool reaped;
    int status;
    int64_t deadline_ns; /* monotonic time; 0: none */
    bool timed_out;      /* it was killed at its deadline */
    char *id;            /* ID of an executor */
    struct nm_list link;
};

struct launcher_state {
    int fd, signals;
    int data_dir, alloc_dir; /* descriptors */
    int lock; /* held by this launcher, and by supervisors while they start */
    const char *data_path, *alloc_path, *executor;
    uid_t owner; /* the user of the agent */
    gid_t owner_group;
    uid_t agent; /* with a policy: the user who has started the launcher */
    gid_t agent_group;
    int net_dir; /* records of networks; with a policy only root can write them */
    const struct policy *policy; /* NULL: the agent is root and has no restrictions */
    struct policy_file *file;    /* the file with the policy */
    struct nm_list children;
    struct nm_buf in;
    struct nm_list out;       /* list of struct outframe */
    struct rlimit file_limit; /* the agent's limit of open files, for child processes */
    int answer;               /* in a CHILD_JOB process: descriptor for its answer */
    int fds[LAUNCHER_FDS_MAX];
    size_t fds_n;
    struct cgroup reserved_cores; /* processors that are reserved for containers */
    const void *filter;           /* seccomp program, compiled when it is first needed */
    size_t filter_n;
    bool secrets_on_disk_reported; /* reported only once if the launcher is not root */
};

/* A decoded request. */
struct op_request {
    struct frame_request f;
    const char **v; /* f.strings_n strings, then NULL */
    const void *bytes;
    int fds[LAUNCHER_FDS_MAX];
    struct nm_arena *arena;
};

/* main.c */
void serve_reply(struct launcher_state *l, uint64_t seq, int code, const char *error);
void serve_reply_full(struct launcher_state *l, struct frame_reply *f, const char *error,
                      const void *bytes, size_t n, int fd);
struct child_process *child_add(struct launcher_state *l, enum child_kind kind,
                                int64_t pid, uint64_t seq, int pipe);
/* Sends the answer of a job (an operation that runs in a child process). Call it in the
 * child process, which may continue to run. Later calls are ignored. */
void job_send_answer(struct launcher_state *l, int code, const char *text);
/* Call it in a forked child process: resets signals and restores the agent's limits. */
void child_reset_process(const struct launcher_state *l);
/* Call it in a forked child process: the kernel kills it when its parent exits. */
void child_die_with_parent(pid_t parent);

/* open_beneath.c: paths below a folder. Symbolic links are not followed, and no path
 * leads outside. */
int beneath_open(int dir, const char *path, int flags);
/* Opens a folder. Creates it and its missing parents. */
int beneath_mkdir(int dir, const char *path, mode_t mode);
/* Changes the mode of a descriptor that is open with O_PATH. Returns 0 or -errno. */
int beneath_chmod(int fd, mode_t mode);
/* Opens the folder that contains the last component of a path. *ret_name points into
 * path. */
int beneath_parent(int dir, const char *path, bool make, const char **ret_name);

/* users.c */
struct user {
    uid_t uid;
    gid_t gid;
    char name[256], home[256]; /* "": unknown */
    gid_t groups[256];
    int groups_n;
};
/* Finds a user by name or uid, with an optional ":gid". "" is root. Returns -ENOENT if
 * the user is unknown. */
int user_find(const char *text, struct user *ret, struct nm_error *reterr);
/* Like user_find(), but sets only uid and gid. For "uid:gid" this needs no user database.
 */
int user_find_ids(const char *text, struct user *ret, struct nm_error *reterr);
/* Returns true if the user is a member of the group u->gid according to the system's
 * files. The agent's user also has the group with which the agent was started. */
bool user_has_group(const struct launcher_state *l, const struct user *u);

/* files.c: owner_find() finds the user who becomes the owner of files, and checks the
 * policy. "" means the launcher's effective user, normally root. file_set_owner() changes
 * the owner of a file that is open with O_PATH. Without root privileges the agent's user
 * remains the owner, which is not an error. */
int owner_find(const struct launcher_state *l, const char *user, struct user *ret,
               struct nm_error *e);
int file_set_owner(int fd, const struct user *u, struct nm_error *e);

/* mounts.c: mounts a tmpfs at a folder, unless there is one. `parent` and `dir` are open
 * with O_PATH. `u` becomes the owner. Returns 0 or a negative code. */
int tmpfs_mount(int parent, int dir, int64_t bytes, unsigned mode, const struct user *u,
                struct nm_error *e);

/* host_paths.c, used with a policy. Replaces the host paths that a task wants to see by
 * their normalized forms, so that each path is unambiguous. */
void host_paths_normalize(const struct policy *p, struct exec_spec *s,
                          struct nm_arena *a);
/* Returns -EACCES if one of the task's host paths is in a folder that the agent's user
 * cannot access. */
int host_path_check_access(const struct launcher_state *l, const struct exec_spec *s,
                           struct nm_error *e);

/* ports.c, used with a policy. Returns -EADDRINUSE if another user's service listens on
 * one of the ports. */
struct port_map;
int ports_check_unused(const struct launcher_state *l, const struct port_map *p, size_t n,
                       struct nm_error *e);
/* Returns -EADDRINUSE unless all sockets that listen on this TCP port belong to one user
 * and accept all addresses. In that case no other program can be using the port. */
int port_check_exclusive(int port, struct nm_error *e);

/* Operations. They return 0 or an error in *e; the caller sends the answer. */
int op_mkdir(struct launcher_state *l, const struct op_request *a, struct nm_error *e);
int op_write(struct launcher_state *l, const struct op_request *a, struct nm_error *e);
int op_chown(struct launcher_state *l, const struct op_request *a, struct nm_error *e);
int op_remove(struct launcher_state *l, const struct op_request *a, struct nm_error *e);
int op_rename(struct launcher_state *l, const struct op_request *a, struct nm_error *e);
int op_disk(struct launcher_state *l, const struct op_request *a, struct nm_error *e);
int op_copy(struct launcher_state *l, const struct op_request *a, struct nm_error *e);
int op_measure(struct launcher_state *l, const struct op_request *a, struct nm_error *e);
/* Returns true if a network with this name was created for this agent. */
bool network_is_recorded(const struct launcher_state *l, const char *name);
int op_netns(struct launcher_state *l, const struct op_request *a, struct nm_error *e);
int op_netns_remove(struct launcher_state *l, const struct op_request *a,
                    struct nm_error *e);
int op_cores(struct launcher_state *l, const struct op_request *a, struct nm_error *e);
int op_hold(struct launcher_state *l, const struct op_request *a, struct nm_error *e);
int op_clean(struct launcher_state *l, const struct op_request *a, struct nm_error *e);
/* These operations send their answer themselves if they return 0. */
int op_folders(struct launcher_state *l, const struct op_request *a, struct nm_error *e);
int op_exec(struct launcher_state *l, const struct op_request *a, struct nm_error *e);
int op_worker(struct launcher_state *l, const struct op_request *a, struct nm_error *e);
int op_run(struct launcher_state *l, const struct op_request *a, struct nm_error *e);
int op_listen(struct launcher_state *l, const struct op_request *a, struct nm_error *e);
/* Sends the answer for a started executor. Deletes its folder if the start failed. */
void executor_on_answer(struct launcher_state *l, struct child_process *c);
void run_on_exit(struct launcher_state *l, struct child_process *c);
void worker_on_exit(struct launcher_state *l, struct child_process *c);

/* Unmounts the newest file system that is mounted at dir/name. Returns 0 or -errno. */
int mount_detach(int dir, const char *name);

/* tree.c: deletes dir/name with everything below it, and nothing else. File systems that
 * are mounted there keep their files: if `unmount` is true, they are unmounted first;
 * otherwise they cause an error. */
int tree_remove(int dir, const char *name, bool unmount);
int tree_chown(int dir, uid_t uid, gid_t gid);
/* Returns the bytes that a folder and its contents occupy on the folder's file system, or
 * -errno. */
int64_t tree_measure(int dir);

/* filter.c: compiles the default system call filter to BPF. `set_id`: allow tasks to
 * create set-user-ID files. */
int filter_compile(bool set_id, const void **ret, size_t *ret_n, struct nm_error *reterr);

#endif
