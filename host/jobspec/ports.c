/* SPDX-License-Identifier: Apache-2.0 */
/* Creates ports that a job uses without defining them.
 *
 * A container publishes the ports that its configuration names ("ports", "port_map"), a
 * service of a group has the port that it names, and the configuration of a program
 * contains variables such as ${NOMAD_PORT_http}. If no network block of the group defines
 * this port, Nomad accepts the job, and each of its allocations fails. Here the group
 * gets a dynamic port, and the submitter gets a warning that contains the missing line.
 * If the job does not show which program or container port is the target, no port is
 * created, and the warning says why the job will fail.
 *
 * Invariant: the function changes only jobs whose allocations could not run. Therefore it
 * ignores ports that a driver ignores, such as those of a container in the network of the
 * node. A task's service that names an undefined port is an error, as in Nomad, unless
 * the container of the task publishes the port. */
#include "jobspec/admission/governance.h"
#include "jobspec/validate/validate.h"

/* Limits of the search for a misspelled label, and of the maps in "port_map". They keep
 * the time for a hostile job short. */
enum { UNUSED_MAX = 64, PORT_MAPS_MAX = 16, LABEL_PARTS_MAX = 16 };

struct ports_group {
    struct nm_task_group *tg;
    struct nm_places defined;   /* labels that are defined or already have a warning */
    struct nm_places variables; /* the same labels, spelled as in variable names */
    struct nm_places used;      /* labels that tasks and services name */
    struct nm_places strict;    /* labels that services of tasks name */
    struct nm_places
        inserted; /* labels whose NOMAD_PORT_ the node inserts for `scanned` */
    const struct nm_task *scanned;
    struct nm_places env; /* names in `env` of the task whose config is examined */
    const struct nm_value *own_config; /* the last copy of the config of a task */
    const char *unused[UNUSED_MAX];    /* labels of ports that nothing names */
    size_t unused_n;
    bool isolated; /* the tasks share a network of their own */
    struct validation_faults *faults;
};

/* ---- configuration of a task ------------------------------------------------------- */
static bool task_is_container(const struct nm_task *task)
{
    return ONE_OF(task->driver, "docker", "podman");
}

static bool container_uses_node_network(const struct nm_task *task)
{
    return nm_streq(nm_value_get_str(task->config, "network_mode", ""), "host");
}

/* Returns true if the driver publishes the ports of this container. */
static bool container_publishes_ports(const struct nm_task *task)
{
    const char *mode = nm_value_get_str(task->config, "network_mode", "");

    return task_is_container(task) && !ONE_OF(mode, "host", "none") &&
           !nm_has_prefix(mode, "container:") && !nm_has_prefix(mode, "task:");
}

/* Returns the i-th map of "port_map", or NULL. A block in a job file is a list of maps.
 */
static struct nm_value *config_get_port_map(const struct nm_task *task, size_t index)
{
    struct nm_value *value = nm_value_get(task->config, "port_map");

    if (value && value->type == NM_LIST)
        value = index < NM_MIN(value->n, PORT_MAPS_MAX) ? value->v[index] : NULL;
    else if (index > 0)
        value = NULL;
    return value && value->type == NM_MAP ? value : NULL;
}

/* Returns the value that "port_map" has for a label, or NULL. */
static const struct nm_value *config_find_mapping(const struct nm_task *task,
                                                  const char *label)
{
    const struct nm_value *map, *value = NULL;

    for (size_t i = 0; !value && (map = config_get_port_map(task, i)) != NULL; i++)
        value = nm_value_get(map, label);
    return value;
}

/* Returns the port of a mapping, or 0 if it contains a variable. */
static int64_t mapping_get_port(const struct nm_value *value)
{
    int64_t port = value->type == NM_INT     ? value->i
                   : value->type == NM_FLOAT ? nm_float_to_int(value->f)
                                             : 0;

    if (value->type == NM_STRING && nm_parse_i64(value->s, &port) < 0)
        port = 0;
    return port > 0 && port <= UINT16_MAX ? port : 0;
}

