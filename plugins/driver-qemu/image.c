/* SPDX-License-Identifier: Apache-2.0 */
/* Checks that a QEMU guest's image, and the files that the image refers to, are in
 * allowed folders.
 *
 * QEMU detects the format of an image by its first bytes, and several formats name other
 * files: backing images, or files with the data. An image comes with the job, so a job
 * could use these names to read files of the node. The named files must therefore be in
 * the same allowed folders as the image itself. */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "qemu.h"

#define PATHS                                                                            \
    ": these are the allocation's folder and image_paths of the agent's plugin \"qemu\""
#define CHAIN_MAX 16 /* limit of backing images */
/* size of a VMDK's description; QEMU reads no more either */
#define DESCRIPTION_MAX 20480

static uint64_t decode_big_endian(const uint8_t *p, int n)
{
    uint64_t v = 0;

    while (n--)
        v = v << 8 | *p++;
    return v;
}

static uint64_t decode_little_endian(const uint8_t *p, int n)
{
    uint64_t v = 0;

    while (n--)
        v = v << 8 | p[n];
    return v;
}

static bool image_path_is_below(const char *path, const char *dir)
{
    char real[QEMU_PATH_MAX];
    size_t n;

    if (!*dir || !realpath(dir, real))
        return false;
    n = strlen(real);
    return !strncmp(path, real, n) && (path[n] == '/' || !strcmp(real, "/"));
}

static bool image_path_is_allowed(const struct nomad_task *t, const char *path,
                                  const nomad_strings *dirs)
{
    for (uint32_t i = 0; i < dirs->n; i++)
        if (image_path_is_below(path, dirs->v[i]))
            return true;
    return image_path_is_below(path, t->task_dir) ||
           image_path_is_below(path, t->shared_dir);
}

/* ---- files that an image refers to ------------------------------------------------- */
struct image {
    int fd;
    uint8_t head[512];
    char backing[1024]; /* name of the backing image; "": none */
    const char *apart;  /* why this driver rejects the image, or NULL */
};

/* Reads QEMU's own formats. The header contains the position of the backing image's name.
 */
static void image_read_qcow(struct image *m)
{
    uint64_t at = decode_big_endian(m->head + 8, 8),
             n = decode_big_endian(m->head + 16, 4);

    if (decode_big_endian(m->head + 4, 4) >= 3 &&
        (decode_big_endian(m->head + 72, 8) & 4))
        m->apart = "its data is in another file";
    else if (at && (n >= sizeof m->backing || at > INT64_MAX ||
                    pread(m->fd, m->backing, n, (off_t)at) != (ssize_t)n))
        m->apart = "the name of its base image cannot be read";
}

static void image_read_vmdk(struct image *m)
{
    uint64_t at = decode_little_endian(m->head + 28, 8),
             n = decode_little_endian(m->head + 36, 8);
    char *text = calloc(1, DESCRIPTION_MAX + 1);

    if (!text || at > INT64_MAX / 512)
        m->apart = "its VMDK descriptor cannot be read";
    else if (decode_little_endian(m->head + 12, 8) == 0)
        m->apart = "its data is in other files";
    else if (n && pread(m->fd, text, DESCRIPTION_MAX, (off_t)at * 512) > 0 &&
             memmem(text, DESCRIPTION_MAX, "parentFileNameHint", 18))
        m->apart = "VMDK images with a base image are not supported";
    free(text);
}

static void image_read_header(struct image *m)
{
    if (!memcmp(m->head, "QFI\xfb", 4))
        image_read_qcow(m);
    else if (!memcmp(m->head, "QED\0", 4) && (m->head[16] & 1))
        m->apart = "QED images with a base image are not supported";
    else if (!memcmp(m->head, "KDMV", 4))
        image_read_vmdk(m);
    else if (!memcmp(m->head, "COWD", 4) || !memcmp(m->head, "version=", 8) ||
             memchr("# \r\n", m->head[0], 4))
        m->apart = "it is a VMDK image that consists of several "
                   "files"; /* a text descriptor that names the files */
}

static int image_read_bytes(struct nomad_task *t, const char *path, struct image *m)
{
    struct stat st;
    int r = 0;

    m->fd = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK | O_NOCTTY);
    /* After the first start, the image belongs to the user of an isolated QEMU, and the
     * agent may be unable to read it. Such a QEMU sees only allowed folders anyway. */
    if (m->fd < 0 && errno == EACCES &&
        ((const struct settings *)t->instance->config)->hardened)
        return 0;
    if (m->fd < 0 || fstat(m->fd, &st) < 0)
        r = nomad_fail(t, -errno, "image '%s' cannot be read: %s", path, strerror(errno));
    else if (!S_ISREG(st.st_mode) && !S_ISBLK(st.st_mode))
        r = nomad_fail(t, -EINVAL, "image '%s' is not a file", path);
    else if (pread(m->fd, m->head, sizeof m->head, 0) < 0)
        r = nomad_fail(t, -errno, "image '%s' cannot be read: %s", path, strerror(errno));
    if (r == 0)
        image_read_header(m);
    if (m->fd >= 0)
        close(m->fd);
    return r;
}

