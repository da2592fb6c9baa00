/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the RPC methods ACL.* that read and change ACL policies
 * (docs/internals/servers.md, "Rights"; matches recorded answers of Nomad 2.0.5). */
#include "acl/acl.h"
#include "endpoints/internal.h"
#include "jobspec/jobspec.h"

#define DESCRIPTION_MAX 256

/* ---- reads ------------------------------------------------------------------------- */
static void acl_policy_watch(struct endpoint_call *call, struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_ACL_POLICIES);
}

static struct nm_acl_policy_list_stub *
acl_policy_make_stub(struct endpoint_call *call, const struct nm_acl_policy *policy)
{
    struct nm_acl_policy_list_stub *stub = NM_NEW(call->arena, nm_acl_policy_list_stub);

    endpoint_keep(call, policy);
    stub->name = policy->name;
    stub->description = policy->description;
    stub->job_acl = policy->job_acl;
    stub->hash = policy->hash;
    stub->create_index = policy->create_index;
    stub->modify_index = policy->modify_index;
    return stub;
}

/* Lists the policies of the caller; for a management token, all policies. */
static int acl_policy_run_list(struct endpoint_call *call, struct nm_error *error)
{
    struct nm_acl_policy_list_response *response = call->resp;
    nm_list mine = { 0 };

    (void)error;
    endpoint_get_policies(call->server, &call->caller, call->arena, &mine);
    response->policies = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    for (uint32_t i = 0; i < mine.n; i++)
        if (nm_has_prefix(NM_AT(nm_acl_policy, mine, i)->name, call->options->prefix))
            nm_list_push(call->arena, &response->policies,
                         acl_policy_make_stub(call, mine.v[i]));
    if (!response->policies.n && call->row->id == RPC_acl_policy_self)
        response->policies.v = NULL;
    endpoint_set_index_from_one(call, STORE_ACL_POLICIES);
    return 0;
}

static bool call_check_not_anonymous(struct endpoint_call *call)
{
    struct nm_error error = { 0 };

    if (!call->caller.anonymous)
        return true;
    endpoint_denied(&error);
    endpoint_fail(call, &error);
    return false;
}

static void acl_policy_list(struct endpoint_call *call)
{
    struct nm_acl_policy_list_response *response = call->resp;

    endpoint_read(call, &response->meta, acl_policy_watch, acl_policy_run_list);
}

static void acl_policy_list_own(struct endpoint_call *call)
{
    if (call_check_not_anonymous(call))
        acl_policy_list(call);
}

/* Returns the caller's policies by name. The caller frees the map. */
static struct nm_map *call_map_policies(struct endpoint_call *call)
{
    struct nm_map *held = nm_map_new();
    nm_list mine = { 0 };

    endpoint_get_policies(call->server, &call->caller, call->arena, &mine);
    for (uint32_t i = 0; i < mine.n; i++)
        nm_map_put(held, NM_AT(nm_acl_policy, mine, i)->name, mine.v[i]);
    return held;
}

static struct nm_acl_policy *acl_policy_view(struct endpoint_call *call,
                                             const struct nm_acl_policy *policy)
{
    struct nm_acl_policy *acl_policy = NM_SHALLOW(call->arena, nm_acl_policy, policy);
    struct acl_policy *read;

    if (acl_policy_parse(policy->rules, false, call->arena, &read, NM_UNREAD) == 0)
        acl_policy->rules_json = acl_policy_to_value(read, call->arena);
    return acl_policy;
}

static int acl_policy_run_get(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_acl_policy_specific_request *in = call->req;
    struct nm_single_acl_policy_response *response = call->resp;
    const struct nm_acl_policy *policy = store_acl_policy(endpoint_store(call), in->name);
    _cleanup_(nm_map_freep) struct nm_map *held = call_map_policies(call);

    if (!acl_is_management(call->caller.acl) && !nm_map_get(held, nm_s(in->name)))
        return endpoint_denied(error);
    response->policy = policy ? acl_policy_view(call, policy) : NULL;
    if (policy)
        endpoint_set_index(call, policy->modify_index);
    else
        endpoint_set_index_from_one(call, STORE_ACL_POLICIES);
    return 0;
}

static void acl_policy_get(struct endpoint_call *call)
{
    struct nm_single_acl_policy_response *response = call->resp;

    endpoint_read(call, &response->meta, acl_policy_watch, acl_policy_run_get);
}

static int acl_policy_run_get_set(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_acl_policy_set_request *in = call->req;
    struct nm_acl_policy_set_response *response = call->resp;
    _cleanup_(nm_map_freep) struct nm_map *held = call_map_policies(call);

    response->policies = (nm_dict){ 0 };
    for (uint32_t i = 0; i < in->names.n; i++) {
        const struct nm_acl_policy *policy =
            store_acl_policy(endpoint_store(call), in->names.v[i]);

        if (policy && !nm_map_get(held, policy->name))
            return endpoint_denied(error);
        if (policy)
            nm_dict_put(call->arena, &response->policies, policy->name,
                        endpoint_keep(call, policy));
    }
    endpoint_set_index_from_one(call, STORE_ACL_POLICIES);
    return 0;
}

