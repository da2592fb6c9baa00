/* SPDX-License-Identifier: Apache-2.0 */
/* Hooks for the blocks of a job that the tables cannot describe: shorthands, defaults
 * that Nomad's parser (not its canonicalization) fills in, and blocks that are stored
 * elsewhere.
 *
 * Also accepts, with a warning, syntax forms that Nomad does not have, but that our
 * users' documents contain (docs/reference/COMPATIBILITY.md). */
#include "hcl/decode.h"
#include "hcl/job/job.h"

static struct hcl_range block_header_range(const struct hcl_block *block)
{
    return block->def_range;
}

static void job_warn(struct hcl_decoder *decoder, struct hcl_range range,
                     const char *summary, const char *detail)
{
    hcl_warn(decoder->run, range, summary, "%s", detail);
}

/* ---- constraints and affinities ---------------------------------------------------- */
/* Returns the value of a shorthand attribute of a constraint, which has the name of an
 * operator. Returns NULL if the attribute is absent, empty or invalid. */
static const char *constraint_read_shorthand(struct hcl_decoder *decoder,
                                             const struct hcl_content *content,
                                             const struct hcl_scope *scope,
                                             const char *name)
{
    const struct hcl_attr *attr = hcl_content_find_attr(content, name);
    const struct hcl_type *type =
        !strcmp(name, "distinct_hosts") ? &hcl_bool : &hcl_string;
    struct hcl_val *value =
        attr ? hcl_read_by_spec(decoder->run, attr, scope, type) : NULL;

    if (!value || value->state != HCL_KNOWN || (type == &hcl_string && !value->len))
        return NULL;
    return type == &hcl_string ? value->s : value->b ? "true" : "false";
}

/* Stores operator and value of a shorthand, and warns if it replaces another value. */
static void condition_apply_shorthand(struct hcl_decoder *decoder,
                                      const struct hcl_block *block, const char *name,
                                      const char *value, const char **operand,
                                      const char **target)
{
    if (!nm_empty(*target) && !nm_streq(*target, value))
        hcl_warn(decoder->run, block_header_range(block), "Argument ignored",
                 "\"%s\" replaces the value \"%s\". Write one block for each condition.",
                 name, *target);
    *operand = name;
    *target = value;
}

static void constraint_after_read(struct hcl_decoder *decoder, void *obj,
                                  const struct hcl_content *content,
                                  const struct hcl_block *block,
                                  const struct hcl_scope *scope)
{
    static const char *const operators[] = { "version", "semver", "regexp",
                                             "set_contains", "distinct_hosts" };
    static const char *const idle[] = { "is_set", "is_not_set", "set_contains_all",
                                        "set_contains_any" };
    struct nm_constraint *constraint = obj;
    const char *value;

    for (size_t i = 0; i < NM_COUNT(operators); i++)
        if ((value = constraint_read_shorthand(decoder, content, scope, operators[i])) !=
            NULL)
            condition_apply_shorthand(decoder, block, operators[i], value,
                                      &constraint->operand, &constraint->r_target);
    if ((value = constraint_read_shorthand(decoder, content, scope,
                                           "distinct_property")) != NULL) {
        constraint->operand = "distinct_property";
        constraint->l_target = value;
    }
    /* Nomad ignores these arguments, so a meaning would move existing jobs. */
    for (size_t i = 0; i < NM_COUNT(idle); i++)
        if (constraint_read_shorthand(decoder, content, scope, idle[i]))
            hcl_warn(decoder->run, block_header_range(block), "Argument ignored",
                     "\"%s\" has no effect as an argument of a constraint. Write "
                     "operator = \"%s\" instead.",
                     idle[i], idle[i]);
    if (nm_empty(constraint->operand))
        constraint->operand = "=";
    NM_SET(nm_constraint, constraint, operand);
    NM_SET(nm_constraint, constraint, l_target);
    NM_SET(nm_constraint, constraint, r_target);
}

