/* SPDX-License-Identifier: Apache-2.0 */
/* Converts the settings of the Podman driver for the checks in common/engine/rights.c. */
#include "podman.h"

struct engine_rights task_get_rights(const struct nomad_task *task,
                                     const struct config *config)
{
    const struct settings *settings = task->instance->config;

    /* The driver sends only the log drivers journald and k8s-file to Podman. */
    return (struct engine_rights){ .engine = "Podman",
                                   .hardened = settings->hardened,
                                   .allow_privileged = settings->allow_privileged,
                                   .allow_all_caps = settings->allow_privileged,
                                   .allow_devices = settings->allow_devices,
                                   .allow_security_opts = settings->allow_security_opts,
                                   .allow_sysctls = settings->allow_sysctls,
                                   .allow_caps = settings->allow_caps,
                                   .overcommit_namespaces =
                                       settings->overcommit_namespaces,
                                   .network_mode = config->network_mode,
                                   .log_driver = "" };
}
