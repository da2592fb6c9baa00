/* SPDX-License-Identifier: Apache-2.0 */
/* The `tls` commands create a certificate authority, and certificates for servers,
 * clients and operators. No agent is needed. */
#include "cli/operator/tls.h"
#include "net/net.h"
#include "cli/cli_internal.h"
#include "base/clock.h"

#include <unistd.h>

#define PEM_MAX (1u << 20)
#define DAY INT64_C(86400)
#define DAYS_MAX (200 * 365)
#define NAMES_MAX 256

/* ---- files ------------------------------------------------------------------------- */
static int file_check_absent(const char *what, const char *path)
{
    return access(path, F_OK) == 0 ? cli_fail("%s file '%s' already exists", what, path)
                                   : 0;
}

/* Returns the value of -days, or `dflt` if it is not set. Returns 0 after an error
 * message. */
static int option_get_days(struct cli *cli, int dflt)
{
    int64_t n = 0;
    const char *value = cli_value(cli, "days");

    if (!value || (nm_parse_i64(value, &n) == 0 && n == 0))
        return dflt;
    if (n > 0 && n <= DAYS_MAX)
        return (int)n;
    cli_fail("-days must be between 1 and %d", DAYS_MAX);
    return 0;
}

/* ---- certificate authority -------------------------------------------------------- */
/* Reads the subject of the authority: either all options are set, or Nomad's defaults are
 * used. */
static int authority_get_subject(struct cli *cli, struct cert_subject *subject)
{
    const struct {
        const char *option, **to;
        bool required;
    } parts[] = { { "common-name", &subject->common_name, true },
                  { "country", &subject->country, true },
                  { "organization", &subject->organization, true },
                  { "organizational-unit", &subject->unit, true },
                  { "postal-code", &subject->postal_code, false },
                  { "province", &subject->province, false },
                  { "locality", &subject->locality, false },
                  { "street-address", &subject->street, false } };
    bool any = false;

    for (size_t i = 0; i < NM_COUNT(parts); i++) {
        *parts[i].to = nm_s(cli_value(cli, parts[i].option));
        any = any || **parts[i].to;
    }
    for (size_t i = 0; any && i < NM_COUNT(parts); i++)
        if (parts[i].required && !**parts[i].to)
            return cli_usage_error(cli,
                                   nm_arena_printf(cli->arena,
                                                   "Please provide the -%s flag when "
                                                   "customizing the CA",
                                                   parts[i].option));
    if (!any)
        *subject = (struct cert_subject){ .country = "US",
                                          .province = "CA",
                                          .locality = "San Francisco",
                                          .street = "101 Second Street",
                                          .postal_code = "94105",
                                          .organization = "HashiCorp Inc.",
                                          .unit = "Nomad",
                                          .common_name = "Nomad Agent CA" };
    return 0;
}

/* Stores in `ret` the domains that the certificate authority can sign for. Returns 0, or
 * an exit code if the options contradict each other. */
static int authority_get_domains(struct cli *cli, const char *domain, const char **ret,
                                 size_t *ret_n)
{
    const char *const *more;
    size_t n = cli_list(cli, "additional-domain", &more);
    bool limited = cli_flag(cli, "name-constraint"), own = strcmp(domain, "nomad") != 0;

    *ret_n = 0;
    if (!limited && n)
        return cli_fail("-additional-domain needs the option -name-constraint");
    if (limited && !own)
        return cli_fail("-name-constraint needs a domain: set the option -domain");
    if (!limited)
        return 0;
    if (n > NAMES_MAX)
        return cli_fail("At most %d additional domains are possible", NAMES_MAX);
    ret[(*ret_n)++] = domain;
    ret[(*ret_n)++] = "localhost";
    ret[(*ret_n)++] = "nomad";
    for (size_t i = 0; i < n; i++)
        ret[(*ret_n)++] = more[i];
    return 0;
}

int cli_tls_ca_create(struct cli *cli)
{
    const char *domain = cli_value(cli, "domain"), *domains[NAMES_MAX + 3];
    const char *cert_path = nm_arena_printf(cli->arena, "%s-agent-ca.pem", domain);
    const char *key_path = nm_arena_printf(cli->arena, "%s-agent-ca-key.pem", domain);
    struct cert_subject subject;
    struct nm_buf cert = { 0 }, key = { 0 };
    int days = option_get_days(cli, 1825),
        r = days ? authority_get_subject(cli, &subject) : 1;
    size_t n = 0;

    if (r == 0)
        r = authority_get_domains(cli, domain, domains, &n);
    if (r == 0)
        r = file_check_absent("CA certificate", cert_path);
    if (r == 0)
        r = file_check_absent("CA key", key_path);
    if (r == 0 && cert_make_ca(&subject, domains, n, DAY * days, nm_now_ns() / NM_SECOND,
                               &cert, &key, &cli->err) < 0)
        r = cli_fail("%s", cli->err.what);
    if (r == 0)
        r = cli_replace_file(cert_path, &cert, 0666);
    if (r == 0)
        printf("==> CA certificate saved to: %s\n", cert_path);
    if (r == 0)
        r = cli_replace_file(key_path, &key, 0600);
    if (r == 0)
        printf("==> CA certificate key saved to: %s\n", key_path);
    nm_wipe(key.p, key.n);
    nm_buf_done(&key);
    nm_buf_done(&cert);
    return r;
}

