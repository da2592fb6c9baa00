/* SPDX-License-Identifier: Apache-2.0 */
#include "jwt.h"

#include <stdlib.h>
#include <string.h>

#define TIME_MAX (INT64_C(1) << 53)
#define NOT_BASE64 "illegal base64 data at input byte 0"
#define NOT_OBJECT "the header or payload of the token is not a JSON object"

const char *jwt_parse(struct oidc_pool *pool, const char *text, struct jwt *ret)
{
    const char *dot = strchr(text, '.'), *end = dot ? strchr(dot + 1, '.') : NULL;
    const char *header_text;
    const json_t *header;

    if (!end || strchr(end + 1, '.'))
        return "go-jose/go-jose: compact JWS format must have three parts";
    header_text = pool_decode_base64url(pool, text, (size_t)(dot - text)).data;
    if (!header_text)
        return NOT_BASE64;
    header = pool_parse_object(pool, header_text);
    if (!header)
        return NOT_OBJECT;
    /* RFC 7515, section 4.1.11. This plugin supports no extension. */
    if (json_object_get(header, "crit"))
        return "the header of the token requires an unsupported extension (\"crit\")";
    ret->payload = pool_decode_base64url(pool, dot + 1, (size_t)(end - dot - 1)).data;
    if (!ret->payload)
        return NOT_BASE64;
    ret->claims = pool_parse_object(pool, ret->payload);
    if (!ret->claims)
        return NOT_OBJECT;
    ret->signature = pool_decode_base64url(pool, end + 1, strlen(end + 1));
    ret->signed_text = pool_take_text(pool, strndup(text, (size_t)(end - text)));
    ret->algorithm = json_text(header, "alg");
    ret->key_id = json_text(header, "kid");
    return ret->signature.data ? NULL : NOT_BASE64;
}

static bool jwt_verify_and_free_key(const struct jwt *token, EVP_PKEY *key)
{
    bool is_valid =
        jws_verify(key, token->algorithm, token->signed_text, token->signature);

    EVP_PKEY_free(key);
    return is_valid;
}

bool jwt_is_signed_by_pem(const struct jwt *token, const json_t *keys)
{
    for (size_t i = 0; i < json_array_size(keys); i++)
        if (jwt_verify_and_free_key(token, jws_read_public_key(list_get_text(keys, i))))
            return true;
    return false;
}

bool jwt_is_signed_by_jwks(struct oidc_pool *pool, const struct jwt *token,
                           const json_t *jwks)
{
    const json_t *keys = json_object_get(jwks, "keys");

    for (size_t i = 0; i < json_array_size(keys); i++) {
        const json_t *jwk = json_array_get(keys, i);

        if (*token->key_id && strcmp(token->key_id, json_text(jwk, "kid")) != 0)
            continue;
        /* RFC 7517, section 4.2. Other values than "sig" occur in bundles of SPIFFE. */
        if (!strcmp(json_text(jwk, "use"), "enc"))
            continue;
        if (jwt_verify_and_free_key(token, jws_read_jwk(pool, jwk)))
            return true;
    }
    return false;
}

const char *list_get_text(const json_t *list, size_t index)
{
    const char *text = json_string_value(json_array_get(list, index));

    return text ? text : "";
}

bool list_has_text(const json_t *list, const char *text)
{
    for (size_t i = 0; text && i < json_array_size(list); i++)
        if (!strcmp(list_get_text(list, i), text))
            return true;
    return false;
}

const char *list_join(struct oidc_pool *pool, const json_t *list, const char *separator)
{
    char *text = NULL;
    size_t size;
    FILE *stream = open_memstream(&text, &size);

    if (!stream)
        abort();
    for (size_t i = 0; i < json_array_size(list); i++)
        fprintf(stream, "%s%s", i ? separator : "", list_get_text(list, i));
    fclose(stream);
    return pool_take_text(pool, text);
}

bool jwt_claim_contains(const json_t *claim, const json_t *wanted)
{
    for (size_t i = 0; i < json_array_size(claim); i++)
        if (list_has_text(wanted, json_string_value(json_array_get(claim, i))))
            return true;
    return list_has_text(wanted, json_string_value(claim));
}

int64_t jwt_get_time(const struct jwt *token, const char *name)
{
    double seconds = json_number_value(json_object_get(token->claims, name));

    if (seconds > (double)TIME_MAX)
        return TIME_MAX;
    return seconds < (double)-TIME_MAX ? -TIME_MAX : (int64_t)seconds;
}
