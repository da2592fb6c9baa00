/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the values of the variables with which a job was stable, so that auto_revert can
 * undo the rollout of a changed variable (docs/internals/client.md).
 *
 *    a version becomes stable --> its variables are kept
 *    a rollout is reverted    --> the current values are marked as rejected
 *
 * [K1] A revert never writes a variable: other jobs may use the new value, and the
 * submitter of a job may not have the right. Instead, the tasks of this job read the kept
 * value for as long as the variable has the rejected one (store_variable_substitute).
 *
 * [K2] A kept value does not outlast its variable or its job. */
#include "base/text/strings.h"
#include "fsm/internal.h"
#include "rules/rules.h"

static struct store_iter kept_scan_job(struct fsm_tx *tx, const struct nm_job *j)
{
    return store_scan(tx->s, STORE_KEPT_VARIABLES_BY_JOB, 2, j->namespace, j->id, NULL);
}

/* Stores the value of `v` for a job. `old` is the row whose rejection stays, or NULL. */
static void kept_put(struct fsm_tx *tx, const struct nm_variable_encrypted *v,
                     const char *job_id, const struct nm_kept_variable *old)
{
    struct nm_kept_variable *k = NM_MAKE(nm_kept_variable);
    struct nm_arena *a = nm_arena_of(k);

    k->namespace = nm_arena_str(a, v->namespace);
    k->path = nm_arena_str(a, v->path);
    k->job_id = nm_arena_str(a, job_id);
    k->data = (nm_bytes){ v->data.n, nm_arena_mem(a, v->data.p, v->data.n) };
    k->key_id = nm_arena_str(a, v->key_id);
    k->modify_time = v->modify_time;
    k->rejected_time = old ? old->rejected_time : 0;
    k->rejected_index = old ? old->rejected_index : 0;
    tx_put_silent(tx, STORE_KEPT_VARIABLES, k);
}

static void kept_update_path(struct fsm_tx *tx, const struct nm_job *j, const char *path)
{
    const struct nm_variable_encrypted *v = store_variable(tx->s, j->namespace, path);
    const struct nm_kept_variable *old =
        store_kept_variable(tx->s, j->namespace, path, j->id);

    if (!v || store_variable_substitute(tx->s, v, j->id))
        return;
    /* A value that is newer than the version may not have reached any of its tasks. */
    if (!old ||
        (old->modify_time != v->modify_time && v->modify_index < j->job_modify_index))
        kept_put(tx, v, j->id, NULL);
}

void kept_variables_on_stable(struct fsm_tx *tx, const struct nm_job *j)
{
    nomad_strings paths = nm_job_reverted_variables(j, tx->a);
    struct store_iter it = kept_scan_job(tx, j);
    const struct nm_kept_variable *k;

    while ((k = store_next(&it)) != NULL)
        if (!nm_strings_has(&paths, k->path))
            store_delete(tx->s, STORE_KEPT_VARIABLES, k);
    for (uint32_t i = 0; i < paths.n; i++)
        kept_update_path(tx, j, paths.v[i]);
}

/* Returns the newest job version that a rollout of changed data has created. */
static uint64_t job_last_rollout(const struct nm_job *j)
{
    uint64_t version = 0;

    for (uint32_t i = 0; i < j->task_groups.n; i++)
        version =
            NM_MAX(version, NM_AT(nm_task_group, j->task_groups, i)->template_version);
    return version;
}

void kept_variables_on_revert(struct fsm_tx *tx, const struct nm_job *stable)
{
    const struct nm_job *failed = store_job(tx->s, stable->namespace, stable->id);
    struct store_iter it = kept_scan_job(tx, stable);
    const struct nm_kept_variable *old;

    if (!failed || job_last_rollout(failed) == job_last_rollout(stable))
        return; /* only the job has changed */
    while ((old = store_next(&it)) != NULL) {
        const struct nm_variable_encrypted *v =
            store_variable(tx->s, old->namespace, old->path);
        struct nm_kept_variable *k;

        if (!v || v->modify_time == old->modify_time)
            continue;
        k = NM_COPY(NULL, nm_kept_variable, old);
        k->rejected_time = v->modify_time;
        k->rejected_index = tx->index;
        tx_put_silent(tx, STORE_KEPT_VARIABLES, k);
    }
}

/* Follows a full rotation of the keys, which encrypts the same value again. */
void kept_variables_on_write(struct fsm_tx *tx, const struct nm_variable_encrypted *v)
{
    struct store_iter it =
        store_scan(tx->s, STORE_BY_KEPT_VARIABLES, 2, v->namespace, v->path, NULL);
    const struct nm_kept_variable *k;

    while ((k = store_next(&it)) != NULL)
        if (k->modify_time == v->modify_time && !nm_streq(k->key_id, v->key_id))
            kept_put(tx, v, k->job_id, k);
}

static void kept_delete_all(struct fsm_tx *tx, struct store_iter it)
{
    const void *row;

    while ((row = store_next(&it)) != NULL)
        store_delete(tx->s, STORE_KEPT_VARIABLES, row);
}

void kept_variables_delete_for_job(struct fsm_tx *tx, const struct nm_job *j)
{
    kept_delete_all(tx, kept_scan_job(tx, j));
}

void kept_variables_delete_for_path(struct fsm_tx *tx, const char *ns, const char *path)
{
    kept_delete_all(tx, store_scan(tx->s, STORE_BY_KEPT_VARIABLES, 2, ns, path, NULL));
}
