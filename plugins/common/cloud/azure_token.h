/* SPDX-License-Identifier: Apache-2.0 */
/* Requests and caches Microsoft Entra access tokens for plugins that use Azure.
 *
 * The plugin authenticates as the first of these that is configured: an application with
 * a secret, an application with an assertion in a file (workload identity), the managed
 * identity of the machine. */
#ifndef PLUGINS_AZURE_TOKEN_H
#define PLUGINS_AZURE_TOKEN_H

#include <pthread.h>

#include "nomad/plugin.h"

/* Credentials in a plugin's settings. AZURE_FIELDS(struct settings, azure) declares their
 * schema rows. An empty setting is read from the environment variable of Microsoft's own
 * libraries. */
struct azure_identity {
    const char *tenant_id, *client_id, *client_secret, *federated_token_file;
    const char *authority_host, *metadata_host, *ca_file;
    /* The next members are not settings. They are set for a workload that authenticates
     * with its own assertion. */
    /* `owner` distinguishes this workload's cached tokens from other tokens */
    const char *assertion, *owner;
};
#define AZURE_FIELD(T, m, member, ...)                                                   \
    {                                                                                    \
        .size = sizeof(struct nomad_field), .offset = offsetof(T, m.member),             \
        .name = #member, .kind = NOMAD_STRING, __VA_ARGS__                               \
    }
#define AZURE_FIELDS(T, m)                                                               \
    AZURE_FIELD(T, m, tenant_id, .doc = "ID of the tenant (AZURE_TENANT_ID)."),          \
        AZURE_FIELD(                                                                     \
            T, m, client_id,                                                             \
            .doc = "ID of the application or of a managed identity (AZURE_CLIENT_ID)."), \
        AZURE_FIELD(T, m, client_secret, .flags = NOMAD_SECRET,                          \
                    .doc = "Secret of the application (AZURE_CLIENT_SECRET)."),          \
        AZURE_FIELD(T, m, federated_token_file,                                          \
                    .doc = "File with a token for a federated identity "                 \
                           "(AZURE_FEDERATED_TOKEN_FILE)."),                             \
        AZURE_FIELD(T, m, authority_host,                                                \
                    .doc = "URL of the login service (AZURE_AUTHORITY_HOST). Empty: "    \
                           "https://login.microsoftonline.com."),                        \
        AZURE_FIELD(                                                                     \
            T, m, metadata_host,                                                         \
            .doc =                                                                       \
                "URL of the service for managed identities "                             \
                "(AZURE_POD_IDENTITY_AUTHORITY_HOST). Empty: http://169.254.169.254."),  \
        AZURE_FIELD(T, m, ca_file,                                                       \
                    .doc =                                                               \
                        "PEM file with CA certificates. Empty: the CAs of the system.")

/* Warns about credentials that other credentials replace. Call it from init. */
void azure_identity_warn_ignored(struct nomad_instance *in,
                                 const struct azure_identity *identity);

#define AZURE_TOKENS 64
#define AZURE_TOKEN_KEY_SIZE 400
struct azure_tokens {
    pthread_mutex_t lock; /* It is not held during a request, which a job can prolong. */
    pthread_cond_t request_ended;
    struct azure_pending_token *pending; /* the running requests; one for each key */
    /* The node requests no token of its own before this Unix time, because its last
     * request failed temporarily. */
    int64_t away_until_s;
    struct {
        char key[AZURE_TOKEN_KEY_SIZE]; /* resource and identity that the token belongs to
                                         */
        char *token;
        int64_t renew_s, until_s; /* Unix time */
    } v[AZURE_TOKENS];
};
void azure_tokens_init(struct azure_tokens *tokens);
void azure_tokens_done(struct azure_tokens *tokens);

/* Returns "Bearer TOKEN" for a resource such as "https://vault.azure.net". The caller
 * wipes and frees the result. Returns NULL after nomad_fail, with the code in *ret_code:
 * -EAGAIN if a later call can succeed. Runs in any thread, and waits only for a request
 * for the same token. */
char *azure_token_get(struct nomad_instance *in, struct azure_tokens *tokens,
                      const struct azure_identity *identity, const char *resource,
                      int *ret_code);
/* Marks a token as rejected by the service: the next azure_token_get() requests a new
 * one. */
void azure_token_invalidate(struct azure_tokens *tokens,
                            const struct azure_identity *identity, const char *resource);

#endif
