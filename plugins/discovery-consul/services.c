/* SPDX-License-Identifier: Apache-2.0 */
/* Registers services at the node's Consul agent.
 *
 * Services of this plugin have the metadata "nomad-node" with the ID of this node. Other
 * services, and those of other clients that use the same Consul agent, are not listed and
 * therefore never removed. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "common/text/json.h"
#include "common/text/text.h"
#include "consul.h"

#define END_WAITS 10 /* seconds to wait until the catalog has removed services */
/* A batch must end before the host's deadline, and must not delay later changes for long.
 * After these times, it starts no further change, result of a check, or revocation. */
#define CHANGES_BUDGET_S 5
#define CHECKS_BUDGET_S 15
#define REVOCATIONS_BUDGET_S (END_WAITS + 5) /* from the first revocation */
/* part of a service ID that is followed by the allocation ID */
#define TASK "_nomad-task-"
#define ALLOC_AT (sizeof TASK - 1)
#define ALLOC_LEN 36
#define ORDINARY_ID_MAX 512 /* A proxy in front of Consul can refuse long URLs. */

static const char *const words[] = { "", "passing", "warning", "critical" };

static const char *check_status_text(int64_t status)
{
    return status > 0 && status <= NOMAD_CRITICAL ? words[status] : "";
}

static void put_int(json_t *to, const char *key, int64_t value)
{
    if (value)
        json_object_set_new(to, key, json_integer(value));
}

static void put_time(json_t *to, const char *key, nomad_duration d)
{
    char text[32];

    snprintf(text, sizeof text, "%lldms", (long long)(d.ns / 1000000));
    if (d.ns > 0)
        json_put_text(to, key, text);
}

/* ---- checks ------------------------------------------------------------------------ */
/* Returns true if the host runs the check itself and reports the result to Consul. Consul
 * treats it as a TTL check: a result expires when the next result is overdue. */
static bool check_is_run_by_host(const struct nomad_check *check)
{
    return strcmp(check->type, "http") && strcmp(check->type, "tcp") &&
           strcmp(check->type, "grpc");
}

static void check_put_http(json_t *object, const struct nomad_check *check)
{
    json_t *headers = json_object();
    char url[2048];

    snprintf(url, sizeof url, "%s://%s%s%s", *check->protocol ? check->protocol : "http",
             check->address, *check->path == '/' ? "" : "/", check->path);
    json_put_text(object, "HTTP", url);
    json_put_text(object, "Method", check->method);
    json_put_text(object, "Body", check->body);
    for (uint32_t i = 0; i < check->headers.n; i++) {
        const struct nomad_header *header = check->headers.v[i];

        json_object_set_new(headers, header->name, json_from_strings(&header->values));
    }
    json_object_set_new(object, "Header", headers);
}

static json_t *check_to_json(const struct nomad_check *check)
{
    json_t *object = json_object();
    char target[1024];

    json_put_text(object, "CheckID", check->id);
    json_put_text(object, "Name", check->name);
    if (check->notes)
        json_put_text(object, "Notes", check->notes);
    json_put_text(object, "Status", check_status_text(check->status));
    put_int(object, "SuccessBeforePassing", check->success_before_passing);
    put_int(object, "FailuresBeforeWarning", check->failures_before_warning);
    put_int(object, "FailuresBeforeCritical", check->failures_before_critical);
    if (check_is_run_by_host(check)) {
        put_time(
            object, "TTL",
            (nomad_duration){ check->interval.ns + check->timeout.ns + 30000000000 });
        return object;
    }
    put_time(object, "Interval", check->interval);
    put_time(object, "Timeout", check->timeout);
    json_put_text(object, "TLSServerName", check->tls_server_name);
    if (check->tls_skip_verify)
        json_object_set_new(object, "TLSSkipVerify", json_true());
    if (!strcmp(check->type, "http")) {
        check_put_http(object, check);
    } else if (!strcmp(check->type, "tcp")) {
        json_put_text(object, "TCP", check->address);
    } else {
        snprintf(target, sizeof target, "%s%s%s", check->address,
                 *check->grpc_service ? "/" : "", check->grpc_service);
        json_put_text(object, "GRPC", target);
        json_object_set_new(object, "GRPCUseTLS", json_boolean(check->tls));
    }
    return object;
}

