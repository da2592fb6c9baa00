/* SPDX-License-Identifier: Apache-2.0 */
/* Replaces the whole state (restore.c). The functions run on the loop, and each
 * replacement ends with consensus_finish_apply(). */
#ifndef SERVER_STATE_RESTORE_H
#define SERVER_STATE_RESTORE_H

#include "server/internal.h"

/* Replaces the state by a newer snapshot from the consensus. */
void restore_snapshot(struct server *s, struct consensus_saved *take);
/* Replaces the state by a saved state that earlier log entries have stored in pieces
 * (fsm_saved); the current entry has the last piece. Calls propose_finish_restore() at
 * the end. */
void restore_entries(struct server *s);
void restore_free(struct server *s);

struct wal;
struct wal_recovered;
/* Fills the empty store `s` with the state of a closed log: its snapshot and all entries
 * up to `last` (0: all), committed or not. */
int restore_at_rest(struct wal *w, const struct wal_recovered *rec, uint64_t last,
                    struct store *s, struct nm_error *e);

/* Recovers a cluster that has lost most of its servers, if the operator has written
 * <data_dir>/raft/peers.json (recover.c). Blocks; call it at the start, before the log is
 * opened. Returns 0 also if there is no such file. */
int recover_from_peers(struct server *s, struct nm_error *reterr);

#endif
