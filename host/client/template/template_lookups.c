/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the template functions that read from catalogs: keys, services, nodes, and
 * certificates of the service mesh.
 *
 * Each function requests a key of template_catalog.h. The answer is JSON, or null if
 * the object does not exist. Lists are sorted, independent of the catalog's order. */
#include <ctype.h>

#include "base/text/strings.h"
#include "base/text/url.h"
#include "client/client.h"
#include "client/template/template_functions.h"

/* ---- requests ---------------------------------------------------------------------- */

/* The parts of "[tag.]name[?k=v&...][@datacenter][~near][|status,...]". */
struct service_query {
    const char *name, *tag, *query, *dc, *near_node, *filter;
};

static bool text_has_only(const char *text, const char *more)
{
    for (; *text; text++)
        if (!isalnum((unsigned char)*text) && *text != '_' && !strchr(more, *text))
            return false;
    return true;
}

/* Cuts `text` at the last `mark`, and returns the text after it; "" if there is none. */
static const char *text_split_last(char *text, char mark)
{
    char *at = strrchr(text, mark);

    if (!at)
        return "";
    *at = '\0';
    return at + 1;
}

static bool question_parse(struct nm_arena *arena, const char *text, bool service,
                           struct service_query *query)
{
    char *s = nm_arena_str(arena, text), *dot;

    query->filter = service ? text_split_last(s, '|') : "";
    query->near_node = service ? text_split_last(s, '~') : "";
    query->dc = text_split_last(s, '@');
    query->query = text_split_last(s, '?');
    query->name = s;
    query->tag = "";
    dot = service ? strrchr(s, '.') : NULL;
    if (dot) {
        *dot = '\0';
        query->tag = s;
        query->name = dot + 1;
    }
    return (*query->name || !service) && text_has_only(query->dc, ".-") &&
           text_has_only(query->near_node, ".-") && text_has_only(query->filter, ",") &&
           text_has_only(query->query, "-=&") &&
           (!service ||
            (text_has_only(query->name, "-") && text_has_only(query->tag, "=:.-")));
}

static void url_add_parameter(struct nm_buf *buffer, const char *key, const char *value)
{
    nm_buf_printf(buffer, "%c%s=", memchr(buffer->p, '?', buffer->n) ? '&' : '?', key);
    nm_url_put_part(buffer, value);
}

/* Adds the parameters of `query` to the URL. Returns false if a parameter is not
 * supported.
 */
static bool question_add_parameters(struct template_call *call, struct nm_buf *buffer,
                                    const char *who, const struct service_query *query)
{
    static const char *const known[] = { "ns", "peer", "partition", "sameness-group" };
    char *at = nm_arena_str(call->arena, query->query);

    for (char *pair; *query->query && (pair = strsep(&at, "&"));) {
        const char *key = strsep(&pair, "=");
        size_t i = 0;

        while (i < NM_COUNT(known) && strcmp(known[i], key) != 0)
            i++;
        if (i == NM_COUNT(known))
            return template_call_fail(
                call,
                "%s: invalid query parameter key \"%s\" in query \"%s\": supported keys: "
                "ns,peer,partition,sameness-group",
                who, key, query->query);
        url_add_parameter(buffer, key, nm_s(pair));
    }
    if (*query->dc)
        url_add_parameter(buffer, "dc", query->dc);
    return true;
}

/* Returns the answer for a key, or NULL if it has not arrived yet. */
static const struct nm_value *lookup_request(struct template_call *call,
                                             struct nm_buf *path)
{
    const struct nm_value *value =
        renderer_request(call, RENDERER_CATALOG, nm_buf_cstr(path));

    nm_buf_done(path);
    return value;
}

/* Requests `path` followed by `name` ("": none) from the datacenter `at`. */
static const struct nm_value *lookup_request_name(struct template_call *call,
                                                  const char *path, const char *name,
                                                  const char *at)
{
    struct nm_buf buffer = { 0 };
    struct service_query query = { .query = "", .dc = at };

    nm_buf_puts(&buffer, path);
    nm_url_put_part(&buffer, name);
    question_add_parameters(call, &buffer, "", &query);
    return lookup_request(call, &buffer);
}

static const char *argument_datacenter(const struct template_call *call, size_t index)
{
    const char *text = call->n > index ? call->arg[index]->s : "";

    return *text == '@' ? text + 1 : text;
}

/* ---- keys -------------------------------------------------------------------------- */

static const struct template_type pair_type = { .name = "*dependency.KeyPair",
                                                .kind = TEMPLATE_STRUCT };
