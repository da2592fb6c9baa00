/* SPDX-License-Identifier: Apache-2.0 */
/* Compares the validation of jobs with recorded results. The members of a line in
 * validate.jsonl are: name, job, errors, warnings (one text). faults.tsv contains single
 * objects and their errors. */
#include "lines.h"

#include "rules/validate/validate.h"

static bool zone_known(const char *name)
{
    return strcmp(name, "Mars/Olympus") != 0 && strcmp(name, "europe/berlin") != 0 &&
           strcmp(name, "+02:00") != 0;
}

static void admission_init(struct nm_admission *by, struct nm_arena *a)
{
    struct nm_workload_identity *w = NM_NEW(a, nm_workload_identity);

    memset(by, 0, sizeof *by);
    nm_strings_push(a, &w->audience, "vault.io");
    w->ttl.ns = NM_HOUR;
    nm_dict_put(a, &by->vault, "default", w);
    by->zone_known = zone_known;
}

static void job_errors_match_recorded_ones(void **state)
{
    struct nm_admission by;
    struct lines l;

    (void)state;
    lines_open(&l, "validate.jsonl");
    while (lines_next(&l)) {
        struct nm_job *j = line_object(&l, &nm_job_schema, "job", NM_JSON_CLIENT);
        const struct nm_value *want = nm_value_get(l.v, "errors");
        struct nm_warnings w = { 0 };
        int r;
        admission_init(&by, l.a);
        nm_job_canonicalize_client(j, l.a);
        nm_job_canonicalize(j, l.a);
        nm_job_admit_by(j, &by, l.a, NM_UNREAD);
        r = nm_job_validate_by(j, &by, l.a, &w);
        assert_int_equal(r, w.errors.n ? -EINVAL : 0);
        if (w.errors.n != want->n)
            lines_fail(&l, "%u errors instead of %zu\n", w.errors.n, want->n);
        for (uint32_t i = 0; i < NM_MIN(w.errors.n, want->n); i++)
            if (strcmp(w.errors.v[i], want->v[i]->s))
                lines_fail(&l, "got      %s\nexpected %s\n", w.errors.v[i],
                           want->v[i]->s);
        if (strcmp(nm_warnings_text(l.a, &w.warnings),
                   nm_value_get_str(l.v, "warnings", "")))
            lines_fail(&l, "got      %s\nexpected %s\n",
                       nm_warnings_text(l.a, &w.warnings),
                       nm_value_get_str(l.v, "warnings", ""));
    }
    lines_close(&l);
}

/* For a job with 20,000 mistakes, only the first errors are returned, so the size of the
 * response is limited. */
static void number_of_errors_is_limited(void **state)
{
    struct nm_arena *a = nm_arena_new(), *found = nm_arena_new();
    struct nm_job *j = NM_NEW(a, nm_job);
    struct nm_warnings w = { 0 };

    (void)state;
    for (int i = 0; i < 20000; i++) {
        struct nm_task_group *g = NM_NEW(a, nm_task_group);

        g->name = i % 2 ? "" : "g";
        nm_list_push(a, &g->tasks, NM_NEW(a, nm_task));
        nm_list_push(a, &j->task_groups, g);
    }
    assert_int_equal(nm_job_validate(j, found, &w), -EINVAL);
    assert_int_equal(w.errors.n, FAULTS_MAX + 1);
    assert_string_equal(w.errors.v[FAULTS_MAX],
                        "more errors are not shown: correct these first, then try again");
    assert_in_range(nm_arena_size(found), 0, 1u << 20);
    nm_arena_unref(a);
    nm_arena_unref(found);
}

/* Returns the errors of a job with one group. The JSON of the group consists of `head`,
 * `count` items, and `tail`. The character # in an item stands for its number. */
static const char *repeated_job_validate(struct nm_arena *arena, const char *head,
                                         const char *item, int count, const char *tail)
{
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
    struct nm_job *job = NM_NEW(arena, nm_job);
    struct nm_warnings found = { 0 };

    nm_buf_printf(&text, "{'TaskGroups':[{'Name':'g',%s", head);
    for (int i = 0; i < count; i++) {
        nm_buf_puts(&text, i ? "," : "");
        for (const char *at = item; *at; at++)
            if (*at == '#')
                nm_buf_printf(&text, "%d", i);
            else
                nm_buf_putc(&text, *at);
    }
    nm_buf_printf(&text, "%s}]}", tail);
    for (size_t i = 0; i < text.n; i++)
        if (text.p[i] == '\'')
            text.p[i] = '"';
    assert_int_equal(nm_json_decode(&nm_job_schema, job, (char *)text.p, text.n,
                                    NM_JSON_CLIENT, arena, NM_UNREAD),
                     0);
    if (nm_job_check_size(job, NM_UNREAD) == 0)
        return "";
    assert_int_equal(nm_job_validate(job, arena, &found), -EINVAL);
    return found.errors.v[0];
}

