/* SPDX-License-Identifier: Apache-2.0 */
/* Reads a value from a secrets plugin, and keeps it current:
 *
 *     request -> value with a lease: renew it at two thirds, until the plugin shortens it
 *        ^         `-> value without: request it again at its end, or every few minutes
 *        `-------------------------------------'
 *
 * If the plugin does not answer, the last value stays valid, and the request is retried.
 */
#include "base/backoff.h"
#include "client/secrets/secret_plugins.h"
#include "client/secrets/secret_store.h"
#include "client/state/share.h"
#include "client/task/task.h"
#include "plugin/facts.h"
#include "jobspec/jobspec.h"

#define VAULT_BLOCK "vault" /* the block of a task that asks for a token */
#define RETRY_MIN (250 * NM_MILLISECOND)
#define RETRY_MAX NM_MINUTE
/* consecutive failures after which the plugin counts as unhealthy */
#define UNHEALTHY_FAILURES 3
#define REFRESH_MIN NM_SECOND
/* time for which a task may still use the previous value */
#define OLD_LEASE_TIME (30 * NM_SECOND)
/* retry interval for revoking the previous lease */
#define OLD_LEASE_RETRY (10 * NM_SECOND)

struct store_watch {
    struct task_runner *task;
    char *key;
    store_cb *cb;
    void *arg;
    struct secret_call *call, *old_call;
    struct share_ticket ticket; /* for a read; renewals must not wait */
    struct nm_timer timer, old_timer;
    char *revision, *lease, *old_lease;
    int64_t first_ns; /* duration of the lease when it was new */
    bool renewable;
    bool revoke_refused; /* the agent has logged that previous leases cannot be revoked */
    char *failed_plugin; /* the plugin that this watch reported as unhealthy, or NULL */
    unsigned failures;
};

/* ---- plugin and session ------------------------------------------------------------ */

static int store_fail_unknown(struct plugins *all, const char *name,
                              struct nm_error *reterr)
{
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };
    struct plugin_info info;

    for (size_t i = 0; plugins_info(all, i, &info); i++)
        if (info.kind == NOMAD_SECRETS && nm_empty(info.error))
            nm_buf_printf(&buffer, "%s%s", buffer.n ? ", " : "", info.name);
    return nm_fail(reterr, -ENODEV, "this node has no secret store \"%s\"; it has: %s",
                   name, buffer.n ? nm_buf_cstr(&buffer) : "none");
}

/* Returns true if the text before the colon is the name of a plugin. Vault's own paths
 * may contain a colon, too: after a slash, or in the name of a mount. */
static bool path_names_store(const struct task_runner *task, const char *path,
                             const char *colon)
{
    return colon && !memchr(path, '/', (size_t)(colon - path)) &&
           (!task->task->vault || !strchr(colon, '/'));
}

struct plugin *store_find_for_block(struct plugins *plugins)
{
    return plugins_find_for_block(plugins, NOMAD_SECRETS, FACT_JOB_BLOCK, VAULT_BLOCK);
}

/* Returns the plugin that `path` names, and sets *ret_path to the path within that
 * plugin. Returns NULL and sets the error if there is no such plugin. */
static struct plugin *store_find(const struct task_runner *task, const char *path,
                                 const char **ret_path, struct nm_error *reterr)
{
    struct client *client = task->alloc->client;
    const char *colon = strchr(path, ':');
    _cleanup_free_ char *name =
        colon ? nm_asprintf("%.*s", (int)(colon - path), path) : NULL;
    struct plugin *plugin =
        name ? plugins_find(client->plugins, NOMAD_SECRETS, name) : NULL;

    *ret_path = plugin ? colon + 1 : path;
    if (!plugin && path_names_store(task, path, colon)) {
        store_fail_unknown(client->plugins, name, reterr);
        return NULL;
    }
    if (!plugin && jobspec_task_get_secret_provider(task->task)) {
        plugin = plugins_find(client->plugins, NOMAD_SECRETS,
                              jobspec_task_get_secret_provider(task->task));
        if (!plugin)
            store_fail_unknown(client->plugins,
                               jobspec_task_get_secret_provider(task->task), reterr);
        return plugin;
    }
    if (!plugin)
        plugin = store_find_for_block(client->plugins);
    if (!plugin) /* not -ENOENT, which means that a secret does not exist yet */
        nm_fail(reterr, -ENODEV, "no plugin of this node serves the vault block");
    return plugin;
}

