/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the comparison of objects between regions, and the effects of copied objects. */
#include "callers.h"

static void token_copy(struct world *world, const char *accessor, const char *secret)
{
    struct nm_acl_token_upsert_request *request = REQ(world, nm_acl_token_upsert_request);
    struct nm_acl_token *token = NM_NEW(nm_arena_of(request), nm_acl_token);

    token->accessor_id = nm_arena_str(nm_arena_of(request), accessor);
    token->secret_id = secret;
    token->type = "management";
    token->global = true;
    nm_list_push(nm_arena_of(request), &request->tokens, token);
    server_propose(world->server, FSM_acl_tokens_upsert,
                   &nm_acl_token_upsert_request_schema, request, NULL, NULL);
}

static const struct nm_region_difference_response *tokens_compare(struct world *world,
                                                                  const char *cursor)
{
    struct nm_region_difference_request *request =
        REQ(world, nm_region_difference_request);

    world_advance(world, NM_SECOND);
    request->kind = "tokens";
    request->compare = true;
    request->opt.next_token = cursor;
    request->opt.auth_token = MANAGEMENT_TOKEN;
    return world_call(world, RPC_region_differences, request);
}

static void checksum_follows_the_contents(void **state)
{
    uint64_t of_contents, of_hashes;

    token_copy(*state, "root", MANAGEMENT_TOKEN);
    token_copy(*state, "a", "old");
    of_contents = tokens_compare(*state, "0")->sum;
    of_hashes = tokens_compare(*state, "")->sum;
    token_copy(*state, "a", "new");
    assert_int_not_equal(tokens_compare(*state, "0")->sum, of_contents);
    assert_int_equal(tokens_compare(*state, "")->sum, of_hashes); /* older regions */
    token_copy(*state, "a", "old");
    assert_int_equal(tokens_compare(*state, "0")->sum, of_contents);
}

static void comparison_ends_although_rows_stay_different(void **state)
{
    const struct nm_region_difference_response *first, *second;
    char accessor[16];

    for (int i = 0; i < 300; i++) {
        snprintf(accessor, sizeof accessor, "%d", i);
        token_copy(*state, accessor, MANAGEMENT_TOKEN);
    }
    first = tokens_compare(*state, "0");
    second = tokens_compare(*state, first->meta.next_token);
    assert_true(first->more && !second->more);
    assert_int_equal(first->tokens.n + second->tokens.n, 300);
    assert_string_equal(second->meta.next_token, "0");
}

/* A region sees a deletion and an import in the authoritative region as one change. */
static void one_time_token_reveals_no_later_secret(void **state)
{
    struct world *world = *state;
    struct nm_one_time_token_upsert_request *create =
        REQ(world, nm_one_time_token_upsert_request);
    struct nm_one_time_token_exchange_request *exchange =
        REQ(world, nm_one_time_token_exchange_request);
    const struct nm_one_time_token_upsert_response *created;

    token_copy(world, "a", MANAGEMENT_TOKEN);
    world_advance(world, NM_SECOND);
    create->opt.auth_token = MANAGEMENT_TOKEN;
    created = world_call(world, RPC_acl_onetime_upsert, create);
    exchange->one_time_secret_id = created->one_time_token->one_time_secret_id;
    token_copy(world, "a", "new");
    call_fails(world, RPC_acl_onetime_upsert, create, 403, "Permission denied");
    call_fails(world, RPC_acl_onetime_exchange, exchange, 403, "Permission denied");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        ACL_TEST(checksum_follows_the_contents),
        ACL_TEST(comparison_ends_although_rows_stay_different),
        ACL_TEST(one_time_token_reveals_no_later_secret),
    };

    nm_log_set_level(NM_LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
