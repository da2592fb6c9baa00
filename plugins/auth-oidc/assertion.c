/* SPDX-License-Identifier: Apache-2.0 */
#include "assertion.h"

#include <errno.h>
#include <openssl/rand.h>
#include <string.h>
#include <sys/stat.h>

#define LIFETIME_SECONDS 300
#define FILE_MAX (64u << 10)

/* The functions that fill this struct return an error message, or NULL. */
struct assertion_signer {
    struct oidc_pool *pool;
    const char *algorithm;
    const EVP_MD *digest;
    EVP_PKEY *key;
    json_t *header;
};

/* Reads the setting `name`, or the file that the setting with the suffix "File" names. */
static const char *setting_read(struct oidc_pool *pool, const json_t *settings,
                                const char *name, const char **ret)
{
    const char *path = json_text(settings, pool_printf(pool, "%sFile", name));
    char *text;
    FILE *file;

    *ret = json_text(settings, name);
    if (**ret)
        return NULL;
    file = fopen(path, "re");
    if (!file)
        return pool_printf(pool, "error reading %sFile: open %s: %s", name, path,
                           errno == ENOENT ? "no such file or directory"
                                           : strerror(errno));
    *ret = text = pool_alloc(pool, FILE_MAX + 1);
    text[fread(text, 1, FILE_MAX, file)] = '\0';
    fclose(file);
    return NULL;
}

static const char *signer_use_secret(struct assertion_signer *signer, const char *secret)
{
    signer->digest = jws_find_digest("HS", signer->algorithm);
    if (!signer->digest)
        return pool_printf(signer->pool,
                           "clientassertion.NewJWTWithHMAC: HSAlgorithm.Validate: "
                           "unsupported algorithm \"%s\" for client secret",
                           signer->algorithm);
    if (strlen(secret) < (size_t)EVP_MD_get_size(signer->digest))
        return pool_printf(
            signer->pool,
            "clientassertion.NewJWTWithHMAC: HSAlgorithm.Validate: invalid secret length "
            "for algorithm: \"%s\" must be at least %d bytes long",
            signer->algorithm, EVP_MD_get_size(signer->digest));
    signer->key = EVP_PKEY_new_raw_private_key(EVP_PKEY_HMAC, NULL,
                                               (const uint8_t *)secret, strlen(secret));
    return NULL;
}

/* Adds the header field that identifies the key to the provider: the key ID, or the
 * digest of a certificate. */
static const char *signer_add_key_id(struct assertion_signer *signer,
                                     const json_t *settings)
{
    const char *field = json_text(settings, "KeyIDHeader");
    const char *id = json_text(settings, "KeyID"), *pem;

    if (!*id) {
        const char *reason = setting_read(signer->pool, settings, "PemCert", &pem);

        if (reason)
            return reason;
        id = jws_thumbprint(signer->pool, pem,
                            strcmp(field, "x5t") ? EVP_sha256() : EVP_sha1());
    }
    json_put_text(signer->header, field, id);
    return id ? NULL : "error parsing PemCert: not a PEM-encoded certificate";
}

static const char *signer_use_private_key(struct assertion_signer *signer,
                                          const json_t *settings)
{
    const char *pem, *reason = setting_read(signer->pool, settings, "PemKey", &pem);
    struct stat status;

    if (reason)
        return reason;
    /* Only the state of the cluster names this file, so no client can hide it. */
    if (stat(json_text(settings, "PemKeyFile"), &status) == 0 && status.st_mode & S_IROTH)
        return "all users can read the file of PemKeyFile, and so can tasks: run "
               "\"chmod o= FILE\" on all servers, or use PemKey";
    signer->key = jws_read_private_key(pem);
    signer->digest = jws_find_digest("RS", signer->algorithm);
    if (!signer->key)
        return "error parsing PemKey: invalid key: Key must be a PEM encoded PKCS1 or "
               "PKCS8 key";
    if (EVP_PKEY_base_id(signer->key) != EVP_PKEY_RSA)
        return "error parsing PemKey: key is not a valid RSA private key";
    if (!signer->digest)
        return pool_printf(signer->pool,
                           "clientassertion.NewJWTWithRSAKey: RSAlgorithm.Validate: "
                           "unsupported algorithm \"%s\" for for RSA key",
                           signer->algorithm);
    return signer_add_key_id(signer, settings);
}

