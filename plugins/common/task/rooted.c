/* SPDX-License-Identifier: Apache-2.0 */
/* Validates and starts tasks that run in their own root folder, and selects their
 * capabilities and namespaces, for the drivers exec and java (see rooted.h). */
#include "common/task/rooted.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/task/dns.h"
#include "common/task/ids.h"
#include "common/task/unknown.h"
#include "common/text/linux_options.h"

/* the plugin that this file is linked into */
extern const struct nomad_plugin nomad_plugin;

#define CAPS_MAX 64

struct rooted_state {
    struct nomad_exec exec;
};
static const struct nomad_field state_rows[] = { NOMAD_EXEC_FIELDS(struct rooted_state,
                                                                   exec) };
const struct nomad_schema rooted_state = NOMAD_SCHEMA(struct rooted_state, state_rows);

/* ---- capabilities ------------------------------------------------------------------ */
static const char *const default_caps[] = {
    "audit_write", "chown",  "dac_override",     "fowner",  "fsetid",
    "kill",        "mknod",  "net_bind_service", "setfcap", "setgid",
    "setpcap",     "setuid", "sys_chroot",
};
#define DEFAULT_CAPS_N (sizeof default_caps / sizeof default_caps[0])

static const char *cap_strip_prefix(const char *cap)
{
    return strncasecmp(cap, "cap_", 4) ? cap : cap + 4;
}

static bool caps_contain(const nomad_strings *strings, const char *cap)
{
    for (uint32_t i = 0; i < strings->n; i++)
        if (!strcasecmp(cap_strip_prefix(strings->v[i]), cap_strip_prefix(cap)) ||
            !strcasecmp(cap_strip_prefix(strings->v[i]), "all"))
            return true;
    return false;
}

/* Lists the capabilities that the job adds and the operator does not allow, as "a, b"; ""
 * if there are none. */
static void caps_list_denied(const struct rooted_settings *settings,
                             const struct rooted_config *config, char *buf, size_t size)
{
    size_t n = 0;

    *buf = 0;
    for (uint32_t i = 0; i < config->cap_add.n && n < size; i++)
        if (*config->cap_add.v[i] &&
            !caps_contain(&settings->allow_caps, config->cap_add.v[i]))
            n += (size_t)snprintf(buf + n, size - n, "%s%s", n ? ", " : "",
                                  cap_strip_prefix(config->cap_add.v[i]));
}

/* Selects the task's capabilities: the default capabilities that the operator allows,
 * minus cap_drop, plus cap_add. */
static uint32_t caps_select(const struct rooted_settings *settings,
                            const struct rooted_config *config, bool root,
                            const char **out)
{
    uint32_t n = 0;
    bool narrowed = false;

    for (size_t i = 0; i < DEFAULT_CAPS_N; i++) {
        narrowed |= !caps_contain(&settings->allow_caps, default_caps[i]);
        if (caps_contain(&settings->allow_caps, default_caps[i]) &&
            !caps_contain(&config->cap_drop, default_caps[i]))
            out[n++] = default_caps[i];
    }
    for (uint32_t i = 0; i < config->cap_drop.n; i++)
        narrowed |= *config->cap_drop.v[i] != '\0';
    if (root && !narrowed) {
        out[0] = "all";
        return 1;
    }
    for (uint32_t i = 0; i < config->cap_add.n && n < CAPS_MAX; i++)
        if (*config->cap_add.v[i])
            out[n++] = config->cap_add.v[i];
    return n;
}

/* ---- configuration ----------------------------------------------------------------- */
static bool mode_is_valid(const char *mode)
{
    return !*mode || !strcmp(mode, "private") || !strcmp(mode, "host");
}

int rooted_init(struct nomad_instance *in)
{
    const struct rooted_settings *settings = in->config;

    if (!mode_is_valid(settings->default_pid_mode))
        return nomad_fail(in, -EINVAL,
                          "default_pid_mode must be \"private\" or \"host\", got "
                          "\"%s\"",
                          settings->default_pid_mode);
    if (!mode_is_valid(settings->default_ipc_mode))
        return nomad_fail(in, -EINVAL,
                          "default_ipc_mode must be \"private\" or \"host\", got "
                          "\"%s\"",
                          settings->default_ipc_mode);
    return ids_check_settings(in, settings->denied_host_uids, settings->denied_host_gids);
}

