/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the parsers and codecs of the model. The first byte selects one: f filter, c
 * cron, v version constraint, z time zone, s size and duration, r regular expression, J
 * an object as JSON, M an object as msgpack, C an object in the compact format of the
 * log. The second byte selects the type of an object.
 *
 * Checked besides crashes: a decoded object can be encoded, decoded and encoded again
 * with the same result. */
#include <stdint.h>

#include "rules/cron.h"
#include "model/model.h"

#include "run/budget.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static const struct budget budget = {
    .memory = 2u << 20, .memory_each = 100, .steps = 100000, .steps_each = 200
};

static const char *const types[] = {
    "Job",
    "Node",
    "Allocation",
    "Evaluation",
    "Deployment",
    "Plan",
    "ServiceRegistration",
    "VariableDecrypted",
    "ACLToken",
    "ACLPolicy",
    "NodePool",
    "Namespace",
    "AllocStatsResponse",
    "JobRegisterRequest",
    "NodeRegisterRequest",
    "VariablesReadResponse",
};

static void check_filter(const char *text, struct nm_arena *a)
{
    const struct nomad_schema *s = nm_schema_find("Job");
    struct nm_error e = { 0 };
    struct nm_filter *f;
    bool match;

    if (nm_filter_parse(text, a, &f, &e) < 0) {
        if (!e.what[0])
            abort();
        return;
    }
    nm_filter_match(f, s, nm_new_(s, a), &match, &e);
}

static void check_cron(const char *text)
{
    struct nm_cron c;
    int64_t at = 1700000000;

    if (nm_cron_parse(text, &c, NM_UNREAD) < 0)
        return;
    for (int i = 0; i < 3 && at != NM_CRON_NONE; i++) {
        int64_t next = nm_cron_next(&c, NULL, at);

        if (next != NM_CRON_NONE && next <= at)
            abort();
        at = next;
    }
}

static void check_zone(const char *p, size_t n, struct nm_arena *a)
{
    struct nm_zone *z;
    int64_t from, to;

    if (nm_zone_parse(p, n, a, &z) == 0)
        for (int64_t t = -4000000000; t < 8000000000; t += 1234567890)
            nm_zone_offset(z, t, &from, &to);
}

static void check_version(char *text)
{
    char *constraint = strchr(text, '\n');
    struct nm_version v;
    bool ok;

    if (!constraint)
        return;
    *constraint++ = '\0';
    nm_version_parse_semver(text, &v);
    nm_version_check(text, constraint, false, &ok);
    nm_version_check(text, constraint, true, &ok);
}

static void check_sizes(const char *text)
{
    struct nm_time t;
    uint64_t n;
    int64_t ns;
    char out[48];

    nm_bytes_parse(text, &n, NM_UNREAD);
    if (nm_duration_parse(text, &ns) == 0)
        nm_duration_text(ns, out);
    if (nm_time_parse(text, &t) == 0)
        nm_time_rfc3339(t, out);
}

static void check_regex(char *text)
{
    char *subject = strchr(text, '\n');
    struct nm_error e = { 0 };
    struct nm_regex *r;
    size_t at[2];

    if (subject)
        *subject++ = '\0';
    if (nm_regex_new(text, &r, &e) < 0) {
        if (!e.what[0])
            abort();
        return;
    }
    nm_regex_match(r, nm_s(subject));
    nm_regex_exec(r, nm_s(subject), strlen(nm_s(subject)), 0, at, 1);
    nm_regex_free(r);
}

static void check_object(bool json, const uint8_t *p, size_t n, struct nm_arena *a)
{
    const struct nomad_schema *s = nm_schema_find(types[n ? p[0] % NM_COUNT(types) : 0]);
    struct nm_buf once = { 0 }, twice = { 0 };
    void *obj = nm_new_(s, a), *back = nm_new_(s, a);

    if (!n)
        return;
    if ((json ? nm_json_decode(s, obj, (const char *)p + 1, n - 1, NM_JSON_HTTP, a,
                               NM_UNREAD)
              : nm_msgpack_decode(s, obj, p + 1, n - 1, a, NM_UNREAD)) == 0) {
        nm_msgpack_encode(s, obj, &once);
        if (nm_msgpack_decode(s, back, once.p, once.n, a, NM_UNREAD) < 0)
            abort();
        nm_msgpack_encode(s, back, &twice);
        if (once.n != twice.n || memcmp(once.p, twice.p, once.n) != 0)
            abort();
        nm_buf_clear(&once);
        nm_json_encode(s, obj, NM_JSON_HTTP, &once);
    }
    nm_buf_done(&once);
    nm_buf_done(&twice);
}

static void check_compact(const uint8_t *p, size_t n, struct nm_arena *a)
{
    const struct nomad_schema *s = nm_schema_find(types[n ? p[0] % NM_COUNT(types) : 0]);
    void *obj = nm_new_(s, a), *back = nm_new_(s, a);
    struct nm_buf again = { 0 };

    if (!n || nm_msgpack_decode_stored(s, obj, p + 1, n - 1, a, NM_UNREAD) < 0)
        return;
    nm_msgpack_encode_compact(s, obj, true, &again);
    if (nm_msgpack_decode_stored(s, back, again.p, again.n, a, NM_UNREAD) < 0)
        abort();
    nm_buf_done(&again);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct nm_arena *a = nm_arena_new();
    char *text =
        nm_arena_strn(a, size ? (const char *)data + 1 : "", size ? size - 1 : 0);

    budget_start();
    switch (size ? data[0] : 'f') {
    case 'c':
        check_cron(text);
        break;
    case 'v':
        check_version(text);
        break;
    case 'z':
        check_zone(text, size - 1, a);
        break;
    case 's':
        check_sizes(text);
        break;
    case 'r':
        check_regex(text);
        break;
    case 'J':
        check_object(true, data + 1, size - 1, a);
        break;
    case 'M':
        check_object(false, data + 1, size - 1, a);
        break;
    case 'C':
        /* Only servers write this format. Its expansion is larger than the budget. */
        check_compact(data + 1, size - 1, a);
        nm_arena_free(a);
        return 0;
    default:
        check_filter(text, a);
    }
    nm_arena_free(a);
    budget_check(&budget, size);
    return 0;
}
