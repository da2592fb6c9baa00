/* SPDX-License-Identifier: Apache-2.0 */
/* Authorizes every call (docs/internals/servers.md, "Rights"). The row of the method
 * names the required right (acl/needs.tbl.h). Rules that depend on the objects of a
 * request are in this file, by method.
 *
 *   [Z1] Calls of a node need that node's identity: its SecretID, or the JWT that the
 *        server signed for it. This holds without access control, too. The objects that
 *        these calls name must belong to the node (column `whose` of the method's row).
 *
 *   [Z2] The caller needs the method's capability in the namespace of every object that
 *        the request names, whatever the namespace of the request is (column `names`).
 *        Unknown IDs are accepted here: the method reports that the object does not
 *        exist. Without this column, the method looks only in the request's namespace.
 *
 *   [Z3] Lists contain only rows of namespaces in which the caller has the capability
 *        (endpoint_may_see_row, for every list of pagination.c).
 *
 *   [Z4] Without access control every caller has full access (access.c), except to the
 *        methods of access control: a token created now would be valid once it is
 *        enabled. */
#include "acl/acl.h"
#include "base/text/strings.h"
#include "endpoints/internal.h"

#define JOB_READ ACL_BIT(ACL_NS_READ_JOB)

static const char *call_get_token(const struct endpoint_call *call)
{
    return nm_s(call->options         ? call->options->auth_token
                : call->write_options ? call->write_options->auth_token
                                      : NULL);
}

/* ---- checks for the methods -------------------------------------------------------- */
bool endpoint_may(const struct endpoint_call *call, const char *ns, uint64_t any)
{
    return acl_allows_namespace(call->caller.acl, ns, any);
}

bool endpoint_may_see(const struct endpoint_call *call, const char *ns)
{
    if (call->need && call->need->kind == ACL_NEED_NS)
        return acl_meets_need(call->caller.acl, call->need, ns);
    return endpoint_may(call, ns, JOB_READ);
}

bool endpoint_may_see_services(const struct endpoint_call *call, const char *ns)
{
    /* Workloads find the services of all namespaces. */
    return call->caller.claims || endpoint_may_see(call, ns);
}

/* Returns the namespace that an object of this schema is in, or NULL if it is in none. */
static const char *row_get_namespace(const struct nomad_schema *schema, const void *row)
{
    if (schema == &nm_scaling_policy_schema)
        return nm_map_value(&((const struct nm_scaling_policy *)row)->target,
                            "Namespace");
    for (uint32_t i = 0; i < schema->n; i++)
        if (nm_streq(schema->fields[i].api, "Namespace") &&
            schema->fields[i].kind == NOMAD_STRING)
            return *(const char *const *)((const char *)row + schema->fields[i].offset);
    return NULL;
}

/* Returns whether a workload can read this variable without a policy. It can read exactly
 * four paths: the path shared by all jobs, and the paths of its job, its group and its
 * task. A policy rule for exactly that path replaces this right, and can therefore deny
 * it. */
static bool workload_owns_variable(const struct endpoint_who *caller, const char *ns,
                                   const char *path, int cap)
{
    const char *const own[] = { "nomad", "jobs",
                                nm_value_get_str(caller->claims, "nomad_job_id", ""),
                                caller->alloc->task_group,
                                nm_value_get_str(caller->claims, "nomad_task", "") };
    size_t i = 0;

    if ((cap != ACL_VAR_READ && cap != ACL_VAR_LIST) ||
        !nm_streq(ns, nm_value_get_str(caller->claims, "nomad_namespace", "")))
        return false;
    for (; i < NM_COUNT(own) && *own[i]; i++) {
        size_t n = strlen(own[i]);

        if (strncmp(path, own[i], n) || (path[n] && path[n] != '/'))
            return false;
        if (!path[n])
            return i > 0;
        path += n + 1;
    }
    return false;
}

bool endpoint_caller_may_var(const struct endpoint_who *caller, const char *ns,
                             const char *path, int cap)
{
    if (caller->acl == acl_nothing) /* an unreadable policy can deny own variables */
        return false;
    return acl_allows_variable(caller->acl, ns, path, (enum acl_var)cap) ||
           (caller->claims && !acl_has_variable_rule(caller->acl, ns, path) &&
            workload_owns_variable(caller, ns, path, cap));
}

