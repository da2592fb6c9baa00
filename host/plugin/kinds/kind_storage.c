/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the calls to storage plugins, in the agent and in the worker. */
#include "base/crypto/secret.h"
#include "plugin/internal.h"
#include "plugin/kinds/volume_mount.h"
#include "plugin/kinds/storage.h"
#include "plugin/kinds/request.h"
#include "plugin/worker/worker.h"

/* ---- the agent --------------------------------------------------------------------- */
struct volume_call {
    volume_cb *cb;
    void *arg;
};

typedef struct plugin_request *storage_stub(struct plugin *plugin,
                                            const struct storage_request *request,
                                            plugin_storage_describe_cb *done, void *arg);

static storage_stub *const step_stubs[VOLUME_STEPS] = {
#define S(name, member) [VOLUME_##name] = plugin_storage_##member,
#include "plugin/kinds/volume_steps.tbl.h"
#undef S
};

static void storage_on_response(const struct nm_error *error,
                                const struct storage_response *response, void *arg)
{
    _cleanup_free_ struct volume_call *call = arg;
    struct volume_answer answer = { 0 };

    if (!error)
        answer = (struct volume_answer){ response->store, response->volumes,
                                         response->snapshots, response->attached,
                                         response->next };
    if (call->cb)
        call->cb(error, error ? NULL : &answer, call->arg);
}

struct volume_call *plugin_volume(struct plugin *plugin, enum volume_step step,
                                  const struct nomad_volume *volume,
                                  const nomad_map *secrets, const struct volume_place *at,
                                  volume_cb *cb, void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct volume_call *call = nm_alloc(sizeof *call);
    struct nm_value *value = nm_value_map(arena);
    struct nm_buf json = { 0 };
    struct storage_request request = { .step = step,
                                       .volume = (struct nomad_volume *)(uintptr_t)volume,
                                       .root = "",
                                       .inside = "",
                                       .tail = "",
                                       .user = "" };

    if (at) {
        request.root = at->root;
        request.inside = at->inside;
        request.tail = at->tail;
        request.user = at->user;
        request.stage = at->stage;
    }
    for (uint32_t i = 0; secrets && i < secrets->n; i++)
        nm_value_put(arena, value, secrets->k[i], nm_value_str(arena, secrets->v[i]));
    if (secrets && secrets->n)
        nm_value_to_json(value, &json);
    request.secrets = (nm_bytes){ (uint32_t)json.n, json.p };
    *call = (struct volume_call){ cb, arg };
    step_stubs[step](plugin, &request, storage_on_response, call);
    if (json.n) {
        nm_guard_memory();
        nm_wipe(json.p, json.n);
    }
    nm_buf_done(&json);
    return call;
}

void volume_call_cancel(struct volume_call *call)
{
    call->cb = NULL;
}

struct nomad_store *volume_store_copy(struct nm_arena *arena,
                                      const struct nomad_store *store)
{
    return nm_copy_(&nomad_store_schema, store, arena);
}

bool volume_store_same(const struct nomad_store *left, const struct nomad_store *right)
{
    return nm_equal(&nomad_store_schema, left, right);
}

bool plugin_storage_for_tasks(const struct plugin *plugin)
{
    return plugin->desc && plugin->desc->driver_flags;
}

/* ---- the worker -------------------------------------------------------------------- */
struct storage_answer_builder {
    struct nm_arena *arena;
    struct storage_response *response;
};

/* Copies an object that the plugin provides. The plugin's struct may have fewer members
 * than the host's. */
static void *storage_copy_object(struct storage_answer_builder *builder,
                                 const struct nomad_schema *schema, const void *given)
{
    uint32_t size = *(const uint32_t *)given;
    void *own = nm_new_(schema, builder->arena);

    memcpy(own, given, NM_MIN(size, schema->object_size));
    return nm_copy_(schema, own, builder->arena);
}

static void storage_set_store(void *ref, const struct nomad_store *store)
{
    struct storage_answer_builder *builder = ref;

    builder->response->store = storage_copy_object(builder, &nomad_store_schema, store);
}

