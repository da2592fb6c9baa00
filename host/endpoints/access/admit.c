/* SPDX-License-Identifier: Apache-2.0 */
/* Admits jobs and volumes directly before they are proposed: see admit.h.
 *
 *   rights -> rules of the namespace -> policy plugins, stored policies -> size, quota
 *                                        `-> patched: the caller starts again
 *
 * Every check uses the namespace of the object, never that of the request. Only the
 * policies can make the admission wait. Size and quota are therefore checked last. */
#include "endpoints/access/admit.h"

#include "acl/acl.h"
#include "base/memory/hash.h"
#include "jobspec/admission/governance.h"
#include "endpoints/access/author.h"
#include "endpoints/access/policy.h"

/* Each claim copies the definition of its volume. A request to a storage plugin repeats
 * the mount options for each capability, of which only ten differ. */
#define VOLUME_BYTES_MAX (64u << 10)
#define VOLUME_CAPABILITIES_MAX 16u

struct admit_call {
    struct server *server;
    struct endpoint_call *call;
    struct nm_arena *arena;
    struct admit_request request;
    const void *object;
    const char *namespace;
    const char *operation;            /* name of the write for policy plugins */
    const char *scope;                /* scope of the stored policies */
    const struct nm_acl_token *token; /* from policy_view_token() */
    uint32_t coauthors_left; /* of the job, about which the policies are still asked */
    bool override, asks_plugins;
    nm_list policies;       /* struct nm_sentinel_policy */
    nomad_strings failures; /* one text for each of `policies`; "": it has passed */
    nomad_strings refusals; /* the reasons of plugins that the origin can excuse */
    nomad_strings warnings;
    /* the question whose objects are being encoded */
    bool with_plugins;
    policy_verdict_cb *on_verdict;
    admit_cb *done;
    void *arg;
};

static const struct store *admit_get_store(const struct admit_call *admit)
{
    return server_store(admit->server);
}

static bool admit_is_plan(const struct admit_call *admit)
{
    return !admit->request.is_review && admit->call->rpc->method->id == RPC_job_plan;
}

static void admit_fail(struct admit_call *admit, const struct nm_error *error)
{
    admit->done(admit->arg, error, NULL);
}

/* ---- rights and rules of the namespace --------------------------------------------- */
static const struct acl *admit_get_acl(const struct admit_call *admit)
{
    return admit->request.acl ? admit->request.acl : admit->call->caller.acl;
}

static bool caller_may_mount(const struct admit_call *admit,
                             const struct nm_volume_request *volume)
{
    const struct acl *acl = admit_get_acl(admit);
    enum acl_volume cap = volume->read_only ? ACL_VOLUME_READONLY : ACL_VOLUME_READWRITE;

    if (nm_streq(volume->type, "csi"))
        return acl_meets_need(acl, acl_need_find("PLUGIN_READ"), NULL) &&
               acl_allows_namespace(acl, admit->namespace,
                                    ACL_BIT(ACL_NS_CSI_MOUNT_VOLUME));
    if (volume->per_alloc)
        return acl_allows_indexed_volumes(acl, volume->source, cap);
    return acl_allows_volume(acl, volume->source, cap);
}

static bool caller_may_run_group(const struct admit_call *admit,
                                 const struct nm_task_group *group)
{
    for (uint32_t i = 0; i < group->volumes.n; i++)
        if (!caller_may_mount(admit, group->volumes.v[i]))
            return false;
    for (uint32_t i = 0; i < group->tasks.n; i++)
        if (NM_AT(nm_task, group->tasks, i)->csi_plugin_config &&
            !acl_allows_namespace(admit_get_acl(admit), admit->namespace,
                                  ACL_BIT(ACL_NS_CSI_REGISTER_PLUGIN)))
            return false;
    return true;
}

static int admit_check_rights(const struct admit_call *admit, struct nm_error *reterr)
{
    const struct nm_job *job = admit->request.job;

    if (!job || admit->request.keeps_volumes ||
        (admit->request.from_region && !admit->request.acl))
        return 0;
    for (uint32_t i = 0; i < job->task_groups.n; i++)
        if (!caller_may_run_group(admit, job->task_groups.v[i]))
            return endpoint_denied(reterr);
    return 0;
}

