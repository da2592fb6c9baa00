/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the RPC methods Keyring.* for root keys, and the rotation of these keys by
 * the leader (docs/internals/servers.md, "Identities").
 *
 *   prepublished --publish time--> active --rotation--> inactive --unused, old--> deleted
 *                                         --full rotation--> rekeying --> inactive
 *
 * A full rotation encrypts every variable and kept value again with the new key, also
 * those of inactive keys. The replaced key stays in "rekeying" until then. The leader
 * periodically activates prepublished keys, rotates old ones, and deletes unused ones
 * (server/keep.tbl.h). */
#include "base/logging/log.h"
#include "endpoints/internal.h"

/* longest interval between checks, because a prepublished key can become due at any time
 */
#define CHECK_INTERVAL_MAX NM_MINUTE

struct keyring_watch {
    struct server *server;
    struct nm_timer timer;
    bool rotating;
    size_t busy; /* proposals in progress; no check runs until they are answered */
};

static void keywatch_on_proposed(void *arg, const struct nm_error *error, uint64_t index,
                                 const struct fsm_result *res)
{
    struct keyring_watch *watch = arg;

    (void)error; /* the next check repeats a failed change */
    (void)index;
    (void)res;
    watch->busy--;
}

static void keywatch_propose(struct server *server, enum fsm_command cmd, const void *req)
{
    struct keyring_watch *watch = endpoint_methods(server)->keywatch;

    watch->busy++;
    server_propose_for_client(server, cmd, fsm_command_schema((uint8_t)cmd), req,
                              keywatch_on_proposed, watch);
}

/* ---- full rotation ----------------------------------------------------------------- */

/* Replaces *data and *key_id by their form with the active key, in `arena`. */
static bool value_encrypt_again(struct server *server, const char *path,
                                struct nm_arena *arena, const char **key_id,
                                nm_bytes *data)
{
    struct keyring *keyring = server_keyring(server);
    _cleanup_(nm_buf_done) struct nm_buf plain = { 0 }, sealed = { 0 };
    const char *id = NULL;

    if (keyring_decrypt(keyring, *key_id, data, &plain) == 0)
        id = keyring_encrypt(keyring, plain.p, plain.n, &sealed);
    nm_wipe(plain.p, plain.n);
    if (!id) {
        log_error("keyring",
                  "cannot encrypt a variable with the new key: restore its key service, "
                  "or purge the variable",
                  "path", path, "key", *key_id, NULL);
        return false;
    }
    *key_id = nm_arena_str(arena, id);
    *data = (nm_bytes){ (uint32_t)sealed.n, nm_arena_mem(arena, sealed.p, sealed.n) };
    return true;
}

static void variable_encrypt_again(struct server *server,
                                   const struct nm_variable_encrypted *variable)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_var_apply_state_request *req = NM_NEW(arena, nm_var_apply_state_request);

    req->op = "cas";
    req->var = NM_COPY(arena, nm_variable_encrypted, variable);
    if (value_encrypt_again(server, variable->path, arena, &req->var->key_id,
                            &req->var->data))
        keywatch_propose(server, FSM_variable_apply, req);
}

static void kept_value_encrypt_again(struct server *server,
                                     const struct nm_kept_variable *kept)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_kept_variable *req = NM_COPY(arena, nm_kept_variable, kept);

    if (server_all_speak(server, SERVER_SPEAKS_KEPT_REKEY) &&
        value_encrypt_again(server, kept->path, arena, &req->key_id, &req->data))
        keywatch_propose(server, FSM_kept_variable_rekey, req);
}

static void root_key_set_state(struct server *server,
                               const struct nm_wrapped_root_keys *key, const char *state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_keyring_upsert_request *req = NM_NEW(arena, nm_keyring_upsert_request);

    req->wrapped_root_keys = NM_COPY(arena, nm_wrapped_root_keys, key);
    req->wrapped_root_keys->state = state;
    if (nm_state_is(state, NM_KEY_ACTIVE))
        req->wrapped_root_keys->publish_time = 0;
    keywatch_propose(server, FSM_root_keys_upsert, req);
}

static bool root_key_encrypts_authority(struct server *server, const char *key_id)
{
    const struct nm_authority *authority = store_authority(server_store(server));

    return authority && nm_streq(authority->key_id, key_id);
}

