/* SPDX-License-Identifier: Apache-2.0 */
/* Adds and removes client machines by a block `scaling "name"` of the servers. The target
 * of the policy is a scaling plugin, which controls for example a scale set of a cloud.
 *
 * [C1] A node is removed only after its drain is complete and its tasks have ended.
 *      Empty ineligible nodes are removed first.
 * [C2] If a removal fails, or its session ends, the nodes become eligible again. A node
 *      that an operator has made ineligible stays so.
 * [C3] A new session removes no machine during its first cooldown, because it does not
 *      know when machines were last added. It can add machines at once.
 * [C4] Nodes report their class and their machine themselves, and only their node pool is
 *      verified. So the nodes of a target must be in one pool, and a machine stays while
 *      another node of the target that is not down reports it. */
#include <ctype.h>
#include <errno.h>
#include <fnmatch.h>
#include <string.h>
#include <sys/param.h>
#include <time.h>

#include "autoscaler.h"
#include "common/text/text.h"

#define LEAVING_MAX 100 /* most nodes that are drained at the same time */
/* Interval for checking whether a node is drained, which takes minutes. */
#define DRAIN_POLL_NS (2 * SECOND)
/* Longest wait for stopping tasks, because a job can have any shutdown_delay. */
#define TASKS_END_NS (300 * SECOND)
/* Pause between the attempts to remove drained nodes from a busy target. */
#define BUSY_RETRY_NS (5 * SECOND)
#define BUSY_RETRIES_MAX 60
/* This key in the metadata of a drain names the policy that made the node ineligible. */
#define OWNER_KEY "scaling_policy"

struct leaving_node {
    char id[128];
    bool was_eligible;
    int64_t load;   /* -1: the node is drained already */
    json_t *stored; /* the node after its drain */
};

/* The nodes of a target. */
struct target_nodes {
    const struct policy_state *policy;
    struct nomad_node_load eligible; /* the sums of the eligible nodes */
    /* The least used nodes, sorted by load. The last element is space for an insertion.
     */
    struct leaving_node leaving[LEAVING_MAX + 1];
    size_t leaving_count, leaving_limit;
    int64_t stopping_count; /* sum for the nodes in `leaving` */
    char node_pool[129];
    bool has_several_pools;
};

static const char *target_get(const struct policy_state *policy, const char *key)
{
    return text_map_get(&policy->parsed->target_config, key);
}

static bool target_matches(const struct policy_state *policy, const char *key,
                           const char *value)
{
    const nomad_map *config = &policy->parsed->target_config;

    for (uint32_t i = 0; i < config->n; i++)
        if (!strcmp(config->k[i], key))
            return !strcmp(config->v[i], value);
    return true;
}

/* Returns true for the strategies "empty" and "empty_ignore_system". Both forbid the
 * removal of a node with work. The load does not tell system jobs from others. */
static bool target_keeps_busy_nodes(const struct policy_state *policy)
{
    return !strncmp(target_get(policy, "node_selector_strategy"), "empty", 5);
}

static void machines_warn(const struct policy_state *policy, const char *what,
                          const char *reason)
{
    if (policy->session->wait(policy->session, (nomad_duration){ 0 }))
        nomad_warn(policy->instance, "%s: policy=%s: %s", what,
                   json_text(policy->definition, "name"), reason);
}

