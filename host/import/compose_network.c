/* SPDX-License-Identifier: Apache-2.0 */
/* Converts the networks, names and ports of a Compose service. The job has networks of
 * its own: in a network that Compose still uses, a name such as "db" would lead to two
 * databases. */
#include "import/compose.h"

#define PORT_RANGE_MAX 256
#define BINDING_OPTION "com.docker.network.bridge.host_binding_ipv4"

/* A name that Compose gives to a service only in some networks, or for one link. The
 * driver gives each name to all containers in all networks of the service. */
struct compose_alias {
    struct input *origin;
    const char *name;
};

/* ---- networks ---------------------------------------------------------------------- */
/* The options of "docker network create", as quoted words that end with a blank. */
struct network_options {
    struct nm_buf complete;
    struct nm_buf shown; /* for the job file, without the values that can be secrets */
};

static void options_add_flag(struct network_options *options, const char *flag)
{
    nm_buf_printf(&options->complete, "%s ", flag);
    nm_buf_printf(&options->shown, "%s ", flag);
}

static void options_add(struct network_options *options, const char *name,
                        struct input *value)
{
    const char *word;

    if (!value)
        return;
    word = import_quote_word(value->import, input_text(value, ""));
    options_add_flag(options,
                     nm_arena_printf(value->import->arena, "--%s=%s", name, word));
}

/* Adds an option for each pair. `public_keys` are patterns for those without secrets. */
static void options_add_pairs(struct network_options *options, const char *name,
                              struct input *pairs, const char *const *public_keys)
{
    INPUT_EACH (item, pairs) {
        struct import *import = item->import;
        const char *text = input_text(item, ""), *pair = text, *key;

        if (pairs->kind == INPUT_MAP)
            pair = nm_arena_printf(import->arena, "%s=%s", item->key, text);
        key = nm_arena_strn(import->arena, pair, strcspn(pair, "="));
        pair = import_quote_word(import, pair);
        nm_buf_printf(&options->complete, "--%s=%s ", name, pair);
        nm_buf_printf(&options->shown, "--%s=%s ", name,
                      input_text_matches(key, public_keys) ? pair : "...");
    }
}

static void options_done(struct network_options *options)
{
    nm_buf_done(&options->complete);
    nm_buf_done(&options->shown);
}

/* Returns the name of a network, and adds the command that creates it. */
static const char *service_use_network(struct compose_service *service,
                                       struct input *origin, const char *key)
{
    static const char *const portless_drivers[] = { "macvlan", "ipvlan", NULL };
    /* The options of Docker's own drivers. Other drivers can need credentials. */
    static const char *const public_options[] = {
        "com.docker.network.*", "parent", "*vlan_mode", "ipvlan_flag", "encrypted", NULL
    };
    static const char *const all_keys[] = { "*", NULL }, *const no_keys[] = { NULL };
    _cleanup_(options_done) struct network_options options = { 0 };
    struct compose *compose = service->compose;
    struct input *network = NULL, *binding;
    const char *name;
    bool is_external;

