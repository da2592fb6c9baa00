/* SPDX-License-Identifier: Apache-2.0 */
/* Validates the settings that make a task react to changes of its artifacts, secrets and
 * templates. Nomad does not have these settings. */
#include "rules/validate/validate.h"

#define REFRESH_INTERVAL_MIN_NS NM_SECOND

void artifact_refresh_validate(const struct nm_task_artifact *t, struct faults *f)
{
    const char *sum = nm_map_value(&t->getter_options, "checksum");

    if (!ONE_OF(nm_s(t->refresh), "", "restart", "change"))
        faults_add(f, "invalid refresh %s; must be \"restart\", \"change\" or empty",
                   nm_quoted(f->a, t->refresh));
    if (!nm_streq(t->refresh, "change")) {
        if (t->refresh_interval.ns || !nm_empty(t->change_mode) ||
            !nm_empty(t->change_signal))
            faults_add(f, "refresh_interval, change_mode and change_signal have no "
                          "effect; set refresh = \"change\", or remove them");
        return;
    }
    if (t->refresh_interval.ns && t->refresh_interval.ns < REFRESH_INTERVAL_MIN_NS)
        faults_add(f, "refresh_interval must be at least 1s");
    if (!ONE_OF(nm_s(t->change_mode), "", "restart", "signal", "noop", "rollout"))
        faults_add(f, "invalid change_mode %s; use restart, signal, noop or rollout",
                   nm_quoted(f->a, t->change_mode));
    if (nm_streq(t->change_mode, "signal") == nm_empty(t->change_signal))
        faults_add(f, "change_mode \"signal\" and change_signal need each other; set "
                      "both or none");
    if (!nm_empty(sum))
        faults_add(
            f, "an artifact with a fixed checksum cannot change; remove the checksum, "
               "and name a checksum file in the source: ?checksum=file:URL");
}

/* Checks that a deployment can roll out the changes of block `i` of this kind. */
static void rollout_validate(const struct scope *in, const char *kind, uint32_t i,
                             const char *change_mode, struct faults *f)
{
    if (!nm_streq(change_mode, "rollout"))
        return;
    if (!in->tg->update || in->tg->update->max_parallel < 1)
        faults_add(f,
                   "%s %u: change_mode \"rollout\" needs a service or system job whose "
                   "update block has a max_parallel of at least 1",
                   kind, i + 1);
    else if (in->j->multiregion)
        faults_add(f,
                   "%s %u: change_mode \"rollout\" is not supported in multiregion jobs; "
                   "use \"restart\" with a splay in a template",
                   kind, i + 1);
}

void task_rollout_validate(const struct scope *in, const struct nm_task *t,
                           struct faults *f)
{
    for (uint32_t i = 0; i < t->templates.n; i++)
        rollout_validate(in, "Template", i,
                         NM_AT(nm_template, t->templates, i)->change_mode, f);
    for (uint32_t i = 0; i < t->artifacts.n; i++)
        rollout_validate(in, "Artifact", i,
                         NM_AT(nm_task_artifact, t->artifacts, i)->change_mode, f);
    for (uint32_t i = 0; i < t->secrets.n; i++) {
        const char *mode = NM_AT(nm_secret, t->secrets, i)->change_mode;

        if (!ONE_OF(nm_s(mode), "", "noop", "rollout"))
            faults_add(f, "Secret %u: invalid change_mode %s; use noop or rollout", i + 1,
                       nm_quoted(f->a, mode));
        rollout_validate(in, "Secret", i, mode, f);
    }
}
