/* SPDX-License-Identifier: Apache-2.0 */
/* Fetches the values of secret blocks before a task starts, one after another. The job
 * refers to them as ${secret.<name>.<key>}. The provider is one of these:
 *
 *   "nomad" ... a variable, read with the task's own identity
 *   a plugin    called as described in client/secrets/secret_store.h
 *   a program   in <common_plugin_dir>/secrets, called with "fetch <path>". It prints
 *               {"result": {"key": "value"}} or {"error": "reason"}. It runs as nobody,
 *               and gets only the variables of the job that the operator has listed.
 *
 * Values are kept in memory, and fetched again for each start. A block with
 * change_mode "rollout" is different: the task keeps its values when it restarts, and a
 * watch reports their changes (task_rollout.c).
 *
 * After a restart of the agent, a task has the values of its last start
 * (secret_store_saved.c). They are fetched again only if they were not saved. */
#include <dirent.h>

#include "base/text/strings.h"
#include "base/backoff.h"
#include "base/crypto/secret.h"
#include "client/node/node.h"
#include "client/secrets/secret_plugins.h"
#include "client/hooks/hooks.h"
#include "client/secrets/secret_store.h"
#include "client/services/services.h"
#include "client/state/alloc_memory.h"
#include "client/state/redact.h"
#include "client/state/server_read.h"
#include "client/template/template_hook.h"
#include "jobspec/fixed_names.h"
#include "jobspec/variable_path.h"

#define FETCH_TIME (30 * NM_SECOND)
#define FETCH_RETRY_NS NM_SECOND /* pause before a secret is requested again */
#define FINGERPRINT_TIME (10 * NM_SECOND)
#define WATCH_BLOCK_NS (5 * NM_MINUTE) /* time for which a read of a variable waits */
/* Pause between two reads from a plugin or a program, which cannot report a change. */
#define WATCH_POLL_NS NM_MINUTE
#define WATCH_RETRY_NS (5 * NM_SECOND) /* pause after a read of a variable has failed */
#define PROGRAM_NOT_STARTED 126 /* exit code; the output is the launcher's reason */
#define SECRETS_VERSION "1.0.0"
#define VALUES_MAX 10000 /* values of all secret blocks of a task */

struct secrets_hook {
    struct task_runner *task;
    /* memory of this struct and of the values; the task takes it over at the end */
    struct nm_arena *arena;
    nm_list specs; /* copies of the blocks, with their references replaced */
    uint32_t next;
    struct server_read *call;
    struct nm_timer retry;
    /* monotonic; after this time, a temporary error fails the start of the task */
    int64_t retry_until_ns;
    struct secret_call *asked;
    struct share_ticket ticket; /* for a plugin or a program */
    nomad_map found; /* "name.key" -> value                            */
    /* running: a provider program runs, and cannot be canceled */
    bool cancelled, running;
    bool is_watch;              /* the values are read for a watch, not for the hook */
    struct secret_watch *watch; /* NULL after that watch has stopped */
};

struct secret_watch {
    struct secret_watch *next;
    struct task_runner *task;
    uint32_t index;            /* of the block in the task */
    struct nm_secret *spec;    /* owned, with references replaced; NULL for a recovery */
    struct secrets_hook *read; /* the read in progress, or NULL */
    /* index of the servers' last answer; 0: no answer yet, or an error */
    uint64_t variable_index;
    struct nm_timer timer;
    unsigned failures;             /* consecutive reads that have failed */
    hook_prefetch_cb *on_prefetch; /* NULL unless the values are read for downloads */
    void *arg;
};

static void secrets_fetch_next(struct secrets_hook *hook);
static void secret_watch_on_read(struct secrets_hook *hook, const char *reason);
static void secret_recovery_on_read(struct secrets_hook *read, const char *reason);
static void secret_prefetch_on_read(struct secrets_hook *read, const char *reason);
static void secret_watch_free(struct secret_watch *watch);

static const struct nm_secret *secrets_current(const struct secrets_hook *hook)
{
    return NM_AT(nm_secret, hook->specs, hook->next);
}

