/* SPDX-License-Identifier: Apache-2.0 */
/* secrets-azure_keyvault: reads secrets, certificates and public keys of Azure Key Vault.
 *
 *     db-password ............................... secret of the vault in the settings
 *     certificates/web .......................... certificate and private key, as PEM
 *     keys/signing .............................. public key (JWK)
 *     https://OTHER.vault.azure.net/secrets/x ... secret of another vault
 *     .../VERSION ............................... this version instead of the newest
 *
 * A token is issued for the vault's domain and sent only to the vault. A job can select
 * only the vaults of the settings, or with an identity of its own, those of Azure. */
#include <errno.h>
#include <openssl/pem.h>
#include <openssl/pkcs12.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "common/cloud/azure_page.h"
#include "common/cloud/azure_token.h"
#include "common/cloud/key_service.h"
#include "common/cloud/node_identity.h"
#include "common/net/origin.h"
#include "common/net/peer.h"
#include "common/text/json.h"
#include "common/text/secret_json.h"
#include "common/text/text.h"

#define API "api-version=7.4"
#define NAME_CHARACTERS "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-"
#define NAME_BYTES_MAX 127
/* A job can list a vault of its own, and the host restarts a plugin after 60 seconds. */
#define LIST_BUDGET_S 30
#define ITERATIONS_MAX 2000000 /* of all key derivations of one PKCS #12 file */

struct azure_keyvault_settings {
    const char *vault;
    nomad_duration refresh;
    struct azure_identity azure;
    nomad_strings other_vaults, namespaces;
};
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct azure_keyvault_settings, vault,
                .doc = "URL of the vault (https://NAME.vault.azure.net), or its name."),
    NOMAD_FIELD(struct azure_keyvault_settings, other_vaults,
                .doc = "URLs or names of further vaults that jobs can select."),
    NODE_IDENTITY_FIELD(struct azure_keyvault_settings, "the identity of the node"),
    NOMAD_FIELD(struct azure_keyvault_settings, refresh, .dflt = "\"5m\"",
                .doc =
                    "Time between two reads of a value that a template uses. Limited by "
                    "client.template.vault_default_lease_duration."),
    AZURE_FIELDS(struct azure_keyvault_settings, azure),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct azure_keyvault_settings, settings_rows);

struct azure_keyvault_state {
    struct azure_tokens tokens;
    /* shared by all vaults, because they share Azure's rate limits */
    struct namespace_peers peers;
};

static int keyvault_init(struct nomad_instance *in)
{
    const struct azure_keyvault_settings *settings = in->config;

    secret_json_init();
    azure_identity_warn_ignored(in, &settings->azure);
    azure_tokens_init(&((struct azure_keyvault_state *)in->state)->tokens);
    return 0;
}

static void keyvault_fini(struct nomad_instance *in)
{
    azure_tokens_done(&((struct azure_keyvault_state *)in->state)->tokens);
}

/* ---- location of a secret ---------------------------------------------------------- */
struct secret_location {
    struct net_origin vault; /* "https://name.vault.azure.net" */
    /* "https://vault.azure.net", the resource that the token is issued for */
    char resource[300];
    char path[300]; /* "secrets/db/VERSION" */
    struct azure_identity identity;
    char owner[200];
    const char *job_ns;
};

/* Selects the credentials. If the task has its own identity, only that identity is used,
 * with no fallback to the plugin's credentials. */
static void secret_set_identity(struct nomad_instance *in,
                                const struct nomad_secrets_session *session,
                                struct secret_location *location)
{
    const struct azure_keyvault_settings *settings = in->config;
    const char *jwt = session->identity ? in->host->reveal(session->identity, NULL) : "";

    location->identity = settings->azure;
    location->job_ns = session->job_ns;
    if (!*jwt)
        return;
    snprintf(location->owner, sizeof location->owner, "%s/%s", session->alloc_id,
             session->task);
    location->identity.owner = location->owner;
    location->identity.assertion = jwt;
    if (*session->role)
        location->identity.client_id = session->role;
}

