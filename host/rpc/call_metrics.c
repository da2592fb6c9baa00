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
    { RPC_job_statuses, "jobs.statuses" },
    { RPC_job_summary, "job_summary.get_job_summary" },
    { RPC_namespace_list, "namespace.list_namespace" },
    { RPC_service_delete_by_id, "service_registration.delete_id" },
};

struct names {
    char timed[64], counted[64];
};

/* Converts "GetJobByID" to "get_job_by_id". */
static void metric_to_snake_case(char *out, size_t size, const char *s, size_t n)
{
    size_t k = 0;

    for (size_t i = 0; i < n && k < size - 2; i++) {
        bool begins = isupper((unsigned char)s[i]) && i &&
                      (!isupper((unsigned char)s[i - 1]) ||
                       (i + 1 < n && islower((unsigned char)s[i + 1])));

        if (begins)
            out[k++] = '_';
        out[k++] = (char)tolower((unsigned char)s[i]);
    }
    out[k] = '\0';
}

static void metric_make_names(const struct rpc_method *m, struct names *ret)
{
    size_t n = strcspn(m->name, ".");
    const char *method = m->name + n + 1, *kind;
    char service[32], timed[32], word[40];

    metric_to_snake_case(service, sizeof service, m->name, n);
    snprintf(timed, sizeof timed, "%s", service);
    for (size_t i = 0; i < NM_COUNT(services); i++)
        if (strlen(services[i].service) == n &&
            !strncmp(services[i].service, m->name, n)) {
            snprintf(service, sizeof service, "%s", services[i].counted);
            snprintf(timed, sizeof timed, "%s",
                     services[i].timed ? services[i].timed : service);
        }
    metric_to_snake_case(word, sizeof word, method, strlen(method));
    snprintf(ret->timed, sizeof ret->timed, "%s.%s", timed, word);
    for (size_t i = 0; i < NM_COUNT(odd); i++)
        if (odd[i].id == m->id)
            snprintf(ret->timed, sizeof ret->timed, "%s", odd[i].timed);
    kind = m->mode == RPC_WRITE            ? "write"
           : nm_has_prefix(method, "List") ? "list"
                                           : "read";
    snprintf(ret->counted, sizeof ret->counted, "%s.%s", service, kind);
}

void rpc_report_metrics(const struct call *c)
{
    static struct names all[RPC_METHODS_N];
    const struct rpc_method *m = c->pub.method;
    struct names *n = &all[m->id];
    struct nm_env *env = c->server->env;

    if (!env->measure)
        return;
    if (!*n->timed)
        metric_make_names(m, n);
    env_measure_since(env, NM_M_RPC_TIME, n->timed, NULL, c->began);
    env_measure(env, NM_M_RPC_COUNT, n->counted, NULL, 1);
    env_measure(env, NM_M_RPC_REQUEST, NULL, NULL, 1);
    if (m->mode == RPC_READ || m->mode == RPC_BLOCKING)
        env_measure(env, NM_M_RPC_QUERY, NULL, NULL, 1);
    if (c->error)
        env_measure(env, NM_M_RPC_ERROR, NULL, NULL, 1);
}
