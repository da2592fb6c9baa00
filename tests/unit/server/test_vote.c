/* SPDX-License-Identifier: Apache-2.0 */
/* Tests which servers of a cluster vote. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "server/cluster/vote.h"

#define VOTE_SERVER(id, zone, reader, votes)                                             \
    {                                                                                    \
        id, zone, "", reader, true, votes, true                                          \
    }

static void each_zone_has_one_voter(void **state)
{
    struct vote_server all[] = {
        VOTE_SERVER(5, "a", false, true),  VOTE_SERVER(3, "a", false, false),
        VOTE_SERVER(4, "b", false, false), VOTE_SERVER(7, "b", false, false),
        VOTE_SERVER(1, "b", true, false),  VOTE_SERVER(9, "", false, false),
    };
    const struct vote_rules zones = { .zones = true }, none = { 0 };

    (void)state;
    assert_true(vote_wanted(all, 6, 0, zones)); /* already a voter */
    assert_false(vote_wanted(all, 6, 1, zones));
    /* the zone has no voter: the server with the lowest ID */
    assert_true(vote_wanted(all, 6, 2, zones));
    assert_false(vote_wanted(all, 6, 3, zones));
    assert_false(vote_wanted(all, 6, 4, zones)); /* a read-only server */
    assert_true(vote_wanted(all, 6, 5, zones));  /* a server without a zone */

    all[0].alive = false; /* the next server of the zone replaces it */
    assert_true(vote_wanted(all, 6, 1, zones));
    for (size_t i = 0; i < 6; i++)
        assert_int_equal(vote_wanted(all, 6, i, none), i != 4);
}

/* Compares the wanted voters with `want` (+ voter, - no voter), and then changes the
 * servers accordingly. */
static void check_voters(struct vote_server *all, struct vote_rules rules,
                         const char *want)
{
    char got[7] = "";

    for (size_t i = 0; i < 6; i++)
        got[i] = all[i].alive && vote_wanted(all, 6, i, rules) ? '+' : '-';
    assert_string_equal(got, want);
    for (size_t i = 0; i < 6; i++)
        all[i].votes = got[i] == '+';
}

static void voters_change_to_a_newer_version(void **state)
{
    const struct vote_rules rules = { .upgrades = true };
    struct vote_server all[6];

    (void)state;
    for (size_t i = 0; i < 6; i++)
        all[i] = (struct vote_server){ i + 1, "",  i < 3 ? "" : "1.10.0", false, i < 5,
                                       i < 3, true };
    all[4].steady = false;
    /* two newer servers are alive, but one of them is not stable yet */
    check_voters(all, rules, "+++---");
    all[4].steady = true;
    check_voters(all, rules, "+++---");
    all[5].alive = true;
    check_voters(all, rules, "---+++"); /* there are as many newer servers as voters */
    check_voters(all, rules, "---+++");
    all[3].alive = false;
    /* a failure does not return the vote to the old version */
    check_voters(all, rules, "----++");
    for (size_t i = 0; i < 3; i++)
        all[i].version = "1.9.0"; /* versions are compared as numbers, not as text */
    check_voters(all, rules, "----++");
}

static void newer_servers_of_one_zone_count_once(void **state)
{
    const struct vote_rules rules = { .upgrades = true, .zones = true };
    struct vote_server all[] = {
        VOTE_SERVER(1, "a", false, true),  VOTE_SERVER(2, "b", false, true),
        VOTE_SERVER(3, "c", false, true),  VOTE_SERVER(4, "a", false, false),
        VOTE_SERVER(5, "a", false, false), VOTE_SERVER(6, "a", false, false),
    };

    (void)state;
    for (size_t i = 3; i < 6; i++)
        all[i].version = "2";
    check_voters(all, rules, "+++---");
    all[4].zone = "b";
    check_voters(all, rules, "+++---");
    all[5].zone = "c";
    check_voters(all, rules, "---+++");
}

static void returning_server_waits_for_its_vote(void **state)
{
    struct vote_server all[] = { VOTE_SERVER(1, "a", false, true),
                                 VOTE_SERVER(2, "a", false, false) };
    const struct vote_rules zones = { .zones = true };

    (void)state;
    all[0].alive = false;
    all[1].steady = false;
    assert_false(vote_wanted(all, 2, 1, zones));
    all[1].steady = true;
    assert_true(vote_wanted(all, 2, 1, zones));
    all[0] =
        /* the failed server is back */
        (struct vote_server){ 1, "a", "", false, true, false, false };
    all[1].votes = true;
    assert_false(vote_wanted(all, 2, 0, zones));
    assert_true(vote_wanted(all, 2, 1, zones));
    /* an unstable server does not keep another one from becoming a voter */
    all[1].votes = false;
    assert_true(vote_wanted(all, 2, 1, zones));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(each_zone_has_one_voter),
        cmocka_unit_test(voters_change_to_a_newer_version),
        cmocka_unit_test(newer_servers_of_one_zone_count_once),
        cmocka_unit_test(returning_server_waits_for_its_vote),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
