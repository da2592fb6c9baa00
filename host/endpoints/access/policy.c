/* SPDX-License-Identifier: Apache-2.0 */
/* Sends questions to policies, and interprets their verdicts (nomad/policy.h).
 *
 * admit.c asks about jobs and volumes. policy_request.c asks about other requests. */
#include "endpoints/access/policy.h"

#include "acl/acl.h"
#include "jobspec/jobspec.h"

/* A question that has no verdict yet. It can outlive the call that has asked it. */
struct policy_asked {
    struct policy_asked **owner; /* NULL: the question was canceled */
    policy_verdict_cb *done;
    void *arg;
};

/* ---- questions --------------------------------------------------------------------- */
static void policy_on_verdict(const struct policy_verdict *verdict, void *arg)
{
    struct policy_asked asked = *(struct policy_asked *)arg;

    free(arg);
    if (!asked.owner)
        return;
    *asked.owner = NULL;
    asked.done(verdict, asked.arg);
}

struct nm_acl_token *policy_view_token(struct endpoint_call *call,
                                       const struct nm_acl_token *token)
{
    struct nm_acl_token *view;

    if (!token)
        return NULL;
    view = NM_COPY(call->arena, nm_acl_token, endpoint_acl_token_view(call, token));
    view->secret_id = "";
    return view;
}

void policy_ask(struct endpoint_call *call, struct policy_question *question,
                const struct nm_acl_token *token, policy_verdict_cb *done, void *arg)
{
    struct server *server = call->server;
    struct policy_asked **asked = &call->policy;
    const struct endpoints_policy *plugins = &endpoint_methods(server)->policy;

    question->region = server_region(server);
    question->token_name = question->token_accessor = "";
    question->token_type = nm_s(question->token_type);
    /* Workloads and anonymous callers must not avoid the rules for client tokens. */
    if (call->caller.anonymous || call->caller.alloc)
        question->token_type = "client";
    if (token) {
        question->token_name = token->name;
        question->token_accessor = token->accessor_id;
        question->token_type = token->type;
        question->policies = token->policies;
    }
    for (uint32_t i = 0; token && i < token->roles.n; i++)
        nm_strings_push(call->arena, &question->roles,
                        NM_AT(nm_acl_token_role_link, token->roles, i)->name);
    assert(!*asked);
    *asked = nm_alloc(sizeof **asked);
    **asked = (struct policy_asked){ asked, done, arg };
    plugins->decide(question, policy_on_verdict, *asked, plugins->arg);
}

void policy_cancel(struct policy_asked **asked)
{
    if (*asked)
        (*asked)->owner = NULL;
    *asked = NULL;
}

/* Adds the objects of arbitrarily nested lists to `blocks`. Returns false if the lists
 * contain another value. */
static bool blocks_collect(struct nm_arena *arena, struct nm_value *blocks,
                           struct nm_value *value)
{
    if (value->type == NM_MAP)
        nm_value_add(arena, blocks, value);
    for (size_t i = 0; value->type == NM_LIST && i < value->n; i++)
        if (!blocks_collect(arena, blocks, value->v[i]))
            return false;
    return value->type == NM_MAP || value->type == NM_LIST;
}

/* Returns a copy in which each block has the form that a job file gives it. Drivers
 * accept more forms (model/value_decode.c), which the rules of a policy would miss. */
static struct nm_value *config_normalize(struct nm_arena *arena,
                                         const struct nm_value *config)
{
    struct nm_value *copy = nm_value_map(arena);

    for (size_t i = 0; i < config->n; i++) {
        struct nm_value *blocks = nm_value_list(arena);
        bool is_block = blocks_collect(arena, blocks, config->v[i]);

        for (size_t k = 0; is_block && k < blocks->n; k++)
            blocks->v[k] = config_normalize(arena, blocks->v[k]);
        nm_value_put(arena, copy, config->k[i], is_block ? blocks : config->v[i]);
    }
    return copy;
}

static const struct nm_job *job_normalize(struct nm_arena *arena,
                                          const struct nm_job *job)
{
    struct nm_job *copy = NM_COPY(arena, nm_job, job);

    for (uint32_t i = 0; i < copy->task_groups.n; i++) {
        const struct nm_task_group *group = copy->task_groups.v[i];

        for (uint32_t k = 0; k < group->tasks.n; k++) {
            struct nm_task *task = group->tasks.v[k];

            if (task->config && task->config->type == NM_MAP)
                task->config = config_normalize(arena, task->config);
        }
    }
    return copy;
}

/* A policy can print what it sees, and a policy server can log it. */
static const struct nm_csi_volume *volume_hide_secrets(struct nm_arena *arena,
                                                       const struct nm_csi_volume *volume)
{
    struct nm_csi_volume *copy = NM_SHALLOW(arena, nm_csi_volume, volume);

    copy->secrets = (nomad_map){ 0 };
    for (uint32_t i = 0; i < volume->secrets.n; i++)
        nm_map_add(arena, &copy->secrets, volume->secrets.k[i], "[REDACTED]");
    return copy;
}

