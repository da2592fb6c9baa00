/* SPDX-License-Identifier: Apache-2.0 */
/* Compares constraints on nodes and devices, datacenter patterns, and computed node
 * classes with recorded answers of Nomad. */
#include "../../table.h"

#include "model/model.h"
#include "sched/sched.h"

static struct nm_node_device_resource *read_device(struct table *t, struct nm_arena *a,
                                                   struct row **ret)
{
    struct nm_node_device_resource *d = NM_NEW(a, nm_node_device_resource);
    struct row *r;

    while ((r = table_next(t)) != NULL && !cell_is(r, 0, "case")) {
        if (cell_is(r, 0, "device")) {
            d->vendor = nm_arena_str(a, r->c[1]);
            d->type = nm_arena_str(a, r->c[2]);
            d->name = nm_arena_str(a, r->c[3]);
        } else if (cell_is(r, 0, "instance")) {
            struct nm_node_device *in = NM_NEW(a, nm_node_device);

            in->id = nm_arena_str(a, r->c[1]);
            nm_list_push(a, &d->instances, in);
        } else {
            struct nm_attribute *at = NM_NEW(a, nm_attribute);

            if (cell_is(r, 2, "int")) {
                at->int_ = cell_int(r, 3);
                NM_SET(nm_attribute, at, int_);
            } else if (cell_is(r, 2, "float")) {
                at->float_ = cell_double(r, 3);
                NM_SET(nm_attribute, at, float_);
            } else if (cell_is(r, 2, "bool")) {
                at->bool_ = cell_is(r, 3, "true");
                NM_SET(nm_attribute, at, bool_);
            } else {
                at->string = nm_arena_str(a, r->c[3]);
                NM_SET(nm_attribute, at, string);
            }
            at->unit = nm_arena_str(a, r->c[4]);
            nm_dict_put(a, &d->attributes, nm_arena_str(a, r->c[1]), at);
        }
    }
    *ret = r;
    return d;
}

static void device_constraints_match_recorded_answers(void **state)
{
    struct nm_arena *a = nm_arena_new();
    struct table t;
    struct row *r;
    struct nm_node_device_resource *d;
    int bad = 0, all = 0;

    (void)state;
    table_open(&t, "node/constraint_device.tsv");
    for (d = read_device(&t, a, &r); r; r = table_next(&t)) {
        bool got = sched_device_meets(d, r->c[2], r->c[1], r->c[3], &(uint64_t){ 0 });

        all++;
        if (got != cell_is(r, 4, "1")) {
            print_error("line %d: %s %s %s: %d\n", r->line, r->c[1], r->c[2], r->c[3],
                        got);
            bad++;
        }
    }
    print_message("constraint_device %d/%d\n", all - bad, all);
    table_close(&t);
    nm_arena_free(a);
    assert_int_equal(bad, 0);
}

static struct nm_node *read_node(struct table *t, struct nm_arena *a, struct row **ret)
{
    struct nm_node *n = NM_NEW(a, nm_node);
    struct row *r;

    while ((r = table_next(t)) != NULL && !cell_is(r, 0, "case")) {
        const char *v = nm_arena_str(a, r->c[1]);

        if (cell_is(r, 0, "id"))
            n->id = v;
        else if (cell_is(r, 0, "datacenter"))
            n->datacenter = v;
        else if (cell_is(r, 0, "name"))
            n->name = v;
        else if (cell_is(r, 0, "class"))
            n->node_class = v;
        else if (cell_is(r, 0, "pool"))
            n->node_pool = v;
        else
            nm_map_set(a, cell_is(r, 0, "attr") ? &n->attributes : &n->meta, v,
                       nm_arena_str(a, r->c[2]));
    }
    *ret = r;
    return n;
}

