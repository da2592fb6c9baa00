/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the mistakes in the first line of a template that keep Linux from running its
 * file (execve(2), "Interpreter scripts"). The command line and the client both use it.
 */
#include "base/text/strings.h"
#include "jobspec/jobspec.h"

#define SPACES " \t\r\n"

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

enum jobspec_script_fault jobspec_script_find_fault(const struct nm_template *template)
{
    const char *text = nm_s(template->embedded_tmpl);
    const char *left = nm_empty(template->left_delim) ? "{{" : template->left_delim;
    const char *action = nm_find_text(text, left), *end = text + strcspn(text, "\r\n");

    if (!*text || (action && action <= text + strspn(text, SPACES "#")))
        return JOBSPEC_SCRIPT_NO_FAULT; /* An action can write the first line. */
    if (!nm_has_prefix(text, "#!"))
        return JOBSPEC_SCRIPT_NO_INTERPRETER;
    /* An action with "-" removes the line break before it. */
    if (action && (action < end ||
                   (action == end + strspn(end, SPACES) && action[strlen(left)] == '-')))
        return JOBSPEC_SCRIPT_NO_FAULT;
    return nm_has_prefix(end, "\r\n") && line_is_broken_by_return(text + 2, end)
               ? JOBSPEC_SCRIPT_CARRIAGE_RETURN
               : JOBSPEC_SCRIPT_NO_FAULT;
}
