/* SPDX-License-Identifier: Apache-2.0 */
/* Plays the stories of this folder against a complete server in simulated time.
 *
 * A story begins with the line "== TITLE", and has no nodes and no jobs at first. Each
 * further line is a step of the table `steps`. An indented line continues its step, and a
 * line that begins with # is a comment. Single quotes enclose spaces.
 *
 * FIELDS are words of the form PATH=VALUE, such as Periodic.Enabled=true. A number in a
 * path selects an item of a list. "group" and "task" are the first ones of a job. A value
 * is JSON, a duration, a text, or a variable:
 *
 *   $n1, $secret1   the ID and the secret of node 1
 *   $a1             the ID of the first allocation of the story
 *   $deployment     the ID of the job's latest deployment
 *   $job            the job that the step "run" would submit
 *   $schedule       a schedule that is closed during the minute after the step "minute"
 *   $soon           the date one minute after the step "minute"
 *   $now, $now_ns   the present time, as a date and as a number
 *   $own            the attributes of a node with this program's client
 *   $root           the management token */
#include <fnmatch.h>

#include "callers.h"
#include "restart.h"

#include "base/text/strings.h"

#define WORDS_MAX 32
#define ALLOCS_MAX 64
#define SEQUENCES_PER_SERVER 40
#define SETTLE_NS (3 * NM_SECOND)

struct story {
    struct world *world;
    struct nm_arena *arena;
    struct nm_value *job, *variables, *response;
    const char *token;
    const char *held; /* the kind of reports that the clients withhold */
    bool is_connected[NODES_MAX];
    nomad_strings allocs; /* IDs, the oldest first */
    nomad_map results;    /* status of the programs that have exited, by allocation ID */
    int detached;         /* number of volumes that a controller has detached */
    int asked;            /* number of planned allocations that nodes have checked */
    const char *failure;
};

static void story_check(struct story *story, const char *found, const char *pattern)
{
    if (!story->failure && fnmatch(pattern, found, FNM_EXTMATCH) != 0)
        story->failure =
            nm_arena_printf(story->arena, "expected '%s', found '%s'", pattern, found);
}

/* ---- values ------------------------------------------------------------------------ */

static void story_define(struct story *story, const char *name, int number,
                         const char *text)
{
    nm_value_put(story->arena, story->variables,
                 nm_arena_printf(story->arena, "%s%d", name, number),
                 nm_value_str(story->arena, text));
}

static const char *story_job_id(const struct story *story)
{
    return nm_value_get_str(story->job, "ID", "");
}

static struct nm_value *value_parse(struct story *story, const char *text)
{
    const struct nm_deployment *deployment;
    struct nm_value *value = nm_value_get(story->variables, text);
    int64_t ns;

    if (value)
        return nm_value_copy(story->arena, value);
    if (nm_streq(text, "$deployment")) {
        deployment = job_latest_deployment(story->world, story_job_id(story));
        return nm_value_str(story->arena, deployment ? deployment->id : "");
    }
    if (nm_value_from_json_text(story->arena, text, strlen(text), &value, NM_UNREAD) >= 0)
        return value;
    if (nm_duration_parse(text, &ns) == 0)
        return nm_value_int(story->arena, ns);
    return nm_value_str(story->arena, text);
}

static const char *value_format(struct story *story, const struct nm_value *value)
{
    struct nm_buf json = { 0 };
    const char *text;

    if (value->type == NM_STRING)
        return value->s;
    nm_value_to_json(value, &json);
    text = nm_arena_str(story->arena, nm_buf_cstr(&json));
    nm_buf_done(&json);
    return text;
}

/* Returns the value at the path, and creates it as null if it is missing. The name "#"
 * selects the number of items. */
static struct nm_value *value_find(struct nm_arena *arena, struct nm_value *value,
                                   const char *path)
{
    char *rest = nm_arena_str(arena, path), *name;
    int64_t index;

    while ((name = strsep(&rest, ".")) != NULL) {
        if (nm_streq(name, "group")) {
            value = value_find(arena, value, "TaskGroups.0");
        } else if (nm_streq(name, "task")) {
            value = value_find(arena, value, "group.Tasks.0");
        } else if (nm_streq(name, "#")) {
            value = nm_value_int(arena, value->type == NM_NULL ? 0 : (int64_t)value->n);
        } else if (nm_parse_i64(name, &index) == 0) {
            if (value->type != NM_LIST)
                *value = *nm_value_list(arena);
            while (value->n <= (size_t)index)
                nm_value_add(arena, value, nm_value_null(arena));
            value = value->v[index];
        } else {
            if (value->type != NM_MAP)
                *value = *nm_value_map(arena);
            if (!nm_value_get(value, name))
                nm_value_put(arena, value, name, nm_value_null(arena));
            value = nm_value_get(value, name);
        }
    }
    return value;
}

static void value_set_fields(struct story *story, struct nm_value *value, char **fields)
{
    for (; *fields; fields++) {
        char *text = nm_arena_str(story->arena, *fields), *path = strsep(&text, "=");

        assert_non_null(text);
        *value_find(story->arena, value, path) = *value_parse(story, text);
    }
}

/* ---- requests ---------------------------------------------------------------------- */

