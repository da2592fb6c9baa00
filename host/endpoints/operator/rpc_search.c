/* SPDX-License-Identifier: Apache-2.0 */
/* Methods Search.*: find objects by a prefix of their ID or name, or by any part of their
 * name (docs/internals/servers.md, "Searches").
 *
 * PrefixSearch returns at most 20 matches for each requested context. FuzzySearch finds a
 * text anywhere in the names of jobs and their parts, nodes and allocations. It reads a
 * limited number of objects for each context. In contexts whose objects have no names, it
 * compares the prefix of the ID. Truncations lists the contexts with incomplete results.
 */
#include <ctype.h>

#include "acl/acl.h"
#include "endpoints/internal.h"
#include "jobspec/fixed_names.h"

#define PREFIX_RESULTS 20

enum names { BY_UUID, BY_NAME };

static const struct search_context {
    const char *name;
    enum store_table table;
    enum names names;
    bool fuzzy;
} contexts[] = {
    { "allocs", STORE_ALLOCS, BY_UUID, true },
    { "jobs", STORE_JOBS, BY_NAME, true },
    { "nodes", STORE_NODES, BY_UUID, true },
    { "node_pools", STORE_NODE_POOLS, BY_NAME, true },
    { "evals", STORE_EVALS, BY_UUID, false },
    { "deployment", STORE_DEPLOYMENTS, BY_UUID, false },
    { "plugins", STORE_CSI_PLUGINS, BY_NAME, true },
    { "volumes", STORE_CSI_VOLUMES, BY_NAME, false },
    { "scaling_policy", STORE_SCALING_POLICIES, BY_NAME, false },
    { "vars", STORE_VARIABLES, BY_NAME, true },
    { "namespaces", STORE_NAMESPACES, BY_NAME, true },
    { "host_volumes", STORE_HOST_VOLUMES, BY_NAME, false },
    { "quotas", STORE_QUOTAS, BY_NAME, false },
};

/* Returns whether a search context is offered. The context of quotas is hidden if no
 * quota exists, so that answers are the same as in clusters without quotas. */
static bool context_is_known(const struct endpoint_call *call,
                             const struct search_context *context)
{
    return context->table != STORE_QUOTAS ||
           store_count(endpoint_store(call), STORE_QUOTAS) > 0;
}

/* Sets *ret to the requested context, or to NULL for all contexts. Returns an error if
 * the context does not exist. */
static int context_find(struct endpoint_call *call, const char *name,
                        const struct search_context **ret, struct nm_error *error)
{
    struct nm_buf buffer = { 0 };

    *ret = NULL;
    if (nm_streq(name, "all"))
        return 0;
    for (size_t i = 0; i < NM_COUNT(contexts); i++)
        if (nm_streq(name, contexts[i].name)) {
            *ret = &contexts[i];
            return 0;
        }
    for (size_t i = 0; i < NM_COUNT(contexts); i++)
        if (context_is_known(call, &contexts[i]))
            nm_buf_printf(&buffer, "%s%s", i ? " " : "", contexts[i].name);
    nm_fail(error, NM_EVALIDATION,
            "context must be one of [%s] or 'all' for all contexts; got %s",
            nm_buf_cstr(&buffer), nm_quoted(call->arena, name));
    nm_buf_done(&buffer);
    return error->code;
}

static bool context_is_requested(const struct endpoint_call *call,
                                 const struct search_context *one,
                                 const struct search_context *context)
{
    return one ? one == context : context_is_known(call, context);
}

/* ---- rows of a context ------------------------------------------------------------- */

static struct store_iter context_scan_rows(struct endpoint_call *call,
                                           const struct search_context *context,
                                           const char *prefix)
{
    const struct store *store = endpoint_store(call);

    switch (context->table) {
    case STORE_ALLOCS:
        return store_allocs(store, prefix);
    case STORE_JOBS:
        return store_jobs(store, endpoint_ns(call), prefix);
    case STORE_NODES:
        return store_nodes(store, prefix);
    case STORE_NODE_POOLS:
        return store_node_pools(store, prefix);
    case STORE_EVALS:
        return store_evals(store, prefix);
    case STORE_DEPLOYMENTS:
        return store_deployments(store, prefix);
    case STORE_SCALING_POLICIES:
        return store_scaling_policies(store, prefix);
    case STORE_VARIABLES:
        return store_variables(store, NULL, NULL);
    case STORE_CSI_PLUGINS:
        return store_scan(store, STORE_BY_CSI_PLUGINS, 0, NULL, NULL, prefix);
    case STORE_CSI_VOLUMES:
        return store_scan(store, STORE_BY_CSI_VOLUMES, 0, NULL, NULL, NULL);
    case STORE_HOST_VOLUMES:
        return store_scan(store, STORE_BY_HOST_VOLUMES, 0, NULL, NULL, NULL);
    case STORE_QUOTAS:
        return store_quotas(store, prefix);
    default:
        return store_namespaces(store, prefix);
    }
}

