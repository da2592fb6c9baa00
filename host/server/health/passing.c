/* SPDX-License-Identifier: Apache-2.0 */
/* Counts the instances of each service that pass their checks (passing.h).
 *
 * Each allocation holds a reference to one counter for each of its instances that has not
 * failed. A counter exists only while it has a reference. */
#include "server/health/passing.h"

#include "base/text/strings.h"
#include "model/service_fault.h"
#include "sched/sched.h"
#include "server/health/verdict.h"
#include "server/internal.h"
#include "server/walk.h"

#define BATCH_NS (5 * NM_MILLISECOND) /* longest work in one loop iteration */
/* The state of a passing instance whose name only its node knows. It counts without a
 * name, and with the ID of its job as the name. */
#define STATE_UNNAMED "unnamed"
#define NAME_PART_BYTES_MAX ((size_t)63) /* a DNS label */

#define KEYS_MAX 256 /* larger maps of a job are not searched for a variable */

struct passing_counter {
    size_t count;
    char key[];
};

struct passing_reference {
    struct passing_counter *counter;
    struct passing_reference *next;
};

struct passing_index {
    struct server *server;
    const struct absences *absences;
    struct nm_map *counters;   /* struct passing_counter, by key */
    struct nm_map *references; /* the first struct passing_reference, by allocation ID */
    struct nm_map *touched;    /* a set of allocation IDs */
    struct server_walk walk;
    struct nm_timer timer;
};

/* `service` has the form PROVIDER/NAME. */
static char *passing_make_key(const char *namespace, const char *state,
                              const char *service)
{
    return nm_asprintf("%s\n%s\n%s", namespace, state, service);
}

static void passing_add(struct passing_index *index, const struct nm_alloc *alloc,
                        const char *state, const char *service)
{
    _cleanup_free_ char *key = passing_make_key(alloc->namespace, state, service);
    struct passing_counter *counter = nm_map_get(index->counters, key);
    struct passing_reference *reference = nm_alloc(sizeof *reference);

    if (!counter) {
        counter = nm_alloc(sizeof *counter + strlen(key) + 1);
        memcpy(counter->key, key, strlen(key) + 1);
        nm_map_put(index->counters, key, counter);
    }
    counter->count++;
    reference->counter = counter;
    reference->next = nm_map_put(index->references, alloc->id, reference);
}

static void passing_remove_alloc(struct passing_index *index, const char *alloc_id)
{
    struct passing_reference *reference = nm_map_del(index->references, alloc_id), *next;

    for (; reference; reference = next) {
        if (--reference->counter->count == 0)
            free(nm_map_del(index->counters, reference->counter->key));
        next = reference->next;
        free(reference);
    }
}

struct service_owner {
    const struct nm_alloc *alloc;
    const struct nm_node *node; /* can be NULL */
    const struct nm_task_group *group;
    const struct nm_task *task; /* NULL for a service of the group */
    char alloc_index[24];
    bool has_ignored_check; /* Other instances of the job can be its standbys. */
};

static const char *owner_get_meta(const struct service_owner *owner, const char *key)
{
    const nomad_map *maps[] = { owner->task ? &owner->task->meta : &owner->group->meta,
                                &owner->group->meta, &owner->alloc->job->meta };
    const char *value = NULL;

    for (size_t i = 0; !value && i < NM_COUNT(maps) && maps[i]->n <= KEYS_MAX; i++)
        value = nm_map_value(maps[i], key);
    return value;
}