/* Calls the method and stores its response. Returns the error message, or "". */
static const char *story_send(struct story *story, const char *token, const char *name,
                              char **fields)
{
    const struct rpc_method *method = rpc_method_find(name, false);
    struct nm_value *value = nm_value_map(story->arena);
    struct world *world = story->world;
    struct nm_buf json = { 0 };
    const char *text;
    void *request;

    assert_non_null(method);
    request = world_keep(world, nm_make_(method->req));
    value_set_fields(story, value, fields);
    text = value_format(story, value);
    if (nm_json_decode(method->req, request, text, strlen(text), NM_JSON_FULL,
                       nm_arena_of(request), &world->e) < 0)
        fail_msg("%s: %s", name, world->e.what);
    if (method->req == &nm_job_register_request_schema)
        jobspec_canonicalize_client(((struct nm_job_register_request *)request)->job,
                                    nm_arena_of(request));
    if (method->id == RPC_job_plan)
        jobspec_canonicalize_client(((struct nm_job_plan_request *)request)->job,
                                    nm_arena_of(request));
    request_set_token(method, request, nm_arena_str(nm_arena_of(request), token));
    world_send(world, method->id, request);
    if (!world_await(world))
        return world->e.what;
    nm_json_encode(method->resp, world->resp, NM_JSON_FULL, &json);
    story->response = value_parse(story, nm_arena_str(story->arena, nm_buf_cstr(&json)));
    nm_buf_done(&json);
    return "";
}

#define STORY_CALL(story, token, name, ...)                                              \
    story_check((story),                                                                 \
                story_send((story), (token), (name), (char *[]){ __VA_ARGS__, NULL }),   \
                "")

/* ---- clients ----------------------------------------------------------------------- */

static const char *client_get_status(const struct story *story,
                                     const struct nm_alloc *alloc)
{
    const char *result = nm_map_value(&story->results, alloc->id);

    if (result)
        return result;
    if (nm_streq(story->held, "both"))
        return alloc->client_status;
    if (fsm_alloc_is_server_terminal(alloc) && !nm_streq(story->held, "stops"))
        return "complete";
    if (nm_streq(alloc->client_status, "pending") && nm_streq(story->held, "starts"))
        return "pending";
    return "running";
}

static void client_report_alloc(struct story *story, const struct toy *toy,
                                const struct nm_alloc *alloc)
{
    const struct nm_alloc_deployment_status *health = alloc->deployment_status;
    const char *status = client_get_status(story, alloc);
    bool becomes_healthy =
        nm_streq(status, "running") && !nm_streq(story->held, "health") &&
        !(health && NM_HAS(nm_alloc_deployment_status, health, healthy));
    struct nm_alloc_update_request *request;
    struct nm_alloc *report;
    struct nm_arena *arena;

    if (fsm_alloc_is_client_terminal(alloc) ||
        (nm_streq(status, alloc->client_status) && !becomes_healthy))
        return;
    request = NM_MAKE(nm_alloc_update_request);
    arena = nm_arena_of(request);
    report = NM_NEW(arena, nm_alloc);
    report->id = nm_arena_str(arena, alloc->id);
    report->client_status = nm_arena_str(arena, status);
    if (becomes_healthy)
        toy_set_health(story->world, arena, report);
    nm_list_push(arena, &request->alloc, report);
    request->opt.auth_token = toy->secret;
    rpc_local(story->world->rpc, RPC_node_update_alloc, request, ignore_answer, NULL);
    nm_unref(request);
}

static void client_report(struct story *story, const struct toy *toy)
{
    struct nm_node_update_status_request *heartbeat =
        NM_MAKE(nm_node_update_status_request);
    struct store_iter allocs = store_allocs_by_node(story->world->server->store, toy->id);
    const struct nm_alloc *alloc;

    while ((alloc = store_next(&allocs)) != NULL)
        client_report_alloc(story, toy, alloc);
    heartbeat->node_id = toy->id;
    heartbeat->status = "ready";
    heartbeat->opt.auth_token = toy->secret;
    rpc_local(story->world->rpc, RPC_node_update_status, heartbeat, ignore_answer, NULL);
    nm_unref(heartbeat);
}

static void client_on_storage_request(struct rpc_call *call, void *arg)
{
    struct story *story = arg;

    story->detached += call->method->id == RPC_client_csi_controller_detach_volume;
    rpc_reply(call);
}

static void client_on_cancel(void *call)
{
    rpc_reply(call);
}

static void client_on_validation(struct rpc_call *call, void *arg)
{
    struct story *story = arg;
    const struct nm_alloc_update_request *request = call->req;
    const struct nm_alloc *alloc = request->alloc.v[0];
    const struct nm_node *node = store_node(story->world->server->store, alloc->node_id);
    struct nm_string_response *response = call->resp;

    story->asked++;
    /* This arena belongs to the caller's request, and must not contain the plan. */
    assert_in_range(nm_arena_size(nm_arena_of(request)), 0, 2 << 20);
    response->value =
        nm_arena_str(call->arena, nm_s(nm_map_value(&node->meta, "answer")));
    if (nm_streq(response->value, "placed") && !alloc->allocated_resources)
        response->value = "";
    if (nm_streq(response->value, "never"))
        rpc_on_cancel(call, client_on_cancel, call);
    else
        rpc_reply(call);
}

static void clients_handle_requests(struct story *story)
{
    static const enum rpc_method_id storage_methods[] = {
        RPC_client_csi_controller_validate_volume,
        RPC_client_csi_controller_attach_volume,
        RPC_client_csi_controller_detach_volume,
        RPC_client_csi_node_detach_volume,
        RPC_client_host_volume_register,
        RPC_client_host_volume_delete,
    };

    world_trust_default_pool(story->world);
    rpc_handle(story->world->rpc, RPC_allocations_validate, client_on_validation, story);
    for (size_t i = 0; i < NM_COUNT(storage_methods); i++)
        rpc_handle(story->world->rpc, storage_methods[i], client_on_storage_request,
                   story);
}

