/* SPDX-License-Identifier: Apache-2.0 */
/* Names of drivers, providers and hosts to which Nomad's job format gives a meaning.
 *
 * These names are not facts of plugins, because servers use them without any plugin. */
#ifndef JOBSPEC_FIXED_NAMES_H
#define JOBSPEC_FIXED_NAMES_H

#include "model/model.h"

/* The drivers that run a program of the node, with isolation and without it. */
extern const char jobspec_isolated_driver[];
extern const char jobspec_unisolated_driver[];

/* Returns true if a block `secret` can name this provider on every node. */
bool jobspec_secret_provider_is_built_in(const char *provider);
/* Returns the image, command or class of a task, and sets *ret_context to its context in
 * /v1/search/fuzzy. Returns NULL if the API defines no context for the driver. */
const char *jobspec_task_get_search_text(const struct nm_task *task,
                                         const char **ret_context);
/* Converts a short source of an artifact, such as "git@host:repo", to "GETTER::URL".
 * Returns any other source as it is. */
const char *jobspec_expand_source(struct nm_arena *arena, const char *source);

#endif
