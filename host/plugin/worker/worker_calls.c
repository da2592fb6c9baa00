/* SPDX-License-Identifier: Apache-2.0 */
/* Calls to the plugin: each request of the agent becomes a struct worker_job on a strand.
 * The reader thread creates the job, the strand runs it, and the job sends exactly one
 * response. */
#include "base/text/url.h"
#include "base/clock.h"
#include "base/request_limits.h"
#include "nomad/external.h"
#include "plugin/worker/worker.h"

/* ---- responses --------------------------------------------------------------------- */
static void worker_send_error(struct worker *worker, uint64_t id, int code,
                              const char *where, const char *what)
{
    struct pw_error error = { code < 0 ? code : -EIO, nm_s(where), what };

    if (nm_empty(error.what))
        error.what = strerror((int)(error.code > -4096 ? -error.code : EIO));
    worker_send(worker, PW_FAILED, id, &pw_error_schema, &error);
}

void job_send_result(struct worker_job *job, int result,
                     const struct nomad_schema *schema, const void *m)
{
    if (result < 0 && job->error.code)
        job_send_error(job, &job->error);
    else if (result < 0)
        worker_send_error(job->worker, job->id, result, "", reason_get());
    else
        worker_send(job->worker, PW_REPLY, job->id, schema, m);
}

void job_send_error(struct worker_job *job, const struct nm_error *error)
{
    worker_send_error(job->worker, job->id, error->code, error->where, error->what);
}

/* Lets a waiting destroy continue. Its response must follow that of the command. */
static void job_end_exec(struct worker_job *job)
{
    stream_remove(job->worker, &job->worker->streams, job->stream);
    stream_free(job->stream);
    pthread_mutex_lock(&job->worker->lock);
    job->task->execs--;
    pthread_cond_broadcast(&job->worker->exec_ended);
    pthread_mutex_unlock(&job->worker->lock);
}

static void job_run(struct strand_job *sj)
{
    struct worker_job *job = NM_CONTAINER(sj, struct worker_job, j);

    reason_clear();
    thread_set_deadline(job->until_ns);
    job->call(job);
    nm_buf_done(&job->buffer);
    if (job->task && job->stream)
        job_end_exec(job);
    if (job->task)
        worker_task_unref(job->task);
    if (job->own)
        strand_free(job->own);
    nm_arena_unref(job->arena);
    free(job);
}

int job_config(const struct nomad_schema *schema, const nm_bytes *bytes, bool is_recovery,
               struct nm_arena *arena, void **ret, struct nm_error *reterr)
{
    struct nm_value *value = NULL;
    int r =
        bytes->n ? nm_msgpack_value(bytes->p, bytes->n, arena, &value, NULL, reterr) : 0;

    /* The variables of templates and secrets are unknown during a recovery. */
    if (r == 0 && is_recovery)
        r = pw_config_decode_unresolved(schema, value, arena, ret, reterr);
    else if (r == 0)
        r = pw_config_decode(schema, value, arena, ret, reterr);
    return r < 0 ? nm_error_prepend(reterr, "config") : 0;
}

/* ---- the plugin as a whole --------------------------------------------------------- */
static bool value_is_string_list(const struct nm_value *value)
{
    for (size_t i = 0; value->type == NM_LIST && i < value->n; i++)
        if (value->v[i]->type != NM_STRING)
            return false;
    return value->type == NM_LIST;
}

/* Rejects empty required texts and negative durations, also inside blocks. A duration
 * whose default is negative can be negative. */