static int admit_check_namespace(const struct admit_call *admit, struct nm_error *reterr)
{
    const struct nm_namespace *namespace =
        store_namespace(admit_get_store(admit), admit->namespace);
    const struct nm_host_volume *volume = admit->request.host_volume;
    nomad_strings errors = { 0 };

    /* A plugin creates the storage before the state can refuse the volume. */
    if (!namespace && !admit->request.job)
        return nm_fail(
            reterr, NM_EVALIDATION, "volume %s is in nonexistent namespace %.128s",
            volume ? volume->name : admit->request.csi_volume->id, admit->namespace);
    if (namespace && admit->request.job)
        job_check_governance(admit->arena, namespace, admit->request.job,
                             &endpoint_methods(admit->server)->network_drivers, &errors);
    if (errors.n)
        return nm_fail(reterr, NM_EVALIDATION, "%s",
                       nm_multierror(admit->arena, &errors));
    if (namespace && volume &&
        !namespace_allows_pool(namespace, endpoint_volume_pool(admit->server, volume)))
        return nm_fail_http(reterr, 400,
                            "volume \"%s\": namespace \"%s\" does not allow the node "
                            "pool \"%s\": choose another node, or change "
                            "node_pool_config of the namespace",
                            volume->name, namespace->name,
                            endpoint_volume_pool(admit->server, volume));
    return 0;
}

/* ---- the objects that policies see ------------------------------------------------- */
static bool map_has_valid_keys(const nomad_map *map)
{
    for (uint32_t i = 0; i < map->n; i++)
        if (!nm_utf8_valid(map->k[i], strlen(map->k[i])))
            return false;
    return true;
}

/* Refuses keys that are not UTF-8. In JSON, such a key can equal another one, so policies
 * would see only one of the entries. jobspec_check_size() does this for jobs. */
static int volume_check_keys(const struct nomad_schema *schema, const void *object,
                             struct nm_error *reterr)
{
    int code = 0;

    for (uint32_t i = 0; object && code == 0 && i < schema->n; i++) {
        const struct nomad_field *field = &schema->fields[i];
        const void *member = (const char *)object + field->offset;
        const nm_list *list = member;

        if (field->kind == NM_K_MAP && !map_has_valid_keys(member))
            return nm_fail_http(
                reterr, 400,
                "a key in %s is not valid UTF-8. Convert the volume to UTF-8",
                field->api);
        if (field->kind == NM_K_BLOCK)
            code = volume_check_keys(field->sub, *(const void *const *)member, reterr);
        for (uint32_t k = 0; field->kind == NM_K_LIST && code == 0 && k < list->n; k++)
            code = volume_check_keys(field->sub, list->v[k], reterr);
    }
    return code;
}

/* Returns the stored object that the write replaces, or NULL, and sets *ret_schema. */
static const void *admit_find_existing(const struct admit_call *admit,
                                       const struct nomad_schema **ret_schema)
{
    const struct admit_request *request = &admit->request;
    const struct store *store = admit_get_store(admit);
    struct store_iter volumes;

    if (request->job) {
        *ret_schema = &nm_job_schema;
        if (request->replaced)
            return request->replaced;
        return store_job(store, admit->namespace, request->job->id);
    }
    if (request->csi_volume) {
        *ret_schema = &nm_csi_volume_schema;
        return store_csi_volume(store, admit->namespace, request->csi_volume->id);
    }
    *ret_schema = &nm_host_volume_schema;
    volumes = store_scan(store, STORE_BY_HOST_VOLUMES, 2, admit->namespace,
                         request->host_volume->id, NULL);
    return store_next(&volumes);
}

static void input_add_object(struct nm_buf *input, const char *name,
                             const struct nomad_schema *schema, const void *object)
{
    nm_buf_printf(input, ",\"%s\":", name);
    policy_write_object(schema, object, input);
}

static void input_add_node(const struct admit_call *admit, struct nm_buf *input)
{
    const struct nm_host_volume *volume = admit->request.host_volume;
    const struct store *store = admit_get_store(admit);
    const struct nm_node *node = store_node(store, volume->node_id);
    struct nm_node *shown = node ? NM_SHALLOW(admit->arena, nm_node, node) : NULL;

    if (shown)
        shown->secret_id = "";
    input_add_object(input, "node", &nm_node_schema, shown);
    input_add_object(input, "node_pool", &nm_node_pool_schema,
                     store_node_pool(store, endpoint_volume_pool(admit->server, volume)));
}