static void node_constraints_match_recorded_answers(void **state)
{
    struct nm_arena *a = nm_arena_new();
    struct table t;
    struct row *r;
    struct nm_node *n;
    int bad = 0, all = 0;

    (void)state;
    table_open(&t, "node/constraint_node.tsv");
    for (n = read_node(&t, a, &r); r; r = table_next(&t)) {
        bool got = sched_node_meets(n, r->c[2], r->c[1], r->c[3], &(uint64_t){ 0 });

        all++;
        if (got != cell_is(r, 4, "1")) {
            print_error("line %d: %s %s %s: %d\n", r->line, r->c[1], r->c[2], r->c[3],
                        got);
            bad++;
        }
    }
    print_message("constraint_node %d/%d\n", all - bad, all);
    table_close(&t);
    nm_arena_free(a);
    assert_int_equal(bad, 0);
}

static void targets_that_escape_classes_match_recorded_answers(void **state)
{
    struct table t;
    struct row *r;

    (void)state;
    table_open(&t, "node/constraint_escape.tsv");
    while ((r = table_next(&t)) != NULL) {
        if (sched_target_escapes(r->c[0]) != cell_is(r, 2, "1"))
            fail_msg("line %d: %s", r->line, r->c[0]);
    }
    table_close(&t);
}

static void datacenter_patterns_match_recorded_answers(void **state)
{
    struct table t;
    struct row *r;

    (void)state;
    table_open(&t, "node/dc_match.tsv");
    while ((r = table_next(&t)) != NULL) {
        nomad_strings globs = { (uint32_t)(r->n - 2), (const char **)(r->c + 2) };

        if (sched_datacenter_matches(&globs, r->c[0]) != cell_is(r, 1, "1"))
            fail_msg("line %d", r->line);
    }
    table_close(&t);
}

/* ---- which changes of a node change its computed class ----------------------------- */

static struct nm_node *node_new_for_class(struct nm_arena *a)
{
    struct nm_node *n = NM_NEW(a, nm_node);
    struct nm_node_device_resource *d = NM_NEW(a, nm_node_device_resource);
    struct nm_attribute *at = NM_NEW(a, nm_attribute);

    n->id = "n1";
    n->datacenter = "dc1";
    n->node_class = "m5";
    n->node_pool = "default";
    nm_map_set(a, &n->attributes, "kernel.name", "linux");
    nm_map_set(a, &n->attributes, "unique.hostname", "h1");
    nm_map_set(a, &n->meta, "rack", "r1");
    nm_map_set(a, &n->meta, "unique.serial", "s");
    n->node_resources = NM_NEW(a, nm_node_resources);
    n->node_resources->memory->memory_mb = 1024;
    d->vendor = "acme";
    d->type = "gpu";
    d->name = "z9";
    at->int_ = 8;
    NM_SET(nm_attribute, at, int_);
    at->unit = "GiB";
    nm_dict_put(a, &d->attributes, "memory", at);
    nm_list_push(a, &n->node_resources->devices, d);
    return n;
}

enum {
    C_ID,
    C_DC,
    C_CLASS,
    C_POOL,
    C_ATTR,
    C_NEW_ATTR,
    C_UNIQUE,
    C_NEW_UNIQUE,
    C_INNER_UNIQUE,
    C_META,
    C_META_UNIQUE,
    C_STATUS,
    C_MEMORY,
    C_PORTS,
    C_NO_DEVICES,
    C_VENDOR,
    C_DEVICE_ATTR,
    C_INSTANCE,
    C_MAX_ALLOCS,
    C_COUNT
};

/* Applies change `what` to the node. Returns true if its computed class must stay the
 * same. */
