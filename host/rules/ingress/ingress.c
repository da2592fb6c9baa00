/* SPDX-License-Identifier: Apache-2.0 */
/* Checks and matches the host names and paths of ingress blocks. */
#include "rules/internal.h"

#define DIGITS "0123456789"
#define LOWERCASE "abcdefghijklmnopqrstuvwxyz"
#define UNRESERVED LOWERCASE "ABCDEFGHIJKLMNOPQRSTUVWXYZ" DIGITS "-._~"
#define HOST_LENGTH_MAX 253
#define LABEL_LENGTH_MAX 63
#define PATH_LENGTH_MAX 255

static const char *const tls_names[] = { [NM_INGRESS_TLS_NONE] = "none",
                                         [NM_INGRESS_TLS_CLUSTER] = "cluster",
                                         [NM_INGRESS_TLS_ACME] = "acme" };

int nm_ingress_tls_parse(const char *text)
{
    for (size_t i = 0; i < NM_COUNT(tls_names); i++)
        if (nm_streq(text, tls_names[i]))
            return (int)i;
    return nm_empty(text) ? NM_INGRESS_TLS_NONE : -EINVAL;
}

const char *nm_ingress_tls_name(enum nm_ingress_tls tls)
{
    assert((size_t)tls < NM_COUNT(tls_names));
    return tls_names[tls];
}

/* ---- host names and paths ---------------------------------------------------------- */
bool nm_ingress_host_is_valid(const char *host)
{
    if (nm_empty(host) || strlen(host) > HOST_LENGTH_MAX)
        return false;
    for (;;) {
        size_t n = strspn(host, LOWERCASE DIGITS "-");

        if (!n || n > LABEL_LENGTH_MAX || host[0] == '-' || host[n - 1] == '-')
            return false;
        if (host[n] != '.')
            return !host[n];
        host += n + 1;
    }
}

static bool host_is_numeric(const char *host)
{
    return !host[strspn(host, DIGITS ".")];
}

bool nm_ingress_path_is_valid(const char *path)
{
    if (nm_empty(path) || strlen(path) > PATH_LENGTH_MAX)
        return false;
    if (nm_streq(path, "/"))
        return true;
    while (*path == '/') {
        size_t n = strspn(++path, UNRESERVED);

        if (n == strspn(path, ".")) /* empty, or only dots */
            return false;
        path += n;
    }
    return !*path;
}

bool nm_ingress_host_is_in(const char *host, const char *domain)
{
    size_t length = strlen(host), suffix = strlen(domain);

    return length >= suffix && !strcasecmp(host + length - suffix, domain) &&
           (length == suffix || host[length - suffix - 1] == '.');
}

bool nm_ingress_pattern_is_valid(const char *pattern)
{
    return nm_ingress_host_is_valid(nm_has_prefix(pattern, "*.") ? pattern + 2 : pattern);
}

size_t nm_ingress_pattern_match(const char *pattern, const char *host)
{
    if (!nm_has_prefix(pattern, "*."))
        return nm_streq(pattern, host) ? SIZE_MAX : 0;
    return nm_has_suffix(host, pattern + 1) ? strlen(pattern) : 0;
}

/* ---- blocks ------------------------------------------------------------------------ */
nomad_strings nm_ingress_get_paths(const struct nm_ingress *rule)
{
    static const char *root[] = { "/" };

    return rule->paths.n ? rule->paths : (nomad_strings){ .n = 1, .v = root };
}

static const char *rule_find_fault(const struct nm_ingress *rule, struct nm_arena *a)
{
    int tls = nm_ingress_tls_parse(rule->tls);

    if (tls < 0)
        return nm_arena_printf(a, "tls is %s; write \"none\", \"acme\" or \"cluster\"",
                               nm_quoted(a, rule->tls));
    if (!rule->hosts.n)
        return "hosts is missing; write for example hosts = [\"shop.example.com\"]";
    for (uint32_t i = 0; i < rule->hosts.n; i++) {
        const char *host = nm_s(rule->hosts.v[i]);

        if (!nm_ingress_host_is_valid(host))
            return nm_arena_printf(a,
                                   "the host %s is not valid; use lowercase letters, "
                                   "digits, '-' and '.', and no port or wildcard",
                                   nm_quoted(a, host));
        if (tls != NM_INGRESS_TLS_NONE && host_is_numeric(host))
            return nm_arena_printf(a, "the host %s is an address; tls needs a name",
                                   nm_quoted(a, host));
        if (tls == NM_INGRESS_TLS_ACME && nm_ingress_host_is_in(host, "localhost"))
            return nm_arena_printf(a,
                                   "no ACME server can reach the host %s; write tls = "
                                   "\"cluster\", or use a public name",
                                   nm_quoted(a, host));
    }
    for (uint32_t i = 0; i < rule->paths.n; i++)
        if (!nm_ingress_path_is_valid(rule->paths.v[i]))
            return nm_arena_printf(a,
                                   "the path %s is not valid; write it like \"/api/v1\", "
                                   "with letters, digits and \"-._~\", and without a "
                                   "slash at its end",
                                   nm_quoted(a, nm_s(rule->paths.v[i])));
    return NULL;
}

const char *nm_ingress_find_fault(const nm_list *rules, struct nm_arena *a)
{
    uint64_t routes = 0;

    for (uint32_t i = 0; i < rules->n; i++) {
        const struct nm_ingress *rule = rules->v[i];
        const char *fault;

        if (!rule)
            return "a block is null; remove it";
        routes += (uint64_t)rule->hosts.n * nm_ingress_get_paths(rule).n;
        if (routes > NM_INGRESS_ROUTES_MAX)
            return nm_arena_printf(a,
                                   "a service can have at most %d combinations of host "
                                   "and path; use shorter paths, or several services",
                                   NM_INGRESS_ROUTES_MAX);
        fault = rule_find_fault(rule, a);
        if (fault)
            return fault;
    }
    return NULL;
}

const struct nm_ingress_plugin *
nm_group_find_ingress_plugin(const struct nm_task_group *tg)
{
    for (uint32_t i = 0; i < tg->tasks.n; i++)
        if (NM_AT(nm_task, tg->tasks, i)->ingress_plugin)
            return NM_AT(nm_task, tg->tasks, i)->ingress_plugin;
    return NULL;
}

bool nm_group_has_ingress_rules(const struct nm_task_group *tg)
{
    for (uint32_t i = 0; i < tg->services.n; i++)
        if (NM_AT(nm_service, tg->services, i)->ingress.n)
            return true;
    return false;
}
