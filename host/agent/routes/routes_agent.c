/* SPDX-License-Identifier: Apache-2.0 */
/* Routes about the agent itself: configuration, membership, health and metrics. */
#include "base/text/url.h"
#include "agent/external_keys.h"
#include "agent/routes/routes.h"
#include "model/model.h"
#include "plugin/kind_properties.h"

#include <sys/sysinfo.h>
#include <sys/utsname.h>

static void json_write_text(struct nm_buf *out, const char *text)
{
    nm_json_string(out, nm_s(text), strlen(nm_s(text)));
}

/* ---- /v1/agent/self ---------------------------------------------------------------- */
/* Replaces secrets with "<redacted>". The JSON encoder writes every secret as "", so this
 * function inserts "<redacted>" into the JSON text for each secret that is set. */
static void json_redact_secrets(const struct nomad_schema *schema, const void *obj,
                                struct nm_buf *json, int depth)
{
    for (uint32_t i = 0; depth < 8 && i < schema->n; i++) {
        const struct nomad_field *field = &schema->fields[i];
        const void *p = (const char *)obj + field->offset;
        const nm_list *l = p;
        if (field->kind == NM_K_BLOCK && *(void *const *)p)
            json_redact_secrets(field->sub, *(void *const *)p, json, depth + 1);
        for (uint32_t k = 0; field->kind == NM_K_LIST && k < l->n; k++)
            json_redact_secrets(field->sub, l->v[k], json, depth + 1);
        if (field->kind == NM_K_STRING && nm_columns(schema)[i].flags & NM_C_SECRET &&
            **(const char *const *)p) {
            _cleanup_free_ char *key = nm_asprintf("\"%s\":\"\"", field->api);
            uint8_t *at = memmem(json->p, json->n, key, strlen(key));
            struct nm_buf rest = { 0 };
            if (!at)
                continue;
            at += strlen(key) - 1;
            nm_buf_put(&rest, at, json->n - (size_t)(at - json->p));
            json->n = (size_t)(at - json->p);
            nm_buf_puts(json, "<redacted>");
            nm_buf_put(json, rest.p, rest.n);
            nm_buf_done(&rest);
        }
    }
}

/* Appends a text of the configuration without the credentials inside it. A query for a
 * cloud provider keeps only the name of the provider, because each provider has its own
 * secret arguments. A URL loses its user name and password. */
static void text_put_redacted(struct nm_buf *out, const char *text)
{
    const char *provider = strstr(text, "provider="), *scheme_end;

    if (provider) {
        nm_buf_put(out, provider, strcspn(provider, " \\"));
        nm_buf_puts(out, " <redacted>");
        return;
    }
    if (!strstr(text, "://") && text[strcspn(text, ":@")] == ':' &&
        nm_url_find_user_end(text)) {
        nm_buf_puts(out, "<redacted>"); /* The address of a service can lack a scheme. */
        text = nm_url_find_user_end(text);
    }
    while ((scheme_end = strstr(text, "://")) != NULL) {
        const char *authority = scheme_end + strlen("://");
        const char *user_end = nm_url_find_user_end(authority);

        nm_buf_put(out, text, (size_t)(authority - text));
        nm_buf_puts(out, user_end ? "<redacted>" : "");
        text = user_end ? user_end : authority;
    }
    nm_buf_puts(out, text);
}

/* Appends the encoded configuration, and applies text_put_redacted() to each string. */
static void json_put_redacted(struct nm_buf *out, const struct nm_buf *json,
                              struct nm_arena *arena)
{
    for (size_t i = 0; i < json->n; i++) {
        size_t start = i + 1;

        nm_buf_put(out, json->p + i, 1);
        if (json->p[i] != '"')
            continue;
        for (i = start; json->p[i] != '"'; i++)
            i += json->p[i] == '\\';
        text_put_redacted(out,
                          nm_arena_strn(arena, (const char *)json->p + start, i - start));
        nm_buf_putc(out, '"');
    }
}

static void self_write_member(struct agent *ag, struct nm_arena *arena,
                              struct nm_buf *out)
{
    const char *colon = strrchr(ag->set.serf_advertise, ':');
    nomad_map tags = { 0 };

