/* SPDX-License-Identifier: Apache-2.0 */
/* Checks that a proxy plugin keeps the guarantees of nomad/proxy.h. */
#include "base/text/strings.h"
#include "check.h"
#include "plugin/facts.h"
#include "plugin/kinds/proxy.h"

#define MARKER "a1b2c3.nomad.invalid"
#define KEY_LINE "a2V5a2V5"
#define PEM(type, line) "-----BEGIN " type "-----\n" line "\n-----END " type "-----\n"
#define ONE(item)                                                                        \
    {                                                                                    \
        1, (void *[])                                                                    \
        {                                                                                \
            &(item)                                                                      \
        }                                                                                \
    }

struct written_files {
    struct nm_arena *arena;
    bool done;
    struct nm_error error;
    nomad_strings names;
    const char *text; /* of all files */
};

static struct nomad_proxy_endpoint endpoint = { .address = "192.0.2.7", .port = 8007 };
static struct nomad_proxy_endpoint tcp_endpoint = { .address = "192.0.2.8",
                                                    .port = 8008 };
static struct nomad_proxy_certificate certificate = {
    .chain = PEM("CERTIFICATE", "Y2hhaW4x"),
    .key = PEM("PRIVATE KEY", KEY_LINE),
};

static void proxy_on_files(const struct nm_error *error,
                           const struct proxy_answer *answer, void *arg)
{
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
    struct written_files *written = arg;

    if (error)
        written->error = *error;
    for (uint32_t i = 0; !error && i < answer->files.n; i++) {
        const struct proxy_file *file = answer->files.v[i];

        nm_strings_push(written->arena, &written->names, file->name);
        nm_buf_puts(&text, file->text);
    }
    written->text = nm_arena_str(written->arena, nm_buf_cstr(&text));
    written->done = true;
}

static void files_await(struct world *world, struct written_files *written,
                        struct plugin_request *request)
{
    if (world_wait_until(world, &written->done, NM_MINUTE))
        return;
    plugin_request_cancel(request);
    nm_fail(&written->error, -ETIMEDOUT, "no response in time");
}

static void files_expect(const struct written_files *written, const char *part,
                         const char *guarantee)
{
    if (written->error.code)
        report_result(false, guarantee, "%s", written->error.what);
    else
        report_result(strstr(written->text, part) != NULL, guarantee,
                      "no file contains %s", part);
}

static void check_routes(struct world *world, struct written_files *written)
{
    uint32_t features = plugin_proxy_features(world->plugin);
    struct nomad_proxy_route route = { .host = "shop.test",
                                       .path = "/api",
                                       .has_tls = true,
                                       .endpoints = ONE(endpoint),
                                       .ns = "default" };
    struct nomad_proxy_tcp_route tcp_route = { .port_label = "tcp_5432",
                                               .endpoints = ONE(tcp_endpoint) };
    struct nomad_proxy_routes input = { .marker = MARKER,
                                        .proxy_marker = "d4e5f6.nomad.invalid",
                                        .public_https_port = 443,
                                        .routes = ONE(route),
                                        .tcp_routes = ONE(tcp_route) };
    struct written_files again = { .arena = written->arena };

    if (!(features & NOMAD_PROXY_TCP))
        input.tcp_routes.n = 0;
    files_await(world, written,
                plugin_proxy_routes(world->plugin, &input, proxy_on_files, written));
    files_expect(written, endpoint.address, "the routes contain their endpoints");
    files_expect(written, MARKER, "the routes contain their marker");
    if (features & NOMAD_PROXY_HANDOVER)
        files_expect(written, input.proxy_marker,
                     "the routes contain the marker of the proxy");
    if (features & NOMAD_PROXY_TCP)
        files_expect(written, tcp_endpoint.address,
                     "the TCP routes contain their endpoints");
    files_await(world, &again,
                plugin_proxy_routes(world->plugin, &input, proxy_on_files, &again));
    report_result(nm_streq(written->text, again.text), "equal routes give equal files",
                  "they differ");
}

static void check_ingress(struct world *world, struct nm_arena *arena)
{
    struct nomad_proxy_certificates input = { .marker = MARKER,
                                              .certificates = ONE(certificate) };
    struct written_files routes = { .arena = arena }, written = { .arena = arena };
    const char *shared = NULL;

    check_routes(world, &routes);
    files_await(
        world, &written,
        plugin_proxy_certificates(world->plugin, &input, proxy_on_files, &written));
    files_expect(&written, KEY_LINE, "the certificates contain their keys");
    files_expect(&written, MARKER, "the certificates contain their marker");
    for (uint32_t i = 0; i < written.names.n; i++)
        if (nm_strings_has(&routes.names, written.names.v[i]))
            shared = written.names.v[i];
    report_result(!shared, "routes and certificates have different files", "both have %s",
                  nm_s(shared));
}

static void check_mesh(struct world *world, struct nm_arena *arena)
{
    struct nomad_proxy_listener listener = {
        .address = "127.0.0.1",
        .port = 8000,
        .identity = "spiffe://check.nomad/service/default/api",
        .endpoints = ONE(endpoint)
    };
    struct nomad_proxy_peers input = { .folder = "/secrets",
                                       .ready_socket = "/alloc/tmp/ready",
                                       .chain = certificate.chain,
                                       .key = certificate.key,
                                       .roots = certificate.chain,
                                       .server_name = "web.source.nomad",
                                       .listeners = ONE(listener) };
    struct written_files written = { .arena = arena };

    files_await(world, &written,
                plugin_proxy_peers(world->plugin, &input, proxy_on_files, &written));
    files_expect(&written, endpoint.address, "the peers contain their endpoints");
    files_expect(&written, listener.identity, "the peers contain their identities");
    files_expect(&written, input.ready_socket, "the files name the socket for readiness");
}

void check_proxy(struct world *world)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    bool is_ingress = plugin_proxy_features(world->plugin) & NOMAD_PROXY_INGRESS;
    bool is_mesh = !nm_empty(plugin_fact(world->plugin, FACT_MESH_PROGRAM));

    report_result(is_ingress || is_mesh, "the plugin declares what it configures",
                  "it has neither the feature \"ingress\" nor the fact mesh_program");
    if (is_ingress)
        check_ingress(world, arena);
    if (is_mesh)
        check_mesh(world, arena);
}