/* Returns false if this value of "port_protocols" can restrict the port to UDP. */
static bool protocols_allow_tcp(const struct nm_value *protocols, const char *label)
{
    bool is_list = protocols->type == NM_LIST;

    for (size_t i = 0; i < (is_list ? protocols->n : 1); i++) {
        const struct nm_value *map = is_list ? protocols->v[i] : protocols;

        if (map->type != NM_MAP)
            return false;
        for (size_t k = 0; k < map->n; k++)
            if ((nm_streq(map->k[k], label) || strstr(map->k[k], "${")) &&
                !(map->v[k]->type == NM_STRING && nm_streq(map->v[k]->s, "tcp")))
                return false;
    }
    return true;
}

bool jobspec_task_lists_port(const struct nm_task *task, const char *label)
{
    const struct nm_value *ports = nm_value_get(task->config, "ports");

    for (size_t i = 0; ports && ports->type == NM_LIST && i < ports->n; i++)
        if (ports->v[i]->type == NM_STRING && nm_streq(ports->v[i]->s, label))
            return true;
    return config_find_mapping(task, label) != NULL;
}

enum service_task jobspec_service_identify_task(const struct nm_service *service,
                                                const struct nm_task_group *group)
{
    uint32_t main_count = 0;

    if (service->checks.n || !nm_empty(service->task_name))
        return SERVICE_TASK_DECLARED;
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];

        if (!task || task->lifecycle)
            continue;
        if (jobspec_task_lists_port(task, nm_s(service->port_label)))
            return SERVICE_TASK_LISTS_PORT;
        main_count++;
    }
    return main_count > 1 ? SERVICE_TASK_UNKNOWN : SERVICE_TASK_ONLY_MAIN;
}

bool jobspec_task_publishes_port(const struct nm_task_group *group,
                                 const struct nm_task *task, const char *label,
                                 bool has_address, bool always_publishes)
{
    const struct nm_value *protocols = nm_value_get(task->config, "port_protocols");
    const char *mode = nm_value_get_str(task->config, "network_mode", "");

    if (!*mode || strstr(mode, "${") || strstr(label, "${") ||
        !container_publishes_ports(task) ||
        (protocols && !protocols_allow_tcp(protocols, label)))
        return false;
    /* An engine can ignore the ports of a container without an address, and in named
     * networks that are internal or use macvlan. The ID of "none" is also such a name. */
    if (!always_publishes && !(has_address && ONE_OF(mode, "bridge", "default")) &&
        jobspec_group_has_static_port(group, label))
        return false;
    return jobspec_task_lists_port(task, label);
}

/* Calls `fn` for each label in "ports" and "port_map". */
static void config_for_each_port(struct ports_group *group, struct nm_task *task,
                                 void (*fn)(struct ports_group *group,
                                            struct nm_task *task, const char *label))
{
    const struct nm_value *ports = nm_value_get(task->config, "ports"), *map;

    for (size_t i = 0; ports && ports->type == NM_LIST && i < ports->n; i++)
        if (ports->v[i]->type == NM_STRING)
            fn(group, task, ports->v[i]->s);
    for (size_t i = 0; (map = config_get_port_map(task, i)) != NULL; i++)
        for (size_t k = 0, n = map->n; k < n; k++)
            fn(group, task, map->k[k]);
}

/* ---- labels ------------------------------------------------------------------------ */
/* Returns the form of a label in the names of variables: "web-ui" is "web_ui" there. */
static const char *label_format_variable(struct nm_arena *arena, const char *label)
{
    char *name = nm_arena_printf(arena, "%s", label);

    for (char *p = name; *p; p++)
        if (*p == '-' || *p == '.')
            *p = '_';
    return name;
}

static void group_add_defined_ports(struct ports_group *group, const nm_list *networks)
{
    ports_add_labels(&group->defined, networks);
    for (uint32_t i = 0; i < networks->n; i++) {
        const struct nm_network_resource *net = networks->v[i];
        const nm_list *lists[] = { &net->reserved_ports, &net->dynamic_ports };

        for (size_t k = 0; k < NM_COUNT(lists); k++)
            for (uint32_t m = 0; m < lists[k]->n; m++)
                nm_places_insert(
                    &group->variables,
                    label_format_variable(group->faults->arena,
                                          NM_AT(nm_port, *lists[k], m)->label));
    }
}

