/* SPDX-License-Identifier: Apache-2.0 */
/* Compares resource checks, port assignment and bin packing scores with recorded answers
 * of Nomad. */
#include "../../table.h"

#include <math.h>

#include "model/model.h"
#include "sched/node/ports.h"
#include "sched/sched.h"

static void raw_scores_match_recorded_answers(void **state)
{
    struct table t;
    struct row *r;
    int n = 0;

    (void)state;
    table_open(&t, "node/score_binpack.tsv");
    while ((r = table_next(&t)) != NULL) {
        double c = cell_double(r, 0) - cell_double(r, 2),
               m = cell_double(r, 1) - cell_double(r, 3);
        double b = sched_score_binpack(c, m, cell_double(r, 4), cell_double(r, 5));
        double s = sched_score_spread(c, m, cell_double(r, 4), cell_double(r, 5));
        double wb = cell_double(r, 6), ws = cell_double(r, 7);

        n++;
        if (!(fabs(b - wb) <= 1e-9 || (isnan(b) && isnan(wb))) ||
            !(fabs(s - ws) <= 1e-9 || (isnan(s) && isnan(ws))))
            fail_msg("line %d: %g %g", r->line, b, s);
    }
    print_message("score_binpack %d/%d\n", n, n);
    table_close(&t);
}

static void port_ranges_match_recorded_answers(void **state)
{
    struct nm_arena *a = nm_arena_new();
    struct table t;
    struct row *r;

    (void)state;
    table_open(&t, "node/port_ranges.tsv");
    while ((r = table_next(&t)) != NULL) {
        struct nm_error e = { 0 };
        nm_ints got = { 0 };
        int rc = sched_parse_port_ranges(r->c[0], a, &got, &e);
        char *p = r->c[2];

        if (cell_is(r, 1, "err")) {
            assert_true(rc < 0);
            assert_string_equal(e.what, r->c[2]);
            continue;
        }
        assert_int_equal(rc, 0);
        if (cell_is(r, 1, "range")) {
            assert_int_equal(got.n, cell_int(r, 2));
            assert_int_equal(got.v[0], cell_int(r, 3));
            assert_int_equal(got.v[got.n - 1], cell_int(r, 4));
            continue;
        }
        for (uint32_t i = 0; i < got.n; i++)
            assert_int_equal(got.v[i], strtoll(p, &p, 10) + 0 * (*p == ',' ? *p++ : 0));
    }
    table_close(&t);
    nm_arena_free(a);
}

/* ---- do the allocations fit on the node? ------------------------------------------- */

static struct nm_node *node_new_from_row(struct nm_arena *a, const struct row *r)
{
    struct nm_node *n = NM_NEW(a, nm_node);
    struct nm_node_resources *res = n->node_resources = NM_NEW(a, nm_node_resources);
    struct nm_node_reserved_resources *rr = n->reserved_resources =
        NM_NEW(a, nm_node_reserved_resources);
    struct nm_topology *top = res->processors->topology = NM_NEW(a, nm_topology);
    struct nm_node_network_resource *net = NM_NEW(a, nm_node_network_resource);
    struct nm_node_network_address *ad = NM_NEW(a, nm_node_network_address);
    int64_t cores = cell_int(r, 4);

    for (int64_t i = 0; i < cores; i++) {
        struct nm_core *c = NM_NEW(a, nm_core);

        c->id = (uint64_t)i;
        c->base_speed = (uint64_t)(cell_int(r, 1) / cores);
        nm_list_push(a, &top->cores, c);
    }
    res->memory->memory_mb = cell_int(r, 2);
    res->disk->disk_mb = cell_int(r, 3);
    n->node_max_allocs = cell_int(r, 5);
    rr->cpu->cpu_shares = cell_int(r, 6);
    rr->memory->memory_mb = cell_int(r, 7);
    rr->disk->disk_mb = cell_int(r, 8);
    net->mode = "host";
    ad->alias = "default";
    ad->address = "10.0.0.5";
    nm_list_push(a, &net->addresses, ad);
    nm_list_push(a, &res->node_networks, net);
    return n;
}