/* Returns the JSON object that the stored policies see. */
static const char *admit_make_input(const struct admit_call *admit, const char *object,
                                    const char *existing)
{
    const char *name = admit->request.job ? "job" : "volume", *text;
    struct nm_buf input = { 0 };

    nm_buf_printf(&input, "{\"%s_exists\":%s,\"%s\":", name,
                  nm_streq(existing, "null") ? "false" : "true", name);
    nm_buf_puts(&input, object);
    nm_buf_printf(&input, ",\"existing_%s\":", name);
    nm_buf_puts(&input, existing);
    if (admit->request.host_volume)
        input_add_node(admit, &input);
    input_add_object(&input, "nomad_acl_token", &nm_acl_token_schema, admit->token);
    input_add_object(&input, "namespace", &nm_namespace_schema,
                     store_namespace(admit_get_store(admit), admit->namespace));
    nm_buf_puts(&input, "}");
    text = nm_arena_str(admit->arena, nm_buf_cstr(&input));
    nm_buf_done(&input);
    return text;
}

/* Returns true if the policies should see the token of the job, and there is none. */
static bool admit_has_lost_token(const struct admit_call *admit)
{
    return (admit->request.from_region || admit->request.from_controller) &&
           !admit->token && server_get_options(admit->server)->acl_enabled;
}

static void admit_on_encoded(const char *object, const char *existing, void *arg)
{
    struct admit_call *admit = arg;
    struct policy_question question = {
        .operation = admit->operation,
        .namespace = admit->namespace,
        .remote = admit->request.is_review ? "" : admit->call->rpc->peer.origin,
        /* Other dry runs approve a version that is stored later, as by auto_revert. */
        .dry_run = admit_is_plan(admit),
        .stored = admit->policies,
        .token_type = admit_has_lost_token(admit) ? "client" : "",
    };

    if (admit->with_plugins) {
        question.object = object;
        question.before = existing;
    }
    if (admit->policies.n)
        question.input = admit_make_input(admit, object, existing);
    policy_ask(admit->call, &question, admit->token, admit->on_verdict, admit);
}

/* Asks the stored policies about `object`, and the plugins if `with_plugins` is set. */
static void admit_ask_policies(struct admit_call *admit, const void *object,
                               bool with_plugins, policy_verdict_cb *on_verdict)
{
    const struct nomad_schema *schema;
    const void *existing = admit_find_existing(admit, &schema);

    if (existing && existing != admit->request.replaced)
        nm_arena_keep(admit->arena, nm_arena_of(existing));
    admit->with_plugins = with_plugins;
    admit->on_verdict = on_verdict;
    policy_encode_pair(admit->call, schema, object, existing, admit_on_encoded, admit);
}

/* ---- the decision ------------------------------------------------------------------ */
/* Passes the warnings that the caller lacks: plugins repeat them for a patched job. */
static void admit_pass_warnings(struct admit_call *admit)
{
    _cleanup_(nm_places_done) struct nm_places known = { 0 };
    nomad_strings *all = admit->request.warnings;

    for (uint32_t i = 0; all && i < all->n; i++)
        nm_places_put(&known, all->v[i], i);
    for (uint32_t i = 0; all && i < admit->warnings.n; i++)
        if (nm_places_get(&known, admit->warnings.v[i]) == NM_NOWHERE)
            nm_strings_push(admit->arena, all, admit->warnings.v[i]);
}

static int admit_check_size(const struct admit_call *admit, struct nm_error *reterr)
{
    const struct nomad_schema *schema;
    enum server_growth growth = SERVER_GROWTH_NEW;

    /* Job.Plan and a review store nothing. Other dry runs precede a write. */
    if (admit_is_plan(admit) || admit->request.is_review)
        return 0;
    if (admit->request.scales_down)
        growth = SERVER_GROWTH_REPAIR;
    else if (admit_find_existing(admit, &schema))
        growth = SERVER_GROWTH_UPDATE;
    return server_check_namespace_size(admit->server, admit->namespace, growth, reterr);
}

/* A job from Nomad or from an older server has no copy of its author's token. The
 * autoscaler must not gain rights by the end of that token: a rule for its policies or
 * roles would no longer apply. */
static int admit_check_author(const struct admit_call *admit, const char *accessor_id,
                              struct nm_error *reterr)
{
    const struct admit_request *request = &admit->request;

