/* SPDX-License-Identifier: Apache-2.0 */
/* Creates and uses join secrets, with which new machines join a running cluster without
 * an operator.
 *
 *   nomad-join-<base64 of JSON>   Region, Role, NodePool, Servers (HTTP addresses), CA,
 *                                 Token
 *
 * The token is an ACL token that can only join machines of one role, and clients of one
 * node pool. The token, not the text of the secret, decides both. It has a lifetime,
 * is listed and deleted like other tokens, and the audit log names it. The machine sends
 * the token only after the server has proved that it is a server of the region. The proof
 * is a certificate signed by the CA in the secret. The server handles the request in
 * agent/cluster/admit_machine.c. */
#include "cli/cluster/cluster.h"
#include "jobspec/jobspec.h"
#include "net/net.h"
#include "model/model.h"

#include <arpa/inet.h>
#include <netdb.h>
#include <unistd.h>

#define PREFIX "nomad-join-"
#define SECRET_MAX (64u << 10)
#define ANSWER_MAX (256u << 10)
#define POLICY_DIGEST_BYTES 16

/* ---- creating a secret ------------------------------------------------------------- */
/* Returns the certificate of the authority that the command itself trusts. */
static int authority_read(struct cli *cli, struct nm_buf *ret)
{
    const char *path = cli_value(cli, "ca-cert");
    int r;

    path = nm_empty(path) ? getenv("NOMAD_CACERT") : path;
    if (nm_empty(path))
        return cli_fail("New machines need the cluster's CA certificate: set "
                        "NOMAD_CACERT ('. /etc/nomad/env' on the first machine)");
    r = cli_read_file(cli, path, SECRET_MAX, ret);
    return r < 0 ? cli_fail("Error reading %s: %s", path, cli_errno(r)) : 0;
}

/* Returns whether a text can be a part of a URL or header. */
static bool text_is_word(const char *text)
{
    for (const char *p = text; *p; p++)
        if (*p <= ' ' || *p > '~' || strchr("/?#@\\", *p))
            return false;
    return *text;
}

/* Adds the HTTP addresses of the live servers to `list`. They all use the port of the
 * server that this command calls. Returns 0 or an exit code. */
static int servers_find(struct cli *cli, json_t *list)
{
    const char *colon = strrchr(cli->address, ':');
    size_t digits = colon ? strspn(colon + 1, "0123456789") : 0;
    const char *port = digits ? nm_arena_strn(cli->arena, colon + 1, digits) : "4646";
    json_t *answer = NULL, *m;
    size_t i;

    if (cli_get(cli, &answer, "/v1/agent/members") < 0)
        return cli_fail("Error listing the servers: %s. Name them with -server",
                        cli->err.what);
    json_array_foreach (json_member(answer, "Members"), i, m)
        if (nm_state_is(json_text(m, "Status"), NM_MEMBER_ALIVE))
            json_array_append_new(
                list, json_string(cli_host_port(cli, json_text(m, "Addr"), port)));
    json_decref(answer);
    return json_array_size(list)
               ? 0
               : cli_fail(
                     "The agent knows no live server. Name the servers with -server");
}

/* Adds the addresses at which new machines join to `list`. Returns 0 or an exit code. */
static int servers_get(struct cli *cli, json_t *list)
{
    const char *const *given;
    size_t n = cli_list(cli, "server", &given);

    for (size_t i = 0; i < n; i++) {
        if (!text_is_word(given[i]))
            return cli_fail("-server must have the form host:port, not \"%s\"", given[i]);
        json_array_append_new(list, json_string(given[i]));
    }
    return n ? 0 : servers_find(cli, list);
}

/* Returns the name of the ACL policy for joining a node pool. It contains a digest,
 * because not every name of a node pool is valid in the name of a policy. */
static const char *policy_name_for_pool(struct cli *cli, const char *node_pool)
{
    char text[2 * POLICY_DIGEST_BYTES + 1];
    uint8_t digest[64];

    nm_digest(NM_SHA256, node_pool, strlen(node_pool), digest);
    nm_hex(digest, POLICY_DIGEST_BYTES, text);
    return nm_arena_printf(cli->arena, "join-pool-%s", text);
}

