/* SPDX-License-Identifier: Apache-2.0 */
/* Creates the firewall rules for the bridges and forwarded ports of task groups, with
 * iptables or nftables.
 *
 * iptables is preferred: other programs on the node (docker, ufw, firewalld's direct
 * rules) use it, and its chain FORWARD can drop packets that a separate nftables table
 * has accepted. Each bridge has these chains:
 *
 *     nat     PREROUTING, OUTPUT -> NMD-<bridge>-PORTS     to the address inside
 *             POSTROUTING        -> NMD-<bridge>-MASQ      replaces the source address by
 *                                that of the node, also for connections from the node
 *                                itself or from a neighbor to a forwarded port
 *     filter  FORWARD            -> NMD-<bridge>-FWD       first NOMAD-ADMIN, the
 *                                                          operator's own rules; on a
 *                                                          hardened node then the
 *                                                          isolation of Docker's networks
 *             DOCKER-USER        -> NMD-<bridge>-DOCK      drops packets that Docker's
 *                                                          rules accept if they are newer
 *             INPUT              -> NMD-<bridge>-LO        route_localnet admits packets
 *                                                          for 127.0.0.1: only responses
 *
 * Address translation precedes routing, so the kernel does not notice that a packet from
 * another host was addressed to 127.0.0.1. The rules must not forward such a packet.
 *
 * Masquerading keeps the source port if it can. A task that sends from the port of
 * another service then receives the requests for that service, because the kernel treats
 * them as responses. TCP allows this too, as a simultaneous open. A hardened node
 * therefore uses only SOURCE_PORTS. The ports of the task's own group are no exception:
 * the kernel would keep their connections after another job has received the port.
 *
 * With nftables the table nomad_<bridge> has the same rules, and the ports are in a map.
 * A rule can jump only within its table. NOMAD-ADMIN is therefore in the table "inet
 * NOMAD", which is never deleted, and each bridge adds a chain there that jumps to it. */
#include "launcher/network/firewall.h"

#include <fcntl.h>
#include <linux/capability.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#include "executor/executor.h"
#include "launcher/launcher.h"

#define ADMIN "NOMAD-ADMIN"
#define ADMIN_TABLE "inet NOMAD"
#define DOCKER_USER "DOCKER-USER"

static const char *const protocols[] = { "tcp", "udp" };

static const char *const folders[] = { "/usr/sbin", "/sbin", "/usr/local/sbin",
                                       "/usr/bin" };

static const char *firewall_find_program(const char *program, char path[64])
{
    for (size_t i = 0; i < NM_COUNT(folders); i++) {
        snprintf(path, 64, "%s/%s", folders[i], program);
        if (access(path, X_OK) == 0)
            return path;
    }
    return NULL;
}

const char *firewall_find_tool(void)
{
    char path[64];

    return firewall_find_program("iptables-restore", path) ? "iptables"
           : firewall_find_program("nft", path)            ? "nft"
                                                           : NULL;
}

/* Returns true if the process has the necessary capabilities. In a container, root may
 * lack them. */
static bool firewall_has_capabilities(void)
{
    static const uint64_t need = 1ull << CAP_NET_ADMIN | 1ull << CAP_SYS_ADMIN;
    char text[8192];
    ssize_t n = file_read(AT_FDCWD, "/proc/self/status", text, sizeof text - 1);
    const char *line;

    text[n > 0 ? n : 0] = 0;
    line = strstr(text, "\nCapEff:");
    return line && (strtoull(line + 8, NULL, 16) & need) == need;
}

const char *firewall_unsupported_reason(void)
{
    if (geteuid() != 0)
        return "the launcher is not root";
    if (!firewall_has_capabilities())
        return "the launcher does not have the capability CAP_NET_ADMIN or CAP_SYS_ADMIN";
    return firewall_find_tool() ? NULL : "neither iptables nor nft is installed";
}

static bool firewall_uses_nft(void)
{
    return nm_streq(firewall_find_tool(), "nft");
}

