/* SPDX-License-Identifier: Apache-2.0 */
/* Removes the external objects of lost nodes or ended jobs (nomad/external.h).
 *
 * A round visits one plugin after another: it lists the objects, and then selects and
 * removes them in batches. A round needs nothing from an earlier one, so it can be
 * interrupted anywhere. The selection follows the list, so it knows each listed owner.
 * A long list arrives in parts, and the plugin lists its objects again for each part. */
#include "base/limits.h"
#include "base/logging/log.h"
#include "plugin/facts.h"
#include "plugin/internal.h"

#define CLEANUP_CALL_NS (60 * NM_SECOND)
#define CLEANUP_COALESCE_NS NM_SECOND
#define CLEANUP_RETRY_NS (2 * NM_SECOND)
/* A node without contact to the servers can create further objects, without any event. */
#define CLEANUP_REPEAT_NS (5 * NM_MINUTE)

struct plugin_cleanup {
    struct plugin_cleanup_options options;
    struct nm_timer timer;
    uint64_t loss_index;
    uint64_t generation;
    uint64_t round_generation; /* at the start of the last round */
    unsigned failed_rounds;
    bool has_failed, has_plugin_failed; /* in this round; for the current plugin */
    /* The position of the round. `kind` is 0 between rounds. */
    int kind;
    size_t next_plugin;
    struct plugin_pending_call *call;
    struct nm_arena *arena; /* owns the following members */
    const char *plugin_name;
    struct pw_external *objects;
    uint32_t next_object;
};

static void cleanup_continue(void *arg);

static void cleanup_schedule(struct plugin_cleanup *cleanup, int64_t delay_ns)
{
    env_timer(cleanup->options.env, &cleanup->timer, delay_ns, cleanup_continue, cleanup);
}

static void cleanup_finish_step(struct plugin_cleanup *cleanup,
                                const struct nm_error *error)
{
    cleanup->call = NULL;
    if (error) {
        cleanup->has_failed = cleanup->has_plugin_failed = true;
        log_warn("plugin", "cannot remove abandoned objects; the agent will retry",
                 "name", cleanup->plugin_name, "reason", error->what, NULL);
    }
    cleanup_schedule(cleanup, 0);
}

static void cleanup_on_removed(const struct nm_error *error, const uint8_t *body,
                               size_t size, void *arg)
{
    (void)body;
    (void)size;
    cleanup_finish_step(arg, error);
}

static uint32_t cleanup_get_batch_size(const struct plugin_cleanup *cleanup)
{
    if (!cleanup->objects)
        return 0;
    return NM_MIN(cleanup->objects->keys.n - cleanup->next_object,
                  (uint32_t)NM_OWNERS_MAX);
}

void plugin_cleanup_remove(struct plugin_cleanup *cleanup, const struct nm_error *error,
                           const nm_bytes *abandoned)
{
    struct plugin *plugin =
        plugins_find(cleanup->options.plugins, cleanup->kind, cleanup->plugin_name);
    uint32_t count = cleanup_get_batch_size(cleanup);
    struct pw_external request = { 0 };

    for (uint32_t i = 0; !error && i < count && i < abandoned->n; i++)
        if (abandoned->p[i])
            nm_strings_push(cleanup->arena, &request.keys,
                            cleanup->objects->keys.v[cleanup->next_object + i]);
    cleanup->next_object += count;
    if (!plugin || !request.keys.n) {
        cleanup_finish_step(cleanup, error);
        return;
    }
    log_info("plugin", "the plugin removes abandoned objects", "name", plugin->name,
             "count", nm_arena_printf(cleanup->arena, "%u", request.keys.n), NULL);
    cleanup->call = plugin_call(plugin, PW_REMOVE_EXTERNAL, &pw_external_schema, &request,
                                CLEANUP_CALL_NS, cleanup_on_removed, cleanup);
}

/* Returns true if the objects are the records of a catalog without health. A catalog with
 * logins can also list credentials, which a running task still needs. */
