/* SPDX-License-Identifier: Apache-2.0 */
/* Compares the ingress blocks of a job with its namespace, and with the other jobs that
 * have routes in this namespace. These checks only inform the user early: owners,
 * conflicts and limits are decided each time routes are listed (server/state/ingress.c,
 * node/rpc_ingress.c). */
#include "endpoints/job/job.h"
#include "jobspec/jobspec.h"
#include "sched/node/selection.h"

/* Limit for the hosts of one job, because the check of each host reads all namespaces on
 * the event loop. */
#define HOSTS_CHECKED_MAX 256
#define WARNINGS_MAX 8 /* warnings about conflicts, for one job */
#define ROUTES_COMPARED_MAX (4 * INGRESS_NAMESPACE_ROUTES_MAX) /* of other jobs */

/* ---- owners of host names ---------------------------------------------------------- */
static int service_check_hosts(struct endpoint_call *call, const char *ns,
                               const struct nm_service *service, unsigned *checked,
                               struct nm_error *reterr)
{
    if (jobspec_ingress_find_fault(&service->ingress, call->arena))
        return 0; /* the validation reports it */
    for (uint32_t i = 0; i < service->ingress.n; i++) {
        const struct nm_ingress *rule = service->ingress.v[i];
        nomad_strings names = jobspec_ingress_get_names(rule, call->arena);

        for (uint32_t k = 0; k < names.n; k++) {
            if (++*checked > HOSTS_CHECKED_MAX)
                return nm_fail(reterr, NM_EVALIDATION,
                               "a job can have at most %d ingress hosts; divide it into "
                               "several jobs",
                               HOSTS_CHECKED_MAX);
            if (ingress_check_host(call->server, ns, names.v[k],
                                   jobspec_ingress_tls_parse(rule->tls), reterr) < 0)
                return reterr->code;
        }
    }
    return 0;
}

/* ---- other jobs of the namespace --------------------------------------------------- */
/* One host name and path of a service. */
struct job_route {
    const char *host, *path;
    const struct nm_ingress *rule;
};

static void routes_add_service(nm_list *routes, struct nm_arena *arena,
                               const struct nm_service *service)
{
    if (jobspec_ingress_find_fault(&service->ingress, arena))
        return;
    for (uint32_t i = 0; i < service->ingress.n; i++) {
        const struct nm_ingress *rule = service->ingress.v[i];
        nomad_strings names = jobspec_ingress_get_names(rule, arena);
        nomad_strings paths = jobspec_ingress_get_paths(rule);

        for (uint32_t k = 0; k < names.n * paths.n; k++) {
            struct job_route *route = NM_GET(arena, struct job_route);

            *route = (struct job_route){ .host = names.v[k / paths.n],
                                         .path = paths.v[k % paths.n],
                                         .rule = rule };
            nm_list_push(arena, routes, route);
        }
    }
}

/* Returns the routes (struct job_route) of a job; none if it is NULL or stopped. */
static nm_list job_list_routes(const struct nm_job *job, struct nm_arena *arena)
{
    nm_list routes = { 0 };

    for (uint32_t i = 0; job && !job->stop && i < job->task_groups.n; i++) {
        const struct nm_task_group *tg = job->task_groups.v[i];

        for (uint32_t k = 0; k < tg->services.n; k++)
            routes_add_service(&routes, arena, tg->services.v[k]);
    }
    return routes;
}

/* The routes of the submitted job, with which other routes are compared. */
struct job_ingress_conflicts {
    struct nm_arena *arena;
    struct nm_map *hosts; /* host name -> the route with the highest tls */
    struct nm_map *paths; /* host name and path -> the first route */
    nomad_strings warnings;
};

static int route_get_tls(const struct job_route *route)
{
    return jobspec_ingress_tls_parse(route->rule->tls);
}

static const char *route_format(const struct job_route *route, struct nm_arena *arena)
{
    return nm_arena_printf(arena, "%s%s", route->host, route->path);
}

static void hosts_add_routes(struct nm_map *hosts, const nm_list *routes)
{
    for (uint32_t i = 0; i < routes->n; i++) {
        struct job_route *route = routes->v[i], *known = nm_map_get(hosts, route->host);

        if (!known || route_get_tls(route) > route_get_tls(known))
            nm_map_put(hosts, route->host, route);
    }
}

