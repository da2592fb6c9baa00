/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the state store: order, indexes, iterators during writes, watches, and
 * snapshots. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "store/store.h"
#include "store/tree.h"
#include "put.h"

static void store_freep(struct store **s)
{
    store_free(*s);
}

static struct nm_node *node_new_in_pool(const char *id, const char *pool)
{
    struct nm_node *n = NM_MAKE(nm_node);

    n->id = nm_arena_str(nm_arena_of(n), id);
    n->node_pool = nm_arena_str(nm_arena_of(n), pool);
    return n;
}

static struct nm_alloc *alloc_new(int id, int node, uint64_t create)
{
    struct nm_alloc *a = NM_MAKE(nm_alloc);
    struct nm_arena *m = nm_arena_of(a);

    a->id = nm_arena_printf(m, "%08x", id);
    a->node_id = nm_arena_printf(m, "node%d", node);
    a->namespace = "default";
    a->job_id = "web";
    a->create_index = create;
    return a;
}

static void row_put(struct store *s, uint64_t index, enum store_table t, void *obj)
{
    store_begin(s, index);
    store_put(s, t, obj);
    store_end(s);
    nm_unref(obj);
}

static size_t iter_count(struct store_iter it)
{
    size_t n = 0;

    while (store_next(&it))
        n++;
    return n;
}

static void rows_are_found_by_each_index(void **state)
{
    _cleanup_(store_freep) struct store *s = store_new();
    const struct nm_node *b;

    (void)state;
    assert_null(store_node(s, "a"));
    row_put(s, 5, STORE_NODES, node_new_in_pool("a", "default"));
    row_put(s, 6, STORE_NODES, node_new_in_pool("b", "gpu"));
    assert_string_equal(store_node(s, "a")->node_pool, "default");
    assert_int_equal(store_index(s, STORE_NODES), 6);
    assert_int_equal(store_index(s, STORE_JOBS), 0);
    assert_int_equal(store_latest_index(s), 6);
    assert_int_equal(iter_count(store_nodes(s, NULL)), 2);
    assert_int_equal(iter_count(store_nodes(s, "b")), 1);
    assert_int_equal(iter_count(store_nodes_by_pool(s, "gpu")), 1);
    /* a replaced row is removed from its old position in each index */
    row_put(s, 7, STORE_NODES, node_new_in_pool("a", "gpu"));
    assert_int_equal(iter_count(store_nodes_by_pool(s, "gpu")), 2);
    assert_int_equal(iter_count(store_nodes_by_pool(s, "default")), 0);
    assert_int_equal(store_count(s, STORE_NODES), 2);
    b = store_node(s, "b");
    store_begin(s, 8);
    assert_true(store_delete(s, STORE_NODES, store_node(s, "a")));
    assert_true(store_delete(s, STORE_NODES, b));
    assert_false(store_delete(s, STORE_NODES, b));
    store_end(s);
    assert_int_equal(store_count(s, STORE_NODES), 0);
}

/* If the keys of two texts differ, they must have the same order as the texts. */
static void text_keys_keep_the_order(void **state)
{
    static const char chars[] = "/09:`afgz-\xff";
    struct nm_rng rng;
    char text[2][10];

    (void)state;
    nm_rng_seed(&rng, 5);
    for (int i = 0; i < 200000; i++) {
        uint32_t key[2];
        int order;

        for (int k = 0; k < 2; k++) {
            uint64_t n = nm_rng_below(&rng, sizeof text[0]);

            for (uint64_t at = 0; at < n; at++)
                text[k][at] = chars[nm_rng_below(&rng, sizeof chars - 1)];
            text[k][n] = '\0';
            key[k] = tree_text_key(text[k]);
        }
        order = strcmp(text[0], text[1]);
        if (key[0] != key[1])
            assert_true((key[0] < key[1]) == (order < 0));
    }
    assert_true(tree_text_key("0123ab") != tree_text_key("0123ac"));
}

