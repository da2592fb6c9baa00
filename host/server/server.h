/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the interface of a server, which owns the cluster's state (store, fsm) and its
 * log (consensus, wal). On the leader it also runs everything that acts on the state: the
 * broker, blocked evaluations, the planner, heartbeats, and the watchers (watchers.h).
 *
 * All functions run on the loop. The server reaches the outside only through `env` and
 * the RPC server that it is given, so that the simulator can run it. */
#ifndef SERVER_SERVER_H
#define SERVER_SERVER_H

#include "base/base.h"
#include "base/byte_source.h"
#include "base/env.h"
#include "base/fetch.h"
#include "model/model.h"

struct server;
struct rpc_server;
struct store;
struct consensus;
struct sched;
struct fiber_queue;
struct broker;
struct blocked_evals;
struct keyring;
struct fsm_snapshot;

/* Functions of the module that implements the RPC methods (api_methods of the module
 * endpoints; tests can pass their own). */
struct server_methods {
    /* Called after the store is created and before the consensus starts, also without an
     * RPC server. */
    void (*init)(struct server *server);
    /* Called when the server is freed, after the last proposal. */
    void (*free)(struct server *server);
    /* Returns all routes of the ingress (struct nm_ingress_route) with their final
     * status, in `arena`. NULL: there are none. */
    nm_list (*list_routes)(struct server *server, struct nm_arena *arena);
};

struct server_peer { /* one of the first servers; the list includes this one */
    uint64_t id;
    const char *address;
};

/* How long the leader keeps finished objects, in nanoseconds. Zero means the default of
 * keep.tbl.h. */
struct server_retention {
#define K(name, usual) int64_t name##_ns;
#include "server/state/keep.tbl.h"
#undef K
};

/* Limits of the search API. Zero means the default in brackets. */
struct server_search {
    int max_objects; /* objects compared in each context [20] */
    int results;     /* results in each context [100] */
    int term_min;    /* characters of the shortest search text [2] */
    bool exact_only; /* disables the fuzzy search */
};

enum server_introduction { SERVER_INTRO_WARN, SERVER_INTRO_NONE, SERVER_INTRO_STRICT };

/* bootstrap_expect of a server that waits until a cluster adds it */
#define SERVER_JOINS (-1)

/* How Nomad stores the root keys that a service protects (state/nomad_key.c). */
enum server_envelope {
    SERVER_ENVELOPE_NONE,
    SERVER_ENVELOPE_BASE64,   /* the service's ciphertext is base64 */
    SERVER_ENVELOPE_VERSIONED /* it is "KEY-VERSION BASE64URL" */
};

/* Encrypts or decrypts a key with a service outside of the cluster. provider_id names
 * the service and its key, for example "transit.main". done() is called once, in a later
 * loop iteration; `data` and `size` are the result. */
typedef void server_kms_done(const struct nm_error *error, const void *data, size_t size,
                             void *arg);
struct server_kms {
    nomad_strings active; /* provider_id of each service that encrypts new root keys */
    void (*call)(void *arg, const char *provider_id, bool encrypt, const void *data,
                 size_t size, server_kms_done *done, void *done_arg); /* NULL: none */
    /* NULL: no service uses envelopes */
    enum server_envelope (*envelope)(void *arg, const char *provider_id);
};

/* The options of a server. server_new() copies them and their strings; they do not change
 * later. Zero or NULL means the default in brackets. */
