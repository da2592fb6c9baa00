/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the mistakes in the first line of a template that keep Linux from running its
 * file (execve(2), "Interpreter scripts"). The command line and the client both use it.
 *
 * A fault is reported only if each rendering has it. The search follows both ways of each
 * branch up to the first action that can print, with the trim markers of Go's
 * text/template. */
#include "base/text/strings.h"
#include "jobspec/jobspec.h"

#define SPACES " \t\r\n"
#define FIRST_LINE_MAX 256 /* BINPRM_BUF_SIZE of Linux */
#define BRANCHES_MAX 16    /* Each one can read the whole template again. */

enum action_kind {
    ACTION_NONE,
    ACTION_SILENT,
    ACTION_BRANCH,
    ACTION_DEFINITION,
    ACTION_ELSE,
    ACTION_ELSE_BRANCH, /* "else if" or "else with" */
    ACTION_END,
    ACTION_OUTPUT
};

struct script_reader {
    const char *rest, *left, *right;
    bool trims_start; /* the previous action ended with "-" */
    /* the text before the action that was read last, without the trimmed spaces */
    const char *literal;
    size_t literal_length;
};

static bool action_has_keyword(const char *action, const char *keyword)
{
    size_t length = strspn(action, "abcdefghijklmnopqrstuvwxyz");

    return length == strlen(keyword) && !strncmp(action, keyword, length);
}

static enum action_kind action_classify(const char *action)
{
    if (*action == '$') {
        action += strcspn(action, SPACES ":=}");
        action += strspn(action, SPACES);
        return *action == '=' || nm_has_prefix(action, ":=") ? ACTION_SILENT
                                                             : ACTION_OUTPUT;
    }
    if (action_has_keyword(action, "if") || action_has_keyword(action, "with") ||
        action_has_keyword(action, "range"))
        return ACTION_BRANCH;
    if (action_has_keyword(action, "define") || action_has_keyword(action, "block"))
        return ACTION_DEFINITION;
    if (action_has_keyword(action, "else")) {
        action += strlen("else");
        action += strspn(action, SPACES);
        return action_has_keyword(action, "if") || action_has_keyword(action, "with")
                   ? ACTION_ELSE_BRANCH
                   : ACTION_ELSE;
    }
    if (action_has_keyword(action, "end"))
        return ACTION_END;
    return nm_has_prefix(action, "/*") ? ACTION_SILENT : ACTION_OUTPUT;
}

/* Returns the right delimiter of an action, outside of its strings and its comment. */
static const char *action_find_end(const char *at, const char *right)
{
    if (nm_has_prefix(at, "/*") && !(at = strstr(at, "*/")))
        return NULL;
    for (char quote = 0; *at; at++) {
        if (!quote && nm_has_prefix(at, right))
            return at;
        if (quote && quote != '`' && *at == '\\' && at[1])
            at++;
        else if (*at == quote)
            quote = 0;
        else if (!quote && strchr("\"`'", *at))
            quote = *at;
    }
    return NULL;
}

/* Reads a literal text and the next action. Returns ACTION_NONE at the end. */
static enum action_kind reader_next(struct script_reader *reader)
{
    const char *start =
        reader->rest + (reader->trims_start ? strspn(reader->rest, SPACES) : 0);
    const char *action = nm_find_text(start, reader->left), *end;

    reader->literal = start;
    reader->literal_length = action ? (size_t)(action - start) : strlen(start);
    reader->rest = "";
    if (!action)
        return ACTION_NONE;
    action += strlen(reader->left);
    if (*action == '-') {
        action++;
        while (reader->literal_length &&
               strchr(SPACES, start[reader->literal_length - 1]))
            reader->literal_length--;
    }
    action += strspn(action, SPACES);
    end = action_find_end(action, reader->right);
    if (!end)
        return ACTION_OUTPUT; /* The parser reports this mistake. */
    reader->trims_start = end[-1] == '-';
    reader->rest = end + strlen(reader->right);
    return action_classify(action);
}