/* ---- result ------------------------------------------------------------------------ */
static bool secret_has_key(const struct nm_secret *spec, const char *key)
{
    return nm_has_prefix(key, spec->name) && key[strlen(spec->name)] == '.';
}

/* Computes the digest of the values of one block. The allocation ID serves as a salt,
 * because the digest is stored on disk. */
static void secrets_digest(const struct secrets_hook *hook, const struct nm_secret *spec,
                           char ret[TASK_DIGEST_LEN + 1])
{
    struct nm_digest_ctx *digest = nm_digest_new(NM_SHA256);
    uint8_t sum[64];

    nm_digest_add(digest, hook->task->alloc->id, strlen(hook->task->alloc->id));
    for (uint32_t i = 0; i < hook->found.n; i++) {
        if (!secret_has_key(spec, hook->found.k[i]))
            continue;
        nm_digest_add(digest, hook->found.k[i], strlen(hook->found.k[i]) + 1);
        nm_digest_add(digest, hook->found.v[i], strlen(hook->found.v[i]) + 1);
    }
    (void)nm_digest_end(digest, sum);
    nm_hex(sum, TASK_DIGEST_LEN / 2, ret);
}

static void secrets_record_digests(const struct secrets_hook *hook)
{
    char hex[TASK_DIGEST_LEN + 1];

    for (uint32_t i = 0; i < hook->specs.n; i++) {
        if (!nm_streq(NM_AT(nm_secret, hook->specs, i)->change_mode, "rollout"))
            continue;
        secrets_digest(hook, hook->specs.v[i], hex);
        if (task_digest_equals(hook->task, DIGEST_SECRET_STARTED, i, hex))
            continue; /* a change that was reported must not be reported again */
        task_digest_set(hook->task, DIGEST_SECRET_STARTED, i, hex);
        task_digest_set(hook->task, DIGEST_SECRET_SEEN, i, hex);
    }
}

static void secrets_finish(struct secrets_hook *hook, const char *reason)
{
    struct task_runner *task = hook->task;
    struct nm_error error = { 0 };

    share_release(&hook->ticket);
    nm_map_normalize(&hook->found, NOMAD_MAP);
    if (hook->is_watch) {
        if (hook->watch && hook->watch->on_prefetch)
            secret_prefetch_on_read(hook, reason);
        else if (hook->watch && hook->watch == task->changes.secret_recovery)
            secret_recovery_on_read(hook, reason);
        else if (hook->watch)
            secret_watch_on_read(hook, reason);
        if (hook->arena != task->secrets_arena)
            nm_arena_free(hook->arena);
        task_runner_request_end(task);
        return;
    }
    task->hook_data[HOOK_secrets] = NULL;
    if (reason) {
        nm_fail(&error, -EIO, "failed to fetch secret \"%s\": %s",
                secrets_current(hook)->name, reason);
        nm_arena_free(hook->arena);
    } else {
        if (task->secrets_arena && !nm_maps_equal(&task->secrets, &hook->found))
            hook_template_expire(task);
        task_set_secrets(task, hook->arena, &hook->found);
        secrets_record_digests(hook);
        store_memory_save_blocks(task);
    }
    task->start_retry = reason != NULL;
    task_runner_hook_end(task, reason ? &error : NULL);
    task_runner_request_end(task);
}

static void secrets_add_value(struct secrets_hook *hook, const char *key,
                              const char *value)
{
    nm_map_add(hook->arena, &hook->found,
               nm_arena_printf(hook->arena, "%s.%s", secrets_current(hook)->name, key),
               value);
}

/* ---- variables --------------------------------------------------------------------- */
static const char *secrets_namespace(const struct secrets_hook *hook)
{
    const struct nm_value *config = secrets_current(hook)->config;
    const char *ns = config && config->type == NM_MAP
                         ? nm_value_get_str(config, "namespace", NULL)
                         : NULL;

    return nm_empty(ns) ? hook->task->alloc->alloc->namespace : ns;
}

static void secrets_on_retry(void *arg)
{
    secrets_fetch_next(arg);
}

/* Schedules another request after a temporary error. Otherwise the loss of one server, or
 * a throttled request, would use up a restart of the task, and could fail its deployment.
 */
