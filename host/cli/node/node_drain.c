/* SPDX-License-Identifier: Apache-2.0 */
/* Command node drain: moves the allocations of a node to others, and monitors them.
 *
 * The command watches the node, to detect the end of the drain, and the node's
 * allocations. The command checks both each time the blocking query for the allocations
 * returns. */
#include "cli/cli_internal.h"

#include "base/clock.h"

struct watch {
    struct cli *c;
    const char *node;
    /* over: the drain has ended; deleted: all allocations have stopped */
    bool ignore_system, over, deleted;
    uint64_t node_index; /* index of the last answer about the node */
    struct nm_map *seen; /* maps allocation ID to its last state */
};

struct alloc_state {
    const char *status;
    bool migrating, stopping;
};

static bool alloc_is_running(const json_t *a)
{
    return !strcmp(json_text(a, "ClientStatus"), "running") ||
           !strcmp(json_text(a, "ClientStatus"), "pending");
}

/* Prints changes of an allocation. Returns true while it runs. */
static bool watch_update_alloc(struct watch *w, const json_t *a)
{
    struct alloc_state now = { nm_arena_str(w->c->arena, json_text(a, "ClientStatus")),
                               json_bool(json_member(a, "DesiredTransition"), "Migrate"),
                               !strcmp(json_text(a, "DesiredStatus"), "stop") };
    struct alloc_state *old = nm_map_get(w->seen, json_text(a, "ID"));

    if (!old && !alloc_is_running(a))
        return false; /* the allocation terminated before the drain */
    if (!old) {
        old = nm_arena_get(w->c->arena, sizeof *old);
        nm_map_put(w->seen, json_text(a, "ID"), old);
    } else if (strcmp(old->status, now.status)) {
        cli_print_event(w->c, "", "Alloc \"%s\" status %s -> %s", json_text(a, "ID"),
                        old->status, now.status);
    } else if (now.migrating && !old->migrating) {
        cli_print_event(w->c, "", "Alloc \"%s\" marked for migration",
                        json_text(a, "ID"));
    } else if (now.migrating && now.stopping && !old->stopping) {
        cli_print_event(w->c, "", "Alloc \"%s\" draining", json_text(a, "ID"));
    }
    *old = now;
    return alloc_is_running(a) &&
           !(w->ignore_system &&
             !strcmp(json_text(json_member(a, "Job"), "Type"), "system"));
}

static int watch_update_node(struct watch *w)
{
    json_t *n = NULL;

    /* While allocations run, the caller waits for their changes instead. */
    if (cli_get(w->c, &n, "/v1/node/%s?index=%llu&wait=1s", w->node,
                (unsigned long long)(w->deleted ? w->node_index : 0)) < 0)
        return cli_fail("Error monitoring node: %s", w->c->err.what);
    w->node_index = w->c->index;
    if (!strcmp(json_text(json_member(n, "LastDrain"), "Status"), "canceled")) {
        json_decref(n);
        return cli_fail(
            "The drain of node \"%s\" was canceled, so allocations can still run on it. "
            "To drain the node again, run: nomad node drain -enable %s",
            w->node, w->node);
    }
    if (!json_member(n, "DrainStrategy")) {
        cli_print_event(w->c, "", "Drain complete for node %s", w->node);
        w->over = true;
    } else if (!strcmp(json_text(n, "Status"), "down")) {
        json_decref(n);
        return cli_fail("Node \"%s\" down", w->node);
    }
    json_decref(n);
    return 0;
}

/* Monitors until the drain has ended and all allocations have stopped. `before` lists the
 * allocations of the node before the drain, or is NULL. Returns 0 or an exit code. */
static int drain_watch(struct cli *c, const char *node, bool ignore_system,
                       const json_t *before)
{
    struct watch w = {
        .c = c, .node = node, .ignore_system = ignore_system, .seen = nm_map_new()
    };
    uint64_t index = 0;
    int r = 0;

    for (size_t i = 0; i < json_array_size(before); i++)
        (void)watch_update_alloc(&w, json_array_get(before, i));
    cli_exit_on_interrupt();
    while (r == 0 && !(w.over && w.deleted)) {
        json_t *allocs = NULL, *a;
        size_t i, remaining = 0;

        if (!w.over)
            r = watch_update_node(&w);
        if (r == 0 && !w.deleted &&
            cli_get(c, &allocs, "/v1/node/%s/allocations?index=%llu&wait=1s", node,
                    (unsigned long long)index) < 0)
            r = cli_fail("Error monitoring allocations: %s", c->err.what);
        if (r || w.deleted)
            continue;
        index = c->index;
        json_array_foreach(allocs, i, a) remaining += watch_update_alloc(&w, a);
        json_decref(allocs);
        w.deleted = !remaining;
    }
    /* The token may not see all allocations, so this is reported only after the drain. */
    if (r == 0)
        cli_print_event(c, "", "All allocations on node \"%s\" have stopped", node);
    nm_map_free(w.seen);
    return r;
}

