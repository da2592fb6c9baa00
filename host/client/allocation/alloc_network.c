/* SPDX-License-Identifier: Apache-2.0 */
/* Creates the network namespace of a group (docs/reference/JOB.md). All tasks of the
 * group share it, whatever their drivers are. It exists until the allocation ends, also
 * while the agent restarts. The mode of the network decides what it contains:
 *
 *   none      only the interface lo
 *   bridge    an interface eth0 behind the node's address; node ports are forwarded
 *   P/NAME    what the network plugin P creates, or delegates to the launcher
 *   host      there is no namespace
 *
 * The launcher creates and removes namespaces. It records them in the data directory, so
 * that the next start removes those that a killed agent has left. */
#include <dirent.h>
#include <unistd.h>

#include "base/text/strings.h"
#include "client/allocation/allocation.h"
#include "client/network/providers.h"
#include "client/network/network.h"
#include "client/network/transparent.h"
#include "client/state/protected_ports.h"
#include "client/task/task_run.h"
#include "plugin/facts.h"

#define DNS_BYTES_MAX (64u << 10) /* Each report to the servers contains this block. */

/* Returns the plugin that the mode names, or NULL. */
static struct plugin *alloc_network_find_plugin(const struct alloc_runner *alloc)
{
    const char *mode = alloc_network_config(alloc)->mode;
    _cleanup_free_ char *name = nm_asprintf("%.*s", (int)strcspn(mode, "/"), mode);

    if (!network_mode_has_plugin(mode) || !alloc->client->plugins)
        return NULL;
    return plugins_find(alloc->client->plugins, NOMAD_NETWORK, name);
}

static const struct nm_network_resource *
alloc_network_interpolate(struct alloc_runner *alloc, struct nm_arena *arena)
{
    return task_env_replace_fields(alloc_env(alloc, arena), arena,
                                   &nm_network_resource_schema,
                                   alloc_network_config(alloc));
}

/* The servers have limited the text only before its variables were replaced. */
static bool dns_is_too_large(const struct nm_dns_config *dns)
{
    _cleanup_(nm_buf_done) struct nm_buf encoded = { 0 };

    if (dns)
        nm_msgpack_encode(&nm_dns_config_schema, dns, &encoded);
    return encoded.n > DNS_BYTES_MAX;
}

/* ---- addresses --------------------------------------------------------------------- */
void alloc_network_add_address(struct alloc_runner *alloc, const char *ip)
{
    const struct nm_network_resource *network = alloc_network_config(alloc);
    struct nm_alloc_network_status *status = alloc->network;

    if (nm_empty(ip) || !network ||
        !(nm_streq(network->mode, "bridge") || network_mode_has_plugin(network->mode)))
        return;
    if (!status) {
        _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

        network = alloc_network_interpolate(alloc, arena);
        status = alloc->network = NM_MAKE(nm_alloc_network_status);
        status->interface_name = "eth0";
        if (network->dns && !dns_is_too_large(network->dns))
            status->dns = NM_COPY(nm_arena_of(status), nm_dns_config, network->dns);
    }
    *(strchr(ip, ':') ? &status->address_ipv6 : &status->address) =
        nm_arena_str(nm_arena_of(status), ip);
}

void alloc_network_set_dns(struct alloc_runner *alloc, const char *json)
{
    _cleanup_unref_ struct nm_dns_config *dns = NULL;

    if (!alloc->network || alloc_network_config(alloc)->dns || nm_empty(json))
        return;
    dns = NM_MAKE(nm_dns_config);
    if (nm_json_decode(&nm_dns_config_schema, dns, json, strlen(json), NM_JSON_FULL,
                       nm_arena_of(dns), NM_UNREAD) == 0 &&
        dns->servers.n)
        alloc->network->dns = NM_COPY(nm_arena_of(alloc->network), nm_dns_config, dns);
}

/* Parses "172.26.64.2 fd00::2"; "-" means no address. */
static void alloc_network_parse_addresses(struct alloc_runner *alloc,
                                          const struct launcher_answer *answer)
{
    char ip[2][64];
    char text[160];

    snprintf(text, sizeof text, "%.*s", (int)answer->n,
             answer->n ? (const char *)answer->data : "");
    if (sscanf(text, "%63s %63s", ip[0], ip[1]) != 2)
        return;
    for (int i = 0; i < 2; i++)
        if (!nm_streq(ip[i], "-"))
            alloc_network_add_address(alloc, ip[i]);
}