/* ---- certificates ------------------------------------------------------------------ */
static const struct tls_kind {
    const char *option, *cert, *key;
} kinds[] = { { "server", "Server", "Server" },
              { "client", "Client", "Client" },
              { "cli", "Cli", "CLI" } };

static const struct tls_kind *certificate_get_kind(struct cli *cli)
{
    const struct tls_kind *found = NULL;

    for (size_t i = 0; i < NM_COUNT(kinds); i++)
        if (cli_flag(cli, kinds[i].option)) {
            if (found)
                return NULL;
            found = &kinds[i];
        }
    return found;
}

/* Stores in `ret` the names that agents verify, and returns their number. These include
 * <kind>.<region>.<domain>, and the same name with the domain "nomad", which is verified
 * for servers regardless of the configured domain. */
static size_t certificate_names(struct cli *cli, const struct tls_kind *kind,
                                const char *region, const char *domain, const char **ret)
{
    const char *const *more;
    size_t n = cli_list(cli, "additional-dnsname", &more), at = 0;
    bool global = !strcmp(region, "global"), own = strcmp(domain, "nomad") != 0;

    for (size_t i = 0; i < n; i++)
        if (*more[i])
            ret[at++] = more[i];
    if (own && global)
        ret[at++] = nm_arena_printf(cli->arena, "%s.%s.nomad", kind->option, region);
    ret[at++] = nm_arena_printf(cli->arena, "%s.%s.%s", kind->option, region, domain);
    if (own && !global)
        ret[at++] = nm_arena_printf(cli->arena, "%s.%s.nomad", kind->option, region);
    ret[at++] = "localhost";
    return at;
}

static size_t option_get_addresses(struct cli *cli, const struct tls_kind *kind,
                                   const char **ret)
{
    const char *const *more;
    size_t n = cli_list(cli, "additional-ipaddress", &more), at = 0;

    for (size_t i = 0; i < n; i++)
        if (*more[i])
            ret[at++] = more[i];
    if (strcmp(kind->option, "cli"))
        ret[at++] = "127.0.0.1";
    return at;
}

/* Replaces "#DOMAIN#" with the domain. */
static const char *path_insert_domain(struct cli *cli, const char *path,
                                      const char *domain)
{
    static const char mark[] = "#DOMAIN#";
    const char *at = nm_find_text(path, mark);

    return at ? nm_arena_printf(cli->arena, "%.*s%s%s", (int)(at - path), path, domain,
                                at + sizeof mark - 1)
              : path;
}

void cli_warn_if_authority_ends_first(const struct nm_buf *cert, const struct nm_buf *ca)
{
    struct cert_expiry expiry = cert_get_expiry(cert, ca, nm_now_ns() / NM_SECOND);
    char date[48];

    if (!expiry.authority.not_after || expiry.authority.not_after >= expiry.own.not_after)
        return;
    nm_time_rfc3339((struct nm_time){ .sec = expiry.authority.not_after, .zone_min = -1 },
                    date);
    cli_warn("==> WARNING: The certificate authority expires at %s, before this\n"
             "    certificate. Agents reject the certificate from then on. Replace the\n"
             "    authority before that time.",
             date);
}

static int certificate_sign(struct cli *cli, const struct tls_kind *kind,
                            const char *region, const char *domain, struct nm_buf *cert,
                            struct nm_buf *key)
{
    const char *dns[NAMES_MAX + 4], *ips[NAMES_MAX + 1], *const *more;
    const char *ca_path = path_insert_domain(cli, cli_value(cli, "ca"), domain);
    const char *key_path = path_insert_domain(cli, cli_value(cli, "key"), domain);
    struct cert_leaf leaf = { .dns = dns,
                              .ips = ips,
                              .client_first = !strcmp(kind->option, "cli") };
    struct nm_buf ca = { 0 }, ca_key = { 0 };
    int days = option_get_days(cli, 365), r = days ? 0 : 1, x;

