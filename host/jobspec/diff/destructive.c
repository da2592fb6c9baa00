/* SPDX-License-Identifier: Apache-2.0 */
/* Decides whether a change of a job creates a new job version, and whether it replaces
 * the running tasks of a group.
 *
 * The rows of model/objects/job.tbl.h say which fields replace running tasks when they
 * change (REPLACE, PARTS): the fields that a task reads only when it is created. All
 * other changes are applied to the running task, or affect only the scheduler. This file
 * compares the fields by these flags, and handles the cases that a row cannot express:
 *
 *   meta                     a task sees its own, else its group's, else its job's
 *   services                 only those of the service mesh, each with the service of the
 *                            same name: a running proxy keeps its port and its Consul
 *   dynamic ports            their numbers are chosen for each allocation
 *   consul                   a missing block has the default cluster and partition
 *   lifecycle                only if the new phases share their reserved resources
 *   constraint, affinity     their order has no meaning */
#include "model/model.h"
#include "jobspec/jobspec.h"

/* Stores the name of a field that differs, and returns true. */
static bool difference_report(const char **ret_why, const char *what)
{
    if (ret_why)
        *ret_why = what;
    return true;
}

/* Returns true if two sets without duplicates differ. The sets are equal if they have the
 * same length and one contains the other. */
static bool sets_differ(const struct nomad_schema *schema, const nm_list *left,
                        const nm_list *right)
{
    struct nm_arena *spare = nm_arena_new();
    const uint32_t *in =
        left->n == right->n ? nm_list_match(schema, left, right, spare) : NULL;
    uint32_t i = 0;

    while (in && i < left->n && in[i] != NM_NOWHERE)
        i++;
    nm_arena_free(spare);
    return !in || i < left->n;
}

/* ---- comparison of fields by their flags ------------------------------------------- */

static bool value_is_empty(const struct nm_value *value)
{
    return !value || value->type == NM_NULL || (value->type == NM_MAP && !value->n);
}

/* Compares the values of a field with the flag REPLACE. */
static bool value_change_is_destructive(const struct nomad_field *field, const void *left,
                                        const void *right)
{
    if (field->kind == NM_K_ANY && value_is_empty(*(struct nm_value *const *)left) &&
        value_is_empty(*(struct nm_value *const *)right))
        return false;
    if (field->sub == &nm_constraint_schema || field->sub == &nm_affinity_schema)
        return sets_differ(field->sub, left, right);
    return !nm_field_equal(field, left, right);
}

static bool object_change_is_destructive(const struct nomad_schema *schema,
                                         const void *left, const void *right,
                                         const char **ret_why);

/* Compares the members of two objects. One of them may be missing: it counts as empty. */
static bool block_change_is_destructive(const struct nomad_schema *schema,
                                        const void *left, const void *right,
                                        const char **ret_why)
{
    struct nm_arena *spare;
    const void *none;
    bool replaces;

    if (left == right)
        return false;
    if (left && right)
        return object_change_is_destructive(schema, left, right, ret_why);
    spare = nm_arena_new();
    none = nm_new_(schema, spare);
    replaces = object_change_is_destructive(schema, left ? left : none,
                                            right ? right : none, ret_why);
    nm_arena_free(spare);
    return replaces;
}

/* Compares two consul blocks. If one is missing, only the namespaces are compared: an
 * existing block names the default cluster and partition, and a missing block does not.
 */
static bool consul_change_is_destructive(const struct nm_consul *left,
                                         const struct nm_consul *right,
                                         const char **ret_why)
{
    if (left && right)
        return object_change_is_destructive(&nm_consul_schema, left, right, ret_why);
    return !nm_streq(left ? left->namespace : "", right ? right->namespace : "") &&
           difference_report(ret_why, "namespace");
}

static bool list_change_is_destructive(const struct nomad_field *field,
                                       const nm_list *left, const nm_list *right,
                                       const char **ret_why)
{
    if (left->n != right->n)
        return difference_report(ret_why, field->api);
    for (uint32_t i = 0; i < left->n; i++)
        if (block_change_is_destructive(field->sub, left->v[i], right->v[i], ret_why))
            return true;
    return false;
}

static bool field_change_is_destructive(const struct nomad_field *field, uint32_t flags,
                                        const void *left, const void *right,
                                        const char **ret_why)
{
    const void *x, *y;

    if (!(flags & NM_C_PARTS))
        return flags & NM_C_REPLACE && value_change_is_destructive(field, left, right) &&
               difference_report(ret_why, field->api);
    if (field->kind == NM_K_LIST)
        return list_change_is_destructive(field, left, right, ret_why);
    assert(field->kind == NM_K_BLOCK);
    x = *(void *const *)left;
    y = *(void *const *)right;
    if (field->sub == &nm_consul_schema)
        return consul_change_is_destructive(x, y, ret_why);
    if (flags & NM_C_REPLACE && !x != !y)
        return difference_report(ret_why, field->api);
    return block_change_is_destructive(field->sub, x, y, ret_why);
}

