/* SPDX-License-Identifier: Apache-2.0 */
/* Derives the routes of ingress proxies from service registrations and jobs, and decides
 * which namespace owns each host name.
 *
 * Invariant: a host name has one owner at a time, the namespace with the most specific
 * pattern for it, or else the namespace "default". Only operators write patterns, so the
 * order in which jobs start and stop never changes an owner. A changed pattern also
 * applies to jobs that run already.
 *
 * A live job keeps the routes of a service that has no registration. Such a route is
 * "vacant". Without it, a shorter path or a wildcard would get the requests, and so
 * bypass the restrictions of the service.
 *
 * The instances of each job are condensed to entries, which are cached until the job or
 * its instances change. Rules that involve several jobs read only these entries.
 *
 * An instance with a "local" address, such as 127.0.0.1, gets requests only from the
 * proxies of its own node. On another node, any job could listen at this address. For the
 * same reason, a proxy omits instances of other nodes at an address of its own node.
 *
 * A TCP port is treated as a host whose name is the label of the port. */
#include <arpa/inet.h>

#include "nomad/proxy.h"
#include "base/destination.h"
#include "base/text/strings.h"
#include "jobspec/jobspec.h"
#include "server/internal.h"

#define PORT_MAX 65535
/* A namespace can exceed the limit of its routes, for example if ended jobs start again.
 * After this many routes of older jobs, a job without backends is not even listed, and
 * another job gets one route, which reports the fault. Proxies get far fewer routes
 * (endpoints/node/rpc_ingress.c). */
#define LISTED_ROUTES_MAX 4000
/* A node that returns reports its lost allocations within this time, if it has them. */
#define LOST_REPORT_WAIT_NS (5 * NM_MINUTE)

/* ---- owners of host names ---------------------------------------------------------- */
struct ingress_owner {
    const char *ns;
    /* the owner comes from a host pattern of a namespace, not from the default */
    bool is_assigned;
    bool is_divided; /* the name is a wildcard that covers a host of another namespace */
};

const char *ingress_find_port_assignee(const struct server *server, int64_t port)
{
    struct store_iter it = store_namespaces(server->store, NULL);
    const struct nm_namespace *namespace;

    while ((namespace = store_next(&it)) != NULL) {
        const struct nm_namespace_ingress_configuration *assigned =
            namespace->ingress_configuration;

        for (uint32_t i = 0; assigned && i < assigned->tcp_ports.n; i++)
            if (assigned->tcp_ports.v[i] == port)
                return namespace->name;
    }
    return NULL;
}

static bool wildcard_covers_foreign_host(const struct server *server,
                                         const char *wildcard, const char *owner)
{
    struct store_iter it = store_namespaces(server->store, NULL);
    const struct nm_namespace *namespace;

    while ((namespace = store_next(&it)) != NULL) {
        const struct nm_namespace_ingress_configuration *assigned =
            namespace->ingress_configuration;

        for (uint32_t i = 0; assigned && i < assigned->hosts.n; i++)
            if (jobspec_ingress_name_covers(wildcard, assigned->hosts.v[i]) &&
                !nm_streq(namespace->name, owner))
                return true;
    }
    return false;
}

static struct ingress_owner host_find_owner(const struct server *server, const char *host)
{
    struct store_iter it = store_namespaces(server->store, NULL);
    struct ingress_owner owner = { .ns = "default" };
    const struct nm_namespace *namespace;
    int64_t port = jobspec_ingress_parse_tcp_label(host);
    size_t best = 0;

    if (port) {
        const char *assignee = ingress_find_port_assignee(server, port);

        return assignee ? (struct ingress_owner){ .ns = assignee, .is_assigned = true }
                        : owner;
    }
    while ((namespace = store_next(&it)) != NULL) {
        const struct nm_namespace_ingress_configuration *configuration =
            namespace->ingress_configuration;

        for (uint32_t i = 0; configuration && i < configuration->hosts.n; i++) {
            size_t rank = jobspec_ingress_pattern_match(configuration->hosts.v[i], host);

            if (rank > best) {
                best = rank;
                owner =
                    (struct ingress_owner){ .ns = namespace->name, .is_assigned = true };
            }
        }
    }
    owner.is_divided =
        *host == '*' && wildcard_covers_foreign_host(server, host, owner.ns);
    return owner;
}

static int owner_check_use(const struct server *server, struct ingress_owner owner,
                           const char *ns, const char *host, int tls,
                           struct nm_error *reterr)
{
    bool is_own = nm_streq(owner.ns, ns);

    if (!is_own && jobspec_ingress_parse_tcp_label(host))
        return nm_fail_http(reterr, 403,
                            "the TCP port %lld is not assigned to the namespace \"%s\"; "
                            "an operator can add it to ingress { tcp_ports } of the "
                            "namespace with 'nomad namespace apply'",
                            (long long)jobspec_ingress_parse_tcp_label(host), ns);
    if (is_own && owner.is_divided)
        return nm_fail_http(reterr, 403,
                            "the wildcard \"%s\" includes a host of another namespace; "
                            "list your hosts instead",
                            host);
    if (is_own && tls != NM_INGRESS_TLS_CLUSTER)
        return 0;
    /* Reject hosts in the services' DNS domain: certificates with these names identify
     * services to each other. */
    if (is_own && jobspec_ingress_host_is_in(host, server->o.dns_domain))
        return nm_fail_http(reterr, 403,
                            "the host \"%s\" is in the domain of the services, so it "
                            "cannot have tls = \"cluster\"; choose another name",
                            host);
    /* With tls = "cluster" the host must be assigned explicitly, or be in "localhost".
     * Otherwise a job could obtain a certificate for any name, and clients that trust the
     * authority would accept it. */
    if (is_own && (owner.is_assigned || jobspec_ingress_host_is_in(host, "localhost")))
        return 0;
    return nm_fail_http(reterr, 403,
                        "the host \"%s\" is not assigned to the namespace \"%s\"%s; an "
                        "operator can add it to ingress { hosts } of the namespace with "
                        "'nomad namespace apply'",
                        host, ns, is_own ? ", which tls = \"cluster\" requires" : "");
}

int ingress_check_host(struct server *server, const char *ns, const char *host, int tls,
                       struct nm_error *reterr)
{
    return owner_check_use(server, host_find_owner(server, host), ns, host, tls, reterr);
}

