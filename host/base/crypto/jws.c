/* SPDX-License-Identifier: Apache-2.0 */
/* Creates and verifies signatures of JSON Web Signature (RFC 7518, section 3) with keys
 * in PEM or JWK form, using OpenSSL. */
#include "base/crypto/jws.h"

#include <openssl/core_names.h>
#include <openssl/ecdsa.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <openssl/param_build.h>
#include <openssl/pem.h>
#include <openssl/rsa.h>
#include <openssl/x509.h>

static const struct alg {
    const char *name;
    int type; /* type of the key */
    const EVP_MD *(*md)(void);
    bool pss;
} algs[] = {
    { "RS256", EVP_PKEY_RSA, EVP_sha256, false },
    { "RS384", EVP_PKEY_RSA, EVP_sha384, false },
    { "RS512", EVP_PKEY_RSA, EVP_sha512, false },
    { "PS256", EVP_PKEY_RSA, EVP_sha256, true },
    { "PS384", EVP_PKEY_RSA, EVP_sha384, true },
    { "PS512", EVP_PKEY_RSA, EVP_sha512, true },
    { "ES256", EVP_PKEY_EC, EVP_sha256, false },
    { "ES384", EVP_PKEY_EC, EVP_sha384, false },
    { "ES512", EVP_PKEY_EC, EVP_sha512, false },
    { "EdDSA", EVP_PKEY_ED25519, NULL, false },
};

/* Reads a public key, or the public key of a certificate. */
static EVP_PKEY *jws_read_public_key(const char *pem)
{
    BIO *bio = BIO_new_mem_buf(pem, -1);
    EVP_PKEY *key = bio ? PEM_read_bio_PUBKEY(bio, NULL, NULL, NULL) : NULL;
    X509 *cert = NULL;

    if (!key && bio && BIO_reset(bio) > 0 &&
        (cert = PEM_read_bio_X509(bio, NULL, NULL, NULL)))
        key = X509_get_pubkey(cert);
    X509_free(cert);
    BIO_free(bio);
    return key;
}

/* Converts an ECDSA signature from the form of RFC 7518 (r and s, one after the other) to
 * DER, which OpenSSL expects. Returns its length or -1. */
static int jws_ecdsa_to_der(const uint8_t *sig, size_t n, uint8_t **ret)
{
    ECDSA_SIG *s = ECDSA_SIG_new();
    BIGNUM *r = BN_bin2bn(sig, (int)n / 2, NULL),
           *t = BN_bin2bn(sig + n / 2, (int)(n - n / 2), NULL);
    int len = -1;

    *ret = NULL;
    if (s && r && t && ECDSA_SIG_set0(s, r, t) == 1) {
        r = t = NULL;
        len = i2d_ECDSA_SIG(s, ret);
    }
    BN_free(r);
    BN_free(t);
    ECDSA_SIG_free(s);
    return len;
}

static bool jws_verify_with_alg(EVP_PKEY *key, const struct alg *alg, const void *text,
                                size_t n, const uint8_t *sig, size_t sig_n)
{
    EVP_MD_CTX *c = EVP_MD_CTX_new();
    EVP_PKEY_CTX *pc = NULL;
    uint8_t *der = NULL;
    int der_n = 0;
    bool ok =
        c && EVP_DigestVerifyInit(c, &pc, alg->md ? alg->md() : NULL, NULL, key) > 0;

    if (ok && alg->pss)
        ok = EVP_PKEY_CTX_set_rsa_padding(pc, RSA_PKCS1_PSS_PADDING) > 0;
    if (ok && alg->type == EVP_PKEY_EC) {
        der_n = sig_n <= 200 ? jws_ecdsa_to_der(sig, sig_n, &der) : -1;
        ok = der_n > 0;
    }
    ok = ok &&
         EVP_DigestVerify(c, der ? der : sig, der ? (size_t)der_n : sig_n, text, n) == 1;
    OPENSSL_free(der);
    EVP_MD_CTX_free(c);
    return ok;
}

int nm_jws_verify_key(EVP_PKEY *key, const char *alg, const void *text, size_t n,
                      const void *sig, size_t sig_n)
{
    if (!key)
        return -EINVAL;
    for (size_t i = 0; i < NM_COUNT(algs); i++)
        if (!strcmp(algs[i].name, alg) && EVP_PKEY_base_id(key) == algs[i].type &&
            jws_verify_with_alg(key, &algs[i], text, n, sig, sig_n))
            return 0;
    return -EBADMSG;
}