/* ---- one service ------------------------------------------------------------------- */
/* Parses "10.0.0.1:80", "[::1]:80", or an address without a port. */
static json_t *addresses_to_json(const nomad_map *map, int64_t otherwise)
{
    json_t *object = json_object();

    for (uint32_t i = 0; i < map->n; i++) {
        const char *colon = strrchr(map->v[i], ':');
        bool bare = !colon || (colon != strchr(map->v[i], ':') && *map->v[i] != '[');
        size_t n = bare ? strlen(map->v[i]) : (size_t)(colon - map->v[i]);
        bool six = n > 1 && map->v[i][0] == '[' && map->v[i][n - 1] == ']';
        long long port = otherwise;

        if (!bare)
            sscanf(colon + 1, "%lld", &port);
        json_object_set_new(object, map->k[i],
                            json_pack("{s:s%,s:I}", "Address", map->v[i] + six,
                                      n - 2 * six, "Port", (json_int_t)port));
    }
    return object;
}

static json_t *service_to_json(const struct nomad_service *service)
{
    json_t *checks = json_array(), *meta = json_from_map(&service->meta);

    for (uint32_t i = 0; i < service->checks.n; i++)
        json_array_append_new(checks, check_to_json(service->checks.v[i]));
    json_object_set_new(meta, "external-source", json_string("nomad"));
    json_object_set_new(meta, CONSUL_NODE_KEY, json_string(service->owner->node_id));
    return json_pack(
        "{s:s,s:s,s:s,s:I,s:o,s:o,s:o,s:b,s:{s:I,s:I},s:o}", "ID", service->id, "Name",
        service->name, "Address", service->address, "Port", (json_int_t)service->port,
        "Tags", json_from_strings(&service->tags), "Meta", meta, "TaggedAddresses",
        addresses_to_json(&service->tagged_addresses, service->port), "EnableTagOverride",
        service->enable_tag_override, "Weights", "Passing",
        (json_int_t)(service->weight_passing > 0 ? service->weight_passing : 1),
        "Warning",
        (json_int_t)(service->weight_warning > 0 ? service->weight_warning : 1), "Checks",
        checks);
}

/* Keeps the tags that are registered now, if the service allows others to change them. */
static void service_keep_tags(struct nomad_instance *in,
                              const struct consul_cluster *cluster,
                              const struct nomad_service *service, const char *token,
                              json_t *body)
{
    json_t *now = NULL, *tags;
    char *path = text_url_format("agent/service/%s", service->id);

    if (consul_call(
            in, &(struct consul_call){ cluster, "GET", path, service->ns, NULL, token },
            &now) == 0 &&
        json_is_array(tags = json_object_get(now, "Tags")))
        json_object_set(body, "Tags", tags);
    json_decref(now);
    free(path);
}

/* Reports the results of checks with their messages, which a registration cannot contain.
 */
static int service_send_checks(struct nomad_instance *in,
                               const struct consul_cluster *cluster,
                               const struct nomad_service *service, const char *token,
                               time_t start_s)
{
    int r = 0;

    for (uint32_t i = 0; r == 0 && i < service->checks.n; i++) {
        const struct nomad_check *check = service->checks.v[i];
        char *path;

        if (!check_is_run_by_host(check) || !*check_status_text(check->status))
            continue;
        if (time(NULL) > start_s + CHECKS_BUDGET_S)
            return nomad_fail(in, -ETIMEDOUT,
                              "Consul is too slow for the results of all checks of this "
                              "service: use fewer checks");
        path = text_url_format("agent/check/update/%s", check->id);
        r = consul_call(in,
                        &(struct consul_call){ cluster, "PUT", path, service->ns,
                                               json_pack("{s:s,s:s}", "Status",
                                                         check_status_text(check->status),
                                                         "Output", check->output),
                                               token },
                        NULL);
        free(path);
    }
    return r;
}

