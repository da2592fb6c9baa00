/* SPDX-License-Identifier: Apache-2.0 */
/* Compares rendered task templates with recorded ones (template.json). */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>

#include "client/template/template.h"
#include "template/template.h"

struct fixture {
    struct nm_arena *arena;
    struct nm_value *doc;
};

static const char *get_env(void *arg, const char *name)
{
    struct fixture *fixture = arg;

    return nm_value_get_str(nm_value_get(fixture->doc, "env"), name, NULL);
}

static const struct nm_value *get_data(void *arg, enum renderer_source kind,
                                       const char *key)
{
    static const char *const tables[] = { "vars", "lists", "services", "all", "vars" };
    struct fixture *fixture = arg;
    const struct nm_value *t = kind == RENDERER_CATALOG
                                   ? nm_value_get(fixture->doc, "consul")
                                   : nm_value_get(fixture->doc, tables[kind]),
                          *value;

    if (kind == RENDERER_CATALOG) {
        value = nm_value_get(t, key);
        return value ? value : nm_value_null(fixture->arena);
    }
    if (kind == RENDERER_VAR_EXISTS) {
        t = nm_value_get(fixture->doc, "vars");
        return nm_value_bool(fixture->arena, nm_value_get(t, key) != NULL);
    }
    value = nm_value_get(t, key);
    if (!value &&
        kind == RENDERER_VAR_LIST) { /* the servers filter the list by the prefix */
        const struct nm_value *all = nm_value_get(t, "");
        struct nm_value *l = nm_value_list(fixture->arena);

        for (size_t i = 0; all && i < all->n; i++)
            if (nm_has_prefix(nm_value_get_str(all->v[i], "Path", ""), key))
                nm_value_add(fixture->arena, l, all->v[i]);
        return l;
    }
    return value || kind == RENDERER_VAR ? value : nm_value_list(fixture->arena);
}

static int fixture_read(struct fixture *fixture)
{
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };
    struct nm_error error = { 0 };
    char buf[4096];
    size_t n;
    FILE *in = fopen(NM_TEST_DIR "/template/template.json", "r");

    assert_non_null(in);
    while ((n = fread(buf, 1, sizeof buf, in)) > 0)
        nm_buf_put(&buffer, buf, n);
    fclose(in);
    return nm_value_from_json(fixture->arena, (char *)buffer.p, buffer.n, &fixture->doc,
                              &error);
}

static int check_case(struct fixture *fixture, const struct nm_value *value)
{
    const char *t = nm_value_get_str(value, "t", ""),
               *want = nm_value_get_str(value, "text", NULL);
    const struct nm_value *strict = nm_value_get(value, "strict");
    struct renderer_options options = { .left = nm_value_get_str(value, "left", ""),
                                        .right = nm_value_get_str(value, "right", ""),
                                        .error_on_missing_key = strict != NULL };
    struct renderer_io io = {
        .env = get_env, .data = get_data, .arg = fixture, .now_ns = 1762934400 * NM_SECOND
    };
    _cleanup_(nm_buf_done) struct nm_buf out = { 0 };
    struct nm_error error = { 0 };
    bool missing;
    int r = renderer_run(t, &options, &io, fixture->arena, &out, &missing, &error);

    if (!want && r < 0)
        return 0;
    if (want && r == 0 && strcmp(want, nm_buf_cstr(&out)) == 0 &&
        (nm_value_get(value, "missing") == NULL || missing))
        return 0;
    print_message("%s\n  got %s, expected %s\n", t,
                  r < 0 ? error.what : nm_buf_cstr(&out),
                  want ? want : nm_value_get_str(value, "err", ""));
    return 1;
}

static void templates_match_recorded_ones(void **state)
{
    struct fixture fixture = { nm_arena_new(), NULL };
    const struct nm_value *cases;
    int bad = 0;

    (void)state;
    assert_int_equal(fixture_read(&fixture), 0);
    cases = nm_value_get(fixture.doc, "cases");
    for (size_t i = 0; i < cases->n; i++)
        bad += check_case(&fixture, cases->v[i]);
    nm_arena_free(fixture.arena);
    assert_int_equal(bad, 0);
}