static const char *alloc_format(struct story *story, const struct nm_alloc *alloc)
{
    int node = 0;

    while (!nm_streq(story->world->toy[node].id, alloc->node_id))
        assert_true(++node < NODES_MAX);
    return nm_arena_printf(
        story->arena, "%s%d/n%d/v%d/%s", alloc->task_group,
        (int)sched_alloc_index(alloc->name), node + 1, (int)alloc->job->version,
        fsm_alloc_is_server_terminal(alloc) ? "stopping" : alloc->client_status);
}

/* Defines the variables of new allocations, in the order of the step "allocs". */
static void story_number_allocs(struct story *story)
{
    struct store_iter allocs = store_allocs(story->world->server->store, NULL);
    const char *keys[ALLOCS_MAX];
    const struct nm_alloc *alloc;
    size_t count = 0;

    while ((alloc = store_next(&allocs)) != NULL && count < ALLOCS_MAX)
        if (!nm_strings_has(&story->allocs, alloc->id))
            keys[count++] = nm_arena_printf(story->arena, "%s %s",
                                            alloc_format(story, alloc), alloc->id);
    qsort(keys, count, sizeof *keys, nm_text_compare);
    for (size_t i = 0; i < count; i++) {
        const char *id = strchr(keys[i], ' ') + 1;

        nm_strings_push(story->arena, &story->allocs, id);
        story_define(story, "$a", (int)story->allocs.n, id);
    }
}

static void story_advance(struct story *story, int64_t ns)
{
    for (; ns > 0; ns -= NM_SECOND) {
        for (size_t i = 0; i < NODES_MAX; i++)
            if (story->is_connected[i])
                client_report(story, &story->world->toy[i]);
        world_advance(story->world, NM_SECOND);
        story_number_allocs(story);
    }
}

/* ---- steps ------------------------------------------------------------------------- */

static int node_parse_index(const char *word)
{
    assert_in_range(word[0], '1', '0' + NODES_MAX);
    return word[0] - '1';
}

static void step_node(struct story *story, char **words)
{
    int index = node_parse_index(words[0]);
    struct toy *toy = &story->world->toy[index];
    struct nm_value *node = value_parse(
        story, "{\"Name\":\"toy\",\"Datacenter\":\"dc1\",\"Status\":\"ready\","
               "\"Attributes\":{\"kernel.name\":\"linux\",\"nomad.version\":\"2.0.5\"},"
               "\"Drivers\":{\"mock\":{\"Detected\":true,\"Healthy\":true}},"
               "\"NodeResources\":{\"Cpu\":{\"CpuShares\":4000,\"TotalCpuCores\":4},"
               "\"Memory\":{\"MemoryMB\":4096},\"Disk\":{\"DiskMB\":100000}}}");

    if (!toy->id[0]) {
        env_uuid(&story->world->node->env, toy->id);
        env_uuid(&story->world->node->env, toy->secret);
    }
    story_define(story, "$n", index + 1, toy->id);
    story_define(story, "$secret", index + 1, toy->secret);
    value_set_fields(story, node, words + 1);
    STORY_CALL(story, "", "Node.Register",
               nm_arena_printf(story->arena, "Node=%s", value_format(story, node)),
               nm_arena_printf(story->arena, "Node.ID=%s", toy->id),
               nm_arena_printf(story->arena, "Node.SecretID=%s", toy->secret));
    story->is_connected[index] = true;
}

static void step_cut(struct story *story, char **words)
{
    int index = node_parse_index(words[0]);
    struct world *world = story->world;

    story->is_connected[index] = false;
    for (int i = 0; i < 600; i++) {
        const struct nm_node *node =
            store_node(world->server->store, world->toy[index].id);

        if (!node || !nm_streq(node->status, "ready"))
            break;
        story_advance(story, NM_SECOND);
    }
}

static void step_unplug(struct story *story, char **words)
{
    story->is_connected[node_parse_index(words[0])] = false;
}

static void step_back(struct story *story, char **words)
{
    for (; *words; words++)
        story->is_connected[node_parse_index(*words)] = true;
    story_advance(story, SETTLE_NS);
}

static void step_exit(struct story *story, char **words)
{
    nm_map_set(story->arena, &story->results, value_parse(story, words[0])->s, words[1]);
}

static void step_hold(struct story *story, char **words)
{
    story->held = words[0];
}

static void step_wait(struct story *story, char **words)
{
    story_advance(story, value_parse(story, words[0])->i);
}

static void step_tick(struct story *story, char **words)
{
    world_advance(story->world, value_parse(story, words[0])->i);
}

static void step_minute(struct story *story, char **words)
{
    int64_t now_ns = server_now(story->world->server), end = now_ns / NM_MINUTE + 2;
    const char *schedule = nm_arena_printf(
        story->arena, "{\"Cron\":{\"Start\":\"%d * * * * *\",\"End\":\"%d %d\"}}",
        (int)((end + 1) % 60), (int)(end % 60), (int)(end / 60 % 24));
    char date[48];

    (void)words;
    nm_time_rfc3339(nm_time_from_ns(end * NM_MINUTE), date);
    nm_value_put(story->arena, story->variables, "$soon",
                 nm_value_str(story->arena, date));
    nm_value_put(story->arena, story->variables, "$schedule",
                 value_parse(story, schedule));
    story_advance(story, NM_MINUTE - now_ns % NM_MINUTE);
}

static void step_group(struct story *story, char **words)
{
    struct nm_value *group =
        nm_value_copy(story->arena, value_find(story->arena, story->job, "group"));

    value_set_fields(story, group, words);
    nm_value_add(story->arena, value_find(story->arena, story->job, "TaskGroups"), group);
}

