/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the functions for logins with an authentication method, which rpc_acl_login.c
 * (JSON Web Tokens, binding rules) and rpc_acl_oidc.c (OIDC providers) share. */
#ifndef ENDPOINTS_ACCESS_LOGIN_H
#define ENDPOINTS_ACCESS_LOGIN_H

#include "acl/acl.h"
#include "endpoints/internal.h"

/* A login in progress. Its requests to the provider run one after another. */
struct sign_in;
typedef void sign_in_next(struct sign_in *s, int status, const char *body,
                          const struct nm_value *answer);

struct sign_in {
    struct nm_list node;
    struct srv_call *c;
    const struct nm_acl_auth_method *m;
    struct jwt token;
    uint64_t source; /* identifies the caller's network and the method */
    unsigned rank;   /* logins of this source that were in progress at its arrival */
    bool is_waiting; /* for a shared response, or for its turn to exchange a code */
    void *pending;   /* current HTTP request */
    /* URL and authorities of `pending` if other logins can share its response, or NULL */
    const char *shared_key;
    struct nm_list followers; /* the logins that share it, by their follower_link */
    struct nm_list follower_link;
    sign_in_next *next;
    void (*unheard)(struct sign_in *s, const char *reason);
    /* The following members are for OIDC only. */
    bool is_redeeming;               /* the login has begun to exchange its code */
    void (*redeem)(void *login);     /* set while the login waits for its turn */
    const struct nm_value *provider; /* the provider's discovery document */
    const char *access;    /* access token for the provider's user information */
    const char *assertion; /* client assertion, see oidc_assertion.h */
    bool in_form; /* send the client's credentials in the form instead of a header */
};

/* Starts a login. If `caller_address` is empty, the peer of the call is the caller. */
struct sign_in *sign_in_new(struct srv_call *call,
                            const struct nm_acl_auth_method *method,
                            const char *caller_address);
/* Calls redeem(login) in a later loop iteration, when the login can exchange its code.
 * The login fails instead if it loses its place among the waiting logins. */
void sign_in_wait_for_turn(struct sign_in *login, void (*redeem)(void *login));
/* These functions terminate a login. sign_in_free() does not answer the caller;
 * sign_in_fail() answers with an error. */
void sign_in_free(struct sign_in *s);
void sign_in_fail(struct sign_in *s, int http, const char *text);
/* Sends an HTTP request. `next` gets the response, as text and decoded (NULL if it is not
 * JSON); `unheard` gets the reason if there is no response. Concurrent requests for the
 * same public document share one response. */
void sign_in_fetch(struct sign_in *s, const struct nm_fetch *f, sign_in_next *next,
                   void (*unheard)(struct sign_in *s, const char *reason));
/* Completes a login with a new token for these claims, or with an error if no binding
 * rule matches. */
void sign_in_finish(struct sign_in *s, const struct nm_value *claims);

/* Joins PEM certificates of CAs into one text in *ret. If the list is empty, *ret is
 * NULL, which selects the system's CAs. Returns false if an entry is not a certificate.
 */
bool sign_in_join_certificates(struct nm_arena *a, const nomad_strings *pems,
                               const char **ret);
const char *sign_in_discovery_url(struct nm_arena *a, const char *issuer);
/* returns for example "404 Not Found" */
const char *sign_in_status_text(struct nm_arena *a, int status);
/* Returns the signature algorithms that a method accepts: its SigningAlgs, or RS256. */
const nomad_strings *sign_in_get_algorithms(const struct nm_acl_auth_method_config *cfg);

/* Returns a leeway of a method in seconds. Zero selects the default, and a negative
 * leeway means none. */
int64_t sign_in_get_leeway(const char *text, int64_t default_seconds);

#endif
