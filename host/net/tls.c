/* SPDX-License-Identifier: Apache-2.0 */
/* TLS for connections, with OpenSSL reading from and writing to memory.
 *
 *   socket --bytes--> from --SSL_read--> c->in --> data
 *   net_write --SSL_write--> to --> socket
 *
 * [T1] Data written before the end of the handshake waits in `early`.
 * [T2] A failed handshake closes the connection, after the alert was sent to the peer.
 * [T3] Input that was unprocessed when TLS started follows the last plain byte: it is
 *      read again as encrypted data. */
#include "net/internal.h"
#include "net/holder.h"
#include "net/revocation.h"

#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <unistd.h>

#include "base/crypto/authorities.h"
#include "base/crypto/untrusted.h"

#define OUTPUT_KEPT_MAX (128u << 10) /* bytes; a larger output buffer is not reused */
#define RECORD 16384
/* OpenSSL keeps the chain of a client, at more than ten times its size. */
#define CLIENT_CHAIN_BYTES_MAX (32 << 10)
/* Response for browsers that send plain HTTP to a port with TLS. */
#define PLAIN_HTTP                                                                       \
    "HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n"

struct net_tls {
    SSL_CTX *ctx;
    int refs;
};

struct conn_tls {
    struct nm_list item; /* in tls_connections of the loop */
    struct net_conn *conn;
    SSL *ssl;
    BIO *from, *to;
    struct nm_buf early;
    struct net_tls *settings;
    char fault[200]; /* human-readable reason of a failure */
};

/* ---- settings ---------------------------------------------------------------------- */
static int tls_fail(struct nm_error *error, const char *what, const char *name)
{
    unsigned long code = ERR_peek_last_error(), first = ERR_peek_error();
    char reason[256] = "unknown reason";

    /* The first error in OpenSSL's queue has the system's error code; the last error only
     * refers to the first. */
    if (ERR_SYSTEM_ERROR(first))
        snprintf(reason, sizeof reason, "%s", strerror(ERR_GET_REASON(first)));
    else if (code)
        ERR_error_string_n(code, reason, sizeof reason);
    ERR_clear_error();
    return nm_fail(error, -EINVAL, "%s '%s': %s", what, name, reason);
}

static int tls_parse_version(const char *name)
{
    static const struct {
        const char *name;
        int version;
    } all[] = { { "", TLS1_2_VERSION },
                { "tls10", TLS1_VERSION },
                { "tls11", TLS1_1_VERSION },
                { "tls12", TLS1_2_VERSION },
                { "tls13", TLS1_3_VERSION } };

    for (size_t i = 0; i < NM_COUNT(all); i++)
        if (nm_streq(all[i].name, name))
            return all[i].version;
    return -1;
}

/* Removes the suites that combine CBC with SHA-256 or SHA-384 from the system's list.
 * Nomad does not offer them either, because of timing attacks on their padding. */
static int tls_remove_weak_ciphers(SSL_CTX *ctx, struct nm_error *error)
{
    _cleanup_(nm_buf_done) struct nm_buf list = { 0 };
    STACK_OF(SSL_CIPHER) *all = SSL_CTX_get_ciphers(ctx);
    bool has_weak = false;

    for (int i = 0; i < sk_SSL_CIPHER_num(all); i++) {
        const SSL_CIPHER *cipher = sk_SSL_CIPHER_value(all, i);
        int digest = SSL_CIPHER_get_digest_nid(cipher);

        if (digest == NID_sha256 || digest == NID_sha384)
            has_weak = true;
        else
            nm_buf_printf(&list, "%s:", SSL_CIPHER_get_name(cipher));
    }
    if (has_weak && SSL_CTX_set_cipher_list(ctx, nm_buf_cstr(&list)) != 1)
        return tls_fail(error, "cipher suites", "of the system");
    return 0;
}

/* Sets the cipher suites for versions before TLS 1.3 (those of 1.3 are always enabled).
 * `names` is a comma-separated list of standard names
 * ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256") or OpenSSL names. */
