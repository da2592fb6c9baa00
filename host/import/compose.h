/* SPDX-License-Identifier: Apache-2.0 */
/* State of the conversion of a Compose file.
 *
 * Reference: the Compose specification (github.com/compose-spec/compose-spec). */
#ifndef IMPORT_COMPOSE_H
#define IMPORT_COMPOSE_H

#include "import/project.h"

struct compose {
    struct import *import;
    struct input *file;
    nomad_map variables;           /* of .env and of the environment */
    nomad_strings derived_secrets; /* names of variables that include a secret one */
    nm_list services; /* struct compose_service, without those of other profiles */
    nm_list mounts;   /* struct compose_mount, of all services */
    nomad_strings copied_paths; /* of the files that have become templates */
    size_t copied_bytes;
    bool is_piped; /* the input is probably the output of `docker compose config` */
};

struct compose_service {
    const char *port_address; /* default of its networks for published ports, or NULL */
    bool has_unknown_port_address; /* the engine chooses a default that the import cannot
                                      know */
    struct import *import;
    struct compose *compose;
    struct input *node;
    struct import_task *task;
    struct compose_service *owner; /* the service whose network it uses, or itself */
    nm_list dependencies;          /* struct compose_dependency */
    nomad_map labels;
    nomad_strings names; /* that lead to the service in each of its networks */
    nm_list aliases;     /* struct compose_alias */
    enum { STAGE_UNKNOWN, STAGE_SEARCHING, STAGE_KNOWN } stage_state;
    unsigned stage; /* see compose.c */
    bool is_batch, has_dependents;
    bool can_publish; /* a port of the node can lead into one of its networks */
};

/* ---- compose_text.c ---------------------------------------------------------------- */
/* Replaces the variables in all scalars of a tree. */
void compose_interpolate(struct compose *compose, struct input *node);
/* Returns the value of a variable that a field names without a $, or NULL. */
const char *compose_read_variable(struct compose *compose, struct input *origin,
                                  const char *name);
/* Adds the variables of a file such as .env to a map. Returns false if the file is
 * missing, and reports all other errors. A $NAME in the file is a variable of the
 * project, or else of `environment`, which can be NULL, or else of the map. */
bool compose_read_env_file(struct compose *compose, struct input *origin,
                           const char *path, const nomad_map *environment,
                           nomad_map *variables);
/* Reads a command, which is a list or a line. The words can be secrets. */
nomad_strings compose_read_words(struct input *node);
/* Reads a member of a map, or an item "NAME=VALUE" of a list, and returns the name.
 * *ret_value can be a secret, and is NULL if there is no value. */
const char *compose_read_pair(struct input *item, const char **ret_value);
int64_t compose_parse_bytes(struct input *origin, const char *text);
int64_t compose_read_bytes(struct input *node, const char *path);
/* Returns the definition of a network, volume, secret or config, or NULL after a report.
 */
struct input *compose_use_definition(struct compose *compose, struct input *origin,
                                     const char *kind, const char *key);
/* Returns the name that Compose gives to a network or volume. */
const char *compose_read_name(struct compose *compose, struct input *definition,
                              const char *key, bool *ret_is_external);

/* ---- the parts of a service -------------------------------------------------------- */
/* Returns true if the file gives a service a health check, and does not disable it. */
bool compose_has_check(struct compose_service *service);
void compose_convert_container(struct compose_service *service);
void compose_convert_network(struct compose_service *service);
/* Reports the aliases that would lead to several services, after all are converted. */
void compose_check_aliases(struct compose *compose);
void compose_convert_routers(struct compose_service *service);
/* Converts the mounts of all services, which can share folders. */
void compose_convert_mounts(struct compose *compose);

#endif
