/* SPDX-License-Identifier: Apache-2.0 */
/* Creates and reads X.509 certificates (cert.h) with OpenSSL. */
#include "net/cert.h"
#include "net/holder.h"

#include <arpa/inet.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>

#define SERIAL_BITS 128
/* A backdated certificate can begin so many seconds before its new authority. */
#define BACKDATED_MAX 3600

static void ossl_freep(void *pp)
{
    OPENSSL_free(*(void **)pp);
}

#define FREEP(name, type, fn)                                                            \
    static void name(type **p)                                                           \
    {                                                                                    \
        fn(*p);                                                                          \
    }
FREEP(x509_freep, X509, X509_free)
FREEP(key_freep, EVP_PKEY, EVP_PKEY_free)
FREEP(bio_freep, BIO, BIO_free_all)
FREEP(bn_freep, BIGNUM, BN_free)
FREEP(names_freep, GENERAL_NAMES, GENERAL_NAMES_free)

/* Fills *e with the message and OpenSSL's reason. */
static int cert_fail(struct nm_error *e, const char *what)
{
    const char *reason = ERR_reason_error_string(ERR_peek_last_error());

    ERR_clear_error();
    return nm_fail(e, -EINVAL, "%s%s%s", what, reason ? ": " : "", nm_s(reason));
}

/* ---- PEM texts --------------------------------------------------------------------- */
static X509 *cert_read_pem(const struct nm_buf *pem, const char *what, struct nm_error *e)
{
    _cleanup_(bio_freep) BIO *b = BIO_new_mem_buf(pem->p, (int)pem->n);
    X509 *x = b ? PEM_read_bio_X509(b, NULL, NULL, NULL) : NULL;

    if (!x) {
        ERR_clear_error();
        nm_fail(e, -EINVAL,
                "%s contains no certificate in PEM format (-----BEGIN "
                "CERTIFICATE-----)",
                what);
    }
    return x;
}

static int cert_refuse_password(char *buf, int size, int writing, void *arg)
{
    (void)buf;
    (void)size;
    (void)writing;
    (void)arg;
    return -1;
}

static EVP_PKEY *cert_read_private_key(const struct nm_buf *pem, struct nm_error *e)
{
    _cleanup_(bio_freep) BIO *b = BIO_new_mem_buf(pem->p, (int)pem->n);
    EVP_PKEY *k = b ? PEM_read_bio_PrivateKey(b, NULL, cert_refuse_password, NULL) : NULL;

    if (!k) {
        ERR_clear_error();
        nm_fail(
            e, -EINVAL,
            "the CA key is not a private key in PEM format, or it is encrypted: decrypt "
            "it with 'openssl pkey' first");
    }
    return k;
}

/* Returns the authority in `pem` that belongs to `key`. The text has several authorities
 * while one of them replaces another. */
static X509 *cert_find_authority(const struct nm_buf *pem, EVP_PKEY *key,
                                 struct nm_error *error)
{
    _cleanup_(x509_freep) X509 *first = cert_read_pem(pem, "the CA file", error);
    _cleanup_(bio_freep) BIO *text = BIO_new_mem_buf(pem->p, (int)pem->n);
    X509 *authority;

    if (!first)
        return NULL;
    while ((authority = PEM_read_bio_X509(text, NULL, NULL, NULL)) &&
           X509_check_private_key(authority, key) != 1)
        X509_free(authority);
    ERR_clear_error();
    if (!authority)
        nm_fail(error, -EINVAL,
                "the CA key does not belong to the CA certificate: use the pair "
                "that 'tls ca create' wrote");
    return authority;
}

/* Reads an elliptic-curve public key, the type that cert_make_key() creates. */
static EVP_PKEY *cert_read_public_key(const struct nm_buf *pem, struct nm_error *e)
{
    _cleanup_(bio_freep) BIO *b =
        pem->n <= CERT_PUBLIC_KEY_MAX ? BIO_new_mem_buf(pem->p, (int)pem->n) : NULL;
    EVP_PKEY *k = b ? PEM_read_bio_PUBKEY(b, NULL, cert_refuse_password, NULL) : NULL;

    if (k && EVP_PKEY_is_a(k, "EC"))
        return k;
    EVP_PKEY_free(k);
    ERR_clear_error();
    nm_fail(e, -EINVAL, "the key is not a public EC key in PEM format");
    return NULL;
}

