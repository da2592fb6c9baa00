/* SPDX-License-Identifier: Apache-2.0 */
#include "endpoints/access/oidc_assertion.h"

#include "base/crypto/jws.h"

#define ASSERTION_LIFETIME 300 /* seconds */
#define FILE_MAX (64u << 10)

static bool assertion_source_is(const struct nm_oidc_client_assertion *x,
                                const char *name)
{
    return nm_streq(x->key_source, name);
}

/* ---- settings ---------------------------------------------------------------------- */
static const char *assertion_key_lacks(const struct nm_oidc_client_assertion_key *k,
                                       struct nm_arena *a)
{
    int keys = !nm_empty(k->pem_key) + !nm_empty(k->pem_key_file);
    int names =
        !nm_empty(k->pem_cert) + !nm_empty(k->pem_cert_file) + !nm_empty(k->key_id);
    const char *header = k->key_id_header;

    if (!keys)
        return "missing PemKey or PemKeyFile";
    if (keys > 1)
        return "require only one of PemKey or PemKeyFile";
    if (!nm_empty(k->pem_key_file) && *k->pem_key_file != '/')
        return nm_arena_printf(a, "invalid PemKeyFile: must be absolute; got: %s",
                               k->pem_key_file);
    if (!names)
        return "missing PemCert, PemCertFile, or KeyID";
    if (names > 1)
        return "require only one of PemCert, PemCertFile, or KeyID";
    if (!nm_empty(k->pem_cert_file) && *k->pem_cert_file != '/')
        return nm_arena_printf(a, "invalid PemCertFile: must be absolute; got: %s",
                               k->pem_cert_file);
    if (nm_empty(k->key_id) && !nm_empty(header) && !nm_streq(header, "x5t") &&
        !nm_streq(header, "x5t#S256"))
        return "invalid KeyIDHeader; certificate-derived key header must be one of: "
               "\"x5t#S256\", \"x5t\"";
    return NULL;
}

const char *oidc_assertion_validate(const struct nm_acl_auth_method_config *cfg,
                                    struct nm_arena *a)
{
    const struct nm_oidc_client_assertion *x = cfg->oidc_client_assertion;
    const char *reason = NULL;

    if (assertion_source_is(x, "private_key") && !x->private_key)
        reason = "PrivateKey is required for `private_key` KeySource";
    else if (assertion_source_is(x, "private_key") &&
             assertion_key_lacks(x->private_key, a))
        reason = nm_arena_printf(a, "invalid PrivateKey: %s",
                                 assertion_key_lacks(x->private_key, a));
    else if (assertion_source_is(x, "client_secret") && nm_empty(cfg->oidc_client_secret))
        reason = "OIDCClientSecret is required for `client_secret` KeySource";
    else if (!assertion_source_is(x, "private_key") &&
             !assertion_source_is(x, "client_secret") && !assertion_source_is(x, "nomad"))
        reason = nm_arena_printf(a, "invalid KeySource \"%s\"", nm_s(x->key_source));
    return reason ? nm_arena_printf(a, "invalid client assertion config: %s", reason)
                  : NULL;
}

/* ---- signing ----------------------------------------------------------------------- */
/* Returns the text of a setting, or the contents of the file that it names. Returns NULL
 * and sets *e on failure. */
static const char *assertion_read_setting(struct nm_arena *a, const char *text,
                                          const char *path, const char *what,
                                          struct nm_error *e)
{
    char *p = nm_empty(text) ? NM_GET_N(a, FILE_MAX + 1, char) : NULL;
    FILE *f = p ? fopen(path, "re") : NULL;

    if (!p)
        return text;
    if (!f) {
        nm_fail(e, -errno, "error reading %s: open %s: %s", what, path,
                errno == ENOENT ? "no such file or directory" : nm_code_text(-errno));
        return NULL;
    }
    p[fread(p, 1, FILE_MAX, f)] = '\0';
    fclose(f);
    return p;
}

/* Returns the key for signatures, after checking that it fits the algorithm. Returns NULL
 * and sets *e on failure. */
static const char *assertion_get_key(const struct nm_acl_auth_method_config *cfg,
                                     struct nm_arena *a, struct nm_error *e)
{
    const struct nm_oidc_client_assertion *x = cfg->oidc_client_assertion;
    const char *alg = nm_s(x->key_algorithm), *key;
    int r, bits = 0;