/* ---- running the programs ---------------------------------------------------------- */
static void firewall_exec_program(const char *path, const char *const *argv, int in,
                                  int out)
{
    static char *const env[] = { "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL=C", NULL };

    (void)dup2(in, 0);
    (void)dup2(out, 1);
    (void)dup2(out, 2);
    execve(path, (char *const *)(uintptr_t)argv, env);
    _exit(127);
}

/* Starts a program with `text` as its input. */
static int firewall_start_program(const char *const *argv, const struct nm_buf *text,
                                  struct firewall_work *work, struct nm_error *reterr)
{
    int in = memfd_create("rules", MFD_CLOEXEC), code = 0;
    char path[64];

    *work = (struct firewall_work){ .program = argv[0],
                                    .result = memfd_create("words", MFD_CLOEXEC) };
    if (!firewall_find_program(argv[0], path))
        code = nm_fail(reterr, -ENOENT, "program '%s' was not found", argv[0]);
    else if (in < 0 || work->result < 0 ||
             (text && pwrite(in, text->p, text->n, 0) != (ssize_t)text->n) ||
             (work->pid = fork()) < 0)
        code =
            nm_fail(reterr, -errno, "cannot start '%s': %s", path, nm_code_text(-errno));
    else if (work->pid == 0)
        firewall_exec_program(path, argv, in, work->result);
    nm_closep(&in);
    if (code < 0) {
        work->pid = 0;
        nm_closep(&work->result);
    }
    return code;
}

/* Waits for the program. If it fails, the first line of its output is the error message.
 */
int firewall_wait(struct firewall_work *work, struct nm_error *reterr)
{
    char words[512] = "";
    int status = 0;
    ssize_t n;

    if (!work->pid)
        return 0;
    while (waitpid(work->pid, &status, 0) < 0 && errno == EINTR)
        ;
    n = pread(work->result, words, sizeof words - 1, 0);
    nm_closep(&work->result);
    work->pid = 0;
    words[n > 0 ? n : 0] = 0;
    words[strcspn(words, "\n")] = 0;
    return status
               ? nm_fail(reterr, -EIO, "%s rejected the rules: %s", work->program, words)
               : 0;
}

static int firewall_run_program(const char *const *argv, const struct nm_buf *text,
                                struct nm_error *reterr)
{
    struct firewall_work work;
    int code = firewall_start_program(argv, text, &work, reterr);

    return code < 0 ? code : firewall_wait(&work, reterr);
}

static int firewall_start_load(bool six, const struct nm_buf *text,
                               struct firewall_work *work, struct nm_error *reterr)
{
    const char *tables[] = { six ? "ip6tables-restore" : "iptables-restore", "--noflush",
                             "--wait", NULL };
    const char *nft[] = { "nft", "-f", "-", NULL };

    return firewall_start_program(firewall_uses_nft() ? nft : tables, text, work, reterr);
}

int firewall_load_rules(bool six, const struct nm_buf *text, struct nm_error *reterr)
{
    struct firewall_work work;
    int code = firewall_start_load(six, text, &work, reterr);

    return code < 0 ? code : firewall_wait(&work, reterr);
}

int firewall_run_nft(const struct nm_buf *commands, struct nm_error *reterr)
{
    const char *argv[] = { "nft", "-f", "-", NULL };

    return firewall_run_program(argv, commands, reterr);
}

bool firewall_nft_prints(const char *command, const char *part)
{
    const char *argv[] = { "nft", "--terse", command, NULL };
    _cleanup_close_ int output = -1;
    struct firewall_work work;
    char text[4096] = "";

    if (firewall_start_program(argv, NULL, &work, NM_UNREAD) < 0)
        return false;
    output = dup(work.result);
    return firewall_wait(&work, NM_UNREAD) == 0 &&
           pread(output, text, sizeof text - 1, 0) > 0 && nm_find_text(text, part);
}

/* Runs one iptables command. Reports only whether it succeeded. */
static bool firewall_run_iptables(bool six, const char *table, const char *what,
                                  const char *chain)
{
    const char *argv[] = {
        six ? "ip6tables" : "iptables", "--wait", "-t", table, what, chain, NULL
    };

    return firewall_run_program(argv, NULL, NM_UNREAD) == 0;
}

