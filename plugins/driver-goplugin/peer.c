/* SPDX-License-Identifier: Apache-2.0 */
/* Starts a driver's program as go-plugin requires: an environment variable selects the
 * plugin mode, and the first line of output contains the program's address.
 *
 * The program must continue unaffected when this worker exits. Therefore it has its own
 * session, and writes to files instead of pipes. The next worker finds it with the file
 * <data_dir>/program. */
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <sys/inotify.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>

#include "common/text/text.h"
#include "goplugin.h"

#define START_S 20           /* seconds to wait for the first line of output */
#define LOG_MAX (1 << 20)    /* size in bytes at which the log file is truncated */
#define ASK_NS (10 * SECOND) /* timeout of requests about the program itself */
#define API "v0.1.0"

struct goplugin_peer peer = { .pid = -1, .pidfd = -1, .log = -1 };
static pthread_t watcher;
static bool watched;

__attribute__((format(printf, 3, 4))) static int
guest_fail(const struct nomad_guest *guest, int code, const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    vsnprintf(guest->why, guest->why_n, fmt, ap);
    va_end(ap);
    return code;
}

/* ---- record of the running program ------------------------------------------------- */
static char *state_path(void)
{
    char *path;

    if (asprintf(&path, "%s/program", peer.data_dir) < 0)
        abort();
    return path;
}

/* Returns a hash of the program's file, the machine's boot ID and the arguments. A
 * running program is reused only if it was started with the same hash. */
static uint64_t guest_identity(const struct nomad_guest *guest)
{
    char boot[64] = "";
    struct stat st;
    uint64_t h;
    int fd = open("/proc/sys/kernel/random/boot_id", O_RDONLY | O_CLOEXEC);

    if (fd >= 0 && read(fd, boot, sizeof boot - 1) < 0)
        boot[0] = '\0';
    if (fd >= 0)
        close(fd);
    if (stat(guest->path, &st) < 0)
        return 0;
    h = text_hash(0, boot, strlen(boot));
    h = text_hash(h, &st.st_dev, sizeof st.st_dev);
    h = text_hash(h, &st.st_ino, sizeof st.st_ino);
    h = text_hash(h, &st.st_mtim, sizeof st.st_mtim);
    for (const char *const *a = guest->args; a && *a; a++)
        h = text_hash(h, *a, strlen(*a) + 1);
    return h;
}

static void guest_save_process(const struct nomad_guest *guest)
{
    char *path = state_path(), *fresh;
    FILE *file;

    if (asprintf(&fresh, "%s.new", path) < 0)
        abort();
    file = fopen(fresh, "we");
    if (file) {
        fprintf(file, "%d %llu %llx %s\n", peer.pid, peer.started,
                (unsigned long long)guest_identity(guest), peer.address);
        fclose(file);
        (void)rename(fresh, path);
    }
    free(fresh);
    free(path);
}

static char *log_path(void)
{
    char *path;

    if (asprintf(&path, "%s/log", peer.data_dir) < 0)
        abort();
    return path;
}

/* Connects to a running program. *ret_known: the program ran before, so a failure to
 * start it can be temporary. */
static bool guest_find_running(const struct nomad_guest *guest, bool *ret_known)
{
    char *path = state_path(), *log = log_path();
    unsigned long long id = 0;
    FILE *file = fopen(path, "re");
    bool exists = file && fscanf(file, "%d %llu %llx %199s", &peer.pid, &peer.started,
                                 &id, peer.address) == 4;

    *ret_known = exists;
    if (file)
        fclose(file);
    if (exists && process_read(peer.pid).started == peer.started)
        peer.pidfd = (int)syscall(SYS_pidfd_open, peer.pid, 0);
    peer.log = peer.pidfd >= 0 ? open(log, O_RDWR | O_CLOEXEC) : -1;
    free(log);
    free(path);
    if (peer.pidfd < 0)
        return false;
    if (id == guest_identity(guest))
        return true;
    peer_close(false); /* the program's file has changed: start the new one */
    return false;
}

