/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the functions for the certificates of tasks, and for the proxies of the
 * cluster's own service mesh (docs/guide/network/mesh.md):
 *
 *   certificate.c ........ gets and renews one certificate, and follows the authority
 *   secret_files.c ....... writes several files to the folder secrets/ of a task
 *   hook_certificates.c .. provides certificates to tasks as files
 *   hook_proxy.c ......... follows intentions and instances, and configures a proxy
 *   proxy_plugin.c ....... helps to translate configurations with proxy plugins
 *   mesh_node.c .......... chooses the program and the driver of proxies */
#ifndef CLIENT_MESH_H
#define CLIENT_MESH_H

#include "client/state/state.h"
#include "rpc/rpc.h"
#include "jobspec/jobspec.h"

/* ---- calls that are repeated (certificate.c) --------------------------------------- */
struct mesh_call {
    struct rpc_pending *pending; /* of a write */
    struct server_read *query;
    struct nm_timer timer; /* sends the next call */
    unsigned failures;
};
void mesh_call_cancel(struct task_runner *task, struct mesh_call *call);
/* Calls send(arg) after a pause. If the call keeps failing, the task gets one event with
 * `what` and the reason. */
void mesh_call_retry(struct task_runner *task, struct mesh_call *call, const char *what,
                     const struct nm_error *error, void (*send)(void *arg), void *arg);

/* ---- one certificate (certificate.c) ----------------------------------------------- */
/* Timers use the monotonic clock, but certificates expire by the wall clock, which jumps
 * after a suspension. So no timer for a certificate is longer than this. */
#define CERTIFICATE_CLOCK_CHECK_NS NM_MINUTE

/* The certificates of one ingress proxy. There can be thousands, but the client's RPC
 * session has few streams. So the certificates share one query for the roots, and only a
 * limited number are signed at a time. */
struct certificate_pool {
    struct nm_list members, queue;
    unsigned signing; /* members with `has_turn` */
    /* the member that runs the query for the roots, or NULL */
    struct mesh_certificate *watcher;
    bool has_open_batch;
};
void certificate_pool_init(struct certificate_pool *pool);
/* Returns true and ends the batch if all its members are signed. If no batch is open, the
 * current members form one. Later members cannot delay the batch. */
bool certificate_pool_finish_batch(struct certificate_pool *pool);

struct mesh_certificate {
    struct task_runner *task;
    char *identity;
    char *host; /* instead of `identity`, for an ingress proxy */
    /* Called when there is a new key and chain, or only new roots. */
    void (*changed)(void *arg, bool is_new);
    void *arg;
    /* PEM; empty until this run of the agent receives a certificate */
    struct nm_buf key, chain;
    struct nm_trust_bundle *bundle; /* own reference; NULL before the first answer */
    char *root_id;                  /* ID of the root that signed the certificate */
    int64_t renew_ns, end_ns;       /* wall clock */
    /* used by certificate.c */
    struct nm_buf next_key, next_public_key;
    struct mesh_call sign, watch;
    uint64_t index;                /* of `bundle` */
    struct certificate_pool *pool; /* NULL without `host` */
    struct nm_list member, queued;
    bool has_turn, is_in_batch;
};
/* Requests the first certificate. If root_id is not NULL, the task already has a
 * certificate from an earlier run of the agent, and this certificate is renewed at
 * renew_ns. */
struct mesh_certificate *certificate_new(struct task_runner *task, const char *identity,
                                         const char *root_id, int64_t renew_ns,
                                         void (*changed)(void *arg, bool is_new),
                                         void *arg);
/* Requests the first certificate for a host name that the task serves as a proxy. */
struct mesh_certificate *certificate_new_for_host(struct task_runner *task,
                                                  struct certificate_pool *pool,
                                                  const char *host,
                                                  void (*changed)(void *arg, bool is_new),
                                                  void *arg);
/* Requests a new certificate now. */
void certificate_renew(struct mesh_certificate *certificate);
void certificate_free(struct mesh_certificate *certificate);
/* Returns the trusted roots as PEM, in arena `arena`. */
const char *certificate_get_roots(const struct mesh_certificate *certificate,
                                  struct nm_arena *arena);

/* ---- files (secret_files.c) -------------------------------------------------------- */
struct secret_files;
typedef void secret_files_done(void *arg, const struct nm_error *error);
/* For each entry of `files`, atomically replaces the file secrets/KEY with the entry's
 * value, in the order of the map. Calls `done` once, later, unless secret_files_cancel()
 * is called first. */
struct secret_files *secret_files_write(struct task_runner *task, const nomad_map *files,
                                        secret_files_done *done, void *arg);
void secret_files_cancel(struct secret_files *files); /* ignores NULL */

/* ---- proxies ----------------------------------------------------------------------- */
#define PROXY_FILE "proxy.json"
/* Returns true if the driver is healthy and its tasks can see `program`. `program` can be
 * NULL. Tasks of the driver exec see only some folders of the node. (mesh_node.c) */
bool driver_can_run_program(const struct client *client, const char *driver,
                            const char *program);
/* Sets the driver and the program of a proxy task to this node's choice. If `running` is
 * not NULL, copies them from that running version of the task instead. (mesh_node.c) */
void task_adapt_own_proxy(const struct client *client, struct nm_task *task,
                          const struct nm_task *running);
/* Returns true if the proxy task runs nomad-proxy, which needs no plugin. (mesh_node.c)
 */
bool proxy_is_built_in(const struct nm_task *task);
/* Returns the plugin that configures any other proxy task, or NULL. (mesh_node.c) */
struct plugin *proxy_find_mesh_plugin(const struct client *client,
                                      const struct nm_task *task);

/* ---- hook_certificates.c ----------------------------------------------------------- */
/* Sets the Unix time at which the first certificate in the files of a mesh proxy or an
 * ingress proxy expires. 0: the files have no certificate of the cluster's authority. */
void proxy_set_certificate_end(struct task_runner *task, int64_t end_ns);
void hook_certificates_cancel(struct task_runner *task);
void hook_certificates_update(
    struct task_runner *task); /* the job has changed in place */
void hook_certificates_recovered(struct task_runner *task);
void hook_certificates_stop(struct task_runner *task);

/* ---- hook_proxy.c ------------------------------------------------------------------ */
void hook_proxy_cancel(struct task_runner *task);
void hook_proxy_recovered(struct task_runner *task);
void hook_proxy_update(struct task_runner *task); /* the job has changed in place */
void hook_proxy_stop(struct task_runner *task);
/* Returns the address of the proxy of a service in the cluster's own mesh, or NULL if the
 * service accepts no connections. */
struct nm_mesh_endpoint *service_get_proxy_endpoint(struct alloc_runner *alloc,
                                                    const struct nm_service *service,
                                                    struct nm_arena *arena);

/* ---- mesh_node.c ------------------------------------------------------------------- */
/* Returns the name of the socket in alloc/tmp on which a proxy reports its readiness. */
const char *ready_socket_name(const struct task_runner *task, struct nm_arena *arena);

#endif