/* Returns the data of a secret store. The keys have the format of
 * client/secrets/secret_store.h. */
static const struct nm_value *get_secret(void *arg, enum renderer_source kind,
                                         const char *key)
{
    static const char *const answers[][2] = {
        { "r\nsecret/db",
          "{\"Data\": {\"data\": {\"password\": \"s3cret\", \"port\": 5432}, "
          "\"metadata\": {\"version\": 1}},"
          " \"LeaseID\": \"\", \"LeaseDuration\": 0, \"Renewable\": false}" },
        { "w\npki/issue/web\ncommon_name=a.b\nttl=2m",
          "{\"Data\": {\"certificate\": \"C\", \"private_key\": \"K\", \"issuing_ca\": "
          "\"A\","
          " \"ca_chain\": [\"A\"]}, \"LeaseID\": \"x/1\", \"LeaseDuration\": 120, "
          "\"Renewable\": true}" },
        { "r\nkv/db", "{\"Data\": {\"user\": \"app\"}, \"Plain\": true, "
                      "\"LeaseID\": \"\", \"LeaseDuration\": 0, \"Renewable\": false}" },
        { "l\nsecret/", "[\"db\", \"more/\"]" },
    };
    struct nm_value *value = NULL;

    assert_int_equal(kind, RENDERER_SECRET);
    for (size_t i = 0; i < NM_COUNT(answers); i++)
        if (!strcmp(answers[i][0], key))
            assert_int_equal(nm_value_from_json(arg, answers[i][1], strlen(answers[i][1]),
                                                &value, NM_UNREAD),
                             0);
    return value;
}

/* Templates render the answers of a secret store as Nomad 2.0.5 does those of Vault. */
static void secrets_are_rendered_as_in_nomad(void **state)
{
    static const struct {
        const char *text, *want;
        bool missing;
    } cases[] = {
        { "{{ with secret \"/secret/db\" }}{{ .Data.data.password }}:{{ .Data.data.port "
          "}}{{ end }}",
          "s3cret:5432", false },
        { "{{ secret \"secret/db\" }}",
          "{  0 false map[data:map[password:s3cret port:5432] metadata:map[version:1]] "
          "[] <nil> <nil>}",
          false },
        { "{{ (secret \"secret/db\").Data | toJSON }}",
          "{\"data\":{\"password\":\"s3cret\",\"port\":5432},\"metadata\":{\"version\":1}"
          "}",
          false },
        { "{{ with secret \"pki/issue/web\" \"common_name=a.b\" \"ttl=2m\" }}{{ .LeaseID "
          "}} {{ .LeaseDuration }}"
          "{{ end }}",
          "x/1 120", false },
        { "{{ with pkiCert \"pki/issue/web\" \"common_name=a.b\" \"ttl=2m\" }}{{ .Cert "
          "}}{{ .Key }}{{ .CA }}"
          "{{ len .CAChain }}{{ end }}",
          "C\nK\nA\n1", false },
        { "{{ with pkiCert \"pki/issue/web\" \"common_name=a.b\" \"ttl=2m\" }}"
          "{{ .Data.Cert }}{{ .Data.Key }}{{ .Data.CA }}{{ end }}",
          "C\nK\nA\n", false },
        { "{{ with secret \"kv/db\" }}{{ .Data.data.user }} {{ .Data.user }}{{ end }}",
          "app app", false },
        { "{{ (secret \"kv/db\").Data | toJSON }}", "{\"user\":\"app\"}", false },
        { "{{ range secrets \"secret/\" }}[{{ . }}]{{ end }}", "[db][more/]", false },
        { "{{ with secret \"none\" }}x{{ end }}", "", true },
        { "{{ with secret \"secret/db\" \"nonsense\" }}x{{ end }}", NULL, false },
    };
    struct renderer_options options = { .left = "", .right = "" };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(cases); i++) {
        struct nm_arena *arena = nm_arena_new();
        struct renderer_io io = { .data = get_secret, .arg = arena };
        _cleanup_(nm_buf_done) struct nm_buf out = { 0 };
        struct nm_error error = { 0 };
        bool missing;
        int r = renderer_run(cases[i].text, &options, &io, arena, &out, &missing, &error);

        if (!cases[i].want) {
            assert_true(r < 0);
        } else {
            if (r < 0)
                fail_msg("%s: %s", cases[i].text, error.what);
            assert_string_equal(nm_buf_cstr(&out), cases[i].want);
            assert_int_equal(missing, cases[i].missing);
        }
        nm_arena_free(arena);
    }
}

