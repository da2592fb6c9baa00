/* SPDX-License-Identifier: Apache-2.0 */
/* Tests variables and root keys: compare-and-set, locks that expire, and key rotation. */
#include "world.h"

#include "server/watchers.h"

#define VARIABLE_REQUEST(w, op_, path_, req)                                             \
    struct nm_variables_apply_request *req = REQ((w), nm_variables_apply_request);       \
    req->op = (op_);                                                                     \
    req->var = NM_NEW(nm_arena_of(req), nm_variable_decrypted);                          \
    req->var->path = (path_)

static void request_add_item(struct nm_variables_apply_request *req, const char *key,
                             const char *value)
{
    nm_map_set(nm_arena_of(req), &req->var->items, key, value);
}

static const struct nm_variables_apply_response *
request_apply(struct world *world, struct nm_variables_apply_request *req)
{
    return CALL(world, nm_variables_apply_response, RPC_variables_apply, req);
}

static const struct nm_variable_decrypted *variable_read(struct world *world,
                                                         const char *path)
{
    struct nm_variables_read_request *req = REQ(world, nm_variables_read_request);

    req->path = path;
    return CALL(world, nm_variables_read_response, RPC_variables_read, req)->data;
}

static void world_wait_root_key(struct world *world)
{
    world_advance(world, 5 * NM_SECOND); /* wait for the first root key */
}

static void compare_and_set_detects_conflicts(void **state)
{
    struct world *world = *state;
    const struct nm_variables_apply_response *response;
    const struct nm_variable_encrypted *stored;

    world_wait_root_key(world);
    {
        VARIABLE_REQUEST(world, "cas", "app/db", req);
        request_add_item(req, "pass", "s3cret-canary");
        response = request_apply(world, req);
        assert_string_equal(response->result, "ok");
        assert_int_equal(response->output->modify_index, response->meta.index);
    }
    stored = store_variable(world->server->store, "default", "app/db");
    assert_null(memmem(stored->data.p, stored->data.n, "canary", 6));
    assert_string_equal(nm_map_value(&variable_read(world, "app/db")->items, "pass"),
                        "s3cret-canary");
    {
        VARIABLE_REQUEST(world, "cas", "app/db", req);
        request_add_item(req, "pass", "other");
        response = request_apply(world, req);
        assert_string_equal(response->result, "conflict");
        assert_string_equal(nm_map_value(&response->conflict->items, "pass"),
                            "s3cret-canary");
    }
    {
        VARIABLE_REQUEST(world, "delete-cas", "app/db", req);
        req->var->modify_index = variable_read(world, "app/db")->modify_index;
        assert_string_equal(request_apply(world, req)->result, "ok");
        assert_null(variable_read(world, "app/db"));
    }
}

static void invalid_variables_are_rejected(void **state)
{
    struct world *world = *state;

    world_wait_root_key(world);
    {
        VARIABLE_REQUEST(world, "set", "bad path", req);
        request_add_item(req, "a", "1");
        call_fails(world, RPC_variables_apply, req, 400, "invalid path \"bad path\"");
        req->var->lock = NM_NEW(nm_arena_of(req), nm_variable_lock);
        req->var->lock->ttl = "15s";
        request_add_item(req, "b",
                         memset(nm_arena_get(nm_arena_of(req), 70001), 'x', 70000));
        /* this error takes precedence over the size */
        call_fails(world, RPC_variables_apply, req, 400,
                   "RPC Error:: 400,variable should not contain lock definition");
        req->var->lock->ttl = "";
        call_fails(world, RPC_variables_apply, req, 400,
                   "variables are limited to 64KiB in total size");
    }
    {
        VARIABLE_REQUEST(world, "set", "nomad/x", req);
        request_add_item(req, "a", "1");
        call_fails(
            world, RPC_variables_apply, req, 400,
            "only paths at \"nomad/jobs\" or \"nomad/job-templates\" and below are valid "
            "paths under the top-level \"nomad\" directory");
    }
    {
        VARIABLE_REQUEST(world, "set", "nomad/jobs/web", req);
        request_add_item(req, "a", "1");
        assert_string_equal(request_apply(world, req)->result, "ok");
    }
}

