/* SPDX-License-Identifier: Apache-2.0 */
/* Contains the functions with which probes and features describe the node. */
#include <fcntl.h>
#include <unistd.h>

#include "base/text/strings.h"
#include "client/node/node.h"

void fp_attr(struct nm_node *node, const char *key, const char *value)
{
    nm_map_set(nm_arena_of(node), &node->attributes, key, value);
}

void fp_attrf(struct nm_node *node, const char *key, const char *fmt, ...)
{
    char text[512];
    va_list ap;

    va_start(ap, fmt);
    vsnprintf(text, sizeof text, fmt, ap);
    va_end(ap);
    fp_attr(node, key, text);
}

int fp_read(const char *path, char *buf, size_t cap)
{
    _cleanup_close_ int fd = open(path, O_RDONLY | O_CLOEXEC);
    size_t n = 0;
    ssize_t r;

    if (fd < 0)
        return -errno;
    while (n < cap - 1 && (r = read(fd, buf + n, cap - 1 - n)) != 0) {
        if (r < 0 && errno == EINTR)
            continue;
        if (r < 0)
            return -errno;
        n += (size_t)r;
    }
    while (n && buf[n - 1] == '\n')
        n--;
    buf[n] = 0;
    return 0;
}

static bool fp_list_has(const char *list, const char *name)
{
    /* Operators name this probe after its resource. Without it, the node runs no job. */
    if (nm_streq(name, "storage") && nm_comma_list_has(list, "disk", strlen("disk")))
        return true;
    return nm_comma_list_has(list, name, strlen(name));
}

bool fp_is_enabled(const struct client *client, const char *name)
{
    const char *allowed =
        client_option(client, "fingerprint.allowlist", "fingerprint.whitelist", NULL);
    const char *denied =
        client_option(client, "fingerprint.denylist", "fingerprint.blacklist", "");

    return !*name || ((nm_empty(allowed) || fp_list_has(allowed, name)) &&
                      !fp_list_has(denied, name));
}

const char *program_find(struct nm_arena *arena, const char *name)
{
    const char *p = nm_s(getenv("PATH"));

    if (strchr(name, '/'))
        return access(name, X_OK) == 0 ? name : NULL;
    while (*p) {
        size_t n = strcspn(p, ":");
        const char *path = nm_arena_printf(arena, "%.*s/%s", (int)n, p, name);

        if (n && access(path, X_OK) == 0)
            return path;
        p += n + (p[n] == ':');
    }
    return NULL;
}