/* ---- nodes ------------------------------------------------------------------------- */
static void nodes_add(void *ref, const struct nomad_node_load *node)
{
    struct target_nodes *nodes = ref;
    int64_t load = node->allocated_cpu_mhz + node->allocated_memory_mb;
    size_t place = nodes->leaving_count;

    if (!target_matches(nodes->policy, "node_class", node->node_class) ||
        !target_matches(nodes->policy, "datacenter", node->datacenter) ||
        !target_matches(nodes->policy, "node_pool", node->node_pool))
        return;
    nodes->has_several_pools |=
        *nodes->node_pool && strcmp(nodes->node_pool, node->node_pool);
    snprintf(nodes->node_pool, sizeof nodes->node_pool, "%s", node->node_pool);
    if (node->is_eligible) {
        nodes->eligible.cpu_mhz += node->cpu_mhz;
        nodes->eligible.memory_mb += node->memory_mb;
        nodes->eligible.allocated_cpu_mhz += node->allocated_cpu_mhz;
        nodes->eligible.allocated_memory_mb += node->allocated_memory_mb;
    } else if (load == 0) {
        load = -1; /* [C1] */
    }
    if (load > 0 && target_keeps_busy_nodes(nodes->policy))
        return;
    for (; place > 0 && nodes->leaving[place - 1].load > load; place--)
        nodes->leaving[place] = nodes->leaving[place - 1];
    nodes->leaving[place].load = load;
    nodes->leaving[place].was_eligible = node->is_eligible;
    snprintf(nodes->leaving[place].id, sizeof nodes->leaving[place].id, "%s", node->id);
    nodes->leaving_count = MIN(nodes->leaving_count + 1, nodes->leaving_limit);
}

static int target_list_nodes(struct target_nodes *nodes)
{
    const struct nomad_session *session = nodes->policy->session;
    int code = session->scaling->list_nodes(session, nodes_add, nodes);

    if (code == 0 && nodes->has_several_pools) /* [C4] */
        return nomad_fail(
            nodes->policy->instance, -EINVAL,
            "nodes of several node pools match the target: set its node_pool");
    return code;
}

static int machines_measure_usage(const struct scale_round *round,
                                  const struct nomad_measure *request)
{
    bool is_memory = !strcmp(request->query, "percentage-allocated_memory");
    struct target_nodes nodes = { .policy = round->policy };
    const struct nomad_node_load *sums = &nodes.eligible;
    double allocated, total;
    int code;

    if (!is_memory && strcmp(request->query, "percentage-allocated_cpu"))
        return nomad_fail(
            round->policy->instance, -EINVAL,
            "the source nomad-apm supports the queries percentage-allocated_cpu and "
            "percentage-allocated_memory for machines, not '%s'",
            request->query);
    code = target_list_nodes(&nodes);
    if (code < 0)
        return code;
    allocated = (double)(is_memory ? sums->allocated_memory_mb : sums->allocated_cpu_mhz);
    total = (double)(is_memory ? sums->memory_mb : sums->cpu_mhz);
    /* A sample of 0 would remove machines whose ineligible nodes are fully used. */
    if (total <= 0 && round->count > 0)
        return nomad_fail(round->policy->instance, -ENODATA,
                          "no eligible node has the node_class, datacenter and node_pool "
                          "of the target");
    request->sample(request->ref, clock_read_ns(CLOCK_REALTIME),
                    total > 0 ? allocated / total * 100 : 0);
    return 0;
}

static int node_start_drain(const struct policy_state *policy,
                            const struct leaving_node *node)
{
    bool ignores_system_jobs =
        !strcmp(target_get(policy, "node_drain_ignore_system_jobs"), "true");
    json_t *body = json_pack("{s{sIsb}}", "DrainSpec", "Deadline",
                             (json_int_t)policy->parsed->drain_deadline_ns,
                             "IgnoreSystemJobs", ignores_system_jobs);

    if (node->was_eligible)
        json_object_set_new(body, "Meta",
                            json_pack("{ssss}", "message",
                                      "A scaling policy removes this node", OWNER_KEY,
                                      json_text(policy->definition, "name")));
    return api_put(policy, text_url_format("/v1/node/%s/drain", node->id), body);
}

static bool node_is_ineligible(const json_t *node)
{
    return !strcmp(json_text(node, "SchedulingEligibility"), "ineligible");
}

static bool node_is_draining(const json_t *node)
{
    return json_is_object(json_object_get(node, "DrainStrategy"));
}

/* Fails if the node has a drain, because a second drain would replace its deadline. */
static int node_check_no_drain(const struct policy_state *policy, const char *id)
{
    json_t *node = NULL;
    int code = api_get(policy->instance, policy->session,
                       text_url_format("/v1/node/%s", id), &node, NULL);

    if (code == 0 && node_is_draining(node))
        code =
            nomad_fail(policy->instance, -EBUSY,
                       "no machine is removed until the drain of the node %s ends", id);
    json_decref(node);
    return code;
}