    if (!ag->server) {
        nm_buf_puts(out, "{\"Addr\":null,\"DelegateCur\":0,\"DelegateMax\":0,"
                         "\"DelegateMin\":0,\"Name\":\"\","
                         "\"Port\":0,\"ProtocolCur\":0,\"ProtocolMax\":0,\"ProtocolMin\":"
                         "0,\"Status\":\"none\","
                         "\"Tags\":null}");
        return;
    }
    nm_buf_puts(out, "{\"Addr\":");
    json_write_text(out, nm_arena_strn(arena, ag->set.serf_advertise,
                                       (size_t)(colon - ag->set.serf_advertise)));
    nm_buf_puts(out, ",\"DelegateCur\":4,\"DelegateMax\":5,\"DelegateMin\":2,\"Name\":");
    json_write_text(out, nm_arena_printf(arena, "%s.%s", ag->set.name, ag->set.region));
    nm_buf_printf(out,
                  ",\"Port\":%s,\"ProtocolCur\":2,\"ProtocolMax\":5,\"ProtocolMin\":1,"
                  "\"Status\":\"alive\",\"Tags\":{",
                  colon + 1);
    server_tags(ag->server, arena, &tags);
    for (uint32_t i = 0; i < tags.n; i++) {
        nm_buf_puts(out, i ? "," : "");
        json_write_text(out, tags.k[i]);
        nm_buf_putc(out, ':');
        json_write_text(out, nm_streq(tags.k[i], "role") ? "nomad" : tags.v[i]);
    }
    nm_buf_puts(out, "}}");
}

static void self_write_stat(const char *name, const char *value, void *arg)
{
    struct nm_buf *out = arg;

    nm_buf_printf(out, "\"%s\":", name);
    json_write_text(out, value);
    nm_buf_putc(out, ',');
}

/* Writes the "raft" statistics, including constant version numbers for tools that read
 * them. */
static void self_write_raft(struct agent *ag, struct nm_buf *out)
{
    nm_buf_puts(out, "\"raft\":{");
    server_stats(ag->server, self_write_stat, out);
    nm_buf_puts(out, "\"logstore_backend\":\"wal\",\"protocol_version\":\"3\",\"protocol_"
                     "version_max\":\"3\","
                     "\"protocol_version_min\":\"0\",\"snapshot_version_max\":\"1\","
                     "\"snapshot_version_min\":\"0\"},");
}

static void self_write_client(struct agent *ag, struct nm_buf *out)
{
    int64_t ttl_ns, since_ns;
    char ttl[40], since[40];
    size_t allocs;

    client_contact(ag->client, &ttl_ns, &since_ns, &allocs);
    nm_duration_text(ttl_ns, ttl);
    nm_duration_text(since_ns, since);
    nm_buf_printf(out, "\"client\":{\"heartbeat_ttl\":\"%s\",\"known_servers\":", ttl);
    json_write_text(out, ag->server ? ag->set.rpc_advertise
                                    : nm_s(rpc_caller_server(ag->client_caller)));
    nm_buf_printf(out, ",\"last_heartbeat\":\"%s\",\"node_id\":", since);
    json_write_text(out, client_node_id(ag->client));
    nm_buf_printf(out, ",\"num_allocations\":\"%zu\"},", allocs);
}

static void self_write_stats(struct agent *ag, struct nm_buf *out)
{
    struct utsname utsname = { 0 };
    const char *leader;

    uname(&utsname);
    nm_buf_puts(out, "{");
    if (ag->client)
        self_write_client(ag, out);
    if (ag->server) {
        leader = nm_s(server_leader_address(ag->server));
        nm_buf_printf(out,
                      "\"nomad\":{\"bootstrap\":\"%s\",\"known_regions\":\"1\","
                      "\"leader\":\"%s\",\"leader_addr\":",
                      ag->cfg->server->bootstrap_expect == 1 ? "true" : "false",
                      server_is_leader(ag->server) ? "true" : "false");
        json_write_text(out, leader);
        nm_buf_puts(out, ",\"server\":\"true\"},");
    }
    if (ag->server)
        self_write_raft(ag, out);
    nm_buf_puts(out, "\"runtime\":{\"arch\":");
    json_write_text(out, utsname.machine);
    nm_buf_printf(out,
                  ",\"cpu_count\":\"%d\",\"goroutines\":\"0\",\"kernel.name\":\"linux\","
                  "\"max_procs\":\"%d\","
                  "\"version\":\"nomad %s\"}",
                  get_nprocs(), get_nprocs(), NM_VERSION);
    if (ag->server)
        agent_gossip_stats(ag->gossip, out);
    nm_buf_putc(out, '}');
}

