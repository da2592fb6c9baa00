/* SPDX-License-Identifier: Apache-2.0 */
/* Finds references to ports and variables that a job does not define. */
#include "cli/review/review.h"

#include <ctype.h>

#include "base/text/strings.h"
#include "jobspec/jobspec.h"

/* The group whose settings are being checked. */
struct reference_scope {
    struct job_review *review;
    struct nm_arena *arena;
    /* Labels as they appear in variables, including ports that the servers create. */
    nomad_strings ports;
    nomad_strings labels;        /* of the same ports, as they are written */
    nomad_strings port_warnings; /* of jobspec_create_ports() */
};

static void scope_add_ports(struct reference_scope *scope, const nm_list *networks,
                            const char *prefix)
{
    for (uint32_t i = 0; i < networks->n; i++) {
        const struct nm_network_resource *network = networks->v[i];
        const nm_list *lists[] = { &network->dynamic_ports, &network->reserved_ports };

        for (size_t k = 0; k < NM_COUNT(lists); k++)
            for (uint32_t m = 0; m < lists[k]->n; m++)
                nm_strings_push(
                    scope->arena, &scope->labels,
                    nm_arena_printf(scope->arena, "%s%s", prefix,
                                    nm_s(NM_AT(nm_port, *lists[k], m)->label)));
    }
}

static struct reference_scope scope_init(struct job_review *review,
                                         const struct nm_task_group *written)
{
    struct reference_scope scope = { .review = review, .arena = review->cli->arena };
    struct nm_task_group *group = NM_COPY(scope.arena, nm_task_group, written);
    struct nm_job *job = NM_NEW(scope.arena, nm_job);

    nm_list_push(scope.arena, &job->task_groups, group);
    jobspec_create_ports(job, scope.arena, &scope.port_warnings);
    scope_add_ports(&scope, &group->networks, "");
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];

        if (!task->resources)
            continue;
        scope_add_ports(&scope, &task->resources->networks, "");
        scope_add_ports(&scope, &task->resources->networks,
                        nm_arena_printf(scope.arena, "%s_", nm_s(task->name)));
    }
    for (uint32_t i = 0; i < scope.labels.n; i++)
        nm_strings_push(scope.arena, &scope.ports,
                        cli_label_to_variable(scope.arena, scope.labels.v[i]));
    return scope;
}

/* Returns the remedy if the group needs a port that the servers cannot create. */
static const char *port_find_failure(const struct reference_scope *scope,
                                     const char *label)
{
    const char *cause = nm_arena_printf(
        scope->arena,
        "the port \"%s\", which no network block defines, so the job will fail. ", label);

    for (uint32_t i = 0; i < scope->port_warnings.n; i++) {
        const char *at = nm_find_text(scope->port_warnings.v[i], cause);

        if (at)
            return at + strlen(cause);
    }
    return NULL;
}

static void port_check(const struct reference_scope *scope,
                       const struct job_setting *setting, const char *label)
{
    const char *remedy = port_find_failure(scope, label);
    const nm_list *networks = &setting->group->networks;
    const char *mode = networks->n ? NM_AT(nm_network_resource, *networks, 0)->mode : "";
    int64_t number;

    /* Drivers ignore this list if the group has a network of its own. */
    if (remedy && setting->task && !nm_empty(mode) && !nm_streq(mode, "host"))
        review_report(
            scope->review, HCL_WARNING, setting,
            "No network block defines the port \"%s\", so it is not published.\n  %s",
            label, remedy);
    else if (remedy &&
             !nm_has_prefix(label, "connect-")) /* The mesh adds these ports later. */
        review_report(
            scope->review, HCL_ERROR, setting,
            "No network block defines the port \"%s\", so the task will fail.\n  %s",
            label, remedy);
    else if (setting->task && nm_parse_i64(label, &number) == 0 &&
             !nm_strings_has(&scope->ports, label))
        review_report(scope->review, HCL_WARNING, setting,
                      "This list contains labels, not numbers. Write ports = [\"http\"], "
                      "and in the network block of the group: port \"http\" { to = %s }",
                      label);
}