    if (cli_list(cli, "additional-dnsname", &more) > NAMES_MAX ||
        cli_list(cli, "additional-ipaddress", &more) > NAMES_MAX)
        return cli_fail(
            "At most %d additional names and %d additional addresses are possible",
            NAMES_MAX, NAMES_MAX);
    leaf.common_name =
        nm_arena_printf(cli->arena, "%s.%s.%s", kind->option, region, domain);
    leaf.dns_n = certificate_names(cli, kind, region, domain, dns);
    leaf.ips_n = option_get_addresses(cli, kind, ips);
    if (r == 0 && (x = cli_read_file(cli, ca_path, PEM_MAX, &ca)) < 0)
        r = cli_fail("Error reading CA: open %s: %s", ca_path, cli_errno(x));
    if (r == 0 && (x = cli_read_file(cli, key_path, PEM_MAX, &ca_key)) < 0)
        r = cli_fail("Error reading CA key: open %s: %s", key_path, cli_errno(x));
    if (r == 0) {
        if (kind == &kinds[0])
            cli_warn(
                "==> WARNING: Anyone with this certificate and its key can join the\n"
                "    cluster as a server, and read all tokens and encryption keys.\n"
                "    Copy the files only to servers, and protect them like the CA key.");
        printf("==> Using CA file %s and CA key %s\n", ca_path, key_path);
        if (cert_make(&leaf, &ca, &ca_key, DAY * days, nm_now_ns() / NM_SECOND, cert, key,
                      &cli->err) < 0)
            r = cli_fail("%s", cli->err.what);
    }
    if (r == 0)
        cli_warn_if_authority_ends_first(cert, &ca);
    nm_wipe(ca_key.p, ca_key.n);
    nm_buf_done(&ca_key);
    nm_buf_done(&ca);
    return r;
}

int cli_tls_cert_create(struct cli *cli)
{
    const struct tls_kind *kind = certificate_get_kind(cli);
    const char *domain = cli_value(cli, "domain"),
               *region = cli_value(cli, "cluster-region");
    const char *cert_path, *key_path;
    struct nm_buf cert = { 0 }, key = { 0 };
    int r;

    if (!region)
        region = *cli->region ? cli->region : "global";
    if (!kind)
        return cli_fail("Please provide either -server, -client, or -cli");
    cert_path = nm_arena_printf(cli->arena, "%s-%s-%s.pem", region, kind->option, domain);
    key_path =
        nm_arena_printf(cli->arena, "%s-%s-%s-key.pem", region, kind->option, domain);
    r = file_check_absent("Certificate", cert_path);
    if (r == 0)
        r = file_check_absent("Key", key_path);
    if (r == 0)
        r = certificate_sign(cli, kind, region, domain, &cert, &key);
    if (r == 0)
        r = cli_replace_file(cert_path, &cert, 0666);
    if (r == 0)
        printf("==> %s Certificate saved to %s\n", kind->cert, cert_path);
    if (r == 0)
        r = cli_replace_file(key_path, &key, 0600);
    if (r == 0)
        printf("==> %s Certificate key saved to %s\n", kind->key, key_path);
    nm_wipe(key.p, key.n);
    nm_buf_done(&key);
    nm_buf_done(&cert);
    return r;
}

/* ---- contents of a file ------------------------------------------------------------ */
static int certificate_print(struct cli *cli, const char *what, bool ca)
{
    const char *path = cli->args[0];
    struct nm_buf text = { 0 };
    struct cli_table table = { 0 };
    struct cert_info info = { 0 };
    char end[48];
    int r = cli_read_file(cli, path, PEM_MAX, &text);

    if (r < 0)
        return cli_fail("Error reading %s file: open %s: %s", what, path, cli_errno(r));
    r = cert_read(&text, cli->arena, &info, &cli->err);
    nm_buf_done(&text);
    if (r < 0)
        return cli_fail("Error parsing %s file %s: %s", what, path, cli->err.what);
    nm_time_rfc3339((struct nm_time){ .sec = info.not_after, .zone_min = -1 }, end);
    cli_row(&table, "Serial Number|%s", info.serial);
    cli_row(&table, "Issuer CN|%s", info.issuer);
    cli_row(&table, "Common Name|%s", info.subject);
    cli_row(&table, "Expiry Date|%s", cli_go_time(cli, end));
    if (ca) {
        cli_row(&table, "Permitted DNS Domains|[%s]", info.permitted);
    } else {
        cli_row(&table, "DNS Names|[%s]", info.dns);
        cli_row(&table, "IP Addresses|[%s]", info.ips);
    }
    cli_table_print(&table, "");
    return 0;
}

int cli_tls_ca_info(struct cli *cli)
{
    return certificate_print(cli, "CA", true);
}

int cli_tls_cert_info(struct cli *cli)
{
    return certificate_print(cli, "certificate", false);
}