/* Parses the URL or the name of a vault in the settings. Returns false if it is invalid.
 */
static bool vault_parse(const char *setting, struct net_origin *ret)
{
    char url[300];
    bool is_valid;

    if (strstr(setting, "://"))
        snprintf(url, sizeof url, "%s", setting);
    else
        snprintf(url, sizeof url, "https://%s.vault.azure.net", setting);
    is_valid = *setting && origin_parse(url, ret) && ret->is_secure;
    ret->rest = "";
    return is_valid;
}

static bool vault_is_listed(const struct azure_keyvault_settings *settings,
                            const struct net_origin *vault)
{
    struct net_origin listed;

    if (vault_parse(settings->vault, &listed) && !strcmp(listed.text, vault->text))
        return true;
    for (uint32_t i = 0; i < settings->other_vaults.n; i++)
        if (vault_parse(settings->other_vaults.v[i], &listed) &&
            !strcmp(listed.text, vault->text))
            return true;
    return false;
}

static bool vault_is_of_azure(const struct net_origin *vault)
{
    return origin_is_below(vault, ".vault.azure.net") ||
           origin_is_below(vault, ".vault.azure.cn") ||
           origin_is_below(vault, ".vault.usgovcloudapi.net");
}

/* Checks that a task can use the identity and the vault. The requests of the agent itself
 * have their vault from the operator. */
static int secret_check_access(struct nomad_instance *in,
                               const struct nomad_secrets_session *session,
                               const struct secret_location *location)
{
    const struct azure_keyvault_settings *settings = in->config;
    bool has_own_identity = location->identity.assertion != NULL;

    if (!*session->alloc_id)
        return 0;
    if (!vault_is_listed(settings, &location->vault) &&
        !(has_own_identity && vault_is_of_azure(&location->vault)))
        return nomad_fail(in, -EACCES,
                          "jobs cannot use the vault %s. The operator can allow it with "
                          "other_vaults in the settings of plugin \"azure_keyvault\"",
                          location->vault.text);
    if (has_own_identity)
        return 0;
    return node_identity_check(in, "azure_keyvault", &settings->namespaces,
                               session->job_ns);
}

static int secret_locate(struct nomad_instance *in, const char *path, const char *version,
                         struct secret_location *location)
{
    const struct azure_keyvault_settings *settings = in->config;
    const char *dot;
    char kind[16] = "secrets/";

    while (*path == '/')
        path++;
    if (!strncmp(path, "https://", 8)) {
        if (!origin_parse(path, &location->vault))
            return nomad_fail(in, -EINVAL,
                              "'%s' is not the URL of a secret: write "
                              "https://NAME.vault.azure.net/secrets/SECRET",
                              path);
        path = location->vault.rest + (*location->vault.rest == '/');
    } else if (!vault_parse(settings->vault, &location->vault)) {
        return nomad_fail(in, -EINVAL,
                          "no Key Vault is selected: set vault in the settings of "
                          "azure_keyvault to a name or an https URL, or write the "
                          "complete URL");
    }
    dot = strchr(location->vault.host, '.');
    snprintf(location->resource, sizeof location->resource, "https://%s",
             dot ? dot + 1 : "");
    if (!strncmp(path, "secrets/", 8) || !strncmp(path, "keys/", 5) ||
        !strncmp(path, "certificates/", 13))
        kind[0] = '\0';
    snprintf(location->path, sizeof location->path, "%s%s%s%s", kind, path,
             version && *version ? "/" : "", version ? version : "");
    if (location->path[strspn(location->path, NAME_CHARACTERS "/")])
        return nomad_fail(in, -EINVAL,
                          "'%s' is not a valid name in Key Vault: use letters, digits "
                          "and dashes",
                          location->path);
    return 0;
}

/* Locates a path that was written for another store. A slash becomes two dashes, and each
 * other character that Key Vault does not allow becomes one dash. */