static void step_restart(struct story *story, char **words)
{
    (void)words;
    world_restart_server(story->world, 0, 0);
    clients_handle_requests(story);
    world_advance(story->world, 3 * NM_SECOND); /* the clients wait for their retry */
    story_advance(story, 2 * NM_SECOND);
}

static void step_crash(struct story *story, char **words)
{
    struct world *world = story->world;
    struct nm_node_update_status_request *update =
        REQ(world, nm_node_update_status_request);
    struct nm_node_deregister_request *purge = REQ(world, nm_node_deregister_request);
    int index = node_parse_index(words[0]);

    update->node_id = purge->node_id = world->toy[index].id;
    update->status = words[1];
    purge->tombstone = true;
    if (nm_streq(words[1], "purged"))
        server_propose(world->server, FSM_node_deregister,
                       &nm_node_deregister_request_schema, purge, NULL, NULL);
    else
        server_propose(world->server, FSM_node_update_status,
                       &nm_node_update_status_request_schema, update, NULL, NULL);
    story->is_connected[index] = nm_streq(words[1], "ready");
    world_advance(world, NM_SECOND);
    step_restart(story, words);
}

/* Bypasses the rollout, which would have to reach the other region. */
static void step_failover(struct story *story, char **words)
{
    struct world *world = story->world;
    struct nm_job_register_request *request = REQ(world, nm_job_register_request);
    struct nm_arena *arena = nm_arena_of(request);
    struct nm_job *regions = job_from_json(
        world,
        nm_arena_printf(arena,
                        "{\"TaskGroups\":[{\"Count\":0}],\"Multiregion\":{"
                        "\"Failover\":{\"After\":1},\"Regions\":[{\"Name\":\"global\"},"
                        "{\"Name\":\"lost\",\"Count\":%s}]}}",
                        words[0]));

    jobspec_keep_counts(regions, nm_arena_of(regions));
    request->job = NM_COPY(
        arena, nm_job, store_job(world->server->store, "default", story_job_id(story)));
    request->job->multiregion = NM_COPY(arena, nm_multiregion, regions->multiregion);
    if (words[1]) {
        struct nm_task_group *group = request->job->task_groups.v[0];

        ((struct nm_task *)group->tasks.v[0])->user = nm_arena_str(arena, words[1]);
    }
    server_propose(world->server, FSM_job_register, &nm_job_register_request_schema,
                   request, NULL, NULL);
    story_advance(story, SETTLE_NS);
}

static void step_job(struct story *story, char **words)
{
    value_set_fields(story, story->job, words);
}

static void step_run(struct story *story, char **words)
{
    step_job(story, words);
    STORY_CALL(story, story->token, "Job.Register",
               nm_arena_str(story->arena, "Job=$job"));
}

static void step_as(struct story *story, char **words)
{
    story->token = value_parse(story, words[0])->s;
}

static void step_call(struct story *story, char **words)
{
    story_check(story, story_send(story, story->token, words[0], words + 1), "");
}

static void step_fails(struct story *story, char **words)
{
    story_check(story, story_send(story, story->token, words[1], words + 2), words[0]);
}

static void step_save(struct story *story, char **words)
{
    nm_value_put(story->arena, story->variables, words[0],
                 value_find(story->arena, story->response, words[1]));
}

static void step_join(struct story *story, char **words)
{
    const char *text = "";

    for (char **part = words + 1; *part; part++)
        text = nm_arena_printf(story->arena, "%s%s", text,
                               nm_value_get_str(story->variables, *part, *part));
    nm_value_put(story->arena, story->variables, words[0],
                 nm_value_str(story->arena, text));
}

static void step_expect(struct story *story, char **words)
{
    for (; *words; words++) {
        char *pattern = *words, *path = strsep(&pattern, "=");

        story_check(story,
                    value_format(story, value_find(story->arena, story->response, path)),
                    value_format(story, value_parse(story, pattern)));
    }
}

static void step_allocs(struct story *story, char **words)
{
    struct store_iter allocs = store_allocs(story->world->server->store, NULL);
    const char *found[ALLOCS_MAX], *text = "", *pattern = "";
    const struct nm_alloc *alloc;
    size_t count = 0;

    while ((alloc = store_next(&allocs)) != NULL && count < ALLOCS_MAX)
        if (!fsm_alloc_is_client_terminal(alloc))
            found[count++] = alloc_format(story, alloc);
    qsort(found, count, sizeof *found, nm_text_compare);
    for (size_t i = 0; i < count; i++)
        text = nm_arena_printf(story->arena, "%s %s", text, found[i]);
    for (; *words; words++)
        pattern = nm_arena_printf(story->arena, "%s %s", pattern, *words);
    story_check(story, text, pattern);
}

static void step_placed(struct story *story, char **words)
{
    story_check(story, nm_arena_printf(story->arena, "%u", story->allocs.n), words[0]);
}

static void step_detached(struct story *story, char **words)
{
    story_check(story, nm_arena_printf(story->arena, "%d", story->detached), words[0]);
}

static void step_asked(struct story *story, char **words)
{
    story_check(story, nm_arena_printf(story->arena, "%d", story->asked), words[0]);
}

static void step_health(struct story *story, char **words)
{
    const struct nm_job_health *health =
        store_job_health(story->world->server->store, "default", story_job_id(story));

    story_check(
        story,
        health ? nm_arena_printf(story->arena, "%s: %s", health->state, health->reason)
               : "none",
        nm_arena_printf(story->arena, "%s: %s", words[0], words[1]));
}

static void step_status(struct story *story, char **words)
{
    const struct nm_job *job =
        store_job(story->world->server->store, "default", story_job_id(story));

    story_check(story, job ? job->status : "none", words[0]);
}

