/* SPDX-License-Identifier: Apache-2.0 */
/* Registers services with the servers (provider "nomad") or in an external catalog, and
 * runs their checks. */
#ifndef CLIENT_SERVICES_H
#define CLIENT_SERVICES_H

#include "client/services/check_state.h"
#include "client/state/state.h"
#include "jobspec/environment/taskenv.h"

/* A recovery usually ends in this time. Earlier, the client does not renew the results of
 * a task's checks, because the task can have ended while the agent was stopped. */
#define SLOW_RECOVERY_NS (3 * NM_SECOND)

enum check_status { CHECK_PENDING, CHECK_SUCCESS, CHECK_FAILURE };

struct services_registration;
struct secrets_probe;

/* One check of one service. */
struct services_check {
    struct services_registration *registration;
    const struct nm_service_check *spec; /* in r->service */
    /* For a command in a service of the group: a reference to a copy of `spec` with the
     * variables of its task, or NULL, and when the copy was made (wall clock). */
    struct nm_service_check *resolved;
    int64_t resolved_ns;
    bool lacks_variable; /* `resolved` can need a value that its task still awaits */
    char id[65];
    int64_t definition_hash; /* of `spec`, and of the address and port of the service */
    enum check_state state;  /* changed by check_apply_event() */
    enum check_status status;
    int64_t status_code;
    char *output;     /* redacted; the API, the fault and catalogs show it */
    int64_t at_ns;    /* wall clock, time of the last result */
    int64_t since_ns; /* wall clock, since when the check passes; 0: it is not passing */
    int64_t failures; /* consecutive failures */
    struct nm_timer timer;
    struct secrets_probe *probe; /* in progress */
    struct check_script *script; /* in progress, for type script */
    bool warns;                  /* only with CHECK_FAILURE */
    enum check_status
        catalog_status; /* the result of a catalog that runs the check itself */
    bool catalog_warns;
    bool catalog_confirms;      /* the latest request for a list has returned a success */
    int64_t listed_watched_ns;  /* watched_ns of the allocation at that list */
    bool awaits_answer;         /* since alloc_await_answers() */
    int64_t failed_probe_count; /* in a row, while a move waits for the catalog */
    char *catalog_output;
    /* Monotonic time since which the catalog lists a status that can be no result, or 0.
     */
    int64_t catalog_wait_ns;
    int64_t contrary_count; /* successive results that differ from `status` */
    char *fault;            /* the failure as the servers get it, or NULL */
    int64_t fault_code;     /* the status code that `fault` quotes */
    int64_t fault_ns;       /* wall clock, when `fault` was set */
    unsigned fault_count;   /* texts that `fault` has had since the check last passed */
    char *obstacle;         /* why the client cannot execute the check, or NULL */
    int64_t kept_ns;        /* monotonic time at which the last result was renewed */
    /* Monotonic time of a task's start, while early probes follow it, or 0. */
    int64_t start_ns;
    size_t restart_count;      /* restarts of tasks since the check became pending */
    int64_t interval_start_ns; /* monotonic time of the last regular probe or start */
    int64_t kept_status; /* in the external catalog until the check has a result, or 0 */
};

struct services_registration {
    struct client_services *services;
    struct service_catalog *outside; /* NULL: registered with the servers */
    char *id;
    const struct nm_service *service; /* in s->arena; interpolated */
    const char *job_name; /* the service's name before its variables were replaced */
    const char *mesh;     /* nomad_service.mesh, or NULL */
    const char *address;
    int64_t port;
    struct services_check *checks;
    size_t checks_n;
    uint64_t since;  /* version of the first wish for this registration in the catalog */
    bool registered; /* registered in its current form */
    bool is_new;     /* an update of the running allocation has added its ID */
    bool is_healthy; /* in its last registration with the servers */
    bool lacks_task; /* in its last registration with the servers */
    bool offers_proxy;            /* its last registration contains its proxy */
    const char *ingress_health;   /* in its last registration, or NULL */
    unsigned uncertified_version; /* of the hosts in its last registration */
    const char *why;              /* why the last registration was refused, or NULL */
};

