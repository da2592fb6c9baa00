/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the routes and certificates for an ingress proxy, which is a task that has the
 * block ingress_plugin.
 *
 *   routes (Ingress.View) ───────────────────┐
 *      │ hosts with tls = "cluster"          ├─► plugin ─► secrets/ingress ─► the proxy
 *      └► mesh/certificate.c ─► certificates ┘
 *
 * The proxy reads this folder, and has neither a token nor a connection to the agent.
 * While the agent or the servers are unavailable, the proxy continues with the last
 * files. There are two sets of files, so that routes never wait for a certificate.
 * Certificates may use only a part of the folder's space, so that the routes always fit.
 *
 * The next query reports the index of the routes that the proxy has loaded (marker.c).
 * Instances that stop wait for this report (drain.c). */
#include "base/backoff.h"
#include "base/crypto/entropy.h"
#include "client/ingress/ingress.h"
#include "client/node/node.h"
#include "client/services/services.h"
#include "client/state/redact.h"
#include "client/state/server_read.h"
#include "client/task/task.h"
#include "net/net.h"

/* Pause between an answer and the next query, so that one answer contains all changes of
 * this interval. */
#define ROUTES_COALESCE_NS (100 * NM_MILLISECOND)
/* Certificates that are signed within this time are written together. */
#define CERTIFICATES_COALESCE_NS (100 * NM_MILLISECOND)
/* The next query waits this long for the proxy to load the last answer. */
#define LOAD_WAIT_NS (5 * NM_SECOND)
#define OUTDATED_AFTER_NS (30 * NM_SECOND)
/* After a new proxy has loaded its routes, it gets this long to load its certificates.
 * Then its ports are released even without them. */
#define CERTIFICATES_WAIT_NS (10 * NM_SECOND)
#define DEFAULT_CERTIFICATE_S (10LL * 365 * 24 * 3600)
#define REWRITE_MIN_NS (250 * NM_MILLISECOND)
#define REWRITE_MAX_NS (10 * NM_SECOND)
#define SECRETS_DEFAULT_MB 64 /* only the files in the folder use memory */
/* Each of the two sets of files exists twice while it is replaced. */
#define FILES_AT_ONCE 4
#define CERTIFICATES_SPACE_MAX ((size_t)24 << 20) /* fits into one answer of a plugin */
/* Pauses between the signals for one version of the files. */
#define SIGNAL_MIN_NS (2 * NM_SECOND)
#define SIGNAL_MAX_NS NM_MINUTE
#define FOLDER "ingress/"
#define SPACE_REMEDY "increase resources.secrets of this task"

/* The file of the routes or of the certificates. A plugin can divide it into several. */
struct ingress_file {
    struct ingress_hook *ingress;
    char *name; /* for messages: the last file that the plugin has returned, or NULL */
    struct ingress_input *input;  /* NULL until this run of the agent knows the content */
    char marker[NM_UUID_LEN + 1]; /* a new UUID for each version of the file */
    bool is_written, is_loaded;
    struct marker_watch *loading;
    unsigned signals;       /* number of reload signals for this version */
    int64_t next_signal_ns; /* monotonic clock */
    struct plugin_request *rendering;
    struct secret_files *writing;
    struct mesh_call rewrite;
};

struct ingress_hook {
    struct task_runner *task;
    struct mesh_call watch;
    uint64_t index;        /* index of the last answer of Ingress.View */
    uint64_t loaded_index; /* index of the last answer that the proxy has loaded */
    struct nm_timer outdated_timer;    /* runs while loaded_index differs from index */
    struct marker_watch *following;    /* exists while the proxy runs */
    struct ingress_input *placeholder; /* at most one certificate, for no host */
    struct ingress_input *own_certificates; /* of the last answer, or NULL */
    struct mesh_certificate **certificates; /* sorted by host */
    size_t certificates_n;
    struct certificate_pool pool;
    struct acme_watch *acme_hosts;
    struct ingress_file routes_file, certificates_file;
    struct mesh_call collect; /* its timer writes the certificates */
    bool is_collecting;       /* the timer of `collect` is running */
    int64_t certificates_end_ns; /* the first expiry in certificates_file.input, or 0 */
    bool lacks_space;         /* the last file omits certificates */
    bool has_routes;          /* the routes file exists */
    bool hook;                /* the task's start waits for this hook */
    bool is_new_process;      /* the process has loaded no version of the routes yet */
    int64_t first_miss_ns;    /* monotonic time of its first other answer, or 0 */

