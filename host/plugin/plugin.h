/* SPDX-License-Identifier: Apache-2.0 */
/* Finds plugins, starts each one in a worker process (or inline), and sends calls to
 * them.
 *
 * A plugin in a worker can crash, hang or return nonsense without harm to the agent: its
 * calls fail with a reason, the worker is restarted after a growing pause, and the tasks
 * of drivers are recovered. Calls about one task run one after another; different tasks
 * do not wait for each other.
 *
 * All functions run on the loop thread. The completion callback of a call runs exactly
 * once, from the loop, never from inside the call. Functions that cancel a call or free a
 * handle document the exceptions. docs/internals/decisions.md has the rules for loading.
 */
#ifndef NM_PLUGIN_H
#define NM_PLUGIN_H

#include "base/node_mounts.h"
#include "base/base.h"
#include "launcher/launcher.h"
#include "model/model.h"
#include "net/net.h"
#include "nomad/device.h"
#include "nomad/discovery.h"
#include "nomad/driver.h"
#include "nomad/fetch.h"
#include "nomad/http.h"
#include "nomad/metrics.h"
#include "nomad/secrets.h"
#include "nomad/storage.h"

struct plugins;
struct plugin;

/* A block plugin "name" { args, config { } } of the agent's configuration. */
struct plugin_settings {
    const char *name;
    const struct nm_value *config; /* a map, or NULL */
    const char *isolation;         /* "worker" (also NULL) or "inline" */
    nomad_strings args; /* arguments of a program that uses Nomad's plugin protocol */
    /* the configuration names the plugin, so it is reported if the plugin is missing */
    bool by_name;
};

/* Returns true if a block with the name `given` configures the plugin. The block can use
 * the plugin's name, its file name, or the name of the corresponding program for Nomad:
 * "nvidia", "device-nvidia", "nomad-device-nvidia". */
bool plugin_settings_are_for(const char *given, int kind, const char *name);

struct plugins_options {
    struct net_loop *loop;
    struct launcher *launcher;
    /* directories of plugins, NULL-terminated; if several plugins have the same name, the
     * first is used */
    const char *const *dirs;
    const struct plugin_settings *settings;
    size_t settings_n;
    const char *worker;    /* path of nomad-plugin-worker */
    const char *data_dir;  /* absolute; each plugin has a directory below plugins/ */
    const char *alloc_dir; /* absolute */
    const char *node_id;
    /* files in the root directory of tasks, if the driver does not choose them; default:
     * the usual system directories */
    nomad_map chroot_env;
    /* comma-separated names of environment variables that artifact fetchers get, or NULL
     */
    const char *fetch_env;
    bool no_fetch_isolation; /* downloads can write outside of their destination */
    /* exceptions for the requests of jobs (base/destination.h), or NULL */
    const char *allowed_networks;
    /* -dev: enables drivers that are disabled by default, and downloads from the loopback
     * interface */
    bool dev;
    /* disables each driver that has the setting `hardened` and gets no value for it */
    bool hardens_drivers;
    /* Kinds that start with the agent, as bits (1 << NOMAD_METRICS ...). Plugins of other
     * kinds start with their first call. 0: all kinds. */
    uint32_t kinds;
    /* deadline of calls that have no deadline of their own; default: 30 s */
    int64_t call_ns;
    /* time without calls after which a plugin with the fact `idle` stops; 0: never */
    int64_t idle_ns;
};

/* Receives the answer to Catalog.Call, which is valid during the call. */
typedef void catalog_served_cb(const struct nm_catalog_call_response *response,
                               void *arg);

