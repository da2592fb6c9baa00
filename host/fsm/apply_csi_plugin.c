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
#include "rules/rules.h"

/* ---- rows -------------------------------------------------------------------------- */

static void dict_share(struct nm_arena *a, nm_dict *to, const nm_dict *from)
{
    *to = (nm_dict){ from->n, NM_GET_N(a, nm_array_capacity(from->n), const char *),
                     NM_GET_N(a, nm_array_capacity(from->n), void *) };
    for (uint32_t i = 0; i < from->n; i++) {
        nm_arena_keep(a, nm_arena_of(from->v[i]));
        to->k[i] = from->k[i]; /* the key lives in the arena of its value */
        to->v[i] = from->v[i];
    }
}

/* Returns a writable version of the plugin. If the plugin does not exist, returns a new
 * plugin with `now` as its creation time. */
static struct nm_csi_plugin *csi_plugin_open(struct fsm_tx *tx, const char *id,
                                             int64_t now)
{
    const struct nm_csi_plugin *old = store_csi_plugin(tx->s, id);
    struct nm_csi_plugin *p = NM_MAKE(nm_csi_plugin);
    struct nm_arena *a = nm_arena_of(p);

    p->id = nm_arena_str(a, id);
    p->modify_index = tx->index;
    assert(!old || nm_streq(old->id, id));
    if (!old) {
        p->controller_jobs = nm_value_map(a);
        p->node_jobs = nm_value_map(a);
        p->controllers = p->nodes =
            (nm_dict){ 0, NM_GET(a, const char *), NM_GET(a, void *) };
        p->create_index = tx->index;
        p->create_time = p->modify_time = now;
        return p;
    }
    p->provider = nm_arena_str(a, old->provider);
    p->version = nm_arena_str(a, old->version);
    p->controller_required = old->controller_required;
    dict_share(a, &p->controllers, &old->controllers);
    dict_share(a, &p->nodes, &old->nodes);
    p->controller_jobs = nm_value_copy(a, old->controller_jobs);
    p->node_jobs = nm_value_copy(a, old->node_jobs);
    p->controllers_healthy = old->controllers_healthy;
    p->controllers_expected = old->controllers_expected;
    p->nodes_healthy = old->nodes_healthy;
    p->nodes_expected = old->nodes_expected;
    p->create_index = old->create_index;
    p->create_time = old->create_time;
    p->modify_time = old->modify_time;
    return p;
}

static bool csi_plugin_is_unused(const struct nm_csi_plugin *p)
{
    return !p->controllers.n && !p->nodes.n && !p->controllers_expected &&
           !p->nodes_expected;
}

static void csi_plugin_close(struct fsm_tx *tx, struct nm_csi_plugin *p)
{
    const struct nm_csi_plugin *old = store_csi_plugin(tx->s, p->id);

    assert(p != old && p->modify_index == tx->index); /* returned by csi_plugin_open */
    if (!csi_plugin_is_unused(p)) {
        tx_put_owned(tx, STORE_CSI_PLUGINS, p, FACT_CSI_PLUGIN, old);
        return;
    }
    if (old)
        tx_delete(tx, STORE_CSI_PLUGINS, old, FACT_CSI_PLUGIN_DELETED);
    nm_unref(p);
}

/* ---- nodes ------------------------------------------------------------------------- */

static bool csi_node_is_healthy(const nm_dict *d, const char *node)
{
    const struct nm_csi_info *i = nm_dict_get(d, node);

    return i && i->healthy;
}

/* Updates the entry of a node in `d`, and the count *healthy. `info` is NULL if the node
 * no longer runs the plugin. A node is added only once its plugin is healthy. */
static void csi_plugin_set_node(nm_dict *d, int64_t *healthy, struct nm_arena *a,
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
    nm_dict_put(a, d, nm_arena_str(nm_arena_of(mine), node), mine);
    nm_arena_keep(a, nm_arena_of(mine));
    nm_unref(mine);
}

/* Returns true if both are equal except for the time of the last check. */
static bool csi_info_is_equal(const struct nm_csi_info *a, const struct nm_csi_info *b)
{
    struct nm_csi_info x, y;

    if (!a || !b)
        return a == b;
    x = *a;
    y = *b;
    x.update_time = y.update_time;
    return nm_equal(&nm_csi_info_schema, &x, &y);
}

