/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the structs and functions that the catalogue*.c files share to register
 * services in external catalogs, such as Consul. */
#ifndef CLIENT_CATALOGUE_H
#define CLIENT_CATALOGUE_H

#include "client/services/services.h"

struct wish {
    struct nm_arena *arena;
    struct nomad_service *s;
    /* NULL: the service has ended, or an earlier run registered it */
    struct registration *r;
    uint64_t version;
    size_t bytes; /* catalogue_service_size() of `s` */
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
};

struct catalogue {
    struct client *c;
    struct plugin *p;
    struct nm_map *wishes;  /* ID -> struct wish */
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
    int64_t list_ns; /* monotonic time of the last list */
    uint64_t version;
    unsigned failures;
    struct nm_arena *batch; /* the changes that are being applied */
    nomad_strings ids;
    uint64_t *versions;
    bool *registers; /* for each change: true registers, false removes */
};

/* Converts a service to the form for plugins, in arena `a`. (catalogue_service.c) */
struct nomad_service *catalogue_service(struct registration *r, struct nm_arena *a);
/* Estimates the bytes that a service can occupy in a message or in a catalog's list. */
size_t catalogue_service_size(const struct nomad_service *service);
/* Returns the worst status of the service's checks. */
int64_t catalogue_status(const struct registration *r);
const char *catalogue_namespace(const struct services *s);
nomad_map catalogue_map(struct nm_arena *a, const nomad_map *m); /* copies a map */

struct catalogue *catalogue_get(struct client *c, struct plugin *p);
void catalogue_schedule_run(struct catalogue *k);
/* Reports the catalog as unavailable, once. -EAGAIN means a temporary error. */
void catalogue_set_unavailable(struct catalogue *k, int code, const char *reason);
/* Saves the catalog's attributes for the next run, and loads those of the last run.
 * (catalogue_node.c) */
void catalogue_save(const struct catalogue *k);
void catalogue_load(struct catalogue *k);

#endif
