/* SPDX-License-Identifier: Apache-2.0 */
/* The operation SOURCE_PORTS: restricts the source ports that the networks of container
 * engines, and the CNI networks of tasks, get on the node. firewall.c gives the reason,
 * and restricts the client's own bridge.
 *
 * Only the rules of a network know which packets need translation, so these rules judge
 * the result. If a new connection has received an address of the node and a port outside
 * of SOURCE_PORTS, they drop its packet, and the kernel forgets the connection. They also
 * record the sender and the destination in "pairs". Further packets between these two are
 * translated before the rules of the network see them.
 *
 * A sender that uses low ports for many destinations would lose a packet for each, and
 * would fill "pairs". The rules record it in "senders" instead, and then translate all
 * its low ports at that interface. This includes destinations that need no translation.
 *
 * The original port proves nothing: if two connections collide, the kernel gives one of
 * them a random port from 1024. The rules need nft, because iptables has no chain after
 * the translation. They also work if the network uses either form of iptables.
 *
 * The table is never deleted: all clients of the machine share it, containers outlive
 * their agent, and the chain "admin" belongs to the operator. */
#include "launcher/network/cni.h"
#include "launcher/network/firewall.h"
#include "launcher/serve.h"

#define TABLE "inet nomad_source_ports"
/* If a set is full, the rules still drop the packets. */
#define SET_OPTIONS "flags dynamic, timeout; timeout 1h; size 65536;"
#define HAS_PORTS "meta l4proto { tcp, udp } "
#define IS_LOW HAS_PORTS "th sport != " SOURCE_PORTS " "
/* Needs a single protocol before it. Otherwise nft 1.0.6 cannot read its own listing. */
#define WAS_HIGH "ct original proto-src " SOURCE_PORTS
#define OVER_QUOTA "limit rate over 1/hour burst 16 packets"
/* The operator can give any name to the bridge of an engine. */
#define FROM_BRIDGE "meta iifkind \"bridge\""
/* Kubernetes gives random ports to some connections between pods. "pairs" would then
 * translate all their connections, which changes the effect of network policies. */
#define POD_BRIDGES "{ \"cni0\", \"cbr0\", \"kube-bridge\" }"

/* The commands "flush" prevent duplicate rules if two requests run at the same time.
 * "admin" also runs before a translation, so that a new exception overrides the sets. */
static const char rules[] =
    "table " TABLE " {\n"
    "set cni4 { type ipv4_addr; }\n"
    "set cni6 { type ipv6_addr; }\n"
    "set pairs4 { type ipv4_addr . ipv4_addr; " SET_OPTIONS " }\n"
    "set pairs6 { type ipv6_addr . ipv6_addr; " SET_OPTIONS " }\n"
    "set quotas4 { type ipv4_addr; " SET_OPTIONS " }\n"
    "set quotas6 { type ipv6_addr; " SET_OPTIONS " }\n"
    "set senders4 { type ipv4_addr . ifname; " SET_OPTIONS " }\n"
    "set senders6 { type ipv6_addr . ifname; " SET_OPTIONS " }\n"
    "chain admin {\n}\n"
    "chain translate {\n}\n"
    "chain restrict {\n}\n"
    "chain restrict_pair {\n}\n"
    "chain restrict_sender {\n}\n"
    "chain before { type nat hook postrouting priority 99; }\n"
    "chain after { type filter hook postrouting priority 200; }\n"
    "}\n"
    "flush chain " TABLE " translate\n"
    "flush chain " TABLE " restrict\n"
    "flush chain " TABLE " restrict_pair\n"
    "flush chain " TABLE " restrict_sender\n"
    "flush chain " TABLE " before\n"
    "flush chain " TABLE " after\n"
    "table " TABLE " {\n"
    "chain before {\n"
    "  ip saddr . ip daddr @pairs4 goto translate\n"
    "  ip6 saddr . ip6 daddr @pairs6 goto translate\n"
    "  " IS_LOW "ip saddr . oifname @senders4 goto translate\n"
    "  " IS_LOW "ip6 saddr . oifname @senders6 goto translate\n"
    "}\n"
    "chain translate {\n"
    "  jump admin\n"
    "  " HAS_PORTS "masquerade to :" SOURCE_PORTS "\n"
    "}\n"
    "chain after {\n"
    "  ct status & (snat | confirmed) != snat accept\n"
    "  meta l4proto != { tcp, udp } accept\n"
    "  th sport " SOURCE_PORTS " accept\n"
    "  fib saddr type != local accept\n"
    "  jump admin\n"
    "  ct original ip saddr @cni4 goto restrict\n"
    "  ct original ip6 saddr @cni6 goto restrict\n"
    "  iifname != " POD_BRIDGES " " FROM_BRIDGE " goto restrict\n"
    "}\n"
    "chain restrict {\n"
    "  ct status & snat == 0 return\n"
    "  meta l4proto tcp " WAS_HIGH " goto restrict_pair\n"
    "  meta l4proto udp " WAS_HIGH " goto restrict_pair\n"
    "  add @quotas4 { ct original ip saddr " OVER_QUOTA " } goto restrict_sender\n"
    "  add @quotas6 { ct original ip6 saddr " OVER_QUOTA " } goto restrict_sender\n"
    "  goto restrict_pair\n"
    "}\n"
    "chain restrict_pair {\n"
    "  meta nfproto ipv4 add @pairs4 { ct original ip saddr . ip daddr } drop\n"
    "  meta nfproto ipv6 add @pairs6 { ct original ip6 saddr . ip6 daddr } drop\n"
    "  goto restrict_sender\n"
    "}\n"
    "chain restrict_sender {\n"
    "  meta nfproto ipv4 add @senders4 { ct original ip saddr . oifname }\n"
    "  meta nfproto ipv6 add @senders6 { ct original ip6 saddr . oifname }\n"
    "  drop\n"
    "}\n"
    "}\n";

/* Appends the command that restricts an address. The name of the interface would also
 * match others, such as the pods of Kubernetes on the same bridge. */
static void source_ports_put_address(const struct nm_ip *address, void *commands)
{
    char text[NM_IP_TEXT];

    nm_ip_text(address, text);
    nm_buf_printf(commands, "add element " TABLE " cni%d { %s }\n",
                  address->width == 32 ? 4 : 6, text);
}

int op_source_ports(struct launcher_state *launcher, const struct op_request *request,
                    struct nm_error *error)
{
    _cleanup_(nm_buf_done) struct nm_buf commands = { 0 };
    const char *reason = firewall_unsupported_reason();
    bool is_missing;
    int code;

    if (reason)
        return nm_fail(error, -ENOTSUP, "%s", reason);
    /* "nft flush table" keeps the chains, so their existence proves nothing. */
    is_missing = !firewall_nft_prints("list chain " TABLE " after", "iifkind");
    if (is_missing)
        nm_buf_puts(&commands, rules);
    cni_list_addresses(launcher, request->arena, source_ports_put_address, &commands);
    code = commands.n ? firewall_run_nft(&commands, error) : 0;
    if (code == 0 && is_missing)
        job_send_answer(launcher, 0, "written");
    return code;
}