    if (!request->from_controller || request->is_review || request->scales_down ||
        !admit_has_lost_token(admit) || nm_empty(accessor_id))
        return 0;
    for (uint32_t i = 0; i < admit->policies.n; i++) {
        const struct nm_sentinel_policy *policy = admit->policies.v[i];

        if (!nm_streq(policy->enforcement_level, "advisory") &&
            strstr(nm_s(policy->policy), "nomad_acl_token"))
            return nm_fail_http(
                reterr, 403,
                "the policy \"%s\" examines the token that has submitted "
                "the job, which no longer exists: submit a changed version of the job",
                policy->name);
    }
    return 0;
}

static policy_verdict_cb admit_on_verdict;

static void admit_finish(struct admit_call *admit)
{
    const struct nm_host_volume *volume = admit->request.host_volume;
    struct nm_error error = { 0 };

    if (admit->coauthors_left) {
        const struct nm_job *job = admit->request.job;
        const struct nm_acl_token *coauthor = job->coauthors.v[--admit->coauthors_left];

        admit->token = job_find_coauthor(admit->call, job, admit->coauthors_left);
        admit->failures = admit->refusals = (nomad_strings){ 0 };
        if (admit_check_author(admit, coauthor->accessor_id, &error) < 0)
            admit_fail(admit, &error);
        else
            admit_ask_policies(admit, admit->object, admit->asks_plugins,
                               admit_on_verdict);
        return;
    }
    if (admit_check_size(admit, &error) < 0 ||
        (volume && admit->request.check_quota(admit->call, volume, &error) < 0)) {
        admit_fail(admit, &error);
        return;
    }
    admit_pass_warnings(admit);
    if (!admit->request.dry_run)
        nm_list_push(admit->arena, &admit->call->admitted,
                     (void *)(uintptr_t)admit->object);
    admit->done(admit->arg, NULL, NULL);
}

static bool policy_is_soft(const struct nm_sentinel_policy *policy)
{
    return nm_streq(policy->enforcement_level, "soft-mandatory");
}

static bool origin_can_excuse(const struct admit_call *admit,
                              const struct nm_sentinel_policy *policy)
{
    return policy_is_soft(policy) || admit->request.origin_excuses_all;
}

/* Applies the enforcement level of each failed policy. `of_origin` is the verdict about
 * admit_request.origin, or NULL. Only a decision excuses, because a user can cause an
 * error. */
static void admit_enforce_levels(struct admit_call *admit,
                                 const struct policy_verdict *of_origin)
{
    const char *errors = "";
    unsigned error_count = 0;
    struct nm_error error = { 0 };

    for (uint32_t i = 0; i < admit->failures.n; i++) {
        const struct nm_sentinel_policy *policy = admit->policies.v[i];
        const char *failure = admit->failures.v[i], *text;
        int first_line = (int)strcspn(failure, "\n");
        bool refuses_origin =
            of_origin && *of_origin->failures.v[i] &&
            !(of_origin->failure_is_error && of_origin->failure_is_error[i]);
        bool is_allowed = nm_streq(policy->enforcement_level, "advisory") ||
                          (policy_is_soft(policy) && admit->override) ||
                          (refuses_origin && origin_can_excuse(admit, policy));

        if (!*failure)
            continue;
        text = nm_arena_printf(
            admit->arena, "%s : %.*s%s%s", policy->name, first_line, failure,
            is_allowed ? " (allowed failure based on level)" : "", failure + first_line);
        if (is_allowed) {
            nm_strings_push(admit->arena, &admit->warnings, text);
            continue;
        }
        if (strlen(errors) < sizeof error.what)
            errors = nm_arena_printf(admit->arena, "%s\n* %s", errors, text);
        error_count++;
    }
    if (!error_count) {
        admit_finish(admit);
        return;
    }
    nm_fail(&error, NM_EVALIDATION, "%u error(s) occurred:\n%s", error_count, errors);
    error.http = 500;
    admit_fail(admit, &error);
}