static void affinity_after_read(struct hcl_decoder *decoder, void *obj,
                                const struct hcl_content *content,
                                const struct hcl_block *block,
                                const struct hcl_scope *scope)
{
    static const char *const operators[] = { "version",          "semver",
                                             "regexp",           "set_contains",
                                             "set_contains_all", "set_contains_any" };
    struct nm_affinity *affinity = obj;
    const char *value;

    for (size_t i = 0; i < NM_COUNT(operators); i++)
        if ((value = constraint_read_shorthand(decoder, content, scope, operators[i])) !=
            NULL)
            condition_apply_shorthand(decoder, block, operators[i], value,
                                      &affinity->operand, &affinity->r_target);
    if (nm_empty(affinity->operand))
        affinity->operand = "=";
    NM_SET(nm_affinity, affinity, operand);
    NM_SET(nm_affinity, affinity, l_target);
    NM_SET(nm_affinity, affinity, r_target);
}

/* ---- defaults ---------------------------------------------------------------------- */
static void template_set_defaults(struct hcl_decoder *decoder, void *obj)
{
    struct nm_template *template = obj;

    (void)decoder;
    template->change_mode = "restart";
    template->splay.ns = 5 * NM_SECOND;
    template->perms = "0644";
    NM_SET(nm_template, template, change_mode);
    NM_SET(nm_template, template, splay);
    NM_SET(nm_template, template, perms);
    NM_SET(nm_template, template, err_missing_key);
}

static void change_script_set_defaults(struct hcl_decoder *decoder, void *obj)
{
    struct nm_change_script *script = obj;

    script->args.v = NM_GET(decoder->run->arena, const char *);
    script->timeout.ns = 5 * NM_SECOND;
    script->fail_on_error = false;
    NM_SET(nm_change_script, script, args);
    NM_SET(nm_change_script, script, timeout);
}

static void vault_set_defaults(struct hcl_decoder *decoder, void *obj)
{
    struct nm_vault *vault = obj;

    (void)decoder;
    vault->env = true;
    vault->change_mode = "restart";
    NM_SET(nm_vault, vault, env);
    NM_SET(nm_vault, vault, disable_file);
    NM_SET(nm_vault, vault, change_mode);
}

static void vault_after_read(struct hcl_decoder *decoder, void *obj,
                             const struct hcl_content *content,
                             const struct hcl_block *block, const struct hcl_scope *scope)
{
    const struct hcl_attr *attr = hcl_content_find_attr(content, "policies");
    struct nm_vault *vault = obj;
    struct hcl_val *value, *role;

    (void)block;
    if (attr && vault->policies.n)
        job_warn(
            decoder, attr->name_range, "Argument without effect",
            "The role decides which policies a task's Vault token has, so \"policies\" "
            "is ignored. Set \"role\" to a Vault role that has these policies.");
    attr = hcl_content_find_attr(content, "kubernetes_auth");
    if (!attr)
        return;
    job_warn(
        decoder, attr->name_range, "Unknown argument kept",
        "Nomad has no argument \"kubernetes_auth\" here; its role is used as \"role\".");
    value = hcl_eval(decoder->run, hcl_attr_expr(decoder->run, attr), scope);
    role = value->state == HCL_KNOWN && value->k ? hcl_val_member(value, "role") : NULL;
    if (role && hcl_is_string(role) && nm_empty(vault->role))
        vault->role = role->s;
}

static void periodic_after_read(struct hcl_decoder *decoder, void *obj,
                                const struct hcl_content *content,
                                const struct hcl_block *block,
                                const struct hcl_scope *scope)
{
    struct nm_periodic_config *config = obj;

    (void)decoder;
    (void)content;
    (void)block;
    (void)scope;
    if (!NM_HAS(nm_periodic_config, config, spec) &&
        !NM_HAS(nm_periodic_config, config, specs))
        return;
    config->spec_type = "cron";
    NM_SET(nm_periodic_config, config, spec_type);
}