/* Sets *ret to a description of a token or role that names the policy, or to NULL. */
static int policy_find_holder(struct cli *cli, const char *policy, const char **ret)
{
    json_auto_t *tokens = NULL, *roles = NULL;
    const json_t *role, *link;
    size_t i, k;
    int r = cli_get(cli, &tokens,
                    "/v1/acl/tokens?per_page=1&filter=%%22%s%%22+in+Policies", policy);

    *ret = NULL;
    if (r == 0)
        r = cli_get(cli, &roles, "/v1/acl/roles");
    json_array_foreach (roles, i, role)
        json_array_foreach (json_member(role, "Policies"), k, link)
            if (nm_streq(json_text(link, "Name"), policy))
                *ret = nm_arena_printf(cli->arena, "role %s", json_text(role, "ID"));
    if (json_array_size(tokens))
        *ret = nm_arena_printf(cli->arena, "token %s",
                               json_text(json_array_get(tokens, 0), "AccessorID"));
    return r;
}

/* Fails if writing the policy would change the rights of existing tokens: if it has other
 * rules, or if it is missing and a token or role still names it. */
static int policy_check_rules(struct cli *cli, const char *policy, const char *rules)
{
    json_auto_t *existing = NULL;
    const char *holder;
    /* In this order, the token of a concurrent command is never seen without its policy.
     */
    int r = policy_find_holder(cli, policy, &holder);

    if (r < 0)
        return r;
    r = cli_get(cli, &existing, "/v1/acl/policy/%s", policy);
    if (r < 0 && cli->status == 404 && holder)
        return nm_fail(&cli->err, -EEXIST,
                       "the %s names the missing ACL policy \"%s\", and would get the "
                       "right to join. Delete it, or remove the policy from it",
                       holder, policy);
    if (r < 0)
        return cli->status == 404 ? 0 : r;
    if (nm_streq(json_text(existing, "Rules"), rules))
        return 0;
    return nm_fail(
        &cli->err, -EEXIST,
        "the ACL policy \"%s\" exists with other rules. If you need these rules, "
        "copy them to another policy. Then run: nomad acl policy delete %s",
        policy, policy);
}

/* Writes the ACL policy for the role and the node pool, and then creates a token with
 * this policy. */
static int token_create(struct cli *cli, const char *role, const char *node_pool,
                        json_t **ret)
{
    const char *policy = nm_arena_printf(cli->arena, "join-%s", role);
    const char *name = nm_arena_printf(cli->arena, "join secret (%s)", role);
    const char *rules =
        nm_arena_printf(cli->arena, "operator { capabilities = [\"join-%s\"] }", role);
    json_t *body;
    int r;

    if (!nm_streq(node_pool, "default")) {
        policy = policy_name_for_pool(cli, node_pool);
        name = nm_arena_printf(cli->arena, "join secret (node pool %s)", node_pool);
        rules = nm_arena_printf(
            cli->arena, "node_pool \"%s\" { capabilities = [\"join\"] }", node_pool);
    }
    body = json_pack("{s:s, s:s, s:s}", "Name", policy, "Description",
                     "Machines join the cluster with such a token", "Rules", rules);
    r = policy_check_rules(cli, policy, rules);
    if (r == 0)
        r = cli_put(cli, body, NULL, "/v1/acl/policy/%s", policy);
    json_decref(body);
    if (r == 0) {
        body = json_pack("{s:s, s:s, s:[s], s:s}", "Name", name, "Type", "client",
                         "Policies", policy, "ExpirationTTL", cli_value(cli, "for"));
        r = cli_put(cli, body, ret, "/v1/acl/token");
        json_decref(body);
    }
    return r == 0 ? 0 : cli_fail("Error creating the join secret: %s", cli->err.what);
}