static int settings_check_values(const struct nomad_schema *schema, const void *settings,
                                 struct nm_error *error)
{
    for (uint32_t i = 0; settings && i < schema->n; i++) {
        const struct nomad_field *field =
            (const void *)((const char *)schema->fields + (size_t)i * schema->field_size);
        const void *member = (const char *)settings + field->offset;
        const nomad_blocks *blocks = member;
        int r = 0;

        if (field->kind == NOMAD_STRING && field->flags & NOMAD_REQUIRED &&
            nm_empty(*(const char *const *)member))
            return nm_fail(error, -EINVAL, "%s must not be empty", field->name);
        if (field->kind == NOMAD_DURATION && ((const nomad_duration *)member)->ns < 0 &&
            !strchr(nm_s(field->dflt), '-'))
            return nm_fail(error, -EINVAL, "%s must not be negative", field->name);
        if (field->kind == NOMAD_BLOCK)
            r = settings_check_values(field->sub, *(const void *const *)member, error);
        for (uint32_t k = 0; field->kind == NOMAD_BLOCKS && r == 0 && k < blocks->n; k++)
            r = settings_check_values(field->sub, blocks->v[k], error);
        if (r < 0)
            return nm_error_prepend(error, field->name);
    }
    return 0;
}

/* Decodes the settings of the plugin, without the setting that is for the host. */
static int worker_decode_settings(struct worker *worker, const nm_bytes *encoded,
                                  void **ret, struct nm_error *error)
{
    struct nm_value *given = NULL, *own, *inherited;
    int r = encoded->n ? nm_msgpack_value(encoded->p, encoded->n, worker->arena, &given,
                                          NULL, error)
                       : 0;

    if (r < 0)
        return r;
    inherited = given ? nm_value_get(given, PW_INHERIT_SETTING) : NULL;
    if (inherited && !value_is_string_list(inherited))
        return nm_fail(error, -EINVAL, PW_INHERIT_SETTING " must be a list of strings");
    own = inherited ? nm_value_map(worker->arena) : given;
    for (size_t i = 0; inherited && i < given->n; i++)
        if (given->v[i] != inherited)
            nm_value_put(worker->arena, own, given->k[i], given->v[i]);
    if (!worker->plugin.config)
        return 0;
    r = pw_config_decode(worker->plugin.config, own, worker->arena, ret, error);
    return r < 0 ? r : settings_check_values(worker->plugin.config, *ret, error);
}

static void call_init(struct worker_job *job)
{
    struct worker *worker = job->worker;
    const struct pw_init *init = job->m;
    struct nm_error error = { 0 };
    void *config = NULL;
    int r = worker_decode_settings(worker, &init->config, &config, &error);

    if (r < 0) {
        nm_error_prepend(&error, "config");
        job_send_error(job, &error);
        return;
    }
    worker->instance.config = config;
    worker->instance.data_dir = nm_arena_str(worker->arena, init->data_dir);
    worker->instance.node_id = nm_arena_str(worker->arena, init->node_id);
    worker->allowed_networks = nm_arena_str(worker->arena, init->allowed_networks);
    worker->alloc_dir = nm_strdup(init->alloc_dir);
    r = worker->plugin.init ? worker->plugin.init(&worker->instance) : 0;
    worker->inited = r >= 0;
    job_send_result(job, r, NULL, NULL);
}

/* Tasks can create external objects themselves, so neither their number nor their texts
 * can be trusted to fit into a message. */
#define EXTERNAL_ID_BYTES_MAX 128
#define EXTERNAL_OBJECT_BYTES_MAX (PW_FRAME_MAX / 32)
#define EXTERNAL_PART_BYTES (PW_FRAME_MAX / 4)
#define EXTERNAL_ENCODING_BYTES 32 /* for each object, in addition to its texts */

struct external_object {
    char *node_id, *alloc_id, *ns, *job_id, *key;
    size_t bytes;
};

/* Collects the part of a list that has the lowest keys above `last_key`. Unlike a
 * position, a key stays valid if objects are deleted between two parts. */
struct external_part {
    const char *last_key; /* of the previous part; "" for the first one */
    struct external_object *objects;
    size_t count, capacity, bytes;
    char *omitted_key; /* the lowest key that is left to later parts, or NULL */
};

