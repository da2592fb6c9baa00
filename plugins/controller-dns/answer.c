/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes DNS answers about services. The names of records are compressed: they point to
 * the name in the question, which the answer repeats. The name in the question starts at
 * byte 12 and ends with the domain. */
#include <assert.h>
#include <stdio.h>
#include <string.h>

#include "dns.h"

#define HEADER 12
#define OPT_SIZE 11

struct dns_answer_builder {
    const struct dns_zone *zone;
    const struct dns_question *question;
    struct dns_message *out;
    size_t max; /* longest length of the message in bytes */
    uint16_t answers, authority, more;
    bool cut;
};

static void dns_message_add(struct dns_message *message, const void *bytes, size_t size)
{
    assert(size <= sizeof message->p - message->n);
    memcpy(message->p + message->n, bytes, size);
    message->n += size;
}

static void dns_message_add_byte(struct dns_message *message, int byte)
{
    dns_message_add(message, &(uint8_t){ (uint8_t)byte }, 1);
}

static void write_u16(struct dns_message *message, unsigned v)
{
    dns_message_add_byte(message, (int)(v >> 8 & 255));
    dns_message_add_byte(message, (int)(v & 255));
}

static void write_u32(struct dns_message *message, uint32_t value)
{
    write_u16(message, value >> 16);
    write_u16(message, value & 0xffff);
}

static void answer_set_u16(const struct dns_answer_builder *builder, size_t at,
                           size_t value)
{
    builder->out->p[at] = (uint8_t)(value >> 8);
    builder->out->p[at + 1] = (uint8_t)value;
}

bool dns_name_is_valid(const char *text)
{
    size_t length = 0;

    while (*text) {
        size_t n = strcspn(text, ".");

        if (!n || n > DNS_LABEL_MAX || length + n + 2 > DNS_NAME_MAX)
            return false;
        length += n + 1;
        text += n + (text[n] == '.');
    }
    return length > 0;
}

/* Writes the labels of a name without the end marker. Returns false, and writes nothing,
 * if the name is invalid. */
static bool name_write_labels(struct dns_message *message, const char *text)
{
    if (!dns_name_is_valid(text))
        return false;
    while (*text) {
        size_t n = strcspn(text, ".");

        dns_message_add_byte(message, (int)n);
        dns_message_add(message, text, n);
        text += n + (text[n] == '.');
    }
    return true;
}

/* ---- records ----------------------------------------------------------------------- */
static size_t answer_length(const struct dns_answer_builder *builder)
{
    return builder->out->n;
}

/* Writes type, class, TTL and an empty length of a record, whose name was already
 * written. Returns the position of its data. */
static size_t record_begin(struct dns_answer_builder *builder, uint16_t type)
{
    write_u16(builder->out, type);
    write_u16(builder->out, 1);
    write_u32(builder->out, builder->zone->ttl);
    write_u16(builder->out, 0);
    return answer_length(builder);
}

/* Completes a record. If the message becomes too long, removes the record, which starts
 * at `start`, and returns false. */
static bool record_end(struct dns_answer_builder *builder, size_t start, size_t data,
                       uint16_t *count)
{
    if (answer_length(builder) > builder->max) {
        builder->out->n = start;
        return false;
    }
    answer_set_u16(builder, data - 2, answer_length(builder) - data);
    ++*count;
    return true;
}

static bool record_write_address(struct dns_answer_builder *builder, size_t start,
                                 const struct dns_address *address, uint16_t *count)
{
    size_t data = record_begin(builder, address->n == 4 ? DNS_A : DNS_AAAA);

    dns_message_add(builder->out, address->ip, address->n);
    return record_end(builder, start, data, count);
}

static void address_to_label(const struct dns_address *address, char out[2 * 16 + 6])
{
    for (size_t i = 0; i < address->n; i++)
        snprintf(out + 2 * i, 3, "%02x", address->ip[i]);
    strcpy(out + 2 * (size_t)address->n, ".addr");
}

/* Writes the name that resolves to the instance's address: a name below our domain, or
 * the instance's own host name. */