    if (!nm_streq(key, "default") || input_get(compose->file, "networks.default"))
        network = compose_use_definition(compose, origin, "network", key);
    name = compose_read_name(compose, network, key, &is_external);
    if (is_external) {
        input_get(network, "ipam"); /* accepts the empty map of Compose's JSON */
        input_report(network, DIFFERENCE_NETWORK_EXTERNAL);
        compose->import->needs_one_node = true;
        service->can_publish = service->has_unknown_port_address = true;
        return name;
    }
    if (nm_streq(name, compose_read_name(compose, NULL, key, &is_external))) {
        name = nm_arena_printf(compose->import->arena, "%s" OWN_NETWORK_SUFFIX, name);
        import_report(compose->import, network, DIFFERENCE_NETWORK_NAME, NULL);
    } else { /* other projects can rely on a chosen name */
        input_report(network, DIFFERENCE_NETWORK_EXTERNAL);
    }
    if (input_flag(network, "internal", false))
        options_add_flag(&options, "--internal");
    else if (!input_text_matches(input_peek(network, "driver"), portless_drivers))
        service->can_publish = true;
    if (input_flag(network, "attachable", false))
        options_add_flag(&options, "--attachable");
    if (input_flag(network, "enable_ipv6", false))
        options_add_flag(&options, "--ipv6");
    options_add(&options, "driver", input_get(network, "driver"));
    options_add(&options, "ipam-driver", input_get(network, "ipam.driver"));
    options_add_pairs(&options, "opt", input_get(network, "driver_opts"), public_options);
    options_add_pairs(&options, "label", input_get(network, "labels"), no_keys);
    INPUT_EACH (range, input_get(network, "ipam.config")) {
        options_add(&options, "subnet", input_get(range, "subnet"));
        options_add(&options, "ip-range", input_get(range, "ip_range"));
        options_add(&options, "gateway", input_get(range, "gateway"));
        options_add_pairs(&options, "aux-address", input_get(range, "aux_addresses"),
                          all_keys);
    }
    binding = input_member(input_get(network, "driver_opts"), BINDING_OPTION);
    if (binding && !input_accept(binding, "", "0.0.0.0")) {
        const char *address = input_text(binding, "");

        service->has_unknown_port_address |=
            service->port_address && !nm_streq(service->port_address, address);
        service->port_address = address;
    }
    if (options.complete.n)
        input_report(network, DIFFERENCE_NETWORK_OPTIONS);
    project_add_network(compose->import, name, nm_buf_cstr(&options.complete),
                        nm_buf_cstr(&options.shown));
    return name;
}

static void service_add_name(struct compose_service *service, const char *name)
{
    if (*name && !nm_strings_has(&service->names, name))
        nm_strings_push(service->import->arena, &service->names, name);
}

/* Adds an alias in a network. `known` has the names that Compose resolves there. */
static void service_widen_alias(struct compose_service *service, const char *network,
                                const nomad_strings *known, struct compose_alias alias)
{
    struct nm_arena *arena = service->import->arena;

    service_add_name(service, alias.name);
    if (nm_strings_has(known, alias.name) ||
        !input_reserve(service->import, sizeof alias))
        return;
    nm_list_push(arena, &service->aliases, nm_arena_mem(arena, &alias, sizeof alias));
    /* The names of other projects are unknown. */
    input_report(alias.origin, nm_has_suffix(network, OWN_NETWORK_SUFFIX)
                                   ? DIFFERENCE_ALIASES
                                   : DIFFERENCE_AMBIGUOUS_NAME);
}

/* Collects the names of a service in one network. `use` is its entry, or NULL. */
static void service_convert_names(struct compose_service *service, const char *network,
                                  struct input *use)
{
    struct nm_arena *arena = service->import->arena;
    const char *name = service->node->key,
               *container = input_text(service->node, "container_name");
    nomad_strings known = input_texts(use, "aliases");

    if (!*container && service->task->group->count == 1)
        container = nm_arena_printf(arena, "%s-%s-1", service->import->name, name);
    nm_strings_push(arena, &known, name);
    nm_strings_push(arena, &known, container);
    for (uint32_t i = 0; i < known.n; i++)
        service_add_name(service, known.v[i]);
    INPUT_EACH (other, input_get(service->node, "networks"))
        INPUT_EACH (alias, input_get(other, "aliases"))
            service_widen_alias(service, network, &known,
                                (struct compose_alias){ alias, input_text(alias, "") });
    IMPORT_EACH (struct compose_service, other, service->compose->services)
        INPUT_EACH (link, input_get(other->node, "links")) {
            char *alias = nm_arena_str(arena, input_text(link, ""));

            if (nm_streq(strsep(&alias, ":"), name) && alias)
                service_widen_alias(service, network, &known,
                                    (struct compose_alias){ link, alias });
        }
}