static void lock_expires_without_renewal(void **state)
{
    struct world *world = *state;
    struct nm_variables_renew_lock_request *renew =
        REQ(world, nm_variables_renew_lock_request);
    const struct nm_variables_apply_response *response;
    char *id;
    int64_t written;

    world_wait_root_key(world);
    {
        VARIABLE_REQUEST(world, "lock-acquire", "lk", req);
        request_add_item(req, "o", "1");
        req->var->lock = NM_NEW(nm_arena_of(req), nm_variable_lock);
        req->var->lock->ttl = "30s";
        req->var->lock->lock_delay = "10s";
        response = request_apply(world, req);
        assert_string_equal(response->result, "ok");
        id = nm_arena_str(nm_arena_of(req), response->output->lock->id);
    }
    {
        VARIABLE_REQUEST(world, "lock-acquire", "lk", req);
        response = request_apply(world, req);
        assert_string_equal(response->result, "conflict-redacted");
        assert_int_equal(response->conflict->modify_index, 0);
    }
    {
        VARIABLE_REQUEST(world, "set", "lk", req);
        request_add_item(req, "o", "2");
        assert_string_equal(request_apply(world, req)->result, "conflict-redacted");
        req->var->lock = NM_NEW(nm_arena_of(req), nm_variable_lock);
        req->var->lock->id = id;
        assert_string_equal(request_apply(world, req)->result, "ok");
    }
    renew->path = "lk";
    renew->lock_id = id;
    world_advance(world, 35 * NM_SECOND); /* longer than the default times together */
    CALL(world, nm_variables_renew_lock_response, RPC_variables_renew_lock, renew);
    world_advance(world, 35 * NM_SECOND);
    assert_non_null(variable_read(world, "lk")->lock);
    written = variable_read(world, "lk")->modify_time;
    world_advance(world, 20 * NM_SECOND); /* TTL and lock delay have expired */
    assert_null(variable_read(world, "lk")->lock);
    /* the items have not changed */
    assert_true(variable_read(world, "lk")->modify_time == written);
    assert_string_equal(nm_map_value(&variable_read(world, "lk")->items, "o"), "2");
    {
        VARIABLE_REQUEST(world, "lock-release", "lk", req);
        req->var->lock = NM_NEW(nm_arena_of(req), nm_variable_lock);
        req->var->lock->id = id;
        call_fails(world, RPC_variables_apply, req, 500, "variable doesn't hold a lock");
    }
}

static void variables_are_listed_with_filters(void **state)
{
    struct world *world = *state;
    struct nm_variables_list_request *list = REQ(world, nm_variables_list_request);
    const struct nm_variables_list_response *response;

    world_wait_root_key(world);
    for (int i = 0; i < 3; i++) {
        VARIABLE_REQUEST(world, "set", i == 0 ? "a" : i == 1 ? "b/1" : "b/2", req);
        request_add_item(req, "x", "y");
        request_apply(world, req);
    }
    list->opt.prefix = "b/";
    response = CALL(world, nm_variables_list_response, RPC_variables_list, list);
    assert_int_equal(response->data.n, 2);
    list->opt.filter = "VariableMetadata.Path == \"b/2\"";
    response = CALL(world, nm_variables_list_response, RPC_variables_list, list);
    assert_int_equal(response->data.n, 1);
    list->opt.filter = "Path == \"b/2\"";
    call_fails(
        world, RPC_variables_list, list, 400,
        "failed to read result page: error finding value in datum: /Path at part 0: "
        "couldn't find key: struct field with name \"Path\"");
}

static const char *root_key_state(struct world *world, const char *id)
{
    return store_root_key(world->server->store, id)->state;
}

static void full_rotation_replaces_all_earlier_keys(void **state)
{
    struct world *world = *state;
    struct nm_keyring_rotate_request *req = REQ(world, nm_keyring_rotate_request);
    struct store *store = world->server->store;
    const struct nm_variable_encrypted *variable;
    struct nm_kept_variable *kept;
    const char *prepublished, *last;

    world_wait_root_key(world);
    {
        VARIABLE_REQUEST(world, "set", "app", var);
        request_add_item(var, "x", "y");
        request_apply(world, var);
    }
    variable = store_variable(store, "default", "app");
    kept = NM_MAKE(nm_kept_variable);
    nm_arena_keep(nm_arena_of(kept), nm_arena_of(variable));
    kept->namespace = "default";
    kept->path = "app";
    kept->job_id = "j";
    kept->data = variable->data;
    kept->key_id = variable->key_id;
    store_begin(store, store_latest_index(store));
    store_put_quiet(store, STORE_KEPT_VARIABLES, kept);
    store_end(store);
    nm_unref(kept);
    CALL(world, nm_keyring_rotate_root_key_response, RPC_keyring_rotate, req);
    req = REQ(world, nm_keyring_rotate_request);
    req->publish_time = env_now(&world->node->env) + NM_MINUTE;
    prepublished =
        CALL(world, nm_keyring_rotate_root_key_response, RPC_keyring_rotate, req)
            ->key->key_id;
    req = REQ(world, nm_keyring_rotate_request);
    req->full = true;
    last = CALL(world, nm_keyring_rotate_root_key_response, RPC_keyring_rotate, req)
               ->key->key_id;
    world_advance(world, 3 * NM_MINUTE);
    assert_string_equal(root_key_state(world, last), "active");
    assert_string_equal(root_key_state(world, prepublished), "inactive");
    assert_string_equal(store_variable(store, "default", "app")->key_id, last);
    assert_string_equal(store_kept_variable(store, "default", "app", "j")->key_id, last);
    assert_string_equal(nm_map_value(&variable_read(world, "app")->items, "x"), "y");
}

