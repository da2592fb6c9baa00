/* SPDX-License-Identifier: Apache-2.0 */
/* Commands setup consul and setup vault: configure these services so that they accept the
 * identities of Nomad's tasks. A table row for each object in Consul or Vault describes
 * how to find, create and delete it. Existing objects are not changed. */
#include "cli/cli_internal.h"

#define JWKS_PATH "/.well-known/jwks.json"
#define TICK "\xe2\x9c\x94"
#define CROSS "\xe2\x9c\x98"

/* An object in Consul or Vault. */
struct setup_object {
    const char *title; /* name in the output: "Consul auth method" */
    const char *get_path,
        /* get_path: path of a GET request. marker: text that the response contains if the
         * object exists (NULL: any response). */
        *marker;
    const char *method, *make; /* method and path of the request that creates it */
    const char *verb;          /* "create" or "enable" */
    /* path of a DELETE request; NULL: deleted together with another object */
    const char *destroy;
    /* JSON; %1: URL of the public keys, %2: their CA certificate, %3: additional value */
    const char *body;
};

struct setup {
    struct cli *c;
    struct cli service; /* for requests to the service */
    const char *keys, *ca, *more;
};

/* Replaces %1 to %3 in the body with JSON texts. */
static const char *body_format(const struct setup *s, const char *body)
{
    const char *const parts[] = { s->keys, s->ca, s->more }, *text;
    struct nm_buf b = { 0 };

    for (; *body; body++)
        if (*body == '%' && body[1] >= '1' && body[1] <= '3') {
            const char *part = parts[*++body - '1'];
            _cleanup_(nm_buf_done) struct nm_buf q = { 0 };

            for (; *part; part++)
                if (*part == '\n')
                    nm_buf_puts(&q, "\\n");
                else if (*part == '"' || *part == '\\')
                    nm_buf_printf(&q, "\\%c", *part);
                else
                    nm_buf_putc(&q, *part);
            nm_buf_printf(&b, "\"%s\"", nm_buf_cstr(&q));
        } else {
            nm_buf_putc(&b, *body);
        }
    text = nm_arena_str(s->c->arena, nm_buf_cstr(&b));
    nm_buf_done(&b);
    return text;
}

/* Sends a request to Consul or Vault. Returns 0, or a negative code with the error in
 * s->service.err. */
static int service_request(struct setup *s, const char *method, const char *path,
                           const char *body, struct nm_buf *ret)
{
    static const char *const json = "Content-Type: application/json";
    struct cli_raw raw = { .method = method, .headers = &json, .headers_n = 1 };
    int r;

    if (body) {
        raw.body = body;
        raw.body_n = strlen(body);
    }
    r = cli_send(&s->service, &raw, "%s", path);
    if (r == 0 && s->service.status / 100 != 2)
        r = cli_set_response_error(&s->service, &raw.answer);
    if (r == 0 && ret)
        nm_buf_put(ret, raw.answer.p, raw.answer.n);
    nm_buf_done(&raw.head);
    nm_buf_done(&raw.answer);
    return r;
}

static bool setup_object_exists(struct setup *s, const struct setup_object *t)
{
    _cleanup_(nm_buf_done) struct nm_buf answer = { 0 };

    return t->get_path && service_request(s, "GET", t->get_path, NULL, &answer) == 0 &&
           (!t->marker || strstr(nm_buf_cstr(&answer), t->marker));
}

static int setup_object_create(struct setup *s, const struct setup_object *t)
{
    int r;

    if (setup_object_exists(s, t)) {
        printf("[" TICK "] %s already exists.\n", t->title);
        return 0;
    }
    r = cli_confirm(s->c,
                    nm_arena_printf(s->c->arena, "[?] %s the %s?",
                                    !strcmp(t->verb, "enable") ? "Enable" : "Create",
                                    t->title));
    if (r == 0)
        printf("    %s skipped.\n", t->title);
    if (r <= 0)
        return r < 0;
    fflush(stdout);
    if (service_request(s, t->method, t->make, body_format(s, t->body), NULL) < 0)
        return cli_fail("[" CROSS "] Could not %s %s: %s", t->verb, t->title,
                        s->service.err.what);
    printf("[" TICK "] %s %sd.\n", t->title, t->verb);
    return 0;
}

