/* SPDX-License-Identifier: Apache-2.0 */
/* The state of the cluster, in memory: tables of frozen model objects with ordered
 * indexes (tables.tbl.h), an index number per table, watches, and snapshots that cost
 * nothing to create. This module knows no rules: the module fsm decides what a command
 * means.
 *
 * Invariants
 * [T1] Objects are frozen once they are stored. To change an object, store a new object
 *      with the same key. The store holds a reference; readers borrow the object. It
 *      stays valid until the next store_begin (the next log entry), even if it is
 *      replaced or deleted before. For allocations, see [A2] in alloc.h.
 * [T2] Iteration is in key order. Within one log entry an iterator stays valid across
 *      puts and deletes. To use it across entries, hold it (store_iter_hold).
 * [T3] A watch fires once, after the entry that changed a watched row is complete.
 * [T4] Snapshots share the trees of the store. Later writes copy the nodes that they
 *      change.
 *
 * Threads: everything runs on the loop thread. Only fsm writes. A struct store_snapshot
 * can be read piece by piece between writes. */
#ifndef STORE_STORE_H
#define STORE_STORE_H

#include "base/base.h"
#include "model/model.h"
#include "store/alloc.h"

struct store;

enum store_table {
#define T(id, ...) STORE_##id,
#define X(...)
#include "store/tables.tbl.h"
#undef T
#undef X
    STORE_TABLES
};

/* STORE_BY_<TABLE> is the index of the primary key; the others are named in
 * tables.tbl.h. */
enum store_index_id {
#define T(id, ...) STORE_BY_##id,
#define X(...)
#include "store/tables.tbl.h"
#undef T
#undef X
#define T(...)
#define X(id, ...) STORE_##id,
#include "store/tables.tbl.h"
#undef T
#undef X
    STORE_INDEXES
};

struct store *store_new(void);
void store_free(struct store *store); /* NULL is allowed */
/* Returns how many versions of each job the cluster keeps. Leaders write their setting
 * into the state, so that all servers keep the same versions. */
#define STORE_JOB_VERSIONS_DEFAULT 6
uint64_t store_job_version_limit(const struct store *store);

/* Return Nomad's name of a table, the schema of its objects, and the table with a name
 * (-1: none). */
const char *store_table_name(enum store_table table);
const struct nomad_schema *store_table_schema(enum store_table table);
int store_table_find(const char *name);
size_t store_count(const struct store *store, enum store_table table);

/* Returns true if the node is lost, but keeps its registrations. `node` can be NULL. */
bool store_node_is_disconnected(const struct nm_node *node);

/* ---- one object --------------------------------------------------------------------
 * These functions return NULL if there is no such object. IDs must match completely. */
const struct nm_node *store_node(const struct store *store, const char *id);
const struct nm_node *store_node_by_secret(const struct store *store,
                                           const char *secret_id);
const struct nm_node_tombstone *store_node_tombstone(const struct store *store,
                                                     const char *id);
const struct nm_alloc_tombstone *store_alloc_tombstone(const struct store *store,
                                                       const char *id);
const struct nm_machine_ban *store_machine_ban(const struct store *store,
                                               const char *machine_id);
const struct nm_node_pool *store_node_pool(const struct store *store, const char *name);
const struct nm_namespace *store_namespace(const struct store *store, const char *name);
const struct nm_recommendation *store_recommendation(const struct store *store,
                                                     const char *id);
const struct nm_quota_spec *store_quota(const struct store *store, const char *name);
const struct nm_sentinel_policy *store_sentinel_policy(const struct store *store,
                                                       const char *name);
const struct nm_job *store_job(const struct store *store, const char *ns, const char *id);
const struct nm_job *store_job_version(const struct store *store, const char *ns,
                                       const char *id, uint64_t version);
const struct nm_job_summary *store_summary(const struct store *store, const char *ns,
                                           const char *id);
const struct nm_job_submission *store_submission(const struct store *store,
                                                 const char *ns, const char *id,
                                                 uint64_t version);
const struct nm_csi_volume *store_csi_volume(const struct store *store, const char *ns,
                                             const char *id);
const struct nm_csi_plugin *store_csi_plugin(const struct store *store, const char *id);
const struct nm_rollout *store_rollout(const struct store *store, const char *ns,
                                       const char *id, uint64_t version);