static bool node_drain_is_canceled(const json_t *node)
{
    return !strcmp(json_text(json_object_get(node, "LastDrain"), "Status"), "canceled");
}

static int node_wait_for_drain(const struct policy_state *policy,
                               struct leaving_node *node)
{
    do {
        int code;

        json_decref(node->stored);
        node->stored = NULL;
        code = api_get(policy->instance, policy->session,
                       text_url_format("/v1/node/%s", node->id), &node->stored, NULL);
        /* The machine of a purged node can still run tasks, or be deleted already. */
        if (code == -ENOENT)
            return nomad_fail(policy->instance, code,
                              "the node %s was purged during its drain", node->id);
        if (code < 0)
            return code;
        if (!node_is_ineligible(node->stored) ||
            (node->load >= 0 && node_drain_is_canceled(node->stored)))
            return nomad_fail(policy->instance, -ECANCELED,
                              "the drain of the node %s was canceled", node->id);
        if (!node_is_draining(node->stored))
            return 0;
    } while (policy->session->wait(policy->session, (nomad_duration){ DRAIN_POLL_NS }));
    return -ECANCELED;
}

static void nodes_count_stopping(void *ref, const struct nomad_node_load *node)
{
    struct target_nodes *nodes = ref;

    for (size_t i = 0; i < nodes->leaving_count; i++)
        if (!strcmp(nodes->leaving[i].id, node->id))
            nodes->stopping_count += node->stopping_count;
}

/* A drain is complete before the tasks of system jobs end. At its deadline, the same is
 * true for all tasks. */
static int nodes_wait_for_tasks(struct target_nodes *nodes)
{
    const struct nomad_session *session = nodes->policy->session;
    int64_t deadline_ns = clock_read_ns(CLOCK_MONOTONIC) + TASKS_END_NS;

    do {
        int code;

        nodes->stopping_count = 0;
        code = session->scaling->list_nodes(session, nodes_count_stopping, nodes);
        if (code < 0 || !nodes->stopping_count ||
            clock_read_ns(CLOCK_MONOTONIC) > deadline_ns)
            return code;
    } while (session->wait(session, (nomad_duration){ DRAIN_POLL_NS }));
    return -ECANCELED;
}

static int nodes_drain(struct target_nodes *nodes)
{
    int code = 0;

    for (size_t i = 0; code == 0 && i < nodes->leaving_count; i++)
        if (nodes->leaving[i].load >= 0)
            code = node_start_drain(nodes->policy, &nodes->leaving[i]);
    for (size_t i = 0; code == 0 && i < nodes->leaving_count; i++)
        code = node_wait_for_drain(nodes->policy, &nodes->leaving[i]);
    if (code == 0 && nodes->leaving_count)
        code = nodes_wait_for_tasks(nodes);
    /* The second pass finds nodes that became eligible meanwhile. */
    for (size_t i = 0; code == 0 && i < nodes->leaving_count; i++)
        code = node_wait_for_drain(nodes->policy, &nodes->leaving[i]);
    return code;
}

/* Returns true if a drain of this policy is the reason why the node is ineligible. */
static bool policy_holds_node(const struct policy_state *policy, const json_t *node)
{
    const json_t *meta = json_object_get(json_object_get(node, "LastDrain"), "Meta");
    const json_t *events = json_object_get(node, "Events");

    if (!node_is_ineligible(node) || node_drain_is_canceled(node) ||
        !json_equal(json_object_get(meta, OWNER_KEY),
                    json_object_get(policy->definition, "name")))
        return false;
    /* Only the events show a change of the eligibility after the drain. */
    for (size_t i = json_array_size(events); i > 0; i--) {
        const json_t *event = json_array_get(events, i - 1);

        if (!strcmp(json_text(event, "Subsystem"), "Drain"))
            return true;
        if (strstr(json_text(event, "Message"), "eligible for scheduling"))
            break;
    }
    return false;
}

