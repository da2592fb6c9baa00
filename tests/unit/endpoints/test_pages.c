/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the pagination of all lists: each row is returned exactly once, whatever the page
 * size, the direction, the filter, and the number of rows with the same index. */
#include "world.h"

#include "model/kinds.h"

#define ROWS 9
/* index of the first three rows; the next three rows have the next index */
#define FIRST_INDEX 1000

static const struct list {
    enum rpc_method_id method;
    enum store_table table;
    const struct nomad_schema *row;
    const char *key;     /* the member of the response that identifies a row */
    const char *form;    /* the JSON of a row; its arguments are the key and the index */
    const char *request; /* more members of the request */
} lists[] = {
#define INDEX_MEMBERS "\"CreateIndex\":%d,\"ModifyIndex\":%d"
#define NAMESPACE_MEMBER "\"Namespace\":\"default\","
    { RPC_job_list, STORE_JOBS, &nm_job_schema, "ID",
      "{\"ID\":\"%s\"," NAMESPACE_MEMBER INDEX_MEMBERS "}", "{}" },
    { RPC_job_statuses, STORE_JOBS, &nm_job_schema, "ID",
      "{\"ID\":\"%s\"," NAMESPACE_MEMBER INDEX_MEMBERS "}", "{}" },
    { RPC_node_pool_list_jobs, STORE_JOBS, &nm_job_schema, "ID",
      "{\"ID\":\"%s\",\"NodePool\":\"default\"," NAMESPACE_MEMBER INDEX_MEMBERS "}",
      "{\"Name\":\"default\"}" },
    { RPC_alloc_list, STORE_ALLOCS, &nm_alloc_schema, "ID",
      "{\"ID\":\"%s\"," NAMESPACE_MEMBER INDEX_MEMBERS "}", "{}" },
    { RPC_eval_list, STORE_EVALS, &nm_eval_schema, "ID",
      "{\"ID\":\"%s\"," NAMESPACE_MEMBER INDEX_MEMBERS "}", "{}" },
    { RPC_deployment_list, STORE_DEPLOYMENTS, &nm_deployment_schema, "ID",
      "{\"ID\":\"%s\"," NAMESPACE_MEMBER INDEX_MEMBERS "}", "{}" },
    { RPC_node_list, STORE_NODES, &nm_node_schema, "ID",
      "{\"ID\":\"%s\"," INDEX_MEMBERS "}", "{}" },
    { RPC_node_pool_list_nodes, STORE_NODES, &nm_node_schema, "ID",
      "{\"ID\":\"%s\",\"NodePool\":\"default\"," INDEX_MEMBERS "}",
      "{\"Name\":\"default\"}" },
    { RPC_node_pool_list, STORE_NODE_POOLS, &nm_node_pool_schema, "Name",
      "{\"Name\":\"%s\"," INDEX_MEMBERS "}", "{}" },
    { RPC_service_get, STORE_SERVICES, &nm_service_registration_schema, "ID",
      "{\"ID\":\"%s\",\"ServiceName\":\"web\"," NAMESPACE_MEMBER INDEX_MEMBERS "}",
      "{\"ServiceName\":\"web\"}" },
    { RPC_variables_list, STORE_VARIABLES, &nm_variable_encrypted_schema, "Path",
      "{\"Path\":\"%s\"," NAMESPACE_MEMBER INDEX_MEMBERS "}", "{}" },
    { RPC_host_volume_list, STORE_HOST_VOLUMES, &nm_host_volume_schema, "ID",
      "{\"ID\":\"%s\"," NAMESPACE_MEMBER INDEX_MEMBERS "}", "{}" },
    { RPC_volume_claim_list, STORE_VOLUME_CLAIMS, &nm_task_group_host_volume_claim_schema,
      "ID", "{\"ID\":\"%s\"," NAMESPACE_MEMBER INDEX_MEMBERS "}", "{}" },
};

/* Returns the name of row i. The names contain dots, and their order differs from the
 * order of creation. */
static const char *row_name(int i)
{
    static char text[16];

    snprintf(text, sizeof text, "%x.%d", (i * 7 + 3) % 16, i);
    return text;
}

static void list_put_row(struct world *world, const struct list *list, int i)
{
    void *row = nm_make_(list->row);
    struct nm_error error = { 0 };
    char text[256];

    snprintf(text, sizeof text, list->form, row_name(i), FIRST_INDEX + i / 3,
             FIRST_INDEX + i / 3);
    if (nm_json_decode(list->row, row, text, strlen(text), NM_JSON_FULL, nm_arena_of(row),
                       &error) < 0)
        fail_msg("%s: %s", text, error.what);
    store_begin(world->server->store, (uint64_t)(FIRST_INDEX + i / 3));
    store_put(world->server->store, list->table, row);
    store_end(world->server->store);
    nm_unref(row);
}

static void *object_embedded(const struct nomad_schema *schema, void *obj,
                             const struct nomad_schema *which)
{
    for (uint32_t i = 0; i < schema->n; i++)
        if (schema->fields[i].kind == NM_K_EMBED && schema->fields[i].sub == which)
            return (char *)obj + schema->fields[i].offset;
    fail_msg("%s does not embed this schema", schema->name);
    return NULL;
}

