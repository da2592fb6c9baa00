/* SPDX-License-Identifier: Apache-2.0 */
/* Functions of HashiCorp's go-sockaddr templates. They select addresses from a list, sort
 * them and print them:
 *
 *     {{ GetAllInterfaces | include "name" "^eth" | sort "size" | attr "address" }}
 *
 * A selector with several parts ("rfc" "1918|6598") returns the matches of each part in
 * turn, so an address can occur twice, as in go-sockaddr. */
#include "template/library/funcs.h"
#include "template/library/ifaddr.h"

#include <net/if.h>

static void address_show(const struct template_value *value, struct nm_buf *out)
{
    ifaddr_show(value->own, out);
}

static const struct template_type one_type = { .name = "sockaddr.IfAddr",
                                               .kind = TEMPLATE_STRUCT,
                                               .opaque = true,
                                               .show = address_show };
static const struct template_type list_type = { .name = "sockaddr.IfAddrs",
                                                .kind = TEMPLATE_LIST,
                                                .elem = &one_type };

static const struct nm_iface *value_iface(gtv value)
{
    return value->own;
}

static gtv address_new(struct nm_arena *arena, const struct nm_iface *iface)
{
    struct template_value *value = template_value_new(arena, &one_type);

    template_map_put(arena, value, "Name", template_str(arena, iface->name));
    value->own = (void *)(uintptr_t)iface;
    return value;
}

static gtv address_list_all(struct nm_arena *arena, const struct nm_ifaces *host)
{
    struct template_value *value = template_value_new(arena, &list_type);

    for (size_t i = 0; i < host->n; i++)
        template_list_add(arena, value, address_new(arena, &host->v[i]));
    return value;
}

/* Returns the list of addresses, which is the last argument. */
static gtv call_address_list(const struct template_call *call)
{
    return call->arg[call->n - 1];
}

/* Quotes a text like Go's %q, or %+q if ascii is true. */
static const char *call_quote(struct template_call *call, const char *text, bool ascii)
{
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };

    nm_buf_quote(&buffer, text, strlen(text), ascii);
    return nm_arena_str(call->arena, nm_buf_cstr(&buffer));
}

static const char *number_error_text(struct template_call *call, const char *func,
                                     const char *text, int code)
{
    return nm_arena_printf(call->arena, "strconv.%s: parsing %s: %s", func,
                           call_quote(call, text, false),
                           code == -ERANGE ? "value out of range" : "invalid syntax");
}

/* ---- include, exclude -------------------------------------------------------------- */

enum by {
    BY_ADDRESS,
    BY_FLAG,
    BY_NAME,
    BY_NETWORK,
    BY_PORT,
    BY_RFC,
    BY_SIZE,
    BY_TYPE,
    BY_NOTHING
};
struct sockaddr_selector {
    enum by key;
    struct nm_regex *re;
    struct ifaddr_flags flags;
    struct nm_ip net;
    uint64_t number;
    int width; /* 32 or 128 bits; 0: any */
};

static enum by selector_type(const char *name)
{
    static const char *const names[] = { "address", "flag", "name", "network",
                                         "port",    "rfc",  "size", "type" };

    for (size_t i = 0; i < NM_COUNT(names); i++)
        if (nm_strcaseeq(name, names[i]))
            return (enum by)i;
    return nm_strcaseeq(name, "flags")  ? BY_FLAG
           : nm_strcaseeq(name, "rfcs") ? BY_RFC
                                        : BY_NOTHING;
}

static bool selector_read_regex(struct template_call *call,
                                struct sockaddr_selector *selector, const char *text)
{
    static const char *const names[] = {
        [BY_ADDRESS] = "address", [BY_NAME] = "name", [BY_PORT] = "port"
    };
    const char *reason;

    selector->re = template_call_regex(call, template_str(call->arena, text));
    if (selector->re)
        return true;
    reason = nm_arena_str(call->arena, call->err->what);
    return template_call_fail(call, "Unable to compile %s regexp %s: %s",
                              names[selector->key], call_quote(call, text, true), reason);
}

