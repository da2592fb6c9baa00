/* SPDX-License-Identifier: Apache-2.0 */
/* Configures a task with the block ingress_plugin.
 *
 *   routes (Ingress.View) ─────────► secrets/ingress/routes.yml ───────┐
 *      │ hosts with tls = "cluster"                                    ├──► the proxy
 *      └► mesh/certificate.c ──────► secrets/ingress/certificates.yml ─┘
 *
 * The proxy watches this folder, and has neither a token nor a connection to the agent.
 * While the agent or the servers are away, it continues with the last files. There are
 * two files, so that routes never wait for a certificate. */
#include "client/ingress/ingress.h"

/* Changes within this time after an answer arrive together with the next one. */
#define ROUTES_COALESCE_NS (100 * NM_MILLISECOND)

struct ingress_file {
    struct ingress *ingress;
    const char *name;   /* below secrets/ */
    struct nm_buf text; /* the content that is written, or will be */
    bool is_known;      /* this run of the agent has set `text` */
    struct secret_files *writing;
    struct mesh_call rewrite;
};

struct ingress {
    struct taskrun *t;
    struct mesh_call watch;
    uint64_t index;                    /* of the last answer */
    struct certificate **certificates; /* sorted by host */
    size_t certificates_n;
    struct ingress_file routes_file, certificates_file;
    bool has_routes; /* the file exists */
    bool hook;       /* the start of the task waits */
};

static void ingress_watch(void *arg);
static void ingress_file_write(void *arg);

static void ingress_end_hook(struct ingress *in, const struct nm_error *e)
{
    if (!in->hook)
        return;
    in->hook = false;
    taskrun_hook_end(in->t, e);
}

/* ---- files ------------------------------------------------------------------------- */
static void ingress_file_on_written(void *arg, const struct nm_error *e)
{
    struct ingress_file *f = arg;
    struct ingress *in = f->ingress;

    f->writing = NULL;
    if (e)
        mesh_call_retry(in->t, &f->rewrite, "The files of the proxy cannot be written", e,
                        ingress_file_write, f);
    else
        f->rewrite.failures = 0;
    if (f != &in->routes_file)
        return;
    in->has_routes |= !e;
    ingress_end_hook(in, e);
}

static void ingress_file_cancel(struct ingress_file *f)
{
    mesh_call_cancel(f->ingress->t, &f->rewrite);
    secret_files_cancel(nm_take(&f->writing));
}

static void ingress_file_write(void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    struct ingress_file *f = arg;
    nomad_map files = { 0 };

    nm_map_add(a, &files, f->name, nm_buf_cstr(&f->text));
    ingress_file_cancel(f);
    f->writing = secret_files_write(f->ingress->t, &files, ingress_file_on_written, f);
}

static void text_done(struct nm_buf *text)
{
    nm_wipe(text->p, text->cap);
    nm_buf_done(text);
}

/* Takes the text, and writes it if it has changed. */
static void ingress_file_set(struct ingress_file *f, struct nm_buf *text)
{
    if (f->is_known && nm_streq(nm_buf_cstr(&f->text), nm_buf_cstr(text))) {
        text_done(text);
        return;
    }
    text_done(&f->text);
    f->text = *text;
    f->is_known = true;
    ingress_file_write(f);
}

/* ---- certificates ------------------------------------------------------------------ */
/* Writes nothing until all are signed: after a restart of the agent, only the file has
 * the certificates that the proxy uses. */
static void ingress_write_certificates(void *arg, bool is_new)
{
    struct ingress *in = arg;
    struct nm_buf text = { 0 };

    (void)is_new;
    for (size_t i = 0; i < in->certificates_n; i++)
        if (!in->certificates[i]->key.n)
            return;
    for (size_t i = 0; i < in->certificates_n; i++)
        traefik_write_certificate(&text, nm_buf_cstr(&in->certificates[i]->chain),
                                  nm_buf_cstr(&in->certificates[i]->key));
    ingress_file_set(&in->certificates_file, &text);
}

