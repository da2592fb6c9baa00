/* SPDX-License-Identifier: Apache-2.0 */
/* Computes the migration token, which lets the next node of an allocation read the
 * allocation's disk from the previous node. The token is a digest of the allocation ID,
 * keyed with the secret of the previous node. Only the servers and that node know the
 * secret. */
#include "model/model.h"

#include <blake2.h>

char *nm_migrate_token(struct nm_arena *arena, const char *alloc_id,
                       const char *node_secret)
{
    size_t n = strlen(node_secret);
    struct nm_buf text = { 0 };
    blake2b_state state;
    uint8_t sum[64];
    char *token;

    if (!n || n > sizeof sum)
        return nm_arena_str(arena, "");
    if (blake2b_init_key(&state, sizeof sum, node_secret, n) != 0 ||
        blake2b_update(&state, (const uint8_t *)alloc_id, strlen(alloc_id)) != 0 ||
        blake2b_final(&state, sum, sizeof sum) != 0)
        abort();
    nm_base64(&text, sum, sizeof sum, true);
    /* Padding, as in Go's URLEncoding. */
    token = nm_arena_printf(arena, "%s==", nm_buf_cstr(&text));
    nm_buf_done(&text);
    return token;
}

char *nm_migrate_proof(struct nm_arena *arena, const char *alloc_id,
                       const char *receiver_secret)
{
    return nm_migrate_token(arena, nm_arena_printf(arena, "proof/%s", alloc_id),
                            receiver_secret);
}
