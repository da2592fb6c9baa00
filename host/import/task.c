/* SPDX-License-Identifier: Apache-2.0 */
/* Creates the task of a container: its resources, mounts, ports, services and checks. */
#include <arpa/inet.h>
#include <fnmatch.h>

#include "import/project.h"

#define MIB (INT64_C(1) << 20)
#define MEMORY_MIN_MB 10
#define MEMORY_RESERVED_MB 128 /* for a container without a reservation and a limit */
#define MEMORY_LIMIT_MB 512
#define KILL_TIMEOUT_MAX_NS (30 * NM_SECOND) /* the default of max_kill_timeout */
#define SERVICE_NAME_MAX 63

struct import_task *group_add_task(struct import_group *group, struct input *origin,
                                   const char *name)
{
    struct import *import = group->import;
    struct import_task *task = NM_GET(import->arena, struct import_task);

    *task = (struct import_task){ .import = import,
                                  .group = group,
                                  .origin = origin,
                                  .network_owner = task,
                                  .name = project_make_name(import, name) };
    if (!strspn(task->name,
                LETTERS DIGITS)) /* The name of its container begins with it. */
        task->name = nm_arena_printf(import->arena, "task%s", task->name);
    task->block = output_add_block(group->block, "task", task->name);
    output_text(task->block, "driver", "docker");
    task->config = output_block(task->block, "config", NULL);
    nm_list_push(import->arena, &group->tasks, task);
    return task;
}

bool image_is_latest(const char *image)
{
    const char *tag = strrchr(image, ':');

    return !tag || strchr(tag, '/') || nm_streq(tag, ":latest");
}

void task_set_image(struct import_task *task, const char *image)
{
    if (nm_has_suffix(image, ":") || nm_has_suffix(image, "@"))
        input_reject(task->origin, "The image has an empty tag. Write a tag, or give its "
                                   "variable a value.");
    output_text(task->config, "image", image);
}

void task_record_pull(struct import_task *task)
{
    struct input *image = input_get(task->origin, "image");

    if (image && !strchr(input_peek(image, ""), '@')) /* a digest cannot change */
        nm_list_push(task->import->arena, &task->import->pulls, task->origin);
}

void task_set_lifecycle(struct import_task *task, const char *hook, bool is_sidecar)
{
    struct output *lifecycle = output_block(task->block, "lifecycle", NULL);

    output_text(lifecycle, "hook", hook);
    output_flag(lifecycle, "sidecar", is_sidecar);
    /* No task provides the image of another, so a failed pull must prevent an update. */
    if (!nm_streq(task->group->job->type, "batch"))
        output_flag(output_block(task->group->block, "update", NULL), "prefetch", true);
}

void task_join_network(struct import_task *task, struct import_task *owner)
{
    /* A restart of the owner would leave the other tasks in a network without a route. */
    struct output *restart = output_block(owner->block, "restart", NULL);
    bool is_batch = nm_streq(task->group->job->type, "batch");

    output_number(restart, "attempts", 0);
    output_text(restart, "mode", "fail");
    task->network_owner = owner;
    output_text(task->config, "network_mode",
                nm_arena_printf(task->import->arena,
                                "container:%s-" REFERENCE("NOMAD_ALLOC_ID"),
                                owner->name));
    task_set_lifecycle(task, "poststart", !is_batch);
    input_report(task->origin, DIFFERENCE_SHARED_NETWORK);
    if (is_batch)
        input_report(task->origin, DIFFERENCE_SHARED_WORK);
    else if (task->group->restart_count)
        input_report(owner->origin, DIFFERENCE_SHARED_RESTART);
}

void task_set_env(struct import_task *task, struct input *origin, const char *name,
                  const char *value)
{
    if (!*name)
        input_reject(origin, "Give the variable a name.");
    if (strstr(name, ": ") || strstr(name, "://")) /* the job file shows each name */
        input_reject(origin, "The name of a variable contains a part of its value. Write "
                             "NAME=VALUE instead of NAME:VALUE.");
    output_value(output_map(task->block, "env"), name, value);
}

