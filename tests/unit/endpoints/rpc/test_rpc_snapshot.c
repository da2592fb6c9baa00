/* SPDX-License-Identifier: Apache-2.0 */
/* Tests snapshots of the state: saving them, restoring them in the same and another
 * cluster, and reading them without a server. */
#include <fcntl.h>
#include <openssl/evp.h>
#include <openssl/rsa.h>

#include "restart.h"

#include "archive_bytes.h"
#include "server/state/archive.h"
#include "server/state/kek.h"
#include "server/watchers.h"
#include "sched/ctx.h"

/* Returns the archive of a store, with any index. */
static nm_bytes store_pack(struct store *store, uint64_t index, struct nm_arena *arena)
{
    const struct archive_meta meta = { .index = index, .id = "x", .address = "y:4647" };
    _cleanup_free_ char *archive = NULL;
    size_t size = 0;
    FILE *file = open_memstream(&archive, &size);

    archive_write_file(&meta, store, state_encode, file);
    fclose(file);
    return (nm_bytes){ (uint32_t)size, nm_arena_mem(arena, archive, size) };
}

static int archive_inspect(const void *data, size_t size, struct nm_error *error)
{
    _cleanup_(nm_buf_done) struct nm_buf out = { 0 };

    return archive_use(data, size, SERVER_ARCHIVE_INSPECT, NULL, &out, error);
}

static void huge_state_of_nomad_is_read_to_its_end(void **state)
{
    const struct archive_meta meta = { .index = 1, .id = "x", .address = "y:4647" };
    _cleanup_(nm_buf_done) struct nm_buf archive = { 0 };
    struct archive_writer *writer = archive_writer_new(&meta, 3u << 30, &archive);
    struct nm_error error = { 0 };

    (void)state;
    archive_writer_add(writer, "\x80", 1); /* the first byte of Nomad's format */
    archive_writer_finish(writer);
    archive_writer_free(writer);
    assert_true(archive_inspect(archive.p, archive.n, &error) < 0);
    assert_non_null(strstr(error.what, "unexpected EOF"));
}

static void damaged_archives_are_rejected(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct store *store = store_new();
    nm_bytes out = store_pack(store, 7, arena);
    struct nm_error error = { 0 };

    (void)state;
    store_free(store);
    assert_int_equal(archive_inspect(out.p, out.n, &error), 0);
    for (size_t n = 1; n < out.n; n++) {
        assert_true(archive_inspect(out.p, n, &error) < 0);
        assert_non_null(strstr(error.what, "unexpected EOF"));
    }
    out.p[out.n - 8] ^= 1; /* damage its checksum */
    assert_true(archive_inspect(out.p, out.n, &error) < 0);
    assert_non_null(
        strstr(error.what, "the file is damaged: its checksum does not match"));
    assert_true(archive_inspect("", 0, &error) < 0);
    assert_string_equal(error.what, "failed to decompress snapshot: EOF");
    assert_true(archive_inspect("not an archive", 14, &error) < 0);
    assert_string_equal(error.what,
                        "failed to decompress snapshot: gzip: invalid header");
    assert_true(archive_inspect("junk", 4, &error) < 0);
    assert_string_equal(error.what, "failed to decompress snapshot: unexpected EOF");
}

static void table_of_earlier_builds_is_skipped(void **state)
{
    static const char records[] = "NMSNAP1\n\7\0\0\0\0\0\0\0"
                                  "\1\26\0\0\0\5\0\0\0\0\0\0\0restore_pieces"
                                  "\2\1\0\0\0\x80" /* an empty row */
                                  "\1\22\0\0\0\6\0\0\0\0\0\0\0namespaces"
                                  "\2\10\0\0\0\x81\xa4Name\xa1x";
    uint8_t end[17] = { 5, 12, 0, 0, 0, 2 }; /* kind, length, number of rows */
    uint32_t crc = nm_crc32c(0, records, sizeof records - 1);
    struct store *store = store_new();
    struct fsm_restore *restore = fsm_restore_new(store);

    (void)state;
    for (size_t i = 0; i < sizeof crc; i++)
        end[sizeof end - sizeof crc + i] = (uint8_t)(crc >> (8 * i));
    assert_int_equal(fsm_restore_add(restore, records, sizeof records - 1, NM_UNREAD), 0);
    assert_int_equal(fsm_restore_add(restore, end, sizeof end, NM_UNREAD), 0);
    assert_int_equal(fsm_restore_end(restore, NM_UNREAD), 0);
    assert_int_equal(store_count(store, STORE_NAMESPACES), 1);
    store_free(store);
}

static void world_write_random_variable(struct world *world)
{
    struct nm_variables_apply_request *req = REQ(world, nm_variables_apply_request);
    struct nm_arena *arena = nm_arena_of(req);

    req->op = "set";
    req->var = NM_NEW(arena, nm_variable_decrypted);
    req->var->path = nm_arena_printf(arena, "v%d", (int)sim_between(world->sim, 0, 99));
    nm_map_set(arena, &req->var->items, "k",
               nm_arena_printf(arena, "%*d", (int)sim_between(world->sim, 1, 60000), 0));
    world_call(world, RPC_variables_apply, req);
}

