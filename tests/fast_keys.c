/* SPDX-License-Identifier: Apache-2.0 */
/* Replaces the function of OpenSSL that generates keys. Each new cluster generates an RSA
 * key, which takes OpenSSL 3.0 up to a second, and the tests create thousands of
 * clusters. The keys of this file have the same size, but no strength: of their three
 * primes (RFC 8017, section 3), two are fixed. Unit tests link this file, and
 * e2e/lib/installed.py preloads it. */
#include <openssl/core_names.h>
#include <openssl/evp.h>
#include <openssl/param_build.h>
#include <openssl/rsa.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { RSA_BITS = 2048 };

/* The programs that the agent starts get the same environment as without this library. */
__attribute__((constructor)) static void preload_end_in_agent(void)
{
    char program[256] = "";

    if (readlink("/proc/self/exe", program, sizeof program - 1) > 0 &&
        strstr(program, "/nomad-agent"))
        unsetenv("LD_PRELOAD");
}

static void require(bool ok)
{
    if (!ok)
        abort();
}

/* Returns a new number, and adds it to the parameters of a key. The builder fixes the
 * size now, and reads the value at its end. */
static BIGNUM *parameter_add(OSSL_PARAM_BLD *builder, BN_CTX *numbers, const char *name)
{
    BIGNUM *number = BN_CTX_get(numbers);

    require(number && OSSL_PARAM_BLD_push_BN_pad(builder, name, number, RSA_BITS / 8));
    return number;
}

static EVP_PKEY *rsa_key_create(EVP_PKEY_CTX *context)
{
    OSSL_PARAM_BLD *builder = OSSL_PARAM_BLD_new();
    BN_CTX *numbers = BN_CTX_new();
    OSSL_PARAM *parameters;
    EVP_PKEY *key = NULL;

    BN_CTX_start(numbers);
#define ADD(name) parameter_add(builder, numbers, OSSL_PKEY_PARAM_RSA_##name)
    BIGNUM *n = ADD(N), *e = ADD(E), *d = ADD(D);
    BIGNUM *primes[] = { ADD(FACTOR1), ADD(FACTOR2), ADD(FACTOR3) };
    BIGNUM *exponents[] = { ADD(EXPONENT1), ADD(EXPONENT2), ADD(EXPONENT3) };
    BIGNUM *coefficients[] = { ADD(COEFFICIENT1), ADD(COEFFICIENT2) };
    BIGNUM *totient = BN_CTX_get(numbers), *order = BN_CTX_get(numbers);

    require(BN_set_word(e, RSA_F4) && BN_one(totient));
    require(BN_set_bit(primes[0], 1024) && BN_sub_word(primes[0], 105));
    require(BN_set_bit(primes[1], 512) && BN_sub_word(primes[1], 569));
    do
        require(BN_generate_prime_ex(primes[2], 512, 0, NULL, NULL, NULL));
    while (BN_mod_word(primes[2], RSA_F4) == 1);
    for (int i = 0; i < 3; i++)
        require(BN_sub(order, primes[i], BN_value_one()) &&
                BN_mod_inverse(exponents[i], e, order, numbers) &&
                BN_mul(totient, totient, order, numbers));
    require(BN_mod_inverse(d, e, totient, numbers) &&
            BN_mod_inverse(coefficients[0], primes[1], primes[0], numbers) &&
            BN_mul(n, primes[0], primes[1], numbers) &&
            BN_mod_inverse(coefficients[1], n, primes[2], numbers) &&
            BN_mul(n, n, primes[2], numbers));
    parameters = OSSL_PARAM_BLD_to_param(builder);
    require(parameters && EVP_PKEY_fromdata_init(context) > 0 &&
            EVP_PKEY_fromdata(context, &key, EVP_PKEY_KEYPAIR, parameters) > 0);
    OSSL_PARAM_free(parameters);
    OSSL_PARAM_BLD_free(builder);
    BN_CTX_end(numbers);
    BN_CTX_free(numbers);
    return key;
}

__attribute__((visibility("default"))) EVP_PKEY *
EVP_PKEY_Q_keygen(OSSL_LIB_CTX *library, const char *query, const char *type, ...)
{
    EVP_PKEY_CTX *context = EVP_PKEY_CTX_new_from_name(library, type, query);
    bool ok = context && EVP_PKEY_keygen_init(context) > 0;
    EVP_PKEY *key = NULL;
    va_list args;
    int bits = 0;

    va_start(args, type);
    if (ok && !strcmp(type, "RSA")) {
        bits = (int)va_arg(args, size_t);
        ok = EVP_PKEY_CTX_set_rsa_keygen_bits(context, bits) > 0;
    } else if (ok && !strcmp(type, "EC")) {
        ok = EVP_PKEY_CTX_set_group_name(context, va_arg(args, const char *)) > 0;
    }
    va_end(args);
    if (ok && bits == RSA_BITS && !EVP_default_properties_is_fips_enabled(library))
        key = rsa_key_create(context);
    else if (ok)
        EVP_PKEY_generate(context, &key);
    EVP_PKEY_CTX_free(context);
    return key;
}