struct server_options {
    const struct server_methods *methods; /* NULL: the server answers no methods */
    const char *region;                   /* ["global"] */
    const char *datacenter;               /* ["dc1"] */
    const char *name;                     /* node name without the region ["server"] */
    const char *node_id;                  /* UUID [stored in the data directory] */
    bool acl_enabled;                     /* requests need a token */
    int64_t acl_token_min_ttl_ns, acl_token_max_ttl_ns; /* [1 min, 24 h] */
    const char *oidc_issuer; /* issuer in the tokens of workloads and nodes [none] */
    /* domain of the DNS names in certificates of tasks ["nomad"] */
    const char *dns_domain;
    const char *rpc_address; /* address advertised to other servers ["127.0.0.1:4647"] */
    const char *gossip_address; /* address in the list of members ["127.0.0.1:4648"] */
    const char *data_dir;       /* path below the environment's root ["server"] */
    /* environment that writes the log files; must have the same root as `env` [env] */
    struct nm_env *log_env;
    int bootstrap_expect; /* servers that form the cluster, or SERVER_JOINS [1] */
    /* initial servers of the cluster, instead of bootstrap_expect (simulator) */
    const struct server_peer *peers;
    size_t peers_n;
    bool dev; /* development mode: small files, short timers */
    /* With bootstrap_expect 1: create no cluster before server_finish_search(). */
    bool searches_first;
    /* After the loss of its disk, the server would create a cluster without a search. */
    bool founds_again;
    /* Returns the creation time of a file in data_dir, in Unix nanoseconds, or 0 if it is
     * unknown. Blocks. NULL: the server does not recognize copied files. */
    uint64_t (*get_birth_ns)(void *arg, const char *name);
    /* region that writes the objects that all regions share [this one] */
    const char *authoritative_region;
    /* token for requests to the authoritative region [none] */
    const char *replication_token;
    bool reader; /* the server has the state and never votes */
    /* redundancy zone; if zones are enabled, one server of each zone votes */
    const char *zone;
    /* version for upgrade migrations; if they are enabled, the servers with the highest
     * version vote */
    const char *upgrade_version;
    int64_t min_heartbeat_ttl_ns;      /* [10 s] */
    double max_heartbeats_per_second;  /* [50] */
    int64_t heartbeat_grace_ns;        /* [10 s] */
    int64_t failover_heartbeat_ttl_ns; /* [5 min] */
    /* default and longest time to live of tokens that introduce nodes [5, 30 min] */
    int64_t intro_ttl_ns, intro_ttl_max_ns;
    /* how the server treats nodes that register without an introduction token */
    enum server_introduction introduction;
    /* true: a node needs the certificate of a client or a server of this region */
    bool verify_node_names;
    /* pools whose nodes can be CSI controllers without a job; must outlive the server */
    nomad_strings csi_controller_node_pools;
    struct server_retention keep;
    /* Initial configuration of a new cluster. Both objects must outlive the server
     * [defaults of fsm]. */
    const struct nm_scheduler_configuration *scheduler;
    const struct nm_autopilot_config *autopilot;
    struct server_search search;
    size_t events;               /* batches of events that are kept for readers [100] */
    bool no_events;              /* disables the event stream */
    size_t source_max;           /* bytes of a submitted job source [1 MB] */
    int job_versions;            /* versions that are kept of each job [6] */
    int64_t namespace_bytes_max; /* limit of store_namespace_bytes() [no limit] */
    bool namespaces_share_bytes; /* the sum of all namespaces has a limit, too */
    /* work units of the scheduler in one loop iteration (fiber_queue.h) [about 1 ms] */
    uint32_t slice;
    uint32_t plan_part;     /* most allocations of a plan in one log entry [24] */
    int64_t election_ns;    /* election timeout [1 s] */
    uint64_t segment_bytes; /* bytes of a log file [64 MiB; dev 4 MiB] */
    /* entries between two snapshots, and entries kept behind a snapshot [8192, 2048] */
    uint64_t snapshot_entries, trailing_entries;
    /* limits and defaults of jobs; borrowed for the server's life [Nomad's limits, the
     * default Vault] */
    const struct jobspec_admission *admission;
    /* Sends a message of the consensus to another server. NULL if there is only one
     * server. */
    void (*send)(void *arg, uint64_t to, const char *address, const void *bytes,
                 size_t size);
    /* called after an error that the server cannot recover from [log the error and abort]
     */
    void (*fatal)(void *arg, const char *what);
    /* Reports that a failed server was removed, so that the gossip stops waiting for it.
     * May be NULL. */
    void (*expel)(void *arg, const char *name);
    /* must_prove() returns true if a member that claims to be a server in the gossip must
     * prove it. Then the server calls prove(), and the creator of the server calls
     * server_confirm_member() after the proof. Both are NULL if no proof is needed. */
    bool (*must_prove)(void *arg);
    void (*prove)(void *arg, const char *region, const char *address);
    /* is_open() returns true if neither a gossip key nor TLS protects the cluster. Then
     * only servers on hosts for which named() returns true may join; name_host() adds a
     * host to this list (allowed_servers.c). All are NULL if every server may join. */
    bool (*is_open)(void *arg);
    bool (*named)(void *arg, const char *host);
    void (*name_host)(void *arg, const char *host);
    /* external services that encrypt the root keys [none: a key in the log encrypts them]
     */
    struct server_kms kms;
    void *arg;
    /* HTTP client for identity providers; if all members are NULL, logins through a
     * provider fail */
    struct nm_fetcher fetcher;
};

