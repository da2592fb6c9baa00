/* SPDX-License-Identifier: Apache-2.0 */
#include "base/destination.h"

#include <netinet/in.h>

static const char loopback[] =
    "127.0.0.0/8,::1/128,"
    "0.0.0.0/8,::/128"; /* Linux connects these to the loopback interface */

const char nm_metadata_networks[] =
    "169.254.0.0/16,fe80::/10," /* link-local: the metadata services of most clouds */
    "168.63.129.16/32,"         /* Azure: the settings and secrets of extensions */
    "fd00:ec2::/32,"            /* AWS: the identities of machines and pods */
    "fd20:ce::254/128,"         /* Google Cloud */
    "100.100.100.200/32,"       /* Alibaba Cloud */
    "192.0.0.192/32,fd00:c1::a9fe:a9fe/128," /* Oracle Cloud */
    "fd00:42::42/128,"                       /* Scaleway */
    "fd00:a9fe:a9fe::1/128";                 /* Akamai */

/* IPv6 addresses that end with the IPv4 address to which they lead: mapped addresses (RFC
 * 4291) and those of NAT64 (RFC 6052, RFC 8215). */
static const char translated[] = "::ffff:0:0/96,64:ff9b::/96,64:ff9b:1::/48";

bool nm_networks_next(const char **networks, struct nm_ip *ret)
{
    while (**networks) {
        size_t length = strcspn(*networks, ",");
        char text[64];

        snprintf(text, sizeof text, "%.*s", (int)length, *networks);
        *networks += length + ((*networks)[length] == ',');
        if (nm_ip_parse(text, ret) == 0)
            return true;
    }
    return false;
}

static bool networks_contain(const char *networks, const struct nm_ip *ip)
{
    struct nm_ip network;

    while (nm_networks_next(&networks, &network))
        if (nm_ip_contains(&network, ip))
            return true;
    return false;
}

static struct nm_ip ip_translate(struct nm_ip ip)
{
    if (networks_contain(translated, &ip))
        return (struct nm_ip){ ip.addr & UINT32_MAX, 32, 32 };
    return ip;
}

bool nm_destination_is_loopback(const struct nm_ip *ip)
{
    return networks_contain(loopback, ip);
}

static bool ip_is_local(const struct nm_ip *ip)
{
    return nm_destination_is_loopback(ip) || networks_contain(nm_metadata_networks, ip);
}

bool nm_destination_is_local(const char *address)
{
    struct nm_ip ip;

    if (nm_ip_parse(address, &ip) < 0)
        return false;
    ip = ip_translate(ip);
    return ip_is_local(&ip);
}

struct nm_ip nm_destination_get_ip(const struct sockaddr *address)
{
    const struct sockaddr_in *four = (const void *)address;
    const struct sockaddr_in6 *six = (const void *)address;
    struct nm_ip ip = { .width = 128, .bits = 128 };

    if (address->sa_family == AF_INET)
        return (struct nm_ip){ ntohl(four->sin_addr.s_addr), 32, 32 };
    for (size_t i = 0; i < sizeof six->sin6_addr.s6_addr; i++)
        ip.addr = ip.addr << 8 | six->sin6_addr.s6_addr[i];
    return ip_translate(ip);
}

int nm_destination_get_port(const struct sockaddr *address)
{
    const struct sockaddr_in *four = (const void *)address;
    const struct sockaddr_in6 *six = (const void *)address;

    return ntohs(address->sa_family == AF_INET ? four->sin_port : six->sin6_port);
}

int nm_destination_check(const struct sockaddr *address, const char *allowed,
                         struct nm_error *reterr)
{
    char text[NM_IP_TEXT];
    struct nm_ip ip;

    if (address->sa_family != AF_INET && address->sa_family != AF_INET6)
        return nm_fail(reterr, -EPERM, "jobs can request only IP addresses");
    ip = nm_destination_get_ip(address);
    if (networks_contain(allowed, &ip) || !ip_is_local(&ip))
        return 0;
    nm_ip_text(&ip, text);
    return nm_fail(reterr, -EPERM,
                   "jobs cannot request %s, because it is a loopback, link-local or "
                   "metadata address. The operator can allow it: client { artifact { "
                   "allowed_networks = [\"%s/%d\"] } }",
                   text, text, ip.width);
}
