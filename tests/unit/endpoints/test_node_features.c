/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the servers' part of features that nodes carry out: recovery of system jobs,
 * retained disks, prefetching, and rollouts of templates with their revert. */
#include "other_server.h"
#include "world.h"

#define ROLLOUT                                                                          \
    "\"Templates\":[{\"DestPath\":\"local/a\",\"EmbeddedTmpl\":\"a\","                   \
    "\"ChangeMode\":\"rollout\"}],"
#define READS(path) "{{ nomadVar `" path "` }}"
#define TEMPLATE(mode, text)                                                             \
    "{\"DestPath\":\"local/" mode "\",\"EmbeddedTmpl\":\"" text "\","                    \
    "\"ChangeMode\":\"" mode "\"}"
#define TEMPLATES(list) "\"Templates\":[" list "],"
#define ARTIFACT(members) "\"Artifacts\":[{\"GetterSource\":\"a\"," members "}],"
#define WATCHED(members) ARTIFACT("\"Refresh\":\"change\"," members)
#define RETAIN "\"EphemeralDisk\":{\"Sticky\":true,\"Retain\":600000000000},"

/* Returns the job "j". `group` and `task` are further members, each with a comma. */
static struct nm_job *job_with(struct world *world, const char *type, const char *group,
                               const char *task)
{
    _cleanup_free_ char *text = nm_asprintf(
        "{\"ID\":\"j\",\"Type\":\"%s\",\"Datacenters\":[\"dc1\"],\"TaskGroups\":[{%s"
        "\"Name\":\"g\",\"Tasks\":[{%s\"Name\":\"t\",\"Driver\":\"mock\"}]}]}",
        type, group, task);

    return job_from_json(world, text);
}

static size_t allocs_count(struct world *world)
{
    struct store_iter it = store_allocs_by_job(world->server->store, "default", "j");
    size_t n = 0;

    while (store_next(&it))
        n++;
    return n;
}

static const struct nm_alloc *alloc_find_running(struct world *world, const char *name)
{
    struct store_iter it = store_allocs_by_job(world->server->store, "default", "j");
    const struct nm_alloc *alloc;

    while ((alloc = store_next(&it)) != NULL)
        if (!fsm_alloc_is_terminal(alloc) && nm_streq(alloc->name, name))
            break;
    assert_non_null(alloc);
    return world_keep(world, nm_ref(alloc));
}

static void job_stop_and_advance(struct world *world)
{
    struct nm_job_deregister_request *req = REQ(world, nm_job_deregister_request);

    req->job_id = "j";
    CALL(world, nm_job_deregister_response, RPC_job_deregister, req);
    world_advance(world, 2 * NM_SECOND);
}

/* The evaluation for one node does not shorten the delay of another. */
static void system_job_is_retried_with_growing_delay(void **state)
{
    struct world *world = *state;

    toy_new(world);
    toy_new(world)->up = false; /* its allocation fails 10 s later */
    world->behavior = TOY_FAILS;
    job_submit(world, job_with(world, "system", "\"Update\":{\"MaxParallel\":0},", ""));
    world_advance(world, 10 * NM_SECOND);
    world->toy[1].up = true;
    world_advance(world, 15 * NM_SECOND);
    assert_int_equal(allocs_count(world), 2);
    world_advance(world, 10 * NM_SECOND);
    assert_int_equal(allocs_count(world), 3);
    world_advance(world, 50 * NM_SECOND);
    assert_int_equal(allocs_count(world), 4);
    world->behavior = TOY_HEALTHY;
    world_advance(world, 20 * NM_SECOND);
    assert_int_equal(job_count_running(world, "j", 0), 2);
}

static void retained_disk_has_a_successor_until_it_expires(void **state)
{
    struct world *world = *state;
    const struct nm_job *job = job_with(world, "service", "\"Count\":3," RETAIN, "");
    const struct nm_alloc *old, *now;

    toy_new(world);
    toy_new(world);
    job_submit(world, job);
    world_advance(world, 5 * NM_SECOND);
    old = alloc_find_running(world, "j.g[2]");
    job_stop_and_advance(world);
    world_advance(world, 9 * NM_MINUTE);
    job_submit(world, job);
    world_advance(world, 5 * NM_SECOND);
    now = alloc_find_running(world, "j.g[2]");
    assert_string_equal(now->previous_allocation, old->id);
    assert_string_equal(now->node_id, old->node_id);
    job_stop_and_advance(world);
    world_advance(world, 11 * NM_MINUTE);
    job_submit(world, job);
    world_advance(world, 5 * NM_SECOND);
    assert_true(nm_empty(alloc_find_running(world, "j.g[2]")->previous_allocation));
}

static struct nm_template_rollout_request *rollout_request(struct world *world,
                                                           const char *name)
{
    struct nm_template_rollout_request *req = REQ(world, nm_template_rollout_request);

    req->alloc_id = alloc_find_running(world, name)->id;
    req->job_id = "j";
    req->opt.auth_token = world->toy[0].secret;
    return req;
}

/* Returns the version of the job after the report. */
static uint64_t rollout_report(struct world *world, const char *name)
{
    CALL(world, nm_generic_response, RPC_alloc_roll_out_templates,
         rollout_request(world, name));
    return store_job(world->server->store, "default", "j")->version;
}