/* The services of a group (t is NULL) or of a task. */
struct client_services {
    struct alloc_runner *alloc;
    struct task_runner *task;
    struct nm_arena *arena;
    struct services_registration *list;
    size_t n;
    const char *invalid_service; /* a service that cannot be registered, or NULL */
    const char *invalid_reason;  /* NULL if that service only waits for its task */
    bool canary;
    bool registered;  /* the servers have registered them */
    bool job_changed; /* the job has changed: saved results of checks are invalid */
    struct nm_timer retry;
    unsigned failures;
};

/* Returns the external catalog of a provider, or NULL if this node has no such plugin.
 * (catalog.c) */
struct service_catalog *catalog_find(struct client *client, const char *provider);
/* Registers a service, or updates it. */
void catalog_register(struct services_registration *registration);
void catalog_update_health(
    struct services_registration *registration); /* after a new result of a check */
/* Detaches `registration` from the catalog, so that `registration` can be freed. The
 * service stays registered in the catalog. */
void catalog_release(struct services_registration *registration);
void catalog_remove(struct services_registration *registration);
/* Returns true if the service is registered in the catalog, as far as this client knows.
 */
bool catalog_has(const struct services_registration *registration);
/* Returns true if the service was never registered in its current form, but should be. */
bool catalog_is_missing(const struct services_registration *registration);
/* Returns true if the catalog keeps failing, so that the service cannot be registered, or
 * the results of its checks are outdated. */
bool catalog_fails_service(const struct services_registration *registration);
/* Asks the catalog for the files, variables and sockets that the service's proxy or task
 * needs to start (NOMAD_FIND_MESH_START). Returns NULL while the service waits for its
 * credential; client_note_change() reports the end of this wait. */
struct catalog_call *
catalog_find_mesh_start(const struct services_registration *registration,
                        const nomad_map *args, catalog_cb *cb, void *arg);
/* Requests the passing instances of the service's name from the catalog. */
struct catalog_call *
catalog_find_service(const struct services_registration *registration, catalog_cb *cb,
                     void *arg);
/* Returns true if the catalog runs the check itself and reports the result with
 * check_read_catalog_entry(). */
bool catalog_runs_check(const struct services_check *check);
/* Returns true if the client runs a check that the catalog could run. The catalog would
 * follow the job's address or redirect to a metadata service or a service of the node,
 * and show the response. It would also take a proxy of an engine for the container. */
bool catalog_is_denied_check(const struct services_check *check);
/* Returns true if the check passes, or if the instance has passed before an update in
 * place and the check has no result since. All routes use this rule. */
bool check_counts_as_passing(const struct services_check *check);
/* Returns true for a TCP check of a port that a container publishes on the loopback
 * interface or with IPv6. There, a proxy of the container engine accepts connections,
 * even if the container does not listen. */
bool check_is_proxied(const struct services_check *check);

/* Returns the service's mesh settings in the form for plugins, or NULL. `service` is the
 * service of the job, before its variables were replaced. (service_mesh.c) */
const char *service_mesh(const struct client_services *services,
                         const struct nm_service *service, const struct task_env *env,
                         struct nm_arena *arena);
/* Returns the registration of a group's service by its name in the job, before
 * interpolation, or NULL. */
const struct services_registration *alloc_service(const struct alloc_runner *alloc,
                                                  const char *job_name);

/* Returns true if the task that a group's service names is running. If the service names
 * no task, any running main task counts. (services.c) */
bool registration_has_running_task(const struct services_registration *registration);
/* Returns true if such a task is in the shutdown_delay of a restart or a pause. */
bool registration_has_draining_task(const struct services_registration *registration);
/* Returns true if a group's service has neither a check nor `task`, and a main task that
 * can be its server is missing. These are the tasks that list the service's port, or all
 * main tasks if none does. Call it on the event loop. */
bool registration_misses_main_task(const struct services_registration *registration);
/* Returns the health of the service for the ingress, or NULL if the service has no role
 * in an ingress. (service_ingress.c) */
const char *
registration_get_ingress_health(const struct services_registration *registration);
/* Returns a number that changes with the hosts that the service reports as lacking a
 * certificate. Only the port "https" of a proxy reports such hosts. */
