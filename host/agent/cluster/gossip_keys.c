/* SPDX-License-Identifier: Apache-2.0 */
/* Loads the gossip keys, and changes them on all servers. The first key encrypts, all
 * keys decrypt. The keys are stored in the server's folder as a JSON list, like Nomad's.
 *
 *   PUT keyring/install -> this server and all other living servers
 *                       -> answer: keys and number of servers, or number of failures
 *
 * A new key is installed everywhere before it is used, so that no server is excluded.
 *
 *   [G1] A server that misses a change cannot decrypt any message afterwards. Therefore
 *        no key is changed while any server is marked as failed. A restart forgets failed
 *        members, so the Raft configuration and the saved regions count, too. Before
 *        another key is used or one is removed, all servers report their keys.
 *   [G2] All regions share the gossip, but each region changes only its own keys. So one
 *        server of each other region checks its region in the same way. It receives only
 *        the digest of the key, and reports no keys. */
#include "agent/routes/routes.h"
#include "base/text/strings.h"
#include "gossip/gossip.h"

#include <fcntl.h>

#define KEYRING_FULL "a server can have at most 16 gossip keys: remove an old one first"
#define KEYRING_FILE "serf.keyring"
#define KEYRING_BYTES_MAX 65536

/* Replaces a list of texts that changes at run time. Each list has memory of its own. */
void kept_set(struct runtime_value *value, const nomad_strings *strings)
{
    struct nm_arena *arena = nm_arena_new();
    nomad_strings copy = { 0 };

    for (uint32_t i = 0; i < strings->n; i++)
        nm_strings_push(arena, &copy, strings->v[i]);
    nm_arena_free(value->arena);
    *value = (struct runtime_value){ arena, copy };
}

uint32_t text_at(const nomad_strings *strings, const char *text)
{
    uint32_t i = 0;

    while (i < strings->n && strcmp(strings->v[i], text))
        i++;
    return i;
}

/* Returns the only text under which a key is stored and compared, or "" if `text` is no
 * key. The decoder accepts many texts for one key, such as those with line breaks. */
static const char *key_normalize(struct nm_arena *arena, const char *text)
{
    _cleanup_(nm_buf_done) struct nm_buf raw = { 0 }, encoded = { 0 };

    if (nm_unbase64(&raw, text, strlen(text), false) < 0 ||
        (raw.n != 16 && raw.n != 24 && raw.n != 32))
        return "";
    nm_base64(&encoded, raw.p, raw.n, false);
    return nm_arena_str(arena, nm_buf_cstr(&encoded));
}

static int keys_save(struct agent *ag, const nomad_strings *strings,
                     struct nm_error *error)
{
    _cleanup_free_ char *path = nm_asprintf("%s/%s", ag->set.server_dir, KEYRING_FILE);
    struct nm_buf out = { 0 };
    int r;

    if (ag->set.temporary)
        return 0;
    for (uint32_t i = 0; i < strings->n; i++)
        nm_buf_printf(&out, "%s\"%s\"", i ? "," : "[", strings->v[i]);
    nm_buf_puts(&out, "]");
    r = replace_file(path, out.p, out.n, 0600, error);
    nm_buf_done(&out);
    return r;
}

static_assert(GOSSIP_KEYS_MAX == 16 && RPC_LINK_KEYS == GOSSIP_KEYS_MAX,
              "see KEYRING_FULL");

