/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the locks that let only one caller at a time propose a change of an object,
 * such as a job (object_lock.h).
 *
 *    free --first caller--> owned --released, no waiter--> free
 *                           ^  |
 *                           `--' released, the next waiter owns it */
#include "server/internal.h"
#include "server/object_lock.h"

struct object_lock {
    struct server *s;
    char *key;
    struct nm_list waiting; /* struct object_lock_waiter, linked by `node` */
};

char *object_lock_key_of_job(const char *ns, const char *job_id)
{
    return nm_asprintf("job\n%s\n%s", ns, job_id);
}

/* Creates the lock as owned. Consumes `key`. */
static struct object_lock *object_lock_new(struct server *s, char *key)
{
    struct object_lock *t = nm_alloc(sizeof *t);

    t->s = s;
    t->key = key;
    nm_list_init(&t->waiting);
    nm_map_put(s->locks, key, t);
    return t;
}

bool object_lock_acquire(struct server *s, char *key, struct object_lock_waiter *w)
{
    struct object_lock *t = nm_map_get(s->locks, key);

    if (!t) {
        w->lock = object_lock_new(s, key);
        return true;
    }
    free(key);
    nm_list_add(&t->waiting, &w->node);
    return false;
}

struct object_lock *object_lock_try_job(struct server *s, const char *ns,
                                        const char *job_id)
{
    char *key = object_lock_key_of_job(ns, job_id);

    if (!nm_map_get(s->locks, key))
        return object_lock_new(s, key);
    free(key);
    return NULL;
}

void object_lock_release(struct object_lock *t)
{
    struct object_lock_waiter *next;

    if (!t)
        return;
    if (nm_list_empty(&t->waiting)) {
        nm_map_del(t->s->locks, t->key);
        free(t->key);
        free(t);
        return;
    }
    next = NM_CONTAINER(t->waiting.next, struct object_lock_waiter, node);
    nm_list_del(&next->node);
    next->lock = t;
    next->acquired(next);
}