unsigned
registration_get_uncertified_version(const struct services_registration *registration);
/* Adds registration->ingress_health and the ingress settings of the service to `to`. */
void registration_encode_ingress(struct nm_service_registration *to,
                                 struct nm_arena *arena,
                                 const struct services_registration *registration);

/* Notifies the servers if an instance in the cluster's own mesh or behind an ingress has
 * become ready for connections, or is no longer ready. (services.c) */
void alloc_services_update_proxies(struct alloc_runner *alloc);
/* Records whether the process of a mesh or ingress proxy has stopped answering. This
 * counts like a failing check, but restarts nothing. The result survives a restart of the
 * agent. (services.c) */
void proxy_set_silent(struct task_runner *task, bool is_silent);
/* The state of a mesh or ingress proxy. From PROXY_LOADING on, it serves no requests. */
enum proxy_state {
    PROXY_WORKING, /* also the state of other tasks */
    PROXY_OUTDATED,
    PROXY_LOADING, /* counts like a pending check */
    PROXY_WITHOUT_ROUTES,
    PROXY_SILENT
};
enum proxy_state proxy_get_state(const struct task_runner *task);
/* Returns true if the task runs with an expired certificate (mesh/hook_certificates.c).
 */
bool task_runner_lacks_certificate(const struct task_runner *task);
/* The same for a proxy of the mesh, which is the only task that certainly needs it. */
bool mesh_proxy_lacks_certificate(const struct task_runner *task);
/* Removes the service from the servers or its catalog. (services.c) */
void service_remove(struct services_registration *registration);
/* Removes the registrations of a group that an earlier run of the agent may have left. */
void alloc_services_repeat_removal(struct alloc_runner *alloc);
/* Adds an event to the service's tasks: the catalog refuses the service. */
void service_refused(struct services_registration *registration, const char *reason);
/* Returns the name of a service that is not registered yet, and the reason if it is
 * known. Returns NULL if all are registered. */
const char *alloc_service_missing(const struct alloc_runner *alloc, const char **ret_why);
/* Starts to move a service from the catalog of `old` to another one. The caller may free
 * `old` afterward. (services_move.c) */
void service_move(const struct services_registration *old);
/* Removes the old registration `old`, but only after all services in the current version
 * of the job are registered, and no task that is being recovered can have its ID. */
void service_leave(const struct services_registration *old);
/* Returns the service with this ID in the current version of the job, or NULL. */
const struct services_registration *service_find_wanted(const struct alloc_runner *alloc,
                                                        const char *id);
/* Returns true if the service can be the successor of an old registration that remains.
 */
bool registration_is_awaited(const struct services_registration *registration);
/* Returns true if an old registration of the allocation waits for its removal in a
 * catalog that runs no checks. */
bool alloc_has_unchecked_move(const struct alloc_runner *alloc);
/* Completes the moves of services that have stopped, by removing them from the old
 * catalog. */
void service_moves_finish(struct alloc_runner *alloc);
/* Frees all moves when the agent stops. The services stay in both catalogs. */
void service_moves_free(struct client *client);

/* Finds the address of service `service`, or of one of its checks. `mode` is the
 * address_mode in the job. *ret_ip may be "", *ret_port 0. Returns -EAGAIN if the address
 * is unknown until the task runs. (service_address.c) */
int service_address(const struct client_services *services,
                    const struct nm_service *service, const char *mode, const char *label,
                    const char **ret_ip, int64_t *ret_port, struct nm_error *reterr);
bool check_uses_address(const struct nm_service_check *check); /* false for a command */
typedef bool task_variable_fn(struct task_runner *task, const char *name);
/* Fails if it is certain before the start of the allocation that a service of the task,
 * or of the group if `task` is NULL, cannot be registered. `can_get` returns true if a
 * hook of the task can still define a variable. (service_address.c) */
int services_predict_fault(struct alloc_runner *alloc, struct task_runner *task,
                           task_variable_fn *can_get, struct nm_error *reterr);
/* These functions return true if the task, or the task that provides the service, runs on
 * another machine. */
bool service_task_is_elsewhere(const struct task_runner *task);
bool service_is_elsewhere(const struct client_services *services,
                          const struct nm_service *service);

