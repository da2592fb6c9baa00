/* SPDX-License-Identifier: Apache-2.0 */
/* Converts the HTTP routers in the labels of a container to ingress blocks, one for each
 * host and path. A container is published only if no router restricts the access to it.
 *
 * Reference: the documentation of Traefik, "Docker provider" and "Rules and priority". */
#include "cli/import/import.h"
#include "rules/rules.h"

#define ROUTERS "traefik.http.routers."
#define SERVICES "traefik.http.services."
#define PORT_SUFFIX ".loadbalancer.server.port"
#define PORT_MAX 65535

/* ---- rules ------------------------------------------------------------------------- */
struct rule {
    struct import *im;
    const char *at; /* the rest of the text */
    nomad_strings hosts, paths;
};

/* If the remaining text begins with `token`, skips the token and returns true. */
static bool rule_accept(struct rule *r, const char *token)
{
    r->at += strspn(r->at, " \t\n");
    if (!nm_has_prefix(r->at, token))
        return false;
    r->at += strlen(token);
    return true;
}

/* Reads the arguments of a matcher, and its closing parenthesis. */
static bool rule_read_arguments(struct rule *r, nomad_strings *to)
{
    do {
        const char *end = rule_accept(r, "`") ? strchr(r->at, '`') : NULL;

        if (!end)
            return false;
        nm_strings_push(r->im->a, to,
                        nm_arena_strn(r->im->a, r->at, (size_t)(end - r->at)));
        r->at = end + 1;
    } while (rule_accept(r, ","));
    return rule_accept(r, ")");
}

/* Reads one matcher, or alternatives of it. Without parentheses, alternatives must be the
 * whole rule, because && binds more tightly than ||. */
static bool rule_read_term(struct rule *r, const char *matcher, nomad_strings *to)
{
    bool is_first = !r->hosts.n, is_enclosed = rule_accept(r, "(");
    unsigned count = 0;

    do {
        if (!rule_accept(r, matcher) || !rule_read_arguments(r, to))
            return false;
        count++;
    } while (rule_accept(r, "||"));
    return is_enclosed ? rule_accept(r, ")") : count == 1 || (is_first && !*r->at);
}

/* Reads "Host(...)" with an optional "&& PathPrefix(...)". Returns false for all other
 * rules, and for values that a block cannot have. */
static bool rule_parse(struct rule *r)
{
    if (!rule_read_term(r, "Host(", &r->hosts) ||
        (rule_accept(r, "&&") && !rule_read_term(r, "PathPrefix(", &r->paths)) ||
        r->at[strspn(r->at, " \t\n")])
        return false;
    if (!r->paths.n)
        nm_strings_push(r->im->a, &r->paths, "/");
    for (uint32_t i = 0; i < r->hosts.n; i++)
        if (!nm_ingress_host_is_valid(r->hosts.v[i]))
            return false;
    for (uint32_t i = 0; i < r->paths.n; i++) {
        r->paths.v[i] = import_make_prefix(r->im, r->paths.v[i]);
        if (!nm_ingress_path_is_valid(r->paths.v[i]))
            return false;
    }
    return (uint64_t)r->hosts.n * r->paths.n <= NM_INGRESS_ROUTES_MAX;
}

/* ---- routers ----------------------------------------------------------------------- */
struct container {
    struct import *im;
    struct import_task *t;
    const nomad_map *labels;
    struct import_port **ports;
};

/* Returns the value of the label "<router>.<setting>", or "" if it is missing. `router`
 * is the common prefix of the router's labels. */
static const char *router_get(const struct container *c, const char *router,
                              const char *setting)
{
    return nm_s(
        nm_map_value(c->labels, nm_arena_printf(c->im->a, "%s.%s", router, setting)));
}

static bool router_has_tls(const struct container *c, const char *router)
{
    const char *entry_points = router_get(c, router, "entrypoints");

    return nm_streq(router_get(c, router, "tls"), "true") ||
           *router_get(c, router, "tls.certresolver") ||
           strstr(entry_points, "websecure") || strstr(entry_points, "https");
}