static void reports_of_one_change_create_one_version(void **state)
{
    struct world *world = *state;
    const struct nm_job *job = job_with(world, "service", "\"Count\":3,", ROLLOUT);
    struct nm_template_rollout_request *foreign;

    toy_new(world);
    job_submit(world, job);
    world_advance(world, 5 * NM_SECOND);
    world->behavior = TOY_SILENT;
    assert_int_equal(rollout_report(world, "j.g[0]"), 1);
    assert_int_equal(rollout_report(world, "j.g[1]"), 1);
    world_advance(world, 5 * NM_SECOND);
    assert_int_equal(rollout_report(world, "j.g[2]"), 1);
    assert_int_equal(job_count_running(world, "j", 0), 2);
    world->behavior = TOY_UNHEALTHY;
    world_advance(world, 2 * NM_SECOND);
    assert_int_equal(job_count_running(world, "j", 0), 2);
    world->behavior = TOY_HEALTHY;
    assert_int_equal(rollout_report(world, "j.g[2]"), 2); /* the value was corrected */
    world_advance(world, 20 * NM_SECOND);
    job_submit(world, job);
    world_advance(world, 5 * NM_SECOND);
    assert_int_equal(job_count_running(world, "j", 2), 3);
    foreign = rollout_request(world, "j.g[0]");
    foreign->opt.auth_token = toy_new(world)->secret;
    call_fails(world, RPC_alloc_roll_out_templates, foreign, 403, "Permission denied");
}

static const struct nm_variables_apply_response *
variable_apply(struct world *world, const char *op, const char *path, const char *value,
               uint64_t index)
{
    struct nm_variables_apply_request *req = REQ(world, nm_variables_apply_request);

    world_advance(world, NM_SECOND);
    req->op = op;
    req->var = NM_NEW(nm_arena_of(req), nm_variable_decrypted);
    req->var->path = path;
    req->var->modify_index = index;
    nm_map_set(nm_arena_of(req), &req->var->items, "k", value);
    return CALL(world, nm_variables_apply_response, RPC_variables_apply, req);
}

static void variable_put(struct world *world, const char *op, const char *value)
{
    variable_apply(world, op, "nomad/jobs/j", value, 0);
}

static void variable_set(struct world *world, const char *path, const char *value)
{
    variable_apply(world, "set", path, value, 0);
}

/* Returns a read by a task of this allocation, or by a user if `name` is NULL. */
static struct nm_variables_read_request *
variable_request(struct world *world, const char *path, const char *name)
{
    struct nm_variables_read_request *req = REQ(world, nm_variables_read_request);
    struct nm_allocs_get_request *get = REQ(world, nm_allocs_get_request);
    const struct nm_alloc *alloc;

    req->path = path;
    if (name) {
        nm_strings_push(nm_arena_of(get), &get->alloc_ids,
                        alloc_find_running(world, name)->id);
        get->opt.auth_token =
            store_node(world->server->store, alloc_find_running(world, name)->node_id)
                ->secret_id;
        alloc =
            CALL(world, nm_allocs_get_response, RPC_alloc_get_allocs, get)->allocs.v[0];
        req->opt.auth_token = nm_map_value(&alloc->signed_identities, "t");
    }
    return req;
}

static const struct nm_variable_decrypted *
variable_read(struct world *world, const char *path, const char *name)
{
    const void *req = variable_request(world, path, name);

    return CALL(world, nm_variables_read_response, RPC_variables_read, req)->data;
}

static const char *variable_get(struct world *world, const char *name)
{
    return nm_map_value(&variable_read(world, "nomad/jobs/j", name)->items, "k");
}

static const char *task_reads(struct world *world, const char *path)
{
    return nm_map_value(&variable_read(world, path, "j.g[0]")->items, "k");
}

static void toy_new_with(struct world *world, const char *attribute, const char *value)
{
    const struct toy *toy = toy_new(world);
    struct nm_node *node =
        NM_COPY(NULL, nm_node, store_node(world->server->store, toy->id));
    struct nm_node_register_request *req = REQ(world, nm_node_register_request);

    nm_map_set(nm_arena_of(node), &node->attributes, attribute, value);
    req->node = world_keep(world, node);
    req->opt.auth_token = toy->secret;
    CALL(world, nm_node_update_response, RPC_node_register, req);
}

/* Runs the job with auto_revert until it is stable. */
static void reverting_job_run(struct world *world, const char *task)
{
    toy_new_with(world, "plugins.secrets.nomad.version", "1.0.0");
    job_submit(world, job_with(world, "service",
                               "\"Count\":2,\"Update\":{\"AutoRevert\":true},", task));
    world_advance(world, 5 * NM_SECOND);
}

/* Starts the first rollout of the job, fails it, and waits for the revert. */
static void rollout_fail(struct world *world)
{
    struct nm_deployment_fail_request *fail = REQ(world, nm_deployment_fail_request);

    world->behavior = TOY_SILENT;
    assert_int_equal(rollout_report(world, "j.g[0]"), 1);
    world_advance(world, 2 * NM_SECOND);
    fail->deployment_id =
        nm_arena_str(nm_arena_of(fail), job_latest_deployment(world, "j")->id);
    CALL(world, nm_deployment_update_response, RPC_deployment_fail, fail);
    world->behavior = TOY_HEALTHY;
    world_advance(world, 10 * NM_SECOND);
    assert_int_equal(job_count_running(world, "j", 2), 2);
}

static void revert_restores_the_values_for_the_job_only(void **state)
{
    struct world *world = *state;
    struct nm_template_rollout_request *restored;

    variable_put(world, "set", "good");
    reverting_job_run(world, TEMPLATES(TEMPLATE("rollout", READS("nomad/jobs/j"))));
    variable_put(world, "set", "bad");
    assert_string_equal(variable_get(world, "j.g[0]"), "bad");
    rollout_fail(world);
    assert_string_equal(variable_get(world, "j.g[0]"), "good");
    assert_string_equal(variable_get(world, NULL), "bad");

    restored = rollout_request(world, "j.g[1]");
    restored->restored = true;
    CALL(world, nm_generic_response, RPC_alloc_roll_out_templates, restored);
    assert_int_equal(store_job(world->server->store, "default", "j")->version, 2);
    variable_put(world, "set", "bad"); /* another attempt */
    assert_string_equal(variable_get(world, "j.g[0]"), "bad");
    variable_put(world, "delete", "");
    assert_int_equal(store_count(world->server->store, STORE_KEPT_VARIABLES), 0);
}

