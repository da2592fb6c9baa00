/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the import of a state that Nomad has saved. The program must be able to restore
 * each imported state. The same bytes are also decoded as a message in which another
 * server asks for the address of a host. */
#include "server/state/archive.h"
#include "server/internal.h"
#include "fsm/fsm.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct nm_buf state = { 0 };
    struct named_message named;
    struct nm_error e = { 0 };

    if (named_decode(data, size, &named) == 0 &&
        strnlen(named.host, sizeof named.host) == sizeof named.host)
        abort();
    nm_buf_put(&state, data, size);
    if (archive_state_is_nomads(&state) && import_finish(import_new(), &state, &e) == 0) {
        struct store *s = store_new();
        struct fsm_restore *r = fsm_restore_new(s);

        fsm_restore_set_untrusted(r);
        if (fsm_restore_add(r, state.p, state.n, &e) < 0 || fsm_restore_end(r, &e) < 0)
            abort();
        store_free(s);
    }
    nm_buf_done(&state);
    return 0;
}
