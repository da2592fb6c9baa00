/* SPDX-License-Identifier: Apache-2.0 */
/* Copies the task's environment and the files of templates, artifacts and identities to a
 * pod, which has no access to the task's folders.
 *
 * The environment and the files are sent as secrets of the cluster, because a template
 * can contain a password. The secret NAME-env is the base of the container's environment.
 * The secret NAME-files is mounted at /secrets, and each file of local/ is mounted
 * separately, so that the task can write next to it. Changes in secrets/ while the pod
 * runs, such as a renewed token, are copied, too. The kubelet never updates a file that
 * is mounted separately. So if the agent updates files in local/, the whole folder is one
 * read-only mount, like /secrets.
 *
 * The kubelet updates all files of a secret at once: within seconds if the pod changes at
 * the same time, otherwise within two minutes. The file .nomad-revision names the version
 * that the container has. A signal about a changed file is delayed until the container
 * has the new version. */
#include <ctype.h>
#include <dirent.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/task/reopen.h"
#include "common/text/text.h"
#include "kube.h"

#define BYTES_MAX (1 << 20) /* size limit of a secret in the cluster */
#define VARIABLE_BYTES_MAX (128 << 10) /* the limit of Linux with pages of 4 KiB */
#define DEPTH_MAX 16
/* Empty files also need memory and time, and another task can create any number. */
#define ENTRIES_MAX 4096
#define REVISION ".nomad-revision"
#define FILES_NOTE "nomad.files" /* annotation with the latest revision */
#define NO_SHELL_S 5 /* the wait if the container has no shell to check the files */

/* ---- environment ------------------------------------------------------------------- */
static bool variable_name_is_valid(const char *text, size_t length)
{
    if (!length || isdigit((unsigned char)*text))
        return false;
    for (size_t i = 0; i < length; i++)
        if (!isalnum((unsigned char)text[i]) && !strchr("-_.", text[i]))
            return false;
    return true;
}

static json_t *json_from_base64(const void *data, size_t size)
{
    char *text = text_base64(data, size);
    json_t *value = json_string(text);

    free(text);
    return value;
}

static bool container_has_variable(const json_t *container, const char *name,
                                   size_t length)
{
    const json_t *variable;
    size_t i;

    json_array_foreach (json_object_get(container, "env"), i, variable) {
        const char *other = json_text(variable, "name");

        if (!strncmp(other, name, length) && !other[length])
            return true;
    }
    return false;
}

int files_check_env(struct nomad_task *task, const json_t *container)
{
    size_t total = 0;

    for (const char *const *entry = task->env; entry && *entry; entry++) {
        size_t length = strlen(*entry), name_length = strcspn(*entry, "=");

        if (name_length == length || !variable_name_is_valid(*entry, name_length))
            continue;
        if (length >= VARIABLE_BYTES_MAX &&
            !container_has_variable(container, *entry, name_length))
            return nomad_fail(task, -EINVAL,
                              "the variable %.*s is too long: Linux accepts less than "
                              "%d KiB; write the text to a file with a template, or set "
                              "update.prefetch = false if your nodes accept more",
                              (int)name_length, *entry, VARIABLE_BYTES_MAX >> 10);
        total += length - name_length - 1;
    }
    if (total <= BYTES_MAX)
        return 0;
    return nomad_fail(task, -EINVAL,
                      "the variables are too long together: a secret of Kubernetes holds "
                      "1 MiB; move the data to a volume");
}

json_t *files_env(struct nomad_task *task)
{
    json_t *data = json_object();

    for (const char *const *e = task->env; e && *e; e++) {
        const char *eq = strchr(*e, '=');
        char name[256];

        if (!eq)
            continue;
        snprintf(name, sizeof name, "%.*s", (int)(eq - *e), *e);
        if (variable_name_is_valid(*e, (size_t)(eq - *e)) &&
            (size_t)(eq - *e) < sizeof name)
            json_object_set_new(data, name, json_from_base64(eq + 1, strlen(eq + 1)));
        else
            nomad_warn(task,
                       "environment variable '%s' is skipped: Kubernetes does not "
                       "support its name",
                       name);
    }
    return data;
}

