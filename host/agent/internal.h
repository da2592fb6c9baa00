/* SPDX-License-Identifier: Apache-2.0 */
/* Internal header of the module `agent`: the agent's state, and the functions that its
 * files share. */
#ifndef AGENT_INTERNAL_H
#define AGENT_INTERNAL_H

#include "agent/agent.h"
#include "agent/cluster/gossip.h"
#include "agent/memory_trim.h"
#include "api/api.h"
#include "base/logging/log.h"
#include "client/client.h"
#include "hcl/hcl.h"
#include "http/http.h"
#include "launcher/launcher.h"
#include "model/model.h"
#include "net/net.h"
#include "plugin/plugin.h"
#include "rpc/rpc.h"
#include "store/store.h"
#include "endpoints/endpoints.h"
#include "server/server.h"

/* ---- command line (flags.c) -------------------------------------------------------- */
struct agent_flags {
    nomad_strings config;       /* values of -config, in order */
    nomad_strings keys, values; /* keys of the configuration that flags set, in order */
    bool dev, dev_connect, dev_consul, dev_vault;
    bool validating; /* only validate: no agent is started */
    const char *intro_token;
    nomad_strings keys_set; /* keys that the configuration files set */
    nomad_map places;       /* positions of these keys in the files */
};
/* Parses the flags. Returns 1 after printing the help, and -EINVAL after printing an
 * error. */
int flags_parse(int argc, char **argv, struct nm_arena *arena, struct agent_flags *ret);
/* Applies the flags to a configuration. */
int flags_apply(const struct agent_flags *agent_flags, struct nm_agent_config *cfg,
                struct nm_arena *arena, struct nm_error *reterr);
/* Returns whether files or flags set this key of the configuration, or a key of this
 * block. */
bool flags_given(const struct agent_flags *agent_flags, const char *key);

/* ---- settings derived from the configuration (settings.c, sockaddr.c) -------------- */
struct agent_settings {
    const char *name, *region, *datacenter;
    const char *data_dir; /* absolute path; a new folder with -dev */
    const char *server_dir, *client_dir, *alloc_dir;
    nomad_strings http_addrs; /* for example "tcp://127.0.0.1:4646" or "unix:///..." */
    nomad_strings http_shown; /* for example "127.0.0.1:4646" */
    const char *rpc_addr, *serf_addr; /* host:port to listen on */
    const char *http_advertise, *rpc_advertise, *serf_advertise;
    enum nm_log_level level;
    bool log_off, server, client, temporary;
    const char *libexec; /* folder of helper programs */
    const char *plugins; /* folder of the plugins of this installation */
};
/* Checks the configuration and derives the settings. Prints warnings. Errors use Nomad's
 * message if Nomad has one. */
int settings_make(struct nm_agent_config *cfg, const struct agent_flags *flags,
                  struct nm_arena *arena, struct agent_settings *ret,
                  struct nm_error *reterr);
/* Reads the configuration from files and flags, without derived values (agent.c). */
int config_load(struct agent_flags *flags, struct nm_arena *arena,
                struct nm_agent_config **ret, struct nm_error *error);
/* Adds to *ret the keys that differ between `was` and `is` and take effect only after a
 * restart (reload.c). */
void config_list_restart_keys(const struct nm_agent_config *was,
                              const struct nm_agent_config *is, struct nm_arena *arena,
                              nomad_strings *ret);
/* Checks the values of a configuration and prints warnings (check.c). */
int config_check(const struct nm_agent_config *cfg, const struct agent_flags *flags,
                 struct nm_error *reterr);
/* Checks that the configuration has the settings that every agent needs. A single file
 * can lack them, so with flags->validating, config_check() leaves this check to its
 * caller.
 */
int config_check_required(const struct nm_agent_config *cfg,
                          const struct agent_flags *flags, struct nm_error *reterr);
/* Prints the valid units to stderr if the error is about a duration. */
void config_hint_duration(const struct nm_error *error);
/* Sets only the folders of helper programs and plugins. */
void settings_find_programs(struct nm_arena *arena, struct agent_settings *ret);
/* Returns the key of the "advertise" block that must be set but is missing, or NULL. A
 * key must be set if the agent listens on the loopback address, which other agents cannot
 * reach. Do not call this for -dev. */
const char *settings_find_missing_advertise(const struct nm_agent_config *cfg);
/* Runs only the checks of settings_make(). */
int settings_check(struct nm_agent_config *cfg, const struct agent_flags *flags,
                   struct nm_arena *arena, struct nm_error *reterr);
/* The two halves of settings_make(): settings_check_portable() finds errors that do not
 * depend on the machine, settings_resolve_local() those of this machine. With `dev`,
 * other machines need not reach the agent. */