/* Replaces path, which is the path of the image m, with the path of its backing image. */
static int image_follow_backing(struct nomad_task *t, const struct image *m,
                                const nomad_strings *dirs, char path[QEMU_PATH_MAX])
{
    char text[QEMU_PATH_MAX + sizeof m->backing], real[QEMU_PATH_MAX];

    if (strcspn(m->backing, ":") < strcspn(m->backing, "/"))
        return nomad_fail(t, -EACCES, "the base image of '%s', '%s', is not a file", path,
                          m->backing);
    snprintf(text, sizeof text, "%.*s%s",
             m->backing[0] == '/' ? 0 : (int)(strrchr(path, '/') + 1 - path), path,
             m->backing);
    if (!realpath(text, real))
        return nomad_fail(
            t, -errno, "image '%s' has the base image '%s', which cannot be accessed: %s",
            path, m->backing, strerror(errno));
    if (!image_path_is_allowed(t, real, dirs))
        return nomad_fail(t, -EACCES,
                          "image '%s' has the base image '%s', which is not in the "
                          "allowed paths" PATHS,
                          path, real);
    memcpy(path, real, sizeof real);
    return 0;
}

/* Fallback if image_path does not match the file name of the artifact: if the folder that
 * image_path points into contains exactly one file, selects that file. A task event names
 * the selected file. */
static bool image_find_only_file(struct nomad_task *t, const char *name,
                                 const char *missing, const nomad_strings *dirs,
                                 char path[QEMU_PATH_MAX])
{
    const char *slash = strrchr(missing, '/');
    char folder[QEMU_PATH_MAX], found[256] = "", text[QEMU_PATH_MAX + 512];
    struct dirent *e;
    int count = 0;
    DIR *d;

    snprintf(folder, sizeof folder, "%.*s", (int)(slash - missing), missing);
    d = *name == '/' ? NULL : opendir(folder);
    while (d && (e = readdir(d)) != NULL)
        if (e->d_name[0] != '.') {
            snprintf(found, sizeof found, "%s", e->d_name);
            count += e->d_type == DT_REG ? 1 : 2; /* a folder is not an image */
        }
    if (d)
        closedir(d);
    snprintf(text, sizeof text, "%s/%s", folder, found);
    if (count != 1 || !realpath(text, path) || !image_path_is_allowed(t, path, dirs))
        return false;
    snprintf(
        text, sizeof text,
        "image_path '%.200s' does not exist: '%s' is used, the only file in this folder",
        name, found);
    t->host->driver->event(t, text);
    return true;
}

int image_find(struct nomad_task *t, const char *name, const nomad_strings *dirs,
               char path[QEMU_PATH_MAX])
{
    const struct settings *settings = t->instance->config;
    char text[QEMU_PATH_MAX], at[QEMU_PATH_MAX];

    snprintf(text, sizeof text, "%s%s%s", *name == '/' ? "" : t->task_dir,
             *name == '/' ? "" : "/", name);
    /* As in image_read_bytes(), a folder of the task can be closed to the agent. */
    if (settings->hardened && *name != '/' && !strstr(name, "..") &&
        access(text, F_OK) < 0 && errno == EACCES) {
        memcpy(path, text, sizeof text);
        return 0;
    }
    if (!realpath(text, path) && !image_find_only_file(t, name, text, dirs, path))
        return nomad_fail(t, -ENOENT, "image_path '%s': %s", name, strerror(ENOENT));
    if (!image_path_is_allowed(t, path, dirs))
        return nomad_fail(t, -EACCES, "image_path is not in the allowed paths" PATHS);
    memcpy(at, path, sizeof at);
    for (int i = 0; i < CHAIN_MAX; i++) {
        struct image m = { 0 };
        int r = image_read_bytes(t, at, &m);

        if (r == 0 && m.apart)
            r = nomad_fail(t, -EACCES, "image '%s' is rejected: %s", at, m.apart);
        if (r < 0 || !*m.backing)
            return r;
        r = image_follow_backing(t, &m, dirs, at);
        if (r < 0)
            return r;
    }
    return nomad_fail(t, -ELOOP, "image '%s' has too many base images", path);
}
