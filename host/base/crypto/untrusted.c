/* SPDX-License-Identifier: Apache-2.0 */
#include "base/crypto/untrusted.h"

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>

#define DH_BITS_MAX 4096
/* A key update has 27 bytes, and never reaches the limits of the protocol above TLS. A
 * real peer needs one for about 360 GB (RFC 8446, 5.5). */
#define KEY_UPDATES_MAX 256
/* One call of OpenSSL continues to read as long as the peer sends no application data,
 * for example only HelloRequest or session tickets. A handshake has about 20 events. */
#define CONTROL_EVENTS_MAX 2048
/* OpenSSL compares each key share with each group. A real ClientHello has up to 2 KB, and
 * a ticket with the certificate of the client. */
#define CLIENT_HELLO_BYTES_MAX (16 << 10)
#define PEM_BYTES_MAX (128 << 10)

typedef int security_callback(const SSL *ssl, const SSL_CTX *context, int operation,
                              int bits, int nid, void *object, void *arg);

/* Searches for the OIDs prime-field and characteristic-two-field. Only the definition of
 * a curve contains them, and BER has no other encoding for their content. */
static bool der_defines_curve(const void *der, size_t size)
{
    return memmem(der, size, "\x2a\x86\x48\xce\x3d\x01\x01", 7) ||
           memmem(der, size, "\x2a\x86\x48\xce\x3d\x01\x02", 7);
}

/* Returns true if a certificate names a revocation list relative to its issuer, which
 * RFC 5280, 4.2.1.13 discourages. The certificate must not define a curve. */
static bool der_has_relative_name(const uint8_t *der, size_t size)
{
    bool is_found = false;
    CRL_DIST_POINTS *points;
    X509 *certificate;

    if (!memmem(der, size, "\x55\x1d\x1f", 3)) /* the OID cRLDistributionPoints */
        return false;
    ERR_set_mark();
    certificate = d2i_X509(NULL, &der, (long)size);
    points = certificate
                 ? X509_get_ext_d2i(certificate, NID_crl_distribution_points, NULL, NULL)
                 : NULL;
    for (int i = 0; i < sk_DIST_POINT_num(points); i++) {
        const DIST_POINT_NAME *name = sk_DIST_POINT_value(points, i)->distpoint;

        is_found |= name && name->type == 1; /* nameRelativeToCRLIssuer */
    }
    CRL_DIST_POINTS_free(points);
    X509_free(certificate);
    ERR_pop_to_mark();
    return is_found;
}

/* Returns true for a key in PKCS #8 that is not RSA and has no named curve. BER can split
 * the inner key into pieces, which hide a curve from a search in the whole block. */
static bool der_is_expensive_key(const uint8_t *der, size_t size)
{
    PKCS8_PRIV_KEY_INFO *key = d2i_PKCS8_PRIV_KEY_INFO(NULL, &der, (long)size);
    bool is_expensive = false;
    const ASN1_OBJECT *algorithm;
    const uint8_t *inner;
    int inner_size;

    if (key && PKCS8_pkey_get0(&algorithm, &inner, &inner_size, NULL, key))
        is_expensive = (OBJ_obj2nid(algorithm) != NID_rsaEncryption &&
                        OBJ_obj2nid(algorithm) != NID_X9_62_id_ecPublicKey) ||
                       (inner_size > 0 && der_defines_curve(inner, (size_t)inner_size));
    PKCS8_PRIV_KEY_INFO_free(key);
    return is_expensive;
}

bool nm_pem_is_safe(const void *text, size_t size)
{
    BIO *input = size && size <= PEM_BYTES_MAX ? BIO_new_mem_buf(text, (int)size) : NULL;
    bool is_safe = input || !size;

    /* Some readers of OpenSSL skip a malformed block, so this loop continues too. */
    for (int count = 0; is_safe && input && !BIO_eof(input); count++) {
        char *name = NULL, *header = NULL;
        unsigned char *der = NULL;
        long length = 0;

        if (PEM_read_bio(input, &name, &header, &der, &length) == 1)
            is_safe = count < NM_CHAIN_CERTIFICATES_MAX && !*header &&
                      !nm_streq(name, PEM_STRING_PKCS8) && /* encrypted */
                      !der_defines_curve(der, (size_t)length) &&
                      !der_is_expensive_key(der, (size_t)length) &&
                      !der_has_relative_name(der, (size_t)length);
        else
            is_safe = count <= NM_CHAIN_CERTIFICATES_MAX;
        OPENSSL_free(name);
        OPENSSL_free(header);
        OPENSSL_clear_free(der, (size_t)length);
    }
    BIO_free(input);
    ERR_clear_error();
    return is_safe;
}

/* Returns the offset after a vector whose length has `width` bytes (RFC 8446, 3.4). */
static size_t message_skip_vector(const uint8_t *message, size_t size, size_t offset,
                                  size_t width)
{
    size_t length = 0;

    for (size_t i = offset; i < offset + width && i < size; i++)
        length = length << 8 | message[i];
    return offset + width + length;
}