static void step_deployment(struct story *story, char **words)
{
    const struct nm_deployment *latest =
        job_latest_deployment(story->world, story_job_id(story));

    story_check(story, latest ? latest->status : "none", words[0]);
}

static const struct step {
    const char *name;
    void (*run)(struct story *story, char **words);
    bool settles; /* SETTLE_NS pass after the step */
} steps[] = {
    { "node", step_node, true },     /* N FIELDS: registers the node */
    { "cut", step_cut, true },       /* N: the node misses its heartbeats */
    { "back", step_back, true },     /* N...: the nodes report again */
    { "exit", step_exit, true },     /* ALLOC complete|failed */
    { "hold", step_hold, true },     /* reports of starts|stops|both|health|nothing */
    { "wait", step_wait, false },    /* DURATION */
    { "tick", step_tick, false },    /* DURATION below a second, without reports */
    { "minute", step_minute, true }, /* waits for the next full minute */
    { "group", step_group, false },  /* FIELDS: adds a changed copy of the first group */
    { "restart", step_restart, true }, /* restarts the server */
    { "unplug", step_unplug, false },  /* N: like cut, but does not wait */
    { "job", step_job, false },        /* FIELDS: changes $job */
    { "run", step_run, true },         /* FIELDS: changes and submits $job */
    { "as", step_as, false },          /* TOKEN for the following calls */
    { "call", step_call, true },       /* METHOD FIELDS */
    { "send", step_call, false },      /* like call, but does not wait */
    { "fails", step_fails, false },    /* MESSAGE METHOD FIELDS */
    { "save", step_save, false },      /* VARIABLE PATH in the last response */
    { "join", step_join, false },      /* VARIABLE TEXT|VARIABLE...: concatenates */
    /* N STATUS|purged: the server changes the node, and fails before the evaluations */
    { "crash", step_crash, true },
    /* COUNT [USER]: adds an unreachable region with this count to a job with one group,
     * and changes the user of its task */
    { "failover", step_failover, true },
    /* The arguments of the checks are patterns for fnmatch(). */
    { "expect", step_expect, false },     /* FIELDS of the last response */
    { "allocs", step_allocs, false },     /* NAME/NODE/VERSION/STATUS... until they end */
    { "placed", step_placed, false },     /* NUMBER of all allocations so far */
    { "detached", step_detached, false }, /* NUMBER of volumes so far */
    { "asked", step_asked, false },       /* NUMBER of checks by nodes so far */
    { "status", step_status, false },     /* STATUS of the job */
    { "health", step_health, false },     /* STATE REASON of the job */
    { "deployment", step_deployment, false }, /* STATUS of the latest one */
};

/* ---- stories ----------------------------------------------------------------------- */

static void story_run_step(struct story *story, const char *line)
{
    char *to = nm_arena_get(story->arena, strlen(line) + 1), *words[WORDS_MAX] = { 0 };
    const struct step *step = steps;
    char *now = nm_arena_get(story->arena, 48);
    bool is_quoted = false;

    nm_time_rfc3339(nm_time_from_ns(server_now(story->world->server)), now);
    nm_value_put(story->arena, story->variables, "$now", nm_value_str(story->arena, now));
    nm_value_put(story->arena, story->variables, "$now_ns",
                 nm_value_int(story->arena, server_now(story->world->server)));
    for (size_t count = 0; *line; line += strspn(line, " \n"), to++) {
        assert_true(count < WORDS_MAX - 1);
        for (words[count++] = to; *line && (is_quoted || !strchr(" \n", *line)); line++) {
            if (*line == '\'')
                is_quoted = !is_quoted;
            else
                *to++ = *line;
        }
    }
    while (!nm_streq(step->name, words[0]))
        assert_true(++step < steps + NM_COUNT(steps));
    step->run(story, words + 1);
    if (step->settles)
        story_advance(story, SETTLE_NS);
}

static void story_init(struct story *story, struct world *world)
{
    *story = (struct story){ .world = world,
                             .arena = nm_arena_new(),
                             .token = MANAGEMENT_TOKEN };
    story->variables = nm_value_map(story->arena);
    story->job = value_parse(
        story, "{\"ID\":\"j\",\"TaskGroups\":[{\"Name\":\"g\",\"Tasks\":[{\"Name\":\"t\","
               "\"Driver\":\"mock\"}]}]}");
    nm_value_put(story->arena, story->variables, "$job", story->job);
    nm_value_put(story->arena, story->variables, "$own",
                 value_parse(story,
                             "{\"kernel.name\":\"linux\",\"nomad.version\":\"2.0.5\","
                             "\"nomad.revision\":\"0.1.0\"}"));
    nm_value_put(story->arena, story->variables, "$root",
                 nm_value_str(story->arena, MANAGEMENT_TOKEN));
}

/* Purges all jobs and nodes. The stories of a file share a server, because the creation
 * of its root key takes longer than a story. */
static void story_done(struct story *story)
{
    struct world *world = story->world;

    while (store_count(world->server->store, STORE_JOBS)) {
        struct nm_job_deregister_request *request = REQ(world, nm_job_deregister_request);
        struct store_iter jobs = store_jobs(world->server->store, NULL, NULL);
        const struct nm_job *job = world_keep(world, nm_ref_(store_next(&jobs)));

        request->job_id = job->id;
        request->opt.namespace = job->namespace;
        request->purge = true;
        call_as_management(world, RPC_job_deregister, request);
    }
    for (size_t i = 0; i < NODES_MAX; i++) {
        struct nm_node_deregister_request *request =
            REQ(world, nm_node_deregister_request);

        request->node_id = world->toy[i].id;
        if (store_node(world->server->store, request->node_id))
            call_as_management(world, RPC_node_deregister, request);
    }
    world_advance(world, 6 * NM_SECOND); /* superseded evaluations are canceled */
    call_as_management(world, RPC_system_gc, REQ(world, nm_generic_request));
    world_advance(world, NM_SECOND);
    memset(world->toy, 0, sizeof world->toy);
    world_release(world, 0);
    nm_arena_free(story->arena);
}