/* Compares the store after many random writes with an array of the expected rows. */
static void random_writes_match_a_simple_table(void **state)
{
    enum { N = 3000 };
    static bool there[N];
    _cleanup_(store_freep) struct store *s = store_new();
    struct nm_rng rng;
    uint64_t index = 1;

    (void)state;
    nm_rng_seed(&rng, 7);
    for (int i = 0; i < 40000; i++) {
        int id = (int)nm_rng_below(&rng, N);
        struct nm_alloc *a = alloc_new(id, id % 17, (uint64_t)(id * 7 % 1000));

        store_begin(s, index++);
        if (nm_rng_below(&rng, 5) < 3) {
            store_put(s, STORE_ALLOCS, a);
            there[id] = true;
        } else {
            assert_int_equal(store_delete(s, STORE_ALLOCS, a), there[id]);
            there[id] = false;
        }
        store_end(s);
        assert_ptr_equal(store_alloc(s, a->id), there[id] ? a : NULL);
        nm_unref(a);
    }
    {
        struct store_iter it = store_allocs(s, NULL), back = store_allocs(s, NULL);
        const struct nm_alloc *a;
        size_t n = 0, by_node = 0;

        for (int id = 0; id < N; id++) {
            if (!there[id])
                continue;
            a = store_next(&it);
            assert_non_null(a);
            assert_int_equal(strtol(a->id, NULL, 16), id);
            n++;
        }
        assert_null(store_next(&it));
        assert_int_equal(store_count(s, STORE_ALLOCS), n);
        store_iter_reverse(&back);
        for (int id = N - 1; id >= 0; id--) {
            if (!there[id])
                continue;
            a = store_next(&back);
            assert_int_equal(strtol(a->id, NULL, 16), id);
        }
        assert_null(store_next(&back));
        for (int i = 0; i < 17; i++) {
            char node[16];

            snprintf(node, sizeof node, "node%d", i);
            by_node += iter_count(store_allocs_by_node(s, node));
        }
        assert_int_equal(by_node, n);
    }
    {
        struct store_iter it = store_allocs_by_create(s);
        const struct nm_alloc *a;
        uint64_t last = 500;

        store_iter_seek(&it, "500");
        while ((a = store_next(&it)) != NULL) {
            assert_true(a->create_index >= last);
            last = a->create_index;
        }
        it = store_allocs_by_create(s);
        store_iter_reverse(&it);
        store_iter_seek(&it, "500");
        last = 500;
        while ((a = store_next(&it)) != NULL) {
            assert_true(a->create_index <= last);
            last = a->create_index;
        }
        assert_int_equal(last, 0);
    }
}

/* An iterator that is held continues after its last key, whatever is written in the
 * meantime. */
static void held_iterator_continues_after_writes(void **state)
{
    _cleanup_(store_freep) struct store *s = store_new();
    struct store_iter it;
    const struct nm_alloc *a;
    int seen = 0;

    (void)state;
    for (int i = 0; i < 200; i += 2)
        row_put(s, (uint64_t)i + 1, STORE_ALLOCS, alloc_new(i, 1, 1));
    it = store_allocs_by_job(s, "default", "web");
    store_iter_hold(&it);
    while ((a = store_next(&it)) != NULL) {
        long id = strtol(a->id, NULL, 16);

        seen++;
        if (id < 198) { /* delete and recreate this row, and add one behind it */
            store_begin(s, 1000 + (uint64_t)id);
            store_delete(s, STORE_ALLOCS, a);
            store_end(s);
            if (id % 4 == 0)
                row_put(s, 2000 + (uint64_t)id, STORE_ALLOCS,
                        alloc_new((int)id + 1, 1, 1));
            row_put(s, 3000 + (uint64_t)id, STORE_ALLOCS, alloc_new((int)id, 1, 1));
        }
    }
    store_iter_release(&it);
    /* 100 rows, and the 50 that were added behind the iterator */
    assert_int_equal(seen, 150);
}

static void on_watch(struct store_watch *w, uint64_t index, void *arg)
{
    uint64_t *at = arg;

    (void)w;
    *at = index;
}

