/* SPDX-License-Identifier: Apache-2.0 */
/* Converts a Compose file: selects its services, and arranges them in jobs.
 *
 * Only batch work can complete, and two jobs cannot wait for each other. So each service
 * that runs to completion is a batch job, and the other services form stages:
 *
 *   stage 0: db (job shop) -> 1: migrate (job shop-migrate) -> 2: web (job shop-2) */
#include <sys/stat.h>

#include <ctype.h>
#include <unistd.h>

#include "import/compose.h"
#include "jobspec/jobspec.h"

struct compose_dependency {
    struct input *origin;
    struct compose_service *target;
    const char *condition;
    bool is_required;
};

/* ---- the project ------------------------------------------------------------------- */
/* Reports the settings of Compose that can change the project, such as COMPOSE_ENV_FILES.
 */
static void compose_check_settings(const struct compose *compose)
{
    static const char *const known[] = {
        "PROJECT_NAME",     "PROFILES",      "FILE", "ANSI",      "BAKE",
        "DOCKER_CLI_BUILD", "HTTP_TIMEOUT",  "MENU", "*_ORPHANS", "PARALLEL_LIMIT",
        "PROGRESS",         "STATUS_STDOUT", NULL
    };

    for (uint32_t i = 0; i < compose->variables.n; i++) {
        const char *name = compose->variables.k[i];

        if (nm_has_prefix(name, "COMPOSE_") &&
            !input_text_matches(name + strlen("COMPOSE_"), known))
            import_report(compose->import, NULL, DIFFERENCE_COMPOSE_SETTING, name);
    }
}

static void compose_load_variables(struct compose *compose)
{
    struct import *import = compose->import;
    const nomad_map *environment = &import->environment;
    nomad_map variables = { 0 };
    struct stat status;

    compose->variables = *environment;
    /* A folder with this name is usually a virtual environment of Python. */
    if (stat(input_resolve_path(import, ".env"), &status) < 0 || !S_ISDIR(status.st_mode))
        compose_read_env_file(compose, compose->file, ".env", NULL, &variables);
    for (uint32_t i = 0; i < environment->n; i++)
        nm_map_set(import->arena, &variables, environment->k[i], environment->v[i]);
    compose->variables = variables;
}

/* Rejects another name for the output of `docker compose config`. Its networks and paths
 * contain the first name, so two copies of the project would share them. */
static void compose_check_renaming(struct compose *compose, struct input *field)
{
    struct import *import = compose->import;
    const char *name = input_peek(field, "");
    bool is_resolved = compose->is_piped;

    INPUT_EACH (network, input_get(compose->file, "networks"))
        is_resolved |=
            nm_streq(input_peek(network, "name"),
                     nm_arena_printf(import->arena, "%s_%s", name, network->key));
    if (is_resolved && *name && !nm_strcaseeq(name, import->name))
        input_report(field, DIFFERENCE_RENAMED);
}

static void compose_name_project(struct compose *compose)
{
    struct import *import = compose->import;
    struct input *field = input_get(compose->file, "name");
    const char *name = import->name;
    char *normal, *end;

    if (field)
        compose_interpolate(compose, field);
    input_consume(field);
    if (nm_empty(name))
        name = nm_map_value(&compose->variables, "COMPOSE_PROJECT_NAME");
    if (nm_empty(name))
        name = input_text(field, "");
    if (nm_empty(name))
        name = strrchr(import->folder, '/') + 1;
    end = normal = NM_GET_N(import->arena, strlen(name) + 1, char);
    for (; *name; name++)
        if (strchr(LETTERS DIGITS, *name) || (*normal && strchr("_-", *name)))
            *end++ = (char)tolower((unsigned char)*name);
    import->name = project_make_name(import, normal);
    nm_map_set(import->arena, &compose->variables, "COMPOSE_PROJECT_NAME", import->name);
    compose_check_renaming(compose, field);
}

