/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the options in the configuration block client { options }. Some values are
 * comma-separated lists. If an option is missing, its older name is used. */
#include "base/text/strings.h"
#include "client/state/state.h"

static const char *const default_options[][2] = {
#define D(key, value) { key, value },
#include "jobspec/node_options.tbl.h"
#undef D
};

const char *client_option(const struct client *client, const char *name,
                          const char *older, const char *otherwise)
{
    const char *value = nm_map_value(&client->o.options, name);

    if (!value && older)
        value = nm_map_value(&client->o.options, older);
    for (size_t i = 0; !value && i < NM_COUNT(default_options); i++)
        if (nm_streq(default_options[i][0], name))
            value = default_options[i][1];
    return value ? value : otherwise;
}

bool client_is_hardened(const struct client *client)
{
    const char *value = client_option(client, "driver.hardened", NULL, "false");

    return !nm_strcaseeq(value, "false") && !nm_streq(value, "0");
}

bool client_assigns_ports_per_address(const struct client *client)
{
    return !client_is_hardened(client) ||
           nm_streq(client_option(client, "ports.per_address", NULL, ""), "true");
}

static bool list_allows_namespace(const struct client *client, const char *allowed,
                                  const char *namespace)
{
    return !client_is_hardened(client) || nm_comma_list_has(allowed, "*", 1) ||
           nm_comma_list_has(allowed, namespace, strlen(namespace));
}

static bool option_allows_namespace(const struct client *client, const char *option,
                                    const char *namespace)
{
    return list_allows_namespace(client, client_option(client, option, NULL, ""),
                                 namespace);
}

bool client_allows_node_files(const struct client *client, const char *namespace)
{
    const char *allowed = client_option(client, "node_files.namespaces", NULL, "default");

    return list_allows_namespace(client, allowed, namespace);
}

bool client_allows_writable_proc(const struct client *client, const char *namespace)
{
    const char *allowed =
        client_option(client, "writable_proc.namespaces", NULL, "default");

    return list_allows_namespace(client, allowed, namespace);
}

const char *client_get_preempting_namespaces(const struct client *client)
{
    const char *allowed = client_option(client, "preemption.namespaces", NULL, "default");

    if (!client_is_hardened(client))
        return NULL;
    return *allowed ? allowed : ","; /* An empty attribute counts as a missing one. */
}

bool alloc_can_read_node_files(const struct alloc_runner *alloc)
{
    return alloc->client->o.template_any_file &&
           client_allows_node_files(alloc->client, alloc->alloc->namespace);
}

bool client_allows_metadata(const struct client *client, const char *namespace)
{
    return option_allows_namespace(client, "metadata.namespaces", namespace);
}

bool client_allows_propagation(const struct client *client, const char *namespace)
{
    return option_allows_namespace(client, "propagation.namespaces", namespace);
}

bool client_allows_outer_volumes(const struct client *client, const char *namespace)
{
    return option_allows_namespace(client, "outer_volumes.namespaces", namespace);
}

bool client_allows_shared_templates(const struct client *client, const char *namespace)
{
    return option_allows_namespace(client, "shared_templates.namespaces", namespace);
}

bool client_allows_catalog_token(const struct client *client, const char *catalog,
                                 const char *namespace)
{
    _cleanup_free_ char *option = nm_asprintf("%s.token.namespaces", catalog);

    return option_allows_namespace(client, option, namespace);
}
