/* SPDX-License-Identifier: Apache-2.0 */
/* The control group of a task, for both versions of the kernel's interface.
 *
 * A task has a group of its own, <parent>/<name>. The supervisor is not in it, so that it
 * neither counts towards the limits nor is killed with the task. Alternatively the job
 * names an existing group (override). The task joins that group, which is not limited,
 * measured, killed or removed, because other processes use it. */
#ifndef NM_EXECUTOR_CGROUP_H
#define NM_EXECUTOR_CGROUP_H

#include "executor/spec.h"

#define CGROUP_MOUNT "/sys/fs/cgroup"

enum cgroup_controller {
    CG_CPU,
    CG_CPUACCT,
    CG_CPUSET,
    CG_MEMORY,
    CG_FREEZER,
    CG_PIDS,
    CG_DEVICES,
    CG_CONTROLLERS
};

struct cgroup {
    int version; /* version of control groups; 0: no group */
    bool created;
    char *path[CG_CONTROLLERS]; /* folders, or NULL; version 2 uses only the first */
    /* set if processors are reserved: the parent folder that cores.c scans */
    char *cores;
    char *share; /* version 1, without reserved processors: the shared cpuset */
    /* folder of the group of version 2 that denies metadata services, or NULL */
    char *filtered;
};

/* Creates the control group of a task and sets its limits. `mount` is CGROUP_MOUNT, or in
 * tests a folder with the same structure. If spec->flags has NOMAD_CGROUP, limits that
 * cannot be set are errors; otherwise they are omitted. */
int cgroup_make(const struct exec_spec *spec, const char *mount, struct cgroup *ret,
                struct nm_error *reterr);
/* Moves a process into the group. pid 0: the calling process. */
int cgroup_add_process(const struct cgroup *cgroup, int64_t pid, struct nm_error *reterr);
/* Moves a process into cgroup->filtered. Returns 0 or -errno. */
int cgroup_add_to_filtered(const struct cgroup *cgroup, int64_t pid);
/* Moves the calling process into the group. This is faster than cgroup_add_process(),
 * for which the kernel stops all forks and exits on the machine for some milliseconds.
 * Only for groups that cgroup_can_enter() accepts. */
int cgroup_enter(const struct cgroup *cgroup, struct nm_error *reterr);
/* Returns true for groups of version 1. In version 2, a process can be created in the
 * group instead (super_clone). */
bool cgroup_can_enter(const struct cgroup *cgroup);
/* Kills all processes in the group. Returns their number. */
int cgroup_kill(const struct cgroup *cgroup);
/* Returns the number of processes that the kernel has killed because the group exceeded
 * its memory limit. */
int64_t cgroup_count_ooms(const struct cgroup *cgroup);
/* Fills the members of *st that the group can measure. Returns false if it measures none.
 */
bool cgroup_read_stats(const struct cgroup *cgroup, struct nomad_stats *st);
/* Returns the folder of the group in the hierarchy of one controller, or NULL. *ret_name
 * is the hierarchy's name below CGROUP_MOUNT, "" in version 2. */
const char *cgroup_get_folder(const struct cgroup *cgroup, int controller,
                              const char **ret_name);
/* Removes the group. Returns the number of folders that remain: a group with processes
 * cannot be removed, and sometimes neither can one whose last process has just exited.
 * Try again later. */
int cgroup_remove(const struct cgroup *cgroup);
void cgroup_done(struct cgroup *cgroup);
/* Reserves processors for containers, which are not in our groups: tasks that share
 * processors then avoid the reserved ones. *cgroup represents the reservation; initialize
 * it with zeros before the first call. The reservation is released if `cpus` is "", or
 * when the process `owner` exits. */
int cores_reserve_for_containers(const char *mount, int64_t owner, const char *cpus,
                                 struct cgroup *cgroup);

/* ---- functions for the files of this folder ---------------------------------------- */
int cgroup_v1_make(const struct exec_spec *spec, const char *mount, struct cgroup *cgroup,
                   struct nm_error *reterr);
int cgroup_v2_make(const struct exec_spec *spec, const char *mount, struct cgroup *cgroup,
                   struct nm_error *reterr);
/* Each of these two functions creates an empty group that reserves the processors `cpus`.
 */
int cgroup_v1_reserve_cores(const char *mount, const char *name, const char *cpus,
                            struct cgroup *cgroup);
int cgroup_v2_reserve_cores(const char *mount, const char *name, const char *cpus,
                            struct cgroup *cgroup);
const char *cgroup_v1_name(int controller);
void cgroup_v1_read_stats(const struct cgroup *cgroup, struct nomad_stats *st);
void cgroup_v2_read_stats(const struct cgroup *cgroup, struct nomad_stats *st);
/* cgroup_devices.c: returns true if the task has devices that it may only read or only
 * write. The next two functions enforce this restriction. */
bool cgroup_restricts_devices(const struct exec_spec *spec);
int cgroup_v1_restrict_devices(const struct exec_spec *spec, const char *folder);
int cgroup_v2_restrict_devices(const struct exec_spec *spec, const char *folder);
/* cores.c: gives all processors that are not reserved to the other tasks. */
void cores_update_shared(const struct cgroup *cgroup);
/* Write a text or a number to a file of the group. Return 0 or -errno. */
int cgroup_write(const char *folder, const char *file, const char *text);
int cgroup_write_int(const char *folder, const char *file, int64_t value);
/* Reads a value from a file with lines "key value", or from a file with a single number
 * (key NULL). Returns -1 if it is unknown. */
int64_t cgroup_read_value(const char *folder, const char *file, const char *key);
/* Like cgroup_read_value() in two steps, for several values of one file.
 * cgroup_read_file() returns `text`, "" on failure. */
#define CGROUP_TEXT 8192
const char *cgroup_read_file(const char *folder, const char *file,
                             char text[CGROUP_TEXT]);
int64_t cgroup_parse_value(const char *text, const char *key);
/* Creates a folder and its parents below `mount`, which must exist. */
int cgroup_mkdir(const char *mount, const char *path);

#endif
