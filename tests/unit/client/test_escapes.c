/* SPDX-License-Identifier: Apache-2.0 */
/* Tests what a malicious job cannot do on a client: use paths outside of its allocation,
 * read secrets of the agent, or run programs of the node. The launcher, which writes the
 * files, checks each path again: see tests/unit/launcher/test_files.c. */
#include "client/volumes/volumes.h"
#include "world.h"

#include "client/hooks/artifact.h"
#include "client/template/template_hook.h"

#define WORLD_TEST(f) cmocka_unit_test_setup_teardown(f, world_new, world_free)

/* Places an allocation with one task. `members` is the JSON of further members of the
 * task. */
static void place_task(struct world *world, const char *id, const char *members)
{
    _cleanup_free_ char *group = nm_asprintf(
        "{\"Name\":\"g\",\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"fake\",\"Config\":{},"
        "\"Env\":{\"UP\":\"../../..\"},\"Meta\":{\"up\":\"../../../..\"},"
        "\"RestartPolicy\":{\"Attempts\":0,\"Mode\":\"fail\"},%s}]}",
        members);

    world_put_alloc(world, alloc_new(id, "batch", group));
}

static bool events_contain(struct world *world, const char *id, const char *text)
{
    const struct nm_task_state *state = task_last_state(world, id, "t");

    for (uint32_t i = 0; state && i < state->events.n; i++)
        if (strstr(nm_s(NM_AT(nm_task_event, state->events, i)->display_message), text))
            return true;
    return false;
}

static void file_put(const struct world *world, const char *name, const char *text)
{
    _cleanup_free_ char *path = nm_asprintf("%s/%s", world->dir, name);
    FILE *file = fopen(path, "w");

    assert_non_null(file);
    assert_true(fputs(text, file) >= 0);
    assert_int_equal(fclose(file), 0);
}

/* Returns whether the file exists and has this text. */
static bool file_has(const struct world *world, const char *name, const char *text)
{
    _cleanup_free_ char *path = nm_asprintf("%s/%s", world->dir, name);
    char found[64] = "";
    FILE *file = fopen(path, "r");

    if (!file)
        return false;
    if (!fgets(found, sizeof found, file))
        found[0] = 0;
    fclose(file);
    return nm_streq(found, text);
}

/* Combines each member of a task that contains a path with each path that leads out of
 * the allocation. If the path is absolute after its variables are replaced, it refers to
 * the root folder of the task; otherwise it must be rejected. */
static void paths_cannot_leave_the_allocation(void **state)
{
    static const char *const members[][2] = {
        { "\"Templates\":[{\"EmbeddedTmpl\":\"inside\",\"DestPath\":\"", "\"}]" },
        { "\"Templates\":[{\"SourcePath\":\"", "\",\"DestPath\":\"local/x\"}]" },
        { "\"Templates\":[{\"EmbeddedTmpl\":\"{{ file \\\"",
          "\\\" }}\",\"DestPath\":\"local/x\"}]" },
        { "\"Artifacts\":[{\"GetterSource\":\"http://127.0.0.1:1/x\",\"RelativeDest\":\"",
          "\"}]" },
    };
    static const struct {
        const char *path;
        bool absolute;
    } ways[] = {
        { "../../x", false },
        { "local/../../../x", false },
        { "local//.././../../x", false },
        { "${UP}/x", false },
        { "${NOMAD_META_up}/x", false },
        { "${NOMAD_TASK_DIR}/../../../x", true },
        { "${NOMAD_ALLOC_DIR}/../../x", true },
        { "${NOMAD_SECRETS_DIR}/${UP}/x", true },
    };
    struct world *world = *state;

    file_put(world, "x", "outside");
    file_put(world, "alloc/x", "outside");
    world_start_client(world);
    for (size_t i = 0; i < NM_COUNT(members) * NM_COUNT(ways); i++) {
        size_t m = i / NM_COUNT(ways), way = i % NM_COUNT(ways);
        char id[NM_UUID_LEN + 1], read[80], text[400];

        snprintf(id, sizeof id, "11111111-0000-4000-8000-0000000000%02zu", i);
        snprintf(read, sizeof read, "alloc/%s/t/local/x", id);
        snprintf(text, sizeof text, "%s%s%s", members[m][0], ways[way].path,
                 members[m][1]);
        place_task(world, id, text);
        UNTIL(world, alloc_has_status(world, id, "failed") || fake_task_find("t"));
        if (!ways[way].absolute &&
            !events_contain(world, id, "outside the allocation's folder"))
            fail_msg("%s: %s", text, task_event_types(world, id, "t"));
        if (!file_has(world, "x", "outside") || !file_has(world, "alloc/x", "outside") ||
            file_has(world, read, "outside"))
            fail_msg("%s: the task can read or write a file outside of its allocation",
                     text);
        world_set_desired_status(world, id, "stop");
        UNTIL(world, !fake_task_find("t"));
    }
}