/* Returns false if Consul redirects a path that ends with this text. */
static bool path_is_clean(const char *text)
{
    while (*text) {
        size_t length = strcspn(text, "/");

        if (length <= 2 && strspn(text, ".") == length)
            return false;
        text += length + (text[length] == '/');
    }
    return true;
}

static bool id_is_ordinary(const char *id)
{
    for (const char *at = id; *at; at++)
        if (*at < ' ' || *at > '~')
            return false;
    return strlen(id) <= ORDINARY_ID_MAX;
}

/* Returns -EINVAL if Consul does not accept the ID in a URL. A registration has the ID in
 * its body and would succeed, but no request could remove the service. Consul itself is
 * asked about unusual IDs, because its version decides which characters are printable. */
static int service_check_id(struct nomad_instance *in,
                            const struct consul_cluster *cluster,
                            const struct nomad_service *service, const char *token)
{
    int code = path_is_clean(service->id) ? 0 : -EINVAL;

    if (code == 0 && !id_is_ordinary(service->id)) {
        char *path = text_url_format("agent/service/%s", service->id);

        code = consul_call(
            in, &(struct consul_call){ cluster, "GET", path, service->ns, NULL, token },
            NULL);
        free(path);
    }
    if (code == -EINVAL || code == -ENAMETOOLONG)
        return nomad_fail(in, -EINVAL,
                          "Consul could not remove a service with this ID: remove "
                          "slashes and invisible characters from the names of group, "
                          "task, service and port");
    return code == -EAGAIN ? code : 0;
}

static bool service_has_check(const struct nomad_service *service, const char *id)
{
    for (uint32_t i = 0; i < service->checks.n; i++) {
        const struct nomad_check *check = service->checks.v[i];

        if (!strcmp(check->id, id))
            return true;
    }
    return false;
}

/* Registers a service, and removes its former checks. The maintenance mode is a check,
 * too, so Consul must not replace all checks of a service in this mode. */
static int registration_send(struct nomad_instance *in,
                             const struct consul_cluster *cluster,
                             const struct nomad_service *service, const char *token,
                             time_t start_s, json_t *body_take)
{
    json_t *former = maintenance_find(in, cluster, service->id), *check;
    struct consul_call call = { cluster,     "PUT",     "agent/service/register",
                                service->ns, body_take, token };
    size_t i;
    int r;

    if (!former)
        call.path = "agent/service/register?replace-existing-checks=true";
    r = consul_call(in, &call, NULL);
    /* A refusal must start no search, because the client retries after each list. */
    if (r == 0 || r == -EAGAIN) {
        namespaces_forget(in->state, cluster);
        service_set_home(in->state, service->id, service->ns);
    }
    if (r == 0)
        service_find_home(in, cluster, service, token);
    call.body_take = NULL;
    /* If a check remains, the client finds it in the next list, and registers again. */
    json_array_foreach (former, i, check) {
        const char *id = json_text(check, "CheckID");
        char *path;

        if (r < 0 || time(NULL) > start_s + CHECKS_BUDGET_S ||
            service_has_check(service, id))
            continue;
        call.path = path = text_url_format("agent/check/deregister/%s", id);
        call.ns = json_text(check, "Namespace");
        consul_call(in, &call, NULL);
        free(path);
    }
    json_decref(former);
    return r;
}

/* Sends only the results of the checks if Consul has the same definition. */
static int service_send(struct nomad_instance *in, const struct consul_cluster *cluster,
                        const struct nomad_service *service, const char *token,
                        time_t start_s, json_t *body_take)
{
    json_t *definition = NULL;
    int r;

    for (uint32_t i = 0; !definition && i < service->checks.n; i++)
        if (check_is_run_by_host(service->checks.v[i]))
            definition = definition_new(cluster, service->ns, token, body_take);
    if (definition && definition_is_registered(in->state, definition) &&
        service_send_checks(in, cluster, service, token, start_s) == 0) {
        json_decref(definition);
        json_decref(body_take);
        return 0;
    }
    r = registration_send(in, cluster, service, token, start_s, body_take);
    definition_set(in->state, service->id, r == 0 ? definition : NULL);
    if (r == 0)
        return service_send_checks(in, cluster, service, token, start_s);
    json_decref(definition);
    return r;
}