    struct ingress_handover *handover; /* handover to the next proxy */
    bool must_release;                 /* the previous proxy may have held the ports */
    struct nm_timer release_timer;     /* CERTIFICATES_WAIT_NS */
    char *acme_host;                   /* one host with tls = "acme", or NULL */
    struct marker_watch *acme_watch;   /* waits for the certificate of this host */
};

static void ingress_watch(void *arg);
static void ingress_file_write(void *arg);
static void ingress_schedule_certificates(void *arg, bool is_new);

static void ingress_end_hook(struct ingress_hook *in, const struct nm_error *error)
{
    if (!in->hook)
        return;
    in->hook = false;
    task_runner_hook_end(in->task, error);
}

/* ---- what the proxy has loaded ----------------------------------------------------- */
static bool proxy_is_running(const struct ingress_hook *in)
{
    return nm_state_is(in->task->state, NM_TASK_RUNNING) && in->task->st != TASK_CLEANING;
}

static void ingress_warn(struct ingress_hook *in, const char *text)
{
    task_log(NM_LOG_WARN, in->task, "the files of an ingress proxy are out of date",
             text);
    task_runner_message(in->task, INGRESS_EVENT_TYPE, text);
}

static void ingress_set_outdated(struct ingress_hook *in, bool is_outdated)
{
    if (in->task->has_outdated_routes == is_outdated)
        return;
    in->task->has_outdated_routes = is_outdated;
    task_runner_save(in->task);
    alloc_services_update_proxies(in->task->alloc);
}

static void ingress_on_outdated(void *arg)
{
    struct ingress_hook *in = arg;

    if (!in->task->has_outdated_routes)
        ingress_warn(in, "The proxy has not loaded the routes in secrets/ingress, or "
                         "does not answer at its port http. Read the log of this task");
    ingress_set_outdated(in, true);
}

/* Reports the last answer of Ingress.View as loaded, with the next query. */
static void ingress_confirm_index(struct ingress_hook *in)
{
    if (in->loaded_index == in->index)
        return;
    in->loaded_index = in->index;
    mesh_call_cancel(in->task, &in->watch);
    env_timer(in->task->alloc->client->env, &in->watch.timer, ROUTES_COALESCE_NS,
              ingress_watch, in);
}

/* Marks the last answer of Ingress.View as loaded if the proxy has loaded the routes
 * file. If the proxy is not running, a written file counts as loaded: the proxy forwards
 * no requests, and will start with this file. */
static void ingress_update_loaded_index(struct ingress_hook *in)
{
    const struct ingress_file *file = &in->routes_file;
    struct nm_env *env = in->task->alloc->client->env;

    if (!file->is_loaded && (!file->is_written || proxy_is_running(in))) {
        if (file->input && !in->outdated_timer.armed)
            env_timer(env, &in->outdated_timer, OUTDATED_AFTER_NS, ingress_on_outdated,
                      in);
        return;
    }
    env_timer_cancel(env, &in->outdated_timer);
    ingress_set_outdated(in, false);
    ingress_confirm_index(in);
}

static void ingress_cancel_release(struct ingress_hook *in)
{
    in->must_release = false;
    env_timer_cancel(in->task->alloc->client->env, &in->release_timer);
    marker_watch_free(nm_take(&in->acme_watch));
}

