/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the mock host for unit tests of plugins: host services that record how they
 * were called. */
#include "internal.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t change = PTHREAD_COND_INITIALIZER;

static void *alloc_or_abort(size_t n)
{
    void *p = calloc(1, n);

    if (!p)
        abort();
    return p;
}

static struct mock_task *mock_task_of(const struct nomad_task *task)
{
    return (struct mock_task *)(uintptr_t)task;
}

/* Returns the mock of an instance or a task; their second member distinguishes them. */
static struct nomad_mock *mock_of(const void *ref)
{
    const struct nomad_task *task = ref;

    if (task->ref == NOMAD_REF_TASK)
        return mock_task_of(task)->mock;
    return (struct nomad_mock *)(uintptr_t)((const char *)ref -
                                            offsetof(struct nomad_mock, in));
}

void text_append(struct text *text, const void *data, size_t size)
{
    text->p = realloc(text->p, text->n + size + 1);
    if (!text->p)
        abort();
    memcpy(text->p + text->n, data, size);
    text->n += size;
    text->p[text->n] = '\0';
}

/* ---- services ---------------------------------------------------------------------- */
static int host_fail(const void *ref, int code, const char *fmt, ...)
{
    struct nomad_mock *mock = mock_of(ref);
    va_list ap;

    va_start(ap, fmt);
    pthread_mutex_lock(&lock);
    vsnprintf(mock->reason, sizeof mock->reason, fmt, ap);
    pthread_mutex_unlock(&lock);
    va_end(ap);
    return code;
}

static void host_log(const void *ref, int severity, const char *fmt, ...)
{
    struct nomad_mock *mock = mock_of(ref);
    va_list ap;

    (void)severity;
    va_start(ap, fmt);
    pthread_mutex_lock(&lock);
    vsnprintf(mock->log, sizeof mock->log, fmt, ap);
    pthread_mutex_unlock(&lock);
    va_end(ap);
}

static void host_event(struct nomad_task *task, const char *message)
{
    pthread_mutex_lock(&lock);
    snprintf(mock_task_of(task)->event, sizeof mock_task_of(task)->event, "%s", message);
    pthread_mutex_unlock(&lock);
}

static uint64_t host_timer(struct nomad_instance *in, nomad_duration after,
                           void (*fn)(void *arg), void *arg)
{
    struct nomad_mock *mock = mock_of(in);
    struct timer *timer = alloc_or_abort(sizeof *timer), **at;
    uint64_t id;

    pthread_mutex_lock(&lock);
    *timer = (struct timer){ NULL, ++mock->ids, mock->now + (after.ns > 0 ? after.ns : 0),
                             fn, arg };
    id = timer->id;
    for (at = &mock->timers; *at && (*at)->at <= timer->at; at = &(*at)->next)
        ;
    timer->next = *at;
    *at = timer;
    pthread_mutex_unlock(&lock);
    return id;
}

static void host_timer_stop(struct nomad_instance *in, uint64_t id)
{
    struct nomad_mock *mock = mock_of(in);
    struct timer **at, *timer;

    pthread_mutex_lock(&lock);
    for (at = &mock->timers; *at && (*at)->id != id; at = &(*at)->next)
        ;
    timer = *at;
    if (timer)
        *at = timer->next;
    pthread_mutex_unlock(&lock);
    free(timer);
}

static void host_changed(struct nomad_instance *in)
{
    pthread_mutex_lock(&lock);
    mock_of(in)->changes++;
    pthread_mutex_unlock(&lock);
}

static void host_http_free(struct nomad_http_response *rs)
{
    free(rs->impl);
    rs->impl = NULL;
    rs->body = NULL;
}

static int host_http(const void *ref, const struct nomad_http_request *rq,
                     struct nomad_http_response *rs)
{
    struct nomad_mock *mock = mock_of(ref);
    int r;