static int service_register(struct nomad_instance *in,
                            const struct consul_cluster *cluster,
                            const struct nomad_service *service, time_t start_s)
{
    const char *token =
        service->identity ? in->host->reveal(service->identity, NULL) : NULL;
    json_t *body;
    int r;

    if (service->agent_credential_denied && (!token || !*token) &&
        cluster_get_token(cluster))
        return nomad_fail(in, -EACCES,
                          "Consul: the service cannot use the agent's token: give it an "
                          "identity, or add \"%s\" to the client's option "
                          "\"consul.token.namespaces\"",
                          service->owner->ns);
    /* The leader finds the services of a lost node by their names. */
    if (!path_is_clean(service->name))
        return nomad_fail(in, -EINVAL,
                          "Consul could not remove a service with this name: remove its "
                          "slashes and dots");
    r = service_check_id(in, cluster, service, token);
    if (r < 0)
        return r;
    body = service_to_json(service);
    if (!body)
        return nomad_fail(in, -EINVAL, "service \"%s\" is not valid UTF-8",
                          service->name);
    r = service_add_mesh(in, service, body);
    if (r < 0) {
        json_decref(body);
        return r;
    }
    if (service->enable_tag_override)
        service_keep_tags(in, cluster, service, token, body);
    return service_send(in, cluster, service, token, start_s, body);
}

static int service_deregister(struct nomad_instance *in,
                              const struct consul_cluster *cluster,
                              const struct nomad_service *service)
{
    const char *token =
        service->identity ? in->host->reveal(service->identity, NULL) : NULL;
    char *path;
    int r;

    definition_set(in->state, service->id, NULL);
    service_set_home(in->state, service->id, NULL);
    if (service_check_id(in, cluster, service, token) == -EINVAL)
        return 0; /* service_register() has refused it */
    path = text_url_format("agent/service/deregister/%s", service->id);
    r = consul_call(
        in, &(struct consul_call){ cluster, "PUT", path, service->ns, NULL, token },
        NULL);
    if (r == -EKEYEXPIRED || r == -EACCES) /* retry with the agent's token */
        r = consul_call(
            in, &(struct consul_call){ cluster, "PUT", path, service->ns, NULL, NULL },
            NULL);
    free(path);
    /* the service no longer exists, so the removal counts as successful */
    return r == -ENOENT ? 0 : r;
}

/* Leaves a change to the next batch if the deadline has passed. Returns true if it has.
 */
static bool change_defer_if_late(const struct nomad_changes *all, uint32_t index,
                                 time_t deadline_s)
{
    const struct nomad_service_change *change = all->changes.v[index];
    const struct nomad_owner *owner = change->service->owner;

    if (index == 0 || !owner || !*owner->alloc_id || time(NULL) <= deadline_s)
        return false;
    all->result(all->ref, index, -EINPROGRESS, "the batch has taken too long");
    return true;
}

/* Revokes the tokens of removed services. All revocations share one deadline of END_WAITS
 * seconds. */
static void tokens_revoke_removed(struct nomad_instance *in,
                                  const struct nomad_changes *all, const bool *done)
{
    time_t start_s = time(NULL);

    for (uint32_t i = 0; i < all->changes.n; i++) {
        const struct nomad_service_change *change = all->changes.v[i];
        const char *token = in->host->reveal(change->service->identity, NULL);

        if (change->remove && done[i] && token && *token &&
            !change_defer_if_late(all, i, start_s + REVOCATIONS_BUDGET_S))
            consul_ends(in, cluster_find(in, change->service->cluster), change->service,
                        token, start_s + END_WAITS);
    }
}

/* Returns true if the last request got the status 500 or 429 although the agent works. */
static bool request_was_rejected(struct nomad_instance *in,
                                 const struct consul_cluster *cluster)
{
    const struct consul_call probe = { .cluster = cluster,
                                       .method = "GET",
                                       .path = "agent/self" };

    return consul_can_serve_others() && consul_call(in, &probe, NULL) == 0;
}