/* Returns the number of pieces. */
static int world_save(struct world *world, struct nm_buf *archive)
{
    for (int count = 1;; count++) {
        struct nm_snapshot_save_request *req = REQ(world, nm_snapshot_save_request);
        const struct nm_snapshot_save_response *piece;

        req->transfer_id = "save";
        req->offset = archive->n;
        piece = world_call(world, RPC_operator_snapshot_save, req);
        nm_buf_put(archive, piece->archive.p, piece->archive.n);
        if (!piece->more)
            return count;
    }
}

static void world_restore_in_random_pieces(struct world *world,
                                           const struct nm_buf *archive)
{
    for (size_t at = 0, n; at < archive->n; at += n) {
        struct nm_snapshot_restore_request *req = REQ(world, nm_snapshot_restore_request);

        n = (size_t)sim_between(world->sim, 0, 1 << sim_between(world->sim, 0, 19));
        n = NM_MIN(n, archive->n - at);
        req->transfer_id = "restore";
        req->offset = at;
        req->archive = (nm_bytes){ (uint32_t)n, archive->p + at };
        req->more = at + n < archive->n;
        world_call(world, RPC_operator_snapshot_restore, req);
    }
}

/* Checks that the restored state has the marks of a later restore, and resets them. */
static void store_remove_restore_mark(struct store *restored, const struct store *saved)
{
    _cleanup_unref_ struct nm_cluster_metadata *cluster =
        NM_COPY(NULL, nm_cluster_metadata, store_cluster_meta(restored));

    assert_true(cluster->create_time > store_cluster_meta(saved)->create_time);
    assert_true(cluster->restore_index > store_cluster_meta(saved)->restore_index);
    cluster->create_time = store_cluster_meta(saved)->create_time;
    cluster->restore_index = store_cluster_meta(saved)->restore_index;
    store_begin(restored, store_latest_index(restored));
    store_put_quiet(restored, STORE_CLUSTER_META, cluster);
    store_end(restored);
}

/* A cluster grows in size and age. A new cluster restores each of its snapshots, has the
 * same state, and continues with higher indexes, also after a restart. */
static void every_saved_state_can_be_restored(void **state)
{
    struct world *world = *state;
    int piece_count = 0;

    world_advance(world, 5 * NM_SECOND);
    toy_new(world);
    for (int bits = 12; bits <= 52; bits += 10) {
        struct nm_snapshot_restore_request *aged =
            REQ(world, nm_snapshot_restore_request);
        _cleanup_(nm_buf_done) struct nm_buf archive = { 0 };
        struct world *fresh;
        void *other;

        aged->archive =
            store_pack(world->server->store, UINT64_C(1) << bits, nm_arena_of(aged));
        world_call(world, RPC_operator_snapshot_restore, aged);
        assert_true(store_latest_index(world->server->store) > UINT64_C(1) << bits);
        job_submit(world, job_new_service(world, "web", bits / 10, "a", "null"));
        for (int i = 0; i < bits / 4; i++)
            world_write_random_variable(world);
        world_advance(world, 5 * NM_SECOND);
        assert_int_equal(store_count(world->server->store, STORE_ALLOCS), bits / 10);
        piece_count = world_save(world, &archive);
        assert_int_equal(archive_inspect(archive.p, archive.n, NM_UNREAD), 0);

        world_new(&other);
        fresh = other;
        world_restore_in_random_pieces(fresh, &archive);
        store_remove_restore_mark(fresh->server->store, world->server->store);
        assert_int_equal(fsm_hash(fresh->server->store), fsm_hash(world->server->store));
        world_restart_server(fresh, 0, 0);
        world_write_random_variable(fresh);
        assert_true(store_index(fresh->server->store, STORE_VARIABLES) >
                    store_latest_index(world->server->store));
        world_free(&other);
    }
    assert_true(piece_count > 1);
}

static void unusable_root_keys_are_refused(void **state)
{
    static const struct {
        const char *provider;
        uint32_t kek_bytes;
        bool passes_offline;
        const char *reason;
    } cases[] = { { "aead", 32, false, "is damaged" },
                  { "transit", 0, true, "needs the keyring" },
                  { "transit", 32, true, "needs the keyring" } };
    struct world *world = *state;

    world_advance(world, 5 * NM_SECOND);
    for (size_t i = 0; i < NM_COUNT(cases); i++) {
        struct nm_snapshot_restore_request *req = REQ(world, nm_snapshot_restore_request);
        struct store_iter it = store_root_keys(world->server->store);
        _cleanup_unref_ struct nm_wrapped_root_keys *root =
            NM_COPY(NULL, nm_wrapped_root_keys, store_next(&it));
        struct nm_wrapped_key *wrapped = root->wrapped_keys.v[0];
        uint64_t before = fsm_hash(world->server->store);
        struct store *backup = store_new();

        wrapped->provider = cases[i].provider;
        wrapped->key_encryption_key.p[0] ^= 1;
        wrapped->key_encryption_key.n = cases[i].kek_bytes;
        store_begin(backup, 1);
        store_put(backup, STORE_ROOT_KEYS, root);
        store_end(backup);
        req->archive = store_pack(backup, 1, nm_arena_of(req));
        store_free(backup);
        world_send(world, RPC_operator_snapshot_restore, req);
        assert_null(world_await(world));
        assert_non_null(strstr(world->e.what, cases[i].reason));
        assert_int_equal(fsm_hash(world->server->store), before);
        assert_int_equal(archive_inspect(req->archive.p, req->archive.n, NM_UNREAD) == 0,
                         cases[i].passes_offline);
    }
}

