/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes DNS questions as they arrive at the port, and checks that a UDP answer is not
 * longer than the client accepts. The first byte selects the number and the kind of the
 * instances. */
#include "controller-dns/answer.c"
#include "controller-dns/index.c"
#include "controller-dns/read.c"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const struct dns_zone zone = { .domain = "nomad", .ttl = 1 };
    struct dns_instance v[64] = { 0 };
    struct dns_message out = { 0 };
    struct dns_question question;
    struct dns_place at;
    unsigned seed = 1;
    size_t n = size ? data[0] & 63 : 0;

    if (!size || dns_question_parse(data + 1, size - 1, &question) < 0)
        return 0;
    for (size_t i = 0; i < n; i++)
        v[i] = (struct dns_instance){
            .addr = { { 10, [3] = (uint8_t)i }, data[0] & 64 ? 4 : 16, 80 }
        };
    if (data[0] & 128 && n)
        v[0] = (struct dns_instance){ .host = question.name };
    dns_name_parse(question.name, zone.domain, &at);
    if (question.code != DNS_OK || at.kind == DNS_ELSEWHERE) {
        dns_answer_error(&question, DNS_REFUSED, &out);
        assert(out.n <= DNS_UDP_MIN);
    } else {
        struct dns_instance selected[DNS_SELECTED_MAX];
        struct dns_index index;

        if (!dns_index_init(&index, v, n))
            return 0;
        n = dns_index_select(&index, at.tag, question.type, true, &seed, selected);
        dns_answer(&zone, &question, &at, selected, n, false, &out);
        assert(out.n <= question.udp_max);
        dns_answer(&zone, &question, &at, selected, n, true, &out);
        free(index.rows);
    }
    return 0;
}