/* Applies changes. If a Consul cluster does not respond, the remaining changes for that
 * cluster are skipped. */
int consul_apply(struct nomad_instance *in, const struct nomad_changes *all)
{
    bool *done = calloc(all->changes.n + 1, sizeof *done);
    const struct consul_cluster *away = NULL;
    time_t start_s = time(NULL);

    for (uint32_t i = 0; i < all->changes.n; i++) {
        const struct nomad_service_change *change = all->changes.v[i];
        const struct consul_cluster *cluster = cluster_find(in, change->service->cluster);
        int r = -EAGAIN;

        if (cluster != away && change_defer_if_late(all, i, start_s + CHANGES_BUDGET_S))
            continue;
        if (!cluster || cluster != away)
            r = !cluster         ? -ENOENT
                : change->shared ? gateway_write(in, cluster, change->service)
                : change->remove
                    ? service_deregister(in, cluster, change->service)
                    : service_register(in, cluster, change->service, start_s);
        if (r == -EAGAIN && cluster != away && !change->remove &&
            request_was_rejected(in, cluster))
            r = -EINVAL;
        if (r < 0)
            all->result(all->ref, i, r, NULL);
        if (r == -EAGAIN && !consul_can_serve_others())
            away = cluster;
        if (done)
            done[i] = r == 0;
    }
    if (done)
        tokens_revoke_removed(in, all, done);
    free(done);
    return 0;
}

/* ---- listing ----------------------------------------------------------------------- */
struct found_services {
    struct nomad_service s;
    struct nomad_owner owner;
    struct nomad_check checks[64];
    void *check_list[64];
    const char *tags[256], *keys[256], *vals[256];
    char alloc[ALLOC_LEN + 1];
    bool has_other_fault; /* a check that `checks` omits is critical */
};

/* Returns true for a result of the proxy of the service `id`. An alias only repeats the
 * checks of the service. */
static bool check_judges_proxy(const json_t *check, const char *of, const char *id)
{
    size_t length = strlen(id);

    return strncmp(of, id, length) == 0 &&
           strcmp(of + length, CONSUL_SIDECAR_SUFFIX) == 0 &&
           strcmp(json_text(check, "Type"), "alias") != 0;
}

/* Returns true if Consul writes this output for a check that is not critical. */
static bool check_output_is_success(const char *output)
{
    const char *result = strstr(output, ": "); /* follows the destination */

    if (!result)
        return false;
    if (!strncmp(output, "HTTP ", 5))
        return result[2] == '2' || !strncmp(result, ": 429 ", 6);
    if (!strncmp(output, "TCP connect ", 12))
        return !strcmp(result, ": Success");
    return !strncmp(output, "gRPC check ", 11) && !strcmp(result, ": success");
}

/* Adds a check of the service, its proxy or its node to the status. Lists only those of
 * the service, without the maintenance mode, which the client would end as a change. */
static void service_add_check(struct found_services *services, const json_t *k)
{
    struct nomad_check *to = &services->checks[services->s.checks.n];
    const char *of = json_text(k, "ServiceID");
    bool is_own = *of && !strcmp(of, services->s.id);

    if (services->s.checks.n == 64 || (*of && entry_is_outside(k, services->s.ns)) ||
        (*of && !is_own && !check_judges_proxy(k, of, services->s.id)))
        return;
    *to = (struct nomad_check){ .size = sizeof *to,
                                .id = json_text(k, "CheckID"),
                                .name = json_text(k, "Name"),
                                .type = json_text(k, "Type"),
                                .output = json_text(k, "Output") };
    for (int64_t i = NOMAD_PASSING; i <= NOMAD_CRITICAL; i++)
        if (!strcmp(json_text(k, "Status"), words[i]))
            to->status = i;
    /* Until a check has run, a restarted Consul lists it as critical, with the output
     * that it had at its last registration. */
    if (to->status == NOMAD_CRITICAL && check_output_is_success(to->output))
        to->output = "";
    services->s.status =
        services->s.status > to->status ? services->s.status : to->status;
    if (is_own && !check_is_maintenance(k))
        services->check_list[services->s.checks.n++] = to;
    else if (to->status == NOMAD_CRITICAL)
        services->has_other_fault = true;
}