static bool secrets_schedule_retry(struct secrets_hook *hook)
{
    struct nm_env *env = hook->task->alloc->client->env;

    if (hook->is_watch)
        return false;
    if (!hook->retry_until_ns)
        hook->retry_until_ns = env_mono(env) + FETCH_TIME;
    if (env_mono(env) >= hook->retry_until_ns)
        return false;
    env_timer(env, &hook->retry, FETCH_RETRY_NS, secrets_on_retry, hook);
    return true;
}

/* Returns the error for a missing variable; the caller frees it. The job chooses the
 * names, so the error contains a command only if a shell cannot interpret them. */
static char *secrets_describe_missing(struct secrets_hook *hook)
{
    const char *path = secrets_current(hook)->path, *ns = secrets_namespace(hook);

    if (!jobspec_has_only_path_characters(path) || !jobspec_has_only_path_characters(ns))
        return nm_asprintf("the variable \"%s\" does not exist in namespace \"%s\": "
                           "names can contain only letters, digits and - _ ~ /",
                           path, ns);
    return nm_asprintf("the variable \"%s\" does not exist in namespace \"%s\"; create "
                       "it: nomad var put -namespace %s %s%s KEY=VALUE",
                       path, ns, ns, *path == '-' ? "-- " : "", path);
}

static void secrets_on_variable(const struct nm_error *error, void *resp, void *arg)
{
    const struct nm_variables_read_response *response = resp;
    struct secrets_hook *hook = arg;

    hook->call = NULL;
    /* A server that cannot write its audit log answers with status 500. */
    if (error && (rpc_error_is_unanswered(error) || error->http == 500) &&
        secrets_schedule_retry(hook))
        return;
    nm_guard_memory();
    if (hook->watch && hook->watch != hook->task->changes.secret_recovery)
        hook->watch->variable_index = error ? 0 : response->meta.index;
    if (error || !response->data) {
        _cleanup_free_ char *none = secrets_describe_missing(hook);

        secrets_finish(hook, error ? error->what : none);
        return;
    }
    for (uint32_t i = 0; i < response->data->items.n; i++)
        secrets_add_value(hook, response->data->items.k[i], response->data->items.v[i]);
    hook->next++;
    secrets_fetch_next(hook);
}

static void secrets_read_variable(struct secrets_hook *hook, const char *path)
{
    struct nm_variables_read_request *rq = NM_MAKE(nm_variables_read_request);
    struct nm_arena *arena = nm_arena_of(rq);

    rq->path = nm_arena_str(arena, path);
    rq->opt.region = nm_arena_str(arena, hook->task->alloc->client->o.region);
    rq->opt.namespace = nm_arena_str(arena, secrets_namespace(hook));
    rq->opt.auth_token = nm_arena_str(
        arena, nm_s(alloc_token(hook->task->alloc, hook->task->task->name, "default")));
    rq->opt.allow_stale = true;
    if (hook->watch) {
        rq->opt.min_query_index = hook->watch->variable_index;
        rq->opt.max_query_time.ns = WATCH_BLOCK_NS;
    }
    hook->call =
        server_read_start(hook->task->alloc->client, hook->task->alloc->alloc->namespace,
                          RPC_variables_read, rq, secrets_on_variable, hook);
    nm_unref(rq);
}

/* ---- plugins ----------------------------------------------------------------------- */
static void secrets_on_plugin_answer(const struct nm_error *error,
                                     const struct secret_answer *answer, void *arg)
{
    struct secrets_hook *hook = arg;
    struct nm_error err = { 0 };
    struct nm_value *value = NULL;

    hook->asked = NULL;
    share_release(&hook->ticket);
    if (error && error->code == -EAGAIN && secrets_schedule_retry(hook))
        return;
    if (!error &&
        nm_value_from_json(hook->arena, answer->json, answer->n, &value, &err) < 0)
        error = &err;
    if (error) {
        secrets_finish(hook, error->what);
        return;
    }
    for (size_t i = 0; value->type == NM_MAP && i < value->n; i++)
        if (value->v[i]->type == NM_STRING)
            secrets_add_value(hook, value->k[i], value->v[i]->s);
    hook->next++;
    secrets_fetch_next(hook);
}

