/* SPDX-License-Identifier: Apache-2.0 */
#include "acl/jwt.h"

#include "base/crypto/jws.h"
#include "base/text/strings.h"

/* Longest accepted token, in bytes. Any client can send a token to log in. Tokens of
 * large organizations, which list the groups of a user, have several kilobytes. */
#define TOKEN_MAX (64u << 10)

static int jwt_parse_part(const char *p, size_t n, struct nm_arena *a,
                          const struct nm_value **ret, struct nm_error *e)
{
    struct nm_value *v = NULL;
    struct nm_buf b = { 0 };
    int r = 0;

    if (nm_unbase64(&b, p, n, true) < 0)
        r = nm_fail(e, -EINVAL, "illegal base64 data at input byte 0");
    else if (nm_value_from_json(a, (const char *)b.p, b.n, &v, NM_UNREAD) < 0 ||
             v->type != NM_MAP)
        r = nm_fail(e, -EINVAL,
                    "the header or payload of the token is not a JSON object");
    nm_buf_done(&b);
    *ret = v;
    return r;
}

int jwt_parse(const char *text, struct nm_arena *a, struct jwt *ret, struct nm_error *e)
{
    const char *dot = strchr(text, '.'), *end = dot ? strchr(dot + 1, '.') : NULL;
    const struct nm_value *head;
    struct nm_buf sig = { 0 };
    int r;

    if (strnlen(text, TOKEN_MAX + 1) > TOKEN_MAX)
        return nm_fail(e, -EINVAL, "the token has more than %u bytes", TOKEN_MAX);
    if (!end || strchr(end + 1, '.'))
        return nm_fail(e, -EINVAL,
                       "go-jose/go-jose: compact JWS format must have three parts");
    r = jwt_parse_part(text, (size_t)(dot - text), a, &head, e);
    if (r == 0)
        r = jwt_parse_part(dot + 1, (size_t)(end - dot - 1), a, &ret->claims, e);
    if (r == 0 && nm_unbase64(&sig, end + 1, strlen(end + 1), true) < 0)
        r = nm_fail(e, -EINVAL, "illegal base64 data at input byte 0");
    if (r == 0) {
        ret->text = text;
        ret->signed_n = (size_t)(end - text);
        ret->sig = (nm_bytes){ (uint32_t)sig.n, nm_arena_mem(a, sig.p, sig.n) };
        ret->alg = nm_value_get_str(head, "alg", "");
        ret->kid = nm_value_get_str(head, "kid", "");
    }
    nm_buf_done(&sig);
    return r;
}

bool jwt_alg_is_supported(const char *alg)
{
    static const char *const known[] = { "RS256", "RS384", "RS512", "ES256", "ES384",
                                         "ES512", "PS256", "PS384", "PS512", "EdDSA" };

    return nm_is_one_of(alg, known, NM_COUNT(known));
}

bool jwt_is_signed_by_pem(const struct jwt *t, const nomad_strings *keys)
{
    for (uint32_t i = 0; i < keys->n; i++)
        if (nm_jws_verify(keys->v[i], t->alg, t->text, t->signed_n, t->sig.p, t->sig.n) ==
            0)
            return true;
    return false;
}

bool jwt_is_signed_by_jwks(const struct jwt *t, const struct nm_value *jwks)
{
    const struct nm_value *keys =
        jwks && jwks->type == NM_MAP ? nm_value_get(jwks, "keys") : NULL;

    for (size_t i = 0; keys && keys->type == NM_LIST && i < keys->n; i++) {
        const struct nm_value *v = keys->v[i];
        struct nm_jwk k;

        if (v->type != NM_MAP ||
            (*t->kid && strcmp(t->kid, nm_value_get_str(v, "kid", "")) != 0))
            continue;
        k = (struct nm_jwk){ .kty = nm_value_get_str(v, "kty", ""),
                             .crv = nm_value_get_str(v, "crv", ""),
                             .n = nm_value_get_str(v, "n", ""),
                             .e = nm_value_get_str(v, "e", ""),
                             .x = nm_value_get_str(v, "x", ""),
                             .y = nm_value_get_str(v, "y", "") };
        if (nm_jws_verify_jwk(&k, t->alg, t->text, t->signed_n, t->sig.p, t->sig.n) == 0)
            return true;
    }
    return false;
}

bool jwt_claim_contains(const struct nm_value *claim, const nomad_strings *want)
{
    size_t n = !claim ? 0 : claim->type == NM_LIST ? claim->n : 1;

    for (size_t i = 0; i < n; i++) {
        const struct nm_value *v = claim->type == NM_LIST ? claim->v[i] : claim;

        for (uint32_t k = 0; v->type == NM_STRING && k < want->n; k++)
            if (!strcmp(v->s, want->v[k]))
                return true;
    }
    return false;
}