static int tls_set_ciphers(SSL_CTX *ctx, const char *names, struct nm_error *error)
{
    STACK_OF(SSL_CIPHER) *all = SSL_CTX_get_ciphers(ctx);
    struct nm_buf list = { 0 };
    char name[128];
    int r = 0;

    for (const char *p = names; r == 0 && *p; p += strspn(p, ", ")) {
        size_t n = strcspn(p, ", ");
        const SSL_CIPHER *found = NULL;

        snprintf(name, sizeof name, "%.*s", (int)n, p);
        for (int i = 0; i < sk_SSL_CIPHER_num(all) && !found; i++) {
            const SSL_CIPHER *c = sk_SSL_CIPHER_value(all, i);

            if (nm_streq(SSL_CIPHER_standard_name(c), name) ||
                nm_streq(SSL_CIPHER_get_name(c), name))
                found = c;
        }
        if (found)
            nm_buf_printf(&list, "%s%s", list.n ? ":" : "", SSL_CIPHER_get_name(found));
        else
            r = nm_fail(error, -EINVAL, "cipher suite '%s' is unknown or insecure", name);
        p += n;
    }
    if (r == 0 && SSL_CTX_set_cipher_list(ctx, nm_buf_cstr(&list)) != 1)
        r = tls_fail(error, "cipher suites", names);
    nm_buf_done(&list);
    return r;
}

static int tls_load_options(SSL_CTX *ctx, const struct net_tls_options *options,
                            struct nm_error *error)
{
    int version = tls_parse_version(options->min_version);

    ERR_clear_error(); /* ignore errors of earlier calls */
    if (version < 0)
        return nm_fail(error, -EINVAL,
                       "TLS version '%s': use tls10, tls11, tls12 or tls13",
                       options->min_version);
    SSL_CTX_set_min_proto_version(ctx, version);
    if (nm_empty(options->ciphers) && tls_remove_weak_ciphers(ctx, error) < 0)
        return -EINVAL;
    if (!nm_empty(options->ciphers) && tls_set_ciphers(ctx, options->ciphers, error) < 0)
        return -EINVAL;
    if (!nm_empty(options->cert_file) &&
        SSL_CTX_use_certificate_chain_file(ctx, options->cert_file) != 1)
        return tls_fail(error, "certificate", options->cert_file);
    if (!nm_empty(options->key_file) &&
        SSL_CTX_use_PrivateKey_file(ctx, options->key_file, SSL_FILETYPE_PEM) != 1)
        return tls_fail(error, "private key", options->key_file);
    if (!nm_empty(options->cert_file) && SSL_CTX_check_private_key(ctx) != 1)
        return tls_fail(error, "private key does not belong to the certificate",
                        options->key_file);
    if (!nm_empty(options->ca_file)) {
        if (SSL_CTX_load_verify_file(ctx, options->ca_file) != 1)
            return tls_fail(error, "certificates of authorities", options->ca_file);
        SSL_CTX_set_client_CA_list(ctx, SSL_load_client_CA_file(options->ca_file));
        net_revocation_enable(ctx);
    } else {
        const char *authorities = nm_authorities_find("");

        SSL_CTX_set_default_verify_paths(ctx);
        if (authorities && access(X509_get_default_cert_dir(), R_OK) < 0)
            SSL_CTX_load_verify_file(ctx, authorities);
    }
    return 0;
}

int net_tls_new(const struct net_tls_options *options, struct net_tls **ret,
                struct nm_error *reterr)
{
    SSL_CTX *ctx = SSL_CTX_new(TLS_method());
    int r = ctx ? tls_load_options(ctx, options, reterr)
                : nm_fail(reterr, -ENOMEM,
                          "OpenSSL cannot create a TLS context (out of memory)");

