/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the mistakes in the first line of a template that keep Linux from running its
 * file (execve(2), "Interpreter scripts"). The command line and the client both use it.
 *
 * A fault is reported only if each rendering has it. The first line is therefore read up
 * to the first action that can print, with the trim markers of Go's text/template. */
#include "base/text/strings.h"
#include "jobspec/jobspec.h"

#define SPACES " \t\r\n"
#define FIRST_LINE_MAX 256 /* BINPRM_BUF_SIZE of Linux */

enum action_kind {
    ACTION_NONE,
    ACTION_SILENT,
    ACTION_BRANCH,
    ACTION_DEFINITION,
    ACTION_ELSE,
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
    if (action_has_keyword(action, "else"))
        return ACTION_ELSE;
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

/* Returns true if the template prints at most spaces unless it enters all `entered`
 * branches that are open. `kind` is the action that was read last. */
static bool reader_has_no_alternative(struct script_reader *reader, enum action_kind kind,
                                      size_t entered)
{
    size_t depth = entered;

    for (; entered && kind != ACTION_NONE; kind = reader_next(reader)) {
        if (kind == ACTION_ELSE && depth == entered)
            return false;
        depth += kind == ACTION_BRANCH || kind == ACTION_DEFINITION;
        if (kind == ACTION_END && depth-- == entered)
            break;
    }
    while (entered && kind == ACTION_END) {
        kind = reader_next(reader);
        if (strspn(reader->literal, SPACES) < reader->literal_length)
            return false;
    }
    return !entered || kind == ACTION_NONE;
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

enum jobspec_script_fault jobspec_script_find_fault(const struct nm_template *template)
{
    struct script_reader reader = {
        .rest = nm_s(template->embedded_tmpl),
        .left = nm_empty(template->left_delim) ? "{{" : template->left_delim,
        .right = nm_empty(template->right_delim) ? "}}" : template->right_delim,
    };
    char line[FIRST_LINE_MAX + 1] = "";
    size_t length = 0, entered = 0;

    for (;;) {
        enum action_kind kind = reader_next(&reader);
        size_t added = NM_MIN(reader.literal_length, FIRST_LINE_MAX - length);
        enum jobspec_script_fault fault;

        memcpy(line + length, reader.literal, added);
        length += added;
        fault = text_find_fault(line);
        if (fault && reader_has_no_alternative(&reader, kind, entered))
            return fault;
        if (fault || (kind != ACTION_SILENT && kind != ACTION_BRANCH))
            return JOBSPEC_SCRIPT_NO_FAULT;
        entered += kind == ACTION_BRANCH;
    }
}
