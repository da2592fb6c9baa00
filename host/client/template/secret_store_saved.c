/* SPDX-License-Identifier: Apache-2.0 */
/* Saves secrets of a task that the next run of the agent needs: its Vault token, and
 * values with a lease, because another request would return another password.
 *
 * The file is in the task's folder private/, which is in memory, so that no secret is
 * written to a disk. Containers do not see this folder. If the file cannot be read, the
 * secrets are requested again. */
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "client/task/hooks/hooks.h"
#include "client/serve/serve.h"
#include "client/template/secret_store.h"

#define FILE_BYTES_MAX (4 << 20)

struct store_memory {
    struct nm_arena *arena;
    struct nm_value *all; /* key -> value                                            */
    bool writing, pending;
};

static struct nm_value *store_memory_read(struct taskrun *t, struct nm_arena *a)
{
    const char *path = nm_arena_printf(a, "%s/private/stores", t->task->name);
    _cleanup_close_ int fd =
        serve_open(t->a, path, O_RDONLY | O_NOFOLLOW, "open", NM_UNREAD);
    _cleanup_(nm_buf_done) struct nm_buf b = { 0 };
    struct nm_value *v = NULL;
    struct stat st;

    /* Check the file's type and owner, because a task without its own root folder could
     * have replaced the file. */
    if (fd < 0 || fstat(fd, &st) < 0 || !S_ISREG(st.st_mode) || st.st_uid != 0 ||
        st.st_size > FILE_BYTES_MAX)
        return nm_value_map(a);
    nm_buf_reserve(&b, (size_t)st.st_size + 1);
    for (ssize_t n; (n = read(fd, b.p + b.n, (size_t)st.st_size - b.n)) > 0;)
        b.n += (size_t)n;
    if (nm_value_from_json(a, (char *)b.p, b.n, &v, NM_UNREAD) < 0 || v->type != NM_MAP)
        v = nm_value_map(a);
    nm_wipe(b.p, b.n);
    return v;
}

static struct store_memory *store_memory_get(struct taskrun *t)
{
    if (!t->store_memory) {
        t->store_memory = nm_alloc(sizeof *t->store_memory);
        t->store_memory->arena = nm_arena_new();
        t->store_memory->all = store_memory_read(t, t->store_memory->arena);
    }
    return t->store_memory;
}

const struct nm_value *store_memory_find(struct taskrun *t, const char *key)
{
    const struct nm_value *v = nm_value_get(store_memory_get(t)->all, key);

    return v && v->type == NM_MAP ? v : NULL;
}

static void store_memory_write(struct taskrun *t);

static void store_memory_on_written(struct taskrun *t, const struct nm_error *e)
{
    struct store_memory *m = t->store_memory;

    if (e)
        log_warn(CLIENT_LOG, "the secrets of a task were not saved", "alloc_id", t->a->id,
                 "reason", e->what, NULL);
    if (!m)
        return;
    m->writing = false;
    if (m->pending)
        store_memory_write(t);
}

static void store_memory_write(struct taskrun *t)
{
    struct store_memory *m = t->store_memory;
    _cleanup_free_ char *rel =
        nm_asprintf("%s/%s/private/stores", t->a->id, t->task->name);
    struct nm_buf b = { 0 };

    m->pending = m->writing;
    if (m->writing)
        return;
    m->writing = true;
    nm_value_to_json(m->all, &b);
    hook_write(t, rel, b.p, b.n, 0600, "", store_memory_on_written);
    nm_wipe(b.p, b.n);
    nm_buf_done(&b);
}

void store_memory_set(struct taskrun *t, const char *key, const struct nm_value *v)
{
    struct store_memory *m = store_memory_get(t);
    struct nm_arena *a =
        nm_arena_new(); /* a new arena, so that the replaced values are freed */
    struct nm_value *all = nm_value_map(a);

    for (size_t i = 0; i < m->all->n; i++)
        if (strcmp(m->all->k[i], key) != 0)
            nm_value_put(a, all, m->all->k[i], nm_value_copy(a, m->all->v[i]));
    if (v)
        nm_value_put(a, all, key, nm_value_copy(a, v));
    nm_arena_free(m->arena);
    m->arena = a;
    m->all = all;
    store_memory_write(t);
}

void store_memory_free(struct taskrun *t)
{
    if (t->store_memory)
        nm_arena_free(t->store_memory->arena);
    free(t->store_memory);
    t->store_memory = NULL;
}
