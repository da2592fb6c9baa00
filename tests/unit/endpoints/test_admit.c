/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that no RPC method can propose a job or a volume without the admission step. The
 * test walks the table of log commands and their schemas, so it covers new commands.
 * tests/e2e/security/test_hostile_admission.py tests the decisions of the step. */
#include "world.h"

#include "endpoints/access/admit.h"
#include "endpoints/access/policy.h"
#include "endpoints/internal.h"
#include "jobspec/jobspec.h"

#define DEPTH_MAX 12 /* of nested objects; the schemas contain cycles */

/* A way from a request to a job or a volume. */
struct path {
    const struct nomad_field *fields[DEPTH_MAX];
    size_t depth;
};

static bool schema_needs_admission(const struct nomad_schema *schema)
{
    return schema == &nm_job_schema || schema == &nm_host_volume_schema ||
           schema == &nm_csi_volume_schema;
}

static bool command_is_exempt(enum fsm_command command)
{
#define EXEMPT(name) command == FSM_##name ||
    return
#include "endpoints/access/admit.tbl.h"
        false;
#undef EXEMPT
}

/* Adds an object to a member of `parent`, and returns the object. */
static void *member_add_object(struct nm_arena *arena, const struct nomad_field *field,
                               void *parent)
{
    void *member = (char *)parent + field->offset, *object = nm_new_(field->sub, arena);

    if (field->kind == NM_K_EMBED)
        return member;
    if (field->kind == NM_K_BLOCK)
        *(void **)member = object;
    else if (field->kind == NM_K_LIST)
        nm_list_push(arena, member, object);
    else if (field->kind == NM_K_DICT)
        nm_dict_put(arena, member, "key", object);
    else if (field->kind == NM_K_DICTLIST)
        nm_list_push(arena, nm_dict_list_at(arena, member, "key"), object);
    else
        fail_msg("admit.c does not examine members like %s", field->name);
    return object;
}

/* Checks a request that has a job or a volume at the end of the path. */
static void command_check_path(enum fsm_command command, const struct path *path)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    void *request = nm_new_(fsm_command_schema((uint8_t)command), arena);
    void *object = request;
    struct endpoint_call call = { .arena = arena };

    for (size_t i = 0; i < path->depth; i++)
        object = member_add_object(arena, path->fields[i], object);
    admit_unchanged_job(&call, NM_NEW(arena, nm_job)); /* another object does not help */
    if ((admit_check_command(&call, command, request, NM_UNREAD) == 0) !=
        command_is_exempt(command))
        fail_msg("%s is not checked", fsm_command_name((uint8_t)command));
    nm_list_push(arena, &call.admitted, object);
    assert_int_equal(admit_check_command(&call, command, request, NM_UNREAD), 0);
}

/* Checks each path that continues `path` below `schema`, and returns their number. */
static size_t command_check_paths(enum fsm_command command,
                                  const struct nomad_schema *schema, struct path path)
{
    size_t count = 0;

    if (schema_needs_admission(schema)) {
        command_check_path(command, &path);
        return 1;
    }
    if (path.depth++ == DEPTH_MAX)
        return 0;
    for (uint32_t i = 0; i < schema->n; i++) {
        path.fields[path.depth - 1] = &schema->fields[i];
        if (schema->fields[i].sub)
            count += command_check_paths(command, schema->fields[i].sub, path);
    }
    return count;
}

static void each_command_with_a_job_or_volume_is_checked(void **state)
{
    static const enum fsm_command commands[] = {
#define C(name, number, object) FSM_##name,
#include "fsm/commands.tbl.h"
#undef C
    };
    size_t checked = 0;

    (void)state;
    for (size_t i = 0; i < NM_COUNT(commands); i++) {
        const struct nomad_schema *schema = fsm_command_schema((uint8_t)commands[i]);
        size_t paths = command_check_paths(commands[i], schema, (struct path){ 0 });

        if (command_is_exempt(commands[i]) && !paths)
            fail_msg("%s needs no exemption", fsm_command_name((uint8_t)commands[i]));
        checked += paths && !command_is_exempt(commands[i]);
    }
    assert_true(checked >= 4); /* jobs, rollouts, host volumes and CSI volumes */
}