static void secret_print(struct cli *cli, const json_t *secret)
{
    char *text = json_dumps(secret, JSON_COMPACT);
    struct nm_buf buffer = { 0 };

    (void)cli;
    nm_base64(&buffer, text, strlen(text), true);
    printf(PREFIX "%s\n", nm_buf_cstr(&buffer));
    fflush(stdout);
    nm_wipe(buffer.p, buffer.n);
    nm_buf_done(&buffer);
    nm_wipe(text, strlen(text));
    free(text);
}

int cli_cluster_secret(struct cli *cli)
{
    const char *role = cli_value(cli, "role"), *node_pool;
    json_auto_t *servers = json_array();
    json_t *token = NULL, *agent = NULL, *secret;
    struct nm_buf ca = { 0 };
    int r;

    if (!nm_streq(role, "client") && !nm_streq(role, "server"))
        return cli_fail("-role must be client or server");
    r = cluster_get_node_pool(cli, &node_pool);
    if (r == 0 && nm_streq(role, "server") && !nm_streq(node_pool, "default"))
        r = cli_fail("-node-pool applies only to -role client");
    if (r == 0)
        r = authority_read(cli, &ca);
    if (r == 0 && cli_get(cli, &agent, "/v1/agent/self") < 0)
        r = cli_fail("Error querying the agent: %s", cli->err.what);
    if (r == 0)
        r = servers_get(cli, servers);
    if (r == 0)
        r = token_create(cli, role, node_pool, &token);
    if (r == 0) {
        secret = json_pack("{s:O, s:s, s:O, s:O, s:s}", "Region",
                           json_member(json_member(agent, "config"), "Region"), "Role",
                           role, "Servers", servers, "Token",
                           json_member(token, "SecretID"), "CA", nm_buf_cstr(&ca));
        if (!nm_streq(node_pool, "default"))
            json_object_set_new(secret, "NodePool", json_string(node_pool));
        secret_print(cli, secret);
        json_decref(secret);
        fprintf(stderr,
                "\nWith this secret, any machine can become a %s until %s.\n"
                "Store it where only new machines can read it. To revoke it: nomad acl "
                "token delete %s\n",
                role, cli_go_time(cli, json_text(token, "ExpirationTime")),
                json_text(token, "AccessorID"));
    }
    json_decref(agent);
    json_decref(token);
    nm_buf_done(&ca);
    return r;
}

/* ---- reading a secret -------------------------------------------------------------- */
/* Returns the text of a secret that a plugin has read: { "value": "..." }, or the only
 * member. */
static const char *answer_get_text(const json_t *answer)
{
    const char *text = json_text(answer, "value");
    void *first = json_object_iter((json_t *)(uintptr_t)answer);

    if (!*text && json_object_size(answer) == 1)
        text = json_string_value(json_object_iter_value(first));
    return nm_s(text);
}

static int source_read_plugin(const struct cluster_setup *setup, const char *from,
                              struct nm_buf *ret)
{
    struct cli *cli = setup->cli;
    const char *colon = strchr(from, ':');
    struct nm_buf text = { 0 };
    json_t *answer;
    int r;

    if (!colon)
        return cli_fail(
            "-secret-from must be file:PATH, env:NAME or PLUGIN:PATH, such as "
            "azure_keyvault:https://NAME.vault.azure.net/secrets/nomad-join");
    r = cli->hooks->read_secret(setup->dir,
                                nm_arena_strn(cli->arena, from, (size_t)(colon - from)),
                                colon + 1, &text, &cli->err);
    if (r < 0)
        return cli_fail("Error reading the join secret: %s", cli->err.what);
    answer = json_loadb((const char *)text.p, text.n, 0, NULL);
    nm_buf_puts(ret, answer_get_text(answer));
    json_decref(answer);
    nm_wipe(text.p, text.n);
    nm_buf_done(&text);
    return 0;
}

static int source_read(const struct cluster_setup *setup, const char *from,
                       struct nm_buf *ret)
{
    const char *path = from + strcspn(from, ":") + 1, *value;
    int r;