/* Returns true if the launcher, which is this worker's parent and starts the tasks, runs
 * as root. The worker itself may have fewer rights. */
static bool launched_by_root(void)
{
    char path[32];
    struct stat st;

    snprintf(path, sizeof path, "/proc/%d", (int)getppid());
    return geteuid() == 0 || (stat(path, &st) == 0 && st.st_uid == 0);
}

bool rooted_possible(struct nomad_fingerprint *out)
{
    if (!launched_by_root()) {
        out->health(out->ref, NOMAD_UNDETECTED,
                    "driver must run as root, or with a launcher that does "
                    "(docs/guide/security/hardening.md)");
        return false;
    }
    if (access("/sys/fs/cgroup/cgroup.controllers", F_OK) < 0 &&
        access("/sys/fs/cgroup/memory", F_OK) < 0) {
        out->health(out->ref, NOMAD_UNHEALTHY, "cgroups are not mounted");
        return false;
    }
    return true;
}

/* Checks that a task is allowed to use this pid_mode or ipc_mode. A task that sees the
 * node's processes can read secrets of the same user's other tasks in /proc. With
 * hardened = true, a task gets the mode "host" only if it is the operator's default. */
static int host_mode_check(struct nomad_instance *in, const char *name, const char *mode,
                           const char *default_mode)
{
    const struct rooted_settings *settings = in->config;

    if (!settings->hardened || strcmp(mode, "host") != 0 || !strcmp(default_mode, "host"))
        return 0;
    return nomad_fail(in, -EPERM,
                      "%s = \"host\" is not allowed: the agent's plugin \"%s\" has "
                      "hardened = true without default_%s = \"host\"",
                      name, nomad_plugin.name, name);
}

static int mode_refuse(struct nomad_instance *in, const char *name, const char *mode)
{
    return nomad_fail(in, -EINVAL, "%s must be \"private\" or \"host\", got \"%s\"", name,
                      mode);
}

int rooted_validate(struct nomad_instance *in, const struct rooted_config *config)
{
    const struct rooted_settings *settings = in->config;
    char missing[512];
    int r;

    if (!mode_is_valid(config->pid_mode) && !option_is_unknown(config->pid_mode))
        return mode_refuse(in, "pid_mode", config->pid_mode);
    if (!mode_is_valid(config->ipc_mode))
        return mode_refuse(in, "ipc_mode", config->ipc_mode);
    r = host_mode_check(in, "pid_mode", config->pid_mode, settings->default_pid_mode);
    if (r == 0)
        r = host_mode_check(in, "ipc_mode", config->ipc_mode, settings->default_ipc_mode);
    if (r < 0)
        return r;
    if (*config->work_dir && *config->work_dir != '/' && *config->work_dir != '$')
        return nomad_fail(in, -EINVAL,
                          "work_dir must be absolute but got relative path \"%s\"",
                          config->work_dir);
    caps_list_denied(in->config, config, missing, sizeof missing);
    if (*missing)
        return nomad_fail(
            in, -EPERM,
            "driver does not allow the following capabilities: %s (allow_caps of the "
            "agent's plugin \"%s\")",
            missing, nomad_plugin.name);
    return 0;
}

/* ---- tasks ------------------------------------------------------------------------- */
static uint32_t rooted_exec_flags(const struct nomad_task *task)
{
    const struct rooted_settings *settings = task->instance->config;
    const struct rooted_config *config = task->config;
    const char *pid = *config->pid_mode ? config->pid_mode : settings->default_pid_mode;
    const char *ipc = *config->ipc_mode ? config->ipc_mode : settings->default_ipc_mode;
    uint32_t f = NOMAD_NS_MOUNT | NOMAD_CGROUP | NOMAD_DEV;

    if (strcmp(pid, "host"))
        f |= NOMAD_NS_PID;
    if (strcmp(ipc, "host"))
        f |= NOMAD_NS_IPC;
    if (task->network && task->network->mode && !strcmp(task->network->mode, "none"))
        f |= NOMAD_NS_NET;
    if (settings->hardened)
        f |= NOMAD_NO_NEW_PRIVS;
    /* The seccomp filter blocks mount(), which a task with the capability sys_admin
     * needs. */
    if (settings->hardened && !caps_contain(&config->cap_add, "sys_admin"))
        f |= NOMAD_SECCOMP;
    return f;
}