/* Returns the reason for which a handshake message is refused, or 0. For the layout of
 * the message Certificate, see RFC 8446, 4.4.2 and RFC 5246, 7.4.2. */
static int message_check(const uint8_t *message, size_t size, int version)
{
    size_t offset = SSL3_HM_HEADER_LENGTH, count = 0;

    if (message[0] == SSL3_MT_CLIENT_HELLO && size > CLIENT_HELLO_BYTES_MAX)
        return SSL_R_EXCESSIVE_MESSAGE_SIZE;
    if (message[0] != SSL3_MT_CERTIFICATE)
        return 0;
    if (der_defines_curve(message, size))
        return SSL_R_UNSUPPORTED_ELLIPTIC_CURVE;
    if (version == TLS1_3_VERSION)
        offset = message_skip_vector(message, size, offset, 1);
    for (offset += 3; offset < size;) {
        size_t start = offset + 3;

        offset = message_skip_vector(message, size, offset, 3);
        if (++count > NM_CHAIN_CERTIFICATES_MAX)
            return SSL_R_EXCESSIVE_MESSAGE_SIZE;
        if (offset <= size && der_has_relative_name(message + start, offset - start))
            return SSL_R_BAD_EXTENSION;
        if (version == TLS1_3_VERSION)
            offset = message_skip_vector(message, size, offset, 2);
    }
    return 0;
}

/* Returns true for a record without application data, and for a handshake message.
 * OpenSSL itself limits consecutive empty records. */
static bool tls_event_is_control(int type, const uint8_t *data, size_t size)
{
    if (type == SSL3_RT_HEADER || type == SSL3_RT_INNER_CONTENT_TYPE)
        return size && data[0] != SSL3_RT_APPLICATION_DATA;
    return type == SSL3_RT_HANDSHAKE;
}

/* OpenSSL calls no other function between the receipt and the decoding of a message. This
 * one cannot return an error, so it overwrites the message, which OpenSSL then refuses.
 * `arg` has two counters: control events in the low 16 bits, and key updates above. */
static void tls_on_message(int is_sent, int version, int type, const void *data,
                           size_t size, SSL *ssl, void *arg)
{
    uint8_t *message = (uint8_t *)(uintptr_t)data;
    uintptr_t event_count = (uintptr_t)arg & 0xffff, update_count = (uintptr_t)arg >> 16;
    int reason = 0;

    if (is_sent || !tls_event_is_control(type, message, size))
        return;
    if (++event_count > CONTROL_EVENTS_MAX) {
        /* Some messages have no content to overwrite. This flag ends the reading. */
        ERR_raise(ERR_LIB_SSL, SSL_R_EXCESSIVE_MESSAGE_SIZE);
        SSL_set_shutdown(ssl, SSL_get_shutdown(ssl) | SSL_RECEIVED_SHUTDOWN);
        return;
    }
    if (type == SSL3_RT_HANDSHAKE && size > SSL3_HM_HEADER_LENGTH) {
        update_count += message[0] == SSL3_MT_KEY_UPDATE;
        reason = update_count > KEY_UPDATES_MAX ? SSL_R_TOO_MANY_KEY_UPDATES
                                                : message_check(message, size, version);
    }
    SSL_set_msg_callback_arg(ssl, (void *)(update_count << 16 | event_count));
    if (!reason)
        return;
    ERR_raise(ERR_LIB_SSL, reason);
    memset(message + SSL3_HM_HEADER_LENGTH, 0xff, size - SSL3_HM_HEADER_LENGTH);
}

/* Refuses large finite fields, which cost a peer nothing (CVE-2002-20001). `arg` is the
 * previous callback, which applies the security level of the system. */
static int tls_check_security(const SSL *ssl, const SSL_CTX *context, int operation,
                              int bits, int nid, void *object, void *arg)
{
    security_callback *previous = (security_callback *)(uintptr_t)arg;

    if ((operation & SSL_SECOP_OTHER_TYPE) == SSL_SECOP_OTHER_CURVE &&
        (nid == NID_ffdhe4096 || nid == NID_ffdhe6144 || nid == NID_ffdhe8192))
        return 0;
    if (operation == SSL_SECOP_TMP_DH && object &&
        EVP_PKEY_get_bits(object) > DH_BITS_MAX)
        return 0;
    return previous(ssl, context, operation, bits, nid, object, NULL);
}

void nm_tls_limit_peers(void *context)
{
    SSL_CTX_set_msg_callback(context, tls_on_message);
    SSL_CTX_set_msg_callback_arg(context, NULL);
    /* A server skips the early data that it rejects, and counts no empty records. */
    SSL_CTX_set_recv_max_early_data(context, 0);
    SSL_CTX_set0_security_ex_data(
        context, (void *)(uintptr_t)SSL_CTX_get_security_callback(context));
    SSL_CTX_set_security_callback(context, tls_check_security);
#ifdef SSL_OP_NO_RX_CERTIFICATE_COMPRESSION /* would hide a chain from tls_on_message()  \
                                             */
    SSL_CTX_set_options(context, SSL_OP_NO_RX_CERTIFICATE_COMPRESSION);
#endif
}
