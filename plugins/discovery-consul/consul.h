/* SPDX-License-Identifier: Apache-2.0 */
/* discovery-consul: registers and finds services through the node's agent of HashiCorp
 * Consul, over its HTTP API. */
#ifndef CONSUL_H
#define CONSUL_H

#include <jansson.h>
#include <pthread.h>

#include "common/cloud/node_identity.h"
#include "common/net/peer.h"
#include "json_stream.h"
#include "nomad/discovery.h"
#include "nomad/external.h"

/* Metadata of services and logins: the ID of the node that has created them. */
#define CONSUL_NODE_KEY "nomad-node"
/* Metadata of a service that was registered together with a sidecar proxy. */
#define CONSUL_SIDECAR_KEY "nomad-sidecar"
#define CONSUL_SIDECAR_SUFFIX "-sidecar-proxy" /* follows the ID of the service */
#define CONSUL_PEERS 16
/* The lists of a node must fit, even if JSON needs six bytes for each character. */
#define CONSUL_ANSWER_MAX (192u << 20)

struct consul_cluster {
    const char *name, *address, *token, *auth, *ns;
    const char *ca_file, *cert_file, *key_file;
    const char *service_auth_method, *task_auth_method;
    const char *grpc_address, *grpc_ca_file;
    bool ssl, insecure, share_ssl;
    nomad_duration timeout;
    nomad_strings namespaces, gateway_namespaces;
    /* The connection that templates use, or NULL. Only template_rows are set in it. */
    const struct consul_cluster *templates;
};
struct consul_state {
    bool agent_responded; /* a Consul agent has responded since the plugin started */
    /* one for each cluster, in the order of the settings */
    struct net_peer peers[CONSUL_PEERS];
    pthread_mutex_t lock; /* protects the following members */
    json_t *definitions;  /* service ID -> result of definition_new() */
    json_t *homes;        /* service ID -> namespace of its last registration */
    bool has_namespaces;  /* an answer of Consul has named a namespace */
    /* The keys of these objects are the names of clusters (lists.c). */
    json_t *namespaces;  /* further namespaces with services of this node */
    json_t *searched;    /* set if no registration has followed the last search */
    json_t *maintenance; /* services that were in maintenance at the last list */
};
extern const struct nomad_schema settings_schema;
/* Returns the i-th cluster of the settings, or NULL. */
const struct consul_cluster *cluster_at(const struct nomad_instance *in, uint32_t index);
/* Returns a cluster by name, or NULL after nomad_fail. */
const struct consul_cluster *cluster_find(struct nomad_instance *in, const char *name);
/* Returns the agent's token for the cluster, or NULL if it has none. */
const char *cluster_get_token(const struct consul_cluster *cluster);

/* One request to Consul. path is relative to /v1/, for example "agent/self". ns and
 * body_take can be NULL. */
struct consul_call {
    const struct consul_cluster *cluster;
    const char *method, *path, *ns;
    json_t *body_take;
    const char *token; /* NULL: the token of the settings */
};
/* Sends the request and frees its body. Returns 0 and the response (NULL if it is empty;
 * ret can be NULL) for a status 2xx. Otherwise returns -errno after nomad_fail: -EAGAIN
 * for temporary errors, -ENOENT if the object does not exist, -EKEYEXPIRED if the token
 * is not valid any more. */
int consul_call(struct nomad_instance *in, const struct consul_call *call, json_t **ret);
/* Works like consul_call() for a list of any length, and calls `visit` for its objects.
 */
int consul_call_list(struct nomad_instance *in, const struct consul_call *call,
                     json_stream_visit *visit, const void *arg);

/* Returns true if the last request of this thread got the status 500 or 429. One job can
 * cause both, so other requests can still succeed. */
bool consul_can_serve_others(void);
/* Returns true if the last request of this thread got no response or the status 500. */
bool consul_lacks_servers(void);
/* Returns true if the last request of this thread has shown that ACLs are disabled. */
bool consul_lacks_acl(void);

/* definitions.c */
/* Returns everything that a registration sends, except the results of checks. */
json_t *definition_new(const struct consul_cluster *cluster, const char *ns,
                       const char *token, const json_t *body);