static int secret_locate_foreign(struct nomad_instance *in, const char *path,
                                 struct secret_location *location)
{
    char name[NAME_BYTES_MAX + 3] = "";
    size_t length = 0;

    for (const char *next = path; *next && length <= NAME_BYTES_MAX; next++) {
        name[length++] = strchr(NAME_CHARACTERS, *next) ? *next : '-';
        if (*next == '/')
            name[length++] = '-';
    }
    if (length > NAME_BYTES_MAX)
        return nomad_fail(in, -EINVAL,
                          "names in Key Vault have at most %d characters: shorten '%s'",
                          NAME_BYTES_MAX, path);
    return secret_locate(in, name, "", location);
}

/* ---- requests ---------------------------------------------------------------------- */
static int keyvault_response_fail(struct nomad_instance *in,
                                  const struct secret_location *location, int status,
                                  const json_t *answer)
{
    const json_t *e = json_object_get(answer, "error");
    const char *code = json_string_value(json_object_get(e, "code"));
    const char *text = json_string_value(json_object_get(e, "message"));
    int r = status == 404                    ? -ENOENT
            : status == 401 || status == 403 ? -EACCES
            : status == 429 || status >= 500 ? -EAGAIN
                                             : -EINVAL;

    return nomad_fail(in, r, "Key Vault: %s: %d %s: %.500s", location->path, status,
                      code ? code : "", text ? text : "");
}

/* Sends a request with a token: POST if there is a body, otherwise GET. If the token is
 * rejected, retries once with a new token. */
static int secret_request(struct nomad_instance *in,
                          const struct secret_location *location, const char *url,
                          const char *body, json_t **ret)
{
    const struct azure_keyvault_settings *settings = in->config;
    struct nomad_http_request rq = {
        .size = sizeof rq,
        .method = body ? "POST" : "GET",
        .body = body,
        .body_n = body ? strlen(body) : 0,
        .url = url,
        .connect_timeout = { 5000000000 },
        .timeout = { 20000000000 },
        .ca_file = *settings->azure.ca_file ? settings->azure.ca_file : NULL,
        .secret = true,
    };
    struct azure_keyvault_state *st = in->state;
    int r = 0;

    for (int tries = 0; tries < 2; tries++) {
        char *auth =
            azure_token_get(in, &st->tokens, &location->identity, location->resource, &r);
        const char *k[] = { "Authorization", "Content-Type" };
        const char *v[] = { auth, "application/json" };
        int status = 0;
        json_t *a;

        if (!auth)
            return r < 0 ? r : -ENOMEM;
        rq.headers = (nomad_map){ body ? 2 : 1, k, v };
        r = peer_request(in, namespace_peers_get(&st->peers, "", location->job_ns),
                         "Key Vault", &rq, &status, &a);
        secret_json_free(auth);
        if (r == 0 && status != 200)
            r = keyvault_response_fail(in, location, status, a);
        else if (r == 0 && !json_is_object(a))
            r = peer_fail_format(in, "Key Vault");
        if (r == 0) {
            *ret = a;
            return 0;
        }
        json_decref(a);
        if (status != 401)
            return r;
        azure_token_invalidate(&st->tokens, &location->identity, location->resource);
    }
    return r;
}

/* ---- cost of decoding -------------------------------------------------------------- */
/* A job can select a secret that its author has written, and nothing interrupts OpenSSL.
 * These functions find the parameters that would occupy it for minutes. */

static bool iterations_take(const ASN1_INTEGER *iterations, long *budget)
{
    long count = ASN1_INTEGER_get(iterations);

    if (count < 0 || count > *budget)
        return false;
    *budget -= count;
    return true;
}

