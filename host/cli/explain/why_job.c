/* SPDX-License-Identifier: Apache-2.0 */
/* Explains why a job does not run, in addition to the output of Nomad's commands: the
 * last problem of its tasks, and the node that lacks the least capacity. These hints are
 * printed to stderr, so that scripts are not affected. */
#include "cli/cli_internal.h"
#include "model/model.h"

#include "base/clock.h"
#include "jobspec/jobspec.h"

/* a task whose last restart is older than this counts as healthy */
#define RECENT_NS (10 * NM_MINUTE)
#define PROBLEMS_MAX 5 /* limit of printed problems */

/* ---- tasks ------------------------------------------------------------------------- */
/* Returns true if the task should run, but does not, or was restarted recently. */
static bool task_is_failing(const json_t *alloc, const json_t *state)
{
    const json_t *events = json_member(state, "Events");
    size_t n = json_array_size(events);
    int64_t last = n ? json_int(json_array_get(events, n - 1), "Time") : 0;

    if (nm_has_suffix(json_text(state, "Paused"), "_pause"))
        return false;
    return nm_state_is(json_text(alloc, "DesiredStatus"), NM_DESIRED_RUN) &&
           (!nm_state_is(json_text(state, "State"), NM_TASK_RUNNING) ||
            json_is_false(
                json_member(json_member(alloc, "DeploymentStatus"), "Healthy")) ||
            (json_int(state, "Restarts") && nm_now_ns() - last < RECENT_NS));
}

/* Adds the check that `text` names to `checks`. Returns false if it was there. The answer
 * of a check can differ each time, so it is not compared. */
static bool checks_add(struct cli *cli, struct nm_map *checks, const char *text)
{
    const char *answer = strstr(text, "\" fails: ");

    return !answer ||
           !nm_map_put(checks, nm_arena_strn(cli->arena, text, (size_t)(answer - text)),
                       cli);
}

static void hint_task(struct cli *cli, const json_t *alloc, const char *task,
                      const json_t *event, struct nm_map *checks)
{
    const char *id = cli_id(cli, json_text(alloc, "ID")),
               *text = json_text(event, "DisplayMessage"),
               *variable = cli_variable_advice(cli, alloc, text, "\n    "),
               *check = cli_find_failing_check(cli, alloc, event),
               *port = cli_find_port_conflict(cli, alloc, event), *lines = "";

    fprintf(stderr, "\n==> Task \"%s\" of allocation \"%s\", %s: %s%s%s\n", task, id,
            cli_time(cli, json_int(event, "Time")), json_text(event, "Type"),
            *text ? ": " : "", text);
    if (check && checks_add(cli, checks, check))
        fprintf(stderr, "    %s\n", check);
    if (port)
        fprintf(stderr, "    %s\n", port);
    if (cli_exit_advice(event))
        fprintf(stderr, "    %s\n", cli_exit_advice(event));
    if (variable)
        lines = nm_arena_printf(cli->arena, "    %s\n", variable);
    else if (!strcmp(json_text(event, "Type"), "Terminated"))
        fprintf(stderr, "    %s\n", cli_find_task_output(cli, alloc, task, &lines));
    fputs(lines, stderr);
}

static void hint_tasks(struct cli *cli, const json_t *allocs, const json_t *health)
{
    _cleanup_(nm_map_freep) struct nm_map *checks = nm_map_new();
    struct nm_map *reported = nm_map_new();
    const char *task;
    json_t *a, *state;
    size_t i;

    checks_add(cli, checks, json_text(health, "Reason"));
    json_array_foreach ((json_t *)(uintptr_t)allocs, i, a)
        json_object_foreach (json_member(a, "TaskStates"), task, state) {
            const json_t *e =
                task_is_failing(a, state) ? cli_find_task_reason(a, task) : NULL;
            const char *key = nm_arena_printf(cli->arena, "%s/%s", task,
                                              json_text(e, "DisplayMessage"));

            if (!e || nm_map_get(reported, key) || nm_map_count(reported) == PROBLEMS_MAX)
                continue;
            nm_map_put(reported, key, cli);
            hint_task(cli, a, task, e, checks);
        }
    nm_map_free(reported);
}