/* ---- bridges ----------------------------------------------------------------------- */
static const char *firewall_format_net(const struct nm_ip *net, char out[NM_IP_TEXT + 8])
{
    struct nm_ip first = *net;
    char ip[NM_IP_TEXT];

    first.addr = nm_ip_first(net);
    nm_ip_text(&first, ip);
    snprintf(out, NM_IP_TEXT + 8, "%s/%d", ip, net->bits);
    return out;
}

/* Rules that jump to our chains. They are used to add the jumps (-I) and to delete them
 * (-D). */
static const struct {
    const char *table, *from, *how, *chain;
} hooks[] = {
    { "nat", "PREROUTING", "-m addrtype --dst-type LOCAL ", "PORTS" },
    { "nat", "OUTPUT", "-m addrtype --dst-type LOCAL ", "PORTS" },
    { "nat", "POSTROUTING", "", "MASQ" },
    { "filter", "FORWARD", "", "FWD" },
    { "filter", DOCKER_USER, "", "DOCK" },
    { "filter", "INPUT", "", "LO" },
};

static void iptables_put_hooks(struct nm_buf *buffer, const char *table, const char *what,
                               const char *bridge)
{
    for (size_t i = 0; i < NM_COUNT(hooks); i++)
        if (nm_streq(hooks[i].table, table))
            nm_buf_printf(buffer, "%s %s %s-j NMD-%s-%s\n", what, hooks[i].from,
                          hooks[i].how, bridge, hooks[i].chain);
}

/* Checks (-C), inserts (-I) or deletes (-D) one row of `hooks`. */
static int iptables_apply_hook(size_t row, const char *what, const char *bridge, bool six)
{
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };

    nm_buf_printf(&buffer, "*%s\n%s %s %s-j NMD-%s-%s\nCOMMIT\n", hooks[row].table, what,
                  hooks[row].from, hooks[row].how, bridge, hooks[row].chain);
    return firewall_load_rules(six, &buffer, NM_UNREAD);
}

/* Appends (-A) or checks (-C) the rules that replace the source address. `target` is the
 * end of each rule. */
static void iptables_put_masquerade(struct nm_buf *buffer, const char *what,
                                    const char *br, const char *net, bool six,
                                    const char *target)
{
    nm_buf_printf(buffer, "%s NMD-%s-MASQ -s %s ! -o %s %s\n", what, br, net, br, target);
    if (!six)
        nm_buf_printf(buffer, "%s NMD-%s-MASQ -s 127.0.0.0/8 -o %s %s\n", what, br, br,
                      target);
    nm_buf_printf(buffer, "%s NMD-%s-MASQ -s %s -d %s -m conntrack --ctstate DNAT %s\n",
                  what, br, net, net, target);
}

/* Appends (-A) or checks (-C) the rules that also restrict the source port. */
static void iptables_put_source_ports(struct nm_buf *buffer, const char *what,
                                      const char *br, const char *net, bool six)
{
    char target[64];

    for (size_t i = 0; i < NM_COUNT(protocols); i++) {
        snprintf(target, sizeof target, "-p %s -j MASQUERADE --to-ports " SOURCE_PORTS,
                 protocols[i]);
        iptables_put_masquerade(buffer, what, br, net, six, target);
    }
}

static void iptables_put_nat(struct nm_buf *buffer, const char *br, const char *net,
                             bool six, bool is_hardened, bool is_new)
{
    nm_buf_printf(buffer, "*nat\n:NMD-%s-MASQ - [0:0]\n", br);
    if (is_new) {
        nm_buf_printf(buffer, ":NMD-%s-PORTS - [0:0]\n", br);
        iptables_put_hooks(buffer, "nat", "-I", br);
    }
    if (is_hardened)
        iptables_put_source_ports(buffer, "-A", br, net, six);
    iptables_put_masquerade(buffer, "-A", br, net, six, "-j MASQUERADE");
    nm_buf_puts(buffer, "COMMIT\n");
}

/* The chains that separate the networks of Docker: the first one from version 29, the
 * others up to version 28. From version 28.2, Docker also drops packets for a container's
 * address in the table raw, but not for internal networks (moby, filterDirectAccess). */