static void keywatch_move_authority(struct server *server)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_authority *entry = NULL;
    struct nm_error error = { 0 };

    if (authority_encrypt_again(server, arena, &entry, &error) == 0)
        keywatch_propose(server, FSM_authority_set, entry);
    else
        log_error("keyring",
                  "cannot encrypt the certificate authority for tasks with the new key",
                  "reason", error.what, NULL);
}

/* Returns the number of objects that are encrypted with the key: variables, and the
 * certificate authority of tasks. */
static size_t root_key_count_secrets(struct server *server, const char *key_id)
{
    struct store_iter it = store_variables(server_store(server), NULL, NULL);
    const struct nm_variable_encrypted *variable;
    size_t n = root_key_encrypts_authority(server, key_id);

    while ((variable = store_next(&it)) != NULL)
        n += nm_streq(variable->key_id, key_id);
    return n;
}

/* Returns true if the key encrypts an earlier value of a variable that auto_revert can
 * restore. */
static bool root_key_encrypts_kept_value(struct server *server, const char *key_id)
{
    struct store_iter it =
        store_scan(server_store(server), STORE_BY_KEPT_VARIABLES, 0, NULL, NULL, NULL);
    const struct nm_kept_variable *variable;

    while ((variable = store_next(&it)) != NULL)
        if (nm_streq(variable->key_id, key_id))
            return true;
    return false;
}

/* Returns whether a running allocation or a node can have an identity signed with this
 * inactive key, or a variable is encrypted with it. Identities of tasks are signed when
 * their node fetches them, which the state does not record. So each allocation counts
 * that is older than the last change of the key. */
static bool root_key_is_used(struct server *server,
                             const struct nm_wrapped_root_keys *key)
{
    const char *key_id = key->key_id;
    struct store_iter it = store_allocs(server_store(server), NULL);
    const struct nm_alloc *al;
    const struct nm_node *node;

    store_iter_set_transient(&it);
    while ((al = store_next(&it)) != NULL)
        if (al->create_index < key->modify_index && !fsm_alloc_is_client_terminal(al))
            return true;
    it = store_nodes(server_store(server), NULL);
    while ((node = store_next(&it)) != NULL)
        if (nm_streq(node->identity_signing_key_id, key_id))
            return true;
    return root_key_count_secrets(server, key_id) > 0 ||
           root_key_encrypts_kept_value(server, key_id);
}

static const struct nm_wrapped_root_keys *root_key_find(struct server *server,
                                                        enum nm_state state)
{
    struct store_iter it = store_root_keys(server_store(server));
    const struct nm_wrapped_root_keys *key;

    do
        key = store_next(&it);
    while (key && !nm_state_is(key->state, state));
    return key;
}

/* Returns false for the active key, and for one that was removed by force. */
static bool root_key_is_replaced(struct server *server, const char *key_id)
{
    const struct nm_wrapped_root_keys *key = store_root_key(server_store(server), key_id);

    return key && !nm_state_is(key->state, NM_KEY_ACTIVE);
}

/* Encrypts the values of all earlier keys with the active one. Retires the keys that were
 * prepublished before the active one, because they would undo the rotation. Returns true
 * if nothing was left to do. One call handles a limited part. */
static bool keywatch_rekey_all(struct server *server)
{
    enum { REKEY_BYTES = 32 << 20, REKEY_ROW_BYTES = 4096 };
    const struct nm_wrapped_root_keys *active = root_key_find(server, NM_KEY_ACTIVE),
                                      *key;
    struct store_iter it = store_variables(server_store(server), NULL, NULL);
    const struct nm_variable_encrypted *variable;
    const struct nm_kept_variable *kept;
    int64_t budget = REKEY_BYTES;
    bool is_done = true;

    while (budget > 0 && (variable = store_next(&it)) != NULL)
        if (root_key_is_replaced(server, variable->key_id)) {
            budget -= REKEY_ROW_BYTES + variable->data.n;
            variable_encrypt_again(server, variable);
            is_done = false;
        }
    it = store_scan(server_store(server), STORE_BY_KEPT_VARIABLES, 0, NULL, NULL, NULL);
    while (budget > 0 && (kept = store_next(&it)) != NULL)
        if (root_key_is_replaced(server, kept->key_id)) {
            budget -= REKEY_ROW_BYTES + kept->data.n;
            kept_value_encrypt_again(server, kept);
            is_done = false;
        }
    it = store_root_keys(server_store(server));
    while (active && (key = store_next(&it)) != NULL)
        if (nm_state_is(key->state, NM_KEY_PREPUBLISHED) &&
            key->create_index < active->create_index) {
            root_key_set_state(server, key, nm_state_text(NM_KEY_INACTIVE));
            is_done = false;
        }
    return is_done;
}

