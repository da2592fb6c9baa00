/* SPDX-License-Identifier: Apache-2.0 */
/* Parses DNS queries about services, and encodes their answers.
 *
 * These functions have no side effects: they convert bytes to bytes. The names have the
 * form that users of Consul know:
 *
 *   [TAG.]NAME.service[.NAMESPACE.ns].DOMAIN   instances of a service
 *   _NAME._TAG.service[.NAMESPACE.ns].DOMAIN   the same in SRV form; _tcp: any tag
 *   0a000001.addr.DOMAIN                       an address, as SRV records name it
 *
 * Sources: RFC 1035 (messages, names), 2181 (record sets), 2308 (negative answers), 2782
 * (SRV), 6891 (EDNS), 8020 (no names below a name that does not exist). */
#ifndef NM_DNS_H
#define NM_DNS_H

#include <nomad/schema.h>

enum dns_code {
    DNS_OK = 0,
    DNS_MALFORMED = 1,
    DNS_FAILED = 2, /* the server cannot determine the answer */
    DNS_NO_NAME = 3,
    DNS_UNSUPPORTED = 4,
    DNS_REFUSED = 5,
    DNS_BAD_VERSION = 16
};
enum dns_type {
    DNS_A = 1,
    DNS_CNAME = 5,
    DNS_SOA = 6,
    DNS_AAAA = 28,
    DNS_SRV = 33,
    DNS_OPT = 41,
    DNS_ANY = 255
};

#define DNS_NAME_MAX 255 /* longest name in a message, in bytes (RFC 1035, 2.3.4) */
#define DNS_LABEL_MAX 63
#define DNS_UDP_MIN 512  /* bytes of a UDP answer that every client accepts */
#define DNS_UDP_MAX 1232 /* longest UDP answer: networks do not fragment it */
#define DNS_MESSAGE_MAX 65535
/* Maximum number of records in one answer. The limit for UDP is low, because the sender's
 * address can be forged and the answer used for an attack (amplification). */
#define DNS_UDP_RECORDS 8
#define DNS_TCP_RECORDS 256

struct dns_address {
    uint8_t ip[16];
    uint8_t n; /* bytes used of ip: 4, 16, or 0 for no address */
    uint16_t port;
};

struct dns_message {
    size_t n;
    /* has space for one record beyond the limit, which is then removed again */
    uint8_t p[DNS_MESSAGE_MAX + 4 * DNS_NAME_MAX];
};

struct dns_question {
    enum dns_code code; /* DNS_OK, or why the question cannot be answered */
    uint16_t id, type, flags;
    bool edns, dnssec; /* extensions that the client supports */
    size_t udp_max;    /* longest answer that the client accepts, in bytes */
    size_t wire_n;     /* length of `wire`; 0: the question could not be parsed */
    /* question as received: the answer repeats it, capitals included */
    uint8_t wire[DNS_NAME_MAX + 4];
    char name[DNS_NAME_MAX]; /* lower case, without the dot at the end */
};
/* Parses one message. Returns -EINVAL if it is not a question and must not be answered.
 */
int dns_question_parse(const void *bytes, size_t size, struct dns_question *ret);

/* Meaning of a name below a domain. */
enum dns_what {
    DNS_ELSEWHERE, /* belongs to another domain */
    DNS_NOWHERE,   /* does not exist */
    /* has names below it, but no records unless it is the domain itself */
    DNS_BRANCH,
    DNS_ADDRESS,
    DNS_SERVICE /* exists if it has instances */
};
struct dns_place {
    enum dns_what kind;
    bool top; /* the name is the domain itself */
    struct dns_address addr;
    char service[DNS_LABEL_MAX + 1], namespace[DNS_LABEL_MAX + 1];
    char tag[DNS_NAME_MAX]; /* "": any tag */
};
void dns_name_parse(const char *name, const char *domain, struct dns_place *ret);

struct dns_instance {
    /* if addr.n is 0, `host` is the address; the port is always valid */
    struct dns_address addr;
    const char *host;
    const nomad_strings *tags; /* NULL: none */
};
/* Returns true if a message can contain this name. */
bool dns_name_is_valid(const char *text);

/* The instances of a service, sorted for dns_index_select(). The owner frees `rows`. */
struct dns_index {
    struct dns_index_row *rows;
    size_t count;
};
/* Builds the index, which points to the instances. Returns false without memory. */
bool dns_index_init(struct dns_index *index, const struct dns_instance *v, size_t n);
#define DNS_SELECTED_MAX (2 * DNS_TCP_RECORDS)
/* Copies enough instances with the tag for an answer to `out`, in random order. Returns
 * their number, which is 0 only if no instance has the tag. The time depends on the size
 * of the answer, and on the logarithm of the size of the index. */
size_t dns_index_select(struct dns_index *index, const char *tag, uint16_t type, bool tcp,
                        unsigned *seed, struct dns_instance out[DNS_SELECTED_MAX]);

struct dns_zone {
    const char *domain; /* lower case, without the dot at the end */
    uint32_t ttl;       /* lifetime of positive and negative answers, in seconds */
    uint32_t serial;
};
/* Writes the answer. For a service, `instance` contains the selected instances. Records
 * that do not fit into a UDP answer are omitted, and the answer is marked as truncated,
 * so that the client repeats the question over TCP. */
void dns_answer(const struct dns_zone *zone, const struct dns_question *question,
                const struct dns_place *at, const struct dns_instance *instance, size_t n,
                bool tcp, struct dns_message *out);
void dns_answer_error(const struct dns_question *question, enum dns_code code,
                      struct dns_message *out);

#endif
