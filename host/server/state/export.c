/* SPDX-License-Identifier: Apache-2.0 */
/* Writes our state in Nomad's format (migration.h), the opposite of import.c.
 *
 * The export contains the tables of import.tbl.h. migration.c reports all other tables as
 * omitted. The community edition of Nomad rejects quotas and Sentinel policies.
 *
 * Tested with Nomad 1.11.3. */
#include "server/state/kek.h"
#include "server/state/migration.h"
#include "server/state/restore.h"
#include "server/watchers.h"

static void export_text(struct nm_buf *out, const char *text)
{
    nm_msgpack_put_str(out, nm_s(text), strlen(nm_s(text)));
}

static void export_bytes(struct nm_buf *out, const char *name, const nm_bytes *bytes)
{
    export_text(out, name);
    nm_msgpack_put_str(out, bytes->n ? (const char *)bytes->p : "", bytes->n);
}

/* Writes an encrypted key as Nomad stores it: {Ciphertext: bytes}, or nil if it is empty.
 */
static void export_encrypted_key(struct nm_buf *out, const struct nm_wrapped_key *wrapped,
                                 const char *name, const nm_bytes *bytes)
{
    export_text(out, name);
    if (!bytes->n) {
        nm_msgpack_put_nil(out);
        return;
    }
    if (wrapped_key_has_nomad_form(wrapped)) {
        nm_buf_put(out, bytes->p, bytes->n);
        return;
    }
    nm_msgpack_put_map(out, 1);
    export_bytes(out, "Ciphertext", bytes);
}

static void export_wrapped_key(struct nm_buf *out, const struct nm_wrapped_key *key)
{
    nm_msgpack_put_map(out, 5);
    export_text(out, "Provider");
    export_text(out, key->provider);
    export_text(out, "ProviderID");
    export_text(out, key->provider_id);
    export_encrypted_key(out, key, "WrappedDataEncryptionKey",
                         &key->wrapped_data_encryption_key);
    export_encrypted_key(out, key, "WrappedRSAKey", &key->wrapped_rsa_key);
    export_bytes(out, "KeyEncryptionKey", &key->key_encryption_key);
}

static void export_root_key(struct nm_buf *out, const struct nm_wrapped_root_keys *keys)
{
    const struct {
        const char *name;
        int64_t v;
    } numbers[] = { { "CreateTime", keys->create_time },
                    { "PublishTime", keys->publish_time },
                    { "CreateIndex", (int64_t)keys->create_index },
                    { "ModifyIndex", (int64_t)keys->modify_index } };

    nm_msgpack_put_map(out, 4 + NM_COUNT(numbers));
    export_text(out, "Algorithm");
    export_text(out, "aes256-gcm"); /* the only algorithm */
    export_text(out, "KeyID");
    export_text(out, keys->key_id);
    export_text(out, "State");
    export_text(out, keys->state);
    for (size_t i = 0; i < NM_COUNT(numbers); i++) {
        export_text(out, numbers[i].name);
        nm_msgpack_put_int(out, numbers[i].v);
    }
    export_text(out, "WrappedKeys");
    nm_msgpack_put_array(out, keys->wrapped_keys.n);
    for (uint32_t i = 0; i < keys->wrapped_keys.n; i++)
        export_wrapped_key(out, keys->wrapped_keys.v[i]);
}

/* Returns true if a service has encrypted the key in a form that Nomad cannot read. */
static bool root_key_has_own_form(const struct nm_wrapped_root_keys *root)
{
    return root->wrapped_keys.n && wrapped_key_is_external(root->wrapped_keys.v[0]) &&
           !wrapped_key_has_nomad_form(root->wrapped_keys.v[0]);
}

/* Fails if a task or a node can still use an identity of this inactive key. */
static int root_key_check_identities(const struct store *store,
                                     const struct nm_wrapped_root_keys *root,
                                     struct nm_error *reterr)
{
    struct store_iter rows = store_allocs(store, NULL);