    if (r < 0) {
        SSL_CTX_free(ctx);
        return r;
    }
    SSL_CTX_set_mode(ctx, SSL_MODE_RELEASE_BUFFERS | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
    SSL_CTX_set_options(ctx, SSL_OP_NO_RENEGOTIATION | SSL_OP_CIPHER_SERVER_PREFERENCE |
                                 SSL_OP_IGNORE_UNEXPECTED_EOF);
    /* Without a session ID context, OpenSSL rejects clients that have a certificate and
     * resume a session. */
    SSL_CTX_set_session_id_context(ctx, (const unsigned char *)"nomad", 5);
    /* OpenSSL sends two tickets by default, and decodes the certificate of the client
     * again for each of them. */
    SSL_CTX_set_num_tickets(ctx, 1);
    /* Sessions resume only with tickets. The cache would keep 20,480 chains. */
    SSL_CTX_set_session_cache_mode(ctx, SSL_SESS_CACHE_OFF);
    nm_tls_limit_peers(ctx);
    *ret = nm_alloc(sizeof **ret);
    **ret = (struct net_tls){ ctx, 1 };
    return 0;
}

void net_tls_free(struct net_tls *tls)
{
    if (!tls || --tls->refs)
        return;
    SSL_CTX_free(tls->ctx);
    free(tls);
}

struct net_tls *tls_ref(struct net_tls *tls)
{
    tls->refs++;
    return tls;
}

bool tls_apply_settings(const struct net_tls *tls, void *context)
{
    X509 *certificate = SSL_CTX_get0_certificate(tls->ctx);
    EVP_PKEY *key = SSL_CTX_get0_privatekey(tls->ctx);
    X509_STORE *store = SSL_CTX_get_cert_store(tls->ctx);
    STACK_OF(X509) *chain = NULL;

    SSL_CTX_set_options(context, SSL_CTX_get_options(tls->ctx));
    SSL_CTX_set_min_proto_version(context, SSL_CTX_get_min_proto_version(tls->ctx));
    SSL_CTX_get0_chain_certs(tls->ctx, &chain);
    if (certificate && SSL_CTX_use_cert_and_key(context, certificate, key, chain, 1) != 1)
        return false;
    return tls_remove_weak_ciphers(context, NM_UNREAD) == 0 &&
           SSL_CTX_set1_chain_cert_store(context, store) == 1 &&
           SSL_CTX_set1_verify_cert_store(context, store) == 1;
}

bool tls_require_names(void *context, const char *names)
{
    _cleanup_free_ char *copy = nm_strdup(names);

    for (char *rest = copy; rest;) {
        const char *name = strsep(&rest, ",");

        if (!*name ||
            X509_VERIFY_PARAM_add1_host(SSL_CTX_get0_param(context), name, 0) != 1)
            return false;
    }
    return true;
}

/* ---- connections ------------------------------------------------------------------- */
static struct conn_tls *conn_tls_new(struct net_conn *conn, struct net_tls *tls)
{
    struct conn_tls *conn_tls = nm_alloc(sizeof *conn_tls);
    struct net_loop *loop = conn_stream(conn)->h.loop->data;