static bool selector_read_rfc(struct template_call *call,
                              struct sockaddr_selector *selector, const char *text)
{
    int r = template_parse_uint(text, strlen(text), 10, &selector->number);
    bool known = false;

    if (r < 0)
        return template_call_fail(
            call, "unable to lookup RFC number %s: unable to parse RFC number %s: %s",
            call_quote(call, text, false), call_quote(call, text, false),
            number_error_text(call, "ParseUint", text, r));
    ifaddr_in_rfc(&(struct nm_ip){ 0, 32, 32 }, selector->number, &known);
    return known ||
           template_call_fail(
               call, "unable to lookup RFC number %s: unsupported RFC %llu",
               call_quote(call, text, false), (unsigned long long)selector->number);
}

/* Parses one part of a selector's value. Returns false after an error. */
static bool selector_read_part(struct template_call *call,
                               struct sockaddr_selector *selector, const char *text)
{
    const char *invalid;
    int r;

    switch (selector->key) {
    case BY_FLAG:
        return ifaddr_flags_read(text, call->arena, &selector->flags, &invalid) ||
               template_call_fail(call, "Unknown interface flag: %s",
                                  call_quote(call, invalid, true));
    case BY_NETWORK:
        return nm_ip_parse(text, &selector->net) == 0 ||
               template_call_fail(
                   call, "unable to create an IP address from %s: invalid IPAddr %s",
                   call_quote(call, text, true), text);
    case BY_RFC:
        return selector_read_rfc(call, selector, text);
    case BY_SIZE:
        r = template_parse_uint(text, strlen(text), 10, &selector->number);
        return r == 0 ||
               template_call_fail(call, "invalid exclude size argument (%s): %s",
                                  call_quote(call, text, false),
                                  number_error_text(call, "ParseUint", text, r));
    case BY_TYPE:
        selector->width = nm_strcaseeq(text, "ipv4")   ? 32
                          : nm_strcaseeq(text, "ipv6") ? 128
                          : nm_strcaseeq(text, "unix") ? 1
                                                       : 0;
        return selector->width || nm_strcaseeq(text, "ip") ||
               template_call_fail(call, "unsupported type %s %s",
                                  call_quote(call, text, false),
                                  call_quote(call, call->arg[1]->s, false));
    default:
        return selector_read_regex(call, selector, text);
    }
}

static bool selector_matches(const struct sockaddr_selector *selector,
                             const struct nm_iface *iface)
{
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };

    switch (selector->key) {
    case BY_FLAG:
        return ifaddr_has_flags(iface, &selector->flags);
    case BY_NAME:
        return nm_regex_match(selector->re, iface->name);
    case BY_NETWORK:
        return nm_ip_contains(&selector->net, &iface->ip);
    case BY_PORT:
        return nm_regex_match(selector->re, "0");
    case BY_RFC:
        return ifaddr_in_rfc(&iface->ip, selector->number, NULL);
    case BY_SIZE:
        return iface->ip.bits == (int)selector->number;
    case BY_TYPE:
        return !selector->width || selector->width == iface->ip.width;
    default:
        break;
    }
    ifaddr_text(&iface->ip, &buffer);
    return nm_regex_match(selector->re, nm_buf_cstr(&buffer));
}

#define PARTS_MAX 64
#define REPEATED_MAX 1024 /* addresses of a list that a selector has made longer */
#define TEXT_MAX 16384    /* bytes of an expression that a template passes */

/* Parses all parts of a selector's value. Returns their number, or 0 after an error. */
static size_t selector_read_parts(struct template_call *call,
                                  struct sockaddr_selector *parts)
{
    enum by by = selector_type(call->arg[0]->s);
    char *at = nm_arena_str(call->arena, call->arg[1]->s);
    bool many = by == BY_NETWORK || by == BY_RFC || by == BY_TYPE;
    size_t n = 0;

