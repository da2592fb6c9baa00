/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the watchers: duties of the leader that act on the state without a request,
 * such as key management, periodic launches and garbage collection. The server creates
 * them before it calls server_methods.init, because the RPC methods use them too. */
#ifndef SERVER_WATCHERS_H
#define SERVER_WATCHERS_H

#include "server/server.h"

struct keyring;

/* ---- keyring.c: signing keys, workload and node identities ------------------------- */
void keyring_init(struct server *server);
void keyring_free(struct server *server);
/* Keep the keyring alive during work on a worker thread: call keyring_hold() before the
 * work and keyring_release() after it. keyring_release() returns false if the server has
 * stopped meanwhile. */
struct keyring *keyring_hold(struct keyring *keyring);
bool keyring_release(struct keyring *keyring);
/* Returns true if there is an active key and this server can use it. */
bool keyring_ready(struct keyring *keyring);
/* Returns true if no service has decrypted the active key for this server yet. The server
 * then cannot verify the identities of nodes. */
bool keyring_is_locked(struct keyring *keyring);
/* Returns the ID of the active root key, or NULL if there is no key yet. */
const char *keyring_active_id(const struct keyring *keyring);

/* Claims of a token. Members that are zero are omitted. */
struct keyring_claims {
    nomad_strings aud;
    const char *sub;
    const char *jti;          /* NULL: a random UUID */
    const char *iss;          /* NULL: the issuer of the servers */
    const nomad_map *headers; /* additional headers, or NULL */
    int64_t iat, exp;         /* Unix seconds; exp 0: the token does not expire */
    const char *ns, *job, *alloc, *task, *service;
    const char *node_id, *node_name, *node_pool, *node_dc, *node_class;
    const char *consul_namespace, *vault_namespace, *vault_role;
    nomad_map extra; /* claims that the namespace and the configuration define */
    /* Only servers verify the token: it gets a message authentication code (HS256), which
     * costs a thousandth of an RSA signature. Other systems could not verify it. */
    bool for_servers_only;
};
/* The audience of tokens that the servers accept. */
extern const nomad_strings keyring_own_audience;
/* Signs `count` sets of claims on a worker. `done` receives `count` tokens, valid during
 * the call, or NULL if there is no key. */
typedef void keyring_done(void *arg, char **tokens, size_t count);
void keyring_sign(struct keyring *keyring, const struct keyring_claims *claims, size_t n,
                  keyring_done *done, void *arg);
/* Verifies a token. Returns 0 and stores its claims in *ret_claims, in arena `a`. Returns
 * -EKEYEXPIRED if the token is authentic but has expired, -ENOKEY if its key is not in
 * the state, or -EPERM with a reason in *reterr. */
struct nm_value;
int keyring_verify(struct keyring *keyring, const char *token, struct nm_arena *arena,
                   struct nm_value **ret_claims, struct nm_error *reterr);
/* Writes the public keys as a JWKS object. */
void keyring_jwks(struct keyring *keyring, struct nm_buf *out);
/* Creates a root key on a worker and writes it to the log. `done` may be NULL. It
 * receives the data of the key, valid during the call; `meta` is NULL if `e` is set. */
struct keyring_new {
    int64_t publish_time; /* Unix time in nanoseconds; 0: the key is active at once */
    bool rekey; /* the previously active key becomes "rekeying" instead of "inactive" */
};
struct nm_root_key_meta;
typedef void keyring_made(void *arg, const struct nm_error *error, uint64_t index,
                          const struct nm_root_key_meta *meta);
void keyring_create_key(struct keyring *keyring, const struct keyring_new *how,
                        keyring_made *done, void *arg);
/* Encrypts with the active key. Returns the key's ID, valid until the next entry is
 * applied, or NULL if there is no key. */
const char *keyring_encrypt(struct keyring *keyring, const void *data, size_t size,
                            struct nm_buf *out);
int keyring_decrypt(struct keyring *keyring, const char *id, const nm_bytes *in,
                    struct nm_buf *out);