static int external_object_compare(const void *left, const void *right)
{
    return strcmp(((const struct external_object *)left)->key,
                  ((const struct external_object *)right)->key);
}

/* Sorts the objects, and frees the last ones until the rest has at most `bytes_max`. */
static void external_part_trim(struct external_part *part, size_t bytes_max)
{
    if (part->count)
        qsort(part->objects, part->count, sizeof *part->objects, external_object_compare);
    while (part->bytes > bytes_max) {
        struct external_object *object = &part->objects[--part->count];

        part->bytes -= object->bytes;
        free(object->node_id);
        free(object->alloc_id);
        free(object->ns);
        free(object->job_id);
        free(part->omitted_key);
        part->omitted_key = object->key;
    }
}

static void external_part_add(struct external_part *part, const char *node_id,
                              const char *alloc_id, const char *ns, const char *job_id,
                              const char *key)
{
    size_t id_bytes = strlen(node_id) + strlen(alloc_id);
    size_t bytes = id_bytes + strlen(ns) + strlen(job_id) + strlen(key);

    if (!*node_id || id_bytes > EXTERNAL_ID_BYTES_MAX ||
        bytes > EXTERNAL_OBJECT_BYTES_MAX)
        return;
    if ((*part->last_key && strcmp(key, part->last_key) <= 0) ||
        (part->omitted_key && strcmp(key, part->omitted_key) >= 0))
        return;
    if (part->count == part->capacity) {
        part->capacity = 2 * part->capacity + 16;
        part->objects = nm_realloc(part->objects, part->capacity, sizeof *part->objects);
    }
    bytes += EXTERNAL_ENCODING_BYTES;
    part->bytes += bytes;
    part->objects[part->count++] =
        (struct external_object){ nm_strdup(node_id), nm_strdup(alloc_id), nm_strdup(ns),
                                  nm_strdup(job_id),  nm_strdup(key),      bytes };
    if (part->bytes > 2 * EXTERNAL_PART_BYTES)
        external_part_trim(part, EXTERNAL_PART_BYTES);
}

/* Moves the objects of the part to the response. */
static void external_part_finish(struct external_part *part, bool for_jobs,
                                 struct nm_arena *arena, struct pw_external *response)
{
    external_part_trim(part, EXTERNAL_PART_BYTES);
    for (size_t i = 0; i < part->count; i++) {
        const struct external_object *object = &part->objects[i];

        nm_strings_push(arena, &response->node_ids, object->node_id);
        nm_strings_push(arena, &response->alloc_ids, object->alloc_id);
        nm_strings_push(arena, &response->keys, object->key);
        if (!for_jobs)
            continue;
        nm_strings_push(arena, &response->namespaces, object->ns);
        nm_strings_push(arena, &response->job_ids, object->job_id);
    }
    if (part->omitted_key)
        response->last_key = response->keys.v[response->keys.n - 1];
    external_part_trim(part, 0);
    free(part->omitted_key);
    free(part->objects);
}

static void external_add(void *ref, const char *node_id, const char *alloc_id,
                         const char *key)
{
    external_part_add(ref, nm_s(node_id), nm_s(alloc_id), "", "", nm_s(key));
}

static void external_ignore(void *ref, const char *node_id, const char *alloc_id,
                            const char *key)
{
    (void)ref;
    (void)node_id;
    (void)alloc_id;
    (void)key;
}

static void external_add_for_job(void *ref, const char *node_id, const char *ns,
                                 const char *job_id, const char *key)
{
    if (!nm_empty(ns) && !nm_empty(job_id))
        external_part_add(ref, nm_s(node_id), "", ns, job_id, nm_s(key));
}

