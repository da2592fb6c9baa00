/* SPDX-License-Identifier: Apache-2.0 */
/* rules: completes, validates and compares jobs, and computes when periodic jobs are due.
 * The module model describes the objects; this module contains the rules about their
 * contents. Pure functions, for any thread. */
#ifndef JOBSPEC_H
#define JOBSPEC_H

#include "model/model.h"

/* ---- completing and checking a job, in this order ---------------------------------- */
struct jobspec_warnings {
    nomad_strings errors, warnings;
};
/* Completes a job that was parsed from text (HCL, or JSON at NM_JSON_CLIENT) like Nomad's
 * client library: applies inherited settings, and sets absent fields (presence bit not
 * set) to the defaults of the job type. A job that Nomad's client library has sent over
 * HTTP was completed before; the HTTP server does it again, as Nomad's does. */
void jobspec_canonicalize_client(struct nm_job *job, struct nm_arena *arena);
/* Does the same, but leaves the default provider of services to the servers. */
void jobspec_canonicalize_request(struct nm_job *job, struct nm_arena *arena);
/* Completes a job on the server: removes the fields that only the client library uses,
 * replaces empty lists by nil, and names the services. Calling it twice has the same
 * result as calling it once. */
void jobspec_canonicalize(struct nm_job *job, struct nm_arena *arena);
/* Creates the ports that tasks and services of a completed job use although no network
 * block defines them, and adds a warning for each. Calling it again has no effect. */
void jobspec_create_ports(struct nm_job *job, struct nm_arena *arena,
                          nomad_strings *warnings);
struct jobspec_admission;
/* Adds what a completed job lacks but clearly needs: ports, timeouts of checks, and vault
 * blocks if the server has Vault (`admission`; NULL: unknown). Adds a warning for each.
 * Calling it again has no effect. */
void jobspec_complete(struct nm_job *job, const struct jobspec_admission *admission,
                      struct nm_arena *arena, nomad_strings *warnings);
/* Server settings for the admission of jobs: limits, and the identities that are added to
 * tasks and services (nm_workload_identity by cluster name; empty: none). */
struct jobspec_admission {
    nm_dict vault, consul_service, consul_task;
    /* Additional claims (nomad_map) of identities, by the name of the identity, such as
     * "vault_default". Services in Consul have the key "consul-service_" and the name of
     * the cluster. */
    nm_dict extra_claims;
    /* enabled Vault clusters, in addition to those with an identity */
    nomad_strings vault_clusters;
    int64_t priority_default;        /* priority of a job with priority 0; 0: 50 */
    int64_t priority_max, count_max; /* 0: Nomad's limits, 100 and 50000; < 0: no limit */
    /* Returns true if the time zone exists; NULL: any plausible name is accepted. */
    bool (*zone_known)(const char *name);
    /* Service providers other than Nomad's: the names of the discovery plugins that are
     * available on nodes. "@name" is a Consul cluster other than the default one. */
    nomad_strings catalogs;
    /* Default providers (jobspec/providers/providers.h); NULL or "": Consul and Vault. */
    const char *service_provider, *secret_provider;
    /* Names of the attributes of all nodes that describe providers. */
    nomad_strings provider_attributes;
    /* Errors that the server has found in fields that only it can check. The validation
     * reports them. */
    nomad_strings elsewhere;
};
/* Admits a completed job: adds proxy tasks and ports for Consul's service mesh, implied
 * constraints and identities. Returns 0, or -EINVAL (with HTTP status 500, like Nomad) if
 * the job lacks something that an addition needs. */
int jobspec_admit_by(struct nm_job *job, const struct jobspec_admission *admission,
                     struct nm_arena *arena, struct nm_error *reterr);
/* Like jobspec_admit_by(), for a server that has no identities configured. */
void jobspec_admit(struct nm_job *job, struct nm_arena *arena);
/* Returns true for a proxy task as jobspec_admit_by() adds it: it runs Envoy in a
 * container, with the image of the node. A node without a container engine can run the
 * proxy as a plain program instead. The node does so if it has the attribute
 * NM_PROXY_DRIVER; the attribute NM_PROXY_COMMAND names the program. */
bool jobspec_task_is_standard_proxy(const struct nm_task *task);
extern const char jobspec_standard_proxy_driver[];
#define NM_PROXY_DRIVER "connect.proxy.driver"
#define NM_PROXY_COMMAND "connect.proxy.command"
/* Validates a completed job, with Nomad's texts in Nomad's order: `errors` are the items
 * of its "N errors occurred", `warnings` those of "N warnings". Returns 0, or -EINVAL if
 * there are errors. The caller adds the checks that depend on the server's state (whether
 * the node pool exists, whether a driver is allowed). */