static const char *namespace_get_proxy_namespace(const struct server *server,
                                                 const char *ns)
{
    const struct nm_namespace *namespace = store_namespace(server->store, ns);
    const struct nm_namespace_ingress_configuration *configuration =
        namespace ? namespace->ingress_configuration : NULL;

    return configuration && !nm_empty(configuration->proxy_namespace)
               ? configuration->proxy_namespace
               : ns;
}

bool ingress_is_served_by(struct server *server, const char *ns, const char *proxy_ns)
{
    return nm_streq(namespace_get_proxy_namespace(server, ns), proxy_ns);
}

int ingress_check_certificate(struct server *server, const char *proxy_ns,
                              const char *host, struct nm_error *reterr)
{
    struct ingress_owner owner;

    if (!jobspec_ingress_host_is_valid(host))
        return nm_fail_http(reterr, 400, "the host name is not valid");
    owner = host_find_owner(server, host);
    if (!ingress_is_served_by(server, owner.ns, proxy_ns))
        return nm_fail_http(reterr, 403,
                            "proxies of the namespace \"%s\" do not serve \"%s\"",
                            proxy_ns, host);
    return owner_check_use(server, owner, owner.ns, host, NM_INGRESS_TLS_CLUSTER, reterr);
}

const struct nm_task *ingress_find_proxy_task(const struct nm_alloc *alloc,
                                              const char *name)
{
    const struct nm_task_group *tg =
        alloc->job ? sched_group(alloc->job, alloc->task_group) : NULL;

    for (uint32_t i = 0; tg && i < tg->tasks.n; i++) {
        const struct nm_task *task = tg->tasks.v[i];

        if (task->ingress_plugin && nm_streq(task->name, name))
            return task;
    }
    return NULL;
}

bool ingress_alloc_has_live_proxy(const struct nm_alloc *alloc)
{
    const struct nm_task_group *group =
        alloc->job ? sched_group(alloc->job, alloc->task_group) : NULL;

    if (!group || nm_state_is(alloc->client_status, NM_ALLOC_COMPLETE) ||
        nm_state_is(alloc->client_status, NM_ALLOC_FAILED))
        return false;
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];
        const struct nm_task_state *state;

        if (!task->ingress_plugin)
            continue;
        state = nm_dict_get(&alloc->task_states, task->name);
        if (!state || !nm_state_is(state->state, NM_TASK_DEAD))
            return true;
    }
    return false;
}

bool ingress_node_can_run_lost_proxy(struct server *server, const char *node_id)
{
    const struct nm_node *node = store_node(server->store, node_id);

    return node && (!nm_state_is(node->status, NM_NODE_READY) ||
                    server_now(server) - node->status_updated_at * NM_SECOND <
                        LOST_REPORT_WAIT_NS);
}

/* ---- instances --------------------------------------------------------------------- */
/* A path is routed to the instances of the first rank that is not empty. Instances with
 * passing checks are first. Canaries are second, so that they take over at once when
 * their promotion stops the old instances. Instances with pending checks are third: after
 * an in-place update the checks of all instances are pending at the same time, and this
 * must not cause an outage. The checks on a disconnected node count as pending. */
enum rank { RANK_PASSING, RANK_CANARY, RANK_PENDING, RANK_UNUSABLE };

/* Each endpoint of an entry or a route is the first member of this struct. */
struct ingress_endpoint {
    struct nm_mesh_endpoint object;
    const char *node_id;
    bool is_local; /* the address is valid only on this node */
    bool is_disconnected;
};

/* One host name and path of one service. */
struct ingress_entry {
    const char *host, *path;
    const struct ingress_job *job;
    const char *service;
    /* The first rule, and the first with the highest TLS mode. Canaries on trial define
     * no rule: they are only a fallback for the routes of other instances. */
    const struct nm_ingress *rule, *tls_rule;
    bool is_vacant;    /* only the job defines this entry, and no instance serves it */
    enum rank rank;    /* the best rank of the instances */
    nm_list endpoints; /* the instances with this rank; routes share this list */
    struct ingress_owner owner;
    uint64_t owner_index; /* index of the namespaces for which `owner` is valid */
};

struct ingress_job {
    char *namespace, *id;
    bool declares_routes;  /* the result of job_declares_routes() */
    uint64_t create_index; /* set by ingress_cache_sort_jobs() */
    bool is_over_limit;    /* set by ingress_list_routes(); see LISTED_ROUTES_MAX */
    size_t backend_count;
    size_t canary_count;    /* among the backends */
    struct nm_arena *arena; /* owns the entries; NULL if they are outdated */
    nm_list entries;
};

/* The temporary state of ingress_job_read(). */
struct ingress_reader {
    const struct store *store;
    struct ingress_job *job;
    struct nm_arena *arena;
    struct nm_map *known; /* The first word of a key is the kind of its value. */
    nm_list groups;       /* the task groups of the backends that are not canaries */
};

/* The entries that a set of rules defines for a service. */
struct ingress_rule_set {
    const nm_list *rules;
    bool is_on_trial;
    nm_list entries;
};

static const char *reader_make_key(struct ingress_reader *reader, const char *kind,
                                   const char *name)
{
    return nm_arena_printf(reader->arena, "%s %s", kind, nm_s(name));
}

static const char *reader_make_group_key(struct ingress_reader *reader,
                                         const struct nm_service_registration *instance)
{
    const struct store_alloc *alloc =
        store_alloc_record(reader->store, instance->alloc_id);

    return reader_make_key(reader, "group", alloc ? alloc->task_group : instance->id);
}

/* Returns the task group in the job version that the instance runs, or NULL. */
static const struct nm_task_group *
instance_find_group(const struct store *store,
                    const struct nm_service_registration *instance)
{
    const struct store_alloc *alloc = store_alloc_record(store, instance->alloc_id);

    return alloc && alloc->job ? sched_group(alloc->job, alloc->task_group) : NULL;
}

/* Returns true for a canary whose service has instances that are not canaries. Instances
 * of its task group that have routes count too, because the new job version can have a
 * new service. */