/* Reports the files that `docker compose up` would read in addition to this one. */
static void compose_check_overrides(struct compose *compose)
{
    static const char *const names[] = { "compose.override.yaml", "compose.override.yml",
                                         "docker-compose.override.yaml",
                                         "docker-compose.override.yml" };
    struct import *import = compose->import;
    const char *files = nm_map_value(&compose->variables, "COMPOSE_FILE");
    bool is_default = nm_has_prefix(import->path, "compose.y") ||
                      nm_has_prefix(import->path, "docker-compose.y");

    input_report(compose->file->next, DIFFERENCE_DOCUMENTS);
    if (input_get(compose->file, "include"))
        input_report_unread(input_get(compose->file, "include"));
    if (compose->is_piped)
        import_report(import, NULL, DIFFERENCE_PIPED, NULL);
    if (!nm_empty(files) &&
        (is_default || (!compose->is_piped && nm_find_text(files, import->path))) &&
        !nm_streq(input_resolve_path(import, files),
                  input_resolve_path(import, import->path)))
        import_report(import, NULL, DIFFERENCE_OVERRIDE, "the files of COMPOSE_FILE");
    for (size_t i = 0; is_default && i < NM_COUNT(names); i++)
        if (access(input_resolve_path(compose->import, names[i]), F_OK) == 0)
            import_report(import, NULL, DIFFERENCE_OVERRIDE, names[i]);
}

static bool compose_has_profile(struct compose *compose, nomad_strings profiles)
{
    /* As in Compose, a missing variable enables the profile with the empty name. */
    const char *enabled = nm_s(nm_map_value(&compose->variables, "COMPOSE_PROFILES"));
    char *rest = nm_arena_str(compose->import->arena, enabled);

    for (char *name; (name = strsep(&rest, ","));) {
        char *end = name + strlen(name);

        while (isspace((unsigned char)*name))
            name++;
        while (end > name && isspace((unsigned char)end[-1]))
            *--end = '\0';
        if (nm_streq(name, "*") || nm_strings_has(&profiles, name))
            return true;
    }
    return !profiles.n;
}

static void compose_add_service(struct compose *compose, struct input *node)
{
    struct compose_service *service;

    node->scope = "service";
    if (node->kind != INPUT_MAP || node->parent->kind != INPUT_MAP) {
        input_reject(node, "Write a service as NAME: {image: ...}.");
    } else if (!compose_has_profile(compose, input_texts(node, "profiles"))) {
        input_report(node, DIFFERENCE_PROFILE);
        input_consume(node);
    } else {
        service = NM_GET(compose->import->arena, struct compose_service);
        *service = (struct compose_service){
            .import = compose->import, .compose = compose, .node = node, .owner = service
        };
        nm_list_push(compose->import->arena, &compose->services, service);
    }
}

/* ---- start order ------------------------------------------------------------------- */
static struct compose_service *compose_find_service(struct compose *compose,
                                                    const char *name)
{
    IMPORT_EACH (struct compose_service, service, compose->services)
        if (nm_streq(service->node->key, name))
            return service;
    return NULL;
}

static void service_find_owner(struct compose_service *service)
{
    struct input *mode = input_get(service->node, "network_mode");
    char *name = nm_arena_str(service->import->arena, input_text(mode, ""));
    const char *kind = strsep(&name, ":");
    struct compose_service *owner = NULL;

    if (!*kind)
        input_reject(mode, "The mode is empty. Set its variables, or remove the field.");
    if (!name)
        return;
    IMPORT_EACH (struct compose_service, other, service->compose->services)
        if (nm_streq(name, nm_streq(kind, "service")
                               ? other->node->key
                               : input_peek(other->node, "container_name")))
            owner = other;
    if (!owner || strchr(input_peek(owner->node, "network_mode"), ':'))
        input_reject(mode, "Name a service of this file that has a network of its own.");
    else
        service->owner = owner;
    service->owner->has_dependents = true;
}

/* Adds a dependency, or merges it with an earlier one on the same service. The stricter
 * condition also decides whether a failure counts: the service has started by then. */