    rs->status = 0;
    rs->headers = (nomad_map){ 0 };
    rs->body = "";
    rs->body_n = 0;
    rs->fd = -1;
    rs->impl = NULL;
    if (!mock->http)
        return host_fail(ref, -ECONNREFUSED,
                         "the mock host has no HTTP handler in this test");
    r = mock->http(mock->http_arg, rq, rs);
    if (r == 0 && rq->write && (!rq->body_on_ok || rs->status / 100 == 2)) {
        if (rs->body_n && rq->write(rq->ref, rs->body, rs->body_n) != 0)
            r = -ECANCELED;
        rs->body_n = 0;
    }
    if (r < 0)
        host_http_free(rs); /* the plugin frees a response only on success */
    return r;
}

static void host_exited(struct nomad_task *task, const struct nomad_exit *exit)
{
    pthread_mutex_lock(&lock);
    mock_task_of(task)->exits++;
    mock_task_of(task)->exit = *exit;
    pthread_cond_broadcast(&change);
    pthread_mutex_unlock(&lock);
}

static void host_output(struct nomad_task *task, int stream, const void *data,
                        size_t size)
{
    pthread_mutex_lock(&lock);
    text_append(&mock_task_of(task)->out[stream == NOMAD_STDERR], data, size);
    pthread_mutex_unlock(&lock);
}

static int64_t host_output_mark(struct nomad_task *task, int stream)
{
    int64_t n;

    pthread_mutex_lock(&lock);
    n = (int64_t)mock_task_of(task)->out[stream == NOMAD_STDERR].n;
    pthread_mutex_unlock(&lock);
    return n;
}

static int64_t host_output_since(struct nomad_task *task, int stream, int64_t mark)
{
    return mark < 0 ? -ENOENT : host_output_mark(task, stream) - mark;
}

static int host_save(struct nomad_task *task)
{
    pthread_mutex_lock(&lock);
    mock_task_of(task)->saves++;
    pthread_mutex_unlock(&lock);
    return 0;
}

static bool host_unwanted(const struct nomad_task *task)
{
    bool r;

    pthread_mutex_lock(&lock);
    r = mock_task_of(task)->unwanted;
    pthread_mutex_unlock(&lock);
    return r;
}

/* ---- processes --------------------------------------------------------------------- */
/* Reads the output of a process, then its exit status. */
static void *mock_task_watch(void *arg)
{
    struct mock_task *task = arg;
    struct pollfd fds[2] = { { task->pipes[0], POLLIN, 0 },
                             { task->pipes[1], POLLIN, 0 } };
    struct nomad_exit exit = { .size = sizeof exit };
    int status = 0;

    while (fds[0].fd >= 0 || fds[1].fd >= 0) {
        if (poll(fds, 2, -1) < 0 && errno != EINTR)
            break;
        for (int i = 0; i < 2; i++) {
            char buf[4096];
            ssize_t n;
            if (fds[i].fd < 0 || !fds[i].revents)
                continue;
            n = read(fds[i].fd, buf, sizeof buf);
            if (n > 0) {
                host_output(&task->t, i, buf, (size_t)n);
            } else {
                close(fds[i].fd);
                fds[i].fd = -1;
            }
        }
    }
    while (waitpid(task->pid, &status, 0) < 0 && errno == EINTR)
        ;
    exit.code = WIFEXITED(status) ? WEXITSTATUS(status) : 0;
    exit.signal = WIFSIGNALED(status) ? WTERMSIG(status) : 0;
    pthread_mutex_lock(&lock);
    task->running = false;
    pthread_mutex_unlock(&lock);
    host_exited(&task->t, &exit);
    return NULL;
}

static void mock_exec_child(struct nomad_task *task, const struct nomad_exec_spec *spec,
                            int out, int err)
{
    char **argv = alloc_or_abort((spec->args.n + 2) * sizeof *argv);

    argv[0] = (char *)(uintptr_t)spec->command;
    for (uint32_t i = 0; i < spec->args.n; i++)
        argv[i + 1] = (char *)(uintptr_t)spec->args.v[i];
    dup2(out, 1);
    dup2(err, 2);
    if (chdir(spec->cwd ? spec->cwd : task->task_dir) == 0)
        execvpe(spec->command, argv,
                (char **)(uintptr_t)(spec->env ? spec->env : task->env));
    _exit(127);
}

