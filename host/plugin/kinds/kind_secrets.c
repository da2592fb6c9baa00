/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the calls to secrets plugins, in the agent and in the worker.
 *
 * Neither process writes a core dump once it has seen a secret. The worker also wipes all
 * memory that it frees, so that libraries leave no copies behind. */
#include "base/crypto/secret.h"
#include "plugin/internal.h"
#include "plugin/kinds/secrets.h"
#include "plugin/worker/worker.h"

/* ---- the agent --------------------------------------------------------------------- */
struct secret_call {
    secret_cb *cb;
    void *arg;
    void (*on_ended)(void *arg); /* replaces cb of an abandoned call */
};

static void secret_on_response(const struct nm_error *error,
                               const struct secrets_response *response, void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_free_ struct secret_call *call = arg;
    struct secret_answer answer = { 0 };

    nm_guard_memory();
    if (!error)
        answer = (struct secret_answer){
            .json =
                nm_arena_strn(arena, (const char *)response->value.p, response->value.n),
            .n = response->value.n,
            .mark = response->mark,
            .credential = nm_arena_strn(arena, (const char *)response->credential.p,
                                        response->credential.n),
            .lease = response->lease,
            .lease_ns = response->duration.ns,
            .renewable = response->renewable,
        };
    if (call->cb)
        call->cb(error, error ? NULL : &answer, call->arg);
    else if (call->on_ended)
        call->on_ended(call->arg);
}

static nm_bytes secret_get_bytes(const char *text)
{
    return (nm_bytes){ (uint32_t)strlen(nm_s(text)), (uint8_t *)(uintptr_t)nm_s(text) };
}

static struct secrets_workload secret_session_pack(const struct secret_session *session)
{
    return (struct secrets_workload){
        .cluster = nm_s(session->cluster),
        .ns = nm_s(session->ns),
        .alloc_id = nm_s(session->alloc_id),
        .task = nm_s(session->task),
        .job_id = nm_s(session->job_id),
        .job_ns = nm_s(session->job_ns),
        .credential = secret_get_bytes(session->credential),
        .identity = secret_get_bytes(session->identity),
        .role = nm_s(session->role),
    };
}

static struct secret_call *secret_call_new(secret_cb *done, void *arg)
{
    struct secret_call *call = nm_alloc(sizeof *call);

    *call = (struct secret_call){ .cb = done, .arg = arg };
    return call;
}

struct secret_call *plugin_secret_login(struct plugin *plugin,
                                        const struct secret_session *session,
                                        const char *role, const char *identity,
                                        secret_cb *cb, void *arg)
{
    struct secrets_workload workload = secret_session_pack(session);
    struct secrets_login login = { .at = &workload,
                                   .role = nm_s(role),
                                   .identity = secret_get_bytes(identity) };
    struct secret_call *call = secret_call_new(cb, arg);

    plugin_secrets_login(plugin, &login, secret_on_response, call);
    return call;
}

struct secret_call *plugin_secret_ask(struct plugin *plugin,
                                      const struct secret_session *session,
                                      const struct secret_question *question,
                                      secret_cb *cb, void *arg)
{
    struct secrets_workload workload = secret_session_pack(session);
    struct secrets_question secrets_question = {
        .at = &workload,
        .verb = question->verb,
        .path = nm_s(question->path),
        .version = nm_s(question->version),
        .have = nm_s(question->have),
        .parameters = question->parameters,
        .plain = question->plain,
        .wait = { question->wait_ns },
    };
    struct secret_call *call = secret_call_new(cb, arg);

    plugin_secrets_ask(plugin, &secrets_question, secret_on_response, call);
    return call;
}

struct secret_call *plugin_secret_renew(struct plugin *plugin,
                                        const struct secret_session *session,
                                        const char *lease, secret_cb *cb, void *arg)
{
    struct secrets_workload workload = secret_session_pack(session);
    const struct secrets_lease request = { .at = &workload, .id = nm_s(lease) };
    struct secret_call *call = secret_call_new(cb, arg);

    plugin_secrets_renew(plugin, &request, secret_on_response, call);
    return call;
}

struct secret_call *plugin_secret_revoke(struct plugin *plugin,
                                         const struct secret_session *session,
                                         const char *lease, secret_cb *cb, void *arg)
{
    struct secrets_workload workload = secret_session_pack(session);
    const struct secrets_lease request = { .at = &workload, .id = nm_s(lease) };
    struct secret_call *call = secret_call_new(cb, arg);

    plugin_secrets_revoke(plugin, &request, secret_on_response, call);
    return call;
}

