/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the lists and maps in the requests of tenants and nodes, so that one request
 * cannot block the event loop for minutes.
 *
 * A tenant's list or map is charged for comparing all of its entries with each other, and
 * a request has one budget for the sum. This also bounds a loop over one list inside a
 * loop over another one, because a * b <= (a * a + b * b) / 2. The code follows the
 * schema, so it covers new methods and members. Free-form values cost nothing: their maps
 * have a hash index, and servers do not search their lists.
 *
 * An entry in the request of a node can cost a signature or a row of the state. So these
 * requests have limits for each method, for their longest list and for their size. */
#include "endpoints/list_budget.h"

#include <inttypes.h>

#include "acl/acl.h"

#define ENTRIES_MAX 16384 /* of a request's only list */
#define COST_MAX ((uint64_t)ENTRIES_MAX * ENTRIES_MAX)
/* A comparison of this many bytes counts as one more comparison. */
#define COMPARISON_BYTES 256
/* Each entry of a list or map adds this to the size of a request, besides its texts. */
#define ENTRY_BYTES 32
/* Allowance for the names of members in an encoded request. */
#define ENCODING_BYTES (2u << 20)
#define MEMBER_BYTES 12 /* average of a member's name in an encoded job */
#define WRITE_BYTES_MAX (1u << 20)
#define SHORTENED_ENTRIES_MAX 16u

struct node_limit {
    uint64_t entries; /* of each list or map */
    uint64_t bytes;
};

static const struct node_limit unlimited = { UINT64_MAX, UINT64_MAX };
static const struct node_limit node_limit_default = { 4096, 1u << 20 };

/* The limits must allow the largest task group (jobspec/validate/validate_size.c). */
static const struct node_limit node_limits[RPC_METHODS_N] = {
    [RPC_alloc_sign_identities] = { 2048, 1u << 20 },
    [RPC_service_upsert] = { 4096, 8u << 20 },
    [RPC_node_register] = { 65536, 8u << 20 },
    [RPC_node_update_drain] = { 65536, 8u << 20 },
    /* Nomad's client fetches and reports all of its allocations in one call. */
    [RPC_alloc_get_allocs] = { 65536, 8u << 20 },
    /* Jobs influence this size, and must not be able to block the reports of a node. The
     * method reads the reports in several loop iterations. */
    [RPC_node_update_alloc] = { 65536, UINT64_MAX },
};

struct list_cost {
    const struct node_limit *node_limit; /* NULL for the request of a tenant */
    uint64_t longest_count, bytes, member_count;
    uint64_t total;
    /* the most expensive list */
    uint64_t largest;
    uint32_t largest_count;
    const char *largest_name;
};

static uint64_t cost_add_object(struct list_cost *cost, const struct nomad_schema *schema,
                                const void *object);

static bool cost_exceeds_node_limit(const struct list_cost *cost)
{
    return cost->node_limit && (cost->longest_count > cost->node_limit->entries ||
                                cost->bytes > cost->node_limit->bytes);
}

static void cost_count_entries(struct list_cost *cost, uint64_t count)
{
    cost->longest_count = NM_MAX(cost->longest_count, count);
    cost->bytes += count * ENTRY_BYTES;
}

/* Adds the texts to the size of the request, and returns their bytes. */
static uint64_t cost_count_texts(struct list_cost *cost, const char *const *texts,
                                 size_t count)
{
    uint64_t bytes = 0;

    for (size_t i = 0; i < count; i++)
        bytes += strlen(nm_s(texts[i]));
    cost->bytes += bytes;
    return bytes;
}

static void cost_count_value(struct list_cost *cost, const struct nm_value *value)
{
    if (value && value->type == NM_STRING)
        cost->bytes += value->len;
    if (!value || (value->type != NM_LIST && value->type != NM_MAP))
        return;
    cost_count_entries(cost, value->n);
    if (value->type == NM_MAP)
        cost_count_texts(cost, value->k, value->n);
    for (size_t i = 0; i < value->n && !cost_exceeds_node_limit(cost); i++)
        cost_count_value(cost, value->v[i]);
}

static void cost_add(struct list_cost *cost, const struct nomad_field *field,
                     uint32_t count, uint64_t bytes)
{
    uint64_t comparisons = count * (count + bytes / COMPARISON_BYTES);

    cost->total += comparisons;
    if (comparisons > cost->largest) {
        cost->largest = comparisons;
        cost->largest_count = count;
        cost->largest_name = field->api;
    }
}

static void cost_add_texts(struct list_cost *cost, const struct nomad_field *field,
                           const char *const *texts, uint32_t count)
{
    cost_count_entries(cost, count);
    cost_add(cost, field, count, cost_count_texts(cost, texts, count));
}

static void cost_add_blocks(struct list_cost *cost, const struct nomad_field *field,
                            const nm_list *blocks)
{
    uint64_t bytes = 0;

    cost_count_entries(cost, blocks->n);
    for (uint32_t i = 0; i < blocks->n; i++)
        bytes += cost_add_object(cost, field->sub, blocks->v[i]);
    cost_add(cost, field, blocks->n, bytes);
}