/* ---- capacity ---------------------------------------------------------------------- */
struct cluster_capacity {
    double cpu, memory, disk, cores; /* MHz, MiB, number of cores */
};

/* Converts an object of a response to a struct of its schema. Missing or invalid members
 * are zero. */
static void *object_from_json(struct cli *cli, const struct nomad_schema *schema,
                              const json_t *value)
{
    _cleanup_free_ char *text = json_dumps(value, JSON_COMPACT | JSON_ENCODE_ANY);
    void *o = nm_new_(schema, cli->arena);

    if (text)
        (void)nm_json_decode(schema, o, text, strlen(text), NM_JSON_HTTP, cli->arena,
                             NM_UNREAD);
    return o;
}

static struct cluster_capacity resources_of_group(struct resource_amounts amounts)
{
    return (struct cluster_capacity){ (double)amounts.cpu, (double)amounts.memory,
                                      (double)amounts.disk, (double)amounts.cores };
}

static struct cluster_capacity group_get_resources(struct cli *cli, const json_t *group)
{
    return resources_of_group(
        res_of_group(object_from_json(cli, &nm_task_group_schema, group), false));
}

/* Returns the free capacity of a node. */
static struct cluster_capacity
node_get_free_resources(struct cli *cli, const json_t *node, const json_t *allocs)
{
    const json_t *all = json_member(node, "NodeResources"),
                 *kept = json_member(node, "ReservedResources");
    struct cluster_capacity
        capacity = { json_double(json_member(all, "Cpu"), "CpuShares") -
                         json_double(json_member(kept, "Cpu"), "CpuShares"),
                     json_double(json_member(all, "Memory"), "MemoryMB") -
                         json_double(json_member(kept, "Memory"), "MemoryMB"),
                     json_double(json_member(all, "Disk"), "DiskMB") -
                         json_double(json_member(kept, "Disk"), "DiskMB"),
                     (double)json_array_size(
                         json_member(json_member(all, "Cpu"), "ReservableCpuCores")) },
        taken;
    const char *name;
    json_t *a, *t;
    size_t i;

    json_array_foreach ((json_t *)(uintptr_t)allocs, i, a) {
        if (strcmp(json_text(a, "NodeID"), json_text(node, "ID")))
            continue;
        taken = resources_of_group(res_of_allocated(object_from_json(
            cli, &nm_allocated_resources_schema, json_member(a, "AllocatedResources"))));
        capacity.disk -= taken.disk;
        capacity.cpu -= taken.cpu;
        capacity.memory -= taken.memory;
        json_object_foreach (json_member(json_member(a, "AllocatedResources"), "Tasks"),
                             name, t) {
            capacity.cores -= (double)json_array_size(
                json_member(json_member(t, "Cpu"), "ReservedCores"));
        }
    }
    return capacity;
}

static double missing_share(double want, double has)
{
    return want > has ? (want - has) / want : 0;
}