/* Reads a line with its continuation lines. Returns false at the end of the file. */
static bool file_read_step(FILE *file, struct nm_buf *step, int *line_number)
{
    int c;

    nm_buf_clear(step);
    while ((c = getc(file)) != EOF) {
        *line_number += c == '\n';
        if (c == '\n' && ungetc(getc(file), file) != ' ')
            break;
        nm_buf_putc(step, c);
    }
    return c != EOF || step->n;
}

static void file_play(void **state)
{
    _cleanup_free_ char *path =
        nm_asprintf(NM_TEST_DIR "/stories/%s.txt", (char *)*state);
    FILE *file = fopen(path, "r");
    int line_number = 0, failures = 0;
    struct nm_buf step = { 0 };
    struct story story;
    void *world;

    assert_non_null(file);
    world_new_with_acl(&world);
    story_init(&story, world);
    clients_handle_requests(&story);
    story_run_step(&story, "as ''");
    story_run_step(&story, "call ACL.Bootstrap BootstrapSecret=$root");
    while (file_read_step(file, &step, &line_number)) {
        const char *line = nm_buf_cstr(&step);

        if (nm_has_prefix(line, "== ")) {
            story_done(&story);
            story_init(&story, world);
        } else if (*line && *line != '#' && !story.failure) {
            story_run_step(&story, line);
            failures += story.failure != NULL;
            if (story.failure)
                print_error("%s:%d: %s\n", path, line_number, story.failure);
        }
    }
    story_done(&story);
    world_free(&world);
    nm_buf_done(&step);
    fclose(file);
    assert_int_equal(failures, 0);
}

/* ---- the health after sequences of events ------------------------------------------ */

/* Each job has one allocation on each of two nodes, which have no room for another. */
static const char *const pair_jobs[] = {
    "run group.Count=2",
    "run group.Count=2 group.Update.Canary=1 group.Disconnect.StopOnClientAfter=1h",
    "run group.Count=2 group.ReschedulePolicy={\"Attempts\":0,\"Unlimited\":false}",
    "run group.Count=2 group.Disconnect.LostAfter=1h",
    "run Type=system group.Update.MaxParallel=1",
    "run Type=batch group.Count=2",
    "run Type=batch group.Count=2 group.ReschedulePolicy.Attempts=0",
    "run Type=batch group.Count=2 group.Disconnect.Replace=false",
    "run Type=sysbatch",
};

/* $live is the oldest running allocation. The server can reject an event. */
static const char *const pair_events[] = {
    "exit $live failed",
    "exit $live complete",
    "fails * Alloc.Stop AllocID=$live",
    "hold stops",
    "hold starts",
    "hold starts;exit $live failed;wait 40s",
    "wait 40s",
    "cut 1",
    "cut 1;back 1",
    "unplug 1;fails * Node.Deregister NodeID=$n1",
    "fails * Node.UpdateDrain NodeID=$n1 DrainStrategy.Deadline=-1",
    "fails * Node.UpdateEligibility NodeID=$n1 Eligibility=ineligible",
    "node 3",
    "run task.Env.V=b",
    "run Priority=55",
    "run group.DependsOn.0.Job=missing task.Env.V=c",
    "hold health;run task.Env.V=d;fails * Deployment.Fail DeploymentID=$deployment",
    "fails * Deployment.Pause DeploymentID=$deployment Pause=true",
    "fails * Job.Scale JobID=j Target.Group=g Count=0",
    "fails * Job.Scale JobID=j Target.Group=g Count=1",
    "call Job.Deregister JobID=j;run",
    "call Job.Deregister JobID=j Purge=true;run",
    "fails * Job.Revert JobID=j JobVersion=0",
    "fails * Deployment.Promote DeploymentID=$deployment All=true",
    "call System.GarbageCollect",
    ("call Job.Register Job=$job Job.ID=urgent Job.Type=system Job.Priority=90 "
     "Job.group.Count=1 Job.group.ReschedulePolicy=null Job.group.Update=null "
     "Job.group.Disconnect=null Job.group.DependsOn=[] Job.Datacenters.0=first"),
};

/* The work as the clients see it. Each bit is a node of a system job, or an index. */
struct work {
    unsigned wanted, running, done;
    unsigned canceled; /* sysbatch work that a user has stopped */
    unsigned begun;    /* has run since the last start of the job, and is still wanted */
    unsigned broken;   /* has failed or was lost, and was not run or submitted since */
    unsigned absent;   /* nodes that missed the creation of the job, and ran no work */
    unsigned starting, stopping;
    uint64_t job_create_index;
    bool is_changing; /* an allocation starts or stops */
    bool has_outdated;
    nomad_strings running_ids, unknown_ids;
};