static void admit_on_origin_verdict(const struct policy_verdict *verdict, void *arg)
{
    struct admit_call *admit = arg;
    _cleanup_(nm_places_done) struct nm_places excused = { 0 };
    struct policy_verdict rest = { 0 };
    struct nm_error error = { 0 };

    if (admit->request.origin_excuses_all && verdict->is_incomplete) {
        if (!admit->request.is_review) {
            nm_fail_http(&error, 500, "a policy has not answered: try again");
            admit_fail(admit, &error);
            return;
        }
        *admit->request.ret_is_undecided = true;
    }
    for (uint32_t i = 0; i < verdict->refusals.n; i++)
        nm_places_put(&excused, verdict->refusals.v[i], i);
    /* A rule that refuses both versions can quote their images, or the time. */
    for (uint32_t i = 0; i < admit->refusals.n; i++)
        if (verdict->has_plugin_error ||
            (admit->refusals.n > verdict->refusals.n &&
             nm_places_get(&excused, admit->refusals.v[i]) == NM_NOWHERE))
            nm_strings_push(admit->arena, &rest.refusals, admit->refusals.v[i]);
    if (policy_check_verdict(admit->arena, &rest, false, &admit->warnings, &error) < 0)
        admit_fail(admit, &error);
    else
        admit_enforce_levels(admit, verdict);
}

static bool admit_has_excusable_failure(const struct admit_call *admit)
{
    for (uint32_t i = 0; i < admit->failures.n; i++)
        if (*admit->failures.v[i] && origin_can_excuse(admit, admit->policies.v[i]))
            return true;
    return false;
}

static void admit_return_patched(struct admit_call *admit, const nomad_strings *patches)
{
    struct nm_error error = { 0 };
    struct nm_job *patched =
        policy_patch_job(admit->arena, admit->request.job, patches, &error);

    if (!patched) {
        admit_fail(admit, &error);
        return;
    }
    admit_pass_warnings(admit);
    admit->done(admit->arg, NULL, patched);
}

static void admit_on_verdict(const struct policy_verdict *verdict, void *arg)
{
    struct admit_call *admit = arg;
    struct nm_error error = { 0 };

    if (admit->request.ret_is_undecided)
        *admit->request.ret_is_undecided = verdict->is_incomplete;
    if (admit->request.origin_excuses_all &&
        !(verdict->may_override && admit->override) && !verdict->is_incomplete) {
        for (uint32_t i = 0; i < verdict->refusals.n; i++)
            nm_strings_push(admit->arena, &admit->refusals,
                            nm_arena_str(admit->arena, verdict->refusals.v[i]));
    } else if (policy_check_verdict(admit->arena, verdict, admit->override,
                                    &admit->warnings, &error) < 0 ||
               (!admit->request.job && policy_refuse_patches(verdict, &error) < 0)) {
        admit_fail(admit, &error);
        return;
    }
    if (verdict->patches.n && admit->request.accepts_patch) {
        admit_return_patched(admit, &verdict->patches);
        return;
    }
    for (uint32_t i = 0; i < verdict->failures.n; i++)
        nm_strings_push(admit->arena, &admit->failures, verdict->failures.v[i]);
    if (admit->refusals.n ||
        (admit->request.origin && admit_has_excusable_failure(admit)))
        admit_ask_policies(admit, admit->request.origin, admit->refusals.n > 0,
                           admit_on_origin_verdict);
    else
        admit_enforce_levels(admit, NULL);
}

/* ---- the start --------------------------------------------------------------------- */
static void admit_set_object(struct admit_call *admit)
{
    const struct admit_request *request = &admit->request;

    if (request->job) {
        admit->object = request->job;
        admit->namespace = request->job->namespace;
        admit->operation = "job.register";
        admit->scope = SENTINEL_SCOPE_JOB;
    } else if (request->host_volume) {
        admit->object = request->host_volume;
        admit->namespace = request->host_volume->namespace;
        admit->operation = "host_volume.create";
        admit->scope = SENTINEL_SCOPE_HOST_VOLUME;
    } else {
        admit->object = request->csi_volume;
        admit->namespace = request->csi_volume->namespace;
        admit->operation = "csi_volume.create";
        admit->scope = SENTINEL_SCOPE_CSI_VOLUME;
    }
}

/* Sets the token that the policies see. Without a user's call, this is the token that
 * has submitted the job. */
static void admit_set_caller(struct admit_call *admit)
{
    if (!admit->request.from_region && !admit->request.from_controller) {
        admit->token = policy_view_token(admit->call, admit->call->caller.token);
        admit->override = policy_is_overridden(admit->call, admit->namespace);
        return;
    }
    admit->override = admit->request.override;
    admit->token = job_find_author(admit->call, admit->request.job);
    if (admit->request.from_controller && !admit->request.is_review)
        admit->coauthors_left = admit->request.job->coauthors.n;
}

