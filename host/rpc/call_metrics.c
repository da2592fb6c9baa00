/* SPDX-License-Identifier: Apache-2.0 */
/* Reports the count and duration of RPC calls under Nomad's metric names. The duration of
 * "Job.List" is nomad.nomad.job.list, and its count is nomad.nomad.rpc.job.list. The
 * tables below list the exceptions to this pattern (taken from the metrics of Nomad 2.0.5
 * and its reference). */
#include "base/logging/metric.h"
#include "rpc/internal.h"

#include <ctype.h>

/* RPC services whose name in the metrics differs, for the count and for the time (NULL:
 * the usual name). */
static const struct {
    const char *service, *counted, *timed;
} services[] = {
    { "Allocations", "client_allocations", NULL },
    { "ClientStats", "client_stats", "client_stats" },
    { "Node", "node", "client" },
    { "TaskGroupHostVolumeClaim", "task_group_volume_claim", NULL },
};

static const struct {
    enum rpc_method_id id;
    const char *timed;
} odd[] = {
    { RPC_acl_client_introduction, "acl.create_node_introduction_identity" },
    { RPC_acl_method_get, "acl.get_auth_method_name" },
    { RPC_acl_role_get, "acl.get_role_id" },
    { RPC_acl_role_get_by_name, "acl.get_role_name" },
    { RPC_acl_who_am_i, "acl.whoami" },
    /* In Prometheus, "job.health" would have the name of the gauge "job_health". */
    { RPC_job_health, "job.get_health" },
    { RPC_job_statuses, "jobs.statuses" },
    { RPC_job_summary, "job_summary.get_job_summary" },
    { RPC_namespace_list, "namespace.list_namespace" },
    { RPC_service_delete_by_id, "service_registration.delete_id" },
};

struct call_metrics_names {
    char timed[64], counted[64];
};

/* Converts "GetJobByID" to "get_job_by_id". */
static void metric_to_snake_case(char *out, size_t size, const char *text, size_t length)
{
    size_t k = 0;

    for (size_t i = 0; i < length && k < size - 2; i++) {
        bool begins = isupper((unsigned char)text[i]) && i &&
                      (!isupper((unsigned char)text[i - 1]) ||
                       (i + 1 < length && islower((unsigned char)text[i + 1])));

        if (begins)
            out[k++] = '_';
        out[k++] = (char)tolower((unsigned char)text[i]);
    }
    out[k] = '\0';
}

static void metric_make_names(const struct rpc_method *rpc_method,
                              struct call_metrics_names *ret)
{
    size_t n = strcspn(rpc_method->name, ".");
    const char *method = rpc_method->name + n + 1, *kind;
    char service[32], timed[32], word[40];

    metric_to_snake_case(service, sizeof service, rpc_method->name, n);
    snprintf(timed, sizeof timed, "%s", service);
    for (size_t i = 0; i < NM_COUNT(services); i++)
        if (strlen(services[i].service) == n &&
            !strncmp(services[i].service, rpc_method->name, n)) {
            snprintf(service, sizeof service, "%s", services[i].counted);
            snprintf(timed, sizeof timed, "%s",
                     services[i].timed ? services[i].timed : service);
        }
    metric_to_snake_case(word, sizeof word, method, strlen(method));
    snprintf(ret->timed, sizeof ret->timed, "%s.%s", timed, word);
    for (size_t i = 0; i < NM_COUNT(odd); i++)
        if (odd[i].id == rpc_method->id)
            snprintf(ret->timed, sizeof ret->timed, "%s", odd[i].timed);
    kind = rpc_method->mode == RPC_WRITE   ? "write"
           : nm_has_prefix(method, "List") ? "list"
                                           : "read";
    snprintf(ret->counted, sizeof ret->counted, "%s.%s", service, kind);
}

void rpc_report_metrics(const struct rpc_call_state *state)
{
    static struct call_metrics_names all[RPC_METHODS_N];
    const struct rpc_method *method = state->pub.method;
    struct call_metrics_names *names = &all[method->id];
    struct nm_env *env = state->server->env;

    if (!env->measure)
        return;
    if (!*names->timed)
        metric_make_names(method, names);
    env_measure_since(env, NM_M_RPC_TIME, names->timed, NULL, state->began);
    env_measure(env, NM_M_RPC_COUNT, names->counted, NULL, 1);
    env_measure(env, NM_M_RPC_REQUEST, NULL, NULL, 1);
    if (method->mode == RPC_READ || method->mode == RPC_BLOCKING)
        env_measure(env, NM_M_RPC_QUERY, NULL, NULL, 1);
    if (state->error)
        env_measure(env, NM_M_RPC_ERROR, NULL, NULL, 1);
}
