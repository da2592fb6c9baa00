/* SPDX-License-Identifier: Apache-2.0 */
/* The client: the part of an agent that runs allocations. It registers its node with the
 * servers, fetches the allocations of the node, runs their tasks through plugins, reports
 * their state, and answers requests about the node (logs, files, exec, stats).
 *
 * All functions run on the loop. The client reaches servers only through a struct
 * rpc_caller, and task drivers only as plugins. */
#ifndef NM_CLIENT_H
#define NM_CLIENT_H

#include "base/base.h"
#include "net/net.h"
#include "plugin/plugin.h"
#include "rpc/rpc.h"

struct client;

/* Limits for the artifacts of tasks. Zero means the default in brackets, a negative
 * number means no limit. */
struct client_artifact_limits {
    int64_t file_bytes;     /* one download [100 GB] */
    int64_t fetch_ns;       /* duration of one download [30 min] */
    int64_t unpacked_bytes; /* content of one archive [100 GB] */
    int64_t unpacked_files; /* files of one archive [4096] */
};

/* Selects which metrics the client measures, and which job metadata becomes labels. */
struct client_metrics_wish {
    bool tasks, machine, metadata;
    const nomad_strings *metadata_keys; /* borrowed; NULL: all keys */
};

/* The settings of a client; they do not change after client_new. Zero or NULL means the
 * default in brackets. Strings, maps and lists are copied. */
struct client_options {
    struct net_loop *loop;
    struct nm_env *env; /* net_env of state_dir: timers, worker threads, files */
    struct launcher *launcher;
    struct plugins_options plugins; /* client_new sets loop, launcher and node_id */
    struct rpc_caller *servers;     /* sends RPCs to the servers */
    struct rpc_server *serve; /* client_new registers the methods of mode CLIENT here */
    const char *state_dir;    /* absolute: <data_dir>/client                     */
    const char *alloc_dir;    /* absolute: <data_dir>/alloc                      */
    const char *host_volumes_dir; /* absolute; NULL: <alloc_dir>/host_volumes          */
    const char *host_volume_plugin_dir; /* programs that create volumes, or NULL */
    const char *region, *datacenter, *node_class, *node_pool, *name;
    const char *node_id;              /* [saved in state_dir] */
    const char *intro_token;          /* sent with the first registration [none] */
    bool tls;                         /* http_addr uses TLS */
    struct net_tls *const *agent_tls; /* the agent's current TLS settings; borrowed */
    const char *http_addr;         /* advertised, "127.0.0.1:4646"                    */
    const char *network_interface; /* [that of the default route]                    */
    int64_t network_speed_mbits;
    const char *bridge_name; /* for groups with a network of mode "bridge" ["nomad"] */
    const char *bridge_net, *bridge_net6; /* ["172.26.64.0/20", none]                  */
    const char *cni_config_dir,
        *cni_path; /* ["/opt/cni/config", "/opt/cni/bin:/usr/libexec/cni:/usr/lib/cni"] */
    bool bridge_hairpin; /* tasks can reach themselves through the node's ports */
    /* [detected] */
    int64_t cpu_total_compute, memory_total_mb, disk_total_mb, disk_free_mb;
    /* CPU, memory, disk and cores that tasks do not get */
    const struct nm_resources *reserved;
    const char *reserved_ports; /* "22,80-90"                                      */
    int64_t agent_ports[4];     /* never forwarded to a task; unused entries are 0     */
    int64_t min_dynamic_port, max_dynamic_port; /* [20000, 32000]                    */
    nomad_map meta, options;
    nomad_map chroot_env; /* [Nomad's list]                                  */
    const char *bind_wildcard_default_host_network;
    const nm_list *host_networks; /* struct nm_client_host_network_config */
    const nm_list *host_volumes;  /* struct nm_client_host_volume_config */
    int64_t max_kill_timeout_ns;  /* [30 s]                                          */
    int64_t gc_interval_ns;       /* [1 min]                                         */
    double gc_disk_usage_threshold, gc_inode_usage_threshold; /* [80, 70]            */
    int64_t gc_max_allocs;   /* [50]                                            */
    int64_t gc_parallel;     /* allocations removed at the same time [2] */
    int64_t task_pids_limit; /* negative: none [see task_get_pids_limit()] */
    int64_t node_pids_max; /* processes and threads that the kernel allows; 0: unknown */
    struct client_artifact_limits artifact;
    int64_t node_max_allocs; /* [0: no limit] */
    const char *reservable_cores,
        /* Lists such as "0-3,7". reserved_cores are kept for the host, and apply only if
         * reservable_cores is "" [all, none]. */
        *reserved_cores;
    /* family of the node's first address: "ipv4", "ipv6" [any] */
    const char *address_family;
    bool no_services; /* this node does not register services of provider "nomad" */
    /* used until the first call of client_metrics() replaces it */
    struct client_metrics_wish metrics;
    bool no_exec;    /* rejects commands inside tasks */
    bool ineligible; /* a new node stays ineligible until an operator changes it */
    const char
        /* contains the folder secrets/ with the programs that fetch secrets [none] */
        *common_plugin_dir;
    /* Serves the agent's HTTP API on a listening socket of a task. api_open takes
     * ownership of the descriptor; its result is passed to api_close when the task has
     * ended. NULL: tasks have no such socket. */
    void *(*api_open)(int fd, void *arg);
    void (*api_close)(void *listener, void *arg);
    void *api_arg;
    /* Templates of tasks: disabled functions [the client's own list], whether templates
     * may read any file, and how long changes are collected before a template is rendered
     * [0]. */
    const nomad_strings *template_deny;
    bool template_any_file;
    /* Renders in a child process. main() must call client_renderer_main() for it. */
    bool isolates_templates;
    /* Returns the CPU time that limits templates [that of the calling thread]. */
    int64_t (*template_cpu_ns)(void);
    /* if a task has no Consul token, its templates use the agent's token */
    bool template_as_agent;
    int64_t template_wait_min_ns, template_wait_max_ns;
    int64_t
        secret_refresh_ns; /* interval for reading values without a lease again [5 min] */
    int64_t template_bound_min_ns,
        template_bound_max_ns; /* limits for the wait times in jobs [none] */
    bool dev;
    const char *version; /* nomad.version                                   */
    const char *unpack;  /* path of the program nomad-unpack [beside plugins.worker] */
};

