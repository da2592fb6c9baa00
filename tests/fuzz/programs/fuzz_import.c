/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the conversion of Compose files and Kubernetes manifests. Whatever it accepts
 * must become a job file without syntax errors. */
#include <stdint.h>

#include "cli/import/import.h"
#include "hcl/hcl.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static int env_file_supply(void *arg, const char *path, size_t max, struct nm_buf *out)
{
    (void)arg;
    (void)path;
    (void)max;
    nm_buf_puts(out, "TAG=1\nPASSWORD=\"a\"\n");
    return 0;
}

static const struct hcl_io io = { .read_file = env_file_supply };
static const struct cli_hooks hooks = { .io = &io };

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct cli c = { .arena = nm_arena_new(), .hooks = &hooks };
    struct import im = { .c = &c, .a = c.arena, .folder = "/nonexistent", .name = "n" };
    const char *text = nm_arena_strn(c.arena, (const char *)data, size);

    if (import_convert(&im, "input", text) == 0) {
        for (const struct import_job *j = im.jobs; j; j = j->next) {
            struct hcl_diags d = { .arena = c.arena };
            struct nm_buf b = { 0 }, out = { 0 };

            import_write_job(&im, j, &b);
            if (hcl_format((const char *)b.p, b.n, "job", &out, &d) < 0) {
                fprintf(stderr, "invalid result:\n%s\n", nm_buf_cstr(&b));
                abort();
            }
            nm_buf_done(&b);
            nm_buf_done(&out);
        }
    }
    nm_arena_unref(c.arena);
    return 0;
}
