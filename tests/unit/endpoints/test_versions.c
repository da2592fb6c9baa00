/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that a server writes only log entries that all servers of its cluster can read.
 */
#include "world.h"

#define OTHER_ID "11111111-2222-4333-8444-555555555555"

static void member_announce(struct world *w, const char *speaks)
{
    const char *k[] = { "role", "region", "id", "rpc_addr", "port", SERVER_SPEAKS };
    const char *v[] = { SERVER_ROLE, "global", OTHER_ID, "10.0.0.2", "4647", speaks };
    struct server_member m = { .name = "other.global",
                               .host = "10.0.0.2",
                               .port = 4648,
                               .status = "alive",
                               .tags = { NM_COUNT(k), k, v } };

    server_update_member(w->s, &m);
    server_confirm_member(w->s, member_id(OTHER_ID), "10.0.0.2:4647");
}

static void on_added(void *arg, const struct nm_error *e, uint64_t index)
{
    (void)index;
    assert_null(e);
    *(bool *)arg = true;
}

static void compact_format_waits_for_all_servers(void **state)
{
    struct world *w = *state;
    bool added = false;

    assert_true(server_cluster_speaks(w->s, SERVER_SPEAKS_COMPACT));
    consensus_add_server(w->s->consensus, member_id(OTHER_ID), "10.0.0.2:4647",
                         CONSENSUS_SPARE, on_added, &added);
    while (!added)
        assert_true(sim_step(w->sim, sim_time(w->sim) + NM_SECOND));
    /* The gossip has not reported the other server yet. */
    assert_false(server_cluster_speaks(w->s, SERVER_SPEAKS_COMPACT));
    member_announce(w, "6");
    assert_false(server_cluster_speaks(w->s, SERVER_SPEAKS_COMPACT));
    member_announce(w, "7");
    assert_true(server_cluster_speaks(w->s, SERVER_SPEAKS_COMPACT));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(compact_format_waits_for_all_servers),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
