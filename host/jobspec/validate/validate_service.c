/* SPDX-License-Identifier: Apache-2.0 */
/* Validates services and checks of groups and tasks. */
#include "model/model.h"
#include "jobspec/validate/validate.h"
#include "base/text/join.h"

enum { SERVICE_NAME_MAX = 63, NOTES_MAX = 255 };
/* Limits the name and the port with their references. The servers copy these texts for
 * each route and each allocation. */
enum { WRITTEN_BYTES_MAX = 1024 };

/* ---- checks ------------------------------------------------------------------------ */
static bool check_needs_port(const struct nm_service_check *check)
{
    return check_type_features(check->type) & CHECK_CONNECTS;
}

/* Returns an error if the path of an HTTP check is invalid, else NULL. */
static const char *check_find_path_fault(const char *path)
{
    size_t scheme = strcspn(path, ":/?#");

    if (nm_empty(path))
        return "http type must have http path";
    return scheme && path[scheme] == ':' ? "http type must have relative http path"
                                         : NULL;
}

/* The following functions return the first error, or NULL. */
static const char *check_find_time_fault(struct nm_arena *arena,
                                         const struct nm_service_check *check)
{
    if (!check->interval.ns)
        return "missing required value interval. Interval cannot be less than 1s";
    if (check->interval.ns < NM_SECOND)
        return nm_arena_printf(arena, "interval (%s) cannot be lower than 1s",
                               duration_text(arena, check->interval));
    if (!check->timeout.ns)
        return "missing required value timeout. Timeout cannot be less than 1s";
    if (check->timeout.ns < NM_SECOND)
        return nm_arena_printf(arena,
                               "timeout (%s) is lower than required minimum timeout 1s",
                               duration_text(arena, check->timeout));
    return NULL;
}

static const char *check_find_mode_fault(struct nm_arena *arena,
                                         const struct nm_service_check *check)
{
    if (!ONE_OF(check->initial_status, "", "passing", "warning", "critical"))
        return nm_arena_printf(
            arena,
            "invalid initial check state (%s), must be one of \"passing\", "
            "\"warning\", \"critical\" or empty",
            check->initial_status);
    if (nm_streq(check->address_mode, "auto"))
        return "invalid address_mode \"auto\" - auto only valid for services";
    if (!ONE_OF(check->address_mode, "", "host", "driver", "alloc", "alloc_ipv6"))
        return nm_arena_printf(arena, "invalid address_mode %s",
                               nm_quoted(arena, check->address_mode));
    if (!ONE_OF(check->on_update, "", "ignore", "require_healthy", "ignore_warnings"))
        return nm_arena_printf(arena,
                               "on_update must be \"require_healthy\", "
                               "\"ignore_warnings\", or \"ignore\"; got %s",
                               nm_quoted(arena, check->on_update));
    if (!check->check_restart)
        return NULL;
    if (nm_streq(check->on_update, "ignore"))
        return "on_update value \"ignore\" is not compatible with check_restart";
    if (nm_streq(check->on_update, "ignore_warnings") &&
        !check->check_restart->ignore_warnings)
        return "on_update value \"ignore_warnings\" not supported with check_restart "
               "ignore_warnings value \"false\"";
    return NULL;
}

static const char *check_find_restart_fault(struct nm_arena *arena,
                                            const struct nm_check_restart *restart)
{
    struct validation_faults faults = { .arena = arena };

    if (!restart)
        return NULL;
    if (restart->limit < 0)
        faults_add(&faults, "limit must be greater than or equal to 0 but found %lld",
                   (long long)restart->limit);
    if (restart->grace.ns < 0)
        faults_add(&faults,
                   "grace period must be greater than or equal to 0 but found %lld",
                   (long long)restart->grace.ns);
    return faults.v.n ? nm_multierror(arena, &faults.v) : NULL;
}

static const char *check_find_common_fault(struct nm_arena *arena,
                                           const struct nm_service_check *check)
{
    const char *invalid = NULL;

    if (nm_streq(check->type, "http"))
        invalid = check_find_path_fault(check->path);
    if ((check_type_features(check->type) & CHECK_RUNS_COMMAND) &&
        nm_empty(check->command))
        invalid = "script type must have a valid script path";
    if (!invalid)
        invalid = check_find_time_fault(arena, check);
    if (!invalid)
        invalid = check_find_mode_fault(arena, check);
    return invalid ? invalid : check_find_restart_fault(arena, check->check_restart);
}

