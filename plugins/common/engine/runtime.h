/* SPDX-License-Identifier: Apache-2.0 */
/* Reports a default OCI runtime or an engine that is too old for a hardened driver. */
#ifndef ENGINE_RUNTIME_H
#define ENGINE_RUNTIME_H

#include <jansson.h>
#include <stdbool.h>

#include "nomad/driver.h"

/* If the default runc or the engine's Go is older than the repaired releases, reports a
 * healthy driver with a warning as its description, and returns true. `answer` is
 * Docker's response to /version, or Podman's response to /info. Also logs the warning,
 * unless *has_warned is set, and then sets it. */
bool runtime_report_if_old(struct nomad_instance *instance, const json_t *answer,
                           bool *has_warned, struct nomad_fingerprint *out);

#endif
