/* SPDX-License-Identifier: Apache-2.0 */
/* Parses JSON web tokens of other issuers, and verifies their signatures with keys that
 * the caller provides. The functions are pure. */
#ifndef ACL_JWT_H
#define ACL_JWT_H

#include "model/model.h"

struct jwt {
    const char *text; /* the token; borrowed */
    size_t signed_n;  /* length of the signed part of `text` */
    nm_bytes sig;
    const char *alg, *kid; /* members of the header, or "" */
    const struct nm_value *claims;
};
/* Parses a token. The result lives in the arena. Returns -EINVAL with the reason in
 * *e. */
int jwt_parse(const char *text, struct nm_arena *a, struct jwt *ret, struct nm_error *e);

/* Returns true if `alg` is a supported algorithm of RFC 7518. Only algorithms with public
 * keys are supported, none with a shared secret. */
bool jwt_alg_is_supported(const char *alg);

/* Returns true if the token is signed with one of these PEM keys or certificates. */
bool jwt_is_signed_by_pem(const struct jwt *t, const nomad_strings *keys);
/* Returns true if the token is signed with a key of the JWKS ({"keys": [...]}). If the
 * token names a key, only that key counts. */
bool jwt_is_signed_by_jwks(const struct jwt *t, const struct nm_value *jwks);

/* Returns true if the claim, a string or a list of strings, contains one of the wanted
 * strings. */
bool jwt_claim_contains(const struct nm_value *claim, const nomad_strings *want);

#endif