static bool instance_is_on_trial(struct ingress_reader *reader,
                                 const struct nm_service_registration *registration)
{
    if (!registration->ingress->canary)
        return false;
    if (!nm_map_put(reader->known, "incumbents", reader)) {
        struct store_iter it =
            store_services_by_job(reader->store, reader->job->namespace, reader->job->id);
        const struct nm_service_registration *other;

        while ((other = store_next(&it)) != NULL) {
            if (other->ingress && other->ingress->canary)
                continue;
            nm_map_put(reader->known,
                       reader_make_key(reader, "service", other->service_name), reader);
            if (other->ingress)
                nm_map_put(reader->known, reader_make_group_key(reader, other), reader);
        }
    }
    return nm_map_get(reader->known,
                      reader_make_key(reader, "service", registration->service_name)) ||
           nm_map_get(reader->known, reader_make_group_key(reader, registration));
}

static bool instance_has_address(const struct nm_service_registration *registration)
{
    struct in6_addr unused;

    return registration->port > 0 && registration->port <= PORT_MAX &&
           (inet_pton(AF_INET, nm_s(registration->address), &unused) == 1 ||
            inet_pton(AF_INET6, nm_s(registration->address), &unused) == 1);
}

/* Repeats the check of the submission, because a job can be older than a rule. */
static bool instance_owns_address(struct ingress_reader *reader,
                                  const struct nm_service_registration *registration)
{
    const struct nm_task_group *group = instance_find_group(reader->store, registration);
    const char *key = nm_arena_printf(reader->arena, "owns %p", (const void *)group);
    bool *is_owner = nm_map_get(reader->known, key);

    if (!is_owner) {
        is_owner = NM_GET(reader->arena, bool);
        *is_owner = group && jobspec_group_owns_ingress_addresses(group);
        nm_map_put(reader->known, key, is_owner);
    }
    return *is_owner;
}

static enum rank instance_get_rank(const struct nm_service_registration *registration)
{
    if (!instance_has_address(registration))
        return RANK_UNUSABLE;
    if (nm_streq(registration->ingress->health, "passing"))
        return registration->ingress->canary ? RANK_CANARY : RANK_PASSING;
    return nm_streq(registration->ingress->health, "pending") ? RANK_PENDING
                                                              : RANK_UNUSABLE;
}

static bool instance_is_backend(const struct nm_service_registration *instance)
{
    return nm_streq(instance->ingress_role, NM_INGRESS_BACKEND) && instance->ingress;
}

/* The health of jobs relies on this function, so it must reject each instance that
 * reader_add_instance() omits. */
bool ingress_instance_is_usable(const struct nm_service_registration *instance)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    return instance_is_backend(instance) && instance->ingress->rules.n &&
           instance_get_rank(instance) != RANK_UNUSABLE &&
           !jobspec_ingress_find_fault(&instance->ingress->rules, arena);
}

/* Returns the entry, and creates it if necessary. Hosts and paths contain no spaces. */
static struct ingress_entry *reader_get_entry(struct ingress_reader *reader,
                                              const char *host, const char *path,
                                              const char *service)
{
    _cleanup_free_ char *key = nm_asprintf("entry %s %s %s", host, path, nm_s(service));
    struct ingress_entry *entry = nm_map_get(reader->known, key);
    struct nm_arena *arena = reader->job->arena;

    if (entry)
        return entry;
    entry = NM_GET(arena, struct ingress_entry);
    *entry = (struct ingress_entry){ .host = nm_arena_str(arena, host),
                                     .path = nm_arena_str(arena, path),
                                     .job = reader->job,
                                     .service = nm_arena_str(arena, service),
                                     .rank = RANK_UNUSABLE };
    nm_map_put(reader->known, key, entry);
    return entry;
}

/* Adds a rule. *copy is NULL until an entry needs the rule in the arena of the job. */
static void ingress_job_add_rule(struct ingress_job *job, struct ingress_entry *entry,
                                 const struct nm_ingress *rule,
                                 const struct nm_ingress **copy)
{
    if (entry->rule && jobspec_ingress_tls_parse(rule->tls) <=
                           jobspec_ingress_tls_parse(entry->tls_rule->tls))
        return;
    if (!*copy)
        *copy = NM_COPY(job->arena, nm_ingress, rule);
    entry->tls_rule = *copy;
    if (!entry->rule) {
        entry->rule = *copy;
        nm_list_push(job->arena, &job->entries, entry);
    }
}

bool ingress_rules_are_equal(const nm_list *left, const nm_list *right)
{
    bool are_equal = left->n == right->n;

    for (uint32_t i = 0; are_equal && i < left->n; i++)
        are_equal = nm_equal(&nm_ingress_schema, left->v[i], right->v[i]);
    return are_equal;
}

/* Returns the entries of an instance. Usually it has the same rules as the previous
 * instance of its service. */
static nm_list reader_add_rules(struct ingress_reader *reader,
                                const struct nm_service_registration *instance)
{
    const char *key = reader_make_key(reader, "rules", instance->service_name);
    struct ingress_rule_set *set = nm_map_get(reader->known, key);
    bool is_on_trial = instance_is_on_trial(reader, instance);
    const nm_list *rules = &instance->ingress->rules;

    if (set && set->is_on_trial == is_on_trial &&
        ingress_rules_are_equal(set->rules, rules))
        return set->entries;
    if (jobspec_ingress_find_fault(rules, reader->arena))
        return (nm_list){ 0 };
    set = NM_GET(reader->arena, struct ingress_rule_set);
    *set = (struct ingress_rule_set){ .rules = rules, .is_on_trial = is_on_trial };
    nm_map_put(reader->known, key, set);
    for (uint32_t i = 0; i < rules->n; i++) {
        const struct nm_ingress *rule = rules->v[i], *copy = NULL;
        nomad_strings names = jobspec_ingress_get_names(rule, reader->arena);
        nomad_strings paths = jobspec_ingress_get_paths(rule);

        for (uint32_t k = 0; k < names.n * paths.n; k++) {
            struct ingress_entry *entry =
                reader_get_entry(reader, names.v[k / paths.n], paths.v[k % paths.n],
                                 instance->service_name);

            if (!is_on_trial)
                ingress_job_add_rule(reader->job, entry, rule, &copy);
            nm_list_push(reader->arena, &set->entries, entry);
        }
    }
    return set->entries;
}

