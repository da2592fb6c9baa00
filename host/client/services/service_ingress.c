/* SPDX-License-Identifier: Apache-2.0 */
/* Adds ingress data to the registration of a group's service, which is either a backend
 * with routes or a port of a proxy. */
#include "client/mesh/proxy_plugin.h"
#include "client/services/services.h"
#include "client/task/task.h"

int64_t alloc_get_ingress_port(const struct alloc_runner *alloc, const char *label)
{
    const struct nm_ingress_plugin *plugin = jobspec_group_find_ingress_plugin(alloc->tg);
    const struct nm_allocated_port_mapping *port = alloc_find_port(alloc, label);
    int64_t public_port;

    if (!plugin || !port)
        return 0;
    if (jobspec_ingress_parse_tcp_label(label))
        return jobspec_ingress_parse_tcp_label(label);
    public_port =
        nm_streq(label, "https") ? plugin->public_https_port : plugin->public_http_port;
    return public_port ? public_port : port->value;
}

struct plugin *alloc_find_ingress_plugin(const struct alloc_runner *alloc)
{
    const struct nm_ingress_plugin *block = jobspec_group_find_ingress_plugin(alloc->tg);

    return block ? proxy_plugin_find(alloc->client, block->type) : NULL;
}

static const struct task_runner *
alloc_find_ingress_proxy(const struct alloc_runner *alloc)
{
    for (size_t i = 0; i < alloc->tasks_n; i++)
        if (alloc->tasks[i]->task->ingress_plugin)
            return alloc->tasks[i];
    return NULL;
}

/* Returns true if the proxy serves routes at this port, whatever other tasks do. */
static bool proxy_serves_port(const struct task_runner *proxy, const char *label)
{
    if (proxy->proxy_routes == PROXY_ROUTES_HTTPS_ONLY && nm_streq(label, "http"))
        return false;
    return proxy_get_state(proxy) < PROXY_LOADING &&
           (task_runner_accepts_requests(proxy) || proxy->st == TASK_DELAY);
}

/* Returns the role of the service in an ingress, or NULL if it has none. */
static const char *registration_get_role(const struct services_registration *registration)
{
    const char *label = registration->service->port_label;

    if (registration->outside || registration->services->task)
        return NULL;
    if (registration->service->ingress.n)
        return NM_INGRESS_BACKEND;
    if (!nm_streq(label, "http") && !nm_streq(label, "https") &&
        !jobspec_ingress_parse_tcp_label(label))
        return NULL;
    return jobspec_group_find_ingress_plugin(registration->services->alloc->tg) ? label
                                                                                : NULL;
}

/* Returns the service whose checks apply. A TCP port of a proxy usually has none, because
 * their connections would reach the instances. It then uses those of the port "http". */
static const struct services_registration *
registration_find_checked(const struct services_registration *registration)
{
    const struct client_services *services = registration->services;

    if (registration->service->checks.n ||
        !jobspec_ingress_parse_tcp_label(registration_get_role(registration)))
        return registration;
    for (size_t i = 0; i < services->n; i++)
        if (nm_streq(nm_s(registration_get_role(&services->list[i])), "http"))
            return &services->list[i];
    return registration;
}

const char *
registration_get_ingress_health(const struct services_registration *registration)
{
    const struct services_registration *checked;
    const struct task_runner *proxy = NULL;
    const char *role = registration_get_role(registration), *health = "passing";

    if (!role)
        return NULL;
    if (!registration->service->ingress.n)
        proxy = alloc_find_ingress_proxy(registration->services->alloc);
    if (proxy && !proxy_serves_port(proxy, role))
        return "failing";
    if (!registration_has_running_task(registration)) {
        if (!registration_has_draining_task(registration))
            return "failing";
        /* The task still answers. It gets requests only if no other instance passes. */
        health = "pending";
    }
    /* The missing task need not be the server, so the instance stays a fallback. */
    if (registration->service->ingress.n && registration_misses_main_task(registration))
        health = "pending";
    checked = registration_find_checked(registration);
    for (size_t i = 0; i < checked->checks_n; i++) {
        if (checked->checks[i].status == CHECK_FAILURE)
            return "failing";
        if (!check_counts_as_passing(&checked->checks[i]))
            health = "pending";
    }
    /* A proxy that hangs is also outdated, but serves no routes, so this comes last. */
    if (proxy && proxy_get_state(proxy) == PROXY_OUTDATED)
        return NM_INGRESS_OUTDATED;
    return health;
}

/* Returns the proxy's task if the service is its port "https", and otherwise NULL. */
static const struct task_runner *
registration_find_https_proxy(const struct services_registration *registration)
{
    if (!nm_streq(nm_s(registration_get_role(registration)), "https"))
        return NULL;
    return alloc_find_ingress_proxy(registration->services->alloc);
}

unsigned
registration_get_uncertified_version(const struct services_registration *registration)
{
    const struct task_runner *proxy = registration_find_https_proxy(registration);

    return proxy ? proxy->uncertified_version : 0;
}

/* Lists the hosts in a rule. Older servers store the rules of a proxy, and ignore them.
 */
static void instance_add_uncertified(struct nm_ingress_instance *to,
                                     struct nm_arena *arena,
                                     const struct task_runner *proxy)
{
    struct nm_ingress *rule;

    if (!proxy || !proxy->uncertified_hosts.n)
        return;
    rule = NM_NEW(arena, nm_ingress);
    for (uint32_t i = 0; i < proxy->uncertified_hosts.n; i++)
        nm_strings_push(arena, &rule->hosts, proxy->uncertified_hosts.v[i]);
    nm_list_push(arena, &to->rules, rule);
}

void registration_encode_ingress(struct nm_service_registration *to,
                                 struct nm_arena *arena,
                                 const struct services_registration *registration)
{
    const nm_list *rules = &registration->service->ingress;

    if (!registration->ingress_health)
        return;
    to->ingress_role = nm_arena_str(arena, registration_get_role(registration));
    to->ingress = NM_NEW(arena, nm_ingress_instance);
    to->ingress->health = registration->ingress_health;
    to->ingress->canary = registration->services->canary;
    for (uint32_t i = 0; i < rules->n; i++)
        nm_list_push(arena, &to->ingress->rules, NM_COPY(arena, nm_ingress, rules->v[i]));
    if (rules->n)
        return;
    instance_add_uncertified(to->ingress, arena,
                             registration_find_https_proxy(registration));
    to->ingress->public_port =
        alloc_get_ingress_port(registration->services->alloc, to->ingress_role);
    to->ingress->features =
        plugin_proxy_features(alloc_find_ingress_plugin(registration->services->alloc));
}
