/* SPDX-License-Identifier: Apache-2.0 */
/* Runs each download of a fetch plugin in a confined child process of the worker.
 *
 * The child writes its result and its temporary files into two new folders beside the
 * destination, so they count toward the disk of the allocation and are removed with it.
 * The worker then moves the result to the destination. If the worker is root, both
 * folders belong to the child's user. Other processes of this user cannot reach them,
 * because the folder of the destination is private. */
#include <fcntl.h>
#include <poll.h>
#include <pwd.h>
#include <sched.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/confine.h"
#include "base/artifact_filter.h"
#include "base/destination.h"
#include "base/mounts.h"
#include "base/text/strings.h"
#include "base/text/url.h"
#include "executor/executor.h"
#include "plugin/kinds/fetch.h"
#include "plugin/plugin.h"
#include "plugin/worker/fetch_reads.h"
#include "plugin/worker/worker.h"

#define RESULT_NAME "file"
/* Programs create sockets below TMPDIR, and the path of a socket must be short. */
#define TMPDIR_LENGTH_MAX 26

/* Memory that the worker and the child share. */
struct fetch_shared {
    atomic_bool is_canceled; /* set by the worker */
    bool has_returned;       /* the plugin has set the following members */
    int code;
    struct nomad_fetch_result result;
    char reason[1024];
};

/* FOLDER_ALIAS is a short path to FOLDER_TEMPORARY, and can be missing. It is a link, or
 * for a worker of root a mount point, because the child then has another user. */
enum { FOLDER_RESULT, FOLDER_TEMPORARY, FOLDER_ALIAS, FOLDER_COUNT };

struct fetch_process {
    struct worker *worker;
    const struct nomad_fetch_request *request;
    bool is_isolated;
    const struct fetch_download *download;
    char ssh_folder[PATH_MAX]; /* of the user, for a plugin that runs programs */
    uid_t user;
    gid_t group;
    enum nm_file_access access;
    char *folders[FOLDER_COUNT];
    size_t folder_count;
    struct fetch_shared *shared;
};

static int fetch_fail(int code, const char *what, const char *detail)
{
    _cleanup_free_ char *text = nm_asprintf("%s: %s", what, detail);

    return reason_set(code, text);
}

/* ---- the child --------------------------------------------------------------------- */
static int child_on_progress(void *ref, int64_t done, int64_t total)
{
    struct fetch_shared *shared = ref;

    (void)done;
    (void)total;
    return atomic_load(&shared->is_canceled) ? -ECANCELED : 0;
}

/* The child has no connection to the agent, which also logs the output of workers. */
static void child_log(const void *ref, int severity, const char *format, ...)
{
    char text[2048];
    va_list arguments;

    (void)ref;
    va_start(arguments, format);
    vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);
    nm_url_hide_users(text, sizeof text);
    if (severity != NOMAD_DEBUG)
        dprintf(STDERR_FILENO, "%s\n", text);
}

/* Returns true if the plugin's settings give the node's cloud identity to this job. */
static bool fetch_uses_node_identity(const struct fetch_process *process)
{
    const struct nomad_schema *schema = process->worker->plugin.config;
    const char *settings = process->worker->instance.config;

    for (uint32_t i = 0; schema && settings && i < schema->n; i++) {
        const struct nomad_field *field =
            (const void *)((const char *)schema->fields + (size_t)i * schema->field_size);
        const void *value = settings + field->offset;

        if (field->kind == NOMAD_STRINGS &&
            nm_streq(field->name, process->download->metadata_setting))
            return nm_strings_has(value, "*") ||
                   nm_strings_has(value, process->download->job_ns);
    }
    return false;
}

static bool networks_overlap_metadata(const char *networks)
{
    struct nm_ip network, metadata;

    while (nm_networks_next(&networks, &network))
        for (const char *rest = nm_metadata_networks; nm_networks_next(&rest, &metadata);)
            if (nm_ip_contains(&network, &metadata) ||
                nm_ip_contains(&metadata, &network))
                return true;
    return false;
}

