/* SPDX-License-Identifier: Apache-2.0 */
/* Removes the containers that the end of their task has left behind. Podman refuses to
 * remove a container that another one joins, and can finish a create after the driver has
 * given up. Each such container and its volumes hold locks of the engine.
 *
 * The driver tries again when another task of the allocation ends, and at each
 * fingerprint. The list is only in memory. The functions run in any thread. */
#include "podman.h"

#include <pthread.h>
#include <stdlib.h>
#include <time.h>

/* The time in which Podman can still finish a create that has timed out. */
#define CREATE_WAIT_S 900
#define TRIES_PER_CALL_MAX 16

struct leftover {
    struct leftover *next;
    char *alloc_id, *task_id;
    time_t keep_until_s; /* monotonic; until then, it stays even without a container */
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct leftover *leftovers; /* the last one was tried most recently */

static time_t clock_read_s(void)
{
    struct timespec now;

    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec;
}

static void leftover_free(struct leftover *leftover)
{
    free(leftover->alloc_id);
    free(leftover->task_id);
    free(leftover);
}

static void leftovers_append(struct leftover *first)
{
    struct leftover **end = &leftovers;

    pthread_mutex_lock(&lock);
    while (*end)
        end = &(*end)->next;
    *end = first;
    pthread_mutex_unlock(&lock);
}

/* Takes the first entry of the allocation from the list. NULL: of any allocation. */
static struct leftover *leftovers_take(const char *alloc_id)
{
    struct leftover **at = &leftovers, *found;

    pthread_mutex_lock(&lock);
    while (*at && alloc_id && strcmp((*at)->alloc_id, alloc_id) != 0)
        at = &(*at)->next;
    if ((found = *at)) {
        *at = found->next;
        found->next = NULL;
    }
    pthread_mutex_unlock(&lock);
    return found;
}

void leftovers_add(const struct nomad_task *task, bool can_appear)
{
    struct leftover *leftover = calloc(1, sizeof *leftover);

    if (!leftover || !(leftover->alloc_id = strdup(task->alloc_id)) ||
        !(leftover->task_id = strdup(task->id)))
        abort();
    leftover->keep_until_s = can_appear ? clock_read_s() + CREATE_WAIT_S : 0;
    leftovers_append(leftover);
}

/* Returns the number of containers that remain, or a negative code without an answer.
 * Without `force`, Podman removes no container that runs. */
static int leftover_remove(const void *ref, struct nomad_instance *instance,
                           const struct leftover *leftover)
{
    struct http_answer list, removal;
    const json_t *container;
    char filter[160];
    int remaining;
    size_t i;

    snprintf(filter, sizeof filter, "{\"label\":[\"" ALLOC_LABEL "=%s\"]}",
             leftover->alloc_id);
    remaining =
        engine_request_limited(ref, instance, ENGINE_WITHIN("GET", ENGINE_BRIEF_NS), NULL,
                               &list, "/containers/json?all=true&filters=%s", filter);
    if (remaining == 0 && list.status >= 300)
        remaining = -EIO;
    json_array_foreach (list.json, i, container) {
        const char *task_id = json_text(json_object_get(container, "Labels"), TASK_LABEL);
        int code;

        if (remaining < 0 || strcmp(task_id, leftover->task_id) != 0)
            continue;
        code = engine_request_limited(
            ref, instance, ENGINE_WITHIN("DELETE", ENGINE_BRIEF_NS), NULL, &removal,
            "/containers/%s?v=1&volumes=1", json_text(container, "Id"));
        remaining = code < 0 ? code : remaining + (removal.status >= 300);
        answer_done(&removal);
    }
    answer_done(&list);
    return remaining;
}

void leftovers_remove(const void *ref, struct nomad_instance *instance,
                      const char *alloc_id)
{
    struct leftover *kept = NULL, **end = &kept, *leftover;
    int remaining = 0;

    for (int i = 0; i < TRIES_PER_CALL_MAX && remaining >= 0; i++) {
        if (!(leftover = leftovers_take(alloc_id)))
            break;
        remaining = leftover_remove(ref, instance, leftover);
        if (!remaining && clock_read_s() >= leftover->keep_until_s) {
            leftover_free(leftover);
            continue;
        }
        *end = leftover;
        end = &leftover->next;
    }
    leftovers_append(kept);
}

void leftovers_forget(void)
{
    for (struct leftover *leftover; (leftover = leftovers_take(NULL));)
        leftover_free(leftover);
}