/* Templates can read the environment variables of their task, not those of the agent
 * (CVE-2019-14802). */
static void templates_cannot_read_the_agent_environment(void **state)
{
    static const char id[] = "11111111-0000-4000-8000-000000000001";
    struct world *world = *state;
    char path[160], text[128] = "";
    FILE *file;

    setenv("CONSUL_HTTP_TOKEN", "canary", 1);
    setenv("NOMAD_SECRET_DB", "canary", 1);
    world_start_client(world);
    place_task(world, id,
               "\"Templates\":[{\"DestPath\":\"local/x\",\"EmbeddedTmpl\":\"{{ env "
               "\\\"CONSUL_HTTP_TOKEN\\\" }}{{ env \\\"NOMAD_SECRET_DB\\\" }}{{ "
               "envOrDefault \\\"CONSUL_HTTP_TOKEN\\\" \\\"none\\\" }} {{ env \\\"UP\\\" "
               "}}\"}]");
    UNTIL(world, fake_task_find("t"));
    snprintf(path, sizeof path, "%s/alloc/%s/t/local/x", world->dir, id);
    file = fopen(path, "r");
    assert_non_null(file);
    assert_non_null(fgets(text, sizeof text, file));
    fclose(file);
    assert_string_equal(text, "none ../../..");
    unsetenv("CONSUL_HTTP_TOKEN");
    unsetenv("NOMAD_SECRET_DB");
}

/* Templates cannot call functions that run programs, write files or read data of the
 * node. Those of consul-template are disabled (GH-12312, GH-24541); those of sprig do not
 * exist (GH-25998). */
static void templates_cannot_use_dangerous_functions(void **state)
{
    static const char *const calls[][2] = {
        { "executeTemplate `x`", "function is disabled" },
        { "plugin `/bin/true`", "function is disabled" },
        { "`x` | writeToFile `/tmp/x` `` `` `0644`", "function is disabled" },
        { "sprig_env `HOME`", "\"sprig_env\" not defined" },
        { "sprig_expandenv `$HOME`", "\"sprig_expandenv\" not defined" },
        { "sprig_getHostByName `x`", "\"sprig_getHostByName\" not defined" },
    };
    struct world *world = *state;

    world_start_client(world);
    for (size_t i = 0; i < NM_COUNT(calls); i++) {
        char id[NM_UUID_LEN + 1], text[300];

        snprintf(id, sizeof id, "11111111-0000-4000-8000-0000000000%02zu", i);
        snprintf(text, sizeof text,
                 "\"Templates\":[{\"DestPath\":\"local/x\",\"EmbeddedTmpl\":\"{{ %s "
                 "}}\"}]",
                 calls[i][0]);
        place_task(world, id, text);
        UNTIL(world, alloc_has_status(world, id, "failed") || fake_task_find("t"));
        if (!events_contain(world, id, calls[i][1]))
            fail_msg("%s: %s", calls[i][0], task_event_types(world, id, "t"));
    }
}