/* ---- start ------------------------------------------------------------------------- */
[[noreturn]] static void guest_exec_child(const struct nomad_guest *guest,
                                          char *const *argv, int out, int err)
{
    int null = open("/dev/null", O_RDWR);
    sigset_t none;

    setsid();
    if (!*guest->data_dir)
        /* without a data_dir, the program runs only to describe itself, so it must not
         * outlive this process */
        prctl(PR_SET_PDEATHSIG, SIGKILL);
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
    signal(SIGPIPE, SIG_DFL);
    if (dup2(null, 0) < 0 || dup2(out, 1) < 0 || dup2(err, 2) < 0)
        _exit(126);
    syscall(SYS_close_range, 3, ~0U, 0);
    execv(guest->path, argv);
    dprintf(2, "%s\n", strerror(errno));
    _exit(127);
}

static void guest_set_environment(void)
{
    setenv("NOMAD_PLUGIN_MAGIC_COOKIE",
           "e4327c2e01eabfd75a8a67adb114fb34a757d57eee7728d857a8cec6e91a7255", 1);
    setenv("PLUGIN_PROTOCOL_VERSIONS", "2", 1);
    setenv("PLUGIN_MIN_PORT", "10000", 1);
    setenv("PLUGIN_MAX_PORT", "25000", 1);
    unsetenv("PLUGIN_CLIENT_CERT"); /* connections over unix sockets do not use TLS */
    /* only if the path is short enough for a socket address */
    if (*peer.data_dir && strlen(peer.data_dir) < 80)
        setenv("PLUGIN_UNIX_SOCKET_DIR", peer.data_dir, 1);
}

static int guest_spawn(const struct nomad_guest *guest, int out)
{
    size_t n = 0;
    char **argv;

    while (guest->args && guest->args[n])
        n++;
    argv = calloc(n + 2, sizeof *argv);
    if (!argv)
        abort();
    argv[0] = (char *)(uintptr_t)guest->path;
    for (size_t i = 0; i < n; i++)
        argv[i + 1] = (char *)(uintptr_t)guest->args[i];
    guest_set_environment();
    peer.pid = fork();
    if (peer.pid == 0)
        guest_exec_child(guest, argv, out, peer.log);
    free(argv);
    if (peer.pid < 0)
        return guest_fail(guest, -EAGAIN, "cannot start the plugin program: %m");
    peer.is_child = true;
    peer.started = process_read(peer.pid).started;
    peer.pidfd = (int)syscall(SYS_pidfd_open, peer.pid, 0);
    return 0;
}

/* Reads the last line that the program wrote to stderr. */
static void log_read_last_line(char *out, size_t size)
{
    char text[4096], *line, *end;
    off_t all = lseek(peer.log, 0, SEEK_END);
    ssize_t n = pread(peer.log, text, sizeof text - 1,
                      all > (off_t)sizeof text - 1 ? all - (off_t)sizeof text + 1 : 0);

    text[n > 0 ? n : 0] = '\0';
    end = text + strlen(text);
    while (end > text && (end[-1] == '\n' || end[-1] == ' '))
        *--end = '\0';
    line = strrchr(text, '\n');
    snprintf(out, size, "%s", line ? line + 1 : text);
}

static void guest_describe_exit(char *out, size_t size)
{
    int status = 0;

    if (!peer.is_child || waitpid(peer.pid, &status, WNOHANG) != peer.pid)
        snprintf(out, size, "has ended");
    else if (WIFSIGNALED(status))
        snprintf(out, size, "was terminated by SIG%s", sigabbrev_np(WTERMSIG(status)));
    else
        snprintf(out, size, "exited with code %d", WEXITSTATUS(status));
    peer.is_child = false;
}

/* Parses the first line, "1|2|unix|/tmp/plugin123|grpc|": versions of go-plugin and of
 * the plugin interface, network, address and protocol. */
