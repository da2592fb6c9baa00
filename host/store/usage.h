/* SPDX-License-Identifier: Apache-2.0 */
/* Reports the resource usage of each namespace, for quotas. All functions run on the loop
 * thread, like the store. */
#ifndef STORE_USAGE_H
#define STORE_USAGE_H

#include "jobspec/jobspec.h"
#include "store/store.h"

struct store_usage {
    struct quota_use use;
    int64_t variables, host_volumes; /* bytes */
    uint64_t index; /* index of the last entry that changed any of this */
};
/* Returns the usage of a namespace. Never NULL; valid until the next entry. `store` must
 * not be a frozen store. */
const struct store_usage *store_usage(const struct store *store, const char *ns);
/* Returns an estimate of the memory that the objects of a namespace use. The result can
 * differ between servers, so the state machine must not use it. */
int64_t store_namespace_bytes(const struct store *store, const char *namespace);
int64_t store_all_namespace_bytes(const struct store *store);
/* A live allocation counts toward its namespace only with the bytes beyond this size. */
#define STORE_LIVE_ALLOC_FREE_BYTES (16 << 10)
/* These bytes count several times: for the unpacked copy, the log and the events. */
#define STORE_LIVE_ALLOC_WEIGHT 4
/* Returns the bytes to which the members of an object point. */
size_t store_measure_object(const struct nomad_schema *schema, const void *object);

/* A cache that finds the groups of large jobs by name. Initialize it with zeros. */
struct usage_groups {
    struct {
        const struct nm_job *job; /* a reference */
        struct nm_map *by_name;
    } v[8];
    uint32_t next;
};
void usage_groups_done(struct usage_groups *groups);

/* Adds an allocation to a usage sum (sign 1) or removes it (sign -1). For callers with
 * their own set of allocations, such as the scheduler with its planned allocations. */
void store_usage_count(struct quota_use *use, const struct store_alloc *row, int sign,
                       struct usage_groups *groups);
/* Returns the bytes that a host volume counts for the quota: its capacity, or the
 * requested capacity until the volume is created. */
int64_t store_volume_bytes(const struct nm_host_volume *volume);

bool store_namespace_has_quota(const struct store *store, const char *name);
/* Returns true if a quota counts an allocation of the job. Such a job cannot be purged,
 * because its tasks would continue outside of the quota. */
bool store_job_uses_quota(const struct store *store, const struct nm_job *job);
#define STORE_JOB_USES_QUOTA                                                             \
    "job \"%s\" cannot be purged while its allocations count toward a quota: stop the "  \
    "job first, and purge it when its allocations have terminated"

#endif
