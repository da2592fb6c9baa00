/* SPDX-License-Identifier: Apache-2.0 */
/* Routes with which Nomad's API clients query the features and the size of a cluster. All
 * features are always available, and the agent sends no report anywhere. */
#include "agent/http/route.h"

/* ---- features ---------------------------------------------------------------------- */
/* API clients look for these names before they use a feature. */
static const char *const features[] = {
    "Audit Logging",
    "Automated Backups",
    "Automated Upgrades",
    "Dynamic Application Sizing",
    "Enhanced Read Scalability",
    "Multi-Vault Namespaces",
    "Multiple Consul Clusters",
    "Multiple Vault Clusters",
    "Multiregion Deployments",
    "Namespaces",
    "Node Pools Governance",
    "Redundancy Zones",
    "Resource Quotas",
    "Sentinel Policies",
};

/* API clients compare the license's times with the current time, so "never" must be a
 * date far in the future. */
#define ALWAYS "\"1970-01-01T00:00:00Z\""
#define NEVER "\"9999-12-31T23:59:59Z\""

/* Also accepts the upload of a license and ignores it, so that scripts written for Nomad
 * keep working. */
void features_route(struct agent *ag, struct http_request *r)
{
    struct nm_buf out = { 0 };

    (void)ag;
    nm_buf_puts(&out, "{\"ConfigOutdated\":false,\"License\":{\"CustomerID\":\"\","
                      "\"ExpirationTime\":" NEVER ",\"Features\":[");
    for (size_t i = 0; i < NM_COUNT(features); i++)
        nm_buf_printf(&out, "%s\"%s\"", i ? "," : "", features[i]);
    nm_buf_puts(&out, "],\"Flags\":{},\"InstallationID\":\"*\",\"IssueTime\":" ALWAYS
                      ",\"LicenseID\":\"Apache-2.0\",\"Modules\":[\"governance-policy\","
                      "\"multicluster-and-efficiency\"],\"NonProduction\":false,"
                      "\"Product\":\"nomad\",\"StartTime\":" ALWAYS
                      ",\"TerminationTime\":" NEVER "}}");
    /* Nomad's client library parses these headers of every read. */
    route_meta(r, &(struct nm_query_meta){ .index = 1, .known_leader = true }, false);
    route_reply_json(r, &out);
}

/* ---- utilization ------------------------------------------------------------------- */
struct capacity {
    int64_t nodes, nodes_ready, cores, cpu_mhz, memory_mb;
};

static void capacity_add_node(struct capacity *sum, const struct nm_node_list_stub *n)
{
    const struct nm_node_resources *r = n->node_resources;

    sum->nodes++;
    if (!nm_streq(n->status, "ready"))
        return;
    sum->nodes_ready++;
    if (r && r->cpu) {
        sum->cores += (int64_t)r->cpu->total_cpu_cores;
        sum->cpu_mhz += r->cpu->cpu_shares;
    }
    if (r && r->memory)
        sum->memory_mb += r->memory->memory_mb;
}

static struct nm_value *capacity_to_value(const struct capacity *sum, struct nm_arena *a)
{
    struct nm_value *v = nm_value_map(a);

    nm_value_put(a, v, "nodes", nm_value_int(a, sum->nodes));
    nm_value_put(a, v, "nodes_ready", nm_value_int(a, sum->nodes_ready));
    nm_value_put(a, v, "cores", nm_value_int(a, sum->cores));
    nm_value_put(a, v, "cpu_mhz", nm_value_int(a, sum->cpu_mhz));
    nm_value_put(a, v, "memory_mb", nm_value_int(a, sum->memory_mb));
    return v;
}

static void report_add_nodes(struct nm_value *report, const nm_list *nodes,
                             struct nm_arena *a)
{
    struct nm_value *by_pool = nm_value_map(a);
    struct capacity total = { 0 };
    nm_dict pools = { 0 };

    for (uint32_t i = 0; i < nodes->n; i++) {
        const struct nm_node_list_stub *n = nodes->v[i];
        struct capacity *pool = nm_dict_get(&pools, n->node_pool);

        if (!pool) {
            pool = nm_arena_get(a, sizeof *pool);
            nm_dict_put(a, &pools, n->node_pool, pool);
        }
        capacity_add_node(pool, n);
        capacity_add_node(&total, n);
    }
    for (uint32_t i = 0; i < pools.n; i++)
        nm_value_put(a, by_pool, pools.k[i], capacity_to_value(pools.v[i], a));
    nm_value_put(a, report, "total", capacity_to_value(&total, a));
    nm_value_put(a, report, "node_pools", by_pool);
}

bool prepare_utilization(struct route_call *c)
{
    struct nm_node_list_request *q = c->req;

    q->fields = NM_NEW(c->a, nm_node_stub_fields);
    q->fields->resources = true;
    return true;
}

/* Answers with the report as base64 in the member Bundle, as Nomad's clients expect. */
bool finish_utilization(struct route_call *c, void *resp)
{
    const struct nm_node_list_response *list = resp;
    const char *region = http_query(c->r, "region");
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
    struct nm_value *report = nm_value_map(c->a);
    struct nm_buf out = { 0 };
    char now[48];

    nm_time_rfc3339(nm_time_from_ns(env_now(c->ag->env)), now);
    nm_value_put(c->a, report, "timestamp", nm_value_str(c->a, now));
    nm_value_put(c->a, report, "region",
                 nm_value_str(c->a, nm_empty(region) ? c->ag->set.region : region));
    report_add_nodes(report, &list->nodes, c->a);
    nm_value_to_json(report, &text);
    nm_buf_puts(&out, "{\"Bundle\":\"");
    nm_base64(&out, text.p, text.n, false);
    nm_buf_puts(&out, "\"}");
    route_reply_json(c->r, &out);
    return true;
}