struct plugins_events {
    /* Reports a new fingerprint, or that the worker has ended (health unhealthy). attrs:
     * "driver.x.version" -> "1". */
    void (*fingerprint)(struct plugin *plugin, const nomad_map *attrs, int health,
                        const char *description, void *arg);
    /* Called once, when the agent no longer waits for the first fingerprint of any plugin
     * found at the start. */
    void (*settled)(void *arg);
    /* Reports the devices of the node, struct nomad_device_group, valid during the call.
     * If they are unknown, `groups` is NULL and `reason` is the reason. */
    void (*devices)(struct plugin *plugin, const nm_list *groups, const char *reason,
                    void *arg);
    void *arg;
    /* Reports that the set of plugins or their settings can have changed. The receiver
     * computes everything again that it has derived from them. */
    void (*changed)(void *arg);
    /* Adds the node's identity to `request`, and sends it. The request is valid until
     * `done`, which must be called before plugins_close(). NULL: all calls stay here. */
    void (*call_leader)(struct nm_catalog_call_request *request, catalog_served_cb *done,
                        void *done_arg, void *arg);
};

/* Reads the directories and starts every configured plugin. A plugin that cannot be used
 * is logged and listed with the reason, but does not make this function fail. */
int plugins_new(const struct plugins_options *options, const struct plugins_events *ev,
                struct plugins **ret, struct nm_error *reterr);
/* Stops the workers, then frees `plugins` and calls fn(arg). Tasks continue. Handles of
 * tasks that remain are freed and must not be used any more; their pending callbacks are
 * not called. */
void plugins_close(struct plugins *plugins, void (*fn)(void *arg), void *arg);
/* Reads the directories and settings again (SIGHUP). Starts new plugins and those that
 * could not be used before, restarts plugins whose settings have changed, and stops
 * plugins whose file was removed. Tasks continue. */
void plugins_reload(struct plugins *plugins, const struct plugin_settings *settings,
                    size_t n);
/* Hides files and folders of the node in the root directory of each task that starts from
 * now on. The paths are absolute. Paths of earlier calls stay hidden. */
void plugins_hide_paths(struct plugins *plugins, const nomad_strings *paths);

struct plugin_info {
    const char *name, *version, *path;
    int kind;
    int abi_major, abi_minor;
    bool inline_, running;
    const char *error; /* reason why the plugin cannot be used, or "" */
    uint64_t restarts;
    /* state and health as one word each, and the sentence that explains the health */
    const char *state, *health, *description;
};
/* Fills *ret with the description of the i-th plugin, usable or not. Returns false if
 * `index` is past the last plugin. */
bool plugins_info(const struct plugins *all, size_t index, struct plugin_info *ret);
struct plugin *plugins_find(struct plugins *all, int kind, const char *name);
const char *plugin_name(const struct plugin *plugin);
/* Returns the name by which `root_plugins` in the launcher's policy lists the plugin. */
const char *plugin_policy_name(const struct plugin *plugin);
/* Returns true if the plugin has no settings and starts with its first call. */
bool plugin_is_resting(const struct plugin *plugin);
/* Returns true once a worker has reported the flags and functions of the plugin. */
bool plugin_is_described(const struct plugin *plugin);
int plugin_kind(const struct plugin *plugin);
/* Return the schema of a driver's task configuration (from the plugin's description), its
 * flags and its isolation. Valid as long as `p`. */
/* NULL if there are no settings */
const struct nomad_schema *plugin_config_schema(const struct plugin *plugin);
uint32_t plugin_driver_flags(const struct plugin *plugin);
uint32_t plugin_driver_isolation(const struct plugin *plugin);
/* Returns false if the host cannot kill the tasks without their driver: containers, tasks
 * on other machines, and the tasks of guest programs. */
bool plugin_driver_is_supervised(const struct plugin *plugin);
/* Returns true if, inside a task of this driver, the absolute `path` refers to a file of
 * the task's image or of the node, not to the file at that path in the task directory. */
bool plugin_driver_hides(const struct plugin *plugin, const char *path);
/* For drivers with NOMAD_GROUP_NETWORK: creates the network namespace of an allocation.
 * `fn` receives the path of the namespace, or "" if there is none. */
void driver_network_create(
    struct plugin *plugin, const char *alloc_id, const char *hostname,
    void (*fn)(const struct nm_error *error, const char *path, void *arg), void *arg);
