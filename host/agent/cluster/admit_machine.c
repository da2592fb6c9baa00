/* SPDX-License-Identifier: Apache-2.0 */
/* Admits new machines that have a join secret ('nomad cluster secret').
 *
 *   routes     PUT /v1/cluster/join/client[?node_pool=NAME]
 *              PUT /v1/cluster/join/server
 *   header     X-Nomad-Token: the secret, a token with the operator capability
 *              join-client or join-server, or with the capability join of the node pool
 *   request    { "Name", "Address", "PublicKey" }
 *   response   the data for the machine (cli/cluster/cluster.h)
 *
 * The route determines the role, and api/access.tbl.h determines who can call the
 * route. So a join secret for clients never yields a server certificate. The private key
 * of the new certificate stays on the machine. The certificate contains the address from
 * which the machine connects. If a proxy changes this address, the request is rejected,
 * because the certificate would be valid for the proxy. The certificate of a client also
 * names its node pool, and is provisional (endpoints/access/machine.c). That of a server
 * is not: a server also receives the issuer's key, and can sign any certificate. */
#include "agent/routes/routes.h"
#include "agent/modules.h"
#include "api/api.h"
#include "base/clock.h"
#include "net/net.h"

#define PEM_MAX (1u << 20)
#define RPC_PORT ":4647"
#define GOSSIP_PORT ":4648"
#define NAMES_MAX 64 /* additional names of one kind in a certificate */

struct machine_admission {
    struct agent *ag;
    struct http_request *request;
    struct nm_arena *arena;
    bool server;
    const char *name, *address, *public_key;
    const char *node_pool; /* NULL for a server */
    const struct nm_acl_token *token; /* NULL if the caller has no ACL token */
};

/* ---- addresses --------------------------------------------------------------------- */
/* Returns the host of "10.0.0.12:50123" or "[fd00::12]:50123". An IPv4-mapped address
 * ("::ffff:10.0.0.12") is returned as IPv4. */
static const char *address_get_host(struct nm_arena *arena, const char *address)
{
    const char *colon = strrchr(address, ':');
    bool six = *address == '[';
    size_t n = colon ? (size_t)(colon - address) : strlen(address);
    const char *host = six && n > 2 ? nm_arena_strn(arena, address + 1, n - 2)
                                    : nm_arena_strn(arena, address, n);

    return nm_has_prefix(host, "::ffff:") && strchr(host, '.') ? host + 7 : host;
}

/* Returns the address as agents write it into their configuration: without the default
 * port. */
static const char *address_cut_port(struct nm_arena *arena, const char *address,
                                    const char *port)
{
    return nm_has_suffix(address, port)
               ? nm_arena_strn(arena, address, strlen(address) - strlen(port))
               : address;
}

static const char *member_get_gossip_address(struct nm_arena *arena,
                                             const struct cluster_member *member)
{
    return nm_arena_printf(arena, strchr(member->pub.host, ':') ? "[%s]:%d" : "%s:%d",
                           member->pub.host, member->pub.port);
}

/* Returns the servers of the region, in the form that the new machine needs. */
static struct nm_value *servers_list(const struct machine_admission *admission)
{
    const struct agent_settings *set = &admission->ag->set;
    const char *port = admission->server ? GOSSIP_PORT : RPC_PORT;
    struct nm_value *value = nm_value_list(admission->arena);

    nm_value_add(admission->arena, value,
                 nm_value_str(admission->arena,
                              address_cut_port(admission->arena,
                                               admission->server ? set->serf_advertise
                                                                 : set->rpc_advertise,
                                               port)));
    for (const struct cluster_member *member = member_next(admission->ag->server, NULL);
         member; member = member_next(admission->ag->server, member))
        if (member_is_up(member) && !member_is_self(admission->ag->server, member))
            nm_value_add(admission->arena, value,
                         nm_value_str(admission->arena,
                                      address_cut_port(admission->arena,
                                                       admission->server
                                                           ? member_get_gossip_address(
                                                                 admission->arena, member)
                                                           : member->rpc_address,
                                                       port)));
    return value;
}