static int setup_object_remove(struct setup *s, const struct setup_object *t, size_t n)
{
    int r = cli_confirm(s->c, "[?] Delete all objects that this command creates?");

    if (r <= 0)
        return r < 0;
    r = 0;
    while (n-- > 0) {
        if (!t[n].destroy)
            continue;
        if (service_request(s, "DELETE", t[n].destroy, NULL, NULL) == 0)
            printf("[" TICK "] %s deleted.\n", t[n].title);
        else if (s->service.status != 404)
            r = cli_fail("[" CROSS "] Could not delete %s: %s", t[n].title,
                         s->service.err.what);
    }
    return r;
}

static int setup_run(struct setup *s, const struct setup_object *t, size_t n)
{
    int r = 0;

    if (cli_flag(s->c, "destroy"))
        return setup_object_remove(s, t, n);
    for (size_t i = 0; i < n && r == 0; i++)
        r = setup_object_create(s, &t[i]);
    return r;
}

/* Reads -jwks-url and -jwks-ca-file, which both commands have. Returns 0 or an exit code.
 */
static int setup_read_keys(struct setup *s)
{
    const char *url = cli_value(s->c, "jwks-url"),
               *file = cli_value(s->c, "jwks-ca-file");
    struct nm_buf ca = { 0 };
    int r = file ? cli_read_file(s->c, file, 1u << 20, &ca) : 0;

    if (r < 0)
        return cli_fail("Error reading the CA file: open %s: %s", file, cli_errno(r));
    s->keys = url ? url : "http://localhost:4646" JWKS_PATH;
    s->ca = nm_arena_str(s->c->arena, nm_buf_cstr(&ca));
    s->more = "";
    nm_buf_done(&ca);
    return 0;
}

static const char *env_get_or_default(const char *name, const char *dflt)
{
    const char *v = getenv(name);

    return v && *v ? v : dflt;
}

/* ---- Consul ------------------------------------------------------------------------ */
#define METHOD "nomad-workloads"
#define RULES "/v1/acl/binding-rules?authmethod=" METHOD