int gossip_keys_load(struct agent *ag, struct nm_error *error)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *path = nm_arena_printf(arena, "%s/%s", ag->set.server_dir, KEYRING_FILE);
    const char *own = key_normalize(arena, ag->cfg->server->encrypt);
    struct nm_value *value = NULL;
    struct nm_buf text = { 0 };
    nomad_strings strings = { 0 };
    int r = ag->set.temporary ? -ENOENT
                              : agent_io.read_file(NULL, path, KEYRING_BYTES_MAX, &text);

    if (r == 0)
        r = nm_value_from_json(arena, (const char *)text.p, text.n, &value, error);
    else if (r == -ENOENT)
        r = 0;
    else /* The configuration can still have a key that was removed. */
        nm_fail(error, r, "cannot read the gossip keys: %s", nm_code_text(r));
    nm_buf_done(&text);
    if (r < 0)
        return nm_error_prepend(error, path);
    for (size_t i = 0; value && value->type == NM_LIST && i < value->n; i++) {
        const char *key =
            value->v[i]->type == NM_STRING ? key_normalize(arena, value->v[i]->s) : "";

        if (*key && !nm_strings_has(&strings, key))
            nm_strings_push(arena, &strings, key);
    }
    if (strings.n > GOSSIP_KEYS_MAX) {
        log_warn("server",
                 "the file has more gossip keys than the server can use; the last ones "
                 "are ignored",
                 "file", path, "limit", LOG_INT(GOSSIP_KEYS_MAX), NULL);
        strings.n = GOSSIP_KEYS_MAX;
    }
    if (!strings.n && *ag->cfg->server->encrypt && !*own)
        return nm_fail(error, -EINVAL,
                       "server.encrypt: a key must have 16, 24 or 32 bytes in base64 "
                       "('nomad operator gossip keyring generate' creates one)");
    if (!strings.n && *own)
        nm_strings_push(arena, &strings, own);
    if (*ag->cfg->server->encrypt && text_at(&strings, own) == strings.n)
        log_warn("server",
                 "server.encrypt is not used, because the file contains other keys; "
                 "change them with 'nomad operator gossip keyring install' and 'use', or "
                 "stop the agent, remove the file and start the agent",
                 "file", path, NULL);
    kept_set(&ag->gossip_keys, &strings);
    return value || !strings.n ? 0 : keys_save(ag, &strings, error);
}

/* Returns an error message if a result of key_normalize() cannot be installed, used or
 * removed; else NULL. */
static const char *keys_check_change(const nomad_strings *strings, const char *op,
                                     const char *key)
{
    uint32_t at = text_at(strings, key);

    if (!strings->n)
        return "the gossip is not encrypted: server.encrypt is not set";
    if (!strcmp(op, "list"))
        return NULL;
    if (!*key)
        return "a key must have 16, 24 or 32 bytes in base64";
    if (!strcmp(op, "use") && at == strings->n)
        return "the gossip key is not installed: install it first";
    if (!strcmp(op, "install") && at == strings->n && at >= GOSSIP_KEYS_MAX)
        return KEYRING_FULL;
    if (!strcmp(op, "remove") && at == 0)
        return "the key is in use as the primary gossip key: use another one first";
    return NULL;
}

/* Changes nothing if the keys cannot be saved, because a restart would exclude the
 * server. */
static bool keys_change(struct agent *ag, struct nm_arena *arena, const char *op,
                        const char *key)
{
    const nomad_strings *old = &ag->gossip_keys.l;
    uint32_t at = text_at(old, key);
    bool use = !strcmp(op, "use"), remove = !strcmp(op, "remove");
    struct nm_error error = { 0 };
    nomad_strings strings = { 0 };

    if (use)
        nm_strings_push(arena, &strings, key);
    for (uint32_t i = 0; i < old->n; i++)
        if (i != at || !(use || remove))
            nm_strings_push(arena, &strings, old->v[i]);
    if (!use && !remove && at == old->n)
        nm_strings_push(arena, &strings, key);
    if (keys_save(ag, &strings, &error) < 0) {
        log_warn("server", "the gossip keys were not saved", "reason", error.what, NULL);
        return false;
    }
    kept_set(&ag->gossip_keys, &strings);
    agent_gossip_rekey(ag->gossip);
    return true;
}

/* ---- requests of other servers ----------------------------------------------------- */
static void keys_on_request(struct rpc_call *call, void *arg)
{
    struct agent *ag = arg;
    const struct nm_gossip_key_request *in = call->req;
    struct nm_gossip_key_response *response = call->resp;
    const char *key = key_normalize(call->arena, in->key);
    const char *reason = keys_check_change(&ag->gossip_keys.l, in->op, key);

    response->failed = reason != NULL;
    if (reason)
        log_warn("server", "the gossip keys were not changed", "asked", in->op, "reason",
                 reason, NULL);
    else if (strcmp(in->op, "list") != 0)
        response->failed = !keys_change(ag, call->arena, in->op, key);
    for (uint32_t i = 0; i < ag->gossip_keys.l.n; i++)
        nm_strings_push(call->arena, &response->keys,
                        nm_arena_str(call->arena, ag->gossip_keys.l.v[i]));
    rpc_reply(call);
}