/* ---- resources --------------------------------------------------------------------- */
void task_set_memory(struct import_task *task, int64_t reserved_bytes,
                     int64_t limit_bytes)
{
    int64_t reserved_mb = (reserved_bytes + MIB - 1) / MIB,
            limit_mb = (limit_bytes + MIB - 1) / MIB;

    if (!reserved_mb)
        reserved_mb = limit_mb ? limit_mb : MEMORY_RESERVED_MB;
    if (!limit_mb) {
        limit_mb = NM_MAX(2 * reserved_mb, MEMORY_LIMIT_MB);
        input_report(task->origin, DIFFERENCE_NO_MEMORY_LIMIT);
    }
    if (NM_MIN(reserved_mb, limit_mb) < MEMORY_MIN_MB)
        input_report(task->origin, DIFFERENCE_MEMORY_MIN);
    reserved_mb = NM_MAX(NM_MIN(reserved_mb, limit_mb), MEMORY_MIN_MB);
    output_number(output_block(task->block, "resources", NULL), "memory", reserved_mb);
    if (limit_mb > reserved_mb)
        output_number(task->config, "memory_hard_limit", limit_mb);
}

void task_set_cpu(struct import_task *task, struct input *reserved, struct input *limit)
{
    static const struct input_unit units[] = { { "", 1000 }, { "m", 1 }, { 0 } };
    int64_t reserved_mhz =
                input_parse_quantity(reserved, input_text(reserved, ""), units),
            limit_mhz = input_parse_quantity(limit, input_text(limit, ""), units);

    input_report(reserved, DIFFERENCE_CPU);
    input_report(limit, DIFFERENCE_CPU);
    if (limit_mhz) {
        output_flag(task->config, "cpu_hard_limit", true);
        /* The kernel rejects a quota below 1 ms in each period. */
        if (limit_mhz < 60)
            output_number(task->config, "cpu_cfs_period", 1000000);
    }
    if (limit_mhz || reserved_mhz)
        output_number(output_block(task->block, "resources", NULL), "cpu",
                      limit_mhz ? limit_mhz : reserved_mhz);
}

void task_set_kill_timeout(struct import_task *task, struct input *origin, int64_t ns)
{
    /* In a job, 0 means the default. */
    output_duration(task->block, "kill_timeout", NM_MAX(ns, NM_MILLISECOND));
    task->group->stop_s = NM_MAX(task->group->stop_s, ns / NM_SECOND);
    if (ns > KILL_TIMEOUT_MAX_NS)
        input_report(origin, DIFFERENCE_KILL_TIMEOUT);
}

/* ---- mounts ------------------------------------------------------------------------ */
/* Rejects a target at which the driver mounts a folder of its own. */
static void task_check_target(struct import_task *task, const char *target)
{
    static const char *const reserved[] = { "/alloc",
                                            "/local",
                                            "/secrets",
                                            "/" FILES_FOLDER,
                                            "/" SECRET_FILES_FOLDER,
                                            "/" FILES_FOLDER "/*",
                                            "/" SECRET_FILES_FOLDER "/*",
                                            NULL };

    target = input_resolve_path(task->import, target);
    if (input_text_matches(target, reserved))
        input_reject(task->origin,
                     nm_arena_printf(
                         task->import->arena,
                         "The node mounts its own folder at %s. Choose another target.",
                         target));
}

struct output *task_mount_volume(struct import_task *task, struct import_volume *volume,
                                 const char *target, bool is_read_only)
{
    struct output *request = output_block(task->group->block, "volume", volume->name),
                  *mount = output_add_block(task->block, "volume_mount", NULL);
    /* The copies of a volume are another place than a single volume with the same name.
     * Their number can change without a loss. */
    const char *place = nm_arena_printf(task->import->arena, "%s%s", volume->name,
                                        volume->copy_count ? ".0" : "");

    project_use_storage(task->import, "volume", place, is_read_only ? NULL : task->group);
    task_check_target(task, target);
    output_text(request, "type", "host");
    output_text(request, "source", volume->name);
    output_text(request, "access_mode", "single-node-multi-writer");
    output_text(request, "attachment_mode", "file-system");
    if (volume->copy_count)
        output_flag(request, "per_alloc", true);
    output_text(mount, "volume", volume->name);
    output_text(mount, "destination", target);
    if (is_read_only)
        output_flag(mount, "read_only", true);
    else if (!volume->user && strspn(nm_s(task->user), "123456789"))
        volume->user = task->user;
    return mount;
}

