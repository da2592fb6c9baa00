/* SPDX-License-Identifier: Apache-2.0 */
/* Adds functions to the template language (host/template) that read data of the node and
 * the servers: environment, files, variables, and services.
 *
 * If data is not available yet, a function returns an empty value and marks the rendering
 * as incomplete. The caller renders again when the data has arrived. */
#include <ctype.h>

#include "base/ip.h"
#include "base/text/strings.h"
#include "client/client.h"
#include "client/template/template_functions.h"

struct template_context {
    const struct renderer_io *io;
    bool missing;
    bool has_read_secret;
    bool old_secrets; /* the template expects version 1 of Vault's KV store */
    bool versioned_secrets;
};

static struct template_context *renderer_context(struct template_call *call)
{
    return call->ctx;
}

static const char *renderer_text(const struct template_value *value)
{
    return value->type->kind == TEMPLATE_STRING ? value->s : "";
}

void renderer_set_missing(struct template_call *call)
{
    renderer_context(call)->missing = true;
}

bool renderer_expects_old_secrets(struct template_call *call)
{
    return renderer_context(call)->old_secrets;
}

bool renderer_expects_versioned_secrets(struct template_call *call)
{
    return renderer_context(call)->versioned_secrets;
}

/* Returns true if `.Data.data` occurs, and not only as the start of `.Data.database`. */
static bool source_names_versioned_data(const char *source)
{
    static const char member[] = ".Data.data";

    while ((source = nm_find_text(source, member)) != NULL) {
        source += strlen(member);
        if (!isalnum((unsigned char)*source) && *source != '_')
            return true;
    }
    return false;
}

const struct nm_value *renderer_request(struct template_call *call,
                                        enum renderer_source kind, const char *key)
{
    struct template_context *context = renderer_context(call);
    const struct nm_value *value =
        context->io->data ? context->io->data(context->io->arg, kind, key) : NULL;

    if (!value)
        context->missing = true;
    else if (kind == RENDERER_VAR || kind == RENDERER_SECRET)
        context->has_read_secret = true;
    return value;
}

/* ---- environment and files --------------------------------------------------------- */

static const char *renderer_get_env(struct template_call *call)
{
    const struct renderer_io *io = renderer_context(call)->io;

    return io->env ? io->env(io->arg, renderer_text(call->arg[0])) : NULL;
}

static const struct template_value *fn_env(struct template_call *call)
{
    return template_str(call->arena, nm_s(renderer_get_env(call)));
}

static const struct template_value *fn_must_env(struct template_call *call)
{
    const char *value = renderer_get_env(call);

    return nm_empty(value)
               ? template_call_fail(call, "required environment variable %s is empty",
                                    renderer_text(call->arg[0]))
               : template_str(call->arena, value);
}

static const struct template_value *fn_env_or_default(struct template_call *call)
{
    const char *value = renderer_get_env(call);

    return template_str(call->arena, value ? value : renderer_text(call->arg[1]));
}

static const struct template_value *fn_file(struct template_call *call)
{
    const struct renderer_io *io = renderer_context(call)->io;
    struct nm_error error = { 0 };
    struct nm_buf buffer = { 0 };

    if (call->arg[0]->len == 0)
        return &template_empty;
    if (!io->file || io->file(io->arg, call->arg[0]->s, &buffer, &error) < 0) {
        nm_buf_done(&buffer);
        return template_call_fail(
            call, "%s", error.code ? error.what : "this template cannot read files");
    }
    return template_call_return_text(call, &buffer);
}

/* Returns addresses of this node by go-sockaddr's rules: {{ sockaddr "GetPrivateIP" }}.
 */