/* ---- requests to all servers ------------------------------------------------------- */
struct gossip_keys_round {
    struct agent *ag;
    struct http_request *request; /* NULL if `check` is set */
    struct rpc_call *check;       /* the question of another region [G2], or NULL */
    struct nm_arena *arena;
    const char *op, *key;
    bool read_only; /* only collect the keys before the change [G1] */
    size_t servers, answered, failed;
    /* `silent`: servers that did not answer. `using`: servers that encrypt with the key.
     */
    size_t silent, using;
    nomad_strings keys;
    nomad_strings regions; /* all regions; those before `region_index` have agreed */
    uint32_t region_index;
    size_t count[RPC_LINK_KEYS + 1];
};

static void round_count_keys(struct gossip_keys_round *round,
                             const nomad_strings *strings)
{
    for (uint32_t i = 0; i < strings->n; i++) {
        uint32_t at = text_at(&round->keys, strings->v[i]);

        if (at == round->keys.n && at < NM_COUNT(round->count))
            nm_strings_push(round->arena, &round->keys,
                            nm_arena_str(round->arena, strings->v[i]));
        if (at < NM_COUNT(round->count))
            round->count[at]++;
    }
}

static void round_begin(struct gossip_keys_round *round);

static size_t round_count_holders(const struct gossip_keys_round *round)
{
    uint32_t at = text_at(&round->keys, round->key);

    return at < round->keys.n ? round->count[at] : 0;
}

/* ---- other regions [G2] ------------------------------------------------------------ */
static const char *key_get_digest(struct nm_arena *arena, const char *key)
{
    uint8_t digest[64];
    size_t length = nm_digest(NM_SHA256, key, strlen(key), digest);
    char *text = nm_arena_get(arena, 2 * length + 1);

    nm_hex(digest, length, text);
    return text;
}

/* Tells the other region whether its change would exclude a server of this region. */
static void round_answer_check(struct gossip_keys_round *round)
{
    struct nm_gossip_key_response *response = round->check->resp;
    struct nm_error error = { 0 };

    if (round->silent) {
        nm_fail(&error, -EAGAIN, "%zu/%zu nodes did not respond", round->silent,
                round->servers);
        rpc_fail(round->check, &error);
        return;
    }
    if (!strcmp(round->op, "use"))
        response->failed = round_count_holders(round) < round->servers;
    else
        response->failed = round->using > 0;
    rpc_reply(round->check);
}

/* Returns the reason if a server or a region cannot take part in a change [G1], or NULL.
 */
static const char *keys_find_absentee(struct agent *ag, struct nm_arena *arena)
{
    const char *name = agent_gossip_failed(ag->gossip);

    if (name)
        return nm_arena_printf(
            arena,
            "%s has failed and would be excluded; nothing was changed. "
            "Start it first or, if it is lost permanently, run 'nomad "
            "server force-leave %s'",
            name, name);
    name = server_find_unknown_peer(ag->server);
    if (name)
        return nm_arena_printf(
            arena,
            "the server at %s is absent and would be excluded; nothing "
            "was changed. Start it first or, if it is lost "
            "permanently, run 'nomad operator raft remove-peer'",
            name);
    name = agent_gossip_find_absent_region(ag->gossip, arena);
    if (name)
        return nm_arena_printf(arena,
                               "the region %s is absent and would be excluded; nothing "
                               "was changed. Start it first or, if it is lost "
                               "permanently, run 'nomad server force-leave any.%s'",
                               name, name);
    return NULL;
}

static void keys_on_check(struct rpc_call *call, void *arg)
{
    const struct nm_gossip_key_request *in = call->req;
    struct gossip_keys_round *round = NM_GET(call->arena, struct gossip_keys_round);
    struct agent *ag = arg;
    const nomad_strings *keys = &ag->gossip_keys.l;
    const char *absent = server_find_unknown_peer(ag->server);
    struct nm_error error = { 0 };

    if (absent) {
        nm_fail(&error, -EAGAIN, "the server at %s is absent", absent);
        rpc_fail(call, &error);
        return;
    }
    *round = (struct gossip_keys_round){ .ag = ag,
                                         .check = call,
                                         .arena = call->arena,
                                         .op = in->op,
                                         .key = "",
                                         .read_only = true };
    for (uint32_t i = 0; i < keys->n; i++)
        if (nm_streq(key_get_digest(call->arena, keys->v[i]), in->key))
            round->key = nm_arena_str(call->arena, keys->v[i]);
    round_begin(round);
}

static void round_ask_next_region(struct gossip_keys_round *round);

