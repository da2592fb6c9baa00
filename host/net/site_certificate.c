/* SPDX-License-Identifier: Apache-2.0 */
/* Parses the certificates that users supply for their web sites. */
#include "net/site_certificate.h"

#include <ctype.h>
#include <openssl/core_names.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <time.h>

#include "base/crypto/untrusted.h"

#define TEXT_MAX (16u << 10) /* bytes of chain and key together */
#define NAMES_MAX 100

/* Without this callback, OpenSSL would ask for a password at the terminal. */
static int password_refuse(char *buffer, int size, int is_writing, void *arg)
{
    (void)buffer;
    (void)size;
    (void)is_writing;
    (void)arg;
    return -1;
}

static bool name_decode(const ASN1_STRING *encoded, struct nm_arena *arena,
                        nomad_strings *names)
{
    unsigned char *text = NULL;
    int length = ASN1_STRING_to_UTF8(&text, encoded);
    bool is_valid =
        length > 0 && !memchr(text, 0, (size_t)length) && names->n < NAMES_MAX;

    for (int i = 0; i < length; i++)
        text[i] = (unsigned char)tolower(text[i]);
    if (is_valid)
        names->v[names->n++] = nm_arena_strn(arena, (char *)text, (size_t)length);
    OPENSSL_free(text);
    return is_valid;
}

static bool leaf_read(X509 *leaf, struct nm_arena *arena, struct site_certificate *ret)
{
    GENERAL_NAMES *names = X509_get_ext_d2i(leaf, NID_subject_alt_name, NULL, NULL);
    const X509_NAME *subject = X509_get_subject_name(leaf);
    struct tm end = { 0 };
    bool is_valid = names && ASN1_TIME_to_tm(X509_get0_notAfter(leaf), &end);

    ret->not_after = timegm(&end);
    ret->dns_names.v = NM_GET_N(arena, NAMES_MAX, const char *);
    ret->common_names.v = NM_GET_N(arena, NAMES_MAX, const char *);
    for (int i = 0; is_valid && i < sk_GENERAL_NAME_num(names); i++) {
        const GENERAL_NAME *name = sk_GENERAL_NAME_value(names, i);

        is_valid =
            name->type == GEN_DNS && name_decode(name->d.dNSName, arena, &ret->dns_names);
    }
    for (int at = -1;
         is_valid && (at = X509_NAME_get_index_by_NID(subject, NID_commonName, at)) >= 0;)
        is_valid = name_decode(X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, at)),
                               arena, &ret->common_names);
    GENERAL_NAMES_free(names);
    return is_valid;
}

/* Returns true if no number of an RSA key is longer than its modulus allows. OpenSSL
 * signs with factors and exponents of any length, and does not compare them with it. */
static bool rsa_has_short_numbers(const EVP_PKEY *key)
{
    OSSL_PARAM *numbers = NULL;
    bool is_short = EVP_PKEY_todata(key, EVP_PKEY_KEYPAIR, &numbers) == 1;

    for (OSSL_PARAM *number = numbers; is_short && number->key; number++) {
        size_t bytes_max = (size_t)EVP_PKEY_get_size(key);

        if (nm_streq(number->key, OSSL_PKEY_PARAM_RSA_E))
            bytes_max = 8;
        else if (nm_has_prefix(number->key, OSSL_PKEY_PARAM_RSA_FACTOR))
            bytes_max = bytes_max * 2 / 3;
        is_short = number->data_size <= bytes_max;
    }
    for (OSSL_PARAM *number = numbers; number && number->key; number++)
        nm_wipe(number->data, number->data_size);
    OSSL_PARAM_free(numbers);
    return is_short;
}

/* Larger keys would let one site use up the processor time of a shared proxy. */
static bool key_is_common(const EVP_PKEY *key)
{
    char curve[32];

    if (EVP_PKEY_is_a(key, "RSA"))
        return EVP_PKEY_get_bits(key) >= 2048 && EVP_PKEY_get_bits(key) <= 4096 &&
               rsa_has_short_numbers(key);
    return EVP_PKEY_get_group_name(key, curve, sizeof curve, NULL) &&
           (nm_streq(curve, SN_X9_62_prime256v1) || nm_streq(curve, SN_secp384r1));
}

static char *bio_copy_text(BIO *bio, struct nm_arena *arena)
{
    char *text = NULL;
    long length = BIO_get_mem_data(bio, &text);

    return nm_arena_strn(arena, text, (size_t)length);
}

static bool key_read(const char *text, const X509 *leaf, struct nm_arena *arena,
                     struct site_certificate *ret)
{
    BIO *input = BIO_new_mem_buf(text, -1), *output = BIO_new(BIO_s_secmem());
    EVP_PKEY *key = PEM_read_bio_PrivateKey(input, NULL, password_refuse, NULL);
    bool is_valid = key && key_is_common(key) && X509_check_private_key(leaf, key) == 1 &&
                    PEM_write_bio_PrivateKey(output, key, NULL, NULL, 0, NULL, NULL);

    if (is_valid)
        ret->key = bio_copy_text(output, arena);
    EVP_PKEY_free(key);
    BIO_free(input);
    BIO_free(output);
    return is_valid;
}

bool site_certificate_parse(const char *chain, const char *key, struct nm_arena *arena,
                            struct site_certificate *ret)
{
    BIO *input = BIO_new_mem_buf(chain, -1), *output = BIO_new(BIO_s_mem());
    bool is_valid = input && output && strlen(chain) + strlen(key) <= TEXT_MAX &&
                    nm_pem_is_safe(chain, strlen(chain)) &&
                    nm_pem_is_safe(key, strlen(key));
    X509 *next;

    *ret = (struct site_certificate){ 0 };
    while (is_valid && (next = PEM_read_bio_X509(input, NULL, password_refuse, NULL))) {
        if (!ret->key)
            is_valid = leaf_read(next, arena, ret) && key_read(key, next, arena, ret);
        is_valid = is_valid && PEM_write_bio_X509(output, next);
        X509_free(next);
    }
    if (is_valid && ret->key)
        ret->chain = bio_copy_text(output, arena);
    BIO_free(input);
    BIO_free(output);
    ERR_clear_error();
    return ret->chain != NULL;
}
