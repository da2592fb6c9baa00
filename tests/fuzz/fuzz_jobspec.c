/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the search for mistakes in the first line of a script. The input is the text of
 * a template. */
#include <stdint.h>

#include "jobspec/jobspec.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *text = nm_arena_strn(arena, (const char *)data, size);
    struct nm_template template = { .embedded_tmpl = text };

    (void)jobspec_script_find_fault(&template);
    template.left_delim = template.right_delim = "-";
    (void)jobspec_script_find_fault(&template);
    return 0;
}
