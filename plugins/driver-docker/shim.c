/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the containerd shim that supervises a Docker container, and sends requests to it
 * (see shim.h).
 *
 * Its socket uses ttrpc: a header of 10 bytes (length, stream, type, flags) and a
 * protobuf message, of which only numbers and texts are used here. The names are those of
 * containerd's api/runtime/task/v2 and api/services/ttrpc/events/v1. */
#include "shim.h"

#include <ctype.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <jansson.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

#define TASK "containerd.task.v2.Task"
#define MESSAGE_MAX 8192
enum { REQUEST = 1, RESPONSE = 2 };
enum { STATUS_CREATED = 1, STATUS_RUNNING = 2, STATUS_STOPPED = 3, STATUS_PAUSED = 4 };

/* ---- messages ---------------------------------------------------------------------- */
struct message {
    uint8_t p[MESSAGE_MAX];
    size_t n;
};

static void message_put_number(struct message *m, uint64_t v)
{
    do {
        if (m->n < sizeof m->p)
            m->p[m->n++] = (uint8_t)((v & 127) | (v > 127 ? 128 : 0));
        v >>= 7;
    } while (v);
}

static void message_put_int(struct message *m, unsigned field, uint64_t v)
{
    message_put_number(m, field << 3);
    message_put_number(m, v);
}

static void message_put_bytes(struct message *m, unsigned field, const void *p, size_t n)
{
    message_put_number(m, field << 3 | 2);
    message_put_number(m, n);
    if (n > sizeof m->p - m->n)
        n = sizeof m->p - m->n;
    memcpy(m->p + m->n, p, n);
    m->n += n;
}

static void message_put_text(struct message *m, unsigned field, const char *s)
{
    message_put_bytes(m, field, s, strlen(s));
}

static bool get_number(const uint8_t **p, const uint8_t *end, uint64_t *ret)
{
    *ret = 0;
    for (unsigned shift = 0; *p < end && shift < 64; shift += 7) {
        uint8_t b = *(*p)++;

        *ret |= (uint64_t)(b & 127) << shift;
        if (!(b & 128))
            return true;
    }
    return false;
}

struct field {
    uint64_t id, v;   /* v: the number, or the length of the text */
    const uint8_t *p; /* NULL: the field is a number */
};

static bool next_field(const uint8_t **p, const uint8_t *end, struct field *f)
{
    uint64_t key;

    if (!get_number(p, end, &key) || !get_number(p, end, &f->v))
        return false;
    f->id = key >> 3;
    f->p = (key & 7) == 2 ? *p : NULL;
    if ((key & 7) == 0)
        return true;
    if ((key & 7) != 2 || f->v > (uint64_t)(end - *p))
        return false;
    *p += f->v;
    return true;
}

static uint64_t message_get_number(const struct message *m, unsigned id)
{
    const uint8_t *p = m->p, *end = m->p + m->n;
    uint64_t v = 0;

    for (struct field f; next_field(&p, end, &f);)
        if (f.id == id && !f.p)
            v = f.v;
    return v;
}

/* ---- requests ---------------------------------------------------------------------- */
static void encode_be32(uint8_t *p, size_t v)
{
    p[0] = (uint8_t)(v >> 24);
    p[1] = (uint8_t)(v >> 16);
    p[2] = (uint8_t)(v >> 8);
    p[3] = (uint8_t)v;
}

static bool ttrpc_send_request(int fd, const char *service, const char *method,
                               const struct message *args)
{
    struct message m = { .n = 10 };

    message_put_text(&m, 1, service);
    message_put_text(&m, 2, method);
    message_put_bytes(&m, 3, args->p, args->n);
    encode_be32(m.p, m.n - 10);
    encode_be32(m.p + 4, 1);
    m.p[8] = REQUEST;
    m.p[9] = 0;
    return send(fd, m.p, m.n, MSG_NOSIGNAL) == (ssize_t)m.n;
}