static const struct template_value *fn_sockaddr(struct template_call *call)
{
    struct nm_buf buffer = { 0 };
    const struct renderer_io *io = renderer_context(call)->io;
    struct nm_ifaces host = { .route = "" };
    const struct template_value *found;

    nm_buf_puts(&buffer, "{{ ");
    for (size_t i = 0; i < call->n; i++)
        nm_buf_printf(&buffer, "%s%s", i ? " " : "", call->arg[i]->s);
    nm_buf_puts(&buffer, " }}");
    if (io->addresses)
        io->addresses(call->arena, &host);
    found = template_call_sockaddr(call, nm_buf_cstr(&buffer), &host);
    nm_buf_done(&buffer);
    return found;
}

/* ---- variables --------------------------------------------------------------------- */

static const struct template_type meta_type, var_type, item_type, items_type, tuple_type;

static void var_show_path(const struct template_value *value, struct nm_buf *out)
{
    const struct template_value *template_value = template_map_get(value, "Path");

    nm_buf_puts(out, template_value ? renderer_text(template_value) : "");
}

static void var_show_item(const struct template_value *value, struct nm_buf *out)
{
    const struct template_value *template_value = template_map_get(value, "Value");

    if (template_value)
        nm_buf_put(out, template_value->s, template_value->len);
}

static struct template_value *var_new_metadata(struct nm_arena *arena,
                                               const struct template_type *type,
                                               const struct nm_value *value)
{
    static const char *const texts[] = { "Namespace", "Path" };
    static const char *const numbers[] = { "CreateIndex", "ModifyIndex" };
    static const char *const times[] = { "CreateTime", "ModifyTime" };
    struct template_value *template_value = template_value_new(arena, type);

    for (size_t i = 0; i < NM_COUNT(texts); i++)
        template_map_put(arena, template_value, texts[i],
                         template_str(arena, nm_value_get_str(value, texts[i], "")));
    for (size_t i = 0; i < NM_COUNT(numbers); i++)
        template_map_put(
            arena, template_value, numbers[i],
            template_uint(arena, (uint64_t)nm_value_get_int(value, numbers[i], 0)));
    for (size_t i = 0; i < NM_COUNT(times); i++)
        template_map_put(arena, template_value, times[i],
                         template_time(arena, nm_value_get_int(value, times[i], 0)));
    return template_value;
}

static const struct template_value *var_items_list(struct template_call *call, int what)
{
    const struct template_value *items = call->arg[0];
    struct template_value *l = template_value_new(
        call->arena, what == 't' ? &template_t_list : &template_t_strings);

    for (size_t i = 0; i < items->n; i++) {
        const struct template_value *value = template_map_get(items->v[i], "Value");
        struct template_value *t;

        if (what != 't') {
            template_list_add(call->arena, l, what == 'k' ? items->k[i] : value);
            continue;
        }
        t = template_value_new(call->arena, &tuple_type);
        template_map_put(call->arena, t, "K", items->k[i]);
        template_map_put(call->arena, t, "V", value);
        template_list_add(call->arena, l, t);
    }
    return l;
}

static const struct template_value *var_method_keys(struct template_call *call)
{
    return var_items_list(call, 'k');
}

static const struct template_value *var_method_values(struct template_call *call)
{
    return var_items_list(call, 'v');
}

static const struct template_value *var_method_tuples(struct template_call *call)
{
    return var_items_list(call, 't');
}

/* `own` of items is their variable, and `own` of a variable is its metadata. */
static const struct template_value *var_method_owner(struct template_call *call)
{
    return call->arg[0]->own ? call->arg[0]->own : &template_none;
}

static const struct template_value *var_method_metadata(struct template_call *call)
{
    const struct template_value *variable = call->arg[0]->own;

    return variable ? variable->own : &template_none;
}

static const struct template_value *var_method_items_map(struct template_call *call)
{
    struct template_value *value = template_value_new(call->arena, &template_t_map);

    for (size_t i = 0; i < call->arg[0]->n; i++)
        template_map_put(call->arena, value, renderer_text(call->arg[0]->k[i]),
                         template_map_get(call->arg[0]->v[i], "Value"));
    template_map_done(value);
    return value;
}

