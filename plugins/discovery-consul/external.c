/* SPDX-License-Identifier: Apache-2.0 */
/* Finds and removes the registrations and tokens of lost nodes (nomad/external.h).
 *
 * The key of an object is the request that removes it, as JSON. Registrations are removed
 * from the catalog, because the Consul agent of a lost node cannot be reached. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "common/text/json.h"
#include "common/text/text.h"
#include "consul.h"

/* The search by names ends after this time, so that the call meets its deadline. */
#define NAMES_BUDGET_S 25
#define REMOVAL_BUDGET_S 25 /* the same for the removal */

struct external_search {
    struct nomad_instance *in;
    struct nomad_external_list *out;
    const struct consul_cluster *cluster;
    const char *ns;
    time_t names_deadline_s;
};

static int search_get(const struct external_search *search, const char *path,
                      json_t **ret)
{
    const struct consul_call call = {
        .cluster = search->cluster, .method = "GET", .path = path, .ns = search->ns
    };

    return consul_call(search->in, &call, ret);
}

static void search_report(const struct external_search *search, const char *node_id,
                          const char *alloc_id, json_t *request_take)
{
    char *key;

    json_put_text(request_take, "cluster", search->cluster->name);
    json_put_text(request_take, "ns", search->ns);
    key = json_dumps(request_take, JSON_COMPACT);
    search->out->add(search->out->ref, node_id, alloc_id, key);
    free(key);
    json_decref(request_take);
}

static void search_report_instance(const struct external_search *search, const char *node,
                                   const char *id, const json_t *meta)
{
    char alloc_id[37] = "";

    (void)sscanf(id, "_nomad-task-%36s", alloc_id);
    search_report(search, json_text(meta, CONSUL_NODE_KEY), alloc_id,
                  json_pack("{s:s,s:s,s:{s:s,s:s}}", "method", "PUT", "path",
                            "catalog/deregister", "body", "Node", node, "ServiceID", id));
}

static int search_list_instances(const struct external_search *search, const char *name)
{
    char *path = text_url_format("catalog/service/%s", name);
    json_t *instances = NULL, *instance;
    int code = search_get(search, path, &instances);
    size_t i;

    json_array_foreach (instances, i, instance)
        search_report_instance(search, json_text(instance, "Node"),
                               json_text(instance, "ServiceID"),
                               json_object_get(instance, "ServiceMeta"));
    json_decref(instances);
    free(path);
    return code;
}

static int search_list_names(const struct external_search *search)
{
    json_t *names = NULL, *tags;
    int code = search_get(search, "catalog/services", &names);
    const char *name;

    /* A name that Consul rejects in a URL must not stop the cleanup of the others. */
    json_object_foreach (names, name, tags)
        if (code == 0 && (time(NULL) > search->names_deadline_s ||
                          search_list_instances(search, name) == -EAGAIN))
            code = -EAGAIN;
    json_decref(names);
    return code;
}

static int search_list_node(const struct external_search *search, const char *node)
{
    char *path = text_url_format("catalog/node-services/%s", node);
    json_t *answer = NULL, *service;
    int code = search_get(search, path, &answer);
    size_t i;

    json_array_foreach (json_object_get(answer, "Services"), i, service)
        search_report_instance(search, node, json_text(service, "ID"),
                               json_object_get(service, "Meta"));
    json_decref(answer);
    free(path);
    return code;
}

/* Lists only the services of nodes whose Consul agent has failed. The client limits the
 * services of one node, but nothing limits the lists of the whole catalog. */
static int search_list_failed_nodes(const struct external_search *search)
{
    char *path =
        text_url_format("health/state/critical?filter=%s", "CheckID == serfHealth");
    json_t *checks = NULL, *check;
    struct external_search nodes = *search;
    size_t i;
    int code;

    /* The checks of nodes are in the namespace "default". */
    nodes.ns = *search->ns ? "default" : "";
    code = search_get(&nodes, path, &checks);

    json_array_foreach (checks, i, check)
        if (code == 0)
            code = search_list_node(search, json_text(check, "Node"));
    json_decref(checks);
    free(path);
    return code;
}

