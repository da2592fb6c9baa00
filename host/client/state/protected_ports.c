/* SPDX-License-Identifier: Apache-2.0 */
/* Combines the sources of protected ports (protected_ports.h). */
#include "base/text/strings.h"
#include "client/state/protected_ports.h"

#include "plugin/config.h"

/* The rest of the launcher's METADATA_PORTS_MAX remains for the agent and its plugins. */
#define OPTION_PORTS_MAX 128

/* The range SOURCE_PORTS of launcher/network/firewall.h. */
enum { SOURCE_PORT_MIN = 32768, SOURCE_PORT_MAX = 60999 };

enum { LOW_PORT_MAX = 1023 };

/* Returns 0 if the text is not a port. */
static int64_t port_parse(const char *text)
{
    int64_t port;

    return nm_parse_i64(text, &port) == 0 && port > 0 && port <= UINT16_MAX ? port : 0;
}

static nomad_strings option_split(const nomad_map *options, struct nm_arena *arena)
{
    const char *list = nm_s(nm_map_value(options, PROTECTED_PORTS_OPTION)), *item;
    nomad_strings items = { 0 };
    size_t length;

    while ((item = nm_comma_list_next(&list, &length)))
        nm_strings_push(arena, &items, nm_arena_strn(arena, item, length));
    return items;
}

int protected_ports_check_option(const nomad_map *options, struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_strings items = option_split(options, arena);

    for (uint32_t i = 0; i < items.n; i++)
        if (i == OPTION_PORTS_MAX || !port_parse(items.v[i] + (*items.v[i] == '!')))
            return nm_fail(reterr, -EINVAL,
                           "the client's option \"" PROTECTED_PORTS_OPTION "\" is "
                           "invalid at '%s': list up to %d ports, such as \"22,!8502\"",
                           items.v[i], OPTION_PORTS_MAX);
    return 0;
}

bool protected_ports_contain(const nm_ints *ports, int64_t port)
{
    for (uint32_t i = 0; i < ports->n; i++)
        if (ports->v[i] == port)
            return true;
    return false;
}

static bool port_is_exempt(const nomad_strings *items, int64_t port)
{
    for (uint32_t i = 0; i < items->n; i++)
        if (*items->v[i] == '!' && port_parse(items->v[i] + 1) == port)
            return true;
    return false;
}

int protected_ports_check_theft(const struct client *client, int64_t port,
                                struct nm_error *reterr)
{
    const struct client_options *options = &client->o;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = NULL;
    nomad_strings items;

    if (!client_is_hardened(client) || port < SOURCE_PORT_MIN || port > SOURCE_PORT_MAX ||
        (port >= options->min_dynamic_port && port <= options->max_dynamic_port))
        return 0;
    arena = nm_arena_new();
    items = option_split(&options->options, arena);
    if (port_is_exempt(&items, port))
        return 0;
    return nm_fail(reterr, -EADDRINUSE,
                   "other jobs can receive the requests for port %lld, because they send "
                   "from the ports %d to %d: choose another port, or add \"!%lld\" to "
                   "the client's option \"" PROTECTED_PORTS_OPTION "\"",
                   (long long)port, SOURCE_PORT_MIN, SOURCE_PORT_MAX, (long long)port);
}

nm_ints protected_ports_list_opened(const struct client *client, struct nm_arena *arena)
{
    nomad_strings items = option_split(&client->o.options, arena);
    nm_ints ports = { .v = NM_GET_N(arena, items.n + 2, int64_t) };

    ports.v[ports.n++] = 80;
    ports.v[ports.n++] = 443;
    for (uint32_t i = 0; i < items.n; i++)
        if (*items.v[i] == '!' && port_parse(items.v[i] + 1) <= LOW_PORT_MAX)
            ports.v[ports.n++] = port_parse(items.v[i] + 1);
    return ports;
}