/* Makes the node eligible if this policy has made it ineligible [C2]. */
static int node_restore(const struct policy_state *policy, const char *id)
{
    json_t *node = NULL;
    int code = api_get(policy->instance, policy->session,
                       text_url_format("/v1/node/%s", id), &node, NULL);

    if (code == 0 && policy_holds_node(policy, node))
        code = api_put(policy, text_url_format("/v1/node/%s/drain", id),
                       json_pack("{sb}", "MarkEligible", true));
    json_decref(node);
    return code == -ENOENT ? 0 : code;
}

static void node_restore_abandoned(void *ref, const struct nomad_node_load *node)
{
    const struct policy_state *policy = ref;

    if (!node->is_eligible && node_restore(policy, node->id) < 0)
        machines_warn(policy, "a drained node was not updated",
                      policy->session->reason());
}

/* Purges a removed node if the policy says so, or makes it eligible again [C2]. */
static void node_finish(const struct policy_state *policy, struct leaving_node *node,
                        bool is_removed)
{
    int code = 0;

    if (!is_removed)
        code = node_restore(policy, node->id);
    else if (!strcmp(target_get(policy, "node_purge"), "true"))
        code = api_put(policy, text_url_format("/v1/node/%s/purge", node->id),
                       json_object());
    if (code < 0)
        machines_warn(policy, "a drained node was not updated",
                      policy->session->reason());
    json_decref(node->stored);
}

/* ---- the target -------------------------------------------------------------------- */
/* Returns the array that *ret refers to, which the caller frees, or NULL. */
static const char **node_describe(json_t *stored, struct nomad_scale_node *ret)
{
    json_t *attributes = json_object_get(stored, "Attributes"), *value;
    size_t count = json_object_size(attributes);
    const char **texts = calloc(2 * count + 1, sizeof *texts), *key;

    if (!texts)
        return NULL;
    *ret = (struct nomad_scale_node){ sizeof *ret,
                                      json_text(stored, "ID"),
                                      json_text(stored, "Name"),
                                      { 0, texts, texts + count } };
    json_object_foreach (attributes, key, value) {
        texts[ret->attributes.n] = key;
        texts[count + ret->attributes.n++] = json_string_value(value);
    }
    return texts;
}

/* Returns a regular expression for the text that needs no escapes. The caller frees it.
 */
static char *text_to_pattern(const char *text)
{
    char *pattern = strdup(text);

    if (!pattern)
        abort();
    for (char *at = pattern; *at; at++)
        *at = isalnum((unsigned char)*at) || strchr("_-", *at) ? *at : '.';
    return pattern;
}

/* Fails if a node that stays in the target has this attribute. Clouds ignore the case of
 * names. */
static int machine_check_unused(const struct target_nodes *nodes, const char *key,
                                const char *name)
{
    const struct policy_state *policy = nodes->policy;
    char *safe_key = text_to_pattern(key), *pattern = text_to_pattern(name), *filter;
    json_t *found = NULL, *node;
    size_t at;
    int code;

    if (asprintf(&filter,
                 "Status != \"down\" and \"%s\" in Attributes and Attributes[\"%s\"] "
                 "matches \"(?i)^%s$\"",
                 safe_key, safe_key, pattern) < 0)
        abort();
    code = api_get(policy->instance, policy->session,
                   text_url_format("/v1/nodes?filter=%s", filter), &found, NULL);
    json_array_foreach (found, at, node) {
        bool stays =
            target_matches(policy, "node_class", json_text(node, "NodeClass")) &&
            target_matches(policy, "datacenter", json_text(node, "Datacenter")) &&
            target_matches(policy, "node_pool", json_text(node, "NodePool"));

        for (size_t i = 0; i < nodes->leaving_count; i++)
            stays &= strcmp(nodes->leaving[i].id, json_text(node, "ID")) != 0;
        if (stays)
            code = nomad_fail(
                policy->instance, -EPERM,
                "the node %s also reports the machine '%s': purge the false node",
                json_text(node, "ID"), pattern);
    }
    json_decref(found);
    free(filter);
    free(pattern);
    free(safe_key);
    return code;
}