static const char *check_find_consul_fault(struct nm_arena *arena,
                                           const struct nm_service_check *check)
{
    const struct {
        const char *name;
        int64_t n;
    } counts[] = { { "success_before_passing", check->success_before_passing },
                   { "failures_before_critical", check->failures_before_critical },
                   { "failures_before_warning", check->failures_before_warning } };
    const char *invalid;

    if (!check_type_features(check->type))
        return nm_arena_printf(arena, "invalid check type (%s), must be one of %s",
                               nm_quoted(arena, check->type), check_type_names(arena, 0));
    invalid = check_find_common_fault(arena, check);
    if (invalid)
        return invalid;
    if (check->expose && !(check_type_features(check->type) & CHECK_EXPOSES))
        return "expose may only be set on HTTP or gRPC checks";
    for (size_t i = 0; i < NM_COUNT(counts); i++) {
        if (counts[i].n < 0)
            return nm_arena_printf(arena, "%s must be non-negative", counts[i].name);
        if (counts[i].n > 0 && !check_needs_port(check))
            return nm_arena_printf(arena, "%s not supported for check of type %s",
                                   counts[i].name, nm_quoted(arena, check->type));
    }
    return strlen(check->notes) > NOTES_MAX
               ? "notes must not be longer than 255 characters"
               : NULL;
}

static const char *check_find_nomad_fault(struct nm_arena *arena,
                                          const struct nm_service_check *check)
{
    const char *invalid;
    int64_t port;

    if (!(check_type_features(check->type) & CHECK_WITHOUT_CONSUL))
        return nm_arena_printf(arena, "invalid check type (%s), must be one of %s",
                               nm_quoted(arena, check->type),
                               check_type_names(arena, CHECK_WITHOUT_CONSUL));
    invalid = check_find_common_fault(arena, check);
    if (invalid)
        return invalid;
    if (check->expose)
        return "expose may only be set for Consul service checks";
    if (nm_streq(check->on_update, "ignore_warnings"))
        return "on_update may only be set to ignore_warnings for Consul service checks";
    if (check->check_restart && check->check_restart->ignore_warnings)
        return "ignore_warnings on check_restart only supported for Consul service "
               "checks";
    /* Unlike in Nomad, a number can name a port that a container does not publish. */
    if (nm_streq(check->address_mode, "driver") &&
        nm_parse_i64(nm_s(check->port_label), &port) < 0)
        return "address_mode = driver may only be set for Consul service checks";
    if (check->success_before_passing)
        return "success_before_passing may only be set for Consul service checks";
    if (check->failures_before_critical)
        return "failures_before_critical may only be set for Consul service checks";
    if (check->failures_before_warning)
        return "failures_before_warning may only be set for Consul service checks";
    return NULL;
}

/* ---- services ---------------------------------------------------------------------- */
/* Returns true if the name is valid by RFC 1123. Each ${...} counts as 7 valid
 * characters. */
static bool service_name_is_valid(const char *text)
{
    size_t n = 0;
    char last = '-';

    while (*text) {
        const char *end = text[0] == '$' && text[1] == '{' ? strchr(text, '}') : NULL;
        if (end) {
            n += strlen("ENV-VAR");
            last = 'R';
            text = end + 1;
            continue;
        }
        if (!((*text >= 'a' && *text <= 'z') || (*text >= 'A' && *text <= 'Z') ||
              (*text >= '0' && *text <= '9') || (*text == '-' && n)))
            return false;
        last = *text++;
        n++;
    }
    return n && last != '-' && n <= SERVICE_NAME_MAX;
}

static bool check_lacks_port(const struct nm_service *service,
                             const struct nm_service_check *check,
                             struct validation_faults *faults)
{
    if (!nm_empty(service->port_label) || !nm_empty(check->port_label) ||
        !check_needs_port(check))
        return false;
    faults_add(
        faults,
        "Check %s invalid: check requires a port but neither check nor service %s have "
        "a port",
        check->name, nm_quoted(faults->arena, service->name));
    return true;
}