    for (char *part; (part = many ? strsep(&at, "|") : at); at = many ? at : NULL) {
        if (n == PARTS_MAX) {
            template_call_fail(call, "more than %d choices", PARTS_MAX);
            return 0;
        }
        parts[n] = (struct sockaddr_selector){ .key = by };
        if (!selector_read_part(call, &parts[n], part))
            return 0;
        n++;
    }
    return n;
}

static gtv address_list_filter(struct template_call *call, const char *what, bool wanted)
{
    struct template_value *value = template_value_new(call->arena, &list_type);
    struct sockaddr_selector parts[PARTS_MAX];
    gtv in = call_address_list(call);
    size_t n;

    if (selector_type(call->arg[0]->s) == BY_NOTHING)
        return template_call_fail(call, "invalid %s selector %s", what,
                                  call_quote(call, call->arg[0]->s, false));
    n = selector_read_parts(call, parts);
    if (!n)
        return NULL;
    /* For a selector by type, the outer loop runs over the addresses; otherwise it runs
     * over the parts of the selector. */
    for (size_t i = 0; i < n * in->n; i++) {
        bool typed = parts[0].key == BY_TYPE;
        const struct sockaddr_selector *selector = &parts[typed ? i % n : i / in->n];
        gtv v = in->v[typed ? i / n : i % in->n];

        if (selector->key == BY_SIZE &&
            selector->number > (uint64_t)value_iface(v)->ip.width)
            return template_call_fail(call,
                                      "mask size out of bounds for %s address: %llu",
                                      value_iface(v)->ip.width == 32 ? "IPv4" : "IPv6",
                                      (unsigned long long)selector->number);
        if (selector_matches(selector, value_iface(v)) == wanted)
            template_list_add(call->arena, value, v);
    }
    nm_regex_free(parts[0].re);
    if (value->n > in->n && value->n > REPEATED_MAX)
        return template_call_fail(call, "more than %d addresses", REPEATED_MAX);
    return value;
}

static gtv fn_include(struct template_call *call)
{
    return address_list_filter(call, "include", true);
}

static gtv fn_exclude(struct template_call *call)
{
    return address_list_filter(call, "exclude", false);
}

/* ---- sort -------------------------------------------------------------------------- */

struct sockaddr_order {
    const struct nm_iface *a, *b;
    const char *route;
};

static int number_compare(nm_u128 left, nm_u128 right)
{
    return left < right ? -1 : left > right;
}

static int address_compare_by_address(const struct sockaddr_order *order)
{
    return order->a->ip.width == order->b->ip.width
               ? number_compare(order->a->ip.addr, order->b->ip.addr)
               : 0;
}

static int address_compare_by_default(const struct sockaddr_order *order)
{
    return nm_empty(order->route) ? 0
                                  : nm_streq(order->b->name, order->route) -
                                        nm_streq(order->a->name, order->route);
}

static int address_compare_by_name(const struct sockaddr_order *order)
{
    int r = strcmp(order->a->name, order->b->name);

    return r < 0 ? -1 : r > 0;
}

static int address_compare_by_port(const struct sockaddr_order *order)
{
    (void)order;
    return 0;
}

static int address_compare_by_private(const struct sockaddr_order *order)
{
    bool a = ifaddr_in_rfc(&order->a->ip, 6890, NULL);

    return order->a->ip.width == order->b->ip.width
               ? ifaddr_in_rfc(&order->b->ip, 6890, NULL) - a
               : -a;
}

static int address_compare_by_size(const struct sockaddr_order *order)
{
    return order->a->ip.width == order->b->ip.width
               ? (order->a->ip.bits > order->b->ip.bits) -
                     (order->a->ip.bits < order->b->ip.bits)
               : 0;
}

static int address_compare_by_type(const struct sockaddr_order *order)
{
    return (order->a->ip.width > order->b->ip.width) -
           (order->a->ip.width < order->b->ip.width);
}

static const struct {
    const char *name;
    int (*fn)(const struct sockaddr_order *o);
} orders[] = {
    { "address", address_compare_by_address }, { "default", address_compare_by_default },
    { "name", address_compare_by_name },       { "port", address_compare_by_port },
    { "private", address_compare_by_private }, { "size", address_compare_by_size },
    { "type", address_compare_by_type },
};