/* ---- files ------------------------------------------------------------------------- */
struct kubernetes_walk {
    struct nomad_task *task;
    json_t *data;  /* content of the secret */
    json_t *items; /* maps keys to paths */
    size_t bytes, entries;
    uint64_t hash;
    int r;
};

/* Formats the key of a file: keys cannot contain slashes. */
static void secret_key_format(const char *root, const char *path, char *out, size_t size)
{
    uint64_t h = text_hash(text_hash(0, root, strlen(root)), path, strlen(path));
    const char *base = strrchr(path, '/') ? strrchr(path, '/') + 1 : path;
    int n = snprintf(out, size, "%08x.%.100s", (unsigned)(h ^ h >> 32), base);

    for (char *p = out; p < out + n; p++)
        if (!isalnum((unsigned char)*p) && !strchr("-_.", *p))
            *p = '_';
}

/* Returns the mode of a file in the pod. The file belongs to root there, so a task with
 * another user needs the owner's permissions to read and to execute. */
static int walk_file_mode(const struct kubernetes_walk *walk, const struct stat *st)
{
    mode_t mode = st->st_mode & 0777, owner = mode & 0500;
    bool has_user = *walk->task->user || restricted_is_enabled(walk->task->instance);

    return (int)(has_user ? mode | owner >> 3 | owner >> 6 : mode);
}

static void walk_add_file(struct kubernetes_walk *walk, const char *root,
                          const char *path, int fd, const struct stat *st)
{
    size_t size = (size_t)st->st_size;
    char key[128], *p;
    ssize_t n;

    walk->bytes += size;
    if (walk->bytes > BYTES_MAX) {
        walk->r =
            nomad_fail(walk->task, -EFBIG,
                       "the task's folders local and secrets contain more than 1 MiB "
                       "('%s'), which is the limit for secrets of the cluster: add "
                       "large files to the image, or mount a volume",
                       path);
        return;
    }
    p = malloc(size + 1);
    n = p ? read(fd, p, size) : -1;
    if (n < 0) {
        walk->r =
            nomad_fail(walk->task, -errno, "cannot read '%s': %s", path, strerror(errno));
    } else {
        secret_key_format(root, path, key, sizeof key);
        /* XOR, so that the order of the files does not matter */
        walk->hash ^= text_hash(text_hash(0, key, strlen(key)), p, (size_t)n);
        json_object_set_new(walk->data, key, json_from_base64(p, (size_t)n));
        json_array_append_new(walk->items,
                              json_pack("{s:s,s:s,s:i}", "key", key, "path", path, "mode",
                                        walk_file_mode(walk, st)));
        explicit_bzero(p, (size_t)n);
    }
    free(p);
}

/* Adds all regular files below a folder, and closes its descriptor. Other files are
 * ignored. */
static void walk_add_folder(struct kubernetes_walk *walk, const char *root,
                            const char *path, int fd, int depth)
{
    DIR *dir = fd < 0 ? NULL : fdopendir(fd);
    const struct dirent *entry;

    if (!dir && fd >= 0)
        close(fd);
    while (dir && walk->r == 0 && (entry = readdir(dir))) {
        struct stat st;
        char *sub;
        int f;

        if (!strcmp(entry->d_name, ".") || !strcmp(entry->d_name, ".."))
            continue;
        if (++walk->entries > ENTRIES_MAX) {
            walk->r =
                nomad_fail(walk->task, -EFBIG,
                           "the task's folders local and secrets contain more than %d "
                           "files and folders: add them to the image, or mount a volume",
                           ENTRIES_MAX);
            break;
        }
        f = openat(dirfd(dir), entry->d_name, O_PATH | O_NOFOLLOW | O_CLOEXEC);
        f = file_reopen(f, false);
        if (f < 0 && errno == EACCES && entry->d_type != DT_SOCK)
            walk->r = nomad_fail(walk->task, -EACCES,
                                 "the agent's user cannot read '%s' in the folder %s",
                                 entry->d_name, root);
        if (f < 0 || asprintf(&sub, "%s%s%s", path, *path ? "/" : "", entry->d_name) < 0)
            continue;
        if (fstat(f, &st) == 0 && S_ISDIR(st.st_mode) && depth < DEPTH_MAX) {
            walk_add_folder(walk, root, sub, f, depth + 1);
        } else {
            if (S_ISREG(st.st_mode))
                walk_add_file(walk, root, sub, f, &st);
            close(f);
        }
        free(sub);
    }
    if (dir)
        closedir(dir);
}