static void service_merge_dependency(struct compose_service *service,
                                     const struct compose_dependency *dependency)
{
    struct nm_arena *arena = service->import->arena;

    IMPORT_EACH (struct compose_dependency, other, service->dependencies) {
        if (other->target != dependency->target)
            continue;
        if (nm_streq(other->condition, dependency->condition))
            other->is_required |= dependency->is_required;
        else if (nm_streq(other->condition, "started"))
            *other = *dependency;
        else if (!nm_streq(dependency->condition, "started"))
            continue;
        return;
    }
    if (service->dependencies.n == JOBSPEC_DEPENDENCIES_MAX)
        input_reject(service->node,
                     "The service waits for more than 64 others, directly or through "
                     "them. Remove entries of depends_on.");
    else
        nm_list_push(arena, &service->dependencies,
                     nm_arena_mem(arena, dependency, sizeof *dependency));
}

static void service_add_dependency(struct compose_service *service, struct input *origin,
                                   const char *name)
{
    struct compose_dependency dependency = {
        .origin = origin,
        .target = compose_find_service(service->compose, name),
        .condition = "started",
        .is_required = input_flag(origin, "required", true)
    };

    input_accept(origin, "restart", "false");
    input_accept(origin, "condition", "service_started");
    if (!dependency.target) {
        input_consume(origin);
        if (dependency.is_required)
            input_reject(origin, "Name a service of this file whose profile is enabled.");
        return;
    }
    if (dependency.target->owner == service->owner) {
        if (dependency.target != service->owner)
            input_report(origin, DIFFERENCE_GUEST_ORDER);
        return; /* tasks of one group cannot wait for the other conditions */
    }
    if (input_accept(origin, "condition", "service_healthy")) {
        dependency.condition = "healthy";
        if (!compose_has_check(dependency.target))
            input_report(origin, DIFFERENCE_HEALTH_OF_IMAGE);
        if (!dependency.is_required)
            input_report(origin, DIFFERENCE_OPTIONAL_HEALTH);
    } else if (dependency.target->owner == dependency.target &&
               input_accept(origin, "condition", "service_completed_successfully")) {
        dependency.condition = "complete";
        dependency.target->is_batch = true;
    }
    if (service->owner != service || dependency.target->owner != dependency.target)
        input_report(origin, DIFFERENCE_GUEST_DEPENDENCY);
    dependency.target = dependency.target->owner;
    dependency.target->has_dependents = true;
    service_merge_dependency(service->owner, &dependency);
}

static void service_read_dependencies(struct compose_service *service)
{
    INPUT_EACH (item, input_get(service->node, "depends_on"))
        service_add_dependency(service, item,
                               item->parent->kind == INPUT_MAP ? item->key
                                                               : input_text(item, ""));
    INPUT_EACH (item, input_get(service->node, "links")) {
        char *link = nm_arena_str(service->import->arena, input_text(item, ""));

        service_add_dependency(service, item, strsep(&link, ":"));
        input_report(item, DIFFERENCE_LINK_RESTART); /* a link implies `restart: true` */
    }
}

static bool service_is_server(struct compose_service *service)
{
    return input_get(service->node, "ports") || input_get(service->node, "expose") ||
           compose_has_check(service);
}

/* Returns true if a service is expected to end, and nothing shows that it has clients. */
static bool service_is_work(struct compose_service *service)
{
    const char *restart = input_peek(service->node, "restart");
    const char *condition = input_peek(service->node, "deploy.restart_policy.condition");

    if (*condition && !nm_streq(condition, "none") && !nm_streq(condition, "on-failure"))
        return false;
    return (nm_streq(restart, "no") || nm_has_prefix(restart, "on-failure")) &&
           !service->has_dependents && !service_is_server(service) &&
           !input_get(service->node, "labels") &&
           !input_get(service->node, "healthcheck");
}

/* Adds the dependencies of the dependencies. Compose follows the whole chain in each
 * update, but here an unchanged service meets its condition from the last version. */
static void service_inherit_dependencies(struct compose_service *service)
{
    for (uint32_t i = 0, direct_count = service->dependencies.n; i < direct_count; i++) {
        const struct compose_dependency *direct = service->dependencies.v[i];

        IMPORT_EACH (struct compose_dependency, next, direct->target->dependencies)
            if (next->target != service) /* a cycle is already rejected */
                service_merge_dependency(service, next);
    }
}

