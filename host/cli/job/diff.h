/* SPDX-License-Identifier: Apache-2.0 */
/* Formats the differences of a job as text. */
#ifndef NM_CLI_DIFF_H
#define NM_CLI_DIFF_H

#include <jansson.h>

#include "base/base.h"

/* Appends the differences to `out` as text. `diff` is the member Diff in the API's
 * response for a plan or for job versions. */
void cli_diff_text(const json_t *diff, bool color, bool verbose, struct nm_buf *out);

#endif
