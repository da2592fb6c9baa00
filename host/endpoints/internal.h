/* SPDX-License-Identifier: Apache-2.0 */
/* Declares struct endpoint_call, the state of one RPC call on a server, and the functions
 * that all RPC methods share.
 *
 * A method is a function `void m(struct endpoint_call *c)` in the table of its file. It
 * answers exactly once, now or later, with endpoint_reply() or endpoint_fail(). Before a
 * method runs, its caller is authorized. Unless the caller accepts stale data, the method
 * runs only when this server is the leader and is ready; a call waits up to 5 s for that
 * and otherwise fails with "No cluster leader". */
#ifndef ENDPOINTS_INTERNAL_H
#define ENDPOINTS_INTERNAL_H

#include "endpoints/endpoints.h"
#include "rpc/rpc.h"

struct event_broker;
struct update_batch;
struct variables_locks;
struct keyring_watch;
struct query_answers;

struct endpoints_methods {
    struct server *server;
    /* The time and the index of the state when this server last became the leader. */
    int64_t election_time;
    uint64_t election_index;
    struct event_broker *events;
    struct update_batch *updates;   /* owned by rpc_node_alloc.c */
    unsigned updates_applying;      /* batches that were sent and are not applied yet */
    struct variables_locks *locks;  /* owned by rpc_variables.c */
    struct keyring_watch *keywatch; /* owned by rpc_keyring.c */
    struct store_watch bans;        /* owned by machine.c */
    struct digest_cache *digests;   /* owned by replicate.c */
    struct nm_map *node_loads;      /* owned by node_load.c */
    int64_t node_load_period;       /* owned by node_load.c */
    struct nm_map *node_epochs;     /* owned by node_epoch.c */
    struct nm_map *login_budgets;   /* owned by rpc_acl_login.c */
    int64_t login_prune_ns; /* monotonic time at which full budgets are removed next */
    struct nm_map *memory_queues; /* owned by call_memory.c */
    struct node_losses *losses;   /* owned by rpc_external.c */
    struct clock_survey *clocks;  /* owned by clocks.c */
    struct access_state *access;  /* owned by access.c */
    struct nm_list snapshots;     /* snapshots in progress (rpc_snapshot.c) */
    struct nm_list uploads;       /* archives that are being received (rpc_restore.c) */
    struct nm_list flights;       /* requests to nodes in progress (rpc_volume.c) */
    struct nm_list sign_ins;      /* logins in progress (login.c) */
    struct endpoints_auth auth;   /* zeroed if the server has no plugins (login.c) */
    uint8_t *oidc_key;     /* authenticates started logins, or NULL (rpc_acl_oidc.c) */
    struct nm_list calls;  /* unanswered calls, struct endpoint_call */
    struct nm_list paused; /* calls that wait in endpoint_wait_until_ready() */
    struct query_answers *answers;       /* answers that several calls share (query.c) */
    struct turns *read_turns;            /* owned by query.c */
    struct ingress_views *ingress_views; /* owned by rpc_ingress.c */
    struct ingress_cache ingress_cache;  /* owned by rpc_ingress.c */
    struct ingress_drains *ingress_drains;     /* owned by rpc_ingress_drain.c */
    struct service_journals *service_journals; /* owned by service_journal.c */
    uint64_t restored; /* index of the last restored snapshot; 0: none */
    /* admission policy (policy.c); its `decide` is NULL if there is none */
    struct endpoints_policy policy;
    bool has_autoscaler;           /* see endpoints_set_has_autoscaler() */
    nomad_strings network_drivers; /* see endpoints_set_network_drivers() */
    /* configuration of gateways (job_gateways.c); its `write` is NULL if there is none */
    struct endpoints_gateways gateways;
    bool stopping;
};

static inline struct endpoints_methods *endpoint_methods(struct server *server)
{
    return server_endpoints(server);
}

struct acl;
struct acl_need;
struct access_state;

/* The identity behind the token of a call (access.c). If access control is disabled,
 * `acl` allows everything and only the identity of nodes is set. Valid as long as the
 * call. */
