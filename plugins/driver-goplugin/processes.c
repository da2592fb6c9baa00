/* SPDX-License-Identifier: Apache-2.0 */
/* Kills the processes of a task that its driver has lost.
 *
 * The protocol reports no process IDs, and one program starts all tasks, so a task has no
 * control group. A process belongs to a task if it has the task's RUN_VARIABLE, if its
 * stdout or stderr is a pipe of the task, or if its parent belongs to the task. The
 * search has only the rights of the driver, and a task can hide from it.
 *
 * A daemon that runs several tasks can have inherited the marks of the first one. The
 * search therefore spares the processes of other tasks, and their ancestors. */
#include <dirent.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <sys/stat.h>
#include <sys/syscall.h>

#include "common/task/proc_stat.h"
#include "goplugin.h"

#define EXIT_WAIT_MS 10000
/* Processes that the search cannot suspend could add children forever. */
#define PASSES_MAX 100
/* Any process can declare terabytes of its addresses as its environment (PR_SET_MM_MAP),
 * and the search reads the environment of each process several times. */
#define ENVIRONMENT_BYTES_MAX (256u << 10)

enum process_mark { MARK_NONE, MARK_THIS_TASK, MARK_OTHER_TASK };

struct process_list {
    struct goplugin_process *items;
    size_t count;
};

struct task_pipe {
    struct statx file;
    enum process_mark mark;
};

struct process_search {
    const char *task_id;
    DIR *folder;
    struct task_pipe *pipes;
    size_t pipe_count;
    struct process_list found, spared;
};

struct goplugin_process process_read(int pid)
{
    struct proc_stat status;

    if (proc_read_stat(pid, &status) < 0 || status.state == 'Z')
        return (struct goplugin_process){ .pid = pid };
    return (struct goplugin_process){ .pid = pid,
                                      .parent = (int)status.parent,
                                      .started = (unsigned long long)status.started,
                                      .lacks_main_thread = status.lacks_main_thread };
}

/* Returns the ID of a thread under which /proc shows the variables and the files. */
static int process_find_thread(int pid)
{
    int thread = pid;
    char path[32];
    DIR *folder;

    snprintf(path, sizeof path, "/proc/%d/task", pid);
    if (!process_read(pid).lacks_main_thread || !(folder = opendir(path)))
        return pid;
    for (const struct dirent *entry; thread == pid && (entry = readdir(folder));)
        if (*entry->d_name != '.')
            thread = atoi(entry->d_name);
    closedir(folder);
    return thread;
}

/* `prefix` is the name of the variable with "=". */
static enum process_mark process_read_mark(int pid, const char *prefix, const char *id)
{
    char path[32], pattern[64] = "", *text = malloc(1 + ENVIRONMENT_BYTES_MAX);
    size_t length = 1 + (size_t)snprintf(pattern + 1, sizeof pattern - 1, "%s", prefix);
    enum process_mark mark = MARK_NONE;
    const char *end, *entry;
    ssize_t size;
    int fd;

    if (!text)
        abort();
    snprintf(path, sizeof path, "/proc/%d/environ", pid);
    fd = open(path, O_RDONLY | O_CLOEXEC);
    size = fd < 0 ? -1 : read(fd, text + 1, ENVIRONMENT_BYTES_MAX);
    if (fd >= 0)
        close(fd);
    /* Each complete entry then stands between two null characters. */
    text[0] = '\0';
    end = size > 0 ? memrchr(text, '\0', 1 + (size_t)size) : text;
    entry = memmem(text, (size_t)(end - text), pattern, length);
    if (entry)
        mark = strcmp(entry + length, id) ? MARK_OTHER_TASK : MARK_THIS_TASK;
    free(text);
    return mark;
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

/* Returns false if the file is not a pipe. Does not wait for a file server. */
static bool pipe_identify(const char *path, struct statx *ret)
{
    return statx(AT_FDCWD, path, AT_STATX_DONT_SYNC, STATX_TYPE | STATX_INO, ret) == 0 &&
           S_ISFIFO(ret->stx_mode);
}

static bool process_identify_pipe(int pid, int fd, struct statx *ret)
{
    char path[48];

    snprintf(path, sizeof path, "/proc/%d/fd/%d", pid, fd);
    return pipe_identify(path, ret);
}

static bool list_has_process(const struct process_list *list, int pid)
{
    for (size_t i = 0; i < list->count; i++)
        if (list->items[i].pid == pid)
            return process_read(pid).started == list->items[i].started;
    return false;
}

static void list_add_process(struct process_list *list, struct goplugin_process process)
{
    list->items = reallocarray(list->items, list->count + 1, sizeof process);
    if (!list->items)
        abort();
    list->items[list->count++] = process;
}

static void search_add_pipe(struct process_search *search, struct task_pipe pipe)
{
    search->pipes = reallocarray(search->pipes, search->pipe_count + 1, sizeof pipe);
    if (!search->pipes)
        abort();
    search->pipes[search->pipe_count++] = pipe;
}

static void search_add_own_pipes(struct process_search *search,
                                 const struct nomad_task *task)
{
    const struct goplugin_state *state = task->state;
    struct task_pipe pipe = { .mark = MARK_THIS_TASK };

    for (int fd = 1; fd <= 2; fd++) {
        char *path = output_path(task, fd);

        if (pipe_identify(path, &pipe.file))
            search_add_pipe(search, pipe);
        free(path);
    }
    /* The paths can contain the carrier's ID, which another process may have by now. */
    if (process_read_mark((int)state->carrier.pid, CARRIER_VARIABLE "=", task->id) !=
        MARK_THIS_TASK)
        search->pipe_count = 0;
}

/* Adds the pipes of another task's carrier, which can also copy from stdin (output.c). */
static void search_add_other_pipes(struct process_search *search, int pid)
{
    struct task_pipe pipe = { 0 };

    pipe.mark = process_read_mark(pid, CARRIER_VARIABLE "=", search->task_id);
    for (int fd = 0; pipe.mark == MARK_OTHER_TASK && fd <= 2; fd++)
        if (process_identify_pipe(pid, fd, &pipe.file))
            search_add_pipe(search, pipe);
}

/* Returns the first mark of a process: its variable, its stdout or its stderr. */
static enum process_mark search_get_mark(const struct process_search *search, int pid)
{
    const int thread = process_find_thread(pid);
    enum process_mark mark = process_read_mark(thread, RUN_VARIABLE "=", search->task_id);
    struct statx file;

