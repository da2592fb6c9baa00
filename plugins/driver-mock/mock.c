/* SPDX-License-Identifier: Apache-2.0 */
/* mock_driver: simulates tasks without a program, for tests of the orchestrator. Its
 * configuration sets how long a task runs, how it ends, what it prints and what fails.
 *
 *   start -> timer runs -> run_finish (run_for is over, a stop, plugin_exit_after)
 *                            `-> host->exited, once
 *
 * A recovered task continues with the remaining time. */
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "nomad/driver.h"

struct mock_settings {
    const char *fs_isolation;
    bool shutdown_periodic_after;
    int64_t shutdown_periodic_duration;
};
struct mock_state {
    int64_t started_ns;
};

/* Members that describe a simulated command: the task's own command, or a command run
 * with exec. */
#define COMMAND                                                                          \
    nomad_duration run_for;                                                              \
    int64_t exit_code, exit_signal;                                                      \
    const char *exit_err_msg, *signal_error;                                             \
    const char *stdout_string, *stderr_string;                                           \
    int64_t stdout_repeat, stderr_repeat;                                                \
    nomad_duration stdout_repeat_duration, stderr_repeat_duration, plugin_exit_after
struct mock_command {
    COMMAND;
};
struct mock_file {
    const char *name, *text;
    uint64_t mode;
};
struct mock_config {
    COMMAND;
    nomad_blocks file;
    nomad_any echo;
    double speed;
    const char *start_error;
    bool start_error_recoverable;
    nomad_duration start_block_for, kill_after;
    const char *driver_ip, *driver_port_map;
    bool driver_advertise;
    struct mock_command *exec_command;
};

#define COMMAND_ROWS(T)                                                                  \
    NOMAD_FIELD(T, run_for, .doc = "Run time of the task."),                             \
        NOMAD_FIELD(T, exit_code, .doc = "Exit code."),                                  \
        NOMAD_FIELD(T, exit_signal, .doc = "Signal that terminates the task. 0: none."), \
        NOMAD_FIELD(T, exit_err_msg,                                                     \
                    .doc = "Reason why the result of the task is reported as unknown."), \
        NOMAD_FIELD(T, signal_error, .doc = "Error that sending a signal returns."),     \
        NOMAD_FIELD(T, stdout_string, .doc = "Text for the standard output."),           \
        NOMAD_FIELD(T, stderr_string, .doc = "Text for the standard error."),            \
        NOMAD_FIELD(T, stdout_repeat, .doc = "Number of repetitions."),                  \
        NOMAD_FIELD(T, stderr_repeat, .doc = "Number of repetitions."),                  \
        NOMAD_FIELD(T, stdout_repeat_duration, .doc = "Time between two repetitions."),  \
        NOMAD_FIELD(T, stderr_repeat_duration, .doc = "Time between two repetitions."),  \
        NOMAD_FIELD(T, plugin_exit_after,                                                \
                    .doc = "Time after which the process of the plugin exits.")

static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct mock_settings, fs_isolation, .dflt = "\"none\"",
                .doc = "Isolation of the file system. Only \"none\" is supported."),
    NOMAD_FIELD(struct mock_settings, shutdown_periodic_after,
                .doc = "Report the driver as undetected, with an interval of "
                       "shutdown_periodic_duration seconds."),
    NOMAD_FIELD(struct mock_settings, shutdown_periodic_duration,
                .doc = "Length of the interval in seconds."),
};
static const struct nomad_field command_rows[] = { COMMAND_ROWS(struct mock_command) };
static const struct nomad_schema command_schema =
    NOMAD_SCHEMA(struct mock_command, command_rows);
