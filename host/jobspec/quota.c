/* SPDX-License-Identifier: Apache-2.0 */
/* Counts the use of resources and compares it with the limits of a quota: see quota.h. */
#include "jobspec/quota.h"
#include "jobspec/jobspec.h"

#include <inttypes.h>

#define MIB (INT64_C(1) << 20)

/* A resource: its name, and its offset in struct resource_amounts and in both kinds of
 * limits. */
static const struct quota_dimension {
    const char *name;
    size_t need, region, pool;
} dims[] = {
#define D(text, r, m)                                                                    \
    {                                                                                    \
        text, offsetof(struct resource_amounts, r),                                      \
            offsetof(struct nm_quota_resources, m),                                      \
            offsetof(struct nm_node_pool_limit, m)                                       \
    }
    D("cpu", cpu, cpu),
    D("cores", cores, cores),
    D("memory", memory, memory_mb),
    D("memory_max", memory_max, memory_max_mb),
    D("secrets", secrets, secrets_mb),
#undef D
};

static int64_t *amount_at(const void *object, size_t offset)
{
    return (int64_t *)((uintptr_t)object + offset);
}

/* A limit: that of the region (pool NULL) or of a node pool. */
struct quota_bound {
    const void *limit;
    const nm_list *devices;
    const char *pool;
};

static struct quota_bound bound_of_region(const struct nm_quota_limit *limit)
{
    const struct nm_quota_resources *resources = limit->region_limit;

    return (struct quota_bound){ .limit = resources,
                                 .devices = resources ? &resources->devices : NULL };
}

static struct quota_bound bound_of_pool(const struct nm_node_pool_limit *limit)
{
    return (struct quota_bound){ limit, &limit->devices, nm_s(limit->node_pool) };
}

static int64_t *bound_limit(const struct quota_bound *bound,
                            const struct quota_dimension *dimension)
{
    assert(
        bound->limit); /* the limit of a region can be absent: the caller has checked */
    return amount_at(bound->limit, bound->pool ? dimension->pool : dimension->region);
}

/* ---- devices ----------------------------------------------------------------------- */
/* A name "type", "vendor/type" or "vendor/type/model", split into its parts. */
struct device_name {
    const char *part[3]; /* type, vendor, model; NULL: any */
    size_t n[3];
};

static struct device_name device_name_split(const char *text)
{
    size_t n = strcspn(text, "/");
    struct device_name name = { .part = { text }, .n = { n } };

    if (!text[n])
        return name;
    name.part[1] = text;
    name.n[1] = n;
    text += n + 1;
    n = strcspn(text, "/");
    name.part[0] = text;
    name.n[0] = n;
    if (text[n]) {
        name.part[2] = text + n + 1;
        name.n[2] = strlen(name.part[2]);
    }
    return name;
}

static bool device_names_can_match(const char *asked, const char *limited)
{
    struct device_name x = device_name_split(asked), y = device_name_split(limited);

    for (size_t i = 0; i < NM_COUNT(x.part); i++)
        if (x.part[i] && y.part[i] &&
            (x.n[i] != y.n[i] || memcmp(x.part[i], y.part[i], x.n[i])))
            return false;
    return true;
}

/* Returns the count of a request, limited so that sums do not overflow. */
static int64_t device_request_count(const struct nm_requested_device *device)
{
    return (int64_t)NM_MIN(device->count, INT32_MAX);
}

static int64_t group_count_devices(const struct nm_task_group *tg, const char *limited)
{
    int64_t n = 0;

    for (uint32_t i = 0; tg && i < tg->tasks.n; i++) {
        const struct nm_resources *resources = NM_AT(nm_task, tg->tasks, i)->resources;

        for (uint32_t k = 0; resources && k < resources->devices.n; k++) {
            const struct nm_requested_device *device = resources->devices.v[k];

            if (device_names_can_match(nm_s(device->name), limited))
                n += device_request_count(device);
        }
    }
    assert(n >= 0); /* counts are never negative */
    return n;
}

