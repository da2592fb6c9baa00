/* SPDX-License-Identifier: Apache-2.0 */
/* Commands cluster create, invite, join and renew: create a cluster that
 * requires certificates, without editing files. cluster.h describes the parts. */
#include "cli/cluster/cluster.h"
#include "base/clock.h"
#include "base/crypto/entropy.h"
#include "jobspec/jobspec.h"
#include "net/net.h"

#include <arpa/inet.h>
#include <spawn.h>
#include <sys/wait.h>
#include <unistd.h>

#define SERVERS_MAX 7
#define CLIENTS_MAX 10000
#define ANSWER_MAX (64u << 10)
/* The package writes this file on a machine that has a configuration in /etc/nomad.d. */
#define OTHER_CONFIG_DROP_IN "/etc/systemd/system/nomad.service.d/00-nomad.d.conf"
#define RESTART_HINT "\nIf the agent is already running, restart it.\n"

/* ---- first machine ----------------------------------------------------------------- */
/* Returns the address from which this machine reaches others. This function only looks up
 * the route and sends nothing. */
static const char *machine_get_address(struct cli *cli)
{
    struct sockaddr_in to = { .sin_family = AF_INET, .sin_port = htons(9) };
    const char *given = cli_value(cli, "address");
    socklen_t n = sizeof to;
    char ip[INET_ADDRSTRLEN] = "";
    int fd;

    if (given)
        return given;
    inet_pton(AF_INET, "192.0.2.1", &to.sin_addr);
    fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (fd >= 0 && connect(fd, (struct sockaddr *)&to, sizeof to) == 0 &&
        getsockname(fd, (struct sockaddr *)&to, &n) == 0)
        inet_ntop(AF_INET, &to.sin_addr, ip, sizeof ip);
    if (fd >= 0)
        close(fd);
    return *ip ? nm_arena_str(cli->arena, ip) : NULL;
}

static int option_get_number(struct cli *cli, const char *option, int64_t min,
                             int64_t max, int64_t *ret)
{
    const char *value = cli_value(cli, option);

    return nm_parse_i64(value, ret) == 0 && *ret >= min && *ret <= max
               ? 0
               : cli_fail("-%s must be between %lld and %lld", option, (long long)min,
                          (long long)max);
}

/* Reads -servers, -clients, -port and -for, which two commands share. */
static int invitation_parse_options(struct cli *cli, const char *address,
                                    int64_t servers_min, struct cluster_invitation *ret)
{
    int64_t port = 0;
    int r = option_get_number(cli, "servers", servers_min, SERVERS_MAX, &ret->servers);

    if (r == 0)
        r = option_get_number(cli, "clients", 0, CLIENTS_MAX, &ret->clients);
    if (r == 0)
        r = option_get_number(cli, "port", 1, 65535, &port);
    if (r == 0 && (nm_duration_parse(cli_value(cli, "for"), &ret->open_ns) < 0 ||
                   ret->open_ns <= 0))
        r = cli_fail("-for must be a duration, as 15m");
    ret->address =
        cli_host_port(cli, address, nm_arena_printf(cli->arena, "%lld", (long long)port));
    return r;
}

static int authority_create(const struct cluster_setup *setup)
{
    const struct cert_subject subject = { .organization = "Nomad",
                                          .common_name = "Nomad Cluster CA" };
    struct nm_buf cert = { 0 }, key = { 0 };
    int r = 0;

    if (cert_make_ca(&subject, NULL, 0, CLUSTER_CA_LIFE,
                     cluster_certificate_start(CLUSTER_CA_LIFE), &cert, &key,
                     &setup->cli->err) < 0)
        r = cli_fail("%s", setup->cli->err.what);
    if (r == 0)
        r = cluster_save(setup, "tls/ca.pem", nm_buf_cstr(&cert), 0644);
    if (r == 0)
        r = cluster_save(setup, "tls/ca-key.pem", nm_buf_cstr(&key), 0600);
    nm_wipe(key.p, key.n);
    nm_buf_done(&key);
    nm_buf_done(&cert);
    return r;
}

