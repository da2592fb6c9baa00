/* SPDX-License-Identifier: Apache-2.0 */
/* Gives the client access to the files of an allocation.
 *
 * A task can hold the kernel's lock of each of its files and folders for minutes: it
 * starves one of its threads inside a system call. So the event loop never opens, lists
 * or reads them. A worker thread does this, and only it gets the struct alloc_folder that
 * the functions for opening need. */
#ifndef CLIENT_ALLOC_FILES_H
#define CLIENT_ALLOC_FILES_H

#include <limits.h>
#include <sys/stat.h>

#include "client/state/state.h"

/* ---- on a worker thread (alloc_files.c) -------------------------------------------- */
struct alloc_folder {
    const char *id;
    const char *path; /* absolute, without a slash at the end */
    nomad_strings task_names;
    int opener;              /* for launcher_open() */
    int64_t (*cpu_ns)(void); /* reads the CPU time of the thread */
};

/* Returns the path without leading slashes, or "." for the folder itself. */
const char *alloc_path_trim(const char *path);
/* Opens a path below the allocation's folder, with the flags and the result of
 * launcher_open(). */
int alloc_open_raw(const struct alloc_folder *folder, const char *path, int flags,
                   struct nm_error *ret_refusal);
/* Opens a path relative to the allocation's folder. The path cannot lead out of it
 * (openat2). `verb` ("open", "stat") is the first word of an error, as in Nomad. The
 * caller closes the descriptor. Only a missing file has the status 404. */
int alloc_open_file(const struct alloc_folder *folder, const char *path, int flags,
                    const char *verb, struct nm_error *error);
/* Writes the path under which the kernel knows an open file to ret. */
bool alloc_file_get_path(int fd, char ret[PATH_MAX]);

/* ---- on the loop (alloc_work.c) ---------------------------------------------------- */
/* The owner embeds this struct, and sets the first three members. */
struct alloc_work {
    void (*run)(const struct alloc_folder *folder, void *arg); /* on a worker thread */
    void (*done)(void *arg); /* on the loop; can free the struct or start it again */
    void *arg;
    struct alloc_work_queue *queue; /* NULL unless the work waits or runs */
    struct nm_list item;
};

/* Runs the work after the earlier work of the allocation. The allocation and the client
 * exist until done() has returned. run() must not read their state. */
void alloc_work_start(struct alloc_runner *alloc, struct alloc_work *work);
/* Returns false if the work runs: done() is then still called. Accepts idle work. */
bool alloc_work_cancel(struct alloc_work *work);
void alloc_work_queue_free(struct alloc_work_queue *queue); /* accepts NULL */
/* Closes a file of a task on a thread, because this can free its blocks. Accepts -1. */
void alloc_file_close_later(struct nm_env *env, int fd);

/* ---- single files, on the loop (alloc_read.c) -------------------------------------- */
struct alloc_file {
    int code; /* 0 or negative; -ENOENT if the file is missing */
    struct nm_error error;
    bool is_open; /* The following members are set, also if reading has failed. */
    struct stat status;
    uid_t folder_owner;       /* of the allocation's folder */
    bool is_noexec;           /* the option of its mount */
    char real_path[PATH_MAX]; /* without links; "" if it is unknown */
    /* At most `size_max` bytes; a longer file has the code -EFBIG. A callback can take
     * this buffer. */
    struct nm_buf content;
    int socket; /* O_PATH descriptor if the file is a socket, else -1 */
};
typedef void alloc_file_cb(struct alloc_file *file, void *arg);

/* Not a flag of open(2): the path is absolute, and can name any file of the machine. */
#define ALLOC_READ_NODE_FILE (1 << 30)

struct alloc_read;
/* Opens a file with the flags of alloc_open_file(), and reads it unless they have O_PATH.
 * The returned handle is valid until `done` is called or the read is canceled. */
struct alloc_read *alloc_read_start(struct alloc_runner *alloc, const char *path,
                                    int flags, size_t size_max, alloc_file_cb *done,
                                    void *arg);
void alloc_read_cancel(struct alloc_read *read); /* accepts NULL */
/* Returns true if a file that was written with `size` bytes does not exist any more, or
 * is empty: files in memory do not survive a restart of the machine, and files on disk
 * may lose their content in a power failure. */
bool alloc_file_is_lost(const struct alloc_file *file, size_t size);

#endif