/* Returns the port of the container to which the router leads, or 0. */
static int64_t router_find_port(const struct container *c, const char *router)
{
    const char *service = router_get(c, router, "service"),
               *wanted = nm_arena_printf(c->im->a, SERVICES "%s" PORT_SUFFIX, service);
    const struct import_port *only = *c->ports;
    unsigned count = 0;
    int64_t port = 0;

    for (uint32_t i = 0; i < c->labels->n; i++) {
        const char *name = c->labels->k[i];

        if (!nm_has_prefix(name, SERVICES) || !nm_has_suffix(name, PORT_SUFFIX) ||
            (*service && strcasecmp(name, wanted)))
            continue;
        if (count++ || nm_parse_i64(c->labels->v[i], &port) < 0)
            return 0;
    }
    if (!count && !*service && only && !only->next)
        return only->inside;
    return port > 0 && port <= PORT_MAX ? port : 0;
}

static struct import_port *container_publish_port(struct container *c, int64_t inside)
{
    struct import_port **at = c->ports;

    while (*at && (*at)->inside != inside)
        at = &(*at)->next;
    if (!*at)
        *at = NM_GET(c->im->a, struct import_port);
    (*at)->inside = inside;
    (*at)->is_published = true;
    return *at;
}

/* Converts a router to ingress blocks and returns true. If that is impossible, adds a
 * note and returns false. */
static bool router_convert(struct container *c, const char *router)
{
    struct rule r = { .im = c->im, .at = router_get(c, router, "rule") };
    int64_t inside = router_find_port(c, router);
    bool has_tls = router_has_tls(c, router);
    struct import_port *port;

    if (!inside || !rule_parse(&r)) {
        import_add_note(c->im, &c->t->notes, "The router %s was not converted: %s.",
                        router + strlen(ROUTERS),
                        inside
                            ? "only Host with lowercase names, followed by PathPrefix, "
                              "is supported"
                            : "the labels do not show its port");
        return false;
    }
    port = container_publish_port(c, inside);
    for (uint32_t i = 0; i < r.hosts.n * r.paths.n; i++)
        import_add_ingress(c->im, port,
                           import_format_ingress(c->im, r.hosts.v[i / r.paths.n],
                                                 r.paths.v[i % r.paths.n], has_tls),
                           NULL);
    return true;
}

/* Returns true if the list has only the usual names of the public entry points. */
static bool entry_points_are_public(const char *list)
{
    static const char *const names[] = { "web", "websecure", "http", "https" };

    while (*(list += strspn(list, ", "))) {
        size_t n = strcspn(list, ", ");
        size_t i = 0;

        while (i < NM_COUNT(names) &&
               (strlen(names[i]) != n || strncmp(list, names[i], n)))
            i++;
        if (i == NM_COUNT(names))
            return false;
        list += n;
    }
    return true;
}

/* Returns the name of a label that can restrict the access, or NULL. */
static const char *labels_find_guard(const nomad_map *labels)
{
    for (uint32_t i = 0; i < labels->n; i++) {
        const char *name = labels->k[i];

        if (nm_has_prefix(name, ROUTERS) &&
            (nm_has_suffix(name, ".middlewares") || nm_has_suffix(name, ".tls.options") ||
             (nm_has_suffix(name, ".entrypoints") &&
              !entry_points_are_public(labels->v[i]))))
            return name;
    }
    return NULL;
}

void import_traefik_labels(struct import *im, struct import_task *t,
                           const nomad_map *labels, struct import_port **ports)
{
    struct container c = { .im = im, .t = t, .labels = labels, .ports = ports };
    const char *guard = labels_find_guard(labels);
    bool needs_proxy = false;

    if (nm_streq(nm_s(nm_map_value(labels, "traefik.enable")), "false"))
        return;
    if (guard) {
        import_add_note(im, &t->notes,
                        "Not published: the label %s can restrict the access, and an "
                        "ingress block would admit everyone.",
                        guard);
        return;
    }
    for (uint32_t i = 0; i < labels->n; i++) {
        const char *name = labels->k[i], *dot = strrchr(name, '.');

        if (nm_has_prefix(name, ROUTERS) && dot > name + strlen(ROUTERS) &&
            nm_streq(dot, ".rule"))
            needs_proxy |=
                router_convert(&c, nm_arena_strn(im->a, name, (size_t)(dot - name)));
    }
    if (needs_proxy)
        import_add_note(im, &t->notes,
                        "The ingress blocks need a proxy: run the example "
                        "ingress.nomad.hcl instead of your own Traefik.");
}