int jobspec_validate_by(const struct nm_job *job,
                        const struct jobspec_admission *admission, struct nm_arena *arena,
                        struct jobspec_warnings *ret);
/* Checks the number of allocations that the job requests against admission->count_max.
 * This limit applies to every change of a job or of a count, not only to submitted jobs.
 * Returns 0, or -EINVAL (HTTP status 400) with the text of the validation. */
int jobspec_check_count(const struct nm_job *job,
                        const struct jobspec_admission *admission,
                        struct nm_error *reterr);
/* Checks that no group is too large for a client. The validation includes this check.
 * Returns 0, or an error with the HTTP status 400 that names the group and the limit. */
int jobspec_check_size(const struct nm_job *job, struct nm_error *reterr);
/* Fails with HTTP status 400 if the defaults would copy too much text. Call this function
 * for the job of a request before any function that sets defaults. */
int jobspec_check_growth(const struct nm_job *job, struct nm_error *reterr);
/* Validates for a server with unknown settings: the default Vault cluster counts as
 * enabled. */
int jobspec_validate(const struct nm_job *job, struct nm_arena *arena,
                     struct jobspec_warnings *ret);
/* Returns true if `name` has 1 to 128 characters: ASCII letters, digits and those in
 * `also`. */
bool jobspec_name_is_valid(const char *name, const char *also);

/* ---- comparing two versions of a job ----------------------------------------------- */
struct nm_job_diff *jobspec_diff_make(const struct nm_job *old, const struct nm_job *new_,
                                      bool contextual, struct nm_arena *arena);
/* Returns true if the change from `old` to `new_` replaces the running tasks of this
 * group (Nomad: tasksUpdated). *ret_why names the path of the field. */
bool jobspec_group_is_destructive(const struct nm_job *old, const struct nm_job *new_,
                                  const char *group, const char **ret_why);
/* Returns true if the change creates a new version of the job (Nomad: Job.SpecChanged).
 */
bool jobspec_spec_changed(const struct nm_job *old, const struct nm_job *new_);
/* Returns true if two versions of a job differ at most in the data (template_version),
 * the counts and the limits of their groups. */
bool jobspec_is_same_release(const struct nm_job *old, const struct nm_job *new_);
/* Returns true if the servers have created this version for changed data of templates.
 * Any thread can call it. */
bool jobspec_rolls_out_data(const struct nm_job *job);
/* Returns the newest job version that a rollout of changed data has created, or 0. */
uint64_t jobspec_get_last_rollout(const struct nm_job *job);

#define JOBSPEC_DEFAULT_MEMORY_MB 300 /* of a task */
#define JOBSPEC_DEPENDENCIES_MAX 64   /* depends_on blocks of one job or group */

/* ---- jobs of several regions (regions.c) ------------------------------------------- */
bool jobspec_is_multiregion(const struct nm_job *job);
/* Returns the index of a region in the job's list, or the length of the list if it is not
 * there. */
uint32_t jobspec_region_at(const struct nm_job *job, const char *region);
/* Adapts the submitted job to one region of its list: the region's count for groups with
 * count 0, its datacenters and node pool, and its metadata in addition to the job's. */
void jobspec_for_region(struct nm_job *job, const char *region, struct nm_arena *arena);

/* ---- failover of regions (region_failover.c) --------------------------------------- */
/* The maximum number of regions in a job with failover. */
#define NM_FAILOVER_REGIONS_MAX 16
/* Returns true if the job's regions take over the allocations of unreachable regions. */
bool jobspec_has_failover(const struct nm_job *job);
/* Saves the group counts of the job file, before a region's counts replace them. */
void jobspec_keep_counts(struct nm_job *job, struct nm_arena *arena);
/* Returns the count that the job file specifies for a group in a region. `region` and
 * `group` are indexes into the job's lists. The job must have failover. */
int64_t jobspec_region_count(const struct nm_job *job, uint32_t region, uint32_t group);
/* Computes how many allocations of each group a region runs in addition to its own count
 * while the regions `lost` are unreachable. `ret` has one element for each group. */
void jobspec_failover_shares(const struct nm_job *job, const nomad_strings *lost,
                             const char *region, int64_t *ret);

/* ---- start order: dependencies, schedules and queues (order/) ---------------------- */
/* Returns true if the job runs allocations itself instead of launching child jobs, and a
 * dependency, a schedule or max_running of a group can delay them. */
bool jobspec_has_order(const struct nm_job *job);
/* Returns true if the group `tg` of the job `j` runs the same tasks in `old`. */
bool jobspec_group_has_same_work(const struct nm_job *old, const struct nm_job *j,
                                 const struct nm_task_group *tg);
/* Sets the member `group_stops` of `job`, the version after `old` (NULL: none). The
 * history cannot replace it, because users can push any version out of it. A server of an
 * earlier build drops the member, so the scheduler also searches the history for stops.
 */