/* Checks that the certificates of the servers can contain all values of -alias. */
static int aliases_check(struct cli *cli)
{
    const char *const *aliases;
    size_t count = cli_list(cli, "alias", &aliases);
    struct in6_addr ip;

    if (count > CLUSTER_ALIASES_MAX)
        return cli_fail("At most %d aliases are possible", CLUSTER_ALIASES_MAX);
    for (size_t i = 0; i < count; i++)
        if ((!*aliases[i] || strpbrk(aliases[i], ":/, ")) &&
            inet_pton(AF_INET6, aliases[i], &ip) != 1)
            return cli_fail("-alias must be one host name or IP address without a port, "
                            "not \"%s\"",
                            aliases[i]);
    return 0;
}

/* Returns true for 0.0.0.0 and ::, which can be listened on but name no machine. */
static bool address_is_unspecified(const char *address)
{
    struct in6_addr ip = { 0 };

    return (inet_pton(AF_INET, address, &ip) == 1 ||
            inet_pton(AF_INET6, address, &ip) == 1) &&
           IN6_IS_ADDR_UNSPECIFIED(&ip);
}

/* Returns the additional names of the servers (-alias). */
static json_t *aliases_get(struct cli *cli)
{
    const char *const *v;
    size_t n = cli_list(cli, "alias", &v);
    json_t *list = json_array();

    for (size_t i = 0; i < n; i++)
        json_array_append_new(list, json_string(v[i]));
    return list;
}

/* Creates the settings that all machines share. In a cluster without clients, the servers
 * run jobs. */
static json_t *state_create(struct cli *cli, const char *region, const char *address,
                            const struct cluster_invitation *invitation, int64_t valid)
{
    uint8_t key[32];
    char token[37];
    struct nm_buf text = { 0 };
    json_t *s;

    nm_entropy(key, sizeof key);
    nm_entropy_uuid(token);
    nm_base64(&text, key, sizeof key, false);
    s = json_pack("{s:s, s:s, s:s, s:o, s:[], s:{}, s:I, s:s, s:s, s:b, s:I}", "Role",
                  "server", "Region", region, "Address", address, "Aliases",
                  aliases_get(cli), "Servers", "Names", "Expect",
                  (json_int_t)invitation->servers, "Encrypt", nm_buf_cstr(&text), "Token",
                  token, "Jobs", invitation->clients == 0 && !cli_flag(cli, "no-jobs"),
                  "Valid", (json_int_t)valid);
    nm_wipe(text.p, text.n);
    nm_buf_done(&text);
    return s;
}

static int operator_certificate_save(const struct cluster_setup *setup)
{
    json_t *me = NULL;
    int r = cluster_admit_machine(setup, "cli", "", "127.0.0.1", &me);

    if (r == 0)
        r = cluster_save(setup, "tls/cli.pem", json_text(me, "Cert"), 0644);
    if (r == 0)
        r = cluster_save(setup, "tls/cli-key.pem", json_text(me, "Key"), 0600);
    json_decref(me);
    return r;
}

/* Writes a certificate for operators, and a file with environment variables that point to
 * this certificate. */
static int save_env(const struct cluster_setup *setup)
{
    const char *dir = cli_shell_quote(setup->cli, setup->dir);
    int r = operator_certificate_save(setup);

    if (r == 0)
        r = cluster_save(setup, "env",
                         nm_arena_printf(setup->cli->arena,
                                         "export NOMAD_ADDR=https://127.0.0.1:4646\n"
                                         "export NOMAD_CACERT=%s/tls/ca.pem\n"
                                         "export NOMAD_CLIENT_CERT=%s/tls/cli.pem\n"
                                         "export NOMAD_CLIENT_KEY=%s/tls/cli-key.pem\n"
                                         "export NOMAD_TOKEN=%s\n",
                                         dir, dir, dir, json_text(setup->state, "Token")),
                         0600);
    return r;
}

