/* SPDX-License-Identifier: Apache-2.0 */
/* Command node drain: moves the allocations of a node to others, and monitors them.
 *
 * The command watches the node, to detect the end of the drain, and the node's
 * allocations. The command checks both each time the blocking query for the allocations
 * returns. */
#include "cli/cli_internal.h"
#include "model/model.h"

#include "base/clock.h"

struct node_drain_watch {
    struct cli *cli;
    const char *node;
    const char *options; /* options that repeat the drain; NULL: they are unknown */
    /* over: the drain has ended; deleted: all drained allocations have stopped */
    bool over, deleted;
    bool is_node_down;
    uint64_t node_index; /* index of the last answer about the node */
    struct nm_map *seen; /* maps allocation ID to its last state */
};

struct alloc_state {
    const char *status;
    bool migrating, stopping;
};

static bool alloc_is_running(const json_t *a)
{
    return nm_state_is(json_text(a, "ClientStatus"), NM_ALLOC_RUNNING) ||
           nm_state_is(json_text(a, "ClientStatus"), NM_ALLOC_PENDING);
}

/* Prints changes of an allocation. Returns true if the monitor must wait for it. */
static bool watch_update_alloc(struct node_drain_watch *watch, const json_t *a)
{
    struct alloc_state now = {
        nm_arena_str(watch->cli->arena, json_text(a, "ClientStatus")),
        json_bool(json_member(a, "DesiredTransition"), "Migrate"),
        nm_state_is(json_text(a, "DesiredStatus"), NM_DESIRED_STOP)
    };
    struct alloc_state *old = nm_map_get(watch->seen, json_text(a, "ID"));

    if (!old && !alloc_is_running(a))
        return false; /* the allocation terminated before the drain */
    if (!old) {
        old = nm_arena_get(watch->cli->arena, sizeof *old);
        nm_map_put(watch->seen, json_text(a, "ID"), old);
    } else if (strcmp(old->status, now.status)) {
        cli_print_event(watch->cli, "", "Alloc \"%s\" status %s -> %s",
                        json_text(a, "ID"), old->status, now.status);
    } else if (now.migrating && !old->migrating) {
        cli_print_event(watch->cli, "", "Alloc \"%s\" marked for migration",
                        json_text(a, "ID"));
    } else if (now.migrating && now.stopping && !old->stopping) {
        cli_print_event(watch->cli, "", "Alloc \"%s\" draining", json_text(a, "ID"));
    }
    *old = now;
    /* The servers mark the allocations of a drain before they complete it. */
    return alloc_is_running(a) && (!watch->over || now.migrating || now.stopping);
}

/* Returns true unless the node has confirmed the end of the allocation. A lost allocation
 * does not count if the node has returned since then. */
static bool watch_alloc_can_run(const struct node_drain_watch *watch, const json_t *alloc)
{
    const char *status = json_text(alloc, "ClientStatus");

    if (nm_state_is(status, NM_ALLOC_LOST))
        return watch->is_node_down || nm_map_get(watch->seen, json_text(alloc, "ID"));
    return alloc_is_running(alloc) || nm_state_is(status, NM_ALLOC_UNKNOWN);
}

/* Formats the options of node drain that create this drain. Returns NULL without one. */
static const char *drain_format_options(struct cli *cli, const json_t *drain)
{
    int64_t deadline_ns = json_int(drain, "Deadline");
    const char *end = deadline_ns ? "-force" : "-no-deadline";
    char duration[40];

    if (!drain)
        return NULL;
    if (deadline_ns > 0) {
        nm_duration_text(deadline_ns, duration);
        end = nm_arena_printf(cli->arena, "-deadline %s", duration);
    }
    return nm_arena_printf(cli->arena, "%s%s", end,
                           json_bool(drain, "IgnoreSystemJobs") ? " -ignore-system" : "");
}

static int watch_fail_canceled(const struct node_drain_watch *watch)
{
    struct cli *cli = watch->cli;
    const char *remedy =
        "repeat 'nomad node drain -enable' with the options of that drain";

    if (watch->options)
        remedy =
            nm_arena_printf(cli->arena, "run: nomad node drain -enable %s %s",
                            watch->options, cli_format_object(cli, NULL, watch->node));
    return cli_fail("The drain of node \"%s\" was canceled, so allocations can still run "
                    "on it. To drain the node again, %s",
                    watch->node, remedy);
}

