/* SPDX-License-Identifier: Apache-2.0 */
/* Refuses containers if the engine or its OCI runtime cannot isolate a job. */
#ifndef ENGINE_RUNTIME_H
#define ENGINE_RUNTIME_H

#include <jansson.h>

#include "nomad/driver.h"

#define RUNTIME_NAMESPACES_DOC                                                           \
    "Namespaces whose jobs can start containers with an old runtime or engine, and so "  \
    "reach the node's files. \"*\" means all. Not set: all, or with hardened only "      \
    "\"default\" and those to which allow_privileged applies."
#define RUNTIME_UNCONFINED_DOC                                                           \
    "Accept that root in containers can harm the node: the engine lacks AppArmor and "   \
    "SELinux, or /dev/null is not read-only. Otherwise "                                 \
    "old_runtime_namespaces applies to the engine."

/* The defects of an engine with their remedies; "": none is known. */
struct runtime_defects {
    char text[768];
};

/* Adds the defects of the engine and of its default runtime. `version` and `info` are the
 * responses to /version and /info. `selected` is a further runtime, or "". */
void runtime_inspect_docker(const json_t *version, const json_t *info,
                            const char *selected, struct runtime_defects *defects);
void runtime_inspect_podman(const json_t *info, struct runtime_defects *defects);
/* Adds a defect if nothing confines the user root of containers. `info` is the response
 * of Docker or Podman to /info. */
void runtime_inspect_confinement(const json_t *info, bool null_is_read_only,
                                 struct runtime_defects *defects);
/* Returns true if the node's /dev/null is on a read-only mount. */
bool runtime_null_is_read_only(void);

/* Returns true if the task can use an engine with defects. `listed` is the setting
 * old_runtime_namespaces. */
bool runtime_task_is_exempt(const struct nomad_task *task, const nomad_strings *listed,
                            bool hardened, bool is_privileged);
/* Returns -EPERM after nomad_fail() if there is a defect, and otherwise 0. */
int runtime_refuse_if_old(struct nomad_task *task, const struct runtime_defects *defects);

/* Sets the attribute with the namespaces for which runtime_task_is_exempt() is true, so
 * that the scheduler avoids the node for all others. Call this function only if the
 * engine has a defect. `privileged` is privileged_namespaces, or NULL without
 * allow_privileged. */
void runtime_report_namespaces(const nomad_strings *listed,
                               const nomad_strings *privileged,
                               struct nomad_fingerprint *out);

/* If there is a defect, reports it as the description of the driver's health, and returns
 * true. The driver is unhealthy only if `listed` is an empty list. Also logs the defects
 * if they differ from *logged, and stores them there. */
bool runtime_report_if_old(struct nomad_instance *instance, const nomad_strings *listed,
                           const struct runtime_defects *defects,
                           struct runtime_defects *logged, struct nomad_fingerprint *out);

#endif