static void cert_copy_bio(BIO *b, struct nm_buf *out)
{
    char *p;
    long n = BIO_get_mem_data(b, &p);

    nm_buf_put(out, p, (size_t)n);
}

/* Writes a certificate and, unless `k` is NULL, its private key. */
static int cert_write_pair(X509 *x, EVP_PKEY *k, struct nm_buf *cert, struct nm_buf *key,
                           struct nm_error *e)
{
    _cleanup_(bio_freep) BIO *a = BIO_new(BIO_s_mem()), *b = BIO_new(BIO_s_mem());

    if (!a || !b || PEM_write_bio_X509(a, x) != 1 ||
        (k && PEM_write_bio_PrivateKey_traditional(b, k, NULL, NULL, 0, NULL, NULL) != 1))
        return cert_fail(e, "cannot write the certificate");
    cert_copy_bio(a, cert);
    if (k)
        cert_copy_bio(b, key);
    return 0;
}

int cert_make_key(struct nm_buf *public_key, struct nm_buf *private_key,
                  struct nm_error *reterr)
{
    _cleanup_(key_freep) EVP_PKEY *k = EVP_EC_gen("P-256");
    _cleanup_(bio_freep) BIO *a = BIO_new(BIO_s_mem()), *b = BIO_new(BIO_s_mem());

    if (!k || !a || !b || PEM_write_bio_PUBKEY(a, k) != 1 ||
        PEM_write_bio_PrivateKey_traditional(b, k, NULL, NULL, 0, NULL, NULL) != 1)
        return cert_fail(reterr, "cannot create a key");
    cert_copy_bio(a, public_key);
    cert_copy_bio(b, private_key);
    return 0;
}

/* ---- parts of a certificate -------------------------------------------------------- */
static int cert_add_extension(X509 *x, const char *value, int nid)
{
    X509_EXTENSION *ext = X509V3_EXT_conf_nid(NULL, NULL, nid, value);
    int ok = ext && X509_add_ext(x, ext, -1);

    X509_EXTENSION_free(ext);
    return ok;
}

static int cert_add_subject_part(X509_NAME *n, int nid, const char *v)
{
    const unsigned char *p = (const unsigned char *)v;
    int len, type;

    if (nm_empty(v))
        return 1;
    len = (int)strlen(v);
    type = ASN1_PRINTABLE_type(p, len) == V_ASN1_PRINTABLESTRING ? V_ASN1_PRINTABLESTRING
                                                                 : V_ASN1_UTF8STRING;
    return X509_NAME_add_entry_by_NID(n, nid, type, p, len, -1, 0);
}

/* Creates a name of the type GEN_DNS or GEN_URI. */
static GENERAL_NAME *cert_new_text_name(int type, const char *v)
{
    GENERAL_NAME *g = GENERAL_NAME_new();
    ASN1_IA5STRING *s = ASN1_IA5STRING_new();

    if (g && s && ASN1_STRING_set(s, v, -1)) {
        GENERAL_NAME_set0_value(g, type, s);
        return g;
    }
    GENERAL_NAME_free(g);
    ASN1_IA5STRING_free(s);
    return NULL;
}

static GENERAL_NAME *cert_new_ip_name(const char *v)
{
    ASN1_OCTET_STRING *s = a2i_IPADDRESS(v);
    GENERAL_NAME *g = s ? GENERAL_NAME_new() : NULL;

    if (g)
        GENERAL_NAME_set0_value(g, GEN_IPADD, s);
    else
        ASN1_OCTET_STRING_free(s);
    return g;
}