static void root_key_replace_pair(struct nm_wrapped_root_keys *root, EVP_PKEY *pair)
{
    static const uint8_t nonce[KEK_NONCE_BYTES];
    _cleanup_(nm_buf_done) struct nm_buf encrypted = { 0 };
    struct nm_wrapped_key *wrapped = root->wrapped_keys.v[0];
    uint8_t *der = NULL;
    int size = i2d_PrivateKey(pair, &der);

    assert_true(size > 0);
    assert_int_equal(kek_encrypt_data(wrapped->key_encryption_key.p, nonce, root->key_id,
                                      der, (size_t)size, &encrypted),
                     0);
    wrapped->wrapped_rsa_key.n = (uint32_t)encrypted.n;
    wrapped->wrapped_rsa_key.p =
        nm_arena_mem(nm_arena_of(root), encrypted.p, encrypted.n);
    OPENSSL_free(der);
}

/* The servers create keys of 2048 bits. A slightly longer one is quick to generate. */
static void longer_restored_key_is_published_completely(void **state)
{
    struct world *world = *state;
    struct nm_snapshot_restore_request *request = REQ(world, nm_snapshot_restore_request);
    _cleanup_(nm_buf_done) struct nm_buf expected = { 0 }, published = { 0 };
    uint8_t bytes[2560 / 8];
    EVP_PKEY *pair = EVP_RSA_gen(8 * sizeof bytes);
    struct store *backup = store_new();
    struct nm_wrapped_root_keys *root;
    struct store_iter keys;
    BIGNUM *modulus = NULL;

    world_advance(world, 5 * NM_SECOND);
    keys = store_root_keys(world->server->store);
    root = world_keep(world, NM_COPY(NULL, nm_wrapped_root_keys, store_next(&keys)));
    root_key_replace_pair(root, pair);
    store_begin(backup, 1);
    store_put(backup, STORE_ROOT_KEYS, root);
    store_end(backup);
    request->archive = store_pack(backup, 1, nm_arena_of(request));
    store_free(backup);
    world_call(world, RPC_operator_snapshot_restore, request);
    world_advance(world, NM_SECOND);

    assert_true(EVP_PKEY_get_bn_param(pair, "n", &modulus));
    assert_int_equal(BN_bn2bin(modulus, bytes), sizeof bytes);
    nm_base64(&expected, bytes, sizeof bytes, true);
    keyring_jwks(world->server->keyring, &published);
    assert_non_null(strstr(nm_buf_cstr(&published), nm_buf_cstr(&expected)));
    BN_free(modulus);
    EVP_PKEY_free(pair);
}

static void world_write_peers(struct world *world)
{
    struct nm_env *env = &world->node->env;
    _cleanup_free_ char *text = nm_asprintf(
        "[{\"id\": \"%s\", \"address\": \"127.0.0.1:4647\"}]", world->server->node_id);
    int fd = env->fs.open(env, "server/raft/peers.json", O_CREAT | O_RDWR, 0600);

    assert_int_equal(env->fs.pwrite(env, fd, text, strlen(text), 0), strlen(text));
    env->fs.close(env, fd);
}

/* The server stops after each step of a save and a restore. It starts again with and
 * without peers.json. */
static void server_can_stop_during_transfers(void **state)
{
    struct world *world = *state;
    struct nm_snapshot_restore_request *req = REQ(world, nm_snapshot_restore_request);
    bool is_complete = false;

    world_advance(world, 5 * NM_SECOND);
    req->archive = store_pack(world->server->store, 1000, nm_arena_of(req));
    for (int round = 0; !is_complete; round++) {
        rpc_local(world->rpc, RPC_operator_snapshot_save,
                  REQ(world, nm_snapshot_save_request), ignore_answer, NULL);
        world_send(world, RPC_operator_snapshot_restore, req);
        while (
            sim_step(world->sim, sim_time(world->sim))) { /* the calls reach the server */
        }
        for (int i = 0; i < round / 2; i++)
            sim_step(world->sim, sim_time(world->sim) + NM_SECOND);
        is_complete = world->answered && round % 2;
        if (round % 2)
            world_write_peers(world);
        world_restart_server(world, 4096, 1);
        world_advance(world, NM_SECOND);
        assert_true(server_is_ready(world->server) &&
                    keyring_ready(world->server->keyring));
    }
    world_write_random_variable(world);
    assert_true(store_index(world->server->store, STORE_VARIABLES) > 1000);
}