/* Reads one page, counts its rows in seen[], and returns the next token. */
static const char *list_read_page(struct world *world, const struct list *list,
                                  const struct nm_query_options *how, int seen[])
{
    const struct rpc_method *method = rpc_method(list->method);
    void *req = world_keep(world, nm_make_(method->req));
    struct nm_query_options *options =
        object_embedded(method->req, req, &nm_query_options_schema);
    struct nm_error error = { 0 };
    struct nm_buf out = { 0 };
    char text[64];
    void *resp;

    assert_int_equal(nm_json_decode(method->req, req, list->request,
                                    strlen(list->request), NM_JSON_FULL, nm_arena_of(req),
                                    &error),
                     0);
    *options = *how;
    resp = (void *)(uintptr_t)world_call(world, list->method, req);
    nm_json_encode(method->resp, resp, NM_JSON_HTTP, &out);
    for (int i = 0; i <= ROWS; i++) {
        snprintf(text, sizeof text, "\"%s\":\"%s\"", list->key, row_name(i));
        seen[i] += strstr(nm_buf_cstr(&out), text) != NULL;
    }
    nm_buf_done(&out);
    return ((struct nm_query_meta *)object_embedded(method->resp, resp,
                                                    &nm_query_meta_schema))
        ->next_token;
}

static void list_check_pages(struct world *world, const struct list *list,
                             struct nm_query_options options)
{
    int seen[ROWS + 1] = { 0 }, pages = 0;

    options.next_token = "";
    do {
        options.next_token = list_read_page(world, list, &options, seen);
        if (++pages > 2 * ROWS)
            fail_msg("%s: the list with pages of %d rows does not end",
                     rpc_method(list->method)->name, (int)options.per_page);
        if (pages == 1)
            /* a row that is added now may be returned or not, and must not affect other
             * rows */
            list_put_row(world, list, ROWS);
    } while (!nm_empty(options.next_token));
    for (int i = 0; i < ROWS; i++) {
        int want = nm_empty(options.filter) || i / 3 != 1;

        if (seen[i] != want)
            fail_msg("%s, pages of %d%s, filter '%s': row %d was returned %d times",
                     rpc_method(list->method)->name, (int)options.per_page,
                     options.reverse ? ", reverse" : "", options.filter, i, seen[i]);
    }
}

static void each_row_is_returned_once(void **state)
{
    struct world *world = *state;
    char filter[64];

    for (size_t k = 0; k < NM_COUNT(lists); k++) {
        for (int i = 0; i < ROWS; i++)
            list_put_row(world, &lists[k], i);
        snprintf(filter, sizeof filter, "%sCreateIndex != 1001",
                 lists[k].method == RPC_variables_list ? "VariableMetadata." : "");
        for (int how = 0; how < 12; how++)
            list_check_pages(
                world, &lists[k],
                (struct nm_query_options){ .region = "global",
                                           .namespace = "default",
                                           .prefix = "",
                                           .auth_token = "",
                                           .per_page = 1 + how % 3,
                                           .reverse = how / 3 % 2,
                                           .filter = how / 6 ? filter : "" });
    }
}

/* The IDs of the neighbors in the index are in the opposite order of their names. */
static void other_services_do_not_end_a_list(void **state)
{
    static const char *const forms[] = {
        "{\"ID\":\"z%s\",\"ServiceName\":\"a\"," NAMESPACE_MEMBER INDEX_MEMBERS "}",
        "{\"ID\":\"-%s\",\"ServiceName\":\"y\"," NAMESPACE_MEMBER INDEX_MEMBERS "}",
        "{\"ID\":\"+%s\",\"ServiceName\":\"z\"," NAMESPACE_MEMBER INDEX_MEMBERS "}",
    };
    struct list other = { .table = STORE_SERVICES,
                          .row = &nm_service_registration_schema };

    for (size_t k = 0; k < NM_COUNT(forms); k++) {
        other.form = forms[k];
        for (int i = 0; i < ROWS; i++)
            list_put_row(*state, &other, i);
    }
    each_row_is_returned_once(state);
}

static void prefix_applies_in_all_namespaces(void **state)
{
    static const enum rpc_method_id asked[] = { RPC_job_list, RPC_variables_list };
    struct world *world = *state;

    for (size_t k = 0; k < NM_COUNT(lists); k++) {
        int seen[ROWS + 1] = { 0 };

        if (lists[k].method != asked[0] && lists[k].method != asked[1])
            continue;
        for (int i = 0; i < ROWS; i++)
            list_put_row(world, &lists[k], i);
        list_read_page(world, &lists[k],
                       &(struct nm_query_options){ .region = "global",
                                                   .namespace = "*",
                                                   .prefix = "a.",
                                                   .auth_token = "",
                                                   .next_token = "",
                                                   .filter = "" },
                       seen);
        for (int i = 0; i < ROWS; i++)
            assert_int_equal(seen[i], nm_has_prefix(row_name(i), "a."));
    }
}

