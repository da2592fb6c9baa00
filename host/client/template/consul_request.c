/* SPDX-License-Identifier: Apache-2.0 */
/* Sends the HTTP requests of templates to Consul. */
#include "client/template/consul_request.h"

#include "base/text/url.h"

#define ANSWER_MAX (32u << 20)
#define CONNECT_TIMEOUT (10 * NM_SECOND)
/* Consul adds up to a sixteenth to the wait time */
#define ANSWER_MARGIN (15 * NM_SECOND)
/* interval after which certificate files are read again */
#define CERTIFICATES_MAX_AGE (10 * NM_MINUTE)

struct consul_get {
    struct client *c;
    consul_cb *fn;
    void *arg;
    struct net_transfer *transfer;
    struct nm_error refusal; /* why the request was not sent */
    struct nm_timer timer;   /* reports the refusal */
};

/* ---- TLS --------------------------------------------------------------------------- */
struct consul_tls {
    struct net_tls *tls;
    int64_t at_ns; /* monotonic time when the files were read */
};

/* Returns the TLS settings of a cluster. Reads the certificates again after
 * CERTIFICATES_MAX_AGE.
 */
static struct net_tls *consul_get_tls(struct client *c, const struct client_consul *o,
                                      struct nm_error *reterr)
{
    struct consul_tls *k = nm_map_get(c->consul_tls, nm_s(o->name));
    struct net_tls_options from = { .ca_file = nm_s(o->ca_file),
                                    .cert_file = nm_s(o->cert_file),
                                    .key_file = nm_s(o->key_file),
                                    .min_version = "",
                                    .ciphers = "" };
    struct net_tls *now = NULL;

    if (!k) {
        k = nm_alloc(sizeof *k);
        nm_map_put(c->consul_tls, nm_s(o->name), k);
    }
    if (k->tls && env_mono(c->env) - k->at_ns < CERTIFICATES_MAX_AGE)
        return k->tls;
    if (net_tls_new(&from, &now, reterr) == 0) {
        net_tls_free(k->tls); /* open connections keep a reference */
        k->tls = now;
        k->at_ns = env_mono(c->env);
    }
    return k->tls;
}

void consul_done(struct client *c)
{
    for (struct nm_map_iter i = { 0 }; nm_map_next(c->consul_tls, &i);) {
        net_tls_free(((struct consul_tls *)i.val)->tls);
        free(i.val);
    }
    nm_map_free(c->consul_tls);
}

/* ---- request ----------------------------------------------------------------------- */
void consul_get_cancel(struct consul_get *get)
{
    if (get->transfer)
        net_fetch_cancel(get->transfer);
    env_timer_cancel(get->c->env, &get->timer);
    client_unref(get->c);
    free(get);
}

static void consul_on_response(const struct net_response *response, void *arg)
{
    struct consul_get *get = arg;
    struct consul_answer answer = { .status = response->status,
                                    .index = strtoull(nm_s(response->header), NULL, 10),
                                    .body = response->body,
                                    .n = response->body_size };
    struct nm_error error = { 0 };

    get->transfer = NULL;
    if (response->error) {
        nm_fail(&error, -EIO, "Consul: %s",
                response->error->code == -ETIME ? "Consul did not respond in time"
                                                : response->error->what);
        get->fn(NULL, &error, get->arg);
    } else {
        get->fn(&answer, NULL, get->arg);
    }
    consul_get_cancel(get);
}

static void consul_report_refusal(void *arg)
{
    struct consul_get *get = arg;

    consul_on_response(&(struct net_response){ .error = &get->refusal }, get);
}

static const char *consul_cluster_name(const char *cluster)
{
    return nm_empty(cluster) ? "default" : cluster;
}

/* Returns the configuration of a Consul cluster, or NULL if the cluster is not
 * configured. */
