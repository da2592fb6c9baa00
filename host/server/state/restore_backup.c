/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the state of a backup on the leader, and proposes it as the state of the
 * cluster.
 *
 *   a worker checks the root keys -> external services decrypt theirs
 *     -> the consensus distributes the state as a snapshot (consensus/replace.c)
 *     -> each server loads this snapshot (restore.c)
 *
 * [B1] The new state has a higher index than the backup and the old state. The log of
 * Raft has no gaps, so the index of the state is the position in the log plus an offset.
 *      Each restore increases the offset. A snapshot contains both numbers, so a server
 *      gets the offset whenever it loads one.
 * [B2] The leader proposes nothing else during a restore, because it would decide on the
 *      old state and change the new one. It still answers reads and heartbeats.
 * [B3] The leader must be able to decrypt each root key that is in use. Keys that the
 *      operator has removed with `snapshot redact` are exempt, if the cluster has
 *      them, or has no variables to lose. */
#include "base/logging/log.h"
#include "server/state/kek.h"
#include "server/state/restore.h"
#include "server/watchers.h"

#define PIECE_BYTES (24u << 10) /* encoded in one loop iteration */
/* Only a forged backup has a higher index, which could overflow. */
#define INDEX_MAX (UINT64_C(1) << 62)

struct backup_state {
    struct store *store;
    struct fsm_snapshot *encoder;
    struct nm_work work;
};

struct backup_restore {
    struct server *server; /* NULL: the server was freed */
    struct backup_state *state;
    struct nm_arena *arena;
    nm_list external_keys;  /* root keys that a service has yet to decrypt */
    uint32_t wrapped_index; /* the next wrapped key to try, of the last of these keys */
    struct nm_work work;
    struct nm_error error;
    server_restore_cb *cb;
    void *arg;
};

static void backup_state_done(void *arg)
{
    struct backup_state *state = arg;

    fsm_snapshot_end(state->encoder);
    store_free(state->store);
}

/* Frees the state of the backup, on a worker if the server still runs. */
static void backup_restore_free_state(struct backup_restore *restore)
{
    struct backup_state *state = nm_take(&restore->state);
    struct server *server = restore->server;

    if (state && server && !server->stopping) {
        state->work =
            (struct nm_work){ .run = backup_state_done, .done = free, .arg = state };
        server->env->work(server->env, &state->work);
    } else if (state) {
        backup_state_done(state);
        free(state);
    }
}

static void backup_restore_finish(struct backup_restore *restore,
                                  const struct nm_error *error, uint64_t index)
{
    backup_restore_free_state(restore);
    if (restore->server) {
        restore->server->backup_restore = NULL;
        restore->cb(restore->arg, error, index);
    }
    nm_arena_free(restore->arena);
    free(restore);
}

/* ---- proposing --------------------------------------------------------------------- */
/* Increases the cluster's CreateTime in the backup, so that clients can distinguish the
 * restore from a loss of entries. `index` is that of the new state. */
static void backup_mark_as_restored(struct store *backup, const struct server *server,
                                    uint64_t index)
{
    const struct nm_cluster_metadata *current = store_cluster_meta(server->store);
    const struct nm_cluster_metadata *saved = store_cluster_meta(backup);
    struct nm_cluster_metadata *marked;
    int64_t latest;

    if (!saved)
        return;
    latest = NM_MAX(saved->create_time, current ? current->create_time : 0);
    latest = NM_MIN(latest, INT64_MAX - 1);
    marked = NM_COPY(NULL, nm_cluster_metadata, saved);
    marked->create_time = NM_MAX(server_now(server), latest + 1);
    marked->restore_index = index;
    store_begin(backup, NM_MAX(store_latest_index(backup), 1));
    store_put_quiet(backup, STORE_CLUSTER_META, marked);
    store_end(backup);
    nm_unref(marked);
}

/* Gives the backup a new reset index for "nomad acl bootstrap". With the saved one, the
 * file of an earlier reset would let anybody create a management token. */
static void backup_renew_reset_index(struct store *backup, uint64_t index)
{
    if (store_acl_reset_index(backup))
        store_set_index(backup, STORE_ACL_BOOTSTRAP, index);
}