static const struct nomad_field file_rows[] = {
    NOMAD_FIELD(struct mock_file, name, .flags = NOMAD_LABEL | NOMAD_REQUIRED,
                .doc = "Path below local/."),
    NOMAD_FIELD(struct mock_file, text, .doc = "Content of the file."),
    NOMAD_FIELD(struct mock_file, mode, .dflt = "420",
                .doc = "File mode as a decimal number."),
};
static const struct nomad_schema file_schema = NOMAD_SCHEMA(struct mock_file, file_rows);
static const struct nomad_field config_rows[] = {
    COMMAND_ROWS(struct mock_config),
    NOMAD_FIELD_BLOCKS(struct mock_config, file, &file_schema,
                       .doc = "File that the start creates: file \"name\" { }."),
    NOMAD_FIELD(struct mock_config, echo,
                .doc = "Any value. The task prints it as JSON."),
    NOMAD_FIELD(struct mock_config, speed, .dflt = "1",
                .doc = "Factor by which run_for is shorter."),
    NOMAD_FIELD(struct mock_config, start_error,
                .doc = "Error with which the start of the task fails."),
    NOMAD_FIELD(struct mock_config, start_error_recoverable,
                .doc = "Report start_error as temporary."),
    NOMAD_FIELD(struct mock_config, start_block_for, .doc = "Duration of the start."),
    NOMAD_FIELD(struct mock_config, kill_after, .doc = "Duration of a stop."),
    NOMAD_FIELD(struct mock_config, driver_ip, .doc = "Address of the task."),
    NOMAD_FIELD(struct mock_config, driver_port_map,
                .doc = "Port inside the task's network, \"label:port\"."),
    NOMAD_FIELD(struct mock_config, driver_advertise,
                .doc = "Register services with driver_ip."),
    NOMAD_FIELD_BLOCK(struct mock_config, exec_command, &command_schema,
                      .doc = "Behavior of commands inside the task."),
};
static const struct nomad_field state_rows[] = {
    NOMAD_FIELD(struct mock_state, started_ns,
                .doc = "Unix time of the start in nanoseconds."),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct mock_settings, settings_rows);
static const struct nomad_schema config_schema =
    NOMAD_SCHEMA(struct mock_config, config_rows);
static const struct nomad_schema state_schema =
    NOMAD_SCHEMA(struct mock_state, state_rows);

/* A running task, stored in t->user_data. */
struct mock_run {
    struct nomad_task *task;
    pthread_mutex_t lock;
    pthread_cond_t done;
    bool finished;
    uint64_t end, kill, exit, print[2];
    int64_t left[2];
};

static int64_t now_ns(void)
{
    struct timespec ts;

    clock_gettime(CLOCK_REALTIME, &ts);
    return (int64_t)ts.tv_sec * 1000000000 + ts.tv_nsec;
}

static void sleep_ns(int64_t ns)
{
    struct timespec ts = { ns / 1000000000, ns % 1000000000 };

    while (nanosleep(&ts, &ts) < 0 && errno == EINTR)
        ;
}

static const struct mock_config *task_get_config(const struct nomad_task *task)
{
    return task->config;
}

/* ---- exit and removal -------------------------------------------------------------- */
static void run_finish(void *arg)
{
    struct mock_run *run = arg;
    const struct mock_config *config = task_get_config(run->task);
    struct nomad_exit exit = { .size = sizeof exit,
                               .code = config->exit_code,
                               .signal = config->exit_signal };
    bool first;

    if (config->exit_err_msg[0])
        exit.error = config->exit_err_msg;
    pthread_mutex_lock(&run->lock);
    first = !run->finished;
    run->finished = true;
    pthread_cond_broadcast(&run->done);
    pthread_mutex_unlock(&run->lock);
    if (first)
        run->task->host->driver->exited(run->task, &exit);
}

static void exit_plugin(void *arg)
{
    struct mock_run *run = arg;

    nomad_warn(run->task, "plugin_exit_after is over");
    _Exit(1);
}

/* ---- output ------------------------------------------------------------------------ */
static void print_out(void *arg);
static void print_err(void *arg);

static void run_print_output(struct mock_run *run, int stream)
{
    const struct mock_config *config = task_get_config(run->task);
    const char *text = stream ? config->stderr_string : config->stdout_string;
    nomad_duration every =
        stream ? config->stderr_repeat_duration : config->stdout_repeat_duration;

    run->task->host->driver->output(run->task, stream, text, strlen(text));
    pthread_mutex_lock(&run->lock);
    if (run->left[stream]-- > 0 && !run->finished)
        run->print[stream] = run->task->host->timer(run->task->instance, every,
                                                    stream ? print_err : print_out, run);
    pthread_mutex_unlock(&run->lock);
}

static void print_out(void *arg)
{
    run_print_output(arg, NOMAD_STDOUT);
}

static void print_err(void *arg)
{
    run_print_output(arg, NOMAD_STDERR);
}

