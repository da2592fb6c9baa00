/* SPDX-License-Identifier: Apache-2.0 */
/* Finds a group of a job by its name. A job can have thousands of groups, and callers
 * often look up many of them in a row. So a hash table is created after several searches
 * in the same job.
 *
 * [G1] The table is only a hint. The name of the group that it points to is always
 * compared. So a stale table does no harm if another job now has the address of a deleted
 * job. */
#include "base/memory/hash.h"
#include "jobspec/needs.h"

/* a job with at most this many groups is always searched linearly */
#define LINEAR_SEARCH_MAX 32u
/* searches in the same job after which the hash table is built */
#define SEARCHES_BEFORE_TABLE 16u

static thread_local struct {
    const struct nm_job *job;
    uint32_t groups, asked, slots;
    uint32_t *at; /* index of the group + 1; 0: free slot */
} table;

static const struct nm_task_group *job_search_group(const struct nm_job *job,
                                                    const char *name)
{
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        if (nm_streq(group->name, name))
            return group;
    }
    return NULL;
}

static uint32_t table_slot(const char *name)
{
    /* the size is a power of two */
    assert(table.slots && !(table.slots & (table.slots - 1)));
    return (uint32_t)nm_hash64(name, strlen(name), 0) & (table.slots - 1);
}

static void table_fill(const struct nm_job *job)
{
    uint32_t slots = 2 * nm_array_capacity(job->task_groups.n);

    /* more slots than groups, so each finds a free one */
    assert(slots > job->task_groups.n);
    if (slots != table.slots)
        table.at = nm_realloc(table.at, slots, sizeof *table.at);
    table.slots = slots;
    memset(table.at, 0, slots * sizeof *table.at);
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        uint32_t k =
            table_slot(nm_s(((const struct nm_task_group *)job->task_groups.v[i])->name));

        while (table.at[k])
            k = (k + 1) & (slots - 1);
        table.at[k] = i + 1;
    }
}

const struct nm_task_group *rules_group(const struct nm_job *job, const char *name)
{
    const struct nm_task_group *missed;

    if (!job)
        return NULL;
    if (job->task_groups.n <= LINEAR_SEARCH_MAX)
        return job_search_group(job, name);
    if (table.job != job || table.groups != job->task_groups.n) {
        table.job = job;
        table.groups = job->task_groups.n;
        table.asked = 0;
    }
    if (table.asked < SEARCHES_BEFORE_TABLE && ++table.asked == SEARCHES_BEFORE_TABLE)
        table_fill(job);
    if (table.asked < SEARCHES_BEFORE_TABLE)
        return job_search_group(job, name);
    assert(table.slots > table.groups); /* a free slot ends the search */
    for (uint32_t k = table_slot(nm_s(name)); table.at[k];
         k = (k + 1) & (table.slots - 1)) {
        const struct nm_task_group *group;

        /* [G1]: the table may have been built for another job, but that job had the same
         * number of groups */
        assert(table.at[k] <= job->task_groups.n);
        group = job->task_groups.v[table.at[k] - 1];
        if (nm_streq(group->name, name))
            return group;
    }
    missed = job_search_group(job, name); /* [G1] */
    if (missed)
        table.asked = 0; /* the table is stale, so it is built again */
    return missed;
}