static void consul_service_validate(const struct nm_service *service,
                                    struct validation_faults *faults)
{
    for (uint32_t i = 0; i < service->checks.n; i++) {
        const struct nm_service_check *check =
            NM_AT(nm_service_check, service->checks, i);
        const char *invalid;
        if (check_lacks_port(service, check, faults))
            continue;
        if (nm_streq(check->type, "tcp") && service->connect &&
            service->connect->sidecar_service) {
            faults_add(
                faults,
                "Check %s invalid: tcp checks are not valid for Connect enabled services",
                check->name);
            continue;
        }
        invalid = check_find_consul_fault(faults->arena, check);
        if (invalid)
            faults_add(faults, "Check %s invalid: %s", check->name, invalid);
    }
    if (!service->connect)
        return;
    consul_connect_validate(service->connect, faults);
    if (service->connect->native && nm_empty(service->port_label))
        faults_add(faults, "Service %s is Connect Native and requires setting the port",
                   service->name);
    if (service->connect->native && nm_empty(service->task_name))
        faults_add(faults, "Service %s is Connect Native and requires setting the task",
                   service->name);
}

static void nomad_service_validate(const struct nm_service *service,
                                   struct validation_faults *faults)
{
    for (uint32_t i = 0; i < service->checks.n; i++) {
        const struct nm_service_check *check =
            NM_AT(nm_service_check, service->checks, i);
        const char *invalid = check_lacks_port(service, check, faults)
                                  ? NULL
                                  : check_find_nomad_fault(faults->arena, check);
        if (invalid)
            faults_add(faults, "%s", invalid);
    }
    if (service->connect)
        own_mesh_service_validate(service, faults);
}

/* Returns true if any node has a discovery plugin of this name. Services are registered
 * with such a plugin in the same way as with Consul. */
static bool provider_is_known(const struct validation_faults *faults,
                              const char *provider)
{
    for (uint32_t i = 0; faults->admission && i < faults->admission->catalogs.n; i++)
        if (nm_streq(faults->admission->catalogs.v[i], provider))
            return true;
    return false;
}

static void service_provider_validate(const struct nm_service *service,
                                      struct validation_faults *faults)
{
    const char *provider = service->provider;
    bool is_consul = ONE_OF(provider, "", "consul");
    bool is_default = !is_consul && faults->admission &&
                      nm_streq(provider, nm_s(faults->admission->service_provider));
    uint32_t earlier_count = faults->v.n;

    if (service->connect && provider_is_known(faults, provider))
        faults_add(faults, "Service with provider %s cannot include Connect blocks",
                   provider);
    else if (is_consul || provider_is_known(faults, provider))
        consul_service_validate(service, faults);
    else if (nm_streq(provider, "nomad"))
        nomad_service_validate(service, faults);
    else if (is_default)
        faults_add(faults,
                   "No client has a working discovery plugin %s: check its plugin block "
                   "and the log of the clients",
                   nm_quoted(faults->arena, provider));
    else
        faults_add(faults, "Service provider must be \"consul\", or \"nomad\"; not %s",
                   nm_quoted(faults->arena, provider));
    if (is_default && faults->v.n > earlier_count)
        faults_add(faults,
                   "The provider %s is the default_service_provider of the servers; to "
                   "use another one, set provider in the service block",
                   nm_quoted(faults->arena, provider));
}

