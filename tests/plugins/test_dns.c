/* SPDX-License-Identifier: Apache-2.0 */
/* Tests of the names of services and of whole messages. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

static size_t comparison_count;
#define strcmp(left, right) (comparison_count++, strcmp(left, right))
#include "controller-dns/answer.c"
#undef strcmp
#define strcasecmp(left, right) (comparison_count++, strcasecmp(left, right))
#include "controller-dns/index.c"
#undef strcasecmp
#include "controller-dns/read.c"

#define COUNT(array) (sizeof(array) / sizeof(*(array)))

static const struct dns_zone zone = { .domain = "nomad", .ttl = 5, .serial = 7 };

/* ---- names ------------------------------------------------------------------------- */
static void names_select_services_and_addresses(void **state)
{
    static const struct {
        const char *name, *service, *namespace, *tag;
        enum dns_what what;
    } all[] = {
        { "api.service.nomad", "api", "default", "", DNS_SERVICE },
        { "v1.api.service.nomad", "api", "default", "v1", DNS_SERVICE },
        { "v1.2.api.service.nomad", "api", "default", "v1.2", DNS_SERVICE },
        { "api.service.dev.ns.nomad", "api", "dev", "", DNS_SERVICE },
        { "v1.api.service.dev.ns.nomad", "api", "dev", "v1", DNS_SERVICE },
        { "_api._tcp.service.nomad", "api", "default", "", DNS_SERVICE },
        { "_api._amqp.service.dev.ns.nomad", "api", "dev", "amqp", DNS_SERVICE },
        { "_x._api._tcp.service.nomad", "", "", "", DNS_NOWHERE },
        { "api._tcp.service.nomad", "", "", "", DNS_NOWHERE },
        { "_._tcp.service.nomad", "", "", "", DNS_NOWHERE },
        { "_tcp.service.nomad", "", "", "", DNS_BRANCH },
        { "nomad", "", "", "", DNS_BRANCH },
        { "service.nomad", "", "", "", DNS_BRANCH },
        { "dev.ns.nomad", "", "", "", DNS_BRANCH },
        { "service.dev.ns.nomad", "", "", "", DNS_BRANCH },
        { "api.dev.ns.nomad", "", "", "", DNS_NOWHERE },
        { "api.nomad", "", "", "", DNS_NOWHERE },
        { "0a000001.addr.nomad", "", "", "", DNS_ADDRESS },
        { "0a0000.addr.nomad", "", "", "", DNS_NOWHERE },
        { "x.0a000001.addr.nomad", "", "", "", DNS_NOWHERE },
        { "example.org", "", "", "", DNS_ELSEWHERE },
        { "xnomad", "", "", "", DNS_ELSEWHERE },
        { "", "", "", "", DNS_ELSEWHERE },
    };
    struct dns_place at;

    (void)state;
    for (size_t i = 0; i < COUNT(all); i++) {
        dns_name_parse(all[i].name, "nomad", &at);
        if (at.kind != all[i].what)
            fail_msg("%s: %d", all[i].name, (int)at.kind);
        if (at.kind == DNS_SERVICE) {
            assert_string_equal(at.service, all[i].service);
            assert_string_equal(at.namespace, all[i].namespace);
            assert_string_equal(at.tag, all[i].tag);
        }
    }
    dns_name_parse("api.service.a.example.org", "a.example.org", &at);
    assert_int_equal(at.kind, DNS_SERVICE);
}

/* ---- messages ---------------------------------------------------------------------- */
/* Writes a question. If udp is not 0, the question has an EDNS record with this size. */
static void question_write(struct dns_message *message, const char *name, uint16_t type,
                           unsigned udp)
{
    uint8_t head[12] = { 0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, udp ? 1 : 0 };
    uint8_t tail[] = { 0, 0, (uint8_t)type, 0, 1 };
    uint8_t opt[] = { 0, 0, 41, (uint8_t)(udp >> 8), (uint8_t)udp, 0, 0, 0, 0, 0, 0 };

    message->n = 0;
    dns_message_add(message, head, sizeof head);
    while (*name) {
        size_t n = strcspn(name, ".");

        dns_message_add_byte(message, (int)n);
        dns_message_add(message, name, n);
        name += n + (name[n] == '.');
    }
    dns_message_add(message, tail, sizeof tail);
    if (udp)
        dns_message_add(message, opt, sizeof opt);
}