/* Returns the ID of a row. *ret_ns is NULL if the row is in no namespace. */
static const char *row_get_id(const struct search_context *context, const void *row,
                              const char **ret_ns)
{
    *ret_ns = NULL;
    switch (context->table) {
    case STORE_ALLOCS:
        *ret_ns = ((const struct store_alloc *)row)->namespace;
        return ((const struct store_alloc *)row)->id;
    case STORE_JOBS:
        *ret_ns = ((const struct nm_job *)row)->namespace;
        return ((const struct nm_job *)row)->id;
    case STORE_EVALS:
        *ret_ns = ((const struct nm_eval *)row)->namespace;
        return ((const struct nm_eval *)row)->id;
    case STORE_DEPLOYMENTS:
        *ret_ns = ((const struct nm_deployment *)row)->namespace;
        return ((const struct nm_deployment *)row)->id;
    case STORE_SCALING_POLICIES:
        *ret_ns =
            nm_map_value(&((const struct nm_scaling_policy *)row)->target, "Namespace");
        return ((const struct nm_scaling_policy *)row)->id;
    case STORE_CSI_VOLUMES:
        *ret_ns = ((const struct nm_csi_volume *)row)->namespace;
        return ((const struct nm_csi_volume *)row)->id;
    case STORE_HOST_VOLUMES:
        *ret_ns = ((const struct nm_host_volume *)row)->namespace;
        return ((const struct nm_host_volume *)row)->id;
    case STORE_CSI_PLUGINS:
        return ((const struct nm_csi_plugin *)row)->id;
    case STORE_NODES:
        return ((const struct nm_node *)row)->id;
    case STORE_NODE_POOLS:
        return ((const struct nm_node_pool *)row)->name;
    case STORE_VARIABLES:
        return ((const struct nm_variable_encrypted *)row)->path;
    case STORE_QUOTAS:
        return ((const struct nm_quota_spec *)row)->name;
    default:
        return ((const struct nm_namespace *)row)->name;
    }
}

/* Returns the right that the objects of a context require, or NULL if the caller's rights
 * are checked for each object separately. */
static const struct acl_need *context_get_need(const struct search_context *context)
{
    static const struct {
        const char *context, *need;
    } needs[] = {
        { "allocs", "READ_JOB" },
        { "jobs", "READ_JOB" },
        { "evals", "READ_JOB" },
        { "deployment", "READ_JOB" },
        { "nodes", "NODE_READ" },
        { "scaling_policy", "LIST_SCALING" },
        { "plugins", "PLUGIN_LIST" },
        { "volumes", "CSI_SEARCH" },
        { "host_volumes", "HOST_VOLUME_READ" },
        { "quotas", "QUOTA_READ" },
    };

    for (size_t i = 0; i < NM_COUNT(needs); i++)
        if (!strcmp(needs[i].context, context->name))
            return acl_need_find(needs[i].need);
    return NULL;
}

/* Returns true if the caller can see any object of this context. */
static bool context_is_allowed(const struct endpoint_call *call,
                               const struct search_context *context)
{
    const struct acl_need *need = context_get_need(context);

    if (need)
        return acl_meets_need(call->caller.acl, need, endpoint_ns(call));
    if (context->table == STORE_VARIABLES)
        return acl_has_variables(call->caller.acl, endpoint_ns(call));
    if (context->table == STORE_NAMESPACES)
        return acl_has_namespace(call->caller.acl, endpoint_ns(call));
    return acl_has_pools(call->caller.acl);
}

/* Returns true if the caller can see this object. The right that the search context
 * requires is checked in the object's own namespace, because a search in "*" covers all
 * namespaces. `ns` is NULL for objects without a namespace. */
static bool object_is_allowed(const struct endpoint_call *call,
                              const struct search_context *context, const void *row,
                              const char *ns)
{
    const struct acl_need *need = ns ? context_get_need(context) : NULL;

    return need ? acl_meets_need(call->caller.acl, need, ns)
                : endpoint_may_see_row(call, store_table_schema(context->table), row);
}

