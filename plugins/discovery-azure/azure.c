/* SPDX-License-Identifier: Apache-2.0 */
/* discovery-azure: finds agents on machines of Azure by the tags of their network
 * interfaces or by their scale set: retry_join = ["provider=azure tag_name=role
 * tag_value=nomad ..."].
 *
 * Arguments and environment variables are those of go-discover, which Nomad's
 * configuration uses. Each query logs in again, because queries are at least half a
 * minute apart and can name different accounts. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/cloud/azure_page.h"
#include "common/cloud/azure_token.h"
#include "common/net/url_part.h"
#include "common/text/json.h"
#include "common/text/secret_json.h"
#include "common/text/text.h"
#include "nomad/discovery.h"
#include "nomad/http.h"

#define INTERFACES_API "2023-09-01"
/* the only API version that lists the network interfaces of a scale set */
#define SCALE_SET_API "2018-10-01"

struct azure_settings {
    const char *subscription, *endpoint;
    struct azure_identity azure;
};
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct azure_settings, subscription,
                .doc = "ID of the subscription, if retry_join has no subscription_id."),
    NOMAD_FIELD(struct azure_settings, endpoint,
                .dflt = "\"https://management.azure.com\"",
                .doc = "URL of the Azure Resource Manager."),
    AZURE_FIELDS(struct azure_settings, azure),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct azure_settings, settings_rows);

/* ---- query ------------------------------------------------------------------------- */
struct azure_query {
    const char *tenant, *client, *secret, *subscription;
    const char *tag, *value, *group, *set;
};
static const struct {
    const char *key, *env;
    size_t at;
} words[] = {
    { "tenant_id", "ARM_TENANT_ID", offsetof(struct azure_query, tenant) },
    { "client_id", "ARM_CLIENT_ID", offsetof(struct azure_query, client) },
    { "secret_access_key", "ARM_CLIENT_SECRET", offsetof(struct azure_query, secret) },
    { "subscription_id", "ARM_SUBSCRIPTION_ID",
      offsetof(struct azure_query, subscription) },
    { "tag_name", NULL, offsetof(struct azure_query, tag) },
    { "tag_value", NULL, offsetof(struct azure_query, value) },
    { "resource_group", NULL, offsetof(struct azure_query, group) },
    { "vm_scale_set", NULL, offsetof(struct azure_query, set) },
    { "msft_telemetry_opt_in", NULL, SIZE_MAX }, /* accepted, but no telemetry is sent */
};
#define WORDS (sizeof words / sizeof *words)

static const char **query_get_member(struct azure_query *query, size_t index)
{
    return (const char **)(void *)((char *)query + words[index].at);
}

static int query_parse(struct nomad_instance *in, const nomad_map *args,
                       struct azure_query *query)
{
    const struct azure_settings *settings = in->config;
    size_t k;

    for (k = 0; k < WORDS; k++) {
        const char *env = words[k].env ? getenv(words[k].env) : NULL;

        if (words[k].at != SIZE_MAX)
            *query_get_member(query, k) = env ? env : "";
    }
    for (uint32_t i = 0; i < args->n; i++) {
        for (k = 0; k < WORDS && strcmp(words[k].key, args->k[i]) != 0; k++)
            ;
        if (k == WORDS)
            return nomad_fail(in, -EINVAL, "provider=azure does not support '%s'",
                              args->k[i]);
        if (words[k].at != SIZE_MAX)
            *query_get_member(query, k) = args->v[i];
    }
    if (!*query->subscription)
        query->subscription = settings->subscription;
    if (!*query->subscription)
        return nomad_fail(in, -EINVAL, "provider=azure needs subscription_id");
    if (*query->tag && *query->value && !*query->group && !*query->set)
        return 0;
    if (*query->group && *query->set && !*query->tag && !*query->value)
        return 0;
    return nomad_fail(in, -EINVAL,
                      "provider=azure needs either tag_name and tag_value, or "
                      "resource_group and vm_scale_set");
}

/* Returns the credentials of a query. Arguments that the query omits are taken from the
 * plugin's settings. */
static struct azure_identity query_get_identity(const struct azure_settings *settings,
                                                const struct azure_query *query)
{
    struct azure_identity identity = settings->azure;

    if (*query->tenant)
        identity.tenant_id = query->tenant;
    if (*query->client)
        identity.client_id = query->client;
    if (*query->secret)
        identity.client_secret = query->secret;
    return identity;
}