int rooted_prefetch(struct nomad_task *task, const char *command,
                    const nomad_strings *args)
{
    const struct rooted_settings *settings = task->instance->config;
    const struct rooted_config *config = task->config;
    const char *caps[CAPS_MAX + DEFAULT_CAPS_N];
    struct nomad_exec_spec spec = { .size = sizeof spec,
                                    .command = command,
                                    .args = *args,
                                    .user = *task->user ? NULL : "nobody",
                                    .root = task->task_dir };
    int64_t uid = 0; /* An unknown user can be root, for whom cap_add can be redundant. */
    int code = ids_check_early(task, "nobody", settings->denied_host_uids,
                               settings->denied_host_gids, &uid);

    if (code < 0)
        return code;
    spec.flags = rooted_exec_flags(task); /* An unknown pid_mode counts as private. */
    spec.capabilities =
        (nomad_strings){ caps_select(settings, config, uid == 0, caps), caps };
    for (uint32_t i = 0; i < spec.capabilities.n; i++)
        if (!option_is_unknown(caps[i]) && !capability_exists(caps[i]))
            return nomad_fail(task, -EINVAL,
                              "cap_add: Linux has no capability \"%s\"; write a name "
                              "from capabilities(7)",
                              caps[i]);
    return task->host->driver->exec_start(task, &spec, &(struct nomad_exec){ 0 });
}

int rooted_start(struct nomad_task *task, const char *command, const nomad_strings *args)
{
    const struct rooted_settings *settings = task->instance->config;
    const struct rooted_config *config = task->config;
    struct nomad_mount alloc = { .size = sizeof alloc,
                                 .host_path = task->shared_dir,
                                 .task_path = "/alloc",
                                 .propagation = "private" };
    char resolv_path[4096];
    struct nomad_mount resolv = { .size = sizeof resolv,
                                  .host_path = resolv_path,
                                  .task_path = "/etc/resolv.conf",
                                  .readonly = true,
                                  .propagation = "private" };
    void *mounts[] = { &alloc, &resolv };
    const char *caps[CAPS_MAX + DEFAULT_CAPS_N];
    struct nomad_exec_spec spec = {
        .size = sizeof spec,
        .flags = rooted_exec_flags(task),
        .command = command,
        .args = *args,
        .cwd = *config->work_dir ? config->work_dir : NULL,
        .user = *task->user ? NULL : "nobody",
        .root = task->task_dir,
        .mounts = { 1, mounts },
    };
    int64_t uid;
    int r = rooted_validate(task->instance, config);

    if (r < 0)
        return r;
    if (option_is_unknown(config->pid_mode))
        return mode_refuse(task->instance, "pid_mode", config->pid_mode);
    r = ids_check(task, task->user, "nobody", settings->denied_host_uids,
                  settings->denied_host_gids, &uid);
    if (r < 0)
        return r;
    r = dns_write(task, resolv_path, sizeof resolv_path);
    if (r < 0)
        return r;
    spec.mounts.n += (uint32_t)r;
    spec.capabilities =
        (nomad_strings){ caps_select(settings, config, uid == 0, caps), caps };
    return task->host->driver->exec_start(task, &spec,
                                          &((struct rooted_state *)task->state)->exec);
}

int rooted_recover(struct nomad_task *task)
{
    return task->host->driver->exec_attach(task,
                                           &((struct rooted_state *)task->state)->exec);
}

int rooted_stop(struct nomad_task *task, nomad_duration timeout, const char *signal)
{
    return task->host->driver->exec_stop(
        task, &((struct rooted_state *)task->state)->exec, timeout, signal);
}

int rooted_signal(struct nomad_task *task, const char *signal)
{
    return task->host->driver->exec_signal(
        task, &((struct rooted_state *)task->state)->exec, signal);
}

int rooted_exec(struct nomad_task *task, struct nomad_exec_io *io)
{
    return task->host->driver->exec_run(task, &((struct rooted_state *)task->state)->exec,
                                        io);
}

int rooted_stats(struct nomad_task *task, struct nomad_stats *ret_stats)
{
    return task->host->driver->exec_stats(
        task, &((struct rooted_state *)task->state)->exec, ret_stats);
}