static bool cipher_is_cheap(const X509_ALGOR *cipher, long *budget)
{
    PBEPARAM *legacy = NULL;
    PBE2PARAM *scheme = NULL;
    PBKDF2PARAM *derivation = NULL;
    bool is_cheap;

    if (OBJ_obj2nid(cipher->algorithm) == NID_pbes2)
        scheme = ASN1_TYPE_unpack_sequence(ASN1_ITEM_rptr(PBE2PARAM), cipher->parameter);
    else
        legacy = ASN1_TYPE_unpack_sequence(ASN1_ITEM_rptr(PBEPARAM), cipher->parameter);
    if (scheme && OBJ_obj2nid(scheme->keyfunc->algorithm) == NID_id_pbkdf2)
        derivation = ASN1_TYPE_unpack_sequence(ASN1_ITEM_rptr(PBKDF2PARAM),
                                               scheme->keyfunc->parameter);
    is_cheap = (legacy || derivation) &&
               iterations_take(legacy ? legacy->iter : derivation->iter, budget);
    PBEPARAM_free(legacy);
    PBE2PARAM_free(scheme);
    PBKDF2PARAM_free(derivation);
    return is_cheap;
}

/* Decoding a key of DSA or Diffie-Hellman computes a power of any size. NULL is cheap. */
static bool key_is_cheap(const PKCS8_PRIV_KEY_INFO *key)
{
    const ASN1_OBJECT *algorithm;
    int type;

    if (!key || !PKCS8_pkey_get0(&algorithm, NULL, NULL, NULL, key))
        return true;
    type = EVP_PKEY_type(OBJ_obj2nid(algorithm));
    return type != EVP_PKEY_DSA && type != EVP_PKEY_DH && type != EVP_PKEY_DHX;
}

static bool bag_is_cheap(const PKCS12_SAFEBAG *bag, const char *password, long *budget)
{
    const X509_SIG *encrypted = PKCS12_SAFEBAG_get0_pkcs8(bag);
    const X509_ALGOR *cipher;
    PKCS8_PRIV_KEY_INFO *key;
    bool is_cheap;

    if (!encrypted)
        return !PKCS12_SAFEBAG_get0_safes(bag) &&
               key_is_cheap(PKCS12_SAFEBAG_get0_p8inf(bag));
    X509_SIG_get0(encrypted, &cipher, NULL);
    if (!cipher_is_cheap(cipher, budget))
        return false;
    key = PKCS12_decrypt_skey(bag, password, 0);
    is_cheap = key_is_cheap(key);
    PKCS8_PRIV_KEY_INFO_free(key);
    return is_cheap;
}

static bool safe_is_cheap(PKCS7 *safe, const char *password, long *budget)
{
    bool is_encrypted = PKCS7_type_is_encrypted(safe), is_cheap = true;
    STACK_OF(PKCS12_SAFEBAG) * bags;

    if (!safe->d.ptr)
        return false;
    if (is_encrypted && !cipher_is_cheap(safe->d.encrypted->enc_data->algorithm, budget))
        return false;
    bags = is_encrypted ? PKCS12_unpack_p7encdata(safe, password, 0)
                        : PKCS12_unpack_p7data(safe);
    for (int i = 0; is_cheap && i < sk_PKCS12_SAFEBAG_num(bags); i++)
        is_cheap = bag_is_cheap(sk_PKCS12_SAFEBAG_value(bags, i), password, budget);
    sk_PKCS12_SAFEBAG_pop_free(bags, PKCS12_SAFEBAG_free);
    return is_cheap;
}

static bool pkcs12_is_cheap(const PKCS12 *file, const char *password)
{
    STACK_OF(PKCS7) *safes = PKCS12_unpack_authsafes(file);
    long budget = ITERATIONS_MAX;
    const ASN1_INTEGER *iterations;
    const X509_ALGOR *mac;
    bool is_cheap;

    PKCS12_get0_mac(NULL, &mac, NULL, &iterations, file);
    is_cheap = !mac || (OBJ_obj2nid(mac->algorithm) != NID_pbmac1 &&
                        iterations_take(iterations, &budget));
    for (int i = 0; is_cheap && i < sk_PKCS7_num(safes); i++)
        is_cheap = safe_is_cheap(sk_PKCS7_value(safes, i), password, &budget);
    sk_PKCS7_pop_free(safes, PKCS7_free);
    return is_cheap;
}