/* Adds the digest of the public key. It links a certificate to the one that signed it. */
static int cert_add_key_id(X509 *x, EVP_PKEY *k)
{
    ASN1_OCTET_STRING *id = ASN1_OCTET_STRING_new();
    unsigned char *der = NULL;
    uint8_t sum[64];
    int n = i2d_PUBKEY(k, &der), ok;

    ok = id && n > 0 &&
         ASN1_OCTET_STRING_set(id, sum, (int)nm_digest(NM_SHA256, der, (size_t)n, sum)) &&
         X509_add1_ext_i2d(x, NID_subject_key_identifier, id, 0, 0) == 1;
    OPENSSL_free(der);
    ASN1_OCTET_STRING_free(id);
    return ok;
}

static int cert_add_issuer_id(X509 *x, X509 *issuer)
{
    const ASN1_OCTET_STRING *id = X509_get0_subject_key_id(issuer);
    AUTHORITY_KEYID *a;
    int ok;

    if (!id)
        return 1;
    a = AUTHORITY_KEYID_new();
    ok = a && (a->keyid = ASN1_OCTET_STRING_dup(id)) &&
         X509_add1_ext_i2d(x, NID_authority_key_identifier, a, 0, 0) == 1;
    AUTHORITY_KEYID_free(a);
    return ok;
}

/* Creates a certificate with version, serial number, dates and key. */
static X509 *cert_new_x509(EVP_PKEY *k, int64_t seconds, int64_t now, char **ret_serial)
{
    _cleanup_(bn_freep) BIGNUM *n = BN_new();
    X509 *x = X509_new();

    if (x && n && BN_rand(n, SERIAL_BITS, BN_RAND_TOP_ANY, BN_RAND_BOTTOM_ANY) &&
        BN_to_ASN1_INTEGER(n, X509_get_serialNumber(x)) && X509_set_version(x, 2) &&
        ASN1_TIME_set(X509_getm_notBefore(x), now) &&
        ASN1_TIME_set(X509_getm_notAfter(x), now + seconds) && X509_set_pubkey(x, k) &&
        (*ret_serial = BN_bn2dec(n)))
        return x;
    X509_free(x);
    return NULL;
}

/* ---- certificate authorities ------------------------------------------------------- */
static int cert_add_name_constraints(X509 *x, const char *const *domains, size_t n)
{
    NAME_CONSTRAINTS *c;
    int ok;

    if (!n)
        return 1;
    c = NAME_CONSTRAINTS_new();
    ok = c && (c->permittedSubtrees = sk_GENERAL_SUBTREE_new_null());
    for (size_t i = 0; ok && i < n; i++) {
        GENERAL_SUBTREE *s = GENERAL_SUBTREE_new();

        ok = s && sk_GENERAL_SUBTREE_push(c->permittedSubtrees, s);
        if (ok) {
            GENERAL_NAME_free(s->base);
            ok = (s->base = cert_new_text_name(GEN_DNS, domains[i])) != NULL;
        }
    }
    ok = ok && X509_add1_ext_i2d(x, NID_name_constraints, c, 1, 0) == 1;
    NAME_CONSTRAINTS_free(c);
    return ok;
}

static int cert_set_ca_name(X509 *x, const struct cert_subject *w, const char *serial)
{
    _cleanup_free_ char *cn = nm_asprintf("%s %s", w->common_name, serial);
    const struct {
        int nid;
        const char *v;
    } parts[] = { { NID_countryName, w->country },
                  { NID_stateOrProvinceName, w->province },
                  { NID_localityName, w->locality },
                  { NID_streetAddress, w->street },
                  { NID_postalCode, w->postal_code },
                  { NID_organizationName, w->organization },
                  { NID_organizationalUnitName, w->unit },
                  { NID_commonName, cn } };
    X509_NAME *name = X509_get_subject_name(x);

    for (size_t i = 0; i < NM_COUNT(parts); i++)
        if (!cert_add_subject_part(name, parts[i].nid, parts[i].v))
            return 0;
    return X509_set_issuer_name(x, name);
}

