/* SPDX-License-Identifier: Apache-2.0 */
/* Commands service list, info and delete, and scaling policy list and info. */
#include "cli/cli_internal.h"

static const char none_found[] = "No service registrations found";

static void print_services(struct cli *c, const json_t *list)
{
    bool all = c->ns && !strcmp(c->ns, "*");
    struct cli_table t = { 0 };
    json_t *ns, *s;
    size_t i, k;

    cli_row(&t, all ? "Service Name|Namespace|Tags" : "Service Name|Tags");
    json_array_foreach(list, i, ns) json_array_foreach(json_member(ns, "Services"), k, s)
        cli_row(&t, "%s|%s%s[%s]", json_text(s, "ServiceName"),
                all ? json_text(ns, "Namespace") : "", all ? "|" : "",
                cli_join(c, json_member(s, "Tags"), ","));
    cli_table_print(&t, "");
}

/* Keeps only services with this name, and removes namespaces without any. */
static void services_filter(json_t *list, const char *name)
{
    for (size_t i = json_array_size(list); i-- > 0;) {
        json_t *services = json_member(json_array_get(list, i), "Services");
        for (size_t k = json_array_size(services); k-- > 0;)
            if (strcmp(json_text(json_array_get(services, k), "ServiceName"), name))
                json_array_remove(services, k);
        if (!json_array_size(services))
            json_array_remove(list, i);
    }
}

int cli_service_list(struct cli *c)
{
    json_t *list = NULL;
    int r;

    if (cli_get(c, &list, "/v1/services") < 0)
        return cli_fail("Error listing service registrations: %s", c->err.what);
    if (cli_value(c, "name"))
        services_filter(list, cli_value(c, "name"));
    if (!json_array_size(list)) {
        r = 0;
        puts(none_found);
    } else if (!cli_print_formatted(c, list, &r)) {
        r = 0;
        print_services(c, list);
    }
    json_decref(list);
    return r;
}

static const char *service_format_address(struct cli *c, const json_t *service)
{
    char port[24];

    snprintf(port, sizeof port, "%lld", (long long)json_int(service, "Port"));
    return cli_host_port(c, json_text(service, "Address"), port);
}

static void print_verbose(struct cli *c, const json_t *list)
{
    json_t *s;
    size_t i;

    json_array_foreach(list, i, s)
    {
        struct cli_table t = { 0 };
        if (i)
            putchar('\n');
        cli_row(&t, "ID|%s", json_text(s, "ID"));
        cli_row(&t, "Service Name|%s", json_text(s, "ServiceName"));
        cli_row(&t, "Namespace|%s", json_text(s, "Namespace"));
        cli_row(&t, "Job ID|%s", json_text(s, "JobID"));
        cli_row(&t, "Alloc ID|%s", json_text(s, "AllocID"));
        cli_row(&t, "Node ID|%s", json_text(s, "NodeID"));
        cli_row(&t, "Datacenter|%s", json_text(s, "Datacenter"));
        cli_row(&t, "Address|%s", service_format_address(c, s));
        cli_row(&t, "Tags|[%s]", cli_join(c, json_member(s, "Tags"), ","));
        cli_kv_print(&t);
    }
}

static void print_registrations(struct cli *c, const json_t *list)
{
    struct cli_table t = { 0 };
    json_t *s;
    size_t i;

    cli_row(&t, "Job ID|Address|Tags|Node ID|Alloc ID");
    json_array_foreach(list, i, s)
        cli_row(&t, "%s|%s|[%s]|%s|%s", json_text(s, "JobID"),
                service_format_address(c, s), cli_join(c, json_member(s, "Tags"), ","),
                cli_id(c, json_text(s, "NodeID")), cli_id(c, json_text(s, "AllocID")));
    cli_table_print(&t, "");
}

/* Returns the service name that `prefix` matches unambiguously, or NULL after an error
 * message. */
static const char *service_find(struct cli *c, const char *prefix)
{
    json_t *list = NULL, *ns, *s;
    const char *found = NULL;
    size_t i, k, n = 0;

    if (cli_get(c, &list, "/v1/services?prefix=%s", cli_esc(c, prefix)) < 0) {
        cli_fail("Error listing service registrations: %s", c->err.what);
        return NULL;
    }
    json_array_foreach(list, i, ns) json_array_foreach(json_member(ns, "Services"), k, s)
    {
        bool exact = !strcmp(json_text(s, "ServiceName"), prefix);
        if (!exact && !nm_has_prefix(json_text(s, "ServiceName"), prefix))
            continue;
        found =
            exact || !found ? nm_arena_str(c->arena, json_text(s, "ServiceName")) : found;
        n = exact ? 1 : n + 1;
        if (exact)
            break;
    }
    if (!n)
        cli_fail("Error listing service registrations: No service registrations with "
                 "prefix \"%s\" "
                 "found",
                 prefix);
    else if (n > 1 && strcmp(found, prefix)) {
        fprintf(stderr, "Prefix matched multiple services\n\n");
        fflush(stderr);
        print_services(c, list);
        found = NULL;
    }
    json_decref(list);
    return found;
}

