/* SPDX-License-Identifier: Apache-2.0 */
/* Creates the resolv.conf of a task. Options that the job does not set are copied from
 * the node: a job that sets only search domains keeps the node's servers.
 *
 * The file is in the task's folder, where the task may have placed a link under this
 * name. Therefore the file is unlinked and created again, so that a write never follows a
 * link. */
#include "common/task/dns.h"

#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define TEXT_MAX 16384

struct text {
    char p[TEXT_MAX];
    size_t n;
};

static void text_append(struct text *t, const char *fmt, ...)
    __attribute__((format(printf, 2, 3)));
static void text_append(struct text *t, const char *fmt, ...)
{
    va_list ap;
    int w;

    va_start(ap, fmt);
    w = vsnprintf(t->p + t->n, sizeof t->p - t->n, fmt, ap);
    va_end(ap);
    if (w > 0 && (size_t)w < sizeof t->p - t->n)
        t->n += (size_t)w;
}

static void text_append_list(struct text *t, const char *key, const nomad_strings *l)
{
    if (!l->n)
        return;
    text_append(t, "%s", key);
    for (uint32_t i = 0; i < l->n; i++)
        text_append(t, " %s", l->v[i]);
    text_append(t, "\n");
}

static bool line_has_keyword(const char *line, const char *word)
{
    size_t n = strlen(word);

    return !strncmp(line, word, n) && (line[n] == ' ' || line[n] == '\t');
}

/* Returns the node's file to copy from. A resolver at 127.0.0.53 is reachable only in the
 * node's own network, so a task with another network gets the servers that
 * systemd-resolved uses. */
static const char *resolv_conf_path(const struct nomad_task_network *n)
{
    static const char behind[] = "/run/systemd/resolve/resolv.conf";
    char line[1024];
    bool local = false;
    FILE *f = n->netns && *n->netns ? fopen("/etc/resolv.conf", "re") : NULL;

    while (f && fgets(line, sizeof line, f))
        local |= line_has_keyword(line, "nameserver") && strstr(line, " 127.");
    if (f)
        fclose(f);
    return local && access(behind, R_OK) == 0 ? behind : "/etc/resolv.conf";
}

/* Appends the node's lines for the options that the job does not set. */
static void text_append_node_lines(struct text *t, const struct nomad_task_network *n)
{
    char line[1024];
    FILE *f = fopen(resolv_conf_path(n), "re");

    while (f && fgets(line, sizeof line, f)) {
        line[strcspn(line, "\n")] = 0;
        if ((line_has_keyword(line, "nameserver") && !n->dns_servers.n) ||
            ((line_has_keyword(line, "search") || line_has_keyword(line, "domain")) &&
             !n->dns_searches.n) ||
            (line_has_keyword(line, "options") && !n->dns_options.n))
            text_append(t, "%s\n", line);
    }
    if (f)
        fclose(f);
}

int dns_write(struct nomad_task *t, char *path, size_t size)
{
    const struct nomad_task_network *n = t->network;
    struct text *text;
    int fd, code = 0;

    if (!n || !(n->dns_servers.n || n->dns_searches.n || n->dns_options.n ||
                strcmp(resolv_conf_path(n), "/etc/resolv.conf")))
        return 0;
    text = calloc(1, sizeof *text);
    if (!text)
        return nomad_fail(t, -ENOMEM, "no memory");
    text_append_list(text, "search", &n->dns_searches);
    for (uint32_t i = 0; i < n->dns_servers.n; i++)
        text_append(text, "nameserver %s\n", n->dns_servers.v[i]);
    text_append_list(text, "options", &n->dns_options);
    text_append_node_lines(text, n);
    snprintf(path, size, "%s/resolv.conf", t->task_dir);
    (void)unlink(path);
    fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0644);
    if (fd < 0 || write(fd, text->p, text->n) != (ssize_t)text->n)
        code = -errno;
    if (fd >= 0)
        close(fd);
    free(text);
    if (code < 0)
        return nomad_fail(t, code, "cannot write '%s': %s", path, strerror(-code));
    return 1;
}