static void hint_nearest_node(struct cli *cli, const json_t *job, const json_t *group,
                              const json_t *nodes, const json_t *allocs)
{
    struct cluster_capacity want = group_get_resources(cli, group), best = { 0 };
    const json_t *nearest = NULL;
    double least = 0;
    json_t *n;
    size_t i;

    json_array_foreach ((json_t *)(uintptr_t)nodes, i, n) {
        struct cluster_capacity has;
        double far;
        if (!cli_job_allows_node(job, n))
            continue;
        has = node_get_free_resources(cli, n, allocs);
        far = missing_share(want.cpu, has.cpu) + missing_share(want.memory, has.memory) +
              missing_share(want.disk, has.disk) + missing_share(want.cores, has.cores);
        if (!nearest || far < least) {
            nearest = n;
            least = far;
            best = has;
        }
    }
    if (!nearest || least <= 0)
        return; /* capacity is free by now, or was not the reason for the failure */
    fprintf(cli_hint_stream(cli),
            "\n==> No node has enough free resources "
            "for " CLI_GROUPS ". The nearest is \"%s\"",
            json_text(nearest, "Name"));
    if (want.cpu > best.cpu)
        fprintf(cli_hint_stream(cli), "; CPU: %.0f MHz required, %.0f free", want.cpu,
                best.cpu);
    if (want.cores > best.cores)
        fprintf(cli_hint_stream(cli), "; cores: %.0f required, %.0f free", want.cores,
                best.cores);
    if (want.memory > best.memory)
        fprintf(cli_hint_stream(cli), "; memory: %s required, %s free",
                cli_bytes(cli, want.memory * 1048576),
                cli_bytes(cli, best.memory * 1048576));
    if (want.disk > best.disk)
        fprintf(cli_hint_stream(cli), "; disk: %s required, %s free",
                cli_bytes(cli, want.disk * 1048576), cli_bytes(cli, best.disk * 1048576));
    fputs(".\n", cli_hint_stream(cli));
}

/* Prints a hint about a driver that no suitable node has: the error that the nodes report
 * for it, and the drivers that they do have. */
static void hint_driver(struct cli *cli, const json_t *job, const char *driver,
                        const json_t *nodes)
{
    const char *reason = "", *others = "", *name;
    json_t *n, *other;
    size_t i;

    json_array_foreach ((json_t *)(uintptr_t)nodes, i, n) {
        const json_t *d = json_member(json_member(n, "Drivers"), driver);

        if (!cli_job_allows_node(job, n))
            continue;
        if (json_bool(d, "Detected") && json_bool(d, "Healthy"))
            return;
        if (*reason || *others)
            continue;
        reason = json_text(d, "HealthDescription");
        json_object_foreach (json_member(n, "Drivers"), name, other)
            if (json_bool(other, "Healthy"))
                others = nm_arena_printf(cli->arena, "%s%s%s", others,
                                         *others ? ", " : "", name);
    }
    fprintf(cli_hint_stream(cli), "\n==> No node has the driver \"%s\"%s%s%s", driver,
            *reason ? ": " : "", reason,
            *reason && strchr(".?!", reason[strlen(reason) - 1]) ? "" : ".");
    if (*others)
        fprintf(cli_hint_stream(cli), " Available drivers: %s.", others);
    fputc('\n', cli_hint_stream(cli));
}

static void hint_drivers(struct cli *cli, const json_t *job, const json_t *group,
                         const json_t *nodes)
{
    json_t *t;
    size_t i;

    json_array_foreach (json_member(group, "Tasks"), i, t)
        hint_driver(cli, job, json_text(t, "Driver"), nodes);
}

/* Returns true if only missing capacity prevents the placement. */
static bool metric_is_resource_shortage(const json_t *metric)
{
    return json_object_size(json_member(metric, "DimensionExhausted")) &&
           !json_int(metric, "NodesFiltered");
}

/* Prints hints for one group that was not placed. */
static void hint_group(struct cli *cli, const json_t *job, const json_t *group,
                       const json_t *metric, const json_t *nodes, const json_t *allocs)
{
    if (json_int(metric, "NodesFiltered") && cli_hint_mesh(cli, job, group))
        return; /* other hints would not help */
    if (json_int(json_member(metric, "ConstraintFiltered"), "missing drivers") > 0)
        hint_drivers(cli, job, group, nodes);
    cli_hint_storage_filtered(cli, metric);
    cli_hint_filtered(cli, job, group, metric, nodes);
    /* The metric does not say which nodes were filtered. */
    if (metric_is_resource_shortage(metric) ||
        cli_job_awaits_own_port(job, metric, nodes, allocs))
        cli_hint_ports(cli, job, metric, nodes, allocs);
    if (metric_is_resource_shortage(metric))
        hint_nearest_node(cli, job, group, nodes, allocs);
}

