/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps a workload's credential for a service catalog valid, by logging in again before
 * it expires:
 *
 *     log in -> credential --after half of its validity--> log in ...
 *        ^  `--- refused, or no answer: retry later --'
 *
 * The previous credential is not revoked; it expires. */
#include "base/backoff.h"
#include "client/services/login.h"
#include "client/task/task.h"

#include "client/secrets/secret_store.h"

#define RETRY_MIN (250 * NM_MILLISECOND)
#define RENEW_MIN NM_SECOND
#define FAILURES_NOT_REPORTED 2 /* one or two failures are not reported as an event */
#define RETRY_MAX (10 * NM_SECOND)
/* Retry interval after a refused login, because an operator may correct the catalog's
 * rules. */
#define REFUSED_RETRY_DELAY (30 * NM_SECOND)

struct catalog_login {
    struct login_to to; /* strings are in arena */
    struct nm_arena *arena;
    struct client *client;
    char *credential;
    int64_t until_ns; /* wall clock; 0: it does not expire */
    struct catalog_call *call;
    struct nm_timer timer;
    struct change_wait saved_wait; /* for the saved credential */
    unsigned failures;
    bool failure_reported; /* an event says that the login is retried */
    bool fresh;
    bool recalled; /* the credential was saved by an earlier run */
    login_cb *cb;
    void *arg;
};

static void login_run(void *arg);

static void login_wipe_credential(struct catalog_login *login)
{
    if (login->credential)
        nm_wipe(login->credential, strlen(login->credential));
    free(nm_take(&login->credential));
}

static struct nomad_entry login_entry(const struct catalog_login *login,
                                      struct nomad_owner *owner)
{
    const struct alloc_runner *alloc = login->to.keeper->alloc;

    *owner = (struct nomad_owner){
        .size = sizeof *owner,
        .node_id = login->client->node.id,
        .alloc_id = alloc->id,
        .ns = alloc->alloc->namespace,
        .job_id = alloc->alloc->job_id,
        .group = alloc->tg->name,
        .task = login->to.service ? "" : login->to.workload,
    };
    return (struct nomad_entry){ .size = sizeof(struct nomad_entry),
                                 .cluster = login->to.cluster,
                                 .ns = login->to.ns,
                                 .service = login->to.service,
                                 .owner = owner };
}

/* ---- login ------------------------------------------------------------------------- */
static void login_save(struct catalog_login *login)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_value *value = nm_value_map(arena);

    nm_value_put(arena, value, "Credential", nm_value_str(arena, login->credential));
    nm_value_put(arena, value, "Until", nm_value_int(arena, login->until_ns));
    store_memory_set(login->to.keeper, login->to.key, value);
}

static void login_schedule_renewal(struct catalog_login *login)
{
    int64_t remaining = login->until_ns - env_now(login->client->env);

    if (login->until_ns)
        env_timer(login->client->env, &login->timer, NM_MAX(remaining / 2, RENEW_MIN),
                  login_run, login);
}

static void login_on_refused(struct catalog_login *login, const struct nm_error *error)
{
    struct nm_error err = { 0 };

    nm_fail(&err, error->code, "%s: login with identity %s failed: %s",
            plugin_name(login->to.plugin), login->to.identity, error->what);
    env_timer(login->client->env, &login->timer, REFUSED_RETRY_DELAY, login_run, login);
    login->cb(login, &err, login->arg); /* may free `login` */
}

/* Retries later. If a task or service waits for the credential, adds one event. */
static void login_retry(struct catalog_login *login, const struct nm_error *error)
{
    int64_t pause = nm_backoff_pause(login->failures++, RETRY_MIN, RETRY_MAX);

    if (!login->failure_reported && !login->credential &&
        login->failures > FAILURES_NOT_REPORTED) {
        _cleanup_free_ char *text =
            nm_asprintf("The login at %s failed and is retried: %s",
                        plugin_name(login->to.plugin), error->what);

        login->failure_reported = true;
        task_runner_message(login->to.keeper, "Login", text);
    }
    env_timer(login->client->env, &login->timer, pause, login_run, login);
}

static void login_on_answer(const struct nm_error *error,
                            const struct catalog_found *found, void *arg)
{
    struct catalog_login *login = arg;

    login->call = NULL;
    if (error &&
        (error->code == -EAGAIN || error->code == -EPIPE || error->code == -ETIMEDOUT)) {
        login_retry(login, error);
        return;
    }
    if (error || !found->items.n) {
        struct nm_error none = { 0 };

        nm_fail(&none, NM_EINVALID, "the response was empty");
        login_on_refused(login, error ? error : &none);
        return;
    }
    login->failures = 0;
    login->failure_reported = false;
    login_wipe_credential(login);
    login->credential = nm_strdup(found->items.v[0]);
    login->until_ns = (int64_t)found->index * NM_SECOND;
    login->fresh = true;
    login_save(login);
    login_schedule_renewal(login);
    login->cb(login, NULL, login->arg);
}

static void login_run(void *arg)
{
    struct catalog_login *login = arg;
    const char *jwt = login_get_identity(login);
    struct nomad_owner owner;
    struct nomad_entry at = login_entry(login, &owner);
    struct nm_error error = { 0 };

    if (login->recalled) {
        login->recalled = false;
        login_schedule_renewal(login);
        login->cb(login, NULL, login->arg);
        return;
    }
    if (!jwt &&
        login->to.keeper->alloc->sign) { /* the servers are signing the identity */
        env_timer(login->client->env, &login->timer, RETRY_MIN, login_run, login);
        return;
    }
    if (!jwt) {
        nm_fail(&error, NM_EINVALID, "the servers have not signed this identity");
        login_on_refused(login, &error);
        return;
    }
    login->call =
        plugin_catalog_login(login->to.plugin, &at, jwt, login_on_answer, login);
}

/* ---- start and end ----------------------------------------------------------------- */
/* Begins with the saved credential, if it is still valid. */
static void login_begin(void *arg)
{
    struct catalog_login *login = arg;
    const struct nm_value *value;

    if (login->to.keeper->alloc->is_loading_secrets) {
        change_wait(login->client, &login->saved_wait, login_begin, login);
        return;
    }
    value = store_memory_find(login->to.keeper, login->to.key);
    login->until_ns = value ? nm_value_get_int(value, "Until", 0) : 0;
    login->recalled = value && *nm_value_get_str(value, "Credential", "") &&
                      (!login->until_ns || login->until_ns > env_now(login->client->env));
    if (login->recalled)
        login->credential = nm_strdup(nm_value_get_str(value, "Credential", ""));
    env_timer(login->client->env, &login->timer, 0, login_run, login);
}

struct catalog_login *login_new(const struct login_to *to, login_cb *cb, void *arg)
{
    struct catalog_login *login = nm_alloc(sizeof *login);
    const char **texts[] = { &login->to.key, &login->to.cluster, &login->to.ns,
                             &login->to.workload, &login->to.identity };

    login->to = *to;
    login->arena = nm_arena_new();
    for (size_t i = 0; i < NM_COUNT(texts); i++)
        *texts[i] = nm_arena_str(login->arena, nm_s(*texts[i]));
    login->client = to->keeper->alloc->client;
    login->cb = cb;
    login->arg = arg;
    login_begin(login);
    return login;
}

bool login_is_fresh(const struct catalog_login *login)
{
    return login->fresh;
}

const char *login_get_identity(const struct catalog_login *login)
{
    return alloc_token(login->to.keeper->alloc, login->to.workload, login->to.identity);
}

const char *login_key(const struct catalog_login *login)
{
    return login->to.key;
}

const char *login_credential(const struct catalog_login *login)
{
    return login->credential;
}

void login_restart(struct catalog_login *login)
{
    if (login->call || !login->credential)
        return;
    login_wipe_credential(login);
    env_timer(login->client->env, &login->timer, 0, login_run, login);
}

void login_free(struct catalog_login *login)
{
    change_wait_cancel(&login->saved_wait);
    env_timer_cancel(login->client->env, &login->timer);
    if (login->call)
        catalog_call_cancel(login->call);
    login_wipe_credential(login);
    nm_arena_free(login->arena);
    free(login);
}

void login_end(struct catalog_login *login, char **ret)
{
    struct nomad_owner owner;
    struct nomad_entry at = login_entry(login, &owner);

    if (login->credential) {
        store_memory_set(login->to.keeper, login->to.key, NULL);
        if (!ret)
            plugin_catalog_logout(login->to.plugin, &at, login->credential);
    }
    if (ret)
        *ret = nm_take(&login->credential);
    login_free(login);
}
