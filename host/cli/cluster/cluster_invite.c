/* SPDX-License-Identifier: Apache-2.0 */
/* The temporary HTTPS server that machines connect to when they join a cluster with a
 * join token. It has one route, and runs only while `cluster create` or `cluster invite`
 * waits.
 *
 *   TOKEN = <pin>-<secret>@<address>
 *       The client verifies the server's key with the pin.
 *
 *   POST /join {"Secret", "Role", "Name"} -> the data for the machine (cluster.h)
 *
 * This server is a separate process, not a route of the agent. So the authority's key is
 * never in the memory of a permanent server, and the agent can require certificates from
 * all clients. A request without the secret costs only a comparison, and 128 bits cannot
 * be guessed. Each expected machine can join only once. The certificate contains the
 * address that the machine connects from, so no machine can get a certificate for another
 * one. */
#include "base/crypto/entropy.h"
#include "net/net.h"
#include "cli/cluster/cluster.h"
#include "http/http.h"

#define BODY_MAX 1024
#define SAID_MAX 20 /* limit of printed rejections, because any client can cause them */

struct invite_server {
    const struct cluster *k;
    struct net_loop *loop;
    struct http_server *http;
    struct nm_env *env;
    struct nm_timer over, disconnect;
    uint8_t secret[CLUSTER_SECRET];
    int64_t servers, clients;
    int refused;
    bool timed_out;
};

/* Stops the event loop when all connections are closed. Connections close some loop
 * iterations after their last response, and no event reports that. */
static void invite_on_close(void *arg)
{
    struct invite_server *d = arg;

    if (http_connections(d->http))
        env_timer(d->env, &d->disconnect, 20 * NM_MILLISECOND, invite_on_close, d);
    else
        net_loop_stop(d->loop);
}

static void invite_close(void *arg)
{
    struct invite_server *d = arg;

    http_server_drain(d->http);
    invite_on_close(d);
}

static void invite_on_timeout(void *arg)
{
    struct invite_server *d = arg;

    d->timed_out = d->servers + d->clients > 0;
    invite_close(d);
}

/* Returns the address without the port of "10.0.0.12:50123" or "[fd00::12]:50123". */
static const char *request_get_host(struct http_request *r)
{
    const char *peer = http_peer(r), *colon = strrchr(peer, ':');
    bool six = *peer == '[';

    return nm_arena_strn(http_arena(r), peer + six, (size_t)(colon - peer) - 2 * six);
}

static void request_refuse(struct invite_server *d, struct http_request *r,
                           const char *reason)
{
    if (d->refused++ < SAID_MAX)
        cli_print_event(d->k->c, "", "rejected %s: %s", request_get_host(r), reason);
    http_reply_text(r, 403, reason);
}

static bool request_has_secret(const struct invite_server *d, const json_t *asked)
{
    uint8_t given[CLUSTER_SECRET] = { 0 };

    return nm_unhex(json_text(asked, "Secret"), given, sizeof given) == CLUSTER_SECRET &&
           nm_equal_secret(given, d->secret, sizeof given);
}

static void machine_admit(struct invite_server *d, struct http_request *r,
                          const char *role, const char *name, int64_t *places)
{
    const char *other = nm_streq(role, "server")
                            ? cluster_find_same_name(d->k, name, request_get_host(r))
                            : NULL;
    _cleanup_free_ char *text = NULL;
    json_t *settings = NULL;

    if (*places < 1) {
        request_refuse(
            d, r,
            nm_arena_printf(
                http_arena(r),
                "the join token cannot be used for another %s; "
                "'nomad cluster invite -%ss 1' on the first machine prints a new one",
                role, role));
        return;
    }
    if (other) {
        request_refuse(
            d, r,
            nm_arena_printf(http_arena(r),
                            "the server %s has the name '%s', too: give this machine "
                            "another name ('hostnamectl hostname NAME') and join again",
                            other, name));
        return;
    }
    if (cluster_admit_machine(d->k, role, name, request_get_host(r), &settings)) {
        http_reply_text(r, 500,
                        "the first machine could not create the certificate; its output "
                        "contains the reason");
        return;
    }
    --*places;
    cli_print_event(d->k->c, "", "%s %s has joined", role, request_get_host(r));
    text = json_dumps(settings, JSON_COMPACT);
    http_reply(r, 200, "application/json", text, strlen(text));
    nm_wipe(text, strlen(text));
    json_decref(settings);
    if (d->servers + d->clients == 0)
        env_timer(d->env, &d->over, 0, invite_close, d);
}

