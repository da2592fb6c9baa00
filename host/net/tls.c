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

#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <unistd.h>

#include "base/crypto/authorities.h"

#define RECORD 16384
/* Response for browsers that send plain HTTP to a port with TLS. */
#define PLAIN_HTTP                                                                       \
    "HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n"

struct net_tls {
    SSL_CTX *ctx;
    int refs;
};

struct conn_tls {
    SSL *ssl;
    BIO *from, *to;
    struct nm_buf early;
    struct net_tls *settings;
    char fault[200]; /* human-readable reason of a failure */
};

/* ---- settings ---------------------------------------------------------------------- */
static int tls_fail(struct nm_error *e, const char *what, const char *name)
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
    return nm_fail(e, -EINVAL, "%s '%s': %s", what, name, reason);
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
static int tls_remove_weak_ciphers(SSL_CTX *ctx, struct nm_error *e)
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
        return tls_fail(e, "cipher suites", "of the system");
    return 0;
}

/* Sets the cipher suites for versions before TLS 1.3 (those of 1.3 are always enabled).
 * `names` is a comma-separated list of standard names
 * ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256") or OpenSSL names. */
static int tls_set_ciphers(SSL_CTX *ctx, const char *names, struct nm_error *e)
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
            r = nm_fail(e, -EINVAL, "cipher suite '%s' is unknown or insecure", name);
        p += n;
    }
    if (r == 0 && SSL_CTX_set_cipher_list(ctx, nm_buf_cstr(&list)) != 1)
        r = tls_fail(e, "cipher suites", names);
    nm_buf_done(&list);
    return r;
}

static int tls_load_options(SSL_CTX *ctx, const struct net_tls_options *o,
                            struct nm_error *e)
{
    int version = tls_parse_version(o->min_version);

    ERR_clear_error(); /* ignore errors of earlier calls */
    if (version < 0)
        return nm_fail(e, -EINVAL, "TLS version '%s': use tls10, tls11, tls12 or tls13",
                       o->min_version);
    SSL_CTX_set_min_proto_version(ctx, version);
    if (nm_empty(o->ciphers) && tls_remove_weak_ciphers(ctx, e) < 0)
        return -EINVAL;
    if (!nm_empty(o->ciphers) && tls_set_ciphers(ctx, o->ciphers, e) < 0)
        return -EINVAL;
    if (!nm_empty(o->cert_file) &&
        SSL_CTX_use_certificate_chain_file(ctx, o->cert_file) != 1)
        return tls_fail(e, "certificate", o->cert_file);
    if (!nm_empty(o->key_file) &&
        SSL_CTX_use_PrivateKey_file(ctx, o->key_file, SSL_FILETYPE_PEM) != 1)
        return tls_fail(e, "private key", o->key_file);
    if (!nm_empty(o->cert_file) && SSL_CTX_check_private_key(ctx) != 1)
        return tls_fail(e, "private key does not belong to the certificate", o->key_file);
    if (!nm_empty(o->ca_file)) {
        if (SSL_CTX_load_verify_file(ctx, o->ca_file) != 1)
            return tls_fail(e, "certificates of authorities", o->ca_file);
        SSL_CTX_set_client_CA_list(ctx, SSL_load_client_CA_file(o->ca_file));
    } else {
        const char *authorities = nm_authorities_find("");

        SSL_CTX_set_default_verify_paths(ctx);
        if (authorities && access(X509_get_default_cert_dir(), R_OK) < 0)
            SSL_CTX_load_verify_file(ctx, authorities);
    }
    return 0;
}

int net_tls_new(const struct net_tls_options *o, struct net_tls **ret,
                struct nm_error *reterr)
{
    SSL_CTX *ctx = SSL_CTX_new(TLS_method());
    int r = ctx ? tls_load_options(ctx, o, reterr)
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
    *ret = nm_alloc(sizeof **ret);
    **ret = (struct net_tls){ ctx, 1 };
    return 0;
}

