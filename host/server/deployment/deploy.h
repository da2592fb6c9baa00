/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the functions that the deployment watcher (deploy.c) shares with the RPC
 * methods Deployment.*: evaluations, status updates and rollbacks. */
#ifndef SERVER_DEPLOYMENT_DEPLOY_H
#define SERVER_DEPLOYMENT_DEPLOY_H

#include "server/server.h"

/* Returns the job version that the deployment rolls out, or NULL if it was deleted. */
const struct nm_job *deploy_get_job(const struct server *server,
                                    const struct nm_deployment *deployment);
/* Creates an evaluation that continues the deployment, in arena `arena`. */
struct nm_eval *deploy_make_eval(struct server *server, struct nm_arena *arena,
                                 const struct nm_deployment *deployment);
struct nm_deployment_status_update *
deploy_make_status_update(struct server *server, struct nm_arena *arena,
                          const struct nm_deployment *deployment, const char *status,
                          const char *desc);
/* Returns a copy of the job version to roll back to, in arena `arena`. Returns NULL if
 * there is none, if it equals the current version, or if it could start a forbidden
 * second copy. Appends an explanation to *desc. If there is no stable version, appends
 * the explanation only if `tell_none` is true. */
struct nm_job *deploy_rollback(struct server *server, struct nm_arena *arena,
                               const struct nm_deployment *deployment, bool tell_none,
                               const char **desc);

/* Fails with status 409 if a new version that copies `job` would continue an update that
 * is paused or has failed. A version `with_new_data` can follow an update that changed
 * only data and has failed, because this is how a wrong value is corrected. */
int deploy_check_not_held(const struct store *store, const struct nm_job *job,
                          bool with_new_data, struct nm_error *reterr);

/* Changes the status of a multi-region deployment when the other regions allow or force
 * the change. Returns false if the deployment is being changed, or another caller holds
 * the lock of its job; then the caller tries again. */
enum deploy_step { DEPLOY_RUNS, DEPLOY_SUCCEEDS, DEPLOY_FAILS };
bool deploy_move(struct server *server, const char *id, enum deploy_step to,
                 const char *reason);

#endif