void secret_call_cancel(struct secret_call *call)
{
    call->cb = NULL;
}

void secret_call_abandon(struct secret_call *call, void (*on_ended)(void *arg), void *arg)
{
    *call = (struct secret_call){ .on_ended = on_ended, .arg = arg };
}

bool plugin_secret_has_fingerprint(const struct plugin *plugin)
{
    return plugin_has(plugin, "fingerprint");
}

/* ---- the worker -------------------------------------------------------------------- */
struct secrets_answer {
    struct nm_arena *arena;
    struct nm_buf value, credential;
    struct secrets_response m;
};

static void secret_set_value(void *ref, const char *json, size_t length)
{
    struct secrets_answer *answer = ref;

    nm_buf_clear(&answer->value);
    nm_buf_put(&answer->value, json, length);
}

static void secret_set_lease(void *ref, const struct nomad_lease *l)
{
    struct secrets_answer *answer = ref;
    struct nomad_lease lease = { 0 };

    memcpy(&lease, l, NM_MIN(l->size, sizeof lease));
    answer->m.leased = true;
    answer->m.lease = nm_arena_str(answer->arena, nm_s(lease.id));
    answer->m.duration = lease.duration;
    answer->m.renewable = lease.renewable;
}

static void secret_set_mark(void *ref, const char *mark)
{
    struct secrets_answer *answer = ref;

    answer->m.mark = nm_arena_str(answer->arena, nm_s(mark));
}

static void secret_set_credential(void *ref, const void *data, size_t size)
{
    struct secrets_answer *answer = ref;

    nm_buf_clear(&answer->credential);
    nm_buf_put(&answer->credential, data, size);
}

static struct nomad_secrets_answer secret_answer_init(struct secrets_answer *answer,
                                                      struct worker_job *job)
{
    *answer =
        (struct secrets_answer){ .arena = job->arena, .m = { .mark = "", .lease = "" } };
    return (struct nomad_secrets_answer){ sizeof(struct nomad_secrets_answer),
                                          answer,
                                          secret_set_value,
                                          secret_set_lease,
                                          secret_set_mark,
                                          secret_set_credential };
}

/* Moves the content of the buffer into the arena. */
static nm_bytes secret_take_bytes(struct nm_buf *buffer, struct nm_arena *arena)
{
    nm_bytes bytes = { (uint32_t)buffer->n, NULL };

    if (buffer->n)
        bytes.p = nm_arena_mem(arena, buffer->p, buffer->n);
    nm_buf_done(buffer);
    return bytes;
}

static struct secrets_response secret_answer_finish(struct secrets_answer *answer)
{
    answer->m.value = secret_take_bytes(&answer->value, answer->arena);
    answer->m.credential = secret_take_bytes(&answer->credential, answer->arena);
    return answer->m;
}

static struct nomad_secret *secret_from_bytes(const struct worker_job *job,
                                              const nm_bytes *bytes)
{
    return job->worker->host.secret(bytes->p, bytes->n);
}

/* Returns the session for the plugin. The caller frees it with secret_session_free(). */
static struct nomad_secrets_session
secret_session_unpack(const struct worker_job *job,
                      const struct secrets_workload *workload)
{
    static const struct secrets_workload none = { "", "",          "",          "", "",
                                                  "", { 0, NULL }, { 0, NULL }, "" };

    workload = workload ? workload : &none;
    return (struct nomad_secrets_session){
        .size = sizeof(struct nomad_secrets_session),
        .cluster = nm_empty(workload->cluster) ? "default" : workload->cluster,
        .ns = workload->ns,
        .credential = secret_from_bytes(job, &workload->credential),
        .alloc_id = workload->alloc_id,
        .task = workload->task,
        .job_id = workload->job_id,
        .job_ns = workload->job_ns,
        .identity = secret_from_bytes(job, &workload->identity),
        .role = workload->role,
    };
}

static void secret_free(const struct worker_job *job, const struct nomad_secret *secret)
{
    job->worker->host.secret_free((struct nomad_secret *)(uintptr_t)secret);
}

static void secret_session_free(const struct worker_job *job,
                                const struct nomad_secrets_session *session)
{
    secret_free(job, session->credential);
    secret_free(job, session->identity);
}

static int secrets_run_login(struct worker_job *job, const struct nomad_secrets *ops,
                             struct secrets_login *request,
                             struct secrets_response *response)
{
    struct nomad_secrets_session session = secret_session_unpack(job, request->at);
    struct nomad_secrets_login rq = { sizeof rq, &session, request->role,
                                      secret_from_bytes(job, &request->identity) };
    struct secrets_answer answer;
    struct nomad_secrets_answer out = secret_answer_init(&answer, job);
    int result =
        ops->login
            ? ops->login(&job->worker->instance, &rq, &out)
            : reason_set(-ENOTSUP, "the secret store does not support logins of tasks");