bool endpoint_may_var(const struct endpoint_call *call, const char *ns, const char *path,
                      int cap)
{
    return endpoint_caller_may_var(&call->caller, ns, path, cap);
}

bool endpoint_may_see_row(const struct endpoint_call *call,
                          const struct nomad_schema *schema, const void *row)
{
    const char *ns;

    if (schema == &nm_node_pool_schema)
        return acl_allows_pool(call->caller.acl, ((const struct nm_node_pool *)row)->name,
                               ACL_POOL_READ);
    if (schema == &nm_namespace_schema)
        return acl_has_namespace(call->caller.acl,
                                 ((const struct nm_namespace *)row)->name);
    if (schema == &nm_quota_spec_schema)
        return endpoint_may_quota(call, ((const struct nm_quota_spec *)row)->name);
    if (schema == &nm_variable_row_schema || schema == &nm_variable_encrypted_schema) {
        const struct nm_variable_encrypted *variable = row;

        return endpoint_may_var(call, variable->namespace, variable->path, ACL_VAR_LIST);
    }
    if (schema == &nm_service_registration_schema)
        return endpoint_may_see_services(
            call, ((const struct nm_service_registration *)row)->namespace);
    ns = row_get_namespace(schema, row);
    return !ns || endpoint_may_see(call, ns);
}

bool endpoint_may_see_topic(const struct endpoint_who *caller, const char *topic,
                            const char *ns)
{
    static const struct {
        const char *topic, *need;
    } needs[] = {
        { "Job", "READ_JOB" },        { "Allocation", "READ_JOB" },
        { "Evaluation", "READ_JOB" }, { "Deployment", "READ_JOB" },
        { "Service", "READ_JOB" },    { "HostVolume", "HOST_VOLUME_READ" },
        { "CSIPlugin", "READ_JOB" },  { "CSIVolume", "CSI_EVENTS" },
        { "Node", "NODE_READ" },      { "Operator", "OPERATOR_READ" },
        { "JobHealth", "READ_JOB" },
    };

    for (size_t i = 0; i < NM_COUNT(needs); i++)
        if (!strcmp(needs[i].topic, topic))
            return acl_meets_need(caller->acl, acl_need_find(needs[i].need), ns);
    return !strcmp(topic, "Variable") ? acl_has_variables(caller->acl, ns)
                                      : acl_is_management(caller->acl);
}

/* ---- namespaces of what a request names [Z2] --------------------------------------- */

/* Returns the namespace of the object with this ID, or NULL if there is none. */
static const char *object_get_namespace(const struct store *store,
                                        enum rpc_named_kind kind, const char *id)
{
    const struct nm_task_group_host_volume_claim *claim;
    const struct nm_recommendation *recommendation;
    const struct nm_scaling_policy *policy;
    const struct nm_deployment *deployment;
    const struct nm_alloc *alloc;
    const struct nm_eval *eval;

    switch (kind) {
    case RPC_NAMED_ALLOC:
        alloc = store_alloc(store, id);
        return alloc ? alloc->namespace : NULL;
    case RPC_NAMED_EVAL:
        eval = store_eval(store, id);
        return eval ? eval->namespace : NULL;
    case RPC_NAMED_DEPLOYMENT:
        deployment = store_deployment(store, id);
        return deployment ? deployment->namespace : NULL;
    case RPC_NAMED_SCALING_POLICY:
        policy = store_scaling_policy(store, id);
        return policy ? nm_map_value(&policy->target, "Namespace") : NULL;
    case RPC_NAMED_VOLUME_CLAIM:
        claim = store_volume_claim(store, id);
        return claim ? claim->namespace : NULL;
    case RPC_NAMED_RECOMMENDATION:
        recommendation = store_recommendation(store, id);
        return recommendation ? recommendation->namespace : NULL;
    default:
        assert(false);
        return NULL;
    }
}

struct object_reference {
    const struct endpoint_call *call;
    enum rpc_named_kind kind;
    bool found; /* the request names at least one object */
    /* for RPC_NAMED_SAME_NS: the first namespace that differs from the request's */
    const char *other;
};