static int backup_restore_encode(void *arg, uint64_t log_index, struct nm_buf *out)
{
    struct backup_restore *restore = arg;
    struct backup_state *state = restore->state;

    if (!state->encoder) {
        uint64_t current = server_state_index(restore->server, log_index);
        uint64_t saved = store_latest_index(state->store);
        uint64_t index = NM_MAX(current, saved) + 1; /* [B1] */

        fsm_restore_keep_rows(restore->server->store, state->store);
        backup_mark_as_restored(state->store, restore->server, index);
        tombstones_mark_restore(restore->server, state->store, index);
        backup_renew_reset_index(state->store, index);
        state->encoder = fsm_snapshot_begin(state->store, index);
    }
    if (fsm_snapshot_next(state->encoder, out, PIECE_BYTES) > 0)
        return 1;
    backup_restore_free_state(restore);
    return 0;
}

static void backup_restore_on_applied(void *arg, const struct nm_error *error,
                                      uint64_t log_index)
{
    struct backup_restore *restore = arg;
    struct server *server = restore->server;

    if (error) {
        server->refuses_proposals = false;
        leader_resume_duties(server);
    }
    backup_restore_finish(restore, error, server_state_index(server, log_index));
}

static void backup_restore_propose(struct backup_restore *restore)
{
    struct server *server = restore->server;

    log_info("server", "restoring the state from a snapshot", "index",
             LOG_INT(store_latest_index(restore->state->store)), NULL);
    server->refuses_proposals = true; /* [B2] */
    leader_pause_duties(server);
    consensus_replace_state(server->consensus, backup_restore_encode,
                            backup_restore_on_applied, restore);
}

/* ---- root keys [B3] ---------------------------------------------------------------- */
bool root_key_is_needed(const struct store *store,
                        const struct nm_wrapped_root_keys *root)
{
    struct store_iter it = store_scan(store, STORE_BY_VARIABLES, 0, NULL, NULL, NULL);
    const struct nm_variable_encrypted *variable;

    if (!nm_state_is(root->state, NM_KEY_INACTIVE))
        return true;
    while ((variable = store_next(&it)) != NULL)
        if (nm_streq(variable->key_id, root->key_id))
            return true;
    return false;
}

/* Returns 0 if the key is usable, 1 if that depends on an external service, or an error.
 */
static int root_key_check(const struct nm_wrapped_root_keys *root,
                          struct nm_error *reterr)
{
    const struct nm_wrapped_key *first = root->wrapped_keys.v[0];

    for (uint32_t i = 0; i < root->wrapped_keys.n; i++) {
        const struct nm_wrapped_key *wrapped = root->wrapped_keys.v[i];
        const nm_bytes *kek = &wrapped->key_encryption_key;

        if (!wrapped_key_is_external(wrapped) &&
            wrapped_key_is_usable(root, wrapped, kek->p, kek->n))
            return 0;
    }
    if (!wrapped_key_is_external(first))
        return nm_fail(reterr, -EINVAL, "the root key %s is damaged or incomplete",
                       root->key_id);
    return 1;
}

static int root_keys_check(const struct store *store, struct nm_arena *arena,
                           nm_list *ret_external, struct nm_error *reterr)
{
    struct store_iter it = store_root_keys(store);
    const struct nm_wrapped_root_keys *root;

    while ((root = store_next(&it)) != NULL) {
        int r = 0;

        if (root->wrapped_keys.n && root_key_is_needed(store, root))
            r = root_key_check(root, reterr);
        if (r < 0)
            return r;
        if (r > 0)
            nm_list_push(arena, ret_external, (void *)(uintptr_t)root);
    }
    return 0;
}

int backup_check_keys(const struct store *backup, struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nm_list external = { 0 };

    return root_keys_check(backup, arena, &external, reterr);
}

/* Fails if a key in use is neither in a redacted backup nor in the current state. */
static int backup_check_redacted(const struct store *backup, const struct store *current,
                                 struct nm_error *reterr)
{
    struct store_iter keys = store_root_keys(backup);

    for (const struct nm_wrapped_root_keys *root; (root = store_next(&keys)) != NULL;) {
        if (root->wrapped_keys.n || store_root_key(current, root->key_id) ||
            !root_key_is_needed(backup, root))
            continue;
        if (store_count(current, STORE_VARIABLES))
            return nm_fail(reterr, -ENOKEY,
                           "the snapshot is redacted, and this cluster lacks its root "
                           "key %s, so variables would be lost. Use a complete "
                           "snapshot, or a cluster without variables",
                           root->key_id);
        log_warn(
            "server",
            "the snapshot is redacted: the variables of this root key cannot be read",
            "key", root->key_id, NULL);
    }
    return 0;
}

static void backup_restore_check_keys(void *arg)
{
    struct backup_restore *restore = arg;

    root_keys_check(restore->state->store, restore->arena, &restore->external_keys,
                    &restore->error);
}

