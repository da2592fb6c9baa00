/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that a server saves only the rows that have changed since its last snapshot, and
 * that the file then contains the whole state. */
#include "other_server.h"

#include "consensus/internal.h"
#include "restart.h"

#define JOBS 200

static void snapshot_on_done(void *arg, const struct nm_error *error, uint64_t index)
{
    (void)index;
    *(int *)arg = error ? error->code : 0;
}

static int snapshot_take(struct world *world)
{
    int result = 1;

    consensus_take_snapshot(world->server->consensus, snapshot_on_done, &result);
    while (result > 0)
        assert_true(sim_step(world->sim, sim_time(world->sim) + NM_MINUTE));
    return result;
}

static void numbered_job_change(struct world *world, uint64_t number, uint64_t version)
{
    _cleanup_free_ char *id = nm_asprintf("job%d", (int)number);
    _cleanup_free_ char *value = nm_asprintf("%d", (int)version);

    job_submit(world, job_new_service(world, id, number < 20, value, "null"));
}

static void numbered_job_purge(struct world *world, uint64_t number)
{
    struct nm_job_deregister_request *request = REQ(world, nm_job_deregister_request);

    request->job_id = nm_arena_printf(nm_arena_of(request), "job%d", (int)number);
    request->purge = true;
    world_call(world, RPC_job_deregister, request);
}

static void world_fill(struct world *world)
{
    toy_new(world);
    for (uint64_t i = 0; i < JOBS; i++)
        numbered_job_change(world, i, 0);
    world_advance(world, 5 * NM_SECOND);
    assert_true(store_count(world->server->store, STORE_ALLOCS) >= 10);
    assert_int_equal(snapshot_take(world), 0);
}

/* Takes a snapshot, and compares its file with the state. Returns the index of the full
 * snapshot with which the file begins. */
static uint64_t snapshot_take_and_check(struct world *world)
{
    struct store *copy = store_new();
    struct fsm_restore *restore = fsm_restore_new(copy);
    struct wal_reader *reader;
    uint64_t hash, full_index = 0;
    const void *chunk;
    int64_t size;

    do {
        world_advance(world, 2 * NM_SECOND);
        hash = fsm_hash(world->server->store);
        assert_int_equal(snapshot_take(world), 0);
    } while (hash != fsm_hash(world->server->store));
    assert_int_equal(
        wal_snapshot_open(world->server->consensus->wal, 0, 0, &reader, NULL, NM_UNREAD),
        0);
    while ((size = wal_snapshot_read(reader, &chunk, NM_UNREAD)) > 0) {
        if (!full_index)
            memcpy(&full_index, (const char *)chunk + 8, sizeof full_index);
        assert_int_equal(fsm_restore_add(restore, chunk, (size_t)size, NM_UNREAD), 0);
    }
    assert_int_equal(size, 0);
    wal_snapshot_close(reader);
    assert_int_equal(fsm_restore_end(restore, NM_UNREAD), 0);
    assert_int_equal(fsm_hash(copy), hash);
    store_free(copy);
    return full_index;
}

static void increment_has_the_size_of_the_change(void **state)
{
    struct world *world = *state;
    uint64_t index, bytes;

    world_fill(world);
    index = snapshot_take_and_check(world);
    bytes = world->server->consensus->snap_bytes;
    numbered_job_change(world, 3, 1);
    numbered_job_purge(world, 4);
    assert_int_equal(snapshot_take_and_check(world), index);
    assert_in_range(world->server->consensus->snap_bytes - bytes, 1, bytes / 20);
    world_restart_server(world, 0, 0);
    while (!server_is_ready(world->server))
        assert_true(sim_step(world->sim, sim_time(world->sim) + NM_MINUTE));
    assert_int_equal(store_job(world->server->store, "default", "job3")->version, 1);
    assert_null(store_job(world->server->store, "default", "job4"));
    assert_true(snapshot_take_and_check(world) > index);
}

static void random_changes_are_saved(void **state)
{
    struct world *world = *state;
    uint64_t index = 0, full_count = 0;

    world_fill(world);
    for (uint64_t round = 1; round <= 30; round++) {
        uint64_t previous = index;

        for (int64_t left = sim_between(world->sim, 1, 8); left > 0; left--) {
            uint64_t number = (uint64_t)sim_between(world->sim, 0, 30);

            if (sim_chance(world->sim, 0.2))
                numbered_job_purge(world, number);
            else
                numbered_job_change(world, number, round);
        }
        index = snapshot_take_and_check(world);
        full_count += index != previous;
    }
    assert_in_range(full_count, 2, 6);
}

static void shrunken_state_gets_a_full_snapshot(void **state)
{
    struct world *world = *state;
    uint64_t index;

    world_fill(world);
    index = snapshot_take_and_check(world);
    for (uint64_t i = 0; i < JOBS; i++)
        numbered_job_purge(world, i);
    assert_true(snapshot_take_and_check(world) > index);
}

/* Increments leave deleted secrets and keys in the file. */
static void age_and_key_rotation_end_the_increments(void **state)
{
    struct world *world = *state;
    uint64_t index, rotated;

    world_fill(world);
    index = snapshot_take_and_check(world);
    world_call(world, RPC_keyring_rotate, REQ(world, nm_keyring_rotate_request));
    rotated = snapshot_take_and_check(world);
    assert_true(rotated > index);
    numbered_job_change(world, 3, 1);
    assert_int_equal(snapshot_take_and_check(world), rotated);
    world->server->consensus->increments_until -= 24 * 60 * NM_MINUTE;
    numbered_job_change(world, 3, 2);
    assert_true(snapshot_take_and_check(world) > rotated);
}

static void snapshot_damage(const char *path, size_t size, void *arg)
{
    if (strstr(path, "/snap-"))
        sim_file(arg, path, &size)[1000] ^= 1;
}

static void damaged_snapshot_is_replaced(void **state)
{
    struct world *world = *state;

    world_fill(world);
    sim_files(world->node, snapshot_damage, world->node);
    numbered_job_change(world, 3, 1);
    assert_int_equal(snapshot_take(world), -NM_ECORRUPT);
    world_advance(world, 5 * NM_SECOND); /* The server replaces the file by itself. */
    world_restart_server(world, 0, 0);
    while (!server_is_ready(world->server))
        assert_true(sim_step(world->sim, sim_time(world->sim) + NM_MINUTE));
    assert_int_equal(store_job(world->server->store, "default", "job3")->version, 1);
}

static void increments_wait_for_all_servers(void **state)
{
    struct world *world = *state;
    uint64_t index;

    world_fill(world);
    index = snapshot_take_and_check(world);
    member_announce(world->server, "13");
    numbered_job_change(world, 3, 1);
    assert_true(snapshot_take_and_check(world) > index);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(increment_has_the_size_of_the_change),
        WORLD_TEST(random_changes_are_saved),
        WORLD_TEST(shrunken_state_gets_a_full_snapshot),
        WORLD_TEST(age_and_key_rotation_end_the_increments),
        WORLD_TEST(damaged_snapshot_is_replaced),
        WORLD_TEST(increments_wait_for_all_servers),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