const struct nm_region_outage *store_region_outage(const struct store *store,
                                                   const char *region);
const struct nm_job_failover *store_job_failover(const struct store *store,
                                                 const char *ns, const char *id);
const struct nm_job_health *store_job_health(const struct store *store, const char *ns,
                                             const char *id);
const struct nm_job_order *store_job_order(const struct store *store, const char *ns,
                                           const char *id);
const struct nm_kept_variable *store_kept_variable(const struct store *store,
                                                   const char *ns, const char *path,
                                                   const char *job_id);
/* Returns the value that the tasks of a job read instead of `variable`, because the
 * rollout of `variable` was reverted. Returns NULL if they read `variable`. */
const struct nm_kept_variable *
store_variable_substitute(const struct store *store,
                          const struct nm_variable_encrypted *variable,
                          const char *job_id);
/* Returns the number of jobs with the status "pending", "running" or "dead". */
size_t store_count_jobs(const struct store *store, const char *status);
const struct nm_queued_job *store_queued_job(const struct store *store, const char *ns,
                                             const char *id);
/* Returns true if the job waits in the queue of its parent. */
bool store_job_is_queued(const struct store *store, const struct nm_job *job);
const struct nm_periodic_launch *store_periodic_launch(const struct store *store,
                                                       const char *ns, const char *id);
const struct nm_eval *store_eval(const struct store *store, const char *id);
const struct nm_alloc *store_alloc(const struct store *store, const char *id);
const struct store_alloc *store_alloc_record(const struct store *store, const char *id);
const struct nm_deployment *store_deployment(const struct store *store, const char *id);
const struct nm_scaling_policy *store_scaling_policy(const struct store *store,
                                                     const char *id);
const struct nm_task_group_host_volume_claim *
store_volume_claim(const struct store *store, const char *id);
const struct nm_job_scaling_events *store_scaling_events(const struct store *store,
                                                         const char *ns, const char *id);
const struct nm_service_registration *store_service(const struct store *store,
                                                    const char *ns, const char *id);
const struct nm_variable_encrypted *store_variable(const struct store *store,
                                                   const char *ns, const char *path);
const struct nm_wrapped_root_keys *store_root_key(const struct store *store,
                                                  const char *id);
const struct nm_acl_policy *store_acl_policy(const struct store *store, const char *name);
const struct nm_acl_token *store_acl_token(const struct store *store,
                                           const char *accessor_id);
const struct nm_acl_token *store_acl_token_by_secret(const struct store *store,
                                                     const char *secret_id);
const struct nm_acl_role *store_acl_role(const struct store *store, const char *id);
const struct nm_acl_role *store_acl_role_by_name(const struct store *store,
                                                 const char *name);
const struct nm_acl_auth_method *store_acl_auth_method(const struct store *store,
                                                       const char *name);
const struct nm_acl_binding_rule *store_acl_binding_rule(const struct store *store,
                                                         const char *id);
const struct nm_one_time_token *store_one_time_token(const struct store *store,
                                                     const char *secret_id);
/* Return the stored configuration, or Nomad's defaults if none is stored. Never NULL. */
const struct nm_scheduler_configuration *
store_scheduler_config(const struct store *store);
const struct nm_autopilot_config *store_autopilot_config(const struct store *store);
const struct nm_cluster_metadata *
store_cluster_meta(const struct store *store);                         /* or NULL */
const struct nm_authority *store_authority(const struct store *store); /* or NULL */
const struct nm_intention *store_intention(const struct store *store, const char *ns,
                                           const char *destination, const char *source_ns,
                                           const char *source);
/* Returns the newest deployment of the job, or NULL. */
const struct nm_deployment *store_latest_deployment(const struct store *store,
                                                    const char *ns, const char *job);

/* ---- many objects ------------------------------------------------------------------
 *     struct store_iter it = store_allocs_by_job(s, ns, job);
 *     const struct nm_alloc *a;
 *     while ((a = store_next(&it)) != NULL)
 *         ...
 *
 * The strings passed must live as long as the iterator. A prefix of NULL or "" matches
 * all rows; a namespace of NULL or "*" means all namespaces. */
