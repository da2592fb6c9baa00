/* SPDX-License-Identifier: Apache-2.0 */
/* Copies the task's environment and the files of templates, artifacts and identities to a
 * pod, which has no access to the task's folders.
 *
 * The environment and the files are sent as secrets of the cluster, because a template
 * can contain a password. The secret NAME-env is the base of the container's environment.
 * The secret NAME-files is mounted at /secrets, and each file of local/ is mounted
 * separately, so that the task can write next to it. Changes in secrets/ while the pod
 * runs, such as a renewed token, are copied, too.
 *
 * The kubelet updates all files of a secret at once: within seconds if the pod changes at
 * the same time, otherwise within two minutes. /secrets/.nomad-revision names the version
 * that the container has. A signal about a changed file is delayed until the container
 * has the new version. */
#include <ctype.h>
#include <dirent.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/text/text.h"
#include "kube.h"

#define BYTES_MAX (1 << 20) /* size limit of a secret in the cluster */
#define DEPTH_MAX 16
/* Empty files also need memory and time, and another task can create any number. */
#define ENTRIES_MAX 4096
#define REVISION ".nomad-revision"
#define FILES_NOTE "nomad.files" /* annotation with the latest revision */
#define SHOW_S 90                /* maximum wait for the kubelet to update the files */
#define NO_SHELL_S 5 /* the wait if the container has no shell to check the files */

/* ---- environment ------------------------------------------------------------------- */
static bool variable_name_is_valid(const char *s, size_t n)
{
    if (!n || isdigit((unsigned char)*s))
        return false;
    for (size_t i = 0; i < n; i++)
        if (!isalnum((unsigned char)s[i]) && !strchr("-_.", s[i]))
            return false;
    return true;
}

static json_t *json_from_base64(const void *p, size_t n)
{
    char *text = text_base64(p, n);
    json_t *v = json_string(text);

    free(text);
    return v;
}

json_t *files_env(struct nomad_task *t)
{
    json_t *data = json_object();

    for (const char *const *e = t->env; e && *e; e++) {
        const char *eq = strchr(*e, '=');
        char name[256];

        if (!eq)
            continue;
        snprintf(name, sizeof name, "%.*s", (int)(eq - *e), *e);
        if (variable_name_is_valid(*e, (size_t)(eq - *e)) &&
            (size_t)(eq - *e) < sizeof name)
            json_object_set_new(data, name, json_from_base64(eq + 1, strlen(eq + 1)));
        else
            nomad_warn(t,
                       "environment variable '%s' is skipped: Kubernetes does not "
                       "support its name",
                       name);
    }
    return data;
}