static void storage_add_volume(void *ref, const struct nomad_volume_state *state)
{
    struct storage_answer_builder *builder = ref;

    nm_list_push(builder->arena, &builder->response->volumes,
                 storage_copy_object(builder, &nomad_volume_state_schema, state));
}

static void storage_add_snapshot(void *ref, const struct nomad_snapshot *snapshot)
{
    struct storage_answer_builder *builder = ref;

    nm_list_push(builder->arena, &builder->response->snapshots,
                 storage_copy_object(builder, &nomad_snapshot_schema, snapshot));
}

static void storage_set_attached(void *ref, const char *key, const char *value)
{
    struct storage_answer_builder *builder = ref;

    nm_map_set(builder->arena, &builder->response->attached,
               nm_arena_str(builder->arena, key),
               nm_arena_str(builder->arena, nm_s(value)));
}

static void storage_set_next(void *ref, const char *page)
{
    struct storage_answer_builder *builder = ref;

    builder->response->next = nm_arena_str(builder->arena, nm_s(page));
}

/* Returns the key for volume_lock(). The controller in a task gets one change at a time
 * for all volumes, so its calls must not wait for a mount that hangs on the same node. */
static const char *storage_get_lock_key(const struct volume_work *work)
{
    const char *id = work->request->volume->id;

    if (nm_empty(id) || !work->ops->for_tasks)
        return id;
    return nm_arena_printf(work->arena, "%s %s",
                           work->request->step < VOLUME_stage ? "controller" : "node",
                           id);
}

static int storage_run_step(struct worker_job *job, const struct nomad_storage *ops,
                            nomad_storage_step *step, struct storage_request *request,
                            struct storage_response *response)
{
    struct storage_answer_builder builder = { .arena = job->arena, .response = response };
    struct nomad_volume_answer out = { sizeof out,           &builder,
                                       storage_set_store,    storage_add_volume,
                                       storage_add_snapshot, storage_set_attached,
                                       storage_set_next };
    struct nomad_secret *secret =
        request->secrets.n
            ? job->worker->host.secret(request->secrets.p, request->secrets.n)
            : NULL;
    struct volume_work work = { ops, &job->worker->instance, request, &out, job->arena };
    int result;

    if (!request->volume || !step) {
        result =
            reason_set(-ENOTSUP, "the storage plugin does not support this operation");
    } else {
        const char *key = storage_get_lock_key(&work);

        request->volume->secrets = secret;
        volume_lock(key);
        volume_set_paths(&work);
        result = request->step == VOLUME_mount ? volume_mount(&work)
                 : request->step == VOLUME_unmount
                     ? volume_unmount(&work)
                     : step(&job->worker->instance, request->volume, &out);
        volume_unlock(key);
    }
    job->worker->host.secret_free(secret);
    return result;
}

static int storage_check(const struct worker *worker, struct nm_error *error)
{
    const struct nomad_storage *storage = &worker->ops.storage;

    if (!storage->describe || !storage->publish || !storage->unpublish)
        return nm_fail(error, -ENOEXEC,
                       "a storage plugin must implement describe, publish and unpublish");
    return 0;
}

static void storage_describe(const struct worker *worker, struct nm_arena *arena,
                             struct pw_plugin *description)
{
    (void)arena;
    description->driver_flags = worker->ops.storage.for_tasks;
}

#define KIND storage
#define KIND_TABLE "plugin/kinds/storage.tbl.h"
#define KIND_HOOKS                                                                       \
    .check = storage_check, .describe = storage_describe, .begin = worker_init_secrets
/* All steps have the same adapter. */
#define CALL(name, ...)                                                                  \
    static int storage_run_##name(                                                       \
        struct worker_job *job, const struct nomad_storage *ops,                         \
        struct storage_request *request, struct storage_response *response)              \
    {                                                                                    \
        return storage_run_step(job, ops, ops->name, request, response);                 \
    }
#include "plugin/kinds/rows.h"

#include "plugin/kinds/define.h"