/* Returns true if the port must be created: the label is neither a variable nor a number,
 * and no network block defines it. */
static bool label_is_undefined(const struct ports_group *group, const char *label)
{
    int64_t number;

    return !nm_empty(label) && !strstr(label, "${") && nm_parse_i64(label, &number) < 0 &&
           nm_places_get(&group->defined, label) == NM_NOWHERE;
}

/* Returns a similar label of an unused port, or NULL. The search is slow, so it ends with
 * the last warning. */
static const char *group_find_similar(const struct ports_group *group, const char *label)
{
    return faults_are_full(group->faults)
               ? NULL
               : nm_did_you_mean(label, group->unused, group->unused_n);
}

static void config_add_used_port(struct ports_group *group, struct nm_task *task,
                                 const char *label)
{
    (void)task;
    nm_places_insert(&group->used, label);
}

static void services_add_used_ports(struct ports_group *group, const nm_list *services)
{
    for (uint32_t i = 0; i < services->n; i++) {
        const struct nm_service *service = NM_AT(nm_service, *services, i);

        nm_places_insert(&group->used, nm_s(service->port_label));
        for (uint32_t k = 0; k < service->checks.n; k++)
            nm_places_insert(
                &group->used,
                nm_s(NM_AT(nm_service_check, service->checks, k)->port_label));
    }
}

/* Finds the ports of the group that nothing uses. An undefined label that is similar to
 * the label of such a port is probably misspelled. */
static void group_find_unused_ports(struct ports_group *group)
{
    for (uint32_t i = 0; i < group->tg->networks.n; i++) {
        const struct nm_network_resource *net = group->tg->networks.v[i];
        const nm_list *lists[] = { &net->reserved_ports, &net->dynamic_ports };

        for (size_t k = 0; k < NM_COUNT(lists); k++)
            for (uint32_t m = 0; m < lists[k]->n && group->unused_n < UNUSED_MAX; m++) {
                const char *label = NM_AT(nm_port, *lists[k], m)->label;

                if (nm_places_get(&group->used, label) == NM_NOWHERE)
                    group->unused[group->unused_n++] = label;
            }
    }
}

/* ---- creating a port --------------------------------------------------------------- */
static void group_add_port(struct ports_group *group, const char *label, int64_t to)
{
    struct nm_arena *arena = group->faults->arena;
    struct nm_port *port = NM_NEW(arena, nm_port);
    struct nm_network_resource *net;

    port->label = nm_arena_str(arena, label); /* the submitted job can be freed first */
    port->to = to;
    port->host_network = "default";
    if (!group->tg->networks.n)
        nm_list_push(arena, &group->tg->networks, NM_NEW(arena, nm_network_resource));
    net = NM_AT(nm_network_resource, group->tg->networks, 0);
    nm_list_push(arena, &net->dynamic_ports, port);
    nm_places_insert(&group->defined, label);
    nm_places_insert(&group->variables, label_format_variable(arena, label));
}

/* Records the labels of NOMAD_PORT_ in a text, except where only a shell reads them. */
static void text_find_inserted(struct ports_group *group, const char *text)
{
    static const char prefix[] = "NOMAD_PORT_";
    struct nm_arena *arena = group->faults->arena;

    for (const char *at = text; (at = nm_find_text(at, prefix)) != NULL;) {
        const char *label = at + strlen(prefix);
        size_t length = strcspn(label, "}\"`$ \n");

        if (at > text && at[-1] != '$')
            nm_places_insert(
                &group->inserted,
                label_format_variable(arena, nm_arena_strn(arena, label, length)));
        at = label + length;
    }
}

static void value_find_inserted(struct ports_group *group, const struct nm_value *value)
{
    if (value->type == NM_STRING)
        text_find_inserted(group, value->s);
    else if (value->type == NM_LIST || value->type == NM_MAP)
        for (size_t i = 0; i < value->n; i++)
            value_find_inserted(group, value->v[i]);
}