static int host_exec_start(struct nomad_task *task, const struct nomad_exec_spec *spec,
                           struct nomad_exec *ret)
{
    struct mock_task *mock_task = mock_task_of(task);
    int out[2], err[2];

    if (!*task->alloc_dir) { /* A prefetch has no folder, and starts nothing. */
        *ret = (struct nomad_exec){ .size = sizeof *ret };
        return 0;
    }
    if (strchr(spec->command, '/') && access(spec->command, X_OK) < 0)
        return host_fail(task, -errno, "cannot run '%s': %s", spec->command,
                         strerror(errno));
    if (pipe2(out, O_CLOEXEC) < 0 || pipe2(err, O_CLOEXEC) < 0)
        return host_fail(task, -errno, "no pipe");
    mock_task->pid = fork();
    if (mock_task->pid == 0)
        mock_exec_child(task, spec, out[1], err[1]);
    close(out[1]);
    close(err[1]);
    if (mock_task->pid < 0)
        return host_fail(task, -errno, "no process");
    mock_task->pipes[0] = out[0];
    mock_task->pipes[1] = err[0];
    mock_task->running = true;
    mock_task->has_thread =
        pthread_create(&mock_task->thread, NULL, mock_task_watch, mock_task) == 0;
    *ret = (struct nomad_exec){ sizeof *ret, mock_task->pid, 1 };
    return 0;
}

static struct mock_task *mock_task_find(struct nomad_task *task,
                                        const struct nomad_exec *exec)
{
    struct mock_task *found = NULL;

    pthread_mutex_lock(&lock);
    for (struct mock_task *mock_task = mock_task_of(task)->mock->tasks; mock_task;
         mock_task = mock_task->next)
        if (exec->pid > 0 && mock_task->pid == exec->pid && mock_task->running)
            found = mock_task;
    pthread_mutex_unlock(&lock);
    if (!found)
        host_fail(task, -ESRCH, "process %lld does not belong to this task",
                  (long long)exec->pid);
    return found;
}

static int host_exec_attach(struct nomad_task *task, const struct nomad_exec *exec)
{
    return mock_task_find(task, exec) ? 0 : -ESRCH;
}

static int signal_number(const char *name)
{
    static const struct {
        const char *name;
        int number;
    } all[] = {
        { "", SIGTERM },        { "SIGTERM", SIGTERM }, { "SIGINT", SIGINT },
        { "SIGHUP", SIGHUP },   { "SIGKILL", SIGKILL }, { "SIGUSR1", SIGUSR1 },
        { "SIGUSR2", SIGUSR2 }, { "SIGQUIT", SIGQUIT }, { "SIGCONT", SIGCONT },
        { "SIGSTOP", SIGSTOP },
    };

    for (size_t i = 0; i < sizeof all / sizeof *all; i++)
        if (!strcmp(all[i].name, name ? name : ""))
            return all[i].number;
    return -1;
}

static int host_exec_signal(struct nomad_task *task, const struct nomad_exec *exec,
                            const char *signal)
{
    struct mock_task *mock_task = mock_task_find(task, exec);
    int n = signal_number(signal);

    if (!mock_task)
        return -ESRCH;
    if (n < 0)
        return host_fail(task, -EINVAL, "'%s' is not a signal", signal);
    return kill(mock_task->pid, n) < 0 ? -errno : 0;
}

static int host_exec_stop(struct nomad_task *task, const struct nomad_exec *exec,
                          nomad_duration timeout, const char *signal)
{
    struct mock_task *mock_task;
    int r = host_exec_signal(task, exec, signal);

    if (r == -ESRCH)
        return 0; /* already terminated */
    mock_task = mock_task_find(task, exec);
    if (r == 0 && mock_task && nomad_mock_wait_exit(&mock_task->t, timeout.ns) < 0) {
        kill(mock_task->pid, SIGKILL);
        nomad_mock_wait_exit(&mock_task->t, 5000000000);
    }
    return r;
}