void driver_network_remove(struct plugin *plugin, const char *alloc_id);
/* Sets the CPU cores for tasks that have no reserved cores; "" means any core. Does
 * nothing for drivers that do not support this call. */
void driver_set_cores(struct plugin *plugin, const char *shared);
/* Returns true if the driver supports driver_set_cores(). */
bool plugin_driver_sets_cores(const struct plugin *plugin);
/* Decodes a task's configuration with the driver's schema. Errors name the field. The
 * worker checks the rules across fields (validate) when it starts the task. */
int plugin_check_config(struct plugin *plugin, const struct nm_value *config,
                        struct nm_arena *arena, struct nm_error *reterr);

/* ---- tasks ------------------------------------------------------------------------- */
struct driver_task;
/* The data for struct nomad_task. Strings and lists are copied. */
struct driver_task_options {
    const char *id, *alloc_id, *alloc_name, *name, *job_id, *job_name, *group, *ns;
    const char *node_id, *node_name, *user;
    const char *alloc_dir, *task_dir; /* relative to plugins_options.alloc_dir */
    const char *const *env;
    /* device_env: the variables of `env` that belong to devices */
    nomad_map meta, device_env;
    bool updates_local_dir;        /* as in struct nomad_task */
    const struct nm_value *config; /* after interpolation */
    struct nomad_resources resources;
    nm_list ports;   /* struct nomad_port */
    nm_list mounts;  /* struct nomad_mount */
    nm_list devices; /* struct nomad_device_file */
    struct nomad_task_network network;
    nomad_duration kill_timeout;
    const char *kill_signal;
    const char *log_dir; /* relative directory of <task>.stdout.0 */
    int64_t log_files_max, log_file_bytes;
    bool log_disabled;
    bool has_read_only_proc; /* for processes with a root of their own */
    /* For a prefetch: the task's folder will have programs only at or below these
     * relative paths. With NULL, the prefetch searches no program. */
    const nomad_strings *provided_paths;
};
struct driver_task_events {
    void (*exited)(const struct nomad_exit *exit, void *arg);
    void (*event)(const char *message, void *arg); /* a message for the task's events */
    /* Reports the state to store for recovery, as opaque bytes. */
    void (*state)(const void *data, size_t size, void *arg);
    /* Reports that the task was not found after a restart of the worker. A task that the
     * next worker has recovered is not reported. */
    void (*lost)(const char *reason, void *arg);
    /* Reports the address that driver_task_recover() has found, or NULL, before its
     * callback. The address is reliable only if the start was interrupted. */
    void (*located)(const struct nomad_network *network, void *arg);
    void *arg;
};
/* The folder with the mount points of an allocation's containers has the name of the
 * allocation's folder and this suffix. Remove it with launcher_unbind(). */
#define PLUGIN_MOUNTS_SUFFIX NM_MOUNTS_SUFFIX
struct driver_task *driver_task_new(struct plugin *plugin,
                                    const struct driver_task_options *options,
                                    const struct driver_task_events *ev);
typedef void driver_cb(const struct nm_error *error,
                       void *arg); /* `e` is NULL on success */
/* `network` is valid during the call, and NULL if the driver returned none. */
typedef void driver_start_cb(const struct nm_error *error,
                             const struct nomad_network *network, void *arg);
/* Starts a task. The caller must store the task's ID first, so that the agent can find
 * the task after a restart. */
void driver_task_start(struct driver_task *task, driver_start_cb *cb, void *arg);
/* Downloads what the task needs for its start. Afterwards, the handle can only be freed.
 * The driver must support this (plugin_driver_prefetches). */
void driver_task_prefetch(struct driver_task *task, driver_cb *cb, void *arg);
bool plugin_driver_prefetches(const struct plugin *plugin);
/* Finds a task again after a restart of the agent. `size` is 0 if the task's start had
 * begun but its result is unknown; in that case -ENOENT means that no task was started.
 * On -EAGAIN, try again later: the driver does not know yet whether the task runs. */