static int guest_parse_address(const struct nomad_guest *guest, char *line)
{
    char *f[5] = { "", "", "", "", "" }, *rest = line;

    for (int i = 0; i < 5 && rest; i++)
        f[i] = strsep(&rest, "|\n");
    if (strcmp(f[0], "1") != 0 || strcmp(f[2], "unix") != 0)
        return guest_fail(
            guest, -ENOEXEC,
            "the program's first line of output is not a plugin handshake: %.100s", line);
    if (strcmp(f[1], "2") != 0 || strcmp(f[4], "grpc") != 0)
        return guest_fail(
            guest, -ENOEXEC,
            "plugins for Nomad before 0.9 are not supported (protocol %s, %s)", f[1],
            *f[4] ? f[4] : "netrpc");
    if (snprintf(peer.address, sizeof peer.address, "unix:%s", f[3]) >=
        (int)sizeof peer.address)
        return guest_fail(guest, -ENOEXEC, "the path of the plugin's socket is too long");
    return 0;
}

static int guest_wait_for_line(const struct nomad_guest *guest, int out)
{
    struct pollfd poll_fd = { peer.pidfd, POLLIN, 0 };
    char line[512], how[80], words[300];

    for (int i = 0; i < START_S * 50; i++) {
        bool ended = poll(&poll_fd, 1, 20) > 0;
        ssize_t n = pread(out, line, sizeof line - 1, 0);

        line[n > 0 ? n : 0] = '\0';
        if (strchr(line, '\n'))
            return guest_parse_address(guest, line);
        if (!ended)
            continue;
        guest_describe_exit(how, sizeof how);
        log_read_last_line(words, sizeof words);
        return guest_fail(
            guest, -ENOEXEC,
            "this program is not a plugin, or cannot run: it %s before it printed its "
            "address%s%s",
            how, *words ? ": " : "", words);
    }
    return guest_fail(
        guest, -ENOEXEC,
        "this program is not a plugin: it did not print its address within %d "
        "s",
        START_S);
}

static int guest_launch(const struct nomad_guest *guest)
{
    int out = memfd_create("stdout", MFD_CLOEXEC), r;
    char *log = log_path();

    peer.log = *peer.data_dir
                   ? open(log, O_RDWR | O_CREAT | O_TRUNC | O_APPEND | O_CLOEXEC, 0600)
                   : memfd_create("stderr", MFD_CLOEXEC);
    r = out < 0 || peer.log < 0
            ? guest_fail(guest, -EAGAIN, "cannot open the plugin's log file '%s': %m",
                         log)
            : guest_spawn(guest, out);
    free(log);
    if (r == 0)
        r = guest_wait_for_line(guest, out);
    if (out >= 0)
        close(out);
    if (r < 0 && peer.pidfd >= 0)
        peer_close(false);
    return r;
}

/* ---- description of the program ---------------------------------------------------- */
struct grpc_call peer_call(const char *method, const ProtobufCMessageDescriptor *reply,
                           int64_t timeout_ns)
{
    return (struct grpc_call){ .address = peer.address,
                               .method = method,
                               .reply = reply,
                               .timeout_ns = timeout_ns,
                               .cancel = &peer.cancel };
}

static void *guest_request(const char *method, const ProtobufCMessageDescriptor *reply,
                           struct grpc_status *st)
{
    const struct grpc_call call = peer_call(method, reply, ASK_NS);
    Go__Nothing nothing = GO__NOTHING__INIT;

    return grpc_request(&call, &nothing, st);
}

static bool guest_supports_version(const Go__Info *info)
{
    for (size_t i = 0; i < info->n_api_versions; i++)
        if (!strcmp(info->api_versions[i], API) ||
            !strcmp(info->api_versions[i], API + 1))
            return true;
    return false;
}