static int host_exec_run(struct nomad_task *task, const struct nomad_exec *exec,
                         struct nomad_exec_io *io)
{
    (void)exec;
    (void)io;
    return host_fail(task, -ENOTSUP, "the mock host runs no commands inside of tasks");
}

static int host_exec_stats(struct nomad_task *task, const struct nomad_exec *exec,
                           struct nomad_stats *ret)
{
    if (!mock_task_find(task, exec))
        return -ESRCH;
    ret->at_ns = (int64_t)time(NULL) * 1000000000;
    return 0;
}

/* Mounts nothing. The result is another name of the same path, which tests recognize. */
static int host_mount_point(struct nomad_task *task, const char *path, char *ret_path,
                            size_t size)
{
    if ((size_t)snprintf(ret_path, size, "/proc/self/root%s", path) >= size)
        return host_fail(task, -ENAMETOOLONG, "the path '%s' is too long", path);
    return 0;
}

static const struct nomad_driver_host driver_host = {
    .size = sizeof driver_host,
    .event = host_event,
    .exited = host_exited,
    .save = host_save,
    .unwanted = host_unwanted,
    .output = host_output,
    .output_mark = host_output_mark,
    .output_since = host_output_since,
    .exec_start = host_exec_start,
    .exec_attach = host_exec_attach,
    .exec_stop = host_exec_stop,
    .exec_signal = host_exec_signal,
    .exec_run = host_exec_run,
    .exec_stats = host_exec_stats,
    .mount_point = host_mount_point,
    .read_only_mount = host_mount_point,
};

/* ---- secrets ----------------------------------------------------------------------- */
struct nomad_secret {
    size_t n;
    char p[];
};

struct nomad_secret *mock_secret(const void *data, size_t size)
{
    struct nomad_secret *secret = size ? alloc_or_abort(sizeof *secret + size + 1) : NULL;

    if (secret) {
        secret->n = size;
        memcpy(secret->p, data, size);
    }
    return secret;
}

static const char *host_reveal(const struct nomad_secret *secret, size_t *ret_n)
{
    if (ret_n)
        *ret_n = secret ? secret->n : 0;
    return secret ? secret->p : "";
}

void mock_secret_free(struct nomad_secret *secret)
{
    if (secret)
        explicit_bzero(secret, sizeof *secret + secret->n);
    free(secret);
}

/* ---- creation and release ---------------------------------------------------------- */
struct nomad_mock *nomad_mock_new(const struct nomad_plugin *plugin, const void *config)
{
    struct nomad_mock *mock = alloc_or_abort(sizeof *mock);

    mock->plugin = plugin;
    mock->host = (struct nomad_host){
        .size = sizeof mock->host,
        .abi_minor = NOMAD_ABI_MINOR,
        .fail = host_fail,
        .log = host_log,
        .timer = host_timer,
        .timer_stop = host_timer_stop,
        .changed = host_changed,
        .http = host_http,
        .http_free = host_http_free,
        .secret = mock_secret,
        .reveal = host_reveal,
        .secret_free = mock_secret_free,
        .driver = plugin->kind == NOMAD_DRIVER ? &driver_host : NULL,
    };
    snprintf(mock->dir, sizeof mock->dir, "/tmp/nomad-mock-XXXXXX");
    if (!mkdtemp(mock->dir))
        abort();
    mock->in = (struct nomad_instance){ .size = sizeof mock->in,
                                        .ref = NOMAD_REF_INSTANCE,
                                        .host = &mock->host,
                                        .config = config,
                                        .state = alloc_or_abort(plugin->state_size + 1),
                                        .data_dir = mock->dir,
                                        .node_id = "" };
    if (plugin->init && plugin->init(&mock->in) < 0) {
        fprintf(stderr, "init: %s\n", mock->reason);
        rmdir(mock->dir);
        free(mock->in.state);
        free(mock);
        return NULL;
    }
    return mock;
}

