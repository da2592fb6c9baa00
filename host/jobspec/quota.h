/* SPDX-License-Identifier: Apache-2.0 */
/* Quotas: limits for the resources that the allocations of some namespaces use together.
 * Pure functions.
 *
 * An allocation counts with the resources that its group requests (needs.h), in the node
 * pool that its job names. It does not matter what the node has assigned, so an
 * allocation counts the same on every node. A device counts against every matching limit:
 * for example, "nvidia/gpu/1080ti" also counts against "gpu".
 *
 * A limit of 0 means unlimited; a negative limit forbids any use. */
#ifndef JOBSPEC_QUOTA_H
#define JOBSPEC_QUOTA_H

#include "jobspec/needs.h"

/* The resources in use, by node pool. */
struct quota_device {
    char *name;
    int64_t n;
};
struct quota_pool {
    char *name;
    struct resource_amounts sum;
    int64_t allocs;
    struct quota_device *device;
    uint32_t n_devices;
};
struct quota_use {
    struct quota_pool *pool;
    uint32_t n;
};

/* Adds (sign 1) or subtracts (-1) one allocation. Its devices are those that `tg`
 * requests; NULL: none. */
void quota_use_add(struct quota_use *use, const char *pool,
                   const struct resource_amounts *need, const struct nm_task_group *tg,
                   int sign);
/* Adds (sign 1) or subtracts (-1) all of `other`. */
void quota_use_merge(struct quota_use *use, const struct quota_use *other, int sign);
/* Adds the part of `count` allocations that exceeds their maximum in each resource: they
 * need only that maximum if they never run together. Each element of `allocs` is one
 * allocation. What allocations of different pools share is added to a pool without a
 * name, which counts only for the region. */
void quota_use_add_overlap(struct quota_use *use, const struct quota_use *allocs,
                           size_t count);
void quota_use_done(struct quota_use *use);

/* Returns the limit for a region, or NULL. */
const struct nm_quota_limit *quota_limit_of(const struct nm_quota_spec *spec,
                                            const char *region);
/* One allocation of a group, in the node pool of its job. */
struct quota_ask {
    const char *pool;
    const struct nm_task_group *tg;
    bool oversubscribe; /* memory_max is in effect; if not, it is ignored */
    /* The part of the usage that this allocation can overlap with, or NULL. */
    const struct quota_use *replaced;
};
/* Appends to *ret each limit that one more allocation would exceed, worded as in the
 * message "Quota limit hit". The resources in use are those of all `count` elements of
 * `use`. Adds nothing if there is enough capacity. */
void quota_find_exceeded(const struct nm_quota_limit *limit,
                         const struct quota_use *const *use, size_t count,
                         const struct quota_ask *one, struct nm_arena *arena,
                         nomad_strings *ret);
/* Returns true if the usage of any resource that the group requests exceeds the limit. */
bool quota_limit_is_exceeded(const struct nm_quota_limit *limit,
                             const struct quota_use *const *use, size_t count,
                             const struct quota_ask *one);
/* Returns the resources in use, in the form of the limit. */
struct nm_quota_limit *quota_report_use(const struct nm_quota_limit *limit,
                                        const struct quota_use *const *use, size_t count,
                                        struct nm_arena *arena);
/* Return the limit for variables and for host volumes in bytes. 0: no limit, negative:
 * none are allowed. `pool` selects the limit of a node pool; NULL: that of the region. */
int64_t quota_variables_limit(const struct nm_quota_limit *limit);
int64_t quota_host_volumes_limit(const struct nm_quota_limit *limit, const char *pool);

/* Checks a quota specification. Returns -EINVAL if something is wrong; the error text
 * lists all problems. */
int quota_validate(const struct nm_quota_spec *spec, struct nm_arena *arena,
                   struct nm_error *reterr);

#endif