static void ingress_release_ports(void *arg)
{
    struct ingress_hook *in = arg;

    ingress_cancel_release(in);
    handover_release_ports(in->task);
}

/* Releases the held ports when the new proxy has loaded its routes and certificates. */
static void ingress_continue_release(struct ingress_hook *in)
{
    struct marker_query acme = { .id = in->task->alloc->id,
                                 .port_label = "https",
                                 .server_name = in->acme_host };

    if (!in->must_release || !in->routes_file.is_loaded)
        return;
    if (!in->release_timer.armed)
        env_timer(in->task->alloc->client->env, &in->release_timer, CERTIFICATES_WAIT_NS,
                  ingress_release_ports, in);
    if (!in->certificates_file.is_loaded || in->acme_watch)
        return;
    /* A proxy loads ACME certificates from its volume after it has loaded the files, so
     * wait until it serves one of these certificates. Without a volume it must
     * request them, which is impossible while the ports are held. */
    if (in->acme_host && in->task->task->volume_mounts.n)
        in->acme_watch = marker_watch_new(in->task, &acme, ingress_release_ports, in);
    else
        ingress_release_ports(in);
}

static void ingress_stop_following(struct ingress_hook *in)
{
    marker_watch_free(nm_take(&in->following));
    proxy_set_silent(in->task, false);
}

/* Returns true if only the markers of this file show whether the proxy has routes. */
static bool ingress_file_shows_routes(const struct ingress_file *file)
{
    const struct plugin *plugin = alloc_find_ingress_plugin(file->ingress->task->alloc);

    return file == &file->ingress->routes_file &&
           !(plugin_proxy_features(plugin) & NOMAD_PROXY_HANDOVER);
}

static void ingress_file_on_loaded(void *arg)
{
    struct ingress_file *file = arg;

    marker_watch_free(nm_take(&file->loading));
    file->is_loaded = true;
    if (ingress_file_shows_routes(file)) {
        file->ingress->is_new_process = false;
        proxy_set_routes(file->ingress->task, PROXY_ROUTES_LOADED);
    }
    ingress_update_loaded_index(file->ingress);
    ingress_continue_release(file->ingress);
}

static void ingress_on_signaled(const struct nm_error *error, void *arg)
{
    (void)error; /* the signal is repeated until the marker appears */
    task_runner_request_end(arg);
}

/* A process that has loaded an earlier version still has routes, and is only outdated. */
static void ingress_count_miss(struct ingress_hook *in, int64_t now_ns)
{
    if (!in->is_new_process && in->task->proxy_routes != PROXY_ROUTES_AWAITED)
        return;
    if (!in->first_miss_ns)
        in->first_miss_ns = now_ns;
    if (now_ns - in->first_miss_ns >= PROXY_ROUTES_WAIT_NS)
        proxy_set_routes(in->task, PROXY_ROUTES_MISSING);
}

/* Sends the reload signal, if the plugin declares one. The proxy has just answered, so it
 * has installed its handler. It can still ignore a signal during another reload. */
static void ingress_file_on_missed(void *arg)
{
    struct ingress_file *file = arg;
    struct task_runner *task = file->ingress->task;
    const struct plugin *plugin = alloc_find_ingress_plugin(task->alloc);
    const char *name = plugin ? plugin_fact(plugin, FACT_PROXY_RELOAD_SIGNAL) : "";
    int64_t now_ns = env_mono(task->alloc->client->env);

    if (ingress_file_shows_routes(file))
        ingress_count_miss(file->ingress, now_ns);
    if (!*name || now_ns < file->next_signal_ns || !task_runner_has_program(task))
        return;
    file->next_signal_ns =
        now_ns + nm_backoff_pause(file->signals++, SIGNAL_MIN_NS, SIGNAL_MAX_NS);
    task_runner_request_begin(task);
    driver_task_signal(task->handle, name, ingress_on_signaled, task);
}

