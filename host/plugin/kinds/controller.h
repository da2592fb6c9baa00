/* SPDX-License-Identifier: Apache-2.0 */
/* The agent's sessions with controllers (controller_session.c). */
#ifndef PLUGIN_KINDS_CONTROLLER_H
#define PLUGIN_KINDS_CONTROLLER_H

#include "nomad/controller.h"
#include "plugin/kinds/scaling.h"

#define KIND controller
#define KIND_TABLE "plugin/kinds/controller.tbl.h"
#include "plugin/kinds/declare.h"

/* The values of controller_blob.verb. */
enum pw_blob_verb { PW_BLOB_PUT, PW_BLOB_LIST, PW_BLOB_REMOVE };

/* The values of controller_scaling.verb: the functions of nomad_scaling_services. */
enum pw_scaling_verb {
    PW_SCALING_LIST_GROUPS,
    PW_SCALING_LIST_NODES,
    PW_SCALING_MEASURE_GROUP,
    PW_SCALING_MEASURE,
    PW_SCALING_DECIDE,
    PW_SCALING_STATUS,
    PW_SCALING_SCALE
};

#define CONTROLLER_SOCKETS_MAX 8
/* The socket in the plugin's folder. A descriptor of that folder keeps the path short. */
#define CONTROLLER_SOCKET_FORMAT "/proc/self/fd/%d/api.sock"

/* The functions of server/scaling/load.h. This module does not depend on the server. */
struct controller_leader {
    struct server *server; /* NULL if the controller does not run on the leader */
    nm_list (*list_groups)(const struct server *server,
                           const struct nomad_scale_group *group, struct nm_arena *arena);
    nm_list (*list_nodes)(const struct server *server, struct nm_arena *arena);
    struct server_usage *(*usage_start)(
        struct server *server, const struct nomad_scale_group *group, const char *query,
        void (*done)(const struct nm_error *error, const double *value, void *arg),
        void *arg);
    void (*usage_cancel)(struct server_usage *usage);
};

struct controller_options {
    struct controller_leader leader;
    struct controller_start start;
    const int *sockets; /* must stay open during the session */
    size_t socket_count;
    /* Takes over a connection on which the controller sends HTTP requests. */
    void (*connected)(int fd, void *arg);
    /* Called once, after the session was freed. `error` is NULL if `run` returned 0. */
    void (*ended)(const struct nm_error *error, void *arg);
    void *arg;
};

/* Calls the function `run` of a controller that has no session. */
int controller_session_start(struct plugin *plugin,
                             const struct controller_options *options,
                             struct nm_error *reterr);
/* Returns false without a session, and while the session waits for a worker. */
bool controller_session_has_worker(const struct plugin *plugin);
/* Refuses further requests of the controller, and tells it to stop. */
void controller_session_stop(struct plugin *plugin);
/* Handle the messages X_BLOB and X_SCALING of a worker. */
void controller_session_handle_blob(struct plugin *plugin, uint64_t id,
                                    const uint8_t *body, size_t size);
void controller_session_handle_scaling(struct plugin *plugin, uint64_t id,
                                       const uint8_t *body, size_t size);

#endif