/* Returns true if a dedicated function below compares the field, so that the field's
 * flags do not decide. */
static bool field_has_own_comparison(const struct nomad_schema *schema, uint32_t index)
{
    return (schema == &nm_task_schema && index == nm_task_F_meta) ||
           (schema == &nm_task_group_schema &&
            (index == nm_task_group_F_meta || index == nm_task_group_F_tasks ||
             index == nm_task_group_F_services)) ||
           (schema == &nm_network_resource_schema &&
            index == nm_network_resource_F_dynamic_ports);
}

static bool dynamic_ports_change_is_destructive(const nm_list *left, const nm_list *right,
                                                const char **ret_why)
{
    if (left->n != right->n)
        return difference_report(ret_why, "DynamicPorts");
    for (uint32_t i = 0; i < left->n; i++) {
        struct nm_port x = *NM_AT(nm_port, *left, i), y = *NM_AT(nm_port, *right, i);

        x.value = y.value = 0;
        if (object_change_is_destructive(&nm_port_schema, &x, &y, ret_why))
            return true;
    }
    return false;
}

static bool object_change_is_destructive(const struct nomad_schema *schema,
                                         const void *left, const void *right,
                                         const char **ret_why)
{
    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = nm_row(schema, i);

        if (!field_has_own_comparison(schema, i) &&
            field_change_is_destructive(field, nm_row_flags(schema, i),
                                        NM_CAT_OFFSET(left, field),
                                        NM_CAT_OFFSET(right, field), ret_why))
            return true;
    }
    return schema == &nm_network_resource_schema &&
           dynamic_ports_change_is_destructive(
               &((const struct nm_network_resource *)left)->dynamic_ports,
               &((const struct nm_network_resource *)right)->dynamic_ports, ret_why);
}

/* ---- services of the mesh ---------------------------------------------------------- */

/* Compares each mesh service of `left` with the service of the same name in `right`. If
 * `right` has several, the first one is used. */
static bool mesh_change_is_destructive(const nm_list *left, const nm_list *right,
                                       const char **ret_why)
{
    struct nm_places names = { 0 };
    bool replaces = false;

    for (uint32_t i = 0; i < right->n; i++)
        nm_places_put(&names, NM_AT(nm_service, *right, i)->name, i);
    for (uint32_t i = 0; !replaces && i < left->n; i++) {
        const struct nm_service *service = NM_AT(nm_service, *left, i);
        uint32_t k = service->connect ? nm_places_get(&names, service->name) : NM_NOWHERE;
        assert(k == NM_NOWHERE || k < right->n);
        replaces = k != NM_NOWHERE &&
                   object_change_is_destructive(&nm_service_schema, service,
                                                NM_AT(nm_service, *right, k), ret_why);
    }
    nm_places_done(&names);
    return replaces;
}

/* ---- tasks and groups -------------------------------------------------------------- */
/* The metadata that a task inherits. For each key, a task sees its own value, else its
 * group's, else its job's. The inherited values are compared once per group: if a key
 * differs there, it differs for every task that does not set the key itself. */
struct inherited_meta {
    const nomad_map *group, *job;
    struct nm_places in_group, in_job;
};

static struct nm_places map_index_keys(const nomad_map *map)
{
    struct nm_places places = { 0 };

    for (uint32_t i = 0; i < map->n; i++)
        nm_places_put(&places, map->k[i], i);
    return places;
}

static const char *map_find_value(const nomad_map *map, const struct nm_places *keys,
                                  const char *key)
{
    uint32_t i = nm_places_get(keys, key);

    assert(i == NM_NOWHERE || i < map->n);
    return i == NM_NOWHERE ? NULL : map->v[i];
}

static const char *inherited_meta_find(const struct inherited_meta *meta, const char *key)
{
    const char *value = map_find_value(meta->group, &meta->in_group, key);

    return value ? value : map_find_value(meta->job, &meta->in_job, key);
}

static bool texts_differ(const char *left, const char *right)
{
    return !left != !right || (left && strcmp(left, right) != 0);
}

static void inherited_meta_add_changed(struct nm_places *changed, const nomad_map *keys,
                                       const struct inherited_meta *left,
                                       const struct inherited_meta *right)
{
    for (uint32_t i = 0; i < keys->n; i++)
        if (texts_differ(inherited_meta_find(left, keys->k[i]),
                         inherited_meta_find(right, keys->k[i])))
            nm_places_put(changed, keys->k[i], i);
}