static void secrets_call_plugin(struct secrets_hook *hook, struct plugin *plugin,
                                const char *path)
{
    const struct nm_secret *spec = secrets_current(hook);
    struct secret_session session;
    struct nm_error error = { 0 };
    struct secret_question question = { .verb = NOMAD_SECRETS_READ,
                                        .path = path,
                                        .plain = true,
                                        .parameters =
                                            NM_COPY(hook->arena, nm_secret, spec)->env };

    for (size_t i = 0;
         spec->config && spec->config->type == NM_MAP && i < spec->config->n; i++)
        if (spec->config->v[i]->type == NM_STRING)
            nm_map_set(hook->arena, &question.parameters, spec->config->k[i],
                       spec->config->v[i]->s);
    if (store_session(hook->task, plugin, &session, &error) < 0)
        secrets_finish(hook, error.what);
    else
        hook->asked = plugin_secret_ask(plugin, &session, &question,
                                        secrets_on_plugin_answer, hook);
}

/* ---- programs ---------------------------------------------------------------------- */
/* Returns the JSON object that a program printed, or NULL. */
static struct nm_value *secrets_parse_output(const struct launcher_answer *answer,
                                             struct nm_arena *arena)
{
    struct nm_value *value = NULL;

    if (answer->code < 0 || !answer->n ||
        nm_value_from_json(arena, answer->data, answer->n, &value, NM_UNREAD) < 0)
        return NULL;
    return value->type == NM_MAP ? value : NULL;
}

static void secrets_on_program_exit(const struct launcher_answer *answer, void *arg)
{
    struct secrets_hook *hook = arg;
    struct nm_value *value = secrets_parse_output(answer, hook->arena),
                    *result = value ? nm_value_get(value, "result") : NULL;
    const char *error = value ? nm_value_get_str(value, "error", "") : "";

    hook->running = false;
    share_release(&hook->ticket);
    if (hook->cancelled) {
        secrets_finish(hook, "the task is being stopped");
    } else if (answer->code < 0) {
        secrets_finish(hook, answer->error);
    } else if (*error) {
        secrets_finish(hook, error);
    } else if (!value && answer->n && answer->status == PROGRAM_NOT_STARTED) {
        secrets_finish(hook, nm_arena_strn(hook->arena, answer->data, answer->n));
    } else if (!result || result->type != NM_MAP) {
        secrets_finish(hook,
                       nm_arena_printf(hook->arena,
                                       "the program returned no result (exit status %d)",
                                       (int)answer->status));
    } else {
        for (size_t i = 0; i < result->n; i++)
            if (result->v[i]->type == NM_STRING)
                secrets_add_value(hook, result->k[i], result->v[i]->s);
        hook->next++;
        secrets_fetch_next(hook);
    }
}

/* Returns the client's option "secrets.<provider>.<name>". */
static const char *secret_program_option(const struct client *client,
                                         const char *provider, const char *name,
                                         const char *otherwise)
{
    _cleanup_free_ char *key = nm_asprintf("secrets.%s.%s", provider, name);
    const char *value = client_option(client, key, NULL, NULL);

    return nm_empty(value) ? otherwise : value;
}

/* Returns the reason why the program must not get this input from a job, or NULL.
 * Variables such as BASH_ENV and LD_PRELOAD would run the job's code in the program. */
static const char *secrets_check_input(struct secrets_hook *hook, const char *path,
                                       const nomad_map *env)
{
    const char *provider = secrets_current(hook)->provider;
    const char *allowed =
        secret_program_option(hook->task->alloc->client, provider, "env", "");

    if (*path == '-')
        return "the path must not begin with \"-\"";
    for (uint32_t i = 0; i < env->n; i++)
        if (!*env->k[i] || !nm_comma_list_has(allowed, env->k[i], strlen(env->k[i])))
            return nm_arena_printf(hook->arena,
                                   "the variable \"%s\" in env is not allowed: add it to "
                                   "the client's option \"secrets.%s.env\"",
                                   env->k[i], provider);
    return NULL;
}

