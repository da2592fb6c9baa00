/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the schemas, the agent's stubs, the worker's stubs and the `struct plugin_kind`
 * of a kind from its table (table.h). kind_KIND.c includes this file at its end, after it
 * has defined KIND, KIND_TABLE, and this adapter for each call:
 *
 *     static int KIND_run_NAME(struct worker_job *job, const struct nomad_KIND *ops,
 *                              struct REQUEST *request, struct RESPONSE *response);
 *
 * The adapter calls the plugin, fills the empty response with memory of job->arena, and
 * returns the plugin's result. KIND_HOOKS can initialize more members of `struct
 * plugin_kind`.
 */
#include "plugin/kinds/registry.h"
#include "plugin/kinds/request.h"

#define USUAL_DEADLINE (plugin->all->call_ns) /* for the column `deadline` */
#ifndef KIND_OPS
#define KIND_OPS struct KIND_NAME(nomad_, )
#endif
#define KIND_OPS_OF(job) ((const KIND_OPS *)(const void *)&(job)->worker->ops)
static_assert(sizeof(KIND_OPS) <= WORKER_OPS_MAX, "the kind has too many functions");

/* Schemas. The type of a member determines its encoding. */
/* clang-format off */
#define MEMBER_ENCODING(value) _Generic((value), \
    const char *: NOMAD_STRING, int64_t: NOMAD_INT, uint64_t: NOMAD_UINT, \
    double: NOMAD_FLOAT, bool: NOMAD_BOOL, nomad_duration: NOMAD_DURATION, \
    nomad_strings: NOMAD_STRINGS, nomad_map: NOMAD_MAP, nm_bytes: NM_K_BYTES, \
    nomad_blocks: NOMAD_BLOCKS, nm_list: NOMAD_BLOCKS, nomad_any: NOMAD_ANY, \
    default: NOMAD_BLOCK)
#define CHECK_MEMBER(message, type, member, schema) \
    static_assert(sizeof(type) == sizeof(typeof(((struct message *)0)->member)), \
                   #message "." #member " has another type in the table");
/* clang-format on */
#define DEFINE_MEMBER(message, type, member, schema)                                     \
    { .size = sizeof(struct nomad_field),                                                \
      .offset = offsetof(struct message, member),                                        \
      .name = #member,                                                                   \
      .sub = schema,                                                                     \
      .kind = MEMBER_ENCODING(((struct message *)0)->member) },
#define MESSAGE(message, ...)                                                            \
    MEMBERS(CHECK_MEMBER, message, __VA_ARGS__)                                          \
    static const struct nomad_field message##_rows[] = { MEMBERS(DEFINE_MEMBER, message, \
                                                                 __VA_ARGS__) };         \
    const struct nomad_schema message##_schema =                                         \
        NOMAD_SCHEMA(struct message, message##_rows);
#define SDK_MESSAGE MESSAGE
#include "plugin/kinds/rows.h"

/* The worker's stubs. */
#define CALL(name, request_type, response_type, ...)                                     \
    static void KIND_NAME(, _serve_##name)(struct worker_job * job)                      \
    {                                                                                    \
        struct response_type *response =                                                 \
            message_new(&response_type##_schema, job->arena);                            \
        int result;                                                                      \
                                                                                         \
        message_set_sizes(&request_type##_schema, job->m);                               \
        result = KIND_NAME(, _run_##name)(job, KIND_OPS_OF(job), job->m, response);      \
        job_send_result(job, result, &response_type##_schema, response);                 \
    }
#define FINGERPRINT(strand)                                                              \
    static void KIND_NAME(, _serve_fingerprint)(struct worker_job * job)                 \
    {                                                                                    \
        job_fingerprint(job, KIND_OPS_OF(job)->fingerprint);                             \
    }
#include "plugin/kinds/rows.h"

/* The position of a row determines the number of its message. */
enum {
#define CALL(name, ...) ROUTE_##name,
#define FINGERPRINT(strand) ROUTE_fingerprint,
#include "plugin/kinds/rows.h"
};

static const struct worker_route kind_routes[] = {
#define CALL(function, request_type, response_type, deadline, strand, call_flags)        \
    { .type = (enum pw_type)(PW_TABLE_FIRST + ROUTE_##function),                         \
      .place = strand,                                                                   \
      .s = &request_type##_schema,                                                       \
      .call = KIND_NAME(, _serve_##function),                                            \
      .name = #function,                                                                 \
      .response = &response_type##_schema,                                               \
      .function_offset = offsetof(KIND_OPS, function),                                   \
      .flags = call_flags },
#define FINGERPRINT(strand)                                                              \
    { .type = PW_FINGERPRINT,                                                            \
      .place = strand,                                                                   \
      .call = KIND_NAME(, _serve_fingerprint),                                           \
      .name = "fingerprint",                                                             \
      .function_offset = offsetof(KIND_OPS, fingerprint) },
#include "plugin/kinds/rows.h"
};

#ifndef KIND_HOOKS
#define KIND_HOOKS
#endif
const struct plugin_kind KIND_NAME(kind_, ) = { .ops_size = sizeof(KIND_OPS),
                                                .routes = kind_routes,
                                                .routes_n = NM_COUNT(kind_routes),
                                                KIND_HOOKS };

/* The agent's stubs. */
#define CALL(name, request_type, response_type, deadline, ...)                           \
    static void KIND_NAME(, _deliver_##name)(const struct plugin_request *request,       \
                                             const struct nm_error *error,               \
                                             const void *response)                       \
    {                                                                                    \
        ((KIND_NAME(plugin_, _##name##_cb) *)request->done)(error, response,             \
                                                            request->arg);               \
    }                                                                                    \
    struct plugin_request *KIND_NAME(plugin_, _##name)(                                  \
        struct plugin * plugin, const struct request_type *request,                      \
        KIND_NAME(plugin_, _##name##_cb) * done, void *arg)                              \
    {                                                                                    \
        const struct plugin_request pending = { &kind_routes[ROUTE_##name],              \
                                                done ? KIND_NAME(, _deliver_##name)      \
                                                     : NULL,                             \
                                                (void (*)(void))done, arg, NULL };       \
                                                                                         \
        return plugin_request_send(plugin, &pending, request, deadline);                 \
    }
#include "plugin/kinds/rows.h"