int cli_setup_consul(struct cli *c)
{
    static const struct setup_object things[] = {
        { "Consul auth method", "/v1/acl/auth-method/" METHOD, NULL, "PUT",
          "/v1/acl/auth-method", "create", "/v1/acl/auth-method/" METHOD,
          "{\"Name\":\"" METHOD "\",\"Type\":\"jwt\",\"DisplayName\":\"" METHOD "\","
          "\"Description\":\"Login of Nomad's services and "
          "tasks\",\"Config\":{\"JWKSURL\":%1,\"JWKSCACert\":%2,\"JWTSupportedAlgs\":["
          "\"RS256\"],\"BoundAudiences\":[\"consul.io\"],\"ClaimMappings\":{\"nomad_"
          "namespace\":\"nomad_namespace\",\"nomad_job_id\":\"nomad_job_id\",\"nomad_"
          "task\":\"nomad_task\",\"nomad_service\":\"nomad_service\"}}}" },
        { "Consul policy for tasks", "/v1/acl/policy/name/nomad-tasks", NULL, "PUT",
          "/v1/acl/policy", "create", NULL,
          "{\"Name\":\"nomad-tasks\",\"Description\":\"Objects that Nomad's tasks can "
          "read\",\"Rules\":\"key_prefix \\\"\\\" { policy = \\\"read\\\" } "
          "service_prefix \\\"\\\" { policy = \\\"read\\\" } node_prefix \\\"\\\" { "
          "policy = \\\"read\\\" }\"}" },
        { "Consul role for tasks", "/v1/acl/role/name/nomad-tasks-default", NULL, "PUT",
          "/v1/acl/role", "create", NULL,
          "{\"Name\":\"nomad-tasks-default\",\"Description\":\"Tasks of Nomad's "
          "namespace default\",\"Policies\":[{\"Name\":\"nomad-tasks\"}]}" },
        { "Consul binding rule for services", RULES, "\"service\"", "PUT",
          "/v1/acl/binding-rule", "create", NULL,
          "{\"AuthMethod\":\"" METHOD
          "\",\"Description\":\"Nomad's services\",\"BindType\":\"service\","
          "\"BindName\":\"${value.nomad_service}\",\"Selector\":\"\\\"nomad_service\\\" "
          "in value\"}" },
        { "Consul binding rule for tasks", RULES, "\"role\"", "PUT",
          "/v1/acl/binding-rule", "create", NULL,
          "{\"AuthMethod\":\"" METHOD
          "\",\"Description\":\"Nomad's tasks\",\"BindType\":\"role\","
          "\"BindName\":\"nomad-tasks-${value.nomad_namespace}\","
          "\"Selector\":\"\\\"nomad_service\\\" not in value\"}" },
    };
    struct setup s = { .c = c };
    int r = setup_read_keys(&s);

    if (r)
        return r;
    s.service = cli_service_open(
        c, "CONSUL", env_get_or_default("CONSUL_HTTP_ADDR", "http://localhost:8500"));
    if (!cli_flag(c, "destroy"))
        printf("\nThis command configures Consul at %s, so that services and tasks can "
               "log in\n"
               "with their identities. Consul reads the public keys from\n"
               "    %s\n"
               "Consul's servers must be able to reach this address (option "
               "-jwks-url).\n\n",
               s.service.address, s.keys);
    r = setup_run(&s, things, NM_COUNT(things));
    if (r == 0 && !cli_flag(c, "destroy"))
        puts("\nConsul is ready. Next, add service_identity and task_identity to the "
             "consul\n"
             "block of all agents (aud = [\"consul.io\"]), and restart them.");
    cli_service_close(c, &s.service);
    return r;
}

/* ---- Vault ------------------------------------------------------------------------- */
/* Lists jobs and nodes that still use Vault tokens instead of identities. */
static int check_vault(struct cli *c)
{
    json_t *v = NULL, *o;
    struct cli_table t = { 0 };
    size_t i, remaining = 0;
    int r;

    if (cli_get(c, &v, "/v1/operator/upgrade-check/vault-workload-identity") < 0)
        return cli_fail("Error checking Vault: %s", c->err.what);
    if (!cli_print_formatted(c, v, &r)) {
        r = 0;
        remaining = json_array_size(json_member(v, "JobsWithoutVaultIdentity")) +
                    json_array_size(json_member(v, "OutdatedNodes")) +
                    json_array_size(json_member(v, "VaultTokens"));
        json_array_foreach(json_member(v, "JobsWithoutVaultIdentity"), i, o)
            cli_row(&t, "Job|%s|%s", json_text(o, "ID"), json_text(o, "Namespace"));
        json_array_foreach(json_member(v, "OutdatedNodes"), i, o) cli_row(
            &t, "Node|%s|%s", cli_id(c, json_text(o, "ID")), json_text(o, "Version"));
        json_array_foreach(json_member(v, "VaultTokens"), i, o)
            cli_row(&t, "Token of allocation|%s|%s", cli_id(c, json_text(o, "AllocID")),
                    json_text(o, "Task"));
        if (remaining)
            puts("These jobs and clients still use Vault without workload identities:");
        else
            puts("Nomad cluster is ready to use Vault with workload identities");
        cli_table_print(&t, "    ");
    }
    json_decref(v);
    return r;
}

/* Returns a policy with which tasks can read the secret with the name of their job, and
 * the secrets below that path. In policy templates, Vault identifies the auth mount by
 * its accessor. */