#define STORE_PARTS_MAX 5
struct store_iter {
    const struct store *store;
    const struct store_tree *tree;
    const struct store_index_def *def;
    size_t n; /* number of leading parts that must be equal */
    union {
        const char *s;
        uint64_t u;
    } part[STORE_PARTS_MAX];
    const char *prefix; /* the part after the equal ones begins with this text */
    bool reverse, started, ended, holds_alloc, transient, opened;
    uint64_t writes; /* value of tree->writes when path was valid */
    const void *last;
    const struct nm_alloc *last_alloc; /* if held: the allocation returned last */
    struct {
        const struct store_tnode *node;
        int index;
    } path[16];
    int depth;
};

struct store_iter store_nodes(const struct store *store, const char *prefix);
struct store_iter store_nodes_by_pool(const struct store *store, const char *pool);
struct store_iter store_node_pools(const struct store *store, const char *prefix);
struct store_iter store_namespaces(const struct store *store, const char *prefix);
/* Intentions of a destination; of a namespace if `destination` is NULL; or all. */
struct store_iter store_intentions(const struct store *store, const char *ns,
                                   const char *destination);
/* Recommendations of a job, or of all jobs if `ns` is NULL. */
struct store_iter store_recommendations(const struct store *store, const char *ns,
                                        const char *job);
struct store_iter store_quotas(const struct store *store, const char *prefix);
struct store_iter store_sentinel_policies(const struct store *store, const char *prefix);
struct store_iter store_namespaces_by_quota(const struct store *store, const char *quota);
struct store_iter store_jobs(const struct store *store, const char *ns,
                             const char *prefix);
struct store_iter store_jobs_by_pool(const struct store *store, const char *pool);
struct store_iter store_jobs_by_type(const struct store *store, const char *type);
struct store_iter store_jobs_by_parent(const struct store *store,
                                       const char *parent); /* in all namespaces */
struct store_iter store_jobs_by_modify(const struct store *store);
struct store_iter store_job_versions(const struct store *store, const char *ns,
                                     const char *id); /* newest first */
struct store_iter store_summaries(const struct store *store, const char *ns,
                                  const char *prefix);
struct store_iter store_submissions(const struct store *store, const char *ns,
                                    const char *id);
struct store_iter store_evals(const struct store *store, const char *prefix);
struct store_iter store_evals_by_create(const struct store *store);
struct store_iter store_evals_by_job(const struct store *store, const char *ns,
                                     const char *job); /* by create index */
struct store_iter store_evals_by_status(const struct store *store, const char *status);
/* Evaluations of a job with this status, and with this trigger unless it is NULL. */
struct store_iter store_job_evals_by_status(const struct store *store, const char *ns,
                                            const char *job, const char *status,
                                            const char *trigger);
struct store_iter store_allocs(const struct store *store, const char *prefix);
struct store_iter store_allocs_by_create(const struct store *store);
struct store_iter store_allocs_by_job(const struct store *store, const char *ns,
                                      const char *job);
/* Returns the index of the entry that last deleted an allocation of the node. The result
 * can be too high but never too low: after a restore it is at least the index of the
 * loaded state. */
uint64_t store_alloc_removal_index(const struct store *store, const char *node_id);
struct store_iter store_allocs_by_node(const struct store *store, const char *node_id);
struct store_iter store_allocs_by_eval(const struct store *store, const char *eval_id);
struct store_iter store_allocs_by_deployment(const struct store *store, const char *id);
struct store_iter store_deployments(const struct store *store, const char *prefix);
struct store_iter store_deployments_by_create(const struct store *store);
struct store_iter store_deployments_by_job(const struct store *store, const char *ns,
                                           const char *job); /* by create index */
struct store_iter store_scaling_policies(const struct store *store, const char *prefix);
struct store_iter store_services_by_name(const struct store *store, const char *ns,
                                         const char *name);
struct store_iter store_services_by_job(const struct store *store, const char *ns,
                                        const char *job);
struct store_iter store_services_by_alloc(const struct store *store,
                                          const char *alloc_id);
struct store_iter store_services_by_node(const struct store *store, const char *node_id);
struct store_iter store_variables(const struct store *store, const char *ns,
                                  const char *prefix);
struct store_iter store_root_keys(const struct store *store);