    for (const struct store_alloc *alloc; (alloc = store_next_alloc(&rows)) != NULL;)
        if (!alloc->is_client_terminal && alloc->create_index < root->modify_index)
            return nm_fail(reterr, -ENOTSUP,
                           "Nomad cannot decrypt the root key %s, which has signed "
                           "identities of tasks. Replace the allocation %s, and all "
                           "others from before the key became inactive",
                           root->key_id, alloc->id);
    rows = store_nodes(store, NULL);
    for (const struct nm_node *node; (node = store_next(&rows)) != NULL;)
        if (nm_streq(node->identity_signing_key_id, root->key_id) &&
            !nm_state_is(node->status, NM_NODE_DOWN))
            return nm_fail(
                reterr, -ENOTSUP,
                "Nomad cannot decrypt the root key %s, which has signed identities of "
                "nodes. Run 'nomad node identity renew' for each node",
                root->key_id);
    return 0;
}

int export_check_keys(const struct store *store, struct nm_error *reterr)
{
    struct store_iter keys = store_root_keys(store);

    for (const struct nm_wrapped_root_keys *root; (root = store_next(&keys)) != NULL;) {
        if (!root_key_has_own_form(root))
            continue;
        if (root_key_is_needed(store, root))
            return nm_fail(reterr, -ENOTSUP,
                           "Nomad cannot decrypt the root key %s. Upgrade all servers, "
                           "run 'nomad operator root keyring rotate -now -full', and "
                           "save a new snapshot when the old key is inactive",
                           root->key_id);
        if (root_key_check_identities(store, root, reterr) < 0)
            return -ENOTSUP;
    }
    return 0;
}

/* Returns the ID of the root key that was active when the allocation was created. Nomad
 * deletes an inactive key unless an allocation names it. */
static const char *alloc_find_signing_key(const struct store *store,
                                          const struct nm_alloc *alloc)
{
    struct store_iter keys = store_root_keys(store);
    const struct nm_wrapped_root_keys *root, *latest = NULL;

    if (!nm_empty(alloc->signing_key_id))
        return alloc->signing_key_id;
    while ((root = store_next(&keys)) != NULL)
        if (root->create_index < alloc->create_index &&
            root->publish_time <= alloc->create_time &&
            (!latest || root->create_index > latest->create_index))
            latest = root;
    return latest ? latest->key_id : "";
}

bool export_can_sign(const struct store *store, const struct nm_alloc *alloc)
{
    const struct nm_wrapped_root_keys *root =
        store_root_key(store, alloc_find_signing_key(store, alloc));

    return root && root->wrapped_keys.n &&
           !wrapped_key_is_external(root->wrapped_keys.v[0]);
}

/* Returns the claims that Nomad would have signed when it placed the allocation. The
 * issuer and the extra claims are missing: they depend on the settings of the servers. */
static struct keyring_claims task_get_default_claims(const struct nm_alloc *alloc,
                                                     const struct nm_task *task,
                                                     struct nm_arena *arena)
{
    const struct nm_workload_identity *identity = task->identity;
    struct keyring_claims claims = {
        .iat = alloc->create_time / NM_SECOND,
        .ns = alloc->namespace,
        .job = nm_empty(alloc->job->parent_id) ? alloc->job_id : alloc->job->parent_id,
        .alloc = alloc->id,
        .task = task->name,
    };

    if (identity->ttl.ns > 0)
        claims.exp = claims.iat + identity->ttl.ns / NM_SECOND;
    claims.aud = identity->audience.n ? identity->audience : keyring_own_audience;
    claims.sub = nm_arena_printf(arena, "%s:%s:%s:%s:%s:default", alloc->job->region,
                                 claims.ns, claims.job, alloc->task_group, task->name);
    return claims;
}

/* Adds the default identities, which Nomad stores and our servers sign on demand. */
static void alloc_sign_identities(struct nm_alloc *alloc,
                                  const struct offline_signer *signer,
                                  struct nm_arena *arena)
{
    const struct nm_task_group *group =
        alloc->job ? sched_group(alloc->job, alloc->task_group) : NULL;