static void cost_add_member(struct list_cost *cost, const struct nomad_field *field,
                            const void *member)
{
    const nomad_strings *strings = member;
    const nomad_map *map = member;
    const nm_int_map *integers = member;
    const nm_float_map *floats = member;
    const nm_strings_map *string_lists = member;
    const nm_dict *blocks = member;
    const nm_dict_list *block_lists = member;

    switch (field->kind) {
    case NM_K_EMBED:
        cost_add_object(cost, field->sub, member);
        break;
    case NM_K_BLOCK:
        cost_add_object(cost, field->sub, *(const void *const *)member);
        break;
    case NM_K_LIST:
        cost_add_blocks(cost, field, member);
        break;
    case NM_K_STRINGS:
        cost_add_texts(cost, field, strings->v, strings->n);
        break;
    case NM_K_BYTES:
        cost->bytes += ((const nm_bytes *)member)->n;
        break;
    case NM_K_ANY:
        if (cost->node_limit)
            cost_count_value(cost, *(const struct nm_value *const *)member);
        break;
    case NM_K_INTS:
        cost_count_entries(cost, ((const nm_ints *)member)->n);
        cost_add(cost, field, ((const nm_ints *)member)->n, 0);
        break;
    case NM_K_MAP:
        cost_add_texts(cost, field, map->k, map->n);
        cost_count_texts(cost, map->v, map->n);
        break;
    case NM_K_INTMAP:
    case NM_K_UINTMAP:
    case NM_K_BOOLMAP:
        cost_add_texts(cost, field, integers->k, integers->n);
        break;
    case NM_K_FLOATMAP:
        cost_add_texts(cost, field, floats->k, floats->n);
        break;
    case NM_K_STRINGSMAP:
        cost_add_texts(cost, field, string_lists->k, string_lists->n);
        for (uint32_t i = 0; i < string_lists->n; i++)
            cost_add_texts(cost, field, string_lists->v[i].v, string_lists->v[i].n);
        break;
    case NM_K_DICT:
        cost_add_texts(cost, field, blocks->k, blocks->n);
        for (uint32_t i = 0; i < blocks->n; i++)
            cost_add_object(cost, field->sub, blocks->v[i]);
        break;
    case NM_K_DICTLIST:
        cost_add_texts(cost, field, block_lists->k, block_lists->n);
        for (uint32_t i = 0; i < block_lists->n; i++)
            cost_add_blocks(cost, field, &block_lists->v[i]);
        break;
    default:
        break;
    }
}

/* Adds the lists in an object, which can be NULL. Returns the bytes of the object's own
 * texts, because a search compares one of them. */
static uint64_t cost_add_object(struct list_cost *cost, const struct nomad_schema *schema,
                                const void *object)
{
    uint64_t bytes = 0;

    if (cost_exceeds_node_limit(cost))
        return 0;
    for (uint32_t i = 0; object && i < schema->n; i++) {
        const struct nomad_field *field = nm_row(schema, i);
        const void *member = NM_CAT_OFFSET(object, field);

        cost->member_count++;
        if (field->kind == NM_K_STRING)
            bytes += cost_count_texts(cost, member, 1);
        else
            cost_add_member(cost, field, member);
    }
    return bytes;
}

uint64_t list_budget_measure(const struct nomad_schema *schema, const void *object)
{
    struct list_cost cost = { .node_limit = &unlimited };

    cost_add_object(&cost, schema, object);
    return cost.bytes;
}

uint64_t list_budget_measure_job(struct nm_map *known, const struct nm_job *job)
{
    struct list_cost cost = { .node_limit = &unlimited };
    uintptr_t bytes;
    char key[32];

    snprintf(key, sizeof key, "%p", (const void *)job);
    bytes = (uintptr_t)nm_map_get(known, key);
    if (bytes || !job)
        return bytes;
    cost_add_object(&cost, &nm_job_schema, job);
    bytes = cost.bytes + cost.member_count * MEMBER_BYTES;
    nm_map_put(known, key, (void *)bytes);
    return bytes;
}

uint32_t list_budget_count_allocs(const nm_list *allocs, uint64_t bytes_max)
{
    _cleanup_(nm_map_freep) struct nm_map *known = nm_map_new();
    uint64_t bytes = 0;

    for (uint32_t i = 0; allocs->n > 1 && i < allocs->n; i++) {
        bytes += list_budget_measure_job(known, NM_AT(nm_alloc, *allocs, i)->job);
        if (bytes > bytes_max)
            return NM_MAX(i, 1u);
    }
    return allocs->n;
}

static bool method_needs_operator(const struct rpc_method *method)
{
    enum acl_need_kind kind = acl_need_find(method->capability)->kind;

    return kind == ACL_NEED_MANAGEMENT || kind == ACL_NEED_AREA ||
           kind == ACL_NEED_AREA_CAPS;
}

static int node_request_check(const struct rpc_method *method, const void *request,
                              struct nm_error *reterr)
{
    const struct node_limit *limit = &node_limits[method->id];
    struct list_cost cost = { .node_limit =
                                  limit->entries ? limit : &node_limit_default };

