/* SPDX-License-Identifier: Apache-2.0 */
/* Commands setup consul and setup vault: configure these services so that they accept the
 * identities of Nomad's tasks. A table row for each object in Consul or Vault describes
 * how to find, create and delete it. Existing objects are not changed, except for the
 * address of the public keys in Vault if an option sets it. */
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

struct setup_run {
    struct cli *cli;
    struct cli service; /* for requests to the service */
    const char *keys, *ca, *more;
    bool is_incomplete; /* the user has skipped an object */
};

/* Replaces %1 to %3 in the body with JSON texts. */
static const char *body_format(const struct setup_run *run, const char *body)
{
    const char *const parts[] = { run->keys, run->ca, run->more }, *text;
    struct nm_buf buffer = { 0 };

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
            nm_buf_printf(&buffer, "\"%s\"", nm_buf_cstr(&q));
        } else {
            nm_buf_putc(&buffer, *body);
        }
    text = nm_arena_str(run->cli->arena, nm_buf_cstr(&buffer));
    nm_buf_done(&buffer);
    return text;
}

/* Sends a request to Consul or Vault. Returns 0, or a negative code with the error in
 * run->service.err. */
static int service_request(struct setup_run *run, const char *method, const char *path,
                           const char *body, struct nm_buf *ret)
{
    static const char *const json = "Content-Type: application/json";
    struct cli_raw raw = { .method = method, .headers = &json, .headers_n = 1 };
    int r;

    if (body) {
        raw.body = body;
        raw.body_n = strlen(body);
    }
    r = cli_send(&run->service, &raw, "%s", path);
    if (r == 0 && run->service.status / 100 != 2)
        r = cli_set_response_error(&run->service, &raw.answer);
    if (r == 0 && ret)
        nm_buf_put(ret, raw.answer.p, raw.answer.n);
    nm_buf_done(&raw.head);
    nm_buf_done(&raw.answer);
    return r;
}

static bool setup_object_exists(struct setup_run *run, const struct setup_object *object,
                                struct nm_buf *ret_answer)
{
    return object->get_path &&
           service_request(run, "GET", object->get_path, NULL, ret_answer) == 0 &&
           (!object->marker || nm_find_text(nm_buf_cstr(ret_answer), object->marker));
}

/* Prints a warning if an existing object has a setting of HashiCorp's command that does
 * not keep namespaces apart. `answer` is the response to the object's get_path. */
static void setup_object_warn(const struct setup_object *object, const char *answer)
{
    if (nm_streq(object->marker, "\"service\"") &&
        strstr(answer, "\"\\\"nomad_service\\\" in value\""))
        puts("    Warning: a job of any namespace gets the token of each service that\n"
             "    it declares. If teams share the cluster, replace this rule with one\n"
             "    for each namespace (docs/guide/network/discovery.md).");
    if (strstr(answer, "\"user_claim\":\"/nomad_job_id\""))
        puts("    Warning: a job can read the secrets of a job with the same ID in\n"
             "    another namespace. Set the user_claim of this role to /sub\n"
             "    (docs/guide/jobs/secrets.md).");
}

static int setup_object_create(struct setup_run *run, const struct setup_object *object)
{
    _cleanup_(nm_buf_done) struct nm_buf answer = { 0 };
    int r;

    if (setup_object_exists(run, object, &answer)) {
        printf("[" TICK "] %s already exists.\n", object->title);
        setup_object_warn(object, nm_buf_cstr(&answer));
        if (strstr(object->body, "%1") &&
            (cli_given(run->cli, "jwks-url") || cli_given(run->cli, "jwks-ca-file")))
            puts("    It keeps its address and its CA. To change them, first run this "
                 "command with -destroy.");
        if (strstr(object->body, "%3"))
            puts("    It keeps its rules. To replace them, first delete the policy.");
        return 0;
    }
    if (strstr(object->body, "%1"))
        printf("With the %s, the service reads Nomad's public keys from\n"
               "    %s\n"
               "Its servers must be able to reach this address (option -jwks-url).\n",
               object->title, run->keys);
    r = cli_confirm(run->cli,
                    nm_arena_printf(run->cli->arena, "[?] %s the %s?",
                                    !strcmp(object->verb, "enable") ? "Enable" : "Create",
                                    object->title));
    run->is_incomplete |= r == 0;
    if (r == 0)
        printf("    %s skipped.\n", object->title);
    if (r <= 0)
        return r < 0;
    fflush(stdout);
    if (service_request(run, object->method, object->make, body_format(run, object->body),
                        NULL) < 0)
        return cli_fail("[" CROSS "] Could not %s %s: %s", object->verb, object->title,
                        run->service.err.what);
    printf("[" TICK "] %s %sd.\n", object->title, object->verb);
    return 0;
}

