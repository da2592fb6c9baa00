/* SPDX-License-Identifier: Apache-2.0 */
/* Checks, before an update stops the old task, that the templates of the new task can use
 * their sources. A probe repeats reads that every rendering makes, and discards the data.
 *
 * Only a denied variable and an absent catalog are failures. Missing data is none,
 * because a task can create it later. Other errors and late answers prove nothing. */
#include "base/crypto/secret.h"
#include "client/task/task.h"
#include "client/template/template_catalog.h"
#include "client/template/template_hook.h"
#include "rpc/rpc.h"

#define PROBE_READS_MAX 32
#define PROBE_WAIT_NS (5 * NM_SECOND) /* for all reads together */

struct template_probe {
    struct task_runner *task;
    bool skips_catalogs;
    struct {
        enum renderer_source kind;
        char *key;
    } reads[PROBE_READS_MAX];
    size_t read_count, started_count;
    struct rpc_pending *call;
    struct template_lookup *lookup;
    struct nm_timer timer; /* starts the first read, and then limits the wait */
    template_probe_cb *done;
    void *arg;
};

static void probe_read_next(struct template_probe *probe);

void template_probe_cancel(struct template_probe *probe)
{
    env_timer_cancel(probe->task->alloc->client->env, &probe->timer);
    if (probe->call)
        rpc_call_cancel(probe->call);
    if (probe->lookup)
        template_lookup_cancel(probe->lookup);
    for (size_t i = 0; i < probe->read_count; i++)
        free(probe->reads[i].key);
    free(probe);
}

static void probe_finish(struct template_probe *probe, const struct nm_error *error)
{
    template_probe_cb *done = probe->done;
    void *arg = probe->arg;

    template_probe_cancel(probe);
    done(error, arg);
}

static void probe_on_variable(const struct nm_error *error, void *response, void *arg)
{
    struct template_probe *probe = arg;
    struct nm_error failure = { 0 };

    (void)response;
    probe->call = NULL;
    if (!error)
        nm_guard_memory();
    if (!error || rpc_error_reason(error) != RPC_WHY_DENIED) {
        probe_read_next(probe);
        return;
    }
    nm_fail(
        &failure, -EACCES,
        "a template cannot read the variable \"%.200s\": %.200s; correct the path, or "
        "allow it with `nomad acl policy apply -job`; to stop the old task anyway, "
        "set update.prefetch = false",
        probe->reads[probe->started_count - 1].key, error->what);
    probe_finish(probe, &failure);
}

static void probe_read_variable(struct template_probe *probe, const char *key)
{
    struct nm_variables_read_request *request = NM_MAKE(nm_variables_read_request);

    template_set_query_options(probe->task, 0, &request->opt, nm_arena_of(request));
    request->opt.allow_stale = false; /* A follower can lack a new policy. */
    request->path = template_split_namespace(key, &request->opt, nm_arena_of(request));
    probe->call = rpc_call(probe->task->alloc->client->servers, RPC_variables_read,
                           request, probe_on_variable, probe);
    nm_unref(request);
}

static void probe_fail_lookup(struct template_probe *probe, const struct nm_error *error)
{
    const char *key = probe->reads[probe->started_count - 1].key;
    struct nm_error failure = { 0 };

    nm_fail(&failure, error->code,
            "a template cannot read \"%.100s\" from its catalog: %.300s; start the "
            "catalog, or use nomadVar or nomadService; to stop the old task anyway, set "
            "update.prefetch = false",
            strchr(key, ':') + 1, error->what);
    probe_finish(probe, &failure);
}

static void probe_on_lookup(const struct nm_error *error, struct nm_arena *arena,
                            struct nm_value *value, uint64_t index, void *arg)
{
    struct template_probe *probe = arg;

    (void)value;
    (void)index;
    probe->lookup = NULL;
    nm_arena_free(arena);
    if (error && error->code == -ECONNREFUSED)
        probe_fail_lookup(probe, error);
    else
        probe_read_next(probe);
}

static void probe_read_next(struct template_probe *probe)
{
    while (probe->started_count < probe->read_count) {
        size_t index = probe->started_count++;
        struct nm_error error = { 0 };

        if (probe->reads[index].kind == RENDERER_VAR) {
            probe_read_variable(probe, probe->reads[index].key);
            return;
        }
        probe->lookup = template_lookup_start(probe->task, probe->reads[index].key, 0,
                                              &error, probe_on_lookup, probe);
        if (probe->lookup)
            return;
        if (error.code != -EAGAIN) { /* With -EAGAIN, the lookup needs a login. */
            probe_fail_lookup(probe, &error);
            return;
        }
    }
    probe_finish(probe, NULL);
}

static void probe_on_timeout(void *probe)
{
    probe_finish(probe, NULL);
}

static void probe_begin(void *arg)
{
    struct template_probe *probe = arg;

    env_timer(probe->task->alloc->client->env, &probe->timer, PROBE_WAIT_NS,
              probe_on_timeout, probe);
    probe_read_next(probe);
}

static void probe_add_read(void *arg, enum renderer_source kind, const char *key)
{
    struct template_probe *probe = arg;
    const struct task_runner *task = probe->task;

    if (probe->read_count == PROBE_READS_MAX ||
        (kind == RENDERER_CATALOG && probe->skips_catalogs) ||
        (kind == RENDERER_VAR &&
         nm_empty(alloc_token(task->alloc, task->task->name, "default"))))
        return;
    for (size_t i = 0; i < probe->read_count; i++)
        if (probe->reads[i].kind == kind && nm_streq(probe->reads[i].key, key))
            return;
    probe->reads[probe->read_count].kind = kind;
    probe->reads[probe->read_count++].key = nm_strdup(key);
}

struct template_probe *template_probe_start(struct task_runner *task, bool skips_catalogs,
                                            template_probe_cb *done, void *arg)
{
    struct template_probe *probe = nm_alloc(sizeof *probe);
    struct renderer_io io = { .note_read = probe_add_read, .arg = probe };

    *probe = (struct template_probe){
        .task = task, .skips_catalogs = skips_catalogs, .done = done, .arg = arg
    };
    if (template_check_all(task, &io, NM_UNREAD) < 0 || !probe->read_count) {
        template_probe_cancel(probe);
        return NULL;
    }
    env_timer(task->alloc->client->env, &probe->timer, 0, probe_begin, probe);
    return probe;
}
