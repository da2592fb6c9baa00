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
    struct table table;
    struct row *row;
    int n = 0;

    (void)state;
    table_open(&table, "node/score_binpack.tsv");
    while ((row = table_next(&table)) != NULL) {
        double c = cell_double(row, 0) - cell_double(row, 2),
               m = cell_double(row, 1) - cell_double(row, 3);
        double b = sched_score_binpack(c, m, cell_double(row, 4), cell_double(row, 5));
        double s = sched_score_spread(c, m, cell_double(row, 4), cell_double(row, 5));
        double wb = cell_double(row, 6), ws = cell_double(row, 7);

        n++;
        if (!(fabs(b - wb) <= 1e-9 || (isnan(b) && isnan(wb))) ||
            !(fabs(s - ws) <= 1e-9 || (isnan(s) && isnan(ws))))
            fail_msg("line %d: %g %g", row->line, b, s);
    }
    print_message("score_binpack %d/%d\n", n, n);
    table_close(&table);
}

static void port_ranges_match_recorded_answers(void **state)
{
    struct nm_arena *arena = nm_arena_new();
    struct table table;
    struct row *row;

    (void)state;
    table_open(&table, "node/port_ranges.tsv");
    while ((row = table_next(&table)) != NULL) {
        struct nm_error error = { 0 };
        nm_ints got = { 0 };
        int rc = sched_parse_port_ranges(row->c[0], arena, &got, &error);
        char *p = row->c[2];

        if (cell_is(row, 1, "err")) {
            assert_true(rc < 0);
            assert_string_equal(error.what, row->c[2]);
            continue;
        }
        assert_int_equal(rc, 0);
        if (cell_is(row, 1, "range")) {
            assert_int_equal(got.n, cell_int(row, 2));
            assert_int_equal(got.v[0], cell_int(row, 3));
            assert_int_equal(got.v[got.n - 1], cell_int(row, 4));
            continue;
        }
        for (uint32_t i = 0; i < got.n; i++)
            assert_int_equal(got.v[i], strtoll(p, &p, 10) + 0 * (*p == ',' ? *p++ : 0));
    }
    table_close(&table);
    nm_arena_free(arena);
}

/* ---- do the allocations fit on the node? ------------------------------------------- */

static struct nm_node *node_new_from_row(struct nm_arena *arena, const struct row *row)
{
    struct nm_node *node = NM_NEW(arena, nm_node);
    struct nm_node_resources *res = node->node_resources =
        NM_NEW(arena, nm_node_resources);
    struct nm_node_reserved_resources *rr = node->reserved_resources =
        NM_NEW(arena, nm_node_reserved_resources);
    struct nm_topology *top = res->processors->topology = NM_NEW(arena, nm_topology);
    struct nm_node_network_resource *net = NM_NEW(arena, nm_node_network_resource);
    struct nm_node_network_address *ad = NM_NEW(arena, nm_node_network_address);
    int64_t cores = cell_int(row, 4);

    for (int64_t i = 0; i < cores; i++) {
        struct nm_core *core = NM_NEW(arena, nm_core);

        core->id = (uint64_t)i;
        core->base_speed = (uint64_t)(cell_int(row, 1) / cores);
        nm_list_push(arena, &top->cores, core);
    }
    res->memory->memory_mb = cell_int(row, 2);
    res->disk->disk_mb = cell_int(row, 3);
    node->node_max_allocs = cell_int(row, 5);
    rr->cpu->cpu_shares = cell_int(row, 6);
    rr->memory->memory_mb = cell_int(row, 7);
    rr->disk->disk_mb = cell_int(row, 8);
    net->mode = "host";
    ad->alias = "default";
    ad->address = "10.0.0.5";
    nm_list_push(arena, &net->addresses, ad);
    nm_list_push(arena, &res->node_networks, net);
    return node;
}

static struct nm_alloc *alloc_new_from_row(struct nm_arena *arena, const struct row *row,
                                           uint32_t n)
{
    struct nm_alloc *al = NM_NEW(arena, nm_alloc);
    struct nm_allocated_task_resources *resources =
        NM_NEW(arena, nm_allocated_task_resources);
    char *p = row->c[6];
    int64_t *cores = NM_GET_N(arena, 16, int64_t);

    al->id = nm_arena_printf(arena, "a%u", n);
    al->desired_status = "run";
    al->client_status = nm_arena_str(arena, row->c[1]);
    al->allocated_resources = NM_NEW(arena, nm_allocated_resources);
    al->allocated_resources->shared->disk_mb = cell_int(row, 5);
    resources->cpu->cpu_shares = cell_int(row, 2);
    resources->memory->memory_mb = cell_int(row, 3);
    resources->memory->memory_max_mb = cell_int(row, 4);
    resources->cpu->reserved_cores.v = cores;
    while (*p) {
        cores[resources->cpu->reserved_cores.n++] = strtoll(p, &p, 10);
        p += *p == ',';
    }
    for (p = row->c[7]; *p; p += *p == ',') {
        struct nm_allocated_port_mapping *mapping =
            NM_NEW(arena, nm_allocated_port_mapping);

        mapping->value = strtoll(p, &p, 10);
        mapping->host_ip = "10.0.0.5";
        nm_list_push(arena, &al->allocated_resources->shared->ports, mapping);
    }
    nm_dict_put(arena, &al->allocated_resources->tasks, "t", resources);
    return al;
}

