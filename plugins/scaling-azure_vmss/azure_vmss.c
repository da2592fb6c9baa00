/* SPDX-License-Identifier: Apache-2.0 */
/* scaling-azure_vmss: changes the size of Azure's virtual machine scale sets.
 *
 *   scale out: PATCH the capacity of the set    scale in: POST delete with the instances
 *
 * Azure continues both operations after its response. Until they are completed, the set
 * is not ready and is not changed again. In a set with orchestration mode Uniform, an
 * instance is identified by a number at the end of its name; with Flexible, by its name.
 */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

#include "common/cloud/azure_token.h"
#include "common/net/peer.h"
#include "common/net/url_part.h"
#include "common/text/json.h"
#include "common/text/secret_json.h"
#include "common/text/text.h"
#include "nomad/scaling.h"

#define API "2023-09-01"
#define NAME "unique.platform.azure.name"
#define WARNING_INTERVAL_S 300

struct azure_vmss_settings {
    const char *subscription, *endpoint;
    struct azure_identity azure;
};
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct azure_vmss_settings, subscription,
                .doc = "ID of the subscription, if the policy has none."),
    NOMAD_FIELD(struct azure_vmss_settings, endpoint,
                .dflt = "\"https://management.azure.com\"",
                .doc = "URL of the Azure Resource Manager."),
    AZURE_FIELDS(struct azure_vmss_settings, azure),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct azure_vmss_settings, settings_rows);

struct azure_vmss_cloud {
    struct azure_tokens tokens;
    /* Azure has separate limits for each scale set and each method. */
    struct namespace_peers peers;
    _Atomic int64_t next_warning_s; /* Unix time */
};

static int azure_vmss_init(struct nomad_instance *in)
{
    const struct azure_vmss_settings *settings = in->config;
    struct azure_vmss_cloud *cloud = in->state;

    secret_json_init();
    azure_identity_warn_ignored(in, &settings->azure);
    azure_tokens_init(&cloud->tokens);
    return 0;
}

static void azure_vmss_fini(struct nomad_instance *in)
{
    struct azure_vmss_cloud *cloud = in->state;

    azure_tokens_done(&cloud->tokens);
}

/* ---- requests ---------------------------------------------------------------------- */
static int scale_set_url_format(struct nomad_instance *in, const nomad_map *config,
                                const char *what, char *url, size_t cap)
{
    const struct azure_vmss_settings *settings = in->config;
    const char *sub = text_map_get(config, "subscription_id"),
               *group = text_map_get(config, "resource_group"),
               *set = text_map_get(config, "vm_scale_set");
    char *a, *b, *c;

    if (!*sub)
        sub = settings->subscription;
    if (!*group || !*set || !*sub)
        return nomad_fail(in, -EINVAL, "the target azure-vmss needs %s",
                          !*group ? "resource_group"
                          : !*set ? "vm_scale_set"
                                  : "subscription_id, or a subscription in the "
                                    "configuration of the plugin");
    a = text_url(sub);
    b = text_url(group);
    c = text_url(set);
    snprintf(url, cap,
             "%s/subscriptions/%s/resourceGroups/%s/providers/Microsoft.Compute/"
             "virtualMachineScaleSets/%s%s?api-version=" API,
             url_part_trim(settings->endpoint).text, a, b, c, what);
    free(a);
    free(b);
    free(c);
    return 0;
}

static int azure_vmss_check_response(struct nomad_instance *in, int status,
                                     const json_t *answer)
{
    const json_t *e = json_object_get(answer, "error");

    if (status / 100 == 2)
        return 0;
    return nomad_fail(in,
                      status == 401 || status == 403   ? -EACCES
                      : status == 404 || status == 400 ? -EINVAL
                                                       : -EAGAIN,
                      "Azure returned %d %s: %.300s%s", status, json_text(e, "code"),
                      json_text(e, "message"),
                      status == 403
                          ? " (the role Virtual Machine Contributor for the scale set is "
                            "sufficient)"
                          : "");
}

/* Sends a request. body_take is freed; ret can be NULL. Returns -EBUSY if Azure throttles
 * the request. */
