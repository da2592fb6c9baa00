/* SPDX-License-Identifier: Apache-2.0 */
/* Logs in with a JSON Web Token: checks its signature, times, issuer and audience with
 * the settings of the method.
 *
 * Keys that are not in the method's configuration are fetched for each login, because
 * they change. */
#include <string.h>

#include "login.h"

/* Defaults of ExpirationLeeway and NotBeforeLeeway, and of ClockSkewLeeway. */
#define LEEWAY_SECONDS 150
#define CLOCK_SKEW_SECONDS 60

#define INVALID "unable to validate provided token: "
#define REFUSED INVALID "unable to verify signature of JWT token: "
#define UNVERIFIED REFUSED "error verifying token signature: "
#define NO_PROVIDER INVALID "unable to get validation keys from OIDC provider: "
#define NO_CERTIFICATE "could not parse CA PEM value successfully"

/* The functions token_check_*() return an error message, or NULL. */
static const char *token_check_algorithm(struct oidc_catalog_login *login,
                                         const struct jwt *token)
{
    const json_t *algorithms = login_get_algorithms(login);

    for (size_t i = 0; i < json_array_size(algorithms); i++)
        if (!jws_can_verify(list_get_text(algorithms, i)))
            return pool_printf(&login->pool,
                               "invalid algorithm (alg) header parameter: unsupported "
                               "signing algorithm \"%s\"",
                               list_get_text(algorithms, i));
    if (!list_has_text(algorithms, token->algorithm))
        return "invalid algorithm (alg) header parameter: token signed with unexpected "
               "algorithm";
    return NULL;
}

/* A time of another type must not count as missing, because it would get a default. */
static const char *token_check_time_types(const struct jwt *token)
{
    static const char *const names[] = { "exp", "nbf", "iat" };

    for (size_t i = 0; i < COUNT(names); i++) {
        const json_t *claim = json_object_get(token->claims, names[i]);

        if (claim && !json_is_null(claim) && !json_is_number(claim))
            return "the claims exp, nbf and iat must be numbers";
    }
    return NULL;
}

/* Checks the claims exp, nbf and iat (RFC 7519, section 4.1). As in Nomad, a token
 * without exp or nbf gets them from its other times, so that no token is valid forever.
 */
static const char *token_check_times(const struct oidc_catalog_login *login,
                                     const struct jwt *token)
{
    int64_t skew = login_get_leeway(login, "ClockSkewLeeway", CLOCK_SKEW_SECONDS);
    int64_t expiry = jwt_get_time(token, "exp"), start = jwt_get_time(token, "nbf");
    int64_t issued = jwt_get_time(token, "iat"), now = login->request->now_s;

    if (!expiry && !start && !issued)
        return "no issued at (iat), not before (nbf), or expiration time (exp) claims in "
               "token";
    if (!expiry)
        expiry = (issued > start ? issued : start) +
                 login_get_leeway(login, "ExpirationLeeway", LEEWAY_SECONDS);
    if (!start)
        start = issued;
    if (!start)
        start = expiry - login_get_leeway(login, "NotBeforeLeeway", LEEWAY_SECONDS);
    if (now + skew < start)
        return "invalid not before (nbf) claim: token not yet valid";
    if (now - skew > expiry)
        return "invalid expiration time (exp) claim: token is expired";
    if (now + skew < issued)
        return "invalid issued at (iat) claim: token issued in the future";
    return NULL;
}

/* A provider can sign for all its tenants with the same keys. Without BoundIssuer, keys
 * from a discovery document are therefore valid only for the issuer of this document. */
static bool token_has_allowed_issuer(const struct oidc_catalog_login *login,
                                     const struct jwt *token)
{
    const json_t *bound = json_object_get(login->config, "BoundIssuer");
    const char *issuer = json_string_value(json_object_get(token->claims, "iss"));

    if (json_array_size(bound))
        return list_has_text(bound, issuer);
    return !json_object_get(login->memo, "issuer") ||
           (issuer && !strcmp(issuer, json_text(login->memo, "issuer")));
}

static const char *token_check_parties(struct oidc_catalog_login *login,
                                       const struct jwt *token)
{
    const json_t *bound = json_object_get(login->config, "BoundAudiences");
    const json_t *audience = json_object_get(token->claims, "aud");

    if (!token_has_allowed_issuer(login, token))
        return pool_printf(&login->pool,
                           "invalid issuer (iss) claim: BoundIssuer of the auth method "
                           "does not list \"%.200s\"",
                           json_text(token->claims, "iss"));
    if ((audience || json_array_size(bound)) && !jwt_claim_contains(audience, bound))
        return "invalid audience (aud) claim: audience claim does not match any expected "
               "audience";
    return NULL;
}

