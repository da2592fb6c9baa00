/* SPDX-License-Identifier: Apache-2.0 */
/* Commands operator scheduler, autopilot and raft. */
#include "cli/cli_internal.h"
#include "model/model.h"

static const char *bool_to_text(bool b)
{
    return b ? "true" : "false";
}

/* ---- scheduler --------------------------------------------------------------------- */
#define SCHEDULER "/v1/operator/scheduler/configuration"

static void print_scheduler(const json_t *conf)
{
    static const char *const rows[][3] = {
        { "Memory Oversubscription", "", "MemoryOversubscriptionEnabled" },
        { "Reject Job Registration", "", "RejectJobRegistration" },
        { "Pause Eval Broker", "", "PauseEvalBroker" },
        { "Preemption System Scheduler", "PreemptionConfig", "SystemSchedulerEnabled" },
        { "Preemption Service Scheduler", "PreemptionConfig", "ServiceSchedulerEnabled" },
        { "Preemption Batch Scheduler", "PreemptionConfig", "BatchSchedulerEnabled" },
        { "Preemption SysBatch Scheduler", "PreemptionConfig",
          "SysBatchSchedulerEnabled" }
    };
    struct cli_table table = { 0 };

    cli_row(&table, "Scheduler Algorithm|%s", json_text(conf, "SchedulerAlgorithm"));
    for (size_t i = 0; i < NM_COUNT(rows); i++)
        cli_row(&table, "%s|%s", rows[i][0],
                bool_to_text(json_bool(*rows[i][1] ? json_member(conf, rows[i][1]) : conf,
                                       rows[i][2])));
    cli_row(&table, "Node Limit For Feasibility Checks|%lld",
            (long long)json_int(conf, "NodeLimitForFeasibilityChecks"));
    if (json_bool(conf, "FairShare")) /* Nomad does not have this setting */
        cli_row(&table, "Fair Share|true");
    cli_row(&table, "Modify Index|%lld", (long long)json_int(conf, "ModifyIndex"));
    cli_kv_print(&table);
}

int cli_operator_scheduler_get_config(struct cli *cli)
{
    json_t *answer = NULL;
    int r;

    if (cli_get(cli, &answer, SCHEDULER) < 0)
        return cli_fail("Error querying scheduler configuration: %s", cli->err.what);
    json_object_del(answer, "Index"); /* Nomad's client has another name for it */
    json_object_set_new(answer, "LastIndex", json_integer(0));
    json_object_set_new(answer, "RequestTime", json_integer(0));
    if (!cli_print_formatted(cli, answer, &r)) {
        r = 0;
        print_scheduler(json_member(answer, "SchedulerConfig"));
    }
    json_decref(answer);
    return r;
}

static void set_switch(struct cli *cli, json_t *conf, const char *option, const char *key)
{
    if (cli_given(cli, option))
        json_object_set_new(conf, key, json_boolean(cli_flag(cli, option)));
}

static void change_scheduler(struct cli *cli, json_t *conf)
{
    static const char *const own[][2] = {
        { "memory-oversubscription", "MemoryOversubscriptionEnabled" },
        { "reject-job-registration", "RejectJobRegistration" },
        { "fair-share", "FairShare" },
        { "pause-eval-broker", "PauseEvalBroker" }
    };
    static const char *const preempt[][2] = {
        { "preempt-batch-scheduler", "BatchSchedulerEnabled" },
        { "preempt-service-scheduler", "ServiceSchedulerEnabled" },
        { "preempt-sysbatch-scheduler", "SysBatchSchedulerEnabled" },
        { "preempt-system-scheduler", "SystemSchedulerEnabled" }
    };
    json_t *p = json_member(conf, "PreemptionConfig");
    int64_t n;

    if (cli_given(cli, "scheduler-algorithm"))
        json_object_set_new(conf, "SchedulerAlgorithm",
                            json_string(cli_value(cli, "scheduler-algorithm")));
    for (size_t i = 0; i < NM_COUNT(own); i++)
        set_switch(cli, conf, own[i][0], own[i][1]);
    for (size_t i = 0; p && i < NM_COUNT(preempt); i++)
        set_switch(cli, p, preempt[i][0], preempt[i][1]);
    if (cli_given(cli, "node-limit-for-feasibility-checks") &&
        nm_parse_i64(cli_value(cli, "node-limit-for-feasibility-checks"), &n) == 0)
        json_object_set_new(conf, "NodeLimitForFeasibilityChecks", json_integer(n));
}