void driver_task_recover(struct driver_task *task, const void *state, size_t size,
                         driver_cb *cb, void *arg);
void driver_task_stop(struct driver_task *task, nomad_duration timeout,
                      const char *signal, driver_cb *cb, void *arg);
void driver_task_signal(struct driver_task *task, const char *signal, driver_cb *cb,
                        void *arg);
typedef void driver_stats_cb(const struct nm_error *error, const struct nomad_stats *st,
                             void *arg);
void driver_task_stats(struct driver_task *task, driver_stats_cb *cb, void *arg);
/* Removes everything that is left of the task. The handle is freed before `cb` is called.
 */
void driver_task_destroy(struct driver_task *task, driver_cb *cb, void *arg);
/* Frees the handle. The task continues. Callbacks of signals, statistics and commands are
 * called at once with -ECANCELED, and must not use the handle. Others are not called. */
void driver_task_free(struct driver_task *task);

/* A command inside a task. */
struct driver_exec;
struct driver_exec_events {
    void (*output)(int stream, const void *data, size_t size, void *arg);
    /* called once */
    void (*end)(const struct nm_error *error, const struct nomad_exit *exit, void *arg);
    void *arg;
};
struct driver_exec *driver_task_exec(struct driver_task *task,
                                     const nomad_strings *command, bool tty,
                                     int64_t timeout_ns,
                                     const struct driver_exec_events *ev);
/* Sends input to the command. `size` 0 ends the input. */
void driver_exec_input(struct driver_exec *exec, const void *data, size_t size);
/* Stops or resumes the output. Output that the driver has sent is still delivered. */
void driver_exec_pause_output(struct driver_exec *exec, bool pause);
/* Sets the function that stops or resumes the source of the input. The function gets the
 * argument of the events, and can run inside driver_exec_input(). */
void driver_exec_on_input_pause(struct driver_exec *exec,
                                void (*fn)(bool pause, void *arg));
void driver_exec_resize(struct driver_exec *exec, uint16_t rows, uint16_t cols);
void driver_exec_cancel(struct driver_exec *exec); /* end() is still called */

/* ---- fetchers ---------------------------------------------------------------------- */
struct plugin_fetch;
/* Says whether the kernel denies metadata services to the process of a download. */
enum fetch_metadata {
    FETCH_METADATA_OPEN, /* only host->http() checks the addresses */
    FETCH_METADATA_DENY_IF_POSSIBLE,
    FETCH_METADATA_DENY, /* the download fails if the node cannot deny them */
};
typedef void plugin_fetch_cb(const struct nm_error *error,
                             const struct nomad_fetch_result *result, void *arg);
/* Returns the fetcher for a URL scheme ("https"), or NULL. */
struct plugin *plugins_fetcher(struct plugins *all, const char *scheme);
struct plugin_fetch *plugin_fetch(struct plugin *plugin,
                                  const struct nomad_fetch_request *rq,
                                  enum fetch_metadata metadata, plugin_fetch_cb *cb,
                                  void *arg);
/* `cb` is still called, with -ECANCELED */
void plugin_fetch_cancel(struct plugin_fetch *fetch);

/* ---- metrics ----------------------------------------------------------------------- */
struct plugin *plugins_metrics(struct plugins *all, const char *format);
typedef void plugin_render_cb(const struct nm_error *error, const char *type,
                              const void *data, size_t size, void *arg);
void plugin_render(struct plugin *plugin, const struct nomad_metrics_set *set,
                   plugin_render_cb *cb, void *arg);
void plugins_push(struct plugins *all, const struct nomad_metrics_set *set);
/* Returns false if plugins_push() would send the metrics to no plugin. */
bool plugins_accept_push(const struct plugins *all);
/* Reports the state of the plugins as metrics (base/logging/metric.h). Called for each
 * collection. */