/* ---- networks ---------------------------------------------------------------------- */
static void network_read_ports(struct hcl_decoder *decoder, void *obj,
                               const struct hcl_content *content,
                               const struct hcl_block *block,
                               const struct hcl_scope *scope)
{
    struct nm_network_resource *network = obj;
    bool has_port_blocks = false;

    (void)block;
    (void)scope;
    for (size_t i = 0; i < content->n_blocks; i++)
        has_port_blocks |= nm_streq(content->blocks[i].block->type, "port");
    for (size_t i = 0; i < content->n_blocks; i++) {
        const struct hcl_found_block *fb = &content->blocks[i];
        struct nm_port *port;

        if (strcmp(fb->block->type, "port") != 0 &&
            strcmp(fb->block->type, "reserved_ports") != 0)
            continue;
        port = NM_NEW(decoder->run->arena, nm_port);
        port->label = fb->block->labels[0];
        hcl_read_object(decoder, &nm_port_schema, port, fb->block, fb->block->body,
                        fb->scope);
        if (has_port_blocks && !nm_streq(fb->block->type, "port")) {
            job_warn(decoder, block_header_range(fb->block), "Block ignored",
                     "As in Nomad, \"reserved_ports\" has no effect beside a \"port\" "
                     "block. Write it as a \"port\" block.");
        } else if (port->value > 0 || !has_port_blocks) {
            nm_list_push(decoder->run->arena, &network->reserved_ports, port);
            NM_SET(nm_network_resource, network, reserved_ports);
        } else {
            nm_list_push(decoder->run->arena, &network->dynamic_ports, port);
            NM_SET(nm_network_resource, network, dynamic_ports);
        }
    }
}

static void port_read_static(struct hcl_decoder *decoder, void *obj,
                             const struct hcl_content *content,
                             const struct hcl_block *block, const struct hcl_scope *scope)
{
    const struct hcl_attr *attr = hcl_content_find_attr(content, "static");
    struct nm_port *port = obj;
    struct hcl_val *value;

    (void)block;
    if (!attr || !(value = hcl_read_value(decoder->run, attr, scope, &hcl_number)))
        return;
    if (value->state == HCL_NULL)
        hcl_report_unsuitable(decoder->run,
                              hcl_start_range(hcl_attr_expr(decoder->run, attr)),
                              "null value is not allowed");
    else if (!hcl_num_i64(value, &port->value))
        hcl_report_unsuitable(
            decoder->run, hcl_start_range(hcl_attr_expr(decoder->run, attr)),
            "value must be a whole number, between -9223372036854775808 and "
            "9223372036854775807");
}

/* ---- scaling ----------------------------------------------------------------------- */
static void scaling_set_type(struct hcl_decoder *decoder, void *obj,
                             const struct hcl_content *content,
                             const struct hcl_block *block, const struct hcl_scope *scope)
{
    const struct hcl_attr *attr = hcl_content_find_attr(content, "type");
    struct nm_scaling_policy *policy = obj;
    const char *expected = "horizontal";

    (void)scope;
    if (block && block->n_labels) { /* the scaling block of a task */
        if (nm_strcaseeq(block->labels[0], "cpu"))
            expected = "vertical_cpu";
        else if (nm_strcaseeq(block->labels[0], "mem"))
            expected = "vertical_mem";
        else
            hcl_error(decoder->run, block->label_ranges[0], "Invalid scaling policy name",
                      "scaling policy name must be \"cpu\" or \"mem\"");
        if (attr && !nm_empty(policy->type) && strcmp(policy->type, expected) != 0)
            hcl_error(decoder->run, block->def_range, "Invalid scaling policy type",
                      "Invalid policy type, expected \"%s\" but found \"%s\"",
                      policy->type, expected);
    } else if (attr && !nm_empty(policy->type) && strcmp(policy->type, expected) != 0) {
        hcl_error(decoder->run, hcl_attr_expr(decoder->run, attr)->range,
                  "Invalid group scaling type",
                  "task group scaling policy had invalid type: \"%s\"", policy->type);
    }
    policy->type = expected;
    NM_SET(nm_scaling_policy, policy, type);
}

/* Reports scaling blocks without "max". Nomad checks this after it has read the rest of
 * the group, so this check runs in the hook of the group. */