static const struct template_type pairs_type = { .name = "[]*dependency.KeyPair",
                                                 .kind = TEMPLATE_LIST,
                                                 .elem = &pair_type };

static const struct template_value *kv_decode_value(struct nm_arena *arena,
                                                    const struct nm_value *pair)
{
    const struct nm_value *value = nm_value_get(pair, "Value");
    const struct template_value *template_value = &template_empty;
    struct nm_buf buffer = { 0 };

    if (value && value->type == NM_STRING &&
        nm_unbase64(&buffer, value->s, value->len, false) >= 0)
        template_value =
            template_strn(arena, buffer.n ? (const char *)buffer.p : "", buffer.n);
    nm_buf_done(&buffer);
    return template_value;
}

/* A catalog answers a path with repeated slashes with a redirect to this form. */
static const char *path_merge_slashes(struct nm_arena *arena, const char *path)
{
    char *merged = nm_arena_str(arena, path), *end = merged;

    for (; *path; path++)
        if (*path != '/' || (end > merged && end[-1] != '/'))
            *end++ = *path;
    *end = '\0';
    return merged;
}

/* Requests a key from the catalog. Returns false if the function's argument is
 * invalid. *ret is NULL until there is an answer. */
static bool kv_request(struct template_call *call, const char *who, bool is_list,
                       const struct nm_value **ret)
{
    static const struct nm_value no_pairs = { .type = NM_LIST };
    const char *text = call->arg[0]->s;
    struct service_query query;
    struct nm_buf buffer = { 0 };

    /* A path that is computed from other keys can be "/" until these have arrived. */
    if (!question_parse(call->arena, *text == '/' ? text + 1 : text, false, &query) ||
        (!*query.name && *text != '/'))
        return template_call_fail(call, "%s: invalid format: \"%s\"", who, text);
    query.name = path_merge_slashes(call->arena, query.name);
    if (!*query.name && !is_list) {
        *ret = &no_pairs;
        return true;
    }
    nm_buf_puts(&buffer, is_list ? "kv.list:" : "kv.block:");
    nm_url_put_path(&buffer, query.name);
    if (!question_add_parameters(call, &buffer, who, &query)) {
        nm_buf_done(&buffer);
        return false;
    }
    *ret = lookup_request(call, &buffer);
    return true;
}

static const struct nm_value *list_first(const struct nm_value *value)
{
    return value && value->type == NM_LIST && value->n ? value->v[0] : NULL;
}

const struct template_value *renderer_key(struct template_call *call)
{
    const struct nm_value *value;

    if (!call->arg[0]->len)
        return &template_empty;
    if (!kv_request(call, "kv.get", false, &value))
        return NULL;
    if (value && !list_first(value))
        renderer_set_missing(call); /* wait until the key exists */
    return list_first(value) ? kv_decode_value(call->arena, list_first(value))
                             : &template_empty;
}

const struct template_value *renderer_key_exists(struct template_call *call)
{
    const struct nm_value *value = NULL;

    if (call->arg[0]->len && !kv_request(call, "kv.exists", false, &value))
        return NULL;
    return template_bool(list_first(value) != NULL);
}

const struct template_value *renderer_key_or_default(struct template_call *call)
{
    const struct template_value *value = &template_empty;
    const struct nm_value *v = NULL;

    if (call->arg[0]->len && !kv_request(call, "kv.get", false, &v))
        return NULL;
    if (list_first(v))
        value = kv_decode_value(call->arena, list_first(v));
    return value->len ? value : call->arg[1];
}

static const struct template_value *kv_new_pair(struct nm_arena *arena,
                                                const struct nm_value *value,
                                                const char *path, const char *key)
{
    static const char *const numbers[] = { "CreateIndex", "ModifyIndex", "LockIndex",
                                           "Flags" };
    struct template_value *template_value = template_value_new(arena, &pair_type);

    template_map_put(arena, template_value, "Path", template_str(arena, path));
    template_map_put(arena, template_value, "Key", template_str(arena, key));
    template_map_put(arena, template_value, "Value", kv_decode_value(arena, value));
    for (size_t i = 0; i < NM_COUNT(numbers); i++)
        template_map_put(
            arena, template_value, numbers[i],
            template_uint(arena, (uint64_t)nm_value_get_int(value, numbers[i], 0)));
    template_map_put(arena, template_value, "Session",
                     template_str(arena, nm_value_get_str(value, "Session", "")));
    return template_value;
}

/* Returns the key-value pairs below a prefix, without the entries for folders. If `only`
 * is true, excludes pairs in subfolders. If `safe` is true, waits until at least one pair
 * exists. */