void plugins_measure(const struct plugins *all);

/* ---- secrets ----------------------------------------------------------------------- */
/* A plugin of this kind without settings starts with its first call. The data of these
 * calls is never logged, and the agent writes no core dump after it has seen a secret. */
struct secret_session {
    const char *cluster, *ns; /* "": use the values of the plugin's settings */
    const char *credential;   /* result of a login; NULL: the agent's own credential */
    const char *alloc_id, *task, *job_id, *job_ns;
    /* identity and role of the workload for this provider, or NULL */
    const char *identity, *role;
};
struct secret_question {
    uint32_t verb;              /* enum nomad_secrets_verb */
    const char *path, *version; /* version NULL: the newest */
    nomad_map parameters;
    /* READ returns the members of the secret as strings, not the response of the store's
     * own API */
    bool plain;
    /* mark (such as the version) of the value that the caller already has, or NULL */
    const char *have;
    /* longest wait for a value that differs from `have`, in nanoseconds */
    int64_t wait_ns;
};
struct secret_answer { /* valid during the call */
    const char *json;  /* "": the value with the mark `have` has not changed */
    size_t n;
    const char *mark, *credential;
    const char *lease; /* "": cannot be renewed or revoked */
    int64_t lease_ns;  /* duration of the lease in nanoseconds; 0: unknown */
    bool renewable;
};
typedef void secret_cb(const struct nm_error *error, const struct secret_answer *answer,
                       void *arg);
struct secret_call;
struct secret_call *plugin_secret_login(struct plugin *plugin,
                                        const struct secret_session *session,
                                        const char *role, const char *identity,
                                        secret_cb *cb, void *arg);
struct secret_call *plugin_secret_ask(struct plugin *plugin,
                                      const struct secret_session *session,
                                      const struct secret_question *question,
                                      secret_cb *cb, void *arg);
/* Renews a lease, or the credential itself if `lease` is "". */
struct secret_call *plugin_secret_renew(struct plugin *plugin,
                                        const struct secret_session *session,
                                        const char *lease, secret_cb *cb, void *arg);
struct secret_call *plugin_secret_revoke(struct plugin *plugin,
                                         const struct secret_session *session,
                                         const char *lease, secret_cb *cb, void *arg);
void secret_call_cancel(struct secret_call *call); /* `cb` is not called */
/* Cancels the call. The plugin continues its work, and `on_ended` reports the end. */
void secret_call_abandon(struct secret_call *call, void (*on_ended)(void *arg),
                         void *arg);
/* Returns true if the plugin reports the health of its provider (ev.fingerprint). */
bool plugin_secret_has_fingerprint(const struct plugin *plugin);

/* ---- service catalogs -------------------------------------------------------------- */
/* The client computes the differences between wanted and registered services
 * (nomad/discovery.h). These functions use the structs of that header, with their `size`
 * members set; identities are passed as text. */
struct catalog_change {
    bool remove;
    const struct nomad_service *service;
    const char *identity; /* credential of the login, or NULL */
    bool shared; /* write the configuration that all instances of a gateway share */
};
/* Receives code and reason of each change, in the same order, valid during the call. If
 * `error` is set, no change was tried. */
typedef void catalog_applied(const struct nm_error *error, const int *codes,
                             const char *const *reason, void *arg);
void plugin_catalog_apply(struct plugin *plugin, const struct catalog_change *v,
                          uint32_t n, catalog_applied *cb, void *arg);
struct catalog_found { /* valid during the call */
    const struct nomad_service *const *services;
    uint32_t services_n;
    nomad_map items; /* text; a name can occur more than once */
    uint64_t index;  /* for the next blocking query; 0: not supported */
};
typedef void catalog_cb(const struct nm_error *error, const struct catalog_found *found,
                        void *arg);
/* Lists the services of this node that are registered in the catalog. */
void plugin_catalog_list(struct plugin *plugin, catalog_cb *cb, void *arg);
struct catalog_call;
struct catalog_call *plugin_catalog_ask(struct plugin *plugin,
                                        const struct nomad_query *query,
                                        const char *identity, catalog_cb *cb, void *arg);