    for (int fd = 1; mark == MARK_NONE && fd <= 2; fd++) {
        if (!process_identify_pipe(thread, fd, &file))
            continue;
        for (size_t i = 0; mark == MARK_NONE && i < search->pipe_count; i++)
            if (file.stx_ino == search->pipes[i].file.stx_ino &&
                file.stx_dev_major == search->pipes[i].file.stx_dev_major &&
                file.stx_dev_minor == search->pipes[i].file.stx_dev_minor)
                mark = search->pipes[i].mark;
    }
    return mark;
}

static void search_spare_with_ancestors(struct process_search *search, int pid)
{
    while (pid && !list_has_process(&search->spared, pid)) {
        struct goplugin_process process = process_read(pid);

        list_add_process(&search->spared, process);
        pid = process.parent;
    }
}

static void search_spare_other_task(struct process_search *search, int pid)
{
    if (search_get_mark(search, pid) == MARK_OTHER_TASK)
        search_spare_with_ancestors(search, pid);
}

/* Adds a process if it belongs to the task, and suspends it, so that it starts no further
 * children and stays the parent of the others. */
static void search_add_process(struct process_search *search, int pid)
{
    struct goplugin_process process = process_read(pid);

    if (!process.started || list_has_process(&search->found, pid))
        return;
    if (!list_has_process(&search->found, process.parent) &&
        search_get_mark(search, pid) != MARK_THIS_TASK)
        return;
    if (pid == peer.pid || list_has_process(&search->spared, pid) ||
        process_read_mark(pid, CARRIER_VARIABLE "=", search->task_id) == MARK_THIS_TASK)
        return;
    list_add_process(&search->found, process);
    process_signal(&process, SIGSTOP, 0);
}

/* Calls `visit` for each process of the machine. Returns true if `found` has grown. */
static bool search_run_pass(struct process_search *search,
                            void (*visit)(struct process_search *search, int pid))
{
    size_t count = search->found.count;

    rewinddir(search->folder);
    for (const struct dirent *entry; (entry = readdir(search->folder));)
        visit(search, atoi(entry->d_name));
    return search->found.count > count;
}

void processes_kill(const struct nomad_task *task)
{
    struct process_search search = { .task_id = task->id, .folder = opendir("/proc") };

    if (!search.folder) {
        nomad_warn(task->instance, "cannot search for the processes of a task: %m");
        return;
    }
    search_add_own_pipes(&search, task);
    search_run_pass(&search, search_add_other_pipes);
    search_run_pass(&search, search_spare_other_task);
    /* A task can have started the agent. */
    search_spare_with_ancestors(&search, getpid());
    for (int pass = 0; pass < PASSES_MAX; pass++)
        if (!search_run_pass(&search, search_add_process))
            break;
    closedir(search.folder);
    /* Children come first: the exit of a parent can resume its process group. */
    for (size_t i = search.found.count; i > 0; i--)
        process_signal(&search.found.items[i - 1], SIGKILL, 0);
    /* A successor needs the ports. A process that hangs in the kernel does no work. */
    for (size_t i = 0; i < search.found.count; i++)
        if (process_signal(&search.found.items[i], 0, EXIT_WAIT_MS))
            break;
    free(search.found.items);
    free(search.spared.items);
    free(search.pipes);
}