/* ---- checks ------------------------------------------------------------------------ */
/* Returns the address of a server with this name, or NULL. */
static const char *server_find_by_name(const struct machine_admission *admission)
{
    const char *full = nm_arena_printf(admission->arena, "%s.%s", admission->name,
                                       admission->ag->set.region);

    if (nm_streq(admission->name, admission->ag->set.name))
        return address_get_host(admission->arena, admission->ag->set.rpc_advertise);
    for (const struct cluster_member *member = member_next(admission->ag->server, NULL);
         member; member = member_next(admission->ag->server, member))
        if (member_is_up(member) && nm_streq(member->pub.name, full))
            return member->pub.host;
    return NULL;
}

static bool address_is_of_server(const struct machine_admission *admission)
{
    if (nm_streq(admission->address,
                 address_get_host(admission->arena, admission->ag->set.rpc_advertise)))
        return true;
    for (const struct cluster_member *member = member_next(admission->ag->server, NULL);
         member; member = member_next(admission->ag->server, member))
        if (member->same_region && nm_streq(member->pub.host, admission->address))
            return true;
    return false;
}

static int admission_check(const struct machine_admission *admission,
                           struct nm_error *error)
{
    const char *peer = address_get_host(admission->arena, http_peer(admission->request)),
               *other;

    if (admission->node_pool && (!jobspec_name_is_valid(admission->node_pool, "-_") ||
                                 nm_streq(admission->node_pool, "all")))
        return nm_fail(error, -EINVAL, "node_pool is not the name of a pool for nodes");
    if (!nm_streq(peer, admission->address))
        return nm_fail(error, -EINVAL,
                       "the request of the machine %s arrived from %s: a proxy or NAT "
                       "changes its address. Join at the address of a server",
                       admission->address, peer);
    if (!admission->server && address_is_of_server(admission))
        return nm_fail(error, -EINVAL,
                       "%s is the address of a server: a client needs an address of its "
                       "own",
                       admission->address);
    other = admission->server ? server_find_by_name(admission) : NULL;
    if (other && !nm_streq(other, admission->address))
        return nm_fail(error, -EEXIST,
                       "the server %s has the name '%s', too: give this machine another "
                       "name ('hostnamectl hostname NAME') and join again",
                       other, admission->name);
    return 0;
}

/* ---- certificate ------------------------------------------------------------------- */
static int pem_file_read(const char *path, struct nm_buf *ret, struct nm_error *error)
{
    int r = agent_io.read_file(NULL, path, PEM_MAX, ret);

    return r < 0 ? nm_fail(error, r, "cannot read '%s': %s", path, nm_code_text(r)) : 0;
}

/* Appends to `v` the names in this server's certificate that are not in `own`, such as
 * the name of a load balancer, so that all servers can be reached by these names. */
static size_t names_add(struct nm_arena *arena, const char *names, const char *const *own,
                        const char **v, size_t count)
{
    while (*names && count < NAMES_MAX) {
        size_t len = strcspn(names, " ");
        const char *name = nm_arena_strn(arena, names, len);
        bool known = false;

        for (size_t i = 0; own[i]; i++)
            known |= nm_streq(own[i], name);
        if (!known)
            v[count++] = name;
        names += len + (names[len] == ' ');
    }
    return count;
}

/* Returns the mark of a provisional certificate. If the caller has no ACL token, such as
 * a task with an identity, the mark names no secret. */
static struct cert_join admission_make_join(const struct machine_admission *admission)
{
    const struct store *store = server_store(admission->ag->server);
    const struct nm_acl_token *token = admission->token;
    struct store_iter bans =
        store_scan(store, STORE_BY_MACHINE_BANS, 0, NULL, NULL, NULL);
    struct cert_join join = { .time = nm_now_ns() / NM_SECOND };
    const struct nm_machine_ban *ban;

    while ((ban = store_next(&bans)) != NULL)
        join.ban_count += !token || ban->create_index < token->create_index;
    if (token)
        snprintf(join.accessor_id, sizeof join.accessor_id, "%s", token->accessor_id);
    return join;
}

