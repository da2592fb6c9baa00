/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the files of a machine in a secure cluster (see cluster.h).
 *
 * The configuration is the file cluster.json. Operators add settings in other files of
 * the folder, which the agent merges. */
#include "base/clock.h"
#include "cli/cluster/cluster.h"
#include "cli/operator/tls.h"
#include "jobspec/admission/governance.h"
#include "net/net.h"

#include <arpa/inet.h>
#include <grp.h>
#include <limits.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#define FILE_MAX (1u << 20)
#define LEAF_LIFE (INT64_C(365) * 86400) /* default lifetime of certificates */

static const char *file_path(const struct cluster_setup *setup, const char *name)
{
    return nm_arena_printf(setup->cli->arena, "%s/%s", setup->dir, name);
}

static int folder_create(struct cli *cli, const char *given, unsigned mode,
                         const char **ret)
{
    char path[PATH_MAX];

    if (net_make_dir(given, mode, &cli->err) < 0)
        return cli_fail("%s", cli->err.what);
    if (!realpath(given, path))
        return cli_fail("%s: %s", given, cli_errno(errno));
    *ret = nm_arena_str(cli->arena, path);
    return 0;
}

/* Refuses to replace the key of an authority, and reports the other files of an earlier
 * configuration. */
static int old_certificates_check(const struct cluster_setup *setup)
{
    static const char *const names[] = { "tls/ca.pem", "tls/agent.pem",
                                         "tls/agent-key.pem" };
    const char *key = file_path(setup, "tls/ca-key.pem");

    if (setup->cli->cmd->run == cli_cluster_create && access(key, F_OK) == 0)
        return cli_fail("%s exists, and a new cluster would replace this key. First move "
                        "the folder %s/tls to another place",
                        key, setup->dir);
    for (size_t i = 0; i < NM_COUNT(names); i++)
        if (access(file_path(setup, names[i]), F_OK) == 0)
            cli_warn("Warning: this command replaces %s", file_path(setup, names[i]));
    return 0;
}

int cluster_open(struct cluster_setup *setup, struct cli *cli, bool member)
{
    const char *tls;
    struct stat st = { 0 };
    int r;

    *setup = (struct cluster_setup){ .cli = cli, .node_pool = "default" };
    /* The agent's user must be able to read certificates. Keys have the mode 0600. */
    umask(022);
    r = folder_create(cli, cli_value(cli, "config"), 0755, &setup->dir);
    if (r == 0)
        r = folder_create(cli, cli_value(cli, "data-dir"), 0711, &setup->data);
    if (r == 0 && !member && access(file_path(setup, "cluster.json"), F_OK) == 0)
        return cli_fail(
            "This machine already belongs to a cluster: %s/cluster.json exists. To "
            "replace "
            "its certificate, run 'nomad cluster renew'. To start "
            "again, stop the agent and remove %s/cluster.json, %s/tls and %s. That "
            "deletes this machine's keys, state and task data: keep a backup.",
            setup->dir, setup->dir, setup->dir, setup->data);
    if (r == 0 && !member)
        r = old_certificates_check(setup);
    if (r == 0)
        r = folder_create(cli, file_path(setup, "tls"), 0700, &tls);
    /* An agent that runs as the calling user can read the files as they are. */
    if (r == 0 && stat(setup->data, &st) == 0 && st.st_uid && st.st_uid != geteuid()) {
        setup->agent = st.st_uid;
        setup->agent_group = st.st_gid;
        (void)!chown(tls, 0, st.st_gid);
        (void)chmod(tls, 0710);
    }
    return r;
}

/* Makes a file readable for the group of an agent that does not run as root. */
static int file_allow_agent(const struct cluster_setup *setup, const char *path,
                            mode_t mode)
{
    if (!setup->agent ||
        (chown(path, 0, setup->agent_group) == 0 && chmod(path, mode) == 0))
        return 0;
    return cli_fail("%s: %s", path, cli_errno(errno));
}

int cluster_save(const struct cluster_setup *setup, const char *name, const char *text,
                 int mode)
{
    struct nm_buf buffer = { 0 };
    int r;

    nm_buf_puts(&buffer, text);
    r = cli_replace_file(file_path(setup, name), &buffer, mode);
    nm_wipe(buffer.p, buffer.n);
    nm_buf_done(&buffer);
    return r;
}