/* Marks the file as not loaded, and waits until the proxy has loaded it. */
static void ingress_file_await_load(struct ingress_file *file)
{
    struct marker_query query = { .id = file->marker,
                                  .port_label = "http",
                                  .accepts_redirect = true,
                                  .missed = ingress_file_on_missed };

    marker_watch_free(nm_take(&file->loading));
    file->is_loaded = false;
    file->signals = 0;
    file->next_signal_ns = 0;
    if (file->is_written && proxy_is_running(file->ingress))
        file->loading =
            marker_watch_new(file->ingress->task, &query, ingress_file_on_loaded, file);
}

/* ---- files ------------------------------------------------------------------------- */
int64_t ingress_get_secrets_size(const struct nm_task *task)
{
    int64_t mb = task->resources ? task->resources->secrets_mb : 0;

    return (mb > 0 ? mb : SECRETS_DEFAULT_MB) << 20;
}

static void ingress_file_retry(struct ingress_file *file, const struct nm_error *error)
{
    if (!file->rewrite.failures) {
        _cleanup_free_ char *text = nm_asprintf(
            "The proxy gets no changes, because secrets/" FOLDER
            "%s cannot be written: %s. The "
            "client tries again%s",
            nm_s(file->name), error->what,
            error->code == -ENOSPC ? ". To get more space, " SPACE_REMEDY : "");

        ingress_warn(file->ingress, text);
    }
    env_timer(file->ingress->task->alloc->client->env, &file->rewrite.timer,
              nm_backoff_pause(file->rewrite.failures++, REWRITE_MIN_NS, REWRITE_MAX_NS),
              ingress_file_write, file);
}

static void ingress_file_on_written(void *arg, const struct nm_error *error)
{
    struct ingress_file *file = arg;
    struct ingress_hook *in = file->ingress;

    file->writing = NULL;
    if (error) {
        ingress_file_retry(file, error);
    } else if (file->rewrite.failures) {
        _cleanup_free_ char *text =
            nm_asprintf("secrets/" FOLDER "%s is up to date again", file->name);

        file->rewrite.failures = 0;
        task_runner_message(in->task, INGRESS_EVENT_TYPE, text);
    }
    file->is_written = !error;
    ingress_file_await_load(file);
    if (file == &in->certificates_file && !error)
        proxy_set_certificate_end(in->task, in->certificates_end_ns);
    if (file != &in->routes_file)
        return;
    if (error)
        ingress_set_outdated(in, true);
    ingress_update_loaded_index(in);
    in->has_routes |= !error;
    if (!error) /* after an error, the task's start waits for the next write attempt */
        ingress_end_hook(in, NULL);
}

static void ingress_file_cancel(struct ingress_file *file)
{
    mesh_call_cancel(file->ingress->task, &file->rewrite);
    if (file->rendering)
        plugin_request_cancel(nm_take(&file->rendering));
    secret_files_cancel(nm_take(&file->writing));
    marker_watch_free(nm_take(&file->loading));
    file->is_written = file->is_loaded = false;
}

static void ingress_file_done(struct ingress_file *file)
{
    ingress_file_cancel(file);
    ingress_input_free(file->input);
    free(file->name);
}

static void ingress_file_on_rendered(const struct nm_error *error,
                                     const struct proxy_answer *answer, void *arg)
{
    struct ingress_file *file = arg;
    const struct proxy_file *last;

    file->rendering = NULL;
    if (error) {
        ingress_file_on_written(file, error);
        return;
    }
    last = answer->files.v[answer->files.n - 1];
    free(file->name);
    file->name = nm_strdup(last->name);
    file->writing = proxy_files_write(file->ingress->task, FOLDER, answer,
                                      ingress_file_on_written, file);
}

