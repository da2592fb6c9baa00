/* SPDX-License-Identifier: Apache-2.0 */
/* fetch-azure_blob: downloads objects and folders of Azure Storage as artifacts.
 *
 *   azure_blob::https://ACCOUNT.blob.core.windows.net/CONTAINER/PATH
 *   azure_blob://ACCOUNT/CONTAINER/PATH
 *
 * "azblob" means the same, for tools that accept only letters in a scheme.
 *
 * An address with a shared access signature needs no plugin: it is an ordinary https
 * address. All others are authorized with the account's key, or with an access token of
 * Microsoft Entra, which is sent only to hosts of Azure Storage. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "common/cloud/azure_key.h"
#include "common/cloud/azure_token.h"
#include "common/cloud/node_identity.h"
#include "common/net/bucket.h"
#include "common/net/origin.h"
#include "common/text/text.h"
#include "common/text/xml.h"

#define VERSION "2021-12-02"
#define RESOURCE "https://storage.azure.com"

struct fetch_azure_blob_settings {
    const char *account_name, *account_key;
    nomad_strings endpoints;
    struct azure_identity azure;
    nomad_strings namespaces;
};
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct fetch_azure_blob_settings, account_name,
                .doc = "Storage account of account_key, and of hosts whose name does not "
                       "begin with an account (AZURE_STORAGE_ACCOUNT)."),
    NOMAD_FIELD(struct fetch_azure_blob_settings, account_key, .flags = NOMAD_SECRET,
                .doc =
                    "Key of the storage account (AZURE_STORAGE_KEY). For other accounts, "
                    "or if it is empty, the plugin uses the Azure identity settings."),
    NOMAD_FIELD(struct fetch_azure_blob_settings, endpoints,
                .doc = "URLs of services besides Azure Storage that can receive "
                       "credentials, such as \"https://files.example.com\"."),
    NODE_IDENTITY_FIELD(struct fetch_azure_blob_settings,
                        "account_key or the identity of the node"),
    AZURE_FIELDS(struct fetch_azure_blob_settings, azure),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct fetch_azure_blob_settings, settings_rows);

static int fetch_init(struct nomad_instance *in)
{
    const struct fetch_azure_blob_settings *settings = in->config;

    azure_identity_warn_ignored(in, &settings->azure);
    azure_tokens_init(in->state);
    return 0;
}

static void fetch_fini(struct nomad_instance *in)
{
    azure_tokens_done(in->state);
}

/* ---- the source -------------------------------------------------------------------- */
struct azure_blob_source {
    struct net_origin origin;
    /* first label of the host name, or else the account of the settings */
    char account[100];
    char container[2048]; /* escaped path, without a slash at the end */
    char name[2048];      /* of the object or folder; not escaped */
    bool insecure;
    char key[512];       /* option account_key */
    char snapshot[64];   /* option snapshot: a version of the object */
    char version_id[64]; /* option version_id */
};

static const char *setting_or_environment(const char *given, const char *name)
{
    const char *value = getenv(name);

    return *given ? given : value ? value : "";
}

static bool origin_is_azure(const struct net_origin *origin)
{
    return origin_is_below(origin, ".blob.core.windows.net") ||
           origin_is_below(origin, ".blob.core.chinacloudapi.cn") ||
           origin_is_below(origin, ".blob.core.usgovcloudapi.net") ||
           origin_is_below(origin, ".blob.storage.azure.net");
}

/* Returns true if the host belongs to Azure or to the operator. Other hosts are not
 * trusted, because any job author can specify any URL. */
static bool origin_is_trusted(const struct fetch_azure_blob_settings *settings,
                              const struct net_origin *origin)
{
    return origin_is_listed(origin, &settings->endpoints) ||
           (origin->is_secure && origin_is_azure(origin));
}

/* Parses the host of both forms of an address. Returns false if it is invalid. */
static bool source_parse_origin(const char *url, struct net_origin *ret)
{
    struct net_origin account;
    char address[320];

    if (!origin_parse_as_https(url, "azure_blob", &account) &&
        !origin_parse_as_https(url, "azblob", &account))
        return origin_parse(url, ret);
    snprintf(address, sizeof address, "%s.blob.core.windows.net", account.text);
    if (!origin_parse(address, ret))
        return false;
    ret->rest = account.rest;
    return true;
}

/* Splits /CONTAINER/NAME. The paths of emulators begin with /ACCOUNT. */
static void source_split_path(struct azure_blob_source *source, const char *path)
{
    char *escaped = text_url_whole(path); /* the URL may already contain escapes */
    char *slash = strchr(escaped + 1, '/'), *next = strchr(slash + 1, '/');

    *slash = '\0';
    if (next && !origin_is_azure(&source->origin) &&
        !strcmp(escaped + 1, source->account)) {
        *slash = '/';
        slash = next;
    }
    snprintf(source->container, sizeof source->container, "%.*s", (int)(slash - escaped),
             escaped);
    bucket_unescape(slash + 1, strlen(slash + 1), source->name, sizeof source->name);
    free(escaped);
}

