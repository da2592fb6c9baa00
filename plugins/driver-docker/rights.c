/* SPDX-License-Identifier: Apache-2.0 */
/* Converts the settings of the Docker driver for the checks in common/engine/rights.c. */
#include "docker.h"

struct engine_rights task_get_rights(const struct nomad_task *task,
                                     const struct config *config)
{
    static const struct modes_settings no_modes;
    const struct settings *settings = task->instance->config;
    const struct modes_settings *modes =
        settings->allowed_modes ? settings->allowed_modes : &no_modes;
    const struct logging *logging = config->logging;
    enum privilege_gap privilege =
        privilege_find_gap(settings->allow_privileged, &settings->privileged_namespaces,
                           settings->hardened, task->ns);
    struct engine_rights rights = { .engine = "Docker",
                                    .hardened = settings->hardened,
                                    .privilege = privilege,
                                    .has_named_networks = true,
                                    .allow_devices = settings->allow_devices,
                                    .allow_security_opts = settings->allow_security_opts,
                                    .allow_sysctls = settings->allow_sysctls,
                                    .allow_networks = settings->allow_networks,
                                    .allow_caps = settings->allow_caps,
                                    .allow_log_drivers = settings->allow_log_drivers,
                                    .allow_runtimes = settings->allow_runtimes,
                                    .pid_modes = modes->pid,
                                    .ipc_modes = modes->ipc,
                                    .userns_modes = modes->userns,
                                    .uts_modes = modes->uts,
                                    .pids_limit = settings->pids_limit,
                                    .oom_score_adj = settings->oom_score_adj,
                                    .overcommit_namespaces =
                                        settings->overcommit_namespaces,
                                    .network_mode = config->network_mode,
                                    .log_driver = "" };

    if (logging)
        rights.log_driver = *logging->type ? logging->type : logging->driver;
    rights.is_untrusted = !task_is_trusted(task, &rights);
    /* A job can listen at the default address of Fluentd. Other drivers have none. */
    rights.has_default_log_server = !strcmp(rights.log_driver, "fluentd");
    for (uint32_t i = 0; logging && i < logging->config.n; i++)
        if (!strcmp(logging->config.k[i], "fluentd-address"))
            rights.has_default_log_server = false;
    return rights;
}

/* Asks the engine each time, because it can have changed since the last fingerprint. */
int task_check_engine(struct nomad_task *task)
{
    const struct settings *settings = task->instance->config;
    const struct config *config = task->config;
    const struct engine_rights rights = task_get_rights(task, config);
    const char *selected = config->runtime;
    struct http_answer version = { 0 }, info = { 0 };
    struct runtime_defects defects = { "" };
    int code;

    if (runtime_task_is_exempt(task, &settings->old_runtime_namespaces,
                               settings->hardened, rights_are_privileged(&rights)))
        return 0;
    if (!*selected && task_get_gpus(task))
        selected = settings->nvidia_runtime;
    code = engine_request_limited(task, task->instance, ENGINE_UNTIL_STOP("GET", task),
                                  NULL, &version, "/version");
    if (code == 0)
        code = engine_request_limited(
            task, task->instance, ENGINE_UNTIL_STOP("GET", task), NULL, &info, "/info");
    if (code == 0 && (version.status >= 300 || info.status >= 300))
        code = nomad_fail(task, -EAGAIN, "cannot read the version of the engine: %s",
                          version.status >= 300 ? version.message : info.message);
    if (code == 0) {
        runtime_inspect_docker(version.json, info.json, selected, &defects);
        if (!settings->allow_unconfined)
            runtime_inspect_confinement(info.json, runtime_null_is_read_only(), &defects);
        code = runtime_refuse_if_old(task, &defects);
    }
    answer_done(&version);
    answer_done(&info);
    return code;
}
