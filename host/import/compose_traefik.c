/* SPDX-License-Identifier: Apache-2.0 */
/* Converts the HTTP routers in the labels of a container to ingress blocks, one for each
 * host and path. A container is published only if all its labels for Traefik are known.
 *
 * Reference: the documentation of Traefik, "Docker provider" and "Rules and priority". */
#include <ctype.h>

#include "import/compose.h"
#include "jobspec/jobspec.h"

#define ROUTERS "traefik.http.routers."
#define SERVICES "traefik.http.services."
#define PORT_SUFFIX ".loadbalancer.server.port"

/* ---- rules ------------------------------------------------------------------------- */
struct traefik_rule {
    struct import *import;
    const char *at; /* the rest of the text */
    nomad_strings hosts, paths;
};

/* If the remaining text begins with `token`, skips the token and returns true. */
static bool rule_accept(struct traefik_rule *rule, const char *token)
{
    rule->at += strspn(rule->at, " \t\n");
    if (!nm_has_prefix(rule->at, token))
        return false;
    rule->at += strlen(token);
    return true;
}

/* Reads the arguments of a matcher, and its closing parenthesis. */
static bool rule_read_arguments(struct traefik_rule *rule, nomad_strings *to)
{
    do {
        const char *end = rule_accept(rule, "`") ? strchr(rule->at, '`') : NULL;

        if (!end)
            return false;
        nm_strings_push(
            rule->import->arena, to,
            nm_arena_strn(rule->import->arena, rule->at, (size_t)(end - rule->at)));
        rule->at = end + 1;
    } while (rule_accept(rule, ","));
    return rule_accept(rule, ")");
}

/* Reads one matcher, or alternatives of it. Without parentheses, alternatives must be the
 * whole rule, because && binds more tightly than ||. */
static bool rule_read_term(struct traefik_rule *rule, const char *matcher,
                           nomad_strings *to)
{
    bool is_first = !rule->hosts.n, is_enclosed = rule_accept(rule, "(");
    unsigned count = 0;

    do {
        if (!rule_accept(rule, matcher) || !rule_read_arguments(rule, to))
            return false;
        count++;
    } while (rule_accept(rule, "||"));
    return is_enclosed ? rule_accept(rule, ")") : count == 1 || (is_first && !*rule->at);
}

/* Reads "Host(...)" with an optional "&& PathPrefix(...)". Returns false for all other
 * rules, and for values that a block cannot have. */
static bool rule_parse(struct traefik_rule *rule)
{
    if (!rule_read_term(rule, "Host(", &rule->hosts) ||
        (rule_accept(rule, "&&") && !rule_read_term(rule, "PathPrefix(", &rule->paths)) ||
        rule->at[strspn(rule->at, " \t\n")])
        return false;
    if (!rule->paths.n)
        nm_strings_push(rule->import->arena, &rule->paths, "/");
    for (uint32_t i = 0; i < rule->hosts.n; i++)
        if (!jobspec_ingress_host_is_valid(rule->hosts.v[i]))
            return false;
    for (uint32_t i = 0; i < rule->paths.n; i++) {
        rule->paths.v[i] = route_make_prefix(rule->import, rule->paths.v[i]);
        if (!jobspec_ingress_path_is_valid(rule->paths.v[i]))
            return false;
    }
    return (uint64_t)rule->hosts.n * rule->paths.n <= NM_INGRESS_ROUTES_MAX;
}

/* ---- routers ----------------------------------------------------------------------- */
struct traefik_container {
    struct import *import;
    struct import_task *task;
    const nomad_map *labels;
    struct input *origin;
    bool can_publish;
};

/* Returns the value of the label "<router>.<setting>", or "" if it is missing. `router`
 * is the common prefix of the router's labels. */
static const char *router_get(const struct traefik_container *container,
                              const char *router, const char *setting)
{
    return nm_s(
        nm_map_value(container->labels, nm_arena_printf(container->import->arena, "%s.%s",
                                                        router, setting)));
}

static bool router_has_tls(const struct traefik_container *container, const char *router)
{
    const char *entry_points = router_get(container, router, "entrypoints");

    return nm_streq(router_get(container, router, "tls"), "true") ||
           *router_get(container, router, "tls.certresolver") ||
           *router_get(container, router, "tls.domains[0].main") ||
           strstr(entry_points, "websecure") || strstr(entry_points, "https");
}

/* Returns the port of the container to which the router leads, or 0. Without a label,
 * Traefik chooses among the ports of the image, which are unknown here. Sets
 * *ret_label to the name of the label with the port. */
static int64_t router_find_port(const struct traefik_container *container,
                                const char *router, const char **ret_label)
{
    const char *service = router_get(container, router, "service"),
               *wanted = nm_arena_printf(container->import->arena,
                                         SERVICES "%s" PORT_SUFFIX, service);
    unsigned count = 0;
    int64_t port = 0;

    for (uint32_t i = 0; i < container->labels->n; i++) {
        const char *name = container->labels->k[i];

        if (!nm_has_prefix(name, SERVICES) || !nm_has_suffix(name, PORT_SUFFIX) ||
            (*service && strcasecmp(name, wanted)))
            continue;
        if (count++ || nm_parse_i64(container->labels->v[i], &port) < 0)
            return 0;
        *ret_label = name;
    }
    return port > 0 && port <= PORT_MAX ? port : 0;
}