static const struct nm_snapshot_save_response *
world_request_piece(struct world *world, int transfer, uint64_t offset)
{
    struct nm_snapshot_save_request *request = REQ(world, nm_snapshot_save_request);

    request->transfer_id = nm_arena_printf(nm_arena_of(request), "%d", transfer);
    request->offset = offset;
    world_send(world, RPC_operator_snapshot_save, request);
    return world_await(world);
}

static void abandoned_transfers_are_limited(void **state)
{
    struct world *world = *state;

    world_advance(world, 5 * NM_SECOND);
    for (int i = 0; i < 40; i++)
        world_write_random_variable(world);
    for (int i = 0; i < 4; i++)
        assert_true(world_request_piece(world, i, 0)->more);
    assert_null(world_request_piece(world, 4, 0));
    assert_int_equal(nm_error_http(&world->e), 429);
    world_advance(world, 11 * NM_SECOND);
    for (int i = 0; i < 3; i++)
        assert_non_null(world_request_piece(world, i, 1));
    assert_non_null(world_request_piece(world, 4, 0));
    assert_null(world_request_piece(world, 3, 1));
}

static void leader_continues_after_a_failed_restore(void **state)
{
    struct world *world = *state;
    struct nm_snapshot_restore_request *req = REQ(world, nm_snapshot_restore_request);

    world_advance(world, 5 * NM_SECOND);
    req->archive = store_pack(world->server->store, 1000, nm_arena_of(req));
    toy_new(world);
    world->node->space = sim_disk_used(world->node) + 1;
    world_send(world, RPC_operator_snapshot_restore, req);
    assert_null(world_await(world));
    assert_non_null(strstr(world->e.what, "the state was not replaced"));
    world->node->space = 0;
    job_submit(world, job_new_service(world, "after", 1, "a", "null"));
    world_advance(world, 5 * NM_SECOND);
    assert_int_equal(job_count_running(world, "after", 0), 1);
}

static void restore_brings_the_saved_state_back(void **state)
{
    struct world *world = *state;
    struct nm_snapshot_restore_request *req = REQ(world, nm_snapshot_restore_request);
    struct nm_snapshot_restore_request *bad = REQ(world, nm_snapshot_restore_request);
    const struct nm_snapshot_save_response *response;
    uint64_t index;

    toy_new(world);
    job_submit(world, job_new_service(world, "web", 2, "a", "null"));
    world_advance(world, 5 * NM_SECOND);
    assert_int_equal(job_count_running(world, "web", 0), 2);
    response = CALL(world, nm_snapshot_save_response, RPC_operator_snapshot_save,
                    REQ(world, nm_snapshot_save_request));
    assert_true(nm_has_prefix(response->digest, "sha-256="));
    index = store_index(world->server->store, STORE_JOBS);
    job_submit(world, job_new_service(world, "later", 1, "a", "null"));
    world_advance(world, 5 * NM_SECOND);
    assert_non_null(store_job(world->server->store, "default", "later"));

    req->archive = response->archive;
    CALL(world, nm_generic_response, RPC_operator_snapshot_restore, req);
    assert_null(store_job(world->server->store, "default", "later"));
    assert_non_null(store_job(world->server->store, "default", "web"));
    assert_int_equal(store_index(world->server->store, STORE_JOBS), index);
    /* the server continues with the restored state */
    assert_int_equal(job_count_running(world, "web", 0), 2);
    job_submit(world, job_new_service(world, "after", 1, "a", "null"));
    world_advance(world, 5 * NM_SECOND);
    assert_int_equal(job_count_running(world, "after", 0), 1);

    bad->archive = (nm_bytes){ 4, (uint8_t *)nm_arena_str(nm_arena_of(bad), "junk") };
    call_fails(
        world, RPC_operator_snapshot_restore, bad, 500,
        "failed to restore from snapshot: failed to decompress snapshot: unexpected EOF");
}

/* ---- requests during a restore ----------------------------------------------------- */
struct restore_response {
    bool came;
    struct nm_error e;
};

static void on_restored(const struct nm_error *error, void *resp, void *arg)
{
    struct restore_response *response = arg;

    (void)resp;
    response->came = true;
    response->e = error ? *error : (struct nm_error){ 0 };
}

/* Runs the simulation until the server begins to build the restored state, and makes its
 * worker threads slow. */
static void world_run_until_restoring(struct world *world)
{
    while (server_restoring(world->server) < 0)
        assert_true(sim_step(world->sim, sim_time(world->sim) + 60 * NM_SECOND));
    world->node->work_max_ns = 20 * NM_SECOND;
}

static void node_send_heartbeat(struct world *world, const struct toy *toy)
{
    struct nm_node_update_status_request *req = REQ(world, nm_node_update_status_request);

    req->node_id = toy->id;
    req->opt.auth_token = toy->secret;
    req->status = "ready";
    CALL(world, nm_node_update_response, RPC_node_update_status, req);
}