static const struct template_func items_methods[] = {
    { "Keys", "", var_method_keys },     { "Values", "", var_method_values },
    { "Tuples", "", var_method_tuples }, { "Metadata", "", var_method_metadata },
    { "Parent", "", var_method_owner },  { "ItemsMap", "", var_method_items_map },
};
static const struct template_func item_methods[] = {
    { "Metadata", "", var_method_metadata },
    { "Parent", "", var_method_owner },
};
static const struct template_func var_methods[] = { { "Metadata", "",
                                                      var_method_owner } };

static const struct template_type meta_type = {
    .name = "*dependency.NomadVarMeta",
    .kind = TEMPLATE_STRUCT,
    .show = var_show_path,
};
static const struct template_type var_type = {
    .name = "*dependency.NomadVariable",
    .kind = TEMPLATE_STRUCT,
    .methods = var_methods,
    .n = NM_COUNT(var_methods),
};
static const struct template_type item_type = {
    .name = "dependency.NomadVarItem",
    .kind = TEMPLATE_STRUCT,
    .text_members = (const char *const[]){ "Key", "Value", NULL },
    .methods = item_methods,
    .n = NM_COUNT(item_methods),
    .show = var_show_item,
};
static const struct template_type items_type = {
    .name = "dependency.NomadVarItems",
    .kind = TEMPLATE_MAP,
    .elem = &item_type,
    .methods = items_methods,
    .n = NM_COUNT(items_methods),
};
static const struct template_type tuple_type = {
    .name = "dependency.NomadVarTuple",
    .kind = TEMPLATE_STRUCT,
};

/* Returns the path without the slashes around it. */
static const char *var_plain_path(struct nm_arena *arena, const char *text)
{
    size_t length;

    text += strspn(text, "/");
    length = strlen(text);
    while (length && text[length - 1] == '/')
        length--;
    return nm_arena_strn(arena, text, length);
}

static const struct template_value *fn_nomad_var(struct template_call *call)
{
    const char *path = var_plain_path(call->arena, renderer_text(call->arg[0]));
    const struct nm_value *value =
                              *path ? renderer_request(call, RENDERER_VAR, path) : NULL,
                          *items;
    struct template_value *template_value = template_value_new(call->arena, &items_type);

    items = value ? nm_value_get(value, "Items") : NULL;
    if (value) {
        struct template_value *variable = var_new_metadata(call->arena, &var_type, value);

        variable->own = var_new_metadata(call->arena, &meta_type, value);
        template_map_put(call->arena, variable, "Items", template_value);
        template_value->own = variable;
    }
    for (size_t i = 0; items && i < items->n; i++) {
        struct template_value *item = template_value_new(call->arena, &item_type);

        template_map_put(call->arena, item, "Key",
                         template_str(call->arena, items->k[i]));
        template_map_put(call->arena, item, "Value",
                         template_strn(call->arena, items->v[i]->s, items->v[i]->len));
        item->own = template_value->own;
        template_map_put(call->arena, template_value, items->k[i], item);
    }
    template_map_done(template_value);
    return template_value;
}

/* Implements nomadVarExists. Returns false if the variable does not exist, instead of
 * waiting for its creation. */
static const struct template_value *fn_nomad_var_exists(struct template_call *call)
{
    const char *path = var_plain_path(call->arena, renderer_text(call->arg[0]));
    const struct nm_value *value =
        *path ? renderer_request(call, RENDERER_VAR_EXISTS, path) : NULL;

    return value && value->b ? &template_true : &template_false;
}

