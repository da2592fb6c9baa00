/* SPDX-License-Identifier: Apache-2.0 */
/* Parses DNS questions, and classifies their names. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "dns.h"

#define HEADER 12

static uint16_t read_u16(const uint8_t *data)
{
    return (uint16_t)(data[0] << 8 | data[1]);
}

/* Converts a character of a label to lower case. Dots inside of a label and bytes that
 * are not printable become a byte that matches no service and no tag. */
static char char_normalize(uint8_t c)
{
    if (c >= 'A' && c <= 'Z')
        return (char)(c + 'a' - 'A');
    return c <= ' ' || c >= 127 || c == '.' ? 127 : (char)c;
}

/* Reads the name of the question. It is the first name of the message, so it cannot
 * contain a compression pointer (RFC 1035, 4.1.4). Returns its length in the message, or
 * 0 if it is invalid. */
static size_t question_read_name(const uint8_t *data, size_t size,
                                 char text[DNS_NAME_MAX])
{
    size_t at = 0, out = 0;

    while (at < size && data[at]) {
        size_t len = data[at++];

        if (len > DNS_LABEL_MAX || at + len >= size || at + len >= DNS_NAME_MAX)
            return 0;
        if (out)
            text[out++] = '.';
        for (size_t i = 0; i < len; i++)
            text[out++] = char_normalize(data[at + i]);
        at += len;
    }
    text[out] = 0;
    return at < size ? at + 1 : 0;
}

/* Returns the length of a name in the message, or 0 if it is incomplete. */
static size_t name_length(const uint8_t *data, size_t size)
{
    size_t at = 0;

    while (at < size && data[at]) {
        if (data[at] >= 0xc0)
            return at + 2 <= size ? at + 2 : 0;
        if (data[at] > DNS_LABEL_MAX)
            return 0;
        at += 1 + (size_t)data[at];
    }
    return at < size ? at + 1 : 0;
}

/* Reads the records after the question. Only EDNS is supported (RFC 6891, 6.1). */
static enum dns_code question_read_edns(const uint8_t *data, size_t size,
                                        unsigned records, struct dns_question *question)
{
    while (records--) {
        size_t name = name_length(data, size), len;

        if (!name || size - name < 10)
            return DNS_MALFORMED;
        len = name + 10 + read_u16(data + name + 8);
        if (len > size)
            return DNS_MALFORMED;
        if (read_u16(data + name) == DNS_OPT) {
            if (question->edns || name != 1)
                return DNS_MALFORMED;
            question->edns = true;
            question->dnssec = data[name + 6] & 0x80;
            question->udp_max =
                MIN(MAX(read_u16(data + name + 2), DNS_UDP_MIN), DNS_UDP_MAX);
            if (data[name + 5])
                question->code = DNS_BAD_VERSION;
        }
        data += len;
        size -= len;
    }
    return question->code;
}

int dns_question_parse(const void *bytes, size_t size, struct dns_question *ret)
{
    const uint8_t *p = bytes;
    struct dns_question *question = ret;
    size_t name;

    /* Ignore responses: answering one could start an endless exchange. */
    if (size < HEADER || p[2] & 0x80)
        return -EINVAL;
    memset(question, 0, offsetof(struct dns_question, wire));
    question->id = read_u16(p);
    question->flags =
        read_u16(p + 2) & 0x7900; /* opcode, and the flag "recursion desired" */
    question->udp_max = DNS_UDP_MIN;
    question->name[0] = 0;
    if (question->flags & 0x7800) {
        question->code = DNS_UNSUPPORTED;
        return 0;
    }
    question->code = DNS_MALFORMED;
    if (read_u16(p + 4) != 1 || read_u16(p + 6) || read_u16(p + 8))
        return 0;
    name = question_read_name(p + HEADER, size - HEADER, question->name);
    if (!name || size - HEADER - name < 4)
        return 0;
    question->wire_n = name + 4;
    memcpy(question->wire, p + HEADER, question->wire_n);
    question->type = read_u16(question->wire + name);
    question->code = DNS_OK;
    if (read_u16(question->wire + name + 2) != 1 &&
        read_u16(question->wire + name + 2) != 255)
        question->code = DNS_REFUSED; /* not of the class "Internet" */
    else if (question->type > 250 && question->type < DNS_ANY)
        question->code = DNS_UNSUPPORTED; /* a zone transfer */
    question->code =
        question_read_edns(p + HEADER + question->wire_n,
                           size - HEADER - question->wire_n, read_u16(p + 10), question);
    return 0;
}

/* ---- names ------------------------------------------------------------------------- */
/* Removes the last label of a text and stores it in out; "" if there is none. */
static const char *label_remove_last(char *text, char out[DNS_LABEL_MAX + 1])
{
    char *dot = strrchr(text, '.'), *from = dot ? dot + 1 : text;
    size_t n = MIN(strlen(from), (size_t)DNS_LABEL_MAX);

    memcpy(out, from, n);
    out[n] = 0;
    *(dot ? dot : text) = 0;
    return out;
}

static enum dns_what name_parse_address(const char *text, struct dns_address *ret)
{
    size_t digits = strspn(text, "0123456789abcdef");

    if (text[digits] || (digits != 8 && digits != 32))
        return DNS_NOWHERE;
    for (ret->n = 0; *text; text += 2)
        ret->ip[ret->n++] = (uint8_t)strtoul((char[]){ text[0], text[1], 0 }, NULL, 16);
    return DNS_ADDRESS;
}

static enum dns_what name_parse_service(char *rest, struct dns_place *at)
{
    char last[DNS_LABEL_MAX + 1];

    if (!*label_remove_last(rest, last))
        return DNS_BRANCH;
    if (*last == '_') { /* _NAME._TAG (RFC 2782) */
        if (!*rest)
            return DNS_BRANCH;
        if (*rest != '_' || !rest[1] || strchr(rest, '.'))
            return DNS_NOWHERE;
        label_remove_last(rest + 1, at->service);
        strcpy(at->tag, strcmp(last, "_tcp") ? last + 1 : "");
        return DNS_SERVICE;
    }
    strcpy(at->service, last);
    strcpy(at->tag, rest); /* a tag can contain dots, such as "v1.2" */
    return DNS_SERVICE;
}

static enum dns_what name_parse_below_domain(char *rest, struct dns_place *at)
{
    char last[DNS_LABEL_MAX + 1];

    if (!*label_remove_last(rest, last))
        return DNS_BRANCH;
    if (!strcmp(last, "addr"))
        return *rest ? name_parse_address(rest, &at->addr) : DNS_BRANCH;
    if (!strcmp(last, "ns")) {
        if (!*label_remove_last(rest, at->namespace) || !*label_remove_last(rest, last))
            return DNS_BRANCH;
    }
    return strcmp(last, "service") ? DNS_NOWHERE : name_parse_service(rest, at);
}

void dns_name_parse(const char *name, const char *domain, struct dns_place *ret)
{
    size_t n = strlen(name), tail = strlen(domain);
    char rest[DNS_NAME_MAX] = "";

    memset(ret, 0, sizeof *ret);
    strcpy(ret->namespace, "default");
    if (n >= DNS_NAME_MAX || n < tail || strcmp(name + n - tail, domain) ||
        (n > tail && name[n - tail - 1] != '.')) {
        ret->kind = DNS_ELSEWHERE;
        return;
    }
    ret->top = n == tail;
    if (!ret->top)
        memcpy(rest, name, n - tail - 1);
    ret->kind = name_parse_below_domain(rest, ret);
}