static void group_check_scaling_max(struct hcl_decoder *decoder,
                                    const struct hcl_content *content)
{
    static const struct hcl_want max = { .name = "max" };

    for (size_t i = 0; i < content->n_blocks; i++) {
        const struct hcl_found_block *fb = &content->blocks[i];
        struct hcl_content in;

        if (strcmp(fb->block->type, "scaling") != 0)
            continue;
        hcl_body_partial_content(decoder->run, fb->block->body, &max, 1, false, fb->scope,
                                 &in);
        if (!in.n_attrs)
            hcl_report_missing(decoder->run, fb->block->body, "max");
    }
}

/* ---- tasks ------------------------------------------------------------------------- */
static void task_read_identities(struct hcl_decoder *decoder, struct nm_task *task,
                                 const struct hcl_content *content)
{
    for (size_t i = 0; i < content->n_blocks; i++) {
        const struct hcl_found_block *fb = &content->blocks[i];
        struct nm_workload_identity *identity;

        if (strcmp(fb->block->type, "identity") != 0)
            continue;
        identity = NM_NEW(decoder->run->arena, nm_workload_identity);
        hcl_read_object(decoder, &nm_workload_identity_schema, identity, fb->block,
                        fb->block->body, fb->scope);
        if (!task->identities.v)
            task->identities.v = nm_arena_get(decoder->run->arena, sizeof(void *));
        NM_SET(nm_task, task, identities);
        if (!task->identity &&
            (nm_empty(identity->name) || !strcmp(identity->name, "default"))) {
            task->identity = identity;
            NM_SET(nm_task, task, identity);
        } else {
            nm_list_push(decoder->run->arena, &task->identities, identity);
        }
    }
}

static void task_check_duplicate_scaling(struct hcl_decoder *decoder,
                                         const struct hcl_content *content)
{
    const struct hcl_block *seen[2] = { 0 }, *b;

    for (size_t i = 0; i < content->n_blocks; i++) {
        const struct hcl_block *a = content->blocks[i].block;
        int kind = strcmp(a->type, "scaling") != 0     ? -1
                   : nm_strcaseeq(a->labels[0], "cpu") ? 0
                   : nm_strcaseeq(a->labels[0], "mem") ? 1
                                                       : -1;

        if (kind < 0 || !seen[kind]) {
            if (kind >= 0)
                seen[kind] = a;
            continue;
        }
        b = seen[kind];
        hcl_error(decoder->run, a->def_range,
                  nm_arena_printf(decoder->run->arena, "Duplicate scaling \"%s\" block",
                                  a->labels[0]),
                  "Only one scaling %s block is allowed. Another was defined at "
                  "%s:%d,%d-%d.",
                  a->labels[0], nm_s(b->def_range.file), b->def_range.start.line,
                  b->def_range.start.col, b->def_range.end.col);
        return;
    }
}

static void task_after_read(struct hcl_decoder *decoder, void *obj,
                            const struct hcl_content *content,
                            const struct hcl_block *block, const struct hcl_scope *scope)
{
    (void)block;
    (void)scope;
    task_read_identities(decoder, obj, content);
    task_check_duplicate_scaling(decoder, content);
}

/* ---- groups ------------------------------------------------------------------------ */
/* Moves the network block of a task to its group. If the group has a network, only the
 * ports are added to it. */
static void group_add_task_network(struct hcl_decoder *decoder,
                                   struct nm_task_group *group,
                                   const struct hcl_found_block *fb)
{
    struct nm_network_resource *network =
                                   NM_NEW(decoder->run->arena, nm_network_resource),
                               *old;

    job_warn(
        decoder, block_header_range(fb->block), "Block moved to the group",
        "Nomad expects \"network\" in the group, not in a task; it was moved there.");
    hcl_read_object(decoder, &nm_network_resource_schema, network, fb->block,
                    fb->block->body, fb->scope);
    if (!group->networks.n) {
        nm_list_push(decoder->run->arena, &group->networks, network);
        NM_SET(nm_task_group, group, networks);
        return;
    }
    old = NM_AT(nm_network_resource, group->networks, 0);
    if (network->dns || network->cni || !nm_empty(network->hostname) ||
        (!nm_empty(network->mode) && !nm_streq(network->mode, old->mode)))
        job_warn(decoder, block_header_range(fb->block), "Settings ignored",
                 "The group already has a network, so only the ports of this block are "
                 "used. Move its other settings to the group.");
    for (uint32_t i = 0; i < network->dynamic_ports.n; i++) {
        nm_list_push(decoder->run->arena, &old->dynamic_ports,
                     network->dynamic_ports.v[i]);
        NM_SET(nm_network_resource, old, dynamic_ports);
    }
    for (uint32_t i = 0; i < network->reserved_ports.n; i++) {
        nm_list_push(decoder->run->arena, &old->reserved_ports,
                     network->reserved_ports.v[i]);
        NM_SET(nm_network_resource, old, reserved_ports);
    }
}

