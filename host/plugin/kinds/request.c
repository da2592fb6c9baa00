/* SPDX-License-Identifier: Apache-2.0 */
/* Sends the calls that a kind's table describes, and decodes their responses. */
#include "plugin/kinds/request.h"

#include "plugin/internal.h"

static const struct nomad_field nothing_rows[] = { NOMAD_FIELD(struct plugin_nothing,
                                                               unused) };
const struct nomad_schema plugin_nothing_schema =
    NOMAD_SCHEMA(struct plugin_nothing, nothing_rows);

static void list_set_sizes(const struct nomad_schema *schema, nomad_blocks *list)
{
    uint32_t kept = 0;

    for (uint32_t i = 0; i < list->n; i++)
        if (list->v[i]) {
            message_set_sizes(schema, list->v[i]);
            list->v[kept++] = list->v[i];
        }
    list->n = kept;
}

void message_set_sizes(const struct nomad_schema *schema, void *message)
{
    bool has_size = true; /* `size` is the only first member without a row */

    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = &schema->fields[i];
        void *member = (char *)message + field->offset;

        if (field->offset == 0)
            has_size = false;
        if (field->kind == NOMAD_BLOCKS)
            list_set_sizes(field->sub, member);
        else if (field->kind == NOMAD_BLOCK && *(void **)member)
            message_set_sizes(field->sub, *(void **)member);
    }
    if (has_size)
        *(uint32_t *)message = schema->object_size;
}

void *message_new(const struct nomad_schema *schema, struct nm_arena *arena)
{
    void *message = nm_new_(schema, arena);

    message_set_sizes(schema, message);
    return message;
}

void list_builder_add(struct list_builder *builder, const struct nomad_schema *schema,
                      const void *object)
{
    void *complete = nm_new_(schema, builder->arena);

    memcpy(complete, object, NM_MIN(*(const uint32_t *)object, schema->object_size));
    nm_list_push(builder->arena, builder->list,
                 nm_copy_(schema, complete, builder->arena));
}

static void request_on_response(const struct nm_error *error, const uint8_t *body,
                                size_t size, void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_free_ struct plugin_request *request = arg;
    const struct nomad_schema *schema = request->route->response;
    struct nm_error invalid = { 0 };
    void *response = NULL;

    if (!request->deliver)
        return;
    if (!error && pw_decode(schema, body, size, arena, &response, &invalid) < 0)
        error = &invalid;
    if (response)
        message_set_sizes(schema, response);
    request->deliver(request, error, response);
}

/* Returns the namespace of the task that a request is about, or NULL. */
static const char *request_get_namespace(struct plugin *plugin,
                                         const struct worker_route *route,
                                         const void *message)
{
    const struct driver_task *task;

    if (route->place != ON_NEW_TASK && route->place != ON_TASK)
        return NULL;
    task = task_find_by_id(plugin, *(const char *const *)message);
    return task ? nm_s(task->m.ns) : NULL;
}

struct plugin_request *plugin_request_send(struct plugin *plugin,
                                           const struct plugin_request *pending,
                                           const void *message, int64_t deadline_ns)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct plugin_request *request = nm_alloc(sizeof *request);
    const struct worker_route *route = pending->route;
    const struct plugin_pending_call call = {
        .type = route->type,
        .name = route->name,
        .may_repeat = route->flags & CALL_REPEAT,
        .is_exec = route->place == ON_EXEC,
        .ns = request_get_namespace(plugin, route, message),
        .deadline_ns = deadline_ns,
        .done = request_on_response,
        .arg = request,
    };

    *request = *pending;
    request->call = call_start(plugin, &call, route->s,
                               message ? message : message_new(route->s, arena));
    return request;
}

void plugin_request_cancel(struct plugin_request *request)
{
    request->deliver = NULL;
}

void plugin_request_drop(struct plugin_request *request)
{
    call_drop(request->call);
    free(request);
}