int client_new(const struct client_options *options, struct client **ret,
               struct nm_error *reterr);
/* Restores the allocations of the last run, registers the node, and starts to fetch
 * allocations. */
int client_start(struct client *client, struct nm_error *reterr);
/* Makes the client drain the node when the cloud provider announces the removal of the
 * machine. Call this function before client_start(). */
void client_enable_removal_notices(struct client *client);
/* Starts to record the usage of the machine and its tasks. Call it at most once. */
void client_enable_usage_history(struct client *client);
/* Stops the client. Tasks continue to run unless `leave` (or dev) is true. Calls fn(arg)
 * when everything has ended; then the client is freed. */
void client_stop(struct client *client, bool leave, void (*fn)(void *arg), void *arg);
/* Drains this node. Calls fn(arg) when the drain is complete, or shortly after
 * deadline_ns (0: no deadline, negative: tasks are stopped at once). */
void client_drain(struct client *client, int64_t deadline_ns, bool ignore_system_jobs,
                  void (*fn)(void *arg), void *arg);
/* Returns an error if the path of a volume (struct nm_client_host_volume_config) does not
 * exist. client_new checks this, too. */
int client_check_volumes(const nm_list *volumes, struct nm_error *reterr);
/* These functions return the paths, or the paths of the volumes, whose network file
 * system does not answer within a few seconds. A lookup of such a path would block the
 * caller. The arena owns the list. Call them on the loop, or before it runs. */
nomad_strings client_list_hung_paths(const nomad_strings *paths, struct nm_arena *arena);
nomad_strings client_list_hung_volumes(const nm_list *volumes, struct nm_arena *arena);
/* Makes a hardened client refuse writable mounts of the host volumes through which
 * `paths` or other host volumes lead, and of the volumes in `chroot_paths`, which all
 * isolated tasks see. Call this function before client_start(). */
void client_guard_paths(struct client *client, const nomad_strings *paths,
                        const nomad_strings *chroot_paths);