static bool fd_read_all(int fd, uint8_t *p, size_t n)
{
    while (n) {
        ssize_t r = recv(fd, p, n, 0);

        if (r <= 0)
            return false;
        p += r;
        n -= (size_t)r;
    }
    return true;
}

/* Reads a response. Returns false if there is none or if it is an error. */
static bool ttrpc_read_response(int fd, struct message *ret)
{
    struct message m;
    uint8_t head[10];
    const uint8_t *p = m.p;
    bool good = true;

    ret->n = 0;
    if (!fd_read_all(fd, head, sizeof head) || head[8] != RESPONSE)
        return false;
    m.n = (size_t)head[0] << 24 | (size_t)head[1] << 16 | (size_t)head[2] << 8 | head[3];
    if (m.n > sizeof m.p || !fd_read_all(fd, m.p, m.n))
        return false;
    for (struct field f; next_field(&p, m.p + m.n, &f);) {
        if (f.id == 1 && f.p && f.v) { /* the status of an error */
            struct message status = { .n = f.v };

            memcpy(status.p, f.p, f.v);
            good = good && message_get_number(&status, 1) == 0;
        } else if (f.id == 2 && f.p) {
            memcpy(ret->p, f.p, f.v);
            ret->n = f.v;
        }
    }
    return good;
}

/* ---- finding supervisors ----------------------------------------------------------- */
void shims_init(struct shims *s)
{
    memset(s, 0, sizeof *s);
    s->root = s->folders = -1;
    pthread_mutex_init(&s->lock, NULL);
}

void shims_done(struct shims *s)
{
    if (s->folders >= 0) {
        close(s->folders);
        close(s->root);
    }
    pthread_mutex_destroy(&s->lock);
    free(s->v);
}

static int64_t shim_now_ns(void)
{
    struct timespec ts;

    clock_gettime(CLOCK_MONOTONIC, &ts);
    return ts.tv_sec * 1000000000LL + ts.tv_nsec;
}

static void shims_add(struct shims *s, const char *id, pid_t pid)
{
    if (s->n == s->cap) {
        s->cap = s->cap ? s->cap * 2 : 64;
        s->v = realloc(s->v, s->cap * sizeof *s->v);
        if (!s->v)
            abort();
    }
    snprintf(s->v[s->n].id, sizeof s->v->id, "%s", id);
    s->v[s->n++].pid = pid;
}

static ssize_t proc_file_read(const char *path, char *buf, size_t size)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    ssize_t n = fd < 0 ? -1 : read(fd, buf, size - 1);

    if (fd >= 0)
        close(fd);
    if (n >= 0)
        buf[n] = '\0';
    return n;
}

/* Reads the ID of the container that the process `pid` supervises. Returns false if the
 * process is not a supervisor. */
static bool process_is_shim(const char *pid, char id[SHIM_ID])
{
    char path[64], line[4096], *p, *end;
    ssize_t n;

    snprintf(path, sizeof path, "/proc/%s/cmdline", pid);
    n = proc_file_read(path, line, sizeof line);
    if (n <= 0 || !strstr(line, "containerd-shim"))
        return false;
    end = line + n;
    for (p = line; p < end; p += strlen(p) + 1)
        if (!strcmp(p, "-id") && p + 4 < end) {
            snprintf(id, SHIM_ID, "%s", p + 4);
            return true;
        }
    return false;
}

static void shims_search(struct shims *s)
{
    DIR *d = opendir("/proc");
    char id[SHIM_ID];

    s->n = 0;
    s->looked_ns = shim_now_ns();
    for (struct dirent *e; d && (e = readdir(d));)
        if (isdigit((unsigned char)e->d_name[0]) && process_is_shim(e->d_name, id))
            shims_add(s, id, (pid_t)atoi(e->d_name));
    if (d)
        closedir(d);
}

