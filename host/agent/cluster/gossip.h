/* SPDX-License-Identifier: Apache-2.0 */
/* Gossip between servers: joins and leaves the cluster, tracks its members, and connects
 * to them (gossip.c). */
#ifndef AGENT_GOSSIP_H
#define AGENT_GOSSIP_H

#include "base/base.h"

struct agent;
struct agent_gossip;

/* Starts the gossip and sets ag->gossip. Requires the server. A -dev agent continues if
 * the port is in use. */
int agent_gossip_start(struct agent *ag, struct nm_error *error);
/* Starts connections to other servers; call it after rpc_listen(). gossip_message() sends
 * a message on behalf of the server module (server_options.send). */
void gossip_link(struct agent *ag);
void gossip_message(void *arg, uint64_t to, const char *address, const void *data,
                    size_t size);

/* Exchanges member lists with a server at "host[:port]". `done` is called once, with NULL
 * on success. */
enum gossip_why {
    GOSSIP_EXCHANGE,  /* both are members */
    GOSSIP_REJOIN,    /* this server reconnects to servers that it already knows */
    GOSSIP_ANONYMOUS, /* a caller without the right agent:write gave the address */
    GOSSIP_JOIN       /* an operator gave the address, so servers on that host may join */
};
typedef void gossip_cb(const struct nm_error *error, void *arg);
void agent_gossip_join(struct agent_gossip *gossip, const char *address,
                       enum gossip_why why, gossip_cb *done, void *arg);
/* Returns the number of running exchanges that agent_gossip_join() started for this
 * reason. */
size_t agent_gossip_count_joins(const struct agent_gossip *gossip, enum gossip_why why);
/* Returns the number of other members. */
size_t agent_gossip_count_others(const struct agent_gossip *gossip);
/* Returns the name of a failed member, or NULL. */
const char *agent_gossip_failed(const struct agent_gossip *gossip);
/* Returns another region with saved addresses, but without a member, or NULL. */
const char *agent_gossip_find_absent_region(const struct agent_gossip *gossip,
                                            struct nm_arena *arena);
void agent_gossip_leave(struct agent_gossip *gossip, void (*done)(void *arg), void *arg);
/* Forces a member to leave. Returns -ENOENT if the name is unknown; the server then
 * forgets the region at the end of the name, if this region has no member. */
int agent_gossip_force_leave(struct agent_gossip *gossip, const char *name, bool prune);
/* Only servers on allowed hosts can join a cluster without gossip key and TLS.
 * gossip_is_open() returns true for such a cluster, gossip_named() checks whether a host
 * is allowed, and gossip_name() allows a host (gossip_allowed_hosts.c;
 * server_options.is_open, named, name_host). */
bool gossip_is_open(void *agent);
bool gossip_named(void *agent, const char *host);
void gossip_name(void *agent, const char *host);
void gossip_name_address(struct agent *ag, const char *address); /* "host[:port]" */
void named_load(struct agent *ag);
/* Resolves the configured names again, because a server on an unknown host has appeared.
 */
void agent_gossip_retry_join(struct agent_gossip *gossip);

/* Returns whether a gossip member that claims to be a server must prove this claim
 * (server_options.must_prove). */
bool gossip_must_prove(void *agent);
void gossip_prove(void *agent, const char *region, const char *address);
void agent_gossip_expel(void *agent, const char *name); /* for server_options.expel */
void agent_gossip_rekey(struct agent_gossip *gossip);   /* applies changed keys */

/* Writes "serf": {...} for the agent's statistics, with a leading comma. */
void agent_gossip_stats(const struct agent_gossip *gossip, struct nm_buf *out);

/* server_join.c: joins this server to its first peer, using the configured addresses. */
struct server_join;
/* Returns true if the configuration has an entry besides this server's own address. */
bool joining_names_others(struct agent *agent);
struct server_join *joining_new(struct agent *ag);
void joining_retry(struct server_join *join); /* starts at most one retry in 30 s */
/* answers to earlier join requests can still arrive */
void joining_stop(struct server_join *join);
void joining_free(struct server_join *join);

/* gossip_regions.c: reconnects to known servers of other regions. `self` is the name of
 * this server and must stay valid. */
struct gossip_regions_finder;
struct gossip;
struct gossip_regions_finder *finder_new(struct agent *ag, const struct gossip *protocol,
                                         const char *self);
void finder_update_regions(
    struct gossip_regions_finder *finder); /* call it when members have changed */
/* Returns the name of a saved region that is not among the present ones, or NULL. The
 * text is valid as long as `arena`. */
const char *finder_find_absent_region(const struct gossip_regions_finder *finder,
                                      struct nm_arena *arena);
/* Removes the region of `member_name` ("node.region") from the saved ones, unless it is
 * present. */
void finder_forget_region(struct gossip_regions_finder *finder, const char *member_name);
void finder_leave(struct gossip_regions_finder *finder);
void finder_free(struct gossip_regions_finder *finder);

void agent_gossip_close(struct agent_gossip *gossip); /* closes the sockets; the loop must
                                             run before agent_gossip_free() */
void agent_gossip_free(struct agent_gossip *gossip);

#endif