int cluster_load(const struct cluster_setup *setup, const char *name, struct nm_buf *ret)
{
    int r = cli_read_file(setup->cli, file_path(setup, name), FILE_MAX, ret);

    return r < 0 ? cli_fail("Error reading %s: %s", file_path(setup, name), cli_errno(r))
                 : 0;
}

static int save_json(const struct cluster_setup *setup, const char *name,
                     const json_t *value)
{
    _cleanup_free_ char *text = json_dumps(value, JSON_INDENT(2));

    return text ? cluster_save(setup, name, text, 0600)
                : cli_fail("%s contains text that is not UTF-8", name);
}

/* ---- the agent's configuration ----------------------------------------------------- */
/* Returns true for a server that creates its cluster without other servers. Its data
 * folder permits this, and not its configuration: after the loss of the folder, the
 * server must not create a second cluster. */
static bool server_founds_alone(const json_t *settings)
{
    return json_int(settings, "Expect") == 1;
}

static json_t *server_block(const json_t *settings)
{
    json_t *expect =
        server_founds_alone(settings) ? NULL : json_member(settings, "Expect");

    return json_pack("{s:b, s:O*, s:O, s:{s:O, s:s}}", "enabled", true,
                     "bootstrap_expect", expect, "encrypt",
                     json_member(settings, "Encrypt"), "server_join", "retry_join",
                     json_member(settings, "Servers"), "retry_interval", "3s");
}

/* Restricts the drivers, also on a server that runs no jobs yet. */
static void config_harden_drivers(json_t *config)
{
    if (!json_member(config, "client"))
        json_object_set_new(config, "client", json_object());
    json_object_set_new(json_member(config, "client"), "options",
                        json_pack("{s:s}", "driver.hardened", "true"));
}

/* Lets a new server run only the operator's own jobs, because a job can exhaust resources
 * that no limit counts, such as the disk of the Raft log. A server that has a
 * configuration keeps its metadata: it can already run jobs of other namespaces. */
static void config_restrict_namespaces(const struct cluster_setup *setup, json_t *config)
{
    json_t *client = json_member(config, "client");
    json_t *old = json_load_file(file_path(setup, "cluster.json"), 0, NULL);
    json_t *old_meta = json_member(json_member(old, "client"), "meta");

    if (!old)
        json_object_set_new(client, "meta",
                            json_pack("{s:s}", JOBSPEC_NODE_NAMESPACES, "default"));
    else if (old_meta)
        json_object_set(client, "meta", old_meta);
    json_decref(old);
}

/* Maximum lifetime of ACL tokens. It is raised because join secrets are tokens, and can
 * be valid for longer than the default limit of one day. */
#define TOKEN_LIFETIME_MAX "8760h"

/* Writes the agent's configuration. Agents require certificates from each other;
 * operators use a token, because browsers cannot easily use certificates. */
static int agent_write_config(const struct cluster_setup *setup, const json_t *settings)
{
    const char *address = json_text(settings, "Address");
    bool server = nm_streq(json_text(settings, "Role"), "server");
    json_t *cfg = json_pack(
        "{s:s, s:s, s:{s:s, s:s, s:s}, s:{s:b}, s:{s:b, s:b, s:s, s:s, s:s, s:b, s:b, "
        "s:b}}",
        "region", json_text(settings, "Region"), "data_dir", setup->data, "advertise",
        "http", address, "rpc", address, "serf", address, "acl", "enabled", true, "tls",
        "http", true, "rpc", true, "ca_file", file_path(setup, "tls/ca.pem"), "cert_file",
        file_path(setup, "tls/agent.pem"), "key_file",
        file_path(setup, "tls/agent-key.pem"), "verify_server_hostname", true,
        "verify_https_client", false, "renew", true);
    int r;

    json_object_set_new(cfg, "telemetry", json_pack("{s:b}", "require_token", true));
    if (server) {
        json_t *tls = json_member(cfg, "tls");

        json_object_set_new(cfg, "server", server_block(settings));
        json_object_set_new(json_member(cfg, "acl"), "token_max_expiration_ttl",
                            json_string(TOKEN_LIFETIME_MAX));
        json_object_set_new(tls, "issuer_file",
                            json_string(file_path(setup, "tls/issuer.pem")));
        json_object_set_new(tls, "issuer_key_file",
                            json_string(file_path(setup, "tls/issuer-key.pem")));
    }
    if (!server)
        json_object_set_new(cfg, "client",
                            json_pack("{s:b, s:O}", "enabled", true, "servers",
                                      json_member(settings, "Servers")));
    else if (json_bool(settings, "Jobs"))
        json_object_set_new(cfg, "client", json_pack("{s:b}", "enabled", true));
    config_harden_drivers(cfg);
    if (server)
        config_restrict_namespaces(setup, cfg);
    if (*json_text(settings, "NodePool") &&
        !nm_streq(json_text(settings, "NodePool"), "default"))
        json_object_set(json_member(cfg, "client"), "node_pool",
                        json_member(settings, "NodePool"));
    r = cfg ? save_json(setup, "cluster.json", cfg)
            : cli_fail("The response of the first machine is incomplete");
    if (r == 0)
        r = file_allow_agent(setup, file_path(setup, "cluster.json"), 0640);
    json_decref(cfg);
    return r;
}