int settings_check_portable(struct nm_agent_config *cfg, const struct agent_flags *flags,
                            struct nm_arena *arena, struct agent_settings *ret,
                            struct nm_error *reterr);
int settings_resolve_local(struct nm_agent_config *cfg, bool dev, struct nm_arena *arena,
                           struct agent_settings *ret, struct nm_error *reterr);
/* Returns the number of the syslog facility `name`. */
int syslog_facility(const char *name, struct nm_error *reterr);
/* Returns the reason why a configuration could not be read, with the name of the file. */
const char *config_format_error(const struct hcl_diag *diag, struct nm_arena *arena);
/* Expands templates of addresses ({{ GetPrivateIP }}). Text without {{ is copied. */
int sockaddr_text(const char *text, struct nm_arena *arena, const char **ret,
                  struct nm_error *reterr);
/* Returns the first private address, or NULL. */
const char *sockaddr_private(struct nm_arena *arena);

/* ---- the host (host.c) ------------------------------------------------------------- */
void notify_state(const char *state); /* notifies systemd, for example with "READY=1" */
/* Creates and locks the data folder. The lock is held until *ret_fd is closed. Fails
 * if `alloc_dir` has allocations of an agent that ran as another user. */
int lock_data_dir(const char *path, const char *alloc_dir, int *ret_fd,
                  struct nm_error *reterr);
void remove_tree(const char *path);
/* Replaces a file atomically and waits until it is on disk. */
int replace_file(const char *path, const void *data, size_t size, unsigned mode,
                 struct nm_error *reterr);

/* ---- metrics (metrics.c) ----------------------------------------------------------- */
struct agent_metrics;
struct agent_metrics *metrics_new(const struct nm_agent_config *cfg, struct nm_env *env);
void metrics_free(struct agent_metrics *metrics);
/* Sets prefix_filter and filter_default for new entries. `telemetry` must stay valid. */
void metrics_filter(struct agent_metrics *metrics,
                    const struct nm_agent_telemetry *telemetry);
/* Records a value. Use it with net_loop_on_metric(); `arg` is the struct agent_metrics.
 */
void metrics_record(int metric, const char *part, const char *const *labels, double value,
                    void *arg);
/* Returns the time at which the current interval has begun. A gauge is kept if it is
 * recorded once in each interval. */
int64_t metrics_get_interval_start(struct agent_metrics *metrics);
/* Removes the health of all jobs from the current interval. */
void metrics_remove_job_health(struct agent_metrics *metrics);
/* Returns true if the current interval has a health gauge with these labels. */
bool metrics_has_job_health(const struct agent_metrics *metrics,
                            const char *const *labels);
/* An immutable answer of /v1/metrics, which several requests can share. */
struct metrics_text {
    struct nm_arena *arena; /* contains this struct and counts its references */
    const char *type;       /* content type */
    const char *data;       /* `size` bytes and a null character */
    size_t size;
};
struct metrics_text *metrics_text_new(const char *type, const void *data, size_t size);
/* Returns the last complete interval in the format of /v1/metrics. The caller gets a
 * reference to the arena of the text. */
struct metrics_text *metrics_json(struct agent_metrics *metrics);
/* Returns all current entries for exporters, in `arena`. `scraped` adds the metrics
 * process_*. */
void metrics_set(struct agent_metrics *metrics, bool scraped, struct nm_arena *arena,
                 struct nomad_metrics_set *ret);
/* Returns which metrics the client has to collect. collect_start() starts the periodic
 * collection (collect.c). */
struct client_metrics_wish
metrics_get_client_options(const struct nm_agent_telemetry *telemetry);
struct agent;
void collect_start(struct agent *ag);
void collect_stop(struct agent *ag);
/* Maximum number of task groups whose allocation counts are reported. Each takes seven of
 * the 20000 entries that metrics.c stores. */
#define SUMMARY_GROUPS_MAX 2000
/* Reports the allocation counts of task groups whose summary has at least the modify
 * index `min_index`. The namespaces take turns. Returns false if it has stopped at
 * SUMMARY_GROUPS_MAX. The work is limited because it runs on the event loop in each
 * collection interval. */
bool summaries_measure(struct nm_env *env, const struct store *store,
                       bool without_dispatched, uint64_t min_index);
/* Reports the health of the worst jobs of the cluster and of each namespace, if it has
 * changed since `min_index`. */
void health_measure(struct nm_env *env, const struct store *store, uint64_t min_index);

/* ---- values that change at run time (routes_server.c) ------------------------------ */
struct runtime_value {
    struct nm_arena *arena;
    nomad_strings l;
};
struct agent_schedulers {
    int n;
    struct runtime_value kinds;
    char id[NM_UUID_LEN + 1]; /* ID of the first scheduler */
    int64_t started_ns;
};