static void conflicts_check_paths(struct job_ingress_conflicts *conflicts,
                                  const char *job, const nm_list *routes)
{
    for (uint32_t i = 0; i < routes->n && conflicts->warnings.n < WARNINGS_MAX; i++) {
        const struct job_route *route = routes->v[i],
                               *own = nm_map_get(conflicts->paths,
                                                 route_format(route, conflicts->arena));

        if (own && own->rule->strip_path != route->rule->strip_path &&
            !nm_streq(route->path, "/"))
            nm_strings_push(
                conflicts->arena, &conflicts->warnings,
                nm_arena_printf(conflicts->arena,
                                "The route %s has another strip_path in a service of job "
                                "%s. One of the two services gets no requests, and has "
                                "the status \"conflict\". Write the same value in both",
                                route_format(route, conflicts->arena),
                                nm_quoted(conflicts->arena, job)));
    }
}

static void conflicts_check_hosts(struct job_ingress_conflicts *conflicts,
                                  const char *job, const nm_list *routes)
{
    _cleanup_(nm_map_freep) struct nm_map *hosts = nm_map_new();

    hosts_add_routes(hosts, routes);
    for (uint32_t i = 0; i < routes->n && conflicts->warnings.n < WARNINGS_MAX; i++) {
        const struct job_route *route = routes->v[i],
                               *own = nm_map_get(conflicts->hosts, route->host);
        int here, there = route_get_tls(route);

        if (!own || nm_map_get(hosts, route->host) != route)
            continue;
        here = route_get_tls(own);
        if (here != there)
            nm_strings_push(
                conflicts->arena, &conflicts->warnings,
                nm_arena_printf(
                    conflicts->arena,
                    "The host \"%s\" has tls = \"%s\" in this job, and \"%s\" "
                    "in job %s. All its routes use \"%s\", until one of "
                    "the jobs is stopped. Write the same value in both",
                    route->host, jobspec_ingress_tls_name((enum jobspec_ingress_tls)here),
                    jobspec_ingress_tls_name((enum jobspec_ingress_tls)there),
                    nm_quoted(conflicts->arena, job),
                    jobspec_ingress_tls_name(
                        (enum jobspec_ingress_tls)NM_MAX(here, there))));
    }
}

/* Compares the job with each other live job that has routes. Returns the total number of
 * their routes, but stops far above the limit of the namespace. */
static size_t conflicts_check_jobs(struct job_ingress_conflicts *conflicts,
                                   struct server *server, const struct nm_job *job)
{
    nm_list others = ingress_list_jobs(&endpoint_methods(server)->ingress_cache,
                                       conflicts->arena, job->namespace);
    size_t count = 0;

    for (uint32_t i = 0; i < others.n && count < ROUTES_COMPARED_MAX; i++) {
        const struct nm_job *other = others.v[i];
        nm_list routes;

        if (nm_streq(other->id, job->id))
            continue;
        routes = job_list_routes(other, conflicts->arena);
        conflicts_check_hosts(conflicts, other->id, &routes);
        conflicts_check_paths(conflicts, other->id, &routes);
        count += routes.n;
    }
    return count;
}

static void job_check_routes(struct endpoint_call *call, const struct nm_job *job,
                             nomad_strings *errors, nomad_strings *warnings)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_map_freep) struct nm_map *hosts = nm_map_new();
    _cleanup_(nm_map_freep) struct nm_map *paths = nm_map_new();
    struct job_ingress_conflicts conflicts = { .arena = arena,
                                               .hosts = hosts,
                                               .paths = paths };
    nm_list routes = job_list_routes(job, arena);
    size_t total;

    if (!routes.n)
        return;
    hosts_add_routes(hosts, &routes);
    for (uint32_t i = routes.n; i > 0; i--)
        nm_map_put(paths, route_format(routes.v[i - 1], arena), routes.v[i - 1]);
    conflicts_check_paths(&conflicts, job->id, &routes);
    total = routes.n + conflicts_check_jobs(&conflicts, call->server, job);
    for (uint32_t i = 0; i < conflicts.warnings.n; i++)
        nm_strings_push(call->arena, warnings,
                        nm_arena_str(call->arena, conflicts.warnings.v[i]));
    /* A namespace above its limit can still update jobs whose routes do not grow. */
    if (total > INGRESS_NAMESPACE_ROUTES_MAX &&
        routes.n > job_list_routes(
                       store_job(endpoint_store(call), job->namespace, job->id), arena)
                       .n)
        nm_strings_push(
            call->arena, errors,
            nm_arena_printf(call->arena,
                            "ingress: the namespace %s would have %zu routes, "
                            "and the limit is %d; remove hosts or paths, or "
                            "use another namespace",
                            nm_quoted(call->arena, job->namespace), total,
                            INGRESS_NAMESPACE_ROUTES_MAX));
}