static const struct template_value *kv_list_pairs(struct template_call *call, bool only,
                                                  bool safe)
{
    struct template_value *value = template_value_new(call->arena, &pairs_type);
    const struct nm_value *v = NULL;
    const char *prefix = call->arg[0]->s;
    size_t n;

    prefix += *prefix == '/';
    n = strcspn(prefix, "?@");
    if (call->arg[0]->len && !kv_request(call, "kv.list", true, &v))
        return NULL;
    for (size_t i = 0; v && v->type == NM_LIST && i < v->n; i++) {
        const char *path = nm_value_get_str(v->v[i], "Key", ""), *key = path;

        if (!strncmp(path, prefix, n))
            key += n;
        key += *key == '/';
        if (*key && !nm_has_suffix(key, "/") && !(only && strchr(key, '/')))
            template_list_add(call->arena, value,
                              kv_new_pair(call->arena, v->v[i], path, key));
    }
    if (safe && v && !value->n)
        renderer_set_missing(call);
    return value;
}

const struct template_value *renderer_ls(struct template_call *call)
{
    return kv_list_pairs(call, true, false);
}
const struct template_value *renderer_safe_ls(struct template_call *call)
{
    return kv_list_pairs(call, true, true);
}
const struct template_value *renderer_tree(struct template_call *call)
{
    return kv_list_pairs(call, false, false);
}
const struct template_value *renderer_safe_tree(struct template_call *call)
{
    return kv_list_pairs(call, false, true);
}

static const struct template_value *kv_check_pairs(struct template_call *call)
{
    return call->arg[0]->type == &pairs_type
               ? call->arg[0]
               : template_call_fail(
                     call, "wrong type for value; expected []*dependency.KeyPair; got %s",
                     call->arg[0]->type->name);
}

/* Converts key-value pairs to nested maps, by splitting their keys at each "/". */
const struct template_value *renderer_explode(struct template_call *call)
{
    struct template_value *top = template_value_new(call->arena, &template_t_map);
    const struct template_value *l = kv_check_pairs(call);

    for (size_t i = 0; l && i < l->n; i++) {
        char *at = nm_arena_str(call->arena, template_map_get(l->v[i], "Key")->s);
        struct template_value *m = top;

        for (char *part; (part = strsep(&at, "/"));) {
            const struct template_value *next =
                at ? template_map_get(m, part) : template_map_get(l->v[i], "Value");

            if (at && next && next->type != &template_t_map)
                return template_call_fail(
                    call, "explode: \"%s\" is both a key and a folder", part);
            if (!next)
                next = template_value_new(call->arena, &template_t_map);
            if (!template_call_map_set(call, m, template_str(call->arena, part), next))
                return NULL;
            m = (struct template_value *)(uintptr_t)next;
        }
    }
    return l ? top : NULL;
}

/* Groups key-value pairs by the first folder in their keys. Returns a map from each
 * folder to a map of its pairs. */
const struct template_value *renderer_by_key(struct template_call *call)
{
    static const struct template_type inner = { .name = "map[string]*dependency.KeyPair",
                                                .kind = TEMPLATE_MAP,
                                                .elem = &pair_type };
    static const struct template_type outer = {
        .name = "map[string]map[string]*dependency.KeyPair",
        .kind = TEMPLATE_MAP,
        .elem = &inner
    };
    struct template_value *top = template_value_new(call->arena, &outer), *m;
    const struct template_value *l = kv_check_pairs(call);

    for (size_t i = 0; l && i < l->n; i++) {
        char *folder = nm_arena_str(call->arena, template_map_get(l->v[i], "Key")->s),
             *slash = strchr(folder, '/');
        struct template_value *p;

        if (!slash)
            continue;
        *slash = '\0';
        m = (struct template_value *)(uintptr_t)template_map_get(top, folder);
        if (!m) {
            m = template_value_new(call->arena, &inner);
            if (!template_call_map_set(call, top, template_str(call->arena, folder), m))
                return NULL;
        }
        p = template_value_new(call->arena, &pair_type);
        for (size_t k = 0; k < l->v[i]->n; k++)
            template_map_put(call->arena, p, l->v[i]->k[k]->s,
                             nm_streq(l->v[i]->k[k]->s, "Key")
                                 ? template_str(call->arena, slash + 1)
                                 : l->v[i]->v[k]);
        if (!template_call_map_set(call, m, template_str(call->arena, slash + 1), p))
            return NULL;
    }
    return l ? top : NULL;
}

/* ---- services ---------------------------------------------------------------------- */

static const struct template_type service_type = { .name = "*dependency.HealthService",
                                                   .kind = TEMPLATE_STRUCT };