/* [C4] */
static int node_check_machine(const struct target_nodes *nodes, json_t *stored)
{
    const char *key;
    json_t *value;
    int code = 0;

    json_object_foreach (json_object_get(stored, "Attributes"), key, value)
        if (code == 0 && json_is_string(value) &&
            (!fnmatch("unique.platform.*.name", key, 0) ||
             !fnmatch("unique.platform.*.instance-id", key, 0)))
            code = machine_check_unused(nodes, key, json_string_value(value));
    return code;
}

/* Avoids drains after which target_scale() would refuse the removal. */
static int nodes_check_machines(const struct target_nodes *nodes)
{
    int code = 0;

    for (size_t i = 0; code == 0 && i < nodes->leaving_count; i++) {
        json_t *node = NULL;

        code = api_get(nodes->policy->instance, nodes->policy->session,
                       text_url_format("/v1/node/%s", nodes->leaving[i].id), &node, NULL);
        if (code == 0)
            code = node_check_machine(nodes, node);
        json_decref(node);
    }
    return code;
}

static int target_scale(const struct scale_round *round, const struct target_nodes *nodes)
{
    const struct policy_state *policy = round->policy;
    struct nomad_scale_node described[LEAVING_MAX];
    const char **texts[LEAVING_MAX];
    struct nomad_scale request = { .size = sizeof request,
                                   .target = policy->parsed->target,
                                   .config = policy->parsed->target_config,
                                   .count = round->count,
                                   .new_count = round->new_count,
                                   .nodes = described };
    int code = 0;

    for (size_t i = 0; code == 0 && i < nodes->leaving_count; i++)
        code = node_check_machine(nodes, nodes->leaving[i].stored);
    for (size_t i = 0; code == 0 && i < nodes->leaving_count; i++) {
        texts[request.nodes_n] =
            node_describe(nodes->leaving[i].stored, &described[request.nodes_n]);
        if (!texts[request.nodes_n++])
            code = nomad_fail(policy->instance, -ENOMEM, "out of memory");
    }
    if (code == 0) {
        nomad_info(policy->instance, "scaling machines: policy=%s: %s",
                   json_text(policy->definition, "name"), round->reason);
        code = policy->session->scaling->scale(policy->session, &request);
    }
    for (uint32_t i = 0; i < request.nodes_n; i++)
        free(texts[i]);
    return code;
}

/* Repeats a removal that a busy target has refused, so that the drains were not in vain.
 */
static int target_retry_removal(const struct scale_round *round,
                                struct target_nodes *nodes)
{
    const struct nomad_session *session = round->policy->session;
    int code = -EBUSY;

    for (int retries = 0; code == -EBUSY && retries < BUSY_RETRIES_MAX; retries++) {
        code = session->wait(session, (nomad_duration){ BUSY_RETRY_NS }) ? 0 : -ECANCELED;
        for (size_t i = 0; code == 0 && i < nodes->leaving_count; i++) /* [C1] */
            code = node_wait_for_drain(round->policy, &nodes->leaving[i]);
        if (code == 0)
            code = target_scale(round, nodes);
    }
    return code;
}

static void machines_change(const struct scale_round *round, struct target_nodes *nodes)
{
    struct policy_state *policy = round->policy;
    int code = nodes_drain(nodes);
    bool has_scaled;

    if (code == 0) {
        code = target_scale(round, nodes);
        if (code == -EBUSY && nodes->leaving_count)
            code = target_retry_removal(round, nodes);
    }
    has_scaled = code == 0;
    if (has_scaled)
        policy->machines.count = round->new_count;
    else
        machines_warn(policy, "machines were not scaled", policy->session->reason());
    for (size_t i = 0; i < nodes->leaving_count; i++)
        node_finish(policy, &nodes->leaving[i], has_scaled);
    if (code == -EBUSY && !nodes->leaving_count)
        return; /* The next round reads the count again, and adds the machines. */
    /* After a failure, the next try also waits for the cooldown. */
    policy->machines.changed_ns = clock_read_ns(CLOCK_REALTIME);
    policy->machines.has_grown = has_scaled && round->new_count > round->count;
}

