/* SPDX-License-Identifier: Apache-2.0 */
/* Serves the web page with the settings of the configuration's block "ui".
 *
 *   /ui/assets/<version>/app.js   a file; browsers can cache it forever
 *   /ui/<anything else>           the HTML page, whose script selects the view */
#include "api/route.h"
#include "ui/ui.h"
#include "base/text/join.h"

void ui_redirect(struct api *api, struct http_request *request)
{
    (void)api;
    http_omit_headers(request);
    http_redirect(request, "/ui/");
}

/* Returns a Content-Security-Policy directive from the configuration, or the default. The
 * default is stricter than Nomad's: this page needs no other host. Inline styles are
 * allowed, because xterm.js creates style elements. */
static const char *csp_get_directive(struct api *api, struct nm_arena *arena,
                                     const char *key, const nomad_strings *strings,
                                     const char *ours)
{
    const char *name = nm_arena_printf(arena, "ui.content_security_policy.%s", key);

    for (uint32_t i = 0; i < api->keys_set.n; i++)
        if (nm_streq(api->keys_set.v[i], name))
            return nm_strings_join(arena, strings, " ");
    return ours;
}

/* Returns the origins of this agent for requests and WebSockets, because 'self' does not
 * include WebSockets in all browsers. */
static const char *csp_get_own_origin(struct http_request *request)
{
    const char *host = nm_s(http_header(request, "Host"));

    if (!*host ||
        host[strspn(
            host, "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ.-:[]")])
        return "'self'";
    return nm_arena_printf(http_arena(request), "'self' ws://%s wss://%s", host, host);
}

static const char *csp_make_policy(struct api *api, struct http_request *request)
{
    const struct nm_agent_ui_csp *csp = api->config->ui->content_security_policy;
    struct nm_arena *arena = http_arena(request);

    return nm_arena_printf(
        arena,
        "default-src %s; connect-src %s; img-src %s; script-src %s; style-src %s; "
        "form-action %s; frame-ancestors %s; base-uri 'none'",
        csp_get_directive(api, arena, "default_src", &csp->default_src, "'none'"),
        csp_get_directive(api, arena, "connect_src", &csp->connect_src,
                          csp_get_own_origin(request)),
        csp_get_directive(api, arena, "img_src", &csp->img_src, "'self' data:"),
        csp_get_directive(api, arena, "script_src", &csp->script_src, "'self'"),
        csp_get_directive(api, arena, "style_src", &csp->style_src,
                          "'self' 'unsafe-inline'"),
        csp_get_directive(api, arena, "form_action", &csp->form_action, "'none'"),
        csp_get_directive(api, arena, "frame_ancestors", &csp->frame_ancestors,
                          "'none'"));
}

/* Returns the file for a path below /ui/, or NULL. Any version in the path is accepted,
 * because a page that was opened before an upgrade requests the old version. *ret_lasting
 * is true only for the current version. */
static const struct ui_file *ui_find_file(const char *rest, bool *ret_lasting)
{
    size_t n;

    *ret_lasting = false;
    if (!*rest || !nm_has_prefix(rest, "assets/"))
        return ui_document(rest);
    rest = strchr(rest, '/') + 1;
    n = strcspn(rest, "/");
    *ret_lasting = n == strlen(ui_version()) && !strncmp(rest, ui_version(), n);
    return rest[n] ? ui_file(rest + n + 1) : NULL;
}

void ui_page(struct api *api, struct http_request *request)
{
    static const char off[] =
        "<!DOCTYPE html><html><head><title>Nomad</title></head><body><p>The web page is "
        "disabled on this agent (ui { enabled = false }).</p></body></html>\n";
    const struct ui_file *file;
    const char *known;
    bool lasting;

    http_omit_headers(request);
    if (!api->config->ui->enabled) {
        http_reply(request, 200, "text/html; charset=utf-8", off, sizeof off - 1);
        return;
    }
    file = ui_find_file(nm_s(http_param(request, "_Rest")), &lasting);
    if (!file) {
        http_reply_text(request, 404, "the web page has no such file");
        return;
    }
    http_set_header(request, "Content-Security-Policy", csp_make_policy(api, request));
    http_set_header(request, "X-Content-Type-Options", "nosniff");
    http_set_header(request, "Referrer-Policy", "same-origin");
    http_set_header(request, "Etag", file->etag);
    http_set_header(request, "Cache-Control",
                    lasting ? "public, max-age=31536000, immutable" : "no-cache");
    known = http_header(request, "If-None-Match");
    if (known && nm_find_text(known, file->etag))
        http_reply(request, 304, NULL, NULL, 0);
    else
        http_reply_gzip(request, file->type, file->gzip, file->gzip_n, file->plain_n);
}