static unsigned get_uint16(const struct dns_message *message, size_t at)
{
    return (unsigned)(message->p[at] << 8 | message->p[at + 1]);
}

static void query_answer(struct dns_message *message, const char *name, uint16_t type,
                         unsigned udp, bool tcp, const struct dns_instance *instance,
                         size_t n)
{
    struct dns_question question;
    struct dns_place at;

    question_write(message, name, type, udp);
    assert_int_equal(dns_question_parse(message->p, message->n, &question), 0);
    assert_int_equal(question.code, DNS_OK);
    dns_name_parse(question.name, zone.domain, &at);
    message->n = 0;
    dns_answer(&zone, &question, &at, instance, n, tcp, message);
    assert_int_equal(get_uint16(message, 0), 0x1234);
}

#define CODE(b) (get_uint16(b, 2) & 15)
#define IS_TRUNCATED(b) (get_uint16(b, 2) >> 9 & 1)
#define ANSWERS(b) get_uint16(b, 6)
#define AUTHORITY(b) get_uint16(b, 8)
#define ADDITIONAL(b) get_uint16(b, 10)

static const struct dns_instance two[] = {
    { .addr = { { 10, 0, 0, 1 }, 4, 8080 } },
    { .addr = { { 10, 0, 0, 1 }, 4, 8081 } },
};

static void addresses_are_returned(void **state)
{
    static const uint8_t whole[] = "\x12\x34\x85\x00\0\x01\0\x01\0\0\0\0"
                                   "\x03"
                                   "aPi"
                                   "\x07service\x05nomad\0\0\x01\0\x01"
                                   "\xc0\x0c\0\x01\0\x01\0\0\0\x05\0\x04\x0a\0\0\x01";
    struct dns_message message = { 0 };

    (void)state;
    query_answer(&message, "aPi.service.nomad", DNS_A, 0, false, two, 2);
    assert_int_equal(message.n, sizeof whole - 1);
    assert_memory_equal(message.p, whole, message.n);
    query_answer(&message, "api.service.nomad", DNS_AAAA, 0, false, two, 2);
    /* the name exists, but has no records of this type */
    assert_int_equal(CODE(&message), DNS_OK);
    assert_int_equal(ANSWERS(&message), 0);
    assert_int_equal(AUTHORITY(&message), 1);
    query_answer(&message, "api.service.nomad", DNS_A, 0, false, NULL, 0);
    assert_int_equal(CODE(&message), DNS_NO_NAME);
    assert_int_equal(AUTHORITY(&message), 1);
    query_answer(&message, "0a000001.addr.nomad", DNS_A, 4096, false, NULL, 0);
    assert_int_equal(ANSWERS(&message), 1);
    assert_int_equal(ADDITIONAL(&message), 1);
}

static void srv_records_include_addresses(void **state)
{
    static const uint8_t target[] = "\0\x01\0\x01\x1f\x90\x08"
                                    "0a000001\x04"
                                    "addr\x05nomad\0";
    struct dns_message message = { 0 };

    (void)state;
    query_answer(&message, "_api._tcp.service.nomad", DNS_SRV, 0, false, two, 2);
    assert_int_equal(ANSWERS(&message), 2);
    assert_int_equal(ADDITIONAL(&message), 1); /* two ports of the same address */
    assert_non_null(memmem(message.p, message.n, target, sizeof target - 1));
}

