/* SPDX-License-Identifier: Apache-2.0 */
/* Implements nomad-launcher --exec-container ID terminal|pipes PROGRAM..., which runs a
 * command in the container of a task.
 *
 * For this request, an engine reads files of the container outside of the container's
 * limits. This process therefore calls the OCI runtime itself, which reads them only
 * inside. The command gets the user, the variables and the confinement of the container's
 * first process; the caller chooses none of them.
 *
 * A task can block each call on its pipes (base/relay.h). Only threads of this process
 * use them, and the driver gets private pipes. Such a thread can delay the exit.
 *
 * Descriptor 3 is a packet socket. The connector sends these messages, and ends when the
 * driver closes the socket. It then kills the command:
 *
 *   "started"        with the terminal, or with the pipes for input, output and errors
 *   "exited <code>"  follows "started"; the code is 128 + N after the signal N
 *   "failed <text>"  the runtime could not start the command
 *   "refused <text>" the connector could not call the runtime */
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/descriptors.h"
#include "base/relay.h"
#include "launcher/connector/supervisor.h"
#include "launcher/serve.h"
#include "model/model.h"

/* The runtime is outside of the container's limits, and a task can make it wait. */
#define RUNTIME_TIMEOUT_NS (20 * NM_SECOND)
#define KILL_WAIT_NS (2 * NM_SECOND)
#define STREAM_COUNT 3
#define MESSAGE_MAX 1024

/* The files that the connector shares with the runtime, in a folder of its own. */
enum { FILE_PROCESS, FILE_PID, FILE_LOG, FILE_CONSOLE, FILE_COUNT };
static const char *const file_names[FILE_COUNT] = { "process", "pid", "log", "console" };

struct container_command {
    const struct launcher_state *launcher;
    struct nm_error *error;
    const char *container;
    char **words;
    bool has_terminal;
    const char *paths[FILE_COUNT];
    int console; /* listens for the terminal */
    int exits;   /* signalfd for SIGCHLD */
    /* The ends of each standard stream, from the command to the driver. */
    int inner[STREAM_COUNT], relayed[STREAM_COUNT], outer[STREAM_COUNT];
    pid_t pid; /* of the command, or 0 */
};

static void command_send(const struct container_command *command, const char *word,
                         const char *text, size_t fd_count)
{
    char message[MESSAGE_MAX];
    struct iovec part = { .iov_base = message };

    snprintf(message, sizeof message, "%s %s", word, text);
    part.iov_len = strlen(message);
    (void)nm_descriptors_send(command->launcher->fd, &part, 1, command->outer, fd_count);
}

/* ---- the description of the process ------------------------------------------------ */
/* The parser has rounded numbers above INT64_MAX, which all mean no limit. */
static unsigned long long limit_get(const struct nm_value *limit, const char *key)
{
    const struct nm_value *value = nm_value_get(limit, key);

    if (value && value->type == NM_FLOAT)
        return UINT64_MAX;
    return (unsigned long long)nm_value_get_int(limit, key, 0);
}

static void limits_write_json(const struct nm_value *limits, struct nm_buf *out)
{
    nm_buf_printf(out, "\"rlimits\":[");
    for (size_t i = 0; limits && limits->type == NM_LIST && i < limits->n; i++) {
        nm_buf_printf(out, "%s{\"hard\":%llu,\"soft\":%llu,\"type\":", i ? "," : "",
                      limit_get(limits->v[i], "hard"), limit_get(limits->v[i], "soft"));
        nm_value_to_json(nm_value_get(limits->v[i], "type"), out);
        nm_buf_printf(out, "}");
    }
    nm_buf_printf(out, "]");
}