/* ---- the agent --------------------------------------------------------------------- */
struct agent {
    struct nm_arena *arena; /* memory of the configuration */
    struct agent_flags flags;
    /* Immutable. A reload replaces it, and frees the values of the previous reload. */
    const struct nm_agent_config *cfg;
    const struct nm_agent_config *start_config; /* `cfg` before the first reload */
    struct nm_arena *reload_arena;              /* memory of the last reload, or NULL */
    const struct nm_agent_config
        *written_config; /* the configuration as it was written */
    struct agent_settings set;
    struct net_loop *loop;
    struct nm_env *env;
    struct launcher *launcher;
    struct net_watch *launcher_watch;
    struct rpc_server *rpc;
    struct rpc_caller *caller;        /* calls the servers, local or remote */
    struct rpc_caller *client_caller; /* the client's connection to the servers */
    struct rpc_caller *local_caller;  /* calls methods of this process */
    struct plugin_cleanup *cleanup;   /* of a server with plugins, or NULL */
    struct server *server;
    struct agent_gossip *gossip; /* set for servers */
    struct client *client;
    struct plugins *plugins; /* set only without a client; a client has its own plugins */
    struct http_server *http;
    struct api api;
    /* renewals of the tokens of keyring blocks (external_keys.c) */
    struct token_renewal *renewals;
    struct audit *audit; /* log of all requests, or NULL (audit/audit.h) */
    struct controller_set *controllers;
    struct net_tls *tls;           /* NULL: without TLS */
    struct cert_expiry tls_expiry; /* of the certificates that `tls` has loaded */
    struct agent_metrics *metrics;
    struct agent_announcer *announcing; /* registration of the agent in Consul, or NULL */
    struct server_discovery
        *seeking; /* search for servers by a client (server_discovery.c), or NULL */
    struct certificate_renewal
        *renewal; /* renewal of the certificate (cert_renew.c), or NULL */
    struct cert_watch *cert_watch; /* NULL without TLS (cert_store.c) */
    struct nm_timer collect;
    struct metrics_collector
        *collector; /* results that collect.c keeps for later intervals */
    struct memory_trim trim;
    bool summaries_cut;         /* the warning about SUMMARY_GROUPS_MAX was logged */
    struct metrics_page *pages; /* the pages that metrics plugins render at the moment */
    int64_t collect_due, started_ns;
    uint64_t collected, collect_push;
    const char **headers; /* headers of every HTTP answer */
    void *syslog;         /* connection of the log to syslog, or NULL */
    struct runtime_value
        gossip_keys; /* base64; the first key encrypts; empty: no encryption */
    struct runtime_value
        named; /* hosts whose servers may join this cluster (gossip_allowed_hosts.c) */
    struct agent_schedulers schedulers;
    int lock_fd;
    bool stopping, leave;
    size_t stop_step; /* index of the next step (stop.c) */
    int signals, exit_code;
    int64_t asked_ns; /* time of the first signal */
    int waiting;      /* loop iterations waited for canceled calls while stopping */
    struct nm_timer deadline;
};
/* Reloads the configuration for SIGHUP and /v1/agent/reload. */
int agent_reload(struct agent *ag, struct nm_error *reterr);
void agent_stop(struct agent *ag, bool leave, int exit_code);

/* Fills agent->api. Call it after a change of a member that struct api has, too. */
void agent_update_api(struct agent *agent);
/* Returns the plugins of the client or of the server; NULL if there are none. */
struct plugins *agent_plugins(const struct agent *ag);
/* Does the same as flags_given() for a running agent. */
bool agent_has_flag(const struct agent *ag, const char *key);

/* Connects the log to syslog as configured. Call it again after a reload (syslog.c). */
int syslog_start(struct agent *ag, struct nm_error *error);

/* Register the methods Agent.*: Monitor (monitor.c) and the others (host_profile.c,
 * export.c).
 */
void monitor_register(struct agent *ag);
void host_profile_register(struct agent *ag);
void export_register(struct agent *ag);
/* Handles a stream whose target is another agent: forwards it, or ends it with an error.
 * Returns false if it is for this agent. */
bool host_profile_on_stream(struct agent *ag, struct rpc_stream *st, const char *node,
                            const char *server);
/* Returns the machine's data for Agent.Host, in `arena`. */
struct nm_host_data *host_profile_on_host_call(struct nm_arena *arena);

/* Loads a server's gossip keys, from the configuration or from its folder. */
int gossip_keys_load(struct agent *ag, struct nm_error *error);
void gossip_keys_register(struct agent *ag);
/* kept_set() replaces a list of texts that changes at run time. text_at() returns the
 * index of a text in a list, or strings->n if the text is missing. */
void kept_set(struct runtime_value *value, const nomad_strings *strings);
uint32_t text_at(const nomad_strings *strings, const char *text);
void schedulers_init(struct agent *ag);

#endif
