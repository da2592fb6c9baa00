/* SPDX-License-Identifier: Apache-2.0 */
/* Scans templates for calls (template_calls.h). Syntax errors are left to the client. */
#include "jobspec/providers/template_calls.h"

#include <ctype.h>

#include "jobspec/validate/validate.h"

#define SPACES " \t\r\n"
/* Delimiters are compared at each position, so their length multiplies the work. */
#define DELIMITER_BYTES_MAX 32

/* Returns the closing quote of the literal that begins at `text`, or the end of `text`.
 */
static const char *literal_find_end(const char *text)
{
    const char *end = text + 1;

    while (*end && *end != *text)
        end += *end == '\\' && *text != '`' && end[1] ? 2 : 1;
    return end;
}

static const char *word_find_end(const char *text)
{
    while (isalnum((unsigned char)*text) || *text == '_' || (unsigned char)*text >= 0x80)
        text++;
    return text;
}

static const char *comment_find_end(const char *text)
{
    while (*text && !(text[0] == '*' && text[1] == '/'))
        text++;
    return text;
}

static void text_copy(char *to, size_t size, const char *start, const char *end)
{
    size_t length = NM_MIN((size_t)(end - start), size - 1);

    memcpy(to, start, length);
    to[length] = '\0';
}

static void template_calls_track_blocks(struct template_calls *calls)
{
    calls->is_always_reached = !calls->depth && !calls->can_skip_rest;
    if (ONE_OF(calls->function, "else", "and", "or"))
        calls->can_skip_rest = true;
    else if (ONE_OF(calls->function, "if", "with", "range", "define", "block"))
        calls->opens_block = !calls->can_skip_rest; /* `else if` shares its `end`. */
    else if (nm_streq(calls->function, "end") && calls->depth)
        calls->depth--;
}

static void template_calls_read_call(struct template_calls *calls)
{
    const char *end = word_find_end(calls->position), *next = end + strspn(end, SPACES);

    text_copy(calls->function, sizeof calls->function, calls->position, end);
    template_calls_track_blocks(calls);
    calls->position = end;
    calls->argument[0] = '\0';
    calls->has_more_arguments = false;
    if (*next != '"' && *next != '`')
        return;
    end = literal_find_end(next);
    text_copy(calls->argument, sizeof calls->argument, next + 1, end);
    calls->position = end + (*end != '\0');
    next = calls->position + strspn(calls->position, SPACES);
    calls->has_more_arguments =
        !strchr("|)-", *next) && !nm_has_prefix(next, calls->right);
}

/* Reads one token. Returns true if the token is a call. */
static bool template_calls_read_token(struct template_calls *calls)
{
    const char *text = calls->position;
    const char *delimiter = calls->is_in_action ? calls->right : calls->left;

    calls->position = text + 1;
    if (*text == *delimiter && nm_has_prefix(text, delimiter)) {
        calls->position = text + strlen(delimiter);
        calls->is_in_action = !calls->is_in_action;
        calls->depth += calls->opens_block;
        calls->opens_block = calls->can_skip_rest = false;
    } else if (!calls->is_in_action) {
        return false;
    } else if (strchr("\"'`", *text)) {
        calls->position = literal_find_end(text);
        calls->position += *calls->position != '\0';
    } else if (text[0] == '/' && text[1] == '*') {
        calls->position = comment_find_end(text + 2);
    } else if (*text == '.' || *text == '$') {
        calls->position = word_find_end(text + 1);
    } else if (isalpha((unsigned char)*text)) {
        calls->position = text;
        template_calls_read_call(calls);
        return true;
    }
    return false;
}

bool template_calls_next(struct template_calls *calls)
{
    for (;;) {
        const struct nm_template *template;

        while (!nm_empty(calls->position))
            if (template_calls_read_token(calls))
                return true;
        if (calls->next_template == calls->task->templates.n)
            return false;
        template = calls->task->templates.v[calls->next_template++];
        calls->left = nm_empty(template->left_delim) ? "{{" : template->left_delim;
        calls->right = nm_empty(template->right_delim) ? "}}" : template->right_delim;
        calls->is_in_action = calls->opens_block = calls->can_skip_rest = false;
        calls->depth = 0;
        if (NM_MAX(strlen(calls->left), strlen(calls->right)) <= DELIMITER_BYTES_MAX)
            calls->position = template->embedded_tmpl;
    }
}