static bool service_has_name(struct compose_service *service, const char *name)
{
    for (uint32_t i = 0; i < service->names.n; i++)
        if (nm_strcaseeq(service->names.v[i], name))
            return true;
    return nm_strcaseeq(input_peek(service->node, "hostname"), name);
}

void compose_check_aliases(struct compose *compose)
{
    IMPORT_EACH (struct compose_service, service, compose->services)
        IMPORT_EACH (struct compose_alias, alias, service->aliases)
            IMPORT_EACH (struct compose_service, other, compose->services)
                if (other != service && service_has_name(other, alias->name))
                    input_report(alias->origin, DIFFERENCE_AMBIGUOUS_NAME);
}

static void service_join_networks(struct compose_service *service)
{
    struct input *networks = input_get(service->node, "networks"),
                 *first = input_first(networks);
    struct output *config = service->task->config;

    if (!first) {
        const char *name = service_use_network(service, service->node, "default");

        output_text(config, "network_mode", name);
        service_convert_names(service, name, NULL);
    }
    INPUT_EACH (item, networks) /* only the first network can have fixed addresses */
        if (input_get(item, "ipv4_address") || input_get(item, "ipv6_address"))
            first = item;
    INPUT_EACH (item, networks) {
        const char *name = service_use_network(
            service, item,
            networks->kind == INPUT_MAP ? item->key : input_text(item, ""));

        if (item == first) {
            output_text(config, "network_mode", name);
        } else {
            output_text(output_list(config, "extra_networks"), NULL, name);
            input_report(service->node, DIFFERENCE_NETWORK_ORDER);
        }
        service_convert_names(service, name, item);
    }
    if (service->compose->services.n > 1)
        import_report(service->import, NULL, DIFFERENCE_NEW_ADDRESS, NULL);
    output_texts(config, "network_aliases", service->names);
    output_text(config, "ipv4_address", input_text(first, "ipv4_address"));
    output_text(config, "ipv6_address", input_text(first, "ipv6_address"));
    group_hold_address(service->task->group, input_text(first, "ipv4_address"));
    group_hold_address(service->task->group, input_text(first, "ipv6_address"));
}

/* Converts an item of extra_hosts. If `name` is NULL, the item begins with the name. */
static void service_add_host(struct compose_service *service, struct input *item,
                             const char *name)
{
    struct nm_arena *arena = service->import->arena;
    char *address = nm_arena_str(arena, input_text(item, ""));

    if (!name)
        name = strsep(&address, "=:");
    if (nm_empty(address)) {
        input_reject(item, "Write NAME=ADDRESS.");
        return;
    }
    for (char *part; (part = strsep(&address, ","));) {
        part += *part == '[';
        output_text(output_list(service->task->config, "extra_hosts"), NULL,
                    nm_arena_printf(arena, "%s:%s", name, strsep(&part, "]")));
    }
}

static void service_convert_hosts(struct compose_service *service)
{
    INPUT_EACH (item, input_get(service->node, "extra_hosts")) {
        const char *name = item->parent->kind == INPUT_MAP ? item->key : NULL;

        if (name && item->kind == INPUT_LIST)
            INPUT_EACH (address, item)
                service_add_host(service, address, name);
        else
            service_add_host(service, item, name);
    }
}

/* Gives each instance a host name that a restart keeps, as it does in Compose. Programs
 * such as RabbitMQ find their data by this name. Docker resolves host names in the whole
 * network, so the name must differ from those that people choose. */
static void service_keep_hostname(struct compose_service *service)
{
    struct import *import = service->import;
    struct input *node = service->node;
    const char *name = nm_arena_printf(import->arena, "%s/%s", import->name, node->key);

    if (service->owner != service || service->task->group->has_host_network ||
        *input_peek(node, "hostname") || *input_peek(node, "uts"))
        return;
    output_text(service->task->config, "hostname",
                nm_arena_printf(import->arena, "c%08x-" REFERENCE("NOMAD_ALLOC_INDEX"),
                                nm_crc32c(0, name, strlen(name))));
}