static int child_deny_metadata(const struct fetch_process *process)
{
    int64_t rule = process->download->metadata;

    if (rule == FETCH_METADATA_OPEN || fetch_uses_node_identity(process) ||
        networks_overlap_metadata(nm_s(process->worker->allowed_networks)))
        return 0;
    if (metadata_deny_download() == 0 || rule == FETCH_METADATA_DENY_IF_POSSIBLE)
        return 0;
    return reason_set(-EPERM,
                      "the node cannot deny metadata services to this download: "
                      "the launcher needs root, BPF and cgroup2. The operator can allow "
                      "them with the client's option \"metadata.namespaces\"");
}

/* Sets TMPDIR. If root cannot mount, the files stay in the mount point. */
static void child_set_temporary(const struct fetch_process *process)
{
    struct mount_attr follower = { .propagation = MS_SLAVE };
    const char *alias = process->folders[FOLDER_ALIAS];

    if (alias && geteuid() == 0 && unshare(CLONE_NEWNS) == 0 &&
        mount_setattr(AT_FDCWD, "/", AT_RECURSIVE, &follower, sizeof follower) == 0)
        (void)nm_mount_bind(process->folders[FOLDER_TEMPORARY], alias, NM_MOUNT_SAFE);
    (void)setenv("TMPDIR", alias ? alias : process->folders[FOLDER_TEMPORARY], 1);
}

/* Confines the process. Returns a descriptor of the result's folder, or -errno. */
static int child_confine(const struct fetch_process *process)
{
    const char *own[] = { process->folders[FOLDER_RESULT],
                          process->folders[FOLDER_TEMPORARY], process->ssh_folder };
    int folder, code = child_deny_metadata(process);

    if (code < 0)
        return code;
    if (process->is_isolated)
        code = nm_confine_writes((const char *const *)process->folders,
                                 geteuid() == 0 ? process->folder_count : FOLDER_ALIAS);
    if (process->is_isolated && code == 0)
        code = fetch_confine_reads(process->worker, &process->download->private_paths,
                                   (struct nm_paths){ own, NM_COUNT(own) });
    if (code < 0)
        return fetch_fail(code, "cannot confine the download", NM_CONFINE_HINT);
    /* Programs inherit this descriptor. */
    folder = open(process->folders[FOLDER_RESULT], O_PATH | O_DIRECTORY);
    code = folder < 0
               ? -errno
               : nm_drop_privileges(process->user, process->group, process->access);
    if (code == 0 && process->is_isolated)
        code = artifact_filter_download();
    if (code < 0)
        return fetch_fail(code, "cannot drop the privileges", nm_code_text(code));
    return folder;
}

/* RLIMIT_AS would also count mapped files, such as the packs of a large repository. */
static void child_limit_memory(void)
{
#ifndef NM_SANITIZED /* sanitizers reserve terabytes of addresses */
    const struct rlimit limit = { NM_CONFINED_MEMORY_MAX, NM_CONFINED_MEMORY_MAX };

    (void)setrlimit(RLIMIT_DATA, &limit);
#endif
}

[[noreturn]] static void child_run(const struct fetch_process *process, pid_t parent)
{
    struct nomad_fetch_request request = *process->request;
    struct fetch_shared *shared = process->shared;
    struct worker *worker = process->worker;
    int folder;

    close(worker->fd);
    worker->fd = -1;
    worker->host.log = child_log;
    worker->denies_containers = process->download->metadata != FETCH_METADATA_OPEN;
    child_set_temporary(process);
    child_limit_memory();
    shared->code = folder = child_confine(process);
    if (prctl(PR_SET_PDEATHSIG, SIGKILL) < 0 || getppid() != parent)
        _exit(1);
    if (folder >= 0) {
        request.dest = nm_asprintf("/proc/self/fd/%d/" RESULT_NAME, folder);
        request.progress = child_on_progress;
        request.ref = shared;
        shared->code =
            worker->ops.fetch.fetch(&worker->instance, &request, &shared->result);
    }
    snprintf(shared->reason, sizeof shared->reason, "%s", reason_get());
    shared->has_returned = true;
    _exit(0);
}

