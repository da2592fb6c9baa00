/* SPDX-License-Identifier: Apache-2.0 */
/* Uses only netlink: the process of a download cannot read /sys.
 *
 * An address belongs to a container if its link has no default route, and is either
 *   - a bridge whose ports are all veth devices, or
 *   - a veth device with a route for this address alone.
 * Each other link can lead to other machines, such as the veth device of an agent that
 * itself runs in a container. */
#include "base/route.h"

#include <libmnl/libmnl.h>
#include <linux/rtnetlink.h>
#include <unistd.h>

#include "base/destination.h"

enum link_kind { LINK_VETH = 1, LINK_BRIDGE = 2, LINK_OTHER = 4 };

union netlink_buffer {
    struct nlmsghdr header;
    char bytes[8192];
};

/* Returns an attribute among those between `start` and `end`, or NULL. */
static const struct nlattr *attribute_find(const void *start, const void *end, int type)
{
    const struct nlattr *attribute = start;

    for (; mnl_attr_ok(attribute, (int)((const char *)end - (const char *)attribute));
         attribute = mnl_attr_next(attribute))
        if (mnl_attr_get_type(attribute) == type)
            return attribute;
    return NULL;
}

static int netlink_fail(int error, struct nm_error *reterr)
{
    bool is_shortage =
        error == EMFILE || error == ENFILE || error == ENOBUFS || error == ENOMEM;

    return nm_fail(reterr, is_shortage ? -EAGAIN : -error, "cannot find the route: %s",
                   strerror(error));
}

/* Sends the request in the buffer, and calls `on_answer` for each route or link. The
 * kernel writes its answers within send(2) and recv(2). */
static int netlink_exchange(union netlink_buffer *buffer, mnl_cb_t on_answer, void *arg,
                            struct nm_error *reterr)
{
    _cleanup_close_ int fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_ROUTE);
    int status = MNL_CB_OK;

    buffer->header.nlmsg_flags |= NLM_F_REQUEST | NLM_F_ACK;
    if (fd < 0 || send(fd, buffer, buffer->header.nlmsg_len, 0) < 0)
        return netlink_fail(errno, reterr);
    while (status == MNL_CB_OK) {
        ssize_t size = recv(fd, buffer, sizeof *buffer, MSG_DONTWAIT);

        if (size < 0)
            return netlink_fail(errno, reterr);
        status = mnl_cb_run(buffer, (size_t)size, 0, 0, on_answer, arg);
    }
    /* Other errors mean that the route or link is missing, or that links have changed. */
    if (status == MNL_CB_ERROR && (errno == ENOBUFS || errno == ENOMEM))
        return netlink_fail(errno, reterr);
    return 0;
}

static int route_on_answer(const struct nlmsghdr *answer, void *arg)
{
    const struct rtmsg *found = mnl_nlmsg_get_payload(answer);
    const void *end = mnl_nlmsg_get_payload_tail(answer);
    const struct nlattr *link = attribute_find(found + 1, end, RTA_OIF);
    struct nm_route *route = arg;

    *route = (struct nm_route){ found->rtm_type == RTN_LOCAL, found->rtm_dst_len, 0 };
    if (link && !route->is_local && !attribute_find(found + 1, end, RTA_GATEWAY) &&
        !attribute_find(found + 1, end, RTA_VIA))
        route->link = (int)mnl_attr_get_u32(link);
    return MNL_CB_OK;
}

/* Considers only the routes of one interface, unless `link` is 0. */
static int route_read(const struct nm_ip *ip, int link, struct nm_route *ret,
                      struct nm_error *reterr)
{
    union netlink_buffer buffer = { .header = { NLMSG_HDRLEN, RTM_GETROUTE } };
    struct rtmsg *request = mnl_nlmsg_put_extra_header(&buffer.header, sizeof *request);
    uint8_t bytes[16];