static void host_names_become_cname_records(void **state)
{
    const struct dns_instance v[] = { { .host = "db.example.org" }, { .host = "..bad" } };
    struct dns_message message = { 0 };

    (void)state;
    query_answer(&message, "db.service.nomad", DNS_A, 0, false, v, 1);
    assert_int_equal(ANSWERS(&message), 1);
    assert_int_equal(get_uint16(&message, 12 + 22 + 2), DNS_CNAME);
    query_answer(&message, "db.service.nomad", DNS_SRV, 0, false, v, 2);
    assert_int_equal(ANSWERS(&message), 1);
    assert_int_equal(ADDITIONAL(&message), 0);
    query_answer(&message, "db.service.nomad", DNS_A, 0, false, v + 1, 1);
    assert_int_equal(ANSWERS(&message), 0);
}

static void invalid_hosts_take_linear_time(void **state)
{
    static struct dns_instance instances[1000];
    static char hosts[COUNT(instances)][8];
    struct dns_message message = { 0 };

    (void)state;
    for (size_t i = 0; i < COUNT(instances); i++) {
        snprintf(hosts[i], sizeof hosts[i], "..%zu", i);
        instances[i].host = hosts[i];
    }
    instances[1].host = instances[COUNT(instances) - 2].host = "db.example.org";
    instances[COUNT(instances) - 1] = two[0];
    comparison_count = 0;
    query_answer(&message, "db.service.nomad", DNS_SRV, 0, false, instances,
                 COUNT(instances));
    assert_int_equal(ANSWERS(&message), 2);
    assert_int_equal(ADDITIONAL(&message), 1);
    assert_in_range(comparison_count, 1, COUNT(instances));
}

static void responses_keep_to_the_maximum_size(void **state)
{
    static const unsigned sizes[] = { 0, 100, 600, 1232, 4096 };
    struct dns_instance v[300] = { 0 };
    struct dns_message message = { 0 };

    (void)state;
    for (size_t i = 0; i < COUNT(v); i++)
        v[i].addr = (struct dns_address){ { 0xfd, [14] = (uint8_t)(i >> 8), (uint8_t)i },
                                          16,
                                          80 };
    for (size_t i = 0; i < COUNT(sizes); i++) {
        query_answer(&message, "api.service.nomad", DNS_SRV, sizes[i], false, v,
                     COUNT(v));
        assert_true(message.n <= MAX(MIN(sizes[i], DNS_UDP_MAX), DNS_UDP_MIN));
        assert_true(ANSWERS(&message) <= DNS_UDP_RECORDS);
        assert_int_equal(IS_TRUNCATED(&message), ANSWERS(&message) < DNS_UDP_RECORDS);
        assert_int_equal(IS_TRUNCATED(&message), sizes[i] < 600);
    }
    query_answer(&message, "api.service.nomad", DNS_SRV, 0, true, v, COUNT(v));
    assert_int_equal(ANSWERS(&message), DNS_TCP_RECORDS);
    assert_int_equal(ADDITIONAL(&message), DNS_TCP_RECORDS);
    assert_int_equal(IS_TRUNCATED(&message), 0);
}

static void invalid_messages_are_rejected(void **state)
{
    struct dns_message message = { 0 };
    struct dns_question question;

    (void)state;
    question_write(&message, "api.service.nomad", DNS_A, 1232);
    for (size_t n = 0; n < message.n; n++) /* no incomplete message is a valid question */
        assert_true(dns_question_parse(message.p, n, &question) < 0 ||
                    question.code == DNS_MALFORMED);
    message.p[2] |= 0x80;
    assert_true(dns_question_parse(message.p, message.n, &question) < 0); /* an answer */
    message.p[2] = 0x28;
    assert_int_equal(dns_question_parse(message.p, message.n, &question),
                     0); /* an update */
    assert_int_equal(question.code, DNS_UNSUPPORTED);
    message.p[2] = 1;
    message.p[message.n - 5] = 1;
    assert_int_equal(dns_question_parse(message.p, message.n, &question),
                     0); /* EDNS, version 1 */
    assert_int_equal(question.code, DNS_BAD_VERSION);
    message.n = 0;
    dns_answer_error(&question, question.code, &message);
    assert_int_equal(CODE(&message), 0);
    assert_int_equal(message.p[message.n - 6], 1); /* 16 is 1 here and 0 above */
    question_write(&message, "api.service.nomad", DNS_A, 0);
    message.p[12] = 0xc0; /* a name that points to itself */
    assert_int_equal(dns_question_parse(message.p, message.n, &question), 0);
    assert_int_equal(question.code, DNS_MALFORMED);
}