/* ---- hints that several groups share ----------------------------------------------- */
#define NAMED 3    /* limit of group names for one reason */
#define REASONS 10 /* limit of printed reasons */

struct placement_reason {
    const char *text; /* contains CLI_GROUPS in place of the names */
    const char *names;
    int groups;
};

struct placement_reasons {
    struct placement_reason v[REASONS];
    int n, more;
};

static void add_reason(struct cli *cli, struct placement_reasons *all, const char *text,
                       const char *group)
{
    struct placement_reason *reason = all->v;

    while (reason < all->v + all->n && strcmp(reason->text, text) != 0)
        reason++;
    if (reason == all->v + REASONS) {
        all->more++;
        return;
    }
    if (reason == all->v + all->n) {
        *reason = (struct placement_reason){ nm_arena_str(cli->arena, text), "", 0 };
        all->n++;
    }
    if (reason->groups < NAMED)
        reason->names = nm_arena_printf(cli->arena, "%s%s%s", reason->names,
                                        reason->groups ? ", " : "", group);
    reason->groups++;
}

/* Adds the hints of one group. Each of them begins with an arrow. */
static void add_reasons(struct cli *cli, struct placement_reasons *all, char *said,
                        const char *group)
{
    static const char arrow[] = "\n==> ";

    for (char *next; said; said = next) {
        next = *said ? nm_find_text(said + 1, arrow) : NULL; /* the text can be empty */
        if (next)
            *next = '\0';
        if (*said)
            add_reason(cli, all, said, group);
        if (next)
            *next = '\n';
    }
}

static void hint_reasons(const struct placement_reasons *all)
{
    for (int i = 0; i < all->n; i++) {
        const struct placement_reason *reason = &all->v[i];
        const char *at = strstr(reason->text, CLI_GROUPS);

        if (!at) {
            fputs(reason->text, stderr);
            continue;
        }
        fwrite(reason->text, 1, (size_t)(at - reason->text), stderr);
        if (reason->groups == 1)
            fprintf(stderr, "group \"%s\"", reason->names);
        else
            fprintf(stderr, "%d groups (%s%s)", reason->groups, reason->names,
                    reason->groups > NAMED ? ", ..." : "");
        fputs(at + 1, stderr);
    }
    if (all->more)
        fprintf(stderr,
                "\n==> There are %d more reasons. When these are solved, run this "
                "command again\n",
                all->more);
}

static void hint_groups(struct cli *cli, const json_t *job, const json_t *failed,
                        const json_t *nodes, const json_t *allocs)
{
    struct placement_reasons all = { .n = 0 };
    json_t *g;
    size_t i;

    json_array_foreach (json_member(job, "TaskGroups"), i, g) {
        const json_t *metric = json_member(failed, json_text(g, "Name"));
        struct cli quiet = *cli;
        char *said = NULL;
        size_t n;

        if (!metric || !(quiet.hint_stream = open_memstream(&said, &n)))
            continue;
        hint_group(&quiet, job, g, metric, nodes, allocs);
        fclose(quiet.hint_stream);
        cli->curl = quiet.curl;
        add_reasons(cli, &all, said, json_text(g, "Name"));
        free(said);
    }
    hint_reasons(&all);
}