/* Runs `systemctl VERB nomad.service`, and returns true if it succeeds. */
static bool systemctl_run(char *verb)
{
    char *const argv[] = { "systemctl", verb, "nomad.service", NULL };
    int status = -1;
    pid_t pid;

    if (posix_spawnp(&pid, argv[0], NULL, NULL, argv, environ) != 0)
        return false;
    while (waitpid(pid, &status, 0) < 0 && errno == EINTR)
        ;
    return status == 0;
}

/* Implements -start: the systemd unit of the package reads /etc/nomad. An agent that is
 * already running must restart to use the new configuration. */
static int start_agent(const struct cluster_setup *setup)
{
    if (!cli_flag(setup->cli, "start"))
        return 0;
    if (!nm_streq(setup->dir, "/etc/nomad"))
        return cli_fail("Not started: -start works only with the configuration in "
                        "/etc/nomad. Run: nomad agent -config %s",
                        setup->dir);
    if (access("/run/systemd/system", F_OK) < 0)
        return cli_fail(
            "Not started: this machine does not run systemd. Run: nomad agent -config %s",
            setup->dir);
    if (access(OTHER_CONFIG_DROP_IN, F_OK) == 0)
        return cli_fail("Not started: the service reads /etc/nomad.d. To use the new "
                        "configuration, delete " OTHER_CONFIG_DROP_IN ", and run: "
                        "systemctl daemon-reload && systemctl restart nomad");
    return systemctl_run("enable") && systemctl_run("restart")
               ? 0
               : cli_fail("The agent was not started; 'journalctl -u nomad' shows "
                          "the reason");
}

static void next_steps_print(const struct cluster_setup *setup)
{
    const char *dir = cli_shell_quote(setup->cli, setup->dir);

    if (cli_flag(setup->cli, "start"))
        puts("\nThe agent is running.");
    else
        printf("\nThe configuration is complete. Run on every machine:\n\n"
               "    systemctl enable --now nomad   or: nomad agent -config "
               "%s\n" RESTART_HINT,
               dir);
    printf("\nTo use the cluster from this machine:\n\n"
           "    . %s/env\n    nomad server members\n",
           dir);
}

int cli_cluster_create(struct cli *cli)
{
    const char *address = machine_get_address(cli), *region = cli_value(cli, "region");
    struct cluster_invitation invitation = { 0 };
    struct cluster_setup setup;
    json_t *settings = NULL;
    int64_t valid;
    int r;

    if (nm_duration_parse(cli_value(cli, "valid"), &valid) < 0 ||
        valid < 30 * NM_SECOND || valid / NM_SECOND > CLUSTER_CA_LIFE)
        return cli_fail("-valid must be a duration between 30s and %dh, such as 2160h",
                        (int)(CLUSTER_CA_LIFE / 3600));
    if (!address && nm_streq(cli_value(cli, "servers"), "1") &&
        nm_streq(cli_value(cli, "clients"), "0"))
        address = "127.0.0.1"; /* a cluster of one machine needs no reachable address */
    if (!address)
        return cli_fail("Cannot determine the address of this machine, because it has no "
                        "default route: set -address");
    if (address_is_unspecified(address))
        return cli_fail("-address must be the address at which other machines reach this "
                        "one, not %s. The agent listens on all addresses anyway",
                        address);
    if (!*region || region[strspn(region, "abcdefghijklmnopqrstuvwxyz0123456789-")])
        return cli_fail(
            "-region may contain only lower-case letters, digits and dashes: it is "
            "part of the names in certificates");
    r = invitation_parse_options(cli, address, 1, &invitation);
    if (r == 0 && invitation.servers % 2 == 0)
        r = cli_fail("-servers must be odd: more than half must agree, so %lld servers "
                     "tolerate no more failures than %lld. Use %lld or %lld; the other "
                     "machines can be clients (-clients)",
                     (long long)invitation.servers, (long long)invitation.servers - 1,
                     (long long)invitation.servers - 1,
                     (long long)invitation.servers + 1);
    if (r == 0)
        r = aliases_check(cli);
    if (r == 0)
        r = cluster_check_address(cli, &invitation);
    if (r == 0)
        r = cluster_open(&setup, cli, false);
    if (r)
        return r;
    setup.state = state_create(cli, region, address, &invitation, valid / NM_SECOND);
    invitation.servers--; /* this machine is one of the servers, so one less must join */
    r = authority_create(&setup);
    if (r == 0)
        r = cluster_admit_machine(&setup, "server", cluster_host_name(cli), address,
                                  &settings);
    if (r == 0)
        r = cluster_write_machine(&setup, settings);
    if (r == 0)
        r = save_env(&setup);
    if (r == 0)
        r = cluster_wait_for_machines(&setup, &invitation);
    if (r == 0)
        r = start_agent(&setup);
    if (r == 0)
        next_steps_print(&setup);
    json_decref(settings);
    json_decref(setup.state);
    return r;
}

