/* SPDX-License-Identifier: Apache-2.0 */
/* Functions with which tests and benchmarks fill a store. Each one stores one object in
 * an entry of its own. */
#ifndef TEST_STORE_PUT_H
#define TEST_STORE_PUT_H

#include "store/store.h"

static inline void store_put_alone(struct store *s, uint64_t index, enum store_table t,
                                   const void *o)
{
    store_begin(s, index);
    store_put(s, t, o);
    store_end(s);
}

static inline void store_put_node(struct store *s, uint64_t index,
                                  const struct nm_node *o)
{
    store_put_alone(s, index, STORE_NODES, o);
}

static inline void store_put_job(struct store *s, uint64_t index, const struct nm_job *o)
{
    store_put_alone(s, index, STORE_JOBS, o);
}

static inline void store_put_job_version(struct store *s, uint64_t index,
                                         const struct nm_job *o)
{
    store_put_alone(s, index, STORE_JOB_VERSIONS, o);
}

static inline void store_put_alloc(struct store *s, uint64_t index,
                                   const struct nm_alloc *o)
{
    store_put_alone(s, index, STORE_ALLOCS, o);
}

static inline void store_put_deployment(struct store *s, uint64_t index,
                                        const struct nm_deployment *o)
{
    store_put_alone(s, index, STORE_DEPLOYMENTS, o);
}

#endif
