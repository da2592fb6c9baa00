/* SPDX-License-Identifier: Apache-2.0 */
/* Tests JSON web tokens of other issuers with the examples of RFC 7515 (A.3) and RFC 8037
 * (A.4), and with invalid tokens. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <string.h>

#include "auth-oidc/login.h"

#define HEAD "eyJhbGciOiJFUzI1NiJ9"
#define BODY                                                                             \
    "eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb2" \
    "90Ijp0cnVlfQ"
#define SIG                                                                              \
    "DtEhU3ljbEg8L38VWAfUAqOyKAM6-Xx-F4GawxaepmXFCgfTjDxw5djxLa8ISlSApmWQxfKTUJqPP3-"    \
    "Kg6NU1Q"
#define X "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU"
#define Y "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"

static struct oidc_pool pool;

static json_t *value_from_json(const char *text)
{
    json_t *value = pool_take_json(&pool, json_loads(text, JSON_DECODE_ANY, NULL));

    assert_non_null(value);
    return value;
}

static void es256_signature_is_verified(void **state)
{
    struct jwt jwt;

    (void)state;
    assert_null(jwt_parse(&pool, HEAD "." BODY "." SIG, &jwt));
    assert_string_equal(jwt.algorithm, "ES256");
    assert_string_equal(json_text(jwt.claims, "iss"), "joe");
    assert_true(jwt_is_signed_by_jwks(
        &pool, &jwt,
        value_from_json("{\"keys\":[{\"kty\":\"EC\",\"crv\":\"P-256\",\"x\":\"" X
                        "\",\"y\":\"" Y "\"}]}")));
    /* a wrong curve, a point that is not on the curve, a truncated coordinate, and no
     * keys */
    assert_false(jwt_is_signed_by_jwks(
        &pool, &jwt,
        value_from_json("{\"keys\":[{\"kty\":\"EC\",\"crv\":\"P-384\",\"x\":\"" X
                        "\",\"y\":\"" Y "\"}]}")));
    assert_false(jwt_is_signed_by_jwks(
        &pool, &jwt,
        value_from_json("{\"keys\":[{\"kty\":\"EC\",\"crv\":\"P-256\",\"x\":\"" Y
                        "\",\"y\":\"" X "\"}]}")));
    assert_false(jwt_is_signed_by_jwks(
        &pool, &jwt,
        value_from_json("{\"keys\":[{\"kty\":\"EC\",\"crv\":\"P-256\",\"x\":\"" X
                        "\",\"y\":\"x_\"}, 7, {}]}")));
    assert_false(jwt_is_signed_by_jwks(&pool, &jwt, value_from_json("{\"keys\":{}}")));
    assert_false(jwt_is_signed_by_jwks(&pool, &jwt, NULL));
    pool_done(&pool);
}

static void key_for_encryption_verifies_nothing(void **state)
{
    static const char *const uses[] = { "enc", "sig", "jwt-svid" };
    struct jwt jwt;

    (void)state;
    assert_null(jwt_parse(&pool, HEAD "." BODY "." SIG, &jwt));
    for (size_t i = 0; i < COUNT(uses); i++) {
        const json_t *keys = pool_take_json(
            &pool, json_pack("{s:[{s:s,s:s,s:s,s:s,s:s}]}", "keys", "kty", "EC", "crv",
                             "P-256", "x", X, "y", Y, "use", uses[i]));

        assert_int_equal(jwt_is_signed_by_jwks(&pool, &jwt, keys), i > 0);
    }
    pool_done(&pool);
}

static void eddsa_signature_is_verified(void **state)
{
    static const char text[] = "eyJhbGciOiJFZERTQSJ9.RXhhbXBsZSBvZiBFZDI1NTE5IHNpZ25pbmc";
    static const char sig[] =
        "hgyY0il_MGCjP0JzlnLWG1PPOt7-09PGcvMg3AIbQR6dWbhijcNR4ki4iylGjg5BhVsPt9g7sVvpAr_"
        "MuM0KAg";
    json_t *jwk = json_pack("{s:s, s:s, s:s}", "kty", "OKP", "crv", "Ed25519", "x",
                            "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo");
    struct oidc_bytes raw = pool_decode_base64url(&pool, sig, strlen(sig));
    EVP_PKEY *key = jws_read_jwk(&pool, pool_take_json(&pool, jwk));

    (void)state;
    assert_true(jws_verify(key, "EdDSA", text, raw));
    assert_false(jws_verify(key, "EdDSA", text + 1, raw));
    assert_false(jws_verify(key, "RS256", text, raw));
    json_put_text(jwk, "x", "11qY");
    assert_null(jws_read_jwk(&pool, jwk));
    EVP_PKEY_free(key);
    pool_done(&pool);
}

