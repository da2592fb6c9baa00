/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the environment of a task (NOMAD_* variables and the job's variables), and
 * replaces ${...} in jobs for one node (docs/reference/JOB.md). */
#ifndef JOBSPEC_ENVIRONMENT_TASKENV_H
#define JOBSPEC_ENVIRONMENT_TASKENV_H

#include "base/base.h"
#include "base/memory/hash.h"
#include "model/model.h"

/* Limit for the total size of the values of all ${...}, in MiB. The tasks of a group get
 * equal parts of it, but at least 1 MiB each. */
#define TASK_ENV_REFERENCES_MAX_MIB 16u

struct task_env_input {
    const struct nm_alloc *alloc; /* with its job */
    const struct nm_task *task;   /* NULL: for the services of the group */
    const struct nm_node *node;
    const char *region;
    /* Paths inside the task; NULL or "": no such variable. */
    const char *alloc_dir, *task_dir, *secrets_dir;
    /* Paths on the host, for task_env_client_path. */
    const char *host_alloc_dir, *host_task_root;
    const struct nm_alloc_network_status *network;
    const char *driver_ip;         /* address of the network that the driver created */
    const nomad_map *driver_ports; /* label -> port inside the network */
    const nomad_map *host_env;     /* variables of the agent that the task receives */
    const nomad_map *hook_env, *device_env, *template_env;
    const nomad_map *secrets; /* "name.key" -> value of ${secret.name.key}; */
                              /* NULL: unknown, such references are kept */
    const char *token;        /* token of the default identity; NULL: not requested */
    const nomad_map *tokens;  /* identity -> token */
    const char *catalog_credential;     /* NULL: not requested */
    const char *catalog_variables;      /* its names, separated by spaces */
    const char *store_token, *store_ns; /* NULL: not requested */
    const char *store_token_variables, *store_ns_variables;
    size_t references_max_bytes; /* 0: a part of TASK_ENV_REFERENCES_MAX_MIB */
};

struct task_env {
    nomad_map env;   /* the variables of the task */
    nomad_map attrs; /* "node.class", "attr.kernel.name", "meta.x" */
    nomad_map device_env;
    nomad_map client; /* like env, but with the host's paths for the folders */
    /* positions of the names in these maps, which must not change; in the arena */
    struct nm_places env_index, attrs_index, client_index;
    const char *host_alloc_dir, *host_task_root;
    bool secrets_known;
    bool keeps_unknown_names; /* task_env_config() does not reject them */
    unsigned references_max_mib;
    size_t *references_left; /* bytes that further values may use; 0: the limit was
                                exceeded */
};

struct task_env *task_env_build(const struct task_env_input *in, struct nm_arena *arena);
/* These functions return the value of a name in env or in attrs, or NULL. */
const char *task_env_get_variable(const struct task_env *env, const char *name);
const char *task_env_get_attribute(const struct task_env *env, const char *name);
/* Counts the value of a reference. Returns false if it exceeds the limit, which
 * task_env_check_size() then reports. */
bool task_env_count_reference(const struct task_env *env, const char *value);
/* Returns `text` with every known ${name} replaced by its value. Unknown references stay
 * unchanged. */
const char *task_env_replace(const struct task_env *env, struct nm_arena *arena,
                             const char *text);
/* Returns an error if a reference was not replaced because all values together were too
 * long. The limit is needed because each variable can refer to the previous one twice, so
 * that forty short lines could exhaust the memory. */
int task_env_check_size(const struct task_env *env, struct nm_error *reterr);
/* Returns an error if `text` contains a ${secret.name.key} that does not exist. Otherwise
 * the task would use the unreplaced reference as its secret. */
int task_env_check_secrets(const struct task_env *env, struct nm_arena *arena,
                           const char *text, struct nm_error *reterr);
/* Returns an error that names the missing secret and the existing ones. */
int task_env_fail_unknown_secret(const struct task_env *env, const char *name,
                                 struct nm_error *reterr);
nomad_map task_env_replace_map(const struct task_env *env, struct nm_arena *arena,
                               const nomad_map *map);
/* Returns a copy of the object with the references replaced in the fields that
 * interpolated.tbl.h lists. */
void *task_env_replace_fields(const struct task_env *env, struct nm_arena *arena,
                              const struct nomad_schema *schema, const void *object);
/* Returns "NAME=value" for each variable, sorted by name, with a NULL at the end. */
const char *const *task_env_list(const struct task_env *env, struct nm_arena *arena);
/* Replaces references in the configuration of a driver. Every string in it is an HCL
 * template, and unknown names are errors. */
int task_env_config(const struct task_env *env, struct nm_arena *arena,
                    const struct nm_value *value, struct nm_value **ret,
                    struct nm_error *reterr);
/* Converts a path in a job to a path on the host. A relative path starts at the task's
 * folder. If `join` is true, an absolute path that is outside the folders of the task is
 * also treated as relative to the task's folder. *ret_escapes is true if the result is
 * outside the task's folder and the shared folder. */
const char *task_env_client_path(const struct task_env *env, struct nm_arena *arena,
                                 const char *path, bool join, bool *ret_escapes);
/* These functions return the address of a mesh proxy's admin endpoint and of its
 * readiness endpoint. `index` is the position of the proxy task in its group. */
const char *task_env_proxy_admin(const struct nm_alloc *alloc, size_t index,
                                 struct nm_arena *arena);
const char *task_env_proxy_ready(const struct nm_alloc *alloc, size_t index,
                                 struct nm_arena *arena);
/* Formats sorted IDs of cores as "2-4,7". */
const char *task_env_cores(struct nm_arena *arena, const nm_ints *ids);
/* Formats an address and a port, such as "[::1]:80". */
const char *task_env_host_port(struct nm_arena *arena, const char *ip, int64_t port);
/* Merges the metadata of job, group and task. The task's value overrides the group's,
 * which overrides the job's. */
nomad_map task_env_meta(const struct nm_job *job, const struct nm_task_group *tg,
                        const struct nm_task *task, struct nm_arena *arena);
const struct nm_task_group *task_env_group(const struct nm_alloc *alloc);

#endif