    nm_list_add(&loop->tls_connections, &conn_tls->item);
    conn_tls->conn = conn;
    conn_tls->ssl = SSL_new(tls->ctx);
    conn_tls->from = BIO_new(BIO_s_mem());
    conn_tls->to = BIO_new(BIO_s_mem());
    assert(conn_tls->ssl && conn_tls->from && conn_tls->to);
    BIO_set_mem_eof_return(conn_tls->from, -1);
    BIO_set_mem_eof_return(conn_tls->to, -1);
    SSL_set_bio(conn_tls->ssl, conn_tls->from, conn_tls->to);
    conn_tls->settings = tls;
    tls->refs++;
    conn_set_tls(conn, conn_tls);
    return conn_tls;
}

void tls_done(struct conn_tls *tls)
{
    if (!tls)
        return;
    nm_list_del(&tls->item);
    SSL_free(tls->ssl);
    nm_buf_done(&tls->early);
    net_tls_free(tls->settings);
    free(tls);
}

static bool tls_peer_can_be_revoked(const SSL *ssl, X509_STORE *store)
{
    STACK_OF(X509) *chain = SSL_get0_verified_chain(ssl);

    if (SSL_get_verify_mode(ssl) == SSL_VERIFY_NONE)
        return false;
    /* An unfinished handshake would use the old lists, and a resumed session has no
     * chain. */
    if (!chain)
        return net_revocation_applies(store, NULL);
    for (int i = 0; i < sk_X509_num(chain); i++)
        if (net_revocation_applies(store, sk_X509_value(chain, i)))
            return true;
    return false;
}

void net_tls_close_revoked(struct net_loop *loop, const struct net_tls *tls)
{
    NM_LIST_EACH (item, &loop->tls_connections) {
        struct conn_tls *conn_tls = NM_CONTAINER(item, struct conn_tls, item);

        if (tls_peer_can_be_revoked(conn_tls->ssl, SSL_CTX_get_cert_store(tls->ctx)))
            net_close(conn_tls->conn);
    }
}

/* Sends the output of OpenSSL. */
static void tls_flush(struct net_conn *conn, struct conn_tls *tls)
{
    char *p;
    long n = BIO_get_mem_data(tls->to, &p);

    if (n <= 0)
        return;
    conn_write_raw(conn, p, (size_t)n);
    if ((size_t)n <= OUTPUT_KEPT_MAX) {
        (void)BIO_reset(tls->to);
        return;
    }
    /* A BIO never shrinks, and each later reset would overwrite all its memory. */
    tls->to = BIO_new(BIO_s_mem());
    assert(tls->to);
    SSL_set0_wbio(tls->ssl, tls->to);
}

static int tls_write_plain(struct conn_tls *tls, const uint8_t *data, size_t size)
{
    while (size) {
        int k = SSL_write(tls->ssl, data, (int)NM_MIN(size, RECORD));

        if (k <= 0)
            return -EIO;
        data += k;
        size -= (size_t)k;
    }
    return 0;
}

static bool tls_alert_is_about_certificate(int alert)
{
    return alert == SSL_AD_UNKNOWN_CA || alert == SSL_AD_CERTIFICATE_REQUIRED ||
           (alert >= SSL_AD_BAD_CERTIFICATE && alert <= SSL_AD_CERTIFICATE_UNKNOWN);
}

/* Records why TLS failed and whose certificate caused it. The peer rejects our
 * certificate with an alert, which with TLS 1.3 arrives after our side has completed the
 * handshake. */
static void tls_record_error(struct conn_tls *tls)
{
    unsigned long code = ERR_peek_error();
    int reason = ERR_GET_REASON(code);
    long verify = SSL_get_verify_result(tls->ssl);

    if (reason > SSL_AD_REASON_OFFSET)
        snprintf(tls->fault, sizeof tls->fault, "the peer %s: %s",
                 tls_alert_is_about_certificate(reason - SSL_AD_REASON_OFFSET)
                     ? "does not trust the certificate of this agent"
                     : "ended TLS",
                 nm_s(ERR_reason_error_string(code)));
    else if (reason == SSL_R_PEER_DID_NOT_RETURN_A_CERTIFICATE)
        snprintf(tls->fault, sizeof tls->fault, "the peer presents no certificate");
    else if (reason == SSL_R_EXCESSIVE_MESSAGE_SIZE)
        snprintf(tls->fault, sizeof tls->fault,
                 "the certificate chain or the handshake of the peer is too long");
    else if (reason == SSL_R_UNSUPPORTED_ELLIPTIC_CURVE)
        snprintf(tls->fault, sizeof tls->fault,
                 "a certificate of the peer does not use a named elliptic curve");
    else if (reason == SSL_R_CERTIFICATE_VERIFY_FAILED)
        snprintf(tls->fault, sizeof tls->fault,
                 "the certificate of the peer is not trusted: %s",
                 X509_verify_cert_error_string(verify));
}

/* Continues the handshake. Returns 1 if it is complete, 0 if it needs more input, or a
 * negative error. */
static int tls_continue_handshake(struct net_conn *conn, struct conn_tls *tls)
{
    int r, why;

    if (SSL_is_init_finished(tls->ssl))
        return 1;
    ERR_clear_error();
    r = SSL_do_handshake(tls->ssl);
    if (r == 1) {
        tls_write_plain(tls, tls->early.p, tls->early.n);
        nm_buf_done(&tls->early);
        tls_flush(conn, tls);
        return 1;
    }
    why = SSL_get_error(tls->ssl, r);
    tls_flush(conn, tls);
    if (why == SSL_ERROR_WANT_READ)
        return 0;
    if (ERR_GET_REASON(ERR_peek_error()) == SSL_R_HTTP_REQUEST)
        conn_write_raw(conn, PLAIN_HTTP, sizeof PLAIN_HTTP - 1);
    tls_record_error(tls);
    ERR_clear_error();
    return -EPROTO;
}

int tls_input(struct net_conn *conn, struct conn_tls *tls, const void *data, size_t size,
              struct nm_buf *in)
{
    int r;