static const char *part_encode(struct oidc_pool *pool, const json_t *part)
{
    const char *text = pool_format_json(pool, part);

    return pool_encode_base64url(pool, text, strlen(text));
}

static const char *signer_sign(struct assertion_signer *signer, const json_t *payload,
                               const char **ret)
{
    struct oidc_pool *pool = signer->pool;
    const char *text = pool_printf(pool, "%s.%s", part_encode(pool, signer->header),
                                   part_encode(pool, payload));
    const char *signature = jws_sign(pool, signer->key, signer->digest, text);

    if (!payload || !signature)
        return pool_printf(pool, "the assertion cannot be signed with %s",
                           signer->algorithm);
    *ret = pool_printf(pool, "%s.%s", text, signature);
    return NULL;
}

/* Returns NULL if there are no random numbers. */
static const char *uuid_new(struct oidc_pool *pool)
{
    uint16_t parts[8];

    if (RAND_bytes((uint8_t *)parts, sizeof parts) != 1)
        return NULL;
    return pool_printf(pool, "%04x%04x-%04x-%04x-%04x-%04x%04x%04x", parts[0], parts[1],
                       parts[2], parts[3], parts[4], parts[5], parts[6], parts[7]);
}

static const json_t *assertion_make_payload(struct oidc_catalog_login *login,
                                            const json_t *settings)
{
    const char *client = json_text(login->config, "OIDCClientID");
    json_t *audience = json_object_get(settings, "Audience");
    json_int_t now = login->request->now_s;

    if (json_array_size(audience) == 1)
        audience = json_array_get(audience, 0);
    return pool_take_json(&login->pool,
                          json_pack("{s:O, s:I, s:I, s:s, s:s, s:I, s:s}", "aud",
                                    audience, "exp", now + LIFETIME_SECONDS, "iat", now,
                                    "iss", client, "jti", uuid_new(&login->pool), "nbf",
                                    now - 1, "sub", client));
}

bool assertion_needs_host(const struct oidc_catalog_login *login)
{
    const json_t *settings = json_object_get(login->config, "OIDCClientAssertion");

    return !strcmp(json_text(settings, "KeySource"), "nomad");
}

const char *assertion_create(struct oidc_catalog_login *login, const char **ret)
{
    const json_t *settings = json_object_get(login->config, "OIDCClientAssertion");
    json_t *extra_headers = json_object_get(settings, "ExtraHeaders");
    struct assertion_signer signer = {
        .pool = &login->pool,
        .algorithm = json_text(settings, "KeyAlgorithm"),
        .header = pool_take_json(&login->pool, json_object()),
    };
    const char *reason;

    *ret = NULL;
    if (json_object_get(extra_headers, "kid"))
        return "clientassertion.NewJWTWithRSAKey: WithHeaders: \"kid\" not allowed in "
               "WithHeaders; use WithKeyID instead";
    if (!json_is_object(settings) || assertion_needs_host(login))
        return NULL;
    if (!strcmp(json_text(settings, "KeySource"), "client_secret"))
        reason = signer_use_secret(&signer, json_text(login->config, "OIDCClientSecret"));
    else
        reason = signer_use_private_key(&signer, json_object_get(settings, "PrivateKey"));
    json_put_text(signer.header, "alg", signer.algorithm);
    json_put_text(signer.header, "typ", "JWT");
    json_object_update(signer.header, extra_headers);
    if (!reason)
        reason = signer_sign(&signer, assertion_make_payload(login, settings), ret);
    EVP_PKEY_free(signer.key);
    return reason;
}
