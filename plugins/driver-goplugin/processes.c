/* SPDX-License-Identifier: Apache-2.0 */
/* Kills the processes of a task that its driver has lost.
 *
 * The protocol reports no process IDs, and one program starts all tasks, so a task has no
 * control group. A process belongs to a task if it has the task's RUN_VARIABLE, if its
 * stdout or stderr is a pipe of the task, or if its parent belongs to the task. The
 * search has only the rights of the driver, and a task can hide from it. */
#include <dirent.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <sys/stat.h>
#include <sys/syscall.h>

#include "goplugin.h"

#define EXIT_WAIT_MS 10000
/* Processes that the search cannot suspend could add children forever. */
#define PASSES_MAX 100

struct process_search {
    const struct nomad_task *task;
    struct statx pipes[2];
    size_t pipe_count;
    struct goplugin_process *found;
    size_t found_count;
};

struct goplugin_process process_read(int pid)
{
    struct goplugin_process process = { .pid = pid };
    char path[32], text[1024] = "", *p;
    FILE *file;

    snprintf(path, sizeof path, "/proc/%d/stat", pid);
    file = fopen(path, "re");
    if (file && fread(text, 1, sizeof text - 1, file) && (p = strrchr(text, ')')) &&
        p[1] && p[2] != 'Z' &&
        sscanf(p + 2,
               "%*c %d %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s "
               "%*s %*s %llu",
               &process.parent, &process.started) != 2)
        process.started = 0;
    if (file)
        fclose(file);
    return process;
}

/* `prefix` is the name of the variable with "=". */
static bool process_has_variable(int pid, const char *prefix, const char *value)
{
    char path[32], *entry = NULL;
    size_t size = 0, length = strlen(prefix);
    bool is_found = false;
    FILE *file;

    snprintf(path, sizeof path, "/proc/%d/environ", pid);
    file = fopen(path, "re");
    if (!file)
        return false;
    while (!is_found && getdelim(&entry, &size, '\0', file) > 0)
        is_found = !strncmp(entry, prefix, length) && !strcmp(entry + length, value);
    free(entry);
    fclose(file);
    return is_found;
}

/* Sends a signal. Returns true if it was sent, and the process outlives `wait_ms`. */
static bool process_signal(const struct goplugin_process *process, int signum,
                           int wait_ms)
{
    struct pollfd exit = { (int)syscall(SYS_pidfd_open, process->pid, 0), POLLIN, 0 };
    bool is_running;

    if (exit.fd < 0)
        return false;
    is_running = process_read(process->pid).started == process->started &&
                 syscall(SYS_pidfd_send_signal, exit.fd, signum, NULL, 0) == 0 &&
                 poll(&exit, 1, wait_ms) == 0;
    close(exit.fd);
    return is_running;
}

/* Returns true for this worker and its ancestors. A task can have started the agent. */
static bool process_is_agent(int pid)
{
    int ancestor = getpid();

    while (ancestor && ancestor != pid)
        ancestor = process_read(ancestor).parent;
    return ancestor != 0;
}

/* Returns false if the file is not a pipe. Does not wait for a file server. */
static bool pipe_identify(const char *path, struct statx *ret)
{
    return statx(AT_FDCWD, path, AT_STATX_DONT_SYNC, STATX_TYPE | STATX_INO, ret) == 0 &&
           S_ISFIFO(ret->stx_mode);
}

static bool search_has_pipe(const struct process_search *search, int pid, int fd)
{
    struct statx file;
    char path[48];

    snprintf(path, sizeof path, "/proc/%d/fd/%d", pid, fd);
    if (!pipe_identify(path, &file))
        return false;
    for (size_t i = 0; i < search->pipe_count; i++)
        if (file.stx_ino == search->pipes[i].stx_ino &&
            file.stx_dev_major == search->pipes[i].stx_dev_major &&
            file.stx_dev_minor == search->pipes[i].stx_dev_minor)
            return true;
    return false;
}

static bool search_has_process(const struct process_search *search, int pid)
{
    for (size_t i = 0; i < search->found_count; i++)
        if (search->found[i].pid == pid)
            return process_read(pid).started == search->found[i].started;
    return false;
}

/* Adds a process if it belongs to the task, and suspends it, so that it starts no further
 * children and stays the parent of the others. Returns true if the process was added. */
static bool search_add_process(struct process_search *search, int pid)
{
    struct goplugin_process process = process_read(pid);
    const char *id = search->task->id;

    if (!process.started || search_has_process(search, pid))
        return false;
    if (!search_has_process(search, process.parent) && !search_has_pipe(search, pid, 1) &&
        !search_has_pipe(search, pid, 2) &&
        !process_has_variable(pid, RUN_VARIABLE "=", id))
        return false;
    if (pid == peer.pid || process_is_agent(pid) ||
        process_has_variable(pid, CARRIER_VARIABLE "=", id))
        return false;
    search->found = reallocarray(search->found, search->found_count + 1, sizeof process);
    if (!search->found)
        abort();
    search->found[search->found_count++] = process;
    process_signal(&process, SIGSTOP, 0);
    return true;
}

static void search_add_pipes(struct process_search *search)
{
    const struct goplugin_state *state = search->task->state;

    for (int fd = 1; fd <= 2; fd++) {
        char *path = output_path(search->task, fd);

        search->pipe_count += pipe_identify(path, &search->pipes[search->pipe_count]);
        free(path);
    }
    /* The paths can contain the carrier's ID, which another process may have by now. */
    if (!process_has_variable((int)state->carrier.pid, CARRIER_VARIABLE "=",
                              search->task->id))
        search->pipe_count = 0;
}

void processes_kill(const struct nomad_task *task)
{
    struct process_search search = { .task = task };
    DIR *folder = opendir("/proc");
    bool has_grown = true;

    if (!folder) {
        nomad_warn(task->instance, "cannot search for the processes of a task: %m");
        return;
    }
    search_add_pipes(&search);
    for (int pass = 0; has_grown && pass < PASSES_MAX; pass++) {
        has_grown = false;
        rewinddir(folder);
        for (const struct dirent *entry; (entry = readdir(folder));)
            has_grown |= search_add_process(&search, atoi(entry->d_name));
    }
    closedir(folder);
    /* Children come first: the exit of a parent can resume its process group. */
    for (size_t i = search.found_count; i > 0; i--)
        process_signal(&search.found[i - 1], SIGKILL, 0);
    /* A successor needs the ports. A process that hangs in the kernel does no work. */
    for (size_t i = 0; i < search.found_count; i++)
        if (process_signal(&search.found[i], 0, EXIT_WAIT_MS))
            break;
    free(search.found);
}