/* ---- ports of the node ------------------------------------------------------------- */
/* Returns a port of `holder` that `alloc` needs, or NULL. `wanted` has the ports of
 * `alloc` by name. As in the scheduler, ignore_collision of the later allocation lets
 * both use a port. A forwarded port is never shared: its rule takes all connections. */
static const struct node_port *alloc_find_collision(const struct alloc_runner *alloc,
                                                    struct nm_map *wanted,
                                                    const struct alloc_runner *holder,
                                                    struct nm_arena *arena)
{
    uint64_t own_index = alloc->alloc->create_index;
    uint64_t holder_index = holder->alloc->create_index;
    bool is_forwarded = alloc_has_own_network(alloc) || alloc_has_own_network(holder);
    nm_list ports = alloc_list_ports(holder, arena);

    for (uint32_t i = 0; i < ports.n; i++) {
        const struct node_port *held = ports.v[i], *own = nm_map_get(wanted, held->name);
        bool is_shared = own && ((own->is_shared && held->is_shared) ||
                                 (own->ignores_collision && own_index >= holder_index) ||
                                 (held->ignores_collision && holder_index >= own_index));

        if (own && (is_forwarded || !is_shared))
            return held;
    }
    return NULL;
}

/* Returns a port of a stopping allocation of another namespace whose number `alloc` needs
 * at any address, or NULL. A holder that keeps running was placed under other rules, and
 * the wait for it would not end. */
static const struct node_port *
alloc_find_foreign_number(const struct alloc_runner *alloc, struct nm_map *wanted,
                          const struct alloc_runner *holder, struct nm_arena *arena)
{
    nm_list ports;

    if (!alloc_is_stopped_by_servers(holder) ||
        nm_streq(alloc->alloc->namespace, holder->alloc->namespace) ||
        client_assigns_ports_per_address(alloc->client))
        return NULL;
    ports = alloc_list_ports(holder, arena);
    for (uint32_t i = 0; i < ports.n; i++) {
        const struct node_port *held = ports.v[i];
        const struct node_port *own = nm_map_get(wanted, strrchr(held->name, ':'));

        if (own && !(own->is_shared && held->is_shared))
            return held;
    }
    return NULL;
}

static void alloc_report_port_wait(struct alloc_runner *alloc,
                                   const struct alloc_runner *holder,
                                   const struct node_port *port)
{
    _cleanup_free_ char *text = nm_asprintf(
        "Allocation %.8s still uses %s. The task starts when that allocation has ended",
        holder->id, port->name);

    for (size_t i = 0; i < alloc->tasks_n; i++)
        task_runner_message(alloc->tasks[i], "Waiting for port", text);
}

/* Returns true if the allocation must wait because another namespace retains one of its
 * ports. `wanted` has these ports by name, and `numbers` by number. */
static bool alloc_wait_for_retained_port(struct alloc_runner *alloc,
                                         struct nm_map *wanted, struct nm_map *numbers,
                                         struct nm_arena *arena)
{
    bool is_per_address = client_assigns_ports_per_address(alloc->client);
    nm_list ports = retained_ports_list(alloc->client, arena);

    for (uint32_t i = 0; i < ports.n; i++) {
        const struct retained_port *retained = ports.v[i];
        const char *name = retained->port.name;

        if (nm_streq(retained->namespace, alloc->alloc->namespace) ||
            !(is_per_address ? nm_map_get(wanted, name)
                             : nm_map_get(numbers, strrchr(name, ':'))))
            continue;
        retained_port_await(retained, alloc);
        for (size_t k = 0; retained->cause && k < alloc->tasks_n; k++)
            task_runner_message(
                alloc->tasks[k], "Waiting for port",
                nm_arena_printf(arena, "Requests for another namespace can reach %s: %s",
                                name, retained->cause));
        return true;
    }
    return false;
}

/* The scheduler can assign the port of a stopping allocation (alloc_wait.c), but that
 * allocation receives the connections until it has ended. An allocation that waits holds
 * no ports, and one that holds ports never waits, so waits cannot form a cycle. */