static const struct template_value *fn_nomad_var_list(struct template_call *call)
{
    struct template_value *value = template_value_new(call->arena, &template_t_list);
    const char *prefix = call->n ? renderer_text(call->arg[0]) : "";
    const struct nm_value *v;

    if (call->n > 1) {
        struct template_value all = { .type = &template_t_list,
                                      .v = (const struct template_value **)call->arg,
                                      .n = call->n };
        struct nm_buf buffer = { 0 };

        template_value_write(&buffer, &all);
        template_call_fail(
            call,
            "%s takes either a single \"prefix\" parameter or none for all available "
            "variables; got: %s",
            call->func->name, nm_buf_cstr(&buffer));
        nm_buf_done(&buffer);
        return NULL;
    }
    v = renderer_request(call, RENDERER_VAR_LIST, prefix + (*prefix == '/'));
    for (size_t i = 0; v && i < v->n; i++)
        template_list_add(call->arena, value,
                          var_new_metadata(call->arena, &meta_type, v->v[i]));
    if (!value->n && nm_has_suffix(call->func->name, "Safe"))
        renderer_context(call)->missing = true; /* wait for the first variable */
    return value;
}

/* ---- services ---------------------------------------------------------------------- */

static const struct template_type service_type = {
    .name = "*dependency.NomadService",
    .kind = TEMPLATE_STRUCT,
};
static const struct template_type snippet_type = {
    .name = "*dependency.NomadServicesSnippet",
    .kind = TEMPLATE_STRUCT,
};

static int renderer_compare_text(const void *left, const void *right)
{
    return strcmp((*(const struct template_value *const *)left)->s,
                  (*(const struct template_value *const *)right)->s);
}

struct sort_entry {
    const char *text;
    size_t position; /* keeps the sort stable */
    const struct template_value *value;
};

static int sort_entry_compare(const void *left, const void *right)
{
    const struct sort_entry *a = left, *b = right;
    int order = strcmp(a->text, b->text);

    return order ? order : (a->position > b->position) - (a->position < b->position);
}

/* Sorts a list by the member `by`. Equal items keep their order. */
void renderer_sort_by(struct template_value *list, const char *by)
{
    struct sort_entry *entries = nm_realloc(NULL, list->n + 1, sizeof *entries);

    for (size_t i = 0; i < list->n; i++)
        entries[i] =
            (struct sort_entry){ template_map_get(list->v[i], by)->s, i, list->v[i] };
    qsort(entries, list->n, sizeof *entries, sort_entry_compare);
    for (size_t i = 0; i < list->n; i++)
        list->v[i] = entries[i].value;
    free(entries);
}

static const struct template_type tags_type = { .name = "dependency.ServiceTags",
                                                .kind = TEMPLATE_LIST,
                                                .elem = &template_t_string };

struct template_value *renderer_tags(struct nm_arena *arena, const struct nm_value *value)
{
    const struct nm_value *tags = nm_value_get(value, "Tags");
    struct template_value *template_value = template_value_new(arena, &tags_type);

    for (size_t i = 0; tags && tags->type == NM_LIST && i < tags->n; i++)
        template_list_add(arena, template_value,
                          template_strn(arena, tags->v[i]->s, tags->v[i]->len));
    if (template_value->n)
        qsort(template_value->v, template_value->n, sizeof *template_value->v,
              renderer_compare_text);
    return template_value;
}

static const struct template_value *service_new_instance(struct nm_arena *arena,
                                                         const struct nm_value *value)
{
    static const char *const names[][2] = {
        { "ID", "ID" },           { "Name", "ServiceName" },
        { "Node", "NodeID" },     { "Address", "Address" },
        { "Port", "Port" },       { "Datacenter", "Datacenter" },
        { "Tags", "Tags" },       { "JobID", "JobID" },
        { "AllocID", "AllocID" },
    };
    struct template_value *instance = template_value_new(arena, &service_type);

    for (size_t i = 0; i < NM_COUNT(names); i++) {
        const char *name = names[i][1];
        const struct template_value *member =
            nm_streq(name, "Port") ? template_int(arena, nm_value_get_int(value, name, 0))
            : nm_streq(name, "Tags")
                ? renderer_tags(arena, value)
                : template_str(arena, nm_value_get_str(value, name, ""));

        template_map_put(arena, instance, names[i][0], member);
    }
    return instance;
}