static bool record_write_target(struct dns_answer_builder *builder,
                                const struct dns_instance *instance)
{
    char label[2 * 16 + 6];

    if (!instance->addr.n)
        return name_write_labels(builder->out, instance->host);
    address_to_label(&instance->addr, label);
    return name_write_labels(builder->out, label) &&
           name_write_labels(builder->out, builder->zone->domain);
}

/* Writes an SRV record. Its target is not compressed (RFC 2782). */
static bool record_write_srv(struct dns_answer_builder *builder,
                             const struct dns_instance *instance)
{
    size_t start = answer_length(builder), data;

    write_u16(builder->out, 0xc000 | HEADER);
    data = record_begin(builder, DNS_SRV);
    write_u16(builder->out, 1); /* priority and weight: all instances are equal */
    write_u16(builder->out, 1);
    write_u16(builder->out, instance->addr.port);
    if (!record_write_target(
            builder,
            instance)) { /* neither an address nor a valid name: omit the instance */
        builder->out->n = start;
        return true;
    }
    dns_message_add_byte(builder->out, 0);
    return record_end(builder, start, data, &builder->answers);
}

static void record_write_soa(struct dns_answer_builder *builder, uint16_t *count)
{
    unsigned domain = 0xc000 | (unsigned)(HEADER + strlen(builder->question->name) -
                                          strlen(builder->zone->domain));
    size_t start = answer_length(builder), data;

    write_u16(builder->out, domain);
    data = record_begin(builder, DNS_SOA);
    write_u16(builder->out, domain);
    name_write_labels(builder->out, "hostmaster");
    write_u16(builder->out, domain);
    write_u32(builder->out, builder->zone->serial);
    /* refresh, retry, expire: unused, because no server copies this zone */
    write_u32(builder->out, 3600);
    write_u32(builder->out, 600);
    write_u32(builder->out, 86400);
    write_u32(builder->out,
              builder->zone->ttl); /* lifetime of negative answers (RFC 2308, 4) */
    record_end(builder, start, data, count);
}

/* ---- record sets ------------------------------------------------------------------- */
/* The instances that have a record in the answer. Only these are searched for duplicates,
 * because a job can register any number of instances that get no record. */
struct record_set {
    const struct dns_instance *instances[DNS_TCP_RECORDS];
    size_t count;
};

/* Returns true if the set has the same address (and port). A record set has no duplicates
 * (RFC 2181, 5). */
static bool record_set_has(const struct record_set *set,
                           const struct dns_instance *instance, bool compares_port)
{
    for (size_t i = 0; i < set->count; i++) {
        const struct dns_instance *other = set->instances[i];

        if ((!compares_port || other->addr.port == instance->addr.port) &&
            other->addr.n == instance->addr.n &&
            !memcmp(other->addr.ip, instance->addr.ip, instance->addr.n) &&
            (instance->addr.n || !strcmp(other->host, instance->host)))
            return true;
    }
    return false;
}

static void answer_add_addresses(struct dns_answer_builder *builder,
                                 const struct dns_instance *v, size_t n, size_t records)
{
    uint16_t type = builder->question->type;
    struct record_set written = { 0 };
    size_t known = 0, data;

    for (size_t i = 0; i < n && builder->answers < records && !builder->cut; i++) {
        known += v[i].addr.n > 0;
        if (v[i].addr.n &&
            (type == DNS_ANY || type == (v[i].addr.n == 4 ? DNS_A : DNS_AAAA)) &&
            !record_set_has(&written, &v[i], false)) {
            size_t start = answer_length(builder);

            written.instances[written.count++] = &v[i];
            write_u16(builder->out, 0xc000 | HEADER);
            builder->cut =
                !record_write_address(builder, start, &v[i].addr, &builder->answers);
        }
    }
    if (known || !n)
        return;
    /* All instances have host names instead of addresses. Return only one, because a name
     * can have only one CNAME. */
    write_u16(builder->out, 0xc000 | HEADER);
    data = record_begin(builder, DNS_CNAME);
    if (name_write_labels(builder->out, v[0].host)) {
        dns_message_add_byte(builder->out, 0);
        builder->cut = !record_end(builder, data - 12, data, &builder->answers);
    } else {
        builder->out->n = data - 12;
    }
}