static struct plugin_request *ingress_file_render(struct ingress_file *file,
                                                  struct plugin *plugin)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct alloc_runner *alloc = file->ingress->task->alloc;
    const nomad_blocks *placeholder = &file->ingress->placeholder->certificates;
    const struct nomad_proxy_routes routes = {
        .marker = marker_make_host(arena, file->marker),
        .proxy_marker = marker_make_host(arena, alloc->id),
        .public_https_port = alloc_get_ingress_port(alloc, "https"),
        .placeholder = placeholder->n ? placeholder->v[0] : NULL,
        .routes = file->input->routes,
        .tcp_routes = file->input->tcp_routes,
    };
    const struct nomad_proxy_certificates certificates = {
        .marker = routes.marker,
        .certificates = file->input->certificates,
    };

    if (file == &file->ingress->routes_file)
        return plugin_proxy_routes(plugin, &routes, ingress_file_on_rendered, file);
    return plugin_proxy_certificates(plugin, &certificates, ingress_file_on_rendered,
                                     file);
}

/* Returns the plugin of the proxy, or NULL with the reason. */
static struct plugin *ingress_find_plugin(const struct ingress_hook *ingress,
                                          struct nm_error *reterr)
{
    struct plugin *plugin = alloc_find_ingress_plugin(ingress->task->alloc);

    if (!plugin)
        nm_fail(reterr, -ENOENT,
                "the node lacks the plugin that ingress_plugin names; install it, and "
                "reload the agent");
    return plugin;
}

static void ingress_file_write(void *arg)
{
    struct ingress_file *file = arg;
    struct nm_error error = { 0 };
    struct plugin *plugin = ingress_find_plugin(file->ingress, &error);

    ingress_file_cancel(file);
    if (plugin)
        file->rendering = ingress_file_render(file, plugin);
    else
        ingress_file_on_written(file, &error);
}

/* Takes ownership of `input`, and writes the file if its content has changed. */
static void ingress_file_set(struct ingress_file *file, struct ingress_input *input)
{
    if (file->input &&
        nm_streq(nm_buf_cstr(&file->input->summary), nm_buf_cstr(&input->summary))) {
        ingress_input_free(input);
        return;
    }
    ingress_input_free(file->input);
    file->input = input;
    nm_entropy_uuid(file->marker);
    ingress_file_write(file);
}

/* ---- certificates ------------------------------------------------------------------ */
/* Adds a certificate if it fits into *space, with a quarter more for the format. */
static void input_add_fitting_certificate(struct ingress_input *input, const char *chain,
                                          const char *key, size_t *space)
{
    size_t size = (strlen(chain) + strlen(key)) * 5 / 4;

    if (size > *space)
        return;
    *space -= size;
    ingress_input_add_certificate(input, chain, key);
}

/* Writes the certificates when a whole batch is signed: after a restart of the agent, the
 * certificates that the proxy uses exist only in the old file. Newer hosts wait for the
 * next batch, or a job that keeps changing its hosts would stop all renewals. */
static void ingress_write_certificates(void *arg)
{
    struct ingress_hook *in = arg;
    size_t space = (size_t)ingress_get_secrets_size(in->task->task) / FILES_AT_ONCE,
           count;
    const nomad_blocks *own = &in->own_certificates->certificates;
    size_t total = own->n;
    struct ingress_input *input;

    in->is_collecting = false;
    /* A new version would cancel the write, so frequent changes could prevent all. */
    if (in->certificates_file.rendering || in->certificates_file.writing) {
        ingress_schedule_certificates(in, false);
        return;
    }
    if (!certificate_pool_finish_batch(&in->pool))
        return;
    input = ingress_input_new();
    space = NM_MIN(space, CERTIFICATES_SPACE_MAX);
    in->certificates_end_ns = 0;
    for (size_t i = 0; i < in->certificates_n; i++) {
        if (!in->certificates[i]->key.n)
            continue;
        total++;
        if (!in->certificates_end_ns ||
            in->certificates[i]->end_ns < in->certificates_end_ns)
            in->certificates_end_ns = in->certificates[i]->end_ns;
        input_add_fitting_certificate(input, nm_buf_cstr(&in->certificates[i]->chain),
                                      nm_buf_cstr(&in->certificates[i]->key), &space);
    }
    for (uint32_t i = 0; i < own->n; i++) {
        const struct nomad_proxy_certificate *certificate = own->v[i];

        input_add_fitting_certificate(input, certificate->chain, certificate->key,
                                      &space);
    }
    count = input->certificates.n;
    if (count < total && !in->lacks_space) {
        _cleanup_free_ char *message =
            nm_asprintf("The folder secrets/ has space for only %zu of %zu certificates. "
                        "To serve the other hosts with HTTPS, " SPACE_REMEDY,
                        count, total);

        ingress_warn(in, message);
    }
    in->lacks_space = count < total;
    acme_watch_set_lacks_space(in->acme_hosts, in->lacks_space);
    ingress_file_set(&in->certificates_file, input);
}