/* ---- variables --------------------------------------------------------------------- */
/* Returns the rest of `name` after the first prefix that it has, or NULL. */
static const char *name_skip_prefix(const char *name, const char *const *prefixes,
                                    size_t count)
{
    for (size_t i = 0; i < count; i++)
        if (nm_has_prefix(name, prefixes[i]))
            return name + strlen(prefixes[i]);
    return NULL;
}

static bool task_has_env_template(const struct nm_task *task)
{
    for (uint32_t i = 0; i < task->templates.n; i++)
        if (NM_AT(nm_template, task->templates, i)->envvars)
            return true;
    return false;
}

static bool setting_is_in_config(const struct job_setting *setting)
{
    return nm_has_prefix(setting->path, "group.task.config.");
}

/* Returns the labels as the variable `name` spells them in this setting. Like Nomad, a
 * node replaces the dashes in only some names, and only after it has read the env block.
 */
static const nomad_strings *variable_list_labels(const struct reference_scope *scope,
                                                 const struct job_setting *setting,
                                                 const char *name)
{
    if (setting_is(setting->parent, "task.env") ||
        !review_pattern_matches("^NOMAD_(PORT|ADDR|IP|HOST_PORT)_", name))
        return &scope->labels;
    return &scope->ports;
}

/* Reports a variable of an existing port if its dashes or underscores are wrong. */
static void variable_check_dashes(const struct reference_scope *scope,
                                  const struct job_setting *setting, const char *name,
                                  const char *label, bool is_fatal)
{
    const nomad_strings *spelled = variable_list_labels(scope, setting, name);
    const char *port = cli_label_to_variable(scope->arena, label);

    if (!setting->task || strchr(label, '.') || nm_strings_has(spelled, label))
        return;
    for (uint32_t i = 0; i < spelled->n; i++)
        if (nm_streq(scope->ports.v[i], port))
            review_report(scope->review, is_fatal ? HCL_ERROR : HCL_WARNING, setting,
                          "${%s} has no value in this setting. Write %.*s%s.", name,
                          (int)(label - name), name, spelled->v[i]);
}

/* Returns false if `name` is not the variable of a port. `is_required` means that the
 * node rejects the setting if the variable is missing. */
static bool variable_check_port(const struct reference_scope *scope,
                                const struct job_setting *setting, const char *name,
                                bool is_required)
{
    static const char *const prefixes[] = {
        "NOMAD_PORT_",       "NOMAD_ADDR_",       "NOMAD_IP_",
        "NOMAD_HOST_PORT_",  "NOMAD_HOST_ADDR_",  "NOMAD_HOST_IP_",
        "NOMAD_ALLOC_PORT_", "NOMAD_ALLOC_ADDR_", "NOMAD_ALLOC_IP_",
    };
    const char *label = name_skip_prefix(name, prefixes, NM_COUNT(prefixes)), *near;
    bool is_fatal = is_required && !task_has_env_template(setting->task);
    const nomad_strings *spelled;

    if (!label)
        return false;
    variable_check_dashes(scope, setting, name, label, is_fatal);
    label = cli_label_to_variable(scope->arena, label);
    if (nm_strings_has(&scope->ports, label) || nm_has_prefix(label, "connect_"))
        return true;
    is_fatal =
        (is_fatal && port_find_failure(scope, label)) ||
        ((setting_is(setting, "service.address") || setting_is(setting, "service.name") ||
          setting_is(setting, "service.port")) &&
         !(setting->task && task_has_env_template(setting->task)));
    spelled = variable_list_labels(scope, setting, name);
    near = nm_did_you_mean(label, spelled->v, spelled->n);
    for (uint32_t i = 0; i < scope->ports.n; i++)
        if (nm_strcaseeq(scope->ports.v[i], label))
            near = spelled->v[i];
    review_report(
        scope->review, is_fatal ? HCL_ERROR : HCL_WARNING, setting,
        "${%s} has no value: there is no port \"%s\"; %s", name, label,
        near ? nm_arena_printf(scope->arena, "did you mean \"%s\"?", near)
             : nm_arena_printf(scope->arena,
                               "add port \"%s\" {} to the network block of the group.",
                               label));
    return true;
}