int store_check_path(const struct task_runner *task, const char *path,
                     struct nm_error *reterr)
{
    const struct plugin *plugin;

    if (task->task->vault)
        return 0;
    plugin = store_find(task, path, &path, reterr);
    if (!plugin)
        return reterr->code;
    if (plugin != store_find_for_block(task->alloc->client->plugins))
        return 0;
    return nm_fail(reterr, -EACCES,
                   "the task has no " VAULT_BLOCK " block; add one, or begin the path "
                   "with the name of another store and a colon");
}

/* Returns the role that the metadata key "<store>_role" names, such as meta {
 * azure_keyvault_role = "..." }, or NULL. Searches the task, then the group, then the
 * job. */
static const char *store_find_role(const struct task_runner *task, const char *store)
{
    const nomad_map *from[] = { &task->task->meta, &task->alloc->tg->meta,
                                &task->alloc->alloc->job->meta };
    _cleanup_free_ char *key = nm_asprintf("%s_role", store);
    const char *value = NULL;

    for (size_t i = 0; !value && i < NM_COUNT(from); i++)
        value = nm_map_value(from[i], key);
    return value;
}

int store_session(const struct task_runner *task, const struct plugin *plugin,
                  struct secret_session *ret, struct nm_error *reterr)
{
    const struct nm_vault *m = task->task->vault;
    bool vault = plugin == store_find_for_block(task->alloc->client->plugins);

    if (!vault && plugin_has_fact(plugin, FACT_JOB_BLOCK, VAULT_BLOCK))
        return nm_fail(reterr, -EACCES,
                       "the task has no token for plugin \"%s\", because another plugin "
                       "serves its block " VAULT_BLOCK,
                       plugin_name(plugin));
    *ret = (struct secret_session){
        .cluster = vault && m ? m->cluster : "default",
        .ns = vault && m ? m->namespace : "",
        .credential = vault ? task->hooks->get_store_credential(task) : NULL,
        .alloc_id = task->alloc->id,
        .task = task->task->name,
        .job_id = task->alloc->alloc->job_id,
        .job_ns = task->alloc->alloc->namespace,
        .identity = alloc_token(task->alloc, task->task->name, plugin_name(plugin)),
        .role = store_find_role(task, plugin_name(plugin)),
    };
    if (vault && !ret->credential)
        return nm_fail(reterr, -EACCES, "%s",
                       m ? "the task has no token for its vault block"
                         : "the task has no vault block");
    return 0;
}

/* Returns the plugin of a watch, its path in arena `arena`, and the parameters after the
 * path. */
static struct plugin *store_watch_plugin(const struct store_watch *watch,
                                         struct nm_arena *arena, const char **ret_path,
                                         char **ret_rest, struct nm_error *reterr)
{
    *ret_rest = nm_arena_str(arena, watch->key + 2);
    return store_find(watch->task, strsep(ret_rest, "\n"), ret_path, reterr);
}

char *store_format_path(const char *key)
{
    return nm_asprintf("%.*s", (int)strcspn(key + 2, "\n"), key + 2);
}

const char *store_find_replacement(const struct task_runner *task, const char *key)
{
    _cleanup_free_ char *whole = store_format_path(key);
    const char *path;

    if (!store_find(task, whole, &path, NM_UNREAD) || path != whole)
        return NULL;
    return jobspec_task_get_secret_provider(task->task);
}

