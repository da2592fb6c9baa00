/* SPDX-License-Identifier: Apache-2.0 */
/* Driver exec: runs a program of the node in its own root folder (common/task/rooted.h).
 */
#include <errno.h>

#include "common/task/rooted.h"

struct exec_settings {
    struct rooted_settings rooted;
    bool no_pivot_root;
};
struct exec_config {
    struct rooted_config rooted;
    const char *command;
    nomad_strings args;
};

static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct exec_settings, no_pivot_root, .flags = NOMAD_DEPRECATED,
                .doc = "Accepted and ignored. If pivot_root does not work, the driver "
                       "changes the root in another way."),
    ROOTED_SETTINGS(struct exec_settings),
};
static const struct nomad_field config_rows[] = {
    NOMAD_FIELD(
        struct exec_config, command, .flags = NOMAD_REQUIRED,
        .doc =
            "Program to run: a path in the task's root, or a name in /local, / or PATH."),
    NOMAD_FIELD(struct exec_config, args, .doc = "Arguments of the program."),
    ROOTED_CONFIG(struct exec_config),
};

static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct exec_settings, settings_rows);
static const struct nomad_schema config_schema =
    NOMAD_SCHEMA(struct exec_config, config_rows);

static int driver_exec_fingerprint(struct nomad_instance *in,
                                   struct nomad_fingerprint *out)
{
    (void)in;
    if (!rooted_possible(out))
        return 0;
    out->set(out->ref, "driver.exec", "1");
    out->health(out->ref, NOMAD_HEALTHY, "Healthy");
    return 0;
}

static int driver_exec_validate(struct nomad_instance *in, const void *task_config)
{
    const struct exec_config *config = task_config;

    return *config->command ? rooted_validate(in, &config->rooted)
                            : nomad_fail(in, -EINVAL, "command is required");
}

static int driver_exec_prefetch(struct nomad_task *task)
{
    const struct exec_config *config = task->config;

    return rooted_prefetch(task, config->command, &config->args);
}

static int driver_exec_start(struct nomad_task *task, struct nomad_network *ret_network)
{
    const struct exec_config *config = task->config;
    int r = driver_exec_validate(task->instance, config);

    (void)ret_network;
    return r < 0 ? r : rooted_start(task, config->command, &config->args);
}

static const struct nomad_driver driver = {
    .size = sizeof driver,
    .flags = NOMAD_CAN_SIGNAL | NOMAD_CAN_EXEC | NOMAD_EXEC_IN_TASK,
    .isolation = NOMAD_FS_CHROOT,
    .task_config = &config_schema,
    .task_state = &rooted_state,
    .fingerprint = driver_exec_fingerprint,
    .validate = driver_exec_validate,
    .prefetch = driver_exec_prefetch,
    .start = driver_exec_start,
    .recover = rooted_recover,
    .stop = rooted_stop,
    .signal = rooted_signal,
    .exec = rooted_exec,
    .stats = rooted_stats,
};

NOMAD_FACT("idle", "stop");
NOMAD_PLUGIN(DRIVER, "exec", "1.0.0", &driver, .config = &settings_schema,
             .init = rooted_init);
NOMAD_FACT("hardening", "setting");
NOMAD_FACT("hardened_capabilities", "net_bind_service");
NOMAD_FACT("unknown_options", "command pid_mode");