/* ---- the worker -------------------------------------------------------------------- */
static int fetch_find_user(struct fetch_process *process)
{
    struct worker *worker = process->worker;
    struct passwd entry, *found = NULL;
    const char *name;
    char buffer[16384];

    process->user = process->group = NM_CONFINED_ID;
    process->access = NM_FILES_READABLE;
    if (geteuid() != 0 || !worker->ops.fetch.user)
        return 0;
    name = worker->ops.fetch.user(&worker->instance);
    (void)getpwnam_r(name, &entry, buffer, sizeof buffer, &found);
    if (!found)
        return fetch_fail(-EINVAL, "the user of the plugin does not exist", name);
    process->user = found->pw_uid;
    process->group = found->pw_gid;
    process->access = NM_FILES_OF_USER;
    return 0;
}

/* The home of the agent's user is the private data folder, but ssh has its keys there. */
static void fetch_find_ssh_folder(struct fetch_process *process)
{
    uid_t user = geteuid() == 0 ? process->user : geteuid();
    struct passwd entry, *found = NULL;
    char buffer[16384];

    if (process->worker->ops.fetch.user)
        (void)getpwuid_r(user, &entry, buffer, sizeof buffer, &found);
    if (found)
        snprintf(process->ssh_folder, sizeof process->ssh_folder, "%s/.ssh",
                 found->pw_dir);
}

/* Creates a folder for the child. Returns 0 or -errno. */
static int fetch_add_folder(struct fetch_process *process, const char *prefix,
                            const char *suffix)
{
    _cleanup_free_ char *path = nm_asprintf("%s%sXXXXXX", prefix, suffix);

    if (!mkdtemp(path))
        return -errno;
    /* If this fails, the child reports that it cannot write. */
    if (geteuid() == 0)
        (void)!lchown(path, process->user, process->group);
    process->folders[process->folder_count++] = nm_take(&path);
    return 0;
}

static int fetch_create_folders(struct fetch_process *process)
{
    const char *temporary = getenv("TMPDIR");
    int code = fetch_add_folder(process, process->request->dest, ".");

    if (code == 0)
        code = fetch_add_folder(process, process->request->dest, ".");
    if (code < 0) {
        _cleanup_free_ char *what =
            nm_asprintf("cannot create '%s'", process->request->dest);

        return fetch_fail(code, what, nm_code_text(code));
    }
    if (nm_empty(temporary) || strlen(temporary) > TMPDIR_LENGTH_MAX)
        temporary = "/tmp";
    /* Few plugins need the alias. */
    if (fetch_add_folder(process, temporary, "/fetch-") == 0 && geteuid() != 0 &&
        (rmdir(process->folders[FOLDER_ALIAS]) < 0 ||
         symlink(process->folders[FOLDER_TEMPORARY], process->folders[FOLDER_ALIAS]) < 0))
        return fetch_fail(-errno, "cannot create TMPDIR", nm_code_text(-errno));
    return 0;
}

/* Returns true if an event occurs before the monotonic time `until_ns`. */
static bool events_wait(struct pollfd *events, nfds_t count, int64_t until_ns)
{
    for (int64_t left_ns; (left_ns = until_ns - nm_mono_ns()) > 0;)
        if (poll(events, count, (int)(NM_MIN(left_ns, NM_HOUR) / NM_MILLISECOND + 1)) > 0)
            return true;
    return false;
}

/* Waits for the end of the child, and passes a cancellation on. Kills the programs that
 * it has left, which could change the result after its verification.
 *
 * Kills a late child, and then returns false. The agent would otherwise restart the
 * worker, which also runs the downloads of other jobs. */