static void instances_are_selected_by_tag(void **state)
{
    const char *words[] = { "Blue" };
    const nomad_strings blue = { 1, words };
    struct dns_instance v[6] = { 0 }, out[DNS_SELECTED_MAX];
    unsigned first[6] = { 0 };
    struct dns_index index;
    unsigned seed = 1;

    (void)state;
    for (uint16_t i = 0; i < 6; i++)
        v[i] = (struct dns_instance){ .addr = { { 10 }, 4, i },
                                      .tags = i % 2 ? &blue : NULL };
    assert_true(dns_index_init(&index, v, 6));
    for (int i = 0; i < 600; i++) {
        assert_int_equal(dns_index_select(&index, "blue", DNS_SRV, false, &seed, out), 3);
        assert_true(out[0].tags && out[1].tags && out[2].tags);
        assert_int_equal(dns_index_select(&index, "", DNS_SRV, false, &seed, out), 6);
        first[out[0].addr.port]++;
    }
    for (int i = 0; i < 6; i++)
        assert_in_range(first[i], 50, 150);
    assert_int_equal(dns_index_select(&index, "red", DNS_SRV, false, &seed, out), 0);
    free(index.rows);
}

/* Rare instances must not get lost among duplicates and invalid hosts. */
static void selection_reads_few_instances(void **state)
{
    static const struct {
        const char *tag;
        uint16_t type;
        size_t count, address_size;
    } cases[] = {
        { "", DNS_A, 2, 4 },       { "", DNS_AAAA, 1, 16 },  { "all", DNS_SRV, 8, 4 },
        { "all", DNS_AAAA, 1, 4 }, { "all", DNS_SOA, 1, 4 }, { "host", DNS_A, 1, 0 },
        { "host", DNS_SRV, 1, 0 }, { "none", DNS_A, 0, 0 },
    };
    static const char *words[] = { "all", "host" };
    const nomad_strings all = { 1, words }, both = { 2, words };
    static struct dns_instance v[20000], out[DNS_SELECTED_MAX];
    struct dns_index index;
    unsigned seed = 1;

    (void)state;
    for (uint16_t i = 0; i < COUNT(v); i += 2) {
        v[i] = (struct dns_instance){ .addr = { { 10 }, 4, i }, .tags = &all };
        v[i + 1] = (struct dns_instance){ .addr.port = i, .host = "..", .tags = &both };
    }
    v[500] = (struct dns_instance){ .addr = { { 11 }, 4, 80 } };
    v[501] = (struct dns_instance){ .addr = { { 0xfd }, 16, 80 } };
    assert_true(dns_index_init(&index, v, COUNT(v)));
    for (size_t i = 0; i < COUNT(cases); i++) {
        comparison_count = 0;
        assert_int_equal(
            dns_index_select(&index, cases[i].tag, cases[i].type, false, &seed, out),
            cases[i].count);
        assert_in_range(comparison_count, 1, 200);
        for (size_t k = 0; k < cases[i].count; k++)
            assert_int_equal(out[k].addr.n, cases[i].address_size);
    }
    assert_int_equal(dns_index_select(&index, "", DNS_ANY, false, &seed, out), 3);
    assert_int_equal(dns_index_select(&index, "", DNS_SRV, true, &seed, out),
                     DNS_TCP_RECORDS);
    free(index.rows);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(names_select_services_and_addresses),
        cmocka_unit_test(addresses_are_returned),
        cmocka_unit_test(srv_records_include_addresses),
        cmocka_unit_test(host_names_become_cname_records),
        cmocka_unit_test(invalid_hosts_take_linear_time),
        cmocka_unit_test(responses_keep_to_the_maximum_size),
        cmocka_unit_test(invalid_messages_are_rejected),
        cmocka_unit_test(instances_are_selected_by_tag),
        cmocka_unit_test(selection_reads_few_instances),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
