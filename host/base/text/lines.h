/* SPDX-License-Identifier: Apache-2.0 */
/* Formats text for people, in which only the format can begin a line or a hint.
 *
 * The arguments can be names and messages that the author of a job has chosen. Their line
 * breaks become \n. Their arrows (==>) become ==\x3e, also within a line, because a
 * terminal can wrap the line there. */
#ifndef NM_BASE_LINES_H
#define NM_BASE_LINES_H

#include "base/base.h"

enum nm_lines_mode {
    NM_LINES_ESCAPE,
    /* For errors and warnings, which can have several lines. Empty lines and the items of
     * a list ("* ") stay as they are. Each other new line begins with "  | ". */
    NM_LINES_QUOTE,
    /* Keeps all line breaks. For the answers to a file that the user submits, because
     * they contain the traces of policies. */
    NM_LINES_KEEP,
};

void nm_lines_vprintf(struct nm_buf *out, enum nm_lines_mode mode, const char *fmt,
                      va_list ap) NM_PRINTF(3, 0);
/* Appends to `out` with NM_LINES_ESCAPE. */
void nm_lines_printf(struct nm_buf *out, const char *fmt, ...) NM_PRINTF(2, 3);

#endif