/* Checks the combination of options. Returns 0 or an exit code. */
static int options_check(const struct cli *c)
{
    bool on = cli_flag(c, "enable"), off = cli_flag(c, "disable"),
         force = cli_flag(c, "force");
    bool endless = cli_flag(c, "no-deadline");

    if (cli_flag(c, "monitor") && (on || off))
        return cli_usage_error(c,
                               "The -monitor flag cannot be used with the '-enable' or "
                               "'-disable' flags");
    if (on == off && !cli_flag(c, "monitor"))
        return cli_usage_error(
            c, "Either the '-enable' or '-disable' flag must be set, unless "
               "using '-monitor'");
    if (off &&
        (cli_given(c, "deadline") || force || endless || cli_flag(c, "ignore-system")))
        return cli_usage_error(c,
                               "-disable can't be combined with flags configuring drain "
                               "strategy");
    if (cli_given(c, "deadline") && (force || endless))
        return cli_usage_error(c,
                               "-deadline can't be combined with -force or -no-deadline");
    if (force && endless)
        return cli_usage_error(c, "-force and -no-deadline are mutually exclusive");
    return 0;
}

static json_t *drain_create_request(struct cli *c, const char *node, int64_t deadline)
{
    bool on = cli_flag(c, "enable");
    const char *const *metas, *m = cli_value(c, "m");
    size_t n = cli_list(c, "meta", &metas);
    json_t *spec = NULL, *meta = json_object();

    if (on)
        spec = json_pack("{s:I, s:b}", "Deadline",
                         (json_int_t)(cli_flag(c, "force")         ? -1
                                      : cli_flag(c, "no-deadline") ? 0
                                                                   : deadline),
                         "IgnoreSystemJobs", cli_flag(c, "ignore-system"));
    for (size_t i = 0; i < n; i++) {
        const char *eq = strchr(metas[i], '=');
        json_object_set_new(
            meta,
            eq ? nm_arena_strn(c->arena, metas[i], (size_t)(eq - metas[i])) : metas[i],
            json_string(eq ? eq + 1 : ""));
    }
    if (m)
        json_object_set_new(meta, "message", json_string(m));
    return json_pack("{s:s, s:o?, s:b, s:o}", "NodeID", node, "DrainSpec", spec,
                     "MarkEligible", !on && !cli_flag(c, "keep-ineligible"), "Meta",
                     meta);
}

static int drain_update(struct cli *c, const char *node, int64_t deadline)
{
    bool on = cli_flag(c, "enable"), follow = on && !cli_flag(c, "detach");
    const char *question = nm_arena_printf(c->arena,
                                           "Are you sure you want to %s drain mode for "
                                           "node \"%s\"?",
                                           on ? "enable" : "disable", node);
    json_auto_t *before = NULL;
    json_t *body;
    int r = cli_confirm(c, question);

    if (r == 0)
        puts("Canceling drain toggle");
    if (r <= 0)
        return r < 0;
    /* An allocation can stop before the monitor's first request. An error here must not
     * prevent the drain; the monitor reports it. */
    if (follow)
        (void)cli_get(c, &before, "/v1/node/%s/allocations", node);
    body = drain_create_request(c, node, deadline);
    r = cli_put(c, body, NULL, "/v1/node/%s/drain", node);
    json_decref(body);
    if (r < 0)
        return cli_fail("Error updating drain specification: %s", c->err.what);
    if (!follow) {
        printf("Node \"%s\" drain strategy %s\n", node, on ? "set" : "unset");
        return 0;
    }
    cli_print_event(c, "", "Press Ctrl-C to stop monitoring; the drain continues");
    cli_print_event(c, "", "Node \"%s\" drain strategy set", node);
    return drain_watch(c, node, cli_flag(c, "ignore-system"), before);
}

int cli_node_drain(struct cli *c)
{
    int64_t deadline = 0;
    const char *node;
    json_t *n = NULL;
    int r = options_check(c);

    if (r)
        return r;
    if (!c->args_n && !cli_flag(c, "self"))
        return cli_usage_error(c, c->cmd->args_text);
    if (nm_duration_parse(cli_value(c, "deadline"), &deadline) < 0)
        return cli_fail("Failed to parse deadline \"%s\": time: invalid duration \"%s\"",
                        cli_value(c, "deadline"), cli_value(c, "deadline"));
    if (deadline < 0)
        return cli_fail("A positive drain duration must be given");
    r = cli_find_node(c, "toggling drain mode", &n);
    if (r)
        return r;
    node = nm_arena_str(c->arena, json_text(n, "ID"));
    if (!cli_flag(c, "monitor")) {
        json_decref(n);
        return drain_update(c, node, deadline);
    }
    if (!json_member(n, "DrainStrategy") && !json_member(n, "LastDrain")) {
        json_decref(n);
        printf("No drain strategy set for node %s\n", node);
        return 0;
    }
    cli_print_event(c, "", "Monitoring node \"%s\": Ctrl-C to detach monitoring", node);
    r = drain_watch(c, node,
                    json_bool(json_member(n, "DrainStrategy"), "IgnoreSystemJobs"), NULL);
    json_decref(n);
    return r;
}
