/* SPDX-License-Identifier: Apache-2.0 */
/* Deletes the UDP entries for given ports from the kernel's connection tracking table
 * (conntrack.h). */
#include "launcher/network/conntrack.h"

#include <arpa/inet.h>
#include <libmnl/libmnl.h>
#include <linux/netfilter/nfnetlink.h>
#include <linux/netfilter/nfnetlink_conntrack.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

/* Room for a request with one tuple. */
union conntrack_buffer {
    struct nlmsghdr header;
    char bytes[1024];
};

/* The deletion of the entries of one port. */
struct conntrack_sweep {
    const struct port_map *port;
    int delete_fd; /* a second socket, because the first one receives the list */
};

struct attribute_search {
    uint16_t type;
    const struct nlattr *found;
};

static int conntrack_match_attribute(const struct nlattr *attribute, void *argument)
{
    struct attribute_search *search = argument;

    if (mnl_attr_get_type(attribute) != search->type)
        return MNL_CB_OK;
    search->found = attribute;
    return MNL_CB_STOP;
}

/* Returns an attribute inside of `parent`, or NULL if one of them is missing. */
static const struct nlattr *conntrack_find_nested(const struct nlattr *parent,
                                                  uint16_t type)
{
    struct attribute_search search = { .type = type };

    if (parent)
        (void)mnl_attr_parse_nested(parent, conntrack_match_attribute, &search);
    return search.found;
}

/* Returns true if `parent` has an attribute with this number, in network byte order. */
static bool conntrack_has_number(const struct nlattr *parent, uint16_t type,
                                 nm_u128 wanted)
{
    const struct nlattr *attribute = conntrack_find_nested(parent, type);
    const uint8_t *bytes;
    nm_u128 number = 0;

    if (!attribute)
        return false;
    bytes = mnl_attr_get_payload(attribute);
    for (int i = 0; i < mnl_attr_get_payload_len(attribute); i++)
        number = number << 8 | bytes[i];
    return number == wanted;
}

static bool conntrack_tuple_matches(const struct nlattr *tuple,
                                    const struct port_map *port)
{
    const struct nlattr *protocol = conntrack_find_nested(tuple, CTA_TUPLE_PROTO);
    const struct nlattr *ip = conntrack_find_nested(tuple, CTA_TUPLE_IP);
    uint16_t destination = port->host.width == 128 ? CTA_IP_V6_DST : CTA_IP_V4_DST;

    return conntrack_has_number(protocol, CTA_PROTO_NUM, IPPROTO_UDP) &&
           conntrack_has_number(protocol, CTA_PROTO_DST_PORT, (nm_u128)port->port) &&
           conntrack_has_number(ip, destination, port->host.addr);
}

/* ---- requests ---------------------------------------------------------------------- */
static struct nlmsghdr *conntrack_start_request(union conntrack_buffer *buffer,
                                                uint8_t type, uint16_t flags,
                                                const struct port_map *port)
{
    struct nlmsghdr *request;
    struct nfgenmsg *general;

    memset(buffer, 0, sizeof *buffer); /* libmnl 1.0.4 does not clear padding */
    request = mnl_nlmsg_put_header(buffer);
    request->nlmsg_type = (uint16_t)(NFNL_SUBSYS_CTNETLINK << 8 | type);
    request->nlmsg_flags = (uint16_t)(NLM_F_REQUEST | flags);
    general = mnl_nlmsg_put_extra_header(request, sizeof *general);
    general->nfgen_family = port->host.width == 128 ? AF_INET6 : AF_INET;
    general->version = NFNETLINK_V0;
    return request;
}

/* Restricts the request to UDP for this port. Requires Linux 5.8; the kernel's headers do
 * not export names for these bits. */
static void conntrack_add_filter(struct nlmsghdr *request, int port)
{
    static const uint32_t by_protocol_and_port = 1 << 3 | 1 << 5;
    struct nlattr *tuple = mnl_attr_nest_start(request, CTA_TUPLE_ORIG);
    struct nlattr *protocol = mnl_attr_nest_start(request, CTA_TUPLE_PROTO), *filter;

    mnl_attr_put_u8(request, CTA_PROTO_NUM, IPPROTO_UDP);
    mnl_attr_put_u16(request, CTA_PROTO_DST_PORT, htons((uint16_t)port));
    mnl_attr_nest_end(request, protocol);
    mnl_attr_nest_end(request, tuple);
    filter = mnl_attr_nest_start(request, CTA_FILTER);
    mnl_attr_put_u32(request, CTA_FILTER_ORIG_FLAGS, by_protocol_and_port);
    mnl_attr_nest_end(request, filter);
}

static void conntrack_delete_entry(const struct conntrack_sweep *sweep,
                                   const struct nlattr *tuple)
{
    union conntrack_buffer buffer;
    struct nlmsghdr *request =
        conntrack_start_request(&buffer, IPCTNL_MSG_CT_DELETE, 0, sweep->port);

    /* A request without a tuple would delete all entries. */
    if (mnl_attr_put_check(request, sizeof buffer, tuple->nla_type,
                           mnl_attr_get_payload_len(tuple), mnl_attr_get_payload(tuple)))
        (void)!send(sweep->delete_fd, request, request->nlmsg_len, 0);
}

static int conntrack_delete_if_matching(const struct nlmsghdr *entry, void *argument)
{
    const struct conntrack_sweep *sweep = argument;
    struct attribute_search tuple = { .type = CTA_TUPLE_ORIG };

    (void)mnl_attr_parse(entry, sizeof(struct nfgenmsg), conntrack_match_attribute,
                         &tuple);
    if (tuple.found && conntrack_tuple_matches(tuple.found, sweep->port))
        conntrack_delete_entry(sweep, tuple.found);
    return MNL_CB_OK;
}

/* Returns -errno if the kernel rejects the request for the list. */
static int conntrack_forget_port(const struct port_map *port, bool narrowed)
{
    static thread_local alignas(struct nlmsghdr) char answer[65536];
    _cleanup_close_ int list_fd =
        socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_NETFILTER);
    _cleanup_close_ int delete_fd =
        socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_NETFILTER);
    struct conntrack_sweep sweep = { .port = port, .delete_fd = delete_fd };
    union conntrack_buffer buffer;
    struct nlmsghdr *request =
        conntrack_start_request(&buffer, IPCTNL_MSG_CT_GET, NLM_F_DUMP, port);
    int status = MNL_CB_OK;

    if (narrowed)
        conntrack_add_filter(request, port->port);
    if (list_fd < 0 || delete_fd < 0 || send(list_fd, request, request->nlmsg_len, 0) < 0)
        return 0; /* without connection tracking there is nothing to delete */
    while (status == MNL_CB_OK) {
        ssize_t size = recv(list_fd, answer, sizeof answer, 0);

        if (size <= 0)
            return 0;
        status =
            mnl_cb_run(answer, (size_t)size, 0, 0, conntrack_delete_if_matching, &sweep);
    }
    return status == MNL_CB_ERROR ? -errno : 0;
}

void conntrack_forget(const struct port_map *p, size_t n)
{
    for (size_t i = 0; i < n; i++)
        if (conntrack_forget_port(&p[i], true) < 0)
            (void)conntrack_forget_port(&p[i], false);
}