    if (!group || fsm_alloc_is_client_terminal(alloc))
        return;
    alloc->signed_identities = (nomad_map){ 0 };
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];
        _cleanup_free_ char *token = NULL;
        struct keyring_claims claims;

        if (!task->identity)
            continue;
        claims = task_get_default_claims(alloc, task, arena);
        token = offline_signer_sign(signer, alloc->signing_key_id, &claims);
        if (token)
            nm_map_set(arena, &alloc->signed_identities, task->name,
                       nm_arena_str(arena, token));
    }
}

static void export_row(const struct store *store, const struct offline_signer *signer,
                       enum store_table table, const void *row, struct nm_buf *out)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    if (table == STORE_ROOT_KEYS && root_key_has_own_form(row))
        return; /* It is not in use, and Nomad would wait for its decryption. */
    nm_buf_putc(out, migration_record_of_table(table));
    if (table == STORE_ROOT_KEYS) {
        struct nm_wrapped_root_keys *root = NM_COPY(arena, nm_wrapped_root_keys, row);

        keyring_wrap_for_nomad(root);
        export_root_key(out, root);
        return;
    }
    if (table == STORE_ALLOCS) {
        struct nm_alloc *alloc = NM_SHALLOW(arena, nm_alloc, row);

        alloc->signing_key_id = alloc_find_signing_key(store, alloc);
        alloc_sign_identities(alloc, signer, arena);
        row = alloc;
    } else if (table == STORE_CSI_VOLUMES) {
        struct nm_csi_volume *volume = NM_COPY(arena, nm_csi_volume, row);

        migration_clear_volume_allocs(volume);
        row = volume;
    } else if (table == STORE_NAMESPACES) {
        struct nm_namespace *namespace = NM_SHALLOW(arena, nm_namespace, row);

        namespace->quota = namespace->id = "";
        row = namespace;
    }
    nm_msgpack_encode(store_table_schema(table), row, out);
}

/* Writes the size of the variables of a namespace, which Nomad compares with its quota.
 */
static void export_variable_size(const struct store *store,
                                 const struct nm_namespace *namespace, struct nm_buf *out)
{
    struct store_iter variables = store_variables(store, namespace->name, NULL);
    const struct nm_variable_encrypted *variable;
    int64_t bytes = 0;

    while ((variable = store_next(&variables)) != NULL)
        bytes += variable->data.n;
    nm_buf_putc(out, MIGRATION_RECORD_VARIABLE_SIZE);
    nm_msgpack_put_map(out, 2);
    export_text(out, "Namespace");
    export_text(out, namespace->name);
    export_text(out, "Size");
    nm_msgpack_put_int(out, bytes);
}

static void export_index(struct nm_buf *out, const char *table, uint64_t index)
{
    nm_buf_putc(out, MIGRATION_RECORD_INDEX);
    nm_msgpack_put_map(out, 2);
    export_text(out, "Key");
    export_text(out, table);
    export_text(out, "Value");
    nm_msgpack_put_uint(out, index);
}

static void export_table(const struct store *store, const struct offline_signer *signer,
                         enum store_table table, struct state_output *output)
{
    struct store_iter rows =
        store_scan(store, (enum store_index_id)table, 0, NULL, NULL, NULL);

    store_iter_set_transient(&rows);
    for (const void *row; (row = store_next(&rows)) != NULL;) {
        export_row(store, signer, table, row, &output->piece);
        if (table == STORE_NAMESPACES)
            export_variable_size(store, row, &output->piece);
        output->flush(output);
    }
}

void export_state(struct store *store, uint64_t index, struct state_output *output)
{
    struct offline_signer *signer = offline_signer_new(store, output->only_measures);
    struct nm_buf *out = &output->piece;

    (void)index; /* Nomad reads it from meta.json. */
    nm_buf_putc(out, MIGRATION_HEADER);
    for (enum store_table table = 0; table < STORE_TABLES; table++) {
        /* An index without rows also counts: that of ACL_BOOTSTRAP prevents a second
         * bootstrap. */
        if (store_index(store, table))
            export_index(out, store_table_name(table), store_index(store, table));
        if (migration_record_of_table(table) >= 0)
            export_table(store, signer, table, output);
    }
    output->flush(output);
    offline_signer_free(signer);
}