static bool service_has_tag(const struct nm_value *value, const char *tag)
{
    const struct nm_value *tags = nm_value_get(value, "Tags");

    for (size_t i = 0; tags && tags->type == NM_LIST && i < tags->n; i++)
        if (nm_streq(tags->v[i]->s, tag))
            return true;
    return false;
}

/* Parses "[tag.]name[@region]". *ret_tag is "" if there is no tag. Returns NULL if `text`
 * is not a valid name. */
static const char *service_parse_name(struct nm_arena *arena, const char *text,
                                      const char **ret_tag)
{
    const char *dot = memrchr(text, '.', strcspn(text, "@")),
               *name = dot ? dot + 1 : text;

    *ret_tag = dot ? nm_arena_strn(arena, text, (size_t)(dot - text)) : "";
    for (const char *p = text; *p; p++)
        if (!isalnum((unsigned char)*p) && !strchr(p < name ? "-_.=:" : "-_.@", *p))
            return NULL;
    return *name ? name : NULL;
}

/* Returns the instances of a service. With the arguments <count> <key> <service>, returns
 * a stable selection of `count` instances. */
static const struct template_value *fn_nomad_service(struct template_call *call)
{
    const struct template_value *last = call->n ? call->arg[call->n - 1] : NULL;
    struct template_value *value = template_value_new(call->arena, &template_t_list);
    const struct nm_value *v;
    const char *name, *tag;

    if (call->n != 1 && call->n != 3)
        return template_call_fail(
            call, "expected arguments <count> <key> <service> or <service>");
    if (call->n == 3 && call->arg[0]->type->kind != TEMPLATE_INT)
        return template_call_fail(call, "expected integer for <count> argument");
    if (call->n == 3 && call->arg[1]->type->kind != TEMPLATE_STRING)
        return template_call_fail(call, "expected string for <key> argument");
    if (last->type->kind != TEMPLATE_STRING)
        return template_call_fail(call, "expected string for <service> argument");
    name = service_parse_name(call->arena, last->s, &tag);
    if (!name)
        return template_call_fail(call, "nomad.service: invalid format: \"%s\"", last->s);
    if (call->n == 3)
        name = nm_arena_printf(call->arena, "%lld|%s\n%s", (long long)call->arg[0]->i,
                               call->arg[1]->s, name);
    v = renderer_request(call, RENDERER_SERVICE, name);
    for (size_t i = 0; v && i < v->n; i++)
        if (!*tag || service_has_tag(v->v[i], tag))
            template_list_add(call->arena, value,
                              service_new_instance(call->arena, v->v[i]));
    return value;
}

static const struct template_value *fn_nomad_services(struct template_call *call)
{
    const struct nm_value *value = renderer_request(
        call, RENDERER_SERVICES, call->n ? renderer_text(call->arg[0]) : "");
    struct template_value *l = template_value_new(call->arena, &template_t_list);

    for (size_t i = 0; value && i < value->n; i++) {
        struct template_value *s = template_value_new(call->arena, &snippet_type);

        template_map_put(
            call->arena, s, "Name",
            template_str(call->arena, nm_value_get_str(value->v[i], "Name", "")));
        template_map_put(call->arena, s, "Tags", renderer_tags(call->arena, value->v[i]));
        template_list_add(call->arena, l, s);
    }
    renderer_sort_by(l, "Name");
    return l;
}

/* ---- all functions ----------------------------------------------------------------- */