/* The server is set back to the state before the revert, and acts as a follower. */
static void outdated_server_gives_no_value_to_a_new_task(void **state)
{
    struct world *world = *state;
    struct nm_snapshot_restore_request *restore = REQ(world, nm_snapshot_restore_request);
    struct nm_variables_read_request *known, *unknown;

    variable_set(world, "a", "good");
    reverting_job_run(world, TEMPLATES(TEMPLATE("rollout", READS("a"))));
    variable_set(world, "a", "bad");
    known = variable_request(world, "a", "j.g[0]");
    restore->archive = CALL(world, nm_snapshot_save_response, RPC_operator_snapshot_save,
                            REQ(world, nm_snapshot_save_request))
                           ->archive;
    rollout_fail(world);
    unknown = variable_request(world, "a", "j.g[0]");
    world_call(world, RPC_operator_snapshot_restore, restore);
    world_advance(world, 5 * NM_SECOND);
    world->server->ready = false;
    known->opt.allow_stale = unknown->opt.allow_stale = true;
    assert_non_null(
        CALL(world, nm_variables_read_response, RPC_variables_read, known)->data);
    call_fails(world, RPC_variables_read, unknown, 500, "No cluster leader");
    world->server->ready = true;
}

/* Reports the change of variable "a" at `index`, and returns the version of the job. */
static uint64_t rollout_report_index(struct world *world, uint64_t index)
{
    struct nm_template_rollout_request *req = rollout_request(world, "j.g[1]");

    req->data_index = index;
    CALL(world, nm_generic_response, RPC_alloc_roll_out_templates, req);
    return store_job(world->server->store, "default", "j")->version;
}

static void late_report_repeats_no_rollout(void **state)
{
    struct world *world = *state;
    uint64_t index;

    variable_set(world, "a", "good");
    reverting_job_run(world, TEMPLATES(TEMPLATE("rollout", READS("a"))));
    variable_set(world, "a", "bad");
    index = variable_read(world, "a", NULL)->modify_index;
    rollout_fail(world);
    assert_int_equal(rollout_report_index(world, index), 2);
    index =
        store_kept_variable(world->server->store, "default", "a", "j")->rejected_index;
    assert_int_equal(rollout_report_index(world, index), 2);

    variable_set(world, "a", "better");
    index = variable_read(world, "a", NULL)->modify_index;
    job_submit(world,
               job_with(world, "service", "\"Count\":3,", /* replaces no allocation */
                        TEMPLATES(TEMPLATE("rollout", READS("a")))));
    assert_int_equal(rollout_report_index(world, index), 4);
}

static void service_is_deleted_when_its_alloc_ends(void **state)
{
    struct world *world = *state;
    struct nm_service_registration_upsert_request *req =
        REQ(world, nm_service_registration_upsert_request);
    struct nm_service_registration *registration =
        NM_NEW(nm_arena_of(req), nm_service_registration);

    req->opt.auth_token = toy_new(world)->secret;
    job_submit(world, job_with(world, "service", "", ""));
    world_advance(world, 5 * NM_SECOND);
    registration->id = registration->service_name = "web";
    registration->namespace = "default";
    registration->datacenter = "dc1";
    registration->job_id = "j";
    registration->node_id = world->toy[0].id;
    registration->alloc_id = alloc_find_running(world, "j.g[0]")->id;
    nm_list_push(nm_arena_of(req), &req->services, registration);
    world_call(world, RPC_service_upsert, req);
    job_submit(world, job_with(world, "service", "\"Count\":2,",
                               "")); /* causes another report */
    world_advance(world, 5 * NM_SECOND);
    assert_int_equal(store_count(world->server->store, STORE_SERVICES), 1);
    job_stop_and_advance(world);
    assert_int_equal(store_count(world->server->store, STORE_SERVICES), 0);
}

static void lock_does_not_undo_a_revert(void **state)
{
    struct world *world = *state;
    struct nm_variables_apply_request *req = REQ(world, nm_variables_apply_request);

    variable_set(world, "a", "good");
    reverting_job_run(world, TEMPLATES(TEMPLATE("rollout", READS("a"))));
    variable_set(world, "a", "bad");
    rollout_fail(world);
    req->op = "lock-acquire";
    req->var = NM_NEW(nm_arena_of(req), nm_variable_decrypted);
    req->var->path = "a";
    assert_string_equal(
        CALL(world, nm_variables_apply_response, RPC_variables_apply, req)->result, "ok");
    assert_string_equal(task_reads(world, "a"), "good");
}

static void job_keeps_a_bounded_number_of_bytes(void **state)
{
    _cleanup_(nm_buf_done) struct nm_buf reads = { 0 }, value = { 0 };
    _cleanup_free_ char *task = NULL;
    struct world *world = *state;

    while (value.n < 60000)
        nm_buf_putc(&value, 'x');
    for (char path[] = "a"; path[0] <= 'z'; path[0]++) {
        variable_set(world, path, nm_buf_cstr(&value));
        nm_buf_printf(&reads, READS("%s"), path);
    }
    task = nm_asprintf(TEMPLATES(TEMPLATE("rollout", "%s")), nm_buf_cstr(&reads));
    reverting_job_run(world, task);
    assert_int_equal(store_count(world->server->store, STORE_KEPT_VARIABLES),
                     (1 << 20) / 60000);
}

static void check_and_set_of_a_previous_value_fails(void **state)
{
    struct world *world = *state;
    uint64_t index;

    variable_set(world, "a", "good");
    reverting_job_run(world, TEMPLATES(TEMPLATE("rollout", READS("a"))));
    variable_set(world, "a", "bad");
    rollout_fail(world);
    index = variable_read(world, "a", "j.g[0]")->modify_index;
    assert_string_equal(variable_apply(world, "cas", "a", "x", index)->result,
                        "conflict");
}

