/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the values of the variables with which a job was stable, so that auto_revert can
 * undo the rollout of a changed variable (docs/internals/client.md).
 *
 *    a version becomes stable --> its variables are kept
 *    a rollout is reverted    --> the current values are marked as rejected
 *
 * [K1] A revert never writes a variable: other jobs may use the new value, and the
 * submitter of a job may not have write access. Instead, the tasks of this job read the
 * kept value for as long as the variable has the rejected value
 * (store_variable_substitute).
 *
 * [K2] A kept value does not outlast its variable or its job.
 *
 * [K3] A revert does not undo a change that caused no rollout, such as the change of an
 * item that only another block reads. The nodes do not report which variable has changed,
 * so a value counts as harmless if the job is still stable SETTLE_NS after its write.
 *
 * [K4] A job never receives a value that was overwritten before the job had read access
 * to the variable. The state machine does not evaluate policies. Instead, each kept value
 * was the variable's current value at some time after the last change of the job's
 * policies, and each read is checked. A policy change therefore erases an overwritten
 * value. Its row stays without a key, so that the job still gets no rejected value. */
#include "base/text/strings.h"
#include "fsm/internal.h"
#include "jobspec/jobspec.h"

#define SETTLE_NS NM_MINUTE /* [K3] */
/* Limit for the kept values of one job. It is needed because quotas do not count these
 * copies, and each server makes them in one loop iteration. */
#define JOB_BYTES_MAX (1u << 20)

static struct store_iter kept_scan_job(struct fsm_tx *tx, const struct nm_job *job)
{
    return store_scan(tx->store, STORE_KEPT_VARIABLES_BY_JOB, 2, job->namespace, job->id,
                      NULL);
}

/* Returns true if the job stays within JOB_BYTES_MAX with this value. */
static bool kept_has_space(struct fsm_tx *tx,
                           const struct nm_variable_encrypted *variable,
                           const char *job_id)
{
    struct store_iter it = store_scan(tx->store, STORE_KEPT_VARIABLES_BY_JOB, 2,
                                      variable->namespace, job_id, NULL);
    const struct nm_kept_variable *kept_variable;
    size_t bytes = variable->data.n;

    while (bytes <= JOB_BYTES_MAX && (kept_variable = store_next(&it)) != NULL)
        bytes +=
            nm_streq(kept_variable->path, variable->path) ? 0 : kept_variable->data.n;
    return bytes <= JOB_BYTES_MAX;
}

/* Stores the value of `variable` as the kept value for a job. If `old` is not NULL, its
 * rejection mark is copied. If the value would exceed JOB_BYTES_MAX, the job keeps no
 * value of this variable. */
static void kept_put(struct fsm_tx *tx, const struct nm_variable_encrypted *variable,
                     const char *job_id, const struct nm_kept_variable *old)
{
    struct nm_kept_variable *kept_variable;
    struct nm_arena *arena;

    if (!kept_has_space(tx, variable, job_id)) {
        old = store_kept_variable(tx->store, variable->namespace, variable->path, job_id);
        if (old)
            store_delete(tx->store, STORE_KEPT_VARIABLES, old);
        return;
    }
    kept_variable = NM_MAKE(nm_kept_variable);
    arena = nm_arena_of(kept_variable);
    kept_variable->namespace = nm_arena_str(arena, variable->namespace);
    kept_variable->path = nm_arena_str(arena, variable->path);
    kept_variable->job_id = nm_arena_str(arena, job_id);
    kept_variable->data =
        (nm_bytes){ variable->data.n,
                    nm_arena_mem(arena, variable->data.p, variable->data.n) };
    kept_variable->key_id = nm_arena_str(arena, variable->key_id);
    kept_variable->modify_time = variable->modify_time;
    kept_variable->rejected_time = old ? old->rejected_time : 0;
    kept_variable->rejected_index = old ? old->rejected_index : 0;
    tx_put_silent(tx, STORE_KEPT_VARIABLES, kept_variable);
}

static void kept_update_path(struct fsm_tx *tx, const struct nm_job *job,
                             const char *path)
{
    const struct nm_variable_encrypted *variable =
        store_variable(tx->store, job->namespace, path);
    const struct nm_kept_variable *old =
        store_kept_variable(tx->store, job->namespace, path, job->id);

    if (!variable || store_variable_substitute(tx->store, variable, job->id))
        return;
    /* A value that was written after this job version may not have reached any task of
     * the version. */
    if (!old || (old->modify_time != variable->modify_time &&
                 variable->modify_index < job->job_modify_index))
        kept_put(tx, variable, job->id, NULL);
}