static int source_parse(struct nomad_instance *in, const char *url,
                        struct azure_blob_source *source)
{
    const struct fetch_azure_blob_settings *set = in->config;
    char raw[2048] = "";

    if (source_parse_origin(url, &source->origin))
        snprintf(raw, sizeof raw, "%.*s", (int)strcspn(source->origin.rest, "?"),
                 source->origin.rest);
    if (strlen(raw) < 4 || !strchr(raw + 1, '/'))
        return nomad_fail(in, -EINVAL,
                          "'%.*s' is not the address of an object: write "
                          "https://ACCOUNT.blob.core.windows.net/CONTAINER/PATH",
                          (int)strcspn(url, "?"), url);
    if (!origin_is_trusted(set, &source->origin))
        return nomad_fail(in, -EACCES,
                          "%s is not a host of Azure Storage, or the URL does not use "
                          "https. The operator can allow it: plugin \"fetch-azure_blob\" "
                          "{ config { endpoints = [\"%s\"] } }",
                          source->origin.authority, source->origin.text);
    if (origin_is_azure(&source->origin))
        snprintf(source->account, sizeof source->account, "%.*s",
                 (int)strcspn(source->origin.host, "."), source->origin.host);
    else
        snprintf(source->account, sizeof source->account, "%s",
                 setting_or_environment(set->account_name, "AZURE_STORAGE_ACCOUNT"));
    source_split_path(source, raw);
    bucket_get_option(url, "account_key", source->key, sizeof source->key);
    bucket_get_option(url, "snapshot", source->snapshot, sizeof source->snapshot);
    bucket_get_option(url, "version_id", source->version_id, sizeof source->version_id);
    return 0;
}

/* Checks that the job can use the credentials of the node for this download. */
static int request_check_node_identity(struct nomad_instance *in,
                                       const struct nomad_fetch_request *rq)
{
    const struct fetch_azure_blob_settings *settings = in->config;

    if (rq->insecure)
        return nomad_fail(in, -EACCES,
                          "the credentials of this node are sent only to verified "
                          "servers: remove insecure from the artifact. The operator can "
                          "set ca_file in the settings of plugin \"fetch-azure_blob\"");
    return node_identity_check(in, "fetch-azure_blob", &settings->namespaces, rq->job_ns);
}

/* ---- the request ------------------------------------------------------------------- */
/* Returns the account's key, or "" if the request needs an access token. */
static const char *source_get_key(const struct fetch_azure_blob_settings *set,
                                  const struct azure_blob_source *source)
{
    const char *account =
        setting_or_environment(set->account_name, "AZURE_STORAGE_ACCOUNT");

    if (*source->key)
        return source->key;
    return !*account || !strcmp(account, source->account)
               ? setting_or_environment(set->account_key, "AZURE_STORAGE_KEY")
               : "";
}

/* Returns the value of the header Authorization, which the caller wipes and frees. */
static char *request_authorize(struct nomad_instance *in,
                               const struct azure_blob_source *source, const char *path,
                               const nomad_map *headers,
                               const struct azure_parameter *parameter, int *ret)
{
    const struct fetch_azure_blob_settings *set = in->config;
    const char *text = source_get_key(set, source);
    struct azure_signed rq = { .method = "GET",
                               .account = source->account,
                               .path = path,
                               .parameter = parameter,
                               .headers = *headers,
                               .type = "" };
    char *key, *out;

    if (!*text)
        return azure_token_get(in, in->state, &set->azure, RESOURCE, ret);
    key = text_unbase64(text, &rq.key_n);
    if (!key) {
        *ret = nomad_fail(
            in, -EINVAL,
            "account_key is not the key of a storage account: it is not base64");
        return NULL;
    }
    rq.key = (unsigned char *)key;
    out = malloc(300);
    if (!out)
        abort();
    azure_key_sign(&rq, out, 300);
    explicit_bzero(key, rq.key_n);
    free(key);
    return out;
}

static int response_fail(struct nomad_instance *in, const char *url,
                         const struct nomad_http_response *rs)
{
    char code[128] = "", message[512] = "";
    int r = rs->status == 404                        ? -ENOENT
            : rs->status >= 500 || rs->status == 429 ? -EAGAIN
                                                     : -EACCES;

    xml_get_first(rs->body ? rs->body : "", rs->body_n, "Code", code, sizeof code);
    xml_get_first(rs->body ? rs->body : "", rs->body_n, "Message", message,
                  sizeof message);
    message[strcspn(message, "\n")] = '\0';
    return nomad_fail(in, r, "%s: %d %s%s%s%s", url, (int)rs->status, code,
                      *message ? ": " : "", message,
                      rs->status == 403 ? " (the identity needs the role Storage Blob "
                                          "Data Reader)"
                                        : "");
}