int cluster_get_node_pool(struct cli *cli, const char **ret)
{
    *ret = cli_value(cli, "node-pool");
    if (jobspec_name_is_valid(*ret, "-_") && !nm_streq(*ret, "all"))
        return 0;
    return cli_fail("-node-pool must have 1 to 128 letters, digits, - and _, and cannot "
                    "be \"all\"");
}

int cli_cluster_invite(struct cli *cli)
{
    struct cluster_invitation invitation = { 0 };
    struct cluster_setup setup;
    int r = cluster_open(&setup, cli, true);

    if (r == 0)
        r = cluster_get_node_pool(cli, &setup.node_pool);
    if (r == 0)
        r = cluster_load_state(&setup);
    if (r == 0)
        r = invitation_parse_options(cli, json_text(setup.state, "Address"), 0,
                                     &invitation);
    if (r == 0 && invitation.servers + invitation.clients == 0)
        r = cli_fail(
            "Set the number of machines that may join: -servers, -clients or both");
    if (r == 0 && !invitation.clients && !nm_streq(setup.node_pool, "default"))
        r = cli_fail("-node-pool applies only to clients: set -clients");
    /* Only the first server may create the cluster alone. */
    if (r == 0 && json_int(setup.state, "Expect") == 1)
        json_object_del(setup.state, "Expect");
    if (r == 0 && *json_text(setup.state, "Token") &&
        access(nm_arena_printf(cli->arena, "%s/env", setup.dir), F_OK) < 0)
        r = save_env(&setup); /* missing if this server replaces the first machine */
    if (r == 0)
        r = cluster_wait_for_machines(&setup, &invitation);
    json_decref(setup.state);
    return r;
}

/* ---- other operations -------------------------------------------------------------- */
struct join_line {
    uint8_t pin[CLUSTER_PIN];
    char secret[2 * CLUSTER_SECRET + 1];
    const char *address;
};

static bool read_line(const char *text, struct join_line *ret)
{
    char pin[2 * CLUSTER_PIN + 1];
    uint8_t secret[CLUSTER_SECRET];
    int end = 0;

    if (sscanf(text, "%64[0-9a-f]-%32[0-9a-f]@%n", pin, ret->secret, &end) != 2 || !end)
        return false;
    ret->address = text + end;
    return nm_unhex(pin, ret->pin, sizeof ret->pin) == CLUSTER_PIN &&
           nm_unhex(ret->secret, secret, sizeof secret) == CLUSTER_SECRET &&
           strchr(ret->address, ':') && !ret->address[strcspn(ret->address, "/?#@ ")];
}

/* Sends the join request. The secret is sent only after the server has proved that it has
 * the expected key. Returns 0 or an exit code. */
static int join_request(struct cli *cli, const struct join_line *line, const char *body,
                        struct nm_buf *answer)
{
    struct cli_post post = {
        .url = nm_arena_printf(cli->arena, "https://%s/join", line->address),
        .body = body,
        .answer_max = ANSWER_MAX,
    };
    struct nm_buf pin = { 0 };
    const char *reason;
    int r;

