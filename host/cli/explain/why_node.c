/* SPDX-License-Identifier: Apache-2.0 */
/* Explains why no node is suitable for a group: the requirement, and the values that
 * nodes have. The servers report the requirement, and this file compares it with the
 * nodes. */
#include "cli/cli_internal.h"
#include "jobspec/admission/governance.h"
#include "model/model.h"

#define NAMES_MAX 5 /* limit of names */

/* A list of different names, "a, b, c ...". */
struct node_names {
    struct cli *cli;
    const char *text;
    int n;
};

static void names_add(struct node_names *names, const char *name)
{
    size_t len = strlen(name);

    for (const char *at = names->text; (at = nm_find_text(at, name)); at += len)
        if ((at == names->text || at[-1] == ' ') && (!at[len] || at[len] == ','))
            return;
    if (names->n < NAMES_MAX)
        names->text = nm_arena_printf(names->cli->arena, "%s%s%s", names->text,
                                      names->n ? ", " : "", name);
    else if (names->n == NAMES_MAX)
        names->text = nm_arena_printf(names->cli->arena, "%s ...", names->text);
    names->n++;
}

/* Returns true if the node is ready, and in the node pool and a datacenter of the job. */
static bool node_is_ready_for_job(const json_t *job, const json_t *node)
{
    const char *pool =
        *json_text(job, "NodePool") ? json_text(job, "NodePool") : "default";
    const json_t *wanted =
        json_member(job, "Datacenters"); /* a job without datacenters can use all */
    json_t *dc;
    size_t i;

    if (!nm_state_is(json_text(node, "Status"), NM_NODE_READY) ||
        (strcmp(pool, "all") && strcmp(pool, json_text(node, "NodePool"))))
        return false;
    json_array_foreach ((json_t *)(uintptr_t)wanted, i, dc)
        if (nm_glob(nm_s(json_string_value(dc)), json_text(node, "Datacenter")))
            return true;
    return !json_array_size(wanted);
}

static bool node_is_eligible(const json_t *node)
{
    return nm_state_is(json_text(node, "SchedulingEligibility"), NM_SCHEDULING_ELIGIBLE);
}

bool cli_job_allows_node(const json_t *job, const json_t *node)
{
    return node_is_eligible(node) && node_is_ready_for_job(job, node);
}

static void names_add_node(struct node_names *names, const json_t *node)
{
    names_add(names,
              nm_arena_printf(names->cli->arena, "\"%s\" (%s, pool %s, %s%s)",
                              json_text(node, "Name"), json_text(node, "Datacenter"),
                              json_text(node, "NodePool"), json_text(node, "Status"),
                              node_is_eligible(node) ? "" : ", ineligible"));
}

/* ---- no suitable node -------------------------------------------------------------- */
static void hint_no_node(struct cli *cli, const json_t *job, const json_t *nodes)
{
    struct node_names wanted = { cli, "", 0 }, there = { cli, "", 0 };
    const json_t *ineligible = NULL;
    json_t *value;
    size_t i;

    for (i = 0; !ineligible && (value = json_array_get(nodes, i)); i++)
        if (!node_is_eligible(value) && node_is_ready_for_job(job, value))
            ineligible = value;
    json_array_foreach (json_member(job, "Datacenters"), i, value)
        names_add(&wanted, nm_s(json_string_value(value)));
    json_array_foreach ((json_t *)(uintptr_t)nodes, i, value)
        names_add_node(&there, value);
    fprintf(cli_hint_stream(cli),
            "\n==> The job can run only in datacenter %s, node pool %s, and no node "
            "there is %s. The cluster has: %s.\n",
            wanted.n ? wanted.text : "*",
            *json_text(job, "NodePool") ? json_text(job, "NodePool") : "default",
            ineligible ? "eligible" : "ready", there.n ? there.text : "no nodes");
    /* The servers refuse to make a node eligible during its drain. */
    if (ineligible && !json_is_true(json_member(ineligible, "Drain")))
        fprintf(cli_hint_stream(cli),
                "    To allow new allocations on \"%s\": nomad node eligibility -enable "
                "%s%.8s\n",
                json_text(ineligible, "Name"), cli_format_target(cli, NULL),
                json_text(ineligible, "ID"));
}