/* Starts the checks, unless they already run. */
void checks_start(struct services_registration *registration);
/* Copies the failures of unchanged checks, so that an update does not end a fault.
 * An external catalog also keeps the status of a check until its next result. */
void checks_keep_results(struct services_registration *registration,
                         const struct services_registration *old);
void checks_stop(struct services_registration *registration);
/* Repeats the checks of the group that depend on the task, which has just started. */
void checks_repeat_for_task(const struct task_runner *task);
/* Changes the state of the check. The next run of the check saves it. */
void check_apply_event(struct services_check *check, enum check_event event);
/* Reads the entry of a check that the catalog runs itself from a list of the catalog. */
void check_read_catalog_entry(struct services_check *check,
                              const struct nomad_check *entry);
int check_address(struct services_check *check, const char **ret_ip, int64_t *ret_port,
                  struct nm_error *reterr);

/* Returns true if checks of the allocation reach the node only at the allocation's ports.
 * (check_destination.c) */
bool alloc_has_confined_checks(const struct alloc_runner *alloc);
/* Returns -EPERM if such a check cannot connect to the address, and -EAGAIN if the agent
 * lacks the resources to decide this. */
struct sockaddr;
int alloc_check_destination(const struct alloc_runner *alloc,
                            const struct sockaddr *address, struct nm_error *reterr);

/* Probes a service once. fn is called once, later. `code` is the HTTP status. `alloc`
 * must outlive the probe, and is NULL for probes of the client, which follow no redirect.
 * (check_probe.c) */
struct probe_result {
    bool ok, warns; /* warns: failed, but only a warning */
    int64_t code;
    const char *output;
    bool is_refused; /* nothing listens at the address */
    /* The request has failed because of TLS or a restriction of the client, so the
     * request of another program can succeed. */
    bool is_inconclusive;
};
typedef void probe_cb(const struct probe_result *result, void *arg);
struct secrets_probe *probe_start(struct client *client, const struct alloc_runner *alloc,
                                  const struct nm_service_check *spec, const char *ip,
                                  int64_t port, probe_cb *fn, void *arg);
void probe_cancel(struct secrets_probe *probe); /* fn is not called */

/* Stores the result of a check. `result` is valid until the function returns. May free
 * the check. */
void check_set_result(const struct probe_result *result, void *arg);
/* Keeps the last result of a check that the client could not execute, and schedules the
 * next attempt. Copies `cause`. Call it on the event loop. */
void check_set_obstacle(struct services_check *check, const char *cause);

/* Runs a check as a command in task `task`, which is NULL if none runs. Calls
 * check_set_result() or check_set_obstacle() at the end. (check_script.c) */
void script_start(struct services_check *check, struct task_runner *task);
void script_detach(struct check_script *script); /* check_set_result() is not called */

/* ---- catalog.c ------------------------------------------------------------------- */
/* Starts to compare the catalogs with the services of this node, once plugins are up.
 */
void catalogs_start(struct client *client);
bool catalogs_are_busy(const struct client *client); /* services remain to be removed */
void catalogs_stop(struct client *client);
void catalogs_done(struct client *client);

/* ---- catalog_node.c -------------------------------------------------------------- */
/* Updates the attributes and the health of a discovery plugin. The attributes are
 * replaced only if the plugin is healthy; otherwise the last known ones are kept. */
void catalog_update(struct client *client, struct plugin *plugin, const nomad_map *attrs,
                    int health, const char *description);
void catalogs_add_to_node(const struct client *client, struct nm_node *node);

/* ---- check_script.c ---------------------------------------------------------------- */
/* Frees all script checks, after the plugins have stopped. */
void scripts_free(struct client *client);

/* ---- checks.c ---------------------------------------------------------------------- */
void alloc_checks_init(struct alloc_runner *alloc);
void alloc_checks_free(struct alloc_runner *alloc);
void alloc_checks_save(struct alloc_runner *alloc, struct nm_saved_alloc *saved);
void alloc_checks_load(struct alloc_runner *alloc, const struct nm_saved_alloc *saved);
/* Adds the results of checks to `ret`, in the form of the API. */
void alloc_checks_view(struct alloc_runner *alloc, struct nm_arena *to, nm_dict *ret);
/* Returns a line about a failing check, a silent proxy or a refused service, or NULL. The
 * caller frees it. */
