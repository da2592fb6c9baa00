/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the configuration of the proxy, and creates its TLS context. */
#include <openssl/err.h>
#include <openssl/pem.h>

#include "base/crypto/untrusted.h"
#include "proxy/internal.h"

#define PORT_MAX 65535

int proxy_address_parse(const char *ip, int64_t port, struct sockaddr_storage *ret)
{
    if (port < 1 || port > PORT_MAX || nm_empty(ip))
        return -EINVAL;
    return strchr(ip, ':') ? uv_ip6_addr(ip, (int)port, (struct sockaddr_in6 *)ret)
                           : uv_ip4_addr(ip, (int)port, (struct sockaddr_in *)ret);
}

int proxy_config_parse(const char *text, size_t length, struct nm_proxy_config **ret,
                       struct nm_error *reterr)
{
    _cleanup_unref_ struct nm_proxy_config *config = NM_MAKE(nm_proxy_config);
    struct sockaddr_storage address;
    int r = nm_json_decode(&nm_proxy_config_schema, config, text, length, NM_JSON_FULL,
                           nm_arena_of(config), reterr);

    if (r < 0)
        return r;
    for (uint32_t i = 0; i < config->rules.n; i++)
        if (!config->rules.v[i] ||
            nm_empty(NM_AT(nm_proxy_rule, config->rules, i)->identity))
            return nm_fail(reterr, -EINVAL, "rule %u has no identity", i + 1);
    for (uint32_t i = 0; i < config->listeners.n; i++) {
        const struct nm_proxy_listener *listener = config->listeners.v[i];

        if (!listener ||
            proxy_address_parse(listener->address, listener->port, &address) < 0)
            return nm_fail(reterr, -EINVAL, "listener %u has no valid address and port",
                           i + 1);
        for (uint32_t k = 0; k < listener->endpoints.n; k++)
            if (!listener->endpoints.v[k])
                return nm_fail(reterr, -EINVAL, "listener %u has an empty endpoint",
                               i + 1);
    }
    *ret = nm_take(&config);
    return 0;
}

bool proxy_config_allows(const struct nm_proxy_config *config, const char *identity)
{
    for (uint32_t i = 0; i < config->rules.n; i++) {
        const struct nm_proxy_rule *rule = config->rules.v[i];

        if (nm_has_suffix(rule->identity, "/") ? nm_has_prefix(identity, rule->identity)
                                               : nm_streq(identity, rule->identity))
            return rule->allow;
    }
    return false;
}

/* ---- TLS --------------------------------------------------------------------------- */
const char *proxy_tls_reason(void)
{
    const char *reason = ERR_reason_error_string(ERR_peek_last_error());

    ERR_clear_error();
    return reason ? reason : "the connection was closed";
}

static int tls_add_to_chain(SSL_CTX *tls, X509 *certificate, size_t position)
{
    return position ? (int)SSL_CTX_add1_chain_cert(tls, certificate)
                    : SSL_CTX_use_certificate(tls, certificate);
}

static int tls_add_root(SSL_CTX *tls, X509 *certificate, size_t position)
{
    (void)position;
    return X509_STORE_add_cert(SSL_CTX_get_cert_store(tls), certificate);
}

/* Passes each certificate of the text to `add`. Returns false if there is none. */
static bool tls_add_certificates(SSL_CTX *tls, const char *pem,
                                 int (*add)(SSL_CTX *tls, X509 *certificate,
                                            size_t position))
{
    BIO *in = BIO_new_mem_buf(nm_s(pem), -1);
    size_t count = 0;
    bool ok = in != NULL;
    X509 *certificate;

    while (ok && (certificate = PEM_read_bio_X509(in, NULL, NULL, NULL)) != NULL) {
        ok = add(tls, certificate, count++) == 1;
        X509_free(certificate);
    }
    BIO_free(in);
    return ok && count;
}

static bool tls_use_key(SSL_CTX *tls, const char *pem)
{
    static char no_password[] = "";
    BIO *in = BIO_new_mem_buf(nm_s(pem), -1);
    EVP_PKEY *key = in ? PEM_read_bio_PrivateKey(in, NULL, NULL, no_password) : NULL;
    bool ok = key && SSL_CTX_use_PrivateKey(tls, key) == 1 &&
              SSL_CTX_check_private_key(tls) == 1;

    EVP_PKEY_free(key);
    BIO_free(in);
    return ok;
}

int proxy_tls_new(const struct nm_proxy_config *config, SSL_CTX **ret,
                  struct nm_error *reterr)
{
    SSL_CTX *tls = SSL_CTX_new(TLS_method());

    /* Only TLS 1.3 can close one direction of a connection and keep the other open. */
    if (!tls || !SSL_CTX_set_min_proto_version(tls, TLS1_3_VERSION) ||
        !tls_add_certificates(tls, config->chain, tls_add_to_chain) ||
        !tls_use_key(tls, config->key) ||
        !tls_add_certificates(tls, config->roots, tls_add_root)) {
        SSL_CTX_free(tls);
        return nm_fail(reterr, -EINVAL, "cannot use the certificates or the key: %s",
                       proxy_tls_reason());
    }
    /* reading past the last certificate of each list leaves an error in OpenSSL's queue
     */
    ERR_clear_error();
    SSL_CTX_set_verify(tls, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, NULL);
    /* Disable resumption: the certificate of a resumed session would not be verified
     * against the current roots. */
    SSL_CTX_set_session_cache_mode(tls, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_num_tickets(tls, 0);
    SSL_CTX_set_mode(tls, SSL_MODE_RELEASE_BUFFERS | SSL_MODE_NO_AUTO_CHAIN);
    nm_tls_limit_peers(tls);
    *ret = tls;
    return 0;
}