/* Returns true if the node inserts NOMAD_PORT_<label> into a setting or a template of the
 * task. The image is unknown at that time, so the port cannot depend on it. */
static bool task_inserts_port(struct ports_group *group, const struct nm_task *task,
                              const char *label)
{
    if (group->scanned != task) {
        group->scanned = task;
        nm_places_done(&group->inserted);
        group->inserted = (struct nm_places){ 0 };
        value_find_inserted(group, task->config);
        for (uint32_t i = 0; i < task->env.n; i++)
            text_find_inserted(group, nm_s(task->env.v[i]));
        for (uint32_t i = 0; i < task->templates.n; i++)
            if (task->templates.v[i])
                text_find_inserted(
                    group, nm_s(NM_AT(nm_template, task->templates, i)->embedded_tmpl));
    }
    return nm_places_get(&group->inserted, label_format_variable(group->faults->arena,
                                                                 label)) != NM_NOWHERE;
}

/* Adds LABEL = 0 to "port_map": the driver looks up which port the image exposes. */
static void config_map_to_image(struct ports_group *group, struct nm_task *task,
                                const char *label)
{
    struct nm_arena *arena = group->faults->arena;
    struct nm_value *map;

    if (task->config != group->own_config) /* the submitted job can share it */
        group->own_config = task->config = nm_value_copy(arena, task->config);
    map = config_get_port_map(task, 0);
    if (!map) {
        map = nm_value_map(arena);
        nm_value_put(arena, task->config, "port_map", map);
    }
    nm_value_put(arena, map, nm_arena_str(arena, label), nm_value_float(arena, 0));
}

/* Quotes the start of a name, because the warning for each port repeats it. */
static const char *name_quote(struct nm_arena *arena, const char *name)
{
    return nm_quoted(arena, nm_arena_printf(arena, "%.128s", nm_s(name)));
}

/* Warns that a port was created. The arguments are parts of the message: `user` is the
 * task or service that uses the port, `leads` describes the port's target, and `option`
 * is the setting for the suggested port block. */
static void group_warn_created(struct ports_group *group, const char *user,
                               const char *label, const char *leads, const char *option)
{
    const char *port = nm_quoted(group->faults->arena, label);

    faults_add(group->faults,
               "Group %s: %s the port %s, which no network block defines. A dynamic port "
               "was created; it %s. To choose the port, write in the network block of "
               "the group: port %s { %s }",
               name_quote(group->faults->arena, group->tg->name), user, port, leads, port,
               option);
}

/* Returns the part of a warning that says where a program without a port mapping must
 * listen. */
static const char *label_format_listen(struct nm_arena *arena, const char *label)
{
    return nm_arena_printf(
        arena, "is the port in $NOMAD_PORT_%s, on which the program must listen",
        label_format_variable(arena, label));
}

/* Warns about a port that cannot be created because its target cannot be derived from the
 * job. */
static void group_warn_undefined(struct ports_group *group, const char *user,
                                 const char *label, const char *similar,
                                 const char *remedy)
{
    nm_places_insert(&group->defined, label); /* one warning for each port */
    faults_add(group->faults,
               "Group %s: %s the port %s, which no network block defines, so the job "
               "will fail. %s%s%s%s",
               name_quote(group->faults->arena, group->tg->name), user,
               nm_quoted(group->faults->arena, label), similar ? "Did you mean " : "",
               similar ? nm_quoted(group->faults->arena, similar) : "",
               similar ? "? Otherwise, " : "",
               similar
                   ? remedy
                   : nm_arena_printf(group->faults->arena, "To define it, %s", remedy));
}

/* ---- containers -------------------------------------------------------------------- */
/* Returns the remedy for a label in the form "[address:]8080:80[/tcp]". */
static const char *mapping_format_remedy(struct nm_arena *arena, const char *label)
{
    const char *inner = strrchr(label, ':'), *outer = inner;

    while (outer > label && outer[-1] != ':')
        outer--;
    return nm_arena_printf(
        arena,
        "write ports = [\"http\"], and in the network block of the group a block port "
        "\"http\" with the lines static = %ld and to = %ld",
        strtol(outer, NULL, 10), strtol(inner + 1, NULL, 10));
}