int cert_make_ca(const struct cert_subject *subject, const char *const *permitted,
                 size_t permitted_n, int64_t seconds, int64_t now, struct nm_buf *cert,
                 struct nm_buf *key, struct nm_error *reterr)
{
    _cleanup_(key_freep) EVP_PKEY *k = EVP_EC_gen("P-256");
    _cleanup_(ossl_freep) char *serial = NULL;
    _cleanup_(x509_freep) X509 *x = k ? cert_new_x509(k, seconds, now, &serial) : NULL;

    if (!x || !cert_set_ca_name(x, subject, serial) ||
        !cert_add_extension(x, "critical,CA:TRUE", NID_basic_constraints) ||
        !cert_add_extension(x, "critical,digitalSignature,keyCertSign,cRLSign",
                            NID_key_usage) ||
        !cert_add_key_id(x, k) || !cert_add_issuer_id(x, x) ||
        !cert_add_name_constraints(x, permitted, permitted_n) ||
        X509_sign(x, k, EVP_sha256()) <= 0)
        return cert_fail(reterr, "error generating CA certificate");
    return cert_write_pair(x, k, cert, key, reterr);
}

int cert_make_issuer(const struct cert_subject *subject, const struct nm_buf *ca_pem,
                     const struct nm_buf *ca_key, int64_t seconds, int64_t now,
                     struct nm_buf *cert, struct nm_buf *key, struct nm_error *reterr)
{
    _cleanup_(key_freep) EVP_PKEY *signer = cert_read_private_key(ca_key, reterr);
    _cleanup_(x509_freep) X509 *ca =
        signer ? cert_find_authority(ca_pem, signer, reterr) : NULL;
    _cleanup_(key_freep) EVP_PKEY *k = NULL;
    _cleanup_(x509_freep) X509 *x = NULL;
    _cleanup_(ossl_freep) char *serial = NULL;

    if (!ca)
        return -EINVAL;
    k = EVP_EC_gen("P-256");
    x = k ? cert_new_x509(k, seconds, now, &serial) : NULL;
    if (!x || !cert_set_ca_name(x, subject, serial) ||
        !X509_set_issuer_name(x, X509_get_subject_name(ca)) ||
        !cert_add_extension(x, "critical,CA:TRUE,pathlen:0", NID_basic_constraints) ||
        !cert_add_extension(x, "critical,digitalSignature,keyCertSign", NID_key_usage) ||
        !cert_add_key_id(x, k) || !cert_add_issuer_id(x, ca) ||
        X509_sign(x, signer, EVP_sha256()) <= 0)
        return cert_fail(reterr, "error generating the issuer's certificate");
    return cert_write_pair(x, k, cert, key, reterr);
}

int cert_cross_sign(const struct nm_buf *root_pem, const struct nm_buf *ca_pem,
                    const struct nm_buf *ca_key, struct nm_buf *cert,
                    struct nm_error *reterr)
{
    _cleanup_(x509_freep) X509 *ca = cert_read_pem(ca_pem, "the CA file", reterr);
    _cleanup_(x509_freep) X509 *x = cert_read_pem(root_pem, "the new root", reterr);
    _cleanup_(key_freep) EVP_PKEY *signer = cert_read_private_key(ca_key, reterr);

    if (!ca || !x || !signer)
        return -EINVAL;
    X509_EXTENSION_free(
        X509_delete_ext(x, X509_get_ext_by_NID(x, NID_authority_key_identifier, -1)));
    if (!X509_set_issuer_name(x, X509_get_subject_name(ca)) ||
        !cert_add_issuer_id(x, ca) || X509_sign(x, signer, EVP_sha256()) <= 0)
        return cert_fail(reterr, "error signing the new root certificate");
    return cert_write_pair(x, NULL, cert, NULL, reterr);
}