    secret_session_free(job, &session);
    secret_free(job, rq.identity);
    *response = secret_answer_finish(&answer);
    return result;
}

static int secrets_run_ask(struct worker_job *job, const struct nomad_secrets *ops,
                           struct secrets_question *request,
                           struct secrets_response *response)
{
    struct nomad_secrets_session session = secret_session_unpack(job, request->at);
    struct nomad_secrets_question question = {
        .size = sizeof question,
        .verb = (uint32_t)request->verb,
        .session = &session,
        .path = request->path,
        .parameters = request->parameters,
        .version = request->version,
        .plain = request->plain,
        .have = request->have,
        .wait = request->wait,
    };
    struct secrets_answer answer;
    struct nomad_secrets_answer out = secret_answer_init(&answer, job);
    int result =
        ops->ask ? ops->ask(&job->worker->instance, &question, &out)
                 : reason_set(-ENOTSUP,
                              "this plugin can only be used for the keyring of servers");

    secret_session_free(job, &session);
    *response = secret_answer_finish(&answer);
    return result;
}

static int secrets_run_renew(struct worker_job *job, const struct nomad_secrets *ops,
                             struct secrets_lease *request,
                             struct secrets_response *response)
{
    struct nomad_secrets_session session = secret_session_unpack(job, request->at);
    struct secrets_answer answer;
    struct nomad_secrets_answer out = secret_answer_init(&answer, job);
    int result = ops->renew
                     ? ops->renew(&job->worker->instance, &session, request->id, &out)
                     : reason_set(-ENOTSUP, "the secret store does not support renewal");

    secret_session_free(job, &session);
    *response = secret_answer_finish(&answer);
    return result;
}

static int secrets_run_revoke(struct worker_job *job, const struct nomad_secrets *ops,
                              struct secrets_lease *request,
                              struct secrets_response *response)
{
    struct nomad_secrets_session session = secret_session_unpack(job, request->at);
    int result =
        ops->revoke ? ops->revoke(&job->worker->instance, &session, request->id) : 0;

    (void)response;
    secret_session_free(job, &session);
    return result;
}

typedef int key_function(struct nomad_instance *instance,
                         const struct nomad_key_request *request,
                         struct nomad_secrets_answer *out);

static int key_function_run(struct worker_job *job, key_function *function,
                            const struct key_question *question,
                            struct key_answer *response)
{
    const struct nomad_key_request request = {
        .size = sizeof request,
        .id = question->id,
        .settings = question->settings,
        .data =
            nm_arena_strn(job->arena, (const char *)question->data.p, question->data.n),
        .data_size = question->data.n,
    };
    struct secrets_answer answer;
    struct nomad_secrets_answer out = secret_answer_init(&answer, job);
    int result = function(&job->worker->instance, &request, &out);
    const struct secrets_response finished = secret_answer_finish(&answer);

    *response = (struct key_answer){ finished.value, finished.duration };
    return result;
}

static int secrets_run_wrap_key(struct worker_job *job, const struct nomad_secrets *ops,
                                struct key_question *request, struct key_answer *response)
{
    return key_function_run(job, ops->wrap_key, request, response);
}

static int secrets_run_unwrap_key(struct worker_job *job, const struct nomad_secrets *ops,
                                  struct key_question *request,
                                  struct key_answer *response)
{
    return key_function_run(job, ops->unwrap_key, request, response);
}

static int secrets_run_renew_keyring(struct worker_job *job,
                                     const struct nomad_secrets *ops,
                                     struct key_question *request,
                                     struct key_answer *response)
{
    return key_function_run(job, ops->renew_keyring, request, response);
}

static int secrets_check(const struct worker *worker, struct nm_error *error)
{
    if (worker->ops.secrets.wrap_key && !worker->ops.secrets.unwrap_key)
        return nm_fail(error, -ENOEXEC,
                       "a plugin with wrap_key must implement unwrap_key");
    if (!worker->ops.secrets.ask && !worker->ops.secrets.unwrap_key)
        return nm_fail(error, -ENOEXEC, "a secrets plugin must implement ask");
    return 0;
}

#define KIND secrets
#define KIND_TABLE "plugin/kinds/secrets.tbl.h"
#define KIND_HOOKS .check = secrets_check, .begin = worker_init_secrets
#include "plugin/kinds/define.h"