static void revert_spares_the_variables_of_other_blocks(void **state)
{
    static const char *const paths[] = { "nomad/jobs/j", "nomad/jobs/j/g",
                                         "nomad/jobs/j/g/t" };
    struct world *world = *state;

    for (size_t i = 0; i < NM_COUNT(paths); i++)
        variable_set(world, paths[i], "old");
    reverting_job_run(world,
                      "\"Secrets\":[{\"Name\":\"s\",\"Provider\":\"nomad\","
                      "\"Path\":\"nomad/jobs/j/g/t\"}]," TEMPLATES(
                          TEMPLATE("rollout", "{{ nomadVar $computed }}") "," TEMPLATE(
                              "restart", READS("nomad/jobs/j/g"))));
    for (size_t i = 0; i < NM_COUNT(paths); i++)
        variable_set(world, paths[i], "new");
    rollout_fail(world);
    for (size_t i = 0; i < NM_COUNT(paths); i++)
        assert_string_equal(task_reads(world, paths[i]), i ? "new" : "old");
}

static void revert_spares_changes_that_caused_no_rollout(void **state)
{
    struct world *world = *state;

    variable_set(world, "a", "old");
    variable_set(world, "b", "old");
    variable_set(world, "nomad/jobs/j", "old");
    reverting_job_run(world, TEMPLATES(TEMPLATE("rollout", READS("a") READS("b"))));
    variable_set(world, "a", "rotated");
    variable_set(world, "b", "rotated");
    world_advance(world, 2 * NM_MINUTE);
    variable_set(world, "nomad/jobs/j", "new");
    variable_set(world, "a", "bad");
    variable_set(world, "a", "worse");
    rollout_fail(world);
    assert_string_equal(task_reads(world, "a"), "rotated");
    assert_string_equal(task_reads(world, "b"), "rotated");
    assert_string_equal(task_reads(world, "nomad/jobs/j"), "new");
}

static void command_on_applied(void *arg, const struct nm_error *error, uint64_t index,
                               const struct fsm_result *res)
{
    (void)index;
    (void)res;
    assert_null(error);
    ((struct world *)arg)->answered = true;
}

/* Writes a log entry whose method this world rejects, because it has no access control.
 */
static void command_apply(struct world *world, enum fsm_command cmd, const void *req)
{
    world->answered = false;
    server_propose(world->server, cmd, fsm_command_schema((uint8_t)cmd), req,
                   command_on_applied, world);
    world_await(world);
}

/* Applies a change of the policy "p", which is attached to `job`. */
static void policy_put(struct world *world, const char *job, const char *rules)
{
    struct nm_acl_policy_upsert_request *req = REQ(world, nm_acl_policy_upsert_request);
    struct nm_acl_policy *policy = NM_NEW(nm_arena_of(req), nm_acl_policy);

    policy->name = "p";
    policy->rules = rules;
    policy->job_acl = NM_NEW(nm_arena_of(req), nm_job_acl);
    policy->job_acl->namespace = "default";
    policy->job_acl->job_id = job;
    nm_list_push(nm_arena_of(req), &req->policies, policy);
    command_apply(world, FSM_acl_policies_upsert, req);
}

static void new_rights_do_not_reveal_overwritten_values(void **state)
{
    struct world *world = *state;
    struct nm_acl_policy_delete_request *del = REQ(world, nm_acl_policy_delete_request);

    variable_set(world, "sec/y", "old");
    variable_put(world, "set", "good");
    reverting_job_run(
        world, TEMPLATES(TEMPLATE("rollout", READS("sec/y") READS("nomad/jobs/j"))));
    variable_set(world, "sec/y", "rotated");
    variable_put(world, "set", "bad");
    rollout_fail(world);
    policy_put(world, "other", "# sec/*");
    assert_string_equal(task_reads(world, "sec/y"), "old");
    policy_put(world, "j", "# sec/*");
    assert_null(variable_read(world, "sec/y", "j.g[0]"));
    assert_string_equal(task_reads(world, "nomad/jobs/j"), "good");
    policy_put(world, "j", "# nomad/jobs/j");
    nm_strings_push(nm_arena_of(del), &del->names, "p");
    command_apply(world, FSM_acl_policies_delete, del);
    assert_null(variable_read(world, "nomad/jobs/j", "j.g[0]"));
    variable_put(world, "set", "corrected");
    assert_string_equal(task_reads(world, "nomad/jobs/j"), "corrected");
}

static void erased_values_wait_for_all_servers(void **state)
{
    struct world *world = *state;

    variable_set(world, "sec/y", "old");
    reverting_job_run(world, TEMPLATES(TEMPLATE("rollout", READS("sec/y"))));
    variable_set(world, "sec/y", "bad");
    rollout_fail(world);
    assert_string_equal(task_reads(world, "sec/y"), "old");
    member_announce(world->server, "11");
    policy_put(world, "j", "# sec/*");
    assert_null(store_kept_variable(world->server->store, "default", "sec/y", "j"));
}

static void new_rights_before_a_revert_keep_the_current_value(void **state)
{
    struct world *world = *state;

    variable_set(world, "sec/y", "old");
    reverting_job_run(world, TEMPLATES(TEMPLATE("rollout", READS("sec/y"))));
    variable_set(world, "sec/y", "rotated");
    policy_put(world, "", "# sec/*");
    variable_set(world, "sec/y", "bad");
    policy_put(world, "", "# sec/*"); /* not a change */
    rollout_fail(world);
    assert_string_equal(task_reads(world, "sec/y"), "rotated");
}

static const char *group_state(struct world *world, uint32_t at)
{
    return NM_AT(nm_group_order,
                 store_job_order(world->server->store, "default", "j")->groups, at)
        ->state;
}

static void sysbatch_pipeline_continues_with_the_failed_step(void **state)
{
    struct world *world = *state;
    const struct nm_job *job = job_from_json(
        world,
        "{\"ID\":\"j\",\"Type\":\"sysbatch\",\"Datacenters\":[\"dc1\"],\"TaskGroups\":"
        "[{\"Name\":\"a\",\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"mock\"}]},"
        "{\"Name\":\"b\",\"DependsOn\":[{\"Group\":\"a\"}],"
        "\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"mock\"}]}]}");

    toy_new(world);
    world->behavior = TOY_FAILS;
    for (size_t run = 1; run <= 2; run++) {
        job_submit(world, job);
        world_advance(world, 5 * NM_SECOND);
        assert_int_equal(allocs_count(world), run);
        assert_string_equal(group_state(world, 1), "failed");
    }
    world->behavior = TOY_HEALTHY;
    job_submit(world, job);
    world_advance(world, 5 * NM_SECOND);
    alloc_find_running(world, "j.a[0]");
    assert_string_equal(group_state(world, 1), "waiting");
}