struct endpoint_who {
    const struct acl *acl;
    /* NULL for workloads, nodes and anonymous callers */
    const struct nm_acl_token *token;
    const struct leader_token *leader_token; /* set if `token` is not in the state */
    const struct nm_value *claims;           /* claims of a workload identity, or NULL */
    /* allocation of the workload; set together with claims */
    const struct nm_alloc *alloc;
    const struct nm_node *node; /* the node that calls, or NULL */
    /* Unix time in seconds after which the node needs a new identity; 0: never */
    int64_t renew_after_s;
    bool anonymous;
    /* index and store_generation() of the state in which the caller was resolved */
    uint64_t index, generation;
};

struct endpoint_call;
typedef void endpoint_method(struct endpoint_call *call);

struct endpoint_row {
    enum rpc_method_id id;
    endpoint_method *fn;
};
/* Registers the methods of a file. */
void endpoint_register(struct server *server, const struct endpoint_row *rows, size_t n);

struct endpoint_call {
    struct server *server;
    struct rpc_call *rpc;
    const struct endpoint_row *row;
    struct nm_arena *arena; /* memory of the call */
    const void *req;
    void *resp;
    const struct nm_query_options *options;       /* query options; NULL for writes */
    const struct nm_write_options *write_options; /* write options; NULL for reads */
    struct endpoint_who caller;
    const struct acl_need *need; /* right that the method requires */
    struct nm_list node;
    struct nm_timer timer;
    struct nm_list paused;    /* link of methods.paused, or of the method's own list */
    void (*retry)(void *arg); /* runs when the call leaves that list */
    bool waiting, answered;
    bool was_forwarded; /* another server forwarded the call to this one */
    struct forward_request
        *forward; /* set while the leader handles the call (forward.c) */
    struct endpoint_regions
        *regions;     /* set while other regions are called (region_requests.c) */
    int64_t deadline; /* monotonic time at which waiting ends */
    /* monotonic time of arrival, or of the latest run of a blocking query */
    int64_t arrived_ns;

    /* The load of a node or machine that includes this call, or NULL (node_load.c). */
    struct node_load *load;
    uint64_t load_bytes;

    /* admission policy (policy.c) */
    struct policy_asked *policy; /* set while the policy decides */
    bool was_asked;
    nm_list admitted; /* the jobs and volumes that the call can propose (admit.c) */
    struct job_admission *job_admission;   /* owned by job_admit.c */
    const struct nm_job *reverted_version; /* the version that Job.Revert restores */
    struct rpc_local *inner; /* another method that this one has called, or NULL */
    /* set while the configuration of gateways is written (job_gateways.c) */
    struct gateways_written *gateways;
    /* struct rpc_pending: requests to nodes that end with the call; NULL if answered */
    nm_list node_requests;
    /* If set, the pointer at this address becomes NULL when the call ends. */
    struct endpoint_call **weak_reference;
    nomad_strings warnings; /* warnings of the policy, for the answer */

    /* order of writes to the same object (call_locks.c) */
    struct object_lock_waiter lock;
    void (*turn_again)(void *arg);

    struct { /* owned by call_memory.c, except that query.c clears `run` */
        struct memory_queue *queue; /* in which the call runs or waits, or NULL */
        struct nm_list link;        /* in the queue while the call waits */
        size_t bytes;               /* its weight */
        struct answer_memory *run;  /* of the current run of a read, or NULL */
    } memory;

    /* reads and blocking queries (query.c) */
    struct store_watch watch;
    void (*watch_fn)(struct endpoint_call *call, struct store_watch *watch);
    int (*run_fn)(struct endpoint_call *call, struct nm_error *error);
    void (*finish_fn)(
        struct endpoint_call *call); /* called instead of endpoint_reply() if set */
    struct nm_query_meta *meta;
    bool blocking, timed_out, rerun;
    void *fresh; /* copy of the empty response, from which each run starts */
    /* equal for calls with the same answer; NULL if the answer is not shared */
    const char *shared_key;
    struct query_answer *building; /* shared answer that this call builds, or NULL */
    /* long list that continues in the next loop iteration, or NULL */
    struct endpoint_page *page;
    struct nm_arena *part; /* memory of the rows that are already listed */
    bool is_outdated;      /* a watched object has changed since the run began */