static void secrets_run_program(struct secrets_hook *hook, const char *path)
{
    const struct nm_secret *spec = secrets_current(hook);
    struct client *client = hook->task->alloc->client;
    const char *const argv[] = { nm_arena_printf(hook->arena, "%s/secrets/%s",
                                                 client->o.common_plugin_dir,
                                                 spec->provider),
                                 "fetch", path, NULL };
    const struct nm_alloc *alloc = hook->task->alloc->alloc;
    nomad_map env = spec->env;
    const char **list = nm_arena_get_n(hook->arena, env.n + 5, sizeof *list);
    struct launcher_run run = {
        .argv = argv, .env = list, .network = true, .timeout_ns = FETCH_TIME
    };
    const char *refusal = secrets_check_input(hook, path, &env);

    if (refusal) {
        secrets_finish(hook, refusal);
        return;
    }
    run.user = secret_program_option(client, spec->provider, "user", LAUNCHER_NOBODY);
    *list++ = "PATH=/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin";
    *list++ = "CPI_OPERATION=fetch";
    /* The program can decide by these two variables, so the job must not set them. */
    *list++ = nm_arena_printf(hook->arena, "NOMAD_NAMESPACE=%s", alloc->namespace);
    *list++ = nm_arena_printf(hook->arena, "NOMAD_JOB_ID=%s", alloc->job_id);
    for (uint32_t i = 0; i < env.n; i++)
        if (!nm_streq(env.k[i], "NOMAD_NAMESPACE") && !nm_streq(env.k[i], "NOMAD_JOB_ID"))
            *list++ = nm_arena_printf(hook->arena, "%s=%s", env.k[i], env.v[i]);
    hook->running = true;
    launcher_run(client->launcher, &run, secrets_on_program_exit, hook);
}

/* ---- hook -------------------------------------------------------------------------- */
/* Copies the values of the current block from the previous start of the task, if the
 * block has change_mode "rollout". Returns false if the values must be fetched. */
static bool secrets_keep_values(struct secrets_hook *hook)
{
    const struct nm_secret *spec = secrets_current(hook);
    const nomad_map *had = &hook->task->secrets;

    if (hook->is_watch || !hook->task->secrets_arena || !hook->task->started_ns ||
        !nm_streq(spec->change_mode, "rollout"))
        return false;
    for (uint32_t i = 0; i < had->n; i++)
        if (secret_has_key(spec, had->k[i]))
            secrets_add_value(hook, had->k[i] + strlen(spec->name) + 1,
                              nm_arena_str(hook->arena, had->v[i]));
    return true;
}

static struct plugin *secrets_find_store(const struct secrets_hook *hook)
{
    return plugins_find(hook->task->alloc->client->plugins, NOMAD_SECRETS,
                        secrets_current(hook)->provider);
}

static void secrets_on_turn(void *arg)
{
    struct secrets_hook *hook = arg;
    const struct nm_secret *spec = secrets_current(hook);
    struct plugin *store = secrets_find_store(hook);

    if (store)
        secrets_call_plugin(hook, store, spec->path);
    else if (strchr(spec->provider, '/') ||
             nm_empty(hook->task->alloc->client->o.common_plugin_dir))
        secrets_finish(hook, "the secret's provider is not installed on this node");
    else
        secrets_run_program(hook, spec->path);
}

static void secrets_fetch_next(struct secrets_hook *hook)
{
    struct nm_error error = { 0 };

    while (hook->next < hook->specs.n && secrets_keep_values(hook))
        hook->next++;
    if (hook->found.n > VALUES_MAX)
        nm_fail(&error, -E2BIG, "the secrets of the task have more than %d values",
                VALUES_MAX);
    if (error.code ||
        alloc_memory_charge(hook->task->alloc, hook->arena, 0, &error) < 0) {
        if (hook->next)
            hook->next--; /* the error names the last secret that was read */
        secrets_finish(hook, error.what);
        return;
    }
    if (hook->next == hook->specs.n) {
        secrets_finish(hook, NULL);
        return;
    }
    if (nm_streq(secrets_current(hook)->provider, "nomad")) {
        secrets_read_variable(hook, secrets_current(hook)->path);
        return;
    }
    hook->ticket = (struct share_ticket){ .on_granted = secrets_on_turn, .arg = hook };
    store_take_turn(hook->task, secrets_find_store(hook), &hook->ticket);
}

