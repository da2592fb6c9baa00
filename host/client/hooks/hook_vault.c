/* SPDX-License-Identifier: Apache-2.0 */
/* Provides a token for a task with a vault block, from the plugin that claims this block
 * with its fact `job_block`. The token is valid as long as the task runs:
 *
 *   1. The hook logs in with the identity "vault_<cluster>".
 *   2. It writes the token to secrets/vault_token. The plugin names its variables.
 *   3. At half of its lease, the token is renewed. If Vault does not know it any more,
 *      the client logs in again.
 *   4. When the task ends, the token is revoked.
 *
 * If Vault does not answer, a running task keeps its token, and the renewal is retried
 * until the token expires. After a new token, change_mode decides whether the task is
 * restarted or signaled. */
#include "base/backoff.h"
#include "client/hooks/hooks.h"
#include "client/secrets/secret_store.h"
#include "client/state/redact.h"
#include "client/template/template_hook.h"

#define RETRY_MIN (250 * NM_MILLISECOND)
#define RETRY_MAX (10 * NM_SECOND)
#define RENEW_MIN NM_SECOND

struct store_login {
    struct task_runner *task;
    char *token;                /* NULL: none yet */
    int64_t lease_ns, until_ns; /* until_ns: wall clock; 0: it does not expire */
    bool renewable;
    bool hook;             /* the start of the task waits for the token */
    bool writing;          /* the token's file is being written */
    bool is_new;           /* the templates do not use this token yet */
    bool failure_reported; /* a task event has reported that Vault does not answer */
    unsigned failures;
    struct secret_call *call;
    struct share_ticket ticket; /* for a login; renewals must not wait */
    struct nm_timer timer;
    hook_prefetch_cb *on_prefetch; /* NULL unless the token serves only for downloads */
    void *arg;
};

static void login_start(void *arg);
static void login_renew(void *arg);
static void login_save(struct store_login *login);

static void login_free(struct store_login *login)
{
    store_cancel_turn(login->call, &login->ticket);
    env_timer_cancel(login->task->alloc->client->env, &login->timer);
    if (login->token)
        nm_wipe(login->token, strlen(login->token));
    free(login->token);
    free(login);
}

const char *task_vault_token(const struct task_runner *task)
{
    const struct store_login *login = task->hook_data[HOOK_vault];

    return login && task->task->vault ? login->token : NULL;
}

static struct plugin *login_plugin(const struct store_login *login)
{
    return store_find_for_block(login->task->alloc->client->plugins);
}

/* ---- notification of the task ------------------------------------------------------ */

/* Continues after the token was written to its file. */
static void login_on_token_written(struct task_runner *task, const struct nm_error *error)
{
    struct store_login *login = task->hook_data[HOOK_vault];

    if (!login)
        return; /* the task has ended meanwhile */
    login->writing = false;
    if (login->is_new) {
        login->is_new = false;
        template_repeat_secrets(task);
        hook_template_expire(task); /* templates can read VAULT_TOKEN */
    }
    if (login->hook) {
        login->hook = false;
        task_runner_hook_end(task, error);
        return;
    }
    task_notify(task, task->task->vault->change_mode, task->task->vault->change_signal,
                "Vault: new Vault token acquired");
}

static void login_write_token(struct store_login *login)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct task_runner *task = login->task;
    struct nm_error error = { 0 };
    const char *rel;

    if (task->task->vault->disable_file) {
        login_on_token_written(task, NULL);
        return;
    }
    rel = hook_path(task, task_runner_env(task, arena), arena, "secrets/vault_token",
                    true, &error);
    if (!rel) {
        login_on_token_written(task, &error);
        return;
    }
    login->writing = true;
    hook_write_secret(task, rel, login->token, login_on_token_written);
}

/* ---- timer ------------------------------------------------------------------------- */

static void login_schedule(struct store_login *login, int64_t ns, void (*fn)(void *arg))
{
    env_timer(login->task->alloc->client->env, &login->timer, ns, fn, login);
}

static void login_retry(struct store_login *login, const struct nm_error *error,
                        void (*fn)(void *arg))
{
    int64_t pause = nm_backoff_pause(login->failures++, RETRY_MIN, RETRY_MAX);

    if (!login->failure_reported && login->failures > 2) {
        _cleanup_free_ char *text = nm_asprintf(
            "The secret store does not respond; the request is retried: %s", error->what);

        login->failure_reported = true;
        task_runner_message(login->task, "Vault", text);
    }
    login_schedule(login, pause, fn);
}

static void login_set_lease(struct store_login *login, const struct secret_answer *answer)
{
    int64_t now = env_now(login->task->alloc->client->env);

    login->failures = 0;
    login->failure_reported = false;
    login->lease_ns = answer->lease_ns;
    login->until_ns = answer->lease_ns ? now + answer->lease_ns : 0;
    login->renewable = answer->renewable;
    if (answer->lease_ns && !login->task->task->vault->allow_token_expiration)
        login_schedule(login, NM_MAX(answer->lease_ns / 2, RENEW_MIN),
                       login->renewable ? login_renew : login_start);
}