static bool cleanup_has_only_records(const struct plugin_cleanup *cleanup)
{
    const struct plugin *plugin =
        plugins_find(cleanup->options.plugins, cleanup->kind, cleanup->plugin_name);

    return plugin && cleanup->kind == NOMAD_DISCOVERY &&
           (plugin_driver_flags(plugin) & NOMAD_ONLY_PASSING) &&
           !plugin_catalog_logs_in(plugin);
}

static void cleanup_select_batch(struct plugin_cleanup *cleanup)
{
    _cleanup_unref_ struct nm_owners_request *owners = NM_MAKE(nm_owners_request);
    uint32_t end = cleanup->next_object + cleanup_get_batch_size(cleanup);

    owners->has_only_records = cleanup_has_only_records(cleanup);
    for (uint32_t i = cleanup->next_object; i < end; i++) {
        nm_strings_push(nm_arena_of(owners), &owners->node_ids,
                        cleanup->objects->node_ids.v[i]);
        nm_strings_push(nm_arena_of(owners), &owners->alloc_ids,
                        cleanup->objects->alloc_ids.v[i]);
        if (!cleanup->options.for_jobs)
            continue;
        nm_strings_push(nm_arena_of(owners), &owners->namespaces,
                        cleanup->objects->namespaces.v[i]);
        nm_strings_push(nm_arena_of(owners), &owners->job_ids,
                        cleanup->objects->job_ids.v[i]);
    }
    cleanup->options.select(owners, cleanup->options.arg);
}

static void cleanup_on_listed(const struct nm_error *error, const uint8_t *body,
                              size_t size, void *arg)
{
    struct plugin_cleanup *cleanup = arg;
    struct nm_error invalid = { 0 };
    struct pw_external *objects = NULL;

    if (!error &&
        PW_DECODE(pw_external, body, size, cleanup->arena, &objects, &invalid) < 0)
        error = &invalid;
    if (!error && objects->node_ids.n == objects->keys.n &&
        objects->alloc_ids.n == objects->keys.n &&
        (!cleanup->options.for_jobs || (objects->namespaces.n == objects->keys.n &&
                                        objects->job_ids.n == objects->keys.n)))
        cleanup->objects = objects;
    if (!error && !nm_empty(objects->failure)) {
        nm_fail(&invalid, -EAGAIN, "%s", objects->failure);
        error = &invalid;
    }
    cleanup_finish_step(cleanup, error);
}

/* Requests one part of the plugin's list, and frees the previous part. */
static void cleanup_list(struct plugin_cleanup *cleanup, struct plugin *plugin,
                         const char *last_key)
{
    _cleanup_(nm_arena_freep) struct nm_arena *previous = cleanup->arena; /* last_key */
    const struct pw_external request = { .for_jobs = cleanup->options.for_jobs,
                                         .last_key = last_key };

    cleanup->arena = nm_arena_new();
    cleanup->objects = NULL;
    cleanup->next_object = 0;
    cleanup->plugin_name = nm_arena_str(cleanup->arena, plugin->name);
    cleanup->call = plugin_call(plugin, PW_LIST_EXTERNAL, &pw_external_schema, &request,
                                CLEANUP_CALL_NS, cleanup_on_listed, cleanup);
}

static bool plugin_can_list_external(const struct plugin *plugin)
{
    return !plugin->resting && plugin_has(plugin, "list_external") &&
           (plugin->health != NOMAD_UNDETECTED || !plugin_has(plugin, "fingerprint"));
}

static bool plugin_is_starting(const struct plugin *plugin)
{
    return !plugin->resting && (!plugin->desc || plugin->idle.awaits_fingerprint);
}

/* Returns the next plugin of the round that has external objects, or NULL. */
static struct plugin *cleanup_find_plugin(struct plugin_cleanup *cleanup)
{
    struct plugin *plugin;

    for (; cleanup->kind < NOMAD_KINDS; cleanup->kind++, cleanup->next_plugin = 0) {
        if (!(cleanup->options.kinds & 1u << cleanup->kind))
            continue;
        while ((plugin = plugins_of_kind(cleanup->options.plugins, cleanup->kind,
                                         cleanup->next_plugin++))) {
            if (cleanup->options.for_jobs &&
                !(plugin_driver_flags(plugin) & NOMAD_RUNS_ELSEWHERE))
                continue;
            if (plugin_is_starting(plugin))
                cleanup->has_failed = true;
            if (plugin_can_list_external(plugin))
                return plugin;
        }
    }
    return NULL;
}