static void process_set_terminal_type(struct nm_arena *arena, struct nm_value *process)
{
    struct nm_value *variables = nm_value_get(process, "env");

    if (!variables || variables->type != NM_LIST)
        return;
    for (size_t i = 0; i < variables->n; i++)
        if (variables->v[i]->type == NM_STRING &&
            nm_has_prefix(variables->v[i]->s, "TERM="))
            return;
    nm_value_add(arena, variables, nm_value_str(arena, "TERM=xterm"));
}

/* Changes the member "process" of config.json into the description of the command. */
static void process_write_json(const struct container_command *command,
                               struct nm_arena *arena, struct nm_value *process,
                               struct nm_buf *out)
{
    struct nm_value *words = nm_value_list(arena);

    for (char **word = command->words; *word; word++)
        nm_value_add(arena, words, nm_value_str(arena, *word));
    nm_value_put(arena, process, "args", words);
    nm_value_put(arena, process, "terminal", nm_value_bool(arena, command->has_terminal));
    if (command->has_terminal)
        process_set_terminal_type(arena, process);
    nm_buf_printf(out, "{");
    for (size_t i = 0; i < process->n; i++) {
        if (nm_streq(process->k[i], "rlimits"))
            continue;
        nm_value_to_json(nm_value_str(arena, process->k[i]), out);
        nm_buf_printf(out, ":");
        nm_value_to_json(process->v[i], out);
        nm_buf_printf(out, ",");
    }
    limits_write_json(nm_value_get(process, "rlimits"), out);
    nm_buf_printf(out, "}");
}

/* ---- the runtime ------------------------------------------------------------------- */
/* Returns 1 after entering a namespace of the supervisor, 0 if it is the present one, or
 * -errno. */
static int namespace_enter(const struct container_supervisor *supervisor,
                           const char *name)
{
    _cleanup_close_ int theirs = openat(supervisor->process, name, O_RDONLY | O_CLOEXEC);
    struct stat present, wanted;

    if (fstat(theirs, &wanted) < 0 ||
        stat(nm_arena_printf(supervisor->arena, "/proc/self/%s", name), &present) < 0)
        return -errno;
    if (present.st_ino == wanted.st_ino)
        return 0;
    return setns(theirs, 0) == 0 ? 1 : -errno;
}

/* Takes the supervisor's view of files and process IDs, which the state of the runtime
 * uses. Also replaces the settings that the command would inherit from the agent. */
static int supervisor_enter(const struct container_supervisor *supervisor)
{
    char *variables = NM_GET_N(supervisor->arena, PROC_FILE_MAX, char);
    ssize_t size = file_read(supervisor->process, "environ", variables, PROC_FILE_MAX);
    int needs_child, code;
    struct rlimit limit;
    pid_t child;

    for (int i = 0; i < RLIM_NLIMITS; i++)
        if (prlimit(supervisor->pid, i, NULL, &limit) == 0)
            (void)setrlimit(i, &limit);
    (void)file_write(AT_FDCWD, "/proc/self/oom_score_adj", "0");
    clearenv();
    for (char *at = variables; at - variables < size; at += strlen(at) + 1)
        if (nm_has_prefix(at, "PATH="))
            setenv("PATH", strchr(at, '=') + 1, true);
        else if (nm_has_prefix(at, "XDG_RUNTIME_DIR="))
            setenv("XDG_RUNTIME_DIR", strchr(at, '=') + 1, true);
    needs_child = namespace_enter(supervisor, "ns/pid");
    code = needs_child < 0 ? needs_child : namespace_enter(supervisor, "ns/mnt");
    if (code < 0)
        return code;
    child = needs_child ? fork() : 0;
    if (child > 0)
        _exit(waitpid(child, NULL, 0) < 0);
    return child < 0 || prctl(PR_SET_CHILD_SUBREAPER, 1) < 0 ? -errno : 0;
}

[[noreturn]] static void runtime_exec(const struct container_command *command,
                                      const char **argv)
{
    sigset_t none;

    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
    for (int i = 0; i < STREAM_COUNT; i++)
        if (dup2(command->inner[i], i) < 0)
            _exit(127);
    execvp(argv[0], (char *const *)(uintptr_t)argv);
    _exit(127);
}

