/* SPDX-License-Identifier: Apache-2.0 */
/* Converts the service of a job to the form for plugins of kind discovery. */
#include "client/services/catalog.h"

#include "model/model.h"

#define TEXT_OVERHEAD_BYTES 8
#define SERVICE_OVERHEAD_BYTES 256
#define CHECK_OUTPUT_BYTES 4096 /* Consul's default limit */
#define SIDECAR_ENTRIES 3       /* the proxy and its two checks */

bool catalog_is_denied_check(const struct services_check *check)
{
    const struct alloc_runner *alloc = check->registration->services->alloc;
    /* The job chooses the destination with a redirect, or with the service's address. */
    bool can_reach_any_host =
        nm_streq(check->spec->type, "http") ||
        ((check_type_features(check->spec->type) & CHECK_CONNECTS) &&
         !nm_empty(check->registration->service->address));

    if (!(plugin_driver_flags(check->registration->outside->plugin) & NOMAD_RUNS_CHECKS))
        return false;
    return check_is_proxied(check) ||
           (can_reach_any_host &&
            !client_allows_metadata(alloc->client, alloc->alloc->namespace) &&
            (alloc->client->cloud != CLOUD_NONE || alloc_has_confined_checks(alloc)));
}

bool catalog_runs_check(const struct services_check *check)
{
    return (plugin_driver_flags(check->registration->outside->plugin) &
            NOMAD_RUNS_CHECKS) &&
           (check_type_features(check->spec->type) & CHECK_CONNECTS) &&
           !catalog_is_denied_check(check);
}

int64_t check_initial_status(const struct nm_service_check *check)
{
    return nm_streq(check->initial_status, "passing")   ? NOMAD_PASSING
           : nm_streq(check->initial_status, "warning") ? NOMAD_WARNING
                                                        : NOMAD_CRITICAL;
}

int64_t catalog_check_status(const struct services_check *check)
{
    if (check->status == CHECK_PENDING && check->kept_status)
        return check->kept_status;
    /* This catalog cannot show a warning, and would offer the instance as passing. */
    if (check->status == CHECK_FAILURE &&
        (plugin_driver_flags(check->registration->outside->plugin) & NOMAD_ONLY_PASSING))
        return NOMAD_CRITICAL;
    if (check->status != CHECK_PENDING && check->warns)
        return NOMAD_WARNING;
    return check->status == CHECK_SUCCESS   ? NOMAD_PASSING
           : check->status == CHECK_FAILURE ? NOMAD_CRITICAL
                                            : check_initial_status(check->spec);
}

int64_t catalog_status(const struct services_registration *registration)
{
    int64_t worst = NOMAD_PASSING;

    if (plugin_driver_flags(registration->outside->plugin) & NOMAD_ONLY_PASSING)
        return registration_is_offered(registration) ? NOMAD_PASSING : NOMAD_CRITICAL;
    for (size_t i = 0; i < registration->checks_n; i++)
        worst = NM_MAX(worst, catalog_check_status(&registration->checks[i]));
    return worst;
}

/* Returns the output as valid UTF-8, because a catalog would otherwise lose the result.
 * The output can be binary, or truncated in the middle of a character. */
static const char *check_format_output(const struct services_check *check,
                                       struct nm_arena *arena)
{
    size_t length = strlen(nm_s(check->output));
    char *text = NM_GET_N(arena, length + 1, char);

    memcpy(text, nm_s(check->output), length + 1);
    for (size_t at = 0; at < length;) {
        uint32_t code;
        size_t size = nm_utf8_next(text + at, length - at, &code);

        if (!size)
            text[at++] = '?';
        at += size;
    }
    return text;
}

static struct nomad_check *catalog_new_check(struct services_check *check,
                                             struct nm_arena *arena)
{
    struct nomad_check *to = NM_GET(arena, struct nomad_check);
    const struct nm_service_check *service_check = check->spec;
    const char *ip = "";
    int64_t port = 0;
    nm_list headers = { 0 };

