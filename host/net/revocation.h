/* SPDX-License-Identifier: Apache-2.0 */
/* Rejects the certificates that a revocation list in the file of authorities names.
 *
 * The operator controls this file, so the signatures and dates of lists are not checked.
 * An authority needs no list, and an outdated list does not stop the cluster. */
#ifndef NET_REVOCATION_H
#define NET_REVOCATION_H

struct net_loop;
struct net_tls;
struct x509_st;
struct x509_store_ctx_st;
struct x509_store_st;

/* Makes an SSL_CTX apply the lists in its store. */
void net_revocation_enable(void *context);

/* Works as a verification callback of OpenSSL, with the lists in the context's store. */
int net_revocation_verify(int is_valid, struct x509_store_ctx_st *context);
/* Returns true if a list in the store names the certificate. For NULL, which means an
 * unknown certificate, returns true if the store has any list. */
bool net_revocation_applies(struct x509_store_st *store, struct x509_st *certificate);
/* Closes each connection whose peer can have a certificate that `tls` revokes. */
void net_tls_close_revoked(struct net_loop *loop, const struct net_tls *tls);

#endif