static pid_t shims_get_known(const struct shims *s, const char *container)
{
    char pid[16], id[SHIM_ID];

    for (size_t i = 0; i < s->n; i++) {
        if (strcmp(s->v[i].id, container) != 0)
            continue;
        snprintf(pid, sizeof pid, "%d", (int)s->v[i].pid);
        if (process_is_shim(pid, id) && !strcmp(id, container))
            return s->v[i].pid;
    }
    return 0;
}

/* Finds the supervisor of a container. If the cached list of supervisors is older than
 * this call and lacks the container, the list is read again. Concurrent callers share the
 * result. */
static pid_t shims_find(struct shims *s, const char *container)
{
    int64_t asked_ns = shim_now_ns();
    pid_t pid;

    pthread_mutex_lock(&s->lock);
    pid = shims_get_known(s, container);
    if (!pid && s->looked_ns <= asked_ns) {
        shims_search(s);
        pid = shims_get_known(s, container);
    }
    pthread_mutex_unlock(&s->lock);
    return pid;
}

/* Connects to a socket below the folder root, because the engine can have another view of
 * the file system. */
static int socket_connect_at(int root, const char *path)
{
    const char *name = strrchr(path, '/');
    struct timeval limit = { 2, 0 };
    struct sockaddr_un to = { .sun_family = AF_UNIX };
    char folder[4200];
    int at, fd;

    if (!name || root < 0)
        return -1;
    snprintf(folder, sizeof folder, ".%.*s", (int)(name - path), path);
    at = openat(root, folder,
                O_PATH | O_DIRECTORY |
                    O_CLOEXEC); /* the whole path can be too long for a socket address */
    fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (at < 0 || fd < 0 ||
        (size_t)snprintf(to.sun_path, sizeof to.sun_path, "/proc/self/fd/%d%s", at,
                         name) >= sizeof to.sun_path ||
        setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof limit) < 0 ||
        setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &limit, sizeof limit) < 0 ||
        connect(fd, (struct sockaddr *)&to, sizeof to) < 0) {
        if (fd >= 0)
            close(fd);
        fd = -1;
    }
    if (at >= 0)
        close(at);
    return fd;
}

static int proc_open(pid_t pid, const char *what)
{
    char path[64];

    snprintf(path, sizeof path, "/proc/%d/%s", (int)pid, what);
    return open(path, O_PATH | O_DIRECTORY | O_CLOEXEC);
}

/* Stores the root folder of a supervisor and the parent of its working folder. That
 * parent also contains the working folders of the engine's other supervisors, named after
 * their containers. */
static void shims_record_root(struct shims *s, pid_t pid)
{
    int folders = proc_open(pid, "cwd/.."), root = proc_open(pid, "root");

    pthread_mutex_lock(&s->lock);
    if (folders >= 0 && root >= 0 && s->folders < 0) {
        s->folders = folders;
        s->root = root;
        folders = root = -1;
    }
    pthread_mutex_unlock(&s->lock);
    if (folders >= 0)
        close(folders);
    if (root >= 0)
        close(root);
}

static int shim_connect_by_address_file(int root, int folder, const char *address)
{
    int file = openat(folder, address, O_RDONLY | O_CLOEXEC);
    char text[4096];
    ssize_t n = file < 0 ? -1 : read(file, text, sizeof text - 1);

    if (file >= 0)
        close(file);
    text[n > 0 ? n : 0] = '\0';
    return strncmp(text, "unix://", 7) == 0 ? socket_connect_at(root, text + 7) : -1;
}

/* Connects to a supervisor without searching all processes of the node. */
static int supervisor_connect_known(struct shims *s, const char *container)
{
    char address[SHIM_ID + 16];
    int folders, root;

    pthread_mutex_lock(&s->lock);
    folders = s->folders;
    root = s->root;
    pthread_mutex_unlock(&s->lock);
    snprintf(address, sizeof address, "%s/address", container);
    return folders < 0 ? -1 : shim_connect_by_address_file(root, folders, address);
}