static bool named_object_is_allowed(const char *text, void *arg)
{
    struct object_reference *reference = arg;
    const char *ns = text;

    reference->found = true;
    if (reference->kind != RPC_NAMED_NS)
        ns = object_get_namespace(endpoint_store(reference->call), reference->kind, text);
    else if (nm_empty(text))
        ns = endpoint_ns(reference->call);
    else if (nm_streq(text, "*"))
        return false;
    /* Only a caller with access to the request's namespace is told that an object does
     * not exist. */
    return acl_meets_need(reference->call->caller.acl, reference->call->need,
                          ns ? ns : endpoint_ns(reference->call));
}

static bool call_may_use_named(const struct endpoint_call *call,
                               const struct rpc_named *named)
{
    struct object_reference reference = { .call = call, .kind = named->kind };
    bool here = acl_meets_need(call->caller.acl, call->need, endpoint_ns(call));

    switch (named->kind) {
    case RPC_NAMED_REQUEST_NS:
        return here;
    case RPC_NAMED_SAME_NS: /* call_check_same_namespace() compares the namespaces */
        /* an object cannot be in the namespace "*" */
        return here && !nm_streq(endpoint_ns(call), "*");
    case RPC_NAMED_SOURCE_NS:
    case RPC_NAMED_ROWS:
    case RPC_NAMED_UNREAD:
        return true;
    case RPC_NAMED_ROWS_OF_ALL:
        return here || nm_streq(endpoint_ns(call), "*");
    default:
        return rpc_request_each_text(call->rpc->method->req, call->req, named->path,
                                     named_object_is_allowed, &reference) &&
               (reference.found || here);
    }
}

/* Returns whether the caller has the method's capability in the namespaces of all objects
 * that the request names. */
static bool call_may_use_namespaces(const struct endpoint_call *call)
{
    const struct rpc_named *named = call->rpc->method->names;

    if (!named->kind)
        return acl_meets_need(call->caller.acl, call->need, endpoint_ns(call));
    for (; named->kind; named++)
        if (!call_may_use_named(call, named))
            return false;
    return true;
}

static bool is_request_namespace(const char *text, void *arg)
{
    struct object_reference *reference = arg;

    if (nm_streq(endpoint_ns(reference->call), nm_empty(text) ? "default" : text))
        return true;
    reference->other = text;
    return false;
}

/* Fails if the request contains an object whose namespace differs from the request's
 * namespace (RPC_NAMED_SAME_NS). This check applies to every caller, even with a
 * management token. */
static int call_check_same_namespace(const struct endpoint_call *call,
                                     struct nm_error *error)
{
    const struct rpc_method *method = call->rpc->method;
    struct object_reference reference = { .call = call };

    for (const struct rpc_named *named = method->names; named->kind; named++)
        if (named->kind == RPC_NAMED_SAME_NS &&
            !rpc_request_each_text(method->req, call->req, named->path,
                                   is_request_namespace, &reference))
            return nm_fail(error, NM_EVALIDATION,
                           "mismatched request namespace in request: \"%s\", \"%s\"",
                           endpoint_ns(call), reference.other);
    return 0;
}

/* ---- rules that depend on objects -------------------------------------------------- */

/* Returns false if the caller uses -policy-override without the right to do so. */
static bool call_may_override(const struct endpoint_call *call, bool override)
{
    return !override ||
           endpoint_may(call, endpoint_ns(call), ACL_BIT(ACL_NS_SENTINEL_OVERRIDE));
}

static bool call_may_use_pools(const struct endpoint_call *call, const nm_list *pools,
                               const nomad_strings *names, enum acl_pool cap)
{
    for (uint32_t i = 0; pools && i < pools->n; i++)
        if (!acl_allows_pool(call->caller.acl, NM_AT(nm_node_pool, *pools, i)->name, cap))
            return false;
    for (uint32_t i = 0; names && i < names->n; i++)
        if (!acl_allows_pool(call->caller.acl, names->v[i], cap))
            return false;
    return true;
}

static bool call_may_apply_variable(const struct endpoint_call *call,
                                    const struct nm_variables_apply_request *request)
{
    const char *ns = request->var ? request->var->namespace : "";
    int cap = nm_has_prefix(request->op, "delete") ? ACL_VAR_DESTROY : ACL_VAR_WRITE;

    return endpoint_may_var(call, nm_empty(ns) ? endpoint_ns(call) : ns,
                            request->var ? request->var->path : "", cap);
}