/* Reads the first private key, if there is one. Returns false if it is not cheap. */
static bool pem_read_key(BIO *in, EVP_PKEY **ret)
{
    char password[] = ""; /* without one, OpenSSL asks at the terminal */
    const unsigned char *next;
    PKCS8_PRIV_KEY_INFO *key;
    unsigned char *der;
    bool is_cheap;
    long size;

    if (!PEM_bytes_read_bio_secmem(&der, &size, NULL, PEM_STRING_EVP_PKEY, in, NULL,
                                   password))
        return true;
    next = der;
    key = d2i_PKCS8_PRIV_KEY_INFO(NULL, &next, size);
    is_cheap = key_is_cheap(key);
    next = der;
    if (is_cheap)
        *ret = d2i_AutoPrivateKey(NULL, &next, size);
    PKCS8_PRIV_KEY_INFO_free(key);
    OPENSSL_secure_clear_free(der, (size_t)size);
    return is_cheap;
}

/* ---- values ------------------------------------------------------------------------ */
static void json_put_pem(json_t *object, const char *key, BIO *bio)
{
    char *p;
    long n = BIO_get_mem_data(bio, &p);

    if (n > 0)
        json_object_set_new(object, key, json_stringn(p, (size_t)n));
    BIO_free(bio);
}

/* Returns the index of the certificate of `key`. If the key is not exportable and thus
 * NULL, selects the first certificate that has issued no other one. */
static int chain_find_leaf(STACK_OF(X509) * chain, const EVP_PKEY *key)
{
    for (int i = 0; i < sk_X509_num(chain); i++) {
        X509 *candidate = sk_X509_value(chain, i);
        bool is_leaf = !key || EVP_PKEY_eq(X509_get0_pubkey(candidate), key) == 1;

        for (int j = 0; !key && is_leaf && j < sk_X509_num(chain); j++)
            is_leaf = j == i ||
                      X509_check_issued(candidate, sk_X509_value(chain, j)) != X509_V_OK;
        if (is_leaf)
            return i;
    }
    return 0;
}

/* Returns the index of the issuer, or 0 if the chain lacks it. */
static int chain_find_issuer(STACK_OF(X509) * chain, X509 *subject)
{
    for (int i = 0; i < sk_X509_num(chain); i++)
        if (X509_check_issued(sk_X509_value(chain, i), subject) == X509_V_OK)
            return i;
    return 0;
}

/* Writes the leaf and then each issuer (RFC 5246, section 7.4.2), and frees the chain.
 * Key Vault returns the certificates in any order. */
static void chain_write(BIO *out, STACK_OF(X509) * chain_take, const EVP_PKEY *key)
{
    int next = chain_find_leaf(chain_take, key);

    while (sk_X509_num(chain_take) > 0) {
        X509 *certificate = sk_X509_delete(chain_take, next);

        PEM_write_bio_X509(out, certificate);
        next = chain_find_issuer(chain_take, certificate);
        X509_free(certificate);
    }
    sk_X509_free(chain_take);
}

/* Converts the secret of a certificate, which is PEM, or PKCS #12 without a password in
 * base64. */