/* During a restore, the server accepts heartbeats and reads the old state. Writes are
 * rejected. */
static void server_answers_reads_during_a_restore(void **state)
{
    struct world *world = *state;
    struct nm_snapshot_restore_request *req = REQ(world, nm_snapshot_restore_request);
    struct nm_job_register_request *late = REQ(world, nm_job_register_request);
    struct toy *toy = toy_new(world);
    struct restore_response restored = { 0 };

    for (int i = 0; i < 20; i++)
        job_submit(world,
                   job_new_service(world, i % 2 ? "a" : "b", 1 + i % 3, "a", "null"));
    world_advance(world, 5 * NM_SECOND);
    req->archive = CALL(world, nm_snapshot_save_response, RPC_operator_snapshot_save,
                        REQ(world, nm_snapshot_save_request))
                       ->archive;
    job_submit(world, job_new_service(world, "later", 1, "a", "null"));
    world_advance(world, 5 * NM_SECOND);
    rpc_local(world->rpc, RPC_operator_snapshot_restore, req, on_restored, &restored);
    world_run_until_restoring(world);
    node_send_heartbeat(world, toy);
    assert_int_equal(
        CALL(world, nm_job_list_response, RPC_job_list, REQ(world, nm_job_list_request))
            ->jobs.n,
        3);
    assert_true(server_restoring(world->server) >= 0);
    late->job = job_new_service(world, "late", 1, "a", "null");
    world_send(world, RPC_job_register, late);
    assert_null(world_await(world));
    assert_true(
        nm_has_prefix(world->e.what, "No cluster leader: this server is restoring"));
    assert_false(restored.came);
    assert_true(server_is_leader(world->server));
    while (!restored.came)
        assert_true(sim_step(world->sim, sim_time(world->sim) + 600 * NM_SECOND));
    assert_int_equal(restored.e.code, 0);
    /* the new state replaces the old one completely */
    assert_null(store_job(world->server->store, "default", "later"));
    world->node->work_max_ns = NM_MILLISECOND;
    job_submit(world, job_new_service(world, "after", 1, "a", "null"));
    world_advance(world, 5 * NM_SECOND);
    assert_int_equal(job_count_running(world, "after", 0), 1);
}

/* The restore waits until the running evaluation has finished with the old state. */
static void restore_waits_for_the_running_evaluation(void **state)
{
    struct world *world = *state;
    struct nm_snapshot_restore_request *req = REQ(world, nm_snapshot_restore_request);

    req->archive = CALL(world, nm_snapshot_save_response, RPC_operator_snapshot_save,
                        REQ(world, nm_snapshot_save_request))
                       ->archive;
    job_submit(world, job_new_service(world, "later", 1, "a", "null"));
    world_advance(world, NM_SECOND);
    world_send(world, RPC_operator_snapshot_restore, req);
    while (server_restoring(world->server) < 0)
        assert_true(sim_step(world->sim, sim_time(world->sim) + 60 * NM_SECOND));
    world->server->sched->busy = true;
    world_advance(world, 5 * NM_SECOND);
    assert_false(world->answered);
    assert_non_null(store_job(world->server->store, "default", "later"));
    world->server->sched->busy = false;
    assert_non_null(world_await(world));
    assert_null(store_job(world->server->store, "default", "later"));
}

/* While a starting server reads its snapshot, it reports the leader, and rejects reads
 * instead of returning an empty list. */
static void starting_server_rejects_reads_until_restored(void **state)
{
    struct world *world = *state;
    struct nm_job_list_request *stale = REQ(world, nm_job_list_request);

    /* small segments, so that a snapshot replaces the log */
    world_restart_server(world, 4096, 1);
    for (int i = 0; i < 20; i++)
        job_submit(world, job_new_service(world, "web", 1, i % 2 ? "a" : "b", "null"));
    world_advance(world, NM_SECOND);
    consensus_take_snapshot(world->server->consensus, NULL, NULL);
    world_advance(world, 5 * NM_SECOND);
    world_restart_server(world, 4096, 1);
    assert_true(server_is_blank(world->server));
    world_run_until_restoring(world);
    assert_non_null(CALL(world, nm_string_response, RPC_status_leader,
                         REQ(world, nm_generic_request)));
    stale->opt.allow_stale = true;
    world_send(world, RPC_job_list, stale);
    assert_null(world_await(world));
    assert_true(
        nm_has_prefix(world->e.what, "No cluster leader: this server is restoring"));
    world->node->work_max_ns = NM_MILLISECOND;
    while (server_is_blank(world->server))
        assert_true(sim_step(world->sim, sim_time(world->sim) + 600 * NM_SECOND));
    assert_non_null(store_job(world->server->store, "default", "web"));
    assert_int_equal(CALL(world, nm_job_list_response, RPC_job_list, stale)->jobs.n, 1);
}