static struct nm_alloc *alloc_new_from_row(struct nm_arena *a, const struct row *r,
                                           uint32_t n)
{
    struct nm_alloc *al = NM_NEW(a, nm_alloc);
    struct nm_allocated_task_resources *t = NM_NEW(a, nm_allocated_task_resources);
    char *p = r->c[6];
    int64_t *cores = NM_GET_N(a, 16, int64_t);

    al->id = nm_arena_printf(a, "a%u", n);
    al->desired_status = "run";
    al->client_status = nm_arena_str(a, r->c[1]);
    al->allocated_resources = NM_NEW(a, nm_allocated_resources);
    al->allocated_resources->shared->disk_mb = cell_int(r, 5);
    t->cpu->cpu_shares = cell_int(r, 2);
    t->memory->memory_mb = cell_int(r, 3);
    t->memory->memory_max_mb = cell_int(r, 4);
    t->cpu->reserved_cores.v = cores;
    while (*p) {
        cores[t->cpu->reserved_cores.n++] = strtoll(p, &p, 10);
        p += *p == ',';
    }
    for (p = r->c[7]; *p; p += *p == ',') {
        struct nm_allocated_port_mapping *m = NM_NEW(a, nm_allocated_port_mapping);

        m->value = strtoll(p, &p, 10);
        m->host_ip = "10.0.0.5";
        nm_list_push(a, &al->allocated_resources->shared->ports, m);
    }
    nm_dict_put(a, &al->allocated_resources->tasks, "t", t);
    return al;
}

static void allocs_fit_matches_recorded_answers(void **state)
{
    struct nm_arena *a = nm_arena_new();
    struct nm_node *node = NULL;
    nm_list allocs = { 0 };
    struct table t;
    struct row *r;
    int n = 0;

    (void)state;
    table_open(&t, "node/allocs_fit.tsv");
    while ((r = table_next(&t)) != NULL) {
        struct sched_used used;
        const char *dim;

        if (cell_is(r, 0, "node")) {
            node = node_new_from_row(a, r);
            allocs = (nm_list){ 0 };
        } else if (cell_is(r, 0, "alloc")) {
            nm_list_push(a, &allocs, alloc_new_from_row(a, r, allocs.n));
        } else {
            bool ok = sched_allocs_fit(node, &allocs, &used, &dim, a);

            n++;
            if (ok != cell_is(r, 1, "1") || !nm_streq(dim, r->c[2]))
                fail_msg("line %d: %d '%s'", r->line, ok, dim);
            if (r->n < 5)
                continue;
            assert_int_equal(used.cpu, cell_int(r, 3));
            assert_int_equal(used.memory, cell_int(r, 4));
            assert_int_equal(used.memory_max, cell_int(r, 5));
            assert_int_equal(used.disk, cell_int(r, 6));
        }
    }
    print_message("allocs_fit %d/%d\n", n, n);
    table_close(&t);
    nm_arena_free(a);
}

/* ---- ports ------------------------------------------------------------------------- */

struct port_case {
    struct nm_arena *a;
    struct nm_node *node;
    struct nm_alloc *used;
    struct nm_network_resource *ask;
    nm_list offer;
    struct nm_error e;
    const char *collision;
    int rc;
    bool done;
    uint32_t seen;
};

static void port_case_init(struct port_case *c, const struct row *r)
{
    struct nm_arena *a = c->a;

    *c = (struct port_case){ .a = a };
    c->node = NM_NEW(a, nm_node);
    c->node->node_resources = NM_NEW(a, nm_node_resources);
    c->node->reserved_resources = NM_NEW(a, nm_node_reserved_resources);
    c->node->reserved_resources->networks->reserved_host_ports = nm_arena_str(a, r->c[1]);
    c->node->node_resources->min_dynamic_port = cell_int(r, 2);
    c->node->node_resources->max_dynamic_port = cell_int(r, 3);
    c->used = NM_NEW(a, nm_alloc);
    c->used->id = "a";
    c->used->allocated_resources = NM_NEW(a, nm_allocated_resources);
    c->ask = NM_NEW(a, nm_network_resource);
}