/* ---- constraints ------------------------------------------------------------------ */
/* Returns the value of "${...}" on a node, or NULL if it is not set. */
static const char *node_resolve_target(struct cli *cli, const json_t *node,
                                       const char *target)
{
    static const char *const members[][2] = {
        { "node.unique.name", "Name" },      { "node.unique.id", "ID" },
        { "node.datacenter", "Datacenter" }, { "node.class", "NodeClass" },
        { "node.pool", "NodePool" },
    };
    const char *value = "";

    for (size_t i = 0; i < NM_COUNT(members); i++)
        if (!strcmp(target, members[i][0]))
            value = json_text(node, members[i][1]);
    if (nm_has_prefix(target, "attr."))
        value = json_text(json_member(node, "Attributes"), target + strlen("attr."));
    else if (nm_has_prefix(target, "meta."))
        value = json_text(json_member(node, "Meta"), target + strlen("meta."));
    return *value ? nm_arena_str(cli->arena, value) : NULL;
}

/* Returns the number of services whose provider is Consul, or -1 if a service has a
 * connect block and therefore requires Consul. */
static int services_count_consul(const json_t *services)
{
    json_t *s;
    size_t i;
    int n = 0;

    json_array_foreach ((json_t *)(uintptr_t)services, i, s) {
        if (json_is_object(json_member(s, "Connect")))
            return -1;
        n += strcmp(json_text(s, "Provider"), "nomad") != 0;
    }
    return n;
}

/* Returns true if the services need Consul only because it is the default provider. */
static bool group_can_avoid_consul(const json_t *group)
{
    int all = services_count_consul(json_member(group, "Services"));
    json_t *task;
    size_t i;

    json_array_foreach (json_member(group, "Tasks"), i, task) {
        int n = services_count_consul(json_member(task, "Services"));

        all = all < 0 || n < 0 ? -1 : all + n;
    }
    return all > 0;
}

/* Returns the node's last error about Consul, or NULL. */
static const char *node_consul_error(const json_t *node)
{
    const char *last = NULL;
    json_t *e;
    size_t i;

    json_array_foreach (json_member(node, "Events"), i, e) {
        if (!strcmp(json_text(e, "Subsystem"), "Discovery") &&
            !strcmp(json_text(json_member(e, "Details"), "plugin"), "consul"))
            last = json_text(e, "Message");
    }
    return last && !strstr(last, "answers again") ? last : NULL;
}

/* Returns the node's attribute whose name is most similar, because the job may have a
 * spelling error. */
static const char *attribute_find_similar(struct cli *cli, const json_t *node,
                                          const char *target)
{
    const char *const *leads = (const char *const[]){ "attr.", "meta.", NULL }, *name,
                      *near = NULL;
    json_t *value;

    for (; *leads && !near; leads++) {
        nomad_strings all = { 0 };

        if (!nm_has_prefix(target, *leads))
            continue;
        json_object_foreach (json_member(node, **leads == 'a' ? "Attributes" : "Meta"),
                             name, value)
            nm_strings_push(cli->arena, &all, nm_arena_str(cli->arena, name));
        near = nm_did_you_mean(target + strlen(*leads), all.v, all.n);
        if (near)
            return nm_arena_printf(cli->arena, "%s%s", *leads, near);
    }
    return NULL;
}

#define SECRETS "attr.plugins.secrets."

/* Adds the names of a node's secret plugins, "file" for the attribute
 * "plugins.secrets.file.version". */
static void names_add_secret_stores(struct cli *cli, const json_t *node,
                                    nomad_strings *all)
{
    const char *lead = strchr(SECRETS, '.') + 1, *name;
    json_t *value;

    json_object_foreach (json_member(node, "Attributes"), name, value) {
        const char *has = name + strlen(lead);
        uint32_t i = 0;

        if (!nm_has_prefix(name, lead))
            continue;
        has = nm_arena_strn(cli->arena, has, strcspn(has, "."));
        while (i < all->n && strcmp(all->v[i], has) != 0)
            i++;
        if (i == all->n)
            nm_strings_push(cli->arena, all, has);
    }
}

/* Prints the available secret plugins. A secret block adds a constraint on the node
 * attribute of its plugin. */