static void reader_add_instance(struct ingress_reader *reader,
                                const struct nm_service_registration *instance)
{
    nm_list entries = reader_add_rules(reader, instance);
    enum rank rank = instance_get_rank(instance);
    struct nm_arena *arena = reader->job->arena;
    struct ingress_endpoint *endpoint;

    if (rank == RANK_UNUSABLE || !instance_owns_address(reader, instance))
        return;
    endpoint = NM_GET(arena, struct ingress_endpoint);
    nm_object_init(&nm_mesh_endpoint_schema, &endpoint->object, arena);
    endpoint->object.address = nm_arena_str(arena, instance->address);
    endpoint->object.port = instance->port;
    endpoint->node_id = nm_arena_str(arena, nm_s(instance->node_id));
    endpoint->is_local = nm_destination_is_local(instance->address);
    endpoint->is_disconnected =
        store_node_is_disconnected(store_node(reader->store, endpoint->node_id));
    if (endpoint->is_disconnected)
        rank = RANK_PENDING;
    for (uint32_t i = 0; i < entries.n; i++) {
        struct ingress_entry *entry = entries.v[i];
        nm_list *endpoints = &entry->endpoints;

        if (rank < entry->rank)
            *endpoints = (nm_list){ 0 };
        else if (rank > entry->rank || endpoints->v[endpoints->n - 1] == endpoint)
            continue;
        entry->rank = rank;
        nm_list_push(arena, endpoints, endpoint);
    }
}

/* ---- vacant routes ----------------------------------------------------------------- */
/* Returns true if the job has ingress blocks, and has or can get allocations. Child jobs
 * do not count, because no admission limits the number of their routes. */
static bool job_declares_routes(const struct nm_job *job)
{
    if (!job || job->stop || job->periodic || job->parameterized_job ||
        !nm_empty(job->parent_id))
        return false;
    if ((nm_streq(job->type, "batch") || nm_streq(job->type, "sysbatch")) &&
        nm_state_is(job->status, NM_JOB_DEAD))
        return false;
    for (uint32_t i = 0; i < job->task_groups.n; i++)
        if (jobspec_group_has_ingress_rules(job->task_groups.v[i]))
            return true;
    return false;
}

bool ingress_job_changes_routes(const struct nm_job *old, const struct nm_job *job)
{
    bool declares_routes = job_declares_routes(job);

    return declares_routes != job_declares_routes(old) ||
           (declares_routes && job->job_modify_index != old->job_modify_index);
}

static const char *reader_make_pair_key(struct ingress_reader *reader, const char *kind,
                                        const char *first, const char *second)
{
    return nm_arena_printf(reader->arena, "%s %s\n%s", kind, nm_s(first), nm_s(second));
}

/* Records the service and the group of an instance that is not a canary. */
static void reader_add_incumbent(struct ingress_reader *reader,
                                 const struct nm_service_registration *instance)
{
    const struct nm_task_group *group = instance_find_group(reader->store, instance);
    char key[64];

    if (!group || (instance->ingress && instance->ingress->canary))
        return;
    nm_map_put(
        reader->known,
        reader_make_pair_key(reader, "registered", group->name, instance->service_name),
        reader);
    snprintf(key, sizeof key, "listed %p", (const void *)group);
    if (!instance_is_backend(instance) || nm_map_put(reader->known, key, reader))
        return;
    nm_map_put(reader->known, reader_make_key(reader, "running", group->name), reader);
    nm_list_push(reader->arena, &reader->groups, (void *)group);
}

static void reader_add_vacant_rule(struct ingress_reader *reader,
                                   const struct nm_ingress *rule, const char *service)
{
    nomad_strings names = jobspec_ingress_get_names(rule, reader->arena);
    nomad_strings paths = jobspec_ingress_get_paths(rule);
    const struct nm_ingress *copy = NULL;

    for (uint32_t i = 0; i < names.n * paths.n; i++) {
        const char *host = names.v[i / paths.n], *path = paths.v[i % paths.n];
        struct ingress_entry *entry;

        /* The name of a registration can differ, because clients replace variables. */
        if (nm_map_get(reader->known, reader_make_pair_key(reader, "served", host, path)))
            continue;
        entry = reader_get_entry(reader, host, path, service);
        entry->is_vacant = !entry->endpoints.n;
        ingress_job_add_rule(reader->job, entry, rule, &copy);
    }
}

static void reader_add_vacant_services(struct ingress_reader *reader,
                                       const struct nm_task_group *group)
{
    for (uint32_t i = 0; i < group->services.n; i++) {
        const struct nm_service *service = group->services.v[i];
        const char *key =
            reader_make_pair_key(reader, "registered", group->name, service->name);

        if (nm_map_get(reader->known, key) ||
            jobspec_ingress_find_fault(&service->ingress, reader->arena))
            continue;
        for (uint32_t k = 0; k < service->ingress.n; k++)
            reader_add_vacant_rule(reader, service->ingress.v[k], service->name);
    }
}

/* Adds the routes of services without a registration. While a group has backends, their
 * job versions apply: a new route must not take requests from them before its rollout. */
static void reader_add_vacant_routes(struct ingress_reader *reader,
                                     const struct nm_job *job)
{
    for (uint32_t i = 0; i < reader->job->entries.n; i++) {
        const struct ingress_entry *entry = reader->job->entries.v[i];

        nm_map_put(reader->known,
                   reader_make_pair_key(reader, "served", entry->host, entry->path),
                   reader);
    }
    for (uint32_t i = 0; i < reader->groups.n; i++)
        reader_add_vacant_services(reader, reader->groups.v[i]);
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        if (!nm_map_get(reader->known, reader_make_key(reader, "running", group->name)))
            reader_add_vacant_services(reader, group);
    }
}

/* ---- the cache of entries ---------------------------------------------------------- */
/* Computes the entries of a job from its instances and its services. */
static void ingress_job_read(struct ingress_job *job, const struct store *store)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_map_freep) struct nm_map *known = nm_map_new();
    struct ingress_reader reader = {
        .store = store, .job = job, .arena = arena, .known = known
    };
    struct store_iter it = store_services_by_job(store, job->namespace, job->id);
    const struct nm_service_registration *instance;

    job->arena = nm_arena_new();
    job->entries = (nm_list){ 0 };
    while ((instance = store_next(&it)) != NULL) {
        reader_add_incumbent(&reader, instance);
        if (instance_is_backend(instance))
            reader_add_instance(&reader, instance);
    }
    if (job->declares_routes)
        reader_add_vacant_routes(&reader, store_job(store, job->namespace, job->id));
}

