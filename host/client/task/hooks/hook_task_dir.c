/* SPDX-License-Identifier: Apache-2.0 */
/* Adds the task event about the task's folder. The folder itself was already created with
 * the allocation's folder. Also contains the functions with which hooks write files. */
#include "client/task/hooks/hooks.h"
#include "client/serve/serve.h"

void hook_task_dir_start(struct taskrun *t)
{
    taskrun_message(t, "Task Setup", "Building Task Directory");
    taskrun_hook_end(t, NULL);
}

/* ---- functions for hooks that write files ------------------------------------------ */

const char *hook_path(struct taskrun *t, const struct tenv *e, struct nm_arena *a,
                      const char *path, bool join, struct nm_error *reterr)
{
    const char *root = t->a->c->o.alloc_dir;
    bool escapes;
    const char *abs = tenv_client_path(e, a, path, join, &escapes);
    size_t n = strlen(root);

    if (escapes || strncmp(abs, root, n) != 0 || abs[n] != '/') {
        nm_fail(reterr, NM_EINVALID,
                "the path '%s' points outside the allocation's folder", path);
        return NULL;
    }
    return abs + n + 1;
}

bool hook_file_is_missing(const struct taskrun *t, const char *rel, size_t size)
{
    return serve_file_is_lost(t->a, rel + strlen(t->a->id) + 1, size);
}

const char *hook_owner(struct taskrun *t, struct nm_arena *a)
{
    const char *user = t->task->user;

    return nm_empty(user)      ? ""
           : strchr(user, ':') ? user
                               : nm_arena_printf(a, "%s:0", user);
}

struct write_step {
    struct taskrun *t;
    char *rel;
    void (*done)(struct taskrun *t, const struct nm_error *e);
};

static void hook_on_written(const struct launcher_answer *r, void *arg)
{
    struct write_step *w = arg;
    struct taskrun *t = w->t;
    struct nm_error e = { 0 };

    if (r->code < 0)
        nm_fail(&e, r->code, "cannot write '%s': %s", w->rel, r->error);
    w->done(t, r->code < 0 ? &e : NULL);
    free(w->rel);
    free(w);
    taskrun_request_end(t);
}

void hook_write(struct taskrun *t, const char *rel, const void *p, size_t n,
                unsigned mode, const char *user,
                void (*done)(struct taskrun *t, const struct nm_error *e))
{
    struct write_step *w = nm_alloc(sizeof *w);

    *w = (struct write_step){ t, nm_strdup(rel), done };
    taskrun_request_begin(t);
    launcher_write(t->a->c->launcher, rel, p, n, mode, user, hook_on_written, w);
}
