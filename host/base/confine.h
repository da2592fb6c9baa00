/* SPDX-License-Identifier: Apache-2.0 */
/* Confines a process that handles files and answers which a job has chosen, such as an
 * archive or a download. No step can be undone, and child processes inherit each step.
 * The process must have only one thread.
 *
 * The functions use Landlock (Linux 5.19). If the kernel lacks it, they give the process
 * a new root, which needs root privileges or user namespaces. They return 0 or -errno.
 * They use only the C library, because nomad-unpack links no module.
 *
 * This module is impure: pure modules must not use it. */
#ifndef NM_CONFINE_H
#define NM_CONFINE_H

#include <stddef.h>
#include <sys/types.h>

/* A user and group ID that Debian and systemd assign to no account. */
#define NM_CONFINED_ID 65533
/* Ends the error message of a failed confinement. */
#define NM_CONFINE_HINT                                                                  \
    "enable Landlock or user namespaces in the kernel, or set "                          \
    "client.artifact.disable_filesystem_isolation"

/* Denies reading and writing outside of the working directory. Files that are open stay
 * usable. Call nm_drop_privileges() next: root can leave a new root. */
int nm_confine_to_cwd(void);
/* Denies writing outside of these folders and /dev/null. Open the folders afterward. Call
 * nm_drop_privileges() next. */
int nm_confine_writes(const char *const *folders, size_t folder_count);

struct nm_paths {
    const char *const *paths; /* symbolic links in them are not resolved */
    size_t count;
};
/* Denies reading the files at or below `hidden`, except those at or below `kept`. Call it
 * after nm_confine_writes(), and include its folders in `kept`. */
int nm_confine_reads(struct nm_paths hidden, struct nm_paths kept);
/* Returns true if one of the paths is `folder`, or is below it. */
bool nm_paths_reach_into(struct nm_paths list, const char *folder);

/* The access to files that a process of root keeps. */
enum nm_file_access {
    NM_FILES_OF_USER, /* only the access of the new user */
    /* The process still owns the files of root. Use this after nm_confine_to_cwd(). */
    NM_FILES_OF_ROOT,
    /* The process can read files of all users, such as credentials that the operator has
     * configured. Programs that it starts cannot. */
    NM_FILES_READABLE,
};
/* Gives up all other capabilities, and the rights of set-user-ID programs. A process of
 * root also switches to this user and group. */
int nm_drop_privileges(uid_t user, gid_t group, enum nm_file_access access);

/* The memory of one process that downloads or unpacks, in bytes. */
#define NM_CONFINED_MEMORY_MAX (4ull << 30)
/* Lets the kernel kill this process before tasks if the node runs out of memory. The
 * inherited score of the agent usually exempts it. Call this function before
 * nm_guard_process(): afterward, only root can change the score. */
void nm_oom_score_raise(void);

#endif
