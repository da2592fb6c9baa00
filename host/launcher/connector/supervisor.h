/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the supervisors of containers: containerd-shim for Docker, and conmon for Podman.
 * Their arguments and files come from the engine, so neither the agent nor a task can
 * change them. */
#ifndef NM_LAUNCHER_SUPERVISOR_H
#define NM_LAUNCHER_SUPERVISOR_H

#include <sys/types.h>

#include "base/base.h"

#define CONTAINER_ID_LENGTH 64
#define PROC_FILE_MAX 65536
#define RUNTIME_WORDS_MAX 16

struct launcher_state;
struct nm_value;

struct container_supervisor {
    pid_t pid;
    int process; /* /proc/PID */
    const char *container;
    /* The following paths are relative to `process`. */
    const char *config_path; /* config.json of the OCI Runtime Specification */
    const char *pid_path;    /* exists once the runtime has created the container */
    /* The OCI runtime and its global options, then NULL. Empty for a supervisor that
     * calls no such program. */
    const char *runtime[RUNTIME_WORDS_MAX + 1];
    struct nm_arena *arena; /* owns all texts */
};

/* Calls `visit` for each supervisor until it returns a value other than -ESRCH, and
 * returns this value. The supervisor is valid only during the call. */
int supervisors_visit(int (*visit)(const struct container_supervisor *supervisor,
                                   void *arg),
                      void *arg);
/* Returns the text of config.json, which the supervisor's arena owns, or NULL. */
const char *supervisor_read_config(const struct container_supervisor *supervisor);
/* Parses config.json into the supervisor's arena. Returns -ESRCH unless its list "mounts"
 * has a mount point of this agent, and -EFBIG if the text is too large. */
int supervisor_parse_config(const struct container_supervisor *supervisor,
                            const struct launcher_state *launcher, struct nm_value **ret,
                            struct nm_error *reterr);
/* Opens /proc/PID if the process is a containerd-shim, or returns -ESRCH. */
int shim_open_process(pid_t pid, char ret_container[static CONTAINER_ID_LENGTH + 1]);
/* Opens a folder with O_PATH, and follows links. */
int folder_open(int parent, const char *path);

#endif