    /* cannot fail: the address of the service was found before */
    check_address(check, &ip, &port, NM_UNREAD);
    *to = (struct nomad_check){
        .size = sizeof *to,
        .id = nm_arena_printf(arena, "_nomad-check-%s", check->id),
        .name = nm_arena_str(arena, service_check->name),
        .type = catalog_is_denied_check(check) ? "ttl"
                                               : nm_arena_str(arena, service_check->type),
        .status = catalog_check_status(check),
        .output = check_format_output(check, arena),
        .address = task_env_host_port(arena, ip, port),
        .protocol = nm_arena_str(arena, nm_s(service_check->protocol)),
        .method = nm_arena_str(arena, nm_s(service_check->method)),
        .path = nm_arena_str(arena, nm_s(service_check->path)),
        .body = nm_arena_str(arena, nm_s(service_check->body)),
        .grpc_service = nm_arena_str(arena, nm_s(service_check->grpc_service)),
        .tls_server_name = nm_arena_str(arena, nm_s(service_check->tls_server_name)),
        .tls = service_check->grpc_use_tls,
        .tls_skip_verify = service_check->tls_skip_verify,
        .interval = service_check->interval,
        .timeout = service_check->timeout,
        .success_before_passing = service_check->success_before_passing,
        .notes = nm_arena_str(arena, nm_s(service_check->notes)),
        .failures_before_warning = service_check->failures_before_warning,
        .failures_before_critical = service_check->failures_before_critical,
    };
    for (uint32_t i = 0; i < service_check->header.n; i++) {
        struct nomad_header *header = NM_GET(arena, struct nomad_header);

        header->size = sizeof *header;
        header->name = nm_arena_str(arena, service_check->header.k[i]);
        for (uint32_t v = 0; v < service_check->header.v[i].n; v++)
            nm_strings_push(arena, &header->values,
                            nm_arena_str(arena, service_check->header.v[i].v[v]));
        nm_list_push(arena, &headers, header);
    }
    to->headers = (nomad_blocks){ headers.n, headers.v };
    return to;
}

static struct nomad_owner *catalog_new_owner(const struct client_services *services,
                                             struct nm_arena *arena)
{
    struct nomad_owner *owner = NM_GET(arena, struct nomad_owner);

    *owner = (struct nomad_owner){
        .size = sizeof *owner,
        .node_id = services->alloc->client->node.id,
        .alloc_id = nm_arena_str(arena, services->alloc->id),
        .ns = nm_arena_str(arena, services->alloc->alloc->namespace),
        .job_id = nm_arena_str(arena, services->alloc->alloc->job_id),
        .group = nm_arena_str(arena, services->alloc->tg->name),
        .task = services->task ? nm_arena_str(arena, services->task->task->name) : "",
    };
    return owner;
}

nomad_map catalog_map(struct nm_arena *arena, const nomad_map *map)
{
    nomad_map to = { 0 };

    for (uint32_t i = 0; i < map->n; i++)
        nm_map_add(arena, &to, map->k[i], map->v[i]);
    return to;
}

const char *catalog_namespace(const struct client_services *services)
{
    const struct nm_consul *own = services->task ? services->task->task->consul : NULL,
                           *all = services->alloc->tg->consul;

    return own && !nm_empty(own->namespace) ? own->namespace
           : all                            ? nm_s(all->namespace)
                                            : "";
}

struct nomad_service *catalog_service(struct services_registration *registration,
                                      struct nm_arena *arena)
{
    const struct nm_service *service = registration->service;
    const struct alloc_runner *alloc = registration->services->alloc;
    bool canary = registration->services->canary;
    const nomad_strings *tags =
        canary && service->canary_tags.n ? &service->canary_tags : &service->tags;
    struct nomad_service *to = NM_GET(arena, struct nomad_service);
    nm_list checks = { 0 };