int cli_service_info(struct cli *c)
{
    static const char *const names[][2] = { { "per-page", "per_page" },
                                            { "page-token", "next_token" },
                                            { "filter", "filter" } };
    const char *name = service_find(c, c->args[0]);
    json_t *list = NULL;
    int r;

    if (!name)
        return 1;
    if (cli_get(c, &list, "/v1/service/%s%s", cli_esc(c, name),
                cli_query(c, names, NM_COUNT(names))) < 0)
        return cli_fail("Error listing service registrations: %s", c->err.what);
    if (!json_array_size(list)) {
        r = 0;
        puts(none_found);
    } else if (!cli_print_formatted_type(c, "ServiceRegistration", list, &r)) {
        r = 0;
        (cli_flag(c, "verbose") ? print_verbose : print_registrations)(c, list);
        cli_print_next_page(c);
    }
    json_decref(list);
    return r;
}

int cli_service_delete(struct cli *c)
{
    if (cli_delete(c, NULL, "/v1/service/%s/%s", cli_esc(c, c->args[0]),
                   cli_esc(c, c->args[1])) < 0)
        return cli_fail("Error deleting service registration: %s", c->err.what);
    puts("Successfully deleted service registration");
    return 0;
}

/* ---- scaling policies -------------------------------------------------------------- */
static const char *target_text(struct cli *c, const json_t *target)
{
    static const char *const keys[] = { "Namespace", "Job", "Group", "Task" };
    struct nm_buf b = { 0 };
    const char *s;

    for (size_t i = 0; i < NM_COUNT(keys); i++)
        if (*json_text(target, keys[i]))
            nm_buf_printf(&b, "%s%s:%s", b.n ? "," : "", keys[i],
                          json_text(target, keys[i]));
    s = nm_arena_str(c->arena, nm_buf_cstr(&b));
    nm_buf_done(&b);
    return s;
}

static void print_policies(struct cli *c, json_t *list)
{
    struct cli_table t = { 0 };
    json_t *p;
    size_t i;

    if (!json_array_size(list)) {
        puts("No policies found");
        return;
    }
    cli_row(&t, "ID|Enabled|Type|Target");
    json_array_foreach(list, i, p)
        cli_row(&t, "%s|%s|%s|%s", cli_id(c, json_text(p, "ID")),
                json_bool(p, "Enabled") ? "true" : "false", json_text(p, "Type"),
                target_text(c, json_member(p, "Target")));
    cli_table_print(&t, "");
}

int cli_scaling_policy_list(struct cli *c)
{
    static const char *const names[][2] = { { "job", "job" }, { "type", "type" } };
    json_t *list = NULL;
    int r;

    if (cli_get(c, &list, "/v1/scaling/policies%s",
                cli_query(c, names, NM_COUNT(names))) < 0)
        return cli_fail("Error listing scaling policies: %s", c->err.what);
    if (!cli_print_formatted_type(c, "ScalingPolicyListStub", list, &r)) {
        r = 0;
        print_policies(c, list);
    }
    json_decref(list);
    return r;
}

/* Fetches the scaling policy whose ID begins with `id`. The prefix must be unique.
 * Returns 0 or an exit code. */
static int find_policy(struct cli *c, const char *id, json_t **ret)
{
    json_t *list = NULL, *hits, *p;
    int r = 0;
    size_t i;

    if (strlen(id) == 1)
        return cli_fail("Identifier must contain at least two characters.");
    hits = json_array();
    if (cli_get(c, &list, "/v1/scaling/policies?prefix=%s", cli_esc(c, id)) < 0)
        r = cli_fail("Error querying scaling policy: error querying scaling policies: %s",
                     c->err.what);
    json_array_foreach(list, i, p) if (nm_has_prefix(json_text(p, "ID"), id))
        json_array_append(hits, p);
    if (r == 0 && !json_array_size(hits)) {
        r = cli_fail(
            "Error querying scaling policy: no scaling policies with prefix or ID \"%s\" "
            "found",
            id);
    } else if (r == 0 && json_array_size(hits) > 1) {
        fprintf(stderr, "Prefix matched multiple scaling policies\n\n");
        fflush(stderr);
        print_policies(c, hits);
        r = 1;
    } else if (r == 0 && cli_get(c, ret, "/v1/scaling/policy/%s",
                                 json_text(json_array_get(hits, 0), "ID")) < 0) {
        r = cli_fail("Error querying scaling policy: %s", c->err.what);
    }
    json_decref(list);
    json_decref(hits);
    return r;
}

int cli_scaling_policy_info(struct cli *c)
{
    struct cli_table t = { 0 };
    json_t *p = NULL;
    int r = find_policy(c, c->args[0], &p);

    if (r || cli_print_formatted_type(c, "ScalingPolicy", p, &r)) {
        json_decref(p);
        return r;
    }
    cli_row(&t, "ID|%s", cli_id(c, json_text(p, "ID")));
    cli_row(&t, "Enabled|%s", json_bool(p, "Enabled") ? "true" : "false");
    cli_row(&t, "Target|%s", target_text(c, json_member(p, "Target")));
    cli_row(&t, "Min|%lld", (long long)json_int(p, "Min"));
    cli_row(&t, "Max|%lld", (long long)json_int(p, "Max"));
    cli_kv_print(&t);
    puts("\nPolicy:");
    if (json_object_size(json_member(p, "Policy")))
        cli_print_json(json_member(p, "Policy"));
    else
        puts("<empty>");
    json_decref(p);
    return 0;
}
