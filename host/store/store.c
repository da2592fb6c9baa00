/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the tables of the store: puts, deletes, index numbers and snapshots. store.h
 * lists the invariants. */
#include "store/internal.h"

#define P(object, member, kind)                                                          \
    {                                                                                    \
        offsetof(struct object, member), STORE_##kind                                    \
    }
#define P_NONE                                                                           \
    {                                                                                    \
        0, STORE_STR                                                                     \
    }
const struct store_index_def store_defs[STORE_INDEXES] = {
#define OPT true
#define T(id, object, name, count, ...)                                                  \
    [STORE_BY_##id] = { STORE_##id, true, false, count, { __VA_ARGS__ } },
#define X(...)
#include "store/tables.tbl.h"
#undef T
#undef X
#define T(...)
#define X(id, table, object, flags, count, ...)                                          \
    [STORE_##id] = { STORE_##table, false, flags, count, { __VA_ARGS__ } },
#include "store/tables.tbl.h"
#undef T
#undef X
#undef OPT
};

static const struct {
    const char *name;
    const struct nomad_schema *schema;
} tables[STORE_TABLES] = {
#define T(id, object, name, ...) [STORE_##id] = { name, &object##_schema },
#define X(...)
#include "store/tables.tbl.h"
#undef T
#undef X
};

const char *store_table_name(enum store_table table)
{
    return tables[table].name;
}

const struct nomad_schema *store_table_schema(enum store_table table)
{
    return tables[table].schema;
}

int store_table_find(const char *name)
{
    for (int t = 0; t < STORE_TABLES; t++) {
        if (nm_streq(tables[t].name, name))
            return t;
    }
    return -1;
}

struct store *store_new(void)
{
    struct store *store = nm_alloc(sizeof *store);

    for (int i = 0; i < STORE_INDEXES; i++) {
        store->tree[i].def = &store_defs[i];
        store->tree[i].owns = store_defs[i].primary;
    }
    nm_list_init(&store->fired);
    store->heap = alloc_heap_new();
    store->recent = recent_new();
    store->usage = usages_new();
    store->sizes = namespace_sizes_new();
    store->removal_index = nm_map_new();
    store->node_templates = node_templates_new();
    store->scheduler_default = NM_MAKE(nm_scheduler_configuration);
    store->scheduler_default->scheduler_algorithm = "binpack";
    store->scheduler_default->preemption_config->system_scheduler_enabled = true;
    store->autopilot_default = NM_MAKE(nm_autopilot_config);
    store->autopilot_default->cleanup_dead_servers = true;
    store->autopilot_default->server_stabilization_time.ns = 10 * NM_SECOND;
    store->autopilot_default->last_contact_threshold.ns = 200 * NM_MILLISECOND;
    store->autopilot_default->max_trailing_logs = 250;
    return store;
}

uint64_t store_job_version_limit(const struct store *store)
{
    const struct nm_cluster_metadata *metadata = store_cluster_meta(store);

    return metadata && metadata->job_versions ? metadata->job_versions
                                              : STORE_JOB_VERSIONS_DEFAULT;
}

static void store_free_retired(struct store *store)
{
    for (size_t i = 0; i < store->retired_n; i++)
        row_unref(store->retired[i].table, store->retired[i].p);
    store->retired_n = 0;
}

void store_retire_row(struct store *store, enum store_table table, const void *row)
{
    if (store->retired_n == store->retired_cap) {
        store->retired_cap = store->retired_cap ? store->retired_cap * 2 : 64;
        store->retired =
            nm_realloc(store->retired, store->retired_cap, sizeof *store->retired);
    }
    store->retired[store->retired_n++] = (struct store_row){ table, row };
}

void store_free(struct store *store)
{
    if (!store)
        return;
    watch_clear(store);
    for (int i = STORE_INDEXES - 1; i >= 0; i--)
        tree_clear(&store->tree[i]);
    store_free_retired(store);
    free(store->retired);
    free(store->recent);
    usages_free(store->usage);
    namespace_sizes_free(store->sizes);
    nm_map_free(store->removal_index);
    alloc_heap_free(store->heap);
    node_templates_free(store->node_templates);
    nm_unref(store->scheduler_default);
    nm_unref(store->autopilot_default);
    free(store);
}

size_t store_count(const struct store *store, enum store_table table)
{
    return store->tree[table].count;
}

uint64_t store_index(const struct store *store, enum store_table table)
{
    return store->index[table];
}

uint64_t store_latest_index(const struct store *store)
{
    return store->latest;
}

uint64_t store_entry_index(const struct store *store)
{
    return store->writing;
}

void store_begin(struct store *store, uint64_t index)
{
    assert(!store->writing && index > 0);
    store_free_retired(store);
    alloc_heap_settle(store->heap);
    store->writing = index;
}

void store_end(struct store *store)
{
    assert(store->writing);
    if (store->writing > store->latest)
        store->latest = store->writing;
    store->writing = 0;
    watch_fire(store);
}

static bool row_is_indexed(const struct store_index_def *definition, const void *obj)
{
    return !definition->optional ||
           !nm_empty(
               *(const char *const *)((const char *)obj + definition->part[0].offset));
}

/* Updates the secondary indexes. They hold borrowed pointers, so `old_` must be removed
 * from them before it is freed. */
static void store_update_indexes(struct store *store, enum store_table table,
                                 const void *old_, const void *new_)
{
    for (int i = STORE_TABLES; i < STORE_INDEXES; i++) {
        const struct store_index_def *definition = &store_defs[i];

        if (definition->table != table)
            continue;
        if (old_ && row_is_indexed(definition, old_) &&
            !(new_ && row_is_indexed(definition, new_) &&
              tree_cmp(definition, old_, new_) == 0))
            tree_delete(&store->tree[i], old_);
        if (new_ && row_is_indexed(definition, new_))
            tree_put(&store->tree[i], new_);
    }
}

static void store_call_hooks(struct store *store, enum store_table table,
                             const void *old_, const void *new_)
{
    usage_update(store, table, old_, new_, store->writing);
    for (size_t i = 0; i < store->hooks_n; i++)
        store->hook[i].fn((int)table, old_, new_, store->writing, store->hook[i].arg);
}

static void store_row_changed(struct store *store, enum store_table table,
                              const void *old_, const void *new_)
{
    store->index[table] = NM_MAX(store->index[table], store->writing);
    watch_touch(store, table, old_, new_);
    store_call_hooks(store, table, old_, new_);
}

/* Returns the row that the tree stores for an object, with a new reference. */
static const void *row_make(struct store *store, enum store_table table, const void *obj)
{
    assert(obj && table < STORE_TABLES);
    if (table == STORE_NODES)
        return node_make_row(store->node_templates, obj);
    return table == STORE_ALLOCS ? (const void *)alloc_put(store->heap, obj)
                                 : nm_ref_(obj);
}

static void store_put_row(struct store *store, enum store_table table, const void *row)
{
    const void *old;

    assert(store->writing);
    old = tree_put(&store->tree[table], row);
    recent_put(store->recent, table, row);
    store_update_indexes(store, table, old, row);
    store_row_changed(store, table, old, row);
    if (old)
        store_retire_row(store, table, old);
}

void store_put(struct store *store, enum store_table table, const void *obj)
{
    store_put_row(store, table, row_make(store, table, obj));
}

void store_put_alloc_record(struct store *store, const struct store_alloc *row)
{
    store_put_row(store, STORE_ALLOCS, store_alloc_ref(row));
}

void store_put_quiet(struct store *store, enum store_table table, const void *obj)
{
    const void *old, *row = row_make(store, table, obj);

    assert(store->writing);
    old = tree_put(&store->tree[table], row);
    recent_put(store->recent, table, row);
    store_update_indexes(store, table, old, row);
    store_call_hooks(store, table, old, row);
    if (old)
        store_retire_row(store, table, old);
}

bool store_delete(struct store *store, enum store_table table, const void *obj)
{
    struct store_alloc key;
    const void *old;

    assert(store->writing);
    if (table == STORE_ALLOCS) {
        alloc_key(obj, &key);
        obj = &key;
    }
    old = tree_delete(&store->tree[table], obj);
    if (!old)
        return false;
    recent_remove(store->recent, table, old);
    store_update_indexes(store, table, old, NULL);
    if (table == STORE_ALLOCS)
        nm_map_put(store->removal_index, ((const struct store_alloc *)old)->node_id,
                   (void *)(uintptr_t)store->writing);
    else if (table == STORE_NODES)
        nm_map_del(store->removal_index, ((const struct nm_node *)old)->id);
    store_row_changed(store, table, old, NULL);
    store_retire_row(store, table, old);
    return true;
}

uint64_t store_alloc_removal_index(const struct store *store, const char *node_id)
{
    return NM_MAX((uint64_t)(uintptr_t)nm_map_get(store->removal_index, node_id),
                  store->loaded_index);
}

void store_touch(struct store *store, enum store_table table)
{
    assert(store->writing);
    store->index[table] = NM_MAX(store->index[table], store->writing);
    watch_touch_table(store, table);
}

/* The reset index of a region that has only copies of ACL objects. No bootstrap has this
 * index, and logins do not change it. */
#define COPIED_RESET_INDEX 1

/* Replication copies no record of the bootstrap, but its region can become authoritative.
 * The index of a table also counts if all its rows were deleted. */
uint64_t store_acl_reset_index(const struct store *store)
{
    if (store_index(store, STORE_ACL_BOOTSTRAP))
        return store_index(store, STORE_ACL_BOOTSTRAP);
    if (store_index(store, STORE_ACL_TOKENS) || store_index(store, STORE_ACL_POLICIES) ||
        store_index(store, STORE_ACL_AUTH_METHODS))
        return COPIED_RESET_INDEX;
    return 0;
}

void store_set_index(struct store *store, enum store_table table, uint64_t index)
{
    store->index[table] = index;
    store->latest = NM_MAX(store->latest, index);
    if (table == STORE_ALLOCS)
        store->loaded_index = index;
}

void store_clear(struct store *store)
{
    assert(!store->writing && !store->hooks_n);
    store_free_retired(store);
    for (int i = STORE_INDEXES - 1; i >= 0; i--)
        tree_clear(&store->tree[i]);
    free(store->recent);
    store->recent = recent_new();
    usages_free(store->usage);
    store->usage = usages_new();
    namespace_sizes_free(store->sizes);
    store->sizes = namespace_sizes_new();
    nm_map_free(store->removal_index);
    store->removal_index = nm_map_new();
    store->loaded_index = 0;
    memset(store->index, 0, sizeof store->index);
    store->latest = 0;
}

/* ---- replacing the whole state ----------------------------------------------------- */

#define SWAP(a, b)                                                                       \
    do {                                                                                 \
        typeof(a) was_ = (a);                                                            \
        (a) = (b);                                                                       \
        (b) = was_;                                                                      \
    } while (0)

void store_swap(struct store *store, struct store *beside)
{
    assert(!store->writing && !beside->writing && !beside->hooks_n && !beside->chans);
    for (int i = 0; i < STORE_INDEXES; i++) {
        uint64_t writes = store->tree[i].writes + beside->tree[i].writes;

        SWAP(store->tree[i], beside->tree[i]);
        /* makes open iterators search their position again */
        store->tree[i].writes = writes + 1;
    }
    for (int t = 0; t < STORE_TABLES; t++)
        SWAP(store->index[t], beside->index[t]);
    SWAP(store->latest, beside->latest);
    SWAP(store->heap, beside->heap);
    SWAP(store->recent, beside->recent);
    SWAP(store->usage, beside->usage);
    SWAP(store->sizes, beside->sizes);
    for (size_t i = 0; i < NM_COUNT(store->jobs_by_status); i++)
        SWAP(store->jobs_by_status[i], beside->jobs_by_status[i]);
    SWAP(store->removal_index, beside->removal_index);
    SWAP(store->loaded_index, beside->loaded_index);
    SWAP(store->retired, beside->retired);
    SWAP(store->retired_n, beside->retired_n);
    SWAP(store->retired_cap, beside->retired_cap);
    store->generation++;
    watch_touch_all(store);
}

uint64_t store_generation(const struct store *store)
{
    return store->generation;
}

bool store_watch_fire_some(struct store *store, size_t n)
{
    return watch_fire_some(store, n);
}

bool store_free_some(struct store *store, size_t n)
{
    assert(!store->hooks_n && !store->chans);
    for (int i = STORE_INDEXES - 1; i >= 0; i--)
        if (!tree_clear_some(&store->tree[i], &n))
            return false;
    store_free(store);
    return true;
}

void store_on_change(struct store *store, store_change_fn *fn, void *arg)
{
    assert(store->hooks_n < STORE_HOOKS_MAX);
    store->hook[store->hooks_n].fn = fn;
    store->hook[store->hooks_n++].arg = arg;
}

/* ---- snapshots --------------------------------------------------------------------- */

struct store_snapshot {
    const struct store *store;
    struct store_tree tree[STORE_TABLES];
    uint64_t index[STORE_TABLES];
};

struct store_snapshot *store_snapshot_new(struct store *store)
{
    struct store_snapshot *sn = nm_alloc(sizeof *sn);

    sn->store = store;
    for (int t = 0; t < STORE_TABLES; t++)
        sn->tree[t] = tree_share(&store->tree[t]);
    memcpy(sn->index, store->index, sizeof sn->index);
    return sn;
}

void store_snapshot_free(struct store_snapshot *sn)
{
    if (!sn)
        return;
    for (int t = 0; t < STORE_TABLES; t++)
        tree_clear(&sn->tree[t]);
    free(sn);
}

bool store_snapshot_free_some(struct store_snapshot *sn, size_t n)
{
    for (int t = 0; t < STORE_TABLES; t++)
        if (!tree_clear_some(&sn->tree[t], &n))
            return false;
    free(sn);
    return true;
}

struct store_iter store_snapshot_scan(const struct store_snapshot *sn,
                                      enum store_table table)
{
    return (struct store_iter){ .store = sn->store,
                                .tree = &sn->tree[table],
                                .def = &store_defs[table] };
}

uint64_t store_snapshot_index(const struct store_snapshot *sn, enum store_table table)
{
    return sn->index[table];
}