static void hint_secret_stores(struct cli *cli, const json_t *job, const char *target,
                               const json_t *nodes)
{
    const char *store = target + strlen(SECRETS), *near, *text = "";
    nomad_strings all = { 0 };
    json_t *stub;
    size_t i;
    int asked = 0;

    store = nm_arena_strn(cli->arena, store, strcspn(store, "."));
    json_array_foreach ((json_t *)(uintptr_t)nodes, i, stub) {
        json_t *node = NULL;

        if (asked == NAMES_MAX || !cli_job_allows_node(job, stub) ||
            cli_get(cli, &node, "/v1/node/%s", json_text(stub, "ID")) < 0)
            continue;
        asked++;
        names_add_secret_stores(cli, node, &all);
        json_decref(node);
    }
    for (i = 0; i < all.n; i++)
        text = nm_arena_printf(cli->arena, "%s%s%s", text, i ? ", " : "", all.v[i]);
    near = nm_did_you_mean(store, all.v, all.n);
    fprintf(cli_hint_stream(cli),
            "\n==> No node has the secrets plugin \"%s\" that a secret block "
            "requires%s%s%s. Nodes have: %s.\n    To add one, copy a plugin into the "
            "plugin_dir of the agent, or a program into the folder \"secrets\" of its "
            "client.common_plugin_dir. Then restart the agent.\n",
            store, near ? "; did you mean \"" : "", nm_s(near), near ? "\"?" : "",
            all.n ? text : "none");
}

static void hint_constraint(struct cli *cli, const json_t *job, const json_t *group,
                            const char *text, const json_t *nodes)
{
    size_t n = strcspn(text, "}"), i;
    const char *target = nm_arena_strn(cli->arena, text + 2, n - 2);
    struct node_names names = { cli, "", 0 };
    json_t *stub, *node = NULL;
    const char *trouble = NULL, *near = NULL;
    bool set = false;

    if (nm_has_prefix(target, SECRETS)) {
        hint_secret_stores(cli, job, target, nodes);
        return;
    }
    json_array_foreach ((json_t *)(uintptr_t)nodes, i, stub) {
        const char *value;

        if (names.n == NAMES_MAX || !cli_job_allows_node(job, stub) ||
            cli_get(cli, &node, "/v1/node/%s", json_text(stub, "ID")) < 0)
            continue;
        value = node_resolve_target(cli, node, target);
        names_add(&names, nm_arena_printf(cli->arena, "%s%s%s on \"%s\"",
                                          value ? "\"" : "not set", nm_s(value),
                                          value ? "\"" : "", json_text(stub, "Name")));
        set = set || value;
        near = near ? near : attribute_find_similar(cli, node, target);
        if (!value && !trouble && nm_has_prefix(target, "attr.consul.") &&
            node_consul_error(node))
            trouble = nm_arena_printf(cli->arena, "\"%s\": %s", json_text(stub, "Name"),
                                      node_consul_error(node));
        json_decref(node);
        node = NULL;
    }
    if (names.n)
        fprintf(cli_hint_stream(cli), "\n==> The job requires %s. The value is %s.\n",
                text, names.text);
    if (names.n && !set && near)
        fprintf(cli_hint_stream(cli), "    Did you mean ${%s}?\n", near);
    if (trouble)
        fprintf(cli_hint_stream(cli), "    Node %s\n", trouble);
    else if (names.n && nm_has_prefix(target, "attr.consul.") &&
             group_can_avoid_consul(group))
        fputs("    Services are registered in Consul by default. Without Consul: service "
              "{ provider = \"nomad\" }\n"
              "    To change the default, set default_service_provider on the servers.\n",
              cli_hint_stream(cli));
}

/* ---- service mesh ------------------------------------------------------------------ */
static bool group_needs_mesh(const json_t *group)
{
    json_t *s;
    size_t i;

    json_array_foreach (json_member(group, "Services"), i, s)
        if (json_is_object(json_member(json_member(s, "Connect"), "SidecarService")) ||
            json_is_object(json_member(json_member(s, "Connect"), "Gateway")))
            return true;
    return false;
}

/* Returns true if the group's services use the provider "nomad". Checks only the first
 * service, because all services of a group have the same provider. */