/* Returns the variable {k: v} for each path, and 5,000 instances for each service. */
static const struct nm_value *get_large_data(void *arg, enum renderer_source kind,
                                             const char *key)
{
    _cleanup_(nm_buf_done) struct nm_buf json = { 0 };
    struct nm_value *value = NULL;

    (void)key;
    nm_buf_puts(&json, kind == RENDERER_VAR ? "{\"Items\": {\"k\": \"v\"}}" : "[");
    for (int i = 5000; kind != RENDERER_VAR && i > 0; i--)
        nm_buf_printf(&json, "{\"ID\": \"%04d\", \"Node\": \"%04d\", \"Port\": %d}%s", i,
                      i, i, i > 1 ? "," : "]");
    assert_int_equal(nm_value_from_json(arg, (char *)json.p, json.n, &value, NM_UNREAD),
                     0);
    return value;
}

/* Asserts that the output or the error of a template contains `expected`. */
static void template_check_within(struct template_usage usage, const char *text,
                                  const char *expected)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_buf_done) struct nm_buf out = { 0 };
    struct renderer_options options = { .left = "", .right = "", .usage = &usage };
    struct renderer_io io = { .data = get_large_data, .arg = arena };
    struct nm_error error = { 0 };
    bool missing;
    int code = renderer_run(text, &options, &io, arena, &out, &missing, &error);
    const char *result = code < 0 ? error.what : nm_buf_cstr(&out);

    if (!strstr(result, expected))
        fail_msg("%s: %s", text, result);
}

/* Does the same with the limits of an allocation. */
static void template_check(const char *text, const char *expected)
{
    struct template_usage usage = { .cpu_ns = template_read_thread_cpu_ns };

    usage.cpu_deadline_ns = usage.cpu_ns() + TEMPLATE_CPU_SECONDS_MAX * NM_SECOND;
    template_check_within(usage, text, expected);
}

static void typed_maps_keep_their_types(void **state)
{
    static const char *const merges[] = { "sprig_merge", "sprig_mergeOverwrite",
                                          "mergeMap", "mergeMapWithOverride" };
    static const char *const cases[][3] = {
        { "nomadVar `x`", "sprig_dict `n` 1", "cannot use int as a value" },
        { "nomadVar `x`", "sprig_dict `n` (sprig_dict `Value` 1i)", "as a value" },
        { "nomadVar `x`", "sprig_dict `n` (nomadVar `x`).absent", "map[a:map[k:v n:]]" },
        { "splitToMap `,` `=` `a=b`", "sprig_dict `n` 1i", "as a value" },
        { "sprig_dict", "parseYAML `1: x`", "cannot use int as a key" },
        { "nomadVar `x`", "sprig_dict `n` (nomadVar `x`).k", "map[a:map[k:v n:v]]" },
        { "splitToMap `,` `=` `a=b`", "sprig_dict `n` `m`", "map[a:map[a:b n:m]]" },
    };
    char text[300];

    (void)state;
    for (size_t m = 0; m < NM_COUNT(merges); m++)
        for (size_t i = 0; i < NM_COUNT(cases); i++) {
            assert_true(snprintf(text, sizeof text,
                                 "{{ %s (sprig_dict `a` (%s)) (sprig_dict `a` (%s)) }}",
                                 merges[m], cases[i][0], cases[i][1]) < (int)sizeof text);
            template_check(text, cases[i][2]);
        }
    template_check("{{ byTag (sprig_list (sprig_dict `Tags` 1i)) }}", "as a key");
    template_check("{{ $m := (explodeMap (sprig_dict `x/y` 1)).x }}"
                   "{{ explodeMap (sprig_dict `a` $m `a/b` $m) | len }}",
                   "not a map");
}