/* Prepares a read without blocks. secrets_finish() completes the operation. */
static struct secrets_hook *secrets_new(struct task_runner *task)
{
    struct nm_arena *arena = nm_arena_new();
    struct secrets_hook *hook = NM_GET(arena, struct secrets_hook);

    hook->task = task;
    hook->arena = arena;
    task_runner_request_begin(task);
    return hook;
}

/* Returns copies of the task's secret blocks with their references replaced. All blocks
 * share one environment, with its cost and its limit for references. */
static nm_list secrets_resolve(struct task_runner *task, struct nm_arena *arena)
{
    _cleanup_(nm_arena_freep) struct nm_arena *env_arena = nm_arena_new();
    const struct task_env *env = task_runner_env(task, env_arena);
    nm_list specs = { 0 };

    for (uint32_t i = 0; i < task->task->secrets.n; i++)
        nm_list_push(arena, &specs,
                     task_env_replace_fields(env, arena, &nm_secret_schema,
                                             task->task->secrets.v[i]));
    return specs;
}

void hook_secrets_start(struct task_runner *task)
{
    struct secrets_hook *hook;

    secret_watch_free(nm_take(&task->changes.secret_recovery));
    if (task->task->secrets.n == 0) {
        task_runner_hook_end(task, NULL);
        return;
    }
    if (task->started_ns && !task->secrets_arena) /* for secrets_keep_values() */
        store_memory_restore_blocks(task);
    task->hook_data[HOOK_secrets] = hook = secrets_new(task);
    hook->specs = secrets_resolve(task, hook->arena);
    secrets_fetch_next(hook);
}

static void secrets_cancel(struct secrets_hook *hook)
{
    hook->cancelled = true;
    if (!hook->call && !hook->asked && !hook->retry.armed && !hook->ticket.is_waiting)
        return;
    env_timer_cancel(hook->task->alloc->client->env, &hook->retry);
    if (hook->call)
        server_read_cancel(hook->call);
    store_cancel_turn(nm_take(&hook->asked), &hook->ticket);
    hook->call = NULL;
    secrets_finish(hook, "the task is being stopped");
}

void hook_secrets_cancel(struct task_runner *task)
{
    if (task->hook_data[HOOK_secrets])
        secrets_cancel(task->hook_data[HOOK_secrets]);
}

/* ---- watches ----------------------------------------------------------------------- */
static void secret_watch_read(void *arg)
{
    struct secret_watch *watch = arg;

    if (!nm_streq(watch->spec->change_mode, "rollout"))
        return; /* an update in place has changed the order of the blocks */
    watch->read = secrets_new(watch->task);
    nm_list_push(watch->read->arena, &watch->read->specs,
                 NM_COPY(watch->read->arena, nm_secret, watch->spec));
    watch->read->is_watch = true;
    watch->read->watch = watch;
    secrets_fetch_next(watch->read);
}

static void secret_watch_on_read(struct secrets_hook *hook, const char *reason)
{
    const struct nm_secret *spec = hook->specs.v[0];
    struct secret_watch *watch = hook->watch;
    struct task_runner *task = hook->task;
    char hex[TASK_DIGEST_LEN + 1];
    int64_t pause_ns = !nm_streq(spec->provider, "nomad") ? WATCH_POLL_NS
                       : watch->variable_index            ? 0
                                                          : WATCH_RETRY_NS;

    watch->read = NULL;
    env_timer(task->alloc->client->env, &watch->timer, pause_ns, secret_watch_read,
              watch);
    if (reason && !watch->failures)
        log_warn(CLIENT_LOG, "cannot check a secret for changes", "alloc_id",
                 task->alloc->id, "task", task->task->name, "secret", spec->name,
                 "reason", alloc_redact(task->alloc, reason, hook->arena), NULL);
    watch->failures = reason ? watch->failures + 1 : 0;
    if (reason)
        return;
    secrets_digest(hook, spec, hex);
    if (task_digest_equals(task, DIGEST_SECRET_SEEN, watch->index, hex))
        return;
    task_digest_set(task, DIGEST_SECRET_SEEN, watch->index, hex);
    task_rollout_request(
        task, "Secret",
        task_digest_equals(task, DIGEST_SECRET_STARTED, watch->index, hex),
        watch->variable_index);
}

