/* SPDX-License-Identifier: Apache-2.0 */
/* Estimates the memory that the objects of each namespace use, for namespace_max_size.
 * The sizes are derived data: snapshots do not contain them.
 *
 * [N1] Versions, children and allocations share the arenas of jobs. Such an arena counts
 *      once, until the last row that refers to it is removed.
 * [N2] Each other row with a member Namespace counts with its contents. A stored row does
 *      not change its size, so its removal subtracts the same number.
 * [N3] Each child also counts with the groups that it shares. A snapshot repeats them,
 *      and a restore cannot always share them again.
 * [N4] For the same reason, a copy of another job counts with all that it shares while an
 *      allocation holds it. The number of the other copies has a limit.
 * [N5] An allocation itself counts when it has ended. The nodes limit the number of live
 *      ones, so only their bytes beyond STORE_LIVE_ALLOC_FREE_BYTES count.
 * [N6] An evaluation unpacks the allocations of its job, so a long history counts more.
 *      One result for each instance is exempt: an unfinished batch job needs them all. */
#include "store/internal.h"

#include <uthash.h>

/* Arenas are spread over several hash tables, so that resizing one of them is quick. */
#define ARENA_TABLES 256u
#define SHORT_HISTORY_BYTES (32 << 20) /* [N6] */
#define EXEMPT_RESULT_BYTES_MAX 2048
#define UNPACKED_FACTOR 16

struct namespace_size {
    int64_t bytes, row_count;
};

struct counted_arena {
    struct counted_arena_key {
        const struct nm_arena *arena;
        const struct namespace_size *size;
    } key;
    int64_t bytes, row_count;
    int64_t groups_bytes; /* [N3] of the groups in this arena; 0: not measured */
    /* [N4] allocations that hold the job in this arena, and the bytes that it shares */
    int64_t alloc_count, shared_bytes;
    UT_hash_handle hh;
};

/* [N6] The ended allocations of all versions of a job. */
struct job_history {
    struct job_history_key {
        const char *namespace, *job_id; /* Equal texts of records have one address. */
    } key;
    int64_t bytes, count;
    int64_t instance_count; /* largest of the counted versions; 0: not counted */
    uint64_t counted_version;
    UT_hash_handle hh;
};

struct namespace_sizes {
    int64_t total_bytes;
    struct nm_map *by_name; /* struct namespace_size, for each namespace that has rows */
    struct counted_arena *arenas[ARENA_TABLES];
    struct job_history *histories[ARENA_TABLES];
    size_t name_offset[STORE_TABLES]; /* of the member Namespace; 0: there is none */
};

struct namespace_sizes *namespace_sizes_new(void)
{
    struct namespace_sizes *sizes = nm_alloc(sizeof *sizes);

    sizes->by_name = nm_map_new();
    for (int table = 0; table < STORE_TABLES; table++) {
        const struct nomad_schema *schema = store_table_schema((enum store_table)table);

        for (uint32_t i = 0; i < schema->n; i++)
            if (schema->fields[i].kind == NM_K_STRING &&
                nm_streq(schema->fields[i].api, "Namespace"))
                sizes->name_offset[table] = schema->fields[i].offset;
    }
    return sizes;
}

void namespace_sizes_free(struct namespace_sizes *sizes)
{
    for (size_t i = 0; i < ARENA_TABLES; i++) {
        struct counted_arena *counted = sizes->arenas[i], *next;
        struct job_history *history = sizes->histories[i], *next_history;

        HASH_CLEAR(hh, sizes->arenas[i]);
        for (; counted; counted = next) {
            next = counted->hh.next;
            free(counted);
        }
        HASH_CLEAR(hh, sizes->histories[i]);
        for (; history; history = next_history) {
            next_history = history->hh.next;
            free(history);
        }
    }
    for (struct nm_map_iter iter = { 0 }; nm_map_next(sizes->by_name, &iter);)
        free(iter.val);
    nm_map_free(sizes->by_name);
    free(sizes);
}

int64_t store_namespace_bytes(const struct store *store, const char *namespace)
{
    const struct namespace_size *size =
        nm_map_get(store->sizes->by_name, nm_s(namespace));

    return size ? size->bytes : 0;
}

int64_t store_all_namespace_bytes(const struct store *store)
{
    return store->sizes->total_bytes;
}

/* ---- the contents of a row [N2] ---------------------------------------------------- */

static size_t texts_measure(const char *const *texts, size_t count)
{
    size_t bytes = count * sizeof *texts;

    for (size_t i = 0; i < count; i++)
        bytes += strlen(nm_s(texts[i]));
    return bytes;
}

static size_t value_measure(const struct nm_value *value)
{
    size_t bytes = sizeof *value;

    if (value && value->type == NM_STRING)
        return bytes + value->len;
    if (!value || (value->type != NM_LIST && value->type != NM_MAP))
        return bytes;
    for (size_t i = 0; i < value->n; i++)
        bytes += sizeof(void *) + value_measure(value->v[i]);
    return value->type == NM_MAP ? bytes + texts_measure(value->k, value->n) : bytes;
}