void jobspec_record_group_stops(struct nm_job *job, const struct nm_job *old);
/* Returns true if a version between `version` and `job` has stopped the group. */
bool jobspec_group_was_stopped(const struct nm_job *job, const char *group,
                               uint64_t version);
/* Returns the member `adjustments` for `job`, the version after `old` (NULL: none). An
 * adjustment is a version that changes no task, but for example a count or a limit. Any
 * other version begins a release, as does each version of a job without a start order,
 * unless the member is already set in `job` or `old`. */
uint64_t jobspec_count_adjustments(const struct nm_job *job, const struct nm_job *old);
/* Returns the version with which the release of this version began. */
static inline uint64_t jobspec_release(const struct nm_job *job)
{
    return job->version - job->adjustments;
}
/* Returns true if the job or one of its groups has a rebalance block. */
bool jobspec_has_rebalance(const struct nm_job *job);
/* Returns true if the job has any setting that servers of earlier versions ignore and
 * that decides when its allocations start or move. */
bool jobspec_has_order_settings(const struct nm_job *job);
/* Returns how many children of a periodic or parameterized job can run; 0: no limit. */
int64_t jobspec_max_running(const struct nm_job *job);
/* Returns the IDs of the other jobs that the job or its groups depend on, each once. The
 * list is in `arena`; the strings belong to the job. */
nomad_strings jobspec_dependencies(const struct nm_job *job, struct nm_arena *arena);
/* Returns a date of a schedule in Unix nanoseconds, or 0 if it is empty or invalid. */
int64_t jobspec_schedule_date_ns(const char *date);
/* Returns true if the schedule allows allocations to run at `now_ns`. `s` can be NULL,
 * and `z` is the zone of its cron block. *ret_change_ns is the time of the next change,
 * or 0 if there is none. */
struct nm_zone;
bool jobspec_schedule_is_open(const struct nm_schedule *schedule,
                              const struct nm_zone *zone, int64_t now_ns,
                              int64_t *ret_change_ns);

/* ---- order of the regions ---------------------------------------------------------- */
/* The progress of one region with the deployment of a job version. `status` is the status
 * of the deployment; "" means that there is nothing to deploy or, while `accepted` is
 * false, that the status is unknown. */
struct jobspec_region_progress {
    bool accepted;
    const char *status;
};
enum jobspec_region_step { REGION_WAITS, REGION_RUNS, REGION_SUCCEEDS, REGION_FAILS };
/* Returns what the deployment of region `own` does next. `all` holds the progress of each
 * region, in the order of the job's region list. If the result is REGION_FAILS,
 * *ret_because is the index of the region whose failure causes it. */
enum jobspec_region_step jobspec_region_next(const struct nm_multiregion *multiregion,
                                             const struct jobspec_region_progress *all,
                                             uint32_t own, uint32_t *ret_because);

/* ---- reference manual -------------------------------------------------------------- */
/* Writes Markdown with a table for the object and for each object below it. It uses the
 * HCL names if the object has any, else those of the API. */
void jobspec_reference(const struct nomad_schema *schema, struct nm_buf *out);

/* ---- stopping allocations (stopping.c) --------------------------------------------- */
/* Returns the longest time that the tasks of a group need to stop. `group` can be NULL.
 */
int64_t jobspec_group_stop_ns(const struct nm_task_group *group);
/* Returns the time that a client without contact to the servers needs to end the tasks of
 * a group, or 0 if the client keeps them running. `group` can be NULL. */
int64_t jobspec_group_client_stop_ns(const struct nm_task_group *group);
/* Returns the Unix time in nanoseconds until which a successor waits for the allocation:
 * INT64_MAX if its client will report the end, and 0 if it is not stopping. */
int64_t jobspec_alloc_stopping_until(const struct nm_alloc *alloc);
/* Returns true if the client has reported the start of a task. */
bool jobspec_alloc_has_started(const struct nm_alloc *alloc);
/* Returns the ID of an allocation that can have the ephemeral disk for this one, or NULL
 * after the last. Position 0 is the previous allocation, and older ones follow. */
const char *jobspec_alloc_disk_source(const struct nm_alloc *alloc, uint32_t position);
/* Most successors that never started and keep a disk. Without a limit, no allocation of
 * an endless series of failures would be deleted. */
#define JOBSPEC_UNSTARTED_SUCCESSORS_MAX 32
/* Returns true if replacements take over the ephemeral disk. `group` can be NULL. */
bool jobspec_group_passes_disk(const struct nm_task_group *group);
/* A job can preempt jobs whose priority is lower by at least this number. */
#define NM_PREEMPT_PRIORITY_GAP 10

