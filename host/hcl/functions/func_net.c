/* SPDX-License-Identifier: Apache-2.0 */
/* HCL functions for IPv4 and IPv6 prefixes. Addresses are numbers of up to 128 bits in
 * host byte order. */
#include "base/ip.h"
#include "hcl/functions/call.h"

static const char not_whole[] =
    "value must be a whole number, between -9223372036854775808 and 9223372036854775807";
static const char not_a_prefix[] = "invalid CIDR expression: invalid CIDR address: %s";

/* Parses a prefix such as "10.0.0.0/8" and clears the host bits. Returns false if it is
 * invalid. */
static bool parse_prefix(const struct hcl_call *c, struct nm_ip *ret)
{
    const char *s = c->v[0]->s;

    if (!strchr(s, '/') || nm_ip_parse(s, ret) < 0)
        return false;
    ret->addr = nm_ip_first(ret);
    return true;
}

/* Like parse_prefix(), but also reports the error. */
static bool read_prefix(struct hcl_call *c, struct nm_ip *ret)
{
    if (parse_prefix(c, ret))
        return true;
    hcl_call_fail(c, not_a_prefix, c->v[0]->s);
    return false;
}

static const char *address_format(struct hcl_call *c, nm_u128 a, int width)
{
    struct nm_ip ip = { a, width, width };
    char text[NM_IP_TEXT];

    nm_ip_text(&ip, text);
    return nm_arena_str(c->r->a, text);
}

static struct hcl_val *prefix_to_val(struct hcl_call *c, const struct nm_ip *p)
{
    return hcl_str(
        c->r->a,
        nm_arena_printf(c->r->a, "%s/%d", address_format(c, p->addr, p->width), p->bits));
}

struct hcl_val *hcl_fn_cidrhost(struct hcl_call *c)
{
    struct nm_ip p;
    nm_u128 n, hosts;
    int64_t number;
    bool negative;

    if (!hcl_call_arg_int(c, 1, &number) || !read_prefix(c, &p))
        return NULL;
    negative = number < 0;
    n = negative ? -(nm_u128)number : (nm_u128)number;
    /* number of the last host */
    hosts = p.bits == p.width ? 0
                              : ~nm_ip_mask(p.width, p.bits) &
                                    (p.width == 32 ? 0xffffffffu : ~(nm_u128)0);
    if (negative ? n > hosts + (hosts != ~(nm_u128)0) : n > hosts) {
        long long shown = negative ? -(long long)(n - hosts - 1) : (long long)n;

        return hcl_call_fail(c, "prefix of %d does not accommodate a host numbered %lld",
                             p.bits, shown);
    }
    return hcl_str(c->r->a,
                   address_format(c, p.addr | (negative ? hosts - (n - 1) : n), p.width));
}

struct hcl_val *hcl_fn_cidrnetmask(struct hcl_call *c)
{
    struct nm_ip p;

    if (!read_prefix(c, &p))
        return NULL;
    return hcl_str(c->r->a, address_format(c, nm_ip_mask(p.width, p.bits), p.width));
}

struct hcl_val *hcl_fn_cidrsubnet(struct hcl_call *c)
{
    struct nm_ip p;
    int64_t more, number;

    if (!hcl_call_arg_int(c, 1, &more) || !hcl_call_arg_int(c, 2, &number) ||
        !read_prefix(c, &p))
        return NULL;
    if (more > 32)
        return hcl_call_fail(c, "may not extend prefix by more than 32 bits");
    if (more > p.width - p.bits || more < -p.bits)
        return hcl_call_fail(c,
                             "insufficient address space to extend prefix of %d by %lld",
                             p.bits, (long long)more);
    /* For a negative subnet number, the absolute value must fit. A prefix that becomes
     * shorter accepts any number. */
    if (more >= 0 && (nm_u128)llabs(number) >> more)
        return hcl_call_fail(
            c, "prefix extension of %lld does not accommodate a subnet numbered %lld",
            (long long)more, (long long)number);
    p.bits += (int)more;
    if (p.bits)
        p.addr |= (nm_u128)number << (p.width - p.bits);
    if (number < 0)
        p.addr = -p.addr;
    if (p.width == 32)
        p.addr &= 0xffffffffu;
    return prefix_to_val(c, &p);
}

struct hcl_val *hcl_fn_cidrsubnets(struct hcl_call *c)
{
    struct hcl_val **v = NM_GET_N(c->r->a, c->n + 1, struct hcl_val *);
    struct nm_ip p, sub;
    nm_u128 next;
    bool full = false;

    if (!parse_prefix(c, &p))
        return hcl_call_fail_arg(c, 0, not_a_prefix, c->v[0]->s);
    next = p.addr;
    for (size_t i = 1; i < c->n; i++) {
        nm_u128 size, at;
        int64_t more;

        if (!hcl_num_i64(c->v[i], &more))
            return hcl_call_fail_arg(c, i, "%s", not_whole);
        if (more < 1)
            return hcl_call_fail_arg(c, i, "must extend prefix by at least one bit");
        if (more > 32)
            return hcl_call_fail_arg(c, i, "may not extend prefix by more than 32 bits");
        if (more > p.width - p.bits)
            return hcl_call_fail_arg(
                c, i,
                "would extend prefix to %lld bits, which is too long for an %s address",
                (long long)p.bits + more, p.width == 32 ? "IPv4" : "IPv6");
        sub = (struct nm_ip){ .width = p.width, .bits = p.bits + (int)more };
        size = (nm_u128)1 << (p.width - sub.bits);
        at = (next + size - 1) & nm_ip_mask(p.width, sub.bits);
        if (full || ((at ^ p.addr) & nm_ip_mask(p.width, p.bits)) != 0 || at < next) {
            const char *before = i > 1 ? v[i - 2]->s : c->v[0]->s;

            return hcl_call_fail_arg(
                c, i,
                "not enough remaining address space for a subnet with a "
                "prefix of %d bits after %s",
                sub.bits, before);
        }
        sub.addr = at;
        v[i - 1] = prefix_to_val(c, &sub);
        next = at + size;
        full = next == 0 || (p.width == 32 && next >> 32);
    }
    return hcl_list(c->r->a, &hcl_string, v, c->n - 1);
}
