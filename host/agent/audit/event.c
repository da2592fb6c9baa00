/* SPDX-License-Identifier: Apache-2.0 */
/* Writes audit events (event.h). Members without a value are omitted, except those that
 * every event has. */
#include "agent/audit/event.h"
#include "base/text/url.h"

#include <strings.h>

#define REDACTED "[redacted]"

/* Writes a member with the first `max` bytes of a text. */
static void json_put_cut(struct nm_buf *out, const char *name, const char *text,
                         size_t max)
{
    _cleanup_(nm_buf_done) struct nm_buf cut = { 0 };
    size_t length = strnlen(nm_s(text), max + 1);

    nm_buf_put(&cut, nm_s(text), NM_MIN(length, max));
    if (length > max)
        nm_buf_puts(&cut, "...");
    nm_buf_printf(out, "\"%s\":", name);
    nm_json_string(out, nm_buf_cstr(&cut), cut.n);
}

static void json_put_text(struct nm_buf *out, const char *name, const char *text)
{
    json_put_cut(out, name, text, AUDIT_TEXT_MAX);
}

static void json_put_time(struct nm_buf *out, const char *name, struct nm_time time)
{
    char text[48];

    nm_time_rfc3339(time, text);
    nm_buf_printf(out, "\"%s\":\"%s\"", name, text);
}

/* ---- the user ---------------------------------------------------------------------- */
static void auth_put_names(struct nm_buf *out, const char *name, const char *const *names,
                           uint32_t count)
{
    if (!count)
        return;
    nm_buf_printf(out, ",\"%s\":[", name);
    for (uint32_t i = 0; i < count; i++) {
        if (i)
            nm_buf_putc(out, ',');
        nm_json_string(out, names[i], strlen(names[i]));
    }
    nm_buf_putc(out, ']');
}

static void auth_put_token(struct nm_buf *out, const struct nm_acl_token *token,
                           struct nm_arena *arena)
{
    const char **roles = NM_GET_N(arena, token->roles.n + 1, const char *);

    json_put_text(out, "accessor_id", token->accessor_id);
    nm_buf_putc(out, ',');
    json_put_text(out, "name", token->name);
    auth_put_names(out, "policies", (const char *const *)token->policies.v,
                   token->policies.n);
    for (uint32_t i = 0; i < token->roles.n; i++)
        roles[i] = nm_s(NM_AT(nm_acl_token_role_link, token->roles, i)->name);
    auth_put_names(out, "roles", roles, token->roles.n);
    if (!nm_empty(token->type) && !strcmp(token->type, "management"))
        nm_buf_puts(out, ",\"type\":\"management\"");
    if (token->global)
        nm_buf_puts(out, ",\"global\":true");
    nm_buf_putc(out, ',');
    json_put_time(out, "create_time", token->create_time);
}

/* Writes the identity of a caller that has no ACL token: a workload, a node or a client
 * certificate. */
static void auth_put_identity(struct nm_buf *out,
                              const struct nm_authenticated_identity *id)
{
    const struct nm_identity_claims *claims = id->claims;

    if (claims) {
        json_put_text(out, "accessor_id",
                      nm_empty(claims->allocation_id) ? claims->node_id
                                                      : claims->allocation_id);
        nm_buf_putc(out, ',');
        json_put_text(out, "name", claims->subject);
    } else {
        json_put_text(out, "accessor_id", id->client_id);
        nm_buf_putc(out, ',');
        json_put_text(out, "name", nm_empty(id->client_id) ? id->tls_name : "node");
    }
}

const char *audit_auth_text(const struct nm_authenticated_identity *id,
                            const struct nm_error *error, struct nm_arena *arena)
{
    _cleanup_(nm_buf_done) struct nm_buf out = { 0 };

    nm_buf_putc(&out, '{');
    if (!id) {
        nm_buf_puts(&out, "\"accessor_id\":\"unknown\",\"name\":\"Unknown Token\",");
        json_put_text(&out, "error",
                      *error->what ? error->what : nm_code_text(error->code));
    } else if (id->acl_token) {
        auth_put_token(&out, id->acl_token, arena);
    } else {
        auth_put_identity(&out, id);
    }
    nm_buf_putc(&out, '}');
    return nm_arena_strn(arena, (const char *)out.p, out.n);
}

