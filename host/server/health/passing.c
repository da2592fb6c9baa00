/* SPDX-License-Identifier: Apache-2.0 */
/* Counts the instances of each service that pass their checks (passing.h).
 *
 * Each allocation holds a reference to one counter for each of its instances that has not
 * failed. A counter exists only while it has a reference. */
#include "server/health/passing.h"

#include "base/text/strings.h"
#include "jobspec/environment/taskenv.h"
#include "model/service_fault.h"
#include "sched/sched.h"
#include "server/health/verdict.h"
#include "server/internal.h"
#include "server/walk.h"

#define BATCH_NS (5 * NM_MILLISECOND) /* longest work in one loop iteration */
/* The state of a passing instance whose name only its node knows. It counts without a
 * name, and with the ID of its job as the name. */
#define STATE_UNNAMED "unnamed"
/* These limits bound the work for one allocation. Beyond them, names stay unknown. */
#define ENVIRONMENTS_BYTES_MAX (2u << 20)
#define REFERENCES_BYTES_MAX (128u << 10) /* in each environment */
#define VARIABLE_BYTES 1024u /* estimated memory of a variable without its text */
#define TEXT_COPIES 16u      /* estimated copies of its name and value */
#define PORT_VARIABLES 7u
#define NAME_BYTES_MAX 1024u /* of a service, with its references */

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

/* Estimates the memory of an environment. Stops counting beyond the limit. */
static size_t owner_estimate_bytes(const struct task_env_input *owner)
{
    const struct nm_allocated_resources *resources = owner->alloc->allocated_resources;
    const nm_list *ports = resources->shared ? &resources->shared->ports : NULL;
    const struct nm_task *task = owner->task;
    const struct nm_job *job = owner->alloc->job;
    const nomad_map *maps[] = { &job->meta, &task_env_group(owner->alloc)->meta,
                                task ? &task->meta : NULL, task ? &task->env : NULL };
    size_t bytes = 0;

    for (size_t i = 0; i < NM_COUNT(maps) && maps[i]; i++)
        for (uint32_t k = 0; k < maps[i]->n && bytes <= ENVIRONMENTS_BYTES_MAX; k++)
            bytes += VARIABLE_BYTES +
                     TEXT_COPIES * (strlen(maps[i]->k[k]) + strlen(nm_s(maps[i]->v[k])));
    for (uint32_t i = 0; ports && i < ports->n && bytes <= ENVIRONMENTS_BYTES_MAX; i++) {
        const struct nm_allocated_port_mapping *port = ports->v[i];

        bytes += PORT_VARIABLES * (VARIABLE_BYTES + TEXT_COPIES * strlen(port->label));
    }
    return bytes + TEXT_COPIES * (strlen(nm_s(job->name)) + strlen(nm_s(job->parent_id)));
}

static bool task_has_env_template(const struct nm_task *task)
{
    for (uint32_t i = 0; i < task->templates.n; i++)
        if (NM_AT(nm_template, task->templates, i)->envvars)
            return true;
    return false;
}

/* Returns the environment of a task or group as far as the servers know it, or NULL.
 * `arena` has the earlier environments of the allocation. The builder gets only the
 * members that are short or measured, so that no other one can stall the leader. */
static const struct task_env *owner_build_env(const struct task_env_input *owner,
                                              struct nm_arena *arena)
{
    const struct nm_alloc *stored = owner->alloc;
    struct nm_task_group group = { .name = stored->task_group,
                                   .meta = task_env_group(stored)->meta };
    struct nm_job job = { .name = stored->job->name,
                          .parent_id = stored->job->parent_id,
                          .meta = stored->job->meta };
    struct nm_allocated_resources resources = { 0 };
    struct nm_alloc alloc = { .id = stored->id,
                              .name = stored->name,
                              .namespace = stored->namespace,
                              .job_id = stored->job_id,
                              .task_group = stored->task_group,
                              .job = &job,
                              .allocated_resources = &resources };
    struct task_env_input input = *owner;
    struct nm_task task;