bool node_is_available_to_job(const struct nm_node *node, const struct nm_job *job)
{
    return nm_state_is(node->status, NM_NODE_READY) && sched_job_selects_node(job, node);
}

static bool nodes_have_ingress_plugin(struct endpoint_call *call,
                                      const struct nm_job *job, const char *type)
{
    _cleanup_free_ char *key = nm_asprintf(NM_INGRESS_PLUGIN_ATTRIBUTE "%.256s", type);
    struct store_iter nodes = store_nodes(endpoint_store(call), NULL);

    for (const struct nm_node *node; (node = store_next(&nodes)) != NULL;) {
        if (!node_is_available_to_job(node, job))
            continue;
        /* A node of version 1 has one plugin, and does not list it. */
        if (nm_streq(nm_map_value(&node->attributes, key), "true") ||
            (jobspec_ingress_version_1_has_plugin(type) &&
             nm_streq(nm_map_value(&node->attributes, NM_INGRESS_ATTRIBUTE), "1")))
            return true;
    }
    return false;
}

/* Refuses to update a system job to a plugin that none of its nodes has. Without a
 * deployment, the scheduler would stop all allocations. */
static void job_check_new_plugins(struct endpoint_call *call, const struct nm_job *job,
                                  nomad_strings *errors)
{
    const struct nm_job *old =
        store_job(endpoint_store(call), job->namespace, nm_s(job->id));
    _cleanup_(nm_map_freep) struct nm_map *seen = nm_map_new();
    const struct nm_ingress_plugin *proxy;

    if (!old || old->stop || job->stop || !nm_streq(job->type, "system"))
        return;
    for (uint32_t i = 0; i < old->task_groups.n; i++)
        if ((proxy = jobspec_group_find_ingress_plugin(old->task_groups.v[i])) != NULL)
            nm_map_put(seen, nm_s(proxy->type), seen);
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        proxy = jobspec_group_find_ingress_plugin(job->task_groups.v[i]);
        if (!proxy || nm_map_put(seen, nm_s(proxy->type), seen) ||
            nodes_have_ingress_plugin(call, job, nm_s(proxy->type)))
            continue;
        nm_strings_push(call->arena, errors,
                        nm_arena_printf(call->arena,
                                        "ingress_plugin: no node has the plugin %s and "
                                        "is ready in the job's pool and datacenters; "
                                        "correct the type, or install the plugin first",
                                        nm_quoted(call->arena, nm_s(proxy->type))));
        return;
    }
}

void job_check_ingress(struct endpoint_call *call, const struct nm_job *job,
                       nomad_strings *errors, nomad_strings *warnings)
{
    uint32_t errors_before = errors->n;
    unsigned checked = 0;
    bool is_used = false, needs_version_2 = false;

    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *tg = job->task_groups.v[i];

        needs_version_2 |= jobspec_group_needs_ingress_version_2(tg);
        is_used |=
            jobspec_group_has_ingress_rules(tg) || jobspec_group_find_ingress_plugin(tg);
        for (uint32_t k = 0; k < tg->services.n && checked <= HOSTS_CHECKED_MAX; k++) {
            const struct nm_service *service = tg->services.v[k];
            struct nm_error error = { 0 };

            if (service_check_hosts(call, job->namespace, service, &checked, &error) < 0)
                nm_strings_push(
                    call->arena, errors,
                    nm_arena_printf(call->arena, "Group %s, service %s, ingress: %s",
                                    nm_quoted(call->arena, tg->name),
                                    nm_quoted(call->arena, service->name), error.what));
        }
    }
    if (is_used && errors->n == errors_before)
        job_check_routes(call, job, errors, warnings);
    if (is_used)
        job_check_new_plugins(call, job, errors);
    if (is_used && !server_all_speak(call->server, SERVER_SPEAKS_INGRESS))
        nm_strings_push(call->arena, errors,
                        "a server of this region does not support ingress and "
                        "ingress_plugin: upgrade all servers first");
    else if (needs_version_2 &&
             !server_all_speak(call->server, SERVER_SPEAKS_INGRESS_FEATURES))
        nm_strings_push(
            call->arena, errors,
            "a server of this region does not support wildcards, own certificates and "
            "TCP ports of the ingress: upgrade all servers first");
}