int cli_operator_scheduler_set_config(struct cli *cli)
{
    const char *index = cli_value(cli, "check-index");
    json_t *answer = NULL, *result = NULL, *conf;
    uint64_t expected = 0;
    int64_t now;
    bool updated;
    int r;

    if (index && cli_parse_uint(cli, index, &expected) < 0)
        return cli_fail("Error parsing check-index value \"%s\": %s", index,
                        cli->err.what);
    if (cli_get(cli, &answer, SCHEDULER) < 0)
        return cli_fail("Error querying for current scheduler configuration: %s",
                        cli->err.what);
    conf = json_member(answer, "SchedulerConfig");
    now = json_int(conf, "ModifyIndex");
    if (index && expected != (uint64_t)now) {
        json_decref(answer);
        return cli_fail(
            "Error performing check index set: check-index %llu does not match does not "
            "match current state value %lld",
            (unsigned long long)expected, (long long)now);
    }
    change_scheduler(cli, conf);
    r = cli_put(cli, conf, &result, SCHEDULER "?cas=%lld", (long long)now);
    json_decref(answer);
    if (r < 0)
        return cli_fail("Error setting scheduler configuration: %s", cli->err.what);
    updated = json_bool(result, "Updated");
    json_decref(result);
    if (!updated)
        return cli_fail(
            "Another caller changed the scheduler configuration: run the command again");
    puts("Scheduler configuration updated!");
    return 0;
}

/* ---- autopilot --------------------------------------------------------------------- */
#define AUTOPILOT "/v1/operator/autopilot/configuration"

int cli_operator_autopilot_get_config(struct cli *cli)
{
    static const char *const keys[] = {
        "CleanupDeadServers",      "LastContactThreshold",
        "MaxTrailingLogs",         "MinQuorum",
        "ServerStabilizationTime", "EnableRedundancyZones",
        "DisableUpgradeMigration", "EnableCustomUpgrades"
    };
    static const char *const order[] = { "LastContactThreshold",
                                         "ServerStabilizationTime",
                                         "CleanupDeadServers",
                                         "MaxTrailingLogs",
                                         "MinQuorum",
                                         "EnableRedundancyZones",
                                         "DisableUpgradeMigration",
                                         "EnableCustomUpgrades" };
    json_t *answer = NULL, *conf;
    int r;

    if (cli_get(cli, &answer, AUTOPILOT) < 0)
        return cli_fail("Error querying Autopilot configuration: %s", cli->err.what);
    conf = cli_json_order_members(answer, order, NM_COUNT(order));
    json_decref(answer);
    if (!cli_print_formatted_line(cli, conf, &r)) {
        r = 0;
        for (size_t i = 0; i < NM_COUNT(keys); i++) {
            const json_t *value = json_member(conf, keys[i]);
            if (json_is_string(value))
                printf("%s = %s\n", keys[i], json_string_value(value));
            else if (json_is_boolean(value))
                printf("%s = %s\n", keys[i], bool_to_text(json_is_true(value)));
            else
                printf("%s = %lld\n", keys[i], (long long)json_int(conf, keys[i]));
        }
    }
    json_decref(conf);
    return r;
}