static void string_replace(char **to, const char *text)
{
    free(*to);
    *to = nm_strdup(nm_s(text));
}

/* ---- revoking leases --------------------------------------------------------------- */

static void store_on_revoked(const struct nm_error *error,
                             const struct secret_answer *answer, void *arg)
{
    (void)answer;
    (void)arg;
    /* Ignore -EACCES: a lease that the task is not allowed to revoke ends with the task's
     * token, or expires. */
    if (error && error->code != -ECANCELED && error->code != -EACCES)
        log_warn(CLIENT_LOG, "a lease of a secret was not revoked", "reason", error->what,
                 NULL);
}

static void store_revoke_lease(struct store_watch *watch, char *lease_take)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *path;
    char *rest;
    struct plugin *plugin =
        nm_empty(lease_take) ? NULL
                             : store_watch_plugin(watch, arena, &path, &rest, NM_UNREAD);
    struct secret_session session;

    /* If the task has no token any more, the task has terminated, and its leases were
     * revoked with the token. */
    if (plugin && store_session(watch->task, plugin, &session, NM_UNREAD) == 0)
        plugin_secret_revoke(plugin, &session, lease_take, store_on_revoked, NULL);
    free(lease_take);
}

static bool error_is_temporary(const struct nm_error *error)
{
    return error->code == -EAGAIN || error->code == -ETIMEDOUT || error->code == -EPIPE;
}

/* Replaces one member of the saved value. */
static void store_save_member(struct store_watch *watch, const char *name,
                              struct nm_arena *arena, struct nm_value *value)
{
    const struct nm_value *old = store_memory_find(watch->task, watch->key);
    struct nm_value *m = old ? nm_value_copy(arena, old) : NULL;

    if (!m)
        return;
    nm_value_put(arena, m, name, value);
    store_memory_set(watch->task, watch->key, m);
}

static void store_revoke_old_lease(void *arg);

/* Handles the result of revoking the previous lease. Retries until the plugin has
 * answered, even after a restart of the agent, because the previous password stays valid
 * until then. */
static void store_on_old_lease_revoked(const struct nm_error *error,
                                       const struct secret_answer *answer, void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct store_watch *watch = arg;
    _cleanup_free_ char *path = store_format_path(watch->key);

    watch->old_call = NULL;
    if (error && error_is_temporary(error)) {
        env_timer(watch->task->alloc->client->env, &watch->old_timer, OLD_LEASE_RETRY,
                  store_revoke_old_lease, watch);
        return;
    }
    store_on_revoked(error, answer, NULL);
    if (error && error->code == -EACCES && !watch->revoke_refused)
        log_info(
            CLIENT_LOG,
            "a replaced secret could not be revoked and stays valid until it expires",
            "alloc_id", watch->task->alloc->id, "what", path, "reason", error->what,
            NULL);
    watch->revoke_refused |= error && error->code == -EACCES;
    free(nm_take(&watch->old_lease));
    store_save_member(watch, "Old", arena, nm_value_str(arena, ""));
}

static void store_revoke_old_lease(void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct store_watch *watch = arg;
    struct secret_session session;
    const char *path;
    char *rest;
    struct plugin *plugin = store_watch_plugin(watch, arena, &path, &rest, NM_UNREAD);

    if (plugin && store_session(watch->task, plugin, &session, NM_UNREAD) == 0)
        watch->old_call = plugin_secret_revoke(plugin, &session, watch->old_lease,
                                               store_on_old_lease_revoked, watch);
}

/* ---- requests ---------------------------------------------------------------------- */

static void store_request_value(void *arg);
static void store_renew_lease(void *arg);

static void store_schedule(struct store_watch *watch, int64_t ns, void (*fn)(void *arg))
{
    env_timer(watch->task->alloc->client->env, &watch->timer, NM_MAX(ns, REFRESH_MIN), fn,
              watch);
}