/* ---- calls ------------------------------------------------------------------------- */
static int mock_init(struct nomad_instance *in)
{
    const struct mock_settings *settings = in->config;

    if (strcmp(settings->fs_isolation, "none") != 0)
        return nomad_fail(in, -EINVAL,
                          "fs_isolation = \"%s\": only \"none\" is "
                          "supported",
                          settings->fs_isolation);
    return 0;
}

static int mock_fingerprint(struct nomad_instance *in, struct nomad_fingerprint *out)
{
    const struct mock_settings *settings = in->config;
    int64_t period = settings->shutdown_periodic_duration;

    if (settings->shutdown_periodic_after && period > 0 &&
        now_ns() / 1000000000 / period % 2) {
        out->health(out->ref, NOMAD_UNDETECTED, "mock_driver is temporarily shut down");
        return 0;
    }
    out->set(out->ref, "driver.mock_driver", "1");
    out->health(out->ref, NOMAD_HEALTHY, "Healthy");
    return 0;
}

static int64_t config_get_duration(const struct mock_config *config)
{
    return config->speed > 0 ? (int64_t)((double)config->run_for.ns / config->speed)
                             : config->run_for.ns;
}

static void run_start(struct nomad_task *task)
{
    const struct mock_config *config = task->config;
    struct mock_state *state = task->state;
    struct mock_run *run = calloc(1, sizeof *run);
    int64_t ran = now_ns() - state->started_ns,
            remaining = config_get_duration(config) - ran;

    run->task = task;
    run->left[0] = config->stdout_repeat;
    run->left[1] = config->stderr_repeat;
    pthread_mutex_init(&run->lock, NULL);
    pthread_cond_init(&run->done, NULL);
    task->user_data = run;
    run->end = task->host->timer(task->instance,
                                 (nomad_duration){ remaining > 0 ? remaining : 0 },
                                 run_finish, run);
    if (config->plugin_exit_after.ns >
        ran) /* only once: the next plugin process recovers the task and continues */
        run->exit = task->host->timer(
            task->instance, (nomad_duration){ config->plugin_exit_after.ns - ran },
            exit_plugin, run);
}

/* Parses a port map such as "http:8080". */
static void config_get_network(const struct mock_config *config,
                               struct nomad_network *network)
{
    static thread_local char label[64];
    static thread_local const char *key, *value;
    const char *colon = strchr(config->driver_port_map, ':');

    network->ip = config->driver_ip;
    network->auto_advertise = config->driver_advertise;
    if (!colon || (size_t)(colon - config->driver_port_map) >= sizeof label)
        return;
    memcpy(label, config->driver_port_map, (size_t)(colon - config->driver_port_map));
    label[colon - config->driver_port_map] = '\0';
    key = label;
    value = colon + 1;
    network->ports = (nomad_map){ 1, &key, &value };
}

static int files_create(struct nomad_task *task)
{
    const struct mock_config *config = task->config;

    for (uint32_t i = 0; i < config->file.n; i++) {
        const struct mock_file *file = config->file.v[i];
        size_t n = strlen(file->text);
        char path[4096];
        int fd;

        if (strchr(file->name, '/'))
            return nomad_fail(task, -EINVAL,
                              "file \"%s\": the name must not contain a "
                              "slash",
                              file->name);
        snprintf(path, sizeof path, "%s/%s", task->local_dir, file->name);
        fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW | O_CLOEXEC,
                  (mode_t)file->mode);
        if (fd < 0 || write(fd, file->text, n) != (ssize_t)n) {
            int code = errno ? -errno : -EIO;
            if (fd >= 0)
                close(fd);
            return nomad_fail(task, code, "file \"%s\": %s", file->name, strerror(-code));
        }
        close(fd);
    }
    return 0;
}

static int mock_start(struct nomad_task *task, struct nomad_network *ret_network)
{
    const struct mock_config *config = task->config;
    int64_t until = now_ns() + config->start_block_for.ns;

    while (now_ns() < until && !task->host->driver->unwanted(task))
        sleep_ns(5000000);
    if (config->start_error[0])
        return nomad_fail(task, config->start_error_recoverable ? -EAGAIN : -EIO, "%s",
                          config->start_error);
    if (now_ns() < until)
        return nomad_fail(task, -ECANCELED, "the task was stopped while it started");
    if (files_create(task) < 0)
        return -EIO;
    ((struct mock_state *)task->state)->started_ns = now_ns();
    config_get_network(config, ret_network);
    run_start(task);
    if (config->echo.json)
        task->host->driver->output(task, NOMAD_STDOUT, config->echo.json,
                                   strlen(config->echo.json));
    if (config->stdout_string[0])
        run_print_output(task->user_data, NOMAD_STDOUT);
    if (config->stderr_string[0])
        run_print_output(task->user_data, NOMAD_STDERR);
    return 0;
}