static void work_add_alloc(struct work *work, const struct work *before,
                           struct story *story, const struct nm_job *job,
                           const struct nm_alloc *alloc)
{
    const char *result = nm_map_value(&story->results, alloc->id);
    unsigned node = 0, bit;

    while (!nm_streq(story->world->toy[node].id, alloc->node_id))
        node++;
    bit = 1u << (nm_has_prefix(job->type, "sys") ? node : sched_alloc_index(alloc->name));
    if (nm_has_suffix(job->type, "batch") && nm_streq(nm_s(result), "complete"))
        work->done |= bit;
    if (nm_streq(job->type, "sysbatch") && alloc->desired_transition &&
        alloc->desired_transition->migrate)
        work->canceled |= bit;
    /* A new version of a batch job repeats the work in any case. */
    if (nm_strings_has(&before->running_ids, alloc->id) &&
        (!nm_has_suffix(job->type, "batch") || alloc->job->version == job->version) &&
        (nm_streq(alloc->client_status, "failed") || !story->is_connected[node]))
        work->broken |= bit;
    if (nm_streq(alloc->client_status, "unknown"))
        nm_strings_push(story->arena, &work->unknown_ids, alloc->id);
    else if (nm_strings_has(&before->unknown_ids, alloc->id) && story->is_connected[node])
        work->broken &= ~bit; /* It has run again, even if a drain has moved it since. */
    /* Displaced batch work waits for capacity, even if the reason names another item. */
    if (nm_streq(job->type, "batch") && fsm_alloc_is_server_terminal(alloc) &&
        !sched_alloc_has_failed(alloc) && !sched_alloc_was_lost(alloc) &&
        nm_empty(alloc->next_allocation) && alloc->job->version == job->version)
        work->broken &= ~bit;
    if (fsm_alloc_is_client_terminal(alloc) || !story->is_connected[node])
        return;
    if (fsm_alloc_is_terminal(alloc))
        work->stopping |= bit;
    else if (nm_empty(alloc->previous_allocation))
        work->broken &= ~bit; /* A placement without a predecessor is a new start. */
    if (fsm_alloc_is_terminal(alloc) || !nm_streq(alloc->client_status, "running")) {
        work->starting |= fsm_alloc_is_terminal(alloc) ? 0 : bit;
        work->is_changing = true;
        return;
    }
    if (!work->running)
        nm_value_put(story->arena, story->variables, "$live",
                     nm_value_str(story->arena, alloc->id));
    work->running |= bit;
    nm_strings_push(story->arena, &work->running_ids, alloc->id);
    work->has_outdated |= alloc->job->version != job->version;
}

static void work_update(struct work *work, struct story *story, const struct nm_job *job)
{
    const struct store *store = story->world->server->store;
    int64_t count = NM_AT(nm_task_group, job->task_groups, 0)->count;
    struct work before = *work;

    *work = (struct work){ .done = work->done,
                           .canceled = work->canceled,
                           .job_create_index = job->create_index,
                           .begun = work->begun,
                           .broken = work->broken };
    nm_value_put(story->arena, story->variables, "$live", value_parse(story, "none"));
    for (uint32_t i = 0; i < story->allocs.n; i++) {
        const struct nm_alloc *alloc = store_alloc(store, story->allocs.v[i]);

        if (alloc && nm_streq(alloc->job_id, job->id))
            work_add_alloc(work, &before, story, job, alloc);
    }
    for (int i = 0; i < NODES_MAX; i++) {
        const struct nm_node *node = store_node(store, story->world->toy[i].id);
        bool is_wanted = i < count;

        if (nm_has_prefix(job->type, "sys"))
            is_wanted = count && node && sched_node_ready(node);
        if (before.job_create_index == job->create_index)
            work->absent |= before.absent & ~work->running & 1u << i;
        else if (!node || !sched_node_ready(node))
            work->absent |= 1u << i;
        /* A node that joins or returns later causes no evaluation of a sysbatch job. */
        if (is_wanted && !((work->absent & 1u << i) && nm_streq(job->type, "sysbatch")))
            work->wanted |= 1u << i;
    }
    /* Any instance of a service can survive a lower count, whatever its index is. */
    if (nm_streq(job->type, "service")) {
        work->begun |= (1u << __builtin_popcount(work->running)) - 1;
        if (__builtin_popcount(work->running | (work->starting & ~work->broken)) >= count)
            work->broken = 0;
    } else {
        work->begun |= work->running;
    }
    work->begun &= work->wanted;
    work->broken &= work->wanted & ~(work->running | work->done);
}

/* Returns true if the state agrees with the numbers of wanted and working instances. */
static bool work_allows_state(const struct work *work, struct story *story,
                              const struct nm_job *job,
                              const struct nm_job_health *health)
{
    const char *state = health->state;
    const struct nm_deployment *deployment = job_latest_deployment(story->world, job->id);
    const struct nm_task_group *group = job->task_groups.v[0];
    unsigned working = work->running | work->done;
    int wanted_count = __builtin_popcount(work->wanted);
    bool is_updating = deployment && fsm_deployment_is_active(deployment);
    bool is_batch = nm_has_suffix(job->type, "batch");

    if (nm_streq(state, "healthy"))
        return __builtin_popcount(working | work->canceled) >= wanted_count;
    if (nm_streq(state, "progressing")) {
        if (is_batch && strstr(nm_s(health->reason), "exhausted"))
            return !nm_streq(job->status, "dead");
        if (work->broken && __builtin_popcount(working) < wanted_count)
            return false;
        if (work->is_changing || (is_batch && !nm_streq(job->status, "dead")))
            return true;
        return (is_updating || group->depends_on.n) &&
               __builtin_popcount(working) >= __builtin_popcount(work->begun);
    }
    if (nm_streq(state, "down"))
        return group->count && !work->running;
    if (!working && !work->stopping)
        return false;
    return __builtin_popcount(work->running & work->wanted) < wanted_count ||
           work->has_outdated || work->is_changing || (is_batch && group->count) ||
           is_updating || (deployment && nm_streq(deployment->status, "failed"));
}