/* A folder of the node that a driver mounts writable in all its tasks. */
struct client_driver_folder {
    const char *plugin, *setting, *path;
};
/* Makes a hardened client treat these folders like writable host volumes. */
void client_guard_driver_folders(struct client *client, nm_list folders);
/* Returns the folders of programs for a value of client.cni_path. Nomad's default also
 * includes the folder of Debian's package. */
const char *client_network_search_path(const char *configured);
const char *client_node_id(const struct client *client);
/* Returns the state of the connection to the servers: the time without contact after
 * which the servers regard the node as lost, the time since the last answer of a server
 * (0: none yet), and the number of allocations on this node, including finished ones. */
void client_contact(const struct client *client, int64_t *ret_ttl_ns,
                    int64_t *ret_since_ns, size_t *ret_allocs);
struct plugins *client_plugins(struct client *client);
/* Probes the machine again soon, and sends the result to the servers. */
void client_refresh_node(struct client *client);
/* Adds an event about a plugin to the node. `subsystem` must be a constant. */
void client_report_plugin(struct client *client, const char *subsystem, const char *name,
                          const char *message);
bool client_has_alloc(const struct client *client, const char *alloc_id);
/* Returns true if an earlier run of the agent saved this allocation and it has not been
 * restored yet, because the drivers are still starting. The caller waits with
 * client_await. */
bool client_awaits_alloc(const struct client *client, const char *alloc_id);
/* Returns true if a driver has not answered the first attempt to recover a task of this
 * allocation. The caller waits with client_await. */
bool client_awaits_tasks(const struct client *client, const char *alloc_id);
/* Calls fn(arg) once, later: when the allocations of the earlier run are restored, an
 * attempt to recover any task has ended, or the client stops. */
void client_await(struct client *client, void (*fn)(void *arg), void *arg);
/* Returns the namespace of an allocation, or NULL if it is not on this node. The string
 * lives as long as the allocation. */
const char *client_alloc_namespace(const struct client *client, const char *alloc_id);
/* Returns true if the task's driver does not isolate files, so that a command in the task
 * sees the files of the node. Returns false for a task that is not on this node. */
bool client_task_sees_node(const struct client *client, const char *alloc_id,
                           const char *task);
/* Measures the machine and its tasks, and sets the metrics through the client's struct
 * nm_env. `wish` applies until the next call. */
void client_metrics(struct client *client, const struct client_metrics_wish *wish);

/* Reads the data of an allocation (alloc/data and the local folder of each task) as a
 * tar, in pieces of at most a few 100 KiB. A piece is valid during the callback, and can
 * be empty. client_snapshot_new returns NULL if the allocation is not on
 * this node. client_snapshot_allowed returns true if the token permits reading the data;
 * callers check this when access control is on. */
struct client_snapshot;
bool client_snapshot_allowed(const struct client *client, const char *alloc_id,
                             const char *token);
/* A token never expires, so callers then also ask whether its holder still needs the
 * data. `proof` is the holder's nm_migrate_proof(), or "". Cancel with rpc_call_cancel().
 */
struct rpc_pending *client_snapshot_ask_servers(struct client *client,
                                                const char *alloc_id, const char *proof,
                                                rpc_local_cb *done, void *arg);
struct client_snapshot *client_snapshot_new(struct client *client, const char *alloc_id);
typedef void client_snapshot_cb(const void *data, size_t size, bool is_last, void *arg);
/* Requests the next piece, unless one is requested. Freeing cancels the request. */
void client_snapshot_read(struct client_snapshot *snapshot, client_snapshot_cb *done,
                          void *arg);
void client_snapshot_free(struct client_snapshot *snapshot);

/* Adds the saved state of a stopped client to `out`, as JSON. `env` is the state folder,
 * opened with net_env_read_only. */
int client_at_rest(struct nm_env *env, struct nm_buf *out, struct nm_error *reterr);

/* The other public headers of the module. */
#include "client/template/template.h"

/* The only argument of the child process that renders templates. */
#define CLIENT_RENDERER_ARGUMENT "--template-renderer"
/* Serves the requests of the parent on standard input, until the parent closes it. */
[[noreturn]] void client_renderer_main(void);

#endif