static void starting_leader_saves_no_empty_backup(void **state)
{
    struct world *world = *state;
    _cleanup_(nm_buf_done) struct nm_buf archive = { 0 };

    /* small segments, so that a snapshot replaces the log */
    world_restart_server(world, 4096, 1);
    for (int i = 0; i < 20; i++)
        job_submit(world, job_new_service(world, "web", 1, i % 2 ? "a" : "b", "null"));
    world_advance(world, NM_SECOND);
    consensus_take_snapshot(world->server->consensus, NULL, NULL);
    world_advance(world, 5 * NM_SECOND);
    world_restart_server(world, 4096, 1);
    while (!server_is_leader(world->server))
        assert_true(sim_step(world->sim, sim_time(world->sim) + NM_MINUTE));
    assert_null(store_job(world->server->store, "default", "web"));
    world_save(world, &archive);
    world_restore_in_random_pieces(world, &archive);
    assert_non_null(store_job(world->server->store, "default", "web"));
}

/* Returns the child that was launched last. */
static const struct nm_job *world_find_last_child(struct world *world)
{
    struct store_iter children = store_jobs_by_parent(world->server->store, "report");
    const struct nm_job *last = NULL;

    for (const struct nm_job *child; (child = store_next(&children)) != NULL;)
        if (!last || child->create_index > last->create_index)
            last = child;
    assert_non_null(last);
    return world_keep(world, NM_COPY(NULL, nm_job, last));
}

static void restore_repeats_only_unfinished_launches(void **state)
{
    struct world *world = *state;
    struct nm_job *job = job_new_service(world, "report", 1, "a", "null");
    struct nm_job_deregister_request *stop = REQ(world, nm_job_deregister_request);
    _cleanup_(nm_buf_done) struct nm_buf archive = { 0 };
    const struct nm_job *unfinished;

    job->type = "batch";
    job->update = NULL;
    NM_AT(nm_task_group, job->task_groups, 0)->update = NULL;
    NM_AT(nm_task_group, job->task_groups, 0)->migrate = NULL;
    job->periodic = NM_NEW(nm_arena_of(job), nm_periodic_config);
    job->periodic->enabled = true;
    job->periodic->spec_type = "cron";
    job->periodic->spec = "* * * * *";
    job->periodic->catch_up = "all";
    job_submit(world, job);
    world_save(world, &archive);
    world_advance(world, NM_MINUTE);
    stop->job_id = world_find_last_child(world)->id;
    world_call(world, RPC_job_deregister, stop);
    world_advance(world, NM_MINUTE);
    unfinished = world_find_last_child(world);

    world_restore_in_random_pieces(world, &archive);
    world_advance(world, 5 * NM_SECOND);
    assert_non_null(store_job(world->server->store, "default", unfinished->id));
    assert_null(store_job(world->server->store, "default", stop->job_id));
}

/* A new cluster can restore the state of another one. Its indexes continue after the
 * restored ones. */
static void state_can_be_restored_in_another_cluster(void **state)
{
    struct world *world = *state;
    void *other;
    struct world *v;
    const struct nm_snapshot_save_response *response;
    struct nm_snapshot_restore_request *req;
    const struct nm_job_register_response *reg;

    toy_new(world);
    for (int i = 0; i < 20; i++) {
        job_submit(world,
                   job_new_service(world, i % 2 ? "a" : "b", 1 + i % 3, "a", "null"));
        world_advance(world, 2 * NM_SECOND);
    }
    response = CALL(world, nm_snapshot_save_response, RPC_operator_snapshot_save,
                    REQ(world, nm_snapshot_save_request));
    world_new(&other);
    v = other;
    req = REQ(v, nm_snapshot_restore_request);
    req->archive = (nm_bytes){ response->archive.n,
                               nm_arena_mem(nm_arena_of(req), response->archive.p,
                                            response->archive.n) };
    CALL(v, nm_generic_response, RPC_operator_snapshot_restore, req);
    assert_non_null(store_job(v->server->store, "default", "a"));
    reg = job_submit(v, job_new_service(v, "c", 1, "a", "null"));
    assert_true(reg->job_modify_index > store_latest_index(world->server->store) - 20);
    assert_true(reg->job_modify_index >
                store_job(v->server->store, "default", "a")->modify_index);
    world_free(&other);
}

/* Restores a snapshot of Nomad 2.0.5: its jobs run, and its variables can be
 * decrypted. */