static const char *const isolation_chains[] = { "DOCKER-INTERNAL",
                                                "DOCKER-ISOLATION-STAGE-1",
                                                "DOCKER-ISOLATION-STAGE-2" };

/* Appends (-A) or checks (-C) the rules that treat the bridge as another network of
 * Docker. They pass packets for published ports and docker0, which all jobs can join. */
static void iptables_put_isolation(struct nm_buf *buffer, const char *what,
                                   const char *bridge)
{
    for (size_t i = 0; i < NM_COUNT(isolation_chains); i++)
        nm_buf_printf(buffer,
                      "%s NMD-%s-FWD -i %s ! -o docker0 -m conntrack ! --ctstate "
                      "RELATED,ESTABLISHED,DNAT -j %s\n",
                      what, bridge, bridge, isolation_chains[i]);
}

/* Appends the rules that keep 127.0.0.0/8 inside the node, despite route_localnet. */
static void iptables_put_loopback(struct nm_buf *buffer, const char *bridge)
{
    for (const char *side = "io"; *side; side++)
        nm_buf_printf(
            buffer, "-A NMD-%s-FWD -%c %s -m conntrack --ctorigdst 127.0.0.0/8 -j DROP\n",
            bridge, *side, bridge);
    nm_buf_printf(buffer, "-A NMD-%s-LO -i %s -s 127.0.0.0/8 -j DROP\n", bridge, bridge);
    nm_buf_printf(buffer,
                  "-A NMD-%s-LO -i %s -d 127.0.0.0/8 -m conntrack ! --ctstate "
                  "RELATED,ESTABLISHED,DNAT -j DROP\n",
                  bridge, bridge);
}

/* Appends the rules that must precede those of Docker. Docker inserts the rules of a new
 * network at the start of FORWARD, and only DOCKER-USER stays before them. Up to version
 * 27, they accept all packets for a port, even if it is published on 127.0.0.1. */
static void iptables_put_before_docker(struct nm_buf *buffer, const char *bridge,
                                       bool six, bool is_hardened)
{
    static const char *const targets[] = { ADMIN, "DOCKER-ISOLATION-STAGE-2" };

    if (!six)
        nm_buf_printf(
            buffer, "-A NMD-%s-DOCK -i %s -m conntrack --ctorigdst 127.0.0.0/8 -j DROP\n",
            bridge, bridge);
    for (size_t i = 0; is_hardened && i < NM_COUNT(targets); i++)
        nm_buf_printf(buffer,
                      "-A NMD-%s-DOCK -i %s -o br-+ -m conntrack ! --ctstate "
                      "RELATED,ESTABLISHED,DNAT -j %s\n",
                      bridge, bridge, targets[i]);
}

static void iptables_put_filter(struct nm_buf *buffer, const char *br, bool six,
                                bool is_hardened, bool is_new)
{
    nm_buf_printf(buffer, "*filter\n:NMD-%s-FWD - [0:0]\n:NMD-%s-LO - [0:0]\n", br, br);
    nm_buf_printf(buffer, ":NMD-%s-DOCK - [0:0]\n", br);
    if (is_new)
        iptables_put_hooks(buffer, "filter", "-I", br);
    iptables_put_before_docker(buffer, br, six, is_hardened);
    nm_buf_printf(buffer, "-A NMD-%s-FWD -j " ADMIN "\n", br);
    if (!six)
        iptables_put_loopback(buffer, br);
    if (is_hardened)
        iptables_put_isolation(buffer, "-A", br);
    nm_buf_printf(buffer, "-A NMD-%s-FWD -i %s -j ACCEPT\n", br, br);
    nm_buf_printf(
        buffer,
        "-A NMD-%s-FWD -o %s -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT\n", br,
        br);
    nm_buf_printf(buffer, "-A NMD-%s-FWD -o %s -m conntrack --ctstate DNAT -j ACCEPT\n",
                  br, br);
    nm_buf_puts(buffer, "COMMIT\n");
}