static int setup_object_remove(struct setup_run *run, const struct setup_object *t,
                               size_t n)
{
    int r = cli_confirm(run->cli, "[?] Delete all objects that this command creates?");

    if (r <= 0)
        return r < 0;
    r = 0;
    while (n-- > 0) {
        if (!t[n].destroy)
            continue;
        if (service_request(run, "DELETE", t[n].destroy, NULL, NULL) == 0)
            printf("[" TICK "] %s deleted.\n", t[n].title);
        else if (run->service.status != 404)
            r = cli_fail("[" CROSS "] Could not delete %s: %s", t[n].title,
                         run->service.err.what);
    }
    return r;
}

static int setup_run(struct setup_run *run, const struct setup_object *t, size_t n)
{
    int r = 0;

    if (cli_flag(run->cli, "destroy"))
        return setup_object_remove(run, t, n);
    for (size_t i = 0; i < n && r == 0; i++)
        r = setup_object_create(run, &t[i]);
    return r;
}

/* Reads -jwks-url and -jwks-ca-file, which both commands have. Returns 0 or an exit code.
 */
static int setup_read_keys(struct setup_run *run)
{
    const char *url = cli_value(run->cli, "jwks-url"),
               *file = cli_value(run->cli, "jwks-ca-file");
    struct nm_buf ca = { 0 };
    int r = file ? cli_read_file(run->cli, file, 1u << 20, &ca) : 0;

    if (r < 0)
        return cli_fail("Error reading the CA file: open %s: %s", file, cli_errno(r));
    run->keys = url ? url : "http://localhost:4646" JWKS_PATH;
    run->ca = nm_arena_str(run->cli->arena, nm_buf_cstr(&ca));
    run->more = "";
    nm_buf_done(&ca);
    return 0;
}

static const char *env_get_or_default(const char *name, const char *dflt)
{
    const char *value = getenv(name);

    return value && *value ? value : dflt;
}

/* ---- Consul ------------------------------------------------------------------------ */
#define METHOD "nomad-workloads"
#define RULES "/v1/acl/binding-rules?authmethod=" METHOD

int cli_setup_consul(struct cli *cli)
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
        /* A job chooses the names of its services, and all namespaces share these names.
         * Consul converts the bound name to lowercase. */
        { "Consul binding rule for services", RULES, "\"service\"", "PUT",
          "/v1/acl/binding-rule", "create", NULL,
          "{\"AuthMethod\":\"" METHOD
          "\",\"Description\":\"Nomad's services\",\"BindType\":\"service\","
          "\"BindName\":\"${value.nomad_service}\",\"Selector\":\"\\\"nomad_service\\\" "
          "in value and value.nomad_namespace == \\\"default\\\" and "
          "value.nomad_service not matches "
          "\\\"(?i)^(consul|nomad|nomad-client)$\\\"\"}" },
        { "Consul binding rule for tasks", RULES, "\"role\"", "PUT",
          "/v1/acl/binding-rule", "create", NULL,
          "{\"AuthMethod\":\"" METHOD
          "\",\"Description\":\"Nomad's tasks\",\"BindType\":\"role\","
          "\"BindName\":\"nomad-tasks-${value.nomad_namespace}\","
          "\"Selector\":\"\\\"nomad_service\\\" not in value\"}" },
    };
    struct setup_run run = { .cli = cli };
    int r = setup_read_keys(&run);

    if (r)
        return r;
    run.service = cli_service_open(
        cli, "CONSUL", env_get_or_default("CONSUL_HTTP_ADDR", "http://localhost:8500"));
    if (!cli_flag(cli, "destroy"))
        printf("\nThis command configures Consul at %s, so that services and tasks can "
               "log in\n"
               "with their identities.\n\n",
               run.service.address);
    r = setup_run(&run, things, NM_COUNT(things));
    if (r == 0 && !run.is_incomplete && !cli_flag(cli, "destroy"))
        puts("\nConsul is ready. Next, add service_identity and task_identity to the "
             "consul\n"
             "block of all agents (aud = [\"consul.io\"]), and restart them.\n"
             "Each namespace other than default needs its own binding rule and role\n"
             "(docs/guide/network/discovery.md).");
    cli_service_close(cli, &run.service);
    return r;
}