/* ---- resources in use -------------------------------------------------------------- */
static struct quota_pool *quota_use_get_pool(struct quota_use *use, const char *name)
{
    for (uint32_t i = 0; i < use->n; i++)
        if (!strcmp(use->pool[i].name, name))
            return &use->pool[i];
    use->pool = nm_realloc(use->pool, use->n + 1, sizeof *use->pool);
    use->pool[use->n] = (struct quota_pool){ .name = nm_strdup(name) };
    return &use->pool[use->n++];
}

static void pool_add_device(struct quota_pool *pool, const char *name, int64_t n)
{
    uint32_t i = 0;

    while (i < pool->n_devices && strcmp(pool->device[i].name, name))
        i++;
    if (i == pool->n_devices) {
        pool->device = nm_realloc(pool->device, i + 1, sizeof *pool->device);
        pool->device[pool->n_devices++] =
            (struct quota_device){ .name = nm_strdup(name) };
    }
    pool->device[i].n += n;
    assert(pool->device[i].n >= 0); /* only counted allocations are subtracted */
}

void quota_use_add(struct quota_use *use, const char *pool,
                   const struct resource_amounts *need, const struct nm_task_group *tg,
                   int sign)
{
    struct quota_pool *quota_pool =
        quota_use_get_pool(use, nm_empty(pool) ? "default" : pool);

    assert(sign == 1 || sign == -1);
    for (size_t i = 0; i < NM_COUNT(dims); i++)
        *amount_at(&quota_pool->sum, dims[i].need) +=
            sign * *amount_at(need, dims[i].need);
    quota_pool->allocs += sign;
    assert(quota_pool->allocs >= 0); /* only counted allocations are subtracted */
    for (uint32_t i = 0; tg && i < tg->tasks.n; i++) {
        const struct nm_resources *resources = NM_AT(nm_task, tg->tasks, i)->resources;

        for (uint32_t k = 0; resources && k < resources->devices.n; k++) {
            const struct nm_requested_device *device = resources->devices.v[k];

            pool_add_device(quota_pool, nm_s(device->name),
                            sign * device_request_count(device));
        }
    }
}

static int64_t pool_count_device(const struct quota_pool *pool, const char *name)
{
    for (uint32_t i = 0; i < pool->n_devices; i++)
        if (nm_streq(pool->device[i].name, name))
            return pool->device[i].n;
    return 0;
}

void quota_use_merge(struct quota_use *use, const struct quota_use *other, int sign)
{
    for (uint32_t i = 0; i < other->n; i++) {
        const struct quota_pool *from = &other->pool[i];
        struct quota_pool *to = quota_use_get_pool(use, from->name);

        for (size_t k = 0; k < NM_COUNT(dims); k++)
            *amount_at(&to->sum, dims[k].need) +=
                sign * *amount_at(&from->sum, dims[k].need);
        to->allocs += sign * from->allocs;
        for (uint32_t k = 0; k < from->n_devices; k++)
            pool_add_device(to, from->device[k].name, sign * from->device[k].n);
    }
}

/* Returns the amount of a resource. Its number is an index of `dims`, followed by the
 * devices of `owner`. */
static int64_t pool_get_amount(const struct quota_pool *pool,
                               const struct quota_pool *owner, size_t resource)
{
    return resource < NM_COUNT(dims)
               ? *amount_at(&pool->sum, dims[resource].need)
               : pool_count_device(pool, owner->device[resource - NM_COUNT(dims)].name);
}

static void pool_add_amount(struct quota_pool *pool, const struct quota_pool *owner,
                            size_t resource, int64_t amount)
{
    if (resource < NM_COUNT(dims))
        *amount_at(&pool->sum, dims[resource].need) += amount;
    else
        pool_add_device(pool, owner->device[resource - NM_COUNT(dims)].name, amount);
}

