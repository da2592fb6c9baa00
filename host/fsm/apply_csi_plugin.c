/* SPDX-License-Identifier: Apache-2.0 */
/* Maintains the state's table of storage plugins (CSI). There is a row for each plugin
 * that a node runs or that a job should run. No command writes these rows; they are
 * derived from
 *
 *   nodes        whether a node runs the plugin, and whether it is healthy
 *   jobs         the expected number: the count of the group, or, for a system job, the
 *                number in its summary
 *   allocations  a stopped allocation no longer provides the plugin, whatever its
 *                node reports (alloc_withdraw_plugins)
 *
 * A row is deleted when none of them refers to the plugin any more. The rules are those
 * of Nomad 2.0.5.
 *
 * All versions of a row share the data of the nodes: ten thousand nodes can run one
 * plugin, and each new node creates a new version of the row. */
#include "fsm/internal.h"
#include "jobspec/jobspec.h"

/* ---- rows -------------------------------------------------------------------------- */

static void dict_share(struct nm_arena *arena, nm_dict *to, const nm_dict *from)
{
    *to = (nm_dict){ from->n, NM_GET_N(arena, nm_array_capacity(from->n), const char *),
                     NM_GET_N(arena, nm_array_capacity(from->n), void *) };
    for (uint32_t i = 0; i < from->n; i++) {
        nm_arena_keep(arena, nm_arena_of(from->v[i]));
        to->k[i] = from->k[i]; /* the key lives in the arena of its value */
        to->v[i] = from->v[i];
    }
}

/* Returns a writable version of the plugin. If the plugin does not exist, returns a new
 * plugin with `now` as its creation time. */
static struct nm_csi_plugin *csi_plugin_open(struct fsm_tx *tx, const char *id,
                                             int64_t now)
{
    const struct nm_csi_plugin *old = store_csi_plugin(tx->store, id);
    struct nm_csi_plugin *plugin = NM_MAKE(nm_csi_plugin);
    struct nm_arena *arena = nm_arena_of(plugin);

    plugin->id = nm_arena_str(arena, id);
    plugin->modify_index = tx->index;
    assert(!old || nm_streq(old->id, id));
    if (!old) {
        plugin->controller_jobs = nm_value_map(arena);
        plugin->node_jobs = nm_value_map(arena);
        plugin->controllers = plugin->nodes =
            (nm_dict){ 0, NM_GET(arena, const char *), NM_GET(arena, void *) };
        plugin->create_index = tx->index;
        plugin->create_time = plugin->modify_time = now;
        return plugin;
    }
    plugin->provider = nm_arena_str(arena, old->provider);
    plugin->version = nm_arena_str(arena, old->version);
    plugin->controller_required = old->controller_required;
    dict_share(arena, &plugin->controllers, &old->controllers);
    dict_share(arena, &plugin->nodes, &old->nodes);
    plugin->controller_jobs = nm_value_copy(arena, old->controller_jobs);
    plugin->node_jobs = nm_value_copy(arena, old->node_jobs);
    plugin->controllers_healthy = old->controllers_healthy;
    plugin->controllers_expected = old->controllers_expected;
    plugin->nodes_healthy = old->nodes_healthy;
    plugin->nodes_expected = old->nodes_expected;
    plugin->create_index = old->create_index;
    plugin->create_time = old->create_time;
    plugin->modify_time = old->modify_time;
    return plugin;
}

static bool csi_plugin_is_unused(const struct nm_csi_plugin *plugin)
{
    return !plugin->controllers.n && !plugin->nodes.n && !plugin->controllers_expected &&
           !plugin->nodes_expected;
}

static void csi_plugin_close(struct fsm_tx *tx, struct nm_csi_plugin *plugin)
{
    const struct nm_csi_plugin *old = store_csi_plugin(tx->store, plugin->id);

    assert(plugin != old &&
           plugin->modify_index == tx->index); /* returned by csi_plugin_open */
    if (!csi_plugin_is_unused(plugin)) {
        tx_put_owned(tx, STORE_CSI_PLUGINS, plugin, FACT_CSI_PLUGIN, old);
        return;
    }
    if (old)
        tx_delete(tx, STORE_CSI_PLUGINS, old, FACT_CSI_PLUGIN_DELETED);
    nm_unref(plugin);
}

/* ---- nodes ------------------------------------------------------------------------- */

static bool csi_node_is_healthy(const nm_dict *d, const char *node)
{
    const struct nm_csi_info *info = nm_dict_get(d, node);

    return info && info->healthy;
}

/* Updates the entry of a node in `d`, and the count *healthy. `info` is NULL if the node
 * no longer runs the plugin. A node is added only once its plugin is healthy. */