bool alloc_network_must_wait(struct alloc_runner *alloc)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_map_freep) struct nm_map *wanted = nm_map_new();
    _cleanup_(nm_map_freep) struct nm_map *numbers = nm_map_new(); /* keys like ":80" */
    nm_list ports = alloc_list_ports(alloc, arena);

    if (alloc->holds_ports || !ports.n)
        return false;
    for (uint32_t i = 0; i < ports.n; i++) {
        struct node_port *port = ports.v[i];

        nm_map_put(wanted, port->name, port);
        nm_map_put(numbers, strrchr(port->name, ':'), port);
    }
    for (struct nm_map_iter iter = { 0 }; nm_map_next(alloc->client->allocs, &iter);) {
        struct alloc_runner *holder = iter.val;
        const struct node_port *port;

        if (!holder->holds_ports)
            continue;
        port = alloc_find_collision(alloc, wanted, holder, arena);
        if (!port)
            port = alloc_find_foreign_number(alloc, numbers, holder, arena);
        if (!port)
            continue;
        alloc_wait_for(alloc, holder);
        if (holder->phase != ALLOC_DEAD) /* the removal of a network is short */
            alloc_report_port_wait(alloc, holder, port);
        return true;
    }
    return alloc_wait_for_retained_port(alloc, wanted, numbers, arena);
}

/* ---- creation ---------------------------------------------------------------------- */
/* Returns a struct nomad_network_port for each port of the group. */
static nomad_blocks alloc_network_list_forwards(const struct alloc_runner *alloc,
                                                struct nm_arena *arena)
{
    const struct nm_allocated_resources *resources = alloc->alloc->allocated_resources;
    uint32_t count = resources && resources->shared ? resources->shared->ports.n : 0;
    nm_list ports = { 0 };

    for (uint32_t i = 0; i < count; i++) {
        const struct nm_allocated_port_mapping *mapping = resources->shared->ports.v[i];
        struct nomad_network_port *port = NM_GET(arena, struct nomad_network_port);

        port->host_ip = mapping->host_ip;
        port->host_port = mapping->value;
        port->group_port = mapping->to > 0 ? mapping->to : mapping->value;
        nm_list_push(arena, &ports, port);
    }
    return (nomad_blocks){ ports.n, ports.v };
}

static const char *const *forwards_format(nomad_blocks ports, struct nm_arena *arena)
{
    const char **lines = NM_GET_N(arena, ports.n + 1, const char *);

    for (uint32_t i = 0; i < ports.n; i++) {
        const struct nomad_network_port *port = ports.v[i];

        lines[i] =
            nm_arena_printf(arena, "%s %lld %lld", port->host_ip,
                            (long long)port->host_port, (long long)port->group_port);
    }
    return lines;
}

/* Returns -EADDRINUSE if the allocation has a port of the agent, a protected port, a
 * closed port below 1024, or a port whose requests other jobs can receive. */
static int alloc_network_check_ports(const struct alloc_runner *alloc,
                                     struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct client_options *options = &alloc->client->o;
    nm_list ports = alloc_list_ports(alloc, arena);
    nm_ints denied = { 0 };

    if (ports.n && !client_allows_metadata(alloc->client, alloc->alloc->namespace))
        denied = protected_ports_list(alloc->client, arena);
    for (uint32_t i = 0; i < ports.n; i++) {
        const struct node_port *port = ports.v[i];

        for (size_t j = 0; j < NM_COUNT(options->agent_ports); j++)
            if (port->number == options->agent_ports[j])
                return nm_fail(reterr, -EADDRINUSE,
                               "the agent of this node listens on port %lld: choose "
                               "another port",
                               (long long)port->number);
        if (protected_ports_contain(&denied, port->number))
            return nm_fail(reterr, -EADDRINUSE,
                           "port %lld is reserved for a service of this node: choose "
                           "another port, or add \"!%lld\" to the client's option "
                           "\"" PROTECTED_PORTS_OPTION "\"",
                           (long long)port->number, (long long)port->number);
        if (protected_ports_check_low(alloc->client, alloc->alloc->namespace,
                                      port->number, reterr) < 0 ||
            protected_ports_check_theft(alloc->client, port->number, reterr) < 0)
            return -EADDRINUSE;
    }
    return 0;
}

/* Returns the driver of the group's tasks that creates the namespace itself, or NULL. */
static struct plugin *alloc_network_find_driver(const struct alloc_runner *alloc)
{
    for (size_t i = 0; i < alloc->tasks_n; i++) {
        struct plugin *plugin = task_driver(alloc->tasks[i]);

        if (plugin && plugin_driver_flags(plugin) & NOMAD_GROUP_NETWORK)
            return plugin;
    }
    return NULL;
}