static const struct client_consul *consul_find_cluster(const struct client *c,
                                                       const char *cluster)
{
    for (size_t i = 0; i < c->o.consul_n; i++) {
        const struct client_consul *o = &c->o.consul[i];

        if (nm_streq(consul_cluster_name(o->name), consul_cluster_name(cluster)))
            return o;
    }
    return NULL;
}

bool consul_token_is_withheld(struct client *client, const char *cluster,
                              const char *namespace)
{
    const struct client_consul *config = consul_find_cluster(client, cluster);
    const char *allowed = client_option(client, "consul.token.namespaces", NULL, "");

    return client_is_hardened(client) && config && !nm_empty(config->token) &&
           !option_list_has(allowed, "*", 1) &&
           !option_list_has(allowed, namespace, strlen(namespace));
}

/* Sends the request, or sets get->refusal. */
static void consul_send_request(struct consul_get *get,
                                const struct client_consul *config, const char *path,
                                uint64_t index, const char *token)
{
    static const char *const token_header = "X-Consul-Token";
    _cleanup_(nm_buf_done) struct nm_buf url = { 0 }, basic = { 0 };
    const char *address = nm_empty(config->address) ? "127.0.0.1:8500" : config->address;
    const char *scheme_end = strstr(address, "://");
    const char *host = scheme_end ? scheme_end + 3 : address;
    struct net_request request = {
        .fetch.any_certificate = config->any_certificate,
        .fetch.timeout_ns = CONNECT_TIMEOUT + ANSWER_MARGIN + (index ? CONSUL_WAIT : 0),
        .header_names = &token_header,
        .header_values = &token,
        .header_count = !nm_empty(token),
        .wanted_header = "X-Consul-Index",
        .body_bytes_max = ANSWER_MAX,
    };

    if (config->tls || nm_has_prefix(address, "https://")) {
        request.tls = consul_get_tls(get->c, config, &get->refusal);
        if (!request.tls)
            return;
    }
    if (nm_has_prefix(address, "unix://")) {
        request.unix_socket = host;
        host = "localhost";
    }
    nm_buf_printf(&url, "%s://%s%s", request.tls ? "https" : "http", host, path);
    if (index)
        nm_buf_printf(&url, "%cindex=%llu&wait=%llds", strchr(path, '?') ? '&' : '?',
                      (unsigned long long)index, (long long)(CONSUL_WAIT / NM_SECOND));
    request.fetch.url = nm_buf_cstr(&url);
    nm_buf_puts(&basic, "Basic ");
    if (!nm_empty(config->auth)) {
        nm_base64(&basic, config->auth, strlen(config->auth), false);
        request.fetch.authorization = nm_buf_cstr(&basic);
    }
    get->transfer = net_request_send(get->c->o.loop, &request, consul_on_response, get);
    nm_wipe(basic.p, basic.n);
}

struct consul_get *consul_get(struct client *c, const char *cluster, const char *path,
                              uint64_t index, const char *token, consul_cb *fn, void *arg)
{
    static const struct client_consul defaults;
    const struct client_consul *config = consul_find_cluster(c, cluster);
    struct consul_get *get = nm_alloc(sizeof *get);

    client_ref(c);
    *get = (struct consul_get){ .c = c, .fn = fn, .arg = arg };
    if (!token && config)
        token = config->token;
    if (!config && !nm_streq(consul_cluster_name(cluster), "default"))
        nm_fail(&get->refusal, -ENOENT,
                "the configuration of this node has no Consul cluster with this name");
    else if (*path != '/' || !nm_http_is_target(path) || !nm_http_is_value(nm_s(token)))
        nm_fail(&get->refusal, -EINVAL,
                "the path or the token of the request contains a space or a control "
                "character; remove this character from the template, or from the token "
                "in the agent's configuration");
    else
        consul_send_request(get, config ? config : &defaults, path, index, token);
    if (!get->transfer)
        env_timer(c->env, &get->timer, 0, consul_report_refusal, get);
    return get;
}