static const struct template_type services_type = { .name = "[]*dependency.HealthService",
                                                    .kind = TEMPLATE_LIST,
                                                    .elem = &service_type };

static const struct template_value *value_string_map(struct nm_arena *arena,
                                                     const struct nm_value *value)
{
    struct template_value *template_value =
        template_value_new(arena, &template_t_string_map);

    for (size_t i = 0; value && value->type == NM_MAP && i < value->n; i++)
        if (value->v[i]->type == NM_STRING)
            template_map_put(arena, template_value, value->k[i],
                             template_strn(arena, value->v[i]->s, value->v[i]->len));
    template_map_done(template_value);
    return template_value;
}

static const struct template_value *
value_member(struct nm_arena *arena, const struct nm_value *value, const char *name)
{
    return template_str(arena, nm_value_get_str(value, name, ""));
}

static bool value_member_is_true(const struct nm_value *value, const char *name)
{
    const struct nm_value *m = nm_value_get(value, name);

    return m && m->type == NM_BOOL && m->b;
}

/* Returns the worse one of `worst` and the status of a check. Maintenance is worse than
 * critical. */
static const char *health_add_status(const char *worst, const char *id,
                                     const char *status)
{
    static const char *const levels[] = { "maintenance", "critical", "warning" };

    if (nm_streq(id, "_node_maintenance") || nm_has_prefix(id, "_service_maintenance:"))
        status = "maintenance";
    for (size_t i = 0; i < NM_COUNT(levels); i++)
        if (nm_streq(levels[i], worst) || nm_streq(levels[i], status))
            return levels[i];
    return "passing";
}

static const char *health_worst_status(const struct nm_value *checks)
{
    const char *worst = "passing";

    for (size_t i = 0; checks && checks->type == NM_LIST && i < checks->n; i++)
        worst = health_add_status(worst, nm_value_get_str(checks->v[i], "CheckID", ""),
                                  nm_value_get_str(checks->v[i], "Status", ""));
    return worst;
}

static const struct template_value *checks_aggregate_status(struct template_call *call)
{
    const struct template_value *checks = call->arg[0];
    const char *worst = "passing";

    for (size_t i = 0; i < checks->n; i++) {
        const struct template_value *id = template_map_get(checks->v[i], "CheckID"),
                                    *status = template_map_get(checks->v[i], "Status");

        worst = health_add_status(worst, id ? id->s : "", status ? status->s : "");
    }
    return template_str(call->arena, worst);
}

static const struct template_value *service_weights(struct nm_arena *arena,
                                                    const struct nm_value *value)
{
    static const struct template_type type = { .name = "api.AgentWeights",
                                               .kind = TEMPLATE_STRUCT };
    struct template_value *template_value = template_value_new(arena, &type);

    template_map_put(arena, template_value, "Passing",
                     template_int(arena, nm_value_get_int(value, "Passing", 1)));
    template_map_put(arena, template_value, "Warning",
                     template_int(arena, nm_value_get_int(value, "Warning", 1)));
    return template_value;
}

/* Returns a map from tags to addresses, each with an Address and a Port. */
static const struct template_value *service_addresses(struct nm_arena *arena,
                                                      const struct nm_value *value)
{
    static const struct template_type one = { .name = "api.ServiceAddress",
                                              .kind = TEMPLATE_STRUCT };
    static const struct template_type all = { .name = "map[string]api.ServiceAddress",
                                              .kind = TEMPLATE_MAP,
                                              .elem = &one };
    struct template_value *m = template_value_new(arena, &all);

    for (size_t i = 0; value && value->type == NM_MAP && i < value->n; i++) {
        struct template_value *x = template_value_new(arena, &one);

        template_map_put(arena, x, "Address",
                         value_member(arena, value->v[i], "Address"));
        template_map_put(arena, x, "Port",
                         template_int(arena, nm_value_get_int(value->v[i], "Port", 0)));
        template_map_put(arena, m, value->k[i], x);
    }
    template_map_done(m);
    return m;
}

