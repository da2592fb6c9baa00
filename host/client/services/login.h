/* SPDX-License-Identifier: Apache-2.0 */
/* Logs a workload in to a service catalog (Consul): exchanges a signed identity for a
 * credential. The credential is stored with the saved secrets of a task (its
 * store_memory), so that the next run of the agent can use it. */
#ifndef CLIENT_LOGIN_H
#define CLIENT_LOGIN_H

#include "client/state/state.h"

struct catalog_login;
/* The parameters of a login. login_new() copies the strings. */
struct login_to {
    struct plugin *plugin;
    /* the task whose store_memory holds the credential; must outlive the login */
    struct task_runner *keeper;
    const char *key; /* key of the credential in that store_memory */
    const char *cluster, *ns;
    const char *workload, *identity; /* as for alloc_token */
    bool service;
};
/* Called when there is a new credential, or with an error if the login was refused; a
 * refused login is retried later. Never called before the function that starts a login
 * has returned. */
typedef void login_cb(struct catalog_login *login, const struct nm_error *error,
                      void *arg);
struct catalog_login *login_new(const struct login_to *to, login_cb *cb, void *arg);
/* Returns false if the credential was saved by an earlier run. */
bool login_is_fresh(const struct catalog_login *login);
const char *login_key(const struct catalog_login *login);
/* Returns the JWT of the workload, or NULL. */
const char *login_get_identity(const struct catalog_login *login);
/* Returns the credential, or NULL if there is no valid credential. */
const char *login_credential(const struct catalog_login *login);
void login_restart(
    struct catalog_login *login); /* call when the credential is no longer valid */
/* Frees the login because the agent stops. The credential stays valid for the next run.
 */
void login_free(struct catalog_login *login);
/* Ends the login because the workload ends. If ret is NULL, logs out. Otherwise the
 * caller takes the credential, and must log out, wipe and free it. */
void login_end(struct catalog_login *login, char **ret);

#endif