static void nft_put_table(struct nm_buf *buffer, const char *br, const char *net,
                          bool six, bool is_hardened)
{
    const char *ip = six ? "ip6" : "ip", *addr = six ? "ipv6_addr" : "ipv4_addr";
    const char *target = is_hardened ? "goto source_ports" : "masquerade";

    nm_buf_printf(buffer, "table %s nomad_%s {\n", ip, br);
    nm_buf_printf(
        buffer,
        "map ports { type inet_proto . %s . inet_service : %s . inet_service; }\n", addr,
        addr);
    for (size_t i = 0; i < 2; i++)
        nm_buf_printf(
            buffer,
            "chain %s { type nat hook %s priority -100; %sfib daddr type local dnat %s "
            "to meta l4proto . %s daddr . th dport map @ports; }\n",
            i ? "own" : "in", i ? "output" : "prerouting",
            i || six ? "" : "ip daddr != 127.0.0.0/8 ", ip, ip);
    if (is_hardened)
        nm_buf_puts(buffer, "chain source_ports { meta l4proto { tcp, udp } "
                            "masquerade to :" SOURCE_PORTS "; masquerade; }\n");
    nm_buf_printf(buffer,
                  "chain out { type nat hook postrouting priority 100; %s saddr %s "
                  "oifname != \"%s\" %s; ",
                  ip, net, br, target);
    if (!six)
        nm_buf_printf(buffer, "ip saddr 127.0.0.0/8 oifname \"%s\" %s; ", br, target);
    nm_buf_printf(buffer, "%s saddr %s %s daddr %s ct status dnat %s; }\n", ip, net, ip,
                  net, target);
    if (!six)
        nm_buf_printf(
            buffer,
            "chain lo { type filter hook input priority 0; iifname != \"%s\" accept; "
            "ip saddr 127.0.0.0/8 drop; ip daddr != 127.0.0.0/8 accept; "
            "ct state { established, related } accept; ct status dnat accept; drop; }\n",
            br);
    nm_buf_puts(buffer, "}\n");
}

/* Creates the operator's chain if it is missing, and an empty chain for the jumps of the
 * bridge. */
static void nft_put_admin_chains(struct nm_buf *buffer, const char *bridge,
                                 const char *family)
{
    nm_buf_printf(buffer,
                  "table " ADMIN_TABLE " {\nchain " ADMIN " {\n}\n"
                  "chain %s_%s { type filter hook forward priority 0; }\n}\n"
                  "flush chain " ADMIN_TABLE " %s_%s\n",
                  family, bridge, family, bridge);
}

static void nft_put_admin_jumps(struct nm_buf *buffer, const char *bridge,
                                const char *family)
{
    static const char *const directions[] = { "iifname", "oifname" };

    nft_put_admin_chains(buffer, bridge, family);
    for (size_t i = 0; i < NM_COUNT(directions); i++)
        nm_buf_printf(buffer,
                      "add rule " ADMIN_TABLE " %s_%s meta nfproto %s %s \"%s\" "
                      "goto " ADMIN "\n",
                      family, bridge, family, directions[i], bridge);
}

/* Writes the chains of a bridge. Unless `is_new`, keeps its ports and inserts no `hooks`.
 */
static int firewall_create_rules(const char *bridge, const struct nm_ip *net,
                                 bool is_hardened, bool is_new, struct nm_error *reterr)
{
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };
    bool six = net->width == 128;
    char text[NM_IP_TEXT + 8];

    if (firewall_uses_nft()) {
        const char *family = six ? "ip6" : "ip";

        /* "flush" deletes the rules of the table, but keeps the elements of its map. */
        nm_buf_printf(&buffer, "table %s nomad_%s {}\n%s table %s nomad_%s\n", family,
                      bridge, is_new ? "delete" : "flush", family, bridge);
        nft_put_table(&buffer, bridge, firewall_format_net(net, text), six, is_hardened);
        nft_put_admin_jumps(&buffer, bridge, six ? "ipv6" : "ipv4");
    } else {
        (void)firewall_run_iptables(six, "filter", "-N", ADMIN);
        /* Docker can start later, and then fills the existing chains. */
        (void)firewall_run_iptables(six, "filter", "-N", DOCKER_USER);
        for (size_t i = 0; is_hardened && i < NM_COUNT(isolation_chains); i++)
            (void)firewall_run_iptables(six, "filter", "-N", isolation_chains[i]);
        iptables_put_nat(&buffer, bridge, firewall_format_net(net, text), six,
                         is_hardened, is_new);
        iptables_put_filter(&buffer, bridge, six, is_hardened, is_new);
    }
    return firewall_load_rules(six, &buffer, reterr);
}