/* A clock that ends the time slice of the server after each row, as if the list were
 * long. */
static int64_t (*real_mono)(struct nm_env *env);
static int64_t clock_offset;

static int64_t mono_fast(struct nm_env *env)
{
    return real_mono(env) + (clock_offset += 2 * NM_MILLISECOND);
}

static void long_list_is_read_in_time_slices(void **state)
{
    struct world *world = *state;

    real_mono = world->node->env.mono;
    world->node->env.mono = mono_fast;
    each_row_is_returned_once(state);
    world->node->env.mono = real_mono;
}

/* A request that waits for its next time slice ends with the server. */
static void server_stops_during_a_long_list(void **state)
{
    struct world *world = *state;
    struct nm_job_list_request *req = REQ(world, nm_job_list_request);

    for (int i = 0; i < ROWS; i++)
        list_put_row(world, &lists[0], i);
    real_mono = world->node->env.mono;
    world->node->env.mono = mono_fast;
    world_send(world, RPC_job_list, req);
    for (int i = 0; i < 3; i++)
        sim_step(world->sim, sim_time(world->sim) + NM_SECOND);
    world->node->env.mono = real_mono;
    /* the test ends here, so the server stops before it has answered */
    assert_false(world->answered);
}

static void search_is_read_in_time_slices(void **state)
{
    struct world *world = *state;
    struct nm_search_request *prefix = REQ(world, nm_search_request);
    struct nm_fuzzy_search_request *fuzzy = REQ(world, nm_fuzzy_search_request);
    const struct nm_search_response *found;
    const struct nm_fuzzy_search_response *similar;

    toy_new(world);
    job_submit(world, job_new_service(world, "shop", 3, "", "null"));
    world_advance(world, NM_SECOND);
    prefix->context = fuzzy->context = "all";
    fuzzy->text = "shop";
    found = world_call(world, RPC_search_prefix, prefix);
    similar = world_call(world, RPC_search_fuzzy, fuzzy);
    assert_string_equal(found->matches.k[0], "allocs");
    assert_int_equal(found->matches.v[0].n, 3);
    real_mono = world->node->env.mono;
    world->node->env.mono = mono_fast;
    world_send(world, RPC_search_prefix, prefix);
    for (int i = 0; i < 5; i++)
        sim_step(world->sim, sim_time(world->sim) + NM_SECOND);
    assert_false(world->answered);
    assert_true(nm_equal(&nm_search_response_schema, found, world_await(world)));
    assert_true(nm_equal(&nm_fuzzy_search_response_schema, similar,
                         world_call(world, RPC_search_fuzzy, fuzzy)));
    world->node->env.mono = real_mono;
}

static void answer_count(const struct nm_error *error, void *response, void *arg)
{
    (void)response;
    assert_null(error);
    ++*(int *)arg;
}

static void many_reads_leave_time_for_another_caller(void **state)
{
    enum { READS = 100 };
    struct world *world = *state;
    const struct toy *node = toy_new(world);
    struct nm_node_specific_request *own = REQ(world, nm_node_specific_request);
    int answered = 0;

    own->node_id = node->id;
    own->secret_id = own->opt.auth_token = node->secret;
    real_mono = world->node->env.mono;
    world->node->env.mono = mono_fast;
    for (int i = 0; i < READS; i++)
        rpc_local(world->rpc, RPC_job_list, REQ(world, nm_job_list_request), answer_count,
                  &answered);
    world_call(world, RPC_node_get_client_allocs, own);
    assert_in_range(answered, 0, READS / 2);
    while (answered < READS)
        assert_true(sim_step(world->sim, sim_time(world->sim) + NM_SECOND));
    world->node->env.mono = real_mono;
}

/* An unanswered ping starts a failover. */
static void servers_do_not_wait_for_reads(void **state)
{
    enum { READS = 100 };
    struct world *world = *state;
    int answered = 0;

    real_mono = world->node->env.mono;
    world->node->env.mono = mono_fast;
    for (int i = 0; i < READS; i++)
        rpc_local(world->rpc, RPC_job_list, REQ(world, nm_job_list_request), answer_count,
                  &answered);
    world_call(world, RPC_region_uses, REQ(world, nm_region_use_request));
    world_call(world, RPC_rollout_status, REQ(world, nm_rollout_status_request));
    assert_in_range(answered, 0, READS / 2);
    while (answered < READS)
        assert_true(sim_step(world->sim, sim_time(world->sim) + NM_SECOND));
    world->node->env.mono = real_mono;
}

int main(void)
{
    const struct CMUnitTest tests[] = { WORLD_TEST(each_row_is_returned_once),
                                        WORLD_TEST(other_services_do_not_end_a_list),
                                        WORLD_TEST(prefix_applies_in_all_namespaces),
                                        WORLD_TEST(long_list_is_read_in_time_slices),
                                        WORLD_TEST(search_is_read_in_time_slices),
                                        WORLD_TEST(
                                            many_reads_leave_time_for_another_caller),
                                        WORLD_TEST(servers_do_not_wait_for_reads),
                                        WORLD_TEST(server_stops_during_a_long_list) };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