static int guest_describe(const struct nomad_guest *guest)
{
    struct grpc_status st;

    peer.info = guest_request(BASE "PluginInfo", &go__info__descriptor, &st);
    if (!peer.info)
        return guest_fail(guest, grpc_errno(&st),
                          "cannot read the plugin's name and type: %s", st.message);
    if (peer.info->type != TYPE_DRIVER && peer.info->type != TYPE_DEVICE)
        return guest_fail(guest, -ENOTSUP,
                          "'%s' is neither a task driver nor a device plugin",
                          peer.info->name);
    if (!guest_supports_version(peer.info))
        return guest_fail(guest, -ENOTSUP,
                          "'%s' does not support version " API
                          " of Nomad's plugin protocol",
                          peer.info->name);
    peer.settings = guest_request(BASE "ConfigSchema", &go__schema__descriptor, &st);
    if (peer.settings && peer.info->type == TYPE_DEVICE)
        return 0;
    if (peer.settings)
        peer.task =
            guest_request(DRIVER "TaskConfigSchema", &go__schema__descriptor, &st);
    if (peer.task)
        peer.answer = guest_request(DRIVER "Capabilities",
                                    &go__capabilities_answer__descriptor, &st);
    if (!peer.answer || !peer.answer->capabilities)
        return guest_fail(guest, peer.answer ? -EPROTO : grpc_errno(&st),
                          "'%s' does not return its capabilities: %s", peer.info->name,
                          peer.answer ? "no capabilities" : st.message);
    peer.can = peer.answer->capabilities;
    return 0;
}

int peer_open(const struct nomad_guest *guest)
{
    bool known = false;
    int r = grpc_cancel_init(&peer.cancel);

    peer.path = guest->path;
    peer.data_dir = guest->data_dir;
    if (r < 0)
        return guest_fail(guest, -EAGAIN,
                          "cannot create a file descriptor: "
                          "%s",
                          strerror(-r));
    if (!*guest->data_dir || !guest_find_running(guest, &known))
        r = guest_launch(guest);
    if (r == 0)
        r = guest_describe(guest);
    if (r == 0 && *guest->data_dir)
        guest_save_process(guest);
    if (r < 0 && peer.pidfd >= 0)
        peer_close(false);
    return r < 0 && known ? -EAGAIN : r;
}

/* ---- log and exit ------------------------------------------------------------------ */
/* Appends the members of a JSON log line (hclog) as " name=value". */
static void log_add_members(const json_t *object, char *out, size_t size)
{
    size_t at = strlen(out);
    const char *key;
    json_t *value;

    json_object_foreach ((json_t *)(uintptr_t)object, key, value) {
        char *text =
            *key == '@' ? NULL : json_dumps(value, JSON_ENCODE_ANY | JSON_COMPACT);

        if (text && at < size)
            at +=
                (size_t)snprintf(out + at, size - at, " %s=%s", key,
                                 json_is_string(value) ? json_string_value(value) : text);
        free(text);
    }
}

static void log_line(struct nomad_instance *in, const char *line)
{
    json_t *object = json_loads(line, 0, NULL);
    const char *level = json_string_value(json_object_get(object, "@level"));
    const char *message = json_string_value(json_object_get(object, "@message"));
    char text[2048];

    if (!level || !message) {
        if (*line)
            nomad_debug(in, "%s", line);
    } else if (strcmp(level, "trace") != 0) {
        snprintf(text, sizeof text, "%s", message);
        log_add_members(object, text, sizeof text);
        in->host->log(in,
                      !strcmp(level, "error")  ? NOMAD_ERROR
                      : !strcmp(level, "warn") ? NOMAD_WARN
                      : !strcmp(level, "info") ? NOMAD_INFO
                                               : NOMAD_DEBUG,
                      "%s", text);
    }
    json_decref(object);
}

/* Logs complete lines from the position *at. Lines that are longer than the buffer are
 * logged in parts. */
