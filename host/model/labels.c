/* SPDX-License-Identifier: Apache-2.0 */
#include "model/labels.h"

bool nm_labels_add_job(struct nm_labels *labels, struct nm_arena *arena, const char *ns,
                       const char *job_id)
{
    static const struct {
        const char *infix, *label;
    } kinds[] = { { "/dispatch-", "dispatch_id" }, { "/periodic-", "periodic_id" } };

    nm_labels_add(labels, "job", job_id);
    nm_labels_add(labels, "namespace", ns);
    for (size_t i = 0; i < NM_COUNT(kinds); i++) {
        const char *at = nm_find_text(job_id, kinds[i].infix);

        if (!at)
            continue;
        nm_labels_add(labels, "parent_id",
                      nm_arena_strn(arena, job_id, (size_t)(at - job_id)));
        nm_labels_add(labels, kinds[i].label, at + strlen(kinds[i].infix));
        return true;
    }
    return false;
}