static void group_add_task_networks(struct hcl_decoder *decoder,
                                    struct nm_task_group *group,
                                    const struct hcl_found_block *task)
{
    const struct hcl_body *body = task->block->body;

    for (size_t i = 0; i < body->n_blocks; i++)
        if (!strcmp(body->blocks[i].type, "network") && !body->blocks[i].n_labels)
            group_add_task_network(
                decoder, group,
                &(struct hcl_found_block){ &body->blocks[i], task->scope });
}

static void group_apply_vault(struct hcl_decoder *decoder, struct nm_task_group *group,
                              const struct nm_vault *vault)
{
    for (uint32_t i = 0; vault && i < group->tasks.n; i++) {
        struct nm_task *task = NM_AT(nm_task, group->tasks, i);

        if (task->vault || !hcl_spend_node(decoder->run, (struct hcl_range){ 0 }))
            continue;
        task->vault = NM_COPY(decoder->run->arena, nm_vault, vault);
        NM_SET(nm_task, task, vault);
    }
}

/* Adds `secrets`, which belong to the job or (of_group) to the group, to each task of the
 * group. Secrets of a group are added only to tasks that have none. A task that has
 * secrets gets a second copy of its own list instead, as in Nomad 2.0.5. */
static void group_apply_secrets(struct hcl_decoder *decoder, struct nm_task_group *group,
                                const nm_list *secrets, bool of_group)
{
    for (uint32_t i = 0; secrets->n && i < group->tasks.n; i++) {
        struct nm_task *task = NM_AT(nm_task, group->tasks, i);
        nm_list more = of_group && task->secrets.n ? task->secrets : *secrets;

        for (uint32_t k = 0;
             k < more.n && hcl_spend_node(decoder->run, (struct hcl_range){ 0 }); k++)
            nm_list_push(decoder->run->arena, &task->secrets,
                         NM_COPY(decoder->run->arena, nm_secret, more.v[k]));
        NM_SET(nm_task, task, secrets);
    }
}

struct job_shared_blocks {
    struct nm_vault *vault;
    nm_list secrets;
};

/* Reads the vault and secret blocks of a group or job, which apply to its tasks. */
static struct job_shared_blocks read_shared_blocks(struct hcl_decoder *decoder,
                                                   const struct hcl_content *content)
{
    const struct hcl_block *first = NULL;
    struct job_shared_blocks blocks = { 0 };

    for (size_t i = 0; i < content->n_blocks; i++) {
        const struct hcl_found_block *fb = &content->blocks[i];

        if (!strcmp(fb->block->type, "vault")) {
            if (first)
                hcl_error(decoder->run, fb->block->def_range, "Duplicate vault block",
                          "Only one block of type \"vault\" is allowed. Previous "
                          "definition was at %s:%d,%d-%d.",
                          nm_s(first->def_range.file), first->def_range.start.line,
                          first->def_range.start.col, first->def_range.end.col);
            first = fb->block;
            blocks.vault = NM_NEW(decoder->run->arena, nm_vault);
            hcl_read_object(decoder, &nm_vault_schema, blocks.vault, fb->block,
                            fb->block->body, fb->scope);
        } else if (!strcmp(fb->block->type, "secret")) {
            struct nm_secret *secret = NM_NEW(decoder->run->arena, nm_secret);

            secret->name = fb->block->labels[0];
            hcl_read_object(decoder, &nm_secret_schema, secret, fb->block,
                            fb->block->body, fb->scope);
            nm_list_push(decoder->run->arena, &blocks.secrets, secret);
        }
    }
    return blocks;
}