static void revision_text(uint64_t hash, char ret[20])
{
    snprintf(ret, 20, "%016llx", (unsigned long long)hash);
}

/* Adds the file that contains the revision of all other files. */
static void add_revision(struct kubernetes_walk *walk, json_t *items)
{
    char text[20], line[24];

    if (!json_array_size(items))
        return;
    revision_text(walk->hash, text);
    json_object_set_new(
        walk->data, REVISION,
        json_from_base64(line, (size_t)snprintf(line, sizeof line, "%s\n", text)));
    json_array_append_new(items, json_pack("{s:s,s:s,s:i}", "key", REVISION, "path",
                                           REVISION, "mode", 0444));
}

static void walk_read_all(struct kubernetes_walk *walk, const char *root, const char *dir)
{
    if (dir && *dir)
        walk_add_folder(walk, root, "",
                        open(dir, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC), 0);
}

static void mounts_add(json_t *mounts, const char *volume, const char *at,
                       const char *sub, bool readonly)
{
    json_t *m, *value;
    size_t i;

    json_array_foreach (mounts, i, value)
        if (!strcmp(json_text(value, "mountPath"), at))
            return; /* the job has its own mount there */
    m = json_pack("{s:s,s:s,s:b}", "name", volume, "mountPath", at, "readOnly", readonly);
    if (sub)
        json_object_set_new(m, "subPath", json_string(sub));
    json_array_append_new(mounts, m);
}

static void volumes_add_secret(json_t *volumes, const char *name, const char *secret,
                               json_t *items)
{
    if (json_array_size(items))
        json_array_append_new(volumes, json_pack("{s:s,s:{s:s++,s:O}}", "name", name,
                                                 "secret", "secretName", secret, "-files",
                                                 "", "items", items));
    else
        json_array_append_new(volumes, json_pack("{s:s,s:{}}", "name", name, "emptyDir"));
}

static void mounts_add_local(json_t *mounts, const json_t *items, bool is_updated)
{
    char path[4200];
    size_t i;
    json_t *item;

    if (is_updated && json_array_size(items)) {
        mounts_add(mounts, "nomad-local", "/local", NULL, true);
        return;
    }
    mounts_add(mounts, "nomad-task", "/local", "local", false);
    json_array_foreach (items, i, item) {
        snprintf(path, sizeof path, "/local/%s", json_text(item, "path"));
        mounts_add(mounts, "nomad-local", path, json_text(item, "path"), true);
    }
}

json_t *files_read(struct nomad_task *task, json_t *volumes, json_t *mounts,
                   const char *name, uint64_t *ret_hash)
{
    static const char *const shared[] = { "data", "logs", "tmp" };
    json_t *secrets = json_array(), *local = json_array();
    struct kubernetes_walk walk = { .task = task,
                                    .data = json_object(),
                                    .items = secrets };
    char at[32];
    size_t i;

    walk_read_all(&walk, "secrets", task->secrets_dir);
    walk.items = local;
    if (task->updates_local_dir)
        walk_read_all(&walk, "local", task->local_dir);
    add_revision(&walk, secrets);
    add_revision(&walk, local);
    *ret_hash = walk.hash;
    if (volumes && !task->updates_local_dir)
        walk_read_all(&walk, "local", task->local_dir);
    if (walk.r == 0 && volumes) {
        volumes_add_secret(volumes, "nomad-secrets", name, secrets);
        mounts_add(mounts, "nomad-secrets", "/secrets", NULL,
                   json_array_size(secrets) > 0);
        json_array_append_new(volumes,
                              json_pack("{s:s,s:{}}", "name", "nomad-task", "emptyDir"));
        mounts_add_local(mounts, local, task->updates_local_dir);
        for (i = 0; i < 3; i++) {
            snprintf(at, sizeof at, "/alloc/%s", shared[i]);
            mounts_add(mounts, "nomad-task", at, shared[i], false);
        }
        if (json_array_size(local))
            volumes_add_secret(volumes, "nomad-local", name, local);
    }
    json_decref(secrets);
    json_decref(local);
    if (walk.r == 0)
        return walk.data;
    json_decref(walk.data);
    return NULL;
}

