/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the checks of a policy: the source of each check provides samples, its strategy
 * computes a count from them, and the highest count wins. */
#include <errno.h>
#include <string.h>
#include <sys/param.h>
#include <time.h>

#include "autoscaler.h"

#define SAMPLES_MAX 11000 /* the host returns no more */
#define NAMESPACE_MIB_MAX 64 /* All namespaces share the memory of this process. */

struct sample_series {
    uint32_t count;
    int64_t at_ns[SAMPLES_MAX];
    double values[SAMPLES_MAX];
};

int64_t clock_read_ns(clockid_t clock)
{
    struct timespec now;

    clock_gettime(clock, &now);
    return now.tv_sec * SECOND + now.tv_nsec;
}

int policy_parse(struct policy_state *policy, const json_t *block)
{
    char *json = json_dumps(block, JSON_COMPACT);
    int code =
        policy->session->scaling->policy_parse(json ? json : "{}", &policy->parsed);

    free(json);
    if (code < 0 || !policy->namespace_bytes)
        return code;
    if ((*policy->namespace_bytes += policy->parsed->memory_bytes) <= NAMESPACE_MIB_MAX
                                                                          << 20)
        return 0;
    policy_unload(policy);
    return nomad_fail(policy->instance, -ENOSPC,
                      "the scaling policies of the namespace need more than %d MiB: "
                      "shorten or remove some",
                      NAMESPACE_MIB_MAX);
}

void policy_unload(struct policy_state *policy)
{
    if (policy->parsed && policy->namespace_bytes)
        *policy->namespace_bytes -= policy->parsed->memory_bytes;
    policy->session->scaling->policy_free(policy->parsed);
    policy->parsed = NULL;
}

bool policy_is_in_cooldown(const struct policy_state *policy, int64_t changed_ns,
                           bool has_grown)
{
    int64_t pause_ns =
        has_grown ? policy->parsed->cooldown_up_ns : policy->parsed->cooldown_ns;

    return changed_ns && clock_read_ns(CLOCK_REALTIME) - changed_ns < pause_ns;
}

static void series_add(void *ref, int64_t at_ns, double value)
{
    struct sample_series *series = ref;

    if (series->count < SAMPLES_MAX) {
        series->at_ns[series->count] = at_ns;
        series->values[series->count++] = value;
    }
}

static int check_measure(const struct scale_round *round,
                         const struct nomad_scale_check *check,
                         struct sample_series *series)
{
    const struct nomad_session *session = round->policy->session;
    int64_t to_ns = MAX(clock_read_ns(CLOCK_REALTIME) - check->offset_ns, 0);
    const struct nomad_measure request = { .size = sizeof request,
                                           .source = check->source,
                                           .query = check->query,
                                           .from_ns = to_ns - check->window_ns,
                                           .to_ns = to_ns,
                                           .ref = series,
                                           .sample = series_add,
                                           .job_ns =
                                               round->group ? round->group->ns : "" };
    int code;

    series->count = 0;
    if (!*check->query)
        return 0;
    if (!strcmp(check->source, "nomad-apm"))
        code = round->measure_usage(round, &request);
    else
        code = session->scaling->measure(session, &request);
    if (code == 0 && !series->count)
        return nomad_fail(round->policy->instance, -ENODATA,
                          "the query returned no value");
    return code;
}

static int check_decide(const struct scale_round *round,
                        const struct nomad_scale_check *check,
                        struct nomad_decide *decision)
{
    const struct nomad_session *session = round->policy->session;
    struct sample_series *series = malloc(sizeof *series);
    int code;

    if (!series)
        return nomad_fail(round->policy->instance, -ENOMEM, "out of memory");
    code = check_measure(round, check, series);
    if (code == 0) {
        *decision = (struct nomad_decide){ .size = sizeof *decision,
                                           .strategy = check->strategy,
                                           .config = check->config,
                                           .count = round->count,
                                           .n = series->count,
                                           .at_ns = series->at_ns,
                                           .values = series->values,
                                           .new_count = round->count };
        /* A scaling plugin can replace a built-in strategy. */
        code = session->scaling->decide(session, decision);
        if (code == -ENOENT)
            code = strategy_decide(round->policy->instance, decision);
    }
    free(series);
    return code;
}

static void round_set_result(struct scale_round *round, const struct scale_vote *votes)
{
    const struct policy_state *policy = round->policy;
    const char *reason;
    int64_t wanted =
        votes_choose(round->count, votes, policy->parsed->check_count, &reason);

    round->new_count = MAX(MIN(wanted, policy->max), policy->min);
    if (round->new_count == wanted)
        snprintf(round->reason, sizeof round->reason, "%s", reason);
    else
        snprintf(round->reason, sizeof round->reason,
                 "%s%slimited to the policy's range of %lld to %lld", reason,
                 *reason ? "; " : "", (long long)policy->min, (long long)policy->max);
}

void round_run_checks(struct scale_round *round)
{
    struct policy_state *policy = round->policy;
    struct nomad_decide decisions[NOMAD_POLICY_CHECKS_MAX] = { 0 };
    struct scale_vote votes[NOMAD_POLICY_CHECKS_MAX] = { 0 };
    bool has_error = false, has_failed = false;

    round->new_count = round->count;
    for (uint32_t i = 0; i < policy->parsed->check_count && !has_failed; i++) {
        const struct nomad_scale_check *check = policy->parsed->checks[i];

        if (check_decide(round, check, &decisions[i]) == 0) {
            votes[i] = (struct scale_vote){ check->group, decisions[i].new_count,
                                            decisions[i].reason, true };
            continue;
        }
        if (!policy->session->wait(policy->session, (nomad_duration){ 0 }))
            return;
        if (!has_error && !policy->has_check_error)
            snprintf(round->error, sizeof round->error, "check \"%s\": %s", check->name,
                     policy->session->reason());
        has_error = true;
        has_failed = check->fails;
    }
    policy->has_check_error = has_error;
    if (!has_failed)
        round_set_result(round, votes);
}