static void container_create_port(struct ports_group *group, struct nm_task *task,
                                  const char *label)
{
    static const char in_container[] = "to = <port in the container>";
    const struct nm_value *mapping = config_find_mapping(task, label);
    int64_t to = mapping ? mapping_get_port(mapping) : 0;
    struct nm_arena *arena = group->faults->arena;
    const char *similar, *user;

    if (!label_is_undefined(group, label))
        return;
    user = nm_arena_printf(arena, "task %s publishes", name_quote(arena, task->name));
    if (strchr(label, ':')) {
        group_warn_undefined(group, user, label, NULL,
                             mapping_format_remedy(arena, label));
        return;
    }
    similar = group_find_similar(group, label);
    if (similar) {
        group_warn_undefined(
            group, user, label, similar,
            nm_arena_printf(arena,
                            "write in the network block of the group: port %s { %s }",
                            nm_quoted(arena, label), in_container));
        return;
    }
    group_add_port(group, label, to);
    if (mapping) {
        group_warn_created(
            group, user, label, "leads to the port of the container in port_map",
            to ? nm_arena_printf(arena, "to = %lld", (long long)to) : in_container);
    } else if (group->isolated || task_inserts_port(group, task, label)) {
        group_warn_created(group, user, label, label_format_listen(arena, label),
                           in_container);
    } else {
        config_map_to_image(group, task, label);
        group_warn_created(group, user, label, "leads to the port that the image exposes",
                           in_container);
    }
}

/* ---- services ---------------------------------------------------------------------- */
/* Returns true if a program of this task can listen on a port of the group without any
 * setting. */
static bool task_can_listen(const struct ports_group *group, const struct nm_task *task)
{
    if (task_is_container(task))
        return group->isolated || container_uses_node_network(task);
    return ONE_OF(task->driver, "exec", "raw_exec", "java");
}

/* Returns a description of the target of a service's port, or NULL if no task of the
 * service can listen on it. */
static const char *service_find_listener(const struct ports_group *group,
                                         const struct nm_service *service,
                                         const char *label)
{
    for (uint32_t i = 0; i < group->tg->tasks.n; i++) {
        const struct nm_task *task = NM_AT(nm_task, group->tg->tasks, i);

        if (!nm_empty(service->task_name) && !nm_streq(service->task_name, task->name))
            continue;
        if (task_can_listen(group, task))
            return label_format_listen(group->faults->arena, label);
        if (config_find_mapping(task, label)) /* a virtual machine */
            return "leads to the port in port_map";
    }
    return NULL;
}

static void service_create_port(struct ports_group *group,
                                const struct nm_service *service, const char *label)
{
    const char *similar, *user, *leads;

    /* If a task's service names the undefined port, the validation rejects the job. */
    if (!label_is_undefined(group, label) ||
        nm_places_get(&group->strict, label) != NM_NOWHERE)
        return;
    user = nm_arena_printf(group->faults->arena, "service %s has",
                           name_quote(group->faults->arena, service->name));
    similar = group_find_similar(group, label);
    leads = similar ? NULL : service_find_listener(group, service, label);
    if (leads) {
        group_add_port(group, label, 0);
        group_warn_created(group, user, label, leads,
                           group->isolated ? "to = <port of the program>"
                                           : "static = <port of the program>");
        return;
    }
    group_warn_undefined(
        group, user, label, similar,
        nm_arena_printf(group->faults->arena,
                        "write in the network block of the group: port %s { to = <port "
                        "in the container> }, and in the config block of the container: "
                        "ports = [%s]",
                        nm_quoted(group->faults->arena, label),
                        nm_quoted(group->faults->arena, label)));
}

/* ---- variables --------------------------------------------------------------------- */
/* Returns whether a variable such as NOMAD_PORT_http exists. Nomad also sets those of the
 * other tasks of a group: NOMAD_PORT_<task>_<label>. */