static const char *owner_get_variable(const void *arg, const char *name)
{
    const struct service_owner *owner = arg;
    const struct nm_task *task = owner->task;
    _cleanup_free_ char *target =
        nm_asprintf("${%s}", nm_streq(name, "NOMAD_DC") ? "node.datacenter" : name);
    const char *value = nm_streq(name, "NOMAD_JOB_ID")        ? owner->alloc->job_id
                        : nm_streq(name, "NOMAD_JOB_NAME")    ? owner->alloc->job->name
                        : nm_streq(name, "NOMAD_GROUP_NAME")  ? owner->alloc->task_group
                        : nm_streq(name, "NOMAD_NAMESPACE")   ? owner->alloc->namespace
                        : nm_streq(name, "NOMAD_ALLOC_INDEX") ? owner->alloc_index
                                                              : NULL;

    if (nm_has_prefix(name, "NOMAD_META_"))
        value = owner_get_meta(owner, name + strlen("NOMAD_META_"));
    if (task && nm_streq(name, "NOMAD_TASK_NAME"))
        value = task->name;
    if (!value && task && task->env.n <= KEYS_MAX)
        value = nm_map_value(&task->env, name);
    if (!value && owner->node && !sched_resolve_target(target, owner->node, &value))
        return NULL;
    return value && strnlen(value, NAME_PART_BYTES_MAX + 1) <= NAME_PART_BYTES_MAX ? value
                                                                                   : NULL;
}

static void passing_add_named(struct passing_index *index, const struct nm_alloc *alloc,
                              const char *state, const char *provider, const char *name)
{
    _cleanup_free_ char *key = nm_asprintf("%s/%s", nm_s(provider), name);

    passing_add(index, alloc, state, key);
}

/* Counts a service of the job as passing. */
static void passing_add_assumed(struct passing_index *index, struct service_owner owner,
                                const struct nm_service *service)
{
    const struct nm_alloc *alloc = owner.alloc;
    _cleanup_free_ char *name = NULL;
    struct nm_buf expanded = { 0 };

    nm_buf_expand(&expanded, nm_s(service->name), owner_get_variable, &owner);
    name = nm_buf_steal(&expanded);
    if (!strstr(name, "${")) {
        passing_add_named(index, alloc, NM_SERVICE_PASSES, service->provider, name);
        return;
    }
    passing_add_named(index, alloc, STATE_UNNAMED, service->provider, "");
    if (owner.has_ignored_check)
        passing_add_named(index, alloc, STATE_UNNAMED, service->provider, alloc->job_id);
}

static void passing_add_declared(struct passing_index *index, struct service_owner owner,
                                 const nm_list *services)
{
    for (uint32_t i = 0; i < services->n; i++)
        if (!nm_streq(NM_AT(nm_service, *services, i)->provider, "nomad"))
            passing_add_assumed(index, owner, services->v[i]);
}

static void passing_add_external(struct passing_index *index,
                                 const struct nm_alloc *alloc)
{
    const struct nm_task_group *group = sched_group(alloc->job, alloc->task_group);
    const nomad_map *states = &alloc->service_states;
    struct service_owner owner = { .alloc = alloc, .group = group };

    for (uint32_t i = 0; i < states->n; i++)
        if (nm_streq(states->v[i], NM_SERVICE_PASSES) ||
            nm_streq(states->v[i], NM_SERVICE_WAITS))
            passing_add(index, alloc, states->v[i], states->k[i]);
    if (states->n || !group || !nm_empty(alloc->service_fault) || alloc->unready)
        return;
    /* Without states, nothing is registered, or the client is older or Nomad's. */
    owner.has_ignored_check = health_group_has_ignored_check(group);
    owner.node = store_node(index->server->store, alloc->node_id);
    snprintf(owner.alloc_index, sizeof owner.alloc_index, "%lld",
             (long long)sched_alloc_index(nm_s(alloc->name)));
    passing_add_declared(index, owner, &group->services);
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];
        const struct nm_task_state *state = nm_dict_get(&alloc->task_states, task->name);

        owner.task = task;
        if (state && nm_state_is(state->state, NM_TASK_RUNNING))
            passing_add_declared(index, owner, &task->services);
    }
}

