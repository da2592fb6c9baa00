/* SPDX-License-Identifier: Apache-2.0 */
/* Sends requests of rtnetlink(7). A request has a header, a fixed struct and attributes;
 * the answer is an errno value. */
#include "launcher/network/rtnl.h"

#include <fcntl.h>
#include <libmnl/libmnl.h>
#include <linux/if_link.h>
#include <linux/rtnetlink.h>
#include <linux/veth.h>
#include <net/if.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>

/* Room for a request. Only the names of links have no fixed size; they are checked. */
union rtnl_buffer {
    struct nlmsghdr header;
    char bytes[1024];
};

int rtnl_open(void)
{
    int fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_ROUTE);
    int on = 1;

    if (fd >= 0)
        (void)setsockopt(fd, SOL_NETLINK, NETLINK_EXT_ACK, &on, sizeof on);
    return fd < 0 ? -errno : fd;
}

/* Starts a request whose payload begins with a zeroed struct of `fixed_size` bytes. */
static struct nlmsghdr *rtnl_start_request(union rtnl_buffer *buffer, uint16_t type,
                                           uint16_t flags, size_t fixed_size)
{
    struct nlmsghdr *request;

    memset(buffer, 0, sizeof *buffer); /* libmnl 1.0.4 does not clear padding */
    request = mnl_nlmsg_put_header(buffer);
    request->nlmsg_type = type;
    request->nlmsg_flags = (uint16_t)(NLM_F_REQUEST | NLM_F_ACK | flags);
    mnl_nlmsg_put_extra_header(request, fixed_size);
    return request;
}

static void rtnl_add_ip(struct nlmsghdr *request, uint16_t type, const struct nm_ip *ip)
{
    uint8_t bytes[16] = { 0 };

    for (int i = 0; i < ip->width / 8; i++)
        bytes[i] = (uint8_t)(ip->addr >> (ip->width - 8 - 8 * i));
    mnl_attr_put(request, type, (size_t)ip->width / 8, bytes);
}

/* Sends a request and waits for its answer. Only one request is pending at a time, so the
 * next acknowledgment is the answer. */
static int rtnl_send_request(int fd, const struct nlmsghdr *request)
{
    alignas(struct nlmsghdr) char answer[8192];
    int status = MNL_CB_OK;

    if (send(fd, request, request->nlmsg_len, 0) < 0)
        return -errno;
    while (status == MNL_CB_OK) {
        ssize_t size = TEMP_FAILURE_RETRY(recv(fd, answer, sizeof answer, 0));

        if (size < 0)
            return -errno;
        status = mnl_cb_run(answer, (size_t)size, 0, 0, NULL, NULL);
    }
    return status == MNL_CB_ERROR ? -errno : 0;
}

int rtnl_get_index(int fd, const char *name)
{
    struct ifreq ifreq = { 0 };

    snprintf(ifreq.ifr_name, sizeof ifreq.ifr_name, "%s", name);
    return ioctl(fd, SIOCGIFINDEX, &ifreq) < 0 ? -errno : ifreq.ifr_ifindex;
}

int rtnl_add_bridge(int fd, const char *name)
{
    union rtnl_buffer buffer;
    struct nlmsghdr *request = rtnl_start_request(
        &buffer, RTM_NEWLINK, NLM_F_CREATE | NLM_F_EXCL, sizeof(struct ifinfomsg));
    struct nlattr *info;

    if (strlen(name) >= IFNAMSIZ)
        return -ERANGE;
    mnl_attr_put_strz(request, IFLA_IFNAME, name);
    info = mnl_attr_nest_start(request, IFLA_LINKINFO);
    mnl_attr_put_strz(request, IFLA_INFO_KIND, "bridge");
    mnl_attr_nest_end(request, info);
    return rtnl_send_request(fd, request);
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
    struct ifreq ifreq = { 0 };

    if (link_has_fixed_mac(name))
        return 0;
    snprintf(ifreq.ifr_name, sizeof ifreq.ifr_name, "%s", name);
    /* Pin the current address by setting it explicitly. Do not choose another: a new
     * bridge already has a random address, and other hosts have cached the address of an
     * existing bridge. */
    return ioctl(fd, SIOCGIFHWADDR, &ifreq) < 0 || ioctl(fd, SIOCSIFHWADDR, &ifreq) < 0
               ? -errno
               : 0;
}