/* ---- certificates of agents -------------------------------------------------------- */
static int cert_add_alt_names(X509 *x, const struct cert_leaf *w, struct nm_error *e)
{
    _cleanup_(names_freep) GENERAL_NAMES *names = GENERAL_NAMES_new();

    for (size_t i = 0; i < w->dns_n + w->ips_n; i++) {
        GENERAL_NAME *g = i < w->dns_n ? cert_new_text_name(GEN_DNS, w->dns[i])
                                       : cert_new_ip_name(w->ips[i - w->dns_n]);

        if (!g && i >= w->dns_n)
            return nm_fail(e, -EINVAL, "'%s' is not an IP address", w->ips[i - w->dns_n]);
        if (!g || !sk_GENERAL_NAME_push(names, g))
            return cert_fail(e, "error generating certificate");
    }
    if (w->uri) {
        GENERAL_NAME *g = cert_new_text_name(GEN_URI, w->uri);

        if (!g || !sk_GENERAL_NAME_push(names, g))
            return cert_fail(e, "error generating certificate");
    }
    return X509_add1_ext_i2d(x, NID_subject_alt_name, names, 0, 0) == 1
               ? 0
               : cert_fail(e, "error generating certificate");
}

static int64_t cert_time_to_unix(const ASN1_TIME *t)
{
    struct tm tm;

    return ASN1_TIME_to_tm(t, &tm) ? (int64_t)timegm(&tm) : -1;
}

/* Checks that an agent which trusts the authority accepts the new certificate. An
 * authority may restrict the names for which it signs. */
static int cert_verify_new(X509 *x, X509 *ca, const char *name, int64_t now,
                           struct nm_error *e)
{
    X509_STORE *store = X509_STORE_new();
    X509_STORE_CTX *c = X509_STORE_CTX_new();
    int64_t authority_start = cert_time_to_unix(X509_get0_notBefore(ca));
    int r = 0;

    if (authority_start > now && authority_start - now <= BACKDATED_MAX)
        now = authority_start;
    if (!store || !c || !X509_STORE_add_cert(store, ca) ||
        !X509_STORE_CTX_init(c, store, x, NULL)) {
        r = cert_fail(e, "cannot check the certificate");
    } else {
        X509_VERIFY_PARAM *p = X509_STORE_CTX_get0_param(c);

        X509_VERIFY_PARAM_set_flags(p, X509_V_FLAG_PARTIAL_CHAIN);
        X509_VERIFY_PARAM_set_time(p, now);
        X509_VERIFY_PARAM_set1_host(p, name, 0);
        if (X509_verify_cert(c) != 1)
            r = nm_fail(e, -EINVAL, "the CA does not allow this certificate: %s",
                        X509_verify_cert_error_string(X509_STORE_CTX_get_error(c)));
    }
    X509_STORE_CTX_free(c);
    X509_STORE_free(store);
    ERR_clear_error();
    return r;
}

int cert_make(const struct cert_leaf *what, const struct nm_buf *ca_pem,
              const struct nm_buf *ca_key, int64_t seconds, int64_t now,
              struct nm_buf *cert, struct nm_buf *key, struct nm_error *reterr)
{
    _cleanup_(key_freep) EVP_PKEY *signer = cert_read_private_key(ca_key, reterr);
    _cleanup_(x509_freep) X509 *ca =
        signer ? cert_find_authority(ca_pem, signer, reterr) : NULL;
    _cleanup_(key_freep) EVP_PKEY *k = NULL;
    _cleanup_(x509_freep) X509 *x = NULL;
    _cleanup_(ossl_freep) char *serial = NULL;
    int r;

