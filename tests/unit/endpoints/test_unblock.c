/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that a blocked job runs as soon as the reason for which it did not fit is gone:
 * the scheduler must not remember temporary reasons for a node or a node class. Each
 * reason is tested with each job type, and with another node of the same class that
 * fits. */
#include "world.h"

typedef void change_fn(struct nm_arena *a, struct nm_node *n);

static void change_driver_unhealthy(struct nm_arena *a, struct nm_node *n)
{
    (void)a;
    ((struct nm_driver_info *)n->drivers.v[0])->healthy = false;
}
static void change_driver_missing(struct nm_arena *a, struct nm_node *n)
{
    ((struct nm_driver_info *)n->drivers.v[0])->detected = false;
    change_driver_unhealthy(a, n);
    nm_map_set(a, &n->attributes, "driver.mock", "0");
}
static void change_attribute(struct nm_arena *a, struct nm_node *n)
{
    nm_map_set(a, &n->attributes, "kind", "other");
}
static void change_meta(struct nm_arena *a, struct nm_node *n)
{
    nm_map_set(a, &n->meta, "rack", "other");
}
static void change_host_name(struct nm_arena *a, struct nm_node *n)
{
    nm_map_set(a, &n->attributes, "unique.hostname", "other");
}
static void change_unique_meta(struct nm_arena *a, struct nm_node *n)
{
    nm_map_set(a, &n->meta, "unique.serial", "other");
}
static void change_node_name(struct nm_arena *a, struct nm_node *n)
{
    (void)a;
    n->name = "other";
}
static void change_datacenter(struct nm_arena *a, struct nm_node *n)
{
    (void)a;
    n->datacenter = "dc2";
}
static void change_less_memory(struct nm_arena *a, struct nm_node *n)
{
    (void)a;
    n->node_resources->memory->memory_mb = 32;
}
static void change_less_cpu(struct nm_arena *a, struct nm_node *n)
{
    n->reserved_resources = NM_NEW(a, nm_node_reserved_resources);
    n->reserved_resources->cpu->cpu_shares = 3990;
}
static void change_device_unhealthy(struct nm_arena *a, struct nm_node *n)
{
    struct nm_node_device_resource *d =
        NM_AT(nm_node_device_resource, n->node_resources->devices, 0);

    (void)a;
    NM_AT(nm_node_device, d->instances, 0)->healthy = false;
}
static void change_no_device(struct nm_arena *a, struct nm_node *n)
{
    (void)a;
    n->node_resources->devices.n = 0;
}
static void change_no_network(struct nm_arena *a, struct nm_node *n)
{
    (void)a;
    n->node_resources->networks.n = 0;
}
static void change_no_host_network(struct nm_arena *a, struct nm_node *n)
{
    (void)a;
    n->node_resources->node_networks.n = 0;
}
static void change_no_volume(struct nm_arena *a, struct nm_node *n)
{
    (void)a;
    n->host_volumes = (nm_dict){ 0 };
}

static const struct reason {
    /* JSON: more members of the job, its group and its task */
    const char *name, *job, *group, *task;
    change_fn *bad;
} reasons[] = {
    { "an unhealthy driver", "", "", "", change_driver_unhealthy },
    { "a missing driver", "", "", "", change_driver_missing },
    { "an attribute",
      "\"Constraints\":[{\"LTarget\":\"${attr.kind}\",\"RTarget\":\"good\",\"Operand\":"
      "\"="
      "\"}],",
      "", "", change_attribute },
    { "an attribute in a constraint of the group", "",
      "\"Constraints\":[{\"LTarget\":\"${attr.kind}\",\"RTarget\":\"good\",\"Operand\":"
      "\"="
      "\"}],",
      "", change_attribute },
    { "metadata",
      "\"Constraints\":[{\"LTarget\":\"${meta.rack}\",\"RTarget\":\"good\",\"Operand\":"
      "\"="
      "\"}],",
      "", "", change_meta },
    { "the host name",
      "\"Constraints\":[{\"LTarget\":\"${attr.unique.hostname}\",\"RTarget\":\"good\","
      "\"Operand\":\"=\"}],",
      "", "", change_host_name },
    { "unique metadata", "",
      "\"Constraints\":[{\"LTarget\":\"${meta.unique.serial}\",\"RTarget\":\"good\","
      "\"Operand\":\"=\"}],",
      "", change_unique_meta },
    { "the node's name",
      "\"Constraints\":[{\"LTarget\":\"${node.unique.name}\",\"RTarget\":\"toy\","
      "\"Operand\":\"=\"}],",
      "", "", change_node_name },
    { "the datacenter", "", "", "", change_datacenter },
    { "memory", "", "", "", change_less_memory },
    { "processor", "", "", "", change_less_cpu },
    { "an unhealthy device", "", "", "\"Devices\":[{\"Name\":\"gpu\",\"Count\":1}],",
      change_device_unhealthy },
    { "a device", "", "", "\"Devices\":[{\"Name\":\"gpu\",\"Count\":1}],",
      change_no_device },
    { "a network", "", "\"Networks\":[{\"Mode\":\"bridge\"}],", "", change_no_network },
    { "a host network", "",
      "\"Networks\":[{\"Mode\":\"bridge\",\"DynamicPorts\":[{\"Label\":\"p\","
      "\"HostNetwork\":\"public\"}]}],",
      "", change_no_host_network },
    { "a volume", "",
      "\"Volumes\":{\"v\":{\"Name\":\"v\",\"Type\":\"host\",\"Source\":\"data\"}},", "",
      change_no_volume },
};

