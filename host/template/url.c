/* SPDX-License-Identifier: Apache-2.0 */
/* The functions urlParse and urlJoin of sprig, which convert a URL to a dict and back by
 * the rules of Go's net/url. */
#include <ctype.h>

#include "template/sprig/sprig.h"

/* The part of the URL decides which characters are escaped. */
enum part { PATH, USER, HOST, FRAGMENT };

struct template_url {
    const char *scheme, *opaque, *user, *password, *host, *path, *query, *fragment;
    bool has_password;
};

static bool char_is_unescaped(int c, enum part part)
{
    if (isalnum(c) || (c && strchr("-_.~", c)))
        return true;
    if (!c || c >= 0x80)
        return false;
    if (part == HOST && strchr("!$&'()*+,;=:[]<>\"", c))
        return true;
    if (strchr("$&+,/:;=?@", c))
        return part == FRAGMENT || (part == PATH && c != '?') ||
               (part == USER && !strchr("@/?:", c));
    return part == FRAGMENT && strchr("!()*", c);
}

static void url_escape(struct nm_buf *buffer, const char *text, enum part part)
{
    for (; *text; text++)
        if (char_is_unescaped((unsigned char)*text, part))
            nm_buf_putc(buffer, *text);
        else
            nm_buf_printf(buffer, "%%%02X", (unsigned char)*text);
}

static bool url_unescape(struct template_call *call, const char *text, enum part part,
                         const char **ret, const char **reason)
{
    struct nm_buf buffer = { 0 };
    uint8_t v;

    for (; *text; text++) {
        char hex[3] = { text[0] == '%' ? text[1] : 0,
                        text[0] == '%' && text[1] ? text[2] : 0, 0 };

        if (*text == '%' && nm_unhex(hex, &v, 1) != 1) {
            *reason = nm_arena_printf(call->arena, "invalid URL escape \"%.3s\"", text);
            break;
        }
        if (part == HOST && *text != '%' && (unsigned char)*text < 0x80 &&
            !char_is_unescaped((unsigned char)*text, part)) {
            *reason = nm_arena_printf(call->arena,
                                      "invalid character \"%c\" in host name", *text);
            break;
        }
        if (*text == '%') {
            nm_buf_putc(&buffer, v);
            text += 2;
        } else {
            nm_buf_putc(&buffer, *text);
        }
    }
    *ret = nm_arena_str(call->arena, nm_buf_cstr(&buffer));
    nm_buf_done(&buffer);
    return !*text;
}

static bool port_is_valid(const char *text)
{
    return !*text || (*text == ':' && !text[1 + strspn(text + 1, "0123456789")]);
}

/* Parses "user:password@host:port". */
static bool url_parse_authority(struct template_call *call, char *text,
                                struct template_url *url, const char **reason)
{
    static const char more[] = "-._:~!$&'()*+,;=%@";
    char *at = strrchr(text, '@'), *host = at ? at + 1 : text, *port, *colon;

    for (char *p = text; at && p < at; p++)
        if (!isalnum((unsigned char)*p) && !strchr(more, *p)) {
            *reason = "net/url: invalid userinfo";
            return false;
        }
    if (at) {
        *at = '\0';
        colon = strchr(text, ':');
        url->has_password = colon != NULL;
        if (colon)
            *colon++ = '\0';
        if (!url_unescape(call, text, USER, &url->user, reason) ||
            !url_unescape(call, colon ? colon : "", USER, &url->password, reason))
            return false;
    }
    port = *host == '[' ? strrchr(host, ']') : strrchr(host, ':');
    if (*host == '[' && !port) {
        *reason = "missing ']' in host";
        return false;
    }
    if (port && !port_is_valid(port + (*host == '['))) {
        *reason = nm_arena_printf(call->arena, "invalid port \"%s\" after host",
                                  port + (*host == '['));
        return false;
    }
    return url_unescape(call, host, HOST, &url->host, reason);
}

/* Removes the scheme from *s and stores it. Returns false if there is a colon without a
 * scheme. */
