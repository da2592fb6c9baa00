/* SPDX-License-Identifier: Apache-2.0 */
/* secrets-aws_secrets: reads secrets of AWS Secrets Manager and parameters of AWS Systems
 * Manager.
 *
 *     db-password, arn:aws:secretsmanager:...  a secret
 *     ssm:/web/db-password, arn:aws:ssm:...    a parameter, decrypted
 *
 * The plugin only reads, with the role of the machine or with a key. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/cloud/aws.h"
#include "common/cloud/node_identity.h"
#include "common/net/url_part.h"
#include "common/text/secret_json.h"
#include "nomad/secrets.h"

struct aws_secrets_settings {
    const char *region, *endpoint;
    nomad_duration refresh;
    struct aws_identity aws;
    nomad_strings namespaces;
};
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct aws_secrets_settings, region,
                .doc = "Region (AWS_REGION). Empty: that of the machine."),
    NOMAD_FIELD(struct aws_secrets_settings, endpoint,
                .doc = "URL of a service with the same protocol, instead of Amazon's."),
    NOMAD_FIELD(struct aws_secrets_settings, refresh, .dflt = "\"5m\"",
                .doc =
                    "Time between two reads of a value that a template uses. Limited by "
                    "client.template.vault_default_lease_duration."),
    NODE_IDENTITY_FIELD(struct aws_secrets_settings, "the keys or the role of the node"),
    AWS_FIELDS(struct aws_secrets_settings, aws),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct aws_secrets_settings, settings_rows);

static int secrets_init(struct nomad_instance *in)
{
    secret_json_init();
    aws_keys_init(in->state);
    return 0;
}

static void secrets_fini(struct nomad_instance *in)
{
    aws_keys_done(in->state);
}

struct secret_location {
    bool parameter; /* a parameter of Systems Manager, not a secret */
    const char *name;
    char region[64];
};

static int secret_locate(struct nomad_instance *in, const char *path,
                         struct secret_location *location)
{
    const struct aws_secrets_settings *settings = in->config;
    char service[32] = "";

    if (!*path)
        return nomad_fail(in, -EINVAL, "the name of the secret is missing");
    location->parameter = !strncmp(path, "ssm:", 4) || !strncmp(path, "arn:aws:ssm:", 12);
    location->name = !strncmp(path, "ssm:", 4) ? path + 4 : path;
    if (sscanf(path, "arn:%*[^:]:%31[^:]:%63[^:]", service, location->region) == 2) {
        if (!aws_region_is_valid(location->region))
            return nomad_fail(in, -EINVAL, "'%s' in the ARN is not a region of AWS",
                              location->region);
        return 0;
    }
    if (*settings->region)
        snprintf(location->region, sizeof location->region, "%s", settings->region);
    else if (!aws_region_find(in, location->region, sizeof location->region))
        return nomad_fail(in, -EAGAIN,
                          "the region is unknown: set region in the settings of "
                          "aws_secrets");
    return 0;
}

/* The services report errors as { "__type": "...", "message": "..." }. */
static int response_fail(struct nomad_instance *in, const char *path, int status,
                         const json_t *answer)
{
    const char *type = json_string_value(json_object_get(answer, "__type"));
    const char *text = json_string_value(json_object_get(answer, "message"));
    int r = status >= 500 || status == 429       ? -EAGAIN
            : type && (strstr(type, "NotFound")) ? -ENOENT
            : type && strstr(type, "Throttling") ? -EAGAIN
                                                 : -EACCES;

    if (!text)
        text = json_string_value(json_object_get(answer, "Message"));
    return nomad_fail(in, r, "AWS: %s: %d %s%s%.300s", path, status, type ? type : "",
                      text ? ": " : "", text ? text : "");
}