static int supervisor_connect(struct shims *s, const char *container)
{
    int fd = supervisor_connect_known(s, container), folder, root;
    pid_t pid = fd < 0 ? shims_find(s, container) : 0;

    if (!pid)
        return fd;
    folder = proc_open(pid, "cwd");
    root = proc_open(pid, "root");
    fd = shim_connect_by_address_file(root, folder, "address");
    if (fd >= 0)
        shims_record_root(s, pid);
    if (folder >= 0)
        close(folder);
    if (root >= 0)
        close(root);
    return fd;
}

/* ---- requests ---------------------------------------------------------------------- */
/* Sends a request about a container, with one number as an additional field (0: none). */
static bool shim_request(struct shims *s, const char *container, const char *method,
                         unsigned field, uint64_t v, struct message *ret)
{
    struct message args = { .n = 0 };
    int fd = supervisor_connect(s, container);
    bool good;

    if (fd < 0)
        return false;
    message_put_text(&args, 1, container);
    if (field)
        message_put_int(&args, field, v);
    good = ttrpc_send_request(fd, TASK, method, &args) && ttrpc_read_response(fd, ret);
    close(fd);
    return good;
}

enum shim_state shim_get_state(struct shims *s, const char *container, int64_t *ret_code)
{
    struct message m;

    if (!shim_request(s, container, "State", 0, 0, &m))
        return SHIM_SILENT;
    switch (message_get_number(&m, 4)) {
    case STATUS_CREATED:
        return SHIM_CREATED;
    case STATUS_RUNNING:
    case STATUS_PAUSED:
        return SHIM_RUNS;
    case STATUS_STOPPED:
        *ret_code = (int64_t)message_get_number(&m, 9);
        return SHIM_ENDED;
    default:
        return SHIM_SILENT;
    }
}

static int shim_request_exit(int fd, const char *container)
{
    struct message args = { .n = 0 };

    message_put_text(&args, 1, container);
    if (fd >= 0 && !ttrpc_send_request(fd, TASK, "Wait", &args)) {
        close(fd);
        fd = -1;
    }
    return fd;
}

int shim_wait(struct shims *s, const char *container)
{
    return shim_request_exit(supervisor_connect(s, container), container);
}

int shim_wait_early(struct shims *s, const char *container)
{
    return shim_request_exit(supervisor_connect_known(s, container), container);
}

enum shim_exit shim_read_exit(int fd, int timeout_ms, int64_t *ret_code)
{
    struct pollfd p = { .fd = fd, .events = POLLIN };
    struct message m;

    if (fd < 0)
        return SHIM_EXIT_UNKNOWN;
    if (poll(&p, 1, timeout_ms) <= 0)
        return SHIM_EXIT_PENDING;
    if (!ttrpc_read_response(fd, &m))
        return SHIM_EXIT_UNKNOWN;
    *ret_code = (int64_t)message_get_number(&m, 1);
    return SHIM_EXIT_REPORTED;
}

bool shim_has_exited(int fd, int timeout_ms, int64_t *ret_code)
{
    return shim_read_exit(fd, timeout_ms, ret_code) == SHIM_EXIT_REPORTED;
}

/* ---- start of the program ---------------------------------------------------------- */
static int64_t file_get_change_ns(const struct stat *st)
{
    return st->st_mtim.tv_sec * 1000000000LL + st->st_mtim.tv_nsec;
}

/* Reads whether the container's program was started. runc blocks a new process with the
 * pipe exec.fifo until a byte is written to it, and then removes the pipe. If an engine
 * is killed in between, a used pipe remains: writing the byte has updated the pipe's
 * modification time, which is then later than that of init.pid, the last file that is
 * written when the process is created. */
