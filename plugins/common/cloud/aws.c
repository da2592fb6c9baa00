/* SPDX-License-Identifier: Apache-2.0 */
#include "common/cloud/aws.h"

#include <errno.h>
#include <jansson.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "common/net/origin.h"
#include "common/net/retry.h"
#include "common/text/text.h"
#include "common/text/xml.h"

#define TRIES 6
/* delay before the second attempt; doubled for each further one */
#define RETRY_NS 500000000
#define METADATA "http://169.254.169.254"

void aws_keys_init(struct aws_keys *keys)
{
    pthread_mutex_init(&keys->lock, NULL);
}

static void aws_keys_clear(struct aws_keys *keys)
{
    explicit_bzero(keys->secret, sizeof keys->secret);
    if (keys->token)
        explicit_bzero(keys->token, strlen(keys->token));
    free(keys->token);
    keys->token = NULL;
    keys->until_s = 0;
}

void aws_keys_done(struct aws_keys *keys)
{
    aws_keys_clear(keys);
    pthread_mutex_destroy(&keys->lock);
}

/* ---- credentials ------------------------------------------------------------------- */
struct aws_role_identity {
    char id[256], secret[256], *token; /* token: NULL = none                          */
};

static const char *setting_or_env(const char *given, const char *name)
{
    const char *env = getenv(name);

    return given && *given ? given : env ? env : "";
}

/* Requests a value from the metadata service of the machine or container. Returns NULL on
 * failure. The caller wipes and frees the text, because it can be a secret. */
static char *metadata_request(struct nomad_instance *in, const char *method,
                              const char *url, const char *header, const char *value)
{
    struct nomad_http_request rq = {
        .size = sizeof rq,
        .method = method,
        .url = url,
        .headers = { header ? 1 : 0, &header, &value },
        .connect_timeout = { 2000000000 },
        .timeout = { 10000000000 },
        .secret = true,
        .direct = strncmp(url, "https:", 6) != 0, /* STS can need the proxy */
        .flags = NOMAD_HTTP_FIXED_URL,
    };
    struct nomad_http_response rs = { .size = sizeof rs };
    char *text = NULL;

    if (in->host->http(in, &rq, &rs) < 0)
        return NULL;
    if (rs.status == 200)
        text = strndup(rs.body, rs.body_n);
    in->host->http_free(&rs);
    return text;
}

static void secret_free(char *text)
{
    if (text)
        explicit_bzero(text, strlen(text));
    free(text);
}

static bool aws_keys_set(struct aws_keys *keys, const char *id, const char *secret,
                         const char *token, int64_t until_s)
{
    if (!id || !*id || !secret || !*secret)
        return false;
    aws_keys_clear(keys);
    snprintf(keys->id, sizeof keys->id, "%s", id);
    snprintf(keys->secret, sizeof keys->secret, "%s", secret);
    keys->token = token && *token ? strdup(token) : NULL;
    keys->until_s = until_s ? until_s : time(NULL) + 900;
    return true;
}

static bool aws_keys_set_json(struct aws_keys *keys, char *text)
{
    json_t *value = text ? json_loads(text, 0, NULL) : NULL;
    const char *token = json_string_value(json_object_get(value, "Token"));
    bool got = aws_keys_set(
        keys, json_string_value(json_object_get(value, "AccessKeyId")),
        json_string_value(json_object_get(value, "SecretAccessKey")), token,
        text_parse_time(json_string_value(json_object_get(value, "Expiration"))));

    json_decref(value);
    secret_free(text);
    return got;
}

static char *token_file_read(const char *path)
{
    char buf[16384];
    FILE *file = fopen(path, "re");
    size_t n = file ? fread(buf, 1, sizeof buf - 1, file) : 0;
    char *text;

    if (file)
        fclose(file);
    while (n && (buf[n - 1] == '\n' || buf[n - 1] == ' '))
        n--;
    text = n ? strndup(buf, n) : NULL;
    explicit_bzero(buf, sizeof buf);
    return text;
}

/* Exchanges a workload's token (of a Kubernetes service account, or of this orchestrator)
 * for the keys of its AWS role. Returns false if it obtains no keys. */