static void ingress_job_free(struct ingress_job *job)
{
    nm_arena_unref(job->arena);
    free(job->namespace);
    free(job->id);
    free(job);
}

void ingress_cache_done(struct ingress_cache *cache)
{
    for (struct nm_map_iter iter = { 0 }; cache->jobs && nm_map_next(cache->jobs, &iter);)
        ingress_job_free(iter.val);
    nm_map_free(nm_take(&cache->jobs));
}

static bool ingress_cache_is_filled(const struct ingress_cache *cache)
{
    return cache->jobs && cache->generation == store_generation(cache->server->store);
}

static char *ingress_job_make_key(const char *namespace, const char *id)
{
    return nm_asprintf("%s\n%s", nm_s(namespace), nm_s(id));
}

static struct ingress_job *ingress_cache_add_job(struct ingress_cache *cache,
                                                 const char *key, const char *namespace,
                                                 const char *id)
{
    struct ingress_job *job = nm_alloc(sizeof *job);

    job->namespace = nm_strdup(nm_s(namespace));
    job->id = nm_strdup(nm_s(id));
    nm_map_put(cache->jobs, key, job);
    return job;
}

/* Proxies watch only the backends, and not the other rows on which routes depend. */
static void ingress_cache_wake_proxies(struct ingress_cache *cache)
{
    store_watch_touch_key(cache->server->store, STORE_SERVICES_BY_INGRESS,
                          NM_INGRESS_BACKEND);
}

/* Discards the entries of a job that was stored or deleted. */
static void ingress_cache_touch_job(struct ingress_cache *cache,
                                    const struct nm_job *stored, bool declares_routes)
{
    _cleanup_free_ char *key = ingress_job_make_key(stored->namespace, stored->id);
    struct ingress_job *job = nm_map_get(cache->jobs, key);

    if (!job)
        job = ingress_cache_add_job(cache, key, stored->namespace, stored->id);
    nm_arena_unref(nm_take(&job->arena));
    job->declares_routes = declares_routes;
    if (!job->backend_count && !declares_routes)
        ingress_job_free(nm_map_del(cache->jobs, key));
}

/* Returns true if the group of an instance without routes has routes in the newest
 * version of its job. The instance can then hold back a vacant route. */
static bool instance_group_declares_routes(const struct store *store,
                                           const struct nm_service_registration *instance)
{
    const struct store_alloc *alloc = store_alloc_record(store, instance->alloc_id);
    const struct nm_job *job = store_job(store, instance->namespace, instance->job_id);
    const struct nm_task_group *group;

    if (!alloc || !job)
        return true;
    group = sched_group(job, alloc->task_group);
    return group && jobspec_group_has_ingress_rules(group);
}

/* Discards the entries of the instance's job. `change` is 1 if the instance was added, -1
 * if it was removed, and otherwise 0. */
static void ingress_cache_touch(struct ingress_cache *cache,
                                const struct nm_service_registration *instance,
                                int change)
{
    _cleanup_free_ char *key =
        ingress_job_make_key(instance->namespace, instance->job_id);
    struct ingress_job *job = nm_map_get(cache->jobs, key);

    if (!job && !instance_is_backend(instance))
        return;
    if (!job)
        job = ingress_cache_add_job(cache, key, instance->namespace, instance->job_id);
    nm_arena_unref(nm_take(&job->arena));
    if (instance_is_backend(instance)) {
        job->backend_count += change;
        job->canary_count += instance->ingress->canary ? change : 0;
    } else if (change && (job->canary_count || instance_group_declares_routes(
                                                   cache->server->store, instance))) {
        /* This instance can begin or end a trial, or hold back a vacant route. */
        ingress_cache_wake_proxies(cache);
    }
    if (!job->backend_count && !job->declares_routes)
        ingress_job_free(nm_map_del(cache->jobs, key));
}

static void ingress_cache_touch_all(struct ingress_cache *cache, struct store_iter it,
                                    int change)
{
    const struct nm_service_registration *instance;

    while ((instance = store_next(&it)) != NULL)
        ingress_cache_touch(cache, instance, change);
}

void ingress_cache_on_change(int table, const void *old, const void *new_, uint64_t index,
                             void *arg)
{
    struct ingress_cache *cache = arg;

    (void)index;
    if (!ingress_cache_is_filled(cache))
        return;
    if (table == STORE_JOBS && ingress_job_changes_routes(old, new_)) {
        ingress_cache_touch_job(cache, new_ ? new_ : old, job_declares_routes(new_));
        ingress_cache_wake_proxies(cache);
    }
    if (table == STORE_SERVICES && new_)
        ingress_cache_touch(cache, new_, 1);
    if (table == STORE_SERVICES && old)
        ingress_cache_touch(cache, old, -1);
    if (table == STORE_NODES &&
        store_node_is_disconnected(old) != store_node_is_disconnected(new_)) {
        const struct nm_node *node = new_ ? new_ : old;

        ingress_cache_touch_all(
            cache, store_services_by_node(cache->server->store, node->id), 0);
    }
    if (table == STORE_ALLOCS && nm_map_count(cache->jobs)) {
        const struct store_alloc *before = old, *alloc = new_ ? new_ : old;

        if (!old || !new_ || before->job != alloc->job)
            ingress_cache_touch_all(
                cache, store_services_by_alloc(cache->server->store, alloc->id), 0);
    }
}

static void ingress_cache_fill(struct ingress_cache *cache)
{
    const struct store *store = cache->server->store;
    struct store_iter backends =
        store_scan(store, STORE_SERVICES_BY_INGRESS, 1, NM_INGRESS_BACKEND, NULL, NULL);
    struct store_iter jobs = store_jobs(store, NULL, NULL);
    const struct nm_job *job;

    if (ingress_cache_is_filled(cache))
        return;
    ingress_cache_done(cache);
    cache->jobs = nm_map_new();
    cache->generation = store_generation(store);
    ingress_cache_touch_all(cache, backends, 1);
    while ((job = store_next(&jobs)) != NULL)
        if (job_declares_routes(job))
            ingress_cache_touch_job(cache, job, true);
}

static int job_compare_ids(const void *left, const void *right)
{
    return strcmp((*(const struct nm_job *const *)left)->id,
                  (*(const struct nm_job *const *)right)->id);
}

