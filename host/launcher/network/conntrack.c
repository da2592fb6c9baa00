/* SPDX-License-Identifier: Apache-2.0 */
/* Deletes the UDP entries for given ports from the kernel's connection tracking table
 * (conntrack.h). */
#include "launcher/network/conntrack.h"

#include <arpa/inet.h>
#include <linux/netfilter/nfnetlink.h>
#include <linux/netfilter/nfnetlink_conntrack.h>
#include <linux/netlink.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

#define ENTRY_MAX 1024

struct message {
    struct nlmsghdr h;
    struct nfgenmsg g;
    uint8_t attributes[ENTRY_MAX];
};

static void conntrack_start_message(struct message *m, uint8_t what, uint16_t flags,
                                    bool six)
{
    memset(m, 0, sizeof *m);
    m->h.nlmsg_len = NLMSG_LENGTH(sizeof m->g);
    m->h.nlmsg_type = (uint16_t)(NFNL_SUBSYS_CTNETLINK << 8 | what);
    m->h.nlmsg_flags = (uint16_t)(NLM_F_REQUEST | flags);
    m->g.nfgen_family = six ? AF_INET6 : AF_INET;
    m->g.version = NFNETLINK_V0;
}

/* Finds an attribute by its type in n bytes. Returns NULL if it is missing. */
static const struct nlattr *conntrack_find_attr(const void *p, size_t n, int type)
{
    const uint8_t *at = p, *end = at + n;

    while (end - at >= NLA_HDRLEN) {
        const struct nlattr *a = (const void *)at;

        if (a->nla_len < NLA_HDRLEN || a->nla_len > end - at)
            break;
        if ((a->nla_type & NLA_TYPE_MASK) == type)
            return a;
        if (NLA_ALIGN(a->nla_len) > end - at)
            break;
        at += NLA_ALIGN(a->nla_len);
    }
    return NULL;
}

static const struct nlattr *conntrack_find_nested(const struct nlattr *a, int type)
{
    return a && a->nla_len >= NLA_HDRLEN
               ? conntrack_find_attr((const uint8_t *)a + NLA_HDRLEN,
                                     a->nla_len - NLA_HDRLEN, type)
               : NULL;
}

/* Reads a number in network byte order. Returns 0 if it is missing. */
static int conntrack_read_number(const struct nlattr *a, size_t size)
{
    const uint8_t *p = (const uint8_t *)a + NLA_HDRLEN;

    if (!a || a->nla_len < NLA_HDRLEN + size)
        return 0;
    return size == 1 ? p[0] : p[0] << 8 | p[1];
}

static bool conntrack_attr_is_address(const struct nlattr *a, const struct nm_ip *ip)
{
    const uint8_t *p = (const uint8_t *)a + NLA_HDRLEN;
    nm_u128 addr = 0;

    for (int i = 0; a && i < a->nla_len - NLA_HDRLEN; i++)
        addr = addr << 8 | p[i];
    return a && addr == ip->addr;
}

static bool conntrack_tuple_matches(const struct nlattr *tuple, const struct port_map *p)
{
    const struct nlattr *proto = conntrack_find_nested(tuple, CTA_TUPLE_PROTO);
    const struct nlattr *ip = conntrack_find_nested(tuple, CTA_TUPLE_IP);

    return conntrack_read_number(conntrack_find_nested(proto, CTA_PROTO_NUM), 1) ==
               IPPROTO_UDP &&
           conntrack_read_number(conntrack_find_nested(proto, CTA_PROTO_DST_PORT), 2) ==
               p->port &&
           conntrack_attr_is_address(conntrack_find_nested(ip, p->host.width == 128
                                                                   ? CTA_IP_V6_DST
                                                                   : CTA_IP_V4_DST),
                                     &p->host);
}

/* ---- requests ---------------------------------------------------------------------- */
static struct nlattr *conntrack_add_attr(struct message *m, int type, const void *p,
                                         size_t n)
{
    struct nlattr *a = (void *)((uint8_t *)m + NLMSG_ALIGN(m->h.nlmsg_len));

    a->nla_type = (uint16_t)(type | (p ? 0 : NLA_F_NESTED));
    a->nla_len = (uint16_t)(NLA_HDRLEN + n);
    if (p)
        memcpy((uint8_t *)a + NLA_HDRLEN, p, n);
    m->h.nlmsg_len = NLMSG_ALIGN(m->h.nlmsg_len) + (uint32_t)NLA_ALIGN(NLA_HDRLEN + n);
    return a;
}