void quota_use_add_overlap(struct quota_use *use, const struct quota_use *allocs,
                           size_t count)
{
    for (size_t i = 1; i < count; i++) {
        const struct quota_pool *own = allocs[i].pool;

        for (size_t resource = 0; resource < NM_COUNT(dims) + own->n_devices;
             resource++) {
            int64_t in_pool = 0, in_region = 0;

            for (size_t k = 0; k < i; k++) {
                int64_t shared = NM_MIN(pool_get_amount(own, own, resource),
                                        pool_get_amount(allocs[k].pool, own, resource));

                in_region = NM_MAX(in_region, shared);
                if (nm_streq(own->name, allocs[k].pool->name))
                    in_pool = NM_MAX(in_pool, shared);
            }
            pool_add_amount(quota_use_get_pool(use, own->name), own, resource, in_pool);
            pool_add_amount(quota_use_get_pool(use, ""), own, resource,
                            in_region - in_pool);
        }
    }
}

void quota_use_done(struct quota_use *use)
{
    for (uint32_t i = 0; i < use->n; i++) {
        for (uint32_t k = 0; k < use->pool[i].n_devices; k++)
            free(use->pool[i].device[k].name);
        free(use->pool[i].device);
        free(use->pool[i].name);
    }
    free(use->pool);
    *use = (struct quota_use){ 0 };
}

static int64_t quota_use_sum(const struct quota_use *const *use, size_t count,
                             const struct quota_bound *bound,
                             const struct quota_dimension *dimension)
{
    int64_t sum = 0;

    for (size_t i = 0; i < count; i++)
        for (uint32_t k = 0; k < use[i]->n; k++)
            if (!bound->pool || !strcmp(use[i]->pool[k].name, bound->pool))
                sum += *amount_at(&use[i]->pool[k].sum, dimension->need);
    return sum;
}

static int64_t quota_use_sum_devices(const struct quota_use *const *use, size_t count,
                                     const struct quota_bound *bound, const char *limited)
{
    int64_t sum = 0;

    for (size_t i = 0; i < count; i++)
        for (uint32_t k = 0; k < use[i]->n; k++) {
            const struct quota_pool *pool = &use[i]->pool[k];

            for (uint32_t j = 0; j < pool->n_devices; j++)
                if ((!bound->pool || !strcmp(pool->name, bound->pool)) &&
                    device_names_can_match(pool->device[j].name, limited))
                    sum += pool->device[j].n;
        }
    assert(sum >= 0); /* no element is negative */
    return sum;
}

/* ---- comparing with limits --------------------------------------------------------- */
struct quota_comparison {
    const struct quota_use *const *use;
    size_t n;
    const struct quota_ask *one;
    struct resource_amounts need;
    bool is_counted; /* the current usage already includes this group */
    struct nm_arena *arena;
    nomad_strings *ret;
    bool over;
};

static void question_add_reason(struct quota_comparison *comparison,
                                const struct quota_bound *bound, const char *what,
                                const char *needed, int64_t limit)
{
    assert(limit); /* 0 means no limit */
    comparison->over = true;
    if (!comparison->ret)
        return;
    nm_strings_push(comparison->arena, comparison->ret,
                    nm_arena_printf(comparison->arena,
                                    "%s exhausted (%s needed > %" PRId64 " limit%s%s)",
                                    what, needed, NM_MAX(limit, 0),
                                    bound->pool ? " of node pool " : "",
                                    nm_s(bound->pool)));
}

static void question_compare(struct quota_comparison *comparison,
                             const struct quota_bound *bound, const char *what,
                             int64_t have, int64_t need, int64_t limit)
{
    char needed[24];

    if (!limit || need <= 0 ||
        (limit > 0 && have + (comparison->is_counted ? 0 : need) <= limit))
        return;
    snprintf(needed, sizeof needed, "%" PRId64, have + need);
    question_add_reason(comparison, bound, what, needed, limit);
}

/* Returns true if a task of the group can use all memory of its node, so that the request
 * has no fixed amount. */
static bool request_is_unbounded(const struct quota_ask *one)
{
    for (uint32_t i = 0; one->oversubscribe && i < one->tg->tasks.n; i++) {
        const struct nm_resources *resources =
            NM_AT(nm_task, one->tg->tasks, i)->resources;

        if (resources && resources->memory_max_mb < 0)
            return true;
    }
    return false;
}