static bool variable_is_defined(const struct ports_group *group, const char *name,
                                const char *label)
{
    const char *end = label + strlen(label);

    if (nm_places_get(&group->env, name) != NM_NOWHERE ||
        nm_places_get(&group->variables, label) != NM_NOWHERE)
        return true;
    for (int i = 0; i < LABEL_PARTS_MAX && (end = memrchr(label, '_', end - label)); i++)
        if (nm_places_get(&group->variables, end + 1) != NM_NOWHERE)
            return true;
    return false;
}

/* Creates the port that an undefined variable refers to. Without the port, the driver
 * would reject the task. */
static void variable_create_port(struct ports_group *group, const struct nm_task *task,
                                 const char *name, const char *label)
{
    static const char characters[] =
        "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_";
    const char *similar, *user;

    if (label[strspn(label, characters)] || variable_is_defined(group, name, label) ||
        !label_is_undefined(group, label))
        return; /* an expression, such as ${NOMAD_PORT_a == "1"}, is left to the driver */
    user = nm_arena_printf(group->faults->arena, "the config of task %s needs",
                           name_quote(group->faults->arena, task->name));
    similar = group_find_similar(group, label);
    if (similar) {
        group_warn_undefined(group, user, label, similar,
                             nm_arena_printf(group->faults->arena,
                                             "write in the network block of the group: "
                                             "port %s {}",
                                             nm_quoted(group->faults->arena, label)));
        return;
    }
    group_add_port(group, label, 0);
    group_warn_created(group, user, label,
                       label_format_listen(group->faults->arena, label),
                       group->isolated ? "to = <port of the program>"
                                       : "static = <port of the program>");
}

static void text_create_ports(struct ports_group *group, const struct nm_task *task,
                              const char *text)
{
    static const char *const prefixes[] = { "PORT_",      "IP_",      "ADDR_",
                                            "HOST_PORT_", "HOST_IP_", "HOST_ADDR_" };

    while ((text = strstr(text, "${NOMAD_")) != NULL && !faults_are_full(group->faults)) {
        size_t n = strcspn(text, "}");
        const char *name =
            nm_arena_strn(group->faults->arena, text + 2, n < 2 ? 0 : n - 2);

        for (size_t i = 0; text[n] && i < NM_COUNT(prefixes); i++)
            if (nm_has_prefix(name + 6, prefixes[i]))
                variable_create_port(group, task, name, name + 6 + strlen(prefixes[i]));
        text += n;
    }
}

/* Calls text_create_ports() for all texts in a value, which is a tree of limited depth.
 */
static void value_create_ports(struct ports_group *group, const struct nm_task *task,
                               const struct nm_value *value)
{
    if (value && value->type == NM_STRING)
        text_create_ports(group, task, value->s);
    else if (value && (value->type == NM_LIST || value->type == NM_MAP))
        for (size_t i = 0; i < value->n && !faults_are_full(group->faults); i++)
            value_create_ports(group, task, value->v[i]);
}

static void config_create_ports(struct ports_group *group, const struct nm_task *task)
{
    for (uint32_t i = 0; i < task->env.n; i++)
        nm_places_insert(&group->env, task->env.k[i]);
    value_create_ports(group, task, task->config);
    nm_places_done(&group->env);
    group->env = (struct nm_places){ 0 };
}

/* ---- virtual machines and pods ----------------------------------------------------- */
/* Warns about an undefined port of a virtual machine, but does not create it. The machine
 * runs without the port, as in Nomad, and a new port would change its network card. */
static void machine_warn_port(struct ports_group *group, struct nm_task *task,
                              const char *label)
{
    const char *port = nm_quoted(group->faults->arena, label);

    if (!label_is_undefined(group, label))
        return;
    nm_places_insert(&group->defined, label); /* one warning for each port */
    faults_add(
        group->faults,
        "Group %s: port_map of task %s has no effect for the port %s, which no "
        "network block defines. To reach the virtual machine, write in the network "
        "block of the group: port %s {}",
        name_quote(group->faults->arena, group->tg->name),
        name_quote(group->faults->arena, task->name), port, port);
}

