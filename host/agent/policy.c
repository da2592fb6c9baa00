/* SPDX-License-Identifier: Apache-2.0 */
/* Connects plugins of kind policy with the admission of requests
 * (endpoints/access/policy.c). Configured plugins decide by their own rules, and each
 * policy stored in the cluster is evaluated by the plugin for its language.
 *
 * All configured plugins are asked in parallel. One refusal is enough to refuse the
 * request; the plugins' changes to the request are applied in the order of the plugins'
 * names. If a plugin does not answer, the request is refused, unless its setting
 * default_action is "allow".
 *
 * The author of a job chooses its size. A request that is too large for a policy is
 * therefore always refused, and is not repeated. */
#include <ctype.h>

#include "agent/modules.h"
#include "plugin/facts.h"
#include "plugin/kinds/policy.h"

struct policy_query {
    struct nm_arena *arena;
    size_t waiting;
    struct policy_verdict v;
    struct plugins *plugins;
    nm_list stored; /* struct nm_sentinel_policy */
    struct nomad_policy_request rq;
    policy_verdict_cb *cb;
    void *arg;
};
struct plugin_query {
    struct policy_query *all;
    struct plugin *plugin;
};

static bool policy_setting_is(const struct plugin *plugin, const char *name,
                              const char *word)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    return !strcmp(plugin_setting(plugin, name, "", arena), word);
}

static void verdict_add_texts(struct policy_query *query, nomad_strings *to,
                              const nomad_strings *from)
{
    for (uint32_t i = 0; i < from->n; i++)
        nm_strings_push(query->arena, to, nm_arena_str(query->arena, from->v[i]));
}

static void verdict_finish(struct policy_query *query)
{
    if (--query->waiting)
        return;
    query->cb(&query->v, query->arg);
    nm_arena_unref(query->arena); /* `query` is allocated in it */
}

static void policy_on_answer(const struct nm_error *error,
                             const struct policy_answer *answer, void *arg)
{
    struct plugin_query *query = arg;
    struct policy_query *policy_query = query->all;

    if (!error) {
        verdict_add_texts(policy_query, &policy_query->v.refusals, &answer->refusals);
        verdict_add_texts(policy_query, &policy_query->v.warnings, &answer->warnings);
        verdict_add_texts(policy_query, &policy_query->v.patches, &answer->patches);
        policy_query->v.may_override =
            policy_query->v.may_override &&
            (!answer->refusals.n ||
             policy_setting_is(query->plugin, "allow_override", "true"));
    } else if (error->code == -EMSGSIZE) {
        policy_query->v.may_override = false;
        policy_query->v.has_plugin_error = true;
        nm_strings_push(policy_query->arena, &policy_query->v.refusals,
                        nm_arena_printf(policy_query->arena,
                                        "the policy '%s' cannot be evaluated: %s",
                                        plugin_name(query->plugin), error->what));
    } else if (policy_setting_is(query->plugin, "default_action", "allow")) {
        log_warn("server", "a policy plugin does not respond: requests are accepted",
                 "policy", plugin_name(query->plugin), "reason", error->what, NULL);
        nm_strings_push(policy_query->arena, &policy_query->v.warnings,
                        nm_arena_printf(policy_query->arena,
                                        "the policy '%s' was not evaluated: %s",
                                        plugin_name(query->plugin), error->what));
    } else {
        log_error("server", "a policy plugin does not respond: requests are rejected",
                  "policy", plugin_name(query->plugin), "reason", error->what, NULL);
        policy_query->v.may_override = false;
        policy_query->v.is_incomplete = policy_query->v.has_plugin_error = true;
        nm_strings_push(policy_query->arena, &policy_query->v.refusals,
                        nm_arena_printf(policy_query->arena,
                                        "the policy '%s' does not respond: %s",
                                        plugin_name(query->plugin), error->what));
    }
    verdict_finish(policy_query);
}

/* ---- policies of the cluster ------------------------------------------------------- */
/* Returns the first word of a policy whose first statement is "WORD NAME", or "". */
static const char *policy_get_keyword(const char *text, struct nm_arena *arena)
{
    const char *name;
    size_t length;

    text += strspn(text, " \t\r\n");
    while (*text == '#') {
        text += strcspn(text, "\n");
        text += strspn(text, " \t\r\n");
    }
    length = strcspn(text, " \t\r\n");
    name = text + length + strspn(text + length, " \t");
    if (!isalpha((unsigned char)*name) && *name != '_')
        return "";
    return nm_arena_strn(arena, text, length);
}

/* Prefers a configured plugin, even an unusable one: its calls report why it is unusable.
 */
static struct plugin *keyword_find_plugin(struct plugins *all, const char *keyword)
{
    struct plugin *plugin;

    for (size_t i = 0; (plugin = plugins_configured(all, NOMAD_POLICY, i)); i++)
        if (plugin_has_fact(plugin, FACT_POLICY_KEYWORD, keyword))
            return plugins_find(all, NOMAD_POLICY, plugin_name(plugin));
    return plugins_find_by_fact(all, NOMAD_POLICY, FACT_POLICY_KEYWORD, keyword);
}

/* Returns the plugin for the language of a policy, or NULL with the reason. */
static struct plugin *stored_find_plugin(struct plugins *all, const char *text,
                                         struct nm_error *error)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *const keywords[] = { policy_get_keyword(text, arena), "*" };
    struct plugin *plugin = NULL;
    const char *needed;

    for (size_t i = 0; all && !plugin && i < NM_COUNT(keywords); i++)
        plugin = keyword_find_plugin(all, keywords[i]);
    if (!plugin) {
        nm_fail(error, -ENOENT,
                "the server has no usable plugin for the language of the policy");
        return NULL;
    }
    needed = plugin_fact(plugin, FACT_POLICY_NEEDS);
    if (*needed && !plugin_setting(plugin, needed, NULL, arena)) {
        nm_fail(error, -ENOENT,
                "policies in %s need a plugin: add plugin \"%s\" with its %s to the "
                "configuration of each server",
                plugin_fact(plugin, FACT_POLICY_LANGUAGE), plugin_name(plugin), needed);
        return NULL;
    }
    return plugin;
}