static void ingress_schedule_certificates(void *arg, bool is_new)
{
    struct ingress_hook *in = arg;

    (void)is_new;
    if (in->is_collecting)
        return;
    in->is_collecting = true;
    env_timer(in->task->alloc->client->env, &in->collect.timer, CERTIFICATES_COALESCE_NS,
              ingress_write_certificates, in);
}

/* Keeps one certificate for each host with tls = "cluster". Routes are sorted by host. */
static void ingress_update_certificates(struct ingress_hook *in, const nm_list *routes)
{
    struct mesh_certificate **old = in->certificates;
    struct mesh_certificate **now =
        nm_alloc((routes->n + 1) * sizeof(struct mesh_certificate *));
    size_t at = 0, n = 0;

    for (uint32_t i = 0; i < routes->n; i++) {
        const struct nm_ingress_route *route = routes->v[i];
        const char *host = nm_s(route->host);

        if (jobspec_ingress_tls_parse(route->tls) != NM_INGRESS_TLS_CLUSTER ||
            (n && nm_streq(now[n - 1]->host, host)))
            continue;
        while (at < in->certificates_n && strcmp(old[at]->host, host) < 0)
            certificate_free(old[at++]);
        now[n++] = at < in->certificates_n && nm_streq(old[at]->host, host)
                       ? old[at++]
                       : certificate_new_for_host(in->task, &in->pool, host,
                                                  ingress_schedule_certificates, in);
    }
    while (at < in->certificates_n)
        certificate_free(old[at++]);
    free(old);
    in->certificates = now;
    in->certificates_n = n;
    ingress_schedule_certificates(in, false);
}

static void ingress_set_own_certificates(struct ingress_hook *ingress,
                                         const nm_list *certificates, uint32_t features)
{
    ingress_input_free(ingress->own_certificates);
    ingress->own_certificates = ingress_input_new();
    if (!(features & NOMAD_PROXY_OWN_CERTIFICATES))
        return;
    for (uint32_t i = 0; i < certificates->n; i++) {
        const struct nm_ingress_certificate *certificate = certificates->v[i];

        ingress_input_add_certificate(ingress->own_certificates, nm_s(certificate->chain),
                                      nm_s(certificate->key));
    }
}

/* ---- routes ------------------------------------------------------------------------ */
static void ingress_find_acme_host(struct ingress_hook *in, const nm_list *routes)
{
    free(nm_take(&in->acme_host));
    for (uint32_t i = 0; i < routes->n && !in->acme_host; i++) {
        const struct nm_ingress_route *route = routes->v[i];

        if (jobspec_ingress_tls_parse(route->tls) == NM_INGRESS_TLS_ACME)
            in->acme_host = nm_strdup(nm_s(route->host));
    }
}

static void ingress_set_routes(struct ingress_hook *ingress, const nm_list *routes,
                               uint32_t features)
{
    struct ingress_input *input = ingress_input_new();
    const struct alloc_runner *alloc = ingress->task->alloc;

    nm_buf_printf(&input->summary, "%lld",
                  (long long)alloc_get_ingress_port(alloc, "https"));
    for (uint32_t i = 0; i < routes->n; i++) {
        const struct nm_ingress_route *route = routes->v[i];

        if (!route->tcp_port ||
            alloc_find_port(alloc, ingress_route_get_name(route, input->arena)))
            ingress_input_add_route(input, route, features);
    }
    ingress_file_set(&ingress->routes_file, input);
}