    if (!ca)
        return -EINVAL;
    k = what->public_key ? cert_read_public_key(what->public_key, reterr)
                         : EVP_EC_gen("P-256");
    if (what->public_key && !k)
        return -EINVAL;
    x = k ? cert_new_x509(k, seconds, now, &serial) : NULL;
    if (!x ||
        !cert_add_subject_part(X509_get_subject_name(x), NID_commonName,
                               what->common_name) ||
        (what->node_pool && !holder_set_node_pool(x, what->node_pool)) ||
        !X509_set_issuer_name(x, X509_get_subject_name(ca)) ||
        !cert_add_extension(x, "critical,CA:FALSE", NID_basic_constraints) ||
        !cert_add_extension(x, "critical,digitalSignature,keyEncipherment",
                            NID_key_usage) ||
        !cert_add_extension(
            x, what->client_first ? "clientAuth,serverAuth" : "serverAuth,clientAuth",
            NID_ext_key_usage) ||
        !cert_add_key_id(x, k) || !cert_add_issuer_id(x, ca))
        return cert_fail(reterr, "error generating certificate");
    r = cert_add_alt_names(x, what, reterr);
    if (r < 0)
        return r;
    if (X509_sign(x, signer, EVP_sha256()) <= 0)
        return cert_fail(reterr, "error signing the certificate");
    r = cert_verify_new(x, ca, what->uri ? NULL : what->common_name, now, reterr);
    return r < 0 ? r : cert_write_pair(x, what->public_key ? NULL : k, cert, key, reterr);
}

/* ---- reading ----------------------------------------------------------------------- */
int cert_get_holder(const struct nm_buf *pem, const char *region, struct cert_holder *ret,
                    struct nm_error *reterr)
{
    _cleanup_(x509_freep) X509 *x = cert_read_pem(pem, "the request", reterr);

    if (!x)
        return -EINVAL;
    if (!holder_read(x, region, ret))
        return cert_fail(reterr, "the subject of the certificate is not valid");
    return 0;
}

int cert_get_pin(const struct nm_buf *pem, uint8_t ret[32], struct nm_error *reterr)
{
    _cleanup_(x509_freep) X509 *x = cert_read_pem(pem, "the file", reterr);
    _cleanup_(ossl_freep) unsigned char *der = NULL;
    uint8_t sum[64];
    int n;

    if (!x)
        return -EINVAL;
    n = i2d_X509_PUBKEY(X509_get_X509_PUBKEY(x), &der);
    if (n <= 0)
        return cert_fail(reterr, "cannot read the key of the certificate");
    nm_digest(NM_SHA256, der, (size_t)n, sum);
    memcpy(ret, sum, 32);
    return 0;
}

static void cert_put_value(struct nm_buf *b, const ASN1_STRING *v, bool escape)
{
    unsigned char *p = NULL;
    int n = ASN1_STRING_to_UTF8(&p, v);

    for (int i = 0; i < n; i++) {
        if (escape &&
            (strchr(",+\"\\<>;", p[i]) || (i == 0 && (p[i] == '#' || p[i] == ' ')) ||
             (i == n - 1 && p[i] == ' ')))
            nm_buf_putc(b, '\\');
        nm_buf_putc(b, p[i]);
    }
    OPENSSL_free(p);
}

/* Formats a name as in RFC 4514: the last part comes first. */
static const char *cert_format_name(const X509_NAME *name, struct nm_arena *a)
{
    static const struct {
        int nid;
        const char *text;
    } kinds[] = { { NID_commonName, "CN" },
                  { NID_organizationalUnitName, "OU" },
                  { NID_organizationName, "O" },
                  { NID_postalCode, "POSTALCODE" },
                  { NID_streetAddress, "STREET" },
                  { NID_localityName, "L" },
                  { NID_stateOrProvinceName, "ST" },
                  { NID_countryName, "C" },
                  { NID_serialNumber, "SERIALNUMBER" } };
    struct nm_buf b = { 0 };
    const char *s;

    for (int i = X509_NAME_entry_count(name); i-- > 0;) {
        const X509_NAME_ENTRY *e = X509_NAME_get_entry(name, i);
        const ASN1_OBJECT *o = X509_NAME_ENTRY_get_object(e);
        char oid[80];

        OBJ_obj2txt(oid, sizeof oid, o, 1);
        s = oid;
        for (size_t k = 0; k < NM_COUNT(kinds); k++)
            if (kinds[k].nid == OBJ_obj2nid(o))
                s = kinds[k].text;
        nm_buf_printf(&b, "%s%s=", b.n ? "," : "", s);
        cert_put_value(&b, X509_NAME_ENTRY_get_data(e), true);
    }
    s = nm_arena_str(a, nm_buf_cstr(&b));
    nm_buf_done(&b);
    return s;
}