static void size_of_a_group_is_limited(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct {
        const char *head, *item;
        int max;
        const char *tail, *error;
    } cases[] = {
        { "'Tasks':[", "{}", 128, "]", "129 tasks: the limit is 128" },
        { "'Tasks':[{'Templates':[{}]},{'Templates':[", "{}", 1023, "]}]", "templates" },
        { "'Tasks':[{'Artifacts':[", "{}", 512, "]}]", "artifacts" },
        { "'Tasks':[{'Secrets':[", "{}", 256, "]}]", "secrets" },
        { "'Tasks':[{'Identities':[", "{}", 1024, "]}]", "identities" },
        { "'Tasks':[{'VolumeMounts':[", "{}", 1024, "]}]", "volume mounts" },
        { "'Services':[", "{}", 512, "]", "services" },
        { "'Services':[{'Checks':[", "{}", 1024, "]}]", "checks" },
        { "'Networks':[{'DynamicPorts':[", "{}", 2048, "]}]", "ports" },
        { "'Volumes':{", "'#':{}", 256, "}", "volumes" },
        { "'Meta':{", "'#':''", 4096, "}", "one list or map" },
        { "'Tasks':[{'Env':{", "'#':''", 4096, "}}]", "one list or map" },
        { "'Tasks':[{'Config':{'a':{'b':[", "1", 4096, "]}}}]", "one list or map" },
        { "'Services':[{'Checks':[{'Header':{'a':[", "''", 4096, "]}}]}]", "one list" },
        { "'Meta':{'", "k", 512, "':''}", "one key" },
        { "'Tasks':[{},{},{},{},{},{},{},{},{},{}],'Meta':{", "'#':''", 2497, "}",
          "environment variables in all tasks: the limit is 50000" },
        { nm_arena_printf(arena, "'Meta':{'a':'%1000000s'},'Tasks':[", ""), "{}", 4, "]",
          "bytes of environment variables" },
    };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(cases); i++)
        for (int excess = 0; excess <= 1; excess++) {
            const char *error =
                repeated_job_validate(arena, cases[i].head, cases[i].item,
                                      cases[i].max + excess, cases[i].tail);

            if (excess ? !strstr(error, cases[i].error) : *error != '\0')
                fail_msg("%s, excess %d: \"%s\"", cases[i].error, excess, error);
        }
}

/* ---- single objects ---------------------------------------------------------------- */
struct cells {
    char *c[16];
    int n;
};

static void cell_unescape(char *s)
{
    char *to = s;

    for (; *s; s++) {
        if (*s == '\\')
            *to++ = *++s == 't' ? '\t' : *s == 'n' ? '\n' : *s;
        else
            *to++ = *s;
    }
    *to = '\0';
}

static void line_split(char *line, const char *by, struct cells *r)
{
    r->n = 0;
    for (char *cell; r->n < 16 && (cell = strsep(&line, by)) != NULL;)
        r->c[r->n++] = cell;
}

static void network_add_port(struct nm_network_resource *n, char *text,
                             struct nm_arena *a)
{
    struct nm_port *p = NM_NEW(a, nm_port);
    struct cells r;

    line_split(text, ",", &r);
    assert_int_equal(r.n, 6);
    p->label = r.c[1];
    p->value = atoll(r.c[2]);
    p->to = atoll(r.c[3]);
    p->host_network = strcmp(r.c[4], "-") ? r.c[4] : "";
    p->ignore_collision = *r.c[5] == '1';
    nm_list_push(a, *r.c[0] == 's' ? &n->reserved_ports : &n->dynamic_ports, p);
}

/* Reads "key=value", where '!' stands for ';'. */
static void network_add_cni_arg(struct nm_network_resource *n, char *text,
                                struct nm_arena *a)
{
    char *value = strchr(text, '=');

    *value++ = 0;
    for (char *p = value; *p; p++)
        *p = *p == '!' ? ';' : *p;
    n->cni = NM_NEW(a, nm_cni_config);
    nm_map_set(a, &n->cni->args, text, value);
}

static void check_networks(char *text, struct faults *f)
{
    struct nm_task_group *tg = NM_NEW(f->a, nm_task_group);
    struct cells nets, r, l;

    line_split(text, "|", &nets);
    for (int i = 0; i < nets.n; i++) {
        struct nm_network_resource *n = NM_NEW(f->a, nm_network_resource);
        line_split(nets.c[i], " ", &r);
        n->mode = r.c[0];
        n->hostname = strcmp(r.c[1], "-") ? r.c[1] : "";
        line_split(r.c[2], ";", &l);
        for (int k = 0; k < l.n && *l.c[k]; k++)
            network_add_port(n, l.c[k], f->a);
        if (r.n > 3)
            network_add_cni_arg(n, r.c[3], f->a);
        nm_list_push(f->a, &tg->networks, n);
    }
    networks_validate(tg, f);
}

