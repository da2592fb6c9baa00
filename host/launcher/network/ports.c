/* SPDX-License-Identifier: Apache-2.0 */
/* Parses forwarded ports, and finds ports of the node that a service of another user
 * listens on. Forwarding rules would redirect its clients to a task, and a hold would
 * delay them. */
#include <arpa/inet.h>
#include <libmnl/libmnl.h>
#include <limits.h>
#include <linux/inet_diag.h>
#include <linux/sock_diag.h>
#include <unistd.h>

#include "launcher/network/firewall.h"
#include "launcher/serve.h"

enum { TCP_LISTEN = 10 };

int port_map_parse(const char *text, struct port_map *ret, struct nm_error *reterr)
{
    char address[NM_IP_TEXT];

    if (sscanf(text, "%43s %d %d", address, &ret->port, &ret->to) != 3 ||
        nm_ip_parse(address, &ret->host) < 0 || ret->port < 1 || ret->port > 65535 ||
        ret->to < 1 || ret->to > 65535)
        return nm_fail(reterr, -EINVAL, "'%s' is not a valid port", text);
    return 0;
}

/* Returns true for the agent's user and for users of tasks. Without a policy, these users
 * cannot be distinguished from those of services. */
static bool listener_can_be_of_task(const struct launcher_state *launcher,
                                    const struct port_listener *listener,
                                    bool is_hardened)
{
    char text[32];
    struct serve_user user;

    if (!launcher->policy)
        return false;
    if (listener->uid == launcher->agent)
        return true;
    if (is_hardened && listener->is_of_machine) /* such as a service of "nobody" */
        return false;
    snprintf(text, sizeof text, "%lu:0", listener->uid);
    return user_find(text, &user, NM_UNREAD) == 0 &&
           policy_check_user(launcher->policy, user.name, user.uid, NM_UNREAD) == 0;
}

/* Converts an address such as ::ffff:10.0.0.1 to IPv4. */
static struct nm_ip address_unmap(struct nm_ip address)
{
    if (address.width == 128 && address.addr >> 32 == 0xffff)
        return (struct nm_ip){ .addr = (uint32_t)address.addr, .width = 32, .bits = 32 };
    return address;
}

/* ---- the sockets of the node ------------------------------------------------------- */
void listeners_done(struct listener_list *list)
{
    free(list->v);
}

static struct port_listener *listeners_add(struct listener_list *list, int family,
                                           int protocol, const uint32_t address[4],
                                           int port, unsigned long uid)
{
    struct nm_ip ip = { .width = family == AF_INET ? 32 : 128 };

    for (int i = 0; i < ip.width / 32; i++)
        ip.addr = ip.addr << 32 | ntohl(address[i]);
    if (list->n == list->capacity) {
        list->capacity = list->capacity ? 2 * list->capacity : 64;
        list->v = nm_realloc(list->v, list->capacity, sizeof *list->v);
    }
    list->v[list->n] = (struct port_listener){
        .address = address_unmap(ip), .port = port, .protocol = protocol, .uid = uid
    };
    return &list->v[list->n++];
}

struct listener_reader {
    struct port_listener *listener;
    struct nm_map *groups; /* has is_of_machine for the ID of each control group */
    struct nm_arena *arena;
};

static int listener_read_attribute(const struct nlattr *attribute, void *arg)
{
    struct listener_reader *reader = arg;
    bool *is_of_machine;
    char id[24];

    if (mnl_attr_get_type(attribute) == INET_DIAG_SKV6ONLY)
        reader->listener->is_ipv6_only = mnl_attr_get_u8(attribute);
    if (mnl_attr_get_type(attribute) != INET_DIAG_CGROUP_ID)
        return MNL_CB_OK;
    snprintf(id, sizeof id, "%llu", (unsigned long long)mnl_attr_get_u64(attribute));
    is_of_machine = nm_map_get(reader->groups, id);
    if (!is_of_machine) {
        is_of_machine = NM_GET(reader->arena, bool);
        *is_of_machine = metadata_filters_group(mnl_attr_get_u64(attribute)) == 0;
        nm_map_put(reader->groups, nm_arena_str(reader->arena, id), is_of_machine);
    }
    reader->listener->is_of_machine = *is_of_machine;
    return MNL_CB_OK;
}

