/* SPDX-License-Identifier: Apache-2.0 */
/* An example of a blob store: each object is a file in one folder. The file name is the
 * key, with ':' instead of '/'.
 *
 * nomad/blob.h describes what a store must do. */
#include <dirent.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "nomad/blob.h"

#define PATH_BYTES 4096
#define NEW ".new" /* suffix of a file that is being written */

struct settings {
    const char *folder;
};
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct settings, folder, .flags = NOMAD_REQUIRED,
                .doc = "Folder that contains the objects. It must exist."),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct settings, settings_rows);

static void text_replace(char *s, char from, char to)
{
    for (; *s; s++)
        if (*s == from)
            *s = to;
}

/* Formats the path of an object. Rejects keys that cannot be a file name. */
static int path_format(struct nomad_instance *in, const char *key, const char *ending,
                       char ret[PATH_BYTES])
{
    const struct settings *s = in->config;
    int n = snprintf(ret, PATH_BYTES, "%s/%s%s", s->folder, key, ending);

    if (!*key || *key == '.' || strchr(key, ':') || n < 0 || n >= PATH_BYTES)
        return nomad_fail(in, -EINVAL, "this store does not support the key '%s'", key);
    text_replace(ret + strlen(s->folder) + 1, '/', ':');
    return 0;
}

/* Writes a new file, and renames it when it is complete: readers see the old object or
 * the new one. */
static int template_put(struct nomad_instance *in, const struct nomad_blob_put *rq)
{
    char path[PATH_BYTES], new_path[PATH_BYTES], buf[65536];
    int r = path_format(in, rq->key, "", path);
    int64_t n = 1;
    FILE *f;

    if (r == 0)
        r = path_format(in, rq->key, NEW, new_path);
    if (r < 0)
        return r;
    f = fopen(new_path, "we");
    if (!f)
        return nomad_fail(in, -errno, "cannot create '%s': %s", new_path,
                          strerror(errno));
    while (r == 0 && (n = rq->read(rq->ref, buf, sizeof buf)) > 0)
        r = fwrite(buf, 1, (size_t)n, f) == (size_t)n ? 0 : -errno;
    if (r == 0)
        r = n < 0 ? (int)n : fflush(f) || fsync(fileno(f)) ? -errno : 0;
    fclose(f);
    if (r == 0 && (rq->only_new ? link(new_path, path) : rename(new_path, path)) < 0)
        r = -errno;
    if (r < 0 || rq->only_new)
        unlink(new_path);
    return r < 0 ? nomad_fail(in, r, "cannot write '%s': %s", path, strerror(-r)) : 0;
}

static int template_get(struct nomad_instance *in, const struct nomad_blob_get *rq)
{
    char path[PATH_BYTES], buf[65536];
    int r = path_format(in, rq->key, "", path);
    size_t n;
    FILE *f;

    if (r < 0)
        return r;
    f = fopen(path, "re");
    if (!f)
        return nomad_fail(in, -errno, "cannot open '%s': %s", path, strerror(errno));
    while (r == 0 && (n = fread(buf, 1, sizeof buf, f)) > 0)
        r = rq->write(rq->ref, buf, n);
    if (r == 0 && ferror(f))
        r = nomad_fail(in, -EIO, "cannot read '%s'", path);
    fclose(f);
    return r;
}

/* Compares file names in the order of their keys. */
static int entry_compare(const struct dirent **a, const struct dirent **b)
{
    const char *x = (*a)->d_name, *y = (*b)->d_name;

    for (; *x && *x == *y; x++, y++)
        ;
    return (*x == ':' ? '/' : (unsigned char)*x) - (*y == ':' ? '/' : (unsigned char)*y);
}

static int template_list(struct nomad_instance *in, const struct nomad_blob_list *rq)
{
    const struct settings *s = in->config;
    struct dirent **v;
    int n = scandir(s->folder, &v, NULL, entry_compare);

    if (n < 0)
        return nomad_fail(in, -errno, "cannot read '%s': %s", s->folder, strerror(errno));
    for (int i = 0; i < n; i++) {
        char *key = v[i]->d_name, path[PATH_BYTES];
        size_t len = strlen(key);
        struct stat st;

        snprintf(path, sizeof path, "%s/%s", s->folder, key);
        text_replace(key, ':', '/');
        if (*key != '.' && (len < strlen(NEW) || strcmp(key + len - strlen(NEW), NEW)) &&
            !strncmp(key, rq->prefix, strlen(rq->prefix)) && stat(path, &st) == 0)
            rq->item(rq->ref,
                     &(struct nomad_blob_info){
                         .size = sizeof(struct nomad_blob_info),
                         .key = key,
                         .bytes = st.st_size,
                         .at_ns = st.st_mtim.tv_sec * 1000000000LL + st.st_mtim.tv_nsec,
                     });
        free(v[i]);
    }
    free(v);
    return 0;
}

static int template_remove(struct nomad_instance *in, const char *key)
{
    char path[PATH_BYTES];
    int r = path_format(in, key, "", path);

    if (r == 0 && unlink(path) < 0 && errno != ENOENT)
        r = nomad_fail(in, -errno, "cannot delete '%s': %s", path, strerror(errno));
    return r;
}

static const struct nomad_blob blob = {
    .size = sizeof blob,
    .put = template_put,
    .get = template_get,
    .list = template_list,
    .remove = template_remove,
};
NOMAD_PLUGIN(BLOB, "template", "1.0.0", &blob, .config = &settings_schema);