static void watch_fires_once_for_its_rows(void **state)
{
    _cleanup_(store_freep) struct store *s = store_new();
    struct store_watch node, table, job;
    uint64_t at_node = 0, at_table = 0, at_job = 0;

    (void)state;
    store_watch_init(&node, s, on_watch, &at_node);
    store_watch_init(&table, s, on_watch, &at_table);
    store_watch_init(&job, s, on_watch, &at_job);
    store_watch_key(&node, STORE_ALLOCS_BY_NODE, "node1", NULL);
    store_watch_table(&table, STORE_ALLOCS);
    store_watch_table(&table, STORE_NODES);
    store_watch_key(&job, STORE_ALLOCS_BY_JOB, "default", "web");
    store_watch_key(&job, STORE_BY_JOBS, "default", "web");

    row_put(s, 3, STORE_ALLOCS, alloc_new(1, 2, 3));
    assert_int_equal(at_node, 0);
    assert_int_equal(at_table, 3);
    assert_int_equal(at_job, 3);
    /* a watch fires only once */
    row_put(s, 4, STORE_ALLOCS, alloc_new(2, 2, 4));
    assert_int_equal(at_table, 3);
    /* moving a row changes the index entry of its old node, too */
    row_put(s, 5, STORE_ALLOCS, alloc_new(1, 1, 3));
    assert_int_equal(at_node, 5);
    store_watch_key(&node, STORE_ALLOCS_BY_NODE, "node1", NULL);
    row_put(s, 6, STORE_ALLOCS, alloc_new(1, 3, 3));
    assert_int_equal(at_node, 6);
    store_watch_done(&node);
    store_watch_done(&node);
    store_watch_table(&table, STORE_JOBS);
}

static void snapshot_does_not_change(void **state)
{
    _cleanup_(store_freep) struct store *s = store_new();
    struct store_snapshot *sn;
    struct store_iter it;
    const struct nm_alloc *a;
    char id[64];
    int n = 0;

    (void)state;
    for (int i = 0; i < 1000; i++)
        row_put(s, (uint64_t)i + 1, STORE_ALLOCS, alloc_new(i, 1, 1));
    sn = store_snapshot_new(s);
    it = store_snapshot_scan(sn, STORE_ALLOCS);
    while ((a = store_next(&it)) != NULL) {
        assert_int_equal(strtol(a->id, NULL, 16), n);
        assert_string_equal(a->node_id, "node1");
        snprintf(id, sizeof id, "%s", a->id);
        row_put(s, 2000 + (uint64_t)n, STORE_ALLOCS, alloc_new(n, 2, 1));
        if (n % 3 == 0) {
            store_begin(s, 4000 + (uint64_t)n);
            store_delete(s, STORE_ALLOCS, store_alloc(s, id));
            store_end(s);
        }
        n++;
    }
    assert_int_equal(n, 1000);
    store_snapshot_free(sn);
    assert_int_equal(iter_count(store_allocs_by_node(s, "node2")), 666);
    assert_int_equal(iter_count(store_allocs_by_node(s, "node1")), 0);
}

/* The record of a planned allocation keeps no pointers into memory of the caller. */
static void alloc_record_has_its_own_memory(void **state)
{
    _cleanup_(store_freep) struct store *s = store_new();
    struct nm_alloc *a = alloc_new(1, 1, 1);
    const struct store_alloc *r;
    char *lent = nm_strdup("the name of a node");

    (void)state;
    a->node_name = lent;
    r = store_alloc_make(s, a);
    free(lent);
    for (int i = 0; i < 10000; i++)
        row_put(s, (uint64_t)i + 1, STORE_ALLOCS, alloc_new(i + 2, 1, 1));
    assert_string_equal(r->node_id, "node1");
    assert_ptr_equal(store_alloc_open(r), a);
    store_alloc_unref(r);
    nm_unref(a);
}

/* ---- loading whole tables ---------------------------------------------------------- */
static struct nm_eval *random_eval_new(int id, struct nm_rng *rng)
{
    static const char *const status[] = { "pending", "complete", "blocked" };
    struct nm_eval *e = NM_MAKE(nm_eval);
    struct nm_arena *a = nm_arena_of(e);

    e->id = nm_arena_printf(a, "%08x", id);
    e->namespace = nm_rng_below(rng, 4) ? "default" : "other";
    e->job_id = nm_arena_printf(a, "job-%d", (int)nm_rng_below(rng, 20));
    e->status = status[nm_rng_below(rng, 3)];
    e->create_index = nm_rng_below(rng, 50) + 1;
    return e;
}