int rtnl_add_veth(int fd, const char *name, const char *peer, int netns)
{
    union rtnl_buffer buffer;
    struct nlmsghdr *request = rtnl_start_request(
        &buffer, RTM_NEWLINK, NLM_F_CREATE | NLM_F_EXCL, sizeof(struct ifinfomsg));
    struct nlattr *info, *data, *other;

    if (strlen(name) >= IFNAMSIZ || strlen(peer) >= IFNAMSIZ)
        return -ERANGE;
    mnl_attr_put_strz(request, IFLA_IFNAME, name);
    info = mnl_attr_nest_start(request, IFLA_LINKINFO);
    mnl_attr_put_strz(request, IFLA_INFO_KIND, "veth");
    data = mnl_attr_nest_start(request, IFLA_INFO_DATA);
    other = mnl_attr_nest_start(request, VETH_INFO_PEER);
    mnl_nlmsg_put_extra_header(request, sizeof(struct ifinfomsg));
    mnl_attr_put_strz(request, IFLA_IFNAME, peer);
    mnl_attr_put_u32(request, IFLA_NET_NS_FD, (uint32_t)netns);
    mnl_attr_nest_end(request, other);
    mnl_attr_nest_end(request, data);
    mnl_attr_nest_end(request, info);
    return rtnl_send_request(fd, request);
}

static int rtnl_set_hairpin(int fd, int link)
{
    union rtnl_buffer buffer;
    struct nlmsghdr *request =
        rtnl_start_request(&buffer, RTM_SETLINK, 0, sizeof(struct ifinfomsg));
    struct ifinfomsg *interface = mnl_nlmsg_get_payload(request);
    struct nlattr *port = mnl_attr_nest_start(request, IFLA_PROTINFO);

    interface->ifi_family = AF_BRIDGE;
    interface->ifi_index = link;
    mnl_attr_put_u8(request, IFLA_BRPORT_MODE, 1);
    mnl_attr_nest_end(request, port);
    return rtnl_send_request(fd, request);
}

int rtnl_set_up(int fd, int link, int master, bool hairpin)
{
    union rtnl_buffer buffer;
    struct nlmsghdr *request =
        rtnl_start_request(&buffer, RTM_NEWLINK, 0, sizeof(struct ifinfomsg));
    struct ifinfomsg *interface = mnl_nlmsg_get_payload(request);
    int code;

    interface->ifi_index = link;
    interface->ifi_flags = interface->ifi_change = IFF_UP;
    if (master > 0)
        mnl_attr_put_u32(request, IFLA_MASTER, (uint32_t)master);
    code = rtnl_send_request(fd, request);
    if (code < 0 || !hairpin)
        return code;
    return rtnl_set_hairpin(fd, link);
}

int rtnl_add_address(int fd, int link, const struct nm_ip *ip)
{
    union rtnl_buffer buffer;
    struct nlmsghdr *request = rtnl_start_request(
        &buffer, RTM_NEWADDR, NLM_F_CREATE | NLM_F_EXCL, sizeof(struct ifaddrmsg));
    struct ifaddrmsg *address = mnl_nlmsg_get_payload(request);
    int code;

    address->ifa_family = ip->width == 128 ? AF_INET6 : AF_INET;
    address->ifa_prefixlen = (uint8_t)ip->bits;
    address->ifa_flags = ip->width == 128 ? IFA_F_NODAD : 0;
    address->ifa_index = (uint32_t)link;
    rtnl_add_ip(request, IFA_LOCAL, ip);
    rtnl_add_ip(request, IFA_ADDRESS, ip);
    code = rtnl_send_request(fd, request);
    return code == -EEXIST ? 0 : code;
}

int rtnl_add_default_route(int fd, int link, const struct nm_ip *gateway)
{
    union rtnl_buffer buffer;
    struct nlmsghdr *request = rtnl_start_request(
        &buffer, RTM_NEWROUTE, NLM_F_CREATE | NLM_F_EXCL, sizeof(struct rtmsg));
    struct rtmsg *route = mnl_nlmsg_get_payload(request);
    int code;

    route->rtm_family = gateway->width == 128 ? AF_INET6 : AF_INET;
    route->rtm_table = RT_TABLE_MAIN;
    route->rtm_protocol = RTPROT_STATIC;
    route->rtm_scope = RT_SCOPE_UNIVERSE;
    route->rtm_type = RTN_UNICAST;
    rtnl_add_ip(request, RTA_GATEWAY, gateway);
    mnl_attr_put_u32(request, RTA_OIF, (uint32_t)link);
    code = rtnl_send_request(fd, request);
    return code == -EEXIST ? 0 : code;
}

int rtnl_remove_link(int fd, int link)
{
    union rtnl_buffer buffer;
    struct nlmsghdr *request =
        rtnl_start_request(&buffer, RTM_DELLINK, 0, sizeof(struct ifinfomsg));
    struct ifinfomsg *interface = mnl_nlmsg_get_payload(request);

    interface->ifi_index = link;
    return rtnl_send_request(fd, request);
}
