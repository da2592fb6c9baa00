/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and writes archives of the state: a gzip-compressed tar file that contains
 * meta.json, state.bin and SHA256SUMS, like Nomad's snapshots. The format of state.bin is
 * our own.
 *
 * The functions can run on any thread. */
#ifndef SERVER_ARCHIVE_H
#define SERVER_ARCHIVE_H

#include "fsm/fsm.h"

#define ARCHIVE_STATE_MAX (1u << 30) /* largest size of state.bin, in bytes */

struct archive_meta {
    uint64_t index, term;
    const char *id, *address; /* the server that saved the state */
    int64_t time_ns;
};
int archive_pack(const struct archive_meta *m, const void *state, size_t n,
                 struct nm_buf *out);
/* Unpacks an archive and checks its sums. Errors have Nomad's texts. `meta` receives the
 * text of meta.json; it may be NULL. A state that Nomad saved is converted to our format.
 */
int archive_unpack(const void *p, size_t n, struct nm_buf *state, struct nm_buf *meta,
                   struct nm_error *reterr);
/* Parses meta.json. The strings live in arena `a`. */
int archive_meta_read(const struct nm_buf *text, struct nm_arena *a,
                      struct archive_meta *ret, struct nm_error *reterr);

/* import.c: archive_state_is_nomads() returns true if a state has Nomad's format.
 * import_state() converts such a state to our format. */
bool archive_state_is_nomads(const struct nm_buf *state);
int import_state(struct nm_buf *state, struct nm_error *reterr);
/* Helpers for import and export. An imported state has no allocations, so each job that
 * should run gets an evaluation. */
/* the caller owns the reference */
struct nm_eval *job_new_import_eval(const struct nm_job *j, uint64_t index);
bool job_runs_after_import(const struct nm_job *j);
void job_summary_reset(struct nm_job_summary *j);
/* keyring.c: encrypts the parts of a root key again as Nomad does, without the key's ID
 * as authenticated data. */
void keyring_wrap_for_nomad(struct nm_wrapped_root_keys *w);
/* export.c: writes the state in Nomad's format. */
void export_state(struct store *s, struct nm_buf *out);

#endif