static bool aws_keys_get_workload(struct nomad_instance *in, struct aws_keys *keys,
                                  const char *region)
{
    const char *role = setting_or_env(NULL, "AWS_ROLE_ARN");
    const char *file = setting_or_env(NULL, "AWS_WEB_IDENTITY_TOKEN_FILE");
    const char *host = setting_or_env(NULL, "AWS_ENDPOINT_URL_STS");
    char *token = *role && *file ? token_file_read(file) : NULL, *url = NULL, *text;
    char *role_e = text_url(role), *token_e = text_url(token ? token : "");
    char id[256], secret[256], session[4096], until[64];
    bool got = false;

    if (token &&
        asprintf(
            &url,
            "%s%s%s/?Action=AssumeRoleWithWebIdentity&DurationSeconds=3600&"
            "RoleSessionName=nomad&Version=2011-06-15&RoleArn=%s&WebIdentityToken=%s",
            *host ? host : "https://sts.", *host ? "" : region,
            *host ? "" : ".amazonaws.com", role_e, token_e) > 0) {
        text = metadata_request(in, "GET", url, NULL, NULL);
        if (text)
            got = aws_keys_set(
                keys, xml_get_first(text, strlen(text), "AccessKeyId", id, sizeof id),
                xml_get_first(text, strlen(text), "SecretAccessKey", secret,
                              sizeof secret),
                xml_get_first(text, strlen(text), "SessionToken", session,
                              sizeof session),
                text_parse_time(xml_get_first(text, strlen(text), "Expiration", until,
                                              sizeof until)));
        secret_free(text);
    }
    explicit_bzero(secret, sizeof secret);
    secret_free(url);
    secret_free(token);
    secret_free(token_e);
    free(role_e);
    return got;
}

