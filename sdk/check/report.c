/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the results of nomad-plugin-check in the format TAP 13. All processes of the
 * check share one sequence of test numbers. */
#include "check.h"

#include <sys/mman.h>

static struct {
    int count, failed;
} * tally;

void report_begin(void)
{
    tally = mmap(NULL, sizeof *tally, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS,
                 -1, 0);
    if (tally == MAP_FAILED)
        abort();
    printf("TAP version 13\n");
}

void report_end(void)
{
    printf("1..%d\n", tally->count);
}

/* Writes a note. Text of a plugin can contain several lines: each becomes a comment line
 * of its own. */
static void report_note_va(const char *fmt, va_list ap)
{
    _cleanup_free_ char *text = NULL;

    if (vasprintf(&text, fmt, ap) < 0)
        abort();
    for (char *line = text, *next; line; line = next) {
        next = strchr(line, '\n');
        if (next)
            *next++ = '\0';
        printf("# %s\n", line);
    }
    fflush(stdout);
}

void report_note(const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    report_note_va(fmt, ap);
    va_end(ap);
}

/* Writes the result line of a check. Escapes the name, because in TAP a # would begin a
 * directive, and a newline would begin another line. */
static void report_write_line(bool kept, const char *name)
{
    printf("%s %d - ", kept ? "ok" : "not ok", ++tally->count);
    for (; *name; name++) {
        if (*name == '#' || *name == '\\')
            putchar('\\');
        putchar(*name == '\n' ? ' ' : *name);
    }
}

bool report_result(bool kept, const char *text, const char *seen, ...)
{
    va_list ap;

    report_write_line(kept, text);
    putchar('\n');
    if (!kept) {
        tally->failed++;
        va_start(ap, seen);
        report_note_va(seen, ap);
        va_end(ap);
    }
    fflush(stdout);
    return kept;
}

void report_skip(const char *text, const char *reason)
{
    report_write_line(true, text);
    printf(" # SKIP %s\n", reason);
    fflush(stdout);
}

int report_count_failures(void)
{
    return tally->failed;
}