/* Warns about an undefined port of a pod, but does not create it. The port number is the
 * same in the whole cluster, so only the job can choose it. */
static void pod_warn_port(struct ports_group *group, struct nm_task *task,
                          const char *label)
{
    struct nm_arena *arena = group->faults->arena;

    if (label_is_undefined(group, label))
        group_warn_undefined(
            group,
            nm_arena_printf(arena, "task %s publishes", name_quote(arena, task->name)),
            label, group_find_similar(group, label),
            nm_arena_printf(arena,
                            "write in the network block of the group: port %s { to = "
                            "<port in the container> }",
                            nm_quoted(arena, label)));
}

/* ---- groups ------------------------------------------------------------------------ */
static struct ports_group group_init(struct nm_task_group *tg,
                                     struct validation_faults *faults)
{
    const struct nm_network_resource *net = tg->networks.n ? tg->networks.v[0] : NULL;
    struct ports_group group = { .tg = tg, .faults = faults };

    group.isolated = net && !nm_empty(net->mode) && !nm_streq(net->mode, "host");
    group_add_defined_ports(&group, &tg->networks);
    services_add_used_ports(&group, &tg->services);
    for (uint32_t i = 0; i < tg->tasks.n; i++) {
        struct nm_task *task = NM_AT(nm_task, tg->tasks, i);

        if (task->resources)
            group_add_defined_ports(&group, &task->resources->networks);
        config_for_each_port(&group, task, config_add_used_port);
        services_add_used_ports(&group, &task->services);
        for (uint32_t k = 0; k < task->services.n; k++)
            nm_places_insert(&group.strict,
                             nm_s(NM_AT(nm_service, task->services, k)->port_label));
    }
    group_find_unused_ports(&group);
    return group;
}

static void group_create_ports(struct nm_task_group *tg, struct validation_faults *faults)
{
    struct ports_group group = group_init(tg, faults);

    for (uint32_t i = 0; i < tg->tasks.n && !faults_are_full(faults); i++)
        if (container_publishes_ports(NM_AT(nm_task, tg->tasks, i)))
            config_for_each_port(&group, NM_AT(nm_task, tg->tasks, i),
                                 container_create_port);
    for (uint32_t i = 0; i < tg->services.n && !faults_are_full(faults); i++) {
        const struct nm_service *service = NM_AT(nm_service, tg->services, i);

        if (service->connect) /* the service mesh creates its own ports */
            continue;
        service_create_port(&group, service, service->port_label);
        for (uint32_t k = 0; k < service->checks.n; k++)
            service_create_port(&group, service,
                                NM_AT(nm_service_check, service->checks, k)->port_label);
    }
    for (uint32_t i = 0; i < tg->tasks.n && !faults_are_full(faults); i++) {
        struct nm_task *task = NM_AT(nm_task, tg->tasks, i);

        if (task_is_container(task) || ONE_OF(task->driver, "exec", "raw_exec", "java"))
            config_create_ports(&group, task);
        else if (nm_streq(task->driver, "qemu"))
            config_for_each_port(&group, task, machine_warn_port);
        else if (nm_streq(task->driver, "kubernetes"))
            config_for_each_port(&group, task, pod_warn_port);
    }
    nm_places_done(&group.defined);
    nm_places_done(&group.variables);
    nm_places_done(&group.used);
    nm_places_done(&group.strict);
    nm_places_done(&group.inserted);
}

void jobspec_create_ports(struct nm_job *job, struct nm_arena *arena,
                          nomad_strings *warnings)
{
    struct validation_faults faults = { .arena = arena, .v = *warnings };

    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        struct nm_task_group *tg = NM_AT(nm_task_group, job->task_groups, i);
        const struct nm_network_resource *net = tg->networks.n ? tg->networks.v[0] : NULL;

        /* a network with mode "none" has no ports */
        if (!net || !nm_streq(net->mode, "none"))
            group_create_ports(tg, &faults);
    }
    *warnings = faults.v;
}