/* Returns true if the search covers this namespace. Scaling policies are compared with
 * the requested namespace literally, so that "*" finds none, as in Nomad. */
static bool search_covers_namespace(const struct endpoint_call *call,
                                    const struct search_context *context, const char *ns)
{
    if (context->table == STORE_SCALING_POLICIES)
        return nm_streq(ns, endpoint_ns(call));
    return !ns || nm_streq(endpoint_ns(call), "*") || nm_streq(endpoint_ns(call), ns);
}

/* ---- the walk ---------------------------------------------------------------------- */

/* The position of a search, which continues in later loop iterations. */
struct search_walk {
    const struct search_context *one;     /* the requested context; NULL: all */
    const struct search_context *context; /* whose rows are read; NULL: none */
    size_t next;                          /* index of the next context */
    const char *prefix;                   /* of the IDs of the rows */
    /* Begins a context. Returns false if its rows need not be read. */
    bool (*begin)(struct endpoint_call *call, struct search_walk *walk);
    /* Returns false if the context has reached its limit. */
    bool (*visit)(struct endpoint_call *call, struct search_walk *walk, const void *row);
    nm_int_map *truncations;
    nomad_strings *matches; /* of a prefix search in this context */
    struct search_fuzzy *fuzzy;
    int read_count; /* rows of this context that a fuzzy search has compared */
};

static bool walk_begin_next_context(struct endpoint_page *page)
{
    struct search_walk *walk = page->arg;
    struct endpoint_call *call = page->call;

    while (walk->next < NM_COUNT(contexts)) {
        walk->context = &contexts[walk->next++];
        if (!context_is_requested(call, walk->one, walk->context) ||
            !context_is_allowed(call, walk->context) || !walk->begin(call, walk))
            continue;
        endpoint_page_set_rows(page,
                               context_scan_rows(call, walk->context, walk->prefix));
        return true;
    }
    return false;
}

static bool walk_step(struct endpoint_page *page)
{
    struct search_walk *walk = page->arg;
    struct endpoint_call *call = page->call;
    const void *row;

    if (!walk->context)
        return walk_begin_next_context(page);
    /* The record of an allocation suffices, and unpacking it would take much longer. */
    row = walk->context->table == STORE_ALLOCS ? (const void *)store_next_alloc(&page->it)
                                               : store_next(&page->it);
    if (row && walk->visit(call, walk, row))
        return true;
    nm_int_map_put(call->arena, walk->truncations, walk->context->name, row != NULL);
    walk->context = NULL;
    return true;
}

static int walk_run(struct endpoint_call *call, const struct search_walk *walk,
                    int (*finish)(struct endpoint_page *page, struct nm_error *error),
                    struct nm_error *error)
{
    struct endpoint_page page = { .call = call,
                                  .arg = nm_arena_mem(call->arena, walk, sizeof *walk),
                                  .step = walk_step,
                                  .finish = finish,
                                  .ignores_filter = true,
                                  .forward = true,
                                  .counts = true };

    /* The index must not include the writes during the search. */
    for (size_t i = 0; i < NM_COUNT(contexts); i++)
        if (context_is_requested(call, walk->one, &contexts[i]) &&
            context_is_allowed(call, &contexts[i]))
            endpoint_set_index_of_table(call, contexts[i].table);
    return endpoint_page_run(&page, error);
}

/* ---- prefix ------------------------------------------------------------------------ */

static bool text_is_uuid_prefix(const char *text)
{
    return strlen(text) <= NM_UUID_LEN &&
           strspn(text, "0123456789abcdefABCDEF-") == strlen(text);
}

static nomad_strings *matches_add_context(struct endpoint_call *call, nm_strings_map *m,
                                          const char *key)
{
    const char **k = NM_GET_N(call->arena, m->n + 1, const char *);
    nomad_strings *v = NM_GET_N(call->arena, m->n + 1, nomad_strings);

    for (uint32_t i = 0; i < m->n; i++) {
        k[i] = m->k[i];
        v[i] = m->v[i];
    }
    k[m->n] = key;
    *m = (nm_strings_map){ m->n + 1, k, v };
    return &v[m->n - 1];
}

