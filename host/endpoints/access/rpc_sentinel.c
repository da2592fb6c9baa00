/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the RPC methods Sentinel.* for the stored policies that accept or reject
 * jobs and volumes.
 *
 * The plugin of a policy's language checks its text before the policy is stored. admit.c
 * applies the stored policies. */
#include "endpoints/access/policy.h"
#include "base/text/strings.h"

#define POLICY_MAX (1 << 20) /* bytes in the text of a policy */
#define POLICIES_MAX 100     /* each one is evaluated for each job */

/* ---- reads ------------------------------------------------------------------------- */
static void sentinel_watch_list(struct endpoint_call *call, struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_SENTINEL_POLICIES);
}

static void sentinel_add_to_list(struct endpoint_page *page, const void *row)
{
    struct nm_sentinel_policy_list_response *response = page->call->resp;
    const struct nm_sentinel_policy *policy = endpoint_keep(page->call, row);
    struct nm_sentinel_policy_list_stub *stub =
        NM_NEW(page->call->arena, nm_sentinel_policy_list_stub);

    stub->name = policy->name;
    stub->description = policy->description;
    stub->scope = policy->scope;
    stub->enforcement_level = policy->enforcement_level;
    stub->hash = policy->hash;
    stub->create_index = policy->create_index;
    stub->modify_index = policy->modify_index;
    nm_list_push(page->call->arena, &response->policies, stub);
}

static int sentinel_run_list(struct endpoint_call *call, struct nm_error *error)
{
    struct nm_sentinel_policy_list_response *response = call->resp;
    struct endpoint_page page = {
        .call = call,
        .it = store_sentinel_policies(endpoint_store(call), call->options->prefix),
        .schema = &nm_sentinel_policy_schema,
        .add = sentinel_add_to_list,
    };

    response->policies = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    endpoint_set_index_from_one(call, STORE_SENTINEL_POLICIES);
    return endpoint_page_run(&page, error);
}

static void sentinel_list(struct endpoint_call *call)
{
    struct nm_sentinel_policy_list_response *response = call->resp;

    endpoint_read(call, &response->meta, sentinel_watch_list, sentinel_run_list);
}

static void sentinel_watch_get(struct endpoint_call *call, struct store_watch *watch)
{
    const struct nm_sentinel_policy_specific_request *in = call->req;

    store_watch_key(watch, STORE_BY_SENTINEL_POLICIES, in->name, NULL);
}

static int sentinel_run_get(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_sentinel_policy_specific_request *in = call->req;
    struct nm_single_sentinel_policy_response *response = call->resp;

    (void)error;
    response->policy =
        endpoint_keep(call, store_sentinel_policy(endpoint_store(call), in->name));
    if (response->policy)
        endpoint_set_index(call, response->policy->modify_index);
    else
        endpoint_set_index_from_one(call, STORE_SENTINEL_POLICIES);
    return 0;
}

static void sentinel_get(struct endpoint_call *call)
{
    struct nm_single_sentinel_policy_response *response = call->resp;

    endpoint_read(call, &response->meta, sentinel_watch_get, sentinel_run_get);
}

/* ---- writes ------------------------------------------------------------------------ */
static int sentinel_validate(struct endpoint_call *call,
                             const struct nm_sentinel_policy *policy,
                             struct nm_error *error)
{
    static const char *const levels[] = { "advisory", "soft-mandatory",
                                          "hard-mandatory" };
    static const char *const scopes[] = { SENTINEL_SCOPE_JOB, SENTINEL_SCOPE_HOST_VOLUME,
                                          SENTINEL_SCOPE_CSI_VOLUME };
    struct store_iter it = store_sentinel_policies(endpoint_store(call), NULL);
    size_t n = 0;