static void call_list_external(struct worker_job *job)
{
    const struct pw_external *request = job->m;
    struct external_part part = { .last_key = nm_s(request->last_key) };
    struct nomad_external_list out = { sizeof out, &part, external_add, NULL };
    struct pw_external response = { 0 };
    struct worker *worker = job->worker;
    int code = -ENOTSUP;

    if (request->for_jobs) {
        out.add = external_ignore;
        out.add_for_job = external_add_for_job;
    }
    if (worker->plugin.list_external)
        code = worker->plugin.list_external(&worker->instance, &out);
    external_part_finish(&part, request->for_jobs, job->arena, &response);
    if (code < 0 && response.keys.n) {
        response.failure = nm_empty(reason_get()) ? nm_code_text(code) : reason_get();
        code = 0;
    }
    job_send_result(job, code, &pw_external_schema, &response);
}

static void call_remove_external(struct worker_job *job)
{
    const struct pw_external *objects = job->m;
    struct worker *worker = job->worker;
    int code = -ENOTSUP;

    if (worker->plugin.remove_external)
        code = worker->plugin.remove_external(&worker->instance, &objects->keys);
    job_send_result(job, code, NULL, NULL);
}

struct fingerprint_result {
    struct nm_arena *arena;
    struct pw_fingerprint m;
};

/* Jobs can read the attributes and the health of a node. */
static const char *fingerprint_copy_text(struct fingerprint_result *result,
                                         const char *text)
{
    char *copy = nm_arena_str(result->arena, nm_s(text));

    nm_url_hide_users(copy, SIZE_MAX);
    return copy;
}

static void fingerprint_set_attribute(void *ref, const char *key, const char *value)
{
    struct fingerprint_result *result = ref;

    nm_map_set(result->arena, &result->m.attrs, nm_arena_str(result->arena, key),
               fingerprint_copy_text(result, value));
}

static void fingerprint_set_health(void *ref, int health, const char *description)
{
    struct fingerprint_result *result = ref;

    result->m.health = health;
    result->m.description = fingerprint_copy_text(result, description);
}

void job_fingerprint(struct worker_job *job,
                     int (*fn)(struct nomad_instance *in, struct nomad_fingerprint *out))
{
    struct fingerprint_result result = { .arena = job->arena,
                                         .m = { .health = -1, .description = "" } };
    struct nomad_fingerprint fp = { sizeof fp, &result, fingerprint_set_attribute,
                                    fingerprint_set_health };
    int r = fn(&job->worker->instance, &fp);

    if (result.m.health < 0) /* the plugin set no health: derive it from the attributes */
        fingerprint_set_health(&result,
                               result.m.attrs.n ? NOMAD_HEALTHY : NOMAD_UNDETECTED,
                               result.m.attrs.n ? "Healthy" : "");
    if (result.m.health == NOMAD_UNDETECTED && !*result.m.description)
        result.m.description = "the plugin is not available and did not report a reason";
    job_send_result(job, r, &pw_fingerprint_schema, &result.m);
}

/* ---- from a frame to a job --------------------------------------------------------- */
static void job_send_decode_error(struct worker_job *job)
{
    job_send_error(job, &job->error);
}

static const struct worker_route common[] = {
    { .type = PW_INIT, .place = ON_MAIN, .s = &pw_init_schema, .call = call_init },
    { .type = PW_LIST_EXTERNAL,
      .place = ON_APART,
      .s = &pw_external_schema,
      .call = call_list_external },
    { .type = PW_REMOVE_EXTERNAL,
      .place = ON_APART,
      .s = &pw_external_schema,
      .call = call_remove_external },
};

static const struct worker_route *worker_find_route(const struct worker *worker,
                                                    unsigned type)
{
    for (size_t i = 0; i < NM_COUNT(common); i++)
        if (common[i].type == type)
            return &common[i];
    for (size_t i = 0; i < worker->kind->routes_n; i++)
        if (worker->kind->routes[i].type == type)
            return &worker->kind->routes[i];
    return NULL;
}