static void secret_watches_start(struct task_runner *task)
{
    for (uint32_t i = 0; i < task->task->secrets.n; i++) {
        struct secret_watch *watch;

        if (!nm_streq(NM_AT(nm_secret, task->task->secrets, i)->change_mode, "rollout"))
            continue;
        watch = nm_alloc(sizeof *watch);
        *watch = (struct secret_watch){ .next = task->changes.secret_watches,
                                        .task = task,
                                        .index = i };
        task->changes.secret_watches = watch;
        env_timer(task->alloc->client->env, &watch->timer, 0, secret_watch_read, watch);
    }
}

void hook_secrets_running(struct task_runner *task)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = NULL;
    struct nm_error error = { 0 };
    nm_list specs;

    if (!task->changes.secret_watches) /* the watches continue while the task restarts */
        secret_watches_start(task);
    if (!task->changes.secret_watches)
        return;
    arena = nm_arena_new();
    specs = secrets_resolve(task, arena);
    for (struct secret_watch *watch = task->changes.secret_watches; watch;
         watch = watch->next) {
        if (watch->index >= specs.n)
            continue;
        nm_unref(watch->spec);
        watch->spec = NM_COPY(NULL, nm_secret, specs.v[watch->index]);
        if (alloc_memory_charge(task->alloc, nm_arena_of(watch->spec), 0, &error) < 0) {
            task_runner_message(
                task, "Secret",
                nm_arena_printf(arena, "Secrets are not watched: %s", error.what));
            hook_secrets_stop(task);
            return;
        }
    }
}

static void secret_watch_free(struct secret_watch *watch)
{
    if (!watch)
        return;
    env_timer_cancel(watch->task->alloc->client->env, &watch->timer);
    if (watch->read) {
        watch->read->watch = NULL;
        secrets_cancel(watch->read);
    }
    nm_unref(watch->spec);
    free(watch);
}

void hook_secrets_stop(struct task_runner *task)
{
    secret_watch_free(nm_take(&task->changes.secret_recovery));
    while (task->changes.secret_watches) {
        struct secret_watch *watch = task->changes.secret_watches;

        task->changes.secret_watches = watch->next;
        secret_watch_free(watch);
    }
}

/* ---- after a restart of the agent -------------------------------------------------- */
static void secret_recovery_read(void *arg)
{
    struct secret_watch *watch = arg;

    watch->read = secrets_new(watch->task);
    watch->read->specs = secrets_resolve(watch->task, watch->read->arena);
    watch->read->is_watch = true;
    watch->read->watch = watch;
    secrets_fetch_next(watch->read);
}

static void secret_recovery_on_read(struct secrets_hook *read, const char *reason)
{
    struct secret_watch *watch = read->watch;
    struct task_runner *task = read->task;

    watch->read = NULL;
    if (reason) {
        /* The first failure is normal: the agent may not have reached a server yet. */
        if (watch->failures == 1)
            task_runner_message(
                task, "Secret",
                nm_arena_printf(
                    read->arena,
                    "The restarted agent cannot read the secret \"%s\", and retries: %s",
                    secrets_current(read)->name, reason));
        env_timer(task->alloc->client->env, &watch->timer,
                  nm_backoff_pause(watch->failures++, FETCH_RETRY_NS, WATCH_POLL_NS),
                  secret_recovery_read, watch);
        return;
    }
    secret_watch_free(nm_take(&task->changes.secret_recovery));
    task_set_secrets(task, read->arena, &read->found);
    store_memory_save_blocks(task);
    if (task->st == TASK_RUNNING)
        hook_template_recovered(task);
    hook_services_resume(task);
}

void hook_secrets_recovered(struct task_runner *task)
{
    struct secret_watch *watch;

    if (!task->task->secrets.n || task->secrets_arena || task->changes.secret_recovery)
        return;
    store_memory_restore_blocks(task);
    if (task->secrets_arena)
        return;
    watch = task->changes.secret_recovery = nm_alloc(sizeof *watch);
    watch->task = task;
    env_timer(task->alloc->client->env, &watch->timer, 0, secret_recovery_read, watch);
}