static void passing_read_alloc(void *arg, const void *row)
{
    struct passing_index *index = arg;
    const struct store *store = index->server->store;
    const struct nm_alloc *alloc = row;
    struct store_iter instances = store_services_by_alloc(store, alloc->id);
    const struct nm_service_registration *instance;

    passing_remove_alloc(index, alloc->id);
    if (!nm_state_is(alloc->client_status, NM_ALLOC_RUNNING) ||
        absences_get_presence(index->absences, alloc->node_id) != NODE_PRESENT)
        return;
    while ((instance = store_next(&instances)) != NULL) {
        _cleanup_free_ char *name = nm_asprintf("nomad/%s", instance->service_name);

        if (health_instance_is_passing(store, instance))
            passing_add(index, alloc, NM_SERVICE_PASSES, name);
    }
    if (alloc->job && !sched_alloc_terminal(alloc))
        passing_add_external(index, alloc);
}

static void passing_read_touched(void *arg)
{
    struct passing_index *index = arg;
    struct nm_env *env = index->server->env;
    int64_t end_ns = env_mono(env) + BATCH_NS;

    for (struct nm_map_iter iter = { 0 }; nm_map_next(index->touched, &iter);) {
        const struct nm_alloc *alloc = store_alloc(index->server->store, iter.key);

        if (alloc)
            passing_read_alloc(index, alloc);
        else
            passing_remove_alloc(index, iter.key);
        nm_map_del(index->touched, iter.key);
        if (env_mono(env) > end_ns) {
            env_timer(env, &index->timer, 0, passing_read_touched, index);
            return;
        }
    }
}

void passing_touch_alloc(struct passing_index *index, const char *alloc_id)
{
    if (!index)
        return;
    nm_map_put(index->touched, nm_s(alloc_id), index);
    if (!index->timer.armed)
        env_timer(index->server->env, &index->timer, 0, passing_read_touched, index);
}

struct passing_index *passing_new(struct server *server, const struct absences *absences)
{
    struct passing_index *index = nm_alloc(sizeof *index);

    index->server = server;
    index->absences = absences;
    index->counters = nm_map_new();
    index->references = nm_map_new();
    index->touched = nm_map_new();
    index->walk.each = passing_read_alloc;
    index->walk.arg = index;
    walk_begin(&index->walk, server, store_allocs(server->store, NULL));
    return index;
}

void passing_free(struct passing_index *index)
{
    if (!index)
        return;
    walk_stop(&index->walk);
    env_timer_cancel(index->server->env, &index->timer);
    for (struct nm_map_iter iter = { 0 }; nm_map_next(index->references, &iter);)
        passing_remove_alloc(index, iter.key);
    assert(nm_map_count(index->counters) == 0);
    nm_map_free(index->counters);
    nm_map_free(index->references);
    nm_map_free(index->touched);
    free(index);
}

bool passing_is_ready(const struct passing_index *index)
{
    return !index->walk.running;
}

static bool passing_has(const struct passing_index *index, const char *namespace,
                        const char *state, const char *provider, const char *name)
{
    _cleanup_free_ char *service = nm_asprintf("%s/%s", provider, name);
    _cleanup_free_ char *key = passing_make_key(namespace, state, service);

    return nm_map_get(index->counters, key) != NULL;
}

bool passing_has_unnamed(const struct passing_index *index, const char *namespace,
                         const char *provider)
{
    return passing_has(index, namespace, STATE_UNNAMED, provider, "");
}

const char *passing_get_state(const struct passing_index *index, const struct nm_job *job,
                              const char *provider, const char *name)
{
    assert(passing_is_ready(index));
    if (passing_has(index, job->namespace, NM_SERVICE_PASSES, provider, name) ||
        passing_has(index, job->namespace, STATE_UNNAMED, provider, job->id))
        return NM_SERVICE_PASSES;
    if (passing_has(index, job->namespace, NM_SERVICE_WAITS, provider, name))
        return NM_SERVICE_WAITS;
    return NM_SERVICE_FAILS;
}