static void rotation_rekeys_variables(void **state)
{
    struct world *world = *state;
    struct nm_keyring_rotate_request *req = REQ(world, nm_keyring_rotate_request);
    struct nm_keyring_rotate_request *later = REQ(world, nm_keyring_rotate_request);
    struct nm_keyring_delete_request *del = REQ(world, nm_keyring_delete_request);
    const struct nm_keyring_rotate_root_key_response *response;
    const struct nm_keyring_list_response *keys;
    const char *first, *second;

    world_wait_root_key(world);
    keys = CALL(world, nm_keyring_list_response, RPC_keyring_list,
                REQ(world, nm_generic_request));
    first = NM_AT(nm_root_key_meta, keys->keys, 0)->key_id;
    {
        VARIABLE_REQUEST(world, "set", "app", var);
        request_add_item(var, "x", "y");
        request_apply(world, var);
    }
    req->full = true;
    response = CALL(world, nm_keyring_rotate_root_key_response, RPC_keyring_rotate, req);
    second = response->key->key_id;
    assert_string_equal(response->key->state, "active");
    assert_string_equal(root_key_state(world, first), "rekeying");
    world_advance(world, 10 * NM_SECOND);
    assert_string_equal(root_key_state(world, first), "inactive");
    assert_string_equal(store_variable(world->server->store, "default", "app")->key_id,
                        second);
    assert_string_equal(nm_map_value(&variable_read(world, "app")->items, "x"), "y");

    del->key_id = second;
    call_fails(world, RPC_keyring_delete, del, 500,
               "active root key cannot be deleted - call rotate first");
    del->key_id = first;
    CALL(world, nm_generic_response, RPC_keyring_delete, del);
    assert_null(store_root_key(world->server->store, first));

    later->publish_time = env_now(&world->node->env) + 5 * NM_MINUTE;
    response =
        CALL(world, nm_keyring_rotate_root_key_response, RPC_keyring_rotate, later);
    assert_string_equal(response->key->state, "prepublished");
    assert_string_equal(root_key_state(world, second), "active");
    world_advance(world, 7 * NM_MINUTE);
    assert_string_equal(root_key_state(world, response->key->key_id), "active");
    assert_string_equal(root_key_state(world, second), "inactive");
}

/* The leader changes the state of the old key one second after a full rotation. */
static void deleted_root_key_does_not_return(void **state)
{
    struct world *world = *state;
    struct nm_keyring_rotate_request *rotation = REQ(world, nm_keyring_rotate_request);
    struct nm_keyring_delete_request *deletion = REQ(world, nm_keyring_delete_request);

    world_wait_root_key(world);
    rotation->full = true;
    for (int64_t early_ns = 1000; early_ns < NM_MILLISECOND; early_ns *= 8) {
        deletion->key_id = nm_arena_str(nm_arena_of(deletion),
                                        keyring_active_id(world->server->keyring));
        world_call(world, RPC_keyring_rotate, rotation);
        world_advance(world, NM_SECOND - early_ns);
        world_call(world, RPC_keyring_delete, deletion);
        world_advance(world, 5 * NM_SECOND);
        assert_null(store_root_key(world->server->store, deletion->key_id));
    }
}

/* On a busy machine, the first root key of a cluster takes long to create. The write
 * waits for it. */
static void write_waits_for_the_first_root_key(void **state)
{
    struct world *world = *state;
    int64_t normal = world->node->work_max_ns, began = env_mono(&world->node->env);
    VARIABLE_REQUEST(world, "set", "app", req);

    assert_false(keyring_ready(world->server->keyring));
    world->node->work_max_ns = 18 * NM_SECOND; /* applies to the work that begins now */
    world_advance(world, NM_MILLISECOND);
    world->node->work_max_ns = normal;
    request_add_item(req, "a", "1");
    assert_string_equal(request_apply(world, req)->result, "ok");
    assert_true(env_mono(&world->node->env) - began > 6 * NM_SECOND);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(compare_and_set_detects_conflicts),
        WORLD_TEST(invalid_variables_are_rejected),
        WORLD_TEST(lock_expires_without_renewal),
        WORLD_TEST(variables_are_listed_with_filters),
        WORLD_TEST(full_rotation_replaces_all_earlier_keys),
        WORLD_TEST(rotation_rekeys_variables),
        WORLD_TEST(deleted_root_key_does_not_return),
        WORLD_TEST(write_waits_for_the_first_root_key),
    };

    nm_log_set_level(NM_LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