static const struct template_value *health_checks(struct nm_arena *arena,
                                                  const struct nm_value *value)
{
    static const char *const texts[] = { "Node",  "CheckID",   "Name",      "Status",
                                         "Notes", "Output",    "ServiceID", "ServiceName",
                                         "Type",  "Namespace", "Partition", "PeerName" };
    static const struct template_type one = { .name = "*api.HealthCheck",
                                              .kind = TEMPLATE_STRUCT };
    static const struct template_func methods[] = {
        { "AggregatedStatus", "", checks_aggregate_status },
    };
    static const struct template_type all = { .name = "api.HealthChecks",
                                              .kind = TEMPLATE_LIST,
                                              .methods = methods,
                                              .n = NM_COUNT(methods),
                                              .elem = &one };
    struct template_value *l = template_value_new(arena, &all);

    for (size_t i = 0; value && value->type == NM_LIST && i < value->n; i++) {
        const struct nm_value *check = value->v[i];
        const struct nm_value *tags = nm_value_get(check, "ServiceTags");
        struct nm_value *as = nm_value_map(arena);
        struct template_value *x = template_value_new(arena, &one);

        for (size_t k = 0; k < NM_COUNT(texts); k++)
            template_map_put(arena, x, texts[k], value_member(arena, check, texts[k]));
        if (tags)
            nm_value_put(arena, as, "Tags", (struct nm_value *)(uintptr_t)tags);
        template_map_put(arena, x, "ServiceTags", renderer_tags(arena, as));
        template_map_put(arena, x, "ExposedPort",
                         template_int(arena, nm_value_get_int(check, "ExposedPort", 0)));
        template_list_add(arena, l, x);
    }
    return l;
}

static const struct template_value *
health_service(struct nm_arena *arena, const struct nm_value *entry, const char *status)
{
    const struct nm_value *node = nm_value_get(entry, "Node"),
                          *value = nm_value_get(entry, "Service");
    const char *address = nm_value_get_str(value, "Address", "");
    struct template_value *template_value = template_value_new(arena, &service_type);

    template_map_put(arena, template_value, "Node", value_member(arena, node, "Node"));
    template_map_put(arena, template_value, "NodeID", value_member(arena, node, "ID"));
    template_map_put(arena, template_value, "NodeAddress",
                     value_member(arena, node, "Address"));
    template_map_put(arena, template_value, "NodeDatacenter",
                     value_member(arena, node, "Datacenter"));
    template_map_put(arena, template_value, "NodeTaggedAddresses",
                     value_string_map(arena, nm_value_get(node, "TaggedAddresses")));
    template_map_put(arena, template_value, "NodeMeta",
                     value_string_map(arena, nm_value_get(node, "Meta")));
    template_map_put(arena, template_value, "ServiceMeta",
                     value_string_map(arena, nm_value_get(value, "Meta")));
    template_map_put(arena, template_value, "Address",
                     *address ? template_str(arena, address)
                              : value_member(arena, node, "Address"));
    template_map_put(arena, template_value, "ServiceTaggedAddresses",
                     service_addresses(arena, nm_value_get(value, "TaggedAddresses")));
    template_map_put(arena, template_value, "ID", value_member(arena, value, "ID"));
    template_map_put(arena, template_value, "Name",
                     value_member(arena, value, "Service"));
    template_map_put(arena, template_value, "Tags", renderer_tags(arena, value));
    template_map_put(arena, template_value, "Checks",
                     health_checks(arena, nm_value_get(entry, "Checks")));
    template_map_put(arena, template_value, "Status", template_str(arena, status));
    template_map_put(arena, template_value, "Port",
                     template_int(arena, nm_value_get_int(value, "Port", 0)));
    template_map_put(arena, template_value, "Weights",
                     service_weights(arena, nm_value_get(value, "Weights")));
    return template_value;
}

#define HEALTH_FILTER_BYTES_MAX 256 /* a filter is parsed again for each instance */

/* Parses a comma-separated filter of health statuses. Returns the first unknown word, or
 * NULL. Sets *ret_in to true if the filter accepts `status`. */
static const char *health_check_filter(struct nm_arena *arena, const char *filter,
                                       const char *status, bool *ret_in)
{
    static const char known[] = " any passing warning critical maintenance ";
    char *at = nm_arena_str(arena, filter);

    *ret_in = !*filter && nm_streq(nm_s(status), "passing");
    for (char *word; *filter && (word = strsep(&at, ","));) {
        if (*word && !nm_find_text(known, nm_arena_printf(arena, " %s ", word)))
            return word;
        *ret_in |= nm_streq(word, "any") || (status && nm_streq(word, status));
    }
    return NULL;
}

