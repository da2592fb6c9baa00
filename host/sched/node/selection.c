/* SPDX-License-Identifier: Apache-2.0 */
/* Compares one node with the choices of a job's author (selection.h). */
#include "sched/node/selection.h"

#include "jobspec/admission/governance.h"

bool sched_job_selects_node(const struct nm_job *job, const struct nm_node *node)
{
    return (nm_streq(job->node_pool, "all") ||
            nm_streq(job->node_pool, node->node_pool)) &&
           jobspec_node_accepts_namespace(node, nm_s(job->namespace)) &&
           sched_datacenter_matches(&job->datacenters, node->datacenter);
}

static bool node_meets_constraints(const struct nm_node *node, const nm_list *constraints,
                                   uint64_t *work)
{
    for (uint32_t i = 0; i < constraints->n && ++*work < SCHED_SELECTION_WORK_MAX; i++) {
        const struct nm_constraint *rule = constraints->v[i];

        if (!sched_node_meets(node, rule->operand, rule->l_target, rule->r_target, work))
            return false;
    }
    return true;
}

bool sched_group_selects_node(const struct nm_job *job, const struct nm_task_group *group,
                              const struct nm_node *node, uint64_t *work)
{
    if (!sched_job_selects_node(job, node))
        return false;
    for (uint32_t i = 0; i < group->tasks.n; i++)
        if (!node_meets_constraints(node, &NM_AT(nm_task, group->tasks, i)->constraints,
                                    work))
            return false;
    return node_meets_constraints(node, &job->constraints, work) &&
           node_meets_constraints(node, &group->constraints, work);
}