    nm_base64(&pin, line->pin, sizeof line->pin, false);
    post.key_pin = nm_buf_cstr(&pin);
    r = cli_post_direct(cli, &post, answer, &reason);
    nm_buf_done(&pin);
    if (r == -EKEYREJECTED)
        return cli_fail("Not joined: %s did not create this join token; the secret was "
                        "not sent to it",
                        line->address);
    if (r == -ECONNREFUSED)
        return cli_fail(
            "Not joined: %s does not answer. The join token was used or has expired "
            "('nomad cluster invite' on that machine prints a new one), or a firewall "
            "blocks the connection",
            line->address);
    if (r < 0)
        return cli_fail("Not joined: %s: %s", line->address, reason);
    return cli->status == 200 ? 0 : cli_fail("Not joined: %s", nm_buf_cstr(answer));
}

/* Requests this machine's certificate and settings from the cluster, with the join token
 * in the first argument. */
static int join_with_token(const struct cluster_setup *setup,
                           const struct join_line *line, bool as_client, json_t **ret)
{
    struct cli *cli = setup->cli;
    struct nm_buf answer = { 0 };
    json_t *asked =
        json_pack("{s:s, s:s, s:s}", "Secret", line->secret, "Role",
                  as_client ? "client" : "server", "Name", cluster_host_name(cli));
    _cleanup_free_ char *body = json_dumps(asked, JSON_COMPACT);
    int r;

    json_decref(asked);
    r = body ? join_request(cli, line, body, &answer)
             : cli_fail("The host name of this machine is not valid UTF-8");
    if (r == 0 && !(*ret = json_loads(nm_buf_cstr(&answer), 0, NULL)))
        r = cli_fail("Not joined: the answer of the first machine is incomplete");
    nm_wipe(answer.p, answer.n);
    nm_buf_done(&answer);
    return r;
}

int cli_cluster_join(struct cli *cli)
{
    const char *from = cli_value(cli, "secret-from");
    struct cluster_setup setup;
    struct join_line line = { 0 };
    json_t *settings = NULL;
    int r;

    if (!from == !cli->args_n)
        return cli_usage_error(cli, "This command takes a join token, or -secret-from");
    if (!from && !read_line(cli->args[0], &line))
        return cli_fail(
            "This is not a join token of 'nomad cluster create': copy the whole token");
    r = cluster_open(&setup, cli, false);
    if (r)
        return r;
    r = from ? cluster_join_with_secret(&setup, from, cli_flag(cli, "client"), &settings)
             : join_with_token(&setup, &line, cli_flag(cli, "client"), &settings);
    if (r == 0)
        r = cluster_write_machine(&setup, settings);
    if (r == 0)
        printf("This machine (%s) is a %s of the cluster.\n",
               json_text(settings, "Address"), json_text(settings, "Role"));
    /* If this runs for an agent that joins at its first start, hooks->agent is NULL
     * and the instruction to start the agent is omitted. */
    if (r == 0 && !cli_flag(cli, "start") && cli->hooks->agent)
        printf("Start its agent:\n\n    systemctl enable --now nomad   or: nomad agent "
               "-config %s\n" RESTART_HINT,
               cli_shell_quote(cli, setup.dir));
    if (r == 0)
        r = start_agent(&setup);
    json_decref(settings);
    return r;
}

/* ---- renewal ----------------------------------------------------------------------- */
static int renew_with_authority(struct cluster_setup *cluster, json_t **ret)
{
    const char *key =
        nm_arena_printf(cluster->cli->arena, "%s/tls/ca-key.pem", cluster->dir);
    int r;

    if (access(key, R_OK) < 0)
        return cli_fail("Not renewed: %s: %s. Without this key, the command needs a join "
                        "token of 'nomad cluster invite', or -secret-from",
                        key, cli_errno(errno));
    r = cluster_load_state(cluster);
    if (r == 0)
        r = operator_certificate_save(cluster);
    return r ? r : cluster_sign_own(cluster, ret);
}

