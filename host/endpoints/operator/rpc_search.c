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

#define PREFIX_RESULTS 20

enum names { BY_UUID, BY_NAME };

static const struct context {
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
static bool context_is_known(const struct srv_call *c, const struct context *x)
{
    return x->table != STORE_QUOTAS || store_count(srv_store(c), STORE_QUOTAS) > 0;
}

/* Sets *ret to the requested context, or to NULL for all contexts. Returns an error if
 * the context does not exist. */
static int context_find(struct srv_call *c, const char *name, const struct context **ret,
                        struct nm_error *e)
{
    struct nm_buf b = { 0 };

    *ret = NULL;
    if (nm_streq(name, "all"))
        return 0;
    for (size_t i = 0; i < NM_COUNT(contexts); i++)
        if (nm_streq(name, contexts[i].name)) {
            *ret = &contexts[i];
            return 0;
        }
    for (size_t i = 0; i < NM_COUNT(contexts); i++)
        if (context_is_known(c, &contexts[i]))
            nm_buf_printf(&b, "%s%s", i ? " " : "", contexts[i].name);
    nm_fail(e, NM_EVALIDATION,
            "context must be one of [%s] or 'all' for all contexts; got %s",
            nm_buf_cstr(&b), nm_quoted(c->a, name));
    nm_buf_done(&b);
    return e->code;
}

static bool context_is_requested(const struct srv_call *c, const struct context *one,
                                 const struct context *x)
{
    return one ? one == x : context_is_known(c, x);
}

/* ---- rows of a context ------------------------------------------------------------- */

static struct store_iter context_scan_rows(struct srv_call *c, const struct context *x,
                                           const char *prefix)
{
    const struct store *s = srv_store(c);

    switch (x->table) {
    case STORE_ALLOCS:
        return store_allocs(s, prefix);
    case STORE_JOBS:
        return store_jobs(s, srv_ns(c), prefix);
    case STORE_NODES:
        return store_nodes(s, prefix);
    case STORE_NODE_POOLS:
        return store_node_pools(s, prefix);
    case STORE_EVALS:
        return store_evals(s, prefix);
    case STORE_DEPLOYMENTS:
        return store_deployments(s, prefix);
    case STORE_SCALING_POLICIES:
        return store_scaling_policies(s, prefix);
    case STORE_VARIABLES:
        return store_variables(s, NULL, NULL);
    case STORE_CSI_PLUGINS:
        return store_scan(s, STORE_BY_CSI_PLUGINS, 0, NULL, NULL, prefix);
    case STORE_CSI_VOLUMES:
        return store_scan(s, STORE_BY_CSI_VOLUMES, 0, NULL, NULL, NULL);
    case STORE_HOST_VOLUMES:
        return store_scan(s, STORE_BY_HOST_VOLUMES, 0, NULL, NULL, NULL);
    case STORE_QUOTAS:
        return store_quotas(s, prefix);
    default:
        return store_namespaces(s, prefix);
    }
}

/* Returns the ID of a row. *ret_ns is NULL if the row is in no namespace. */
static const char *row_get_id(const struct context *x, const void *row,
                              const char **ret_ns)
{
    *ret_ns = NULL;
    switch (x->table) {
    case STORE_ALLOCS:
        *ret_ns = ((const struct nm_alloc *)row)->namespace;
        return ((const struct nm_alloc *)row)->id;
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
static const struct acl_need *context_get_need(const struct context *x)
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
        if (!strcmp(needs[i].context, x->name))
            return acl_need_find(needs[i].need);
    return NULL;
}

/* Returns true if the caller can see any object of this context. */
static bool context_is_allowed(const struct srv_call *c, const struct context *x)
{
    const struct acl_need *need = context_get_need(x);

    if (need)
        return acl_meets_need(c->caller.acl, need, srv_ns(c));
    if (x->table == STORE_VARIABLES)
        return acl_has_variables(c->caller.acl, srv_ns(c));
    if (x->table == STORE_NAMESPACES)
        return acl_has_namespace(c->caller.acl, srv_ns(c));
    return acl_has_pools(c->caller.acl);
}

/* Returns true if the caller can see this object. The right that the search context
 * requires is checked in the object's own namespace, because a search in "*" covers all
 * namespaces. `ns` is NULL for objects without a namespace. */
static bool object_is_allowed(const struct srv_call *c, const struct context *x,
                              const void *row, const char *ns)
{
    const struct acl_need *need = ns ? context_get_need(x) : NULL;

    return need ? acl_meets_need(c->caller.acl, need, ns)
                : srv_may_see_row(c, store_table_schema(x->table), row);
}

/* Returns true if the search covers this namespace. Scaling policies are compared with
 * the requested namespace literally, so that "*" finds none, as in Nomad. */
static bool search_covers_namespace(const struct srv_call *c, const struct context *x,
                                    const char *ns)
{
    if (x->table == STORE_SCALING_POLICIES)
        return nm_streq(ns, srv_ns(c));
    return !ns || nm_streq(srv_ns(c), "*") || nm_streq(srv_ns(c), ns);
}

/* ---- prefix ------------------------------------------------------------------------ */

static bool text_is_uuid_prefix(const char *s)
{
    return strlen(s) <= NM_UUID_LEN && strspn(s, "0123456789abcdefABCDEF-") == strlen(s);
}

static nomad_strings *matches_add_context(struct srv_call *c, nm_strings_map *m,
                                          const char *key)
{
    const char **k = NM_GET_N(c->a, m->n + 1, const char *);
    nomad_strings *v = NM_GET_N(c->a, m->n + 1, nomad_strings);

    for (uint32_t i = 0; i < m->n; i++) {
        k[i] = m->k[i];
        v[i] = m->v[i];
    }
    k[m->n] = key;
    *m = (nm_strings_map){ m->n + 1, k, v };
    return &v[m->n - 1];
}

static void prefix_search_context(struct srv_call *c, const struct context *x,
                                  const char *prefix)
{
    struct nm_search_response *r = c->resp;
    nomad_strings *out;
    struct store_iter it;
    const void *row;
    bool cut = false;

    srv_set_index_of_table(c, x->table);
    if (x->names == BY_UUID && !text_is_uuid_prefix(prefix))
        return;
    out = matches_add_context(c, &r->matches, x->name);
    it = context_scan_rows(c, x, prefix);
    while (!cut && (row = store_next(&it)) != NULL) {
        const char *ns, *id = row_get_id(x, row, &ns);

        if (!nm_has_prefix(id, prefix) || !object_is_allowed(c, x, row, ns) ||
            (x->table != STORE_VARIABLES && !search_covers_namespace(c, x, ns)))
            continue;
        if (out->n == PREFIX_RESULTS)
            cut = true;
        else
            nm_strings_push(c->a, out, id);
    }
    nm_int_map_put(c->a, &r->truncations, x->name, cut);
}

static int prefix_search_run(struct srv_call *c, struct nm_error *e)
{
    const struct nm_search_request *in = c->req;
    struct nm_search_response *r = c->resp;
    const struct context *one;

    r->matches = (nm_strings_map){ 0, NM_GET_N(c->a, 1, const char *), NULL };
    r->truncations = (nm_int_map){ 0, NM_GET_N(c->a, 1, const char *), NULL };
    if (context_find(c, in->context, &one, e) < 0)
        return e->code;
    if (one && !context_is_allowed(c, one))
        return srv_denied(e);
    for (size_t i = 0; i < NM_COUNT(contexts); i++) {
        if (context_is_requested(c, one, &contexts[i]) &&
            context_is_allowed(c, &contexts[i]))
            prefix_search_context(c, &contexts[i], nm_s(in->prefix));
    }
    return 0;
}

static void search_watch(struct srv_call *c, struct store_watch *w)
{
    const struct context *one;
    const char *name = c->row->id == RPC_search_fuzzy
                           ? ((const struct nm_fuzzy_search_request *)c->req)->context
                           : ((const struct nm_search_request *)c->req)->context;
    size_t named = 0;

    context_find(c, name, &one, NM_UNREAD);
    for (size_t i = 0; i < NM_COUNT(contexts) && named < STORE_WATCH_NAMES_MAX; i++) {
        if (!one || one == &contexts[i]) {
            store_watch_table(w, contexts[i].table);
            named++;
        }
    }
}

static void prefix_search(struct srv_call *c)
{
    struct nm_search_response *r = c->resp;

    srv_read(c, &r->meta, search_watch, prefix_search_run);
}

/* ---- fuzzy ------------------------------------------------------------------------- */

struct hit {
    size_t at; /* position in the name */
    struct nm_fuzzy_match *m;
};

struct hits {
    const char *context;
    size_t n, cap;
    struct hit *v;
    bool cut;
};

struct fuzzy {
    struct srv_call *c;
    const char *text; /* in lower case */
    struct hits by[16];
    size_t n;
};

static struct hits *fuzzy_get_hits(struct fuzzy *f, const char *context)
{
    for (size_t i = 0; i < f->n; i++) {
        if (nm_streq(f->by[i].context, context))
            return &f->by[i];
    }
    f->by[f->n].context = context;
    return &f->by[f->n++];
}

/* Returns the position of the text in the name, ignoring case, or -1. */
static int64_t name_find_text(const char *name, const char *text)
{
    size_t n = strlen(text);

    for (const char *p = name; *p; p++) {
        size_t i = 0;

        while (i < n && p[i] && tolower((unsigned char)p[i]) == (unsigned char)text[i])
            i++;
        if (i == n)
            return p - name;
    }
    return -1;
}

/* Adds a hit if the name matches. `scope` has up to four parents of the object. */
static void fuzzy_match_name(struct fuzzy *f, const char *context, const char *name,
                             const char *const scope[4])
{
    int64_t at = name_find_text(nm_s(name), f->text);
    struct nm_arena *a = f->c->a;
    struct nm_fuzzy_match *m;
    struct hits *h;

    if (at < 0)
        return;
    h = fuzzy_get_hits(f, context);
    if (h->n == (size_t)server_get_options(f->c->s)->search.results) {
        h->cut = true;
        return;
    }
    m = NM_NEW(a, nm_fuzzy_match);
    m->id = nm_arena_str(a, name);
    for (size_t i = 0; scope && i < 4 && scope[i]; i++)
        nm_strings_push(a, &m->scope, scope[i]);
    if (h->n == h->cap) {
        struct hit *v = NM_GET_N(a, h->cap = h->cap ? h->cap * 2 : 8, struct hit);

        if (h->n)
            memcpy(v, h->v, h->n * sizeof *v);
        h->v = v;
    }
    h->v[h->n++] = (struct hit){ (size_t)at, m };
}

static void fuzzy_search_task(struct fuzzy *f, const char *const scope[4],
                              const struct nm_task *t)
{
    static const struct {
        const char *driver, *key, *context;
    } configs[] = {
        { "docker", "image", "images" },       { "exec", "command", "commands" },
        { "raw_exec", "command", "commands" }, { "java", "class", "classes" },
        { "qemu", "image_path", "images" },
    };
    const char *inner[4] = { scope[0], scope[1], scope[2], t->name };

    fuzzy_match_name(f, "tasks", t->name, scope);
    for (uint32_t i = 0; i < t->services.n; i++)
        fuzzy_match_name(f, "services", NM_AT(nm_service, t->services, i)->name, inner);
    for (size_t i = 0; i < NM_COUNT(configs); i++) {
        if (nm_streq(configs[i].driver, t->driver) && t->config &&
            t->config->type == NM_MAP)
            fuzzy_match_name(f, configs[i].context,
                             nm_value_get_str(t->config, configs[i].key, ""), inner);
    }
}

static void fuzzy_search_job(struct fuzzy *f, const struct nm_job *j)
{
    const char *scope[4] = { j->namespace, j->id };

    fuzzy_match_name(f, "jobs", j->name, scope);
    for (uint32_t i = 0; i < j->task_groups.n; i++) {
        const struct nm_task_group *g = j->task_groups.v[i];
        const char *inner[4] = { j->namespace, j->id, g->name };

        fuzzy_match_name(f, "groups", g->name, scope);
        for (uint32_t k = 0; k < g->services.n; k++)
            fuzzy_match_name(f, "services", NM_AT(nm_service, g->services, k)->name,
                             inner);
        for (uint32_t k = 0; k < g->tasks.n; k++)
            fuzzy_search_task(f, inner, g->tasks.v[k]);
    }
}

static void fuzzy_search_row(struct fuzzy *f, const struct context *x, const void *row,
                             const char *ns, const char *id)
{
    const char *scope[4] = { ns, id };

    switch (x->table) {
    case STORE_JOBS:
        fuzzy_search_job(f, row);
        break;
    case STORE_ALLOCS:
        fuzzy_match_name(f, x->name, ((const struct nm_alloc *)row)->name, scope);
        break;
    case STORE_NODES:
        scope[0] = id;
        scope[1] = NULL;
        fuzzy_match_name(f, x->name, ((const struct nm_node *)row)->name, scope);
        fuzzy_match_name(f, "classes", ((const struct nm_node *)row)->node_class, scope);
        break;
    case STORE_VARIABLES:
        scope[0] = ((const struct nm_variable_encrypted *)row)->namespace;
        fuzzy_match_name(f, x->name, id, scope);
        break;
    default:
        fuzzy_match_name(f, x->name, id, NULL);
        break;
    }
}

static void fuzzy_match_id_prefix(struct fuzzy *f, const struct context *x,
                                  const char *id)
{
    const struct nm_fuzzy_search_request *in = f->c->req;
    struct nm_fuzzy_search_response *r = f->c->resp;
    struct nm_fuzzy_match *m;

    if (!nm_has_prefix(id, in->text))
        return;
    m = NM_NEW(f->c->a, nm_fuzzy_match);
    m->id = nm_arena_str(f->c->a, id);
    nm_list_push(f->c->a, nm_dict_list_at(f->c->a, &r->matches, x->name), m);
}

static void fuzzy_search_context(struct fuzzy *f, const struct context *x)
{
    struct srv_call *c = f->c;
    struct nm_fuzzy_search_response *r = c->resp;
    struct store_iter it;
    const void *row = NULL;
    const char *ns, *id;
    int looked = 0;

    if (!x->fuzzy) {
        nm_list *l = nm_dict_list_at(c->a, &r->matches, x->name);

        l->v = NM_GET_N(c->a, 1, void *); /* encoded as an empty list instead of null */
    }
    it = context_scan_rows(c, x, NULL);
    while ((row = store_next(&it)) != NULL) {
        id = row_get_id(x, row, &ns);
        if (!search_covers_namespace(c, x, ns) || !object_is_allowed(c, x, row, ns) ||
            (x->table == STORE_VARIABLES &&
             !srv_ns_is_listed(c,
                               ((const struct nm_variable_encrypted *)row)->namespace)))
            continue;
        if (x->table == STORE_VARIABLES && !strcasestr(id, f->text))
            continue; /* only matching variables count toward the limit */
        if (looked++ == server_get_options(c->s)->search.max_objects)
            break;
        if (x->fuzzy)
            fuzzy_search_row(f, x, row, ns, id);
        else
            fuzzy_match_id_prefix(f, x, id);
    }
    nm_int_map_put(c->a, &r->truncations, x->name, row != NULL);
    srv_set_index_of_table(c, x->table);
}

static int hit_compare(const void *a, const void *b)
{
    const struct hit *x = a, *y = b;
    size_t nx = strlen(x->m->id), ny = strlen(y->m->id);

    if (x->at != y->at)
        return x->at < y->at ? -1 : 1;
    if (nx != ny)
        return nx < ny ? -1 : 1;
    return strcmp(x->m->id, y->m->id);
}

static void fuzzy_add_hits_to_response(struct fuzzy *f, struct hits *h)
{
    struct nm_fuzzy_search_response *r = f->c->resp;
    nm_list *l = nm_dict_list_at(f->c->a, &r->matches, h->context);

    /* Insertion sort is stable, and there are few hits. */
    for (size_t i = 1; i < h->n; i++) {
        struct hit x = h->v[i];
        size_t k = i;

        for (; k > 0 && hit_compare(&h->v[k - 1], &x) > 0; k--)
            h->v[k] = h->v[k - 1];
        h->v[k] = x;
    }
    for (size_t i = 0; i < h->n; i++)
        nm_list_push(f->c->a, l, h->v[i].m);
    if (h->cut)
        nm_int_map_put(f->c->a, &r->truncations, h->context, 1);
}

static int fuzzy_search_run(struct srv_call *c, struct nm_error *e)
{
    const struct nm_fuzzy_search_request *in = c->req;
    struct nm_fuzzy_search_response *r = c->resp;
    struct fuzzy f = { .c = c };
    const struct context *one;
    char *text;

    r->matches = (nm_dict_list){ 0, NM_GET_N(c->a, 1, const char *), NULL };
    r->truncations = (nm_int_map){ 0, NM_GET_N(c->a, 1, const char *), NULL };
    if (server_get_options(c->s)->search.exact_only)
        return nm_fail(e, NM_EVALIDATION, "fuzzy search is not enabled");
    if (context_find(c, in->context, &one, NM_UNREAD) == 0 && one &&
        !context_is_allowed(c, one))
        return srv_denied(e); /* check the rights before the request is validated */
    if (strlen(nm_s(in->text)) < (size_t)server_get_options(c->s)->search.term_min)
        return nm_fail(e, NM_EVALIDATION,
                       "fuzzy search query must be at least %d characters, got %zu",
                       server_get_options(c->s)->search.term_min, strlen(nm_s(in->text)));
    if (context_find(c, in->context, &one, e) < 0)
        return e->code;
    text = nm_arena_str(c->a, in->text);
    for (char *p = text; *p; p++)
        *p = (char)tolower((unsigned char)*p);
    f.text = text;
    for (size_t i = 0; i < NM_COUNT(contexts); i++) {
        if (context_is_requested(c, one, &contexts[i]) &&
            context_is_allowed(c, &contexts[i]))
            fuzzy_search_context(&f, &contexts[i]);
    }
    for (size_t i = 0; i < f.n; i++)
        fuzzy_add_hits_to_response(&f, &f.by[i]);
    return 0;
}

static void fuzzy_search(struct srv_call *c)
{
    struct nm_fuzzy_search_response *r = c->resp;

    srv_read(c, &r->meta, search_watch, fuzzy_search_run);
}

void rpc_search_init(struct server *s)
{
    static const struct srv_row list[] = {
        { RPC_search_prefix, prefix_search },
        { RPC_search_fuzzy, fuzzy_search },
    };

    srv_register(s, list, NM_COUNT(list));
}