/* Adds the sockets that sock_diag(7) reports. Returns false if the list is incomplete. */
static bool listeners_ask_kernel(struct listener_list *list, int family, int protocol)
{
    _cleanup_close_ int fd =
        socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_SOCK_DIAG);
    alignas(struct nlmsghdr) char answer[32768];
    const struct {
        struct nlmsghdr header;
        struct inet_diag_req_v2 body;
    } request = {
        { .nlmsg_len = sizeof request,
          .nlmsg_type = SOCK_DIAG_BY_FAMILY,
          .nlmsg_flags = NLM_F_REQUEST | NLM_F_DUMP },
        { .sdiag_family = (uint8_t)family,
          .sdiag_protocol = (uint8_t)protocol,
          .idiag_states = protocol == IPPROTO_TCP ? 1u << TCP_LISTEN : ~0u },
    };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_map_freep) struct nm_map *groups = nm_map_new();
    struct listener_reader reader = { .groups = groups, .arena = arena };
    int size;

    if (fd < 0 || send(fd, &request, sizeof request, 0) < 0)
        return false;
    while ((size = (int)TEMP_FAILURE_RETRY(recv(fd, answer, sizeof answer, 0))) > 0)
        for (const struct nlmsghdr *message = (void *)answer; mnl_nlmsg_ok(message, size);
             message = mnl_nlmsg_next(message, &size)) {
            const struct inet_diag_msg *entry = mnl_nlmsg_get_payload(message);

            /* The last message has the error code, also that of a missing module. */
            if (message->nlmsg_type != SOCK_DIAG_BY_FAMILY)
                return message->nlmsg_type == NLMSG_DONE &&
                       *(const int *)mnl_nlmsg_get_payload(message) == 0;
            reader.listener =
                listeners_add(list, family, protocol, entry->id.idiag_src,
                              ntohs(entry->id.idiag_sport), entry->idiag_uid);
            mnl_attr_parse(message, sizeof *entry, listener_read_attribute, &reader);
        }
    return false;
}

/* Reads lines of /proc/net/tcp: "0: 00000000:0016 00000000:0000 0A 0:0 0:0 0 <uid> ...".
 * An address has words of 32 bits, each in the machine's byte order. */
static void listeners_read_table(struct listener_list *list, int family, int protocol)
{
    _cleanup_free_ char *path =
        nm_asprintf("/proc/net/%s%s", protocol == IPPROTO_TCP ? "tcp" : "udp",
                    family == AF_INET ? "" : "6");
    _cleanup_(nm_fclosep) FILE *stream = fopen(path, "re");
    uint32_t words[4] = { 0 };
    unsigned port, state;
    unsigned long uid;
    char line[512], address[33];

    while (stream && fgets(line, sizeof line, stream)) {
        if (sscanf(line, " %*d: %32[0-9A-Fa-f]:%x %*s %x %*s %*s %*s %lu", address, &port,
                   &state, &uid) != 4)
            continue;
        if (protocol == IPPROTO_TCP && state != TCP_LISTEN)
            break; /* the kernel lists the listening sockets first */
        if (sscanf(address, "%8x%8x%8x%8x", words, words + 1, words + 2, words + 3) > 0)
            listeners_add(list, family, protocol, words, (int)port, uid);
    }
}

/* Tasks can open many sockets, and the time to read a table in /proc grows with the
 * square of their number. The tables are only for kernels without sock_diag(7). */
static void listeners_collect(struct listener_list *list, int protocol)
{
    static const int families[] = { AF_INET, AF_INET6 };

    for (size_t i = 0; i < NM_COUNT(families); i++)
        if (!listeners_ask_kernel(list, families[i], protocol))
            listeners_read_table(list, families[i], protocol);
}

void listeners_collect_all(struct listener_list *list)
{
    listeners_collect(list, IPPROTO_TCP);
    listeners_collect(list, IPPROTO_UDP);
}

/* ---- checks ------------------------------------------------------------------------ */
/* Returns true if a socket can receive traffic for the forwarded address. */
static bool listener_has_address(struct nm_ip bound, struct nm_ip forwarded)
{
    forwarded = address_unmap(forwarded);
    if (!forwarded.addr)
        return true;
    if (!bound.addr) /* "::" also accepts IPv4 */
        return bound.width >= forwarded.width;
    return bound.width == forwarded.width && bound.addr == forwarded.addr;
}

int ports_check_unused(const struct launcher_state *launcher, const struct port_map *map,
                       size_t n, bool is_hardened, struct nm_error *error)
{
    _cleanup_(listeners_done) struct listener_list list = { 0 };
    int port = 0;

    if (!n)
        return 0;
    listeners_collect_all(&list);
    for (size_t k = 0; k < list.n && !port; k++)
        for (size_t i = 0; i < n && !port; i++)
            if (map[i].port == list.v[k].port &&
                listener_has_address(list.v[k].address, map[i].host) &&
                !listener_can_be_of_task(launcher, &list.v[k], is_hardened))
                port = map[i].port;
    if (!port)
        return 0;
    return nm_fail(error, -EADDRINUSE,
                   "port %d is used by a service of the machine, so %s cannot forward it "
                   "to a task",
                   port,
                   launcher->policy ? "an agent without root privileges"
                                    : "a client with the option \"driver.hardened\"");
}

int port_check_exclusive(int port, struct nm_error *error)
{
    _cleanup_(listeners_done) struct listener_list list = { 0 };
    unsigned long uid = ULONG_MAX;

    listeners_collect(&list, IPPROTO_TCP);
    for (size_t i = 0; i < list.n; i++) {
        if (list.v[i].port != port)
            continue;
        if (list.v[i].address.addr || (uid != ULONG_MAX && uid != list.v[i].uid))
            return nm_fail(error, -EADDRINUSE,
                           "a program listens on port %d at one address instead of all, "
                           "or several users listen on it",
                           port);
        uid = list.v[i].uid;
    }
    return 0;
}