static bool admit_needs_policy(const struct admit_call *admit,
                               const struct nm_sentinel_policy *policy)
{
    if (!nm_streq(policy->scope, admit->scope))
        return false;
    return !admit->request.is_review ||
           (nm_streq(policy->enforcement_level, "hard-mandatory") &&
            policy->modify_index > admit->request.reviewed_index);
}

static void admit_find_policies(struct admit_call *admit)
{
    struct store_iter all = store_sentinel_policies(admit_get_store(admit), NULL);
    const struct nm_sentinel_policy *policy;

    while ((policy = store_next(&all)) != NULL) {
        if (!admit_needs_policy(admit, policy))
            continue;
        nm_arena_keep(admit->arena, nm_arena_of(policy));
        nm_list_push(admit->arena, &admit->policies, (void *)(uintptr_t)policy);
    }
}

static int volume_check_form(const struct nomad_schema *schema, const void *volume,
                             const nm_list *capabilities, struct nm_error *reterr)
{
    _cleanup_(nm_buf_done) struct nm_buf encoded = { 0 };

    if (capabilities->n > VOLUME_CAPABILITIES_MAX)
        return nm_fail_http(reterr, 400,
                            "the volume has %u capability blocks, but the limit is %u: "
                            "remove the repeated ones",
                            capabilities->n, VOLUME_CAPABILITIES_MAX);
    nm_msgpack_encode(schema, volume, &encoded);
    if (encoded.n > VOLUME_BYTES_MAX)
        return nm_fail_http(reterr, 413,
                            "the volume's definition has %zu bytes, but the limit is %u: "
                            "shorten its parameters, secrets or constraints",
                            encoded.n, VOLUME_BYTES_MAX);
    return volume_check_keys(schema, volume, reterr);
}

static int admit_check_volume(const struct admit_call *admit, struct nm_error *reterr)
{
    const struct nm_host_volume *host = admit->request.host_volume;
    struct nm_csi_volume *csi;

    if (host)
        return volume_check_form(&nm_host_volume_schema, host,
                                 &host->requested_capabilities, reterr);
    if (!admit->request.csi_volume)
        return 0;
    /* An updated volume has the stored claims, which are no part of its definition. */
    csi = NM_SHALLOW(admit->call->arena, nm_csi_volume, admit->request.csi_volume);
    jobspec_csi_omit_claims(csi);
    return volume_check_form(&nm_csi_volume_schema, csi, &csi->requested_capabilities,
                             reterr);
}

static void admit_start(struct admit_call *admit)
{
    const struct endpoints_policy *plugins = &endpoint_methods(admit->server)->policy;
    struct nm_error error = { 0 };

    admit_set_object(admit);
    if (admit_check_rights(admit, &error) < 0 ||
        admit_check_namespace(admit, &error) < 0 ||
        admit_check_volume(admit, &error) < 0) {
        admit_fail(admit, &error);
        return;
    }
    if (plugins->decide) {
        admit_find_policies(admit);
        admit->asks_plugins =
            (!admit->request.is_review || admit->request.reviews_plugins) &&
            plugins->applies(admit->operation, plugins->arg);
    }
    if (!admit->asks_plugins && !admit->policies.n) {
        admit_finish(admit);
        return;
    }
    admit_set_caller(admit);
    if (admit->request.job &&
        admit_check_author(admit, admit->request.job->nomad_token_id, &error) < 0) {
        admit_fail(admit, &error);
        return;
    }
    if (admit->request.origin)
        nm_arena_keep(admit->arena, nm_arena_of(admit->request.origin));
    admit_ask_policies(admit, admit->object, admit->asks_plugins, admit_on_verdict);
}

void admit_object(struct endpoint_call *call, const struct admit_request *request,
                  admit_cb *done, void *arg)
{
    struct admit_call *admit = NM_GET(call->arena, struct admit_call);

    *admit = (struct admit_call){ .server = call->server,
                                  .call = call,
                                  .arena = call->arena,
                                  .request = *request,
                                  .done = done,
                                  .arg = arg };
    admit_start(admit);
}