void shim_gate(struct shims *s, const char *container, struct shim_gate *ret)
{
    pid_t pid = shims_find(s, container);
    char path[4096];
    json_t *options;
    const char *root;
    struct stat made;
    int folder = -1;

    *ret = (struct shim_gate){ .fd = -1, .made_ns = INT64_MAX };
    snprintf(path, sizeof path, "/proc/%d/cwd/options.json", (int)pid);
    options = pid ? json_load_file(path, 0, NULL) : NULL;
    root = json_string_value(json_object_get(options, "root"));
    if (root && (size_t)snprintf(path, sizeof path, "/proc/%d/root%s/moby/%s", (int)pid,
                                 root, container) < sizeof path)
        folder = open(path, O_PATH | O_DIRECTORY | O_CLOEXEC);
    json_decref(options);
    if (folder < 0)
        return;
    snprintf(path, sizeof path, "/proc/%d/cwd/init.pid", (int)pid);
    if (stat(path, &made) == 0)
        ret->made_ns = file_get_change_ns(&made);
    ret->fd = openat(folder, "exec.fifo", O_PATH | O_NOFOLLOW | O_CLOEXEC);
    if (ret->fd < 0 && errno == ENOENT)
        ret->without = ret->made_ns < INT64_MAX ? BEGUN_YES : BEGUN_NO;
    /* The process is still being created, so record the pipe's modification time: a later
     * change of it means that the program has started. */
    if (ret->fd >= 0 && ret->made_ns == INT64_MAX && fstat(ret->fd, &made) == 0)
        ret->made_ns = file_get_change_ns(&made);
    close(folder);
}

enum shim_begun shim_begun(const struct shim_gate *g)
{
    struct stat st;

    if (g->fd < 0 || fstat(g->fd, &st) < 0)
        return g->without;
    return file_get_change_ns(&st) > g->made_ns ? BEGUN_YES : BEGUN_NO;
}

void shim_end(struct shims *s, const char *container)
{
    struct message m;

    if (shim_request(s, container, "Kill", 3, SIGKILL, &m))
        shim_request(s, container, "Wait", 0, 0, &m);
    shim_request(s, container, "Delete", 0, 0, &m);
    shim_request(s, container, "Shutdown", 2, 1, &m);
}

/* ---- events that the engine has missed --------------------------------------------- */
/* Connects to the socket on which the engine receives the supervisor's events. Its path
 * is in the supervisor's environment. */
static int engine_connect(pid_t pid)
{
    int root, fd = -1;
    static const char key[] = "TTRPC_ADDRESS=";
    char path[64], env[65536];
    ssize_t n;

    snprintf(path, sizeof path, "/proc/%d/environ", (int)pid);
    n = proc_file_read(path, env, sizeof env);
    for (const char *p = env; n > 0 && p < env + n; p += strlen(p) + 1)
        if (!strncmp(p, key, sizeof key - 1)) {
            root = proc_open(pid, "root");
            fd = socket_connect_at(root, p + sizeof key - 1);
            if (root >= 0)
                close(root);
            break;
        }
    return fd;
}

bool shim_announce(struct shims *s, const char *container)
{
    struct message m, event = { .n = 0 }, any = { .n = 0 }, when = { .n = 0 };
    struct message envelope = { .n = 0 }, args = { .n = 0 };
    int fd = -1;
    bool good;

    if (shim_request(s, container, "State", 0, 0, &m))
        fd = engine_connect(shims_find(s, container));
    if (fd < 0)
        return false;
    message_put_text(&event, 1, container);
    message_put_int(
        &event, 2, message_get_number(&m, 3)); /* the process ID, as the engine sees it */
    message_put_text(&any, 1, "containerd.events.TaskStart");
    message_put_bytes(&any, 2, event.p, event.n);
    message_put_int(&when, 1, (uint64_t)time(NULL));
    message_put_bytes(&envelope, 1, when.p, when.n);
    message_put_text(&envelope, 2, "moby");
    message_put_text(&envelope, 3, "/tasks/start");
    message_put_bytes(&envelope, 4, any.p, any.n);
    message_put_bytes(&args, 1, envelope.p, envelope.n);
    good = ttrpc_send_request(fd, "containerd.services.events.ttrpc.v1.Events", "Forward",
                              &args) &&
           ttrpc_read_response(fd, &m);
    close(fd);
    return good;
}