static void csi_plugin_set_node(nm_dict *d, int64_t *healthy, struct nm_arena *arena,
                                const char *node, const struct nm_csi_info *info)
{
    struct nm_csi_info *mine;

    *healthy -= csi_node_is_healthy(d, node);
    if (!info) {
        nm_dict_remove(d, node);
        return;
    }
    *healthy += info->healthy;
    if (!info->healthy && !nm_dict_get(d, node))
        return;
    mine = NM_COPY(NULL, nm_csi_info, info);
    nm_dict_remove(d, node);
    nm_dict_put(arena, d, nm_arena_str(nm_arena_of(mine), node), mine);
    nm_arena_keep(arena, nm_arena_of(mine));
    nm_unref(mine);
}

/* Returns true if both are equal except for the time of the last check. */
static bool csi_info_is_equal(const struct nm_csi_info *left,
                              const struct nm_csi_info *right)
{
    struct nm_csi_info x, y;

    if (!left || !right)
        return left == right;
    x = *left;
    y = *right;
    x.update_time = y.update_time;
    return nm_equal(&nm_csi_info_schema, &x, &y);
}

static const struct nm_csi_info *node_find_csi_info(const struct nm_node *node,
                                                    bool controller, const char *id)
{
    return node ? nm_dict_get(controller ? &node->csi_controller_plugins
                                         : &node->csi_node_plugins,
                              id)
                : NULL;
}

/* Returns the report, or NULL if it is the last one of a plugin whose allocation is
 * withdrawn or deleted. Nodes keep such reports. An earlier report can have added the
 * node again after the allocation's last change, and nothing else would remove it. */
static const struct nm_csi_info *csi_info_if_current(const struct store *store,
                                                     const struct nm_csi_info *info)
{
    const struct nm_alloc *alloc;

    if (!info || info->healthy || nm_empty(info->alloc_id))
        return info;
    alloc = store_alloc(store, info->alloc_id);
    if (!alloc ||
        (fsm_alloc_is_server_terminal(alloc) && fsm_alloc_is_client_terminal(alloc)))
        return NULL;
    return info;
}

static bool csi_jobs_are_empty(const struct nm_value *namespaces)
{
    for (size_t i = 0; namespaces && i < namespaces->n; i++)
        if (namespaces->v[i]->n)
            return false;
    return true;
}

bool fsm_csi_plugin_has_jobs(const struct nm_csi_plugin *plugin)
{
    return !csi_jobs_are_empty(plugin->controller_jobs) ||
           !csi_jobs_are_empty(plugin->node_jobs);
}

static bool group_has_controller(const struct nm_task_group *group, const char *plugin_id)
{
    for (uint32_t i = 0; group && i < group->tasks.n; i++) {
        const struct nm_task_csi_plugin_config *config =
            NM_AT(nm_task, group->tasks, i)->csi_plugin_config;

        if (config && nm_streq(config->id, plugin_id) && !nm_streq(config->type, "node"))
            return true;
    }
    return false;
}

bool fsm_node_has_csi_controller(const struct store *store, const char *node_id,
                                 const char *plugin_id, bool only_live)
{
    struct store_iter allocs = store_allocs_by_node(store, node_id);
    const struct store_alloc *alloc;

    while ((alloc = store_next_alloc(&allocs)) != NULL)
        if (!(only_live && alloc->is_client_terminal) &&
            group_has_controller(rules_group(alloc->job, alloc->task_group), plugin_id))
            return true;
    return false;
}

/* Returns true if the report `now` does not change a node's entry in `entries`. The stop
 * of an allocation removes its node, and the next report of the node adds it again. */
static bool csi_entry_is_unchanged(const nm_dict *entries, const char *node_id,
                                   const struct nm_csi_info *old,
                                   const struct nm_csi_info *now)
{
    if (!now)
        return !nm_dict_get(entries, node_id);
    return csi_info_is_equal(old, now) &&
           (!now->healthy || nm_dict_get(entries, node_id));
}