static const char *const types[] = { "service", "batch", "system" };

static void toy_node_register(struct world *w, struct toy *t, change_fn *change)
{
    static const char res[] =
        "{\"Cpu\":{\"CpuShares\":4000,\"TotalCpuCores\":4},\"Memory\":{\"MemoryMB\":4096}"
        ","
        "\"Disk\":{\"DiskMB\":100000},\"MinDynamicPort\":20000,\"MaxDynamicPort\":32000,"
        "\"Networks\":[{\"Mode\":\"host\",\"IP\":\"10.0.0.1\",\"Device\":\"eth0\"},"
        "{\"Mode\":\"bridge\"}],"
        "\"NodeNetworks\":[{\"Mode\":\"host\",\"Device\":\"eth0\",\"Addresses\":[{"
        "\"Family\":\"ipv4\",\"Alias\":\"public\",\"Address\":\"10.0.0.1\"}]}],"
        "\"Devices\":[{\"Vendor\":\"v\",\"Type\":\"gpu\",\"Name\":\"n\",\"Instances\":["
        "{\"ID\":\"1\",\"Healthy\":true}]}]}";
    static const char *const cni[] = { "bridge", "firewall", "host-local", "loopback",
                                       "portmap" };
    struct nm_node_register_request *req = REQ(w, nm_node_register_request);
    struct nm_arena *a = nm_arena_of(req);
    struct nm_driver_info *d = NM_NEW(a, nm_driver_info);
    struct nm_client_host_volume_config *v = NM_NEW(a, nm_client_host_volume_config);
    struct nm_node *n = req->node = NM_NEW(a, nm_node);
    struct nm_error e = { 0 };

    n->id = t->id;
    n->secret_id = t->secret;
    n->name = "toy";
    n->datacenter = "dc1";
    n->node_pool = "default";
    n->status = "ready";
    n->scheduling_eligibility = "eligible";
    n->node_resources = NM_NEW(a, nm_node_resources);
    if (nm_json_decode(&nm_node_resources_schema, n->node_resources, res, strlen(res),
                       NM_JSON_FULL, a, &e) < 0)
        fail_msg("cannot decode the node of this test: %s", e.what);
    d->detected = d->healthy = true;
    nm_dict_put(a, &n->drivers, "mock", d);
    v->name = "data";
    v->path = "/data";
    nm_dict_put(a, &n->host_volumes, "data", v);
    nm_map_set(a, &n->attributes, "kernel.name", "linux");
    nm_map_set(a, &n->attributes, "driver.mock", "1");
    nm_map_set(a, &n->attributes, "nomad.version", "2.0.5");
    for (size_t i = 0; i < NM_COUNT(cni); i++)
        nm_map_set(a, &n->attributes,
                   nm_arena_printf(a, "plugins.cni.version.%s", cni[i]), "1.0.0");
    nm_map_set(a, &n->attributes, "kind", "good");
    nm_map_set(a, &n->attributes, "unique.hostname", "good");
    nm_map_set(a, &n->meta, "rack", "good");
    nm_map_set(a, &n->meta, "unique.serial", "good");
    if (change)
        change(a, n);
    CALL(w, nm_node_update_response, RPC_node_register, req);
    t->up = true;
}

static struct toy *toy_new_unregistered(struct world *w)
{
    struct toy *t = &w->toy[w->toys++];

    env_uuid(&w->node->env, t->id);
    env_uuid(&w->node->env, t->secret);
    return t;
}