static void check_same_rows(const struct store *a, const struct store *b)
{
    for (int ix = STORE_TABLES; ix <= STORE_INDEXES; ix++) {
        enum store_index_id of =
            ix == STORE_INDEXES ? STORE_BY_EVALS : (enum store_index_id)ix;
        struct store_iter x = store_scan(a, of, 0, NULL, NULL, NULL);
        struct store_iter y = store_scan(b, of, 0, NULL, NULL, NULL);
        const struct nm_eval *e, *f;

        do {
            e = store_next(&x);
            f = store_next(&y);
            assert_ptr_equal(e, f);
        } while (e);
    }
}

/* A table that is loaded as a whole equals one that was filled row by row, also after
 * further changes. */
static void loaded_table_equals_one_filled_by_row(void **state)
{
    static const int sizes[] = {
        0, 1, 2, 15, 16, 31, 32, 33, 500, 1023, 1024, 1025, 9000
    };
    struct nm_rng rng;

    (void)state;
    nm_rng_seed(&rng, 11);
    for (size_t k = 0; k < NM_COUNT(sizes); k++) {
        _cleanup_(store_freep) struct store *one = store_new(), *all = store_new();
        int n = sizes[k];
        const void **rows = nm_realloc(NULL, (size_t)n + 1, sizeof *rows);

        store_begin(one, 1);
        store_begin(all, 1);
        for (int i = 0; i < n; i++) {
            rows[i] = random_eval_new(2 * i, &rng);
            store_put(one, STORE_EVALS, rows[i]);
        }
        assert_true(store_load_table(all, STORE_EVALS, rows, (size_t)n));
        check_same_rows(one, all);
        for (int i = 0; i < n; i++) {
            struct nm_eval *more = random_eval_new(2 * i + 1, &rng);
            const void *gone = rows[nm_rng_below(&rng, (uint64_t)n)];

            store_put(one, STORE_EVALS, more);
            store_put(all, STORE_EVALS, more);
            nm_unref(more);
            assert_int_equal(store_delete(one, STORE_EVALS, gone),
                             store_delete(all, STORE_EVALS, gone));
        }
        check_same_rows(one, all);
        store_end(one);
        store_end(all);
        for (int i = 0; i < n; i++)
            nm_unref((void *)(uintptr_t)rows[i]);
        free(rows);
    }
}

static void unsorted_table_is_rejected(void **state)
{
    _cleanup_(store_freep) struct store *s = store_new();
    struct nm_rng rng;
    void *a, *b;

    (void)state;
    nm_rng_seed(&rng, 1);
    a = random_eval_new(1, &rng);
    b = random_eval_new(2, &rng);
    store_begin(s, 1);
    assert_false(store_load_table(s, STORE_EVALS, (const void *[]){ b, a }, 2));
    assert_false(store_load_table(s, STORE_EVALS, (const void *[]){ a, a }, 2));
    assert_int_equal(store_count(s, STORE_EVALS), 0);
    store_end(s);
    nm_unref(a);
    nm_unref(b);
}

/* Returns a node with enough attributes for a template. */
static struct nm_node *machine_new(const char *id, uint64_t core_mhz)
{
    struct nm_node *n = node_new_in_pool(id, "default");
    struct nm_arena *a = nm_arena_of(n);
    struct nm_topology *topology = NM_NEW(a, nm_topology);
    struct nm_core *core = NM_NEW(a, nm_core);

    for (int i = 0; i < 20; i++)
        nm_map_set(a, &n->attributes, nm_arena_printf(a, "a%d", i), i ? "same" : id);
    core->base_speed = core_mhz;
    nm_list_push(a, &topology->cores, core);
    n->node_resources = NM_NEW(a, nm_node_resources);
    n->node_resources->processors->topology = topology;
    n->node_resources->memory->memory_mb = (unsigned char)id[0];
    n->reserved_resources = NM_NEW(a, nm_node_reserved_resources);
    return n;
}

static void assert_node_is_stored(const struct store *s, const struct nm_node *n)
{
    struct nm_buf given = { 0 }, stored = { 0 };

    nm_msgpack_encode(&nm_node_schema, n, &given);
    nm_msgpack_encode(&nm_node_schema, store_node(s, n->id), &stored);
    assert_int_equal(stored.n, given.n);
    assert_memory_equal(stored.p, given.p, given.n);
    nm_buf_done(&given);
    nm_buf_done(&stored);
}