static void csi_plugin_update_node(struct fsm_tx *tx, const char *id,
                                   const struct nm_node *old, const struct nm_node *now)
{
    const struct nm_csi_info *controller = node_find_csi_info(now, true, id),
                             *node = node_find_csi_info(now, false, id);
    const struct nm_csi_info *any;
    const struct nm_csi_plugin *was = store_csi_plugin(tx->store, id);
    const char *node_id = now ? now->id : old->id;
    struct nm_csi_plugin *plugin;
    struct nm_arena *arena;

    assert((now || old) && (!now || !old || nm_streq(now->id, old->id)));
    /* The report of a controller decides how all volumes of the plugin are attached. */
    if (controller && was && fsm_csi_plugin_has_jobs(was) &&
        !fsm_node_has_csi_controller(tx->store, node_id, id, false))
        controller = NULL;
    controller = csi_info_if_current(tx->store, controller);
    node = csi_info_if_current(tx->store, node);
    any = controller ? controller : node;
    if (was &&
        csi_entry_is_unchanged(&was->controllers, node_id,
                               node_find_csi_info(old, true, id), controller) &&
        csi_entry_is_unchanged(&was->nodes, node_id, node_find_csi_info(old, false, id),
                               node))
        return;
    if (!was && !(controller && controller->healthy) && !(node && node->healthy))
        return;
    plugin = csi_plugin_open(tx, id, now ? now->status_updated_at * NM_SECOND : 0);
    arena = nm_arena_of(plugin);
    if (any) {
        plugin->provider = nm_arena_str(arena, any->provider);
        plugin->version = nm_arena_str(arena, any->provider_version);
    }
    if (controller)
        plugin->controller_required = controller->requires_controller_plugin;
    csi_plugin_set_node(&plugin->controllers, &plugin->controllers_healthy, arena,
                        node_id, controller);
    csi_plugin_set_node(&plugin->nodes, &plugin->nodes_healthy, arena, node_id, node);
    csi_plugin_close(tx, plugin);
}

void csi_plugin_update_for_node(struct fsm_tx *tx, const struct nm_node *old,
                                const struct nm_node *now)
{
    static const nm_dict none;
    const nm_dict *d[] = {
        old ? &old->csi_controller_plugins : &none,
        old ? &old->csi_node_plugins : &none,
        now ? &now->csi_controller_plugins : &none,
        now ? &now->csi_node_plugins : &none,
    };

    for (size_t i = 0; i < NM_COUNT(d); i++)
        for (uint32_t x = 0; x < d[i]->n; x++) {
            bool seen = false;

            for (size_t k = 0; k < i; k++)
                seen |= nm_dict_get(d[k], d[i]->k[x]) != NULL;
            if (!seen)
                csi_plugin_update_node(tx, d[i]->k[x], old, now);
        }
}

/* ---- jobs -------------------------------------------------------------------------- */

/* Sets the number of plugin instances that job `job` is expected to run. Returns the new
 * map, and stores the sum over all jobs in *total. Format of `jobs`: {namespace: {id:
 * {Namespace, ID, Expected}}}. If expected is negative, the job is removed. */
static struct nm_value *csi_jobs_set_expected(struct nm_arena *arena,
                                              const struct nm_value *jobs,
                                              const struct nm_job *job, int64_t expected,
                                              int64_t *total)
{
    struct nm_value *all = nm_value_map(arena), *ns, *it;

    *total = 0;
    for (size_t i = 0; jobs && i < jobs->n; i++) {
        ns = nm_value_map(arena);
        for (size_t k = 0; k < jobs->v[i]->n; k++) {
            if (nm_streq(jobs->k[i], job->namespace) &&
                nm_streq(jobs->v[i]->k[k], job->id))
                continue;
            nm_value_put(arena, ns, jobs->v[i]->k[k], jobs->v[i]->v[k]);
            *total += nm_value_get_int(jobs->v[i]->v[k], "Expected", 0);
        }
        nm_value_put(arena, all, jobs->k[i], ns);
    }
    if (expected < 0)
        return all;
    ns = nm_value_get(all, job->namespace);
    if (!ns)
        nm_value_put(arena, all, nm_arena_str(arena, job->namespace),
                     ns = nm_value_map(arena));
    it = nm_value_map(arena);
    nm_value_put(arena, it, "Namespace", nm_value_str(arena, job->namespace));
    nm_value_put(arena, it, "ID", nm_value_str(arena, job->id));
    nm_value_put(arena, it, "Expected", nm_value_int(arena, expected));
    nm_value_put(arena, ns, nm_arena_str(arena, job->id), it);
    *total += expected;
    return all;
}

/* Returns how many allocations the group should have; -1: unknown. */
static int64_t group_expected_count(const struct nm_job *job,
                                    const struct nm_task_group *group,
                                    const struct nm_job_summary *summary)
{
    const struct nm_task_group_summary *group_summary =
        summary ? nm_dict_get(&summary->summary, group->name) : NULL;

    if (!nm_streq(job->type, "system"))
        return group->count;
    return group_summary
               ? group_summary->running + group_summary->queued + group_summary->starting
               : -1;
}

static void csi_plugin_set_expected(struct fsm_tx *tx, const struct nm_job *job,
                                    const struct nm_task_csi_plugin_config *config,
                                    int64_t expected)
{
    bool both = nm_streq(config->type, "monolith");
    struct nm_csi_plugin *plugin = csi_plugin_open(tx, config->id, job->submit_time);
    struct nm_arena *arena = nm_arena_of(plugin);

    if (both || nm_streq(config->type, "controller"))
        plugin->controller_jobs = csi_jobs_set_expected(
            arena, plugin->controller_jobs, job, expected, &plugin->controllers_expected);
    if (both || nm_streq(config->type, "node"))
        plugin->node_jobs = csi_jobs_set_expected(arena, plugin->node_jobs, job, expected,
                                                  &plugin->nodes_expected);
    csi_plugin_close(tx, plugin);
}