static const struct template_func functions[] = {
    /* No configuration lets a template run programs or write files of the node. */
    { "plugin", "a*", template_call_disabled },
    { "writeToFile", "a*", template_call_disabled },
    { "env", "s", fn_env },
    { "mustEnv", "s", fn_must_env },
    { "envOrDefault", "ss", fn_env_or_default },
    { "file", "s", fn_file },
    { "sockaddr", "s*", fn_sockaddr },
    { "nomadVar", "s", fn_nomad_var },
    { "nomadVarExists", "s", fn_nomad_var_exists },
    { "nomadVarList", "a*", fn_nomad_var_list },
    { "nomadVarListSafe", "a*", fn_nomad_var_list },
    { "nomadService", "a*", fn_nomad_service },
    { "nomadServices", "a*", fn_nomad_services },
    { "key", "s", renderer_key },
    { "keyExists", "s", renderer_key_exists },
    { "keyOrDefault", "ss", renderer_key_or_default },
    { "ls", "s", renderer_ls },
    { "safeLs", "s", renderer_safe_ls },
    { "tree", "s", renderer_tree },
    { "safeTree", "s", renderer_safe_tree },
    { "explode", "a", renderer_explode },
    { "byKey", "a", renderer_by_key },
    { "byMeta", "sa", renderer_by_meta },
    { "service", "s*", renderer_service },
    { "connect", "s*", renderer_connect },
    { "services", "s*", renderer_services },
    { "node", "s*", renderer_node },
    { "nodes", "s*", renderer_nodes },
    { "datacenters", "b*", renderer_datacenters },
    { "caRoots", "", renderer_ca_roots },
    { "caLeaf", "s", renderer_ca_leaf },
    { "secret", "a*", renderer_secret },
    { "secrets", "a*", renderer_secrets },
    { "pkiCert", "a*", renderer_pki_cert },
};

static const struct template_func plugin_function = { RENDERER_PLUGIN_PREFIX, "s",
                                                      renderer_plugin_function };

static const char *const denied[] = { "executeTemplate", "plugin", "writeToFile" };

/* The function libraries and the context for parsing and rendering one template. Do not
 * move this struct until the rendering ends. */
struct template_read {
    struct template_context x;
    struct template_lib own, library, sprig;
    struct template_options opt;
};

static int renderer_parse(struct template_read *read, const char *source,
                          const struct renderer_options *options,
                          const struct renderer_io *io, struct nm_arena *arena,
                          struct template_set **ret, struct nm_error *reterr)
{
    read->x = (struct template_context){
        .io = io,
        .versioned_secrets = source_names_versioned_data(source),
        .old_secrets = strstr(source, ".Data.") && !strstr(source, ".Data.data") &&
                       !strstr(source, ".Data.metadata")
    };
    read->sprig = (struct template_lib){ .funcs = template_sprig, .n = template_sprig_n };
    read->library = (struct template_lib){ .funcs = template_library,
                                           .n = template_library_n,
                                           .next = &read->sprig };
    read->own = (struct template_lib){ .funcs = functions,
                                       .n = NM_COUNT(functions),
                                       .by_prefix = &plugin_function,
                                       .ctx = &read->x,
                                       .next = &read->library };
    read->opt = (struct template_options){
        .name = nm_s(options->name),
        .left = options->left,
        .right = options->right,
        .missing = options->error_on_missing_key ? TEMPLATE_MISSING_ERROR
                                                 : TEMPLATE_MISSING_ZERO,
        .libs = &read->own,
        .deny = options->deny ? options->deny->v : denied,
        .deny_n = options->deny ? options->deny->n : NM_COUNT(denied),
        .now_ns = io->now_ns,
        .random = io->random,
        .usage = options->usage,
        .comparisons_left = options->comparisons_left,
    };
    return template_parse(source, strlen(source), &read->opt, arena, ret, reterr);
}

static void renderer_note_read(const struct renderer_io *io,
                               const struct template_func *func, const char *text)
{
    _cleanup_(nm_buf_done) struct nm_buf key = { 0 };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *path = var_plain_path(arena, text);

    if ((func->fn == fn_nomad_var || func->fn == fn_nomad_var_exists) && *path)
        io->note_read(io->arg, RENDERER_VAR, path);
    else if (renderer_make_probe_key(func, text, &key))
        io->note_read(io->arg, RENDERER_CATALOG, nm_buf_cstr(&key));
}

