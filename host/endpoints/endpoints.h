/* SPDX-License-Identifier: Apache-2.0 */
/* Public header of the module `endpoints`, which implements the RPC methods of a server.
 * There is one file per object, rpc_<object>.c, and one function per method. Methods read
 * the store, propose log entries, and call the functions of the module `server`. */
#ifndef ENDPOINTS_ENDPOINTS_H
#define ENDPOINTS_ENDPOINTS_H

#include "server/server.h"

extern const struct server_methods api_methods;

/* Publishes the metrics of the queues, the state and the log. */
void endpoints_publish_metrics(struct server *server);
/* Returns the resources that the namespaces of a quota use in this region, in `arena`. */
struct nm_quota_usage *endpoints_quota_usage(const struct server *server,
                                             const struct nm_quota_spec *spec,
                                             struct nm_arena *arena);

/* ---- tokens of the leader (access.c) ----------------------------------------------- */
/* An ACL token that exists only in the memory of this server, and that is valid only
 * during its current leadership. Free it before the server. */
struct leader_token;
/* Creates a token with the rights of the ACL policy `rules`. */
int leader_token_new(struct server *server, const char *name, const char *rules,
                     struct leader_token **ret, struct nm_error *reterr);
const char *leader_token_secret(const struct leader_token *token);
bool leader_token_is_valid(const struct leader_token *token);
void leader_token_free(struct leader_token *token); /* ignores NULL */

/* Makes the server warn about submitted scaling policies that it cannot parse. Without
 * a controller that applies them, they can be meant for another program. */
void endpoints_set_has_autoscaler(struct server *server, bool has_autoscaler);
/* Names the drivers that give each task its own network by default. All other drivers
 * count as users of the node's network. The list must outlive the server. */
void endpoints_set_network_drivers(struct server *server, nomad_strings drivers);

/* ---- admission policy (policy.c) --------------------------------------------------- */
/* The request that a policy accepts or refuses. The members are the same as in struct
 * nomad_policy_request. */
struct policy_question {
    const char *operation, *region, *namespace;
    const char *object, *before; /* NULL: only the stored policies are evaluated */
    const char *token_name, *token_accessor, *token_type, *remote;
    nomad_strings policies, roles;
    bool dry_run;
    /* Policies of the cluster to evaluate, struct nm_sentinel_policy, and the JSON object
     * that they see. */
    nm_list stored;
    const char *input;
};
struct policy_verdict { /* valid only in the callback */
    /* patches: JSON merge patches (RFC 7396) */
    nomad_strings refusals, warnings, patches;
    /* for each stored policy the reason why it has failed; "": it has passed */
    nomad_strings failures;
    /* For each stored policy, true if its failure is an error instead of a decision. NULL
     * if there is no such policy. */
    bool *failure_is_error;
    bool has_plugin_error; /* one of `refusals` is an error instead of a decision */
    bool may_override; /* a caller with the right to override can ignore the refusals */
    /* A policy that can refuse the request has given no answer, but may give one later.
     */
    bool is_incomplete;
};
typedef void policy_verdict_cb(const struct policy_verdict *verdict, void *arg);
struct endpoints_policy {
    bool (*applies)(const char *operation, void *arg);
    /* Calls `cb` exactly once, either synchronously or later. `question` is valid only
     * until decide() returns. */
    void (*decide)(const struct policy_question *question, policy_verdict_cb *cb,
                   void *cb_arg, void *arg);
    void *arg;
};
void endpoints_set_policy(struct server *server, const struct endpoints_policy *policy);

/* ---- login plugins (login.c) ------------------------------------------------------- */
struct nomad_auth_request;
struct nomad_auth_result;
typedef void auth_result_cb(const struct nm_error *error,
                            const struct nomad_auth_result *result, void *arg);
struct endpoints_auth {
    /* Returns true if a plugin serves auth methods of this type. */
    bool (*serves)(const char *method_type, void *arg);
    /* Sends a copy of the request to this plugin. Returns a handle, with which `cancel`
     * prevents the call of `done`. */
    void *(*call)(const struct nomad_auth_request *request, auth_result_cb *done,
                  void *done_arg, void *arg);
    void (*cancel)(void *pending);
    void *arg;
};
void endpoints_set_auth(struct server *server, const struct endpoints_auth *auth);

/* ---- gateways of a service mesh (job_gateways.c) ----------------------------------- */
typedef void gateways_written_cb(const struct nm_error *error, void *arg);
struct endpoints_gateways {
    /* Writes the configuration that all instances of a gateway share, for each gateway of
     * the job. Calls `cb` exactly once, either synchronously or later. */
    void (*write)(const struct nm_job *job, gateways_written_cb *cb, void *cb_arg,
                  void *arg);
    void *arg;
};
void endpoints_set_gateways(struct server *server,
                            const struct endpoints_gateways *gateways);

/* Returns true if a registered node uses a certificate with this machine ID (struct
 * cert_holder), and the machine is not banned. */
bool endpoints_machine_has_node(struct server *server, const char *machine_id);
/* Returns such a node, or NULL. Unlike the function above, it makes no exception while an
 * older server can be in the cluster. */
const struct nm_node *endpoints_machine_find_node(struct server *server,
                                                  const char *machine_id);
/* Returns a digest of the node's ID and secret ID, in the format of a machine ID. Unlike
 * the node ID, no other machine can claim it. The text is in `arena`. */
const char *endpoints_node_get_digest(const struct nm_node *node, struct nm_arena *arena);

/* Adds a message to `invalid` for each claim with an unknown attribute. The identity of a
 * secret store has further attributes. */
void endpoints_check_claims(struct nm_arena *arena, const char *block,
                            const nomad_map *claims, bool is_for_store,
                            nomad_strings *invalid);

/* ---- objects outside of the cluster (rpc_external.c) ------------------------------- */
struct endpoints_external {
    /* Reports that a lost node can have left objects. 0: there is no work here. */
    void (*loss_changed)(uint64_t loss_index, void *arg);
    /* Answers Catalog.Call. Calls `done` exactly once, either synchronously or later. */
    void (*call_catalog)(const struct nm_catalog_call_request *request,
                         void (*done)(const struct nm_catalog_call_response *, void *),
                         void *done_arg, void *arg);
    void *arg;
};
void endpoints_set_external(struct server *server,
                            const struct endpoints_external *agent);
/* Returns the member `abandoned` of struct nm_owners_response, in `arena`. */
nm_bytes endpoints_find_abandoned(struct server *server,
                                  const struct nm_owners_request *owners,
                                  struct nm_arena *arena);

#endif