static size_t contents_measure(const struct nomad_schema *schema, const void *object);

static size_t objects_measure(const struct nomad_schema *schema, void *const *objects,
                              size_t count)
{
    size_t bytes = count * sizeof *objects;

    /* These are small, and each report of a node would read thousands of them. */
    if (schema == &nm_task_group_summary_schema || schema == &nm_deployment_state_schema)
        return bytes + count * schema->object_size;
    for (size_t i = 0; i < count; i++)
        if (objects[i])
            bytes += schema->object_size + contents_measure(schema, objects[i]);
    return bytes;
}

static size_t member_measure(const struct nomad_field *field, const void *member)
{
    const nomad_strings *strings = member;
    const nomad_map *map = member;
    const nm_strings_map *strings_map = member;
    const nm_list *list = member;
    const nm_dict *dict = member;
    const nm_dict_list *lists = member;
    size_t bytes = 0;

    switch (field->kind) {
    case NM_K_STRING:
        return strlen(nm_s(*(const char *const *)member));
    case NM_K_BYTES:
        return ((const nm_bytes *)member)->n;
    case NM_K_INTS:
        return ((const nm_ints *)member)->n * sizeof(int64_t);
    case NM_K_STRINGS:
        return texts_measure(strings->v, strings->n);
    case NM_K_ANY:
        return value_measure(*(const struct nm_value *const *)member);
    case NM_K_EMBED:
        return contents_measure(field->sub, member);
    case NM_K_BLOCK:
        return objects_measure(field->sub, member, 1);
    case NM_K_LIST:
        return objects_measure(field->sub, list->v, list->n);
    case NM_K_MAP:
        bytes = texts_measure(map->v, map->n);
        break;
    case NM_K_INTMAP:
    case NM_K_UINTMAP:
    case NM_K_BOOLMAP:
    case NM_K_FLOATMAP:
        bytes = map->n * sizeof(int64_t);
        break;
    case NM_K_STRINGSMAP:
        for (uint32_t i = 0; i < strings_map->n; i++)
            bytes += texts_measure(strings_map->v[i].v, strings_map->v[i].n);
        break;
    case NM_K_DICT:
        bytes = objects_measure(field->sub, dict->v, dict->n);
        break;
    case NM_K_DICTLIST:
        for (uint32_t i = 0; i < lists->n; i++)
            bytes += objects_measure(field->sub, lists->v[i].v, lists->v[i].n);
        break;
    default:
        return 0;
    }
    /* Each kind of map begins with its count and its keys. */
    return bytes + texts_measure(map->k, map->n);
}

/* Returns the bytes to which the members of an object point. */
static size_t contents_measure(const struct nomad_schema *schema, const void *object)
{
    size_t bytes = 0;

    for (uint32_t i = 0; i < schema->n; i++)
        bytes += member_measure(&schema->fields[i],
                                (const char *)object + schema->fields[i].offset);
    return bytes;
}

size_t store_measure_object(const struct nomad_schema *schema, const void *object)
{
    return contents_measure(schema, object);
}

/* ---- counting ---------------------------------------------------------------------- */

/* Returns the sum of the counts of the job's groups, and at least 1. */
static int64_t job_count_instances(const struct nm_job *job)
{
    int64_t count = 0;

    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        if (group && group->count > 0)
            count += NM_MIN(group->count, INT32_MAX);
    }
    return NM_MAX(count, 1);
}

/* Returns the size with which the ended allocations count [N5], [N6]. */
static int64_t history_weigh(const struct job_history *history)
{
    int64_t bytes = history->bytes, result_bytes, exempt_bytes;

    if (bytes <= SHORT_HISTORY_BYTES)
        return bytes;
    result_bytes = NM_MIN(bytes / history->count + 1, EXEMPT_RESULT_BYTES_MAX);
    exempt_bytes = result_bytes * NM_MIN(history->instance_count, history->count);
    exempt_bytes = NM_MAX(exempt_bytes, SHORT_HISTORY_BYTES);
    return bytes + UNPACKED_FACTOR * NM_MAX(bytes - exempt_bytes, 0);
}

static void sizes_count_ended(struct namespace_sizes *sizes, struct namespace_size *size,
                              const struct store_alloc *alloc, int sign)
{
    int64_t bytes = (int64_t)alloc_measure(alloc);
    struct job_history_key key = { alloc->namespace, alloc->job_id };
    struct job_history **table =
        &sizes->histories[(nm_hash64(&key, sizeof key, 0) >> 32) % ARENA_TABLES];
    struct job_history *history;

    HASH_FIND(hh, *table, &key, sizeof key, history);
    if (!history) {
        history = nm_alloc(sizeof *history);
        history->key = key;
        HASH_ADD(hh, *table, key, sizeof key, history);
    }
    size->bytes -= history_weigh(history);
    history->bytes += sign * bytes;
    history->count += sign;
    if (history->bytes > SHORT_HISTORY_BYTES && alloc->job &&
        (!history->instance_count || history->counted_version != alloc->job->version)) {
        int64_t instance_count = job_count_instances(alloc->job);

        history->instance_count = NM_MAX(history->instance_count, instance_count);
        history->counted_version = alloc->job->version;
    }
    size->bytes += history_weigh(history);
    if (history->count > 0)
        return;
    HASH_DEL(*table, history);
    free(history);
}