/* ---- periodic checks --------------------------------------------------------------- */

static void keywatch_on_rotated(void *arg, const struct nm_error *error, uint64_t index,
                                const struct nm_root_key_meta *meta)
{
    struct keyring_watch *watch = arg;

    (void)error;
    (void)index;
    (void)meta;
    watch->rotating = false;
}

static void keywatch_check_key(struct keyring_watch *watch,
                               const struct nm_wrapped_root_keys *key, int64_t now,
                               bool is_rekeying)
{
    static const struct keyring_new how = { 0 };
    const struct server_retention *keep = &server_get_options(watch->server)->keep;

    if (!nm_state_is(key->state, NM_KEY_ACTIVE) &&
        root_key_encrypts_authority(watch->server, key->key_id))
        keywatch_move_authority(watch->server);
    if (nm_state_is(key->state, NM_KEY_REKEYING)) {
        if (!is_rekeying && !root_key_encrypts_authority(watch->server, key->key_id))
            root_key_set_state(watch->server, key, nm_state_text(NM_KEY_INACTIVE));
    } else if (nm_state_is(key->state, NM_KEY_PREPUBLISHED)) {
        if (!is_rekeying && key->publish_time <= now)
            root_key_set_state(watch->server, key, nm_state_text(NM_KEY_ACTIVE));
    } else if (nm_state_is(key->state, NM_KEY_ACTIVE)) {
        if (now - key->create_time > keep->key_active_ns && !watch->rotating) {
            watch->rotating = true;
            keyring_create_key(server_keyring(watch->server), &how, keywatch_on_rotated,
                               watch);
        }
    } else if (now - key->create_time > keep->key_active_ns + keep->key_unused_ns &&
               !root_key_is_used(watch->server, key)) {
        struct nm_root_key_meta *meta = NM_MAKE(nm_root_key_meta);

        meta->key_id = nm_arena_str(nm_arena_of(meta), key->key_id);
        keywatch_propose(watch->server, FSM_root_keys_delete, meta);
        nm_unref(meta);
    }
}

static int64_t keywatch_get_interval(const struct server *server)
{
    return NM_MIN(server_get_options(server)->keep.key_look_ns, CHECK_INTERVAL_MAX);
}

/* Returns true while a deletion is not applied. A change of its key would undo it. */
static bool keyring_has_pending_deletion(struct server *server)
{
    NM_LIST_EACH (item, &endpoint_methods(server)->calls) {
        const struct endpoint_call *call = NM_CONTAINER(item, struct endpoint_call, node);

        if (call->lock.lock && call->row->id == RPC_keyring_delete)
            return true;
    }
    return false;
}

static void keywatch_check_keys(void *arg)
{
    struct keyring_watch *watch = arg;
    struct store_iter it = store_root_keys(server_store(watch->server));
    const struct nm_wrapped_root_keys *key;
    int64_t now = server_now(watch->server);
    bool busy = watch->busy || keyring_has_pending_deletion(watch->server), soon = busy;
    bool is_rekeying = false;

    if (!busy && root_key_find(watch->server, NM_KEY_REKEYING)) {
        soon = true;
        is_rekeying = !keywatch_rekey_all(watch->server);
    }
    while (!busy && (key = store_next(&it)) != NULL)
        keywatch_check_key(watch, key, now, is_rekeying);
    env_timer(server_env(watch->server), &watch->timer,
              soon ? NM_SECOND : keywatch_get_interval(watch->server),
              keywatch_check_keys, watch);
}

