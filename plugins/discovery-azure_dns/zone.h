/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and writes the record sets of a private DNS zone of Azure, for
 * discovery-azure_dns. */
#ifndef ZONE_H
#define ZONE_H

#include <pthread.h>

#include "common/cloud/azure_token.h"
#include "common/cloud/node_identity.h"
#include "common/net/peer.h"
#include "common/text/secret_json.h"
#include "nomad/discovery.h"

struct azure_dns_settings {
    const char *subscription, *resource_group, *zone, *endpoint;
    nomad_duration ttl;
    struct azure_identity azure;
    nomad_strings namespaces;
    nomad_map owners;
};

/* Limits of Azure ("Azure Private DNS limits" and "Overview of private DNS records"). */
#define ZONE_RECORDS_MAX 20 /* in one record set */
#define ZONE_TEXT_MAX 255   /* characters of one TXT string */
#define ZONE_TEXTS_MAX 4096 /* characters of all strings in a TXT record set */
#define ZONE_WRITES_PER_MINUTE                                                           \
    60 /* updates; deletions have the same limit of their own */

#define ZONE_SETS_MAX 5000 /* half of what Azure lists in a minute */
#define ZONE_KEY_SIZE 256
#define SECOND_NS INT64_C(1000000000)

struct write_budget {
    int64_t free_ns[ZONE_WRITES_PER_MINUTE]; /* ring: when each slot can be used again */
    const char *owners[ZONE_WRITES_PER_MINUTE]; /* namespace that has used each slot */
    size_t next;
};

/* The plugin answers from a copy of the zone, and adds its own writes to this copy. A key
 * is "TYPE/name", with the name in lower case. All times are monotonic. */
struct azure_dns_state {
    /* Held from zone_open() to zone_close(). It protects all other members. */
    pthread_mutex_t writer_lock;
    /* Also held for changes of `sets`, so that lookups do not wait for a writer. */
    pthread_mutex_t sets_lock;
    json_t *sets;  /* by key; NULL if the last read has failed */
    json_t *owned; /* for each service, an object with the keys of its derived sets */
    json_t *set_counts; /* record sets by namespace, before the current changes */
    int64_t expires_ns;
    int read_code;       /* result of the last read */
    bool needs_repair;   /* nothing has compared the derived sets since the last read */
    int64_t deadline_ns; /* the current writer starts no request after this time */
    struct write_budget updates, deletions;
    struct azure_tokens tokens;
    struct net_peer peer;
};

/* Returns the namespace with the most specific pattern for the name of a service. */
const char *zone_find_owner(const struct azure_dns_settings *settings, const char *name);
/* Returns true if a namespace that has `used` this much of a limit must leave the rest to
 * the other namespaces. Returns false if one namespace owns all names. */
bool zone_share_is_full(const struct azure_dns_settings *settings, int64_t used,
                        int64_t unused);

/* All following functions call nomad_fail() before they return an error. */

/* Makes the caller the writer for about `time_ns`, and calls zone_refresh(). The caller
 * must call zone_close(), also after a failure. */
int zone_open(struct nomad_instance *in, int64_t time_ns);
void zone_close(struct nomad_instance *in);
/* Reads the zone if the copy has expired. */
int zone_refresh(struct nomad_instance *in);
/* Refreshes the copy unless a writer is active. On success, sets_lock is held. */
int zone_lock_copy(struct nomad_instance *in);

/* Fails with -EEXIST if Azure has this set without the mark of the service. */
int zone_check_owner(struct nomad_instance *in, const char *key, const char *service);
/* Replaces the records of a set if they differ, or deletes the set if there are none.
 * Unless `service` is NULL, the set has or gets the mark of this service. Returns -ESTALE
 * if another program has changed the set; the copy has then expired. */
int zone_put(struct nomad_instance *in, const char *key, const char *service,
             json_t *records);
/* Returns the records of a set in the copy, or NULL. They are valid until it changes. */
json_t *zone_get_records(const struct nomad_instance *in, const char *key);
bool records_contain(const json_t *records, const json_t *record);
/* Returns true if both lists have the same records in any order. */
bool records_are_equal(const json_t *left, const json_t *right);

#endif