/* ---- renewal ----------------------------------------------------------------------- */

static void login_on_renewed(const struct nm_error *error,
                             const struct secret_answer *answer, void *arg)
{
    struct store_login *login = arg;

    login->call = NULL;
    if (!error) {
        login_set_lease(login, answer);
        login_save(login);
        return;
    }
    if (!login->failures) /* once, not for each attempt */
        task_log(NM_LOG_WARN, login->task, "a token of the secret store was not renewed",
                 error->what);
    if (error->code == -EKEYEXPIRED ||
        (login->until_ns && env_now(login->task->alloc->client->env) > login->until_ns))
        login_start(login);
    else
        login_retry(login, error, login_renew);
}

static void login_renew(void *arg)
{
    struct store_login *login = arg;
    struct plugin *plugin = login_plugin(login);
    struct nm_error error = { 0 };
    struct secret_session session;

    if (!plugin) {
        login_schedule(login, RETRY_MAX,
                       login_renew); /* a reload can add the plugin again */
        return;
    }
    if (store_session(login->task, plugin, &session, &error) < 0)
        return;
    login->call = plugin_secret_renew(plugin, &session, "", login_on_renewed, login);
}

/* ---- login ------------------------------------------------------------------------- */

static void login_on_failed(struct store_login *login, const struct nm_error *error,
                            const char *identity)
{
    struct task_runner *task = login->task;
    struct nm_error err = { 0 };

    nm_fail(&err, error->code,
            "failed to derive Vault token for identity %s: failed to login with JWT: %s",
            identity, error->what);
    if (login->on_prefetch) {
        login->on_prefetch(&err, login->arg);
        return;
    }
    if (!login->hook) { /* the task runs, its token may be valid, and a retry may succeed
                         */
        login_retry(login, error, login_start);
        return;
    }
    task->hook_data[HOOK_vault] = NULL;
    login_free(login);
    task_runner_hook_end(task, &err);
}

static void login_on_answer(const struct nm_error *error,
                            const struct secret_answer *answer, void *arg)
{
    struct store_login *login = arg;
    char identity[160];

    share_release(&login->ticket);
    login->call = NULL;
    if (error && (error->code == -EAGAIN || error->code == -EPIPE)) {
        login_retry(login, error, login_start);
        return;
    }
    if (error) {
        snprintf(identity, sizeof identity, "vault_%s",
                 login->task->task->vault->cluster);
        login_on_failed(login, error, identity);
        return;
    }
    if (login->token)
        nm_wipe(login->token, strlen(login->token));
    free(login->token);
    login->token = nm_strdup(answer->credential);
    if (login->on_prefetch) {
        login->on_prefetch(NULL, login->arg);
        return;
    }
    login->is_new = true;
    store_forget_leases(login->task, login_plugin(login));
    login_set_lease(login, answer);
    login_save(login);
    login_write_token(login);
}

static void login_send(void *arg)
{
    struct store_login *login = arg;
    struct task_runner *task = login->task;
    const struct nm_vault *vault = task->task->vault;
    struct plugin *plugin = login_plugin(login);
    struct secret_session session = {
        .cluster = vault->cluster,
        .ns = vault->namespace,
        .alloc_id = task->alloc->id,
        .task = task->task->name,
        .job_id = task->alloc->alloc->job_id,
        .job_ns = task->alloc->alloc->namespace,
    };
    struct nm_error error = { 0 };
    char identity[160];
    const char *jwt;

    snprintf(identity, sizeof identity, "vault_%s", vault->cluster);
    jwt = alloc_token(task->alloc, task->task->name, identity);
    if (!plugin || !jwt) {
        nm_fail(&error, NM_EINVALID, "%s",
                plugin ? "the servers have not signed this identity"
                       : "no plugin of this node serves the vault block");
        share_release(&login->ticket);
        login_on_failed(login, &error, identity);
        return;
    }
    login->call =
        plugin_secret_login(plugin, &session, vault->role, jwt, login_on_answer, login);
}

static void login_start(void *arg)
{
    struct store_login *login = arg;

    if (login->ticket.share)
        return; /* The recovery of the task can have begun a login. */
    login->ticket = (struct share_ticket){ .on_granted = login_send,
                                           .arg = login,
                                           .is_urgent = login->token != NULL };
    store_take_turn(login->task, login_plugin(login), &login->ticket);
}

/* ---- saved state ------------------------------------------------------------------- */

static void login_save(struct store_login *login)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_value *value = nm_value_map(arena);

    nm_value_put(arena, value, "Token", nm_value_str(arena, login->token));
    nm_value_put(arena, value, "Lease", nm_value_int(arena, login->lease_ns));
    nm_value_put(arena, value, "Until", nm_value_int(arena, login->until_ns));
    nm_value_put(arena, value, "Renewable", nm_value_bool(arena, login->renewable));
    store_memory_set(login->task, "vault", value);
}