/* Signs a certificate with the issuer that also renews certificates. */
static int admission_sign_certificate(const struct machine_admission *admission,
                                      const struct nm_buf *issuer,
                                      const struct nm_buf *issuer_key, struct nm_buf *ret,
                                      struct nm_error *error)
{
    const struct nm_agent_tls *tls = admission->ag->cfg->tls;
    const char *name = nm_arena_printf(admission->arena, "%s.%s.nomad",
                                       admission->server ? "server" : "client",
                                       admission->ag->set.region);
    const char *host =
        address_get_host(admission->arena, admission->ag->set.rpc_advertise);
    const char *dns[NAMES_MAX] = { name, "localhost" };
    const char *ips[NAMES_MAX] = { "127.0.0.1", admission->address };
    const char *const own_dns[] = { name, "localhost", NULL };
    const char *const own_ips[] = { "127.0.0.1", admission->address, host, NULL };
    struct nm_buf own = { 0 }, public_key = { 0 }, none = { 0 };
    struct cert_leaf leaf = { .common_name = name,
                              .dns = dns,
                              .dns_n = 2,
                              .ips = ips,
                              .ips_n = 2,
                              .node_pool = admission->node_pool,
                              .public_key = &public_key };
    struct cert_info info = { 0 };
    int r = pem_file_read(tls->cert_file, &own, error);

    if (r == 0)
        r = cert_read(&own, admission->arena, &info, error);
    if (r == 0 && admission->server) {
        leaf.dns_n = names_add(admission->arena, info.dns, own_dns, dns, leaf.dns_n);
        leaf.ips_n = names_add(admission->arena, info.ips, own_ips, ips, leaf.ips_n);
    }
    if (!admission->server)
        leaf.join = admission_make_join(admission);
    nm_buf_puts(&public_key, admission->public_key);
    if (r == 0) {
        int64_t lifetime = info.not_after - info.not_before;
        /* Machines whose clocks are behind must accept the certificate, too. */
        int64_t backdated = NM_MIN(lifetime / 20, NM_HOUR / NM_SECOND);

        r = cert_make(&leaf, issuer, issuer_key, lifetime,
                      nm_now_ns() / NM_SECOND - backdated, ret, &none, error);
    }
    nm_buf_put(ret, issuer->p, issuer->n);
    nm_buf_done(&public_key);
    nm_buf_done(&own);
    return r;
}

/* ---- response ---------------------------------------------------------------------- */
static void response_put(const struct machine_admission *admission,
                         struct nm_value *value, const char *key, const char *text)
{
    nm_value_put(admission->arena, value, key,
                 nm_value_str(admission->arena, nm_arena_str(admission->arena, text)));
}

static struct nm_value *response_make(const struct machine_admission *admission,
                                      struct nm_buf *ca, struct nm_buf *cert)
{
    struct nm_value *value = nm_value_map(admission->arena);

    response_put(admission, value, "Role", admission->server ? "server" : "client");
    response_put(admission, value, "Region", admission->ag->set.region);
    response_put(admission, value, "Address", admission->address);
    if (admission->node_pool)
        response_put(admission, value, "NodePool", admission->node_pool);
    nm_value_put(admission->arena, value, "Servers", servers_list(admission));
    response_put(admission, value, "CA", nm_buf_cstr(ca));
    response_put(admission, value, "Cert", nm_buf_cstr(cert));
    return value;
}

/* Adds the data that only a new server receives: the gossip key, and the issuer of
 * certificates. */
static void response_add_server_data(const struct machine_admission *admission,
                                     struct nm_value *value, struct nm_buf *issuer,
                                     struct nm_buf *issuer_key)
{
    const nomad_strings *keys = &admission->ag->gossip_keys.l;

    response_put(admission, value, "Encrypt", keys->n ? keys->v[0] : "");
    response_put(admission, value, "Issuer", nm_buf_cstr(issuer));
    response_put(admission, value, "IssuerKey", nm_buf_cstr(issuer_key));
    nm_value_put(admission->arena, value, "Jobs",
                 nm_value_bool(admission->arena, admission->ag->client != NULL));
}