static pid_t runtime_start(const struct container_command *command,
                           const struct container_supervisor *supervisor)
{
    const char *const fixed[] = { "--log",        command->paths[FILE_LOG],
                                  "--log-format", "json",
                                  "exec",         "--detach",
                                  "--process",    command->paths[FILE_PROCESS],
                                  "--pid-file",   command->paths[FILE_PID] };
    const char *argv[RUNTIME_WORDS_MAX + NM_COUNT(fixed) + 4] = { 0 };
    size_t count = 0;
    pid_t pid;

    for (; supervisor->runtime[count]; count++)
        argv[count] = supervisor->runtime[count];
    for (size_t i = 0; i < NM_COUNT(fixed); i++)
        argv[count++] = fixed[i];
    if (command->has_terminal) {
        argv[count++] = "--console-socket";
        argv[count++] = command->paths[FILE_CONSOLE];
    }
    argv[count] = command->container;
    pid = fork();
    if (pid == 0)
        runtime_exec(command, argv);
    return pid;
}

/* Reports the last message in the log of the runtime. */
static void runtime_report_failure(const struct container_command *command,
                                   struct nm_arena *arena)
{
    char log[16384];
    ssize_t size = file_read(AT_FDCWD, command->paths[FILE_LOG], log, sizeof log);
    const char *text = "the OCI runtime has failed without a message";
    const char *line = size > 1 ? memrchr(log, '\n', (size_t)size - 1) : NULL;
    struct nm_value *entry;

    line = line ? line + 1 : log;
    if (size > 0 && nm_value_from_json(arena, line, strlen(line), &entry, NM_UNREAD) == 0)
        text = nm_value_get_str(entry, "msg", text);
    command_send(command, "failed", text, 0);
}

/* ---- child processes --------------------------------------------------------------- */
/* Returns the wait status of a child, -ETIMEDOUT at the monotonic `deadline_ns` (0:
 * none), or -ECANCELED when `connection` (-1: none) is closed. With `pid` -1, waits for
 * any child. */
static int child_wait(const struct container_command *command, pid_t pid,
                      int64_t deadline_ns, int connection)
{
    struct pollfd events[] = { { command->exits, POLLIN, 0 }, { connection, POLLIN, 0 } };
    struct signalfd_siginfo unused;
    pid_t found;
    int status;

    while ((found = waitpid(pid, &status, WNOHANG)) == 0) {
        int64_t left_ms = (deadline_ns - nm_mono_ns()) / NM_MILLISECOND;

        if (events[1].revents)
            return -ECANCELED;
        if (deadline_ns && left_ms <= 0)
            return -ETIMEDOUT;
        if (poll(events, 2, deadline_ns ? (int)left_ms : -1) > 0 && events[0].revents)
            (void)!read(command->exits, &unused, sizeof unused);
    }
    return found < 0 ? -errno : status;
}

/* Kills all children and their process groups. The orphans of the runtime become children
 * of this process, so one exit can add further ones. */
static void children_kill(const struct container_command *command)
{
    int64_t deadline_ns = nm_mono_ns() + KILL_WAIT_NS;

    do {
        char list[1024] = "", *next = list;

        (void)file_read(AT_FDCWD, "/proc/thread-self/children", list, sizeof list);
        for (pid_t pid; (pid = (pid_t)strtol(next, &next, 10)) > 1;) {
            (void)kill(-pid, SIGKILL);
            (void)kill(pid, SIGKILL);
        }
    } while (child_wait(command, -1, deadline_ns, -1) >= 0);
}