    if (size)
        BIO_write(tls->from, data, (int)size);
    r = tls_continue_handshake(conn, tls);
    if (r <= 0)
        return r;
    for (;;) {
        int k;

        nm_buf_reserve(in, RECORD);
        /* SSL_get_error() would report an error that other code has left in the queue. */
        ERR_clear_error();
        k = SSL_read(tls->ssl, in->p + in->n, RECORD);
        if (k <= 0) {
            int why = SSL_get_error(tls->ssl, k);

            tls_flush(conn, tls);
            if (why == SSL_ERROR_SSL)
                tls_record_error(tls);
            ERR_clear_error();
            return why == SSL_ERROR_WANT_READ     ? 0
                   : why == SSL_ERROR_ZERO_RETURN ? 1
                                                  : -EPROTO;
        }
        in->n += (size_t)k;
    }
}

int tls_output(struct net_conn *conn, struct conn_tls *tls, const void *data, size_t size)
{
    int r = 0;

    if (SSL_is_init_finished(tls->ssl)) {
        r = tls_write_plain(tls, data, size);
        tls_flush(conn, tls);
    } else {
        nm_buf_put(&tls->early, data, size); /* [T1] */
    }
    return r;
}

bool tls_has_pending(const struct conn_tls *tls)
{
    return tls->early.n > 0;
}

void tls_finish(struct net_conn *conn, struct conn_tls *tls)
{
    if (SSL_is_init_finished(tls->ssl))
        SSL_shutdown(tls->ssl);
    tls_flush(conn, tls);
}

void net_tls_accept(struct net_conn *conn, struct net_tls *tls, bool ask)
{
    struct conn_tls *conn_tls = conn_tls_new(conn, tls);

    SSL_set_accept_state(conn_tls->ssl);
    SSL_set_max_cert_list(conn_tls->ssl, CLIENT_CHAIN_BYTES_MAX);
    SSL_set_verify(
        conn_tls->ssl,
        ask ? SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT : SSL_VERIFY_NONE, NULL);
    conn_reread_as_tls(conn, conn_tls);
}

void tls_push_input(struct conn_tls *tls, const void *data, size_t size)
{
    BIO_write(tls->from, data, (int)size);
}

/* Returns true for an IP address, which must not be sent as the server name (RFC 6066,
 * 3). */
static bool tls_name_is_address(const char *name)
{
    return strchr(name, ':') || name[strspn(name, "0123456789.")] == '\0';
}

void net_tls_connect(struct net_conn *conn, struct net_tls *tls, const char *name)
{
    struct conn_tls *conn_tls = conn_tls_new(conn, tls);

    SSL_set_connect_state(conn_tls->ssl);
    SSL_set_verify(conn_tls->ssl, SSL_VERIFY_PEER, NULL);
    if (!nm_empty(name) && !tls_name_is_address(name))
        SSL_set_tlsext_host_name(conn_tls->ssl, name);
    if (!nm_empty(name))
        SSL_set1_host(conn_tls->ssl, name);
    tls_continue_handshake(conn, conn_tls);
}

const char *net_tls_error_text(const struct net_conn *conn)
{
    struct conn_tls *tls = conn_tls(conn);

    if (!tls || *tls->fault)
        return tls ? tls->fault : "";
    return SSL_is_init_finished(tls->ssl)
               ? ""
               : "the peer does not use TLS, but this agent does";
}

bool net_tls_peer_has_name(const struct net_conn *conn, const char *name)
{
    struct conn_tls *tls = conn_tls(conn);
    X509 *cert = tls ? SSL_get1_peer_certificate(tls->ssl) : NULL;
    bool yes = cert && X509_check_host(cert, name, 0, 0, NULL) == 1;

    X509_free(cert);
    return yes;
}

bool net_tls_get_own(const struct net_tls *tls, const char *region,
                     struct cert_holder *ret)
{
    X509 *certificate = SSL_CTX_get0_certificate(tls->ctx);

    return certificate && holder_read(certificate, region, ret);
}

bool net_tls_get_peer(const struct net_conn *conn, const char *region,
                      struct cert_holder *ret)
{
    struct conn_tls *tls = conn_tls(conn);
    X509 *certificate = tls ? SSL_get0_peer_certificate(tls->ssl) : NULL;

    return certificate && holder_read(certificate, region, ret);
}