/* Adds missing keys to drivers' settings with the value null, as Nomad shows them. */
static void config_complete_plugins(struct agent *ag)
{
    const nm_list *l = &ag->cfg->plugin;

    for (uint32_t i = 0; ag->client && i < l->n; i++) {
        const struct nm_agent_plugin *plugin = NM_AT(nm_agent_plugin, *l, i);
        const struct plugin *p =
            plugins_find(client_plugins(ag->client), NOMAD_DRIVER, plugin->name);
        const struct nomad_schema *schema = p ? plugin_config_schema(p) : NULL;
        for (uint32_t k = 0;
             schema && plugin->config && plugin->config->type == NM_MAP && k < schema->n;
             k++)
            if (!(schema->fields[k].flags & NOMAD_DEPRECATED) &&
                !nm_value_get(plugin->config, schema->fields[k].name))
                nm_value_put(ag->arena, plugin->config, schema->fields[k].name,
                             nm_value_null(ag->arena));
    }
}

/* Replaces the texts in a plugin's settings that `schema` marks as secret. Without a
 * schema, it replaces all texts. */
static struct nm_value *settings_redact(struct nm_value *value,
                                        const struct nomad_schema *schema,
                                        struct nm_arena *arena)
{
    if (value->type == NM_STRING && value->len && !schema)
        return nm_value_str(arena, "<redacted>");
    for (size_t i = 0; value->type == NM_LIST && i < value->n; i++)
        value->v[i] = settings_redact(value->v[i], schema, arena);
    for (size_t i = 0; value->type == NM_MAP && i < value->n; i++) {
        const struct nomad_field *field = NULL;

        for (uint32_t k = 0; schema && k < schema->n; k++)
            if (nm_streq(schema->fields[k].name, value->k[i]))
                field = &schema->fields[k];
        if (!field) /* the label of a block, or an unknown key */
            value->v[i] = settings_redact(
                value->v[i], value->v[i]->type == NM_STRING ? NULL : schema, arena);
        else if (field->flags & NOMAD_SECRET)
            value->v[i] = settings_redact(value->v[i], NULL, arena);
        else if (field->sub)
            value->v[i] = settings_redact(value->v[i], field->sub, arena);
    }
    return value;
}

/* Returns the schema of a plugin block, or NULL if the plugin has not described it. */
static const struct nomad_schema *settings_find_schema(struct agent *ag, const char *name)
{
    struct plugins *plugins = agent_plugins(ag);
    struct plugin_info info;

    for (size_t i = 0; plugins && plugins_info(plugins, i, &info); i++) {
        const struct plugin *plugin = plugins_find(plugins, info.kind, info.name);

        if (plugin && plugin_settings_are_for(name, info.kind, info.name))
            return plugin_config_schema(plugin);
    }
    return NULL;
}

/* Returns a copy of the plugin blocks without their secrets. */
static nm_list config_redact_plugins(struct agent *ag, struct nm_arena *arena)
{
    nm_list copy = ag->cfg->plugin.n ? (nm_list){ 0 } : ag->cfg->plugin;

    for (uint32_t i = 0; i < ag->cfg->plugin.n; i++) {
        struct nm_agent_plugin *block =
            NM_SHALLOW(arena, nm_agent_plugin, ag->cfg->plugin.v[i]);

        if (block->config)
            block->config = settings_redact(nm_value_copy(arena, block->config),
                                            settings_find_schema(ag, block->name), arena);
        nm_list_push(arena, &copy, block);
    }
    return copy;
}