static struct launcher_network alloc_network_describe(const struct alloc_runner *alloc,
                                                      nomad_blocks forwards,
                                                      struct nm_arena *arena)
{
    const struct client_options *options = &alloc->client->o;
    struct launcher_network network = { .name = alloc->id };

    if (nm_streq(alloc_network_config(alloc)->mode, "bridge")) {
        network.bridge = options->bridge_name;
        network.net = options->bridge_net;
        network.net6 = options->bridge_net6;
        network.hairpin = options->bridge_hairpin;
        network.ports = forwards_format(forwards, arena);
        network.is_hardened = client_is_hardened(alloc->client);
    }
    network.redirects = transparent_make_rules(alloc, arena);
    return network;
}

static void alloc_network_send_launcher(struct alloc_runner *alloc, const char *from,
                                        launcher_cb *cb)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct launcher_network network =
        alloc_network_describe(alloc, alloc_network_list_forwards(alloc, arena), arena);

    network.from = from;
    launcher_create_netns(alloc->client->launcher, &network, cb, alloc);
}

struct alloc_network_request {
    struct alloc_runner *alloc;
    launcher_cb *cb;
};

static void alloc_network_on_driver_created(const struct nm_error *error,
                                            const char *path, void *arg)
{
    struct alloc_network_request request = *(struct alloc_network_request *)arg;
    struct launcher_answer failed = { .code = error ? error->code : 0,
                                      .error = error ? error->what : "",
                                      .fd = -1 };

    free(arg);
    if (error)
        request.cb(&failed, request.alloc);
    else
        alloc_network_send_launcher(request.alloc, path, request.cb);
}

static void alloc_network_request(struct alloc_runner *alloc, launcher_cb *cb)
{
    struct plugin *maker = alloc_network_find_driver(alloc);
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct alloc_network_request *request;

    alloc_request_begin(alloc);
    if (!maker) {
        alloc_network_send_launcher(alloc, NULL, cb);
        return;
    }
    request = nm_alloc(sizeof *request);
    *request = (struct alloc_network_request){ alloc, cb };
    driver_network_create(maker, alloc->id,
                          alloc_network_interpolate(alloc, arena)->hostname,
                          alloc_network_on_driver_created, request);
}

/* Saves and registers the address, which a restart of the machine can change. */
static void alloc_network_publish(struct alloc_runner *alloc)
{
    if (alloc->phase != ALLOC_RUNNING || alloc->detached)
        return;
    alloc_runner_save(alloc);
    if (alloc->services)
        alloc_services_update(alloc);
}

static void alloc_network_on_delegated(const struct launcher_answer *answer, void *arg)
{
    struct alloc_runner *alloc = arg;
    _cleanup_free_ char *text = nm_asprintf("%.*s", (int)answer->n, nm_s(answer->data));

    alloc_network_parse_addresses(alloc, answer);
    alloc_network_set_dns(alloc, strchr(text, '{'));
    alloc->lacks_forwarding = answer->code < 0 || strstr(text, " unforwarded");
    alloc_network_publish(alloc);
    alloc_request_end(alloc, answer->code, answer->error);
}

static struct launcher_delegation
alloc_network_describe_delegation(const struct alloc_runner *alloc,
                                  const struct network_connection *connection,
                                  nomad_blocks forwards, struct nm_arena *arena)
{
    const char **arguments = NM_GET_N(arena, connection->arguments.n + 1, const char *);
    const struct launcher_delegation request = {
        .netns = alloc->id,
        .network = connection->delegate,
        .config_dir = alloc->client->o.cni_config_dir,
        .path = alloc->client->o.cni_path,
        .args = arguments,
        .ports = forwards_format(forwards, arena),
        .only_unused_ports = client_is_hardened(alloc->client),
    };

    for (uint32_t i = 0; i < connection->arguments.n; i++)
        arguments[i] = connection->arguments.v[i];
    return request;
}

static void alloc_network_delegate(struct alloc_runner *alloc,
                                   const struct network_connection *connection)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct launcher_delegation request = alloc_network_describe_delegation(
        alloc, connection, alloc_network_list_forwards(alloc, arena), arena);

    launcher_delegate_netns(alloc->client->launcher, &request, alloc_network_on_delegated,
                            alloc);
}

