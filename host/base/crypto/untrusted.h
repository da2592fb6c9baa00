/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the work of OpenSSL for the certificates and handshakes of untrusted peers.
 *
 * OpenSSL decodes the key of each certificate before it verifies anything. A key that
 * defines its own elliptic curve can take 0.2 seconds, because a compressed point needs a
 * square root modulo a prime of the sender's choice. RFC 5480, 2.1.1 forbids such keys,
 * and Nomad refuses them too. For a private key of DSA or Diffie-Hellman, OpenSSL
 * computes a power of any size. For each revocation list with a relative name, it copies
 * the name of the issuer, so time and memory grow with the square of a certificate. */
#ifndef NM_UNTRUSTED_H
#define NM_UNTRUSTED_H

#include "base/base.h"

#define NM_CHAIN_CERTIFICATES_MAX 16
#define NM_UNSAFE_CHAIN_TEXT                                                             \
    "the chain is too long, does not use named curves, or has a revocation list with a " \
    "relative name"

/* Returns false if a PEM text has such a key or certificate, an encrypted block, more
 * than NM_CHAIN_CERTIFICATES_MAX blocks, or more than 128 KiB. Private keys in PKCS #8
 * must be RSA or ECDSA. Call it before the text is decoded. */
bool nm_pem_is_safe(const void *text, size_t size);

/* Makes an SSL_CTX refuse chains with such certificates or with more of them, expensive
 * Diffie-Hellman groups, and floods of anything but application data. For a chain, the
 * first error is then SSL_R_UNSUPPORTED_ELLIPTIC_CURVE, SSL_R_BAD_EXTENSION or
 * SSL_R_EXCESSIVE_MESSAGE_SIZE. Call it only once for each context. */
void nm_tls_limit_peers(void *context);

#endif