char *alloc_find_service_fault(struct alloc_runner *alloc);
/* Returns a line about a check that the client cannot execute, or NULL. The check owns
 * the line, until its next run. Call it on the event loop. */
const char *alloc_find_check_obstacle(struct alloc_runner *alloc);
/* Returns the value of nm_alloc.service_states. */
nomad_map alloc_get_service_states(struct alloc_runner *alloc, struct nm_arena *arena);
/* Returns true if a check that is not ignored does not pass although its task runs. */
bool alloc_has_due_check(struct alloc_runner *alloc);
bool alloc_has_paused_task(const struct alloc_runner *alloc);
bool alloc_checks_pass(struct alloc_runner *alloc, int64_t *ret_since_ns);
/* Makes checks and sidecars unconfirmed until their probe in progress has a result, or
 * their catalog has sent another list. Starts no probe: a server can limit their rate. */
void alloc_await_answers(struct alloc_runner *alloc);
/* Marks the last list of the catalog that runs the check as outdated. The time since that
 * list no longer counts for min_healthy_time. */
void check_expire_catalog_entry(struct services_check *check);
/* Returns a check that is not ignored, and that the client cannot execute or awaits,
 * or for which the catalog that runs it reports no current success, or NULL. Prefers a
 * failing one; the status can be an old success. */
const struct services_check *alloc_find_unconfirmed_check(struct alloc_runner *alloc);
/* Returns true until the catalogs contain the services of the allocation, and those that
 * run checks have decided whether these services work. */
bool alloc_awaits_catalog_list(const struct alloc_runner *alloc);
/* Returns the name of a service whose sidecar gets no connections from its catalog, or
 * NULL. With `needs_current`, no result from before the last registration counts. */
const char *alloc_find_unconfirmed_sidecar(const struct alloc_runner *alloc,
                                           bool needs_current);

/* ---- hook_catalog.c -------------------------------------------------------------- */
void hook_catalog_cancel(struct task_runner *task);
void hook_catalog_recovered(struct task_runner *task);
void hook_catalog_stop(struct task_runner *task);

/* ---- service_ingress.c ------------------------------------------------------------- */
/* Returns the port at which clients reach a port of the group's proxy, or 0. */
int64_t alloc_get_ingress_port(const struct alloc_runner *alloc, const char *label);
/* Returns the plugin of the group's proxy, or NULL. */
struct plugin *alloc_find_ingress_plugin(const struct alloc_runner *alloc);

/* ---- services.c -------------------------------------------------------------------- */
/* alloc_services_start() registers the group's services and starts their checks.
 * services_cancel_calls() cancels all pending registrations and removals. */
void services_cancel_calls(struct client *client);
void alloc_services_start(struct alloc_runner *alloc);
/* Replace the services of the group, or of a running task, with those of the job. */
void alloc_services_replace(struct alloc_runner *alloc);
void task_update_services(struct task_runner *task);
/* Builds the services of `updated`, the next version of a running allocation, without an
 * effect. Returns the reason why one of them could not be registered, "" if all could, or
 * NULL if a task does not run or the present services have such a fault, too. */
const char *alloc_try_services(struct alloc_runner *alloc, const struct nm_alloc *updated,
                               struct nm_arena *arena);
/* Returns true if a recovered task still lacks values of its secrets or templates. */
bool task_awaits_variables(const struct task_runner *task);
/* Sends the registrations of all allocations to the servers again, and removes orphans.
 */
void client_services_repeat(struct client *client);
/* Starts to remove the servers' registrations that the allocations of this node do not
 * have any more. Retries failed calls. Call it on the event loop. */
void client_services_remove_orphans(struct client *client);
void alloc_services_stop(struct alloc_runner *alloc);
void alloc_services_detach(struct alloc_runner *alloc); /* Keeps the registrations. */
void hook_services_running(struct task_runner *task);
/* Registers the services of a recovered task that have waited for its variables. */
void hook_services_resume(struct task_runner *task);
void hook_services_prekill(struct task_runner *task);
void hook_services_stop(struct task_runner *task);

#endif