static void secret_wipe(struct nm_buf *buffer)
{
    nm_wipe(buffer->p, buffer->n);
    nm_buf_done(buffer);
}

static int machine_admit(const struct machine_admission *admission, struct nm_buf *ret,
                         struct nm_error *error)
{
    const struct nm_agent_tls *tls = admission->ag->cfg->tls;
    struct nm_buf ca = { 0 }, issuer = { 0 }, key = { 0 }, cert = { 0 };
    int r = admission_check(admission, error);

    if (r == 0)
        r = pem_file_read(tls->ca_file, &ca, error);
    if (r == 0)
        r = pem_file_read(tls->issuer_file, &issuer, error);
    if (r == 0)
        r = pem_file_read(tls->issuer_key_file, &key, error);
    if (r == 0)
        r = admission_sign_certificate(admission, &issuer, &key, &cert, error);
    if (r == 0) {
        struct nm_value *value = response_make(admission, &ca, &cert);

        if (admission->server)
            response_add_server_data(admission, value, &issuer, &key);
        nm_value_to_json(value, ret);
    }
    secret_wipe(&key);
    nm_buf_done(&cert);
    nm_buf_done(&issuer);
    nm_buf_done(&ca);
    return r;
}

/* ---- routes ------------------------------------------------------------------------ */
/* Returns the reason why this agent admits no machines, or NULL. */
static const char *agent_refuses_machines(const struct agent *ag)
{
    const struct nm_agent_tls *tls = ag->cfg->tls;

    return !ag->server              ? "only servers admit machines: ask a server"
           : !ag->cfg->acl->enabled ? "join secrets need access control: acl { enabled = "
                                      "true }"
           : !tls->http || !ag->tls ? "machines join only over TLS: tls { http = true }"
           : nm_empty(tls->issuer_file)
               ? "this server cannot sign certificates: set tls { issuer_file, "
                 "issuer_key_file } as 'nomad cluster create' does"
               : NULL;
}

static void machine_join(struct agent *ag, struct http_request *request, bool server)
{
    struct machine_admission admission = {
        .ag = ag, .request = request, .arena = http_arena(request), .server = server
    };
    const char *refusal = agent_refuses_machines(ag), *body;
    const char *node_pool = http_query(request, "node_pool");
    struct nm_buf answer = { 0 };
    struct nm_value *value = NULL;
    struct nm_error error = { 0 };
    size_t n;

    if (refusal) {
        http_reply_text(request, 501, refusal);
        return;
    }
    /* A certificate must name its secret, or it would survive the secret's revocation. */
    admission.token =
        store_acl_token_by_secret(server_store(ag->server), route_token(request));
    if (!admission.token && nm_is_uuid(route_token(request))) {
        http_reply_text(request, 503,
                        "this server lacks the join secret, which was just created or "
                        "revoked: try again");
        return;
    }
    body = http_body(request, &n);
    if (nm_value_from_json(admission.arena, body ? body : "", n, &value, &error) < 0 ||
        value->type != NM_MAP) {
        http_reply_text(request, 400, "the body is not a JSON object");
        return;
    }
    admission.name = nm_value_get_str(value, "Name", "");
    admission.address = nm_value_get_str(value, "Address", "");
    admission.public_key = nm_value_get_str(value, "PublicKey", "");
    if (!server)
        admission.node_pool = nm_empty(node_pool) ? "default" : node_pool;
    if (machine_admit(&admission, &answer, &error) < 0) {
        log_warn("server", "a machine was not admitted", "address", http_peer(request),
                 "reason", error.what, NULL);
        http_reply_text(request, 400, error.what);
    } else {
        log_info("server", "a machine has joined with a join secret", "address",
                 admission.address, "name", admission.name, "role",
                 server ? "server" : "client", NULL);
        http_reply(request, 200, "application/json", answer.p, answer.n);
    }
    secret_wipe(&answer);
}

void cluster_join_client(struct agent *ag, struct http_request *request)
{
    machine_join(ag, request, false);
}

void cluster_join_server(struct agent *ag, struct http_request *request)
{
    machine_join(ag, request, true);
}
