/* SPDX-License-Identifier: Apache-2.0 */
/* secrets-vault: reads secrets of HashiCorp Vault and OpenBao, over their HTTP API. */
#ifndef VAULT_H
#define VAULT_H

#include "common/cloud/node_identity.h"
#include "common/net/peer.h"
#include "common/text/secret_json.h"
#include "nomad/external.h"

#define VAULT_ACCESSORS_PATH "auth/token/accessors?list=true"

struct vault_cluster {
    const char *name, *address, *ns, *role, *auth_path, *token, *jwt_file;
    const char *ca_file, *ca_path, *cert_file, *key_file, *server_name;
    bool insecure, agent_only;
    nomad_strings namespaces;
};
struct vault_state {
    struct namespace_peers peers;
    /* The owners of tokens, by cluster and accessor. Only the call that has set
     * `is_listing` uses them. */
    json_t *owners;
    _Atomic bool is_listing;
    _Atomic int64_t next_renewal_s; /* of the agent's tokens; monotonic */
};
extern const struct nomad_schema settings_schema;
/* Returns a cluster by name, or NULL after nomad_fail. */
const struct vault_cluster *cluster_find(struct nomad_instance *in, const char *name);
/* Returns the i-th cluster of the settings, or NULL. */
const struct vault_cluster *cluster_at(const struct nomad_instance *in, uint32_t index);
int cluster_check_address(struct nomad_instance *in, const struct vault_cluster *cluster);

/* One request to Vault. token, session and body_take can be NULL. */
struct vault_call {
    const struct vault_cluster *cluster;
    const char *method;
    const char *path; /* relative to /v1/, not escaped: "kv/data/a b?version=2" */
    const struct nomad_secret *token;
    const struct nomad_secrets_session *session;
    json_t *body_take;
};
/* Sends the request and frees its body. Returns 0 and the response (NULL if it is empty)
 * for a status 2xx, or else -errno after an error message in Vault's format. *ret_status
 * is set if there was a response. The code is also -EAGAIN if a server other than Vault
 * has responded. */
int vault_call(struct nomad_instance *in, const struct vault_call *call, json_t **ret,
               int *ret_status);

/* Reads secrets with the credentials of a session (read.c). */
int vault_ask(struct nomad_instance *in, const struct nomad_secrets_question *question,
              struct nomad_secrets_answer *out);

/* Returns a lifetime in nanoseconds, limited so that the time of its end cannot overflow.
 */
int64_t vault_convert_seconds(json_int_t seconds);
/* Reports the token and its lifetime from the member "auth" of a response, and frees the
 * response. */
int vault_answer_token(struct nomad_instance *in, json_t *answer,
                       struct nomad_secrets_answer *out);

/* The cleanup after lost nodes (external.c). */
int vault_list_external(struct nomad_instance *in, struct nomad_external_list *out);
int vault_remove_external(struct nomad_instance *in, const nomad_strings *keys);
/* Renews the tokens of the settings if this is due. Ignores failures. */
void agent_tokens_renew(struct nomad_instance *in);

/* The key service (transit.c). */
int transit_wrap_key(struct nomad_instance *in, const struct nomad_key_request *request,
                     struct nomad_secrets_answer *out);
int transit_unwrap_key(struct nomad_instance *in, const struct nomad_key_request *request,
                       struct nomad_secrets_answer *out);
int transit_renew(struct nomad_instance *in, const struct nomad_key_request *request,
                  struct nomad_secrets_answer *out);

#endif