static void group_after_read(struct hcl_decoder *decoder, void *obj,
                             const struct hcl_content *content,
                             const struct hcl_block *block, const struct hcl_scope *scope)
{
    struct nm_task_group *group = obj;
    struct job_shared_blocks blocks = read_shared_blocks(decoder, content);

    (void)block;
    (void)scope;
    for (size_t i = 0; i < content->n_blocks; i++)
        if (!strcmp(content->blocks[i].block->type, "task"))
            group_add_task_networks(decoder, group, &content->blocks[i]);
    group_apply_vault(decoder, group, blocks.vault);
    group_apply_secrets(decoder, group, &blocks.secrets, true);
    group_check_scaling_max(decoder, content);
}

/* Adds the unit MiB to a bare number that is compared with the memory of a device. A
 * number without a unit cannot be compared with one that has a unit, and MiB is the unit
 * of memory everywhere in a job. */
static void device_constraint_add_unit(struct hcl_decoder *decoder,
                                       struct nm_constraint *constraint)
{
    const char *value = nm_s(constraint->r_target);

    if (nm_streq(constraint->l_target, "${device.attr.memory}") && *value &&
        strspn(value, "0123456789") == strlen(value))
        constraint->r_target = nm_arena_printf(decoder->run->arena, "%s MiB", value);
}

static void device_read_constraints(struct hcl_decoder *decoder, void *obj,
                                    const struct hcl_content *content,
                                    const struct hcl_block *block,
                                    const struct hcl_scope *scope)
{
    struct nm_requested_device *device = obj;

    (void)block;
    (void)scope;
    for (size_t i = 0; i < content->n_blocks; i++) {
        const struct hcl_found_block *fb = &content->blocks[i];
        struct nm_constraint *constraint;

        if (strcmp(fb->block->type, "constraints") != 0)
            continue;
        job_warn(
            decoder, block_header_range(fb->block), "Block name corrected",
            "Nomad has no block \"constraints\" here; it was read as \"constraint\".");
        constraint = NM_NEW(decoder->run->arena, nm_constraint);
        hcl_read_object(decoder, &nm_constraint_schema, constraint, fb->block,
                        fb->block->body, fb->scope);
        device_constraint_add_unit(decoder, constraint);
        nm_list_push(decoder->run->arena, &device->constraints, constraint);
        NM_SET(nm_requested_device, device, constraints);
    }
}

/* ---- jobs -------------------------------------------------------------------------- */
/* Creates a group for each task block directly below the job. These groups come before
 * the others. */
static void job_read_tasks(struct hcl_decoder *decoder, struct nm_job *job,
                           const struct hcl_content *content)
{
    for (size_t i = 0; i < content->n_blocks; i++) {
        const struct hcl_found_block *fb = &content->blocks[i];
        struct nm_task_group *group;
        struct nm_task *task;

        if (strcmp(fb->block->type, "task") != 0)
            continue;
        task = NM_NEW(decoder->run->arena, nm_task);
        task->name = fb->block->labels[0];
        hcl_read_object(decoder, &nm_task_schema, task, fb->block, fb->block->body,
                        fb->scope);
        group = NM_NEW(decoder->run->arena, nm_task_group);
        group->name = task->name;
        nm_list_push(decoder->run->arena, &group->tasks, task);
        NM_SET(nm_task_group, group, name);
        NM_SET(nm_task_group, group, tasks);
        nm_list_push(decoder->run->arena, &job->task_groups, group);
        NM_SET(nm_job, job, task_groups);
        group_add_task_networks(decoder, group, fb);
    }
}

