/* SPDX-License-Identifier: Apache-2.0 */
/* Runs a program of the node in its own root folder, for the drivers exec and java.
 *
 * The task's folder becomes the task's "/". This folder also contains the operator's
 * folders (client.chroot_env, read-only), the allocation's folder at /alloc, and a small
 * /dev. The task has its own processes, IPC and limits. It runs as "nobody" unless the
 * job names a user, with a few capabilities. hardened = true also removes set-id programs
 * and rare system calls, which differs from Nomad.
 *
 * The user root gets every capability, as jobs written for Nomad expect. denied_host_uids
 * = "0" rejects root, and an allow_caps that lists fewer than the default capabilities
 * also limits root.
 *
 * A driver's settings begin with a struct rooted_settings, and its task configuration
 * with a struct rooted_config. Both members are named `rooted`, and the driver's schemas
 * include their rows. The driver's task state is rooted_state. The driver uses the
 * functions below directly, or wraps them. */
#ifndef ROOTED_H
#define ROOTED_H

#include "nomad/driver.h"

struct rooted_settings {
    bool hardened;
    const char *default_pid_mode, *default_ipc_mode;
    nomad_strings allow_caps;
    const char *denied_host_uids, *denied_host_gids;
};
struct rooted_config {
    const char *work_dir, *pid_mode, *ipc_mode;
    nomad_strings cap_add, cap_drop;
};
extern const struct nomad_schema rooted_state;

#define ROOTED_FIELD(T, member, ...)                                                     \
    {                                                                                    \
        .size = sizeof(struct nomad_field), .offset = offsetof(T, rooted.member),        \
        .name = #member, .sub = NULL, .kind = NOMAD_KIND_OF(T, rooted.member),           \
        __VA_ARGS__                                                                      \
    }
#define ROOTED_DEFAULT_CAPS                                                              \
    "[\"audit_write\", \"chown\", \"dac_override\", \"fowner\", \"fsetid\", \"kill\", "  \
    "\"mknod\", \"net_bind_service\", \"setfcap\", \"setgid\", \"setpcap\", "            \
    "\"setuid\", \"sys_chroot\"]"
#define ROOTED_SETTINGS(T)                                                               \
    ROOTED_FIELD(                                                                        \
        T, hardened, .dflt = "false",                                                    \
        .doc = "Restrict tasks: a system call filter applies, set-user-id programs "     \
               "give no rights, and jobs cannot select the mode \"host\"."),             \
        ROOTED_FIELD(T, default_pid_mode, .dflt = "\"private\"",                         \
                     .doc = "Default PID namespace of tasks: \"private\" or \"host\"."), \
        ROOTED_FIELD(T, default_ipc_mode, .dflt = "\"private\"",                         \
                     .doc = "Default IPC namespace of tasks: \"private\" or \"host\"."), \
        ROOTED_FIELD(                                                                    \
            T, allow_caps, .dflt = ROOTED_DEFAULT_CAPS,                                  \
            .doc =                                                                       \
                "Capabilities that tasks can have. \"all\" allows every capability."),   \
        ROOTED_FIELD(T, denied_host_uids,                                                \
                     .doc =                                                              \
                         "User IDs that tasks cannot run as, such as \"0,100-199\"."),   \
        ROOTED_FIELD(T, denied_host_gids, .doc = "Group IDs that tasks cannot run as.")
#define ROOTED_CONFIG(T)                                                                 \
    ROOTED_FIELD(T, work_dir,                                                            \
                 .doc = "Working directory in the task's root. It is created if it "     \
                        "does not exist. Default \"/\"."),                               \
        ROOTED_FIELD(T, pid_mode, .doc = "PID namespace: \"private\" or \"host\"."),     \
        ROOTED_FIELD(T, ipc_mode, .doc = "IPC namespace: \"private\" or \"host\"."),     \
        ROOTED_FIELD(T, cap_add, .doc = "Capabilities in addition to the default set."), \
        ROOTED_FIELD(T, cap_drop,                                                        \
                     .doc = "Capabilities to remove from the default set. \"all\" "      \
                            "removes all of them.")

int rooted_init(struct nomad_instance *in);
/* Returns true if this machine can run tasks in their own root folder. Otherwise reports
 * the reason in `out` and returns false. */
bool rooted_possible(struct nomad_fingerprint *out);
int rooted_validate(struct nomad_instance *in, const struct rooted_config *config);
int rooted_prefetch(struct nomad_task *task, const char *command,
                    const nomad_strings *args);
int rooted_start(struct nomad_task *task, const char *command, const nomad_strings *args);
int rooted_recover(struct nomad_task *task);
int rooted_stop(struct nomad_task *task, nomad_duration timeout, const char *signal);
int rooted_signal(struct nomad_task *task, const char *signal);
int rooted_exec(struct nomad_task *task, struct nomad_exec_io *io);
int rooted_stats(struct nomad_task *task, struct nomad_stats *ret_stats);

#endif
