/* SPDX-License-Identifier: Apache-2.0 */
/* Sends requests of rtnetlink(7). A request has a header, a fixed struct and attributes;
 * the answer is an errno value. */
#include "launcher/network/rtnl.h"

#include <fcntl.h>
#include <linux/if_link.h>
#include <linux/rtnetlink.h>
#include <linux/veth.h>
#include <net/if.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>

struct request {
    struct nlmsghdr h;
    union {
        struct ifinfomsg link;
        struct ifaddrmsg addr;
        struct rtmsg route;
    } u;
    uint8_t attributes[1024]; /* attributes */
};

int rtnl_open(void)
{
    int fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_ROUTE);
    int on = 1;

    if (fd >= 0)
        (void)setsockopt(fd, SOL_NETLINK, NETLINK_EXT_ACK, &on, sizeof on);
    return fd < 0 ? -errno : fd;
}

static void rtnl_start_request(struct request *r, uint16_t type, uint16_t flags,
                               size_t fixed)
{
    memset(r, 0, sizeof *r);
    r->h.nlmsg_type = type;
    r->h.nlmsg_flags = (uint16_t)(NLM_F_REQUEST | NLM_F_ACK | flags);
    r->h.nlmsg_len = (uint32_t)NLMSG_LENGTH(fixed);
}

static struct rtattr *rtnl_add_attr(struct request *r, uint16_t type, const void *p,
                                    size_t n)
{
    struct rtattr *a = (struct rtattr *)((uint8_t *)r + NLMSG_ALIGN(r->h.nlmsg_len));

    assert(NLMSG_ALIGN(r->h.nlmsg_len) + RTA_SPACE(n) <= sizeof *r);
    a->rta_type = type;
    a->rta_len = (uint16_t)RTA_LENGTH(n);
    if (n)
        memcpy(RTA_DATA(a), p, n);
    r->h.nlmsg_len = (uint32_t)(NLMSG_ALIGN(r->h.nlmsg_len) + RTA_SPACE(n));
    return a;
}

static void rtnl_add_text(struct request *r, uint16_t type, const char *s)
{
    rtnl_add_attr(r, type, s, strlen(s) + 1);
}

static void rtnl_add_int(struct request *r, uint16_t type, int v)
{
    rtnl_add_attr(r, type, &v, sizeof v);
}

/* Ends a nested attribute: everything that was added after `a` becomes its content. */
static void rtnl_end_nested(struct request *r, struct rtattr *a)
{
    a->rta_len = (uint16_t)((uint8_t *)r + r->h.nlmsg_len - (uint8_t *)a);
}

static void rtnl_add_ip(struct request *r, uint16_t type, const struct nm_ip *ip)
{
    uint8_t b[16] = { 0 };

    for (int i = 0; i < ip->width / 8; i++)
        b[i] = (uint8_t)(ip->addr >> (ip->width - 8 - 8 * i));
    rtnl_add_attr(r, type, b, (size_t)ip->width / 8);
}

/* Sends a request and waits for its answer. Only one request is pending at a time, so the
 * next message of this type is the answer. */
static int rtnl_send_request(int fd, struct request *r)
{
    struct sockaddr_nl kernel = { .nl_family = AF_NETLINK };
    uint8_t buf[8192] __attribute__((aligned(NLMSG_ALIGNTO)));
    const struct nlmsghdr *h = (const void *)buf;
    ssize_t n;

    if (sendto(fd, r, r->h.nlmsg_len, 0, (void *)&kernel, sizeof kernel) < 0)
        return -errno;
    do {
        n = recv(fd, buf, sizeof buf, 0);
        if (n < 0 && errno != EINTR)
            return -errno;
    } while (n < (ssize_t)sizeof *h || h->nlmsg_type != NLMSG_ERROR);
    return ((const struct nlmsgerr *)NLMSG_DATA(h))->error;
}

int rtnl_get_index(int fd, const char *name)
{
    struct ifreq q = { 0 };

    snprintf(q.ifr_name, sizeof q.ifr_name, "%s", name);
    return ioctl(fd, SIOCGIFINDEX, &q) < 0 ? -errno : q.ifr_ifindex;
}

int rtnl_add_bridge(int fd, const char *name)
{
    struct request r;
    struct rtattr *info;

    rtnl_start_request(&r, RTM_NEWLINK, NLM_F_CREATE | NLM_F_EXCL, sizeof r.u.link);
    rtnl_add_text(&r, IFLA_IFNAME, name);
    info = rtnl_add_attr(&r, IFLA_LINKINFO, NULL, 0);
    rtnl_add_text(&r, IFLA_INFO_KIND, "bridge");
    rtnl_end_nested(&r, info);
    return rtnl_send_request(fd, &r);
}