static void snapshot_of_nomad_can_be_restored(void **state)
{
    struct world *world = *state;
    struct nm_snapshot_restore_request *req = REQ(world, nm_snapshot_restore_request);
    uint8_t *archive = nm_arena_get(nm_arena_of(req), 65536);
    FILE *file = fopen(NM_TEST_DIR "/nomad-2.0.5.snap", "rb");
    struct nm_buf text = { 0 };
    const struct nm_variable_encrypted *variable;
    struct store_iter it;

    assert_non_null(file);
    req->archive = (nm_bytes){ (uint32_t)fread(archive, 1, 65536, file), archive };
    fclose(file);
    toy_new(world);
    job_submit(world, job_new_service(world, "gone", 1, "a", "null"));
    CALL(world, nm_generic_response, RPC_operator_snapshot_restore, req);
    assert_null(store_job(world->server->store, "default", "gone"));
    assert_int_equal(store_job(world->server->store, "default", "web")->task_groups.n, 1);
    assert_non_null(store_namespace(world->server->store, "apps"));
    assert_non_null(store_acl_role_by_name(world->server->store, "readers"));
    variable = store_variable(world->server->store, "default", "secret/a");
    assert_int_equal(
        keyring_decrypt(world->server->keyring, variable->key_id, &variable->data, &text),
        0);
    assert_string_equal(nm_buf_cstr(&text), "{\"pass\":\"geheim\",\"user\":\"ann\"}");
    nm_buf_done(&text);
    world_advance(world, 5 * NM_SECOND);
    it = store_evals_by_job(world->server->store, "default", "web");
    assert_string_not_equal(((const struct nm_eval *)store_next(&it))->status, "pending");
    job_submit(world, job_new_service(world, "after", 1, "a", "null"));
    world_advance(world, 5 * NM_SECOND);
    assert_non_null(store_job(world->server->store, "default", "after"));
}

static const char *archive_convert(const nm_bytes *file, enum server_archive_use use,
                                   const char *filter, struct nm_buf *out)
{
    struct nm_error error = { 0 };

    nm_buf_clear(out);
    assert_int_equal(archive_use(file->p, file->n, use, filter, out, &error), 0);
    return nm_buf_cstr(out);
}

/* The contents of a snapshot can be shown. A redacted snapshot contains everything except
 * keys. */
static void snapshot_can_be_inspected_and_redacted(void **state)
{
    struct world *world = *state;
    struct nm_buf out = { 0 }, bare = { 0 };
    struct nm_error error = { 0 };
    struct nm_snapshot_restore_request *req = REQ(world, nm_snapshot_restore_request);
    const nm_bytes *file;
    struct store_iter it;
    nm_bytes again;

    toy_new(world);
    job_submit(world, job_new_service(world, "web", 1, "a", "null"));
    world_advance(world, 5 * NM_SECOND);
    file = &CALL(world, nm_snapshot_save_response, RPC_operator_snapshot_save,
                 REQ(world, nm_snapshot_save_request))
                ->archive;
    assert_non_null(strstr(archive_convert(file, SERVER_ARCHIVE_INSPECT, NULL, &out),
                           "{\"Name\":\"Job\",\"Count\":1,"));
    assert_non_null(strstr(nm_buf_cstr(&out), "\"Index\":"));
    assert_non_null(strstr(archive_convert(file, SERVER_ARCHIVE_STATE, NULL, &out),
                           "\"Provider\":\"aead\""));
    assert_non_null(strstr(nm_buf_cstr(&out), "\"KeyEncryptionKey\":\"\""));
    assert_non_null(
        strstr(archive_convert(file, SERVER_ARCHIVE_STATE, "ID == \"web\"", &out),
               "\"ID\":\"web\""));
    assert_non_null(strstr(nm_buf_cstr(&out), "\"Allocs\":[],"));
    archive_convert(file, SERVER_ARCHIVE_REDACT, NULL, &bare);
    again = (nm_bytes){ (uint32_t)bare.n, bare.p };
    assert_non_null(strstr(archive_convert(&again, SERVER_ARCHIVE_STATE, NULL, &out),
                           "\"ID\":\"web\""));
    assert_null(strstr(nm_buf_cstr(&out), "aead"));
    /* restoring a redacted snapshot keeps the keys of this cluster */
    req->archive = again;
    CALL(world, nm_generic_response, RPC_operator_snapshot_restore, req);
    it = store_root_keys(world->server->store);
    assert_int_equal(
        ((const struct nm_wrapped_root_keys *)store_next(&it))->wrapped_keys.n, 1);
    assert_non_null(
        strstr(archive_convert(file, SERVER_ARCHIVE_INSPECT, NULL, &out), "\"Index\":"));
    assert_true(archive_use(file->p, file->n - 1, SERVER_ARCHIVE_INSPECT, NULL, &out,
                            &error) < 0);
    assert_true(archive_use("junk", 4, SERVER_ARCHIVE_STATE, NULL, &out, &error) < 0);
    assert_true(
        archive_use(file->p, file->n, SERVER_ARCHIVE_STATE, "ID ==", &out, &error) < 0);
    nm_buf_done(&out);
    nm_buf_done(&bare);
}

/* Restores an empty state, for which the server creates another root key. */
static void world_erase_state(struct world *world)
{
    struct nm_snapshot_restore_request *request = REQ(world, nm_snapshot_restore_request);
    struct store *empty = store_new();

    fsm_init(empty);
    request->archive = store_pack(empty, 1, nm_arena_of(request));
    store_free(empty);
    world_call(world, RPC_operator_snapshot_restore, request);
    world_advance(world, 5 * NM_SECOND);
}

