/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the memory that calls build. net/charge.c limits that of their requests.
 *
 * A request of a few bytes can copy, compare and encode a large stored object, and then
 * wait for a thread, a plugin, a node or the log. This memory is only known afterwards,
 * but it is proportional to the objects. So their size decides whether a call can start.
 *
 * [M1] The weight of a call is the size of its request, and of the stored jobs and
 *      volumes that it names. The code follows the schema, so it covers new methods.
 * [M2] A call waits while the running calls of its queue weigh QUEUE_BYTES or more.
 * [M3] Each namespace has its own queues: for each service, such as "Job", for reads and
 *      writes, and for light and heavy calls. So a call never waits for a call that it
 *      makes itself, and a stop waits neither for plans nor for volumes. A stop in
 *      several regions calls its own method, so it leaves its queue before.
 * [M4] An answer counts until it is encoded. If all answers exceed their limit, an
 *      address with more than ADDRESS_MIN_BYTES gets no further long ones. */
#include "endpoints/call_memory.h"

#include "acl/acl.h"
#include "base/memory/arena_fit.h"

#define QUEUE_BYTES (4u << 20)
#define HEAVY_BYTES (256u << 10)
#define ANSWERS_LIMIT_MIN_BYTES (128 << 20)
#define ADDRESS_MIN_BYTES (16u << 20)
#define SHORT_BYTES (16u << 10)          /* A smaller answer does not count. */
#define UNPACKED_EXEMPT_BYTES (4u << 20) /* Other addresses cannot block such a page. */
#define ADDRESS_SLOTS 4096

/* ---- weights [M1] ------------------------------------------------------------------ */

struct call_weight {
    const struct store *store;
    size_t bytes;
    /* The namespace of the last stored object, because some methods accept any namespace
     * in their request. NULL: no object is stored. */
    const char *namespace;
};

/* An object can be a shallow copy, whose members are in the arena of the original. */
static size_t object_get_size(const void *object)
{
    return nm_arena_get_deep_size(nm_arena_of(object), QUEUE_BYTES);
}

/* Adds the largest version, because a call can revert the job. */
static void weight_add_job(struct call_weight *weight, const char *ns, const char *id)
{
    struct store_iter versions = store_job_versions(weight->store, ns, nm_s(id));
    const struct nm_job *job;
    size_t largest = 0;

    while (weight->bytes + largest < QUEUE_BYTES && (job = store_next(&versions))) {
        largest = NM_MAX(largest, object_get_size(job));
        weight->namespace = job->namespace;
    }
    weight->bytes += largest;
}

/* Adds the object that the text in a member with this name identifies, if any. */
static void weight_add_named(struct call_weight *weight, const char *member,
                             const char *ns, const char *id)
{
    const struct nm_recommendation *recommendation;
    const struct nm_deployment *deployment;
    const struct nm_csi_volume *volume;

    if (weight->bytes >= QUEUE_BYTES)
        return;
    if (nm_streq(member, "JobID")) {
        weight_add_job(weight, ns, id);
    } else if (nm_streq(member, "DeploymentID")) {
        if ((deployment = store_deployment(weight->store, nm_s(id))))
            weight_add_job(weight, deployment->namespace, deployment->job_id);
    } else if (nm_streq(member, "Apply")) {
        if ((recommendation = store_recommendation(weight->store, nm_s(id))))
            weight_add_job(weight, recommendation->namespace, recommendation->job_id);
    } else if (nm_has_suffix(member, "VolumeID") || nm_streq(member, "VolumeIDs")) {
        if ((volume = store_csi_volume(weight->store, ns, nm_s(id)))) {
            weight->bytes += object_get_size(volume);
            weight->namespace = volume->namespace;
        }
    }
}

static void weight_add_object(struct call_weight *weight,
                              const struct nomad_schema *schema, const void *object,
                              const char *ns)
{
    const struct nm_csi_volume *volume = object;
    const struct nm_job *job = object;

    if (!object)
        return;
    if (schema == &nm_job_schema) {
        weight->namespace = ns;
        weight_add_job(weight, ns, job->id);
        return;
    }
    if (schema == &nm_csi_volume_schema) {
        weight_add_named(weight, "VolumeID",
                         nm_empty(volume->namespace) ? ns : volume->namespace,
                         volume->id);
        return;
    }
    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = &schema->fields[i];
        const void *member = (const char *)object + field->offset;
        const nomad_strings *texts = member;
        const nm_list *blocks = member;

        if (field->kind == NM_K_STRING)
            weight_add_named(weight, nm_s(field->api), ns, *(const char *const *)member);
        else if (field->kind == NM_K_BLOCK)
            weight_add_object(weight, field->sub, *(const void *const *)member, ns);
        for (uint32_t k = 0; field->kind == NM_K_STRINGS && k < texts->n; k++)
            weight_add_named(weight, nm_s(field->api), ns, texts->v[k]);
        for (uint32_t k = 0; field->kind == NM_K_LIST && k < blocks->n; k++)
            weight_add_object(weight, field->sub, blocks->v[k], ns);
    }
}