static int sort_clause_parse(const char *text, int *ret_sign)
{
    size_t n;

    template_trim_space(&text, (n = strlen(text), &n));
    *ret_sign = *text == '-' ? -1 : 1;
    if (n && (*text == '-' || *text == '+')) {
        text++;
        n--;
    }
    for (size_t i = 0; i < NM_COUNT(orders); i++)
        if (strlen(orders[i].name) == n && !strncasecmp(orders[i].name, text, n))
            return (int)i;
    return -1;
}

/* Sorts by insertion, as Go does with up to a dozen elements. The algorithm must be the
 * same as in Go: some pairs of addresses have no defined order, so the result depends on
 * the algorithm. */
static gtv address_list_sort(struct template_call *call, gtv in, const char *by)
{
    const struct nm_ifaces *host = call->ctx;
    struct template_value *value = template_value_new(call->arena, &list_type);
    int which[16], sign[16], n = 0;
    char *at = nm_arena_str(call->arena, by);

    for (char *part; (part = strsep(&at, ",")) && n < 16; n++)
        if ((which[n] = sort_clause_parse(part, &sign[n])) < 0)
            return template_call_fail(call, "unknown sort type: %s",
                                      call_quote(call, part, false));
    for (size_t i = 0; i < in->n; i++) {
        template_list_add(call->arena, value, in->v[i]);
        for (size_t k = i; k; k--) {
            struct sockaddr_order order = { value_iface(value->v[k]),
                                            value_iface(value->v[k - 1]), host->route };
            int r = 0;

            for (int w = 0; w < n && !r; w++)
                r = sign[w] * orders[which[w]].fn(&order);
            if (r >= 0)
                break;
            value->v[k] = value->v[k - 1];
            value->v[k - 1] = in->v[i];
        }
    }
    return value;
}

static gtv fn_sort(struct template_call *call)
{
    return address_list_sort(call, call_address_list(call), call->arg[0]->s);
}

/* ---- parts of a list --------------------------------------------------------------- */

static gtv address_list_slice(struct template_call *call, gtv in, size_t from, size_t to)
{
    struct template_value *value = template_value_new(call->arena, &list_type);

    for (size_t i = from; i < to; i++)
        template_list_add(call->arena, value, in->v[i]);
    return value;
}

static gtv fn_limit(struct template_call *call)
{
    return address_list_slice(
        call, call_address_list(call), 0,
        NM_MIN(call_address_list(call)->n, (size_t)call->arg[0]->u));
}

static gtv fn_offset(struct template_call *call)
{
    int64_t off = call->arg[0]->i;
    uint64_t n = off < 0 ? 0 - (uint64_t)off : (uint64_t)off;
    gtv in = call_address_list(call);

    if (n > in->n)
        return template_call_fail(
            call,
            "unable to seek past the end of the interface array: offset (%llu) "
            "exceeds the number of interfaces (%zu)",
            (unsigned long long)n, in->n);
    return address_list_slice(call, in, off < 0 ? in->n - n : n, in->n);
}

static gtv fn_unique(struct template_call *call)
{
    bool by_name_too = nm_strcaseeq(call->arg[0]->s, "name");
    struct template_value *value = template_value_new(call->arena, &list_type);
    _cleanup_(nm_buf_done) struct nm_buf last = { 0 };
    gtv in = call_address_list(call);

    for (size_t i = 0; i < in->n; i++) {
        _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };

        if (!by_name_too && !nm_strcaseeq(call->arg[0]->s, "address"))
            return template_call_fail(call, "unsupported unique constraint %s",
                                      call_quote(call, call->arg[0]->s, true));
        ifaddr_attr(value_iface(in->v[i]), by_name_too ? "name" : "string", &buffer);
        if (nm_streq(nm_buf_cstr(&buffer), nm_buf_cstr(&last)))
            continue;
        nm_buf_clear(&last);
        nm_buf_put(&last, buffer.p, buffer.n);
        template_list_add(call->arena, value, in->v[i]);
    }
    return value;
}

