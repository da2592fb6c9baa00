/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the structs and functions that the catalog*.c files share to register
 * services in external catalogs, such as Consul. */
#ifndef CLIENT_CATALOG_H
#define CLIENT_CATALOG_H

#include "client/services/services.h"

struct catalog_desired_state {
    struct nm_arena *arena;
    struct nomad_service *service;
    /* NULL: the service has ended, or an earlier run registered it */
    struct services_registration *registration;
    uint64_t version;
    uint64_t last_turn; /* catalog->turn_count of its last change; 0 if it had none */
    size_t bytes;       /* at least catalog_service_size() of `service` */
    size_t
        charged_bytes; /* its part of the namespace's budget; can be of an older wish */
    bool remove, dirty, seen;
    bool must_register;  /* register it again in any case */
    bool refused;        /* retried after the next list */
    bool registered;     /* the catalog has a service with this ID, as far as known */
    bool refusal_logged; /* the refusal was logged */
    bool
        from_earlier_run; /* registered by an earlier run; unchanged until it has moved */
    char *credential;     /* credential of a removed service, for its logout */
    /* If that credential is no longer valid, the removal logs in with this JWT, once. */
    char *identity;
    struct catalog_call *login_call;
    /* The last result of registration_find_conflict(), and the same text if the list
     * before also had one. A single list can predate the latest change. */
    const char *conflict, *lasting_conflict;
    /* Whether the lists show that the catalog gives connections to the sidecar. */
    enum { SIDECAR_UNLISTED, SIDECAR_AWAITED, SIDECAR_CONFIRMED } sidecar;
    bool is_listed;   /* a current list has shown this version of the service */
    bool was_omitted; /* by the last list */
    struct service_catalog *catalog;
};

struct service_catalog {
    struct client *client;
    struct plugin *plugin;
    struct nm_map *wishes;  /* ID -> struct catalog_desired_state */
    struct nm_map *logins;  /* ID -> struct login, for services with an identity */
    struct nm_arena *arena; /* owns attrs */
    nomad_map attrs;
    bool healthy, busy, stopped;
    bool health_known; /* the plugin has reported its health: `healthy` is valid */
    /* the catalog has answered once; the node advertises it, even while it is unavailable
     */
    bool known;
    bool has_unclaimed;   /* the catalog has services that an allocation may soon claim */
    bool unavailable;     /* it was reported as unavailable */
    bool refuses;         /* it is unavailable because it refuses requests */
    bool attrs_are_saved; /* attrs are those of an earlier run */
    bool was_known;       /* the value of `known` in the earlier run */
    struct nm_timer timer;
    int64_t list_ns;           /* monotonic time at which the last list has ended */
    uint64_t listed_settings;  /* plugin_hash_settings() at the last successful list */
    unsigned early_list_count; /* lists that are still due after a return of the node */
    uint64_t version;
    unsigned failures;
    /* Seconds for which calls and their retries have had no success. They are counted as
     * timer calls, so a stalled agent adds only one. */
    unsigned silent_seconds;
    struct nm_timer silence_timer;
    unsigned write_failures; /* successive batches that failed, also if lists work */
    struct nm_arena *batch;  /* the changes that are being applied */
    uint64_t turn_count;     /* changes that the plugin has not deferred */
    char *first_namespace;   /* had to wait, and starts the next batch; can be NULL */
    nomad_strings ids;
    uint64_t *versions;
    bool *registers; /* for each change: true registers, false removes */
};

/* Converts a service to the form for plugins, in arena `arena`. (catalog_service.c) */
struct nomad_service *catalog_service(struct services_registration *registration,
                                      struct nm_arena *arena);
/* Estimates the bytes that a service can occupy in a message or in a catalog's list. */
size_t catalog_service_size(const struct nomad_service *service);
/* Returns NOMAD_PASSING, NOMAD_WARNING or NOMAD_CRITICAL, which is the default. */
int64_t check_initial_status(const struct nm_service_check *check);
int64_t catalog_check_status(const struct services_check *check);
/* Returns true if DNS can return the instance: its checks pass, and its task runs. This
 * rule applies to the built-in DNS and to catalogs without health. (services.c) */
bool registration_is_offered(const struct services_registration *registration);
/* Adds the service to a catalog without health, or removes it, if that result has
 * changed. Ignores other catalogs. (catalog.c) */
void catalog_update_offer(struct services_registration *registration);
/* Returns the worst status of the service's checks. In a catalog without health, an
 * offered service is passing, and each other one is critical. */
int64_t catalog_status(const struct services_registration *registration);
const char *catalog_namespace(const struct client_services *services);
nomad_map catalog_map(struct nm_arena *arena, const nomad_map *map); /* copies a map */

/* Returns why the results of the service's checks do not describe its state in the
 * catalog, as the predicate of a sentence, or NULL. */
const char *catalog_get_conflict(const struct services_registration *registration);

/* Makes the sidecar of a service unconfirmed until the next list. */
void catalog_await_sidecar(const struct services_registration *registration);

struct service_catalog *catalog_get(struct client *client, struct plugin *plugin);
void catalog_schedule_run(struct service_catalog *catalog);
/* Restores the services that the leader has removed while the node had no contact. */
void catalogs_repeat(struct client *client);
/* Reports the catalog as unavailable, once. -EAGAIN means a temporary error. */
void catalog_set_unavailable(struct service_catalog *catalog, int code,
                             const char *reason);
/* Saves the catalog's attributes for the next run, and loads those of the last run.
 * (catalog_node.c) */
void catalog_save(const struct service_catalog *catalog);
void catalog_load(struct service_catalog *catalog);

#endif
