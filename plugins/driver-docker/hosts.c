/* SPDX-License-Identifier: Apache-2.0 */
/* Mounts the engine's copy of /etc/hosts read-only in untrusted containers. When a
 * container leaves a network, the engine reads this file into its own memory.
 *
 * The mount itself must be read-only, because links can move it to any path. The engine
 * omits its writable mount if the request has one at /etc/hosts. The path of its file
 * contains the ID of the container, which is unknown until the engine has answered the
 * request. So the source is a link in the plugin's folder, which is created later. It
 * leads into a read-only mount of the folder in which the engine will write the file. */
#include <fnmatch.h>
#include <unistd.h>

#include "docker.h"

#define HOSTS_TARGET "/etc/hosts"

/* Writes the path of the task's link. The name of a task can be long, or have a colon. */
static void hosts_link_format(const struct nomad_task *task, char ret[PATH_MAX])
{
    snprintf(ret, PATH_MAX, "%s/hosts-%s-%016llx", task->instance->data_dir,
             task->alloc_id,
             (unsigned long long)text_hash(0, task->id, strlen(task->id)));
}

static json_t *hosts_bind_new(const struct nomad_task *task)
{
    char link[PATH_MAX];

    hosts_link_format(task, link);
    /* The SELinux policy for containers lets them read this file without a new label. */
    return json_sprintf("%s:" HOSTS_TARGET ":ro", link);
}

static bool target_is_hosts(const char *target, size_t length)
{
    char path[PATH_MAX];

    if (*target != '/' || length >= sizeof path)
        return false;
    snprintf(path, sizeof path, "%.*s", (int)length, target);
    engine_normalize_path(path);
    return !strcmp(path, HOSTS_TARGET);
}

bool hosts_is_mounted(const json_t *host)
{
    const json_t *item;
    size_t i;

    json_array_foreach (json_object_get(host, "Binds"), i, item) {
        const char *colon = strchr(json_string_value(item), ':');

        if (colon && target_is_hosts(colon + 1, strcspn(colon + 1, ":")))
            return true;
    }
    json_array_foreach (json_object_get(host, "Mounts"), i, item) {
        const char *target = json_text(item, "Target");

        if (!strcmp(json_text(item, "Type"), "bind") &&
            target_is_hosts(target, strlen(target)))
            return true;
    }
    return false;
}

void hosts_protect(const struct nomad_task *task, const char *network_mode, json_t *host)
{
    bool has_no_endpoint = keeper_is_needed(task) || !strcmp(network_mode, "none") ||
                           !strcmp(network_mode, "host");

    if (!has_no_endpoint && !engine_is_dry_run(task) && !hosts_is_mounted(host))
        json_array_append_new(json_object_get(host, "Binds"), hosts_bind_new(task));
}

static bool hosts_is_protected(const struct nomad_task *task, const json_t *host)
{
    json_auto_t *bind = hosts_bind_new(task);
    const json_t *item;
    size_t i;

    json_array_foreach (json_object_get(host, "Binds"), i, item)
        if (json_equal(item, bind))
            return true;
    return false;
}

/* Writes the path of the file that the engine would mount. */
static int hosts_find_file(struct nomad_task *task, const char *network_mode,
                           const char *id, char ret[PATH_MAX])
{
    struct http_answer answer;
    int code;

    *ret = '\0';
    if (!strncmp(network_mode, "container:", strlen("container:"))) {
        code = engine_request(task, task->instance, "GET", NULL, &answer,
                              "/containers/%s/json", network_mode + strlen("container:"));
        snprintf(ret, PATH_MAX, "%s", json_text(answer.json, "HostsPath"));
    } else {
        code = engine_request(task, task->instance, "GET", NULL, &answer, "/info");
        if (*json_text(answer.json, "DockerRootDir"))
            snprintf(ret, PATH_MAX, "%s/containers/%s/hosts",
                     json_text(answer.json, "DockerRootDir"), id);
    }
    answer_done(&answer);
    if (code == 0 && !*ret)
        return nomad_fail(task, -EAGAIN,
                          "the engine reports no " HOSTS_TARGET " for the network "
                          "\"%s\"; if this is a container, start it first",
                          network_mode);
    return code;
}

/* Replaces the path of a file of the engine by one that cannot become writable. The file
 * of a joined container can also be such a path already, or belong to the job. */
static int hosts_protect_file(struct nomad_task *task, char file[static PATH_MAX])
{
    char folder[PATH_MAX], mount[PATH_MAX - sizeof "/hosts"];
    int code;

    if (fnmatch("/*/containers/*/hosts", file, 0) != 0 || strstr(file, ".mounts/"))
        return 0;
    snprintf(folder, sizeof folder, "%.*s", (int)(strrchr(file, '/') - file), file);
    code = task->host->driver->read_only_mount(task, folder, mount, sizeof mount);
    if (code == 0)
        snprintf(file, PATH_MAX, "%s/hosts", mount);
    /* An agent in a container cannot mount, or does not see the files of the engine. */
    return code == -ENOTSUP || code == -ENOENT ? 0 : code;
}

int hosts_link_create(struct nomad_task *task, const json_t *host, const char *id)
{
    char link[PATH_MAX], file[PATH_MAX];
    int code;

    if (!hosts_is_protected(task, host))
        return 0;
    code = hosts_find_file(task, json_text(host, "NetworkMode"), id, file);
    if (code == 0)
        code = hosts_protect_file(task, file);
    if (code < 0)
        return code;
    hosts_link_remove(task);
    hosts_link_format(task, link);
    if (symlink(file, link) < 0)
        return nomad_fail(task, -errno, "cannot create %s: %s", link, strerror(errno));
    return 0;
}

void hosts_link_remove(const struct nomad_task *task)
{
    char link[PATH_MAX];

    hosts_link_format(task, link);
    (void)remove(link); /* The engine creates a folder if a source is missing. */
}