/* ---- output ------------------------------------------------------------------------ */

static bool address_write_attr(struct template_call *call, const struct nm_iface *iface,
                               struct nm_buf *out)
{
    char *name = nm_arena_str(call->arena, call->arg[0]->s);

    for (char *p = name; *p; p++)
        if (*p >= 'A' && *p <= 'Z')
            *p = (char)(*p | 32);
    return ifaddr_attr(iface, name, out) ||
           template_call_fail(call, "unsupported attribute name %s",
                              call_quote(call, name, false));
}

static gtv fn_attr(struct template_call *call)
{
    gtv value = call->arg[1];
    struct nm_buf buffer = { 0 };

    if (value->type != &one_type && value->type != &list_type) {
        template_value_write(&buffer, value);
        value =
            template_call_fail(call, "unable to obtain attribute %s from type %s (%s)",
                               call->arg[0]->s, value->type->name, nm_buf_cstr(&buffer));
        nm_buf_done(&buffer);
        return value;
    }
    if (value->type == &list_type)
        value = value->n ? value->v[0] : NULL;
    if (value && !address_write_attr(call, value_iface(value), &buffer)) {
        nm_buf_done(&buffer);
        return NULL;
    }
    return template_call_return_text(call, &buffer);
}

static gtv fn_join_attr(struct template_call *call)
{
    gtv in = call_address_list(call);
    struct nm_buf buffer = { 0 };

    for (size_t i = 0; i < in->n; i++) {
        nm_buf_puts(&buffer, i ? call->arg[1]->s : "");
        if (!template_call_reserve(call, buffer.n) ||
            !address_write_attr(call, value_iface(in->v[i]), &buffer)) {
            nm_buf_done(&buffer);
            return NULL;
        }
    }
    return template_call_return_text(call, &buffer);
}

/* ---- math -------------------------------------------------------------------------- */

static nm_u128 network_host_mask(const struct nm_ip *ip)
{
    return nm_ip_mask(ip->width, ip->width) ^ nm_ip_mask(ip->width, ip->bits);
}

/* Returns an address of the network: number n from its start, or, if n is negative, from
 * its end. */
static nm_u128 network_address_at(const struct nm_ip *ip, int64_t n)
{
    nm_u128 by = n < 0 ? (nm_u128)(-(n + 1)) : (nm_u128)n;

    return n < 0 ? nm_ip_last(ip) - (by & network_host_mask(ip))
                 : nm_ip_first(ip) + (by & network_host_mask(ip));
}

static bool address_calculate(struct template_call *call, struct nm_ip *ip,
                              const char **ret_why)
{
    const char *op = call->arg[0]->s, *text = call->arg[1]->s,
               *q = call_quote(call, op, false), *sign = text;
    bool mask = nm_strcaseeq(op, "mask"), network = nm_strcaseeq(op, "network");
    int64_t n = 0;
    uint64_t u = 0;
    int r;

    *ret_why = nm_arena_printf(call->arena, "unsupported math operation: %s", q);
    if (!mask && !network && !nm_strcaseeq(op, "address"))
        return false;
    sign += strspn(text, " \t\r\n\f");
    *ret_why = nm_arena_printf(call->arena, "sign (+/-) is required for operation %s", q);
    if (!mask && *sign != '+' && *sign != '-')
        return false;
    r = mask ? template_parse_uint(text, strlen(text), 10, &u)
             : template_parse_int(text, strlen(text), 10, &n);
    if (r == 0 &&
        (mask ? u > UINT32_MAX
              : ip->width == 32 && (n > UINT32_MAX || n < -(int64_t)UINT32_MAX - 1)))
        r = -ERANGE;
    if (r < 0) {
        *ret_why = nm_arena_printf(
            call->arena, "unable to convert %s to int for operation %s: %s",
            call_quote(call, text, false), q,
            number_error_text(call, mask ? "ParseUint" : "ParseInt", text, r));
        return false;
    }
    *ret_why = nm_arena_printf(
        call->arena,
        "parameter for operation %s on %s addresses must be between 0 and %d", q,
        ip->width == 32 ? "ipv4" : "ipv6", ip->width == 32 ? 32 : 64);
    if (mask && u > (uint64_t)ip->width)
        return false;
    if (mask) {
        ip->addr &= nm_ip_mask(ip->width, (int)u);
        ip->bits = NM_MIN(ip->bits, (int)u);
    } else {
        ip->addr = network ? network_address_at(ip, n) : ip->addr + (nm_u128)n;
        ip->addr &= nm_ip_mask(ip->width, ip->width);
    }
    return true;
}