void admit_unchanged_job(struct endpoint_call *call, const struct nm_job *job)
{
    nm_list_push(call->arena, &call->admitted, (void *)(uintptr_t)job);
}

/* ---- the check of each proposal ---------------------------------------------------- */
static bool object_is_admitted(const struct endpoint_call *call,
                               const struct nomad_schema *schema, const void *object);

static bool objects_are_admitted(const struct endpoint_call *call,
                                 const struct nomad_schema *schema, void *const *objects,
                                 uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        if (!object_is_admitted(call, schema, objects[i]))
            return false;
    return true;
}

static bool member_is_admitted(const struct endpoint_call *call,
                               const struct nomad_field *field, const void *member)
{
    const nm_list *list = member;
    const nm_dict *dict = member;
    const nm_dict_list *lists = member;

    switch ((int)field->kind) {
    case NM_K_EMBED:
        return object_is_admitted(call, field->sub, member);
    case NM_K_BLOCK:
        return objects_are_admitted(call, field->sub, member, 1);
    case NM_K_LIST:
        return objects_are_admitted(call, field->sub, list->v, list->n);
    case NM_K_DICT:
        return objects_are_admitted(call, field->sub, dict->v, dict->n);
    case NM_K_DICTLIST:
        for (uint32_t i = 0; i < lists->n; i++)
            if (!objects_are_admitted(call, field->sub, lists->v[i].v, lists->v[i].n))
                return false;
        return true;
    default:
        return true;
    }
}

/* Returns true if the call has admitted each job and volume in the object. */
static bool object_is_admitted(const struct endpoint_call *call,
                               const struct nomad_schema *schema, const void *object)
{
    if (!object)
        return true;
    if (schema == &nm_job_schema || schema == &nm_host_volume_schema ||
        schema == &nm_csi_volume_schema) {
        for (uint32_t i = 0; i < call->admitted.n; i++)
            if (call->admitted.v[i] == object)
                return true;
        return false;
    }
    for (uint32_t i = 0; i < schema->n; i++)
        if (!member_is_admitted(call, &schema->fields[i],
                                (const char *)object + schema->fields[i].offset))
            return false;
    return true;
}

static int variable_check_size(struct server *server,
                               const struct nm_var_apply_state_request *request,
                               struct nm_error *reterr)
{
    const struct nm_variable_encrypted *variable = request->var;
    enum server_growth growth = SERVER_GROWTH_UPDATE;

    if (nm_has_prefix(request->op, "delete") || nm_streq(request->op, "lock-release"))
        return 0;
    if (!store_variable(server_store(server), variable->namespace, variable->path))
        growth = SERVER_GROWTH_NEW;
    else if (nm_streq(request->op, "lock-acquire"))
        growth = SERVER_GROWTH_REPAIR;
    return server_check_namespace_size(server, variable->namespace, growth, reterr);
}

/* Returns the evaluation of a command that a user can repeat without end, or NULL. */
static const struct nm_eval *command_get_repeatable_eval(const struct endpoint_call *call,
                                                         enum fsm_command command,
                                                         const void *request)
{
    const struct nm_alloc_update_desired_transition_request *transition = request;
    const struct nm_eval_update_request *update = request;
    const struct nm_deployment_status_update_request *status = request;
    const struct nm_job_deregister_request *stop = request;
    const struct nm_job *job;

    switch ((int)command) {
    case FSM_alloc_desired_transition:
        return transition->evals.n ? transition->evals.v[0] : NULL;
    case FSM_eval_update:
        return update->evals.n ? update->evals.v[0] : NULL;
    case FSM_deployment_status:
        return call->rpc->method->id == RPC_deployment_pause ? status->eval : NULL;
    case FSM_deployment_promote:
        return ((const struct nm_apply_deployment_promote_request *)request)->eval;
    case FSM_deployment_alloc_health:
        return ((const struct nm_apply_deployment_alloc_health_request *)request)->eval;
    case FSM_job_deregister:
        job = store_job(server_store(call->server), stop->opt.namespace, stop->job_id);
        return job && job->stop && !stop->purge ? stop->eval : NULL;
    default:
        return NULL;
    }
}

static int command_check_eval_size(const struct endpoint_call *call,
                                   enum fsm_command command, const void *request,
                                   struct nm_error *reterr)
{
    const struct nm_eval *eval = command_get_repeatable_eval(call, command, request);