    /* For the method itself: writes that take several steps. */
    void (*next)(struct endpoint_call *call, uint64_t index,
                 const struct fsm_result *res);
    void *state;
};

/* Returns whether the read must wait: this server is the leader, but has not confirmed
 * its leadership since the call arrived. */
bool endpoint_leadership_is_unconfirmed(const struct endpoint_call *call);

/* If this server has denied a stale read, lets the leader (if there is one) authorize the
 * read, because this server may lack the newest tokens and policies. Returns false if the
 * denial is final. */
bool endpoint_retry_at_leader(struct endpoint_call *call);
/* Calls retry(c) when the leader, the state or the keys of this server have changed
 * (server_on_readiness), and at the monotonic time `until` at the latest. `retry` checks
 * again whether the call can continue. */
void endpoint_wait_until_ready(struct endpoint_call *call, int64_t until,
                               void (*retry)(void *arg));

/* Asks the policy plugins about the request. Returns false if no policy applies.
 * Otherwise returns true; go_on(c) then runs if the policy accepts the call, and the call
 * fails if the policy refuses it. */
bool policy_request_verdict(struct endpoint_call *call, void (*go_on)(void *arg));
/* Drops the verdict of the question, if one is pending. */
void policy_cancel(struct policy_asked **asked);
void gateways_cancel(struct endpoint_call *call);

/* Answers the call and frees it. For endpoint_reply(), call->resp must be complete. */
void endpoint_reply(struct endpoint_call *call);
void endpoint_fail(struct endpoint_call *call, const struct nm_error *error);
void endpoint_fail_http(struct endpoint_call *call, int http, const char *fmt, ...)
    NM_PRINTF(3, 4);

static inline const struct store *endpoint_store(const struct endpoint_call *call)
{
    return server_store(call->server);
}
/* Returns the namespace of the request; "default" if it names none. */
const char *endpoint_ns(const struct endpoint_call *call);
/* Keeps a stored object alive as long as the answer. The result has a mutable type so
 * that it can be put into the answer, but it must not be changed. */
void *endpoint_keep(struct endpoint_call *call, const void *obj);
/* Returns the tagged version of a job in the namespace of the call, or NULL. */
const struct nm_job *job_find_tagged_version(struct endpoint_call *call, const char *id,
                                             const char *tag);
/* Adds the IDs to a list in the answer. */
void endpoint_copy_ids(struct endpoint_call *call, const nomad_strings *from,
                       nomad_strings *to);
/* Returns a new random UUID in the memory of the call. */
char *endpoint_new_uuid(struct endpoint_call *call);
static inline int64_t endpoint_now(struct endpoint_call *call)
{
    return env_now(server_env(call->server));
}
/* Checks an ID, or a prefix of IDs, as Nomad's index does, and sets *error to Nomad's
 * message if it is malformed. If table is NULL, the message has no leading "x lookup
 * failed". */
bool endpoint_check_uuid(const char *id, const char *table, struct nm_error *error);
bool endpoint_check_uuid_prefix(const char *prefix, const char *table,
                                struct nm_error *error);
/* Fails the call because no node has this ID. */
void endpoint_fail_unknown_node(struct endpoint_call *call, const char *id);

/* ---- reads (query.c) --------------------------------------------------------------- */
/* Answers a read. `run` fills call->resp, sets call->meta (a member of resp), and sets
 * the index with endpoint_set_index(). `watch` registers the tables and objects that can
 * change the answer. If the request has a MinQueryIndex, the read blocks until the index
 * is greater or its time is up, and runs again after each change. */
void endpoint_read(struct endpoint_call *call, struct nm_query_meta *meta,
                   void (*watch)(struct endpoint_call *call, struct store_watch *watch),
                   int (*run)(struct endpoint_call *call, struct nm_error *error));
/* Raises the index of the answer; a lower value has no effect. */
void endpoint_set_index(struct endpoint_call *call, uint64_t index);
void endpoint_set_index_of_table(struct endpoint_call *call, enum store_table table);
/* Like endpoint_set_index_of_table(), but uses 1 for a table that was never written, as
 * some of Nomad's answers do. */