static void service_add_checks(struct found_services *services, const json_t *checks)
{
    const char *id;
    json_t *k;
    size_t i;

    services->s.status = NOMAD_PASSING;
    json_object_foreach ((json_t *)(uintptr_t)checks, id, k)
        service_add_check(services, k);
    json_array_foreach ((json_t *)(uintptr_t)checks, i, k)
        service_add_check(services, k);
}

/* The reason why Consul's servers omit a service from a lookup of passing instances. */
enum omission { OMISSION_NONE, OMISSION_OWN_CHECK, OMISSION_OTHER_FAULT };

static void service_report(const struct consul_cluster *cluster, const json_t *s,
                           const json_t *checks, enum omission omission,
                           struct nomad_found *out)
{
    const json_t *meta = json_object_get(s, "Meta"), *tags = json_object_get(s, "Tags");
    struct found_services services = { .s = { .size = sizeof services.s },
                                       .owner = { .size = sizeof services.owner } };
    const char *key;
    json_t *value;
    size_t i;

    services.s.id = json_text(s, "ID");
    services.s.name = json_text(s, "Service");
    services.s.address = json_text(s, "Address");
    services.s.port = json_integer_value(json_object_get(s, "Port"));
    services.s.enable_tag_override =
        json_is_true(json_object_get(s, "EnableTagOverride"));
    services.s.cluster = cluster->name;
    services.s.ns = json_text(s, "Namespace");
    json_array_foreach ((json_t *)(uintptr_t)tags, i, value)
        if (services.s.tags.n < 256)
            services.tags[services.s.tags.n++] =
                json_string_value(value) ? json_string_value(value) : "";
    service_add_checks(&services, checks);
    /* Consul's own keys contain no dots. */
    if (services.has_other_fault || omission == OMISSION_OTHER_FAULT) {
        services.keys[services.s.meta.n] = "nomad.other_fault";
        services.vals[services.s.meta.n++] = "true";
    }
    json_object_foreach ((json_t *)(uintptr_t)meta, key, value)
        if (services.s.meta.n < 256) {
            services.keys[services.s.meta.n] = key;
            services.vals[services.s.meta.n++] =
                json_string_value(value) ? json_string_value(value) : "";
        }
    services.s.tags.v = services.tags;
    services.s.meta.k = services.keys;
    services.s.meta.v = services.vals;
    if (omission != OMISSION_NONE)
        services.s.status = NOMAD_CRITICAL;
    services.s.checks.v = services.check_list;
    if (strlen(services.s.id) > ALLOC_AT + ALLOC_LEN &&
        !strncmp(services.s.id, TASK, ALLOC_AT))
        memcpy(services.alloc, services.s.id + ALLOC_AT, ALLOC_LEN);
    services.owner.node_id = json_text(meta, CONSUL_NODE_KEY);
    services.owner.alloc_id = services.alloc;
    services.s.owner = &services.owner;
    out->service(out->ref, &services.s);
}

/* The entries of this node on Consul's servers, which answer all lookups. */
struct server_view {
    bool is_known;  /* A service that the view lacks cannot be found. */
    const char *ns; /* "*" if the node uses several namespaces, otherwise NULL */
    json_t *node, *checks;
};

/* Any server can answer, so that an election is no fault and the leader has no load. */
static int node_read(struct nomad_instance *in, const struct consul_cluster *cluster,
                     const char *endpoint, const char *ns, const json_t *self,
                     json_t **ret)
{
    char *path = text_url_format("%-s/%s?stale", endpoint,
                                 json_text(json_object_get(self, "Config"), "NodeName"));
    int r = consul_call(in, &(struct consul_call){ cluster, "GET", path, ns, NULL, NULL },
                        ret);

    free(path);
    return r;
}