/* Completes and sends a request. After success, the caller frees the response. */
static int source_send(struct nomad_instance *in, const struct azure_blob_source *source,
                       const char *path, const struct azure_parameter *parameters,
                       struct nomad_http_request request,
                       struct nomad_http_response *response)
{
    const struct fetch_azure_blob_settings *settings = in->config;
    char date[64], *authorization, *url;
    const char *names[] = { "x-ms-date", "x-ms-version", "Authorization" };
    const char *values[] = { date, VERSION, NULL };
    time_t now = time(NULL);
    struct tm tm;
    int result = 0;

    strftime(date, sizeof date, "%a, %d %b %Y %H:%M:%S GMT", gmtime_r(&now, &tm));
    authorization = request_authorize(in, source, path, &(nomad_map){ 2, names, values },
                                      parameters, &result);
    if (!authorization)
        return result < 0 ? result : -EAGAIN;
    values[2] = authorization;
    url = text_url_format("%-s%-s", source->origin.text, path);
    for (size_t i = 0; parameters[i].k; i++) {
        char *shorter = url;

        url = text_url_format("%-s%-s%-s=%s", shorter, i ? "&" : "?", parameters[i].k,
                              parameters[i].v);
        free(shorter);
    }
    request.size = sizeof request;
    request.method = "GET";
    request.url = url;
    request.headers = (nomad_map){ 3, names, values };
    request.insecure = source->insecure;
    request.ca_file = *settings->azure.ca_file ? settings->azure.ca_file : NULL;
    result = in->host->http(in, &request, response);
    if (result == 0 && response->status != 200) {
        if (response->status == 401)
            azure_token_invalidate(in->state, &settings->azure, RESOURCE);
        result = response_fail(in, url, response);
        in->host->http_free(response);
    }
    explicit_bzero(authorization, strlen(authorization));
    free(authorization);
    free(url);
    return result;
}

static int object_get(struct nomad_instance *in, const void *ref, const char *name,
                      struct file_download *download)
{
    const struct azure_blob_source *source = ref;
    char *escaped = text_url_except(name, "/"),
         *path = text_url_format("%-s/%-s", source->container, escaped);
    struct azure_parameter parameters[2] = { { 0 } };
    struct nomad_http_response response = { .size = sizeof response };
    struct nomad_http_request request = {
        .write = download_write,
        .poll = download_poll,
        .body_on_ok = true,
        .ref = download,
        .timeout = download->rq->timeout,
        .idle_timeout = download->rq->idle_timeout,
    };
    int result;

    if (*source->snapshot)
        parameters[0] = (struct azure_parameter){ "snapshot", source->snapshot };
    else if (*source->version_id)
        parameters[0] = (struct azure_parameter){ "versionid", source->version_id };
    download->rs = &response;
    result = source_send(in, source, path, parameters, request, &response);
    download->rs = NULL;
    if (result == 0)
        in->host->http_free(&response);
    free(path);
    free(escaped);
    return result;
}

/* Calls List Blobs. */
static int folder_list(struct nomad_instance *in, const void *ref, const char *prefix,
                       const char *token, struct nomad_http_response *ret)
{
    const struct azure_blob_source *source = ref;
    struct azure_parameter parameters[5] = { { "comp", "list" } }, *next = parameters + 1;

    if (*token)
        *next++ = (struct azure_parameter){ "marker", token };
    if (*prefix)
        *next++ = (struct azure_parameter){ "prefix", prefix };
    *next = (struct azure_parameter){ "restype", "container" };
    return source_send(
        in, source, source->container, parameters,
        (struct nomad_http_request){ .timeout = { BUCKET_LIST_TIMEOUT_NS } }, ret);
}

static const struct bucket_api blob_api = { "Blob", "Name", "NextMarker", object_get,
                                            folder_list };

static int fetch_azure_blob(struct nomad_instance *in,
                            const struct nomad_fetch_request *rq,
                            struct nomad_fetch_result *ret)
{
    struct azure_blob_source *source = calloc(1, sizeof *source);
    int r;

    if (!source)
        return nomad_fail(in, -ENOMEM, "out of memory");
    source->insecure = rq->insecure;
    r = source_parse(in, rq->url, source);
    if (r == 0 && !*source->key)
        r = request_check_node_identity(in, rq);
    if (r == 0)
        r = bucket_download(in, &blob_api, source, source->name, rq, ret);
    explicit_bzero(source, sizeof *source);
    free(source);
    return r;
}

static const char *const schemes[] = { "azure_blob", "azblob", NULL };
static const struct nomad_fetch ops = { sizeof ops, schemes, fetch_azure_blob, NULL };
NOMAD_FACT("idle", "stop");
NOMAD_FACT("metadata_setting", "namespaces");
NOMAD_PLUGIN(FETCH, "azure_blob", "1.0.0", &ops, .config = &settings_schema,
             .state_size = sizeof(struct azure_tokens), .init = fetch_init,
             .fini = fetch_fini);