static void method_propose_without_admission(struct endpoint_call *call)
{
    const struct nm_job_register_request *request = call->req;

    if (nm_streq(request->job->id, "large"))
        endpoint_propose_large(call, FSM_job_register, request, endpoint_reply_index);
    else
        endpoint_propose(call, FSM_job_register, request, endpoint_reply_index);
}

static void method_that_forgets_the_admission_fails(void **state)
{
    static const struct endpoint_row row = { RPC_job_register,
                                             method_propose_without_admission };
    struct world *world = *state;

    rpc_handle(server_rpc(world->server), RPC_job_register, NULL, NULL);
    endpoint_register(world->server, &row, 1);
    for (int is_large = 0; is_large < 2; is_large++) {
        struct nm_job_register_request *request = REQ(world, nm_job_register_request);

        request->job =
            job_new_service(world, is_large ? "large" : "small", 1, "a", "null");
        call_fails(world, RPC_job_register, request, 500,
                   "the command job_register contains a job or a volume that was not "
                   "admitted; this is a defect of the server, please report it");
    }
    assert_int_equal(store_count(server_store(world->server), STORE_JOBS), 0);
}

/* A policy plugin that accepts the first questions, and then gives no answer. */
static bool plugin_applies(const char *operation, void *arg)
{
    (void)arg;
    return nm_streq(operation, "job.register");
}

static void plugin_decide(const struct policy_question *question, policy_verdict_cb *cb,
                          void *cb_arg, void *arg)
{
    const char *reason = "no answer";
    struct policy_verdict verdict = { 0 };
    int *answers_left = arg;

    (void)question;
    if ((*answers_left)-- <= 0) {
        verdict.refusals = (nomad_strings){ 1, &reason };
        verdict.is_incomplete = true;
    }
    cb(&verdict, cb_arg);
}

static void policy_without_an_answer_keeps_the_stability(void **state)
{
    struct world *world = *state;
    struct nm_job_stability_request *stability = REQ(world, nm_job_stability_request);
    struct nm_job_register_request *update = REQ(world, nm_job_register_request);
    const struct store *store = server_store(world->server);
    int answers_left = 1;

    job_submit(world, job_new_service(world, "web", 1, "a", "null"));
    stability->job_id = "web";
    stability->stable = true;
    world_call(world, RPC_job_stable, stability);
    endpoints_set_policy(
        world->server,
        &(struct endpoints_policy){ plugin_applies, plugin_decide, &answers_left });
    update->job = job_new_service(world, "web", 1, "b", "null");
    call_fails(world, RPC_job_register, update, 403,
               "the stable version 0 of the job cannot be checked; try again, or clear "
               "its stability: refused by policy: no answer");
    answers_left = 2;
    world_call(world, RPC_job_register, update);
    assert_int_equal(store_job(store, "default", "web")->version, 1);
    assert_true(store_job_version(store, "default", "web", 0)->stable);
}

/* The rules of a policy plugin, which change without notice. */
struct plugin_rules {
    const char *forbidden; /* a text in the job, or NULL */
    bool is_frozen, is_down, allows_override;
    bool quotes_job; /* the message of the freeze differs for each version */
};

