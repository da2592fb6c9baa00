/* SPDX-License-Identifier: Apache-2.0 */
/* Implements nomad-launcher --connect-shims, which connects the driver docker to the
 * supervisors of containers (plugins/driver-docker/shim.h).
 *
 * A supervisor is the process "containerd-shim-runc-v2 -id ID". Only root can read its
 * files and connect to it. The driver starts this process with a packet socket as
 * descriptor 3, and sends requests until it closes the socket:
 *
 *   request   "<time> <name in request_kinds> <ID of a container>"
 *   answer    "<0 or -errno> <time of init.pid, or -1>", with a descriptor if it is 0
 *
 * Times are nanoseconds. The time of a request is monotonic, and is read before the
 * request waits for other requests.
 *
 * [S1] A connection to a supervisor is equal to root, and so is the group docker. For an
 *      agent outside of this group, the process has only the agent's own rights. */
#include <dirent.h>
#include <fcntl.h>
#include <grp.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/clock.h"
#include "launcher/connector/supervisor.h"
#include "launcher/serve.h"
#include "model/model.h"

#define ENGINE_GROUP "docker"
#define ID_MAX CONTAINER_ID_LENGTH

struct launcher_shim {
    char container[ID_MAX + 1];
    pid_t pid;
};

struct shim_search {
    /* The result of the last search. If the engine dies, the driver asks for all
     * supervisors at the same time. */
    struct launcher_shim *found;
    size_t found_count;
    int64_t searched_ns;
    /* The root folder of a supervisor, and the parent of its working folder; or -1. This
     * parent has a working folder for each container of the engine. */
    int root, folders;
};

struct shim_request {
    int64_t asked_ns;
    char container[ID_MAX + 1];
    int64_t created_ns; /* part of the answer */
};

/* ---- finding supervisors ----------------------------------------------------------- */
static void search_run(struct shim_search *search)
{
    DIR *processes = opendir("/proc");

    search->found_count = 0;
    search->searched_ns = nm_mono_ns();
    for (struct dirent *entry; processes && (entry = readdir(processes));) {
        struct launcher_shim shim = { .pid = (pid_t)atoi(entry->d_name) };
        _cleanup_close_ int process =
            shim.pid > 0 ? shim_open_process(shim.pid, shim.container) : -1;

        if (process < 0)
            continue;
        search->found = nm_realloc(search->found, search->found_count + 1, sizeof shim);
        search->found[search->found_count++] = shim;
    }
    if (processes)
        closedir(processes);
}

static int search_open_found(const struct shim_search *search, const char *container)
{
    for (size_t i = 0; i < search->found_count; i++) {
        char current[ID_MAX + 1];
        int process;

        if (!nm_streq(search->found[i].container, container))
            continue;
        process = shim_open_process(search->found[i].pid, current);
        if (process >= 0 && nm_streq(current, container))
            return process;
        nm_closep(&process);
    }
    return -ESRCH;
}

/* Opens /proc/PID of a container's supervisor, or returns -ESRCH. Searches again only if
 * the last search is older than the request. */
static int search_open(struct shim_search *search, const struct shim_request *request)
{
    int process = search_open_found(search, request->container);

    if (process >= 0 || search->searched_ns > request->asked_ns)
        return process;
    search_run(search);
    return search_open_found(search, request->container);
}

/* ---- requests ---------------------------------------------------------------------- */
/* Connects to a socket below the folder `root`, because the engine can have another view
 * of the file system. Does not wait for a busy listener. */
static int socket_connect_below(int root, const char *path)
{
    _cleanup_close_ int file = openat(root, path + strspn(path, "/"), O_PATH | O_CLOEXEC);
    int connection = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);

    if (file >= 0 && socket_connect_file(connection, file) == 0 &&
        fcntl(connection, F_SETFL, 0) == 0)
        return connection;
    nm_closep(&connection);
    return -ECONNREFUSED;
}

static int shim_connect_address(int root, int folder, const char *file)
{
    static const char scheme[] = "unix://";
    char address[PATH_MAX];

    if (file_read(folder, file, address, sizeof address) < 0 ||
        !nm_has_prefix(address, scheme))
        return -ESRCH;
    return socket_connect_below(root, address + strlen(scheme));
}

/* Connects to a supervisor without searching the processes of the node. */
static int shim_connect_known(struct shim_search *search, struct shim_request *request)
{
    char file[ID_MAX + sizeof "/address"];

    snprintf(file, sizeof file, "%s/address", request->container);
    return shim_connect_address(search->root, search->folders, file);
}

static int shim_connect(struct shim_search *search, struct shim_request *request)
{
    _cleanup_close_ int process = -1, root = -1;
    int connection = shim_connect_known(search, request);

    if (connection >= 0)
        return connection;
    process = search_open(search, request);
    root = folder_open(process, "root");
    connection = shim_connect_address(root, process, "cwd/address");
    if (connection >= 0 && search->folders < 0) {
        nm_closep(&search->root);
        search->root = folder_open(root, ".");
        search->folders = folder_open(process, "cwd/..");
    }
    return connection;
}

