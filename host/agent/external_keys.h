/* SPDX-License-Identifier: Apache-2.0 */
/* The `keyring` blocks of a server: external services that encrypt its root keys. */
#ifndef AGENT_EXTERNAL_KEYS_H
#define AGENT_EXTERNAL_KEYS_H

#include "agent/internal.h"

/* Checks the blocks of a configuration. */
int external_keys_check(const struct nm_agent_config *cfg, struct nm_error *reterr);
/* Returns whether the provider of the block has no setting `key`. */
bool external_keys_ignores_setting(const struct nm_agent_keyring *b, const char *key);
/* Returns whether the server uses an external key service, and therefore needs plugins
 * for secrets. */
bool external_keys_used(const struct nm_agent_config *cfg);
/* Start and stop the periodic renewal of the Vault tokens of `transit` blocks. */
void external_keys_start(struct agent *ag);
void external_keys_stop(struct agent *ag);
/* Fills *ret with the options through which the server calls the external key services.
 */
void external_keys_options(struct agent *ag, struct server_kms *ret);

/* These two functions supply the plugins' settings. The first adds the Vault clusters of
 * `transit` blocks. The second returns the credentials of the first block of `provider`,
 * or NULL if there is no such block. */
void external_keys_add_vaults(const struct nm_agent_config *cfg,
                              struct nm_value *clusters, struct nm_arena *a);
struct nm_value *external_keys_make_settings(const struct nm_agent_config *cfg,
                                             const char *provider, struct nm_arena *a);
/* Returns the name under which encrypted keys refer to a block: "transit.main". */
const char *external_keys_id(const struct nm_agent_keyring *b, struct nm_arena *a);
/* Returns a copy of the keyring blocks in which "<redacted>" replaces each setting that
 * is not known to be public. */
nm_list external_keys_redact(const nm_list *blocks, struct nm_arena *a);

#endif
