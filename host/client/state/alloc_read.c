/* SPDX-License-Identifier: Apache-2.0 */
/* Examines and reads one file of an allocation for the event loop (alloc_files.h). */
#include <fcntl.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "base/crypto/secret.h"
#include "client/state/alloc_files.h"

struct alloc_read {
    struct alloc_work work;
    char *path;
    int flags;
    size_t size_max;
    struct alloc_file file;
    alloc_file_cb *done; /* NULL: the read was canceled */
    void *arg;
};

static int read_open(const struct alloc_folder *folder, struct alloc_read *read)
{
    int fd;

    if (!(read->flags & ALLOC_READ_NODE_FILE)) {
        fd = alloc_open_file(folder, read->path, read->flags, "open", &read->file.error);
        return fd < 0 && nm_error_http(&read->file.error) == 404 ? -ENOENT : fd;
    }
    fd = open(read->path, O_RDONLY | O_CLOEXEC | O_NOCTTY | O_NONBLOCK);
    return fd >= 0 ? fd
                   : nm_fail(&read->file.error, -errno, "open %s: %s", read->path,
                             strerror(errno));
}

/* Returns 0 or -errno. */
static int file_read_content(struct alloc_file *file, int fd, size_t size_max)
{
    struct nm_buf *content = &file->content;
    ssize_t size;

    /* A buffer that grows would leave copies of a secret. */
    nm_buf_reserve(content, NM_MIN((size_t)file->status.st_size, size_max) + 1);
    do {
        nm_buf_reserve(content, 1);
        size = read(fd, content->p + content->n,
                    NM_MIN(content->cap - 1, size_max + 1) - content->n);
        content->n += (size_t)NM_MAX(size, 0);
    } while (size > 0 && content->n <= size_max);
    if (size < 0)
        return -errno;
    if (content->n <= size_max)
        return 0;
    content->n = size_max;
    return -EFBIG;
}

static void read_run(const struct alloc_folder *folder, void *arg)
{
    struct alloc_read *read = arg;
    struct alloc_file *file = &read->file;
    _cleanup_close_ int fd = read_open(folder, read);
    struct statvfs mount;
    struct stat top;

    if (fd < 0) {
        file->code = fd;
        return;
    }
    file->code = fstat(fd, &file->status) < 0 ? -errno : 0;
    file->is_open = file->code == 0;
    file->folder_owner = stat(folder->path, &top) == 0 ? top.st_uid : (uid_t)-1;
    file->is_noexec = fstatvfs(fd, &mount) == 0 && mount.f_flag & ST_NOEXEC;
    if (!alloc_file_get_path(fd, file->real_path))
        *file->real_path = 0;
    if (file->is_open && !(read->flags & O_PATH)) {
        file->code = file_read_content(file, fd, read->size_max);
    } else if (S_ISSOCK(file->status.st_mode)) {
        file->socket = fd;
        fd = -1;
    }
    if (file->code < 0)
        nm_fail(&file->error, file->code, "cannot read '%s': %s", read->path,
                nm_code_text(file->code));
}

static void read_free(struct alloc_read *read)
{
    nm_wipe(read->file.content.p, read->file.content.n);
    nm_buf_done(&read->file.content);
    nm_closep(&read->file.socket);
    free(read->path);
    free(read);
}

static void read_on_done(void *arg)
{
    struct alloc_read *read = arg;

    if (read->done)
        read->done(&read->file, read->arg);
    read_free(read);
}

struct alloc_read *alloc_read_start(struct alloc_runner *alloc, const char *path,
                                    int flags, size_t size_max, alloc_file_cb *done,
                                    void *arg)
{
    struct alloc_read *read = nm_alloc(sizeof *read);

    read->work =
        (struct alloc_work){ .run = read_run, .done = read_on_done, .arg = read };
    read->path = nm_strdup(path);
    read->flags = flags;
    read->size_max = size_max;
    read->file.socket = -1;
    read->done = done;
    read->arg = arg;
    alloc_work_start(alloc, &read->work);
    return read;
}

void alloc_read_cancel(struct alloc_read *read)
{
    if (read && alloc_work_cancel(&read->work))
        read_free(read);
    else if (read)
        read->done = NULL;
}

bool alloc_file_is_lost(const struct alloc_file *file, size_t size)
{
    if (!file->is_open)
        return file->code == -ENOENT;
    return size && S_ISREG(file->status.st_mode) && !file->status.st_size;
}
