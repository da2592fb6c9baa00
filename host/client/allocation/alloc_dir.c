/* SPDX-License-Identifier: Apache-2.0 */
/* Creates and removes the folder of an allocation (docs/internals/client.md, "Folders"):
 *
 *     <id>/        0755
 *       alloc/     shared by its tasks: logs/ tmp/ data/ 0777
 *       <task>/    0777: local/ 0777, secrets/ and private/ in memory, tmp/ 01777
 *
 * Tasks that set no user run as the user nobody. The folders belong to this user, so that
 * `tar -C local` and `chmod` work there. A folder that becomes the root of a task belongs
 * to root.
 *
 * The launcher does all of this, because only the launcher may be privileged. */
#include "client/client_internal.h"
#include "client/ingress/ingress.h"
#include "rules/rules.h"

#define SECRETS_BYTES (INT64_C(1) << 20)
#define NOBODY "65534:65534"
#define FOLDERS_OF_TASK 5

char *alloc_rel(const struct allocrun *a, const char *below)
{
    return nm_asprintf("%s%s%s", a->id, below ? "/" : "", nm_s(below));
}

char *alloc_path(const struct allocrun *a, const char *below)
{
    return nm_asprintf("%s/%s%s%s", a->c->o.alloc_dir, a->id, below ? "/" : "",
                       nm_s(below));
}

void alloc_request_begin(struct allocrun *a)
{
    client_ref(a->c);
    allocrun_ref(a);
    a->pending++;
}

void alloc_request_end(struct allocrun *a, int code, const char *error)
{
    struct client *c = a->c;

    assert(a->pending > 0);
    if (code < 0 && !a->failure.code)
        nm_fail(&a->failure, code, "%s", nm_empty(error) ? strerror(-code) : error);
    if (--a->pending == 0 && a->pending_done) {
        void (*done)(struct allocrun * a) = nm_take(&a->pending_done);

        done(a);
    }
    allocrun_unref(a);
    client_unref(c);
}

static void alloc_dir_on_answer(const struct launcher_answer *r, void *arg)
{
    alloc_request_end(arg, r->code, r->error);
}

static void alloc_dir_on_created(const struct launcher_answer *r, void *arg)
{
    const struct allocrun *a = arg;
    _cleanup_free_ char *why =
        r->n ? nm_asprintf("%.*s", (int)r->n, (const char *)r->data) : NULL;

    if (why)
        log_warn(CLIENT_LOG,
                 "the folder for secrets is on disk instead of in "
                 "memory",
                 "alloc_id", a->id, "reason", why, NULL);
    alloc_dir_on_answer(r, arg);
}

/* ---- the list of folders ----------------------------------------------------------- */
struct folders {
    struct nm_arena *a;
    const char *id; /* ID of the allocation */
    struct launcher_folder *v;
    size_t n;
};

static void folders_add(struct folders *f, unsigned mode, const char *owner,
                        int64_t memory_bytes, const char *fmt, ...) NM_PRINTF(5, 6);
static void folders_add(struct folders *f, unsigned mode, const char *owner,
                        int64_t memory_bytes, const char *fmt, ...)
{
    char below[4096];
    va_list ap;

    va_start(ap, fmt);
    vsnprintf(below, sizeof below, fmt, ap);
    va_end(ap);
    f->v[f->n++] = (struct launcher_folder){ nm_arena_printf(f->a, "%s%s", f->id, below),
                                             mode, owner, memory_bytes };
}

static const char *alloc_dir_task_owner(const struct allocrun *a, const struct nm_task *t)
{
    struct plugins *all = a->c->plugins;
    struct plugin *p = all ? plugins_find(all, NOMAD_DRIVER, t->driver) : NULL;

    return p && plugin_driver_isolation(p) == NOMAD_FS_CHROOT ? NULL : NOBODY;
}

static void folders_add_task(struct folders *f, const struct allocrun *a,
                             const struct nm_task *t)
{
    int64_t secrets = t->ingress_plugin ? ingress_get_secrets_size(t)
                      : t->resources    ? t->resources->secrets_mb << 20
                                        : 0;
    /* A proxy reloads its files when they change, so other users must not be able to
     * replace them. */
    unsigned mode = nm_has_prefix(t->kind, "connect-proxy:") &&
                            nm_task_find_certificate(t, NM_MESH_IDENTITY)
                        ? 0755
                        : 0777;

    folders_add(f, mode, alloc_dir_task_owner(a, t), 0, "/%s", t->name);
    folders_add(f, 0777, NOBODY, 0, "/%s/local", t->name);
    folders_add(f, 01777, NOBODY, 0, "/%s/tmp", t->name);
    folders_add(f, mode, NOBODY, secrets > 0 ? secrets : SECRETS_BYTES, "/%s/secrets",
                t->name);
    folders_add(f, 0777, NULL, SECRETS_BYTES, "/%s/private", t->name);
}

void alloc_dir_create(struct allocrun *a, void (*done)(struct allocrun *a))
{
    static const char *const shared[] = { "", "/logs", "/tmp", "/data" };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    size_t n = 1 + NM_COUNT(shared) + FOLDERS_OF_TASK * a->tg->tasks.n;
    struct folders f = { arena, a->id, NM_GET_N(arena, n, struct launcher_folder), 0 };

    folders_add(&f, 0755, NULL, 0, "%s", "");
    for (size_t i = 0; i < NM_COUNT(shared); i++)
        folders_add(&f, 0777, NOBODY, 0, "/alloc%s", shared[i]);
    for (uint32_t i = 0; i < a->tg->tasks.n; i++)
        folders_add_task(&f, a, NM_AT(nm_task, a->tg->tasks, i));
    assert(f.n == n);
    a->pending_done = done;
    alloc_request_begin(a);
    launcher_make_folders(a->c->launcher, f.v, f.n, alloc_dir_on_created, a);
}

void alloc_dir_remove(struct allocrun *a, void (*done)(struct allocrun *a))
{
    a->pending_done = done;
    memset(&a->failure, 0, sizeof a->failure);
    alloc_request_begin(a);
    launcher_remove(a->c->launcher, a->id, alloc_dir_on_answer, a);
    if (a->has_own_disk) { /* the agent may have been killed during a download */
        _cleanup_free_ char *download = nm_asprintf("%s" ALLOC_DOWNLOAD_SUFFIX, a->id);

        alloc_request_begin(a);
        launcher_remove(a->c->launcher, download, alloc_dir_on_answer, a);
    }
}