typedef void plugin_fn(struct fsm_tx *tx, const struct nm_job *job,
                       const struct nm_task_group *group,
                       const struct nm_task_csi_plugin_config *config, const void *arg);

static void job_each_csi_plugin(struct fsm_tx *tx, const struct nm_job *job,
                                plugin_fn *fn, const void *arg)
{
    for (uint32_t i = 0; job && i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        for (uint32_t k = 0; k < group->tasks.n; k++) {
            const struct nm_task *task = group->tasks.v[k];

            if (task->csi_plugin_config)
                fn(tx, job, group, task->csi_plugin_config, arg);
        }
    }
}

static void csi_plugin_add_group(struct fsm_tx *tx, const struct nm_job *job,
                                 const struct nm_task_group *group,
                                 const struct nm_task_csi_plugin_config *config,
                                 const void *summary)
{
    int64_t n = group_expected_count(job, group, summary);

    if (n >= 0)
        csi_plugin_set_expected(tx, job, config, n);
}

static bool job_has_csi_plugin(const struct nm_job *job,
                               const struct nm_task_csi_plugin_config *config)
{
    for (uint32_t i = 0; job && i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];

        for (uint32_t k = 0; k < group->tasks.n; k++) {
            const struct nm_task_csi_plugin_config *plugin_config =
                NM_AT(nm_task, group->tasks, k)->csi_plugin_config;

            if (plugin_config && nm_streq(plugin_config->id, config->id) &&
                nm_streq(plugin_config->type, config->type))
                return true;
        }
    }
    return false;
}

static void csi_plugin_remove_job(struct fsm_tx *tx, const struct nm_job *job,
                                  const struct nm_task_group *group,
                                  const struct nm_task_csi_plugin_config *config,
                                  const void *now)
{
    (void)group;
    if (!job_has_csi_plugin(now, config) && store_csi_plugin(tx->store, config->id))
        csi_plugin_set_expected(tx, job, config, -1);
}

void csi_plugin_update_for_job(struct fsm_tx *tx, const struct nm_job *old,
                               const struct nm_job *now)
{
    job_each_csi_plugin(tx, old, csi_plugin_remove_job, now);
    job_each_csi_plugin(tx, now, csi_plugin_add_group, NULL);
}

void csi_plugin_update_for_summary(struct fsm_tx *tx, const struct nm_job *job,
                                   const struct nm_job_summary *summary)
{
    if (nm_streq(job->type, "system"))
        job_each_csi_plugin(tx, job, csi_plugin_add_group, summary);
}

/* ---- allocations ------------------------------------------------------------------- */

static bool csi_node_is_of_alloc(const nm_dict *d, const struct nm_alloc *alloc)
{
    const struct nm_csi_info *info = nm_dict_get(d, alloc->node_id);

    return info && nm_streq(info->alloc_id, alloc->id);
}

void csi_plugin_update_for_alloc(struct fsm_tx *tx, const struct nm_alloc *al)
{
    const struct nm_task_group *group = rules_group(al->job, al->task_group);

    for (uint32_t k = 0; group && k < group->tasks.n; k++) {
        const struct nm_task_csi_plugin_config *config =
            NM_AT(nm_task, group->tasks, k)->csi_plugin_config;
        const struct nm_csi_plugin *old =
            config ? store_csi_plugin(tx->store, config->id) : NULL;
        struct nm_csi_plugin *plugin;

        if (!old || (!csi_node_is_of_alloc(&old->controllers, al) &&
                     !csi_node_is_of_alloc(&old->nodes, al)))
            continue;
        plugin = csi_plugin_open(tx, config->id, 0);
        if (csi_node_is_of_alloc(&plugin->controllers, al))
            csi_plugin_set_node(&plugin->controllers, &plugin->controllers_healthy,
                                nm_arena_of(plugin), al->node_id, NULL);
        if (csi_node_is_of_alloc(&plugin->nodes, al))
            csi_plugin_set_node(&plugin->nodes, &plugin->nodes_healthy,
                                nm_arena_of(plugin), al->node_id, NULL);
        csi_plugin_close(tx, plugin);
    }
}

int apply_csi_plugin_delete(struct fsm_tx *tx, struct nm_csi_plugin_get_request *req)
{
    const struct nm_csi_plugin *plugin = store_csi_plugin(tx->store, req->id);

    if (!plugin)
        return 0;
    if (!csi_plugin_is_unused(plugin))
        return tx_fail(tx, 0, "plugin in use");
    tx_delete(tx, STORE_CSI_PLUGINS, plugin, FACT_CSI_PLUGIN_DELETED);
    return 0;
}