/* A node runs no task with a driver that its operator has denied, even if the servers
 * place it there (CVE-2019-15928). */
static void denied_driver_runs_no_task(void **state)
{
    static const char *const options[][2] = { { "driver.denylist", "x,fake" },
                                              { "driver.allowlist", "x" } };
    static const char id[] = "11111111-0000-4000-8000-000000000001";
    struct world *world = *state;

    for (size_t i = 0; i < NM_COUNT(options); i++) {
        const char *key = options[i][0], *value = options[i][1];

        world->options = (nomad_map){ 1, &key, &value };
        world_start_client(world);
        place_task(world, id, "\"Leader\":false");
        UNTIL(world, alloc_has_status(world, id, "failed") || fake_started);
        assert_int_equal(fake_started, 0);
        assert_true(events_contain(world, id, "is not allowed on this node"));
        world_stop_client(world, true);
        nm_unref(nm_map_del(world->reports, id));
        world_remove_alloc(world, id);
        world->options = (nomad_map){ 0 };
    }
}

static void on_created(const struct nm_error *error, void *resp, void *arg)
{
    (void)resp;
    if (error)
        *(struct nm_error *)arg = *error;
    else
        nm_fail(arg, NM_EINVALID, "created");
}

/* Host volumes are created only by plugins that the node has found in its plugin folder,
 * whatever path the request contains (CVE-2026-7474). */
static void volume_plugin_name_cannot_be_a_path(void **state)
{
    static const char *const names[] = {
        "../../../../bin/sh", "/bin/sh", "./mkdir", "mkdir/../sh", "sh", "", ".",
    };
    struct world *world = *state;

    world_start_client(world);
    for (size_t i = 0; i < NM_COUNT(names); i++) {
        struct nm_client_host_volume_request *rq = NM_MAKE(nm_client_host_volume_request);
        struct nm_error error = { 0 };

        rq->id = "22222222-0000-4000-8000-000000000001";
        rq->name = "v";
        rq->plugin_id = names[i];
        rpc_local(world->serve, RPC_client_host_volume_create, rq, on_created, &error);
        nm_unref(rq);
        UNTIL(world, error.code);
        if (!strstr(error.what, "no such plugin"))
            fail_msg("\"%s\": %s", names[i], error.what);
    }
}

static void folder_private_is_refused(void **state)
{
    static const char *const members[] = {
        "\"Templates\":[{\"EmbeddedTmpl\":\"x\",\"DestPath\":\"private/stores\"}]",
        "\"Templates\":[{\"SourcePath\":\"/private/stores\",\"DestPath\":\"local/x\"}]",
        "\"Artifacts\":[{\"GetterSource\":\"http://127.0.0.1:1/x\","
        "\"RelativeDest\":\"${NOMAD_TASK_DIR}/../private\"}]",
    };
    struct world *world = *state;

    world_start_client(world);
    for (size_t i = 0; i < NM_COUNT(members); i++) {
        char id[NM_UUID_LEN + 1];

        snprintf(id, sizeof id, "11111111-0000-4000-8000-0000000000%02zu", i);
        place_task(world, id, members[i]);
        UNTIL(world, alloc_has_status(world, id, "failed") || fake_started);
        assert_true(events_contain(world, id, "belongs to the agent"));
    }
}