/* ---- answers [M4] ------------------------------------------------------------------ */

/* An answer can outlive its server, and any thread can free it. Addresses with the same
 * hash share a slot. */
static _Atomic size_t answers_total_bytes, answers_address_bytes[ADDRESS_SLOTS];

/* The arena of the answer owns this struct. */
struct answer_memory {
    _Atomic size_t *address_bytes;
    size_t arena_bytes, unpacked_bytes;
};

static _Atomic size_t *call_get_address_bytes(const struct endpoint_call *call)
{
    const char *origin = call->rpc->peer.origin, *port = strrchr(origin, ':');
    size_t length = port ? (size_t)(port - origin) : strlen(origin);

    return &answers_address_bytes[nm_hash64(origin, length, 0) % ADDRESS_SLOTS];
}

/* Returns the limit for all answers, or 0 if none applies to this call. */
static size_t call_get_answers_limit(const struct endpoint_call *call)
{
    int64_t limit = server_get_options(call->server)->namespace_bytes_max;

    if (limit <= 0 || !call->caller.acl || acl_is_management(call->caller.acl))
        return 0;
    return (size_t)NM_MAX(limit / 2, ANSWERS_LIMIT_MIN_BYTES);
}

/* Fails if the other answers leave no space for this call's `own_bytes`. */
static int call_check_answers(const struct endpoint_call *call, size_t own_bytes,
                              struct nm_error *reterr)
{
    size_t limit = call_get_answers_limit(call);

    if (!limit || answers_total_bytes - own_bytes <= limit ||
        *call_get_address_bytes(call) - own_bytes <= ADDRESS_MIN_BYTES)
        return 0;
    return nm_fail_http(reterr, 429,
                        "the open answers for this address need too much memory: send "
                        "fewer requests at a time, or read long lists in pages");
}

static size_t answer_get_bytes(const struct answer_memory *answer)
{
    return answer->arena_bytes + answer->unpacked_bytes;
}

static void answer_add_bytes(struct answer_memory *answer, size_t *member, size_t bytes)
{
    *member += bytes;
    *answer->address_bytes += bytes;
    answers_total_bytes += bytes;
}

static void answer_release(void *arg)
{
    const struct answer_memory *answer = arg;

    *answer->address_bytes -= answer_get_bytes(answer);
    answers_total_bytes -= answer_get_bytes(answer);
}

static struct answer_memory *answer_new(const struct endpoint_call *call,
                                        struct nm_arena *arena)
{
    struct answer_memory *answer = NM_GET(arena, struct answer_memory);

    answer->address_bytes = call_get_address_bytes(call);
    nm_arena_atexit(arena, answer_release, answer);
    return answer;
}

int call_memory_count_run(struct endpoint_call *call, struct nm_arena *arena,
                          struct nm_error *reterr)
{
    struct answer_memory *answer = call->memory.run;

    if (!answer && (nm_arena_size(arena) < SHORT_BYTES || !call_get_answers_limit(call)))
        return 0;
    if (!answer)
        answer = call->memory.run = answer_new(call, arena);
    answer_add_bytes(answer, &answer->arena_bytes,
                     nm_arena_size(arena) - answer->arena_bytes);
    return call_check_answers(call, answer_get_bytes(answer), reterr);
}

int call_memory_count_unpacked(struct endpoint_call *call, const struct nm_alloc *alloc,
                               bool has_one_job, struct nm_error *reterr)
{
    struct answer_memory *answer = call->memory.run;
    size_t limit = call_get_answers_limit(call), others;

    if (!limit)
        return 0;
    if (!answer)
        answer = call->memory.run = answer_new(call, call->arena);
    others = answers_total_bytes - answer_get_bytes(answer);
    if (answer->unpacked_bytes > UNPACKED_EXEMPT_BYTES &&
        others + (has_one_job ? 0 : answer->unpacked_bytes) > limit)
        return nm_fail_http(reterr, others ? 429 : 400,
                            "the list of allocations needs too much memory: %sread "
                            "/v1/allocations in pages (per_page and next_token), or ask "
                            "the operator to raise server.namespace_max_size",
                            others ? "try again, " : "");
    answer_add_bytes(answer, &answer->unpacked_bytes, nm_arena_size(nm_arena_of(alloc)));
    return 0;
}

void call_memory_count_reply(struct endpoint_call *call)
{
    struct answer_memory *answer;
    size_t bytes;

    if (!call_get_answers_limit(call))
        return;
    bytes = nm_arena_get_owned_size(call->arena);
    if (bytes < SHORT_BYTES)
        return;
    answer = answer_new(call, call->arena);
    answer_add_bytes(answer, &answer->arena_bytes, bytes);
}

/* ---- queues [M2] ------------------------------------------------------------------- */

/* A queue exists while it has a call. */
struct memory_queue {
    char *key;              /* in endpoints_methods.memory_queues */
    size_t running_bytes;   /* the weight of its running calls */
    struct nm_list waiting; /* struct endpoint_call, linked by memory.link */
};

