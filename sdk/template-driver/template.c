/* SPDX-License-Identifier: Apache-2.0 */
/* An example of a task driver: runs a command under the host's supervisor.
 *
 * To write your own driver, change the two structs and their rows (settings of the
 * driver, configuration of a task), the specification in template_start, and the data to
 * save in struct state. */
#include <errno.h>
#include <stddef.h>
#include <string.h>

#include "nomad/driver.h"

/* Settings: plugin "template" { config { } } of the agent, or template.cfg beside the
 * .so. */
struct settings {
    bool enabled;
};
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct settings, enabled, .dflt = "true", .doc = "Offer this driver."),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct settings, settings_rows);

/* Configuration of a task: task { driver = "template", config { } } of a job. */
struct config {
    const char *command;
    nomad_strings args;
    const char *work_dir;
};
static const struct nomad_field config_rows[] = {
    NOMAD_FIELD(struct config, command, .flags = NOMAD_REQUIRED,
                .doc = "Program to run."),
    NOMAD_FIELD(struct config, args, .doc = "Its arguments."),
    NOMAD_FIELD(struct config, work_dir,
                .doc = "Working directory. Empty: the task's folder."),
};
static const struct nomad_schema config_schema = NOMAD_SCHEMA(struct config, config_rows);

/* Data that must survive a restart of the agent. */
struct state {
    struct nomad_exec exec;
};
static const struct nomad_field state_rows[] = { NOMAD_EXEC_FIELDS(struct state, exec) };
static const struct nomad_schema state_schema = NOMAD_SCHEMA(struct state, state_rows);

static const struct nomad_exec *template_exec_of(struct nomad_task *t)
{
    return &((struct state *)t->state)->exec;
}

static int template_fingerprint(struct nomad_instance *in, struct nomad_fingerprint *out)
{
    const struct settings *s = in->config;

    if (!s->enabled) {
        out->health(out->ref, NOMAD_UNDETECTED, "disabled by its settings");
        return 0;
    }
    out->set(out->ref, "driver.template", "1");
    out->health(out->ref, NOMAD_HEALTHY, "Healthy");
    return 0;
}

static int template_validate(struct nomad_instance *in, const void *task_config)
{
    const struct config *c = task_config;

    if (c->work_dir[0] && c->work_dir[0] != '/')
        return nomad_fail(in, -EINVAL, "work_dir '%s' must be an absolute path",
                          c->work_dir);
    return 0;
}

static int template_start(struct nomad_task *t, struct nomad_network *ret_network)
{
    const struct config *c = t->config;
    struct nomad_exec_spec spec = {
        .size = sizeof spec,
        .command = c->command,
        .args = c->args,
        .flags = NOMAD_CGROUP,
        .cwd = c->work_dir[0] ? c->work_dir : NULL,
    };

    (void)ret_network;
    return t->host->driver->exec_start(t, &spec, &((struct state *)t->state)->exec);
}

static int template_recover(struct nomad_task *t)
{
    return t->host->driver->exec_attach(t, template_exec_of(t));
}

static int template_stop(struct nomad_task *t, nomad_duration timeout, const char *signal)
{
    return t->host->driver->exec_stop(t, template_exec_of(t), timeout, signal);
}

static int template_signal(struct nomad_task *t, const char *signal)
{
    return t->host->driver->exec_signal(t, template_exec_of(t), signal);
}

static int template_exec(struct nomad_task *t, struct nomad_exec_io *io)
{
    return t->host->driver->exec_run(t, template_exec_of(t), io);
}

static int template_stats(struct nomad_task *t, struct nomad_stats *ret_stats)
{
    return t->host->driver->exec_stats(t, template_exec_of(t), ret_stats);
}

static const struct nomad_driver driver = {
    .size = sizeof driver,
    .flags = NOMAD_CAN_SIGNAL | NOMAD_CAN_EXEC,
    .isolation = NOMAD_FS_NONE,
    .task_config = &config_schema,
    .task_state = &state_schema,
    .fingerprint = template_fingerprint,
    .validate = template_validate,
    .start = template_start,
    .recover = template_recover,
    .stop = template_stop,
    .signal = template_signal,
    .exec = template_exec,
    .stats = template_stats,
};

NOMAD_PLUGIN(DRIVER, "template", "1.0.0", &driver, .config = &settings_schema);