bool definition_is_registered(struct consul_state *state, const json_t *definition);
/* Stores the definition of a service. NULL removes it. */
void definition_set(struct consul_state *state, const char *id, json_t *definition_take);
/* Removes the definitions that differ from the lists of the cluster's agent. */
void definitions_remove_changed(struct consul_state *state,
                                const struct consul_cluster *cluster,
                                const json_t *services, const json_t *checks);

/* lists.c */
/* The entries of the node's Consul agent in all namespaces that this node uses. */
struct consul_lists {
    json_t *services, *checks; /* by ID; further checks with this ID by NAMESPACE/ID */
    json_t *namespaces; /* The keys omit the namespace of the agent's own requests. */
};
int lists_read_services(struct nomad_instance *in, const struct consul_cluster *cluster,
                        struct consul_lists *lists);
/* Reads the checks, after lists_read_services() has succeeded. */
int lists_read_checks(struct nomad_instance *in, const struct consul_cluster *cluster,
                      struct consul_lists *lists);
void lists_done(struct consul_lists *lists);
/* Lets the next list search all namespaces. */
void namespaces_forget(struct consul_state *state, const struct consul_cluster *cluster);
/* Lets lists omit this service ID outside the namespace `ns`. NULL or "": nowhere. */
void service_set_home(struct consul_state *state, const char *id, const char *ns);
/* Asks Consul for the namespace of a new registration, because its token can choose it.
 */
void service_find_home(struct nomad_instance *in, const struct consul_cluster *cluster,
                       const struct nomad_service *service, const char *token);
/* Returns true if a listed service can be a copy, because its home is unknown. */
bool service_lacks_home(struct consul_state *state, const json_t *service);
/* Returns true if a service or check names another namespace than `ns`. */
bool entry_is_outside(const json_t *entry, const char *ns);
/* Returns a new array with CheckID and Namespace of the service's checks if the last list
 * has shown the service or its proxy in maintenance. Otherwise returns NULL. */
json_t *maintenance_find(struct nomad_instance *in, const struct consul_cluster *cluster,
                         const char *id);
bool check_is_maintenance(const json_t *check);
/* Returns true for services that this node has registered. Consul itself adds and removes
 * sidecar proxies together with their service. */
bool service_is_of_this_node(const struct nomad_instance *in, const json_t *service);

/* external.c */
int consul_list_external(struct nomad_instance *in, struct nomad_external_list *out);
int consul_remove_external(struct nomad_instance *in, const nomad_strings *keys);

/* services.c */
int consul_apply(struct nomad_instance *in, const struct nomad_changes *all);
int consul_list(struct nomad_instance *in, struct nomad_found *out);
int consul_ask(struct nomad_instance *in, const struct nomad_query *query,
               struct nomad_found *out);

/* templates.c */
/* Answers the lookup of a template. task_token is NULL or "" if the task has none. */
int template_describe_request(struct nomad_instance *in,
                              const struct consul_cluster *cluster,
                              const struct nomad_query *query, const char *task_token,
                              struct nomad_found *out);

/* mesh.c */
/* Adds the service mesh settings of the service to the body of its registration. */
int service_add_mesh(struct nomad_instance *in, const struct nomad_service *service,
                     json_t *body);

/* Writes the configuration that all instances of a gateway share. */
int gateway_write(struct nomad_instance *in, const struct consul_cluster *cluster,
                  const struct nomad_service *service);

/* mesh_start.c */
/* Answers NOMAD_FIND_MESH_START. */
int mesh_start(struct nomad_instance *in, const struct consul_cluster *cluster,
               const struct nomad_query *query, struct nomad_found *out);
/* Returns the gRPC port of a Consul agent from the response to agent/self, or 0. */
int cluster_get_grpc_port(const struct consul_cluster *cluster, const json_t *self);

/* login.c */
int consul_login(struct nomad_instance *in, const struct nomad_entry *entry,
                 struct nomad_found *out);
int consul_logout(struct nomad_instance *in, const struct nomad_entry *entry);
/* Revokes a token after its service has disappeared from the catalog, or at `until_s` at
 * the latest. */
void consul_ends(struct nomad_instance *in, const struct consul_cluster *cluster,
                 const struct nomad_service *service, const char *token, int64_t until_s);

/* agents.c */
int consul_find(struct nomad_instance *in, const struct nomad_places *places,
                struct nomad_found *out);

#endif