/* Creates a server. `rpc` may be NULL (simulator): then no methods are registered. */
int server_new(struct nm_env *env, const struct server_options *options,
               struct rpc_server *rpc, struct server **ret, struct nm_error *reterr);
/* Starts the server. A state on disk is restored in the background (server_restoring). A
 * cluster of one server leads when this function returns; functions that need a leader
 * work when server_is_ready() returns true. */
int server_start(struct server *server, struct nm_error *reterr);
/* Stops the server: hands the leadership over if possible, then calls done(arg) from the
 * loop. */
void server_stop(struct server *server, void (*done)(void *arg), void *arg);
/* Frees the server, after `done` or, to simulate a crash, at any time. */
void server_free(struct server *server);

/* Replaces the option replication_token. */
void server_set_replication_token(struct server *server, const char *token);
/* Replaces the option verify_node_names. */
void server_set_verify_node_names(struct server *server, bool verifies);
bool server_verifies_node_names(const struct server *server);

/* Handles a message of the consensus from another server. */
void server_receive(struct server *server, uint64_t from, const void *bytes, size_t size);
/* Reports that the connection on which messages from server `id` arrived has closed. If
 * that server was the leader, an election starts soon. */
void server_incoming_closed(struct server *server, uint64_t id);
/* Reports that the connection on which this server sends to server `id` has closed. */
void server_outgoing_closed(struct server *server, uint64_t id);

/* ---- other servers (members.c) --------------------------------------------------------
 * The owner of the gossip reports its members here. The servers of a region form a
 * cluster when bootstrap_expect of them are known. The leader adds servers that come
 * later and removes those that left. */
/* The value of the tag `role` of servers. HashiCorp's servers ignore members with this
 * role. */
#define SERVER_ROLE "nomad.c"
/* The gossip tag that contains a server's protocol version. Servers of earlier versions
 * have no such tag, and are sent messages without the origin of the cluster (origin.c).
 */
#define SERVER_SPEAKS "speaks"
/* The values of this tag: version 2 supports the origin; version 3 also supports the log
 * entry region_failover. */
#define SERVER_SPEAKS_FAILOVER 3
/* Version 4 also supports the log entries of the certificate authority and of intentions.
 */
#define SERVER_SPEAKS_MESH 4
/* Version 5 also supports the log entry job_order.
 * Version 6 also stores the ingress settings of jobs, services and namespaces. */
#define SERVER_SPEAKS_INGRESS 6
/* Version 7 also supports the compact format of log entries. */
#define SERVER_SPEAKS_COMPACT 7
/* Version 8 also stores machine IDs, bans and tombstones of nodes, and refuses banned
 * machines. */
#define SERVER_SPEAKS_BANS 8
/* Version 9 also stores the releases of jobs, the inputs of released groups, the
 * readiness of allocations, and the canaries of the mesh. */
#define SERVER_SPEAKS_RELEASES 9
/* Version 9 also supports log entries that replace the state by a snapshot. */
#define SERVER_SPEAKS_REPLACE 9
/* Version 9 also stores tombstones of allocations. */
#define SERVER_SPEAKS_TOMBSTONES 9
/* Version 10 also stores the TCP ports and own certificates of the ingress. */
#define SERVER_SPEAKS_INGRESS_FEATURES 10
/* Version 10 also stores the clearance of allocations and the history of copied objects,
 * deletes the services of a purged node, and keeps the work of a scaled batch job. */
