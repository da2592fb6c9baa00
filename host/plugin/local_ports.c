/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the ports of this machine to which plugins connect (config.h).
 *
 * The ports are derived from the names of settings, so a new plugin with a setting such
 * as `address` needs no code here. Host names are not resolved. */
#include <limits.h>
#include <unistd.h>

#include "base/destination.h"
#include "base/text/url.h"
#include "plugin/config.h"
#include "plugin/facts.h"
#include "plugin/internal.h"

/* A setting names a service if its name ends with one of these texts. */
static const char *const address_names[] = { "address", "url", "endpoint", "endpoints",
                                             "server" };

struct port_search {
    struct nm_arena *arena;
    enum plugin_fact fact; /* FACT_LOCAL_PORTS or FACT_API_PORTS */
    nomad_strings found;
};

static bool host_is_local(const char *host, struct nm_arena *arena)
{
    const char *loopback = NM_LOOPBACK_NETWORKS;
    char own_name[HOST_NAME_MAX + 1];
    struct nm_ip address, network;
    struct nm_ifaces interfaces;

    if (nm_ip_parse(host, &address) < 0)
        return !*host || nm_strcaseeq(host, "localhost") ||
               (gethostname(own_name, sizeof own_name) == 0 &&
                nm_strcaseeq(host, own_name));
    while (nm_networks_next(&loopback, &network))
        if (nm_ip_contains(&network, &address))
            return true;
    nm_ifaces_read(arena, &interfaces);
    for (size_t i = 0; i < interfaces.n; i++)
        if (interfaces.v[i].ip.width == address.width &&
            interfaces.v[i].ip.addr == address.addr)
            return true;
    return false;
}

/* Adds the port of [SCHEME://][USER@]HOST[:PORT][/PATH] if the host is this machine. */
static void search_visit_address(struct port_search *search, const char *address)
{
    const char *rest = address, *scheme = "", *port;
    char *host, *colon;
    int64_t number;

    if (strstr(address, "://"))
        scheme = nm_url_read_scheme(search->arena, address, &rest);
    host = nm_arena_strn(search->arena, rest, strcspn(rest, "/?#"));
    if (strchr(host, '@'))
        host = strrchr(host, '@') + 1;
    colon = strrchr(host, ':');
    if (colon && !strchr(colon, ']')) {
        *colon = 0;
        port = colon + 1;
    } else if (nm_strcaseeq(scheme, "http")) {
        port = "80";
    } else if (nm_strcaseeq(scheme, "https")) {
        port = "443";
    } else {
        return;
    }
    host[strcspn(host, "]")] = 0;
    if (nm_parse_i64(port, &number) == 0 && number > 0 && number <= UINT16_MAX &&
        host_is_local(host + (*host == '['), search->arena))
        nm_strings_push(search->arena, &search->found, port);
}

static void search_visit_setting(struct port_search *search, const char *name,
                                 const struct nm_value *value)
{
    for (size_t i = 0; value->type == NM_STRING && i < NM_COUNT(address_names); i++)
        if (nm_has_suffix(name, address_names[i]) &&
            (search->fact == FACT_LOCAL_PORTS || nm_streq(name, "address")))
            search_visit_address(search, value->s);
    for (size_t i = 0; value->type == NM_LIST && i < value->n; i++)
        search_visit_setting(search, name, value->v[i]);
    for (size_t i = 0; value->type == NM_MAP && i < value->n; i++)
        search_visit_setting(search, value->k[i], value->v[i]);
}

static nomad_strings plugins_list_ports(struct plugins *plugins, enum plugin_fact fact,
                                        struct nm_arena *arena)
{
    struct port_search search = { .arena = arena, .fact = fact };

    NM_LIST_EACH (it, &plugins->all) {
        const struct plugin *plugin = NM_CONTAINER(it, struct plugin, item);
        struct nm_value *settings;
        char *declared;

        if (!plugin->config.n && !plugin_has_settings_block(plugins, plugin))
            continue;
        declared = nm_arena_str(arena, plugin_fact(plugin, fact));
        if (fact == FACT_API_PORTS && !*declared)
            continue;
        for (const char *port; (port = strtok_r(declared, " ", &declared));)
            nm_strings_push(arena, &search.found, port);
        if (plugin->config.n && nm_msgpack_value(plugin->config.p, plugin->config.n,
                                                 arena, &settings, NULL, NM_UNREAD) == 0)
            search_visit_setting(&search, "", settings);
    }
    return search.found;
}

nomad_strings plugins_list_local_ports(struct plugins *plugins, struct nm_arena *arena)
{
    return plugins_list_ports(plugins, FACT_LOCAL_PORTS, arena);
}

nomad_strings plugins_list_api_ports(struct plugins *plugins, struct nm_arena *arena)
{
    return plugins_list_ports(plugins, FACT_API_PORTS, arena);
}

nomad_strings plugin_settings_list_local_ports(const nomad_map *settings,
                                               struct nm_arena *arena)
{
    struct port_search search = { .arena = arena, .fact = FACT_LOCAL_PORTS };

    for (uint32_t i = 0; i < settings->n; i++)
        search_visit_setting(&search, settings->k[i],
                             nm_value_str(arena, settings->v[i]));
    return search.found;
}