/* Returns the strand of a job. Returns NULL and fills *error if there is none. */
static struct strand *job_choose_strand(struct worker_job *job,
                                        const struct worker_route *route,
                                        struct nm_error *error)
{
    struct worker *worker = job->worker;
    const char *id = route && route->place >= ON_NEW_TASK && route->place <= ON_EXEC
                         ? *(const char **)job->m
                         : NULL;

    if (!route) {
        nm_fail(error, -ENOTSUP, "a plugin of kind '%s' does not support this request",
                plugin_kind_text((int)worker->plugin.kind));
        return NULL;
    }
    if (!(route->flags & CALL_FALLBACK) && !worker_implements(worker, route)) {
        nm_fail(error, -ENOTSUP, "plugin '%s' does not implement %s", worker->plugin.name,
                route->name);
        return NULL;
    }
    switch (route->place) {
    case ON_MAIN:
        return worker->main;
    case ON_COLLECT:
        return worker->collect;
    case ON_METRICS:
        return worker->metrics;
    case ON_OWN:
    case ON_APART:
        return job->own = strand_new(worker->strands);
    default:
        break;
    }
    job->task = worker_task_find(worker, id);
    if (route->place == ON_NEW_TASK && !job->task)
        job->task = worker_task_new(worker, job->m, job->arena);
    else if (route->place == ON_NEW_TASK || !job->task) {
        nm_fail(error, job->task ? -EEXIST : -ESRCH, "task '%s' is %s", id,
                job->task ? "here already" : "unknown to this plugin");
        return NULL;
    }
    if (route->place == ON_EXEC)
        return job->own = strand_new(worker->strands);
    return job->task->strand;
}

/* Marks the task as unwanted when a stop or destroy arrives, so that a slow start is
 * aborted. A destroy also cancels the task's execs. */
static void task_set_unwanted(struct worker *worker, const struct worker_route *route,
                              struct worker_task *task)
{
    if (route->flags & CALL_ABORTS_START)
        __atomic_store_n(&task->unwanted, true, __ATOMIC_RELAXED);
    if (!(route->flags & CALL_ABORTS_EXECS))
        return;
    pthread_mutex_lock(&worker->lock);
    for (struct worker_stream *stream = worker->streams; stream; stream = stream->next)
        if (stream->task == task)
            stream_cancel(stream);
    pthread_mutex_unlock(&worker->lock);
}

static void job_add_stream(struct worker_job *job, const struct worker_route *route)
{
    if (route->place != ON_EXEC && route->place != ON_OWN)
        return;
    job->stream = stream_new(job->worker, job->id);
    job->stream->task = job->task;
    pthread_mutex_lock(&job->worker->lock);
    job->stream->next = job->worker->streams;
    job->worker->streams = job->stream;
    if (job->task)
        job->task->execs++;
    pthread_mutex_unlock(&job->worker->lock);
}

/* Returns the monotonic deadline of a request: the agent's timeout, minus a margin for
 * sending the response. */
static int64_t request_get_deadline(const struct pw_header *header)
{
    int64_t ns = header->limit * PW_TICK;

    return ns ? nm_mono_ns() + ns - NM_MIN(ns / 10, 2 * NM_SECOND) : 0;
}

static void job_move_to_own_strand(struct strand_job *queued)
{
    struct worker_job *job = NM_CONTAINER(queued, struct worker_job, j);

    job->j.run = job_run;
    strand_post(job->own, &job->j);
}

/* Returns true if a command must wait for the start or recovery of its task. It must not
 * wait behind a destroy, which waits for all commands. */
static bool job_awaits_task(const struct worker_job *job)
{
    return job->task && job->own && !job->task->running &&
           !__atomic_load_n(&job->task->unwanted, __ATOMIC_RELAXED);
}