/* As in Nomad, a sysbatch job without a start order does not repeat failed work. */
static void dependency_on_failed_sysbatch_work_stays_failed(void **state)
{
    struct world *world = *state;
    const struct nm_job *first = job_from_json(
        world,
        "{\"ID\":\"a\",\"Type\":\"sysbatch\",\"Datacenters\":[\"dc1\"],\"TaskGroups\":"
        "[{\"Name\":\"a\",\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"mock\"}]}]}");

    toy_new(world);
    world->behavior = TOY_FAILS;
    for (int run = 0; run < 2; run++) {
        job_submit(world, first);
        world_advance(world, 5 * NM_SECOND);
    }
    job_submit(world, job_with(world, "batch", "\"DependsOn\":[{\"Job\":\"a\"}],", ""));
    world_advance(world, 5 * NM_SECOND);
    assert_string_equal(group_state(world, 0), "failed");
}

static void update_with_downloads_keeps_its_node(void **state)
{
    struct world *world = *state;
    const char *node;

    for (int i = 0; i < 2; i++) {
        toy_new_with(world, "nomad.revision", NM_VERSION);
        if (i == 0)
            job_submit(world,
                       job_with(world, "service", "", "\"Config\":{\"image\":\"1\"},"));
        world_advance(world, 5 * NM_SECOND);
    }
    node = world->toy[0].id;
    job_submit(world, job_with(world, "service", "", "\"Config\":{\"image\":\"2\"},"));
    world_advance(world, 5 * NM_SECOND);
    assert_string_equal(alloc_find_running(world, "j.g[0]")->node_id, node);
    assert_int_equal(alloc_find_running(world, "j.g[0]")->metrics->score_meta_data.n, 1);
    job_submit(world, job_with(world, "service", "\"Update\":{\"Prefetch\":false},",
                               "\"Config\":{\"image\":\"3\"},"));
    world_advance(world, 5 * NM_SECOND);
    assert_int_equal(alloc_find_running(world, "j.g[0]")->metrics->score_meta_data.n, 2);
}

static void job_without_rollout_gets_no_version(void **state)
{
    struct world *world = *state;

    toy_new(world);
    job_submit(world, job_with(world, "service", "", ""));
    world_advance(world, 5 * NM_SECOND);
    assert_int_equal(rollout_report(world, "j.g[0]"), 0);
}

static void invalid_settings_are_rejected(void **state)
{
    static const struct {
        const char *type, *group, *task, *error;
    } rows[] = {
        { "batch", RETAIN, "", "retain needs a service or system job" },
        { "service", "\"EphemeralDisk\":{\"Retain\":1},", "", "retain needs sticky" },
        { "service", "\"EphemeralDisk\":{\"Retain\":-1},", "", "must not be negative" },
        { "batch", "", ROLLOUT, "\"rollout\" needs a service or system job" },
        { "service", "\"Update\":{\"MaxParallel\":0},", ROLLOUT, "max_parallel of" },
        { "service", "", "\"Artifacts\":[{\"GetterSource\":\"a\",\"Refresh\":\"5m\"}],",
          "invalid refresh \"5m\"" },
        { "service", "", ARTIFACT("\"ChangeMode\":\"noop\""), "have no effect" },
        { "service", "", WATCHED("\"RefreshInterval\":1"), "at least 1s" },
        { "service", "", WATCHED("\"ChangeMode\":\"signal\""), "need each other" },
        { "batch", "", WATCHED("\"ChangeMode\":\"rollout\""), "Artifact 1: change_mode" },
        { "service", "",
          "\"Secrets\":[{\"Name\":\"s\",\"Provider\":\"nomad\",\"Path\":\"p\","
          "\"ChangeMode\":\"restart\"}],",
          "use noop or rollout" },
    };
    struct world *world = *state;

    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        struct nm_job_validate_request *req = REQ(world, nm_job_validate_request);

        req->job = job_with(world, rows[i].type, rows[i].group, rows[i].task);
        assert_non_null(strstr(
            nm_s(CALL(world, nm_job_validate_response, RPC_job_validate, req)->error),
            rows[i].error));
    }
}

static void unchanged_scaling_block_changes_nothing(void **state)
{
    struct world *world = *state;
    struct nm_job_plan_request *req = REQ(world, nm_job_plan_request);

    req->diff = true;
    req->job = job_with(
        world, "service", "\"Scaling\":{\"Min\":1,\"Max\":3},",
        "\"ScalingPolicies\":[{\"Type\":\"vertical_cpu\",\"Min\":50,\"Max\":500}],");
    job_submit(world, req->job);
    job_submit(world, req->job);
    assert_int_equal(store_job(world->server->store, "default", "j")->version, 0);
    assert_string_equal(CALL(world, nm_job_plan_response, RPC_job_plan, req)->diff->type,
                        "None");
}

static void call_is_refused(struct world *world, enum rpc_method_id id, const void *req,
                            int http, const char *part)
{
    world_send(world, id, req);
    assert_null(world_await(world));
    assert_non_null(strstr(world->e.what, part));
    assert_int_equal(nm_error_http(&world->e), http);
}

static void deployment_set_paused(struct world *world, bool pause)
{
    struct nm_deployment_pause_request *req = REQ(world, nm_deployment_pause_request);

    req->deployment_id =
        nm_arena_str(nm_arena_of(req), job_latest_deployment(world, "j")->id);
    req->pause = pause;
    CALL(world, nm_deployment_update_response, RPC_deployment_pause, req);
}