/* Checks the methods whose required right is RULE. */
static bool call_meets_rule(const struct endpoint_call *call)
{
    const struct acl *acl = call->caller.acl;
    const void *req = call->req;

    switch (call->rpc->method->id) {
    case RPC_namespace_get:
        return acl_has_namespace(
            acl, ((const struct nm_namespace_specific_request *)req)->name);
    case RPC_quota_list:
    case RPC_quota_usages:
        return endpoint_may_quotas(call);
    case RPC_quota_get:
    case RPC_quota_usage:
        return endpoint_may_quota(call,
                                  ((const struct nm_quota_specific_request *)req)->name);
    case RPC_node_pool_get:
        return acl_allows_pool(acl,
                               ((const struct nm_node_pool_specific_request *)req)->name,
                               ACL_POOL_READ);
    case RPC_node_pool_upsert:
        return call_may_use_pools(
            call, &((const struct nm_node_pool_upsert_request *)req)->node_pools, NULL,
            ACL_POOL_WRITE);
    case RPC_node_pool_delete:
        return call_may_use_pools(
            call, NULL, &((const struct nm_node_pool_delete_request *)req)->names,
            ACL_POOL_DELETE);
    case RPC_node_pool_list_nodes:
        return acl_allows_area(acl, ACL_NODE, ACL_READ) &&
               acl_allows_pool(acl,
                               ((const struct nm_node_pool_nodes_request *)req)->name,
                               ACL_POOL_READ);
    case RPC_service_list:
        return nm_streq(endpoint_ns(call), "*") || call->caller.claims ||
               acl_allows_namespace(acl, endpoint_ns(call), JOB_READ);
    case RPC_service_get:
        return call->caller.claims ||
               acl_allows_namespace(acl, endpoint_ns(call), JOB_READ);
    case RPC_variables_read:
        return endpoint_may_var(call, endpoint_ns(call),
                                ((const struct nm_variables_read_request *)req)->path,
                                ACL_VAR_READ);
    case RPC_variables_apply:
        return call_may_apply_variable(call, req);
    case RPC_variables_renew_lock:
        return endpoint_may_var(
            call, endpoint_ns(call),
            ((const struct nm_variables_renew_lock_request *)req)->path, ACL_VAR_WRITE);
    default:
        return true; /* the method filters its answer, or checks the rights itself */
    }
}

/* Returns true if the caller can see CSI plugins, which is required to change their
 * volumes. */
static bool call_may_use_csi_plugins(const struct endpoint_call *call)
{
    switch ((int)call->rpc->method->id) {
    case RPC_csi_volume_register:
    case RPC_csi_volume_create:
    case RPC_csi_volume_delete:
    case RPC_csi_volume_claim:
    case RPC_csi_volume_unpublish:
    case RPC_csi_snapshot_create:
    case RPC_csi_snapshot_delete:
        return acl_meets_need(call->caller.acl, acl_need_find("PLUGIN_READ"), NULL);
    default:
        return true;
    }
}

static bool call_is_allowed(const struct endpoint_call *call)
{
    enum rpc_method_id id = call->rpc->method->id;

    if (call->need->kind == ACL_NEED_RULE)
        return call_meets_rule(call);
    if (id == RPC_node_pool_list_jobs) /* endpoint_may_see_row() checks the namespace of
                                          each job */
        return acl_allows_pool(
            call->caller.acl, ((const struct nm_node_pool_jobs_request *)call->req)->name,
            ACL_POOL_READ);
    if (call->need->kind == ACL_NEED_NS && !call_may_use_namespaces(call))
        return false;
    if (call->need->kind != ACL_NEED_NS &&
        !acl_meets_need(call->caller.acl, call->need, NULL))
        return false;
    if (id == RPC_job_register || id == RPC_rollout_prepare) {
        const struct nm_job_register_request *request = call->req;

        return call_may_override(call, request->policy_override);
    }
    if (id == RPC_job_deregister) {
        const struct nm_job_deregister_request *request = call->req;

        return !request->purge ||
               acl_meets_need(call->caller.acl, acl_need_find("PURGE_JOB"),
                              endpoint_ns(call));
    }
    if (id == RPC_job_plan) {
        const struct nm_job_plan_request *plan_request = call->req;

        return call_may_override(call, plan_request->policy_override);
    }
    return call_may_use_csi_plugins(call);
}