static void log_lines(struct nomad_instance *in, off_t *at)
{
    char text[16384], *line, *end;
    ssize_t n;

    while ((n = pread(peer.log, text, sizeof text - 1, *at)) > 0) {
        text[n] = '\0';
        for (line = text; (end = strchr(line, '\n')); line = end + 1) {
            *end = '\0';
            log_line(in, line);
        }
        if (line == text && n < (ssize_t)sizeof text - 1)
            break; /* the rest of the line is not written yet */
        *at += line == text ? n : line - text;
    }
    if (*at > LOG_MAX && *at == lseek(peer.log, 0, SEEK_END) &&
        ftruncate(peer.log, 0) == 0)
        *at = 0;
}

static void *guest_watch(void *arg)
{
    struct nomad_instance *in = arg;
    int notes = inotify_init1(IN_CLOEXEC | IN_NONBLOCK);
    struct pollfd f[3] = { { peer.pidfd, POLLIN, 0 },
                           { peer.cancel.fd, POLLIN, 0 },
                           { notes, POLLIN, 0 } };
    off_t at = peer.is_child ? 0 : lseek(peer.log, 0, SEEK_END);
    char *path = log_path(), how[80], words[300], events[4096];

    inotify_add_watch(notes, path, IN_MODIFY);
    free(path);
    do {
        while (read(notes, events, sizeof events) > 0)
            ;
        log_lines(in, &at);
        poll(f, 3, -1);
    } while (!f[0].revents && !f[1].revents);
    log_lines(in, &at);
    close(notes);
    if (!__atomic_load_n(&peer.leaving, __ATOMIC_ACQUIRE)) {
        guest_describe_exit(how, sizeof how);
        log_read_last_line(words, sizeof words);
        fprintf(stderr, "the program %s %s%s%s\n", peer.path, how,
                *words && *words != '{' ? ": " : "", *words != '{' ? words : "");
        _exit(1);
    }
    return NULL;
}

int peer_watch(struct nomad_instance *in)
{
    watched = pthread_create(&watcher, NULL, guest_watch, in) == 0;
    return watched ? 0 : -EAGAIN;
}

void *peer_ask(const struct grpc_call *call, const void *request, struct grpc_status *st)
{
    void *answer = grpc_request(call, request, st);
    struct pollfd poll_fd = { peer.pidfd, POLLIN, 0 };

    if (!answer && st->code == GRPC_UNAVAILABLE && watched &&
        poll(&poll_fd, 1, 1000) > 0 && !__atomic_load_n(&peer.leaving, __ATOMIC_ACQUIRE))
        poll(NULL, 0, 5000); /* guest_watch() ends this process */
    return answer;
}

void peer_leave(void)
{
    __atomic_store_n(&peer.leaving, true, __ATOMIC_RELEASE);
    grpc_cancel(&peer.cancel);
}

void peer_close(bool stay)
{
    struct pollfd poll_fd = { peer.pidfd, POLLIN, 0 };
    Go__Nothing nothing = GO__NOTHING__INIT;
    struct grpc_call call = peer_call("/plugin.GRPCController/Shutdown",
                                      &go__nothing__descriptor, 2 * SECOND);
    struct grpc_status st;
    char *path;

    if (watched) {
        peer_leave();
        pthread_join(watcher, NULL);
    }
    watched = false;
    if (!stay) {
        call.cancel = NULL;
        if (*peer.address)
            grpc_free(grpc_request(&call, &nothing, &st));
        if (!*peer.address || poll(&poll_fd, 1, 2000) <= 0)
            syscall(SYS_pidfd_send_signal, peer.pidfd, SIGKILL, NULL, 0);
        if (peer.is_child)
            waitpid(peer.pid, NULL, 0);
        path = state_path();
        if (*peer.data_dir)
            unlink(path);
        free(path);
    }
    close(peer.pidfd);
    close(peer.log);
    peer.pidfd = peer.log = -1;
    peer.is_child = peer.leaving = false;
    peer.address[0] = '\0';
}