/* ---- scripts (environment/script.c) ------------------------------------------------ */
enum jobspec_script_fault {
    JOBSPEC_SCRIPT_NO_FAULT, /* or none that each rendering has */
    JOBSPEC_SCRIPT_NO_INTERPRETER,
    JOBSPEC_SCRIPT_CARRIAGE_RETURN,
};

/* Returns why Linux cannot run the file of the template as a program. */
enum jobspec_script_fault jobspec_script_find_fault(const struct nm_template *template);

/* ---- ports that namespaces share (shared_ports.c) ---------------------------------- */
struct jobspec_port_sharing {
    bool ignores_collisions; /* at any port, even if the group does not share it */
    nm_ints numbers;         /* the shared ports, in ascending order */
};

/* Returns true if the group has its own network namespace. */
bool jobspec_group_has_own_network(const struct nm_task_group *group);
/* Returns the ports that the group shares, in `arena`. A number is shared if each port
 * with this number has ignore_collision. A group with its own network shares none,
 * because a forwarding rule takes all connections. `group` can be NULL. */
struct jobspec_port_sharing
jobspec_group_get_port_sharing(const struct nm_task_group *group, struct nm_arena *arena);
bool jobspec_port_is_shared(const struct jobspec_port_sharing *sharing, int64_t number);

/* ---- updates and rollouts (rollout.c) ---------------------------------------------- */
/* Returns true if an update to this group of `job` runs its downloads before the old
 * allocation stops. */
bool jobspec_group_prefetches(const struct nm_job *job,
                              const struct nm_task_group *group);
/* Returns true if a changed template, secret or artifact starts a rollout of the group.
 */
bool jobspec_group_rolls_out(const struct nm_task_group *group);
/* Returns the paths of the variables whose values auto_revert restores, in arena `arena`.
 * The list can also contain strings that name no variable. */
nomad_strings jobspec_reverted_variables(const struct nm_job *job,
                                         struct nm_arena *arena);

/* ---- health, and reasons for failures (task_reason.c) ------------------------------ */
/* The values of nm_job_health.state, from the best to the worst. */
#define NM_HEALTH_STATES "healthy", "progressing", "degraded", "down"
#define NM_HEALTH_STOPPED "stopped"
/* Returns true if the state is degraded or down. `health` can be NULL. */
bool jobspec_health_has_fault(const struct nm_job_health *health);
/* Machines with other versions read these texts of task events, so they never change. */
#define NM_EVENT_UNHEALTHY "Alloc Unhealthy"
#define NM_EVENT_WAIT_ENDED "The task has the data that it waited for"
#define NM_EVENT_UPDATE_WAITS_PREFIX "The previous allocation keeps running: "
#define NM_EVENT_NO_VALUE_PREFIX "The template for " /* only a warning */
/* Returns true if the event can report that the start of a task waits for data. */
bool jobspec_task_event_is_wait(const struct nm_task_event *event);
/* Returns the position of NOMAD_EVENT_EXIT_OVERDUE if it still applies, or -1. */
int jobspec_task_events_find_overdue_exit(const nm_list *events);
/* Returns the position of the event that a full list can lose, normally the oldest one.
 * The list has at least two events, and none is NULL. */
size_t jobspec_task_events_choose_dropped(const nm_list *events);
/* Returns the position of the newest event (struct nm_task_event) that explains a task's
 * failure, or -1. NM_EVENT_UNHEALTHY counts only if there is no other reason. */
int jobspec_task_events_find_reason(const nm_list *events);
/* A task in a crash loop counts as working when it has run for this time. */
#define JOBSPEC_RESTART_WORKING_NS (10 * NM_SECOND)
/* The health of a job forgets a failure when the task has run for this time. */
#define JOBSPEC_RESTART_STABLE_NS NM_MINUTE
/* Returns true if a task has restarted repeatedly, and its last failed run was short. */
bool jobspec_task_is_in_crash_loop(const nm_list *events, uint64_t restarts);
/* Returns the start of an untrusted text as one line of valid UTF-8, without control
 * characters. Removes the markup of a web page. */
char *jobspec_reason_line(struct nm_arena *arena, const char *text, size_t bytes_max);
/* Returns a line that names a failing check and its answer. `status` is HTTP's, or 0. */
const char *jobspec_check_failure_text(struct nm_arena *arena, const char *check,
                                       const char *service, int64_t status,
                                       const char *output);

/* The other public headers of the module. */
#include "jobspec/cron.h"
#include "jobspec/csi.h"
#include "jobspec/ingress/ingress.h"
#include "jobspec/mesh/own_mesh.h"
#include "jobspec/needs.h"
#include "jobspec/periodic.h"
#include "jobspec/quota.h"
#include "jobspec/providers/providers.h"

#endif