static void deployment_reject(struct world *world)
{
    struct nm_deployment_fail_request *req = REQ(world, nm_deployment_fail_request);

    req->deployment_id =
        nm_arena_str(nm_arena_of(req), job_latest_deployment(world, "j")->id);
    CALL(world, nm_deployment_update_response, RPC_deployment_fail, req);
    world_advance(world, 10 * NM_SECOND);
}

static void garbage_collect(struct world *world)
{
    CALL(world, nm_generic_response, RPC_system_gc, REQ(world, nm_generic_request));
    world_advance(world, 2 * NM_SECOND);
}

/* Runs the job with this name of a release in its environment. */
static void release_run(struct world *world, const char *type, const char *group,
                        const char *name)
{
    _cleanup_free_ char *task = nm_asprintf("%s\"Env\":{\"V\":\"%s\"},", ROLLOUT, name);

    job_submit(world, job_with(world, type, group, task));
    world_advance(world, 10 * NM_SECOND);
}

static void change_of_data_or_count_keeps_a_release_held(void **state)
{
    const char *group = "\"Count\":3,\"Update\":{\"Canary\":1},";
    struct world *world = *state;
    struct nm_job_scale_request *scale = REQ(world, nm_job_scale_request);

    scale->job_id = "j";
    scale->count = 4;
    NM_SET(nm_job_scale_request, scale, count);
    nm_map_set(nm_arena_of(scale), &scale->target, "Group", "g");
    toy_new(world);
    release_run(world, "service", group, "old");
    release_run(world, "service", group, "new");
    deployment_set_paused(world, true);
    call_is_refused(world, RPC_alloc_roll_out_templates, rollout_request(world, "j.g[2]"),
                    409, "is paused");
    deployment_reject(world);
    garbage_collect(world);
    call_is_refused(world, RPC_alloc_roll_out_templates, rollout_request(world, "j.g[2]"),
                    409, "has failed");
    call_is_refused(world, RPC_job_scale, scale, 409, "has failed");
    assert_int_equal(job_count_running(world, "j", 0), 3);
    release_run(world, "service", group, "old");
    assert_int_equal(rollout_report(world, "j.g[2]"), 3);
}

static void changes_of_data_keep_the_previous_release(void **state)
{
    struct world *world = *state;
    struct nm_job_revert_request *revert = REQ(world, nm_job_revert_request);

    toy_new(world);
    release_run(world, "service", "", "old");
    release_run(world, "service", "", "new");
    for (uint64_t version = 2; version < 10; version++) {
        assert_int_equal(rollout_report(world, "j.g[0]"), version);
        world_advance(world, 10 * NM_SECOND);
    }
    assert_int_equal(store_count(world->server->store, STORE_JOB_VERSIONS), 6);
    revert->job_id = "j";
    revert->job_version = 8;
    call_is_refused(world, RPC_job_revert, revert, 400, "differs only in the data");
    world->behavior = TOY_SILENT;
    assert_int_equal(rollout_report(world, "j.g[0]"), 10);
    world_advance(world, NM_SECOND);
    deployment_reject(world); /* A revert must not spread the rejected data. */
    revert->job_version = 9;
    call_is_refused(world, RPC_job_revert, revert, 400, "differs only in the data");
    revert->job_version = 0;
    CALL(world, nm_job_register_response, RPC_job_revert, revert);
}

static void revert_to_another_count_spreads_no_rejected_data(void **state)
{
    struct world *world = *state;
    struct nm_job_revert_request *revert = REQ(world, nm_job_revert_request);

    toy_new(world);
    release_run(world, "service", "\"Count\":3,", "same");
    release_run(world, "service", "\"Count\":2,", "same");
    world->behavior = TOY_SILENT;
    assert_int_equal(rollout_report(world, "j.g[0]"), 2);
    world_advance(world, NM_SECOND);
    revert->job_id = "j";
    call_is_refused(world, RPC_job_revert, revert, 400, "apart from counts");
    deployment_reject(world);
    call_is_refused(world, RPC_job_revert, revert, 400, "apart from counts");
}

static void pause_stops_the_deadline_and_the_promotion(void **state)
{
    const char *group = "\"Count\":3,\"Update\":{\"Canary\":1,\"AutoPromote\":true},";
    struct world *world = *state;

    toy_new(world);
    release_run(world, "service", group, "old");
    world->behavior = TOY_SILENT;
    release_run(world, "service", group, "new");
    deployment_set_paused(world, true);
    world_advance(world, 11 * NM_MINUTE);
    deployment_set_paused(world, false);
    world_advance(world, NM_MINUTE);
    deployment_set_paused(world, true);
    world->behavior = TOY_HEALTHY;
    world_advance(world, 10 * NM_SECOND);
    assert_int_equal(job_count_running(world, "j", 0), 3);
    deployment_set_paused(world, false);
    world_advance(world, 20 * NM_SECOND);
    assert_int_equal(job_count_running(world, "j", 1), 3);
}

static void rollback_of_a_system_job_needs_no_promotion(void **state)
{
    const char *group =
        "\"Update\":{\"MaxParallel\":1,\"Canary\":30,\"AutoRevert\":true},";
    struct world *world = *state;

    toy_new(world);
    toy_new(world);
    release_run(world, "system", group, "old");
    release_run(world, "system", group, "new");
    deployment_reject(world);
    assert_int_equal(job_count_running(world, "j", 2), 2);
    assert_string_equal(job_latest_deployment(world, "j")->status, "successful");
}

/* Runs a release of a job whose second group starts at `start_at`. */
static void scheduled_release_run(struct world *world, const char *name,
                                  const char *start_at)
{
    struct nm_job *job = job_new_service(world, "j", 1, name, "{\"AutoRevert\":true}");
    struct nm_arena *arena = nm_arena_of(job);
    struct nm_task_group *night =
        NM_COPY(arena, nm_task_group, NM_AT(nm_task_group, job->task_groups, 0));

    night->name = "night";
    night->schedule = NM_NEW(arena, nm_schedule);
    night->schedule->start_at = start_at;
    nm_list_push(arena, &job->task_groups, night);
    job_submit(world, job);
    world_advance(world, 10 * NM_SECOND);
}

