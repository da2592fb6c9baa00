/* SPDX-License-Identifier: Apache-2.0 */
/* Uses only rtnetlink(7): the process of a download cannot call if_indextoname(). */
#include "base/route.h"

#include <linux/rtnetlink.h>
#include <sys/socket.h>
#include <unistd.h>

/* Docker names the bridge of a network after the first digits of the network's ID. */
#define BRIDGE_PREFIX "br-"
#define BRIDGE_DIGITS 12

struct route_message {
    struct nlmsghdr header;
    union {
        struct {
            struct rtmsg route;
            struct rtattr destination;
            uint8_t address[16];
        };
        struct ifinfomsg link;
        char body[1024]; /* The rest of an answer is discarded. */
    };
};

/* Replaces the request with its answer, which the kernel writes within send(2). */
static int message_exchange(int fd, struct route_message *message, uint16_t type,
                            size_t body_size)
{
    message->header = (struct nlmsghdr){ .nlmsg_len = (uint32_t)NLMSG_LENGTH(body_size),
                                         .nlmsg_type = type,
                                         .nlmsg_flags = NLM_F_REQUEST };
    if (send(fd, message, message->header.nlmsg_len, 0) < 0 ||
        recv(fd, message, sizeof *message, MSG_DONTWAIT) < 0)
        return -errno;
    return 0;
}

/* Returns the value of an attribute, or NULL. The attributes begin at `offset`. */
static const void *message_find_attribute(const struct route_message *message,
                                          size_t offset, int type)
{
    size_t end = NM_MIN(message->header.nlmsg_len, sizeof *message) - NLMSG_HDRLEN;

    while (offset + sizeof(struct rtattr) <= end) {
        const struct rtattr *attribute = (const void *)(message->body + offset);

        if (!attribute->rta_len || offset + attribute->rta_len > end)
            break;
        if (attribute->rta_type == type)
            return attribute + 1;
        offset += RTA_ALIGN(attribute->rta_len);
    }
    return NULL;
}

/* Returns `index` if this interface is a named network, and otherwise 0 or -errno. */
static int interface_find_named_network(int fd, int index)
{
    struct route_message message = { .link.ifi_index = index };
    int code = message_exchange(fd, &message, RTM_GETLINK, sizeof message.link);
    const char *name;

    if (code < 0 || message.header.nlmsg_type != RTM_NEWLINK)
        return code;
    name = message_find_attribute(&message, sizeof message.link, IFLA_IFNAME);
    if (name && nm_has_prefix(name, BRIDGE_PREFIX) &&
        strspn(name + strlen(BRIDGE_PREFIX), "0123456789abcdef") == BRIDGE_DIGITS)
        return index;
    return 0;
}

static int route_read(int fd, const struct nm_ip *ip, struct nm_route *ret)
{
    size_t size = (size_t)ip->width / 8;
    struct route_message message = {
        .route = { .rtm_family = ip->width == 32 ? AF_INET : AF_INET6,
                   .rtm_dst_len = (uint8_t)ip->width },
        .destination = { .rta_len = (uint16_t)RTA_LENGTH(size), .rta_type = RTA_DST },
    };
    const int *index;
    int code;

    *ret = (struct nm_route){ 0 };
    for (size_t i = 0; i < size; i++)
        message.address[i] = (uint8_t)(ip->addr >> 8 * (size - 1 - i));
    code = message_exchange(fd, &message, RTM_GETROUTE,
                            sizeof message.route + RTA_LENGTH(size));
    if (code < 0 || message.header.nlmsg_type != RTM_NEWROUTE)
        return code;
    ret->is_local = message.route.rtm_type == RTN_LOCAL;
    index = message_find_attribute(&message, sizeof message.route, RTA_OIF);
    if (ret->is_local || !index)
        return 0;
    code = interface_find_named_network(fd, *index);
    if (code < 0)
        return code;
    ret->named_network = code;
    return 0;
}

int nm_route_find(const struct nm_ip *ip, struct nm_route *ret, struct nm_error *reterr)
{
    _cleanup_close_ int fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_ROUTE);
    int code = fd < 0 ? -errno : route_read(fd, ip, ret);
    bool is_shortage =
        code == -EMFILE || code == -ENFILE || code == -ENOBUFS || code == -ENOMEM;

    if (code == 0)
        return 0;
    return nm_fail(reterr, is_shortage ? -EAGAIN : code, "cannot find the route: %s",
                   strerror(-code));
}
