/* SPDX-License-Identifier: Apache-2.0 */
/* Configures a task with the block ingress_plugin.
 *
 *   routes (Ingress.View) ─────────► secrets/ingress/routes.yml ───────┐
 *      │ hosts with tls = "cluster"                                    ├──► the proxy
 *      └► mesh/certificate.c ──────► secrets/ingress/certificates.yml ─┘
 *
 * The proxy watches this folder, and has neither a token nor a connection to the agent.
 * While the agent or the servers are away, it continues with the last files. There are
 * two files, so that routes never wait for a certificate, and certificates get only a
 * part of the folder, so that they never take the space of the routes. */
#include "base/backoff.h"
#include "client/ingress/ingress.h"

/* Changes within this time after an answer arrive together with the next one. */
#define ROUTES_COALESCE_NS (100 * NM_MILLISECOND)
/* Certificates that are signed within this time are written together. */
#define CERTIFICATES_COALESCE_NS (100 * NM_MILLISECOND)
#define REWRITE_MIN_NS (250 * NM_MILLISECOND)
#define REWRITE_MAX_NS (10 * NM_SECOND)
#define SECRETS_DEFAULT_MB 64 /* only the files in the folder use memory */
/* Each of the two files exists twice while it is replaced. */
#define FILES_AT_ONCE 4
#define EVENT_TYPE "Ingress"
#define SPACE_REMEDY "raise secrets in the block resources of this task"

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
    struct mesh_call collect; /* its timer writes the certificates */
    bool is_collecting;       /* this timer runs */
    bool lacks_space;         /* the last file omits certificates */
    bool has_routes;          /* the file exists */
    bool hook;                /* the start of the task waits */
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
int64_t ingress_get_secrets_size(const struct nm_task *t)
{
    int64_t mb = t->resources ? t->resources->secrets_mb : 0;

    return (mb > 0 ? mb : SECRETS_DEFAULT_MB) << 20;
}

static void ingress_warn(struct ingress *in, const char *text)
{
    log_warn(CLIENT_LOG, "the files of an ingress proxy are out of date", "alloc_id",
             in->t->a->id, "task", in->t->task->name, "reason", text, NULL);
    taskrun_message(in->t, EVENT_TYPE, text);
}

static void ingress_file_retry(struct ingress_file *f, const struct nm_error *e)
{
    if (!f->rewrite.failures) {
        _cleanup_free_ char *text = nm_asprintf(
            "The proxy gets no changes, because secrets/%s cannot be written: %s. The "
            "client tries again. If the folder is full, " SPACE_REMEDY,
            f->name, e->what);

        ingress_warn(f->ingress, text);
    }
    env_timer(f->ingress->t->a->c->env, &f->rewrite.timer,
              nm_backoff_pause(f->rewrite.failures++, REWRITE_MIN_NS, REWRITE_MAX_NS),
              ingress_file_write, f);
}

static void ingress_file_on_written(void *arg, const struct nm_error *e)
{
    struct ingress_file *f = arg;
    struct ingress *in = f->ingress;

    f->writing = NULL;
    if (e) {
        ingress_file_retry(f, e);
    } else if (f->rewrite.failures) {
        _cleanup_free_ char *text =
            nm_asprintf("secrets/%s is up to date again", f->name);

        f->rewrite.failures = 0;
        taskrun_message(in->t, EVENT_TYPE, text);
    }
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
static void ingress_write_certificates(void *arg)
{
    struct ingress *in = arg;
    size_t space = (size_t)ingress_get_secrets_size(in->t->task) / FILES_AT_ONCE, count;
    struct nm_buf text = { 0 };

    in->is_collecting = false;
    for (size_t i = 0; i < in->certificates_n; i++)
        if (!in->certificates[i]->key.n)
            return;
    for (count = 0; count < in->certificates_n && text.n < space; count++)
        traefik_write_certificate(&text, nm_buf_cstr(&in->certificates[count]->chain),
                                  nm_buf_cstr(&in->certificates[count]->key));
    if (count < in->certificates_n && !in->lacks_space) {
        _cleanup_free_ char *message =
            nm_asprintf("The folder secrets/ has space for only %zu of %zu certificates. "
                        "To serve the other hosts with HTTPS, " SPACE_REMEDY,
                        count, in->certificates_n);

        ingress_warn(in, message);
    }
    in->lacks_space = count < in->certificates_n;
    ingress_file_set(&in->certificates_file, &text);
}

static void ingress_schedule_certificates(void *arg, bool is_new)
{
    struct ingress *in = arg;

    (void)is_new;
    if (in->is_collecting)
        return;
    in->is_collecting = true;
    env_timer(in->t->a->c->env, &in->collect.timer, CERTIFICATES_COALESCE_NS,
              ingress_write_certificates, in);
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
        now[n++] = at < in->certificates_n && nm_streq(old[at]->host, host)
                       ? old[at++]
                       : certificate_new_for_host(in->t, host,
                                                  ingress_schedule_certificates, in);
    }
    while (at < in->certificates_n)
        certificate_free(old[at++]);
    free(old);
    in->certificates = now;
    in->certificates_n = n;
    ingress_schedule_certificates(in, false);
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
    traefik_write_routes(&text, &r->routes, alloc_get_ingress_port(in->t->a, "https"));
    ingress_file_set(&in->routes_file, &text);
    ingress_update_certificates(in, &r->routes);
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
    mesh_call_cancel(t, &in->collect);
    for (size_t i = 0; i < in->certificates_n; i++)
        certificate_free(in->certificates[i]);
    free(in->certificates);
    ingress_file_cancel(&in->routes_file);
    ingress_file_cancel(&in->certificates_file);
    text_done(&in->routes_file.text);
    text_done(&in->certificates_file.text);
    free(in);
}