static bool node_change(struct nm_node *n, struct nm_arena *a, int what)
{
    struct nm_node_device_resource *d =
        NM_AT(nm_node_device_resource, n->node_resources->devices, 0);

    switch (what) {
    case C_ID:
        n->id = "n2";
        return true;
    case C_DC:
        n->datacenter = "dc2";
        return false;
    case C_CLASS:
        n->node_class = "m6";
        return false;
    case C_POOL:
        n->node_pool = "gpu";
        return false;
    case C_ATTR:
        nm_map_set(a, &n->attributes, "kernel.name", "windows");
        return false;
    case C_NEW_ATTR:
        nm_map_set(a, &n->attributes, "new.key", "1");
        return false;
    case C_UNIQUE:
        nm_map_set(a, &n->attributes, "unique.hostname", "h2");
        return true;
    case C_NEW_UNIQUE:
        nm_map_set(a, &n->attributes, "unique.other", "1");
        return true;
    case C_INNER_UNIQUE:
        nm_map_set(a, &n->attributes, "platform.unique.id", "1");
        return false;
    case C_META:
        nm_map_set(a, &n->meta, "rack", "r2");
        return false;
    case C_META_UNIQUE:
        nm_map_set(a, &n->meta, "unique.serial", "t");
        return true;
    case C_STATUS:
        n->status = "down";
        return true;
    case C_MEMORY:
        n->node_resources->memory->memory_mb = 1;
        return true;
    case C_PORTS:
        n->node_resources->min_dynamic_port = 1;
        return true;
    case C_NO_DEVICES:
        n->node_resources->devices.n = 0;
        return false;
    case C_VENDOR:
        d->vendor = "other";
        return false;
    case C_DEVICE_ATTR:
        ((struct nm_attribute *)d->attributes.v[0])->int_ = 9;
        return false;
    case C_INSTANCE:
        nm_list_push(a, &d->instances, NM_NEW(a, nm_node_device));
        return true;
    default:
        n->node_max_allocs = 7;
        return true;
    }
}

static void only_shared_properties_change_the_class(void **state)
{
    struct nm_arena *a = nm_arena_new();
    const char *base = sched_computed_class(node_new_for_class(a), a);

    (void)state;
    assert_true(nm_has_prefix(base, "v1:"));
    for (int i = 0; i < C_COUNT; i++) {
        struct nm_node *n = node_new_for_class(a);
        bool same = node_change(n, a, i);

        if (nm_streq(sched_computed_class(n, a), base) != same)
            fail_msg("change %d", i);
    }
    nm_arena_free(a);
}

static bool operands_meet(struct nm_buf *left, const char *op, const char *right)
{
    return sched_check_constraint(op, nm_buf_cstr(left), right, true, true,
                                  &(uint64_t){ 0 });
}

/* A comparison of each pair of items would exceed the timeout of the test. */
static void long_sets_take_linear_time(void **state)
{
    _cleanup_(nm_buf_done) struct nm_buf list = { 0 };

    (void)state;
    for (int i = 0; i < 300000; i++)
        nm_buf_printf(&list, "%d,", i);
    assert_true(operands_meet(&list, "set_contains", nm_buf_cstr(&list)));
    assert_false(operands_meet(&list, "set_contains_any", "x,x"));
}

static void regexp_has_a_budget(void **state)
{
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
    _cleanup_(nm_buf_done) struct nm_buf names = { 0 };

    (void)state;
    for (int i = 0; i < 600; i++)
        nm_buf_printf(&names, "%sn-%03d", i ? "|" : "", i);
    nm_buf_puts(&text, "n-599");
    assert_true(operands_meet(&text, "regexp", nm_buf_cstr(&names)));
    nm_buf_printf(&text, "%10000s", "!x");
    assert_true(operands_meet(&text, "regexp", "!x$"));
    /* This pattern reads all spaces from each position before it can match. */
    assert_false(operands_meet(&text, "regexp", "( |y)*x"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(node_constraints_match_recorded_answers),
        cmocka_unit_test(device_constraints_match_recorded_answers),
        cmocka_unit_test(targets_that_escape_classes_match_recorded_answers),
        cmocka_unit_test(datacenter_patterns_match_recorded_answers),
        cmocka_unit_test(only_shared_properties_change_the_class),
        cmocka_unit_test(long_sets_take_linear_time),
        cmocka_unit_test(regexp_has_a_budget),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