static void null_bytes_count_as_source_text(void **state)
{
    static const char id[] = "11111111-0000-4000-8000-000000000001";
    struct world *world = *state;
    char path[PATH_MAX];

    world_start_client(world);
    snprintf(path, sizeof path, "%s/%s", world->launcher.root, id);
    assert_int_equal(mkdir(path, 0755), 0);
    snprintf(path, sizeof path, "%s/%s/t", world->launcher.root, id);
    assert_int_equal(mkdir(path, 0755), 0);
    snprintf(path, sizeof path, "%s/%s/t/zeros", world->launcher.root, id);
    assert_int_equal(mknod(path, S_IFREG | 0644, 0), 0);
    assert_int_equal(truncate(path, 3 << 20), 0);
    place_task(world, id,
               "\"Templates\":[{\"SourcePath\":\"zeros\",\"DestPath\":\"local/a\"},"
               "{\"SourcePath\":\"zeros\",\"DestPath\":\"local/b\"},"
               "{\"SourcePath\":\"zeros\",\"DestPath\":\"local/c\"}]");
    UNTIL(world, alloc_has_status(world, id, "failed") || fake_started);
    assert_true(events_contain(world, id, "bytes of source text"));
}

static void count_record(const char *name, void *arg)
{
    (void)name;
    ++*(int *)arg;
}

static void saved_sources_are_limited_and_removed(void **state)
{
#define ID "11111111-0000-4000-8000-000000000001"
    static const char *const folders[] = { ID, ID "/t", ID "/new" };
    struct world *world = *state;
    struct nm_error error = { 0 };
    struct alloc_runner *alloc;
    char path[PATH_MAX];
    int record_count = 0;

    world_start_client(world);
    for (size_t i = 0; i < NM_COUNT(folders); i++) {
        snprintf(path, sizeof path, "%s/%s", world->launcher.root, folders[i]);
        assert_int_equal(mkdir(path, 0755), 0);
    }
    snprintf(path, sizeof path, "%s/" ID "/t/source", world->launcher.root);
    assert_int_equal(mknod(path, S_IFREG | 0644, 0), 0);
    place_task(world, ID,
               "\"Templates\":[{\"SourcePath\":\"source\",\"DestPath\":\"local/a\"},"
               "{\"SourcePath\":\"./source\",\"DestPath\":\"local/b\"},"
               "{\"SourcePath\":\"source\",\"DestPath\":\"local/c\"}]");
    UNTIL(world, alloc_has_status(world, ID, "running"));
    statedb_list(world->client->db, ".source", count_record, &record_count);
    assert_int_equal(record_count, 2);

    alloc = nm_map_get(world->client->allocs, ID);
    snprintf(path, sizeof path, "%s/" ID "/new/file", world->launcher.root);
    assert_int_equal(mknod(path, S_IFREG | 0644, 0), 0);
    assert_int_equal(truncate(path, 3 << 20), 0);
    assert_int_equal(template_sources_refresh(alloc, ID "/new", ID "/new/file",
                                              ID "/t/source", &error),
                     -NM_EINVALID);
    assert_non_null(strstr(error.what, "bytes of source text"));

    world_remove_alloc(world, ID);
    UNTIL(world, !nm_map_get(world->client->allocs, ID));
    record_count = 0;
    statedb_list(world->client->db, ".source", count_record, &record_count);
    assert_int_equal(record_count, 0);
#undef ID
}

/* Places an allocation whose tasks t0, t1 ... have the same template several times. */
static void place_templates(struct world *world, const char *id, int task_count,
                            int template_count, const char *text, bool is_env)
{
    _cleanup_(nm_buf_done) struct nm_buf group = { 0 };

    nm_buf_puts(&group, "{\"Name\":\"g\",\"Tasks\":[");
    for (int task = 0; task < task_count; task++) {
        nm_buf_printf(&group,
                      "%s{\"Name\":\"t%d\",\"Driver\":\"fake\",\"Config\":{},"
                      "\"RestartPolicy\":{\"Mode\":\"fail\"},\"Templates\":[",
                      task ? "," : "", task);
        for (int i = 0; i < template_count; i++)
            nm_buf_printf(&group,
                          "%s{\"DestPath\":\"local/%d\",\"Envvars\":%s,"
                          "\"EmbeddedTmpl\":\"%s\"}",
                          i ? "," : "", i, is_env ? "true" : "false", text);
        nm_buf_puts(&group, "]}");
    }
    nm_buf_puts(&group, "]}");
    world_put_alloc(world, alloc_new(id, "batch", nm_buf_cstr(&group)));
}