/* Changes an annotation of the pod. The kubelet checks changed pods at once, and others
 * once a minute. If the account cannot patch pods, the update waits for that periodic
 * check. */
static void pod_trigger_sync(const struct pod *pod, uint64_t hash)
{
    char text[20];
    struct http_answer answer;
    json_t *patch;

    revision_text(hash, text);
    patch = json_pack("{s:{s:{s:s}}}", "metadata", "annotations", FILES_NOTE, text);
    (void)kube_request(pod->task, pod->task->instance, "MERGE", patch, &answer,
                       "/api/v1/namespaces/%s/pods/%s", pod->namespace, pod->name);
    answer_done(&answer);
    json_decref(patch);
}

static bool pod_refresh_files(struct pod *pod)
{
    uint64_t hash = pod->files;
    json_t *data = files_read(pod->task, NULL, NULL, pod->name, &hash), *patch;
    struct http_answer answer;
    bool has_failed = false;

    if (data && hash != pod->files) {
        patch = json_pack("{s:O}", "data", data);
        if (kube_request(pod->task, pod->task->instance, "MERGE", patch, &answer,
                         "/api/v1/namespaces/%s/secrets/%s-files", pod->namespace,
                         pod->name) == 0 &&
            answer.status < 300) {
            pod->files = hash;
            pod_trigger_sync(pod, hash);
        } else {
            has_failed = true;
            nomad_warn(pod->task,
                       "the changes of the task's files were not sent to its pod yet: %s",
                       answer.message);
        }
        answer_done(&answer);
        json_decref(patch);
    }
    json_decref(data);
    return !has_failed;
}

bool files_refresh(struct pod *pod)
{
    bool is_sent;

    pthread_mutex_lock(&pod->files_lock);
    is_sent = pod_refresh_files(pod);
    pthread_mutex_unlock(&pod->files_lock);
    return is_sent;
}

enum shown { SHOWN, OTHER, UNKNOWN };

/* Reads the revision that the container has, with a shell in it. */
static enum shown files_read_revision(const struct pod *pod, uint64_t hash)
{
    char line[256], text[20];
    const char *shell[] = { "/bin/sh", "-c", line };
    int64_t code;
    int r;

    revision_text(hash, text);
    snprintf(line, sizeof line,
             "code=2; for f in /secrets/" REVISION " /local/" REVISION "; do "
             "test -e $f || continue; read -r r < $f; test \"$r\" = %s || exit 1; "
             "code=0; done; exit $code",
             text);
    r = kube_run(pod->task, &(nomad_strings){ 3, shell }, 10 * SECOND, &code);
    return r < 0 || code > 1 ? UNKNOWN : code ? OTHER : SHOWN;
}

/* Pauses between two attempts. Returns false if no further attempt is useful. */
static bool files_pause(struct pod *pod, int64_t until_ns)
{
    return watch_now_ns() < until_ns && !pod->task->host->driver->unwanted(pod->task) &&
           pod_wait(pod, POD_RUNS, SECOND / 2) < POD_ENDED;
}

void files_deliver(struct pod *pod, int64_t timeout_ns)
{
    enum shown what = OTHER;
    uint64_t hash;
    int64_t until = watch_now_ns() + timeout_ns;

    while (!files_refresh(pod) && files_pause(pod, until))
        ;
    pthread_mutex_lock(&pod->files_lock);
    hash = pod->files;
    if (hash == pod->files_shown)
        what = SHOWN;
    pthread_mutex_unlock(&pod->files_lock);
    if (what == SHOWN)
        return;
    what = files_read_revision(pod, hash);
    if (what == UNKNOWN)
        until = watch_now_ns() + NO_SHELL_S * SECOND;
    while (what != SHOWN && files_pause(pod, until))
        if (what == OTHER && files_read_revision(pod, hash) == SHOWN)
            what = SHOWN; /* retry failed checks: the first one found a shell */
    pthread_mutex_lock(&pod->files_lock);
    if (what != OTHER)
        pod->files_shown = hash;
    pthread_mutex_unlock(&pod->files_lock);
}