static void port_case_add_row(struct port_case *c, const struct row *r)
{
    struct nm_arena *a = c->a;

    if (cell_is(r, 0, "address")) {
        struct nm_node_network_resource *net = NM_NEW(a, nm_node_network_resource);
        struct nm_node_network_address *ad = NM_NEW(a, nm_node_network_address);

        net->mode = "host";
        ad->alias = nm_arena_str(a, r->c[1]);
        ad->address = nm_arena_str(a, r->c[2]);
        ad->reserved_ports = nm_arena_str(a, r->c[3]);
        nm_list_push(a, &net->addresses, ad);
        nm_list_push(a, &c->node->node_resources->node_networks, net);
    } else if (cell_is(r, 0, "used")) {
        struct nm_allocated_port_mapping *m = NM_NEW(a, nm_allocated_port_mapping);

        m->host_ip = nm_arena_str(a, r->c[1]);
        m->value = cell_int(r, 2);
        nm_list_push(a, &c->used->allocated_resources->shared->ports, m);
    } else if (cell_is(r, 0, "bridge")) {
        c->ask->mode = "bridge";
        nm_map_set(a, &c->node->attributes, "nomad.bridge.ipv6",
                   nm_arena_str(a, r->c[1]));
    } else {
        struct nm_port *p = NM_NEW(a, nm_port);

        p->label = nm_arena_str(a, r->c[1]);
        p->value = cell_int(r, 2);
        p->to = cell_int(r, 3);
        p->host_network = nm_arena_str(a, r->c[4]);
        p->ignore_collision = cell_is(r, 5, "1");
        nm_list_push(
            a, cell_is(r, 0, "static") ? &c->ask->reserved_ports : &c->ask->dynamic_ports,
            p);
    }
}

static void port_case_assign(struct port_case *c)
{
    struct ports p;
    struct nm_rng rng;

    c->done = true;
    nm_rng_seed(&rng, 1);
    c->rc = ports_init(&p, c->node, c->a, &c->e);
    if (c->rc < 0)
        return;
    if (!ports_add_alloc(&p, c->used, &c->collision))
        return;
    c->rc = ports_assign(&p, c->ask, &rng, &c->offer, &c->e);
}

static void port_case_check_offer(struct port_case *c, const struct row *r)
{
    const struct nm_allocated_port_mapping *m;

    assert_int_equal(c->rc, 0);
    assert_true(c->seen < c->offer.n);
    m = NM_AT(nm_allocated_port_mapping, c->offer, c->seen++);
    assert_string_equal(m->label, r->c[1]);
    assert_string_equal(m->host_ip, r->c[4]);
    if (cell_is(r, 2, "any"))
        assert_in_range(m->value, 20000, 32000);
    else
        assert_int_equal(m->value, cell_int(r, 2));
    assert_int_equal(m->to, cell_is(r, 3, "same") ? m->value : cell_int(r, 3));
}

static void port_assignment_matches_recorded_answers(void **state)
{
    struct port_case c = { .a = nm_arena_new() };
    struct table t;
    struct row *r;
    int n = 0;

    (void)state;
    table_open(&t, "node/ports_assign.tsv");
    while ((r = table_next(&t)) != NULL) {
        bool answer = cell_is(r, 0, "got") || cell_is(r, 0, "ok") ||
                      cell_is(r, 0, "err") || cell_is(r, 0, "collision");

        if (answer && !c.done)
            port_case_assign(&c);
        if (cell_is(r, 0, "node")) {
            port_case_init(&c, r);
            n++;
        } else if (cell_is(r, 0, "got")) {
            port_case_check_offer(&c, r);
        } else if (cell_is(r, 0, "ok")) {
            assert_int_equal(c.rc, 0);
            assert_int_equal(c.seen, c.offer.n);
        } else if (cell_is(r, 0, "err")) {
            assert_true(c.rc < 0);
            assert_string_equal(c.e.what, r->c[1]);
        } else if (cell_is(r, 0, "collision")) {
            assert_string_equal(c.collision, r->c[1]);
        } else {
            port_case_add_row(&c, r);
        }
    }
    print_message("ports_assign %d/%d\n", n, n);
    table_close(&t);
    nm_arena_free(c.a);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(raw_scores_match_recorded_answers),
        cmocka_unit_test(port_ranges_match_recorded_answers),
        cmocka_unit_test(allocs_fit_matches_recorded_answers),
        cmocka_unit_test(port_assignment_matches_recorded_answers),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