static void answer_add_services(struct dns_answer_builder *builder,
                                const struct dns_instance *v, size_t n, size_t records)
{
    struct record_set written = { 0 }, targets = { 0 };

    for (size_t i = 0; i < n && builder->answers < records && !builder->cut; i++) {
        if (!record_set_has(&written, &v[i], true))
            builder->cut = !record_write_srv(builder, &v[i]);
        if (builder->answers > written.count)
            written.instances[written.count++] = &v[i];
    }
    /* Add the addresses of the targets while there is space. Clients query missing
     * addresses separately. */
    for (size_t i = 0; i < written.count && !builder->cut; i++) {
        const struct dns_instance *instance = written.instances[i];
        char label[2 * 16 + 6];
        size_t start = answer_length(builder);

        if (!instance->addr.n || record_set_has(&targets, instance, false))
            continue;
        targets.instances[targets.count++] = instance;
        address_to_label(&instance->addr, label);
        name_write_labels(builder->out, label);
        write_u16(builder->out,
                  0xc000 | (unsigned)(HEADER + strlen(builder->question->name) -
                                      strlen(builder->zone->domain)));
        if (!record_write_address(builder, start, &instance->addr, &builder->more))
            break;
    }
}

/* ---- whole messages ---------------------------------------------------------------- */
static struct dns_answer_builder answer_begin(const struct dns_question *question,
                                              struct dns_message *out)
{
    struct dns_answer_builder builder = { .question = question,
                                          .out = out,
                                          .max = DNS_MESSAGE_MAX };

    out->n = 0;
    write_u16(out, question->id);
    write_u32(out, 0);
    write_u32(out, 0);
    write_u16(out, 0);
    dns_message_add(out, question->wire, question->wire_n);
    return builder;
}

static void answer_finish(struct dns_answer_builder *builder, enum dns_code code,
                          bool ours)
{
    if (builder->question->edns) { /* higher bits of the code, version 0 */
        dns_message_add_byte(builder->out, 0);
        write_u16(builder->out, DNS_OPT);
        write_u16(builder->out, DNS_UDP_MAX);
        dns_message_add_byte(builder->out, (int)code >> 4);
        dns_message_add_byte(builder->out, 0);
        write_u16(builder->out, builder->question->dnssec ? 0x8000 : 0);
        write_u16(builder->out, 0);
        builder->more++;
    }
    answer_set_u16(builder, 2,
                   0x8000u | builder->question->flags | (ours ? 0x0400u : 0) |
                       (builder->cut ? 0x0200u : 0) | (code & 15));
    answer_set_u16(builder, 4, builder->question->wire_n ? 1 : 0);
    answer_set_u16(builder, 6, builder->answers);
    answer_set_u16(builder, 8, builder->authority);
    answer_set_u16(builder, 10, builder->more);
}

void dns_answer(const struct dns_zone *zone, const struct dns_question *question,
                const struct dns_place *at, const struct dns_instance *instance, size_t n,
                bool tcp, struct dns_message *out)
{
    const struct dns_instance own = { .addr = at->addr };
    size_t records = tcp ? DNS_TCP_RECORDS : DNS_UDP_RECORDS;
    bool exists = at->kind != DNS_NOWHERE && (at->kind != DNS_SERVICE || n);
    struct dns_answer_builder builder = answer_begin(question, out);

    builder.zone = zone;
    builder.max =
        (tcp ? DNS_MESSAGE_MAX : question->udp_max) - (question->edns ? OPT_SIZE : 0);
    if (at->kind == DNS_ADDRESS)
        answer_add_addresses(&builder, &own, 1, records);
    else if (at->kind == DNS_SERVICE && question->type == DNS_SRV)
        answer_add_services(&builder, instance, n, records);
    else if (at->kind == DNS_SERVICE)
        answer_add_addresses(&builder, instance, n, records);
    else if (at->top && (question->type == DNS_SOA || question->type == DNS_ANY))
        record_write_soa(&builder, &builder.answers);
    if (!builder.answers && !builder.cut)
        record_write_soa(&builder, &builder.authority);
    answer_finish(&builder, exists ? DNS_OK : DNS_NO_NAME, true);
}

void dns_answer_error(const struct dns_question *question, enum dns_code code,
                      struct dns_message *out)
{
    struct dns_answer_builder builder = answer_begin(question, out);

    answer_finish(&builder, code, false);
}