static bool group_uses_own_catalog(const json_t *group)
{
    return nm_streq(
        json_text(json_array_get(json_member(group, "Services"), 0), "Provider"),
        "nomad");
}

/* Explains why no node can run a group's mesh proxy. The servers add a proxy task to a
 * group that uses the service mesh. A message about only the constraints of that task
 * would mislead, because they are not in the job file. */
bool cli_hint_mesh(struct cli *cli, const json_t *job, const json_t *group)
{
    json_t *able = NULL, *n;
    bool own = group_uses_own_catalog(group);
    bool none = group_needs_mesh(group) &&
                cli_get(cli, &able, "/v1/nodes?filter=%s",
                        cli_esc(cli, own ? "\"mesh.proxy.driver\" in Attributes"
                                         : "\"consul.grpc\" in Attributes")) == 0;
    size_t i;

    json_array_foreach (able, i, n)
        none = none && !cli_job_allows_node(job, n);
    json_decref(able);
    if (none && own)
        fprintf(cli_hint_stream(cli),
                "\n==> No node can run a proxy, which a service with 'connect' needs, as "
                "in " CLI_GROUPS ". Install the agent below /usr for the driver exec, or "
                "add its folder to chroot_env; "
                "'nomad node status -verbose NODE' then shows mesh.proxy.driver.\n");
    else if (none)
        fprintf(cli_hint_stream(cli),
                "\n==> No node has a Consul agent with a port for proxies, which a "
                "service with 'connect' needs, as in " CLI_GROUPS
                ". Set ports { grpc = 8502 } in the configuration of the Consul agents; "
                "'nomad node status -verbose NODE' then shows consul.grpc.\n");
    return none;
}

/* ---- devices and volumes ----------------------------------------------------------- */
/* Prints the nodes that have the host volume of a request. Returns false if there is
 * none. With per_alloc, a volume on a usable node belongs to another allocation. */
static bool hint_volume_nodes(struct cli *cli, const json_t *job, const json_t *request,
                              const json_t *nodes)
{
    const char *source = json_text(request, "Source"), *name;
    const char *prefix = nm_arena_printf(cli->arena, "%s[", source);
    struct node_names names = { cli, "", 0 };
    json_t *node, *volume;
    size_t i;

    json_array_foreach ((json_t *)(uintptr_t)nodes, i, node)
        json_object_foreach (json_member(node, "HostVolumes"), name, volume)
            if (json_bool(request, "PerAlloc")
                    ? nm_has_prefix(name, prefix) && !cli_job_allows_node(job, node)
                    : nm_streq(name, source))
                names_add_node(&names, node);
    if (names.n)
        fprintf(cli_hint_stream(cli),
                "\n==> The job requires the host volume \"%s\", which is on %s.\n"
                "    The node must be ready, eligible and allowed for the job, and offer "
                "all volumes of the group with the requested access. A new volume would "
                "be empty.\n",
                source, names.text);
    return names.n > 0;
}

static void hint_volumes(struct cli *cli, const json_t *job, const json_t *group,
                         const json_t *nodes)
{
    struct node_names names = { cli, "", 0 };
    const char *name;
    json_t *value, *node;
    size_t i;

    json_array_foreach ((json_t *)(uintptr_t)nodes, i, node)
        if (cli_job_allows_node(job, node))
            json_object_foreach (json_member(node, "HostVolumes"), name, value)
                names_add(&names, name);
    json_object_foreach (json_member(group, "Volumes"), name, value)
        if (!strcmp(json_text(value, "Type"), "host") &&
            !hint_volume_nodes(cli, job, value, nodes))
            fprintf(
                cli_hint_stream(cli),
                "\n==> The job requires the host volume \"%s\". Nodes have: %s. Create "
                "it with 'nomad volume create', or offer a folder with client { "
                "host_volume }.\n",
                json_text(value, "Source"), names.n ? names.text : "none");
}