static bool url_parse_scheme(struct nm_arena *arena, char **s, struct template_url *url)
{
    size_t n =
        strspn(*s, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789+-.");

    if (**s == ':')
        return false;
    if (!isalpha((unsigned char)**s) || (*s)[n] != ':')
        return true;
    url->scheme = nm_arena_strn(arena, *s, n);
    for (char *p = (char *)(uintptr_t)url->scheme; *p; p++)
        *p = (char)tolower((unsigned char)*p);
    *s += n + 1;
    return true;
}

static bool url_parse(struct template_call *call, const char *text,
                      struct template_url *url, const char **reason)
{
    char *s = nm_arena_str(call->arena, text), *hash = strchr(s, '#'), *query, *end;
    const char *rest;

    *url = (struct template_url){ "", "", "", "", "", "", "", "", false };
    if (hash)
        *hash++ = '\0';
    for (const char *p = s; *p; p++)
        if ((unsigned char)*p < ' ' || *p == 0x7f) {
            *reason = "net/url: invalid control character in URL";
            return false;
        }
    *reason = "missing protocol scheme";
    if (!url_parse_scheme(call->arena, &s, url))
        return false;
    query = strchr(s, '?');
    if (query) {
        *query++ = '\0';
        url->query = query;
    }
    if (*s != '/' && *url->scheme) {
        url->opaque = s;
        return !hash || url_unescape(call, hash, FRAGMENT, &url->fragment, reason);
    }
    *reason = "first path segment in URL cannot contain colon";
    if (*s != '/' && memchr(s, ':', strcspn(s, "/")))
        return false;
    rest = s;
    if (nm_has_prefix(s, "//") && (*url->scheme || s[2] != '/')) {
        end = s + 2 + strcspn(s + 2, "/");
        rest = nm_arena_str(call->arena, end);
        *end = '\0';
        if (!url_parse_authority(call, s + 2, url, reason))
            return false;
    }
    return url_unescape(call, rest, PATH, &url->path, reason) &&
           (!hash || url_unescape(call, hash, FRAGMENT, &url->fragment, reason));
}

static void url_write_user(struct nm_buf *buffer, const struct template_url *url)
{
    url_escape(buffer, url->user, USER);
    if (url->has_password) {
        nm_buf_putc(buffer, ':');
        url_escape(buffer, url->password, USER);
    }
}

static const char *host_without_port(struct nm_arena *arena, const char *host)
{
    const char *end = *host == '[' ? strrchr(host, ']') : strrchr(host, ':');

    if (!end) /* A bracket can come from an escape, and have no partner. */
        return host;
    return *host == '[' ? nm_arena_strn(arena, host + 1, (size_t)(end - host - 1))
                        : nm_arena_strn(arena, host, (size_t)(end - host));
}

gtv sp_url_parse(struct template_call *call)
{
    struct template_value *value = template_value_new(call->arena, &template_t_map);
    struct nm_buf user = { 0 }, buffer = { 0 };
    const char *reason = NULL;
    struct template_url url;

    if (!url_parse(call, call->arg[0]->s, &url, &reason)) {
        nm_buf_quote(&buffer, call->arg[0]->s, call->arg[0]->len, false);
        template_call_fail(call, "unable to parse url: parse %s: %s",
                           nm_buf_cstr(&buffer), reason);
        nm_buf_done(&buffer);
        return NULL;
    }
    url_write_user(&user, &url);
    template_map_put(call->arena, value, "scheme", template_str(call->arena, url.scheme));
    template_map_put(call->arena, value, "host", template_str(call->arena, url.host));
    template_map_put(call->arena, value, "hostname",
                     template_str(call->arena, host_without_port(call->arena, url.host)));
    template_map_put(call->arena, value, "path", template_str(call->arena, url.path));
    template_map_put(call->arena, value, "query", template_str(call->arena, url.query));
    template_map_put(call->arena, value, "opaque", template_str(call->arena, url.opaque));
    template_map_put(call->arena, value, "fragment",
                     template_str(call->arena, url.fragment));
    template_map_put(call->arena, value, "userinfo",
                     template_str(call->arena, nm_buf_cstr(&user)));
    nm_buf_done(&user);
    template_map_done(value);
    return value;
}

static void url_write(const struct template_url *url, bool has_user,
                      struct nm_buf *buffer)
{
    if (*url->scheme)
        nm_buf_printf(buffer, "%s:", url->scheme);
    if (*url->opaque) {
        nm_buf_puts(buffer, url->opaque);
    } else {
        if ((*url->scheme || *url->host || has_user) &&
            (*url->host || *url->path || has_user)) {
            nm_buf_puts(buffer, "//");
            if (has_user) {
                url_write_user(buffer, url);
                nm_buf_putc(buffer, '@');
            }
            url_escape(buffer, url->host, HOST);
        }
        if (*url->path && *url->path != '/' && *url->host)
            nm_buf_putc(buffer, '/');
        if (!buffer->n && memchr(url->path, ':', strcspn(url->path, "/")))
            nm_buf_puts(buffer, "./");
        if (nm_streq(url->path, "*"))
            nm_buf_putc(buffer, '*');
        else
            url_escape(buffer, url->path, PATH);
    }
    if (*url->query)
        nm_buf_printf(buffer, "?%s", url->query);
    if (*url->fragment)
        nm_buf_putc(buffer, '#');
    url_escape(buffer, url->fragment, FRAGMENT);
}

gtv sp_url_join(struct template_call *call)
{
    struct template_url url = { "", "", "", "", "", "", "", "", false }, user;
    const char *info = "", *reason = NULL;
    const struct {
        const char *key, **to;
    } keys[] = { { "scheme", &url.scheme }, { "host", &url.host },
                 { "path", &url.path },     { "query", &url.query },
                 { "opaque", &url.opaque }, { "fragment", &url.fragment },
                 { "userinfo", &info } };
    struct nm_buf buffer = { 0 };

    for (size_t i = 0; i < NM_COUNT(keys); i++) {
        gtv value = template_map_get(call->arg[0], keys[i].key);

        if (value && value->type->kind != TEMPLATE_STRING)
            return template_call_fail(
                call, "unable to parse %s key, must be of type string, but %s found",
                keys[i].key, sp_kind(value));
        if (value)
            *keys[i].to = value->s;
    }
    if (*info) {
        const char *text = nm_arena_printf(call->arena, "proto://%s@host", info);

        if (!url_parse(call, text, &user, &reason))
            return template_call_fail(
                call, "unable to parse userinfo in dict: parse \"%s\": %s", text, reason);
        url.user = user.user;
        url.password = user.password;
        url.has_password = user.has_password;
    }
    url_write(&url, *info != '\0', &buffer);
    return template_call_return_text(call, &buffer);
}
