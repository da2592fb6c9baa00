/* SPDX-License-Identifier: Apache-2.0 */
/* Any user can give a process of root the arguments of a supervisor, by starting a
 * set-user-ID program. The search therefore identifies a process by its executable file,
 * and reads the arguments only afterwards. */
#include "launcher/connector/supervisor.h"

#include <dirent.h>
#include <fcntl.h>
#include <linux/capability.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "launcher/serve.h"
#include "model/model.h"

#define SHIM_NAME "containerd-shim"
#define CONMON_NAME "conmon"

/* The content of /proc/PID/cmdline. */
struct command_line {
    char words[PROC_FILE_MAX];
    const char *end;
    bool is_shim; /* otherwise, the program is conmon */
};

int folder_open(int parent, const char *path)
{
    return openat(parent, path, O_PATH | O_DIRECTORY | O_CLOEXEC);
}

/* Returns true if a process has CAP_SYS_ADMIN. `pid` 0 is this process. */
static bool process_is_administrator(pid_t pid)
{
    struct __user_cap_header_struct header = { _LINUX_CAPABILITY_VERSION_3, pid };
    struct __user_cap_data_struct sets[2] = { 0 };

    return syscall(SYS_capget, &header, sets) == 0 &&
           sets[0].permitted & CAP_TO_MASK(CAP_SYS_ADMIN);
}

/* Returns false if another user can have chosen the arguments and the folder of a
 * process. Some set-user-ID programs also change their real user to root. */
static bool process_is_started_by_root(int process)
{
    struct stat program;
    char status[16384];

    return file_read(process, "status", status, sizeof status) > 0 &&
           strstr(status, "\nUid:\t0\t") && fstatat(process, "exe", &program, 0) == 0 &&
           !(program.st_mode & S_ISUID);
}

/* Returns false if a process has fewer privileges than this process. Without root, the
 * kernel opens only the folders of the user's own processes. */
static bool process_is_trusted(pid_t pid, int process)
{
    struct stat ours, theirs;

    if (geteuid() != 0)
        return true;
    if (!process_is_started_by_root(process))
        return false;
    if (!process_is_administrator(pid) && process_is_administrator(0))
        return false;
    /* `process` is used last, so that `pid` cannot have named a later process. */
    return stat("/proc/self/ns/user", &ours) == 0 &&
           fstatat(process, "ns/user", &theirs, 0) == 0 && ours.st_ino == theirs.st_ino;
}

static bool process_runs_program(int process, const char *name)
{
    char path[PATH_MAX];
    ssize_t size = readlinkat(process, "exe", path, sizeof path - 1);

    path[NM_MAX(size, 0)] = '\0';
    return nm_find_text(nm_s(strrchr(path, '/')), name);
}

/* Opens /proc/PID and reads the command line, if the process is a trusted supervisor.
 * Returns -ESRCH for any other process. */
static int process_open(pid_t pid, struct command_line *ret)
{
    char path[32];
    ssize_t size;
    int process;

    snprintf(path, sizeof path, "/proc/%d", (int)pid);
    process = folder_open(AT_FDCWD, path);
    ret->is_shim = process_runs_program(process, SHIM_NAME);
    /* Until the process is trusted, its user can replace the program. */
    if ((ret->is_shim || process_runs_program(process, CONMON_NAME)) &&
        process_is_trusted(pid, process) &&
        process_runs_program(process, ret->is_shim ? SHIM_NAME : CONMON_NAME) &&
        (size = file_read(process, "cmdline", ret->words, sizeof ret->words)) > 0) {
        ret->end = ret->words + size;
        return process;
    }
    nm_closep(&process);
    return -ESRCH;
}

/* Returns the word after the first `option` between `word` and `end`, or "". */
static const char *words_find_value(const char *word, const char *end, const char *option)
{
    size_t skip = strlen(option) + 1;

    for (; word + skip < end; word += strlen(word) + 1)
        if (nm_streq(word, option))
            return word + skip;
    return "";
}

static const char *line_get_value(const struct command_line *line, const char *option)
{
    return words_find_value(line->words, line->end, option);
}

int shim_open_process(pid_t pid, char ret_container[static CONTAINER_ID_LENGTH + 1])
{
    struct command_line line;
    int process = process_open(pid, &line);

    if (process >= 0 && line.is_shim) {
        snprintf(ret_container, CONTAINER_ID_LENGTH + 1, "%s",
                 line_get_value(&line, "-id"));
        return process;
    }
    nm_closep(&process);
    return -ESRCH;
}