static void task_free(struct mock_task *task)
{
    if (task->has_thread) {
        kill(task->pid, SIGKILL);
        pthread_join(task->thread, NULL);
    }
    rmdir(task->local);
    rmdir(task->secrets);
    rmdir(task->dir);
    free(task->t.state);
    free(task->out[0].p);
    free(task->out[1].p);
    free(task);
}

void nomad_mock_free(struct nomad_mock *mock)
{
    if (!mock)
        return;
    while (mock->tasks) {
        struct mock_task *task = mock->tasks;
        mock->tasks = task->next;
        task_free(task);
    }
    if (mock->plugin->fini)
        mock->plugin->fini(&mock->in);
    while (mock->timers) {
        struct timer *timer = mock->timers;
        mock->timers = timer->next;
        free(timer);
    }
    for (int i = 0; i < 4; i++)
        free(mock->kept[i].p);
    rmdir(mock->dir);
    free(mock->in.state);
    free(mock);
}

struct nomad_instance *nomad_mock_instance(struct nomad_mock *mock)
{
    return &mock->in;
}

static const struct nomad_schema *state_schema(const struct nomad_mock *mock)
{
    const struct nomad_driver *driver = mock->plugin->ops;

    return mock->plugin->kind == NOMAD_DRIVER ? driver->task_state : NULL;
}

struct nomad_task *nomad_mock_task(struct nomad_mock *mock, const void *config)
{
    static const char *const env[] = { "PATH=/usr/local/bin:/usr/bin:/bin", NULL };
    struct mock_task *task = alloc_or_abort(sizeof *task);
    const struct nomad_schema *schema = state_schema(mock);

    task->mock = mock;
    snprintf(task->id, sizeof task->id, "task-%llu", (unsigned long long)++mock->ids);
    snprintf(task->dir, sizeof task->dir, "/tmp/nomad-mock-XXXXXX");
    if (!mkdtemp(task->dir))
        abort();
    snprintf(task->local, sizeof task->local, "%s/local", task->dir);
    snprintf(task->secrets, sizeof task->secrets, "%s/secrets", task->dir);
    mkdir(task->local, 0700);
    mkdir(task->secrets, 0700);
    task->resources = (struct nomad_resources){ .size = sizeof task->resources,
                                                .cpu_mhz = 100,
                                                .cpuset = "",
                                                .memory_bytes = 64 << 20,
                                                .node_cpu_mhz = 1000,
                                                .cpu_percent = 10 };
    task->network = (struct nomad_task_network){
        .size = sizeof task->network, .mode = "", .netns = "", .hostname = ""
    };
    task->t = (struct nomad_task){
        .size = sizeof task->t,
        .ref = NOMAD_REF_TASK,
        .host = &mock->host,
        .instance = &mock->in,
        .id = task->id,
        .alloc_id = task->id,
        .alloc_name = "job.group[0]",
        .name = "task",
        .job_id = "job",
        .job_name = "job",
        .group = "group",
        .ns = "default",
        .node_id = "",
        .node_name = "",
        .user = "",
        .alloc_dir = task->dir,
        .task_dir = task->dir,
        .local_dir = task->local,
        .secrets_dir = task->secrets,
        .shared_dir = task->dir,
        .env = env,
        .config = config,
        .state = alloc_or_abort(schema ? schema->object_size : 1),
        .resources = &task->resources,
        .network = &task->network,
        .kill_timeout = { 5000000000 },
        .kill_signal = "",
    };
    pthread_mutex_lock(&lock);
    task->next = mock->tasks;
    mock->tasks = task;
    pthread_mutex_unlock(&lock);
    return &task->t;
}