/* ---- ports ------------------------------------------------------------------------- */
/* Parses "80" or "8000-8005". Returns the number of ports, or 0 if the text is invalid.
 */
static int64_t range_parse(struct import *import, const char *text, int64_t *ret_first)
{
    char *end = nm_arena_str(import->arena, text), *begin = strsep(&end, "-");
    int64_t last;

    if (nm_parse_i64(begin, ret_first) < 0 ||
        nm_parse_i64(end ? end : begin, &last) < 0 || last < *ret_first ||
        last > PORT_MAX)
        return 0;
    return last - *ret_first + 1;
}

/* Removes the part after the last colon from a text, and returns it. */
static const char *text_take_last(struct nm_arena *arena, char *text)
{
    char *colon = strrchr(text, ':'),
         *part = nm_arena_str(arena, colon ? colon + 1 : text);

    *(colon ? colon : text) = '\0';
    return part;
}

/* Converts "[ADDRESS:][OUTSIDE:]INSIDE[/PROTOCOL]", or a map. */
static void service_convert_port(struct compose_service *service, struct input *item)
{
    const char *address = input_text(item, "host_ip"),
               *outside = input_text(item, "published"),
               *inside = input_text(item, "target"),
               *protocol = input_text(item, "protocol");
    struct import *import = service->import;
    int64_t first_inside, first_outside = 0, count, outside_count;

    if (item->kind == INPUT_SCALAR) {
        char *rest = nm_arena_str(import->arena, input_text(item, "")),
             *text = strsep(&rest, "/");

        protocol = nm_s(rest);
        inside = text_take_last(import->arena, text);
        outside = text_take_last(import->arena, text);
        text += *text == '[';
        address = strsep(&text, "]");
    }
    count = range_parse(import, inside, &first_inside);
    outside_count = *outside ? range_parse(import, outside, &first_outside) : count;
    if (!count || count > PORT_RANGE_MAX || !outside_count ||
        (count > 1 && outside_count != count)) {
        input_reject(item, "Write [ADDRESS:][PORT:]PORT[/tcp|/udp]. For a range of more "
                           "than 256 ports, use network_mode: host.");
        return;
    }
    if (outside_count > count && service->task->group->count <= 1)
        input_report(item, DIFFERENCE_PORT_RANGE);
    if (!*address || nm_streq(address, "0.0.0.0")) {
        if (service->has_unknown_port_address)
            input_report(item, DIFFERENCE_NETWORK_ADDRESS);
        else if (service->port_address)
            address = service->port_address;
    }
    for (int64_t i = 0; i < count; i++)
        task_publish(service->task, item, address, first_outside ? first_outside + i : 0,
                     first_inside + i, protocol);
}

void compose_convert_network(struct compose_service *service)
{
    static const char *const built_in[] = { "bridge", "default", "host", "none", NULL };
    struct input *node = service->node, *mode = input_get(node, "network_mode"),
                 *name = input_get(node, "container_name");

    if (!mode) {
        service_join_networks(service);
    } else if (service->owner == service) {
        output_text(service->task->config, "network_mode", input_text(mode, ""));
        service->task->group->has_host_network = input_accept(mode, "", "host");
        service->can_publish = !input_accept(mode, "", "none");
        if (!input_text_matches(input_peek(mode, ""), built_in)) {
            input_report(mode, DIFFERENCE_NETWORK_EXTERNAL);
            service->has_unknown_port_address = true;
        }
        input_report(input_get(node, "links"), DIFFERENCE_LINKS);
        service->import->needs_one_node = true;
    }
    input_report(name, DIFFERENCE_OTHER_CONTAINER);
    input_consume(name);
    service_keep_hostname(service);
    service_convert_hosts(service);
    INPUT_EACH (item, input_get(node, "ports"))
        service_convert_port(service, item);
}