int firewall_add_bridge(const char *bridge, const struct nm_ip *net, bool is_hardened,
                        struct nm_error *reterr)
{
    return firewall_create_rules(bridge, net, is_hardened, true, reterr);
}

/* Returns true if the chain has a rule with `part`. "nft flush table" keeps the chains,
 * so their existence proves nothing. */
static bool nft_has_rule(const char *bridge, bool six, const char *chain,
                         const char *part)
{
    _cleanup_free_ char *command =
        nm_asprintf("list chain %s nomad_%s %s", six ? "ip6" : "ip", bridge, chain);

    return firewall_nft_prints(command, part);
}

static bool firewall_has_bridge(const char *bridge, const struct nm_ip *net,
                                bool is_hardened)
{
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };
    bool six = net->width == 128;
    char text[NM_IP_TEXT + 8];

    if (firewall_uses_nft())
        return nft_has_rule(bridge, six, six ? "out" : "lo", six ? "saddr" : "iifname") &&
               (!is_hardened || nft_has_rule(bridge, six, "source_ports", "masquerade"));
    nm_buf_puts(&buffer, "*nat\n");
    iptables_put_hooks(&buffer, "nat", "-C", bridge);
    if (is_hardened)
        iptables_put_source_ports(&buffer, "-C", bridge, firewall_format_net(net, text),
                                  six);
    nm_buf_puts(&buffer, "COMMIT\n*filter\n");
    iptables_put_hooks(&buffer, "filter", "-C", bridge);
    if (is_hardened)
        iptables_put_isolation(&buffer, "-C", bridge);
    nm_buf_puts(&buffer, "COMMIT\n");
    return firewall_load_rules(six, &buffer, NM_UNREAD) == 0;
}

/* The operator reloads this table, and "flush" leaves its chains without rules. */
static int nft_restore_admin_jumps(const char *bridge, bool six, struct nm_error *reterr)
{
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };

    nft_put_admin_jumps(&buffer, bridge, six ? "ipv6" : "ipv4");
    return firewall_load_rules(six, &buffer, reterr);
}

int firewall_repair(const char *bridge, const struct nm_ip *net, bool is_hardened,
                    struct nm_error *reterr)
{
    bool six = net->width == 128;
    char ports[40];
    int code;

    if (firewall_has_bridge(bridge, net, is_hardened))
        return firewall_uses_nft() ? nft_restore_admin_jumps(bridge, six, reterr) : 0;
    code = firewall_create_rules(bridge, net, is_hardened, false, reterr);
    if (code < 0)
        return code;
    if (firewall_uses_nft())
        return 1;
    snprintf(ports, sizeof ports, "NMD-%s-PORTS", bridge);
    (void)firewall_run_iptables(six, "nat", "-N", ports);
    for (size_t i = 0; i < NM_COUNT(hooks); i++)
        if (iptables_apply_hook(i, "-C", bridge, six) < 0 &&
            iptables_apply_hook(i, "-I", bridge, six) < 0)
            return nm_fail(reterr, -EIO, "cannot add a rule to the chain %s",
                           hooks[i].from);
    /* A reload of the firewall can have emptied the chains meanwhile. The next check
     * would not notice this, because it does not read all rules. */
    code = firewall_create_rules(bridge, net, is_hardened, false, reterr);
    return code < 0 ? code : 1;
}