/* Reports the health of plugins that do not report it themselves. Adds one node event
 * when requests start to fail, and one when they succeed again. */
static void store_report_health(struct store_watch *watch, const struct nm_error *error)
{
    static const nomad_map none;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *path;
    char *rest;
    struct plugin *plugin = store_watch_plugin(watch, arena, &path, &rest, NM_UNREAD);

    if (!plugin || plugin_secret_has_fingerprint(plugin) ||
        (watch->failed_plugin != NULL) == (error != NULL))
        return;
    string_replace(&watch->failed_plugin, error ? plugin_name(plugin) : NULL);
    secret_store_update(watch->task->alloc->client, plugin, &none,
                        error ? NOMAD_UNHEALTHY : NOMAD_HEALTHY,
                        error ? error->what : "");
}

/* Withdraws the report of a watch that ends, because it cannot report the recovery. The
 * next report of another watch then adds an event. */
static void store_withdraw_health(struct store_watch *watch)
{
    struct client *client = watch->task->alloc->client;
    _cleanup_free_ char *name = nm_take(&watch->failed_plugin);

    if (name && nm_streq(nm_map_value(&client->store_health, name), "unhealthy"))
        nm_map_set(client->arena, &client->store_health, name, "unknown");
}

static void store_on_failure(struct store_watch *watch, const struct nm_error *error)
{
    int64_t pause = nm_backoff_pause(watch->failures++, RETRY_MIN, RETRY_MAX);

    share_release(&watch->ticket);
    string_replace(&watch->revision,
                   NULL); /* the next answer then includes and confirms the value */
    if (watch->failures >= UNHEALTHY_FAILURES && error_is_temporary(error))
        store_report_health(watch, error);

    env_timer(watch->task->alloc->client->env, &watch->timer, pause, store_request_value,
              watch);
    watch->cb(error->code == -ENOENT ? NULL : error, NULL, NULL, watch->arg);
}

/* Schedules the renewal of the lease, or the next request. */
static void store_schedule_next(struct store_watch *watch,
                                const struct secret_answer *answer)
{
    int64_t refresh = watch->task->alloc->client->o.secret_refresh_ns;
    int64_t ns = answer->lease_ns > 0 ? answer->lease_ns : refresh;

    if (!nm_empty(watch->lease) && watch->renewable) {
        /* A plugin that shortens a lease will not extend it again. Request a new value
         * before the lease expires. */
        if (ns < watch->first_ns / 10 * 9)
            store_schedule(watch, ns / 2, store_request_value);
        else
            store_schedule(watch, ns / 3 * 2, store_renew_lease);
        return;
    }
    if (nm_empty(watch->lease) && watch->key[0] != 'w')
        ns = NM_MIN(ns, refresh);
    store_schedule(watch, ns / 20 * 17, store_request_value);
}

/* Saves a leased value for the next run of the agent, because a new request would return
 * a different password. */
static void store_save_value(struct store_watch *watch,
                             const struct secret_answer *answer,
                             const struct nm_value *value)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_value *m = nm_value_map(arena);

    if (nm_empty(answer->lease) && watch->key[0] != 'w')
        return;
    nm_value_put(arena, m, "Value", nm_value_copy(arena, value));
    nm_value_put(arena, m, "Lease", nm_value_str(arena, answer->lease));
    nm_value_put(arena, m, "Old", nm_value_str(arena, nm_s(watch->old_lease)));
    nm_value_put(arena, m, "First", nm_value_int(arena, watch->first_ns));
    nm_value_put(
        arena, m, "Until",
        nm_value_int(arena, env_now(watch->task->alloc->client->env) + answer->lease_ns));
    nm_value_put(arena, m, "Renewable", nm_value_bool(arena, answer->renewable));
    store_memory_set(watch->task, watch->key, m);
}

