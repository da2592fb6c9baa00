/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which servers vote. The other servers have the state, too, and answer requests,
 * but no commit waits for them.
 *
 *    - A reader (non_voting_server) never votes.
 *    - A new or returned server does not vote before the stabilization time is over.
 *    - With upgrade migration: when the servers with the highest version are at least as
 *      many as the other voters, only they vote. Until then, no further server with that
 *      version becomes a voter. With redundancy zones, those of one zone count once.
 *    - With redundancy zones: one server of each zone votes. The current voter keeps its
 *      vote; without a voter, the server with the lowest ID votes. If the voter fails,
 *      another server of the zone replaces it.
 *    - All others vote. */
#include "server/cluster/vote.h"

static bool server_may_vote(const struct vote_server *server)
{
    return server->alive && !server->reader && (server->steady || server->votes);
}

static int version_compare(const char *left, const char *right)
{
    struct nm_version va, vb;
    bool has_a = nm_version_parse(left, &va) == 0,
         has_b = nm_version_parse(right, &vb) == 0;

    return has_a && has_b ? nm_version_cmp(&va, &vb) : (int)has_a - (int)has_b;
}

/* Returns true if an earlier server of the list can vote for the zone of server `index`,
 * and has the same version. */
static bool zone_is_counted(const struct vote_server *all, size_t index)
{
    for (size_t k = 0; *all[index].zone && k < index; k++)
        if (server_may_vote(&all[k]) && nm_streq(all[k].zone, all[index].zone) &&
            version_compare(all[k].version, all[index].version) == 0)
            return true;
    return false;
}

/* Returns true if the version of server `index` allows it to vote. */
static bool version_allows_vote(const struct vote_server *all, size_t n, size_t index,
                                struct vote_rules rules)
{
    const char *highest = "";
    size_t new_count = 0, old_count = 0;

    for (size_t k = 0; k < n; k++)
        if (server_may_vote(&all[k]) && version_compare(all[k].version, highest) > 0)
            highest = all[k].version;
    for (size_t k = 0; k < n; k++) {
        bool is_new = version_compare(all[k].version, highest) == 0;

        if (is_new && server_may_vote(&all[k]) &&
            !(rules.zones && zone_is_counted(all, k)))
            new_count++;
        old_count += !is_new && all[k].alive && all[k].votes;
    }
    return version_compare(all[index].version, highest) == 0
               ? new_count >= old_count || all[index].votes
               : new_count < old_count;
}

bool vote_wanted(const struct vote_server *all, size_t n, size_t index,
                 struct vote_rules rules)
{
    const struct vote_server *own = &all[index];

    if (own->reader || !(own->steady || own->votes) ||
        (rules.upgrades && !version_allows_vote(all, n, index, rules)))
        return false;
    if (!rules.zones || !*own->zone)
        return true;
    for (size_t k = 0; k < n; k++) {
        const struct vote_server *server = &all[k];

        if (k == index || !server_may_vote(server) ||
            strcmp(server->zone, own->zone) != 0 ||
            (rules.upgrades && !version_allows_vote(all, n, k, rules)))
            continue;
        if (server->votes != own->votes ? server->votes : server->id < own->id)
            return false;
    }
    return true;
}