#define SERVER_SPEAKS_CLEARANCE 10
/* Version 11 also stores the health of jobs and of service instances. */
#define SERVER_SPEAKS_HEALTH 11
/* Nodes can end the drains that they own (NM_DRAIN_OWNED_BY_NODE). */
#define SERVER_SPEAKS_NODE_DRAINS 12
/* Version 12 also stores restore markers, and stops that wait for a successor. */
#define SERVER_SPEAKS_HANDOVER 12
/* Version 12 also stores kept variables whose value a policy change has erased. */
#define SERVER_SPEAKS_ERASED_VALUES 12
/* Version 12 also stores the absent nodes in the health of a job. */
#define SERVER_SPEAKS_ABSENCES 12
/* Version 13 also reads plans with the level NM_COMPACT_DIFFERENCES. */
#define SERVER_SPEAKS_DIFFERENCES 13
/* Version 14 also reads snapshots with increments. */
#define SERVER_SPEAKS_INCREMENTS 14
/* Version 15 also reads ACL policies whose block `sentinel` has only capabilities. */
#define SERVER_SPEAKS_SENTINEL_CAPS 15
/* Version 16 also stores the established instances in the health of a job. */
#define SERVER_SPEAKS_ESTABLISHED 16
/* Version 17 also stores the states of external services in an allocation. */
#define SERVER_SPEAKS_SERVICE_STATES 17
/* Version 18 also stores the regions that have accepted a rollout. */
#define SERVER_SPEAKS_ACCEPTED_BY 18
/* Version 19 also deletes and ignores the services of a deleted namespace. */
#define SERVER_SPEAKS_ENDED_SERVICES 19
/* Version 20 also applies awaits_successor in the stops and preemptions of a plan. */
#define SERVER_SPEAKS_KEPT_WORK 20
/* Version 21 also stores the restart_time of an allocation. */
#define SERVER_SPEAKS_RESTART_TIME 21
/* Version 22 also applies keeps_machine_ids and keeps_secret_id for nodes, and
 * checks_index for CSI volumes. */
#define SERVER_SPEAKS_KEPT_IDS 22
/* Version 23 also stores the author of a job. */
#define SERVER_SPEAKS_AUTHORS 23
/* Version 24 also stores the coauthors of a job. */
#define SERVER_SPEAKS_COAUTHORS 24
/* Version 25 also stores the earlier_disks of an allocation. */
#define SERVER_SPEAKS_EARLIER_DISKS 25
/* Version 26 also supports the log entry kept_variable_rekey. */
#define SERVER_SPEAKS_KEPT_REKEY 26
/* Version 27 also stores unmatched_groups and superseded_index of a job's health. */
#define SERVER_SPEAKS_HEALTH_HISTORY 27
/* Version 28 also stores the claims of CSI volumes that nodes report after a restore. */
#define SERVER_SPEAKS_RECOVERED_CLAIMS 28
/* Version 28 also stores needs_attachment of a claim. */
#define SERVER_SPEAKS_ATTACHMENTS 28
/* Version 29 also stores the ID of a namespace, ends a namespace whose ID changes, and
 * stops the dead jobs that a new namespace finds. */
#define SERVER_SPEAKS_NAMESPACE_IDS 29
/* The protocol version of this program. Raise it for each new log entry, and for each new
 * member of a stored object: an older server silently drops members that it does not
 * know. A new effect of an existing entry also needs a version, and a member of the entry
 * that requests it. */
#define SERVER_SPEAKS_OWN SERVER_SPEAKS_NAMESPACE_IDS
/* Returns true if all servers of this region have at least this protocol version
 * (SERVER_SPEAKS), so that the log can contain entries that need it. */
bool server_all_speak(const struct server *server, int64_t version);
/* Like server_all_speak(), but stricter. After a start, the cluster can have servers that
 * the gossip has not reported yet: server_all_speak() ignores them, and this function
 * assumes the lowest version that the cluster had before. */
bool server_cluster_speaks(const struct server *server, int64_t version);
/* The gossip tag that identifies the cluster of a server with the tag `bootstrap`. */
#define SERVER_ORIGIN "origin"
struct server_member {
    const char *name; /* "web-1.global" */
    const char *host; /* gossip address */
    int port;
    const char *status; /* "alive", "leaving", "left" or "failed" */
    nomad_map tags;
    uint8_t vsn[6];
};
/* Returns the tags that this server publishes in the gossip, in arena `arena`. */
void server_tags(const struct server *server, struct nm_arena *arena, nomad_map *ret);
/* Adds or updates a member. */
void server_update_member(struct server *server, const struct server_member *from);
void server_remove_member(struct server *server, const char *name);
/* Returns true if the server has no cluster, and waits for server_finish_search(). */
bool server_awaits_search(const struct server *server);
/* Reports that each address of server_join has answered with its members. */
void server_finish_search(struct server *server);
/* Confirms that the server with this ID runs at this address. */
void server_confirm_member(struct server *server, uint64_t id, const char *address);
/* Returns true if the gossip knows a server of this region with this ID. */
bool server_has_member(const struct server *server, uint64_t id);
/* Returns true if the server with this ID may call this server in a cluster that has
 * neither a gossip key nor TLS. Returns false for a server whose host is not allowed to
 * join (allowed_servers.c). */