static void service_find_stage(struct compose_service *service)
{
    if (service->stage_state == STAGE_SEARCHING)
        input_reject(
            service->node,
            "The service depends on itself through depends_on. Remove one dependency.");
    if (service->stage_state != STAGE_UNKNOWN)
        return;
    service->stage_state = STAGE_SEARCHING;
    service->is_batch |= service_is_work(service);
    IMPORT_EACH (struct compose_dependency, dependency, service->dependencies) {
        service_find_stage(dependency->target);
        service->stage = NM_MAX(service->stage,
                                dependency->target->stage + dependency->target->is_batch);
    }
    service_inherit_dependencies(service);
    service->stage += service->stage % 2 != service->is_batch;
    service->stage_state = STAGE_KNOWN;
}

static void service_write_dependencies(struct compose_service *service)
{
    struct import_group *group = service->task->group;

    IMPORT_EACH (struct compose_dependency, dependency, service->dependencies) {
        struct output *block = output_add_block(group->block, "depends_on", NULL);
        const struct import_group *target = dependency->target->task->group;
        bool is_start = nm_streq(dependency->condition, "started");

        if (target->job != group->job)
            output_text(block, "job", target->job->name);
        output_text(block, "group", target->name);
        output_text(block, "condition", dependency->condition);
        /* For Compose, it is enough that the service has started once. */
        if (!dependency->is_required || is_start)
            output_text(block, "on_failure", "start");
        if (is_start)
            input_report(service->node, DIFFERENCE_STARTED);
        if (dependency->target->is_batch && nm_streq(dependency->condition, "healthy"))
            input_report(service->node, DIFFERENCE_HEALTH_OF_WORK);
    }
}

/* ---- groups ------------------------------------------------------------------------ */
static void service_convert_restart(struct compose_service *service,
                                    struct import_group *group)
{
    struct input *policy = input_get(service->node, "deploy.restart_policy"),
                 *field = input_get(service->node, "restart");
    char *limit = nm_arena_str(service->import->arena, input_text(field, ""));
    const char *mode = strsep(&limit, ":");
    int64_t count = input_number(policy, "max_attempts", 0);

    if (policy)
        mode = input_text(policy, "condition");
    else if (limit && (nm_parse_i64(limit, &count) < 0 || count < 0))
        mode = "invalid";
    if (policy && !*mode)
        input_reject(policy,
                     "Without a condition, Swarm restarts the service, but Compose does "
                     "not. Set condition to none, on-failure or any.");
    group->restart_delay_ns = input_duration_ns(policy, "delay", 0);
    group->restart_count = count > 0 ? count : RESTART_ALWAYS;
    if (!*mode || nm_streq(mode, "no") || nm_streq(mode, "none")) {
        group->restart_count = 0;
        if (!service->is_batch)
            input_report(service->node, DIFFERENCE_NO_RESTART);
    } else if (nm_streq(mode, "on-failure")) {
        if (!service->is_batch)
            input_report(service->node, service_is_server(service)
                                            ? DIFFERENCE_RESTART_ON_SUCCESS
                                            : DIFFERENCE_ENDLESS_WORK);
    } else if (!nm_streq(mode, "always") && !nm_streq(mode, "unless-stopped") &&
               !nm_streq(mode, "any")) {
        input_reject(policy ? policy : field,
                     "Write \"no\", always, unless-stopped or on-failure.");
    }
}

static void guest_convert_restart(struct compose_service *guest)
{
    int64_t group_restart_count = guest->task->group->restart_count;

    if (input_accept(guest->node, "restart", "always") ||
        input_accept(guest->node, "restart", "unless-stopped")) {
        restart_write_always(guest->task->block, 0);
        return;
    }
    if (group_restart_count)
        input_report(guest->node, DIFFERENCE_ENDLESS_WORK);
    if (group_restart_count != RESTART_ALWAYS)
        input_report(guest->node, DIFFERENCE_GUEST_EXIT);
}