static bool aws_keys_get_container(struct nomad_instance *in, struct aws_keys *keys)
{
    const char *relative = setting_or_env(NULL, "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
    const char *full = setting_or_env(NULL, "AWS_CONTAINER_CREDENTIALS_FULL_URI");
    const char *file = setting_or_env(NULL, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
    char url[1024], *token;
    bool got;

    snprintf(url, sizeof url, "%s%s", *relative ? "http://169.254.170.2" : full,
             relative);
    token = *file ? token_file_read(file)
                  : strdup(setting_or_env(NULL, "AWS_CONTAINER_AUTHORIZATION_TOKEN"));
    got = aws_keys_set_json(
        keys, metadata_request(in, "GET", url, token && *token ? "Authorization" : NULL,
                               token));
    secret_free(token);
    return got;
}

static const char *machine_metadata_host(void)
{
    const char *host = setting_or_env(NULL, "AWS_EC2_METADATA_SERVICE_ENDPOINT");

    return *host ? host : METADATA;
}

/* Returns the session token that version 2 of the machine's metadata service (IMDSv2)
 * requires, or NULL. */
static char *machine_token_get(struct nomad_instance *in)
{
    char url[1024];

    snprintf(url, sizeof url, "%s/latest/api/token", machine_metadata_host());
    return metadata_request(in, "PUT", url, "X-aws-ec2-metadata-token-ttl-seconds",
                            "300");
}

bool aws_region_find(struct nomad_instance *in, char *ret, size_t size)
{
    const char *env = setting_or_env(getenv("AWS_REGION"), "AWS_DEFAULT_REGION");
    char url[1024], *token, *region = NULL;
    bool found;

    if (!*env) {
        token = machine_token_get(in);
        snprintf(url, sizeof url, "%s/latest/meta-data/placement/region",
                 machine_metadata_host());
        if (token)
            region = metadata_request(in, "GET", url, "X-aws-ec2-metadata-token", token);
        secret_free(token);
    }
    snprintf(ret, size, "%s", region ? region : env);
    found = *ret != '\0';
    free(region);
    return found;
}

bool aws_region_is_valid(const char *region)
{
    size_t word_count = 0, length;

    while ((length = strspn(region, "abcdefghijklmnopqrstuvwxyz")) > 0 &&
           region[length] == '-') {
        region += length + 1;
        word_count++;
    }
    return word_count >= 2 && *region && !region[strspn(region, "0123456789")];
}

/* Fetches the keys of the machine's role from the metadata service. */
static bool aws_keys_get_machine(struct nomad_instance *in, struct aws_keys *keys)
{
    const char *host = machine_metadata_host();
    char url[1024], *token = machine_token_get(in), *role, *text = NULL;

    snprintf(url, sizeof url, "%s/latest/meta-data/iam/security-credentials/", host);
    role = token ? metadata_request(in, "GET", url, "X-aws-ec2-metadata-token", token)
                 : NULL;
    if (role && role[strcspn(role, "\r\n")])
        role[strcspn(role, "\r\n")] = '\0';
    if (role && *role) {
        snprintf(url, sizeof url, "%s/latest/meta-data/iam/security-credentials/%s", host,
                 role);
        text = metadata_request(in, "GET", url, "X-aws-ec2-metadata-token", token);
    }
    secret_free(token);
    free(role);
    return aws_keys_set_json(keys, text);
}

/* Fetches the keys of the one role that the environment selects. A failure must not lead
 * to the role of the machine, which can have more rights. */
static bool aws_keys_get_role(struct nomad_instance *in, struct aws_keys *keys,
                              const char *region)
{
    if (*setting_or_env(NULL, "AWS_WEB_IDENTITY_TOKEN_FILE"))
        return aws_keys_get_workload(in, keys, region);
    if (*setting_or_env(NULL, "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") ||
        *setting_or_env(NULL, "AWS_CONTAINER_CREDENTIALS_FULL_URI"))
        return aws_keys_get_container(in, keys);
    return aws_keys_get_machine(in, keys);
}

static int aws_identity_get(struct nomad_instance *in, struct aws_keys *keys,
                            const struct aws_identity *who, const struct aws_request *rq,
                            struct aws_role_identity *ret)
{
    const char *id = setting_or_env(who->access_key_id, "AWS_ACCESS_KEY_ID");
    const char *secret = setting_or_env(who->secret_access_key, "AWS_SECRET_ACCESS_KEY");
    const char *token = setting_or_env(who->session_token, "AWS_SESSION_TOKEN");
    int64_t began_s;
    bool got = *id && *secret;

    if (rq->has_job_keys) {
        id = who->access_key_id;
        secret = who->secret_access_key;
        token = who->session_token;
    }
    if (got || rq->has_job_keys) {
        snprintf(ret->id, sizeof ret->id, "%s", id);
        snprintf(ret->secret, sizeof ret->secret, "%s", secret);
        ret->token = *token ? strdup(token) : NULL;
        return 0;
    }
    began_s = time(NULL);
    pthread_mutex_lock(&keys->lock); /* other threads wait here for the same keys */
    got = keys->until_s - 300 > time(NULL);
    /* If each waiter repeated a failed request, their timeouts would add up. */
    if (!got && keys->failed_s <= began_s &&
        !(got = aws_keys_get_role(in, keys, rq->region)))
        keys->failed_s = time(NULL);
    if (got) {
        memcpy(ret->id, keys->id, sizeof ret->id);
        memcpy(ret->secret, keys->secret, sizeof ret->secret);
        ret->token = keys->token ? strdup(keys->token) : NULL;
    }
    pthread_mutex_unlock(&keys->lock);
    return got ? 0
               : nomad_fail(in, -EAGAIN,
                            "no AWS credentials were found: set access_key_id and "
                            "secret_access_key, or check the role of this workload, "
                            "container or machine");
}

/* ---- the signature ----------------------------------------------------------------- */
static void hex_encode(const unsigned char *p, size_t size, char *ret)
{
    for (size_t i = 0; i < size; i++)
        sprintf(ret + 2 * i, "%02x", p[i]);
}

static void sha256_hex(const void *data, size_t size, char ret[65])
{
    unsigned char md[EVP_MAX_MD_SIZE];

    EVP_Digest(size ? data : "", size, md, NULL, EVP_sha256(), NULL);
    hex_encode(md, 32, ret);
}

static void hmac_update_key(unsigned char key[32], size_t key_n, const char *text)
{
    unsigned char md[EVP_MAX_MD_SIZE];

    HMAC(EVP_sha256(), key, (int)key_n, (const unsigned char *)text, strlen(text), md,
         NULL);
    memcpy(key, md, 32);
}

struct aws_headers {
    uint32_t n;
    const char *k[AWS_HEADERS], *v[AWS_HEADERS];
    struct net_origin origin;
    char date[17], sum[65], authorization[1024];
};

static void headers_add(struct aws_headers *headers, const char *key, const char *value)
{
    if (headers->n < AWS_HEADERS) {
        headers->k[headers->n] = key;
        headers->v[headers->n++] = value;
    }
}

static void aws_request_sign(const struct aws_request *rq,
                             const struct aws_role_identity *who,
                             struct aws_headers *headers)
{
    char names[600] = "", scope[160], sum[65], signature[65], *text = NULL,
         *to_sign = NULL;
    unsigned char key[EVP_MAX_MD_SIZE + 300];
    time_t now = time(NULL);
    struct tm tm;
    size_t size;
    FILE *file = open_memstream(&text, &size);

    strftime(headers->date, sizeof headers->date, "%Y%m%dT%H%M%SZ", gmtime_r(&now, &tm));
    sha256_hex(rq->body, rq->n, headers->sum);
    if (rq->type)
        headers_add(headers, "content-type", rq->type);
    headers_add(headers, "host", headers->origin.authority);
    headers_add(headers, "x-amz-content-sha256", headers->sum);
    headers_add(headers, "x-amz-date", headers->date);
    if (who->token)
        headers_add(headers, "x-amz-security-token", who->token);
    for (uint32_t i = 0; i < rq->headers.n; i++)
        headers_add(headers, rq->headers.k[i], rq->headers.v[i]);
    fprintf(file, "%s\n%s\n%s\n", rq->method, rq->path, rq->query);
    for (uint32_t i = 0; i < headers->n; i++) {
        fprintf(file, "%s:%s\n", headers->k[i], headers->v[i]);
        snprintf(names + strlen(names), sizeof names - strlen(names), "%s%s",
                 i ? ";" : "", headers->k[i]);
    }
    fprintf(file, "\n%s\n%s", names, headers->sum);
    fclose(file);
    sha256_hex(text, size, sum);
    snprintf(scope, sizeof scope, "%.8s/%s/%s/aws4_request", headers->date, rq->region,
             rq->service);
    if (asprintf(&to_sign, "AWS4-HMAC-SHA256\n%s\n%s\n%s", headers->date, scope, sum) < 0)
        abort();
    size = (size_t)snprintf((char *)key, sizeof key, "AWS4%s", who->secret);
    headers->date[8] = '\0';
    hmac_update_key(key, size, headers->date);
    headers->date[8] = 'T';
    hmac_update_key(key, 32, rq->region);
    hmac_update_key(key, 32, rq->service);
    hmac_update_key(key, 32, "aws4_request");
    hmac_update_key(key, 32, to_sign);
    hex_encode(key, 32, signature);
    explicit_bzero(key, sizeof key);
    snprintf(headers->authorization, sizeof headers->authorization,
             "AWS4-HMAC-SHA256 Credential=%s/%s, SignedHeaders=%s, Signature=%s", who->id,
             scope, names, signature);
    headers_add(headers, "authorization", headers->authorization);
    free(to_sign);
    free(text);
}

/* ---- requests ---------------------------------------------------------------------- */
static int aws_request_send_once(struct nomad_instance *in, struct aws_keys *keys,
                                 const struct aws_identity *who,
                                 const struct aws_request *rq, const char *url,
                                 struct nomad_http_response *rs)
{
    struct aws_role_identity me = { 0 };
    struct aws_headers headers = { 0 };
    struct nomad_http_request http = {
        .size = sizeof http,
        .method = rq->method,
        .url = url,
        .body = rq->body,
        .body_n = rq->n,
        .secret = rq->secret,
        .write = rq->write,
        .body_on_ok = rq->write != NULL,
        .ref = rq->ref,
        .timeout = rq->timeout,
        .idle_timeout = { 60000000000 },
        .ca_file = who->ca_file && *who->ca_file ? who->ca_file : NULL,
    };
    int r;

    if (!origin_parse(rq->base, &headers.origin))
        return nomad_fail(
            in, -EINVAL,
            "the endpoint is invalid: write https://HOST or http://HOST, without a user");
    r = aws_identity_get(in, keys, who, rq, &me);
    if (r < 0)
        return r;
    aws_request_sign(rq, &me, &headers);
    http.headers = (nomad_map){ headers.n, headers.k, headers.v };
    r = in->host->http(in, &http, rs);
    explicit_bzero(me.secret, sizeof me.secret);
    secret_free(me.token);
    return r;
}

int aws_request_send(struct nomad_instance *in, struct aws_keys *keys,
                     const struct aws_identity *who, const struct aws_request *rq,
                     struct nomad_http_response *rs)
{
    char *url;
    int r;

    if (asprintf(&url, "%s%s%s%s", rq->base, rq->path, *rq->query ? "?" : "", rq->query) <
        0)
        abort();
    for (int i = 0;; i++) {
        r = aws_request_send_once(in, keys, who, rq, url, rs);
        if (r < 0 || !retry_is_useful(rs->status) || i == TRIES - 1)
            break;
        in->host->http_free(rs);
        retry_sleep(RETRY_NS, i);
    }
    free(url);
    return r;
}

int aws_fail(struct nomad_instance *in, const struct nomad_http_response *rs,
             const char *what)
{
    const char *region = text_map_get(&rs->headers, "x-amz-bucket-region"),
               *text = rs->body ? rs->body : "";
    char code[128], message[512];
    int r = retry_is_useful(rs->status) ? -EAGAIN
            : rs->status == 404         ? -ENOENT
            : rs->status == 412         ? -EEXIST
                                        : -EACCES;

    xml_get_first(text, rs->body_n, "Code", code, sizeof code);
    xml_get_first(text, rs->body_n, "Message", message, sizeof message);
    if (rs->status == 301 || rs->status == 307 || rs->status == 400)
        if (*region)
            return nomad_fail(in, r,
                              "%s: the bucket is in another region: set region = "
                              "\"%s\"",
                              what, region);
    if (!strcmp(code, "RequestTimeTooSkewed"))
        return nomad_fail(in, r,
                          "%s: the clock of this machine is wrong "
                          "(%s)",
                          what, message);
    return nomad_fail(in, r, "%s: %d %s%s%s", what, (int)rs->status, code,
                      *message ? ": " : "", message);
}