static struct output *task_add_mount(struct import_task *task, const char *type,
                                     const char *source, const char *target,
                                     bool is_read_only)
{
    struct output *mount = output_add_block(task->config, "mount", NULL);

    output_text(mount, "type", type);
    output_text(mount, "source", source);
    output_text(mount, "target", target);
    if (is_read_only)
        output_flag(mount, "readonly", true);
    return mount;
}

struct output *task_mount(struct import_task *task, const char *type, const char *source,
                          const char *target, bool is_read_only)
{
    task_check_target(task, target);
    return task_add_mount(task, type, source, target, is_read_only);
}

/* Returns false for sockets and for the usual paths that describe the machine. */
static bool path_can_store_data(const char *path)
{
    static const char *const forms[] = {
        "*.sock",        "/etc/localtime", "/etc/timezone",   "/proc",
        "/sys",          "/dev/dri",       "/dev/net/tun",    "/lib/modules",
        "/dev/bus/usb",  "/dev/snd",       "/etc/machine-id", "/run/dbus",
        "/var/run/dbus", "/run/udev",      "/tmp/.X11-unix"
    };

    for (size_t i = 0; i < NM_COUNT(forms); i++)
        if (fnmatch(forms[i], path, FNM_LEADING_DIR) == 0)
            return false;
    return true;
}

static void task_use_node_path(struct import_task *task, struct input *origin,
                               const char *path, const char *target, bool is_read_only)
{
    if (*path != '/' || strchr(path, ':') || strchr(target, ':'))
        input_reject(origin, "Use absolute paths without a colon.");
    input_report(origin, DIFFERENCE_NODE_PATH);
    if (!is_read_only && path_can_store_data(path)) {
        input_report(origin, DIFFERENCE_SHARED_DATA);
        project_use_storage(task->import, "path", path, task->group);
        task->group->writes_to_node_path = true;
    }
    if (nm_has_suffix(path, "/docker.sock"))
        input_report(origin, DIFFERENCE_ENGINE_SOCKET);
    if (input_path_has_project(task->import, path))
        input_report(origin, DIFFERENCE_VALUES_MOUNTED);
    task_check_target(task, target);
    task->import->needs_one_node |= !nm_streq(task->group->job->type, "system");
}

void task_mount_node_path(struct import_task *task, struct input *origin,
                          const char *path, const char *target, const char *options)
{
    task_use_node_path(task, origin, path, target, nm_has_prefix(options, "ro"));
    output_text(output_list(task->config, "volumes"), NULL,
                nm_arena_printf(task->import->arena, "%s:%s:%s", path, target, options));
}

void task_mount_existing_path(struct import_task *task, struct input *origin,
                              const char *path, const char *target, bool is_read_only)
{
    task_use_node_path(task, origin, path, target, is_read_only);
    task_add_mount(task, "bind", path, target, is_read_only);
}

struct output *task_add_template(struct import_task *task, const char *destination,
                                 int64_t mode, int64_t uid, int64_t gid)
{
    struct output *template = output_add_block(task->block, "template", NULL);
    bool is_secret = nm_has_prefix(destination, SECRET_FILES_FOLDER "/");
    const char *folder = is_secret ? "/" SECRET_FILES_FOLDER : "/" FILES_FOLDER;

    /* An empty mount hides the second path of each file. That path would be writable, and
     * would bypass the mounts and the modes of folders that protect the target. */
    if (!nm_strings_has(&task->protected_folders, folder)) {
        nm_strings_push(task->import->arena, &task->protected_folders, folder);
        task_add_mount(task, "tmpfs", "", folder, true);
    }
    /* The folder of secrets has the option noexec, which a recursive mount keeps. */
    if (is_secret && (mode & 0111))
        input_report(task->origin, DIFFERENCE_SECRET_PROGRAM);
    if (strstr(destination, "${"))
        input_reject(task->origin, "The node would replace ${...} in the name of a "
                                   "mounted file. Rename the file.");
    output_text(template, "destination", destination);
    output_text(template, "perms",
                nm_arena_printf(task->import->arena, "%04o", (unsigned)mode & 0777));
    if (uid)
        output_number(template, "uid", uid);
    if (gid)
        output_number(template, "gid", gid);
    return template;
}

/* ---- ports ------------------------------------------------------------------------- */
/* The range SOURCE_PORTS of launcher/network/firewall.h. */
enum { SOURCE_PORT_MIN = 32768, SOURCE_PORT_MAX = 60999 };