static int mock_recover(struct nomad_task *task)
{
    if (!((struct mock_state *)task->state)->started_ns)
        return nomad_fail(task, -ENOENT, "the task was not started");
    run_start(task);
    return 0;
}

static int mock_stop(struct nomad_task *task, nomad_duration timeout, const char *signal)
{
    const struct mock_config *config = task->config;
    struct mock_run *run = task->user_data;
    struct timespec until;
    int64_t at = now_ns() + timeout.ns;

    (void)signal;
    run->kill = task->host->timer(task->instance, config->kill_after, run_finish, run);
    until = (struct timespec){ at / 1000000000, at % 1000000000 };
    pthread_mutex_lock(&run->lock);
    while (!run->finished &&
           pthread_cond_timedwait(&run->done, &run->lock, &until) != ETIMEDOUT)
        ;
    pthread_mutex_unlock(&run->lock);
    run_finish(run);
    return 0;
}

static int mock_signal(struct nomad_task *task, const char *signal)
{
    const struct mock_config *config = task->config;

    if (config->signal_error[0])
        return nomad_fail(task, -EIO, "%s", config->signal_error);
    nomad_info(task, "signal %s", signal);
    return 0;
}

static int mock_exec(struct nomad_task *task, struct nomad_exec_io *io)
{
    const struct mock_command *command = task_get_config(task)->exec_command;
    char buf[4096];
    int64_t n;

    if (!command)
        return nomad_fail(task, -EINVAL, "the task has no exec_command");
    if (command->stdout_string[0])
        io->write(io->ref, NOMAD_STDOUT, command->stdout_string,
                  strlen(command->stdout_string));
    if (command->stderr_string[0] && !io->tty)
        io->write(io->ref, NOMAD_STDERR, command->stderr_string,
                  strlen(command->stderr_string));
    if (command->run_for.ns > 0)
        sleep_ns(command->run_for.ns);
    else /* echo the input, to test streams */
        while ((n = io->read(io->ref, buf, sizeof buf)) > 0)
            io->write(io->ref, NOMAD_STDOUT, buf, (size_t)n);
    io->exit->code = command->exit_code;
    io->exit->signal = command->exit_signal;
    if (command->exit_err_msg[0])
        return nomad_fail(task, -EIO, "%s", command->exit_err_msg);
    return 0;
}

static int mock_stats(struct nomad_task *task, struct nomad_stats *ret)
{
    (void)task;
    ret->at_ns = now_ns();
    ret->measured = 1u << NOMAD_M_CPU | 1u << NOMAD_M_RSS;
    return 0;
}

static void mock_destroy(struct nomad_task *task)
{
    struct mock_run *run = task->user_data;

    if (!run)
        return;
    for (int i = 0; i < 2; i++)
        run->left[i] = 0;
    task->host->timer_stop(task->instance, run->end);
    task->host->timer_stop(task->instance, run->kill);
    task->host->timer_stop(task->instance, run->exit);
    for (int i = 0; i < 2; i++) {
        task->host->timer_stop(task->instance, run->print[i]);
        /* a running callback may have started the timer again */
        task->host->timer_stop(task->instance, run->print[i]);
    }
    pthread_mutex_destroy(&run->lock);
    pthread_cond_destroy(&run->done);
    free(run);
}

static const struct nomad_driver driver = {
    .size = sizeof driver,
    .flags = NOMAD_CAN_SIGNAL | NOMAD_CAN_EXEC | NOMAD_OWN_NETWORK,
    .isolation = NOMAD_FS_NONE,
    .task_config = &config_schema,
    .task_state = &state_schema,
    .fingerprint = mock_fingerprint,
    .start = mock_start,
    .recover = mock_recover,
    .stop = mock_stop,
    .signal = mock_signal,
    .exec = mock_exec,
    .stats = mock_stats,
    .destroy = mock_destroy,
    .forget = mock_destroy,
};

NOMAD_FACT("idle", "stop");
NOMAD_PLUGIN(DRIVER, "mock_driver", "1.0.0", &driver, .config = &settings_schema,
             .init = mock_init);
