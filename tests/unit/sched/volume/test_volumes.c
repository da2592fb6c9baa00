/* SPDX-License-Identifier: Apache-2.0 */
/* Scenarios with host volumes and volumes of storage plugins. */
#include "world.h"

/* Registers a dynamic host volume with this name and ID on the node. */
static void world_put_host_volume(struct world *w, const char *node, const char *name,
                                  const char *id, const char *access)
{
    struct nm_node *n = world_copy_node(w, node);
    struct nm_arena *a = nm_arena_of(n);
    struct nm_client_host_volume_config *cfg = NM_NEW(a, nm_client_host_volume_config);
    struct nm_host_volume *v = NM_MAKE(nm_host_volume);
    struct nm_host_volume_capability *cap =
        NM_NEW(nm_arena_of(v), nm_host_volume_capability);

    cfg->name = name;
    cfg->id = id;
    nm_dict_put(a, &n->host_volumes, name, cfg);
    world_put_node(w, n);
    v->namespace = "default";
    v->id = id;
    v->name = name;
    v->node_id = node;
    v->state = "ready";
    cap->access_mode = access;
    cap->attachment_mode = "file-system";
    nm_list_push(nm_arena_of(v), &v->requested_capabilities, cap);
    store_begin(w->st, ++w->index);
    store_put(w->st, STORE_HOST_VOLUMES, v);
    store_end(w->st);
    nm_unref(v);
}

static struct nm_volume_request *job_request_volume(struct nm_job *j, const char *name)
{
    struct nm_volume_request *r = NM_NEW(nm_arena_of(j), nm_volume_request);

    r->name = r->source = name;
    r->type = "host";
    nm_dict_put(nm_arena_of(j), &job_group(j)->volumes, name, r);
    return r;
}

/* Stores the volume claims of the last evaluation, as the server does. */
static void world_apply_claims(struct world *w)
{
    store_begin(w->st, ++w->index);
    for (uint32_t i = 0; i < w->out.claims.n; i++) {
        void *c = NM_COPY(NULL, nm_task_group_host_volume_claim,
                          (struct nm_task_group_host_volume_claim *)w->out.claims.v[i]);

        store_put(w->st, STORE_VOLUME_CLAIMS, c);
        nm_unref(c);
    }
    store_end(w->st);
}

static void access_mode_decides_which_jobs_fit(void **state)
{
    static const struct {
        const char *has, *wants;
        bool read_only, fits;
    } rows[] = {
        { "single-node-writer", "", false, true },
        /* read_only requests the access mode of a reader */
        { "single-node-writer", "", true, false },
        { "single-node-reader-only", "", true, true },
        { "single-node-reader-only", "", false, false },
        { "single-node-reader-only", "single-node-reader-only", false, false },
        { "single-node-multi-writer", "", false, false },
        { "single-node-multi-writer", "single-node-multi-writer", false, true },
        { "single-node-multi-writer", "single-node-multi-writer", true, true },
        { "single-node-single-writer", "single-node-single-writer", true, true },
    };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        struct nm_job *j = job_new("service", 1);
        struct nm_volume_request *r = job_request_volume(j, "data");
        struct world w;

        world_init(&w);
        world_add_nodes(&w, 2);
        world_put_host_volume(&w, "n2", "data", "v1", rows[i].has);
        r->access_mode = rows[i].wants;
        r->read_only = rows[i].read_only;
        world_put_job(&w, j);
        world_evaluate_job(&w, "job-register");
        assert_int_equal(world_count_on_node(&w, "n2"), rows[i].fits);
        assert_int_equal(world_count_on_node(&w, "n1"), 0);
        world_done(&w);
    }
}

static void single_writer_volume_has_one_alloc(void **state)
{
    struct nm_job *j = job_new("service", 3);
    struct world w;

    (void)state;
    world_init(&w);
    world_add_nodes(&w, 2);
    world_put_host_volume(&w, "n1", "data", "v1", "single-node-single-writer");
    world_put_host_volume(&w, "n2", "data", "v2", "single-node-single-writer");
    job_request_volume(j, "data")->access_mode = "single-node-single-writer";
    world_put_job(&w, j);
    world_evaluate_job(&w, "job-register");
    assert_int_equal(world_count_on_node(&w, "n1"), 1);
    assert_int_equal(world_count_on_node(&w, "n2"), 1);
    assert_int_equal(nm_int_map_get(&w.out.eval->queued_allocations, "g"), 1);
    world_done(&w);
}

static void sticky_job_keeps_its_volume(void **state)
{
    struct nm_job *j = job_new("service", 1);
    const char *other;
    struct world w;
    char node[8];

    (void)state;
    world_init(&w);
    world_add_nodes(&w, 2);
    world_put_host_volume(&w, "n1", "data", "v1", "single-node-writer");
    world_put_host_volume(&w, "n2", "data", "v2", "single-node-writer");
    job_request_volume(j, "data")->sticky = true;
    world_put_job(&w, j);
    world_evaluate_job(&w, "job-register");
    assert_int_equal(w.out.claims.n, 1);
    world_apply_claims(&w);
    snprintf(node, sizeof node, "%s", world_find_alloc(&w, 0)->node_id);
    other = strcmp(node, "n1") ? "n1" : "n2";
    /* the job waits while the node of its volume is down */
    world_set_node_status(&w, node, "down");
    world_evaluate_job(&w, "node-update");
    assert_int_equal(world_count_running(&w), 0);
    assert_int_equal(w.out.evals.n, 1);
    world_set_node_status(&w, node, "ready");
    world_evaluate_job(&w, "node-update");
    assert_int_equal(world_count_on_node(&w, node), 1);
    world_apply_claims(&w);
    /* one more allocation uses another volume */
    j = world_copy_job(&w);
    job_group(j)->count = 2;
    world_put_job(&w, j);
    world_evaluate_job(&w, "job-scaling");
    assert_int_equal(world_count_on_node(&w, node), 1);
    assert_int_equal(world_count_on_node(&w, other), 1);
    world_done(&w);
}