static bool any_task_reports(struct world *world, const char *id, const char *text)
{
    const struct nm_alloc *report = nm_map_get(world->reports, id);

    for (uint32_t task = 0; report && task < report->task_states.n; task++) {
        const struct nm_task_state *task_state = report->task_states.v[task];

        for (uint32_t i = 0; i < task_state->events.n; i++)
            if (strstr(NM_AT(nm_task_event, task_state->events, i)->display_message,
                       text))
                return true;
    }
    return false;
}

static int64_t read_stopped_clock(void)
{
    return 0;
}

static void null_bytes_count_for_all_tasks(void **state)
{
#define READER(name)                                                                     \
    "{\"Name\":\"" name "\",\"Driver\":\"fake\",\"Config\":{},\"Templates\":"            \
    "[{\"SourcePath\":\"../alloc/zeros\",\"DestPath\":\"local/a\"}]}"
    static const char id[] = "11111111-0000-4000-8000-000000000001";
    static const char group[] =
        "{\"Name\":\"g\",\"Tasks\":[" READER("a") "," READER("b") "," READER("c") "]}";
#undef READER
    struct world *world = *state;
    char path[PATH_MAX];

    world->template_cpu_ns = read_stopped_clock;
    world_start_client(world);
    snprintf(path, sizeof path, "%s/%s", world->launcher.root, id);
    assert_int_equal(mkdir(path, 0755), 0);
    snprintf(path, sizeof path, "%s/%s/alloc", world->launcher.root, id);
    assert_int_equal(mkdir(path, 0755), 0);
    snprintf(path, sizeof path, "%s/%s/alloc/zeros", world->launcher.root, id);
    assert_int_equal(mknod(path, S_IFREG | 0644, 0), 0);
    assert_int_equal(truncate(path, 3 << 20), 0);
    world_put_alloc(world, alloc_new(id, "batch", group));
    UNTIL(world, any_task_reports(world, id, "bytes of source text"));
}

static void templates_of_an_allocation_share_limits(void **state)
{
#define FIVE_TESTS                                                                       \
    "{{if .}}{{end}}{{if .}}{{end}}{{if .}}{{end}}{{if .}}{{end}}{{if .}}{{end}}"
    static const struct {
        int task_count, template_count;
        const char *text;
        bool is_env;
        const char *error;
    } cases[] = {
        { 1, 20, "{{ printf `%1000000d` 1 }}", false, "16777216 bytes of output" },
        { 4, 5, "{{ printf `%1000000d` 1 }}", false, "16777216 bytes of output" },
        { 2, 2, "{{ range 60000 }}" FIVE_TESTS FIVE_TESTS "{{ end }}", false,
          "4194304 steps" },
        { 1, 1, "{{ sprig_repeat 1025 `A` }}=1", true, "longer than 1024 bytes" },
        { 2, 3, "{{ sprig_repeat 10000 `A=1\\n` }}", true, "50000 lines" },
        { 1, 1, "{{ range loop 10001 }}{{ nomadVarExists (print .) }}{{ end }}", false,
          "10000 variables" },
    };
#undef FIVE_TESTS
    struct world *world = *state;

    world->template_cpu_ns = read_stopped_clock;
    world_start_client(world);
    for (size_t i = 0; i < NM_COUNT(cases); i++) {
        char id[NM_UUID_LEN + 1];

        snprintf(id, sizeof id, "11111111-0000-4000-8000-0000000000%02zu", i);
        place_templates(world, id, cases[i].task_count, cases[i].template_count,
                        cases[i].text, cases[i].is_env);
        UNTIL(world, alloc_has_status(world, id, "failed"));
        if (!any_task_reports(world, id, cases[i].error))
            fail_msg("no event contains \"%s\"", cases[i].error);
    }
    /* The limits are not those of the client. */
    place_task(world, "22222222-0000-4000-8000-000000000000",
               "\"Templates\":[{\"EmbeddedTmpl\":\"x\",\"DestPath\":\"local/x\"}]");
    UNTIL(world, fake_task_find("t"));
}

