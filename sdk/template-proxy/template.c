/* SPDX-License-Identifier: Apache-2.0 */
/* An example proxy plugin: HAProxy as the ingress, with HTTP and HTTPS.
 *
 *   port http ---------------------------------------> routes (routes.cfg)
 *   port https --> TLS (certificates.cfg) --> socket --^
 *
 * HAProxy reads all files *.cfg of the folder, and replaces the variables in them.
 * ingress.nomad.hcl is the job that runs it. */
#include <stdio.h>
#include <string.h>

#include "nomad/proxy.h"

#define DECRYPTED "\"unix@${NOMAD_SECRETS_DIR}/decrypted.sock\""
#define DEFAULTS                                                                         \
    "defaults\n  mode http\n  timeout connect 2s\n"                                      \
    "  timeout client 1m\n  timeout server 1m\n  option redispatch 1\n"

/* A service takes "/%61dmin" and "//admin" for "/admin", so the routes must do the same.
 * Otherwise the route "/" would get requests that belong to another route. Without
 * "strict", "/%%361dmin" would become "/%61dmin". */
#define NORMALIZE_PATH                                                                   \
    "  http-request normalize-uri percent-decode-unreserved strict\n"                    \
    "  http-request normalize-uri path-merge-slashes\n"                                  \
    "  http-request normalize-uri path-strip-dot\n"                                      \
    "  http-request normalize-uri path-strip-dotdot full\n"

/* Texts that only some services take for a slash. */
#define OTHER_SLASHES "%2[Ff]|%5[Cc]|\\\\"

/* Refuses requests such as "/admin%2Fx" and "/admin/..;/x", which services read in
 * different ways. For the path "/a/b", the last expression accepts "/", "/a", "/a/" and
 * "/a/b" before the ambiguous character. */
static void guard_write(const struct nomad_proxy_output *output,
                        const struct nomad_proxy_route *route)
{
    nomad_proxy_print(output,
                      "  http-request deny deny_status 400"
                      " if { var(txn.host) -m str %s }"
                      " { path -m reg '(/|%s)[.][.]?([/;]|%s|$)' '^",
                      route->host, OTHER_SLASHES, OTHER_SLASHES);
    for (const char *at = route->path; *at; at++)
        nomad_proxy_print(output, *at == '.' ? "[%c]" : "%c", *at);
    nomad_proxy_print(output, ";' '^");
    for (const char *at = route->path; *at; at++)
        if (*at == '/')
            nomad_proxy_print(output, "(?:/");
        else
            nomad_proxy_print(output, *at == '.' ? "[%c]" : "%c", *at);
    for (const char *at = route->path; at; at = strchr(at + 1, '/'))
        nomad_proxy_print(output, "|/)?");
    nomad_proxy_print(output, "(;[^/]*/|(;.*)?(%s))' }\n", OTHER_SLASHES);
}

/* The frontend finds this backend by its name, in either file. */
static void marker_write(const struct nomad_proxy_output *output, const char *marker)
{
    nomad_proxy_print(output, "backend marker-%s\n  http-request return status %d\n",
                      marker, NOMAD_PROXY_MARKER_STATUS);
}

static void frontend_write(const struct nomad_proxy_output *output,
                           const nomad_blocks *routes)
{
    nomad_proxy_print(
        output, "frontend routes\n"
                "  bind \":${NOMAD_PORT_http}\" name http\n"
                "  bind " DECRYPTED " name https mode 600 accept-proxy\n" NORMALIZE_PATH
                "  http-request set-var(txn.host) req.hdr(host),field(1,:),lower\n"
                "  http-request set-header X-Forwarded-For %%[src]\n"
                "  http-request set-header X-Forwarded-Proto %%[so_name]\n");
    for (uint32_t i = 0; i < routes->n; i++) {
        const struct nomad_proxy_route *route = routes->v[i];

        if (strcmp(route->path, "/") != 0)
            guard_write(output, route);
    }
    nomad_proxy_print(
        output,
        /* The checks of ingress.nomad.hcl request this host. */
        "  http-request return status 200 if { var(txn.host) -m str ping.invalid }\n"
        "  use_backend marker-%%[var(txn.host)] if { var(txn.host) -m end .invalid }\n");
    /* The first match wins. In reverse order, a path precedes its prefixes. */
    for (uint32_t i = routes->n; i-- > 0;) {
        const struct nomad_proxy_route *route = routes->v[i];

        nomad_proxy_print(output, "  use_backend route-%u if { var(txn.host) -m str %s }",
                          i, route->host);
        if (strcmp(route->path, "/") != 0)
            nomad_proxy_print(output, " { path,concat(/) -m beg %s/ }", route->path);
        nomad_proxy_print(output, "\n");
    }
    nomad_proxy_print(output, "  default_backend unknown\n"
                              "backend unknown\n  http-request return status 404\n");
}