static int jws_verify_and_free_key(EVP_PKEY *key, const char *alg, const void *text,
                                   size_t n, const void *sig, size_t sig_n)
{
    int r = nm_jws_verify_key(key, alg, text, n, sig, sig_n);

    EVP_PKEY_free(key);
    return r;
}

int nm_jws_verify(const char *pem, const char *alg, const void *text, size_t n,
                  const void *sig, size_t sig_n)
{
    return jws_verify_and_free_key(jws_read_public_key(pem), alg, text, n, sig, sig_n);
}

/* ---- keys as JWK (RFC 7518, section 6; RFC 8037) ----------------------------------- */
static EVP_PKEY *jwk_new_key(const char *type, OSSL_PARAM_BLD *b)
{
    OSSL_PARAM *params = OSSL_PARAM_BLD_to_param(b);
    EVP_PKEY_CTX *c = EVP_PKEY_CTX_new_from_name(NULL, type, NULL);
    EVP_PKEY *key = NULL;

    if (!params || !c || EVP_PKEY_fromdata_init(c) <= 0 ||
        EVP_PKEY_fromdata(c, &key, EVP_PKEY_PUBLIC_KEY, params) <= 0)
        key = NULL;
    EVP_PKEY_CTX_free(c);
    OSSL_PARAM_free(params);
    return key;
}

static EVP_PKEY *jwk_new_rsa_key(const struct nm_buf *n, const struct nm_buf *e)
{
    BIGNUM *bn = BN_bin2bn(n->p, (int)n->n, NULL), *be = BN_bin2bn(e->p, (int)e->n, NULL);
    OSSL_PARAM_BLD *b = OSSL_PARAM_BLD_new();
    EVP_PKEY *key = NULL;

    if (b && bn && be && n->n && e->n &&
        OSSL_PARAM_BLD_push_BN(b, OSSL_PKEY_PARAM_RSA_N, bn) &&
        OSSL_PARAM_BLD_push_BN(b, OSSL_PKEY_PARAM_RSA_E, be))
        key = jwk_new_key("RSA", b);
    OSSL_PARAM_BLD_free(b);
    BN_free(bn);
    BN_free(be);
    return key;
}

static EVP_PKEY *jwk_new_ec_key(const char *curve, const struct nm_buf *x,
                                const struct nm_buf *y)
{
    static const struct {
        const char *name, *group;
        size_t bytes;
    } curves[] = { { "P-256", "P-256", 32 },
                   { "P-384", "P-384", 48 },
                   { "P-521", "P-521", 66 } };
    OSSL_PARAM_BLD *b = OSSL_PARAM_BLD_new();
    struct nm_buf point = { 0 };
    EVP_PKEY *key = NULL;

    nm_buf_putc(&point, 4); /* marks an uncompressed point */
    nm_buf_put(&point, x->p, x->n);
    nm_buf_put(&point, y->p, y->n);
    for (size_t i = 0; b && i < NM_COUNT(curves); i++)
        if (nm_streq(curves[i].name, curve) && x->n == curves[i].bytes &&
            y->n == curves[i].bytes &&
            OSSL_PARAM_BLD_push_utf8_string(b, OSSL_PKEY_PARAM_GROUP_NAME,
                                            curves[i].group, 0) &&
            OSSL_PARAM_BLD_push_octet_string(b, OSSL_PKEY_PARAM_PUB_KEY, point.p,
                                             point.n))
            key = jwk_new_key("EC", b);
    OSSL_PARAM_BLD_free(b);
    nm_buf_done(&point);
    return key;
}