void kept_variables_on_stable(struct fsm_tx *tx, const struct nm_job *job)
{
    nomad_strings paths = jobspec_reverted_variables(job, tx->arena);
    struct store_iter it = kept_scan_job(tx, job);
    const struct nm_kept_variable *variable;

    while ((variable = store_next(&it)) != NULL)
        if (!nm_strings_has(&paths, variable->path))
            store_delete(tx->store, STORE_KEPT_VARIABLES, variable);
    for (uint32_t i = 0; i < paths.n; i++)
        kept_update_path(tx, job, paths.v[i]);
}

void kept_variables_on_revert(struct fsm_tx *tx, const struct nm_job *stable)
{
    const struct nm_job *failed = store_job(tx->store, stable->namespace, stable->id);
    struct store_iter it = kept_scan_job(tx, stable);
    const struct nm_kept_variable *old;

    if (!failed || jobspec_get_last_rollout(failed) == jobspec_get_last_rollout(stable))
        return; /* the failed version changed only the job, not its data */
    while ((old = store_next(&it)) != NULL) {
        const struct nm_variable_encrypted *variable =
            store_variable(tx->store, old->namespace, old->path);
        struct nm_kept_variable *kept_variable;

        if (!variable || variable->modify_time == old->modify_time)
            continue;
        kept_variable = NM_COPY(NULL, nm_kept_variable, old);
        kept_variable->rejected_time = variable->modify_time;
        kept_variable->rejected_index = tx->index;
        tx_put_silent(tx, STORE_KEPT_VARIABLES, kept_variable);
    }
}

/* Deletes the kept values, except those that replace a rejected value: the job needs
 * these when it starts again. */
void kept_variables_on_stop(struct fsm_tx *tx, const struct nm_job *job)
{
    struct store_iter it = kept_scan_job(tx, job);
    const struct nm_kept_variable *kept;

    while ((kept = store_next(&it)) != NULL) {
        const struct nm_variable_encrypted *variable =
            store_variable(tx->store, kept->namespace, kept->path);

        if (!variable || !store_variable_substitute(tx->store, variable, job->id))
            store_delete(tx->store, STORE_KEPT_VARIABLES, kept);
    }
}

/* Keeps the current values that have caused no rollout of this job [K3]. */
static void kept_accept_settled(struct fsm_tx *tx, const struct nm_job *job,
                                int64_t now_ns)
{
    struct store_iter it = kept_scan_job(tx, job);
    const struct nm_kept_variable *variable;

    while ((variable = store_next(&it)) != NULL) {
        const struct nm_variable_encrypted *v =
            store_variable(tx->store, variable->namespace, variable->path);

        if (v && v->modify_time != variable->modify_time &&
            v->modify_time != variable->rejected_time &&
            now_ns - v->modify_time >= SETTLE_NS)
            kept_put(tx, v, job->id, NULL);
    }
}

void kept_variables_before_write(struct fsm_tx *tx,
                                 const struct nm_variable_encrypted *variable)
{
    struct store_iter it = store_scan(tx->store, STORE_BY_KEPT_VARIABLES, 2,
                                      variable->namespace, variable->path, NULL);
    const struct nm_kept_variable *kept_variable;

    while ((kept_variable = store_next(&it)) != NULL) {
        const struct nm_job *job =
            store_job(tx->store, kept_variable->namespace, kept_variable->job_id);

        if (job && job->stable)
            kept_accept_settled(tx, job, variable->modify_time);
    }
}

/* Updates the kept copies of `variable` when a full key rotation encrypts the same value
 * with a new key. */
void kept_variables_on_write(struct fsm_tx *tx,
                             const struct nm_variable_encrypted *variable)
{
    struct store_iter it = store_scan(tx->store, STORE_BY_KEPT_VARIABLES, 2,
                                      variable->namespace, variable->path, NULL);
    const struct nm_kept_variable *kept_variable;

    while ((kept_variable = store_next(&it)) != NULL)
        if (kept_variable->modify_time == variable->modify_time &&
            !nm_streq(kept_variable->key_id, variable->key_id))
            kept_put(tx, variable, kept_variable->job_id, kept_variable);
}

