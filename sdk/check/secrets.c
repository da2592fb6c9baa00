/* SPDX-License-Identifier: Apache-2.0 */
/* Checks that a secret store plugin keeps the guarantees of nomad/secrets.h. */
#include "check.h"

struct shown {
    bool done, object, text;
    struct nm_error e;
};

static void secrets_on_answer(const struct nm_error *e, const struct secret_answer *r,
                              void *arg)
{
    struct nm_arena *a = nm_arena_new();
    struct shown *s = arg;
    struct nm_value *v = NULL;

    s->e = e ? *e : (struct nm_error){ 0 };
    s->object = r && nm_value_from_json(a, r->json, r->n, &v, NM_UNREAD) == 0 &&
                v->type == NM_MAP;
    s->text = s->object;
    for (size_t i = 0; s->object && i < v->n; i++)
        s->text = s->text && v->v[i]->type == NM_STRING;
    s->done = true;
    nm_arena_free(a);
}

static struct shown secrets_read(struct world *w, const char *path, bool plain)
{
    struct secret_question q = { .verb = NOMAD_SECRETS_READ,
                                 .path = path,
                                 .plain = plain };
    struct secret_session session = {
        .alloc_id = "check", .task = "web", .job_id = "check", .job_ns = "default"
    };
    struct shown s = { 0 };

    plugin_secret_ask(w->plugin, &session, &q, secrets_on_answer, &s);
    world_wait_until(w, &s.done, 70 * NM_SECOND);
    return s;
}

void check_secrets(struct world *w)
{
    static const char none[] = "no-such-secret-here";
    struct shown s = secrets_read(w, none, false);

    report_result(s.done && s.e.code && s.e.what[0],
                  "reading a missing secret returns an error message",
                  "%s for the path \"%s\"", s.done ? "no error" : "no answer", none);
    report_result(!s.done || s.e.code != -EPIPE, "the plugin continues after this error",
                  "%s", s.e.what);
    if (!w->o->path) {
        report_skip("a secret can be read", "no --path was given");
        return;
    }
    s = secrets_read(w, w->o->path, false);
    report_result(s.object, "a secret is returned as a JSON object", "%s",
                  s.e.code ? s.e.what : "it is not a JSON object");
    s = secrets_read(w, w->o->path, true);
    report_result(s.text, "a single member is returned as text", "%s",
                  s.e.code ? s.e.what : "a member is not text");
}