static void rules_decide(const struct policy_question *question, policy_verdict_cb *cb,
                         void *cb_arg, void *arg)
{
    const struct plugin_rules *rules = arg;
    const char *reasons[3], *failures[2];
    struct policy_verdict verdict = { .refusals.v = reasons, .failures.v = failures };

    /* A stored policy consists of the text that it forbids. */
    for (uint32_t i = 0; i < question->stored.n; i++) {
        const char *text = NM_AT(nm_sentinel_policy, question->stored, i)->policy;
        const char *found = strstr(question->input, text);

        failures[verdict.failures.n++] =
            found && found < strstr(question->input, "\"existing_job\"") ? "failed" : "";
    }
    if (question->object && rules->is_down)
        reasons[verdict.refusals.n++] = "no answer";
    if (question->object && rules->is_frozen)
        reasons[verdict.refusals.n++] = rules->quotes_job ? question->object : "frozen";
    if (question->object && rules->forbidden &&
        strstr(question->object, rules->forbidden))
        reasons[verdict.refusals.n++] = "forbidden";
    verdict.is_incomplete = question->object && rules->is_down;
    verdict.may_override = !verdict.refusals.n || rules->allows_override;
    cb(&verdict, cb_arg);
}

static void stored_policy_forbid(struct world *world, const char *text)
{
    struct nm_sentinel_policy_upsert_request *request =
        REQ(world, nm_sentinel_policy_upsert_request);
    struct nm_sentinel_policy *policy = NM_NEW(nm_arena_of(request), nm_sentinel_policy);

    policy->name = policy->policy = text;
    policy->scope = SENTINEL_SCOPE_JOB;
    policy->enforcement_level = "hard-mandatory";
    nm_list_push(nm_arena_of(request), &request->policies, policy);
    server_propose(world->server, FSM_sentinel_upsert,
                   fsm_command_schema(FSM_sentinel_upsert), request, NULL, NULL);
    world_advance(world, NM_SECOND);
}

static void version_submit(struct world *world, const char *text, bool is_stable)
{
    struct nm_job_stability_request *stability = REQ(world, nm_job_stability_request);

    job_submit(world, job_new_service(world, "web", 1, text, "null"));
    stability->job_id = "web";
    stability->job_version =
        store_job(server_store(world->server), "default", "web")->version;
    stability->stable = is_stable;
    world_call(world, RPC_job_stable, stability);
}

static bool version_is_stable(struct world *world, uint64_t version)
{
    return store_job_version(server_store(world->server), "default", "web", version)
        ->stable;
}

static void changed_rules_of_a_plugin_end_the_stability(void **state)
{
    static struct plugin_rules rules;
    static const struct plugin_rules harmless[] = {
        { .is_frozen = true },
        { .is_frozen = true, .quotes_job = true },
        { .forbidden = "second-release", .is_down = true },
        { .forbidden = "second-release", .allows_override = true },
    };
    struct world *world = *state;

    endpoints_set_policy(world->server, &(struct endpoints_policy){
                                            plugin_applies, rules_decide, &rules });
    stored_policy_forbid(world, "unrelated");
    version_submit(world, "first-release", true);
    version_submit(world, "second-release", true);
    version_submit(world, "third-release", false);
    for (size_t i = 0; i < NM_COUNT(harmless); i++) {
        rules = harmless[i];
        world_advance(world, 2 * NM_MINUTE);
        assert_true(version_is_stable(world, 1));
    }
    rules = (struct plugin_rules){ .forbidden = "second-release", .is_frozen = true };
    world_advance(world, NM_MINUTE + NM_SECOND);
    assert_false(version_is_stable(world, 1));
    assert_true(version_is_stable(world, 0));
}

/* The first policy is older than the update, but has never seen the first release. */
static void older_stable_version_faces_all_policies(void **state)
{
    static struct plugin_rules rules;
    struct world *world = *state;

    endpoints_set_policy(world->server, &(struct endpoints_policy){
                                            plugin_applies, rules_decide, &rules });
    version_submit(world, "first-release", true);
    version_submit(world, "second-release", true);
    stored_policy_forbid(world, "first-release");
    version_submit(world, "third-release", false);
    rules.is_down = true;
    stored_policy_forbid(world, "second-release");
    assert_false(version_is_stable(world, 1));
    assert_false(version_is_stable(world, 0));
}