/* Skips the rest of a branch. Returns the action that ends it. */
static enum action_kind reader_skip_branch(struct script_reader *reader)
{
    for (size_t depth = 0;;) {
        enum action_kind kind = reader_next(reader);
        bool is_else = kind == ACTION_ELSE || kind == ACTION_ELSE_BRANCH;

        if (kind == ACTION_NONE || (!depth && (is_else || kind == ACTION_END)))
            return kind;
        depth += kind == ACTION_BRANCH || kind == ACTION_DEFINITION;
        depth -= kind == ACTION_END;
    }
}

/* Returns true if the carriage return at `end` becomes a part of the interpreter's name,
 * or of an option of a shell. Other interpreters, such as Perl, accept the latter. */
static bool line_is_broken_by_return(const char *line, const char *end)
{
    const char *space;

    line += strspn(line, " ");
    if (nm_has_prefix(line, "/usr/bin/env ") && line[strlen("/usr/bin/env ")] != '-')
        line += strlen("/usr/bin/env ");
    space = memchr(line, ' ', (size_t)(end - line));
    return !space || (space - line > 2 && nm_has_prefix(space - 2, "sh -"));
}

/* Judges the beginning of a file, which can be incomplete. */
static enum jobspec_script_fault text_find_fault(const char *text)
{
    const char *end = text + strcspn(text, "\r\n");

    if (!nm_has_prefix(text, "#!"))
        return nm_has_prefix("#!", text) ? JOBSPEC_SCRIPT_NO_FAULT
                                         : JOBSPEC_SCRIPT_NO_INTERPRETER;
    return nm_has_prefix(end, "\r\n") && line_is_broken_by_return(text + 2, end)
               ? JOBSPEC_SCRIPT_CARRIAGE_RETURN
               : JOBSPEC_SCRIPT_NO_FAULT;
}

/* One way through the branches of a template. */
struct script_rendering {
    struct script_reader reader;
    char line[FIRST_LINE_MAX + 1];
    size_t length;
};

struct script_search {
    enum jobspec_script_fault fault; /* of the first rendering that has one */
    unsigned branch_count;
};

static bool rendering_can_run(struct script_rendering rendering,
                              struct script_search *search);

/* Returns true if a rendering that does not enter the present branch can run. */
static bool alternative_can_run(struct script_rendering rendering,
                                struct script_search *search)
{
    if (++search->branch_count > BRANCHES_MAX)
        return true;
    if (reader_skip_branch(&rendering.reader) == ACTION_ELSE_BRANCH &&
        alternative_can_run(rendering, search))
        return true;
    return rendering_can_run(rendering, search);
}

/* Returns false if each continuation of the rendering has a fault, or prints nothing. */
static bool rendering_can_run(struct script_rendering rendering,
                              struct script_search *search)
{
    struct script_reader *reader = &rendering.reader;

    for (;;) {
        enum action_kind kind = reader_next(reader);
        size_t added = NM_MIN(reader->literal_length, FIRST_LINE_MAX - rendering.length);
        enum jobspec_script_fault fault;

        memcpy(rendering.line + rendering.length, reader->literal, added);
        rendering.length += added;
        fault = text_find_fault(rendering.line);
        if (!search->fault)
            search->fault = fault;
        if (fault || (kind == ACTION_NONE && !rendering.length))
            return false;
        if (kind == ACTION_NONE || kind == ACTION_OUTPUT || kind == ACTION_DEFINITION ||
            strchr(rendering.line, '\n'))
            return true;
        if (kind == ACTION_BRANCH && alternative_can_run(rendering, search))
            return true;
        while (kind == ACTION_ELSE || kind == ACTION_ELSE_BRANCH)
            kind = reader_skip_branch(reader);
    }
}

enum jobspec_script_fault jobspec_script_find_fault(const struct nm_template *template)
{
    const struct script_rendering start = {
        .reader = { .rest = nm_s(template->embedded_tmpl),
                    .left = nm_empty(template->left_delim) ? "{{" : template->left_delim,
                    .right =
                        nm_empty(template->right_delim) ? "}}" : template->right_delim },
    };
    struct script_search search = { 0 };

    return rendering_can_run(start, &search) ? JOBSPEC_SCRIPT_NO_FAULT : search.fault;
}
