/* SPDX-License-Identifier: Apache-2.0 */
/* Collects the errors of a job in a list of messages. A whole list can be nested in
 * another list as one message. */
#ifndef JOBSPEC_VALIDATE_H
#define JOBSPEC_VALIDATE_H

#include "jobspec/internal.h"
#include "base/text/strings.h"

struct validation_faults {
    struct nm_arena *arena;
    nomad_strings v;
    const struct jobspec_admission *admission; /* settings of the server; NULL: unknown */
};
/* maximum length of a list; one more entry says that the rest is missing */
#define FAULTS_MAX 50
void faults_add(struct validation_faults *faults, const char *fmt, ...) NM_PRINTF(2, 3);
/* Returns true if the list is full. Loops over user input then stop. */
static inline bool faults_are_full(const struct validation_faults *faults)
{
    return faults->v.n > FAULTS_MAX;
}
/* If `inner` is not empty, these functions add it to `faults` as one nested message, "N
 * errors occurred". The second function puts a formatted prefix before that message. */
void faults_add_list(struct validation_faults *faults,
                     const struct validation_faults *inner);
void faults_add_list_with_prefix(struct validation_faults *faults,
                                 const struct validation_faults *inner, const char *fmt,
                                 ...) NM_PRINTF(3, 4);

/* Formats a duration like Go. */
const char *duration_text(struct nm_arena *arena, nomad_duration d);
#define ONE_OF(s, ...)                                                                   \
    nm_is_one_of((s), (const char *const[]){ __VA_ARGS__ },                              \
                 NM_COUNT(((const char *const[]){ __VA_ARGS__ })))

/* policies: validate_policy.c, validate_target.c */
void constraint_validate(const struct nm_constraint *constraint,
                         struct validation_faults *faults);
void affinity_validate(const struct nm_affinity *affinity,
                       struct validation_faults *faults);
void spread_validate(const struct nm_spread *spread, struct validation_faults *faults);
void constraints_validate(const nm_list *l, struct validation_faults *faults);
void affinities_validate(const nm_list *l, struct validation_faults *faults);
void spreads_validate(const nm_list *l, struct validation_faults *faults);
void restart_policy_validate(const struct nm_restart_policy *policy,
                             struct validation_faults *faults);
void reschedule_policy_validate(const struct nm_reschedule_policy *policy,
                                struct validation_faults *faults);
void update_strategy_validate(const struct nm_update_strategy *strategy,
                              struct validation_faults *faults);
void migrate_strategy_validate(const struct nm_migrate_strategy *strategy,
                               struct validation_faults *faults);
void disconnect_strategy_validate(const struct nm_disconnect_strategy *strategy,
                                  const struct nm_job *job,
                                  struct validation_faults *faults);
void scaling_validate(const struct nm_scaling_policy *policy,
                      const struct nm_task_group *tg, struct validation_faults *faults);
void periodic_validate(const struct nm_periodic_config *config,
                       struct validation_faults *faults);
void time_zone_validate(const char *zone, struct validation_faults *faults);

/* groups, tasks, services */
/* A group, with indexes of the names that its parts refer to. */
struct validation_scope {
    const struct nm_job *job;
    const struct nm_task_group *tg;
    struct nm_places tasks;   /* names of its tasks */
    struct nm_places ports;   /* labels of the ports of its networks */
    struct nm_places proxied; /* names of its services with a sidecar */
};
void ports_add_labels(struct nm_places *labels, const nm_list *networks);
void group_validate(const struct nm_job *job, const struct nm_task_group *tg,
                    struct validation_faults *faults);
void networks_validate(const struct nm_task_group *tg, struct validation_faults *faults);
void task_validate(const struct validation_scope *in, const struct nm_task *task,
                   struct validation_faults *faults);
/* validate_rollout.c */
void artifact_refresh_validate(const struct nm_task_artifact *artifact,
                               struct validation_faults *faults);
void task_rollout_validate(const struct validation_scope *in, const struct nm_task *task,
                           struct validation_faults *faults);
void resources_validate(const struct nm_resources *resources,
                        struct validation_faults *faults);
void workload_identity_validate(const struct nm_workload_identity *identity,
                                struct validation_faults *faults);
void template_validate(const struct nm_template *template,
                       struct validation_faults *faults);
void artifact_validate(const struct nm_task_artifact *artifact,
                       struct validation_faults *faults);
void service_validate(const struct nm_service *service, struct validation_faults *faults);
void group_services_validate(const struct validation_scope *in,
                             struct validation_faults *faults);
void group_scripts_validate(const struct nm_task_group *tg,
                            struct validation_faults *faults);
void task_services_validate(const struct validation_scope *in, const struct nm_task *task,
                            struct validation_faults *faults);
void consul_connect_validate(const struct nm_consul_connect *connect,
                             struct validation_faults *faults);
void gateway_proxy_validate(const struct nm_consul_gateway_proxy *proxy,
                            struct validation_faults *faults);
void transparent_proxy_validate(const struct nm_consul_transparent_proxy *proxy,
                                struct validation_faults *faults);
/* Returns a sentence about the first port that cannot be excluded from the proxy, or
 * NULL. The group must have a network. */
const char *proxy_find_bad_port(struct nm_arena *arena, const struct nm_task_group *tg,
                                const struct nm_consul_transparent_proxy *proxy);
void identity_names_validate(const struct nm_job *job, struct validation_faults *faults);
/* certificates and the cluster's own mesh: validate_own_mesh.c */
void certificate_identity_validate(const struct nm_workload_identity *identity,
                                   struct validation_faults *faults);
void task_certificates_validate(const struct nm_task_group *tg,
                                const struct nm_task *task,
                                struct validation_faults *faults);
void own_mesh_service_validate(const struct nm_service *service,
                               struct validation_faults *faults);

/* Checks of the whole job: service mesh, exposed checks, Vault and Consul clusters. */
void job_mesh_validate(const struct nm_job *job, struct validation_faults *faults);
void exposed_checks_validate(const struct nm_job *job, struct validation_faults *faults);
void job_vault_validate(const struct nm_job *job, struct validation_faults *faults);
void job_providers_validate(const struct nm_job *job, struct validation_faults *faults);
void job_consul_validate(const struct nm_job *job, struct validation_faults *faults);
void job_schedules_validate(const struct nm_job *job, struct validation_faults *faults);
void multiregion_validate(const struct nm_job *job,
                          struct validation_faults *faults); /* regions.c */
/* region_failover.c. failover_count_elsewhere() returns the number of allocations that
 * the groups from..to-1 have in all other regions, which this region may need to take
 * over; 0 without failover. */
void failover_validate(const struct nm_job *job, struct validation_faults *faults);
int64_t failover_count_elsewhere(const struct nm_job *job, uint32_t from, uint32_t to);
void job_add_volume_warnings(const struct nm_job *job, struct validation_faults *faults);
void job_add_warnings(const struct nm_job *job, struct validation_faults *faults);
/* validate_order.c: dependencies, schedules of groups and jobs, queues, rebalancing */
void job_order_validate(const struct nm_job *job, struct validation_faults *faults);
void job_add_launch_warnings(const struct nm_job *job, struct validation_faults *faults);
/* validate_ingress.c */
void job_ingress_validate(const struct nm_job *job, struct validation_faults *faults);
void job_add_ingress_warnings(const struct nm_job *job, struct validation_faults *faults);

#endif