static void self_write(struct agent *ag, struct nm_arena *arena, struct nm_buf *out)
{
    struct nm_agent_config *shown;
    struct nm_buf json = { 0 };

    config_complete_plugins(ag);
    shown = NM_SHALLOW(arena, nm_agent_config, ag->cfg);
    shown->plugin = config_redact_plugins(ag, arena);
    shown->keyring = external_keys_redact(ag, arena);
    nm_buf_puts(out, "{\"config\":");
    nm_json_encode(&nm_agent_config_schema, shown, NM_JSON_HTTP, &json);
    json_redact_secrets(&nm_agent_config_schema, ag->cfg, &json, 0);
    json_put_redacted(out, &json, arena);
    nm_buf_done(&json);
    nm_buf_puts(out, ",\"member\":");
    self_write_member(ag, arena, out);
    nm_buf_puts(out, ",\"stats\":");
    self_write_stats(ag, out);
    nm_buf_putc(out, '}');
}

void agent_self(struct agent *ag, struct http_request *request)
{
    struct nm_buf out = { 0 };

    self_write(ag, http_arena(request), &out);
    route_reply_json(request, &out);
}

/* ---- health ------------------------------------------------------------------------ */
static bool health_is_requested(struct http_request *request, const char *type)
{
    const char *value;
    size_t i;

    for (i = 0; (value = http_query_at(request, "type", i)); i++)
        if (!strcmp(value, type))
            return true;
    return i == 0;
}

static void health_write(struct nm_buf *out, const char *what, const char *wrong)
{
    nm_buf_printf(out, "%s\"%s\":{\"ok\":%s,\"message\":", out->n > 1 ? "," : "", what,
                  wrong ? "false" : "true");
    json_write_text(out, wrong ? wrong : "ok");
    nm_buf_putc(out, '}');
}

void agent_health(struct agent *ag, struct http_request *request)
{
    bool all = !http_query_at(request, "type", 0), bad = false;
    struct nm_buf out = { 0 };
    const char *wrong;

    nm_buf_putc(&out, '{');
    if (health_is_requested(request, "client") && (ag->client || !all)) {
        wrong = ag->client ? NULL : "client not enabled";
        if (!wrong && !ag->server && !rpc_caller_server(ag->client_caller))
            wrong = "no known servers";
        health_write(&out, "client", wrong);
        bad |= wrong != NULL;
    }
    if (health_is_requested(request, "server") && (ag->server || !all)) {
        wrong = !ag->server                          ? "server not enabled"
                : !server_leader_address(ag->server) ? nm_code_text(NM_ENOLEADER)
                : server_is_blank(ag->server) ? "this server is restoring its state"
                                              : NULL;
        health_write(&out, "server", wrong);
        bad |= wrong != NULL;
    }
    nm_buf_putc(&out, '}');
    http_reply(request, bad ? 500 : 200,
               bad ? "text/plain; charset=utf-8" : "application/json", out.p, out.n);
    nm_buf_done(&out);
}

/* ---- servers, schedulers ----------------------------------------------------------- */
void agent_servers(struct agent *ag, struct http_request *request)
{
    struct nm_buf out = { 0 };
    nomad_strings all;

    if (!ag->client) {
        http_reply_text(request, 501, "Invalid method");
        return;
    }
    all = rpc_caller_servers(ag->client_caller);
    nm_buf_putc(&out, '[');
    if (all.n < 2)
        json_write_text(&out, ag->server ? ag->set.rpc_advertise
                                         : nm_s(rpc_caller_server(ag->client_caller)));
    for (uint32_t i = 0; all.n > 1 && i < all.n; i++) {
        nm_buf_puts(&out, i ? "," : "");
        json_write_text(&out, all.v[i]);
    }
    nm_buf_putc(&out, ']');
    route_reply_json(request, &out);
}

void agent_servers_set(struct agent *ag, struct http_request *request)
{
    nomad_strings strings = { 0 };
    const char *value;

    if (!ag->client) {
        http_reply_text(request, 501, "Invalid method");
        return;
    }
    for (size_t i = 0; (value = http_query_at(request, "address", i)); i++)
        nm_strings_push(http_arena(request), &strings, value);
    if (!strings.n) {
        http_reply_text(request, 400, "missing server address");
        return;
    }
    if (!ag->server)
        rpc_caller_set_servers(ag->client_caller, &strings);
    http_reply(request, 200, NULL, NULL, 0);
}