static void worker_handle_request(struct worker *worker, const struct worker_route *route,
                                  const struct pw_header *header, const uint8_t *body)
{
    struct worker_job *job = nm_alloc(sizeof *job);
    struct nm_error error = { 0 };
    struct strand *st = NULL;

    *job = (struct worker_job){ .j.run = job_run,
                                .worker = worker,
                                .id = header->id,
                                .until_ns = request_get_deadline(header),
                                .call = route ? route->call : NULL,
                                .arena = nm_arena_new() };
    if (!route || !route->s ||
        pw_decode(route->s, body, header->length, job->arena, &job->m, &error) == 0)
        st = job_choose_strand(job, route, &error);
    if (!st) {
        job->call = job_send_decode_error;
        job->error = error;
        st = worker->main;
    } else {
        job_add_stream(job, route);
        if (job->task)
            task_set_unwanted(worker, route, job->task);
    }
    if (job_awaits_task(job)) {
        job->j.run = job_move_to_own_strand;
        st = job->task->strand;
    }
    strand_post(st, &job->j);
}

/* ---- responses and streams --------------------------------------------------------- */
static void worker_handle_response(struct worker *worker, const struct pw_header *header,
                                   const uint8_t *body)
{
    struct nm_arena *arena = nm_arena_new();
    struct pw_error *error = NULL;
    struct worker_stream *run;
    struct agent_call *call;
    int code = 0;

    if (header->type == PW_FAILED &&
        PW_DECODE(pw_error, body, header->length, arena, &error, NM_UNREAD) == 0)
        code = error->code < 0 ? (int)error->code : -EIO;
    else if (header->type == PW_FAILED)
        code = -EBADMSG;
    pthread_mutex_lock(&worker->lock);
    run = stream_find(worker->runs, header->id);
    for (call = worker->calls; call && call->id != header->id; call = call->next)
        ;
    if (run) {
        stream_set_result(run, code, error ? error->what : "", body,
                          code < 0 ? 0 : header->length);
    } else if (call) {
        call->done = true;
        call->code = code;
        call->what = error ? nm_strdup(error->what) : NULL;
        nm_buf_put(&call->reply, body, header->length);
        pthread_cond_signal(&call->answered);
    }
    pthread_mutex_unlock(&worker->lock);
    nm_arena_unref(arena);
}

static void worker_handle_stream(struct worker *worker, const struct pw_header *header,
                                 const uint8_t *body)
{
    struct nm_arena *arena = nm_arena_new();
    struct pw_size *size;
    struct worker_stream *stream;

    pthread_mutex_lock(&worker->lock);
    stream = stream_find(header->type == PW_OUTPUT ? worker->runs : worker->streams,
                         header->id);
    if (!stream)
        ; /* the stream has already ended */
    else if (header->type == PW_OUTPUT && header->length)
        stream_add_output(stream, body[0], body + 1, header->length - 1);
    else if (header->type == PW_INPUT)
        stream_add_input(stream, body, header->length);
    else if (header->type == PW_OUTPUT_READ)
        stream_on_output_read(stream);
    else if (header->type == PW_CANCEL)
        stream_cancel(stream);
    else if (header->type == PW_RESIZE &&
             PW_DECODE(pw_size, body, header->length, arena, &size, NM_UNREAD) == 0)
        stream_set_size(stream, (uint16_t)size->rows, (uint16_t)size->cols);
    if (header->type == PW_INPUT)
        streams_limit_input(worker->streams, NM_STREAM_UNREAD_MAX);
    pthread_mutex_unlock(&worker->lock);
    nm_arena_unref(arena);
}

void worker_dispatch(struct worker *worker, const struct pw_header *header,
                     const uint8_t *body)
{
    if (header->type == PW_REPLY || header->type == PW_FAILED)
        worker_handle_response(worker, header, body);
    else if (header->type >= PW_INPUT && header->type <= PW_OUTPUT_READ)
        worker_handle_stream(worker, header, body);
    else if (header->type == PW_PING) /* No function of the plugin delays this thread. */
        worker_send(worker, PW_REPLY, header->id, NULL, NULL);
    else
        worker_handle_request(worker, worker_find_route(worker, header->type), header,
                              body);
}
