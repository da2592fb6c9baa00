/* SPDX-License-Identifier: Apache-2.0 */
/* Opens a file of a task only after its type is known. */
#ifndef REOPEN_H
#define REOPEN_H

/* Closes an O_PATH descriptor, and returns a descriptor that reads the same regular file
 * or folder, or -1 with errno. Other types fail with ENXIO: a task can create device
 * files, and merely opening one can start a watchdog. `allows_disk` also accepts a block
 * device. If `path_fd` is negative, returns -1 and keeps errno. Any thread. */
int file_reopen(int path_fd, bool allows_disk);

#endif