static const char *address_get_network(struct import *import, const char *address)
{
    if (nm_streq(address, "127.0.0.1"))
        return "loopback";
    return project_make_name(import, nm_arena_printf(import->arena, "ip-%s", address));
}

static struct import_port *task_get_port(struct import_task *task, const char *address,
                                         int64_t outside, int64_t inside)
{
    struct nm_arena *arena = task->import->arena;
    struct import_port *port;
    struct output *block;
    const char *label = nm_arena_printf(arena, "p%lld", (long long)inside);
    bool is_taken = false;

    IMPORT_EACH (struct import_port, other, task->ports) {
        bool is_same = other->outside == outside && nm_streq(other->address, address);

        if (is_same && other->inside == inside)
            return other;
        if (is_same && outside)
            input_reject(task->origin, "One port of the node leads to two ports of the "
                                       "container. Use two ports of the node.");
        is_taken |= other->inside == inside;
    }
    if (is_taken)
        label = nm_arena_printf(arena, "%s_%u", label, task->ports.n);
    port = NM_GET(arena, struct import_port);
    *port = (struct import_port){ .group = task->group,
                                  .label = label,
                                  .address = address,
                                  .inside = inside,
                                  .outside = outside };
    nm_list_push(arena, &task->ports, port);
    block = output_add_block(output_block(task->group->block, "network", NULL), "port",
                             label);
    if (outside) {
        output_number(block, "static", outside);
        group_hold_port(task->group, outside, address);
    }
    if (*address)
        output_text(block, "host_network", address_get_network(task->import, address));
    if (!task->group->has_host_network) {
        output_number(block, "to", inside);
        output_text(output_list(task->config, "ports"), NULL, label);
    }
    return port;
}

/* Reports a static port that a hardened client refuses, or that another group has, too.
 * A node reserves both protocols. */
static void port_check_conflict(struct import_port *port, struct input *origin)
{
    struct import *import = origin->import;

    if (!port->outside)
        return;
    if (port->outside >= SOURCE_PORT_MIN && port->outside <= SOURCE_PORT_MAX)
        input_report(origin, DIFFERENCE_HIGH_PORT);
    IMPORT_EACH (struct import_port, other, import->static_ports)
        if (other->outside == port->outside && nm_streq(other->address, port->address)) {
            if (other->group != port->group)
                input_report(origin, DIFFERENCE_PORT_CONFLICT);
            return;
        }
    nm_list_push(import->arena, &import->static_ports, port);
}

void task_publish(struct import_task *task, struct input *origin, const char *address,
                  int64_t outside, int64_t inside, const char *protocol)
{
    struct import *import = task->import;
    bool is_ipv6 = strchr(address, ':') != NULL;
    bool is_udp = nm_strcaseeq(protocol, "udp");
    struct import_port *port;
    struct in6_addr bytes;

    if (*protocol && !is_udp && !nm_strcaseeq(protocol, "tcp"))
        input_reject(origin, "Use the protocol TCP or UDP.");
    if (inside < 1 || inside > PORT_MAX || outside < 0 || outside > PORT_MAX ||
        (*address && inet_pton(is_ipv6 ? AF_INET6 : AF_INET, address, &bytes) != 1)) {
        input_reject(origin, "Write ports from 1 to 65535, and a valid IP address.");
        return;
    }
    if (task->group->has_host_network) { /* the port is only reserved */
        port_check_conflict(task_get_port(task->network_owner, "", inside, inside),
                            origin);
        return;
    }
    if (nm_streq(address, "::"))
        input_report(origin, DIFFERENCE_IPV6_PORT);
    if (nm_streq(address, "0.0.0.0") || nm_streq(address, "::"))
        address = "";
    if (*address)
        import_report(import, origin, DIFFERENCE_PORT_ADDRESS,
                      nm_arena_printf(import->arena,
                                      "host_network \"%s\" { cidr = \"%s/%d\" }",
                                      address_get_network(import, address), address,
                                      is_ipv6 ? 128 : 32));
    else
        input_report(origin, DIFFERENCE_PORT);
    if (!outside || task->group->count > 1) {
        input_report(origin, DIFFERENCE_PORT_DYNAMIC);
        outside = 0;
    }
    port = task_get_port(task->network_owner, address, outside, inside);
    port->protocols |= is_udp ? PORT_UDP : PORT_TCP;
    port_check_conflict(port, origin);
}

