/* SPDX-License-Identifier: Apache-2.0 */
#include "base/text/url.h"

#include <ctype.h>

static void url_put_escaped(struct nm_buf *buffer, unsigned char c)
{
    nm_buf_printf(buffer, "%%%02X", c);
}

static void url_put_escaped_except(struct nm_buf *buffer, const char *text,
                                   const char *plain)
{
    for (; *text; text++) {
        unsigned char c = (unsigned char)*text;

        if (c < 0x80 && (isalnum(c) || strchr(plain, c)))
            nm_buf_putc(buffer, c);
        else
            url_put_escaped(buffer, c);
    }
}

void nm_url_put_part(struct nm_buf *buffer, const char *text)
{
    url_put_escaped_except(buffer, text, "-._~");
}

void nm_url_put_query(struct nm_buf *buffer, const char *text, size_t length)
{
    for (size_t i = 0; i < length; i++) {
        unsigned char c = (unsigned char)text[i];

        if (c == ' ')
            nm_buf_putc(buffer, '+');
        else if (c && c < 0x80 && (isalnum(c) || strchr("-._~", c)))
            nm_buf_putc(buffer, c);
        else
            url_put_escaped(buffer, c);
    }
}

void nm_url_put_path(struct nm_buf *buffer, const char *text)
{
    url_put_escaped_except(buffer, text, "-._~/$&+,:;=@");
}

void nm_url_put_whole(struct nm_buf *buffer, const char *text)
{
    for (; *text; text++) {
        unsigned char c = (unsigned char)*text;

        if (c == ' ' || c >= 0x80)
            url_put_escaped(buffer, c);
        else
            nm_buf_putc(buffer, c);
    }
}

static int hex_digit(int c)
{
    return isdigit(c) ? c - '0' : isxdigit(c) ? tolower(c) - 'a' + 10 : -1;
}

void nm_url_put_decoded(struct nm_buf *buffer, const char *text, size_t length)
{
    for (size_t i = 0; i < length; i++) {
        int high =
            text[i] == '%' && i + 2 < length ? hex_digit((unsigned char)text[i + 1]) : -1;
        int low = high >= 0 ? hex_digit((unsigned char)text[i + 2]) : -1;

        nm_buf_putc(buffer, low >= 0 ? high * 16 + low : text[i]);
        i += low >= 0 ? 2 : 0;
    }
}

const char *nm_url_read_scheme(struct nm_arena *arena, const char *url,
                               const char **ret_rest)
{
    size_t length = strspn(url, "abcdefghijklmnopqrstuvwxyz"
                                "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789+-._");
    bool has_scheme = length && nm_has_prefix(url + length, "://");

    if (ret_rest)
        *ret_rest = has_scheme ? url + length + strlen("://") : url;
    return has_scheme ? nm_arena_strn(arena, url, length) : "";
}

/* A password can contain "/" by mistake, and then looks like a port that is no number. */
const char *nm_url_find_user_end(const char *text)
{
    size_t length = strcspn(text, "/ \n");
    const char *colon = *text == '[' ? NULL : memchr(text, ':', length);
    const char *end = memrchr(text, '@', length);

    if (end || !colon || colon + 1 + strspn(colon + 1, "0123456789") == text + length)
        return end;
    return memrchr(text, '@', strcspn(text, " \n"));
}

void nm_url_hide_users(char *message, size_t size)
{
    bool is_cut = strlen(message) + 1 >= size;

    for (char *user = message; (user = strstr(user, "://")) != NULL;) {
        size_t length = strcspn(user += strlen("://"), "/ \n");
        const char *end =
            is_cut && !user[length] ? user + length : nm_url_find_user_end(user);

        if (end && end > user) {
            *user = '*';
            memmove(user + 1, end, strlen(end) + 1);
        }
    }
}

const char *nm_url_hide_credentials(struct nm_arena *arena, const char *url)
{
    char *address = nm_arena_strn(arena, url, strcspn(url, "?"));
    const char *query = url[strlen(address)] ? "?[redacted]" : "";
    const char *separator = strstr(address, "://");
    const char *authority = separator ? separator + strlen("://") : address;
    const char *user_end = memrchr(authority, '@', strcspn(authority, "/"));

    if (!user_end)
        return nm_arena_printf(arena, "%s%s", address, query);
    return nm_arena_printf(arena, "%.*s[redacted]%s%s", (int)(authority - address),
                           address, user_end, query);
}

bool nm_http_is_target(const char *text)
{
    for (const char *p = text; *p; p++)
        if ((unsigned char)*p <= ' ' || *p == 0x7f)
            return false;
    return *text;
}

bool nm_http_is_token(const char *text)
{
    for (const char *p = text; *p; p++)
        if ((unsigned char)*p >= 0x80 ||
            (!isalnum((unsigned char)*p) && !strchr("!#$%&'*+-.^_`|~", *p)))
            return false;
    return *text;
}

bool nm_http_is_value(const char *text)
{
    for (; *text; text++)
        if (((unsigned char)*text < ' ' && *text != '\t') || *text == 0x7f)
            return false;
    return true;
}