/* ---- deploy.c, periodic.c, gc.c, drain.c ------------------------------------------- */
void deploy_init(struct server *server);
void deploy_free(struct server *server);
/* Checks a deployment again, if the leader watches it. */
void deploy_touch(struct server *server, const char *id);

void periodic_init(struct server *server);
void periodic_free(struct server *server);
/* Launches a child of a periodic job now (PUT periodic/force). Writes the ID of the
 * child's evaluation to `ret_eval_id` before it returns; `cb` receives the result of the
 * registration. */
int periodic_force(struct server *server, const struct nm_job *job, char ret_eval_id[37],
                   server_propose_cb *cb, void *arg, struct nm_error *reterr);
#define PERIODIC_FAILURE_PREFIX "The launch failed: " /* in the health of the job */
/* Returns why the job's last scheduled launch has failed, or NULL. The text is valid in
 * this loop iteration. */
const char *periodic_get_failure(const struct server *server, const struct nm_job *job);
/* Sets the function that is called when the result of periodic_get_failure() changes. */
typedef void periodic_failure_cb(struct server *server, const char *namespace,
                                 const char *id);
void periodic_watch_failures(struct server *server, periodic_failure_cb *callback);
/* Returns true if this machine has data for the time zone. */
bool periodic_zone_known(const char *name);

/* Describes the queue of a job with max_running, in arena `arena` (queue.c). */
struct nm_queue_status *queue_describe(const struct store *st,
                                       const struct nm_job *parent,
                                       struct nm_arena *arena);
/* Returns true if children of the job wait in its queue. */
bool queue_has_waiting_jobs(const struct store *st, const struct nm_job *parent);

void gc_init(struct server *server);
void gc_free(struct server *server);
void gc_force(struct server *server); /* Collects all garbage now (PUT /v1/system/gc). */

/* Returns the TombstoneTime for a log entry that purges allocations (tombstones.c). */
int64_t tombstones_get_time(struct server *server);
/* Adds a restore marker for each node to `backup`, which becomes the state at `index`. */
void tombstones_mark_restore(struct server *server, struct store *backup, uint64_t index);

void drain_init(struct server *server);
void drain_free(struct server *server);
/* Counts the allocations of a node again, because its presence has changed. */
void drain_touch_node(struct server *server, const char *node_id);

/* ---- node.c: consequences of a change of a node ------------------------------------ */
/* Creates evaluations for the jobs that a change of the node can affect: each job with an
 * allocation there, and each system job that could run there. There can be thousands, so
 * they are written as several entries. `done` is called once, in a later loop iteration:
 * with the index of the last entry (0: no evaluation was needed) and the IDs of the
 * evaluations, valid during the call. */
typedef void node_evals_done(void *arg, const struct nm_error *error, uint64_t index,
                             const nomad_strings *evals);
void node_make_evals(struct server *server, const struct nm_node *node,
                     const char *trigger, uint64_t node_index, node_evals_done *done,
                     void *arg);
/* Returns true if this change of a node's status affects jobs. */
bool node_needs_evals(const char *now, const char *was);
/* Sets a node's status as Node.UpdateStatus does: adds the event (message NULL: none),
 * creates evaluations for the jobs with allocations there and for system jobs, and
 * removes the node's services if it is down. `cb` may be NULL; it is called once, in a
 * later loop iteration. */
void node_set_status(struct server *server, const char *node_id, const char *status,
                     const char *message, server_propose_cb *cb, void *arg);

/* Returns true if the checks of a service instance pass, and its task runs. The caller
 * decides about absent nodes. (health/instance.c) */
bool health_instance_is_passing(const struct store *store,
                                const struct nm_service_registration *service);
/* Returns true if a main task, or the task of the instance, is in a crash loop. */
bool health_instance_is_in_crash_loop(const struct store *store,
                                      const struct nm_service_registration *service,
                                      int64_t now_ns);
/* Also returns true if the allocation is unknown, and passed at its last report. */
bool health_instance_can_be_passing(const struct store *store,
                                    const struct nm_service_registration *service);

#endif