int cli_operator_autopilot_set_config(struct cli *cli)
{
    static const struct {
        const char *option, *key;
        enum cli_kind kind;
    } rows[] = { { "cleanup-dead-servers", "CleanupDeadServers", CLI_SWITCH },
                 { "disable-upgrade-migration", "DisableUpgradeMigration", CLI_SWITCH },
                 { "enable-redundancy-zones", "EnableRedundancyZones", CLI_SWITCH },
                 { "enable-custom-upgrades", "EnableCustomUpgrades", CLI_SWITCH },
                 { "last-contact-threshold", "LastContactThreshold", CLI_DURATION },
                 { "server-stabilization-time", "ServerStabilizationTime", CLI_DURATION },
                 { "max-trailing-logs", "MaxTrailingLogs", CLI_NUMBER },
                 { "min-quorum", "MinQuorum", CLI_NUMBER } };
    json_auto_t *updated = NULL;
    json_t *conf = NULL;
    int64_t n;
    int r;

    if (cli_get(cli, &conf, AUTOPILOT) < 0)
        return cli_fail("Error querying Autopilot configuration: %s", cli->err.what);
    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        const char *value = cli_value(cli, rows[i].option);
        if (!value)
            continue;
        if (rows[i].kind == CLI_SWITCH)
            set_switch(cli, conf, rows[i].option, rows[i].key);
        else if (rows[i].kind == CLI_DURATION)
            json_object_set_new(conf, rows[i].key, json_string(value));
        else if (nm_parse_i64(value, &n) == 0)
            json_object_set_new(conf, rows[i].key, json_integer(n));
    }
    r = cli_put(cli, conf, &updated, AUTOPILOT "?cas=%lld",
                (long long)json_int(conf, "ModifyIndex"));
    json_decref(conf);
    if (r < 0)
        return cli_fail("Error setting Autopilot configuration: %s", cli->err.what);
    if (json_is_false(updated))
        return cli_fail(
            "Another caller changed the Autopilot configuration: run the command again");
    puts("Configuration updated!");
    return 0;
}

static void print_health(struct cli *cli, const json_t *h)
{
    struct cli_table table = { 0 };
    json_t *s;
    size_t i;

    printf("Healthy: %s\nFailureTolerance: %lld\nLeader: %s\nVoters:  \n\t",
           bool_to_text(json_bool(h, "Healthy")),
           (long long)json_int(h, "FailureTolerance"), json_text(h, "Leader"));
    fputs(cli_join(cli, json_member(h, "Voters"), "\n"), stdout);
    puts("\nServers: ");
    cli_row(
        &table,
        "ID|Name|Address|SerfStatus|Version|Leader|Voter|Healthy|LastContact|LastTerm|"
        "LastIndex|StableSince");
    json_array_foreach (json_member(h, "Servers"), i, s)
        cli_row(&table, "%s|%s|%s|%s|%s|%s|%s|%s|%s|%lld|%lld|%s", json_text(s, "ID"),
                json_text(s, "Name"), json_text(s, "Address"), json_text(s, "SerfStatus"),
                json_text(s, "Version"), bool_to_text(json_bool(s, "Leader")),
                bool_to_text(json_bool(s, "Voter")),
                bool_to_text(json_bool(s, "Healthy")), json_text(s, "LastContact"),
                (long long)json_int(s, "LastTerm"), (long long)json_int(s, "LastIndex"),
                cli_go_time(cli, json_text(s, "StableSince")));
    cli_table_print(&table, "");
    json_array_foreach (json_member(h, "Servers"), i, s) {
        if (*json_text(s, "ClockOffset"))
            cli_warn("The clock of %s differs from that of the leader by %s. Synchronize "
                     "the clocks.",
                     json_text(s, "Name"), json_text(s, "ClockOffset"));
    }
}

static json_t *health_order_members(json_t *h)
{
    static const char *const own[] = { "Healthy", "FailureTolerance", "Servers", "Leader",
                                       "Voters" };
    static const char *const server[] = { "LastContact", "ID",         "Name",
                                          "Address",     "SerfStatus", "Version",
                                          "Leader",      "LastTerm",   "LastIndex",
                                          "Healthy",     "Voter",      "StableSince" };
    json_t *list = json_array(), *s, *out;
    size_t i;

    json_array_foreach (json_member(h, "Servers"), i, s)
        json_array_append_new(list, cli_json_order_members(s, server, NM_COUNT(server)));
    json_object_set_new(h, "Servers", list);
    out = cli_json_order_members(h, own, NM_COUNT(own));
    json_decref(h);
    return out;
}