nm_list ingress_list_jobs(struct ingress_cache *cache, struct nm_arena *arena,
                          const char *namespace)
{
    nm_list jobs = { 0 };

    ingress_cache_fill(cache);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(cache->jobs, &iter);) {
        const struct ingress_job *job = iter.val;

        if (job->declares_routes && nm_streq(job->namespace, namespace))
            nm_list_push(arena, &jobs,
                         (void *)store_job(cache->server->store, namespace, job->id));
    }
    if (jobs.n)
        qsort(jobs.v, jobs.n, sizeof *jobs.v, job_compare_ids);
    return jobs;
}

static int ingress_job_compare(const void *left, const void *right)
{
    const struct ingress_job *x = *(void *const *)left, *y = *(void *const *)right;
    int order = strcmp(x->namespace, y->namespace);

    if (!order)
        order = (x->create_index > y->create_index) - (x->create_index < y->create_index);
    return order ? order : strcmp(x->id, y->id);
}

/* Returns the wanted jobs (struct ingress_job) by namespace, the oldest ones first. */
static nm_list ingress_cache_sort_jobs(struct ingress_cache *cache,
                                       struct nm_arena *arena,
                                       ingress_namespace_filter *wanted, void *arg)
{
    nm_list jobs = { 0 };

    ingress_cache_fill(cache);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(cache->jobs, &iter);) {
        struct ingress_job *job = iter.val;
        const struct nm_job *stored;

        if (!wanted(arg, job->namespace))
            continue;
        stored = store_job(cache->server->store, job->namespace, job->id);
        job->create_index = stored ? stored->create_index : UINT64_MAX;
        nm_list_push(arena, &jobs, job);
    }
    if (jobs.n)
        qsort(jobs.v, jobs.n, sizeof *jobs.v, ingress_job_compare);
    return jobs;
}

/* ---- runs of entries --------------------------------------------------------------- */
/* Entries are sorted by these keys, in this order. A run is a sequence of entries whose
 * keys are equal up to a given key. */
enum key { KEY_HOST, KEY_NAMESPACE, KEY_PATH, KEY_JOB, KEY_SERVICE };

static int entry_compare_keys(const struct ingress_entry *x,
                              const struct ingress_entry *y, enum key last)
{
    const char *keys[][2] = { { x->host, y->host },
                              { x->job->namespace, y->job->namespace },
                              { x->path, y->path },
                              { x->job->id, y->job->id },
                              { x->service, y->service } };
    int order = 0;

    for (size_t i = 0; !order && i <= last; i++)
        order = strcmp(nm_s(keys[i][0]), nm_s(keys[i][1]));
    return order;
}

static int entry_compare(const void *x, const void *y)
{
    return entry_compare_keys(*(void *const *)x, *(void *const *)y, KEY_SERVICE);
}

/* Removes the first run (see enum key) from `rest` and returns it. Returns an empty run
 * if `rest` is empty. */
static nm_list entries_take_run(nm_list *rest, enum key last)
{
    nm_list run = { .v = rest->v };

    while (run.n < rest->n && !entry_compare_keys(run.v[0], run.v[run.n], last))
        run.n++;
    if (run.n)
        *rest = (nm_list){ .n = rest->n - run.n, .v = rest->v + run.n };
    return run;
}

/* ---- routes ------------------------------------------------------------------------ */
/* What all routes of a host name in a namespace share. */
struct ingress_site {
    enum jobspec_ingress_tls tls;
    const char *certificate; /* for NM_INGRESS_TLS_OWN */
    bool is_denied, has_proxy, is_supported;
    const char *origin;             /* the URL without a path */
    const char *port_label;         /* of the proxies */
    struct nm_map *proxy_addresses; /* the result of proxies_map_addresses() */
};

struct store_iter ingress_scan_proxies(const struct server *server, const char *ns,
                                       const char *scheme)
{
    return store_scan(server->store, STORE_SERVICES_BY_INGRESS, 2, scheme,
                      namespace_get_proxy_namespace(server, ns), NULL);
}

const struct nm_service_registration *ingress_next_working_proxy(struct store_iter *it)
{
    const struct nm_service_registration *proxy;

    do
        proxy = store_next(it);
    while (proxy && (!proxy->ingress || nm_streq(proxy->ingress->health, "failing")));
    return proxy;
}

/* Returns the public port of a running proxy for the namespace, or 0. */
static int64_t proxy_find_port(const struct server *server, const char *ns,
                               const char *scheme)
{
    struct store_iter it = ingress_scan_proxies(server, ns, scheme);
    const struct nm_service_registration *proxy = ingress_next_working_proxy(&it);

    return proxy ? proxy->ingress->public_port : 0;
}

/* Returns true if all proxies for the namespace have these features. */
static bool proxies_have_features(const struct server *server, const char *namespace,
                                  uint32_t needed)
{
    struct store_iter it = ingress_scan_proxies(server, namespace, "http");
    const struct nm_service_registration *proxy;

    while (needed && (proxy = store_next(&it)) != NULL) {
        uint64_t features = proxy->ingress ? proxy->ingress->features : 0;

        if (!features) /* a node of version 1 */
            features = NOMAD_PROXY_ACME;
        if (needed & ~features)
            return false;
    }
    return true;
}

static struct ingress_site site_describe(const struct server *server,
                                         struct nm_arena *arena, nm_list run)
{
    struct ingress_entry *first = run.v[0];
    const char *ns = first->job->namespace, *scheme;
    uint64_t owner_index = store_index(server->store, STORE_NAMESPACES);
    struct ingress_site site = { 0 };
    bool is_certificate_vacant = false;
    int64_t port;
    int tls = NM_INGRESS_TLS_NONE;