/* Returns true if the token has node:read for this node. The agent itself answers. */
static bool node_is_readable(struct nomad_instance *in,
                             const struct consul_cluster *cluster, const json_t *self)
{
    const struct consul_call call = { cluster, "GET", "agent/members", NULL, NULL, NULL };
    const char *name = json_text(json_object_get(self, "Config"), "NodeName");
    json_t *members = NULL, *member;
    bool is_listed = false;
    size_t i;

    if (consul_call(in, &call, &members) < 0)
        return false;
    json_array_foreach (members, i, member)
        is_listed |= !strcmp(json_text(member, "Name"), name);
    json_decref(members);
    return is_listed;
}

/* Reads the view. Consul silently omits what a token cannot read. Any check of the node
 * proves node:read. The agent's list has proved service:read. */
static void server_view_read(struct nomad_instance *in,
                             const struct consul_cluster *cluster,
                             struct server_view *view)
{
    const struct consul_call call = { cluster, "GET", "agent/self", NULL, NULL, NULL };
    json_t *self = NULL;
    int r;

    if (consul_call(in, &call, &self) < 0)
        return;
    r = node_read(in, cluster, "health/node", view->ns, self, &view->checks);
    if (r == 0)
        r = node_read(in, cluster, "catalog/node-services", view->ns, self, &view->node);
    if (r < 0)
        view->is_known = r == -EAGAIN && consul_lacks_servers();
    else
        view->is_known =
            json_array_size(view->checks) > 0 || node_is_readable(in, cluster, self);
    json_decref(self);
}

static enum omission server_view_find_omission(const struct server_view *view,
                                               const char *id, const char *ns)
{
    struct found_services found = { .s.id = id, .s.ns = ns };
    json_t *service;
    size_t i;

    service_add_checks(&found, view->checks);
    json_array_foreach (json_object_get(view->node, "Services"), i, service) {
        if (strcmp(json_text(service, "ID"), id) != 0 || entry_is_outside(service, ns))
            continue;
        if (found.has_other_fault)
            return OMISSION_OTHER_FAULT;
        return found.s.status == NOMAD_CRITICAL ? OMISSION_OWN_CHECK : OMISSION_NONE;
    }
    return view->is_known ? OMISSION_OTHER_FAULT : OMISSION_NONE;
}

static bool services_include_job(const struct nomad_instance *in, json_t *services)
{
    const char *id;
    json_t *service;

    json_object_foreach (services, id, service)
        if (!strncmp(id, TASK, ALLOC_AT) && service_is_of_this_node(in, service))
            return true;
    return false;
}

/* Adds a check that the client does not know, so that it registers the service again. */
static void service_request_registration(struct nomad_instance *in, const char *id,
                                         const char *status, json_t *checks)
{
    json_t *name = json_sprintf("%s/outdated", id);

    definition_set(in->state, id, NULL);
    json_object_set_new(
        checks, json_string_value(name),
        json_pack("{s:O,s:s,s:s}", "CheckID", name, "ServiceID", id, "Status", status));
    json_decref(name);
}

/* Requests a registration, with a critical check, if the sidecar was deregistered. */
static int service_check_sidecar(struct nomad_instance *in,
                                 const struct consul_cluster *cluster,
                                 const json_t *service, const json_t *all, json_t *checks)
{
    const char *id = json_text(service, "ID");
    json_t *name, *sidecar;
    int r = 0;

    if (!*json_text(json_object_get(service, "Meta"), CONSUL_SIDECAR_KEY))
        return 0;
    name = json_sprintf("%s" CONSUL_SIDECAR_SUFFIX, id);
    /* The list also omits a sidecar that the token cannot read. Its status is 403. */
    sidecar = json_object_get(all, json_string_value(name));
    if (name &&
        (!sidecar || entry_is_outside(sidecar, json_text(service, "Namespace")))) {
        char *path = text_url_format("agent/service/%s", json_string_value(name));

        r = consul_call(in,
                        &(struct consul_call){ cluster, "GET", path,
                                               json_text(service, "Namespace"), NULL,
                                               NULL },
                        NULL);
        free(path);
    }
    if (r == -ENOENT)
        service_request_registration(in, id, "critical", checks);
    json_decref(name);
    return r == -EAGAIN && !consul_can_serve_others() ? r : 0;
}

