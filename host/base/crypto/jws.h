/* SPDX-License-Identifier: Apache-2.0 */
/* Keys and signatures of JSON Web Signature (RFC 7515 to 7518), in addition to
 * nm_jws_verify() of base.h. Any thread may call these functions. */
#ifndef NM_JWS_H
#define NM_JWS_H

#include "base/base.h"

/* A public key in JWK form. The members are base64url texts; those that the key type does
 * not use are "" or NULL. */
struct nm_jwk {
    const char *kty, *crv; /* "RSA", "EC" or "OKP"; the curve of the latter two */
    const char *n, *e;     /* modulus and exponent (RSA) */
    const char *x, *y;     /* coordinates (EC, OKP) */
};
/* Verifies a signature like nm_jws_verify(). Returns -EINVAL if *k is not a valid key. */
int nm_jws_verify_jwk(const struct nm_jwk *k, const char *alg, const void *text, size_t n,
                      const void *sig, size_t sig_n);

struct evp_pkey_st; /* EVP_PKEY of OpenSSL; pure modules cannot include its header */
/* Verifies a signature like nm_jws_verify(), with a key that is already loaded. */
int nm_jws_verify_key(struct evp_pkey_st *key, const char *alg, const void *text,
                      size_t n, const void *sig, size_t sig_n);
/* Signs a text like nm_jws_sign() with "RS256", with a key that is already loaded. */
int nm_jws_sign_rs256(struct evp_pkey_st *key, const void *text, size_t n,
                      struct nm_buf *out);

/* Signs a text with a private RSA key in PEM form ("RS256", ...) or a shared secret
 * ("HS256", ...) and appends the signature to `out`. Returns 0, -EINVAL if the key is
 * invalid, or -ENOTSUP if the algorithm is not supported or does not fit the key. */
int nm_jws_sign(const char *key, const char *alg, const void *text, size_t n,
                struct nm_buf *out);
/* Returns 0 if `pem` has a private RSA key, -EINVAL if it has no private key, -ENOTSUP if
 * the key has another type. */
int nm_jws_check_rsa_key(const char *pem);
/* Appends the thumbprint of the certificate in `pem` in base64url, as the JWS headers
 * "x5t" (NM_SHA1) and "x5t#S256" (NM_SHA256) contain it. Returns -EINVAL if `pem` has no
 * certificate. */
int nm_jws_thumbprint(const char *pem, enum nm_digest d, struct nm_buf *out);

#endif