/* ---- the command ------------------------------------------------------------------- */
static int command_open_streams(struct container_command *command)
{
    struct sockaddr_un address = { .sun_family = AF_UNIX };

    for (int i = 0; i < STREAM_COUNT; i++) {
        int ends[2];

        if (pipe2(ends, O_CLOEXEC) < 0)
            return -errno;
        command->inner[i] = ends[i != STDIN_FILENO];
        command->relayed[i] = ends[i == STDIN_FILENO];
    }
    if (!command->has_terminal)
        return 0;
    snprintf(address.sun_path, sizeof address.sun_path, "%s",
             command->paths[FILE_CONSOLE]);
    command->console = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (bind(command->console, (struct sockaddr *)&address, sizeof address) < 0 ||
        listen(command->console, 1) < 0)
        return -errno;
    return 0;
}

/* The runtime has sent the terminal before its own exit. */
static int command_receive_terminal(struct container_command *command)
{
    _cleanup_close_ int connection =
        accept4(command->console, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
    char unused;

    (void)frame_receive(connection, &unused, 1, &command->outer[0]);
    return isatty(command->outer[0]) ? 0 : -ENOTTY;
}

/* A relay cannot do this: it would set O_NONBLOCK, also for the command. */
static void *streams_close(void *arg)
{
    const int *fds = arg;

    for (int i = 0; i < STREAM_COUNT; i++)
        close(fds[i]);
    return NULL;
}

/* Call it after the exit of the runtime, whose close() would otherwise be the last. */
static int command_start_relays(struct container_command *command)
{
    pthread_t thread;
    int code = 0;

    for (int i = 0; code == 0 && i < STREAM_COUNT; i++) {
        bool is_input = i == STDIN_FILENO;
        int ends[2];

        if (pipe2(ends, O_CLOEXEC) < 0)
            return -errno;
        command->outer[i] = ends[is_input];
        code =
            nm_relay_start(command->relayed[i], ends[!is_input],
                           is_input ? NM_RELAY_TO_TASK : NM_RELAY_FROM_TASK, NULL, NULL);
    }
    if (code == 0)
        code = -pthread_create(&thread, NULL, streams_close, command->inner);
    return code;
}

static int command_write_process(const struct container_command *command,
                                 struct nm_arena *arena, struct nm_value *process)
{
    FILE *file = fopen(command->paths[FILE_PROCESS], "wxe");
    struct nm_buf text = { 0 };
    bool is_written;

    if (!file)
        return -errno;
    process_write_json(command, arena, process, &text);
    is_written = fwrite(text.p, 1, text.n, file) == text.n;
    nm_buf_done(&text);
    return fclose(file) == 0 && is_written ? 0 : -errno;
}

/* Sends "started" and sets command->pid, or sends "failed". Otherwise returns -errno. */
static int command_start(struct container_command *command,
                         const struct container_supervisor *supervisor,
                         struct nm_value *process)
{
    int code = command_write_process(command, supervisor->arena, process);
    char text[32];
    pid_t runtime;

    if (code < 0 || (code = command_open_streams(command)) < 0)
        return code;
    runtime = runtime_start(command, supervisor);
    if (runtime < 0)
        return -errno;
    code = child_wait(command, runtime, nm_mono_ns() + RUNTIME_TIMEOUT_NS,
                      command->launcher->fd);
    if (code != 0) {
        if (code < 0)
            (void)kill(runtime, SIGKILL);
        if (code == -ETIMEDOUT)
            command_send(command, "failed",
                         "the OCI runtime did not start the command in time; check that "
                         "/etc/passwd and /etc/group of the container are regular files",
                         0);
        else
            runtime_report_failure(command, supervisor->arena);
        return 0;
    }
    if (file_read(AT_FDCWD, command->paths[FILE_PID], text, sizeof text) <= 0)
        return -EPROTO;
    code = command->has_terminal ? command_receive_terminal(command)
                                 : command_start_relays(command);
    if (code < 0)
        return code;
    command->pid = (pid_t)atoi(text);
    command_send(command, "started", "", command->has_terminal ? 1 : STREAM_COUNT);
    return 0;
}

static int command_start_in_folder(struct container_command *command,
                                   const struct container_supervisor *supervisor,
                                   struct nm_value *process)
{
    char folder[] = "/run/nomad-command-XXXXXX";
    int code = supervisor_enter(supervisor);

    if (code < 0 || !mkdtemp(folder))
        return code < 0 ? code : -errno;
    for (int i = 0; i < FILE_COUNT; i++)
        command->paths[i] =
            nm_arena_printf(supervisor->arena, "%s/%s", folder, file_names[i]);
    code = command_start(command, supervisor, process);
    for (int i = 0; i < FILE_COUNT; i++)
        (void)unlink(command->paths[i]);
    (void)rmdir(folder);
    return code;
}

static int supervisor_start_command(const struct container_supervisor *supervisor,
                                    void *arg)
{
    struct container_command *command = arg;
    struct nm_value *config, *process;
    int code;

    if (!nm_streq(supervisor->container, command->container))
        return -ESRCH;
    code =
        supervisor_parse_config(supervisor, command->launcher, &config, command->error);
    if (code < 0)
        return code;
    process = nm_value_get(config, "process");
    if (!process || process->type != NM_MAP)
        return -ESRCH;
    if (!supervisor->runtime[0])
        return nm_fail(command->error, -ENOTSUP, "the container has no OCI runtime");
    code = command_start_in_folder(command, supervisor, process);
    if (code < 0)
        return nm_fail(command->error, -EIO, "cannot call the OCI runtime: %s",
                       nm_code_text(code));
    return 0;
}

static void command_wait_exit(struct container_command *command)
{
    int status;
    char text[16];

    for (int i = 0; i < STREAM_COUNT; i++)
        nm_closep(&command->outer[i]);
    status = child_wait(command, command->pid, 0, command->launcher->fd);
    if (status == -ECANCELED && kill(-command->pid, SIGKILL) < 0)
        (void)kill(command->pid, SIGKILL);
    if (status < 0)
        return;
    snprintf(text, sizeof text, "%d",
             WIFSIGNALED(status) ? 128 + WTERMSIG(status) : WEXITSTATUS(status));
    command_send(command, "exited", text, 0);
    /* The relays can still have output. */
    (void)poll(&(struct pollfd){ command->launcher->fd, POLLIN, 0 }, 1, -1);
}

int connector_exec_container(const struct launcher_state *launcher, char **arguments,
                             struct nm_error *reterr)
{
    static struct container_command command; /* Threads can outlive this function. */
    const struct container_command initial = { .launcher = launcher,
                                               .error = reterr,
                                               .container = arguments[0],
                                               .has_terminal =
                                                   nm_streq(arguments[1], "terminal"),
                                               .words = arguments + 2,
                                               .outer = { -1, -1, -1 } };
    sigset_t signals;
    int code;

    command = initial;
    sigemptyset(&signals);
    sigaddset(&signals, SIGCHLD);
    child_reset_process(launcher);
    sigprocmask(SIG_BLOCK, &signals, NULL);
    command.exits = signalfd(-1, &signals, SFD_CLOEXEC | SFD_NONBLOCK);
    if (command.exits < 0 || fcntl(launcher->fd, F_SETFD, FD_CLOEXEC) < 0)
        return nm_fail(reterr, -errno, "cannot prepare a command: %s",
                       nm_code_text(-errno));
    /* A hard link could give a set-user-ID program the name of a supervisor. */
    code = hard_links_check_protected(launcher, reterr);
    if (code == 0)
        code = supervisors_visit(supervisor_start_command, &command);
    if (code == -ESRCH)
        nm_fail(reterr, code, "no supervisor of root runs such a container of a task");
    if (code < 0)
        command_send(&command, "refused", reterr->what, 0);
    else if (command.pid > 1)
        command_wait_exit(&command);
    children_kill(&command);
    return 0;
}