static void check_periodic(const struct cells *r, struct faults *f)
{
    struct nm_periodic_config *p = NM_NEW(f->a, nm_periodic_config);
    struct cells specs;

    p->spec = r->c[2];
    p->spec_type = r->c[3];
    p->time_zone = r->c[5];
    if (!strcmp(r->c[4], "|"))
        nm_strings_push(f->a, &p->specs, "");
    else if (strcmp(r->c[4], "-") != 0) {
        line_split(r->c[4], "|", &specs);
        for (int i = 0; i < specs.n; i++)
            nm_strings_push(f->a, &p->specs, specs.c[i]);
    }
    if (*r->c[1] == '1')
        periodic_validate(p, f);
}

static void check_reschedule(const struct cells *r, struct faults *f)
{
    struct nm_reschedule_policy *p = NM_NEW(f->a, nm_reschedule_policy);

    p->attempts = atoll(r->c[1]);
    p->interval.ns = atoll(r->c[2]);
    p->delay.ns = atoll(r->c[3]);
    p->delay_function = r->c[4];
    p->max_delay.ns = atoll(r->c[5]);
    p->unlimited = *r->c[6] == '1';
    reschedule_policy_validate(p, f);
}

static void check_constraint(const struct cells *r, struct faults *f)
{
    struct nm_constraint *c = NM_NEW(f->a, nm_constraint);
    struct nm_affinity *w = NM_NEW(f->a, nm_affinity);

    c->l_target = w->l_target = r->c[1];
    c->operand = w->operand = r->c[2];
    c->r_target = w->r_target = r->c[3];
    w->weight = atoll(r->c[4]);
    if (!strcmp(r->c[0], "constraint"))
        constraint_validate(c, f);
    else
        affinity_validate(w, f);
}

static void object_errors_match_recorded_ones(void **state)
{
    char path[512], *line = NULL;
    int failed = 0, count = 0;
    size_t cap = 0;
    FILE *in;

    (void)state;
    snprintf(path, sizeof path, "%s/faults.tsv", NM_TEST_DIR);
    in = fopen(path, "r");
    assert_non_null(in);
    while (getline(&line, &cap, in) > 0) {
        struct nm_admission by;
        struct faults f = { .a = nm_arena_new(), .admission = &by };
        const char *got, *want;
        struct cells r;
        line[strcspn(line, "\n")] = 0;
        if (*line == '#') {
            nm_arena_free(f.a);
            continue;
        }
        admission_init(&by, f.a);
        line_split(line, "\t", &r);
        for (int i = 0; i < r.n; i++)
            cell_unescape(r.c[i]);
        want = r.c[r.n - 1];
        if (!strcmp(r.c[0], "ports"))
            check_networks(r.c[1], &f);
        else if (!strcmp(r.c[0], "periodic"))
            check_periodic(&r, &f);
        else if (!strcmp(r.c[0], "reschedule"))
            check_reschedule(&r, &f);
        else
            check_constraint(&r, &f);
        got = f.v.n ? nm_multierror(f.a, &f.v) : "";
        count++;
        if (strcmp(got, want)) {
            print_error("%s %s %s %s: got %sexpected %s\n", r.c[0], r.c[1], r.c[2],
                        r.c[3], got, want);
            failed++;
        }
        nm_arena_free(f.a);
    }
    free(line);
    fclose(in);
    assert_true(count > 100);
    assert_int_equal(failed, 0);
}

static void amounts_of_resources_are_limited(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    (void)state;
    for (int64_t amount = INT32_MAX; amount <= INT32_MAX + 1LL; amount++) {
        struct nm_requested_device device = { .name = "gpu", .count = (uint64_t)amount };
        void *devices[] = { &device };
        const struct nm_resources rows[] = {
            { .cpu = amount, .memory_mb = 10 },
            { .cores = amount, .memory_mb = 10 },
            { .cpu = 1, .memory_mb = amount },
            { .cpu = 1, .memory_mb = 10, .memory_max_mb = amount },
            { .cpu = 1, .memory_mb = 10, .devices = { .n = 1, .v = (void *)devices } },
        };

        for (size_t i = 0; i < NM_COUNT(rows); i++) {
            struct faults faults = { .a = arena };

            resources_validate(&rows[i], &faults);
            assert_int_equal(faults.v.n, amount > INT32_MAX);
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(job_errors_match_recorded_ones),
        cmocka_unit_test(number_of_errors_is_limited),
        cmocka_unit_test(amounts_of_resources_are_limited),
        cmocka_unit_test(size_of_a_group_is_limited),
        cmocka_unit_test(object_errors_match_recorded_ones),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