static void router_convert(struct traefik_container *container, const char *router)
{
    struct traefik_rule rule = { .import = container->import,
                                 .at = router_get(container, router, "rule") };
    struct import_route route = { .origin = container->origin,
                                  .has_tls = router_has_tls(container, router) };
    int64_t port = router_find_port(container, router, &route.backend);

    if (!nm_map_value(container->labels, "traefik.enable")) {
        route_omit(
            container->origin,
            "most proxies ignore a container without the label traefik.enable=true.");
        return;
    }
    if (!port || !rule_parse(&rule)) {
        route_omit(
            container->origin,
            port ? "only Host with lowercase names, followed by PathPrefix, is supported."
                 : "the labels do not show the port. Add " SERVICES "NAME" PORT_SUFFIX
                   ".");
        return;
    }
    if (!container->can_publish) {
        route_omit(container->origin,
                   "the proxy needs a port of the node, and no network of the container "
                   "can publish one. Add a bridge network that is not internal.");
        return;
    }
    INPUT_EACH (label, container->origin)
        if (label->has_variable && strstr(label->text, "Host("))
            input_report(label, DIFFERENCE_VARIABLE_SHOWN);
    for (uint32_t i = 0; i < rule.hosts.n * rule.paths.n; i++) {
        route.host = rule.hosts.v[i / rule.paths.n];
        route.path = rule.paths.v[i % rule.paths.n];
        task_add_route(container->task, port, route);
    }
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

/* Returns the name of a label for Traefik that an ingress block cannot express, or NULL.
 */
static const char *labels_find_unknown(struct import *import, const nomad_map *labels)
{
    static const char *const known[] = { "traefik.enable=true",
                                         "traefik.docker.network=*",
                                         ROUTERS "*.rule=*",
                                         ROUTERS "*.service=*",
                                         ROUTERS "*.tls=true",
                                         ROUTERS "*.tls=false",
                                         ROUTERS "*.tls.certresolver=*",
                                         ROUTERS "*.tls.domains*",
                                         SERVICES "*" PORT_SUFFIX "=*",
                                         SERVICES "*.server.scheme=http",
                                         SERVICES "*.passhostheader=true",
                                         NULL };

    for (uint32_t i = 0; i < labels->n; i++) {
        const char *name = labels->k[i], *value = labels->v[i];

        if (nm_has_prefix(name, ROUTERS) && nm_has_suffix(name, ".entrypoints") &&
            entry_points_are_public(value))
            continue;
        if (nm_has_prefix(name, "traefik.") &&
            !input_text_matches(nm_arena_printf(import->arena, "%s=%s", name, value),
                                known))
            return name;
    }
    return NULL;
}

/* Returns true if the project runs Traefik itself, which reads the labels as before. */
static bool compose_has_traefik(struct compose *compose)
{
    static const char *const images[] = { "*traefik", "*traefik[:@]*", NULL };

    IMPORT_EACH (struct compose_service, service, compose->services)
        if (input_text_matches(input_peek(service->node, "image"), images))
            return true;
    return false;
}

void compose_convert_routers(struct compose_service *service)
{
    struct import *import = service->import;
    nomad_map labels = { 0 };
    const char *unknown;
    bool has_rule = false;
    struct traefik_container container = { .import = import,
                                           .task = service->task,
                                           .labels = &labels,
                                           .can_publish = service->owner->can_publish,
                                           .origin = input_get(service->node, "labels") };

    for (uint32_t i = 0; i < service->labels.n; i++) {
        char *name = nm_arena_str(import->arena, service->labels.k[i]);

        for (char *at = name; *at; at++)
            *at = (char)tolower((unsigned char)*at);
        nm_map_set(import->arena, &labels, name, service->labels.v[i]);
    }
    if (nm_strcaseeq(nm_s(nm_map_value(&labels, "traefik.enable")), "false") ||
        compose_has_traefik(service->compose))
        return;
    unknown = labels_find_unknown(import, &labels);
    if (unknown) {
        route_omit(container.origin,
                   nm_arena_printf(import->arena,
                                   "this label can restrict or change the requests: %s",
                                   unknown));
        return;
    }
    for (uint32_t i = 0; i < labels.n; i++) {
        const char *name = labels.k[i], *dot = strrchr(name, '.');

        if (nm_has_prefix(name, ROUTERS) && dot > name + strlen(ROUTERS) &&
            nm_streq(dot, ".rule")) {
            router_convert(&container,
                           nm_arena_strn(import->arena, name, (size_t)(dot - name)));
            has_rule = true;
        }
    }
    if (!has_rule && nm_map_value(&labels, "traefik.enable"))
        route_omit(container.origin, "the labels have no rule.");
}