/* ---- before the allocation is set up ----------------------------------------------- */
static void secret_prefetch_on_read(struct secrets_hook *read, const char *reason)
{
    struct task_runner *task = read->task;
    hook_prefetch_cb *cb = read->watch->on_prefetch;
    void *arg = read->watch->arg;
    struct nm_error error = { 0 };

    read->watch->read = NULL;
    secret_watch_free(nm_take(&task->changes.secret_recovery));
    if (reason) {
        nm_fail(&error, -EIO,
                "failed to fetch secret \"%s\": %s; if the secret appears only after "
                "the old task stops, set update.prefetch = false",
                secrets_current(read)->name, reason);
    } else {
        task_set_secrets(task, read->arena, &read->found);
    }
    cb(reason ? &error : NULL, arg);
}

void hook_secrets_prefetch(struct task_runner *task, hook_prefetch_cb *cb, void *arg)
{
    struct secret_watch *watch = nm_alloc(sizeof *watch);

    assert(!task->changes.secret_recovery);
    *watch = (struct secret_watch){ .task = task, .on_prefetch = cb, .arg = arg };
    task->changes.secret_recovery = watch;
    env_timer(task->alloc->client->env, &watch->timer, 0, secret_recovery_read, watch);
}

/* ---- available providers ----------------------------------------------------------- */
struct secrets_probe {
    struct client *client;
    char *name;
};

static void secret_program_on_probed(const struct launcher_answer *answer, void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct secrets_probe *probe = arg;
    struct nm_value *value = secrets_parse_output(answer, arena);

    if (value && nm_streq(nm_value_get_str(value, "type", ""), "secrets")) {
        _cleanup_free_ char *key = nm_asprintf("plugins.secrets.%s.version", probe->name);

        nm_map_set(probe->client->arena, &probe->client->secret_providers, key,
                   nm_value_get_str(value, "version", "0"));
        node_schedule_register(probe->client);
    } else if (!probe->client->stopping) {
        const char *reason = "its fingerprint does not contain the type \"secrets\"";

        if (answer->code < 0)
            reason = answer->error;
        else if (answer->n && answer->status == PROGRAM_NOT_STARTED)
            reason = nm_arena_strn(arena, answer->data, answer->n);
        log_warn(CLIENT_LOG, "a secrets provider program is ignored", "name", probe->name,
                 "reason", reason, NULL);
    }
    client_unref(probe->client);
    free(probe->name);
    free(probe);
}

static void secret_program_probe(const char *name, void *arg)
{
    static const char *const env[] = {
        "PATH=/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin", "CPI_OPERATION=fingerprint",
        NULL
    };
    struct client *client = arg;
    _cleanup_free_ char *path =
        nm_asprintf("%s/secrets/%s", client->o.common_plugin_dir, name);
    const char *const argv[] = { path, "fingerprint", NULL };
    struct launcher_run run = { .argv = argv,
                                .env = env,
                                .timeout_ns = FINGERPRINT_TIME };
    struct secrets_probe *probe = nm_alloc(sizeof *probe);

    *probe = (struct secrets_probe){ client, nm_strdup(name) };
    run.user = secret_program_option(client, name, "user", LAUNCHER_NOBODY);
    client_ref(client);
    launcher_run(client->launcher, &run, secret_program_on_probed, probe);
}

void secret_providers_probe(struct client *client)
{
    _cleanup_free_ char *dir =
        nm_asprintf("%s/secrets", nm_s(client->o.common_plugin_dir));
    struct dirent *entry;
    DIR *list;

    nm_map_set(client->arena, &client->secret_providers, "plugins.secrets.nomad.version",
               SECRETS_VERSION);
    nm_map_set(client->arena, &client->secret_providers, "plugins.secrets.vault.version",
               SECRETS_VERSION);
    secret_plugins_discover(client);
    list = nm_empty(client->o.common_plugin_dir) ? NULL : opendir(dir);
    while (list && (entry = readdir(list)) != NULL)
        if (entry->d_name[0] != '.' &&
            !jobspec_secret_provider_is_built_in(entry->d_name))
            secret_program_probe(entry->d_name, client);
    if (list)
        closedir(list);
}