    if (nm_has_prefix(from, "env:")) {
        value = getenv(path);
        if (nm_empty(value))
            return cli_fail("The environment variable %s is not set", path);
        nm_buf_puts(ret, value);
        return 0;
    }
    if (!nm_has_prefix(from, "file:"))
        return source_read_plugin(setup, from, ret);
    r = cli_read_file(setup->cli, path, SECRET_MAX, ret);
    return r < 0 ? cli_fail("Error reading %s: %s", path, cli_errno(r)) : 0;
}

static json_t *secret_parse(struct nm_buf *text)
{
    const char *s = nm_buf_cstr(text);
    struct nm_buf json = { 0 };
    json_t *secret = NULL;
    size_t n;

    s += strspn(s, " \t\r\n");
    if (nm_has_prefix(s, PREFIX)) {
        s += sizeof PREFIX - 1;
        n = strcspn(s, " \t\r\n");
        if (nm_unbase64(&json, s, n, true) == 0)
            secret = json_loadb((const char *)json.p, json.n, 0, NULL);
    }
    nm_wipe(json.p, json.n);
    nm_buf_done(&json);
    return secret;
}

static bool secret_is_complete(const json_t *secret)
{
    const char *role = json_text(secret, "Role");
    const json_t *servers = json_member(secret, "Servers"), *server;
    const char *node_pool = json_text(secret, "NodePool");
    size_t i;

    if (*node_pool && !jobspec_name_is_valid(node_pool, "-_"))
        return false;
    json_array_foreach (servers, i, server)
        if (!text_is_word(nm_s(json_string_value(server))))
            return false;
    return (nm_streq(role, "client") || nm_streq(role, "server")) &&
           text_is_word(json_text(secret, "Region")) &&
           text_is_word(json_text(secret, "Token")) && *json_text(secret, "CA") &&
           json_array_size(servers);
}

static int secret_read(const struct cluster_setup *setup, const char *from, json_t **ret)
{
    struct nm_buf text = { 0 };
    int r = source_read(setup, from, &text);

    if (r == 0) {
        *ret = secret_parse(&text);
        if (!secret_is_complete(*ret))
            r = cli_fail("%s is not a join secret of 'nomad cluster secret': store the "
                         "whole text that begins with " PREFIX,
                         from);
    }
    nm_wipe(text.p, text.n);
    nm_buf_done(&text);
    return r;
}

/* ---- joining ----------------------------------------------------------------------- */
/* Returns the address from which this machine reaches the server, or "". Only reads the
 * route and sends nothing. */
static const char *address_find_own(struct cli *cli, const char *host, const char *port)
{
    const struct addrinfo hints = { .ai_socktype = SOCK_DGRAM };
    struct sockaddr_storage own = { 0 };
    struct addrinfo *all = NULL;
    socklen_t n = sizeof own;
    char text[NI_MAXHOST] = "";

    if (getaddrinfo(host, port, &hints, &all) != 0)
        return "";
    for (const struct addrinfo *addrinfo = all; addrinfo && !*text;
         addrinfo = addrinfo->ai_next) {
        int fd = socket(addrinfo->ai_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);

        if (fd >= 0 && connect(fd, addrinfo->ai_addr, addrinfo->ai_addrlen) == 0 &&
            getsockname(fd, (struct sockaddr *)&own, &n) == 0 &&
            getnameinfo((struct sockaddr *)&own, n, text, sizeof text, NULL, 0,
                        NI_NUMERICHOST) != 0)
            *text = '\0';
        if (fd >= 0)
            close(fd);
    }
    freeaddrinfo(all);
    return nm_arena_str(cli->arena, text);
}

/* Sends the request to `server`, which must have a certificate for the name that all
 * servers of the region have. Returns the result of cli_post_direct(). */
static int join_request_send(struct cli *cli, const json_t *secret, const char *server,
                             const char *body, struct nm_buf *answer,
                             const char **ret_reason)
{
    const char *node_pool = json_text(secret, "NodePool");
    const struct cli_post post = {
        .url =
            nm_arena_printf(cli->arena, "https://server.%s.nomad/v1/cluster/join/%s%s%s",
                            json_text(secret, "Region"), json_text(secret, "Role"),
                            *node_pool ? "?node_pool=" : "", node_pool),
        .body = body,
        .ca_pem = json_text(secret, "CA"),
        .connect_to = server,
        .token = json_text(secret, "Token"),
        .answer_max = ANSWER_MAX,
    };

    return cli_post_direct(cli, &post, answer, ret_reason);
}