static gtv fn_math(struct template_call *call)
{
    struct template_value *value = template_value_new(call->arena, &list_type);
    gtv in = call_address_list(call);

    for (size_t i = 0; i < in->n; i++) {
        struct nm_iface *iface = NM_GET(call->arena, struct nm_iface);
        const char *reason;

        if (!template_call_has_time(call, call->arg[0]->len + call->arg[1]->len))
            break;
        *iface = *value_iface(in->v[i]);
        if (!address_calculate(call, &iface->ip, &reason)) {
            _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };

            ifaddr_show(value_iface(in->v[i]), &buffer);
            return template_call_fail(call,
                                      "unable to perform an IPMath operation on %s: %s",
                                      nm_buf_cstr(&buffer), reason);
        }
        template_list_add(call->arena, value, address_new(call->arena, iface));
    }
    return value;
}

/* ---- lists of addresses ------------------------------------------------------------ */

enum { PRIVATE = 1, PUBLIC = 2, FORWARDED = 4, UP = 8 };

/* Returns the addresses of the interfaces whose name matches re (NULL: all), sorted by
 * the keys in `by`. */
static gtv address_list_select(struct template_call *call, const struct nm_regex *re,
                               unsigned want, const char *by)
{
    const struct nm_ifaces *host = call->ctx;
    struct template_value *value = template_value_new(call->arena, &list_type);

    for (size_t i = 0; i < host->n; i++) {
        const struct nm_iface *iface = &host->v[i];
        bool private = ifaddr_in_rfc(&iface->ip, 6890, NULL);

        if ((re && !nm_regex_match(re, iface->name)) || (want & PRIVATE && !private) ||
            (want & PUBLIC && private) || (want & UP && !(iface->flags & IFF_UP)) ||
            (want & FORWARDED && ifaddr_in_rfc(&iface->ip, IFADDR_FORWARDS_NOT, NULL)))
            continue;
        template_list_add(call->arena, value, address_new(call->arena, iface));
    }
    return address_list_sort(call, value, by);
}

static gtv address_list_join(struct template_call *call, gtv value, bool first)
{
    struct nm_buf buffer = { 0 };

    for (size_t i = 0; i < (first ? NM_MIN(value->n, (size_t)1) : value->n); i++) {
        nm_buf_puts(&buffer, i ? " " : "");
        ifaddr_attr(value_iface(value->v[i]), "address", &buffer);
    }
    return template_call_return_text(call, &buffer);
}

static gtv fn_all(struct template_call *call)
{
    return address_list_all(call->arena, call->ctx);
}

static gtv fn_default(struct template_call *call)
{
    const struct nm_ifaces *host = call->ctx;
    struct template_value *value = template_value_new(call->arena, &list_type);

    if (nm_empty(host->route))
        return template_call_fail(call, "No default interface found");
    for (size_t i = 0; i < host->n; i++)
        if (nm_streq(host->v[i].name, host->route))
            template_list_add(call->arena, value, address_new(call->arena, &host->v[i]));
    return value;
}

static gtv fn_private(struct template_call *call)
{
    return address_list_select(call, NULL, PRIVATE | FORWARDED | UP, "default,type,size");
}

static gtv fn_public(struct template_call *call)
{
    return address_list_select(call, NULL, PUBLIC | FORWARDED | UP, "default,type,size");
}

static gtv fn_private_ip(struct template_call *call)
{
    return address_list_join(call, fn_private(call), true);
}

