/* SPDX-License-Identifier: Apache-2.0 */
/* Finds executables in the PATH of the node. */
#ifndef PROGRAM_H
#define PROGRAM_H

#include <sys/stat.h>

#define PROGRAM_PATH "/usr/local/bin:/usr/bin:/bin" /* used if PATH is not set */

/* Finds an executable in PATH. Symbolic links in the result are resolved, because they
 * may not exist in a task's root folder. */
bool program_find(const char *name, char path[4096], struct stat *st);

#endif