static void job_submit_for(struct world *w, const char *id, const struct reason *r,
                           const char *type)
{
    char text[2048];

    snprintf(text, sizeof text,
             "{\"ID\":\"%s\",\"Name\":\"%s\",\"Type\":\"%s\",\"Datacenters\":[\"dc1\"],%s"
             "\"TaskGroups\":[{\"Name\":\"g\",\"Count\":1,%s\"Tasks\":[{\"Name\":\"t\","
             "\"Driver\":\"mock\",\"Resources\":{%s\"CPU\":100,\"MemoryMB\":64}}]}]}",
             id, id, type, r->job, r->group, r->task);
    job_submit(w, job_from_json(w, text));
}

static void job_purge(struct world *w, const char *id)
{
    struct nm_job_deregister_request *req = REQ(w, nm_job_deregister_request);

    req->job_id = nm_arena_str(nm_arena_of(req), id);
    req->purge = true;
    CALL(w, nm_job_deregister_response, RPC_job_deregister, req);
}

/* Returns the evaluations of the job as JSON, for the output of a failed test. */
static const char *job_describe_evals(struct world *w, const char *id)
{
    struct store_iter it = store_evals_by_job(w->s->store, "default", id);
    struct nm_buf b = { 0 };
    const struct nm_eval *e;

    while ((e = store_next(&it)) != NULL)
        nm_json_encode(&nm_eval_schema, e, NM_JSON_FULL, &b);
    return nm_buf_steal(&b);
}

static void job_runs_when_its_reason_is_gone(void **state)
{
    struct world *w = *state;
    struct toy *t = toy_new_unregistered(w);

    for (size_t i = 0; i < NM_COUNT(reasons) * NM_COUNT(types); i++) {
        const struct reason *r = &reasons[i / NM_COUNT(types)];
        const char *type = types[i % NM_COUNT(types)];
        char id[16];

        snprintf(id, sizeof id, "j%zu", i);
        toy_node_register(w, t, r->bad);
        job_submit_for(w, id, r, type);
        world_advance(w, NM_SECOND);
        if (job_count_running(w, id, 0))
            fail_msg("%s: the %s job runs although the node does not fit", r->name, type);
        toy_node_register(w, t, NULL);
        world_advance(w, NM_SECOND);
        if (!job_count_running(w, id, 0))
            fail_msg("%s: the %s job still waits although the node fits now: %s", r->name,
                     type, job_describe_evals(w, id));
        job_purge(w, id);
    }
}

/* Only the second of three nodes fits. The scheduler visits them in random order. */
static void job_runs_on_the_only_fitting_node(void **state)
{
    struct world *w = *state;
    struct toy *t[3] = { toy_new_unregistered(w), toy_new_unregistered(w),
                         toy_new_unregistered(w) };

    for (size_t i = 0; i < NM_COUNT(reasons); i++) {
        char id[16];

        snprintf(id, sizeof id, "j%zu", i);
        for (size_t k = 0; k < NM_COUNT(t); k++)
            toy_node_register(w, t[k], k == 1 ? NULL : reasons[i].bad);
        job_submit_for(w, id, &reasons[i], "service");
        world_advance(w, NM_SECOND);
        if (!job_count_running(w, id, 0))
            fail_msg("%s: the job does not run on the node that fits: %s",
                     reasons[i].name, job_describe_evals(w, id));
        job_purge(w, id);
    }
}

/* The operator changes the eligibility, not the node. */
static void job_runs_when_a_node_becomes_eligible(void **state)
{
    static const struct reason none = { "eligibility", "", "", "", NULL };
    struct world *w = *state;
    struct nm_node_update_eligibility_request *req =
        REQ(w, nm_node_update_eligibility_request);
    struct toy *t = toy_new_unregistered(w);

    toy_node_register(w, t, NULL);
    req->node_id = t->id;
    req->eligibility = "ineligible";
    CALL(w, nm_node_eligibility_update_response, RPC_node_update_eligibility, req);
    for (size_t i = 0; i < NM_COUNT(types); i++)
        job_submit_for(w, types[i], &none, types[i]);
    world_advance(w, NM_SECOND);
    req = REQ(w, nm_node_update_eligibility_request);
    req->node_id = t->id;
    req->eligibility = "eligible";
    CALL(w, nm_node_eligibility_update_response, RPC_node_update_eligibility, req);
    world_advance(w, NM_SECOND);
    for (size_t i = 0; i < NM_COUNT(types); i++)
        assert_int_equal(job_count_running(w, types[i], 0), 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORLD_TEST(job_runs_when_its_reason_is_gone),
        WORLD_TEST(job_runs_on_the_only_fitting_node),
        WORLD_TEST(job_runs_when_a_node_becomes_eligible),
    };

    nm_log_set_level(NM_LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