    cost_add_object(&cost, method->req, request);
    if (cost.longest_count > cost.node_limit->entries)
        return nm_fail_http(reterr, 400,
                            "the request is too large: %s accepts %" PRIu64
                            " entries in one list or map. Use fewer entries",
                            method->name, cost.node_limit->entries);
    if (cost.bytes > cost.node_limit->bytes)
        return nm_fail_http(reterr, 400,
                            "the request is too large: %s accepts %" PRIu64
                            " bytes. Use shorter texts or fewer entries",
                            method->name, cost.node_limit->bytes);
    return 0;
}

int list_budget_check_encoded(const struct rpc_method *method, size_t bytes,
                              struct nm_error *reterr)
{
    uint64_t limit = NM_MAX(node_limits[method->id].bytes, node_limit_default.bytes);

    if (bytes <= ENCODING_BYTES || bytes - ENCODING_BYTES <= limit)
        return 0;
    return nm_fail_http(reterr, 400,
                        "the request is too large: %s accepts %" PRIu64 " bytes",
                        method->name, limit);
}

int list_budget_check(const struct rpc_method *method, const void *request,
                      struct nm_error *reterr)
{
    struct list_cost cost = { .largest_name = "" };

    /* Methods that both nodes and tenants can call have the budget of tenants. */
    if (method->audience == RPC_NODE ||
        (method->whose.thing && method_needs_operator(method)))
        return node_request_check(method, request, reterr);
    /* The lists of servers and operators grow with the cluster. */
    if (method->audience != RPC_USER && method->audience != RPC_ANY)
        return 0;
    cost_add_object(&cost, method->req, request);
    if (cost.total <= COST_MAX || method_needs_operator(method))
        return 0;
    return nm_fail_http(reterr, 400,
                        "the request is too large: %s has %u entries in one list or map. "
                        "The limit is %d, and lower if there are several long lists or "
                        "long entries. Split the job or the request",
                        cost.largest_name, cost.largest_count, ENTRIES_MAX);
}

int list_budget_check_write(const struct rpc_method *method, const void *request,
                            const struct nomad_schema *schema, const void *entry,
                            struct nm_error *reterr)
{
    if ((method->audience != RPC_USER && method->audience != RPC_ANY) ||
        method_needs_operator(method) ||
        list_budget_measure(method->req, request) <= WRITE_BYTES_MAX ||
        list_budget_measure(schema, entry) <= WRITE_BYTES_MAX)
        return 0;
    return nm_fail_http(reterr, 400,
                        "the request is too large: %s accepts %u bytes. Use shorter "
                        "texts or fewer entries",
                        method->name, WRITE_BYTES_MAX);
}

/* ---- shortening what cannot be refused --------------------------------------------- */

static const char *text_shorten(const char *text, size_t bytes, struct nm_arena *arena)
{
    if (strnlen(nm_s(text), bytes + 1) <= bytes)
        return text;
    while (bytes && (text[bytes] & 0xc0) == 0x80) /* inside of a UTF-8 character */
        bytes--;
    return nm_arena_strn(arena, text, bytes);
}

static uint32_t entries_count_dropped(uint32_t count)
{
    return count - NM_MIN(count, SHORTENED_ENTRIES_MAX);
}

static void member_shorten(const struct nomad_field *field, void *member, size_t bytes,
                           struct nm_arena *arena)
{
    if (field->kind == NM_K_STRING) {
        *(const char **)member = text_shorten(*(const char **)member, bytes, arena);
    } else if (field->kind == NM_K_BLOCK) {
        *(void **)member =
            list_budget_shorten(field->sub, *(void **)member, bytes, arena);
    } else if (field->kind == NM_K_LIST && ((nm_list *)member)->n) {
        nm_list *all = member, kept = { 0 };

        for (uint32_t i = entries_count_dropped(all->n); i < all->n; i++)
            nm_list_push(arena, &kept,
                         list_budget_shorten(field->sub, all->v[i], bytes, arena));
        *all = kept;
    } else if (field->kind == NM_K_STRINGS && ((nomad_strings *)member)->n) {
        nomad_strings *all = member, kept = { 0 };

        for (uint32_t i = entries_count_dropped(all->n); i < all->n; i++)
            nm_strings_push(arena, &kept, text_shorten(all->v[i], bytes, arena));
        *all = kept;
    } else if (field->kind == NM_K_MAP && ((nomad_map *)member)->n) {
        nomad_map *all = member, kept = { 0 };

        for (uint32_t i = entries_count_dropped(all->n); i < all->n; i++)
            nm_map_set(arena, &kept, text_shorten(all->k[i], bytes, arena),
                       text_shorten(all->v[i], bytes, arena));
        *all = kept;
    }
}

void *list_budget_shorten(const struct nomad_schema *schema, const void *object,
                          size_t text_bytes, struct nm_arena *arena)
{
    void *copy = object ? nm_shallow_(schema, object, arena) : NULL;

    for (uint32_t i = 0; copy && i < schema->n; i++) {
        const struct nomad_field *field = nm_row(schema, i);

        member_shorten(field, NM_AT_OFFSET(copy, field), text_bytes, arena);
    }
    return copy;
}