static int server_file_write(const struct cluster_setup *setup, const char *name,
                             const char *text)
{
    struct nm_buf buffer = { 0 };
    const char *dir;
    int r = folder_create(setup->cli,
                          nm_arena_printf(setup->cli->arena, "%s/server", setup->data),
                          0700, &dir);

    nm_buf_puts(&buffer, text);
    if (r == 0)
        r = cli_replace_file(nm_arena_printf(setup->cli->arena, "%s/%s", dir, name),
                             &buffer, 0600);
    nm_wipe(buffer.p, buffer.n);
    nm_buf_done(&buffer);
    return r;
}

/* Writes a file in data_dir/server with the user ID of the folder's owner,
 * because the agent's user could have created links there. */
static int server_file_save(const struct cluster_setup *setup, const char *name,
                            const char *text)
{
    int status = 0;
    pid_t pid;

    if (!setup->agent)
        return server_file_write(setup, name, text);
    pid = fork();
    if (pid == 0) {
        if (setgroups(0, NULL) < 0 ||
            setresgid(setup->agent_group, setup->agent_group, setup->agent_group) < 0 ||
            setresuid(setup->agent, setup->agent, setup->agent) < 0)
            _exit(cli_fail("Cannot switch to the user that owns %s: "
                           "%s",
                           setup->data, cli_errno(errno)));
        _exit(server_file_write(setup, name, text) ? 1 : 0);
    }
    if (pid < 0)
        return cli_fail("Cannot create a process: %s", cli_errno(errno));
    while (waitpid(pid, &status, 0) < 0 && errno == EINTR)
        ;
    return status ? 1 : 0;
}

/* Writes the key with which servers renew certificates. */
static int save_issuer(const struct cluster_setup *setup, const json_t *settings)
{
    int r = cluster_save(setup, "tls/issuer.pem", json_text(settings, "Issuer"), 0644);

    if (r == 0)
        r = cluster_save(setup, "tls/issuer-key.pem", json_text(settings, "IssuerKey"),
                         0600);
    return r ? r : file_allow_agent(setup, file_path(setup, "tls/issuer-key.pem"), 0640);
}

int cluster_write_certificates(const struct cluster_setup *setup, const json_t *settings)
{
    int r = cluster_save(setup, "tls/agent.pem", json_text(settings, "Cert"), 0644);

    if (r == 0)
        r = cluster_save(setup, "tls/agent-key.pem", json_text(settings, "Key"), 0600);
    if (r == 0)
        r = file_allow_agent(setup, file_path(setup, "tls/agent-key.pem"), 0640);
    if (r == 0 && *json_text(settings, "Issuer"))
        r = save_issuer(setup, settings);
    return r;
}

int cluster_write_machine(const struct cluster_setup *setup, const json_t *settings)
{
    int r = cluster_save(setup, "tls/ca.pem", json_text(settings, "CA"), 0644);

    /* This is no error, because a server can join its own cluster with its old disk. */
    if (nm_streq(json_text(settings, "Role"), "server") &&
        access(nm_arena_printf(setup->cli->arena, "%s/server/raft", setup->data), F_OK) ==
            0)
        cli_warn(
            "Warning: %s/server has the state of an earlier server. The agent "
            "continues with its jobs, tokens and peers. If that state belongs to "
            "another cluster, start again: stop the agent, and move %s/cluster.json, "
            "%s/tls and %s/server to another place",
            setup->data, setup->dir, setup->dir, setup->data);
    if (r == 0)
        r = cluster_write_certificates(setup, settings);
    if (r == 0 && *json_text(settings, "Token"))
        r = server_file_save(setup, "acl-bootstrap-token", json_text(settings, "Token"));
    if (r == 0 && server_founds_alone(settings))
        r = server_file_save(setup, "create-cluster", "");
    /* write the configuration last, because this file marks the machine as a cluster
     * member */
    return r ? r : agent_write_config(setup, settings);
}