/* Consul appends the metadata of a login to the description of its token. */
static void search_report_token(const void *search, const json_t *token)
{
    const char *text = strchr(json_text(token, "Description"), '{');
    json_t *meta =
        text && *json_text(token, "AuthMethod") ? json_loads(text, 0, NULL) : NULL;
    const char *separator = strrchr(json_text(meta, "requested_by"), '_');
    char *path = text_url_format("acl/token/%s", json_text(token, "AccessorID"));

    if (separator)
        search_report(search, json_text(meta, CONSUL_NODE_KEY), separator + 1,
                      json_pack("{s:s,s:s}", "method", "DELETE", "path", path));
    free(path);
    json_decref(meta);
}

/* A task that logs in itself chooses the number and the size of its tokens. */
static int search_list_tokens(const struct external_search *search)
{
    const struct consul_call call = { .cluster = search->cluster,
                                      .method = "GET",
                                      .path = "acl/tokens",
                                      .ns = search->ns };
    int code = consul_call_list(search->in, &call, search_report_token, search);

    if (code == -EACCES && !consul_lacks_acl())
        nomad_warn(search->in,
                   "the tokens of lost nodes stay in Consul \"%s\": grant acl = "
                   "\"write\" to the token of the servers",
                   search->cluster->name);
    return code == -EACCES ? 0 : code;
}

static int search_list_services(const struct external_search *search)
{
    int code = search_list_names(search);

    /* One job can make the lists of names too large or too slow. */
    if (code == -EAGAIN)
        code = search_list_failed_nodes(search);
    return code;
}

/* Calls `list` for each namespace of each cluster, until a call fails. */
static int search_visit_namespaces(struct nomad_instance *in,
                                   struct nomad_external_list *out,
                                   int (*list)(const struct external_search *search))
{
    time_t deadline_s = time(NULL) + NAMES_BUDGET_S;
    int code = 0;

    for (uint32_t i = 0; code == 0 && cluster_at(in, i); i++) {
        struct external_search search = { in, out, cluster_at(in, i), "", deadline_s };
        json_t *namespaces = NULL;

        if (search_get(&search, "namespaces", &namespaces) <
            0) /* most editions have none */
            code = list(&search);
        for (size_t k = 0; code == 0 && k < json_array_size(namespaces); k++) {
            search.ns = json_text(json_array_get(namespaces, k), "Name");
            code = list(&search);
        }
        json_decref(namespaces);
    }
    return code;
}

int consul_list_external(struct nomad_instance *in, struct nomad_external_list *out)
{
    int code = search_visit_namespaces(in, out, search_list_services);

    /* Tokens come last, because a task can make their list too slow. */
    return code < 0 ? code : search_visit_namespaces(in, out, search_list_tokens);
}

int consul_remove_external(struct nomad_instance *in, const nomad_strings *keys)
{
    time_t deadline_s = time(NULL) + REMOVAL_BUDGET_S;
    int failure = 0;

    for (uint32_t i = 0; i < keys->n; i++) {
        json_t *request = json_loads(keys->v[i], 0, NULL);
        struct consul_call call = { .cluster =
                                        cluster_find(in, json_text(request, "cluster")),
                                    .method = json_text(request, "method"),
                                    .path = json_text(request, "path"),
                                    .ns = json_text(request, "ns") };

        if (call.cluster) {
            int code;

            call.body_take = json_incref(json_object_get(request, "body"));
            code = consul_call(in, &call, NULL);
            if (code < 0 && code != -ENOENT)
                failure = code;
        }
        json_decref(request);
        if (i + 1 < keys->n && time(NULL) > deadline_s)
            return nomad_fail(in, -EAGAIN,
                              "not all objects of lost nodes are removed yet");
    }
    return failure;
}
