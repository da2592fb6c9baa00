/* SPDX-License-Identifier: Apache-2.0 */
/* Describes one step of a login, and has the functions that both types of methods use.
 * Each step ends with a result, or with an HTTP request whose response begins the next
 * step.
 *
 * Error messages have the texts of Nomad, because programs and runbooks search for them.
 */
#ifndef OIDC_LOGIN_H
#define OIDC_LOGIN_H

#include "jwt.h"
#include "nomad/auth.h"

/* A step is named after the response that it handles. */
enum login_step {
    STEP_FIRST,
    STEP_DISCOVERY,
    STEP_ASSERTION,
    STEP_TOKENS,
    STEP_KEYS,
    STEP_USER_INFO,
};

struct oidc_catalog_login {
    const struct nomad_auth_request *request;
    struct nomad_auth_result result;
    struct oidc_pool pool;
    const json_t *config;
    const char *issuer;     /* OIDCDiscoveryURL */
    json_t *memo;           /* object that the next step receives */
    const json_t *response; /* the last response, or NULL if it is not a JSON object */
    const char *claims[3];  /* storage of result.claims */
};

/* These functions run one step. */
void jwt_login_run(struct oidc_catalog_login *login);
void oidc_login_run(struct oidc_catalog_login *login);

void login_refuse(struct oidc_catalog_login *login, int status, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Accepts the claims of the token, and those of `user_info` unless it is NULL. */
void login_accept(struct oidc_catalog_login *login, const struct jwt *token,
                  const char *user_info);
/* Requests a URL with the authorities that login_set_authorities() has set in any step.
 */
void login_fetch(struct oidc_catalog_login *login, const char *url, enum login_step next);
void login_fetch_discovery(struct oidc_catalog_login *login);
/* Trusts the certificates of this setting, or the system's if the setting is empty.
 * Returns false if an entry is not a certificate. */
bool login_set_authorities(struct oidc_catalog_login *login, const char *setting);

/* Returns true if the last response has the status 200 and is a JSON object. */
bool login_has_document(const struct oidc_catalog_login *login);
/* Returns the status and the start of the last response, or the reason why there is none.
 */
const char *login_describe_response(struct oidc_catalog_login *login,
                                    const char *separator);

/* Returns the signature algorithms that the method accepts: its SigningAlgs, or RS256. */
const json_t *login_get_algorithms(struct oidc_catalog_login *login);
/* Returns false if the list `setting` is not empty, and the claim has none of its texts.
 */
bool login_allows_claim(const struct oidc_catalog_login *login, const char *setting,
                        const json_t *claim);
/* Returns a leeway of the method in seconds. Zero selects the default, and a negative
 * leeway means none. */
int64_t login_get_leeway(const struct oidc_catalog_login *login, const char *setting,
                         int64_t default_seconds);

#endif