static bool task_meta_differs(const struct inherited_meta *left, const nomad_map *x,
                              const struct inherited_meta *right, const nomad_map *y,
                              const struct nm_places *changed)
{
    struct nm_places in_x = map_index_keys(x), in_y = map_index_keys(y);
    uint32_t covered = 0;
    bool differ = false;

    for (uint32_t i = 0; !differ && i < x->n; i++) {
        const char *value = map_find_value(y, &in_y, x->k[i]);
        differ =
            texts_differ(x->v[i], value ? value : inherited_meta_find(right, x->k[i]));
        covered += nm_places_get(changed, x->k[i]) != NM_NOWHERE;
    }
    for (uint32_t i = 0; !differ && i < y->n; i++) {
        if (nm_places_get(&in_x, y->k[i]) != NM_NOWHERE)
            continue;
        differ = texts_differ(inherited_meta_find(left, y->k[i]), y->v[i]);
        covered += nm_places_get(changed, y->k[i]) != NM_NOWHERE;
    }
    nm_places_done(&in_x);
    nm_places_done(&in_y);
    return differ || covered < changed->n;
}

static const struct nm_task_group *job_find_group(const struct nm_job *job,
                                                  const char *name)
{
    for (uint32_t i = 0; i < job->task_groups.n; i++)
        if (nm_streq(NM_AT(nm_task_group, job->task_groups, i)->name, name))
            return NM_AT(nm_task_group, job->task_groups, i);
    return NULL;
}

static bool group_change_is_destructive(const struct nm_task_group *left,
                                        const struct nm_task_group *right,
                                        const char **ret_why)
{
    if (left->tasks.n != right->tasks.n)
        return difference_report(ret_why, "Tasks");
    return object_change_is_destructive(&nm_task_group_schema, left, right, ret_why) ||
           mesh_change_is_destructive(&left->services, &right->services, ret_why);
}

/* Returns true if the group reserves less than the sum of its tasks. A task that changes
 * its phase while it runs would then use resources that are not reserved. */
static bool group_shares_resources(const struct nm_task_group *group)
{
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        enum res_phase phase = res_get_phase(NM_AT(nm_task, group->tasks, i)->lifecycle);

        if (phase == RES_PHASE_BEFORE || phase == RES_PHASE_AFTER)
            return true;
    }
    return false;
}

static bool tasks_change_is_destructive(const struct nm_task_group *left,
                                        const struct nm_task_group *right,
                                        const struct inherited_meta *ma,
                                        const struct inherited_meta *mb,
                                        const struct nm_places *changed,
                                        const char **ret_why)
{
    struct nm_places names = { 0 };
    bool differs = false, shares_resources = group_shares_resources(right);

    for (uint32_t i = 0; i < right->tasks.n; i++)
        nm_places_put(&names, NM_AT(nm_task, right->tasks, i)->name, i);
    for (uint32_t i = 0; !differs && i < left->tasks.n; i++) {
        const struct nm_task *x = NM_AT(nm_task, left->tasks, i), *y;
        uint32_t k = nm_places_get(&names, x->name);
        if (k == NM_NOWHERE) {
            differs = difference_report(ret_why, "Tasks");
            break;
        }
        assert(k < right->tasks.n);
        y = NM_AT(nm_task, right->tasks, k);
        differs = object_change_is_destructive(&nm_task_schema, x, y, ret_why) ||
                  (shares_resources &&
                   res_get_phase(x->lifecycle) != res_get_phase(y->lifecycle) &&
                   difference_report(ret_why, "Lifecycle")) ||
                  (task_meta_differs(ma, &x->meta, mb, &y->meta, changed) &&
                   difference_report(ret_why, "Meta"));
    }
    nm_places_done(&names);
    return differs;
}

bool jobspec_group_is_destructive(const struct nm_job *old, const struct nm_job *new_,
                                  const char *group, const char **ret_why)
{
    const struct nm_task_group *a = job_find_group(old, group),
                               *b = job_find_group(new_, group);
    struct nm_places changed = { 0 };
    struct inherited_meta m[2];
    bool differs;

    if (ret_why)
        *ret_why = "";
    if (!a || !b)
        return a != b && difference_report(ret_why, "TaskGroups");
    if (group_change_is_destructive(a, b, ret_why))
        return true;
    m[0] = (struct inherited_meta){ &a->meta, &old->meta, map_index_keys(&a->meta),
                                    map_index_keys(&old->meta) };
    m[1] = (struct inherited_meta){ &b->meta, &new_->meta, map_index_keys(&b->meta),
                                    map_index_keys(&new_->meta) };
    for (int i = 0; i < 2; i++) {
        inherited_meta_add_changed(&changed, m[i].group, &m[0], &m[1]);
        inherited_meta_add_changed(&changed, m[i].job, &m[0], &m[1]);
    }
    differs = tasks_change_is_destructive(a, b, &m[0], &m[1], &changed, ret_why);
    assert(!ret_why || differs == !nm_empty(*ret_why)); /* a difference has a reason */
    for (int i = 0; i < 2; i++) {
        nm_places_done(&m[i].in_group);
        nm_places_done(&m[i].in_job);
    }
    nm_places_done(&changed);
    return differs;
}