/* Loads the token that an earlier run of the agent saved. Returns false if there is none.
 */
static bool login_load(struct store_login *login, bool accept_expired)
{
    const struct nm_value *value = store_memory_find(login->task, "vault"), *renewable;
    int64_t now = env_now(login->task->alloc->client->env), remaining;

    if (!value || nm_empty(nm_value_get_str(value, "Token", "")))
        return false;
    login->until_ns = nm_value_get_int(value, "Until", 0);
    remaining = login->until_ns - now;
    if (login->until_ns && remaining <= 0 && !accept_expired)
        return false;
    renewable = nm_value_get(value, "Renewable");
    login->renewable = renewable && renewable->type == NM_BOOL && renewable->b;
    login->token = nm_strdup(nm_value_get_str(value, "Token", ""));
    login->lease_ns = nm_value_get_int(value, "Lease", 0);
    if (login->until_ns && !login->task->task->vault->allow_token_expiration)
        login_schedule(login, NM_MAX(remaining - login->lease_ns / 2, 0),
                       login->renewable ? login_renew : login_start);
    return true;
}

/* ---- hook -------------------------------------------------------------------------- */

static struct store_login *login_new(struct task_runner *task)
{
    struct store_login *login = nm_alloc(sizeof *login);

    login->task = task;
    task->hook_data[HOOK_vault] = login;
    return login;
}

/* Returns true if a start can use the token. With allow_token_expiration, nothing else
 * replaces an expired token, but secret blocks and templates can need a valid one. */
static bool login_is_usable(const struct store_login *login)
{
    const struct task_runner *task = login->task;

    return !task->task->vault->allow_token_expiration || !login->until_ns ||
           login->until_ns > env_now(task->alloc->client->env);
}

void hook_vault_start(struct task_runner *task)
{
    struct store_login *login = task->hook_data[HOOK_vault];

    if (!task->task->vault) {
        task_runner_hook_end(task, NULL);
        return;
    }
    login = login ? login : login_new(task);
    login->hook = true;
    if (login->writing)
        return; /* writing a renewed token; login_on_token_written() ends the hook */
    if ((login->token || login_load(login, false)) && login_is_usable(login)) {
        login_write_token(login); /* the token is valid; its file may be missing */
    } else if (!login->call) {    /* The recovery of the task can have begun a login. */
        env_timer_cancel(task->alloc->client->env, &login->timer);
        login_start(login);
    }
}

void hook_vault_prefetch(struct task_runner *task, hook_prefetch_cb *cb, void *arg)
{
    struct store_login *login;

    assert(task->task->vault && !task->hook_data[HOOK_vault]);
    login = login_new(task);
    login->on_prefetch = cb;
    login->arg = arg;
    login_schedule(login, 0, login_start);
}

void hook_vault_cancel(struct task_runner *task)
{
    struct store_login *login = task->hook_data[HOOK_vault];
    struct nm_error error = { 0 };

    if (!login || !login->hook || login->writing)
        return; /* a write in progress cannot be canceled */
    login->hook = false;
    task->hook_data[HOOK_vault] = NULL;
    login_free(login);
    nm_fail(&error, -ECANCELED, "the task is being stopped");
    task_runner_hook_end(task, &error);
}

/* Loads the saved token of a task that was started by an earlier run of the agent. */
void hook_vault_recovered(struct task_runner *task)
{
    struct store_login *login;

    if (!task->task->vault || task->hook_data[HOOK_vault])
        return;
    login = login_new(task);
    if (!login_load(login, task->task->vault->allow_token_expiration))
        login_start(login);
}

static void login_on_revoked(const struct nm_error *error,
                             const struct secret_answer *answer, void *arg)
{
    (void)answer;
    (void)arg;
    if (error && error->code != -ECANCELED)
        log_warn(CLIENT_LOG, "a token of the secret store was not revoked", "reason",
                 error->what, NULL);
}

/* Revokes the token, which also revokes all leases that were obtained with it. */
void hook_vault_stop(struct task_runner *task)
{
    struct store_login *login = task->hook_data[HOOK_vault];
    struct plugin *plugin;
    struct nm_error error = { 0 };
    struct secret_session session;

    if (!login && task->task->vault && store_memory_needs_cleanup(task)) {
        login = login_new(task);
        (void)login_load(login, false);
    }
    if (!login)
        return;
    plugin = login_plugin(login);
    if (plugin && login->token && !task->alloc->detached &&
        store_session(task, plugin, &session, &error) == 0) {
        plugin_secret_revoke(plugin, &session, "", login_on_revoked, NULL);
        if (!login->on_prefetch)
            store_memory_set(task, "vault", NULL); /* the task may be started again */
    }
    task->hook_data[HOOK_vault] = NULL;
    login_free(login);
}