/* Replaces the encrypted form of a kept value, unless it was changed or erased since. */
int apply_kept_variable_rekey(struct fsm_tx *tx, struct nm_kept_variable *req)
{
    const struct nm_kept_variable *old =
        store_kept_variable(tx->store, req->namespace, req->path, req->job_id);
    struct nm_kept_variable *changed;

    if (!old || nm_empty(old->key_id) || old->modify_time != req->modify_time)
        return 0;
    changed = NM_SHALLOW(tx->arena, nm_kept_variable, old);
    changed->data = req->data;
    changed->key_id = req->key_id;
    tx_put_silent(tx, STORE_KEPT_VARIABLES, NM_COPY(NULL, nm_kept_variable, changed));
    return 0;
}

/* Returns true if the variable has the path of its job, or the path of a possible group
 * or task of that job. Tasks can read these paths unless a policy has a rule for exactly
 * the path. */
static bool kept_has_own_path(struct fsm_tx *tx, const struct nm_kept_variable *variable)
{
    const char *own = nm_arena_printf(tx->arena, "nomad/jobs/%s", variable->job_id),
               *rest;
    size_t depth = 0;

    if (!nm_has_prefix(variable->path, own))
        return false;
    rest = variable->path + strlen(own);
    for (const char *at = rest; *at; at++)
        depth += *at == '/';
    return !*rest || (*rest == '/' && depth <= 2);
}

static void kept_erase_value(struct fsm_tx *tx, const struct nm_kept_variable *old)
{
    struct nm_kept_variable *erased = NM_SHALLOW(tx->arena, nm_kept_variable, old);

    erased->data = (nm_bytes){ 0 };
    erased->key_id = "";
    tx_put_silent(tx, STORE_KEPT_VARIABLES, NM_COPY(NULL, nm_kept_variable, erased));
}

/* Forgets the overwritten values of the jobs to which a policy is attached [K4]. */
static void kept_reset_for_policy(struct fsm_tx *tx, const struct nm_acl_policy *policy,
                                  bool keeps_rejections)
{
    const struct nm_job_acl *to = policy ? policy->job_acl : NULL;
    const struct nm_kept_variable *variable;
    struct store_iter it;

    if (!to || nm_empty(to->namespace))
        return;
    it = store_scan(tx->store, STORE_KEPT_VARIABLES_BY_JOB, 1, to->namespace, NULL, NULL);
    while ((variable = store_next(&it)) != NULL) {
        const struct nm_job *job =
            store_job(tx->store, variable->namespace, variable->job_id);
        const struct nm_variable_encrypted *v =
            store_variable(tx->store, variable->namespace, variable->path);

        if (!job || !v || v->modify_time == variable->modify_time)
            continue;
        if (!nm_empty(to->job_id) && !nm_streq(to->job_id, job->id) &&
            !nm_streq(to->job_id, job->parent_id))
            continue;
        if (kept_has_own_path(tx, variable) &&
            !nm_find_text(nm_s(policy->rules), variable->path))
            continue;
        if (job->stable && v->modify_time != variable->rejected_time)
            kept_put(tx, v, job->id, NULL);
        else if (keeps_rejections)
            kept_erase_value(tx, variable);
        else /* as the older servers of the cluster do */
            store_delete(tx->store, STORE_KEPT_VARIABLES, variable);
    }
}

static bool policy_gives_same_rights(const struct nm_acl_policy *left,
                                     const struct nm_acl_policy *right)
{
    const struct nm_job_acl *x = left->job_acl, *y = right->job_acl;

    return x && y && nm_streq(left->rules, right->rules) &&
           nm_streq(x->namespace, y->namespace) && nm_streq(x->job_id, y->job_id) &&
           nm_streq(x->group, y->group) && nm_streq(x->task, y->task);
}

void kept_variables_on_policy(struct fsm_tx *tx, const struct nm_acl_policy *old,
                              const struct nm_acl_policy *now, bool keeps_rejections)
{
    if (old && now && policy_gives_same_rights(old, now))
        return;
    kept_reset_for_policy(tx, old, keeps_rejections);
    kept_reset_for_policy(tx, now, keeps_rejections);
}

static void kept_delete_all(struct fsm_tx *tx, struct store_iter it)
{
    const void *row;

    while ((row = store_next(&it)) != NULL)
        store_delete(tx->store, STORE_KEPT_VARIABLES, row);
}

void kept_variables_delete_for_job(struct fsm_tx *tx, const struct nm_job *job)
{
    kept_delete_all(tx, kept_scan_job(tx, job));
}

void kept_variables_delete_for_path(struct fsm_tx *tx, const char *ns, const char *path)
{
    kept_delete_all(tx,
                    store_scan(tx->store, STORE_BY_KEPT_VARIABLES, 2, ns, path, NULL));
}