bool cli_hint_unplaced(struct cli *cli, const json_t *job, const json_t *eval)
{
    const json_t *failed = json_member(eval, "FailedTGAllocs");
    json_t *nodes = NULL, *allocs = NULL, *metric;
    struct cli all;
    bool needs_capacity = false, is_self_blocked = false;
    const char *name;

    json_object_foreach ((json_t *)(uintptr_t)failed, name, metric)
        needs_capacity |= json_object_size(json_member(metric, "DimensionExhausted")) > 0;
    if (!json_object_size(failed) || !cli_hints_enabled())
        return false;
    fflush(stdout);
    cli_hint_quota(cli, job, failed);
    all = *cli;
    all.ns = "*"; /* allocations of all namespaces use the capacity */
    if (cli_get(&all, &nodes, "/v1/nodes?resources=true") == 0 &&
        (!needs_capacity ||
         cli_get(
             &all, &allocs, "/v1/allocations?resources=true&task_states=false&filter=%s",
             cli_esc(cli, "ClientStatus != \"complete\" and ClientStatus != \"failed\" "
                          "and ClientStatus != \"lost\"")) == 0))
        hint_groups(&all, job, failed, nodes, allocs);
    cli->curl = all.curl;
    json_object_foreach ((json_t *)(uintptr_t)failed, name, metric)
        is_self_blocked |= cli_job_awaits_own_port(job, metric, nodes, allocs);
    json_decref(nodes);
    json_decref(allocs);
    return is_self_blocked;
}

/* If the job runs a storage plugin, prints the plugin's problems. A plugin can be
 * unresponsive although its task runs. */
static void hint_storage(struct cli *cli, const json_t *job)
{
    json_t *g, *t;
    size_t i, k;

    json_array_foreach (json_member(job, "TaskGroups"), i, g)
        json_array_foreach (json_member(g, "Tasks"), k, t)
            cli_hint_storage(cli, json_text(json_member(t, "CSIPluginConfig"), "ID"));
}

void cli_hint_job(struct cli *cli, const json_t *job, const json_t *health,
                  const json_t *allocs, const json_t *failing)
{
    if (!cli_hints_enabled())
        return;
    fflush(stdout);
    if (json_bool(job, "Stop")) {
        fprintf(
            stderr,
            "\n==> The job was stopped. To run it again: nomad job start "
            "%s\n",
            cli_format_object(cli, json_text(job, "Namespace"), json_text(job, "ID")));
        return;
    }
    hint_tasks(cli, allocs, health);
    hint_storage(cli, job);
    if (failing)
        cli_hint_unplaced(cli, job, failing);
}

void cli_hint_alloc(struct cli *cli, const json_t *alloc)
{
    json_t *one = json_pack("[O]", alloc);

    if (cli_hints_enabled()) {
        fflush(stdout);
        hint_tasks(cli, one, NULL);
    }
    json_decref(one);
}

void cli_hint_eval(struct cli *cli, const json_t *eval)
{
    json_t *job = NULL;

    if (json_object_size(json_member(eval, "FailedTGAllocs")) && cli_hints_enabled() &&
        cli_get(cli, &job, "/v1/job/%s", cli_esc(cli, json_text(eval, "JobID"))) == 0 &&
        !json_bool(job, "Stop"))
        cli_hint_unplaced(cli, job, eval);
    json_decref(job);
}

void cli_hint_quota(struct cli *cli, const json_t *job, const json_t *failed)
{
    const char *group, *first = NULL, *what = "", *name;
    json_t *metric, *ns = NULL;
    int groups = 0;

    json_object_foreach ((json_t *)(uintptr_t)failed, group, metric) {
        const json_t *hit = json_member(metric, "QuotaExhausted");

        if (!json_array_size(hit))
            continue;
        if (!groups++) {
            first = group;
            what = cli_join(cli, hit, "; ");
        }
    }
    if (!groups || cli_get(cli, &ns, "/v1/namespace/%s",
                           cli_esc(cli, json_text(job, "Namespace"))) < 0)
        return;
    name = json_text(ns, "Quota");
    if (*name && !strstr(what, "namespace_max_size")) {
        fprintf(stderr,
                "\n==> Quota \"%s\" of namespace \"%s\" has not enough free resources "
                "for group \"%s\"",
                name, json_text(ns, "Name"), first);
        if (groups > 1)
            fprintf(stderr, " and %d more", groups - 1);
        fprintf(stderr,
                ": %s.\n"
                "    To see the limits and the usage: nomad quota status %s\n",
                what, cli_format_object(cli, NULL, name));
    }
    json_decref(ns);
}