/* Refuses a request that would use a limited resource without counting toward its limit.
 * `setting` is the limit that the operator must add to allow the request. */
static void question_refuse(struct quota_comparison *comparison, const char *reason,
                            const char *setting, const char *pool)
{
    comparison->over = true;
    if (comparison->ret)
        nm_strings_push(comparison->arena, comparison->ret,
                        nm_arena_printf(comparison->arena,
                                        "%s, or add %s to %s%s of the quota", reason,
                                        setting, pool ? "node_pool " : "region_limit",
                                        nm_s(pool)));
}

/* Returns true if reserved cores would avoid a limit for cpu. They have no fixed amount
 * in MHz, because it depends on the node. */
static bool bound_limits_only_cpu(const struct quota_bound *bound)
{
    const struct nm_node_pool_limit *pool = bound->limit;
    const struct nm_quota_resources *region = bound->limit;

    if (bound->pool)
        return pool->cpu && !pool->cores;
    return region && region->cpu && !region->cores;
}

static void question_compare_bound(struct quota_comparison *comparison,
                                   const struct quota_bound *bound)
{
    const struct quota_use *const *replaced = &comparison->one->replaced;
    size_t replaced_count = *replaced != NULL;

    if (comparison->need.cores > 0 && bound_limits_only_cpu(bound))
        question_refuse(comparison,
                        "cores not allowed, because only cpu is limited: request cpu",
                        "a limit for cores", bound->pool);
    for (size_t i = 0; bound->limit && i < NM_COUNT(dims); i++) {
        const struct quota_dimension *dimension = &dims[i];
        int64_t limit = *bound_limit(bound, dimension);

        if (limit && dimension->need == offsetof(struct resource_amounts, memory_max) &&
            request_is_unbounded(comparison->one))
            question_add_reason(comparison, bound, dimension->name, "all of a node",
                                limit);
        else if (limit)
            question_compare(
                comparison, bound, dimension->name,
                quota_use_sum(comparison->use, comparison->n, bound, dimension) -
                    quota_use_sum(replaced, replaced_count, bound, dimension),
                *amount_at(&comparison->need, dimension->need), limit);
    }
    for (uint32_t i = 0; bound->devices && i < bound->devices->n; i++) {
        const struct nm_requested_device *device = bound->devices->v[i];
        const char *name = nm_s(device->name);

        /* A device with count 0 in the limit is forbidden; a device without a limit is
         * not listed. */
        question_compare(
            comparison, bound, name,
            quota_use_sum_devices(comparison->use, comparison->n, bound, name) -
                quota_use_sum_devices(replaced, replaced_count, bound, name),
            group_count_devices(comparison->one->tg, name),
            device->count ? device_request_count(device) : -1);
    }
}

static void question_compare_limits(struct quota_comparison *comparison,
                                    const struct nm_quota_limit *limit)
{
    const char *pool =
        nm_empty(comparison->one->pool) ? "default" : comparison->one->pool;
    const struct nm_quota_resources *resources = limit->region_limit;
    struct quota_bound bound = bound_of_region(limit);
    bool pool_has_limit = false;

    comparison->need = res_of_group(comparison->one->tg, comparison->one->oversubscribe);
    question_compare_bound(comparison, &bound);
    for (uint32_t i = 0; resources && i < resources->node_pools.n; i++) {
        bound = bound_of_pool(resources->node_pools.v[i]);
        if (nm_streq(bound.pool, pool)) {
            pool_has_limit = true;
            question_compare_bound(comparison, &bound);
        }
    }
    /* The pool "all" contains the nodes of the limited pools. */
    if (resources && resources->node_pools.n && !pool_has_limit && nm_streq(pool, "all"))
        question_refuse(comparison,
                        "node pool all not allowed, because node pools are limited: "
                        "choose another pool",
                        "node_pool \"all\"", NULL);
}