int nm_jws_verify_jwk(const struct nm_jwk *k, const char *alg, const void *text, size_t n,
                      const void *sig, size_t sig_n)
{
    const char *const in[] = { nm_s(k->n), nm_s(k->e), nm_s(k->x), nm_s(k->y) };
    struct nm_buf part[NM_COUNT(in)] = { 0 };
    EVP_PKEY *key = NULL;
    bool ok = true;

    for (size_t i = 0; i < NM_COUNT(in); i++)
        ok = ok && strlen(in[i]) <= 4096 &&
             nm_unbase64(&part[i], in[i], strlen(in[i]), true) >= 0;
    if (ok && nm_streq(k->kty, "RSA"))
        key = jwk_new_rsa_key(&part[0], &part[1]);
    else if (ok && nm_streq(k->kty, "EC"))
        key = jwk_new_ec_key(k->crv, &part[2], &part[3]);
    else if (ok && nm_streq(k->kty, "OKP") && nm_streq(k->crv, "Ed25519") &&
             part[2].n == 32)
        key = EVP_PKEY_new_raw_public_key(EVP_PKEY_ED25519, NULL, part[2].p, part[2].n);
    for (size_t i = 0; i < NM_COUNT(in); i++)
        nm_buf_done(&part[i]);
    return jws_verify_and_free_key(key, alg, text, n, sig, sig_n);
}

/* ---- signing ----------------------------------------------------------------------- */
static EVP_PKEY *jws_read_private_key(const char *pem)
{
    BIO *bio = BIO_new_mem_buf(pem, -1);
    EVP_PKEY *key = bio ? PEM_read_bio_PrivateKey(bio, NULL, NULL, (void *)"") : NULL;

    BIO_free(bio);
    return key;
}

int nm_jws_check_rsa_key(const char *pem)
{
    EVP_PKEY *key = jws_read_private_key(pem);
    int r = !key ? -EINVAL : EVP_PKEY_base_id(key) == EVP_PKEY_RSA ? 0 : -ENOTSUP;

    EVP_PKEY_free(key);
    return r;
}

static int jws_sign_rsa(EVP_PKEY *key, const struct alg *alg, const void *text, size_t n,
                        struct nm_buf *out)
{
    EVP_MD_CTX *c = EVP_MD_CTX_new();
    size_t len = key ? (size_t)EVP_PKEY_get_size(key) : 0;
    int r = !key ? -EINVAL : EVP_PKEY_base_id(key) != EVP_PKEY_RSA ? -ENOTSUP : 0;

    nm_buf_reserve(out, len + 1);
    if (r == 0 && (!c || EVP_DigestSignInit(c, NULL, alg->md(), NULL, key) <= 0 ||
                   EVP_DigestSign(c, out->p + out->n, &len, text, n) <= 0))
        r = -EINVAL;
    out->n += r == 0 ? len : 0;
    EVP_MD_CTX_free(c);
    return r;
}

int nm_jws_sign_rs256(EVP_PKEY *key, const void *text, size_t n, struct nm_buf *out)
{
    return jws_sign_rsa(key, &algs[0], text, n, out);
}

static int jws_sign_with_pem(const char *pem, const struct alg *alg, const void *text,
                             size_t n, struct nm_buf *out)
{
    EVP_PKEY *key = jws_read_private_key(pem);
    int r = jws_sign_rsa(key, alg, text, n, out);

    EVP_PKEY_free(key);
    return r;
}

int nm_jws_sign(const char *key, const char *alg, const void *text, size_t n,
                struct nm_buf *out)
{
    static const char *const shared[] = { "HS256", "HS384", "HS512" };
    uint8_t mac[EVP_MAX_MD_SIZE];
    unsigned len = 0;

    for (size_t i = 0; i < NM_COUNT(shared);
         i++) { /* algs[0..2] are RS256 to RS512: HS256 to HS512 use the same digests */
        if (nm_streq(alg, algs[i].name))
            return jws_sign_with_pem(key, &algs[i], text, n, out);
        if (nm_streq(alg, shared[i])) {
            if (!HMAC(algs[i].md(), key, (int)strlen(key), text, n, mac, &len))
                return -EINVAL;
            nm_buf_put(out, mac, len);
            return 0;
        }
    }
    return -ENOTSUP;
}

int nm_jws_thumbprint(const char *pem, enum nm_digest d, struct nm_buf *out)
{
    BIO *bio = BIO_new_mem_buf(pem, -1);
    X509 *cert = bio ? PEM_read_bio_X509(bio, NULL, NULL, NULL) : NULL;
    uint8_t *der = NULL, sum[64];
    int n = cert ? i2d_X509(cert, &der) : -1;

    if (n > 0)
        nm_base64(out, sum, nm_digest(d, der, (size_t)n, sum), true);
    OPENSSL_free(der);
    X509_free(cert);
    BIO_free(bio);
    return n > 0 ? 0 : -EINVAL;
}
