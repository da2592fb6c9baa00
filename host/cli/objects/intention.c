/* SPDX-License-Identifier: Apache-2.0 */
/* Commands intention check, create, delete and list, and the commands for the authority
 * that signs certificates of tasks. */
#include "cli/cli_internal.h"

#define EXIT_DENIED 2

/* The arguments "[namespace/]source [namespace/]destination". */
struct pair {
    const char *source_namespace, *source, *namespace, *destination;
};

static void service_argument_split(struct cli *c, const char *arg, const char **ret_ns,
                                   const char **ret_name)
{
    const char *slash = strchr(arg, '/');

    *ret_name = slash ? slash + 1 : arg;
    if (slash)
        *ret_ns = nm_arena_strn(c->arena, arg, (size_t)(slash - arg));
}

/* Reads the arguments. Requests then go to the namespace of the destination. */
static struct pair pair_read(struct cli *c)
{
    const char *own = nm_empty(c->ns) ? "default" : c->ns;
    struct pair p = { .source_namespace = own, .namespace = own };

    service_argument_split(c, c->args[0], &p.source_namespace, &p.source);
    service_argument_split(c, c->args[1], &p.namespace, &p.destination);
    c->ns = p.namespace;
    return p;
}

static const char *pair_to_query(struct cli *c, const struct pair *p)
{
    return nm_arena_printf(c->arena, "source_namespace=%s&source=%s&destination=%s",
                           cli_esc(c, p->source_namespace), cli_esc(c, p->source),
                           cli_esc(c, p->destination));
}

static const char *pair_to_text(struct cli *c, const struct pair *p)
{
    return nm_arena_printf(c->arena, "%s/%s => %s/%s", p->source_namespace, p->source,
                           p->namespace, p->destination);
}

static struct pair pair_of_intention(const json_t *x)
{
    return (struct pair){ json_text(x, "SourceNamespace"), json_text(x, "Source"),
                          json_text(x, "Namespace"), json_text(x, "Destination") };
}

int cli_intention_create(struct cli *c)
{
    const char *action = cli_flag(c, "deny") ? "deny" : "allow";
    struct pair p = pair_read(c);
    json_t *body;
    int r;

    if (cli_flag(c, "allow") && cli_flag(c, "deny"))
        return cli_usage_error(c, "Only one of -allow and -deny can be set");
    body = json_pack("{s:s, s:s, s:s, s:s, s:s}", "SourceNamespace", p.source_namespace,
                     "Source", p.source, "Destination", p.destination, "Action", action,
                     "Description", nm_s(cli_value(c, "description")));
    if (!body)
        return cli_fail("The arguments are not valid UTF-8");
    r = cli_request(c, "PUT", body, NULL, "/v1/intention");
    json_decref(body);
    if (r < 0)
        return cli_fail("Error writing intention: %s", c->err.what);
    printf("Successfully wrote intention %s (%s)\n", pair_to_text(c, &p), action);
    return 0;
}

int cli_intention_delete(struct cli *c)
{
    struct pair p = pair_read(c);

    if (cli_delete(c, NULL, "/v1/intention?%s", pair_to_query(c, &p)) < 0)
        return cli_fail("Error deleting intention: %s", c->err.what);
    printf("Successfully deleted intention %s\n", pair_to_text(c, &p));
    return 0;
}

int cli_intention_check(struct cli *c)
{
    struct pair p = pair_read(c);
    const json_t *deciding;
    json_t *verdict = NULL;
    bool allowed;

    if (cli_get(c, &verdict, "/v1/intentions/check?%s", pair_to_query(c, &p)) < 0)
        return cli_fail("Error checking intentions: %s", c->err.what);
    allowed = json_bool(verdict, "Allowed");
    deciding = json_member(verdict, "Intention");
    if (json_is_object(deciding)) {
        p = pair_of_intention(deciding);
        printf("%s by the intention %s\n", allowed ? "Allowed" : "Denied",
               pair_to_text(c, &p));
    } else {
        puts(allowed ? "Allowed by default: both services are in the same namespace"
                     : "Denied by default: the services are in different namespaces");
    }
    json_decref(verdict);
    return allowed ? 0 : EXIT_DENIED;
}

static void intentions_print(const json_t *all)
{
    struct cli_table t = { 0 };
    json_t *x;
    size_t i;

    if (!json_array_size(all)) {
        puts("No intentions found");
        return;
    }
    cli_row(&t, "Source|Destination|Action|Description");
    json_array_foreach(all, i, x)
    {
        struct pair p = pair_of_intention(x);

        cli_row(&t, "%s/%s|%s/%s|%s|%s", p.source_namespace, p.source, p.namespace,
                p.destination, json_text(x, "Action"), json_text(x, "Description"));
    }
    cli_table_print(&t, "");
}

int cli_intention_list(struct cli *c)
{
    json_t *all = NULL;
    int r = 0;

    if (cli_get(c, &all, "/v1/intentions") < 0)
        return cli_fail("Error listing intentions: %s", c->err.what);
    if (!cli_print_formatted(c, all, &r))
        intentions_print(all);
    json_decref(all);
    return r;
}

/* ---- the authority ----------------------------------------------------------------- */
static void bundle_print(struct cli *c, const json_t *bundle)
{
    struct cli_table t = { 0 };
    json_t *root;
    size_t i;

    if (!json_array_size(json_member(bundle, "Roots"))) {
        puts("No certificate authority exists yet: no task has requested a certificate");
        return;
    }
    printf("Trust Domain = %s\n\n", json_text(bundle, "TrustDomain"));
    cli_row(&t, "Root|State|Created|Trusted Until");
    json_array_foreach(json_member(bundle, "Roots"), i, root)
        cli_row(&t, "%s|%s|%s|%s", json_text(root, "ID"), i ? "retired" : "active",
                cli_timestamp(c, json_int(root, "CreateTime")),
                i ? cli_timestamp(c, json_int(root, "TrustedUntil")) : "");
    cli_table_print(&t, "");
}

int cli_operator_authority_show(struct cli *c)
{
    json_t *bundle = NULL, *root;
    size_t i;
    int r = 0;

    if (cli_get(c, &bundle, "/v1/operator/authority") < 0)
        return cli_fail("Error reading the certificate authority: %s", c->err.what);
    if (cli_flag(c, "pem")) {
        json_array_foreach(json_member(bundle, "Roots"), i, root)
            fputs(json_text(root, "Certificate"), stdout);
    } else if (!cli_print_formatted(c, bundle, &r)) {
        bundle_print(c, bundle);
    }
    json_decref(bundle);
    return r;
}

int cli_operator_authority_rotate(struct cli *c)
{
    json_t *bundle = NULL;

    if (cli_request(c, "PUT", NULL, &bundle, "/v1/operator/authority/rotate%s",
                    cli_flag(c, "revoke") ? "?revoke=true" : "") < 0)
        return cli_fail("Error rotating the certificate authority: %s", c->err.what);
    bundle_print(c, bundle);
    json_decref(bundle);
    return 0;
}