static size_t kind_size(uint16_t kind)
{
    switch (kind) {
    case NOMAD_BOOL:
        return sizeof(bool);
    case NOMAD_STRINGS:
        return sizeof(nomad_strings);
    case NOMAD_MAP:
        return sizeof(nomad_map);
    case NOMAD_BLOCKS:
        return sizeof(nomad_blocks);
    default:
        return 8;
    }
}

struct nomad_task *nomad_mock_again(struct nomad_task *old)
{
    struct nomad_mock *mock = mock_task_of(old)->mock;
    const struct nomad_schema *schema = state_schema(mock);
    struct nomad_task *task = nomad_mock_task(mock, old->config);

    task->id = old->id;
    for (uint32_t i = 0; schema && i < schema->n; i++) {
        const struct nomad_field *field =
            (const struct nomad_field *)((const char *)schema->fields +
                                         i * schema->field_size);
        memcpy((char *)task->state + field->offset,
               (const char *)old->state + field->offset, kind_size(field->kind));
    }
    return task;
}

/* ---- recorded calls ---------------------------------------------------------------- */
const char *nomad_mock_reason(struct nomad_mock *mock)
{
    return mock->reason;
}

const char *nomad_mock_log(struct nomad_mock *mock)
{
    return mock->log;
}

const char *nomad_mock_event(struct nomad_task *task)
{
    return mock_task_of(task)->event;
}

const struct nomad_exit *nomad_mock_exit(struct nomad_task *task)
{
    return nomad_mock_exits(task) ? &mock_task_of(task)->exit : NULL;
}

int nomad_mock_exits(struct nomad_task *task)
{
    int n;

    pthread_mutex_lock(&lock);
    n = mock_task_of(task)->exits;
    pthread_mutex_unlock(&lock);
    return n;
}

int nomad_mock_wait_exit(struct nomad_task *task, int64_t timeout_ns)
{
    struct timespec until;
    int r = 0;

    clock_gettime(CLOCK_REALTIME, &until);
    until.tv_sec += (time_t)((until.tv_nsec + timeout_ns) / 1000000000);
    until.tv_nsec = (until.tv_nsec + timeout_ns) % 1000000000;
    pthread_mutex_lock(&lock);
    while (!mock_task_of(task)->exits && r == 0)
        r = pthread_cond_timedwait(&change, &lock, &until);
    r = mock_task_of(task)->exits ? 0 : -1;
    pthread_mutex_unlock(&lock);
    return r;
}

const char *nomad_mock_output(struct nomad_task *task, int stream)
{
    const char *p = mock_task_of(task)->out[stream == NOMAD_STDERR].p;

    return p ? p : "";
}

int nomad_mock_changes(struct nomad_mock *mock)
{
    return mock->changes;
}

int nomad_mock_saves(struct nomad_task *task)
{
    return mock_task_of(task)->saves;
}

void nomad_mock_advance(struct nomad_mock *mock, int64_t ns)
{
    int64_t until = mock->now + ns;

    for (;;) {
        struct timer *timer;
        pthread_mutex_lock(&lock);
        timer = mock->timers;
        if (!timer || timer->at > until) {
            mock->now = until;
            pthread_mutex_unlock(&lock);
            return;
        }
        mock->timers = timer->next;
        mock->now = timer->at > mock->now ? timer->at : mock->now;
        pthread_mutex_unlock(&lock);
        timer->fn(timer->arg);
        free(timer);
    }
}

void nomad_mock_unwanted(struct nomad_task *task)
{
    pthread_mutex_lock(&lock);
    mock_task_of(task)->unwanted = true;
    pthread_mutex_unlock(&lock);
}

void nomad_mock_http(struct nomad_mock *mock,
                     int (*fn)(void *arg, const struct nomad_http_request *rq,
                               struct nomad_http_response *rs),
                     void *arg)
{
    mock->http = fn;
    mock->http_arg = arg;
}

void nomad_mock_body(struct nomad_http_response *rs, const char *text)
{
    free(rs->impl);
    rs->impl = strdup(text);
    rs->body = rs->impl;
    rs->body_n = strlen(text);
}