/* Returns an iterator over any index: rows whose first n parts equal `left` and `right`
 * (string parts only) and whose next string part begins with `prefix`. */
struct store_iter store_scan(const struct store *store, enum store_index_id ix, size_t n,
                             const char *left, const char *right, const char *prefix);
void store_iter_reverse(struct store_iter *it); /* call it before the first store_next */
/* store_iter_token returns a text that names the position of a row in the iteration.
 * store_iter_seek moves a new iterator to the first row that is not before this position
 * (in reverse order: not after it), whether or not the row still exists. The format
 * depends on the index: "createindex.id", "namespace.id" or "id"; the last parts may be
 * missing. Call store_iter_seek before the first store_next. */
char *store_iter_token(const struct store_iter *it, const void *row,
                       struct nm_arena *arena);
void store_iter_seek(struct store_iter *it, const char *token);
const void *store_next(struct store_iter *it);
/* For long iterations over allocations: makes each result of store_next valid only until
 * the next call, unless the caller takes a reference. Otherwise a million unpacked
 * allocations would be in memory at once. */
void store_iter_set_transient(struct store_iter *it);
/* Returns the record of the next allocation, without unpacking the allocation. */
const struct store_alloc *store_next_alloc(struct store_iter *it);
/* Keeps the iterator valid across log entries. Call store_iter_release afterwards, also
 * if the iteration has reached its end. */
void store_iter_hold(struct store_iter *it);
void store_iter_release(struct store_iter *it);

/* ---- index numbers ----------------------------------------------------------------- */
uint64_t store_index(const struct store *store,
                     enum store_table table);           /* 0: never written */
uint64_t store_latest_index(const struct store *store); /* highest of all tables */

/* ---- writes (only fsm and tests) ---------------------------------------------------
 * Puts and deletes are allowed between store_begin and store_end of one log entry. A put
 * takes its own reference to the object and sets the table's index to that of the entry.
 * The caller has already set the object's CreateIndex and ModifyIndex. */
void store_begin(struct store *store, uint64_t index);
void store_end(struct store *store);
void store_put(struct store *store, enum store_table table, const void *obj);
/* Like store_put, for an allocation that already has a record. */
void store_put_alloc_record(struct store *store, const struct store_alloc *row);
/* Fills an empty table with `count` rows, which must be in the order of the primary key.
 * For allocations the rows are records. All watches fire. Change hooks are not called:
 * their owners must read the state again. Returns false, without a change, if the rows
 * are not in order. */
bool store_load_table(struct store *store, enum store_table table,
                      const void *const *rows, size_t count);
/* Stores an object without changing the table's index or firing watches. Hooks are
 * called. */
void store_put_quiet(struct store *store, enum store_table table, const void *obj);
/* Deletes the object with the same key as obj. Returns false if there is none. */
bool store_delete(struct store *store, enum store_table table, const void *obj);
/* Sets the table's index to that of the entry without a change of its rows, as Nomad does
 * for some commands. */
void store_touch(struct store *store, enum store_table table);
/* Returns the reset index that another ACL bootstrap needs, or 0 if the first is open. */
uint64_t store_acl_reset_index(const struct store *store);
/* Sets the table's index to the given number (for restores). */
void store_set_index(struct store *store, enum store_table table, uint64_t index);
/* Returns the index of the entry between store_begin and store_end, else 0. */
uint64_t store_entry_index(const struct store *store);
/* Deletes all rows (for restores). The store must have no change hooks. */
void store_clear(struct store *store);

/* ---- change hooks ------------------------------------------------------------------
 * A hook is called within every put and delete, after the indexes are updated. old_ is
 * NULL for an insert, new_ for a delete. For allocations both are records. Hooks must not
 * write. */
typedef void store_change_fn(int table, const void *old_, const void *new_,
                             uint64_t index, void *arg);
void store_on_change(struct store *store, store_change_fn *fn, void *arg);

/* ---- watches -----------------------------------------------------------------------
 * A watch can cover several tables and keys. When an entry has changed any of them,
 * store_end calls fn once and disarms the watch: to watch again, name the tables and keys
 * again. fn must not write to the store, but it can init, arm and end watches. A watch
 * that is zeroed or done can be freed. */