int consul_list(struct nomad_instance *in, struct nomad_found *out)
{
    const struct consul_cluster *cluster;
    int r = 0;

    for (uint32_t i = 0; r == 0 && (cluster = cluster_at(in, i)); i++) {
        struct consul_lists lists = { 0 };
        struct server_view view = { 0 };
        const char *id;
        json_t *s;

        r = lists_read_services(in, cluster, &lists);
        view.ns = json_object_size(lists.namespaces) > 0 ? "*" : NULL;
        /* Servers can hang, so the results of checks are read afterward. */
        if (r == 0 && services_include_job(in, lists.services))
            server_view_read(in, cluster, &view);
        if (r == 0)
            r = lists_read_checks(in, cluster, &lists);
        json_object_foreach (lists.services, id, s)
            if (r == 0 && strcmp(json_text(s, "ID"), id) != 0)
                r = peer_fail_format(in, "Consul");
        json_object_foreach (lists.services, id, s) {
            if (r < 0 || !service_is_of_this_node(in, s))
                continue;
            /* After a restart of the plugin, only a registration shows the home. */
            if (!strncmp(id, TASK, ALLOC_AT) && service_lacks_home(in->state, s))
                service_request_registration(in, id, "passing", lists.checks);
            r = service_check_sidecar(in, cluster, s, lists.services, lists.checks);
        }
        if (r == 0)
            definitions_remove_changed(in->state, cluster, lists.services, lists.checks);
        json_object_foreach (lists.services, id, s)
            if (r == 0 && service_is_of_this_node(in, s))
                service_report(
                    cluster, s, lists.checks,
                    !strncmp(id, TASK, ALLOC_AT)
                        ? server_view_find_omission(&view, id, json_text(s, "Namespace"))
                        : OMISSION_NONE,
                    out);
        json_decref(view.node);
        json_decref(view.checks);
        lists_done(&lists);
    }
    return r;
}

/* ---- lookup ------------------------------------------------------------------------ */
/* Looks a service up in the catalog of Consul's servers, not in the node's Consul agent:
 * the agent can have changes that other nodes do not see yet. */
int consul_ask(struct nomad_instance *in, const struct nomad_query *query,
               struct nomad_found *out)
{
    const struct consul_cluster *cluster =
        cluster_find(in, *query->cluster ? query->cluster : "default");
    const char *token = in->host->reveal(query->identity, NULL);
    char *path =
        text_url_format("health/service/%s?%-s%-s%s%-s%s", query->name,
                        query->passing_only ? "&passing" : "", *query->tag ? "&tag=" : "",
                        query->tag, *query->datacenter ? "&dc=" : "", query->datacenter);
    json_t *all = NULL, *one;
    size_t i;
    int r = !cluster ? -ENOENT : 0;

    if (r == 0 && query->lookup == NOMAD_FIND_MESH_START) {
        free(path);
        return mesh_start(in, cluster, query, out);
    }
    if (r == 0 && *text_map_get(&query->args, "template_namespace")) {
        free(path);
        if (!cluster->templates)
            return nomad_fail(
                in, -EACCES,
                "templates cannot read from the Consul cluster \"%s\": add a consul "
                "block with this name to the agent's configuration",
                cluster->name);
        return template_describe_request(in, cluster->templates, query, token, out);
    }
    if (r == 0 && query->lookup != NOMAD_FIND_SERVICE)
        r = nomad_fail(in, -ENOTSUP,
                       "the plugin consul finds only services and the start settings of "
                       "proxies");
    if (r == 0)
        r = consul_call(
            in, &(struct consul_call){ cluster, "GET", path, query->ns, NULL, token },
            &all);
    if (r == 0 && !json_is_array(all))
        r = peer_fail_format(in, "Consul");
    if (r == 0)
        json_array_foreach (all, i, one)
            service_report(cluster, json_object_get(one, "Service"),
                           json_object_get(one, "Checks"), OMISSION_NONE, out);
    json_decref(all);
    free(path);
    return r;
}