    if (!jobspec_name_is_valid(nm_s(policy->name), "-_"))
        return nm_fail_http(
            error, 400, "invalid name '%s': use 1 to 128 letters, digits, '-' and '_'",
            nm_s(policy->name));
    if (!nm_is_one_of(policy->scope, scopes, NM_COUNT(scopes)))
        return nm_fail_http(error, 400,
                            "invalid scope '%s': use submit-job, submit-host-volume or "
                            "submit-csi-volume",
                            nm_s(policy->scope));
    if (!nm_is_one_of(policy->enforcement_level, levels, NM_COUNT(levels)))
        return nm_fail_http(error, 400,
                            "invalid enforcement level '%s': use advisory, "
                            "soft-mandatory or hard-mandatory",
                            nm_s(policy->enforcement_level));
    if (strlen(nm_s(policy->policy)) > POLICY_MAX)
        return nm_fail_http(error, 400, "the policy is larger than 1 MiB");
    while (store_next(&it))
        n++;
    if (n >= POLICIES_MAX && !store_sentinel_policy(endpoint_store(call), policy->name))
        return nm_fail_http(error, 400,
                            "there are already %d policies: combine some of them",
                            POLICIES_MAX);
    return 0;
}

static int sentinel_check_request(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_sentinel_policy_upsert_request *in = call->req;

    if (in->policies.n == 0)
        return nm_fail_http(error, 400, "must specify at least one policy");
    for (uint32_t i = 0; i < in->policies.n; i++)
        if (sentinel_validate(call, in->policies.v[i], error) < 0)
            return -EINVAL;
    return 0;
}

static void sentinel_propose(struct endpoint_call *call)
{
    const struct nm_sentinel_policy_upsert_request *in = call->req;
    struct nm_sentinel_policy_upsert_request *req =
        NM_COPY(call->arena, nm_sentinel_policy_upsert_request, in);

    for (uint32_t i = 0; i < req->policies.n; i++) {
        struct nm_sentinel_policy *policy = req->policies.v[i];
        nomad_strings all = { 0 };

        nm_strings_push(call->arena, &all, policy->name);
        nm_strings_push(call->arena, &all, nm_s(policy->description));
        nm_strings_push(call->arena, &all, policy->scope);
        nm_strings_push(call->arena, &all, policy->enforcement_level);
        nm_strings_push(call->arena, &all, nm_s(policy->policy));
        policy->hash = endpoint_hash_texts(call->arena, &all);
    }
    endpoint_propose(call, FSM_sentinel_upsert, req, endpoint_reply_index);
}

static void sentinel_on_texts_checked(const struct policy_verdict *verdict, void *arg)
{
    for (uint32_t i = 0; i < verdict->failures.n; i++)
        if (!nm_empty(verdict->failures.v[i])) {
            endpoint_fail_http(arg, 400, "invalid policy: %s", verdict->failures.v[i]);
            return;
        }
    sentinel_propose(arg);
}

static void sentinel_upsert(struct endpoint_call *call)
{
    const struct nm_sentinel_policy_upsert_request *in = call->req;
    struct policy_question question = { .operation = "policy.check",
                                        .namespace = endpoint_ns(call),
                                        .stored = in->policies,
                                        .input = "{}" };
    struct nm_error error = { 0 };

    if (sentinel_check_request(call, &error) < 0)
        endpoint_fail(call, &error);
    else if (endpoint_methods(call->server)->policy.decide)
        policy_ask(call, &question, policy_view_token(call, call->caller.token),
                   sentinel_on_texts_checked, call);
    else
        sentinel_propose(call);
}

static void sentinel_delete(struct endpoint_call *call)
{
    const struct nm_sentinel_policy_delete_request *in = call->req;

    if (in->names.n == 0)
        endpoint_fail_http(call, 400, "must specify at least one policy to delete");
    else
        endpoint_propose(call, FSM_sentinel_delete, in, endpoint_reply_index);
}

void rpc_sentinel_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_sentinel_list, sentinel_list },
        { RPC_sentinel_get, sentinel_get },
        { RPC_sentinel_upsert, sentinel_upsert },
        { RPC_sentinel_delete, sentinel_delete },
    };

    endpoint_register(server, rows, NM_COUNT(rows));
}