/* Adds a service to the group of the service whose network it uses. */
static void service_add_guest(struct compose_service *owner,
                              struct compose_service *guest)
{
    struct import_group *group = owner->task->group;

    guest->task = group_add_task(group, guest->node, guest->node->key);
    task_join_network(guest->task, owner->task);
    input_accept(guest->node, "restart", input_peek(owner->node, "restart"));
    if (!owner->is_batch)
        guest_convert_restart(guest);
    if (group->count != 1)
        input_reject(input_get(guest->node, "network_mode"),
                     "Name a service with one replica. Each replica would get a copy of "
                     "this service.");
}

static void service_add_group(struct compose_service *service)
{
    struct import *import = service->import;
    struct input *node = service->node;
    const char *name = import->name;
    struct import_group *group;

    if (service->is_batch) {
        name = nm_arena_printf(import->arena, "%s-%s", name, node->key);
        input_report(node, DIFFERENCE_BATCH);
    } else if (service->stage) {
        name = nm_arena_printf(import->arena, "%s-%u", name, service->stage / 2 + 1);
        import_report(import, node, DIFFERENCE_STAGE, name);
    }
    group = job_add_group(
        project_get_job(node, name, service->is_batch ? "batch" : "service"), node,
        node->key);
    group->count = input_number(node, "deploy.replicas", input_number(node, "scale", 1));
    if (group->count != input_number(node, "scale", group->count))
        input_reject(input_get(node, "scale"), "Write either scale or deploy.replicas.");
    service_convert_restart(service, group);
    service->task = group_add_task(group, node, node->key);
    IMPORT_EACH (struct compose_service, guest, service->compose->services)
        if (guest != service && guest->owner == service)
            service_add_guest(service, guest);
}

static void compose_arrange(struct compose *compose)
{
    unsigned last_stage = 0;

    IMPORT_EACH (struct compose_service, service, compose->services)
        service_find_owner(service);
    IMPORT_EACH (struct compose_service, service, compose->services)
        service_read_dependencies(service);
    IMPORT_EACH (struct compose_service, service, compose->services) {
        service_find_stage(service);
        last_stage = NM_MAX(last_stage, service->stage);
    }
    for (unsigned stage = 0; stage <= last_stage; stage++)
        IMPORT_EACH (struct compose_service, service, compose->services)
            if (service->owner == service && service->stage == stage)
                service_add_group(service);
}

void compose_convert(struct input *file)
{
    static const char *const definitions[] = { "networks", "volumes", "secrets",
                                               "configs" };
    struct compose compose = { .import = file->import,
                               .file = file,
                               .is_piped = nm_streq(file->import->path, "-") };

    file->scope = "compose";
    compose_load_variables(&compose);
    compose_check_settings(&compose);
    compose_name_project(&compose);
    compose_check_overrides(&compose);
    compose_interpolate(&compose, file);
    for (size_t i = 0; i < NM_COUNT(definitions); i++)
        INPUT_EACH (definition, input_get(file, definitions[i]))
            definition->scope = "unused"; /* until compose_use_definition() */
    INPUT_EACH (node, input_get(file, "services"))
        compose_add_service(&compose, node);
    compose_arrange(&compose);
    IMPORT_EACH (struct compose_service, service, compose.services) {
        service_write_dependencies(service);
        compose_convert_container(service);
        compose_convert_network(service);
    }
    IMPORT_EACH (struct compose_service, service, compose.services)
        compose_convert_routers(service);
    compose_check_aliases(&compose);
    compose_convert_mounts(&compose);
    IMPORT_EACH (struct compose_service, service, compose.services)
        if (service->owner == service)
            group_finish(service->task->group);
    import_report(file->import, NULL, DIFFERENCE_IMAGE_SETTINGS, NULL);
    import_report(file->import, NULL, DIFFERENCE_NEW_CONTAINER, NULL);
    import_report(file->import, NULL, DIFFERENCE_COMPOSE_DEFAULTS, NULL);
}