static void cert_put_ip(struct nm_buf *b, const ASN1_OCTET_STRING *ip)
{
    char text[INET6_ADDRSTRLEN] = "?";
    int n = ASN1_STRING_length(ip);

    if (n == 4 || n == 16)
        inet_ntop(n == 4 ? AF_INET : AF_INET6, ASN1_STRING_get0_data(ip), text,
                  sizeof text);
    nm_buf_puts(b, text);
}

/* Appends the alternative name `g` to `b` if it has this type. Spaces separate names. */
static void cert_put_alt_name(struct nm_buf *b, const GENERAL_NAME *g, int type)
{
    if (g->type != type)
        return;
    if (b->n)
        nm_buf_putc(b, ' ');
    if (type == GEN_IPADD)
        cert_put_ip(b, g->d.iPAddress);
    else
        nm_buf_put(b, ASN1_STRING_get0_data(g->d.dNSName),
                   (size_t)ASN1_STRING_length(g->d.dNSName));
}

static const char *cert_move_text(struct nm_buf *b, struct nm_arena *a)
{
    const char *s = nm_arena_str(a, nm_buf_cstr(b));

    nm_buf_done(b);
    return s;
}

static void cert_read_alt_names(X509 *x, struct nm_arena *a, struct cert_info *ret)
{
    _cleanup_(names_freep) GENERAL_NAMES *names =
        X509_get_ext_d2i(x, NID_subject_alt_name, NULL, NULL);
    NAME_CONSTRAINTS *c = X509_get_ext_d2i(x, NID_name_constraints, NULL, NULL);
    struct nm_buf dns = { 0 }, ips = { 0 }, permitted = { 0 };

    for (int i = 0; i < sk_GENERAL_NAME_num(names); i++) {
        cert_put_alt_name(&dns, sk_GENERAL_NAME_value(names, i), GEN_DNS);
        cert_put_alt_name(&ips, sk_GENERAL_NAME_value(names, i), GEN_IPADD);
    }
    for (int i = 0; c && i < sk_GENERAL_SUBTREE_num(c->permittedSubtrees); i++)
        cert_put_alt_name(
            &permitted, sk_GENERAL_SUBTREE_value(c->permittedSubtrees, i)->base, GEN_DNS);
    NAME_CONSTRAINTS_free(c);
    ret->dns = cert_move_text(&dns, a);
    ret->ips = cert_move_text(&ips, a);
    ret->permitted = cert_move_text(&permitted, a);
}

int cert_read(const struct nm_buf *pem, struct nm_arena *a, struct cert_info *ret,
              struct nm_error *reterr)
{
    _cleanup_(x509_freep) X509 *x = cert_read_pem(pem, "the file", reterr);
    _cleanup_(bn_freep) BIGNUM *n =
        x ? ASN1_INTEGER_to_BN(X509_get0_serialNumber(x), NULL) : NULL;
    _cleanup_(ossl_freep) char *serial = n ? BN_bn2dec(n) : NULL;
    struct nm_buf issuer = { 0 };
    const X509_NAME *by;
    int at;

    if (!x)
        return -EINVAL;
    by = X509_get_issuer_name(x);
    at = X509_NAME_get_index_by_NID(by, NID_commonName, -1);
    if (at >= 0)
        cert_put_value(&issuer, X509_NAME_ENTRY_get_data(X509_NAME_get_entry(by, at)),
                       false);
    ret->issuer = cert_move_text(&issuer, a);
    ret->serial = nm_arena_str(a, nm_s(serial));
    ret->subject = cert_format_name(X509_get_subject_name(x), a);
    ret->not_before = cert_time_to_unix(X509_get0_notBefore(x));
    ret->not_after = cert_time_to_unix(X509_get0_notAfter(x));
    if (ret->not_after < 0)
        return cert_fail(reterr, "the certificate has no readable expiration date");
    cert_read_alt_names(x, a, ret);
    return 0;
}