static void ingress_on_routes(const struct nm_error *error, void *resp, void *arg)
{
    const struct nm_ingress_routes_response *response = resp;
    struct ingress_hook *in = arg;
    struct nm_error missing = { 0 };
    uint32_t features = plugin_proxy_features(ingress_find_plugin(in, &missing));

    in->watch.query = NULL;
    if (error) {
        mesh_call_retry(in->task, &in->watch,
                        "Cannot get the ingress routes from the servers", error,
                        ingress_watch, in);
        return;
    }
    if (missing.code) {
        ingress_set_outdated(in, true);
        mesh_call_retry(in->task, &in->watch, "The proxy gets no changes", &missing,
                        ingress_watch, in);
        return;
    }
    in->watch.failures = 0;
    in->index = response->meta.index;
    ingress_set_routes(in, &response->routes, features);
    env_timer(in->task->alloc->client->env, &in->watch.timer,
              in->index == in->loaded_index ? ROUTES_COALESCE_NS : LOAD_WAIT_NS,
              ingress_watch, in);
    ingress_update_loaded_index(in);
    ingress_find_acme_host(in, &response->routes);
    acme_watch_set_routes(in->acme_hosts, &response->routes);
    ingress_set_own_certificates(in, &response->certificates, features);
    ingress_update_certificates(in, &response->routes);
}

/* Sends the blocking query for the routes to the leader, because a lagging server could
 * return instances that have already stopped. */
static void ingress_watch(void *arg)
{
    _cleanup_unref_ struct nm_ingress_view_request *rq = NM_MAKE(nm_ingress_view_request);
    struct nm_arena *arena = nm_arena_of(rq);
    struct ingress_hook *in = arg;
    struct client *client = in->task->alloc->client;

    rq->alloc_id = nm_arena_str(arena, in->task->alloc->id);
    rq->task = nm_arena_str(arena, in->task->task->name);
    rq->loaded_index = in->loaded_index;
    node_query(client, &rq->opt);
    rq->opt.auth_token = nm_arena_str(arena, rq->opt.auth_token);
    rq->opt.min_query_index = in->watch.failures ? 0 : in->index;
    in->watch.query = server_read_start(client, in->task->alloc->alloc->namespace,
                                        RPC_ingress_view, rq, ingress_on_routes, in);
}

/* ---- the hook ---------------------------------------------------------------------- */
static void ingress_init_placeholder(struct ingress_hook *in)
{
    const struct cert_subject subject = { .common_name = "unused" };
    struct nm_buf certificate = { 0 }, key = { 0 };

    in->placeholder = ingress_input_new();
    if (cert_make_ca(&subject, NULL, 0, DEFAULT_CERTIFICATE_S,
                     env_now(in->task->alloc->client->env) / NM_SECOND, &certificate,
                     &key, NM_UNREAD) == 0)
        ingress_input_add_certificate(in->placeholder, nm_buf_cstr(&certificate),
                                      nm_buf_cstr(&key));
    nm_buf_done(&certificate);
    nm_wipe(key.p, key.cap);
    nm_buf_done(&key);
}

/* Returns the state of an ingress proxy task, and creates this state if necessary.
 * Returns NULL if the task is not an ingress proxy. */
static struct ingress_hook *ingress_get(struct task_runner *task)
{
    struct ingress_hook *in = task->hook_data[HOOK_ingress];

    if (in || !task->task->ingress_plugin)
        return in;
    in = task->hook_data[HOOK_ingress] = nm_alloc(sizeof *in);
    in->task = task;
    in->routes_file.ingress = in->certificates_file.ingress = in;
    certificate_pool_init(&in->pool);
    in->acme_hosts = acme_watch_new(task);
    ingress_init_placeholder(in);
    ingress_watch(in);
    return in;
}