void service_validate(const struct nm_service *service, struct validation_faults *faults)
{
    if (service->identity && service->identity->certificate)
        faults_add(faults,
                   "The identity of a service cannot provide a certificate; move the "
                   "identity block to a task");
    if (strlen(service->name) > WRITTEN_BYTES_MAX ||
        strlen(nm_s(service->port_label)) > WRITTEN_BYTES_MAX)
        faults_add(faults,
                   "The name or port of the service is longer than %d bytes; shorten it, "
                   "or the names of its variables",
                   WRITTEN_BYTES_MAX);
    if (!service_name_is_valid(service->name))
        faults_add(
            faults,
            "Service name must be valid per RFC 1123 and can contain only alphanumeric "
            "characters "
            "or dashes and must be no longer than 63 characters: %s",
            nm_quoted(faults->arena, service->name));
    if (!ONE_OF(service->address_mode, "", "auto", "host", "driver", "alloc",
                "alloc_ipv6"))
        faults_add(
            faults,
            "Service address_mode must be \"auto\", \"host\", or \"driver\"; not %s",
            nm_quoted(faults->arena, service->address_mode));
    else if (!nm_empty(service->address) && !ONE_OF(service->address_mode, "", "auto"))
        faults_add(faults, "Service address_mode must be \"auto\" if address is set");
    if (!ONE_OF(service->on_update, "", "require_healthy", "ignore_warnings", "ignore"))
        faults_add(
            faults,
            "Service on_update must be \"require_healthy\", \"ignore_warnings\", or "
            "\"ignore\"; not %s",
            nm_quoted(faults->arena, service->on_update));
    service_provider_validate(service, faults);
    if (!nm_streq(service->provider, "nomad") &&
        !ONE_OF(service->kind, "", "api-gateway", "ingress-gateway", "mesh-gateway",
                "terminating-gateway"))
        faults_add(faults, "Service %s kind must be one of consul service kind or empty",
                   service->name);
    if (service->identity && !service->identity->audience.n)
        faults_add(faults, "Service identity must provide at least one target aud value");
}

/* ---- services of a group ----------------------------------------------------------- */
static void service_tasks_validate(const struct nm_task *task,
                                   struct validation_faults *faults)
{
    for (uint32_t i = 0; i < task->services.n; i++) {
        const struct nm_service *service = NM_AT(nm_service, task->services, i);
        if (!nm_empty(service->task_name) && !nm_streq(service->task_name, task->name))
            faults_add(
                faults,
                "Service %s is invalid: may only specify task the service belongs to, "
                "got %s",
                service->name, nm_quoted(faults->arena, service->task_name));
        for (uint32_t k = 0; k < service->checks.n; k++) {
            const struct nm_service_check *check =
                NM_AT(nm_service_check, service->checks, k);
            if (!nm_empty(check->task_name) && !nm_streq(check->task_name, task->name))
                faults_add(
                    faults,
                    "Check %s is invalid: may only specify task the check belongs to, "
                    "got %s",
                    check->name, nm_quoted(faults->arena, check->task_name));
        }
    }
}

static void group_service_validate(const struct validation_scope *in,
                                   const struct nm_service *service,
                                   struct validation_faults *faults)
{
    if (nm_streq(service->address_mode, "driver"))
        faults_add(
            faults,
            "service %s cannot use address_mode=\"driver\", only services defined in a "
            "\"task\" "
            "block can use this mode",
            nm_quoted(faults->arena, service->name));
    for (uint32_t i = 0; i < service->checks.n; i++) {
        const struct nm_service_check *check =
            NM_AT(nm_service_check, service->checks, i);
        if (nm_streq(check->address_mode, "driver"))
            faults_add(
                faults,
                "check %s cannot use address_mode=\"driver\", only checks defined in a "
                "\"task\" "
                "service block can use this mode",
                nm_quoted(faults->arena, check->name));
        if (!nm_empty(check->task_name) &&
            nm_places_get(&in->tasks, check->task_name) == NM_NOWHERE)
            faults_add(faults, "Check %s invalid: refers to non-existent task %s",
                       check->name, check->task_name);
    }
}

/* Checks that script checks of group services name the task in which the script runs. */
void group_scripts_validate(const struct nm_task_group *tg,
                            struct validation_faults *faults)
{
    for (uint32_t i = 0; i < tg->services.n; i++) {
        const struct nm_service *service = NM_AT(nm_service, tg->services, i);
        for (uint32_t k = 0; k < service->checks.n; k++) {
            const struct nm_service_check *check =
                NM_AT(nm_service_check, service->checks, k);
            if ((check_type_features(check->type) & CHECK_RUNS_COMMAND) &&
                nm_empty(service->task_name) && nm_empty(check->task_name))
                faults_add(faults,
                           "Service [%s]->%s or Check %s must specify task parameter",
                           tg->name, service->name, check->name);
        }
    }
}

/* Tracks services with duplicate registration IDs, and the providers that the group uses.
 */
struct service_key {
    struct nm_map *ids, *providers;
    struct nm_map *joined_ids; /* from the form of the client to a key of `ids` */
    struct nm_buf duplicates;
};