/* Saves the new expiration time of a renewed lease. */
static void store_save_expiration(struct store_watch *watch, int64_t lease_ns)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    store_save_member(
        watch, "Until", arena,
        nm_value_int(arena, env_now(watch->task->alloc->client->env) + lease_ns));
}

static struct nm_value *store_decode_value(struct store_watch *watch,
                                           const struct secret_answer *answer,
                                           struct nm_arena *arena,
                                           struct nm_error *reterr)
{
    struct nm_value *data, *value;

    if (nm_value_from_json(arena, answer->json, answer->n, &data, reterr) < 0)
        return NULL;
    if (watch->key[0] == 'l')
        return data;
    value = nm_value_map(arena);
    nm_value_put(arena, value, "Data", data);
    if (store_find_replacement(watch->task, watch->key))
        nm_value_put(arena, value, "Plain", nm_value_bool(arena, true));
    nm_value_put(arena, value, "LeaseID", nm_value_str(arena, answer->lease));
    nm_value_put(arena, value, "LeaseDuration",
                 nm_value_int(arena, answer->lease_ns / NM_SECOND));
    nm_value_put(arena, value, "Renewable", nm_value_bool(arena, answer->renewable));
    return value;
}

static void store_set_lease(struct store_watch *watch, const struct secret_answer *answer)
{
    if (watch->old_call)
        secret_call_cancel(nm_take(&watch->old_call));
    if (watch->old_lease) /* two changes within OLD_LEASE_TIME */
        store_revoke_lease(watch, nm_take(&watch->old_lease));
    if (!nm_empty(watch->lease)) {
        watch->old_lease = nm_take(&watch->lease);
        env_timer(watch->task->alloc->client->env, &watch->old_timer, OLD_LEASE_TIME,
                  store_revoke_old_lease, watch);
    }
    string_replace(&watch->lease, answer->lease);
    string_replace(&watch->revision, answer->mark);
    watch->first_ns = answer->lease_ns;
    watch->renewable = answer->renewable;
}

static void store_on_answer(const struct nm_error *error,
                            const struct secret_answer *answer, void *arg)
{
    struct store_watch *watch = arg;
    struct nm_error err = { 0 };
    struct nm_arena *arena;
    struct nm_value *value;

    watch->call = NULL;
    if (error) {
        store_on_failure(watch, error);
        return;
    }
    share_release(&watch->ticket);
    store_report_health(watch, NULL);
    if (!answer->n) { /* unchanged */
        watch->failures = 0;
        store_schedule_next(watch, answer);
        return;
    }
    arena = nm_arena_new();
    value = store_decode_value(watch, answer, arena, &err);
    if (!value) {
        nm_arena_free(arena);
        store_on_failure(watch, &err);
        return;
    }
    watch->failures = 0;
    store_set_lease(watch, answer);
    store_schedule_next(watch, answer);
    store_save_value(watch, answer, value);
    watch->cb(NULL, arena, value, watch->arg);
}

static void store_on_renewed(const struct nm_error *error,
                             const struct secret_answer *answer, void *arg)
{
    struct store_watch *watch = arg;

    watch->call = NULL;
    if (error) {
        store_request_value(
            watch); /* the lease has ended, or its state is unknown: get a new value */
        return;
    }
    store_schedule_next(watch, answer);
    store_save_expiration(watch, answer->lease_ns);
}

static void store_renew_lease(void *arg)
{
    struct store_watch *watch = arg;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_error error = { 0 };
    const char *path;
    char *rest;
    struct plugin *plugin = store_watch_plugin(watch, arena, &path, &rest, &error);
    struct secret_session session;

    if (!plugin || store_session(watch->task, plugin, &session, &error) < 0) {
        store_on_failure(watch, &error);
        return;
    }
    watch->call =
        plugin_secret_renew(plugin, &session, watch->lease, store_on_renewed, watch);
}