static void long_lists_of_services_are_rendered(void **state)
{
    (void)state;
    template_check("{{ $ports := sprig_dict }}{{ range nomadService `web` }}"
                   "{{ if regexMatch `^[0-9]+$` .ID }}"
                   "{{ $_ := sprig_set $ports (print .Port) .ID }}{{ end }}{{ end }}"
                   "{{ len $ports }} ports",
                   "5000 ports");
}

/* A clock that advances by one with each reading. */
static int64_t count_readings(void)
{
    static int64_t readings;

    return ++readings;
}

static void sockaddr_shares_the_limits_of_its_caller(void **state)
{
    struct template_usage few_steps = { .steps = TEMPLATE_STEPS_MAX - 10000 };
    struct template_usage little_time = { .cpu_ns = count_readings,
                                          .cpu_deadline_ns = count_readings() + 100 };

    (void)state;
    template_check_within(few_steps,
                          "{{ range 20 }}{{ sockaddr `range 1000}}{{end` }}{{ end }}",
                          "more than 4194304 steps");
    template_check_within(little_time, "{{ sockaddr `range 100000}}{{end` }}",
                          "too much CPU time");
}

/* Returns one key of Consul with 100,000 folders. */
static const struct nm_value *get_deep_key(void *arena, enum renderer_source kind,
                                           const char *path)
{
    _cleanup_(nm_buf_done) struct nm_buf json = { 0 };
    struct nm_value *value = NULL;

    (void)kind;
    (void)path;
    nm_buf_puts(&json, "[{\"Key\": \"");
    for (int i = 0; i < 100000; i++)
        nm_buf_puts(&json, "a/");
    nm_buf_puts(&json, "a\"}]");
    assert_int_equal(nm_value_from_json(arena, (char *)json.p, json.n, &value, NM_UNREAD),
                     0);
    return value;
}

static void explode_stops_at_the_memory_limit(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_buf_done) struct nm_buf out = { 0 };
    struct template_usage usage = { .bytes = TEMPLATE_VALUE_MAX - (4 << 20) };
    struct renderer_options options = { .left = "", .right = "", .usage = &usage };
    struct renderer_io io = { .data = get_deep_key, .arg = arena };
    struct nm_error error = { 0 };
    bool missing;

    (void)state;
    assert_true(renderer_run("{{ tree `a` | explode }}", &options, &io, arena, &out,
                             &missing, &error) < 0);
    assert_non_null(strstr(error.what, "explode: too much memory"));
    assert_in_range(nm_arena_size(arena), 0, 5 << 20);
}

/* The loop runs these checks, and searches for names take quadratic time. */
static void checks_end_after_their_comparisons(void **state)
{
    static const char *const repeated[] = { "{{ $a := $ }}", "{{ print }}",
                                            "{{ define `a` }}{{ end }}" };
    const struct renderer_io io = { 0 };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(repeated); i++) {
        _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
        size_t comparisons = 1000000;
        struct renderer_options options = { .comparisons_left = &comparisons };

        for (int k = 0; k < 200; k++)
            nm_buf_puts(&text, repeated[i]);
        nm_buf_puts(&text, "{{ end }}");
        assert_int_equal(renderer_check(nm_buf_cstr(&text), &options, &io, NM_UNREAD),
                         -EINVAL);
        comparisons = 100;
        assert_int_equal(renderer_check(nm_buf_cstr(&text), &options, &io, NM_UNREAD), 0);
        assert_int_equal(comparisons, 0);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(templates_match_recorded_ones),
        cmocka_unit_test(checks_end_after_their_comparisons),
        cmocka_unit_test(typed_maps_keep_their_types),
        cmocka_unit_test(explode_stops_at_the_memory_limit),
        cmocka_unit_test(long_lists_of_services_are_rendered),
        cmocka_unit_test(sockaddr_shares_the_limits_of_its_caller),
        cmocka_unit_test(secrets_are_rendered_as_in_nomad),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