static void unique_add_service(struct service_key *key, const struct nm_service *service,
                               const char *owner, const char *id_prefix,
                               struct validation_faults *faults)
{
    char *id =
        nm_arena_printf(faults->arena, "%s->%s%s%s", owner, service->name,
                        nm_empty(service->port_label) ? "" : ":", service->port_label);
    const char *joined = nm_arena_printf(faults->arena, "%.600s-%s-%s", id_prefix,
                                         service->name, nm_s(service->port_label));
    const char *other = nm_map_get(key->joined_ids, joined);

    if (nm_map_get(key->ids, id))
        nm_buf_printf(&key->duplicates, "%s%s", key->duplicates.n ? " " : "", id);
    else if (other)
        faults_add(faults,
                   "Services %s and %s would get the same ID, so that one replaces the "
                   "other; rename one of them, or its port",
                   other, id);
    nm_map_put(key->joined_ids, joined, id);
    nm_map_put(key->ids, id, key);
    nm_map_put(key->providers, nm_empty(service->provider) ? "consul" : service->provider,
               key);
}

void group_services_validate(const struct validation_scope *in,
                             struct validation_faults *faults)
{
    const struct nm_task_group *tg = in->tg;
    struct service_key key = { nm_map_new(), nm_map_new(), nm_map_new(), { 0 } };
    const char *id_prefix = nm_arena_printf(faults->arena, "group-%.600s", tg->name);

    for (uint32_t i = 0; i < tg->tasks.n; i++) {
        const struct nm_task *task = NM_AT(nm_task, tg->tasks, i);
        service_tasks_validate(task, faults);
        for (uint32_t k = 0; k < task->services.n; k++)
            unique_add_service(&key, NM_AT(nm_service, task->services, k), task->name,
                               task->name, faults);
    }
    for (uint32_t i = 0; i < tg->services.n; i++) {
        const struct nm_service *service = NM_AT(nm_service, tg->services, i);
        struct validation_faults inner = { .arena = faults->arena,
                                           .admission = faults->admission };
        unique_add_service(&key, service, "group", id_prefix, faults);
        service_validate(service, &inner);
        faults_add_list_with_prefix(
            faults, &inner, "Service[%u] %.256s validation failed: ", i, service->name);
        if (!inner.v.n)
            group_service_validate(in, service, faults);
    }
    if (key.duplicates.n)
        faults_add(faults, "Services are not unique: [%s]", nm_buf_cstr(&key.duplicates));
    if (nm_map_count(key.providers) > 1)
        faults_add(
            faults,
            "Multiple service providers used: task group services must use the same "
            "provider");
    nm_buf_done(&key.duplicates);
    nm_map_free(key.ids);
    nm_map_free(key.joined_ids);
    nm_map_free(key.providers);
}

/* Checks that identities of services have a name. Admission has already named the
 * identities of Consul services. */
static void service_identities_validate(const nm_list *services, const char *owner,
                                        struct validation_faults *faults)
{
    for (uint32_t i = 0; i < services->n; i++) {
        const struct nm_service *service = NM_AT(nm_service, *services, i);
        if (service->identity && nm_empty(service->identity->name))
            faults_add(faults, "Service %s in %s has an identity with an empty name",
                       service->name, owner);
    }
}

void identity_names_validate(const struct nm_job *job, struct validation_faults *faults)
{
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *tg = NM_AT(nm_task_group, job->task_groups, i);
        service_identities_validate(
            &tg->services, nm_arena_printf(faults->arena, "task group %s", tg->name),
            faults);
        for (uint32_t k = 0; k < tg->tasks.n; k++) {
            const struct nm_task *task = NM_AT(nm_task, tg->tasks, k);
            service_identities_validate(
                &task->services, nm_arena_printf(faults->arena, "task %s", task->name),
                faults);
        }
    }
}

/* ---- services of a task ------------------------------------------------------------ */
static bool port_is_number(const char *text, int64_t *ret)
{
    return nm_parse_i64(text, ret) == 0;
}

/* Names and ports of the services of a task that were checked so far. */
struct port_users {
    nm_dict ports;          /* port label -> names of the services that use it */
    struct nm_places asked; /* set of (port label, service name) pairs */
    struct nm_places names; /* set of (service name, port label) pairs */
};