static void version_is_stable_when_its_scheduled_group_was_healthy(void **state)
{
    struct world *world = *state;
    char start_at[48];

    toy_new(world);
    nm_time_rfc3339(nm_time_from_ns(server_now(world->server) + NM_MINUTE), start_at);
    scheduled_release_run(world, "old", start_at);
    scheduled_release_run(world, "new", start_at);
    assert_string_equal(job_latest_deployment(world, "j")->status, "successful");
    assert_false(store_job(world->server->store, "default", "j")->stable);
    world_advance(world, NM_MINUTE);
    assert_int_equal(job_count_running(world, "j", 1), 2);
    assert_true(store_job(world->server->store, "default", "j")->stable);
}

static void schedule_without_retain_gets_a_warning(void **state)
{
    struct world *world = *state;
    const struct nm_job *job =
        job_with(world, "service",
                 "\"EphemeralDisk\":{\"Sticky\":true},"
                 "\"Schedule\":{\"Cron\":{\"Start\":\"0 8 * * * *\",\"End\":\"0 18\"}},",
                 "");

    assert_non_null(strstr(job_submit(world, job)->warnings, "disk is empty"));
}

static void mesh_uses_a_canary_only_if_it_is_alone(void **state)
{
    struct world *world = *state;
    struct nm_service_registration_upsert_request *req =
        REQ(world, nm_service_registration_upsert_request);
    struct nm_service_registration *service = REQ(world, nm_service_registration);
    struct nm_mesh_view_request *view = REQ(world, nm_mesh_view_request);
    struct nm_mesh_upstream *upstream = REQ(world, nm_mesh_upstream);

    req->opt.auth_token = view->opt.auth_token = toy_new(world)->secret;
    release_run(world, "service", "", "old");
    service->service_name = upstream->name = "web";
    service->namespace = upstream->namespace = "default";
    service->datacenter = "dc1";
    service->job_id = "j";
    service->node_id = world->toy[0].id;
    service->alloc_id = view->alloc_id = alloc_find_running(world, "j.g[0]")->id;
    service->proxy = REQ(world, nm_mesh_endpoint);
    nm_list_push(nm_arena_of(req), &req->services, service);
    nm_list_push(nm_arena_of(view), &view->upstreams, upstream);
    for (int port = 1; port <= 2; port++) {
        service->id = port == 1 ? "canary" : "promoted";
        service->proxy->canary = port == 1;
        service->proxy->port = port;
        world_call(world, RPC_service_upsert, req);
        upstream =
            CALL(world, nm_mesh_view_response, RPC_mesh_view, view)->upstreams.v[0];
        assert_int_equal(upstream->endpoints.n, 1);
        assert_int_equal(NM_AT(nm_mesh_endpoint, upstream->endpoints, 0)->port, port);
    }
}

#define MESH                                                                             \
    "\"Networks\":[{\"Mode\":\"bridge\"}],\"Services\":[{\"Name\":\"api\","              \
    "\"Provider\":\"nomad\",\"PortLabel\":\"80\",\"Connect\":{\"SidecarService\":{}}}],"

static void client_for_nomad_updates_a_job_in_the_mesh(void **state)
{
    struct world *world = *state;
    struct nm_job_register_request *req = REQ(world, nm_job_register_request);

    req->job = NM_COPY(nm_arena_of(req), nm_job, job_with(world, "service", MESH, ""));
    req->omits_extensions = true;
    job_submit(world, job_with(world, "service", MESH "\"Count\":2,", ""));
    CALL(world, nm_job_register_response, RPC_job_register, req);
    assert_int_equal(store_job(world->server->store, "default", "j")->version, 1);
    job_submit(world, job_with(world, "service", MESH RETAIN, ""));
    call_is_refused(world, RPC_job_register, req, 400, "Retain");
}

static void rejected_group_can_be_scaled_to_zero(void **state)
{
    const char *group = "\"Count\":3,\"Update\":{\"Canary\":1},";
    struct world *world = *state;
    struct nm_job_scale_request *scale = REQ(world, nm_job_scale_request);

    scale->job_id = "j";
    NM_SET(nm_job_scale_request, scale, count);
    nm_map_set(nm_arena_of(scale), &scale->target, "Group", "g");
    toy_new(world);
    release_run(world, "service", group, "old");
    release_run(world, "service", group, "new");
    deployment_reject(world);
    CALL(world, nm_job_register_response, RPC_job_scale, scale);
    world_advance(world, 10 * NM_SECOND);
    assert_int_equal(job_count_running(world, "j", 0), 0);
    assert_int_equal(allocs_count(world), 4);
}

static bool plugin_applies(const char *operation, void *arg)
{
    (void)arg;
    return nm_streq(operation, "job.register");
}

static void plugin_add_setting(const struct policy_question *question,
                               policy_verdict_cb *done, void *done_arg, void *arg)
{
    const char *patch = "{\"AllOrNothing\":true}";

    (void)question;
    (void)arg;
    done(&(struct policy_verdict){ .patches = { .n = 1, .v = &patch } }, done_arg);
}

static void client_for_nomad_updates_a_patched_job(void **state)
{
    struct world *world = *state;
    struct nm_job_register_request *req = REQ(world, nm_job_register_request);

    endpoints_set_policy(world->server, &(struct endpoints_policy){
                                            plugin_applies, plugin_add_setting, NULL });
    req->job = NM_COPY(nm_arena_of(req), nm_job, job_with(world, "service", "", ""));
    req->omits_extensions = true;
    job_submit(world, job_with(world, "service", "\"Count\":2,", ""));
    CALL(world, nm_job_register_response, RPC_job_register, req);
    assert_int_equal(store_job(world->server->store, "default", "j")->version, 1);
    assert_true(store_job(world->server->store, "default", "j")->all_or_nothing);
    job_submit(world, job_with(world, "service", RETAIN, ""));
    call_is_refused(world, RPC_job_register, req, 400, "Retain");
}