/* Connects to the socket on which the engine receives the events of a supervisor. */
static int shim_connect_engine(struct shim_search *search, struct shim_request *request)
{
    static const char key[] = "TTRPC_ADDRESS=";
    _cleanup_close_ int process = search_open(search, request);
    _cleanup_close_ int root = folder_open(process, "root");
    _cleanup_free_ char *variables = nm_alloc(PROC_FILE_MAX);
    ssize_t size = file_read(process, "environ", variables, PROC_FILE_MAX);

    for (ssize_t at = 0; at < size; at += (ssize_t)strlen(variables + at) + 1)
        if (nm_has_prefix(variables + at, key))
            return socket_connect_below(root, variables + at + strlen(key));
    return -ESRCH;
}

/* Opens the folder in which runc keeps the state of a container. */
static int shim_open_runtime_folder(int process, const char *container)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    char text[4096];
    ssize_t size = file_read(process, "cwd/options.json", text, sizeof text);
    struct nm_value *options;
    const char *folder;

    if (size < 0 ||
        nm_value_from_json_text(arena, text, (size_t)size, &options, NM_UNREAD) < 0)
        return -ESRCH;
    folder = nm_value_get_str(options, "root", "");
    if (*folder != '/')
        return -ESRCH;
    return folder_open(process,
                       nm_arena_printf(arena, "root%s/moby/%s", folder, container));
}

/* Opens the pipe that blocks a new process, with O_PATH, and reads the time at which the
 * process was created. Returns -ENOENT only if runc's folder exists without the pipe. */
static int shim_open_gate(struct shim_search *search, struct shim_request *request)
{
    _cleanup_close_ int process = search_open(search, request);
    _cleanup_close_ int folder = shim_open_runtime_folder(process, request->container);
    struct stat status;
    int gate;

    if (folder < 0)
        return -ESRCH;
    if (fstatat(process, "cwd/init.pid", &status, 0) == 0)
        request->created_ns = status.st_mtim.tv_sec * NM_SECOND + status.st_mtim.tv_nsec;
    gate = openat(folder, "exec.fifo", O_PATH | O_NOFOLLOW | O_CLOEXEC);
    return gate < 0 ? -errno : gate;
}

static const struct {
    const char *name;
    int (*open)(struct shim_search *search, struct shim_request *request);
} request_kinds[] = {
    { "shim", shim_connect },
    { "known-shim", shim_connect_known },
    { "engine", shim_connect_engine },
    { "gate", shim_open_gate },
};

/* Returns the descriptor that the text of a request asks for, or -errno. */
static int request_open(struct shim_search *search, const char *text,
                        struct shim_request *request)
{
    long long asked_ns;
    char name[16], rest;

    if (sscanf(text, "%lld %15s %64[0-9a-f]%c", &asked_ns, name, request->container,
               &rest) != 3)
        return -EINVAL;
    request->asked_ns = asked_ns;
    for (size_t i = 0; i < NM_COUNT(request_kinds); i++)
        if (nm_streq(name, request_kinds[i].name))
            return request_kinds[i].open(search, request);
    return -EINVAL;
}

/* Answers one request. Returns false if the driver is gone. */
static bool request_serve(struct shim_search *search, int connection)
{
    struct shim_request request = { .created_ns = -1 };
    char text[128] = "";
    _cleanup_close_ int fd = -1;
    struct outgoing_frame *answer;
    int sent;

    if (recv(connection, text, sizeof text - 1, 0) <= 0)
        return false;
    fd = request_open(search, text, &request);
    snprintf(text, sizeof text, "%d %lld", NM_MIN(fd, 0), (long long)request.created_ns);
    answer = outframe_new(text, strlen(text), &fd, fd >= 0);
    sent = outframe_send(answer, connection);
    outframe_free(answer);
    return sent == 1;
}

static bool agent_controls_engine(const struct launcher_state *launcher)
{
    const struct group *group = getgrnam(ENGINE_GROUP);

    return group &&
           user_has_group(launcher, &(struct serve_user){ .uid = launcher->agent,
                                                          .gid = group->gr_gid });
}

int connector_serve_shims(const struct launcher_state *launcher, char **arguments,
                          struct nm_error *reterr)
{
    struct shim_search search = { .root = -1, .folders = -1 };

    (void)arguments;
    if (launcher->policy && !agent_controls_engine(launcher) &&
        connector_become_user(launcher, launcher->agent, reterr) < 0)
        return -EPERM; /* [S1] */
    while (request_serve(&search, launcher->fd))
        ;
    nm_closep(&search.root);
    nm_closep(&search.folders);
    free(search.found);
    return 0;
}