static void round_on_region_response(const struct nm_error *error, void *resp, void *arg)
{
    const struct nm_gossip_key_response *response = resp;
    struct gossip_keys_round *round = arg;
    const char *region = round->regions.v[round->region_index++], *reason;

    if (error) {
        reason = nm_arena_printf(round->arena,
                                 "the region %s could not be checked (%s) and might be "
                                 "excluded; nothing was changed, try again when all its "
                                 "servers respond",
                                 region, error->what);
    } else if (!response->failed) {
        round_ask_next_region(round);
        return;
    } else if (!strcmp(round->op, "use")) {
        reason = nm_arena_printf(round->arena,
                                 "the region %s does not have the key and would be "
                                 "excluded; nothing was changed, install the key there",
                                 region);
    } else {
        reason = nm_arena_printf(round->arena,
                                 "the region %s still uses the key and would be "
                                 "excluded; nothing was changed, run 'use' with another "
                                 "key there",
                                 region);
    }
    http_reply_text(round->request, 500, reason);
}

/* Asks the next region, or changes the keys if all regions have agreed. */
static void round_ask_next_region(struct gossip_keys_round *round)
{
    struct nm_gossip_key_request *request;
    struct nm_error error = { 0 };
    struct rpc_caller *caller;

    if (round->region_index < round->regions.n &&
        nm_streq(round->regions.v[round->region_index], round->ag->set.region))
        round->region_index++;
    if (round->region_index == round->regions.n) {
        *round = (struct gossip_keys_round){ .ag = round->ag,
                                             .request = round->request,
                                             .arena = round->arena,
                                             .op = round->op,
                                             .key = round->key };
        round_begin(round);
        return;
    }
    caller = rpc_region_caller(round->ag->rpc, round->regions.v[round->region_index]);
    if (!caller) {
        nm_fail(&error, NM_ENOREGION, "%s", nm_code_text(NM_ENOREGION));
        round_on_region_response(&error, NULL, round);
        return;
    }
    request = NM_MAKE(nm_gossip_key_request);
    request->op = nm_arena_str(nm_arena_of(request), round->op);
    request->key = key_get_digest(nm_arena_of(request), round->key);
    rpc_call(caller, RPC_gossip_check_key, request, round_on_region_response, round);
    nm_unref(request);
}

void gossip_keys_register(struct agent *ag)
{
    rpc_handle(ag->rpc, RPC_gossip_key, keys_on_request, ag);
    rpc_handle(ag->rpc, RPC_gossip_check_key, keys_on_check, ag);
}

/* ---- requests over HTTP ------------------------------------------------------------ */
/* Returns an error message if the change would exclude servers [G1], else NULL. If all
 * servers refuse the change, their own answers say why. */
static const char *round_find_conflict(struct gossip_keys_round *round)
{
    size_t have = round_count_holders(round);

    if (round->silent)
        return nm_arena_printf(round->arena,
                               "%zu/%zu nodes did not respond and would be excluded; "
                               "nothing was changed, try again when all nodes respond",
                               round->silent, round->servers);
    if (!strcmp(round->op, "use") && have && have < round->servers)
        return nm_arena_printf(round->arena,
                               "%zu/%zu nodes do not have the key and would be excluded; "
                               "nothing was changed, install the key again",
                               round->servers - have, round->servers);
    if (!strcmp(round->op, "remove") && round->using && round->using < round->servers)
        return nm_arena_printf(round->arena,
                               "%zu/%zu nodes still use the key and would be excluded; "
                               "nothing was changed, run 'use' with another key again",
                               round->using, round->servers);
    return NULL;
}

static void round_end(struct gossip_keys_round *round)
{
    const char *reason = round->read_only ? round_find_conflict(round) : NULL;
    struct nm_buf out = { 0 };

    if (reason) {
        http_reply_text(round->request, 500, reason);
        return;
    }
    if (round->read_only) {
        server_regions(round->ag->server, round->arena, &round->regions);
        round_ask_next_region(round);
        return;
    }
    if (round->failed > round->silent && !strcmp(round->op, "install") && *round->key &&
        round->keys.n >= GOSSIP_KEYS_MAX) {
        http_reply_text(round->request, 500, KEYRING_FULL);
        return;
    }
    if (round->failed) {
        http_reply_text(round->request, 500,
                        nm_arena_printf(round->arena, "%zu/%zu nodes reported failure",
                                        round->failed, round->servers));
        return;
    }
    nm_buf_puts(&out, "{\"Messages\":{},\"Keys\":{");
    for (uint32_t i = 0; !strcmp(round->op, "list") && i < round->keys.n; i++)
        nm_buf_printf(&out, "%s\"%s\":%zu", i ? "," : "", round->keys.v[i],
                      round->count[i]);
    nm_buf_printf(&out, "},\"NumNodes\":%zu}", round->servers);
    route_reply_json(round->request, &out);
}