void agent_reload_route(struct agent *ag, struct http_request *request)
{
    struct nm_error error = { 0 };

    if (agent_reload(ag, &error) < 0)
        http_reply_error(request, &error);
    else
        http_reply(request, 200, NULL, NULL, 0);
}

/* ---- metrics ----------------------------------------------------------------------- */
#define METRICS_BRIEF_BYTES (128u << 10)

/* A page that a plugin renders. Requests that arrive meanwhile get the same page, because
 * anyone can send them and each rendering copies all metrics. */
struct metrics_page {
    struct metrics_page *next; /* in agent->pages */
    struct agent *agent;
    const struct plugin *plugin;
    struct nm_arena *arena;
    nm_list requests; /* struct http_request */
};

static void metrics_text_write(struct nm_buf *out, void *arg)
{
    const struct metrics_text *text = arg;

    nm_buf_put(out, text->data, text->size);
}

static void metrics_text_unref(void *arg)
{
    struct metrics_text *text = arg;

    nm_arena_unref(text->arena);
}

/* Sends a text, which can have 16 MiB. A worker thread compresses a long text once for
 * all requests. Short texts do not wait for a thread, so an overloaded agent answers. */
static void metrics_reply(struct http_request *request, struct metrics_text *text)
{
    char key[32];

    snprintf(key, sizeof key, "metrics %p", (void *)text);
    nm_arena_ref(text->arena);
    http_reply_shared(request, key, text->type, text->size < METRICS_BRIEF_BYTES,
                      metrics_text_write, metrics_text_unref, text);
}

static void metrics_on_rendered(const struct nm_error *error, const char *type,
                                const void *data, size_t size, void *arg)
{
    struct metrics_page *page = arg, **link = &page->agent->pages;
    struct metrics_text *text = error ? NULL : metrics_text_new(type, data, size);

    while (*link != page)
        link = &(*link)->next;
    *link = page->next;
    http_count_answer(page->requests.v[0], size); /* The text can wait for a thread. */
    for (uint32_t i = 0; i < page->requests.n; i++) {
        if (error)
            http_reply_error(page->requests.v[i], error);
        else
            metrics_reply(page->requests.v[i], text);
    }
    if (text)
        metrics_text_unref(text);
    nm_arena_unref(page->arena); /* also frees `page` */
}

static void metrics_page_request(struct agent *agent, struct plugin *plugin,
                                 struct http_request *request)
{
    struct metrics_page *page = agent->pages;
    struct nomad_metrics_set set;
    struct nm_arena *arena;

    while (page && page->plugin != plugin)
        page = page->next;
    if (page) {
        nm_list_push(page->arena, &page->requests, request);
        return;
    }
    arena = nm_arena_new();
    page = NM_GET(arena, struct metrics_page);
    *page = (struct metrics_page){
        .next = agent->pages, .agent = agent, .plugin = plugin, .arena = arena
    };
    agent->pages = page;
    nm_list_push(arena, &page->requests, request);
    metrics_set(agent->metrics, true, arena, &set);
    plugin_render(plugin, &set, metrics_on_rendered, page);
}

void metrics_route(struct agent *ag, struct http_request *request)
{
    const char *format = nm_s(http_query(request, "format"));
    struct plugin *plugin;

    if (!*format) {
        struct metrics_text *text = metrics_json(ag->metrics);

        metrics_reply(request, text);
        metrics_text_unref(text);
        return;
    }
    if (!strcmp(format, "prometheus") && !ag->cfg->telemetry->prometheus_metrics) {
        http_reply_text(request, 415, "Prometheus is not enabled");
        return;
    }
    plugin = agent_plugins(ag) ? plugins_metrics(agent_plugins(ag), format) : NULL;
    if (!plugin) {
        http_reply_text(request, 415, "no metrics plugin provides this format");
        return;
    }
    metrics_page_request(ag, plugin, request);
}
