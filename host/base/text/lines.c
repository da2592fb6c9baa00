/* SPDX-License-Identifier: Apache-2.0 */
/* Escapes the line breaks and arrows in the arguments of a format (lines.h). */
#include "base/text/lines.h"

static bool line_is_empty_or_item(const char *line)
{
    return !*line || *line == '\n' || nm_has_prefix(line + strspn(line, " \t"), "* ");
}

void nm_lines_vprintf(struct nm_buf *out, enum nm_lines_mode mode, const char *fmt,
                      va_list ap)
{
    _cleanup_free_ char *text = NULL, *masked = NULL, *masked_fmt = nm_strdup(fmt);
    va_list copy;
    int length;

    /* Both results have the same length. In `masked`, only arguments have these bytes. */
    for (char *at = masked_fmt; (at = strpbrk(at, "\n>")) != NULL;)
        *at = ' ';
    va_copy(copy, ap);
    length = vasprintf(&text, fmt, ap);
    if (length < 0 || vasprintf(&masked, masked_fmt, copy) != length)
        abort(); /* out of memory */
    va_end(copy);
    for (int i = 0; i < length; i++) {
        if (masked[i] == '\n' && mode == NM_LINES_ESCAPE)
            nm_buf_puts(out, "\\n");
        else if (masked[i] == '\n' && mode == NM_LINES_QUOTE &&
                 !line_is_empty_or_item(text + i + 1))
            nm_buf_puts(out, "\n  | ");
        else if (masked[i] == '>' && i >= 2 && nm_has_prefix(text + i - 2, "=="))
            nm_buf_puts(out, "\\x3e");
        else
            nm_buf_putc(out, text[i]);
    }
}

void nm_lines_printf(struct nm_buf *out, const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    nm_lines_vprintf(out, NM_LINES_ESCAPE, fmt, ap);
    va_end(ap);
}