    input.alloc = &alloc;
    nm_list_push(arena, &job.task_groups, &group);
    if (stored->allocated_resources)
        resources.shared = stored->allocated_resources->shared;
    if (owner->task) {
        task = (struct nm_task){ .name = owner->task->name, .meta = owner->task->meta };
        if (!task_has_env_template(owner->task)) /* A template can replace each value. */
            task.env = owner->task->env;
        input.task = &task;
    }
    if (!owner->node ||
        nm_arena_size(arena) + owner_estimate_bytes(&input) > ENVIRONMENTS_BYTES_MAX)
        return NULL;
    return task_env_build(&input, arena);
}

static void passing_add_named(struct passing_index *index, const struct nm_alloc *alloc,
                              const char *state, const char *provider, const char *name)
{
    _cleanup_free_ char *key = nm_asprintf("%s/%s", nm_s(provider), name);

    passing_add(index, alloc, state, key);
}

/* Counts the external services of a task or group as passing. */
static void passing_add_declared(struct passing_index *index,
                                 const struct task_env_input *owner,
                                 const nm_list *services, bool has_standbys,
                                 struct nm_arena *arena)
{
    const struct nm_alloc *alloc = owner->alloc;
    const struct task_env *env = NULL;
    bool has_tried_env = false;

    for (uint32_t i = 0; i < services->n; i++) {
        const struct nm_service *service = services->v[i];
        const char *name = nm_s(service->name), *provider = service->provider;

        if (nm_streq(provider, "nomad"))
            continue;
        if (!has_tried_env && strstr(name, "${")) {
            env = owner_build_env(owner, arena);
            has_tried_env = true;
        }
        if (env && strnlen(name, NAME_BYTES_MAX) < NAME_BYTES_MAX)
            name = task_env_replace(env, arena, name);
        if (!strstr(name, "${")) {
            /* Clients shorten the names in their reports in the same way. */
            passing_add_named(index, alloc, NM_SERVICE_PASSES, provider,
                              nm_arena_printf(arena, "%.256s", name));
            continue;
        }
        passing_add_named(index, alloc, STATE_UNNAMED, provider, "");
        if (has_standbys)
            passing_add_named(index, alloc, STATE_UNNAMED, provider, alloc->job_id);
    }
}

static void passing_add_external(struct passing_index *index,
                                 const struct nm_alloc *alloc)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = NULL;
    const struct nm_task_group *group = task_env_group(alloc);
    const nomad_map *states = &alloc->service_states;
    struct task_env_input owner = { .alloc = alloc,
                                    .region = server_region(index->server),
                                    .references_max_bytes = REFERENCES_BYTES_MAX };
    bool has_standbys;

    for (uint32_t i = 0; i < states->n; i++)
        if (nm_streq(states->v[i], NM_SERVICE_PASSES) ||
            nm_streq(states->v[i], NM_SERVICE_WAITS))
            passing_add(index, alloc, states->v[i], states->k[i]);
    if (states->n || !group || !nm_empty(alloc->service_fault) || alloc->unready ||
        sched_alloc_terminal(alloc))
        return;
    /* Without states, nothing is registered, or the client is older or Nomad's. */
    arena = nm_arena_new();
    has_standbys = health_group_has_ignored_check(group);
    owner.node = store_node(index->server->store, alloc->node_id);
    passing_add_declared(index, &owner, &group->services, has_standbys, arena);
    for (uint32_t i = 0; i < group->tasks.n; i++) {
        const struct nm_task *task = group->tasks.v[i];
        const struct nm_task_state *state = nm_dict_get(&alloc->task_states, task->name);

        owner.task = task;
        if (state && nm_state_is(state->state, NM_TASK_RUNNING))
            passing_add_declared(index, &owner, &task->services, has_standbys, arena);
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
    if (alloc->job) /* A stopped allocation can still run for its successor. */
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
