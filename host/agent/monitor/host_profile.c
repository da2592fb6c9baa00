/* SPDX-License-Identifier: Apache-2.0 */
/* Methods Agent.Host, Agent.Plugins and Agent.Profile: information about the machine and
 * the process of this agent or another one.
 *
 *   the request names a node    -> node_lookup.c has forwarded it, unless it is this node
 *   the request names a server  -> this one: answer;  another one: forward
 *   otherwise                   -> answer
 *
 *   [I1] A request from another server is answered here and not forwarded again. */
#include "agent/internal.h"

#include <arpa/inet.h>
#include <ifaddrs.h>
#include <sys/statvfs.h>
#include <sys/utsname.h>
#include <unistd.h>

#include "base/node_mounts.h"
#include "plugin/kind_properties.h"

#define DISKS_MAX 64

/* ---- the machine ------------------------------------------------------------------- */
static const char *file_read_text(struct nm_arena *arena, const char *path)
{
    struct nm_buf text = { 0 };
    const char *s = "";

    if (agent_io.read_file(NULL, path, 1u << 20, &text) >= 0 && text.n)
        s = nm_arena_strn(arena, (const char *)text.p, text.n);
    nm_buf_done(&text);
    return s;
}

/* Returns whether the value of an environment variable is known to contain no secret.
 * The answer has only the names of all other variables. */
static bool variable_is_public(const char *name)
{
    static const char *const names[] = {
        "HOME",         "HOSTNAME",      "INVOCATION_ID", "LANG",     "LANGUAGE",
        "LC_ALL",       "LOGNAME",       "NOMAD_FIPS",    "NO_PROXY", "NOTIFY_SOCKET",
        "NOMAD_REGION", "PATH",          "PWD",           "SHELL",    "TERM",
        "SSL_CERT_DIR", "SSL_CERT_FILE", "TMPDIR",        "TZ",       "USER",
    };

    for (size_t i = 0; i < NM_COUNT(names); i++)
        if (nm_streq(name, names[i]))
            return true;
    return false;
}

static void host_get_environment(struct nm_arena *arena, nomad_map *ret)
{
    for (char **e = environ; *e; e++) {
        size_t n = strcspn(*e, "=");
        const char *name = nm_arena_strn(arena, *e, n);
        const char *value = (*e)[n] ? *e + n + 1 : "";

        nm_map_set(arena, ret, name, variable_is_public(name) ? value : "<redacted>");
    }
}

static const char *address_text(struct nm_arena *arena, const struct sockaddr *sockaddr)
{
    char text[INET6_ADDRSTRLEN] = "";

    if (sockaddr && sockaddr->sa_family == AF_INET)
        inet_ntop(AF_INET,
                  &((const struct sockaddr_in *)(const void *)sockaddr)->sin_addr, text,
                  sizeof text);
    else if (sockaddr && sockaddr->sa_family == AF_INET6)
        inet_ntop(AF_INET6,
                  &((const struct sockaddr_in6 *)(const void *)sockaddr)->sin6_addr, text,
                  sizeof text);
    return nm_arena_str(arena, text);
}

static struct nm_value *host_get_network(struct nm_arena *arena)
{
    struct nm_value *all = nm_value_list(arena);
    struct ifaddrs *list = NULL;

    if (getifaddrs(&list) < 0)
        list = NULL;
    for (struct ifaddrs *ifaddrs = list; ifaddrs; ifaddrs = ifaddrs->ifa_next) {
        const char *text = address_text(arena, ifaddrs->ifa_addr);
        bool four = *text && ifaddrs->ifa_addr->sa_family == AF_INET;
        const char *const words[][2] = {
            { "address", text },
            { "host", text },
            { "name", ifaddrs->ifa_name },
            { "netmask", four ? address_text(arena, ifaddrs->ifa_netmask) : "" },
            { "port", "0" },
            { "string", text },
            { "type", four ? "IPv4" : "IPv6" }
        };
        struct nm_value *one;

        if (!*text)
            continue;
        one = nm_value_map(arena);
        for (size_t k = 0; k < NM_COUNT(words); k++)
            nm_value_put(arena, one, words[k][0], nm_value_str(arena, words[k][1]));
        nm_value_add(arena, all, one);
    }
    freeifaddrs(list);
    return all;
}