/* Node "b" is of the same kind as "a". The others differ in one detail each. */
static void nodes_share_only_equal_parts(void **state)
{
    struct nm_node *nodes[] = { machine_new("a", 3000), machine_new("b", 3000),
                                machine_new("c", 2000), machine_new("d", 3000),
                                machine_new("e", 3000), machine_new("f", 3000) };
    const void *rows[NM_COUNT(nodes)];

    (void)state;
    nodes[3]->reserved_resources->memory->memory_mb = 1;
    nodes[4]->attributes.k[5] = "other";
    nodes[5]->node_resources->cpu->reservable_cpu_cores.v = &(int64_t){ 0 }; /* not nil */
    memcpy(rows, nodes, sizeof rows);
    for (int is_loaded = 0; is_loaded < 2; is_loaded++) {
        _cleanup_(store_freep) struct store *s = store_new();
        const struct nm_node *a, *b;

        store_begin(s, 1);
        if (is_loaded)
            assert_true(store_load_table(s, STORE_NODES, rows, NM_COUNT(rows)));
        for (size_t i = 0; !is_loaded && i < NM_COUNT(rows); i++)
            store_put(s, STORE_NODES, rows[i]);
        store_end(s);
        for (size_t i = 0; i < NM_COUNT(nodes); i++)
            assert_node_is_stored(s, nodes[i]);
        a = store_node(s, "a");
        b = store_node(s, "b");
        assert_ptr_equal(a->node_resources->processors, b->node_resources->processors);
        assert_true(nm_arena_size(nm_arena_of(b)) < nm_arena_size(nm_arena_of(nodes[1])));
        assert_ptr_equal(a->attributes.v[1], b->attributes.v[1]);
    }
    for (size_t i = 0; i < NM_COUNT(nodes); i++)
        nm_unref(nodes[i]);
}

static void nodes_outlive_their_templates(void **state)
{
    _cleanup_(store_freep) struct store *s = store_new();

    (void)state;
    for (int round = 0; round < 2; round++)
        for (uint64_t i = 1; i < 600; i++) {
            _cleanup_free_ char *id = nm_asprintf("%d", (int)i);
            struct nm_node *n = machine_new(id, i);

            if (!round)
                store_put_node(s, i, n);
            assert_node_is_stored(s, n);
            nm_unref(n);
        }
}

static void job_put(struct store *s, const char *namespace, const char *id,
                    uint64_t index)
{
    struct nm_job *j = NM_MAKE(nm_job);

    j->namespace = namespace;
    j->id = id;
    j->modify_index = index;
    row_put(s, index, STORE_JOBS, j);
}

/* The cache of recent rows has one slot for equal IDs of different namespaces. */
static void recent_rows_are_never_outdated(void **state)
{
    _cleanup_(store_freep) struct store *s = store_new();
    _cleanup_(store_freep) struct store *other = store_new();

    (void)state;
    job_put(s, "a", "web", 1);
    job_put(s, "b", "web", 2);
    job_put(s, "a", "web", 3);
    assert_int_equal(store_job(s, "a", "web")->modify_index, 3);
    assert_int_equal(store_job(s, "b", "web")->modify_index, 2);
    assert_null(store_job(s, "c", "web"));
    store_begin(s, 4);
    store_delete(s, STORE_JOBS, store_job(s, "a", "web"));
    store_end(s);
    assert_null(store_job(s, "a", "web"));
    job_put(s, "b", "web", 5);
    job_put(other, "b", "db", 1);
    store_swap(s, other);
    assert_null(store_job(s, "b", "web"));
    store_clear(other);
    job_put(other, "b", "db", 1);
    assert_null(store_job(other, "b", "web"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(loaded_table_equals_one_filled_by_row),
        cmocka_unit_test(unsorted_table_is_rejected),
        cmocka_unit_test(recent_rows_are_never_outdated),
        cmocka_unit_test(rows_are_found_by_each_index),
        cmocka_unit_test(random_writes_match_a_simple_table),
        cmocka_unit_test(held_iterator_continues_after_writes),
        cmocka_unit_test(watch_fires_once_for_its_rows),
        cmocka_unit_test(snapshot_does_not_change),
        cmocka_unit_test(alloc_record_has_its_own_memory),
        cmocka_unit_test(nodes_share_only_equal_parts),
        cmocka_unit_test(nodes_outlive_their_templates),
        cmocka_unit_test(text_keys_keep_the_order),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
