/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps containers away from processors that are reserved for other tasks
 * (resources.cores). The host reports which processors are shared. New containers start
 * on the shared processors, and running containers are moved to them. */
#include <fcntl.h>
#include <unistd.h>

#include "common/engine/engine.h"

/* placeholder for the processors of a container that an earlier process of this plugin
 * started */
#define UNKNOWN "?"

static struct {
    pthread_mutex_t lock;
    struct engine_container *first;
    char shared[ENGINE_CPUS]; /* "": all processors */
} all = { .lock = PTHREAD_MUTEX_INITIALIZER };

/* Processors of the container that this thread is creating. */
static thread_local char given[ENGINE_CPUS] = UNKNOWN;

const char *cores_get_shared(void)
{
    pthread_mutex_lock(&all.lock);
    memcpy(given, all.shared, sizeof given);
    pthread_mutex_unlock(&all.lock);
    return given;
}

/* Reads the list of all processors of the machine: engines have no value for "no
 * restriction". */
static void cores_read_online(char out[ENGINE_CPUS])
{
    int fd = open("/sys/devices/system/cpu/online", O_RDONLY | O_CLOEXEC);
    ssize_t n = fd < 0 ? -1 : read(fd, out, ENGINE_CPUS - 1);

    out[n > 0 ? n : 0] = '\0';
    out[strcspn(out, "\n")] = '\0';
    if (fd >= 0)
        close(fd);
}

/* Returns true if the container's first process already uses these processors. The
 * engine's own record can be wrong. */
static bool container_uses_cores(struct nomad_instance *in, const char *id,
                                 const char *cpus)
{
    static const char key[] = "Cpus_allowed_list:";
    char path[64], line[ENGINE_CPUS + 64] = "";
    struct http_answer answer;
    bool exists = false;
    FILE *file = NULL;

    if (engine_request_limited(in, in, ENGINE_WITHIN("GET", ENGINE_BRIEF_NS), NULL,
                               &answer, "/containers/%s/json", id) == 0 &&
        answer.status < 300) {
        int64_t pid = json_int(json_object_get(answer.json, "State"), "Pid");

        snprintf(path, sizeof path, "/proc/%lld/status", (long long)pid);
        file = process_is_inside(pid, id) ? fopen(path, "re") : NULL;
    }
    answer_done(&answer);
    while (file && !exists && fgets(line, sizeof line, file)) {
        line[strcspn(line, "\n")] = '\0';
        exists =
            !strncmp(line, key, sizeof key - 1) &&
            !strcmp(line + sizeof key - 1 + strspn(line + sizeof key - 1, " \t"), cpus);
    }
    if (file)
        fclose(file);
    return exists;
}

static void container_set_cores(struct nomad_instance *in, const char *id,
                                const char *shared, bool look)
{
    char every[ENGINE_CPUS];
    struct http_answer answer;
    json_t *body;
    int r;

    cores_read_online(every);
    shared = *shared ? shared : every;
    if (look && container_uses_cores(in, id, shared))
        return;
    body = engine_cpus(shared);
    r = engine_request_limited(in, in, ENGINE_WITHIN("POST", ENGINE_BRIEF_NS), body,
                               &answer, "/containers/%s/update", id);
    if (r == 0 && answer.status >= 300 && answer.status != 404)
        nomad_warn(in, "cannot restrict container %.12s to its processors: %s", id,
                   answer.message);
    answer_done(&answer);
    json_decref(body);
}

/* Finds a container of this instance whose processors are outdated, and marks it as
 * updated. Returns false if there is none. */
static bool cores_next_outdated(struct nomad_instance *in, char id[80],
                                char shared[ENGINE_CPUS])
{
    struct engine_container *container;

    pthread_mutex_lock(&all.lock);
    for (container = all.first; container; container = container->next)
        if (!container->pinned && container->task->instance == in &&
            strcmp(container->cpus, all.shared))
            break;
    if (container) {
        memcpy(container->cpus, all.shared, sizeof container->cpus);
        memcpy(shared, all.shared, sizeof all.shared);
        memcpy(id, container->id, sizeof container->id);
    }
    pthread_mutex_unlock(&all.lock);
    return container != NULL;
}

/* The host makes one such call at a time, so the latest update is applied last. */
void engine_cores(struct nomad_instance *in, const char *shared)
{
    char id[80], cpus[ENGINE_CPUS];

    pthread_mutex_lock(&all.lock);
    snprintf(all.shared, sizeof all.shared, "%s", shared);
    pthread_mutex_unlock(&all.lock);
    while (cores_next_outdated(in, id, cpus))
        container_set_cores(in, id, cpus, false);
}

/* Updates the container before it joins the list, so that no start waits for a request
 * about another container. */
void cores_add_box(struct engine_container *container)
{
    memcpy(container->cpus, given, sizeof container->cpus);
    strcpy(given, UNKNOWN);
    pthread_mutex_lock(&all.lock);
    while (!container->pinned && strcmp(container->cpus, all.shared)) {
        bool is_unknown = !strcmp(container->cpus, UNKNOWN);

        memcpy(container->cpus, all.shared, sizeof container->cpus);
        pthread_mutex_unlock(&all.lock);
        container_set_cores(container->task->instance, container->id, container->cpus,
                            is_unknown);
        pthread_mutex_lock(&all.lock);
    }
    container->next = all.first;
    all.first = container;
    pthread_mutex_unlock(&all.lock);
}

void cores_remove_box(struct engine_container *container)
{
    pthread_mutex_lock(&all.lock);
    for (struct engine_container **at = &all.first; *at; at = &(*at)->next)
        if (*at == container) {
            *at = container->next;
            break;
        }
    pthread_mutex_unlock(&all.lock);
}