static const char *policy_text(struct setup *s, const char *kv)
{
    static const char rules[] =
        "path \"%s/data/{{identity.entity.aliases.%s.metadata.nomad_namespace}}/"
        "{{identity.entity.aliases.%s.metadata.nomad_job_id}}\" {\n"
        "  capabilities = [\"read\"]\n}\n"
        "path \"%s/data/{{identity.entity.aliases.%s.metadata.nomad_namespace}}/"
        "{{identity.entity.aliases.%s.metadata.nomad_job_id}}/*\" {\n"
        "  capabilities = [\"read\"]\n}\n"
        "path \"%s/metadata/*\" {\n  capabilities = [\"list\"]\n}\n";
    _cleanup_(nm_buf_done) struct nm_buf answer = { 0 };
    json_t *mounts = NULL;
    const char *id = "jwt-nomad";

    if (service_request(s, "GET", "/v1/sys/auth", NULL, &answer) == 0)
        mounts = json_loadb((const char *)answer.p, answer.n, 0, NULL);
    if (json_member(mounts, "jwt-nomad/"))
        id = nm_arena_str(s->c->arena,
                          json_text(json_member(mounts, "jwt-nomad/"), "accessor"));
    json_decref(mounts);
    return nm_arena_printf(s->c->arena, rules, kv, id, id, kv, id, id, kv);
}

int cli_setup_vault(struct cli *c)
{
    static const struct setup_object things[] = {
        { "JWT credential backend", "/v1/sys/auth", "\"jwt-nomad/\"", "POST",
          "/v1/sys/auth/jwt-nomad", "enable", "/v1/sys/auth/jwt-nomad",
          "{\"type\":\"jwt\",\"description\":\"Login of Nomad's tasks\"}" },
        { "JWT auth method", NULL, NULL, "POST", "/v1/auth/jwt-nomad/config", "create",
          NULL,
          "{\"jwks_url\":%1,\"jwks_ca_pem\":%2,\"jwt_supported_algs\":[\"RS256\","
          "\"EdDSA\"],"
          "\"default_role\":\"" METHOD "\"}" },
        { "ACL policy", NULL, NULL, "PUT", "/v1/sys/policies/acl/" METHOD, "create",
          "/v1/sys/policies/acl/" METHOD, "{\"policy\":%3}" },
        { "role", NULL, NULL, "POST", "/v1/auth/jwt-nomad/role/" METHOD, "create", NULL,
          "{\"role_type\":\"jwt\",\"bound_audiences\":[\"vault.io\"],\"user_claim\":\"/"
          "nomad_job_id\","
          "\"user_claim_json_pointer\":true,\"claim_mappings\":{\"nomad_namespace\":"
          "\"nomad_namespace\","
          "\"nomad_job_id\":\"nomad_job_id\",\"nomad_task\":\"nomad_task\"},\"token_"
          "type\":\"service\","
          "\"token_policies\":[\"" METHOD
          "\"],\"token_period\":\"30m\",\"token_explicit_max_ttl\":0}" },
    };
    const char *kv = cli_value(c, "kv-path");
    struct setup s = { .c = c };
    int r;

    if (cli_flag(c, "check"))
        return check_vault(c);
    r = setup_read_keys(&s);
    if (r)
        return r;
    s.service = cli_service_open(
        c, "VAULT", env_get_or_default("VAULT_ADDR", "https://127.0.0.1:8200"));
    if (!cli_flag(c, "destroy"))
        printf("\nThis command configures Vault at %s, so that tasks can log in with "
               "their\n"
               "identities. Vault reads the public keys from\n"
               "    %s\n"
               "Vault's servers must be able to reach this address (option "
               "-jwks-url).\n\n",
               s.service.address, s.keys);
    if (cli_flag(c, "destroy")) {
        r = setup_run(&s, things, NM_COUNT(things));
    } else {
        r = setup_run(&s, things, 2);
        s.more = r ? "" : policy_text(&s, kv);
        r = r ? r : setup_run(&s, things + 2, NM_COUNT(things) - 2);
    }
    if (r == 0 && !cli_flag(c, "destroy"))
        puts("\nVault is ready. Next, add default_identity to the vault block of all "
             "agents\n"
             "(aud = [\"vault.io\"]), and restart them.");
    cli_service_close(c, &s.service);
    return r;
}