static void cleanup_finish_plugin(struct plugin_cleanup *cleanup)
{
    struct plugin *plugin =
        plugins_find(cleanup->options.plugins, cleanup->kind, cleanup->plugin_name);

    if (plugin && !cleanup->options.for_jobs) {
        plugin->cleanup_attempted = cleanup->round_generation;
        if (!cleanup->has_plugin_failed)
            plugin->cleanup_succeeded = cleanup->round_generation;
    }
    nm_arena_free(nm_take(&cleanup->arena));
    cleanup->objects = NULL;
    cleanup->next_object = 0;
    cleanup->has_plugin_failed = false;
}

static void cleanup_finish_round(struct plugin_cleanup *cleanup)
{
    int64_t pause_ns = CLEANUP_REPEAT_NS;

    if (cleanup->has_failed)
        pause_ns = nm_backoff_pause(cleanup->failed_rounds++, CLEANUP_RETRY_NS,
                                    CLEANUP_REPEAT_NS);
    else
        cleanup->failed_rounds = 0;
    if (cleanup->round_generation != cleanup->generation)
        pause_ns = CLEANUP_COALESCE_NS;
    cleanup->kind = 0;
    if (cleanup->loss_index)
        cleanup_schedule(cleanup, pause_ns);
}

static void cleanup_continue(void *arg)
{
    struct plugin_cleanup *cleanup = arg;
    struct plugin *plugin;

    if (cleanup->loss_index && cleanup_get_batch_size(cleanup)) {
        cleanup_select_batch(cleanup);
        return;
    }
    if (cleanup->loss_index && cleanup->objects &&
        !nm_empty(cleanup->objects->last_key)) {
        plugin =
            plugins_find(cleanup->options.plugins, cleanup->kind, cleanup->plugin_name);
        if (plugin) {
            cleanup_list(cleanup, plugin, cleanup->objects->last_key);
            return;
        }
    }
    if (cleanup->arena)
        cleanup_finish_plugin(cleanup);
    if (cleanup->options.progressed)
        cleanup->options.progressed(cleanup->options.arg);
    if (!cleanup->kind) {
        cleanup->kind = NOMAD_DRIVER;
        cleanup->next_plugin = 0;
        cleanup->round_generation = cleanup->generation;
        cleanup->has_failed = false;
    }
    plugin = cleanup->loss_index ? cleanup_find_plugin(cleanup) : NULL;
    if (!plugin) {
        cleanup_finish_round(cleanup);
        return;
    }
    cleanup_list(cleanup, plugin, "");
}

void plugin_cleanup_set_loss_index(struct plugin_cleanup *cleanup, uint64_t loss_index)
{
    bool is_due =
        cleanup->timer.armed && cleanup->generation != cleanup->round_generation;

    if (loss_index == cleanup->loss_index)
        return;
    cleanup->loss_index = loss_index;
    cleanup->generation++;
    if (!cleanup->kind && !is_due)
        cleanup_schedule(cleanup, CLEANUP_COALESCE_NS);
}

uint64_t plugin_cleanup_get_generation(const struct plugin_cleanup *cleanup)
{
    return cleanup->generation;
}

bool plugin_cleanup_is_pending(const struct plugin *plugin, uint64_t generation,
                               bool needs_success)
{
    uint64_t reached =
        needs_success ? plugin->cleanup_succeeded : plugin->cleanup_attempted;

    return reached < generation &&
           (plugin_is_starting(plugin) || plugin_can_list_external(plugin));
}

struct plugin_cleanup *plugin_cleanup_new(const struct plugin_cleanup_options *options)
{
    struct plugin_cleanup *cleanup = nm_alloc(sizeof *cleanup);

    cleanup->options = *options;
    return cleanup;
}

void plugin_cleanup_free(struct plugin_cleanup *cleanup)
{
    if (!cleanup)
        return;
    if (cleanup->call)
        call_drop(cleanup->call);
    env_timer_cancel(cleanup->options.env, &cleanup->timer);
    nm_arena_free(cleanup->arena);
    free(cleanup);
}