/* Deletes the rules one by one, because some may be missing. */
static void iptables_remove_hooks(const char *bridge, bool six)
{
    static const char *const chains[][2] = { { "nat", "PORTS" },
                                             { "nat", "MASQ" },
                                             { "filter", "FWD" },
                                             { "filter", "DOCK" },
                                             { "filter", "LO" } };
    char name[40];

    for (size_t i = 0; i < NM_COUNT(hooks); i++)
        while (iptables_apply_hook(i, "-D", bridge, six) == 0)
            ;
    for (size_t i = 0; i < NM_COUNT(chains); i++) {
        snprintf(name, sizeof name, "NMD-%s-%s", bridge, chains[i][1]);
        (void)firewall_run_iptables(six, chains[i][0], "-F", name);
        (void)firewall_run_iptables(six, chains[i][0], "-X", name);
    }
}

void firewall_remove_bridge(const char *bridge, const struct nm_ip *net)
{
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };
    bool six = net->width == 128;

    if (firewall_uses_nft()) {
        const char *family = six ? "ipv6" : "ipv4";

        nft_put_admin_chains(&buffer, bridge, family);
        nm_buf_printf(&buffer, "delete chain " ADMIN_TABLE " %s_%s\n", family, bridge);
        nm_buf_printf(&buffer, "table %s nomad_%s {}\n", six ? "ip6" : "ip", bridge);
        nm_buf_printf(&buffer, "delete table %s nomad_%s\n", six ? "ip6" : "ip", bridge);
        (void)firewall_load_rules(six, &buffer, NM_UNREAD);
        return;
    }
    nm_buf_puts(&buffer, "*nat\n");
    iptables_put_hooks(&buffer, "nat", "-D", bridge);
    nm_buf_printf(&buffer,
                  "-F NMD-%s-PORTS\n-X NMD-%s-PORTS\n-F NMD-%s-MASQ\n-X "
                  "NMD-%s-MASQ\nCOMMIT\n*filter\n",
                  bridge, bridge, bridge, bridge);
    iptables_put_hooks(&buffer, "filter", "-D", bridge);
    nm_buf_printf(&buffer, "-F NMD-%s-DOCK\n-X NMD-%s-DOCK\n", bridge, bridge);
    nm_buf_printf(&buffer,
                  "-F NMD-%s-FWD\n-X NMD-%s-FWD\n-F NMD-%s-LO\n-X NMD-%s-LO\nCOMMIT\n",
                  bridge, bridge, bridge, bridge);
    if (firewall_load_rules(six, &buffer, NM_UNREAD) < 0)
        iptables_remove_hooks(bridge, six);
    (void)firewall_run_iptables(six, "filter", "-X",
                                ADMIN); /* fails while the chain has operator rules */
    /* The deletion fails if Docker refers to a chain. It needs stage 2 with stage 1. */
    (void)firewall_run_iptables(six, "filter", "-X", DOCKER_USER);
    (void)firewall_run_iptables(six, "filter", "-X", "DOCKER-INTERNAL");
    if (firewall_run_iptables(six, "filter", "-X", "DOCKER-ISOLATION-STAGE-1"))
        (void)firewall_run_iptables(six, "filter", "-X", "DOCKER-ISOLATION-STAGE-2");
}

/* ---- ports ------------------------------------------------------------------------- */
enum port_action { PORT_ADD, PORT_DELETE, PORT_CHECK };

static void firewall_put_port(struct nm_buf *buffer, const char *bridge,
                              const struct port_map *map, enum port_action action,
                              const char *proto)
{
    static const struct {
        const char *nft, *iptables;
    } verbs[] = { [PORT_ADD] = { "add", "-A" },
                  [PORT_DELETE] = { "delete", "-D" },
                  [PORT_CHECK] = { "get", "-C" } };
    bool six = map->host.width == 128, add = action == PORT_ADD;
    char host[NM_IP_TEXT], inside[NM_IP_TEXT];

    nm_ip_text(&map->host, host);
    nm_ip_text(&map->inside, inside);
    /* nft deletes an element by its key alone. Adding the element first makes the whole
     * change fail if the port is forwarded to another network. */
    if (firewall_uses_nft() && action == PORT_DELETE)
        firewall_put_port(buffer, bridge, map, PORT_ADD, proto);
    if (firewall_uses_nft())
        nm_buf_printf(buffer, "%s element %s nomad_%s ports { %s . %s . %d%s",
                      verbs[action].nft, six ? "ip6" : "ip", bridge, proto, host,
                      map->port, add ? "" : " }\n");
    else
        nm_buf_printf(
            buffer,
            "%s NMD-%s-PORTS -d %s -p %s --dport %d -j DNAT --to-destination %s%s%s:%d\n",
            verbs[action].iptables, bridge, host, proto, map->port, six ? "[" : "",
            inside, six ? "]" : "", map->to);
    if (firewall_uses_nft() && add)
        nm_buf_printf(buffer, " : %s . %d }\n", inside, map->to);
}

