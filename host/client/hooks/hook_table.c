/* SPDX-License-Identifier: Apache-2.0 */
/* Connects the hooks of all features to the events of a task. */
#include "client/hooks/hooks.h"
#include "client/ingress/ingress.h"
#include "client/secrets/secret_store.h"
#include "client/services/hook_catalog.h"
#include "client/services/services.h"
#include "client/template/template_hook.h"
#include "plugin/facts.h"

static void task_hooks_recovered(struct task_runner *task)
{
    hook_vault_recovered(task);
    hook_catalog_recovered(task);
    hook_secrets_recovered(task);
    hook_template_recovered(task);
    hook_api_recovered(task);
    hook_certificates_recovered(task);
    hook_proxy_recovered(task);
    hook_ingress_recovered(task);
    hook_mesh_recovered(task);
}

static void task_hooks_running(struct task_runner *task)
{
    hook_artifacts_running(task);
    hook_secrets_running(task);
    task_rollout_send(task);
    hook_template_running(task);
    hook_services_running(task);
    hook_ingress_running(task);
    hook_mesh_running(task);
    hook_storage_running(task);
}

static void task_hooks_prekill(struct task_runner *task)
{
    hook_services_prekill(task);
    hook_storage_prekill(task);
}

static bool task_hook_is_due_again(const struct task_runner *task, enum hook_id hook)
{
    return hook == HOOK_artifacts && hook_artifacts_are_due(task);
}

static void task_hooks_add_env(const struct task_runner *task, struct nm_arena *arena,
                               struct task_env_input *in)
{
    nomad_map *env = NM_GET(arena, nomad_map);

    hook_storage_env(task, arena, env);
    hook_mesh_env(task, arena, env);
    in->hook_env = env;
    in->catalog_credential = task_catalog_credential(task);
    in->catalog_variables = task_catalog_variables(task);
    if (task->task->vault && task->task->vault->env) {
        const struct plugin *store = store_find_for_block(task->alloc->client->plugins);

        if (!store)
            return;
        in->store_token = task_vault_token(task);
        in->store_token_variables = plugin_fact(store, FACT_CREDENTIAL_VARIABLES);
        in->store_ns = task->task->vault->namespace;
        in->store_ns_variables = plugin_fact(store, FACT_NAMESPACE_VARIABLES);
    }
}

static void task_hooks_release(struct task_runner *task)
{
    hook_artifacts_release(task); /* a prefetch can outlive its task */
    store_memory_free(task);
}

const struct task_hooks all_task_hooks = {
    .steps = {
#define H(name_, title, again)                                                           \
    [HOOK_##name_] = { .name = title, .start = hook_##name_##_start, .once = again },
#include "client/hooks/hooks.tbl.h"
#undef H
    },
    .cancel = {
        [HOOK_catalog] = hook_catalog_cancel,
        [HOOK_cleanup] = hook_cleanup_cancel,
        [HOOK_vault] = hook_vault_cancel,
        [HOOK_volumes] = hook_volumes_cancel,
        [HOOK_artifacts] = hook_artifacts_cancel,
        [HOOK_devices] = hook_devices_cancel,
        [HOOK_secrets] = hook_secrets_cancel,
        [HOOK_template] = hook_template_cancel,
        [HOOK_mesh] = hook_mesh_cancel,
        [HOOK_certificates] = hook_certificates_cancel,
        [HOOK_proxy] = hook_proxy_cancel,
        [HOOK_ingress] = hook_ingress_cancel,
    },
    .stop = {
        [HOOK_catalog] = hook_catalog_stop,
        [HOOK_vault] = hook_vault_stop, /* before the hooks that use its token */
        [HOOK_artifacts] = hook_artifacts_stop,
        [HOOK_secrets] = hook_secrets_stop,
        [HOOK_template] = hook_template_stop,
        [HOOK_services] = hook_services_stop,
        [HOOK_certificates] = hook_certificates_stop,
        [HOOK_proxy] = hook_proxy_stop,
        [HOOK_ingress] = hook_ingress_stop,
        [HOOK_mesh] = hook_mesh_stop,
        [HOOK_api] = hook_api_stop,
        [HOOK_storage] = hook_storage_stop,
    },
    .is_due_again = task_hook_is_due_again,
    .lend_saved_env = hook_template_lend_env,
    .recovered = task_hooks_recovered,
    .started = template_mark_known,
    .running = task_hooks_running,
    .prekill = task_hooks_prekill,
    .exited = hook_ingress_exited,
    .defers_stop = hook_ingress_defers_stop,
    .release = task_hooks_release,
    .add_env = task_hooks_add_env,
    .get_mounts = template_mounts,
    .get_store_credential = task_vault_token,
};