void net_tls_free(struct net_tls *t)
{
    if (!t || --t->refs)
        return;
    SSL_CTX_free(t->ctx);
    free(t);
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
static struct conn_tls *conn_tls_new(struct net_conn *c, struct net_tls *t)
{
    struct conn_tls *s = nm_alloc(sizeof *s);

    s->ssl = SSL_new(t->ctx);
    s->from = BIO_new(BIO_s_mem());
    s->to = BIO_new(BIO_s_mem());
    assert(s->ssl && s->from && s->to);
    BIO_set_mem_eof_return(s->from, -1);
    BIO_set_mem_eof_return(s->to, -1);
    SSL_set_bio(s->ssl, s->from, s->to);
    s->settings = t;
    t->refs++;
    conn_set_tls(c, s);
    return s;
}

void tls_done(struct conn_tls *s)
{
    if (!s)
        return;
    SSL_free(s->ssl);
    nm_buf_done(&s->early);
    net_tls_free(s->settings);
    free(s);
}

/* Sends the output of OpenSSL. */
static void tls_flush(struct net_conn *c, struct conn_tls *s)
{
    char *p;
    long n = BIO_get_mem_data(s->to, &p);

    if (n > 0) {
        conn_write_raw(c, p, (size_t)n);
        (void)BIO_reset(s->to);
    }
}

static int tls_write_plain(struct conn_tls *s, const uint8_t *p, size_t n)
{
    while (n) {
        int k = SSL_write(s->ssl, p, (int)NM_MIN(n, RECORD));

        if (k <= 0)
            return -EIO;
        p += k;
        n -= (size_t)k;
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
static void tls_record_error(struct conn_tls *s)
{
    unsigned long code = ERR_peek_error();
    int reason = ERR_GET_REASON(code);
    long verify = SSL_get_verify_result(s->ssl);

    if (reason > SSL_AD_REASON_OFFSET)
        snprintf(s->fault, sizeof s->fault, "the peer %s: %s",
                 tls_alert_is_about_certificate(reason - SSL_AD_REASON_OFFSET)
                     ? "does not trust the certificate of this agent"
                     : "ended TLS",
                 nm_s(ERR_reason_error_string(code)));
    else if (reason == SSL_R_PEER_DID_NOT_RETURN_A_CERTIFICATE)
        snprintf(s->fault, sizeof s->fault, "the peer presents no certificate");
    else if (reason == SSL_R_CERTIFICATE_VERIFY_FAILED)
        snprintf(s->fault, sizeof s->fault,
                 "the certificate of the peer is not trusted: %s",
                 X509_verify_cert_error_string(verify));
}

/* Continues the handshake. Returns 1 if it is complete, 0 if it needs more input, or a
 * negative error. */
static int tls_continue_handshake(struct net_conn *c, struct conn_tls *s)
{
    int r, why;

    if (SSL_is_init_finished(s->ssl))
        return 1;
    ERR_clear_error();
    r = SSL_do_handshake(s->ssl);
    if (r == 1) {
        tls_write_plain(s, s->early.p, s->early.n);
        nm_buf_done(&s->early);
        tls_flush(c, s);
        return 1;
    }
    why = SSL_get_error(s->ssl, r);
    tls_flush(c, s);
    if (why == SSL_ERROR_WANT_READ)
        return 0;
    if (ERR_GET_REASON(ERR_peek_error()) == SSL_R_HTTP_REQUEST)
        conn_write_raw(c, PLAIN_HTTP, sizeof PLAIN_HTTP - 1);
    tls_record_error(s);
    ERR_clear_error();
    return -EPROTO;
}

int tls_input(struct net_conn *c, struct conn_tls *s, const void *p, size_t n,
              struct nm_buf *in)
{
    int r;

    if (n)
        BIO_write(s->from, p, (int)n);
    r = tls_continue_handshake(c, s);
    if (r <= 0)
        return r;
    for (;;) {
        int k;

        nm_buf_reserve(in, RECORD);
        /* SSL_get_error() would report an error that other code has left in the queue. */
        ERR_clear_error();
        k = SSL_read(s->ssl, in->p + in->n, RECORD);
        if (k <= 0) {
            int why = SSL_get_error(s->ssl, k);

            tls_flush(c, s);
            if (why == SSL_ERROR_SSL)
                tls_record_error(s);
            ERR_clear_error();
            return why == SSL_ERROR_WANT_READ     ? 0
                   : why == SSL_ERROR_ZERO_RETURN ? 1
                                                  : -EPROTO;
        }
        in->n += (size_t)k;
    }
}

int tls_output(struct net_conn *c, struct conn_tls *s, const void *p, size_t n)
{
    int r = 0;

    if (SSL_is_init_finished(s->ssl)) {
        r = tls_write_plain(s, p, n);
        tls_flush(c, s);
    } else {
        nm_buf_put(&s->early, p, n); /* [T1] */
    }
    return r;
}

bool tls_has_pending(const struct conn_tls *s)
{
    return s->early.n > 0;
}

void tls_finish(struct net_conn *c, struct conn_tls *s)
{
    if (SSL_is_init_finished(s->ssl))
        SSL_shutdown(s->ssl);
    tls_flush(c, s);
}

void net_tls_accept(struct net_conn *c, struct net_tls *t, bool ask)
{
    struct conn_tls *s = conn_tls_new(c, t);

    SSL_set_accept_state(s->ssl);
    SSL_set_verify(
        s->ssl, ask ? SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT : SSL_VERIFY_NONE,
        NULL);
    conn_reread_as_tls(c, s);
}

void tls_push_input(struct conn_tls *s, const void *p, size_t n)
{
    BIO_write(s->from, p, (int)n);
}

/* Returns true for an IP address, which must not be sent as the server name (RFC 6066,
 * 3). */
static bool tls_name_is_address(const char *name)
{
    return strchr(name, ':') || name[strspn(name, "0123456789.")] == '\0';
}

void net_tls_connect(struct net_conn *c, struct net_tls *t, const char *name)
{
    struct conn_tls *s = conn_tls_new(c, t);

    SSL_set_connect_state(s->ssl);
    SSL_set_verify(s->ssl, SSL_VERIFY_PEER, NULL);
    if (!nm_empty(name) && !tls_name_is_address(name))
        SSL_set_tlsext_host_name(s->ssl, name);
    if (!nm_empty(name))
        SSL_set1_host(s->ssl, name);
    tls_continue_handshake(c, s);
}

const char *net_tls_error_text(const struct net_conn *c)
{
    struct conn_tls *s = conn_tls(c);

    if (!s || *s->fault)
        return s ? s->fault : "";
    return SSL_is_init_finished(s->ssl)
               ? ""
               : "the peer does not use TLS, but this agent does";
}

bool net_tls_peer_has_name(const struct net_conn *c, const char *name)
{
    struct conn_tls *s = conn_tls(c);
    X509 *cert = s ? SSL_get1_peer_certificate(s->ssl) : NULL;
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

bool net_tls_get_peer(const struct net_conn *c, const char *region,
                      struct cert_holder *ret)
{
    struct conn_tls *s = conn_tls(c);
    X509 *certificate = s ? SSL_get0_peer_certificate(s->ssl) : NULL;

    return certificate && holder_read(certificate, region, ret);
}