void hook_ingress_start(struct task_runner *task)
{
    struct ingress_hook *in = ingress_get(task);

    if (in) { /* the task restarts: its previous process has exited */
        ingress_stop_following(in);
        ingress_cancel_release(in);
        handover_free(nm_take(&in->handover));
    }
    if (in && !in->has_routes)
        task->proxy_routes = PROXY_ROUTES_AWAITED;
    if (!in || in->has_routes)
        task_runner_hook_end(task, NULL);
    else
        in->hook = true;
}

void hook_ingress_cancel(struct task_runner *task)
{
    struct nm_error error = { 0 };

    nm_fail(&error, -ECANCELED, "the task is being stopped");
    if (task->hook_data[HOOK_ingress])
        ingress_end_hook(task->hook_data[HOOK_ingress], &error);
}

void hook_ingress_recovered(struct task_runner *task)
{
    struct ingress_hook *in = ingress_get(task);

    if (in)
        in->has_routes = true;
}

void hook_ingress_running(struct task_runner *task)
{
    struct ingress_hook *in = task->hook_data[HOOK_ingress];

    if (!in)
        return;
    marker_watch_free(in->following);
    in->following = marker_watch_follow(task);
    in->must_release = true;
    acme_watch_restart(in->acme_hosts);
    ingress_file_await_load(&in->routes_file);
    ingress_file_await_load(&in->certificates_file);
    ingress_update_loaded_index(in);
}

void hook_ingress_exited(struct task_runner *task)
{
    struct ingress_hook *in = task->hook_data[HOOK_ingress];

    if (!in)
        return;
    marker_watch_free(nm_take(&in->following));
    in->is_new_process = true;
    in->first_miss_ns = 0;
    /* During a requested restart, new connections wait for the next run. */
    if (!task_runner_restarts_at_once(task))
        task->proxy_routes = PROXY_ROUTES_AWAITED;
    /* An outdated proxy stays so: its next run can fail to load the file, too. */
    if (in->routes_file.is_written)
        ingress_confirm_index(in);
}

bool task_ingress_awaits_marker(const struct task_runner *task)
{
    const struct ingress_hook *in = task->hook_data[HOOK_ingress];

    return in && task->st == TASK_RUNNING && !marker_watch_has_marker(in->following);
}

bool hook_ingress_defers_stop(struct task_runner *task)
{
    struct ingress_hook *in = task->hook_data[HOOK_ingress];

    if (!in)
        return false;
    ingress_stop_following(in);
    ingress_cancel_release(in);
    if (!in->handover && !task->stop_tries)
        in->handover = handover_new(task);
    return handover_is_running(in->handover);
}

void hook_ingress_stop(struct task_runner *task)
{
    struct ingress_hook *in = nm_take(&task->hook_data[HOOK_ingress]);

    /* Release the ports even if this task is a successor that never started. */
    if (task->task->ingress_plugin && !task->alloc->detached)
        handover_release_ports(task);
    if (!in)
        return;
    mesh_call_cancel(task, &in->watch);
    mesh_call_cancel(task, &in->collect);
    env_timer_cancel(task->alloc->client->env, &in->outdated_timer);
    if (!task->alloc->detached) /* Otherwise, the proxy outlives the agent. */
        task->has_outdated_routes = false;
    marker_watch_free(in->following);
    ingress_cancel_release(in);
    handover_free(in->handover);
    free(in->acme_host);
    acme_watch_free(in->acme_hosts);
    ingress_input_free(in->placeholder);
    ingress_input_free(in->own_certificates);
    for (size_t i = 0; i < in->certificates_n; i++)
        certificate_free(in->certificates[i]);
    free(in->certificates);
    ingress_file_done(&in->routes_file);
    ingress_file_done(&in->certificates_file);
    free(in);
}