    *ret = (struct nm_route){ .prefix = -1 };
    request->rtm_family = ip->width == 32 ? AF_INET : AF_INET6;
    request->rtm_flags = RTM_F_FIB_MATCH;
    for (int i = 0; i < ip->width / 8; i++)
        bytes[i] = (uint8_t)(ip->addr >> (ip->width - 8 - 8 * i));
    mnl_attr_put(&buffer.header, RTA_DST, (size_t)ip->width / 8, bytes);
    mnl_attr_put_u32(&buffer.header, RTA_OIF, (uint32_t)link);
    return netlink_exchange(&buffer, route_on_answer, ret, reterr);
}

int nm_route_find(const struct nm_ip *ip, struct nm_route *ret, struct nm_error *reterr)
{
    return route_read(ip, 0, ret, reterr);
}

static int link_on_answer(const struct nlmsghdr *answer, void *arg)
{
    const struct ifinfomsg *link = mnl_nlmsg_get_payload(answer);
    const struct nlattr *info =
        attribute_find(link + 1, mnl_nlmsg_get_payload_tail(answer), IFLA_LINKINFO);
    const struct nlattr *kind =
        info ? attribute_find(info + 1, mnl_attr_next(info), IFLA_INFO_KIND) : NULL;
    const char *name = kind ? mnl_attr_get_str(kind) : "";
    unsigned *kinds = arg;

    if (nm_streq(name, "veth") || nm_streq(name, "netkit"))
        *kinds |= LINK_VETH;
    else
        *kinds |= nm_streq(name, "bridge") ? LINK_BRIDGE : LINK_OTHER;
    return *kinds & LINK_OTHER ? MNL_CB_STOP : MNL_CB_OK;
}

/* Adds the kind of the link, or those of its ports, to *kinds. */
static int link_read_kinds(int link, bool of_ports, unsigned *kinds,
                           struct nm_error *reterr)
{
    union netlink_buffer buffer = { .header = { NLMSG_HDRLEN, RTM_GETLINK } };
    struct ifinfomsg *request =
        mnl_nlmsg_put_extra_header(&buffer.header, sizeof *request);

    if (of_ports) {
        buffer.header.nlmsg_flags = NLM_F_DUMP;
        mnl_attr_put_u32(&buffer.header, IFLA_MASTER, (uint32_t)link);
    } else {
        request->ifi_index = link;
    }
    return netlink_exchange(&buffer, link_on_answer, kinds, reterr);
}

/* Returns 1 if the direct route leads to a container, 0 if not, or a negative code. */
static int route_leads_to_container(const struct nm_route *route, int width,
                                    struct nm_error *reterr)
{
    /* Only default routes cover 192.0.0.8 (RFC 7600) and 100:: (RFC 6666). */
    static const struct nm_ip unused[] = { { 0xc0000008, 32, 32 },
                                           { (nm_u128)0x100 << 112, 128, 128 } };
    unsigned kinds = 0;

    if (link_read_kinds(route->link, false, &kinds, reterr) < 0)
        return reterr->code;
    if (kinds == LINK_OTHER || (kinds == LINK_VETH && route->prefix < width))
        return 0;
    for (size_t i = 0; i < NM_COUNT(unused); i++) {
        struct nm_route other;

        if (route_read(&unused[i], route->link, &other, reterr) < 0)
            return reterr->code;
        if (other.prefix == 0)
            return 0;
    }
    if (kinds == LINK_BRIDGE && link_read_kinds(route->link, true, &kinds, reterr) < 0)
        return reterr->code;
    return !(kinds & LINK_OTHER);
}

int nm_route_check(const struct nm_ip *ip, const char *allowed, struct nm_error *reterr)
{
    char text[NM_IP_TEXT];
    struct nm_route route;
    int code;

    for (struct nm_ip network; nm_networks_next(&allowed, &network);)
        if (nm_ip_contains(&network, ip))
            return 0;
    code = nm_route_find(ip, &route, reterr);
    if (code == 0 && route.link)
        code = route_leads_to_container(&route, ip->width, reterr);
    if (code <= 0)
        return code;
    nm_ip_text(ip, text);
    return nm_fail(reterr, -EPERM,
                   "jobs cannot request %s, because it is in a network of this node's "
                   "containers. Use a published port. The operator can allow the "
                   "address: client { artifact { allowed_networks = [\"%s/%d\"] } }",
                   text, text, ip->width);
}