static void stored_ask_next(struct policy_query *query);

static void stored_on_answer(const struct nm_error *error,
                             const struct policy_answer *answer, void *arg)
{
    struct policy_query *query = arg;
    const struct nm_sentinel_policy *policy = query->stored.v[query->v.failures.n];
    struct nm_buf why = { 0 };

    /* A faulty hard-mandatory policy is like a freeze: it must prevent no rollback. */
    query->v.failure_is_error[query->v.failures.n] =
        error &&
        !(error->code == -EDOM && nm_streq(policy->enforcement_level, "hard-mandatory"));
    if (error && error->code != -EMSGSIZE && error->code != -EDOM &&
        !nm_streq(policy->enforcement_level, "advisory"))
        query->v.is_incomplete = true;
    for (uint32_t i = 0; answer && i < answer->refusals.n; i++)
        nm_buf_printf(&why, "%s%s", i ? "\n" : "", answer->refusals.v[i]);
    if (answer)
        verdict_add_texts(query, &query->v.warnings, &answer->warnings);
    if (error)
        nm_buf_printf(&why, "the policy cannot be evaluated: %s", error->what);
    nm_strings_push(query->arena, &query->v.failures,
                    nm_arena_str(query->arena, nm_buf_cstr(&why)));
    nm_buf_done(&why);
    stored_ask_next(query);
}

/* Evaluates one policy after the other, because each request to the plugin has a copy of
 * the job. */
static void stored_ask_next(struct policy_query *query)
{
    const struct nm_sentinel_policy *policy;
    struct nm_error error = { 0 };
    struct plugin *plugin;

    if (query->v.failures.n == query->stored.n) {
        verdict_finish(query);
        return;
    }
    policy = query->stored.v[query->v.failures.n];
    plugin = stored_find_plugin(query->plugins, policy->policy, &error);
    if (!plugin) {
        stored_on_answer(&error, NULL, query);
        return;
    }
    query->rq.policy_name = policy->name;
    query->rq.policy_text = policy->policy;
    plugin_policy_decide(plugin, &query->rq, stored_on_answer, query);
}

/* Copies the data of `question`, which is valid only until policy_ask_plugins() returns,
 * and starts to evaluate the stored policies. */
static void stored_ask_first(struct policy_query *query,
                             const struct policy_question *question)
{
    for (uint32_t i = 0; i < question->stored.n; i++)
        nm_list_push(query->arena, &query->stored,
                     NM_COPY(query->arena, nm_sentinel_policy, question->stored.v[i]));
    query->v.failure_is_error = NM_GET_N(query->arena, query->stored.n, bool);
    query->rq = (struct nomad_policy_request){
        .size = sizeof query->rq,
        .operation = nm_arena_str(query->arena, question->operation),
        .region = nm_arena_str(query->arena, question->region),
        .ns = nm_arena_str(query->arena, question->namespace),
        .object = "null",
        .before = "null",
        .token_name = "",
        .token_accessor = "",
        .token_type = "",
        .remote = "",
        .dry_run = question->dry_run,
        .policy_input = nm_arena_str(query->arena, question->input),
    };
    query->waiting++;
    stored_ask_next(query);
}

/* ---- all --------------------------------------------------------------------------- */
static bool policy_is_interested(const char *operation, void *arg)
{
    struct plugins *all = agent_plugins(arg);
    struct plugin *plugin;

    for (size_t i = 0; all && (plugin = plugins_configured(all, NOMAD_POLICY, i)); i++)
        if (plugin_policy_wants(plugin, operation))
            return true;
    return false;
}

static void policy_ask_plugins(const struct policy_question *question,
                               policy_verdict_cb *cb, void *cb_arg, void *arg)
{
    struct plugins *all = agent_plugins(arg);
    struct nm_arena *arena = nm_arena_new();
    struct policy_query *query = nm_arena_get(arena, sizeof *query);
    const struct nomad_policy_request rq = {
        .size = sizeof rq,
        .operation = question->operation,
        .region = question->region,
        .ns = question->namespace,
        .object = question->object,
        .before = question->before,
        .token_name = question->token_name,
        .token_accessor = question->token_accessor,
        .token_type = question->token_type,
        .policies = question->policies,
        .roles = question->roles,
        .remote = question->remote,
        .dry_run = question->dry_run,
    };
    struct plugin *plugin;

    *query = (struct policy_query){ .arena = arena,
                                    .waiting = 1,
                                    .v = { .may_override = true },
                                    .plugins = all,
                                    .cb = cb,
                                    .arg = cb_arg };
    for (size_t i = 0;
         question->object && all && (plugin = plugins_configured(all, NOMAD_POLICY, i));
         i++) {
        struct plugin_query *plugin_query = nm_arena_get(arena, sizeof *plugin_query);

        if (!plugin_policy_wants(plugin, question->operation))
            continue;
        *plugin_query = (struct plugin_query){ query, plugin };
        query->waiting++;
        plugin_policy_decide(plugin, &rq, policy_on_answer, plugin_query);
    }
    if (question->stored.n)
        stored_ask_first(query, question);
    verdict_finish(query);
}

void policy_register(struct agent *ag)
{
    endpoints_set_policy(ag->server, &(struct endpoints_policy){
                                         policy_is_interested, policy_ask_plugins, ag });
}
