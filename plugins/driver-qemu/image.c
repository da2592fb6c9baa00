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
#include <linux/openat2.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "common/task/reopen.h"
#include "qemu.h"

#define PATHS                                                                            \
    ": these are the allocation's folder and image_paths of the agent's plugin \"qemu\""
#define CHAIN_MAX 16 /* limit of backing images */
/* size of a VMDK's description; QEMU reads no more either */
#define DESCRIPTION_MAX 20480

static uint64_t decode_big_endian(const uint8_t *data, int n)
{
    uint64_t v = 0;

    while (n--)
        v = v << 8 | *data++;
    return v;
}

static uint64_t decode_little_endian(const uint8_t *data, int n)
{
    uint64_t v = 0;

    while (n--)
        v = v << 8 | data[n];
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

static bool image_path_is_allowed(const struct nomad_task *task, const char *path,
                                  const nomad_strings *dirs)
{
    for (uint32_t i = 0; i < dirs->n; i++)
        if (image_path_is_below(path, dirs->v[i]))
            return true;
    return image_path_is_below(path, task->task_dir) ||
           image_path_is_below(path, task->shared_dir);
}

/* ---- files that an image refers to ------------------------------------------------- */
struct qemu_image {
    int fd;
    uint8_t head[512];
    char backing[1024]; /* name of the backing image; "": none */
    const char *apart;  /* why this driver rejects the image, or NULL */
};

/* Reads QEMU's own formats. The header contains the position of the backing image's name.
 */
static void image_read_qcow(struct qemu_image *image)
{
    uint64_t at = decode_big_endian(image->head + 8, 8),
             n = decode_big_endian(image->head + 16, 4);

    if (decode_big_endian(image->head + 4, 4) >= 3 &&
        (decode_big_endian(image->head + 72, 8) & 4))
        image->apart = "its data is in another file";
    else if (at && (n >= sizeof image->backing || at > INT64_MAX ||
                    pread(image->fd, image->backing, n, (off_t)at) != (ssize_t)n))
        image->apart = "the name of its base image cannot be read";
}

static void image_read_vmdk(struct qemu_image *image)
{
    uint64_t at = decode_little_endian(image->head + 28, 8),
             n = decode_little_endian(image->head + 36, 8);
    char *text = calloc(1, DESCRIPTION_MAX + 1);

    if (!text || at > INT64_MAX / 512)
        image->apart = "its VMDK descriptor cannot be read";
    else if (decode_little_endian(image->head + 12, 8) == 0)
        image->apart = "its data is in other files";
    else if (n && pread(image->fd, text, DESCRIPTION_MAX, (off_t)at * 512) > 0 &&
             memmem(text, DESCRIPTION_MAX, "parentFileNameHint", 18))
        image->apart = "VMDK images with a base image are not supported";
    free(text);
}

static void image_read_header(struct qemu_image *image)
{
    if (!memcmp(image->head, "QFI\xfb", 4))
        image_read_qcow(image);
    else if (!memcmp(image->head, "QED\0", 4) && (image->head[16] & 1))
        image->apart = "QED images with a base image are not supported";
    else if (!memcmp(image->head, "KDMV", 4))
        image_read_vmdk(image);
    else if (!memcmp(image->head, "COWD", 4) || !memcmp(image->head, "version=", 8) ||
             memchr("# \r\n", image->head[0], 4))
        image->apart = "it is a VMDK image that consists of several "
                       "files"; /* a text descriptor that names the files */
}

/* Reads the header of the image at a real path that has been checked. Another task can
 * have replaced a folder of this path by a link since, for example to /dev. */
static int image_read_bytes(struct nomad_task *task, const char *path,
                            struct qemu_image *image)
{
    struct open_how how = { .flags = O_PATH | O_CLOEXEC, .resolve = RESOLVE_NO_SYMLINKS };
    bool is_of_job = image_path_is_below(path, task->task_dir) ||
                     image_path_is_below(path, task->shared_dir);
    struct stat st;
    int r = 0;

    image->fd = (int)syscall(SYS_openat2, AT_FDCWD, path, &how, sizeof how);
    image->fd = file_reopen(image->fd, !is_of_job);
    if (image->fd < 0 && errno == ENXIO)
        return nomad_fail(task, -EINVAL, "image '%s' is not a file", path);
    /* After the first start, the image belongs to the user of an isolated QEMU, and the
     * agent may be unable to read it. Such a QEMU sees only allowed folders anyway. */
    if (image->fd < 0 && errno == EACCES &&
        ((const struct qemu_settings *)task->instance->config)->hardened)
        return 0;
    if (image->fd < 0 || fstat(image->fd, &st) < 0)
        r = nomad_fail(task, -errno, "image '%s' cannot be read: %s", path,
                       strerror(errno));
    else if (!S_ISREG(st.st_mode) && !S_ISBLK(st.st_mode))
        r = nomad_fail(task, -EINVAL, "image '%s' is not a file", path);
    else if (pread(image->fd, image->head, sizeof image->head, 0) < 0)
        r = nomad_fail(task, -errno, "image '%s' cannot be read: %s", path,
                       strerror(errno));
    if (r == 0)
        image_read_header(image);
    if (image->fd >= 0)
        close(image->fd);
    return r;
}

/* Replaces path, which is the path of the image `image`, with the path of its backing
 * image. */
static int image_follow_backing(struct nomad_task *task, const struct qemu_image *image,
                                const nomad_strings *dirs, char path[QEMU_PATH_MAX])
{
    char text[QEMU_PATH_MAX + sizeof image->backing], real[QEMU_PATH_MAX];

    if (strcspn(image->backing, ":") < strcspn(image->backing, "/"))
        return nomad_fail(task, -EACCES, "the base image of '%s', '%s', is not a file",
                          path, image->backing);
    snprintf(text, sizeof text, "%.*s%s",
             image->backing[0] == '/' ? 0 : (int)(strrchr(path, '/') + 1 - path), path,
             image->backing);
    if (!realpath(text, real))
        return nomad_fail(
            task, -errno,
            "image '%s' has the base image '%s', which cannot be accessed: %s", path,
            image->backing, strerror(errno));
    if (!image_path_is_allowed(task, real, dirs))
        return nomad_fail(task, -EACCES,
                          "image '%s' has the base image '%s', which is not in the "
                          "allowed paths" PATHS,
                          path, image->backing);
    memcpy(path, real, sizeof real);
    return 0;
}

/* Fallback if image_path does not match the file name of the artifact: if the folder that
 * image_path points into contains exactly one file, selects that file. A task event names
 * the selected file. */
static bool image_find_only_file(struct nomad_task *task, const char *name,
                                 const char *missing, const nomad_strings *dirs,
                                 char path[QEMU_PATH_MAX])
{
    const char *slash = strrchr(missing, '/');
    char folder[QEMU_PATH_MAX], found[256] = "", text[QEMU_PATH_MAX + 512];
    struct dirent *entry;
    int count = 0;
    DIR *dir;

    snprintf(folder, sizeof folder, "%.*s", (int)(slash - missing), missing);
    dir = *name == '/' ? NULL : opendir(folder);
    while (dir && (entry = readdir(dir)) != NULL)
        if (entry->d_name[0] != '.') {
            snprintf(found, sizeof found, "%s", entry->d_name);
            count += entry->d_type == DT_REG ? 1 : 2; /* a folder is not an image */
        }
    if (dir)
        closedir(dir);
    snprintf(text, sizeof text, "%s/%s", folder, found);
    if (count != 1 || !realpath(text, path) || !image_path_is_allowed(task, path, dirs))
        return false;
    snprintf(
        text, sizeof text,
        "image_path '%.200s' does not exist: '%s' is used, the only file in this folder",
        name, found);
    task->host->driver->event(task, text);
    return true;
}

int image_find(struct nomad_task *task, const char *name, const nomad_strings *dirs,
               char path[QEMU_PATH_MAX])
{
    const struct qemu_settings *settings = task->instance->config;
    char text[QEMU_PATH_MAX], at[QEMU_PATH_MAX];

    snprintf(text, sizeof text, "%s%s%s", *name == '/' ? "" : task->task_dir,
             *name == '/' ? "" : "/", name);
    /* As in image_read_bytes(), a folder of the task can be closed to the agent. */
    if (settings->hardened && *name != '/' && !strstr(name, "..") &&
        access(text, F_OK) < 0 && errno == EACCES) {
        memcpy(path, text, sizeof text);
        return 0;
    }
    if (!realpath(text, path) && !image_find_only_file(task, name, text, dirs, path))
        return nomad_fail(task, -ENOENT, "image_path '%s': %s", name, strerror(ENOENT));
    if (!image_path_is_allowed(task, path, dirs))
        return nomad_fail(task, -EACCES, "image_path is not in the allowed paths" PATHS);
    memcpy(at, path, sizeof at);
    for (int i = 0; i < CHAIN_MAX; i++) {
        struct qemu_image image = { 0 };
        int r = image_read_bytes(task, at, &image);

        if (r == 0 && image.apart)
            r = nomad_fail(task, -EACCES, "image '%s' is rejected: %s", at, image.apart);
        if (r < 0 || !*image.backing)
            return r;
        r = image_follow_backing(task, &image, dirs, at);
        if (r < 0)
            return r;
    }
    return nomad_fail(task, -ELOOP, "image '%s' has too many base images", path);
}

int image_check_early(struct nomad_task *task, const char *name,
                      const nomad_strings *dirs)
{
    char path[QEMU_PATH_MAX];

    if (*name != '/' || strstr(name, task->alloc_id) ||
        image_find(task, name, dirs, path) == 0)
        return 0;
    if (realpath(name, path) && !strcmp(name, path) &&
        !image_path_is_allowed(task, path, dirs))
        return -EINVAL;
    return -ENOENT; /* An earlier task can still write the file, or change a link. */
}