/* Returns the destination_name of each upstream of the group. */
static nomad_strings group_list_upstreams(struct nm_arena *arena,
                                          const struct nm_task_group *group)
{
    nomad_strings names = { 0 };

    for (uint32_t i = 0; i < group->services.n; i++) {
        const struct nm_service *service = group->services.v[i];
        const struct nm_consul_proxy *proxy =
            service && service->connect && service->connect->sidecar_service
                ? service->connect->sidecar_service->proxy
                : NULL;

        for (uint32_t k = 0; proxy && k < proxy->upstreams.n; k++) {
            const struct nm_consul_upstream *upstream = proxy->upstreams.v[k];

            if (upstream)
                nm_strings_push(arena, &names, nm_s(upstream->destination_name));
        }
    }
    return names;
}

/* Returns false if `name` is not the variable of an upstream. A node defines it both with
 * dashes and with underscores. */
static bool variable_check_upstream(const struct reference_scope *scope,
                                    const struct job_setting *setting, const char *name)
{
    static const char *const prefixes[] = { "NOMAD_UPSTREAM_ADDR_", "NOMAD_UPSTREAM_IP_",
                                            "NOMAD_UPSTREAM_PORT_" };
    const char *label = name_skip_prefix(name, prefixes, NM_COUNT(prefixes)), *near;
    nomad_strings upstreams;

    if (!label)
        return false;
    upstreams = group_list_upstreams(scope->arena, setting->group);
    for (uint32_t i = 0; i < upstreams.n; i++) {
        const char *written = upstreams.v[i];

        upstreams.v[i] = cli_label_to_variable(scope->arena, written);
        /* The scan of a script ends at a dot, and only the node expands a variable. */
        if (nm_streq(written, label) || nm_streq(upstreams.v[i], label) ||
            strpbrk(written, ".$"))
            return true;
    }
    near = nm_did_you_mean(label, upstreams.v, upstreams.n);
    review_report(scope->review, HCL_WARNING, setting,
                  "${%s} has no value: the group has no upstream \"%s\"; %s", name, label,
                  near ? nm_arena_printf(scope->arena, "did you mean \"%s\"?", near)
                       : "add an upstreams block with this destination_name to the proxy "
                         "of a service.");
    return true;
}

/* Returns false if `name` is not the variable of a secret. */
static bool variable_check_secret(const struct reference_scope *scope,
                                  const struct job_setting *setting, const char *name)
{
    const struct nm_task *task = setting->task;
    const char *label;
    bool is_fatal;

    if (!nm_has_prefix(name, "secret."))
        return false;
    label = name + strlen("secret.");
    for (uint32_t i = 0; i < task->secrets.n; i++) {
        const struct nm_secret *secret = task->secrets.v[i];

        if (secret && nm_has_prefix(label, nm_arena_printf(scope->arena, "%s.",
                                                           nm_s(secret->name))))
            return true;
    }
    is_fatal =
        (setting_is_in_config(setting) || setting_is(setting->parent, "task.env") ||
         setting_is(setting->parent, "task.meta")) &&
        !task_has_env_template(task);
    review_report(scope->review, is_fatal ? HCL_ERROR : HCL_WARNING, setting,
                  "No secret block of the task provides ${%s}. Write ${secret.NAME.KEY}, "
                  "and add the block secret \"NAME\" to the task.",
                  name);
    return true;
}