static const struct template_value *health_list_services(struct template_call *call,
                                                         const char *kind)
{
    struct template_value *value = template_value_new(call->arena, &services_type);
    _cleanup_(nm_buf_done) struct nm_buf joined = { 0 };
    const char *text, *invalid;
    const struct nm_value *v;
    struct service_query query;
    struct nm_buf buffer = { 0 };
    bool in;

    for (size_t i = 0; i < call->n; i++) {
        if (!template_call_reserve(call, joined.n + call->arg[i]->len))
            return NULL;
        nm_buf_printf(&joined, "%s%s", i ? "|" : "", call->arg[i]->s);
    }
    text = nm_arena_str(call->arena, nm_buf_cstr(&joined));
    if (!*text)
        return value;
    if (!question_parse(call->arena, text, true, &query))
        return template_call_fail(call, "health.service: invalid format: \"%s\"", text);
    if (strlen(query.filter) > HEALTH_FILTER_BYTES_MAX)
        return template_call_fail(call,
                                  "health.service: the filter is longer than %d bytes",
                                  HEALTH_FILTER_BYTES_MAX);
    invalid = health_check_filter(call->arena, query.filter, NULL, &in);
    if (invalid)
        return template_call_fail(
            call, "health.service: invalid filter: \"%s\" in \"%s\"", invalid, text);
    nm_buf_printf(&buffer, "health.%s:", kind);
    nm_url_put_part(&buffer, query.name);
    if (!question_add_parameters(call, &buffer, "health.service", &query)) {
        nm_buf_done(&buffer);
        return NULL;
    }
    if (*query.near_node)
        url_add_parameter(&buffer, "near", query.near_node);
    if (*query.tag)
        url_add_parameter(&buffer, "tag", query.tag);
    if (!*query.filter || nm_streq(query.filter, "passing"))
        url_add_parameter(&buffer, "passing", "1");
    v = lookup_request(call, &buffer);
    for (size_t i = 0; v && v->type == NM_LIST && i < v->n; i++) {
        const char *status = health_worst_status(nm_value_get(v->v[i], "Checks"));

        health_check_filter(call->arena, query.filter, status, &in);
        if (in)
            template_list_add(call->arena, value,
                              health_service(call->arena, v->v[i], status));
    }
    if (!*query.near_node) {
        renderer_sort_by(value, "ID");
        renderer_sort_by(value, "Node");
    }
    return value;
}

const struct template_value *renderer_service(struct template_call *call)
{
    return health_list_services(call, "service");
}
const struct template_value *renderer_connect(struct template_call *call)
{
    return health_list_services(call, "connect");
}

/* Appends one part of a group's name: a value of the service's metadata. "name|int" adds
 * leading zeros, so that numbers are sorted. */
static bool group_add_name_part(struct template_call *call,
                                const struct template_value *meta, const char *name,
                                struct nm_buf *buffer)
{
    bool number = nm_has_suffix(name, "|int");
    const char *real = number ? nm_arena_strn(call->arena, name, strlen(name) - 4) : name;
    const struct template_value *value = template_map_get(meta, real);
    const char *text = value && value->len ? value->s
                       : number            ? "0"
                                : nm_arena_printf(call->arena, "_no_%s_", real);
    int64_t i;

    if (number && nm_parse_i64(text, &i) < 0)
        return template_call_fail(
            call,
            "cannot parse %s as number : strconv.Atoi: parsing \"%s\": invalid syntax",
            text, text);
    if (number)
        text = nm_arena_printf(call->arena, "%05lld", (long long)i);
    for (; *text; text++)
        nm_buf_putc(buffer, isalnum((unsigned char)*text) || *text == '_' || *text == '-'
                                ? *text
                                : '_');
    return true;
}

const struct template_value *renderer_by_meta(struct template_call *call)
{
    static const struct template_type groups = {
        .name = "map[string][]*dependency.HealthService",
        .kind = TEMPLATE_MAP,
        .elem = &services_type
    };
    struct template_value *top = template_value_new(call->arena, &groups), *value;
    const struct template_value *in = call->arg[1];

    if (in->type != &services_type)
        return template_call_fail(
            call, "wrong type for value; expected []*dependency.HealthService; got %s",
            in->type->name);
    for (size_t i = 0; i < in->n; i++) {
        _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };
        char *at = nm_arena_str(call->arena, call->arg[0]->s);

        for (char *name; (name = strsep(&at, ","));) {
            if (!group_add_name_part(call, template_map_get(in->v[i], "ServiceMeta"),
                                     name, &buffer))
                return NULL;
            nm_buf_puts(&buffer, at ? "_" : "");
            if (!template_call_reserve(call, buffer.n) ||
                !template_call_has_time(call, strlen(name)))
                return NULL;
        }
        value = (struct template_value *)(uintptr_t)template_map_get(
            top, nm_buf_cstr(&buffer));
        if (!value) {
            value = template_value_new(call->arena, &services_type);
            if (!template_call_map_set(
                    call, top, template_str(call->arena, nm_buf_cstr(&buffer)), value))
                return NULL;
        }
        template_list_add(call->arena, value, in->v[i]);
    }
    return top;
}