static void store_send_request(void *arg)
{
    static const uint32_t verbs[] = { ['r'] = NOMAD_SECRETS_READ,
                                      ['w'] = NOMAD_SECRETS_WRITE,
                                      ['l'] = NOMAD_SECRETS_LIST };
    struct store_watch *watch = arg;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct secret_question question = { .verb = verbs[(unsigned char)watch->key[0]],
                                        .have = watch->revision };
    struct nm_error error = { 0 };
    char *rest;
    struct plugin *plugin =
        store_watch_plugin(watch, arena, &question.path, &rest, &error);
    struct secret_session session;

    if (!plugin || store_session(watch->task, plugin, &session, &error) < 0) {
        store_on_failure(watch, &error);
        return;
    }
    question.plain = store_find_replacement(watch->task, watch->key) != NULL;
    if (question.plain &&
        (question.verb != NOMAD_SECRETS_READ || strchr(question.path, '?'))) {
        nm_fail(&error, -ENOTSUP,
                "the default store \"%s\" only reads the newest version of a secret: "
                "begin the path with the name of a store and a colon",
                plugin_name(plugin));
        store_on_failure(watch, &error);
        return;
    }
    if (question.plain)
        nm_map_set(arena, &question.parameters, NOMAD_SECRETS_FOREIGN_PATH, "true");
    for (char *pair; (pair = strsep(&rest, "\n"));) {
        char *key = strsep(&pair, "=");

        nm_map_add(arena, &question.parameters, key, nm_s(pair));
    }
    nm_map_normalize(&question.parameters, NOMAD_MAP);
    watch->call = plugin_secret_ask(plugin, &session, &question, store_on_answer, watch);
}

void store_take_turn(struct task_runner *task, const struct plugin *plugin,
                     struct share_ticket *ticket)
{
    const char *namespace = nm_s(task->alloc->alloc->namespace);
    _cleanup_free_ char *name = NULL;
    struct secret_session session;

    /* A login has no session yet, and its store is that of the vault block. */
    if (plugin && store_session(task, plugin, &session, NM_UNREAD) < 0)
        session.cluster = task->task->vault ? task->task->vault->cluster : NULL;
    if (plugin)
        name = nm_asprintf("%s (%s %s)", namespace, plugin_name(plugin),
                           nm_s(session.cluster));
    ticket->kind = SHARE_SECRET_READ;
    if (share_acquire(task->alloc->client, name ? name : namespace, ticket))
        ticket->on_granted(ticket->arg);
}

void store_cancel_turn(struct secret_call *call, struct share_ticket *ticket)
{
    if (call)
        secret_call_abandon(call, share_end_abandoned, share_abandon(ticket));
    share_release(ticket);
}

static void store_request_value(void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct store_watch *watch = arg;
    const char *path;
    char *rest;
    struct plugin *plugin = store_watch_plugin(watch, arena, &path, &rest, NM_UNREAD);

    watch->ticket = (struct share_ticket){ .bytes = strlen(watch->key),
                                           .on_granted = store_send_request,
                                           .arg = watch };
    store_take_turn(watch->task, plugin, &watch->ticket);
}

/* ---- start and end ----------------------------------------------------------------- */

/* Uses the value that an earlier run of the agent saved, if its lease is valid. Otherwise
 * requests one. */