/* ---- volumes of storage plugins ---------------------------------------------------- */

static void node_set_storage_plugin(struct world *w, const char *node, bool healthy,
                                    const char *zone)
{
    struct nm_node *n = world_copy_node(w, node);
    struct nm_arena *a = nm_arena_of(n);
    struct nm_csi_info *i = NM_NEW(a, nm_csi_info);
    struct nm_csi_topology *t = NM_NEW(a, nm_csi_topology);

    i->plugin_id = "p";
    i->healthy = healthy;
    i->node_info = NM_NEW(a, nm_csi_node_info);
    i->node_info->max_volumes = 2;
    nm_map_set(a, &t->segments, "zone", zone);
    i->node_info->accessible_topology = t;
    nm_dict_put(a, &n->csi_node_plugins, "p", i);
    world_put_node(w, n);
}

/* Registers a volume in this zone. writer: ID of the allocation that writes to it, or
 * NULL. */
static void world_put_csi_volume(struct world *w, const char *id, const char *zone,
                                 const char *writer)
{
    struct nm_csi_volume *v = NM_MAKE(nm_csi_volume);
    struct nm_csi_plugin *p = NM_MAKE(nm_csi_plugin);
    struct nm_arena *a = nm_arena_of(v);
    struct nm_csi_volume_capability *cap = NM_NEW(a, nm_csi_volume_capability);
    struct nm_csi_topology *t = NM_NEW(a, nm_csi_topology);

    v->id = v->name = id;
    v->namespace = "default";
    v->plugin_id = p->id = "p";
    p->nodes_healthy = 1;
    cap->access_mode = "single-node-writer";
    cap->attachment_mode = "file-system";
    nm_list_push(a, &v->requested_capabilities, cap);
    nm_map_set(a, &t->segments, "zone", zone);
    nm_list_push(a, &v->topologies, t);
    if (writer) {
        v->access_mode = cap->access_mode;
        nm_dict_put(a, &v->write_claims, writer, NM_NEW(a, nm_csi_volume_claim));
    }
    store_begin(w->st, ++w->index);
    store_put(w->st, STORE_CSI_VOLUMES, v);
    store_put(w->st, STORE_CSI_PLUGINS, p);
    store_end(w->st);
    nm_unref(v);
    nm_unref(p);
}

/* Only one of four nodes has a healthy plugin in the right zone. */
static void csi_volume_needs_a_healthy_plugin_in_its_zone(void **state)
{
    struct nm_job *j = job_new("service", 1);
    struct world w;

    (void)state;
    world_init(&w);
    world_add_nodes(&w, 4);
    node_set_storage_plugin(&w, "n1", false, "a");
    node_set_storage_plugin(&w, "n2", true, "b");
    node_set_storage_plugin(&w, "n3", true, "a");
    job_request_volume(j, "data")->type = "csi";
    world_put_job(&w, j);
    world_evaluate_job(&w, "job-register"); /* the volume does not exist */
    assert_int_equal(world_count_running(&w), 0);
    world_put_csi_volume(&w, "data", "a", "gone");
    /* an unknown allocation writes to the volume */
    world_evaluate_job(&w, "job-register");
    assert_int_equal(world_count_running(&w), 0);
    world_put_csi_volume(&w, "data", "a", NULL);
    world_evaluate_job(&w, "job-register");
    assert_int_equal(world_count_on_node(&w, "n3"), 1);
    world_done(&w);
}

/* Each allocation uses its own volume, and the plugin limits the number of volumes on a
 * node. */
static void plugin_limits_the_volumes_of_a_node(void **state)
{
    struct nm_job *j = job_new("service", 3);
    struct nm_volume_request *r = job_request_volume(j, "data");
    struct world w;

    (void)state;
    world_init(&w);
    world_add_nodes(&w, 1);
    node_set_storage_plugin(&w, "n1", true, "a");
    world_put_csi_volume(&w, "data[0]", "a", NULL);
    world_put_csi_volume(&w, "data[1]", "a", NULL);
    world_put_csi_volume(&w, "data[2]", "a", NULL);
    r->type = "csi";
    r->per_alloc = true;
    world_put_job(&w, j);
    world_evaluate_job(&w, "job-register");
    assert_int_equal(world_count_on_node(&w, "n1"), 2);
    world_done(&w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(access_mode_decides_which_jobs_fit),
        cmocka_unit_test(single_writer_volume_has_one_alloc),
        cmocka_unit_test(sticky_job_keeps_its_volume),
        cmocka_unit_test(csi_volume_needs_a_healthy_plugin_in_its_zone),
        cmocka_unit_test(plugin_limits_the_volumes_of_a_node),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