static void disks_add(struct nm_arena *arena, nm_dict *to, const char *where)
{
    struct nm_disk_usage *usage = NM_NEW(arena, nm_disk_usage);
    struct statvfs fs;

    if (statvfs(where, &fs) < 0)
        return;
    usage->disk_mb = (int64_t)((uint64_t)fs.f_blocks * fs.f_frsize >> 20);
    usage->used_mb = (int64_t)((uint64_t)(fs.f_blocks - fs.f_bfree) * fs.f_frsize >> 20);
    nm_dict_put(arena, to, nm_arena_str(arena, where), usage);
}

/* Adds the root file system, and every other device at its first mount point. */
static void host_get_disks(struct nm_arena *arena, nm_dict *to)
{
    _cleanup_(nm_map_freep) struct nm_map *seen = nm_map_new();
    struct nm_mounts mounts = nm_node_mounts_list(arena);

    disks_add(arena, to, "/");
    for (uint32_t i = 0; i < mounts.n && to->n < DISKS_MAX; i++) {
        const struct nm_mount_row *mount = &mounts.v[i];

        if (nm_mount_is_local_disk(mount) && !nm_map_put(seen, mount->source, seen) &&
            strcmp(mount->point, "/"))
            disks_add(arena, to, mount->point);
    }
}

struct nm_host_data *host_profile_on_host_call(struct nm_arena *arena)
{
    struct nm_host_data *data = NM_NEW(arena, nm_host_data);
    struct utsname utsname = { 0 };

    uname(&utsname);
    data->os = nm_arena_printf(arena, "%s %s %s %s", utsname.sysname, utsname.release,
                               utsname.version, utsname.machine);
    data->network = host_get_network(arena);
    data->resolv_conf = file_read_text(arena, "/etc/resolv.conf");
    data->hosts = file_read_text(arena, "/etc/hosts");
    host_get_environment(arena, &data->environment);
    host_get_disks(arena, &data->disk);
    return data;
}

/* ---- choice of the agent ----------------------------------------------------------- */
/* Returns the server that must answer instead of this agent. Returns NULL if this agent
 * answers, or with an error in *error. */
static struct rpc_caller *host_profile_find_server(struct agent *ag, const char *node,
                                                   const char *server,
                                                   const struct rpc_peer *peer,
                                                   bool stream, struct nm_error *error)
{
    const char *address = ag->server ? server_address(ag->server, server) : NULL;
    struct rpc_caller *to = NULL;

    if (*node && (!ag->client || strcmp(node, client_node_id(ag->client))))
        nm_fail_http(error, stream ? 500 : 404, "%sUnknown node \"%s\"",
                     stream ? "RPC Error:: 404," : "", node);
    else if (*server && !nm_streq(address, ag->set.rpc_advertise)) {
        if (address && !peer->server) /* [I1] */
            to = rpc_link_caller(ag->rpc, address);
        if (!to)
            nm_fail_http(error, stream ? 400 : 500, "unknown Nomad server %s", server);
    }
    return to;
}

bool host_profile_on_stream(struct agent *ag, struct rpc_stream *st, const char *node,
                            const char *server)
{
    struct nm_error error = { 0 };
    struct rpc_caller *to =
        host_profile_find_server(ag, node, server, &st->peer, true, &error);

    if (to)
        rpc_stream_forward(st, to);
    else if (error.code)
        rpc_stream_end(st, &error);
    return to || error.code;
}

/* Forwards or refuses a call, and returns true if it did. Without access control, an
 * agent answers a call for debugging only with enable_debug. */
static bool host_profile_forward_or_refuse(struct agent *ag, struct rpc_call *call,
                                           const char *node, const char *server,
                                           bool is_debugging)
{
    struct nm_error error = { 0 };
    struct rpc_caller *to =
        host_profile_find_server(ag, node, server, &call->peer, false, &error);

    if (to) {
        rpc_call_forward(call, to);
        return true;
    }
    if (!error.code && is_debugging && !ag->cfg->acl->enabled && !ag->cfg->enable_debug)
        nm_fail(&error, NM_EDENIED, "%s", nm_code_text(NM_EDENIED));
    if (error.code)
        rpc_fail(call, &error);
    return error.code != 0;
}