static struct memory_queue *memory_queue_get(struct endpoint_call *call, const char *ns,
                                             size_t bytes)
{
    struct nm_map *queues = endpoint_methods(call->server)->memory_queues;
    const struct rpc_method *method = call->rpc->method;
    _cleanup_free_ char *key = /* [M3] */
        nm_asprintf("%.*s %d %d %s", (int)strcspn(method->name, "."), method->name,
                    method->mode == RPC_WRITE, bytes >= HEAVY_BYTES, ns);
    struct memory_queue *queue = nm_map_get(queues, key);

    if (!queue) {
        queue = nm_alloc(sizeof *queue);
        queue->key = nm_take(&key);
        nm_list_init(&queue->waiting);
        nm_map_put(queues, queue->key, queue);
    }
    return queue;
}

static bool call_enter_queue(struct endpoint_call *call, const char *ns, size_t bytes,
                             void (*again)(void *arg))
{
    struct nm_error error = { 0 };
    struct memory_queue *queue;

    if (bytes >= SHORT_BYTES && call_check_answers(call, 0, &error) < 0) {
        endpoint_fail(call, &error);
        return false;
    }
    /* The objects can have grown while the call has waited. */
    if (call->memory.queue && bytes <= 2 * call->memory.bytes)
        return true;
    call_memory_release(call);
    queue = call->memory.queue = memory_queue_get(call, ns, bytes);
    call->memory.bytes = bytes;
    if (queue->running_bytes < QUEUE_BYTES) {
        queue->running_bytes += bytes;
        return true;
    }
    call->turn_again = again;
    call->waiting = true; /* If the caller disconnects, the call leaves the queue. */
    nm_list_add(&queue->waiting, &call->memory.link);
    return false;
}

bool call_memory_reserve(struct endpoint_call *call, void (*again)(void *arg))
{
    const struct rpc_method *method = call->rpc->method;
    struct call_weight weight = { endpoint_store(call), 0, NULL };
    bool is_claim =
        method->id == RPC_csi_volume_claim || method->id == RPC_csi_volume_unpublish;

    /* Queries refer to stored objects without copying them. node_load.c limits nodes, but
     * the number and the size of claims depend on jobs and volumes. */
    if (method->mode == RPC_BLOCKING || method->audience == RPC_SERVER ||
        (call->caller.node && !is_claim))
        return true;
    weight_add_object(&weight, method->req, call->req, endpoint_ns(call));
    if (!weight.namespace)
        return true;
    /* A member that the method ignores can name an object of another namespace. */
    if (!call->caller.node && call->need->kind == ACL_NEED_NS &&
        !endpoint_may_see(call, weight.namespace))
        weight.namespace = "";
    return call_enter_queue(call, weight.namespace,
                            weight.bytes + object_get_size(call->req), again);
}

bool call_memory_reserve_diffs(struct endpoint_call *call, const nm_list *versions,
                               const struct nm_job *base, void (*again)(void *arg))
{
    size_t bytes = 0;

    for (uint32_t i = 0; i < versions->n && bytes < QUEUE_BYTES; i++)
        bytes += object_get_size(versions->v[i]) + (base ? object_get_size(base) : 0);
    return call_enter_queue(call, endpoint_ns(call), bytes, again);
}

void call_memory_release(struct endpoint_call *call)
{
    struct memory_queue *queue = nm_take(&call->memory.queue);

    if (!queue)
        return;
    if (call->memory.link.next)
        nm_list_del(&call->memory.link);
    else
        queue->running_bytes -= call->memory.bytes;
    while (queue->running_bytes < QUEUE_BYTES && !nm_list_empty(&queue->waiting)) {
        struct endpoint_call *next =
            NM_CONTAINER(queue->waiting.next, struct endpoint_call, memory.link);

        nm_list_del(&next->memory.link);
        queue->running_bytes += next->memory.bytes;
        turn_continue(next);
    }
    if (queue->running_bytes)
        return;
    nm_map_del(endpoint_methods(call->server)->memory_queues, queue->key);
    free(queue->key);
    free(queue);
}

/* ---- large jobs -------------------------------------------------------------------- */
#define LARGE_JOB_PARTS 200 /* groups and tasks */
#define LARGE_JOB_BYTES                                                                  \
    (256u << 10) /* bytes, mostly metadata, templates and constraints */

/* Returns the size of the arena into which the job was decoded. The arena is found
 * through the first group, because the job itself can be a shallow copy in another arena.
 */
static size_t job_get_memory_size(const struct nm_job *job)
{
    const void *part = job->task_groups.n ? job->task_groups.v[0] : job;

    return nm_arena_size(nm_arena_of(part));
}

bool job_is_large(const struct nm_job *job)
{
    size_t n = job->task_groups.n;

    for (uint32_t i = 0; i < job->task_groups.n; i++)
        n += NM_AT(nm_task_group, job->task_groups, i)->tasks.n;
    return n > LARGE_JOB_PARTS || job_get_memory_size(job) > LARGE_JOB_BYTES;
}
