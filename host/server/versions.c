/* SPDX-License-Identifier: Apache-2.0 */
/* Compares the versions of the log that servers can read (the tag SERVER_SPEAKS).
 *
 * The leader writes only entries that all servers of its cluster can read. So the log can
 * contain any entry that the lowest version among them supports. The leader adds no
 * server with an even lower version: that server would stop at the first entry that it
 * cannot decode.
 *
 * After a start, the gossip does not know the servers that are down. Each server
 * therefore stores the lowest version that it has last seen in the complete cluster.
 * Otherwise an outage would switch off each check that needs a recent version. */
#include "server/internal.h"

#include "base/logging/log.h"

/* Returns the highest log version that the member can read, or 0 if it has no
 * SERVER_SPEAKS tag. */
static int64_t member_log_version(const struct cluster_member *member)
{
    const char *speaks = nm_map_value(&member->pub.tags, SERVER_SPEAKS);
    int64_t version;

    return speaks && nm_parse_i64(speaks, &version) == 0 ? version : 0;
}

bool server_all_speak(const struct server *server, int64_t version)
{
    for (const struct cluster_member *member = member_next(server, NULL); member;
         member = member_next(server, member))
        if (member->same_region && !member->doubted && !member->foreign &&
            !member_is_self(server, member) &&
            !nm_state_is(member->pub.status, NM_MEMBER_LEFT) &&
            member_log_version(member) < version)
            return false;
    return true;
}

/* Returns the lowest version of the other servers in the cluster's configuration, or
 * INT64_MAX if there are none. A server that the gossip does not know has `if_unknown`.
 */
static int64_t cluster_get_lowest_version(const struct server *server, int64_t if_unknown)
{
    struct consensus_server servers[CONSENSUS_SERVERS_MAX];
    size_t n = consensus_get_servers(server->consensus, servers);
    int64_t lowest = INT64_MAX;

    for (size_t i = 0; i < n; i++) {
        const struct cluster_member *member = member_by_id(server, servers[i].id);

        if (servers[i].id != server->id)
            lowest = NM_MIN(lowest, member ? member_log_version(member) : if_unknown);
    }
    return lowest;
}

void server_record_cluster_version(struct server *server)
{
    int64_t stored = (int64_t)stored_number_get(server->cluster_version);
    int64_t lowest = cluster_get_lowest_version(server, stored);

    if (lowest != INT64_MAX)
        stored_number_set(server->cluster_version,
                          (uint64_t)NM_MAX(NM_MIN(lowest, SERVER_SPEAKS_OWN), 0));
}

bool server_cluster_speaks(const struct server *server, int64_t version)
{
    int64_t stored = (int64_t)stored_number_get(server->cluster_version);

    return cluster_get_lowest_version(server, stored) >= version &&
           server_all_speak(server, version);
}

bool member_is_outdated(const struct server *server, const struct cluster_member *member,
                        const struct consensus_server *in, size_t n)
{
    int64_t oldest = SERVER_SPEAKS_OWN;

    for (size_t i = 0; i < n; i++) {
        const struct cluster_member *inside = member_by_id(server, in[i].id);

        if (inside && in[i].id != server->id)
            oldest = NM_MIN(oldest, member_log_version(inside));
    }
    return member_log_version(member) < oldest;
}

void member_report_outdated(struct cluster_member *member)
{
    if (!member->outdated)
        log_error("server",
                  "a server is not added to the cluster, because its version cannot read "
                  "the log; upgrade that server",
                  "name", member->pub.name, "log_version",
                  LOG_INT(member_log_version(member)), NULL);
    member->outdated = true;
}

bool server_report_if_outdated(const struct server *server)
{
    const struct cluster_member *newer = NULL;

    if (!consensus_is_empty(server->consensus))
        return false;
    for (const struct cluster_member *member = member_next(server, NULL); member;
         member = member_next(server, member)) {
        if (!member_is_up(member) || member_is_self(server, member))
            continue;
        if (member_log_version(member) <= SERVER_SPEAKS_OWN)
            return false;
        newer = member;
    }
    if (newer)
        log_warn(
            "server",
            "the other servers have a newer version. If they have formed a cluster, "
            "its leader does not add this server, which cannot read the log; upgrade "
            "this server",
            "name", newer->pub.name, "log_version", LOG_INT(member_log_version(newer)),
            NULL);
    return newer != NULL;
}