static void job_read_early_blocks(struct hcl_decoder *decoder, void *obj,
                                  const struct hcl_content *content)
{
    struct job_shared_blocks *blocks =
        NM_GET(decoder->run->arena, struct job_shared_blocks);

    *blocks = read_shared_blocks(decoder, content);
    job_read_tasks(decoder, obj, content);
    decoder->kept = blocks;
}

static void job_after_read(struct hcl_decoder *decoder, void *obj,
                           const struct hcl_content *content,
                           const struct hcl_block *block, const struct hcl_scope *scope)
{
    const struct job_shared_blocks *blocks = decoder->kept;
    struct nm_job *job = obj;

    (void)content;
    (void)scope;
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        group_apply_vault(decoder, job->task_groups.v[i], blocks->vault);
        group_apply_secrets(decoder, job->task_groups.v[i], &blocks->secrets, false);
    }
    if (!NM_HAS(nm_job, job,
                name)) /* an empty name is rejected by the server, not here */
        job->name = block->labels[0];
    if (!NM_HAS(nm_job, job, id))
        job->id = block->labels[0];
    NM_SET(nm_job, job, name);
    NM_SET(nm_job, job, id);
}

/* ---- tables ------------------------------------------------------------------------ */
static const struct hcl_want of_job[] = {
    { .name = "task", .block = true, .labels = 1, .label_name = "name" },
    { .name = "vault", .block = true },
    { .name = "secret", .block = true, .labels = 1, .label_name = "name" },
};
static const struct hcl_hook hooks[] = {
    { .schema = &nm_constraint_schema, .after = constraint_after_read, .by_spec = true },
    { .schema = &nm_affinity_schema, .after = affinity_after_read, .by_spec = true },
    { .schema = &nm_template_schema, .before = template_set_defaults },
    { .schema = &nm_change_script_schema, .before = change_script_set_defaults },
    { .schema = &nm_vault_schema,
      .before = vault_set_defaults,
      .after = vault_after_read },
    { .schema = &nm_periodic_config_schema, .after = periodic_after_read },
    { .schema = &nm_network_resource_schema, .after = network_read_ports },
    { .schema = &nm_port_schema, .after = port_read_static },
    { .schema = &nm_scaling_policy_schema, .after = scaling_set_type },
    { .schema = &nm_task_schema, .after = task_after_read },
    { .schema = &nm_task_group_schema, .after = group_after_read },
    { .schema = &nm_requested_device_schema, .after = device_read_constraints },
    { .schema = &nm_job_schema,
      .after = job_after_read,
      .early = job_read_early_blocks,
      .early_want = of_job,
      .n_early = NM_COUNT(of_job) },
};

#define LABEL(o, n, text, api)                                                           \
    { .schema = &o##_schema,                                                             \
      .name = n,                                                                         \
      .labels = 1,                                                                       \
      .label_name = text,                                                                \
      .label_api = api },
#define BOTH(o, n) { .schema = &o##_schema, .name = n, .how = HCL_AS_BOTH },
#define ATTR(o, n) { .schema = &o##_schema, .name = n, .how = HCL_AS_ATTR },
#define HIDE(o, n) { .schema = &o##_schema, .name = n, .how = HCL_HIDDEN },
#define XATTR(o, n) { .schema = &o##_schema, .name = n, .how = HCL_EXTRA_ATTR },
#define XBLOCK(o, n, count)                                                              \
    { .schema = &o##_schema, .name = n, .how = HCL_EXTRA_BLOCK, .labels = count },
#define NEED(o, n) { .schema = &o##_schema, .name = n, .required = true },
#define NULLOK(o, n) { .schema = &o##_schema, .name = n, .nullable = true },
#define BITS(o, n, b) { .schema = &o##_schema, .name = n, .bits = b },
static const struct hcl_shape shapes[] = {
#include "hcl/job/job_shapes.tbl.h"
};

struct hcl_decoder hcl_job_decoder(struct hcl_run *run)
{
    return (struct hcl_decoder){ .run = run,
                                 .shapes = shapes,
                                 .n_shapes = NM_COUNT(shapes),
                                 .hooks = hooks,
                                 .n_hooks = NM_COUNT(hooks),
                                 .dynamic = true,
                                 .wrap_objects = true };
}