/* ---- Vault ------------------------------------------------------------------------- */
/* Lists jobs and nodes that still use Vault tokens instead of identities. */
static int check_vault(struct cli *cli)
{
    json_t *value = NULL, *object;
    struct cli_table table = { 0 };
    size_t i, remaining = 0;
    int r;

    if (cli_get(cli, &value, "/v1/operator/upgrade-check/vault-workload-identity") < 0)
        return cli_fail("Error checking Vault: %s", cli->err.what);
    if (!cli_print_formatted(cli, value, &r)) {
        r = 0;
        remaining = json_array_size(json_member(value, "JobsWithoutVaultIdentity")) +
                    json_array_size(json_member(value, "OutdatedNodes")) +
                    json_array_size(json_member(value, "VaultTokens"));
        json_array_foreach (json_member(value, "JobsWithoutVaultIdentity"), i, object)
            cli_row(&table, "Job|%s|%s", json_text(object, "ID"),
                    json_text(object, "Namespace"));
        json_array_foreach (json_member(value, "OutdatedNodes"), i, object)
            cli_row(&table, "Node|%s|%s", cli_id(cli, json_text(object, "ID")),
                    json_text(object, "Version"));
        json_array_foreach (json_member(value, "VaultTokens"), i, object)
            cli_row(&table, "Token of allocation|%s|%s",
                    cli_id(cli, json_text(object, "AllocID")), json_text(object, "Task"));
        if (remaining)
            puts("These jobs and clients still use Vault without workload identities:");
        else
            puts("Nomad cluster is ready to use Vault with workload identities");
        cli_table_print(&table, "    ");
    }
    json_decref(value);
    return r;
}

/* Returns a policy with which tasks can read the secret with the name of their job, and
 * the secrets below that path. They can list only the secrets of their namespace. In
 * policy templates, Vault identifies the auth mount by its accessor. Returns NULL if the
 * accessor cannot be read. */
static const char *policy_text(struct setup_run *run, const char *kv)
{
    static const char rules[] =
        "path \"%s/data/{{identity.entity.aliases.%s.metadata.nomad_namespace}}/"
        "{{identity.entity.aliases.%s.metadata.nomad_job_id}}\" {\n"
        "  capabilities = [\"read\"]\n}\n"
        "path \"%s/data/{{identity.entity.aliases.%s.metadata.nomad_namespace}}/"
        "{{identity.entity.aliases.%s.metadata.nomad_job_id}}/*\" {\n"
        "  capabilities = [\"read\"]\n}\n"
        "path \"%s/metadata/{{identity.entity.aliases.%s.metadata.nomad_namespace}}/"
        "*\" {\n  capabilities = [\"list\"]\n}\n";
    _cleanup_(nm_buf_done) struct nm_buf answer = { 0 };
    json_t *mounts = NULL;
    const char *id = NULL;

    if (service_request(run, "GET", "/v1/sys/auth", NULL, &answer) == 0)
        mounts = json_loadb((const char *)answer.p, answer.n, 0, NULL);
    if (json_member(mounts, "jwt-nomad/"))
        id = nm_arena_str(run->cli->arena,
                          json_text(json_member(mounts, "jwt-nomad/"), "accessor"));
    json_decref(mounts);
    return id ? nm_arena_printf(run->cli->arena, rules, kv, id, id, kv, id, id, kv, id)
              : NULL;
}