void catalog_call_cancel(struct catalog_call *call); /* `cb` is not called */
/* Cancels the call. The plugin continues its work, and `on_ended` reports the end. */
void catalog_call_abandon(struct catalog_call *call, void (*on_ended)(void *arg),
                          void *arg);
/* Logs a workload in with its JWT; f->items has the credential. plugin_catalog_logout()
 * has no callback: if it fails, the error is only written to the log. */
struct catalog_call *plugin_catalog_login(struct plugin *plugin,
                                          const struct nomad_entry *entry,
                                          const char *identity, catalog_cb *cb,
                                          void *arg);
void plugin_catalog_logout(struct plugin *plugin, const struct nomad_entry *entry,
                           const char *credential);
/* Returns true if workloads can log in. Returns false if the plugin has not run yet. */
bool plugin_catalog_logs_in(const struct plugin *plugin);
/* Finds the addresses of other agents, and returns them as the keys of f->items. A plugin
 * that does not support this returns -ENOTSUP. */
struct catalog_call *plugin_find_addresses(struct plugin *plugin,
                                           const struct nomad_places *places,
                                           catalog_cb *cb, void *arg);
/* Returns true if the plugin has a service catalog. Returns true also if it has not run
 * yet. */
bool plugin_is_catalog(const struct plugin *plugin);
/* Returns true if the leader runs apply, list and ask for all nodes. One such call has at
 * most CATALOG_CALL_BYTES_MAX. */
bool plugin_catalog_has_one_writer(const struct plugin *plugin);
#define CATALOG_CALL_BYTES_MAX ((size_t)256 << 10)
struct catalog_caller {
    /* Returns true if the allocation runs on this node and in this namespace. */
    bool (*owner_exists)(const struct nomad_owner *owner, void *arg);
    void *arg;
    catalog_served_cb *done; /* called once, synchronously or later */
    void *done_arg;
};
/* Runs the call of an authenticated node on the leader. */
void plugins_serve_catalog(struct plugins *plugins,
                           const struct nm_catalog_call_request *request,
                           const struct catalog_caller *caller);

/* ---- external objects of lost nodes (nomad/external.h) ----------------------------- */
struct plugin_cleanup;
struct plugin_cleanup_options {
    struct nm_env *env;
    struct plugins *plugins;
    uint32_t kinds; /* as in struct plugins_options */
    bool for_jobs;  /* removes the objects of ended jobs, not those of lost nodes */
    /* Asks the leader about the owners, and calls plugin_cleanup_remove(), now or later.
     */
    void (*select)(struct nm_owners_request *owners, void *arg);
    /* Reports that plugin_cleanup_is_pending() can have changed. Can be NULL. */
    void (*progressed)(void *arg);
    void *arg;
};
struct plugin_cleanup *plugin_cleanup_new(const struct plugin_cleanup_options *options);
/* Must be called before plugins_close(). Ignores NULL. */
void plugin_cleanup_free(struct plugin_cleanup *cleanup);
/* Starts a round soon if the index has changed. 0 pauses the cleanup. */
void plugin_cleanup_set_loss_index(struct plugin_cleanup *cleanup, uint64_t loss_index);
/* Returns the number of changes of the loss index. */
uint64_t plugin_cleanup_get_generation(const struct plugin_cleanup *cleanup);
/* Returns true if the plugin has not yet tried to remove the objects of the nodes that
 * were lost up to `generation`. With `needs_success`, a failed attempt does not count. */
bool plugin_cleanup_is_pending(const struct plugin *plugin, uint64_t generation,
                               bool needs_success);
/* Answers `select` with an error, or with the member of struct nm_owners_response. */
void plugin_cleanup_remove(struct plugin_cleanup *cleanup, const struct nm_error *error,
                           const nm_bytes *abandoned);