/* Adds a command that fails if the protective rules of the bridge were deleted: without
 * them tasks could reach 127.0.0.1 of the node. */
static void firewall_put_guard(struct nm_buf *buffer, const char *bridge)
{
    nm_buf_printf(buffer,
                  firewall_uses_nft() ? "list chain ip nomad_%s lo\n"
                                      : "*filter\n-C INPUT -j NMD-%s-LO\nCOMMIT\n",
                  bridge);
}

static int firewall_change_ports(const char *bridge, bool six, const struct port_map *p,
                                 size_t n, enum port_action action,
                                 struct firewall_work *work, struct nm_error *reterr)
{
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };

    *work = (struct firewall_work){ 0 };
    if (action == PORT_ADD && !six)
        firewall_put_guard(&buffer, bridge);
    if (n == 0)
        return buffer.n ? firewall_start_load(six, &buffer, work, reterr) : 0;
    if (!firewall_uses_nft())
        nm_buf_puts(&buffer, "*nat\n");
    for (size_t i = 0; i < n; i++)
        for (size_t j = 0; j < NM_COUNT(protocols); j++)
            firewall_put_port(&buffer, bridge, &p[i], action, protocols[j]);
    if (!firewall_uses_nft())
        nm_buf_puts(&buffer, "COMMIT\n");
    return firewall_start_load(six, &buffer, work, reterr);
}

int firewall_add_ports(const char *bridge, bool six, const struct port_map *map, size_t n,
                       struct firewall_work *ret, struct nm_error *reterr)
{
    return firewall_change_ports(bridge, six, map, n, PORT_ADD, ret, reterr);
}

static int firewall_apply_ports(const char *bridge, const struct port_map *map, size_t n,
                                enum port_action action)
{
    struct firewall_work work;
    int code = firewall_change_ports(bridge, n && map->host.width == 128, map, n, action,
                                     &work, NM_UNREAD);

    return code < 0 ? code : firewall_wait(&work, NM_UNREAD);
}

void firewall_remove_ports(const char *bridge, const struct port_map *p, size_t n)
{
    if (firewall_apply_ports(bridge, p, n, PORT_DELETE) == 0)
        return;
    for (size_t i = 0; i < n; i++) /* a rule was missing: remove them one by one */
        (void)firewall_apply_ports(bridge, &p[i], 1, PORT_DELETE);
}

static int firewall_apply_port(const char *bridge, const struct port_map *port,
                               enum port_action action, const char *protocol,
                               struct nm_error *reterr)
{
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };

    nm_buf_puts(&buffer, firewall_uses_nft() ? "" : "*nat\n");
    firewall_put_port(&buffer, bridge, port, action, protocol);
    nm_buf_puts(&buffer, firewall_uses_nft() ? "" : "COMMIT\n");
    return firewall_load_rules(port->host.width == 128, &buffer, reterr);
}

int firewall_repair_ports(const char *bridge, const struct port_map *ports, size_t count,
                          struct nm_error *reterr)
{
    int added = 0;

    if (firewall_apply_ports(bridge, ports, count, PORT_CHECK) == 0)
        return 0;
    /* Check each rule, because a duplicate would remain after the end of its network. */
    for (size_t i = 0; i < count; i++)
        for (size_t j = 0; j < NM_COUNT(protocols); j++) {
            if (firewall_apply_port(bridge, &ports[i], PORT_CHECK, protocols[j],
                                    NM_UNREAD) == 0)
                continue;
            if (firewall_apply_port(bridge, &ports[i], PORT_ADD, protocols[j], reterr) <
                0)
                return -EIO;
            added = 1;
        }
    return added;
}
