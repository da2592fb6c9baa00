/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the table of RPC methods, finds methods by name, and reads members of their
 * requests. */
#include "model/model.h"
#include "rpc/rpc.h"

static const struct rpc_method methods[] = {
#define NODE_IN(path_)                                                                   \
    {                                                                                    \
        RPC_OWN_NODE, path_                                                              \
    }
#define ALLOC_IN(path_)                                                                  \
    {                                                                                    \
        RPC_OWN_ALLOC, path_                                                             \
    }
#define FORMER_IN(path_)                                                                 \
    {                                                                                    \
        RPC_OWN_OR_FORMER, path_                                                         \
    }
#define SERVICE_IN(path_)                                                                \
    {                                                                                    \
        RPC_OWN_SERVICE, path_                                                           \
    }
#define ANYBODYS                                                                         \
    {                                                                                    \
        RPC_ANYBODYS, NULL                                                               \
    }
#define NAMES(...)                                                                       \
    {                                                                                    \
        __VA_ARGS__                                                                      \
    }
#define REQUEST_NS                                                                       \
    {                                                                                    \
        RPC_NAMED_REQUEST_NS, NULL                                                       \
    }
#define BY(kind_, path_)                                                                 \
    {                                                                                    \
        RPC_NAMED_##kind_, path_                                                         \
    }
#define M(id_, name_, req_, resp_, mode_, cap_, aud_, ...)                               \
    { .id = RPC_##id_,                                                                   \
      .name = name_,                                                                     \
      .req = &req_##_schema,                                                             \
      .resp = &resp_##_schema,                                                           \
      .mode = RPC_##mode_,                                                               \
      .capability = #cap_,                                                               \
      .audience = RPC_##aud_,                                                            \
      __VA_ARGS__ },
#include "rpc/methods.tbl.h"
#undef M
};

const struct rpc_method *rpc_method(enum rpc_method_id id)
{
    assert((size_t)id < NM_COUNT(methods));
    return &methods[id];
}

const struct rpc_method *rpc_method_find(const char *name, bool to_node)
{
    /* Search the `to_node` names first: some of them equal the name of a server's method.
     */
    for (size_t i = 0; to_node && i < NM_COUNT(methods); i++)
        if (methods[i].to_node && !strcmp(methods[i].to_node, name))
            return &methods[i];
    for (size_t i = 0; i < NM_COUNT(methods); i++)
        if (!strcmp(methods[i].name, name))
            return &methods[i];
    return NULL;
}

/* ---- texts in a request ------------------------------------------------------------ */
struct method_visit {
    bool (*fn)(const char *text, void *arg);
    void *arg;
};

static bool visit_path(const struct method_visit *visit,
                       const struct nomad_schema *schema, const void *obj,
                       const char *path);

static bool visit_texts(const struct method_visit *visit, const char *const *texts,
                        uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        if (!visit->fn(nm_s(texts[i]), visit->arg))
            return false;
    return true;
}

static bool visit_field(const struct method_visit *visit, const struct nomad_field *field,
                        const void *data, const char *rest)
{
    const nm_list *l = data;
    const nomad_strings *texts = data;

    switch ((int)field->kind) {
    case NM_K_STRING:
        return visit->fn(nm_s(*(const char *const *)data), visit->arg);
    case NM_K_STRINGS:
        return visit_texts(visit, texts->v, texts->n);
    case NM_K_DICT:
        return visit_texts(visit, ((const nm_dict *)data)->k, ((const nm_dict *)data)->n);
    case NM_K_DICTLIST:
        return visit_texts(visit, ((const nm_dict_list *)data)->k,
                           ((const nm_dict_list *)data)->n);
    case NM_K_BLOCK:
        return visit_path(visit, field->sub, *(const void *const *)data, rest);
    case NM_K_LIST:
        for (uint32_t i = 0; i < l->n; i++)
            if (!visit_path(visit, field->sub, l->v[i], rest))
                return false;
        return true;
    default:
        assert(false);
        return true;
    }
}

/* Visits the strings at a member path below an object. Absent blocks are skipped. */
static bool visit_path(const struct method_visit *visit,
                       const struct nomad_schema *schema, const void *obj,
                       const char *path)
{
    size_t n = strcspn(path, ".");

    if (!obj)
        return true;
    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = &schema->fields[i];

        if (field->api && strlen(field->api) == n && !strncmp(field->api, path, n))
            return visit_field(visit, field, (const char *)obj + field->offset,
                               path + n + (path[n] == '.'));
    }
    assert(false); /* the table names an unknown member */
    return true;
}

bool rpc_request_each_text(const struct nomad_schema *schema, const void *obj,
                           const char *path, bool (*fn)(const char *text, void *arg),
                           void *arg)
{
    return visit_path(&(struct method_visit){ fn, arg }, schema, obj, path);
}

const void *rpc_request_get_options(const struct nomad_schema *schema, const void *req,
                                    const struct nomad_schema *kind)
{
    for (uint32_t i = 0; i < schema->n; i++)
        if (schema->fields[i].kind == NM_K_EMBED && schema->fields[i].sub == kind)
            return (const char *)req + schema->fields[i].offset;
    return NULL;
}

const struct nm_query_options *rpc_get_query_options(const struct rpc_call *call)
{
    return rpc_request_get_options(call->method->req, call->req,
                                   &nm_query_options_schema);
}

const struct nm_write_options *rpc_get_write_options(const struct rpc_call *call)
{
    return rpc_request_get_options(call->method->req, call->req,
                                   &nm_write_options_schema);
}

bool rpc_method_is_heartbeat(enum rpc_method_id id)
{
    return id == RPC_node_update_status || id == RPC_node_register;
}