/* Keeps one certificate for each host with tls = "cluster". Routes are sorted by host. */
static void ingress_update_certificates(struct ingress *in, const nm_list *routes)
{
    struct certificate **old = in->certificates;
    struct certificate **now = nm_alloc((routes->n + 1) * sizeof(struct certificate *));
    size_t at = 0, n = 0;

    for (uint32_t i = 0; i < routes->n; i++) {
        const struct nm_ingress_route *r = routes->v[i];
        const char *host = nm_s(r->host);

        if (nm_ingress_tls_parse(r->tls) != NM_INGRESS_TLS_CLUSTER ||
            (n && nm_streq(now[n - 1]->host, host)))
            continue;
        while (at < in->certificates_n && strcmp(old[at]->host, host) < 0)
            certificate_free(old[at++]);
        now[n++] =
            at < in->certificates_n && nm_streq(old[at]->host, host)
                ? old[at++]
                : certificate_new_for_host(in->t, host, ingress_write_certificates, in);
    }
    while (at < in->certificates_n)
        certificate_free(old[at++]);
    free(old);
    in->certificates = now;
    in->certificates_n = n;
    ingress_write_certificates(in, false);
}

/* ---- routes ------------------------------------------------------------------------ */
static void ingress_on_routes(const struct nm_error *e, void *resp, void *arg)
{
    const struct nm_ingress_routes_response *r = resp;
    struct ingress *in = arg;
    struct nm_buf text = { 0 };

    in->watch.pending = NULL;
    if (e) {
        mesh_call_retry(in->t, &in->watch, "The servers do not send the routes", e,
                        ingress_watch, in);
        return;
    }
    in->watch.failures = 0;
    in->index = r->meta.index;
    env_timer(in->t->a->c->env, &in->watch.timer, ROUTES_COALESCE_NS, ingress_watch, in);
    ingress_update_certificates(in, &r->routes);
    traefik_write_routes(&text, &r->routes, alloc_get_ingress_port(in->t->a, "https"));
    ingress_file_set(&in->routes_file, &text);
}

/* Asks the leader, because a server that lags would bring back stopped instances. */
static void ingress_watch(void *arg)
{
    _cleanup_unref_ struct nm_ingress_view_request *rq = NM_MAKE(nm_ingress_view_request);
    struct nm_arena *a = nm_arena_of(rq);
    struct ingress *in = arg;
    struct client *c = in->t->a->c;

    rq->alloc_id = nm_arena_str(a, in->t->a->id);
    rq->task = nm_arena_str(a, in->t->task->name);
    node_query(c, &rq->opt);
    rq->opt.auth_token = nm_arena_str(a, rq->opt.auth_token);
    rq->opt.min_query_index = in->watch.failures ? 0 : in->index;
    in->watch.pending = rpc_call(c->servers, RPC_ingress_view, rq, ingress_on_routes, in);
}

/* ---- the hook ---------------------------------------------------------------------- */
/* Returns the state of a proxy task, after creating it if necessary; NULL for others. */
static struct ingress *ingress_get(struct taskrun *t)
{
    struct ingress *in = t->hook_data[HOOK_ingress];

    if (in || !t->task->ingress_plugin)
        return in;
    in = t->hook_data[HOOK_ingress] = nm_alloc(sizeof *in);
    in->t = t;
    in->routes_file.ingress = in->certificates_file.ingress = in;
    in->routes_file.name = "ingress/routes.yml";
    in->certificates_file.name = "ingress/certificates.yml";
    ingress_watch(in);
    return in;
}

void hook_ingress_start(struct taskrun *t)
{
    struct ingress *in = ingress_get(t);

    if (!in || in->has_routes)
        taskrun_hook_end(t, NULL);
    else
        in->hook = true;
}

void hook_ingress_cancel(struct taskrun *t)
{
    struct nm_error e = { 0 };

    nm_fail(&e, -ECANCELED, "the task is being stopped");
    if (t->hook_data[HOOK_ingress])
        ingress_end_hook(t->hook_data[HOOK_ingress], &e);
}

void hook_ingress_recovered(struct taskrun *t)
{
    struct ingress *in = ingress_get(t);

    if (in)
        in->has_routes = true;
}

void hook_ingress_stop(struct taskrun *t)
{
    struct ingress *in = nm_take(&t->hook_data[HOOK_ingress]);

    if (!in)
        return;
    mesh_call_cancel(t, &in->watch);
    for (size_t i = 0; i < in->certificates_n; i++)
        certificate_free(in->certificates[i]);
    free(in->certificates);
    ingress_file_cancel(&in->routes_file);
    ingress_file_cancel(&in->certificates_file);
    text_done(&in->routes_file.text);
    text_done(&in->certificates_file.text);
    free(in);
}
