/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the ulimits and capabilities of a task (see linux_options.h). */
#include "common/text/linux_options.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/prctl.h>

static const char *const capabilities[] = {
#define C(name) #name,
#include "common/text/caps.tbl.h"
#undef C
};
#define CAPABILITY_COUNT (sizeof capabilities / sizeof *capabilities)

static const char *ulimit_find_name(const char *name)
{
    static const char *const names[] = {
        "as",   "core",   "cpu",   "data", "fsize",  "locks",  "memlock",    "msgqueue",
        "nice", "nofile", "nproc", "rss",  "rtprio", "rttime", "sigpending", "stack",
    };

    if (!strncasecmp(name, "RLIMIT_", strlen("RLIMIT_")))
        name += strlen("RLIMIT_");
    for (size_t i = 0; i < sizeof names / sizeof *names; i++)
        if (!strcasecmp(name, names[i]))
            return names[i];
    return NULL;
}

bool ulimit_parse(const char *name, const char *text, struct ulimit *ret)
{
    const char *problem;
    char *end;

    ret->name = ulimit_find_name(name);
    if (!ret->name) {
        snprintf(ret->problem, sizeof ret->problem,
                 "Linux has no limit \"%.40s\"; write a name such as nofile, nproc or "
                 "memlock",
                 name);
        return false;
    }
    ret->soft = ret->hard = strtoll(text, &end, 10);
    if (end != text && *end == ':')
        ret->hard = strtoll(end + 1, &end, 10);
    ret->soft = ret->soft < 0 ? -1 : ret->soft;
    ret->hard = ret->hard < 0 ? -1 : ret->hard;
    if (end == text || *end)
        problem = "is not a number; write soft or soft:hard, and -1 for no limit";
    else if (ret->hard >= 0 && (ret->soft < 0 || ret->soft > ret->hard))
        problem = "has a soft limit above the hard one; write the smaller number first";
    else
        return true;
    snprintf(ret->problem, sizeof ret->problem, "%.40s = \"%.60s\" %s", name, text,
             problem);
    return false;
}

bool capability_exists(const char *name)
{
    if (!*name)
        return true;
    /* The driver and the engine can each remove a prefix. */
    while (!strncasecmp(name, "cap_", strlen("cap_")))
        name += strlen("cap_");
    for (size_t i = 0; i < CAPABILITY_COUNT; i++)
        if (!strcasecmp(name, capabilities[i]))
            return true;
    return !strcasecmp(name, "all");
}

bool capability_list_is_outdated(void)
{
    return prctl(PR_CAPBSET_READ, CAPABILITY_COUNT, 0L, 0L, 0L) >= 0;
}