/* ---- the request ------------------------------------------------------------------- */
const char *audit_redact(const char *text, const char *token, struct nm_arena *arena)
{
    _cleanup_(nm_buf_done) struct nm_buf out = { 0 };
    const char *at;

    if (!text || nm_empty(token) || !nm_find_text(text, token))
        return text;
    for (; (at = nm_find_text(text, token)); text = at + strlen(token)) {
        nm_buf_put(&out, text, (size_t)(at - text));
        nm_buf_puts(&out, REDACTED);
    }
    nm_buf_puts(&out, text);
    return nm_arena_str(arena, nm_buf_cstr(&out));
}

static bool parameter_is_secret(const char *name, size_t length)
{
    static const char *const secret[] = { "token",        "auth_token", "ott",
                                          "secret",       "secret_id",  "password",
                                          "x-nomad-token" };

    for (size_t i = 0; i < NM_COUNT(secret); i++)
        if (strlen(secret[i]) == length && !strncasecmp(secret[i], name, length))
            return true;
    return false;
}

/* Appends a part of a URL. Escapes the bytes that would take six bytes each in JSON. */
static void url_put_escaped(struct nm_buf *out, const char *text, size_t length)
{
    static const char digits[] = "0123456789ABCDEF";

    for (size_t i = 0; i < length; i++) {
        unsigned char byte = (unsigned char)text[i];

        if (byte <= ' ' || byte >= 0x7f || byte == '<' || byte == '>')
            nm_buf_put(out, (char[]){ '%', digits[byte >> 4], digits[byte & 15] }, 3);
        else
            nm_buf_putc(out, byte);
    }
}

const char *audit_endpoint_text(const char *path, const char *query,
                                struct nm_arena *arena)
{
    _cleanup_(nm_buf_done) struct nm_buf out = { 0 };

    url_put_escaped(&out, path, strlen(path));
    for (const char *p = query; *p;) {
        size_t n = strcspn(p, "&"), name = strcspn(p, "=&");

        nm_buf_putc(&out, p == query ? '?' : '&');
        if (name < n && parameter_is_secret(p, name)) {
            nm_buf_put(&out, p, name + 1);
            nm_buf_puts(&out, REDACTED);
        } else {
            url_put_escaped(&out, p, n);
        }
        p += n;
        p += *p == '&';
    }
    return nm_arena_str(arena, nm_buf_cstr(&out));
}

/* ---- RPC calls --------------------------------------------------------------------- */
/* Members of RPC requests that name objects or actions. None of them has a secret. Lists
 * are last, so that a long list cannot displace the other members. */
static const char *const call_members[] = {
    "Need",        "JobID",        "Job.ID",      "AllocID", "Task",      "Action",
    "NodeID",      "DeploymentID", "EvalID",      "ID",      "VolumeID",  "AccessorID",
    "ServiceName", "Name",         "Op",          "Path",    "Var.Path",  "Signal",
    "Purge",       "Names",        "AccessorIDs", "NodeIDs", "VolumeIDs", "Cmd",
};

/* Finds a member such as "Job.ID". Returns its address, or NULL if the request lacks it.
 */
static const void *request_find_member(const struct nomad_schema *schema,
                                       const void *object, const char *path,
                                       int *ret_kind)
{
    size_t length = strcspn(path, ".");

    for (uint32_t i = 0; object && i < schema->n; i++) {
        const struct nomad_field *field = &schema->fields[i];
        const void *member = (const char *)object + field->offset;

        if (strlen(nm_s(field->api)) != length || strncmp(field->api, path, length))
            continue;
        *ret_kind = field->kind;
        if (!path[length])
            return member;
        if (field->kind == NM_K_BLOCK)
            return request_find_member(field->sub, *(const void *const *)member,
                                       path + length + 1, ret_kind);
    }
    return NULL;
}