void quota_find_exceeded(const struct nm_quota_limit *limit,
                         const struct quota_use *const *use, size_t count,
                         const struct quota_ask *one, struct nm_arena *arena,
                         nomad_strings *ret)
{
    struct quota_comparison comparison = {
        .use = use, .n = count, .one = one, .arena = arena, .ret = ret
    };

    /* `ret` must be set: if the reasons could not be stored, a refusal would look like
     * success. */
    assert(arena && ret);
    question_compare_limits(&comparison, limit);
}

bool quota_limit_is_exceeded(const struct nm_quota_limit *limit,
                             const struct quota_use *const *use, size_t count,
                             const struct quota_ask *one)
{
    struct quota_comparison comparison = {
        .use = use, .n = count, .one = one, .is_counted = true
    };

    question_compare_limits(&comparison, limit);
    return comparison.over;
}

/* ---- reports ----------------------------------------------------------------------- */
const struct nm_quota_limit *quota_limit_of(const struct nm_quota_spec *spec,
                                            const char *region)
{
    for (uint32_t i = 0; i < spec->limits.n; i++) {
        const struct nm_quota_limit *limit = spec->limits.v[i];

        if (nm_streq(limit->region, region))
            return limit;
    }
    return NULL;
}

static void bound_report_use(const struct quota_use *const *use, size_t count,
                             const struct quota_bound *bound,
                             const struct quota_bound *to, nm_list *ret_devices,
                             struct nm_arena *arena)
{
    for (size_t i = 0; i < NM_COUNT(dims); i++)
        *bound_limit(to, &dims[i]) = quota_use_sum(use, count, bound, &dims[i]);
    for (uint32_t i = 0; bound->devices && i < bound->devices->n; i++) {
        struct nm_requested_device *device = NM_NEW(arena, nm_requested_device);

        device->name = nm_arena_str(
            arena, nm_s(NM_AT(nm_requested_device, *bound->devices, i)->name));
        device->count = (uint64_t)quota_use_sum_devices(use, count, bound, device->name);
        nm_list_push(arena, ret_devices, device);
    }
}

struct nm_quota_limit *quota_report_use(const struct nm_quota_limit *limit,
                                        const struct quota_use *const *use, size_t count,
                                        struct nm_arena *arena)
{
    const struct nm_quota_resources *resources = limit->region_limit;
    struct nm_quota_limit *out = NM_NEW(arena, nm_quota_limit);
    struct quota_bound bound = bound_of_region(limit), to;

    out->region = nm_arena_str(arena, nm_s(limit->region));
    out->hash =
        (nm_bytes){ limit->hash.n, nm_arena_mem(arena, limit->hash.p, limit->hash.n) };
    out->region_limit = NM_NEW(arena, nm_quota_resources);
    to = bound_of_region(out);
    bound_report_use(use, count, &bound, &to, &out->region_limit->devices, arena);
    for (uint32_t i = 0; resources && i < resources->node_pools.n; i++) {
        struct nm_node_pool_limit *pool_limit = NM_NEW(arena, nm_node_pool_limit);

        bound = bound_of_pool(resources->node_pools.v[i]);
        pool_limit->node_pool = nm_arena_str(arena, bound.pool);
        to = bound_of_pool(pool_limit);
        bound_report_use(use, count, &bound, &to, &pool_limit->devices, arena);
        nm_list_push(arena, &out->region_limit->node_pools, pool_limit);
    }
    return out;
}

static int64_t mib_to_bytes(int64_t n)
{
    return n > INT64_MAX / MIB ? 0 : NM_MAX(n, -1) * MIB;
}

int64_t quota_variables_limit(const struct nm_quota_limit *limit)
{
    const struct nm_quota_storage *storage =
        limit->region_limit ? limit->region_limit->storage : NULL;

    return mib_to_bytes(storage && storage->variables_mb ? storage->variables_mb
                                                         : limit->variables_limit);
}