/* ---- first machine ----------------------------------------------------------------- */
int64_t cluster_certificate_start(int64_t lifetime)
{
    return nm_now_ns() / NM_SECOND - NM_MIN(lifetime / 20, NM_HOUR / NM_SECOND);
}

/* Adds the servers' aliases to a certificate that already has two DNS names and two IP
 * addresses. */
static void certificate_add_aliases(const struct cluster_setup *setup,
                                    struct cert_leaf *leaf, const char **dns,
                                    const char **ips)
{
    unsigned char binary[sizeof(struct in6_addr)];
    json_t *alias;
    size_t i;

    json_array_foreach (json_member(setup->state, "Aliases"), i, alias) {
        const char *name = nm_s(json_string_value(alias));

        if (i == CLUSTER_ALIASES_MAX)
            break;
        if (inet_pton(AF_INET, name, binary) == 1 ||
            inet_pton(AF_INET6, name, binary) == 1)
            ips[leaf->ips_n++] = name;
        else
            dns[leaf->dns_n++] = name;
    }
}

static int certificate_sign(const struct cluster_setup *setup, const char *role,
                            const char *address, json_t *settings)
{
    const char *name = nm_arena_printf(setup->cli->arena, "%s.%s.nomad", role,
                                       json_text(setup->state, "Region"));
    const char *dns[2 + CLUSTER_ALIASES_MAX] = { name, "localhost" };
    const char *ips[2 + CLUSTER_ALIASES_MAX] = { "127.0.0.1", address };
    struct cert_leaf leaf = { .common_name = name,
                              .dns = dns,
                              .dns_n = 2,
                              .ips = ips,
                              .ips_n = 2,
                              .client_first = nm_streq(role, "cli") };
    struct nm_buf ca = { 0 }, ca_key = { 0 }, cert = { 0 }, key = { 0 };
    int64_t valid = json_int(setup->state, "Valid");
    int r = cluster_load(setup, "tls/ca.pem", &ca);

    if (nm_streq(role, "server"))
        certificate_add_aliases(setup, &leaf, dns, ips);
    if (nm_streq(role, "client")) {
        leaf.node_pool = setup->node_pool;
        json_object_set_new(settings, "NodePool", json_string(setup->node_pool));
    }
    if (leaf.client_first)
        valid = CLUSTER_CA_LIFE; /* certificates of operators are not renewed */
    else if (!valid)
        valid = LEAF_LIFE;
    if (r == 0)
        r = cluster_load(setup, "tls/ca-key.pem", &ca_key);
    if (r == 0 && cert_make(&leaf, &ca, &ca_key, valid, cluster_certificate_start(valid),
                            &cert, &key, &setup->cli->err) < 0)
        r = cli_fail("%s", setup->cli->err.what);
    if (r == 0 && valid < CLUSTER_CA_LIFE)
        cli_warn_if_authority_ends_first(&cert, &ca);
    if (r == 0) {
        json_object_set_new(settings, "CA", json_string(nm_buf_cstr(&ca)));
        json_object_set_new(settings, "Cert", json_string(nm_buf_cstr(&cert)));
        json_object_set_new(settings, "Key", json_string(nm_buf_cstr(&key)));
    }
    nm_wipe(ca_key.p, ca_key.n);
    nm_wipe(key.p, key.n);
    nm_buf_done(&ca_key);
    nm_buf_done(&key);
    nm_buf_done(&cert);
    nm_buf_done(&ca);
    return r;
}