struct store_watch;
typedef void store_watch_fn(struct store_watch *watch, uint64_t index, void *arg);
#define STORE_WATCH_NAMES_MAX 8
struct store_watch {
    struct store *store;
    store_watch_fn *fn;
    void *arg;
    size_t n;
    void *name[STORE_WATCH_NAMES_MAX]; /* private to the store; see watch.c */
    struct nm_list fired;              /* entry in the list of watches to call */
};
void store_watch_init(struct store_watch *watch, struct store *store, store_watch_fn *fn,
                      void *arg);
void store_watch_table(struct store_watch *watch, enum store_table table);
/* Watches the rows whose leading string parts in the index are `left`, or `left` and
 * `right` if `right` is not NULL. (STORE_BY_JOBS, ns, id) is one job, (STORE_BY_JOBS, ns,
 * NULL) the jobs of a namespace, (STORE_ALLOCS_BY_NODE, node, NULL) the allocations of a
 * node. */
void store_watch_key(struct store_watch *watch, enum store_index_id ix, const char *left,
                     const char *right);
/* For change hooks: fires the watches of a key as if one of its rows had changed. */
void store_watch_touch_key(struct store *store, enum store_index_id ix, const char *key);
void store_watch_done(struct store_watch *watch); /* disarms; can be called twice */

/* ---- replacing the whole state -----------------------------------------------------
 * Exchanges the rows, indexes and index numbers of both stores in one short step, for
 * example after a restore has filled `beside`. Held iterators continue with the new rows.
 * Change hooks are not called. `beside` must have neither watches nor hooks. It contains
 * the old state afterwards; free it with store_free_some. */
void store_swap(struct store *store, struct store *beside);
/* Returns how often store_swap() has replaced the state. Two states can have different
 * rows at the same index, so a cache must compare this number together with the index. */
uint64_t store_generation(const struct store *store);
/* Calls up to n of the watches that store_swap has fired. Returns true when none is
 * left. */
bool store_watch_fire_some(struct store *store, size_t n);
/* Frees about n rows of the store. Returns true when the whole store is freed. */
bool store_free_some(struct store *store, size_t n);

/* ---- snapshots ---------------------------------------------------------------------
 * A snapshot is a cheap copy of all rows and index numbers. Iterate over it with
 * store_snapshot_scan; this iterator stays valid across log entries without being
 * held. */
struct store_snapshot;
struct store_snapshot *store_snapshot_new(struct store *store);
void store_snapshot_free(struct store_snapshot *sn);
/* Frees about n rows. Returns true when the whole snapshot is freed. */
bool store_snapshot_free_some(struct store_snapshot *sn, size_t n);
struct store_iter store_snapshot_scan(const struct store_snapshot *sn,
                                      enum store_table table);
uint64_t store_snapshot_index(const struct store_snapshot *sn, enum store_table table);

/* ---- a frozen store ----------------------------------------------------------------
 * Returns a read-only copy of the store, for readers that need more than one loop
 * iteration. All read functions of this header accept it and return the state at the time
 * of the call. Rows stay valid until the copy is freed, except unpacked allocations: they
 * are freed with the next entry [T1], unless one of the functions below holds them. */
const struct store *store_freeze(const struct store *store);
/* Frees about n rows of a frozen store. Returns true when it is freed. NULL is
 * allowed. */
bool store_thaw_some(const struct store *frozen, size_t n);
/* Makes the arena `arena` hold a reference to each allocation that was unpacked since the
 * last call. *since must be 0 for the first call; the function updates it. */
void store_keep_open_allocs(const struct store *store, uint32_t *since,
                            struct nm_arena *arena);
/* Holds the allocations that one reader opens, but not those of the readers and writers
 * that run during its pauses. The reader gets the same copy each time. */
struct store_keeper {
    struct nm_arena
        *arena; /* gets the references; the only member that the caller sets */
    struct store_kept_alloc *entries;
    size_t n, cap;
};
/* Names the keeper of all allocations that are opened from now on. The reader must pass
 * NULL before each pause. */
void store_set_keeper(const struct store *store, struct store_keeper *keeper);
void store_keeper_done(struct store_keeper *keeper); /* The arena keeps its references. */

/* The other public headers of the module. */
#include "store/usage.h"

#endif