static bool prefix_begin_context(struct endpoint_call *call, struct search_walk *walk)
{
    struct nm_search_response *response = call->resp;

    if (walk->context->names == BY_UUID && !text_is_uuid_prefix(walk->prefix))
        return false;
    walk->matches = matches_add_context(call, &response->matches, walk->context->name);
    return true;
}

static bool prefix_visit_row(struct endpoint_call *call, struct search_walk *walk,
                             const void *row)
{
    const struct search_context *context = walk->context;
    const char *ns, *id = row_get_id(context, row, &ns);

    if (!nm_has_prefix(id, walk->prefix) ||
        (context->table != STORE_VARIABLES &&
         !search_covers_namespace(call, context, ns)) ||
        !object_is_allowed(call, context, row, ns))
        return true;
    if (walk->matches->n == PREFIX_RESULTS)
        return false;
    nm_strings_push(call->arena, walk->matches, id);
    return true;
}

static int prefix_search_run(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_search_request *in = call->req;
    struct nm_search_response *response = call->resp;
    const struct search_context *one;

    response->matches =
        (nm_strings_map){ 0, NM_GET_N(call->arena, 1, const char *), NULL };
    response->truncations =
        (nm_int_map){ 0, NM_GET_N(call->arena, 1, const char *), NULL };
    if (context_find(call, in->context, &one, error) < 0)
        return error->code;
    if (one && !context_is_allowed(call, one))
        return endpoint_denied(error);
    return walk_run(call,
                    &(struct search_walk){ .one = one,
                                           .prefix = nm_s(in->prefix),
                                           .begin = prefix_begin_context,
                                           .visit = prefix_visit_row,
                                           .truncations = &response->truncations },
                    NULL, error);
}

static void search_watch(struct endpoint_call *call, struct store_watch *watch)
{
    const struct search_context *one;
    const char *name = call->row->id == RPC_search_fuzzy
                           ? ((const struct nm_fuzzy_search_request *)call->req)->context
                           : ((const struct nm_search_request *)call->req)->context;
    size_t named = 0;

    context_find(call, name, &one, NM_UNREAD);
    for (size_t i = 0; i < NM_COUNT(contexts) && named < STORE_WATCH_NAMES_MAX; i++) {
        if (!one || one == &contexts[i]) {
            store_watch_table(watch, contexts[i].table);
            named++;
        }
    }
}

static void prefix_search(struct endpoint_call *call)
{
    struct nm_search_response *response = call->resp;

    endpoint_read(call, &response->meta, search_watch, prefix_search_run);
}

/* ---- fuzzy ------------------------------------------------------------------------- */

struct search_hit {
    size_t at; /* position in the name */
    struct nm_fuzzy_match *match;
};

struct search_hits {
    const char *context;
    size_t n, cap;
    struct search_hit *v;
    bool cut;
};

struct search_fuzzy {
    struct endpoint_call *call;
    const char *text; /* in lower case */
    struct search_hits by[16];
    size_t n;
};

static struct search_hits *fuzzy_get_hits(struct search_fuzzy *fuzzy, const char *context)
{
    for (size_t i = 0; i < fuzzy->n; i++) {
        if (nm_streq(fuzzy->by[i].context, context))
            return &fuzzy->by[i];
    }
    fuzzy->by[fuzzy->n].context = context;
    return &fuzzy->by[fuzzy->n++];
}

/* Returns the position of the text in the name, ignoring case, or -1. */
static int64_t name_find_text(const char *name, const char *text)
{
    size_t length = strlen(name);
    const char *found;

    /* The cost must depend only on the name: a caller chooses both lengths. */
    if (strnlen(text, length + 1) > length)
        return -1;
    found = strcasestr(name, text);
    return found ? found - name : -1;
}

/* Adds a hit if the name matches. `scope` has up to four parents of the object. */
static void fuzzy_match_name(struct search_fuzzy *fuzzy, const char *context,
                             const char *name, const char *const scope[4])
{
    int64_t at = name_find_text(nm_s(name), fuzzy->text);
    struct nm_arena *arena = fuzzy->call->arena;
    struct nm_fuzzy_match *match;
    struct search_hits *hits;

    if (at < 0)
        return;
    hits = fuzzy_get_hits(fuzzy, context);
    if (hits->n == (size_t)server_get_options(fuzzy->call->server)->search.results) {
        hits->cut = true;
        return;
    }
    match = NM_NEW(arena, nm_fuzzy_match);
    match->id = nm_arena_str(arena, name);
    for (size_t i = 0; scope && i < 4 && scope[i]; i++)
        nm_strings_push(arena, &match->scope, scope[i]);
    if (hits->n == hits->cap) {
        struct search_hit *hit =
            NM_GET_N(arena, hits->cap = hits->cap ? hits->cap * 2 : 8, struct search_hit);

        if (hits->n)
            memcpy(hit, hits->v, hits->n * sizeof *hit);
        hits->v = hit;
    }
    hits->v[hits->n++] = (struct search_hit){ (size_t)at, match };
}