/* [N1] Adds (sign 1) or removes (sign -1) one row that refers to the arena. The first
 * row adds `extra_bytes` to the arena's size. Returns NULL after the last row. */
static struct counted_arena *sizes_count_arena(struct namespace_sizes *sizes,
                                               struct namespace_size *size,
                                               const struct nm_arena *arena,
                                               int64_t extra_bytes, int sign)
{
    struct counted_arena_key key = { arena, size };
    struct counted_arena **table =
        &sizes->arenas[(nm_hash64(&key, sizeof key, 0) >> 32) % ARENA_TABLES];
    struct counted_arena *counted;

    HASH_FIND(hh, *table, &key, sizeof key, counted);
    if (!counted) {
        counted = nm_alloc(sizeof *counted);
        counted->key = key;
        counted->bytes = (int64_t)nm_arena_size(arena) + extra_bytes;
        HASH_ADD(hh, *table, key, sizeof key, counted);
        size->bytes += counted->bytes;
    }
    counted->row_count += sign;
    if (counted->row_count > 0)
        return counted;
    size->bytes -= counted->bytes + counted->shared_bytes;
    HASH_DEL(*table, counted);
    free(counted);
    return NULL;
}

static void sizes_count_job(struct namespace_sizes *sizes, struct namespace_size *size,
                            const struct nm_job *job, bool is_of_alloc, int sign)
{
    const nm_list *groups = &job->task_groups;
    struct counted_arena *shared = NULL, *own;
    int64_t extra_bytes = 0;

    if (groups->n && groups->v[0] && nm_arena_of(groups->v[0]) != nm_arena_of(job))
        shared = sizes_count_arena(sizes, size, nm_arena_of(groups->v[0]), 0, sign);
    if (shared && !nm_empty(job->parent_id)) { /* [N3] */
        if (!shared->groups_bytes)
            shared->groups_bytes =
                (int64_t)objects_measure(&nm_task_group_schema, groups->v, groups->n);
        extra_bytes = shared->groups_bytes;
    }
    own = sizes_count_arena(sizes, size, nm_arena_of(job), extra_bytes, sign);
    if (own && shared && is_of_alloc && nm_empty(job->parent_id)) { /* [N4] */
        own->alloc_count += sign;
        size->bytes -= own->shared_bytes;
        own->shared_bytes = own->alloc_count ? shared->bytes : 0;
        size->bytes += own->shared_bytes;
    }
}

static void sizes_count_row(struct namespace_sizes *sizes, enum store_table table,
                            const void *row, int sign)
{
    const struct nomad_schema *schema = store_table_schema(table);
    const struct store_alloc *alloc = table == STORE_ALLOCS ? row : NULL;
    const void *member = alloc ? (const void *)&alloc->namespace
                               : (const char *)row + sizes->name_offset[table];
    const char *name = nm_s(*(const char *const *)member);
    struct namespace_size *size = nm_map_get(sizes->by_name, name);

    if (!size) {
        size = nm_alloc(sizeof *size);
        nm_map_put(sizes->by_name, name, size);
    }
    sizes->total_bytes -= size->bytes;
    if (alloc) {
        if (alloc->job)
            sizes_count_job(sizes, size, alloc->job, true, sign);
        if (alloc->is_terminal)
            sizes_count_ended(sizes, size, alloc, sign);
        else
            size->bytes +=
                sign * STORE_LIVE_ALLOC_WEIGHT * ((int64_t)alloc->excess_kib << 10);
    } else if (schema == &nm_job_schema) {
        sizes_count_job(sizes, size, row, false, sign);
    } else {
        size_t bytes = schema->object_size + contents_measure(schema, row);

        size->bytes += sign * (int64_t)bytes;
    }
    sizes->total_bytes += size->bytes;
    size->row_count += sign;
    if (size->row_count == 0)
        free(nm_map_del(sizes->by_name, name));
}

void namespace_sizes_update(struct namespace_sizes *sizes, enum store_table table,
                            const void *old, const void *now)
{
    if (table == STORE_ALLOCS && old && now) {
        const struct store_alloc *before = old, *after = now;

        if (before->job == after->job && !before->is_terminal && !after->is_terminal &&
            nm_streq(before->namespace, after->namespace) &&
            before->excess_kib == after->excess_kib)
            return;
    }
    if (old == now || !sizes->name_offset[table])
        return;
    if (now)
        sizes_count_row(sizes, table, now, 1);
    if (old)
        sizes_count_row(sizes, table, old, -1);
}