static gtv fn_private_ips(struct template_call *call)
{
    return address_list_join(
        call, address_list_select(call, NULL, PRIVATE | FORWARDED, "type,size"), false);
}

static gtv fn_public_ip(struct template_call *call)
{
    return address_list_join(call, fn_public(call), true);
}

static gtv fn_public_ips(struct template_call *call)
{
    return address_list_join(call, address_list_select(call, NULL, PUBLIC, "type,size"),
                             false);
}

static gtv address_list_of_interface(struct template_call *call, unsigned want,
                                     bool first)
{
    struct sockaddr_selector selector = { .key = BY_NAME };
    gtv value;

    if (!selector_read_regex(call, &selector, call->arg[0]->s))
        return NULL;
    value = address_list_select(call, selector.re, want, "type,size");
    nm_regex_free(selector.re);
    return address_list_join(call, value, first);
}

static gtv fn_interface_ip(struct template_call *call)
{
    return address_list_of_interface(call, FORWARDED, true);
}

static gtv fn_interface_ips(struct template_call *call)
{
    return address_list_of_interface(call, 0, false);
}

static const struct template_func funcs[] = {
    { "GetAllInterfaces", "", fn_all },
    { "GetDefaultInterfaces", "", fn_default },
    { "GetInterfaceIP", "s", fn_interface_ip },
    { "GetInterfaceIPs", "s", fn_interface_ips },
    { "GetPrivateIP", "", fn_private_ip },
    { "GetPrivateIPs", "", fn_private_ips },
    { "GetPrivateInterfaces", "", fn_private },
    { "GetPublicIP", "", fn_public_ip },
    { "GetPublicIPs", "", fn_public_ips },
    { "GetPublicInterfaces", "", fn_public },
    { "attr", "sa", fn_attr },
    { "exclude", "ssA", fn_exclude },
    { "include", "ssA", fn_include },
    { "join", "ssA", fn_join_attr },
    { "limit", "uA", fn_limit },
    { "math", "ssA", fn_math },
    { "offset", "iA", fn_offset },
    { "sort", "sA", fn_sort },
    { "unique", "sA", fn_unique },
};

static int sockaddr_render(struct template_execution *outer, const char *text,
                           const struct nm_ifaces *host, struct nm_arena *arena,
                           const char **ret, struct nm_error *reterr)
{
    struct template_lib lib = { funcs, NM_COUNT(funcs), (void *)(uintptr_t)host, NULL,
                                NULL };
    struct template_options options = { .name = "sockaddr.Parse",
                                        .libs = &lib,
                                        .missing = TEMPLATE_MISSING_ERROR };
    _cleanup_(nm_buf_done) struct nm_buf out = { 0 }, buffer = { 0 };
    struct nm_error error = { 0 };
    struct template_set *set;

    nm_buf_quote(&buffer, text, strlen(text), true);
    if (template_parse(text, strlen(text), &options, arena, &set, &error) < 0)
        return nm_fail(reterr, -EINVAL, "unable to parse template %s: %s",
                       nm_buf_cstr(&buffer), error.what);
    if (template_execute_within(outer, set, address_list_all(arena, host), arena, &out,
                                &error) < 0)
        return nm_fail(reterr, -EINVAL, "unable to execute sockaddr input %s: %s",
                       nm_buf_cstr(&buffer), error.what);
    *ret = nm_arena_str(arena, nm_buf_cstr(&out));
    return 0;
}

int template_sockaddr_parse(const char *text, const struct nm_ifaces *host,
                            struct nm_arena *arena, const char **ret,
                            struct nm_error *reterr)
{
    return sockaddr_render(NULL, text, host, arena, ret, reterr);
}

gtv template_call_sockaddr(struct template_call *call, const char *text,
                           const struct nm_ifaces *host)
{
    const char *found = "";

    if (strlen(text) > TEXT_MAX)
        return template_call_fail(call, "the expression is longer than %d bytes",
                                  TEXT_MAX);
    if (sockaddr_render(call->run, text, host, call->arena, &found, call->err) < 0)
        return NULL;
    return template_str(call->arena, found);
}