/* Checks that the agent can use the received certificate in place of `old`. */
static int renew_check_received(const struct cluster_setup *cluster,
                                const struct nm_buf *old, const json_t *settings)
{
    _cleanup_(nm_buf_done) struct nm_buf ca = { 0 }, received = { 0 };
    const char *region = json_text(settings, "Region");
    struct nm_error *error = &cluster->cli->err;
    struct cert_holder before, after;

    nm_buf_puts(&received, json_text(settings, "Cert"));
    if (cluster_load(cluster, "tls/ca.pem", &ca))
        return 1;
    if (cert_check(&received, &ca, nm_now_ns() / NM_SECOND, error) < 0)
        return cli_fail("Not renewed: %s. Check the clock of this machine. If the "
                        "cluster has a new authority, first add it to %s/tls/ca.pem",
                        error->what, cluster->dir);
    if (cert_get_holder(old, region, &before, error) < 0 ||
        cert_get_holder(&received, region, &after, error) < 0)
        return cli_fail("Not renewed: %s", error->what);
    if (before.is_server != after.is_server || before.is_client != after.is_client)
        return cli_fail("Not renewed: the token or secret is for a %s of the region %s. "
                        "Use one for the role and the region of this machine",
                        json_text(settings, "Role"), region);
    if (*before.node_pool && !nm_streq(before.node_pool, after.node_pool))
        return cli_fail("Not renewed: this machine is in another node pool. Create the "
                        "token or secret with -node-pool=%s",
                        before.node_pool);
    return 0;
}

/* Requests a certificate as a new machine does, with the join secret or the join token.
 */
static int renew_with_cluster(const struct cluster_setup *cluster,
                              const char *secret_from, json_t **ret)
{
    _cleanup_(nm_buf_done) struct nm_buf old = { 0 };
    struct cli *cli = cluster->cli;
    struct join_line token = { 0 };
    struct cert_info info;
    bool as_client;
    int r;

    if (!secret_from && !read_line(cli->args[0], &token))
        return cli_fail(
            "This is not a join token of 'nomad cluster invite': copy the whole token");
    if (cluster_load(cluster, "tls/agent.pem", &old))
        return 1;
    if (cert_read(&old, cli->arena, &info, &cli->err) < 0)
        return cli_fail("%s/tls/agent.pem: %s", cluster->dir, cli->err.what);
    as_client = nm_has_prefix(info.dns, "client.");
    r = secret_from ? cluster_join_with_secret(cluster, secret_from, as_client, ret)
                    : join_with_token(cluster, &token, as_client, ret);
    return r ? r : renew_check_received(cluster, &old, *ret);
}

int cli_cluster_renew(struct cli *cli)
{
    const char *secret_from = cli_value(cli, "secret-from");
    const char *config =
        nm_arena_printf(cli->arena, "%s/cluster.json", cli_value(cli, "config"));
    struct cluster_setup cluster;
    json_t *settings = NULL;
    int r;

    if (secret_from && cli->args_n)
        return cli_usage_error(cli, "This command takes a join token, or -secret-from");
    if (access(config, R_OK) < 0)
        return cli_fail("Not renewed: %s: %s. Run this command on a machine of 'nomad "
                        "cluster create' or 'nomad cluster join'",
                        config, cli_errno(errno));
    r = cluster_open(&cluster, cli, true);
    if (r)
        return r;
    r = secret_from || cli->args_n ? renew_with_cluster(&cluster, secret_from, &settings)
                                   : renew_with_authority(&cluster, &settings);
    if (r == 0)
        r = cluster_write_certificates(&cluster, settings);
    if (r == 0)
        puts("This machine has a new certificate. Reload its agent:\n\n    systemctl "
             "reload nomad");
    json_decref(settings);
    json_decref(cluster.state);
    return r;
}