static void keywatch_start(struct server *server, void *arg)
{
    struct keyring_watch *watch = arg;

    watch->rotating = false;
    env_timer(server_env(server), &watch->timer, keywatch_get_interval(server),
              keywatch_check_keys, watch);
}

static void keywatch_stop(struct server *server, void *arg)
{
    struct keyring_watch *watch = arg;

    env_timer_cancel(server_env(server), &watch->timer);
}

static void keywatch_on_key_change(struct server *server, uint64_t index,
                                   const struct fsm_fact *fact, void *arg)
{
    struct keyring_watch *watch = arg;

    (void)index;
    if (fact->kind == FACT_ROOT_KEY && watch->timer.armed)
        env_timer(server_env(server), &watch->timer, NM_SECOND, keywatch_check_keys,
                  watch);
}

/* ---- methods ----------------------------------------------------------------------- */

static int keyring_run_list_public(struct endpoint_call *call, struct nm_error *error)
{
    struct nm_jwks *jwks = call->resp;
    struct nm_buf buffer = { 0 };

    (void)error;
    keyring_jwks(server_keyring(call->server), &buffer);
    jwks->keys = nm_arena_strn(call->arena, (const char *)buffer.p, buffer.n);
    nm_buf_done(&buffer);
    endpoint_set_index_of_table(call, STORE_ROOT_KEYS);
    return 0;
}

static void keyring_watch(struct endpoint_call *call, struct store_watch *watch)
{
    (void)call;
    store_watch_table(watch, STORE_ROOT_KEYS);
}

static void keyring_list_public(struct endpoint_call *call)
{
    struct nm_jwks *jwks = call->resp;

    endpoint_read(call, &jwks->meta, keyring_watch, keyring_run_list_public);
}

static int keyring_run_list(struct endpoint_call *call, struct nm_error *error)
{
    struct nm_keyring_list_response *response = call->resp;
    struct store_iter it = store_root_keys(endpoint_store(call));
    const struct nm_wrapped_root_keys *key;

    (void)error;
    response->keys = (nm_list){ 0, NM_GET_N(call->arena, 1, void *) };
    while ((key = store_next(&it)) != NULL) {
        struct nm_root_key_meta *meta = NM_NEW(call->arena, nm_root_key_meta);

        meta->key_id = nm_arena_str(call->arena, key->key_id);
        meta->algorithm = "aes256-gcm";
        meta->create_time = key->create_time;
        meta->create_index = key->create_index;
        meta->modify_index = key->modify_index;
        meta->state = nm_arena_str(call->arena, key->state);
        meta->publish_time = key->publish_time;
        nm_list_push(call->arena, &response->keys, meta);
    }
    endpoint_set_index_of_table(call, STORE_ROOT_KEYS);
    return 0;
}

static void keyring_list(struct endpoint_call *call)
{
    struct nm_keyring_list_response *response = call->resp;

    endpoint_read(call, &response->meta, keyring_watch, keyring_run_list);
}

static void keyring_on_rotated(void *arg, const struct nm_error *error, uint64_t index,
                               const struct nm_root_key_meta *meta)
{
    struct endpoint_call *call = arg;
    struct nm_keyring_rotate_root_key_response *response = call->resp;

    if (error) {
        endpoint_fail(call, error);
        return;
    }
    response->key = NM_COPY(call->arena, nm_root_key_meta, meta);
    response->meta.index = index;
    endpoint_reply(call);
}

static void keyring_rotate(struct endpoint_call *call)
{
    const struct nm_keyring_rotate_request *in = call->req;
    struct keyring_new how = { .publish_time = in->publish_time, .rekey = in->full };

    if (in->full && in->publish_time) {
        endpoint_fail_http(
            call, 400,
            "keyring cannot be prepublished and full rotated at the same time");
        return;
    }
    keyring_create_key(server_keyring(call->server), &how, keyring_on_rotated, call);
}