static void acl_policy_get_set(struct endpoint_call *call)
{
    struct nm_acl_policy_set_response *response = call->resp;

    endpoint_read(call, &response->meta, acl_policy_watch, acl_policy_run_get_set);
}

/* ---- writes ------------------------------------------------------------------------ */
static void job_acl_validate(struct nm_arena *arena, const struct nm_job_acl *acl,
                             nomad_strings *invalid)
{
    if (!nm_empty(acl->job_id) && nm_empty(acl->namespace))
        nm_strings_push(arena, invalid, "namespace must be set to set job ID");
    if (!nm_empty(acl->group) && nm_empty(acl->job_id))
        nm_strings_push(arena, invalid, "job ID must be set to set group");
    if (!nm_empty(acl->task) && nm_empty(acl->group))
        nm_strings_push(arena, invalid, "group must be set to set task");
}

static int acl_policy_validate(struct endpoint_call *call,
                               const struct nm_acl_policy *policy, uint32_t at,
                               struct nm_error *error)
{
    struct nm_arena *arena = call->arena;
    struct nm_error inner = { 0 };
    nomad_strings invalid = { 0 };
    struct acl_policy *read;

    if (!jobspec_name_is_valid(policy->name, "-"))
        nm_strings_push(arena, &invalid,
                        nm_arena_printf(arena, "invalid name '%s'", policy->name));
    if (acl_policy_parse(policy->rules, true, arena, &read, &inner) < 0)
        nm_strings_push(arena, &invalid,
                        nm_arena_printf(arena, "failed to parse rules: %s", inner.what));
    /* An older server would skip the whole policy, including its denials. */
    else if (read->is_set[ACL_SENTINEL] && !read->level[ACL_SENTINEL] &&
             !server_cluster_speaks(call->server, SERVER_SPEAKS_SENTINEL_CAPS))
        nm_strings_push(arena, &invalid,
                        "the block with the rights for stored policies needs `policy` "
                        "until all servers are upgraded");
    if (strlen(policy->description) > DESCRIPTION_MAX)
        nm_strings_push(
            arena, &invalid,
            nm_arena_printf(arena, "description longer than %d", DESCRIPTION_MAX));
    if (policy->job_acl)
        job_acl_validate(arena, policy->job_acl, &invalid);
    return invalid.n ? nm_fail_http(error, 400, "policy %u invalid: %s", at,
                                    nm_multierror(arena, &invalid))
                     : 0;
}

static nm_bytes acl_policy_hash(struct nm_arena *arena,
                                const struct nm_acl_policy *policy)
{
    const char *v[7] = { policy->name, policy->description, policy->rules };
    nomad_strings texts = { 3, v };

    if (policy->job_acl) {
        const char *const more[] = { policy->job_acl->namespace, policy->job_acl->job_id,
                                     policy->job_acl->group, policy->job_acl->task };

        for (size_t i = 0; i < NM_COUNT(more); i++)
            v[texts.n++] = more[i];
    }
    return endpoint_hash_texts(arena, &texts);
}

static void acl_policy_upsert(struct endpoint_call *call)
{
    const struct nm_acl_policy_upsert_request *in = call->req;
    struct nm_acl_policy_upsert_request *req;
    struct nm_error error = { 0 };

    if (in->policies.n == 0) {
        endpoint_fail_http(call, 400, "must specify as least one policy");
        return;
    }
    req = NM_COPY(call->arena, nm_acl_policy_upsert_request, in);
    for (uint32_t i = 0; i < req->policies.n; i++) {
        struct nm_acl_policy *policy = req->policies.v[i];

        if (acl_policy_validate(call, policy, i, &error) < 0) {
            endpoint_fail(call, &error);
            return;
        }
        policy->rules_json = NULL; /* computed when the policy is read */
        policy->hash = acl_policy_hash(call->arena, policy);
    }
    endpoint_propose(call, FSM_acl_policies_upsert, req, endpoint_reply_index);
}

static void acl_policy_delete(struct endpoint_call *call)
{
    const struct nm_acl_policy_delete_request *in = call->req;

    if (in->names.n == 0)
        endpoint_fail_http(call, 400, "must specify as least one policy");
    else
        endpoint_propose(call, FSM_acl_policies_delete, in, endpoint_reply_index);
}

void rpc_acl_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_acl_policy_list, acl_policy_list },
        { RPC_acl_policy_self, acl_policy_list_own },
        { RPC_acl_policy_get, acl_policy_get },
        { RPC_acl_policies_get, acl_policy_get_set },
        { RPC_acl_policy_upsert, acl_policy_upsert },
        { RPC_acl_policy_delete, acl_policy_delete },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
}