/* ---- [Z1] -------------------------------------------------------------------------- */
struct authorize_owner {
    const struct endpoint_call *call;
    const struct nm_node *node;
};

static bool node_owns_alloc(const struct authorize_owner *owner, const char *id,
                            bool former)
{
    const struct nm_alloc *alloc = store_alloc(endpoint_store(owner->call), id);
    struct store_iter it;

    if (!alloc || nm_streq(alloc->node_id, owner->node->id))
        return true; /* unknown IDs belong to no node; the method reports them */
    it = store_allocs_by_node(endpoint_store(owner->call), owner->node->id);
    while (former && (alloc = store_next(&it)) != NULL)
        if (nm_streq(alloc->previous_allocation, id) ||
            nm_strings_has(&alloc->earlier_disks, id) ||
            nm_strings_has(&alloc->awaited_allocations, id))
            return true;
    return false;
}

/* Returns true, and the allocation's ID, if the ID has the form that clients use. */
static bool service_id_get_alloc(const char *id, char alloc_id[NM_UUID_LEN + 1])
{
    static const char prefix[] = "_nomad-task-";

    if (!nm_has_prefix(id, prefix))
        return false;
    snprintf(alloc_id, NM_UUID_LEN + 1, "%.*s", NM_UUID_LEN, id + strlen(prefix));
    return nm_is_uuid(alloc_id);
}

static bool node_owns_named(const char *id, void *arg)
{
    char alloc_id[NM_UUID_LEN + 1];
    const struct authorize_owner *owner = arg;
    const struct nm_service_registration *registration;

    switch (owner->call->rpc->method->whose.thing) {
    case RPC_OWN_NODE:
        return nm_streq(id, owner->node->id);
    case RPC_OWN_ALLOC:
        return node_owns_alloc(owner, id, false);
    case RPC_OWN_OR_FORMER:
        return node_owns_alloc(owner, id, true);
    case RPC_OWN_SERVICE:
        registration =
            store_service(endpoint_store(owner->call), endpoint_ns(owner->call), id);
        if (registration)
            return nm_streq(registration->node_id, owner->node->id);
        /* The registration can be in the log already. */
        return !service_id_get_alloc(id, alloc_id) ||
               node_owns_alloc(owner, alloc_id, false);
    default:
        return false;
    }
}

/* Returns false if the ID has the form that clients use, but names another allocation.
 * A node could otherwise take an ID before its owner registers it. */
static bool service_id_fits_alloc(const struct nm_service_registration *service)
{
    char alloc_id[NM_UUID_LEN + 1];

    return !service_id_get_alloc(service->id, alloc_id) ||
           nm_streq(alloc_id, service->alloc_id);
}

/* Returns whether each service belongs to an allocation that the node runs, with the job
 * and namespace of that allocation, and replaces no registration of another node.
 * Otherwise a node could register itself for the services of other jobs. */
static bool node_owns_services(const struct endpoint_call *call,
                               const struct nm_node *node)
{
    const struct nm_service_registration_upsert_request *in = call->req;

    for (uint32_t i = 0; i < in->services.n; i++) {
        const struct nm_service_registration *registration = in->services.v[i];
        const struct nm_alloc *alloc =
            store_alloc(endpoint_store(call), registration->alloc_id);
        const struct nm_service_registration *replaced = store_service(
            endpoint_store(call), registration->namespace, registration->id);

        if ((replaced && !nm_streq(replaced->node_id, node->id)) ||
            !service_id_fits_alloc(registration))
            return false;
        if (!alloc || !nm_streq(alloc->node_id, node->id) ||
            !nm_streq(alloc->job_id, registration->job_id) ||
            !nm_streq(alloc->namespace, registration->namespace))
            return false;
    }
    return true;
}