static void keys_append(struct nm_arena *arena, nomad_strings *keys,
                        const char *const *added, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        nm_strings_push(arena, keys, cli_label_to_variable(arena, nm_s(added[i])));
}

/* Returns false if `name` is not a variable of metadata. A region can add metadata. */
static bool variable_check_meta(const struct reference_scope *scope,
                                const struct job_setting *setting, const char *name)
{
    const struct nm_job *job = NM_AT(job_setting, scope->review->settings, 0)->object;
    const struct nm_parameterized_job_config *dispatch = job->parameterized_job;
    const nomad_map *maps[] = { &job->meta, &setting->group->meta, &setting->task->meta };
    nomad_strings keys = { 0 };
    const char *key;

    if (!nm_has_prefix(name, "NOMAD_META_"))
        return false;
    key = name + strlen("NOMAD_META_");
    for (size_t i = 0; i < NM_COUNT(maps); i++)
        keys_append(scope->arena, &keys, maps[i]->k, maps[i]->n);
    if (dispatch) {
        keys_append(scope->arena, &keys, dispatch->meta_required.v,
                    dispatch->meta_required.n);
        keys_append(scope->arena, &keys, dispatch->meta_optional.v,
                    dispatch->meta_optional.n);
    }
    for (uint32_t i = 0; i < keys.n; i++)
        if (nm_strcaseeq(keys.v[i], cli_label_to_variable(scope->arena, key)))
            return true;
    if (!job->multiregion && !task_has_env_template(setting->task))
        review_report(scope->review, HCL_WARNING, setting,
                      "${%s} has no value: no meta block has the key \"%s\". Correct the "
                      "name, or add the key to a meta block.",
                      name, key);
    return true;
}

/* Other variables cause only warnings, because the environment of a node can have them.
 */
static void variable_check(const struct reference_scope *scope,
                           const struct job_setting *setting, const char *name)
{
    static const char *const names[] = {
        "NOMAD_ALLOC_DIR",
        "NOMAD_ALLOC_ID",
        "NOMAD_ALLOC_INDEX",
        "NOMAD_ALLOC_NAME",
        "NOMAD_CPU_CORES",
        "NOMAD_CPU_LIMIT",
        "NOMAD_DC",
        "NOMAD_GROUP_NAME",
        "NOMAD_JOB_ID",
        "NOMAD_JOB_NAME",
        "NOMAD_JOB_PARENT_ID",
        "NOMAD_MEMORY_LIMIT",
        "NOMAD_MEMORY_MAX_LIMIT",
        "NOMAD_NAMESPACE",
        "NOMAD_PARENT_CGROUP",
        "NOMAD_REGION",
        "NOMAD_SECRETS_DIR",
        "NOMAD_SHORT_ALLOC_ID",
        "NOMAD_TASK_DIR",
        "NOMAD_TASK_NAME",
        "NOMAD_UNIX_ADDR",
        "node.class",
        "node.datacenter",
        "node.pool",
        "node.region",
        "node.unique.id",
        "node.unique.name",
        "HOME",
        "PATH",
    };
    static const char *const families[] = {
        "NOMAD_TOKEN",
        "NOMAD_ENVOY_",
        "NOMAD_envoy_",
        "NOMAD_IPv",
        "NOMAD_ALLOC_INTERFACE_",
        "VAULT_",
        "CONSUL_",
        "CSI_",
        "attr.",
        "meta.",
        "env.",
    };
    const struct nm_task *task = setting->task;
    bool is_own_value =
        setting_is(setting->parent, "task.env") && nm_streq(setting->name, name);
    const char *near;

    if ((task && !is_own_value && nm_map_value(&task->env, name)) ||
        variable_check_port(scope, setting, name, setting_is_in_config(setting)) ||
        variable_check_upstream(scope, setting, name) ||
        nm_is_one_of(name, names, NM_COUNT(names)))
        return;
    /* Outside of tasks, only the network block gets no variables of a task. */
    if (!task &&
        (!strstr(setting->path, "group.network.") || nm_has_prefix(name, "NOMAD_META_")))
        return;
    if (task &&
        (variable_check_secret(scope, setting, name) ||
         variable_check_meta(scope, setting, name) || task_has_env_template(task) ||
         task->ingress_plugin || (task->resources && task->resources->devices.n)))
        return;
    if (name_skip_prefix(name, families, NM_COUNT(families)))
        return;
    near = strpbrk(name, "._") ? nm_did_you_mean(name, names, NM_COUNT(names)) : NULL;
    if (near)
        review_report(scope->review, HCL_WARNING, setting,
                      "The variable ${%s} does not exist. Did you mean ${%s}?", name,
                      near);
    else if (strchr(name, '.'))
        review_report(scope->review, HCL_WARNING, setting,
                      "The variable ${%s} does not exist. Write ${attr.NAME}, "
                      "${meta.NAME} or a name such as ${node.unique.name}; 'nomad node "
                      "status -verbose' lists the attributes.",
                      name);
    else if (!nm_streq(name, "NOMAD_ADDR") &&
             (nm_has_prefix(name, "NOMAD_ADDR") || nm_has_prefix(name, "NOMAD_PORT")))
        review_report(scope->review, HCL_WARNING, setting,
                      "The variable ${%s} does not exist. For a port, write "
                      "${NOMAD_ADDR_label}, ${NOMAD_PORT_label} or ${NOMAD_IP_label}.",
                      name);
    else
        review_report(
            scope->review, HCL_WARNING, setting,
            "The job does not define ${%s}. Write ${var.%s} for a variable of the job "
            "file, $%s for a variable of a shell, or a text in quotes: \"%s\".",
            name, name, name, name);
}