static void backend_write(const struct nomad_proxy_output *output,
                          const struct nomad_proxy_route *route, int https_port)
{
    if (route->has_tls)
        nomad_proxy_print(output,
                          "  http-request redirect prefix https://%s:%d"
                          " if { so_name -m str http }\n",
                          route->host, https_port);
    if (route->strips_path)
        nomad_proxy_print(output, "  http-request replace-path '^.{%zu}/?(.*)' '/\\1'\n",
                          strlen(route->path));
    for (uint32_t i = 0; i < route->endpoints.n; i++) {
        const struct nomad_proxy_endpoint *endpoint = route->endpoints.v[i];

        nomad_proxy_print(output, "  server instance-%u %s:%d\n", i, endpoint->address,
                          (int)endpoint->port);
    }
}

static int template_routes(struct nomad_instance *instance,
                           const struct nomad_proxy_routes *input,
                           const struct nomad_proxy_output *output)
{
    (void)instance;
    nomad_proxy_file(output, "routes.cfg");
    /* HAProxy 2.6 counts normalize-uri as experimental. */
    nomad_proxy_print(output, "global\n  expose-experimental-directives\n" DEFAULTS);
    frontend_write(output, &input->routes);
    for (uint32_t i = 0; i < input->routes.n; i++) {
        nomad_proxy_print(output, "backend route-%u\n", i);
        backend_write(output, input->routes.v[i], (int)input->public_https_port);
    }
    marker_write(output, input->marker);
    return 0;
}

static int template_certificates(struct nomad_instance *instance,
                                 const struct nomad_proxy_certificates *input,
                                 const struct nomad_proxy_output *output)
{
    (void)instance;
    for (uint32_t i = 0; i < input->certificates.n; i++) {
        const struct nomad_proxy_certificate *certificate = input->certificates.v[i];
        char name[32];

        snprintf(name, sizeof name, "%u.pem", i);
        nomad_proxy_file(output, name);
        nomad_proxy_print(output, "%s%s", certificate->chain, certificate->key);
    }
    nomad_proxy_file(output, "certificates.list");
    for (uint32_t i = 0; i < input->certificates.n; i++)
        nomad_proxy_print(output, "%u.pem\n", i);
    /* The file with the marker is last: when it is loaded, the others are, too. */
    nomad_proxy_file(output, "certificates.cfg");
    nomad_proxy_print(output,
                      "global\n  crt-base \"${NOMAD_SECRETS_DIR}/ingress\"\n" DEFAULTS
                      "listen tls\n  mode tcp\n"
                      "  bind \":${NOMAD_PORT_https}\" ssl strict-sni"
                      " crt-list \"${NOMAD_SECRETS_DIR}/ingress/certificates.list\"\n"
                      "  server routes " DECRYPTED " send-proxy\n");
    marker_write(output, input->marker);
    return 0;
}

static const struct nomad_proxy proxy = {
    .size = sizeof proxy,
    .routes = template_routes,
    .certificates = template_certificates,
};
NOMAD_FACT("proxy_features", "ingress");
NOMAD_FACT("proxy_reload_signal", "SIGUSR2");
NOMAD_FACT("idle", "stop");
NOMAD_PLUGIN(PROXY, "template", "1.0.0", &proxy, .config = NULL);