static int azure_request(struct nomad_instance *in, const char *method, const char *url,
                         json_t *body_take, json_t **ret)
{
    const struct azure_vmss_settings *settings = in->config;
    struct azure_vmss_cloud *cloud = in->state;
    char *text = body_take ? json_dumps(body_take, JSON_COMPACT) : NULL, *bearer;
    const char *k[] = { "Authorization", "Content-Type" },
               *v[] = { "", "application/json" };
    struct nomad_http_request rq = {
        .size = sizeof rq,
        .method = method,
        .url = url,
        .headers = { text ? 2 : 1, k, v },
        .body = text,
        .body_n = text ? strlen(text) : 0,
        .connect_timeout = { 5000000000 },
        .timeout = { 20000000000 },
        .ca_file = *settings->azure.ca_file ? settings->azure.ca_file : NULL,
        .secret = true,
    };
    json_t *answer = NULL;
    const char *path = url + strlen(url_part_trim(settings->endpoint).text);
    struct net_peer *peer = namespace_peers_get(&cloud->peers, path, method);
    bool is_paused = time(NULL) < peer->quiet_until_s;
    int r = 0, status = 0;

    json_decref(body_take);
    bearer =
        azure_token_get(in, &cloud->tokens, &settings->azure, settings->endpoint, &r);
    if (bearer) {
        v[0] = bearer;
        r = peer_request(in, peer, "Azure's resource manager", &rq, &status, &answer);
        if (r == 0)
            r = azure_vmss_check_response(in, status, answer);
        if (status == 429 || (is_paused && !status))
            r = -EBUSY;
        if (status == 401)
            azure_token_invalidate(&cloud->tokens, &settings->azure, settings->endpoint);
    }
    secret_json_free(bearer);
    free(text);
    if (ret && r == 0)
        *ret = answer;
    else
        json_decref(answer);
    return r;
}

static int scale_set_get(struct nomad_instance *in, const nomad_map *config, json_t **ret)
{
    char url[4096];
    int r = scale_set_url_format(in, config, "", url, sizeof url);

    if (r == 0)
        r = azure_request(in, "GET", url, NULL, ret);
    if (r == 0 &&
        !json_is_integer(json_object_get(json_object_get(*ret, "sku"), "capacity"))) {
        json_decref(*ret);
        r = nomad_fail(in, -EAGAIN, "Azure did not return the capacity of the scale set");
    }
    return r;
}

/* ---- operations -------------------------------------------------------------------- */
/* Returns true if no operation is in progress. A failed state stays until the next
 * operation, so it must not prevent this operation. */
static bool scale_set_is_ready(struct nomad_instance *in, const json_t *set)
{
    const char *state =
        json_text(json_object_get(set, "properties"), "provisioningState");
    struct azure_vmss_cloud *cloud = in->state;

    if (strcasecmp(state, "Failed") != 0 && strcasecmp(state, "Canceled") != 0)
        return !strcasecmp(state, "Succeeded");
    if (time(NULL) >= cloud->next_warning_s) {
        cloud->next_warning_s = time(NULL) + WARNING_INTERVAL_S;
        nomad_warn(in,
                   "the scale set %s has the state %s; scaling continues. Read the "
                   "reason in the "
                   "activity log of Azure, and delete failed machines",
                   json_text(set, "name"), state);
    }
    return true;
}

/* Rejects unknown keys, because such a key can be meant to protect machines. */
static int target_check_keys(struct nomad_instance *in, const nomad_map *config)
{
    static const char *const known[] = {
        "resource_group", "subscription_id", "vm_scale_set",
        /* the keys of each target */
        "datacenter", "dry-run", "node_class", "node_drain_deadline",
        "node_drain_ignore_system_jobs", "node_filter_ignore_drain",
        "node_filter_ignore_ineligible", "node_filter_ignore_init", "node_pool",
        "node_purge", "node_selector_strategy", NULL
    };

    for (uint32_t i = 0; i < config->n; i++) {
        const char *const *name = known;

        while (*name && strcmp(*name, config->k[i]))
            name++;
        if (!*name)
            return nomad_fail(in, -EINVAL, "the target azure-vmss has no setting '%s'",
                              config->k[i]);
    }
    return 0;
}