int cli_operator_autopilot_health(struct cli *cli)
{
    /* an unhealthy cluster returns status 429 */
    struct cli_raw raw = { .method = "GET" };
    json_t *h;
    int r;

    if (cli_send(cli, &raw, "/v1/operator/autopilot/health") < 0)
        return cli_fail("Error querying Autopilot configuration: %s", cli->err.what);
    h = json_loadb((const char *)raw.answer.p, raw.answer.n, 0, NULL);
    if (!json_is_object(h) && cli_set_response_error(cli, &raw.answer) < 0)
        r = cli_fail("Error querying Autopilot configuration: %s", cli->err.what);
    else if (h = health_order_members(h), !cli_print_formatted_line(cli, h, &r)) {
        r = 0;
        print_health(cli, h);
    }
    json_decref(h);
    nm_buf_done(&raw.head);
    nm_buf_done(&raw.answer);
    return r;
}

/* ---- raft -------------------------------------------------------------------------- */
int cli_operator_raft_list_peers(struct cli *cli)
{
    struct cli_table table = { 0 };
    json_t *conf = NULL, *s;
    size_t i;

    if (cli_get(cli, &conf, "/v1/operator/raft/configuration%s",
                cli_flag(cli, "stale") ? "?stale=" : "") < 0)
        return cli_fail("Failed to retrieve raft configuration: %s", cli->err.what);
    cli_row(&table, "Node|ID|Address|State|Voter|RaftProtocol");
    json_array_foreach (json_member(conf, "Servers"), i, s)
        cli_row(&table, "%s|%s|%s|%s|%s|%s", json_text(s, "Node"), json_text(s, "ID"),
                json_text(s, "Address"), json_bool(s, "Leader") ? "leader" : "follower",
                bool_to_text(json_bool(s, "Voter")),
                json_is_integer(json_member(s, "RaftProtocol"))
                    ? nm_arena_printf(cli->arena, "%lld",
                                      (long long)json_int(s, "RaftProtocol"))
                    : json_text(s, "RaftProtocol"));
    cli_table_print(&table, "");
    json_decref(conf);
    return 0;
}

/* Prints a hint if the removed server is still running, because the leader will add it
 * again. */
static void hint_peer_alive(struct cli *cli, const char *id)
{
    json_t *answer = NULL, *m;
    size_t i;

    if (cli_get(cli, &answer, "/v1/agent/members") < 0)
        return;
    json_array_foreach (json_member(answer, "Members"), i, m) {
        if (!strcmp(json_text(json_member(m, "Tags"), "id"), id) &&
            nm_state_is(json_text(m, "Status"), NM_MEMBER_ALIVE))
            fprintf(stderr,
                    "This server considers %s alive. If its agent is running, it joins "
                    "again soon. Stop the agent first.\n",
                    json_text(m, "Name"));
    }
    json_decref(answer);
}

int cli_operator_raft_remove_peer(struct cli *cli)
{
    const char *id = nm_s(cli_value(cli, "peer-id"));

    if (!*id)
        return cli_fail("Missing peer id required");
    if (cli_delete(cli, NULL, "/v1/operator/raft/peer?id=%s", cli_esc(cli, id)) < 0)
        return cli_fail("Error removing peer: %s", cli->err.what);
    printf("Removed peer with id \"%s\"\n", id);
    fflush(stdout);
    hint_peer_alive(cli, id);
    return 0;
}

int cli_operator_raft_transfer_leadership(struct cli *cli)
{
    const char *id = nm_s(cli_value(cli, "peer-id")),
               *address = nm_s(cli_value(cli, "peer-address"));
    const char *which = *id ? "id" : "address", *value = *id ? id : address;

    if (*id && *address)
        return cli_fail(
            "Error transferring leadership to peer: cannot specify both -peer-id and "
            "-peer-address");
    if (!*value)
        return cli_fail(
            "Error transferring leadership to peer: an address or id is required for the "
            "destination peer");
    if (cli_put(cli, NULL, NULL, "/v1/operator/raft/transfer-leadership?%s=%s", which,
                cli_esc(cli, value)) < 0)
        return cli_fail("Error transferring leadership to peer: %s", cli->err.what);
    printf("Transferred leadership to peer with %s \"%s\"\n", which, value);
    return 0;
}