static int machines_shrink(struct scale_round *round)
{
    struct policy_state *policy = round->policy;
    struct target_nodes nodes = { .policy = policy,
                                  .leaving_limit = (size_t)MIN(
                                      round->count - round->new_count, LEAVING_MAX) };
    int code;

    if (!policy->machines.has_restored)
        return 0; /* [C3] */
    code = target_list_nodes(&nodes);
    for (size_t i = 0; code == 0 && i < nodes.leaving_count; i++)
        if (!nodes.leaving[i].was_eligible)
            code = node_check_no_drain(policy, nodes.leaving[i].id);
    if (code == 0)
        code = nodes_check_machines(&nodes);
    if (code < 0)
        return code;
    if (!nodes.leaving_count && target_keeps_busy_nodes(policy))
        return nomad_fail(
            policy->instance, -EBUSY,
            "node_selector_strategy removes only nodes without allocations, "
            "including those of system jobs, and the target has no such node");
    if (!nodes.leaving_count)
        return nomad_fail(policy->instance, -ENOENT,
                          "none of the target's machines is a node of this cluster");
    round->new_count = round->count - (int64_t)nodes.leaving_count;
    machines_change(round, &nodes);
    return 0;
}

static int machines_evaluate(struct policy_state *policy)
{
    struct scale_round round = { .policy = policy,
                                 .measure_usage = machines_measure_usage };
    struct nomad_scale_status status = { .size = sizeof status };
    int code = policy->session->scaling->status(policy->session, policy->parsed->target,
                                                &policy->parsed->target_config, &status);

    if (code < 0 || !status.ready)
        return code;
    if (policy->machines.count >= 0 && policy->machines.count != status.count) {
        /* An operator or another program has changed the count. */
        policy->machines.changed_ns = clock_read_ns(CLOCK_REALTIME);
        policy->machines.has_grown = false;
    }
    round.count = policy->machines.count = status.count;
    if (policy_is_in_cooldown(policy, MAX(status.last_ns, policy->machines.changed_ns),
                              policy->machines.has_grown))
        return 0;
    /* An earlier leader has the first cooldown to finish its removal. */
    if (!policy->machines.has_restored &&
        !policy_is_in_cooldown(policy, policy->machines.started_ns, false)) {
        policy->machines.has_restored = true;
        return policy->session->scaling->list_nodes(policy->session,
                                                    node_restore_abandoned, policy);
    }
    round_run_checks(&round);
    if (*round.error)
        machines_warn(policy, "a scaling policy cannot be evaluated", round.error);
    if (round.new_count < round.count)
        return machines_shrink(&round);
    if (round.new_count > round.count)
        machines_change(&round, &(struct target_nodes){ .policy = policy });
    return 0;
}

static int machines_load_policy(struct policy_state *policy)
{
    int code = policy_parse(policy, json_object_get(policy->definition, "policy"));

    if (code < 0)
        return code;
    if (!policy->parsed->target)
        return nomad_fail(policy->instance, -EINVAL,
                          "the policy has no target \"...\" { } block");
    if (!*target_get(policy, "node_class") && !*target_get(policy, "datacenter") &&
        !*target_get(policy, "node_pool"))
        return nomad_fail(policy->instance, -EINVAL,
                          "set node_class, datacenter or node_pool in the target: they "
                          "select the nodes that run on its machines");
    policy->min = json_int(policy->definition, "min");
    policy->max = json_int(policy->definition, "max");
    policy->machines.started_ns = clock_read_ns(CLOCK_REALTIME);
    policy->machines.count = -1;
    return 0;
}

int64_t machines_run_round(struct policy_state *policy)
{
    if (policy->parsed) {
        bool has_failed = machines_evaluate(policy) < 0;

        if (has_failed && !policy->has_refusal)
            machines_warn(policy, "a scaling policy cannot be evaluated",
                          policy->session->reason());
        policy->has_refusal = has_failed;
    } else if (machines_load_policy(policy) < 0) {
        policy->instance->host->log(
            policy->instance, NOMAD_ERROR,
            "a scaling policy of the configuration is invalid and ignored: policy=%s: %s",
            json_text(policy->definition, "name"), policy->session->reason());
        return -1;
    }
    return policy->parsed->check_count ? policy->parsed->interval_ns : -1;
}
