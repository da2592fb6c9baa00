/* SPDX-License-Identifier: Apache-2.0 */
/* secrets-file: reads secrets from files in a folder of the node, for development or for
 * files that another program provides.
 *
 *     db.json or db with { "user": "app", "password": "x" } .... its members
 *     db with other text ...................................... member "value"
 *     db/user, db/password (as Kubernetes mounts them) ........ a member for each file */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/openat2.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "common/cloud/node_identity.h"
#include "common/text/secret_json.h"

#define FILE_MAX_BYTES (1 << 20)

struct file_settings {
    const char *dir;
    nomad_duration refresh;
    nomad_strings namespaces;
};
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct file_settings, dir, .flags = NOMAD_REQUIRED,
                .doc = "Folder of the secrets."),
    NOMAD_FIELD(struct file_settings, refresh, .dflt = "\"10s\"",
                .doc =
                    "Time between two reads of a file that a template uses. Limited by "
                    "client.template.vault_default_lease_duration."),
    NOMAD_FIELD(struct file_settings, namespaces, .dflt = "[\"default\"]",
                .doc = "Namespaces whose jobs can read the secrets. \"*\" means all."),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct file_settings, settings_rows);

static int secrets_file_init(struct nomad_instance *in)
{
    const struct file_settings *settings = in->config;

    secret_json_init();
    if (settings->dir[0] != '/')
        return nomad_fail(in, -EINVAL, "dir must be an absolute path, not '%s'",
                          settings->dir);
    return 0;
}

/* Opens a file below the folder. Paths and links that lead out of it are rejected. */
static int secret_file_open(struct nomad_instance *in, const char *path)
{
    const struct file_settings *settings = in->config;
    struct open_how how = { .flags = O_RDONLY | O_CLOEXEC | O_NONBLOCK,
                            .resolve = RESOLVE_BENEATH | RESOLVE_NO_MAGICLINKS };
    int dir = open(settings->dir, O_PATH | O_DIRECTORY | O_CLOEXEC), fd, code;

    if (dir < 0)
        return nomad_fail(in, -EAGAIN, "folder '%s': %s", settings->dir, strerror(errno));
    while (*path == '/')
        path++;
    fd = (int)syscall(SYS_openat2, dir, *path ? path : ".", &how, sizeof how);
    code = errno;
    close(dir);
    if (fd >= 0)
        return fd;
    if (code == EXDEV || code == ELOOP)
        return nomad_fail(in, -EACCES,
                          "the path '%s' leaves the folder of the "
                          "secrets",
                          path);
    if (code == ENOENT || code == ENOTDIR)
        return nomad_fail(in, -code, "the secret '%s' does not exist", path);
    return nomad_fail(in, -code, "cannot open the secret '%s': %s", path, strerror(code));
}

/* Returns the content of an open file, or NULL with a reason. The caller wipes and frees
 * it. */
static char *secret_file_read(struct nomad_instance *in, int fd, const char *path,
                              size_t *ret_n)
{
    char *p = calloc(1, FILE_MAX_BYTES + 1);
    size_t n = 0;
    ssize_t k = 1;

    while (p && n <= FILE_MAX_BYTES && (k = read(fd, p + n, FILE_MAX_BYTES + 1 - n)) > 0)
        n += (size_t)k;
    if (p && k >= 0 && n <= FILE_MAX_BYTES) {
        *ret_n = n;
        return p;
    }
    nomad_fail(in, -EIO, "'%s' cannot be read, or is larger than 1 MiB", path);
    if (p)
        explicit_bzero(p, FILE_MAX_BYTES + 1);
    free(p);
    return NULL;
}

/* Returns true if the file is probably being written: it is empty, or contains a JSON
 * object without its closing brace. */
static bool file_is_incomplete(const char *text, size_t length)
{
    size_t at = strspn(text, " \t\r\n"), next;
    json_t *value;

    if (!length || text[at] != '{')
        return !length;
    next = at + 1 + strspn(text + at + 1, " \t\r\n");
    if (text[next] && text[next] != '"')
        return false; /* other text that contains a brace */
    value = json_loadb(text, length, JSON_ALLOW_NUL, NULL);
    json_decref(value);
    return !value;
}