const char *route_make_prefix(struct import *import, const char *path)
{
    size_t length = strlen(path) - nm_has_suffix(path, "/*");

    length -= length && path[length - 1] == '/';
    return length ? nm_arena_strn(import->arena, path, length) : "/";
}

void route_omit(struct input *origin, const char *reason)
{
    origin->import->omits_routes = true;
    import_report(origin->import, origin, DIFFERENCE_ROUTE_OMITTED, reason);
}

static const char *route_get_host(const struct import_route *route)
{
    return *route->host ? route->host : "localhost";
}

/* Reports routes among which the proxy would share requests. Kubernetes and Traefik
 * choose one of them. */
static void route_check_conflict(struct import_route *route)
{
    struct import *import = route->origin->import;

    IMPORT_EACH (struct import_route, other, import->routes)
        if (nm_streq(route_get_host(other), route_get_host(route)) &&
            nm_streq(other->path, route->path)) {
            if (!nm_streq(other->backend, route->backend)) {
                input_report(other->origin, DIFFERENCE_ROUTE_CONFLICT);
                input_report(route->origin, DIFFERENCE_ROUTE_CONFLICT);
            }
            return;
        }
    nm_list_push(import->arena, &import->routes, route);
}

void task_add_route(struct import_task *task, int64_t port, struct import_route route)
{
    struct nm_arena *arena = task->import->arena;
    struct import_route *copy;
    nm_list *routes;

    if (task->group->has_host_network) {
        route_omit(route.origin,
                   "the container has a fixed port in the network of the node.");
        return;
    }
    routes = &task_get_port(task->network_owner, "", 0, port)->routes;
    input_report(route.origin, DIFFERENCE_ROUTE);
    /* No input proves that a route is public: its proxy has settings of its own. */
    input_report(route.origin, DIFFERENCE_PUBLIC_ROUTE);
    IMPORT_EACH (struct import_route, other, *routes)
        if (nm_streq(other->host, route.host) && nm_streq(other->path, route.path)) {
            other->has_tls |= route.has_tls;
            return;
        }
    copy = nm_arena_mem(arena, &route, sizeof route);
    nm_list_push(arena, routes, copy);
    route_check_conflict(copy);
}

/* ---- services ---------------------------------------------------------------------- */
struct import_check *task_add_check(struct import_task *task, struct input *origin)
{
    struct import_check *check = NM_GET(task->import->arena, struct import_check);

    check->name = nm_arena_printf(task->import->arena, "%s %s", task->name, origin->key);
    nm_list_push(task->import->arena, &task->checks, check);
    input_report(origin, DIFFERENCE_CHECK_RESULT);
    return check;
}

/* Returns true if the path of a check is a value, because a query can contain a token. */
static bool check_has_query(const struct import_check *check)
{
    return check->path && strpbrk(check->path, "?$");
}

/* Writes a check. `routed` is the port of a service of the group, or NULL in a task. */
static void check_write(struct import_task *task, const struct import_check *check,
                        struct output *service, const struct import_port *routed)
{
    struct output *block = output_add_block(service, "check", NULL);

    output_text(block, "name", check->name);
    if (check->command.n) {
        output_text(block, "type", "command");
        output_value(block, "command", check->command.v[0]);
        for (uint32_t i = 1; i < check->command.n; i++)
            output_value(output_list(block, "args"), NULL, check->command.v[i]);
        if (routed)
            output_text(block, "task", task->name);
    } else if (routed) {
        output_text(block, "type", check->path ? "http" : "tcp");
    } else {
        bool is_on_node = task->group->has_host_network;

        output_text(block, "type", check->path ? "http" : "tcp");
        output_text(block, "address_mode", is_on_node ? "host" : "driver");
        output_text(block, "port",
                    nm_arena_printf(task->import->arena, "%s%lld", is_on_node ? "p" : "",
                                    (long long)check->port));
    }
    if (check_has_query(check))
        output_value(block, "path", check->path);
    else
        output_text(block, "path", check->path);
    for (uint32_t i = 0; i < check->headers.n; i++)
        output_value(
            output_list(output_block(block, "header", NULL), check->headers.k[i]), NULL,
            check->headers.v[i]);
    if (check->has_tls) {
        output_text(block, "protocol", "https");
        output_flag(block, "tls_skip_verify", true); /* as the kubelet does */
    }
    output_duration(block, "interval", NM_MAX(check->interval_ns, NM_SECOND));
    output_duration(block, "timeout", NM_MAX(check->timeout_ns, NM_SECOND));
    if (check->restart_limit && !routed) {
        struct output *restart = output_block(block, "check_restart", NULL);

        output_number(restart, "limit", check->restart_limit);
        output_duration(restart, "grace", check->grace_ns);
    }
}