static void keyring_delete(struct endpoint_call *call)
{
    const struct nm_keyring_delete_request *in = call->req;
    const struct nm_wrapped_root_keys *key;
    struct nm_root_key_meta *req;

    if (nm_empty(in->key_id)) {
        endpoint_fail_http(call, 0, "root key ID is required");
        return;
    }
    key = store_root_key(endpoint_store(call), in->key_id);
    if (!key) {
        endpoint_fail_http(call, 0, "root key not found");
        return;
    }
    if (nm_state_is(key->state, NM_KEY_ACTIVE)) {
        endpoint_fail_http(call, 0,
                           "active root key cannot be deleted - call rotate first");
        return;
    }
    if (nm_state_is(key->state, NM_KEY_PREPUBLISHED) &&
        endpoint_methods(call->server)->keywatch->busy) {
        endpoint_fail_http(call, 409, "the root keys are changing; try again");
        return;
    }
    if (!in->force && (root_key_count_secrets(call->server, key->key_id) ||
                       root_key_encrypts_kept_value(call->server, key->key_id))) {
        endpoint_fail_http(call, 0, "root key in use, cannot delete");
        return;
    }
    req = NM_NEW(call->arena, nm_root_key_meta);
    req->key_id = nm_arena_str(call->arena, key->key_id);
    endpoint_propose(call, FSM_root_keys_delete, req, endpoint_reply_index);
}

static void keyring_get_config(struct endpoint_call *call)
{
    struct nm_keyring_get_config_response *response = call->resp;

    response->issuer =
        nm_arena_str(call->arena, nm_s(server_get_options(call->server)->oidc_issuer));
    endpoint_reply(call);
}

/* ---- introduction tokens for nodes ------------------------------------------------- */
static void introduction_on_signed(void *arg, char **tokens, size_t count)
{
    struct endpoint_call *call = arg;
    struct nm_client_introduction_token *token = call->resp;

    if (!tokens || !count) {
        endpoint_fail_http(call, 500,
                           "the keyring has no signing key yet; try again later");
        return;
    }
    token->jwt = nm_arena_str(call->arena, tokens[0]);
    endpoint_reply(call);
}

/* Returns a duration in nanoseconds from a text ("10m") or a number; `dflt` if there is
 * none. */
static int64_t value_get_duration(const struct nm_value *value, int64_t dflt)
{
    int64_t ns = 0;

    if (value && value->type == NM_STRING)
        nm_duration_parse(value->s, &ns);
    else if (value && value->type == NM_INT)
        ns = value->i;
    return ns > 0 ? ns : dflt;
}

/* Creates a token with which a new node can register. It is valid only for the given node
 * name and node pool. */
static void introduction_create_token(struct endpoint_call *call)
{
    const struct nm_client_introduction_request *in = call->req;
    const struct server_options *options = &(*server_get_options(call->server));
    const char *pool = nm_empty(in->node_pool) ? "default" : in->node_pool;
    int64_t now = endpoint_now(call) / NM_SECOND,
            ttl = value_get_duration(in->ttl, options->intro_ttl_ns);
    struct keyring_claims claims = {
        .aud = keyring_own_audience,
        .sub = nm_arena_printf(call->arena, "node-introduction:%s:%s:%s:default",
                               options->region, pool, nm_s(in->node_name)),
        .iat = now,
        .exp = now + NM_MIN(ttl, options->intro_ttl_max_ns) / NM_SECOND,
        .node_name = in->node_name,
        .node_pool = pool,
    };

    keyring_sign(server_keyring(call->server), &claims, 1, introduction_on_signed, call);
}

void rpc_keyring_init(struct server *server)
{
    static const struct endpoint_row rows[] = {
        { RPC_keyring_get_config, keyring_get_config },
        { RPC_keyring_list_public, keyring_list_public },
        { RPC_keyring_list, keyring_list },
        { RPC_keyring_rotate, keyring_rotate },
        { RPC_keyring_delete, keyring_delete },
        { RPC_acl_client_introduction, introduction_create_token },
    };
    struct keyring_watch *watch = nm_alloc(sizeof *watch);

    watch->server = server;
    endpoint_methods(server)->keywatch = watch;
    endpoint_register(server, rows, NM_COUNT(rows));
    server_leader_hook(server, "root keys", keywatch_start, keywatch_stop, watch);
    server_on_fact(server, keywatch_on_key_change, watch);
}

void rpc_keyring_free(struct server *server)
{
    struct keyring_watch *watch = endpoint_methods(server)->keywatch;

    if (!watch)
        return;
    env_timer_cancel(server_env(server), &watch->timer);
    free(watch);
}