    /* One certificate serves all paths of the host, so select a TLS mode that satisfies
     * every instance. A vacant route must not replace the certificate of a service that
     * works. */
    for (uint32_t i = 0; i < run.n; i++) {
        const struct ingress_entry *entry = run.v[i];
        int wanted = jobspec_ingress_tls_parse(entry->tls_rule->tls);

        if (wanted > tls ||
            (wanted == tls && is_certificate_vacant && !entry->is_vacant)) {
            site.certificate = entry->tls_rule->certificate;
            is_certificate_vacant = entry->is_vacant;
        }
        tls = NM_MAX(tls, wanted);
    }
    site.tls = (enum jobspec_ingress_tls)tls;
    if (!first->owner.ns || first->owner_index != owner_index)
        first->owner = host_find_owner(server, first->host);
    first->owner_index = owner_index;
    site.is_denied =
        owner_check_use(server, first->owner, ns, first->host, tls, NM_UNREAD) < 0;
    site.is_supported =
        proxies_have_features(server, ns, jobspec_ingress_get_features(first->host, tls));
    if (first->rule->tcp_port) {
        site.port_label = first->host;
        site.has_proxy = proxy_find_port(server, ns, first->host) > 0;
        return site;
    }
    site.port_label = scheme = tls == NM_INGRESS_TLS_NONE ? "http" : "https";
    port = proxy_find_port(server, ns, scheme);
    site.has_proxy = port > 0;
    site.origin = port <= 0 || port == (tls == NM_INGRESS_TLS_NONE ? 80 : 443)
                      ? nm_arena_printf(arena, "%s://%s", scheme, first->host)
                      : nm_arena_printf(arena, "%s://%s:%lld", scheme, first->host,
                                        (long long)port);
    return site;
}

/* Returns true if the proxy strips the path from requests (strip_path). A proxy treats
 * all requests for a path alike, so the setting of the oldest job applies. A vacant route
 * does not count, because it would stop a service that works. */
static bool path_is_stripped(const struct server *server, nm_list path)
{
    uint64_t oldest = UINT64_MAX;
    bool is_stripped = ((const struct ingress_entry *)path.v[0])->rule->strip_path;

    for (uint32_t i = 0; i < path.n; i++) {
        const struct ingress_entry *entry = path.v[i];
        const struct nm_job *job =
            store_job(server->store, entry->job->namespace, entry->job->id);

        if (job && !entry->is_vacant && job->create_index < oldest) {
            oldest = job->create_index;
            is_stripped = entry->rule->strip_path;
        }
    }
    return is_stripped;
}

/* Returns true if the service's strip_path differs from the setting that applies to its
 * path, so that it would receive paths that it does not expect. */
static bool entry_is_in_conflict(const struct ingress_entry *entry, bool is_stripped)
{
    return !entry->is_vacant && entry->rule->strip_path != is_stripped &&
           !nm_streq(entry->path, "/");
}

/* Each route of ingress_list_routes() is the first member of this struct. */
struct ingress_route {
    struct nm_ingress_route object;
    bool is_vacant;
};

bool ingress_route_is_vacant(const struct nm_ingress_route *route)
{
    return NM_CONTAINER(route, const struct ingress_route, object)->is_vacant;
}

struct ingress_node ingress_node_describe(const struct server *server, const char *id,
                                          struct nm_arena *arena)
{
    const struct nm_node *node = store_node(server->store, nm_s(id));
    const struct nm_node_resources *resources = node ? node->node_resources : NULL;
    struct ingress_node result = { .id = nm_s(id) };

    for (uint32_t i = 0; resources && i < resources->node_networks.n; i++) {
        const struct nm_node_network_resource *network = resources->node_networks.v[i];

        for (uint32_t k = 0; k < network->addresses.n; k++)
            nm_strings_push(
                arena, &result.addresses,
                nm_s(NM_AT(nm_node_network_address, network->addresses, k)->address));
    }
    return result;
}

static bool endpoint_is_reached_from(const struct ingress_endpoint *endpoint,
                                     const struct ingress_node *node)
{
    return nm_streq(endpoint->node_id, node->id) ||
           !(endpoint->is_local ||
             nm_strings_has(&node->addresses, endpoint->object.address));
}

struct nm_ingress_route *ingress_route_restrict(struct nm_ingress_route *route,
                                                const struct ingress_node *node,
                                                struct nm_arena *arena)
{
    const nm_list *all = &route->endpoints;
    struct nm_ingress_route *copy;
    uint32_t reached = 0;

    while (reached < all->n && endpoint_is_reached_from(all->v[reached], node))
        reached++;
    if (reached == all->n)
        return route;
    copy = nm_arena_mem(arena, route, sizeof(struct ingress_route));
    copy->endpoints = (nm_list){ 0 };
    for (uint32_t i = 0; i < all->n; i++)
        if (endpoint_is_reached_from(all->v[i], node))
            nm_list_push(arena, &copy->endpoints, all->v[i]);
    return copy;
}

/* Maps the addresses of all nodes with a proxy to the ID of their node, or to an empty
 * text if several of these nodes have the address. */
static struct nm_map *proxies_map_addresses(const struct server *server,
                                            struct nm_arena *arena)
{
    struct store_iter proxies =
        store_scan(server->store, STORE_SERVICES_BY_INGRESS, 1, "http", NULL, NULL);
    const struct nm_service_registration *proxy;
    struct nm_map *addresses = nm_map_new();

    while ((proxy = store_next(&proxies)) != NULL) {
        struct ingress_node node = ingress_node_describe(server, proxy->node_id, arena);

        for (uint32_t i = 0; i < node.addresses.n; i++) {
            const char *holder = nm_map_get(addresses, node.addresses.v[i]);

            holder = !holder || nm_streq(holder, node.id) ? node.id : "";
            nm_map_put(addresses, node.addresses.v[i], (void *)holder);
        }
    }
    return addresses;
}

/* Returns true if the node lacks one of the addresses, which are the keys of the map. */
static bool node_lacks_address(const struct server *server, const char *node_id,
                               struct nm_map *addresses)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct ingress_node node = ingress_node_describe(server, node_id, arena);

    for (struct nm_map_iter iter = { 0 }; nm_map_next(addresses, &iter);)
        if (!nm_strings_has(&node.addresses, iter.key))
            return true;
    return false;
}

/* Returns the status of a route that has endpoints: whether each working proxy reaches
 * one of them. Applies endpoint_is_reached_from() without visiting each pair. */