/* ---- versions ---------------------------------------------------------------------- */
static void scaling_policy_clear_server_fields(struct nm_scaling_policy *policy)
{
    if (!policy)
        return;
    policy->id = policy->namespace = "";
    policy->create_index = policy->modify_index = 0;
    policy->target = (nomad_map){ 0 };
}

static bool group_has_scaling(const struct nm_task_group *tg)
{
    bool found = tg->scaling != NULL;

    for (uint32_t k = 0; k < tg->tasks.n && !found; k++)
        found = NM_AT(nm_task, tg->tasks, k)->scaling_policies.n > 0;
    return found;
}

static struct nm_task_group *group_copy_user_fields(const struct nm_task_group *of,
                                                    struct nm_arena *arena)
{
    struct nm_task_group *tg = NM_COPY(arena, nm_task_group, of);

    scaling_policy_clear_server_fields(tg->scaling);
    for (uint32_t k = 0; k < tg->tasks.n; k++) {
        struct nm_task *task = NM_AT(nm_task, tg->tasks, k);
        for (uint32_t p = 0; p < task->scaling_policies.n; p++)
            scaling_policy_clear_server_fields(
                NM_AT(nm_scaling_policy, task->scaling_policies, p));
    }
    return tg;
}

/* Returns a copy of the job without the fields that the server changes. It shares the
 * groups that need no change: there may be thousands. */
static struct nm_job *job_copy_user_fields(const struct nm_job *job,
                                           struct nm_arena *arena)
{
    struct nm_job *c = NM_SHALLOW(arena, nm_job, job);

    c->status = c->status_description = "";
    c->stable = false;
    c->version = c->create_index = c->modify_index = c->job_modify_index = 0;
    c->submit_time = 0;
    c->adjustments = 0;
    c->group_stops = (nm_list){ 0 };
    c->version_tag = NULL;
    c->author = NULL;
    c->coauthors = (nm_list){ 0 };
    if (c->task_groups.n)
        c->task_groups.v =
            nm_arena_mem(arena, job->task_groups.v, job->task_groups.n * sizeof(void *));
    for (uint32_t i = 0; i < c->task_groups.n; i++)
        if (group_has_scaling(c->task_groups.v[i]))
            c->task_groups.v[i] = group_copy_user_fields(c->task_groups.v[i], arena);
    return c;
}

bool jobspec_spec_changed(const struct nm_job *old, const struct nm_job *new_)
{
    struct nm_arena *arena;
    bool changed;

    if (!old || !new_)
        return old != new_;
    arena = nm_arena_new();
    changed = !nm_equal(&nm_job_schema, job_copy_user_fields(old, arena),
                        job_copy_user_fields(new_, arena));
    nm_arena_free(arena);
    return changed;
}

/* Like job_copy_user_fields(), but also without the fields that change within a release.
 */
static struct nm_job *job_copy_release_fields(const struct nm_job *job,
                                              struct nm_arena *arena)
{
    struct nm_job *copy = job_copy_user_fields(job, arena);

    copy->nomad_token_id = "";
    for (uint32_t i = 0; i < copy->task_groups.n; i++) {
        struct nm_task_group *group =
            NM_SHALLOW(arena, nm_task_group, NM_AT(nm_task_group, copy->task_groups, i));

        group->template_version = 0;
        group->count = group->max_running = 0;
        copy->task_groups.v[i] = group;
    }
    return copy;
}

bool jobspec_is_same_release(const struct nm_job *old, const struct nm_job *new_)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    return nm_equal(&nm_job_schema, job_copy_release_fields(old, arena),
                    job_copy_release_fields(new_, arena));
}

uint64_t jobspec_get_last_rollout(const struct nm_job *job)
{
    uint64_t version = 0;

    for (uint32_t i = 0; i < job->task_groups.n; i++)
        version =
            NM_MAX(version, NM_AT(nm_task_group, job->task_groups, i)->template_version);
    return version;
}

bool jobspec_rolls_out_data(const struct nm_job *job)
{
    return job->version && jobspec_get_last_rollout(job) == job->version;
}