static void fuzzy_search_task(struct search_fuzzy *fuzzy, const char *const scope[4],
                              const struct nm_task *task)
{
    const char *context = NULL;
    const char *text = jobspec_task_get_search_text(task, &context);
    const char *inner[4] = { scope[0], scope[1], scope[2], task->name };

    fuzzy_match_name(fuzzy, "tasks", task->name, scope);
    for (uint32_t i = 0; i < task->services.n; i++)
        fuzzy_match_name(fuzzy, "services", NM_AT(nm_service, task->services, i)->name,
                         inner);
    if (text)
        fuzzy_match_name(fuzzy, context, text, inner);
}

static void fuzzy_search_job(struct search_fuzzy *fuzzy, const struct nm_job *job)
{
    const char *scope[4] = { job->namespace, job->id };

    fuzzy_match_name(fuzzy, "jobs", job->name, scope);
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];
        const char *inner[4] = { job->namespace, job->id, group->name };

        fuzzy_match_name(fuzzy, "groups", group->name, scope);
        for (uint32_t k = 0; k < group->services.n; k++)
            fuzzy_match_name(fuzzy, "services",
                             NM_AT(nm_service, group->services, k)->name, inner);
        for (uint32_t k = 0; k < group->tasks.n; k++)
            fuzzy_search_task(fuzzy, inner, group->tasks.v[k]);
    }
}

static void fuzzy_search_row(struct search_fuzzy *fuzzy,
                             const struct search_context *context, const void *row,
                             const char *ns, const char *id)
{
    const char *scope[4] = { ns, id };

    switch (context->table) {
    case STORE_JOBS:
        fuzzy_search_job(fuzzy, row);
        break;
    case STORE_ALLOCS:
        fuzzy_match_name(fuzzy, context->name, store_alloc_open(row)->name, scope);
        break;
    case STORE_NODES:
        scope[0] = id;
        scope[1] = NULL;
        fuzzy_match_name(fuzzy, context->name, ((const struct nm_node *)row)->name,
                         scope);
        fuzzy_match_name(fuzzy, "classes", ((const struct nm_node *)row)->node_class,
                         scope);
        break;
    case STORE_VARIABLES:
        scope[0] = ((const struct nm_variable_encrypted *)row)->namespace;
        fuzzy_match_name(fuzzy, context->name, id, scope);
        break;
    default:
        fuzzy_match_name(fuzzy, context->name, id, NULL);
        break;
    }
}

static void fuzzy_match_id_prefix(struct search_fuzzy *fuzzy,
                                  const struct search_context *context, const char *id)
{
    const struct nm_fuzzy_search_request *in = fuzzy->call->req;
    struct nm_fuzzy_search_response *response = fuzzy->call->resp;
    struct nm_fuzzy_match *match;

    if (!nm_has_prefix(id, in->text))
        return;
    match = NM_NEW(fuzzy->call->arena, nm_fuzzy_match);
    match->id = nm_arena_str(fuzzy->call->arena, id);
    nm_list_push(fuzzy->call->arena,
                 nm_dict_list_at(fuzzy->call->arena, &response->matches, context->name),
                 match);
}

static bool fuzzy_begin_context(struct endpoint_call *call, struct search_walk *walk)
{
    struct nm_fuzzy_search_response *response = call->resp;

    if (!walk->context->fuzzy) /* encoded as an empty list instead of null */
        nm_dict_list_at(call->arena, &response->matches, walk->context->name)->v =
            NM_GET_N(call->arena, 1, void *);
    walk->read_count = 0;
    return true;
}