void endpoint_set_index_from_one(struct endpoint_call *call, enum store_table table);

void query_init(struct server *server);
void query_free(struct server *server);
/* Drops the shared answer that the call builds, if any. Its readers run again. */
void query_cancel(struct endpoint_call *call);

/* Returns true if this server must not authorize calls yet, because it has no state, or
 * one with credentials that can have ended while it was away (methods.c). */
bool endpoint_state_is_outdated(struct server *server);

/* ---- lists (pagination.c) ---------------------------------------------------------- */
/* The state of a request that lists objects, with pagination and a filter. The method
 * sets the iterator and the callbacks, and calls endpoint_page_run(). endpoint_page_run()
 * reads rows of a table from the iterator, and skips those that keep() or the filter
 * rejects. It calls add() for each other row, until the page is full. */
struct endpoint_page {
    struct endpoint_call *call;
    /* Iterator over an index of the table. The index defines the order of the rows, and
     * the form of NextToken. */
    struct store_iter it;
    const struct nomad_schema *schema; /* schema of the rows, for the filter */
    bool ignores_filter;               /* as this method of Nomad does */
    bool forward;                      /* ignore ?reverse */
    /* the index lists the newest first: reverse it unless ?reverse is set */
    bool newest_first;
    bool (*keep)(struct endpoint_page *page, const void *row);
    void (*add)(struct endpoint_page *page, const void *row);
    void *arg;
    /* Returns the object to which the filter applies instead of the row. Can be NULL. */
    const void *(*seen)(struct endpoint_page *page, const void *row);
    /* Schema of the objects that seen() returns; NULL: that of the rows. */
    const struct nomad_schema *seen_schema;
    int bad_filter_http; /* HTTP status for an invalid filter; 0: 400 */
    /* The method counts rows: there are no pages, and errors of the filter have no
     * prefix. */
    bool counts;
    /* Completes the answer after the last row of the page was added. Can be NULL. */
    int (*finish)(struct endpoint_page *page, struct nm_error *error);
    /* If set, it replaces the reading of rows: each call reads at most one row of `it`,
     * and returns false at the end. It can replace `it` with endpoint_page_set_rows(). */
    bool (*step)(struct endpoint_page *page);
    /* used by pagination.c */
    struct nm_filter *filter;
    int64_t n;
    bool off;
};
/* Fills the answer. A long list is filled in parts: endpoint_page_run() fills the first
 * part and sets c->page, and query.c calls endpoint_page_continue() in the next loop
 * iterations. */
int endpoint_page_run(struct endpoint_page *page, struct nm_error *error);
int endpoint_page_continue(struct endpoint_page *page, struct nm_error *error);
/* Replaces the iterator of a page with step(), and releases the previous one. */
void endpoint_page_set_rows(struct endpoint_page *page, struct store_iter rows);
bool endpoint_ns_is_listed(const struct endpoint_call *call, const char *ns);
/* Returns the number of locked variables. */
size_t endpoint_count_locks(const struct server *server);

/* ---- writes ------------------------------------------------------------------------ */
/* Proposes a log entry and calls `next` when it is applied. If the proposal fails, the
 * call fails with the same error. Jobs and volumes must be admitted first (admit.h). */
void endpoint_propose(struct endpoint_call *call, enum fsm_command cmd, const void *obj,
                      void (*next)(struct endpoint_call *call, uint64_t index,
                                   const struct fsm_result *res));
/* Like endpoint_propose(), for a large object. The object must not change until `next` is
 * called. */
void endpoint_propose_large(struct endpoint_call *call, enum fsm_command cmd,
                            const void *obj,
                            void (*next)(struct endpoint_call *call, uint64_t index,
                                         const struct fsm_result *res));
/* Answers the call with only the index of the log entry. Pass this function as `next` to
 * endpoint_propose(). */
void endpoint_reply_index(struct endpoint_call *call, uint64_t index,
                          const struct fsm_result *res);