static void templates_can_collect_text(void **state)
{
    struct world *world = *state;
    const char *id = "11111111-0000-4000-8000-000000000000";

    world_start_client(world);
    place_templates(world, id, 1, 1,
                    "{{ $s := `` }}{{ $line := sprig_repeat 100 `x` }}"
                    "{{ range loop 1500 }}{{ $s = printf `%s%s` $s $line }}{{ end }}",
                    false);
    UNTIL(world, alloc_has_status(world, id, "failed") || fake_started);
    assert_int_equal(fake_started, 1);
}

/* Advances by a thousandth of the limit with each reading, so with each function call. */
static int64_t read_stepping_clock(void)
{
    static int64_t now_ns;

    return now_ns += TEMPLATE_CPU_SECONDS_MAX * NM_MILLISECOND;
}

/* Each task needs 60% of the limit. The second one must wait for three times as long. */
static void templates_share_cpu_time_and_pause(void **state)
{
    struct world *world = *state;
    const char *id = "11111111-0000-4000-8000-000000000000";
    int64_t start_ns;

    world->template_cpu_ns = read_stepping_clock;
    world_start_client(world);
    world_speed_up(world, 4 * TEMPLATE_CPU_SECONDS_MAX);
    start_ns = env_mono(world->env);
    place_templates(world, id, 2, 2, "{{ range 300 }}{{ print . }}{{ end }}", false);
    UNTIL(world, any_task_reports(world, id, "seconds of CPU time") || fake_started == 2);
    assert_true(any_task_reports(world, id, "seconds of CPU time"));
    assert_true(env_mono(world->env) - start_ns >
                TEMPLATE_CPU_SECONDS_MAX * NM_SECOND * 17 / 10);
}

static void ports_of_the_agent_are_refused(void **state)
{
    static const char *const cases[][2] = {
        { "none", "{\"Shared\":{\"Ports\":[{\"Value\":4646}]}}" },
        { "bridge", "{\"Tasks\":{\"t\":{\"Networks\":[{\"ReservedPorts\":"
                    "[{\"Value\":4646}]}]}}}" },
    };
    struct world *world = *state;

    world->agent_port = 4646;
    world_start_client(world);
    for (size_t i = 0; i < NM_COUNT(cases); i++) {
        _cleanup_free_ char *id = nm_asprintf("11111111-0000-4000-8000-%012zu", i);
        _cleanup_free_ char *group = nm_asprintf(
            "{\"Name\":\"g\",\"Networks\":[{\"Mode\":\"%s\"}],\"Tasks\":[%s]}",
            cases[i][0], task_json("t", "{}", ""));
        struct nm_alloc *alloc = alloc_new(id, "batch", group);

        assert_int_equal(nm_json_decode(&nm_allocated_resources_schema,
                                        (void *)alloc->allocated_resources, cases[i][1],
                                        strlen(cases[i][1]), NM_JSON_FULL,
                                        nm_arena_of(alloc), NM_UNREAD),
                         0);
        world_put_alloc(world, alloc);
        UNTIL(world, alloc_has_status(world, id, "failed") || fake_started);
        assert_true(events_contain(world, id, "listens on port 4646"));
    }
}

static void archives_cannot_change_private(void **state)
{
    struct world *world = *state;
    _cleanup_free_ char *file = nm_asprintf("%s/private", world->dir);

    assert_int_equal(artifact_check_merge(world->dir, "a/t", "a/t/private", NM_UNREAD),
                     0);
    file_put(world, "private", "");
    assert_true(artifact_check_merge(world->dir, "a/t", "a/t/private", NM_UNREAD) < 0);
    assert_true(artifact_check_merge(file, "a/t/private", "a/t/private", NM_UNREAD) < 0);
    assert_int_equal(artifact_check_merge(world->dir, "a/t", "a/t2/private", NM_UNREAD),
                     0);
    assert_int_equal(
        artifact_check_merge(world->dir, "a/t/local", "a/t/private", NM_UNREAD), 0);
}