/* A token cannot choose a different kind of key, nor the algorithm "none". */
static void algorithm_confusion_is_rejected(void **state)
{
    const json_t *pems = value_from_json("[\"a secret that is no PEM\"]");
    struct jwt jwt;

    (void)state;
    assert_null(jwt_parse(&pool, "eyJhbGciOiJub25lIn0." BODY ".", &jwt));
    assert_false(jws_can_verify(jwt.algorithm));
    assert_false(jwt_is_signed_by_pem(&jwt, pems));
    assert_false(jwt_is_signed_by_jwks(
        &pool, &jwt,
        value_from_json("{\"keys\":[{\"kty\":\"EC\",\"crv\":\"P-256\",\"x\":\"" X
                        "\",\"y\":\"" Y "\"}]}")));
    assert_false(jws_can_verify("HS256"));
    pool_done(&pool);
}

static void malformed_token_is_rejected(void **state)
{
    static const char *const bad[] = { "",
                                       ".",
                                       "..",
                                       "a.b.c",
                                       HEAD "." BODY,
                                       HEAD "." BODY "." SIG ".x",
                                       HEAD ".W10." SIG,
                                       "W10." BODY "." SIG,
                                       HEAD "." BODY ".%" };
    struct jwt jwt;

    (void)state;
    for (size_t i = 0; i < COUNT(bad); i++)
        assert_non_null(jwt_parse(&pool, bad[i], &jwt));
    pool_done(&pool);
}

static void critical_extension_is_rejected(void **state)
{
    /* {"alg":"ES256","crit":["x"],"x":1} */
    static const char text[] =
        "eyJhbGciOiJFUzI1NiIsImNyaXQiOlsieCJdLCJ4IjoxfQ." BODY "." SIG;
    struct jwt jwt;
    const char *reason = jwt_parse(&pool, text, &jwt);

    (void)state;
    assert_true(reason && strstr(reason, "\"crit\""));
    pool_done(&pool);
}

static void claim_must_equal_a_bound_value(void **state)
{
    static const struct {
        const char *claim;
        bool matches;
    } rows[] = {
        { "\"nomad\"", true },
        { "\"1\"", true },
        { "[\"other\", 2, \"nomad\"]", true },
        { "\"nomad-test\"", false },
        { "\"my-nomad\"", false },
        { "\"noma\"", false },
        { "\"Nomad\"", false },
        { "\"\"", false },
        { "[\"nomad.example\", \"other\"]", false },
        { "[[\"nomad\"]]", false },
        { "[]", false },
        { "{\"nomad\": \"nomad\"}", false },
        { "1", false },
        { "null", false },
    };
    const json_t *bound = value_from_json("[\"1\", \"nomad\"]");

    (void)state;
    for (size_t i = 0; i < COUNT(rows); i++)
        if (jwt_claim_contains(value_from_json(rows[i].claim), bound) != rows[i].matches)
            fail_msg("wrong result for the claim %s", rows[i].claim);
    assert_false(jwt_claim_contains(NULL, bound));
    pool_done(&pool);
}

static void leeways_are_read_in_seconds(void **state)
{
    static const struct {
        const char *text;
        int64_t seconds;
    } rows[] = { { "", 7 },      { "0s", 7 },  { "-1m0s", 0 }, { "500ms", 0 },
                 { "1.5ms", 0 }, { "9ns", 0 }, { "10s", 10 },  { "1h2m3.5s", 3723 } };
    json_t *config = value_from_json("{}");
    const struct oidc_catalog_login login = { .config = config };

    (void)state;
    for (size_t i = 0; i < COUNT(rows); i++) {
        json_put_text(config, "Leeway", rows[i].text);
        assert_int_equal(login_get_leeway(&login, "Leeway", 7), rows[i].seconds);
    }
    pool_done(&pool);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(es256_signature_is_verified),
        cmocka_unit_test(key_for_encryption_verifies_nothing),
        cmocka_unit_test(eddsa_signature_is_verified),
        cmocka_unit_test(algorithm_confusion_is_rejected),
        cmocka_unit_test(malformed_token_is_rejected),
        cmocka_unit_test(critical_extension_is_rejected),
        cmocka_unit_test(claim_must_equal_a_bound_value),
        cmocka_unit_test(leeways_are_read_in_seconds),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