static void alloc_network_set_connection(struct alloc_runner *alloc,
                                         const struct network_connection *connection)
{
    struct nm_arena *arena;

    for (uint32_t i = 0; i < connection->addresses.n; i++)
        alloc_network_add_address(alloc, connection->addresses.v[i]);
    if (!alloc->network || alloc_network_config(alloc)->dns ||
        !connection->name_servers.n)
        return;
    arena = nm_arena_of(alloc->network);
    alloc->network->dns = NM_NEW(arena, nm_dns_config);
    for (uint32_t i = 0; i < connection->name_servers.n; i++)
        nm_strings_push(arena, &alloc->network->dns->servers,
                        connection->name_servers.v[i]);
}

static void alloc_network_on_abandoned(const struct launcher_answer *answer, void *alloc)
{
    (void)answer;
    alloc_request_end(alloc, -ECANCELED, NULL);
}

static void alloc_network_on_connected(const struct nm_error *error,
                                       const struct network_connection *connection,
                                       void *arg)
{
    struct alloc_runner *alloc = arg;

    if (error && alloc->detached) {
        /* The agent stops. The next one would regard the namespace as connected. */
        launcher_remove_netns(alloc->client->launcher, alloc->id,
                              alloc_network_on_abandoned, alloc);
    } else if (error) {
        alloc_request_end(alloc, error->code, error->what);
    } else if (!nm_empty(connection->delegate)) {
        alloc_network_delegate(alloc, connection);
    } else {
        alloc_network_set_connection(alloc, connection);
        alloc_network_publish(alloc);
        alloc_request_end(alloc, 0, NULL);
    }
}

static struct plugin_request *
alloc_network_call_plugin(struct alloc_runner *alloc, alloc_connection_cb *cb, void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct nm_network_resource *config = alloc_network_config(alloc);
    struct plugin *plugin = alloc_network_find_plugin(alloc);
    const struct nomad_network_request request = {
        .network = strchr(config->mode, '/') + 1,
        .netns = nm_arena_printf(arena, "/var/run/netns/%s", alloc->id),
        .region = alloc->client->o.region,
        .ns = alloc->alloc->namespace,
        .job_id = alloc->alloc->job_id,
        .group = alloc->alloc->task_group,
        .alloc_id = alloc->id,
        .args = config->cni ? config->cni->args : (nomad_map){ 0 },
        .ports = alloc_network_list_forwards(alloc, arena),
    };

    return plugin_network_connect(plugin, &request, cb, arg);
}

static void alloc_network_connect(struct alloc_runner *alloc)
{
    struct nm_error error = { 0 };

    if (alloc_network_find_plugin(alloc)) {
        alloc_network_call_plugin(alloc, alloc_network_on_connected, alloc);
        return;
    }
    nm_fail(&error, -ENOENT, "the network plugin for the mode '%s' is not installed",
            alloc_network_config(alloc)->mode);
    alloc_network_on_connected(&error, NULL, alloc);
}

static void alloc_network_on_created(const struct launcher_answer *answer, void *arg)
{
    struct alloc_runner *alloc = arg;

    alloc_network_parse_addresses(alloc, answer);
    if (answer->code == 0 && network_mode_has_plugin(alloc_network_config(alloc)->mode))
        alloc_network_connect(alloc);
    else
        alloc_request_end(alloc, answer->code, answer->error);
}

/* Checks the arguments that a job passes to the programs of a network, which run as root.
 * If the agent is not root, the launcher does this with the line cni_args of its policy.
 */
static int alloc_network_check_arguments(struct alloc_runner *alloc,
                                         struct nm_error *reterr)
{
    const struct nm_network_resource *config = alloc_network_config(alloc);
    const char *allowed = client_option(alloc->client, "network.args", NULL, "");

    if (geteuid() != 0 || !client_is_hardened(alloc->client) || !config || !config->cni ||
        !network_mode_has_plugin(config->mode) || nm_comma_list_has(allowed, "*", 1))
        return 0;
    for (uint32_t i = 0; i < config->cni->args.n; i++) {
        const char *name = config->cni->args.k[i];

        if (!nm_has_prefix(name, "NOMAD_") &&
            !nm_comma_list_has(allowed, name, strlen(name)))
            return nm_fail(reterr, -EPERM,
                           "the network argument '%.100s' is not allowed: add it to the "
                           "client's option \"network.args\"",
                           name);
    }
    return 0;
}