static void query_put_pair(struct nm_buf *query, const char *name, const char *value,
                           size_t max)
{
    /* The event marks a text above this limit as cut. */
    if (nm_empty(value) || query->n > AUDIT_ENDPOINT_MAX)
        return;
    nm_buf_printf(query, "%c%s=", query->n ? '&' : '?', name);
    nm_url_put_query(query, value, strnlen(value, max));
    if (strnlen(value, max + 1) > max)
        nm_buf_puts(query, "...");
}

const char *audit_call_text(const char *method, const struct nomad_schema *schema,
                            const void *request, struct nm_arena *arena)
{
    _cleanup_(nm_buf_done) struct nm_buf query = { 0 };

    for (size_t i = 0; i < NM_COUNT(call_members); i++) {
        const char *name = call_members[i];
        int kind = 0;
        const void *member = request_find_member(schema, request, name, &kind);
        const nomad_strings *list = member;

        if (!member)
            continue;
        if (kind == NM_K_STRING)
            query_put_pair(&query, name, *(const char *const *)member, AUDIT_TEXT_MAX);
        if (kind == NM_K_BOOL && *(const bool *)member)
            query_put_pair(&query, name, "true", AUDIT_TEXT_MAX);
        for (uint32_t k = 0; kind == NM_K_STRINGS && k < list->n; k++)
            query_put_pair(&query, name, list->v[k], NM_HTTP_URL_MAX);
    }
    return nm_arena_printf(arena, "%s%s", method, nm_buf_cstr(&query));
}

/* ---- events ------------------------------------------------------------------------ */
static void event_put_request(struct nm_buf *out, const struct audit_event *ev)
{
    nm_buf_puts(out, "\"request\":{");
    json_put_text(out, "id", ev->request_id);
    nm_buf_putc(out, ',');
    json_put_text(out, "operation", ev->operation);
    nm_buf_putc(out, ',');
    json_put_cut(out, "endpoint", ev->endpoint,
                 ev->is_of_stranger ? AUDIT_STRANGER_ENDPOINT_MAX : AUDIT_ENDPOINT_MAX);
    nm_buf_puts(out, ",\"namespace\":{");
    json_put_text(out, "id", ev->ns);
    nm_buf_puts(out, "},\"request_meta\":{");
    json_put_text(out, "remote_address", ev->remote_address);
    nm_buf_putc(out, ',');
    json_put_text(out, "user_agent", ev->user_agent);
    nm_buf_puts(out, "},\"node_meta\":{");
    json_put_text(out, "ip", ev->node_address);
    nm_buf_puts(out, "}}");
}

void audit_event_write(const struct audit_event *ev, struct nm_buf *out)
{
    nm_buf_putc(out, '{');
    json_put_time(out, "created_at", nm_time_from_ns(ev->created_ns));
    nm_buf_puts(out, ",\"event_type\":\"audit\",\"payload\":{");
    json_put_text(out, "id", ev->id);
    nm_buf_putc(out, ',');
    json_put_text(out, "stage", ev->stage);
    nm_buf_puts(out, ",\"type\":\"audit\",");
    json_put_time(out, "timestamp", nm_time_from_ns(ev->request_ns));
    nm_buf_printf(out, ",\"version\":1,\"auth\":%s,", ev->auth);
    event_put_request(out, ev);
    if (ev->status) {
        nm_buf_printf(out, ",\"response\":{\"status_code\":%d", ev->status);
        if (ev->error) {
            nm_buf_putc(out, ',');
            json_put_cut(out, "error", ev->error,
                         ev->is_of_stranger ? AUDIT_TEXT_MAX : AUDIT_ERROR_MAX);
        }
        nm_buf_putc(out, '}');
    }
    if (ev->omitted)
        nm_buf_printf(out, ",\"omitted_requests\":%llu", (unsigned long long)ev->omitted);
    nm_buf_puts(out, "}}");
}