static void store_start(void *arg)
{
    struct store_watch *watch = arg;
    const struct nm_value *value = store_memory_find(watch->task, watch->key), *renewable;
    int64_t remaining = value ? nm_value_get_int(value, "Until", 0) -
                                    env_now(watch->task->alloc->client->env)
                              : 0;
    struct secret_answer answer = { .lease_ns = remaining };
    struct nm_arena *arena;

    if (remaining <= 0 || !nm_value_get(value, "Value")) {
        store_request_value(watch);
        return;
    }
    renewable = nm_value_get(value, "Renewable");
    string_replace(&watch->lease, nm_value_get_str(value, "Lease", ""));
    if (*nm_value_get_str(value, "Old", "")) {
        string_replace(&watch->old_lease, nm_value_get_str(value, "Old", ""));
        env_timer(watch->task->alloc->client->env, &watch->old_timer, OLD_LEASE_TIME,
                  store_revoke_old_lease, watch);
    }
    watch->first_ns = nm_value_get_int(value, "First", remaining);
    watch->renewable = renewable && renewable->type == NM_BOOL && renewable->b;
    store_schedule_next(watch, &answer);
    arena = nm_arena_new();
    watch->cb(NULL, arena, nm_value_copy(arena, nm_value_get(value, "Value")),
              watch->arg);
}

struct store_watch *store_watch(struct task_runner *task, const char *key, store_cb *cb,
                                void *arg)
{
    struct store_watch *watch = nm_alloc(sizeof *watch);

    assert(strchr("rwl", key[0]) && key[1] == '\n');
    *watch =
        (struct store_watch){ .task = task, .key = nm_strdup(key), .cb = cb, .arg = arg };
    env_timer(task->alloc->client->env, &watch->timer, 0, store_start, watch);
    return watch;
}

void store_watch_restart(struct store_watch *watch)
{
    store_cancel_turn(nm_take(&watch->call), &watch->ticket);
    env_timer(watch->task->alloc->client->env, &watch->timer, 0, store_request_value,
              watch);
}

void store_watch_free(struct store_watch *watch, bool revoke)
{
    env_timer_cancel(watch->task->alloc->client->env, &watch->timer);
    env_timer_cancel(watch->task->alloc->client->env, &watch->old_timer);
    store_cancel_turn(watch->call, &watch->ticket);
    if (watch->old_call)
        secret_call_cancel(watch->old_call);
    if (revoke) {
        if (!nm_empty(watch->lease))
            store_memory_set(watch->task, watch->key, NULL);
        store_revoke_lease(watch, nm_take(&watch->lease));
        store_revoke_lease(watch, nm_take(&watch->old_lease));
    }
    store_withdraw_health(watch);
    free(watch->lease);
    free(watch->old_lease);
    free(watch->revision);
    free(watch->key);
    free(watch);
}

void store_revoke_saved(struct task_runner *task, const char *key)
{
    const struct nm_value *saved = store_memory_find(task, key);
    struct store_watch *watch;

    if (!saved)
        return;
    watch = nm_alloc(sizeof *watch);
    *watch = (struct store_watch){ .task = task, .key = nm_strdup(key) };
    string_replace(&watch->lease, nm_value_get_str(saved, "Lease", ""));
    string_replace(&watch->old_lease, nm_value_get_str(saved, "Old", ""));
    store_watch_free(watch, true);
}

/* The other saved keys belong to logins, and to the values of secret blocks. */
static bool key_is_of_watch(const char *key)
{
    return key[0] && key[1] == '\n';
}

void store_revoke_all_saved(struct task_runner *task)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_strings keys = store_memory_list(task, arena);

    for (uint32_t i = 0; i < keys.n; i++)
        if (key_is_of_watch(keys.v[i]))
            store_revoke_saved(task, keys.v[i]);
}

void store_forget_leases(struct task_runner *task, const struct plugin *plugin)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_strings keys = store_memory_list(task, arena);

    for (uint32_t i = 0; i < keys.n; i++) {
        const struct nm_value *saved = store_memory_find(task, keys.v[i]);
        struct store_watch watch = { .task = task,
                                     .key = nm_arena_str(arena, keys.v[i]) };
        const char *path;
        char *rest;

        if (saved && key_is_of_watch(watch.key) &&
            *nm_value_get_str(saved, "Lease", "") &&
            store_watch_plugin(&watch, arena, &path, &rest, NM_UNREAD) == plugin)
            store_memory_set(task, watch.key, NULL);
    }
}