static void conntrack_end_nested(struct message *m, struct nlattr *a)
{
    a->nla_len = (uint16_t)((uint8_t *)m + m->h.nlmsg_len - (uint8_t *)a);
}

/* Restricts the request to UDP for this port. Requires Linux 5.8; the kernel's headers do
 * not export names for these bits. */
static void conntrack_add_filter(struct message *m, int port)
{
    static const uint32_t by_protocol_and_port = 1 << 3 | 1 << 5;
    uint16_t to = htons((uint16_t)port);
    uint8_t udp = IPPROTO_UDP;
    struct nlattr *tuple = conntrack_add_attr(m, CTA_TUPLE_ORIG, NULL, 0);
    struct nlattr *proto = conntrack_add_attr(m, CTA_TUPLE_PROTO, NULL, 0), *filter;

    conntrack_add_attr(m, CTA_PROTO_NUM, &udp, sizeof udp);
    conntrack_add_attr(m, CTA_PROTO_DST_PORT, &to, sizeof to);
    conntrack_end_nested(m, proto);
    conntrack_end_nested(m, tuple);
    filter = conntrack_add_attr(m, CTA_FILTER, NULL, 0);
    conntrack_add_attr(m, CTA_FILTER_ORIG_FLAGS, &by_protocol_and_port,
                       sizeof by_protocol_and_port);
    conntrack_end_nested(m, filter);
}

static void conntrack_delete_entry(int fd, const struct nlattr *tuple, bool six)
{
    struct message m;

    if (tuple->nla_len > sizeof m.attributes)
        return;
    conntrack_start_message(&m, IPCTNL_MSG_CT_DELETE, 0, six);
    memcpy(m.attributes, tuple, tuple->nla_len);
    m.h.nlmsg_len += NLA_ALIGN(tuple->nla_len);
    (void)!send(fd, &m, m.h.nlmsg_len, 0);
}

/* Deletes the matching entries in one part of the answer. Returns 0 if more parts follow,
 * 1 after the last one, or -errno. */
static int conntrack_delete_matching(const void *p, size_t n, int fd,
                                     const struct port_map *port)
{
    for (const struct nlmsghdr *h = p; NLMSG_OK(h, n); h = NLMSG_NEXT(h, n)) {
        const struct nlattr *tuple;

        if (h->nlmsg_type == NLMSG_ERROR)
            return ((const struct nlmsgerr *)NLMSG_DATA(h))->error;
        if (h->nlmsg_type == NLMSG_DONE ||
            h->nlmsg_len < NLMSG_LENGTH(sizeof(struct nfgenmsg)))
            return 1;
        tuple = conntrack_find_attr(
            (const uint8_t *)NLMSG_DATA(h) + NLMSG_ALIGN(sizeof(struct nfgenmsg)),
            h->nlmsg_len - NLMSG_LENGTH(sizeof(struct nfgenmsg)), CTA_TUPLE_ORIG);
        if (tuple && conntrack_tuple_matches(tuple, port))
            conntrack_delete_entry(fd, tuple, port->host.width == 128);
    }
    return 0;
}

static int conntrack_forget_port(const struct port_map *p, bool narrowed)
{
    static _Thread_local uint8_t buf[65536] __attribute__((aligned(NLMSG_ALIGNTO)));
    _cleanup_close_ int all =
        socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_NETFILTER);
    _cleanup_close_ int one =
        socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_NETFILTER);
    struct message m;
    int r = 0;

    conntrack_start_message(&m, IPCTNL_MSG_CT_GET, NLM_F_DUMP, p->host.width == 128);
    if (narrowed)
        conntrack_add_filter(&m, p->port);
    if (all < 0 || one < 0 || send(all, &m, m.h.nlmsg_len, 0) < 0)
        return 0; /* without connection tracking there is nothing to delete */
    while (r == 0) {
        ssize_t got = recv(all, buf, sizeof buf, 0);

        r = got <= 0 ? 1 : conntrack_delete_matching(buf, (size_t)got, one, p);
    }
    return r;
}

void conntrack_forget(const struct port_map *p, size_t n)
{
    for (size_t i = 0; i < n; i++)
        if (conntrack_forget_port(&p[i], true) < 0)
            (void)conntrack_forget_port(&p[i], false);
}