bool server_trusts(const struct server *server, uint64_t id);
/* Returns the address of the server with this name or ID, or of the leader if `who` is
 * "leader". Returns NULL if there is none. */
const char *server_address(const struct server *server, const char *who);
/* Writes the addresses of the other live servers of the region to `out`. They are valid
 * until the next loop iteration. */
size_t server_get_other_addresses(const struct server *server, const char **out,
                                  size_t max);
/* Returns the address of a server in the Raft configuration that is no member of the
 * gossip, or NULL. It is valid until the next loop iteration. */
const char *server_find_unknown_peer(const struct server *server);
/* Other regions. server_regions() returns the names of all regions, including this one.
 * server_get_region_addresses() returns the live servers of a region, or the failed ones
 * if none is alive. server_region_of() returns the region of the server with this ID, or
 * NULL. */
void server_regions(const struct server *server, struct nm_arena *arena,
                    nomad_strings *ret);
size_t server_get_region_addresses(const struct server *server, const char *region,
                                   const char **out, size_t max);
const char *server_region_of(const struct server *server, uint64_t id);
/* Starts to transfer the leadership to another server, before this server leaves. Returns
 * true if a transfer was started. */
bool server_hand_over_leadership(struct server *server);

bool server_is_leader(const struct server *server);
/* Returns true if this server leads, and the broker and the timers are restored, so that
 * it can serve writes that need them. */
bool server_is_ready(const struct server *server);
/* Returns the progress of a restore in percent, or -1 if none is running. */
int server_restoring(const struct server *server);
/* Replaces the state of all servers by the state of a backup, unless its root keys cannot
 * be decrypted. Returns an error if the restore cannot start. Otherwise it takes
 * ownership of `backup` and calls `cb` once, later, with the index of the new state. */
typedef void server_restore_cb(void *arg, const struct nm_error *error, uint64_t index);
int server_restore_backup(struct server *server, struct store *backup,
                          server_restore_cb *cb, void *arg, struct nm_error *reterr);
/* Converts a position in the Raft log to an index of the state and the API. The two
 * differ after the restore of a backup (state/restore_backup.c). 0 stays 0. */
uint64_t server_state_index(const struct server *server, uint64_t log_index);
/* Returns true if this server has applied no entry yet, or has not yet applied the
 * entries that its log contained at startup. The server cannot answer reads until then.
 */
bool server_is_blank(const struct server *server);
/* Returns the RPC address of the leader, or NULL. */
const char *server_leader_address(const struct server *server);
/* Fails if there is a leader, but the reports of nodes cannot be stored. The stored
 * health of jobs can then be outdated for any time. */
int server_check_reports(const struct server *server, struct nm_error *reterr);
struct store *server_store(const struct server *server);
/* Packs the allocations that a reader has unpacked, even if no log entry follows. */
void server_schedule_packing(struct server *server);
const char *server_region(const struct server *server);
const char *server_node_id(const struct server *server);
/* Returns the server's ID in the consensus. */
uint64_t server_id(const struct server *server);
/* Returns the options with their defaults. */
const struct server_options *server_get_options(const struct server *server);
const char *server_full_name(const struct server *server); /* Returns "name.region". */
struct nm_env *server_env(const struct server *server);
/* Returns NULL if the server has no RPC server (simulator). */
struct rpc_server *server_rpc(const struct server *server);
/* Reports that another server searches for the connection of a node. The leader then
 * checks whether the node has any, for the health of its jobs. */
void server_suspect_node(struct server *server, const char *node_id);
/* Returns true if the route could work, but all its proxies are on lost nodes. */
bool server_route_has_lost_proxies(const struct server *server,
                                   const struct nm_ingress_route *route);
/* Returns the arena whose memory lives as long as the server. */
struct nm_arena *server_arena(const struct server *server);
/* Returns the generator of IDs and jitter. */
struct nm_rng *server_rng(struct server *server);
/* Returns the wall clock time in Unix nanoseconds, for objects that are proposed. */
int64_t server_now(const struct server *server);
bool server_is_stopping(const struct server *server);
/* Returns true if this region writes the objects that all regions share. */
bool server_is_authoritative(const struct server *server);
/* Returns the token that this server sends with its requests to the authoritative region,
 * or NULL. */
const char *server_replication_token(const struct server *server);
/* Returns the Unix time in nanoseconds since which this server leads. */
int64_t server_leader_since(const struct server *server);
/* Returns the command of the entry whose facts are being reported (fsm/commands.tbl.h).
 */