int alloc_network_check(struct alloc_runner *alloc, struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct nm_network_resource *network = alloc_network_config(alloc);
    int code = 0;

    if (network && network->dns &&
        dns_is_too_large(alloc_network_interpolate(alloc, arena)->dns))
        return nm_fail(reterr, NM_EINVALID,
                       "with the values of its variables, the dns block has more than %u "
                       "bytes; shorten it",
                       DNS_BYTES_MAX);
    /* Container engines also forward ports in the node's network. */
    if (alloc_has_own_network(alloc) || client_is_hardened(alloc->client))
        code = alloc_network_check_ports(alloc, reterr);
    if (code < 0 || !alloc_has_own_network(alloc))
        return code;
    code = alloc_network_check_arguments(alloc, reterr);
    return code < 0 ? code : transparent_check(alloc, reterr);
}

/* Returns true if the launcher could mistake a task for a service of the machine. Only a
 * launcher with a policy recognizes the users of the tasks that it has started. For a
 * hardened client, their control groups must also have a filter. */
static bool alloc_can_resemble_service(const struct alloc_runner *alloc)
{
    bool lacks_filter = client_is_hardened(alloc->client) &&
                        client_allows_metadata(alloc->client, alloc->alloc->namespace);

    for (size_t i = 0; i < alloc->tasks_n; i++) {
        const struct nm_value *config = alloc->tasks[i]->task->config;
        const struct plugin *driver = task_driver(alloc->tasks[i]);
        bool is_recognized = geteuid() != 0 && driver && plugin_is_described(driver) &&
                             plugin_driver_isolation(driver) == NOMAD_FS_CHROOT;

        if ((config && nm_value_get(config, "network_mode")) ||
            (!alloc_has_own_network(alloc) && (!is_recognized || lacks_filter)))
            return true;
    }
    return false;
}

/* Returns the forwarded ports on which a present listener makes the update fail. These
 * are the static ports that no other allocation can release. The tasks of the same job
 * can also release ports that they have not declared. */
static nomad_blocks alloc_network_list_new_forwards(const struct alloc_runner *alloc,
                                                    struct nm_arena *arena)
{
    const nm_list *reserved = &alloc_network_config(alloc)->reserved_ports;
    nomad_blocks forwards = alloc_network_list_forwards(alloc, arena);
    bool *is_new = NM_GET_N(arena, UINT16_MAX + 1, bool);
    uint32_t count = 0;

    for (uint32_t i = 0; i < reserved->n; i++)
        is_new[(uint16_t)NM_AT(nm_port, *reserved, i)->value] = true;
    for (struct nm_map_iter iter = { 0 };
         reserved->n && nm_map_next(alloc->client->allocs, &iter);) {
        const struct alloc_runner *other = iter.val;
        nm_list held;

        if (other->phase < ALLOC_RUNNING || other->phase >= ALLOC_DEAD)
            continue;
        if (nm_streq(other->alloc->job_id, alloc->alloc->job_id) &&
            alloc_can_resemble_service(other))
            return (nomad_blocks){ 0 };
        held = alloc_list_ports(other, arena);
        for (uint32_t i = 0; i < held.n; i++)
            is_new[(uint16_t)((struct node_port *)held.v[i])->number] = false;
    }
    for (uint32_t i = 0; i < forwards.n; i++)
        if (is_new[(uint16_t)((struct nomad_network_port *)forwards.v[i])->host_port])
            forwards.v[count++] = forwards.v[i];
    return (nomad_blocks){ count, forwards.v };
}

void alloc_network_check_policy(struct alloc_runner *alloc, launcher_cb *cb, void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct launcher_network network = alloc_network_describe(
        alloc, alloc_network_list_new_forwards(alloc, arena), arena);
    const struct plugin *driver = alloc_network_find_driver(alloc);

    if (driver) /* Only the start knows the path of the driver's namespace. */
        network.from = plugin_policy_name(driver);
    launcher_check_netns(alloc->client->launcher, &network, cb, arg);
}

struct plugin_request *alloc_network_predict(struct alloc_runner *alloc,
                                             alloc_connection_cb *cb, void *arg)
{
    const struct plugin *plugin = alloc_network_find_plugin(alloc);

    if (!plugin || !plugin_has_fact(plugin, FACT_USES, "dry_run"))
        return NULL;
    return alloc_network_call_plugin(alloc, cb, arg);
}

void alloc_network_check_delegation(struct alloc_runner *alloc,
                                    const struct network_connection *connection,
                                    launcher_cb *cb, void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct launcher_delegation request = alloc_network_describe_delegation(
        alloc, connection, alloc_network_list_new_forwards(alloc, arena), arena);

    request.is_dry_run = true;
    launcher_delegate_netns(alloc->client->launcher, &request, cb, arg);
}