/* Otherwise a rollback would start an older tagged version, which no admission has
 * examined. */
static void shortest_history_keeps_the_latest_stable_version(void **state)
{
    struct world *world = *state;
    struct server_options *options = (void *)(uintptr_t)server_get_options(world->server);
    struct nm_job_stability_request *stability = REQ(world, nm_job_stability_request);
    const struct store *store = server_store(world->server);

    options->job_versions = 1;
    cluster_meta_propose(world->server, REQ(world, nm_cluster_metadata));
    job_submit(world, job_new_service(world, "web", 1, "a", "null"));
    stability->job_id = "web";
    stability->stable = true;
    world_call(world, RPC_job_stable, stability);
    job_submit(world, job_new_service(world, "web", 1, "b", "null"));
    job_submit(world, job_new_service(world, "web", 1, "c", "null"));
    assert_null(store_job_version(store, "default", "web", 1));
    assert_non_null(store_job_version(store, "default", "web", 0));
}

static void patch_does_not_restore_a_removed_list(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_job job = { .id = "web", .namespace = "default" };
    const struct nm_job *patched;
    struct nm_error error = { 0 };
    nomad_strings patches = { 0 };

    (void)state;
    nm_strings_push(arena, &job.datacenters, "east");
    nm_strings_push(arena, &patches, "{\"Datacenters\":null}");
    nm_strings_push(arena, &patches, "{\"Datacenters\":[\"east\"]}");
    patched = policy_patch_job(arena, &job, &patches, &error);
    assert_non_null(patched);
    assert_int_equal(patched->datacenters.n, 0);

    nm_strings_push(arena, &patches, "{\"Datacenters\":[\"east\",\"west\"]}");
    assert_null(policy_patch_job(arena, &job, &patches, &error));
    assert_non_null(strstr(error.what, "two patches change the list Datacenters"));
}

static void failover_counts_follow_reordered_groups(void **state)
{
    static const char json[] =
        "{\"ID\":\"web\",\"Namespace\":\"default\",\"Type\":\"service\","
        "\"Multiregion\":{\"Failover\":{},\"Regions\":[{\"Name\":\"east\"}]},"
        "\"TaskGroups\":[{\"Name\":\"a\",\"Count\":0},{\"Name\":\"b\",\"Count\":7}]}";
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_job *job = NM_NEW(arena, nm_job);
    nomad_strings patches = { 0 };
    const nm_ints *counts;

    (void)state;
    assert_int_equal(nm_json_decode(&nm_job_schema, job, json, strlen(json), NM_JSON_HTTP,
                                    arena, NM_UNREAD),
                     0);
    jobspec_keep_counts(job, arena);
    nm_strings_push(arena, &patches,
                    "{\"TaskGroups\":[{\"Name\":\"b\",\"Count\":7},"
                    "{\"Name\":\"new\",\"Count\":1},{\"Name\":\"a\",\"Count\":3}]}");
    job = policy_patch_job(arena, job, &patches, NM_UNREAD);
    assert_non_null(job);
    counts = &job->multiregion->failover->counts;
    assert_int_equal(counts->n, 3);
    assert_int_equal(counts->v[0], 7);
    assert_int_equal(counts->v[1], 1);
    assert_int_equal(counts->v[2], 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(each_command_with_a_job_or_volume_is_checked),
        WORLD_TEST(method_that_forgets_the_admission_fails),
        WORLD_TEST(policy_without_an_answer_keeps_the_stability),
        WORLD_TEST(changed_rules_of_a_plugin_end_the_stability),
        WORLD_TEST(older_stable_version_faces_all_policies),
        WORLD_TEST(shortest_history_keeps_the_latest_stable_version),
        cmocka_unit_test(patch_does_not_restore_a_removed_list),
        cmocka_unit_test(failover_counts_follow_reordered_groups),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
