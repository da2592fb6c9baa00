/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the dynamic configuration of Traefik 3 as YAML. The configuration refers to the
 * entry points "http" and "https" and the certificate resolver "acme", which the proxy's
 * job must define.
 *
 * Traefik reads these files as Go templates, and rules have a syntax of their own. No
 * value is escaped: a route is left out unless all its texts are free of characters with
 * a meaning in any of the three formats. */
#include "client/ingress/ingress.h"

#define ATTEMPTS 3 /* Traefik retries only requests that no instance has received */
/* the priority of a normal route is the length of its path */
#define MARKER_PRIORITY 10000

struct sections {
    struct nm_buf routers, middlewares, services;
};

static bool route_is_safe(const struct nm_ingress_route *r)
{
    for (uint32_t i = 0; i < r->endpoints.n; i++) {
        const char *address = nm_s(NM_AT(nm_mesh_endpoint, r->endpoints, i)->address);

        if (!*address || address[strspn(address, "0123456789abcdefABCDEF.:")])
            return false;
    }
    return nm_ingress_host_is_valid(r->host) && nm_ingress_path_is_valid(r->path) &&
           nm_ingress_tls_parse(r->tls) >= 0;
}

/* Returns the name of the router and the service, which metrics and logs show. */
static const char *route_make_name(struct nm_arena *a, const char *host, unsigned number)
{
    char *name = nm_arena_printf(a, "%s__%u", host, number);

    for (char *dot = name; (dot = strchr(dot, '.')) != NULL;)
        *dot = '_';
    return name;
}

static void router_write_head(struct nm_buf *b, const struct nm_ingress_route *r,
                              const char *name, const char *entry_point)
{
    nm_buf_printf(b, "    %s-%s:\n      entryPoints: [%s]\n      rule: \"Host(`%s`)",
                  entry_point, name, entry_point, r->host);
    /* PathPrefix alone would also match /apiary for /api. */
    if (!nm_streq(r->path, "/"))
        nm_buf_printf(b, " && (Path(`%s`) || PathPrefix(`%s/`))", r->path, r->path);
    nm_buf_printf(b, "\"\n      priority: %zu\n", strlen(r->path));
}

static void route_write(struct sections *s, const struct nm_ingress_route *r,
                        const char *name)
{
    int tls = nm_ingress_tls_parse(r->tls);
    bool strips = r->strip_path && !nm_streq(r->path, "/");

    router_write_head(&s->routers, r, name, "http");
    if (tls != NM_INGRESS_TLS_NONE) {
        nm_buf_puts(&s->routers,
                    "      middlewares: [redirect]\n      service: noop@internal\n");
        router_write_head(&s->routers, r, name, "https");
        nm_buf_printf(&s->routers, "      tls: {%s}\n",
                      tls == NM_INGRESS_TLS_ACME ? "certResolver: acme" : "");
    }
    nm_buf_printf(&s->routers, "      middlewares: [%s%s%sretry]\n      service: to-%s\n",
                  strips ? "strip-" : "", strips ? name : "", strips ? ", " : "", name);
    if (strips)
        nm_buf_printf(&s->middlewares,
                      "    strip-%s:\n      stripPrefix: {prefixes: [\"%s\"]}\n", name,
                      r->path);
    nm_buf_printf(&s->services,
                  "    to-%s:\n      loadBalancer:\n        passHostHeader: true\n",
                  name);
}

static void endpoints_write(struct nm_buf *b, const nm_list *endpoints, bool *has_any)
{
    for (uint32_t i = 0; i < endpoints->n; i++) {
        const struct nm_mesh_endpoint *e = endpoints->v[i];
        bool is_ipv6 = strchr(e->address, ':') != NULL;

        if (!*has_any)
            nm_buf_puts(b, "        servers:\n");
        *has_any = true;
        nm_buf_printf(b, "          - url: \"http://%s%s%s:%lld\"\n", is_ipv6 ? "[" : "",
                      e->address, is_ipv6 ? "]" : "", (long long)e->port);
    }
}

/* Traefik rejects sections that are empty. */
static void section_write(struct nm_buf *out, const char *name, struct nm_buf *lines)
{
    if (lines->n)
        nm_buf_printf(out, "  %s:\n%s", name, nm_buf_cstr(lines));
    nm_buf_done(lines);
}

void traefik_write_routes(struct nm_buf *out, const nm_list *routes, int64_t https_port)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    const struct nm_ingress_route *last = NULL;
    struct sections s = { 0 };
    bool has_endpoints = false;
    unsigned number = 0;

    nm_buf_printf(
        &s.middlewares,
        "    retry:\n      retry: {attempts: %d}\n"
        "    redirect:\n      redirectScheme: {scheme: https, port: \"%lld\"}\n",
        ATTEMPTS, (long long)https_port);
    for (uint32_t i = 0; i < routes->n; i++) {
        const struct nm_ingress_route *r = routes->v[i];
        bool is_same_host = last && nm_streq(last->host, r->host);

        if (!route_is_safe(r))
            continue;
        /* Services with the same host and path share the requests. */
        if (!is_same_host || !nm_streq(last->path, r->path)) {
            number = is_same_host ? number + 1 : 0;
            has_endpoints = false;
            route_write(&s, r, route_make_name(a, r->host, number));
        }
        endpoints_write(&s.services, &r->endpoints, &has_endpoints);
        last = r;
    }
    nm_buf_puts(out, "  options:\n    default:\n      minVersion: VersionTLS12\n"
                     "      sniStrict: true\nhttp:\n");
    section_write(out, "middlewares", &s.middlewares);
    section_write(out, "services", &s.services);
    nm_buf_printf(out, "  routers:\n%s", nm_buf_cstr(&s.routers)); /* markers follow */
    nm_buf_done(&s.routers);
}

static void pem_write(struct nm_buf *out, const char *pem)
{
    while (*pem) {
        size_t n = strcspn(pem, "\n");

        nm_buf_printf(out, "          %.*s\n", (int)n, pem);
        pem += n + (pem[n] == '\n');
    }
}

void traefik_write_certificate(struct nm_buf *out, const char *chain, const char *key)
{
    if (!out->n)
        nm_buf_puts(out, "tls:\n  certificates:\n");
    nm_buf_puts(out, "    - certFile: |\n");
    pem_write(out, chain);
    nm_buf_puts(out, "      keyFile: |\n");
    pem_write(out, key);
}

void traefik_end_certificates(struct nm_buf *out)
{
    nm_buf_puts(out, "http:\n  routers:\n");
}

void traefik_write_default_certificate(struct nm_buf *out, const char *chain,
                                       const char *key)
{
    nm_buf_puts(out, "tls:\n");
    if (!*chain)
        return;
    nm_buf_puts(out, "  stores:\n    default:\n      defaultCertificate:\n"
                     "        certFile: |\n");
    pem_write(out, chain);
    nm_buf_puts(out, "        keyFile: |\n");
    pem_write(out, key);
}

void traefik_write_marker(struct nm_buf *out, const char *id)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();

    /* The marker needs the highest priority, because a job can learn the allocation ID
     * and define a route for the same host name. */
    nm_buf_printf(out,
                  "    marker-%s:\n      entryPoints: [http, https]\n"
                  "      rule: \"Host(`%s`)\"\n      priority: %d\n"
                  "      service: noop@internal\n",
                  id, marker_make_host(a, id), MARKER_PRIORITY);
}