/* Creates a pending evaluation in the memory of the call. */
struct nm_eval *endpoint_new_eval(struct endpoint_call *call, const char *ns,
                                  const char *type, int64_t priority, const char *trigger,
                                  const char *job_id, uint64_t job_modify_index);

/* ---- authorisation (authorize.c) --------------------------------------------------- */
/* Checks that the caller may use the method. Methods for nodes require the identity of a
 * node. */
int endpoint_authorize(struct endpoint_call *call, struct nm_error *error);
/* Authorizes the call again if its token can have ended or lost rights. A call that has
 * waited, or that has many steps, needs this before it continues. */
int endpoint_reauthorize(struct endpoint_call *call, struct nm_error *error);
/* Repeats the checks for the objects of the request, with the resolved caller. */
int endpoint_authorize_objects(const struct endpoint_call *call, struct nm_error *error);
/* Finds the identity behind a token; "" is the anonymous token. *ret is valid as long as
 * `arena`. Returns -NM_EDENIED if the token is unknown, -ESTALE if its workload has
 * terminated, and other errors if it has expired or is malformed. */
int endpoint_resolve_token(struct server *server, const char *token,
                           struct nm_arena *arena, struct endpoint_who *ret,
                           struct nm_error *error);
/* Returns the caller that a task will be with the present policies. The result is valid
 * as long as `arena` and the arguments. Access control must be enabled. */
struct endpoint_who endpoint_predict_workload(struct server *server,
                                              const struct nm_job *job, const char *group,
                                              const char *task, struct nm_arena *arena);
/* Returns false if the token has expired, its workload has terminated, or any policy,
 * role or token has changed since `caller` was resolved. The caller then resolves the
 * token again. */
bool endpoint_caller_is_current(struct server *server, const struct endpoint_who *caller);
/* Adds the policies of the caller to *ret, ordered by name. A management token has all
 * policies. */
void endpoint_get_policies(struct server *server, const struct endpoint_who *caller,
                           struct nm_arena *arena, nm_list *ret);
void access_init(struct server *server);
void admission_init(struct server *server);
void access_free(struct server *server);
/* These functions return whether the caller has a capability in a namespace: the
 * capability that the method requires (endpoint_may_see), or any capability in `any`
 * (endpoint_may). */
bool endpoint_may_see(const struct endpoint_call *call, const char *ns);
bool endpoint_may(const struct endpoint_call *call, const char *ns, uint64_t any);
/* A caller sees either all service registrations of a namespace, or none of them. */
bool endpoint_may_see_services(const struct endpoint_call *call, const char *ns);
bool endpoint_caller_may_var(const struct endpoint_who *caller, const char *ns,
                             const char *path, int cap);
bool endpoint_may_var(const struct endpoint_call *call, const char *ns, const char *path,
                      int cap);
/* Returns whether the caller can see this row of a list: an object in a namespace, or one
 * that has rules of its own (pools, namespaces, quotas, variables). */
bool endpoint_may_see_row(const struct endpoint_call *call,
                          const struct nomad_schema *schema, const void *row);
/* Returns whether the caller can read this quota. */
bool endpoint_may_quota(const struct endpoint_call *call, const char *name);
/* Returns whether the caller can read at least one quota. With the right to read quotas,
 * returns true even if no quota exists. */
bool endpoint_may_quotas(const struct endpoint_call *call);
/* Returns whether the caller can read events of a topic in a namespace; the topic "*"
 * means all topics. */
bool endpoint_may_see_topic(const struct endpoint_who *caller, const char *topic,
                            const char *ns);
/* Replaces the secrets of an authentication method with a placeholder before the API
 * returns the method. */
struct nm_acl_auth_method_config;
void endpoint_hide_secrets(struct nm_acl_auth_method_config *cfg);
/* Returns the BLAKE2b digest of the texts, concatenated. Nomad shows it as the hash of an
 * object. */
nm_bytes endpoint_hash_texts(struct nm_arena *arena, const nomad_strings *texts);
/* Completes a requested token (IDs, times, roles, hash) and validates it. */
struct nm_acl_token;
int endpoint_acl_token_complete(struct endpoint_call *call, struct nm_acl_token *token,
                                uint32_t at, struct nm_error *error);
