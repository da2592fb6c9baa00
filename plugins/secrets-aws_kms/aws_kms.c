/* SPDX-License-Identifier: Apache-2.0 */
/* secrets-aws_kms: encrypts and decrypts the keys of servers with AWS Key Management
 * Service, for `keyring "awskms"`. Tasks cannot use this plugin. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/cloud/aws.h"
#include "common/cloud/key_service.h"
#include "common/net/url_part.h"
#include "common/text/secret_json.h"
#include "nomad/secrets.h"

struct aws_kms_settings {
    struct aws_identity aws;
};
static const struct nomad_field settings_rows[] = {
    AWS_FIELDS(struct aws_kms_settings, aws),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct aws_kms_settings, settings_rows);

static int kms_init(struct nomad_instance *in)
{
    secret_json_init();
    aws_keys_init(in->state);
    return 0;
}

static void kms_fini(struct nomad_instance *in)
{
    aws_keys_done(in->state);
}

/* The keys of the plugin's own settings have priority over those of the keyring block. */
static struct aws_identity kms_get_identity(const struct aws_kms_settings *settings,
                                            const struct nomad_key_request *request)
{
    struct aws_identity identity = settings->aws;

    if (!*identity.access_key_id && !*identity.secret_access_key) {
        identity.access_key_id = key_setting(request, "access_key", NULL, "");
        identity.secret_access_key = key_setting(request, "secret_key", NULL, "");
        identity.session_token =
            key_setting(request, "session_token", NULL, identity.session_token);
    }
    return identity;
}

/* KMS reports errors as { "__type": "NotFoundException", "message": "..." }. */
static int kms_response_fail(struct nomad_instance *in, int status, const json_t *answer)
{
    const char *type = json_string_value(json_object_get(answer, "__type"));
    const char *text = json_string_value(json_object_get(answer, "message"));

    if (!text)
        text = json_string_value(json_object_get(answer, "Message"));
    return nomad_fail(in, status >= 500 || status == 429 ? -EAGAIN : -EACCES,
                      "AWS KMS returned %d %s%s%s", status, type ? type : "",
                      text ? ": " : "", text ? text : "");
}

static int kms_call(struct nomad_instance *in, const struct nomad_key_request *request,
                    const char *target, json_t *body_take, json_t **ret)
{
    static const char *const name[] = { "x-amz-target" };
    const struct aws_identity identity = kms_get_identity(in->config, request);
    const char *endpoint =
        key_setting(request, "endpoint", getenv("AWS_KMS_ENDPOINT"), "");
    char region[64], base[400], *text = json_dumps(body_take, JSON_COMPACT);
    struct aws_request rq = {
        .service = "kms",
        .region = region,
        .method = "POST",
        .base = base,
        .path = "/",
        .query = "",
        .body = text,
        .n = text ? strlen(text) : 0,
        .type = "application/x-amz-json-1.1",
        .secret = true,
        .headers = { 1, (const char **)(uintptr_t)name, &target },
        .timeout = { 50000000000 },
    };
    struct nomad_http_response rs = { .size = sizeof rs };
    int r;

    json_decref(body_take);
    if (!text)
        return nomad_fail(in, -ENOMEM, "out of memory");
    snprintf(region, sizeof region, "%s", key_setting(request, "region", NULL, ""));
    if (!*region && !aws_region_find(in, region, sizeof region))
        strcpy(region, "us-east-1");
    if (*endpoint)
        snprintf(base, sizeof base, "%s", url_part_trim(endpoint).text);
    else
        snprintf(base, sizeof base, "https://kms.%s.amazonaws.com", region);
    r = aws_request_send(in, in->state, &identity, &rq, &rs);
    secret_json_free(text);
    if (r < 0)
        return r;
    *ret = json_loadb(rs.body ? rs.body : "", rs.body_n, 0, NULL);
    if (rs.status != 200) {
        r = kms_response_fail(in, (int)rs.status, *ret);
        json_decref(*ret);
    }
    in->host->http_free(&rs);
    return r;
}

static int kms_wrap_key(struct nomad_instance *in,
                        const struct nomad_key_request *request,
                        struct nomad_secrets_answer *out)
{
    json_t *body = key_body_new(request, "Plaintext", KEY_AS_BASE64), *response = NULL;
    int result;

    json_object_set_new(body, "KeyId",
                        json_string(key_setting(request, "kms_key_id", NULL, "")));
    result = kms_call(in, request, "TrentService.Encrypt", body, &response);
    if (result < 0)
        return result;
    result = key_answer_member(in, response, "CiphertextBlob", KEY_AS_TEXT, out);
    json_decref(response);
    return result;
}

/* The ciphertext names its key. The request must not: kms_key_id can be an alias that has
 * moved to another key since the encryption. */
static int kms_unwrap_key(struct nomad_instance *in,
                          const struct nomad_key_request *request,
                          struct nomad_secrets_answer *out)
{
    json_t *body = key_body_new(request, "CiphertextBlob", KEY_AS_TEXT), *response = NULL;
    int result = kms_call(in, request, "TrentService.Decrypt", body, &response);

    if (result < 0)
        return result;
    result = key_answer_member(in, response, "Plaintext", KEY_AS_BASE64, out);
    json_decref(response);
    return result;
}

NOMAD_FACT("keyring_provider", "awskms");
NOMAD_FACT("keyring_required", "kms_key_id");
NOMAD_FACT("keyring_optional", "access_key endpoint region secret_key session_token");
NOMAD_FACT("keyring_public", "endpoint kms_key_id region");
NOMAD_FACT("keyring_credentials", "access_key secret_key session_token");
NOMAD_FACT("keyring_envelope", "base64");

static const struct nomad_secrets secrets = { .size = sizeof secrets,
                                              .wrap_key = kms_wrap_key,
                                              .unwrap_key = kms_unwrap_key };

NOMAD_FACT("environment", "AWS_");
NOMAD_PLUGIN(SECRETS, "aws_kms", "1.0.0", &secrets, .config = &settings_schema,
             .state_size = sizeof(struct aws_keys), .init = kms_init, .fini = kms_fini);