/* ---- catalog ----------------------------------------------------------------------- */

static const struct template_type node_type = { .name = "*dependency.Node",
                                                .kind = TEMPLATE_STRUCT };

const struct template_value *renderer_services(struct template_call *call)
{
    static const struct template_type snippet = { .name = "*dependency.CatalogSnippet",
                                                  .kind = TEMPLATE_STRUCT };
    const struct nm_value *value =
        lookup_request_name(call, "catalog.services:", "", argument_datacenter(call, 0));
    struct template_value *l = template_value_new(call->arena, &template_t_list);

    for (size_t i = 0; value && value->type == NM_MAP && i < value->n; i++) {
        struct nm_value *as = nm_value_map(call->arena);
        struct template_value *s = template_value_new(call->arena, &snippet);

        nm_value_put(call->arena, as, "Tags", value->v[i]);
        template_map_put(call->arena, s, "Name", template_str(call->arena, value->k[i]));
        template_map_put(call->arena, s, "Tags", renderer_tags(call->arena, as));
        template_list_add(call->arena, l, s);
    }
    renderer_sort_by(l, "Name");
    return l;
}

static const struct template_value *catalog_new_node(struct nm_arena *arena,
                                                     const struct nm_value *value)
{
    static const char *const texts[] = { "ID", "Node", "Address", "Datacenter" };
    struct template_value *template_value = template_value_new(arena, &node_type);

    for (size_t i = 0; i < NM_COUNT(texts); i++)
        template_map_put(arena, template_value, texts[i],
                         value_member(arena, value, texts[i]));
    template_map_put(arena, template_value, "TaggedAddresses",
                     value_string_map(arena, nm_value_get(value, "TaggedAddresses")));
    template_map_put(arena, template_value, "Meta",
                     value_string_map(arena, nm_value_get(value, "Meta")));
    return template_value;
}

const struct template_value *renderer_nodes(struct template_call *call)
{
    const struct nm_value *value =
        lookup_request_name(call, "catalog.nodes:", "", argument_datacenter(call, 0));
    struct template_value *template_value =
        template_value_new(call->arena, &template_t_list);

    for (size_t i = 0; value && value->type == NM_LIST && i < value->n; i++)
        template_list_add(call->arena, template_value,
                          catalog_new_node(call->arena, value->v[i]));
    renderer_sort_by(template_value, "Address");
    renderer_sort_by(template_value, "Node");
    return template_value;
}

/* Returns a node and its services. Without an argument, returns this node. */
const struct template_value *renderer_node(struct template_call *call)
{
    static const struct template_type whole = { .name = "*dependency.CatalogNode",
                                                .kind = TEMPLATE_STRUCT };
    static const struct template_type service = { .name =
                                                      "*dependency.CatalogNodeService",
                                                  .kind = TEMPLATE_STRUCT };
    const struct nm_value *value, *all;
    struct template_value *n = template_value_new(call->arena, &whole),
                          *l = template_value_new(call->arena, &template_t_list);
    char *name = nm_arena_str(call->arena, call->n ? call->arg[0]->s : "");
    const char *dc = text_split_last(name, '@');

    if (!*name) {
        value = lookup_request_name(call, "catalog.self:", "", "");
        name = nm_arena_str(call->arena,
                            nm_value_get_str(value ? nm_value_get(value, "Config") : NULL,
                                             "NodeName", ""));
        if (!*name)
            return &template_nil;
    }
    value = lookup_request_name(call, "catalog.node:", name, dc);
    if (!value || value->type != NM_MAP)
        return &template_nil;
    all = nm_value_get(value, "Services");
    for (size_t i = 0; all && all->type == NM_MAP && i < all->n; i++) {
        struct template_value *s = template_value_new(call->arena, &service);

        template_map_put(call->arena, s, "ID",
                         value_member(call->arena, all->v[i], "ID"));
        template_map_put(call->arena, s, "Service",
                         value_member(call->arena, all->v[i], "Service"));
        template_map_put(call->arena, s, "Address",
                         value_member(call->arena, all->v[i], "Address"));
        template_map_put(
            call->arena, s, "Port",
            template_int(call->arena, nm_value_get_int(all->v[i], "Port", 0)));
        template_map_put(call->arena, s, "Tags", renderer_tags(call->arena, all->v[i]));
        template_map_put(call->arena, s, "Meta",
                         value_string_map(call->arena, nm_value_get(all->v[i], "Meta")));
        template_map_put(
            call->arena, s, "EnableTagOverride",
            template_bool(value_member_is_true(all->v[i], "EnableTagOverride")));
        template_list_add(call->arena, l, s);
    }
    renderer_sort_by(l, "ID");
    renderer_sort_by(l, "Service");
    template_map_put(call->arena, n, "Node",
                     catalog_new_node(call->arena, nm_value_get(value, "Node")));
    template_map_put(call->arena, n, "Services", l);
    return n;
}

