/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the ulimits and capabilities of a task. The drivers and `job validate` share
 * this file, so that they reject the same values. */
#ifndef LINUX_OPTIONS_H
#define LINUX_OPTIONS_H

struct ulimit {
    const char *name;     /* in lower case, without "RLIMIT_" */
    long long soft, hard; /* -1: no limit */
    char problem[200];
};

/* Parses "SOFT" or "SOFT:HARD". If the name or the text is invalid, writes the cause and
 * the remedy to ret->problem, and returns false. */
bool ulimit_parse(const char *name, const char *text, struct ulimit *ret);
/* Ignores case and the prefix "cap_". Accepts "all", and "", which drivers skip. */
bool capability_exists(const char *name);
/* Returns true if this kernel has capabilities that capability_exists() rejects. */
bool capability_list_is_outdated(void);

#endif