static json_t *certificate_to_json(const char *text, const char *type)
{
    json_t *object = json_object();
    BIO *in = BIO_new_mem_buf(text, -1), *certs = BIO_new(BIO_s_mem()),
        *keys = BIO_new(BIO_s_mem());
    STACK_OF(X509) *chain = sk_X509_new_null();
    EVP_PKEY *key = NULL;
    X509 *cert = NULL;

    if (type && strstr(type, "pkcs12")) {
        BIO *b64 = BIO_push(BIO_new(BIO_f_base64()), in);
        PKCS12 *p12;

        BIO_set_flags(b64, BIO_FLAGS_BASE64_NO_NL);
        p12 = d2i_PKCS12_bio(b64, NULL);
        /* PKCS12_parse() tries both forms of a missing password. */
        if (p12 && pkcs12_is_cheap(p12, "") && pkcs12_is_cheap(p12, NULL))
            PKCS12_parse(p12, "", &key, &cert, &chain);
        if (cert)
            sk_X509_push(chain, cert);
        PKCS12_free(p12);
        BIO_free(b64);
    } else if (pem_read_key(in, &key)) {
        (void)BIO_reset(in);
        while ((cert = PEM_read_bio_X509(in, NULL, NULL, NULL)))
            sk_X509_push(chain, cert);
    }
    BIO_free(in);
    chain_write(certs, chain, key);
    if (key)
        PEM_write_bio_PKCS8PrivateKey(keys, key, NULL, NULL, 0, NULL, NULL);
    json_put_pem(object, "certificate", certs);
    json_put_pem(object, "private_key", keys);
    EVP_PKEY_free(key);
    return object;
}

static bool certificate_is_readable(const json_t *answer)
{
    json_t *parts =
        certificate_to_json(json_text(answer, "value"), json_text(answer, "contentType"));
    bool is_readable = json_object_get(parts, "certificate") != NULL;

    json_decref(parts);
    return is_readable;
}

/* Returns the version, which is the last part of an ID such as
 * "https://v/secrets/db/VERSION". */
static const char *secret_get_version(const json_t *answer)
{
    const char *id = json_string_value(json_object_get(answer, "id")),
               *slash = id ? strrchr(id, '/') : NULL;

    return slash ? slash + 1 : "";
}

static json_t *secret_value_to_json(const json_t *answer, bool cert, bool plain)
{
    const char *text = json_string_value(json_object_get(answer, "value"));
    const char *type = json_string_value(json_object_get(answer, "contentType"));
    json_t *value, *meta;

    if (cert)
        value = certificate_to_json(text ? text : "", type);
    else if (text)
        value = secret_json_parse(text, strlen(text));
    else
        value =
            json_deep_copy(json_object_get(answer, "key")); /* the response is a key */
    if (plain || !value || json_object_get(value, "metadata"))
        return value ? value : json_object();
    meta = json_object();
    json_object_set_new(meta, "version", json_string(secret_get_version(answer)));
    json_object_set_new(meta, "content_type", json_string(type ? type : ""));
    json_object_set(meta, "tags", json_object_get(answer, "tags"));
    json_object_set_new(value, "metadata", meta);
    return value;
}

static int secret_read(struct nomad_instance *in,
                       const struct nomad_secrets_question *question,
                       struct secret_location *location, struct nomad_secrets_answer *out)
{
    bool cert = !strncmp(location->path, "certificates/", 13);
    char url[1000];
    json_t *a = NULL, *value;
    int r;

    /* The private key of a certificate is stored in the secret with the same name. */
    snprintf(url, sizeof url, "%s/%s%s?" API, location->vault.text,
             cert ? "secrets/" : "", location->path + (cert ? 13 : 0));
    r = secret_request(in, location, url, NULL, &a);
    if (r < 0)
        return r;
    /* An incomplete response is an error, so that a task does not lose a secret that it
     * already has. */
    if (!json_is_object(json_object_get(a, "key")) &&
        !(*secret_get_version(a) && json_is_string(json_object_get(a, "value")))) {
        json_decref(a);
        return peer_fail_format(in, "Key Vault");
    }
    if (cert && !certificate_is_readable(a)) {
        json_decref(a);
        return nomad_fail(in, -EAGAIN,
                          "Key Vault: %s cannot be decoded: store it as PEM, or as PKCS "
                          "#12 without a password, without RC2 and with at most %d "
                          "iterations. Use an RSA or EC key",
                          location->path, ITERATIONS_MAX);
    }
    out->mark(out->ref, secret_get_version(a));
    if (!*secret_get_version(a) || !question->have ||
        strcmp(question->have, secret_get_version(a))) {
        value = secret_value_to_json(a, cert, question->plain);
        if (question->plain) {
            json_t *text = secret_json_plain(value);
            json_decref(value);
            value = text;
        }
        secret_json_answer(out, value);
    }
    json_decref(a);
    return 0;
}