static int renderer_check_literal(const struct template_func *func, const char *text,
                                  void *ctx, struct nm_error *reterr)
{
    /* Without io->data, these functions only parse their arguments. */
    static const char *const lookups[] = { "nomadVar",     "nomadVarExists",
                                           "nomadVarList", "nomadVarListSafe",
                                           "nomadService", "nomadServices",
                                           "key",          "keyExists",
                                           "keyOrDefault", "ls",
                                           "safeLs",       "tree",
                                           "safeTree",     "service",
                                           "connect",      "services",
                                           "node",         "nodes" };
    const struct template_context *context = ctx;
    bool reads_secret = func->fn == renderer_secret || func->fn == renderer_secrets ||
                        func->fn == renderer_pki_cert;

    if (!context) /* Only the functions of this module have a context, and read data. */
        return 0;
    if (context->io->note_read)
        renderer_note_read(context->io, func, text);
    if (nm_is_one_of(func->name, lookups, NM_COUNT(lookups)))
        return !context->io->data;
    if (!reads_secret || !*text || !context->io->check_secret)
        return 0;
    return context->io->check_secret(context->io->arg, text + (*text == '/'), reterr);
}

int renderer_check(const char *source, const struct renderer_options *options,
                   const struct renderer_io *io, struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct template_read with;
    struct template_set *set;
    int code = renderer_parse(&with, source, options, io, arena, &set, reterr);
    bool is_certain = false;
    unsigned line = 0;

    if (code == -E2BIG) /* The rendering reports the errors of this template. */
        return 0;
    if (code == 0 && options->is_env)
        line =
            envfile_find_invalid_line(source, options->left, options->right, &is_certain);
    if (is_certain)
        return nm_fail(reterr, NM_EINVALID,
                       "line %u is invalid with env = true; write lines of the form "
                       "NAME=value, and close each quote in its line",
                       line);
    return code < 0 ? code : template_check_calls(set, renderer_check_literal, reterr);
}

bool renderer_can_set(const char *source, const struct renderer_options *options,
                      const char *name)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const struct renderer_io io = { 0 };
    struct template_read with;
    struct template_set *set;

    return renderer_parse(&with, source, options, &io, arena, &set, NM_UNREAD) < 0 ||
           envfile_can_set(set, name);
}

/* Removes the reason from the two errors of template/exec.c that quote values. A search
 * for the secrets would miss those that the template has converted. */
static void error_hide_values(struct nm_error *error)
{
    static const char call[] = ">: error calling ", range[] = ">: range can't iterate";
    char *in_call = nm_find_text(error->what, call),
         *in_range = nm_find_text(error->what, range);
    char *end = NULL;

    if (in_range && (!in_call || in_range < in_call))
        end = in_range + strlen(range);
    else if (in_call)
        end = strchr(in_call + strlen(call), ':');
    if (end)
        snprintf(end, sizeof error->what - (size_t)(end - error->what),
                 ": the details can contain secrets, so \"driver.hardened\" hides them");
}

int renderer_run(const char *source, const struct renderer_options *options,
                 const struct renderer_io *io, struct nm_arena *arena, struct nm_buf *out,
                 bool *ret_missing, struct nm_error *reterr)
{
    struct template_read with;
    struct template_set *set;
    struct nm_error error = { 0 };
    int r = renderer_parse(&with, source, options, io, arena, &set, &error);

    *ret_missing = false;
    if (r < 0)
        return nm_fail(reterr, r, "(dynamic): parse: %s", error.what);
    r = template_execute(set, NULL, arena, out, &error);
    *ret_missing = with.x.missing;
    if (r < 0 && options->hides_secrets && with.x.has_read_secret)
        error_hide_values(&error);
    return r < 0 ? nm_fail(reterr, r, "(dynamic): execute: %s", error.what) : 0;
}