static const char *route_get_reach(const struct server *server,
                                   const struct ingress_site *site,
                                   const struct nm_ingress_route *route)
{
    _cleanup_(nm_map_freep) struct nm_map *nodes = NULL, *addresses = NULL;
    const struct nm_service_registration *proxy;
    bool is_reached = false, is_missed = false;
    struct store_iter proxies;

    for (uint32_t i = 0; i < route->endpoints.n; i++) {
        struct ingress_endpoint *endpoint = route->endpoints.v[i];
        const char *holder = nm_map_get(site->proxy_addresses, endpoint->object.address);

        if (!endpoint->is_local && (!holder || nm_streq(holder, endpoint->node_id)))
            return "ready";
        if (!nodes) {
            nodes = nm_map_new();
            addresses = nm_map_new();
        }
        nm_map_put(nodes, endpoint->node_id, endpoint);
        if (!endpoint->is_local)
            nm_map_put(addresses, endpoint->object.address, endpoint);
    }
    proxies = ingress_scan_proxies(server, route->namespace, site->port_label);
    while (!(is_reached && is_missed) &&
           (proxy = ingress_next_working_proxy(&proxies)) != NULL) {
        if (nm_map_get(nodes, nm_s(proxy->node_id)) ||
            (nm_map_count(addresses) &&
             node_lacks_address(server, proxy->node_id, addresses)))
            is_reached = true;
        else
            is_missed = true;
    }
    if (!is_missed)
        return "ready";
    return is_reached ? INGRESS_PARTLY_UNREACHABLE : "unreachable";
}

static bool route_has_connected_endpoint(const struct nm_ingress_route *route)
{
    for (uint32_t i = 0; i < route->endpoints.n; i++)
        if (!NM_AT(ingress_endpoint, route->endpoints, i)->is_disconnected)
            return true;
    return false;
}

/* Returns the route of one service, with its instances of this rank. */
static struct nm_ingress_route *route_new(const struct server *server,
                                          struct nm_arena *arena,
                                          const struct ingress_site *site,
                                          const struct ingress_entry *entry,
                                          enum rank rank, bool is_stripped)
{
    struct ingress_route *whole = NM_GET(arena, struct ingress_route);
    struct nm_ingress_route *route = &whole->object;
    bool is_in_conflict = entry_is_in_conflict(entry, is_stripped);

    *whole = (struct ingress_route){ .is_vacant = entry->is_vacant };
    nm_object_init(&nm_ingress_route_schema, route, arena);
    if (entry->rule->tcp_port) {
        route->tcp_port = entry->rule->tcp_port;
        route->url = nm_arena_printf(arena, "tcp://:%lld", (long long)route->tcp_port);
    } else {
        route->host = nm_arena_str(arena, entry->host);
        route->path = nm_arena_str(arena, entry->path);
        route->url = nm_arena_printf(arena, "%s%s", site->origin, entry->path);
    }
    route->tls = jobspec_ingress_tls_name(site->tls);
    route->certificate = nm_arena_str(arena, nm_s(site->certificate));
    route->strip_path = is_stripped;
    route->namespace = nm_arena_str(arena, entry->job->namespace);
    route->job_id = nm_arena_str(arena, entry->job->id);
    route->service = nm_arena_str(arena, entry->service);
    route->endpoints.v = NM_GET_N(arena, 1, void *);
    if (site->is_denied || is_in_conflict) {
        route->status = site->is_denied ? INGRESS_DENIED : "conflict";
        return route;
    }
    if (entry->job->is_over_limit) {
        route->status = INGRESS_OVER_LIMIT;
        return route;
    }
    if (entry->rank == rank && entry->endpoints.n)
        route->endpoints = entry->endpoints;
    if (!site->has_proxy)
        route->status = "no proxy";
    else if (!site->is_supported)
        route->status = "unsupported";
    else if (!route->endpoints.n)
        route->status = "no instance";
    else if (!route_has_connected_endpoint(route))
        route->status = INGRESS_DISCONNECTED;
    else
        route->status = route_get_reach(server, site, route);
    return route;
}

static void routes_add_path(nm_list *routes, const struct server *server,
                            struct nm_arena *arena, const struct ingress_site *site,
                            nm_list path)
{
    bool is_stripped = path_is_stripped(server, path);
    enum rank best = RANK_UNUSABLE;

    for (uint32_t i = 0; i < path.n; i++) {
        const struct ingress_entry *entry = path.v[i];

        if (!entry_is_in_conflict(entry, is_stripped) && entry->rank < best)
            best = entry->rank;
    }
    for (uint32_t i = 0; i < path.n; i++)
        nm_list_push(arena, routes,
                     route_new(server, arena, site, path.v[i], best, is_stripped));
}

bool ingress_route_is_served(const struct nm_ingress_route *route)
{
    return !nm_streq(route->status, INGRESS_DENIED) &&
           !nm_streq(route->status, INGRESS_OVER_LIMIT);
}

nm_list ingress_list_routes(struct ingress_cache *cache, struct nm_arena *arena,
                            ingress_namespace_filter *wanted, void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *tmp = nm_arena_new();
    nm_list routes = { 0, NM_GET_N(arena, 1, void *) }, entries = { 0 }, host, path;
    const struct server *server = cache->server;
    _cleanup_(nm_map_freep) struct nm_map *addresses = proxies_map_addresses(server, tmp);
    nm_list jobs = ingress_cache_sort_jobs(cache, tmp, wanted, arg);
    uint32_t namespace_start = 0; /* position in `entries` */

    for (uint32_t k = 0; k < jobs.n; k++) {
        struct ingress_job *job = jobs.v[k];

        if (k && !nm_streq(job->namespace, NM_AT(ingress_job, jobs, k - 1)->namespace))
            namespace_start = entries.n;
        job->is_over_limit = entries.n - namespace_start >= LISTED_ROUTES_MAX;
        if (job->is_over_limit && !job->backend_count) {
            nm_arena_unref(nm_take(&job->arena));
            continue;
        }
        if (!job->arena)
            ingress_job_read(job, server->store);
        nm_arena_keep(arena, job->arena);
        for (uint32_t i = 0; i < job->entries.n && !(i && job->is_over_limit); i++)
            nm_list_push(tmp, &entries, job->entries.v[i]);
    }
    if (entries.n)
        qsort(entries.v, entries.n, sizeof *entries.v, entry_compare);
    while ((host = entries_take_run(&entries, KEY_NAMESPACE)).n) {
        struct ingress_site site = site_describe(server, tmp, host);

        site.proxy_addresses = addresses;
        while ((path = entries_take_run(&host, KEY_PATH)).n)
            routes_add_path(&routes, server, arena, &site, path);
    }
    return routes;
}