static void on_join(struct http_request *r, void *arg)
{
    struct invite_server *d = arg;
    size_t n;
    const char *body = http_body(r, &n);
    json_t *asked = json_loadb(body ? body : "", n, 0, NULL);

    if (!request_has_secret(d, asked))
        request_refuse(
            d, r,
            "the join token is wrong, or belongs to an earlier invitation: copy the "
            "whole token that the first machine prints now");
    else if (nm_streq(json_text(asked, "Role"), "client"))
        machine_admit(d, r, "client", json_text(asked, "Name"), &d->clients);
    else
        machine_admit(d, r, "server", json_text(asked, "Name"), &d->servers);
    json_decref(asked);
}

/* ---- join token ------------------------------------------------------------------- */
static int show_token(const struct invite_server *d, const struct cluster_invitation *o)
{
    char pin[2 * CLUSTER_PIN + 1], secret[2 * CLUSTER_SECRET + 1], time[40];
    uint8_t sum[CLUSTER_PIN];
    struct nm_buf cert = { 0 };
    int r = cluster_load(d->k, "tls/agent.pem", &cert);

    if (r == 0 && cert_get_pin(&cert, sum, &d->k->c->err) < 0)
        r = cli_fail("%s", d->k->c->err.what);
    nm_buf_done(&cert);
    if (r)
        return r;
    nm_hex(sum, sizeof sum, pin);
    nm_hex(d->secret, sizeof d->secret, secret);
    nm_duration_text(o->open_ns, time);
    printf(
        "Run this command on the other machines within %s (servers: %lld, clients: %lld; "
        "for clients, add the option -client before the join token):\n\n"
        "    nomad cluster join %s-%s@%s\n\n",
        time, (long long)o->servers, (long long)o->clients, pin, secret, o->address);
    fflush(stdout);
    return 0;
}

static int invite_open(struct invite_server *d, const struct cluster_invitation *o,
                       struct net_tls **ret_tls)
{
    struct cli *c = d->k->c;
    const struct net_tls_options to = {
        .cert_file = nm_arena_printf(c->arena, "%s/tls/agent.pem", d->k->dir),
        .key_file = nm_arena_printf(c->arena, "%s/tls/agent-key.pem", d->k->dir),
        .min_version = "tls13",
    };
    struct http_options ho = { .body_max = BODY_MAX,
                               .idle_ns = 10 * NM_SECOND,
                               .connections_max = 256,
                               .per_address_max = 8 };

    if (net_tls_new(&to, ret_tls, &c->err) < 0)
        return cli_fail("%s", c->err.what);
    ho.tls = *ret_tls;
    d->http = http_server_new(d->loop, &ho);
    http_route(d->http, "POST", "/join", on_join, d);
    if (http_listen(d->http, nm_arena_printf(c->arena, "tcp://%s", o->address), &c->err) <
        0)
        return cli_fail("%s", c->err.what);
    return show_token(d, o);
}

static void connection_close(struct net_conn *c, void *arg)
{
    (void)arg;
    net_close(c);
}

int cluster_check_address(struct cli *c, const struct cluster_invitation *o)
{
    const char *address = nm_arena_printf(c->arena, "tcp://%s", o->address);
    struct net_loop *loop = net_loop_new();
    struct net_listener *li = NULL;
    int r = net_listen(loop, address, connection_close, NULL, &li, &c->err);

    if (r == 0)
        net_listener_free(li);
    net_loop_free(loop);
    return r == 0 ? 0
                  : cli_fail("Other machines cannot join: %s. Set -address to an address "
                             "of this machine, and -port to a free port",
                             c->err.what);
}

static void invite_on_stop(void *arg)
{
    net_loop_stop(arg);
}

int cluster_wait_for_machines(const struct cluster *k, const struct cluster_invitation *o)
{
    struct invite_server d = { .k = k, .servers = o->servers, .clients = o->clients };
    struct net_tls *tls = NULL;
    int r;

    if (o->servers + o->clients == 0)
        return 0;
    nm_entropy(d.secret, sizeof d.secret);
    d.loop = net_loop_new();
    d.env = net_loop_env(d.loop);
    r = invite_open(&d, o, &tls);
    if (r == 0) {
        env_timer(d.env, &d.over, o->open_ns, invite_on_timeout, &d);
        net_loop_run(d.loop);
    }
    if (d.http) {
        http_server_close(d.http, invite_on_stop, d.loop);
        net_loop_run(d.loop);
    }
    net_tls_free(tls);
    net_loop_free(d.loop);
    nm_wipe(d.secret, sizeof d.secret);
    return d.timed_out
               ? cli_fail("The join token has expired before all machines joined; run "
                          "'nomad cluster invite' for the remaining ones")
               : r;
}