static bool fuzzy_visit_row(struct endpoint_call *call, struct search_walk *walk,
                            const void *row)
{
    const struct search_context *context = walk->context;
    const char *ns, *id = row_get_id(context, row, &ns);

    if (!search_covers_namespace(call, context, ns) ||
        !object_is_allowed(call, context, row, ns))
        return true;
    /* Only matching variables count toward the limit. */
    if (context->table == STORE_VARIABLES &&
        (!endpoint_ns_is_listed(call,
                                ((const struct nm_variable_encrypted *)row)->namespace) ||
         name_find_text(id, walk->fuzzy->text) < 0))
        return true;
    if (walk->read_count++ == server_get_options(call->server)->search.max_objects)
        return false;
    if (context->fuzzy)
        fuzzy_search_row(walk->fuzzy, context, row, ns, id);
    else
        fuzzy_match_id_prefix(walk->fuzzy, context, id);
    return true;
}

static int hit_compare(const void *left, const void *right)
{
    const struct search_hit *x = left, *y = right;
    size_t nx = strlen(x->match->id), ny = strlen(y->match->id);

    if (x->at != y->at)
        return x->at < y->at ? -1 : 1;
    if (nx != ny)
        return nx < ny ? -1 : 1;
    return strcmp(x->match->id, y->match->id);
}

static void fuzzy_add_hits_to_response(struct search_fuzzy *fuzzy,
                                       struct search_hits *hits)
{
    struct nm_fuzzy_search_response *response = fuzzy->call->resp;
    nm_list *l = nm_dict_list_at(fuzzy->call->arena, &response->matches, hits->context);

    /* Insertion sort is stable, and there are few hits. */
    for (size_t i = 1; i < hits->n; i++) {
        struct search_hit hit = hits->v[i];
        size_t k = i;

        for (; k > 0 && hit_compare(&hits->v[k - 1], &hit) > 0; k--)
            hits->v[k] = hits->v[k - 1];
        hits->v[k] = hit;
    }
    for (size_t i = 0; i < hits->n; i++)
        nm_list_push(fuzzy->call->arena, l, hits->v[i].match);
    if (hits->cut)
        nm_int_map_put(fuzzy->call->arena, &response->truncations, hits->context, 1);
}

static int fuzzy_finish(struct endpoint_page *page, struct nm_error *error)
{
    const struct search_walk *walk = page->arg;

    (void)error;
    for (size_t i = 0; i < walk->fuzzy->n; i++)
        fuzzy_add_hits_to_response(walk->fuzzy, &walk->fuzzy->by[i]);
    return 0;
}

static int fuzzy_search_run(struct endpoint_call *call, struct nm_error *error)
{
    const struct nm_fuzzy_search_request *in = call->req;
    struct nm_fuzzy_search_response *response = call->resp;
    struct search_fuzzy *fuzzy = NM_GET(call->arena, struct search_fuzzy);
    const struct search_context *one;
    char *text;

    response->matches = (nm_dict_list){ 0, NM_GET_N(call->arena, 1, const char *), NULL };
    response->truncations =
        (nm_int_map){ 0, NM_GET_N(call->arena, 1, const char *), NULL };
    if (server_get_options(call->server)->search.exact_only)
        return nm_fail(error, NM_EVALIDATION, "fuzzy search is not enabled");
    if (context_find(call, in->context, &one, NM_UNREAD) == 0 && one &&
        !context_is_allowed(call, one))
        return endpoint_denied(
            error); /* check the rights before the request is validated */
    if (strlen(nm_s(in->text)) <
        (size_t)server_get_options(call->server)->search.term_min)
        return nm_fail(error, NM_EVALIDATION,
                       "fuzzy search query must be at least %d characters, got %zu",
                       server_get_options(call->server)->search.term_min,
                       strlen(nm_s(in->text)));
    if (context_find(call, in->context, &one, error) < 0)
        return error->code;
    text = nm_arena_str(call->arena, in->text);
    for (char *p = text; *p; p++)
        *p = (char)tolower((unsigned char)*p);
    fuzzy->call = call;
    fuzzy->text = text;
    return walk_run(call,
                    &(struct search_walk){ .one = one,
                                           .begin = fuzzy_begin_context,
                                           .visit = fuzzy_visit_row,
                                           .truncations = &response->truncations,
                                           .fuzzy = fuzzy },
                    fuzzy_finish, error);
}

static void fuzzy_search(struct endpoint_call *call)
{
    struct nm_fuzzy_search_response *response = call->resp;

    endpoint_read(call, &response->meta, search_watch, fuzzy_search_run);
}

void rpc_search_init(struct server *server)
{
    static const struct endpoint_row list[] = {
        { RPC_search_prefix, prefix_search },
        { RPC_search_fuzzy, fuzzy_search },
    };

    endpoint_register(server, list, NM_COUNT(list));
}