/* Returns true if the text after a "${" is a name and a closing brace. The grammar is in
 * jobspec/environment/taskenv_config.c. */
static bool reference_is_valid(const char *text)
{
#define WORD "([A-Za-z_]|[^[:ascii:]])([\\w-]|[^[:ascii:]])*"
#define MEMBER "\\.(" WORD "|\\d+)|\\[\\s*\"[^\"]*\"\\s*\\]"
    /* ${LIST[0]} is meant for a shell, so a number cannot be the first index. */
    return review_pattern_matches(
        "^\\s*" WORD "((" MEMBER ")(\\[\\s*\\d+\\s*\\])*)*\\s*\\}", text);
#undef MEMBER
#undef WORD
}

/* Returns the reason why a node rejects this text in a config block, or NULL. */
static const char *config_find_syntax_error(const char *text)
{
    for (const char *at = text; (at = strpbrk(at, "$%")) != NULL; at++) {
        if (at[1] != '{' || (at > text && at[-1] == *at))
            continue;
        if (*at == '%')
            return "The node reads %{ as a directive, and rejects it. Write %%{.";
        if (!reference_is_valid(at + 2))
            return "The node replaces ${...} before a shell can read it, and accepts "
                   "only a name there. Set the value in the env block, or move the "
                   "script to a template block.";
    }
    return NULL;
}

/* Reports a text of a config block that a node cannot parse, and then returns false. */
static bool config_check_syntax(struct job_review *review,
                                const struct job_setting *setting)
{
    const char *error = config_find_syntax_error(setting->text);

    if (error)
        review_report(review, HCL_ERROR, setting, "%s", error);
    return !error;
}