    if (assertion_source_is(x, "client_secret")) {
        if (sscanf(alg, "HS%d", &bits) != 1 ||
            (bits != 256 && bits != 384 && bits != 512))
            nm_fail(e, -EINVAL,
                    "clientassertion.NewJWTWithHMAC: HSAlgorithm.Validate: unsupported "
                    "algorithm \"%s\" "
                    "for client secret",
                    alg);
        else if ((int)strlen(cfg->oidc_client_secret) < bits / 8)
            nm_fail(e, -EINVAL,
                    "clientassertion.NewJWTWithHMAC: HSAlgorithm.Validate: invalid "
                    "secret length for "
                    "algorithm: \"%s\" must be at least %d bytes long",
                    alg, bits / 8);
        return e->code ? NULL : cfg->oidc_client_secret;
    }
    key = assertion_read_setting(a, x->private_key->pem_key, x->private_key->pem_key_file,
                                 "PemKeyFile", e);
    r = key ? nm_jws_check_rsa_key(key) : 0;
    if (r == -EINVAL)
        nm_fail(e, r,
                "error parsing PemKey: invalid key: Key must be a PEM encoded PKCS1 or "
                "PKCS8 key");
    else if (r == -ENOTSUP)
        nm_fail(e, r, "error parsing PemKey: key is not a valid RSA private key");
    else if (key && strcmp(alg, "RS256") != 0 && strcmp(alg, "RS384") != 0 &&
             strcmp(alg, "RS512") != 0)
        nm_fail(e, -EINVAL,
                "clientassertion.NewJWTWithRSAKey: RSAlgorithm.Validate: unsupported "
                "algorithm \"%s\" for "
                "for RSA key",
                alg);
    return e->code ? NULL : key;
}

/* Adds the JWT header field that identifies the key to the provider: the key ID, or the
 * digest of a certificate. */
static int assertion_add_key_id(struct nm_value *head,
                                const struct nm_oidc_client_assertion_key *k,
                                struct nm_arena *a, struct nm_error *e)
{
    struct nm_buf sum = { 0 };
    const char *cert;
    int r = 0;

    if (!nm_empty(k->key_id)) {
        nm_value_put(a, head, k->key_id_header, nm_value_str(a, k->key_id));
        return 0;
    }
    cert = assertion_read_setting(a, k->pem_cert, k->pem_cert_file, "PemCertFile", e);
    if (!cert)
        return e->code;
    if (nm_jws_thumbprint(cert, nm_streq(k->key_id_header, "x5t") ? NM_SHA1 : NM_SHA256,
                          &sum) < 0)
        r = nm_fail(e, -EINVAL, "error parsing PemCert: not a PEM-encoded certificate");
    else
        nm_value_put(a, head, k->key_id_header, nm_value_str(a, nm_buf_cstr(&sum)));
    nm_buf_done(&sum);
    return r;
}

static void jwt_write_part(struct nm_buf *out, const struct nm_value *v)
{
    struct nm_buf text = { 0 };

    nm_value_to_json(v, &text);
    nm_base64(out, text.p, text.n, true);
    nm_buf_done(&text);
}

static struct nm_value *
assertion_make_payload(struct srv_call *c, const struct nm_acl_auth_method_config *cfg)
{
    const nomad_strings *to = &cfg->oidc_client_assertion->audience;
    struct nm_value *v = nm_value_map(c->a), *aud = nm_value_list(c->a);
    int64_t now = srv_now(c) / NM_SECOND;

    for (uint32_t i = 0; i < to->n; i++)
        nm_value_add(c->a, aud, nm_value_str(c->a, to->v[i]));
    nm_value_put(c->a, v, "aud", to->n == 1 ? aud->v[0] : aud);
    nm_value_put(c->a, v, "exp", nm_value_int(c->a, now + ASSERTION_LIFETIME));
    nm_value_put(c->a, v, "iat", nm_value_int(c->a, now));
    nm_value_put(c->a, v, "iss", nm_value_str(c->a, cfg->oidc_client_id));
    nm_value_put(c->a, v, "jti", nm_value_str(c->a, srv_new_uuid(c)));
    nm_value_put(c->a, v, "nbf", nm_value_int(c->a, now - 1));
    nm_value_put(c->a, v, "sub", nm_value_str(c->a, cfg->oidc_client_id));
    return v;
}

/* Returns the assertion, signed with a key from the method's configuration. */
static const char *assertion_sign(struct srv_call *c,
                                  const struct nm_acl_auth_method_config *cfg,
                                  struct nm_error *e)
{
    const struct nm_oidc_client_assertion *x = cfg->oidc_client_assertion;
    const char *key = assertion_get_key(cfg, c->a, e), *whole = NULL;
    struct nm_value *head = nm_value_map(c->a);
    struct nm_buf text = { 0 }, sig = { 0 };