static int azure_vmss_status(struct nomad_instance *in, const char *target,
                             const nomad_map *config, struct nomad_scale_status *ret)
{
    json_t *set;
    int r = target_check_keys(in, config);

    (void)target;
    if (r == 0)
        r = scale_set_get(in, config, &set);
    if (r < 0)
        return r;
    ret->count =
        json_integer_value(json_object_get(json_object_get(set, "sku"), "capacity"));
    ret->ready = scale_set_is_ready(in, set);
    json_decref(set);
    return 0;
}

static int scale_set_grow(struct nomad_instance *in, const struct nomad_scale *rq)
{
    char url[4096];
    int r = scale_set_url_format(in, &rq->config, "", url, sizeof url);

    return r < 0 ? r
                 : azure_request(in, "PATCH", url,
                                 json_pack("{s:{s:I}}", "sku", "capacity",
                                           (json_int_t)rq->new_count),
                                 NULL);
}

/* The autoscaler compares the names that nodes report, so no other text may select the
 * same machine. `set` is NULL if machines have names of their own. */
static bool machine_name_is_canonical(const char *name, const char *set)
{
    const char *id;

    if (name[strspn(name,
                    "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-")])
        return false;
    if (!set)
        return name[strlen(name) - 1] != '.';
    if (strncasecmp(name, set, strlen(set)) != 0 || name[strlen(set)] != '_')
        return false;
    id = name + strlen(set) + 1;
    return *id && !id[strspn(id, "0123456789")] && (*id != '0' || !id[1]);
}

static int instances_add(struct nomad_instance *in, const struct nomad_scale_node *node,
                         const char *set, bool uniform, json_t *to)
{
    const char *name = text_map_get(&node->attributes, NAME), *id = strrchr(name, '_');

    if (!*name)
        return nomad_fail(in, -EINVAL,
                          "node %s has no attribute " NAME
                          "; check that it is a machine of the scale set",
                          node->name);
    if (!machine_name_is_canonical(name, uniform ? set : NULL))
        return nomad_fail(in, -EINVAL,
                          "node %s (%s) is not a machine of the scale set "
                          "%s",
                          node->name, name, set);
    json_array_append_new(to, json_string(uniform ? id + 1 : name));
    return 0;
}

static int scale_set_shrink(struct nomad_instance *in, const struct nomad_scale *rq)
{
    const char *set_name = text_map_get(&rq->config, "vm_scale_set");
    json_t *set, *ids = json_array();
    char url[4096];
    bool uniform;
    int r = scale_set_get(in, &rq->config, &set);

    if (r == 0) {
        uniform =
            strcmp(json_text(json_object_get(set, "properties"), "orchestrationMode"),
                   "Flexible") != 0;
        json_decref(set);
        for (uint32_t i = 0; r == 0 && i < rq->nodes_n; i++)
            r = instances_add(
                in, (const void *)((const char *)rq->nodes + (size_t)i * rq->nodes->size),
                set_name, uniform, ids);
    }
    if (r == 0)
        r = scale_set_url_format(in, &rq->config, "/delete", url, sizeof url);
    if (r == 0)
        r = azure_request(in, "POST", url, json_pack("{s:O}", "instanceIds", ids), NULL);
    json_decref(ids);
    return r;
}

static int azure_vmss_scale(struct nomad_instance *in, const struct nomad_scale *rq)
{
    return rq->new_count > rq->count ? scale_set_grow(in, rq) : scale_set_shrink(in, rq);
}

static const char *const names[] = { "azure-vmss", NULL };
static const struct nomad_scaling scaling = {
    .size = sizeof scaling,
    .targets = names,
    .status = azure_vmss_status,
    .scale = azure_vmss_scale,
};
NOMAD_FACT("environment", "AZURE_");
NOMAD_PLUGIN(SCALING, "azure_vmss", "1.0.0", &scaling, .config = &settings_schema,
             .state_size = sizeof(struct azure_vmss_cloud), .init = azure_vmss_init,
             .fini = azure_vmss_fini);