void alloc_network_create(struct alloc_runner *alloc,
                          void (*done)(struct alloc_runner *alloc))
{
    struct nm_error error = { 0 };
    int code = alloc_network_check(alloc, &error);

    if (code == 0 && !alloc_has_own_network(alloc)) {
        done(alloc);
        return;
    }
    alloc->pending_done = done;
    if (code < 0) {
        alloc_request_begin(alloc);
        alloc_request_end(alloc, error.code, error.what);
        return;
    }
    alloc_network_request(alloc, alloc_network_on_created);
}

static void alloc_network_on_restored(const struct launcher_answer *answer, void *arg)
{
    struct alloc_runner *alloc = arg;

    if (answer->code < 0)
        log_warn(CLIENT_LOG, "the network of an allocation cannot be restored",
                 "alloc_id", alloc->id, "reason", answer->error, NULL);
    alloc_network_parse_addresses(alloc, answer);
    alloc_network_publish(alloc);
    /* The namespace was created again because the machine has restarted. */
    if (answer->code == 0 && network_mode_has_plugin(alloc_network_config(alloc)->mode) &&
        memmem(answer->data, answer->n, "made", 4))
        alloc_network_connect(alloc);
    else
        alloc_request_end(alloc, 0, NULL);
}

/* Checks the network after a restart of the agent. After a restart of the machine, the
 * launcher creates it again. */
void alloc_network_restore(struct alloc_runner *alloc)
{
    if (alloc_has_own_network(alloc))
        alloc_network_request(alloc, alloc_network_on_restored);
}

/* ---- removal ----------------------------------------------------------------------- */
static void alloc_network_on_removed(const struct launcher_answer *answer, void *arg)
{
    struct alloc_runner *alloc = arg;

    struct plugin *maker = alloc_network_find_driver(alloc);

    if (answer->code < 0)
        log_warn(CLIENT_LOG, "cannot remove a network namespace", "alloc_id", alloc->id,
                 "reason", answer->error, NULL);
    if (maker)
        driver_network_remove(maker, alloc->id);
    alloc_runner_release_ports(alloc);
    alloc_request_end(alloc, 0, NULL);
}

static void alloc_network_on_disconnected(const struct nm_error *error,
                                          const struct plugin_nothing *response,
                                          void *arg)
{
    struct alloc_runner *alloc = arg;

    (void)response;
    if (error && !alloc->client->plugins && !alloc->client->o.dev) {
        /* The agent stops. The next one finds the namespace, and repeats the call. */
        alloc_request_end(alloc, 0, NULL);
        return;
    }
    if (error && error->code != -ENOTSUP)
        log_warn(CLIENT_LOG, "cannot disconnect a network namespace", "alloc_id",
                 alloc->id, "reason", error->what, NULL);
    launcher_remove_netns(alloc->client->launcher, alloc->id, alloc_network_on_removed,
                          alloc);
}

void alloc_network_remove(struct alloc_runner *alloc)
{
    struct plugin *plugin;

    if (!alloc_has_own_network(alloc)) {
        alloc_runner_release_ports(alloc);
        return;
    }
    alloc_request_begin(alloc);
    plugin = alloc_network_find_plugin(alloc);
    if (plugin && plugin_network_disconnects(plugin))
        plugin_network_disconnect(plugin, &(struct network_release){ alloc->id },
                                  alloc_network_on_disconnected, alloc);
    else
        alloc_network_on_disconnected(NULL, NULL, alloc);
}

void client_networks_remove_orphans(struct client *client)
{
    _cleanup_free_ char *path =
        nm_asprintf("%s/networks", nm_s(client->o.plugins.data_dir));
    DIR *dir = opendir(path);

    for (struct dirent *entry; dir && (entry = readdir(dir));) {
        struct alloc_runner *alloc = nm_map_get(client->allocs, entry->d_name);

        if (alloc && alloc->phase == ALLOC_DEAD) {
            alloc->holds_ports = true;
            alloc_network_remove(alloc);
        } else if (!alloc && nm_is_uuid(entry->d_name)) {
            network_providers_release(client, entry->d_name);
            launcher_remove_netns(client->launcher, entry->d_name, NULL, NULL);
        }
    }
    if (dir)
        closedir(dir);
}