/* ---- files ------------------------------------------------------------------------- */
struct walk {
    struct nomad_task *t;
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
static int walk_file_mode(const struct walk *walk, const struct stat *st)
{
    mode_t mode = st->st_mode & 0777, owner = mode & 0500;

    return (int)(*walk->t->user ? mode | owner >> 3 | owner >> 6 : mode);
}

static void walk_add_file(struct walk *w, const char *root, const char *path, int fd,
                          const struct stat *st)
{
    size_t size = (size_t)st->st_size;
    char key[128], *p;
    ssize_t n;

    w->bytes += size;
    if (w->bytes > BYTES_MAX) {
        w->r = nomad_fail(w->t, -EFBIG,
                          "the task's folders local and secrets contain more than 1 MiB "
                          "('%s'), which is the limit for secrets of the cluster: add "
                          "large files to the image, or mount a volume",
                          path);
        return;
    }
    p = malloc(size + 1);
    n = p ? read(fd, p, size) : -1;
    if (n < 0) {
        w->r = nomad_fail(w->t, -errno, "cannot read '%s': %s", path, strerror(errno));
    } else {
        secret_key_format(root, path, key, sizeof key);
        /* XOR, so that the order of the files does not matter */
        w->hash ^= text_hash(text_hash(0, key, strlen(key)), p, (size_t)n);
        json_object_set_new(w->data, key, json_from_base64(p, (size_t)n));
        json_array_append_new(w->items, json_pack("{s:s,s:s,s:i}", "key", key, "path",
                                                  path, "mode", walk_file_mode(w, st)));
        explicit_bzero(p, (size_t)n);
    }
    free(p);
}

/* Adds all regular files below a folder, and closes its descriptor. Other files are
 * ignored. */
static void walk_add_folder(struct walk *w, const char *root, const char *path, int fd,
                            int depth)
{
    DIR *d = fd < 0 ? NULL : fdopendir(fd);
    const struct dirent *e;

    if (!d && fd >= 0)
        close(fd);
    while (d && w->r == 0 && (e = readdir(d))) {
        struct stat st;
        char *sub;
        int f;

        if (!strcmp(e->d_name, ".") || !strcmp(e->d_name, ".."))
            continue;
        if (++w->entries > ENTRIES_MAX) {
            w->r =
                nomad_fail(w->t, -EFBIG,
                           "the task's folders local and secrets contain more than %d "
                           "files and folders: add them to the image, or mount a volume",
                           ENTRIES_MAX);
            break;
        }
        f = openat(dirfd(d), e->d_name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
        if (f < 0 && errno == EACCES && e->d_type != DT_SOCK)
            w->r = nomad_fail(w->t, -EACCES,
                              "the agent's user cannot read '%s' in the folder %s",
                              e->d_name, root);
        if (f < 0 || asprintf(&sub, "%s%s%s", path, *path ? "/" : "", e->d_name) < 0)
            continue;
        if (fstat(f, &st) == 0 && S_ISDIR(st.st_mode) && depth < DEPTH_MAX) {
            walk_add_folder(w, root, sub, f, depth + 1);
        } else {
            if (S_ISREG(st.st_mode))
                walk_add_file(w, root, sub, f, &st);
            close(f);
        }
        free(sub);
    }
    if (d)
        closedir(d);
}

static void revision_text(uint64_t hash, char ret[20])
{
    snprintf(ret, 20, "%016llx", (unsigned long long)hash);
}

/* Adds the file that contains the revision of all other files. */
static void add_revision(struct walk *w)
{
    char text[20], line[24];

    if (!json_array_size(w->items))
        return;
    revision_text(w->hash, text);
    json_object_set_new(
        w->data, REVISION,
        json_from_base64(line, (size_t)snprintf(line, sizeof line, "%s\n", text)));
    json_array_append_new(w->items, json_pack("{s:s,s:s,s:i}", "key", REVISION, "path",
                                              REVISION, "mode", 0444));
}

static void walk_read_all(struct walk *w, const char *root, const char *dir)
{
    if (dir && *dir)
        walk_add_folder(w, root, "",
                        open(dir, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC), 0);
}

static void mounts_add(json_t *mounts, const char *volume, const char *at,
                       const char *sub, bool readonly)
{
    json_t *m, *v;
    size_t i;

    json_array_foreach(mounts, i,
                       v) if (!strcmp(json_text(v, "mountPath"),
                                      at)) return; /* the job has its own mount there */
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

json_t *files_read(struct nomad_task *t, json_t *volumes, json_t *mounts,
                   const char *name, uint64_t *ret_hash)
{
    static const char *const shared[] = { "data", "logs", "tmp" };
    json_t *secrets = json_array(), *local = json_array(), *v;
    struct walk w = { .t = t, .data = json_object(), .items = secrets };
    char at[4200];
    size_t i;

    walk_read_all(&w, "secrets", t->secrets_dir);
    add_revision(&w);
    *ret_hash = w.hash;
    w.items = local;
    if (w.r == 0 && volumes)
        walk_read_all(&w, "local", t->local_dir);
    if (w.r == 0 && volumes) {
        volumes_add_secret(volumes, "nomad-secrets", name, secrets);
        mounts_add(mounts, "nomad-secrets", "/secrets", NULL,
                   json_array_size(secrets) > 0);
        json_array_append_new(volumes,
                              json_pack("{s:s,s:{}}", "name", "nomad-task", "emptyDir"));
        mounts_add(mounts, "nomad-task", "/local", "local", false);
        for (i = 0; i < 3; i++) {
            snprintf(at, sizeof at, "/alloc/%s", shared[i]);
            mounts_add(mounts, "nomad-task", at, shared[i], false);
        }
        if (json_array_size(local))
            volumes_add_secret(volumes, "nomad-local", name, local);
        json_array_foreach(local, i, v)
        {
            snprintf(at, sizeof at, "/local/%s", json_text(v, "path"));
            mounts_add(mounts, "nomad-local", at, json_text(v, "path"), true);
        }
    }
    json_decref(secrets);
    json_decref(local);
    if (w.r == 0)
        return w.data;
    json_decref(w.data);
    return NULL;
}

/* Changes an annotation of the pod. The kubelet checks changed pods at once, and others
 * once a minute. If the account cannot patch pods, the update waits for that periodic
 * check. */
static void pod_trigger_sync(const struct pod *p, uint64_t hash)
{
    char text[20];
    struct answer a;
    json_t *patch;

    revision_text(hash, text);
    patch = json_pack("{s:{s:{s:s}}}", "metadata", "annotations", FILES_NOTE, text);
    (void)kube_request(p->t, p->t->instance, "MERGE", patch, &a,
                       "/api/v1/namespaces/%s/pods/%s", p->namespace, p->name);
    answer_done(&a);
    json_decref(patch);
}

static void pod_refresh_files(struct pod *p)
{
    uint64_t hash = p->files;
    json_t *data = files_read(p->t, NULL, NULL, p->name, &hash), *patch;
    struct answer a;

    if (data && hash != p->files) {
        patch = json_pack("{s:O}", "data", data);
        if (kube_request(p->t, p->t->instance, "MERGE", patch, &a,
                         "/api/v1/namespaces/%s/secrets/%s-files", p->namespace,
                         p->name) == 0 &&
            a.status < 300) {
            p->files = hash;
            pod_trigger_sync(p, hash);
        } else {
            nomad_warn(
                p->t,
                "the changes of the task's secrets were not sent to its pod yet: %s",
                a.message);
        }
        answer_done(&a);
        json_decref(patch);
    }
    json_decref(data);
}

void files_refresh(struct pod *p)
{
    pthread_mutex_lock(&p->files_lock);
    pod_refresh_files(p);
    pthread_mutex_unlock(&p->files_lock);
}

enum shown { SHOWN, OTHER, UNKNOWN };

/* Reads the revision that the container has, with a shell in it. */
static enum shown files_read_revision(const struct pod *p, uint64_t hash)
{
    char line[160], text[20];
    const char *shell[] = { "/bin/sh", "-c", line };
    int64_t code;
    int r;

    revision_text(hash, text);
    snprintf(line, sizeof line,
             "test -e /secrets/" REVISION " || exit 2; read -r r < /secrets/" REVISION
             "; test \"$r\" = %s",
             text);
    r = kube_run(p->t, &(nomad_strings){ 3, shell }, 10 * SECOND, &code);
    return r < 0 || code > 1 ? UNKNOWN : code ? OTHER : SHOWN;
}

void files_wait(struct pod *p)
{
    enum shown what = OTHER;
    uint64_t hash;
    int64_t until;

    pthread_mutex_lock(&p->files_lock);
    hash = p->files;
    if (hash == p->files_shown)
        what = SHOWN;
    pthread_mutex_unlock(&p->files_lock);
    if (what == SHOWN)
        return;
    what = files_read_revision(p, hash);
    until = watch_now_ns() + (what == UNKNOWN ? NO_SHELL_S : SHOW_S) * SECOND;
    while (what != SHOWN && watch_now_ns() < until &&
           !p->t->host->driver->unwanted(p->t) &&
           pod_wait(p, POD_RUNS, SECOND / 2) < POD_ENDED)
        if (what == OTHER && files_read_revision(p, hash) == SHOWN)
            what = SHOWN; /* retry failed checks: the first one found a shell */
    pthread_mutex_lock(&p->files_lock);
    if (what != OTHER)
        p->files_shown = hash;
    pthread_mutex_unlock(&p->files_lock);
}