/* Returns the token as the API shows it: with the current names of its roles, without
 * deleted roles. */
struct nm_acl_token *endpoint_acl_token_view(struct endpoint_call *call,
                                             const struct nm_acl_token *token);
/* Returns the present rights of the token's policies and roles, even if the token has
 * ended. */
const struct acl *endpoint_get_token_acl(struct server *server,
                                         const struct nm_acl_token *token,
                                         struct nm_arena *arena);
int endpoint_denied(struct nm_error *error);
/* Returns the identity of the node to which a token belongs; its `node` is NULL if there
 * is none. Works without access control, too. */
struct endpoint_who endpoint_resolve_node(struct server *server, const char *token,
                                          struct nm_arena *arena);
/* Returns the allocation to which a workload identity belongs, or NULL. Works without
 * access control, too. */
const struct nm_alloc *endpoint_alloc_by_token(struct server *server, const char *token,
                                               struct nm_arena *arena);
/* Returns true if the token's expiration time has passed by this server's clock. */
bool endpoint_token_is_expired(struct server *server, const struct nm_acl_token *token);

/* ---- machines (machine.c) ---------------------------------------------------------- */
/* Checks the certificate with which a node calls, and writes its machine ID into a
 * registration or a heartbeat. Accepts all other calls. */
int machine_check_call(struct endpoint_call *call, struct nm_error *error);
/* Repeats the checks that depend on the state, on the server that runs the method. */
int machine_check_certificate(struct endpoint_call *call, struct nm_error *error);
/* Returns the node, or NULL if it is NULL or its machine is banned. */
const struct nm_node *machine_filter_node(struct server *server,
                                          const struct nm_node *node);
/* Returns true if all servers store machine IDs and bans. */
bool machine_can_ban(struct server *server);
/* Checks that a registration does not take the ID of another or a banned machine. */
int machine_check_node_id(struct server *server, const struct nm_node *node,
                          struct nm_error *error);
/* Returns a new value for the claim "jti" that binds an identity to the node's secret. */
const char *machine_make_identity_id(struct endpoint_call *call,
                                     const struct nm_node *node);
/* Returns false if the identity with this "jti" was issued for another secret ID. */
bool machine_owns_identity(const struct nm_node *node, const char *jti);
void machine_init(struct server *server);
void machine_free(struct server *server);

/* Returns true if all servers support the log entries for the certificate authority and
 * for intentions. Otherwise fails the call. (rpc_authority.c) */
bool endpoint_check_mesh_support(struct endpoint_call *call);

/* ---- quotas (rpc_quota.c) ---------------------------------------------------------- */
/* Returns the limit, in bytes, for the variables of all namespaces that share the quota
 * of `ns`. 0: no limit; negative: no variables are allowed. */
int64_t endpoint_get_variables_limit(const struct endpoint_call *call, const char *ns);
/* Returns the node pool of the node that holds the volume. */
const char *endpoint_volume_pool(const struct server *server,
                                 const struct nm_host_volume *volume);
/* Fails if the caller would free a part of a quota by deleting only the record of a
 * volume, whose storage stays on its node. */
int endpoint_check_volume_abandonment(const struct endpoint_call *call,
                                      const struct nm_host_volume *volume,
                                      struct nm_error *error);
/* Fails if the quota of the volume's namespace has no capacity for `more` bytes of host
 * volumes, in the region or in the volume's node pool. `coming` returns the bytes of
 * volumes that nodes are creating, in a namespace and a node pool (NULL: in any). */
int endpoint_check_volume_quota(const struct endpoint_call *call,
                                const struct nm_host_volume *volume, int64_t more,
                                int64_t (*coming)(const struct endpoint_call *call,
                                                  const char *ns, const char *pool),
                                struct nm_error *error);

/* Sends a node the host volumes that it does not report any more (rpc_volume.c). */
void endpoint_return_host_volumes(struct endpoint_call *call, const struct nm_node *node);

/* Returns the volume blocks with which the allocation requests this CSI volume of the
 * call's namespace, in the memory of the call (rpc_csi_claim.c). */