static void port_users_add(struct nm_arena *arena, struct port_users *users,
                           const char *label, const char *service)
{
    nomad_strings *strings;

    if (!nm_places_insert(&users->asked,
                          nm_arena_printf(arena, "%s\n%s", label, service)))
        return;
    strings = nm_dict_get(&users->ports, label);
    if (!strings) {
        strings = NM_GET(arena, nomad_strings);
        nm_dict_put(arena, &users->ports, label, strings);
    }
    nm_strings_push(arena, strings, service);
}

static void check_port_validate(const struct nm_service *service,
                                const struct nm_service_check *check,
                                struct port_users *users,
                                struct validation_faults *faults)
{
    const char *port =
        nm_empty(check->port_label) ? service->port_label : check->port_label;
    int64_t n = 0;

    if (!check_needs_port(check))
        return;
    if (nm_empty(port)) {
        faults_add(faults, "check %s is missing a port",
                   nm_quoted(faults->arena, check->name));
    } else if (!port_is_number(port, &n)) {
        port_users_add(faults->arena, users, port, service->name);
    } else if (!nm_streq(check->address_mode, "driver")) {
        faults_add(faults,
                   "check %s cannot use a numeric port %lld without setting "
                   "address_mode=\"driver\"",
                   nm_quoted(faults->arena, check->name), (long long)n);
    } else if (n <= 0) {
        faults_add(faults, "check %s has invalid numeric port %lld",
                   nm_quoted(faults->arena, check->name), (long long)n);
    }
}

static void task_service_validate(const struct nm_task *task, uint32_t index,
                                  struct port_users *users,
                                  struct validation_faults *faults)
{
    const struct nm_service *service = NM_AT(nm_service, task->services, index);
    struct validation_faults inner = { .arena = faults->arena,
                                       .admission = faults->admission };
    struct nm_places checks = { 0 };
    int64_t n;

    service_validate(service, &inner);
    faults_add_list_with_prefix(faults, &inner,
                                "service[%u] %s validation failed: ", index,
                                nm_quoted(faults->arena, service->name));
    if (nm_streq(service->address_mode, "alloc"))
        faults_add(
            faults,
            "service %s cannot use address_mode=\"alloc\", only services defined in a "
            "\"group\" "
            "block can use this mode",
            nm_quoted(faults->arena, service->name));
    if (nm_places_put(
            &users->names,
            nm_arena_printf(faults->arena, "%s\n%s", service->name, service->port_label),
            index) != index)
        faults_add(faults, "service %s is duplicate",
                   nm_quoted(faults->arena, service->name));
    if (!nm_empty(service->port_label) && !(nm_streq(service->address_mode, "driver") &&
                                            port_is_number(service->port_label, &n)))
        port_users_add(faults->arena, users, service->port_label, service->name);
    if (service->connect)
        faults_add(faults,
                   "service %s cannot have \"connect\" block, only services defined in a "
                   "\"group\" block can",
                   nm_quoted(faults->arena, service->name));
    for (uint32_t k = 0; k < service->checks.n; k++) {
        const struct nm_service_check *check =
            NM_AT(nm_service_check, service->checks, k);
        if (nm_places_put(&checks, check->name, k) != k)
            faults_add(faults, "check %s is duplicate",
                       nm_quoted(faults->arena, check->name));
        check_port_validate(service, check, users, faults);
    }
    nm_places_done(&checks);
}

void task_services_validate(const struct validation_scope *in, const struct nm_task *task,
                            struct validation_faults *faults)
{
    struct nm_places own = { 0 };
    struct port_users users = { 0 };

    for (uint32_t i = 0; i < task->services.n; i++)
        task_service_validate(task, i, &users, faults);
    if (task->resources)
        ports_add_labels(&own, &task->resources->networks);
    assert(users.ports.n <= users.asked.n); /* each port has at least one service */
    for (uint32_t i = 0; i < users.ports.n; i++)
        if (nm_places_get(&in->ports, users.ports.k[i]) == NM_NOWHERE &&
            nm_places_get(&own, users.ports.k[i]) == NM_NOWHERE)
            faults_add(faults, "port label %s referenced by services %s does not exist",
                       nm_quoted(faults->arena, users.ports.k[i]),
                       nm_strings_join(faults->arena, users.ports.v[i], ", "));
    nm_places_done(&own);
    nm_places_done(&users.asked);
    nm_places_done(&users.names);
}