static void port_write_routes(const struct import_port *port, struct output *service)
{
    bool has_root = false;

    IMPORT_EACH (struct import_route, route, port->routes)
        has_root |= nm_streq(route->path, "/");
    IMPORT_EACH (struct import_route, route, port->routes) {
        struct output *block = output_add_block(service, "ingress", NULL);
        const char *host = route_get_host(route);

        output_text(output_list(block, "hosts"), NULL, host);
        output_text(output_list(block, "paths"), NULL, route->path);
        if (route->has_tls) {
            output_text(block, "tls",
                        nm_has_suffix(host, "localhost") ? "cluster" : "acme");
            input_report(route->origin, DIFFERENCE_ROUTE_TLS);
        }
        if (!*route->host)
            input_report(route->origin, DIFFERENCE_ROUTE_ANY_HOST);
        if (route->origin->import->omits_routes)
            input_report(route->origin, DIFFERENCE_ROUTE_WIDER);
        if (!has_root)
            input_report(route->origin, DIFFERENCE_ROUTE_PATHS);
    }
}

/* Adds a service to a task or group. Its name begins with that of the project. */
static struct output *task_add_service(struct import_task *task, struct output *parent,
                                       const struct import_port *port, const char *suffix)
{
    struct output *service = output_add_block(parent, "service", NULL);
    char *name = nm_arena_printf(task->import->arena, "%s-%s%s%s", task->import->name,
                                 task->group->name, *suffix ? "-" : "", suffix);

    for (char *at = name; (at = strchr(at, '_'));)
        *at = '-';
    if (strlen(name) > SERVICE_NAME_MAX || nm_has_suffix(name, "-"))
        name = nm_arena_printf(task->import->arena, "%.54s-%08x", name,
                               (unsigned)nm_hash64(name, strlen(name), 0));
    output_text(service, "name", name);
    output_text(service, "provider", "nomad");
    output_text(service, "address_mode", "host");
    if (port)
        output_text(service, "port", port->label);
    return service;
}

/* Adds the service for the routes of a port. Only a group can have such a service, so its
 * HTTP checks have neither the address of the container nor the values of a task. */
static void task_write_routes(struct import_task *task, const struct import_port *port)
{
    struct output *service =
        task_add_service(task, task->group->block, port, port->label);

    port_write_routes(port, service);
    output_duration(task->group->block, "shutdown_delay", 5 * NM_SECOND);
    IMPORT_EACH (struct import_task, member, task->group->tasks)
        IMPORT_EACH (struct import_check, check, member->checks) {
            if (check->command.n || (check->port == port->inside && !check->headers.n &&
                                     !check_has_query(check)))
                check_write(member, check, service, port);
            else
                input_report(member->origin, DIFFERENCE_ROUTE_CHECK);
        }
}

void task_write_services(struct import_task *task)
{
    const struct import_port *first = task->ports.n ? task->ports.v[0] : NULL;
    struct output *service;

    if (!first && !task->checks.n)
        return;
    service = task_add_service(task, task->block, first,
                               task->network_owner == task ? "" : task->name);
    IMPORT_EACH (struct import_check, check, task->checks)
        check_write(task, check, service, NULL);
    output_duration(task->block, "shutdown_delay", NM_SECOND);
    IMPORT_EACH (struct import_port, port, task->ports) {
        unsigned protocols = port->protocols | (port->routes.n ? PORT_TCP : 0);

        if (protocols == PORT_TCP || protocols == PORT_UDP)
            output_text(output_map(task->config, "port_protocols"), port->label,
                        protocols == PORT_TCP ? "tcp" : "udp");
        if (port->routes.n)
            task_write_routes(task, port);
    }
}