/* Finishes the login with a token whose signature is valid. */
static void jwt_login_finish(struct oidc_catalog_login *login, const struct jwt *token)
{
    const char *reason = token_check_algorithm(login, token);

    if (!reason)
        reason = token_check_time_types(token);
    if (!reason)
        reason = token_check_times(login, token);
    if (!reason)
        reason = token_check_parties(login, token);
    if (reason)
        login_refuse(login, 401, REFUSED "%s", reason);
    else
        login_accept(login, token, NULL);
}

static void jwt_login_use_own_keys(struct oidc_catalog_login *login,
                                   const struct jwt *token, const json_t *pems)
{
    for (size_t i = 0; i < json_array_size(pems); i++) {
        EVP_PKEY *key = jws_read_public_key(list_get_text(pems, i));

        if (!key) {
            login_refuse(login, 401,
                         INVALID "unable to parse public key for JWT auth: data does not "
                                 "contain any valid RSA or ECDSA public keys");
            return;
        }
        EVP_PKEY_free(key);
    }
    if (jwt_is_signed_by_pem(token, pems))
        jwt_login_finish(login, token);
    else
        login_refuse(login, 401,
                     REFUSED "no known key successfully validated the token signature");
}

static void jwt_login_find_keys(struct oidc_catalog_login *login, const struct jwt *token)
{
    const char *url = json_text(login->config, "JWKSURL");

    if (!jws_can_verify(token->algorithm))
        login_refuse(login, 401,
                     UNVERIFIED
                     "oidc: malformed jwt: unexpected signature algorithm \"%s\"; "
                     "expected [\"RS256\" \"RS384\" \"RS512\" \"ES256\" \"ES384\" "
                     "\"ES512\" \"PS256\" \"PS384\" \"PS512\" \"EdDSA\"]",
                     token->algorithm);
    else if (*url && login_set_authorities(login, "JWKSCACert"))
        login_fetch(login, url, STEP_KEYS);
    else if (*url)
        login_refuse(login, 401,
                     INVALID "unable to get validation keys from JWKS: " NO_CERTIFICATE);
    else if (login_set_authorities(login, "DiscoveryCaPem"))
        login_fetch_discovery(login);
    else
        login_refuse(login, 401, NO_PROVIDER NO_CERTIFICATE);
}

static void jwt_login_on_discovery(struct oidc_catalog_login *login)
{
    const char *issuer = json_text(login->response, "issuer");

    json_put_text(login->memo, "issuer", issuer);
    if (!login_has_document(login))
        login_refuse(login, 401, NO_PROVIDER "%s", login_describe_response(login, ": "));
    else if (strcmp(issuer, login->issuer) != 0)
        login_refuse(
            login, 401,
            NO_PROVIDER
            "issuer did not match the returned issuer, expected \"%s\" got \"%s\"",
            login->issuer, issuer);
    else
        login_fetch(login, json_text(login->response, "jwks_uri"), STEP_KEYS);
}

static void jwt_login_on_keys(struct oidc_catalog_login *login, const struct jwt *token)
{
    if (login->request->status != 200)
        login_refuse(login, 401, UNVERIFIED "fetching keys oidc: get keys failed%s %s",
                     login->request->status ? ":" : "",
                     login_describe_response(login, " "));
    else if (!login->response)
        login_refuse(login, 401, UNVERIFIED "fetching keys oidc: failed to decode keys");
    else if (!jwt_is_signed_by_jwks(&login->pool, token, login->response))
        login_refuse(login, 401, UNVERIFIED "failed to verify id token signature");
    else
        jwt_login_finish(login, token);
}

void jwt_login_run(struct oidc_catalog_login *login)
{
    const json_t *pems = json_object_get(login->config, "JWTValidationPubKeys");
    struct jwt token;
    const char *reason = jwt_parse(&login->pool, login->request->credential, &token);

    if (reason)
        login_refuse(login, 401, UNVERIFIED "%s%s",
                     json_array_size(pems) ? "" : "oidc: malformed jwt: ", reason);
    else if (json_array_size(pems))
        jwt_login_use_own_keys(login, &token, pems);
    else if (login->request->step == STEP_FIRST)
        jwt_login_find_keys(login, &token);
    else if (login->request->step == STEP_DISCOVERY)
        jwt_login_on_discovery(login);
    else
        jwt_login_on_keys(login, &token);
}
