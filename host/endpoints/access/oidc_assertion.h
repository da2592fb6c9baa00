/* SPDX-License-Identifier: Apache-2.0 */
/* Creates client assertions, with which this cluster authenticates itself to an OIDC
 * provider (RFC 7523, section 2.2). They are signed with the servers' own key, a key of
 * the authentication method, or the client secret. */
#ifndef ENDPOINTS_ACCESS_OIDC_ASSERTION_H
#define ENDPOINTS_ACCESS_OIDC_ASSERTION_H

#include "endpoints/access/login.h"

/* Returns an error message, with Nomad's text, if the settings are incomplete or invalid;
 * else NULL. */
const char *oidc_assertion_validate(const struct nm_acl_auth_method_config *cfg,
                                    struct nm_arena *a);
/* Sets defaults, and signs an assertion as a test. Returns 0, or an error in *e. */
int oidc_assertion_complete(struct srv_call *c, struct nm_acl_auth_method_config *cfg,
                            struct nm_error *e);
/* Creates an assertion and calls `done`, possibly before this function returns. On
 * failure `assertion` is NULL and `reason` has the reason. */
void oidc_assertion_make(struct sign_in *s,
                         void (*done)(struct sign_in *s, const char *assertion,
                                      const char *reason));

#endif