const struct template_value *renderer_datacenters(struct template_call *call)
{
    const struct nm_value *value =
        lookup_request_name(call, "catalog.datacenters:", "", "");
    struct nm_value *as = nm_value_map(call->arena);

    if (!value || value->type != NM_LIST)
        return template_value_new(call->arena, &template_t_strings);
    nm_value_put(call->arena, as, "Tags", (struct nm_value *)(uintptr_t)value);
    return renderer_tags(call->arena, as);
}

/* ---- certificates of the service mesh ---------------------------------------------- */

const struct template_value *renderer_ca_roots(struct template_call *call)
{
    static const struct template_type root = { .name = "*api.CARoot",
                                               .kind = TEMPLATE_STRUCT };
    const struct nm_value *value = lookup_request_name(call, "connect.caroots:", "", ""),
                          *all;
    struct template_value *l = template_value_new(call->arena, &template_t_list);

    all = value ? nm_value_get(value, "Roots") : NULL;
    for (size_t i = 0; all && all->type == NM_LIST && i < all->n; i++) {
        struct template_value *r = template_value_new(call->arena, &root);

        template_map_put(call->arena, r, "ID",
                         value_member(call->arena, all->v[i], "ID"));
        template_map_put(call->arena, r, "Name",
                         value_member(call->arena, all->v[i], "Name"));
        template_map_put(call->arena, r, "RootCertPEM",
                         value_member(call->arena, all->v[i], "RootCert"));
        template_map_put(call->arena, r, "Active",
                         template_bool(value_member_is_true(all->v[i], "Active")));
        template_list_add(call->arena, l, r);
    }
    return l;
}

const struct template_value *renderer_ca_leaf(struct template_call *call)
{
    static const char *const texts[] = { "SerialNumber", "CertPEM",    "PrivateKeyPEM",
                                         "Service",      "ServiceURI", "ValidAfter",
                                         "ValidBefore" };
    static const struct template_type leaf = { .name = "*api.LeafCert",
                                               .kind = TEMPLATE_STRUCT };
    const struct nm_value *value;
    struct template_value *template_value = template_value_new(call->arena, &leaf);

    if (!call->arg[0]->len)
        return &template_nil;
    value = lookup_request_name(call, "connect.caleaf:", call->arg[0]->s, "");
    if (!value || value->type != NM_MAP)
        return &template_nil;
    for (size_t i = 0; i < NM_COUNT(texts); i++)
        template_map_put(call->arena, template_value, texts[i],
                         value_member(call->arena, value, texts[i]));
    return template_value;
}

/* ---- functions of plugins ---------------------------------------------------------- */

#define PLUGIN_CALL_BYTES_MAX 1024 /* the name of the function and its argument */

const struct template_value *renderer_plugin_function(struct template_call *call)
{
    const struct template_value *argument = call->arg[0];
    const struct nm_value *value;

    if (strlen(call->func->name) + argument->len > PLUGIN_CALL_BYTES_MAX)
        return template_call_fail(call, "the name and the argument exceed %d bytes",
                                  PLUGIN_CALL_BYTES_MAX);
    if (!argument->len) /* The argument can be the result of a call that still waits. */
        return &template_empty;
    value = lookup_request_name(
        call, nm_arena_printf(call->arena, "%s:", call->func->name), argument->s, "");
    if (value && value->type == NM_STRING)
        return template_from_value(call->arena, value, false);
    renderer_set_missing(call);
    return &template_empty;
}

/* ---- checks without a rendering ---------------------------------------------------- */

bool renderer_make_probe_key(const struct template_func *func, const char *text,
                             struct nm_buf *out)
{
    static const char *const key_readers[] = { "key",     "keyExists", "keyOrDefault",
                                               "ls",      "safeLs",    "tree",
                                               "safeTree" };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    bool is_service = func->fn == renderer_service;
    struct service_query query;

    if ((!is_service && !nm_is_one_of(func->name, key_readers, NM_COUNT(key_readers))) ||
        !question_parse(arena, text + (*text == '/'), is_service, &query) || !*query.name)
        return false;
    nm_buf_puts(out, is_service ? "health.service:" : "kv.block:");
    nm_url_put_path(out, is_service ? query.name : path_merge_slashes(arena, query.name));
    if (*query.tag)
        url_add_parameter(out, "tag", query.tag);
    return true;
}
