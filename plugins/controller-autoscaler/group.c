/* SPDX-License-Identifier: Apache-2.0 */
/* Applies the scaling policy of a task group. The cooldown follows from the scaling
 * events of the job, so it survives a change of the leader. */
#include <errno.h>
#include <string.h>

#include "autoscaler.h"
#include "common/text/text.h"

#define LOAD_RETRY_NS (10 * SECOND)
#define MEMORY_RETRY_NS (600 * SECOND)
#define CONFLICT_RETRY_NS (SECOND / 5)

/* One round of a policy. For a periodic job, it covers the group of each launch. */
struct group_round {
    struct policy_state *policy;
    int64_t pause_ns; /* until the next round */
};

/* Returns a JSON string without the invalid end of a text that was cut in a character. */
static json_t *message_encode(const char *text)
{
    size_t size = strlen(text);
    json_t *message;

    while (!(message = json_stringn(text, size)) && size)
        size--;
    return message;
}

static int group_send(const struct policy_state *policy,
                      const struct nomad_scale_group *group, const char *message,
                      json_t *body_take)
{
    json_object_set_new(body_take, "Target", json_pack("{ss}", "Group", group->name));
    json_object_set_new(body_take, "Message", message_encode(message));
    return api_put(
        policy, text_url_format("/v1/job/%s/scale?namespace=%s", group->job, group->ns),
        body_take);
}

/* Also creates an event, because the job's author cannot read the server's log. */
static void group_report_error(const struct policy_state *policy,
                               const struct nomad_scale_group *group, const char *reason)
{
    char message[2 * REASON_SIZE];

    snprintf(message, sizeof message, "the scaling policy cannot be applied: %s", reason);
    nomad_warn(policy->instance, "job=%s namespace=%s group=%s: %s", group->job,
               group->ns, group->name, message);
    if (group_send(policy, group, message, json_pack("{sb}", "Error", true)) < 0)
        nomad_warn(policy->instance, "a scaling event was not stored: %s",
                   policy->session->reason());
}

static void group_copy_index(void *ref, const struct nomad_scale_group *group)
{
    *(uint64_t *)ref = group->job_modify_index;
}

/* Returns true if the group can still be scaled, and its job has not changed. */
static bool group_is_unchanged(const struct nomad_session *session,
                               const struct nomad_scale_group *group)
{
    uint64_t index = 0;

    return session->scaling->list_groups(session, group, group_copy_index, &index) == 0 &&
           index == group->job_modify_index;
}

static int policy_fetch(const struct policy_state *policy, json_t **ret)
{
    const json_t *target = json_object_get(policy->definition, "Target");

    return api_get(policy->instance, policy->session,
                   text_url_format("/v1/scaling/policy/%s?namespace=%s",
                                   json_text(policy->definition, "ID"),
                                   json_text(target, "Namespace")),
                   ret, NULL);
}

/* Asks the server, because the autoscaler's list of policies can be a second old. */
static bool policy_is_unchanged(const struct policy_state *policy)
{
    json_t *stored = NULL;
    bool is_unchanged =
        policy_fetch(policy, &stored) == 0 &&
        json_int(stored, "ModifyIndex") == json_int(policy->definition, "ModifyIndex");

    json_decref(stored);
    return is_unchanged;
}

/* Returns false if the job has changed during the round, such as in another group. */
static bool group_set_count(const struct scale_round *round)
{
    const struct nomad_scale_group *group = round->group;
    struct policy_state *policy = round->policy;
    char refusal[REASON_SIZE];

    if (!group_is_unchanged(policy->session, group))
        return false;
    if (group_send(policy, group, round->reason,
                   json_pack("{sIsbsI}", "Count", (json_int_t)round->new_count,
                             "EnforceIndex", true, "JobModifyIndex",
                             (json_int_t)group->job_modify_index)) == 0) {
        nomad_info(policy->instance,
                   "scaling a task group: job=%s namespace=%s group=%s: %s", group->job,
                   group->ns, group->name, round->reason);
        policy->has_refusal = false;
        return true;
    }
    snprintf(refusal, sizeof refusal, "%s", policy->session->reason());
    if (!group_is_unchanged(policy->session, group))
        return false;
    if (!policy->has_refusal)
        group_report_error(policy, group, refusal);
    policy->has_refusal = true;
    return true;
}

static int group_measure_usage(const struct scale_round *round,
                               const struct nomad_measure *request)
{
    const struct nomad_session *session = round->policy->session;

    return session->scaling->measure_group(session, round->group, request);
}

static void group_evaluate(void *ref, const struct nomad_scale_group *group)
{
    struct group_round *whole = ref;
    struct policy_state *policy = whole->policy;
    struct scale_round round = { .policy = policy,
                                 .group = group,
                                 .count = group->count,
                                 .measure_usage = group_measure_usage };

    if (policy_is_in_cooldown(policy, group->changed_ns, group->has_grown))
        return;
    round_run_checks(&round);
    if (*round.error)
        group_report_error(policy, group, round.error);
    if (round.new_count != round.count && policy_is_unchanged(policy) &&
        !group_set_count(&round))
        whole->pause_ns = CONFLICT_RETRY_NS;
}

/* Returns the same values as group_run_round(). */
static int64_t group_load_policy(struct policy_state *policy,
                                 const struct nomad_scale_group *group)
{
    json_t *stored = NULL;
    int code = policy_fetch(policy, &stored);

    if (code < 0 && code != -EINVAL)
        return LOAD_RETRY_NS;
    policy->min = json_int(stored, "Min");
    policy->max = json_int(stored, "Max");
    if (code == 0)
        code = policy_parse(policy, json_object_get(stored, "Policy"));
    json_decref(stored);
    if (code < 0 && !policy->has_refusal)
        group_report_error(policy, group, policy->session->reason());
    policy->has_refusal = code < 0;
    if (code == -ENOSPC)
        return MEMORY_RETRY_NS;
    return code == 0 && policy->parsed->check_count ? policy->parsed->interval_ns : -1;
}

int64_t group_run_round(struct policy_state *policy)
{
    const struct nomad_session *session = policy->session;
    const json_t *target = json_object_get(policy->definition, "Target");
    const struct nomad_scale_group group = { .size = sizeof group,
                                             .ns = json_text(target, "Namespace"),
                                             .job = json_text(target, "Job"),
                                             .name = json_text(target, "Group") };
    struct group_round round = { .policy = policy };

    if (!policy->parsed)
        return group_load_policy(policy, &group);
    round.pause_ns = policy->parsed->interval_ns;
    /* This call fails only when the session ends. */
    (void)session->scaling->list_groups(session, &group, group_evaluate, &round);
    return round.pause_ns;
}