static void backup_restore_continue(void *arg);

/* `converted` is NULL if the KEK belongs to the wrapped key of the backup. `kek` can be
 * NULL. */
static void backup_restore_on_opened(const struct nm_error *error,
                                     const struct nm_wrapped_key *converted,
                                     const uint8_t *kek, void *arg)
{
    struct backup_restore *restore = arg;
    const struct nm_wrapped_root_keys *root =
        restore->external_keys.v[restore->external_keys.n - 1];
    const struct nm_wrapped_key *wrapped = root->wrapped_keys.v[restore->wrapped_index++];

    if (!error && kek &&
        wrapped_key_is_usable(root, converted ? converted : wrapped, kek, KEK_BYTES)) {
        restore->external_keys.n--;
        restore->wrapped_index = 0;
    } else if (restore->wrapped_index == root->wrapped_keys.n) {
        nm_fail(&restore->error, -ENOKEY,
                "the keyring '%s' cannot decrypt the root key %s: %s",
                nm_s(wrapped->provider_id), root->key_id,
                error ? error->what : "it has returned a wrong key");
    }
    backup_restore_continue(restore);
}

static void backup_restore_on_decrypted(const struct nm_error *error, const void *kek,
                                        size_t size, void *arg)
{
    backup_restore_on_opened(error, NULL, size == KEK_BYTES ? kek : NULL, arg);
}

/* Asks a service to decrypt the next root key. After the last key, proposes the state. */
static void backup_restore_continue(void *arg)
{
    struct backup_restore *restore = arg;
    const struct server *server = restore->server;
    const struct nm_wrapped_root_keys *root;
    const struct nm_wrapped_key *wrapped;

    if (server && !server_is_ready(server))
        nm_fail(&restore->error, NM_ENOLEADER, "%s", nm_code_text(NM_ENOLEADER));
    if (!server || restore->error.code) {
        backup_restore_finish(restore, &restore->error, 0);
        return;
    }
    if (!restore->external_keys.n) {
        backup_restore_propose(restore);
        return;
    }
    root = restore->external_keys.v[restore->external_keys.n - 1];
    wrapped = root->wrapped_keys.v[restore->wrapped_index];
    if (!server->o.kms.call) {
        nm_fail(&restore->error, -ENOKEY,
                "the root key %s needs the keyring '%s': add its block to the "
                "configuration of all servers",
                root->key_id, nm_s(wrapped->provider_id));
        backup_restore_finish(restore, &restore->error, 0);
        return;
    }
    if (wrapped_key_has_nomad_form(wrapped))
        nomad_key_decrypt(server, wrapped, backup_restore_on_opened, restore);
    else
        server->o.kms.call(server->o.arg, nm_s(wrapped->provider_id), false,
                           wrapped->key_encryption_key.p, wrapped->key_encryption_key.n,
                           backup_restore_on_decrypted, restore);
}

/* ---- start and end ----------------------------------------------------------------- */
int server_restore_backup(struct server *server, struct store *backup,
                          server_restore_cb *cb, void *arg, struct nm_error *reterr)
{
    struct backup_restore *restore;

    if (server->backup_restore)
        return nm_fail(reterr, -EBUSY, "another snapshot is being restored");
    if (!server_all_speak(server, SERVER_SPEAKS_REPLACE))
        return nm_fail(reterr, -ENOTSUP,
                       "some servers run an older version: upgrade them first");
    if (store_latest_index(backup) > INDEX_MAX)
        return nm_fail(reterr, -EINVAL, "the index of the snapshot is not valid");
    if (backup_check_redacted(backup, server->store, reterr) < 0)
        return -ENOKEY;
    restore = server->backup_restore = nm_alloc(sizeof *restore);
    restore->server = server;
    restore->state = nm_alloc(sizeof *restore->state);
    restore->state->store = backup;
    restore->arena = nm_arena_new();
    restore->cb = cb;
    restore->arg = arg;
    restore->work = (struct nm_work){ .run = backup_restore_check_keys,
                                      .done = backup_restore_continue,
                                      .arg = restore };
    server->env->work(server->env, &restore->work);
    return 0;
}

void backup_restore_cancel(struct server *server)
{
    struct backup_restore *restore = nm_take(&server->backup_restore);
    struct nm_error error = { 0 };

    if (!restore)
        return;
    /* A worker or a service still uses it; backup_restore_continue() frees it. */
    restore->server = NULL;
    nm_fail(&error, -NM_ESHUTDOWN, "shutting down");
    restore->cb(restore->arg, &error, 0);
}