static void hint_network_modes(struct cli *cli, const json_t *job, const json_t *group,
                               const json_t *nodes)
{
    const char *mode =
        json_text(json_array_get(json_member(group, "Networks"), 0), "Mode");
    struct node_names names = { cli, "", 0 };
    json_t *node, *net;
    size_t i, k;

    json_array_foreach ((json_t *)(uintptr_t)nodes, i, node)
        if (cli_job_allows_node(job, node))
            json_array_foreach (
                json_member(json_member(node, "NodeResources"), "NodeNetworks"), k, net)
                names_add(&names, json_text(net, "Mode"));
    fprintf(cli_hint_stream(cli),
            "\n==> The job requires a network of mode \"%s\". Nodes have: %s.\n",
            *mode ? mode : "host", names.n ? names.text : "none");
}

static void hint_devices(struct cli *cli, const json_t *job, const json_t *group,
                         const json_t *nodes)
{
    struct node_names has = { cli, "", 0 }, wanted = { cli, "", 0 };
    json_t *node, *task, *d;
    size_t i, k;

    json_array_foreach ((json_t *)(uintptr_t)nodes, i, node)
        if (cli_job_allows_node(job, node))
            json_array_foreach (
                json_member(json_member(node, "NodeResources"), "Devices"), k, d)
                names_add(&has,
                          nm_arena_printf(cli->arena, "%s/%s/%s", json_text(d, "Vendor"),
                                          json_text(d, "Type"), json_text(d, "Name")));
    json_array_foreach (json_member(group, "Tasks"), i, task)
        json_array_foreach (json_member(json_member(task, "Resources"), "Devices"), k, d)
            names_add(&wanted, json_text(d, "Name"));
    fprintf(cli_hint_stream(cli),
            "\n==> The job requires the device %s. Nodes have: %s.\n", wanted.text,
            has.n ? has.text : "none");
}

/* Prints a hint for allocations that must not share a node. */
static void hint_distinct_hosts(struct cli *cli, const json_t *job, const json_t *group,
                                const json_t *nodes)
{
    json_t *node;
    size_t i;
    int n = 0;

    json_array_foreach ((json_t *)(uintptr_t)nodes, i, node)
        n += cli_job_allows_node(job, node);
    if (n >= json_int(group, "Count"))
        return; /* Other groups or requirements exclude nodes, so the numbers mislead. */
    fprintf(cli_hint_stream(cli),
            "\n==> Each allocation of " CLI_GROUPS
            " requires a separate node (distinct_hosts): %lld nodes are required%s, and "
            "the job can run on %d. Add nodes, or reduce the count.\n",
            (long long)json_int(group, "Count"),
            json_is_object(json_member(json_member(job, "Multiregion"), "Failover"))
                ? " (more during a failover)"
                : "",
            n);
}

static void hint_namespace(struct cli *cli, const json_t *job)
{
    fprintf(cli_hint_stream(cli),
            "\n==> Some nodes do not accept the namespace \"%s\". Servers are restricted "
            "because a job can exhaust their disk or memory.\n"
            "    To add a client: nomad cluster invite -clients 1\n"
            "    Or list all namespaces that you trust: nomad node meta apply "
            "%s-node-id ID " JOBSPEC_NODE_NAMESPACES "=default,NAME\n",
            json_text(job, "Namespace"), cli_format_target(cli, NULL));
}

void cli_hint_filtered(struct cli *cli, const json_t *job, const json_t *group,
                       const json_t *metric, const json_t *nodes)
{
    const char *reason;
    json_t *n;

    if (!json_int(metric, "NodesEvaluated") && !json_int(metric, "NodesFiltered"))
        hint_no_node(cli, job, nodes);
    json_object_foreach (json_member(metric, "ConstraintFiltered"), reason, n) {
        if (nm_has_prefix(reason, "${") && strchr(reason, '}'))
            hint_constraint(cli, job, group, reason, nodes);
        else if (!strcmp(reason, "missing compatible host volumes"))
            hint_volumes(cli, job, group, nodes);
        else if (!strcmp(reason, "missing network"))
            hint_network_modes(cli, job, group, nodes);
        else if (!strcmp(reason, "missing devices"))
            hint_devices(cli, job, group, nodes);
        else if (!strcmp(reason, "distinct_hosts"))
            hint_distinct_hosts(cli, job, group, nodes);
        else if (!strcmp(reason, JOBSPEC_NAMESPACE_REFUSED) &&
                 !json_int(metric, "NodesExhausted"))
            hint_namespace(cli, job);
    }
}
