/* SPDX-License-Identifier: Apache-2.0 */
/* Filters the human-readable output of commands, so that text from the cluster cannot
 * control the terminal.
 *
 *   printf -> stdout, stderr (a filter) -> the real stream
 *   content (logs, files, JSON) ------------> the real stream: cli_content(stdout)
 *
 * Names, descriptions and messages come from any user who can submit a job or run a
 * server.  An escape sequence in one of them could change the title, the colours or the
 * keys of the operator's terminal, or hide lines.  The filter prints control characters
 * as \x1b, and characters that reverse the direction of text as \u202e.
 *
 * [S1] This program marks its own escape sequences with a preceding NUL byte (CLI_OWN).
 *      Text from the cluster cannot contain NUL, because it arrives as C strings. */
#include "cli/cli_internal.h"

#include <unistd.h>

struct output_screen {
    FILE *to;
    bool own;     /* inside an escape sequence of this program, which is not filtered */
    char part[4]; /* an incomplete character */
    size_t part_n;
};

static struct output_screen standard[2]; /* filters of stdout and stderr, never closed */
static FILE *real_stdout, *real_stderr;

static bool character_is_safe(uint32_t cp)
{
    return (cp >= 0x20 || cp == '\n' || cp == '\t') && (cp < 0x7f || cp >= 0xa0) &&
           (cp < 0x202a || cp > 0x202e) && (cp < 0x2066 || cp > 0x2069);
}

/* Returns the size of the character with this first byte, or 1 for an invalid one. */
static size_t utf8_get_size(uint8_t first)
{
    return first >= 0xf0 ? 4 : first >= 0xe0 ? 3 : first >= 0xc2 ? 2 : 1;
}

static void character_put(FILE *to, const char *text, size_t length)
{
    uint32_t cp;

    /* invalid UTF-8, which a terminal could interpret as Latin-1 */
    if (!nm_utf8_next(text, length, &cp))
        for (size_t i = 0; i < length; i++)
            fprintf(to,
                    (uint8_t)text[i] >= 0x80 && (uint8_t)text[i] < 0xa0 ? "\\x%02x"
                                                                        : "%c",
                    (uint8_t)text[i]);
    else if (character_is_safe(cp))
        fwrite(text, 1, length, to);
    else
        fprintf(to, cp < 0x100 ? "\\x%02x" : "\\u%04x", cp);
}

static void byte_put(struct output_screen *screen, char c)
{
    if (screen->own) { /* ESC [ parameters letter */
        fputc(c, screen->to);
        screen->own = !(c >= '@' && c <= '~' && c != '[');
        return;
    }
    if (screen->part_n && ((uint8_t)c & 0xc0) != 0x80) { /* incomplete character */
        character_put(screen->to, screen->part, screen->part_n);
        screen->part_n = 0;
    }
    if (c == CLI_OWN) {
        screen->own = true;
        return;
    }
    screen->part[screen->part_n++] = c;
    if (screen->part_n < utf8_get_size((uint8_t)screen->part[0]))
        return;
    character_put(screen->to, screen->part, screen->part_n);
    screen->part_n = 0;
}

static ssize_t screen_on_write(void *cookie, const char *text, size_t length)
{
    struct output_screen *screen = cookie;

    for (size_t i = 0; i < length; i++)
        byte_put(screen, text[i]);
    return fflush(screen->to) ? 0 : (ssize_t)length;
}

static int screen_close(void *cookie)
{
    struct output_screen *screen = cookie;
    int r;

    character_put(screen->to, screen->part,
                  screen->part_n); /* incomplete character at the end */
    r = fclose(screen->to);
    free(screen);
    return r;
}

static FILE *screen_open(struct output_screen *screen, FILE *to,
                         cookie_close_function_t *close)
{
    FILE *file;

    screen->to = to;
    file = fopencookie(
        screen, "w", (cookie_io_functions_t){ .write = screen_on_write, .close = close });
    if (!file)
        abort(); /* out of memory */
    return file;
}

FILE *cli_screen(FILE *to)
{
    return screen_open(nm_alloc(sizeof(struct output_screen)), to, screen_close);
}

void cli_screen_open(void)
{
    if (real_stdout)
        return;
    real_stdout = stdout;
    stdout = screen_open(&standard[0], stdout, NULL);
    setvbuf(stdout, NULL, isatty(STDOUT_FILENO) ? _IOLBF : _IOFBF, BUFSIZ);
    real_stderr = stderr;
    stderr = screen_open(&standard[1], stderr, NULL);
    setvbuf(stderr, NULL, _IONBF, 0);
}

FILE *cli_content(FILE *of)
{
    fflush(of);
    return !real_stdout ? of : of == stderr ? real_stderr : real_stdout;
}

int cli_vfprintf(FILE *file, const char *fmt, va_list ap)
{
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };

    if (file == real_stdout || file == real_stderr)
        return vfprintf(file, fmt, ap);
    nm_lines_vprintf(&text, NM_LINES_ESCAPE, fmt, ap);
    return fwrite(nm_buf_cstr(&text), 1, text.n, file) == text.n ? (int)text.n : -1;
}

int cli_fprintf(FILE *file, const char *fmt, ...)
{
    va_list ap;
    int length;

    va_start(ap, fmt);
    length = cli_vfprintf(file, fmt, ap);
    va_end(ap);
    return length;
}

const char *cli_printable(const struct cli *cli, const char *text)
{
    char *out = NULL;
    size_t n;
    FILE *file = cli_screen(open_memstream(&out, &n));
    const char *r;

    fprintf(file, "%s", text);
    fclose(file);
    r = nm_arena_str(cli->arena, out);
    free(out);
    return r;
}