static json_t *secret_file_to_json(struct nomad_instance *in, int fd, const char *path)
{
    size_t n;
    char *text = secret_file_read(in, fd, path, &n);
    bool half = text && file_is_incomplete(text, n);
    json_t *value = text && !half ? secret_json_parse(text, n) : NULL;

    if (half)
        nomad_fail(in, -EINVAL, "'%s' is %s", path,
                   n ? "the JSON is incomplete" : "empty");

    if (text)
        explicit_bzero(text, n);
    free(text);
    return value;
}

/* Returns the files of a folder as members, or only their names. */
static json_t *secret_folder_to_json(struct nomad_instance *in, int fd, const char *path,
                                     bool names)
{
    json_t *all = names ? json_array() : json_object();
    DIR *dir = fdopendir(dup(fd));

    for (struct dirent *entry; dir && (entry = readdir(dir));) {
        char member[4096 + sizeof entry->d_name];
        struct stat st;
        int file;

        if (entry->d_name[0] == '.' || fstatat(fd, entry->d_name, &st, 0) < 0)
            continue;
        if (names) {
            char name[300];
            snprintf(name, sizeof name, "%s%s", entry->d_name,
                     S_ISDIR(st.st_mode) ? "/" : "");
            json_array_append_new(all, json_string(name));
            continue;
        }
        snprintf(member, sizeof member, "%s/%s", path, entry->d_name);
        file = S_ISREG(st.st_mode) ? secret_file_open(in, member) : -1;
        if (file >= 0) {
            size_t n;
            char *text = secret_file_read(in, file, path, &n);
            size_t end = n;

            while (text && end && text[end - 1] == '\n')
                end--;
            json_object_set_new(all, entry->d_name,
                                text ? json_stringn(text, end) : NULL);
            if (text)
                explicit_bzero(text, n);
            free(text);
            close(file);
        }
    }
    if (dir)
        closedir(dir);
    return all;
}

static int secrets_file_ask(struct nomad_instance *in,
                            const struct nomad_secrets_question *rq,
                            struct nomad_secrets_answer *out)
{
    const struct file_settings *settings = in->config;
    struct nomad_lease lease = { .size = sizeof lease,
                                 .id = "",
                                 .duration = settings->refresh };
    bool list = rq->verb == NOMAD_SECRETS_LIST;
    char with_ending[4096];
    const char *path = with_ending;
    struct stat st;
    json_t *value;
    int fd;

    if (node_identity_check(in, "file", &settings->namespaces, rq->session->job_ns) < 0)
        return -EACCES;
    if (rq->verb == NOMAD_SECRETS_WRITE)
        return nomad_fail(in, -ENOTSUP, "secrets in files are read-only");
    snprintf(with_ending, sizeof with_ending, "%s.json", rq->path);
    fd = list ? -1 : secret_file_open(in, with_ending);
    if (fd < 0) {
        path = rq->path;
        fd = secret_file_open(in, path);
    }
    if (fd < 0)
        return fd;
    if (fstat(fd, &st) == 0 && S_ISDIR(st.st_mode))
        value = secret_folder_to_json(in, fd, path, list);
    else
        value = list ? NULL : secret_file_to_json(in, fd, rq->path);
    close(fd);
    if (!value)
        return list ? nomad_fail(in, -ENOTDIR, "'%s' is not a folder", rq->path) : -EIO;
    if (rq->plain && !list) {
        json_t *plain = secret_json_plain(value);
        json_decref(value);
        value = plain;
    }
    secret_json_answer(out, value);
    out->lease(out->ref, &lease);
    return 0;
}

/* Reports whether the folder exists: it can be mounted after the start of the agent. */
static int secrets_file_fingerprint(struct nomad_instance *in,
                                    struct nomad_fingerprint *out)
{
    const struct file_settings *settings = in->config;
    int dir = open(settings->dir, O_PATH | O_DIRECTORY | O_CLOEXEC);
    char reason[4200];

    if (dir < 0) {
        snprintf(reason, sizeof reason, "folder '%s': %s", settings->dir,
                 strerror(errno));
        out->health(out->ref, NOMAD_UNDETECTED, reason);
        return 0;
    }
    close(dir);
    out->health(out->ref, NOMAD_HEALTHY, "Healthy");
    return 0;
}

static const struct nomad_secrets secrets = { .size = sizeof secrets,
                                              .ask = secrets_file_ask,
                                              .fingerprint = secrets_file_fingerprint };

NOMAD_PLUGIN(SECRETS, "file", "1.0.0", &secrets, .config = &settings_schema,
             .init = secrets_file_init);