static void round_on_response(const struct nm_error *error, void *resp, void *arg)
{
    struct gossip_keys_round *round = arg;
    const struct nm_gossip_key_response *response = resp;

    round->failed += error || response->failed;
    round->silent += error != NULL;
    round->using +=
        !error && response->keys.n && !strcmp(response->keys.v[0], round->key);
    if (!error)
        round_count_keys(round, &response->keys);
    if (++round->answered < round->servers)
        return;
    if (round->check)
        round_answer_check(round);
    else
        round_end(round);
}

/* Sends the key request to all servers (a round). The round continues if the HTTP client
 * disconnects, so that all servers get the change. */
static void round_begin(struct gossip_keys_round *round)
{
    struct agent *ag = round->ag;
    const char *others[RPC_OTHERS_MAX];
    size_t n = server_get_other_addresses(ag->server, others, NM_COUNT(others));
    struct nm_gossip_key_request *req = NM_MAKE(nm_gossip_key_request);
    struct nm_arena *arena = nm_arena_of(req);

    round->servers = n + 1;
    req->op = nm_arena_str(arena, round->read_only ? "list" : round->op);
    req->key = nm_arena_str(arena, round->key);
    for (size_t i = 0; i < n; i++)
        rpc_call(rpc_link_caller(ag->rpc, others[i]), RPC_gossip_key, req,
                 round_on_response, round);
    rpc_call(ag->local_caller, RPC_gossip_key, req, round_on_response, round);
    nm_unref(req);
}

static void keys_change_on_all_servers(struct agent *ag, struct http_request *request,
                                       const char *op, const char *key)
{
    struct gossip_keys_round *round =
        NM_GET(http_arena(request), struct gossip_keys_round);
    const char *refusal =
        strcmp(op, "list") ? keys_find_absentee(ag, http_arena(request)) : NULL;

    *round = (struct gossip_keys_round){ .ag = ag,
                                         .request = request,
                                         .arena = http_arena(request),
                                         .op = nm_arena_str(http_arena(request), op),
                                         .key = nm_arena_str(http_arena(request), key),
                                         .read_only = !strcmp(op, "use") ||
                                                      !strcmp(op, "remove") };
    if (refusal)
        http_reply_text(request, 500, refusal);
    else
        round_begin(round);
}

/* Refuses invalid base64 here, because the servers would only report a failure. */
static void keys_check_and_change(struct agent *ag, struct http_request *request,
                                  const char *op, const char *key)
{
    _cleanup_(nm_buf_done) struct nm_buf raw = { 0 };
    size_t bad = nm_unbase64_at(&raw, key, strlen(key), false);

    if (bad == SIZE_MAX)
        keys_change_on_all_servers(ag, request, op,
                                   key_normalize(http_arena(request), key));
    else
        http_reply_text(request, 500,
                        nm_arena_printf(http_arena(request),
                                        "illegal base64 data at input byte %zu", bad));
}

void gossip_key(struct agent *ag, struct http_request *request)
{
    const char *op = http_param(request, "Op"), *region = http_query(request, "region");
    bool list = !strcmp(op, "list");
    struct nm_error error = { 0 };
    struct nm_value *value = NULL;
    size_t n;
    const char *p = http_body(request, &n);

    if (!ag->server)
        http_reply_text(request, 501, "Invalid method");
    else if (!nm_empty(region) && !nm_streq(region, ag->set.region))
        http_reply_text(request, 400,
                        "a server manages only the gossip keys of its own region: send "
                        "the request to a server of the other region (-address)");
    else if (!list && strcmp(op, "install") && strcmp(op, "use") && strcmp(op, "remove"))
        http_reply_text(request, 404, "resource not found");
    else if (!list && !n)
        http_reply_text(request, 400, "Request body is empty");
    else if (!list && nm_value_from_json(http_arena(request), p, n, &value, &error) < 0)
        http_reply_text(request, 400, error.what);
    else
        keys_check_and_change(
            ag, request, op,
            value && value->type == NM_MAP ? nm_value_get_str(value, "Key", "") : "");
}