/* ---- volumes --------------------------------------------------------------------------
 * The steps are those of nomad/storage.h, and two combinations for a node: mount (stage
 * and publish) and unmount (unpublish, and unstage if no other allocation uses the volume
 * there). The directories below `root` show which allocation uses which volume, so
 * nothing is lost when the agent or the worker ends. */
enum volume_step {
#define S(name, member) VOLUME_##name,
#include "plugin/kinds/volume_steps.tbl.h"
#undef S
    VOLUME_STEPS
};
struct volume_place {
    const char *root;   /* directory of the storage plugin on this node */
    const char *inside; /* path of the same directory inside the plugin */
    const char *tail;   /* path for the volume and its mode: "ns/id/rw-..." */
    const char *user;   /* ID of the allocation */
    bool stage;         /* the plugin needs the stage step */
};
struct volume_answer { /* valid during the call */
    const struct nomad_store *store;
    nm_list volumes, snapshots; /* struct nomad_volume_state, nomad_snapshot */
    nomad_map attached;
    const char *next;
};
typedef void volume_cb(const struct nm_error *error, const struct volume_answer *answer,
                       void *arg);
struct volume_call;
/* Runs a step. `secrets` replaces volume->secrets; NULL means none. `at` is needed for
 * mount, unmount and grow: it determines their staging and target paths. */
struct volume_call *plugin_volume(struct plugin *plugin, enum volume_step step,
                                  const struct nomad_volume *volume,
                                  const nomad_map *secrets, const struct volume_place *at,
                                  volume_cb *cb, void *arg);
void volume_call_cancel(struct volume_call *call); /* `cb` is not called */
/* Path of a volume for its allocation, below `root`. */
#define VOLUME_TARGET "per-alloc/%s/%s" /* user, tail */
struct nomad_store *volume_store_copy(struct nm_arena *arena,
                                      const struct nomad_store *store);
bool volume_store_same(const struct nomad_store *left, const struct nomad_store *right);
/* Returns true if the plugin serves as a bridge for storage plugins that run as tasks.
 * The result is valid only while the plugin runs. */
bool plugin_storage_for_tasks(const struct plugin *plugin);

/* ---- settings ---------------------------------------------------------------------- */
/* Returns the i-th configured and usable plugin of a kind, or NULL after the last one. */
struct plugin *plugins_configured(struct plugins *all, int kind, size_t index);
/* Returns a setting as text, or `dflt` if it is not set. Commas join a list. */
const char *plugin_setting(const struct plugin *plugin, const char *name,
                           const char *dflt, struct nm_arena *arena);
/* Returns a hash of all settings, which is the same in each run of the agent. */
uint64_t plugin_hash_settings(const struct plugin *plugin);

/* Returns the schema of task configurations of a driver in this directory, in arena
 * `arena`. Returns NULL if there is none. Starts a worker and blocks: only for programs
 * without a loop. */
const struct nomad_schema *plugin_task_schema_in(const char *dir, const char *driver,
                                                 struct nm_arena *arena);
/* Checks a task configuration that can still contain ${...}. Errors list every mistake.
 */
int plugin_task_review(const struct nomad_schema *schema, const struct nm_value *config,
                       struct nm_arena *arena, struct nm_error *reterr);
/* Checks the settings `settings` with the plugin that they name, which is searched in
 * `dirs` (NULL-terminated). Returns 1 if they are valid, or 0 if there is no such plugin;
 * `names` receives the names of the existing plugins, in arena `arena`. Starts a worker
 * and blocks: only for programs without a loop. */
int plugin_settings_check(const char *const *dirs, const struct plugin_settings *settings,
                          struct nm_arena *arena, nomad_strings *names,
                          struct nm_error *reterr);

/* ---- command line: nomad plugin list | inspect | check --------------------------------
 * argv[0] is the subcommand. Loads no plugin into this process. Returns the exit code. */
int plugin_cli(int argc, char **argv);

#endif
