/* SPDX-License-Identifier: Apache-2.0 */
/* Writes our state in Nomad's format, the opposite of import.c.
 *
 * The export contains the tables of import.tbl.h. It does not contain nodes, allocations,
 * deployments, volumes and services: Nomad's clients register again, and its servers
 * place the jobs again. For this, the export adds an evaluation for each job that should
 * run.
 *
 * Tested with Nomad 2.0.5. */
#include "server/state/archive.h"
#include "server/internal.h"

#define INDEX_RECORD 2
#define EVAL_RECORD 3
#define EMPTY_MAP 0x80

static void export_text(struct nm_buf *out, const char *s)
{
    nm_msgpack_put_str(out, nm_s(s), strlen(nm_s(s)));
}

static void export_bytes(struct nm_buf *out, const char *name, const nm_bytes *b)
{
    export_text(out, name);
    nm_msgpack_put_str(out, b->n ? (const char *)b->p : "", b->n);
}

/* Writes an encrypted key as Nomad stores it: {Ciphertext: bytes}, or nil if it is empty.
 */
static void export_encrypted_key(struct nm_buf *out, const char *name, const nm_bytes *b)
{
    export_text(out, name);
    if (!b->n) {
        nm_msgpack_put_nil(out);
        return;
    }
    nm_msgpack_put_map(out, 1);
    export_bytes(out, "Ciphertext", b);
}

static void export_wrapped_key(struct nm_buf *out, const struct nm_wrapped_key *w)
{
    nm_msgpack_put_map(out, 5);
    export_text(out, "Provider");
    export_text(out, w->provider);
    export_text(out, "ProviderID");
    export_text(out, w->provider_id);
    export_encrypted_key(out, "WrappedDataEncryptionKey",
                         &w->wrapped_data_encryption_key);
    export_encrypted_key(out, "WrappedRSAKey", &w->wrapped_rsa_key);
    export_bytes(out, "KeyEncryptionKey", &w->key_encryption_key);
}

static void export_root_key(struct nm_buf *out, const struct nm_wrapped_root_keys *k)
{
    const struct {
        const char *name;
        int64_t v;
    } numbers[] = { { "CreateTime", k->create_time },
                    { "PublishTime", k->publish_time },
                    { "CreateIndex", (int64_t)k->create_index },
                    { "ModifyIndex", (int64_t)k->modify_index } };

    nm_msgpack_put_map(out, 4 + NM_COUNT(numbers));
    export_text(out, "Algorithm");
    export_text(out, "aes256-gcm"); /* the only algorithm */
    export_text(out, "KeyID");
    export_text(out, k->key_id);
    export_text(out, "State");
    export_text(out, k->state);
    for (size_t i = 0; i < NM_COUNT(numbers); i++) {
        export_text(out, numbers[i].name);
        nm_msgpack_put_int(out, numbers[i].v);
    }
    export_text(out, "WrappedKeys");
    nm_msgpack_put_array(out, k->wrapped_keys.n);
    for (uint32_t i = 0; i < k->wrapped_keys.n; i++)
        export_wrapped_key(out, k->wrapped_keys.v[i]);
}

static void export_row(struct nm_buf *out, enum store_table t, const void *row)
{
    struct nm_wrapped_root_keys *keys;
    struct nm_job_summary *bare;
    struct nm_namespace *unbound;

    if (t == STORE_ROOT_KEYS) {
        keys = NM_COPY(NULL, nm_wrapped_root_keys, row);
        keyring_wrap_for_nomad(keys);
        export_root_key(out, keys);
        nm_unref(keys);
    } else if (t == STORE_JOB_SUMMARIES) {
        bare = NM_COPY(NULL, nm_job_summary, row);
        job_summary_reset(bare);
        nm_msgpack_encode(&nm_job_summary_schema, bare, out);
        nm_unref(bare);
    } else if (t == STORE_NAMESPACES) { /* quotas are not exported */
        unbound = NM_COPY(NULL, nm_namespace, row);
        unbound->quota = "";
        nm_msgpack_encode(&nm_namespace_schema, unbound, out);
        nm_unref(unbound);
    } else {
        nm_msgpack_encode(store_table_schema(t), row, out);
    }
}

static void export_index(struct nm_buf *out, const char *table, uint64_t index)
{
    nm_buf_putc(out, INDEX_RECORD);
    nm_msgpack_put_map(out, 2);
    export_text(out, "Key");
    export_text(out, table);
    export_text(out, "Value");
    nm_msgpack_put_uint(out, index);
}

void export_state(struct store *s, struct nm_buf *out)
{
    static const struct {
        uint8_t number;
        enum store_table table;
    } all[] = {
#define I(number, table) { number, STORE_##table },
#include "server/state/import.tbl.h"
#undef I
    };
    struct store_snapshot *sn = store_snapshot_new(s);
    struct store_iter it;
    const void *row;

    nm_buf_putc(out, EMPTY_MAP);
    for (size_t i = 0; i < NM_COUNT(all); i++) {
        if (store_index(s, all[i].table))
            export_index(out, store_table_name(all[i].table),
                         store_index(s, all[i].table));
        it = store_snapshot_scan(sn, all[i].table);
        while ((row = store_next(&it)) != NULL) {
            nm_buf_putc(out, (char)all[i].number);
            export_row(out, all[i].table, row);
        }
    }
    export_index(out, store_table_name(STORE_EVALS), store_latest_index(s));
    it = store_snapshot_scan(sn, STORE_JOBS);
    while ((row = store_next(&it)) != NULL) {
        struct nm_eval *e = job_runs_after_import(row)
                                ? job_new_import_eval(row, store_latest_index(s))
                                : NULL;

        if (!e)
            continue;
        nm_buf_putc(out, EVAL_RECORD);
        nm_msgpack_encode(&nm_eval_schema, e, out);
        nm_unref(e);
    }
    store_snapshot_free(sn);
}
