/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the steps that the supervisor's child process runs between clone and the exec
 * of the task's program.
 *
 * The child waits until the supervisor has written its state file. Then it enters its
 * control group, its namespaces and its root, sets limits, gives up privileges, and
 * executes the program. It reports errors through a pipe as "<errno> <message>". */
#ifndef NM_EXECUTOR_CHILD_H
#define NM_EXECUTOR_CHILD_H

#include "executor/isolation/cgroup.h"

struct executor_child {
    const struct exec_spec *spec;
    const struct cgroup *group; /* control group of the task, or NULL */
    const char **argv;          /* terminated by NULL */
    bool by_path;               /* argv[0] becomes the path of the program */
    const char *const *env;     /* terminated by NULL */
    const char *cwd;
    const char *mount_points; /* of the node, for a task with a root; see layer.h */
    int stdio[3];
    bool tty; /* stdio becomes the controlling terminal */
    /* pipes: a byte on `go` lets the process continue; errors are written to `why` */
    int go, why;
    int netns;      /* network namespace to join, or -1 */
    int64_t parent; /* pid of the supervisor */
};

/* Returns the flags of clone(2) for a task. */
int child_clone_flags(const struct exec_spec *spec);
/* Runs in the new process. Does not return. */
[[noreturn]] void child_run(const struct executor_child *child);
/* Runs a command inside a running task: joins its namespaces and then clones again, so
 * that the command is in the task's pid namespace and a child of the supervisor. Does not
 * return. Writes the command's pid to pid_pipe as an int64_t. */
[[noreturn]] void child_run_in_task(const struct executor_child *child, int task_pidfd,
                                    int pid_pipe);

/* ---- steps ------------------------------------------------------------------------- */
[[noreturn]] void child_fail(const struct executor_child *child, int code,
                             const char *fmt, ...) NM_PRINTF(3, 4);
void root_enter(
    const struct executor_child *child); /* root.c: mounts, then pivot_root(2) */
void child_set_rlimits(const struct executor_child *child); /* privileges.c */
/* privileges.c: user and capabilities */
void child_become_user(const struct executor_child *child);
/* Returns the result of `step`, which runs with the file rights of the task's user, but
 * can still mount. (privileges.c) */
int child_run_as_file_user(const struct executor_child *child, int (*step)(void *arg),
                           void *arg);
void child_install_filter(
    const struct executor_child *child); /* privileges.c: system call filter */
/* Converts names of capabilities to a bit mask. "all" means all of them. Returns -EINVAL
 * with the unknown name in *ret_bad. */
int caps_parse(const nomad_strings *names, uint64_t *ret, const char **ret_bad);

#endif