static void redacted_snapshot_replaces_no_readable_variables(void **state)
{
    struct world *world = *state;
    struct nm_snapshot_restore_request *request = REQ(world, nm_snapshot_restore_request);
    _cleanup_(nm_buf_done) struct nm_buf complete = { 0 }, redacted = { 0 };
    uint64_t before;

    world_advance(world, 5 * NM_SECOND);
    world_write_random_variable(world);
    world_save(world, &complete);
    archive_convert(&(nm_bytes){ (uint32_t)complete.n, complete.p },
                    SERVER_ARCHIVE_REDACT, NULL, &redacted);
    request->archive = (nm_bytes){ (uint32_t)redacted.n, redacted.p };
    world_call(world, RPC_operator_snapshot_restore, request); /* It has the key. */

    world_erase_state(world);
    world_call(world, RPC_operator_snapshot_restore, request); /* It loses nothing. */

    world_erase_state(world);
    world_write_random_variable(world);
    before = fsm_hash(world->server->store);
    world_send(world, RPC_operator_snapshot_restore, request);
    assert_null(world_await(world));
    assert_non_null(strstr(world->e.what, "is redacted"));
    assert_int_equal(fsm_hash(world->server->store), before);
}

/* The log and the state can be read from the data directory of a server. */
static void data_directory_can_be_inspected(void **state)
{
    struct world *world = *state;
    struct nm_env *env = world->server->env;
    struct nm_buf out = { 0 };
    struct nm_error error = { 0 };
    struct nm_job *job = job_new_service(world, "web", 1, "a", "null");

    nm_map_set(nm_arena_of(job), &job->meta, "SecretID", "a\"b\\");
    job_submit(world, job);
    world_advance(world, NM_SECOND);
    assert_int_equal(
        server_at_rest(env, world->server->o.data_dir, SERVER_REST_LOGS, 0, &out, &error),
        0);
    assert_true(nm_has_prefix(nm_buf_cstr(&out), "{\"LogType\":\"LogConfiguration\","));
    assert_non_null(strstr(nm_buf_cstr(&out),
                           "\"CommandType\":\"JobRegisterRequestType\",\"Body\":{"));
    nm_buf_clear(&out);
    assert_int_equal(server_at_rest(env, world->server->o.data_dir, SERVER_REST_STATE, 0,
                                    &out, &error),
                     0);
    assert_non_null(strstr(nm_buf_cstr(&out), "\"ID\":\"web\""));
    assert_non_null(strstr(nm_buf_cstr(&out), "\"Meta\":{\"SecretID\":\"\"}"));
    nm_buf_clear(&out);
    assert_int_equal(server_at_rest(env, world->server->o.data_dir, SERVER_REST_STATE, 2,
                                    &out, &error),
                     0);
    assert_null(strstr(nm_buf_cstr(&out), "\"ID\":\"web\""));
    nm_buf_done(&out);
}

/* The table of allocations has records of its own, and no objects. */
static void plain_row_is_no_allocation(void **state)
{
    static const char records[] = "NMSNAP1\n\1\0\0\0\0\0\0\0"
                                  "\1\16\0\0\0\1\0\0\0\0\0\0\0allocs"
                                  "\2\1\0\0\0\200";
    struct store *store = store_new();
    struct fsm_restore *restore = fsm_restore_new(store);
    struct nm_error error = { 0 };

    (void)state;
    fsm_restore_add(restore, records, sizeof records - 1, &error);
    fsm_restore_abort(restore);
    store_free(store);
    assert_string_equal(error.what, "snapshot: invalid allocation record");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(plain_row_is_no_allocation),
        cmocka_unit_test(damaged_archives_are_rejected),
        cmocka_unit_test(table_of_earlier_builds_is_skipped),
        WORLD_TEST(every_saved_state_can_be_restored),
        cmocka_unit_test(huge_state_of_nomad_is_read_to_its_end),
        WORLD_TEST(unusable_root_keys_are_refused),
        WORLD_TEST(longer_restored_key_is_published_completely),
        WORLD_TEST(server_can_stop_during_transfers),
        WORLD_TEST(abandoned_transfers_are_limited),
        WORLD_TEST(leader_continues_after_a_failed_restore),
        WORLD_TEST(restore_brings_the_saved_state_back),
        WORLD_TEST(server_answers_reads_during_a_restore),
        WORLD_TEST(restore_waits_for_the_running_evaluation),
        WORLD_TEST(starting_server_rejects_reads_until_restored),
        WORLD_TEST(state_can_be_restored_in_another_cluster),
        WORLD_TEST(snapshot_of_nomad_can_be_restored),
        WORLD_TEST(snapshot_can_be_inspected_and_redacted),
        WORLD_TEST(starting_leader_saves_no_empty_backup),
        WORLD_TEST(restore_repeats_only_unfinished_launches),
        WORLD_TEST(redacted_snapshot_replaces_no_readable_variables),
        WORLD_TEST(data_directory_can_be_inspected),
    };

    nm_log_set_level(NM_LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