nm_list endpoint_alloc_get_csi_requests(const struct endpoint_call *call,
                                        const struct nm_alloc *alloc,
                                        const char *volume_id);

/* ---- objects as the API shows them ------------------------------------------------- */
void rpc_node_alloc_free(struct server *server);
struct nm_job_list_stub *endpoint_job_stub(struct endpoint_call *call,
                                           const struct nm_job *job, bool with_meta);
struct nm_alloc_list_stub *endpoint_alloc_stub(struct endpoint_call *call,
                                               const struct nm_alloc *alloc,
                                               bool resources, bool task_states);
/* Sets *ret to the list stubs (short API forms) of the allocations that the iterator `of`
 * returns. They must have one job ID. If `job` is not NULL, the allocations of deleted
 * jobs with its ID are skipped. */
int endpoint_alloc_stubs(struct endpoint_call *call, const struct nm_job *job,
                         struct store_iter of, nm_list *ret, struct nm_error *error);
/* Returns the whole allocation as the API shows it, in `arena`. It shares memory with the
 * stored one. */
struct nm_alloc *endpoint_alloc_view(struct server *server, struct nm_arena *arena,
                                     const struct nm_alloc *stored);
/* Returns true if the node has reported that all tasks are dead. This status is final. In
 * contrast, a lost allocation can still have tasks. */
bool endpoint_alloc_has_finished(const struct nm_alloc *alloc);
struct nm_node_list_stub *endpoint_node_stub(struct endpoint_call *call,
                                             const struct nm_node *node, bool resources,
                                             bool os);

/* ---- call_locks.c ------------------------------------------------------------------ */
/* Returns true if the call can run now. Returns false if another call holds the lock of
 * the same object; `again` runs when it is this call's turn. */
bool turn_acquire_for_call(struct endpoint_call *call, void (*again)(void *arg));
/* Ends the wait of a call: its `turn_again` runs in the next loop iteration. */
void turn_continue(struct endpoint_call *call);

/* ---- forward.c --------------------------------------------------------------------- */
/* Forwards the call and returns true if another server is the leader. `again` runs if the
 * call has to start again, for example because the leader was lost. */
bool forward_to_leader(struct endpoint_call *call, void (*again)(void *arg));
void forward_cancel(struct endpoint_call *call);
bool forward_is_marked(const struct endpoint_call *call);

/* ---- claims.c ---------------------------------------------------------------------- */
/* Fills in the claims of a workload's token. `workload` is the name of the task or the
 * service. */
void claims_fill(struct endpoint_call *call, const struct nm_alloc *alloc,
                 const struct nm_workload_identity *id, const char *workload,
                 bool service, struct keyring_claims *claims);
/* Returns an upper bound for the bytes that the variable claims have in JSON. */
size_t claims_count_bytes(const struct keyring_claims *claims);
/* Returns the limit for the sum of these sizes in one allocation or request. It follows
 * the number of tokens, so the limits for the calls of a node also limit the answers. */
size_t claims_get_limit(size_t token_count);
/* Adds a warning for each claim that the job requests and its namespace does not define.
 */
void claims_warn(struct endpoint_call *call, const struct nm_job *job,
                 nomad_strings *warnings);

/* ---- other regions ----------------------------------------------------------------- */
/* Forwards the call to another region and frees it. The caller gets that region's answer.
 */
void endpoint_forward_to_region(struct endpoint_call *call, const char *region);
void endpoint_cancel_node_requests(struct endpoint_call *call);
/* If the authoritative region must answer the method, forwards the call there and returns
 * true (replicate.c). */
bool replicate_forward_call(struct endpoint_call *call);
/* Sets this leader's number of job versions in `cluster`, and proposes the object. */
void cluster_meta_propose(struct server *server, struct nm_cluster_metadata *cluster);

/* Sends the request to one server of each region in parallel, and calls `done` when all
 * have answered or failed (region_requests.c). The answers are valid as long as the call.
 */
struct endpoint_region {
    const char *name;
    const void *resp; /* NULL if the region returned an error */
    struct nm_error error;
    struct rpc_pending *call;
    struct endpoint_regions *regions;
};
void endpoint_call_regions(struct endpoint_call *call, const nomad_strings *regions,
                           enum rpc_method_id id, const void *req,
                           void (*done)(struct endpoint_call *call,
                                        const struct endpoint_region *region, size_t n));
