/* SPDX-License-Identifier: Apache-2.0 */
/* Tests how a node authorizes requests, with a false client and false servers. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#define api_guard_node tested_guard_node
#define client_alloc_namespace false_alloc_namespace
#define client_awaits_alloc false_awaits_alloc
#define rpc_call false_call
#include "api/access_node.c"

static const char *alloc_namespace; /* NULL: the node lacks the allocation */
static const struct nm_acl_allows_request *question;
static void *pending;
static int status; /* 0: no decision */

const char *false_alloc_namespace(const struct client *client, const char *alloc_id)
{
    (void)client;
    return *alloc_id ? alloc_namespace : NULL;
}

bool false_awaits_alloc(const struct client *client, const char *alloc_id)
{
    (void)client;
    (void)alloc_id;
    return false;
}

struct rpc_pending *false_call(struct rpc_caller *caller, enum rpc_method_id id,
                               const void *req, rpc_local_cb *cb, void *arg)
{
    (void)caller;
    (void)cb;
    assert_int_equal(id, RPC_acl_allows);
    question = req;
    pending = arg;
    return NULL;
}

static void guard_on_decision(const struct nm_error *error, void *arg)
{
    (void)arg;
    status = error ? nm_error_http(error) : 200;
}

static void guard_start(struct nm_arena *arena)
{
    struct nm_fs_list_request *request = NM_NEW(arena, nm_fs_list_request);
    struct nm_agent_config *config = NM_NEW(arena, nm_agent_config);
    struct api *api = NM_GET(arena, struct api);

    config->acl = nm_arena_get(arena, sizeof *config->acl);
    config->acl->enabled = true;
    api->config = config;
    api->client = (void *)api; /* never read */
    request->alloc_id = "a";
    request->opt.namespace = "default";
    status = 0;
    api_guard_node(rpc_method(RPC_fs_list), request, guard_on_decision, NULL, api);
}

static void arrived_allocation_is_checked_again(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    (void)state;
    alloc_namespace = NULL;
    guard_start(arena);
    alloc_namespace = "other";
    node_access_on_answer(NULL, NULL, pending);
    assert_int_equal(status, 0);
    assert_string_equal(question->opt.namespace, "other");
    node_access_on_answer(NULL, NULL, pending);
    assert_int_equal(status, 200);
}

static void unreadable_policy_leaves_no_rights(void **state)
{
    static const char *const rules[] = {
        "namespace \"*\" { policy = \"write\" }",
        "namespace \"other\" { capabilities = [\"deny\", \"of-a-later-version\"] }",
    };
    _cleanup_unref_ struct nm_acl_policy_set_response *response =
        NM_MAKE(nm_acl_policy_set_response);
    struct nm_arena *arena = nm_arena_of(response);

    (void)state;
    alloc_namespace = "other";
    for (size_t i = 0; i < NM_COUNT(rules); i++) {
        struct nm_acl_policy *policy = NM_NEW(arena, nm_acl_policy);

        policy->rules = rules[i];
        nm_dict_put(arena, &response->policies, rules[i], policy);
        guard_start(arena);
        node_access_on_rules(NULL, response, pending);
        assert_int_equal(status, i ? 403 : 200);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(arrived_allocation_is_checked_again),
        cmocka_unit_test(unreadable_policy_leaves_no_rights),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