static bool fetch_wait(const struct fetch_process *process, pid_t child,
                       struct worker_stream *stream)
{
    _cleanup_close_ int end = (int)syscall(SYS_pidfd_open, child, 0);
    struct pollfd events[] = { { .fd = end, .events = POLLIN },
                               { .fd = stream->event_fd, .events = POLLIN } };
    int64_t until_ns = thread_get_deadline() ? thread_get_deadline() : INT64_MAX;
    bool is_in_time = end < 0 || events_wait(events, NM_COUNT(events), until_ns);

    if (events[1].revents) { /* a download has no input, so this is a cancellation */
        atomic_store(&process->shared->is_canceled, true);
        is_in_time =
            events_wait(events, 1, nm_mono_ns() + process->download->cancel_grace.ns);
    }
    if (!is_in_time) /* The child leads a process group only if it is isolated. */
        (void)kill(child, SIGKILL);
    if (end >= 0)
        (void)kill(-child, SIGKILL);
    while (waitpid(child, NULL, 0) < 0 && errno == EINTR)
        ;
    return is_in_time;
}

/* Moves the result to the destination, and gives it to the worker's user. */
static int fetch_move_result(const struct fetch_process *process)
{
    _cleanup_free_ char *path =
        nm_asprintf("%s/" RESULT_NAME, process->folders[FOLDER_RESULT]);
    const char *destination = process->request->dest;

    if (rename(path, destination) < 0)
        return errno == ENOENT ? 0 : -errno;
    return geteuid() == 0 && lchown(destination, 0, getegid()) < 0 ? -errno : 0;
}

static int fetch_run_child(struct fetch_process *process, struct worker_stream *stream,
                           struct nomad_fetch_result *ret)
{
    struct fetch_shared *shared = process->shared;
    pid_t self = getpid(), child;
    int code;

    shared->result = *ret;
    child = fork();
    if (child == 0) {
        umask(022); /* Tasks must read the files, and chmod() has no effect here. */
        child_run(process, self);
    }
    if (child < 0)
        return fetch_fail(-errno, "cannot create a process", nm_code_text(-errno));
    if (!fetch_wait(process, child, stream))
        return reason_set(-ETIMEDOUT, "the download did not finish in time");
    if (!shared->has_returned)
        return reason_set(-EPIPE, "the process of the download has crashed");
    code = fetch_move_result(process);
    if (code < 0)
        return fetch_fail(code, "cannot store the download", nm_code_text(code));
    *ret = shared->result;
    shared->reason[sizeof shared->reason - 1] = '\0';
    return reason_set(shared->code, shared->reason);
}

int fetch_process_run(struct worker_job *job, const struct nomad_fetch_request *request,
                      const struct fetch_download *download,
                      struct nomad_fetch_result *ret)
{
    struct fetch_process process = { .worker = job->worker,
                                     .request = request,
                                     .is_isolated = !download->no_isolation,
                                     .download = download };
    int code;

    /* A copy of the agent would have its secrets, and locks that no thread releases. */
    if (job->worker->in_process)
        return job->worker->ops.fetch.fetch(&job->worker->instance, request, ret);
    process.shared = mmap(NULL, sizeof *process.shared, PROT_READ | PROT_WRITE,
                          MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (process.shared == MAP_FAILED)
        return fetch_fail(-errno, "cannot create a process", nm_code_text(-errno));
    code = fetch_find_user(&process);
    fetch_find_ssh_folder(&process);
    if (code == 0)
        code = fetch_create_folders(&process);
    if (code == 0)
        code = fetch_run_child(&process, job->stream, ret);
    /* The worker deletes no files by name in folders that the child could change. */
    for (size_t i = 0; i < process.folder_count; i++) {
        (void)remove(process.folders[i]);
        free(process.folders[i]);
    }
    munmap(process.shared, sizeof *process.shared);
    return code;
}