void policy_write_object(const struct nomad_schema *schema, const void *object,
                         struct nm_buf *json)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    if (!object) {
        nm_buf_puts(json, "null");
        return;
    }
    if (schema == &nm_job_schema)
        object = job_normalize(arena, object);
    else if (schema == &nm_csi_volume_schema)
        object = volume_hide_secrets(arena, object);
    nm_json_encode(schema, object, NM_JSON_HTTP, json);
}

const char *policy_encode_object(struct nm_arena *arena,
                                 const struct nomad_schema *schema, const void *object)
{
    struct nm_buf json = { 0 };
    const char *text;

    policy_write_object(schema, object, &json);
    text = nm_arena_str(arena, nm_buf_cstr(&json));
    nm_buf_done(&json);
    return text;
}

struct policy_encoding {
    struct policy_asked asked; /* only `owner` and `arg` are used */
    struct nm_work work;
    struct nm_arena *call_arena, *arena; /* the worker thread uses only the second one */
    const struct nm_job *jobs[2];
    const char *texts[2];
    policy_encoded_cb *done;
};

static void encoding_run(void *arg)
{
    struct policy_encoding *encoding = arg;

    for (size_t i = 0; i < NM_COUNT(encoding->jobs); i++)
        encoding->texts[i] =
            policy_encode_object(encoding->arena, &nm_job_schema, encoding->jobs[i]);
}

static void encoding_on_done(void *arg)
{
    struct policy_encoding *encoding = arg;

    nm_arena_keep(encoding->call_arena, encoding->arena);
    nm_arena_unref(encoding->arena);
    if (encoding->asked.owner) {
        *encoding->asked.owner = NULL;
        encoding->done(encoding->texts[0], encoding->texts[1], encoding->asked.arg);
    }
    nm_arena_unref(encoding->call_arena);
    free(encoding);
}

void policy_encode_pair(struct endpoint_call *call, const struct nomad_schema *schema,
                        const void *object, const void *before, policy_encoded_cb *done,
                        void *arg)
{
    struct nm_env *env = server_env(call->server);
    struct policy_encoding *encoding;

    if (schema != &nm_job_schema ||
        !((object && job_is_large(object)) || (before && job_is_large(before)))) {
        const char *text = policy_encode_object(call->arena, schema, object);

        done(text, policy_encode_object(call->arena, schema, before), arg);
        return;
    }
    assert(!call->policy);
    encoding = nm_alloc(sizeof *encoding);
    *encoding = (struct policy_encoding){
        .asked = { .owner = &call->policy, .arg = arg },
        .work = { .run = encoding_run, .done = encoding_on_done, .arg = encoding },
        .call_arena = nm_arena_ref(call->arena),
        .arena = nm_arena_new(),
        .jobs = { object, before },
        .done = done,
    };
    call->policy = &encoding->asked;
    env->work(env, &encoding->work);
}

bool policy_is_overridden(const struct endpoint_call *call, const char *namespace)
{
    const struct nomad_schema *schema = call->rpc->method->req;

    for (uint32_t i = 0; i < schema->n; i++) {
        const struct nomad_field *field = &schema->fields[i];

        if (field->kind == NOMAD_BOOL && nm_streq(field->api, "PolicyOverride"))
            return *(const bool *)((const char *)call->req + field->offset) &&
                   endpoint_may(call, namespace, ACL_BIT(ACL_NS_SENTINEL_OVERRIDE));
    }
    return false;
}

/* ---- verdicts ---------------------------------------------------------------------- */
int policy_check_verdict(struct nm_arena *arena, const struct policy_verdict *verdict,
                         bool override, nomad_strings *warnings, struct nm_error *reterr)
{
    const nomad_strings *refusals = &verdict->refusals;
    struct nm_buf reasons = { 0 };

    if (refusals->n && !(override && verdict->may_override)) {
        for (uint32_t i = 0; i < refusals->n; i++)
            nm_buf_printf(&reasons, "%s%s", i ? "\n" : "", refusals->v[i]);
        /* The code is not NM_EDENIED, because another token would not help. */
        nm_fail(reterr, NM_EVALIDATION, "refused by policy: %s", nm_buf_cstr(&reasons));
        reterr->http = 403;
        nm_buf_done(&reasons);
        return reterr->code;
    }
    for (uint32_t i = 0; i < verdict->warnings.n; i++)
        nm_strings_push(arena, warnings, verdict->warnings.v[i]);
    for (uint32_t i = 0; i < refusals->n; i++)
        nm_strings_push(arena, warnings,
                        nm_arena_printf(arena, "overridden: %s", refusals->v[i]));
    return 0;
}

int policy_refuse_patches(const struct policy_verdict *verdict, struct nm_error *reterr)
{
    if (!verdict->patches.n)
        return 0;
    return nm_fail(
        reterr, -EINVAL,
        "the policy returned a patch, but this request contains no job to change");
}

/* Applies a JSON merge patch (RFC 7396): null removes a member, objects are merged, any
 * other value replaces the old one. */
static struct nm_value *value_merge_patch(struct nm_arena *arena,
                                          const struct nm_value *old,
                                          struct nm_value *patch)
{
    struct nm_value *to = nm_value_map(arena);