static void story_run_event(struct story *story, struct work *work, const char *event)
{
    char *rest = nm_arena_str(story->arena, event), *line;
    const struct nm_job_health *health;
    const struct nm_job *job;

    while ((line = strsep(&rest, ";")) != NULL)
        story_run_step(story, line);
    if (strstr(event, "Job.Deregister"))
        work->begun = 0;
    if (strstr(event, "run") || strstr(event, "Job.Revert"))
        work->broken = 0;
    story_advance(story, SETTLE_NS);
    job = store_job(story->world->server->store, "default", "j");
    /* The health follows a change within one or two seconds. */
    for (int i = 0; job && !story->failure; i++) {
        health = store_job_health(story->world->server->store, "default", "j");
        work_update(work, story, job);
        if (work_allows_state(work, story, job, health))
            break;
        if (i == 2)
            story->failure = nm_arena_printf(
                story->arena, "after '%.20s': %s (%s), wanted %x, running %x, done %x",
                event, health->state, health->reason, work->wanted, work->running,
                work->done);
        story_advance(story, NM_SECOND);
        job = store_job(story->world->server->store, "default", "j");
    }
}

/* Neither a garbage collection nor a new leader changes the work. So the state must stay,
 * even where work_allows_state() accepts several ones. */
static void story_check_forgetting(struct story *story, struct work *work)
{
    const struct nm_job_health *health;
    uint32_t placed = story->allocs.n;
    struct work before = *work;
    const char *state;
    bool was_finishing;

    story_advance(story, 2 * NM_SECOND); /* The health follows the last placement. */
    health = store_job_health(story->world->server->store, "default", "j");
    state = health ? nm_arena_str(story->arena, health->state) : "*";
    was_finishing = nm_streq(state, "progressing") && !health->ended && work->done &&
                    !(work->wanted & ~work->done);
    /* These clients report no task events, so a stopping task can count as working. */
    if (nm_streq(state, "degraded") && work->stopping && !(work->running | work->done))
        state = "d*"; /* also "down" */
    story_run_event(story, work, "call System.GarbageCollect;restart");
    health = store_job_health(story->world->server->store, "default", "j");
    /* The next check of its start order ends a job whose work is done. */
    if (was_finishing && health && health->ended)
        state = "healthy";
    if (health && placed == story->allocs.n && before.running == work->running)
        story_check(
            story, nm_arena_printf(story->arena, "%s: %s", health->state, health->reason),
            nm_arena_printf(story->arena, "%s: *", state));
}

/* Plays the events that the digits of `number` select. */
static bool sequence_play(struct world *world, const char *job, uint64_t number,
                          int length)
{
    const char *played = job;
    struct work work = { 0 };
    struct story story;
    bool has_passed;

    story_init(&story, world);
    story_run_event(&story, &work,
                    "node 1 Datacenter=first;node 2;job task.Resources.MemoryMB=3000");
    story_run_event(&story, &work, job);
    for (int i = 0; i < length && !story.failure; i++, number /= NM_COUNT(pair_events)) {
        const char *event = pair_events[number % NM_COUNT(pair_events)];

        played = nm_arena_printf(story.arena, "%s | %.48s", played, event);
        story_run_event(&story, &work, event);
    }
    if (strstr(job, "batch"))
        story_run_event(&story, &work, "exit $live complete");
    story_check_forgetting(&story, &work);
    story_run_event(&story, &work,
                    "fails * Node.UpdateEligibility NodeID=$n2 Eligibility=ineligible");
    has_passed = !story.failure;
    if (!has_passed)
        print_error("%s | %s\n", played, story.failure);
    story_done(&story);
    return has_passed;
}

/* Plays a fixed sample of the sequences of events. EVENTS sets their length, and
 * SEQUENCES their number for each job, which is also the seed of the sample. A large
 * number selects all of them. */
static void health_agrees_with_the_work(void **state)
{
    int length = getenv("EVENTS") ? atoi(getenv("EVENTS")) : 3;
    uint64_t count = getenv("SEQUENCES") ? strtoull(getenv("SEQUENCES"), NULL, 10) : 20;
    uint64_t total = 1;
    int failures = 0;
    struct nm_rng rng;

    nm_rng_seed(&rng, count);
    for (int i = 0; i < length; i++)
        total *= NM_COUNT(pair_events);
    for (size_t job = 0; job < NM_COUNT(pair_jobs); job++) {
        struct story story;

        for (uint64_t left = NM_MIN(count, total); left;) {
            world_new_with_acl(state);
            story_init(&story, *state);
            story_run_step(&story, "as ''");
            story_run_step(&story, "call ACL.Bootstrap BootstrapSecret=$root");
            story_done(&story);
            /* Each restart reads the whole log of the server. */
            for (int i = 0; i < SEQUENCES_PER_SERVER && left; i++, left--) {
                uint64_t number = count < total ? nm_rng_u64(&rng) : left;

                failures += !sequence_play(*state, pair_jobs[job], number, length);
            }
            world_free(state);
        }
    }
    assert_int_equal(failures, 0);
}

#define STORIES(file)                                                                    \
    {                                                                                    \
        .name = file, .test_func = file_play, .initial_state = (char[])                  \
        {                                                                                \
            file                                                                         \
        }                                                                                \
    }

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        STORIES("disconnect"),
        STORIES("deployments"),
        STORIES("placement"),
        STORIES("jobs"),
        STORIES("volumes"),
        STORIES("access"),
        STORIES("held"),
        STORIES("order"),
        STORIES("safeguards"),
        STORIES("services"),
        STORIES("health"),
        STORIES("refused"),
        cmocka_unit_test(health_agrees_with_the_work),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    nm_log_set_level(NM_LOG_ERROR);
    world_heartbeat_ns = 2 * NM_SECOND;
    world_failover_ns = 30 * NM_SECOND;
    return cmocka_run_group_tests(tests, NULL, NULL);
}
