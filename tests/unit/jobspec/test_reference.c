/* SPDX-License-Identifier: Apache-2.0 */
/* Compares docs/reference/JOB.md with the tables of the model. NM_UPDATE=1 updates the
 * page. */
#include <ctype.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "model/model.h"
#include "jobspec/jobspec.h"

static const char page_head[] =
    "# The job file\n\n"
    "This page lists all blocks and arguments of a job file, each with an example. "
    "Begin with the block `job`, whose members are in the section [Job](#job). "
    "The [guides](../README.md#jobs) explain how to use them, and [blocks](blocks) "
    "contains the complete jobs from which the examples come.\n\n"
    "This page is generated from the tables in `host/model/objects`. To change it, edit "
    "the descriptions there, and run "
    "`NM_UPDATE=1 build/dev/tests/unit_jobspec_reference`.\n\n";

static void page_file_read(const char *path, struct nm_buf *to)
{
    char chunk[4096];
    FILE *file = fopen(path, "r");

    assert_non_null(file);
    for (size_t n; (n = fread(chunk, 1, sizeof chunk, file)) > 0;)
        nm_buf_put(to, chunk, n);
    fclose(file);
}

/* ---- examples ---------------------------------------------------------------------- */
/* Returns the line at which the first block with this name begins. `above`: the name of
 * its parent block, or NULL for any. */
static const char *text_find_block(const char *text, const char *name, const char *above,
                                   size_t *ret_indent)
{
    /* names of the open blocks by depth; the files have the canonical format */
    char open[16][64] = { 0 };

    for (const char *line = text, *next; line; line = next) {
        size_t indent = strspn(line, " "), word = strcspn(line + indent, " \n");

        next = strchr(line, '\n');
        next = next ? next + 1 : NULL;
        if (!word || line[indent + word] != ' ' ||
            line[indent + word + strspn(line + indent + word, " ")] == '=')
            continue;
        assert_true(indent / 2 < NM_COUNT(open));
        if (word == strlen(name) && !memcmp(line + indent, name, word) &&
            (!above || (indent && nm_streq(open[indent / 2 - 1], above)))) {
            *ret_indent = indent;
            return line;
        }
        snprintf(open[indent / 2], sizeof *open, "%.*s", (int)word, line + indent);
    }
    return NULL;
}

/* Writes the block with its indentation removed, and returns its end. */
static const char *page_add_block(struct nm_buf *out, const char *line, size_t indent)
{
    bool more = true;

    for (bool first = true; more; first = false) {
        size_t n = strcspn(line, "\n"), skip = NM_MIN(indent, strspn(line, " "));

        nm_buf_put(out, line + skip, n - skip + 1);
        more = first ? line[n - 1] == '{' : n != indent + 1 || line[indent] != '}';
        line += n + 1;
    }
    return line;
}

/* The parts of the job files that the page already shows, with their sections. */
struct shown_examples {
    struct shown_example {
        const char *start, *end, *title;
        int title_length;
    } list[128];
    size_t count;
};

/* Writes the example of a block, or a link if an earlier example contains it. */
static void page_add_example(struct nm_buf *out, struct shown_examples *shown,
                             const char *jobs, const char *title, size_t length)
{
    char name[128], *above;
    const char *at;
    size_t indent = 0;

    snprintf(name, sizeof name, "%.*s", (int)length, title);
    above = strstr(name, " of ");
    if (above) {
        *above = 0;
        above += 4;
    }
    at = text_find_block(jobs, nm_streq(name, "Job") ? "job" : name, above, &indent);
    if (!at)
        fail_msg("docs/reference/blocks has no example of '%.*s'", (int)length, title);
    for (size_t i = 0; i < shown->count; i++) {
        const struct shown_example *parent = &shown->list[i];

        if (at < parent->start || at >= parent->end)
            continue;
        nm_buf_printf(out, "\nExample: [%.*s](#", parent->title_length, parent->title);
        for (const char *c = parent->title; *c != '\n'; c++)
            nm_buf_putc(out, (char)(*c == ' ' ? '-' : tolower((unsigned char)*c)));
        nm_buf_puts(out, ").\n");
        return;
    }
    assert_true(shown->count < NM_COUNT(shown->list));
    nm_buf_puts(out, "\n```hcl\n");
    shown->list[shown->count++] =
        (struct shown_example){ at, page_add_block(out, at, indent), title, (int)length };
    nm_buf_puts(out, "```\n");
}

/* Writes the manual with an example after each table. */
static void page_add_examples(struct nm_buf *out, const char *manual, const char *jobs)
{
    struct shown_examples shown = { 0 };

    for (const char *at = manual, *next; at; at = next) {
        next = strstr(at + 1, "\n## ");
        nm_buf_put(out, at, next ? (size_t)(next - at) : strlen(at));
        at = at == manual ? at + 3 : at + 4;
        page_add_example(out, &shown, jobs, at, strcspn(at, "\n"));
    }
}

static void page_add_manual(struct nm_buf *out)
{
    /* The first file that contains a block provides its example. */
    static const char *const names[] = { "job",     "service", "periodic", "dispatched",
                                         "regions", "mesh",    "order" };
    struct nm_buf manual = { 0 }, jobs = { 0 };
    char path[512];

    for (size_t i = 0; i < NM_COUNT(names); i++) {
        snprintf(path, sizeof path, "%s/../../../docs/reference/blocks/%s.nomad.hcl",
                 NM_TEST_DIR, names[i]);
        page_file_read(path, &jobs);
    }
    jobspec_reference(&nm_job_schema, &manual);
    page_add_examples(out, nm_buf_cstr(&manual), nm_buf_cstr(&jobs));
    nm_buf_done(&manual);
    nm_buf_done(&jobs);
}

static void page_matches_the_model(void **state)
{
    char path[512];
    struct nm_buf want = { 0 }, have = { 0 };
    FILE *file;

    (void)state;
    nm_buf_puts(&want, page_head);
    page_add_manual(&want);
    snprintf(path, sizeof path, "%s/../../../docs/reference/JOB.md", NM_TEST_DIR);
    if (getenv("NM_UPDATE")) {
        file = fopen(path, "w");
        assert_non_null(file);
        assert_int_equal(fwrite(want.p, 1, want.n, file), want.n);
        fclose(file);
    }
    page_file_read(path, &have);
    if (have.n != want.n || memcmp(have.p, want.p, want.n))
        fail_msg("docs/reference/JOB.md is out of date: run this test with NM_UPDATE=1");
    nm_buf_done(&want);
    nm_buf_done(&have);
}

static void reference_can_use_api_names(void **state)
{
    struct nm_buf buffer = { 0 };

    (void)state;
    jobspec_reference(&nm_desired_updates_schema, &buffer);
    assert_non_null(strstr(nm_buf_cstr(&buffer), "| `InPlaceUpdate` | number |"));
    nm_buf_done(&buffer);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(page_matches_the_model),
        cmocka_unit_test(reference_can_use_api_names),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