    if (!eval)
        return 0;
    return server_check_namespace_size(call->server, eval->namespace,
                                       SERVER_GROWTH_REPAIR, reterr);
}

/* Checks the size of the namespace for the writes that add data without an admission. */
static int command_check_size(const struct endpoint_call *call, enum fsm_command command,
                              const void *request, struct nm_error *reterr)
{
    const struct nm_job *tagged = request;
    const struct nm_scaling_event_request *event = request;
    const struct nm_recommendation_upsert_request *upsert = request;
    const char *name;

    if (call->admitted.n) /* The remaining steps of an admitted change must not fail. */
        return 0;
    if (command == FSM_variable_apply)
        return variable_check_size(call->server, request, reterr);
    if (command == FSM_job_tag_version && tagged->version_tag)
        name = tagged->namespace;
    else if (command == FSM_scaling_event)
        name = event->namespace;
    else if (command == FSM_recommendation_upsert && upsert->recommendation)
        name = upsert->recommendation->namespace;
    else if (call->rpc->method->id == RPC_job_evaluate)
        name = endpoint_ns(call);
    else
        return command_check_eval_size(call, command, request, reterr);
    return server_check_namespace_size(call->server, name, SERVER_GROWTH_UPDATE, reterr);
}

/* Refuses a new variable in a namespace that does not exist. Each name has a share of the
 * memory and no quota, and a policy with a wildcard covers any number of names. */
static int variable_check_namespace(const struct endpoint_call *call,
                                    const struct nm_var_apply_state_request *request,
                                    struct nm_error *reterr)
{
    const struct store *store = server_store(call->server);
    const struct nm_variable_encrypted *variable = request->var;

    if (nm_has_prefix(request->op, "delete") || nm_streq(request->op, "lock-release") ||
        acl_is_management(call->caller.acl) ||
        store_namespace(store, variable->namespace) ||
        store_variable(store, variable->namespace, variable->path))
        return 0;
    return nm_fail_http(reterr, 400,
                        "the variable is in nonexistent namespace \"%.128s\": ask the "
                        "operator to create the namespace",
                        variable->namespace);
}

/* Refuses a user's command that can start tasks in a deleted namespace. Dead jobs outlive
 * their namespace, and no rules or quota would limit them. */
static int command_check_namespace(const struct endpoint_call *call,
                                   enum fsm_command command, const void *request,
                                   struct nm_error *reterr)
{
    const struct nm_job_register_request *registration = request;
    const struct nm_eval *eval;
    const struct nm_job *job;
    const char *name = NULL;

    if (command == FSM_variable_apply)
        return variable_check_namespace(call, request, reterr);
    if (!call->need || call->need->kind != ACL_NEED_NS ||
        call->rpc->method->id == RPC_job_deregister)
        return 0;
    eval = command_get_repeatable_eval(call, command, request);
    job = eval ? store_job(server_store(call->server), eval->namespace, eval->job_id)
               : NULL;
    if (command == FSM_alloc_desired_transition && job && job->stop)
        return 0; /* The operator must be able to end a shutdown_delay. */
    if (eval)
        name = eval->namespace;
    else if (command == FSM_job_register)
        name = registration->job->namespace;
    else if (call->rpc->method->id == RPC_job_evaluate)
        name = endpoint_ns(call);
    if (!name || store_namespace(server_store(call->server), name))
        return 0;
    return nm_fail_http(reterr, 400,
                        "the job is in nonexistent namespace \"%s\": create the "
                        "namespace again, or purge the job",
                        name);
}

int admit_check_command(const struct endpoint_call *call, enum fsm_command command,
                        const void *request, struct nm_error *reterr)
{
    static const bool is_exempt[FSM_COMMAND_MAX] = {
#define EXEMPT(name) [FSM_##name] = true,
#include "endpoints/access/admit.tbl.h"
#undef EXEMPT
    };

    if (!is_exempt[command] &&
        !object_is_admitted(call, fsm_command_schema((uint8_t)command), request))
        return nm_fail_http(reterr, 500,
                            "the command %s contains a job or a volume that was not "
                            "admitted; this is a defect of the server, please report it",
                            fsm_command_name((uint8_t)command));
    if (command_check_namespace(call, command, request, reterr) < 0)
        return reterr->code;
    return command_check_size(call, command, request, reterr);
}