static int watch_update_node(struct node_drain_watch *watch)
{
    json_t *n = NULL;

    /* While allocations run, the caller waits for their changes instead. */
    if (cli_get(watch->cli, &n, "/v1/node/%s?index=%llu&wait=1s", watch->node,
                (unsigned long long)(watch->deleted ? watch->node_index : 0)) < 0)
        return cli_fail("Error monitoring node: %s", watch->cli->err.what);
    watch->node_index = watch->cli->index;
    watch->is_node_down = nm_state_is(json_text(n, "Status"), NM_NODE_DOWN);
    if (!strcmp(json_text(json_member(n, "LastDrain"), "Status"), "canceled")) {
        json_decref(n);
        return watch_fail_canceled(watch);
    }
    if (!json_member(n, "DrainStrategy")) {
        cli_print_event(watch->cli, "", "Drain complete for node %s", watch->node);
        watch->over = true;
    } else if (watch->is_node_down) {
        json_decref(n);
        return cli_fail("Node \"%s\" down", watch->node);
    } else {
        watch->options =
            drain_format_options(watch->cli, json_member(n, "DrainStrategy"));
    }
    json_decref(n);
    return 0;
}

static void drain_print_result(struct cli *cli, const char *node, size_t staying_count)
{
    if (staying_count)
        cli_print_event(cli, "",
                        "The drain has ended, but %zu allocation%s can still run on node "
                        "\"%s\"",
                        staying_count, staying_count == 1 ? "" : "s", node);
    else if (cli_token_reads_all_namespaces(cli))
        cli_print_event(cli, "", "All allocations on node \"%s\" have stopped", node);
    else
        cli_print_event(
            cli, "",
            "The allocations on node \"%s\" that this token can read have stopped", node);
    cli_hint_hidden_allocs(cli);
}

/* Monitors until the drain has ended and its allocations have stopped. `before` lists the
 * allocations of the node before the drain, or is NULL. Returns 0 or an exit code. */
static int drain_watch(struct cli *cli, const char *node, const json_t *drain,
                       const json_t *before)
{
    struct node_drain_watch watch = { .cli = cli,
                                      .node = node,
                                      .options = drain_format_options(cli, drain),
                                      .seen = nm_map_new() };
    size_t staying_count = 0;
    uint64_t index = 0;
    int r = 0;

    for (size_t i = 0; i < json_array_size(before); i++)
        (void)watch_update_alloc(&watch, json_array_get(before, i));
    cli_exit_on_interrupt();
    while (r == 0 && !(watch.over && watch.deleted)) {
        json_t *allocs = NULL, *a;
        size_t i, remaining = 0;

        if (!watch.over)
            r = watch_update_node(&watch);
        if (r == 0 && !watch.deleted &&
            cli_get(cli, &allocs, "/v1/node/%s/allocations?index=%llu&wait=1s", node,
                    (unsigned long long)index) < 0)
            r = cli_fail("Error monitoring allocations: %s", cli->err.what);
        if (r || watch.deleted)
            continue;
        index = cli->index;
        staying_count = 0;
        json_array_foreach (allocs, i, a) {
            remaining += watch_update_alloc(&watch, a);
            staying_count += watch_alloc_can_run(&watch, a);
        }
        json_decref(allocs);
        watch.deleted = !remaining;
    }
    /* The token may not see all allocations, so this is reported only after the drain. */
    if (r == 0)
        drain_print_result(cli, node, staying_count);
    nm_map_free(watch.seen);
    return r;
}

/* Checks the combination of options. Returns 0 or an exit code. */
static int options_check(const struct cli *cli)
{
    bool on = cli_flag(cli, "enable"), off = cli_flag(cli, "disable"),
         force = cli_flag(cli, "force");
    bool endless = cli_flag(cli, "no-deadline");

    if (cli_flag(cli, "monitor") && (on || off))
        return cli_usage_error(cli,
                               "The -monitor flag cannot be used with the '-enable' or "
                               "'-disable' flags");
    if (on == off && !cli_flag(cli, "monitor"))
        return cli_usage_error(
            cli, "Either the '-enable' or '-disable' flag must be set, unless "
                 "using '-monitor'");
    if (off && (cli_given(cli, "deadline") || force || endless ||
                cli_flag(cli, "ignore-system")))
        return cli_usage_error(cli,
                               "-disable can't be combined with flags configuring drain "
                               "strategy");
    if (cli_given(cli, "deadline") && (force || endless))
        return cli_usage_error(cli,
                               "-deadline can't be combined with -force or -no-deadline");
    if (force && endless)
        return cli_usage_error(cli, "-force and -no-deadline are mutually exclusive");
    if (cli_flag(cli, "monitor") && (cli_given(cli, "deadline") || force || endless))
        cli_warn(
            "With -monitor, the deadline does not change. To change it, use -enable");
    return 0;
}