    *to = (struct nomad_service){
        .size = sizeof *to,
        .id = nm_arena_str(arena, registration->id),
        .name = nm_arena_str(arena, service->name),
        .address = nm_arena_str(arena, registration->address),
        .port = registration->port,
        .canary = canary,
        .meta =
            catalog_map(arena, canary && service->canary_meta.n ? &service->canary_meta
                                                                : &service->meta),
        .tagged_addresses = catalog_map(arena, &service->tagged_addresses),
        .weight_passing = service->weights ? service->weights->passing : 1,
        .weight_warning = service->weights ? service->weights->warning : 1,
        .enable_tag_override = service->enable_tag_override,
        .status = catalog_status(registration),
        .cluster = nm_empty(service->cluster) ? "default"
                                              : nm_arena_str(arena, service->cluster),
        .ns = nm_arena_str(arena, catalog_namespace(registration->services)),
        .partition = "",
        .owner = catalog_new_owner(registration->services, arena),
        .mesh = { registration->mesh ? nm_arena_str(arena, registration->mesh) : NULL },
        .agent_credential_denied = !client_allows_catalog_token(
            alloc->client, plugin_name(registration->outside->plugin),
            alloc->alloc->namespace),
    };
    for (uint32_t i = 0; i < tags->n; i++)
        nm_strings_push(arena, &to->tags, nm_arena_str(arena, tags->v[i]));
    for (size_t i = 0; i < registration->checks_n; i++)
        nm_list_push(arena, &checks, catalog_new_check(&registration->checks[i], arena));
    to->checks = (nomad_blocks){ checks.n, checks.v };
    return to;
}

static size_t texts_size(const char *const *texts, size_t count)
{
    size_t bytes = 0;

    for (size_t i = 0; i < count; i++)
        bytes += strlen(nm_s(texts[i])) + TEXT_OVERHEAD_BYTES;
    return bytes;
}

static size_t text_map_size(const nomad_map *map)
{
    return texts_size(map->k, map->n) + texts_size(map->v, map->n);
}

static size_t check_size(const struct nomad_check *check)
{
    const char *texts[] = { check->name,         check->address,
                            check->protocol,     check->method,
                            check->path,         check->body,
                            check->grpc_service, check->tls_server_name,
                            check->notes };
    size_t bytes = texts_size(texts, NM_COUNT(texts)) + CHECK_OUTPUT_BYTES;

    for (uint32_t i = 0; i < check->headers.n; i++) {
        const struct nomad_header *header = check->headers.v[i];

        bytes +=
            texts_size(&header->name, 1) + texts_size(header->values.v, header->values.n);
    }
    return bytes;
}

/* Estimates the memory that the values of a JSON text need after parsing. Also counts the
 * contents of strings, because some settings of a proxy are JSON themselves. */
static size_t json_text_get_parsed_size(const char *text)
{
    enum { CONTAINER_BYTES = 192, ITEM_BYTES = 16 };
    size_t bytes = 0;

    for (; *text; text++)
        if (*text == '{' || *text == '[')
            bytes += CONTAINER_BYTES;
        else if (*text == ',')
            bytes += ITEM_BYTES;
    return bytes;
}

size_t catalog_service_size(const struct nomad_service *service)
{
    const char *texts[] = { service->id,
                            service->name,
                            service->address,
                            service->cluster,
                            service->ns,
                            service->mesh.json,
                            service->owner->job_id,
                            service->owner->group,
                            service->owner->task };
    size_t bytes = SERVICE_OVERHEAD_BYTES + texts_size(texts, NM_COUNT(texts)) +
                   texts_size(service->tags.v, service->tags.n) +
                   text_map_size(&service->meta) +
                   text_map_size(&service->tagged_addresses);

    /* Consul repeats parts of a service, such as its tags, in each check and proxy. */
    bytes *= 1 + service->checks.n + (service->mesh.json ? SIDECAR_ENTRIES : 0);
    for (uint32_t i = 0; i < service->checks.n; i++)
        bytes += check_size(service->checks.v[i]);
    return bytes + json_text_get_parsed_size(nm_s(service->mesh.json));
}