static void volume_on_registered(const struct nm_error *error, void *response, void *done)
{
    (void)response;
    assert_null(error);
    *(bool *)done = true;
}

static void volume_register(struct world *world, const char *namespace)
{
    _cleanup_unref_ struct nm_client_host_volume_request *request =
        NM_MAKE(nm_client_host_volume_request);
    bool done = false;

    request->id = "22222222-0000-4000-8000-000000000001";
    request->name = "data";
    request->namespace = namespace;
    request->host_path = "/usr";
    rpc_local(world->serve, RPC_client_host_volume_register, request,
              volume_on_registered, &done);
    UNTIL(world, done);
}

/* The name of a deleted volume can belong to another namespace when a task starts. */
static void volume_of_another_namespace_is_refused(void **state)
{
    static const char group[] =
        "{\"Name\":\"g\",\"Volumes\":{\"v\":{\"Name\":\"v\",\"Type\":\"host\","
        "\"Source\":\"data\"}},\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"fake\","
        "\"Config\":{},\"VolumeMounts\":[{\"Volume\":\"v\",\"Destination\":\"/d\"}]}]}";
    const char *refused = "11111111-0000-4000-8000-000000000001";
    const char *accepted = "11111111-0000-4000-8000-000000000002";
    struct world *world = *state;

    world_start_client(world);
    volume_register(world, "other");
    host_volumes_done(world->client); /* The client must load the volume from its disk. */
    world->client->volumes = NULL;
    world_put_alloc(world, alloc_new(refused, "service", group));
    UNTIL(world, alloc_has_status(world, refused, "failed") || fake_started);
    assert_int_equal(fake_started, 0);
    assert_true(events_contain(world, refused, "belongs to another namespace"));

    /* An operator can register the volume again after the servers have lost it. */
    volume_register(world, "default");
    world_put_alloc(world, alloc_new(accepted, "service", group));
    UNTIL(world, fake_started);
}

/* Another task can write a source in alloc/, and so use the rights of its template. */
static void hardened_client_refuses_shared_sources(void **state)
{
    static const struct {
        const char *hardened, *namespaces, *source;
        bool has_sibling, is_refused;
    } cases[] = {
        { "true", "other", "../alloc/source", true, true },
        { "true", "", "${NOMAD_ALLOC_DIR}/source", true, true },
        { "true", "", "local/../../alloc/./source", true, true },
        { "true", "", "source", true, false },
        { "true", "", "../alloc/source", false, false },
        { "true", "default", "../alloc/source", true, false },
        { "false", "", "../alloc/source", true, false },
    };
    static const char *const folders[] = { "", "alloc", "t" };
    const char *keys[] = { "driver.hardened", "shared_templates.namespaces" };
    struct world *world = *state;

    for (size_t i = 0; i < NM_COUNT(cases); i++) {
        const char *values[] = { cases[i].hardened, cases[i].namespaces };
        _cleanup_free_ char *id = nm_asprintf("11111111-0000-4000-8000-%012zu", i);
        _cleanup_free_ char *group = nm_asprintf(
            "{\"Name\":\"g\",\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"fake\","
            "\"Config\":{},\"RestartPolicy\":{\"Mode\":\"fail\"},\"Templates\":["
            "{\"SourcePath\":\"%s\",\"DestPath\":\"local/a\"}]}%s]}",
            cases[i].source,
            cases[i].has_sibling ? ",{\"Name\":\"u\",\"Driver\":\"fake\",\"Config\":{}}"
                                 : "");
        char path[PATH_MAX];

        world->options = (nomad_map){ 2, keys, values };
        world_start_client(world);
        for (size_t k = 0; k < NM_COUNT(folders); k++) {
            snprintf(path, sizeof path, "%s/%s/%s", world->launcher.root, id, folders[k]);
            assert_int_equal(mkdir(path, 0755), 0);
            strcat(path, "/source");
            assert_int_equal(mknod(path, S_IFREG | 0644, 0), 0);
        }
        world_put_alloc(world, alloc_new(id, "batch", group));
        UNTIL(world, alloc_has_status(world, id, "failed") ||
                         events_contain(world, id, "Task started"));
        assert_int_equal(events_contain(world, id, keys[1]), cases[i].is_refused);
        assert_int_equal(events_contain(world, id, "Task started"), !cases[i].is_refused);
        world_remove_alloc(world, id);
        UNTIL(world, !nm_map_get(world->client->allocs, id));
        world_stop_client(world, true);
        world->options = (nomad_map){ 0 };
    }
}