static int secret_list_names(struct nomad_instance *in, struct secret_location *location,
                             struct nomad_secrets_answer *out)
{
    json_t *names = json_array(), *a = NULL, *item;
    struct azure_pages pages = { .deadline_s = time(NULL) + LIST_BUDGET_S };
    int r = 0;

    snprintf(pages.url, sizeof pages.url, "%s/%.*s?" API "&maxresults=25",
             location->vault.text, (int)strcspn(location->path, "/"), location->path);
    while (r == 0 && *pages.url) {
        size_t i;

        r = secret_request(in, location, pages.url, NULL, &a);
        if (r < 0)
            break;
        json_array_foreach (json_object_get(a, "value"), i, item) {
            const char *id = json_string_value(json_object_get(item, "id")),
                       *name = id ? strrchr(id, '/') : NULL;

            if (name)
                json_array_append_new(names, json_string(name + 1));
        }
        r = azure_pages_advance(in, &pages, a);
        json_decref(a);
    }
    if (r == 0)
        secret_json_answer(out, names);
    else
        json_decref(names);
    return r;
}

static int keyvault_ask(struct nomad_instance *in,
                        const struct nomad_secrets_question *question,
                        struct nomad_secrets_answer *out)
{
    const struct azure_keyvault_settings *settings = in->config;
    struct nomad_lease lease = { .size = sizeof lease,
                                 .id = "",
                                 .duration = settings->refresh };
    struct secret_location location;
    int r = *text_map_get(&question->parameters, NOMAD_SECRETS_FOREIGN_PATH)
                ? secret_locate_foreign(in, question->path, &location)
                : secret_locate(in, question->path, question->version, &location);

    if (r < 0)
        return r;
    secret_set_identity(in, question->session, &location);
    r = secret_check_access(in, question->session, &location);
    if (r < 0)
        return r;
    if (question->verb == NOMAD_SECRETS_WRITE)
        return nomad_fail(in, -ENOTSUP, "tasks can only read from Key Vault");
    r = question->verb == NOMAD_SECRETS_LIST ? secret_list_names(in, &location, out)
                                             : secret_read(in, question, &location, out);
    if (r == 0)
        out->lease(out->ref, &lease);
    return r;
}

/* ---- keyring "azurekeyvault" ------------------------------------------------------- */
NOMAD_FACT("keyring_provider", "azurekeyvault");
NOMAD_FACT("keyring_required", "vault_name key_name");
NOMAD_FACT("keyring_optional", "client_id client_secret resource tenant_id");
NOMAD_FACT("keyring_public", "client_id key_name resource tenant_id vault_name");
NOMAD_FACT("keyring_credentials", "client_id client_secret tenant_id");
NOMAD_FACT("keyring_envelope", "versioned");

/* An application in the plugin's own settings has priority over that of the block. */
static struct azure_identity
key_get_identity(const struct azure_keyvault_settings *settings,
                 const struct nomad_key_request *request)
{
    struct azure_identity identity = settings->azure;

    identity.owner = request->id; /* tasks must not get the cached token */
    if (!*identity.client_id && !*identity.client_secret) {
        identity.tenant_id = key_setting(request, "tenant_id", NULL, identity.tenant_id);
        identity.client_id = key_setting(request, "client_id", NULL, "");
        identity.client_secret = key_setting(request, "client_secret", NULL, "");
    }
    return identity;
}

/* Locates a version of the key. `version` is its URL, its last part, or "" for the
 * newest. The host of that URL is ignored: it comes from the stored state, and would
 * select both the receiver and the resource of the token. */
