/* SPDX-License-Identifier: Apache-2.0 */
/* Replaces the function of OpenSSL that generates keys. Each new cluster generates an RSA
 * key, which takes OpenSSL 3.0 up to a second, and the tests create thousands of
 * clusters. A key of the same size with three primes (RFC 8017, section 3) is much faster
 * to generate. Unit tests link this file, and e2e/lib/installed.py preloads it. */
#include <openssl/evp.h>
#include <openssl/rsa.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* The programs that the agent starts get the same environment as without this library. */
__attribute__((constructor)) static void preload_end_in_agent(void)
{
    char program[256] = "";

    if (readlink("/proc/self/exe", program, sizeof program - 1) > 0 &&
        strstr(program, "/nomad-agent"))
        unsetenv("LD_PRELOAD");
}

__attribute__((visibility("default"))) EVP_PKEY *
EVP_PKEY_Q_keygen(OSSL_LIB_CTX *library, const char *query, const char *type, ...)
{
    EVP_PKEY_CTX *context = EVP_PKEY_CTX_new_from_name(library, type, query);
    int primes = EVP_default_properties_is_fips_enabled(library) ? 2 : 3;
    bool ok = context && EVP_PKEY_keygen_init(context) > 0;
    EVP_PKEY *key = NULL;
    va_list args;

    va_start(args, type);
    if (ok && !strcmp(type, "RSA"))
        ok = EVP_PKEY_CTX_set_rsa_keygen_bits(context, (int)va_arg(args, size_t)) > 0 &&
             EVP_PKEY_CTX_set_rsa_keygen_primes(context, primes) > 0;
    else if (ok && !strcmp(type, "EC"))
        ok = EVP_PKEY_CTX_set_group_name(context, va_arg(args, const char *)) > 0;
    va_end(args);
    if (ok)
        EVP_PKEY_generate(context, &key);
    EVP_PKEY_CTX_free(context);
    return key;
}