int protected_ports_check_low(const struct client *client, const char *namespace,
                              int64_t port, struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = NULL;
    nm_ints opened;

    if (port > LOW_PORT_MAX || nm_streq(namespace, "default") ||
        client_allows_metadata(client, namespace))
        return 0;
    arena = nm_arena_new();
    opened = protected_ports_list_opened(client, arena);
    if (protected_ports_contain(&opened, port))
        return 0;
    return nm_fail(reterr, -EADDRINUSE,
                   "port %lld is below 1024, and so is reserved for the services of this "
                   "node and the namespace \"default\": choose another port, or add "
                   "\"!%lld\" to the client's option \"" PROTECTED_PORTS_OPTION "\"",
                   (long long)port, (long long)port);
}

void protected_ports_warn_theft(const struct client *client)
{
    if (client_is_hardened(client) && client->o.max_dynamic_port >= SOURCE_PORT_MIN &&
        client->o.min_dynamic_port <= SOURCE_PORT_MAX)
        log_warn(CLIENT_LOG,
                 "jobs can receive the requests for high dynamic ports of other jobs: "
                 "lower client.max_dynamic_port",
                 "highest_safe_port", LOG_INT(SOURCE_PORT_MIN - 1), NULL);
}

/* Appends the ports that the programs behind plugins have reported. */
static void node_append_api_ports(const struct client *client, nomad_strings *texts,
                                  struct nm_arena *arena)
{
    const nomad_map *attributes =
        client->node.desc ? &client->node.desc->attributes : NULL;

    for (uint32_t i = 0; attributes && i < attributes->n; i++) {
        char *rest;

        if (!nm_has_suffix(attributes->k[i], ".api_ports"))
            continue;
        rest = nm_arena_str(arena, attributes->v[i]);
        for (const char *port; (port = strtok_r(rest, " ", &rest));)
            nm_strings_push(arena, texts, port);
    }
}

nm_ints protected_ports_list_apis(const struct client *client, const char *namespace,
                                  struct nm_arena *arena)
{
    nomad_strings items, texts = { 0 };
    nm_ints ports = { 0 };

    if (client->cloud == CLOUD_NONE || client_allows_metadata(client, namespace))
        return ports;
    items = option_split(&client->o.options, arena);
    if (client->plugins)
        texts = plugins_list_api_ports(client->plugins, arena);
    node_append_api_ports(client, &texts, arena);
    ports.v = NM_GET_N(arena, texts.n + 1, int64_t);
    for (uint32_t i = 0; i < texts.n; i++) {
        int64_t port = port_parse(texts.v[i]);
        /* Tasks must still reach the web servers of other machines. */
        bool is_of_web = port == 80 || port == 443;

        if (port && !is_of_web && !port_is_exempt(&items, port) &&
            !protected_ports_contain(&ports, port))
            ports.v[ports.n++] = port;
    }
    return ports;
}

nm_ints protected_ports_list(const struct client *client, struct nm_arena *arena)
{
    const struct client_options *options = &client->o;
    nomad_strings items = option_split(&options->options, arena), texts = { 0 };
    nm_ints ports = { 0 };

    if (client->plugins) /* A client that stops has closed its plugins. */
        texts = plugins_list_local_ports(client->plugins, arena);
    for (uint32_t i = 0; i < items.n; i++)
        nm_strings_push(arena, &texts, items.v[i]);
    ports.v = NM_GET_N(arena, NM_COUNT(options->agent_ports) + texts.n, int64_t);
    for (size_t i = 0; i < NM_COUNT(options->agent_ports); i++)
        if (options->agent_ports[i])
            ports.v[ports.n++] = options->agent_ports[i];
    for (uint32_t i = 0; i < texts.n; i++) {
        int64_t port = port_parse(texts.v[i]);

        if (port && !port_is_exempt(&items, port) &&
            !protected_ports_contain(&ports, port))
            ports.v[ports.n++] = port;
    }
    return ports;
}