static void shim_describe(const struct command_line *line,
                          struct container_supervisor *supervisor)
{
    char text[4096];
    ssize_t size = file_read(supervisor->process, "cwd/options.json", text, sizeof text);
    struct nm_value *options;

    supervisor->container = line_get_value(line, "-id");
    supervisor->config_path = "cwd/config.json";
    supervisor->pid_path = "cwd/init.pid";
    if (size < 0 || !strstr(line->words, "containerd-shim-runc") ||
        nm_value_from_json_text(supervisor->arena, text, (size_t)size, &options,
                                NM_UNREAD) < 0)
        return;
    supervisor->runtime[0] = nm_value_get_str(options, "binary_name", "runc");
    supervisor->runtime[1] = "--root";
    supervisor->runtime[2] =
        nm_arena_printf(supervisor->arena, "%s/%s",
                        nm_value_get_str(options, "root", "/run/containerd/runc"),
                        line_get_value(line, "-namespace"));
}

static void conmon_describe(const struct command_line *line,
                            struct container_supervisor *supervisor)
{
    /* The options for the log come later, and a job can choose some of their values. */
    const char *end = line_get_value(line, "-l"), *word = line->words;
    size_t count = 0;

    supervisor->container = line_get_value(line, "-c");
    supervisor->config_path = nm_arena_printf(supervisor->arena, "root/%s/config.json",
                                              line_get_value(line, "-b"));
    supervisor->pid_path =
        nm_arena_printf(supervisor->arena, "root/%s", line_get_value(line, "-p"));
    if (!*end)
        return;
    supervisor->runtime[count++] = line_get_value(line, "-r");
    while (count < RUNTIME_WORDS_MAX &&
           *(word = words_find_value(word, end, "--runtime-arg")))
        supervisor->runtime[count++] = word;
}

static int process_visit(pid_t pid,
                         int (*visit)(const struct container_supervisor *, void *),
                         void *arg)
{
    struct command_line line;
    _cleanup_close_ int process = process_open(pid, &line);
    struct container_supervisor supervisor = { .pid = pid, .process = process };
    int code = -ESRCH;

    if (process < 0)
        return -ESRCH;
    supervisor.arena = nm_arena_new();
    if (line.is_shim)
        shim_describe(&line, &supervisor);
    else
        conmon_describe(&line, &supervisor);
    if (strspn(supervisor.container, "0123456789abcdef") == CONTAINER_ID_LENGTH &&
        !supervisor.container[CONTAINER_ID_LENGTH])
        code = visit(&supervisor, arg);
    nm_arena_free(supervisor.arena);
    return code;
}

int supervisors_visit(int (*visit)(const struct container_supervisor *, void *),
                      void *arg)
{
    DIR *processes = opendir("/proc");
    int code = -ESRCH;

    for (struct dirent *entry;
         processes && code == -ESRCH && (entry = readdir(processes));)
        code = process_visit((pid_t)atoi(entry->d_name), visit, arg);
    if (processes)
        closedir(processes);
    return code;
}

const char *supervisor_read_config(const struct container_supervisor *supervisor)
{
    struct stat status;
    size_t size;
    char *text;

    if (fstatat(supervisor->process, supervisor->config_path, &status, 0) < 0)
        return NULL;
    size = (size_t)status.st_size + 1;
    text = NM_GET_N(supervisor->arena, size, char);
    return file_read(supervisor->process, supervisor->config_path, text, size) < 0 ? NULL
                                                                                   : text;
}

/* Returns true if the container has a mount point in a folder of this agent. */
static bool config_has_own_mount(const struct launcher_state *launcher,
                                 const struct nm_value *config)
{
    const struct nm_value *mounts = nm_value_get(config, "mounts");

    for (size_t i = 0; mounts && mounts->type == NM_LIST && i < mounts->n; i++) {
        const char *source = nm_value_get_str(mounts->v[i], "source", "");

        if (strstr(source, ".mounts/") &&
            POLICY_CHECK_PATH(launcher->policy, data_dirs, "", source, NM_UNREAD) == 0)
            return true;
    }
    return false;
}

int supervisor_parse_config(const struct container_supervisor *supervisor,
                            const struct launcher_state *launcher, struct nm_value **ret,
                            struct nm_error *reterr)
{
    const char *text = supervisor_read_config(supervisor);

    if (!text)
        return -ESRCH;
    if (nm_value_from_json(supervisor->arena, text, strlen(text), ret, NM_UNREAD) < 0)
        return nm_fail(reterr, -EFBIG, "the configuration of the container is too large");
    return config_has_own_mount(launcher, *ret) ? 0 : -ESRCH;
}