    if (!key || (assertion_source_is(x, "private_key") &&
                 assertion_add_key_id(head, x->private_key, c->a, e) < 0))
        return NULL;
    nm_value_put(c->a, head, "alg", nm_value_str(c->a, x->key_algorithm));
    nm_value_put(c->a, head, "typ", nm_value_str(c->a, "JWT"));
    for (uint32_t i = 0; i < x->extra_headers.n; i++)
        nm_value_put(c->a, head, x->extra_headers.k[i],
                     nm_value_str(c->a, x->extra_headers.v[i]));
    jwt_write_part(&text, head);
    nm_buf_putc(&text, '.');
    jwt_write_part(&text, assertion_make_payload(c, cfg));
    if (nm_jws_sign(key, x->key_algorithm, text.p, text.n, &sig) < 0) {
        nm_fail(e, -EINVAL, "the assertion cannot be signed with %s", x->key_algorithm);
    } else {
        nm_buf_putc(&text, '.');
        nm_base64(&text, sig.p, sig.n, true);
        whole = nm_arena_str(c->a, nm_buf_cstr(&text));
    }
    nm_buf_done(&text);
    nm_buf_done(&sig);
    return whole;
}

int oidc_assertion_complete(struct srv_call *c, struct nm_acl_auth_method_config *cfg,
                            struct nm_error *e)
{
    struct nm_oidc_client_assertion *x = cfg->oidc_client_assertion;
    struct nm_oidc_client_assertion_key *k = x->private_key;
    struct nm_error err = { 0 };

    if (!x->audience.n)
        nm_strings_push(c->a, &x->audience, cfg->oidc_discovery_url);
    if (nm_empty(x->key_algorithm))
        x->key_algorithm = assertion_source_is(x, "client_secret") ? "HS256" : "RS256";
    if (assertion_source_is(x, "private_key") && nm_empty(k->key_id_header))
        k->key_id_header = nm_empty(k->key_id) ? "x5t#S256" : "kid";
    if (assertion_source_is(x, "client_secret"))
        x->client_secret = cfg->oidc_client_secret;
    if (nm_map_value(&x->extra_headers, "kid"))
        nm_fail(&err, -EINVAL,
                "clientassertion.NewJWTWithRSAKey: WithHeaders: \"kid\" not allowed in "
                "WithHeaders; use "
                "WithKeyID instead");
    else if (!assertion_source_is(x, "nomad"))
        assertion_sign(c, cfg, &err);
    return err.code ? nm_fail_http(e, 400,
                                   "invalid OIDCClientAssertion: failed to build "
                                   "client_assertion jwt: %s",
                                   err.what)
                    : 0;
}

/* ---- signatures with the servers' own key ------------------------------------------ */
struct waiting {
    struct server *server;
    struct sign_in *s;
    void (*done)(struct sign_in *s, const char *assertion, const char *reason);
};

static void assertion_on_signed(void *arg, char **tokens, size_t n)
{
    struct waiting *w = arg;
    bool exists = false;

    /* The server may have stopped meanwhile, which frees the login. */
    if (server_endpoints(w->server))
        NM_LIST_EACH(it, &srv_methods(w->server)->sign_ins)
    exists = exists || NM_CONTAINER(it, struct sign_in, node) == w->s;
    if (exists)
        w->done(w->s, tokens && n ? nm_arena_str(w->s->c->a, tokens[0]) : NULL,
                tokens && n
                    ? NULL
                    : "the servers have no signing key yet; try again in a moment");
    free(w);
}

void oidc_assertion_make(struct sign_in *s,
                         void (*done)(struct sign_in *s, const char *assertion,
                                      const char *reason))
{
    const struct nm_acl_auth_method_config *cfg = s->m->config;
    const struct nm_oidc_client_assertion *x = cfg->oidc_client_assertion;
    struct keyring_claims claims = { .sub = cfg->oidc_client_id,
                                     .iss = cfg->oidc_client_id,
                                     .headers = &x->extra_headers,
                                     .iat = srv_now(s->c) / NM_SECOND };
    struct nm_error e = { 0 };
    const char *whole;
    struct waiting *w;

    if (!assertion_source_is(x, "nomad")) {
        whole = assertion_sign(s->c, cfg, &e);
        done(s, whole, whole ? NULL : e.what);
        return;
    }
    claims.exp = claims.iat + ASSERTION_LIFETIME;
    for (uint32_t i = 0; i < x->audience.n && claims.aud_n < NM_COUNT(claims.aud); i++)
        claims.aud[claims.aud_n++] = x->audience.v[i];
    w = nm_alloc(sizeof *w);
    *w = (struct waiting){ s->c->s, s, done };
    keyring_sign(server_keyring(s->c->s), &claims, 1, assertion_on_signed, w);
}