static int issuer_create(const struct cluster_setup *setup)
{
    const struct cert_subject subject = { .organization = "Nomad",
                                          .common_name = "Nomad Cluster Issuer" };
    struct nm_buf ca = { 0 }, ca_key = { 0 }, cert = { 0 }, key = { 0 };
    int r = cluster_load(setup, "tls/ca.pem", &ca);

    if (r == 0)
        r = cluster_load(setup, "tls/ca-key.pem", &ca_key);
    if (r == 0 && cert_make_issuer(&subject, &ca, &ca_key, CLUSTER_CA_LIFE,
                                   cluster_certificate_start(CLUSTER_CA_LIFE), &cert,
                                   &key, &setup->cli->err) < 0)
        r = cli_fail("%s", setup->cli->err.what);
    if (r == 0)
        r = cluster_save(setup, "tls/issuer.pem", nm_buf_cstr(&cert), 0644);
    if (r == 0)
        r = cluster_save(setup, "tls/issuer-key.pem", nm_buf_cstr(&key), 0600);
    nm_wipe(ca_key.p, ca_key.n);
    nm_wipe(key.p, key.n);
    nm_buf_done(&ca_key);
    nm_buf_done(&key);
    nm_buf_done(&cert);
    nm_buf_done(&ca);
    return r;
}

/* Adds the issuer key, with which servers renew certificates. Every server receives it,
 * because the machine with the root authority may no longer exist when a renewal is due.
 * The key belongs to an intermediate authority, so the root key is not copied. */
static int issuer_add(const struct cluster_setup *setup, json_t *settings)
{
    struct nm_buf cert = { 0 }, key = { 0 };
    int r = access(file_path(setup, "tls/issuer-key.pem"), F_OK) == 0
                ? 0
                : issuer_create(setup);

    if (r == 0)
        r = cluster_load(setup, "tls/issuer.pem", &cert);
    if (r == 0)
        r = cluster_load(setup, "tls/issuer-key.pem", &key);
    if (r == 0) {
        json_object_set_new(settings, "Issuer", json_string(nm_buf_cstr(&cert)));
        json_object_set_new(settings, "IssuerKey", json_string(nm_buf_cstr(&key)));
    }
    nm_wipe(key.p, key.n);
    nm_buf_done(&key);
    nm_buf_done(&cert);
    return r;
}

int cluster_sign_own(const struct cluster_setup *setup, json_t **ret)
{
    int r;

    *ret = json_object();
    r = certificate_sign(setup, "server", json_text(setup->state, "Address"), *ret);
    if (r == 0)
        r = issuer_create(setup);
    return r ? r : issuer_add(setup, *ret);
}

/* Records a new server in the shared settings and in this machine's configuration. Later
 * machines join that server, and so does the first machine when it restarts. */
static int server_record(const struct cluster_setup *setup, const char *name,
                         const char *address)
{
    const char *host = strchr(address, ':')
                           ? nm_arena_printf(setup->cli->arena, "[%s]", address)
                           : address;
    int r;

    json_object_set_new(json_member(setup->state, "Names"), name, json_string(address));
    cluster_add_server(setup, host);
    r = save_json(setup, "tls/state.json", setup->state);
    return r ? r : agent_write_config(setup, setup->state);
}

const char *cluster_host_name(struct cli *cli)
{
    char name[HOST_NAME_MAX + 1] = "";

    gethostname(name, sizeof name - 1);
    return nm_arena_str(cli->arena, name);
}

const char *cluster_find_same_name(const struct cluster_setup *setup, const char *name,
                                   const char *address)
{
    const char *other = json_text(json_member(setup->state, "Names"), name);

    return *other && !nm_streq(other, address) ? other : NULL;
}

int cluster_admit_machine(const struct cluster_setup *setup, const char *role,
                          const char *name, const char *address, json_t **ret)
{
    static const char *const all[] = { "Region", "Servers" }, *const servers[] = {
        "Expect", "Encrypt", "Token", "Jobs"
    };
    json_t *settings = json_pack("{s:s, s:s}", "Role", role, "Address", address);
    bool server = nm_streq(role, "server");
    int r = certificate_sign(setup, role, address, settings);

    if (r == 0 && server)
        r = issuer_add(setup, settings);
    if (r == 0 && server)
        r = server_record(setup, name, address);
    for (size_t i = 0; i < NM_COUNT(all); i++)
        json_object_set(settings, all[i], json_member(setup->state, all[i]));
    for (size_t i = 0; server && i < NM_COUNT(servers); i++)
        json_object_set(settings, servers[i], json_member(setup->state, servers[i]));
    if (r == 0)
        *ret = settings;
    else
        json_decref(settings);
    return r;
}