int cli_setup_vault(struct cli *cli)
{
    bool sets_keys = cli_given(cli, "jwks-url") || cli_given(cli, "jwks-ca-file");
    const struct setup_object things[] = {
        { "JWT credential backend", "/v1/sys/auth", "\"jwt-nomad/\"", "POST",
          "/v1/sys/auth/jwt-nomad", "enable", "/v1/sys/auth/jwt-nomad",
          "{\"type\":\"jwt\",\"description\":\"Login of Nomad's tasks\"}" },
        { "JWT auth method", sets_keys ? NULL : "/v1/auth/jwt-nomad/config",
          "\"jwks_url\"", "POST", "/v1/auth/jwt-nomad/config", "create", NULL,
          "{\"jwks_url\":%1,\"jwks_ca_pem\":%2,\"jwt_supported_algs\":[\"RS256\","
          "\"EdDSA\"],"
          "\"default_role\":\"" METHOD "\"}" },
        { "ACL policy", "/v1/sys/policies/acl/" METHOD, NULL, "PUT",
          "/v1/sys/policies/acl/" METHOD, "create", "/v1/sys/policies/acl/" METHOD,
          "{\"policy\":%3}" },
        /* Tokens with the same user claim share the metadata of the latest login, which
         * the policy reads. This claim must therefore contain the namespace. */
        { "role", "/v1/auth/jwt-nomad/role/" METHOD, NULL, "POST",
          "/v1/auth/jwt-nomad/role/" METHOD, "create", NULL,
          "{\"role_type\":\"jwt\",\"bound_audiences\":[\"vault.io\"],"
          "\"user_claim\":\"/sub\","
          "\"user_claim_json_pointer\":true,\"claim_mappings\":{\"nomad_namespace\":"
          "\"nomad_namespace\","
          "\"nomad_job_id\":\"nomad_job_id\",\"nomad_task\":\"nomad_task\"},\"token_"
          "type\":\"service\","
          "\"token_policies\":[\"" METHOD
          "\"],\"token_period\":\"30m\",\"token_explicit_max_ttl\":0}" },
    };
    const char *kv = cli_value(cli, "kv-path");
    struct setup_run run = { .cli = cli };
    int r;

    if (cli_flag(cli, "check"))
        return check_vault(cli);
    r = setup_read_keys(&run);
    if (r)
        return r;
    run.service = cli_service_open(
        cli, "VAULT", env_get_or_default("VAULT_ADDR", "https://127.0.0.1:8200"));
    if (!cli_flag(cli, "destroy"))
        printf("\nThis command configures Vault at %s, so that tasks can log in with "
               "their\n"
               "identities.\n\n",
               run.service.address);
    if (cli_flag(cli, "destroy")) {
        r = setup_run(&run, things, NM_COUNT(things));
    } else {
        r = setup_run(&run, things, 2);
        run.more = r ? "" : policy_text(&run, kv);
        if (!run.more && !run.is_incomplete)
            r = cli_fail("[" CROSS
                         "] Could not find the accessor of jwt-nomad, which the policy "
                         "needs. The token must be able to read sys/auth");
        if (r == 0 && run.more)
            r = setup_run(&run, things + 2, NM_COUNT(things) - 2);
    }
    if (r == 0 && !run.is_incomplete && !cli_flag(cli, "destroy"))
        puts("\nVault is ready. Next, add default_identity to the vault block of all "
             "agents\n"
             "(aud = [\"vault.io\"]), and restart them.");
    cli_service_close(cli, &run.service);
    return r;
}