static void stop_and_start_do_not_undo_a_revert(void **state)
{
    static const char task[] = TEMPLATES(TEMPLATE("rollout", READS("a") READS("b")));
    struct world *world = *state;

    variable_set(world, "a", "good");
    variable_set(world, "b", "good");
    reverting_job_run(world, task);
    variable_set(world, "a", "bad");
    rollout_fail(world);
    job_stop_and_advance(world);
    assert_int_equal(store_count(world->server->store, STORE_KEPT_VARIABLES), 1);
    reverting_job_run(world, task);
    assert_string_equal(task_reads(world, "a"), "good");
}

/* Reports that an allocation has become healthy, and whether it still works. */
static void alloc_report_ready(struct world *world, const struct toy *toy, const char *id,
                               bool is_ready)
{
    struct nm_alloc_update_request *req = REQ(world, nm_alloc_update_request);
    struct nm_alloc *report = NM_NEW(nm_arena_of(req), nm_alloc);

    req->opt.auth_token = toy->secret;
    report->id = nm_arena_str(nm_arena_of(req), id);
    report->node_id = toy->id;
    report->client_status = "running";
    report->unready = !is_ready;
    toy_set_health(world, nm_arena_of(req), report);
    nm_list_push(nm_arena_of(req), &req->alloc, report);
    world_call(world, RPC_node_update_alloc, req);
    world_advance(world, 2 * NM_SECOND);
}

static void unready_canary_fails_at_the_deadline(void **state)
{
    const char *group = "\"Update\":{\"Canary\":1,\"AutoPromote\":true},";
    struct world *world = *state;
    struct toy *toy = toy_new(world);
    const struct nm_deployment_state *canaries;

    release_run(world, "service", group, "old");
    toy->up = false;
    release_run(world, "service", group, "new");
    canaries = job_latest_deployment(world, "j")->task_groups.v[0];
    alloc_report_ready(world, toy, canaries->placed_canaries.v[0], false);
    assert_string_equal(job_latest_deployment(world, "j")->status, "running");
    world_advance(world, 11 * NM_MINUTE);
    assert_string_equal(job_latest_deployment(world, "j")->status, "failed");
}

static void drain_keeps_the_last_working_instance(void **state)
{
    struct world *world = *state;
    struct nm_node_update_drain_request *drain = REQ(world, nm_node_update_drain_request);
    struct toy *old = toy_new(world), *new;

    release_run(world, "service", "\"Count\":2,", "old");
    alloc_report_ready(world, old, alloc_find_running(world, "j.g[1]")->id, false);
    new = toy_new(world);
    drain->node_id = old->id;
    drain->drain_strategy = NM_NEW(nm_arena_of(drain), nm_drain_strategy);
    world_call(world, RPC_node_update_drain, drain);
    world_advance(world, 2 * NM_SECOND);
    assert_string_equal(alloc_find_running(world, "j.g[1]")->node_id, new->id);
    alloc_report_ready(world, new, alloc_find_running(world, "j.g[1]")->id, false);
    assert_string_equal(alloc_find_running(world, "j.g[0]")->node_id, old->id);
    alloc_report_ready(world, new, alloc_find_running(world, "j.g[1]")->id, true);
    assert_string_equal(alloc_find_running(world, "j.g[0]")->node_id, new->id);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(system_job_is_retried_with_growing_delay),
        WORLD_TEST(retained_disk_has_a_successor_until_it_expires),
        WORLD_TEST(reports_of_one_change_create_one_version),
        WORLD_TEST(revert_restores_the_values_for_the_job_only),
        WORLD_TEST(outdated_server_gives_no_value_to_a_new_task),
        WORLD_TEST(late_report_repeats_no_rollout),
        WORLD_TEST(service_is_deleted_when_its_alloc_ends),
        WORLD_TEST(lock_does_not_undo_a_revert),
        WORLD_TEST(stop_and_start_do_not_undo_a_revert),
        WORLD_TEST(job_keeps_a_bounded_number_of_bytes),
        WORLD_TEST(check_and_set_of_a_previous_value_fails),
        WORLD_TEST(revert_spares_the_variables_of_other_blocks),
        WORLD_TEST(revert_spares_changes_that_caused_no_rollout),
        WORLD_TEST(new_rights_do_not_reveal_overwritten_values),
        WORLD_TEST(erased_values_wait_for_all_servers),
        WORLD_TEST(new_rights_before_a_revert_keep_the_current_value),
        WORLD_TEST(sysbatch_pipeline_continues_with_the_failed_step),
        WORLD_TEST(dependency_on_failed_sysbatch_work_stays_failed),
        WORLD_TEST(update_with_downloads_keeps_its_node),
        WORLD_TEST(job_without_rollout_gets_no_version),
        WORLD_TEST(invalid_settings_are_rejected),
        WORLD_TEST(unchanged_scaling_block_changes_nothing),
        WORLD_TEST(change_of_data_or_count_keeps_a_release_held),
        WORLD_TEST(rejected_group_can_be_scaled_to_zero),
        WORLD_TEST(client_for_nomad_updates_a_job_in_the_mesh),
        WORLD_TEST(client_for_nomad_updates_a_patched_job),
        WORLD_TEST(changes_of_data_keep_the_previous_release),
        WORLD_TEST(pause_stops_the_deadline_and_the_promotion),
        WORLD_TEST(revert_to_another_count_spreads_no_rejected_data),
        WORLD_TEST(pause_stops_the_deadline_and_the_promotion),
        WORLD_TEST(rollback_of_a_system_job_needs_no_promotion),
        WORLD_TEST(version_is_stable_when_its_scheduled_group_was_healthy),
        WORLD_TEST(schedule_without_retain_gets_a_warning),
        WORLD_TEST(mesh_uses_a_canary_only_if_it_is_alone),
        WORLD_TEST(unready_canary_fails_at_the_deadline),
        WORLD_TEST(drain_keeps_the_last_working_instance),
    };

    nm_log_set_level(NM_LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