static const char *agent_get_id(const struct agent *ag)
{
    return ag->client ? client_node_id(ag->client) : server_node_id(ag->server);
}

static void host_profile_reply_host(struct rpc_call *call, void *arg)
{
    const struct nm_host_data_request *request = call->req;
    struct nm_host_data_response *response = call->resp;
    struct agent *ag = arg;

    if (host_profile_forward_or_refuse(ag, call, request->node_id, request->server_id,
                                       true))
        return;
    response->agent_id = nm_arena_str(call->arena, agent_get_id(ag));
    response->host_data = host_profile_on_host_call(call->arena);
    rpc_reply(call);
}

static void host_profile_reply_plugins(struct rpc_call *call, void *arg)
{
    const struct nm_host_data_request *request = call->req;
    struct nm_agent_plugins_response *response = call->resp;
    struct plugins *plugins = agent_plugins(arg);
    struct plugin_info info;

    if (host_profile_forward_or_refuse(arg, call, request->node_id, request->server_id,
                                       false))
        return;
    for (size_t i = 0; plugins && plugins_info(plugins, i, &info); i++) {
        const struct nm_plugin_status status = {
            .name = info.name,
            .kind = plugin_kind_text(info.kind),
            .version = info.version,
            .path = info.path,
            .state = info.state,
            .health = info.health,
            .description = info.description,
            .restarts = info.restarts,
        };

        nm_list_push(call->arena, &response->plugins,
                     NM_COPY(call->arena, nm_plugin_status, &status));
    }
    rpc_reply(call);
}

/* ---- the process ------------------------------------------------------------------- */
static bool profile_is_known(const char *type, const char *name)
{
    static const char *const known[] = { "goroutine", "heap",  "allocs",
                                         "block",     "mutex", "threadcreate" };

    for (size_t i = 0; i < NM_COUNT(known); i++)
        if (!strcmp(name, known[i]))
            return true;
    return !strcmp(type, "cpu") || !strcmp(type, "trace");
}

/* Answers with the command line. Profiles of Go's runtime do not exist here. */
static void host_profile_reply(struct rpc_call *call, void *arg)
{
    const struct nm_agent_pprof_request *request = call->req;
    struct nm_agent_pprof_response *response = call->resp;
    struct agent *ag = arg;
    struct nm_error error = { 0 };

    if (host_profile_forward_or_refuse(ag, call, request->node_id, request->server_id,
                                       true))
        return;
    if (!strcmp(request->req_type, "cmdline")) {
        struct nm_buf text = { 0 };

        agent_io.read_file(NULL, "/proc/self/cmdline", 1u << 20, &text);
        response->payload.n = text.n ? (uint32_t)text.n - 1 : 0;
        response->payload.p = nm_arena_mem(
            call->arena, text.p ? text.p : (const uint8_t *)"", response->payload.n);
        nm_buf_done(&text);
        response->agent_id = nm_arena_str(call->arena, agent_get_id(ag));
        nm_map_set(call->arena, &response->http_headers, "Content-Type",
                   "text/plain; charset=utf-8");
        nm_map_set(call->arena, &response->http_headers, "X-Content-Type-Options",
                   "nosniff");
        rpc_reply(call);
        return;
    }
    if (profile_is_known(request->req_type, request->profile))
        nm_fail_http(&error, 501,
                     "this agent does not provide this profile; use perf or gdb with its "
                     "process");
    else
        nm_fail_http(&error, 404, "Pprof profile not found profile: %.128s",
                     request->profile);
    rpc_fail(call, &error);
}

void host_profile_register(struct agent *ag)
{
    rpc_handle(ag->rpc, RPC_agent_host, host_profile_reply_host, ag);
    rpc_handle(ag->rpc, RPC_agent_plugins, host_profile_reply_plugins, ag);
    rpc_handle(ag->rpc, RPC_agent_profile, host_profile_reply, ag);
}