static const struct nm_csi_info *node_find_csi_info(const struct nm_node *n,
                                                    bool controller, const char *id)
{
    return n ? nm_dict_get(controller ? &n->csi_controller_plugins : &n->csi_node_plugins,
                           id)
             : NULL;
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

static void csi_plugin_update_node(struct fsm_tx *tx, const char *id,
                                   const struct nm_node *old, const struct nm_node *now)
{
    const struct nm_csi_info *controller = node_find_csi_info(now, true, id),
                             *node = node_find_csi_info(now, false, id);
    const struct nm_csi_info *any;
    const struct nm_csi_plugin *was = store_csi_plugin(tx->s, id);
    const char *node_id = now ? now->id : old->id;
    struct nm_csi_plugin *p;
    struct nm_arena *a;

    assert((now || old) && (!now || !old || nm_streq(now->id, old->id)));
    /* The report of a controller decides how all volumes of the plugin are attached. */
    if (controller && was && fsm_csi_plugin_has_jobs(was) &&
        !fsm_node_has_csi_controller(tx->s, node_id, id, false))
        controller = NULL;
    any = controller ? controller : node;
    /* Write the row also if the node is missing in it: the stop of an allocation removes
     * its node, and the next report of the node adds it again. */
    if (was && csi_info_is_equal(node_find_csi_info(old, true, id), controller) &&
        csi_info_is_equal(node_find_csi_info(old, false, id), node) &&
        (!controller || !controller->healthy ||
         nm_dict_get(&was->controllers, node_id)) &&
        (!node || !node->healthy || nm_dict_get(&was->nodes, node_id)))
        return;
    if (!was && !(controller && controller->healthy) && !(node && node->healthy))
        return;
    p = csi_plugin_open(tx, id, now ? now->status_updated_at * NM_SECOND : 0);
    a = nm_arena_of(p);
    if (any) {
        p->provider = nm_arena_str(a, any->provider);
        p->version = nm_arena_str(a, any->provider_version);
    }
    if (controller)
        p->controller_required = controller->requires_controller_plugin;
    csi_plugin_set_node(&p->controllers, &p->controllers_healthy, a, node_id, controller);
    csi_plugin_set_node(&p->nodes, &p->nodes_healthy, a, node_id, node);
    csi_plugin_close(tx, p);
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

/* Sets the number of plugin instances that job `j` is expected to run. Returns the new
 * map, and stores the sum over all jobs in *total. Format of `jobs`: {namespace: {id:
 * {Namespace, ID, Expected}}}. If expected is negative, the job is removed. */
static struct nm_value *csi_jobs_set_expected(struct nm_arena *a,
                                              const struct nm_value *jobs,
                                              const struct nm_job *j, int64_t expected,
                                              int64_t *total)
{
    struct nm_value *all = nm_value_map(a), *ns, *it;

    *total = 0;
    for (size_t i = 0; jobs && i < jobs->n; i++) {
        ns = nm_value_map(a);
        for (size_t k = 0; k < jobs->v[i]->n; k++) {
            if (nm_streq(jobs->k[i], j->namespace) && nm_streq(jobs->v[i]->k[k], j->id))
                continue;
            nm_value_put(a, ns, jobs->v[i]->k[k], jobs->v[i]->v[k]);
            *total += nm_value_get_int(jobs->v[i]->v[k], "Expected", 0);
        }
        nm_value_put(a, all, jobs->k[i], ns);
    }
    if (expected < 0)
        return all;
    ns = nm_value_get(all, j->namespace);
    if (!ns)
        nm_value_put(a, all, nm_arena_str(a, j->namespace), ns = nm_value_map(a));
    it = nm_value_map(a);
    nm_value_put(a, it, "Namespace", nm_value_str(a, j->namespace));
    nm_value_put(a, it, "ID", nm_value_str(a, j->id));
    nm_value_put(a, it, "Expected", nm_value_int(a, expected));
    nm_value_put(a, ns, nm_arena_str(a, j->id), it);
    *total += expected;
    return all;
}

/* Returns how many allocations the group should have; -1: unknown. */
static int64_t group_expected_count(const struct nm_job *j, const struct nm_task_group *g,
                                    const struct nm_job_summary *s)
{
    const struct nm_task_group_summary *x = s ? nm_dict_get(&s->summary, g->name) : NULL;

    if (!nm_streq(j->type, "system"))
        return g->count;
    return x ? x->running + x->queued + x->starting : -1;
}

static void csi_plugin_set_expected(struct fsm_tx *tx, const struct nm_job *j,
                                    const struct nm_task_csi_plugin_config *c,
                                    int64_t expected)
{
    bool both = nm_streq(c->type, "monolith");
    struct nm_csi_plugin *p = csi_plugin_open(tx, c->id, j->submit_time);
    struct nm_arena *a = nm_arena_of(p);

    if (both || nm_streq(c->type, "controller"))
        p->controller_jobs = csi_jobs_set_expected(a, p->controller_jobs, j, expected,
                                                   &p->controllers_expected);
    if (both || nm_streq(c->type, "node"))
        p->node_jobs =
            csi_jobs_set_expected(a, p->node_jobs, j, expected, &p->nodes_expected);
    csi_plugin_close(tx, p);
}

typedef void plugin_fn(struct fsm_tx *tx, const struct nm_job *j,
                       const struct nm_task_group *g,
                       const struct nm_task_csi_plugin_config *c, const void *arg);

static void job_each_csi_plugin(struct fsm_tx *tx, const struct nm_job *j, plugin_fn *fn,
                                const void *arg)
{
    for (uint32_t i = 0; j && i < j->task_groups.n; i++) {
        const struct nm_task_group *g = j->task_groups.v[i];

        for (uint32_t k = 0; k < g->tasks.n; k++) {
            const struct nm_task *t = g->tasks.v[k];

            if (t->csi_plugin_config)
                fn(tx, j, g, t->csi_plugin_config, arg);
        }
    }
}

static void csi_plugin_add_group(struct fsm_tx *tx, const struct nm_job *j,
                                 const struct nm_task_group *g,
                                 const struct nm_task_csi_plugin_config *c,
                                 const void *summary)
{
    int64_t n = group_expected_count(j, g, summary);

    if (n >= 0)
        csi_plugin_set_expected(tx, j, c, n);
}

static bool job_has_csi_plugin(const struct nm_job *j,
                               const struct nm_task_csi_plugin_config *c)
{
    for (uint32_t i = 0; j && i < j->task_groups.n; i++) {
        const struct nm_task_group *g = j->task_groups.v[i];

        for (uint32_t k = 0; k < g->tasks.n; k++) {
            const struct nm_task_csi_plugin_config *x =
                NM_AT(nm_task, g->tasks, k)->csi_plugin_config;

            if (x && nm_streq(x->id, c->id) && nm_streq(x->type, c->type))
                return true;
        }
    }
    return false;
}

static void csi_plugin_remove_job(struct fsm_tx *tx, const struct nm_job *j,
                                  const struct nm_task_group *g,
                                  const struct nm_task_csi_plugin_config *c,
                                  const void *now)
{
    (void)g;
    if (!job_has_csi_plugin(now, c) && store_csi_plugin(tx->s, c->id))
        csi_plugin_set_expected(tx, j, c, -1);
}

void csi_plugin_update_for_job(struct fsm_tx *tx, const struct nm_job *old,
                               const struct nm_job *now)
{
    job_each_csi_plugin(tx, old, csi_plugin_remove_job, now);
    job_each_csi_plugin(tx, now, csi_plugin_add_group, NULL);
}

void csi_plugin_update_for_summary(struct fsm_tx *tx, const struct nm_job *j,
                                   const struct nm_job_summary *s)
{
    if (nm_streq(j->type, "system"))
        job_each_csi_plugin(tx, j, csi_plugin_add_group, s);
}

/* ---- allocations ------------------------------------------------------------------- */

static bool csi_node_is_of_alloc(const nm_dict *d, const struct nm_alloc *a)
{
    const struct nm_csi_info *i = nm_dict_get(d, a->node_id);

    return i && nm_streq(i->alloc_id, a->id);
}

void csi_plugin_update_for_alloc(struct fsm_tx *tx, const struct nm_alloc *al)
{
    const struct nm_task_group *g = rules_group(al->job, al->task_group);

    for (uint32_t k = 0; g && k < g->tasks.n; k++) {
        const struct nm_task_csi_plugin_config *c =
            NM_AT(nm_task, g->tasks, k)->csi_plugin_config;
        const struct nm_csi_plugin *old = c ? store_csi_plugin(tx->s, c->id) : NULL;
        struct nm_csi_plugin *p;

        if (!old || (!csi_node_is_of_alloc(&old->controllers, al) &&
                     !csi_node_is_of_alloc(&old->nodes, al)))
            continue;
        p = csi_plugin_open(tx, c->id, 0);
        if (csi_node_is_of_alloc(&p->controllers, al))
            csi_plugin_set_node(&p->controllers, &p->controllers_healthy, nm_arena_of(p),
                                al->node_id, NULL);
        if (csi_node_is_of_alloc(&p->nodes, al))
            csi_plugin_set_node(&p->nodes, &p->nodes_healthy, nm_arena_of(p), al->node_id,
                                NULL);
        csi_plugin_close(tx, p);
    }
}

int apply_csi_plugin_delete(struct fsm_tx *tx, struct nm_csi_plugin_get_request *req)
{
    const struct nm_csi_plugin *p = store_csi_plugin(tx->s, req->id);

    if (!p)
        return 0;
    if (!csi_plugin_is_unused(p))
        return tx_fail(tx, 0, "plugin in use");
    tx_delete(tx, STORE_CSI_PLUGINS, p, FACT_CSI_PLUGIN_DELETED);
    return 0;
}