uint8_t server_applied_command(const struct server *server);

/* Return the parts of the server. Each part exists on every server. The parts that
 * schedule, such as the broker, work only on the leader. */
struct consensus *server_consensus(const struct server *server);
struct sched *server_sched(const struct server *server);
struct fiber_queue *server_fiber_queue(const struct server *server);
struct broker *server_broker(const struct server *server);
struct blocked_evals *server_blocked(const struct server *server);
struct keyring *server_keyring(const struct server *server);

/* Frees a snapshot of the state, some objects in each loop iteration. */
void server_end_snapshot(struct server *server, struct fsm_snapshot *sn);

/* Get and set the private data of the module endpoints. server_methods.init sets it, and
 * server_methods.free clears it. */
void *server_endpoints(const struct server *server);
void server_set_endpoints(struct server *server, void *endpoints);
/* Calls fn(name, value, arg) for each statistic of the consensus, as text for operators.
 */
void server_stats(const struct server *server,
                  void (*fn)(const char *name, const char *value, void *arg), void *arg);

/* ---- data of a stopped server ------------------------------------------------------
 * Adds the log or the state in the data directory `dir` of a stopped server to `out`, as
 * JSON without secrets. `env` should be read-only (net_env_read_only). Returns 0 or a
 * negative code. */
enum server_rest {
    SERVER_REST_INFO, /* {"Length", "First", "Last"} of the log */
    SERVER_REST_LOGS, /* one JSON object for each entry, each on its own line */
    SERVER_REST_STATE /* all tables, as of entry `last` (0: the last entry) */
};
int server_at_rest(struct nm_env *env, const char *dir, enum server_rest what,
                   uint64_t last, struct nm_buf *out, struct nm_error *reterr);

enum server_archive_use {
    SERVER_ARCHIVE_INSPECT, /* {"Meta", "Stats"}, and "Redacted" if it is true */
    SERVER_ARCHIVE_STATE,
    SERVER_ARCHIVE_REDACT, /* writes the archive again, without keys */
    SERVER_ARCHIVE_EXPORT, /* writes Nomad's format; a line for each omission */
    SERVER_ARCHIVE_CHECK   /* a line for each obstacle to a migration */
};
/* Reads an archive of the state, and adds the resulting text to `out`. `selection` can
 * be NULL. For STATE, it is a filter for rows; for EXPORT, the names of the accepted
 * losses, separated by commas. A new archive is written to `converted`, whose errors the
 * caller checks. */
int server_archive(const struct nm_byte_source *archive, enum server_archive_use use,
                   const char *selection, FILE *converted, struct nm_buf *out,
                   struct nm_error *reterr);
/* Adds a line to `out` for each object that differs between two archives. */
int server_compare_archives(const struct nm_byte_source *before,
                            const struct nm_byte_source *after, struct nm_buf *out,
                            struct nm_error *reterr);
/* Runs simulation_run() on the state in an archive. */
#include "server/state/simulate.h"
int server_simulate(const struct nm_byte_source *archive,
                    const struct simulation_changes *changes, struct nm_buf *out,
                    struct nm_error *reterr);

/* ---- parts of a server that the endpoints use -------------------------------------- */
#include "consensus/consensus.h"
#include "server/cluster/heartbeat.h"
#include "server/cluster/member.h"
#include "server/deployment/deploy.h"
#include "server/deployment/rollout.h"
#include "server/evaluation/blocked.h"
#include "server/evaluation/broker.h"
#include "server/evaluation/fiber_queue.h"
#include "server/evaluation/evals.h"
#include "server/leader.h"
#include "server/propose.h"
#include "server/scaling/load.h"
#include "server/state/archive.h"
#include "server/state/authority.h"
#include "server/state/ingress.h"
#include "server/storage/csi.h"
#include "server/object_lock.h"
#include "server/walk.h"
#include "server/watchers.h"

/* If a plan replaces more allocations, the stops reach the nodes first (plan.c). */
#define SERVER_REPLACEMENTS_MAX 96u

/* ---- recommendations for the resources of tasks (scaling/task_size.c) -------------- */
/* Returns the stored recommendation for the same task and resource as `like`, or NULL. */
const struct nm_recommendation *
server_find_recommendation(const struct server *server,
                           const struct nm_recommendation *like);

#endif