static json_t *drain_create_request(struct cli *cli, const char *node, int64_t deadline)
{
    bool on = cli_flag(cli, "enable");
    const char *const *metas, *m = cli_value(cli, "m");
    size_t n = cli_list(cli, "meta", &metas);
    json_t *spec = NULL, *meta = json_object();

    if (on)
        spec = json_pack("{s:I, s:b}", "Deadline",
                         (json_int_t)(cli_flag(cli, "force")         ? -1
                                      : cli_flag(cli, "no-deadline") ? 0
                                                                     : deadline),
                         "IgnoreSystemJobs", cli_flag(cli, "ignore-system"));
    for (size_t i = 0; i < n; i++) {
        const char *eq = strchr(metas[i], '=');
        json_object_set_new(
            meta,
            eq ? nm_arena_strn(cli->arena, metas[i], (size_t)(eq - metas[i])) : metas[i],
            json_string(eq ? eq + 1 : ""));
    }
    if (m)
        json_object_set_new(meta, "message", json_string(m));
    return json_pack("{s:s, s:o?, s:b, s:o}", "NodeID", node, "DrainSpec", spec,
                     "MarkEligible", !on && !cli_flag(cli, "keep-ineligible"), "Meta",
                     meta);
}

static int drain_update(struct cli *cli, const char *node, int64_t deadline)
{
    bool on = cli_flag(cli, "enable"), follow = on && !cli_flag(cli, "detach");
    const char *question = nm_arena_printf(cli->arena,
                                           "Are you sure you want to %s drain mode for "
                                           "node \"%s\"?",
                                           on ? "enable" : "disable", node);
    json_auto_t *before = NULL;
    json_auto_t *body = NULL;
    int r = cli_confirm(cli, question);

    if (r == 0)
        puts("Canceling drain toggle");
    if (r <= 0)
        return r < 0;
    /* An allocation can stop before the monitor's first request. An error here must not
     * prevent the drain; the monitor reports it. */
    if (follow)
        (void)cli_get(cli, &before, "/v1/node/%s/allocations", node);
    body = drain_create_request(cli, node, deadline);
    r = cli_put(cli, body, NULL, "/v1/node/%s/drain", node);
    if (r < 0)
        return cli_fail("Error updating drain specification: %s", cli->err.what);
    if (!follow) {
        printf("Node \"%s\" drain strategy %s\n", node, on ? "set" : "unset");
        return 0;
    }
    cli_print_event(cli, "", "Press Ctrl-C to stop monitoring; the drain continues");
    cli_print_event(cli, "", "Node \"%s\" drain strategy set", node);
    return drain_watch(cli, node, json_member(body, "DrainSpec"), before);
}

int cli_node_drain(struct cli *cli)
{
    int64_t deadline = 0;
    const char *node;
    json_t *n = NULL;
    int r = options_check(cli);

    if (r)
        return r;
    if (!cli->args_n && !cli_flag(cli, "self"))
        return cli_usage_error(cli, cli->cmd->args_text);
    if (nm_duration_parse(cli_value(cli, "deadline"), &deadline) < 0)
        return cli_fail("Failed to parse deadline \"%s\": time: invalid duration \"%s\"",
                        cli_value(cli, "deadline"), cli_value(cli, "deadline"));
    if (deadline <= 0) /* For the servers, 0 means no deadline. */
        return cli_fail("A positive drain duration must be given");
    r = cli_find_node(cli, "toggling drain mode", &n);
    if (r)
        return r;
    node = nm_arena_str(cli->arena, json_text(n, "ID"));
    if (!cli_flag(cli, "monitor")) {
        json_decref(n);
        return drain_update(cli, node, deadline);
    }
    if (!json_member(n, "DrainStrategy") && !json_member(n, "LastDrain")) {
        json_decref(n);
        printf("No drain strategy set for node %s\n", node);
        return 0;
    }
    cli_print_event(cli, "", "Monitoring node \"%s\": Ctrl-C to detach monitoring", node);
    r = drain_watch(cli, node, json_member(n, "DrainStrategy"), NULL);
    json_decref(n);
    return r;
}