static int secret_request(struct nomad_instance *in,
                          const struct secret_location *location, const json_t *body,
                          json_t **ret)
{
    static const char *const name[] = { "x-amz-target" };
    const struct aws_secrets_settings *settings = in->config;
    const char *target =
        location->parameter ? "AmazonSSM.GetParameter" : "secretsmanager.GetSecretValue";
    const char *service = location->parameter ? "ssm" : "secretsmanager";
    char base[400], *text = json_dumps(body, JSON_COMPACT);
    struct aws_request rq = {
        .service = service,
        .region = location->region,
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

    if (!text)
        return nomad_fail(in, -EINVAL, "'%s' is not UTF-8", location->name);
    if (*settings->endpoint)
        snprintf(base, sizeof base, "%s", url_part_trim(settings->endpoint).text);
    else
        snprintf(base, sizeof base, "https://%s.%s.amazonaws.com", service,
                 location->region);
    r = aws_request_send(in, in->state, &settings->aws, &rq, &rs);
    secret_json_free(text);
    if (r < 0)
        return r;
    *ret = json_loadb(rs.body ? rs.body : "", rs.body_n, 0, NULL);
    if (rs.status != 200) {
        r = response_fail(in, location->name, (int)rs.status, *ret);
        json_decref(*ret);
        *ret = NULL;
    }
    in->host->http_free(&rs);
    return r;
}

static int answer_write(struct nomad_instance *in,
                        const struct nomad_secrets_question *question,
                        const struct secret_location *location, const json_t *answer,
                        struct nomad_secrets_answer *out)
{
    const json_t *parameter = json_object_get(answer, "Parameter");
    const char *text =
        json_string_value(location->parameter ? json_object_get(parameter, "Value")
                                              : json_object_get(answer, "SecretString"));
    const char *version = json_string_value(json_object_get(answer, "VersionId"));
    char number[32];
    json_t *value, *plain;

    if (!text)
        return nomad_fail(in, -EINVAL, "AWS: %s has no text, only binary data",
                          location->name);
    value = secret_json_parse(text, strlen(text));
    if (question->plain && json_is_object(value)) {
        plain = secret_json_plain(value);
        json_decref(value);
        value = plain;
    }
    snprintf(number, sizeof number, "%lld",
             (long long)json_integer_value(json_object_get(parameter, "Version")));
    secret_json_answer(out, value);
    out->mark(out->ref, version ? version : number);
    return 0;
}

static int secrets_ask(struct nomad_instance *in,
                       const struct nomad_secrets_question *question,
                       struct nomad_secrets_answer *out)
{
    const struct aws_secrets_settings *settings = in->config;
    struct nomad_lease lease = { .size = sizeof lease,
                                 .id = "",
                                 .duration = settings->refresh };
    bool versioned = question->version && *question->version;
    json_t *body, *answer = NULL;
    struct secret_location location;
    int r;

    if (question->verb != NOMAD_SECRETS_READ)
        return nomad_fail(in, -ENOTSUP, "aws_secrets only reads secrets");
    r = node_identity_check(in, "aws_secrets", &settings->namespaces,
                            question->session->job_ns);
    if (r < 0)
        return r;
    r = secret_locate(in, question->path, &location);
    if (r < 0)
        return r;
    if (location.parameter && versioned)
        return nomad_fail(in, -EINVAL,
                          "for a parameter, write the version into the name: %s:%s",
                          question->path, question->version);
    body = location.parameter
               ? json_pack("{s:s, s:b}", "Name", location.name, "WithDecryption", true)
               : json_pack("{s:s, s:s*}", "SecretId", location.name, "VersionId",
                           versioned ? question->version : NULL);
    r = secret_request(in, &location, body, &answer);
    json_decref(body);
    if (r == 0)
        r = answer_write(in, question, &location, answer, out);
    json_decref(answer);
    if (r == 0)
        out->lease(out->ref, &lease);
    return r;
}

static const struct nomad_secrets secrets = { .size = sizeof secrets,
                                              .ask = secrets_ask };

NOMAD_FACT("environment", "AWS_");
NOMAD_PLUGIN(SECRETS, "aws_secrets", "1.0.0", &secrets, .config = &settings_schema,
             .state_size = sizeof(struct aws_keys), .init = secrets_init,
             .fini = secrets_fini);