    if (patch->type != NM_MAP)
        return patch;
    for (size_t i = 0; old && old->type == NM_MAP && i < old->n; i++)
        if (!nm_value_get(patch, old->k[i]))
            nm_value_put(arena, to, old->k[i], old->v[i]);
    for (size_t i = 0; i < patch->n; i++)
        if (patch->v[i]->type != NM_NULL)
            nm_value_put(arena, to, patch->k[i],
                         value_merge_patch(arena,
                                           old && old->type == NM_MAP
                                               ? nm_value_get(old, patch->k[i])
                                               : NULL,
                                           patch->v[i]));
    return to;
}

/* Prepares `patch`, which was written for `original`, for the result of earlier patches.
 * A patch replaces a list as a whole, and would so undo their changes of that list. A
 * list that this patch only repeats gets their result. Fails if both change a list.
 * `original` and `current` are NULL for a missing member. */
static int patch_rebase(struct nm_arena *arena, struct nm_value *patch,
                        const struct nm_value *original, const struct nm_value *current,
                        struct nm_error *reterr)
{
    if (patch->type != NM_MAP || (current && current->type != NM_MAP))
        return 0;
    for (size_t i = 0; i < patch->n; i++) {
        struct nm_value *wanted = patch->v[i];
        struct nm_value *now = current ? nm_value_get(current, patch->k[i]) : NULL;
        const struct nm_value *was = original && original->type == NM_MAP
                                         ? nm_value_get(original, patch->k[i])
                                         : NULL;

        if (now == was)
            continue;
        if (patch_rebase(arena, wanted, was, now, reterr) < 0)
            return reterr->code;
        if (!now)
            now = nm_value_null(arena);
        if (wanted->type != NM_LIST || (was && nm_value_equal(now, was)))
            continue;
        if (was && nm_value_equal(wanted, was))
            patch->v[i] = now;
        else if (!nm_value_equal(wanted, now))
            return nm_fail(reterr, -EINVAL,
                           "two patches change the list %.100s, and one would undo the "
                           "other: ask the operator to combine them in one rule",
                           patch->k[i]);
    }
    return 0;
}

void policy_keep_failover_counts(struct nm_arena *arena, struct nm_job *job,
                                 const struct nm_job *from)
{
    _cleanup_(nm_places_done) struct nm_places groups = { 0 };
    const nm_ints *counts;

    jobspec_keep_counts(job, arena);
    if (!jobspec_is_multiregion(from) || !from->multiregion->failover)
        return;
    counts = &from->multiregion->failover->counts;
    for (uint32_t i = 0; i < from->task_groups.n && i < counts->n; i++)
        nm_places_put(&groups, NM_AT(nm_task_group, from->task_groups, i)->name, i);
    for (uint32_t i = 0; i < job->task_groups.n; i++) {
        const struct nm_task_group *group = job->task_groups.v[i];
        uint32_t at = nm_places_get(&groups, nm_s(group->name));

        if (at != NM_NOWHERE)
            job->multiregion->failover->counts.v[i] = counts->v[at];
    }
}

struct nm_job *policy_patch_job(struct nm_arena *arena, const struct nm_job *job,
                                const nomad_strings *patches, struct nm_error *reterr)
{
    struct nm_job *patched = NM_NEW(arena, nm_job);
    struct nm_value *original = NULL, *value, *patch;
    struct nm_buf json = { 0 };
    const char *text;
    int r;

    /* The stored job keeps its own form of blocks. */
    nm_json_encode(&nm_job_schema, job, NM_JSON_HTTP, &json);
    text = nm_arena_str(arena, nm_buf_cstr(&json));
    nm_buf_done(&json);
    r = nm_value_from_json(arena, text, strlen(text), &original, reterr);
    value = original;
    for (uint32_t i = 0; r >= 0 && i < patches->n; i++) {
        text = patches->v[i];
        r = nm_value_from_json(arena, text, strlen(text), &patch, reterr);
        if (r >= 0)
            r = patch_rebase(arena, patch, original, value, reterr);
        if (r >= 0)
            value = value_merge_patch(arena, value, patch);
    }
    if (r >= 0) {
        nm_value_to_json(value, &json);
        text = nm_buf_cstr(&json);
        r = nm_json_decode(&nm_job_schema, patched, text, json.n, NM_JSON_HTTP, arena,
                           reterr);
        nm_buf_done(&json);
    }
    /* The caller was authorized for this job, and holds its lock. */
    if (r >= 0 && (!nm_streq(patched->id, job->id) ||
                   !nm_streq(patched->namespace, job->namespace)))
        r = nm_fail(reterr, -EINVAL, "a patch cannot change ID or Namespace");
    if (r >= 0 && jobspec_has_failover(job) && jobspec_has_failover(patched))
        policy_keep_failover_counts(arena, patched, job);
    if (r >= 0)
        return patched;
    nm_error_prepend(reterr, "the job is invalid after the policy's change");
    return NULL;
}

void endpoints_set_policy(struct server *server, const struct endpoints_policy *policy)
{
    endpoint_methods(server)->policy = *policy;
}