void regions_cancel(struct endpoint_regions *regions);
/* Adds the names of all known regions except this one. */
void endpoint_get_other_regions(struct endpoint_call *call, nomad_strings *ret);

/* ---- files ------------------------------------------------------------------------- */
void events_init(struct server *server);
void events_free(struct server *server);
/* Schedules the end of the streams that need a leader, if the server has lost it. */
void events_on_readiness(struct server *server);
void replicate_init(struct server *server);
void replicate_free(struct server *server);
void rpc_periodic_init(struct server *server);
void rpc_status_init(struct server *server);
void rpc_node_init(struct server *server);
void rpc_node_alloc_init(struct server *server);
void rpc_node_drain_init(struct server *server);
void rpc_node_purge_init(struct server *server);
void rpc_job_init(struct server *server);
void rpc_job_read_init(struct server *server);
void rpc_job_version_init(struct server *server);
void rpc_job_scale_init(struct server *server);
/* Makes the leader examine stable versions again when the rules change. The server owns
 * the memory. Runs on the loop. */
void job_stability_init(struct server *server);
void rpc_alloc_init(struct server *server);
void rpc_eval_init(struct server *server);
void rpc_deployment_init(struct server *server);
void rpc_namespace_init(struct server *server);
void rpc_quota_init(struct server *server);
void rpc_recommendation_init(struct server *server);
void rpc_sentinel_init(struct server *server);
void rpc_service_init(struct server *server);
void rpc_external_init(struct server *server);
void rpc_external_free(struct server *server);
/* Returns LossIndex of the answers to heartbeats. */
uint64_t rpc_external_get_loss_index(struct server *server);
void rpc_mesh_init(struct server *server);
void rpc_ingress_init(struct server *server);
void rpc_ingress_free(struct server *server);
/* Returns the index with which Ingress.View answers now. */
uint64_t rpc_ingress_get_routes_index(struct server *server);
/* Implements server_methods.list_routes. */
nm_list rpc_ingress_list_routes(struct server *server, struct nm_arena *arena);
void rpc_ingress_drain_init(struct server *server);
void rpc_ingress_drain_free(struct server *server);
/* Records the index of the routes that a proxy has loaded. */
void rpc_ingress_set_loaded_index(struct server *server, const char *alloc_id,
                                  uint64_t index);
void rpc_authority_init(struct server *server);
void rpc_operator_init(struct server *server);
void rpc_search_init(struct server *server);
void rpc_keyring_init(struct server *server);
void rpc_keyring_free(struct server *server);
void rpc_variables_init(struct server *server);
void rpc_variables_free(struct server *server);
void rpc_snapshot_init(struct server *server);
void rpc_snapshot_free(struct server *server);
void rpc_restore_init(struct server *server);
void rpc_restore_free(struct server *server);
/* The transfer of an archive ends if the call for its next piece takes this long. */
#define SNAPSHOT_TRANSFER_IDLE_NS (5 * NM_MINUTE)
void rpc_volume_claim_init(struct server *server);
void rpc_volume_init(struct server *server);
void rpc_volume_free(struct server *server);
void rpc_csi_volume_init(struct server *server);
void rpc_csi_claim_init(struct server *server);
void rpc_csi_storage_init(struct server *server);
void rpc_acl_init(struct server *server);
void rpc_acl_whoami_init(struct server *server);
void rpc_acl_token_init(struct server *server);
void rpc_acl_role_init(struct server *server);
void rpc_acl_auth_method_init(struct server *server);
void rpc_acl_login_init(struct server *server);
void rpc_acl_sign_in_free(struct server *server);
void rpc_acl_oidc_init(struct server *server);
void rpc_acl_oidc_free(struct server *server);

/* Returns true if checking or encoding the job takes longer than a loop iteration should:
 * it has many groups and tasks, or much text. */
bool job_is_large(const struct nm_job *job);

void login_budgets_free(struct nm_map *budgets); /* access/rpc_acl_login.c */

#endif