static void text_check(const struct reference_scope *scope,
                       const struct job_setting *setting)
{
    static const char *const unbraced[] = { "$node.", "$attr.", "$meta." };

    if (setting_is_in_config(setting) && !config_check_syntax(scope->review, setting))
        return;
    if (name_skip_prefix(setting->text, unbraced, NM_COUNT(unbraced)))
        review_report(scope->review, HCL_WARNING, setting,
                      "A variable without braces is not replaced. Write ${NAME}.");
    for (const char *at = setting->text; (at = strstr(at, "${")) != NULL;) {
        bool is_escaped = at > setting->text && at[-1] == '$';
        size_t length;

        at += 2 + strspn(at + 2, " ");
        length = strcspn(at, "}:[ ");
        if (!is_escaped && (at[length] == '}' || at[length] == ' '))
            variable_check(scope, setting, nm_arena_strn(scope->arena, at, length));
    }
}

/* Checks the variables of ports and upstreams that a shell or a template reads: their
 * names follow `lead`. A name that ends with an underscore is completed by the script. */
static void script_check_ports(const struct reference_scope *scope,
                               const struct job_setting *setting, const char *lead)
{
    for (const char *at = setting->text; (at = nm_find_text(at, lead)) != NULL;) {
        const char *start = at + strlen(lead), *name;

        at = start;
        while (isalnum((unsigned char)*at) || *at == '_')
            at++;
        name = nm_arena_strn(scope->arena, start, (size_t)(at - start));
        if (*at == '-' || nm_has_suffix(name, "_") ||
            (setting->task && nm_map_value(&setting->task->env, name)))
            continue;
        if (!variable_check_port(scope, setting, name, false))
            variable_check_upstream(scope, setting, name);
    }
}

/* Other programs have the same syntax, so only the secrets of the task are reported. */
static void template_check_secrets(struct job_review *review,
                                   const struct job_setting *setting)
{
    for (uint32_t i = 0; i < setting->task->secrets.n; i++) {
        const struct nm_secret *secret = setting->task->secrets.v[i];
        const char *name = secret ? nm_s(secret->name) : "";

        if (nm_find_text(setting->text,
                         nm_arena_printf(review->cli->arena, "${secret.%s.", name)))
            review_report(review, HCL_WARNING, setting,
                          "A template does not replace ${secret.%s.KEY}, so the task "
                          "gets this text. Write {{ env \"secret.%s.KEY\" }}.",
                          name, name);
    }
}

void review_check_references(struct job_review *review)
{
    struct reference_scope scope = { .review = review, .arena = review->cli->arena };

    for (uint32_t i = 0; i < review->settings.n; i++) {
        const struct job_setting *setting = review->settings.v[i];

        if (setting->group && setting->object == setting->group)
            scope = scope_init(review, setting->group);
        if (!setting->group || !setting->text)
            continue;
        if (setting_is(setting, "task.config.ports") ||
            setting_is(setting, "group.service.port") ||
            setting_is(setting, "group.service.check.port"))
            port_check(&scope, setting, setting->text);
        if (setting_is(setting->parent, "task.config.port_map") &&
            nm_streq(setting->task->driver, "docker"))
            port_check(&scope, setting, setting->name);
        if (setting_is_in_config(setting) || setting_is(setting->parent, "env") ||
            setting_is(setting, "task.user") || setting_is(setting, "service.tags") ||
            setting_is(setting, "artifact.source") ||
            setting_is(setting, "group.network.hostname") ||
            setting_is(setting->parent, "group.network.dns") ||
            (setting_is(setting->parent, "task.meta") &&
             strstr(setting->text, "${secret.")))
            text_check(&scope, setting);
        else if (!strstr(setting->path, ".connect.") &&
                 !setting_is(setting, "task.template.data"))
            script_check_ports(&scope, setting, "${");
        if (setting_is_in_config(setting) || setting_is(setting, "action.args") ||
            setting_is(setting, "check.args"))
            script_check_ports(&scope, setting, "$");
        if (nm_has_prefix(setting->path, "group.service.connect.sidecar_task.config."))
            config_check_syntax(review, setting);
        if (setting_is(setting, "task.template.data")) {
            script_check_ports(&scope, setting, "env \"");
            script_check_ports(&scope, setting, "env `");
            template_check_secrets(review, setting);
        }
    }
}