/* Splits "10.0.0.1:4646" or "[::1]:4646". The port is optional. Returns the host. */
static const char *server_split(struct nm_arena *arena, const char *server,
                                const char **port)
{
    const char *colon = strrchr(server, ':'), *end = strchr(server, ']');

    if (colon && end && colon < end)
        colon = NULL; /* an address without a port */
    *port = colon ? colon + 1 : "4646";
    if (*server == '[' && end)
        return nm_arena_strn(arena, server + 1, (size_t)(end - server - 1));
    return nm_arena_strn(arena, server,
                         colon ? (size_t)(colon - server) : strlen(server));
}

/* Sends the join request to one server. On failure, returns false with the reason in
 * cli->err. */
static bool server_ask(const struct cluster_setup *setup, const json_t *secret,
                       const char *server, struct nm_buf *public_key,
                       struct nm_buf *answer)
{
    struct cli *cli = setup->cli;
    const char *port, *host = server_split(cli->arena, server, &port);
    json_t *asked;
    char *body;
    const char *reason = "the request contains text that is not valid UTF-8";
    int r;

    asked = json_pack("{s:s, s:s, s:s}", "Name", cluster_host_name(cli), "Address",
                      address_find_own(cli, host, port), "PublicKey",
                      nm_buf_cstr(public_key));
    body = asked ? json_dumps(asked, JSON_COMPACT) : NULL;
    json_decref(asked);
    answer->n = 0;
    r = body ? join_request_send(cli, secret, cli_host_port(cli, host, port), body,
                                 answer, &reason)
             : -EINVAL;
    free(body);
    if (r < 0)
        nm_fail(&cli->err, -EAGAIN, "%s: %s", server, reason);
    else if (cli->status != 200)
        nm_fail(&cli->err, cli->status == 403 ? -EACCES : -EINVAL, "%s: %s", server,
                nm_buf_cstr(answer));
    return r == 0 && cli->status == 200;
}

int cluster_join_with_secret(const struct cluster_setup *setup, const char *from,
                             bool as_client, json_t **ret)
{
    struct nm_buf public_key = { 0 }, private_key = { 0 }, answer = { 0 };
    json_t *secret = NULL, *server;
    bool joined = false;
    size_t i;
    int r = secret_read(setup, from, &secret);

    if (r == 0 && as_client && !nm_streq(json_text(secret, "Role"), "client"))
        r = cli_fail("%s is a join secret for servers. To join as a client, create one "
                     "with 'nomad cluster secret -role client'",
                     from);
    if (r == 0 && cert_make_key(&public_key, &private_key, &setup->cli->err) < 0)
        r = cli_fail("%s", setup->cli->err.what);
    json_array_foreach (json_member(secret, "Servers"), i, server)
        if (r == 0 && !joined)
            joined = server_ask(setup, secret, nm_s(json_string_value(server)),
                                &public_key, &answer);
    if (r == 0 && joined)
        *ret = json_loadb((const char *)answer.p, answer.n, 0, NULL);
    if (r == 0 && !joined)
        r = cli_fail("Not joined: %s%s", setup->cli->err.what,
                     setup->cli->err.code == -EACCES
                         ? " (the join secret has expired or was revoked: 'nomad cluster "
                           "secret' creates a new one)"
                         : "");
    else if (r == 0 &&
             json_object_set_new(*ret, "Key", json_string(nm_buf_cstr(&private_key))) < 0)
        r = cli_fail("Not joined: the answer of the server is incomplete");
    json_decref(secret);
    nm_wipe(answer.p, answer.n);
    nm_wipe(private_key.p, private_key.n);
    nm_buf_done(&answer);
    nm_buf_done(&private_key);
    nm_buf_done(&public_key);
    return r;
}