static void node_files_need_a_listed_namespace(void **state)
{
    static const struct {
        const char *hardened, *namespaces, *namespace;
        bool is_refused;
    } cases[] = {
        { "true", NULL, "team", true },    { "true", NULL, "default", false },
        { "true", "team", "team", false }, { "true", "team", "default", true },
        { "false", NULL, "team", false },
    };
    const char *keys[] = { "driver.hardened", "node_files.namespaces" };
    struct world *world = *state;

    for (size_t i = 0; i < NM_COUNT(cases); i++) {
        const char *values[] = { cases[i].hardened, cases[i].namespaces };
        _cleanup_free_ char *id = nm_asprintf("11111111-0000-4000-8000-%012zu", i);
        struct nm_alloc *alloc =
            alloc_new(id, "batch",
                      "{\"Name\":\"g\",\"Tasks\":[{\"Name\":\"t\",\"Driver\":\"fake\","
                      "\"Config\":{},\"RestartPolicy\":{\"Mode\":\"fail\"},\"Templates\":"
                      "[{\"SourcePath\":\"/etc/passwd\",\"DestPath\":\"local/a\"}]}]}");

        alloc->namespace = cases[i].namespace;
        world->options = (nomad_map){ cases[i].namespaces ? 2 : 1, keys, values };
        world->template_any_file = true;
        world_start_client(world);
        world_put_alloc(world, alloc);
        UNTIL(world, alloc_has_status(world, id, "failed") ||
                         events_contain(world, id, "Task started"));
        assert_int_equal(events_contain(world, id, keys[1]), cases[i].is_refused);
        assert_int_equal(events_contain(world, id, "Task started"), !cases[i].is_refused);
        world_remove_alloc(world, id);
        UNTIL(world, !nm_map_get(world->client->allocs, id));
        world_stop_client(world, true);
        world->options = (nomad_map){ 0 };
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(paths_cannot_leave_the_allocation),
        WORLD_TEST(templates_cannot_read_the_agent_environment),
        WORLD_TEST(templates_cannot_use_dangerous_functions),
        WORLD_TEST(null_bytes_count_as_source_text),
        WORLD_TEST(saved_sources_are_limited_and_removed),
        WORLD_TEST(hardened_client_refuses_shared_sources),
        WORLD_TEST(node_files_need_a_listed_namespace),
        WORLD_TEST(null_bytes_count_for_all_tasks),
        WORLD_TEST(folder_private_is_refused),
        WORLD_TEST(templates_of_an_allocation_share_limits),
        WORLD_TEST(templates_can_collect_text),
        WORLD_TEST(templates_share_cpu_time_and_pause),
        WORLD_TEST(ports_of_the_agent_are_refused),
        WORLD_TEST(archives_cannot_change_private),
        WORLD_TEST(denied_driver_runs_no_task),
        WORLD_TEST(volume_plugin_name_cannot_be_a_path),
        WORLD_TEST(volume_of_another_namespace_is_refused),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