static void allocs_fit_matches_recorded_answers(void **state)
{
    struct nm_arena *arena = nm_arena_new();
    struct nm_node *node = NULL;
    nm_list allocs = { 0 };
    struct table table;
    struct row *row;
    int n = 0;

    (void)state;
    table_open(&table, "node/allocs_fit.tsv");
    while ((row = table_next(&table)) != NULL) {
        struct sched_used used;
        const char *dim;

        if (cell_is(row, 0, "node")) {
            node = node_new_from_row(arena, row);
            allocs = (nm_list){ 0 };
        } else if (cell_is(row, 0, "alloc")) {
            nm_list_push(arena, &allocs, alloc_new_from_row(arena, row, allocs.n));
        } else {
            bool ok = sched_allocs_fit(node, &allocs, &used, &dim, arena);

            n++;
            if (ok != cell_is(row, 1, "1") || !nm_streq(dim, row->c[2]))
                fail_msg("line %d: %d '%s'", row->line, ok, dim);
            if (row->n < 5)
                continue;
            assert_int_equal(used.cpu, cell_int(row, 3));
            assert_int_equal(used.memory, cell_int(row, 4));
            assert_int_equal(used.memory_max, cell_int(row, 5));
            assert_int_equal(used.disk, cell_int(row, 6));
        }
    }
    print_message("allocs_fit %d/%d\n", n, n);
    table_close(&table);
    nm_arena_free(arena);
}

/* ---- ports ------------------------------------------------------------------------- */