static int key_locate(struct nomad_instance *in, const struct nomad_key_request *request,
                      const char *version, struct secret_location *ret)
{
    const char *vault = key_setting(request, "vault_name", NULL, "");
    const char *name = key_setting(request, "key_name", NULL, "");
    const char *domain =
        key_setting(request, "resource", getenv("AZURE_AD_RESOURCE"), "vault.azure.net");
    struct net_origin stored;
    char url[1000];

    *ret = (struct secret_location){ .identity = key_get_identity(in->config, request) };
    if (origin_parse(version, &stored) &&
        !strncmp(stored.rest, "/keys/", strlen("/keys/"))) {
        name = stored.rest + strlen("/keys/");
        version = "";
    }
    if (strstr(vault, "://"))
        snprintf(url, sizeof url, "%s/keys/%s", vault, name);
    else
        snprintf(url, sizeof url, "https://%s.%s/keys/%s", vault, domain, name);
    return secret_locate(in, url, version, ret);
}

static int key_call(struct nomad_instance *in, const struct secret_location *key,
                    const char *verb, json_t *body_take, json_t **ret)
{
    char url[1000], *text;
    int result;

    json_object_set_new(body_take, "alg", json_string("RSA-OAEP-256"));
    text = json_dumps(body_take, JSON_COMPACT);
    json_decref(body_take);
    if (!text)
        return nomad_fail(in, -EINVAL, "the key cannot be encoded for Key Vault");
    snprintf(url, sizeof url, "%s/%s/%s?" API, key->vault.text, key->path, verb);
    result = secret_request(in, key, url, text, ret);
    secret_json_free(text);
    return result;
}

/* The ciphertext is "URL VALUE", with the URL of the key's version. */
static int keyvault_wrap_key(struct nomad_instance *in,
                             const struct nomad_key_request *request,
                             struct nomad_secrets_answer *out)
{
    struct secret_location key;
    const char *url, *value;
    json_t *response = NULL;
    char *text;
    int result = key_locate(in, request, "", &key);

    if (result == 0)
        result = key_call(in, &key, "wrapkey",
                          key_body_new(request, "value", KEY_AS_BASE64_URL), &response);
    if (result < 0)
        return result;
    if (json_unpack(response, "{s:s, s:s}", "kid", &url, "value", &value) < 0 || !*url ||
        !*value || asprintf(&text, "%s %s", url, value) < 0) {
        result = peer_fail_format(in, "Key Vault");
    } else {
        out->value(out->ref, text, strlen(text));
        free(text);
    }
    json_decref(response);
    return result;
}

static int keyvault_unwrap_key(struct nomad_instance *in,
                               const struct nomad_key_request *request,
                               struct nomad_secrets_answer *out)
{
    const char *space = strchr(request->data, ' ');
    struct secret_location key;
    json_t *response = NULL;
    char version[1000];
    int result;

    if (!space)
        return nomad_fail(in, -EINVAL, "this key was not encrypted by Azure Key Vault");
    snprintf(version, sizeof version, "%.*s", (int)(space - request->data),
             request->data);
    result = key_locate(in, request, version, &key);
    if (result == 0)
        result = key_call(in, &key, "unwrapkey", json_pack("{s:s}", "value", space + 1),
                          &response);
    if (result == 0)
        result = key_answer_member(in, response, "value", KEY_AS_BASE64_URL, out);
    json_decref(response);
    return result;
}

static const struct nomad_secrets secrets = { .size = sizeof secrets,
                                              .ask = keyvault_ask,
                                              .wrap_key = keyvault_wrap_key,
                                              .unwrap_key = keyvault_unwrap_key };

NOMAD_FACT("environment", "AZURE_");
NOMAD_PLUGIN(SECRETS, "azure_keyvault", "1.0.0", &secrets, .config = &settings_schema,
             .state_size = sizeof(struct azure_keyvault_state), .init = keyvault_init,
             .fini = keyvault_fini);