/* Returns true if the hardware address was set explicitly. Only sysfs reports that. */
static bool link_has_fixed_mac(const char *name)
{
    char path[64 + IFNAMSIZ], is = 0;
    int fd;

    snprintf(path, sizeof path, "/sys/class/net/%s/addr_assign_type", name);
    fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd >= 0) {
        (void)!read(fd, &is, 1);
        close(fd);
    }
    return is == '3'; /* NET_ADDR_SET */
}

int rtnl_pin_mac(int fd, const char *name)
{
    struct ifreq q = { 0 };

    if (link_has_fixed_mac(name))
        return 0;
    snprintf(q.ifr_name, sizeof q.ifr_name, "%s", name);
    /* Pin the current address by setting it explicitly. Do not choose another: a new
     * bridge already has a random address, and other hosts have cached the address of an
     * existing bridge. */
    return ioctl(fd, SIOCGIFHWADDR, &q) < 0 || ioctl(fd, SIOCSIFHWADDR, &q) < 0 ? -errno
                                                                                : 0;
}

int rtnl_add_veth(int fd, const char *name, const char *peer, int netns)
{
    struct ifinfomsg none = { 0 };
    struct rtattr *info, *data, *other;
    struct request r;

    rtnl_start_request(&r, RTM_NEWLINK, NLM_F_CREATE | NLM_F_EXCL, sizeof r.u.link);
    rtnl_add_text(&r, IFLA_IFNAME, name);
    info = rtnl_add_attr(&r, IFLA_LINKINFO, NULL, 0);
    rtnl_add_text(&r, IFLA_INFO_KIND, "veth");
    data = rtnl_add_attr(&r, IFLA_INFO_DATA, NULL, 0);
    other = rtnl_add_attr(&r, VETH_INFO_PEER, &none, sizeof none);
    rtnl_add_text(&r, IFLA_IFNAME, peer);
    rtnl_add_int(&r, IFLA_NET_NS_FD, netns);
    rtnl_end_nested(&r, other);
    rtnl_end_nested(&r, data);
    rtnl_end_nested(&r, info);
    return rtnl_send_request(fd, &r);
}

int rtnl_set_up(int fd, int link, int master, bool hairpin)
{
    uint8_t on = hairpin;
    struct rtattr *port;
    struct request r;
    int code;

    rtnl_start_request(&r, RTM_NEWLINK, 0, sizeof r.u.link);
    r.u.link.ifi_index = link;
    r.u.link.ifi_flags = r.u.link.ifi_change = IFF_UP;
    if (master > 0)
        rtnl_add_int(&r, IFLA_MASTER, master);
    code = rtnl_send_request(fd, &r);
    if (code < 0 || !hairpin)
        return code;
    rtnl_start_request(&r, RTM_SETLINK, 0, sizeof r.u.link);
    r.u.link.ifi_family = AF_BRIDGE;
    r.u.link.ifi_index = link;
    port = rtnl_add_attr(&r, IFLA_PROTINFO | NLA_F_NESTED, NULL, 0);
    rtnl_add_attr(&r, IFLA_BRPORT_MODE, &on, sizeof on);
    rtnl_end_nested(&r, port);
    return rtnl_send_request(fd, &r);
}

int rtnl_add_address(int fd, int link, const struct nm_ip *ip)
{
    struct request r;
    int code;

    rtnl_start_request(&r, RTM_NEWADDR, NLM_F_CREATE | NLM_F_EXCL, sizeof r.u.addr);
    r.u.addr.ifa_family = ip->width == 128 ? AF_INET6 : AF_INET;
    r.u.addr.ifa_prefixlen = (uint8_t)ip->bits;
    r.u.addr.ifa_flags = ip->width == 128 ? IFA_F_NODAD : 0;
    r.u.addr.ifa_index = (uint32_t)link;
    rtnl_add_ip(&r, IFA_LOCAL, ip);
    rtnl_add_ip(&r, IFA_ADDRESS, ip);
    code = rtnl_send_request(fd, &r);
    return code == -EEXIST ? 0 : code;
}

int rtnl_add_default_route(int fd, int link, const struct nm_ip *gateway)
{
    struct request r;
    int code;

    rtnl_start_request(&r, RTM_NEWROUTE, NLM_F_CREATE | NLM_F_EXCL, sizeof r.u.route);
    r.u.route.rtm_family = gateway->width == 128 ? AF_INET6 : AF_INET;
    r.u.route.rtm_table = RT_TABLE_MAIN;
    r.u.route.rtm_protocol = RTPROT_STATIC;
    r.u.route.rtm_scope = RT_SCOPE_UNIVERSE;
    r.u.route.rtm_type = RTN_UNICAST;
    rtnl_add_ip(&r, RTA_GATEWAY, gateway);
    rtnl_add_int(&r, RTA_OIF, link);
    code = rtnl_send_request(fd, &r);
    return code == -EEXIST ? 0 : code;
}

int rtnl_remove_link(int fd, int link)
{
    struct request r;

    rtnl_start_request(&r, RTM_DELLINK, 0, sizeof r.u.link);
    r.u.link.ifi_index = link;
    return rtnl_send_request(fd, &r);
}