/* Returns whether an allocation that the node runs requests the CSI volume. */
static bool node_uses_csi_volume(const struct endpoint_call *call,
                                 const struct nm_node *node)
{
    const struct nm_csi_volume_get_request *in = call->req;
    struct store_iter allocs = store_allocs_by_node(endpoint_store(call), node->id);
    const struct nm_alloc *alloc;

    while ((alloc = store_next(&allocs)) != NULL)
        if (!fsm_alloc_is_client_terminal(alloc) &&
            endpoint_alloc_get_csi_requests(call, alloc, in->id).n)
            return true;
    return false;
}

static int node_authorize_request(const struct endpoint_call *call,
                                  const struct nm_node *node, struct nm_error *error)
{
    const struct rpc_method *method = call->rpc->method;
    struct authorize_owner owner = { call, node };

    if (method->whose.thing != RPC_ANYBODYS &&
        !rpc_request_each_text(method->req, call->req, method->whose.path,
                               node_owns_named, &owner))
        return endpoint_denied(error);
    if (method->id == RPC_service_upsert && !node_owns_services(call, node))
        return endpoint_denied(error);
    if (method->id == RPC_csi_volume_get && !node_uses_csi_volume(call, node))
        return endpoint_denied(error);
    return 0;
}

static int node_authorize_call(struct endpoint_call *call, struct nm_error *error)
{
    call->caller = endpoint_resolve_node(call->server, call_get_token(call), call->arena);
    call->caller.acl = acl_management;
    if (call->caller.node)
        return node_authorize_request(call, call->caller.node, error);
    /* At its first registration, a node has no identity yet; after a long absence, its
     * identity has expired. rpc_node.c checks both cases. */
    return call->rpc->method->id == RPC_node_register ? 0 : endpoint_denied(error);
}

/* ---- every call -------------------------------------------------------------------- */
int endpoint_reauthorize(struct endpoint_call *call, struct nm_error *error)
{
    struct endpoint_who before = call->caller;

    if (endpoint_caller_is_current(call->server, &before) ||
        endpoint_authorize(call, error) == 0)
        return 0;
    call->caller = before; /* The call can still have to record its finished steps. */
    return error->code;
}

int endpoint_authorize(struct endpoint_call *call, struct nm_error *error)
{
    const struct rpc_method *method = call->rpc->method;

    call->need = acl_need_find(method->capability);
    assert(call->need);
    if (method->audience == RPC_NODE)
        return node_authorize_call(call, error);
    if (!server_get_options(call->server)->acl_enabled &&
        nm_has_prefix(method->name, "ACL.") && !method->open)
        return nm_fail_http(error, 400, "ACL support disabled");
    if (endpoint_resolve_token(call->server, call_get_token(call), call->arena,
                               &call->caller, error) < 0) {
        if (call->need->kind != ACL_NEED_ANYONE)
            return endpoint_denied(error);
        /* methods for anyone accept callers with an invalid token */
        return endpoint_resolve_token(call->server, "", call->arena, &call->caller,
                                      error);
    }
    return endpoint_authorize_objects(call, error);
}

int endpoint_authorize_objects(const struct endpoint_call *call, struct nm_error *error)
{
    const struct rpc_method *method = call->rpc->method;

    if (call->caller.node && method->whose.thing)
        return node_authorize_request(call, call->caller.node, error);
    if (acl_is_management(call->caller.acl) || call_is_allowed(call))
        return call_check_same_namespace(call, error);
    if (method->id == RPC_alloc_get_alloc) /* do not reveal that the allocation exists */
        return nm_fail_http(
            error, 500, "Unknown allocation \"%s\"",
            ((const struct nm_alloc_specific_request *)call->req)->alloc_id);
    return endpoint_denied(error);
}

nm_list endpoint_alloc_get_csi_requests(const struct endpoint_call *call,
                                        const struct nm_alloc *alloc,
                                        const char *volume_id)
{
    const struct nm_task_group *group = sched_group(alloc->job, alloc->task_group);
    nm_list requests = { 0 };

    if (!group || !nm_streq(alloc->namespace, endpoint_ns(call)) ||
        fsm_alloc_outlives_namespace(endpoint_store(call), alloc))
        return requests;
    for (uint32_t i = 0; i < group->volumes.n; i++) {
        const char *id =
            sched_csi_volume_id(call->arena, alloc->name, group->volumes.v[i]);

        if (id && nm_streq(id, volume_id))
            nm_list_push(call->arena, &requests, group->volumes.v[i]);
    }
    return requests;
}