struct port_case {
    struct nm_arena *arena;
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

static void port_case_init(struct port_case *port_case, const struct row *row)
{
    struct nm_arena *arena = port_case->arena;

    *port_case = (struct port_case){ .arena = arena };
    port_case->node = NM_NEW(arena, nm_node);
    port_case->node->node_resources = NM_NEW(arena, nm_node_resources);
    port_case->node->reserved_resources = NM_NEW(arena, nm_node_reserved_resources);
    port_case->node->reserved_resources->networks->reserved_host_ports =
        nm_arena_str(arena, row->c[1]);
    port_case->node->node_resources->min_dynamic_port = cell_int(row, 2);
    port_case->node->node_resources->max_dynamic_port = cell_int(row, 3);
    port_case->used = NM_NEW(arena, nm_alloc);
    port_case->used->id = "a";
    port_case->used->allocated_resources = NM_NEW(arena, nm_allocated_resources);
    port_case->ask = NM_NEW(arena, nm_network_resource);
}

static void port_case_add_row(struct port_case *port_case, const struct row *row)
{
    struct nm_arena *arena = port_case->arena;

    if (cell_is(row, 0, "address")) {
        struct nm_node_network_resource *net = NM_NEW(arena, nm_node_network_resource);
        struct nm_node_network_address *ad = NM_NEW(arena, nm_node_network_address);

        net->mode = "host";
        ad->alias = nm_arena_str(arena, row->c[1]);
        ad->address = nm_arena_str(arena, row->c[2]);
        ad->reserved_ports = nm_arena_str(arena, row->c[3]);
        nm_list_push(arena, &net->addresses, ad);
        nm_list_push(arena, &port_case->node->node_resources->node_networks, net);
    } else if (cell_is(row, 0, "used")) {
        struct nm_allocated_port_mapping *mapping =
            NM_NEW(arena, nm_allocated_port_mapping);

        mapping->host_ip = nm_arena_str(arena, row->c[1]);
        mapping->value = cell_int(row, 2);
        nm_list_push(arena, &port_case->used->allocated_resources->shared->ports,
                     mapping);
    } else if (cell_is(row, 0, "bridge")) {
        port_case->ask->mode = "bridge";
        nm_map_set(arena, &port_case->node->attributes, "nomad.bridge.ipv6",
                   nm_arena_str(arena, row->c[1]));
    } else {
        struct nm_port *port = NM_NEW(arena, nm_port);

        port->label = nm_arena_str(arena, row->c[1]);
        port->value = cell_int(row, 2);
        port->to = cell_int(row, 3);
        port->host_network = nm_arena_str(arena, row->c[4]);
        port->ignore_collision = cell_is(row, 5, "1");
        nm_list_push(arena,
                     cell_is(row, 0, "static") ? &port_case->ask->reserved_ports
                                               : &port_case->ask->dynamic_ports,
                     port);
    }
}

static void port_case_assign(struct port_case *port_case)
{
    struct node_ports ports;
    struct nm_rng rng;

    port_case->done = true;
    nm_rng_seed(&rng, 1);
    port_case->rc = ports_init(&ports, port_case->node, port_case->arena, &port_case->e);
    if (port_case->rc < 0)
        return;
    if (!ports_add_alloc(&ports, port_case->used, &port_case->collision))
        return;
    port_case->rc =
        ports_assign(&ports, port_case->ask, &rng, &port_case->offer, &port_case->e);
}

static void port_case_check_offer(struct port_case *port_case, const struct row *row)
{
    const struct nm_allocated_port_mapping *mapping;

    assert_int_equal(port_case->rc, 0);
    assert_true(port_case->seen < port_case->offer.n);
    mapping = NM_AT(nm_allocated_port_mapping, port_case->offer, port_case->seen++);
    assert_string_equal(mapping->label, row->c[1]);
    assert_string_equal(mapping->host_ip, row->c[4]);
    if (cell_is(row, 2, "any"))
        assert_in_range(mapping->value, 20000, 32000);
    else
        assert_int_equal(mapping->value, cell_int(row, 2));
    assert_int_equal(mapping->to,
                     cell_is(row, 3, "same") ? mapping->value : cell_int(row, 3));
}

static void port_assignment_matches_recorded_answers(void **state)
{
    struct port_case port_case = { .arena = nm_arena_new() };
    struct table table;
    struct row *row;
    int n = 0;

    (void)state;
    table_open(&table, "node/ports_assign.tsv");
    while ((row = table_next(&table)) != NULL) {
        bool answer = cell_is(row, 0, "got") || cell_is(row, 0, "ok") ||
                      cell_is(row, 0, "err") || cell_is(row, 0, "collision");

        if (answer && !port_case.done)
            port_case_assign(&port_case);
        if (cell_is(row, 0, "node")) {
            port_case_init(&port_case, row);
            n++;
        } else if (cell_is(row, 0, "got")) {
            port_case_check_offer(&port_case, row);
        } else if (cell_is(row, 0, "ok")) {
            assert_int_equal(port_case.rc, 0);
            assert_int_equal(port_case.seen, port_case.offer.n);
        } else if (cell_is(row, 0, "err")) {
            assert_true(port_case.rc < 0);
            assert_string_equal(port_case.e.what, row->c[1]);
        } else if (cell_is(row, 0, "collision")) {
            assert_string_equal(port_case.collision, row->c[1]);
        } else {
            port_case_add_row(&port_case, row);
        }
    }
    print_message("ports_assign %d/%d\n", n, n);
    table_close(&table);
    nm_arena_free(port_case.arena);
}

static void long_lists_of_ports_are_searched_and_copied(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_network_resource *network = NM_NEW(arena, nm_network_resource);
    struct nm_node *node = NM_NEW(arena, nm_node);
    struct node_ports base, copy;

    (void)state;
    network->device = "eth0";
    network->ip = "10.0.0.1";
    node->node_resources = NM_NEW(arena, nm_node_resources);
    nm_list_push(arena, &node->node_resources->networks, network);
    node->reserved_resources = NM_NEW(arena, nm_node_reserved_resources);
    node->reserved_resources->networks =
        NM_NEW(arena, nm_node_reserved_network_resources);
    node->reserved_resources->networks->reserved_host_ports = "1-100";
    assert_int_equal(ports_init(&base, node, arena, NM_UNREAD), 0);
    for (int port = 0; port < PORT_END; port += 7)
        ports_add_port(&base, "10.0.0.1", port);
    ports_init_from(&copy, &base, arena);
    for (int port = 0; port < PORT_END; port += 2)
        ports_add_port(&copy, "10.0.0.2", port);
    for (int port = 0; port < PORT_END; port++) {
        bool is_in_base = port <= 100 || port % 7 == 0;

        assert_int_equal(ports_is_used(&base, "10.0.0.1", port), is_in_base);
        assert_int_equal(ports_is_used(&copy, "10.0.0.1", port), is_in_base);
        assert_false(ports_is_used(&base, "10.0.0.2", port));
        assert_int_equal(ports_is_used(&copy, "10.0.0.2", port), port % 2 == 0);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(raw_scores_match_recorded_answers),
        cmocka_unit_test(port_ranges_match_recorded_answers),
        cmocka_unit_test(allocs_fit_matches_recorded_answers),
        cmocka_unit_test(port_assignment_matches_recorded_answers),
        cmocka_unit_test(long_lists_of_ports_are_searched_and_copied),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