static void query_format_url(const struct azure_settings *settings,
                             const struct azure_query *query, char *url, size_t cap)
{
    char *sub = text_url(query->subscription), *group = text_url(query->group),
         *set = text_url(query->set);

    if (*query->set)
        snprintf(
            url, cap,
            "%s/subscriptions/%s/resourceGroups/%s/providers/Microsoft.Compute/"
            "virtualMachineScaleSets/%s/networkInterfaces?api-version=" SCALE_SET_API,
            url_part_trim(settings->endpoint).text, sub, group, set);
    else
        snprintf(url, cap,
                 "%s/subscriptions/%s/providers/Microsoft.Network/"
                 "networkInterfaces?api-version=" INTERFACES_API,
                 url_part_trim(settings->endpoint).text, sub);
    free(sub);
    free(group);
    free(set);
}

/* ---- response ---------------------------------------------------------------------- */
/* Requests one page of results. */
static int azure_request_get(struct nomad_instance *in, const char *url,
                             const char *bearer, const char *ca_file, json_t **ret)
{
    const char *key = "Authorization";
    struct nomad_http_request rq = {
        .size = sizeof rq,
        .method = "GET",
        .url = url,
        .headers = { 1, &key, &bearer },
        .connect_timeout = { 5000000000 },
        .timeout = { 20000000000 },
        .ca_file = ca_file && *ca_file ? ca_file : NULL,
        .secret = true,
    };
    struct nomad_http_response rs = { .size = sizeof rs };
    const json_t *e;
    int r = in->host->http(in, &rq, &rs), status;

    if (r < 0)
        return nomad_fail(in, -EAGAIN,
                          "the Azure Resource Manager does not respond at "
                          "%.*s",
                          (int)strcspn(url, "?"), url);
    status = (int)rs.status;
    *ret = json_loadb(rs.body, rs.body_n, 0, NULL);
    in->host->http_free(&rs);
    if (status == 200 && json_is_object(*ret))
        return 0;
    e = json_object_get(*ret, "error");
    r = status == 429 || status >= 500 || status == 200 ? -EAGAIN
        : status == 401 || status == 403                ? -EACCES
                                                        : -EINVAL;
    return nomad_fail(
        in, r, "Azure did not return the network interfaces: %d %s: %.400s%s", status,
        json_text(e, "code"), json_text(e, "message"),
        r == -EACCES
            ? " (the Azure role Reader on these network interfaces is sufficient)"
            : "");
}

static void machines_report(const struct azure_query *query, const json_t *page,
                            struct nomad_found *out)
{
    json_t *card, *ip;
    size_t i, k;

    json_array_foreach (json_object_get(page, "value"), i, card) {
        const json_t *all =
            json_object_get(json_object_get(card, "properties"), "ipConfigurations");

        if (*query->tag && strcmp(json_text(json_object_get(card, "tags"), query->tag),
                                  query->value) != 0)
            continue;
        json_array_foreach ((json_t *)(uintptr_t)all, k, ip) {
            const char *at =
                json_text(json_object_get(ip, "properties"), "privateIPAddress");

            if (*at)
                out->item(out->ref, at, "", 0);
        }
    }
}

static int discovery_azure_find(struct nomad_instance *in,
                                const struct nomad_places *places,
                                struct nomad_found *out)
{
    const struct azure_settings *settings = in->config;
    struct azure_tokens tokens = { 0 };
    struct azure_identity identity;
    struct azure_query query = { 0 };
    struct azure_pages pages = { 0 };
    char *bearer;
    int r = query_parse(in, &places->args, &query);

    if (r < 0)
        return r;
    identity = query_get_identity(settings, &query);
    query_format_url(settings, &query, pages.url, sizeof pages.url);
    azure_tokens_init(&tokens);
    bearer = azure_token_get(in, &tokens, &identity, settings->endpoint, &r);
    while (r == 0 && *pages.url) {
        json_t *a = NULL;

        r = azure_request_get(in, pages.url, bearer, identity.ca_file, &a);
        if (r == 0) {
            machines_report(&query, a, out);
            r = azure_pages_advance(in, &pages, a);
        }
        json_decref(a);
    }
    secret_json_free(bearer);
    azure_tokens_done(&tokens);
    return r;
}

static int discovery_azure_init(struct nomad_instance *in)
{
    const struct azure_settings *settings = in->config;

    azure_identity_warn_ignored(in, &settings->azure);
    secret_json_init();
    return 0;
}

static const struct nomad_discovery discovery = { .size = sizeof discovery,
                                                  .find = discovery_azure_find };

NOMAD_FACT("environment", "AZURE_ ARM_");
NOMAD_PLUGIN(DISCOVERY, "azure", "1.0.0", &discovery, .config = &settings_schema,
             .init = discovery_azure_init);