int64_t quota_host_volumes_limit(const struct nm_quota_limit *limit, const char *pool)
{
    const struct nm_quota_resources *resources = limit->region_limit;
    const struct nm_quota_storage *storage =
        resources && !pool ? resources->storage : NULL;

    for (uint32_t i = 0; pool && resources && i < resources->node_pools.n; i++)
        if (nm_streq(NM_AT(nm_node_pool_limit, resources->node_pools, i)->node_pool,
                     pool))
            storage = NM_AT(nm_node_pool_limit, resources->node_pools, i)->storage;
    return storage ? mib_to_bytes(storage->host_volumes_mb) : 0;
}

/* ---- validation -------------------------------------------------------------------- */
static void quota_validate_pools(const struct nm_quota_limit *quota_limit,
                                 struct nm_arena *arena, nomad_strings *invalid)
{
    const struct nm_quota_resources *resources = quota_limit->region_limit;

    for (uint32_t i = 0; resources && i < resources->node_pools.n; i++) {
        struct quota_bound bound = bound_of_pool(resources->node_pools.v[i]),
                           whole = bound_of_region(quota_limit);

        if (!*bound.pool)
            nm_strings_push(arena, invalid, "a node pool limit must name its node pool");
        if (NM_AT(nm_node_pool_limit, resources->node_pools, i)->numa)
            nm_strings_push(arena, invalid, "a quota cannot limit numa: leave it out");
        for (uint32_t k = 0; k < i; k++)
            if (nm_streq(NM_AT(nm_node_pool_limit, resources->node_pools, k)->node_pool,
                         bound.pool))
                nm_strings_push(arena, invalid,
                                nm_arena_printf(arena, "node pool \"%s\" has two limits",
                                                bound.pool));
        for (size_t k = 0; k < NM_COUNT(dims); k++) {
            int64_t limit = *bound_limit(&bound, &dims[k]),
                    of = *bound_limit(&whole, &dims[k]);

            if (limit > 0 && of && limit > of)
                nm_strings_push(arena, invalid,
                                nm_arena_printf(arena,
                                                "node pool \"%s\": its limit of %s, "
                                                "%" PRId64 ", is above that of the "
                                                "region, %" PRId64,
                                                bound.pool, dims[k].name, limit, of));
        }
    }
}

static void quota_validate_limit(const struct nm_quota_spec *spec, uint32_t index,
                                 struct nm_arena *arena, nomad_strings *invalid)
{
    const struct nm_quota_limit *limit = spec->limits.v[index];

    if (nm_empty(limit->region))
        nm_strings_push(arena, invalid, "a limit must name its region");
    for (uint32_t k = 0; k < index; k++)
        if (nm_streq(NM_AT(nm_quota_limit, spec->limits, k)->region, limit->region))
            nm_strings_push(arena, invalid,
                            nm_arena_printf(arena, "region \"%s\" has two limits",
                                            nm_s(limit->region)));
    if (limit->region_limit && limit->region_limit->numa)
        nm_strings_push(arena, invalid, "a quota cannot limit numa: leave it out");
    quota_validate_pools(limit, arena, invalid);
}

int quota_validate(const struct nm_quota_spec *spec, struct nm_arena *arena,
                   struct nm_error *reterr)
{
    nomad_strings invalid = { 0 };

    if (!jobspec_name_is_valid(spec->name, "-"))
        nm_strings_push(arena, &invalid,
                        nm_arena_printf(arena,
                                        "invalid name %s: 1 to 128 letters, digits and "
                                        "dashes",
                                        nm_quoted(arena, nm_s(spec->name))));
    if (strlen(nm_s(spec->description)) > 256)
        nm_strings_push(arena, &invalid, "description longer than 256");
    if (!spec->limits.n)
        nm_strings_push(arena, &invalid, "must provide at least one quota limit");
    for (uint32_t i = 0; i < spec->limits.n; i++)
        quota_validate_limit(spec, i, arena, &invalid);
    if (!invalid.n)
        return 0;
    return nm_fail_http(reterr, 400, "invalid quota %s: %s",
                        nm_quoted(arena, nm_s(spec->name)),
                        nm_multierror(arena, &invalid));
}
