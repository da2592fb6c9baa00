/* SPDX-License-Identifier: Apache-2.0 */
/* Checks that a storage plugin keeps the guarantees of nomad/storage.h. */
#include "check.h"

#include <sys/stat.h>
#include <unistd.h>

struct step {
    bool done;
    struct nm_error e;
    struct nm_arena *a; /* arena of the following members */
    const char *id, *node;
    uint64_t can;
    bool healthy;
    nomad_map context, attached;
};

static nomad_map map_copy(struct nm_arena *a, const nomad_map *m)
{
    nomad_map to = { 0 };

    for (uint32_t i = 0; i < m->n; i++)
        nm_map_set(a, &to, nm_arena_str(a, m->k[i]), nm_arena_str(a, m->v[i]));
    return to;
}

static void storage_on_answer(const struct nm_error *e, const struct volume_answer *r,
                              void *arg)
{
    struct step *s = arg;

    s->e = e ? *e : (struct nm_error){ 0 };
    if (r && r->store) {
        s->can = r->store->can;
        s->healthy = r->store->healthy;
        s->node = nm_arena_str(s->a, r->store->node);
    }
    if (r && r->volumes.n) {
        const struct nomad_volume_state *v = r->volumes.v[0];

        s->id = nm_arena_str(s->a, v->id);
        s->context = map_copy(s->a, &v->context);
    }
    if (r)
        s->attached = map_copy(s->a, &r->attached);
    s->done = true;
}

static struct step storage_call(struct world *w, enum volume_step what,
                                const struct nomad_volume *v,
                                const struct volume_place *at)
{
    struct step s = { .a = w->attrs_arena, .id = "" };

    plugin_volume(w->plugin, what, v, NULL, at, storage_on_answer, &s);
    if (!world_wait_until(w, &s.done, 40 * NM_SECOND))
        nm_fail(&s.e, -ETIMEDOUT, "no answer");
    return s;
}

/* Calls a step twice, because the host may not know that the first call has succeeded. */
static struct step storage_call_twice(struct world *w, enum volume_step what,
                                      const struct nomad_volume *v,
                                      const struct volume_place *at)
{
    struct step s = storage_call(w, what, v, at);

    return s.e.code ? s : storage_call(w, what, v, at);
}

static void check_mounts(struct world *w, struct nomad_volume *v, bool stage)
{
    _cleanup_free_ char *root = nm_asprintf("%s/volumes", w->data);
    _cleanup_free_ char *one =
        nm_asprintf("%s/" VOLUME_TARGET "/file", root, "a", "check/rw");
    _cleanup_free_ char *two =
        nm_asprintf("%s/" VOLUME_TARGET "/file", root, "b", "check/rw");
    struct volume_place at = { root, root, "check/rw", "a", stage };
    struct step s = storage_call_twice(w, VOLUME_mount, v, &at);
    FILE *f = fopen(one, "w");

    report_result(!s.e.code && f,
                  "a volume can be mounted and written, also if it is mounted already",
                  "%s", s.e.code ? s.e.what : strerror(errno));
    if (f)
        fclose(f);
    at.user = "b";
    s = storage_call(w, VOLUME_mount, v, &at);
    report_result(!s.e.code && access(two, F_OK) == 0,
                  "another task can read the files in the volume", "%s", s.e.what);
    at.user = "a";
    s = storage_call_twice(w, VOLUME_unmount, v, &at);
    report_result(!s.e.code && access(one, F_OK) < 0,
                  "a volume can be unmounted, also if it is not mounted", "%s", s.e.what);
    report_result(access(two, F_OK) == 0, "the volume stays mounted for another task",
                  "it is not mounted");
    at.user = "b";
    s = storage_call(w, VOLUME_unmount, v, &at);
    report_result(!s.e.code && access(two, F_OK) < 0, "no mount remains", "%s", s.e.what);
}

/* Checks a plugin that forwards calls to tasks: first with a task that does not exist,
 * then with the given socket. */
static bool check_forwarding(struct world *w, struct nomad_volume *v)
{
    struct step d;

    v->store = "unix:/nowhere/csi.sock";
    d = storage_call(w, VOLUME_describe, v, NULL);
    report_result(d.e.code && d.e.what[0], "a missing task causes an error message",
                  "no error for %s", v->store);
    v->store = w->o->url;
    if (!v->store)
        report_skip("volumes can be created and mounted",
                    "no --url unix:<socket> was given");
    return v->store;
}

void check_storage(struct world *w)
{
    struct nomad_volume_use use = { .size = sizeof use,
                                    .access = NOMAD_SINGLE_WRITER,
                                    .fs_type = "" };
    void *uses[] = { &use };
    struct nomad_volume v = { .size = sizeof v,
                              .name = "nomad-plugin-check",
                              .uses = { 1, uses } };
    struct step d, s;

    /* test_host.c frees it; storage plugins have no fingerprint that uses it. */
    w->attrs_arena = nm_arena_new();
    d = storage_call(w, VOLUME_describe, &v, NULL);
    if (plugin_storage_for_tasks(w->plugin)) {
        if (!check_forwarding(w, &v))
            return;
        d = storage_call(w, VOLUME_describe, &v, NULL);
    }
    report_result(!d.e.code && d.can, "the plugin reports its name and capabilities",
                  "%s", d.e.what);
    if (!d.healthy || !(d.can & NOMAD_CAN_CREATE) || geteuid() != 0) {
        report_skip("volumes can be created and mounted",
                    geteuid() ? "only root can mount volumes"
                              : "the plugin reports that it cannot create volumes now");
        return;
    }
    s = storage_call_twice(w, VOLUME_create, &v, NULL);
    report_result(!s.e.code && s.id[0],
                  "a volume can be created, also if it exists already", "%s", s.e.what);
    v.id = s.id;
    v.context = s.context;
    v.node = d.node;
    if (d.can & NOMAD_CAN_ATTACH) {
        s = storage_call_twice(w, VOLUME_attach, &v, NULL);
        report_result(
            !s.e.code,
            "a volume can be attached to this node, also if it is attached already", "%s",
            s.e.what);
        v.attached = s.attached;
    }
    if (!s.e.code && v.id[0])
        check_mounts(w, &v, d.can & NOMAD_CAN_STAGE);
    if (d.can & NOMAD_CAN_ATTACH) {
        s = storage_call_twice(w, VOLUME_detach, &v, NULL);
        report_result(!s.e.code, "a volume can be detached, also if it is not attached",
                      "%s", s.e.what);
    }
    s = storage_call_twice(w, VOLUME_remove, &v, NULL);
    report_result(!s.e.code, "a volume can be deleted, also if it is missing", "%s",
                  s.e.what);
}
